"""Spark's streams stop at a break, and new ones follow the large version numbers after it."""

import os

import pytest
from harness.rule_owner import Owner
from model.streams.spark import session

from sharing.streams.test_share_continuity import latest
from sharing.streams.test_share_successors import rows, swap

pytestmark = [pytest.mark.release_only("needs Spark"),
              pytest.mark.skipif(not os.environ.get("LAKEPORT_SPARK_JARS"), reason="needs Spark's jars")]


@pytest.mark.parametrize("form", ["parquet", "delta"])
def test_spark_reads_a_successor_only_with_a_new_checkpoint(own_store, tmp_path, form):
    owner = Owner(own_store(n_drives=1), rows(1)).share_history("--by-name", "on")
    reader, spark = owner.recipient(), session()

    def stream(checkpoint, **options):
        seen = []
        source = spark.readStream.format("deltaSharing").options(responseFormat=form, **options).load(reader.url("i"))
        sink = source.writeStream.foreachBatch(lambda frame, _: seen.extend(row.id for row in frame.collect()))
        sink.trigger(availableNow=True).start(checkpointLocation=str(tmp_path / checkpoint)).awaitTermination()
        return sorted(seen)

    def read(**options):
        return spark.read.format("deltaSharing").options(responseFormat=form, **options).load(reader.url("i")).collect()

    assert stream("old") == [1]
    swap(owner, 2)
    with pytest.raises(Exception, match="checkpoint"):
        stream("old")
    with pytest.raises(Exception, match="from before"):
        stream("from zero", startingVersion=0)
    assert stream("new") == [2]
    owner.append(rows(3))
    assert stream("new") == [3]
    last = latest(reader, "i")
    assert [row.id for row in read(versionAsOf=last - 1)] == [2]
    assert [(row.id, row["_commit_version"]) for row in read(readChangeFeed=True, startingVersion=last)] == [(3, last)]
