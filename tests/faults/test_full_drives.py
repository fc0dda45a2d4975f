"""A drive that is full or hangs is no worse than a dead one."""

import os
import time
import urllib.error
import urllib.request
from concurrent.futures import ThreadPoolExecutor

import pytest
import requests
from botocore.exceptions import BotoCoreError, ClientError
from harness.gauges import metric
from harness.store import wait_for
from harness.volumes import MIB, volumes

INLINE, SHARDED = 16_000, 200_000


# They come after the stores, so that drives are thawed before the servers are killed.
@pytest.fixture
def memory(tmp_path, make_store, make_cluster):
    with volumes(tmp_path, on_disk=False) as made:
        yield made


@pytest.fixture
def disks(tmp_path, make_store, make_cluster):
    with volumes(tmp_path, on_disk=True) as made:
        yield made


def put(s3, bucket, key, size):
    try:
        return s3.put_object(Bucket=bucket, Key=key, Body=os.urandom(size))["ResponseMetadata"]["HTTPStatusCode"]
    except ClientError as error:
        return error.response["ResponseMetadata"]["HTTPStatusCode"]
    except BotoCoreError:
        return 0


def make_buckets(store, n):
    """With eight, every index group has one."""
    s3, names = store.s3(), [f"bucket{i}" for i in range(n)]
    for name in names:
        s3.create_bucket(Bucket=name)
        assert [put(s3, name, "old-inline", INLINE), put(s3, name, "old-sharded", SHARDED)] == [200, 200]
    return names


def takes_writes(store, buckets):
    s3 = store.s3(read_timeout=3)
    return all(put(s3, bucket, f"new-{size}", size) == 200 for bucket in buckets for size in (INLINE, SHARDED))


def delete(store, bucket, keys):
    for first in range(0, len(keys), 1000):
        done = store.s3().delete_objects(Bucket=bucket, Delete={"Objects": [{"Key": key} for key in keys[first:first + 1000]]})
        assert not done.get("Errors"), done["Errors"][0]


def make_token(store, bucket):
    log = '{"protocol":{"minReaderVersion":1,"minWriterVersion":2}}\n{"metaData":{"id":"t","format":{"provider":"parquet","options":{}},'
    log += r'"schemaString":"{\"type\":\"struct\",\"fields\":[{\"name\":\"a\",\"type\":\"long\",\"nullable\":true,\"metadata\":{}}]}",'
    store.s3().put_object(Bucket=bucket, Key=f"t/_delta_log/{0:020}.json", Body=log + '"partitionColumns":[],"configuration":{}}}')
    store.cli("table", "share", "create", "it/sales", "s", f"t:delta:{bucket}:t")
    return store.cli_json("table", "share", "token", "create", "it/sales")[0]


def revoke(store, token):
    def status():
        headers = {"Authorization": f"Bearer {token['profile']['bearerToken']}"}
        try:
            return urllib.request.urlopen(urllib.request.Request(f"{token['profile']['endpoint']}/shares", headers=headers)).status
        except urllib.error.HTTPError as error:
            return error.code

    assert status() == 200
    store.cli("table", "share", "token", "remove", "it", token["tokenId"])
    wait_for(lambda: status() == 401, "the token is refused", 10)


def copies(store):
    return metric(store, "lakeport_kv_mirror_live_copies")


def is_healthy(store):
    return store.get("/_lakeport/health/cluster")[0] == 200


def control_leader(cluster):
    return next(node for node in cluster.nodes if 'lakeport_raft_is_leader{group="control"} 1' in node.get("/_lakeport/metrics")[1])


@pytest.mark.ci
def test_one_full_drive_costs_only_its_metadata_copy(make_store, memory):
    store = make_store(n_drives=4)
    memory.give_to([store], 256)
    buckets = make_buckets(store.start(), 1)
    token = make_token(store, buckets[0])
    memory.fill(store.drives[0])
    wait_for(lambda: takes_writes(store, buckets), "writes go on", 30)
    wait_for(lambda: takes_writes(store, buckets) and "dropped a metadata copy" in store.log(), "the copy is dropped", 30)
    delete(store, buckets[0], ["old-inline", "old-sharded"])
    revoke(store, token)
    assert is_healthy(store)
    assert metric(store, "lakeport_kv_mirror_lost_copies_total") == 1


