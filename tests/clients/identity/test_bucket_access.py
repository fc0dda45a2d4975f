"""Bucket policies, public access blocks, groups, tag conditions, quotas, CORS and HTML forms."""

import json
import uuid
from concurrent.futures import ThreadPoolExecutor

import boto3
import pytest
import requests
from botocore.exceptions import ClientError
from conftest import ACCESS_KEY, ENDPOINT, SECRET_KEY, make_client
from governance import keys, refusal
from harness.store import wait_for

from identity import test_policies

make_user = test_policies.make_user
DENIED = (403, "AccessDenied")
NOTHING = {"Effect": "Allow", "Action": "s3:ListAllMyBuckets", "Resource": "*"}


def set_policy(s3, bucket, *statements):
    resource = {"Effect": "Allow", "Principal": "*", "Resource": f"arn:aws:s3:::{bucket}/*"}
    s3.put_bucket_policy(Bucket=bucket, Policy=json.dumps({"Version": "2012-10-17", "Statement": [resource | s for s in statements]}))


def explain(cli, *words):
    found = cli.json("admin", "policy", "explain", "it", *words)[0]
    return found["allowed"], [(s.get("policy"), s["statement"], s["effect"]) for s in found["statements"]]


@pytest.mark.ci
def test_anonymous_access_and_its_blocks(s3, cli, bucket):
    def status(path, method="GET"):
        return requests.request(method, f"{ENDPOINT}/{bucket}{path}").status_code

    for key in "public/a", "private":
        s3.put_object(Bucket=bucket, Key=key, Body=b"x")
    assert status("/public/a") == 403
    read = {"Sid": "read", "Action": "s3:GetObject", "Resource": f"arn:aws:s3:::{bucket}/public/*"}
    set_policy(s3, bucket, read)
    assert status("/public/a") == 200 and s3.get_bucket_policy_status(Bucket=bucket)["PolicyStatus"]["IsPublic"]
    assert {status(p) for p in ("/private", "", "?versions", "?policy", "/public/a?versionId=null", "/public/a?tagging")} == {403}
    assert status("/public/a", "PUT") == status("/public/a", "DELETE") == 403
    assert status("/public/a?response-content-type=text/html") == 400
    assert explain(cli, "anonymous", "s3:GetObject", f"{bucket}/public/a") == (True, [(None, "read", "Allow")])

    s3.put_public_access_block(Bucket=bucket, PublicAccessBlockConfiguration={"BlockPublicPolicy": True, "RestrictPublicBuckets": True})
    assert status("/public/a") == 403 and not explain(cli, "anonymous", "s3:GetObject", f"{bucket}/public/a")[0]
    with pytest.raises(ClientError, match="BlockPublicPolicy"):
        set_policy(s3, bucket, read)
    s3.delete_public_access_block(Bucket=bucket)
    cli("admin", "config", "set", "it", "s3.block_public_access", "on")
    try:
        assert status("/public/a") == 403
    finally:
        cli("admin", "config", "reset", "it", "s3.block_public_access")
    assert status("/public/a") == 200

    for key in "public/a", "private":
        s3.delete_object(Bucket=bucket, Key=key)
    s3.delete_bucket(Bucket=bucket)
    s3.create_bucket(Bucket=bucket)
    wait_for(lambda: status("/public/a") == 403, "the policy is gone with its bucket")


@pytest.mark.ci
@pytest.mark.parametrize(
    "wrong",
    [
        {"Action": "s3:GetObjekt"},
        {"Action": "admin:*"},
        {"Action": "s3:*", "Resource": "arn:aws:s3:::other/*"},
        {"Action": "s3:*", "Condition": {"StringEquals": {"aws:SourceVpc": "x"}}},
    ],
)
def test_a_malformed_policy_changes_nothing(s3, bucket, wrong):
    with pytest.raises(ClientError, match="MalformedPolicy"):
        set_policy(s3, bucket, wrong)
    assert refusal(s3.get_bucket_policy, Bucket=bucket) == (404, "NoSuchBucketPolicy")


