"""Real Spark stops inside a version and resumes after each event: in both response formats, as change feeds, and as Iceberg streams."""

import atexit
import functools
import json
import os
import uuid
from collections import Counter
from collections.abc import Callable, Iterator
from typing import Any

from harness import spark_packages

from ..data import DELTA, ICEBERG, SSE_S3
from ..world import World
from . import events
from .consumers import SCHEMA, SHARE, Consumer, Record, Stopped
from .pipeline import DELAY, Job, Pipeline
from .terms import COLUMNS, OWN_ROWS, WINDOW

# Connector 3.3 streams a change feed only in the parquet format.
KINDS = ["parquet", "delta", "iceberg", "parquet feed"]
CRASH = "the test ends this run"


@functools.cache
def session() -> Any:
    from pyspark.sql import SparkSession

    jars = os.environ.get("LAKEPORT_SPARK_JARS", "")
    packages = [] if "iceberg-spark-runtime" in jars else [spark_packages.connector(), *spark_packages.iceberg()][bool(jars):]
    os.environ["SPARK_LOCAL_IP"] = "127.0.0.1"
    streaming = "org.apache.spark.sql.execution.streaming" + ".checkpointing" * spark_packages.is_spark4()
    settings = {
        "spark.jars": jars,
        "spark.jars.packages": ",".join(packages),
        "spark.ui.enabled": "false",
        "spark.ui.showConsoleProgress": "false",
        "spark.driver.host": "127.0.0.1",
        "spark.driver.memory": "2g",
        "spark.sql.session.timeZone": "UTC",
        "spark.sql.extensions": "io.delta.sql.DeltaSparkSessionExtension",
        "spark.sql.catalog.spark_catalog": "org.apache.spark.sql.delta.catalog.DeltaCatalog",
        # For a few rows, compiling takes longer than running.
        "spark.driver.extraJavaOptions": "-XX:TieredStopAtLevel=1 -XX:ReservedCodeCacheSize=256m -XX:+UseSerialGC",
        "spark.sql.codegen.wholeStage": "false",
        "spark.sql.shuffle.partitions": "1",
        "spark.databricks.delta.snapshotPartitions": "1",
        # The default starts several processes for each file of a checkpoint.
        "spark.sql.streaming.checkpointFileManagerClass": f"{streaming}.FileSystemBasedCheckpointFileManager",
    }
    spark = SparkSession.builder.master("local[2]").config(map={name: value for name, value in settings.items() if value}).getOrCreate()
    spark.sparkContext.setLogLevel("OFF")
    # The JVM ends when its input is closed, and needs the library of the clock until then.
    atexit.register(spark.sparkContext._gateway.proc.communicate)
    return spark


class SparkStream(Consumer):
    """Each run goes to the next node. One with a number of batches always ends by a crash."""

    # Without one, it begins with a snapshot.
    starting_version: int | None = None

    def __init__(self, world: World, kind: str, table: str, token: str) -> None:
        super().__init__(world, kind, table, token)
        self.checkpoint = world.sites[0].home / f"checkpoint-{uuid.uuid4().hex}"

    def offset(self) -> Any:
        """Where the last planned batch ends."""
        files = sorted(self.checkpoint.glob("offsets/[0-9]*"), key=lambda file: int(file.name))
        return json.loads(files[-1].read_text().splitlines()[-1]) if files else {}

    def is_inside_version(self) -> bool:
        offset = self.offset()
        return bool(offset.get("index", -1) > 0 or (offset.get("position", 0) > 1 and self.has_crashed))

    def source(self, files: int) -> Any:
        # With a new name, a run finds nothing in the caches of the JVM, as after a real restart.
        spark, endpoint, name = session(), self.world.server.any_node().endpoint, f"run{uuid.uuid4().hex}"
        if self.kind == "iceberg":
            settings = {"": "org.apache.iceberg.spark.SparkCatalog", ".type": "rest", ".uri": f"{endpoint}/_iceberg-sharing",
                        ".warehouse": SHARE, ".token": self.token, ".token-refresh-enabled": "false", ".s3.endpoint": endpoint,
                        ".s3.path-style-access": "true", ".client.region": "us-east-1", ".io-impl": "org.apache.iceberg.aws.s3.S3FileIO",
                        ".header.X-Iceberg-Access-Delegation": "vended-credentials"}
            for key, value in settings.items():
                spark.conf.set(f"spark.sql.catalog.{name}{key}", value)
            reader = spark.readStream.format("iceberg").option("streaming-max-files-per-micro-batch", files)
            reader = reader.options(**{f"streaming-skip-{operation}-snapshots": True for operation in ("delete", "overwrite")})
            return reader.load(f"{name}.{SCHEMA}.{self.table}")
        profile = self.checkpoint.with_name(f"{name}.share")
        profile.write_text(json.dumps({"shareCredentialsVersion": 1, "endpoint": f"{endpoint}/delta-sharing", "bearerToken": self.token}))
        reader = spark.readStream.format("deltaSharing").options(responseFormat=self.kind.split()[0], maxFilesPerTrigger=files)
        if "feed" in self.kind:
            reader = reader.option("readChangeFeed", True)
        if self.starting_version is not None:
            reader = reader.option("startingVersion", self.starting_version)
        return reader.load(f"{profile}#{SHARE}.{SCHEMA}.{self.table}")

    def run(self, batches: int | None, files: int, crashes: bool) -> Iterator[Record]:
        from py4j.protocol import Py4JJavaError
        from pyspark.errors import PySparkException

        taken: list[list[Record]] = []
        self.has_crashed, failure, query = False, None, None

        def take(frame: Any, _: int) -> None:
            if len(taken) == batches:
                self.has_crashed = True
                raise RuntimeError(CRASH)
            taken.append([row.asDict() for row in frame.collect()])

        try:
            query = self.source(files).writeStream.foreachBatch(take).option("checkpointLocation", str(self.checkpoint)).start()
            query.processAllAvailable()
        except (PySparkException, Py4JJavaError) as error:
            failure = None if self.has_crashed else str(error)[:1000]
        finally:
            if query:
                query.stop()
        for record in (record for batch in taken for record in batch):
            if "feed" in self.kind and record["_change_type"] != "insert":
                self.world.report("share-differs", f"the {self.kind} of a table that only grows has {record}")
            yield record
        if failure:
            raise Stopped(failure)


