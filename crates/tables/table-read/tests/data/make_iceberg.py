"""Makes `iceberg.json.gz`: Iceberg tables as PyIceberg writes them, and the rows that it reads from them.

Run it with pyiceberg 0.12 and pyarrow. What PyIceberg can't write, delete files above all, is put together
here from its parts. What it can't read, equality deletes, has its rows written down by hand.

    python make_iceberg.py iceberg.json.gz
"""

import functools
import gzip
import json
import shutil
import struct
import sys
import tempfile
import uuid
import zlib
from datetime import date, datetime, time, timedelta, timezone
from decimal import Decimal as D
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq
from pyarrow import fs
from pyiceberg.catalog.sql import SqlCatalog
from pyiceberg.io.pyarrow import PyArrowFileIO, schema_to_pyarrow
from pyiceberg.manifest import (
    DataFile,
    DataFileContent,
    FileFormat,
    ManifestContent,
    ManifestEntry,
    ManifestEntryStatus,
    ManifestWriterV2,
    write_manifest_list,
)
from pyiceberg.partitioning import PartitionField, PartitionSpec
from pyiceberg.schema import Schema
from pyiceberg.table import StaticTable
from pyiceberg.table.snapshots import Operation, Snapshot, Summary
from pyiceberg.table.update import AddSnapshotUpdate, SetSnapshotRefUpdate
from pyiceberg.transforms import BucketTransform, DayTransform, IdentityTransform, TruncateTransform
from pyiceberg.typedef import Record
from pyiceberg.types import (
    BinaryType,
    BooleanType,
    DateType,
    DecimalType,
    DoubleType,
    FixedType,
    FloatType,
    IntegerType,
    ListType,
    LongType,
    MapType,
    NestedField as F,
    StringType,
    StructType,
    TimestampType,
    TimestamptzType,
    TimeType,
    UUIDType,
)
from pyroaring import BitMap64

FOLDER = Path(tempfile.gettempdir()) / f"lakeport-iceberg-{uuid.uuid4().hex}"
UTC = timezone.utc


class LakeIO(PyArrowFileIO):
    """The bucket `lake` as a folder, so that files name each other as they do in a store."""

    def _initialize_fs(self, scheme, netloc=None):
        (FOLDER / netloc).mkdir(parents=True, exist_ok=True)
        return fs.SubTreeFileSystem(str(FOLDER / netloc), fs.LocalFileSystem())

    def new_output(self, location):
        (FOLDER / location.split("://", 1)[1]).parent.mkdir(parents=True, exist_ok=True)
        return super().new_output(location)

    @staticmethod
    def parse_location(location, properties=None):
        scheme, rest = location.split("://", 1)
        bucket, key = rest.split("/", 1)
        return scheme, bucket, key


@functools.cache
def catalog():
    # PyIceberg loads the class by its name.
    sys.modules["make_iceberg"] = sys.modules[__name__]
    properties = {"uri": "sqlite:///:memory:", "warehouse": "s3://lake", "py-io-impl": "make_iceberg.LakeIO"}
    catalog = SqlCatalog("lake", **properties)
    catalog.create_namespace("ns")
    return catalog


class Story:
    """A table and its versions, as a catalog would count them."""

    def __init__(self, name, schema, **options):
        self.name = name
        self.table = catalog().create_table(f"ns.{name}", schema, **options)
        self.versions = []
        self.leaves_out = []
        self.note()

    def note(self, rows=None):
        """Notes a version, with the rows that it has now."""
        table = self.table = self.table.refresh()
        if rows is None:
            rows = table.scan().to_arrow()
        self.note_metadata(table.metadata_location, table.metadata, rows)

    def note_metadata(self, location, metadata, rows):
        snapshot = metadata.current_snapshot()
        self.versions.append({
            "metadata": location,
            "snapshot": snapshot.snapshot_id if snapshot else None,
            "schema": metadata.current_schema_id,
            "rows": parquet(rows.drop_columns(self.leaves_out)),
        })

    def append(self, rows):
        schema = schema_to_pyarrow(self.table.schema())
        self.table.append(pa.Table.from_pylist(rows, schema=schema))
        self.note()

    def json(self):
        return {
            "name": self.name,
            "uuid": str(self.table.metadata.table_uuid),
            "location": self.table.location(),
            "leaves_out": bool(self.leaves_out),
            "versions": self.versions,
        }


