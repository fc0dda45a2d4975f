"""Restored tables are valid, and their shares don't widen. `faults/test_table_recovery.py` has two clusters."""

import datetime as dt
import json
import secrets
import time

import delta_sharing
import pyarrow as pa
import pytest
from deltalake import DeltaTable, write_deltalake
from harness.delta_fixture import upload_feed
from harness.rule_owner import TABLES
from harness.rule_readers import data_files
from harness.sites import add_standby, add_user, replication, wait_current
from harness.store import Store, wait_for
from harness.table_restores import CarelessOwner, assert_reads, now, rows
from pyiceberg.types import StringType
from pyiceberg.view.metadata import SQLViewRepresentation, ViewVersion
from sharing.streams.test_false_appends import by_value, delete_as_append
from sharing.streams.test_share_continuity import BATCH, ask, files, ids, latest, table_id


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    started = Store(tmp_path_factory.mktemp("restored"), n_drives=1).start()
    yield started
    started.close()


@pytest.fixture
def owner(store):
    return CarelessOwner(store)


def served(reader):
    return [table for table in TABLES if reader.ask(table).ok]


def restore_path(owner, path, at):
    return owner.store.cli("admin", "restore", "run", f"{owner.path}/{path}", "--at", at, check=False)


def add_operator(store):
    statement = {"Effect": "Allow", "Action": "admin:Restore", "Resource": "*"}
    (store.home / "policy.json").write_text(json.dumps({"Version": "2012-10-17", "Statement": [statement]}))
    store.cli("admin", "policy", "create", "it", "restore", str(store.home / "policy.json"))
    add_user(store, "operator", "--policy", "restore", "--policy", "tablesReadOnly")


def vacuum(owner):
    owner.delta().vacuum(retention_hours=0, enforce_retention_duration=False, dry_run=False)


@pytest.mark.parametrize("source", ["store", pytest.param("standby", marks=pytest.mark.ci), "copy"])
def test_shared_tables_return_with_their_bucket(own_store, tmp_path, source):
    primary, other = (own_store(n_drives=1, args=["--index-groups", "2"]) for _ in range(2))
    if source == "standby":
        add_standby(primary, other)
    elif source == "copy":
        other.s3().create_bucket(Bucket="copies")
        (tmp_path / "key").write_text(secrets.token_hex(32))
        primary.cli("alias", "set", "other", other.endpoint, other.user, other.password)
        replication(primary, "add", "other/copies/a", "--key-file", str(tmp_path / "key"))
    options, settle = ([], lambda _: None) if source == "store" else (["--from", "other"], wait_current)
    owner = CarelessOwner(primary, has_window=source == "store").share_history()
    reader, removed = owner.recipient(), owner.recipient("removed")
    settle(primary)
    owner.append(rows(2, 3))
    at = now()
    owner.append(rows(4, 5))
    owner.update("--row-filter", "tenant = 'a'")
    primary.cli("recipient", "remove", f"{owner.path}-removed")
    settle(primary)
    owner.delete_bucket()
    settle(primary)

    plan = owner.restore(at, *options, "--dry-run")
    assert all(f"Share '{owner.name}' serves 's.{table}'" in plan for table in TABLES)
    assert not primary.s3().list_buckets()["Buckets"] and not served(reader)
    owner.restore(at, *options)
    assert_reads(reader, 0, 2)
    assert not served(removed)
    owner.append(rows(6))
    owner.assert_has(0, 1, 2, 3, 6)
    assert_reads(reader, 0, 2, 6)


def test_a_standby_that_never_got_the_last_commits_restores_the_table(own_store):
    primary, standby = (own_store(n_drives=1, args=["--index-groups", "2"]) for _ in range(2))
    add_standby(primary, standby)
    owner = CarelessOwner(primary, has_window=False).share_history()
    reader = owner.recipient()
    wait_current(primary)
    at = now()
    owner.s3.put_object(Bucket=owner.name, Key="later")
    wait_current(primary)
    standby.terminate()
    # With this much, the backlog leaves out what is deleted already.
    owner.s3.put_object(Bucket=owner.name, Key="later", Body=bytes(2 << 20))
    owner.append(rows(2))
    owner.append(rows(3))
    owner.drop_tables()
    owner.delete_bucket()
    standby.start()
    wait_current(primary)
    assert "lacks a table's later commits" in owner.restore(at, "--from", "other")
    owner.append(rows(4))
    assert_reads(reader, 0, 1, 4)


