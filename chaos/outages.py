"""A round with one long fault that the store says it tolerates, recorded for the availability check."""

from typing import Any

from cluster import Cluster

OF_A_NODE = ("kill", "pause", "restart", "leader_killed", "leader_paused", "isolated", "leader_isolated", "power_cut")
OF_A_RACK = ("rack_cut_off", "rack_killed")
OF_DRIVES = ("unmounted", "failed", "stuck", "full", "lost", "set_failed", "set_full", "set_stuck", "set_lost")


def tolerated(can_lose_nodes: int) -> tuple[str, ...]:
    return OF_DRIVES + OF_A_NODE + OF_A_RACK if can_lose_nodes else OF_DRIVES


def metadata_drives(cluster: Cluster) -> dict[str, set[str]]:
    """By node, the drives that hold its metadata. Taken before the fault, since a hung drive can't be asked."""
    return {node.name: {f"{node.name}/{disk.path.name}" for disk in node.disks if disk.has_metadata()} for node in cluster.nodes}


def promise(cluster: Cluster, fault: str, hit: str, metadata: dict[str, set[str]]) -> dict[str, Any]:
    """Which nodes need not respond during the fault, and whether writes must succeed on the others."""
    if fault in OF_A_NODE:
        return {"down": [hit], "writable": True}
    if fault in OF_A_RACK:
        return {"down": hit.split("+"), "writable": True}
    drives = set(hit.split("+"))
    down = [node for node, own in metadata.items() if own and own <= drives]
    return {"down": down, "writable": len(drives) <= cluster.topology.writable_without}
