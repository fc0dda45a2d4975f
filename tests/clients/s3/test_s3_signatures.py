"""Signature Version 2, regions, and headers that presigned URLs carry in their query."""

import base64
import email.utils
import hashlib
import json
import time
import uuid
import zlib
from urllib.parse import quote, urlencode, urlsplit

import boto3
import botocore.auth
import pytest
import requests
from botocore.awsrequest import AWSRequest
from botocore.config import Config
from botocore.credentials import Credentials
from botocore.exceptions import ClientError
from conftest import ACCESS_KEY, ENDPOINT, SECRET_KEY, make_client

ROOT = Credentials(ACCESS_KEY, SECRET_KEY)


def client(service="s3", credentials=ROOT, region="us-east-1", **config):
    return boto3.client(service, endpoint_url=ENDPOINT, region_name=region, aws_access_key_id=credentials.access_key,
                        aws_secret_access_key=credentials.secret_key, aws_session_token=credentials.token, config=Config(**config))


def presign(path, query, credentials=ROOT, method="PUT"):
    """A version 4 URL with headers in its query, as the JavaScript SDK makes it."""
    request = AWSRequest(method, f"{ENDPOINT}/{path}?{urlencode(query, quote_via=quote)}")
    botocore.auth.S3SigV4QueryAuth(credentials, "s3", "us-east-1").add_auth(request)
    return request.url


def read(s3, bucket, key="k"):
    return s3.get_object(Bucket=bucket, Key=key)["Body"].read()


def code(call, **arguments):
    with pytest.raises(ClientError) as error:
        call(**arguments)
    assert error.value.response["Error"]["Message"]
    return error.value.response["Error"]["Code"]


@pytest.fixture
def user(cli, bucket, tmp_path):
    """Name and credentials of a user who may list the bucket, read and write `k`, and create buckets."""
    name = f"u{uuid.uuid4().hex[:12]}"
    statements = [{"Effect": "Allow", "Action": ["s3:GetObject", "s3:PutObject"], "Resource": f"arn:aws:s3:::{bucket}/k"},
                  {"Effect": "Allow", "Action": ["s3:ListBucket", "s3:CreateBucket"], "Resource": "arn:aws:s3:::*"}]
    (tmp_path / "policy.json").write_text(json.dumps({"Version": "2012-10-17", "Statement": statements}))
    cli("admin", "policy", "create", "it", name, str(tmp_path / "policy.json"))
    cli("admin", "user", "create", "it", name, "--policy", name)
    key = cli.json("admin", "key", "create", "it", name)[0]
    return name, Credentials(key["accessKey"], key["secretKey"])


@pytest.mark.ci
def test_default_presigned_urls_of_boto3(s3, bucket):
    at = {"Bucket": bucket, "Key": "a b+ü=/c"}
    put = s3.generate_presigned_url("put_object", at | {"ContentType": "text/x", "Metadata": {"by": "me"}, "Tagging": "a=1"})
    assert "AWSAccessKeyId=" in put
    assert requests.put(put, b"hello", headers={"Content-Type": "text/x"}).status_code == 200
    assert s3.get_object_tagging(**at)["TagSet"] == [{"Key": "a", "Value": "1"}]
    name = 'attachment; filename="a&b.txt"'
    got = requests.get(s3.generate_presigned_url("get_object", at | {"ResponseContentDisposition": name}, ExpiresIn=30 * 86_400))
    assert (got.content, got.headers["Content-Disposition"], got.headers["x-amz-meta-by"]) == (b"hello", name, "me")
    assert "<KeyCount>1<" in requests.get(s3.generate_presigned_url("list_objects_v2", {"Bucket": bucket})).text
    copy = s3.generate_presigned_url("copy_object", {"Bucket": bucket, "Key": "k", "CopySource": at})
    assert requests.put(copy).status_code == 200 and read(s3, bucket) == b"hello"
    assert requests.delete(s3.generate_presigned_url("delete_object", at)).status_code == 204
    late = requests.get(s3.generate_presigned_url("get_object", at, ExpiresIn=-5))
    assert late.status_code == 403 and "expired" in late.text


@pytest.mark.ci
def test_v2_with_a_bucket_in_the_host(s3, bucket):
    s3.put_object(Bucket=bucket, Key="k", Body=b"x")
    query = urlsplit(s3.generate_presigned_url("get_object", {"Bucket": bucket, "Key": "k"})).query
    assert requests.get(f"{ENDPOINT}/k?{query}", headers={"Host": f"{bucket}.lake.localhost"}).content == b"x"


