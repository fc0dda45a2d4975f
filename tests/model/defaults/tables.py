"""Tables whose files keep deleted rows and dropped columns, and the model of their SELECT."""

from dataclasses import dataclass, field
from typing import Any

import pyarrow as pa
from harness import iceberg_tables, upserts
from harness.delta_writer import DeltaWriter
from harness.featured_tables import delete_positions
from pyiceberg.types import StringType

from ..actions import jobs
from ..data import DATA, DELTA, ICEBERG, TENANTS, WAREHOUSE, Row, Table
from ..engines import identifier
from ..server import checked
from ..world import World

# The columns that hold markers. Restrictions name only `note` and `tenant`, which are never dropped.
FIRST_COLUMNS = ["note", "ssn", "home.city", "home.door"]
DROPPABLE = ["ssn", "home.door", "extra"]


@dataclass(eq=False)
class Source(Table):
    """Its `columns` has the marked ones. A column that is dropped and added again gets another key there."""

    world: World = field(kw_only=True)
    # The ways in which its writer deletes rows.
    delete_kinds: tuple[str, ...] = ()

    def select(self, tenant: str | None = None, columns: set[str] | None = None) -> set[str]:
        """Returns the markers of the present rows and columns."""
        keys = [key for key, name in self.columns.items() if columns is None or name in columns]
        return {row.cells[key] for row in self.live_rows() if tenant in (None, row.cells["tenant"]) for key in keys if key in row.cells}

    def schema(self) -> pa.Schema:
        names = list(self.columns.values())
        home = pa.struct([(name.removeprefix("home."), pa.string()) for name in names if "." in name])
        return pa.schema({"id": pa.int64(), "tenant": pa.string(), "home": home} | {name: pa.string() for name in names if "." not in name})

    def arrow(self, rows: list[Row]) -> pa.Table:
        records: list[dict[str, Any]] = [{name: row.cells.get(key) for key, name in self.columns.items()} for row in rows]
        for row, record in zip(rows, records, strict=True):
            home = {name.removeprefix("home."): value for name, value in record.items() if "." in name}
            record |= {"id": int(row.cells["id"]), "tenant": row.cells["tenant"], "home": home}
        return pa.Table.from_pylist(records, self.schema())

    def new_row(self, tenant: str, row_id: str | None = None) -> Row:
        cells = {"id": row_id or str(len(self.rows)), "tenant": tenant}
        for key, name in self.columns.items():
            cells[key] = self.world.marker(f"`{name}` of row {cells['id']} ({tenant}) in {self}", self.encryption)
        self.rows.append(Row(cells))
        return self.rows[-1]

    def append(self) -> None:
        self.write([self.new_row(tenant) for tenant in TENANTS * 2])

    def delete(self, rows: list[Row], kind: str) -> None:
        for row in rows:
            row.removed_at = self.world.now
        self.mark(rows, kind)

    def add(self, name: str) -> None:
        self.columns[f"{name} {self.world.now}"] = name
        self.add_column(name)

    def drop(self, name: str) -> None:
        del self.columns[str(self.column_named(name))]
        self.drop_column(name)

    def create(self) -> None:
        raise NotImplementedError

    def write(self, rows: list[Row]) -> None:
        raise NotImplementedError

    def mark(self, rows: list[Row], kind: str) -> None:
        """Deletes rows, and leaves them in their files."""
        raise NotImplementedError

    def add_column(self, name: str) -> None:
        raise NotImplementedError

    def drop_column(self, name: str) -> None:
        raise NotImplementedError

    def compact(self) -> None:
        raise NotImplementedError

    def forget(self) -> None:
        """Lets readers start from metadata without the earlier schemas."""
        raise NotImplementedError


class DeltaSource(Source):
    def create(self) -> None:
        self.delete_kinds = ("deletion vector",)
        self.writer = DeltaWriter(self.world.s3, DATA, self.path, self.schema(), self.world.pick(["name", "id"]), self.partitioned_by)

    def write(self, rows: list[Row]) -> None:
        self.writer.append(self.arrow(rows), compression=self.world.pick(["none", "none", "zstd"]))

    def mark(self, rows: list[Row], kind: str) -> None:
        self.writer.delete({int(row.cells["id"]) for row in rows})

    def add_column(self, name: str) -> None:
        self.writer.add_column(name)

    def drop_column(self, name: str) -> None:
        self.writer.drop_column(name)

    def compact(self) -> None:
        self.world.server.cli("table", "optimize", f"it/{DATA}/{self.path}")
        self.writer.refresh()

    def forget(self) -> None:
        self.world.server.cli("table", "checkpoint", f"it/{DATA}/{self.path}")


class IcebergSource(Source):
    def load(self) -> Any:
        return self.world.engines.iceberg(self)

    def create(self) -> None:
        self.delete_kinds = "position", "equality", "equality in all partitions", "upsert"
        properties = {"write.parquet.compression-codec": self.world.pick(["uncompressed", "uncompressed", "zstd"]),
                      "write.metadata.metrics.default": self.world.pick(["full", "full", "none"])}
        table = self.world.engines.catalog_for(self).create_table(identifier(self.path), self.schema(), properties=properties)
        if self.partitioned_by:
            table.update_spec().add_identity(self.partitioned_by).commit()

    def write(self, rows: list[Row]) -> None:
        self.load().append(self.arrow(rows))

    def partition_of(self, row: Row) -> list[str]:
        return [row.cells["tenant"]] if self.partitioned_by else []

    def mark(self, rows: list[Row], kind: str) -> None:
        """An equality delete file holds a marker itself, except that of an upsert."""
        table = self.load()
        if kind == "position":
            delete_positions(table, {int(row.cells["id"]) for row in rows})
        elif kind == "equality in all partitions":
            upserts.row_delta(table, [upserts.equality_deletes(table, self.arrow(rows).select(["note"]))], spec_id=0)
        else:
            key = "id" if kind == "upsert" else "note"
            deletes = [upserts.equality_deletes(table, self.arrow([row]).select([key]), self.partition_of(row)) for row in rows]
            updated = [self.new_row(row.cells["tenant"], row.cells["id"]) for row in rows if kind == "upsert"]
            schema = table.schema().as_arrow()
            data = [iceberg_tables.put(table, pa.Table.from_pylist(self.arrow([row]).to_pylist(), schema), self.partition_of(row))
                    for row in updated]
            upserts.row_delta(table, *filter(None, [data, deletes]))

    def add_column(self, name: str) -> None:
        self.load().update_schema().add_column(tuple(name.split(".")), StringType()).commit()

    def drop_column(self, name: str) -> None:
        self.load().update_schema().delete_column(name).commit()

    def compact(self) -> None:
        checked(jobs.run_job(self.world, self, "icebergCompaction", **self.world.pick([{}, {"rewriteAll": "true"}])))

    def forget(self) -> None:
        iceberg_tables.remove_history(self.load())


def create_source(world: World, format: str, path: str) -> Source:
    """Within a step. Half of the tables have deleted rows from the start, and some a dropped column."""
    kind, bucket = {DELTA: (DeltaSource, DATA), ICEBERG: (IcebergSource, WAREHOUSE)}[format]
    table = kind(format, world.buckets[bucket], path, {name: name for name in FIRST_COLUMNS}, world.buckets[bucket].default_encryption,
                 partitioned_by=world.pick([None, "tenant"]), world=world)
    table.create()
    table.append()
    if world.chance(0.5):
        table.delete([world.pick(table.rows)], world.pick(table.delete_kinds))
    if world.chance(0.3):
        table.drop(world.pick(DROPPABLE[:2]))
    world.tables.append(table)
    return table
