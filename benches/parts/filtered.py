"""The first query of a table with a filter or a column list, beside DuckDB writing the same rows from local files."""

import time
import urllib.request
from pathlib import Path
from typing import Any

import boto3
import duckdb
from catalog.share import command
from deltalake import write_deltalake
from runner.context import Context, Fault, median
from runner.results import short, table

from parts.selective import ROOT, Shared

SAYS = "the first query of a filtered table of 200 files beside DuckDB, and a listing's bytes on the wire (about 2 minutes)"
ROWS = 100_000
COLUMNS = "id,amount,note"
# A second table has few, larger files, with rows of every tenant in each.
TENANTS, TENANT_FILES, TENANT_ROWS = 200, 4, 1_000_000
PREPARED = 'lakeport_sharing_prepared_versions_total{result="ok"} 1'


def write_table(s3: Any, folder: Path, n_files: int, n_rows: int = ROWS, n_customers: int = 20, bucket: str = "sales") -> None:
    """One file a day, with rows of all customers."""
    for day in range(n_files):
        rows = duckdb.sql(f"""SELECT range AS id, {day} AS day, concat('c', hash(id, 'c') % {n_customers}) AS customer,
                                     md5(concat(id)) AS note, hash(id, 'a') % 100000 / 100 AS amount,
                                     (hash(id, 'p') % 1000)::BIGINT AS product
                              FROM range({day * n_rows}, {day * n_rows + n_rows})""")
        write_deltalake(folder, rows.to_arrow_table(), mode="append")
    s3.create_bucket(Bucket=bucket)
    for file in (*folder.glob("*.parquet"), *folder.glob("_delta_log/*")):
        s3.upload_file(str(file), bucket, f"t/{file.relative_to(folder)}")


def listing_bytes(shared: Shared, encoding: str) -> int:
    request = urllib.request.Request(f"{shared.url}/query", b"{}", shared.headers | {"Accept-Encoding": encoding})
    with urllib.request.urlopen(request) as response:
        return len(response.read())


def tenants(context: Context, server: Any, s3: Any) -> dict[str, float]:
    """One run. The time for all includes up to two seconds until the server notices the setting."""
    write_table(s3, context.home / "tenants", TENANT_FILES, TENANT_ROWS, TENANTS, "tenants")
    shared, times = Shared(context, server, "all:delta:tenants:t", "day"), []
    for n in range(3):
        command(context, [server.binary, "share", "update", "it/all", "--row-filter", f"customer = 'c{n}'"])
        times.append(shared.query(TENANT_FILES, {}))
    command(context, [server.binary, "share", "update", "it/all", "--row-filter", "customer = current_recipient('c')"])
    for n in range(TENANTS):
        command(context, [server.binary, "recipient", "create", f"it/r{n}", "--share", "all", "--property", f"c=c{n}"])
    command(context, [server.binary, "admin", "config", "set", "it", "delta_sharing.prepare_copies", "all"])
    began = time.perf_counter()
    while PREPARED not in urllib.request.urlopen(f"http://{server.address}/_lakeport/metrics").read().decode():
        if time.perf_counter() - began > 2 * TENANTS * max(times):
            raise Fault("the copies were not prepared")
        time.sleep(0.25)
    took = time.perf_counter() - began
    duckdb.sql(f"COPY (FROM '{context.home}/tenants/*.parquet') TO '{context.home}/split' (FORMAT parquet, PARTITION_BY customer)")
    name, peer = f"preparing {TENANTS} tenants", time.perf_counter() - began - took
    return {f"{name}, s": took, f"{name} ÷ the first query of one": took / median(times), f"{name} ÷ DuckDB": took / peer}


def run(context: Context) -> dict[str, Any]:
    n_rounds, n_files = context.options.rounds or (1 if context.quick else 3), 20 if context.quick else 200
    server, folder = context.server(), context.home / "table"
    server.start()
    duckdb.sql("SET enable_progress_bar = false")
    s3 = boto3.client("s3", endpoint_url=f"http://{server.address}", aws_access_key_id=ROOT, aws_secret_access_key=ROOT,
                      region_name="us-east-1")
    write_table(s3, folder, n_files)
    plain, shared = (Shared(context, server, f"{name}:delta:sales:t", "day") for name in ("plain", "part"))

    def first(options: list[str], n_listed: int, **body: Any) -> float:
        command(context, [server.binary, "share", "update", "it/part", *options])
        command(context, [server.binary, "share", "erase-copies", "it/part", "--table", "s/part"])
        return shared.query(n_listed, body)

    def peer(columns: str, where: str) -> float:
        began = time.perf_counter()
        duckdb.sql(f"COPY (SELECT {columns} FROM '{folder}/*.parquet' WHERE {where}) TO '{context.home}/peer' "
                   "(FORMAT parquet, PER_THREAD_OUTPUT, OVERWRITE)")
        return time.perf_counter() - began

    def measure(where: str) -> dict[str, float]:
        filtered, narrow = ["--all-columns", "--row-filter", where], ["--columns", COLUMNS, "--row-filter", ""]
        rows, columns = first(filtered, n_files), first(narrow, n_files)
        return {
            "row filter, s": rows, "row filter ÷ DuckDB": rows / peer("*", where),
            "column list, s": columns, "column list ÷ DuckDB": columns / peer(COLUMNS, "true"),
            "column list with a hint for one file ÷ without": first(narrow, 1, predicateHints=["id = 7"]) / columns,
            "row filter with a hint for one file ÷ without": first(filtered, 1, predicateHints=["day = 7"]) / rows,
            "row filter with a limit of 10 ÷ without": first(filtered, 1, limitHint=10) / rows,
            "bytes of a listing with gzip ÷ without": listing_bytes(plain, "gzip") / listing_bytes(plain, "identity"),
        }

    rounds = [measure(f"customer = 'c{n % 20}'") for n in range(n_rounds)]
    lines = [[figure, short(median([one[figure] for one in rounds]))] for figure in rounds[0]]
    size = sum(file.stat().st_size for file in folder.glob("*.parquet"))
    prepared = tenants(context, server, s3)
    lines += [[figure, short(value)] for figure, value in prepared.items()]
    return {"rounds": rounds, "bytes": size, "tenants": prepared,
            "markdown": table([f"{n_files} files, {size / 1e6:.0f} MB", f"median of {n_rounds}"], lines)}
