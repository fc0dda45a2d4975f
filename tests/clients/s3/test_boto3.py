"""The S3 door through boto3: everything an application does."""

import base64
import hashlib
import io
import os
import socket
import threading
import time
import urllib.error
import urllib.parse
import urllib.request

import boto3
import pytest
import requests
from botocore.config import Config
from botocore.exceptions import ClientError

from conftest import ACCESS_KEY, ENDPOINT, SECRET_KEY, make_client

MIB = 1024 * 1024


def code(error):
    return error.value.response["Error"]["Code"], error.value.response["ResponseMetadata"]["HTTPStatusCode"]


SIZES = [0, 1, 4095, 16 * 1024, 16 * 1024 + 1, 65536, 65537, 200_000, MIB, MIB + 1, 5 * MIB + 12345, 17 * MIB + 1]


@pytest.mark.ci
@pytest.mark.parametrize("size", SIZES)
def test_round_trip(s3, bucket, size):
    body = os.urandom(size)
    put = s3.put_object(Bucket=bucket, Key="k", Body=body, ContentType="text/x", Metadata={"a": "b"})
    assert put["ETag"] == f'"{hashlib.md5(body).hexdigest()}"'
    got = s3.get_object(Bucket=bucket, Key="k")
    assert got["Body"].read() == body
    assert (got["ContentLength"], got["ContentType"], got["Metadata"]) == (size, "text/x", {"a": "b"})
    head = s3.head_object(Bucket=bucket, Key="k")
    assert (head["ContentLength"], head["ETag"]) == (size, put["ETag"])
    assert head["LastModified"] == got["LastModified"]


@pytest.mark.ci
def test_an_empty_object_before_others(bucket):
    """The client asks whether it may send even nothing, and took the answer's status for that of the next write."""
    s3 = make_client(max_pool_connections=1, read_timeout=10)
    s3.put_object(Bucket=bucket, Key="taken", Body=b"x")
    for body in (b"", b"more", b""):
        put = s3.put_object(Bucket=bucket, Key="k", Body=body)
        assert put["ETag"] == f'"{hashlib.md5(body).hexdigest()}"'
    with pytest.raises(ClientError) as refused:
        s3.put_object(Bucket=bucket, Key="taken", Body=b"y", IfNoneMatch="*")
    assert code(refused) == ("PreconditionFailed", 412)


@pytest.mark.ci
def test_ranges(s3, bucket):
    body = os.urandom(9 * MIB + 77)
    s3.put_object(Bucket=bucket, Key="k", Body=body)
    n = len(body)
    cases = {
        "bytes=0-0": body[:1], "bytes=5-9": body[5:10], f"bytes={MIB - 3}-{MIB + 3}": body[MIB - 3:MIB + 4],
        "bytes=65536-131071": body[65536:131072], f"bytes={n - 5}-": body[-5:], "bytes=-7": body[-7:],
        f"bytes=0-{n + 1000}": body, f"bytes=-{n + 5}": body, f"bytes={3 * MIB}-{8 * MIB + 5}": body[3 * MIB:8 * MIB + 6],
    }
    for header, expected in cases.items():
        got = s3.get_object(Bucket=bucket, Key="k", Range=header)
        assert got["Body"].read() == expected, header
        assert got["ResponseMetadata"]["HTTPStatusCode"] == 206
        start = n - len(expected) if header.startswith("bytes=-") else int(header[6:].split("-")[0])
        assert got["ContentRange"] == f"bytes {start}-{start + len(expected) - 1}/{n}"
    with pytest.raises(ClientError) as e:
        s3.get_object(Bucket=bucket, Key="k", Range=f"bytes={n}-")
    assert code(e) == ("InvalidRange", 416)


@pytest.mark.ci
def test_headers_and_overrides(s3, bucket):
    s3.put_object(
        Bucket=bucket, Key="k", Body=b"x", CacheControl="no-store", ContentDisposition="inline",
        ContentEncoding="gzip", ContentLanguage="de", ContentType="text/plain", Metadata={"Upper": "Value x"},
    )
    head = s3.head_object(Bucket=bucket, Key="k")
    assert head["CacheControl"] == "no-store" and head["ContentDisposition"] == "inline"
    assert head["ContentEncoding"] == "gzip" and head["ContentLanguage"] == "de"
    assert head["Metadata"] == {"upper": "Value x"}
    got = s3.get_object(Bucket=bucket, Key="k", ResponseContentType="a/b", ResponseCacheControl="private")
    assert (got["ContentType"], got["CacheControl"]) == ("a/b", "private")


