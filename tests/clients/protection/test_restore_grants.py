"""Grants and Delta entries return with a metadata backup or a restore as of a time. Revoked grants don't."""

import pytest
from harness.granted_lake import FOLDERS, IDS, assert_access, fill, grant, may_write, names, register, revoke, uuid_of, write
from harness.sites import catalog
from harness.table_restores import now

from protection.test_restore_replay import SOURCES, back_up


@pytest.fixture
def store(own_store):
    return fill(own_store(n_drives=1))


def restore(store, path, at, *options, fails=False):
    done = store.cli("admin", "restore", "run", f"it/{path}", "--at", at, *options, check=False)
    assert bool(done.returncode) == fails, done.stdout + done.stderr
    return done.stdout + done.stderr


def delete_folder(store, folder):
    s3, (bucket, prefix) = store.s3(), folder.split("/", 1)
    for found in s3.list_objects_v2(Bucket=bucket, Prefix=f"{prefix}/").get("Contents", []):
        s3.delete_object(Bucket=bucket, Key=found["Key"])


@pytest.mark.parametrize("source", [pytest.param("journal", marks=pytest.mark.ci), "snapshot"])
def test_a_backup_keeps_entries_and_the_grants_that_were_not_revoked(store, source):
    grant(store, "ops", "cat")
    grant(store, "ops/logs", "team")
    restore_backup = back_up(store, source)
    catalog(store).rename_table("sales.items", "sales.goods")
    revoke(store, "sales/goods", "ann")
    revoke(store, "sales/orders", "ann", "write")
    revoke(store, "ops", "cat")
    revoke(store, "ops/logs", "team")
    revoke(store, "hr", "team")
    grant(store, "hr", "team", "write")
    grant(store, "hr/pay", "ann")
    listed = [one for one in restore_backup()["restrictions"] if one["object"] == "tableGrant"]
    assert len(listed) == 4 and all(one["repeatable"] for one in listed), listed
    assert names(store) == sorted(IDS)
    assert_access(store, ann=["sales.orders"])
    assert not may_write(store, "ann", "data/orders") and not may_write(store, "bob", "lake/pay")
    grant(store, "ops/logs", "cat")
    assert_access(store, ann=["sales.orders"], cat=["ops.logs"])


@SOURCES
@pytest.mark.parametrize("change", ["left", "disabled", "replaced"])
def test_a_backup_does_not_give_a_former_member_the_grants_of_a_group(store, source, change):
    restore_backup = back_up(store, source)
    store.cli("admin", "group", "update", "it/team", *(["--disable"] if change == "disabled" else ["--remove", "bob"]))
    if change == "replaced":
        store.cli("admin", "group", "delete", "it/team")
        store.cli("admin", "group", "create", "it/team", "--add", "bob")
    restore_backup()
    assert_access(store, bob=[])


def test_the_check_of_a_store_counts_each_table_once_and_names_an_entry_without_a_log(store):
    write(store, "data/unregistered", 1)
    assert "6 tables" in store.cli("admin", "backup", "check", "it").stdout
    delete_folder(store, "data/logs")
    done = store.cli("admin", "backup", "check", "it", check=False)
    assert done.returncode and "invalid table: lake/ops/logs" in done.stdout, done.stdout


@pytest.mark.ci
def test_a_warehouse_returns_with_its_tables_in_all_buckets_and_their_remaining_grants(store):
    grant(store, "ops", "cat")
    uuids, at = {name: uuid_of(store, name) for name in IDS}, now()
    revoke(store, "ops", "cat")
    store.cli("table", "warehouse", "remove", "it/lake", "--purge", "--force")
    for folder in "data/orders", "data/logs":
        delete_folder(store, folder)
    store.s3().delete_bucket(Bucket="data")
    assert "lake/sales/orders" in restore(store, "lake", at, "--dry-run")
    assert store.s3().list_buckets()["Buckets"] == []
    restore(store, "lake", at)
    assert {name: uuid_of(store, name) for name in IDS} == uuids
    assert_access(store)
    assert "Table '" not in restore(store, "lake", at)


def test_a_delta_table_is_restored_by_its_name_of_that_time(store):
    at, own = now(), catalog(store)
    write(store, "data/orders", 9, mode="overwrite")
    own.rename_table("sales.orders", "hr.orders")
    assert "has changed since" in restore(store, "lake", at)
    assert_access(store, {"hr.orders": [9]}, {"hr.orders": "data/orders"},
                  ann=["hr.orders", "sales.items"], bob=["hr.orders", "hr.pay", "hr.people"])
    assert "had no table" in restore(store, "lake", at, "--table", "hr/orders", fails=True)
    assert "table register" in restore(store, "lake", at, "--table", "sales/orders", "--to", "data/copy/")
    restore(store, "lake", at, "--table", "sales/orders")
    assert_access(store)
    register(store, "ops.copy", "data/copy")


def test_a_table_returns_alone_into_a_deleted_warehouse(store):
    at = now()
    store.cli("table", "warehouse", "remove", "it/lake", "--purge", "--force")
    restore(store, "lake", at, "--table", "sales/orders")
    assert names(store) == ["sales.orders"]
    assert_access(store, ann=["sales.orders"], bob=[])


def test_a_folder_is_restored_without_its_entry(store):
    at = now()
    catalog(store).drop_table("sales.orders")
    delete_folder(store, "data/orders")
    restore(store, "data", at)
    assert_access(store, ann=["sales.items"])
    restore(store, "lake", at, "--table", "sales/orders")
    assert_access(store)


def test_grants_do_not_return_to_another_table_in_the_folder(store):
    at = now()
    catalog(store).drop_table("sales.orders")
    delete_folder(store, "data/orders")
    write(store, "data/orders", 9)
    restore(store, "lake", at)
    assert "--overwrite" in restore(store, "lake", at, "--table", "sales/orders", fails=True)
    assert_access(store, ann=["sales.items"])
    register(store, "ops.other", "data/orders")
    assert "ops.other now lies" in restore(store, "lake", at, "--table", "sales/orders", "--overwrite", fails=True)
    catalog(store).rename_table("ops.other", "sales.orders")
    grant(store, "sales/orders", "cat")
    assert_access(store, {"sales.orders": [9]}, ann=["sales.items"], cat=["sales.orders"])
    restore(store, "lake", at, "--table", "sales/orders", "--overwrite")
    assert_access(store)


def test_a_namespace_grant_does_not_pass_to_a_namesake_that_a_restore_fills(store):
    at, own = now(), catalog(store)
    for name in "hr.pay", "hr.people":
        own.drop_table(name)
    own.drop_namespace("hr")
    own.create_namespace("hr")
    restore(store, "lake", at)
    assert names(store) == sorted(IDS)
    assert_access(store, bob=[])


@pytest.mark.parametrize("removed", ["rows", "entry"])
def test_a_later_share_of_the_namespace_does_not_get_what_was_removed_before(store, removed):
    at = now()
    if removed == "rows":
        write(store, FOLDERS["ops.logs"], 9, mode="overwrite")
    else:
        catalog(store).drop_table("ops.logs")
    store.cli("share", "create", "it/later", "s", "*:iceberg:lake:ops")
    store.cli("share", "token", "create", "it/later")
    if removed == "rows":
        catalog(store).drop_table("ops.logs")
        delete_folder(store, FOLDERS["ops.logs"])
    store.cli("share", "sync", "it/later")
    assert "--widen-shares" in restore(store, "lake", at, "--table", "ops/logs", fails=True)
    assert "ops.logs" not in names(store)
    restore(store, "lake", at, "--table", "ops/logs", "--widen-shares")
    assert "ops.logs" in names(store)
