"""As many drives fail at once as the store says it can lose, chosen to hurt the most."""

import random
import signal
from collections.abc import Iterator

from cluster import Cluster, Node, wait_for
from disks import Disk
from faults import drives

Drive = tuple[Node, Disk]


def worst_set(cluster: Cluster, chance: random.Random) -> list[Drive]:
    """The metadata drives of one node after another, the metadata drives of all nodes in turn, or any drives."""
    leader = cluster.leader(chance)
    nodes = [leader, *chance.sample([node for node in cluster.nodes if node is not leader], len(cluster.nodes) - 1)]
    shuffled = [(node, disk) for node in nodes for disk in chance.sample(node.disks, len(node.disks))]
    by_node = [(node, disk) for node, disk in shuffled if disk.has_metadata()]
    rank = {disk: [d for n, d in by_node if n is node].index(disk) for node, disk in by_node}
    in_turn = sorted(by_node, key=lambda drive: rank[drive[1]])
    first = chance.choice([by_node, by_node, in_turn, []])
    rest = [drive for drive in chance.sample(shuffled, len(shuffled)) if drive not in first]
    stated = max(1, int(leader.health()["can_lose_drives"]))
    # With one drive fewer, writes must succeed too.
    return (first + rest)[:chance.choice([stated, stated, max(1, stated - 1)])]


def names(chosen: list[Drive]) -> str:
    return "+".join(f"{node.name}/{disk.path.name}" for node, disk in chosen)


def set_failed(cluster: Cluster, chance: random.Random) -> Iterator[str]:
    """The drives fail every request until they are reseated."""
    chosen = worst_set(cluster, chance)
    for _, disk in chosen:
        disk.cut()
    yield names(chosen)
    for _, disk in chosen:
        disk.reseat()


def set_full(cluster: Cluster, chance: random.Random) -> Iterator[str]:
    """Another program fills the drives."""
    chosen = worst_set(cluster, chance)
    for _, disk in chosen:
        disk.fill(drives.LEFT_BYTES)
    yield names(chosen)
    for _, disk in chosen:
        disk.free()


def set_stuck(cluster: Cluster, chance: random.Random) -> Iterator[str]:
    """The drives hang."""
    chosen = worst_set(cluster, chance)
    caches = [disk.cache for _, disk in chosen]
    for cache in caches:
        cache.send_signal(signal.SIGSTOP)
    yield names(chosen)
    for cache in caches:
        cache.send_signal(signal.SIGCONT)


def set_lost(cluster: Cluster, chance: random.Random) -> Iterator[str]:
    """The drives are lost for good, and replaced by empty ones."""
    with cluster.renewal:
        chosen = worst_set(cluster, chance)
        for _, disk in chosen:
            disk.cut()
        yield names(chosen)
        for _, disk in chosen:
            disk.renew()
        wait_for(lambda: all([drives.is_replaced(cluster, disk) for _, disk in chosen]), f"{names(chosen)} are replaced",
                 drives.REPLACED_WITHIN_S)