def test_racing_creates_have_one_winner(bucket):
    outcomes = []

    def create(n):
        try:
            make_client().put_object(Bucket=bucket, Key="k", Body=str(n).encode() * 50_000, IfNoneMatch="*")
            outcomes.append(n)
        except ClientError as e:
            assert e.response["Error"]["Code"] == "PreconditionFailed"

    threads = [threading.Thread(target=create, args=(n,)) for n in range(12)]
    [t.start() for t in threads]
    [t.join() for t in threads]
    assert len(outcomes) == 1
    assert make_client().get_object(Bucket=bucket, Key="k")["Body"].read() == str(outcomes[0]).encode() * 50_000


@pytest.mark.ci
def test_delete(s3, bucket):
    s3.put_object(Bucket=bucket, Key="k", Body=b"x" * 100_000)
    s3.delete_object(Bucket=bucket, Key="k")
    s3.delete_object(Bucket=bucket, Key="k")
    with pytest.raises(ClientError) as e:
        s3.get_object(Bucket=bucket, Key="k")
    assert code(e) == ("NoSuchKey", 404)
    keys = [f"d/{n}" for n in range(30)]
    for key in keys:
        s3.put_object(Bucket=bucket, Key=key, Body=b"x")
    answer = s3.delete_objects(Bucket=bucket, Delete={"Objects": [{"Key": k} for k in keys + ["absent"]]})
    assert {d["Key"] for d in answer["Deleted"]} == set(keys + ["absent"]) and "Errors" not in answer
    assert s3.list_objects_v2(Bucket=bucket)["KeyCount"] == 0
    quiet = s3.delete_objects(Bucket=bucket, Delete={"Objects": [{"Key": "z"}], "Quiet": True})
    assert "Deleted" not in quiet


def listing(s3, bucket, **args):
    keys, prefixes = [], []
    for page in s3.get_paginator("list_objects_v2").paginate(Bucket=bucket, **args):
        keys += [o["Key"] for o in page.get("Contents", [])]
        prefixes += [p["Prefix"] for p in page.get("CommonPrefixes", [])]
    return keys, prefixes


def test_listing(s3, bucket):
    keys = ["a", "a/", "a//b", "a/b", "a/b/c", "a/c", "ab", "b/x/1", "b/x/2", "b/y", "ä/ö", "z z+%&"]
    for key in keys:
        s3.put_object(Bucket=bucket, Key=key, Body=b"x")
    ordered = sorted(keys, key=lambda k: k.encode())
    assert listing(s3, bucket) == (ordered, [])
    assert listing(s3, bucket, PaginationConfig={"PageSize": 1}) == (ordered, [])
    for size in (1, 2, 1000):
        page = {"PageSize": size}
        assert listing(s3, bucket, Delimiter="/", PaginationConfig=page) == (["a", "ab", "z z+%&"], ["a/", "b/", "ä/"])
        assert listing(s3, bucket, Prefix="a/", Delimiter="/", PaginationConfig=page) == (["a/", "a/b", "a/c"], ["a//", "a/b/"])
        assert listing(s3, bucket, Prefix="b", Delimiter="x/", PaginationConfig=page) == (["b/y"], ["b/x/"])
    assert listing(s3, bucket, StartAfter="a/c") == ([k for k in ordered if k.encode() > b"a/c"], [])
    assert listing(s3, bucket, Prefix="nothing") == ([], [])
    v1 = s3.list_objects(Bucket=bucket, MaxKeys=3)
    assert [o["Key"] for o in v1["Contents"]] == ordered[:3] and v1["IsTruncated"] and "NextMarker" not in v1
    v1 = s3.list_objects(Bucket=bucket, Delimiter="/", MaxKeys=2)
    assert v1["NextMarker"] == "a/"
    rest = s3.list_objects(Bucket=bucket, Delimiter="/", Marker=v1["NextMarker"])
    assert [o["Key"] for o in rest["Contents"]] == ["ab", "z z+%&"]
    zero = s3.list_objects_v2(Bucket=bucket, MaxKeys=0)
    assert zero["KeyCount"] == 0 and not zero["IsTruncated"]
    assert s3.list_objects_v2(Bucket=bucket, FetchOwner=True)["Contents"][0]["Owner"]["ID"]


