"""Commits data files and delete files together, as streaming sinks do and PyIceberg can't."""

import time
import uuid
from collections.abc import Iterable, Sequence
from typing import Any

import pyarrow as pa
from pyiceberg.manifest import (
    DataFile,
    DataFileContent,
    ManifestEntry,
    ManifestEntryStatus,
    ManifestFile,
    ManifestWriterV2,
    write_manifest_list,
)
from pyiceberg.table import Table

from .iceberg_tables import DeleteManifest, put, with_ids

# The default of `commit.retry.num-retries` in Iceberg's Java library.
RETRIES = 4


def equality_deletes(table: Table, keys: pa.Table, partition: Iterable[Any] = ()) -> DataFile:
    ids = [table.schema().find_field(name).field_id for name in keys.column_names]
    return put(table, with_ids(keys, *ids), partition, content=DataFileContent.EQUALITY_DELETES, equality_ids=ids)


def position_deletes(table: Table, positions: Sequence[tuple[str, int]], partition: Iterable[Any] = ()) -> DataFile:
    """Its manifest entry has no bounds, so it may refer to any data file of the partition."""
    rows = pa.Table.from_pylist([{"file_path": path, "pos": position} for path, position in sorted(positions)])
    return put(table, with_ids(rows, 2147483546, 2147483545), partition, content=DataFileContent.POSITION_DELETES)


def live_files(table: Table, content: DataFileContent) -> list[DataFile]:
    entries = (entry for manifest in manifests_of(table.refresh()) for entry in manifest.fetch_manifest_entry(table.io))
    return [entry.data_file for entry in entries if entry.data_file.content == content]


def manifests_of(table: Table) -> list[ManifestFile]:
    snapshot = table.current_snapshot()
    return snapshot.manifests(table.io) if snapshot else []


def write_entries(table: Table, snapshot_id: int, spec_id: int, entries: Sequence[ManifestEntry]) -> ManifestFile:
    writer = ManifestWriterV2 if entries[0].data_file.content == DataFileContent.DATA else DeleteManifest
    output = table.io.new_output(f"{table.location()}/metadata/{uuid.uuid4()}-m.avro")
    with writer(table.specs()[spec_id], table.schema(), output, snapshot_id, "deflate") as manifest:
        for entry in entries:
            manifest.add_entry(entry)
    return manifest.to_manifest_file()


def try_commit(table: Table, snapshot_id: int, operation: str, manifests: list[ManifestFile]) -> Any:
    """Returns the catalog's response. The manifest list has no row ids."""
    parent_id, number = table.metadata.current_snapshot_id, table.metadata.next_sequence_number()
    path = f"{table.location()}/metadata/snap-{uuid.uuid4()}.avro"
    with write_manifest_list(2, table.io.new_output(path), snapshot_id, parent_id, number, "deflate") as out:
        out.add_manifests(manifests)
    snapshot: dict[str, Any] = {"snapshot-id": snapshot_id, "sequence-number": number, "timestamp-ms": int(time.time() * 1000),
                                "manifest-list": path, "summary": {"operation": operation}, "schema-id": table.schema().schema_id}
    if parent_id is not None:
        snapshot["parent-snapshot-id"] = parent_id
    if table.metadata.format_version == 3:
        snapshot |= {"first-row-id": table.metadata.next_row_id, "added-rows": 0}
    catalog: Any = table.catalog
    return catalog._session.post(catalog.url("namespaces/{}/tables/{}".format(*table.name())), json={
        "requirements": [{"type": "assert-ref-snapshot-id", "ref": "main", "snapshot-id": parent_id}],
        "updates": [{"action": "add-snapshot", "snapshot": snapshot},
                    {"action": "set-snapshot-ref", "ref-name": "main", "type": "branch", "snapshot-id": snapshot_id}]})


def row_delta(table: Table, *manifests: Sequence[DataFile], spec_id: int | None = None) -> None:
    """Adds a manifest for each list of files, in one snapshot."""
    snapshot_id, spec_id = table.metadata.new_snapshot_id(), table.spec().spec_id if spec_id is None else spec_id
    added = [[ManifestEntry.from_args(status=ManifestEntryStatus.ADDED, snapshot_id=snapshot_id, data_file=file) for file in files]
             for files in manifests]
    operation = "append" if all(files[0].content == DataFileContent.DATA for files in manifests) else "overwrite"
    for _ in range(1 + RETRIES):
        new = [write_entries(table, snapshot_id, spec_id, entries) for entries in added]
        response = try_commit(table.refresh(), snapshot_id, operation, new + manifests_of(table))
        if response.status_code != 409:
            break
    assert response.ok, response.text
    table.refresh()
