"""Rewritten files as bare Parquet: partition columns, added columns and struct fields, and variants."""

import io
import json
import uuid
from datetime import date

import delta_sharing
import duckdb
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import requests
from conftest import ACCESS_KEY, ENDPOINT, SECRET_KEY
from deltalake import DeltaTable, write_deltalake
from harness.iceberg_tables import adopt, by_key, commit, fields_of, put, with_ids
from harness.share_views import Log, field, sharing
from pyiceberg.catalog import load_catalog
from pyiceberg.manifest import DataFile, DataFileContent, FileFormat
from pyiceberg.typedef import Record
from pyiceberg.types import StringType

SELF_CONTAINED = "--self-contained", "on"
REWRITE = "--rewrite", "on"
VARIANTS = [
    "{'a': 1, 'b': 'rest', 'l': [1, NULL, 3], 'o': {'s': repeat('x', 70), 'z': true}}",
    "{'a': 'another type', 'l': range(300)::INTEGER[]}",
    "{'d': DATE '2026-01-02', 'n': 1.25::DECIMAL(9, 2), 'w': -1.5::DECIMAL(30, 1), 'f': 0.5::DOUBLE, 'y': false}",
    "{'t': TIMESTAMP '2026-01-02 03:04:05', 'u': UUID '12345678-1234-1234-1234-123456789abc', 'o': {'s': 'short'}}",
    "7",
]
SHREDDING = (
    "STRUCT(a INTEGER, l INTEGER[], o STRUCT(s VARCHAR), d DATE, n DECIMAL(9, 2), w DECIMAL(30, 1), f DOUBLE, y BOOLEAN,"
    " t TIMESTAMP, u UUID)"
)


@pytest.fixture
def share(cli, tmp_path):
    with sharing(cli, tmp_path) as share:
        yield share


@pytest.fixture(scope="module")
def create(warehouse):
    catalog = load_catalog("lake", type="rest", uri=f"{ENDPOINT}/_iceberg", warehouse=warehouse, credential=f"{ACCESS_KEY}:{SECRET_KEY}")
    catalog.create_namespace("bare")

    def create(columns):
        name = f"t{uuid.uuid4().hex[:8]}"
        return catalog.create_table(f"bare.{name}", pa.schema(columns)), f"iceberg:{warehouse}:bare:{name}"

    return create


def bare_rows(shared):
    """The rows of the files alone."""
    files = (requests.get(file["url"], timeout=60).content for file in shared.files())
    return by_key(row for file in files for row in pq.ParquetFile(io.BytesIO(file)).read().to_pylist())


@pytest.mark.ci
def test_delta_files_have_partition_columns_and_added_columns(bucket, storage_options, share, cli):
    uri, day = f"s3://{bucket}/t", date(2026, 1, 2)
    old = [{"k": 1, "region": "a/b c", "day": day}, {"k": 2, "region": None, "day": day}]
    new = {"k": 3, "region": "MARKER", "day": day, "note": "n"}
    options = {"storage_options": storage_options, "partition_by": ["region", "day"]}
    write_deltalake(uri, pa.Table.from_pylist(old), configuration={"delta.enableChangeDataFeed": "true"}, **options)
    write_deltalake(uri, pa.Table.from_pylist([new]), mode="append", schema_mode="merge", **options)
    expected = [*(row | {"note": None} for row in old), new]

    shared = share(f"delta:{bucket}:t", *REWRITE, "--history", "on")
    assert bare_rows(shared) == [{"k": 1}, {"k": 2}, {"k": 3, "note": "n"}]
    shared.headers["User-Agent"] = "Delta-Sharing-Tableau/1.0.1"
    assert bare_rows(shared) == expected
    del shared.headers["User-Agent"]
    shared.update("--rewrite", "off", *SELF_CONTAINED)
    assert bare_rows(shared) == shared.rows() == expected
    assert "selfContained: true" in cli("apply", "it", "--export")

    DeltaTable(uri, storage_options=storage_options).delete("k = 1")
    for use_delta_format in False, True:
        changes = delta_sharing.load_table_changes_as_pandas(shared.url, starting_version=2, use_delta_format=use_delta_format)
        assert changes[["k", "region", "_change_type"]].values.tolist() == [[1, "a/b c", "delete"]]

    shared.update("--columns", "k,day", "--partition-filter", "region IS NOT NULL")
    assert bare_rows(shared) == [{"k": 3, "day": day}]
    everything = shared.everything()
    assert "MARKER" not in everything and "region" not in everything


