"""A node that was away for longer than the Raft log reaches catches up by snapshot, also between releases."""

import os
import re

import pytest
from harness.last_release import OLD, needs_old
from harness.store import BINARY, wait_for

pytestmark = pytest.mark.release_only("the simulation covers the feature")


def n_groups(node, metric, above):
    """Raft groups in which the metric is above that value."""
    values = re.findall(rf"^{metric}{{group=.*}} (\S+)", node.get("/_lakeport/metrics")[1], re.M)
    return sum(float(value) > above for value in values)


@pytest.mark.long(30)
@pytest.mark.parametrize(("sender", "receiver"), [
    pytest.param(BINARY, BINARY, id="same"),
    pytest.param(BINARY, OLD, id="new-to-old", marks=needs_old),
    pytest.param(OLD, BINARY, id="old-to-new", marks=needs_old),
])
def test_a_follower_catches_up_by_snapshot(make_cluster, sender, receiver):
    cluster = make_cluster(n_nodes=3, n_drives=2)
    first, second, away = cluster.nodes
    for node in cluster.nodes:
        node.env |= {"LAKEPORT_RAFT_LOG_ENTRIES": "20", "LAKEPORT_INDEX_GROUPS": "1"}
        node.binary = BINARY if sender == receiver else OLD
    cluster.start()
    for node, binary in (first, sender), (second, sender), (away, receiver):
        if node.binary != binary:
            cluster.switch(node, binary)
    s3, bodies = first.s3(), {}
    s3.create_bucket(Bucket="bucket")
    away.kill()
    wait_for(lambda: first.health()["reasons"], "the node is missed")
    for n in range(200):
        bodies[f"k{n}"] = os.urandom(16_000)
        s3.put_object(Bucket="bucket", Key=f"k{n}", Body=bodies[f"k{n}"])
        # Objects are entries of the index group, and buckets of the control plane.
        s3.create_bucket(Bucket=f"bucket{n}")
    for node in first, second:
        wait_for(lambda node=node: n_groups(node, "lakeport_raft_purged_index", above=150) == 2, "the logs of both groups are cut")
    away.start()
    wait_for(lambda: n_groups(away, "lakeport_raft_snapshot_duration_seconds_count", above=0) == 2, "both have installed a snapshot")
    # The groups now need the replicas that were away.
    first.kill()
    s3 = away.s3(retries={"max_attempts": 5})
    s3.put_object(Bucket="bucket", Key="after", Body=b"")
    s3.create_bucket(Bucket="after")
    assert len(s3.list_buckets()["Buckets"]) == 202
    assert all(s3.get_object(Bucket="bucket", Key=key)["Body"].read() == body for key, body in bodies.items())
