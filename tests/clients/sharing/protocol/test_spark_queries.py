"""Queries of Spark's sharing connector that depend on details of the responses. `make spark-end-to-end` runs them."""

import json
import random

import pyarrow as pa
import pytest
from deltalake import write_deltalake
from harness.delta_fixture import put_commit
from harness.store import wait_for

from sharing.protocol import test_end_to_end

pytestmark = pytest.mark.release_only("needs Spark's sharing connector")

spark = test_end_to_end.spark
DOUBLE = 94.52706955539223


@pytest.fixture
def read(spark, bucket, shared, storage_options):
    def write_and_read(columns, configuration=None, **options):
        write_deltalake(f"s3://{bucket}/t", pa.table(columns), configuration=configuration, storage_options=storage_options)
        return spark.read.format("deltaSharing").options(**options).load(shared(f"t:delta:{bucket}:t").table("t"))

    return write_and_read


def test_plans_that_need_the_size_of_the_table(spark, read):
    read({"id": [1, 2, 2]}, responseFormat="delta").createOrReplaceTempView("sized")
    assert sorted(spark.sql("SELECT DISTINCT id FROM sized INTERSECT SELECT id FROM sized").collect()) == [(1,), (2,)]


def test_hints_keep_matching_rows(read):
    frame = read({"x": [DOUBLE, DOUBLE], "s": ["abc", "abd"]})
    for condition in f"x = {DOUBLE}D", "CAST(s AS INT) IS NULL":
        assert len(frame.where(condition).collect()) == 2, condition


def test_copies_of_files_in_the_legacy_calendar(spark, cli, s3, bucket, shared, storage_options, tmp_path):
    times = ["0001-01-01 00:00:00", "1000-02-28 23:59:59.999", "1582-10-04 23:00:00", "1850-06-01 12:00:00", "1899-12-31 23:59:59",
             "2026-01-01 00:00:00"]
    writer, adds = spark.newSession(), []
    for kind in "datetime", "int96":
        writer.conf.set(f"spark.sql.parquet.{kind}RebaseModeInWrite", "LEGACY")
    for zone in "UTC", "America/Los_Angeles", "Europe/Berlin", "Asia/Kolkata", "+08:00", "GMT-03:30":
        for stored in "INT96", "TIMESTAMP_MICROS", "TIMESTAMP_MILLIS":
            writer.conf.set("spark.sql.session.timeZone", zone)
            writer.conf.set("spark.sql.parquet.outputTimestampType", stored)
            frame = writer.sql(f"SELECT '{zone} {stored} ' || t AS id, date(t) AS day, timestamp(t) AS at, map(1, timestamp(t)) AS m "
                               f"FROM VALUES {', '.join(map(repr, times))} AS v(t)")
            frame.coalesce(1).write.mode("append").parquet(str(tmp_path))
    for file in tmp_path.glob("*.parquet"):
        s3.put_object(Bucket=bucket, Key=f"t/{file.name}", Body=file.read_bytes())
        adds.append({"path": file.name, "partitionValues": {}, "size": file.stat().st_size, "modificationTime": 1, "dataChange": True})
    instant = pa.timestamp("us", "UTC")
    schema = pa.schema({"id": pa.string(), "day": pa.date32(), "at": instant, "m": pa.map_(pa.int32(), instant)})
    write_deltalake(f"s3://{bucket}/t", schema.empty_table(), storage_options=storage_options)
    put_commit(s3, bucket, "t", 1, [{"add": add} for add in adds])

    def numbers(frame):
        return sorted(frame.selectExpr("id", "unix_date(day)", "unix_micros(at)", "unix_micros(m[1])").collect())

    profile, expected = shared(f"t:delta:{bucket}:t"), numbers(spark.read.parquet(f"{tmp_path}/*.parquet"))
    assert numbers(spark.read.format("deltaSharing").load(profile.table("t"))) == expected
    cli("share", "update", f"it/{profile.share}", "--rewrite", "on")
    assert numbers(spark.read.format("deltaSharing").load(profile.table("t"))) == expected
    cli("table", "optimize", f"it/{bucket}/t")
    assert numbers(spark.read.format("deltaSharing").load(profile.table("t"))) == expected


def test_table_that_allows_deletion_vectors(read):
    assert sorted(read({"id": [1, 2]}, {"delta.enableDeletionVectors": "true"}).collect()) == [(1,), (2,)]


@pytest.mark.parametrize("response_format", ["parquet", "delta"])
def test_imported_column_names_with_spaces(spark, cli, bucket, warehouse, shared, tmp_path, response_format):
    source = tmp_path / "orders.csv"
    source.write_text("id,Order Name\n1,first\n")
    cli("table", "namespace", "create", f"it/{warehouse}/{response_format}")
    cli("table", "import", str(source), f"it/{warehouse}/{response_format}/t")
    cli("table", "import", str(source), f"it/{bucket}/t", "--format", "delta")
    profile = shared(f"delta:delta:{bucket}:t", f"iceberg:uniform:{warehouse}:{response_format}:t")
    for name in "delta", "iceberg":
        frame = spark.read.format("deltaSharing").option("responseFormat", response_format).load(profile.table(name))
        assert [row.asDict() for row in frame.collect()] == [{"id": 1, "Order Name": "first"}], name


def test_one_large_read_takes_few_requests_with_the_setting_of_the_guide(spark, cli, bucket, shared, storage_options):
    noise = random.Random(1)
    texts = [noise.randbytes(50).hex() for _ in range(200_000)]
    write_deltalake(f"s3://{bucket}/t", pa.table({"text": texts}), storage_options=storage_options)
    profile, session = shared(f"t:delta:{bucket}:t"), spark.newSession()
    session.conf.set("parquet.hadoop.vectored.io.enabled", "false")
    assert session.read.format("deltaSharing").load(profile.table("t")).selectExpr("max(text)").first()[0] == max(texts)

    def activity():
        return json.loads(cli("share", "activity", f"it/{profile.share}", "--json").partition("\n")[0] or "{}")

    wait_for(lambda: activity().get("bytes", 0) > 10_000_000, "the read is recorded")
    print(row := activity())
    assert row["reads"] <= 20 and row["bytes"] < 25_000_000 and "advice" not in row
