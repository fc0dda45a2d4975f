"""A witness votes, and handles no data."""

import json
import os
import signal

import pyarrow as pa
import pytest
import requests
from deltalake import write_deltalake
from harness.content import Content
from harness.gauges import metric
from harness.sites import add_standby, status, wait_current
from harness.store import wait_for
from test_zones import WITHIN_S, succeeds, survives_without

pytestmark = pytest.mark.release_only("each test starts two racks and a witness")


@pytest.fixture
def nodes(make_cluster):
    """Two racks of one node each, and the witness."""
    cluster = make_cluster(n_nodes=3, n_drives=4)
    for node, zone in zip(cluster.nodes, "abw", strict=True):
        node.args += ["--zone", zone, "--index-groups", "3", *(["--witness"] if zone == "w" else [])]
    return cluster.start().nodes


def wait_leaders(nodes):
    wait_for(lambda: sum(metric(node, "lakeport_raft_is_leader") for node in nodes) == 4, "they lead every group", WITHIN_S)


@pytest.mark.long(20)
def test_a_witness_gets_no_rewrites_transfers_or_checks(nodes, make_store):
    first, _, witness = nodes
    wait_leaders(nodes[:2])
    refused = first.cli("admin", "cluster", "lead", "it", "control", str(witness.number()), check=False)
    assert refused.returncode and "is a witness" in refused.stderr, refused
    first.s3().create_bucket(Bucket="lake")
    add_standby(first, make_store().start())
    # Only files above 1 MiB are given to other nodes.
    ids = range(16 * 24)
    rows = pa.table({"id": ids, "file": [n % 16 for n in ids], "noise": [os.urandom(50_000) for _ in ids]})
    write_deltalake("s3://lake/t", rows, partition_by=["file"], storage_options=first.storage_options())
    first.cli("admin", "config", "set", "it", "delta_sharing.urls", "direct")
    first.cli("table", "share", "create", "it/some", "s", "t:delta:lake:t", "--row-filter", "id >= 16")
    profile = first.cli_json("table", "share", "token", "create", "it/some")[0]["profile"]

    def urls(node):
        route = f"{profile['endpoint'].rstrip('/').replace(first.endpoint, node.endpoint)}/shares/some/schemas/s/tables/t/query"
        response = requests.post(route, json={}, headers={"Authorization": f"Bearer {profile['bearerToken']}"}, timeout=WITHIN_S)
        return [line["file"]["url"] for line in map(json.loads, response.text.splitlines()) if "file" in line]

    assert len(urls(first)) == 16
    wait_current(first)
    for node in (first, witness):
        node.cli("admin", "census", "it", "--wait")
        node.heal()
    for name in ("sharing_rewrites", "replication_sent_bytes", "shard_read_bytes"):
        *racks, own = (metric(node, f"lakeport_{name}_total") for node in nodes)
        assert sum(racks) > 0 and own == 0, name
    named = urls(witness)
    assert len(named) == 16 and not any(url.startswith(witness.endpoint) for url in named)
    assert requests.get(named[0], timeout=WITHIN_S).content.startswith(b"PAR1")


@pytest.mark.long(20)
def test_a_witness_with_the_newest_log_wins_and_hands_over(nodes):
    lost, behind, witness = nodes
    content = Content(lost, n_small=5).fill()
    behind.kill()
    # It is stored in the metadata, so the witness will have its only copy.
    wait_for(lambda: succeeds(lambda: content.put("newest", 100) is None), "writes continue", WITHIN_S)
    wait_leaders([lost])
    n_elections = witness.log().count("elected leader")
    # A rack that loses power closes no connection.
    lost.process.send_signal(signal.SIGSTOP)
    content.store = behind.start()
    wait_leaders([behind])
    assert witness.log().count("elected leader") > n_elections
    survives_without([lost], content)


@pytest.mark.long(20)
def test_the_witness_of_a_standby_receives_nothing(nodes, make_store):
    primary = make_store().start()
    primary.s3().create_bucket(Bucket="lake")
    primary.s3().put_object(Bucket="lake", Key="k", Body=bytes(300_000))
    add_standby(primary, nodes[2])
    wait_for(lambda: "leads to a witness" in str(status(primary)), "the status names the cause", WITHIN_S)
    primary.cli("admin", "replication", "update", "it", "other", "--endpoint", nodes[0].endpoint)
    wait_current(primary, WITHIN_S)
    assert nodes[1].s3().get_object(Bucket="lake", Key="k")["Body"].read() == bytes(300_000)
