"""An erasure keeps the changes of tenants without erased rows readable, and names the recipients that must reload."""

import io
import json

import delta_sharing
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import requests
from deltalake import write_deltalake
from harness.cluster import Cluster
from harness.delta_fixture import put_commit, put_vector, upload_feed
from harness.erasure import files_with, new_marker, objects_with
from harness.rule_owner import TABLES, Owner
from harness.rule_readers import Reader, data_files
from harness.sites import add_standby, wait_current
from harness.store import Store
from harness.upserts import equality_deletes, position_deletes, row_delta
from sharing.streams.test_iceberg_streams import Stream

from protection.test_table_erasure import FAST, PATHS, await_complete, erase, stream

OWN_ROWS = "--row-filter", "tenant = current_recipient('tenant')"
ERASED = "(?s)owner has erased rows.*reload the table"


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    started = Store(tmp_path_factory.mktemp("erased-changes"), n_drives=1, env=FAST).start()
    started.cli("admin", "config", "set", "it", "garbage.grace", "1m", "--yes")
    yield started
    started.close()


def rows(first, tenants, note="n"):
    """A row for each letter. Only the first one has the note."""
    return pa.table({"id": range(first, first + len(tenants)), "tenant": list(tenants), "note": [note] + ["n"] * (len(tenants) - 1)})


def product(store, *rule, partition=None):
    owner = Owner(store, rows(1, "abc"), partition)
    owner.delta().alter.set_table_properties({"delta.enableChangeDataFeed": "true"})
    return owner.share_history(*rule)


class Customer:
    """Runs the guide's daily load on both tables."""

    def __init__(self, owner, tenant, tables=TABLES):
        self.reader = owner.recipient(tenant, f"tenant={tenant}")
        self.loaded = {table: delta_sharing.get_table_version(self.reader.url(table)) for table in tables}
        assert all(self.load(table) == [] for table in tables)

    def peek(self, table, **options):
        frame = delta_sharing.load_table_changes_as_pandas(self.reader.url(table), starting_version=self.loaded[table] + 1, **options)
        return sorted(zip(frame["_change_type"], frame["id"], strict=True))

    def load(self, table):
        latest = delta_sharing.get_table_version(self.reader.url(table))
        changes, self.loaded[table] = self.peek(table, ending_version=latest), latest
        return changes


def inserts(*ids):
    return [("insert", id) for id in ids]


def outcomes(owner, table, *options):
    """By the recipient's own name."""
    [result] = [one for one in owner.store.cli_json("table", "erase-deleted", f"{owner.path}/{PATHS.get(table, table)}", *options)
                if "readers" in one]
    return {one["recipient"].rsplit("-", 1)[1]: one["outcome"] for one in result["readers"]}


def streamed(reader, table, first):
    """The rows in each slot of a stream's files, by the part of its id that orders it."""
    response = stream(reader, table, startingVersion=first)
    assert response.ok, response.text
    files = [line["add"] for line in map(json.loads, response.text.splitlines()) if "add" in line]
    return {(file["version"], file["id"][:16]): sorted(pq.read_table(io.BytesIO(requests.get(file["url"]).content))["id"].to_pylist())
            for file in files}


@pytest.mark.ci
def test_only_the_tenant_with_an_erased_row_reloads_and_the_dry_run_names_it(store):
    owner, marker = product(store, *OWN_ROWS), new_marker()
    a, b, c = (Customer(owner, tenant) for tenant in "abc")
    owner.recipient("d", "tenant=d")
    owner.append(rows(4, "abb", marker))
    assert all(c.load(table) == [] for table in TABLES)
    owner.delete("id = 4")
    expected = {"a": "mustReload", "b": "continues", "c": "continues", "d": "unknown"}
    text = erase(owner, "d", "--dry-run").stdout
    assert f"Must reload s/d of share {owner.name}: {owner.name}-a, because it has read up to version 1" in text, text
    for table in TABLES:
        assert outcomes(owner, table, "--dry-run") == outcomes(owner, table, "--yes") == expected
    owner.append(rows(7, "abc"))
    assert objects_with(marker, store.s3(), owner.name) == []
    for table in TABLES:
        assert b.peek(table, use_delta_format=True) == b.load(table) == inserts(5, 6, 8)
        assert c.load(table) == inserts(9)
        with pytest.raises(requests.HTTPError, match=ERASED):
            a.load(table)


