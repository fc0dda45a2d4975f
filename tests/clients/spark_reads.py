"""Apache Spark with the unmodified Delta Sharing connector reads what other clients wrote.

Starts the binary over four folders, makes Delta and Iceberg tables, shares them, and reads each with Spark; every row is
compared with what was written. Change data feeds and streams are read too. Then Spark joins the two tables of the tutorial,
one of each kind. Needs Java 17; the connector and its dependencies come from Maven Central. Without it, name four jars with
--jars: delta-sharing-spark, the delta-sharing-client that it asks for, delta-spark and delta-storage.
"""

import argparse
import json
import os
import socket
import subprocess
import sys
import tempfile
import time
import urllib.request
from datetime import datetime, timedelta
from pathlib import Path

import boto3
import duckdb_extension_tpch
import pyarrow as pa
from botocore.config import Config
from deltalake import DeltaTable, write_deltalake
from pyiceberg.catalog import load_catalog

from harness import delta_fixture
from harness import duck
from harness import spark_packages

USER, PASSWORD = "minioadmin", "minioadmin"
BUCKET, SHARE, WAREHOUSE = "spark", "spark-share", "lake"

# What is compared of a change data feed.
CHANGE = "_commit_version", "_change_type", "id", "s", "p"

# The question of the tutorial: one of the tables is Iceberg, the other one Delta.
JOIN = """
select c.custkey, c.name, SUM(o.totalprice) as sum_order_price
from tpch.customer c
join tpch.orders o on c.custkey = o.custkey
group by c.custkey, c.name
having SUM(o.totalprice) > 1000000
order by sum_order_price desc
"""


def free_port():
    with socket.socket() as s:
        s.bind(("127.0.0.1", 0))
        return s.getsockname()[1]


class Store:
    """The binary on a free port, with its command line."""

    def __init__(self, binary, home):
        self.binary, self.port = binary, free_port()
        self.endpoint = f"http://127.0.0.1:{self.port}"
        self.env = os.environ | {"XDG_STATE_HOME": f"{home}/state", "XDG_CONFIG_HOME": f"{home}/config",
                                 "LAKEPORT_DELTA_SHARING_ENDPOINT": self.endpoint}
        self.log = open(f"{home}/server.log", "wb")
        command = [binary, "server", f"{home}/d{{1...4}}", "--address", f"127.0.0.1:{self.port}",
                   "--console-address", f"127.0.0.1:{free_port()}"]
        self.process = subprocess.Popen(command, env=self.env, stdout=self.log, stderr=self.log)
        deadline = time.monotonic() + 120
        while not self.is_ready():
            if self.process.poll() is not None or time.monotonic() > deadline:
                sys.exit(f"the server is not ready: see {home}/server.log")
            time.sleep(0.05)

    def is_ready(self):
        try:
            return urllib.request.urlopen(f"{self.endpoint}/_lakeport/health/ready", timeout=1).status == 200
        except OSError:
            return False

    def run(self, *words):
        done = subprocess.run([self.binary, *words], env=self.env, capture_output=True, text=True)
        if done.returncode:
            sys.exit(f"lakeport {' '.join(words)}: {done.stdout}{done.stderr}")
        return done.stdout

    def storage_options(self):
        return {"AWS_ACCESS_KEY_ID": USER, "AWS_SECRET_ACCESS_KEY": PASSWORD, "AWS_ENDPOINT_URL": self.endpoint,
                "AWS_ALLOW_HTTP": "true", "AWS_REGION": "us-east-1"}

    def s3(self):
        return boto3.client("s3", endpoint_url=self.endpoint, aws_access_key_id=USER, aws_secret_access_key=PASSWORD,
                            region_name="us-east-1", config=Config(s3={"addressing_style": "path"}))

    def stop(self):
        self.process.terminate()
        self.process.wait(30)


def write_tables(store):
    """What was written: rows of `numbers` at each of its versions, and the rows left of `vectors`."""
    s3, options = store.s3(), store.storage_options()
    s3.create_bucket(Bucket=BUCKET)
    rows, versions = [], []
    for n in range(4):
        new = [(i, f"text {i} ä" if i % 3 else None, f"p {n % 2}/x") for i in range(n * 1000, n * 1000 + 1000)]
        columns = {name: [row[at] for row in new] for at, name in enumerate(("n", "t", "p"))}
        write_deltalake(f"s3://{BUCKET}/numbers", pa.table(columns), mode="append", partition_by=["p"],
                        storage_options=options)
        rows = rows + new
        versions.append(rows)
    DeltaTable(f"s3://{BUCKET}/numbers", storage_options=options).create_checkpoint()
    return versions, [(n,) for n in delta_fixture.upload(s3, BUCKET, "vectors")]


