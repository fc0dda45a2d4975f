"""All nodes of a zone fail at once. In a topology without zones each node is a rack."""

import random
from collections.abc import Iterator
from contextlib import ExitStack

from cluster import Cluster, Node
from faults import network


def choose(cluster: Cluster, chance: random.Random) -> list[Node]:
    """The rack of the control leader, or any."""
    hit = chance.choice([cluster.leader(chance), chance.choice(cluster.nodes)])
    return [node for node in cluster.nodes if node is hit or (node.zone and node.zone == hit.zone)]


def rack_cut_off(cluster: Cluster, chance: random.Random) -> Iterator[str]:
    """The rack's uplink fails. Its nodes still reach each other, and clients still reach them."""
    rack = choose(cluster, chance)
    with ExitStack() as stack:
        for node in rack:
            network.cut(stack, node, [other for other in cluster.nodes if other not in rack])
        yield "+".join(node.name for node in rack)


def rack_killed(cluster: Cluster, chance: random.Random) -> Iterator[str]:
    """All processes of the rack die."""
    rack = choose(cluster, chance)
    for node in rack:
        node.kill()
    yield "+".join(node.name for node in rack)
    for node in rack:
        node.revive()
