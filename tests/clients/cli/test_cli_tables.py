"""`lakeport table …` as a user types it: warehouses, namespaces, tables and views, what engines need to
work with them, and tables made of files."""

import datetime
import gzip
import json
import uuid
from decimal import Decimal

import delta_sharing
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from deltalake import DeltaTable, write_deltalake

from harness import duck
from conftest import ACCESS_KEY, ENDPOINT

SCHEMA = json.dumps({"type": "struct", "fields": [
    {"id": 1, "name": "id", "type": "long", "required": True},
    {"id": 2, "name": "name", "type": "string", "required": False},
]})
HALF_PAST = datetime.datetime(2026, 2, 13, 10, 30, 0, 250_000, tzinfo=datetime.timezone.utc)


def fails(cli, code, *args):
    """The command is refused with this exit code, and says so on stderr."""
    done = cli.run(*args)
    assert done.returncode == code, (args, done.returncode, done.stdout, done.stderr)
    assert "error: " in done.stderr and done.stdout == "", done
    return done.stderr


@pytest.fixture
def namespace(cli, warehouse):
    """Its path, its name, and how DuckDB names it."""
    name = f"n{uuid.uuid4().hex[:8]}"
    cli("table", "namespace", "create", f"it/{warehouse}/{name}")
    return f"it/{warehouse}/{name}", name, f"{warehouse.replace('-', '_')}.{name}"


@pytest.fixture
def catalog(cli, warehouse):
    """PyIceberg, by what `table config` prints."""
    script = {}
    exec(cli("table", "config", f"it/{warehouse}", "--pyiceberg"), script)
    return script["catalog"]


@pytest.fixture
def db(cli, warehouse):
    """DuckDB, by what `table config` prints, but for where its extensions come from."""
    connection = duck.connect()
    lines = cli("table", "config", "it", warehouse, "--duckdb").splitlines()
    for line in lines:
        if not line.startswith(("INSTALL ", "LOAD ")):
            connection.execute(line)
    yield connection
    connection.close()


@pytest.mark.ci
def test_life_of_a_warehouse(cli, bucket):
    name = f"wh-{uuid.uuid4().hex[:12]}"
    assert cli("table", "warehouse", "create", "it", name) == f"Warehouse '{name}' created.\n"
    fails(cli, 6, "table", "warehouse", "create", f"it/{name}")
    assert "already exists" in cli("table", "warehouse", "create", f"it/{name}", "--ignore-existing")
    info = cli("table", "warehouse", "info", f"it/{name}")
    assert f"Warehouse: {name}\n" in info and f"Location: s3://{name}\n" in info
    assert name in [line["name"] for line in cli.json("table", "warehouse", "list", "it")]
    cli("table", "namespace", "create", f"it/{name}/n")
    fails(cli, 6, "table", "warehouse", "remove", f"it/{name}")
    cli("table", "namespace", "remove", f"it/{name}/n")
    (removed,) = cli.json("table", "warehouse", "remove", "it", name, "--purge")
    assert removed["status"] == "success" and removed["bucketRemoved"]
    fails(cli, 5, "table", "warehouse", "info", f"it/{name}")
    # A bucket that was there before, and stays.
    assert "fix: --upgrade-existing" in fails(cli, 6, "table", "warehouse", "create", f"it/{bucket}")
    cli("table", "warehouse", "create", f"it/{bucket}", "--upgrade-existing")
    assert "its bucket stays" in cli("table", "warehouse", "remove", f"it/{bucket}")


def test_a_warehouse_goes_with_tables_that_are_shared(cli, tmp_path):
    name, share = f"wh-{uuid.uuid4().hex[:12]}", f"s{uuid.uuid4().hex[:8]}"
    cli("table", "warehouse", "create", f"it/{name}")
    cli("table", "namespace", "create", f"it/{name}/n")
    (tmp_path / "a.csv").write_text("id\n1\n")
    cli("table", "import", str(tmp_path / "a.csv"), f"it/{name}/n/t")
    cli("table", "share", "create", f"it/{share}", "s", f"shown:uniform:{name}:n:t")
    done = cli.run("table", "warehouse", "remove", f"it/{name}", "--purge", "--force")
    assert done.returncode == 0 and f"{share} (as s.shown)" in done.stderr, done
    cli("table", "share", "remove", f"it/{share}")


