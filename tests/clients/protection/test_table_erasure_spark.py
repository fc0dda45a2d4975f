"""Spark writes the tables and follows their share, before and after an erasure."""

import os

import pytest
from harness.erasure import new_marker, objects_with
from harness.rule_owner import Owner
from maintenance.test_delta_features_spark import download, upload
from model.streams.spark import session

from protection.test_table_erasure import erase, rows

pytestmark = [pytest.mark.release_only("needs Spark 4"),
              pytest.mark.skipif(not os.environ.get("LAKEPORT_SPARK_JARS"), reason="needs SPARK4_JARS with the sharing connector")]


def add_catalog(name, **options):
    session().conf.set(f"spark.sql.catalog.{name}", "org.apache.iceberg.spark.SparkCatalog")
    for key, value in ({"type": "rest", "cache-enabled": "false", "client.region": "us-east-1"} | options).items():
        session().conf.set(f"spark.sql.catalog.{name}.{key}", value)


@pytest.mark.parametrize("policy", ["classic", "v2"])
def test_spark_reads_and_writes_a_delta_table_with_a_redacted_log(own_store, tmp_path, policy):
    store, spark, marker, folder = own_store(n_drives=1), session(), new_marker(), tmp_path / "t"
    table = f"delta.`{folder}`"
    spark.sql(f"CREATE TABLE {table} (id INT, note STRING, at TIMESTAMP) USING delta TBLPROPERTIES ('delta.checkpointInterval' = '3', "
              f"'delta.enableDeletionVectors' = 'true', 'delta.enableChangeDataFeed' = 'true', 'delta.checkpointPolicy' = '{policy}')")
    for statement in (f"INSERT INTO {table} SELECT /*+ COALESCE(1) */ *, now() FROM VALUES (1, 'a'), (2, '{marker}')",
                      f"INSERT INTO {table} VALUES (3, '{marker}', now())", f"INSERT INTO {table} VALUES (4, 'b', now())",
                      f"DELETE FROM {table} WHERE note = '{marker}'"):
        spark.sql(statement)
    store.s3().create_bucket(Bucket="lake")
    upload(store.s3(), "lake", folder)
    assert any("checkpoint" in key for key in objects_with(marker, store.s3(), "lake"))
    store.cli("table", "erase-deleted", "it/lake/t", "--yes")
    assert objects_with(marker, store.s3(), "lake") == []
    download(store.s3(), "lake", tmp_path / "erased")
    table = f"delta.`{tmp_path}/erased`"
    spark.sql(f"INSERT INTO {table} VALUES (5, 'c', now())")
    assert sorted(row.id for row in spark.table(table).where("at > now() - INTERVAL 1 HOUR AND at <= now()").collect()) == [1, 4, 5]
    assert len(spark.sql(f"DESCRIBE HISTORY {table}").collect()) == 7


@pytest.mark.parametrize("rule", [(), ("--row-filter", "id <> 0")], ids=["plain", "filtered"])
def test_streams_that_have_caught_up_restart_after_an_erasure(own_store, tmp_path, rule):
    spark, marker = session(), new_marker()
    spark.conf.unset("spark.sql.streaming.checkpointFileManagerClass")
    owner = Owner(own_store(n_drives=1), rows(1, "a"))
    reader = owner.share_history(*rule).recipient()
    settings = reader.catalog().properties
    add_catalog(owner.name, uri=settings["uri"], warehouse=settings["warehouse"], token=reader.token, **{"s3.endpoint": reader.endpoint})
    skipping = {"skipChangeCommits": "true", "streaming-skip-delete-snapshots": "true", "streaming-skip-overwrite-snapshots": "true"}
    sources = {"d": ("deltaSharing", reader.url("d")), "i": ("deltaSharing", reader.url("i")), "own": ("iceberg", f"{owner.name}.s.i")}
    sources["converted"] = "iceberg", f"{owner.name}.s.d"

    def run_streams(sources=sources):
        found = {}
        for name, (kind, path) in sources.items():
            query = spark.readStream.format(kind).options(**skipping).load(path).writeStream.start(
                str(tmp_path / name), "parquet", checkpointLocation=str(tmp_path / f"{name}-checkpoint"))
            query.processAllAvailable()
            query.stop()
            found[name] = sorted(row.id for row in spark.read.parquet(str(tmp_path / name)).collect())
        return found

    run_streams()
    owner.append(rows(2, "b", marker))
    assert run_streams() == dict.fromkeys(sources, [1, 2, 3])
    owner.delete(f"note = '{marker}'")
    before = run_streams()
    for table in "di":
        erase(owner, table)
    owner.append(rows(4, "c"))
    assert run_streams() == {name: [*ids, 4] for name, ids in before.items()}
    assert sorted(row.id for row in spark.table(f"{owner.name}.s.i").collect()) == [1, 2, 4]
    for name in "own", "converted":
        with pytest.raises(Exception, match=r"rows-were-erased|\.parquet"):
            run_streams({f"failed-{name}": sources[name]})
        assert run_streams({f"new-{name}": sources[name]}) == {f"new-{name}": [1, 2, 4]}
