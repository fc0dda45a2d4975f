"""One bucket over several index groups, through boto3, PyIceberg and the CLI."""

import pyarrow as pa
import pytest
from botocore.exceptions import ClientError
from governance import catalog_of

KEYS = ["a", "b/1", "b/2", "b/3/x", "c", "d/1", "e/1", "f"]


def groups(store, bucket="lake"):
    [found] = store.cli_json("admin", "range", "list", f"it/{bucket}")
    return {one["start"]: one["group"] for one in found["ranges"]}


def listed(s3, **options):
    pages = s3.get_paginator("list_objects_v2").paginate(Bucket="lake", PaginationConfig={"PageSize": 2}, **options)
    found = []
    for page in pages:
        found += sorted([one["Key"] for one in page.get("Contents", [])] + [one["Prefix"] for one in page.get("CommonPrefixes", [])])
    return found


def code_of(call, **request):
    with pytest.raises(ClientError) as refused:
        call(Bucket="lake", **request)
    return refused.value.response["Error"]["Code"]


@pytest.mark.ci
def test_a_split_bucket_behaves_as_one(own_store):
    store = own_store(args=["--index-groups", "3"])
    s3 = store.s3()
    s3.create_bucket(Bucket="lake")
    for key in KEYS:
        s3.put_object(Bucket="lake", Key=key, Body=key.encode() * 20_000)
    home = groups(store)[""]
    store.cli("admin", "range", "split", "it/lake", "--at", "b/2", "--wait")
    store.cli("admin", "range", "split", "it/lake", "--prefix", "d/", "--group", str(home), "--wait")
    split = groups(store)
    assert list(split) == ["", "b/2", "d/", "d0"] and split[""] == split["d/"] != split["b/2"]

    for options, message in [
        (["--at", "c", "--group", "99"], "no index group 99"),
        (["--at", "a", "--group", str(home)], "already in index group"),
        (["--prefix", "b/"], "range"),
    ]:
        refused = store.cli("admin", "range", "split", "it/lake", *options, check=False)
        assert refused.returncode != 0 and message in refused.stderr, refused.stderr

    s3.copy_object(Bucket="lake", Key="c", CopySource="lake/a")
    s3.delete_object(Bucket="lake", Key="a")
    s3.put_bucket_versioning(Bucket="lake", VersioningConfiguration={"Status": "Enabled"})
    store.restart()
    assert listed(s3) == KEYS[1:]
    assert listed(s3, Delimiter="/") == ["b/", "c", "d/", "e/", "f"]
    assert s3.get_object(Bucket="lake", Key="c")["Body"].read() == b"a" * 20_000
    assert code_of(s3.put_object, Key="f", IfNoneMatch="*") == "PreconditionFailed"
    assert s3.put_object(Bucket="lake", Key="f")["VersionId"] != "null"
    assert code_of(s3.delete_bucket) == "BucketNotEmpty"

    store.cli("admin", "range", "move", "it/lake", "c", "--group", str(home), "--wait")
    assert list(groups(store)) == ["", "d0"]
    versions = [{"Key": one["Key"], "VersionId": one["VersionId"]} for one in s3.list_object_versions(Bucket="lake")["Versions"]]
    assert len(versions) == len(KEYS)
    s3.delete_objects(Bucket="lake", Delete={"Objects": versions})
    s3.delete_bucket(Bucket="lake")
    assert s3.list_buckets()["Buckets"] == []


def test_new_tables_start_in_other_groups(own_store):
    store = own_store(args=["--index-groups", "3"])
    store.cli("admin", "config", "set", "it", "ranges.auto", "on")
    store.cli("table", "warehouse", "create", "it/lake")
    catalog, rows = catalog_of(store, "lake"), pa.table({"id": [1, 2, 3]})
    catalog.create_namespace("ns")
    for name in "ab":
        catalog.create_table(f"ns.{name}", rows.schema).append(rows)
    assert len(set(groups(store).values())) == 3
    assert [catalog.load_table(f"ns.{name}").scan().to_arrow().num_rows for name in "ab"] == [3, 3]
