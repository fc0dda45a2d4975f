"""Tables that are rebuilt, replaced or moved while they are shared."""

import itertools

import pyarrow as pa
import pytest
from deltalake import write_deltalake
from harness.rule_owner import Owner
from harness.store import Store, wait_for


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    started = Store(tmp_path_factory.mktemp("successors"), n_drives=1).start()
    yield started
    started.close()


def rows(n, column="ssn"):
    return pa.table({"id": [n], column: [f"MKssn{n:05}"]})


def swap(owner, n, column="ssn"):
    """Rebuilds the Iceberg table, and keeps its predecessor as `x_old{n}`."""
    owner.catalog.create_table("n.x_new", rows(n, column).schema).append(rows(n, column))
    owner.catalog.rename_table("n.i", f"n.x_old{n}")
    owner.store.cli("share", "sync", owner.path)
    owner.catalog.rename_table("n.x_new", "n.i")
    owner.store.cli("share", "sync", owner.path)


def rewrite_delta(owner, n):
    s3 = owner.store.s3()
    for found in s3.list_objects_v2(Bucket=owner.name, Prefix="d/")["Contents"]:
        s3.delete_object(Bucket=owner.name, Key=found["Key"])
    write_deltalake(owner.location, rows(n), storage_options=owner.store.storage_options())
    owner.store.cli("share", "sync", owner.path)


def by_name(store, is_discovered, *options):
    owner = Owner(store, rows(1))
    spec = [f"*:iceberg:{owner.name}:n", "--exclude", "x_*"] if is_discovered else [f"i:iceberg:{owner.name}:n:i"]
    store.cli("share", "create", owner.path, "s", *spec, "--by-name", "on", "--history", "on", "--mask", "ssn=redact")
    reader = owner.recipient()
    owner.update(*options)
    return owner, reader


def build_of(reader, table):
    """The id of the table's only row, in one request."""
    response = reader.ask(table, "sample")
    assert response.ok, response.text
    return int(response.json()["rows"][0][0])


def assert_streams_end(reader, table):
    assert "replaced by another" in reader.ask(table, startingVersion=1).text


@pytest.mark.parametrize("is_discovered", [False, pytest.param(True, marks=pytest.mark.ci)])
def test_a_refused_publication_keeps_the_predecessor(store, is_discovered):
    owner, reader = by_name(store, is_discovered, "--publish", "manual")
    swap(owner, 2, "tax")
    before = owner.info()
    assert "nothing was published" in store.cli("share", "publish", owner.path, check=False).stderr
    assert owner.info() == before
    assert reader.ids("i") == [1]
    swap(owner, 3)
    store.cli("share", "publish", owner.path)
    assert reader.rows("i") == [{"id": 3, "ssn": "xxxxxnnnnn"}]
    assert_streams_end(reader, "i")
    swap(owner, 4, "tax")
    owner.update("--remove", "s/i", "--add", f"s:i:iceberg:{owner.name}:n:i", "--mask", "tax=redact", "--yes")
    store.cli("share", "publish", owner.path)
    assert reader.rows("i") == [{"id": 4, "tax": "xxxxxnnnnn"}]


@pytest.mark.parametrize("is_discovered", [False, True])
def test_a_delayed_table_keeps_its_predecessor(store, is_discovered):
    owner, reader = by_name(store, is_discovered, "--publish", "delay:1h")
    swap(owner, 2)
    assert reader.ids("i") == [1]
    assert "it was rebuilt" in str(owner.info()["warnings"])
    owner.update("--publish", "delay:1s")
    wait_for(lambda: build_of(reader, "i") == 2, "the successor")
    assert_streams_end(reader, "i")


def recreate(owner, n):
    owner.catalog.drop_table("n.i")
    owner.store.cli("share", "sync", owner.path)
    with owner.catalog.create_table_transaction("n.i", rows(n).schema) as creating:
        creating.append(rows(n))
    owner.store.cli("share", "sync", owner.path)


def delayed(store, delay):
    owner = Owner(store, rows(1)).share_history("--by-name", "on", "--mask", "ssn=redact")
    reader = owner.recipient()
    owner.update("--publish", f"delay:{delay}")
    return owner, reader


REBUILDS = [("i", swap), ("i", recreate), ("d", rewrite_delta)]


