"""Trino makes, changes and keeps Iceberg tables in Lakeport's catalog, and reads a share; others read what it wrote.

Starts the binary over four folders, and Trino with what `lakeport table config --trino` prints. Each story changes a table and
says what is in it then; Trino, PyIceberg, DuckDB and a recipient of Delta Sharing must each find just that. Needs Java 25
(on the PATH, in JAVA_HOME, or --java) and Maven, which fetches Trino; or the folder of a release, named with --server.
"""

import argparse
import json
import os
import shutil
import sys
import tempfile
from datetime import date, datetime, timezone
from decimal import Decimal

import pyarrow as pa
import pyarrow.parquet as pq
import trino
from trino.exceptions import TrinoQueryError
from trino.types import NamedRowTuple

from harness import duck
from lake import WAREHOUSE, Lake
from spark_reads import PASSWORD, USER, Store
from trino_server import Trino, put_together


class TrinoLake(Lake):
    """With Trino, which has three catalogs: `lake` as it is printed, `vended` for an analyst, and `shared` for a recipient."""

    engine = "Trino"

    def __init__(self, store, home, java, server):
        super().__init__(store, home)
        # Its catalogs are there when it starts, so something must be shared before.
        self.catalog.create_table("n.first", pa.schema([("id", pa.int64())])).append(pa.table({"id": [1, 2]}))
        catalogs = {"lake": self.config("trino"), "vended": self.as_analyst(), "shared": self.as_recipient()}
        self.trino = Trino(home, java, server, catalogs)
        self.connection = trino.dbapi.connect(host="127.0.0.1", port=self.trino.port, user="ada", catalog="lake", schema="n",
                                              timezone="UTC")

    def as_analyst(self):
        """What is printed, for somebody else; and with names that other engines write in capitals, or with a dot between them."""
        access_key, secret_key = self.analyst()
        others = "s3.aws-", "iceberg.rest-catalog.vended"
        lines = [line for line in self.config("trino").splitlines() if not line.startswith(others)]
        return "\n".join([*lines, f"s3.aws-access-key={access_key}", f"s3.aws-secret-key={secret_key}",
                          "iceberg.rest-catalog.vended-credentials-enabled=true",
                          "iceberg.rest-catalog.case-insensitive-name-matching=true",
                          "iceberg.rest-catalog.nested-namespace-enabled=true"])

    def as_recipient(self):
        """As the documentation has it."""
        profile = json.loads(self.share("first").read_text())
        return f"""connector.name=iceberg
iceberg.catalog.type=rest
iceberg.rest-catalog.uri={profile["icebergEndpoint"]}
iceberg.rest-catalog.warehouse=all
iceberg.rest-catalog.security=OAUTH2
iceberg.rest-catalog.oauth2.token={profile["bearerToken"]}
iceberg.rest-catalog.oauth2.token-refresh-enabled=false
iceberg.rest-catalog.vended-credentials-enabled=true
fs.native-s3.enabled=true
s3.endpoint={self.store.endpoint}
s3.path-style-access=true
s3.region=us-east-1
"""

    def do(self, *statements):
        """The rows of the last one."""
        for statement in statements:
            cursor = self.connection.cursor()
            cursor.execute(statement)
            found = cursor.fetchall()
        names = [column[0] for column in cursor.description or ()]
        return [as_dict(names, row) for row in found]

    def by_engine(self, table):
        return self.do(f"SELECT * FROM {table}")

    def refused(self, what, statement, words):
        try:
            found = f"done: {self.do(statement)}"
        except TrinoQueryError as error:
            found = str(error)
        self.say(what, words in found, found[:200])


def as_dict(names, values):
    """A row, and the rows in it."""
    inner = lambda value: as_dict(value._names, value) if isinstance(value, NamedRowTuple) else value
    return {name: inner(value) for name, value in zip(names, values)}


# Each changes tables, and says now and then what must be in one.