@pytest.mark.ci
def test_life_of_a_namespace(cli, warehouse):
    name = f"n{uuid.uuid4().hex[:8]}"
    path = f"it/{warehouse}/{name}"
    cli("table", "namespace", "create", path, "--attr", "owner=Ada", "-a", "query=a=b")
    fails(cli, 6, "table", "namespace", "create", "it", warehouse, name)
    cli("table", "namespace", "create", "it", warehouse, name, "-p")
    cli("table", "namespace", "create", f"{path}/inner")
    assert cli.json("table", "namespace", "list", path)[0]["namespace"] == [name, "inner"]
    assert f"{name}.inner" in cli("table", "namespace", "ls", "it", warehouse, name)
    assert [name] in [line["namespace"] for line in cli.json("table", "namespace", "list", f"it/{warehouse}")]
    cli("table", "namespace", "update", path, "--set", "owner=Eve", "--remove", "query")
    (info,) = cli.json("table", "namespace", "info", path)
    assert info["properties"].pop("location").startswith(f"s3://{warehouse}/")
    assert info["properties"] == {"owner": "Eve"}
    fails(cli, 2, "table", "namespace", "update", path)
    fails(cli, 6, "table", "namespace", "remove", path)
    cli("table", "namespace", "delete", "it", warehouse, f"{name}.inner")
    cli("table", "namespace", "remove", path)
    fails(cli, 5, "table", "namespace", "info", path)


def test_life_of_a_table(cli, namespace, warehouse):
    path, name, _ = namespace
    assert cli("table", "create", f"{path}/t", "--schema", SCHEMA, "--attr", "owner=Ada") == f"Table '{name}.t' created.\n"
    fails(cli, 6, "table", "create", f"{path}/t", "--schema", SCHEMA)
    cli("table", "create", "it", warehouse, name, "t", "--schema", SCHEMA, "-p")
    fails(cli, 2, "table", "create", f"{path}/u", "--schema", "{")
    fails(cli, 2, "table", "create", f"{path}/u", "--schema", '{"type": "long"}')
    fails(cli, 5, "table", "create", f"it/{warehouse}/nowhere/t", "--schema", SCHEMA)
    shown = cli("table", "show", f"{path}/t")
    assert f"Table: {name}.t\n" in shown and "Rows: none yet\n" in shown and "  owner: Ada\n" in shown, shown
    assert "  id    long    required\n" in shown and "  name  string\n" in shown, shown
    assert cli.json("table", "list", path)[0]["name"] == "t"
    cli("table", "rename", f"{path}/t", "u")
    cli("table", "namespace", "create", f"{path}/inner")
    cli("table", "rename", "it", warehouse, name, "u", "v", "--to-namespace", f"{name}.inner")
    assert [line["namespace"] for line in cli.json("table", "ls", f"{path}/inner")] == [[name, "inner"]]

    (table,) = cli.json("table", "show", f"{path}/inner/v")
    assert "its files stay" in cli("table", "remove", f"{path}/inner/v")
    fails(cli, 5, "table", "show", f"{path}/inner/v")
    cli("table", "register", f"{path}/back", "--metadata-location", table["metadata-location"])
    (back,) = cli.json("table", "show", f"{path}/back")
    assert back["metadata"]["table-uuid"] == table["metadata"]["table-uuid"]
    # Nobody is there to say yes.
    assert "--yes" in fails(cli, 2, "table", "remove", f"{path}/back", "--purge")
    cli("table", "remove", f"{path}/back", "--purge", "--force")
    assert cli("table", "list", path) == ""


@pytest.mark.ci
def test_life_of_a_view(cli, namespace, db):
    path, name, sql = namespace
    db.execute(f"CREATE TABLE {sql}.t AS SELECT 7 AS id")
    cli("table", "view", "create", f"{path}/v", "--sql", "spark:SELECT id FROM t", "--sql", "SELECT id FROM t",
        "--schema", SCHEMA)
    fails(cli, 6, "table", "view", "create", f"{path}/v", "--sql", "SELECT 1")
    assert cli("table", "view", "exists", f"{path}/v") == f"View '{name}.v' exists.\n"
    shown = cli("table", "view", "show", f"{path}/v")
    assert "Query for spark:\n  SELECT id FROM t\nQuery for generic:\n" in shown, shown
    assert [line["name"] for line in cli.json("table", "view", "list", path)] == ["v"]
    cli("table", "view", "drop", f"{path}/v")
    fails(cli, 5, "table", "view", "exists", f"{path}/v")


