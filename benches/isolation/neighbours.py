"""No recipient blocks another: a small recipient's latency beside each abuse, divided by the same alone."""

import contextlib
import json
import math
import random
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from dataclasses import asdict
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import requests
from runner import usage
from runner.context import Context, Fault
from targets.figures import Figure

from isolation.abuser import Client
from isolation.site import MIB, Recipient, Site, Table, parquet

RATIO_MAX = 3
N_SAMPLES, PAUSE_S = 400, 0.005
# A phase ends early after so long, and a request counts as failed.
PHASE_LIMIT_S, TIMEOUT_S = 40, 10
# The time for an abuse to take what it can.
RAMP_S = 3
REWRITES = "lakeport_sharing_rewrites_total"
# Files are spread over the nodes, so with so many each node has some.
N_SPREAD = 16
Latencies = dict[str, list[float]]


class Small:
    """The recipient whose latency is measured."""

    def __init__(self, site: Site, n_samples: int) -> None:
        self.site, self.n_samples, self.n_phases = site, n_samples, 0
        rows = pa.table({"id": [1, 2]})
        self.file, self.recipient = parquet(rows), Recipient(site)
        # Each day's file is rewritten by the first query that asks for it.
        days = Table(site, rows.schema, {f"{day}-.parquet": self.file for day in range(n_samples)}, by_day=True)
        self.filtered = self.recipient.share(days.source, "--row-filter", "id <> 1")
        plain = Table(site, rows.schema, {f"{n}.parquet": self.file for n in range(N_SPREAD)})
        self.plain = self.recipient.share(plain.source, "--exempt", "on")
        self.urls = self.recipient.query(self.plain)

    def forget_copies(self) -> None:
        self.n_phases += 1
        self.recipient.update(self.filtered, "--row-filter", f"id <> 1 AND id <> -{self.n_phases}")
        # Every node sees the new filter within a second.
        time.sleep(1)

    def measure(self, n_samples: int) -> Latencies:
        """A request that fails takes infinitely long."""
        query = partial(self.recipient.query, timeout=TIMEOUT_S)
        probes: dict[str, Callable[[int], bool]] = {
            "query": lambda _: len(query(self.plain)) == N_SPREAD,
            "download": lambda n: self.recipient.download(self.urls[n % N_SPREAD], TIMEOUT_S) == self.file,
            "first filtered query": lambda n: len(query(self.filtered, predicateHints=[f"day = {n}"])) == 1,
        }
        found: Latencies = {name: [] for name in probes}
        deadline = time.monotonic() + PHASE_LIMIT_S
        for n in range(n_samples):
            for name, probe in probes.items():
                began = time.perf_counter()
                try:
                    if not probe(n):
                        raise Fault("the response is wrong")
                    found[name].append(time.perf_counter() - began)
                except (Fault, requests.RequestException) as error:
                    found[name].append(math.inf)
                    if found[name].count(math.inf) == 1:
                        self.site.context.say(f"a {name} failed: {error!r:.300}")
                time.sleep(PAUSE_S)
            if time.monotonic() > deadline:
                break
        return found

    def alone(self) -> Latencies:
        self.forget_copies()
        usage.settle([node.process.pid for node in self.site.nodes])
        before, found = self.site.metric(REWRITES), self.measure(self.n_samples)
        if any(math.inf in seconds for seconds in found.values()):
            raise Fault("the small recipient's requests fail without an abuse")
        if self.site.metric(REWRITES) - before < len(found["first filtered query"]):
            raise Fault("not every first filtered query has rewritten a file")
        return found


