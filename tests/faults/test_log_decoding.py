"""Checkpoints and delete files are decoded in workers: a bad one fails the queries of its table, and nothing else."""

import io
import json
import re
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import requests
from deltalake import DeltaTable, write_deltalake
from harness.rule_owner import counted
from harness.sites import catalog
from harness.upserts import equality_deletes, live_files, position_deletes, row_delta
from pyiceberg.manifest import DataFile, DataFileContent

CHECKPOINT = "t/_delta_log/00000000000000000001.checkpoint.parquet"
NODE_PEAK_MAX = 600 << 20


@pytest.fixture
def store(make_store):
    return make_store(n_drives=1, env={"LAKEPORT_WORKER_MEMORY": "256MiB"}).start()


def share(store, spec):
    """Returns a function that queries the table."""
    store.cli("share", "create", "it/docs", "s", spec)
    store.cli("recipient", "create", "it/reader", "--share", "docs")
    token = store.cli_json("recipient", "token", "create", "it/reader")[0]["profile"]["bearerToken"]
    url = f"{store.endpoint}/_delta-sharing/v1/shares/docs/schemas/s/tables/t/query"
    return lambda: requests.post(url, json={}, headers={"Authorization": f"Bearer {token}"}, timeout=120)


def files_of(response):
    assert response.ok, response.text
    lines = [json.loads(line) for line in response.text.splitlines()]
    return [line["file"] for line in lines if "file" in line]


def tasks(store, name):
    return counted(store, f'lakeport_worker_tasks_total{{task="{name}"}}')


def peak_bytes(store):
    return int(re.search(r"VmHWM:\s+(\d+)", Path(f"/proc/{store.process.pid}/status").read_text())[1]) << 10


def encoded(rows, **options):
    body = io.BytesIO()
    pq.write_table(rows, body, store_schema=False, write_statistics=False, **options)
    return body.getvalue()


def damaged(body, column):
    """Overwrites the header of the column's first page."""
    group = pq.read_metadata(io.BytesIO(body)).row_group(0)
    chunk = next(group.column(at) for at in range(group.num_columns) if group.column(at).path_in_schema == column)
    start = chunk.dictionary_page_offset or chunk.data_page_offset
    return body[:start] + b"\x15\x04\x15\xfe\xff\xff\xff\x07" + body[start + 8:]


def with_add_field(actions, name, values):
    adds = actions["add"].combine_chunks()
    fields = {field.name: adds.field(field.name) for field in adds.type} | {name: values}
    adds = pa.StructArray.from_arrays(list(fields.values()), list(fields), mask=adds.is_null())
    return actions.set_column(actions.column_names.index("add"), "add", adds)


def with_tags(actions, n_tags, text):
    """Gives each file tags whose text is stored once, in a dictionary."""
    offsets = [0]
    for is_add in actions["add"].is_valid().to_pylist():
        offsets.append(offsets[-1] + n_tags * is_add)
    texts = pa.DictionaryArray.from_arrays(pa.repeat(0, offsets[-1]), [text])
    return with_add_field(actions, "tags", pa.MapArray.from_arrays(offsets, pa.repeat("k", offsets[-1]), texts))


def too_deep(actions):
    nested = pa.nulls(len(actions), pa.int8())
    for _ in range(500):
        nested = pa.StructArray.from_arrays([nested], ["inner"])
    return encoded(actions.append_column("deep", nested))


@pytest.fixture
def actions(store):
    """The checkpoint of a table with two files, which only that checkpoint lists."""
    s3 = store.s3()
    s3.create_bucket(Bucket="lake")
    for n in range(2):
        write_deltalake("s3://lake/t", pa.table({"id": [n]}), mode="append", storage_options=store.storage_options())
    DeltaTable("s3://lake/t", storage_options=store.storage_options()).create_checkpoint()
    return pq.read_table(io.BytesIO(s3.get_object(Bucket="lake", Key=CHECKPOINT)["Body"].read()))


@pytest.mark.ci
def test_a_bad_checkpoint_fails_only_its_queries(store, actions):
    query = share(store, "t:delta:lake:t")
    valid = encoded(actions)
    cases = {"deep": too_deep(actions), "damaged": damaged(valid, "add.path")}
    # The node refuses the first, the second ends a worker, and the third is not decoded.
    cases |= {f"actions of {size} MB": encoded(with_tags(actions, size * 10, "x" * 100_000)) for size in (70, 600, 1500)}
    for name, body in cases.items():
        assert len(body) < 1 << 20
        store.s3().put_object(Bucket="lake", Key=CHECKPOINT, Body=body)
        for _ in range(2):
            refused = query()
            assert refused.status_code == 400 and "ask its provider" in refused.text, (name, refused.text)
            assert "checkpoint.parquet" not in refused.text
        store.s3().put_object(Bucket="lake", Key=CHECKPOINT, Body=valid)
        assert len(files_of(query())) == 2, name
    assert CHECKPOINT in store.log() and "one of its actions takes more than 64 MiB" in store.log()
    assert store.log().count("a file ended a worker") == counted(store, 'lakeport_worker_failures_total{cause="verdict"}') == 1
    assert tasks(store, "checkpoint") > 0 and peak_bytes(store) < NODE_PEAK_MAX


def test_a_checkpoint_of_large_actions_is_read_in_small_batches(store, actions):
    query = share(store, "t:delta:lake:t")
    is_add = actions["add"].is_valid()
    n_files = 3_000
    adds = actions.filter(is_add).take([0] * n_files)
    many = pa.concat_tables([adds, actions.filter(actions["add"].is_null())])
    many = with_add_field(many, "path", pa.array([f"{n}.parquet" for n in range(len(many))]))
    store.s3().put_object(Bucket="lake", Key=CHECKPOINT, Body=encoded(with_tags(many, 1, "x" * 300_000)))
    assert len(files_of(query())) == n_files
    assert peak_bytes(store) < NODE_PEAK_MAX


@pytest.mark.parametrize("kind", ["position-deletes", "equality-keys"])
def test_a_damaged_delete_file_fails_only_its_queries(store, kind):
    store.cli("table", "warehouse", "create", "it/lake")
    owner, rows = catalog(store), pa.table({"id": [1, 2, 3]})
    owner.create_namespace("n")
    table = owner.create_table("n.t", rows.schema)
    table.append(rows)
    query = share(store, "t:uniform:lake:n:t")
    if kind == "position-deletes":
        deletes, column = position_deletes(table, [(live_files(table, DataFileContent.DATA)[0].file_path, 1)]), "pos"
    else:
        deletes, column = equality_deletes(table, pa.table({"id": [2]})), "id"
    row_delta(table, [deletes])
    [file] = files_of(query())
    assert pq.read_table(io.BytesIO(requests.get(file["url"], timeout=60).content))["id"].to_pylist() == [1, 3]
    assert tasks(store, kind) > 0

    path = f"{table.location()}/damaged-deletes.parquet"
    with table.io.new_input(deletes.file_path).open() as valid, table.io.new_output(path).create() as out:
        out.write(damaged(valid.read(), column))
    names = ["content", "file_format", "partition", "record_count", "file_size_in_bytes", "equality_ids"]
    row_delta(table, [DataFile.from_args(file_path=path, **{name: getattr(deletes, name) for name in names})])
    refused = query()
    assert refused.status_code == 400 and "ask its provider" in refused.text and "damaged-deletes" not in refused.text, refused.text
    assert "damaged-deletes" in store.log() and peak_bytes(store) < NODE_PEAK_MAX