def test_a_live_table_is_rolled_back_by_a_commit(owner):
    reader = owner.share_history().recipient()
    owner.append(rows(2))
    at, before = now(), owner.iceberg()
    known, old_files = [table_id(reader, table) for table in TABLES], data_files(before)
    write_deltalake(owner.delta(), pa.table({"other": ["x"]}), mode="overwrite", schema_mode="overwrite")
    vacuum(owner)
    owner.iceberg().overwrite(rows(9))
    owner.iceberg().update_schema().delete_column("tenant").add_column("other", StringType()).commit()
    owner.iceberg().maintenance.expire_snapshots().by_ids([one.snapshot_id for one in before.snapshots()]).commit()
    for file in old_files:
        owner.remove(file)
    version, keys = owner.delta().version(), owner.keys()
    assert all("is rolled back" in plan for plan in owner.restore_tables(at, "--dry-run")) and owner.keys() == keys
    assert owner.restore(at).count("has changed since") == 2

    for _ in range(2):
        owner.restore_tables(at)
        owner.assert_has(0, 1, 2)
        assert (owner.delta().version(), next(iter(owner.delta().history(1)))["operation"]) == (version + 1, "RESTORE")
    assert owner.iceberg().metadata.last_column_id == 3
    owner.append(rows(3))
    assert_reads(reader, 0, 1, 2, 3)
    assert [table_id(reader, table) for table in TABLES] == known


def test_a_table_below_the_named_one_is_not_rolled_back(owner):
    inner, options = f"{owner.location}/_inner", owner.store.storage_options()
    write_deltalake(inner, rows(0), storage_options=options)
    at = now()
    write_deltalake(inner, rows(1), mode="append", storage_options=options)
    owner.restore(at, "--table", "d")
    assert DeltaTable(inner, storage_options=options).version() == 1


def test_a_rollback_keeps_deletion_vectors(owner):
    upload_feed(owner.s3, owner.name, "v")
    reader = owner.share_history("--add", f"s:v:delta:{owner.name}:v").recipient()
    at = now()
    (owner.store.home / "rows.csv").write_text("value\n99\n")
    owner.store.cli("table", "import", str(owner.store.home / "rows.csv"), f"{owner.path}/v", "--format", "delta", "--overwrite")
    owner.remove("v/deletion_vector")
    assert "rolled back to version 1" in owner.restore(at, "--table", "v")
    assert sorted(delta_sharing.load_as_pandas(reader.url("v"), use_delta_format=True).value) == [0, 1, 3, 4, 6, 7, 8, 9]


def test_an_iceberg_stream_continues_unless_commits_were_lost(owner):
    reader, first = owner.share_history().recipient(), now()
    owner.append(rows(2))
    assert ids(files(ask(reader, "i", startingVersion=2))) == [2]
    at, committed_ms = now(), owner.iceberg().current_snapshot().timestamp_ms
    wait_for(lambda: time.time() * 1000 > committed_ms + 2000, "a restored manifest can be told from the original")
    owner.delete_bucket()
    owner.restore(at)
    owner.append(rows(3))
    assert ids(files(ask(reader, "i", startingVersion=2))) == [2, 3]
    owner.drop_tables()
    owner.restore(first)
    owner.append(rows(4))
    assert ask(reader, "i", startingVersion=4).status_code == 400
    assert_reads(reader, 0, 1, 4)


def test_every_commit_is_found_although_writers_clean_up(owner):
    cleaning = {"write.metadata.previous-versions-max": "1", "write.metadata.delete-after-commit.enabled": "true"}
    owner.iceberg().transaction().set_properties(cleaning).commit_transaction()
    owner.delta().alter.set_table_properties({"delta.logRetentionDuration": "interval 0 seconds"})
    times = {}
    for n in range(2, 8):
        owner.append(rows(n))
        owner.delta().create_checkpoint()
        owner.delta().cleanup_metadata()
        times[n] = now()
    owner.drop_tables()
    for n in 4, 2, 7:
        owner.restore_tables(times[n])
        owner.assert_has(*range(n + 1))


