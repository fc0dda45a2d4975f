"""Stores on modelled hard disks, which charge seeks and flushes. The model is in `tests/harness/hard_disk.py`."""

import contextlib
import itertools
import re
import shutil
import signal
import threading
import time
import urllib.request
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from http.client import HTTPConnection
from typing import Any

from harness import hard_disk
from runner import peers, usage
from runner.context import Context, free_port
from runner.download import File
from targets import reads, sections
from targets.cluster import LIMIT_S, SIDES
from targets.figures import Figure, Report, alternate, compare, round_seconds

SAYS = "small PUTs, shared reads, local copies, elections and disk time on modelled hard disks (about 6 minutes)"
MIB = 1 << 20
# Each request is one seek.
SEEKS = {"prefix": "seeks/", "size": 8 * MIB, "keys": 32, "range_bytes": 64 << 10}
N_SIMULTANEOUS, READERS_PER_NODE = 40, 60


@contextlib.contextmanager
def on_disks(context: Context, name: str, n_nodes: int, has_flash: bool, block_cache: str = "off") -> Iterator[peers.Store]:
    store = peers.Store(name, context.home / name, [free_port() for _ in range(n_nodes)], None, has_flash=has_flash)
    store.extra_env = {"LAKEPORT_BLOCK_CACHE": block_cache} | context.overrides()[1]
    with contextlib.ExitStack() as stack:
        stack.callback(shutil.rmtree, store.home)
        stack.enter_context(hard_disk.hard_disks(store.folders))
        stack.callback(context.keep_log, store.home / "server.log")
        stack.callback(store.kill)
        store.start(context.options.binary.resolve() if name == "lakeport" else peers.MINIO, context.home)
        store.wait_ready()
        if name == "lakeport":
            store.match_minio(context)
            store.spread_leaders(context)
        store.load(context, "bucket")
        yield store


@contextlib.contextmanager
def start(context: Context, n_nodes: int, has_flash: bool = True, block_cache: str = "off") -> Iterator[peers.Store]:
    with peers.own_network(), on_disks(context, "lakeport", n_nodes, has_flash, block_cache) as store:
        yield store


def metric(store: peers.Store, pattern: str) -> float:
    """The sum over all nodes. A client on loopback needs no signature."""
    pages = []
    for port in store.ports:
        with contextlib.closing(HTTPConnection(peers.HOST, port, LIMIT_S, ("127.0.0.1", 0))) as connection:
            connection.request("GET", "/_lakeport/metrics")
            pages.append(connection.getresponse().read().decode())
    return sum(float(line.split()[-1]) for page in pages for line in page.splitlines() if re.match(pattern, line))


def charged(store: peers.Store, work: Callable[[], Report]) -> Report:
    before, report = hard_disk.charged(store.folders), work()
    return report | {name: value - before[name] for name, value in hard_disk.charged(store.folders).items()}


def busy_share(store: peers.Store, report: Report) -> float:
    return report["disk_seconds"] / report["seconds"] / len(store.folders)


def beside_readers(context: Context, store: peers.Store, work: Callable[[], Report]) -> Report:
    def read(port: int) -> Report:
        return context.load("range", f"{peers.HOST}:{port}", [], clients=READERS_PER_NODE, seconds=round_seconds(context) + 1, **SEEKS)

    with ThreadPoolExecutor(len(store.ports)) as pool:
        reading = pool.map(read, store.ports)
        time.sleep(0.5)
        return charged(store, work) | {"reads_per_second": sum(of["operations_per_second"] for of in reading)}


def small_put(context: Context, store: peers.Store) -> Iterator[Figure]:
    store.load(context, "put", count=SEEKS["keys"], clients=4, seconds=LIMIT_S, **SEEKS)
    put = partial(store.load, context, "put", size=4 << 10, clients=1, seconds=round_seconds(context))
    rounds = alternate(context, partial(beside_readers, context, store, put), put)
    yield from compare("median ms", ("saturated", "idle"), rounds, lambda of: of["latency_us"]["p50"] / 1e3, at_most=4, raw=rounds)
    yield Figure("busy share of the disks", [busy_share(store, busy) for busy, _ in rounds])


def read_at_once(store: peers.Store, files: list[File]) -> Report:
    with ThreadPoolExecutor(len(files)) as pool:
        return usage.during(store.pids, lambda: usage.total(pool.map(File.discard, files)))


def poll(context: Context, store: peers.Store) -> Iterator[Figure]:
    """The poll is repeated every second, and is over for more than ten seconds before the job runs alone."""
    files = reads.upload(context, store, "job", 2 if context.quick else 12)
    version = reads.request_of_recipient(context, store, "job", "version")
    job = partial(read_at_once, store, files)

    def beside_polls() -> Report:
        is_over = threading.Event()

        def keep_polling() -> None:
            while urllib.request.urlopen(version, timeout=LIMIT_S) and not is_over.wait(1):
                pass

        with ThreadPoolExecutor(1) as pool, contextlib.ExitStack() as stack:
            stack.callback(time.sleep, 2.1 * round_seconds(context))
            stack.callback(pool.submit(keep_polling).result)
            stack.callback(is_over.set)
            return job()

    rounds = alternate(context, beside_polls, job)
    yield from compare("a job's MB/s", ("beside a poll", "alone"), rounds, lambda of: of["bytes"] / of["seconds"] / 1e6, at_least=0.95)


