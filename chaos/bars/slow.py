"""GET through HAProxy while all is well, while a node is down, and while a drive has next to no requests a second."""

import json
import random
import subprocess
import time

from faults import throttles
from runner.results import table

from bars.front import haproxy
from bars.stalls import Stalls, spread

SIZE, KEYS, CLIENTS = 1 << 20, 200, 4
# Trials of one kind in a row.
BLOCK = 10
WINDOW_S = 1
# Times the healthy 99th percentile.
WANTED = 3
KINDS = ("well", "node down", "drive slow")


def run(cluster, options):
    with haproxy(cluster) as front:
        return report(measure(cluster, front, options))


def measure(cluster, front, options):
    """All trials, in blocks of one kind each."""
    chance, stalls = random.Random(options.seed), Stalls()

    def load(operation, **named):
        named |= {"address": f"127.0.0.1:{front.port}", "size": SIZE, "keys": KEYS, "clients": CLIENTS}
        words = [str(part) for name, value in named.items() for part in (f"--{name}", value)]
        done = subprocess.run([options.tools / "bench-load", operation, *words], capture_output=True, text=True)
        return json.loads(done.stdout)

    def windows(kind):
        for _ in range(BLOCK):
            stalls.take()
            seen = load("get", seconds=WINDOW_S)
            trials.append({"kind": kind, "p50_ms": seen["latency_us"]["p50"] / 1e3, "p99_ms": seen["latency_us"]["p99"] / 1e3,
                           "faults": seen["faults"], "told": seen["told"], "stall_s": round(stalls.take(), 3)})

    trials = []
    load("bucket")
    load("put", count=KEYS, seconds=600)
    while len(trials) < len(KINDS) * options.trials:
        windows("well")
        node = chance.choice(cluster.nodes)
        node.kill()
        time.sleep(1)
        windows("node down")
        node.revive()
        cluster.wait_clean()
        node = chance.choice(cluster.nodes)
        with throttles.slow(node, chance.choice(node.disks)):
            windows("drive slow")
        cluster.wait_clean()
        print(f"{len(trials)} trials", flush=True)
    return trials


def report(trials):
    of = lambda kind, name: [one[name] for one in trials if one["kind"] == kind]
    well = spread(of("well", "p99_ms"), 1)
    times = {kind: spread(of(kind, "p99_ms"), 1)[0] / well[0] for kind in KINDS}
    rows = [[kind, *spread(of(kind, "p50_ms"), 1)[:1], *spread(of(kind, "p99_ms"), 1),
             f"{times[kind]:.1f}", sum(of(kind, "faults"))] for kind in KINDS]
    head = ["GET of 1 MiB", "median ms", "p99 ms: median", "90 %", "99 %", "most", "median / well", "failed"]
    markdown = f"""{table(head, rows)}

The bar is {WANTED} times the 99th percentile of when all is well: it was **{'held' if max(times.values()) <= WANTED else 'missed'}**.

Four nodes with two drives each in network namespaces on one machine, HAProxy in front, {CLIENTS} clients. {len(of('well', 'faults'))} windows of {WINDOW_S} s of each kind, in turns
of {BLOCK}; each gives one 99th percentile, and the columns are the spread of these. A node that is down was killed a second before. The slow drive has {throttles.SLOW_IOPS} reads
and {throttles.SLOW_IOPS} writes a second, by a control group. Longest stall of the machine: {max(one['stall_s'] for one in trials)} s."""
    return {"trials": trials, "markdown": markdown}
