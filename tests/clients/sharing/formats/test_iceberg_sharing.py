"""Shared Iceberg tables, read by Iceberg's own clients with nothing but a recipient's profile."""

import json
import shlex
import time
import uuid

import boto3
import delta_sharing
import duckdb
import pyarrow as pa
import pytest
import requests
from botocore.exceptions import ClientError
from deltalake import write_deltalake
from pyiceberg.catalog import load_catalog
from pyiceberg.exceptions import NoSuchTableError

from harness import duck
from conftest import ACCESS_KEY, ENDPOINT, SECRET_KEY

URI = f"{ENDPOINT}/_iceberg"
ROWS = pa.table({"id": pa.array([1, 2, 3], pa.int64()), "name": ["a", "b", "c"]})


@pytest.fixture(scope="module")
def lake(warehouse):
    """A warehouse with the tables `n.customers`, which is shared, and `n.secrets`, which is not."""
    catalog = load_catalog("lake", type="rest", uri=URI, warehouse=warehouse, credential=f"{ACCESS_KEY}:{SECRET_KEY}")
    catalog.create_namespace("n")
    for table in ("customers", "secrets"):
        made = catalog.create_table(f"n.{table}", ROWS.schema, properties={"owner": "ada"})
        made.append(ROWS)
        made.append(pa.table({"id": [4], "name": ["d"]}))
        made.delete("id = 2")
    return warehouse, catalog


@pytest.fixture
def profile(shared, lake, bucket, storage_options):
    """Of a share with an Iceberg table and a Delta table."""
    write_deltalake(f"s3://{bucket}/orders", ROWS, storage_options=storage_options)
    return shared(f"customers:uniform:{lake[0]}:n:customers", f"orders:delta:{bucket}:orders", history=True)


@pytest.fixture
def catalog(profile):
    return load_catalog("shared", type="rest", uri=endpoint(profile), warehouse=profile.share, token=profile.token)


def endpoint(profile):
    return json.loads(profile.path.read_text())["icebergEndpoint"]


def ids(table, **scan):
    return sorted(table.scan(**scan).to_arrow()["id"].to_pylist())


@pytest.mark.ci
def test_pyiceberg(catalog):
    assert catalog.list_namespaces() == [("s",)]
    assert catalog.list_tables("s") == [("s", "customers"), ("s", "orders")]
    table = catalog.load_table("s.customers")
    assert ids(table) == [1, 3, 4]
    assert ids(table, row_filter="id > 2") == [3, 4]
    assert ids(table, snapshot_id=table.history()[0].snapshot_id) == [1, 2, 3]
    assert "owner" not in table.properties
    assert catalog.table_exists("s.customers") and not catalog.table_exists("s.secrets")
    with pytest.raises(NoSuchTableError):
        catalog.load_table("s.secrets")


def test_what_is_committed_is_seen(catalog, lake):
    table = catalog.load_table("s.customers")
    lake[1].load_table("n.customers").append(pa.table({"id": [9], "name": ["z"]}))
    assert 9 in ids(table.refresh())
    lake[1].load_table("n.customers").delete("id = 9")
    assert 9 not in ids(table.refresh())


def test_duckdb(profile):
    connection = duck.connect()
    connection.execute(f"""ATTACH '{profile.share}' AS shared
                           (TYPE iceberg, ENDPOINT '{endpoint(profile)}', TOKEN '{profile.token}')""")
    assert connection.execute("SELECT id, name FROM shared.s.customers ORDER BY id").fetchall() == [
        (1, "a"), (3, "c"), (4, "d")]
    tables = "SELECT table_schema, table_name FROM information_schema.tables WHERE table_catalog = 'shared'"
    assert sorted(connection.execute(tables).fetchall()) == [("s", "customers"), ("s", "orders")]
    with pytest.raises(duckdb.Error):
        connection.execute("INSERT INTO shared.s.customers VALUES (5, 'e')")
    connection.close()


def test_changes_are_refused(profile):
    tables = f"{endpoint(profile)}/v1/shares/{profile.share}/namespaces/s/tables"
    for method, path in (("POST", tables), ("POST", f"{tables}/customers"), ("DELETE", f"{tables}/customers")):
        refused = requests.request(method, path, json={}, headers=profile.headers(), timeout=30)
        assert (refused.status_code, refused.json()["error"]["type"]) == (403, "ForbiddenException")


