"""Tables with many columns, of both formats."""

import uuid
from collections.abc import Iterator

import pyarrow as pa
import pyarrow.parquet as pq
from deltalake import DeltaTable
from harness.sites import catalog
from runner.context import Context
from targets.figures import Figure

from breadth.meter import Probe, Request, at_two_sizes, repeated
from breadth.share import Share
from breadth.site import BUCKET, NAMESPACE, WAREHOUSE, Site, expect
from breadth.table import Table

USUAL_COLUMNS, N_FILES, FILE_ROWS = 200, 10, 100


class ImportedTable(Table):
    """Each of its files has the same rows."""

    def __init__(self, site: Site, rows: pa.Table, is_delta: bool) -> None:
        super().__init__(site, BUCKET if is_delta else WAREHOUSE)
        self.is_delta, self.is_renumbered = is_delta, not is_delta
        self.source = f"delta:{BUCKET}:{self.name}" if is_delta else f"iceberg:{WAREHOUSE}:{NAMESPACE}:{self.name}"
        files = [site.home / f"{uuid.uuid4()}.parquet" for _ in range(N_FILES)]
        for file in files:
            pq.write_table(rows, file)
        target = [f"it/{BUCKET}/{self.name}", "--format", "delta"] if is_delta else [f"it/{WAREHOUSE}/{NAMESPACE}/{self.name}"]
        site.cli("table", "import", *map(str, files), *target)
        self.record(0, [file.name for file in files])

    def library_listing(self) -> Request:
        """deltalake or PyIceberg opens the table and lists its files."""
        node, lake = self.site.node, catalog(self.site.node, WAREHOUSE)

        def send() -> int:
            if self.is_delta:
                return len(DeltaTable(f"s3://{BUCKET}/{self.name}", storage_options=node.storage_options()).file_uris())
            return len(list(lake.load_table((NAMESPACE, self.name)).scan().plan_files()))

        return Request(send, lambda n_files: expect(n_files, N_FILES, "the number of files"), is_local=True)


def wide_probes(site: Site, n_columns: int) -> Iterator[Probe]:
    rows = pa.table({f"c{number}": range(number, number + FILE_ROWS) for number in range(n_columns)})
    masked = rows.set_column(1, "c1", pa.nulls(FILE_ROWS, pa.int64()))
    for kind in "Delta", "Iceberg":
        table = ImportedTable(site, rows, kind == "Delta")
        mask = Share(table, options=["--mask", "c1=null"], rows=masked)
        row_filter = Share(table, options=["--row-filter", "c0 < 50"], rows=rows.slice(0, 50))
        yield Probe(f"{kind} query", {"mask": repeated(site, mask.query()), "row filter": repeated(site, row_filter.query()),
                                      "mask and a hint": repeated(site, mask.query(None, "c0 = 7", table.commits[0].added)),
                                      "a library's listing": repeated(site, table.library_listing())})
        mask.remove()
        row_filter.remove()


def measure(_: Context, site: Site) -> Iterator[Figure]:
    return at_two_sizes(site, USUAL_COLUMNS, "columns", wide_probes)
