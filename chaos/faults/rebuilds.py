"""A drive stays away and nobody acts: the store gives it up, rebuilds its shards, and readmits it when it returns."""

import random
from collections.abc import Callable, Iterator
from http.client import HTTPException
from typing import Any

from cluster import Cluster, wait_for
from disks import Disk
from faults import drives

DELAY = "10s"
# What a new store has. No other fault lasts that long.
USUAL_DELAY = "30m"
# Each new leader starts the delay again.
DECIDED_WITHIN_S = 180
# A new leader plans after a minute, and each move waits for the writes that began before it.
REBUILT_WITHIN_S = 600


def abandoned(cluster: Cluster, chance: random.Random) -> Iterator[str]:
    """The drive returns after its rebuild, or at any time during it."""
    node, disk = drives.any_disk(cluster, chance)
    with cluster.renewal:
        wait_for(lambda: set_delay(cluster, DELAY), "the delay is set")
        disk.unmount()
        yield f"{node.name}/{disk.path.name}"
        # A drive that was just added may hold nothing, and is then not given up.
        wait_until(cluster, disk, lambda row: row["state"] == "failed" or not row["positions"], "given up", DECIDED_WITHIN_S)
        left = int(row_of(cluster, disk).get("positions", 0) * chance.choice([0, 0, 0.5, 1]))
        wait_until(cluster, disk, lambda row: row["positions"] <= left, "rebuilt", REBUILT_WITHIN_S)
        disk.mount()
        wait_until(cluster, disk, lambda row: row["state"] == "ok", "readmitted", DECIDED_WITHIN_S)
        wait_for(lambda: set_delay(cluster, USUAL_DELAY), "the delay is restored")


def wait_until(cluster: Cluster, disk: Disk, holds: Callable[[dict[str, Any]], bool], what: str, within: int) -> None:
    wait_for(lambda: (row := row_of(cluster, disk)) and holds(row), f"{disk.path} is {what}", within)


def row_of(cluster: Cluster, disk: Disk) -> dict[str, Any]:
    """What the first node that responds says of the drive; empty if none does."""
    for node in cluster.nodes:
        try:
            rows = node.admin("GET", "info")["drives"]
        except (OSError, HTTPException):
            continue
        return next(row for row in rows if row["path"] == str(disk.path) and row["state"] not in ("replaced", "removed"))
    return {}


def set_delay(cluster: Cluster, delay: str) -> bool:
    for node in cluster.nodes:
        try:
            node.admin("PUT", "config/rebuild.after", {"value": delay})
        except (OSError, HTTPException):
            continue
        return True
    return False
