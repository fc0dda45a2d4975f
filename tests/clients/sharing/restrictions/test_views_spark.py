"""Spark creates views, and recipients get the rows that Spark itself reads from them. `make spark-views` runs it."""

import io
import os
import uuid
from collections.abc import Iterator
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import requests
from conftest import ACCESS_KEY, ENDPOINT, SECRET_KEY, Cli
from harness import spark_packages
from harness.rule_readers import Reader
from harness.store import wait_for

from sharing.formats.test_variant_spark import add_catalog, typed_rows

pytestmark = pytest.mark.release_only("needs Spark with Iceberg and the sharing connector")

ROWS = """SELECT id, int(nullif(id % 7, 3)) AS n, 100 - id AS other, concat('p', nullif(id % 3, 2)) AS part,
    array('a', 'A', 'a ', '', NULL, "it's", 'its', 'part', 'é', '😀', '\uff5a', 'a\\nb', '-- x')[int(id % 13)] AS s,
    double(array('NaN', '-0.0', '0.0', '0.1', 'Infinity', NULL, '-2.5')[int(id % 7)]) AS d, float(id / 4) AS f,
    CAST(id / 8 AS DECIMAL(9, 2)) AS price, nullif(id % 4, 3) = 1 AS flag, date_add('2026-01-01', int(id)) AS day,
    timestamp_seconds(1767225600 + id * 3600) AS at, make_timestamp_ntz(2026, 3, 8, int(id % 24), 30, 0) AS wall,
    IF(id % 5 = 0, NULL, named_struct('id', -id, 'city', string(id % 2))) AS home, array(id) AS list, map('k', id) AS pairs,
    id % 2 AS `Odd name` FROM range(0, 52, 1, 1)"""

QUERIES = [
    "AS SELECT other, id FROM t",
    "AS SELECT id AS other, other AS id FROM t WHERE id < 9",
    "AS SELECT id AS s, part AS region FROM n.t WHERE s = 'a'",
    "(x, y COMMENT 'why') AS SELECT price AS y, day x FROM t",
    "AS select ALL ID, T.`odd NAME`, n.t.S from t",
    "AS (SELECT /* s, */ q.id -- , n\nFROM t AS q WHERE q.s = '-- x')",
    "AS SELECT home.id FROM t home WHERE home.city = '1' AND home.home.id < -9",
    "AS SELECT pairs AS list, list AS home, home AS pairs, d AS `a.b`, f AS `größe` FROM t",
    "AS SELECT id FROM {warehouse}.n.t WHERE part = 'p1'",
    "TBLPROPERTIES ('lakeport.catalog' = 'lake') AS SELECT id FROM lake.n.t",
]
CONDITIONS = [
    's = "part"', r"s = 'it\'s'", "s > '\uff5a'", "s <= 'a'", "s LIKE '_'", "s NOT LIKE 'a_b'", "s IN ('', 'A')", "s < part",
    "n != 2", "NOT n IN (1, 2)", "n IN (1, NULL)", "NOT (n = NULL) OR id == 1L", "n < 2.5", "n < 3000000000", "n = id", "2 >= n",
    "n NOT BETWEEN 1 AND 4 OR flag AND NOT id > 20", "(n = 1 OR n = 2) AND part IS NULL", "flag IS NOT TRUE", "NOT flag", "false",
    "d > 0", "d = 0", "d <> 0.1", "NOT d < 1E-1", "d = d", "d IN (0.1, -2.5D)", "f >= 2.25", "price > 1.125", "price IN (1, 0.13BD)",
    "day >= '2026-02-01'", "day IN ('2026-01-02', DATE '2026-01-03')", "home IS NULL", "home.city IS NOT NULL",
    "at < TIMESTAMP '2026-01-01 12:00:00+05:30'", "at <= '2026-01-01T05:00:00Z'", "at > TIMESTAMP '2026-01-02 00:00:00.000001 UTC'",
    # The session's time zone skips this hour.
    "wall = TIMESTAMP_NTZ '2026-03-08 02:30:00'", "wall <= '2026-03-08 02:30:00'", "wall > DATE '2026-03-08'",
]
REFUSED = {
    "SELECT a.id FROM t a JOIN t b ON a.id = b.n": "JOIN",
    "SELECT part, count(*) AS c FROM t GROUP BY part": "GROUP BY",
    "SELECT DISTINCT part FROM t": "DISTINCT",
    "SELECT id FROM t UNION ALL SELECT id FROM t": "UNION",
    "SELECT id FROM t LIMIT 3": "LIMIT",
    "SELECT id FROM t TABLESAMPLE (10 PERCENT)": "TABLESAMPLE",
    "WITH t AS (SELECT 1L AS id) SELECT id FROM t": "WITH",
    "SELECT upper(s) AS s FROM t": "function upper()",
    'SELECT "s" AS s FROM t': "constant",
    "SELECT home.city FROM t": "nested field",
    "SELECT id FROM t WHERE id IN (SELECT n FROM t)": "subquery",
    "SELECT id FROM t WHERE s = 'it''s'": "doubled quote",
    "SELECT id FROM t WHERE n = '1'": "implicit cast",
    "SELECT id FROM t WHERE at > '2026-01-02'": "time zone",
    "SELECT id FROM t WHERE day > current_date": "current_date",
    "SELECT snapshot_id FROM n.t.snapshots": "n.t.snapshots",
    "SELECT id FROM inner_view": "inner_view",
}


