"""Queries of Spark's sharing connector that depend on details of the responses. `make spark-end-to-end` runs them."""

import pyarrow as pa
import pytest
import test_end_to_end
from deltalake import write_deltalake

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