def test_the_metadata_file_of_a_backup_outlives_a_restore_and_the_cleanup_after_it(own_store, tmp_path):
    owner = CarelessOwner(own_store(n_drives=1))
    cleaning = {"write.metadata.previous-versions-max": "1"}
    owner.iceberg().transaction().set_properties(cleaning).commit_transaction()
    at = now()
    owner.append(rows(2))
    (tmp_path / "key").write_text(secrets.token_hex(32))
    owner.store.cli("admin", "backup", "configure", "it", str(tmp_path / "backups"), "--key-file", str(tmp_path / "key"), "--every", "off")
    owner.store.cli("admin", "backup", "create", "it")
    files = [owner.iceberg().metadata_location.split("/", 3)[3]]
    owner.restore_tables(at)
    owner.store.cli("admin", "backup", "create", "it")

    def is_cleaned_up():
        owner.append(rows(3))
        files.append(owner.iceberg().metadata_location.split("/", 3)[3])
        return set(files[1:]) - set(owner.keys())

    wait_for(is_cleaned_up, "a later metadata file is deleted")
    assert files[0] in owner.keys()


def test_damaged_tables_are_repaired(owner):
    reader = owner.share_history().recipient()
    owner.append(rows(2))
    at = now()
    owner.append(rows(3))
    owner.remove(f"d/_delta_log/{0:020}")
    owner.s3.put_object(Bucket=owner.name, Key=owner.keys("d/part")[0], Body=b"junk")
    owner.remove(owner.iceberg().location())
    owner.restore_tables(at)
    owner.assert_has(0, 1, 2)
    assert_reads(reader, 0, 1, 2)


def test_a_table_that_lacks_a_file_does_not_appear(owner):
    owner.remove("d/part")
    owner.remove(data_files(owner.iceberg())[0])
    at = now()
    owner.drop_tables()
    for options in ["--dry-run"], []:
        assert owner.restore(at, *options, fails=True).count("the source has no file") == 2
    assert not owner.keys("d/") and not owner.catalog.list_tables("n")
    assert "had no table 'n/x'" in owner.restore(at, "--table", "n/x", fails=True)


@pytest.mark.parametrize("by_name", ["off", "on"])
def test_a_replacement_is_set_aside(owner, by_name):
    reader = owner.share_history("--by-name", by_name, "--row-filter", "tenant = 'a'").recipient()
    at, log = now(), owner.keys("d/_delta_log/")
    owner.remove("d/")
    owner.catalog.rename_table("n.i", "n.old")
    write_deltalake(owner.location, rows(10), storage_options=owner.store.storage_options())
    owner.catalog.create_table("n.i", rows(0).schema).append(rows(10))
    owner.append(rows(12))
    if by_name == "on":
        wait_for(lambda: len(served(reader)) == 2 and reader.pandas("i")[0]["id"] == 10, "the successors are shared")
    assert all("--overwrite" in error for error in owner.restore_tables(at, fails=True))
    owner.assert_has(10, 12)
    owner.restore_tables(at, "--overwrite")
    owner.assert_has(0, 1)
    assert owner.keys("d/_delta_log/") == log and len(owner.keys("d/_replaced_logs/")) == 2
    assert len(owner.store.cli_json("table", "dropped", "list", owner.path)) == 1
    wait_for(lambda: len(served(reader)) == 2, "the restored tables are shared")
    assert_reads(reader, 0)


@pytest.mark.parametrize("is_deleted", [False, True])
@pytest.mark.parametrize("words", ["only since", "withholds the versions"])
def test_rows_that_a_share_withheld_do_not_reach_it(owner, words, is_deleted):
    if words != "only since":
        owner.share_history()
    at = now()
    owner.delete("id = 1")
    later = now()
    if words == "only since":
        owner.share("--history", "off")
    else:
        owner.update("--start-version", "current")
    reader = owner.recipient()
    owner.append(rows(2))
    owner.iceberg().transaction().set_properties(a="b").commit_transaction()
    if is_deleted:
        owner.delete_bucket()
    assert all(words in error for error in owner.restore_tables(at, fails=True))
    assert all(row["id"] != 1 for table in served(reader) for row in reader.pandas(table))
    owner.restore_tables(later)
    assert_reads(reader, 0)