@pytest.fixture(scope="module")
def spark(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Any]:
    sql = pytest.importorskip("pyspark.sql", reason="needs PySpark: make spark-views")
    jars = os.environ.get("LAKEPORT_SPARK_JARS")
    session = sql.SparkSession.builder.master("local[1]").config(map={
        "spark.jars" if jars else "spark.jars.packages": jars or ",".join([spark_packages.connector(), *spark_packages.iceberg()]),
        "spark.ui.enabled": "false",
        "spark.ui.showConsoleProgress": "false",
        "spark.driver.host": "127.0.0.1",
        "spark.driver.extraJavaOptions": "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC -XX:ReservedCodeCacheSize=256m",
        "spark.sql.shuffle.partitions": "1",
        "spark.sql.session.timeZone": "America/Los_Angeles",
        "spark.sql.warehouse.dir": str(tmp_path_factory.mktemp("spark")),
        "spark.sql.extensions": "org.apache.iceberg.spark.extensions.IcebergSparkSessionExtensions,io.delta.sql.DeltaSparkSessionExtension",
        "spark.sql.catalog.spark_catalog": "org.apache.spark.sql.delta.catalog.DeltaCatalog",
        "spark.databricks.delta.snapshotPartitions": "1",
        "spark.delta.sharing.network.never.use.https": "true",
        "spark.delta.sharing.streaming.queryTableVersionIntervalSeconds": "10s",
    }).getOrCreate()
    session.sparkContext.setLogLevel("FATAL")
    yield session
    session.stop()


class Lake:
    """A warehouse that Spark knows by its own name and as `lake`, and a share of the same name."""

    def __init__(self, spark: Any, folder: Any) -> None:
        self.spark, self.cli, self.name = spark, Cli(), f"w{uuid.uuid4().hex[:10]}"
        self.cli("table", "warehouse", "create", f"it/{self.name}")
        for catalog in "lake", self.name:
            add_catalog(spark, catalog, uri=f"{ENDPOINT}/_iceberg", warehouse=self.name, credential=f"{ACCESS_KEY}:{SECRET_KEY}")
        self.run("CREATE NAMESPACE lake.n", "USE lake.n", "CREATE TABLE empty (id BIGINT)",
                 f"CREATE TABLE t PARTITIONED BY (part) TBLPROPERTIES ('write.delete.mode' = 'merge-on-read') AS {ROWS}",
                 "DELETE FROM t WHERE id = 51", "CREATE VIEW inner_view AS SELECT id FROM t")
        self.cli("share", "create", f"it/{self.name}", "s", f"it/{self.name}/n/empty")
        token = self.cli.json("share", "token", "create", f"it/{self.name}")[0]["profile"]["bearerToken"]
        self.reader = Reader(ENDPOINT, self.name, token, folder)
        add_catalog(spark, "shared", uri=f"{ENDPOINT}/_iceberg-sharing", warehouse=self.name, token=token)

    def run(self, *statements: str) -> None:
        for statement in statements:
            self.spark.sql(statement)

    def view(self, definition: str) -> str:
        view = f"v{uuid.uuid4().hex[:10]}"
        self.run(f"CREATE VIEW lake.n.{view} {definition.format(warehouse=self.name)}")
        return view

    def share(self, view: str, *options: str) -> Any:
        return self.cli.run("share", "update", f"it/{self.name}", "--add", f"s:{view}:iceberg:{self.name}:n:{view}", *options)

    def refusal(self, view: str) -> str:
        done = self.share(view)
        assert done.returncode, done
        return str(done.stderr)

    def compare(self, view: str) -> None:
        """Shares a view, and compares its columns, their order and its rows with Spark's."""
        own = self.spark.table(f"lake.n.{view}")
        expected = sorted(repr(row.asDict(recursive=True)) for row in own.collect())
        done = self.share(view)
        assert done.returncode == 0, done.stderr
        bodies = [requests.get(file["url"], timeout=60).content for file in self.reader.lines(view)]
        files, as_iceberg = [pq.ParquetFile(io.BytesIO(body)).read() for body in bodies], self.reader.iceberg(view).scan().to_arrow()
        assert as_iceberg.column_names == own.columns
        assert texts(files) == texts([as_iceberg]) == expected


