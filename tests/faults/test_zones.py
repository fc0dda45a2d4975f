"""Racks: a store that is labelled survives the loss of one, or says why it does not."""

import json
import os

import pytest
from botocore.exceptions import BotoCoreError, ClientError
from harness.cluster import Node
from harness.content import BUCKET, VERSIONED, Content
from harness.gauges import metric
from harness.store import wait_for

BODY = os.urandom(1_000_000)
WITHIN_S = 180


def zones(node):
    status, text = node.get("/_lakeport/health/cluster")
    return json.loads(text).get("zones", {}) if status == 200 else {}


def succeeds(request):
    try:
        return request()
    except (BotoCoreError, ClientError):
        return False


def may_stop(node, zone):
    return node.get(f"/_lakeport/health/cluster?maintenance=true&zone={zone}")[0] == 200


@pytest.mark.ci
def test_two_racks_survive_the_loss_of_one_once_they_have_a_witness(make_cluster, tmp_path):
    cluster = make_cluster(n_nodes=4, n_drives=1)
    for node, zone in zip(cluster.nodes, "aabb", strict=True):
        node.args += ["--zone", zone, "--index-groups", "2"]
    *rack_a, third, _ = cluster.start().nodes
    s3 = third.s3()
    s3.create_bucket(Bucket="lake")
    s3.put_object(Bucket="lake", Key="before", Body=BODY)
    info = third.cli("admin", "info", "it").stdout
    assert "Erasure coding: 1+3" in info and "Can lose a zone: NO" in info and "--witness" in info, info
    assert not may_stop(third, "a") and not may_stop(third, "unknown")

    (tmp_path / "witness").mkdir()
    witness = Node(tmp_path / "witness", cluster, n_drives=1)
    witness.args += ["--witness", "--zone", "c"]
    cluster.nodes.append(witness)
    witness.start()
    wait_for(lambda: zones(third).get("can_lose_for_writes") and may_stop(third, "a"), "the witness votes in every group", WITHIN_S)

    def is_relabelled():
        """A node stores its own label once, soon after its start."""
        third.cli("admin", "node", "zone", "it", "5", "office")
        [row] = third.cli_json("admin", "node", "info", "it", "5")
        return (row["zone"], row["witness"], row["positions"], row["votesInControl"]) == ("office", True, 0, True)

    wait_for(is_relabelled, "the witness has its new label", WITHIN_S)

    for node in rack_a:
        node.kill()
    wait_for(lambda: succeeds(lambda: s3.put_object(Bucket="lake", Key="after", Body=BODY)), "writes continue", WITHIN_S)
    for key in ("before", "after"):
        assert s3.get_object(Bucket="lake", Key=key)["Body"].read() == BODY
    refused = third.cli("admin", "cluster", "health", "it", "--maintenance", "--zone", "b", check=False)
    assert refused.returncode == 6 and "zone b can't be stopped" in refused.stderr, refused


def survives_without(rack, content):
    for node in rack:
        node.kill()
    s3 = content.store.s3()
    wait_for(lambda: succeeds(lambda: content.put("after", 300_000) is None), "writes continue", WITHIN_S)
    wait_for(lambda: succeeds(lambda: [s3.list_objects_v2(Bucket=name) for name in (BUCKET, VERSIONED)]), "all groups respond", WITHIN_S)
    content.check()


@pytest.mark.long(20)
def test_a_witness_takes_part_in_the_bootstrap(make_cluster):
    cluster = make_cluster(n_nodes=5, n_drives=1)
    for node, zone in zip(cluster.nodes, "aabbc", strict=True):
        node.args += ["--zone", zone, "--index-groups", "2", *(["--witness"] if zone == "c" else [])]
    asked = cluster.start().nodes[2]
    content = Content(asked, n_small=10).fill()
    wait_for(lambda: zones(asked).get("can_lose_for_writes"), "a zone may be lost", WITHIN_S)
    survives_without(cluster.nodes[:2], content)


@pytest.mark.long(150)
def test_an_unlabelled_store_with_split_buckets_converges(make_cluster):
    """Objects whose records have left their index group are restriped, and their shards then move between zones."""
    cluster = make_cluster(n_nodes=6, n_drives=2)
    for node in cluster.nodes:
        node.args += ["--index-groups", "3"]
    asked = cluster.start().nodes[-1]
    content = Content(asked, n_small=10).fill()
    asked.cli("admin", "range", "split", f"it/{BUCKET}", "--at", "m", "--wait")
    asked.cli("admin", "range", "split", f"it/{VERSIONED}", "--at", "v/2", "--wait")
    # Narrower than the cluster, so that placement groups have two shards in one of the later zones.
    asked.cli("admin", "config", "set", "it", "storage.standard", "1+2")
    asked.cli("admin", "cluster", "expand", "it", "--apply", "--force")
    for node, zone in zip(cluster.nodes, "aabbcc", strict=True):
        asked.cli("admin", "node", "zone", "it", str(node.number()), zone)
    assert not zones(asked).get("can_lose_for_writes")
    wait_for(lambda: zones(asked).get("can_lose_for_writes") and may_stop(asked, "a"), "a zone may be lost", 500)
    wait_for(lambda: any(metric(node, "lakeport_positions_moved_total") for node in cluster.nodes), "shards have moved", WITHIN_S)

    def restriped_bytes():
        return sum(job["bytes"] for job in asked.cli_json("admin", "job", "list", "it") if job["work"] == "restripe")

    wait_for(lambda: restriped_bytes() > sum(map(len, content.objects.values())), "the moved objects are restriped", WITHIN_S)
    survives_without(cluster.nodes[:2], content)