@pytest.mark.ci
def test_a_deny_binds_everybody_and_parts_inherit_their_upload(s3, bucket):
    at = {"Bucket": bucket, "Key": "k"}
    set_policy(s3, bucket, {"Effect": "Deny", "Action": "s3:PutObject", "Condition": {"Null": {"s3:x-amz-server-side-encryption": "true"}}})
    assert refusal(s3.put_object, **at) == refusal(s3.create_multipart_upload, **at) == DENIED
    upload = at | {"UploadId": s3.create_multipart_upload(**at, ServerSideEncryption="AES256")["UploadId"]}
    part = {"PartNumber": 1, "ETag": s3.upload_part(**upload, PartNumber=1, Body=b"x")["ETag"]}
    s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [part]})
    set_policy(s3, bucket, {"Effect": "Deny", "Action": "s3:*", "Resource": [f"arn:aws:s3:::{bucket}", f"arn:aws:s3:::{bucket}/*"]})
    assert refusal(s3.get_object, **at) == DENIED
    s3.delete_bucket_policy(Bucket=bucket)
    assert s3.get_object(**at)["Body"].read() == b"x"


@pytest.mark.ci
def test_tag_conditions(s3, bucket, make_user):
    user = make_user(
        {
            "Effect": "Allow",
            "Action": "s3:GetObject",
            "Resource": "*",
            "Condition": {"StringEquals": {"s3:ExistingObjectTag/level": "open"}},
        }
    )
    set_policy(
        s3,
        bucket,
        {"Principal": {"AWS": user.name}, "Action": "s3:PutObject", "Condition": {"StringEquals": {"s3:RequestObjectTag/by": "me"}}},
    )
    for level in "open", "closed":
        s3.put_object(Bucket=bucket, Key=level, Body=b"x", Tagging=f"level={level}")
    assert user.s3.get_object(Bucket=bucket, Key="open")["Body"].read() == b"x"
    assert refusal(user.s3.get_object, Bucket=bucket, Key="closed") == refusal(user.s3.put_object, Bucket=bucket, Key="new") == DENIED
    copy = {"Bucket": bucket, "Key": "copy", "Tagging": "by=me", "TaggingDirective": "REPLACE"}
    assert refusal(user.s3.copy_object, **copy, CopySource=f"{bucket}/closed") == DENIED
    assert refusal(user.s3.copy_object, **copy | {"TaggingDirective": "COPY"}, CopySource=f"{bucket}/open") == DENIED
    user.s3.copy_object(**copy, CopySource=f"{bucket}/open")


def test_groups_and_explain(s3, cli, bucket, make_user):
    user, group, at = make_user(NOTHING), f"g{uuid.uuid4().hex[:8]}", {"Bucket": bucket, "Key": "k"}
    s3.put_object(**at, Body=b"x")
    assert cli.run("admin", "group", "create", "it", group, "--add", "nobody").returncode != 0
    cli("admin", "group", "create", "it", group, "--policy", "readonly", "--add", user.name)
    assert user.s3.get_object(**at)["Body"].read() == b"x" and cli.json("admin", "user", "get", "it", user.name)[0]["groups"] == [group]
    user.refused("admin", "group", "update", user.name, group, "--policy", "consoleAdmin")
    set_policy(s3, bucket, {"Effect": "Deny", "Action": "s3:GetObject", "Condition": {"IpAddress": {"aws:SourceIp": "10.0.0.0/8"}}})
    asked = user.name, "s3:GetObject", f"{bucket}/k"
    assert explain(cli, *asked) == (True, [("readonly", "#1", "Allow")])
    assert explain(cli, *asked, "--context", "aws:SourceIp=10.1.2.3") == (False, [("readonly", "#1", "Allow"), (None, "#1", "Deny")])
    cli("admin", "group", "update", "it", group, "--disable")
    assert refusal(user.s3.get_object, **at) == DENIED and explain(cli, *asked) == (False, [])
    assert cli.run("admin", "group", "delete", "it", group).returncode != 0
    cli("admin", "group", "update", "it", group, "--remove", user.name)
    cli("admin", "group", "delete", "it", group)
    sts = boto3.client(
        "sts", endpoint_url=ENDPOINT, aws_access_key_id=ACCESS_KEY, aws_secret_access_key=SECRET_KEY, region_name="us-east-1"
    )
    assert sts.get_caller_identity()["Arn"].endswith("root")


