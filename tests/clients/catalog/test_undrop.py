"""A dropped table of either format comes back from its bucket's recovery window, as it was just before the drop."""

import io
import json

import delta_sharing
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import requests
from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from deltalake import DeltaTable, write_deltalake
from governance import catalog_of
from harness.rule_owner import TABLES
from harness.sites import add_standby, add_user, replication, wait_current
from harness.store import wait_for
from harness.table_restores import NAMES, CarelessOwner, assert_reads, rows

ROWS = pa.table({"id": [1, 2], "pay": [10, 20]})
TABLE = "it/lake/n/t"


@pytest.fixture
def store(own_store):
    store = own_store(args=["--lifecycle-day", "1s"])
    store.cli("table", "warehouse", "create", "it/lake")
    store.cli("table", "namespace", "create", "it/lake/n")
    return store


def create(store, **options):
    table = catalog_of(store, "lake").create_table("n.t", ROWS.schema, **options)
    table.append(ROWS)
    return table


def keys(store, table):
    """Without the server's own records."""
    prefix = table.location().removeprefix("s3://lake/")
    found = store.s3().list_objects_v2(Bucket="lake", Prefix=prefix).get("Contents", [])
    return {item["Key"] for item in found if "/.lakeport-" not in item["Key"]}


def dropped(store, path="it/lake"):
    return store.cli_json("table", "dropped", "list", path)


def drop_both(owner):
    """Returns when the files of both tables are gone."""
    folder = owner.iceberg().location().removeprefix(f"s3://{owner.name}/")
    for name in NAMES.values():
        assert owner.store.cli_json("table", "remove", f"{owner.path}/{name}", "--purge", "--force")[0]["undropUntil"]
    wait_for(lambda: not owner.keys(folder) and not owner.keys("d/"), "both tables are purged")


def undrop_both(owner):
    for name in NAMES.values():
        owner.store.cli("table", "undrop", f"{owner.path}/{name}")


def held_versions(store, path):
    return sum(window["heldVersions"] for window in store.cli_json("admin", "recovery-window", "info", path))


@pytest.mark.ci
def test_purged_tables_return_to_their_share_with_their_last_commit(store):
    owner = CarelessOwner(store, has_window=False).share("--row-filter", "tenant = 'a'", "--history", "on")
    reader = owner.recipient()
    owner.append(rows(2, 3))
    versions = [delta_sharing.get_table_version(reader.url(table)) for table in TABLES]
    assert_reads(reader, 0, 2)
    files = set(owner.keys())
    drop_both(owner)
    assert [row["name"] for row in dropped(store, owner.path)] == ["i", "d"]

    undrop_both(owner)
    assert not dropped(store, owner.path)
    assert {key for key in files ^ set(owner.keys()) if ".lakeport-" not in key} == set()
    owner.assert_has(0, 1, 2, 3)
    assert_reads(reader, 0, 2)
    assert [delta_sharing.get_table_version(reader.url(table)) for table in TABLES] == versions
    assert reader.lines("i", "add", startingVersion=versions[1])
    owner.append(rows(4))
    assert_reads(reader, 0, 2, 4)


def test_a_delta_table_returns_without_vacuumed_files_and_replaces_nothing(store):
    s3, options = store.s3(), store.storage_options()
    s3.create_bucket(Bucket="data")
    for mode in "error", "overwrite":
        write_deltalake("s3://data/t", ROWS, mode=mode, storage_options=options)
    assert DeltaTable("s3://data/t", storage_options=options).vacuum(0, dry_run=False, enforce_retention_duration=False)
    write_deltalake("s3://data/t", ROWS, mode="overwrite", storage_options=options)
    s3.put_object(Bucket="data", Key="t/README", Body=b"old")

    def listed():
        return [item["Key"] for item in s3.list_objects_v2(Bucket="data").get("Contents", [])]

    files = listed()
    store.cli("table", "remove", "it/data/t", "--purge", "--force")
    assert listed() == ["t/README"]
    s3.put_object(Bucket="data", Key="t/README", Body=b"new")
    write_deltalake("s3://data/t", pa.table({"other": [1]}), storage_options=options)
    others = listed()
    taken = store.cli("table", "undrop", "it/data/t", check=False)
    assert (taken.returncode, listed()) == (6, others) and "another table" in taken.stderr

    store.cli("table", "remove", "it/data/t", "--purge", "--force")
    assert "--uuid" in store.cli("table", "undrop", "it/data/t", check=False).stderr
    second, first = (row["uuid"] for row in dropped(store, "s3://data/t"))
    store.cli("table", "undrop", "s3://data/t", "--uuid", first)
    assert listed() == files and s3.get_object(Bucket="data", Key="t/README")["Body"].read() == b"new"
    assert DeltaTable("s3://data/t", storage_options=options).to_pyarrow_table() == ROWS
    store.cli("table", "dropped", "release", "it/data/t", "--uuid", second, "--force")
    assert not dropped(store, "it/data")