@pytest.mark.parametrize("is_deleted", [False, True])
@pytest.mark.parametrize("what", ["recipient", "its present rules", "the present properties"])
def test_rows_that_were_deleted_before_access_widened_do_not_return(owner, what, is_deleted):
    reader = owner.share_history("--row-filter", "tenant = current_recipient('tenant')").recipient("r", "tenant=a")
    at = now()
    owner.delete("id = 1")
    later = now()
    owner.append(rows(3))
    if what == "recipient":
        reader = owner.recipient("new", "tenant=b")
    elif what == "its present rules":
        owner.update("--row-filter", "tenant = 'b'")
    else:
        owner.store.cli("recipient", "update", f"{owner.path}-r", "--property", "tenant=b")
    owner.delete("id = 0")
    if is_deleted:
        owner.delete_bucket()
    for _ in range(2):
        assert all(f"has had {what}" in error for error in owner.restore_tables(at, fails=True))
        assert all(row["id"] != 1 for table in served(reader) for row in reader.pandas(table))
        # An append is no obstacle.
        owner.restore_tables(later)
        owner.assert_has(0)


def test_rows_that_a_false_append_deleted_do_not_return_to_a_new_recipient(owner, monkeypatch):
    owner.share_history()
    at = now()
    owner.delta().delete("id = 1")
    delete_as_append(owner, by_value, monkeypatch)
    owner.recipient()
    assert all("has had recipient" in error for error in owner.restore_tables(at, fails=True))


@pytest.mark.ci
def test_the_latest_state_of_a_replica_needs_widen_shares(own_store):
    primary, standby = (own_store(n_drives=1, args=["--index-groups", "2"]) for _ in range(2))
    add_standby(primary, standby)
    owner = CarelessOwner(primary).share_history()
    reader = owner.recipient()
    wait_current(primary)
    replication(primary, "pause", "other")
    wait_for(lambda: primary.cli_json("admin", "replication", "status", "it")[0]["replicas"][0]["state"] == "paused", "it is paused")
    owner.drop_tables()
    assert "--widen-shares" in owner.restore("latest", "--from", "other", fails=True)
    assert not served(reader)
    owner.restore("latest", "--from", "other", "--widen-shares")
    assert_reads(reader, 0, 1)


def test_only_who_may_change_shares_can_widen_them(owner):
    owner.share_history()
    at = now()
    owner.delete("id = 1")
    reader = owner.recipient()
    owner.delete_bucket()
    assert "--widen-shares" in owner.restore(at, fails=True)
    add_operator(owner.store)
    owner.store.cli("alias", "set", "operator", owner.store.endpoint, "operator", "operator-secret")
    refused = owner.store.cli("admin", "restore", "run", "operator", owner.name, "--at", at, "--widen-shares", check=False)
    assert "DeltaSharingUpdateShare" in refused.stderr and not served(reader)
    assert "only since" in owner.restore(at, "--widen-shares")
    assert_reads(reader, 0, 1)


@pytest.mark.parametrize("way", ["volume", "directory"])
def test_deleted_files_do_not_return_to_a_folder_that_was_opened_later(owner, way):
    [secret], first = owner.keys("d/part"), now()
    owner.delete("id = 1")
    second = now()
    vacuum(owner)
    if way == "volume":
        owner.store.cli("share", "create", owner.path, "s", f"v:volume:{owner.name}:d")
    else:
        owner.share("--table", "s/d", "--history", "on", "--directory-access", "on")
    third = now()
    assert "only since" in owner.restore(first, "--table", "d", fails=True)
    assert "only since" in restore_path(owner, secret, first).stdout
    owner.remove("d/")
    assert "only since" in owner.restore(second, fails=way == "volume")
    assert secret not in owner.keys()
    owner.restore(third)
    owner.assert_has(0)


def test_parts_of_a_log_or_of_metadata_leave_a_valid_table(owner):
    reader = owner.share_history().recipient()
    owner.delete("id = 1")
    at, commit = now(), f"d/_delta_log/{0:020}.json"
    metadata = owner.iceberg().location() + "/metadata/"
    owner.remove(commit)
    assert not restore_path(owner, commit, at).returncode
    assert_reads(reader, 0)
    owner.remove("d/")
    owner.remove(metadata)
    assert "--table FOLDER" in restore_path(owner, commit, at).stderr and not owner.keys("d/")
    for prefix in "d/_delta_log/", metadata.split("/", 3)[3]:
        assert not restore_path(owner, prefix, at).returncode
    owner.assert_has(0)
    assert_reads(reader, 0)