def test_a_stream_keeps_its_slots_and_rows_and_no_drive_keeps_the_erased_value(store):
    owner, marker = product(store, *OWN_ROWS), new_marker()
    reader = owner.recipient("b", "tenant=b")
    assert all(stream(reader, table, startingVersion=0, endingVersion=0).ok for table in TABLES)
    owner.append(rows(4, "abba", marker))
    owner.append(rows(8, "ac", marker))
    owner.delete(f"note = '{marker}'")
    before = {table: streamed(reader, table, 1) for table in TABLES}
    for table in TABLES:
        erase(owner, table)
    await_complete(store)
    assert files_with([marker], store.drives) == []
    for table in TABLES:
        assert streamed(reader, table, 1) == before[table]
        assert sorted(id for ids in before[table].values() for id in ids) == {"d": [5, 6], "i": [2, 5, 6]}[table]
        assert '"remove"' not in stream(reader, table, startingVersion=1).text


@pytest.mark.parametrize("rule", [OWN_ROWS, ("--partition-filter", OWN_ROWS[1]), ()], ids=["rows", "partitions", "all"])
def test_changes_whose_files_were_compacted_stay_readable(store, rule):
    owner = product(store, *rule, partition="tenant" if "--partition-filter" in rule else None)
    b = Customer(owner, "b")
    for first in 4, 6, 8:
        owner.append(rows(first, "ab"))
    expected = inserts(*(range(5, 10, 2) if rule else range(4, 10)))
    owner.delta().optimize.compact()
    store.cli("table", "maintenance", "run", f"{owner.path}/n/i", "--rewrite-all")
    for table in TABLES:
        assert outcomes(owner, table, "--yes") == {"b": "continues"}
        assert b.peek(table) == b.peek(table, use_delta_format=True) == expected


def test_a_recipient_of_the_whole_table_is_told_of_the_erasure_before_any_file(store):
    owner = product(store)
    behind = Customer(owner, "b")
    for first in range(10, 50, 2):
        owner.append(rows(first, "ab"))
    owner.delete("id = 48")
    for table in TABLES:
        assert outcomes(owner, table, "--yes") == {"b": "mustReload"}
        for is_delta in False, True:
            with pytest.raises(requests.HTTPError, match=ERASED):
                behind.peek(table, use_delta_format=is_delta)


def test_a_second_erasure_and_a_repeated_one_keep_what_the_first_has_kept(store):
    owner = product(store, *OWN_ROWS)
    b, c = Customer(owner, "b"), Customer(owner, "c")
    owner.append(rows(4, "abcb"))
    for id, expected in (4, "continues"), (None, "continues"), (6, "mustReload"):
        if id:
            owner.delete(f"id = {id}")
        for table in TABLES:
            assert outcomes(owner, table, "--dry-run") == outcomes(owner, table, "--yes") == {"b": "continues", "c": expected}
    for table in TABLES:
        assert b.load(table) == inserts(5, 7)
        with pytest.raises(requests.HTTPError, match=ERASED):
            c.load(table)


def test_a_record_holds_for_new_masks_but_not_for_other_rows(store):
    owner = product(store, *OWN_ROWS)
    b = Customer(owner, "b")
    owner.append(rows(4, "ab"))
    owner.delete("id = 4")
    for table in TABLES:
        erase(owner, table)
    owner.update("--mask", "note=null")
    assert all(b.peek(table) == inserts(5) for table in TABLES)
    store.cli("recipient", "update", f"{owner.path}-b", "--property", "tenant=a", "--yes")
    for table in TABLES:
        with pytest.raises(requests.HTTPError, match=ERASED):
            b.peek(table)


def test_rows_that_differ_only_in_a_withheld_column_are_not_taken_for_survivors(store):
    owner, marker = product(store, *OWN_ROWS, "--exclude-columns", "note"), new_marker()
    Customer(owner, "a", ["d"])
    owner.append(rows(4, "ab", marker))
    owner.delta().update(new_values={"note": "n"}, predicate="id = 4")
    assert outcomes(owner, "d", "--yes") == {"a": "mustReload"}
    assert [key for key in objects_with(marker, store.s3(), owner.name) if key.startswith("d/")] == []


def test_the_inserts_of_a_merge_outlive_its_change_files(store):
    owner = product(store, *OWN_ROWS)
    _, b = Customer(owner, "a", ["d"]), Customer(owner, "b", ["d"])
    source = pa.concat_tables([rows(1, "a", "new"), rows(4, "bb")])
    owner.delta().merge(source, "t.id = s.id", "s", "t").when_matched_update_all().when_not_matched_insert_all().execute()
    assert store.s3().list_objects_v2(Bucket=owner.name, Prefix="d/_change_data/")["KeyCount"]
    owner.append(rows(6, "b"))
    assert outcomes(owner, "d", "--yes") == {"a": "mustReload", "b": "continues"}
    assert b.peek("d") == b.peek("d", use_delta_format=True) == inserts(4, 5, 6)


