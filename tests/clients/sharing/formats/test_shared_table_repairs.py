"""Recipients get the right rows, or a refusal with a remedy, after a shared table's files or schema were replaced."""

import io
import json

import delta_sharing
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import requests
from conftest import ACCESS_KEY, ENDPOINT, SECRET_KEY
from pyiceberg.catalog import load_catalog

from sharing.protocol.test_sharing_protocol import lines_of, query, update


@pytest.fixture(scope="module")
def catalog(warehouse):
    catalog = load_catalog("lake", type="rest", uri=f"{ENDPOINT}/_iceberg", warehouse=warehouse, credential=f"{ACCESS_KEY}:{SECRET_KEY}")
    catalog.create_namespace("repairs")
    return catalog


def rows(*keys):
    return pa.table({"k": list(keys)})


def put(s3, bucket, key, content):
    body = io.BytesIO()
    pq.write_table(content, body)
    s3.put_object(Bucket=bucket, Key=key, Body=body.getvalue())
    return f"s3://{bucket}/{key}"


def feed(profile, start, end=None):
    frame = delta_sharing.load_table_changes_as_pandas(profile.table("t"), starting_version=start, ending_version=end)
    return sorted(frame[["_commit_version", "_change_type", "k"]].itertuples(index=False, name=None))


def refusal(profile, start, end=None):
    with pytest.raises(requests.HTTPError) as refused:
        feed(profile, start, end)
    assert refused.value.response.status_code == 400
    return refused.value.response.json()["message"]


@pytest.mark.ci
def test_a_replaced_delta_commit_is_seen_by_plain_and_paged_queries(s3, bucket, shared):
    def commit(version, name, *more, **condition):
        put(s3, bucket, f"t/{name}", rows(1))
        add = {"path": name, "size": 1, "partitionValues": {}, "modificationTime": 1, "dataChange": True}
        body = "\n".join(map(json.dumps, [*more, {"add": add}]))
        s3.put_object(Bucket=bucket, Key=f"t/_delta_log/{version:020}.json", Body=body, **condition)

    def check(*names):
        for options in {}, {"maxFiles": 10}:
            urls = [line["file"]["url"] for line in lines_of(query(profile, **options)) if "file" in line]
            assert sorted(url.split("?")[0].rpartition("/")[2] for url in urls) == list(names)

    schema = {"type": "struct", "fields": [{"name": "k", "type": "long", "nullable": True, "metadata": {}}]}
    metadata = {"id": "id", "format": {"provider": "parquet", "options": {}}, "schemaString": json.dumps(schema),
                "partitionColumns": [], "configuration": {}}
    commit(0, "a", {"protocol": {"minReaderVersion": 1, "minWriterVersion": 2}}, {"metaData": metadata})
    commit(1, "b")
    commit(2, "c")
    profile = shared(f"t:delta:{bucket}:t/", history=True)
    check("a", "b", "c")
    commit(1, "x", IfMatch=s3.head_object(Bucket=bucket, Key=f"t/_delta_log/{1:020}.json")["ETag"])
    check("a", "c", "x")
    s3.delete_object(Bucket=bucket, Key=f"t/_delta_log/{1:020}.json")
    commit(1, "y")
    commit(3, "d")
    check("a", "c", "d", "y")


@pytest.mark.parametrize("keys", [(3, 4), (3, 4, 5)])
def test_the_feed_refuses_a_file_that_was_overwritten(s3, warehouse, catalog, shared, cli, keys):
    name = f"landed{len(keys)}"
    table = catalog.create_table(f"repairs.{name}", rows(1).schema)
    cli("table", "location", "add", f"it/{warehouse}/repairs/{name}", f"s3://{warehouse}/{name}")
    path = put(s3, warehouse, f"{name}/landing.parquet", rows(1, 2))
    table.add_files([path])
    profile = shared(f"t:uniform:{warehouse}:repairs:{name}", history=True)
    update(cli, profile, "--rewrite", "on")

    def add_again():
        with table.transaction() as change:
            change.delete("true")
            change.add_files([path], check_duplicate_files=False)

    add_again()
    assert feed(profile, 0) == [(1, "insert", 1), (1, "insert", 2)]
    put(s3, warehouse, f"{name}/landing.parquet", rows(*keys))
    add_again()
    table.append(rows(9))
    assert "overwritten" in refusal(profile, 1, 1)
    assert "overwritten" in refusal(profile, 3)
    assert feed(profile, 4) == [(4, "insert", 9)]


@pytest.mark.ci
def test_a_column_with_a_name_of_the_feed(warehouse, catalog, shared, cli):
    content = pa.table({"k": [1], "_change_type": ["update_postimage"]})
    table = catalog.create_table("repairs.reserved", content.schema)
    table.append(content)
    profile = shared(f"t:uniform:{warehouse}:repairs:reserved", history=True)
    assert "'_change_type'" in refusal(profile, 0)
    assert delta_sharing.load_as_pandas(profile.table("t"))["_change_type"].tolist() == ["update_postimage"]
    update(cli, profile, "--columns", "k")
    assert feed(profile, 0) == [(1, "insert", 1)]


@pytest.mark.parametrize("rewrite", ["off", "on"])
def test_changes_around_a_replace_have_their_own_schema(warehouse, catalog, shared, cli, rewrite):
    name = f"replaced_{rewrite}"
    table = catalog.create_table(f"repairs.{name}", rows(1).schema)
    table.append(rows(7))
    profile = shared(f"t:uniform:{warehouse}:repairs:{name}", history=True)
    update(cli, profile, "--rewrite", rewrite)
    schema = {"type": "struct", "schema-id": 1, "fields": [{"id": 1, "name": "k", "type": "string", "required": False}]}
    updates = [{"action": "remove-snapshot-ref", "ref-name": "main"}, {"action": "add-schema", "schema": schema},
               {"action": "set-current-schema", "schema-id": -1}]
    url = f"{ENDPOINT}/_iceberg/v1/{warehouse}/namespaces/repairs/tables/{name}"
    catalog._session.post(url, json={"requirements": [], "updates": updates}).raise_for_status()
    table.refresh().append(rows("x"))
    assert feed(profile, 0, 2) == [(1, "insert", 7), (2, "delete", 7)]
    assert feed(profile, 3) == [(3, "insert", "x")]
    why = refusal(profile, 0)
    assert "version 3 are not available" in why and "read that version as a snapshot" in why


def test_an_expired_version_says_where_to_resume(warehouse, catalog, shared):
    table = catalog.create_table("repairs.expired", rows(1).schema)
    for key in range(1, 5):
        table.append(rows(key))
    profile = shared(f"t:uniform:{warehouse}:repairs:expired", history=True)
    table.maintenance.expire_snapshots().by_ids([snapshot.snapshot_id for snapshot in table.snapshots()[:2]]).commit()
    assert "the earliest available version of the changes is 3" in refusal(profile, 1, 1)
    assert feed(profile, 3) == [(3, "insert", 3), (4, "insert", 4)]
