"""The Iceberg metadata of a Delta table grows by appending: a version lists the manifests of the one before it."""

import io
import random
import uuid
from concurrent.futures import ThreadPoolExecutor

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import requests
from compat import release
from deltalake import DeltaTable, write_deltalake
from harness.cluster import Cluster
from harness.delta_writer import DeltaWriter
from harness.erasure import new_marker, objects_with
from harness.gauges import metric
from harness.last_release import OLD_OR_PRESENT
from harness.rule_readers import Reader, data_files, iceberg_texts, rows_of, status_of, vended
from harness.store import BINARY, Store, wait_for

GENERATED = "t/.lakeport-shared/"
HOLD = "LAKEPORT_HOLD_FEATURE_LEVEL"


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    store = Store(tmp_path_factory.mktemp("versions")).start()
    yield store
    store.close()


def rows(*ids, note="text"):
    return pa.table({"id": pa.array(ids, pa.int64()), "note": [note] * len(ids)})


def ids(scan):
    return sorted(scan.to_arrow()["id"].to_pylist())


def manifests(table):
    return [manifest.manifest_path for manifest in table.current_snapshot().manifests(table.io)]


class Table:
    """A Delta table, whose bucket and share have one name."""

    def __init__(self, store, has_vectors=False):
        self.store, self.s3, self.name = store, store.s3(), f"t{uuid.uuid4().hex[:12]}"
        self.s3.create_bucket(Bucket=self.name)
        self.writer = DeltaWriter(self.s3, self.name, "t", rows(0).schema, mapping="none", has_vectors=has_vectors)

    def share(self, *options):
        self.is_manual = "manual" in options
        self.store.cli("share", "create", f"it/{self.name}", "s", f"t:delta:{self.name}:t", *options)
        self.token = self.store.cli_json("share", "token", "create", f"it/{self.name}")[0]["profile"]["bearerToken"]
        return self

    def reader(self, node=None):
        return Reader((node or self.store).endpoint, self.name, self.token, self.store.home)

    def load(self, node=None):
        return self.reader(node).iceberg("t")

    def load_latest(self):
        """Loads the table once its share has published the last commit."""
        if self.is_manual:
            self.store.cli("share", "publish", f"it/{self.name}")
        latest, reader = str(self.delta().version()), self.reader()
        wait_for(lambda: reader.ask("t", "version").headers.get("delta-table-version") == latest, "the last commit is published")
        return self.load()

    def encode(self, file):
        """Unlike the writer, it keeps the columns that the table lacks."""
        add, body = self.writer.encode(file)
        if file.schema != rows(0).schema:
            pq.write_table(file, sink := io.BytesIO())
            body = sink.getvalue()
        return add | {"size": len(body)}, body

    def add(self, *files):
        """Commits some files, and returns their paths."""
        encoded = [self.encode(file) for file in files]
        for add, body in encoded:
            self.s3.put_object(Bucket=self.name, Key=f"t/{add['path']}", Body=body)
        self.writer.commit(*({"add": add} for add, _ in encoded))
        return [add["path"] for add, _ in encoded]

    def removal(self, path):
        return {"remove": self.writer.files[path] | {"deletionTimestamp": 1}}

    def delta(self):
        return DeltaTable(f"s3://{self.name}/t", storage_options=self.store.storage_options())

    def generated(self, folder=""):
        """The sizes of the generated objects, by key."""
        listed = self.s3.list_objects_v2(Bucket=self.name, Prefix=GENERATED + folder)
        return {item["Key"]: item["Size"] for item in listed.get("Contents", [])}

    def bytes_read(self, action):
        """Counts only objects of more than 16 KiB."""
        before = metric(self.store, "lakeport_block_cache_read_bytes_total")
        action()
        return metric(self.store, "lakeport_block_cache_read_bytes_total") - before


@pytest.mark.ci
def test_an_incremental_scan_finds_the_files_of_reused_manifests(store):
    """PyIceberg caches the snapshot id of a manifest by its path, for the whole process."""
    table = Table(store).share("--history", "off")
    for n in range(3):
        table.add(rows(n))
        loaded = table.load()
        assert ids(loaded.scan()) == ids(loaded.incremental_append_scan()) == list(range(n + 1))
        assert len(manifests(loaded)) == len(table.generated("manifests/")) == n + 1


