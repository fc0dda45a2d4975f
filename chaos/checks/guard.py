"""A node that has lost metadata which it acknowledged refuses to run, so that it can't vote."""

from collections.abc import Iterator
from typing import Any

Operation = dict[str, Any]


def check(history: list[Operation]) -> Iterator[tuple[str, list[Operation]]]:
    for stale in (o for o in history if o["op"] == "stale"):
        yield f"{stale['node']} kept running on old metadata after the fault {stale['fault']}", [stale]