def written(lake):
    """Tables made in every way, partitioned and replaced; and one that is not made, because its query fails."""
    rows = [{"id": n, "name": None if n % 5 == 0 else f"n{n}", "price": Decimal(n) / 4, "day": date(2026, 3, 1 + n % 3)}
            for n in range(40)]
    lake.do("""CREATE TABLE source (id BIGINT NOT NULL, name VARCHAR, price DECIMAL(9, 2), day DATE)
               WITH (partitioning = ARRAY['bucket(id, 4)', 'month(day)'], sorted_by = ARRAY['id'])""",
            """INSERT INTO source SELECT id, IF(id % 5 = 0, NULL, 'n' || CAST(id AS VARCHAR)), CAST(id AS DECIMAL(9, 2)) / 4,
               date_add('day', id % 3, DATE '2026-03-01') FROM UNNEST(sequence(0, 39)) AS t (id)""")
    lake.compare("a partitioned table", "source", rows)
    lake.do("CREATE TABLE copy WITH (partitioning = ARRAY['day']) AS SELECT * FROM source")
    lake.compare("CREATE TABLE AS SELECT", "copy", rows)
    lake.do("CREATE OR REPLACE TABLE copy AS SELECT id, day FROM source WHERE id < 3")
    lake.compare("CREATE OR REPLACE TABLE AS SELECT", "copy", [{"id": n, "day": rows[n]["day"]} for n in range(3)])
    lake.refused("CREATE TABLE AS SELECT that fails", "CREATE TABLE broken AS SELECT 1 / (id - 1) AS id FROM copy",
                 "Division by zero")
    lake.equal("tables after it", [row["Table"] for row in lake.do("SHOW TABLES LIKE 'b%'")], [])


def changed(lake, version):
    """Rows that are marked as deleted: by their positions in version 2, by deletion vectors in version 3."""
    table = f"changed_v{version}"
    rows = {n: f"n{n}" for n in range(1_000)}
    as_rows = lambda: [{"id": n, "name": text} for n, text in rows.items()]
    lake.do(f"CREATE TABLE {table} (id BIGINT, name VARCHAR) WITH (format_version = {version})",
            f"INSERT INTO {table} SELECT id, 'n' || CAST(id AS VARCHAR) FROM UNNEST(sequence(0, 999)) AS t (id)",
            f"DELETE FROM {table} WHERE id % 7 = 3")
    rows = {n: text for n, text in rows.items() if n % 7 != 3}
    lake.compare(f"version {version}, DELETE", table, as_rows())
    lake.do(f"UPDATE {table} SET name = 'u' WHERE id % 100 = 0")
    rows |= {n: "u" for n in rows if n % 100 == 0}
    lake.compare(f"version {version}, UPDATE", table, as_rows())
    lake.do(f"""MERGE INTO {table} t USING (SELECT id FROM UNNEST(sequence(990, 1009)) AS s (id)) s ON t.id = s.id
                WHEN MATCHED AND t.id < 995 THEN DELETE
                WHEN MATCHED THEN UPDATE SET name = 'm'
                WHEN NOT MATCHED AND s.id >= 1000 THEN INSERT VALUES (s.id, 'i')""")
    rows = {n: "m" if n >= 995 else text for n, text in rows.items() if not 990 <= n < 995} | dict.fromkeys(range(1000, 1010), "i")
    lake.compare(f"version {version}, MERGE", table, as_rows())


