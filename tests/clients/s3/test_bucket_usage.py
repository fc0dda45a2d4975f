"""The usage of a bucket equals its listing, wherever it is shown."""

import json
import random

import pytest

from s3.test_mc import Mc

pytestmark = pytest.mark.ci

FIELDS = "bytes", "objects", "versions", "deleteMarkers"


def listed(s3, bucket):
    page = s3.list_object_versions(Bucket=bucket)
    versions = page.get("Versions", [])
    return [sum(v["Size"] for v in versions), sum(v["IsLatest"] for v in versions), len(versions), len(page.get("DeleteMarkers", []))]


def change(s3, rng):
    at, body = {"Bucket": "lake", "Key": rng.choice("abcdefgh")}, bytes(rng.choice([0, 7, 1_000, 150_000]))
    page = s3.list_object_versions(Bucket="lake")
    match rng.choice(["put", "put", "copy", "multipart", "delete", "version"]):
        case "put":
            s3.put_object(**at, Body=body)
        case "copy":
            s3.copy_object(**at, CopySource="other/k")
        case "multipart":
            at["UploadId"] = s3.create_multipart_upload(**at)["UploadId"]
            etag = s3.upload_part(**at, PartNumber=1, Body=body)["ETag"]
            s3.upload_part(**at, PartNumber=2, Body=b"not used")
            if rng.random() < 0.8:
                s3.complete_multipart_upload(**at, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": etag}]})
        case "delete":
            s3.delete_object(**at)
        case "version" if versions := page.get("Versions", []) + page.get("DeleteMarkers", []):
            version = rng.choice(versions)
            s3.delete_object(Bucket="lake", Key=version["Key"], VersionId=version["VersionId"])


@pytest.mark.needs("mc")
def test_usage_equals_the_listing(own_store, tmp_path):
    store, rng = own_store(n_drives=1, args=["--index-groups", "3"]), random.Random(1)
    s3, mc = store.s3(), Mc(tmp_path, store.endpoint)
    for bucket in "lake", "other":
        s3.create_bucket(Bucket=bucket)
    s3.put_object(Bucket="other", Key="k", Body=b"abc", ServerSideEncryption="AES256")
    for phase in "unversioned", "Enabled", "split", "Suspended":
        if phase == "split":
            store.cli("admin", "range", "split", "it/lake", "--at", "e", "--wait")
        elif phase != "unversioned":
            s3.put_bucket_versioning(Bucket="lake", VersioningConfiguration={"Status": phase})
        for _ in range(25):
            change(s3, rng)
        [usage] = store.cli_json("admin", "usage", "it/lake")
        assert usage["complete"] and [usage[field] for field in FIELDS] == listed(s3, "lake"), phase

    expected = {bucket: listed(s3, bucket) for bucket in ("lake", "other")}
    assert all(expected["lake"])
    assert {one["bucket"]: [one[field] for field in FIELDS] for one in store.cli_json("admin", "usage", "it")} == expected
    stat = mc.json("stat", "x/lake")[0]["Usage"]
    assert [stat["size"], stat["objectsCount"], stat["versionsCount"], stat["deleteMarkersCount"]] == expected["lake"]
    info = mc.json("admin", "info", "x")[0]["info"]
    totals = [info["usage"]["size"], *(info[name]["count"] for name in ("objects", "versions", "deletemarkers"))]
    assert totals == [sum(pair) for pair in zip(*expected.values(), strict=True)]
    assert store.cli("admin", "usage", "it/absent", check=False).returncode == 5

    lists = {"Effect": "Allow", "Action": "s3:ListBucketVersions", "Resource": "arn:aws:s3:::other"}
    for statements, visible in [([lists], ["other"]), ([lists | {"Condition": {"StringLike": {"s3:prefix": "a/*"}}}], []),
                                ([lists, {"Effect": "Deny", "Action": "admin:DataUsageInfo", "Resource": "*"}], [])]:
        (tmp_path / "policy").write_text(json.dumps({"Statement": statements}))
        [key] = store.cli_json("admin", "key", "create", "it", "root", "--policy-file", str(tmp_path / "policy"))
        store.cli("alias", "set", "limited", store.endpoint, key["accessKey"], key["secretKey"])
        assert [one["bucket"] for one in store.cli_json("admin", "usage", "limited", check=False) if "bucket" in one] == visible
        assert store.cli("admin", "usage", "limited/lake", check=False).returncode == 4
