"""Reads a server's metrics."""

from typing import Any


def metric(store: Any, name: str) -> float:
    """The sum over all labels."""
    lines = store.get("/_lakeport/metrics")[1].splitlines()
    return sum(float(line.split()[-1]) for line in lines if line.startswith((f"{name} ", f"{name}{{")))