def test_a_quota_is_exact_under_concurrent_writes(s3, cli, bucket):
    def put(key, size):
        try:
            return bool(s3.put_object(Bucket=bucket, Key=key, Body=bytes(size)))
        except ClientError as error:
            assert error.response["Error"]["Code"] == "QuotaExceeded"
            return False

    def used():
        return cli.json("admin", "quota", "get", f"it/{bucket}")[0]["usedBytes"]

    put("before", 100_000)
    assert cli.json("admin", "quota", "set", f"it/{bucket}", "1MB")[0]["usedBytes"] == 100_000
    with ThreadPoolExecutor(8) as pool:
        assert sum(pool.map(lambda n: put(str(n), 100_000), range(24))) == 9
    assert used() == 1_000_000 and put("before", 100_000) and not put("before", 100_001)
    assert refusal(s3.copy_object, Bucket=bucket, Key="copy", CopySource=f"{bucket}/before") == (403, "QuotaExceeded")
    s3.delete_object(Bucket=bucket, Key="before")
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    assert put("v", 60_000) and not put("v", 60_000) and used() == 960_000
    cli("admin", "quota", "clear", f"it/{bucket}")
    assert put("v", 60_000)


@pytest.mark.ci
def test_cors(s3, bucket):
    def preflight(origin, method="PUT", headers="content-type"):
        asked = {"Origin": origin, "Access-Control-Request-Method": method, "Access-Control-Request-Headers": headers}
        response = requests.options(f"{ENDPOINT}/{bucket}/k", headers=asked)
        return response.status_code, response.headers.get("access-control-allow-origin")

    assert preflight("https://a.app.test") == (403, None)
    rule = {
        "AllowedMethods": ["PUT", "GET"],
        "AllowedOrigins": ["https://*.app.test"],
        "AllowedHeaders": ["Content-*"],
        "ExposeHeaders": ["ETag"],
    }
    s3.put_bucket_cors(Bucket=bucket, CORSConfiguration={"CORSRules": [rule]})
    assert refusal(s3.put_bucket_cors, Bucket=bucket, CORSConfiguration={"CORSRules": [rule | {"AllowedMethods": ["PATCH"]}]})[0] == 400
    assert preflight("https://a.app.test") == (200, "https://a.app.test")
    assert {preflight("https://app.test"), preflight("https://a.app.test", "DELETE"), preflight("https://a.app.test", headers="x-a")} == {
        (403, None)
    }
    put = requests.put(
        s3.generate_presigned_url("put_object", {"Bucket": bucket, "Key": "k"}), b"x", headers={"Origin": "https://a.app.test"}
    )
    assert (put.status_code, put.headers["access-control-expose-headers"]) == (200, "ETag")
    assert requests.get(f"{ENDPOINT}/{bucket}/k", headers={"Origin": "https://a.app.test"}).status_code == 403


@pytest.mark.parametrize("version", ["s3", "s3v4"])
def test_forms(s3, bucket, version):
    large = bytes(range(256)) * 40_000
    form = make_client(signature_version=version).generate_presigned_post(
        bucket,
        "in/${filename}",
        Fields={"Content-Type": "text/plain"},
        Conditions=[{"Content-Type": "text/plain"}, ["content-length-range", 1, len(large)], ["starts-with", "$x-amz-meta-a", ""]],
    )

    def post(body, name="ü +?.txt", **fields):
        response = requests.post(form["url"], data=form["fields"] | fields, files={"file": (name, body)})
        return response.status_code, response.text.partition("<Code>")[2].partition("<")[0]

    assert post(b"") == (400, "EntityTooSmall") and post(large + b"x") == (400, "EntityTooLarge")
    for fields in (
        {"key": "out/x"},
        {"Content-Type": "text/html"},
        {"x-amz-meta-b": "1"},
        {"success_action_redirect": "https://elsewhere.test"},
    ):
        assert post(b"x", **fields) == DENIED, fields
    assert post(b"x", policy=form["fields"]["policy"][:-8] + "AAAAAAA=") == (403, "SignatureDoesNotMatch")
    whole = requests.Request("POST", form["url"], data=form["fields"], files={"file": ("cut", b"0123456789")}).prepare()
    assert requests.post(form["url"], whole.body[:-45], headers={"Content-Type": whole.headers["Content-Type"]}).status_code == 400
    assert keys(s3, bucket) == []
    for body in b"x", large:
        assert post(body, **{"x-amz-meta-a": "1"}) == (204, "")
        stored = s3.get_object(Bucket=bucket, Key="in/ü +?.txt")
        assert (stored["ContentType"], stored["Metadata"], stored["Body"].read() == body) == ("text/plain", {"a": "1"}, True)