def test_errors_say_what_to_do(cli, warehouse):
    for args, code, remedy in [
        (("table", "list", "it/nowhere/n"), 5, "table warehouse list"),
        (("table", "list", f"it/{warehouse}/nowhere"), 5, "table namespace create"),
        (("table", "warehouse", "create", f"it/{warehouse}"), 6, "--ignore-existing"),
        (("table", "optimize", f"it/{warehouse}/n/t"), 5, "table maintenance run"),
        (("table", "warehouse", "tag", "set", f"it/{warehouse}", "k=v"), 7, "table --help"),
        (("table", "show", f"it/{warehouse}"), 2, "ALIAS/WAREHOUSE/NAMESPACE/TABLE"),
        (("table", "show", "nowhere/w/n/t"), 5, "alias set"),
        (("table", "tag", "set", f"it/{warehouse}", "k=v"), 7, "table --help"),
    ]:
        assert remedy in fails(cli, code, *args), args
        (line,) = cli.run(*args, "--json").stdout.splitlines()
        assert json.loads(line)["error"]["exitCode"] == code


@pytest.mark.ci
def test_what_engines_need(cli, warehouse, namespace, catalog, db):
    """One engine reads what another one has written, each with what is printed for it."""
    _, name, sql = namespace
    rows = pa.table({"id": [1, 2, 3]})
    catalog.create_table(f"{name}.t", rows.schema).append(rows)
    assert db.execute(f"SELECT sum(id) FROM {sql}.t").fetchone() == (6,)
    quoted = warehouse.replace("-", "_")
    spark = cli("table", "config", f"it/{warehouse}", "--spark")
    for line in (f"spark.sql.catalog.{quoted} org.apache.iceberg.spark.SparkCatalog",
                 f"spark.sql.catalog.{quoted}.uri {ENDPOINT}/_iceberg", f"spark.sql.catalog.{quoted}.warehouse {warehouse}"):
        assert line in spark.splitlines(), spark
    trino = cli("table", "config", f"it/{warehouse}", "--trino")
    for line in ("connector.name=iceberg", f"iceberg.rest-catalog.warehouse={warehouse}", f"s3.aws-access-key={ACCESS_KEY}"):
        assert line in trino.splitlines(), trino
    (as_json,) = cli.json("table", "config", f"it/{warehouse}", "--spark")
    assert as_json["config"] == spark.rstrip("\n")
    fails(cli, 5, "table", "config", "it/nowhere", "--spark")


def test_maintenance(cli, warehouse, namespace):
    path, *_ = namespace
    job = "icebergSnapshotManagement"
    cli("table", "create", f"{path}/t", "--schema", SCHEMA)
    of_type = ("--type", job)

    def now(*words):
        (line,) = cli.json("table", "maintenance", "info", *words, *of_type)
        return line["jobStatus"], line["settings"]["maxSnapshotAgeHours"], line["settings"]["minSnapshotsToKeep"]

    cli("table", "warehouse", "maintenance", "set", "it", warehouse, *of_type, "--max-age-hours", "72")
    assert now(f"{path}/t") == ("enabled", 72, 1)
    cli("table", "maintenance", "update", f"{path}/t", *of_type, "--min-snapshots", "5")
    assert "enabled (warehouse)" in cli("table", "maintenance", "get", f"{path}/t", *of_type)
    cli("table", "maintenance", "update", f"{path}/t", *of_type, "--status", "disabled")
    assert now(f"{path}/t") == ("disabled", 72, 5)
    assert now("it", warehouse) == ("enabled", 72, 1)
    text = cli("table", "maintenance", "get", f"{path}/t")
    assert "disabled (table)" in text and "maxSnapshotAgeHours 72 (warehouse)" in text, text
    (status,) = cli.json("table", "maintenance", "status", f"{path}/t", *of_type)
    assert status["jobStatus"] == "Disabled"
    cli("table", "maintenance", "remove", f"{path}/t", *of_type)
    assert now(f"{path}/t") == ("enabled", 72, 1)
    fails(cli, 2, "table", "maintenance", "set", f"{path}/t", *of_type, "--unreferenced-days", "3")
    cli("table", "warehouse", "maintenance", "remove", "it", warehouse, *of_type)
    assert now("it", warehouse)[0] == "disabled"