def evolved(lake):
    """Columns and partitions that change while files with the earlier ones stay."""
    lake.do("""CREATE TABLE evolved (id BIGINT, a VARCHAR, n INTEGER, s ROW(x INTEGER, y VARCHAR))
               WITH (partitioning = ARRAY['truncate(a, 1)'])""",
            "INSERT INTO evolved VALUES (1, 'one', 1, ROW(1, 'y')), (2, 'two', NULL, NULL)",
            "ALTER TABLE evolved RENAME COLUMN a TO b",
            "ALTER TABLE evolved RENAME COLUMN s.x TO z",
            "ALTER TABLE evolved ALTER COLUMN n SET DATA TYPE BIGINT",
            "ALTER TABLE evolved ADD COLUMN a BIGINT",
            "ALTER TABLE evolved ADD COLUMN s.more VARCHAR",
            "ALTER TABLE evolved SET PROPERTIES partitioning = ARRAY['bucket(id, 2)']",
            f"INSERT INTO evolved (id, b, n, s, a) VALUES (3, 'three', {2**40}, ROW(3, NULL, 'm'), 7)")
    rows = [{"id": 1, "b": "one", "n": 1, "s": {"z": 1, "y": "y", "more": None}, "a": None},
            {"id": 2, "b": "two", "n": None, "s": None, "a": None},
            {"id": 3, "b": "three", "n": 2**40, "s": {"z": 3, "y": None, "more": "m"}, "a": 7}]
    lake.compare("columns renamed, made wider and added", "evolved", rows)
    lake.do("ALTER TABLE evolved DROP COLUMN n", "DELETE FROM evolved WHERE b = 'one'",
            "ALTER TABLE evolved RENAME TO evolved_since")
    # PyArrow can't read the name of a single file in the form that Trino's deletes have it.
    lake.compare("a column dropped, and the table renamed", "evolved_since",
                 [{k: v for k, v in row.items() if k != "n"} for row in rows[1:]], unreadable=["PyIceberg"])


def travelled(lake):
    """What a table was, and a table that becomes that again."""
    ids = lambda *rest: sorted(row["id"] for row in lake.do(f"SELECT id FROM travelled {' '.join(rest)}"))
    lake.do("CREATE TABLE travelled AS SELECT 0 AS id")
    (first,) = lake.do('SELECT snapshot_id, committed_at FROM "travelled$snapshots"')
    lake.do("INSERT INTO travelled VALUES 1", "DELETE FROM travelled WHERE id = 0")
    lake.equal("the table as it is", ids(), [1])
    lake.equal("by a version", ids(f"FOR VERSION AS OF {first['snapshot_id']}"), [0])
    then = first["committed_at"].astimezone(timezone.utc)
    lake.equal("by a time", ids(f"FOR TIMESTAMP AS OF TIMESTAMP '{then:%F %T.%f} UTC'"), [0])
    lake.do(f"ALTER TABLE travelled EXECUTE rollback_to_snapshot({first['snapshot_id']})")
    lake.compare("after rollback_to_snapshot", "travelled", [{"id": 0}])


def kept(lake):
    """The procedures that keep tables small: they change files, and no rows."""
    for catalog in ("lake", "vended"):
        name, table = f"kept_by_{catalog}", f"{catalog}.n.kept_by_{catalog}"
        lake.do(f"CREATE TABLE {table} (id BIGINT)",
                *(f"INSERT INTO {table} SELECT id FROM UNNEST(sequence({n * 100}, {n * 100 + 99})) AS t (id)" for n in range(4)),
                f"DELETE FROM {table} WHERE id % 10 = 0", f"ANALYZE {table}", f"ALTER TABLE {table} EXECUTE optimize",
                f"ALTER TABLE {table} EXECUTE optimize_manifests")
        rows = [{"id": n} for n in range(400) if n % 10]
        lake.compare(f"{catalog}, after its files were written anew", name, rows)
        files = lake.files(lake.catalog.load_table(f"n.{name}").location())
        for procedure in ("expire_snapshots", "remove_orphan_files"):
            lake.do(f"SET SESSION {catalog}.{procedure}_min_retention = '0s'",
                    f"ALTER TABLE {table} EXECUTE {procedure}(retention_threshold => '0s')")
        lake.equal(f"{catalog}, snapshots", lake.do(f'SELECT count(*) AS n FROM {catalog}.n."{name}$snapshots"'), [{"n": 1}])
        left = lake.files(lake.catalog.load_table(f"n.{name}").location())
        lake.say(f"{catalog}, files that went with earlier snapshots", left < files, f"{files}, and then {left}")
        lake.compare(f"{catalog}, after earlier snapshots went", name, rows)


