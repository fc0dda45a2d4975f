"""A backup under traffic shows one instant of the whole store, and `backup check` finds what is missing."""

import contextlib
import itertools
import re
import shutil
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor

import pyarrow as pa
import pytest
from deltalake import DeltaTable, write_deltalake
from harness.content import body_of
from harness.last_release import OLD, needs_old
from harness.selection import FAST_TIMERS, LONG
from harness.store import BINARY, wait_for
from test_backup import backup, backup_json, catalog, key_file, lose_all_metadata, make_table, restore_cluster

BUCKET, DELTA = "data", "s3://data/delta"
# Too large to be stored in the index, and so is a data file of this many rows.
BODY, ROWS = body_of("copied", 20_000), 5_000


@contextlib.contextmanager
def repeating(*actions):
    """Calls each action with 0, 1, 2, ... on its own thread. Yields a function that waits for one more call of each."""
    stop, done = threading.Event(), [0] * len(actions)

    def repeat(at):
        while not stop.is_set():
            actions[at](done[at])
            done[at] += 1

    with ThreadPoolExecutor(len(actions)) as pool:
        threads = [pool.submit(repeat, at) for at in range(len(actions))]

        def progress():
            before = list(done)
            wait_for(lambda: all(done[at] > before[at] or thread.done() for at, thread in enumerate(threads)), "every client goes on", 180)
            return list(done)

        try:
            yield progress
        finally:
            stop.set()
    for thread in threads:
        thread.result()


def split(store, bucket, prefix):
    store.cli("admin", "range", "split", f"it/{bucket}", "--prefix", prefix, "--wait")


def move(store, prefix):
    """Moves a range to a group that neither neighbour is in, so that it stays a range of its own."""
    ranges = store.cli_json("admin", "range", "list", f"it/{BUCKET}")[0]["ranges"]
    at = [one["start"] for one in ranges].index(prefix)
    target = min({1, 2, 3, 4} - {one["group"] for one in ranges[at - 1 : at + 2]})
    store.cli("admin", "range", "move", f"it/{BUCKET}", prefix, "--group", str(target), "--wait")


def keys_of(s3, prefix, bucket=BUCKET):
    pages = s3.get_paginator("list_objects_v2").paginate(Bucket=bucket, Prefix=prefix)
    return [entry["Key"] for page in pages for entry in page.get("Contents", [])]


def rows(n):
    return pa.table({"id": range(n * ROWS, (n + 1) * ROWS)})


def engine_client(store):
    """Unlike the root user, it may delete the files of an Iceberg table."""
    store.cli("admin", "user", "create", "it", "engine", "--policy", "tablesReadWrite", "--policy", "readwrite")
    key = store.cli_json("admin", "key", "create", "it", "engine")[0]
    return store.s3((key["accessKey"], key["secretKey"]))


def copiers(nodes, n_threads):
    s3 = nodes[0].s3()
    s3.create_bucket(Bucket=BUCKET)
    s3.put_object(Bucket=BUCKET, Key="staging/file", Body=BODY)
    split(nodes[0], BUCKET, "table/")

    def copier(thread):
        own = nodes[thread % len(nodes)].s3()
        return lambda n: own.copy_object(Bucket=BUCKET, Key=f"table/{thread}-{n}", CopySource=f"{BUCKET}/staging/file")

    return [copier(thread) for thread in range(n_threads)]


def test_a_backup_succeeds_while_clients_copy_across_ranges(make_cluster, tmp_path):
    nodes = make_cluster(n_nodes=3, n_drives=1).start().nodes
    backup(nodes[0], "configure", "it", tmp_path / "backups", *key_file(tmp_path / "key"), "--every", "off")
    with repeating(*copiers(nodes, 12)) as progress:
        for node in nodes:
            progress()
            backup(node, "create", "it")
    assert any("writes were paused" in node.log() for node in nodes)


def test_backups_succeed_while_leaders_change_and_a_node_is_down(make_cluster, tmp_path):
    nodes = make_cluster(n_nodes=3, n_drives=2).start().nodes
    backup(nodes[0], "configure", "it", tmp_path / "backups", *key_file(tmp_path / "key"), "--every", "off")
    clients = copiers(nodes[:2], 4)

    def hand_over(n):
        nodes[0].cli("admin", "cluster", "lead", "it", str(8 - n % 2), str(1 + n % 3), check=False)

    with repeating(*clients, hand_over) as progress:
        for node in nodes:
            progress()
            backup(node, "create", "it")
    nodes[2].kill()
    backup(nodes[0], "create", "it")
    with repeating(*clients) as progress:
        progress()
        backup(nodes[1], "create", "it")