def test_odd_keys(s3, bucket):
    keys = ["../x", "/x", "./x", "x//y", "x/../y", "é\u0301", "e\u0301\u00e9", "\U0001F600", "k" * 1024, "a?b#c", "tab\there"]
    for key in keys:
        s3.put_object(Bucket=bucket, Key=key, Body=key.encode())
    for key in keys:
        assert s3.get_object(Bucket=bucket, Key=key)["Body"].read() == key.encode()
    assert set(listing(s3, bucket)[0]) == set(keys)
    encoded = listing(s3, bucket, EncodingType="url")[0]
    assert {urllib.parse.unquote(key) for key in encoded} == set(keys)
    with pytest.raises(ClientError) as e:
        s3.put_object(Bucket=bucket, Key="k" * 1025, Body=b"x")
    assert code(e) == ("KeyTooLongError", 400)


def test_copy(s3, bucket):
    body = os.urandom(3 * MIB)
    s3.put_object(Bucket=bucket, Key="a b", Body=body, Metadata={"m": "1"}, ContentType="t/t", Tagging="x=1")
    s3.copy_object(Bucket=bucket, Key="copy", CopySource={"Bucket": bucket, "Key": "a b"})
    got = s3.get_object(Bucket=bucket, Key="copy")
    assert got["Body"].read() == body and got["Metadata"] == {"m": "1"} and got["ContentType"] == "t/t"
    assert s3.get_object_tagging(Bucket=bucket, Key="copy")["TagSet"] == [{"Key": "x", "Value": "1"}]
    s3.copy_object(Bucket=bucket, Key="copy", CopySource={"Bucket": bucket, "Key": "copy"},
                   MetadataDirective="REPLACE", Metadata={"m": "2"})
    assert s3.head_object(Bucket=bucket, Key="copy")["Metadata"] == {"m": "2"}
    s3.delete_object(Bucket=bucket, Key="a b")
    assert s3.get_object(Bucket=bucket, Key="copy")["Body"].read() == body
    with pytest.raises(ClientError) as e:
        s3.copy_object(Bucket=bucket, Key="copy", CopySource={"Bucket": bucket, "Key": "copy"})
    assert code(e) == ("InvalidRequest", 400)
    with pytest.raises(ClientError) as e:
        s3.copy_object(Bucket=bucket, Key="x", CopySource={"Bucket": bucket, "Key": "absent"})
    assert code(e) == ("NoSuchKey", 404)


def test_multipart(s3, bucket):
    parts = [os.urandom(5 * MIB), os.urandom(6 * MIB + 3), os.urandom(1234)]
    upload = s3.create_multipart_upload(Bucket=bucket, Key="m", Metadata={"k": "v"})["UploadId"]
    done = []
    for number, part in zip([1, 3, 7], parts):
        etag = s3.upload_part(Bucket=bucket, Key="m", UploadId=upload, PartNumber=number, Body=part)["ETag"]
        done.append({"PartNumber": number, "ETag": etag})
    listed = s3.list_parts(Bucket=bucket, Key="m", UploadId=upload)["Parts"]
    assert [(p["PartNumber"], p["Size"]) for p in listed] == [(1, len(parts[0])), (3, len(parts[1])), (7, len(parts[2]))]
    assert [u["UploadId"] for u in s3.list_multipart_uploads(Bucket=bucket)["Uploads"]] == [upload]
    made = s3.complete_multipart_upload(Bucket=bucket, Key="m", UploadId=upload, MultipartUpload={"Parts": done})
    md5s = b"".join(hashlib.md5(p).digest() for p in parts)
    assert made["ETag"] == f'"{hashlib.md5(md5s).hexdigest()}-3"'
    again = s3.complete_multipart_upload(Bucket=bucket, Key="m", UploadId=upload, MultipartUpload={"Parts": done})
    assert again["ETag"] == made["ETag"]
    whole = b"".join(parts)
    got = s3.get_object(Bucket=bucket, Key="m")
    assert got["Body"].read() == whole and got["Metadata"] == {"k": "v"}
    edge = len(parts[0])
    for start, end in [(edge - 5, edge + 5), (0, 0), (edge, len(whole) - 1), (edge + len(parts[1]) - 1, edge + len(parts[1]))]:
        got = s3.get_object(Bucket=bucket, Key="m", Range=f"bytes={start}-{end}")["Body"].read()
        assert got == whole[start:end + 1]
    part = s3.get_object(Bucket=bucket, Key="m", PartNumber=3)
    assert part["Body"].read() == parts[1] and part["PartsCount"] == 3


