"""Parquet files that were not written through an Iceberg table, and how a migration makes them the table's."""

import io
import json
import uuid
from collections.abc import Iterable, Sequence
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq
from conftest import make_client
from pyiceberg.manifest import DataFile, DataFileContent, FileFormat
from pyiceberg.table import Table
from pyiceberg.typedef import Record

S3 = make_client()
MAPPING = "schema.name-mapping.default"


def put(table: Table, rows: pa.Table, partition: Sequence[Any] = (), folder: str = "", **options: Any) -> DataFile:
    """Stores rows as they are, and describes the file without column metrics."""
    body, path = io.BytesIO(), f"{folder or table.location()}/{uuid.uuid4()}.parquet"
    pq.write_table(rows, body, **options)
    # The table's own credentials would not reach other folders.
    bucket, key = path.removeprefix("s3://").split("/", 1)
    S3.put_object(Bucket=bucket, Key=key, Body=body.getvalue())
    return DataFile.from_args(
        content=DataFileContent.DATA, file_format=FileFormat.PARQUET, file_path=path, partition=Record(*partition),
        record_count=len(rows), file_size_in_bytes=body.tell(),
    )


def adopt(table: Table, files: Iterable[DataFile], mapping: bool = True) -> None:
    with table.transaction() as change:
        if mapping:
            change.set_properties({MAPPING: table.schema().name_mapping.model_dump_json()})
        with change.update_snapshot().fast_append() as append:
            for file in files:
                file.spec_id = table.spec().spec_id
                append.append_data_file(file)


def edit_mapping(table: Table, edit: Any) -> None:
    """Calls `edit` with the list of the name mapping's entries, and stores the result."""
    entries = json.loads(table.refresh().properties[MAPPING])
    edit(entries)
    table.transaction().set_properties({MAPPING: json.dumps(entries)}).commit_transaction()


def data_files(table: Table) -> list[DataFile]:
    return [task.file for task in table.refresh().scan().plan_files()]


def open_parquet(table: Table, file: DataFile) -> pq.ParquetFile:
    with table.io.new_input(file.file_path).open() as body:
        return pq.ParquetFile(io.BytesIO(body.read()))
