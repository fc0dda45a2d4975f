"""Makes a store write each kind of Parquet file, from rows that are known beforehand."""

import io
import json
import math
import random
import re
import struct
import uuid
from collections.abc import Callable
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Any

import pyarrow as pa
import pyarrow.csv
import pyarrow.parquet as pq
import requests
from deltalake import ColumnProperties, DeltaTable, WriterProperties, write_deltalake
from deltalake.transaction import AddAction

from harness.gauges import metric
from harness.rule_readers import Reader
from harness.sites import catalog

TYPE_ORDER, TOTAL_ORDER = 1, 2
# The last field of a footer, in Thrift's compact protocol: a list of unions of empty structs.
ORDERS = re.compile(rb"((?:[\x1c\x2c\x3c]\0\0)+)\0\Z")
N_ROWS = 600
# Both zeros, a null, NaN and a column without any number: the values for which column orders differ.
ROWS = pa.table({
    "id": pa.array(range(N_ROWS), pa.int64()),
    "price": pa.array([0.0, None, *(n / 4 for n in range(2, N_ROWS))], pa.float64()),
    "loss": pa.array([-0.0, *(-n / 4 for n in range(1, N_ROWS))], pa.float64()),
    "ratio": pa.array([math.nan if n % 7 == 3 else n / 8 for n in range(N_ROWS)], pa.float32()),
    "unknown": pa.array([math.nan] * N_ROWS, pa.float64()),
    "name": [f"name{n:03}" for n in range(N_ROWS)],
})
SPLICED, REWRITTEN = "lakeport_sharing_spliced_files_total", "lakeport_sharing_rewrites_total"


def column_orders(file: bytes) -> set[int]:
    """The field ids of the `ColumnOrder` unions in a file's footer."""
    orders = ORDERS.search(file[-8 - struct.unpack("<I", file[-8:-4])[0]:-8])
    assert orders, "the footer has no column orders"
    return {byte >> 4 for byte in orders[1][::3]}


def parquet(rows: pa.Table, **options: Any) -> bytes:
    out = io.BytesIO()
    pq.write_table(rows, out, **options)
    return out.getvalue()


def as_of_release_0_3(rows: pa.Table, **options: Any) -> bytes:
    """A file of flat columns, with the writer's name and the column orders that releases up to 0.3.0 wrote."""
    file = parquet(rows, store_schema=False, **options)
    start = len(file) - 8 - struct.unpack("<I", file[-8:-4])[0]
    writer, ours = pq.read_metadata(io.BytesIO(file)).created_by.encode(), b"parquet-rs version 60.1.0"
    footer = file[start:-8].replace(bytes([len(writer)]) + writer, bytes([len(ours)]) + ours)
    orders = b"".join(b"\x2c\0\0" if pa.types.is_floating(field.type) else b"\x1c\0\0" for field in rows.schema)
    footer = footer[:-len(orders) - 1] + orders + b"\0"
    return file[:start] + footer + struct.pack("<I", len(footer)) + b"PAR1"


@dataclass
class Written:
    """The files that the store wrote, and a share with them as its table `s.t`."""

    files: list[bytes]
    rows: pa.Table
    share: Reader
    # The folder of the Delta table that has the files, if they are stored in one.
    folder: str | None = None
    # Set if the files are checkpoints: the paths of the data files that they list.
    listed: list[str] | None = None


