"""What the audit log costs a GET: the same server with `audit.enabled` on and off, in alternating rounds."""

import json
import math
import os
import statistics
import subprocess
import urllib.request
from typing import Any
from urllib.parse import urlsplit

import pyarrow as pa
from deltalake import write_deltalake
from runner.context import Context, Fault, Server, median
from runner.results import short, table

SAYS = "GETs of shared files and of plain objects with the audit log on and off (about 8 minutes)"
ROOT = "minioadmin"
TARGET_PERCENT = 5.0
# Small files are the worst case: the cost is per request.
SIZES = {"4 KiB": 4 << 10, "1 MiB": 1 << 20}


def cli(context: Context, *args: str) -> list[dict[str, Any]]:
    env = os.environ | {"XDG_CONFIG_HOME": str(context.home / "config")}
    done = subprocess.run([context.options.binary, *args, "--json"], env=env, capture_output=True, text=True)
    if done.returncode:
        raise Fault(f"{' '.join(args)}: {done.stderr}")
    return [json.loads(line) for line in done.stdout.splitlines()]


def shared_file(context: Context, server: Server, size: int) -> dict[str, Any]:
    """Shares a table of one file of about this size, and returns the load generator's arguments for its URL."""
    name = f"t{size}"
    options = {"AWS_ACCESS_KEY_ID": ROOT, "AWS_SECRET_ACCESS_KEY": ROOT, "AWS_REGION": "us-east-1",
               "AWS_ENDPOINT_URL": f"http://{server.address}", "AWS_ALLOW_HTTP": "true"}
    write_deltalake(f"s3://bench/{name}", pa.table({"noise": [os.urandom(size)]}), storage_options=options)
    cli(context, "table", "share", "create", f"it/{name}", "s", f"t:delta:bench:{name}")
    profile = cli(context, "table", "share", "token", "create", f"it/{name}")[0]["profile"]
    query = urllib.request.Request(f"{profile['endpoint']}/shares/{name}/schemas/s/tables/t/query", b"{}",
                                   {"Authorization": f"Bearer {profile['bearerToken']}"})
    with urllib.request.urlopen(query, timeout=60) as response:
        file = json.loads(response.read().splitlines()[2])["file"]
    url = urlsplit(file["url"])
    return {"target": f"{url.path}?{url.query}", "size": file["size"], "anonymous": "yes"}


def recorded(context: Context) -> tuple[int, int]:
    """Records stored and dropped."""
    node = cli(context, "admin", "audit", "status", "it")[0]["nodes"][0]
    return node["records"], node["sinks"][0]["dropped"]


def measure(context: Context, server: Server, load: dict[str, Any], state: str, seconds: int) -> dict[str, float]:
    cli(context, "admin", "config", "set", "it", "audit.enabled", state)
    before, cpu = recorded(context)[0], server.cpu_seconds()
    report = context.load("get", server.address, [server.process.pid], seconds=seconds, clients=16, **load)
    # The status waits until the queue is written, so the CPU time includes that.
    stored, dropped = recorded(context)
    cpu = server.cpu_seconds() - cpu
    expected = report["operations"] if state == "on" and "target" in load else 0
    if dropped or stored - before != expected:
        raise Fault(f"{stored - before} records and {dropped} dropped, expected {expected} and none")
    return {"per_second": report["operations_per_second"], "cpu_us": cpu / report["operations"] * 1e6}


def run(context: Context) -> dict[str, Any]:
    rounds, seconds = context.options.rounds or (4 if context.quick else 60), 1
    server = context.server()
    server.start()
    cli(context, "alias", "set", "it", f"http://{server.address}", ROOT, ROOT)
    context.load("bucket", server.address, [server.process.pid])
    plain = {"size": 4 << 10, "keys": 100}
    context.load("put", server.address, [server.process.pid], count=100, **plain)
    loads = {f"shared file of {name}": shared_file(context, server, size) for name, size in SIZES.items()}
    loads["plain object of 4 KiB (not recorded)"] = plain
    rows: list[list[str]] = []
    results: list[dict[str, Any]] = []
    for name, load in loads.items():
        measure(context, server, load, "on", 1)
        # Each pair has the other order than the one before, so that drift cancels out.
        orders = [("on", "off") if n % 2 else ("off", "on") for n in range(rounds)]
        pairs = [{state: measure(context, server, load, state, seconds) for state in order} for order in orders]
        logs = [math.log(pair["on"]["per_second"] / pair["off"]["per_second"]) for pair in pairs]
        loss, error = 100 * (1 - math.exp(statistics.mean(logs))), 100 * 2 * statistics.stdev(logs) / math.sqrt(rounds)
        medians = [short(median([pair[state][what] for pair in pairs])) for what in ("per_second", "cpu_us") for state in ("off", "on")]
        rows.append([name, *medians, f"{loss:.1f} ± {error:.1f} %"])
        results.append({"load": name, "pairs": pairs, "overhead_percent": loss, "error_percent": error})
        context.say(f"{name}: {loss:.1f} ± {error:.1f} %")
    met = all(result["overhead_percent"] <= TARGET_PERCENT for result in results)
    head = ["", "GET/s off", "GET/s on", "CPU µs off", "CPU µs on", "throughput lost"]
    markdown = f"""Target, at most {TARGET_PERCENT:.0f} % of GET throughput: {"met" if met else "**missed**"}.

{table(head, rows)}

{rounds} pairs of {seconds} s, 16 clients on the same machine.
The loss is the geometric mean of the pairs, with its 95 % confidence interval.
Every recorded GET was found in the log, and none was dropped."""
    return {"results": results, "met": met, "markdown": markdown}
