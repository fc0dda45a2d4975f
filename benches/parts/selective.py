"""Sharing queries whose hint keeps one file, beside the full listing of the same table."""

import json
import time
import urllib.request
from collections.abc import Callable
from pathlib import Path
from typing import Any

import boto3
from catalog import writer
from catalog.share import command
from pyiceberg.catalog import load_catalog
from runner.context import Context, Fault, Server, median
from runner.results import short, table
from sharing import tables

SAYS = "one file out of 1,000,000 (Delta) and 200,000 (Iceberg), also right after a commit and of a past version (about 4 minutes)"
ROOT = "minioadmin"
# Both tables have this many values of the hinted column in each file.
ROWS = 1_000


class Shared:
    """A shared table on a server."""

    def __init__(self, context: Context, server: Server, spec: str, column: str, options: tuple[str, ...] = ("--history", "on")) -> None:
        name, self.column = spec.split(":")[0], column
        command(context, [server.binary, "alias", "set", "it", f"http://{server.address}", ROOT, ROOT])
        command(context, [server.binary, "table", "share", "create", f"it/{name}", "s", spec, *options])
        profile = json.loads(command(context, [server.binary, "table", "share", "token", "create", f"it/{name}", "--json"]))["profile"]
        self.url = f"{profile['endpoint']}/shares/{name}/schemas/s/tables/{name}"
        # The versions that a batch client reads are not promised to it, so no job reads the table in the background.
        self.headers = {"Authorization": f"Bearer {profile['bearerToken']}", "User-Agent": "Delta-Sharing-Python/1.4.2"}

    def query(self, n_files: int, body: dict[str, Any]) -> float:
        """Seconds for a query that must list so many files."""
        began, lines = time.perf_counter(), 0
        with urllib.request.urlopen(urllib.request.Request(f"{self.url}/query", json.dumps(body).encode(), self.headers)) as response:
            while chunk := response.read1(1 << 20):
                lines += chunk.count(b"\n")
        if lines != n_files + 2:
            raise Fault(f"{body} listed {lines - 2} files instead of {n_files}")
        return time.perf_counter() - began

    def select(self, file: int, **at: int) -> float:
        return self.query(1, {"predicateHints": [f"{self.column} = {file * ROWS + 5}"], **at})

    def version(self) -> int:
        with urllib.request.urlopen(urllib.request.Request(f"{self.url}/version", headers=self.headers)) as response:
            return int(response.headers["delta-table-version"])

    def time_travel(self, version: int, n_files: int, rounds: int) -> dict[str, list[float]]:
        """Its files are checked for overwrites."""
        first = self.select(n_files - 1, version=version)
        return {"one file of a past version, first": [first],
                "one file of a past version": [self.select(n_files - 1 - round_, version=version) for round_ in range(rounds)]}

    def metadata(self, n_files: int) -> float:
        began = time.perf_counter()
        headers = self.headers | {"delta-sharing-capabilities": "responseformat=delta"}
        with urllib.request.urlopen(urllib.request.Request(f"{self.url}/metadata", headers=headers)) as response:
            found = json.loads(response.read().splitlines()[1])["metaData"]
        if found.get("numFiles") != n_files or not found.get("size"):
            raise Fault(f"the metadata has {found.get('numFiles')} files instead of {n_files}")
        return time.perf_counter() - began


def s3_of(server: Server) -> Any:
    return boto3.client("s3", endpoint_url=f"http://{server.address}", aws_access_key_id=ROOT, aws_secret_access_key=ROOT,
                        region_name="us-east-1")


def converted_table(context: Context, server: Server, n_files: int, rounds: int) -> dict[str, list[float]]:
    """A Delta table whose files exist and have no UUIDs in their names, so that time travel looks each of them up."""
    s3, size = s3_of(server), 1_000
    s3.create_bucket(Bucket="converted")
    context.load("put", server.address, [server.process.pid], bucket="converted", prefix="t/", size=size, keys=n_files, count=n_files,
                 clients=32, seconds=600)
    adds = [{"add": tables.add(n) | {"path": f"{n:09}", "size": size}} for n in range(n_files)]
    for version, actions in enumerate([[{"protocol": tables.PROTOCOL}, {"metaData": tables.metadata()}, *adds], [{"commitInfo": {}}]]):
        s3.put_object(Bucket="converted", Key=f"t/_delta_log/{version:020}.json", Body=tables.commit(actions))
    shared = Shared(context, server, "converted:delta:converted:t", "n")
    return {"full listing": [shared.query(n_files, {}) for _ in range(rounds)]} | shared.time_travel(0, n_files, rounds)


