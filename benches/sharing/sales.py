"""The rows of the benchmarks' shared tables, and Delta tables of Parquet files with them."""

import json
from pathlib import Path
from typing import Any

import duckdb
import pyarrow.parquet as pq
from sharing import tables

TYPES = {"id": "long", "day": "integer", "customer": "string", "note": "string", "amount": "double", "product": "long"}
SCHEMA = {"type": "struct", "fields": [{"name": name, "type": kind, "nullable": True, "metadata": {}} for name, kind in TYPES.items()]}
# About 64 MB, in four row groups.
LARGE_ROWS, LARGE_GROUP_ROWS = 1_500_000, 375_000


def rows(day: int, n_rows: int, n_customers: int) -> Any:
    """An Arrow table in which each customer's rows are scattered."""
    return duckdb.sql(f"""SELECT range AS id, {day} AS day, concat('c', hash(id, 'c') % {n_customers}) AS customer,
                                 md5(concat(id)) AS note, hash(id, 'a') % 100000 / 100 AS amount,
                                 (hash(id, 'p') % 1000)::BIGINT AS product
                          FROM range({day * n_rows}, {day * n_rows + n_rows})""").to_arrow_table()


def write_large_file(path: Path) -> None:
    """The file on which request patterns are recorded and replayed."""
    pq.write_table(rows(0, LARGE_ROWS, 20), path, row_group_size=LARGE_GROUP_ROWS)


def metadata() -> dict[str, Any]:
    return tables.metadata() | {"schemaString": json.dumps(SCHEMA), "partitionColumns": []}


def commit(added: dict[str, int], removed: list[str]) -> bytes:
    """Adds files of these sizes. A commit that removes none creates the table."""
    head: list[dict[str, Any]] = [{"remove": {"path": name, "dataChange": True}} for name in removed]
    files = [{"add": {"path": name, "size": size, "partitionValues": {}, "modificationTime": 1, "dataChange": True}}
             for name, size in added.items()]
    return tables.commit([*(head or [{"protocol": tables.PROTOCOL}, {"metaData": metadata()}]), *files])
