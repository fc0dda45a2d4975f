"""Maintenance of Delta tables with newer features. Spark 4 writes them, checks the result, and continues to write.

Spark works on local copies of the tables, so it needs no S3 connector. Open-source Delta can't write collations, which
`test_delta_optimize_columns.py` covers.
"""

import json
import os
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pyarrow.parquet as pq
import pytest
from harness.store import wait_for
from sharing.formats.test_delta_as_iceberg import Table

pytestmark = pytest.mark.release_only("needs Spark 4 with Delta")

PACKAGES = "io.delta:delta-spark_4.1_2.13:4.4.1"
TRACKING = "delta.enableRowTracking = true"
VECTORS = "delta.enableDeletionVectors = true"
UPDATE = "UPDATE {t} SET n = n + 1 WHERE id % 4 = 1"
VARIANT = "parse_json(CASE id % 5 WHEN 0 THEN NULL WHEN 1 THEN 'null' ELSE to_json(named_struct('k', id, 'l', array('a'))) END)"


@dataclass
class Case:
    feature: str
    # The clauses of CREATE TABLE, the statements that follow it, and the columns besides `id` and `n`.
    clauses: str
    statements: list[str]
    columns: str = "id % 2 AS p"
    condition: str = "id = 5"
    has_row_ids: bool = False
    is_read_as_iceberg: bool = False

    def select(self, first: int) -> str:
        return f"SELECT id, 0 AS n, {self.columns} FROM range({first}, {first + 20}, 1, 2)"


CASES = {
    "row tracking": Case(
        "rowTracking", f"PARTITIONED BY (p) TBLPROPERTIES ({TRACKING}, delta.enableChangeDataFeed = true)", [UPDATE],
        has_row_ids=True, is_read_as_iceberg=True),
    "dropped columns": Case(
        "columnMapping", f"TBLPROPERTIES ({TRACKING}, delta.columnMapping.mode = 'id', delta.checkpointPolicy = 'v2')",
        ["ALTER TABLE {t} ADD COLUMNS (x INT, s.x INT)", UPDATE, "ALTER TABLE {t} DROP COLUMNS (x, s.x)"],
        columns="named_struct('a', id) AS s", has_row_ids=True, is_read_as_iceberg=True),
    "clustering": Case(
        "clustering", f"CLUSTER BY (id) TBLPROPERTIES ({TRACKING}, {VECTORS})", ["OPTIMIZE {t}", UPDATE], has_row_ids=True),
    "dropped features": Case(
        "checkpointProtection", f"TBLPROPERTIES ({TRACKING}, {VECTORS})",
        [UPDATE, "ALTER TABLE {t} DROP FEATURE deletionVectors", "ALTER TABLE {t} DROP FEATURE rowTracking"],
        is_read_as_iceberg=True),
    "variants": Case(
        "variantShredding", f"TBLPROPERTIES ({TRACKING}, {VECTORS}, delta.enableVariantShredding = true)", [UPDATE],
        columns=f"{VARIANT} AS v, IF(id = 3, NULL, named_struct('v', {VARIANT}, 'a', id)) AS s, array({VARIANT}) AS l, "
                f"map('k', {VARIANT}) AS m",
        condition="variant_get(v, '$.k', 'int') = 7", has_row_ids=True),
}


@pytest.fixture(scope="module")
def spark(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Any]:
    pytest.importorskip("pyspark", minversion="4.1", reason="needs PySpark 4: make spark-delta")
    from pyspark.sql import SparkSession

    jars = os.environ.get("LAKEPORT_SPARK_JARS")
    session = SparkSession.builder.master("local[1]").config(map={
        "spark.jars" if jars else "spark.jars.packages": jars or request.module.PACKAGES,
        "spark.ui.enabled": "false",
        "spark.ui.showConsoleProgress": "false",
        "spark.driver.host": "127.0.0.1",
        "spark.driver.extraJavaOptions": "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC -XX:ReservedCodeCacheSize=256m",
        "spark.sql.codegen.wholeStage": "false",
        "spark.sql.shuffle.partitions": "1",
        "spark.sql.warehouse.dir": str(tmp_path_factory.mktemp("spark")),
        "spark.sql.extensions": "io.delta.sql.DeltaSparkSessionExtension",
        "spark.sql.catalog.spark_catalog": "org.apache.spark.sql.delta.catalog.DeltaCatalog",
        "spark.databricks.delta.snapshotPartitions": "1",
    }).getOrCreate()
    session.sparkContext.setLogLevel("FATAL")
    yield session
    session.stop()


