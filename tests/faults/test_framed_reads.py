"""Shard reads and writes use framed connections. Only reads between this release and the previous one use gRPC."""

import itertools
import random
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from harness.gauges import metric
from harness.last_release import OLD, needs_old
from harness.store import BINARY, wait_for

pytestmark = pytest.mark.release_only("the demo reads from four nodes while one is killed")

SEEDS = itertools.count()


def framed_reads(node, result):
    prefix = f'lakeport_internode_framed_reads_total{{result="{result}"}} '
    return sum(int(line.removeprefix(prefix)) for line in node.get("/_lakeport/metrics")[1].splitlines() if line.startswith(prefix))


def write(node):
    seed = next(SEEDS)
    body = random.Random(seed).randbytes(5_000_001)
    node.s3(retries={"max_attempts": 5}).put_object(Bucket="large", Key=str(seed), Body=body)
    return str(seed), body


def check(node, key, body):
    assert node.s3(retries={"max_attempts": 5}).get_object(Bucket="large", Key=key)["Body"].read() == body


def read_until_framed(node):
    before = framed_reads(node, "ok")
    wait_for(lambda: check(node, *write(node)) or framed_reads(node, "ok") > before, "a read uses a framed connection")


def shard_writes(node, transport):
    return metric(node, f'lakeport_internode_shard_writes_total{{transport="{transport}"}}')


def write_until_framed(node):
    before = shard_writes(node, "framed")
    wait_for(lambda: check(node, *write(node)) or shard_writes(node, "framed") > before, "a write uses a framed connection")


def start(cluster):
    first = cluster.start().nodes[0]
    wait_for(lambda: first.health()["cluster_ok"], "the cluster takes writes")
    first.s3(retries={"max_attempts": 5}).create_bucket(Bucket="large")
    return cluster.nodes


def test_reads_and_writes_continue_when_a_peer_is_killed_and_returns(make_cluster):
    cluster = make_cluster(n_nodes=4, n_drives=1)
    first, *_, last = start(cluster)
    check(first, *write(first))
    assert framed_reads(first, "ok") > 0 and framed_reads(first, "no_connection") == 0, "the first reads wait for a connection"
    assert shard_writes(first, "framed") == metric(first, "lakeport_internode_shard_writes_total") > 0
    unread = [write(first) for _ in range(4)]
    last.kill()
    for key, body in unread:
        check(first, key, body)
    write_until_framed(first)
    last.start()
    for node in first, last:
        read_until_framed(node)
        write_until_framed(node)


def shard_calls(node, call, result):
    lines = node.get("/_lakeport/metrics")[1].splitlines()
    calls = [line for line in lines if line.startswith("lakeport_internode_requests_total{")]
    return sum(int(line.split()[-1]) for line in calls if f'rpc="shard.{call}"' in line and f'result="{result}"' in line)


def keep_busy(node, stop):
    """Writes and reads through a node that stays up, and returns the last object."""
    while True:
        written = write(node)
        check(node, *written)
        if stop.is_set():
            return written


def switch_under_load(cluster, node, binary):
    stop = threading.Event()
    with ThreadPoolExecutor() as pool:
        loads = [pool.submit(keep_busy, other, stop) for other in cluster.nodes if other is not node]
        try:
            cluster.switch(node, binary)
            wait_for(lambda: all(other.health()["cluster_ok"] for other in cluster.nodes), "the cluster takes writes")
        finally:
            stop.set()
        for load in loads:
            check(node, *load.result())


def assert_shards_arrive(node):
    """Parity would hide a peer whose shards can't be read or written, so this looks for a round without a failed call."""

    def counts():
        failed = [shard_calls(node, call, result) for call in ("ask", "write") for result in ("refused", "unreachable")]
        rebuilt = metric(node, 'lakeport_degraded_reads_total{reason="unknown"}')
        return [*failed, rebuilt, metric(node, "lakeport_object_shards_left_out_total")]

    def is_clean():
        before = counts()
        for _ in range(3):
            check(node, *write(node))
        return counts() == before

    wait_for(is_clean, "every shard is written and read")


@needs_old
@pytest.mark.long(120)
def test_shards_cross_between_releases_in_an_upgrade_and_a_rollback(make_cluster):
    cluster = make_cluster(n_nodes=4, n_drives=1)
    for node in cluster.nodes:
        node.binary = OLD
    first, second, *others = start(cluster)

    switch_under_load(cluster, first, BINARY)
    for node in first, second:
        assert_shards_arrive(node)
    assert framed_reads(first, "no_connection") > 0 and framed_reads(first, "ok") == 0, "its peers serve reads only over gRPC"
    assert shard_writes(first, "framed") > 0 and shard_writes(first, "grpc") == 0

    switch_under_load(cluster, second, BINARY)
    for node in first, second:
        read_until_framed(node)
    for node in cluster.nodes:
        assert_shards_arrive(node)

    # `first` has had framed connections to `second`, and has to find out that they are refused again.
    switch_under_load(cluster, second, OLD)
    for node in first, second, others[0]:
        assert_shards_arrive(node)
    switch_under_load(cluster, first, OLD)
    assert_shards_arrive(first)
