"""Apache Spark with the unmodified Iceberg runtime makes, changes and keeps tables in Lakeport's catalog, and others read them.

Starts the binary over four folders, and Spark with what `lakeport table config --spark` prints. Each story changes a table
and says what is in it then; Spark, PyIceberg, DuckDB and a recipient of Delta Sharing must each find just that. Needs Java
17; the runtime comes from Maven Central, or from jars named with --jars.
"""

import argparse
import json
import sys
import tempfile
from datetime import datetime, timedelta, timezone
from decimal import Decimal

import pyarrow as pa
from deltalake import write_deltalake

from lake import WAREHOUSE, Lake
from spark_reads import PASSWORD, USER, Store

MERGE_ON_READ = ", ".join(f"'write.{what}.mode'='merge-on-read'" for what in ("delete", "update", "merge"))


class SparkLake(Lake):
    """With Spark, which writes into it."""

    engine = "Spark"

    def __init__(self, store, home, jars):
        super().__init__(store, home)
        self.spark = start_spark(self.config("spark") + self.as_analyst(), jars)

    def as_analyst(self):
        """The catalog `vended`, as the documentation has it."""
        uri = f"{self.store.endpoint}/_iceberg"
        settings = {"": "org.apache.iceberg.spark.SparkCatalog", ".type": "rest", ".uri": uri, ".warehouse": WAREHOUSE,
                    ".credential": ":".join(self.analyst()),
                    ".oauth2-server-uri": f"{uri}/v1/oauth/tokens",
                    ".header.X-Iceberg-Access-Delegation": "vended-credentials"}
        return "".join(f"spark.sql.catalog.vended{name} {value}\n" for name, value in settings.items())

    def do(self, *statements):
        """The rows of the last one."""
        for statement in statements:
            found = self.spark.sql(statement).collect()
        return [row.asDict(recursive=True) for row in found]

    def by_engine(self, table):
        # It keeps tables that it knows for a while; the next one shall be as new as those of the others.
        return self.do(f"REFRESH TABLE lake.n.{table}", f"SELECT * FROM lake.n.{table}")


def start_spark(settings, jars):
    """A session with the lines of a file of properties."""
    from pyspark.sql import SparkSession

    builder = SparkSession.builder.master("local[2]").appName("lakeport")
    lines = [line.split(" ", 1) for line in settings.splitlines() if line and not line.startswith("#")]
    own = {"spark.ui.enabled": "false", "spark.ui.showConsoleProgress": "false", "spark.sql.shuffle.partitions": "2",
           "spark.driver.memory": "1g", "spark.sql.session.timeZone": "UTC"}
    for name, value in (dict(lines) | own).items():
        if name != "spark.jars.packages" or not jars:
            builder = builder.config(name, value)
    spark = (builder.config("spark.jars", jars) if jars else builder).getOrCreate()
    spark.sparkContext.setLogLevel("ERROR")
    return spark


# Each changes tables, and says now and then what must be in one.


def written(lake):
    """Tables made in every way, partitioned, overwritten and replaced."""
    rows = [{"id": n, "name": None if n % 5 == 0 else f"n{n}", "price": Decimal(n) / 4, "day": datetime(2026, 3, 1 + n % 3).date()}
            for n in range(40)]
    lake.do("""CREATE TABLE lake.n.source (id BIGINT NOT NULL, name STRING, price DECIMAL(9, 2), day DATE)
               PARTITIONED BY (bucket(4, id), days(day))""",
            """INSERT INTO lake.n.source SELECT id, IF(id % 5 = 0, NULL, concat('n', id)), CAST(id / 4 AS DECIMAL(9, 2)),
               date_add(DATE '2026-03-01', CAST(id % 3 AS INT)) FROM range(40)""")
    lake.compare("a partitioned table", "source", rows)
    lake.do("CREATE TABLE lake.n.copy USING iceberg PARTITIONED BY (day) AS SELECT * FROM lake.n.source")
    lake.compare("CREATE TABLE AS SELECT", "copy", rows)
    lake.do("SET spark.sql.sources.partitionOverwriteMode=dynamic",
            "INSERT OVERWRITE lake.n.copy SELECT id, 'new', price, day FROM lake.n.source WHERE day = DATE '2026-03-02' AND id < 9")
    kept = [row for row in rows if row["day"].day != 2]
    lake.compare("INSERT OVERWRITE of one partition", "copy",
                 kept + [row | {"name": "new"} for row in rows if row["day"].day == 2 and row["id"] < 9])
    lake.do("CREATE OR REPLACE TABLE lake.n.copy USING iceberg AS SELECT id, day FROM lake.n.source WHERE id < 3")
    lake.compare("CREATE OR REPLACE TABLE AS SELECT", "copy", [{"id": n, "day": rows[n]["day"]} for n in range(3)])


