"""Engines create and change tables, and applications write objects."""

from collections.abc import Iterator
from contextlib import contextmanager

import pyarrow.parquet as pq
from pyiceberg.expressions import EqualTo
from pyiceberg.types import StringType

from ..data import DATA, DELTA, ICEBERG, MARKED_COLUMNS, NAMESPACE, PREFIX, TENANTS, WAREHOUSE, Bucket, Document, Row, Table
from ..engines import UNCOMPRESSED, arrow, encryption_headers
from ..world import World
from .registry import action

PATHS = {
    DELTA: [f"{PREFIX}/a", f"{PREFIX}/b", f"{PREFIX}/a/inner"],
    ICEBERG: [f"{NAMESPACE}/a", f"{NAMESPACE}/b", f"{NAMESPACE}/c", "private/a"],
}
TABLES_MAX = 4


def free_paths(world: World, format: str) -> list[str]:
    return [path for path in PATHS[format] if all(table.path != path for table in world.live(format))]


def is_blocked(bucket: Bucket, encryption: str | None) -> bool:
    return bucket.is_over_quota or (bucket.denies_plaintext and not encryption)


def writable(world: World, format: str | None = None) -> list[Table]:
    return [table for table in world.live(format) if not is_blocked(table.bucket, table.required_key or table.encryption)]


@contextmanager
def writing(world: World, table: Table, description: str, is_append: bool = False) -> Iterator[None]:
    """A step in which an engine changes a table."""
    with world.step(f"{description} {table}"):
        table.encryption = table.required_key or table.encryption or table.bucket.default_encryption
        table.changed(is_append)
        yield


def new_rows(world: World, table: Table) -> list[Row]:
    """One row of each tenant, so that every filter withholds something from every file."""
    rows: list[Row] = []
    for tenant, region in zip(TENANTS, reversed(TENANTS), strict=True):
        cells = {"id": f"{len(table.rows) + len(rows)}", "tenant": tenant, "region": region, "customer": tenant}
        for column in MARKED_COLUMNS:
            if column in table.columns:
                cells[column] = world.marker(f"`{column}` of {tenant}'s row in {table}", table.encryption)
        rows.append(Row(cells))
    return rows


def new_table(world: World, format: str, path: str, like: Table | None = None) -> Table:
    """The model of a table that is yet to be written."""
    bucket = world.buckets[DATA if format == DELTA else WAREHOUSE]
    world.require(not bucket.is_over_quota)
    has_uuid = "customer" in like.columns if like else format == ICEBERG and world.chance(0.1)
    columns = {name: name for name in ["id", "tenant", "region", "note", "ssn", *["customer"] * has_uuid]}
    encryption = bucket.required_key or world.pick(one for one in world.encryptions if not is_blocked(bucket, one))
    table = Table(format, bucket, path, columns, encryption or bucket.default_encryption)
    if format == DELTA:
        table.has_change_feed, table.partitioned_by = world.chance(0.5), world.pick([None, None, "tenant"])
    else:
        table.folder = f"table-{world.now}-{len(world.tables)}"
    return table


def write_table(world: World, table: Table) -> None:
    table.rows = new_rows(world, table)
    if table.format == DELTA:
        properties = {"delta.enableChangeDataFeed": "true"} if table.has_change_feed else None
        world.engines.write_delta(table, table.rows, partition_by=table.partitioned_by, configuration=properties)
    else:
        with world.engines.stage_iceberg(table) as transaction:
            if table.partitioned_by:
                transaction.update_spec().add_identity(table.partitioned_by).commit()
            transaction.append(arrow(table, table.rows))
    world.tables.append(table)


def describe_new(table: Table) -> str:
    details = {"encryption": table.encryption, "partitioned by": table.partitioned_by, "uuid column": table.columns.get("customer")}
    return ", ".join([str(table), *(f"{name} {value}" for name, value in details.items() if value)])


def create(world: World, format: str, path: str, like: Table | None = None) -> Table:
    table = new_table(world, format, path, like)
    with world.step(f"create {describe_new(table)}"):
        write_table(world, table)
    return table


@action(2, is_basic=True)
def create_table(world: World) -> None:
    world.require(len(world.live()) < TABLES_MAX)
    format = world.pick(world.formats)
    create(world, format, world.pick(free_paths(world, format)))


def append_to(world: World, table: Table) -> None:
    with writing(world, table, "append to", is_append=True):
        rows = new_rows(world, table)
        if table.format == DELTA:
            world.engines.write_delta(table, rows, mode="append")
        else:
            loaded = world.engines.iceberg(table)
            table.before_append = loaded.metadata_location, table.live_rows()
            loaded.append(arrow(table, rows))
        table.rows += rows


@action(2.5, is_basic=True)
def append(world: World) -> None:
    append_to(world, world.pick(writable(world)))


@action(2)
def delete_row(world: World) -> None:
    table = world.pick(table for table in writable(world) if len(table.live_rows()) > 1 and "customer" not in table.columns)
    row = world.pick(table.live_rows())
    with writing(world, table, f"delete row {row.cells['id']} of"):
        if table.format == DELTA:
            world.engines.delta(table).delete(f"id = '{row.cells['id']}'", writer_properties=UNCOMPRESSED)
        else:
            world.engines.iceberg(table).delete(EqualTo("id", row.cells["id"]))
        row.removed_at = world.now


