"""Without options, Spark gets a table's present rows at both endpoints. `make spark-defaults` runs it."""

import pyarrow as pa
import pytest
from harness.featured_tables import DELETED, PRESENT, WRITERS, WRITTEN, delete_positions
from maintenance.test_delta_features_spark import upload

from sharing.formats import test_default_shares
from sharing.formats.test_default_shares import check_python_clients
from sharing.formats.test_variant_spark import add_catalog
from sharing.restrictions import test_views_spark

pytestmark = pytest.mark.release_only("needs Spark with Iceberg and the sharing connector")

lake, spark = test_default_shares.lake, test_views_spark.spark


def in_microseconds(rows):
    """Python would convert Spark's times to the machine's zone."""
    return rows.set_column(rows.column_names.index("at"), "at", rows["at"].cast("int64")).to_pylist()


def iceberg_name(spark, reader):
    catalog = reader.share.replace("-", "_")
    add_catalog(spark, catalog, uri=f"{reader.endpoint}/_iceberg-sharing", warehouse=reader.share, token=reader.token,
                **{"s3.endpoint": reader.endpoint})
    return f"{catalog}.s.t"


def check_spark(spark, reader):
    # Spark 4's default. Spark 3 refuses times before 1900 in every file that Spark did not write, shared or not.
    for kind in "datetime", "int96":
        spark.conf.set(f"spark.sql.parquet.{kind}RebaseModeInRead", "CORRECTED")
    frames = {str(options): spark.read.format("deltaSharing").options(**options).load(reader.url("t"))
              for options in ({}, {"responseFormat": "parquet"}, {"responseFormat": "delta"})}
    expected = in_microseconds(PRESENT)
    for route, frame in (frames | {"Iceberg": spark.table(iceberg_name(spark, reader))}).items():
        assert frame.schema.simpleString() == "struct<id:bigint,name:string,at:timestamp,part:string>", route
        rows = frame.selectExpr("id", "name", "unix_micros(at) AS at", "part")
        assert [row.asDict() for row in sorted(rows.collect())] == expected, route
        assert [row.id for row in sorted(rows.where("part = 'p1' AND id > 4").collect())] == [6, 7], route
        # Some readers count from the statistics.
        assert frame.count() == len(expected), route


@pytest.mark.parametrize("name", WRITERS)
def test_spark_gets_the_present_rows(spark, lake, name):
    WRITERS[name](lake, name)
    check_spark(spark, lake.share(name))


def create_source(spark):
    rows = spark.createDataFrame(in_microseconds(WRITTEN), "id long, name string, ssn string, at long, part string")
    rows.selectExpr("id", "name AS title", "ssn", "timestamp_micros(at) AS at", "part").coalesce(1).createOrReplaceTempView("source")


def change(spark, table):
    spark.sql(f"DELETE FROM {table} WHERE id IN {tuple(DELETED)}")
    spark.sql(f"ALTER TABLE {table} DROP COLUMN ssn")
    spark.sql(f"ALTER TABLE {table} RENAME COLUMN title TO name")


def test_a_delta_table_that_spark_wrote(spark, lake, tmp_path):
    """Its times are INT96 in the legacy calendar."""
    table = f"delta.`{tmp_path}/t`"
    spark.conf.set("spark.sql.parquet.int96RebaseModeInWrite", "LEGACY")
    create_source(spark)
    spark.sql(f"CREATE TABLE {table} USING delta PARTITIONED BY (part) "
              "TBLPROPERTIES (delta.columnMapping.mode = 'name', delta.enableDeletionVectors = true) AS SELECT * FROM source")
    change(spark, table)
    assert list(tmp_path.rglob("deletion_vector_*.bin"))
    upload(lake.store.s3(), lake.name, tmp_path / "t", "delta_of_spark")
    check_spark(spark, reader := lake.share("delta_of_spark"))
    check_python_clients(reader, PRESENT)


@pytest.mark.parametrize(("version", "delete_format"), [(2, "PARQUET"), (3, "PUFFIN")])
def test_an_iceberg_table_that_spark_wrote(spark, lake, version, delete_format):
    store, name = lake.store, f"iceberg_of_spark_{version}"
    add_catalog(spark, "own", uri=f"{store.endpoint}/_iceberg", warehouse=lake.name, credential=f"{store.user}:{store.password}",
                **{"s3.endpoint": store.endpoint})
    create_source(spark)
    spark.sql(f"CREATE TABLE own.n.{name} USING iceberg PARTITIONED BY (part) "
              f"TBLPROPERTIES ('format-version' = '{version}', 'write.delete.mode' = 'merge-on-read') AS SELECT * FROM source")
    change(spark, f"own.n.{name}")
    assert {row.file_format for row in spark.table(f"own.n.{name}.delete_files").collect()} == {delete_format}
    check_spark(spark, reader := lake.share(name))
    check_python_clients(reader, PRESENT)


def two_rows(n):
    return pa.table({"id": [n, -n], "note": [f"note {n}", f"note {-n}"]})


@pytest.mark.parametrize("kind", ["delta", "iceberg"])
def test_iceberg_java_reads_manifests_that_versions_share(spark, lake, tmp_path, kind):
    """Their entries inherit the snapshot id, and a stream reads only the entries that have its snapshot's."""
    name, present = f"{kind}_growing", {1, -1}
    table = lake.delta(name, two_rows(1), mapping="none") if kind == "delta" else lake.iceberg(name, two_rows(1))
    first_file = next(iter(table.files.values())) if kind == "delta" else None
    reader = lake.share(name)
    shared = iceberg_name(spark, reader)

    def append(n):
        table.append(two_rows(n))
        present.update((n, -n))

    def check(step):
        expected, streamed = [(n, f"note {n}") for n in sorted(present)], []
        assert sorted(map(tuple, spark.table(shared).collect())) == expected, step
        assert spark.table(shared).count() == len(expected), step
        writer = spark.readStream.format("iceberg").load(shared).writeStream.option("checkpointLocation", str(tmp_path / step))
        writer.foreachBatch(lambda batch, _: streamed.extend(map(tuple, batch.collect()))).trigger(once=True).start().awaitTermination()
        assert sorted(streamed) == expected, step

    check("first")
    for n in range(2, 19):
        append(n)
        loaded = reader.iceberg("t")
        if n in (2, 3):
            check(f"appended-{n}")
    assert 1 < len(loaded.current_snapshot().manifests(loaded.io)) < 16
    check("merged")
    table.commit({"remove": first_file | {"deletionTimestamp": 1}}) if kind == "delta" else table.delete("id IN (1, -1)")
    present -= {1, -1}
    check("file-removed")
    table.delete({5, 18}) if kind == "delta" else delete_positions(table, {5, 18})
    present -= {5, 18}
    check("rows-deleted")
    table.refresh()
    append(19)
    check("appended-after-deletes")
