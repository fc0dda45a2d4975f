"""A node that was away for longer than the Raft log reaches catches up by snapshot, also between releases."""

import os

import pytest
from gauges import metric
from store import BINARY, wait_for

OLD = os.environ.get("LAKEPORT_OLD_BIN")
pytestmark = pytest.mark.skipif(os.environ.get("LAKEPORT_FAULTS") != "long", reason="runs with LAKEPORT_FAULTS=long")
needs_old = pytest.mark.skipif(not OLD, reason="LAKEPORT_OLD_BIN names no older binary")


@pytest.mark.parametrize("follower_binary", [BINARY, pytest.param(OLD, marks=needs_old)], ids=["same", "older"])
def test_a_follower_catches_up_by_snapshot(make_cluster, follower_binary):
    cluster = make_cluster(n_nodes=3, n_drives=2)
    first, second, away = cluster.nodes
    for node in cluster.nodes:
        node.env |= {"LAKEPORT_RAFT_LOG_ENTRIES": "20", "LAKEPORT_INDEX_GROUPS": "1"}
        node.binary = follower_binary
    cluster.start()
    if follower_binary != BINARY:
        for node in (first, second):
            node.terminate()
            node.binary = BINARY
            node.start()
    s3, bodies = first.s3(), {}
    s3.create_bucket(Bucket="bucket")
    away.kill()
    wait_for(lambda: first.health()["reasons"], "the node is missed")
    for n in range(200):
        bodies[f"k{n}"] = os.urandom(16_000)
        s3.put_object(Bucket="bucket", Key=f"k{n}", Body=bodies[f"k{n}"])
    wait_for(lambda: all(metric(node, "lakeport_raft_purged_index") > 150 for node in (first, second)), "the logs are cut")
    away.start()
    wait_for(lambda: "installed a snapshot" in away.log(), "a snapshot is installed")
    # The group now needs the replica that was away.
    first.kill()
    s3 = away.s3(retries={"max_attempts": 5})
    s3.put_object(Bucket="bucket", Key="after", Body=b"")
    assert all(s3.get_object(Bucket="bucket", Key=key)["Body"].read() == body for key, body in bodies.items())