@pytest.mark.ci
def test_a_v2_url_allows_only_what_was_signed(s3, bucket):
    s3.put_object(Bucket=bucket, Key="other", Body=b"other")
    s3.put_object(Bucket=bucket, Key="k", Body=b"old")
    at = {"Bucket": bucket, "Key": "k"}
    put = s3.generate_presigned_url("put_object", at)
    for added in (f"x-amz-copy-source={bucket}/other", "X-Amz-Tagging=a%3D1", "x-amz-meta-a=1", "acl", "partNumber=1&uploadId=0"):
        assert requests.put(f"{put}&{added}").status_code == 403, added
    assert requests.put(f"{put}&annotation").status_code == 501
    assert requests.put(put, headers={"x-amz-copy-source": f"{bucket}/other"}).status_code == 403
    for changed in (put.replace("Expires=", "Expires=1"), put.replace("/k?", "/other?"), put.replace("/k?", "/k/?")):
        assert requests.put(changed).status_code == 403, changed
    assert requests.get(put).status_code == 403
    assert read(s3, bucket) == b"old"

    listing = s3.generate_presigned_url("list_objects_v2", {"Bucket": bucket})
    assert requests.get(f"{listing}&metadata=true").status_code == 403
    attributes = s3.generate_presigned_url("get_object_attributes", at | {"ObjectAttributes": ["ETag"]})
    assert requests.get(attributes).status_code == 200
    assert requests.get(attributes.replace("attributes&", "", 1)).status_code == 403
    version = s3.generate_presigned_url("get_object", at | {"ResponseContentType": "a", "VersionId": "null"})
    merged = version.replace("&versionId=null", "%26versionId%3Dnull")
    assert merged != version and requests.get(merged).status_code == 400


