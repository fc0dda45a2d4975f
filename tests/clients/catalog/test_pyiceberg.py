"""PyIceberg at the Iceberg REST catalog: tables are made, written, changed and read as its users do it."""

import threading
import uuid

import pyarrow as pa
import pytest
from pyiceberg.catalog import load_catalog
from pyiceberg.exceptions import (
    BadRequestError,
    CommitFailedException,
    NamespaceAlreadyExistsError,
    NamespaceNotEmptyError,
    NoSuchNamespaceError,
    NoSuchTableError,
    NoSuchViewError,
    TableAlreadyExistsError,
)
from pyiceberg.expressions import EqualTo
from pyiceberg.partitioning import PartitionField, PartitionSpec
from pyiceberg.schema import Schema
from pyiceberg.transforms import BucketTransform, IdentityTransform
from pyiceberg.types import IntegerType, LongType, NestedField, StringType
from pyiceberg.view.metadata import SQLViewRepresentation, ViewVersion

from conftest import ACCESS_KEY, ENDPOINT, SECRET_KEY

URI = f"{ENDPOINT}/_iceberg"

SIGNED = {
    "rest.sigv4-enabled": "true",
    "rest.signing-name": "s3tables",
    "rest.signing-region": "us-east-1",
    "client.access-key-id": ACCESS_KEY,
    "client.secret-access-key": SECRET_KEY,
}
TOKEN = {"credential": f"{ACCESS_KEY}:{SECRET_KEY}"}


@pytest.fixture(scope="module")
def api():
    """Routes that are ours."""
    import requests

    form = {"grant_type": "client_credentials", "client_id": ACCESS_KEY, "client_secret": SECRET_KEY}
    token = requests.post(f"{URI}/v1/oauth/tokens", data=form, timeout=30).json()["access_token"]

    def call(method, path, **more):
        headers = {"Authorization": f"Bearer {token}"}
        answer = requests.request(method, f"{URI}/v1{path}", headers=headers, timeout=60, **more)
        assert answer.ok, answer.text
        return answer

    return call


@pytest.fixture(scope="module", params=["token", "signed"])
def catalog(request, warehouse):
    proof = {"token": TOKEN, "signed": SIGNED}[request.param]
    return load_catalog("lake", type="rest", uri=URI, warehouse=warehouse, **proof)


@pytest.fixture
def namespace(catalog):
    name = f"n{uuid.uuid4().hex[:8]}"
    catalog.create_namespace(name)
    return name


ROWS = pa.table({"id": pa.array([1, 2, 3], pa.int64()), "name": ["a", "b", "c"]})


def rows(table, **scan):
    found = table.scan(**scan).to_arrow().sort_by("id").to_pydict()
    return dict(zip(found["id"], found["name"]))


@pytest.mark.ci
def test_namespaces(catalog):
    name = f"ä {uuid.uuid4().hex[:8]}/x.y"
    catalog.create_namespace((name,), {"owner": "Ada"})
    with pytest.raises(NamespaceAlreadyExistsError):
        catalog.create_namespace((name,))
    catalog.create_namespace((name, "inner one"))
    assert (name,) in catalog.list_namespaces()
    assert catalog.list_namespaces((name,)) == [(name, "inner one")]
    changed = catalog.update_namespace_properties((name,), {"nothing"}, {"owner": "Eve"})
    assert (changed.updated, changed.missing) == (["owner"], ["nothing"])
    assert catalog.load_namespace_properties((name,))["owner"] == "Eve"
    with pytest.raises(NamespaceNotEmptyError):
        catalog.drop_namespace((name,))
    catalog.drop_namespace((name, "inner one"))
    catalog.drop_namespace((name,))
    with pytest.raises(NoSuchNamespaceError):
        catalog.load_namespace_properties((name,))


def test_write_and_read(catalog, namespace):
    table = catalog.create_table(f"{namespace}.t", ROWS.schema)
    with pytest.raises(TableAlreadyExistsError):
        catalog.create_table(f"{namespace}.t", ROWS.schema)
    table.append(ROWS)
    table.append(pa.table({"id": [4], "name": ["d"]}))
    assert rows(table) == {1: "a", 2: "b", 3: "c", 4: "d"}
    done = table.upsert(pa.table({"id": [4, 5], "name": ["D", "e"]}), join_cols=["id"])
    assert (done.rows_updated, done.rows_inserted) == (1, 1)
    table.delete(EqualTo("id", 1))
    table.overwrite(pa.table({"id": [2], "name": ["B"]}), EqualTo("id", 2))
    again = catalog.load_table(f"{namespace}.t")
    assert rows(again) == {2: "B", 3: "c", 4: "D", 5: "e"}
    assert rows(again, row_filter="id > 3") == {4: "D", 5: "e"}
    assert rows(again, snapshot_id=again.history()[0].snapshot_id) == {1: "a", 2: "b", 3: "c"}