def marked(lake, version):
    """Rows that are marked as deleted: by their positions in version 2, by deletion vectors in version 3."""
    name, table = f"marked_v{version}", f"lake.n.marked_v{version}"
    rows = {n: f"n{n}" for n in range(1_000)}
    # A number of files, each large enough to keep some of its rows.
    lake.do(f"CREATE TABLE {table} (id BIGINT, name STRING) TBLPROPERTIES ('format-version'='{version}', {MERGE_ON_READ})",
            f"INSERT INTO {table} SELECT id, concat('n', id) FROM range(0, 1000, 1, 2)")
    as_rows = lambda: [{"id": n, "name": text} for n, text in rows.items()]
    lake.compare(f"version {version}, rows that were written", name, as_rows())
    before = lineage(lake, table) if version == 3 else None
    lake.do(f"DELETE FROM {table} WHERE id % 7 = 3")
    rows = {n: text for n, text in rows.items() if n % 7 != 3}
    lake.compare(f"version {version}, DELETE", name, as_rows())
    lake.do(f"UPDATE {table} SET name = 'u' WHERE id % 100 = 0")
    rows |= {n: "u" for n in rows if n % 100 == 0}
    lake.compare(f"version {version}, UPDATE", name, as_rows())
    lake.do(f"""MERGE INTO {table} t USING (SELECT id FROM range(990, 1010)) s ON t.id = s.id
                WHEN MATCHED AND t.id < 995 THEN DELETE
                WHEN MATCHED THEN UPDATE SET name = 'm'
                WHEN NOT MATCHED AND s.id >= 1000 THEN INSERT (id, name) VALUES (s.id, 'i')""")
    rows = {n: "m" if n >= 995 else text for n, text in rows.items() if not 990 <= n < 995} | dict.fromkeys(range(1000, 1010), "i")
    lake.compare(f"version {version}, MERGE", name, as_rows())
    kinds = lake.do(f"SELECT DISTINCT file_format FROM {table}.delete_files")
    lake.equal(f"version {version}, what the deletes are", kinds, [{"file_format": {2: "PARQUET", 3: "PUFFIN"}[version]}])
    if version == 3:
        check_lineage(lake, table, before, rows)


def lineage(lake, table):
    """Number of each row, and of the commit that last changed it."""
    found = lake.do(f"SELECT id, _row_id, _last_updated_sequence_number AS changed FROM {table}")
    return {row["id"]: (row["_row_id"], row["changed"]) for row in found}


def check_lineage(lake, table, before, rows):
    after = lineage(lake, table)
    lake.equal("version 3, each row has a number of its own", len({number for number, _ in after.values()}), len(rows))
    lake.equal("version 3, rows keep their numbers", [n for n in after if n in before and after[n][0] != before[n][0]], [])
    changed = {n for n in after if n in before and after[n][1] != before[n][1]}
    lake.equal("version 3, changed rows are known", changed, {n for n in before if rows.get(n) in ("u", "m")})
    next_row = lake.catalog.load_table(table.removeprefix("lake.")).metadata.next_row_id
    lake.equal("version 3, the next number is a new one", next_row > max(number for number, _ in after.values()), True)