@pytest.mark.long(15)
def test_a_dropped_copy_returns_once_when_there_is_room(make_store, memory):
    store = make_store(n_drives=2)
    memory.give_to([store], 256)
    buckets = make_buckets(store.start(), 1)
    s3 = store.s3()
    memory.fill(store.drives[0], leave=4 * MIB)
    wait_for(lambda: put(s3, buckets[0], "k", 10) == 200 and copies(store) == 1, "the copy is dropped")
    attempts = lambda: metric(store, "lakeport_kv_mirror_fills_total")  # noqa: E731
    wait_for(lambda: put(s3, buckets[0], "k", 10) == 200 and attempts() >= 2, "a rebuild is considered twice")
    memory.empty(store.drives[0])
    wait_for(lambda: copies(store) == 2, "the copy is back")
    assert metric(store, "lakeport_kv_mirror_lost_copies_total") == 1
    wait_for(lambda: takes_writes(store, buckets), "writes go on")


@pytest.mark.parametrize("kind", ["memory", pytest.param("disks", marks=pytest.mark.long(10))])
def test_deletes_and_revocations_work_when_every_drive_is_full(make_store, request, kind):
    drives, store = request.getfixturevalue(kind), make_store(n_drives=4)
    drives.give_to([store], 256)
    buckets = make_buckets(store.start(), 1)
    token, before = make_token(store, buckets[0]), copies(store)
    for drive in store.drives:
        drives.fill(drive)
    wait_for(lambda: put(store.s3(), buckets[0], "new", 100) == 507, "writes are refused", 10)
    assert not is_healthy(store) and store.get("/_lakeport/health/ready")[0] == 200
    assert store.cli("admin", "cluster", "health", "it", check=False).returncode != 0
    delete(store, buckets[0], ["old-inline"])
    # What filled the drives takes what was released, too.
    for drive in store.drives:
        drives.fill(drive)
    revoke(store, token)
    store.restart()
    delete(store, buckets[0], ["old-sharded"])
    for drive in store.drives:
        drives.empty(drive)
    wait_for(lambda: is_healthy(store) and takes_writes(store, buckets) and copies(store) == before, "the store recovers")


@pytest.mark.parametrize(("n_drives", "mib"), [
    (1, 96), pytest.param(1, 256, marks=pytest.mark.long(70)), pytest.param(4, 256, marks=pytest.mark.long(110)),
])
def test_deleting_inline_objects_frees_a_full_store(make_store, memory, n_drives, mib):
    store = make_store(n_drives=n_drives)
    memory.give_to([store], mib)
    s3, keys = store.start().s3(), []
    s3.create_bucket(Bucket="small")
    empty = memory.free(store.drives[0])
    with ThreadPoolExecutor(8) as pool:
        while True:
            batch = [f"k{n}" for n in range(len(keys), len(keys) + 64)]
            keys += batch
            statuses = set(pool.map(lambda key: put(s3, "small", key, INLINE), batch))
            if statuses != {200}:
                break
    assert statuses <= {200, 507} and len(keys) * INLINE > empty / 3
    assert len(s3.get_object(Bucket="small", Key="k0")["Body"].read()) == INLINE
    delete(store, "small", keys)
    # The last of it comes back with the Raft log, a minute later.
    wait_for(lambda: memory.free(store.drives[0]) > (0.4 if mib < 256 else 0.8) * empty, "the space is back", 180)
    wait_for(lambda: takes_writes(store, ["small"]) and is_healthy(store), "writes go on")
    assert metric(store, "lakeport_kv_store_failures_total") == 0


def test_health_fails_when_the_data_drives_are_full(make_store, memory):
    store = make_store(n_drives=1)
    memory.give_to([store], 96)
    s3 = store.start().s3()
    s3.create_bucket(Bucket="large")
    wait_for(lambda: is_healthy(store), "health passes")
    statuses = (put(s3, "large", f"k{n}", MIB) for n in range(200))
    assert next(status for status in statuses if status != 200) == 507
    wait_for(lambda: put(s3, "large", "last", MIB) == 507 and not is_healthy(store), "health fails", 10)


