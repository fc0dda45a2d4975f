"""One bucket over several index groups on four nodes: the size of its records, the speed of a move, and what ranges cost."""

import json
import os
import secrets
import shutil
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from runner.context import Context, Fault, median
from runner.nodes import USER, Nodes
from runner.results import short, table

SAYS = "record size, range moves with and without writers, and one range beside eight (about 3 minutes)"
# Just too large to be stored in the metadata.
OBJECT_BYTES = 17_000
OBJECTS, QUICK_OBJECTS = 20_000, 2_000
# With a number of nine digits, a key has 74 bytes.
FOLDER = "warehouse/sales/orders/data/day=2026-01-01/".ljust(65, "p")
RANGES, CLIENTS, SMALL_KEYS = 8, 48, 4_000
MOVE_LIMIT_S = 300
Figures = dict[str, float]


class Bench:
    def __init__(self, context: Context) -> None:
        self.context, self.nodes = context, Nodes(context.options.binary, context.home / "four")
        context.stack.append(self.nodes)
        self.nodes.start()
        self.cli("alias", "set", "it", f"http://{self.nodes.addresses[0]}", USER, USER)
        self.cli("admin", "config", "set", "it", "ranges.auto", "off")

    def cli(self, *words: Any) -> str:
        env = os.environ | {"XDG_CONFIG_HOME": str(self.context.home / "config")}
        command = [self.context.options.binary, *map(str, words)]
        done = subprocess.run(command, env=env, capture_output=True, text=True, timeout=MOVE_LIMIT_S)
        if done.returncode:
            raise Fault(f"{command}: {done.stderr}")
        return done.stdout

    def load(self, operation: str, bucket: str, node: int = 0, **options: Any) -> dict[str, Any]:
        return self.context.load(operation, self.nodes.addresses[node], [], bucket=bucket, **options)

    def create(self, bucket: str, size: int, count: int, prefix: str) -> None:
        self.load("bucket", bucket)
        self.load("put", bucket, size=size, keys=count, count=count, prefix=prefix, clients=CLIENTS, seconds=3_600)

    def backup_bytes(self) -> int:
        folder, key = self.context.home / "backups", self.context.home / "backup.key"
        shutil.rmtree(folder, ignore_errors=True)
        key.write_text(secrets.token_hex(32))
        self.cli("admin", "backup", "configure", "it", folder, "--key-file", key, "--every", "off")
        self.cli("admin", "backup", "create", "it")
        return sum(file.stat().st_size for file in folder.rglob("*") if file.is_file())

    def move(self, bucket: str) -> float:
        began = time.monotonic()
        self.cli("admin", "range", "move", f"it/{bucket}", FOLDER, "--wait")
        return time.monotonic() - began

    def move_under_load(self, bucket: str) -> Figures:
        """Writers add new objects of 4 KiB to the range as fast as they can. Their bodies have to move too."""
        is_moved, reports = threading.Event(), list[dict[str, Any]]()

        def write() -> None:
            while not is_moved.is_set():
                reports.append(self.load("put", bucket, size=4_096, keys=10**6, prefix=f"{len(reports)}/", clients=CLIENTS, seconds=2))

        self.create(bucket, 4_096, 1_000, FOLDER)
        with ThreadPoolExecutor() as pool:
            writing = pool.submit(write)
            try:
                took = self.move(bucket)
            finally:
                is_moved.set()
            writing.result()
        return {"move under load, s": took, "its slowest PUT, ms": max(report["latency_us"]["max"] for report in reports) / 1e3}

    def rates(self, bucket: str, seconds: float) -> Figures:
        """Clients are spread over all nodes, and over all keys."""

        def rate(operation: str, n: int) -> float:
            options = {"size": 100, "keys": SMALL_KEYS // RANGES, "prefix": f"{n}/", "clients": CLIENTS // RANGES, "seconds": seconds}
            return self.load(operation, bucket, n % len(self.nodes.addresses), **options)["operations_per_second"]

        with ThreadPoolExecutor(RANGES) as pool:
            found = {f"{op.upper()}/s": sum(pool.map(rate, [op] * RANGES, range(RANGES))) for op in ("put", "get")}
        found["listed keys/s"] = self.load("list", bucket, prefix="")["keys_per_second"]
        return {f"{name}, {bucket}": value for name, value in found.items()}


def stored_bytes(context: Context, count: int) -> int:
    """The size of one metadata copy of a single node, with its Raft log."""
    with context.own_store("one") as server:
        context.load("bucket", server.address, [])
        context.load("put", server.address, [], size=OBJECT_BYTES, keys=count, count=count, prefix=FOLDER, clients=CLIENTS, seconds=3_600)
        # A start turns the write-ahead log into table files.
        server.stop()
        server.start()
        server.stop()
        return max(sum(file.stat().st_size for file in copy.rglob("*.sst")) for copy in server.home.glob("d*/lakeport/meta/store-*"))


def run(context: Context) -> dict[str, Any]:
    n_rounds = context.options.rounds or (1 if context.quick else 3)
    count = QUICK_OBJECTS if context.quick else OBJECTS
    figures = {"bytes per object on a metadata drive": stored_bytes(context, count) / count}
    bench = Bench(context)
    empty = bench.backup_bytes()
    bench.create("lake", OBJECT_BYTES, count, FOLDER)
    figures["backup bytes per object"] = (bench.backup_bytes() - empty) / count

    buckets = ["one-range", "eight-ranges"]
    for n in range(RANGES):
        for bucket in buckets:
            bench.create(bucket, 100, SMALL_KEYS // RANGES, f"{n}/")
    home = json.loads(bench.cli("--json", "admin", "range", "list", "it/eight-ranges"))["homeGroup"]
    groups = [json.loads(line)["group"] for line in bench.cli("--json", "admin", "cluster", "groups", "it").splitlines()]
    for n, group in enumerate((group for group in groups if group not in ("control", f"index-{home}")), 1):
        bench.cli("admin", "range", "split", "it/eight-ranges", "--at", f"{n}/", "--group", group.removeprefix("index-"), "--wait")

    rounds: list[Figures] = []
    for n in range(n_rounds):
        rounds.append({"moved objects/s": count / bench.move("lake")})
        for bucket in buckets[::-1] if n % 2 else buckets:
            rounds[-1] |= bench.rates(bucket, 3)
        rounds[-1] |= bench.move_under_load(f"busy-{n}")
        context.say(f"round {n + 1} of {n_rounds} is over")
    bench.load("verify", "lake", size=OBJECT_BYTES, keys=count, prefix=FOLDER, clients=CLIENTS, seconds=3_600)
    figures |= {name: median([found[name] for found in rounds]) for name in rounds[0]}
    markdown = table(["", f"median of {n_rounds}"], [[name, short(value)] for name, value in figures.items()])
    return {"objects": count, "figures": figures, "rounds": rounds, "markdown": markdown}
