"""A rolling upgrade from an older binary: `make upgrade OLD=…` names it. Every node runs the older version,
each is replaced in turn while clients write, and the cluster uses the newer features when all are done."""

import os

import pytest
from content import BUCKET, Content
from writers import Load
from store import BINARY, wait_for

OLD = os.environ.get("LAKEPORT_OLD_BIN")


@pytest.mark.skipif(not OLD, reason="LAKEPORT_OLD_BIN names no older binary")
def test_nodes_are_upgraded_in_turn_under_load(make_cluster):
    cluster = make_cluster()
    for node in cluster.nodes:
        node.binary = OLD
    cluster.start()
    content = Content(cluster.nodes[0], n_small=20).fill()
    first = cluster.nodes[0]
    levels = lambda: {row["featureLevel"] for row in first.cli_json("admin", "node", "list", "it")}
    before = levels()
    with Load(cluster, BUCKET, prefix="load/") as load:
        for node in cluster.nodes:
            assert node.terminate(60) == 0, node.log()[-3000:]
            node.binary = BINARY
            node.start()
            content.store = node
    load.check(cluster.nodes[3])
    content.objects |= load.written
    content.check()
    assert min(levels()) > max(before), "this is no upgrade"
    wait_for(lambda: any("newer feature level" in node.log() for node in cluster.nodes), "the new level is used", 30)
    # Whoever is left behind is told so.
    first.terminate(60)
    first.binary = OLD
    first.spawn()
    assert first.exit_code(60) == 1
    assert "feature level" in first.log(), first.log()[-2000:]


@pytest.mark.skipif(not OLD, reason="LAKEPORT_OLD_BIN names no older binary")
@pytest.mark.parametrize("n_nodes", [1, 3])
def test_a_held_upgrade_is_rolled_back(make_store, make_cluster, n_nodes):
    whole = make_store() if n_nodes == 1 else make_cluster(n_nodes=n_nodes)
    nodes = [whole] if n_nodes == 1 else whole.nodes
    first = nodes[0]

    def run(binary):
        for node in nodes:
            assert node.terminate(60) == 0, node.log()[-3000:]
            node.binary = binary
            node.start()

    def info():
        return first.cli_json("admin", "cluster", "info", "it")[0]

    for node in nodes:
        node.binary = OLD
    whole.start()
    content = Content(first, n_small=10).fill()
    level = info()["featureLevel"]

    # Only one node is told, and the old version sees the variable too.
    nodes[-1].env["LAKEPORT_HOLD_FEATURE_LEVEL"] = str(level)
    run(BINARY)
    for size in (100, 20_000, 100_000, 3 << 20):
        content.put(f"new/{size}", size)
    content.put_multipart("new/multipart", [5 << 20, 20_000])
    content.check()
    assert (info()["featureLevel"], info()["featureLevelHold"]) == (level, level)
    assert f"held at {level}" in first.cli("admin", "cluster", "info", "it").stdout

    run(OLD)
    content.put("old/again", 100_000)
    content.check()

    del nodes[-1].env["LAKEPORT_HOLD_FEATURE_LEVEL"]
    run(BINARY)
    content.check()
    assert info()["featureLevel"] == level
    first.cli("admin", "config", "reset", "it", "feature_level.hold")
    wait_for(lambda: info()["featureLevel"] > level, "the level rises", 30)