@pytest.mark.long(30)
def test_a_store_survives_drives_that_fill_and_empty_under_load(make_store, memory):
    store = make_store(n_drives=1)
    memory.give_to([store], 256)
    s3, written = store.start().s3(), []
    s3.create_bucket(Bucket="small")

    def write(worker):
        for n in range(400):
            status = put(s3, "small", f"{worker}/{n}", INLINE)
            assert status in (200, 507)
            if status == 200:
                written.append(f"{worker}/{n}")

    with ThreadPoolExecutor(6) as pool:
        workers = [pool.submit(write, n) for n in range(6)]
        while not all(worker.done() for worker in workers):
            goal = len(written) + 40
            wait_for(lambda goal=goal: len(written) >= goal or all(worker.done() for worker in workers), "writes go on")
            memory.fill(store.drives[0])
            wait_for(lambda: not is_healthy(store), "the full drive is noticed")
            memory.empty(store.drives[0])
        for worker in workers:
            worker.result()
    store.restart()
    listed = {row["Key"] for page in s3.get_paginator("list_objects_v2").paginate(Bucket="small") for row in page["Contents"]}
    assert listed == set(written)


@pytest.mark.long(20)
def test_a_cluster_goes_on_without_full_nodes_and_deletes_on_all_full(make_cluster, memory):
    cluster = make_cluster(n_nodes=4, n_drives=2)
    memory.give_to(cluster.nodes, 128)
    cluster.start()
    full = control_leader(cluster)
    other = next(node for node in cluster.nodes if node is not full)
    buckets = make_buckets(other, 8)
    token = make_token(other, buckets[0])
    for drive in full.drives:
        memory.fill(drive)
    wait_for(lambda: metric(full, "lakeport_raft_is_leader") == 0, "the full node leads nothing", 30)
    for node in (other, full):
        assert [put(node.s3(), bucket, "new", INLINE) for bucket in buckets] == [200] * 8
    assert any("metadata drives are full" in reason for reason in other.health()["reasons"])

    for node in cluster.nodes:
        for drive in node.drives:
            memory.fill(drive)
    wait_for(lambda: not any(is_healthy(node) for node in cluster.nodes), "health fails everywhere", 30)
    wait_for(lambda: {put(other.s3(), bucket, "more", INLINE) for bucket in buckets} == {507}, "writes are refused", 30)
    for bucket in buckets:
        delete(other, bucket, ["old-inline", "old-sharded", "new"])
    revoke(other, token)

    for node in cluster.nodes:
        for drive in node.drives:
            memory.empty(drive)
    wait_for(lambda: all(is_healthy(node) and takes_writes(node, buckets) for node in cluster.nodes), "the cluster recovers")


@pytest.mark.long(20)
def test_large_writes_continue_without_a_full_node(make_cluster, memory):
    """3+3 with two shards on each node: a write usually needs five shards, and only four can be written."""
    cluster = make_cluster(n_nodes=3, n_drives=3)
    memory.give_to(cluster.nodes, 128)
    first, _, full = cluster.start().nodes
    s3 = first.s3()
    s3.create_bucket(Bucket="lake")
    for drive in full.drives:
        memory.fill(drive, leave=MIB)
    wait_for(lambda: sum(reason.endswith("is full") for reason in first.health()["reasons"]) >= 3, "the drives are known to be full", 120)
    wait_for(lambda: put(s3, "lake", "large", 4 * MIB) == 200, "a large write succeeds", 120)
    assert len(s3.get_object(Bucket="lake", Key="large")["Body"].read()) == 4 * MIB
    assert first.get("/_lakeport/health/cluster?maintenance=true")[0] != 200


@pytest.mark.long(10)
def test_writes_in_flight_do_not_block_deletes_when_most_nodes_fill(make_cluster, memory):
    cluster = make_cluster(n_nodes=3, n_drives=2)
    memory.give_to(cluster.nodes, 128)
    roomy, *full = cluster.start().nodes
    buckets, s3 = make_buckets(roomy, 8), roomy.s3()

    def write_until_refused(bucket):
        wait_for(lambda: put(s3, bucket, "new", INLINE) == 507, "writes are refused")

    with ThreadPoolExecutor(8) as pool:
        writers = pool.map(write_until_refused, buckets)
        for drive in (drive for node in full for drive in node.drives):
            memory.fill(drive, leave=MIB)
        list(writers)
    for bucket in buckets:
        delete(roomy, bucket, ["old-inline", "old-sharded", "new"])
    assert not is_healthy(roomy)