def viewed(lake):
    """Views, which stand beside tables."""
    numbers = lambda view: sorted(row["number"] for row in lake.do(f"SELECT * FROM {view}"))
    lake.do("CREATE TABLE seen AS SELECT id FROM UNNEST(sequence(0, 4)) AS t (id)",
            "CREATE VIEW few COMMENT 'of them' AS SELECT id AS number FROM seen WHERE id < 2")
    lake.equal("a view", numbers("few"), [0, 1])
    lake.do("CREATE OR REPLACE VIEW few AS SELECT id AS number FROM seen WHERE id > 2", "COMMENT ON VIEW few IS 'others'",
            "ALTER VIEW few RENAME TO many")
    lake.equal("a view that was replaced and renamed", numbers("many"), [3, 4])
    lake.do("DROP VIEW many")
    lake.equal("views that are left", lake.catalog.list_views("n"), [])


def found(lake):
    """Tables of others, under names that Trino itself would not give."""
    rows = pa.table({"id": [1, 2], "At": [datetime(2026, 3, 1, 12, 30), None], "in.ner": [["a", None], []]})
    lake.catalog.create_namespace("Sales EU")
    lake.catalog.create_namespace(("n", "deep"))
    for name in (("n", "Big Table"), ("Sales EU", "T"), ("n", "deep", "t")):
        lake.catalog.create_table(name, rows.schema).append(rows)
        schema, table = ".".join(name[:-1]).lower(), name[-1].lower()
        read = [[*row.values()] for row in lake.do(f'SELECT * FROM vended."{schema}"."{table}" ORDER BY id')]
        lake.equal(f"{'.'.join(name)}, made by PyIceberg", read, [[*row.values()] for row in rows.to_pylist()])
        lake.do(f'INSERT INTO vended."{schema}"."{table}" (id) VALUES 3')
        lake.equal(f"{'.'.join(name)}, by PyIceberg again", len(lake.catalog.load_table(name).scan().to_arrow()), 3)
    with duck.open_lake(lake.store.endpoint, WAREHOUSE, USER, PASSWORD) as db:
        db.execute("CREATE TABLE lake.n.by_duckdb AS SELECT range AS id FROM range(10)")
        db.execute("DELETE FROM lake.n.by_duckdb WHERE id > 4")
    lake.compare("a table made by DuckDB", "by_duckdb", [{"id": n} for n in range(5)])


def shared(lake):
    """What a recipient of a share reads, and that it is all they can do."""
    lake.do("CREATE TABLE given (id BIGINT, name VARCHAR) WITH (format_version = 3)",
            "INSERT INTO given VALUES (1, 'a'), (2, 'b'), (3, NULL)", "DELETE FROM given WHERE id = 2")
    lake.share("given")
    lake.equal("tables of the share", {row["Table"] for row in lake.do("SHOW TABLES FROM shared.n")} >= {"first", "given"}, True)
    read = lambda *rest: lake.do(f"SELECT * FROM shared.n.given {' '.join(rest)} ORDER BY id")
    lake.equal("a shared table", read(), [{"id": 1, "name": "a"}, {"id": 3, "name": None}])
    lake.do("UPDATE given SET name = 'c' WHERE id = 3")
    lake.equal("after a commit", read("WHERE name = 'c'"), [{"id": 3, "name": "c"}])
    joined = lake.do("SELECT count(*) AS n FROM shared.n.given JOIN first USING (id)")
    lake.equal("joined with a table of the lake", joined, [{"n": 1}])
    for statement, words in (("INSERT INTO shared.n.given VALUES (4, 'd')", "Error committing write"),
                             ("DELETE FROM shared.n.given", "Failed to commit during delete"),
                             ("DROP TABLE shared.n.given", "Server does not support endpoint"),
                             ("CREATE TABLE shared.n.new (id BIGINT)", "Server does not support endpoint")):
        lake.refused(f"by a recipient, {statement}", statement, words)
    lake.compare("the table after it", "given", [{"id": 1, "name": "a"}, {"id": 3, "name": "c"}])