def delta_table(context: Context, server: Server, n_files: int) -> tuple[Shared, Callable[[int], None]]:
    """The table, and what commits file number n in place of an old one."""
    s3 = s3_of(server)
    s3.create_bucket(Bucket="logs")
    tables.upload(s3, "logs", "t", n_files)

    def commit(n: int) -> None:
        version = n - n_files + 1
        removed = {"path": tables.add(version)["path"], "dataChange": True}
        body = tables.commit([{"add": tables.add(n)}, {"remove": removed}])
        s3.put_object(Bucket="logs", Key=f"t/_delta_log/{version:020}.json", Body=body)

    return Shared(context, server, "delta:delta:logs:t", "n"), commit


def iceberg_table(context: Context, server: Server, n_files: int) -> tuple[Shared, Callable[[int], None]]:
    """The table, and what appends file number n."""
    context.load("catalog namespace", server.address, [server.process.pid], namespace="n")
    catalog = load_catalog("bench", type="rest", uri=f"http://{server.address}/_iceberg", warehouse="bench", credential=f"{ROOT}:{ROOT}")
    written = catalog.create_table("n.t", writer.SCHEMA)
    writer.named(written, n_files)

    def commit(n: int) -> None:
        with written.transaction() as transaction, transaction.update_snapshot().fast_append() as append:
            append.append_data_file(writer.named_file(written, n, exists=True))

    return Shared(context, server, "iceberg:uniform:bench:n:t", "id"), commit


def measure(shared: Shared, commit: Callable[[int], None], n_files: int, growth: int, rounds: int,
            old: Shared | None) -> dict[str, list[float]]:
    """Seconds by kind of request. A commit changes the number of files by `growth`."""
    seconds = {"first full listing": [shared.query(n_files, {})], "first hint on a column": [shared.select(n_files // 2)]}
    n_live, version = n_files, shared.version()
    for round_ in range(rounds):
        found = {"full listing": shared.query(n_live, {}), "one file": shared.select(n_files - 1 - round_)}
        if old:
            found |= {"full listing, older binary": old.query(n_files, {}), "one file, older binary": old.select(n_files - 1 - round_)}
        commit(n_files + 2 * round_)
        found["one file, right after a commit"] = shared.select(n_files + 2 * round_)
        commit(n_files + 2 * round_ + 1)
        n_live += 2 * growth
        found["metadata with size, right after a commit"] = shared.metadata(n_live)
        for name, value in found.items():
            seconds.setdefault(name, []).append(value)
    return seconds | shared.time_travel(version, n_files, rounds)


def run(context: Context) -> dict[str, Any]:
    rounds = context.options.rounds or (2 if context.quick else 5)
    n_delta, n_iceberg = (20_000, 20_000) if context.quick else (1_000_000, 200_000)
    old = None
    if context.options.old_binary:
        old_server = Server(Path(context.options.old_binary), context.home / "old")
        context.stack.append(old_server)
        old_server.start()
        old = delta_table(context, old_server, n_delta)[0]
    server = context.server()
    server.start()
    results = {
        f"Delta, {n_delta:,} files": measure(*delta_table(context, server, n_delta), n_delta, 0, rounds, old),
        f"Iceberg, {n_iceberg:,} files": measure(*iceberg_table(context, server, n_iceberg), n_iceberg, 1, rounds, None),
    }
    sizes = [line for line in server.metrics().splitlines() if line.startswith('lakeport_sharing_snapshot_cache_bytes{kind="index"')]
    index_bytes = float(sizes[0].split()[1])
    results[f"Delta, {n_delta // 10:,} files without UUIDs"] = converted_table(context, server, n_delta // 10, rounds)
    rows = [[f"{name}: {what}", short(1e3 * median(values)), short(median(seconds["full listing"]) / median(values))]
            for name, seconds in results.items() for what, values in seconds.items()]
    markdown = f"""{table(["", "ms", "times as fast as the full listing"], rows)}

Medians of {rounds} rounds. The indexes of the first two tables take {index_bytes / 1e6:.0f} MB."""
    return {"seconds": results, "index_bytes": index_bytes, "markdown": markdown}
