"""Spark 4 reads shared variant and geometry columns, with its Delta Sharing connector and at the Iceberg endpoint."""

import struct

import pytest
from conftest import ACCESS_KEY, ENDPOINT, SECRET_KEY
from maintenance import test_delta_features_spark

from sharing.formats import test_variant_geometry

pytestmark = pytest.mark.release_only("needs Spark 4 with Iceberg and the sharing connector")

PACKAGES = ("io.delta:delta-sharing-spark_4.1_2.13:4.4.0,org.apache.iceberg:iceberg-spark-runtime-4.1_2.13:1.12.0,"
            "org.apache.iceberg:iceberg-aws-bundle:1.12.0")
VALUE = """parse_json(CASE id % 4 WHEN 2 THEN NULL WHEN 3 THEN 'null' ELSE concat('{"a":', id, ',"b":[1.5,"x"]}') END)"""
ROWS = ("SELECT id, 'hidden' AS secret, v, IF(id = 1, NULL, named_struct('x', v)) AS s, array(v, NULL) AS l, map('k', v) AS m "
        f"FROM (SELECT id, {VALUE} AS v FROM range(0, 8, 1, 2))")

spark = test_delta_features_spark.spark
db, iceberg, share = test_variant_geometry.db, test_variant_geometry.iceberg, test_variant_geometry.share


def add_catalog(spark, name, **options):
    spark.conf.set(f"spark.sql.catalog.{name}", "org.apache.iceberg.spark.SparkCatalog")
    common = {"type": "rest", "cache-enabled": "false", "token-refresh-enabled": "false", "s3.endpoint": ENDPOINT,
              "s3.path-style-access": "true", "client.region": "us-east-1", "io-impl": "org.apache.iceberg.aws.s3.S3FileIO",
              "header.X-Iceberg-Access-Delegation": "vended-credentials"}
    for key, value in (common | options).items():
        spark.conf.set(f"spark.sql.catalog.{name}.{key}", value)


def as_iceberg(spark, shared):
    add_catalog(spark, shared.name, uri=f"{ENDPOINT}/_iceberg-sharing", warehouse=shared.name, token=shared.profile["bearerToken"])
    return spark.table(f"{shared.name}.s.t")


def as_delta(spark, shared):
    spark.conf.set("spark.delta.sharing.network.never.use.https", "true")
    spark.sparkContext._jsc.hadoopConfiguration().set("spark.delta.sharing.network.never.use.https", "true")
    return spark.read.format("deltaSharing").load(shared.url)


def typed_rows(frame):
    return frame.schema.simpleString(), sorted(row[0] for row in frame.selectExpr("to_json(struct(*))").collect())


def check_shares(spark, share, source):
    written = spark.sql(ROWS)
    restricted = share(source, "--row-filter", "id > 0", "--exclude-columns", "secret")
    for shared, expected in (share(source), written), (restricted, written.where("id > 0").drop("secret")):
        assert typed_rows(as_iceberg(spark, shared)) == typed_rows(as_delta(spark, shared)) == typed_rows(expected)


def test_shredded_variants_of_an_iceberg_table(spark, cli, warehouse, share):
    add_catalog(spark, "lake", uri=f"{ENDPOINT}/_iceberg", warehouse=warehouse, credential=f"{ACCESS_KEY}:{SECRET_KEY}")
    spark.sql("CREATE NAMESPACE lake.shredded")
    spark.sql("CREATE TABLE lake.shredded.t USING iceberg "
              f"TBLPROPERTIES ('format-version' = '3', 'write.parquet.shred-variants' = 'true') AS {ROWS}")
    check_shares(spark, share, f"iceberg:{warehouse}:shredded:t")
    cli("table", "maintenance", "run", f"it/{warehouse}/shredded/t", "--rewrite-all")
    assert spark.table("lake.shredded.t.snapshots").where("operation = 'replace'").count() > 0
    assert typed_rows(spark.table("lake.shredded.t")) == typed_rows(spark.sql(ROWS))


def test_shredded_variants_of_a_delta_table(spark, s3, bucket, share, tmp_path):
    folder = tmp_path / "t"
    spark.sql(f"CREATE TABLE delta.`{folder}` USING delta TBLPROPERTIES (delta.enableVariantShredding = true) AS {ROWS}")
    for path in folder.rglob("[!.]*.*"):
        s3.put_object(Bucket=bucket, Key=str(path.relative_to(tmp_path)), Body=path.read_bytes())
    check_shares(spark, share, f"delta:{bucket}:t")


def test_geometry_keeps_its_type_or_becomes_wkb(spark, iceberg, share):
    points = {n: struct.pack("<BIdd", 1, 1, n, 2) for n in range(4)}
    for options in ("--row-filter", "id >= 0"), ("--exclude-columns", "secret"):
        typed = as_iceberg(spark, share(iceberg.source, *options))
        assert typed.schema["g"].dataType.simpleString() == "geometry(4326)"
        assert {row.id: bytes(row.g.getBytes()) for row in typed.select("id", "g").collect()} == points
    plain = as_delta(spark, share(iceberg.source, "--rewrite", "on"))
    assert {row.id: bytes(row.g) for row in plain.select("id", "g").collect()} == points