def write(spark: Any, case: Case, folder: Path) -> None:
    create = f"CREATE TABLE {{t}} USING delta {case.clauses} AS {case.select(0)}"
    for statement in create, *case.statements, f"INSERT INTO {{t}} {case.select(20)}":
        spark.sql(statement.format(t=f"delta.`{folder}`"))


def read(spark: Any, case: Case, folder: Path, condition: str = "true") -> list[tuple[Any, ...]]:
    """Each row's key, its values as JSON, and its row id and commit version."""
    tracking = ", _metadata.row_id, _metadata.row_commit_version" if case.has_row_ids else ""
    return sorted(map(tuple, spark.sql(f"SELECT id, to_json(struct(*)){tracking} FROM delta.`{folder}` WHERE {condition}").collect()))


def upload(s3: Any, bucket: str, folder: Path, prefix: str = "t") -> None:
    for path in sorted(folder.rglob("[!.]*")):
        if path.is_file():
            s3.put_object(Bucket=bucket, Key=f"{prefix}/{path.relative_to(folder)}", Body=path.read_bytes())


def download(s3: Any, bucket: str, folder: Path) -> None:
    for entry in s3.list_objects_v2(Bucket=bucket, Prefix="t/")["Contents"]:
        path = folder / entry["Key"].removeprefix("t/")
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(s3.get_object(Bucket=bucket, Key=entry["Key"])["Body"].read())


def check_iceberg_clients(table: Table, rows: list[tuple[Any, ...]]) -> None:
    expected = [json.loads(row[1]) for row in rows]
    assert table.load().scan().to_arrow().sort_by("id").to_pylist() == expected
    assert table.duckdb("FROM shared.s.t ORDER BY id").to_pylist() == expected


@pytest.mark.parametrize("case", CASES.values(), ids=list(CASES))
def test_spark_continues_after_maintenance(
    spark: Any, s3: Any, bucket: str, cli: Any, shared: Any, tmp_path: Path, case: Case
) -> None:
    original, maintained, target = tmp_path / "original", tmp_path / "maintained", f"it/{bucket}/t"
    write(spark, case, original)
    before, matching = read(spark, case, original), read(spark, case, original, case.condition)
    assert len(before) == 40 and matching
    upload(s3, bucket, original)
    table = Table(bucket, "t", {}, shared)
    if case.is_read_as_iceberg:
        check_iceberg_clients(table, before)

    [done] = cli.json("table", "optimize", target)
    assert done["removedFiles"] > done["addedFiles"] and not done.get("skippedFiles"), done
    cli("table", "checkpoint", target)
    cli("table", "vacuum", target, "--yes")
    vacuum = ("table", "vacuum", target, "--retain", "1s", "--force")
    log = s3.get_object(Bucket=bucket, Key=f"t/_delta_log/{done['version']:020}.json")["Body"].read().splitlines()
    removed = {f"t/{action['remove']['path']}" for action in map(json.loads, log) if "remove" in action}
    wait_for(lambda: removed <= {file["key"] for file in cli.json(*vacuum, "--dry-run")}, "the replaced files have expired")
    cli(*vacuum, "--yes")
    download(s3, bucket, maintained)

    # The earlier log is intact. Once it is cleaned up, Spark depends on the new checkpoint.
    for path in original.glob("_delta_log/0*"):
        (maintained / "_delta_log" / path.name).unlink()
    [checkpoint] = maintained.glob("_delta_log/*.checkpoint.parquet")
    assert case.feature in str(pq.read_table(checkpoint)["protocol"].to_pylist())
    for action in map(json.loads, log):
        if "add" in action and case.feature == "variantShredding":
            assert "(Variant" in str(pq.read_metadata(maintained / action["add"]["path"]).schema)
    assert read(spark, case, maintained) == before
    assert read(spark, case, maintained, case.condition) == matching

    for statement in f"INSERT INTO {{t}} {case.select(40)}", "UPDATE {t} SET n = 9 WHERE id = 0", "OPTIMIZE {t}":
        spark.sql(statement.format(t=f"delta.`{maintained}`"))
    after = read(spark, case, maintained)
    assert len(after) == 60 and after[1:40] == before[1:]
    if case.has_row_ids:
        assert len({row[2] for row in after}) == 60
        assert after[0][2:] == (before[0][2], done["version"] + 2)
    if case.is_read_as_iceberg:
        check_iceberg_clients(table, before)