@pytest.mark.ci
def test_v2_in_the_header(s3, bucket, monkeypatch):
    v2, at = make_client(signature_version="s3"), {"Bucket": bucket, "Key": "k"}
    upload = at | {"UploadId": v2.create_multipart_upload(**at, Metadata={"a": "1  2"})["UploadId"]}
    etag = v2.upload_part(**upload, PartNumber=1, Body=b"part")["ETag"]
    v2.complete_multipart_upload(**upload, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": etag}]})
    assert (read(v2, bucket), v2.head_object(**at)["Metadata"]) == (b"part", {"a": "1  2"})
    assert v2.list_object_versions(Bucket=bucket)["Versions"][0]["Key"] == "k"
    assert v2.delete_objects(Bucket=bucket, Delete={"Objects": [{"Key": "k"}]})["Deleted"] == [{"Key": "k"}]
    assert code(make_client(secret_key="wrong", signature_version="s3").list_buckets) == "SignatureDoesNotMatch"
    monkeypatch.setattr(botocore.auth.HmacV1Auth, "_get_date", lambda _: email.utils.formatdate(time.time() - 1_000, usegmt=True))
    assert code(v2.list_buckets) == "RequestTimeTooSkewed"


@pytest.mark.ci
def test_v2_follows_policies_sessions_and_revocation(s3, cli, bucket, user):
    name, credentials = user
    for key in ("k", "other"):
        s3.put_object(Bucket=bucket, Key=key, Body=key.encode())
    made = client("sts", credentials).assume_role(RoleArn="arn:aws:iam::000000000000:role/any", RoleSessionName="test")["Credentials"]
    session = Credentials(made["AccessKeyId"], made["SecretAccessKey"], made["SessionToken"])

    def url(signer, key):
        return client(credentials=signer).generate_presigned_url("get_object", {"Bucket": bucket, "Key": key})

    for signer in (credentials, session):
        assert [requests.get(url(signer, key)).status_code for key in ("k", "other")] == [200, 403]
        assert read(client(credentials=signer, signature_version="s3"), bucket) == b"k"
        assert client("sts", signer).get_caller_identity()["Arn"] == f"arn:aws:iam::000000000000:user/{name}"
    assert requests.get(url(Credentials(session.access_key, session.secret_key), "k")).status_code == 403
    cli("admin", "user", "update", "it", name, "--disable")
    assert [requests.get(url(signer, "k")).status_code for signer in (credentials, session)] == [403, 403]
    assert code(client("sts", credentials).get_caller_identity) == "InvalidClientTokenId"
    assert client("sts").get_caller_identity()["Arn"] == "arn:aws:iam::000000000000:root"


def test_server_with_a_region_and_without_v2(own_store):
    store = own_store(n_drives=1, args=["--region", "eu-west-1"], env={"LAKEPORT_SIGV2": "off"})
    s3 = store.s3()
    s3.create_bucket(Bucket="here", CreateBucketConfiguration={"LocationConstraint": "eu-west-1"})
    assert s3.get_bucket_location(Bucket="here")["LocationConstraint"] == "eu-west-1"
    assert code(s3.create_bucket, Bucket="there", CreateBucketConfiguration={"LocationConstraint": "EU"}) == "InvalidLocationConstraint"
    assert [len(s3.list_buckets(BucketRegion=region)["Buckets"]) for region in ("eu-west-1", "us-east-1")] == [1, 0]
    at = {"Bucket": "here", "Key": "k"}
    refused = requests.put(s3.generate_presigned_url("put_object", at))
    assert refused.status_code == 400 and "s3v4" in refused.text
    assert code(store.s3(signature_version="s3").list_buckets) == "InvalidRequest"
    assert requests.put(store.s3(signature_version="s3v4").generate_presigned_url("put_object", at)).status_code == 200


@pytest.mark.parametrize("region", ["US", "RegionOne", "auto", "my_site.1", ""])
def test_any_region_signs(bucket, region):
    for signer in (botocore.auth.S3SigV4Auth, botocore.auth.S3SigV4QueryAuth):
        request = AWSRequest("GET", f"{ENDPOINT}/{bucket}")
        signer(ROOT, "s3", region).add_auth(request)
        assert requests.get(request.url, headers=dict(request.headers)).status_code == 200


@pytest.mark.ci
def test_headers_in_a_signed_query(s3, bucket):
    at, path = {"Bucket": bucket, "Key": "k"}, f"{bucket}/k"
    query = {"X-Amz-Meta-Owner": "a b", "x-amz-tagging": "team=a%20b", "x-amz-storage-class": "REDUCED_REDUNDANCY", "Content-Type": "a/b"}
    assert requests.put(presign(path, query), b"old").status_code == 200
    head = s3.head_object(**at)
    assert (head["Metadata"], head["StorageClass"], head["ContentType"]) == ({"owner": "a b"}, "REDUCED_REDUNDANCY", "a/b")
    assert s3.get_object_tagging(**at)["TagSet"] == [{"Key": "team", "Value": "a b"}]
    crc = base64.b64encode(zlib.crc32(b"other").to_bytes(4, "big")).decode()
    for query, status in (
        ({"x-amz-checksum-crc32": crc}, 400), ({"X-Amz-Content-Sha256": hashlib.sha256(b"other").hexdigest()}, 400),
        ({"x-amz-acl": "public-read"}, 501), ({"x-amz-server-side-encryption": "DES"}, 400), ({"x-amz-expected-bucket-owner": "x"}, 403),
    ):
        assert requests.put(presign(path, query), b"new").status_code == status, query
    assert requests.put(presign(path, {"x-amz-meta-a": "1"}), b"new", headers={"x-amz-meta-a": "2"}).status_code == 400
    assert requests.delete(presign(path, {"x-amz-if-match-size": "7"}, method="DELETE")).status_code == 412
    assert read(s3, bucket) == b"old"
    # By default the JavaScript SDK presigns the checksum of an empty body.
    placeholder = {"x-amz-checksum-crc32": "AAAAAA==", "x-amz-sdk-checksum-algorithm": "CRC32", "X-Amz-Content-Sha256": "UNSIGNED-PAYLOAD"}
    assert requests.put(presign(path, placeholder | {"x-id": "PutObject"}), b"new").status_code == 200
    assert read(s3, bucket) == b"new"


def test_a_presigned_copy_needs_permission_on_its_source(s3, bucket, user):
    s3.put_object(Bucket=bucket, Key="k", Body=b"old")
    s3.put_object(Bucket=bucket, Key="source", Body=b"new")
    query = {"x-amz-copy-source": f"{bucket}/source"}
    assert (requests.put(presign(f"{bucket}/k", query, user[1])).status_code, read(s3, bucket)) == (403, b"old")
    assert (requests.put(presign(f"{bucket}/k", query)).status_code, read(s3, bucket)) == (200, b"new")


def test_metadata_and_tags_need_their_own_permissions(s3, bucket, user):
    for key in ("k", "other"):
        s3.put_object(Bucket=bucket, Key=key, Metadata={"note": f"about-{key}"}, Tagging="team=a")
    listing = requests.get(presign(bucket, {"list-type": 2, "metadata": "true"}, user[1], "GET")).text
    assert "about-k" in listing and "about-other" not in listing and "team=a" not in listing
    tagged = {"Tags": [{"Key": "a", "Value": "1"}]}
    assert code(client(credentials=user[1]).create_bucket, Bucket="never-tagged", CreateBucketConfiguration=tagged) == "AccessDenied"
