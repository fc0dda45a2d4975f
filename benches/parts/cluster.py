"""PUT and GET on four nodes, with and without a dead one, beside one node; commits of one index group and of many."""

import json
import shutil
import subprocess
import time

from runner.context import Fault, median
from runner.nodes import Nodes
from runner.results import short, table

SAYS = "PUT and GET on four nodes, on three of them, and on one node; commits of index groups (about 8 minutes)"
KIB, MIB = 1 << 10, 1 << 20
# Name, operation, size, keys, clients: what the part `s3` asks of one node.
ROWS = [("PUT 4 KiB", "put", 4 * KIB, 1000, 32), ("GET 4 KiB", "get", 4 * KIB, 1000, 32),
        ("PUT 4 KiB, 1 client", "put", 4 * KIB, 1000, 1), ("GET 4 KiB, 1 client", "get", 4 * KIB, 1000, 1),
        ("PUT 1 MiB", "put", MIB, 100, 8), ("GET 1 MiB", "get", MIB, 100, 8),
        ("PUT 64 MiB", "put", 64 * MIB, 4, 2), ("GET 64 MiB", "get", 64 * MIB, 4, 2),
        ("range 64 KiB of 64 MiB", "range", 64 * MIB, 4, 16)]
RANGE_BYTES = 64 * KIB
PUT_BYTES_MAX = 1_000_000_000
# Small enough for their record: a PUT is one commit, and a GET one linearizable read.
RECORD = {"size": 100, "keys": 50}
BUCKETS, CLIENTS = 24, 48
# A node that is down is known to be after five seconds.
KNOWN_DOWN_S = 7


def run(context):
    rounds = context.options.rounds or (1 if context.quick else 3)
    seconds, measured = (1 if context.quick else 4), {}
    for round_ in range(rounds):
        with context.own_store("one") as server:
            measure(context, "one node", server.address, [server.process.pid], seconds, measured)
        nodes = Nodes(context.options.binary, context.home / "four")
        context.stack.append(nodes)
        nodes.start()
        measure(context, "four nodes", nodes.addresses[0], nodes.pids(), seconds, measured)
        commits(context, nodes, seconds, measured)
        nodes.kill(3)
        time.sleep(KNOWN_DOWN_S)
        measure(context, "one of four is dead", nodes.addresses[0], nodes.pids(), seconds, measured)
        nodes.stop()
        shutil.rmtree(nodes.home)
        context.say(f"round {round_ + 1} of {rounds} is over")
    return report_of(rounds, seconds, measured)


def measure(context, who, address, pids, seconds, measured):
    context.load("bucket", address, pids)
    written = set()
    for name, operation, size, keys, clients in ROWS:
        common = {"size": size, "keys": keys, "prefix": f"{size}/", "clients": clients}
        if size not in written:
            context.load("put", address, pids, count=keys, seconds=600, **common)
            written.add(size)
        if operation == "put":
            common["count"] = PUT_BYTES_MAX // size
        if operation == "range":
            common["range_bytes"] = RANGE_BYTES
        report = context.load(operation, address, pids, seconds=seconds, **common)
        measured.setdefault((name, who), []).append(report)
        context.say(f"{name}, {who}: {report['operations_per_second']:,.0f}/s, {report['gb_per_second']:.3f} GB/s")


def commits(context, nodes, seconds, measured):
    """The same number of clients on one bucket, and on so many that all index groups have some."""
    for n in range(BUCKETS):
        context.load("bucket", nodes.addresses[0], [], bucket=bucket(n))
        context.load("put", nodes.addresses[0], [], bucket=bucket(n), clients=8, count=RECORD["keys"], seconds=600, **RECORD)
    for operation in ("put", "get"):
        for n in (1, BUCKETS):
            reports = together(context, nodes, operation, n, seconds)
            rate = sum(report["operations_per_second"] for report in reports)
            merged = {"operations_per_second": rate, "latency_us": {
                part: median([report["latency_us"][part] for report in reports]) for part in ("p50", "p99")}}
            measured.setdefault((operation, f"{n} buckets"), []).append(merged)
            context.say(f"{operation} of {RECORD['size']} bytes, {n} buckets: {rate:,.0f}/s")
    alone = context.load("get", nodes.addresses[0], [], bucket=bucket(0), clients=1, seconds=seconds, **RECORD)
    measured.setdefault(("get", "one client"), []).append(alone)


