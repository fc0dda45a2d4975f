"""Small requests, full listings, competing writers, first reads, idle CPU and failover, beside an older binary on the same machine."""

import contextlib
import os
import shutil
from collections.abc import Iterator
from functools import partial
from typing import Any

from catalog import appends
from runner import counts, results, usage
from runner.context import Context, Server
from targets import first_reads, sections, spark_listing
from targets.figures import Figure, Report, alternate, compare, round_seconds

from parts.selective import Shared, delta_table

SAYS = "hot GETs of 4 KiB, full listings, competing PyIceberg writers, first reads, idle CPU and failover, beside --old-binary"
SIDES = "new", "old"
OBJECTS = {"size": 4 << 10, "keys": 400, "clients": 32}
FILES = 200_000


@contextlib.contextmanager
def start(context: Context) -> Iterator[list[Server]]:
    servers = [Server(context.options.binary, context.home / "new"), Server(context.options.old_binary, context.home / "old")]
    with contextlib.ExitStack() as stack:
        for server in servers:
            stack.callback(shutil.rmtree, server.home)
            stack.callback(server.stop)
            server.start()
        yield servers


def get(context: Context, servers: list[Server]) -> Iterator[Figure]:
    seconds = round_seconds(context)
    loads = [partial(context.load, address=server.address, pids=[server.process.pid], **OBJECTS) for server in servers]
    for load in loads:
        load("bucket")
        load("put", count=OBJECTS["keys"], seconds=600)
        load("verify", seconds=600)
    rounds = alternate(context, *(partial(load, "get", seconds=seconds, warmup_seconds=seconds / 10) for load in loads))
    yield from compare("GET/s", SIDES, rounds, lambda of: of["operations_per_second"], raw=rounds)
    yield from compare("CPU µs per GET", SIDES, rounds, lambda of: of["server_cpu_us_per_operation"])
    if not counts.is_available():
        return
    for side, binary, server, load in zip(SIDES, (context.options.binary, context.options.old_binary), servers, loads, strict=True):
        count = partial(counts.per_operation, pid=server.process.pid, work=partial(load, "get", seconds=seconds, warmup_seconds=0))
        yield Figure(f"system calls per GET, {side}", [count(counts.SYSTEM_CALLS)])
        with counts.allocation_probes(binary) as events:
            yield Figure(f"allocations per GET, {side}", [count(events)])


def listing(context: Context, servers: list[Server]) -> Iterator[Figure]:
    n_files = 2_000 if context.quick else FILES
    tables = [delta_table(context, server, n_files)[0] for server in servers]

    def side(server: Server, table: Shared, seconds: float) -> Report:
        return usage.repeat(seconds, partial(usage.during, [server.process.pid], partial(table.query, n_files, {})))

    sides = [partial(side, server, table) for server, table in zip(servers, tables, strict=True)]
    yield from compare("first listing, files/s", SIDES, [[once(0) for once in sides]], lambda of: n_files / of["seconds"])
    rounds = alternate(context, *(partial(once, round_seconds(context)) for once in sides))
    yield from compare("files/s", SIDES, rounds, lambda of: n_files * of["runs"] / of["seconds"], raw=rounds)
    yield from compare("CPU µs per file", SIDES, rounds, lambda of: 1e6 * of["server_cpu_seconds"] / n_files / of["runs"])
    yield Figure("cores of the load generator", [usage.cores(new, "client") for new, _ in rounds])


def writers(context: Context, servers: list[Server]) -> Iterator[Figure]:
    for server in servers:
        context.load("catalog namespace", server.address, [server.process.pid], namespace="n")
    for n in 2, 8:
        rounds = alternate(context, *(partial(appends.compete, server.address, n, 2 * round_seconds(context)) for server in servers))
        yield from compare(f"{n} writers, appends/s", SIDES, rounds, lambda of: sum(of["appends"]) / of["seconds"], raw=rounds)
        for side, reports in zip(SIDES, zip(*rounds, strict=True), strict=True):
            yield Figure(f"{n} writers, appends that ran out of retries, {side}", [of["failed"] for of in reports])
            yield Figure(f"{n} writers, fewest appends of one, {side}", [min(of["appends"]) for of in reports])


def run(context: Context) -> dict[str, Any] | None:
    if not context.options.old_binary:
        context.say("skipped: it needs --old-binary")
        return None
    # The harness reads this when it is imported.
    os.environ["LAKEPORT_BIN"] = str(context.options.binary)
    from targets import consensus

    # The warehouse has the name of the other sections' bucket, so it gets new servers.
    outcome = sections.run(context, {"get": (start, get), "listing": (start, listing),
                                     "spark-listing": (partial(start), spark_listing.measure), "writers": (partial(start), writers),
                                     "first-read": (first_reads.start, first_reads.measure),
                                     "idle": (consensus.start, consensus.idle), "failover": (consensus.start, consensus.failover)})
    return outcome | {"old": results.version(context.options.old_binary)}