def restricted(lake):
    """An Iceberg and a Delta table with a filter and masks, in a share that is pinned."""
    lake.do("CREATE TABLE cards (id BIGINT, card VARCHAR, day DATE, home ROW(street VARCHAR, city VARCHAR)) WITH (format_version = 3)",
            "INSERT INTO cards SELECT id, '4111-1234', DATE '2026-03-09', ROW('s', 'c') FROM UNNEST(sequence(1, 4)) AS t (id)",
            "DELETE FROM cards WHERE id = 2")
    lake.share("cards")
    file = os.path.join(lake.home, "cards.parquet")
    pq.write_table(pa.Table.from_pylist(lake.by_engine("cards")), file)
    lake.store.run("table", "import", file, f"it/{WAREHOUSE}/delta_cards", "--format", "delta")
    lake.store.run("share", "update", "it/all", "--add", f"n:delta_cards:delta:{WAREHOUSE}:delta_cards", "--publish", "manual")
    lake.do("DELETE FROM cards WHERE id = 1")
    rows = [{"id": n, "card": "nnnn-1234", "day": date(2026, 3, 1), "home": {"city": "c"}} for n in (1, 3)]
    for table in "cards", "delta_cards":
        lake.equal(f"{table}, pinned", lake.do(f"SELECT sum(id) AS n FROM shared.n.{table}"), [{"n": 8}])
        lake.store.run("share", "update", "it/all", "--table", f"n/{table}", "--row-filter", "id < 4", "--columns", "id,card,day,home.city",
                       "--mask", "card=last:4", "--mask", "day=month")
        lake.equal(f"{table}, restricted", lake.do(f"SELECT * FROM shared.n.{table} WHERE day = DATE '2026-03-01' ORDER BY id"), rows)
    lake.store.run("share", "publish", "it/all")
    lake.equal("after publishing", lake.do("SELECT * FROM shared.n.cards"), rows[1:])
    lake.store.run("share", "update", "it/all", "--publish", "immediate")


def dropped(lake):
    """Tables that go with their schema, and their files with them."""
    for catalog in ("lake", "vended"):
        lake.do(f"CREATE SCHEMA {catalog}.gone", f"CREATE TABLE {catalog}.gone.t AS SELECT 1 AS id")
        known = lake.catalog.load_table("gone.t")
        lake.do(f"DROP SCHEMA {catalog}.gone CASCADE")
        lake.equal(f"files after DROP by the catalog {catalog}", lake.files_in_the_end(known.location()), 0)


STORIES = {"written": written, "changed": lambda lake: [changed(lake, 2), changed(lake, 3)], "evolved": evolved,
           "travelled": travelled, "kept": kept, "viewed": viewed, "found": found, "shared": shared, "restricted": restricted,
           "dropped": dropped}


def default_jdk():
    java = shutil.which("java")
    return os.environ.get("JAVA_HOME") or (java and os.path.dirname(os.path.dirname(os.path.realpath(java))))


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--binary", required=True)
    parser.add_argument("--java", default=default_jdk(), help="the folder of a JDK of version 25")
    parser.add_argument("--server", help="the folder of a release of Trino, 477 or newer")
    parser.add_argument("--stories", nargs="+", choices=STORIES, default=list(STORIES))
    options = parser.parse_args()
    if not options.java:
        parser.error("where is Java 25? Name its folder with --java, or set JAVA_HOME")
    server = options.server or put_together(options.java)
    with tempfile.TemporaryDirectory(prefix="lakeport-trino-") as home:
        store = Store(options.binary, home)
        try:
            lake = TrinoLake(store, home, options.java, server)
            try:
                for story in options.stories:
                    STORIES[story](lake)
            finally:
                lake.trino.stop()
        finally:
            store.stop()
    if lake.failed:
        sys.exit(f"{len(lake.failed)} checks failed")
    print("everybody read every row as Trino wrote it")


if __name__ == "__main__":
    main()
