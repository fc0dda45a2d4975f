"""Promised versions outlive vacuums, log clean-up, snapshot expiry and rebuilds, and nothing else does."""

import datetime as dt
import io
import json
import random
from concurrent.futures import ThreadPoolExecutor

import delta_sharing
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import requests
from botocore.exceptions import ClientError
from deltalake import convert_to_deltalake, write_deltalake
from harness.cluster import Cluster
from harness.delta_fixture import put_commit, put_vector, upload_feed
from harness.movable_clock import MovableClock
from harness.rule_owner import TABLES, Owner
from harness.rule_readers import data_files
from harness.store import Store, wait_for

RULES = pytest.mark.parametrize("rule", [(), pytest.param(("--mask", "note=redact"), marks=pytest.mark.ci)], ids=["plain", "masked"])


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    started = Store(tmp_path_factory.mktemp("retention"), n_drives=1).start()
    yield started
    started.close()


def rows(*ids):
    return pa.table({"id": ids, "note": [f"note {n}" for n in ids]})


def writer(store):
    """Both tables are at version 1, and deltalake cleans up the log after every commit."""
    owner = Owner(store, rows(1, 2))
    owner.delta().alter.set_table_properties({"delta.enableChangeDataFeed": "true", "delta.logRetentionDuration": "interval 0 seconds"})
    return owner


def keys(owner, prefix=""):
    return {found["Key"] for found in owner.store.s3().list_objects_v2(Bucket=owner.name, Prefix=prefix).get("Contents", [])}


def delete(owner, some):
    if some:
        assert "Errors" not in owner.store.s3().delete_objects(Bucket=owner.name, Delete={"Objects": [{"Key": key} for key in some]})


def clean_up(owner):
    """Leaves only what the latest versions need."""
    owner.delta().vacuum(0, dry_run=False, enforce_retention_duration=False, full=True)
    owner.delta().create_checkpoint()
    owner.delta().cleanup_metadata()
    assert f"d/_delta_log/{1:020}.json" not in keys(owner)
    owner.iceberg().maintenance.expire_snapshots().older_than(dt.datetime.now(dt.UTC)).commit()
    table = owner.iceberg()
    [snapshot] = table.snapshots()
    needed = {table.metadata_location, snapshot.manifest_list, *data_files(table), *(m.manifest_path for m in snapshot.manifests(table.io))}
    own = keys(owner, table.location().split("/", 3)[3])
    for uri in {f"s3://{owner.name}/{key}" for key in own if "/.lakeport" not in key} - needed:
        table.io.delete(uri)


def retained(owner):
    return owner.store.cli_json("admin", "usage", owner.path)[0]["retainedBytes"]


def await_release(owner):
    """Waits until the job has looked at all that was deleted so far."""
    owner.store.s3().put_object(Bucket=owner.name, Key="d/unneeded", Body=bytes(1 << 20))
    delete(owner, ["d/unneeded"])
    wait_for(lambda: retained(owner) < 1 << 20, "an unneeded file is released")


def download(file):
    return requests.get(file["url"], timeout=60)


def ids_in(files):
    downloads = [download(file) for file in files]
    assert all(downloads), [one.text for one in downloads if not one]
    return sorted(n for one in downloads for n in pq.read_table(io.BytesIO(one.content))["id"].to_pylist())


def changes(reader, table, first, last):
    tail = f"changes?startingVersion={first}&endingVersion={last}"
    return [file for kind in ("add", "remove", "cdf") for file in reader.lines(table, kind, tail)]


@RULES
def test_a_range_and_later_versions_outlive_clean_up_until_they_are_erased(store, rule):
    owner = writer(store)
    reader = owner.share_history(*rule).recipient()
    unpromised = [file for table in TABLES for file in reader.lines(table)]
    owner.delete("id < 3")
    owner.append(rows(3))
    owner.append(rows(4))
    listed = {table: changes(reader, table, 4, 4) for table in TABLES}
    owner.append(rows(5))
    owner.delete("id > 3")
    owner.append(rows(6))
    clean_up(owner)
    assert [download(file).status_code for file in unpromised] == [404, 404]
    assert [reader.ask(table, version=1).status_code for table in TABLES] == [400, 400]
    await_release(owner)
    for table, files in listed.items():
        assert ids_in(files) == [4] and [file["id"] for file in changes(reader, table, 4, 4)] == [file["id"] for file in files]
        assert ids_in(changes(reader, table, 4, 7)) == [4, 4, 5, 5, 6]
        assert ids_in(reader.lines(table, "add", startingVersion=4)) == [4, 5, 6]
        assert ids_in(reader.lines(table, version=5)) == [3, 4, 5]
        assert ids_in(reader.lines(table, "add", f"changes?startingTimestamp={time_of(files[0])}&endingVersion=4")) == [4]
        store.cli("share", "erase-copies", owner.path, "--table", f"s/{table}")
        assert download(files[0]).status_code == 404 and reader.ask(table, startingVersion=4).status_code == 400
        assert reader.ids(table) == [3, 6]
    assert retained(owner) == 0


