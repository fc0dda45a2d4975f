"""`lakeport table optimize`, `checkpoint` and `vacuum`, beside `deltalake`, which reads and writes the same tables."""

import io
import json
import threading
import time
import uuid

import delta_sharing
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from deltalake import DeltaTable, write_deltalake
from deltalake.exceptions import CommitFailedError

from harness import delta_fixture
from conftest import ENDPOINT
from cli.test_cli_tables import fails, rows_of_all_kinds, same_rows


class Table:
    """A Delta table as its engines and the command line name it."""

    def __init__(self, bucket, path, storage_options):
        self.bucket, self.path, self.options = bucket, path, storage_options
        self.uri, self.word, self.spec = f"s3://{bucket}/{path}", f"it/{bucket}/{path}", f"t:delta:{bucket}:{path}"

    def append(self, rows, **how):
        write_deltalake(self.uri, rows, mode="append", storage_options=self.options, **how)

    def open(self, version=None):
        return DeltaTable(self.uri, version=version, storage_options=self.options)

    def ids(self, version=None):
        return sorted(self.open(version).to_pyarrow_table()["id"].to_pylist())


def keys(s3, table):
    """All files of a table but those of its log."""
    pages = s3.get_paginator("list_objects_v2").paginate(Bucket=table.bucket, Prefix=f"{table.path}/")
    found = {item["Key"] for page in pages for item in page.get("Contents", [])}
    return {key for key in found if "/_delta_log/" not in key}


@pytest.fixture
def orders(bucket, storage_options):
    """Eight small files in two partitions, with names that must be escaped. Versions 0 to 7."""
    table = Table(bucket, "sales/orders", storage_options)
    for n in range(8):
        rows = pa.table({"id": list(range(n * 10, n * 10 + 10)), "at": [f"10:0{n % 2} %x"] * 10})
        table.append(rows, partition_by=["at"])
    return table


@pytest.mark.ci
def test_optimize(cli, orders, shared):
    before = orders.open().to_pyarrow_table()
    (plan,) = cli.json("table", "optimize", orders.word, "--dry-run")
    assert (plan["files"], plan["newFiles"], orders.open().version()) == (8, 2, 7)
    (done,) = cli.json("table", "optimize", orders.word)
    assert (done["version"], done["removedFiles"], done["addedFiles"], done["leftFiles"]) == (8, 8, 2, 0)
    same_rows(orders.open().to_pyarrow_table(), before.sort_by("id"))
    assert len(orders.open().file_uris()) == 2 and next(iter(orders.open().history(1)))["operation"] == "OPTIMIZE"
    # Bounds and partitions still leave files out, and earlier versions are there.
    few = orders.open().to_pyarrow_table(filters=[("at", "=", "10:01 %x"), ("id", ">", 65)])
    assert sorted(few["id"].to_pylist()) == list(range(70, 80))
    assert orders.ids(version=2) == list(range(30))
    frame = delta_sharing.load_as_pandas(shared(orders.spec).table("t"))
    assert sorted(frame["id"]) == list(range(80))
    assert "no files to compact" in cli("table", "optimize", orders.word)
    # Others go on with it.
    orders.append(pa.table({"id": [80], "at": ["10:00 %x"]}))
    orders.open().delete("id < 5")
    orders.open().optimize.compact()
    assert orders.ids() == list(range(5, 81))


def test_values_of_all_kinds(cli, bucket, storage_options):
    table = Table(bucket, "kinds", storage_options)
    for start in (0, 500, 1_000):
        table.append(rows_of_all_kinds(start, start + 500))
    (done,) = cli.json("table", "optimize", table.word)
    assert (done["removedFiles"], done["addedFiles"]) == (3, 1)
    same_rows(table.open().to_pyarrow_table(), rows_of_all_kinds(0, 1_500))


def test_deleted_rows_and_renamed_columns(cli, s3, bucket, storage_options, shared):
    """A table made by hand, as no Python writer makes deletion vectors: see `delta_fixture`."""
    expected = delta_fixture.upload(s3, bucket, "dv")
    (done,) = cli.json("table", "optimize", f"it/{bucket}/dv")
    assert (done["removedFiles"], done["addedFiles"]) == (1, 1)
    frame = delta_sharing.load_as_pandas(shared(f"t:delta:{bucket}:dv", history=True).table("t"))
    assert sorted(frame["value"]) == expected
    entry = s3.get_object(Bucket=bucket, Key=f"dv/_delta_log/{1:020}.json")["Body"].read()
    (added,) = [line["add"] for line in map(json.loads, entry.splitlines()) if "add" in line]
    assert "deletionVector" not in added and json.loads(added["stats"])["numRecords"] == len(expected)
    data = s3.get_object(Bucket=bucket, Key=f"dv/{added['path']}")["Body"].read()
    (field,) = pq.read_schema(io.BytesIO(data))
    assert field.name.startswith("col-") and field.metadata[b"PARQUET:field_id"] == b"1"


