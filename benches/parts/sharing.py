"""Delta Sharing queries: makes the tables, starts anew, and asks (`benches/sharing/sharing.py`)."""

import json
import os
import subprocess
import sys
from pathlib import Path

from runner.context import Fault
from runner.results import short, table

SAYS = "sharing queries on tables of 1, 1,000, 100,000 and 1,000,000 files (about 6 minutes)"
SCRIPT = Path(__file__).resolve().parents[1] / "sharing" / "sharing.py"
FILES_TARGET, FIRST_LINE_TARGET_MS, MEMORY_TARGET = 100_000, 10.0, 150_000_000


def run(context):
    if subprocess.run([sys.executable, "-c", "import boto3, pyarrow"], stderr=subprocess.DEVNULL).returncode:
        context.say("skipped: boto3 and pyarrow are not there (`make venv`, and its Python)")
        return None
    files = "1,1000,20000" if context.quick else "1,1000,100000,1000000"
    server, profile, out = context.server(), context.home / "bench.share", context.home / "sharing.json"
    server.start()
    call(context, "make", "--endpoint", f"http://{server.address}", "--binary", context.options.binary.resolve(), "--profile", profile, "--files", files)
    context.say("started anew, so that idle is idle")
    server.stop()
    server.start()
    call(context, "run", "--profile", profile, "--pid", server.process.pid, "--json", out, "--files", files)
    return report_of(json.loads(out.read_text()))


def call(context, *args):
    env = os.environ | {"XDG_CONFIG_HOME": str(context.home / "config")}
    done = subprocess.run([sys.executable, SCRIPT, *map(str, args)], env=env)
    if done.returncode:
        raise Fault(f"sharing.py {args[0]} ended with {done.returncode}")


def report_of(report):
    mib = lambda n: "" if n is None else f"{n / 1e6:.0f}"
    rows = [[f"{r['files']:,} files, {r['format']}", r["queries"], f"{r['first_line_ms_p50']:.1f}", f"{r['first_line_ms_p99']:.1f}",
             f"{r['cold_first_line_ms']:.0f}", short(r["total_s_p50"]), f"{r['files_per_s_p50']:,.0f}",
             short(r["server_cpu_s_per_query"]), mib(r.get("peak_over_idle_bytes"))] for r in report["results"]]
    met = {}
    for r in report["results"]:
        if r["files"] == 1_000:
            met[f"first line of 1,000 files, {r['format']}"] = r["first_line_ms_p50"] <= FIRST_LINE_TARGET_MS
        if r["files"] == 1_000_000:
            met[f"files/s of 1,000,000 files, {r['format']}"] = r["files_per_s_p50"] > FILES_TARGET
            met[f"memory of 1,000,000 files, {r['format']}"] = r.get("peak_over_idle_bytes", 0) < MEMORY_TARGET
    verdict = "; ".join(f"{name}: {'met' if good else '**missed**'}" for name, good in met.items())
    report["met"] = met
    report["markdown"] = f"""{table(["", "queries", "first line p50 ms", "p99 ms", "cold ms", "total s", "files/s", "server CPU s each", "peak MB over idle"], rows)}

Targets (a warm table of 1,000 files within {FIRST_LINE_TARGET_MS:.0f} ms to the first line, above {FILES_TARGET:,} files/s and less than {MEMORY_TARGET / 1e6:.0f} MB above idle for a
million files): {verdict or 'not measured in this run'}.

One client, `http.client` of Python on the same machine, one connection; the tables are logs without data files, read over S3 by the sharing door itself."""
    return report
