"""Headers, documents and responses as ordinary S3 clients send and expect them."""

import base64
import datetime
import hashlib
import shutil
import socket
import subprocess
import uuid
import xml.etree.ElementTree as ET
import zlib

import pytest
import requests
from botocore.exceptions import ClientError
from conftest import ACCESS_KEY, ENDPOINT, SECRET_KEY, make_client
from harness.programs import missing
from harness.store import wait_for
from minio import Minio
from s3_raw import HOST, PORT, signed

DATA = b"0123456789"


@pytest.fixture
def at(s3, bucket):
    s3.put_object(Bucket=bucket, Key="k", Body=DATA)
    return {"Bucket": bucket, "Key": "k"}


def code(call, **arguments):
    with pytest.raises(ClientError) as error:
        call(**arguments)
    assert error.value.response["Error"]["Message"]
    return error.value.response["Error"]["Code"]


def b64(digest):
    return base64.b64encode(digest).decode()


@pytest.mark.ci
def test_versions_and_delete_markers_are_in_one_order(s3, bucket):
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    expected = []
    for key in "ba":
        for kind in ("Version", "DeleteMarker", "Version", "DeleteMarker"):
            call = s3.put_object if kind == "Version" else s3.delete_object
            expected.insert(0, (key, kind, call(Bucket=bucket, Key=key)["VersionId"]))
    for size in (3, 1000):
        found, marker = [], ""
        while marker is not None:
            page = ET.fromstring(signed("GET", f"/{bucket}?versions&max-keys={size}{marker}").content)
            found += [(e.findtext("{*}Key"), e.tag.split("}")[1], e.findtext("{*}VersionId")) for e in page if e.findtext("{*}Key")]
            key, version = page.findtext("{*}NextKeyMarker"), page.findtext("{*}NextVersionIdMarker")
            marker = f"&key-marker={key}&version-id-marker={version}" if key else None
        assert found == expected
    version = s3.list_object_versions(Bucket=bucket)["Versions"][0]
    assert (version["ChecksumAlgorithm"], version["ChecksumType"]) == (["CRC32"], "FULL_OBJECT")


@pytest.mark.ci
def test_listing_with_metadata(s3, bucket):
    s3.put_object(Bucket=bucket, Key="k", ContentType="a/b", Metadata={"my-note": "<x>"}, Tagging="team=a%26b")
    minio = Minio(f"{HOST}:{PORT}", access_key=ACCESS_KEY, secret_key=SECRET_KEY, secure=False)
    [entry] = minio.list_objects(bucket, include_user_meta=True)
    assert entry.metadata == {"content-type": "a/b", "X-Amz-Meta-My-Note": "<x>"}
    for kind in ("list-type=1", "list-type=2", "versions"):
        assert "<UserTags>team=a%26b</UserTags>" in signed("GET", f"/{bucket}?{kind}&metadata=true").text, kind
    assert "UserTags" not in signed("GET", f"/{bucket}").text


@pytest.mark.ci
def test_composite_checksum_without_its_part_count(s3, at):
    upload = at | {"UploadId": s3.create_multipart_upload(**at, ChecksumAlgorithm="CRC32")["UploadId"]}
    part = s3.upload_part(**upload, PartNumber=1, Body=b"hi", ChecksumAlgorithm="CRC32")
    upload["MultipartUpload"] = {"Parts": [{"PartNumber": 1, "ETag": part["ETag"], "ChecksumCRC32": part["ChecksumCRC32"]}]}
    composite = b64(zlib.crc32(base64.b64decode(part["ChecksumCRC32"])).to_bytes(4, "big"))
    assert code(s3.complete_multipart_upload, **upload, ChecksumCRC32=part["ChecksumCRC32"]) == "BadDigest"
    assert code(s3.complete_multipart_upload, **upload, ChecksumType="FULL_OBJECT") == "BadDigest"
    for _ in ("first", "retry"):
        done = s3.complete_multipart_upload(**upload, ChecksumCRC32=composite, ChecksumType="COMPOSITE")
        assert (done["ChecksumCRC32"], done["Location"]) == (f"{composite}-1", f"{ENDPOINT}/{at['Bucket']}/k")


@pytest.mark.ci
def test_uploads_are_listed_oldest_first_and_aborted_on_condition(s3, at):
    ids = [s3.create_multipart_upload(**at)["UploadId"] for _ in range(10)]
    pages = s3.get_paginator("list_multipart_uploads").paginate(Bucket=at["Bucket"], PaginationConfig={"PageSize": 3})
    uploads = list(pages.search("Uploads"))
    times = [upload["Initiated"] for upload in uploads]
    assert sorted(upload["UploadId"] for upload in uploads) == sorted(ids) and times == sorted(times)
    first = at | {"UploadId": uploads[0]["UploadId"]}
    assert code(s3.abort_multipart_upload, **first, IfMatchInitiatedTime=times[0] - datetime.timedelta(hours=1)) == "PreconditionFailed"
    s3.abort_multipart_upload(**first, IfMatchInitiatedTime=times[0])
    for key, status in (("k", 412), ("new", 200)):
        assert signed("POST", f"/{at['Bucket']}/{key}?uploads", headers={"If-None-Match": "*"}).status_code == status


