"""S3 throughput and CPU time beside MinIO, SeaweedFS and Garage, with nginx and the disk as limits."""

import shutil
from collections.abc import Iterator
from contextlib import nullcontext
from typing import Any

from runner import peers, single_copy
from runner.context import Context, median
from runner.results import short, table

SAYS = "PUT, and hot and cold GET, beside MinIO, SeaweedFS and Garage: one and four nodes, with and without TLS (about 25 minutes)"
KIB, MIB = 1 << 10, 1 << 20
SETUPS = {"one": (1, False), "four": (4, False), "one-tls": (1, True), "four-tls": (4, True)}
# Size, objects written in a round, objects that are read repeatedly, and clients.
SIZES = {"4 KiB": (4 * KIB, 400, 400, 32), "100 KiB": (100 * KIB, 300, 300, 16), "1 MiB": (MIB, 200, 100, 8), "64 MiB": (64 * MIB, 8, 8, 8)}
LARGE_READERS = 4
Reports = dict[str, dict[str, list[dict[str, Any]]]]


def hot_reads(name: str) -> Iterator[tuple[str, str, dict[str, Any]]]:
    """Row, operation and options of the reads of the first round's objects."""
    size, _, keys, clients = SIZES[name]
    same = {"size": size, "keys": keys, "prefix": f"{size}-0/"}
    yield f"GET {name}, hot", "get", same | {"clients": LARGE_READERS if size > MIB else clients}
    if size > MIB:
        yield "64 KiB range, hot", "range", same | {"clients": 16}


def measure(context: Context, stores: tuple[peers.Store, ...], rounds: int, seconds: float) -> Reports:
    reports: Reports = {}

    def run(row: str, store: peers.Store, operation: str, **options: Any) -> None:
        reports.setdefault(row, {}).setdefault(store.name, []).append(store.load(context, operation, **options))

    for name, (size, count, _, clients) in SIZES.items():
        for round_ in range(rounds):
            order = stores[::-1] if round_ % 2 else stores
            once = {"size": size, "keys": count, "count": count, "prefix": f"{size}-{round_}/", "seconds": 600}
            for store in order:
                run(f"PUT {name}", store, "put", clients=clients, **once)
            # Objects of 4 KiB are in Lakeport's metadata store, whose cache can't be dropped.
            for store in order if size >= 100 * KIB else ():
                store.drop_page_cache()
                run(f"GET {name}, cold", store, "get", clients=LARGE_READERS if size > MIB else clients, **once)
            for store in order:
                if round_ == 0:
                    store.load(context, "verify", clients=clients, **once)
                for row, operation, options in hot_reads(name):
                    run(row, store, operation, seconds=seconds, warmup_seconds=seconds / 4, **options)
    return reports


def summary(reports: Reports, ours: str = "lakeport", peer: str = "minio") -> list[dict[str, Any]]:
    """Medians of each side, and of the ratios within a round."""
    rows = []
    for row, sides in reports.items():
        result: dict[str, Any] = {"row": row}
        for key in "operations_per_second", "server_cpu_seconds_per_gb":
            values = {side: [report[key] for report in runs] for side, runs in sides.items() if side in (ours, peer)}
            ratios = [a / b for a, b in zip(values[ours], values[peer], strict=True)]
            result[key] = values | {"ratio": median(ratios)}
        rows.append(result)
    return rows


def limits(context: Context, seconds: float) -> dict[str, dict[str, float]]:
    """What the disk gives without a server, and nginx from the page cache without TLS."""
    found = {}
    (folder := context.home / "disk").mkdir()
    for operation in "disk-write", "disk-read":
        report = context.load(operation, "none:0", [], directory=folder, size=MIB, clients=4, seconds=seconds)
        found[f"{operation}, 1 MiB"] = report | {"server_cpu_seconds_per_gb": 0}
    if shutil.which("nginx"):
        nginx = context.nginx()
        nginx.start()
        for row, operation, options in (read for name in SIZES for read in hot_reads(name)):
            context.load("files", "none:0", [], directory=nginx.root, **options)
            found[f"nginx, {row}"] = context.load(operation, nginx.address, nginx.pids(), anonymous="yes", seconds=seconds, **options)
        nginx.stop()
    kept = "operations_per_second", "gb_per_second", "server_cpu_seconds_per_gb"
    return {name: {key: report[key] for key in kept} for name, report in found.items()}


def cells(result: dict[str, Any], ours: str = "lakeport", peer: str = "minio") -> list[str]:
    both = result["operations_per_second"], result["server_cpu_seconds_per_gb"]
    return [text for of in both for text in (short(median(of[ours])), short(median(of[peer])), f"{of['ratio']:.2f}")]


def run(context: Context) -> dict[str, Any] | None:
    if reason := peers.unavailable():
        context.say(f"skipped: {reason}")
        return None
    rounds, seconds = context.options.rounds or (1 if context.quick else 3), 0.5 if context.quick else 5
    results, texts = {}, []
    with peers.own_network():
        versions = single_copy.versions()
        for setup in context.options.sections.split(",") if context.options.sections else SETUPS:
            context.say(setup)
            more = single_copy.stores(context) if setup == "one" and versions else nullcontext(())
            with peers.both_stores(context, *SETUPS[setup]) as stores, more as others:
                reports = measure(context, (*stores, *others), rounds, seconds)
            for peer in ["minio", *(other.name for other in others)]:
                # SeaweedFS does not flush uploads, so its PUTs do other work.
                comparable = {row: sides for row, sides in reports.items() if peer != "seaweedfs" or not row.startswith("PUT")}
                rows = results[setup if peer == "minio" else f"{setup}-{peer}"] = summary(comparable, peer=peer)
                head = [setup, "Lakeport ops/s", peer, "ratio", "Lakeport CPU s/GB", peer, "ratio"]
                texts.append(table(head, [[row["row"], *cells(row, peer=peer)] for row in rows]))
        found = limits(context, seconds)
    texts.append(table(["limits", "ops/s", "GB/s", "CPU s/GB"], [[name, *map(short, row.values())] for name, row in found.items()]))
    texts.append(f"Medians of {rounds} rounds, beside {peers.minio_version()}. In `four`, only Lakeport encrypts between nodes.")
    return {"minio": peers.minio_version(), "others": versions, "results": results, "limits": found, "markdown": "\n\n".join(texts)}
