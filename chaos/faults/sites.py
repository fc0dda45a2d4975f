"""Faults of the standby and its link, and the rolling upgrade of both sites."""

import random
import threading
from collections.abc import Iterator
from contextlib import ExitStack
from functools import partial

from cluster import CLEAN_WITHIN_S, STOPS_WITHIN_S, Cluster, Node
from faults.network import rule
from harness.store import BINARY, Store, wait_for

# A round may kill the standby twice.
STANDBY_DOWN = threading.Lock()


def link_cut(cluster: Cluster, chance: random.Random) -> Iterator[str]:
    """The requests to the standby are lost, or its responses."""
    chain, address, port = chance.choice([("OUTPUT", "-d", "--dport"), ("INPUT", "-s", "--sport")])
    with ExitStack() as stack:
        for node in cluster.nodes:
            stack.enter_context(rule(node, chain, "-p", "tcp", address, cluster.standby.address, port, str(cluster.standby.port),
                                     "-j", "DROP"))
        yield "standby"


def standby_killed(cluster: Cluster, chance: random.Random) -> Iterator[str]:
    with STANDBY_DOWN:
        cluster.standby.kill()
        yield "standby"
        cluster.standby.start()


def upgrade_half(cluster: Cluster, chance: random.Random) -> Iterator[str]:
    """With the feature level held, as the manual advises."""
    for store in cluster.standby, cluster.nodes[0]:
        level = store.cli_json("admin", "cluster", "info", "it")[0]["featureLevel"]
        store.cli("admin", "config", "set", "it", "feature_level.hold", str(level))
    yield switch(cluster, chance.sample(cluster.nodes, len(cluster.nodes) // 2))


def upgrade(cluster: Cluster, chance: random.Random) -> Iterator[str]:
    """All nodes that still run the old release. The feature level must then rise."""
    old = [node for node in cluster.nodes if node.binary != BINARY]
    names = switch(cluster, chance.sample(old, len(old)))
    for store in cluster.standby, cluster.nodes[0]:
        if len(old) < len(cluster.nodes):
            store.cli("admin", "config", "reset", "it", "feature_level.hold")
        wait_for(partial(has_highest_level, store), "the feature level rises")
    yield names


def has_highest_level(store: Store) -> bool:
    info = store.cli_json("admin", "cluster", "info", "it")[0]
    return bool(info["featureLevel"] == max(row["featureLevel"] for row in info["nodes"]))


def switch(cluster: Cluster, nodes: list[Node]) -> str:
    """The manual's procedure: the standby first, and then one node at a time."""
    if (standby := cluster.standby).binary != BINARY:
        assert standby.terminate(STOPS_WITHIN_S) == 0, standby.log()[-3000:]
        standby.binary = BINARY
        standby.start()
    for node in nodes:
        switch_node(node)
    return "+".join(node.name for node in nodes)


def switch_node(node: Node) -> None:
    probe = "/_lakeport/health/cluster?maintenance=true"
    try:
        wait_for(lambda: node.get(probe)[0] == 200, f"{node.name} may be stopped", CLEAN_WITHIN_S)
    except AssertionError as error:
        raise AssertionError(f"{error}; it responds with {node.get(probe)}") from None
    node.stop()
    assert node.process.returncode == 0, node.log()[-3000:]
    node.binary = BINARY
    node.revive()
    node.wait_ready()