@pytest.mark.ci
def test_partitions_and_evolution(catalog, namespace):
    schema = Schema(NestedField(1, "id", LongType()), NestedField(2, "name", StringType()), NestedField(3, "n", IntegerType()))
    spec = PartitionSpec(PartitionField(source_id=2, field_id=1000, transform=IdentityTransform(), name="name"))
    table = catalog.create_table(f"{namespace}.evolving", schema, partition_spec=spec)
    table.append(pa.table({"id": pa.array([1, 2], pa.int64()), "name": ["a", "b"], "n": pa.array([1, 2], pa.int32())}))
    with table.update_schema() as update:
        update.add_column("more", StringType())
        update.update_column("n", LongType())
        update.rename_column("n", "number")
    with table.update_spec() as update:
        update.add_field("id", BucketTransform(4), "bucket")
    table.append(pa.table({"id": [3], "name": ["c"], "number": [3], "more": ["x"]}))
    found = catalog.load_table(f"{namespace}.evolving").scan().to_arrow().sort_by("id").to_pydict()
    assert found == {"id": [1, 2, 3], "name": ["a", "b", "c"], "number": [1, 2, 3], "more": [None, None, "x"]}


def test_incompatible_changes(catalog, namespace):
    """Users may ask for them, and get them while no row becomes unreadable."""
    table = catalog.create_table(f"{namespace}.loose", ROWS.schema)

    def change(where, kind):
        with where.update_schema(allow_incompatible_changes=True) as update:
            update.add_column("more", LongType(), required=True).update_column("id", kind)

    def row(of, **values):
        return pa.Table.from_pylist([{"name": "a", **values}], schema=of.schema().as_arrow())

    change(table, StringType())
    table.append(row(table, id="x", more=1))
    table.update_schema().delete_column("more").commit()
    table.append(row(table, id="y"))
    with pytest.raises(BadRequestError, match="its type can't change from string to long"):
        change(table, LongType())
    with table.transaction() as transaction:
        change(transaction, LongType())
        transaction.overwrite(row(transaction.table_metadata, id=7, more=2))
    assert catalog.load_table(f"{namespace}.loose").scan().to_arrow().to_pylist() == [{"id": 7, "name": "a", "more": 2}]


def test_maintenance(catalog, api, warehouse, namespace):
    """What is said of a table stands among its properties, and clients leave it there."""
    table = catalog.create_table(f"{namespace}.kept", ROWS.schema)
    path = f"/warehouses/{warehouse}/namespaces/{namespace}/tables/kept/maintenance"
    job = "icebergSnapshotManagement"
    api("PUT", f"{path}/{job}", json={"value": {"settings": {job: {"minSnapshotsToKeep": 3}}}})
    table.refresh().append(ROWS)
    assert catalog.load_table(f"{namespace}.kept").properties["iceberg.snapshot_management"] == "enabled minSnapshotsToKeep=3"
    # A round may come by right now.
    assert api("GET", f"{path}/{job}/status").json()["status"][job]["status"] in ("Not_Yet_Run", "Successful")
    assert api("GET", path).json()["configuration"][job]["setBy"]["minSnapshotsToKeep"] == "table"


@pytest.mark.ci
def test_branches_and_tags(catalog, namespace):
    table = catalog.create_table(f"{namespace}.branched", ROWS.schema)
    table.append(ROWS)
    first = table.current_snapshot().snapshot_id
    table.manage_snapshots().create_tag(first, "v1").create_branch(first, "work").commit()
    table.append(pa.table({"id": [4], "name": ["d"]}), branch="work")
    table.append(pa.table({"id": [5], "name": ["e"]}))
    table = catalog.load_table(f"{namespace}.branched")
    assert set(table.refs()) == {"main", "v1", "work"}
    assert set(rows(table)) == {1, 2, 3, 5}
    assert set(rows(table.scan().use_ref("work").to_arrow() and table, snapshot_id=table.refs()["work"].snapshot_id)) == {1, 2, 3, 4}
    table.manage_snapshots().remove_tag("v1").remove_branch("work").commit()
    assert set(catalog.load_table(f"{namespace}.branched").refs()) == {"main"}