def parquet(rows):
    out = pa.BufferOutputStream()
    pq.write_table(rows, out, compression="zstd", store_schema=False)
    return out.getvalue().to_pybytes().hex()


# ---- delete files ----------------------------------------------------------------------------------


class DeletesManifest(ManifestWriterV2):
    """Names delete files. Of version 3 when these are deletion vectors."""

    format = 2

    @property
    def version(self):
        return self.format

    def content(self):
        return ManifestContent.DELETES

    def _with_partition(self, _format_version):
        return super()._with_partition(self.format)

    @property
    def _meta(self):
        return {**super()._meta, "content": "deletes"}


def delete_file(table, name, rows, partition=None, **more):
    """Writes a file of deletes and says how a manifest names it."""
    path = f"{table.location()}/data/{name}.parquet"
    output = table.io.new_output(path)
    with output.create(overwrite=True) as out:
        pq.write_table(rows, out, store_schema=False)
    return DataFile.from_args(
        file_path=path,
        file_format=FileFormat.PARQUET,
        partition=partition or Record(),
        record_count=rows.num_rows,
        file_size_in_bytes=len(output),
        **more,
    )


def field(name, kind, field_id, nullable=True):
    return pa.field(name, kind, nullable, {b"PARQUET:field_id": str(field_id).encode()})


def positions(table, name, pairs, partition=None):
    schema = pa.schema([
        field("file_path", pa.string(), 2147483546, False),
        field("pos", pa.int64(), 2147483545, False),
    ])
    columns = list(zip(*sorted(pairs)))
    rows = pa.table([pa.array(columns[0]), pa.array(columns[1], pa.int64())], schema=schema)
    return delete_file(table, name, rows, partition, content=DataFileContent.POSITION_DELETES)


def equality(table, name, columns, rows, partition=None, **more):
    schema = pa.schema([field(n, kind, i) for i, (n, kind) in columns.items()])
    rows = pa.Table.from_pylist(rows, schema=schema)
    ids = list(columns)
    return delete_file(
        table, name, rows, partition, content=DataFileContent.EQUALITY_DELETES, equality_ids=ids, **more
    )


def commit_deletes(table, files, spec_id=None):
    """Adds delete files in a snapshot of their own."""
    metadata = table.metadata
    spec = metadata.specs()[spec_id if spec_id is not None else metadata.default_spec_id]
    snapshot_id = metadata.new_snapshot_id()
    parent = metadata.current_snapshot()
    at = f"{table.location()}/metadata/{uuid.uuid4()}"
    with DeletesManifest(spec, table.schema(), table.io.new_output(f"{at}-m0.avro"), snapshot_id, "deflate") as writer:
        for file in files:
            writer.add(ManifestEntry.from_args(
                status=ManifestEntryStatus.ADDED, sequence_number=None, file_sequence_number=None, data_file=file
            ))
    manifests = [writer.to_manifest_file(), *parent.manifests(table.io)]
    sequence_number = metadata.next_sequence_number()
    output = table.io.new_output(f"{at}-list.avro")
    with write_manifest_list(2, output, snapshot_id, parent.snapshot_id, sequence_number, "deflate") as writer:
        writer.add_manifests(manifests)
    snapshot = Snapshot(
        snapshot_id=snapshot_id,
        parent_snapshot_id=parent.snapshot_id,
        sequence_number=sequence_number,
        manifest_list=f"{at}-list.avro",
        summary=Summary(Operation.DELETE),
        schema_id=metadata.current_schema_id,
    )
    with table.transaction() as transaction:
        transaction._apply((
            AddSnapshotUpdate(snapshot=snapshot),
            SetSnapshotRefUpdate(ref_name="main", type="branch", snapshot_id=snapshot_id),
        ), ())


