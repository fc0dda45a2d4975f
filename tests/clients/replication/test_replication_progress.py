"""A standby catches up over a bad link, without dead versions, and past a bad object."""

import datetime
import random
import subprocess
import threading

import pyarrow as pa
import pytest
from boto3.s3.transfer import TransferConfig
from deltalake import DeltaTable, write_deltalake
from harness.cluster import Cluster
from harness.lossy_link import LossyLink
from harness.sites import CUSTOMER_KEY, add_standby, catalog, contents, replication, status, wait_current
from harness.store import Store, wait_for

MIB = 1 << 20
ROWS = pa.table({"id": range(6)})
COMMIT = f"t/_delta_log/{0:020}.json"


class Pair:
    def __init__(self, primary, standbys, options):
        self.primary, self.standby, self.s3 = primary, standbys[0], primary.s3()
        self.link, self.chance = LossyLink(*(node.port for node in standbys)), random.Random(1)
        self.s3.create_bucket(Bucket="data")
        add_standby(primary, self.standby, "--endpoint", self.link.url, *options)
        wait_current(primary)

    def put(self, key, size, bucket="data", **how):
        body = self.chance.randbytes(size)
        self.s3.put_object(Bucket=bucket, Key=key, Body=body, **how)
        return body

    def cut(self):
        self.link.budget = 0
        wait_for(lambda: self.replica()["state"] == "failing", "the link is down")

    def mend(self, budget=float("inf")):
        self.link.sent, self.link.budget = 0, budget

    def replica(self):
        return status(self.primary)["replicas"][0]

    def is_complete(self):
        return status(self.standby)["standby"]["consistent"]

    def keys(self, bucket="data"):
        return [found["Key"] for found in self.standby.s3().list_objects_v2(Bucket=bucket).get("Contents", [])]

    def uploads(self):
        return self.standby.s3().list_multipart_uploads(Bucket="data").get("Uploads", [])

    def n_comparisons(self):
        return self.primary.log().count("comparing listings with a replica")

    def overflow(self):
        self.primary.cli("admin", "config", "set", "it", "change_log.limit", "100", "--yes")
        wait_for(lambda: [self.put("churn", 1) for _ in range(60)] and self.replica()["pendingChanges"] < 100, "the log has overflowed")

    def assert_equal(self):
        wait_current(self.primary, 240)
        assert contents(self.standby) == contents(self.primary)
        assert self.is_complete()
        wait_for(lambda: not self.uploads(), "no unfinished transfer is left")


@pytest.fixture
def pair(own_store):
    made = []

    def make(*options, primary=None, standbys=None):
        def site():
            return own_store(n_drives=1, args=["--index-groups", "2"])

        made.append(Pair(primary or site(), standbys or [site()], options))
        return made[-1]

    yield make
    for one in made:
        one.link.close()


def flip(store, body):
    """Damages the stored bytes of an object on a single drive. Returns a function that undoes it."""
    files = (file for file in (store.drives[0] / "lakeport/data").rglob("*") if file.is_file())
    file, at = next((file, at) for file in files if (at := file.read_bytes().find(body[-64:])) >= 0)

    def write(byte):
        with open(file, "r+b") as opened:
            opened.seek(at)
            opened.write(bytes([byte]))

    write(body[-64] ^ 1)
    return lambda: write(body[-64])


