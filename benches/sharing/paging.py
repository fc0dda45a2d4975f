#!/usr/bin/env python3
"""Measures a running server while several clients page through one table that `sharing.py make` wrote.

    paging.py --profile bench.share --pid PID --files 1000000 --clients 20

Start the server just before, so that its memory is that of an idle one. Each client is a process with one connection.
"""

import argparse
import http.client
import json
import multiprocessing
import statistics
import time
from pathlib import Path
from urllib.parse import urlsplit

from sharing import SCHEMA, SHARE, Process

# The end of a page that is kept, to find its last line.
TAIL_BYTES = 4_096


def read_pages(profile: dict[str, str], n_files: int, page_size: int) -> list[float]:
    """Seconds for each page."""
    url = urlsplit(profile["endpoint"])
    connect = http.client.HTTPSConnection if url.scheme == "https" else http.client.HTTPConnection
    connection, path = connect(url.netloc), f"{url.path}/shares/{SHARE}/schemas/{SCHEMA}/tables/t{n_files}/query"
    seconds: list[float] = []
    token, n_listed = None, 0
    while token or not seconds:
        began, tail = time.perf_counter(), b""
        body = json.dumps({"maxFiles": page_size, "pageToken": token})
        connection.request("POST", path, body, {"Authorization": f"Bearer {profile['bearerToken']}"})
        answer = connection.getresponse()
        if answer.status != 200:
            raise RuntimeError(f"{answer.status} {answer.read()!r}")
        while chunk := answer.read1(1 << 20):
            n_listed += chunk.count(b"\n")
            tail = (tail + chunk[-TAIL_BYTES:])[-TAIL_BYTES:]
        answer.close()
        # Protocol, metadata and endStreamAction.
        n_listed -= 3
        token = json.loads(tail.splitlines()[-1])["endStreamAction"].get("nextPageToken")
        seconds.append(time.perf_counter() - began)
    if n_listed != n_files:
        raise RuntimeError(f"{n_listed} files were listed, not {n_files}")
    return seconds


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--profile", type=Path, required=True)
    parser.add_argument("--pid", type=int, required=True, help="the server's process")
    parser.add_argument("--files", type=int, default=1_000_000)
    parser.add_argument("--clients", type=int, default=20)
    parser.add_argument("--page-size", type=int, default=10_000)
    options = parser.parse_args()
    server = Process(options.pid)
    server.reset_peak()
    idle, cpu, began = server.memory("VmRSS"), server.cpu(), time.perf_counter()
    with multiprocessing.get_context("fork").Pool(options.clients) as pool:
        work = json.loads(options.profile.read_text()), options.files, options.page_size
        clients = pool.starmap(read_pages, [work] * options.clients, chunksize=1)
    print(json.dumps({
        "files": options.files, "clients": options.clients, "page_size": options.page_size, "seconds": time.perf_counter() - began,
        "server_cpu_s": server.cpu() - cpu, "idle_bytes": idle, "peak_over_idle_bytes": server.memory("VmHWM") - idle,
        "first_page_s_max": max(pages[0] for pages in clients),
        "page_s_p50": statistics.median(page for pages in clients for page in pages),
    }))


if __name__ == "__main__":
    main()