def vectors(table, deleted, next_row_id):
    """Writes a deletion vector for each data file, and gives the snapshot that brings them into the table."""
    puffin, places = puffin_file(deleted)
    at = f"{table.location()}/data/deletes.puffin"
    with table.io.new_output(at).create() as out:
        out.write(puffin)

    metadata = table.metadata
    parent = metadata.current_snapshot()
    snapshot_id, sequence_number = metadata.new_snapshot_id(), metadata.next_sequence_number()
    writer = type("Vectors", (DeletesManifest,), {"format": 3})(
        table.spec(), table.schema(), table.io.new_output(f"{at}-m0.avro"), snapshot_id, "deflate"
    )
    # PyIceberg knows the fields of version 3, but takes records of version 2 only.
    import pyiceberg.manifest as module
    module.DEFAULT_READ_VERSION = 3
    with writer:
        for path, (offset, length) in places.items():
            file = DataFile.from_args(
                _table_format_version=3, content=DataFileContent.POSITION_DELETES, file_path=at,
                file_format=FileFormat.PUFFIN, partition=Record(), record_count=len(deleted[path]),
                file_size_in_bytes=len(puffin), referenced_data_file=path, content_offset=offset,
                content_size_in_bytes=length,
            )
            writer.add(ManifestEntry.from_args(
                _table_format_version=3, status=ManifestEntryStatus.ADDED, sequence_number=None,
                file_sequence_number=None, data_file=file,
            ))
    module.DEFAULT_READ_VERSION = 2
    output = table.io.new_output(f"{at}-list.avro")
    with write_manifest_list(2, output, snapshot_id, parent.snapshot_id, sequence_number, "deflate") as lists:
        lists.add_manifests([writer.to_manifest_file(), *parent.manifests(table.io)])
    return {
        "snapshot-id": snapshot_id, "parent-snapshot-id": parent.snapshot_id, "sequence-number": sequence_number,
        "timestamp-ms": metadata.last_updated_ms, "manifest-list": f"{at}-list.avro",
        "summary": {"operation": "delete"}, "schema-id": 0, "first-row-id": next_row_id, "added-rows": 0,
    }


def data_files(table):
    """Paths of the live data files, oldest first."""
    tasks = table.refresh().scan().plan_files()
    entries = {t.file.file_path: t.file for t in tasks}
    return [entries[path] for path in sorted(entries, key=lambda p: (FOLDER / p[5:]).stat().st_mtime_ns)]


# ---- the tables ------------------------------------------------------------------------------------


def plain():
    """Appends, a new column, a dropped one, rows rewritten, and commits that no recipient sees."""
    story = Story("plain", Schema(
        F(1, "id", LongType(), required=True),
        F(2, "name", StringType(), doc="what it is called"),
        F(3, "old", IntegerType()),
    ))
    story.append([{"id": n, "name": f"n{n}", "old": n} for n in range(5)])
    with story.table.update_schema() as schema:
        schema.add_column("größe", DoubleType())
        schema.delete_column("old")
    story.note()
    story.append([{"id": 5, "name": None, "größe": 0.5}])
    story.table.delete("id < 2")
    story.note()
    with story.table.transaction() as transaction:
        transaction.set_properties(some="property")
    story.note()
    return story


