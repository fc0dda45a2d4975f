"""Reads of a shared table from the drives of four nodes, beside the same files in MinIO."""

import itertools
import json
import random
import shutil
import ssl
import subprocess
import urllib.request
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from urllib.parse import parse_qs, urlsplit

from harness import processes
from runner import peers, usage
from runner.context import Context, Fault
from runner.download import File
from sharing import sales

from targets.cluster import LIMIT_S, SIDES, Stores, gb_per_second, idle_cores, net_cpu_per_gb
from targets.figures import Figure, Report, alternate, compare, round_seconds

MIB = 1 << 20
FILES, READERS = 16, 4
LARGE_FILES = 96
SEEKS_PER_FILE, SEEK_BYTES = 8, 64 << 10
# A client that decodes before it disconnects lets the server fill the socket's buffers.
SEEK_PAUSE_S = 0.05


def source(context: Context) -> Path:
    if not (path := context.home / "large.parquet").exists():
        sales.write_large_file(path)
    return path


def request_of_recipient(context: Context, store: peers.Store, share: str, route: str) -> urllib.request.Request:
    """A request for the share's table, by a new recipient."""
    token = json.loads(store.cli(context, "share", "token", "create", f"it/{share}", "--json"))["profile"]["bearerToken"]
    url = f"{store.url()}/_delta-sharing/v1/shares/{share}/schemas/s/tables/t/{route}"
    return urllib.request.Request(url, headers={"Authorization": f"Bearer {token}"})


def upload(context: Context, store: peers.Store, name: str, n_files: int) -> list[File]:
    """A new table. Lakeport shares it and names each file's node; MinIO's presigned URLs go to its nodes in turn."""
    s3, path, names = store.s3(), source(context), [f"{n}.parquet" for n in range(n_files)]
    tls = ssl.create_default_context(cafile=store.ca) if store.ca else None

    def presigned(operation: str) -> list[str]:
        return [s3.generate_presigned_url(operation, {"Bucket": "bench", "Key": f"{name}/{file}"}) for file in names]

    curl = ["curl", "-sSf", "--noproxy", "*", *(["--cacert", str(store.ca)] if store.ca else []), "--upload-file", str(path)]
    with ThreadPoolExecutor(READERS) as pool:
        list(pool.map(lambda url: subprocess.run([*curl, url], check=True, timeout=LIMIT_S), presigned("put_object")))
    if store.name == "minio":
        return [File(url, (peers.HOST, store.ports[n % len(store.ports)]), tls) for n, url in enumerate(presigned("get_object"))]
    s3.put_object(Bucket="bench", Key=f"{name}/_delta_log/{0:020}.json", Body=sales.commit(dict.fromkeys(names, path.stat().st_size), []))
    store.cli(context, "share", "create", f"it/{name}", "s", f"t:delta:bench:{name}")
    with urllib.request.urlopen(request_of_recipient(context, store, name, "query"), b"{}", LIMIT_S, context=tls) as response:
        urls = [line["file"]["url"] for line in map(json.loads, response) if "file" in line]
    if len(urls) != n_files:
        raise Fault(f"the share lists {len(urls)} of {n_files} files")
    return [File(url, (peers.HOST, store.ports[int(parse_qs(urlsplit(url).query).get("lp_holder", "1")[0]) - 1]), tls) for url in urls]


def cold_pass(store: peers.Store, files: list[File], read: Callable[[File], Report] = File.discard) -> Report:
    """Drops the page cache, and then measures one read of each file."""
    store.drop_page_cache()
    return one_pass(store, files, read)


def one_pass(store: peers.Store, files: list[File], read: Callable[[File], Report] = File.discard) -> Report:
    with ThreadPoolExecutor(READERS) as pool:
        return usage.during(store.pids, lambda: usage.total(pool.map(read, files)))