def test_multipart_errors(s3, bucket):
    upload = s3.create_multipart_upload(Bucket=bucket, Key="m")["UploadId"]
    small = s3.upload_part(Bucket=bucket, Key="m", UploadId=upload, PartNumber=1, Body=b"x")["ETag"]
    last = s3.upload_part(Bucket=bucket, Key="m", UploadId=upload, PartNumber=2, Body=b"y")["ETag"]

    def complete(parts):
        s3.complete_multipart_upload(Bucket=bucket, Key="m", UploadId=upload, MultipartUpload={
            "Parts": [{"PartNumber": n, "ETag": e} for n, e in parts]})

    for parts, expected in [
        ([(1, small), (2, last)], "EntityTooSmall"), ([(2, last), (1, small)], "InvalidPartOrder"),
        ([(1, '"00000000000000000000000000000000"')], "InvalidPart"), ([(5, small)], "InvalidPart"),
    ]:
        with pytest.raises(ClientError) as e:
            complete(parts)
        assert code(e) == (expected, 400)
    s3.abort_multipart_upload(Bucket=bucket, Key="m", UploadId=upload)
    with pytest.raises(ClientError) as e:
        s3.list_parts(Bucket=bucket, Key="m", UploadId=upload)
    assert code(e) == ("NoSuchUpload", 404)
    with pytest.raises(ClientError) as e:
        s3.upload_part(Bucket=bucket, Key="m", UploadId="nonsense", PartNumber=1, Body=b"x")
    assert code(e) == ("NoSuchUpload", 404)


def test_upload_part_copy(s3, bucket):
    body = os.urandom(12 * MIB)
    s3.put_object(Bucket=bucket, Key="src", Body=body)
    upload = s3.create_multipart_upload(Bucket=bucket, Key="m")["UploadId"]
    parts = []
    for number, (start, end) in enumerate([(0, 5 * MIB - 1), (7 * MIB, 12 * MIB - 1)], 1):
        made = s3.upload_part_copy(Bucket=bucket, Key="m", UploadId=upload, PartNumber=number,
                                   CopySource={"Bucket": bucket, "Key": "src"}, CopySourceRange=f"bytes={start}-{end}")
        parts.append({"PartNumber": number, "ETag": made["CopyPartResult"]["ETag"]})
    s3.complete_multipart_upload(Bucket=bucket, Key="m", UploadId=upload, MultipartUpload={"Parts": parts})
    assert s3.get_object(Bucket=bucket, Key="m")["Body"].read() == body[:5 * MIB] + body[7 * MIB:]
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    s3.put_object(Bucket=bucket, Key="src", Body=b"newer")
    upload = s3.create_multipart_upload(Bucket=bucket, Key="n")["UploadId"]
    old = s3.upload_part_copy(Bucket=bucket, Key="n", UploadId=upload, PartNumber=1,
                              CopySource={"Bucket": bucket, "Key": "src", "VersionId": "null"})
    new = s3.upload_part_copy(Bucket=bucket, Key="n", UploadId=upload, PartNumber=2, CopySource={"Bucket": bucket, "Key": "src"})
    assert new["CopyPartResult"]["ETag"] == f'"{hashlib.md5(b"newer").hexdigest()}"'
    s3.complete_multipart_upload(Bucket=bucket, Key="n", UploadId=upload, MultipartUpload={"Parts": [
        {"PartNumber": n, "ETag": made["CopyPartResult"]["ETag"]} for n, made in ((1, old), (2, new))]})
    assert s3.get_object(Bucket=bucket, Key="n")["Body"].read() == body + b"newer"


def test_transfer_manager(s3, bucket):
    body = os.urandom(40 * MIB + 11)
    s3.upload_fileobj(io.BytesIO(body), bucket, "big")
    out = io.BytesIO()
    s3.download_fileobj(bucket, "big", out)
    assert out.getvalue() == body


def test_content_md5(s3, bucket):
    good = base64.b64encode(hashlib.md5(b"x").digest()).decode()
    s3.put_object(Bucket=bucket, Key="k", Body=b"x", ContentMD5=good)
    with pytest.raises(ClientError) as e:
        s3.put_object(Bucket=bucket, Key="k", Body=b"y", ContentMD5=good)
    assert code(e) == ("BadDigest", 400)
    assert s3.get_object(Bucket=bucket, Key="k")["Body"].read() == b"x"