def renamed():
    """Columns with other names in old files, and one whose name another column had before."""
    inner = StructType(F(3, "x", IntegerType()), F(4, "y", StringType()))
    story = Story("renamed", Schema(
        F(1, "a", LongType()),
        F(2, "s", inner),
        F(5, "l", ListType(6, StructType(F(7, "p", IntegerType()), F(8, "q", IntegerType())), element_required=False)),
        F(9, "with space", StringType()),
        F(10, "gone", StringType()),
    ))
    rows = [
        {"a": 1, "s": {"x": 1, "y": "one"}, "l": [{"p": 1, "q": 2}, None], "with space": "w", "gone": "g"},
        {"a": 2, "s": None, "l": [], "with space": None, "gone": "h"},
    ]
    story.append(rows)
    with story.table.update_schema() as schema:
        schema.rename_column("a", "b")
        schema.rename_column("s.x", "z")
        schema.rename_column("l.element.p", "r")
        schema.delete_column("gone")
    story.note()
    with story.table.update_schema() as schema:
        schema.add_column("a", StringType())
        schema.add_column("gone", LongType())
    story.note()
    story.append([
        {"b": 3, "s": {"z": 3, "y": "three"}, "l": [{"r": 5, "q": 6}], "with space": "v", "a": "new", "gone": 7}
    ])
    return story


def types():
    """Every type that recipients can read, at its ends, and types that became wider."""
    story = Story("types", Schema(
        F(1, "b", BooleanType()),
        F(2, "i", IntegerType()),
        F(3, "l", LongType()),
        F(4, "f", FloatType()),
        F(5, "d", DoubleType()),
        F(6, "p", DecimalType(9, 2)),
        F(7, "q", DecimalType(38, 10)),
        F(8, "day", DateType()),
        F(9, "t", TimestampType()),
        F(10, "tz", TimestamptzType()),
        F(11, "s", StringType()),
        F(12, "x", BinaryType()),
        F(13, "m", MapType(14, StringType(), 15, LongType(), value_required=False)),
    ))
    names = "b i l f d p q day t tz s x m".split()
    values = [
        (True, 2**31 - 1, 2**63 - 1, 0.1, 0.1, D("1.50"), D("12345678901234567890.0123456789"), date(2026, 1, 31),
         datetime(2026, 1, 31, 12, 0, 0, 1), datetime(1969, 12, 31, 23, 59, 59, 999999, UTC), "a" * 40, b"\0\xff",
         [("k", 1), ("n", None)]),
        (False, -(2**31), -(2**63), float("nan"), float("inf"), D("-9999999.99"), D("-1"), date(1, 1, 1),
         datetime(1, 1, 1), datetime(9999, 12, 31, tzinfo=UTC), "\U0010ffff" * 20, b"", []),
        (None,) * 13,
    ]
    story.append([dict(zip(names, row)) for row in values])
    with story.table.update_schema() as schema:
        schema.update_column("i", LongType())
        schema.update_column("f", DoubleType())
        schema.update_column("p", DecimalType(18, 2))
    story.note()
    wide = {"i": 2**40, "f": 0.1, "p": D("1234567890123.45")}
    story.append([{**dict(zip(names, values[0])), **wide}])
    return story


def partitioned():
    """Hidden partitions, of two specs."""
    spec = PartitionSpec(
        PartitionField(2, 1000, DayTransform(), "ts_day"),
        PartitionField(1, 1001, BucketTransform(4), "id_bucket"),
    )
    story = Story("partitioned", Schema(
        F(1, "id", LongType()), F(2, "ts", TimestamptzType()), F(3, "region", StringType())
    ), partition_spec=spec)
    start = datetime(2026, 3, 1, tzinfo=UTC)
    rows = [{"id": n, "ts": start + timedelta(hours=7 * n), "region": "emea"[: n % 5]} for n in range(12)]
    story.append(rows)
    with story.table.update_spec() as update:
        update.remove_field("id_bucket")
        update.add_field("region", IdentityTransform(), "region")
        update.add_field("id", TruncateTransform(10), "id_ten")
    story.append([{**row, "id": row["id"] + 100, "region": row["region"] or None} for row in rows])
    return story


