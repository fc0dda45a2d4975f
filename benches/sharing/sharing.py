#!/usr/bin/env python3
"""Measures sharing queries of a running server, over HTTP, on tables of 1 to 1,000,000 files.

    sharing.py make --endpoint http://127.0.0.1:9000 --binary lakeport --profile bench.share
    (start the server anew, so that "idle" is idle)
    sharing.py run --profile bench.share --pid PID --json results.json

`make` writes logs without data files (see `tables.py`), shares them and keeps a profile. `run` asks
for each table as a client would, on a connection that is kept, and reports for each format: time to
the first line, total time, files per second, the server's CPU seconds, and how far the process grew
above what it had before the first query (`VmHWM`, which is reset before each query through
`/proc/PID/clear_refs`). The client takes part of the machine: with two cores its share counts.
"""

import argparse
import http.client
import json
import os
import statistics
import subprocess
import sys
import time
from pathlib import Path
from urllib.parse import urlsplit

from harness import processes

SIZES = (1, 1_000, 100_000, 1_000_000)
FORMATS = {"parquet": {}, "delta": {"delta-sharing-capabilities": "responseformat=delta"}}
SHARE, SCHEMA, BUCKET = "bench", "s", "sharing-bench"
# Queries of each table: small ones often, for percentiles.
ROUNDS = {1: 200, 1_000: 200, 100_000: 10, 1_000_000: 6}


def make(options):
    import boto3
    from botocore.config import Config

    import tables

    s3 = boto3.client("s3", endpoint_url=options.endpoint, aws_access_key_id=options.access_key,
                      aws_secret_access_key=options.secret_key, region_name="us-east-1",
                      config=Config(s3={"addressing_style": "path"}))
    s3.create_bucket(Bucket=BUCKET)
    for n in options.files:
        print(f"writing the log of {n:,} files", file=sys.stderr)
        tables.upload(s3, BUCKET, f"t{n}", n)

    def lakeport(*words):
        done = subprocess.run([options.binary, *words], capture_output=True, text=True)
        if done.returncode:
            sys.exit(f"lakeport {' '.join(words)}: {done.stdout}{done.stderr}")
        return done.stdout

    lakeport("alias", "set", "bench", options.endpoint, options.access_key, options.secret_key)
    first, *more = [f"t{n}:delta:{BUCKET}:t{n}" for n in options.files]
    lakeport("table", "share", "create", f"bench/{SHARE}", SCHEMA, first)
    for spec in more:
        lakeport("table", "share", "update", f"bench/{SHARE}", "--add", f"{SCHEMA}:{spec}")
    token = json.loads(lakeport("table", "share", "token", "create", f"bench/{SHARE}", "--json"))
    options.profile.write_text(json.dumps(token["profile"]))


class Process:
    """A server on this machine, by its id; without one nothing is measured of it."""

    def __init__(self, pid):
        self.pid = pid

    def memory(self, name):
        return None if self.pid is None else processes.memory_bytes(self.pid, name)

    def reset_peak(self):
        if self.pid is not None:
            processes.reset_peak(self.pid)

    def cpu(self):
        return 0.0 if self.pid is None else processes.cpu_seconds(self.pid)


def ask(connection, profile, base, schema, table, headers):
    """One query: seconds to the first line, seconds in all, lines, bytes."""
    began = time.perf_counter()
    connection.request("POST", f"{base}/shares/{SHARE}/schemas/{schema}/tables/{table}/query", body="{}", headers={
        "Authorization": f"Bearer {profile['bearerToken']}", "Content-Type": "application/json", **headers})
    answer = connection.getresponse()
    chunk = answer.read1(1 << 16)
    if answer.status != 200:
        sys.exit(f"{table}: {answer.status} {chunk + answer.read()}")
    first, lines, size = None, 0, 0
    while chunk:
        lines += chunk.count(b"\n")
        size += len(chunk)
        if first is None and lines:
            first = time.perf_counter() - began
        chunk = answer.read1(1 << 20)
    return first, time.perf_counter() - began, lines, size


