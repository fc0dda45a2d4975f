"""A table for each feature that sharing clients differ in, with its rows. All have the columns `id` and `name`."""

import io
import json
import uuid
from dataclasses import dataclass
from datetime import datetime
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq
from deltalake import DeltaTable, write_deltalake
from harness import delta_fixture, duck
from pyiceberg.catalog import load_catalog
from pyiceberg.types import LongType

BUCKET, WAREHOUSE = "matrix", "lake"
FEED = {"delta.enableChangeDataFeed": "true"}
Rows = list[dict[str, Any]]


@dataclass
class Table:
    spec: str
    rows: Rows
    # Also those that were deleted.
    inserted: Rows


def rows_of(ids: range, **more: Any) -> Rows:
    return [{"id": n, "name": f"näme {n}"} | {column: value(n) for column, value in more.items()} for n in ids]


def by_deltalake(store: Any, name: str, partition_by: list[str] | None = None, **more: Any) -> Table:
    """Read back by the same library."""
    where, options = f"s3://{BUCKET}/{name}", store.storage_options()
    for first in 0, 6:
        rows = pa.Table.from_pylist(rows_of(range(first, first + 6), **more))
        write_deltalake(where, rows, mode="append", partition_by=partition_by, configuration=FEED, storage_options=options)
    table = DeltaTable(where, storage_options=options)
    inserted = table.to_pyarrow_table().to_pylist()
    table.delete("id = 7")
    return Table(f"delta:{BUCKET}:{name}", table.to_pyarrow_table().to_pylist(), inserted)


def by_hand(store: Any, name: str, feature: str) -> Table:
    """No Python library writes these features. The rows are known without a reader."""
    s3, inserted = store.s3(), rows_of(range(12))
    is_mapped, deleted = feature == "columnMapping", (2, 5) if feature == "deletionVectors" else ()
    fields: list[dict[str, Any]] = [{"name": column, "type": kind, "nullable": True, "metadata": {}}
                                    for column, kind in (("id", "long"), ("name", "string"))]
    for number, field in enumerate(fields if is_mapped else [], 1):
        field["metadata"] = {"delta.columnMapping.id": number, "delta.columnMapping.physicalName": f"col-{number}"}
    if feature == "typeWidening":
        fields[0]["metadata"] = {"delta.typeChanges": [{"fromType": "integer", "toType": "long"}]}
    properties = {
        "columnMapping": {"delta.columnMapping.mode": "name", "delta.columnMapping.maxColumnId": "2"},
        "deletionVectors": {"delta.enableDeletionVectors": "true"},
        "typeWidening": {"delta.enableTypeWidening": "true"},
    }[feature]
    adds = []
    for first in 0, 6:
        is_narrow = feature == "typeWidening" and first == 0
        schema = pa.schema({"id": pa.int32() if is_narrow else pa.int64(), "name": pa.string()})
        rows, data = pa.Table.from_pylist(inserted[first:first + 6], schema), io.BytesIO()
        pq.write_table(rows.rename_columns(["col-1", "col-2"]) if is_mapped else rows, data)
        s3.put_object(Bucket=BUCKET, Key=f"{name}/{first}.parquet", Body=data.getvalue())
        adds.append({"path": f"{first}.parquet", "partitionValues": {}, "size": data.tell(), "dataChange": True,
                     "modificationTime": 1700000000000, "stats": json.dumps({"numRecords": 6})})
    commits: list[list[dict[str, Any]]] = [[
        {"protocol": {"minReaderVersion": 3, "minWriterVersion": 7, "readerFeatures": [feature],
                      "writerFeatures": [feature, "changeDataFeed"]}},
        {"metaData": {"id": str(uuid.uuid4()), "format": {"provider": "parquet", "options": {}}, "partitionColumns": [],
                      "schemaString": json.dumps({"type": "struct", "fields": fields}), "configuration": FEED | properties}},
        {"add": adds[0]},
    ], [{"add": adds[1]}]]
    if deleted:
        vector = delta_fixture.put_vector(s3, BUCKET, name, deleted)
        commits.append([{"remove": adds[0] | {"extendedFileMetadata": True}}, {"add": adds[0] | {"deletionVector": vector}}])
    for version, actions in enumerate(commits):
        delta_fixture.put_commit(s3, BUCKET, name, version, actions)
    return Table(f"delta:{BUCKET}:{name}", [row for row in inserted if row["id"] not in deleted], inserted)


def iceberg(store: Any, name: str, evolves: bool) -> Table:
    """With position deletes by DuckDB, and perhaps a renamed and an added column. Read back by PyIceberg."""
    catalog = load_catalog("lake", type="rest", uri=f"{store.endpoint}/_iceberg", warehouse=WAREHOUSE,
                           credential=f"{store.user}:{store.password}")
    catalog.create_namespace_if_not_exists("n")
    first = pa.Table.from_pylist(rows_of(range(6))).rename_columns(["id", "title" if evolves else "name"])
    table = catalog.create_table(f"n.{name}", first.schema)
    table.append(first)
    if evolves:
        table.update_schema().rename_column("title", "name").add_column("added", LongType()).commit()
    table.append(pa.Table.from_pylist(rows_of(range(6, 12), **({"added": lambda n: -n} if evolves else {}))))
    inserted = table.scan().to_arrow().to_pylist()
    with duck.open_lake(store.endpoint, WAREHOUSE, store.user, store.password) as db:
        db.execute(f"DELETE FROM lake.n.{name} WHERE id % 5 = 3")
    assert table.refresh().inspect.delete_files().num_rows
    return Table(f"uniform:{WAREHOUSE}:n:{name}", table.scan().to_arrow().to_pylist(), inserted)


WRITERS = {
    "plain": by_deltalake,
    "partitioned": lambda store, name: by_deltalake(store, name, partition_by=["p"], p=lambda n: f"p {n % 3}"),
    "vectors": lambda store, name: by_hand(store, name, "deletionVectors"),
    "mapped": lambda store, name: by_hand(store, name, "columnMapping"),
    "local_times": lambda store, name: by_deltalake(store, name, at=lambda n: datetime(2026, 1, 1, n, 30)),
    "widened": lambda store, name: by_hand(store, name, "typeWidening"),
    "iceberg_deletes": lambda store, name: iceberg(store, name, evolves=False),
    "iceberg_evolved": lambda store, name: iceberg(store, name, evolves=True),
}
