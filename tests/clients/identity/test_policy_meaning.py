"""A policy applies to what a request does, however the request spells it."""

import pytest
import requests
from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from botocore.exceptions import ClientError
from catalog.test_table_locations import keys_of
from conftest import ENDPOINT

from identity import test_policies
from identity.test_bucket_access import set_policy
from identity.test_policies import allow

make_user = test_policies.make_user
KMS_KEY = "s3:x-amz-server-side-encryption-aws-kms-key-id"


def status(call, **arguments):
    try:
        return call(**arguments)["ResponseMetadata"]["HTTPStatusCode"]
    except ClientError as error:
        return error.response["ResponseMetadata"]["HTTPStatusCode"]


def deny(action, condition=None):
    return {"Effect": "Deny", "Action": action} | ({"Condition": condition} if condition else {})


def copy(user, bucket, source):
    request = AWSRequest("PUT", f"{ENDPOINT}/{bucket}/copy", headers={"x-amz-copy-source": source})
    S3SigV4Auth(Credentials(*keys_of(user)), "s3", "us-east-1").add_auth(request)
    return requests.put(request.url, headers=dict(request.headers), timeout=30).status_code


@pytest.mark.ci
def test_the_null_version_is_the_object(s3, bucket, make_user):
    user, at = make_user(allow("s3:*")), {"Bucket": bucket, "Key": "k"}
    s3.put_object(**at, Body=b"x")
    assert status(user.s3.get_object, **at, VersionId="null") == 200
    set_policy(s3, bucket, deny(["s3:GetObject", "s3:DeleteObject", "s3:GetObjectTagging"]) | {"Principal": {"AWS": user.name}})
    for call in user.s3.get_object, user.s3.head_object, user.s3.get_object_tagging, user.s3.delete_object:
        assert status(call, **at, VersionId="null") == 403
    assert copy(user, bucket, f"{bucket}/k?versionId=null") == 403
    deleted = user.s3.delete_objects(Bucket=bucket, Delete={"Objects": [{"Key": "k", "VersionId": "null"}]})
    assert [error["Code"] for error in deleted["Errors"]] == ["AccessDenied"]
    assert s3.get_object(**at)["Body"].read() == b"x"


@pytest.mark.ci
def test_spellings_of_a_copy_source(s3, bucket, make_user):
    user = make_user(allow("s3:*"))
    for key in "private/a b.csv", "public/c":
        s3.put_object(Bucket=bucket, Key=key, Body=b"x")
    keys = ["private/a%20b.csv", "private%2Fa%20b.csv", "%70rivate/a%20b%2ecsv", "private/a%20b.csv?versionId=null"]
    sources = [f"{slash}{bucket}/{key}" for slash in ("", "/") for key in keys]
    for operator, pattern in [
        ("StringLike", f"{bucket}/private/*"),
        ("StringLike", f"/{bucket}/private/*"),
        ("StringLike", "*.csv"),
        ("StringEquals", f"{bucket}/private/a%20b.csv"),
        ("StringNotLike", f"{bucket}/public/*"),
    ]:
        set_policy(s3, bucket, deny("s3:PutObject", {operator: {"s3:x-amz-copy-source": pattern}}))
        assert {copy(user, bucket, source) for source in sources} == {403}, pattern
        assert {copy(user, bucket, source) for source in (f"{bucket}/public/c", f"/{bucket}/public%2Fc")} == {200}, pattern


@pytest.mark.ci
def test_spellings_of_a_kms_key(s3, bucket):
    names = ["payroll", "alias/payroll", "arn:aws:kms:payroll", "arn:aws:kms:eu-west-1:1:key/payroll"]
    for written in names:
        set_policy(s3, bucket, deny("s3:PutObject", {"StringEquals": {KMS_KEY: written}}))
        for name in names:
            assert status(s3.put_object, Bucket=bucket, Key="k", ServerSideEncryption="aws:kms", SSEKMSKeyId=name) == 403


@pytest.mark.ci
@pytest.mark.parametrize(
    "statement",
    [deny("s3:PutObjectTagging"), deny("s3:PutObject", {"StringEquals": {"s3:RequestObjectTag/class": "public"}})],
    ids=["action", "condition"],
)
def test_every_way_to_set_a_tag(s3, bucket, statement):
    s3.put_object(Bucket=bucket, Key="tagged", Tagging="class=public")
    s3.put_object(Bucket=bucket, Key="plain")
    set_policy(s3, bucket, statement)
    at = {"Bucket": bucket, "Key": "k"}
    assert status(s3.put_object, **at, Tagging="class=public") == 403
    assert status(s3.create_multipart_upload, **at, Tagging="class=public") == 403
    assert status(s3.copy_object, **at, CopySource=f"{bucket}/plain", Tagging="class=public", TaggingDirective="REPLACE") == 403
    assert status(s3.copy_object, **at, CopySource=f"{bucket}/tagged") == 403
    assert status(s3.copy_object, **at, CopySource=f"{bucket}/tagged", TaggingDirective="REPLACE") == 200
    assert status(s3.copy_object, **at, CopySource=f"{bucket}/plain") == 200
    assert status(s3.put_object, **at) == 200


def test_tags_need_no_permission_of_their_own(s3, bucket, make_user):
    user = make_user(allow("s3:PutObject", "s3:GetObject"))
    user.s3.put_object(Bucket=bucket, Key="k", Tagging="a=b")
    set_policy(s3, bucket, deny("s3:PutObject", {"StringEquals": {"s3:RequestObjectTag/a": "other"}}))
    user.s3.copy_object(Bucket=bucket, Key="copy", CopySource=f"{bucket}/k")
    assert s3.get_object_tagging(Bucket=bucket, Key="copy")["TagSet"] == [{"Key": "a", "Value": "b"}]


def test_parts_with_default_encryption(s3, bucket):
    default = {"Rules": [{"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}]}
    s3.put_bucket_encryption(Bucket=bucket, ServerSideEncryptionConfiguration=default)
    at = {"Bucket": bucket, "Key": "k"}
    other = s3.create_multipart_upload(**at, ServerSideEncryption="aws:kms")["UploadId"]
    set_policy(s3, bucket, deny("s3:PutObject", {"Null": {"s3:x-amz-server-side-encryption": "false"}}))
    assert status(s3.upload_part, **at, UploadId=other, PartNumber=1, Body=b"x") == 403
    upload = at | {"UploadId": s3.create_multipart_upload(**at)["UploadId"]}
    part = s3.upload_part(**upload, PartNumber=1, Body=b"x")
    s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": part["ETag"]}]})
    assert s3.head_object(**at)["ServerSideEncryption"] == "AES256"


def test_principals_that_cannot_match(cli, s3, bucket, make_user):
    user = make_user(allow("s3:*"))
    cli("admin", "group", "create", "it", bucket)
    for principal, reason in [
        (bucket, "is a group"),
        (f"{user.name}x", "is not a user"),
        (f"arn:aws:iam::111122223333:user/{user.name}", "another account"),
    ]:
        with pytest.raises(ClientError, match=f"MalformedPolicy.*{reason}"):
            set_policy(s3, bucket, deny("s3:GetObject") | {"Principal": {"AWS": principal}})
    cli("admin", "user", "create", "it", f"{bucket}-gone")
    statement = deny("s3:GetObject") | {"Principal": {"AWS": f"arn:aws:iam::000000000000:user/{bucket}-gone"}}
    set_policy(s3, bucket, statement)
    cli("admin", "user", "delete", "it", f"{bucket}-gone")
    set_policy(s3, bucket, statement, deny("s3:DeleteObject"))