class Lake:
    """A new warehouse, whose bucket also holds Delta tables. Each of `KINDS` uses one."""

    def __init__(self, store: Any) -> None:
        self.store, self.s3, self.name = store, store.s3(), f"w{uuid.uuid4().hex[:10]}"
        self.delta_path, self.iceberg_path, self.location = f"it/{self.name}/d", f"it/{self.name}/n/i", f"s3://{self.name}/d"
        store.cli("table", "warehouse", "create", "it", self.name)
        self.catalog = catalog(store, self.name)
        self.catalog.create_namespace("n")

    def get(self, key: str) -> bytes:
        return bytes(self.s3.get_object(Bucket=self.name, Key=key.removeprefix(f"s3://{self.name}/"))["Body"].read())

    def keys(self, prefix: str) -> list[str]:
        return [item["Key"] for item in self.s3.list_objects_v2(Bucket=self.name, Prefix=prefix).get("Contents", [])]

    def delta(self) -> DeltaTable:
        return DeltaTable(self.location, storage_options=self.store.storage_options())

    def append(self, rows: pa.Table, **options: Any) -> None:
        """Writes no column index, because the oldest readers reject those of this deltalake."""
        properties = WriterProperties(default_column_properties=ColumnProperties(statistics_enabled="CHUNK"))
        options |= {"writer_properties": properties, "storage_options": self.store.storage_options()}
        write_deltalake(self.location, rows, mode="append", **options)

    def add_to_delta(self, name: str, file: bytes, rows: pa.Table) -> None:
        """Creates the Delta table with this file."""
        self.s3.put_object(Bucket=self.name, Key=f"d/{name}", Body=file)
        table = DeltaTable.create(self.location, rows.schema, storage_options=self.store.storage_options())
        add = AddAction(name, len(file), {}, 0, True, json.dumps({"numRecords": len(rows)}))
        table.create_write_transaction([add], "append", table.schema())

    def add_to_iceberg(self, name: str, file: bytes, rows: pa.Table, **properties: str) -> None:
        """Creates the Iceberg table with this file."""
        table = self.catalog.create_table("n.i", rows.schema, properties=properties)
        uri = f"{table.location()}/data/{name}"
        self.s3.put_object(Bucket=self.name, Key=uri.removeprefix(f"s3://{self.name}/"), Body=file)
        table.add_files([uri])

    def share(self, source: str, *options: str) -> Reader:
        self.store.cli("share", "create", f"it/{self.name}", "s", f"t:{source}", *options)
        token = self.store.cli_json("share", "token", "create", f"it/{self.name}")[0]["profile"]["bearerToken"]
        return Reader(self.store.endpoint, self.name, token, self.store.home)

    def served(self, rows: pa.Table, options: list[str], counter: str) -> Written:
        """Shares the Delta table under a rule. `counter` must count the files that this makes."""
        before = metric(self.store, counter)
        share = self.share(f"delta:{self.name}:d", *options)
        lines = map(json.loads, share.ask("t").text.splitlines())
        files = [requests.get(line["file"]["url"], timeout=60).content for line in lines if "file" in line]
        assert metric(self.store, counter) > before
        return Written(files, rows, share)

    def of_delta(self, rows: pa.Table) -> Written:
        return Written([self.get(uri) for uri in self.delta().file_uris()], rows, self.share(f"delta:{self.name}:d"), "d/")

    def iceberg_files(self) -> list[bytes]:
        return [self.get(task.file.file_path) for task in self.catalog.load_table("n.i").scan().plan_files()]

    def of_iceberg(self, rows: pa.Table) -> Written:
        return Written(self.iceberg_files(), rows, self.share(f"iceberg:{self.name}:n:i"))

    def load(self, suffix: str, content: bytes, *target: str) -> None:
        file = self.store.home / f"{self.name}.{suffix}"
        file.write_bytes(content)
        self.store.cli("table", "import", str(file), *target)


def filter_copy(lake: Lake) -> Written:
    lake.append(ROWS)
    return lake.served(ROWS[:400], ["--row-filter", "id < 400"], REWRITTEN)


def splice(lake: Lake) -> Written:
    lake.add_to_delta("arrow.parquet", parquet(ROWS, write_page_index=True), ROWS)
    rows = ROWS.drop_columns("name")
    return lake.served(rows, ["--columns", ",".join(rows.column_names)], SPLICED)


def splice_of_our_file(lake: Lake) -> Written:
    """Its source counts NaN, so it keeps the bounds and page indexes of floats."""
    optimize_delta(lake)
    rows = ROWS.drop_columns("name")
    return lake.served(rows, ["--columns", ",".join(rows.column_names)], SPLICED)


def splice_with_int96(lake: Lake) -> Written:
    times = [datetime(2026, 1, 1, tzinfo=UTC) + timedelta(hours=n) for n in range(N_ROWS)]
    rows = ROWS.select(["id", "name"]).append_column("at", pa.array(times, pa.timestamp("us", "UTC")))
    lake.add_to_delta("spark.parquet", parquet(rows, use_deprecated_int96_timestamps=True), rows)
    written = lake.served(rows.drop_columns("name"), ["--columns", "id,at"], SPLICED)
    assert pq.read_metadata(io.BytesIO(written.files[0])).schema.column(1).physical_type == "INT96"
    return written