def evolved(lake):
    """Columns and partitions that change while files with the earlier ones stay."""
    table = "lake.n.evolved"
    lake.do(f"""CREATE TABLE {table} (id BIGINT, a STRING, n INT, p DECIMAL(5, 2), s STRUCT<x: INT, y: STRING>)
                PARTITIONED BY (truncate(1, a))""",
            f"INSERT INTO {table} VALUES (1, 'one', 1, 1.5, named_struct('x', 1, 'y', 'y')), (2, 'two', NULL, NULL, NULL)",
            f"ALTER TABLE {table} RENAME COLUMN a TO b",
            f"ALTER TABLE {table} RENAME COLUMN s.x TO z",
            f"ALTER TABLE {table} ALTER COLUMN n TYPE BIGINT",
            f"ALTER TABLE {table} ALTER COLUMN p TYPE DECIMAL(9, 2)",
            f"ALTER TABLE {table} ADD COLUMNS (a BIGINT, s.more STRING)",
            f"ALTER TABLE {table} ADD PARTITION FIELD truncate(2, b) AS b_short",
            f"ALTER TABLE {table} DROP PARTITION FIELD a_trunc",
            f"ALTER TABLE {table} WRITE ORDERED BY id DESC",
            f"""INSERT INTO {table} (id, b, n, p, s, a)
                VALUES (3, 'three', {2**40}, 1234567.25, named_struct('z', 3, 'y', NULL, 'more', 'm'), 7)""")
    rows = [
        {"id": 1, "b": "one", "n": 1, "p": Decimal("1.5"), "s": {"z": 1, "y": "y", "more": None}, "a": None},
        {"id": 2, "b": "two", "n": None, "p": None, "s": None, "a": None},
        {"id": 3, "b": "three", "n": 2**40, "p": Decimal("1234567.25"), "s": {"z": 3, "y": None, "more": "m"}, "a": 7},
    ]
    lake.compare("columns renamed, made wider and added", "evolved", rows)
    lake.do(f"ALTER TABLE {table} DROP COLUMN n", f"DELETE FROM {table} WHERE b = 'one'")
    lake.compare("a column dropped", "evolved", [{k: v for k, v in row.items() if k != "n"} for row in rows[1:]])


def branched(lake):
    """Branches and tags, and a table that goes back and forth."""
    table, numbers = "lake.n.branched", lambda n: [{"id": at} for at in range(n)]
    read = lambda what: sorted(row["id"] for row in lake.do(f"SELECT id FROM {table} VERSION AS OF {what}"))
    lake.do(f"CREATE TABLE {table} (id BIGINT)", f"INSERT INTO {table} VALUES (0), (1)",
            f"ALTER TABLE {table} CREATE TAG first RETAIN 7 DAYS", f"ALTER TABLE {table} CREATE BRANCH work",
            f"INSERT INTO {table}.branch_work VALUES (2)")
    lake.equal("a branch has its own rows", read("'work'"), [0, 1, 2])
    lake.compare("main does not have them", "branched", numbers(2))
    lake.do("CALL lake.system.fast_forward('n.branched', 'main', 'work')", f"INSERT INTO {table} VALUES (3)")
    lake.compare("main after fast_forward", "branched", numbers(4))
    lake.equal("a tag stays where it is", read("'first'"), [0, 1])
    (first,) = lake.do(f"SELECT snapshot_id FROM {table}.refs WHERE name = 'first'")
    lake.do(f"CALL lake.system.rollback_to_snapshot('n.branched', {first['snapshot_id']})")
    lake.compare("main after rollback_to_snapshot", "branched", numbers(2))
    lake.do(f"ALTER TABLE {table} DROP BRANCH work", f"ALTER TABLE {table} DROP TAG first")
    lake.equal("what is left", lake.do(f"SELECT name FROM {table}.refs"), [{"name": "main"}])