def bucket(n):
    return f"commits-{n}"


def together(context, nodes, operation, n_buckets, seconds):
    tool, running = context.options.tools / "bench-load", []
    for n in range(n_buckets):
        address = nodes.addresses[n % len(nodes.addresses)]
        common = ["--address", address, "--bucket", bucket(n), *(word for name, value in RECORD.items() for word in (f"--{name}", str(value)))]
        command = [tool, operation, *common, "--clients", str(CLIENTS // n_buckets), "--seconds", str(seconds)]
        running.append(command)
    running = [subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) for command in running]
    reports = [json.loads(process.communicate()[0]) for process in running]
    if any(report["faults"] for report in reports):
        raise Fault(f"{operation}: {next(report['told'] for report in reports if report['faults'])}")
    return reports


def report_of(rounds, seconds, measured):
    whos = ["one node", "four nodes", "one of four is dead"]
    rows, ratios = [], []
    for name, *_ in ROWS:
        for who in whos:
            reports = measured[(name, who)]
            of = lambda key: median([report[key] for report in reports])
            latency = lambda part: median([report["latency_us"][part] or 0 for report in reports]) / 1e3
            rows.append([f"{name}, {who}", short(of("operations_per_second")), short(of("gb_per_second")),
                         short(of("server_cpu_us_per_operation")), short(latency("p50")), short(latency("p99"))])
        ratio = lambda a, b: f"{median([x['operations_per_second'] / y['operations_per_second'] for x, y in zip(measured[(name, a)], measured[(name, b)])]):.2f}"
        ratios.append([name, ratio("four nodes", "one node"), ratio("one of four is dead", "four nodes")])
    groups = []
    for operation, says in (("put", "commits"), ("get", "linearizable reads")):
        for n in (1, BUCKETS):
            seen = measured[(operation, f"{n} buckets")]
            middle = lambda part: median([one["latency_us"][part] for one in seen]) / 1e3
            rate = median([one["operations_per_second"] for one in seen])
            groups.append([f"{says}, {'one bucket' if n == 1 else f'{n} buckets'}", CLIENTS, f"{rate:,.0f}", short(middle("p50")), short(middle("p99"))])
    alone = measured[("get", "one client")]
    groups.append(["linearizable reads, one bucket: what a read index takes", 1, f"{median([one['operations_per_second'] for one in alone]):,.0f}",
                   short(median([one["latency_us"]["p50"] for one in alone]) / 1e3), short(median([one["latency_us"]["p99"] for one in alone]) / 1e3)])
    markdown = f"""{table(["", "ops/s", "GB/s", "CPU µs/op of all nodes", "p50 ms", "p99 ms"], rows)}

{table(["operations/s", "four nodes / one node", "one dead / all four"], ratios)}

{table([f"records of {RECORD['size']} bytes, through all four nodes", "clients", "each second", "p50 ms", "p99 ms"], groups)}

All on one machine, so that four nodes have the cores that one has alone, and what they send each other is paid for twice: the ratio says what the cluster costs, not what
it gains. One node has 4 drives, four have 2 each; geometry 2+2 in both. The first table goes through one of the nodes. Between the nodes all is encrypted. Medians of
{rounds} rounds of {seconds} s."""
    flat = [{"name": name, "who": who, "rounds": reports} for (name, who), reports in measured.items()]
    return {"rounds": rounds, "seconds": seconds, "results": flat, "markdown": markdown}