def write_feeds(store):
    """Two change data feeds: one as its owner's client reads it, and one that only deletion vectors tell about."""
    where, options = f"s3://{BUCKET}/feed", store.storage_options()
    table = lambda: DeltaTable(where, storage_options=options)
    for n in range(3):
        rows = pa.table({"id": list(range(n * 5, n * 5 + 5)), "s": [f"text {n} ä"] * 5, "p": [f"p{n % 2}"] * 5})
        write_deltalake(where, rows, mode="append", partition_by=["p"], storage_options=options,
                        configuration=None if n else {"delta.enableChangeDataFeed": "true"})
    table().update(updates={"s": "'new'"}, predicate="id = 2")
    table().delete("id > 11")
    table().optimize.compact()
    table().delete("p = 'p0'")
    changes = pa.table(table().load_cdf(starting_version=0).read_all()).to_pylist()
    rows = [tuple(row[name] for name in CHANGE) for row in changes]
    return rows, delta_fixture.upload_feed(store.s3(), BUCKET, "fed")


def grow(store, version):
    """Writes one more version of a table that streams follow, and says which rows came."""
    rows = list(range(version * 10, version * 10 + 10))
    write_deltalake(f"s3://{BUCKET}/grows", pa.table({"n": rows}), mode="append", storage_options=store.storage_options())
    return [(n,) for n in rows]


def write_people(store):
    """What is in an Iceberg table at each of its versions: empty, filled, with another name of a column, and with rows that
    DuckDB marks as deleted, where PyIceberg would write their file anew."""
    catalog = load_catalog("lake", type="rest", uri=f"{store.endpoint}/_iceberg", warehouse=WAREHOUSE,
                           credential=f"{USER}:{PASSWORD}")
    catalog.create_namespace("n")
    rows = [(n, f"name {n} ä" if n % 3 else None, datetime(2026, 1, 1) + timedelta(hours=n)) for n in range(5000)]
    columns = {name: [row[at] for row in rows] for at, name in enumerate(("id", "name", "since"))}
    source = pa.table(columns)
    table = catalog.create_table("n.people", source.schema)
    table.append(source)
    with table.update_schema() as schema:
        schema.rename_column("name", "title")
    with duck.open_lake(store.endpoint, WAREHOUSE, USER, PASSWORD) as db:
        db.execute("DELETE FROM lake.n.people WHERE id % 7 = 3")
    if not table.refresh().inspect.delete_files().num_rows:
        sys.exit("no row is marked as deleted: what is to be tested isn't there")
    return [[], rows, rows, [row for row in rows if row[0] % 7 != 3]]


def write_tpch(store, home):
    """Both tables of the tutorial, made as it says: their rows, and the answer to its question."""
    (extension,) = (Path(duckdb_extension_tpch.__file__).parent / "extensions").rglob("*.duckdb_extension")
    with duck.connect() as db:
        db.execute(f"LOAD '{extension}'; CREATE SCHEMA made; CALL dbgen(sf = 0.1, schema = 'made'); CREATE SCHEMA tpch")
        for name, table in ("customer", f"{WAREHOUSE}/tpch/customer"), ("orders", f"{BUCKET}/tpch/orders"):
            db.execute(rf"CREATE TABLE tpch.{name} AS SELECT COLUMNS('{name[0]}_(.*)') AS '\1' FROM made.{name}")
            db.execute(f"COPY tpch.{name} TO '{home}/{name}.parquet'")
            form = "iceberg" if name == "customer" else "delta"
            store.run("table", "import", f"{home}/{name}.parquet", f"spark/{table}", "--format", form)
        rows = {name: db.execute(f"SELECT * FROM tpch.{name}").fetchall() for name in ("customer", "orders")}
        return rows, db.execute(JOIN).fetchall()


def share(store, home):
    store.run("table", "share", "create", f"spark/{SHARE}", "s", f"numbers:delta:{BUCKET}:numbers", "--history", "on")
    deltas = [f"s:{name}:delta:{BUCKET}:{name}" for name in ("vectors", "feed", "fed", "grows")]
    for table in (*deltas, f"s:people:uniform:{WAREHOUSE}:n:people"):
        store.run("table", "share", "update", f"spark/{SHARE}", "--add", table, "--history", "on")
    for table in (f"tpch:customer:uniform:{WAREHOUSE}:tpch:customer", f"tpch:orders:delta:{BUCKET}:tpch/orders"):
        store.run("table", "share", "update", f"spark/{SHARE}", "--add", table)
    token = json.loads(store.run("table", "share", "token", "create", f"spark/{SHARE}", "--json"))
    profile = Path(home, "profile.share")
    profile.write_text(json.dumps(token["profile"]))
    return profile


