"""The first query of a table with a filter or a column list, and what hints and limits save. `targets` compares with DuckDB."""

import urllib.request
from pathlib import Path
from typing import Any

import boto3
import duckdb
from catalog.share import command
from deltalake import write_deltalake
from runner.context import Context, median
from runner.results import short, table
from sharing import sales

from parts.selective import ROOT, Shared

SAYS = "the first query of a filtered table of 200 files with and without hints, and a listing's bytes on the wire (about 2 minutes)"
ROWS = 100_000
COLUMNS = "id,amount,note"


def write_table(s3: Any, folder: Path, n_files: int, n_rows: int = ROWS, n_customers: int = 20, bucket: str = "sales") -> None:
    """One file a day, with rows of all customers."""
    for day in range(n_files):
        write_deltalake(folder, sales.rows(day, n_rows, n_customers), mode="append")
    s3.create_bucket(Bucket=bucket)
    for file in (*folder.glob("*.parquet"), *folder.glob("_delta_log/*")):
        s3.upload_file(str(file), bucket, f"t/{file.relative_to(folder)}")


def listing_bytes(shared: Shared, encoding: str) -> int:
    request = urllib.request.Request(f"{shared.url}/query", b"{}", shared.headers | {"Accept-Encoding": encoding})
    with urllib.request.urlopen(request) as response:
        return len(response.read())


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

    def measure(where: str) -> dict[str, float]:
        filtered, narrow = ["--all-columns", "--row-filter", where], ["--columns", COLUMNS, "--row-filter", ""]
        rows, columns = first(filtered, n_files), first(narrow, n_files)
        return {
            "row filter, s": rows, "column list, s": columns,
            "column list with a hint for one file ÷ without": first(narrow, 1, predicateHints=["id = 7"]) / columns,
            "row filter with a hint for one file ÷ without": first(filtered, 1, predicateHints=["day = 7"]) / rows,
            "row filter with a limit of 10 ÷ without": first(filtered, 1, limitHint=10) / rows,
            "bytes of a listing with gzip ÷ without": listing_bytes(plain, "gzip") / listing_bytes(plain, "identity"),
        }

    rounds = [measure(f"customer = 'c{n % 20}'") for n in range(n_rounds)]
    lines = [[figure, short(median([one[figure] for one in rounds]))] for figure in rounds[0]]
    size = sum(file.stat().st_size for file in folder.glob("*.parquet"))
    return {"rounds": rounds, "bytes": size, "markdown": table([f"{n_files} files, {size / 1e6:.0f} MB", f"median of {n_rounds}"], lines)}
