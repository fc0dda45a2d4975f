"""Spark's streams of a mirrored Delta table continue across its gaps."""

import os

import pytest
from model.streams.spark import session

from migration.test_mirror_delta import it, reader, store  # noqa: F401

pytestmark = [pytest.mark.release_only("needs Spark"),
              pytest.mark.skipif(not os.environ.get("LAKEPORT_SPARK_JARS"), reason="needs Spark's jars")]


@pytest.mark.parametrize("form", ["parquet", "delta"])
def test_spark_gets_each_change_once(it, reader, tmp_path, form):  # noqa: F811
    spark = session()
    spark.conf.unset("spark.sql.streaming.checkpointFileManagerClass")

    def poll(is_feed):
        seen = []
        source = spark.readStream.format("deltaSharing").options(responseFormat=form, readChangeFeed=is_feed).load(reader.url("t"))
        sink = source.writeStream.foreachBatch(lambda frame, _: seen.extend(frame.collect()))
        sink.trigger(availableNow=True).start(checkpointLocation=str(tmp_path / f"checkpoint-{is_feed}")).awaitTermination()
        return sorted((row.id, row["_change_type"] if is_feed else "insert") for row in seen)

    # In the delta format, the connector can't stream a table whose only version is 0.
    it.append(9)
    it.run()
    assert poll(False) == poll(True) == [(0, "insert"), (1, "insert"), (9, "insert")]
    for n, log_too in (2, False), (4, True):
        it.append(n, n + 1)
        it.compact()
        if log_too:
            it.clean_log()
        it.run()
        assert poll(False) == poll(True) == [(n, "insert"), (n + 1, "insert")]
    it.append(6)
    it.table().delete("id = 2")
    it.compact()
    it.run()
    assert poll(True) == [(2, "delete"), (6, "insert")]
