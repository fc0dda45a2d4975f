"""A node starts with a drive that is dead or hung, or from a snapshot of all its disks."""

import random
import signal
import time
from collections.abc import Iterator

from cluster import READY_WITHIN_S, Cluster, Node, wait_for
from disks import Disk
from faults import drives, nodes


def start(node: Node, how: str) -> None:
    node.revive()
    wait_for(lambda: node.get("/_lakeport/health/ready")[0] == 200, f"{node.name} is ready {how}", 2 * READY_WITHIN_S)


def start_failed(cluster: Cluster, chance: random.Random) -> Iterator[str]:
    """A drive dies while its node is down, and stays mounted."""
    node, disk = drives.any_disk(cluster, chance)
    node.kill()
    disk.cut()
    start(node, "with a dead drive")
    yield f"{node.name}/{disk.path.name}"
    disk.reseat()


def start_stuck(cluster: Cluster, chance: random.Random) -> Iterator[str]:
    """A drive hangs from before the start of its node until after it."""
    node, disk = drives.any_disk(cluster, chance)
    node.kill()
    cache = disk.cache
    cache.send_signal(signal.SIGSTOP)
    try:
        start(node, "with a hung drive")
        yield f"{node.name}/{disk.path.name}"
    finally:
        cache.send_signal(signal.SIGCONT)


def snapshot(cluster: Cluster, chance: random.Random) -> Iterator[str]:
    """All disks of a node go back together. It must stop before it votes, and then rejoin with its shards."""
    node = chance.choice(cluster.nodes)
    disks: list[Disk] = node.disks + node.metadata
    with cluster.renewal:
        node.kill()
        for disk in disks:
            disk.copy()
        start(node, "after the snapshot")
        time.sleep(nodes.SINCE_S)
        node.kill()
        for disk in disks:
            disk.swap()
        nodes.start_stale(node)
        assert "E-META-002" in node.log(), node.log()[-2000:]
        yield node.name
        start(node, "under a new number")
        wait_for(lambda: nodes.is_out(node, node), f"the former number of {node.name} is removed", nodes.REPLACED_WITHIN_S)
