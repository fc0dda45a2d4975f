"""`deltalake` as a writer: conditional commits decide races."""

import threading

import pyarrow as pa
import pytest
from deltalake import DeltaTable, write_deltalake
from deltalake.exceptions import CommitFailedError


@pytest.mark.ci
def test_write_and_read(bucket, storage_options):
    uri = f"s3://{bucket}/t"
    for n in range(4):
        write_deltalake(uri, pa.table({"n": [n], "p": [n % 2]}), mode="append", partition_by=["p"],
                        storage_options=storage_options)
    table = DeltaTable(uri, storage_options=storage_options)
    assert table.version() == 3
    assert sorted(table.to_pyarrow_table()["n"].to_pylist()) == [0, 1, 2, 3]
    table.delete("n = 2")
    table.optimize.compact()
    table.create_checkpoint()
    again = DeltaTable(uri, storage_options=storage_options)
    assert sorted(again.to_pyarrow_table()["n"].to_pylist()) == [0, 1, 3]
    assert DeltaTable(uri, version=1, storage_options=storage_options).to_pyarrow_table().num_rows == 2


def test_racing_writers_lose_nothing(bucket, storage_options):
    uri = f"s3://{bucket}/race"
    write_deltalake(uri, pa.table({"writer": [-1], "n": [-1]}), storage_options=storage_options)
    acknowledged, lock = [], threading.Lock()

    def write(writer):
        for n in range(15):
            while True:
                try:
                    write_deltalake(uri, pa.table({"writer": [writer], "n": [n]}), mode="append",
                                    storage_options=storage_options)
                    break
                except CommitFailedError:
                    continue
            with lock:
                acknowledged.append((writer, n))

    threads = [threading.Thread(target=write, args=(w,)) for w in range(2)]
    [t.start() for t in threads]
    [t.join() for t in threads]
    table = DeltaTable(uri, storage_options=storage_options)
    rows = table.to_pyarrow_table().to_pydict()
    found = sorted(zip(rows["writer"], rows["n"]))
    assert found == sorted(acknowledged + [(-1, -1)])
    assert table.version() == 30
