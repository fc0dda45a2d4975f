"""Shares that are pinned, delayed, or follow an Iceberg branch or tag."""

import datetime as dt
import threading
from concurrent.futures import ThreadPoolExecutor

import delta_sharing
import pyarrow as pa
import pytest
from catalog.test_iceberg_engines import by_datafusion
from harness.movable_clock import MovableClock
from harness.rule_owner import TABLES, Owner
from harness.rule_readers import data_files, rows_of, status_of, vended
from harness.store import Store, wait_for
from pyiceberg.exceptions import NoSuchTableError
from pyiceberg.types import StringType


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    started = Store(tmp_path_factory.mktemp("publishing"), n_drives=1).start()
    yield started
    started.close()


def rows(*ids):
    return pa.table({"id": ids, "note": [f"MKnote{n:05}" for n in ids]})


def publish(owner):
    return owner.store.cli_json("share", "publish", owner.path)[0]["publishedVersions"]


def listed(reader):
    names = [table.name for table in delta_sharing.SharingClient(str(reader.profile)).list_all_tables()]
    assert names == [name for _, name in reader.catalog().list_tables("s")]
    return names


@pytest.mark.parametrize("options", [[], ["--history", "off"], ["--row-filter", "id < 9"]])
def test_nothing_after_the_published_version_exists(store, options):
    owner = Owner(store, rows(1, 2)).share_history(*options)
    reader = owner.recipient()
    earlier = vended(reader.iceberg("i"))
    owner.update("--publish", "manual")
    between = dt.datetime.now(dt.UTC).isoformat().replace("+00:00", "Z")
    owner.append(rows(1, 3))
    owner.delete("id = 1")
    owner.iceberg().update_schema().add_column("MKcolumn00000", StringType()).commit()
    owner.iceberg().update_spec().add_identity("MKcolumn00000").commit()
    for table, version in ("d", 0), ("i", 1):
        assert reader.rows(table) == reader.duckdb(table) == reader.polars(table) == rows_of(rows(1, 2))
        assert by_datafusion(reader.iceberg(table))["id"] == [1, 2]
        assert reader.markers(table) == {"MKnote00001", "MKnote00002"}
        assert reader.ask(table, "version").headers["delta-table-version"] == str(version)
        for body in ({"version": version + 1}, {"startingVersion": version + 1, "endingVersion": version + 1},
                     {"startingVersion": version + 2}):
            assert reader.ask(table, **body).status_code == 400
        later = reader.ask(table, startingVersion=version + 1)
        assert "MK" not in later.text and (later.status_code == 400 if "off" in options else len(later.text.splitlines()) == 2)
        assert reader.ask(table, f"version?startingTimestamp={between}").status_code == 400
        if "off" not in options:
            assert reader.pandas(table, timestamp="2100-01-01T00:00:00Z") == rows_of(rows(1, 2))
            assert [file["version"] for file in reader.lines(table, "add", startingVersion=0, endingVersion=9)] == [version]
    unpublished = [*data_files(owner.iceberg()), owner.iceberg().current_snapshot().manifest_list]
    assert not {status_of(s3, uri) for uri in unpublished for s3 in (earlier, vended(reader.iceberg("i")))} - {400, 403}

    assert "hidden from recipients" in owner.update("--add", f"s:again:delta:{owner.name}:d", "--exempt", "on")
    assert listed(reader) == ["d", "i"] and reader.ask("again").status_code == 404
    in_progress = [reader.iceberg(table) for table in TABLES]
    assert publish(owner) == {"s.again": 2, "s.d": 2, "s.i": 4}
    assert [reader.ids(table) for table in listed(reader)] == [[2, 3]] * 3
    assert [rows_of(loaded.scan().to_arrow()) for loaded in in_progress] == [rows_of(rows(1, 2))] * 2


def test_a_transaction_is_published_whole(store):
    owner, stop = Owner(store, rows(1)), threading.Event()
    owner.catalog.create_table("n.j", rows(1).schema).append(rows(1))
    store.cli("share", "create", owner.path, "s", f"*:iceberg:{owner.name}:n", "--publish", "manual")
    reader = owner.recipient()
    assert listed(reader) == ["i", "j"]

    def write():
        while not stop.is_set():
            changes = []
            for name in "i", "j":
                transaction = owner.catalog.load_table(f"n.{name}").transaction()
                transaction.append(rows(2))
                updates = [update.model_dump(mode="json") for update in transaction._updates]
                changes.append({"identifier": {"namespace": ["n"], "name": name}, "requirements": [], "updates": updates})
            owner.catalog._session.post(owner.catalog.url("transactions/commit"), json={"table-changes": changes}).raise_for_status()

    with ThreadPoolExecutor() as pool:
        writing, versions = pool.submit(write), {"s.i": 0}
        try:
            while versions["s.i"] < 10 and not writing.done():
                versions = publish(owner)
                assert versions["s.i"] == versions["s.j"]
        finally:
            stop.set()
        writing.result()
    assert len(reader.ids("i")) == len(reader.ids("j")) == versions["s.i"]
    owner.update("--table", "s/j", "--columns", "id")
    assert len(reader.ids("j")) == versions["s.i"], "a table that gets its own options stays published"


@pytest.mark.ci
def test_a_rebuilt_table_waits_for_the_next_publication(store):
    owner = Owner(store, rows(1)).share_history("--by-name", "on", "--mask", "note=redact", "--publish", "manual")
    reader = owner.recipient()
    owner.catalog.rename_table("n.i", "n.old")
    owner.catalog.create_table("n.i", rows(1).schema).append(rows(2))
    store.cli("share", "sync", owner.path)
    assert reader.ids("i") == [1]
    publish(owner)
    owner.iceberg().update_schema().rename_column("note", "other").commit()
    assert "nothing was published" in store.cli("share", "publish", owner.path, check=False).stderr
    assert reader.rows("i") == [{"id": 2, "note": "xxxxxxnnnnn"}]