def test_presigned(bucket):
    s3 = make_client(signature_version="s3v4")
    s3.put_object(Bucket=bucket, Key="a b=c", Body=b"hello")
    sign = lambda operation, key="a b=c", expires=60, **more: s3.generate_presigned_url(
        operation, Params={"Bucket": bucket, "Key": key} | more, ExpiresIn=expires)
    url = sign("get_object")
    assert requests.get(url).content == b"hello"
    assert requests.get(url, headers={"Range": "bytes=1-2"}).content == b"el"
    assert requests.head(sign("head_object")).headers["Content-Length"] == "5"
    named = requests.get(sign("get_object", ResponseContentDisposition='attachment; filename="x"', ResponseContentType="a/b"))
    assert named.headers["Content-Disposition"] == 'attachment; filename="x"' and named.headers["Content-Type"] == "a/b"
    assert requests.put(sign("put_object", "new"), data=b"via url").status_code == 200
    assert s3.get_object(Bucket=bucket, Key="new")["Body"].read() == b"via url"
    typed = sign("put_object", "typed", ContentType="text/x")
    assert requests.put(typed, data=b"x").status_code == 403, "the signed header is missing"
    assert requests.put(typed, data=b"x", headers={"Content-Type": "text/x"}).status_code == 200
    assert s3.head_object(Bucket=bucket, Key="typed")["ContentType"] == "text/x"
    assert requests.delete(sign("delete_object", "typed")).status_code == 204
    # Another method, key, life or signature is not what was signed.
    for broken in (url[:-1] + ("0" if url[-1] != "0" else "1"), url.replace("X-Amz-Expires=60", "X-Amz-Expires=61"),
                   url.replace("a%20b", "new"), url + "&versionId=null", url.replace("us-east-1", "us-east-2")):
        assert requests.get(broken).status_code == 403, broken
    assert requests.put(url, data=b"x").status_code == 403
    for expires, status in ((7 * 86_400, 200), (7 * 86_400 + 1, 400), (-10, 403)):
        assert requests.get(sign("get_object", expires=expires)).status_code == status, expires
    short = sign("get_object", expires=1)
    deadline = time.monotonic() + 30
    while (answer := requests.get(short)).status_code == 200:
        assert time.monotonic() < deadline, "the URL does not expire"
        time.sleep(0.1)
    assert answer.status_code == 403 and "<Code>AccessDenied</Code>" in answer.text


def test_virtual_hosts(bucket, monkeypatch):
    """Buckets as the first label of a host, below the domain the server was started with."""
    resolve = socket.getaddrinfo
    monkeypatch.setattr(socket, "getaddrinfo", lambda host, *more, **others: resolve(
        "127.0.0.1" if host.endswith("lake.localhost") else host, *more, **others))
    port = urllib.parse.urlsplit(ENDPOINT).port
    virtual = boto3.client(
        "s3", endpoint_url=f"http://lake.localhost:{port}", aws_access_key_id=ACCESS_KEY, aws_secret_access_key=SECRET_KEY,
        region_name="us-east-1", config=Config(signature_version="s3v4", s3={"addressing_style": "virtual"}))
    # Below a bucket's host every path is a key, also one that is reserved elsewhere.
    for key in ("a/b c", "_delta_log/00000000000000000000.json", "minio/health/live", "delta-sharing/x"):
        virtual.put_object(Bucket=bucket, Key=key, Body=key.encode())
        assert virtual.get_object(Bucket=bucket, Key=key)["Body"].read() == key.encode()
        assert make_client().get_object(Bucket=bucket, Key=key)["Body"].read() == key.encode()
    assert virtual.list_objects_v2(Bucket=bucket, Prefix="_")["KeyCount"] == 1
    url = virtual.generate_presigned_url("get_object", Params={"Bucket": bucket, "Key": "a/b c"}, ExpiresIn=60)
    assert url.startswith(f"http://{bucket}.lake.localhost:{port}/") and requests.get(url).content == b"a/b c"
    assert bucket in [b["Name"] for b in virtual.list_buckets()["Buckets"]]
    with pytest.raises(ClientError) as e:
        virtual.head_bucket(Bucket="no-such-bucket-here")
    assert code(e)[1] == 404


