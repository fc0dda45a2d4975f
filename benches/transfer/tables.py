"""Writes tables and files into the source. Each function returns their folder."""

import io
import json
import os
import time
import uuid

import pyarrow as pa
import pyarrow.parquet as pq
from deltalake import DeltaTable, write_deltalake
from pyiceberg.catalog.sql import SqlCatalog
from runner.peers import ROOT

from transfer.lab import BUCKET, Lab

# deltalake's default.
CHECKPOINT_INTERVAL = 100
MIB = 1 << 20


def small_rows() -> pa.Table:
    return pa.table({"id": range(100), "payload": [os.urandom(16) for _ in range(100)]})


def large_rows(n_mib: int) -> pa.Table:
    return pa.table({"id": range(n_mib * 16), "payload": [os.urandom(MIB // 16) for _ in range(n_mib * 16)]})


def delta(lab: Lab, n_commits: int, rows: pa.Table) -> str:
    """Each commit adds one file with these rows. deltalake writes only the first commit and the checkpoints, which saves minutes."""
    local, body = lab.new_folder(), io.BytesIO()
    write_deltalake(local, rows)
    pq.write_table(rows, body)
    for version in range(1, n_commits):
        name, now = f"part-{uuid.uuid4()}.parquet", int(time.time() * 1e3)
        add = {"path": name, "size": (local / name).write_bytes(body.getvalue()), "partitionValues": {}, "modificationTime": now,
               "dataChange": True, "stats": json.dumps({"numRecords": len(rows)})}
        actions = [{"commitInfo": {"timestamp": now, "operation": "WRITE"}}, {"add": add}]
        (local / f"_delta_log/{version:020}.json").write_text("".join(f"{json.dumps(action)}\n" for action in actions))
        if (version + 1) % CHECKPOINT_INTERVAL == 0:
            DeltaTable(local).create_checkpoint()
    lab.upload(local, local.name)
    return local.name


def iceberg(lab: Lab, n_commits: int, n_files: int = 1) -> str:
    """Each commit adds this many files."""
    local = lab.new_folder()
    catalog = SqlCatalog("old", uri=f"sqlite:///{local}/catalog.db", warehouse=f"s3://{BUCKET}", **{
        "s3.endpoint": lab.source.url(), "s3.access-key-id": ROOT, "s3.secret-access-key": ROOT, "s3.region": "us-east-1"})
    rows = pa.table({"id": range(100 * n_files), "part": [n % n_files for n in range(100 * n_files)]})
    catalog.create_namespace("n")
    table = catalog.create_table(f"n.t{local.name}", rows.schema)
    table.update_spec().add_identity("part").commit()
    for _ in range(n_commits):
        table.append(rows)
    with lab.export.open("a") as export:
        print(".".join(table.name()), table.metadata_location, file=export)
    return str(table.location()).removeprefix(f"s3://{BUCKET}/")


def plain_files(lab: Lab, n_files: int, size: int) -> str:
    local = lab.new_folder()
    for n in range(n_files):
        (local / f"{n}.bin").write_bytes(os.urandom(size))
    lab.upload(local, local.name)
    return local.name