@pytest.mark.parametrize("kind", ["position", "equality"])
def test_delete_files_of_another_tenant_are_erased_without_stopping_a_feed(store, kind):
    owner, marker = product(store, *OWN_ROWS), new_marker()
    a, b = Customer(owner, "a", ["i"]), Customer(owner, "b", ["i"])
    known = data_files(owner.iceberg())
    owner.iceberg().append(rows(4, "abb", marker))
    table = owner.iceberg()
    [new] = set(data_files(table)) - set(known)
    row_delta(table, [position_deletes(table, [(new, 0)]) if kind == "position" else equality_deletes(table, pa.table({"note": [marker]}))])
    owner.iceberg().append(rows(7, "ab"))
    assert outcomes(owner, "i", "--dry-run") == outcomes(owner, "i", "--yes") == {"a": "mustReload", "b": "continues"}
    assert objects_with(marker, store.s3(), owner.name) == []
    assert outcomes(owner, "i", "--yes")["b"] == "continues"
    assert b.load("i") == inserts(5, 6, 8)
    with pytest.raises(requests.HTTPError, match=ERASED):
        a.load("i")


def test_a_deletion_vector_of_another_tenant_is_erased_without_stopping_a_feed(store):
    owner, s3 = Owner(store, rows(1, "a")), store.s3()
    upload_feed(s3, owner.name, "v", deleted=(2,))
    store.cli("share", "create", owner.path, "s", f"v:delta:{owner.name}:v", "--history", "on",
              "--row-filter", "value >= current_recipient('least')")
    low, high = owner.recipient("low", "least=0"), owner.recipient("high", "least=7")

    def values(reader, first):
        return sorted(delta_sharing.load_table_changes_as_pandas(reader.url("v"), starting_version=first)["value"])

    assert values(high, 0) == [7, 8, 9] and values(low, 1) == [2]
    [_, added] = map(json.loads, s3.get_object(Bucket=owner.name, Key=f"v/_delta_log/{1:020}.json")["Body"].read().splitlines())
    put_commit(s3, owner.name, "v", 2, [{"remove": added["add"] | {"deletionTimestamp": 1700000120000, "extendedFileMetadata": True}},
                                        {"add": added["add"] | {"deletionVector": put_vector(s3, owner.name, "v", (2, 5))}}])
    assert outcomes(owner, "v", "--dry-run") == outcomes(owner, "v", "--yes") == {"low": "mustReload", "high": "continues"}
    assert values(high, 0) == [7, 8, 9]
    with pytest.raises(requests.HTTPError, match=ERASED):
        values(low, 2)


def test_an_iceberg_stream_that_is_behind_goes_on(store):
    owner = product(store, *OWN_ROWS)
    readers = {tenant: owner.recipient(tenant, f"tenant={tenant}") for tenant in "ab"}
    streams = {tenant: [Stream(reader, table) for table in TABLES] for tenant, reader in readers.items()}
    assert all(one.read() == [id] for id, tenant in enumerate("ab", 1) for one in streams[tenant])
    owner.append(rows(4, "abb"))
    owner.delete("id = 4")
    for table in TABLES:
        assert outcomes(owner, table, "--yes") == {"a": "mustReload", "b": "continues"}
    owner.append(rows(7, "ab"))
    for fails, goes_on in zip(*streams.values(), strict=True):
        assert goes_on.read(skips=["delete", "overwrite"]) == [2, 5, 6, 8]
        with pytest.raises(OSError, match="rows-were-erased"):
            fails.read(skips=["delete", "overwrite"])


