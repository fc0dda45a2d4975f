"""ClickHouse and DataFusion, which read a table from its metadata file; and tables that only Iceberg clients can read."""

import json
import uuid

import datafusion
import pyarrow as pa
import pytest
import requests
from botocore.exceptions import ClientError
from chdb.session import Session
from conftest import ACCESS_KEY, ENDPOINT, SECRET_KEY
from deltalake import write_deltalake
from pyiceberg.catalog import load_catalog
from pyiceberg_core.datafusion import IcebergDataFusionTable

from catalog.test_table_locations import Table, rows, vended

REGIONS = pa.table({"id": [1, 2], "region": ["emea", "apac"]})


@pytest.fixture(scope="module")
def clickhouse():
    """Returns a function that runs a statement, and returns the rows."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("AWS_EC2_METADATA_DISABLED", "true")
        session = Session()
        session.query("SET allow_experimental_database_iceberg = 1")
        yield lambda sql: [json.loads(line) for line in str(session.query(sql, "JSONCompactEachRow")).splitlines()]
        session.close()


@pytest.fixture
def table(s3, warehouse):
    return Table(s3, warehouse)


def attach(clickhouse, path, warehouse, authentication):
    name = f"d{uuid.uuid4().hex}"
    settings = f"catalog_type = 'rest', warehouse = '{warehouse}', {authentication}"
    clickhouse(f"CREATE DATABASE {name} ENGINE = DataLakeCatalog('{ENDPOINT}/{path}') SETTINGS {settings}")
    return name


def attach_share(clickhouse, profile):
    return attach(clickhouse, "_iceberg-sharing", profile.share, f"auth_header = 'Authorization: Bearer {profile.token}'")


def load(profile, name="s.t"):
    catalog = load_catalog("shared", type="rest", uri=f"{ENDPOINT}/_iceberg-sharing", warehouse=profile.share, token=profile.token)
    return catalog.load_table(name)


def by_datafusion(loaded):
    # PyIceberg 0.12 would also pass its authentication manager, which is no string.
    properties = {name: value for name, value in loaded.io.properties.items() if isinstance(value, str)}
    context = datafusion.SessionContext()
    context.register_table("t", IcebergDataFusionTable(loaded.name(), loaded.metadata_location, properties))
    return context.sql("SELECT * FROM t ORDER BY id").to_pydict()


def read(loaded, url):
    bucket, key = url.removeprefix("s3://").split("/", 1)
    try:
        return json.load(vended(loaded).get_object(Bucket=bucket, Key=key)["Body"])
    except ClientError as error:
        return error.response["Error"]["Code"]


@pytest.mark.ci
def test_both_read_the_catalog(clickhouse, table):
    lake = attach(clickhouse, "_iceberg", table.warehouse, f"catalog_credential = '{ACCESS_KEY}:{SECRET_KEY}'")
    assert clickhouse(f"SELECT id FROM {lake}.`n.{table.name}`") == [[1]]
    assert by_datafusion(table.load()) == {"id": [1]}


@pytest.mark.parametrize("history", ["on", "off"])
def test_both_follow_a_shared_iceberg_table(clickhouse, cli, shared, table, history):
    profile = shared(table.spec, history=True)
    cli("table", "share", "update", f"it/{profile.share}", "--table", "s/t", "--history", history)
    query = f"SELECT id FROM {attach_share(clickhouse, profile)}.`s.t` ORDER BY id"
    assert clickhouse(query) == [[1]]
    table.load().overwrite(rows(2, 3))
    assert clickhouse(query) == [[2], [3]]
    assert by_datafusion(load(profile)) == {"id": [2, 3]}


def test_shared_delta_tables(clickhouse, shared, bucket, storage_options):
    write_deltalake(f"s3://{bucket}/t", REGIONS, storage_options=storage_options)
    write_deltalake(f"s3://{bucket}/parts", REGIONS, partition_by=["region"], storage_options=storage_options)
    profile = shared(f"t:delta:{bucket}:t", f"parts:delta:{bucket}:parts", history=True)
    share, before = attach_share(clickhouse, profile), load(profile)
    for name in "t", "parts":
        assert clickhouse(f"SELECT * FROM {share}.`s.{name}` ORDER BY id") == [[1, "emea"], [2, "apac"]]
    write_deltalake(f"s3://{bucket}/t", REGIONS, mode="append", storage_options=storage_options)
    assert clickhouse(f"SELECT sum(id) FROM {share}.`s.t`") == [[6]]
    assert by_datafusion(before) == REGIONS.to_pydict(), "it is read as it was loaded"
    with pytest.raises(Exception, match="partition columns of this Delta table"):
        by_datafusion(load(profile, "s.parts"))


def test_the_metadata_file_has_only_what_the_recipient_was_given(cli, shared, table):
    table.load().transaction().set_properties(owner="ada").commit_transaction()
    table.load().append(rows(2))
    profile = shared(table.spec, history=True)
    url = f"{ENDPOINT}/_iceberg-sharing/v1/shares/{profile.share}/namespaces/s/tables/t"
    response = requests.get(url, headers=profile.headers(), timeout=30).json()
    first, with_history = response["metadata-location"], load(profile)
    table.load().append(rows(3))
    assert read(with_history, first) == response["metadata"]
    assert len(response["metadata"]["snapshots"]) == 2 and "ada" not in response["metadata"]["properties"].values()

    cli("table", "share", "update", f"it/{profile.share}", "--table", "s/t", "--history", "off")
    current = load(profile)
    assert len(read(current, current.metadata_location)["snapshots"]) == 1
    assert read(current, first) == "NoSuchKey"
    assert read(current, load(shared(table.spec, history=True)).metadata_location) == "NoSuchKey", "that of another share"
    assert read(current, table.load().metadata_location) == "AccessDenied"


def test_a_table_that_delta_cannot_express(cli, shared, table):
    alike = pa.table({"id": [1], "ID": [2]})
    table.catalog.create_table(f"n.{table.name}_alike", alike.schema).append(alike)
    spec = f"{table.spec}_alike"
    refused = cli.run("table", "share", "create", f"it/{table.name}", "s", spec)
    assert refused.returncode and f"use {spec}:readable" in refused.stderr, refused.stderr
    profile = shared(f"{spec}:readable", history=True)
    assert load(profile).scan().to_arrow().to_pydict() == alike.to_pydict()
    url = json.loads(profile.path.read_text())["endpoint"] + f"/shares/{profile.share}/schemas/s/tables/t/query"
    query = requests.post(url, json={}, headers=profile.headers(), timeout=30)
    assert query.status_code == 400 and "apart from case" in query.text
