"""The owner, and no recipient, decides how much a share retains."""

import datetime as dt
import os
import time

import pyarrow as pa
import pytest
import requests
from harness.rule_owner import TABLES, Owner
from harness.store import Store, wait_for

from sharing.streams.test_share_retention import await_release, changes, clean_up, download, ids_in, retained, rows, writer


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    started = Store(tmp_path_factory.mktemp("bounds"), n_drives=1).start()
    yield started
    started.close()


@pytest.mark.parametrize("rule", [pytest.param((), marks=pytest.mark.ci), ("--mask", "note=redact")], ids=["plain", "masked"])
def test_deleted_files_are_closed_to_later_recipients_and_go_with_their_reader(store, rule):
    owner = writer(store)
    reader = owner.share_history(*rule).recipient()
    owner.append(rows(3))
    assert all(ids_in(changes(reader, table, 2, 2)) == [3] for table in TABLES)
    owner.delete("id = 3")
    owner.append(rows(4))
    clean_up(owner)
    later = owner.recipient("later")
    for table in TABLES:
        assert ids_in(changes(reader, table, 2, 2)) == [3]
        assert [later.ask(table, **body).status_code for body in ({"version": 2}, {"startingVersion": 2})] == [400, 400]
    assert owner.info()["retained"]["streamBytes"] > 0 and "for streams" in store.cli("share", "info", owner.path).stdout
    store.cli("recipient", "remove", f"{owner.path}-r")
    wait_for(lambda: retained(owner) == 0, "the other recipient keeps nothing")


def test_a_repeated_request_keeps_no_file_beyond_the_window(own_store):
    owner = writer(own_store(n_drives=1))
    reader = owner.share_history().recipient()
    owner.append(rows(3))
    files = [file for table in TABLES for file in changes(reader, table, 2, 2)]
    owner.delete("id = 3")
    owner.append(rows(4))
    clean_up(owner)
    assert ids_in(files) == [3, 3]
    owner.store.cli("admin", "config", "set", "it", "delta_sharing.history_window", "5s", "--yes")
    wait_for(lambda: [reader.ask(table, startingVersion=2) for table in TABLES] and retained(owner) == 0, "the files are released")
    for answer in [*map(download, files), *(reader.ask(table, startingVersion=2) for table in TABLES)]:
        assert "reload" in answer.text or "as a snapshot" in answer.text, answer.text


def test_the_output_of_compactions_is_not_retained(store):
    owner = Owner(store, pa.table({"id": range(100), "note": [os.urandom(2_000).hex() for _ in range(100)]}))
    owner.delta().alter.set_table_properties({"delta.logRetentionDuration": "interval 0 seconds"})
    reader = owner.share_history().recipient()
    for n in range(6):
        owner.append(rows(100 + n))
        assert all(reader.ask(table, startingVersion=2).ok for table in TABLES)
        store.cli("table", "optimize", f"{owner.path}/d", f"{owner.path}/n/i")
    clean_up(owner)
    await_release(owner)
    # Each version of each table has 200 kB. The Iceberg table keeps the one that its first changes refer to.
    assert retained(owner) < 600_000
    assert all(ids_in(reader.lines(table, "add", startingVersion=2)) == list(range(100, 106)) for table in TABLES)


def test_a_load_has_expired_snapshots_only_as_far_as_a_stream_may_need_them(store):
    owner = writer(store)
    scanning, paused = owner.share_history().recipient("scans"), owner.recipient("pauses")
    checkpoint = paused.iceberg("i").current_snapshot().snapshot_id
    for n in range(40):
        owner.iceberg().append(rows(10 + n))
        owner.iceberg().maintenance.expire_snapshots().older_than(dt.datetime.now(dt.UTC)).commit()
        assert len(scanning.iceberg("i").snapshots()) <= 20
    assert all(paused.iceberg("i").snapshot_by_id(checkpoint) for _ in range(3))


@pytest.mark.ci
def test_a_deleted_shared_table_is_named_and_comes_back_by_default(store):
    owner = Owner(store, rows(1, 2))
    reader = owner.share_history().recipient()
    time.sleep(0.002)
    moment = dt.datetime.now(dt.UTC).isoformat(timespec="milliseconds")
    assert f"{owner.name} (as s.d)" in store.cli("rm", "-r", "--force", f"{owner.path}/d/").stderr
    owner.catalog.drop_table("n.i")
    assert "admin restore run" in store.cli("table", "undrop", f"{owner.path}/d", check=False).stderr
    store.cli("admin", "restore", "run", owner.path, "--table", "d", "--at", moment)
    store.cli("table", "undrop", f"{owner.path}/n/i")
    assert all(requests.get(reader.lines(table)[0]["url"]).ok for table in TABLES)