@pytest.mark.parametrize("is_bound_later", [False, True])
def test_a_column_that_is_replaced_under_reused_version_numbers_closes_the_table(owner, is_bound_later):
    reader = owner.share_history().recipient()
    if not is_bound_later:
        owner.update("--columns", "id,tenant")
    at = now()
    owner.append(rows(2))
    owner.append(rows(3))
    if is_bound_later:
        owner.update("--columns", "id,tenant")
    assert reader.ask("d").ok
    owner.remove("d/")
    owner.restore(at, "--table", "d")
    for data in rows(0).select(["id"]), rows(0):
        write_deltalake(owner.delta(), data, mode="overwrite", schema_mode="overwrite")
    assert reader.ask("d").status_code == 400
    owner.update("--columns", "id,tenant")
    assert reader.ids("d") == [0]


def test_a_delayed_share_does_not_publish_undone_commits(owner):
    reader = owner.share_history("--publish", "delay:1h").recipient()
    at = now()
    owner.append(rows(2))
    owner.remove("d/")
    assert "is delayed" in owner.restore(at, "--table", "d", fails=True)
    owner.update("--publish", "manual")
    owner.restore(at, "--table", "d")
    owner.store.cli("share", "publish", owner.path)
    owner.update("--publish", "delay:1h")
    assert reader.ids("d") == [0, 1]


def test_a_pin_publishes_nothing_new(owner):
    reader = owner.share_history("--publish", "manual").recipient()
    first = now()
    owner.append(rows(2))
    owner.store.cli("share", "publish", owner.path)
    owner.append(rows(3))
    at = now()
    owner.delete_bucket()
    owner.restore(at)
    assert_reads(reader, 0, 1, 2)

    # The published version's number goes to another commit.
    owner.drop_tables()
    assert "must be published again" in owner.restore(first)
    owner.append(rows(7))
    assert all(row["id"] != 7 for table in served(reader) for row in reader.pandas(table))
    owner.store.cli("share", "publish", owner.path)
    assert_reads(reader, 0, 1, 7)


def test_a_delay_still_holds_commits_back(owner):
    reader = owner.share_history("--publish", "delay:1h").recipient()
    owner.append(rows(2))
    at = now()
    owner.delete_bucket()
    assert "its delay" in owner.restore(at)
    assert all(row["id"] != 2 for table in served(reader) for row in reader.pandas(table))


@pytest.mark.parametrize("is_discovered", [False, True])
def test_streams_are_stopped_when_versions_are_lost(owner, is_discovered):
    owner.store.cli("share", "create", owner.path, "s", f"*:delta:{owner.name}:/" if is_discovered else f"d:delta:{owner.name}:d")
    owner.update("--history", "on", "--row-filter", "id < 9")
    behind, ahead = owner.recipient("behind"), owner.recipient("ahead")
    assert ids(files(ask(behind, "d", startingVersion=0))) == [0, 1]
    at, known = now(), table_id(behind, "d")
    owner.append(rows(2))
    assert ids(files(ask(ahead, "d", startingVersion=0))) == [0, 1, 2]
    owner.delete_bucket()
    if is_discovered:
        wait_for(lambda: "skipped" in str(owner.info()) and "bucket was deleted: to share" in str(owner.info()), "the table has left")
    owner.restore(at)
    owner.append(rows(3))
    owner.append(rows(4))
    wait_for(lambda: behind.ask("d", "version").ok, "the table is shared")
    assert known != table_id(behind, "d") == table_id(ahead, "d")
    assert ahead.ids("d") == [0, 1, 3, 4]
    assert "reload the table" in ask(ahead, "d", agent=BATCH, startingVersion=2).text
    assert ids(files(ask(ahead, "d", agent=BATCH, startingVersion=latest(ahead, "d")))) == [4]


