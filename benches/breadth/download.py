"""The CPU time that a partner's download costs the public HAProxy, beside what it costs the node."""

import contextlib
import json
import random
import subprocess
import time
from collections.abc import Iterator
from dataclasses import dataclass
from functools import partial

import pyarrow as pa
import requests
from deltalake import write_deltalake
from harness import processes
from harness.balancer import Authority, HttpsBalancer, TlsBalancer
from harness.store import Store, free_port
from runner.context import Context
from targets.figures import Figure, Report, alternate

N_FILES, FILE_MIB, PASSES, CONNECTIONS = 4, 60, 16, 4


@dataclass
class Site:
    node: Store
    passing: HttpsBalancer
    terminating: HttpsBalancer
    token: str


@contextlib.contextmanager
def start(context: Context) -> Iterator[Site]:
    home = context.home / "download"
    for name in "node", "passing", "terminating":
        (home / name).mkdir(parents=True)
    authority = Authority(home / "ca")
    authority.issue(home / "certs")
    public = ["--public-address", f"127.0.0.1:{free_port()}", "--public-certs-dir", str(home / "certs"), "--trusted-proxies", "127.0.0.1"]
    node = Store(home / "node", args=public)
    passing = HttpsBalancer(home / "passing", node, authority, ["--public"])
    options = ["--public", "--tls-name", "localhost", "--ca-file", str(authority.file)]
    terminating = TlsBalancer(home / "terminating", node, authority, options)
    with contextlib.closing(node), contextlib.closing(passing), contextlib.closing(terminating):
        node.start().s3().create_bucket(Bucket="data")
        source = random.Random(1)
        for _ in range(N_FILES):
            rows = pa.table({"value": [source.randbytes(1 << 16) for _ in range(16 * (2 if context.quick else FILE_MIB))]})
            write_deltalake("s3://data/t", rows, mode="append", storage_options=node.storage_options())
        node.cli("share", "create", "it/sales", "s", "t:delta:data:t")
        token = node.cli_json("share", "token", "create", "it/sales")[0]["profile"]["bearerToken"]
        yield Site(node, passing.start(), terminating.start(), token)


def download(site: Site, balancer: HttpsBalancer) -> Report:
    """Without `delta_sharing.endpoint`, file URLs name the balancer that the query came through."""
    ca, url = str(balancer.authority.file), f"{balancer.endpoint}/_delta-sharing/v1/shares/sales/schemas/s/tables/t/query"
    response = requests.post(url, json={}, headers={"Authorization": f"Bearer {site.token}"}, verify=ca, timeout=60)
    response.raise_for_status()
    files = [line["file"] for line in map(json.loads, response.text.splitlines()) if "file" in line] * PASSES
    command = ["curl", "--fail", "--fail-early", "--no-progress-meter", "--http1.1", "--cacert", ca]
    command += ["--parallel", "--parallel-max", str(CONNECTIONS)]
    command += [word for file in files for word in ("--output", "/dev/null", file["url"])]
    pids = {"node": site.node.process.pid, "balancer": balancer.process.pid}
    before, began = {name: processes.cpu_seconds(pid) for name, pid in pids.items()}, time.perf_counter()
    subprocess.run(command, check=True)
    seconds, gigabytes = time.perf_counter() - began, sum(file["size"] for file in files) / 1e9
    return {"rate": gigabytes / seconds} | {name: (processes.cpu_seconds(pid) - before[name]) / gigabytes for name, pid in pids.items()}


def measure(context: Context, site: Site) -> Iterator[Figure]:
    # This fills the node's cache.
    download(site, site.passing)
    rounds = alternate(context, partial(download, site, site.passing), partial(download, site, site.terminating))
    for n, (way, target) in enumerate([("TLS passed through", 0.4), ("TLS terminated", None)]):
        reports = [sides[n] for sides in rounds]
        yield Figure(f"{way}, CPU time, HAProxy ÷ node", [one["balancer"] / one["node"] for one in reports], at_most=target)
        for key, name in ("balancer", "HAProxy's CPU seconds per GB"), ("node", "the node's CPU seconds per GB"), ("rate", "GB/s"):
            yield Figure(f"{way}, {name}", [one[key] for one in reports])
