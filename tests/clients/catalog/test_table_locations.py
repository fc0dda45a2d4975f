"""Tables with files outside their folder, and tables that move: owners and recipients read them, and nobody reads more."""

import io
import json
import re
import shlex
import time
import uuid

import boto3
import delta_sharing
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import requests
from botocore.exceptions import ClientError
from conftest import ACCESS_KEY, ENDPOINT, SECRET_KEY
from deltalake import write_deltalake
from harness import duck
from identity.test_policies import allow, deny, make_user, status  # noqa: F401
from pyiceberg.catalog import load_catalog
from pyiceberg.exceptions import BadRequestError
from pyiceberg.table.update import SetLocationUpdate

URI = f"{ENDPOINT}/_iceberg"
SCHEMA = pa.schema([("id", pa.int64())])


def rows(*ids):
    return pa.table({"id": list(ids)}, SCHEMA)


def ids(table):
    return sorted(table.scan().to_arrow()["id"].to_pylist())


def open_catalog(warehouse, key=ACCESS_KEY, secret=SECRET_KEY):
    return load_catalog("lake", type="rest", uri=URI, warehouse=warehouse, credential=f"{key}:{secret}")


def keys_of(user):
    credentials = user.s3._request_signer._credentials
    return credentials.access_key, credentials.secret_key


def vended(table):
    """An S3 client with the credentials that came with a table."""
    given = table.io.properties
    return boto3.client(
        "s3", endpoint_url=ENDPOINT, region_name="us-east-1", aws_access_key_id=given["s3.access-key-id"],
        aws_secret_access_key=given["s3.secret-access-key"], aws_session_token=given["s3.session-token"],
    )


def until(condition):
    deadline = time.monotonic() + 20
    while not condition():
        assert time.monotonic() < deadline, "the condition never held"
        time.sleep(0.05)


class Table:
    """A table with the row 1, and the ways to read it."""

    def __init__(self, s3, warehouse):
        self.s3, self.warehouse, self.name = s3, warehouse, f"t{uuid.uuid4().hex[:8]}"
        self.path, self.spec = f"it/{warehouse}/n/{self.name}", f"t:iceberg:{warehouse}:n:{self.name}"
        self.catalog = open_catalog(warehouse)
        self.catalog.create_namespace_if_not_exists("n")
        self.catalog.create_table(f"n.{self.name}", SCHEMA).append(rows(1))

    def load(self, *keys):
        return open_catalog(self.warehouse, *keys).load_table(f"n.{self.name}")

    def url(self, key):
        return f"s3://{self.warehouse}/{key}"

    def put(self, key, *values):
        data = io.BytesIO()
        pq.write_table(rows(*values), data)
        self.s3.put_object(Bucket=self.warehouse, Key=key, Body=data.getvalue())

    def add_file(self, key, *values):
        """Adds a file with an access key of its own, since vended credentials can't read it yet."""
        self.put(key, *values)
        own = {"s3.endpoint": ENDPOINT, "s3.region": "us-east-1", "s3.access-key-id": ACCESS_KEY, "s3.secret-access-key": SECRET_KEY}
        catalog = load_catalog("own", type="rest", uri=URI, warehouse=self.warehouse, credential=f"{ACCESS_KEY}:{SECRET_KEY}",
                               **own, **{"header.X-Iceberg-Access-Delegation": ""})
        catalog.load_table(f"n.{self.name}").add_files([self.url(key)])

    def get(self, client, key):
        return status(lambda: client.get_object(Bucket=self.warehouse, Key=key))

    def by_duckdb(self, *keys):
        with duck.open_lake(ENDPOINT, self.warehouse, *keys) as db:
            return [row[0] for row in db.execute(f"SELECT id FROM lake.n.{self.name} ORDER BY id").fetchall()]


@pytest.fixture
def table(s3, warehouse):
    return Table(s3, warehouse)


@pytest.fixture
def analyst(make_user):  # noqa: F811
    """May use tables, and has no permission for S3."""
    return keys_of(make_user(allow("s3tables:*")))


def shared_table(profile):
    endpoint = json.loads(profile.path.read_text())["icebergEndpoint"]
    return load_catalog("shared", type="rest", uri=endpoint, warehouse=profile.share, token=profile.token).load_table("s.t")


def shared_ids(profile):
    return sorted(delta_sharing.load_as_pandas(profile.table("t"))["id"])


def file_urls(profile):
    url = profile.url(f"shares/{profile.share}/schemas/s/tables/t/query")
    lines = [json.loads(line) for line in requests.post(url, json={}, headers=profile.headers(), timeout=30).text.splitlines()]
    return [line["file"]["url"] for line in lines if "file" in line]


