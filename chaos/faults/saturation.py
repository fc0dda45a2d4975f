"""More requests than the nodes or their links can serve. Each fault returns what its own clients and probes saw."""

import random
import threading
import time
import urllib.parse
from collections import Counter
from collections.abc import Generator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from http.client import HTTPConnection, HTTPException
from typing import Any

from cluster import Cluster, Node
from harness import hard_disk
from load.objects import BUCKETS

Fault = Generator[str, None, dict[str, Any]]

# A slow response is allowed. One that makes no progress for this long counts as lost.
SILENT_MAX_S = 120
PROBE_EVERY_S, RETRY_AFTER_S = 0.5, 1


def flood(cluster: Cluster, chance: random.Random) -> Fault:
    """Hundreds of clients write and read small objects."""
    return (yield from overload(cluster, chance, n_clients=300, size=50_000, write_share=0.5))


def busy_disks(cluster: Cluster, chance: random.Random) -> Fault:
    """Enough clients read and write to keep modelled hard disks seeking."""
    images = [disk.image for node in cluster.nodes for disk in node.disks]
    clients = overload(cluster, chance, n_clients=96, size=200_000, write_share=0.2)
    hit = next(clients)
    # Only while all clients run: they take seconds to start and to finish.
    began, before = time.monotonic(), hard_disk.charged(images)["disk_seconds"]
    yield hit
    busy_share = (hard_disk.charged(images)["disk_seconds"] - before) / (time.monotonic() - began) / len(images)
    return (yield from clients) | {"busy_share": busy_share}


def throttled_links(cluster: Cluster, chance: random.Random) -> Fault:
    """Every node sends 16 Mbit/s, and clients ask for much more."""
    for node in cluster.nodes:
        node.run("tc", "qdisc", "replace", "dev", "e0", "root", "tbf", "rate", "16mbit", "burst", "64kb", "latency", "50ms")
    seen = yield from overload(cluster, chance, n_clients=16, size=2 << 20, write_share=0)
    for node in cluster.nodes:
        node.run("tc", "qdisc", "replace", "dev", "e0", "root", "pfifo")
    return seen


def overload(cluster: Cluster, chance: random.Random, n_clients: int, size: int, write_share: float) -> Fault:
    is_over, body, folder = threading.Event(), chance.randbytes(size), f"overload/{chance.getrandbits(32)}"
    signers = [node.s3(signature_version="s3v4") for node in cluster.nodes if not node.is_witness]
    offsets = {node: node.log_file.stat().st_size for node in cluster.nodes}

    # Threads start slowly once the machine is overloaded.
    all_started = threading.Barrier(n_clients + 1)

    def client(n: int) -> Counter[str]:
        s3, place = signers[n % len(signers)], {"Bucket": BUCKETS[n % len(BUCKETS)], "Key": f"{folder}/{n}"}
        put, get, delete = (s3.generate_presigned_url(f"{verb}_object", place) for verb in ("put", "get", "delete"))
        outcomes: Counter[str] = Counter()
        all_started.wait(SILENT_MAX_S)
        while not is_over.is_set():
            is_read = outcomes["ok"] and chance.random() >= write_share
            outcome = send("GET", get, expected=body) if is_read else send("PUT", put, body)
            outcomes[outcome] += 1
            is_over.wait(0 if outcome == "ok" else RETRY_AFTER_S)
        send("DELETE", delete)
        return outcomes

    def probe(node: Node) -> int:
        n_failed = 0
        while not is_over.wait(PROBE_EVERY_S):
            n_failed += node.get("/_lakeport/health/ready")[0] != 200
        return n_failed

    with ThreadPoolExecutor(n_clients + len(cluster.nodes)) as pool:
        clients, probes = pool.map(client, range(n_clients)), pool.map(probe, cluster.nodes)
        try:
            all_started.wait(SILENT_MAX_S)
            yield "all"
        finally:
            is_over.set()
    outcomes: Counter[str] = sum(clients, Counter())
    return {"outcomes": outcomes, "failed_probes": sum(probes), "elections": sum(elections(*it) for it in offsets.items())}


def send(method: str, url: str, body: bytes | None = None, expected: bytes = b"") -> str:
    parts, failure = urllib.parse.urlsplit(url), "no response"
    try:
        with closing(HTTPConnection(parts.netloc, timeout=SILENT_MAX_S)) as connection:
            # An upload may be refused before its body is read.
            with suppress(BrokenPipeError, ConnectionResetError):
                connection.request(method, f"{parts.path}?{parts.query}", body)
            response = connection.getresponse()
            failure = "cut off"
            content = response.read()
    except (OSError, HTTPException):
        return failure
    if response.status < 300:
        return "ok" if content == expected else "wrong bytes"
    return "refused" if response.status == 503 and response.getheader("Retry-After") else f"status {response.status}"


def elections(node: Node, offset: int) -> int:
    """Summed over all nodes, these are the leader changes other than the transfers that balance leadership."""
    with open(node.log_file, "rb") as file:
        file.seek(offset)
        log = file.read()
    return log.count(b"elected leader") - log.count(b"leadership transfer finished") + log.count(b"Raft log is slow; transferring")