def kept(lake):
    """The procedures that keep tables small: they change files, and no rows."""
    for version in (2, 3):
        name, table = f"kept_v{version}", f"lake.n.kept_v{version}"
        lake.do(f"""CREATE TABLE {table} (id BIGINT) PARTITIONED BY (bucket(1, id))
                    TBLPROPERTIES ('format-version'='{version}', {MERGE_ON_READ})""")
        for n in range(4):
            lake.do(f"INSERT INTO {table} SELECT id FROM range({n * 100}, {n * 100 + 100}, 1, 1)")
        lake.do(f"DELETE FROM {table} WHERE id % 10 = 0")
        rows = [{"id": n} for n in range(400) if n % 10]
        before = lineage(lake, table) if version == 3 else None
        lake.do(f"CALL lake.system.rewrite_data_files(table => 'n.{name}', options => map('rewrite-all', 'true'))",
                f"CALL lake.system.rewrite_position_delete_files(table => 'n.{name}', options => map('rewrite-all', 'true'))",
                f"CALL lake.system.rewrite_manifests('n.{name}')")
        lake.compare(f"version {version}, after its files were written anew", name, rows)
        lake.equal(f"version {version}, files", lake.do(f"SELECT count(*) AS n FROM {table}.data_files"), [{"n": 1}])
        if version == 3:
            lake.equal("version 3, rows keep their lineage in new files", lineage(lake, table), before)
        lake.do(f"CALL lake.system.compute_table_stats('n.{name}')", f"CALL lake.system.compute_partition_stats('n.{name}')")
        now = datetime.now(timezone.utc)
        lake.do(f"CALL lake.system.expire_snapshots(table => 'n.{name}', older_than => TIMESTAMP '{now:%F %T.%f}', retain_last => 1)",
                f"""CALL lake.system.remove_orphan_files(table => 'n.{name}', prefix_listing => true,
                    older_than => TIMESTAMP '{now - timedelta(days=2):%F %T}')""")
        lake.equal(f"version {version}, snapshots", lake.do(f"SELECT count(*) AS n FROM {table}.snapshots"), [{"n": 1}])
        lake.compare(f"version {version}, after earlier snapshots went", name, rows)
        # Only with credentials that came with the table: the root's own keys delete no file of one.
        needed = {row["file_path"] for row in lake.do(f"SELECT file_path FROM {table}.files")}
        location = lake.catalog.load_table(f"n.{name}").location()
        found = lake.s3.list_objects_v2(Bucket=WAREHOUSE, Prefix=f"{location.removeprefix(f's3://{WAREHOUSE}/')}/data/")
        left = {f"s3://{WAREHOUSE}/{item['Key']}" for item in found["Contents"]}
        lake.equal(f"version {version}, files that no snapshot needs", left - needed, set())


def renewed(lake):
    """A query that takes longer than the credentials of its table: Spark gets the next ones where the catalog told it to."""
    lake.do("CREATE TABLE lake.n.renewed (id BIGINT)")
    jvm = lake.spark._jvm
    table = jvm.org.apache.iceberg.spark.Spark3Util.loadIcebergTable(lake.spark._jsparkSession, "lake.n.renewed")
    told = jvm.java.util.HashMap(table.io().properties())
    # As if they had ended.
    first = told.remove("s3.access-key-id")
    provider = jvm.org.apache.iceberg.aws.AwsClientProperties(told).credentialsProvider(None, None, None)
    next_one = provider.resolveCredentials().accessKeyId()
    lake.equal("credentials after an hour", (next_one[:6], next_one != first), ("LPTEMP", True))


