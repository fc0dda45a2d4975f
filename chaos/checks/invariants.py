"""The model's invariants hold. They inspect the running stores, and note each violation in the history."""

from collections.abc import Iterator
from typing import Any


def check(history: list[dict[str, Any]]) -> Iterator[tuple[str, list[Any]]]:
    return ((f"{o['kind']}: {o['detail']}", []) for o in history if o["op"] == "violation")
