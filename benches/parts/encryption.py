"""What encryption at rest costs: two stores that differ only in `encryption.default`, in turns."""

import os
import shutil
from typing import Any

from runner import peers
from runner.context import Context
from runner.results import table

from parts import minio

SAYS = "PUT, and hot and cold GET, with SSE-S3 beside plain: one and four nodes (about 6 minutes)"
SETUPS = {"one": 1, "four": 4}
SIDES = "encrypted", "plain"


def compare(context: Context, n_nodes: int, rounds: int, seconds: float) -> list[dict[str, Any]]:
    home = context.home / "encryption"
    encrypted, plain = (peers.Store(name, home / name, [peers.free_port() for _ in range(n_nodes)], None) for name in SIDES)
    try:
        for store in encrypted, plain:
            store.start(context.options.binary.resolve(), home)
            store.wait_ready()
        encrypted.cli(context, "alias", "set", "it", encrypted.url(), peers.ROOT, peers.ROOT)
        encrypted.cli(context, "admin", "kms", "create", "it", "lakeport")
        encrypted.cli(context, "admin", "config", "set", "it", "encryption.default", "sse-s3")
        for store in encrypted, plain:
            store.load(context, "bucket")
        return minio.summary(minio.measure(context, (encrypted, plain), rounds, seconds), *SIDES)
    finally:
        for process in encrypted.processes + plain.processes:
            process.kill()
            process.wait()
        shutil.rmtree(home)


def run(context: Context) -> dict[str, Any] | None:
    if os.geteuid():
        context.say("skipped: it needs root for a network namespace")
        return None
    rounds, seconds = context.options.rounds or (1 if context.quick else 3), 0.5 if context.quick else 2
    results, texts = {}, []
    with peers.own_network():
        for setup in context.options.sections.split(",") if context.options.sections else SETUPS:
            results[setup] = compare(context, SETUPS[setup], rounds, seconds)
            head = [setup, "SSE-S3 ops/s", "plain", "ratio", "SSE-S3 CPU s/GB", "plain", "ratio"]
            texts.append(table(head, [[result["row"], *minio.cells(result, *SIDES)] for result in results[setup]]))
    return {"results": results, "markdown": "\n\n".join([*texts, f"Medians of {rounds} rounds."])}