def test_one_command_erases_a_namespace_and_a_failure_stops_no_other_table(store):
    owner, marker, options = Owner(store, rows(1, "ab")), new_marker(), store.storage_options()
    owner.catalog.create_namespace("n.inner")
    owner.catalog.create_namespace("other")
    for name in "n.inner.j", "other.k":
        owner.catalog.create_table(name, rows(1, "a").schema).append(rows(1, "ab", marker))
        owner.catalog.load_table(name).delete("id = 1")
    write_deltalake(f"s3://{owner.name}/broken", rows(1, "a"), storage_options=options)
    for folder in "broken", "d":
        store.cli("table", "register", f"{owner.path}/n/{folder}", "--location", f"s3://{owner.name}/{folder}")
    store.s3().put_object(Bucket=owner.name, Key=f"broken/_delta_log/{1:020}.json", Body=b'{"add": 7}\n', IfNoneMatch="*")
    owner.append(rows(3, "ab", marker))
    owner.delete("id = 3")
    held = objects_with(marker, store.s3(), owner.name)

    def run(path, *options):
        done = store.cli("table", "erase-deleted", path, "--recursive", "--json", *options, check=False)
        results = [one for one in map(json.loads, done.stdout.splitlines()) if "readers" in one]
        return done, sorted(one["table"].removeprefix(f"{owner.path}/") for one in results)

    assert "--recursive" in store.cli("table", "erase-deleted", f"{owner.path}/n", "--dry-run", check=False).stderr
    unconfirmed, _ = run(f"{owner.path}/n")
    assert unconfirmed.returncode == 2 and "of 4 tables below" in unconfirmed.stderr, unconfirmed
    for option in "--dry-run", "--yes":
        assert objects_with(marker, store.s3(), owner.name) == held
        done, tables = run(f"{owner.path}/n", option)
        assert (done.returncode, tables) == (1, ["n.inner/j", "n/d", "n/i"]), done
        assert f"1 of 4 tables have failed: {owner.path}/n/broken" in done.stderr
    spared = owner.catalog.load_table("other.k").location().split("/", 3)[3]
    assert (left := objects_with(marker, store.s3(), owner.name)) and all(key.startswith(spared) for key in left)
    assert run(f"{owner.path}/other", "--yes")[0].returncode == 0 and objects_with(marker, store.s3(), owner.name) == []
    assert run(f"{owner.path}/nothing", "--yes")[0].returncode == 5
    assert run(owner.path, "--dry-run")[1] == ["n.inner/j", "n/d", "n/i", "other/k"]


def test_a_folder_of_unregistered_delta_tables_is_erased(store):
    s3, marker = store.s3(), new_marker()
    s3.create_bucket(Bucket="folders")
    for folder in "eu/a", "eu/b", "europe":
        for mode, note in ("error", marker), ("overwrite", "n"):
            write_deltalake(f"s3://folders/{folder}", rows(1, "a", note), mode=mode, storage_options=store.storage_options())
    store.cli("table", "erase-deleted", "it/folders/eu", "--recursive", "--yes")
    assert {key.split("/")[0] for key in objects_with(marker, s3, "folders")} == {"europe"}


def test_recipients_are_named_only_to_those_who_may_see_them(store, tmp_path):
    owner = product(store, *OWN_ROWS)
    Customer(owner, "a", ["d"])
    owner.delete("id = 1")
    policy = tmp_path / "policy.json"
    statements = [{"Effect": "Allow", "Action": ["s3:*"], "Resource": ["arn:aws:s3:::*"]},
                  {"Effect": "Allow", "Action": ["admin:RecoveryWindow"], "Resource": ["*"]}]
    policy.write_text(json.dumps({"Version": "2012-10-17", "Statement": statements}))
    store.cli("admin", "policy", "create", "it", "eraser", str(policy))
    store.cli("admin", "user", "create", "it", "eraser", "--policy", "eraser")
    [key] = store.cli_json("admin", "key", "create", "it", "eraser")
    store.cli("alias", "set", "eraser", store.endpoint, key["accessKey"], key["secretKey"])
    text = store.cli("table", "erase-deleted", f"eraser/{owner.name}/d", "--dry-run").stdout
    assert "1 recipients that you may not see" in text and f"{owner.name}-a" not in text


def behind_an_erasure(store):
    owner = product(store, *OWN_ROWS)
    b = Customer(owner, "b")
    owner.append(rows(4, "ab"))
    owner.delete("id = 4")
    for table in TABLES:
        erase(owner, table)
    return owner, b


def test_the_record_outlives_a_restart_and_the_cache_and_reaches_a_standby(own_store):
    primary, standby = (own_store(n_drives=1, env=FAST) for _ in range(2))
    add_standby(primary, standby)
    owner, b = behind_an_erasure(primary)
    primary.terminate()
    primary.start()
    for table in TABLES:
        assert b.peek(table) == inserts(5)
        primary.cli("share", "erase-copies", owner.path, "--table", f"s/{table}", "--yes")
        assert b.peek(table) == inserts(5)
    wait_current(primary)
    b.reader = Reader(standby.endpoint, owner.name, b.reader.token, standby.home)
    assert all(b.peek(table) == inserts(5) for table in TABLES)


def test_any_node_serves_the_kept_changes_while_one_is_down(tmp_path):
    cluster = Cluster(tmp_path, n_nodes=4)
    try:
        first, *_, last = cluster.start().nodes
        owner, b = behind_an_erasure(first)
        first.kill()
        b.reader = Reader(last.endpoint, owner.name, b.reader.token, last.home)
        assert all(b.peek(table) == inserts(5) for table in TABLES)
    finally:
        cluster.close()