def start_spark(options, home):
    from pyspark.sql import SparkSession

    builder = (SparkSession.builder.master("local[2]").appName("lakeport")
               .config("spark.ui.enabled", "false").config("spark.ui.showConsoleProgress", "false")
               .config("spark.sql.shuffle.partitions", "2").config("spark.databricks.delta.snapshotPartitions", "2")
               .config("spark.sql.warehouse.dir", f"{home}/warehouse")
               .config("spark.driver.memory", "1g").config("spark.sql.session.timeZone", "UTC")
               .config("spark.sql.extensions", "io.delta.sql.DeltaSparkSessionExtension")
               .config("spark.sql.catalog.spark_catalog", "org.apache.spark.sql.delta.catalog.DeltaCatalog"))
    if options.jars:
        builder = builder.config("spark.jars", options.jars)
    else:
        builder = builder.config("spark.jars.packages", options.connector)
    spark = builder.getOrCreate()
    spark.sparkContext.setLogLevel("ERROR")
    return spark


class Checks:
    def __init__(self, spark, profile):
        self.spark, self.profile, self.failed = spark, profile, []

    def read(self, table, **options):
        reader = self.spark.read.format("deltaSharing")
        for name, value in options.items():
            reader = reader.option(name, value)
        return reader.load(f"{self.profile}#{SHARE}.s.{table}")

    def stream(self, table, **options):
        return self.spark.readStream.format("deltaSharing").options(**options).load(f"{self.profile}#{SHARE}.s.{table}")

    def equal(self, what, frame, expected):
        key = lambda row: tuple((value is None, value) for value in row)
        began = time.monotonic()
        found, expected = sorted((tuple(row) for row in frame().collect()), key=key), sorted(expected, key=key)
        self.say(what, found == expected, f"{len(found)} rows, {len(expected)} expected", began)

    def refused(self, what, frame, words):
        began = time.monotonic()
        try:
            found = f"{frame().count()} rows came"
        except Exception as error:  # whatever the connector makes of a refusal
            found = str(error)
        self.say(what, words in found, next((l for l in found.splitlines() if words in l), found)[:200], began)

    def say(self, what, is_right, detail, began):
        print(f"{'ok    ' if is_right else 'FAILED'} {what}: {detail} ({time.monotonic() - began:.1f} s)", flush=True)
        if not is_right:
            self.failed.append(what)


def check_delta(checks, versions, vectors):
    latest = versions[-1]
    wanted = [row for row in latest if row[2] == "p 1/x" and row[0] > 2500]
    for name in ("parquet", "delta"):
        numbers = lambda **options: checks.read("numbers", responseFormat=name, **options).select("n", "t", "p")
        checks.equal(f"{name}: every row", numbers, latest)
        checks.equal(f"{name}: rows of a filter on partition and column",
                     lambda: numbers().where("p = 'p 1/x' AND n > 2500"), wanted)
        checks.equal(f"{name}: rows where a value is null", lambda: numbers().where("t IS NULL"),
                     [row for row in latest if row[1] is None])
        checks.equal(f"{name}: a count", lambda: numbers().groupBy().count(), [(len(latest),)])
        checks.equal(f"{name}: a limit", lambda: numbers().limit(7).groupBy().count(), [(7,)])
        for version in (0, 2):
            checks.equal(f"{name}: version {version}", lambda: numbers(versionAsOf=version), versions[version])
    checks.equal("delta: deletion vectors and column mapping",
                 lambda: checks.read("vectors", responseFormat="delta"), vectors)
    checks.equal("no format asked for: the one that the table needs", lambda: checks.read("vectors"), vectors)
    checks.equal("parquet: deletion vectors and column mapping", lambda: checks.read("vectors", responseFormat="parquet"), vectors)


def check_feeds(checks, changes, deleted):
    for name in ("parquet", "delta"):
        feed = lambda **options: checks.read("feed", responseFormat=name, readChangeFeed="true", **options).select(*CHANGE)
        checks.equal(f"{name}: the change data feed", lambda: feed(startingVersion=0), changes)
        checks.equal(f"{name}: a part of it", lambda: feed(startingVersion=2, endingVersion=3),
                     [row for row in changes if 2 <= row[0] <= 3])
    fed = lambda **options: checks.read("fed", readChangeFeed="true", startingVersion=0, **options)
    for name in ("parquet", "delta"):
        checks.equal(f"{name}: a feed of deletion vectors",
                     lambda: fed(responseFormat=name).select("_commit_version", "_change_type", "value"), deleted)
    checks.refused("a feed that was not recorded is refused",
                   lambda: checks.read("numbers", responseFormat="parquet", readChangeFeed="true", startingVersion=0),
                   "delta.enableChangeDataFeed")