def test_a_stream_retains_few_metadata_files(store):
    owner = writer(store)
    reader = owner.share_history().recipient()
    assert ids_in(changes(reader, "i", 1, 1)) == [1, 2]
    table, padding = owner.iceberg(), 200_000
    table.transaction().set_properties({f"p{n}": random.randbytes(500).hex() for n in range(padding // 1000)}).commit_transaction()
    for version in range(2, 66):
        table.append(rows(version + 1))
    owner.append(rows(67))
    clean_up(owner)
    wait_for(lambda: retained(owner) < 16 * padding, "most of 66 metadata files are released")
    store.restart()
    for version in range(2, 67):
        assert ids_in(changes(reader, "i", version, version)) == [version + 1]
    assert ids_in(reader.lines("i", "add", startingVersion=1)) == list(range(1, 68))
    assert ids_in(reader.lines("i", version=21)) == list(range(1, 23))


def time_of(file):
    return (dt.datetime.fromtimestamp(0, dt.UTC) + dt.timedelta(milliseconds=file["timestamp"])).strftime("%Y-%m-%dT%H:%M:%S.%f")[:-3] + "Z"


def test_a_table_without_promises_retains_nothing(store):
    owner = writer(store)
    reader = owner.share_history().recipient()
    assert [ids_in(reader.lines(table)) for table in TABLES] == [[1, 2]] * 2
    owner.delete("id = 1")
    clean_up(owner)
    assert retained(owner) == 0


@pytest.mark.parametrize("options", [(), ("--mask", "note=redact"), ("--history", "off")], ids=["plain", "masked", "no_history"])
def test_a_pinned_version_outlives_clean_up_until_it_is_unshared(store, options):
    owner = writer(store)
    reader = owner.share_history("--publish", "manual", *options).recipient()
    owner.delete("id < 3")
    owner.delta().create_checkpoint()
    owner.append(rows(2, 3))
    clean_up(owner)
    await_release(owner)
    assert reader.ids("d") == reader.ids("i") == [1, 2]
    issued = [file for table in TABLES for file in reader.lines(table)]
    store.cli("share", "publish", owner.path)
    await_release(owner)
    assert reader.ids("d") == reader.ids("i") == [2, 3] and ids_in(issued) == [1, 1, 2, 2]
    if "off" not in options:
        assert ids_in(changes(reader, "d", 2, 2)) == [1, 2]
    store.cli("share", "remove", owner.path)
    wait_for(lambda: retained(owner) == 0, "the files are released")


def test_a_promise_does_not_reach_noncurrent_versions(store):
    owner = Owner(store, rows(1, 2, 3))
    store.s3().put_bucket_versioning(Bucket=owner.name, VersioningConfiguration={"Status": "Enabled"})
    reader = owner.share_history().recipient()

    def statuses():
        return [download(file).status_code for file in reader.lines("d", "add", startingVersion=0)]

    for n, expected in (1, [404, 200]), (2, [404, 200, 200]):
        owner.delta().delete(f"id = {n}")
        owner.delta().vacuum(0, dry_run=False, enforce_retention_duration=False)
        assert statuses() == expected
    store.cli("share", "erase-copies", owner.path, "--table", "s/d")
    assert statuses() == [404, 404, 200]


def rebuild(owner, *ids):
    """Every build has the same file name."""
    delete(owner, keys(owner, "d/"))
    pq.write_table(rows(*ids), data := io.BytesIO())
    owner.store.s3().put_object(Bucket=owner.name, Key="d/part-0.parquet", Body=data.getvalue())
    convert_to_deltalake(owner.location, storage_options=owner.store.storage_options())


@pytest.mark.parametrize("is_versioned", [False, True])
@pytest.mark.parametrize("rule", [(), ("--mask", "note=redact")], ids=["plain", "masked"])
def test_a_pinned_table_outlives_its_rebuild(store, rule, is_versioned):
    owner = Owner(store, rows(1))
    if is_versioned:
        store.s3().put_bucket_versioning(Bucket=owner.name, VersioningConfiguration={"Status": "Enabled"})
    rebuild(owner, 1)
    owner.append(rows(2))
    reader = owner.share_history("--publish", "manual", *rule).recipient()
    owner.catalog.rename_table("n.i", "n.backup")
    owner.catalog.drop_table("n.backup")
    delete(owner, keys(owner))
    assert reader.ids("d") == reader.ids("i") == [1, 2]
    rebuild(owner, 7)
    rebuild(owner, 8, 9)
    await_release(owner)
    assert reader.ids("d") == reader.ids("i") == [1, 2]
    if not rule:
        owner.update("--remove", "s/i")
        assert "--reattach s/d" in store.cli("share", "publish", owner.path, check=False).stderr
        owner.update("--reattach", "s/d")
        store.cli("share", "publish", owner.path)
        assert reader.ids("d") == [8, 9]


def test_a_rebuild_that_is_dated_before_the_pin_stays_unpublished(tmp_path):
    store = Store(tmp_path, n_drives=1)
    clock = MovableClock(store)
    try:
        owner = Owner(store.start(), rows(1))
        clock.move(seconds=60)
        reader = owner.share_history("--publish", "manual").recipient()
        clock.move()
        delete(owner, keys(owner, "d/"))
        write_deltalake(owner.location, rows(7), storage_options=store.storage_options())
        await_release(owner)
        assert reader.ids("d") == [1]
        owner.update("--table", "s/d", "--by-name", "on")
        assert reader.ids("d") == [1]
        store.cli("share", "publish", owner.path)
        assert reader.ids("d") == [7]
    finally:
        store.close()


def test_a_pinned_table_is_readable_during_its_rebuild(store):
    # Only a folder's first rebuild after the publication can overtake a request.
    for _ in range(8):
        owner = Owner(store, rows(1))
        owner.append(rows(2))
        reader = owner.share_history("--publish", "manual", "--mask", "note=redact").recipient()
        with ThreadPoolExecutor(5) as pool:
            rebuilding = pool.submit(rebuild, owner, 7)
            list(pool.map(read_during, [rebuilding] * 4, [reader] * 4))
            rebuilding.result()


def read_during(work, reader):
    while not work.done():
        assert ids_in(reader.lines("d")) == [1, 2] and ids_in(reader.lines("d", "add", startingVersion=1)) == [2]


def test_a_delay_publishes_each_rebuild_in_its_turn(tmp_path):
    store = Store(tmp_path, n_drives=1)
    clock = MovableClock(store)

    def at(minutes):
        clock.move(0, minutes * 60)
        clock.confirm()

    try:
        owner = Owner(store.start(), rows(1))
        rebuild(owner, 1)
        owner.append(rows(2))
        reader = owner.share_history("--publish", "delay:1h").recipient()
        owner.update("--table", "s/d", "--by-name", "on")
        # The store follows a step of up to five minutes only gradually.
        at(6)
        rebuild(owner, 3)
        with clock.signing():
            store.cli("share", "sync", owner.path)
        owner.catalog.drop_table("n.i")
        at(12)
        rebuild(owner, 4, 5)
        # The second successor's delay begins when the first one is published.
        for minutes, expected in (62, [1, 2]), (68, [3]), (74, [3]), (140, [4, 5]):
            at(minutes)
            with clock.signing():
                store.cli("share", "sync", owner.path)
                await_release(owner)
            assert [ids_in(reader.lines(table)) for table in TABLES] == [expected, [1, 2]]
    finally:
        store.close()


def test_a_purge_ends_a_pinned_table(store):
    owner = writer(store)
    reader = owner.share_history("--publish", "manual", "--remove", "s/d").recipient()
    [file] = reader.lines("i")
    owner.delete("id = 1")
    clean_up(owner)
    assert retained(owner) > 0
    owner.catalog.purge_table("n.i")
    assert reader.ask("i").status_code == 404 and not download(file).ok
    wait_for(lambda: retained(owner) == 0, "the purge is complete")


def test_an_erased_version_is_unpublished_until_the_next_publication(store):
    owner = writer(store)
    reader = owner.share_history("--publish", "manual").recipient()
    owner.delete("id = 1")
    clean_up(owner)
    for table in TABLES:
        store.cli("share", "erase-copies", owner.path, "--table", f"s/{table}")
        assert "publish the share again" in reader.ask(table).text
    store.cli("share", "publish", owner.path)
    assert reader.ids("d") == reader.ids("i") == [2]


def test_deleted_commits_do_not_return(store):
    owner = Owner(store, rows(1))
    reader = owner.share_history().recipient()
    assert ids_in(reader.lines("d", "add", startingVersion=0)) == [1]
    before = keys(owner, "d/")
    owner.append(rows(2))
    owner.delta().create_checkpoint()
    delete(owner, keys(owner, "d/") - before)
    assert ids_in(reader.lines("d", "add", startingVersion=0)) == [1] and reader.ask("d", version=1).status_code == 400
    for n in 3, 4:
        write_deltalake(owner.delta(), rows(n), mode="append")
    assert ids_in(reader.lines("d", version=1)) == [1, 3]
    delete(owner, keys(owner, "d/"))
    assert reader.ask("d").status_code == reader.ask("d", version=1).status_code == 404


def test_retained_files_end_with_the_window(own_store):
    owner = writer(own_store(n_drives=1))
    reader = owner.share_history().recipient()
    assert [ids_in(reader.lines(table, "add", startingVersion=0)) for table in TABLES] == [[1, 2]] * 2
    owner.delete("id = 1")
    clean_up(owner)
    await_release(owner)
    assert retained(owner) > 0
    owner.store.cli("admin", "config", "set", "it", "delta_sharing.history_window", "1s", "--yes")
    wait_for(lambda: retained(owner) == 0, "the promises have ended")


@pytest.mark.parametrize("rule", [(), ("--row-filter", "value < 100")], ids=["plain", "filtered"])
@pytest.mark.parametrize("is_pinned", [False, True], ids=["followed", "pinned"])
def test_deletion_vectors_are_retained_with_their_files(store, rule, is_pinned):
    owner, s3 = Owner(store, rows(1)), store.s3()
    delete(owner, keys(owner, "d/"))
    upload_feed(s3, owner.name, "d", deleted=[2])
    added = json.loads(s3.get_object(Bucket=owner.name, Key=f"d/_delta_log/{1:020}.json")["Body"].read().splitlines()[1])["add"]
    reader = owner.share_history("--remove", "s/i").recipient()
    owner.update("--publish", "manual" if is_pinned else "immediate", *rule)

    def deleted_since(version):
        feed = delta_sharing.load_table_changes_as_pandas(reader.url("d"), starting_version=version, use_delta_format=True)
        signs = feed["_change_type"].map({"insert": -1, "delete": 1})
        return sorted(key for key, n in signs.groupby([feed["_commit_version"], feed["value"]]).sum().items() if n)

    # Only the commit that replaces the first vector refers to it from now on.
    second = added | {"deletionVector": put_vector(s3, owner.name, "d", [2, 5])}
    put_commit(s3, owner.name, "d", 2, [{"remove": added | {"deletionTimestamp": 1}}, {"add": second}])
    assert is_pinned or deleted_since(2) == [(2, 5)]
    put_commit(s3, owner.name, "d", 3, [{"remove": second | {"deletionTimestamp": 1}}])
    delete(owner, keys(owner, "d/deletion_vector") | keys(owner, "d/part"))
    await_release(owner)
    if is_pinned:
        assert sorted(delta_sharing.load_as_pandas(reader.url("d"), use_delta_format=True)["value"]) == [0, 1, *range(3, 10)]
        store.cli("share", "publish", owner.path)
    assert deleted_since(2) == [(2, 5), *((3, n) for n in range(10) if n not in (2, 5))]
    store.cli("share", "erase-copies", owner.path, "--table", "s/d")
    assert retained(owner) == 0


def test_a_promise_of_one_node_holds_on_all_and_outlives_it(tmp_path, request):
    cluster = Cluster(tmp_path, n_drives=1)
    request.addfinalizer(cluster.close)
    first, promising, *others = cluster.start().nodes
    owner = writer(first)
    # Its files are too large to be inline.
    owner.append(pa.table({"id": [3], "note": [random.Random(1).randbytes(30_000).hex()]}))
    reader = owner.share_history().recipient(node=promising)
    assert [ids_in(changes(reader, table, 2, 2)) for table in TABLES] == [[3]] * 2
    owner.delete("id > 1")
    clean_up(owner)
    promising.kill()
    await_release(owner)
    for node in others:
        reader.endpoint = node.endpoint
        assert [ids_in(reader.lines(table, version=2)) for table in TABLES] == [[1, 2, 3]] * 2
    issued = [file for table in TABLES for file in changes(reader, table, 2, 2)]
    for table in TABLES:
        first.cli("share", "erase-copies", owner.path, "--table", f"s/{table}")
    assert [download(file).status_code for file in issued] == [404, 404]
    owner.store = promising.start()
    assert retained(owner) == 0


def test_delete_protection_still_refuses(store):
    owner = Owner(store, rows(1)).share_history("--publish", "manual")
    owner.update("--table", "s/d", "--delete-protection", "on")
    with pytest.raises(ClientError, match="delete protection"):
        store.s3().delete_object(Bucket=owner.name, Key=keys(owner, "d/part").pop())