def viewed(lake):
    """Views, which stand beside tables."""
    lake.do("CREATE TABLE lake.n.seen AS SELECT id FROM range(5)",
            "CREATE VIEW lake.n.few (number COMMENT 'of a row') TBLPROPERTIES ('a'='1') AS SELECT id FROM lake.n.seen WHERE id < 2")
    numbers = lambda view: sorted(row["number"] for row in lake.do(f"SELECT * FROM lake.n.{view}"))
    lake.equal("a view", numbers("few"), [0, 1])
    lake.do("CREATE OR REPLACE VIEW lake.n.few AS SELECT id AS number FROM lake.n.seen WHERE id > 2",
            "ALTER VIEW lake.n.few SET TBLPROPERTIES ('b'='2')", "ALTER VIEW lake.n.few RENAME TO lake.n.many")
    lake.equal("a view that was replaced and renamed", numbers("many"), [3, 4])
    lake.equal("the list of views", [row["viewName"] for row in lake.do("SHOW VIEWS IN lake.n")], ["many"])
    lake.do("DROP VIEW lake.n.many")
    lake.equal("the list without it", lake.do("SHOW VIEWS IN lake.n"), [])


def dropped(lake):
    """Tables that go: without their files, and then they can come back, or with them."""
    known = brief(lake, "lake")
    lake.do("DROP TABLE lake.n.by_lake")
    lake.equal("files after DROP TABLE", lake.files(known.location()) > 0, True)
    lake.do(f"CALL lake.system.register_table('n.by_lake', '{known.metadata_location}')")
    lake.compare("a table that was registered", "by_lake", [{"id": n} for n in range(10)])
    purge(lake, "lake", known)
    purge(lake, "vended", brief(lake, "vended"))


def brief(lake, catalog):
    """Makes a table by one of the catalogs."""
    table = f"{catalog}.n.by_{catalog}"
    lake.do(f"CREATE TABLE {table} (id BIGINT) TBLPROPERTIES ({MERGE_ON_READ})",
            f"INSERT INTO {table} SELECT id FROM range(0, 100, 1, 1)", f"DELETE FROM {table} WHERE id > 9")
    lake.compare(f"a table by the catalog {catalog}", f"by_{catalog}", [{"id": n} for n in range(10)])
    return lake.catalog.load_table(f"n.by_{catalog}")


def purge(lake, catalog, known):
    # As somebody who did not make it.
    lake.do(f"REFRESH TABLE {catalog}.n.by_{catalog}", f"DROP TABLE {catalog}.n.by_{catalog} PURGE")
    lake.equal(f"files after DROP TABLE PURGE by the catalog {catalog}", lake.files_in_the_end(known.location()), 0)


def shared(lake):
    """A Delta table of a share, which is one of Iceberg to Spark."""
    options = {"AWS_ACCESS_KEY_ID": USER, "AWS_SECRET_ACCESS_KEY": PASSWORD, "AWS_ENDPOINT_URL": lake.store.endpoint,
               "AWS_ALLOW_HTTP": "true", "AWS_REGION": "us-east-1"}
    rows = [{"id": n, "price": Decimal(n) / 4, "numbers": [n, None], "names": {"a": n}, "s": {"x": n}, "region": region}
            for n, region in enumerate(["emea", None, "a b"] * 3)]
    kinds = pa.schema([("id", pa.int64()), ("price", pa.decimal128(9, 2)), ("numbers", pa.list_(pa.int64())),
                       ("names", pa.map_(pa.string(), pa.int64())), ("s", pa.struct([("x", pa.int64())])),
                       ("region", pa.string())])
    as_arrow = [row | {"names": list(row["names"].items())} for row in rows]
    write_deltalake(f"s3://{WAREHOUSE}/delta/t", pa.Table.from_pylist(as_arrow, kinds), partition_by=["region"],
                    storage_options=options)
    lake.store.run("table", "share", "create", "it/delta", "n", f"t:delta:{WAREHOUSE}:delta/t")
    profile = json.loads(lake.store.run("table", "share", "token", "create", "it/delta", "--json"))["profile"]
    settings = {"": "org.apache.iceberg.spark.SparkCatalog", ".type": "rest", ".uri": profile["icebergEndpoint"],
                ".warehouse": "delta", ".token": profile["bearerToken"]}
    for name, value in settings.items():
        lake.spark.conf.set(f"spark.sql.catalog.shared{name}", value)
    lake.equal("a shared Delta table", lake.do("SELECT * FROM shared.n.t ORDER BY id"), rows)
    lake.equal("a partition of it", lake.do("SELECT id FROM shared.n.t WHERE region = 'a b' AND id > 2 ORDER BY id"),
               [{"id": 5}, {"id": 8}])
    lake.equal("how many rows it has", lake.do("SELECT count(*) AS n, max(price) AS price FROM shared.n.t"),
               [{"n": 9, "price": Decimal(2)}])


