"""A query to an Iceberg table of 100,000 files through Delta Sharing, beside one to a Delta table of as many."""

import json
import os
import subprocess
import sys
from pathlib import Path

from runner.context import Fault, median
from runner.results import short, table

HERE = Path(__file__).resolve().parent
WRITER, SHARING = HERE / "writer.py", HERE.parent / "sharing" / "sharing.py"
# The schemas of the share in which both are.
SCHEMAS = {"Iceberg": "iceberg", "Delta": "s"}
LIMIT_S = 900


def run(context):
    n_files = 20_000 if context.quick else 100_000
    rounds = context.options.rounds or (1 if context.quick else 3)
    profile, out = context.home / "catalog.share", context.home / "catalog-share.json"
    measured = {name: [] for name in SCHEMAS}
    with context.own_store("share") as server:
        endpoint = f"http://{server.address}"
        script(context, SHARING, "make", "--endpoint", endpoint, "--binary", context.options.binary.resolve(), "--profile", profile, "--files", n_files)
        context.load("catalog namespace", server.address, [server.process.pid], namespace="n", limit_s=LIMIT_S)
        context.say(f"PyIceberg writes the manifests of {n_files:,} files")
        script(context, WRITER, "named", "--endpoint", endpoint, "--table", f"t{n_files}", "--files", n_files)
        spec = f"{SCHEMAS['Iceberg']}:t{n_files}:uniform:bench:n:t{n_files}"
        command(context, [context.options.binary, "table", "share", "update", "bench/bench", "--add", spec])
        for round_ in range(rounds):
            # Who comes second finds the machine as the first has left it.
            for name in sorted(SCHEMAS, reverse=round_ % 2 == 1):
                server.stop()
                server.start()
                script(context, SHARING, "run", "--profile", profile, "--pid", server.process.pid, "--json", out, "--files", n_files,
                       "--formats", "parquet", "--schema", SCHEMAS[name])
                measured[name] += json.loads(out.read_text())["results"]
    return report_of(n_files, rounds, measured)


def script(context, path, *args):
    return command(context, [sys.executable, path, *args])


def command(context, words, quiet=False):
    """Runs a program to its end; unless `quiet`, its messages go to our standard error."""
    env = os.environ | {"XDG_CONFIG_HOME": str(context.home / "config")}
    done = subprocess.run([str(word) for word in words], env=env, stdout=subprocess.PIPE, stderr=subprocess.PIPE if quiet else None,
                          text=True, timeout=LIMIT_S)
    if done.returncode:
        raise Fault(f"{' '.join(map(str, words[:4]))} ended with {done.returncode}: {(done.stderr or done.stdout)[-300:]}")
    return done.stdout


def report_of(n_files, rounds, measured):
    rows = []
    for name, results in measured.items():
        of = lambda key: median([result[key] for result in results])
        rows.append([f"{name}, {n_files:,} files", f"{of('cold_first_line_ms'):.0f}", short(of("cold_total_s")), f"{of('first_line_ms_p50'):.1f}",
                     short(of("total_s_p50")), f"{of('files_per_s_p50'):,.0f}", short(of("server_cpu_s_per_query")),
                     f"{max(result.get('peak_over_idle_bytes', 0) for result in results) / 1e6:.0f}"])
    pairs = list(zip(*measured.values()))
    ratio = lambda key: f"{median([iceberg[key] / delta[key] for iceberg, delta in pairs]):.2f}"
    markdown = f"""{table(["a query of all files", "cold: first line ms", "all s", "warm: first line ms", "all s", "files/s", "server CPU s each", "peak MB over idle"], rows)}

Iceberg takes {ratio('cold_total_s')} times as long as Delta when it is cold, and {ratio('total_s_p50')} times when it is warm. Cold is the first query after a start of the
server, warm the median of those behind it. One client, on one connection; only one data file of each commit exists, for its footer. The manifests are
PyIceberg's, of 10,000 files each. Medians of {rounds} rounds."""
    return {"files": n_files, "rounds": rounds, "results": measured, "markdown": markdown}
