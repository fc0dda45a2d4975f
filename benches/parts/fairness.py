"""One recipient's latency while another floods the server, with default settings and with fair scheduling off."""

import http.client
import json
import os
import subprocess
import sys
import time
from multiprocessing import get_context
from pathlib import Path
from selectors import EVENT_READ, DefaultSelector
from socket import create_connection
from typing import Any
from urllib.parse import urlsplit

from runner.context import Fault
from runner.results import table

SAYS = "a recipient's query latency beside a flood of another's queries (about a minute)"
SCRIPT = Path(__file__).resolve().parents[1] / "sharing" / "sharing.py"
FILES, CONNECTIONS, RATIO_TARGET = 1_000, 64, 2.0
QUERY = f"/_delta-sharing/v1/shares/bench/schemas/s/tables/t{FILES}/query"
# Between two queries of the quiet recipient. Other responses give way for 4% of the time, which covers only occasional queries.
PAUSE_S, OCCASIONAL_PAUSE_S = 0.01, 0.3


def run(context: Any) -> dict[str, Any] | None:
    if subprocess.run([sys.executable, "-c", "import boto3, pyarrow"], stderr=subprocess.DEVNULL).returncode:
        context.say("skipped: boto3 and pyarrow are not installed (`make venv`, and its Python)")
        return None
    server, path, binary = context.server(), context.home / "bench.share", str(context.options.binary.resolve())
    env = os.environ | {"XDG_CONFIG_HOME": str(context.home / "config")}
    server.start()
    make = ["make", "--endpoint", f"http://{server.address}", "--binary", binary, "--profile", str(path), "--files", str(FILES)]
    subprocess.run([sys.executable, str(SCRIPT), *make], env=env, check=True)

    def lakeport(*words: str) -> str:
        return subprocess.run([binary, *words], env=env, check=True, capture_output=True, text=True).stdout

    quiet = json.loads(path.read_text())["bearerToken"]
    loud = json.loads(lakeport("table", "share", "token", "create", "bench/bench", "--json"))["token"]
    seconds = 5 if context.options.quick else 15
    latencies(server.address, quiet, 1)
    results = [summary("alone", latencies(server.address, quiet, seconds))]
    for mode, pause_s in (("on", PAUSE_S), ("on", OCCASIONAL_PAUSE_S), ("off", PAUSE_S)):
        lakeport("admin", "config", "set", "bench", "delta_sharing.fair_scheduling", mode)
        flooding = get_context("fork").Process(target=flood, args=(server.address, loud))
        flooding.start()
        try:
            latencies(server.address, quiet, 1, pause_s)
            before = queries(server)
            measured = latencies(server.address, quiet, seconds, pause_s)
            if not flooding.is_alive():
                raise Fault("the flood ended early")
            case = f"flood, fair scheduling {mode}, pauses of {pause_s} s"
            results.append(summary(case, measured, (queries(server) - before - len(measured)) / seconds))
        finally:
            flooding.terminate()
            flooding.join()
    ratio = results[1]["p99_ms"] / results[0]["p99_ms"]
    rows = [[r["case"], r["queries"], f"{r['p50_ms']:.1f}", f"{r['p99_ms']:.1f}", f"{r['flood_per_s']:.0f}"] for r in results]
    markdown = f"""{table(["", "queries", "p50 ms", "p99 ms", "flood's queries/s"], rows)}

Target (a flood at most doubles the p99): {ratio:.2f} times, {"met" if ratio <= RATIO_TARGET else "**missed**"}.

Both query a table of {FILES:,} files from this machine: one on one connection, the other on {CONNECTIONS} without a pause."""
    return {"results": results, "p99_ratio": ratio, "met": {"p99": ratio <= RATIO_TARGET}, "markdown": markdown}


def summary(case: str, seconds: list[float], flood_per_s: float = 0) -> dict[str, Any]:
    ms = sorted(1_000 * value for value in seconds)
    return {"case": case, "queries": len(ms), "p50_ms": ms[len(ms) // 2], "p99_ms": ms[len(ms) * 99 // 100], "flood_per_s": flood_per_s}


def queries(server: Any) -> float:
    lines = server.metrics().splitlines()
    return sum(float(line.split()[-1]) for line in lines if line.startswith("lakeport_sharing_requests_total{") and '"query"' in line)


def latencies(address: str, token: str, seconds: float, pause_s: float = PAUSE_S) -> list[float]:
    connection, found, end = http.client.HTTPConnection(address), [], time.monotonic() + seconds
    while time.monotonic() < end:
        began = time.perf_counter()
        connection.request("POST", QUERY, b"{}", {"Authorization": f"Bearer {token}"})
        response = connection.getresponse()
        if response.read().count(b"\n") < FILES:
            raise Fault(f"a query of the quiet recipient returned {response.status} without all files")
        found.append(time.perf_counter() - began)
        time.sleep(pause_s)
    connection.close()
    return found


def flood(address: str, token: str) -> None:
    """Keeps one query open on each connection. It does not parse responses, so that the cores go to the server."""
    place, selector, buffer = urlsplit(f"//{address}"), DefaultSelector(), bytearray(1 << 20)
    request = f"POST {QUERY} HTTP/1.1\r\nHost: {address}\r\nAuthorization: Bearer {token}\r\nContent-Length: 2\r\n\r\n{{}}".encode()
    for _ in range(CONNECTIONS):
        connection = create_connection((place.hostname, place.port or 80))
        connection.sendall(request)
        selector.register(connection, EVENT_READ, (connection, bytearray()))
    while True:
        for key, _ in selector.select():
            connection, tail = key.data
            if not (n := connection.recv_into(buffer)):
                return
            tail[:] = (tail + buffer[max(0, n - 7):n])[-7:]
            if tail == b"\r\n0\r\n\r\n":
                connection.sendall(request)
