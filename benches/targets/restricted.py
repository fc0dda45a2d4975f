"""First queries of restricted tables on one node, beside DuckDB writing the same rows from the page cache."""

import contextlib
import itertools
import re
import shutil
import time
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any

import boto3
import duckdb
from catalog.share import command
from parts.filtered import COLUMNS, write_table
from parts.selective import ROOT, Shared
from runner import usage
from runner.context import Context, Fault, Server
from sharing import sales

from targets.figures import Figure, Report, alternate, compare, round_seconds

SIDES = "Lakeport", "DuckDB"
FILES = 100
TENANTS, TENANT_FILES, TENANT_ROWS = 200, 4, 1_000_000
PREPARE_LIMIT_S = 90


class Node:
    def __init__(self, context: Context, server: Server) -> None:
        self.context, self.server, self.n_files = context, server, 4 if context.quick else FILES
        self.s3 = boto3.client("s3", endpoint_url=f"http://{server.address}", aws_access_key_id=ROOT, aws_secret_access_key=ROOT,
                               region_name="us-east-1")

    def cli(self, *words: str) -> None:
        command(self.context, [self.server.binary, *words], quiet=True)

    def share(self, name: str) -> Shared:
        if not (self.server.home / "sales").exists():
            write_table(self.s3, self.server.home / "sales", self.n_files)
        return Shared(self.context, self.server, f"{name}:delta:sales:t", "day")

    def measure(self, work: Callable[[], Any]) -> Report:
        """The CPU time includes what the server does after its response."""
        pids = [self.server.process.pid]
        usage.settle(pids, 0.05)
        used = usage.during(pids, work)
        return used | {"cpu_seconds": used["server_cpu_seconds"] + usage.settle(pids, 0.05)["server_cpu_seconds"]}

    def duckdb(self, folder: str, columns: str = "*", where: str = "true", option: str = "PER_THREAD_OUTPUT") -> Report:
        home = self.server.home
        query = f"COPY (SELECT {columns} FROM '{home}/{folder}/*.parquet' WHERE {where}) TO '{home}/out' (FORMAT parquet, {option})"
        used = usage.during([], partial(duckdb.sql, query))
        shutil.rmtree(home / "out")
        return used | {"cpu_seconds": used["client_cpu_seconds"]}

    def counter(self, series: str) -> float:
        return sum(map(float, re.findall(rf"(?m)^{re.escape(series)} (\S+)$", self.server.metrics())))


@contextlib.contextmanager
def start(context: Context) -> Iterator[Node]:
    duckdb.sql("SET enable_progress_bar = false")
    server = context.server()
    try:
        server.start()
        node = Node(context, server)
        node.cli("alias", "set", "it", f"http://{server.address}", ROOT, ROOT)
        for name, value in context.overrides()[0].items():
            node.cli("admin", "config", "set", "it", name, value)
        yield node
    finally:
        server.stop()
        context.keep_log(server.log)
        shutil.rmtree(server.home)


def means(context: Context, *sides: Callable[[], Report]) -> list[list[Report]]:
    """Each side repeats for a round. That includes its preparations, which can take far longer than a query."""

    def mean(once: Callable[[], Report]) -> Report:
        end, runs = time.monotonic() + round_seconds(context), [once()]
        while time.monotonic() < end:
            runs.append(once())
        return {name: value / len(runs) for name, value in usage.total(runs).items()} | {"runs": len(runs)}

    return alternate(context, *(partial(mean, side) for side in sides))


def columns(context: Context, node: Node) -> Iterator[Figure]:
    plain, shared = node.share("plain"), node.share("narrow")
    node.cli("share", "update", "it/narrow", "--columns", COLUMNS)

    def first() -> Report:
        node.cli("share", "erase-copies", "it/narrow", "--table", "s/narrow")
        # After a restart no footer is in memory. The unrestricted query loads the Delta log, which DuckDB does not read.
        node.server.stop()
        node.server.start()
        plain.query(node.n_files, {})
        return node.measure(partial(shared.query, node.n_files, {}))

    rounds = means(context, first, partial(node.duckdb, "sales", COLUMNS))
    yield from compare("seconds", SIDES, rounds, lambda of: of["seconds"], at_most=0.1, raw=rounds)


def row_filter(context: Context, node: Node) -> Iterator[Figure]:
    shared, customers = node.share("part"), itertools.cycle(range(20))

    def first() -> Report:
        node.cli("share", "update", "it/part", "--row-filter", f"customer = 'c{next(customers)}'")
        node.cli("share", "erase-copies", "it/part", "--table", "s/part")
        return node.measure(partial(shared.query, node.n_files, {}))

    rounds = means(context, first, partial(node.duckdb, "sales", where="customer = 'c1'"))
    yield from compare("CPU seconds", SIDES, rounds, lambda of: of["cpu_seconds"], at_most=2.1, raw=rounds)
    yield from compare("seconds", SIDES, rounds, lambda of: of["seconds"])


def tenants(context: Context, node: Node) -> Iterator[Figure]:
    """From a commit that replaces all files until every tenant's copies are prepared."""
    n_tenants, n_rows = (5, 20_000) if context.quick else (TENANTS, TENANT_ROWS)
    write_table(node.s3, folder := node.server.home / "tenants", TENANT_FILES, n_rows, n_tenants, "tenants")
    sources, versions = list(folder.glob("*.parquet")), itertools.count(TENANT_FILES)
    node.cli("share", "create", "it/all", "s", "t:delta:tenants:t", "--row-filter", "customer = current_recipient('c')")
    for n in range(n_tenants):
        node.cli("recipient", "create", f"it/r{n}", "--share", "all", "--property", f"c=c{n}")
    live = [file.name for file in sources]
    n_prepared = partial(node.counter, 'lakeport_sharing_prepared_versions_total{result="ok"}')
    n_decoded = partial(node.counter, 'lakeport_sharing_rewrite_rows_total{result="decoded"}')

    def publish(version: int, commit: bytes) -> None:
        before, decoded, deadline = n_prepared(), n_decoded(), time.monotonic() + PREPARE_LIMIT_S
        node.s3.put_object(Bucket="tenants", Key=f"t/_delta_log/{version:020}.json", Body=commit)
        if version == TENANT_FILES:
            node.cli("admin", "config", "set", "it", "delta_sharing.prepare_iceberg_copies", "off")
            node.cli("admin", "config", "set", "it", "delta_sharing.prepare_copies", "all")
        while n_prepared() == before or n_decoded() - decoded < TENANT_FILES * n_rows:
            if time.monotonic() > deadline:
                raise Fault(f"the copies were not prepared within {PREPARE_LIMIT_S} s")
            time.sleep(0.25)

    def prepare() -> Report:
        version = next(versions)
        added = {f"{version}-{file.name}": file.stat().st_size for file in sources}
        for name, file in zip(added, sources, strict=True):
            node.s3.upload_file(str(file), "tenants", f"t/{name}")
        commit, live[:] = sales.commit(added, live), added
        return node.measure(partial(publish, version, commit))

    rounds = means(context, prepare, partial(node.duckdb, "tenants", option="PARTITION_BY customer"))
    yield from compare("CPU seconds", SIDES, rounds, lambda of: of["cpu_seconds"], at_most=1.5, raw=rounds)