class Lake:
    """Writers whose steps depend on each other across index groups."""

    def __init__(self, nodes):
        self.nodes, self.s3 = nodes, [node.s3() for node in nodes]
        self.options = nodes[1].storage_options()
        self.s3[0].create_bucket(Bucket=BUCKET)
        write_deltalake(DELTA, rows(0), storage_options=self.options)
        # `write_iceberg` deletes replaced files at once, without expiring their snapshots.
        nodes[2].cli("admin", "config", "set", "it", "s3.iceberg_delete_guard", "off")
        self.iceberg, self.engine = make_table(nodes[2]), engine_client(nodes[2])
        split(nodes[0], "lake", self.iceberg.location().removeprefix("s3://lake/") + "/data/")
        for prefix in ("delta/part-", "chain/1/", "renamed/1/"):
            split(nodes[0], BUCKET, prefix)
        self.s3[0].put_object(Bucket=BUCKET, Key="renamed/0/0", Body=BODY)

    def write_delta(self, n):
        write_deltalake(DELTA, rows(n + 1), mode="append", storage_options=self.options)
        table = DeltaTable(DELTA, storage_options=self.options)
        table.optimize.compact()
        table.vacuum(retention_hours=0, dry_run=False, enforce_retention_duration=False)

    def write_iceberg(self, n):
        self.iceberg.append(rows(n + 4))
        before = self.iceberg_files()
        self.nodes[2].cli("table", "maintenance", "run", "it/lake/n/t", "--rewrite-all")
        for path in before - self.iceberg_files():
            self.engine.delete_object(Bucket="lake", Key=path.removeprefix("s3://lake/"))

    def iceberg_files(self):
        table = self.iceberg.refresh()
        return {table.metadata_location, *(task.file.file_path for task in table.scan().plan_files())}

    def extend_chain(self, n):
        self.s3[n % 3].put_object(Bucket=BUCKET, Key=f"chain/{n % 2}/{n}")

    def rename(self, n):
        old, new = (f"renamed/{at % 2}/{at}" for at in (n, n + 1))
        self.s3[n % 3].copy_object(Bucket=BUCKET, Key=new, CopySource=f"{BUCKET}/{old}")
        self.s3[n % 3].delete_object(Bucket=BUCKET, Key=old)

    def replace_bucket(self, n):
        self.s3[0].create_bucket(Bucket=f"made-{n}")
        if n:
            self.s3[0].delete_bucket(Bucket=f"made-{n - 1}")

    def move_range(self, n):
        move(self.nodes[0], ("delta/part-", "renamed/1/")[n % 2])

    def check(self, n_delta, n_iceberg, n_links, *_):
        s3 = self.nodes[0].s3()
        delta = DeltaTable(DELTA, storage_options=self.options).to_pyarrow_table()
        iceberg = catalog(self.nodes[0]).load_table("n.t").scan().to_arrow()
        for table, n_batches in ((delta, n_delta + 1), (iceberg, n_iceberg + 4)):
            assert sorted(table["id"].to_pylist()) == list(range(max(table.num_rows, n_batches * ROWS)))
        links = sorted(int(key.rpartition("/")[2]) for key in keys_of(s3, "chain/"))
        assert links == list(range(max(len(links), n_links)))
        renamed = [s3.get_object(Bucket=BUCKET, Key=key)["Body"].read() for key in keys_of(s3, "renamed/")]
        assert renamed in ([BODY], [BODY, BODY])
        assert any(bucket["Name"].startswith("made-") for bucket in s3.list_buckets()["Buckets"])
        totals = backup_json(self.nodes[1], "check", "it")[-1]
        assert (totals["tables"], totals["uncheckedTables"]) == (2, 0)


def n_collected(nodes):
    found = (re.findall(r"^lakeport_garbage_writes_total (\d+)", node.get("/_lakeport/metrics")[1], re.M) for node in nodes)
    return sum(map(int, itertools.chain(*found)))


def test_restored_tables_are_valid_and_survive_garbage_collection(make_cluster, tmp_path):
    cluster = make_cluster(n_nodes=3, n_drives=1, env=FAST_TIMERS).start()
    nodes, location = cluster.nodes, [tmp_path / "backups", *key_file(tmp_path / "key")]
    nodes[0].cli("admin", "config", "set", "it", "garbage.grace", "1d")
    backup(nodes[0], "configure", "it", *location, "--every", "off")
    lake = Lake(nodes)
    with repeating(lake.write_delta, lake.write_iceberg, lake.extend_chain, lake.rename, lake.replace_bucket, lake.move_range) as progress:
        made = [(progress(), backup_json(node, "create", "it")[0]["id"]) for node in nodes * (4 if LONG else 1)]
        assert backup_json(nodes[0], "check", "it")[-1]["invalidTables"] == 0
    for acknowledged, made_id in reversed(made):
        lose_all_metadata(nodes)
        restore_cluster(nodes, tmp_path, *location, "--id", made_id)
        cluster.start()
        lake.check(*acknowledged)

    backup(nodes[0], "confirm", "it", "--yes")
    wait_for(lambda: not nodes[0].cli_json("admin", "range", "list", f"it/{BUCKET}")[0].get("moving"), "a restored move ends")
    # The last copy lives on a hold that the restore brought back.
    s3 = nodes[0].s3()
    for key in keys_of(s3, "renamed/")[:-1]:
        s3.delete_object(Bucket=BUCKET, Key=key)
    nodes[0].cli("admin", "config", "set", "it", "garbage.grace", "1m", "--yes")
    for _ in range(2):
        before = n_collected(nodes)
        s3.put_object(Bucket=BUCKET, Key="garbage", Body=BODY)
        s3.delete_object(Bucket=BUCKET, Key="garbage")
        wait_for(lambda before=before: n_collected(nodes) > before, "garbage is collected", 240)
    lake.check(*made[0][0])


