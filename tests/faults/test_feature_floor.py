"""A cluster below the oldest supported feature level rises to it before it serves.

The binary of the last release makes such a cluster: it opens the recorded store of the first release, is held at that
store's level, and admits further nodes.
"""

import pytest
from compat import release
from harness.content import Content
from harness.last_release import OLD, needs_old
from harness.store import BINARY, wait_all_ready, wait_for
from test_backup import backup, key_file, lose_all_metadata, restore_cluster

pytestmark = needs_old

RECORDED = release.RELEASES / "aafda74"
HELD_LEVEL = 7
OLDEST_LEVEL = 20
HOLD = "LAKEPORT_HOLD_FEATURE_LEVEL"


def info(node):
    return node.cli_json("admin", "cluster", "info", "it")[0]


def admit(cluster, node):
    cluster.nodes.append(node)
    node.start()

    def usable():
        return {path for path, row in cluster.nodes[0].drive_rows().items() if row["state"] == "ok"}

    wait_for(lambda: set(map(str, node.drives)) <= usable(), "the new node's drives are listed")


def held_cluster(make_cluster, n_members):
    """Returns a cluster whose first `n_members` of four nodes have joined, all four nodes, and what was written to it."""
    cluster = make_cluster(n_nodes=4, n_drives=4, env={HOLD: str(HELD_LEVEL)})
    nodes = list(cluster.nodes)
    for node in nodes:
        node.binary = OLD
    release.extract(RECORDED, nodes[0].home)
    cluster.nodes[:] = nodes[:1]
    # A list of one node would start it without a cluster listener.
    cluster.words = lambda: [word for node in nodes for word in node.words()]
    nodes[0].start()
    for node in nodes[1:n_members]:
        admit(cluster, node)
    nodes[0].cli("admin", "cluster", "expand", "it", "--apply")
    wait_for(lambda: all(len(row["voters"]) == 3 for row in nodes[0].cli_json("admin", "cluster", "groups", "it")), "three voters", 180)
    content = Content(nodes[0], n_small=10).fill()
    assert info(nodes[0])["featureLevel"] == HELD_LEVEL
    return cluster, nodes, content


def start_upgraded(nodes):
    for node in nodes:
        node.binary = BINARY
        node.spawn()
    wait_all_ready(nodes)


def check_all_data(content, node):
    content.store = node
    content.check()
    recorded = {line for line in release.expected(RECORDED, "primary") if line.startswith(("object ", "delete marker "))}
    assert recorded and recorded <= set(release.read_objects(node))


def release_hold(node):
    node.cli("admin", "config", "reset", "it", "feature_level.hold")
    wait_for(lambda: info(node)["featureLevel"] > OLDEST_LEVEL, "the level rises further")


@pytest.mark.ci
def test_a_cluster_rises_after_a_full_stop_although_a_node_is_dead(make_cluster):
    _, nodes, content = held_cluster(make_cluster, 4)
    first, dead, third, fourth = nodes
    for node in nodes:
        node.kill()

    start_upgraded([first, third, fourth])
    assert (info(third)["featureLevel"], info(third)["featureLevelHold"]) == (OLDEST_LEVEL, OLDEST_LEVEL)
    assert f"--hold-feature-level {HELD_LEVEL} is ignored" in first.log()
    assert any(f"raised the feature level from {HELD_LEVEL} to {OLDEST_LEVEL}" in node.log() for node in (first, third, fourth))
    check_all_data(content, third)
    content.put("while dead", 500_000)
    refused = first.cli("admin", "config", "set", "it", "feature_level.hold", "18", check=False)
    assert refused.returncode != 0 and "feature level 20 or higher" in refused.stderr

    start_upgraded([dead])
    check_all_data(content, dead)
    release_hold(dead)


@pytest.mark.long(40)
def test_a_node_that_is_upgraded_beside_held_ones_raises_the_level_and_says_so(make_cluster):
    cluster, nodes, content = held_cluster(make_cluster, 4)
    cluster.switch(nodes[3], BINARY)
    assert f"raised the feature level from {HELD_LEVEL} to {OLDEST_LEVEL}" in nodes[3].log()
    assert info(nodes[0])["featureLevel"] == OLDEST_LEVEL
    content.put("mixed", 500_000)
    for node in nodes[0], nodes[3]:
        check_all_data(content, node)


@pytest.mark.long(60)
def test_a_restored_cluster_rises_without_a_node_that_is_recorded_with_an_older_version(make_cluster, tmp_path):
    """A restore records a node that joined after the backup with the backup's level, so the raise has to be forced."""
    cluster, nodes, content = held_cluster(make_cluster, 3)
    first, _, third, late = nodes
    folder, key = tmp_path / "backups", key_file(tmp_path / "key")
    backup(first, "configure", "it", folder, *key, "--every", "off")
    backup(first, "create", "it")
    admit(cluster, late)
    lose_all_metadata(nodes)
    assert len(restore_cluster(nodes, tmp_path, folder, *key)[1]["addedNodes"]) == 1

    start_upgraded(nodes[:3])
    assert info(first)["featureLevel"] == OLDEST_LEVEL
    assert min(row["featureLevel"] for row in info(first)["nodes"]) == HELD_LEVEL
    check_all_data(content, third)

    # The last release does not know the forced raise, and stops there instead of misreading it.
    late.spawn()
    assert late.exit_code() != 0
    assert "written by a newer release: upgrade this node" in late.log()

    start_upgraded([late])
    check_all_data(content, late)
    release_hold(late)
