"""Spark 4 races another writer over S3A, and resumes a change feed in the delta format."""

import os
import select
import socket
import socketserver
import threading

import pyarrow as pa
import pytest
from harness.rule_owner import Owner
from model.streams.spark import session

pytestmark = [pytest.mark.release_only("needs Spark 4"),
              pytest.mark.skipif("hadoop-aws" not in os.environ.get("LAKEPORT_SPARK_JARS", ""), reason="needs SPARK4_JARS with S3A")]


def rows(number):
    return pa.table({"id": [number]})


def test_spark_does_not_replace_the_commit_of_a_faster_writer(own_store):
    owner, spark, pending = Owner(own_store(n_drives=1), rows(0)).share_history(), session(), [rows(1)]

    class Delay(socketserver.BaseRequestHandler):
        def handle(self):
            with socket.create_connection(("127.0.0.1", owner.store.port)) as target:
                while data := (source := select.select([self.request, target], [], [])[0][0]).recv(65_536):
                    if pending and data.startswith(f"PUT /{owner.name}/d/_delta_log/{1:020}.json".encode()):
                        owner.append(pending.pop())
                    (target if source is self.request else self.request).sendall(data)

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Delay) as proxy:
        proxy.daemon_threads = True
        threading.Thread(target=proxy.serve_forever, daemon=True).start()
        settings = {"endpoint": f"http://127.0.0.1:{proxy.server_address[1]}", "endpoint.region": "us-east-1", "path.style.access": "true",
                    "access.key": owner.store.user, "secret.key": owner.store.password}
        for name, value in settings.items():
            spark.sparkContext._jsc.hadoopConfiguration().set(f"fs.s3a.{name}", value)
        insert, reader = f"INSERT INTO delta.`s3a://{owner.name}/d` VALUES (2)", owner.recipient()
        with pytest.raises(Exception, match="Another writer has just committed"):
            spark.sql(insert)
        assert reader.ids("d") == [0, 1]
        spark.sql(insert)
        assert reader.ids("d") == [0, 1, 2]
        proxy.shutdown()


def test_a_scheduled_change_feed_in_the_delta_format_resumes(own_store, tmp_path):
    owner, spark, seen = Owner(own_store(n_drives=1), rows(0)).share_history(), session(), []
    owner.delta().alter.set_table_properties({"delta.enableChangeDataFeed": "true"})
    spark.conf.unset("spark.sql.streaming.checkpointFileManagerClass")
    reader = owner.recipient()
    for last in 2, 4, 6:
        owner.append(rows(last - 1))
        owner.append(rows(last))
        feed = spark.readStream.format("deltaSharing").options(readChangeFeed=True, responseFormat="delta").load(reader.url("d"))
        sink = feed.writeStream.foreachBatch(lambda frame, _: seen.extend(row.id for row in frame.collect()))
        sink.trigger(availableNow=True).start(checkpointLocation=str(tmp_path / "checkpoint")).awaitTermination()
        assert sorted(seen) == list(range(last + 1))
