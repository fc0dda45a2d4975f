"""Verify is shared out over all nodes, and counts every object once when a node dies or runs the last release."""

import pytest
from harness.last_release import OLD, needs_old
from harness.store import BINARY, wait_for

pytestmark = pytest.mark.release_only("test_drives.py covers the feature")

OBJECTS = 40


def fill(node):
    wait_for(lambda: node.health()["cluster_ok"], "the cluster takes writes")
    s3 = node.s3(retries={"max_attempts": 5})
    s3.create_bucket(Bucket="checked")
    for n in range(OBJECTS):
        s3.put_object(Bucket="checked", Key=f"o{n}", Body=bytes([n]) * 60_000)


def batches(node, result):
    """Batches that the node has sent to others, and that ended so."""
    lines = node.get("/_lakeport/metrics")[1].splitlines()
    sent = (line for line in lines if line.startswith("lakeport_internode_requests_total{") and 'rpc="node.run_batch"' in line)
    return sum(float(line.split()[-1]) for line in sent if f'result="{result}"' in line)


def assert_complete(output):
    # An error follows the job when shards are unreachable.
    job = next((line for line in reversed(output) if "census" in line), None)
    assert job, output
    census = job["census"]
    assert (job["state"], job["writes"], job["groupsDone"]) == ("done", OBJECTS, job["groupsTotal"]), job
    assert sum(census["margins"]) + census["unreadable"] == OBJECTS, job


def test_verify_is_complete_although_a_node_dies(make_cluster):
    cluster = make_cluster(n_nodes=3, n_drives=1).start()
    first, _, last = cluster.nodes
    fill(first)
    # Some seconds of work, so that the node usually dies in the middle. The counts must be right in any case.
    first.cli("admin", "config", "set", "it", "heal.speed", "1MB")
    first.cli("admin", "verify", "it")
    wait_for(lambda: batches(first, "ok") > 0, "another node has run a batch")
    last.kill()
    (job,) = first.cli_json("admin", "job", "list", "it", "--work", "verify")
    assert_complete(first.cli_json("admin", "job", "watch", "it", job["id"], check=False))


@needs_old
@pytest.mark.long(20)
def test_verify_is_complete_among_nodes_of_the_last_release(make_cluster):
    cluster = make_cluster(n_nodes=3, n_drives=1)
    for node in cluster.nodes:
        node.binary = OLD
    first = cluster.start().nodes[0]
    fill(first)
    cluster.switch(first, BINARY)
    wait_for(lambda: first.health()["cluster_ok"], "the cluster is healthy")
    assert_complete(first.cli_json("admin", "verify", "it", "--wait", check=False))
    assert batches(first, "ok") > 0
