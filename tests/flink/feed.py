"""A recipient's Spark, which streams the change data feed of the share."""

import os
from collections import defaultdict
from pathlib import Path
from typing import Any

from changes import Batch, Feed
from harness.store import wait_for
from job import JVM
from pyspark.sql import SparkSession

CONNECTOR = "io.delta:delta-sharing-spark_2.12:3.3.2"


def by_version(frame: Any) -> dict[int, Feed]:
    feeds = defaultdict(list)
    for row in frame.collect():
        feeds[row["_commit_version"]].append((row["_change_type"], row["id"], row["payload"]))
    return {version: sorted(feeds[version]) for version in sorted(feeds)}


class Spark:
    def __init__(self, home: Path, jars: str) -> None:
        os.environ["SPARK_LOCAL_IP"] = "127.0.0.1"
        settings = {
            "spark.jars" if jars else "spark.jars.packages": jars or CONNECTOR,
            "spark.ui.enabled": "false",
            "spark.ui.showConsoleProgress": "false",
            "spark.driver.host": "127.0.0.1",
            "spark.driver.memory": "2g",
            "spark.driver.extraJavaOptions": " ".join(JVM),
            # Heartbeats are dated by the clock that the test moves.
            "spark.network.timeout": "20d",
            "spark.sql.extensions": "io.delta.sql.DeltaSparkSessionExtension",
            "spark.sql.catalog.spark_catalog": "org.apache.spark.sql.delta.catalog.DeltaCatalog",
            "spark.sql.warehouse.dir": str(home / "spark-warehouse"),
            "spark.sql.codegen.wholeStage": "false",
            "spark.sql.files.openCostInBytes": "1",
            "spark.sql.shuffle.partitions": "1",
            "spark.sql.streaming.pollingDelay": "200ms",
            "spark.delta.sharing.streaming.queryTableVersionIntervalSeconds": "10s",
            "spark.databricks.delta.snapshotPartitions": "1",
        }
        self.session = SparkSession.builder.master("local[1]").config(map=settings).getOrCreate()
        self.session.sparkContext.setLogLevel("ERROR")
        self.checkpoint = home / "spark-checkpoint"
        self.batches: dict[int, dict[int, Feed]] = {}

    def start(self, table: str) -> None:
        def take(frame: Any, batch_id: int) -> None:
            feeds = by_version(frame)
            assert self.batches.setdefault(batch_id, feeds) == feeds, f"batch {batch_id} was repeated with other rows"

        source = self.session.readStream.format("deltaSharing").options(readChangeFeed=True, startingVersion=0).load(table)
        self.query = source.writeStream.foreachBatch(take).option("checkpointLocation", str(self.checkpoint)).start()

    def stop(self, expected: list[Feed]) -> None:
        self.check(expected, 1)
        self.query.processAllAvailable()
        self.query.stop()

    def streamed(self) -> list[tuple[int, Feed]]:
        if error := self.query.exception():
            raise AssertionError(f"the stream failed: {str(error)[:3000]}")
        return [commit for batch in list(self.batches.values()) for commit in batch.items()]

    def check(self, expected: list[Feed], n_checkpoints: int) -> None:
        """Waits for that many checkpoints. Each must be one version with exactly its changes, and no other version may have any."""
        wait_for(lambda: len(self.streamed()) >= n_checkpoints, f"Spark has streamed {n_checkpoints} checkpoints", 300)
        for number, (version, feed) in enumerate(self.streamed()):
            assert [feed] == expected[number:number + 1], f"version {version} is not checkpoint {number + 1}: {feed[:30]}"

    def rows(self, table: str) -> Batch:
        return sorted(map(tuple, self.session.read.format("deltaSharing").load(table).collect()))

    def close(self) -> None:
        gateway = self.session.sparkContext._gateway
        for query in self.session.streams.active:
            query.stop()
        self.session.stop()
        # Otherwise Python would go on releasing objects of a JVM that has ended.
        gateway.shutdown()
        gateway.proc.communicate()