@pytest.mark.ci
def test_new_bucket_with_tags_in_any_region(s3):
    name, tags = f"tagged-{uuid.uuid4().hex[:12]}", [{"Key": "team", "Value": "a&b"}]
    configuration = {"LocationConstraint": "eu-west-1", "Tags": tags}
    s3.create_bucket(Bucket=name, CreateBucketConfiguration=configuration)
    assert s3.get_bucket_tagging(Bucket=name)["TagSet"] == tags
    assert code(s3.create_bucket, Bucket=name, CreateBucketConfiguration=configuration) == "BucketAlreadyOwnedByYou"
    assert code(s3.get_bucket_policy, Bucket=name) == "NoSuchBucketPolicy"
    s3.delete_bucket(Bucket=name)
    assert code(s3.get_bucket_policy, Bucket=name) == "NoSuchBucket"
    assert code(s3.create_bucket, Bucket=name, CreateBucketConfiguration={"Tags": tags * 2}) == "InvalidTag"
    assert code(s3.head_bucket, Bucket=name) == "404"


@pytest.mark.ci
def test_non_ascii_headers(s3, at):
    name, path = 'attachment; filename="résumé.pdf"', f"/{at['Bucket']}/k"
    s3.put_object(**at, ContentDisposition=name)
    assert signed("HEAD", path).headers["Content-Disposition"].encode("latin-1").decode() == name
    # requests sends Latin-1.
    word = "=?iso-8859-1?Q?M=FCller?="
    sent = {"Content-Disposition": name, "x-amz-meta-a": word, "x-amz-meta-b": "é", "x-amz-tagging": "city=Köln"}
    assert signed("PUT", path, b"x", sent).status_code == 200
    headers = signed("GET", path).headers
    assert headers["Content-Disposition"].encode("latin-1").decode() == name
    assert (headers["x-amz-meta-a"], headers["x-amz-meta-b"]) == (word, "=?UTF-8?B?w6k=?=")
    assert s3.get_object_tagging(**at)["TagSet"] == [{"Key": "city", "Value": "Köln"}]


@pytest.mark.ci
@pytest.mark.parametrize(("sent", "stored"), [
    ("0", "Thu, 01 Jan 1970 00:00:00 GMT"), ("2030-01-02T03:04:05Z", "Wed, 02 Jan 2030 03:04:05 GMT"),
    ("Wed, 2 Jan 2030 03:04:05 GMT", "Wed, 02 Jan 2030 03:04:05 GMT")])
def test_expires(bucket, sent, stored):
    assert signed("PUT", f"/{bucket}/k", b"x", {"Expires": sent}).status_code == 200
    assert signed("HEAD", f"/{bucket}/k").headers["Expires"] == stored


@pytest.mark.ci
def test_conditions_and_ranges(s3, at):
    path, head = f"/{at['Bucket']}/k", s3.head_object(**at)
    modified = head["ResponseMetadata"]["HTTPHeaders"]["last-modified"]
    for headers, status, body in (
        ({"If-Modified-Since": "0"}, 200, DATA), ({"If-Modified-Since": "2999-01-01T00:00:00Z"}, 304, b""),
        ({"If-Match": "invalid_etag"}, 412, None), ({"If-None-Match": "invalid_etag"}, 200, DATA),
        ({"Range": "bytes=0-1,4-5"}, 200, DATA), ({"Range": f"bytes=8-{2 ** 64}"}, 206, b"89"),
        ({"Range": "bytes=8-", "If-Range": head["ETag"]}, 206, b"89"), ({"Range": "bytes=8-", "If-Range": modified}, 206, b"89"),
        ({"Range": "bytes=8-", "If-Range": '"old"'}, 200, DATA), ({"Range": "bytes=80-", "If-Range": '"old"'}, 200, DATA),
        ({"Range": "bytes=80-", "If-Range": head["ETag"]}, 416, None),
    ):
        answer = signed("GET", path, headers=headers)
        assert answer.status_code == status and body in (None, answer.content), headers
    for tag in ("invalid_etag", '""'):
        assert signed("PUT", path, b"x", {"If-Match": tag}).status_code == 412
    for partial in ({"Range": "bytes=0-3"}, {"PartNumber": 1}):
        assert s3.head_object(**at, **partial)["ResponseMetadata"]["HTTPStatusCode"] == 206


