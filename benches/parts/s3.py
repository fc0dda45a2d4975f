"""PUT, GET and ranged GET over S3 on one node, beside a static nginx for GET."""

import shutil

from runner.context import Fault, median
from runner.results import short, table

SAYS = "PUT and GET of 4 KiB, 1 MiB and 64 MiB and ranges of 64 KiB, beside nginx (about 8 minutes)"
KIB, MIB = 1 << 10, 1 << 20
# size: (keys, clients of the throughput rows). Twice the cores already saturate them; small objects
# take more clients, since writers wait for a flush together.
SIZES = {4 * KIB: (2000, 64), MIB: (200, 8), 64 * MIB: (6, 4)}
RANGE = 64 * KIB
# A PUT ends early when it has written so much: on the drives it is twice that, and a fast disk takes it in seconds.
PUT_BYTES_MAX = 1_500_000_000
# What the disk below gives at all, around the page cache: it is one for all drives, and may be shared.
DISK = [("read 64 KiB", "disk-read", 64 * KIB, 16), ("read 1 MiB", "disk-read", MIB, 8),
        ("write 4 KiB and sync", "disk-write", 4 * KIB, 1), ("write 1 MiB and sync", "disk-write", MIB, 4)]
NO_SERVER = {"server_cpu_seconds_per_gb": 0, "server_cpu_us_per_operation": 0, "server_resident_bytes": 0}


def name_of(size):
    return f"{size // MIB} MiB" if size >= MIB else f"{size // KIB} KiB"


