"""A namespace that fills up: tables made, loaded while there are 10,000, listed when there are 100,000."""

from runner.context import Fault, median
from runner.results import short, table

TARGET_MS = 20.0
NAMESPACE = "many"
CLIENTS = 64
# Requests of eight clients together: some ten percent of what one core can do.
LOADS = {"rate": 500, "clients": 8}
FILL_LIMIT_S, LIMIT_S = 1800, 300
PAGED, WHOLE = "pages of 1,000", "one answer"


def run(context):
    few, many = (200, 1_000) if context.quick else (10_000, 100_000)
    rounds = context.options.rounds or (1 if context.quick else 3)
    seconds = 0.5 if context.quick else 4
    fills, loads, lists = [], {}, {PAGED: [], WHOLE: []}
    with context.own_store("tables") as server:
        def load(operation, limit_s=LIMIT_S, **named):
            pids = [server.process.pid]
            return context.load(f"catalog {operation}", server.address, pids, namespace=NAMESPACE, limit_s=limit_s, **named)

        def measure(name, **named):
            report = load("load", seconds=seconds, **named)
            loads.setdefault(name, []).append(report)
            context.say(f"{name}: {report['operations_per_second']:,.0f}/s, p99 {(report['latency_us']['p99'] or 0) / 1e3:.1f} ms")

        load("namespace")
        fills.append(load("create", FILL_LIMIT_S, tables=few, clients=CLIENTS))
        for _ in range(rounds):
            measure(f"{few:,} tables", tables=few, **LOADS)
            measure(f"{few:,} tables, `If-None-Match`", tables=few, known="yes", **LOADS)
            measure(f"{few:,} tables, as fast as it goes", tables=few, clients=16)
        for _ in range(rounds):
            server.stop()
            server.start()
            measure(f"{few:,} tables, just after a start", tables=few, **LOADS)
        fills.append(load("create", FILL_LIMIT_S, first=few, tables=many - few, clients=CLIENTS))
        for _ in range(rounds):
            for name, page in ((PAGED, 1_000), (WHOLE, 0)):
                listed = load("list", page=page)
                if listed["tables"] != many:
                    raise Fault(f"the list has {listed['tables']} tables of {many}")
                lists[name].append(listed)
                context.say(f"listed in {name}: {listed['seconds']:.2f} s")
            measure(f"{many:,} tables", tables=many, **LOADS)
    return report_of(few, many, rounds, seconds, fills, loads, lists)


def report_of(few, many, rounds, seconds, fills, loads, lists):
    load_rows = []
    for name, reports in loads.items():
        of = lambda key: median([report[key] or 0 for report in reports])
        latency = lambda part: median([report["latency_us"][part] or 0 for report in reports]) / 1e3
        load_rows.append([name, f"{of('operations_per_second'):,.0f}", short(of("server_cpu_us_per_operation")), short(latency("p50")),
                          short(latency("p99")), short(latency("max"))])
    p99 = median([report["latency_us"]["p99"] or 0 for report in loads[f"{few:,} tables"]]) / 1e3
    met = {f"p99 of a load at {few:,} tables": p99 <= TARGET_MS}
    list_rows = []
    for name, reports in lists.items():
        of = lambda key: median([report[key] for report in reports])
        page = lambda part: median([report["page_latency_us"][part] for report in reports]) / 1e3
        list_rows.append([name, f"{of('seconds'):.2f}", f"{of('tables_per_second'):,.0f}", short(page("p50")), short(page("p99")),
                          short(of("server_cpu_seconds")), f"{of('bytes') / 1e6:.1f}"])
    fill_rows = [[f"{f['tables']:,} tables, {f['clients']} clients", f"{f['operations_per_second']:,.0f}", short(f["server_cpu_us_per_operation"]),
                  short(f["latency_us"]["p50"] / 1e3), short(f["latency_us"]["p99"] / 1e3),
                  f"{f['server_resident_bytes_before'] >> 20} to {f['server_resident_bytes'] >> 20}"] for f in fills]
    markdown = f"""{table(["a table loaded", "each second", "server CPU µs each", "p50 ms", "p99 ms", "longest ms"], load_rows)}

Target: p99 within {TARGET_MS:.0f} ms at {few:,} tables: {'met' if all(met.values()) else '**missed**'} ({p99:.1f} ms).

{table([f"{many:,} tables of one namespace listed in", "s", "tables/s", "answer p50 ms", "p99 ms", "server CPU s", "MB"], list_rows)}

{table(["made", "each second", "server CPU µs each", "p50 ms", "p99 ms", "server MiB"], fill_rows)}

Loads come {LOADS['rate']} a second, by {LOADS['clients']} clients, whether or not the one before was answered, each for any of the tables. After a
start all metadata files are read from the store. The tables are new and have four columns. Medians of {rounds} rounds (loads: of {seconds} s)."""
    return {"few": few, "many": many, "rounds": rounds, "seconds": seconds, "met": met, "loads": loads, "lists": lists, "fills": fills, "markdown": markdown}