def between_nodes(report: Report) -> float:
    """All traffic in the namespace that clients did not receive, so also heartbeats and TCP's headers."""
    return (report["loopback_bytes"] - report["received_bytes"]) / report["bytes"]


def read(context: Context, stores: Stores) -> Iterator[Figure]:
    files: dict[str, list[File]] = {}
    unread: dict[str, list[File]] = {}
    ours, base, tables = stores[0], idle_cores(context, stores), itertools.count()

    def passes(store: peers.Store, seconds: float) -> Report:
        return usage.repeat(seconds, partial(cold_pass, store, files[store.name])) | {"idle_cores": base[store.name]}

    def first_pass(store: peers.Store) -> Report:
        # Both stores get their tables first, so that the machine's speed has little time to change between their reads.
        if not unread:
            unread.update({one.name: upload(context, one, f"read{next(tables)}", 2 if context.quick else FILES) for one in stores})
        files[store.name] = unread.pop(store.name)
        usage.settle(stores[0].pids + stores[1].pids)
        return passes(store, 0)

    def later_pass() -> Report:
        usage.settle(ours.pids)
        return passes(ours, 0)

    first = alternate(context, *(partial(first_pass, store) for store in stores))
    yield from compare("first read, GB/s", SIDES, first, gb_per_second, at_least=2.0 if ours.ca else None, raw=first)
    yield from compare("first read, CPU s/GB net of idle", SIDES, first, net_cpu_per_gb)
    yield Figure("second read, which fills the copies, GB/s", [gb_per_second(later_pass())])
    later = [between_nodes(of) for (of,) in alternate(context, later_pass)]
    yield Figure("from the third read on, bytes between nodes ÷ bytes served", later, at_most=0.01)
    rounds = alternate(context, *(partial(passes, store, round_seconds(context)) for store in stores))
    for store in stores:
        for file in files[store.name][::READERS]:
            file.verify(source(context).read_bytes())
    yield from compare("GB/s", SIDES, rounds, gb_per_second, at_least=4.0 if ours.ca else 1.5, raw=rounds)
    yield from compare("CPU s/GB net of idle", SIDES, rounds, net_cpu_per_gb, at_most=0.5)
    for side, reports in zip(SIDES, zip(*rounds, strict=True), strict=True):
        yield Figure(f"bytes between nodes ÷ bytes served, {side}", [between_nodes(of) for of in reports])
        yield Figure(f"drive bytes ÷ bytes served, {side}", [of["drive_read_bytes"] / of["bytes"] for of in reports])
        yield Figure(f"cores of the nodes, {side}", [usage.cores(of) for of in reports])
        yield Figure(f"cores of the load generator, {side}", [usage.cores(of, "client") for of in reports])


def speedtest(context: Context, stores: Stores) -> Iterator[Figure]:
    """`lakeport admin speedtest` beside the load generator, which uploads and then reads as many objects through each node."""
    ours, size, each, prefixes = stores[0], 16 * MIB, 1 if context.quick else 12, itertools.count()

    def command() -> Report:
        options = f"--size={size}", f"--max-space={size * each * len(ours.ports)}", f"--concurrency={2 * len(ours.ports)}"
        phases = json.loads(ours.cli(context, "admin", "speedtest", "it", "--json", *options))["phases"]
        return {phase["operation"]: [phase["bytesPerSecond"] / 1e9, phase["cpuSecondsPerGb"]] for phase in phases}

    def through_each_node(operation: str, prefix: int) -> list[float]:
        def load(port: int) -> Report:
            return context.load(operation, f"{peers.HOST}:{port}", [], ca_file=ours.ca, prefix=f"speed{prefix}/{port}/", size=size,
                                keys=each, count=each, clients=2, seconds=LIMIT_S)

        with ThreadPoolExecutor(len(ours.ports)) as pool:
            used = usage.during(ours.pids, lambda: {"seconds": max(of["seconds"] for of in pool.map(load, ours.ports))})
        return [(gb := size * each * len(ours.ports) / 1e9) / used["seconds"], used["server_cpu_seconds"] / gb]

    def generator() -> Report:
        prefix = next(prefixes)
        return {operation: through_each_node(operation, prefix) for operation in ("put", "get")}

    rounds = alternate(context, command, generator)
    for operation, (at, name) in itertools.product(("put", "get"), enumerate(("GB/s", "CPU s/GB"))):
        ratios = [a[operation][at] / b[operation][at] for a, b in rounds]
        yield Figure(f"{operation} {name}, speed test ÷ load generator", ratios, raw=rounds)