def test_compaction(cli, namespace, catalog):
    path, name, _ = namespace
    of_type = (f"{path}/t", "--type", "icebergCompaction")
    rows = pa.table({"id": [1, 2, 3]})
    table = catalog.create_table(f"{name}.t", rows.schema)
    for _ in range(3):
        table.append(rows)
    cli("table", "maintenance", "set", *of_type, "--target-file-size-mb", "64")
    (line,) = cli.json("table", "maintenance", "info", *of_type)
    assert (line["jobStatus"], line["settings"]["targetFileSizeMB"]) == ("enabled", 64)
    fails(cli, 2, "table", "maintenance", "set", *of_type, "--target-file-size-mb", "63")
    done = cli("table", "maintenance", "run", *of_type)
    assert done.startswith(f"Table '{name}.t': icebergCompaction is done: 3 files (") and " became 1 (" in done, done
    assert catalog.load_table(f"{name}.t").inspect.files().num_rows == 1
    (status,) = cli.json("table", "maintenance", "status", *of_type)
    assert status["jobStatus"] == "Successful"
    assert (status["lastRun"]["files"], status["lastRun"]["newFiles"]) == (3, 1)
    (again,) = cli.json("table", "maintenance", "run", *of_type)
    assert again["lastRun"]["files"] == 0


def test_failures_of_many_tables(cli, warehouse, namespace, catalog):
    path, name, _ = namespace
    cli("table", "create", f"{path}/good", "--schema", SCHEMA)
    rows = pa.table({"id": [1]})
    old = catalog.create_table(f"{name}.old", rows.schema)
    old.append(rows)
    manifest_list = old.current_snapshot().manifest_list
    with old.io.new_output(manifest_list).create(overwrite=True) as out:
        out.write(b"damaged")
    assert cli.json("table", "maintenance", "status", path) == []
    assert manifest_list in fails(cli, 1, "table", "maintenance", "run", f"{path}/old", "--type", "icebergCompaction")
    for words in ((path,), ("it", warehouse)):
        found = cli.json("table", "maintenance", "status", *words)
        (failed,) = [line for line in found if line["namespace"] == [name]]
        assert (failed["name"], failed["type"], failed["jobStatus"]) == ("old", "icebergCompaction", "Failed")


def test_files_that_are_needed_elsewhere(cli, namespace):
    path, *_ = namespace
    cli("table", "create", f"{path}/kept", "--schema", SCHEMA, "--attr", "gc.enabled=false")
    (removed,) = cli.json("table", "remove", f"{path}/kept", "--purge", "--force")
    assert (removed["purged"], removed["filesKept"]) == (False, "the table says gc.enabled=false")


def rows_of_all_kinds(start, stop):
    numbers = range(start, stop)
    return pa.table({
        "id": pa.array(numbers, pa.int64()),
        "small": pa.array([n % 100 for n in numbers], pa.int16()),
        "name": [None if n % 7 == 0 else f"näme {n}" for n in numbers],
        "price": pa.array([Decimal(n) / 100 for n in numbers], pa.decimal128(12, 2)),
        "day": [datetime.date(2026, 1, 1) + datetime.timedelta(n) for n in numbers],
        "seen": pa.array([HALF_PAST + datetime.timedelta(seconds=n) for n in numbers], pa.timestamp("us", "UTC")),
        "tags": [[str(n), None] if n % 3 else None for n in numbers],
        "place": [{"x": float(n), "who": {"name": f"w{n}"}} for n in numbers],
        "counts": pa.array([[("a", n)] for n in numbers], pa.map_(pa.string(), pa.int32())),
    })


@pytest.fixture
def parquet_files(tmp_path):
    """Two files with row groups that readers can skip."""
    files = []
    for at, start in enumerate((0, 1_000)):
        files.append(str(tmp_path / f"part{at}.parquet"))
        pq.write_table(rows_of_all_kinds(start, start + 1_000), files[-1], row_group_size=300)
    return files


def same_rows(found, expected):
    """Types may be wider or have other sizes of offsets: what counts is what users see."""
    found = found.select(expected.column_names).sort_by("id")
    assert found.num_rows == expected.num_rows
    for name in expected.column_names:
        assert found[name].to_pylist() == expected[name].to_pylist(), name