def rows_of(size, keys, clients):
    """(name, operation, options); those with nginx beside are the reads."""
    common = {"size": size, "keys": keys, "prefix": f"{size}/"}
    put = common | {"count": PUT_BYTES_MAX // size}
    yield f"PUT {name_of(size)}", "put", put | {"clients": clients}
    if size == MIB:
        yield f"PUT {name_of(size)} signed", "put", put | {"clients": clients, "signed_payload": "yes", "prefix": "signed/"}
    yield f"GET {name_of(size)}", "get", common | {"clients": clients}
    if size == 4 * KIB:
        yield f"PUT {name_of(size)}, 1 client", "put", put | {"clients": 1}
        yield f"GET {name_of(size)}, 1 client", "get", common | {"clients": 1}
    if size == 64 * MIB:
        yield f"range {name_of(RANGE)} of {name_of(size)}", "range", common | {"clients": 16, "range_bytes": RANGE}


def run(context):
    rounds = context.options.rounds or (1 if context.quick else 3)
    seconds = 1 if context.quick else 5
    nginx, measured = prepare_nginx(context), {}
    for round_ in range(rounds):
        for size in SIZES:
            with context.own_store("store") as server:
                fill(context, server, size, nginx if round_ == 0 else None)
                measure(context, server, nginx, size, seconds, round_, measured)
        measure_disk(context, seconds, round_, measured)
    return report_of(rounds, seconds, measured)


def fill(context, server, size, nginx):
    """The objects that are read, verified byte by byte; and once the same from nginx."""
    keys, _ = SIZES[size]
    context.say(f"{keys} objects of {name_of(size)}, written and verified byte by byte")
    same, pid = {"size": size, "keys": keys, "prefix": f"{size}/", "clients": 8, "seconds": 3600}, [server.process.pid]
    context.load("bucket", server.address, pid)
    context.load("put", server.address, pid, count=keys, **same)
    context.load("verify", server.address, pid, **same)
    if nginx:
        context.load("verify", nginx.address, nginx.pids(), anonymous="yes", **same)


def measure(context, server, nginx, size, seconds, round_, measured):
    for name, operation, options in rows_of(size, *SIZES[size]):
        both = [("lakeport", server.address, [server.process.pid], {})]
        if nginx and operation != "put":
            both.append(("nginx", nginx.address, nginx.pids(), {"anonymous": "yes"}))
        if round_ % 2:
            both.reverse()
        for who, address, pids, more in both:
            # Operations that begin within the window are counted, and the clock runs until the last has
            # ended. Big ones need no warm-up: all of them were read before.
            big = size > MIB and operation != "range"
            report = context.load(operation, address, pids, seconds=seconds * (2 if big else 1),
                                  warmup_seconds=0 if big else 0.5, **options, **more)
            measured.setdefault((name, who), []).append(report)
            context.say(f"round {round_ + 1}, {name}, {who}: {report['operations_per_second']:,.0f}/s, "
                        f"{report['gb_per_second']:.3f} GB/s, server {report['server_resident_bytes'] >> 20} MiB")


def measure_disk(context, seconds, round_, measured):
    folder = context.home / "disk"
    folder.mkdir()
    for name, operation, size, clients in DISK:
        report = context.load(operation, "none:0", [], directory=folder, size=size, clients=clients, seconds=seconds)
        measured.setdefault((name, "disk"), []).append(report | NO_SERVER)
        context.say(f"round {round_ + 1}, {name}, the disk alone: {report['operations_per_second']:,.0f}/s, {report['gb_per_second']:.3f} GB/s")
    # A file of 256 MiB for each client.
    shutil.rmtree(folder)


def prepare_nginx(context):
    if not shutil.which("nginx"):
        context.say("nginx is not installed: nothing beside")
        return None
    nginx = context.nginx()
    for size, (keys, _) in SIZES.items():
        context.tool("bench-load", "files", "--address", "none:0", "--size", size, "--keys", keys, "--prefix", f"{size}/", "--directory", nginx.root)
    nginx.start()
    return nginx


def report_of(rounds, seconds, measured):
    head = ["", "clients", "ops/s", "GB/s", "server CPU s/GB", "server CPU µs/op", "p50 ms", "p99 ms", "client CPU s/GB", "server MiB"]
    rows, results = [], []
    for (name, who), reports in measured.items():
        of = lambda key: median([r[key] for r in reports])
        latency = lambda part: median([r["latency_us"][part] or 0 for r in reports]) / 1e3
        if not all(r["operations"] for r in reports):
            raise Fault(f"{name}, {who}: nothing was done in {seconds} s")
        client = median([r["client_cpu_seconds"] / r["bytes"] * 1e9 for r in reports])
        result = {
            "name": name, "server": who, "clients": reports[0]["clients"],
            "operations_per_second": of("operations_per_second"), "gb_per_second": of("gb_per_second"),
            "server_cpu_seconds_per_gb": of("server_cpu_seconds_per_gb"), "server_cpu_us_per_operation": of("server_cpu_us_per_operation"),
            "client_cpu_seconds_per_gb": client, "p50_ms": latency("p50"), "p99_ms": latency("p99"),
            "server_resident_bytes": max(r["server_resident_bytes"] for r in reports), "rounds": reports,
        }
        results.append(result)
        rows.append([
            f"{name}, {who}", result["clients"], short(result['operations_per_second']), short(result["gb_per_second"]),
            short(result["server_cpu_seconds_per_gb"]), short(result["server_cpu_us_per_operation"]), short(result["p50_ms"]),
            short(result["p99_ms"]), short(client), result["server_resident_bytes"] >> 20])
    ratios = []
    for (name, who), reports in measured.items():
        if who == "nginx":
            pairs = list(zip(measured[(name, "lakeport")], reports))
            rate = median([a["operations_per_second"] / b["operations_per_second"] for a, b in pairs])
            cpu = median([a["server_cpu_us_per_operation"] / max(b["server_cpu_us_per_operation"], 1e-9) for a, b in pairs])
            ratios.append({"name": name, "rate_over_nginx": rate, "cpu_per_operation_over_nginx": cpu})
    beside = table(["lakeport / nginx", "operations/s", "server CPU per operation"],
                   [[r["name"], f"{r['rate_over_nginx']:.2f}", f"{r['cpu_per_operation_over_nginx']:.1f}"] for r in ratios])
    markdown = f"""{table(head, rows)}

{beside if ratios else 'nginx was not installed.'}

One node, 4 drives as folders on one disk (geometry 2+2), the load generator (`benches/load`: a thread and a socket for each client) on the same machine
and the same cores. Medians of {rounds} rounds of {seconds} s ({2 * seconds} s for 64 MiB), each size in each round on a new store; a PUT ends early after {PUT_BYTES_MAX / 1e9:.1f} GB.
The sides of a GET take turns within a round, and ratios are made within it. Lakeport reads
its drives around the page cache (O_DIRECT) and checks every block's hash; nginx sends the same bytes out of the page cache with `sendfile`, without a
signature to check. PUT is durable on 4 drives when it is answered, with an unsigned payload unless it says signed. CPU is user and system time out of
`/proc/PID/stat`. `disk` rows are the load generator's own reads and synced writes of files in the same folder, without a server."""
    return {"rounds": rounds, "seconds": seconds, "results": results, "beside_nginx": ratios, "markdown": markdown}