def check_streams(checks, store, rows, changes):
    """Streams read the versions that there are, and then those that come while they run. `rows` has those of `grows`."""
    spark = checks.spark
    spark.conf.set("spark.delta.sharing.streaming.queryTableVersionIntervalSeconds", "10s")

    def start(sink, frame, **trigger):
        return frame.writeStream.format("memory").queryName(sink).trigger(**trigger).start()

    def all_now(sink, frame, trigger="availableNow"):
        start(sink, frame, **{trigger: True}).awaitTermination(120)
        return spark.table(sink)

    # For availableNow, connectors before Delta 4.3 fetch the files of the delta format first, and then set up their reader,
    # which empties the local log that names these files: no row comes, whatever the server says.
    for name, trigger in ("parquet", "availableNow"), ("delta", "once"):
        stream = checks.stream("grows", responseFormat=name, startingVersion=0)
        checks.equal(f"{name}: a stream of all versions", lambda: all_now(f"all_{name}", stream, trigger), rows)
    feed = checks.stream("feed", responseFormat="parquet", readChangeFeed="true", startingVersion=0).select(*CHANGE)
    checks.equal("parquet: a stream of the change data feed", lambda: all_now("all_changes", feed), changes)

    running = {f"on_{name}": start(f"on_{name}", checks.stream("grows", responseFormat=name), processingTime="1 second")
               for name in ("parquet", "delta")}

    def arrived(sink):
        """Waits for all rows, or the end of the stream."""
        deadline = time.monotonic() + 120
        while running[sink].isActive and spark.table(sink).count() < len(rows) and time.monotonic() < deadline:
            time.sleep(0.5)
        return spark.table(sink)

    for sink in running:
        checks.equal(f"{sink}: a stream begins with what there is", lambda: arrived(sink), rows)
    for version in (3, 4):
        rows = rows + grow(store, version)
    for sink, query in running.items():
        checks.equal(f"{sink}: it goes on with what is written", lambda: arrived(sink), rows)
        query.stop()


def check_iceberg(checks, versions):
    people = lambda **options: checks.read("people", **options)
    checks.equal("Iceberg: a renamed column, and rows marked as deleted", lambda: people().select("id", "title", "since"),
                 versions[-1])
    checks.equal("Iceberg: rows of a filter on the renamed column",
                 lambda: people().where("title = 'name 1000 ä'").select("id"), [(1000,)])
    for version, expected in enumerate(versions):
        checks.equal(f"Iceberg: version {version}", lambda: people(responseFormat="delta", versionAsOf=version), expected)


def check_join(checks, rows, answer):
    """As recipients with SQL do it: the tables of the share get names, and are queried by them."""
    checks.spark.sql("CREATE DATABASE tpch")
    for name, expected in rows.items():
        checks.spark.sql(f"CREATE TABLE tpch.{name} USING deltaSharing LOCATION '{checks.profile}#{SHARE}.tpch.{name}'")
        checks.equal(f"the tutorial: every row of {name}", lambda: checks.spark.table(f"tpch.{name}"), expected)
    checks.equal("the tutorial: the join of both", lambda: checks.spark.sql(JOIN), answer)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--binary", required=True)
    parser.add_argument("--connector", default=spark_packages.connector(), help="Maven coordinates of the connector")
    parser.add_argument("--jars", help="local jars in its place, with commas")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="lakeport-spark-") as home:
        store = Store(options.binary, home)
        try:
            store.run("alias", "set", "spark", store.endpoint, USER, PASSWORD)
            store.run("table", "warehouse", "create", f"spark/{WAREHOUSE}")
            store.run("table", "namespace", "create", f"spark/{WAREHOUSE}/tpch")
            written = write_tables(store)
            feeds = write_feeds(store)
            rows = [row for version in range(3) for row in grow(store, version)]
            people = write_people(store)
            tpch = write_tpch(store, home)
            profile = share(store, home)
            spark = start_spark(options, home)
            checks = Checks(spark, profile)
            check_delta(checks, *written)
            check_feeds(checks, *feeds)
            check_streams(checks, store, rows, feeds[0])
            check_iceberg(checks, people)
            check_join(checks, *tpch)
            spark.stop()
        finally:
            store.stop()
    if checks.failed:
        sys.exit(f"{len(checks.failed)} checks failed")
    print("Spark read every row as it was written")


if __name__ == "__main__":
    main()