@pytest.mark.parametrize("bucket", ["versioned", "encrypted"])
def test_a_purge_by_the_client_is_undone_with_the_namespace(store, bucket):
    """Spark drops a table without purge, and then deletes its files."""
    s3 = store.s3()
    if bucket == "versioned":
        s3.put_bucket_versioning(Bucket="lake", VersioningConfiguration={"Status": "Enabled"})
    else:
        rule = {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}
        s3.put_bucket_encryption(Bucket="lake", ServerSideEncryptionConfiguration={"Rules": [rule]})
    table = create(store)
    catalog, first = table.catalog, table.current_snapshot().snapshot_id
    table.overwrite(ROWS.slice(1))
    files = keys(store, table)
    catalog.create_namespace("m", {"owner": "anna"})
    catalog.rename_table("n.t", "m.u")
    catalog.drop_table("m.u")
    catalog.drop_namespace("m")
    s3.delete_objects(Bucket="lake", Delete={"Objects": [{"Key": key} for key in files]})
    assert not keys(store, table)

    store.cli("table", "undrop", "it/lake/m/u")
    back = catalog.load_table("m.u")
    assert (keys(store, back), back.metadata_location) == (files, table.metadata_location)
    assert [back.scan(snapshot_id=at).to_arrow().num_rows for at in (first, None)] == [2, 1]
    assert catalog.load_namespace_properties("m")["owner"] == "anna"


def test_tables_of_one_name_and_location(store):
    first = create(store, location="s3://lake/t")
    files = keys(store, first)
    first.catalog.purge_table("n.t")
    wait_for(lambda: not keys(store, first), "the table is purged")
    second = create(store, location="s3://lake/t")
    others = keys(store, second)
    taken = store.cli("table", "undrop", TABLE, check=False)
    assert taken.returncode == 6 and "--to-name" in taken.stderr
    assert "location" in store.cli("table", "undrop", TABLE, "--to-name", "first", check=False).stderr
    assert keys(store, second) == others

    second.catalog.drop_table("n.t")
    assert "--uuid" in store.cli("table", "undrop", TABLE, check=False).stderr
    uuids = [row["uuid"] for row in dropped(store, "it/lake/n")]
    assert uuids == [str(second.metadata.table_uuid), str(first.metadata.table_uuid)]
    store.cli("table", "undrop", TABLE, "--uuid", uuids[1], "--to-name", "first")
    assert keys(store, first) == files | others
    first.catalog.purge_table("n.first")
    wait_for(lambda: keys(store, first) == others, "the second purge spares the other table's files")
    store.cli("table", "dropped", "release", "it/lake/n/first", "--force")
    assert store.cli("table", "undrop", "it/lake/n/first", check=False).returncode == 5
    store.cli("table", "undrop", TABLE)
    assert first.catalog.load_table("n.t").scan().to_arrow().num_rows == 2


def test_an_undrop_that_overtakes_the_purge_loses_no_file(store):
    table = create(store)
    for _ in range(10):
        table.append(ROWS)
    files, catalog = keys(store, table), table.catalog
    for _ in range(5):
        catalog.purge_table("n.t")
        assert catalog._session.post(catalog.url(f"dropped-tables/{table.metadata.table_uuid}/undrop")).status_code == 204
    wait_for(lambda: not store.s3().list_objects_v2(Bucket="lake", Prefix=".lakeport-purges/")["KeyCount"], "no purge is left")
    assert keys(store, table) == files