def version_1():
    """A table of format version 1."""
    story = Story("version1", Schema(F(1, "id", IntegerType()), F(2, "s", StringType())),
                  properties={"format-version": "1"})
    story.append([{"id": n, "s": str(n)} for n in range(4)])
    story.append([{"id": n, "s": None} for n in range(4, 6)])
    story.table.delete("id = 1")
    story.note()
    return story


def unreadable():
    """Columns that recipients can't read, some of them inside of others."""
    story = Story("unreadable", Schema(
        F(1, "id", LongType()),
        F(2, "u", UUIDType()),
        F(3, "f", FixedType(3)),
        F(4, "t", TimeType()),
        F(5, "l", ListType(6, TimeType(), element_required=False)),
    ))
    story.leaves_out = ["u", "f", "t", "l"]
    story.versions.clear()
    story.note()
    story.append([{"id": 1, "u": uuid.UUID(int=5).bytes, "f": b"abc", "t": time(1, 2, 3), "l": [time(4)]}])
    return story


def added():
    """Files that were taken into the table as they were, without ids of columns."""
    story = Story("added", Schema(F(1, "id", LongType()), F(2, "s", StringType())))
    for n in range(2):
        path = f"{story.table.location()}/data/foreign-{n}.parquet"
        with story.table.io.new_output(path).create() as out:
            pq.write_table(pa.table({"id": [n, n + 10], "s": ["x", None]}), out)
        story.table.add_files([path])
        story.note()
    story.append([{"id": 100, "s": "own"}])
    return story


def position_deletes():
    """Deleted positions: in files for a whole partition and for one data file, before and after it."""
    spec = PartitionSpec(PartitionField(2, 1000, IdentityTransform(), "part"))
    story = Story("positions", Schema(F(1, "id", LongType()), F(2, "part", StringType())), partition_spec=spec)
    for start in (0, 10_000):
        rows = [{"id": start + n, "part": "ab"[n % 2]} for n in range(10_000)]
        story.append(rows)
    files = data_files(story.table)
    by_part = {part: [f.file_path for f in files if f.partition[0] == part] for part in "ab"}
    # Few rows of both files of a partition, and many of one, in no order: too many for a line.
    few = [(path, at) for path in by_part["a"] for at in (0, 7, 4_999)]
    many = [(by_part["b"][0], at * at % 5_000) for at in range(3_000)]
    commit_deletes(story.table, [
        positions(story.table, "few", few, Record("a")),
        positions(story.table, "many", set(many), Record("b")),
    ])
    story.note()
    # The younger file takes no harm of older deletes.
    story.append([{"id": -1, "part": "a"}, {"id": -2, "part": "a"}])
    commit_deletes(story.table, [positions(story.table, "more", [(by_part["a"][0], 1), (by_part["a"][0], 7)], Record("a"))])
    story.note()
    return story


def equality_deletes():
    """Deleted values, nulls among them, of one partition and of the whole table."""
    story = Story("equalities", Schema(F(1, "id", IntegerType()), F(2, "s", StringType()), F(3, "n", LongType())))
    first = [{"id": n, "s": "abc"[n % 3], "n": n if n % 4 else None} for n in range(12)]
    story.append(first)
    with story.table.update_schema() as schema:
        schema.update_column("id", LongType())
        schema.add_column("late", StringType())
    story.note()
    long, text = ("id", pa.int64()), ("s", pa.string())
    commit_deletes(story.table, [
        equality(story.table, "ids", {1: long}, [{"id": 3}, {"id": 99}]),
        equality(story.table, "pairs", {2: text, 3: ("n", pa.int64())}, [{"s": "a", "n": None}, {"s": "b", "n": 2}]),
    ])
    arrow = lambda rows: pa.Table.from_pylist(rows, schema=schema_to_pyarrow(story.table.schema()))
    # Rows 0 (a, null) and 3 (id) are gone; 12 rows have no other a without n, and b with n = 2 is none.
    left = [row for row in first if row["id"] not in (0, 3)]
    story.note(arrow(left))
    second = [{"id": 3, "s": "again", "n": 1, "late": "x"}, {"id": 4, "s": "four", "n": 4, "late": None}]
    story.table.append(arrow(second))
    story.note(arrow(left + second))
    # Old files lack the column: their rows have null in it.
    commit_deletes(story.table, [equality(story.table, "late", {4: ("late", pa.string())}, [{"late": None}])])
    story.note(arrow(second[:1]))
    return story