def test_transactions(catalog, namespace):
    table = catalog.create_table(f"{namespace}.t", ROWS.schema)
    with table.transaction() as transaction:
        transaction.append(ROWS)
        transaction.set_properties(purpose="test")
        transaction.delete("id = 3")
    table = catalog.load_table(f"{namespace}.t")
    assert (rows(table), table.properties["purpose"]) == ({1: "a", 2: "b"}, "test")
    # CREATE TABLE AS SELECT.
    with catalog.create_table_transaction(f"{namespace}.as_select", ROWS.schema) as transaction:
        transaction.append(ROWS)
        assert not catalog.table_exists(f"{namespace}.as_select")
    assert len(rows(catalog.load_table(f"{namespace}.as_select"))) == 3


@pytest.mark.ci
def test_two_who_write(catalog, namespace):
    ours = catalog.create_table(f"{namespace}.t", ROWS.schema)
    theirs = catalog.load_table(f"{namespace}.t")
    theirs.append(ROWS)
    with pytest.raises(CommitFailedException):
        with ours.update_schema() as update:
            update.add_column("x", StringType())
            theirs.refresh()
            with theirs.update_schema() as other:
                other.add_column("y", StringType())
    assert [f.name for f in catalog.load_table(f"{namespace}.t").schema().fields] == ["id", "name", "y"]


def test_racing_writers_lose_nothing(catalog, namespace):
    catalog.create_table(f"{namespace}.race", ROWS.schema)
    acknowledged, lock = [], threading.Lock()

    def write(writer):
        for n in range(6):
            number = writer * 100 + n
            while True:
                try:
                    row = pa.table({"id": [number], "name": ["x"]})
                    catalog.load_table(f"{namespace}.race").append(row)
                    break
                except CommitFailedException:
                    continue
            with lock:
                acknowledged.append(number)

    threads = [threading.Thread(target=write, args=(w,)) for w in range(3)]
    [t.start() for t in threads]
    [t.join() for t in threads]
    found = catalog.load_table(f"{namespace}.race").scan().to_arrow()["id"].to_pylist()
    assert sorted(found) == sorted(acknowledged) and len(found) == 18


def test_names_come_and_go(catalog, namespace):
    table = catalog.create_table(f"{namespace}.old", ROWS.schema)
    table.append(ROWS)
    renamed = catalog.rename_table(f"{namespace}.old", f"{namespace}.new")
    assert len(rows(renamed)) == 3
    with pytest.raises(NoSuchTableError):
        catalog.load_table(f"{namespace}.old")
    assert catalog.list_tables(namespace) == [(namespace, "new")]
    catalog.drop_table(f"{namespace}.new")
    assert not catalog.table_exists(f"{namespace}.new")
    back = catalog.register_table(f"{namespace}.back", renamed.metadata_location)
    assert len(rows(back)) == 3
    catalog.purge_table(f"{namespace}.back")


def test_views(catalog, namespace):
    query = SQLViewRepresentation(type="sql", sql="SELECT 1 AS id", dialect="spark")
    version = ViewVersion(version_id=1, schema_id=0, timestamp_ms=1, summary={}, representations=[query],
                          default_namespace=[namespace])
    schema = Schema(NestedField(1, "id", LongType()))
    catalog.create_view(f"{namespace}.v", schema, version, properties={"a": "1"})
    assert catalog.view_exists(f"{namespace}.v")
    assert catalog.list_views(namespace) == [(namespace, "v")]
    view = catalog.load_view(f"{namespace}.v")
    assert view.metadata.versions[0].representations[0].root.sql == "SELECT 1 AS id"
    catalog.drop_view(f"{namespace}.v")
    with pytest.raises(NoSuchViewError):
        catalog.load_view(f"{namespace}.v")


@pytest.mark.parametrize("version", ["1", "2", "3"])
def test_format_versions(catalog, namespace, version):
    table = catalog.create_table(f"{namespace}.v{version}", ROWS.schema, properties={"format-version": version})
    assert table.format_version == int(version)
    if version == "3":
        return  # PyIceberg makes and reads such tables, and does not write them.
    table.append(ROWS)
    assert len(rows(catalog.load_table(f"{namespace}.v{version}"))) == 3
