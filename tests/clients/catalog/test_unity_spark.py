"""Spark 4 with Unity's connector and the Iceberg catalog, configured by `table config --spark --unity`."""

import os

import pytest
from harness import spark_packages
from harness.unity import isolated_lake

JARS = os.environ.get("LAKEPORT_SPARK_JARS", "")
pytestmark = [pytest.mark.release_only("needs Spark 4"),
              pytest.mark.skipif("unitycatalog-spark" not in JARS, reason="needs SPARK4_JARS with Unity's connector")]
LOCAL = {"spark.jars": JARS, "spark.master": "local[1]", "spark.ui.enabled": "false", "spark.driver.host": "127.0.0.1",
         "spark.sql.shuffle.partitions": "1", "spark.databricks.delta.snapshotPartitions": "1", "spark.sql.codegen.wholeStage": "false",
         "spark.driver.extraJavaOptions": "-XX:TieredStopAtLevel=1 -XX:ReservedCodeCacheSize=256m -XX:+UseSerialGC"}


@pytest.fixture(scope="module")
def lake(tmp_path_factory):
    with isolated_lake(tmp_path_factory.mktemp("unity")) as lake:
        yield lake


def properties(user):
    printed = dict(line.split(" ", 1) for line in user.config("--spark", "--unity").splitlines() if not line.startswith("#"))
    assert set(printed.pop("spark.jars.packages").split(",")) == set(spark_packages.unity())
    return printed


@pytest.fixture(scope="module")
def session(lake):
    """Returns a user's `sql`. The sessions share one JVM, and each has its own catalogs."""
    from pyspark.sql import SparkSession

    os.environ["SPARK_LOCAL_IP"] = "127.0.0.1"
    shared = {name: value for name, value in properties(lake.analyst).items() if not name.startswith("spark.sql.catalog.lake")}
    spark = SparkSession.builder.config(map=shared | LOCAL | {"spark.sql.warehouse.dir": str(lake.store.home / "spark")}).getOrCreate()

    def of(user):
        own = spark.newSession()
        for name, value in properties(user).items() - shared.items():
            own.conf.set(name, value)
        return lambda text: sorted(tuple(row) for row in own.sql(text).collect())

    yield of
    spark.stop()


def test_an_analyst_finds_and_queries_exactly_her_two_tables(lake, session):
    sql = session(lake.analyst)
    assert sql("SHOW NAMESPACES IN lake") == sql("SHOW NAMESPACES IN lake_iceberg") == [("sales",)]
    assert [row[1] for row in sql("SHOW TABLES IN lake.sales")] == ["orders"]
    assert [row[1] for row in sql("SHOW TABLES IN lake_iceberg.sales")] == ["customers", "orders"]
    assert sql("SELECT id, o.region FROM lake.sales.orders o JOIN lake_iceberg.sales.customers USING (id)") == [(1, "eu"), (2, "us")]
    for text in ("SELECT * FROM lake.sales.orders_secret", "SELECT * FROM lake_iceberg.hr.salaries", "SHOW TABLES IN lake.hr",
                 "INSERT INTO lake.sales.orders VALUES (3, 'eu')", "DROP TABLE lake.sales.orders"):
        with pytest.raises(Exception, match="not allowed"):
            sql(text)
    assert lake.ids("s3://data/gold/orders") == [1, 2]


def test_an_engineer_with_one_grant_creates_changes_and_drops_tables(lake, session):
    sql = session(lake.engineer)
    sql("""CREATE TABLE lake.scratch.events (id BIGINT, day DATE, at TIMESTAMP_NTZ, s STRUCT<a: DECIMAL(9, 2)>) USING delta
           PARTITIONED BY (day) LOCATION 's3://lake/spark/events'""")
    sql("INSERT INTO lake.scratch.events (id, day) VALUES (1, DATE '2026-01-01'), (2, DATE '2026-01-02')")
    sql("CREATE TABLE lake.scratch.copy USING delta LOCATION 's3://lake/spark/copy' AS SELECT id FROM lake.scratch.events")
    sql("DELETE FROM lake.scratch.events WHERE id = 1")
    sql("INSERT OVERWRITE lake.scratch.copy SELECT id + 10 FROM lake.scratch.events")
    assert sql("SELECT id FROM lake.scratch.events VERSION AS OF 1") == [(1,), (2,)]
    assert (lake.ids("s3://lake/spark/events"), lake.ids("s3://lake/spark/copy")) == ([2], [12])
    sql("DROP TABLE lake.scratch.copy")
    assert [row[1] for row in sql("SHOW TABLES IN lake.scratch")] == ["events"]
    assert "fs.s3a" not in lake.root.call("GET", "/tables/lake.scratch.events").text
    with pytest.raises(Exception, match="Create an external table"):
        sql("CREATE TABLE lake.scratch.managed (id INT) USING delta")
    with pytest.raises(Exception, match="not allowed"):
        sql("CREATE TABLE lake.scratch.stolen USING delta LOCATION 's3://data/gold/orders_secret'")
