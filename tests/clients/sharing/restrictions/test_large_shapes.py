"""Valid files that are far larger decoded than stored, very wide or very deep are filtered, masked and compacted on a small node.

A worker that exceeded its memory would fail the query. The files come from pyarrow, which also reads the results.
"""

import functools
import io
import json
import string
import uuid

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq
import pytest
import requests
from harness.delta_fixture import put_commit
from harness.store import Store
from pyiceberg.catalog import load_catalog

MB = 1_000_000
REDACTED = str.maketrans(string.ascii_lowercase + string.digits, "x" * 26 + "n" * 10)
TYPES = {pa.int64(): "long", pa.string(): "string"}


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    started = Store(tmp_path_factory.mktemp("shapes"), n_drives=1, env={"LAKEPORT_MEMORY": "1GiB"}).start()
    started.cli("table", "warehouse", "create", "it/lake")
    started.cli("table", "namespace", "create", "it/lake/n")
    yield started
    started.close()


def document(seed, n_bytes):
    """A text that compresses well."""
    return (np.random.default_rng(seed).bytes(500).hex() * (n_bytes // 1000 + 1))[:n_bytes]


def encoded(tables, **options):
    """A file with one row group for each table."""
    out = io.BytesIO()
    with pq.ParquetWriter(out, tables[0].schema, store_schema=False, compression="zstd", **options) as writer:
        for table in tables:
            writer.write_table(table, row_group_size=len(table))
    return out.getvalue()


def rows_of(texts, keys, first=0, **more):
    keys = pa.array(keys, pa.int32())
    return pa.table({"id": np.arange(first, first + len(keys)), "text": pa.DictionaryArray.from_arrays(keys, texts), **more})


def plain(rows):
    return rows.set_column(1, "text", rows["text"].cast(pa.string()))


def repeated_documents():
    return encoded([rows_of([document(n, 80_000) for n in range(4)], np.arange(8192) % 4)])


def long_rows_at_the_end():
    return encoded([rows_of(["short", document(1, 200_000)], np.arange(200_000) >= 197_000)])


def long_rows_in_one_row_group():
    groups = [rows_of(["short", document(1, 200_000)], [n % 2] * size, 100_000 * n) for n, size in enumerate([100_000, 3000, 100_000])]
    return encoded(groups)


def shared_prefixes():
    group = plain(rows_of([document(1, 100_000) + str(n) for n in range(7)], np.arange(1000) % 7))
    groups = [group.set_column(0, "id", pa.array(np.arange(1000) + 1000 * n)) for n in range(7)]
    return encoded(groups, use_dictionary=False, column_encoding={"text": "DELTA_BYTE_ARRAY"}, write_statistics=False)


def rows_of_a_megabyte():
    group = plain(rows_of([document(n, MB) for n in range(50)], np.arange(50)))
    groups = [group.set_column(0, "id", pa.array(np.arange(50) + 50 * n)) for n in range(12)]
    return encoded(groups, use_dictionary=False, write_batch_size=4, write_statistics=False)


def long_lists():
    zeros = pa.ListArray.from_arrays(np.arange(501, dtype=np.int32) * 10_000, np.zeros(5 * MB, np.int64))
    return encoded([rows_of(["text"], [0] * 500, 500 * n, zeros=zeros) for n in range(14)])


def wide(n_rows):
    numbers = pa.array(np.arange(n_rows) % 1000)
    return encoded([rows_of(["text"], [0] * n_rows, **{f"c{n}": numbers for n in range(5000)})], use_dictionary=n_rows < 1000)


def many_columns():
    return wide(300)


def many_columns_with_large_pages():
    return wide(8000)


SHAPES = [repeated_documents, long_rows_at_the_end, long_rows_in_one_row_group, shared_prefixes, rows_of_a_megabyte, long_lists,
          many_columns, many_columns_with_large_pages]


@functools.cache
def file_of(shape):
    return shape()


def delta_type(kind):
    if pa.types.is_struct(kind):
        return {"type": "struct", "fields": [{"name": f.name, "type": delta_type(f.type), "nullable": True, "metadata": {}} for f in kind]}
    if pa.types.is_list(kind):
        return {"type": "array", "elementType": delta_type(kind.value_type), "containsNull": True}
    return TYPES[kind]


def schema_of(file):
    return pq.read_schema(io.BytesIO(file))


class DeltaTable:
    def __init__(self, store, files, schema=None):
        self.s3, self.bucket = store.s3(), f"b{uuid.uuid4().hex}"
        self.source, self.target = f"delta:{self.bucket}:t", f"it/{self.bucket}/t"
        self.s3.create_bucket(Bucket=self.bucket)
        fields = json.dumps(delta_type(pa.struct(schema or schema_of(files[0]))))
        metadata = {"id": str(uuid.uuid4()), "format": {"provider": "parquet", "options": {}}, "schemaString": fields,
                    "partitionColumns": [], "configuration": {}}
        actions = [{"protocol": {"minReaderVersion": 1, "minWriterVersion": 2}}, {"metaData": metadata}]
        for n, file in enumerate(files):
            self.s3.put_object(Bucket=self.bucket, Key=f"t/{n}.parquet", Body=file)
            added = {"path": f"{n}.parquet", "size": len(file), "partitionValues": {}, "modificationTime": 1, "dataChange": True}
            actions.append({"add": added})
        put_commit(self.s3, self.bucket, "t", 0, actions)

    def get(self, key):
        return self.s3.get_object(Bucket=self.bucket, Key=f"t/{key}")["Body"].read()

    def compacted(self):
        actions = map(json.loads, self.get(f"_delta_log/{1:020}.json").splitlines())
        return [self.get(action["add"]["path"]) for action in actions if "add" in action]


class IcebergTable:
    def __init__(self, store, files):
        self.s3, name = store.s3(), f"t{uuid.uuid4().hex}"
        self.source, self.target = f"iceberg:lake:n:{name}", f"it/lake/n/{name}"
        credential = f"{store.user}:{store.password}"
        catalog = load_catalog("lake", type="rest", uri=f"{store.endpoint}/_iceberg", warehouse="lake", credential=credential)
        self.table = catalog.create_table(f"n.{name}", schema_of(files[0]))
        uris = [f"{self.table.location()}/data/{n}.parquet" for n in range(len(files))]
        for uri, file in zip(uris, files, strict=True):
            self.s3.put_object(**self.object(uri), Body=file)
        self.table.add_files(uris)

    def object(self, uri):
        return dict(zip(("Bucket", "Key"), uri.removeprefix("s3://").split("/", 1), strict=True))

    def compacted(self):
        tasks = self.table.refresh().scan().plan_files()
        return [self.s3.get_object(**self.object(task.file.file_path))["Body"].read() for task in tasks]


def query(store, table, *options):
    name = f"s{uuid.uuid4().hex}"
    store.cli("table", "share", "create", f"it/{name}", "s", f"t:{table.source}", *options)
    token = store.cli_json("table", "share", "token", "create", f"it/{name}")[0]["profile"]["bearerToken"]
    url = f"{store.endpoint}/_delta-sharing/v1/shares/{name}/schemas/s/tables/t/query"
    return requests.post(url, json={}, headers={"Authorization": f"Bearer {token}"}, timeout=280)


def shared_files(store, table, *options):
    response = query(store, table, *options)
    assert response.ok, response.text
    lines = [json.loads(line) for line in response.text.splitlines() if line.strip()]
    return [requests.get(line["file"]["url"], timeout=280).content for line in lines if "file" in line]


def digest(files, change=lambda rows: rows):
    """The number of rows, a hash of their ids and texts, and a hash of the other columns' sums. Holds only a few rows at a time."""
    texts, sums = [], {}
    for file in files:
        for batch in pq.ParquetFile(io.BytesIO(file)).iter_batches(batch_size=500):
            rows = change(pa.Table.from_batches([batch]))
            texts += zip(rows["id"].to_pylist(), map(hash, rows["text"].to_pylist()), strict=True)
            for name, column in zip(rows.column_names[2:], rows.columns[2:], strict=True):
                numbers = pc.list_value_length(column) if pa.types.is_list(column.type) else column
                sums[name] = sums.get(name, 0) + (pc.sum(numbers).as_py() or 0)
    return len(texts), hash(tuple(sorted(texts))), hash(tuple(sums.items()))


each_shape = pytest.mark.parametrize("shape", SHAPES, ids=lambda shape: shape.__name__)
each_format = pytest.mark.parametrize("kind", [DeltaTable, IcebergTable], ids=["delta", "iceberg"])


@each_format
@each_shape
def test_a_row_filter(store, kind, shape):
    file = file_of(shape)
    found = shared_files(store, kind(store, [file]), "--row-filter", "id <> 5")
    assert digest(found) == digest([file], lambda rows: rows.filter(pc.field("id") != 5))


@each_format
@each_shape
def test_a_mask(store, kind, shape):
    def masked(rows):
        return rows.set_column(1, "text", pa.array([text[:-2].translate(REDACTED) + text[-2:] for text in rows["text"].to_pylist()]))

    file = file_of(shape)
    assert digest(shared_files(store, kind(store, [file]), "--mask", "text=last:2")) == digest([file], masked)


@each_format
@each_shape
def test_compaction(store, kind, shape):
    file = file_of(shape)
    files = [file, encoded([pa.Table.from_batches([next(pq.ParquetFile(io.BytesIO(file)).iter_batches(batch_size=2))])])]
    table = kind(store, files)
    store.cli("table", "optimize", table.target, timeout=280)
    [compacted] = table.compacted()
    assert digest([compacted]) == digest(files)


def nested(kind, depth):
    column = pa.array([1, 2, 3])
    for _ in range(depth):
        column = pa.StructArray.from_arrays([column], ["s"]) if kind == "struct" else pa.ListArray.from_arrays([0, 1, 2, 3], column)
    return pa.table({"id": [1, 2, 3], "deep": column})


@pytest.mark.parametrize(("kind", "depth"), [pytest.param("struct", 41, marks=pytest.mark.ci), ("array", 64)])
def test_a_delta_schema_at_the_limit_of_nesting(store, kind, depth):
    def values(files):
        return [value for file in files for value in pq.read_table(io.BytesIO(file))["deep"].to_pylist()]

    rows = nested(kind, depth)
    table = DeltaTable(store, [encoded([rows])] * 2, rows.schema)
    assert values(shared_files(store, table, "--row-filter", "id <> 1")) == rows["deep"].to_pylist()[1:] * 2
    store.cli("table", "optimize", table.target)
    assert values(table.compacted()) == rows["deep"].to_pylist() * 2

    rows = nested(kind, depth + 1)
    refused = store.cli("table", "optimize", DeltaTable(store, [encoded([rows])] * 2, rows.schema).target, check=False)
    assert "too deeply" in refused.stderr
