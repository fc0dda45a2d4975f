"""An Iceberg table in which each commit replaces some rows by an equality delete, as Flink's upserts do."""

import random
from collections import Counter
from collections.abc import Callable, Iterator

import pyarrow as pa
from runner.context import Context
from sharing import sales
from targets.figures import Figure, Report

from breadth.iceberg import IcebergTable
from breadth.meter import Probe, Request, Side, after, after_restart, compared, each, scaled
from breadth.share import Share
from breadth.site import Site
from breadth.table import File

N_FILES, FILE_ROWS = 10, 100_000
N_UPSERTS, UPSERT_ROWS = 100, 100


class UpsertedTable(IcebergTable):
    def __init__(self, site: Site, file_rows: int) -> None:
        super().__init__(site)
        self.file_rows, self.random, self.new_rows = file_rows, random.Random(1), sales.rows(0, UPSERT_ROWS, 20)
        self.first_files = self.stage([File.of(sales.rows(day, file_rows, 20)) for day in range(N_FILES)])
        # The file that has each replaced key now.
        self.moved: dict[int, str] = {}

    def stage_upsert(self) -> None:
        keys = self.random.sample(range(N_FILES * self.file_rows), UPSERT_ROWS)
        deleted = Counter(self.moved.get(key) or self.first_files[key // self.file_rows] for key in keys)
        rows = self.new_rows.set_column(0, "id", pa.array(keys, pa.int64()))
        [name] = self.stage([File.of(rows)], File.of(rows.select(["id"])), deleted)
        self.moved |= dict.fromkeys(keys, name)

    def append(self) -> None:
        self.stage_upsert()
        self.commit()


def in_new_share(table: UpsertedTable, side: Callable[[Share], Side]) -> Side:
    """A new share has promised no versions, so no job reads the table for it."""

    def measure() -> Report:
        share = Share(table)
        report = side(share)()
        share.remove()
        return report

    return measure


def measure(context: Context, site: Site) -> Iterator[Figure]:
    table = UpsertedTable(site, scaled(context, FILE_ROWS))
    for _ in range(N_UPSERTS):
        table.stage_upsert()
    table.register()

    def changes_after_queries(share: Share) -> Side:
        """The node has served queries since its start, and the changes of the last upsert, but no earlier changes."""

        def prepare() -> Request:
            site.restart()
            share.query().send()
            table.append()
            share.query().send()
            share.changes(1).send()
            return share.changes(table.version)

        return each(site, prepare, 1)

    first_query = in_new_share(table, lambda share: after_restart(site, share.query()))
    first_changes = in_new_share(table, lambda share: after_restart(site, share.changes(table.version)))
    next_query = in_new_share(table, lambda share: after(site, table.append, share.query(), 1))
    next_changes = in_new_share(table, lambda share: after(site, table.append, share.changes(1), 1))
    sides = {"all changes after queries": in_new_share(table, changes_after_queries), "all changes after a restart": first_changes,
             "query after an upsert": next_query, "changes of an upsert": next_changes, "query after a restart": first_query}
    return compared(site, f"{N_FILES * table.file_rows:,} rows", [Probe(f"{N_UPSERTS} upserts", sides)])