def test_what_would_open_unpublished_versions_is_refused(store):
    owner = Owner(store, rows(1)).share_history()
    assert "--publish manual" in store.cli("share", "publish", owner.path, check=False).stderr
    for mode, words in ("later", "expected immediate"), ("delay:0s", "publish"), ("ref:", "ref:BRANCH"), ("ref:audit", "'s.d'"):
        assert words in owner.refusal("--publish", mode)
    owner.update("--publish", "delay:1h")
    assert "unpublished" in owner.refusal("--table", "s/d", "--directory-access", "on")
    assert "s.d" in owner.refusal("--add", f"s:files:volume:{owner.name}:d")


@pytest.mark.parametrize("options", [[], ["--columns", "id"]])
def test_branches_and_tags(store, options):
    owner = Owner(store, rows(1)).share_history(*options)
    reader, first = owner.recipient(), owner.iceberg().current_snapshot().snapshot_id
    assert "lacks the Iceberg branch or tag" in owner.update("--remove", "s/d", "--publish", "ref:audited")
    assert reader.ask("i").status_code == 404
    with pytest.raises(NoSuchTableError, match="not published"):
        reader.iceberg("i")
    owner.iceberg().manage_snapshots().create_branch(first, "audited").create_tag(first, "v1").commit()
    owner.append(rows(2))
    owner.iceberg().append(rows(3), branch="audited")
    token = reader.lines("i", "endStreamAction", includeRefreshToken=True)[0]["refreshToken"]
    owner.iceberg().append(rows(4), branch="audited")
    assert reader.ids("i") == [row["id"] for row in reader.duckdb("i")] == by_datafusion(reader.iceberg("i"))["id"] == [1, 3, 4]
    assert len(reader.lines("i", refreshToken=token)) == 2 and "MKnote00002" not in reader.markers("i")
    assert {reader.ask("i", version=version).status_code for version in range(5)} == {400}
    owner.update("--publish", "ref:v1")
    assert reader.ids("i") == [1]


def test_a_tag_that_lacks_a_filtered_column_is_refused(store):
    owner = Owner(store, rows(1)).share_history()
    owner.iceberg().manage_snapshots().create_tag(owner.iceberg().current_snapshot().snapshot_id, "v1").commit()
    owner.iceberg().update_schema().add_column("region", StringType()).commit()
    owner.update("--remove", "s/d", "--table", "s/i", "--row-filter", "region IS NULL")
    reader, refused = owner.recipient(), store.cli("share", "update", owner.path, "--publish", "ref:v1", check=False)
    assert "don't fit this branch or tag" in refused.stderr and reader.ids("i") == [1]
    owner.update("--table", "s/i", "--row-filter", "id > 0", "--publish", "ref:v1")
    assert reader.ids("i") == [1]


def test_a_delay(store):
    owner = Owner(store, rows(1)).share_history("--publish", "delay:1h")
    reader = owner.recipient()
    assert [reader.ask(table).status_code for table in TABLES] == [404, 404]
    assert "waits for its delay" in store.cli("share", "doctor", owner.path, check=False).stdout
    owner.update("--publish", "delay:1s")
    wait_for(lambda: owner.info().get("publishedVersions") == {"s.d": 0, "s.i": 1}, "the commits are a second old")
    assert reader.ids("d") == reader.ids("i") == [1]


@pytest.mark.parametrize("mode", ["manual", "delay:5h"])
def test_published_files_are_kept_until_later_ones_are_published(tmp_path, mode):
    store = Store(tmp_path, n_drives=1)
    clock = MovableClock(store)

    def after(hours):
        clock.move(0, hours * 3600)
        clock.confirm()

    def ids():
        return [[row["id"] for row in reader.pandas(table)] for table in TABLES]

    def maintain():
        for job in "icebergSnapshotManagement", "icebergUnreferencedFileRemoval":
            store.cli("table", "maintenance", "run", f"{owner.path}/n/i", "--type", job)
        return store.cli_json("table", "vacuum", f"{owner.path}/d", "--retain", "1s", "--force", "--yes")[0]["deletedFiles"]

    try:
        owner = Owner(store.start(), rows(1, 2, 3, 4))
        store.cli("admin", "config", "set", "it", "iceberg.snapshot_management", "disabled maxSnapshotAgeHours=1", "--yes")
        owner.delete("id = 4")
        reader, kept = owner.share_history("--publish", mode).recipient(), owner.iceberg().current_snapshot().snapshot_id
        # Clients write by the true time, so only the store's own stamps make these commits later.
        clock.move(0, 600)
        clock.confirm()
        owner.delete("id = 3")
        owner.delete("id = 2")
        owner.delta().create_checkpoint()
        owner.iceberg().maintenance.expire_snapshots().by_id(kept).commit()
        store.s3().delete_object(Bucket=owner.name, Key=f"d/_delta_log/{0:020}.json")
        after(5.1)
        assert maintain() == 3 and ids() == [[1, 2, 3]] * 2
        if mode == "manual":
            publish(owner)
        after(50)
        assert ids() == [[1]] * 2 and [len(reader.lines(table, "add", startingVersion=3)) for table in TABLES] == [1, 2]
        after(24 * 40)
        assert maintain() == 0 and reader.ask("i", version=2).status_code == 400 and ids() == [[1]] * 2
    finally:
        store.close()
