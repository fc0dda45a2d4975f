"""`lakeport table migrate`, from a REST front of PyIceberg's SQL catalog and from another Lakeport."""

import json
import uuid

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from conftest import ACCESS_KEY, ENDPOINT, SECRET_KEY
from governance import catalog_of, keys
from harness.rest_front import SECRET, serve
from harness.store import free_port
from pyiceberg.catalog import load_catalog
from pyiceberg.catalog.sql import SqlCatalog

ROWS = pa.table({"id": [1, 2], "site": ["a b+c", "é=%"]})
CLIENT = "--source-access-key", "app", "--source-secret-key", SECRET, "--source-property", "scope=all"


@pytest.fixture
def lake(cli):
    name = f"wh-{uuid.uuid4().hex[:12]}"
    cli("table", "warehouse", "create", f"it/{name}")
    yield name
    cli("table", "warehouse", "remove", "it", name, "--purge", "--force")


@pytest.fixture
def target(lake):
    return load_catalog("new", type="rest", uri=f"{ENDPOINT}/_iceberg", warehouse=lake, credential=f"{ACCESS_KEY}:{SECRET_KEY}")


@pytest.fixture
def source(lake, tmp_path):
    files = {"s3.endpoint": ENDPOINT, "s3.access-key-id": ACCESS_KEY, "s3.secret-access-key": SECRET_KEY, "s3.region": "us-east-1",
             "py-io-impl": "pyiceberg.io.fsspec.FsspecFileIO"}
    catalog = SqlCatalog("old", uri=f"sqlite:///{tmp_path}/catalog.db", warehouse=f"s3://{lake}/old", **files)
    catalog.create_namespace("sales", {"owner": "Ada"})
    catalog.create_table("sales.orders", ROWS.schema).append(ROWS)
    return catalog


@pytest.fixture
def migrate(cli, lake, source):
    server = serve(source, "first")

    def run(*options, uri=f"http://127.0.0.1:{server.server_port}/api/", credentials=CLIENT, to=lake, code=0):
        """The items by name, and the last line."""
        done = cli.run("table", "migrate", "it", to, "--source-uri", uri, *credentials, *options, "--json")
        assert done.returncode == code and SECRET not in done.stdout + done.stderr, done.stdout + done.stderr
        lines = [json.loads(line) for line in done.stdout.splitlines()]
        return {one["name"] or ".".join(one["namespace"]): one for one in lines if "action" in one}, lines[-1]

    yield run
    server.shutdown()
    server.server_close()


@pytest.mark.ci
def test_dry_run_migration_and_repeats(s3, lake, source, target, migrate):
    source.create_namespace("sales.é u")
    source.create_namespace("unused", {"location": "s3://elsewhere/unused"})
    source.create_table("sales.empty", ROWS.schema, properties={"format-version": "1"})
    nested = source.create_table("sales.é u.by+site", ROWS.schema, properties={"comment": "kept"})
    nested.update_spec().add_identity("site").commit()
    nested.append(ROWS)
    before = keys(s3, lake)
    planned, summary = migrate("--dry-run")
    assert (summary["applied"], summary["created"], summary["registered"]) == (False, 3, 3)
    assert target.list_namespaces() == [] and keys(s3, lake) == before
    assert list(migrate("--dry-run", "--namespaces", "sales.é u")[0]) == ["sales", "sales.é u", "by+site"]
    assert list(migrate("--dry-run", "--identifiers", "sales.empty")[0]) == ["sales", "empty"]

    assert migrate()[0] == planned and "outside the warehouse" in planned["unused"]["warnings"][0]
    assert target.load_namespace_properties("sales")["owner"] == "Ada"
    for name in "sales.orders", "sales.empty", "sales.é u.by+site":
        old, new = source.load_table(name), target.load_table(name)
        assert (new.metadata_location, new.properties) == (old.metadata_location, old.properties)
        assert new.scan().to_arrow().sort_by("id") == old.scan().to_arrow().sort_by("id")
    assert migrate()[1]["unchanged"] == 6

    source.update_namespace_properties("sales", updates={"owner": "Bob", "tier": "gold"})
    for writer, action, n_rows in (source, "update", 4), (target, "skip", 6), (source, "fail", 6):
        writer.load_table("sales.orders").append(ROWS)
        assert migrate(code=9 if action == "fail" else 0)[0]["orders"]["action"] == action
        assert len(target.load_table("sales.orders").scan().to_arrow()) == n_rows
    assert {"owner": "Ada", "tier": "gold"}.items() <= target.load_namespace_properties("sales").items()


def test_an_update_does_not_overwrite_a_later_commit(lake, source, target):
    file = source.load_table("sales.orders").metadata_location
    target.create_namespace("sales")
    target.register_table("sales.orders", file).transaction().set_properties(a="b").commit_transaction()
    request = {"name": "orders", "metadata-location": file, "overwrite": True, "expected-metadata-location": file}
    assert target._session.post(f"{ENDPOINT}/_iceberg/v1/{lake}/namespaces/sales/register", json=request).status_code == 409


@pytest.mark.parametrize("kind", ["branch", "tag"])
def test_the_files_of_branches_and_tags_are_checked(s3, lake, source, target, migrate, kind):
    table = source.load_table("sales.orders")
    first, file = table.current_snapshot().snapshot_id, next(key for key in keys(s3, lake) if "/data/" in key)
    getattr(table.manage_snapshots(), f"create_{kind}")(first, "year-end").commit()
    table.overwrite(ROWS[:1])
    table.manage_snapshots().create_tag(table.current_snapshot().snapshot_id, "audit").commit()
    table.append(ROWS)
    body = s3.get_object(Bucket=lake, Key=file)["Body"].read()
    s3.delete_object(Bucket=lake, Key=file)
    failed = json.dumps(migrate(code=9)[0]["orders"])
    assert f"{kind} 'year-end'" in failed and file in failed
    s3.put_object(Bucket=lake, Key=file, Body=body)
    migrate()
    assert len(target.load_table("sales.orders").scan(snapshot_id=first).to_arrow()) == len(ROWS)