def test_writers_in_between(cli, orders):
    """Whatever others write while files are put together is there afterwards, and nothing twice."""
    written, is_over = [], threading.Event()

    def write():
        while not is_over.is_set():
            try:
                orders.append(pa.table({"id": [1_000 + len(written)], "at": ["10:00 %x"]}))
                written.append(1_000 + len(written))
            except CommitFailedError:
                continue

    writer = threading.Thread(target=write)
    writer.start()
    try:
        versions = [cli.json("table", "optimize", orders.word)[0]["version"] for _ in range(5)]
    finally:
        is_over.set()
        writer.join()
    assert versions[0] is not None and written
    assert orders.ids() == list(range(80)) + written


def test_checkpoint(cli, s3, orders, shared):
    cli("table", "optimize", orders.word)
    (made,) = cli.json("table", "checkpoint", orders.word)
    assert (made["version"], made["isNew"], made["files"]) == (8, True, 2)
    assert "already" in cli("table", "checkpoint", orders.word)
    # Whoever reads it now has to take the checkpoint.
    for version in range(8):
        s3.delete_object(Bucket=orders.bucket, Key=f"{orders.path}/_delta_log/{version:020}.json")
    assert orders.ids() == list(range(80))
    frame = delta_sharing.load_as_pandas(shared(orders.spec).table("t"))
    assert sorted(frame["id"]) == list(range(80))


def test_vacuum(cli, s3, orders):
    old = keys(s3, orders)
    # A job is about to commit it.
    written = f"{orders.path}/part-0.parquet"
    cli("table", "optimize", orders.word)
    new = keys(s3, orders) - old
    # Nothing is old enough yet, unless somebody says so twice.
    (done,) = cli.json("table", "vacuum", orders.word)
    assert done["deletedFiles"] == 0 and keys(s3, orders) == old | new
    assert "--force" in fails(cli, 2, "table", "vacuum", orders.word, "--retain", "1s", "--yes")
    assert "deletedFileRetentionDuration" in fails(cli, 7, "table", "vacuum", orders.word, "--retain", "8d")
    soon = ("table", "vacuum", orders.word, "--retain", "1s", "--force")
    found, ends = set(), time.monotonic() + 30
    while found != old:
        assert time.monotonic() < ends, (found, old)
        found = {line["key"] for line in cli.json(*soon, "--dry-run")}
        assert found <= old
    assert "--yes" in fails(cli, 2, *soon)
    assert keys(s3, orders) == old | new and orders.ids(version=2) == list(range(30))
    s3.put_object(Bucket=orders.bucket, Key=written, Body=b"x")
    (done,) = cli.json(*soon, "--yes")
    assert done["deletedFiles"] == 8 and keys(s3, orders) == new | {written}
    assert orders.ids() == list(range(80))
    # Somebody knows that nobody is.
    while (asked := cli.run(*soon, "--uncommitted")).returncode == 0:
        assert time.monotonic() < ends + 30
    assert "nothing may be writing" in asked.stderr and written in keys(s3, orders)
    cli(*soon, "--yes", "--uncommitted")
    assert keys(s3, orders) == new
    assert orders.ids() == list(range(80))


def test_vacuum_takes_old_changes_along(cli, s3, bucket, storage_options):
    """What the change data feed wrote down belongs to its version, and is nobody's that is about to commit it."""
    table = Table(bucket, "feed", storage_options)
    table.append(pa.table({"id": list(range(10))}), configuration={"delta.enableChangeDataFeed": "true"})
    table.open().delete("id < 3")
    (written,) = [key for key in keys(s3, table) if "/_change_data/" in key]
    ends = time.monotonic() + 30
    while written in keys(s3, table):
        assert time.monotonic() < ends
        cli("table", "vacuum", table.word, "--retain", "1s", "--force", "--yes")
    assert table.ids() == list(range(3, 10))


def test_refusals(cli, s3, bucket, orders):
    assert "ALIAS/BUCKET/PATH" in fails(cli, 5, "table", "optimize", f"it/{bucket}/nowhere")
    fails(cli, 5, "table", "checkpoint", "it/no-such-bucket-here/t")
    # One that can't be looked after is no reason to leave the next.
    done = cli.run("table", "optimize", f"it/{bucket}/nowhere", orders.word)
    assert done.returncode == 5 and "optimized" in done.stdout, done
    # The rights are those of the user.
    name = f"reader-{uuid.uuid4().hex[:8]}"
    cli("admin", "user", "create", "it", name, "--policy", "readonly")
    (key,) = cli.json("admin", "key", "create", "it", name)
    cli("alias", "set", name, ENDPOINT, key["accessKey"], key["secretKey"])
    orders.append(pa.table({"id": [80], "at": ["10:00 %x"]}))
    fails(cli, 4, "table", "optimize", orders.word.replace("it/", f"{name}/", 1))
    assert orders.open().version() == 9 and orders.ids() == list(range(81))
    cli("alias", "remove", name)
    cli("admin", "user", "delete", "it", name)
