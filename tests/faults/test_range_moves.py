"""Locks, encryption, uploads, quotas, backups and lifecycle rules of a bucket whose keys have moved to other index groups."""

import datetime
import random

import pytest
from botocore.exceptions import ClientError
from harness.content import body_of
from harness.store import wait_for
from test_backup import backup, key_file, lose_metadata

BUCKET, MIB = "lake", 1 << 20


def code_of(call, **request):
    with pytest.raises(ClientError) as refused:
        call(Bucket=BUCKET, **request)
    return refused.value.response["Error"]["Code"]


def test_protection_and_content_survive_moves_and_a_restore(make_store, tmp_path):
    store = make_store(args=["--index-groups", "3"]).start()
    s3, data = store.s3(), random.Random(1).randbytes(6 * MIB)
    s3.create_bucket(Bucket=BUCKET, ObjectLockEnabledForBucket=True)
    encrypted = {"Rules": [{"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}]}
    s3.put_bucket_encryption(Bucket=BUCKET, ServerSideEncryptionConfiguration=encrypted)
    store.cli("admin", "quota", "set", f"it/{BUCKET}", "16MiB")
    until = datetime.datetime.now(datetime.UTC) + datetime.timedelta(days=1)
    locked = s3.put_object(Bucket=BUCKET, Key="m/locked", Body=data[:MIB], ObjectLockMode="COMPLIANCE", ObjectLockRetainUntilDate=until)
    upload = {"Bucket": BUCKET, "Key": "m/parts"}
    upload["UploadId"] = s3.create_multipart_upload(**upload)["UploadId"]
    first = s3.upload_part(**upload, PartNumber=1, Body=data[: 5 * MIB])["ETag"]

    store.cli("admin", "range", "split", f"it/{BUCKET}", "--at", "m", "--wait")
    second = s3.upload_part(**upload, PartNumber=2, Body=data[5 * MIB :])["ETag"]
    s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": first}, {"PartNumber": 2, "ETag": second}]})
    s3.copy_object(Bucket=BUCKET, Key="a/copy", CopySource=f"{BUCKET}/m/parts")
    store.cli("admin", "range", "split", f"it/{BUCKET}", "--at", "m/p", "--wait")
    s3.put_object(Bucket=BUCKET, Key="z", Body=data[:MIB])

    def check():
        s3 = store.s3()
        expected = {"a/copy": data, "m/locked": data[:MIB], "m/parts": data, "z": data[:MIB]}
        assert [entry["Key"] for entry in s3.list_objects_v2(Bucket=BUCKET)["Contents"]] == list(expected)
        for key, content in expected.items():
            found = s3.get_object(Bucket=BUCKET, Key=key)
            assert (found["Body"].read() == content, found["ServerSideEncryption"]) == (True, "AES256"), key
        assert code_of(s3.delete_object, Key="m/locked", VersionId=locked["VersionId"]) == "AccessDenied"
        for key in ("b", "m/more", "zz"):
            assert "Quota" in code_of(s3.put_object, Key=key, Body=data[: 3 * MIB]), key

    check()
    folder, key = tmp_path / "backups", key_file(tmp_path / "key")
    backup(store, "configure", "it", folder, *key, "--every", "off")
    backup(store, "create", "it")
    lose_metadata(store)
    backup(store, "restore", folder, *store.drives, *key, "--yes")
    store.start()
    backup(store, "check", "it")
    backup(store, "confirm", "it", "--yes")
    check()


def ranges_of(store):
    [found] = store.cli_json("admin", "range", "list", f"it/{BUCKET}")
    return [] if found.get("moving") else [one["start"] for one in found["ranges"]]


def keys_of(s3):
    return [entry["Key"] for entry in s3.list_objects_v2(Bucket=BUCKET).get("Contents", [])]


@pytest.mark.ci
def test_lifecycle_rules_reach_every_range(make_store):
    store = make_store(args=["--index-groups", "3"], env={"LAKEPORT_LIFECYCLE_DAY": "1s"}).start()
    store.cli("admin", "config", "set", "it", "lifecycle.interval", "1s")
    s3 = store.s3()
    s3.create_bucket(Bucket=BUCKET, ObjectLockEnabledForBucket=True)
    for key in ("keep", "tmp/a", "tmp/m", "tmp/m", "tmp/z", "zoo"):
        s3.put_object(Bucket=BUCKET, Key=key, Body=body_of(key, 50_000))
    s3.put_object(Bucket=BUCKET, Key="tmp/n-held", ObjectLockLegalHoldStatus="ON")
    s3.create_multipart_upload(Bucket=BUCKET, Key="tmp/upload")
    for at in ("tmp/m", "tmp/u"):
        store.cli("admin", "range", "split", f"it/{BUCKET}", "--at", at, "--wait")
    rule = {"Status": "Enabled", "Filter": {"Prefix": "tmp/"}, "Expiration": {"Days": 1},
            "NoncurrentVersionExpiration": {"NoncurrentDays": 1}, "AbortIncompleteMultipartUpload": {"DaysAfterInitiation": 1}}
    s3.put_bucket_lifecycle_configuration(Bucket=BUCKET, LifecycleConfiguration={"Rules": [rule]})

    def versions():
        return [version["Key"] for version in s3.list_object_versions(Bucket=BUCKET)["Versions"]]

    wait_for(lambda: versions() == ["keep", "tmp/n-held", "zoo"], "all but the held version have expired")
    wait_for(lambda: not s3.list_multipart_uploads(Bucket=BUCKET).get("Uploads"), "the upload is aborted")
    assert s3.get_object(Bucket=BUCKET, Key="zoo")["Body"].read() == body_of("zoo", 50_000)


@pytest.mark.long(40)
@pytest.mark.parametrize(("limit", "value"), [("ranges.split_objects", "50"), ("ranges.split_writes", "2")])
def test_a_new_cluster_splits_a_bucket_by_itself(make_cluster, limit, value):
    nodes = make_cluster(n_nodes=3, n_drives=2).start().nodes
    clients, written = [node.s3() for node in nodes], set()
    clients[0].create_bucket(Bucket=BUCKET)
    nodes[0].cli("admin", "config", "set", "it", limit, value)

    def write_until_split():
        for s3 in clients:
            for table in "ab":
                key = f"{table}/{len(written) // 2 % 100:03}"
                s3.put_object(Bucket=BUCKET, Key=key, Body=key.encode())
                written.add(key)
        return len(ranges_of(nodes[0])) > 1

    wait_for(write_until_split, "the balancer splits the bucket", 180)
    assert "b/" in ranges_of(nodes[1])
    for s3 in clients:
        assert keys_of(s3) == sorted(written)
