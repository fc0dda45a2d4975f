"""Runs on `ops`: appends to a Delta table and an Iceberg table in the off-site MinIO, and serves their catalog on port 8181.

It prints the number of rows after each append. Once the file `stop` exists, it prints the ids that each table has.
"""

import json
import os
import sys
import time
from pathlib import Path

import boto3
import pyarrow
from deltalake import DeltaTable, write_deltalake
from pyiceberg.catalog.sql import SqlCatalog

from harness.rest_front import serve

URL, KEY, SECRET = "https://s3.example.net", os.environ["OFFSITE_ACCESS_KEY"], os.environ["OFFSITE_SECRET_KEY"]
OPTIONS = {"endpoint_url": URL, "region": "us-east-1", "access_key_id": KEY, "secret_access_key": SECRET}


def main() -> None:
    boto3.client("s3", endpoint_url=URL, aws_access_key_id=KEY, aws_secret_access_key=SECRET).create_bucket(Bucket="source")
    catalog = SqlCatalog("old", uri="sqlite:///catalog.db", warehouse="s3://source", **{
        "s3.endpoint": URL, "s3.access-key-id": KEY, "s3.secret-access-key": SECRET, "s3.region": "us-east-1",
        "py-io-impl": "pyiceberg.io.fsspec.FsspecFileIO"})
    catalog.create_namespace("n")
    iceberg, n_rows = catalog.create_table("n.i", pyarrow.schema({"id": pyarrow.int64()})), 0
    serve(catalog, "token", 8181)
    while not Path("stop").exists():
        rows, n_rows = pyarrow.table({"id": range(n_rows, n_rows + 10)}), n_rows + 10
        iceberg.append(rows)
        write_deltalake("s3://source/d", rows, mode="append", storage_options=OPTIONS)
        if n_rows % 70 == 0:
            delta = DeltaTable("s3://source/d", storage_options=OPTIONS)
            delta.optimize.compact()
            delta.create_checkpoint()
        print(n_rows, flush=True)
        time.sleep(3)
    tables = {"d": DeltaTable("s3://source/d", storage_options=OPTIONS).to_pyarrow_table(), "i": iceberg.scan().to_arrow()}
    print(json.dumps({name: sorted(table["id"].to_pylist()) for name, table in tables.items()}), flush=True)
    sys.stdin.read()


if __name__ == "__main__":
    main()