def importable(world: World) -> list[Table]:
    return [table for table in writable(world) if "customer" not in table.columns and not table.bucket.denies_plaintext]


@action(2)
def import_file(world: World) -> None:
    import_into(world, world.pick(importable(world)))


def import_into(world: World, table: Table) -> None:
    """`lakeport import` sends no encryption header: it must find the table's encryption itself."""
    mode, file = world.pick(["--append", "--overwrite"]), world.server.home / "import.parquet"
    in_console, path = world.now % 2 == 0, f"{table.bucket.name}/{table.path}"
    with writing(world, table, f"import {mode}{' in the console' * in_console}:"):
        rows = new_rows(world, table)
        pq.write_table(arrow(table, rows), file, compression="none")
        if in_console:
            world.server.import_in_console(file, {"table": path, "format": table.format, mode[2:]: "on"})
        else:
            world.server.cli("table", "import", str(file), f"it/{path}", mode)
        file.unlink()
        for row in table.live_rows() if mode == "--overwrite" else []:
            row.removed_at = world.now
        table.rows += rows


@action(1.5)
def overwrite(world: World) -> None:
    table = world.pick(writable(world))
    with writing(world, table, "replace the rows of"):
        rows = new_rows(world, table)
        if table.format == DELTA:
            world.engines.write_delta(table, rows, mode="overwrite")
        else:
            world.engines.iceberg(table).overwrite(arrow(table, rows))
        for row in table.live_rows():
            row.removed_at = world.now
        table.rows += rows


@action(1.5)
def repartition(world: World) -> None:
    table = world.pick(table for table in writable(world) if table.format == DELTA or not table.partitioned_by)
    column = world.pick(column for column in ("tenant", "region") if column != table.partitioned_by)
    with writing(world, table, f"partition by `{table.columns[column]}`:"):
        if table.format == DELTA:
            world.engines.write_delta(table, table.live_rows(), mode="overwrite", schema_mode="overwrite", partition_by=column)
        else:
            world.engines.iceberg(table).update_spec().add_field(table.columns[column], "identity", "part").commit()
        table.partitioned_by = column


@action(3)
def swap_columns(world: World) -> None:
    """A withheld column takes the name of a shared one, or another column that of a filter's."""
    table = world.pick(writable(world, ICEBERG))
    one, other = world.pick([("note", "ssn"), ("note", "ssn"), ("tenant", "region")])
    with writing(world, table, f"swap the names of the columns `{one}` and `{other}` of"):
        with world.engines.iceberg(table).transaction() as transaction:
            for old, new in (one, "parked"), (other, one), ("parked", other):
                transaction.update_schema().rename_column(old, new).commit()
        table.columns[one], table.columns[other] = table.columns[other], table.columns[one]
        table.has_renamed_columns = True


@action(1)
def add_column(world: World) -> None:
    table = world.pick(table for table in writable(world) if "extra" not in table.columns)
    with writing(world, table, "add the column `extra`, with rows, to"):
        table.columns["extra"] = "extra"
        rows = new_rows(world, table)
        if table.format == DELTA:
            world.engines.write_delta(table, rows, mode="append", schema_mode="merge")
        else:
            with world.engines.iceberg(table).transaction() as transaction:
                transaction.update_schema().add_column("extra", StringType()).commit()
                transaction.append(arrow(table, rows))
        table.rows += rows


@action(1)
def begin_encrypting(world: World) -> None:
    """The table then has plain and encrypted files."""
    table = world.pick(table for table in writable(world) if not table.encryption and not table.required_key)
    table.encryption = world.pick(filter(None, world.encryptions))
    append_to(world, table)


def put_document(world: World, bucket: Bucket, encryption: str | None, is_tagged: bool = False, **headers: str) -> Document | None:
    """Within a step. None if the write was refused."""
    key = f"docs/{len(world.documents)}"
    body = world.marker(f"the object {bucket.name}/{key}", encryption or bucket.default_encryption).encode()
    headers |= encryption_headers(encryption) | ({"x-amz-tagging": "expire=yes"} if is_tagged else {})
    response = world.server.signed("PUT", f"/{bucket.name}/{key}", body, headers=headers)
    if response.status != 200:
        world.note(f"refused ({response.status})")
        return None
    world.documents.append(Document(bucket, key, body, response.headers.get("x-amz-version-id"), is_tagged))
    return world.documents[-1]


@action(1.5)
def put_object(world: World) -> None:
    bucket, encryption, is_tagged = world.buckets[DATA], world.pick(world.encryptions), world.chance(0.5)
    with world.step(f"put an object into {bucket.name}, encryption {encryption}{', tagged' * is_tagged}"):
        is_written = put_document(world, bucket, encryption, is_tagged) is not None
        if not is_written and not is_blocked(bucket, encryption):
            world.report("command-refused", "the object was not written")
