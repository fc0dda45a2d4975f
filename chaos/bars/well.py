"""Waits until another node may be lost."""

import time

from cluster import CLEAN_WITHIN_S


def wait_well(cluster):
    """Not until all is as before: while clients write on a busy machine some write always waits for its last shard."""
    until = time.monotonic() + CLEAN_WITHIN_S
    while silent := [node.name for node in cluster.nodes if not may_lose_one(node)]:
        if time.monotonic() > until:
            raise AssertionError(f"{silent} do not say within {CLEAN_WITHIN_S} s that another node may be lost: {cluster.unclean()}")
        time.sleep(0.2)


def may_lose_one(node):
    if node.get("/_lakeport/health/ready")[0] != 200 or node.get("/_lakeport/health/cluster")[0] != 200:
        return False
    return (node.health()["can_lose_nodes"] or 0) > 0
