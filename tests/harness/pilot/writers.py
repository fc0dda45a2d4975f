"""Jobs that append, delete, compact, and vacuum without any retention."""

from abc import ABC, abstractmethod
from collections import Counter
from typing import Any
from unittest import mock

import pyarrow as pa
from deltalake import DeltaTable, write_deltalake
from pyiceberg.io.pyarrow import _dataframe_to_data_files
from pyiceberg.table.snapshots import Operation, Summary

Row = tuple[int, str]
SCHEMA = pa.schema({"id": pa.int64(), "text": pa.string()})
ROWS_PER_APPEND = 10
# A vacuum right after a compaction deletes files that a mirror may not have seen yet.
CYCLE = ["append", "append", "delete", "append", "compact", "vacuum"]


def sorted_rows(table: pa.Table) -> list[Row]:
    return sorted(zip(table["id"].to_pylist(), table["text"].to_pylist(), strict=True))


class Writer(ABC):
    def __init__(self) -> None:
        # What the table must have, without asking any library.
        self.expected: dict[int, str] = {}
        self.n_done: Counter[str] = Counter()

    def step(self) -> None:
        action = CYCLE[self.n_done.total() % len(CYCLE)]
        if action == "append":
            first = self.n_done[action] * ROWS_PER_APPEND
            rows = {n: f"row {n}" for n in range(first, first + ROWS_PER_APPEND)}
            self.append(pa.table([list(rows), list(rows.values())], SCHEMA))
            self.expected |= rows
        elif action == "delete":
            # One row of an old file, and one of the newest.
            for victim in (victims := (min(self.expected), max(self.expected))):
                del self.expected[victim]
            self.delete(f"id in {victims}")
        else:
            getattr(self, action)()
        self.n_done[action] += 1

    @abstractmethod
    def append(self, rows: pa.Table) -> None: ...

    @abstractmethod
    def delete(self, condition: str) -> None: ...

    @abstractmethod
    def compact(self) -> None: ...

    @abstractmethod
    def vacuum(self) -> None: ...

    @abstractmethod
    def read(self) -> pa.Table: ...


class DeltaWriter(Writer):
    def __init__(self, location: str, options: dict[str, str]) -> None:
        super().__init__()
        self.location, self.options = location, options
        properties = {"delta.enableChangeDataFeed": "true", "delta.logRetentionDuration": "interval 0 seconds"}
        DeltaTable.create(location, SCHEMA, configuration=properties, storage_options=options)

    def table(self) -> DeltaTable:
        return DeltaTable(self.location, storage_options=self.options)

    def append(self, rows: pa.Table) -> None:
        write_deltalake(self.table(), rows, mode="append")

    def delete(self, condition: str) -> None:
        self.table().delete(condition)

    def compact(self) -> None:
        self.table().optimize.compact()

    def vacuum(self) -> None:
        """Every second one also deletes the log up to a new checkpoint."""
        table = self.table()
        table.vacuum(retention_hours=0, enforce_retention_duration=False, dry_run=False, full=True)
        if self.n_done["vacuum"] % 2:
            table.create_checkpoint()
            table.cleanup_metadata()

    def read(self) -> pa.Table:
        return self.table().to_pyarrow_table()


class IcebergWriter(Writer):
    def __init__(self, catalog: Any, name: str, s3: Any) -> None:
        super().__init__()
        self.catalog, self.name, self.s3 = catalog, name, s3
        catalog.create_namespace(name.partition(".")[0])
        catalog.create_table(name, SCHEMA)

    def table(self) -> Any:
        return self.catalog.load_table(self.name)

    def append(self, rows: pa.Table) -> None:
        self.table().append(rows)

    def delete(self, condition: str) -> None:
        self.table().delete(condition)

    def compact(self) -> None:
        """Commits a `replace` snapshot, as Spark's `rewrite_data_files` does. PyIceberg has no call for that."""
        table = self.table()
        with table.transaction() as transaction:
            rewrite = transaction.update_snapshot().overwrite()
            for task in table.scan().plan_files():
                rewrite.delete_data_file(task.file)
            for file in _dataframe_to_data_files(table.metadata, table.scan().to_arrow(), table.io):
                rewrite.append_data_file(file)
            summary = Summary(Operation.REPLACE, **rewrite._summary().additional_properties)
            with mock.patch.object(rewrite, "_summary", return_value=summary):
                rewrite.commit()

    def vacuum(self) -> None:
        """Expires all but the current snapshot, and deletes the files that it does not need. Nessie shows no others anyway."""
        table = self.table()
        if old := [one.snapshot_id for one in table.snapshots() if one != table.current_snapshot()]:
            table.maintenance.expire_snapshots().by_ids(old).commit()
        snapshot = table.current_snapshot()
        needed = {snapshot.manifest_list, *(manifest.manifest_path for manifest in snapshot.manifests(table.io)),
                  *(task.file.file_path for task in table.scan().plan_files())}
        bucket, _, folder = table.location().removeprefix("s3://").partition("/")
        for page in self.s3.get_paginator("list_objects_v2").paginate(Bucket=bucket, Prefix=f"{folder}/"):
            for key in (one["Key"] for one in page["Contents"]):
                if key.endswith((".parquet", ".avro")) and f"s3://{bucket}/{key}" not in needed:
                    table.io.delete(f"s3://{bucket}/{key}")

    def read(self) -> pa.Table:
        return self.table().scan().to_arrow()
