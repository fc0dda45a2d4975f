"""Commits to one table and to many, on one node and on four."""

import shutil

from runner.context import median
from runner.nodes import Nodes
from runner.results import short, table

TARGET = 200
NAMESPACE = "commits"
# What is done, by which operation of the load generator, tables, clients, snapshots that each table has.
ROWS = [("appends to one table, 1 client", "append", 1, 1, 100),
        ("appends to one table, 16 clients", "append", 1, 16, 100),
        ("properties of one table, 16 clients", "property", 1, 16, 1),
        ("appends to 64 tables of 10 snapshots, 64 clients", "append", 64, 64, 10),
        ("appends to 64 tables of 100 snapshots, 64 clients", "append", 64, 64, 100)]
MANY = [name for name, _, n_tables, *_ in ROWS if n_tables > 1]
# A commit writes a metadata file, so it can't be faster than a PUT. This is the size of one of 10 snapshots.
PUT, PUT_BYTES, PUT_KEYS = "PUT of 8 KiB, 64 clients", 8 << 10, 1000
WHOS = ["one node", "four nodes"]
# More than any load below takes, were each of its requests to wait for an election.
LIMIT_S = 300


def run(context):
    rounds = context.options.rounds or (1 if context.quick else 3)
    seconds, measured = (0.5 if context.quick else 4), {}
    for round_ in range(rounds):
        with context.own_store("commits-one") as server:
            measure(context, "one node", [server.address], [server.process.pid], seconds, measured)
        nodes = Nodes(context.options.binary, context.home / "commits-four")
        context.stack.append(nodes)
        nodes.start()
        measure(context, "four nodes", nodes.addresses, nodes.pids(), seconds, measured)
        nodes.stop()
        shutil.rmtree(nodes.home)
        context.say(f"round {round_ + 1} of {rounds} is over")
    return report_of(rounds, seconds, measured)


def measure(context, who, addresses, pids, seconds, measured):
    """Clients are spread over the nodes; each keeps to its own."""
    common = {"namespace": NAMESPACE, "limit_s": LIMIT_S}
    load = lambda operation, **named: context.load(f"catalog {operation}", ",".join(addresses), pids, **common, **named)
    load("namespace")
    n_made = sum(n_tables for _, _, n_tables, *_ in ROWS)
    load("create", tables=n_made, clients=min(n_made, 64))
    first = 0
    for name, operation, n_tables, clients, snapshots in ROWS:
        report = load(operation, first=first, tables=n_tables, clients=clients, snapshots=snapshots, seconds=seconds)
        first += n_tables
        note(context, name, who, report, measured)
    context.load("bucket", addresses[0], pids)
    put = {"size": PUT_BYTES, "keys": PUT_KEYS, "clients": 64, "seconds": seconds, "limit_s": LIMIT_S}
    note(context, PUT, who, context.load("put", addresses[0], pids, **put), measured)


def note(context, name, who, report, measured):
    measured.setdefault((name, who), []).append(report)
    context.say(f"{name}, {who}: {report['operations_per_second']:,.0f}/s")


def report_of(rounds, seconds, measured):
    rows, ratios = [], []
    names = [name for name, *_ in ROWS] + [PUT]
    for name in names:
        for who in WHOS:
            reports = measured[(name, who)]
            of = lambda key: median([report[key] or 0 for report in reports])
            latency = lambda part: median([report["latency_us"][part] or 0 for report in reports]) / 1e3
            refused = median([report.get("conflicts", 0) / max(report["operations"], 1) for report in reports])
            rows.append([f"{name}, {who}", f"{of('operations_per_second'):,.0f}", short(of("server_cpu_us_per_operation")),
                         short(latency("p50")), short(latency("p99")), short(refused)])
        rate = lambda name, who: [report["operations_per_second"] for report in measured[(name, who)]]
        ratio = lambda over, under: f"{median([a / b if b else 0 for a, b in zip(over, under)]):.2f}"
        one, four, put = rate(name, WHOS[0]), rate(name, WHOS[1]), rate(PUT, WHOS[0])
        ratios.append([name, ratio(four, one), ratio(one, put)])
    met = {f"{name}, one node": median([r["operations_per_second"] for r in measured[(name, WHOS[0])]]) > TARGET for name in MANY}
    verdict = "; ".join(f"{name}: {'met' if good else '**missed**'}" for name, good in met.items())
    markdown = f"""{table(["commits", "each second", "CPU µs each, all nodes", "p50 ms", "p99 ms", "refused for each made"], rows)}

Target above {TARGET} commits/s to many tables: {verdict}.

{table(["each second", "four nodes / one node", "to a PUT on one node"], ratios)}

An append adds a snapshot to the one that its client knows, moves `main` to it and takes the oldest one out, so that tables stay as they are: the one table
has 100 snapshots. Where several clients append to it, all but the first are refused, look again and make their commit anew; its time is that until it is
made. Every commit writes a metadata file, in which a snapshot takes half a kilobyte; manifests and data files are not written. Four nodes share the
machine that one has alone. Medians of {rounds} rounds of {seconds} s."""
    flat = [{"name": name, "who": who, "rounds": reports} for (name, who), reports in measured.items()]
    return {"rounds": rounds, "seconds": seconds, "met": met, "results": flat, "markdown": markdown}