def mask_patch(lake: Lake) -> Written:
    # Only a file of 1 MiB or more gets a patch.
    noise = random.Random(1)
    lake.append(ROWS.append_column("photo", pa.array([noise.randbytes(2_000) for _ in range(N_ROWS)])))
    rows = ROWS.set_column(2, "loss", pa.array([0.0] * N_ROWS))
    return lake.served(rows, ["--exclude-columns", "photo", "--mask", "loss=constant:0"], REWRITTEN)


def optimize_delta(lake: Lake) -> None:
    lake.append(ROWS[:300])
    lake.append(ROWS[300:])
    assert lake.store.cli_json("table", "optimize", lake.delta_path)[0]["addedFiles"] == 1


def optimized_delta(lake: Lake) -> Written:
    optimize_delta(lake)
    return lake.of_delta(ROWS)


def optimized_iceberg(lake: Lake) -> Written:
    table = lake.catalog.create_table("n.i", ROWS.schema)
    table.append(ROWS[:300])
    table.append(ROWS[300:])
    lake.store.cli("table", "optimize", lake.iceberg_path)
    assert len(lake.iceberg_files()) == 1
    return lake.of_iceberg(ROWS)


def import_csv(lake: Lake, *target: str) -> pa.Table:
    rows, text = ROWS.select(["id", "price", "name"]), io.BytesIO()
    pyarrow.csv.write_csv(rows, text)
    lake.load("csv", text.getvalue(), *target, "--type", "id=long", "--type", "price=double")
    return rows


def csv_as_delta(lake: Lake) -> Written:
    return lake.of_delta(import_csv(lake, lake.delta_path, "--format", "delta"))


def csv_as_iceberg(lake: Lake) -> Written:
    return lake.of_iceberg(import_csv(lake, lake.iceberg_path))


def parquet_as_delta(lake: Lake) -> Written:
    lake.load("parquet", as_of_release_0_3(ROWS), lake.delta_path, "--format", "delta")
    return lake.of_delta(ROWS)


def parquet_as_iceberg(lake: Lake) -> Written:
    lake.load("parquet", parquet(ROWS, write_page_index=True), lake.iceberg_path)
    return lake.of_iceberg(ROWS)


def write_checkpoint(lake: Lake) -> None:
    """With statistics as structs, a checkpoint has the table's floating-point columns."""
    lake.append(ROWS[:300], configuration={"delta.checkpoint.writeStatsAsStruct": "true"})
    lake.append(ROWS[300:])
    lake.store.cli("table", "checkpoint", lake.delta_path)


def of_checkpoint(lake: Lake, rows: pa.Table, listed: list[str]) -> Written:
    file = lake.get(f"d/_delta_log/{1:020}.checkpoint.parquet")
    assert "DOUBLE" in {column.physical_type for column in pq.read_metadata(io.BytesIO(file)).schema}
    return Written([file], rows, lake.share(f"delta:{lake.name}:d"), "d/", listed)


def data_paths(lake: Lake) -> list[str]:
    return [key.removeprefix("d/") for key in lake.keys("d/part-")]


def checkpoint(lake: Lake) -> Written:
    write_checkpoint(lake)
    return of_checkpoint(lake, ROWS, data_paths(lake))


def redacted_checkpoint(lake: Lake) -> Written:
    write_checkpoint(lake)
    before = lake.get(f"d/_delta_log/{1:020}.checkpoint.parquet")
    listed = data_paths(lake)
    lake.delta().delete("id >= 300")
    lake.store.cli("table", "erase-deleted", lake.delta_path, "--yes")
    written = of_checkpoint(lake, ROWS[:300], listed)
    assert written.files != [before]
    return written


def repaired_delta(lake: Lake) -> Written:
    lake.add_to_delta(f"part-00000-{uuid.uuid4()}.parquet", as_of_release_0_3(ROWS), ROWS)
    lake.store.cli("table", "optimize", lake.delta_path)
    return lake.of_delta(ROWS)


def repaired_iceberg(lake: Lake) -> Written:
    lake.add_to_iceberg(f"{uuid.uuid4()}.parquet", as_of_release_0_3(ROWS), ROWS)
    lake.store.cli("table", "optimize", lake.iceberg_path)
    return lake.of_iceberg(ROWS)


KINDS: dict[str, Callable[[Lake], Written]] = {make.__name__: make for make in (
    filter_copy, splice, splice_of_our_file, splice_with_int96, mask_patch, optimized_delta, optimized_iceberg,
    csv_as_delta, csv_as_iceberg, parquet_as_delta, parquet_as_iceberg, checkpoint, redacted_checkpoint,
    repaired_delta, repaired_iceberg,
)}
