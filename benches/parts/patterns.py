"""Replays the GETs that `sharing/record.py` recorded from real clients, on four nodes beside MinIO."""

import json
import re
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any

from runner import peers, usage
from runner.context import Context
from runner.download import File
from targets import cluster, reads, sections
from targets.figures import Figure, Report, alternate, compare, round_seconds

SAYS = "the recorded requests of Spark, pandas and DuckDB, on four nodes beside MinIO (about 4 minutes)"
RECORDED = json.loads((Path(__file__).parents[1] / "sharing/patterns.json").read_text())
FILES = 4


def replay(requests: list[Any], size: int, file: File) -> Report:
    """HEADs are left out, because MinIO's URLs are signed for one method."""

    def scaled(offset: re.Match[str]) -> str:
        """Another version of pyarrow may write a file of a slightly different size."""
        return str(int(offset[0]) * (size - 1) // (RECORDED["file_bytes"] - 1))

    return usage.total(file.discard(asked and re.sub(r"\d+", scaled, asked), take) for method, asked, take in requests if method == "GET")


def measure(name: str, requests: list[Any], context: Context, stores: cluster.Stores) -> Iterator[Figure]:
    """Each pattern has a new table, so Lakeport has only the local copies that this pattern causes."""
    read = partial(replay, requests, reads.source(context).stat().st_size)
    passes = {store.name: partial(reads.cold_pass, store, reads.upload(context, store, name, 1 if context.quick else FILES), read)
              for store in stores}
    for first in passes.values():
        first()
    base = cluster.idle_cores(context, stores)

    def side(product: str) -> Report:
        return usage.repeat(round_seconds(context), passes[product]) | {"idle_cores": base[product]}

    rounds = alternate(context, *(partial(side, product) for product in passes))
    yield from compare("GB/s taken", cluster.SIDES, rounds, cluster.gb_per_second, raw=rounds)
    yield from compare("CPU s/GB net of idle", cluster.SIDES, rounds, cluster.net_cpu_per_gb)
    for product, reports in zip(cluster.SIDES, zip(*rounds, strict=True), strict=True):
        yield Figure(f"drive bytes ÷ bytes taken, {product}", [of["drive_read_bytes"] / of["bytes"] for of in reports])
        yield Figure(f"network bytes ÷ bytes taken, {product}", [of["loopback_bytes"] / of["bytes"] for of in reports])


def run(context: Context) -> dict[str, Any] | None:
    if reason := peers.unavailable():
        context.say(f"skipped: {reason}")
        return None
    start = partial(cluster.start, tls=False)
    patterns = {re.sub(r"\W+", "-", name.lower()): requests for name, requests in RECORDED["patterns"].items()}
    outcome = sections.run(context, {name: (start, partial(measure, name, requests)) for name, requests in patterns.items()})
    return outcome | {"minio": peers.minio_version(), "clients": RECORDED["clients"]}
