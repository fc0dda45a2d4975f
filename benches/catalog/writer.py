#!/usr/bin/env python3
"""Makes Iceberg tables of many files by PyIceberg, in a namespace that is there.

    writer.py named --endpoint http://127.0.0.1:9000 --table t --files 100000
    writer.py small --endpoint http://127.0.0.1:9000 --table t --files 2000

`named`: the files stand in real manifests, with statistics, and only the first of each commit exists: sharing a table of
more than 10,000 files reads no other footer. `small`:
real files of about a mebibyte, in as many commits as a job that appends now and then makes. Prints how many files
there are, and their bytes.
"""

import argparse
import io
import json
import struct
import sys
import uuid

import numpy
import pyarrow as pa
import pyarrow.parquet as pq
from pyiceberg.catalog import load_catalog
from pyiceberg.manifest import DataFile, DataFileContent, FileFormat
from pyiceberg.schema import Schema
from pyiceberg.typedef import Record
from pyiceberg.types import DoubleType, LongType, NestedField, StringType, TimestamptzType

SCHEMA = Schema(
    NestedField(1, "id", LongType()), NestedField(2, "name", StringType()),
    NestedField(3, "price", DoubleType()), NestedField(4, "at", TimestamptzType()))
ROWS = 1_000
# Files of one commit, and so of one manifest.
NAMED_AT_ONCE, SMALL_AT_ONCE = 10_000, 100
# So many of the rows below make a mebibyte, packed.
SMALL_ROWS = 40_000
# PyIceberg counts what rows take in memory: numbers of eight bytes, texts of nine, and where these begin. Some more,
# so that no file is left over.
ROW_BYTES, TARGET = 41, "write.target-file-size-bytes"


def named(table, n_files):
    for start in range(0, n_files, NAMED_AT_ONCE):
        with table.transaction() as transaction, transaction.update_snapshot().fast_append() as append:
            for n in range(start, min(start + NAMED_AT_ONCE, n_files)):
                append.append_data_file(named_file(table, n, exists=n == start))


def named_file(table, n, exists):
    """A file with the statistics that PyIceberg takes from the footers of those that it writes."""
    long, double = (lambda x: struct.pack("<q", x)), (lambda x: struct.pack("<d", x))
    minute = 60_000_000
    columns = range(1, 5)
    path, size = f"{table.location()}/data/00000-{n}-{uuid.uuid4()}.parquet", 10_000 + n
    if exists:
        pq.write_table(rows(numpy.random.default_rng(n), 0, 1)[:ROWS], body := io.BytesIO())
        with table.io.new_output(path).create() as file:
            size = file.write(body.getvalue())
    return DataFile.from_args(
        content=DataFileContent.DATA, file_path=path, file_format=FileFormat.PARQUET,
        partition=Record(), record_count=ROWS, file_size_in_bytes=size, column_sizes=dict.fromkeys(columns, 2_500),
        value_counts=dict.fromkeys(columns, ROWS), null_value_counts=dict.fromkeys(columns, 0), nan_value_counts={},
        lower_bounds={1: long(n * ROWS), 2: b"a%08d" % n, 3: double(n), 4: long(n * minute)},
        upper_bounds={1: long(n * ROWS + ROWS - 1), 2: b"z%08d" % n, 3: double(n + 1), 4: long(n * minute + minute - 1)},
        key_metadata=None, split_offsets=[4], equality_ids=None, sort_order_id=None, spec_id=0)


def small(table, n_files):
    with table.transaction() as transaction:
        transaction.set_properties({TARGET: str(SMALL_ROWS * ROW_BYTES + 1_000)})
    random = numpy.random.default_rng(1)
    for start in range(0, n_files, SMALL_AT_ONCE):
        table.append(rows(random, start, min(SMALL_AT_ONCE, n_files - start)))
    # It was for this writer alone: whoever compacts the table would take its files for good ones.
    with table.transaction() as transaction:
        transaction.remove_properties(TARGET)


def rows(random, start, n_files):
    """Rows for so many files. Some of what is in them can be packed, as in tables of orders."""
    n = n_files * SMALL_ROWS
    ids = numpy.arange(n) + start * SMALL_ROWS
    names = pa.array(random.integers(10**8, 10**9, n)).cast(pa.string())
    at = pa.array(ids * 1_000_003, pa.timestamp("us", "UTC"))
    return pa.table([pa.array(ids), names, pa.array(random.random(n)), at], schema=SCHEMA.as_arrow())


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("kind", choices=["named", "small"])
    parser.add_argument("--endpoint", required=True)
    parser.add_argument("--access-key", default="minioadmin")
    parser.add_argument("--secret-key", default="minioadmin")
    parser.add_argument("--warehouse", default="bench")
    parser.add_argument("--namespace", default="n")
    parser.add_argument("--table", required=True)
    parser.add_argument("--files", type=int, required=True)
    options = parser.parse_args()
    catalog = load_catalog("bench", type="rest", uri=f"{options.endpoint}/_iceberg", warehouse=options.warehouse,
                           credential=f"{options.access_key}:{options.secret_key}")
    table = catalog.create_table(f"{options.namespace}.{options.table}", SCHEMA)
    {"named": named, "small": small}[options.kind](table, options.files)
    summary = table.refresh().current_snapshot().summary
    made = {"files": int(summary["total-data-files"]), "bytes": int(summary["total-files-size"]), "rows": int(summary["total-records"])}
    if options.kind == "named" and made["files"] != options.files:
        sys.exit(f"{options.files} files were to be there, {made['files']} are")
    print(json.dumps(made))


if __name__ == "__main__":
    main()
