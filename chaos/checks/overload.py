"""A saturated cluster gets slower or asks clients to retry. It stays ready, and keeps its leaders."""

from collections.abc import Iterator
from typing import Any

Operation = dict[str, Any]


def check(history: list[Operation]) -> Iterator[tuple[str, list[Operation]]]:
    faults = [o for o in history if o["op"] == "fault"]
    overloads = [fault for fault in faults if "outcomes" in fault]
    # Other faults of the round excuse errors, but never wrong or missing data.
    is_alone = len(overloads) == len(faults)
    for fault in overloads:
        name, outcomes = fault["fault"], fault["outcomes"]
        for outcome, n in outcomes.items():
            if outcome in ("wrong bytes", "status 404") or (is_alone and outcome not in ("ok", "refused")):
                yield f"{name}: {n} requests ended with: {outcome}", [fault]
        if is_alone and not outcomes.get("ok"):
            yield f"{name}: no request succeeded", [fault]
        if is_alone and fault["failed_probes"]:
            yield f"{name}: {fault['failed_probes']} readiness probes failed", [fault]
        if is_alone and fault["elections"] > 0:
            yield f"{name}: leaders changed {fault['elections']} times", [fault]


def describe_busy_disks(history: list[Operation]) -> Iterator[str]:
    """Shows whether the disks were saturated, and how long revocations took meanwhile."""
    revocations = [o for o in history if o["op"] == "revoke" and o["result"] == "ok"]
    for fault in (o for o in history if "busy_share" in o):
        took = [o["end"] - o["start"] for o in revocations if fault["start"] < o["start"] < fault["end"]]
        yield f"disks {fault['busy_share']:.0%} busy; the slowest of {len(took)} revocations took {max(took, default=0):.2f} s"