@pytest.mark.ci
def test_a_copy_takes_a_redirect_and_keeps_its_metadata(s3, at):
    s3.put_object(**at, Metadata={"a": "1"})
    s3.copy_object(**at, CopySource=at, WebsiteRedirectLocation="/new")
    head = s3.head_object(**at)
    assert (head["WebsiteRedirectLocation"], head["Metadata"]) == ("/new", {"a": "1"})


@pytest.mark.ci
def test_keys_in_xml(s3, bucket):
    for key in ("Icon\r", "a<b", "\x01", "😀"):
        s3.put_object(Bucket=bucket, Key=key)
    for query in ("list-type=2", "versions", ""):
        listing = signed("GET", f"/{bucket}?{query}").text
        assert "<Key>Icon&#13;</Key>" in listing and "<Key>&#x1;</Key>" in listing
    keys = ("Icon&#13;", "<![CDATA[a<]]>b", "&#x1;", "&#x1F600;")
    body = f"<Delete>{''.join(f'<Object><Key>{key}</Key></Object>' for key in keys)}</Delete>".encode()
    assert "Icon&#13;" in signed("POST", f"/{bucket}?delete", body, {"Content-MD5": b64(hashlib.md5(body).digest())}).text
    assert s3.list_objects_v2(Bucket=bucket)["KeyCount"] == 0


@pytest.mark.ci
def test_an_upload_in_parts_whose_key_has_a_control_character(s3, bucket):
    path, key = f"/{bucket}/%01", "<Key>&#x1;</Key>"
    created = signed("POST", f"{path}?uploads").text
    upload = created.partition("<UploadId>")[2].partition("<")[0]
    etag = signed("PUT", f"{path}?partNumber=1&uploadId={upload}", b"x").headers["ETag"]
    listings = [signed("GET", f"{path}?uploadId={upload}").text, signed("GET", f"/{bucket}?uploads").text]
    parts = f"<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part></CompleteMultipartUpload>"
    completed = signed("POST", f"{path}?uploadId={upload}", parts.encode()).text
    assert all(key in text for text in (created, *listings, completed))
    assert s3.get_object(Bucket=bucket, Key="\x01")["Body"].read() == b"x"


def test_a_document_that_is_not_the_signed_one(at):
    tags = b"<Tagging><TagSet><Tag><Key>a</Key><Value>1</Value></Tag></TagSet></Tagging>"
    for path, body in ((f"/{at['Bucket']}/k?tagging", tags), ("/never-made", b"<CreateBucketConfiguration>1</CreateBucketConfiguration>")):
        answer = signed("PUT", path, body, sent=body.replace(b"1", b"2"))
        assert answer.status_code == 400 and "XAmzContentSHA256Mismatch" in answer.text
    assert signed("PUT", f"/{at['Bucket']}/k", b"signed", sent=b"").status_code == 400


def test_an_upload_of_unknown_length(s3, at):
    url = make_client(signature_version="s3v4").generate_presigned_url("put_object", at)
    assert requests.put(url, iter([b"a", b"b"])).status_code == 200
    assert signed("PUT", f"/{at['Bucket']}/k", b"cd", {"Transfer-Encoding": "chunked"}, sent=iter([b"c", b"d"])).status_code == 200
    assert s3.get_object(**at)["Body"].read() == b"cd"


def test_http2_has_no_body_where_none_is_allowed(s3, at):
    if not shutil.which("curl") or "HTTP2" not in subprocess.run(["curl", "-V"], capture_output=True, text=True).stdout:
        missing("curl with HTTP/2")
    presign = make_client(signature_version="s3v4").generate_presigned_url
    for options, status in (
        (["-I", presign("head_object", at | {"Key": "absent"})], "404"), (["-I", f"{ENDPOINT}/{at['Bucket']}/k"], "403"),
        (["-H", f"If-None-Match: {s3.head_object(**at)['ETag']}", presign("get_object", at)], "304"), ([presign("get_object", at)], "200"),
    ):
        command = ["curl", "-sS", "--noproxy", "*", "--http2-prior-knowledge", "-o", "/dev/null", "-w", "%{http_code}", *options]
        done = subprocess.run(command, capture_output=True, text=True, timeout=60)
        assert (done.returncode, done.stdout) == (0, status), done.stderr


def test_clients_that_hang_up_are_not_in_flight(s3, at):
    target = s3.generate_presigned_url("put_object", at).removeprefix(ENDPOINT)
    for _ in range(10):
        with socket.create_connection((HOST, PORT), timeout=30) as connection:
            connection.sendall(f"PUT {target} HTTP/1.1\r\nHost: {HOST}\r\nContent-Length: 1000000\r\n\r\n".encode() + bytes(1_000_000))
    wait_for(lambda: "\nlakeport_s3_in_flight 0\n" in requests.get(f"{ENDPOINT}/_lakeport/metrics").text, "no request is in flight")
