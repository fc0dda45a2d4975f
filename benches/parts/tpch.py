"""TPC-H in DuckDB through a share, beside the same files read from MinIO by presigned URLs."""

import json
import time
import urllib.request
from collections.abc import Callable
from pathlib import Path
from typing import Any

import boto3
import duckdb
import duckdb_extension_httpfs
import duckdb_extension_tpch
from botocore.config import Config
from deltalake import write_deltalake
from runner import peers
from runner.context import Context, Fault, median
from runner.results import short, table

SAYS = "the 22 TPC-H queries at scale factor 1 through a share, beside MinIO (about 4 minutes)"
FILE_BYTES = 32 << 20
QUERIES = range(1, 23)


def connect() -> duckdb.DuckDBPyConnection:
    connection = duckdb.connect(config={"allow_unsigned_extensions": "true", "autoinstall_known_extensions": "false"})
    for module in duckdb_extension_httpfs, duckdb_extension_tpch:
        (extension,) = Path(module.__path__[0]).rglob("*.duckdb_extension")
        connection.execute(f"LOAD '{extension}'")
    # Every query reads from the server.
    connection.execute("SET enable_external_file_cache = false; SET enable_progress_bar = false")
    return connection


def generate(folder: Path, scale: float) -> list[str]:
    """Writes one Delta table for each TPC-H table, and returns their names."""
    with connect() as db:
        db.execute(f"CALL dbgen(sf = {scale})")
        names = [name for (name,) in db.execute("SHOW TABLES").fetchall()]
        for name in names:
            write_deltalake(folder / name, db.execute(f"FROM {name}").to_arrow_reader(), target_file_size=FILE_BYTES)
    return names


def upload(store: peers.Store, folder: Path) -> Any:
    s3 = boto3.client("s3", endpoint_url=store.url(), aws_access_key_id=peers.ROOT, aws_secret_access_key=peers.ROOT,
                      region_name="us-east-1", config=Config(signature_version="s3v4", proxies={}))
    for file in filter(Path.is_file, folder.rglob("*")):
        s3.upload_file(str(file), "bench", str(file.relative_to(folder)))
    return s3


def share(context: Context, store: peers.Store, names: list[str]) -> Callable[[str], list[str]]:
    """Shares the tables, and returns what queries the URLs of one."""
    first, *others = [f"{name}:delta:bench:{name}" for name in names]
    store.cli(context, "table", "share", "create", "it/tpch", "s", first)
    for spec in others:
        store.cli(context, "table", "share", "update", "it/tpch", "--add", f"s:{spec}")
    profile = json.loads(store.cli(context, "table", "share", "token", "create", "it/tpch", "--json"))["profile"]

    def urls(name: str) -> list[str]:
        query = urllib.request.Request(f"{profile['endpoint']}/shares/tpch/schemas/s/tables/{name}/query", b"{}",
                                       {"Authorization": f"Bearer {profile['bearerToken']}"})
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(query, timeout=60) as response:
            return [json.loads(line)["file"]["url"] for line in response.read().splitlines()[2:]]

    return urls


def all_queries(store: peers.Store, names: list[str], urls: Callable[[str], list[str]]) -> tuple[dict[str, float], list[Any]]:
    """The time includes getting the URLs."""
    with connect() as db:
        began, cpu = time.perf_counter(), store.cpu_seconds()
        for name in names:
            db.execute(f"CREATE VIEW {name} AS FROM read_parquet({urls(name)})")
        rows = [db.execute(f"PRAGMA tpch({query})").fetchall() for query in QUERIES]
        return {"seconds": time.perf_counter() - began, "server_cpu_seconds": store.cpu_seconds() - cpu}, rows


def compare(context: Context, folder: Path, names: list[str], n_nodes: int, rounds: int) -> dict[str, list[dict[str, float]]]:
    with peers.both_stores(context, n_nodes, tls=False) as (ours, theirs):
        upload(ours, folder)
        s3 = upload(theirs, folder)

        def presigned(name: str) -> list[str]:
            keys = [str(file.relative_to(folder)) for file in (folder / name).glob("*.parquet")]
            return [s3.generate_presigned_url("get_object", {"Bucket": "bench", "Key": key}) for key in keys]

        sides = [(ours, share(context, ours, names)), (theirs, presigned)]
        measured: dict[str, list[dict[str, float]]] = {ours.name: [], theirs.name: []}
        for round_ in range(rounds):
            results = []
            for store, urls in sides[::-1] if round_ % 2 else sides:
                figures, rows = all_queries(store, names, urls)
                measured[store.name].append(figures)
                results.append(rows)
            if results[0] != results[1]:
                raise Fault("the two stores gave different query results")
        return measured


def run(context: Context) -> dict[str, Any] | None:
    if reason := peers.unavailable():
        context.say(f"skipped: {reason}")
        return None
    rounds, scale = context.options.rounds or (1 if context.quick else 3), 0.05 if context.quick else 1
    folder, rows = context.home / "tpch", []
    with peers.own_network():
        names = generate(folder, scale)
        results = {n_nodes: compare(context, folder, names, n_nodes, rounds) for n_nodes in (1, 4)}
    for n_nodes, measured in results.items():
        rows.append([str(n_nodes)])
        for key in "seconds", "server_cpu_seconds":
            ours, theirs = ([figures[key] for figures in runs] for runs in measured.values())
            ratio = median([a / b for a, b in zip(ours, theirs, strict=True)])
            rows[-1] += [short(median(ours)), short(median(theirs)), f"{ratio:.2f}"]
    markdown = f"""{table(["nodes", "Lakeport s", "MinIO", "ratio", "Lakeport CPU s", "MinIO", "ratio"], rows)}

Scale factor {scale}, DuckDB {duckdb.__version__}, medians of {rounds} rounds, beside {peers.minio_version()}."""
    return {"minio": peers.minio_version(), "scale": scale, "results": results, "markdown": markdown}
