"""Lifecycle rules and purges delete nothing on a guess, and neither a quota nor Object Lock makes them fail silently."""

import datetime

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from deltalake import DeltaTable, write_deltalake
from governance import catalog_of, keys
from harness.store import wait_for
from pyiceberg.exceptions import ForbiddenError
from pyiceberg.io.pyarrow import PyArrowFileIO

ROWS = pa.table({"id": [1, 2]})
DUE = {"ID": "all", "Status": "Enabled", "Filter": {}, "Expiration": {"Date": datetime.datetime(2020, 1, 1)}}


@pytest.fixture
def store(own_store):
    store = own_store(args=["--lifecycle-day", "1s"])
    store.cli("admin", "config", "set", "it", "lifecycle.interval", "1s")
    store.cli("table", "warehouse", "create", "it/lake")
    catalog_of(store, "lake").create_namespace("n")
    return store


def set_rules(store, bucket, *rules):
    store.s3().put_bucket_lifecycle_configuration(Bucket=bucket, LifecycleConfiguration={"Rules": list(rules)})


def finished_run(store, bucket):
    def last():
        return store.cli_json("admin", "lifecycle", "status", f"it/{bucket}")[0].get("last")

    wait_for(last, "a run has ended")
    return last()


def spared(store, bucket):
    return {item["reason"] for item in finished_run(store, bucket)["spared"]}


def put_parquet(store, bucket, key):
    pq.write_table(ROWS, body := pa.BufferOutputStream())
    store.s3().put_object(Bucket=bucket, Key=key, Body=body.getvalue().to_pybytes())
    return f"s3://{bucket}/{key}"


@pytest.mark.ci
def test_delta_tables_expire_only_by_a_rule_that_says_so(store):
    s3 = store.s3()
    s3.create_bucket(Bucket="raw")
    for folder in "a.b/with space", "scratch":
        write_deltalake(f"s3://raw/{folder}", ROWS, storage_options=store.storage_options())
    put_parquet(store, "raw", "a.b/loose.parquet")
    table = keys(s3, "raw", "a.b/with")
    set_rules(store, "raw", DUE, {**DUE, "ID": "tmp:expire-delta-tables", "Filter": {"Prefix": "scratch/"}})
    assert spared(store, "raw") == {"Delta table s3://raw/a.b/with space/"}
    assert keys(s3, "raw") == table
    assert DeltaTable("s3://raw/a.b/with space", storage_options=store.storage_options()).version() == 0
    assert not any("Expiration" in s3.head_object(Bucket="raw", Key=key) for key in table)
    assert "Expiration" in s3.put_object(Bucket="raw", Key="a.b/other.parquet", Body=b"x")

    def audited():
        return [record for record in store.cli_json("admin", "audit", "search", "it", "--event", "lifecycle") if "loose" in str(record)]

    wait_for(audited, "the expiry is in the audit log")
    assert [record["path"] for record in audited()] == ["/raw/a.b/loose.parquet"]


def test_staged_and_imported_files_are_spared_also_if_manifests_are_unreadable(store):
    s3, catalog = store.s3(), catalog_of(store, "lake")
    for bucket in "raw", "later":
        s3.create_bucket(Bucket=bucket)
    table = catalog.create_table("n.t", ROWS.schema)
    table.io = PyArrowFileIO(
        {"s3.endpoint": store.endpoint, "s3.access-key-id": store.user, "s3.secret-access-key": store.password, "s3.region": "us-east-1"}
    )
    put_parquet(store, "raw", "loose.parquet")
    put_parquet(store, "later", "maybe.parquet")
    s3.put_object(Bucket="later", Key="app.log", Body=b"x")
    table.add_files([put_parquet(store, "raw", "imported.parquet")])
    staged = catalog.create_table_transaction("n.staged", ROWS.schema)
    staged.append(ROWS)
    for bucket in "raw", "lake":
        set_rules(store, bucket, DUE)
    assert spared(store, "raw") == {"imported by a catalog table"} and keys(s3, "raw") == ["imported.parquet"]
    assert spared(store, "lake") == {"catalog table n.t", "a table that is being created"}
    staged.commit_transaction()
    table = catalog.load_table("n.staged")
    assert len(table.scan().to_arrow()) == 2

    table.append(ROWS)
    with table.io.new_output(table.current_snapshot().manifest_list).create(overwrite=True) as manifest_list:
        manifest_list.write(b"torn")
    set_rules(store, "later", DUE)
    assert "lake/n/staged" in spared(store, "later").pop() and keys(s3, "later") == ["maybe.parquet"]


def test_an_object_whose_tag_is_removed_during_a_run_stays(store):
    s3 = store.s3()
    store.cli("admin", "config", "set", "it", "lifecycle.rate", "2")
    for n in range(8):
        s3.put_object(Bucket="lake", Key=f"k{n}", Body=b"x", Tagging="expire=yes")
    set_rules(store, "lake", {**DUE, "Filter": {"Tag": {"Key": "expire", "Value": "yes"}}})
    wait_for(lambda: len(keys(s3, "lake")) < 8, "the run has begun")
    s3.delete_object_tagging(Bucket="lake", Key="k7")
    finished_run(store, "lake")
    assert keys(s3, "lake") == ["k7"]


def test_a_purge_over_the_quota_reports_what_object_lock_keeps(store):
    s3, catalog = store.s3(), catalog_of(store, "lake")
    s3.put_bucket_versioning(Bucket="lake", VersioningConfiguration={"Status": "Enabled"})
    s3.put_object_lock_configuration(Bucket="lake", ObjectLockConfiguration={"ObjectLockEnabled": "Enabled"})
    table = catalog.create_table("n.t", ROWS.schema, location="s3://lake/t")
    for _ in range(2):
        table.append(ROWS)
    held = keys(s3, "lake", "t/data/")[0]
    s3.put_object(Bucket="lake", Key=held.replace("00000-0-", "00007-0-"), Body=b"of a failed commit")
    assert len(keys(s3, "lake", "t/data/")) == 3
    s3.put_object_legal_hold(Bucket="lake", Key=held, LegalHold={"Status": "ON"})
    store.cli("admin", "quota", "set", "it/lake", "1KiB")
    with pytest.raises(ForbiddenError, match="quota"):
        table.transaction().set_properties(owner="sales").commit_transaction()
    table = catalog.load_table("n.t")
    table.maintenance.expire_snapshots().by_id(table.snapshots()[0].snapshot_id).commit()

    removed = store.cli_json("table", "remove", "it/lake/n/t", "--purge", "--force")[0]
    assert "Object Lock protects 1 files" in removed["purgeDelayed"]
    wait_for(lambda: store.cli_json("table", "maintenance", "status", "it/lake"), "the purge is reported")
    [row] = store.cli_json("table", "maintenance", "status", "it/lake")
    assert (row["type"], row["name"], row["lastRun"]["lockedFiles"]) == ("purge", "t", 1)
    assert keys(s3, "lake", "t/data/") == [held]


def test_a_delta_table_is_vacuumed_over_the_quota(store):
    for _ in range(2):
        write_deltalake("s3://lake/d", ROWS, mode="overwrite", storage_options=store.storage_options())
    store.cli("admin", "quota", "set", "it/lake", "1")

    def vacuum():
        store.cli("table", "vacuum", "it/lake/d", "--retain", "1s", "--force", "--yes")
        return len(keys(store.s3(), "lake", "d/part-")) == 1

    wait_for(vacuum, "the removed file is deleted")