def percentile(values, share):
    return sorted(values)[min(len(values) - 1, round(share * (len(values) - 1)))]


def run(options):
    profile = json.loads(options.profile.read_text())
    url = urlsplit(profile["endpoint"])
    connect = http.client.HTTPSConnection if url.scheme == "https" else http.client.HTTPConnection
    server = Process(options.pid)
    idle = server.memory("VmRSS")
    results = []
    for n in options.files:
        for name in options.formats:
            connection = connect(url.hostname, url.port)
            server.reset_peak()
            before, cpu, rounds = server.memory("VmRSS"), server.cpu(), []
            peaks = []
            for _ in range(ROUNDS.get(n, 6)):
                server.reset_peak()
                rounds.append(ask(connection, profile, url.path, options.schema, f"t{n}", FORMATS[name]))
                peaks.append(server.memory("VmHWM"))
                if rounds[-1][2] != n + 2:
                    sys.exit(f"{n + 2} lines were due, {rounds[-1][2]} came")
            cpu = server.cpu() - cpu
            connection.close()
            cold, warm = rounds[0], rounds[1:]
            firsts, totals = [r[0] for r in warm], [r[1] for r in warm]
            result = {
                "files": n, "format": name, "queries": len(rounds), "bytes": cold[3],
                "cold_first_line_ms": cold[0] * 1e3, "cold_total_s": cold[1],
                "first_line_ms_p50": statistics.median(firsts) * 1e3, "first_line_ms_p99": percentile(firsts, 0.99) * 1e3,
                "total_s_p50": statistics.median(totals), "total_s_max": max(totals),
                "files_per_s_p50": n / statistics.median(totals), "server_cpu_s_per_query": cpu / len(rounds),
            }
            if idle is not None:
                result |= {"idle_bytes": idle, "before_bytes": before, "peak_bytes": peaks,
                           "peak_over_idle_bytes": max(peaks) - idle}
            results.append(result)
            grown = "" if idle is None else f" peak +{(max(peaks) - idle) / 2**20:.0f} MiB over {idle / 2**20:.0f}"
            print(f"{n:>9,} files {name:7}: first line {result['first_line_ms_p50']:.1f} ms (p99 "
                  f"{result['first_line_ms_p99']:.1f}, cold {result['cold_first_line_ms']:.1f}), total "
                  f"{result['total_s_p50']:.3f} s, {result['files_per_s_p50']:,.0f} files/s, CPU "
                  f"{result['server_cpu_s_per_query']:.3f} s{grown}", file=sys.stderr)
    report = {"what": "Delta Sharing queries over HTTP; logs without data files", "cores": os.cpu_count(),
              "client": "Python http.client on the same machine, one connection", "results": results}
    text = json.dumps(report, indent=1)
    if options.json == "-":
        print(text)
    elif options.json:
        Path(options.json).write_text(text + "\n")


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    commands = parser.add_subparsers(required=True)
    sizes = lambda text: [int(n) for n in text.split(",")]
    for name, work in (("make", make), ("run", run)):
        command = commands.add_parser(name)
        command.set_defaults(work=work)
        command.add_argument("--profile", type=Path, required=True)
        command.add_argument("--files", type=sizes, default=list(SIZES), help="numbers of files, with commas")
    maker, runner = (commands.choices[name] for name in ("make", "run"))
    maker.add_argument("--endpoint", default="http://127.0.0.1:9000")
    maker.add_argument("--binary", default="lakeport", help="the command line, for the share and its token")
    maker.add_argument("--access-key", default="minioadmin")
    maker.add_argument("--secret-key", default="minioadmin")
    runner.add_argument("--pid", type=int, help="the server's process, for memory and CPU")
    runner.add_argument("--formats", type=lambda text: text.split(","), default=list(FORMATS))
    runner.add_argument("--schema", default=SCHEMA, help="where the tables are; `make` makes them in the default one")
    runner.add_argument("--json", help="where the results go; - is the standard output")
    options = parser.parse_args()
    options.work(options)


if __name__ == "__main__":
    main()