def test_attributes(s3, bucket):
    upload = {"Bucket": bucket, "Key": "m", "UploadId": s3.create_multipart_upload(
        Bucket=bucket, Key="m", ChecksumAlgorithm="CRC32")["UploadId"]}
    done = []
    for number, size in ((1, 5 * MIB), (2, 5 * MIB + 1), (9, 3)):
        put = s3.upload_part(**upload, PartNumber=number, Body=b"x" * size, ChecksumAlgorithm="CRC32")
        done.append({"PartNumber": number, "ETag": put["ETag"], "ChecksumCRC32": put["ChecksumCRC32"]})
    etag = s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": done})["ETag"]
    every = ["ETag", "Checksum", "ObjectParts", "StorageClass", "ObjectSize"]
    got = s3.get_object_attributes(Bucket=bucket, Key="m", ObjectAttributes=every)
    assert (got["ETag"], got["ObjectSize"], got["StorageClass"]) == (etag.strip('"'), 10 * MIB + 4, "STANDARD")
    assert got["ObjectParts"]["TotalPartsCount"] == 3 and "LastModified" in got
    page = s3.get_object_attributes(Bucket=bucket, Key="m", ObjectAttributes=["ObjectParts"], MaxParts=2)["ObjectParts"]
    assert [p["Size"] for p in page["Parts"]] == [5 * MIB, 5 * MIB + 1] and page["IsTruncated"] and page["MaxParts"] == 2
    rest = s3.get_object_attributes(
        Bucket=bucket, Key="m", ObjectAttributes=["ObjectParts"], PartNumberMarker=page["NextPartNumberMarker"])["ObjectParts"]
    assert [p["PartNumber"] for p in rest["Parts"]] in ([9], [3]) and not rest["IsTruncated"]
    s3.put_object(Bucket=bucket, Key="k", Body=b"x")
    got = s3.get_object_attributes(Bucket=bucket, Key="k", ObjectAttributes=every)
    assert "ObjectParts" not in got and got["ObjectSize"] == 1
    only = s3.get_object_attributes(Bucket=bucket, Key="k", ObjectAttributes=["ObjectSize"])
    assert "ETag" not in only and "Checksum" not in only
    with pytest.raises(ClientError) as e:
        s3.get_object_attributes(Bucket=bucket, Key="absent", ObjectAttributes=every)
    assert code(e) == ("NoSuchKey", 404)
    with pytest.raises(ClientError) as e:
        s3.get_object_attributes(Bucket=bucket, Key="k", ObjectAttributes=["Nonsense"])
    assert code(e) == ("InvalidArgument", 400)


def test_tagging(s3, bucket):
    s3.put_object(Bucket=bucket, Key="k", Body=b"x", Tagging="a=1&b=two%20words")
    tags = lambda: {t["Key"]: t["Value"] for t in s3.get_object_tagging(Bucket=bucket, Key="k")["TagSet"]}
    assert tags() == {"a": "1", "b": "two words"}
    assert s3.get_object(Bucket=bucket, Key="k")["TagCount"] == 2
    assert s3.head_object(Bucket=bucket, Key="k")["ResponseMetadata"]["HTTPHeaders"]["x-amz-tagging-count"] == "2"
    s3.put_object_tagging(Bucket=bucket, Key="k", Tagging={"TagSet": [{"Key": "c", "Value": ""}]})
    assert tags() == {"c": ""}
    s3.delete_object_tagging(Bucket=bucket, Key="k")
    assert tags() == {}
    with pytest.raises(ClientError) as e:
        s3.get_bucket_tagging(Bucket=bucket)
    assert code(e) == ("NoSuchTagSet", 404)
    s3.put_bucket_tagging(Bucket=bucket, Tagging={"TagSet": [{"Key": "t", "Value": "v"}]})
    assert s3.get_bucket_tagging(Bucket=bucket)["TagSet"] == [{"Key": "t", "Value": "v"}]


