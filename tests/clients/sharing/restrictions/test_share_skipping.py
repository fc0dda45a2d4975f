"""Rewrites skip the parts of a file in which no row passes, and recipients still get DuckDB's result."""

import datetime as dt
import io

import duckdb
import polars
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import requests
from harness.delta_fixture import put_vector
from harness.rule_owner import Owner, counted
from harness.rule_readers import oracle, rows_of
from harness.share_views import Log, field
from harness.store import Store

N = 40_000
# Bytes over 127 sort last, and the long name has truncated bounds.
TENANTS = ["a", "b" * 100, None, "z", "é"]
ROWS = pa.table({
    "id": range(N), "tags": [[n] * (n % 3) if n % 7 else None for n in range(N)], "tenant": [TENANTS[n // 8_000] for n in range(N)],
    "ts": [dt.datetime(1969, 12, 1, tzinfo=dt.UTC) + dt.timedelta(hours=n) for n in range(N)],
    "rate": [float("nan") if n == 30_000 else n / 2 for n in range(N)], "home": [{"zip": n // 100} for n in range(N)],
})
FIELDS = [field("id", "long"), field("tags", {"type": "array", "elementType": "long", "containsNull": True}), field("tenant", "string"),
          field("ts", "timestamp"), field("rate", "double"), field("home", {"type": "struct", "fields": [field("zip", "long")]})]
FILTERS = ["tenant = 'é' AND id < 32100", f"tenant = '{TENANTS[1]}' AND id > 15900", "tenant IS NULL AND NOT id > 16400",
           "id IN (8191, 8192, 39999)", "ts < '1969-12-03 00:00:00+00:00'", "rate > 19990", "home.zip = 245"]
DELETED = [3, 8_192, 16_390, 32_001]
SKIPPED = 'lakeport_sharing_rewrite_rows_total{result="skipped"}'


def by_pyarrow(rows=ROWS, **options):
    return lambda path: pq.write_table(rows, path, **{"row_group_size": 3_000, "data_page_size": 4_000} | options)


WRITERS = {
    "pyarrow": by_pyarrow(),
    "page index": by_pyarrow(row_group_size=25_000, write_page_index=True),
    "one group without statistics": by_pyarrow(row_group_size=N, write_statistics=False, use_deprecated_int96_timestamps=True),
    "version 2 pages": by_pyarrow(ROWS.set_column(0, "id", ROWS["id"].cast("int32")), data_page_version="2.0", use_dictionary=False,
                                  column_encoding={"id": "DELTA_BINARY_PACKED", "tenant": "DELTA_BYTE_ARRAY"}),
    "DuckDB": lambda path: duckdb.from_arrow(ROWS).write_parquet(str(path), row_group_size=10_000),
    "Polars": lambda path: polars.from_arrow(ROWS).write_parquet(path, row_group_size=17_000, data_page_size=4_000),
}


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    started = Store(tmp_path_factory.mktemp("skipping"), n_drives=1).start()
    yield started
    started.close()


def check(owner, reader, table, where, source):
    owner.update("--table", f"s/{table}", "--row-filter", where, "--columns", "id,tags,home")
    before = counted(owner.store, SKIPPED)
    (file,) = reader.lines(table)
    rows = rows_of(pq.read_table(io.BytesIO(requests.get(file["url"], timeout=60).content)))
    # Materialised, because pyarrow would evaluate the filter, and orders NaN differently.
    assert rows == oracle(source, f"SELECT id, tags, home FROM (FROM source LIMIT {N}) WHERE {where}"), where
    assert counted(owner.store, SKIPPED) - before > N / 3, where


@pytest.mark.parametrize("writer", WRITERS)
def test_delta_files_with_deleted_rows(store, tmp_path, writer):
    owner, s3, file = Owner(store, ROWS.slice(1, 1)).share_history(), store.s3(), tmp_path / "file.parquet"
    reader, log = owner.recipient(), Log(s3, owner.name, ["deletionVectors"])
    WRITERS[writer](file)
    s3.put_object(Bucket=owner.name, Key=f"{log.prefix}/{file.name}", Body=file.read_bytes())
    log.commit(log.metadata(FIELDS), {"add": {"path": file.name, "partitionValues": {}, "size": file.stat().st_size, "dataChange": True,
                                              "modificationTime": 1, "deletionVector": put_vector(s3, owner.name, log.prefix, DELETED)}})
    owner.update("--add", f"s:t:{log.source}")
    for where in FILTERS:
        check(owner, reader, "t", where, ROWS.filter([n not in DELETED for n in range(N)]))


@pytest.mark.ci
def test_iceberg_columns_are_found_by_field_id(store):
    owner = Owner(store, ROWS.slice(1, 1))
    owner.iceberg().transaction().set_properties({"write.parquet.row-group-limit": "3000"}).commit_transaction()
    owner.iceberg().overwrite(ROWS)
    reader = owner.share().recipient()
    for where in FILTERS:
        check(owner, reader, "i", where, ROWS)
    owner.iceberg().update_schema().rename_column("tenant", "old").commit()
    owner.iceberg().update_schema().union_by_name(pa.schema({"tenant": pa.string()})).commit()
    renamed = ROWS.rename_columns({"tenant": "old"}).append_column("tenant", pa.nulls(N, pa.string()))
    check(owner, reader, "i", "old = 'z' AND id > 31900 OR tenant = 'a'", renamed)
