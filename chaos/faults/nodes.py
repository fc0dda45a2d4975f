"""Nodes that are lost for good, and replaced by the book. That takes minutes: all that such a node had moves to the new one."""

import shutil
import subprocess
import time

from cluster import READY_WITHIN_S, wait_for

# While a node goes on after the moment to which it is set back.
SINCE_S = 5
# It is told to be lost when it was seen to be down, and other faults are over.
GIVEN_UP_WITHIN_S = 90
# Positions move a few at a time, and each waits for the writes that began before.
REPLACED_WITHIN_S = 600


def wiped(cluster, chance):
    """A node is gone with all that it had, and an empty one takes its place."""
    node = chance.choice(cluster.nodes)
    with cluster.renewal:
        node.kill()
        yield from replaced(node, cluster)


def rewound(cluster, chance):
    """A node gets the metadata that it had some time ago, as from a backup. It must not vote with them, and is replaced too."""
    node = chance.choice(cluster.nodes)
    [disk] = node.metadata
    with cluster.renewal:
        node.kill()
        disk.copy()
        node.revive()
        wait_for(lambda: node.get("/_lakeport/health/ready")[0] == 200, f"{node.name} is ready", READY_WITHIN_S)
        time.sleep(SINCE_S)
        node.kill()
        disk.swap()
        start_stale(node)
        yield from replaced(node, cluster)


class StaleNodeRuns(Exception):
    def __init__(self, node):
        super().__init__(f"{node} runs on old metadata")
        self.node = node


def start_stale(node):
    """Starts a node whose metadata has gone back, and waits for it to refuse."""
    with node.turn:
        node.spawn()
        try:
            node.exit_code()
        except subprocess.TimeoutExpired:
            raise StaleNodeRuns(node.name) from None


def replaced(node, cluster):
    for disk in node.disks + node.metadata:
        disk.renew()
    # The machine would remember that there was a store.
    shutil.rmtree(node.home / "state", ignore_errors=True)
    yield node.name
    others = [other for other in cluster.nodes if other is not node]
    wait_for(lambda: any(is_given_up(node, other) for other in others), f"{node.name} is given up", GIVEN_UP_WITHIN_S)
    node.revive()
    wait_for(lambda: any(is_out(node, other) for other in others), f"all that {node.name} had is elsewhere", REPLACED_WITHIN_S)


def is_given_up(node, asked):
    """Whether the store knows that the node is lost. Tells it if not: it takes that when it has seen that nobody is there."""
    try:
        for row in numbers_of(node, asked):
            if row["state"] != "removed" and not row["lost"]:
                asked.admin("POST", f"nodes/{row['id']}/lost", {})
        return all(row["lost"] or row["state"] == "removed" for row in numbers_of(node, asked))
    except OSError:
        return False


def is_out(node, asked):
    """Whether nothing is left of the lost one, and the new one is at work."""
    try:
        *old, new = numbers_of(node, asked)
        return new["state"] == "ok" and all(row["state"] == "removed" for row in old)
    except OSError:
        return False


def numbers_of(node, asked):
    """All nodes that were ever at this address, the newest last."""
    rows = [row for row in asked.admin("GET", "nodes")["nodes"] if f"{node.address}:{node.port}" in row["doorAddress"]]
    return sorted(rows, key=lambda row: row["id"])