def large(context: Context, stores: Stores) -> Iterator[Figure]:
    """A table far larger than the memory that the nodes use. No cache is dropped: the drives' bytes show whether one helps."""
    ours = stores[0]
    files = upload(context, ours, "large", 2 if context.quick else LARGE_FILES)
    base, once = idle_cores(context, stores)[ours.name], partial(one_pass, ours, files)
    first = once()
    yield Figure("first read, GB/s", [gb_per_second(first)], raw=first)
    once()
    usage.settle(ours.pids)
    for pid in ours.pids:
        processes.reset_peak(pid)
    rounds = [of | {"idle_cores": base} for (of,) in alternate(context, partial(usage.repeat, round_seconds(context), once))]
    memory = sum(processes.memory_bytes(pid, "VmHWM") for pid in ours.pids)
    for file in files[::FILES]:
        file.verify(source(context).read_bytes())
    yield Figure("table ÷ peak resident memory of all nodes in later reads", [first["bytes"] / memory], raw=memory)
    yield Figure("GB/s", [gb_per_second(of) for of in rounds], raw=rounds)
    yield Figure("CPU s/GB net of idle", [net_cpu_per_gb(of) for of in rounds])
    yield Figure("bytes between nodes ÷ bytes served", [between_nodes(of) for of in rounds], at_most=0.05)
    yield Figure("drive bytes ÷ bytes served", [of["drive_read_bytes"] / of["bytes"] for of in rounds])


def disk(context: Context, _: object) -> Iterator[Figure]:
    """A reference for cold reads, with buffers in ordinary pages."""
    (folder := context.home / "disk").mkdir()
    report = context.load("disk-read", "none:0", [], directory=folder, size=4 * MIB, clients=READERS, seconds=round_seconds(context))
    shutil.rmtree(folder)
    yield Figure("direct reads of 4 MiB without a server, GB/s", [report["gb_per_second"]], raw=report)


def seek(context: Context, stores: Stores) -> Iterator[Figure]:
    """Asks up to the end of a file and disconnects, as Spark does. This is a count, so it has no rounds."""
    ours, size, offsets = stores[0], source(context).stat().st_size, random.Random(1)
    files = upload(context, ours, "seek", 1 if context.quick else 4)

    def seeks(pause_s: float) -> None:
        for file in files * SEEKS_PER_FILE:
            file.discard(f"bytes={offsets.randrange(size - SEEK_BYTES)}-{size - 1}", SEEK_BYTES, pause_s)
        usage.settle(ours.pids)

    def mib_per_seek(pause_s: float) -> list[float]:
        usage.settle(ours.pids)
        ours.drop_page_cache()
        per_seek = usage.during(ours.pids, partial(seeks, pause_s))["drive_read_bytes"] / len(files) / SEEKS_PER_FILE
        if per_seek < SEEK_BYTES:
            raise Fault("the kernel did not count the reads: --work must name a folder on a disk")
        return [per_seek / MIB]

    for state in "new files", "files that were read whole":
        # The bound is two cells.
        yield Figure(f"MiB from drives for 64 KiB, {state}", mib_per_seek(0), at_most=2)
        yield Figure(f"the same if the client disconnects {SEEK_PAUSE_S} s later, {state}", mib_per_seek(SEEK_PAUSE_S))
        for _ in range(2):
            cold_pass(ours, files)