def test_credentials_read_the_files_of_the_table(catalog, lake, cli, profile):
    table = catalog.load_table("s.customers")
    config = table.config
    s3 = boto3.client("s3", endpoint_url=config["s3.endpoint"], region_name=config["client.region"],
                      aws_access_key_id=config["s3.access-key-id"],
                      aws_secret_access_key=config["s3.secret-access-key"],
                      aws_session_token=config["s3.session-token"])

    def read(url):
        bucket, key = url.removeprefix("s3://").split("/", 1)
        try:
            return bool(s3.get_object(Bucket=bucket, Key=key)["Body"].read())
        except ClientError as error:
            return error.response["Error"]["Code"]

    (file, *_) = [task.file.file_path for task in table.scan().plan_files()]
    assert read(file) is True
    # Everything that the table ever was, and who wrote it.
    assert read(lake[1].load_table("n.customers").metadata_location) == "AccessDenied"
    (secret, *_) = [task.file.file_path for task in lake[1].load_table("n.secrets").scan().plan_files()]
    assert read(secret) == "AccessDenied"
    with pytest.raises(ClientError):
        s3.list_objects_v2(Bucket=lake[0])
    with pytest.raises(ClientError):
        s3.put_object(Bucket=lake[0], Key=file.removeprefix(f"s3://{lake[0]}/"), Body=b"x")

    cli("table", "share", "token", "remove", "it", profile.token_id)
    removed = time.monotonic()
    while read(file) is True:
        assert time.monotonic() - removed < 1.0, "credentials outlived their token by a second"
    assert read(file) == "InvalidToken"


def test_a_table_is_shared_and_not_its_name(lake, shared, cli):
    """Shares once published whatever was made under the name of a table that had been renamed or dropped."""
    warehouse, owner = lake
    path = f"it/{warehouse}/n"
    owner.create_table("n.staff", ROWS.schema).append(ROWS)
    profile = shared(f"staff:uniform:{warehouse}:n:staff", history=True)
    catalog = load_catalog("shared", type="rest", uri=endpoint(profile), warehouse=profile.share, token=profile.token)
    read = lambda: delta_sharing.load_as_pandas(profile.table("staff")).to_dict("list")
    before = read()

    renamed = cli.run("table", "rename", f"{path}/staff", "former")
    assert renamed.returncode == 0 and f"{profile.share} (as s.staff)" in renamed.stderr, renamed
    owner.create_table("n.staff", pa.schema([("salary", pa.int64())])).append(pa.table({"salary": [90_000]}))
    assert read() == before and ids(catalog.load_table("s.staff")) == [1, 2, 3]

    removed = cli.run("table", "remove", f"{path}/former", "--purge", "--force")
    assert removed.returncode == 0 and f"{profile.share} (as s.staff)" in removed.stderr, removed
    url = profile.url(f"shares/{profile.share}/schemas/s/tables/staff/metadata")
    gone = requests.get(url, headers=profile.headers(), timeout=30)
    assert gone.status_code == 404 and "was removed" in gone.json()["message"], gone.text
    with pytest.raises(NoSuchTableError, match="was removed"):
        catalog.load_table("s.staff")

    # The owner is told what to type.
    assert profile.share in cli.run("table", "share", "list", "it").stderr
    info = cli.run("table", "share", "info", f"it/{profile.share}")
    assert "Removed: " in info.stdout, info
    (command,) = [line for line in info.stderr.splitlines() if "share update" in line]
    cli(*shlex.split(command)[1:])
    assert "Removed: " not in cli("table", "share", "info", f"it/{profile.share}")
    assert read() == {"salary": [90_000]}


def test_shares_are_not_told_to_everybody(lake, shared, cli):
    warehouse, owner = lake
    owner.create_table("n.quiet", ROWS.schema)
    profile = shared(f"quiet:uniform:{warehouse}:n:quiet", history=True)
    name = f"u{uuid.uuid4().hex[:12]}"
    cli("admin", "user", "create", "it", name, "--policy", "tablesAdmin")
    (key,) = cli.json("admin", "key", "create", "it", name)
    cli("alias", "set", name, ENDPOINT, key["accessKey"], key["secretKey"])
    try:
        for args in (("rename", f"{name}/{warehouse}/n/quiet", "calm"), ("remove", f"{name}/{warehouse}/n/calm")):
            done = cli.run("table", *args)
            assert done.returncode == 0 and profile.share not in done.stdout + done.stderr, done
    finally:
        cli("alias", "remove", name)
        cli("admin", "user", "delete", "it", name)
