"""Iceberg tables that get a manifest with each commit and merge none, as from PyIceberg and streaming sinks.

PyIceberg's writers take minutes for a thousand snapshots, because they encode every record of every manifest list anew.
"""

import io
import json
import time
import uuid
import zlib
from collections import Counter
from collections.abc import Sequence
from typing import Any

from model.server import checked
from pyiceberg.avro.encoder import BinaryEncoder
from pyiceberg.avro.file import MAGIC, META_SCHEMA
from pyiceberg.avro.resolver import construct_writer
from pyiceberg.manifest import (
    DATA_FILE_TYPE,
    MANIFEST_ENTRY_SCHEMAS,
    MANIFEST_LIST_FILE_SCHEMAS,
    DataFileContent,
    ManifestContent,
    ManifestEntryStatus,
)
from pyiceberg.utils.schema_conversion import AvroSchemaConversion
from sharing import sales

from breadth.site import NAMESPACE, WAREHOUSE, Site, in_parallel
from breadth.table import File, Table, file_name, small_file

Json = dict[str, Any]
SCHEMA = {"type": "struct", "schema-id": 0, "fields": [
    {"id": number, "name": name, "required": False, "type": "int" if kind == "integer" else kind}
    for number, (name, kind) in enumerate(sales.TYPES.items(), 1)]}
ID_FIELD = 1
# Older snapshots count as expired, since the manifest lists together grow with the square of the commits.
SNAPSHOTS_MAX = 1_000


class AvroFormat:
    """Encodes records one by one, so that files can share them."""

    def __init__(self, schema: Any, name: str, metadata: dict[str, str]) -> None:
        self.schema, self.writer, self.sync = schema, construct_writer(schema), uuid.uuid4().bytes
        avro_schema = json.dumps(AvroSchemaConversion().iceberg_to_avro(schema, schema_name=name))
        metadata = metadata | {"format-version": "2", "avro.schema": avro_schema, "avro.codec": "deflate"}
        self.header = self.encoded(construct_writer(META_SCHEMA), [MAGIC, metadata, self.sync])

    @staticmethod
    def encoded(writer: Any, values: list[Any]) -> bytes:
        out = io.BytesIO()
        writer.write(BinaryEncoder(out), values)
        return out.getvalue()

    def record(self, **values: Any) -> bytes:
        return self.encoded(self.writer, in_order(self.schema, values))

    def file(self, records: Sequence[bytes]) -> bytes:
        out, block = io.BytesIO(), zlib.compress(b"".join(records), level=1, wbits=-zlib.MAX_WBITS)
        encoder = BinaryEncoder(out)
        encoder.write_int(len(records))
        encoder.write_bytes(block)
        return self.header + out.getvalue() + self.sync


def in_order(struct: Any, values: Json) -> list[Any]:
    return [values.get(field.name) for field in struct.fields]


def manifest_format(content: str) -> AvroFormat:
    metadata = {"schema": json.dumps(SCHEMA), "partition-spec": "[]", "partition-spec-id": "0", "content": content}
    return AvroFormat(MANIFEST_ENTRY_SCHEMAS[2], "manifest_entry", metadata)


MANIFESTS = {ManifestContent.DATA: manifest_format("data"), ManifestContent.DELETES: manifest_format("deletes")}
LISTS = AvroFormat(MANIFEST_LIST_FILE_SCHEMAS[2], "manifest_file", {})