def test_one_new_file_costs_the_same_beside_many(store):
    def cost(n_files):
        table = Table(store)
        table.add(*map(rows, range(n_files)))
        table.share("--history", "off").load()
        before = table.generated()
        table.add(rows(-1))
        assert table.bytes_read(table.load) < 16 << 10, "only the new commit and its file are read"
        return sum(table.generated().values()) - sum(before.values())

    assert cost(400) <= 1.1 * cost(40)


@pytest.mark.parametrize("history", ["on", "off"])
def test_appends_and_removals_give_the_rows_that_deltalake_finds(store, history):
    table, choices = Table(store), random.Random(1)
    table.add(*map(rows, range(20)))
    table.share("--history", history)
    for n in range(20, 60):
        if n % 5 == 0:
            table.writer.commit(table.removal(choices.choice(list(table.writer.files))))
        table.add(rows(n))
        loaded = table.load()
        if n % 8 == 0:
            assert rows_of(loaded.scan().to_arrow()) == rows_of(table.delta().to_pyarrow_table())
        assert loaded.scan().count() == len(table.writer.files)
        assert len(manifests(loaded)) <= 20, "small manifests are merged"
    assert table.reader().duckdb("t") == rows_of(table.delta().to_pyarrow_table())


def test_a_new_schema_or_partitioning_begins_new_manifests(store):
    table = Table(store).share("--history", "off")
    wider = rows(2).append_column("more", [["x"]])
    for data, how in [(rows(1), {"mode": "append"}), (wider, {"mode": "append", "schema_mode": "merge"}),
                      (wider, {"mode": "overwrite", "schema_mode": "overwrite", "partition_by": ["more"]}), (wider, {"mode": "append"})]:
        write_deltalake(table.delta(), data, **how)
        loaded = table.load()
        assert rows_of(loaded.scan().to_arrow()) == rows_of(table.delta().to_pyarrow_table())
        assert len(manifests(loaded)) == (2 if loaded.spec().fields and how["mode"] == "append" else 1)


def test_a_recipient_without_history_learns_nothing_of_a_removed_file(store):
    table, marker = Table(store).share("--history", "off"), new_marker()
    table.add(rows(1))
    table.load()
    path, _ = table.add(rows(2, note=marker), rows(3))
    before = table.load()
    assert any(marker in text for text in iceberg_texts(before))
    table.writer.commit(table.removal(path))
    after = table.load()
    assert ids(after.scan()) == [1, 3] and not any(marker in text for text in iceberg_texts(after))

    (removed,) = set(data_files(before)) - set(data_files(after))
    (reused, rewritten), (_, replaced) = manifests(after), manifests(before)
    alias = replaced.removesuffix(".avro") + reused[reused.rindex(".in-"):]
    assert [status_of(vended(after), uri) for uri in (reused, rewritten)] == [200, 200]
    assert [status_of(vended(after), uri) for uri in (removed, replaced, alias, before.current_snapshot().manifest_list)] == [403] * 4
    assert ids(before.scan()) == [1, 2, 3], "earlier credentials open their own version"


def test_a_deletion_vector_rewrites_only_the_manifest_of_its_file(store):
    table = Table(store, has_vectors=True).share("--history", "off")
    for first in 0, 10:
        table.add(rows(first, first + 1, first + 2))
        table.load()
    for n_stored, key, left in (3, 11, [10, 12]), (4, 12, [10]):
        table.writer.delete([key])
        loaded = table.load()
        assert ids(loaded.scan()) == [0, 1, 2, *left]
        assert (len(manifests(loaded)), len(table.generated("manifests/"))) == (2, n_stored)


@pytest.mark.parametrize("is_manual", [False, True])
def test_a_file_that_is_overwritten_with_the_same_size_gets_new_bounds(store, is_manual):
    table = Table(store)
    (path,) = table.add(rows(1))
    table.share("--history", "off", *["--publish", "manual"] * is_manual).load()
    add, body = table.writer.encode(rows(7))
    assert add["size"] == table.writer.files[path]["size"]
    table.writer.commit(table.removal(path))
    table.s3.put_object(Bucket=table.name, Key=f"t/{path}", Body=body)
    table.writer.commit({"add": add | {"path": path}})
    if is_manual:
        store.cli("share", "publish", f"it/{table.name}")
    assert ids(table.load().scan(row_filter="id > 5")) == [7]