def test_import_into_iceberg(cli, namespace, catalog, db, parquet_files):
    path, name, sql = namespace
    (made,) = cli.json("table", "import", *parquet_files, f"{path}/t")
    assert (made["status"], made["rows"], made["files"]) == ("success", 2_000, 2)
    table = catalog.load_table(f"{name}.t")
    same_rows(table.scan().to_arrow(), rows_of_all_kinds(0, 2_000))
    assert len(list(table.scan(row_filter="id >= 1500").plan_files())) == 1
    query = f"SELECT count(*), sum(price), min(name), max(seen), count_if(place.who.name = 'w7') FROM {sql}.t"
    total, price, least, last, one = db.execute(query).fetchone()
    assert (total, price, least, one) == (2_000, Decimal("19990.00"), "näme 1", 1)
    assert last == HALF_PAST + datetime.timedelta(seconds=1_999)
    assert db.execute(f"SELECT id FROM {sql}.t WHERE day = DATE '2026-01-03'").fetchall() == [(2,)]
    assert db.execute(f"SELECT count(*) FROM {sql}.t WHERE place.x < 10").fetchone() == (10,)
    shown = cli("table", "show", f"{path}/t")
    assert "Rows: 2000 in 2 files" in shown and "struct<who: struct<name: string>, x: double>" in shown, shown
    # It is a table like any other one.
    table.append(rows_of_all_kinds(2_000, 2_001))
    table.delete("id < 10")
    assert db.execute(f"SELECT count(*) FROM {sql}.t").fetchone() == (1_991,)
    assert "already" in fails(cli, 6, "table", "import", parquet_files[0], f"{path}/t")


def test_import_into_delta(cli, bucket, storage_options, shared, parquet_files):
    made = cli("table", "import", *parquet_files, f"it/{bucket}/hr/t", "--format", "delta")
    assert made.startswith(f"Table 'it/{bucket}/hr/t' created: 2000 rows in 2 files"), made
    table = DeltaTable(f"s3://{bucket}/hr/t", storage_options=storage_options)
    expected = rows_of_all_kinds(0, 2_000)
    same_rows(table.to_pyarrow_table(), expected)
    few = table.to_pyarrow_table(filters=[("seen", ">", HALF_PAST + datetime.timedelta(seconds=1_980))])
    assert sorted(few["id"].to_pylist()) == list(range(1_981, 2_000))
    frame = delta_sharing.load_as_pandas(shared(f"t:delta:{bucket}:hr/t").table("t"))
    assert sorted(frame["id"]) == list(range(2_000)) and frame["name"].isna().sum() == 286
    fails(cli, 6, "table", "import", parquet_files[0], f"it/{bucket}/hr/t", "--format", "delta")


def test_import_csv(cli, namespace, catalog, bucket, storage_options, tmp_path):
    (tmp_path / "a.csv").write_text(
        'id,zip,price,seen,note\n1,01234,1.5,2026-02-13T10:30:00.25Z,"a, b"\n2,99999,2,2026-02-13 00:00Z,\n')
    (tmp_path / "b.csv").write_text("note,id,zip,price,seen\nx,3,00001,,2026-02-13 12:30:00.25+02:00\n")
    files = [str(tmp_path / name) for name in ("a.csv", "b.csv")]
    path, name, _ = namespace
    midnight = datetime.datetime(2026, 2, 13, tzinfo=datetime.timezone.utc)
    expected = pa.table({
        "id": [1, 2, 3], "zip": ["01234", "99999", "00001"], "price": [1.5, 2.0, None],
        "seen": [HALF_PAST, midnight, HALF_PAST], "note": ["a, b", None, "x"],
    })
    cli("table", "import", *files, f"{path}/t")
    same_rows(catalog.load_table(f"{name}.t").scan().to_arrow(), expected)
    cli("table", "import", *files, f"it/{bucket}/t", "--format", "delta")
    same_rows(DeltaTable(f"s3://{bucket}/t", storage_options=storage_options).to_pyarrow_table(), expected)
    (tmp_path / "c.csv").write_text("id;name\n1;a;b\n")
    for how in ((), ("--delimiter", ";")):
        assert "';'" in fails(cli, 1, "table", "import", str(tmp_path / "c.csv"), f"{path}/u", *how)
    assert [line["name"] for line in cli.json("table", "list", path)] == ["t"]


