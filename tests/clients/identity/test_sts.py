"""Temporary credentials, as the clients that ask for them use them."""

import io
import json
import time

import boto3
import pyarrow as pa
import pytest
import requests
from botocore.config import Config
from botocore.exceptions import ClientError
from deltalake import DeltaTable, write_deltalake
from minio import Minio
from minio.credentials import AssumeRoleProvider

from conftest import ACCESS_KEY, ENDPOINT, SECRET_KEY

pytestmark = pytest.mark.ci

ROLE = {"RoleArn": "arn:aws:iam::000000000000:role/any", "RoleSessionName": "interop"}


def sts(access_key=ACCESS_KEY, secret_key=SECRET_KEY, token=None):
    return boto3.client(
        "sts", endpoint_url=ENDPOINT, region_name="us-east-1",
        aws_access_key_id=access_key, aws_secret_access_key=secret_key, aws_session_token=token)


def narrowed(bucket, prefix, *actions):
    statement = {"Effect": "Allow", "Action": list(actions), "Resource": f"arn:aws:s3:::{bucket}/{prefix}*"}
    return json.dumps({"Version": "2012-10-17", "Statement": [statement]})


def client(made):
    return boto3.client(
        "s3", endpoint_url=ENDPOINT, region_name="us-east-1", aws_access_key_id=made["AccessKeyId"],
        aws_secret_access_key=made["SecretAccessKey"], aws_session_token=made["SessionToken"], config=Config(signature_version="s3v4"))


def code(call):
    with pytest.raises(ClientError) as e:
        call()
    return e.value.response["Error"]["Code"]


def test_boto3(s3, bucket):
    made = sts().assume_role(**ROLE, DurationSeconds=900, Policy=narrowed(bucket, "t/", "s3:GetObject", "s3:PutObject"))
    made = made["Credentials"]
    assert 890 < made["Expiration"].timestamp() - time.time() < 901
    mine, where = client(made), {"Bucket": bucket}
    body = b"x" * 9_000_000
    mine.upload_fileobj(io.BytesIO(body), bucket, "t/a")
    assert mine.get_object(**where, Key="t/a")["Body"].read() == body
    assert code(lambda: mine.delete_object(**where, Key="t/a")) == "AccessDenied"
    assert code(lambda: mine.put_object(**where, Key="u", Body=b"x")) == "AccessDenied"
    url = mine.generate_presigned_url("get_object", Params=where | {"Key": "t/a"}, ExpiresIn=60)
    assert requests.get(url, timeout=10).content == body
    assert requests.get(url.replace("t/a", "t/b"), timeout=10).status_code == 403
    assert code(lambda: client(made | {"SessionToken": "AQID"}).get_object(**where, Key="t/a")) == "InvalidToken"
    assert code(lambda: client(made | {"SessionToken": None}).get_object(**where, Key="t/a")) == "InvalidAccessKeyId"
    again = sts(made["AccessKeyId"], made["SecretAccessKey"], made["SessionToken"])
    assert code(lambda: again.assume_role(**ROLE)) == "AccessDenied"
    assert code(lambda: sts(secret_key="wrong-secret").assume_role(**ROLE)) == "SignatureDoesNotMatch"


def test_minio(bucket):
    provider = AssumeRoleProvider(sts_endpoint=ENDPOINT, access_key=ACCESS_KEY, secret_key=SECRET_KEY)
    mine = Minio(ENDPOINT.removeprefix("http://"), credentials=provider, secure=False)
    mine.put_object(bucket, "k", io.BytesIO(b"abc"), length=3)
    assert mine.get_object(bucket, "k").read() == b"abc"


def test_deltalake(bucket):
    made = sts().assume_role(**ROLE)["Credentials"]
    options = {
        "AWS_ACCESS_KEY_ID": made["AccessKeyId"], "AWS_SECRET_ACCESS_KEY": made["SecretAccessKey"],
        "AWS_SESSION_TOKEN": made["SessionToken"], "AWS_ENDPOINT_URL": ENDPOINT, "AWS_ALLOW_HTTP": "true",
        "AWS_REGION": "us-east-1"}
    table = f"s3://{bucket}/t"
    write_deltalake(table, pa.table({"n": [1, 2]}), storage_options=options)
    write_deltalake(table, pa.table({"n": [3]}), mode="append", storage_options=options)
    assert DeltaTable(table, storage_options=options).version() == 1


def test_they_end_with_their_user(cli, s3, bucket):
    s3.put_object(Bucket=bucket, Key="k", Body=b"x")
    user = f"sts-{bucket}"
    cli("admin", "user", "create", "it", user, "--policy", "readonly")
    try:
        key = cli.json("admin", "key", "create", "it", user)[0]
        made = sts(key["accessKey"], key["secretKey"]).assume_role(**ROLE)["Credentials"]
        reader = client(made)
        assert reader.get_object(Bucket=bucket, Key="k")["Body"].read() == b"x"
        cli("admin", "user", "update", "it", user, "--disable")
        disabled = time.monotonic()
        with pytest.raises(ClientError) as e:
            while reader.get_object(Bucket=bucket, Key="k"):
                assert time.monotonic() - disabled < 1.0, "a session outlived its user by a second"
        assert e.value.response["Error"]["Code"] == "InvalidAccessKeyId"
    finally:
        cli.run("admin", "user", "delete", "it", user)


def test_clients_that_ask_for_something_else_are_told_so():
    iam = boto3.client(
        "iam", endpoint_url=ENDPOINT, region_name="us-east-1", aws_access_key_id=ACCESS_KEY,
        aws_secret_access_key=SECRET_KEY)
    assert code(iam.list_roles) == "InvalidAction"
    web = {"WebIdentityToken": "x" * 20, **ROLE}
    assert code(lambda: sts().assume_role_with_web_identity(**web)) == "InvalidIdentityToken"