def moved(lake):
    """A table that gets a new location, by ALTER TABLE and by a replace, with the files of the old one still in use."""
    ids = lambda *numbers: [{"id": n} for n in numbers]
    for catalog in "lake", "vended":
        name = f"moved_{catalog}"
        table, home = f"{catalog}.n.{name}", f"s3://{WAREHOUSE}/{name}"
        lake.do(f"CREATE TABLE {table} (id BIGINT)", f"INSERT INTO {table} VALUES (1)",
                f"ALTER TABLE {table} SET LOCATION '{home}/second'", f"INSERT INTO {table} VALUES (2)")
        lake.compare(f"SET LOCATION by the catalog {catalog}", name, ids(1, 2))
        lake.equal("new files are in the new location", lake.files(f"{home}/second/data"), 1)
    lake.do(f"CREATE OR REPLACE TABLE lake.n.moved_lake (id BIGINT) USING iceberg LOCATION 's3://{WAREHOUSE}/third'",
            "INSERT INTO lake.n.moved_lake VALUES (3)")
    lake.compare("a replace with a new location", "moved_lake", ids(3))


def compacted(lake):
    """Files and manifests that the store's compaction writes, in each format version."""
    rows = [{"id": n, "part": f"p {n % 2}"} for n in range(12)]
    for version in 1, 2, 3:
        name = f"compacted_v{version}"
        lake.do(f"""CREATE TABLE lake.n.{name} (id BIGINT, part STRING) PARTITIONED BY (part)
                    TBLPROPERTIES ('format-version'='{version}')""",
                *(f"INSERT INTO lake.n.{name} SELECT id, concat('p ', id % 2) FROM range({n}, {n + 4})" for n in (0, 4, 8)))
        lake.store.run("table", "maintenance", "run", f"it/{WAREHOUSE}/n/{name}", "--rewrite-all")
        lake.compare(f"version {version}, after a rewrite", name, rows)
        lake.equal(f"version {version}, files", lake.do(f"SELECT count(*) AS n FROM lake.n.{name}.files"), [{"n": 2}])


STORIES = {"written": written, "marked": lambda lake: [marked(lake, 2), marked(lake, 3)], "evolved": evolved,
           "branched": branched, "kept": kept, "renewed": renewed, "viewed": viewed, "dropped": dropped, "shared": shared,
           "moved": moved, "compacted": compacted}


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--binary", required=True)
    parser.add_argument("--iceberg-jars", help="local jars in the place of those that the configuration names, with commas")
    parser.add_argument("--stories", nargs="+", choices=STORIES, default=list(STORIES))
    options = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="lakeport-spark-") as home:
        store = Store(options.binary, home)
        try:
            lake = SparkLake(store, home, options.iceberg_jars)
            for story in options.stories:
                STORIES[story](lake)
            lake.spark.stop()
        finally:
            store.stop()
    if lake.failed:
        sys.exit(f"{len(lake.failed)} checks failed")
    print("everybody read every row as Spark wrote it")


if __name__ == "__main__":
    main()