def send_over_short_connections(sites):
    sites.cut()
    sites.put("single", 12 * MIB)
    sites.put("sse-c", 9 * MIB, **CUSTOMER_KEY)
    file = sites.primary.home / "parts"
    file.write_bytes(sites.chance.randbytes(12 * MIB + 100))
    sites.s3.upload_file(file, "data", "parts", {"ServerSideEncryption": "AES256"}, Config=TransferConfig(multipart_chunksize=6 * MIB))
    for n in range(24):
        sites.put(f"small-{n}", MIB // 4)
    sites.link.connection_bytes = 4 * MIB
    sites.mend()
    sites.assert_equal()
    assert sites.link.sent < 1.5 * 39 * MIB


@pytest.mark.ci
def test_objects_that_no_connection_can_carry_resume(pair):
    send_over_short_connections(pair())


def test_other_nodes_resume_a_transfer(pair, tmp_path):
    clusters = []
    try:
        for name in "ab":
            (tmp_path / name).mkdir()
            clusters.append(Cluster(tmp_path / name, n_nodes=3))
            clusters[-1].start()
        send_over_short_connections(pair(primary=clusters[0].nodes[0], standbys=clusters[1].nodes))
    finally:
        for cluster in clusters:
            cluster.close()


def test_pieces_outlast_restarts_but_not_their_object(pair):
    sites = pair()
    for is_deleted in False, True:
        sites.mend(budget=15 * MIB)
        sites.put("large", 20 * MIB)
        wait_for(lambda: any(sites.standby.s3().list_parts(Bucket="data", Key="large", UploadId=upload["UploadId"]).get("Parts")
                             for upload in sites.uploads()), "the standby has kept a piece")
        if is_deleted:
            sites.s3.delete_object(Bucket="data", Key="large")
        sites.standby.restart()
        sites.primary.restart()
        sites.mend()
        sites.assert_equal()
        assert sites.link.sent < 8 * MIB


def test_catching_up_sends_the_state_and_a_restore_knows_the_gap(pair):
    sites = pair()
    sites.put("deleted", 10)
    wait_current(sites.primary)
    sites.cut()
    for _ in range(10):
        within = datetime.datetime.now(datetime.UTC).isoformat()
        sites.put("hot", MIB)
        write_deltalake("s3://data/t", ROWS, mode="overwrite", storage_options=sites.primary.storage_options())
    DeltaTable("s3://data/t", storage_options=sites.primary.storage_options()).vacuum(0, dry_run=False, enforce_retention_duration=False)
    sites.put("deleted", MIB)
    sites.s3.delete_object(Bucket="data", Key="deleted")
    sites.mend()
    sites.assert_equal()
    assert sites.link.sent < 2 * MIB
    restore = ("admin", "restore", "run", "it", "data/hot", "--from", "other", "--dry-run", "--at")
    sites.primary.cli(*restore, "latest")
    assert sites.primary.cli(*restore, within, check=False).returncode != 0


@pytest.mark.timeout(1200)
@pytest.mark.parametrize("is_compared", [False, True])
def test_a_full_standby_deletes_first(pair, tmp_path, is_compared):
    if subprocess.run(["unshare", "--mount", "true"], check=False).returncode != 0:
        pytest.skip("needs a mount namespace")
    standby = Store(tmp_path, n_drives=1, args=["--index-groups", "2"])
    standby.drives[0].mkdir()
    binary, standby.binary = standby.binary, tmp_path / "small"
    mount = f'mount -t tmpfs -o size=300m none {standby.drives[0]} && exec "$0" "$@"'
    standby.binary.write_text(f"#!/bin/sh\nexec unshare --mount sh -c '{mount}' {binary} \"$@\"\n")
    standby.binary.chmod(0o755)
    try:
        sites = pair(standbys=[standby.start()])
        for n in range(20):
            sites.put(f"old-{n}", 8 * MIB)
        wait_current(sites.primary)
        sites.cut()
        for n in range(20):
            sites.put(f"new-{n}", 8 * MIB)
            sites.s3.delete_object(Bucket="data", Key=f"old-{n}")
        if is_compared:
            sites.overflow()
        sites.mend()
        wait_for(lambda: "old-0" not in sites.keys(), "the standby deletes first", 120)
        assert not sites.is_complete() or sum(key.startswith("new") for key in sites.keys()) == 20
        # The standby's window gives way in steps, and each step waits for garbage collection.
        wait_for(lambda: len(sites.keys()) >= 20, "the window has made room", 900)
        sites.assert_equal()
    finally:
        standby.close()


def test_a_comparison_that_outlasts_the_log_ends(pair):
    sites, is_over = pair(), threading.Event()
    sites.primary.cli("admin", "config", "set", "it", "s3.delta_commit_guard", "off")
    for n in range(60):
        sites.s3.create_bucket(Bucket=f"empty-{n}")
    sites.cut()
    sites.overflow()

    def write():
        while not is_over.wait(0.15):
            sites.put(COMMIT, 2)

    writer = threading.Thread(target=write)
    writer.start()
    try:
        sites.link.latency = 0.05
        sites.mend()
        wait_for(lambda: COMMIT in sites.keys() and sites.is_complete(), "the tables are current", 120)
    finally:
        is_over.set()
        writer.join()
    sites.link.latency = 0
    sites.assert_equal()
    assert sites.n_comparisons() <= 3


def test_only_an_added_warehouse_is_compared(pair):
    sites = pair("--bucket", "data")
    sites.primary.cli("table", "warehouse", "create", "it", "lake")
    catalog(sites.primary).create_namespace("n")
    table = catalog(sites.primary).create_table("n.t", ROWS.schema)
    table.append(ROWS)
    sites.put("large", 4 * MIB, "lake")
    wait_current(sites.primary)
    sites.mend(budget=2 * MIB)
    replication(sites.primary, "update", "other", "--add-bucket", "lake")
    wait_for(lambda: sites.link.sent >= 2 * MIB, "the files are on their way")
    assert sites.is_complete() and sites.standby.cli_json("table", "warehouse", "list", "it") == []
    table.append(ROWS)
    sites.mend()
    sites.assert_equal()
    assert catalog(sites.standby).load_table("n.t").scan().to_arrow().num_rows == 12
    assert sites.n_comparisons() == 1
    replication(sites.primary, "verify", "other")


def test_a_standby_is_incomplete_while_a_warehouse_is_replaced(pair):
    sites = pair()
    sites.primary.cli("table", "warehouse", "create", "it", "lake")
    wait_current(sites.primary)
    sites.cut()
    sites.primary.cli("table", "warehouse", "remove", "it/lake", "--purge", "--force")
    sites.primary.cli("table", "warehouse", "create", "it", "lake")
    sites.put("large", 4 * MIB, "lake")
    sites.mend(budget=2 * MIB)
    wait_for(lambda: sites.link.sent >= 2 * MIB, "the round is interrupted")
    assert not sites.is_complete()
    sites.mend()
    sites.assert_equal()


def test_a_damaged_object_costs_one_object(pair):
    sites = pair()
    sites.cut()
    flip(sites.primary, sites.put("video", 3 * MIB))
    heal = flip(sites.primary, sites.put("t/part-0", MIB))
    sites.put("good", 100_000)
    sites.mend()
    wait_for(lambda: len(sites.replica().get("setAside", [])) == 2 and sites.keys() == ["good"], "the rest is sent")
    assert sites.is_complete()
    sites.put(COMMIT, 2)
    wait_for(lambda: COMMIT in sites.keys(), "later changes are sent")
    assert not sites.is_complete()

    sites.primary.restart()
    for words in ["verify", "other"], ["verify", "other", "--data"], ["switchover", "other", "--yes"]:
        done = replication(sites.primary, *words, check=False)
        assert done.returncode != 0 and "set aside" in done.stdout + done.stderr, done
    assert sites.replica()["state"] == "failing" and "data/video" in replication(sites.primary, "status").stdout
    heal()
    wait_for(sites.is_complete, "the table's file is retried")
    sites.s3.delete_object(Bucket="data", Key="video")
    sites.assert_equal()


def test_more_bad_objects_than_the_list_holds(pair):
    sites = pair()
    sites.cut()
    heals = [flip(sites.primary, sites.put(f"bad-{n}", 300_000)) for n in range(104)]
    sites.put(COMMIT, 2)
    sites.mend()
    wait_for(lambda: sites.keys() == [COMMIT], "the rest is sent", 120)
    assert "more versions in bucket data" in sites.replica()["setAside"][-1] and not sites.is_complete()
    for heal in heals:
        heal()
    sites.assert_equal()


def test_a_bucket_that_does_not_get_through_costs_one_bucket(pair):
    sites = pair()
    sites.cut()
    sites.s3.create_bucket(Bucket="new")
    for bucket in "new", "data":
        sites.s3.put_bucket_tagging(Bucket=bucket, Tagging={"TagSet": [{"Key": f"{n:0100}", "Value": "v" * 250} for n in range(50)]})
        sites.put("k", 10, bucket)
    sites.link.burst_bytes = 10_000
    sites.mend()
    wait_for(sites.keys, "the objects of the other bucket are replicated")
    assert sorted(line.partition(":")[0] for line in sites.replica()["setAside"]) == ["bucket new", "the settings of bucket data"]
    assert sites.is_complete()
    sites.link.burst_bytes = float("inf")
    sites.assert_equal()
    assert sites.n_comparisons() == 1


def test_resync_repairs_bytes_and_keeps_the_better_copy(pair):
    sites = pair()
    sites.s3.create_bucket(Bucket="locked", ObjectLockEnabledForBucket=True)
    lock = {"ObjectLockMode": "COMPLIANCE", "ObjectLockRetainUntilDate": datetime.datetime.now(datetime.UTC) + datetime.timedelta(days=1)}
    there, locked, here = sites.put("there", 2 * MIB), sites.put("k", 2 * MIB, "locked", **lock), sites.put("here", 2 * MIB)
    wait_current(sites.primary)
    for store, body in (sites.standby, there), (sites.standby, locked), (sites.primary, here):
        flip(store, body)
    found = replication(sites.primary, "verify", "other", "--data", check=False)
    assert found.stdout.count("can't be read on the replica") == 2 and "--data" in found.stderr, found
    replication(sites.primary, "resync", "other", "--data")
    wait_current(sites.primary)
    for bucket, key, body in ("data", "there", there), ("locked", "k", locked), ("data", "here", here):
        assert sites.standby.s3().get_object(Bucket=bucket, Key=key)["Body"].read() == body
    found = replication(sites.primary, "verify", "other", "--data", check=False)
    assert ", 1 different" in found.stdout and "can't be read on this store" in found.stdout, found


@pytest.mark.parametrize("by", ["log", "comparison"])
def test_a_standby_retains_a_published_file_before_it_overwrites_it(pair, by):
    sites = pair()
    write_deltalake("s3://data/t", ROWS, storage_options=sites.primary.storage_options())
    sites.primary.cli("share", "create", "it/pinned", "s", "t:delta:data:t")
    sites.primary.cli("share", "update", "it/pinned", "--publish", "manual")
    wait_current(sites.primary)
    [key] = [key for key in sites.keys() if key.endswith(".parquet")]
    sites.cut()
    # The overwrite is the last row of the log's first page, and the large object keeps that page from ending.
    for n in range(998) if by == "log" else []:
        sites.put(f"{n}", 1)
    if by == "comparison":
        sites.overflow()
    sites.put("large", 64 * MIB)
    sites.put(key, 1)
    sites.mend(32 * MIB)
    wait_for(lambda: sites.standby.s3().head_object(Bucket="data", Key=key)["ContentLength"] == 1, "it is overwritten")
    assert sites.standby.cli_json("admin", "usage", "it/data")[0]["retainedObjects"] == 1