def test_one_bad_table_stops_everything(s3, lake, bucket, source, target, migrate):
    def create(name, **options):
        return source.create_table(f"sales.{name}", ROWS.schema, **options)

    create("elsewhere", location=f"s3://{bucket}/t")
    create("inner", location=create("outer").location() + "/inner")
    create("incomplete").append(ROWS)
    s3.delete_object(Bucket=lake, Key=next(key for key in keys(s3, lake) if "incomplete/data/" in key))
    adopted, file = create("adopted"), f"s3://{lake}/landing/1.parquet"
    with adopted.io.new_output(file).create() as output:
        pq.write_table(ROWS, output)
    adopted.add_files([file])
    create("taken")
    target.create_namespace("sales")
    create("inside", location=target.create_table("sales.taken", ROWS.schema).location() + "/inside")

    items, _ = migrate(code=9)
    for name, words in {"elsewhere": "not in the bucket", "inner": "sales.outer", "outer": "sales.inner", "incomplete": "copy the files",
                        "taken": "another UUID", "inside": "overlaps"}.items():
        assert words in str(items[name]["error"]), name
    assert "table location add" in items["adopted"]["warnings"][0] and len(target.list_tables("sales")) == 1
    migrate("--keep-going", code=9)
    assert [name for _, name in target.list_tables("sales")] == ["adopted", "orders", "taken"]


def test_wrong_arguments_change_nothing(target, migrate):
    for options, arguments, code, remedy in [
        ([], {"credentials": []}, 4, "--source-token"),
        ([], {"credentials": CLIENT[:4]}, 4, "scope="),
        ([], {"credentials": CLIENT[:2]}, 2, "--source-secret-key"),
        ([], {"uri": f"http://127.0.0.1:{free_port()}"}, 3, "--source-uri"),
        ([], {"uri": f"http://app:{SECRET}@127.0.0.1"}, 2, "without credentials"),
        ([], {"to": "absent"}, 5, "--upgrade-existing"),
        (["--namespaces", "sales,sale"], {}, 5, "--dry-run"),
        (["--source-property", f"tokn={SECRET}"], {}, 2, "token"),
        (["--source-type", "hive"], {}, 7, "REST"),
        (["--tables", "o.*"], {}, 7, "--identifiers"),
    ]:
        assert remedy in migrate(*options, **arguments, code=code)[1]["error"]["remedy"]
    for credentials in (["--source-token", "second"], ["--source-property", "header.Authorization=Bearer second"],
                        ["--source-property=rest.auth.basic.username=a", "--source-property=rest.auth.basic.password=b"]):
        assert migrate("--dry-run", credentials=credentials)[1]["registered"] == 1
    assert target.list_namespaces() == []


def test_tables_and_views_of_another_lakeport(own_store, cli, s3, lake, target, migrate):
    old = own_store(n_drives=1)
    old.cli("table", "warehouse", "create", f"it/{lake}")
    catalog, files = catalog_of(old, lake), old.s3()
    for namespace in "a", "a.b c":
        catalog.create_namespace(namespace)
    catalog.create_table("a.b c.t", ROWS.schema).append(ROWS)
    old.cli("table", "view", "create", f"it/{lake}/a/v", "--sql", "SELECT 1")
    credentials = ["--source-warehouse", lake, "--source-access-key", old.user, "--source-secret-key", old.password]
    there = {"uri": f"{old.endpoint}/_iceberg", "credentials": credentials}

    items, _ = migrate(**there, code=9)
    assert all("copy the files" in items[name]["error"]["remedy"] for name in "tv") and target.list_namespaces() == []
    for key in keys(files, lake):
        s3.put_object(Bucket=lake, Key=key, Body=files.get_object(Bucket=lake, Key=key)["Body"].read())
    assert migrate("--source-property", "rest.sigv4-enabled=true", **there)[1]["registered"] == 2
    assert migrate(**there)[1]["unchanged"] == 4
    view = "table", "view", "show", f"it/{lake}/a/v"
    assert cli.json(*view) == old.cli_json(*view)
    old.close()
    assert target.load_table("a.b c.t").scan().to_arrow() == ROWS and target.list_views("a") == [("a", "v")]


def test_a_source_that_lists_nothing_is_no_success(source, migrate):
    source.drop_table("sales.orders")
    source.drop_namespace("sales")
    assert "no namespaces" in migrate(code=5)[1]["error"]["message"]


def test_the_export_of_a_sql_catalog_as_the_source(cli, lake, source, target, tmp_path):
    export, table = tmp_path / "tables.txt", source.load_table("sales.orders")

    def run(*lines, code=0):
        export.write_text("\n".join(lines))
        done = cli.run("table", "migrate", f"it/{lake}", "--catalog-export", str(export), "--json")
        assert done.returncode == code, done.stdout + done.stderr
        return done.stdout

    assert "line 1" in run("orders", code=1)
    assert "copy the files" in run(f"sales.orders|{table.metadata_location}", f"sales.lost|s3://{lake}/lost/1.metadata.json", code=9)
    assert target.list_namespaces() == []
    for n_rows in 2, 4:
        run(f"sales.orders|{table.metadata_location}")
        assert len(target.load_table("sales.orders").scan().to_arrow()) == n_rows
        table.append(ROWS)