@pytest.mark.parametrize("window", ["off", "1s"])
def test_the_undrop_period_outlasts_the_window(store, window):
    owner = CarelessOwner(store, has_window=False)
    store.cli("admin", "recovery-window", "set", owner.path, window, "--yes")
    store.cli("admin", "config", "set", "it", "iceberg.undrop_period", "1h")
    drop_both(owner)
    store.cli("admin", "config", "set", "it", "iceberg.undrop_period", "off", "--yes")
    store.cli("admin", "recovery-window", "set", owner.path, window, "--yes")
    store.cli("admin", "recovery-window", "set", "it/lake", "1s", "--yes")
    store.s3().put_object(Bucket="lake", Key="later", Body=b"x")
    store.s3().delete_object(Bucket="lake", Key="later")
    store.restart()
    wait_for(lambda: not held_versions(store, "it/lake"), "a later removal in another bucket has expired")

    store.cli("table", "undrop", f"{owner.path}/n/i")
    assert held_versions(store, owner.path)
    store.cli("table", "undrop", f"{owner.path}/d")
    owner.assert_has(0, 1)
    wait_for(lambda: not held_versions(store, owner.path), "nothing holds the window any more")


def test_a_delta_drop_that_was_refused_is_not_listed_and_one_that_was_resumed_keeps_its_moment(store):
    owner = CarelessOwner(store).share("--table", "s/d", "--delete-protection", "on")
    owner.append(rows(2))
    remove = "table", "remove", f"{owner.path}/d", "--purge", "--force"
    assert store.cli(*remove, check=False).returncode and not dropped(store, owner.path)
    owner.update("--table", "s/d", "--delete-protection", "off")
    # As if that run had deleted the data files, and then died.
    owner.remove("d/part-")
    store.cli(*remove)
    store.cli("table", "undrop", f"{owner.path}/d")
    owner.assert_has(0, 1, 2)


def test_files_in_previous_and_added_locations_return(store):
    table, s3 = create(store, location="s3://lake/old"), store.s3()
    file = io.BytesIO()
    pq.write_table(ROWS, file)
    s3.put_object(Bucket="lake", Key="landing/a.parquet", Body=file.getvalue())
    s3.put_object(Bucket="lake", Key="landing/unrelated", Body=b"x")
    store.cli("table", "location", "add", TABLE, "s3://lake/landing")
    catalog = table.catalog
    catalog.load_table("n.t").add_files(["s3://lake/landing/a.parquet"])
    move = {"requirements": [], "updates": [{"action": "set-location", "location": "s3://lake/new"}]}
    assert catalog._session.post(catalog.url("namespaces/n/tables/t"), json=move).ok
    catalog.load_table("n.t").append(ROWS)
    catalog.purge_table("n.t")
    for key in "landing/a.parquet", "landing/unrelated":
        s3.delete_object(Bucket="lake", Key=key)
    store.cli("table", "undrop", TABLE)
    assert catalog.load_table("n.t").scan().to_arrow().num_rows == 6
    assert [item["Key"] for item in s3.list_objects_v2(Bucket="lake", Prefix="landing/")["Contents"]] == ["landing/a.parquet"]


def test_files_that_a_lifecycle_rule_has_expired_since_return(store):
    table, s3 = create(store), store.s3()
    table.catalog.drop_table("n.t")
    store.cli("admin", "config", "set", "it", "lifecycle.interval", "1s")
    rule = {"ID": "all", "Status": "Enabled", "Filter": {}, "Expiration": {"Days": 1}}
    s3.put_bucket_lifecycle_configuration(Bucket="lake", LifecycleConfiguration={"Rules": [rule]})
    wait_for(lambda: not keys(store, table), "the rule expires the files")
    s3.delete_bucket_lifecycle(Bucket="lake")
    store.cli("table", "undrop", TABLE)
    assert table.catalog.load_table("n.t").scan().to_arrow().num_rows == 2


