"""Runs in the environment of one set of readers: `read.py READER JOBS` prints the rows, or the error, for each job.

Filters make the readers use the bounds in footers and page indexes.
"""

import json
import sys
from collections.abc import Callable
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pyarrow as pa

Job = dict[str, Any]
Rows = list[dict[str, Any]]
# The same filters as in test_readers.py, by the column that each needs.
SQL = {"price": "price <= 0", "loss": "loss > -0.1", "ratio": "isnan(ratio)"}


def as_text(value: Any) -> str:
    """Readers differ in whether an INT96 timestamp has a time zone."""
    if isinstance(value, datetime):
        return repr(value.replace(tzinfo=value.tzinfo or UTC).timestamp())
    return repr(value)


def listed(actions: Rows) -> Rows:
    return [{"path": action["add"]["path"]} for action in actions if action["add"] and action["add"]["path"]]


def with_pyarrow(job: Job, column: str | None) -> Rows:
    import pyarrow.compute as pc
    import pyarrow.parquet as pq

    filters = {"price": pc.field("price") <= 0, "loss": pc.field("loss") > -0.1, "ratio": pc.field("ratio").is_nan(), None: None}
    rows = pq.read_table(job["file"], filters=filters[column]).to_pylist()
    return listed(rows) if job["is_checkpoint"] else list(rows)


def with_polars(job: Job, column: str | None) -> Rows:
    import polars as pl

    filters = {"price": pl.col("price") <= 0, "loss": pl.col("loss") > -0.1, "ratio": pl.col("ratio").is_nan(), None: True}
    rows = pl.scan_parquet(job["file"]).filter(filters[column]).collect().to_dicts()
    return listed(rows) if job["is_checkpoint"] else list(rows)


def select(source: str, column: str | None) -> str:
    return f"SELECT * FROM {source}" + (f" WHERE {SQL[column]}" if column else "")


def with_duckdb(job: Job, column: str | None) -> Rows:
    import duckdb

    connection = duckdb.connect(config={"autoinstall_known_extensions": "false"})
    rows = pa.table(connection.sql(select(f"read_parquet('{job['file']}')", column))).to_pylist()
    return listed(rows) if job["is_checkpoint"] else list(rows)


def with_deltalake(job: Job, column: str | None) -> Rows:
    """SQL uses deltalake's own Parquet reader, and `to_pyarrow_table` would not."""
    from deltalake import DeltaTable, QueryBuilder

    result = QueryBuilder().register("t", DeltaTable(job["table"])).execute(select("t", column))
    batches = result if isinstance(result, list) else pa.table(result.read_all()).to_batches()
    return [row for batch in batches for row in batch.to_pylist()]


def with_connector(job: Job, use_delta_format: bool) -> Rows:
    import delta_sharing

    return list(delta_sharing.load_as_pandas(job["share"], use_delta_format=use_delta_format).to_dict("records"))


def update(job: Job, _: str | None) -> Rows:
    from deltalake import DeltaTable

    table = DeltaTable(job["table"], storage_options=job["options"])
    table.update({"name": "'changed'"}, predicate="id = 5")
    return []


READERS: dict[str, Callable[[Job, str | None], Rows]] = {
    "pyarrow": with_pyarrow,
    "polars": with_polars,
    "duckdb": with_duckdb,
    "deltalake": with_deltalake,
    "connector-parquet": lambda job, _: with_connector(job, use_delta_format=False),
    "connector-delta": lambda job, _: with_connector(job, use_delta_format=True),
    "update": update,
}


def run(reader: str, job: Job) -> list[list[dict[str, str]]] | str:
    """Returns all rows and then those of each filter, or the error."""
    try:
        results = [READERS[reader](job, column) for column in [None, *job["filters"]]]
    except (KeyboardInterrupt, SystemExit):
        raise
    # A panic in Rust is no `Exception`.
    except BaseException as error:
        return f"{type(error).__name__}: {error}"
    return [[{name: as_text(value) for name, value in row.items()} for row in rows] for rows in results]


if __name__ == "__main__":
    jobs = json.loads(Path(sys.argv[2]).read_text())
    print(json.dumps({name: run(sys.argv[1], job) for name, job in jobs.items()}))
