"""PyIceberg processes that append to one table, with the library's default retries."""

import logging
import multiprocessing
import time
import uuid
from typing import Any

import pyarrow as pa
from pyiceberg.catalog import load_catalog
from pyiceberg.exceptions import CommitFailedException
from runner.context import Fault

ROW = pa.table({"id": [1]})
# Imported once for all writers.
MODULES = ["pyiceberg.catalog.rest", "pyiceberg.io.pyarrow", "pandas"]
START_LIMIT_S = 120


def connect(address: str) -> Any:
    return load_catalog("bench", type="rest", uri=f"http://{address}/_iceberg", warehouse="bench", credential="minioadmin:minioadmin")


def write(address: str, name: str, seconds: float, start: Any) -> tuple[int, int, float]:
    """Appends that succeeded, those that ran out of retries, and the seconds for all."""
    logging.disable(logging.WARNING)
    table, n_done, n_failed = connect(address).load_table(name), 0, 0
    start.wait(START_LIMIT_S)
    began = time.monotonic()
    while time.monotonic() < began + seconds:
        try:
            table.append(ROW)
            n_done += 1
        except CommitFailedException:
            n_failed += 1
    return n_done, n_failed, time.monotonic() - began


def compete(address: str, n_writers: int, seconds: float) -> dict[str, Any]:
    """On a new table in the namespace `n`."""
    name, processes = f"n.t{uuid.uuid4().hex}", multiprocessing.get_context("forkserver")
    table = connect(address).create_table(name, ROW.schema)
    processes.set_forkserver_preload(MODULES)
    with processes.Manager() as manager, processes.Pool(n_writers) as pool:
        done, failed, took = zip(*pool.starmap(write, [(address, name, seconds, manager.Barrier(n_writers))] * n_writers), strict=True)
    if (n_snapshots := len(table.refresh().snapshots())) != sum(done):
        raise Fault(f"{sum(done)} appends left {n_snapshots} snapshots")
    return {"appends": done, "failed": sum(failed), "seconds": max(took)}
