"""A partition's own file is served unchanged only if it holds nothing of other partitions."""

import io
import json
import random
import uuid

import delta_sharing
import duckdb
import pandas as pd
import polars as pl
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import requests
from deltalake import Schema, convert_to_deltalake
from harness.delta_fixture import put_commit, put_vector
from harness.rule_owner import Owner, counted
from harness.store import Store

from sharing.streams.test_share_continuity import BATCH, ask, files

OWN = "tenant = current_recipient('tenant')"
RULES = [["--partition-filter", OWN], ["--row-filter", OWN], ["--partition-filter", OWN, "--rewrite", "on"]]
CLIENTS = ["a of acme", "m of globex", "z of acme"]
ROWS = pa.table({"id": [1, 3], "client": CLIENTS[::2]})


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    started = Store(tmp_path_factory.mktemp("unchanged"), n_drives=1).start()
    yield started
    started.close()


def by_duckdb(path, kind):
    duckdb.sql(f"copy (select id, client::{kind} as client from ROWS, range(50)) to '{path}'")


def with_attrs(path):
    frame = ROWS.to_pandas()
    frame.attrs["largest"] = "globex"
    frame.to_parquet(path)


def categorical():
    return pa.table({"id": [1, 3], "client": pa.DictionaryArray.from_arrays([0, 2], CLIENTS)})


ORDINARY = {
    "pyarrow": lambda path: pq.write_table(ROWS, path),
    "pyarrow-index": lambda path: pq.write_table(ROWS, path, write_page_index=True, data_page_version="2.0", row_group_size=1),
    "pandas": lambda path: ROWS.to_pandas().to_parquet(path),
    "polars": lambda path: pl.from_arrow(ROWS).write_parquet(path),
    "duckdb": lambda path: by_duckdb(path, "varchar"),
}
WITH_SURPLUS = {
    "categorical": lambda path: pq.write_table(categorical(), path),
    "no-arrow-schema": lambda path: pq.write_table(categorical(), path, store_schema=False),
    "note": lambda path: pq.write_table(ROWS.replace_schema_metadata({"tenants": "acme, globex"}), path),
    "attrs": with_attrs,
    "polars-enum": lambda path: pl.from_arrow(ROWS).cast({"client": pl.Enum(CLIENTS)}).write_parquet(path),
    "duckdb-enum": lambda path: by_duckdb(path, f"enum{tuple(CLIENTS)}"),
}


def shared(store, contents, *rule):
    """A recipient of the Delta table `c`, whose partition has these files."""
    owner = Owner(store, pa.table({"id": [0], "tenant": ["acme"]}), "tenant").share()
    for content in contents:
        store.s3().put_object(Bucket=owner.name, Key=f"c/tenant=acme/{uuid.uuid4()}.parquet", Body=content)
    tenant = Schema.from_arrow(pa.schema([("tenant", pa.string())]))
    convert_to_deltalake(f"s3://{owner.name}/c", partition_by=tenant, partition_strategy="hive", storage_options=store.storage_options())
    owner.update("--add", f"s:c:delta:{owner.name}:c")
    owner.update(*rule)
    return owner.recipient("acme", "tenant=acme")


def served(reader, table="c", **query):
    return [requests.get(file["url"]).content for file in files(ask(reader, table, **{"agent": BATCH, **query}))]


def text_of(content):
    """With the dictionary and the Arrow schema decoded."""
    table = pq.read_table(io.BytesIO(content), read_dictionary=["client"])
    return f"{content} {table.schema.metadata} {table.field('client').metadata} {table['client'].chunk(0).dictionary}"


def rows_of(content):
    return pq.read_table(io.BytesIO(content)).to_pylist()


@pytest.mark.parametrize("rule", RULES[:2], ids=["partition", "row"])
@pytest.mark.parametrize("writer", [*ORDINARY, *WITH_SURPLUS])
def test_only_files_with_surplus_are_copied(store, tmp_path, writer, rule):
    (ORDINARY | WITH_SURPLUS)[writer](tmp_path / "file.parquet")
    source = (tmp_path / "file.parquet").read_bytes()
    assert ("globex" in text_of(source)) == (writer in WITH_SURPLUS)
    [content] = served(shared(store, [source], *rule))
    assert (content == source) == (writer in ORDINARY)
    assert "globex" not in text_of(content) and rows_of(content) == rows_of(source)