def test_versioning(s3, bucket):
    assert "Status" not in s3.get_bucket_versioning(Bucket=bucket)
    s3.put_object(Bucket=bucket, Key="k", Body=b"null")
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    one = s3.put_object(Bucket=bucket, Key="k", Body=b"one")["VersionId"]
    two = s3.put_object(Bucket=bucket, Key="k", Body=b"two")["VersionId"]
    read = lambda **v: s3.get_object(Bucket=bucket, Key="k", **v)["Body"].read()
    assert read() == b"two" and read(VersionId=one) == b"one" and read(VersionId="null") == b"null"
    marker = s3.delete_object(Bucket=bucket, Key="k")
    assert marker["DeleteMarker"]
    with pytest.raises(ClientError) as e:
        s3.get_object(Bucket=bucket, Key="k")
    assert code(e) == ("NoSuchKey", 404)
    with pytest.raises(ClientError) as e:
        s3.get_object(Bucket=bucket, Key="k", VersionId=marker["VersionId"])
    assert code(e) == ("MethodNotAllowed", 405)
    listed = s3.list_object_versions(Bucket=bucket)
    assert [v["VersionId"] for v in listed["Versions"]] == [two, one, "null"]
    assert [(m["VersionId"], m["IsLatest"]) for m in listed["DeleteMarkers"]] == [(marker["VersionId"], True)]
    s3.delete_object(Bucket=bucket, Key="k", VersionId=marker["VersionId"])
    assert read() == b"two"
    s3.delete_object(Bucket=bucket, Key="k", VersionId=two)
    assert read() == b"one"
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Suspended"})
    s3.put_object(Bucket=bucket, Key="k", Body=b"null again")
    assert [v["VersionId"] for v in s3.list_object_versions(Bucket=bucket)["Versions"]] == ["null", one]
    keys = []
    for page in s3.get_paginator("list_object_versions").paginate(Bucket=bucket, PaginationConfig={"PageSize": 1}):
        keys += [v["VersionId"] for v in page.get("Versions", [])]
    assert keys == ["null", one]


def test_buckets(s3):
    name = "bucket-rules-test"
    s3.create_bucket(Bucket=name)
    assert name in [b["Name"] for b in s3.list_buckets()["Buckets"]]
    # In us-east-1 an owner may make a bucket again, and nothing of it changes.
    s3.put_object(Bucket=name, Key="k", Body=b"x")
    s3.create_bucket(Bucket=name)
    assert s3.head_object(Bucket=name, Key="k")["ContentLength"] == 1
    s3.create_bucket(Bucket=name, CreateBucketConfiguration={"LocationConstraint": "eu-west-1"})
    for bad in ("ab", "UPPER", "under_score", "a..b", "-a-", "1.2.3.4", "x" * 64):
        answer = requests.put(make_client(signature_version="s3v4").generate_presigned_url(
            "create_bucket", Params={"Bucket": "placeholder"}).replace("placeholder", bad))
        assert answer.status_code in (400, 403), bad
    assert s3.head_bucket(Bucket=name)["ResponseMetadata"]["HTTPHeaders"]["x-amz-bucket-region"] == "us-east-1"
    assert s3.get_bucket_location(Bucket=name)["LocationConstraint"] in (None, "us-east-1")
    s3.put_object(Bucket=name, Key="k", Body=b"x")
    with pytest.raises(ClientError) as e:
        s3.delete_bucket(Bucket=name)
    assert code(e) == ("BucketNotEmpty", 409)
    s3.delete_object(Bucket=name, Key="k")
    # An upload that was never completed goes with its bucket.
    upload = s3.create_multipart_upload(Bucket=name, Key="m")["UploadId"]
    s3.upload_part(Bucket=name, Key="m", UploadId=upload, PartNumber=1, Body=b"x")
    s3.delete_bucket(Bucket=name)
    with pytest.raises(ClientError) as e:
        s3.head_bucket(Bucket=name)
    assert code(e)[1] == 404
    with pytest.raises(ClientError) as e:
        s3.list_objects_v2(Bucket=name)
    assert code(e) == ("NoSuchBucket", 404)
    for reserved in ("minio", "delta-sharing"):
        with pytest.raises(ClientError) as e:
            s3.create_bucket(Bucket=reserved)
        assert 400 <= code(e)[1] < 500


@pytest.mark.ci
def test_wrong_credentials(bucket):
    for access, secret, expected in [("minioadmin", "wrong", "SignatureDoesNotMatch"), ("nobody", "x", "InvalidAccessKeyId")]:
        with pytest.raises(ClientError) as e:
            make_client(access, secret).list_objects_v2(Bucket=bucket)
        assert code(e) == (expected, 403)
    with pytest.raises(urllib.error.HTTPError) as e:
        urllib.request.urlopen(f"{ENDPOINT}/{bucket}")
    assert e.value.code == 403