def test_a_deleted_manifest_is_not_listed_again(store):
    table = Table(store).share("--history", "off")
    table.add(rows(1))
    (manifest,) = manifests(table.load())
    table.s3.delete_object(Bucket=table.name, Key=manifest.split("/", 3)[3])
    table.add(rows(2))
    assert ids(table.load().scan()) == [1, 2]


def test_an_erasure_reaches_shared_manifests(store):
    table, marker = Table(store).share("--history", "off"), new_marker()
    for file in rows(1), rows(2, note=marker), rows(3):
        table.add(file)
        table.load()
    table.delta().delete("id = 2")
    assert any(key.startswith(GENERATED) for key in objects_with(marker, table.s3, table.name))
    store.cli("table", "erase-deleted", f"it/{table.name}/t", "--yes")
    assert objects_with(marker, table.s3, table.name) == []
    assert ids(table.load().scan(row_filter="id > 0")) == [1, 3]


@pytest.mark.parametrize("publish", ["manual", "delay:1s"])
def test_a_published_version_appends_to_the_one_before_it(own_store, publish):
    table, choices = Table(own_store()), random.Random(1)
    table.add(*(rows(*(choices.getrandbits(62) for _ in range(3_000))) for _ in range(20)))
    table.share("--history", "off", "--publish", publish)
    first_cost = table.bytes_read(table.load_latest)
    first = table.load()
    table.add(rows(1))
    table.store.restart()
    assert table.bytes_read(table.load_latest) < first_cost / 10, "only the new footer is read"
    second = table.load()
    assert len(manifests(second)) == len(table.generated("manifests/")) == 2
    assert (first.scan().count(), second.scan().count(), len(second.incremental_append_scan().to_arrow())) == (60_000, 60_001, 60_001)


def test_a_pinned_share_opens_no_manifest_of_a_later_version(store):
    table = Table(store)
    table.add(rows(1))
    pinned = table.share("--history", "on", "--publish", "manual").load()
    table.add(rows(2))
    for options in [], ["--publish", "manual"]:
        name = f"s{uuid.uuid4().hex[:12]}"
        store.cli("share", "create", f"it/{name}", "s", f"t:delta:{table.name}:t", *options)
        token = store.cli_json("share", "token", "create", f"it/{name}")[0]["profile"]["bearerToken"]
        later = Reader(store.endpoint, name, token, store.home).iceberg("t")
        assert ids(later.scan()) == [1, 2]
        assert [status_of(vended(pinned), uri) for uri in (later.current_snapshot().manifest_list, manifests(later)[-1])] == [403] * 2
    assert ids(pinned.scan()) == ids(table.load().scan()) == [1]


def test_a_pinned_share_writes_nothing_to_the_folder_of_a_deleted_table(store):
    table = Table(store)
    table.add(rows(1))
    table.share("--history", "off", "--publish", "manual").load()
    for item in table.s3.list_objects_v2(Bucket=table.name)["Contents"]:
        table.s3.delete_object(Bucket=table.name, Key=item["Key"])
    assert ids(table.load().scan()) == [1]
    assert table.generated() == {}


@pytest.mark.parametrize(("history", "publish"), [("off", "immediate"), ("off", "manual"), ("on", "manual"), ("on", "delay:1s")])
def test_the_name_mapping_has_no_column_of_a_removed_file(store, history, publish):
    table = Table(store)
    # Without statistics for them, no column is known to be dropped, so the files are served as they are.
    removed, _ = table.add(rows(1).append_column("secret", [["x"]]), rows(2).append_column("other", [["y"]]))
    table.share("--history", history, "--publish", publish)
    assert ids(table.load_latest().scan()) == [1, 2]
    table.writer.commit(table.removal(removed))
    loaded = table.load_latest()
    assert ids(loaded.scan()) == [2]
    assert not any("secret" in text for text in [loaded.metadata.model_dump_json(), *iceberg_texts(loaded)])


def test_a_stream_reads_the_hidden_columns_of_a_compacted_file(store):
    table = Table(store).share("--history", "on")
    (path,) = table.add(rows(1).append_column("extra", [["x"]]))
    assert ids(table.load().incremental_append_scan()) == [1]
    add, body = table.encode(rows(1))
    table.s3.put_object(Bucket=table.name, Key=f"t/{add['path']}", Body=body)
    table.writer.commit({"remove": table.removal(path)["remove"] | {"dataChange": False}}, {"add": add | {"dataChange": False}})
    loaded = table.load()
    assert len(loaded.snapshots()) == 4 and ids(loaded.incremental_append_scan()) == [1]


