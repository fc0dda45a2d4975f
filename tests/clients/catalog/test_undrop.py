"""A dropped table comes back within its undrop period, and its files wait for that."""

import json

import delta_sharing
import pyarrow as pa
import pytest
from governance import catalog_of
from harness.store import wait_for

ROWS = pa.table({"id": [1, 2], "pay": [10, 20]})
TABLE = "it/lake/n/t"


@pytest.fixture
def store(own_store):
    store = own_store(args=["--lifecycle-day", "1s"])
    store.cli("admin", "config", "set", "it", "iceberg.undrop_period", "1h")
    store.cli("table", "warehouse", "create", "it/lake")
    store.cli("table", "namespace", "create", "it/lake/n")
    return store


def create(store):
    table = catalog_of(store, "lake").create_table("n.t", ROWS.schema)
    table.append(ROWS)
    return table


def keys(store, table):
    prefix = table.location().removeprefix("s3://lake/")
    return {item["Key"] for item in store.s3().list_objects_v2(Bucket="lake", Prefix=prefix).get("Contents", [])}


@pytest.mark.ci
def test_a_purged_table_returns_to_its_share_with_its_restrictions(store, tmp_path):
    table = create(store)
    table.append(ROWS)
    store.cli("table", "share", "create", "it/all", "s", "t:uniform:lake:n:t", "--columns", "id", "--row-filter", "id = 1")
    profile = tmp_path / "profile.share"
    profile.write_text(json.dumps(store.cli_json("table", "share", "token", "create", "it/all")[0]["profile"]))
    url, files = f"{profile}#all.s.t", keys(store, table)
    version = delta_sharing.get_table_version(url)

    assert store.cli_json("table", "remove", TABLE, "--purge", "--force")[0]["undropUntil"]
    s3 = store.s3()
    s3.put_object(Bucket="lake", Key="zz-loose", Body=b"x")
    store.cli("admin", "config", "set", "it", "lifecycle.interval", "1s")
    rule = {"ID": "all", "Status": "Enabled", "Filter": {}, "Expiration": {"Days": 1}}
    s3.put_bucket_lifecycle_configuration(Bucket="lake", LifecycleConfiguration={"Rules": [rule]})
    wait_for(lambda: s3.list_objects_v2(Bucket="lake", Prefix="zz-loose")["KeyCount"] == 0, "the rule expires other objects")
    store.restart()
    assert keys(store, table) >= files

    store.cli("table", "undrop", TABLE)
    assert delta_sharing.get_table_version(url) == version
    assert delta_sharing.load_as_pandas(url).to_dict("list") == {"id": [1, 1]}
    assert not store.cli_json("table", "dropped", "list", "it/lake")


def test_tables_of_one_name_and_the_end_of_the_period(store):
    first = create(store)
    first.catalog.purge_table("n.t")
    second = create(store)
    taken = store.cli("table", "undrop", TABLE, check=False)
    assert taken.returncode == 6 and "--to-name" in taken.stderr
    second.catalog.purge_table("n.t")
    assert "--uuid" in store.cli("table", "undrop", TABLE, check=False).stderr
    uuids = [row["uuid"] for row in store.cli_json("table", "dropped", "list", "it/lake/n")]
    assert uuids == [str(second.metadata.table_uuid), str(first.metadata.table_uuid)]

    store.cli("table", "undrop", TABLE, "--uuid", uuids[1], "--to-name", "first")
    store.cli("table", "dropped", "release", TABLE, "--force")
    wait_for(lambda: not keys(store, second), "the released table is purged")
    assert store.cli("table", "undrop", TABLE, check=False).returncode == 5
    assert first.catalog.load_table("n.first").scan().to_arrow().num_rows == 2

    store.cli("admin", "config", "set", "it", "iceberg.undrop_period", "1s")
    first.catalog.purge_table("n.first")
    wait_for(lambda: not keys(store, first), "the purge follows the period")


def test_a_drop_can_require_that_nothing_was_committed_since(store):
    table = create(store)
    seen = table.metadata_location
    table.append(ROWS)
    url = table.catalog.url("namespaces/n/tables/t")
    for location, status in (seen, 409), (table.metadata_location, 204):
        assert table.catalog._session.delete(url, params={"ifMetadataLocation": location}).status_code == status