def test_iceberg_files_have_identity_partitions_and_added_columns(create, share):
    table, source = create({"k": pa.int64(), "region": pa.string()})
    table.update_spec().add_identity("region").commit()
    adopt(table, [put(table, with_ids(pa.table({"k": [k]}), 1), [region]) for k, region in [(1, "de"), (2, None)]], mapping=False)
    table.append(pa.table({"k": [3], "region": ["fr"]}))
    table.update_schema().add_column("note", StringType()).commit()
    table.append(pa.table({"k": [4], "region": ["it"], "note": ["n"]}))
    shared = share(source, *SELF_CONTAINED)
    expected = [{"k": k, "region": region, "note": "n" if k == 4 else None} for k, region in enumerate(["de", None, "fr", "it"], 1)]
    assert bare_rows(shared) == shared.rows() == expected
    assert shared.rewritten() == [True, True, True, False]


@pytest.mark.parametrize("place", ["struct", "list", "map"])
def test_old_files_get_a_field_that_was_added_to_a_struct(s3, bucket, share, place):
    def kinds(names):
        delta = {"type": "struct", "fields": [field(name, "long") for name in names]}
        arrow = pa.struct([(name, pa.int64()) for name in names])
        return {
            "struct": ({"type": "struct", "fields": [field("in", delta)]}, pa.struct([("in", arrow)])),
            "list": ({"type": "array", "elementType": delta, "containsNull": True}, pa.list_(arrow)),
            "map": ({"type": "map", "keyType": "string", "valueType": delta, "valueContainsNull": True}, pa.map_(pa.string(), arrow)),
        }[place]

    def nest(value):
        return {"struct": {"in": value}, "list": [value], "map": [("key", value)]}[place]

    log, shared = Log(s3, bucket, []), None
    for k, names in enumerate(["x", "xy", "xyz"]):
        delta, arrow = kinds(names)
        rows = pa.table({"k": [k], "a": pa.array([nest(dict.fromkeys(names, 1))], arrow)})
        log.commit(log.metadata([field("k", "long"), field("a", delta)]), {"add": log.file(rows)})
        shared = shared or share(log.source, *REWRITE)
        expected = [{"k": n, "a": nest(dict.fromkeys(names) | dict.fromkeys(names[: n + 1], 1))} for n in range(k + 1)]
        assert bare_rows(shared) == by_key(expected)
        assert shared.rewritten() == [True] * k + [False]


def shredded_file(path):
    """Has DuckDB write the variants, and returns them as it reads them."""
    rows = " UNION ALL ".join(f"SELECT {k}::BIGINT AS k, ({value})::VARIANT AS v" for k, value in enumerate(VARIANTS))
    duckdb.sql(f"COPY ({rows}) TO '{path}' (SHREDDING {{v: '{SHREDDING}'}}, FIELD_IDS {{k: 1, v: 2}})")
    assert "typed_value" in str(pq.ParquetFile(path).schema)
    return [json.loads(text) for (text,) in duckdb.sql(f"SELECT v::JSON FROM '{path}' ORDER BY k").fetchall()]


def decoded(shared):
    """DuckDB has a space where ISO 8601 has a T."""
    return [json.loads(row["v"].replace("02T03", "02 03")) for row in shared.rows()]


def test_shredded_delta_variants_are_reconstructed(s3, bucket, share, tmp_path):
    path = tmp_path / "v.parquet"
    expected, log = shredded_file(path), Log(s3, bucket, ["variantType", "variantShredding"])
    s3.put_object(Bucket=bucket, Key=f"{log.prefix}/v.parquet", Body=path.read_bytes())
    add = {"path": "v.parquet", "partitionValues": {}, "size": path.stat().st_size, "dataChange": True, "modificationTime": 1}
    log.commit(log.metadata([field("k", "long"), field("v", "variant")]), {"add": add})
    assert decoded(share(log.source, *REWRITE)) == expected


def test_iceberg_variants_are_served(create, share, tmp_path):
    path = tmp_path / "v.parquet"
    expected, (table, source) = shredded_file(path), create({"k": pa.int64()})
    location = f"{table.location()}/v.parquet"
    with table.io.new_output(location).create() as out:
        out.write(path.read_bytes())
    facts = {"content": DataFileContent.DATA, "file_format": FileFormat.PARQUET, "partition": Record(), "record_count": len(VARIANTS)}
    adopt(table, [DataFile.from_args(file_path=location, file_size_in_bytes=path.stat().st_size, **facts)], mapping=False)
    # PyIceberg can't load a table with a variant, so this is its last commit.
    fields = [*fields_of(table), {"id": 2, "name": "v", "type": "variant", "required": False}]
    table.refresh = lambda: table
    commit(
        table,
        {"action": "upgrade-format-version", "format-version": 3},
        {"action": "add-schema", "schema": {"type": "struct", "fields": fields}},
        {"action": "set-current-schema", "schema-id": -1},
    )
    assert decoded(share(source, *REWRITE)) == expected