@pytest.mark.ci
def test_vended_credentials_read_an_added_location_until_it_is_removed(cli, table, analyst):
    folder = f"landing-{table.name}"
    key = f"{folder}/day=1/a.parquet"
    table.add_file(key, 2, 3)
    table.put(f"{folder}2/a.parquet", 9)
    clients = [vended(table.load()), vended(table.load(*analyst))]
    assert [table.get(client, key) for client in clients] == [403, 403]

    cli("table", "location", "add", table.path, table.url(folder))
    assert ids(table.load(*analyst)) == table.by_duckdb(*analyst) == [1, 2, 3]
    for client in clients:
        assert (table.get(client, key), table.get(client, f"{folder}2/a.parquet")) == (200, 403)
        for change in (client.put_object, client.delete_object):
            with pytest.raises(ClientError, match="AccessDenied"):
                change(Bucket=table.warehouse, Key=key)
    (listed,) = cli.json("table", "location", "list", table.path)
    assert [(found["kind"], found["location"]) for found in listed["locations"]][1:] == [("added", table.url(folder))]

    cli("table", "location", "remove", table.path, table.url(folder))
    until(lambda: [table.get(client, key) for client in clients] == [403, 403])


@pytest.mark.parametrize("key", ["landing-{}/a b.parquet", "{}.parquet"])
def test_a_share_names_the_command_and_ends_with_the_location(cli, shared, table, key):
    key = key.format(table.name)
    table.add_file(key, 2)
    refused = cli.run("table", "share", "create", f"it/{table.name}", "s", table.spec)
    command = re.search(r"`lakeport (table location add [^`]+)`", " ".join(refused.stderr.split()))
    assert refused.returncode != 0 and command, refused.stderr
    command = shlex.split(command[1].replace("ALIAS", "it"))
    cli(*command)

    profile = shared(table.spec)
    assert shared_ids(profile) == ids(shared_table(profile)) == [1, 2]
    urls, client = file_urls(profile), vended(shared_table(profile))
    cli("table", "location", "remove", *command[3:])
    until(lambda: sorted(requests.get(url, timeout=30).status_code for url in urls) == [200, 403])
    assert table.get(client, key) == 403


def test_adding_a_location_needs_permission_to_read_all_of_it(cli, table, make_user):  # noqa: F811
    other = Table(table.s3, table.warehouse).load()
    landing, tables = f"arn:aws:s3:::{table.warehouse}/in/", allow("s3tables:*")
    other_arn = f"arn:aws:s3tables:::bucket/{table.warehouse}/table/{other.metadata.table_uuid}"
    for statements, location in [
        ([tables], table.url("in")),
        ([tables, allow("s3:GetObject", resource=f"{landing}*.parquet")], table.url("in")),
        ([tables, allow("s3:*"), deny("s3:GetObject", resource=f"{landing}*/secret")], table.url("in")),
        ([tables, allow("s3:*"), deny("s3tables:GetTableData", resource=other_arn)], other.location()),
        ([allow("s3tables:Get*"), allow("s3:*")], table.url("in")),
    ]:
        done = cli.run("table", "location", "add", table.path.replace("it/", f"{make_user(*statements).name}/", 1), location)
        assert done.returncode == 4, (statements, done.stderr)
    assert "bucket of its warehouse" in cli.run("table", "location", "add", table.path, "s3://elsewhere/in").stderr
    with pytest.raises(BadRequestError, match="outside"):
        table.load().transaction().set_properties({"write.data.path": table.url("in")}).commit_transaction()
    user = make_user(tables, allow("s3:GetObject", resource=f"{landing}*"))
    cli("table", "location", "add", table.path.replace("it/", f"{user.name}/", 1), table.url("in"))
    assert f"(by {user.name})" in cli("table", "location", "list", table.path)


def test_a_table_that_moved_stays_readable_shared_and_protected(cli, s3, shared, table, analyst):
    profile, loaded = shared(table.spec), table.load(*analyst)
    first = next(iter(loaded.scan().plan_files())).file.file_path.removeprefix(table.url(""))
    client, new = vended(loaded), f"moved-{table.name}"
    loaded.catalog.commit_table(loaded, (), (SetLocationUpdate(location=table.url(new)),))
    # Engines go on with the credentials that they got before the move.
    client.put_object(Bucket=table.warehouse, Key=f"{new}/data/probe", Body=b"")
    table.load(*analyst).append(rows(2))

    assert ids(table.load(*analyst)) == table.by_duckdb(*analyst) == [1, 2]
    assert shared_ids(profile) == ids(shared_table(profile)) == [1, 2]
    assert status(lambda: s3.delete_object(Bucket=table.warehouse, Key=first)) == 403

    metadata = table.load().metadata_location
    cli("table", "remove", table.path)
    cli("table", "register", table.path, "--metadata-location", metadata)
    assert ids(table.load(*analyst)) == shared_ids(profile) == [1, 2]


def test_the_url_of_a_deleted_file_says_what_to_do(s3, shared, bucket, storage_options):
    write_deltalake(f"s3://{bucket}/t", rows(1), storage_options=storage_options)
    profile = shared(f"t:delta:{bucket}:t")
    (data,) = s3.list_objects_v2(Bucket=bucket, Prefix="t/part-")["Contents"]
    s3.delete_object(Bucket=bucket, Key=data["Key"])
    (response,) = (requests.get(url, timeout=30) for url in file_urls(profile))
    assert response.status_code == 404 and "ask the provider to restore" in response.text
