"""Shard reads and writes use framed connections, and gRPC where a peer has none."""

import itertools
import random

import pytest
from harness.gauges import metric
from harness.last_release import RELEASE_4FED1F5, built, needs_4fed1f5
from harness.store import BINARY, wait_for

SEEDS = itertools.count()
RELEASE_566F0A91 = built("566f0a91")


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


@pytest.mark.ci
def test_reads_and_writes_continue_when_a_peer_is_killed_and_returns(make_cluster):
    cluster = make_cluster(n_nodes=4, n_drives=1)
    first, *_, last = start(cluster)
    read_until_framed(first)
    write_until_framed(first)
    unread = [write(first) for _ in range(4)]
    last.kill()
    for key, body in unread:
        check(first, key, body)
    write_until_framed(first)
    last.start()
    for node in first, last:
        read_until_framed(node)
        write_until_framed(node)


@pytest.mark.skipif(not RELEASE_566F0A91, reason="needs the binary of 566f0a91: run `make last-release RELEASE=566f0a91`")
@pytest.mark.long(30)
def test_writes_among_nodes_without_framed_writes(make_cluster):
    cluster = make_cluster(n_nodes=4, n_drives=1)
    for node in cluster.nodes:
        node.binary = RELEASE_566F0A91
    first, second, *_ = start(cluster)
    cluster.switch(first, BINARY)
    for node in 2 * cluster.nodes:
        check(first, *write(node))
    assert shard_writes(first, "grpc") > 0 and shard_writes(first, "framed") == 0
    cluster.switch(second, BINARY)
    for node in second, first:
        write_until_framed(node)


@needs_4fed1f5
@pytest.mark.long(30)
def test_reads_among_nodes_without_framed_connections(make_cluster):
    cluster = make_cluster(n_nodes=4, n_drives=1)
    for node in cluster.nodes:
        node.binary = RELEASE_4FED1F5
    first, second, *_ = start(cluster)
    cluster.switch(first, BINARY)
    for node in 2 * cluster.nodes:
        check(node, *write(node))
    assert framed_reads(first, "no_connection") > 0 and framed_reads(first, "failed") == 0
    cluster.switch(second, BINARY)
    for node in second, first:
        read_until_framed(node)
