"""Tables whose files differ from their rows, or that some clients misread. All have the same present rows."""

import datetime as dt
import io
from collections.abc import Callable, Collection
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq
from pyiceberg.manifest import DataFileContent

from harness import iceberg_tables, upserts
from harness.delta_writer import DeltaWriter
from harness.rule_readers import Reader
from harness.sites import catalog

TIMES = [dt.datetime.fromisoformat(f"{time}Z")
         for time in ("2026-03-29 01:30:00.123456", "9999-12-31 00", "1600-01-01 00", "1969-12-31 23")]
DELETED = {2, 5}
# Every value that a recipient must not get begins like this.
SECRET = "MK"
WRITTEN = pa.Table.from_pylist([
    {"id": n, "name": f"{SECRET}deleted{n:05}" if n in DELETED else f"näme {n}", "ssn": f"{SECRET}dropped{n:05}", "at": TIMES[n % 4],
     "part": f"p{n // 4}"} for n in range(12)])
LIVE = WRITTEN.filter(~pc.field("id").isin(DELETED))
PRESENT = LIVE.drop_columns("ssn")
INT96 = {"use_deprecated_int96_timestamps": True}


def delete_positions(table: Any, keys: Collection[Any]) -> None:
    """Deletes the rows of an Iceberg table with those values in `id`, by a position delete file for each data file."""
    deletes = []
    for file in upserts.live_files(table, DataFileContent.DATA):
        with table.io.new_input(file.file_path).open() as stream:
            stored = pq.read_table(io.BytesIO(stream.read()))["id"].to_pylist()
        if positions := [(file.file_path, position) for position, key in enumerate(stored) if key in keys]:
            deletes.append(upserts.position_deletes(table, positions, [file.partition[n] for n in range(len(file.partition))]))
    upserts.row_delta(table, deletes)


class Lake:
    """A warehouse whose bucket also holds Delta tables."""

    def __init__(self, store: Any, name: str) -> None:
        self.store, self.name = store, name
        store.cli("table", "warehouse", "create", f"it/{name}")
        self.catalog = catalog(store, name)
        self.catalog.create_namespace("n")

    def delta(self, name: str, rows: pa.Table, options: dict[str, Any] | None = None, **layout: Any) -> DeltaWriter:
        table = DeltaWriter(self.store.s3(), self.name, name, rows.schema, **layout)
        table.append(rows, **options or {})
        return table

    def iceberg(self, name: str, rows: pa.Table, partition: str | None = None) -> Any:
        table = self.catalog.create_table(f"n.{name}", rows.schema)
        if partition:
            table.update_spec().add_identity(partition).commit()
        table.append(rows)
        return table

    def share(self, name: str) -> Reader:
        """Shares a table as `s.t` without options. Its name begins with its format."""
        share = f"{self.name}-{name.replace('_', '-')}"
        place = f"delta:{self.name}:{name}" if name.startswith("delta") else f"iceberg:{self.name}:n:{name}"
        self.store.cli("share", "create", f"it/{share}", "s", f"t:{place}")
        token = self.store.cli_json("share", "token", "create", f"it/{share}")[0]["profile"]["bearerToken"]
        return Reader(self.store.endpoint, share, token, self.store.home)


def delta_vectors(lake: Lake, name: str) -> None:
    lake.delta(name, WRITTEN.drop_columns("ssn"), mapping="none").delete(DELETED)


def delta_mapped_by_name(lake: Lake, name: str) -> None:
    table = lake.delta(name, LIVE.rename_columns({"name": "title"}), partition="part", has_vectors=False)
    table.rename_column("title", "name")
    table.drop_column("ssn")


def delta_mapped_by_id(lake: Lake, name: str) -> None:
    lake.delta(name, LIVE, mapping="id", has_vectors=False).drop_column("ssn")


def delta_int96(lake: Lake, name: str) -> None:
    lake.delta(name, PRESENT, INT96, mapping="none", partition="part", has_vectors=False)


def delta_everything(lake: Lake, name: str) -> None:
    table = lake.delta(name, WRITTEN, INT96, partition="part")
    table.delete(DELETED)
    table.drop_column("ssn")


def iceberg_equality_deletes(lake: Lake, name: str) -> None:
    table = lake.iceberg(name, WRITTEN.drop_columns("ssn"))
    upserts.row_delta(table, [upserts.equality_deletes(table, WRITTEN.take(sorted(DELETED)).select(["name"]))])


def iceberg_int96(lake: Lake, name: str) -> None:
    table = lake.catalog.create_table(f"n.{name}", PRESENT.schema)
    iceberg_tables.adopt(table, [iceberg_tables.put(table, PRESENT, int96=True)])


def iceberg_everything(lake: Lake, name: str) -> None:
    table = lake.iceberg(name, WRITTEN, partition="part")
    delete_positions(table, {2})
    upserts.row_delta(table, [upserts.equality_deletes(table, WRITTEN.take([5]).select(["name"]), ["p1"])])
    table.update_schema().delete_column("ssn").commit()


WRITERS: dict[str, Callable[[Lake, str], None]] = {write.__name__: write for write in (
    delta_vectors, delta_mapped_by_name, delta_mapped_by_id, delta_int96, delta_everything,
    iceberg_equality_deletes, iceberg_int96, iceberg_everything)}