class IcebergTable(Table):
    """Snapshots are staged, and then become visible by `register` or `commit`. Their ids are their sequence numbers."""

    is_renumbered = True

    def __init__(self, site: Site) -> None:
        super().__init__(site, WAREHOUSE)
        self.source, self.path = f"iceberg:{WAREHOUSE}:{NAMESPACE}:{self.name}", f"/{WAREHOUSE}/{self.name}"
        self.data_path = f"{self.path}/data"
        # The records of the manifest list, oldest first.
        self.manifests: list[bytes] = []
        self.totals = Counter({"total-data-files": 0, "total-delete-files": 0, "total-records": 0})
        # What is not uploaded yet. Each snapshot comes with the number of its manifests.
        self.data_files: dict[str, bytes] = {}
        self.metadata_files: dict[str, bytes] = {}
        self.staged: list[tuple[Json, int]] = []

    @staticmethod
    def of_commits(site: Site, n_commits: int, n_files: int = 1) -> "IcebergTable":
        """Each commit adds so many files."""
        table = IcebergTable(site)
        for _ in range(n_commits):
            table.stage([small_file()] * n_files)
        table.register()
        return table

    def add_manifest(self, content: ManifestContent, files: Sequence[File]) -> list[str]:
        """Returns the names of the files."""
        number, names, entries = len(self.commits) + 1, [file_name() for _ in files], []
        for name, file in zip(names, files, strict=True):
            self.data_files[f"{self.data_path}/{name}"] = file.body
            kind: Json = {"content": DataFileContent.DATA}
            if content == ManifestContent.DELETES:
                kind = {"content": DataFileContent.EQUALITY_DELETES, "equality_ids": [ID_FIELD]}
            described = kind | {
                "file_path": f"s3:/{self.data_path}/{name}", "file_format": "PARQUET", "partition": [], "record_count": len(file.rows),
                "file_size_in_bytes": len(file.body), "value_counts": {ID_FIELD: len(file.rows)}, "null_value_counts": {ID_FIELD: 0},
                "lower_bounds": {ID_FIELD: file.first_id.to_bytes(8, "little")},
                "upper_bounds": {ID_FIELD: file.last_id.to_bytes(8, "little")}}
            entries.append(MANIFESTS[content].record(status=ManifestEntryStatus.ADDED, snapshot_id=number,
                                                     data_file=in_order(DATA_FILE_TYPE[2], described)))
        path, body = f"{self.path}/metadata/{uuid.uuid4()}-m0.avro", MANIFESTS[content].file(entries)
        self.metadata_files[path] = body
        self.manifests.append(LISTS.record(
            manifest_path=f"s3:/{path}", manifest_length=len(body), partition_spec_id=0, content=content, sequence_number=number,
            min_sequence_number=number, added_snapshot_id=number, added_files_count=len(files), existing_files_count=0,
            deleted_files_count=0, added_rows_count=sum(len(file.rows) for file in files), existing_rows_count=0, deleted_rows_count=0))
        return names

    def stage(self, files: Sequence[File], keys: File | None = None, deleted: Counter[str] | None = None) -> list[str]:
        """Returns the names of the files. `keys` is an equality delete file, and `deleted` says how many rows it takes from each file."""
        number, names = len(self.commits) + 1, self.add_manifest(ManifestContent.DATA, files)
        self.totals.update({"total-data-files": len(files), "total-records": sum(len(file.rows) for file in files)})
        if keys:
            self.add_manifest(ManifestContent.DELETES, [keys])
            self.totals["total-delete-files"] += 1
        summary = {"operation": "overwrite" if keys else "append"} | {name: str(total) for name, total in self.totals.items()}
        snapshot = {"snapshot-id": number, "sequence-number": number, "timestamp-ms": int(time.time() * 1e3), "schema-id": 0,
                    "summary": summary, "manifest-list": f"s3:/{self.path}/metadata/snap-{number}-{uuid.uuid4()}.avro"}
        self.staged.append((snapshot | ({"parent-snapshot-id": number - 1} if number > 1 else {}), len(self.manifests)))
        self.record(time.time(), names, deleted)
        return names

    def upload(self) -> list[Json]:
        """Writes what is staged in an engine's order, and returns the snapshots."""

        def put_list(staged: tuple[Json, int]) -> Json:
            snapshot, n_manifests = staged
            self.site.put(snapshot["manifest-list"].removeprefix("s3:/"), LISTS.file(self.manifests[:n_manifests][::-1]))
            return snapshot

        self.site.put_all(self.data_files)
        self.site.put_all(self.metadata_files)
        snapshots = in_parallel(put_list, self.staged[-SNAPSHOTS_MAX:])
        self.data_files, self.metadata_files, self.staged = {}, {}, []
        return snapshots

    def register(self) -> None:
        snapshots, last = self.upload(), len(self.commits)
        metadata = {
            "format-version": 2, "table-uuid": str(uuid.uuid4()), "location": f"s3:/{self.path}", "properties": {},
            "schemas": [SCHEMA], "current-schema-id": 0, "last-column-id": len(sales.TYPES),
            "partition-specs": [{"spec-id": 0, "fields": []}], "default-spec-id": 0, "last-partition-id": 999,
            "sort-orders": [{"order-id": 0, "fields": []}], "default-sort-order-id": 0,
            "snapshots": snapshots, "current-snapshot-id": last, "refs": {"main": {"type": "branch", "snapshot-id": last}},
            "last-sequence-number": last, "last-updated-ms": snapshots[-1]["timestamp-ms"],
            "snapshot-log": [{"snapshot-id": one["snapshot-id"], "timestamp-ms": one["timestamp-ms"]} for one in snapshots]}
        path = f"{self.path}/metadata/00000-{uuid.uuid4()}.metadata.json"
        self.site.put(path, json.dumps(metadata).encode())
        self.post("register", {"name": self.name, "metadata-location": f"s3:/{path}"})

    def commit(self) -> None:
        [snapshot] = self.upload()
        self.post(f"tables/{self.name}", {
            "requirements": [{"type": "assert-ref-snapshot-id", "ref": "main", "snapshot-id": snapshot["parent-snapshot-id"]}],
            "updates": [{"action": "add-snapshot", "snapshot": snapshot},
                        {"action": "set-snapshot-ref", "ref-name": "main", "type": "branch", "snapshot-id": snapshot["snapshot-id"]}]})

    def post(self, tail: str, body: Json) -> None:
        checked(self.site.catalog("POST", f"/{WAREHOUSE}/namespaces/{NAMESPACE}/{tail}", body))

    def append(self) -> None:
        self.stage([small_file()])
        self.commit()