def rotate_keys(line: Pipeline) -> None:
    for route in events.key_routes(line):
        events.rotate(line, route)


# The streams read one file after each of these lines.
SCRIPT: list[list[Callable[[Pipeline], None]]] = [
    [],
    [events.midnight],
    [lambda line: line.alter(masks={"ssn": "redact"}), events.set_codec],
    [lambda line: line.alter(excludeColumns=["note"], partitionFilter="region <> 'r1'")],
    [lambda line: line.alter(excludeColumns=[], partitionFilter="", rowFilter="tenant = 'acme'", selfContained=True),
     lambda line: line.alter(columns=COLUMNS, rewrite=True)],
    [lambda line: events.set_mode(line, DELAY), events.append, rotate_keys],
    [lambda line: events.set_mode(line, "manual"), events.store_cleanup, events.engine_cleanup, events.lose_node],
    [events.restart],
    [events.switchover],
]


def take_one_file(line: Pipeline) -> None:
    with line.world.step("each stream reads one file, and crashes"):
        for job in line.jobs:
            line.run(job, 1, 1, crashes=True)
            if not job.has_failed and not job.consumer.is_inside_version():
                line.world.report("list-shrank", f"{job} has left its first version")


def run_spark(world: World, counts: Counter[str], only: frozenset[str]) -> None:
    world.encryptions = [SSE_S3]
    line = Pipeline(world, "region")
    line.share([DELTA, ICEBERG], len(SCRIPT) + 5,
               {"rowFilter": f"{OWN_ROWS} AND {WINDOW}", "masks": {"ssn": "last:4"}, "byName": True})
    line.jobs = [Job(SparkStream(world, kind, table, line.new_token())) for table in line.tables for kind in sorted(only) or KINDS]
    for job in line.jobs:
        if isinstance(job.consumer, SparkStream) and "feed" in job.consumer.kind:
            job.consumer.starting_version = 0
    for happenings in SCRIPT:
        for happen in happenings:
            happen(line)
        take_one_file(line)
    for happen in events.switchover, events.append, events.release, Pipeline.drain, events.engine_cleanup, events.rebuild:
        happen(line)
    line.alter(rowFilter="", masks={"ssn": "off"}, selfContained=False, columns=[], rewrite=False)
    take_one_file(line)
    for happen in events.append, events.engine_cleanup, events.release, Pipeline.drain:
        happen(line)
    # So the store that is promoted, and then restored, is the one with all the nodes.
    events.switchover(line)
    events.promote(line, rate=1)
    events.restore(line, rate=1)
    line.alter(rowFilter=OWN_ROWS)
    for happen in events.append, events.release, take_one_file, events.change_property, events.append, events.release, Pipeline.drain:
        happen(line)
    # Without history, a new Iceberg stream still gets all rows.
    line.jobs = [line.reload(job) for job in line.jobs if job.consumer.kind == "iceberg"]
    line.alter(history=False)
    line.drain()