@pytest.mark.ci
@pytest.mark.parametrize("rule", RULES, ids=["partition", "row", "rewrite"])
def test_pyiceberg_categories_stay_with_their_tenant(store, rule):
    frame = pd.DataFrame({"id": [1, 2, 3], "tenant": ["acme", "globex", "acme"], "client": pd.Categorical(CLIENTS)})
    owner = Owner(store, pa.table({"id": [0], "tenant": ["acme"], "client": ["first"]}), "tenant").share_history(*rule)
    owner.iceberg().append(pa.Table.from_pandas(frame, preserve_index=False))
    reader = owner.recipient("acme", "tenant=acme")
    for query in {}, {"startingVersion": 1}:
        contents = served(reader, "i", **query)
        assert sorted(row["id"] for content in contents for row in rows_of(content)) == [0, 1, 3]
        assert not any("globex" in text_of(content) for content in contents)
    received = delta_sharing.load_as_pandas(reader.url("i"))
    assert sorted(received["client"].astype("category").cat.categories) == ["a of acme", "first", "z of acme"]


def written(table):
    content = io.BytesIO()
    pq.write_table(table, content)
    return content.getvalue()


def test_a_copy_takes_the_column_mapping_and_deletion_vector_of_its_source(store):
    owner, s3 = Owner(store, pa.table({"id": [0], "tenant": ["acme"]}), "tenant").share_history(), store.s3()
    fields = [
        {"name": name, "type": kind, "nullable": True, "metadata": {"delta.columnMapping.id": n, "delta.columnMapping.physicalName": own}}
        for n, name, kind, own in [(1, "id", "long", "id"), (2, "renamed", "string", "client"), (3, "tenant", "string", "tenant")]
    ]
    content, features = written(categorical()), ["deletionVectors", "columnMapping"]
    s3.put_object(Bucket=owner.name, Key="c/own.parquet", Body=content)
    protocol = {"minReaderVersion": 3, "minWriterVersion": 7, "readerFeatures": features, "writerFeatures": features}
    metadata = {"id": str(uuid.uuid4()), "format": {"provider": "parquet", "options": {}}, "partitionColumns": ["tenant"]}
    metadata |= {"schemaString": json.dumps({"type": "struct", "fields": fields}), "configuration": {"delta.columnMapping.mode": "name"}}
    add = {"path": "own.parquet", "size": len(content), "modificationTime": 1, "dataChange": True, "partitionValues": {"tenant": "acme"}}
    add |= {"stats": '{"numRecords":2,"maxValues":{"client":"z of globex"}}', "deletionVector": put_vector(s3, owner.name, "c", [0])}
    put_commit(s3, owner.name, "c", 0, [{"protocol": protocol}, {"metaData": metadata}, {"add": add}])
    owner.update("--add", f"s:c:delta:{owner.name}:c")
    owner.update(*RULES[0])
    reader = owner.recipient("acme", "tenant=acme")
    assert reader.pandas("c", use_delta_format=True) == [{"id": 3, "renamed": "z of acme", "tenant": "acme"}]
    response = ask(reader, "c", agent=BATCH, form="delta;readerfeatures=deletionvectors,columnmapping")
    [file] = files(response)
    assert "globex" not in response.text + text_of(requests.get(file["path"]).content)


def test_a_large_file_is_decoded_once(own_store):
    store, chance = own_store(n_drives=1), random.Random(1)
    source = written(pa.table({"id": range(100_000), "client": [chance.randbytes(16).hex() for _ in range(100_000)]}))
    reader = shared(store, [source], *RULES[0])
    assert served(reader) == served(reader) == [source]
    assert counted(store, "lakeport_sharing_checked_bytes_total") == len(source)
    store.restart()
    assert served(reader) == [source]
    assert counted(store, "lakeport_sharing_checked_bytes_total") == 0