def invalid_tables(store):
    lines = backup_json(store, "check", "it", check=False)
    found = {line["table"]: line["problem"] for line in lines if "problem" in line}
    assert (lines[-1]["status"] == "error") == bool(found)
    return found


@pytest.mark.ci
def test_the_check_reports_tables_that_lack_a_file(make_store):
    store = make_store(n_drives=1).start()
    store.cli("admin", "config", "set", "it", "s3.iceberg_delete_guard", "off")
    s3, iceberg = engine_client(store), make_table(store)
    s3.create_bucket(Bucket=BUCKET)
    for n in range(3):
        write_deltalake(DELTA, rows(n), mode="append", storage_options=store.storage_options())
    snapshot = iceberg.current_snapshot()
    paths = [iceberg.metadata_location, snapshot.manifest_list, snapshot.manifests(iceberg.io)[0].manifest_path,
             *(task.file.file_path for task in iceberg.scan().plan_files())]
    files = [("lake/n/t", "lake", path.removeprefix("s3://lake/")) for path in paths]
    files += [("data/delta", BUCKET, key) for key in (keys_of(s3, "delta/part-")[0], *keys_of(s3, "delta/_delta_log/")[:2])]
    for table, bucket, key in files:
        body = s3.get_object(Bucket=bucket, Key=key)["Body"].read()
        s3.delete_object(Bucket=bucket, Key=key)
        assert list(invalid_tables(store)) == [table], key
        s3.put_object(Bucket=bucket, Key=key, Body=body)
    assert not invalid_tables(store)


def test_the_check_reports_tables_whose_shards_are_gone(make_store, tmp_path):
    store = make_store(n_drives=1).start()
    data, earlier = store.drives[0] / "lakeport/data", tmp_path / "earlier"
    store.s3().create_bucket(Bucket=BUCKET)
    write_deltalake(f"s3://{BUCKET}/whole", rows(0), storage_options=store.storage_options())
    store.terminate()
    subprocess.run(["cp", "-a", "--sparse=always", data, earlier], check=True)
    store.start()
    write_deltalake(DELTA, rows(0), storage_options=store.storage_options())
    make_table(store)
    folder, key = tmp_path / "backups", key_file(tmp_path / "key")
    backup(store, "configure", "it", folder, *key)
    backup(store, "create", "it")
    lose_all_metadata([store])
    shutil.rmtree(data)
    earlier.rename(data)
    backup(store, "restore", folder, *store.drives, *key, "--yes")
    found = invalid_tables(store.start())
    assert {table: problem.rpartition(" ")[2] for table, problem in found.items()} == {"data/delta": "lost", "lake/n/t": "lost"}


def test_the_check_counts_each_object_once_while_its_range_moves(make_store):
    store = make_store(n_drives=1).start()
    [copy] = copiers([store], 1)
    for n in range(600):
        copy(n)
    with repeating(lambda _: move(store, "table/")) as progress:
        for _ in range(4):
            assert [backup_json(store, "check", "it")[-1]["checked"] for _ in range(8)] == [601] * 8
            progress()


@needs_old
def test_backups_from_a_rolling_upgrade_are_restored(make_cluster, tmp_path):
    cluster, location = make_cluster(n_nodes=3, n_drives=1), [tmp_path / "backups", *key_file(tmp_path / "key")]
    for node in cluster.nodes:
        node.binary = OLD
    nodes = cluster.start().nodes
    copiers(nodes, 1)[0](0)
    backup(nodes[0], "configure", "it", *location, "--every", "off")
    cluster.switch(nodes[0], BINARY)
    s3 = nodes[0].s3()
    with repeating(lambda n: s3.put_object(Bucket=BUCKET, Key=f"more/{n}")):
        made = [backup_json(node, "create", "it")[0]["id"] for node in nodes[:2]]
        for node in nodes[:2]:
            backup(node, "check", "it")
    for node in nodes:
        node.binary = BINARY
    for made_id in made:
        lose_all_metadata(nodes)
        restore_cluster(nodes, tmp_path, *location, "--id", made_id)
        cluster.start()
        assert nodes[2].s3().get_object(Bucket=BUCKET, Key="table/0-0")["Body"].read() == BODY
        backup(nodes[2], "check", "it")