@pytest.mark.parametrize(("table", "rebuild"), REBUILDS)
def test_a_table_that_is_rebuilt_more_often_than_its_delay_advances(store, table, rebuild):
    owner, reader = delayed(store, "5s")
    builds, seen = itertools.count(2), []

    def advances():
        rebuild(owner, next(builds))
        seen.append(build_of(reader, table))
        return len({1, *seen}) == 3

    wait_for(advances, "two successors")
    assert seen == sorted(seen)


@pytest.mark.parametrize(("table", "rebuild"), REBUILDS)
def test_the_options_of_a_predecessor_can_be_changed(store, table, rebuild):
    owner, reader = delayed(store, "1h")
    rebuild(owner, 2)
    assert not any(one.get("closed") or one.get("removed") for one in owner.info()["schemas"][0]["tables"])
    owner.update("--mask", "ssn=constant:z")
    assert reader.rows(table) == [{"id": 1, "ssn": "z"}]
    owner.update("--publish", "delay:1s")
    wait_for(lambda: build_of(reader, table) == 2, "the successor")
    assert reader.rows(table) == [{"id": 2, "ssn": "z"}]


@pytest.mark.parametrize("mode", ["manual", "delay:1h"])
def test_a_discovered_table_leaves_when_its_drop_is_published(store, mode):
    owner, reader = by_name(store, True, "--publish", mode)
    owner.catalog.drop_table("n.i")
    store.cli("share", "sync", owner.path)
    assert reader.ids("i") == [1]
    store.cli("share", *(["publish", owner.path] if mode == "manual" else ["update", owner.path, "--publish", "delay:1s"]))
    wait_for(lambda: not owner.info()["schemas"][0].get("tables"), "its removal")


@pytest.mark.parametrize(("table", "rebuild"), REBUILDS)
def test_pinning_holds_a_pending_successor_back(store, table, rebuild):
    owner, reader = delayed(store, "1h")
    rebuild(owner, 2)
    owner.update("--publish", "manual")
    assert reader.ids(table) == [1]
    store.cli("share", "publish", owner.path)
    assert reader.ids(table) == [2]


def test_a_successor_may_lack_only_what_its_like_predecessor_lacked(store):
    owner, reader = by_name(store, False, "--mask", "card=null", "--absent-columns", "card")
    swap(owner, 2)
    assert reader.ids("i") == [2]
    owner.catalog.rename_table("n.i", "n.x_last")
    owner.catalog.create_table("n.i", rows(3).append_column("pan", [["1"]]).schema)
    assert "closed" in reader.ask("i").text


def test_another_table_under_the_same_name_ends_streams(store):
    owner = Owner(store, rows(1)).share_history()
    reader, again = owner.recipient(), ["--remove", "s/i", "--add", f"s:i:iceberg:{owner.name}:n:i", "--history", "on"]
    owner.update(*again)
    assert reader.ask("i", startingVersion=1).ok
    swap(owner, 2)
    owner.update(*again)
    rewrite_delta(owner, 2)
    owner.append(rows(3))
    owner.update("--table", "s/d", "--by-name", "on")
    for table in "d", "i":
        owner.update("--table", f"s/{table}", "--start-version", "0")
        assert reader.ids(table) == [2, 3]
        assert_streams_end(reader, table)


def test_a_moved_table_does_not_gain_history(store):
    owner, s3 = Owner(store, rows(1)), store.s3()
    owner.catalog.create_namespace("open")
    write_deltalake(f"s3://{owner.name}/n/t", rows(1), storage_options=store.storage_options())
    store.cli("share", "create", owner.path, "a", f"*:iceberg:{owner.name}:n")
    owner.update("--add", f"b:*:delta:{owner.name}:n")
    owner.update("--add", f"c:*:iceberg:{owner.name}:open", "--add", f"d:*:delta:{owner.name}:open", "--history", "on")
    owner.catalog.rename_table("n.i", "open.i")
    for found in s3.list_objects_v2(Bucket=owner.name, Prefix="n/t/")["Contents"]:
        source = {"Bucket": owner.name, "Key": found["Key"]}
        s3.copy_object(Bucket=owner.name, Key=f"open{found['Key'][1:]}", CopySource=source)
        s3.delete_object(**source)
    store.cli("share", "sync", owner.path)
    schemas = owner.info()["schemas"]
    assert not any(schema.get("tables") for schema in schemas)
    assert ["would bypass" in schema["skipped"][0]["reason"] for schema in schemas[2:]] == [True, True]
