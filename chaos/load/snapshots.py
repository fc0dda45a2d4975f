"""Snapshots of an Iceberg table with all their files, as engines write them: one row, a manifest for it, and a list of all manifests."""

import io
import time

import pyarrow as pa
import pyarrow.parquet as pq
from pyiceberg.manifest import DataFile, DataFileContent, FileFormat, ManifestEntry, ManifestEntryStatus, write_manifest, write_manifest_list
from pyiceberg.partitioning import UNPARTITIONED_PARTITION_SPEC
from pyiceberg.schema import Schema
from pyiceberg.typedef import Record
from pyiceberg.types import NestedField, StringType

COLUMN = 1
SCHEMA = Schema(NestedField(COLUMN, "value", StringType(), required=False))
ROW = pa.schema([pa.field("value", pa.string(), metadata={"PARQUET:field_id": str(COLUMN)})])
VERSION, PACKED = 2, "gzip"


class Written(io.BytesIO):
    """A file as the library wants one to write to. It stays in memory until it is sent."""

    def __init__(self, location):
        super().__init__()
        self.location = location

    def create(self, overwrite=False):
        return self

    def close(self):
        """What was written is still to be read."""

    def __len__(self):
        return len(self.getvalue())


class Snapshots:
    """`put` stores a file by its location and content."""

    def __init__(self, put):
        # The manifests of each snapshot that was tried, by its id. Others go on from there.
        self.put, self.manifests = put, {None: []}

    def append(self, table, number, value):
        """Writes a snapshot with one more row than the table has; gives it as it stands in a commit. `number` is its id."""
        parent, sequence, folder = head(table), table["last-sequence-number"] + 1, table["location"]
        data, manifest, manifests = (Written(f"{folder}/{file}") for file in (
            f"data/{value}.parquet", f"metadata/{value}-m0.avro", f"metadata/snap-{number}-{value}.avro"))
        pq.write_table(pa.table({"value": [value]}, schema=ROW), data)
        with write_manifest(VERSION, UNPARTITIONED_PARTITION_SPEC, SCHEMA, manifest, number, PACKED) as writer:
            writer.add(ManifestEntry.from_args(status=ManifestEntryStatus.ADDED, snapshot_id=number, data_file=described(data, value)))
        with write_manifest_list(VERSION, manifests, number, parent, sequence, PACKED) as lists:
            self.manifests[number] = [*self.manifests[parent], lists.prepare_manifest(writer.to_manifest_file())]
            lists.add_manifests(self.manifests[number])
        for file in (data, manifest, manifests):
            self.put(file.location, file.getvalue())
        summary = {"operation": "append", "value": value, "added-data-files": "1", "added-records": "1"}
        snapshot = {"snapshot-id": number, "sequence-number": sequence, "timestamp-ms": int(time.time() * 1000),
                    "manifest-list": manifests.location, "summary": summary, "schema-id": 0}
        return snapshot | ({"parent-snapshot-id": parent} if parent else {})


def described(file, value):
    """A data file with one row, for the manifest: readers of shares learn the value from its bounds."""
    bounds = {COLUMN: value.encode()}
    return DataFile.from_args(
        content=DataFileContent.DATA, file_path=file.location, file_format=FileFormat.PARQUET, partition=Record(), record_count=1,
        file_size_in_bytes=len(file), value_counts={COLUMN: 1}, null_value_counts={COLUMN: 0}, lower_bounds=bounds, upper_bounds=bounds)


def head(table):
    """The snapshot that `main` has, if any."""
    return table.get("refs", {}).get("main", {}).get("snapshot-id")


def appends(table):
    """The appends that a table has, from the first: their values, and what is wrong with their order, if anything."""
    snapshots, chain = {one["snapshot-id"]: one for one in table["snapshots"]}, []
    at = head(table)
    while at in snapshots:
        chain.append(snapshots.pop(at))
        at = chain[-1].get("parent-snapshot-id")
    chain.reverse()
    values, numbers = [one["summary"]["value"] for one in chain], [one["sequence-number"] for one in chain]
    if at is not None or snapshots or numbers != list(range(1, len(chain) + 1)):
        return values, f"no chain of snapshots: {numbers} from {at}, and {list(snapshots)} beside it"
    return values, None