def test_the_name_mapping_has_no_column_that_a_splice_has_dropped(store):
    table = Table(store)
    table.writer.add_column("secret")
    table.writer.append(rows(1).append_column("secret", [["x"]]))
    table.writer.drop_column("secret")
    loaded = table.share("--history", "off").load()
    assert ids(loaded.scan()) == [1]
    assert not any("secret" in text for text in [loaded.metadata.model_dump_json(), *iceberg_texts(loaded)])


def test_a_version_that_is_converted_again_has_another_etag(store):
    table = Table(store).share("--history", "off")
    table.add(rows(1))
    url = f"{store.endpoint}/_iceberg-sharing/v1/shares/{table.name}/namespaces/s/tables/t"
    headers = {"authorization": f"Bearer {table.token}"}
    headers["if-none-match"] = requests.get(url, headers=headers, timeout=60).headers["etag"]
    assert requests.get(url, headers=headers, timeout=60).status_code == 304
    for key in table.generated():
        table.s3.delete_object(Bucket=table.name, Key=key)
    assert requests.get(url, headers=headers, timeout=60).status_code == 200, "the client's manifest list is gone"


def manifest_bytes(table):
    return [table.io.new_input(path).open().read() for path in manifests(table)]


def test_a_restricted_table_with_history_shares_manifests_between_versions(own_store):
    table = Table(own_store())
    paths = table.add(*map(rows, range(32)))
    first = table.share("--history", "on", "--mask", "note=null").load()
    before = manifest_bytes(first)
    table.add(rows(32))
    second = table.load()
    *kept, _ = manifest_bytes(second)
    assert kept == before and len(kept) == 2
    assert not set(manifests(first)) & set(manifests(second)), "PyIceberg caches snapshot ids by path"
    table.writer.commit(table.removal(paths[0]))
    third = table.load()
    made = manifest_bytes(third)
    table.store.restart()
    assert manifest_bytes(third) == made, "a node that has no earlier version makes the same bytes"
    for loaded, expected in (first, range(32)), (second, range(33)), (third, range(1, 33)):
        assert rows_of(loaded.scan().to_arrow()) == [{"id": n, "note": None} for n in expected]
    assert [row["id"] for row in table.reader().duckdb("t")] == list(range(1, 33))


def test_nodes_that_convert_at_once_serve_one_result(tmp_path):
    cluster = Cluster(tmp_path, n_nodes=3, n_drives=1)
    try:
        nodes = cluster.start().nodes
        table = Table(nodes[0]).share("--history", "off")
        for n in range(4):
            table.add(rows(n))
            with ThreadPoolExecutor() as pool:
                loads = list(pool.map(table.load, nodes))
            assert len({loaded.current_snapshot().manifest_list for loaded in loads}) == 1
            assert all(ids(loaded.scan()) == list(range(n + 1)) and len(manifests(loaded)) == n + 1 for loaded in loads)
    finally:
        cluster.close()


@pytest.fixture
def held_sites(tmp_path):
    """The store of the last release and its standby, at its feature level."""
    with release.opened(release.RELEASES / "7d184170", tmp_path, {HOLD: "20"}) as sites:
        yield sites


def test_manifests_are_shared_only_once_the_last_release_cannot_return(held_sites):
    store, standby = held_sites
    table = Table(store).share("--history", "off")

    def append_and_load():
        table.add(rows(len(table.writer.files)))
        loaded = table.load()
        assert ids(loaded.scan()) == ids(loaded.incremental_append_scan()) == list(range(len(table.writer.files)))
        return loaded

    for binary in BINARY, OLD_OR_PRESENT, BINARY:
        store.binary = binary
        store.restart()
        held = append_and_load()
        folder = held.current_snapshot().manifest_list.rsplit("/", 1)[0]
        assert all(manifest.startswith(f"{folder}/") for manifest in manifests(held)), "that release deletes a version by its folder"
    for site in standby, store:
        site.cli("admin", "config", "reset", "it", "feature_level.hold")
    wait_for(lambda: store.cli_json("admin", "cluster", "info", "it")[0]["featureLevel"] > 20, "the level has risen")
    assert table.load().current_snapshot().snapshot_id == held.current_snapshot().snapshot_id
    assert [len(manifests(append_and_load())) for _ in range(3)] == [1, 2, 3]
