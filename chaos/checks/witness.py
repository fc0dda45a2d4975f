"""A witness handles no data, and leads no group once the cluster is healthy."""

from collections.abc import Iterator
from typing import Any

Operation = dict[str, Any]

LEADS = "lakeport_raft_is_leader"
MUST_BE_ZERO = (LEADS, "lakeport_shard_read_bytes_total", "lakeport_heal_objects_total", "lakeport_moved_bytes_total",
                "lakeport_sharing_rewrites_total", "lakeport_lifecycle_expired_total", "lakeport_local_copy_written_bytes_total")


def check(history: list[Operation]) -> Iterator[tuple[str, list[Operation]]]:
    for seen in (o for o in history if o["op"] == "witness"):
        for name, value in seen["metrics"].items():
            if value:
                yield f"the witness has {name} at {value:.0f}", [seen]