def texts(tables: list[pa.Table]) -> list[str]:
    return sorted(repr(row) for table in tables for row in table.to_pylist(maps_as_pydicts="strict"))


@pytest.fixture(scope="module")
def lake(spark: Any, tmp_path_factory: pytest.TempPathFactory) -> Lake:
    return Lake(spark, tmp_path_factory.mktemp("profiles"))


@pytest.mark.parametrize("definition", QUERIES + [f"AS SELECT id AS k FROM t WHERE {condition}" for condition in CONDITIONS])
def test_recipients_get_the_rows_that_spark_reads(lake: Lake, definition: str) -> None:
    lake.compare(lake.view(definition))


@pytest.mark.parametrize("query", REFUSED)
def test_a_refusal_names_the_construct(lake: Lake, query: str) -> None:
    assert REFUSED[query] in lake.refusal(lake.view(f"AS {query}"))


def test_a_star_keeps_the_columns_that_it_had(lake: Lake) -> None:
    lake.run("CREATE TABLE grown AS SELECT id, s FROM t")
    plain, aliased, shifted = (lake.view(f"{names} AS SELECT g.* FROM grown g") for names in ("", "(s, id)", ""))
    lake.run("ALTER TABLE grown ADD COLUMN secret STRING", "INSERT INTO grown VALUES (99, 'new', 'hidden')")
    lake.compare(plain)
    lake.compare(aliased)
    lake.run("ALTER TABLE grown DROP COLUMN s")
    assert "'secret' in place of 's'" in lake.refusal(shifted)


def test_the_remedy_for_an_unknown_catalog_works(lake: Lake) -> None:
    lake.run("USE spark_catalog.default")
    view = lake.view("AS SELECT id FROM lake.n.t")
    lake.run("USE lake.n")
    remedy = "SET TBLPROPERTIES ('lakeport.catalog' = 'lake')"
    assert remedy in lake.refusal(view)
    lake.run(f"ALTER VIEW {view} {remedy}")
    lake.compare(view)


def test_spark_reads_swapped_columns_as_a_recipient(spark: Any, lake: Lake) -> None:
    view = lake.view("AS SELECT part AS s, other AS id, id AS other, at AS day, home AS place FROM t WHERE n > 0")
    assert lake.share(view).returncode == 0
    frames = [spark.read.format("deltaSharing").option("responseFormat", form).load(lake.reader.url(view)) for form in ("parquet", "delta")]
    condition = "id > 60 AND s = 'p1' AND place.city = '1'"
    expected = typed_rows(spark.table(view).where(condition))
    for frame in *frames, spark.table(f"shared.s.{view}"):
        assert typed_rows(frame.where(condition)) == expected and expected[1]


@pytest.mark.parametrize("form", ["parquet", "delta"])
def test_a_running_stream_stops_at_a_rename_instead_of_reading_nulls(spark: Any, lake: Lake, tmp_path: Any, form: str) -> None:
    table = f"streamed_{form}"
    # In the delta format, the connector fails on a table whose only version is 0.
    lake.run(f"CREATE TABLE {table} (a INT, b INT)", f"INSERT INTO {table} VALUES (1, 2)")
    view = lake.view(f"AS SELECT b AS a, a AS b FROM {table} WHERE a > 0")
    assert lake.share(view, "--history", "on").returncode == 0
    seen: list[tuple[int, ...]] = []
    frame = spark.readStream.format("deltaSharing").option("responseFormat", form).load(lake.reader.url(view))
    writer = frame.writeStream.foreachBatch(lambda batch, _: seen.extend(map(tuple, batch.collect())))
    stream = writer.option("checkpointLocation", str(tmp_path)).trigger(processingTime="1 second").start()
    try:
        stream.processAllAvailable()
        lake.run(f"CREATE OR REPLACE VIEW {view} AS SELECT b AS a, a AS c FROM {table} WHERE a > 0", f"INSERT INTO {table} VALUES (3, 4)")
        wait_for(lambda: len(seen) > 1 or not stream.isActive, "the stream has reached the commit", 180)
        assert seen == [(2, 1)] and "schema" in str(stream.exception()).lower()
    finally:
        stream.stop()
