"""A backup that succeeded is valid, and neither traffic nor range moves make one fail."""

from collections.abc import Iterator
from typing import Any

Operation = dict[str, Any]


def check(history: list[Operation]) -> Iterator[tuple[str, list[Operation]]]:
    faults = [o for o in history if o["op"] == "fault" and o["fault"] != "range_moves"]
    for backup in (o for o in history if o["op"] == "backup"):
        if "invalid" in backup:
            yield f"backup {backup['id']} is not valid: {backup['invalid']}", [backup]
        if backup["result"] == "unknown" and all(backup["end"] < fault["start"] for fault in faults):
            yield f"a backup failed without a fault: {backup.get('error')}", [backup]