def test_csv_as_spreadsheets_and_banks_write_it(cli, warehouse, namespace, catalog, tmp_path):
    """Semicolons gave a table of one column, and amounts lost their digits."""
    path, name, _ = namespace
    amount = Decimal("999999999999999999.99")
    text = f"\ufeffid;amount;zip\r\n1;{amount};01234\r\n2;0.5;\r\n"
    (tmp_path / "a.csv.gz").write_bytes(gzip.compress(text.encode()))
    done = cli.run("table", "import", "it", warehouse, name, "t", str(tmp_path / "a.csv.gz"))
    assert done.returncode == 0 and "delimiter ';'" in done.stderr, done
    found = catalog.load_table(f"{name}.t").scan().to_arrow().sort_by("id")
    assert found.to_pydict() == {"id": [1, 2], "amount": [amount, Decimal("0.50")], "zip": ["01234", None]}

    given = ("--type", "amount=decimal(38,4)", "--type", "zip=int", "--type", "id=string")
    cli("table", "import", str(tmp_path / "a.csv.gz"), f"{path}/given", *given)
    found = catalog.load_table(f"{name}.given").scan().to_arrow().sort_by("id")
    assert found.to_pydict() == {"id": ["1", "2"], "amount": [amount, Decimal("0.5")], "zip": [1234, None]}
    for wrong, code, said in (("amount=decimal(20,1)", 1, "'amount'"), ("prize=double", 2, "'prize'"), ("id=number", 2, "timestamptz")):
        assert said in fails(cli, code, "table", "import", str(tmp_path / "a.csv.gz"), f"{path}/u", "--type", wrong)


def test_files_that_are_not_there(cli, namespace, tmp_path):
    path, *_ = namespace
    said = fails(cli, 1, "table", "import", str(tmp_path / "gone.csv"), f"{path}/t")
    assert "gone.csv" in said and "(LocalFile)" in said and "name" in said, said


def test_types_that_tables_do_not_have(cli, namespace, catalog, tmp_path):
    """They are written anew where nothing is lost, and refused by name where they can't be."""
    path, name, _ = namespace
    moments = [HALF_PAST, None]
    old = pa.table({
        "id": pa.array([1, 2], pa.uint32()),
        "seen": pa.array(moments, pa.timestamp("ns", "UTC")),
        "big": pa.array([2**64 - 1, 0], pa.uint64()),
    })
    pq.write_table(old, tmp_path / "old.parquet")
    cli("table", "import", str(tmp_path / "old.parquet"), f"{path}/old")
    found = catalog.load_table(f"{name}.old").scan().to_arrow().sort_by("id")
    assert found["seen"].to_pylist() == moments and found["big"].to_pylist() == [2**64 - 1, 0]
    long = pa.table({"id": [1], "long": pa.array([Decimal(7)], pa.decimal256(50, 2))})
    pq.write_table(long, tmp_path / "long.parquet")
    assert "'long'" in fails(cli, 1, "table", "import", str(tmp_path / "long.parquet"), f"{path}/long")
    fails(cli, 5, "table", "show", f"{path}/long")


def test_types_that_only_iceberg_has(cli, namespace, bucket, catalog, db, tmp_path):
    path, name, sql = namespace
    key, half_past = uuid.uuid4(), datetime.time(7, 30)
    file = str(tmp_path / "a.parquet")
    # The second column is written anew, and what a UUID is must outlive that.
    columns = f"'{key}'::UUID AS key, TIMESTAMP_NS '2026-01-02 03:04:05' AS at, TIME '07:30:00' AS daily"
    db.execute(f"COPY (SELECT {columns}) TO '{file}' (FORMAT parquet)")
    cli("table", "import", file, f"{path}/t")
    (tmp_path / "a.csv").write_text(f"key,daily\n{key},07:30\n")
    cli("table", "import", str(tmp_path / "a.csv"), f"{path}/u", "--type", "key=uuid", "--type", "daily=time")
    for table in ("t", "u"):
        shown = cli("table", "show", f"{path}/{table}")
        assert "  uuid" in shown and "  time" in shown, shown
        assert db.execute(f"SELECT key, daily FROM {sql}.{table}").fetchone() == (key, half_past)
        (row,) = catalog.load_table(f"{name}.{table}").scan().to_arrow().to_pylist()
        assert uuid.UUID(bytes=getattr(row["key"], "bytes", row["key"])) == key and row["daily"] == half_past
    assert "Iceberg" in fails(cli, 2, "table", "import", file, f"it/{bucket}/t", "--format", "delta")