def test_acls(s3, bucket):
    """The owner has full control, and that can be read and said; nothing else can."""
    s3.put_object(Bucket=bucket, Key="k", Body=b"x", ACL="bucket-owner-full-control")
    grant = [{"Grantee": {"ID": "root", "DisplayName": "root", "Type": "CanonicalUser"}, "Permission": "FULL_CONTROL"}]
    for acl in (s3.get_bucket_acl(Bucket=bucket), s3.get_object_acl(Bucket=bucket, Key="k")):
        assert acl["Owner"] == {"ID": "root", "DisplayName": "root"} and acl["Grants"] == grant
    s3.put_bucket_acl(Bucket=bucket, ACL="private")
    s3.put_object_acl(Bucket=bucket, Key="k", ACL="private")
    s3.put_object_acl(Bucket=bucket, Key="k", AccessControlPolicy={"Owner": {"ID": "root"}, "Grants": grant})
    everybody = [{"Grantee": {"URI": "http://acs.amazonaws.com/groups/global/AllUsers", "Type": "Group"}, "Permission": "READ"}]
    for call in (
        lambda: s3.put_bucket_acl(Bucket=bucket, ACL="public-read"),
        lambda: s3.put_object_acl(Bucket=bucket, Key="k", ACL="public-read"),
        lambda: s3.put_object_acl(Bucket=bucket, Key="k", AccessControlPolicy={"Owner": {"ID": "root"}, "Grants": everybody}),
        lambda: s3.put_object(Bucket=bucket, Key="x", Body=b"", ACL="public-read"),
        lambda: s3.put_object(Bucket=bucket, Key="x", Body=b"", GrantRead="id=somebody"),
        lambda: s3.create_bucket(Bucket="never-made-public", ACL="public-read"),
        lambda: s3.copy_object(Bucket=bucket, Key="x", CopySource={"Bucket": bucket, "Key": "k"}, GrantFullControl="id=somebody"),
    ):
        with pytest.raises(ClientError) as e:
            call()
        assert code(e) == ("NotImplemented", 501)
    with pytest.raises(ClientError) as e:
        s3.get_object_acl(Bucket=bucket, Key="absent")
    assert code(e) == ("NoSuchKey", 404)
    assert [o["Key"] for o in s3.list_objects_v2(Bucket=bucket)["Contents"]] == ["k"]


NOT_OFFERED = {
    "website": lambda s3, b: s3.put_bucket_website(Bucket=b, WebsiteConfiguration={"IndexDocument": {"Suffix": "i"}}),
    "lifecycle": lambda s3, b: s3.put_bucket_lifecycle_configuration(
        Bucket=b, LifecycleConfiguration={"Rules": [{"Status": "Enabled", "Filter": {}, "Transitions": [{"Days": 1, "StorageClass": "GLACIER"}]}]}),
    "replication": lambda s3, b: s3.put_bucket_replication(Bucket=b, ReplicationConfiguration={"Role": "x", "Rules": []}),
    "logging": lambda s3, b: s3.put_bucket_logging(Bucket=b, BucketLoggingStatus={"LoggingEnabled": {"TargetBucket": b, "TargetPrefix": "l/"}}),
    "accelerate": lambda s3, b: s3.put_bucket_accelerate_configuration(Bucket=b, AccelerateConfiguration={"Status": "Enabled"}),
    "payment": lambda s3, b: s3.put_bucket_request_payment(Bucket=b, RequestPaymentConfiguration={"Payer": "Requester"}),
    "restore": lambda s3, b: s3.restore_object(Bucket=b, Key="k", RestoreRequest={"Days": 1}),
    "torrent": lambda s3, b: s3.get_object_torrent(Bucket=b, Key="k"),
    "select": lambda s3, b: s3.select_object_content(
        Bucket=b, Key="k", ExpressionType="SQL", Expression="select 1", InputSerialization={"CSV": {}}, OutputSerialization={"CSV": {}}),
    "storage class": lambda s3, b: s3.put_bucket_analytics_configuration(
        Bucket=b, Id="x", AnalyticsConfiguration={"Id": "x", "StorageClassAnalysis": {}}),
}


@pytest.mark.parametrize("what", NOT_OFFERED)
def test_not_implemented_is_said(s3, bucket, what):
    s3.put_object(Bucket=bucket, Key="k", Body=b"x")
    with pytest.raises(ClientError) as e:
        NOT_OFFERED[what](s3, bucket)
    assert code(e) == ("NotImplemented", 501)
    assert e.value.response["Error"]["Message"] and e.value.response["ResponseMetadata"]["RequestId"]
    assert [o["Key"] for o in s3.list_objects_v2(Bucket=bucket)["Contents"]] == ["k"]