def copies(context: Context, store: peers.Store) -> Iterator[Figure]:
    """One column is a sixteenth of each file. Space is what the file systems have allocated."""
    names = itertools.count()

    def allocated() -> int:
        return sum(file.stat().st_blocks * 512 for folder in store.folders for file in folder.glob("lakeport/local-copies/*"))

    def once() -> Report:
        files, before = reads.upload(context, store, f"column{next(names)}", 2), allocated()
        ranges = [f"bytes={n * 16 * MIB + 1000}-{n * 16 * MIB + MIB + 999}" for n in range(4)]
        for _ in range(3):
            read = usage.total(file.discard(byte_range) for file in files for byte_range in ranges)
            usage.settle(store.pids, 1.5)
        return read | {"space": allocated() - before}

    yield Figure("space ÷ bytes of the column", [of["space"] / of["bytes"] for (of,) in alternate(context, once)], at_most=1.2)


def simultaneous(context: Context, store: peers.Store) -> Iterator[Figure]:
    """The node is paused while the requests are sent, since two cores can't send them at once."""
    names, size = itertools.count(), 3 * MIB

    def once() -> Report:
        place = {"Bucket": "bench", "Key": f"together{next(names)}"}
        store.s3().put_object(Body=bytes(size), **place)
        file = File(store.s3().generate_presigned_url("get_object", place), (peers.HOST, store.ports[0]), None)
        before = metric(store, "lakeport_shard_read_bytes_total")
        with ThreadPoolExecutor(N_SIMULTANEOUS) as pool:
            store.processes[0].send_signal(signal.SIGSTOP)
            downloads = pool.map(File.discard, [file] * N_SIMULTANEOUS)
            time.sleep(0.1)
            store.processes[0].send_signal(signal.SIGCONT)
            return usage.total(downloads) | {"reads": (metric(store, "lakeport_shard_read_bytes_total") - before) / size}

    yield Figure(f"drive reads of one object for {N_SIMULTANEOUS} readers", [of["reads"] for (of,) in alternate(context, once)], at_most=2)


def large_put(context: Context, ours: peers.Store) -> Iterator[Figure]:
    """Disk time includes the two seconds after the last upload."""
    prefixes, count = itertools.count(), 1 if context.quick else 12

    def upload(store: peers.Store) -> Report:
        report = store.load(context, "put", size=64 * MIB, prefix=f"{next(prefixes)}/", clients=4, count=count, seconds=LIMIT_S)
        time.sleep(2)
        return report

    with on_disks(context, "minio", len(ours.ports), has_flash=False) as theirs:
        rounds = alternate(context, *(partial(charged, store, partial(upload, store)) for store in (ours, theirs)))
    yield from compare("disk seconds per GB", SIDES, rounds, lambda of: of["disk_seconds"] / of["bytes"] * 1e9, at_most=0.9, raw=rounds)
    yield from compare("seeks per PUT", SIDES, rounds, lambda of: of["seeks"] / count)
    yield from compare("flushes per PUT", SIDES, rounds, lambda of: of["flushes"] / count)


def large_get(context: Context, store: peers.Store) -> Iterator[Figure]:
    """Twelve files at once, by their URLs."""
    files = reads.upload(context, store, "scan", 2 if context.quick else 12)
    for name in "first read", "second read and its fills", "read from local copies":
        usage.settle(store.pids, 2)
        read = charged(store, lambda: read_at_once(store, files) | {"after": usage.settle(store.pids, 1)})
        yield Figure(f"disk seconds per GB, {name}", [read["disk_seconds"] / read["bytes"] * 1e9], raw=read)


def no_flash(context: Context, store: peers.Store) -> Iterator[Figure]:
    store.load(context, "put", count=SEEKS["keys"], clients=4, seconds=LIMIT_S, **SEEKS)
    put = partial(store.load, context, "put", size=100 << 10, clients=8, seconds=round_seconds(context))
    counts = {"rise of all Raft terms": "lakeport_raft_term", "degraded writes": "lakeport_degraded_writes_total"}
    before = {name: metric(store, pattern) for name, pattern in counts.items()}
    rounds = [of for (of,) in alternate(context, partial(beside_readers, context, store, put))]
    for name, pattern in counts.items():
        yield Figure(name, [metric(store, pattern) - before[name]], at_most=0)
    yield Figure("median PUT of 100 KiB, ms", [of["latency_us"]["p50"] / 1e3 for of in rounds], raw=rounds)
    yield Figure("busy share of the disks", [busy_share(store, of) for of in rounds])


def run(context: Context) -> dict[str, Any] | None:
    if reason := peers.unavailable() or (not hard_disk.is_available() and "it needs FUSE and mkfs.xfs"):
        context.say(f"skipped: {reason}")
        return None
    one, four, cached = partial(start, n_nodes=1), partial(start, n_nodes=4), partial(start, n_nodes=4, block_cache="1GiB")
    return sections.run(context, {"small-put": (one, small_put), "poll": (one, poll), "simultaneous": (cached, simultaneous),
                                  "copies": (four, copies), "large-get": (four, large_get), "large-put": (four, large_put),
                                  "no-flash": (partial(four, has_flash=False), no_flash)}) | {"minio": peers.minio_version()}