@pytest.mark.long(20)
@pytest.mark.parametrize("drive", [0, 3], ids=["metadata", "data"])
def test_a_node_goes_on_without_a_hung_drive(make_store, disks, drive):
    store = make_store(n_drives=4)
    disks.give_to([store], 512)
    buckets = make_buckets(store.start(), 1)
    s3 = store.s3(read_timeout=30)
    disks.freeze(store.drives[drive])
    began = time.monotonic()
    wait_for(lambda: takes_writes(store, buckets), "writes go on", 30)
    print(f"writes went on after {time.monotonic() - began:.1f} s")
    # Several memtables, so that the other drives flush and compact.
    with ThreadPoolExecutor(8) as pool:
        assert set(pool.map(lambda n: put(s3, buckets[0], f"k{n}", INLINE), range(500))) == {200}
    assert len(s3.get_object(Bucket=buckets[0], Key="old-sharded")["Body"].read()) == SHARDED
    delete(store, buckets[0], ["old-inline", "old-sharded"])
    assert is_healthy(store)
    disks.thaw()
    wait_for(lambda: copies(store) >= 3 and takes_writes(store, buckets), "all copies are back")


@pytest.mark.long(10)
def test_health_fails_while_the_only_drive_hangs(make_store, disks):
    store = make_store(n_drives=1)
    disks.give_to([store], 256)
    buckets = make_buckets(store.start(), 1)
    wait_for(lambda: is_healthy(store), "health passes")
    disks.freeze(store.drives[0])
    assert put(store.s3(read_timeout=1), buckets[0], "k", INLINE) != 200
    wait_for(lambda: not is_healthy(store), "health fails", 20)
    disks.thaw()
    wait_for(lambda: is_healthy(store) and takes_writes(store, buckets), "the store recovers")


@pytest.mark.long(20)
def test_a_cluster_goes_on_when_all_drives_of_its_leader_hang(make_cluster, disks):
    cluster = make_cluster(n_nodes=4, n_drives=2)
    disks.give_to(cluster.nodes, 128)
    hung = control_leader(cluster.start())
    other = next(node for node in cluster.nodes if node is not hung)
    buckets = make_buckets(other, 8)
    token = make_token(other, buckets[0])
    for drive in hung.drives:
        disks.freeze(drive)
    began = time.monotonic()
    wait_for(lambda: takes_writes(other, buckets), "writes go on", 40)
    print(f"writes went on after {time.monotonic() - began:.1f} s")
    revoke(other, token)
    disks.thaw()
    wait_for(lambda: takes_writes(hung, buckets), "the node is back")


@pytest.mark.long(30)
def test_large_uploads_skip_a_hung_drive_of_another_node_before_its_deadline(make_cluster, disks):
    cluster = make_cluster(n_nodes=4, n_drives=2, env={"LAKEPORT_INDEX_GROUPS": "1"})
    first, hung = cluster.nodes[0], cluster.nodes[-1]
    (hung.home / "meta").mkdir()
    hung.args += ["--meta-dir", str(hung.home / "meta")]
    disks.give_to([hung], 1024)
    cluster.start()
    [bucket], s3, body = make_buckets(first, 1), first.s3(signature_version="s3v4"), os.urandom(24 * MIB)
    # Their shards on the hung drive are more than the connections to its node can buffer.
    urls = [s3.generate_presigned_url("put_object", {"Bucket": bucket, "Key": str(n)}) for n in range(24)]

    def upload_all():
        with ThreadPoolExecutor(len(urls)) as pool:
            responses = list(pool.map(lambda url: requests.put(url, data=body, timeout=120), urls))
        assert {response.status_code for response in responses} == {200}
        return max(response.elapsed.total_seconds() for response in responses)

    disks.freeze(hung.drives[1])
    upload_all()
    assert metric(first, "lakeport_degraded_writes_total") > 0
    assert s3.get_object(Bucket=bucket, Key="0")["Body"].read() == body
    if metric(first, 'lakeport_object_shards_left_out_total{reason="failed"}'):
        disks.thaw()
        assert upload_all() > 5, "an upload waited for the deadline"
        pytest.skip("the machine is so busy that the uploads take half of a drive's deadline even if none hangs")