def deletion_vectors():
    """Version 3: two deletion vectors in one Puffin file, made from a table of version 2."""
    story = Story("vectors", Schema(F(1, "id", LongType())))
    story.append([{"id": n} for n in range(1_000)])
    story.append([{"id": n} for n in range(1_000, 2_000)])
    table = story.table
    files = [f.file_path for f in data_files(table)]
    deleted = {files[0]: [0, 1, 2, 500], files[1]: list(range(100, 900))}
    metadata = table.metadata
    snapshot = vectors(table, deleted, 2_000)
    raw = json.loads(metadata.model_dump_json())
    raw |= {"format-version": 3, "next-row-id": 2_000, "last-sequence-number": snapshot["sequence-number"],
            "current-snapshot-id": snapshot["snapshot-id"]}
    raw["snapshots"].append(snapshot)
    raw["refs"]["main"]["snapshot-id"] = snapshot["snapshot-id"]
    location = f"{table.location()}/metadata/v3.gz.metadata.json"
    with table.io.new_output(location).create() as out:
        out.write(gzip.compress(json.dumps(raw).encode(), mtime=0))
    read = StaticTable.from_metadata(location, {"py-io-impl": "make_iceberg.LakeIO"})
    rows = read.scan().to_arrow()
    assert rows.num_rows == 2_000 - sum(map(len, deleted.values()))
    story.note_metadata(location, read.metadata, rows)
    return story


def puffin_file(deleted):
    """A Puffin file with a deletion vector for each data file, and where they lie."""
    body, blobs, places = b"PFA1", [], {}
    for path, rows in deleted.items():
        vector = b"\xd1\xd3\x39\x64" + BitMap64(rows).serialize()
        blob = struct.pack(">I", len(vector)) + vector + struct.pack(">I", zlib.crc32(vector))
        places[path] = (len(body), len(blob))
        blobs.append({
            "type": "deletion-vector-v1", "fields": [2147483645], "snapshot-id": -1, "sequence-number": -1,
            "offset": len(body), "length": len(blob),
            "properties": {"referenced-data-file": path, "cardinality": str(len(rows))},
        })
        body += blob
    footer = json.dumps({"blobs": blobs, "properties": {}}).encode()
    return body + b"PFA1" + footer + struct.pack("<I", len(footer)) + b"\0\0\0\0" + b"PFA1", places


def main():
    stories = [make() for make in (
        plain, renamed, types, partitioned, version_1, unreadable, added, position_deletes, equality_deletes,
        deletion_vectors,
    )]
    named = {v["metadata"] for story in stories for v in story.versions}
    files = {}
    for path in sorted((FOLDER / "lake").rglob("*")):
        key = str(path.relative_to(FOLDER / "lake"))
        # Of the metadata files, only those that a version names.
        if path.is_file() and (".metadata.json" not in key or f"s3://lake/{key}" in named):
            files[key] = path.read_bytes().hex()
    out = json.dumps({"files": files, "tables": [story.json() for story in stories]})
    Path(sys.argv[1]).write_bytes(gzip.compress(out.encode(), 9, mtime=0))
    print(len(files), "files,", Path(sys.argv[1]).stat().st_size, "bytes")
    shutil.rmtree(FOLDER)


if __name__ == "__main__":
    main()