def abuses(site: Site, quick: bool) -> dict[str, list[Client]]:
    """Each has a recipient of its own. The numbers of clients are for one node, and are multiplied by the nodes."""
    n_nodes, noise = len(site.nodes), pa.table({"noise": [random.Random(n).randbytes(MIB) for n in range(12)]})
    large = Table(site, noise.schema, dict.fromkeys((f"{n}.parquet" for n in range(N_SPREAD)), parquet(noise, compression="none")))
    ids = np.arange(1_000_000)
    rows = pa.table({"id": ids, "k": ids % 50, "rare": np.where(ids == 500_001, 1, ids % 2 * 2)} | {f"c{n}": ids % n for n in (3, 7, 11)})
    file = parquet(rows, compression="zstd", use_dictionary=rows.column_names[1:], column_encoding={"id": "DELTA_BINARY_PACKED"})
    long = Table(site, rows.schema, {f"{n % 6}-{n}.parquet": file for n in range(96)}, by_day=True)
    stalling, paced, rewriting, exporting, sending = (Recipient(site) for _ in range(5))
    stalled_urls, paced_urls = (recipient.query(recipient.share(large.source)) for recipient in (stalling, paced))
    site.cli("recipient", "update", paced.path, "--max-bytes-per-second", "10MB")
    # Each filter needs copies of its own, so that the rewrites outlast the phase.
    filtered = [rewriting.share(long.source, "--row-filter", f"k = {n % 50} AND id <> {n}") for n in range(25 if quick else 100)]
    exported, queried = exporting.share(long.source, "--row-filter", "rare = 1"), sending.share(large.source)
    return {
        "stalled downloads": [Client([stalled_urls[n % N_SPREAD]], stalls="response") for n in range(140 * n_nodes)],
        "paced downloads": [Client([paced_urls[n % N_SPREAD]]) for n in range(140 * n_nodes)],
        "first queries": [Client([rewriting.url(table, "query") for table in filtered], rewriting.headers,
                                 json.dumps({"predicateHints": [f"day = {day}"]}), repeats=False) for day in range(6)],
        "portal downloads and samples": [Client([exporting.url(exported, tail)], exporting.headers)
                                         for tail in (["download?format=parquet"] * 2 + ["sample"] * 8) * n_nodes],
        "slow query bodies": [Client([sending.url(queried, "query")], sending.headers, stalls="body") for _ in range(180 * n_nodes)],
    }


@contextlib.contextmanager
def running(clients: list[Client]) -> Iterator[dict[str, int]]:
    """Afterwards the result has what the clients got."""
    counts: dict[str, int] = {}
    command = [sys.executable, str(Path(__file__).with_name("abuser.py"))]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as abuser:
        print(json.dumps([asdict(client) for client in clients]), file=abuser.stdin, flush=True)
        assert abuser.stdout
        abuser.stdout.readline()
        time.sleep(RAMP_S)
        yield counts
        counts |= json.loads(abuser.communicate()[0])
    is_misdirected = any(name.startswith("responses 4") and name[-3:] not in ("408", "429") for name in counts)
    if counts.get("requests", 0) < len(clients) or counts.get("clients out of work") or is_misdirected:
        raise Fault(f"the abuse did not last, or was refused for another reason than its load: {counts}")


def percentile(seconds: list[float], percent: int) -> float:
    return sorted(seconds)[math.ceil(len(seconds) * percent / 100) - 1]


def summary(seconds: list[float]) -> dict[str, Any]:
    return {"samples": len(seconds), "failed": seconds.count(math.inf)} | {
        f"p{percent} ms": round(1000 * min(percentile(seconds, percent), TIMEOUT_S), 1) for percent in (50, 90, 99)}


def measure(context: Context, site: Site) -> Iterator[Figure]:
    small, planned = Small(site, 40 if context.quick else N_SAMPLES), abuses(site, context.quick)
    small.measure(2 * N_SPREAD)
    first, beside = small.alone(), {}
    for abuse, clients in planned.items():
        small.forget_copies()
        with running(clients) as counts:
            beside[abuse] = small.measure(small.n_samples)
        context.say(f"{abuse}: the abuser had {counts}")
        site.revive(abuse)
        usage.settle([node.process.pid for node in site.nodes])
    alone = {probe: first[probe] + seconds for probe, seconds in small.alone().items()}
    for abuse, found in ({"alone": alone} | beside).items():
        for probe, seconds in found.items():
            context.say(f"{probe}, {abuse}: {(raw := summary(seconds))}")
            if abuse == "alone":
                yield Figure(f"p99 of a {probe} alone, ms", [raw["p99 ms"]], raw=raw)
            else:
                ratio = min(percentile(seconds, 99), TIMEOUT_S) / percentile(alone[probe], 99)
                yield Figure(f"p99 of a {probe} beside {abuse} ÷ alone", [ratio], at_most=RATIO_MAX, raw=raw)
    n_failed = sum(seconds.count(math.inf) for found in beside.values() for seconds in found.values())
    yield Figure("failed requests of the small recipient", [n_failed], at_most=0)
    yield from site.figures()
