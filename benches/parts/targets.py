"""The targets for shared reads, restricted tables and a cluster's fixed costs. The sections are in `benches/targets/`."""

from contextlib import nullcontext
from functools import partial
from typing import Any

import duckdb
from runner import peers
from runner.context import Context
from targets import cluster, reads, restricted, sections

SAYS = "shared reads, seeks and PUTs beside MinIO, restricted tables beside DuckDB, idle CPU and competing commits (about 9 minutes)"
PLAIN, TLS = partial(cluster.start, tls=False), partial(cluster.start, tls=True)
SECTIONS: dict[str, sections.Section] = {
    "disk": (nullcontext, reads.disk),
    "read": (PLAIN, reads.read),
    "seek": (PLAIN, reads.seek),
    "idle": (PLAIN, cluster.idle),
    "commits": (PLAIN, cluster.commits),
    "columns": (restricted.start, restricted.columns),
    "filter": (restricted.start, restricted.row_filter),
    "tenants": (restricted.start, restricted.tenants),
    "read-tls": (TLS, reads.read),
    "put": (TLS, cluster.put),
    "speedtest": (TLS, reads.speedtest),
    "large": (partial(PLAIN, block_cache="64MiB"), reads.large),
}


def run(context: Context) -> dict[str, Any] | None:
    if reason := peers.unavailable():
        context.say(f"skipped: {reason}")
        return None
    return sections.run(context, SECTIONS) | {"minio": peers.minio_version(), "duckdb": duckdb.__version__}