@pytest.mark.parametrize("form, how", [
    ("millisecond timestamps", {}),
    ("INT96 timestamps", {"use_deprecated_int96_timestamps": True}),
])
def test_times_that_are_stored_otherwise(cli, namespace, catalog, db, bucket, s3, storage_options, tmp_path, form, how):
    """Spark takes milliseconds for microseconds, and times of 96 bits that are far away became others."""
    path, name, sql = namespace
    never, times = datetime.datetime(9999, 12, 30, tzinfo=datetime.timezone.utc), pa.timestamp("ms", "UTC")
    rows = pa.table({"id": [1, 2], "seen": pa.array([HALF_PAST, None], times), "ends": pa.array([[never], []], pa.list_(times))})
    file = str(tmp_path / "a.parquet")
    pq.write_table(rows, file, **how)

    def import_into(*table):
        done = cli.run("table", "import", file, *table)
        assert done.returncode == 0 and f"column 'seen' uses {form}" in done.stderr, done

    def in_microseconds(stored):
        columns = str(pq.ParquetFile(stored).schema)
        return columns.count("microseconds") == 2 and "milliseconds" not in columns and "int96" not in columns

    import_into(f"{path}/t")
    table = catalog.load_table(f"{name}.t")
    same_rows(table.scan().to_arrow(), rows)
    assert db.execute(f"SELECT seen, ends FROM {sql}.t ORDER BY id").fetchall() == [(HALF_PAST, [never]), (None, [])]
    (task,) = table.scan().plan_files()
    assert in_microseconds(table.io.new_input(task.file.file_path).open())

    import_into(f"it/{bucket}/t", "--format", "delta")
    table = DeltaTable(f"s3://{bucket}/t", storage_options=storage_options)
    same_rows(table.to_pyarrow_table(), rows)
    (uri,) = table.file_uris()
    stored = s3.get_object(Bucket=bucket, Key=uri.removeprefix(f"s3://{bucket}/"))["Body"].read()
    assert in_microseconds(pa.BufferReader(stored))


def test_ids_of_another_table(cli, namespace, catalog, db, tmp_path):
    """Files keep those of the table that their rows came from, and readers of Iceberg would take one column for another."""
    path, name, sql = namespace
    fields = [pa.field(column, pa.string(), metadata={"PARQUET:field_id": str(at)}) for column, at in (("a", 2), ("b", 1))]
    rows = pa.table([["in a"], ["in b"]], schema=pa.schema(fields))
    write_deltalake(tmp_path / "other", rows)
    (file,) = (tmp_path / "other").glob("*.parquet")
    assert pq.read_schema(file).field("a").metadata[b"PARQUET:field_id"] == b"2"
    done = cli.run("table", "import", str(file), f"{path}/t")
    assert done.returncode == 0 and "Rewriting" not in done.stderr, done
    assert catalog.load_table(f"{name}.t").scan().to_arrow().to_pylist() == [{"a": "in a", "b": "in b"}]
    assert db.execute(f"SELECT a, b FROM {sql}.t").fetchall() == [("in a", "in b")]


def test_files_that_do_not_fit(cli, namespace, tmp_path):
    path, *_ = namespace
    pq.write_table(pa.table({"id": [1]}), tmp_path / "a.parquet")
    pq.write_table(pa.table({"id": ["1"]}), tmp_path / "b.parquet")
    (tmp_path / "c.parquet").write_text("PAR1 and no more")
    both = [str(tmp_path / name) for name in ("a.parquet", "b.parquet")]
    said = fails(cli, 1, "table", "import", *both, f"{path}/t")
    assert "b.parquet" in said and "'id'" in said
    fails(cli, 1, "table", "import", str(tmp_path / "c.parquet"), f"{path}/t")
    fails(cli, 5, "table", "import", both[0], f"{path}/nowhere/t")
    fails(cli, 2, "table", "import", both[0])
    assert cli("table", "list", path) == ""
