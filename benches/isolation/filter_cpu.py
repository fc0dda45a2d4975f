"""The CPU time of a row filter, on all nodes and their workers, beside an older binary."""

import io
import itertools
import time
from collections.abc import Iterator

import pyarrow.compute as pc
import pyarrow.parquet as pq
from runner import usage
from runner.context import Context, Fault
from sharing import sales
from targets.figures import Figure, Report, alternate, compare

from isolation.site import Recipient, Site, Table, parquet, site

RATIO_MAX = 1.1
# The files of a table, and the rows of each.
SHAPES = (300, 2_000), (40, 100_000), (3, sales.LARGE_ROWS)
# Single rounds differ by a quarter, so a median needs this many to resolve the target.
N_CUSTOMERS, N_ROUNDS = 20, 9
REWRITES = "lakeport_sharing_rewrites_total"


class Side:
    def __init__(self, site: Site, file: bytes, n_files: int) -> None:
        self.site, self.n_files, self.rounds = site, n_files, itertools.count()
        table = Table(site, pq.read_schema(io.BytesIO(file)), {f"{n}.parquet": file for n in range(n_files)})
        self.recipient = Recipient(site)
        self.table = self.recipient.share(table.source, "--row-filter", "id = 0")
        self.urls: list[str] = []

    def first_query(self) -> Report:
        """Sets a new filter, which keeps the rows of one customer, and measures the query that rewrites every file."""
        n = next(self.rounds)
        self.recipient.update(self.table, "--row-filter", f"customer = 'c{n % N_CUSTOMERS}' AND id <> -{n + 1}")
        # The node that is asked has made the change, and so has seen it.
        at = self.site.listeners[0]
        usage.settle([node.process.pid for node in self.site.nodes], 0.25)
        n_before, cpu, began = self.site.metric(REWRITES), self.site.cpu_seconds(), time.monotonic()
        self.urls = self.recipient.query(self.table, at)
        report = {"cpu_seconds": self.site.cpu_seconds() - cpu, "seconds": time.monotonic() - began}
        if not len(self.urls) == self.n_files <= self.site.metric(REWRITES) - n_before:
            raise Fault(f"the query has not rewritten and listed {self.n_files} files")
        return report


def measure(context: Context, new: Site) -> Iterator[Figure]:
    if not context.options.old_binary:
        raise Fault("the section filter-cpu needs --old-binary")
    with site(context, context.options.old_binary) as old:
        for n_files, n_rows in SHAPES:
            n_files, n_rows = (max(2, n_files // 10), n_rows // 10) if context.quick else (n_files, n_rows)
            rows = sales.rows(0, n_rows, N_CUSTOMERS)
            sides = [Side(one, parquet(rows, row_group_size=sales.LARGE_GROUP_ROWS), n_files) for one in (new, old)]
            for side in sides:
                # This round starts the workers and fills the caches.
                side.first_query()
                found = pq.read_table(io.BytesIO(side.recipient.download(side.urls[0])))
                if not found.cast(rows.schema).equals(rows.filter(pc.field("customer") == "c0")):
                    raise Fault("a filtered file has the wrong rows")
            rounds = alternate(context, *(side.first_query for side in sides), n_rounds=N_ROUNDS)
            name = f"CPU s of a filter on {n_files} files of {n_rows:,} rows"
            yield from compare(name, ("new", "old"), rounds, lambda of: of["cpu_seconds"], at_most=RATIO_MAX, raw=rounds)
        yield from new.figures()