def test_a_warehouse_returns_with_its_namespaces_views_and_key(owner):
    owner.store.cli("admin", "kms", "create", "it", owner.name)
    owner.store.cli("table", "encrypt", "set", "SSE-KMS", "--sse-kms-key-id", owner.name, owner.path)
    owner.catalog.create_namespace("n.empty", {"team": "a"})
    sql = SQLViewRepresentation(type="sql", sql="SELECT * FROM i", dialect="spark")
    version = ViewVersion(version_id=1, schema_id=0, timestamp_ms=1, summary={}, representations=[sql], default_namespace=["n"])
    owner.catalog.create_view("n.v", owner.iceberg().schema(), version)
    owner.store.cli("share", "create", owner.path, "s", f"*:iceberg:{owner.name}:n")
    owner.update("--row-filter", "tenant = 'a'")
    owner.append(rows(2))
    reader, at = owner.recipient(), now()
    owner.catalog.create_table("n.later", rows(0).schema)
    owner.delete_bucket()
    owner.restore(at)
    assert owner.catalog.list_tables("n") == [("n", "i")] and owner.catalog.load_namespace_properties("n.empty")["team"] == "a"
    assert owner.catalog.load_view("n.v").metadata.versions[0].representations[0].root.sql == sql.sql
    assert owner.name in owner.s3.put_object(Bucket=owner.name, Key="new")["SSEKMSKeyId"]
    wait_for(lambda: served(reader), "the table is discovered")
    assert reader.ids("i") == [0, 2]
    owner.assert_has(0, 1, 2)


def test_a_copy_goes_only_where_no_share_finds_it(owner):
    owner.store.cli("share", "create", owner.path, "s", f"*:delta:{owner.name}:open")
    at = now()
    owner.append(rows(2))
    assert "would serve the copy" in owner.restore(at, "--table", "d", "--to", f"{owner.name}/open/d", fails=True)
    assert "absolute paths" in owner.restore(at, "--table", "n/i", "--to", f"{owner.name}/i", fails=True)
    owner.restore(at, "--table", "d", "--to", f"{owner.name}/copy")
    assert DeltaTable(f"s3://{owner.name}/copy", storage_options=owner.store.storage_options()).to_pyarrow_table().num_rows == 2


def test_the_console_restores_a_live_and_a_deleted_table(console_store, tab):
    store = console_store(n_drives=1)
    owner, console = CarelessOwner(store).share_history(), tab(store.console)
    # The field has whole seconds.
    second = int(time.time()) + 1
    at = dt.datetime.fromtimestamp(second).isoformat().removesuffix(":00")
    wait_for(lambda: time.time() > second + 0.1, "that second has passed")
    owner.append(rows(2))
    console.sign_in(store.user, store.password)
    for name in "Tables", "d", "History":
        console.follow(name)
    console.click("Restore")
    console.fill(As_of="2020-01-01T00:00")
    console.click("Show changes")
    console.check("restore-table-refused", "Fix:")
    console.fill(As_of=at)
    console.click("Show changes")
    console.check("restore-table-plan", f"Share '{owner.name}' serves 's.d'")
    assert owner.delta().version() == 1
    console.click("Restore table")
    console.see("Restored d")
    console.click("Close")
    console.see("RESTORE")
    assert owner.delta().to_pyarrow_table().num_rows == 2

    owner.delete_bucket()
    console.follow("Tables")
    console.click("Restore a table")
    console.fill(Warehouse_or_bucket=owner.name, Table="n/i", As_of=at)
    console.click("Show changes")
    console.click("Restore table")
    console.check("restore-table-done", "Restored n/i")
    assert owner.recipient().ids("i") == [0, 1]

    add_user(store, "reader", "--policy", "tablesReadOnly")
    other = tab(store.console)
    other.sign_in("reader", "reader-secret")
    other.follow("Tables")
    other.see("Refresh")
    assert not other.page.get_by_text("Restore a table").count()

    add_operator(store)
    operator = tab(store.console)
    operator.sign_in("operator", "operator-secret")
    operator.follow("Tables")
    operator.click("Restore a table")
    operator.fill(Warehouse_or_bucket=owner.name, Table="d", As_of=at)
    operator.click("Show changes")
    operator.check("restore-table-would-widen", f"has had recipient '{owner.name}-r' only since")
    store.cli("recipient", "remove", f"{owner.path}-r")
    operator.click("Show changes")
    operator.click("Restore table")
    operator.see("Restored d")
    owner.assert_has(0, 1)
