"""Spark writes Delta tables, and reads them under a column list without a copy. `make spark-end-to-end` runs it."""

from pathlib import Path
from typing import Any

import pytest
from harness.rule_owner import Owner
from maintenance.test_delta_features_spark import upload

from sharing.protocol import test_end_to_end
from sharing.restrictions.test_column_lists import FLAT, assert_only_chunks, get, n_copies

pytestmark = pytest.mark.release_only("needs Spark's sharing connector")

spark = test_end_to_end.spark

COLUMNS = """id, concat('MKsecret', id) AS MKcolumn, concat('p', id % 2) AS part, timestamp_micros(1700000000000001 + id) AS at,
    date_add('2026-01-01', int(id % 99)) AS day, CAST(id / 4 AS DECIMAL(9, 2)) AS price, CAST(id AS DECIMAL(30, 2)) AS total,
    tinyint(id % 9) AS small, IF(id = 5, double('NaN'), id / 8) AS rate, array(id, NULL) AS list, map('k', id) AS pairs,
    IF(id % 5 = 0, NULL, named_struct('MKfield', 'MKsecret', 'city', string(id))) AS home"""


@pytest.mark.parametrize("mapping", ["none", "name"])
def test_spark_reads_its_own_chunks(spark: Any, own_store: Any, tmp_path: Path, mapping: str) -> None:
    store, table = own_store(n_drives=1), f"delta.`{tmp_path}/t`"
    spark.sql(f"CREATE TABLE {table} USING delta PARTITIONED BY (part) TBLPROPERTIES (delta.columnMapping.mode = '{mapping}') "
              f"AS SELECT {COLUMNS} FROM range(0, 1000, 1, 1)")
    spark.sql(f"ALTER TABLE {table} ADD COLUMNS (later ARRAY<INT>, note STRING)")
    owner, source = Owner(store, FLAT[:1]), spark.sql(f"SELECT * FROM {table}").drop("MKcolumn")
    upload(store.s3(), owner.name, tmp_path / "t")
    reader = owner.share("--add", f"s:t:delta:{owner.name}:t", "--exclude-columns", "MKcolumn,home.MKfield").recipient()
    source = source.withColumn("home", source.home.dropFields("MKfield"))

    def check(expected: Any, form: str, condition: str) -> None:
        shared = spark.read.format("deltaSharing").option("responseFormat", form).load(reader.url("t"))
        ours, theirs = (sorted(map(str, frame.select(expected.columns).where(condition).collect())) for frame in (shared, expected))
        assert ours == theirs and ours

    check(source, "parquet", "true")
    check(source, "delta", "at > '2023-01-01' AND rate > 99 AND price < 240 AND note IS NULL")
    for file in reader.lines("t"):
        assert_only_chunks(data := get(file).content)
        assert not any(word in data for word in (b"MKsecret", b"MKcolumn", b"MKfield"))

    # Without INT96, Iceberg clients need no copy either. Their files have the partition column, as self-contained ones do.
    owner.update("--table", "s/t", "--columns", "id,part,price,total,small,pairs,later", "--self-contained", "on")
    check(source.select("id", "part", "price", "total", "small", "pairs", "later"), "parquet", "part = 'p1'")
    assert reader.duckdb("t") == sorted(reader.iceberg("t").scan().to_arrow().to_pylist(), key=lambda row: row["id"])
    assert n_copies(store) == 0