def test_a_quota_delays_an_undrop_and_an_erasure_ends_it(store):
    owner = CarelessOwner(store)
    drop_both(owner)
    store.cli("admin", "quota", "set", owner.path, "1")
    for name in NAMES.values():
        assert "quota" in store.cli("table", "undrop", f"{owner.path}/{name}", check=False).stderr
    store.cli("admin", "quota", "set", owner.path, "1GiB")
    undrop_both(owner)
    owner.assert_has(0, 1)

    store.cli("admin", "config", "set", "it", "iceberg.undrop_period", "1h")
    folder = owner.iceberg().location().removeprefix("s3://")
    drop_both(owner)
    for path in f"it/{folder}/", f"{owner.path}/d/":
        store.cli("admin", "erase", path, "--yes")
    assert [store.cli("table", "undrop", f"{owner.path}/{name}", check=False).returncode for name in NAMES.values()] == [5, 5]
    assert not [key for key in owner.keys() if ".lakeport-" not in key]


def test_a_delta_table_is_listed_and_undropped_by_those_who_may_use_its_folder(store, tmp_path):
    store.s3().create_bucket(Bucket="data")
    for folder in "own", "other":
        write_deltalake(f"s3://data/{folder}", ROWS, storage_options=store.storage_options())
        store.cli("table", "remove", f"it/data/{folder}", "--purge", "--force")
    uuids = {row["name"]: row["uuid"] for row in dropped(store, "it/data")}
    listing = {"Effect": "Allow", "Action": "s3:ListBucket", "Resource": "arn:aws:s3:::data",
               "Condition": {"StringLike": {"s3:prefix": "own/*"}}}
    for user, actions in ("reader", ["s3:GetObject"]), ("dropper", ["s3:PutObject", "s3:DeleteObject"]), ("writer", ["s3:*"]):
        files = {"Effect": "Allow", "Action": actions, "Resource": "arn:aws:s3:::data/own/*"}
        (tmp_path / "policy.json").write_text(json.dumps({"Version": "2012-10-17", "Statement": [listing, files]}))
        store.cli("admin", "policy", "create", "it", user, str(tmp_path / "policy.json"))
        add_user(store, user, "--policy", user)

    def ask(user, tail="", folder=None):
        body = json.dumps({"location": folder, "uuid": uuids[folder]}) if folder else ""
        url = f"{store.endpoint}/_lakeport/admin/v1/dropped-tables/data{tail}"
        request = AWSRequest("POST" if folder else "GET", url, data=body, headers={"content-type": "application/json"})
        S3SigV4Auth(Credentials(user, f"{user}-secret"), "s3", "us-east-1").add_auth(request)
        return requests.request(request.method, url, data=body, headers=dict(request.headers), timeout=60)

    assert [table["location"] for table in ask("reader").json()["tables"]] == ["own"]
    refused = [("reader", "/undrop", "own"), ("reader", "/release", "own"), ("dropper", "/undrop", "own"), ("writer", "/undrop", "other")]
    assert [ask(*request).status_code for request in refused] == [403] * 4
    assert ask("writer", "/undrop", "own").ok
    assert [row["name"] for row in dropped(store, "it/data")] == ["other"]


def test_a_standby_follows_an_undrop_and_undrops_after_its_promotion(store, own_store):
    standby = own_store()
    add_standby(store, standby)
    owner = CarelessOwner(store)
    wait_current(store)
    drop_both(owner)
    undrop_both(owner)
    wait_current(store)
    assert ", 0 different" in replication(store, "verify", "other", "--data").stdout
    drop_both(owner)
    wait_current(store)
    assert standby.cli("table", "undrop", f"{owner.path}/n/i", check=False).returncode
    store.kill()
    replication(standby, "promote", "--force", "--yes")
    standby.cli("table", "undrop", f"{owner.path}/n/i")
    assert catalog_of(standby, owner.name).load_table("n.i").scan().to_arrow().num_rows == 2
    standby.cli("table", "undrop", f"{owner.path}/d")
    assert DeltaTable(owner.location, storage_options=standby.storage_options()).to_pyarrow_table().num_rows == 2


def test_a_drop_can_require_that_nothing_was_committed_since(store):
    table = create(store)
    seen = table.metadata_location
    table.append(ROWS)
    url = table.catalog.url("namespaces/n/tables/t")
    for location, status in (seen, 409), (table.metadata_location, 204):
        assert table.catalog._session.delete(url, params={"ifMetadataLocation": location}).status_code == status
