"""Input that no honest client sends: each gets a clear 4xx, and the server lives on."""

import base64
import datetime
import hashlib
import socket
import zlib

import botocore.auth
import pytest
import requests

from conftest import ACCESS_KEY, ENDPOINT, make_client
from s3_raw import HOST, PORT, Chunked, raw, signed


def alive():
    assert requests.get(f"{ENDPOINT}/_lakeport/health/live").status_code == 200


def refused(answer, *codes):
    """A 4xx; in S3's form, with one of `codes` if any is given."""
    assert 400 <= answer.status_code < 500, (answer.status_code, answer.text)
    if codes:
        assert any(f"<Code>{code}</Code>" in answer.text for code in codes), answer.text
    alive()


def md5(body):
    return base64.b64encode(hashlib.md5(body).digest()).decode()


XML = [b"", b"<", b"<Delete>", b"<Delete></Other>", b"\xff\xfe", b"\x00", b"<Delete>" + b"<a>" * 5000, b"[]", b"<a/>" * 3,
       b'<!DOCTYPE x [<!ENTITY a "aaaa">]><Delete><Object><Key>&a;</Key></Object></Delete>',
       b"<Delete><Object><Key>a</Key>", b"<Delete><Object></Object></Delete>"]


@pytest.mark.ci
@pytest.mark.parametrize("body", XML)
def test_malformed_xml(bucket, body):
    refused(signed("POST", f"/{bucket}?delete", body, {"Content-MD5": md5(body)}))
    for path in (f"/{bucket}?tagging", f"/{bucket}?versioning", f"/{bucket}/k?tagging"):
        refused(signed("PUT", path, body, {"Content-MD5": md5(body)}))
    s3 = make_client()
    upload = s3.create_multipart_upload(Bucket=bucket, Key="m")["UploadId"]
    refused(signed("POST", f"/{bucket}/m?uploadId={upload}", body))


@pytest.mark.parametrize("body", [
    b"<VersioningConfiguration><Status>Maybe</Status></VersioningConfiguration>",
    b"<VersioningConfiguration></VersioningConfiguration>"])
def test_settings_that_make_no_sense(bucket, body):
    refused(signed("PUT", f"/{bucket}?versioning", body), "MalformedXML")


def test_tags_that_make_no_sense(bucket):
    signed("PUT", f"/{bucket}/k", b"x")
    tag = "<Tag><Key>{}</Key><Value>{}</Value></Tag>"
    many = "".join(tag.format(f"k{n}", "v") for n in range(11))
    for tags in (many, tag.format("k" * 129, "v"), tag.format("k", "v" * 257), tag.format("", "v"), tag.format("a", 1) * 2,
                 tag.format("aws:x", "v")):
        refused(signed("PUT", f"/{bucket}/k?tagging", f"<Tagging><TagSet>{tags}</TagSet></Tagging>".encode()), "InvalidTag")


@pytest.mark.parametrize("body", [b"", b"{", b"[]", b"null", b'{"policies": 1}', b'{"unknown": true}', b"\xff", b'{"a":' * 5000])
def test_malformed_json(body):
    answer = signed("PUT", "/_lakeport/admin/v1/users/hostile", body, {"Content-Type": "application/json"})
    assert 400 <= answer.status_code < 500, (answer.status_code, answer.text)
    answer.json()
    alive()


def test_delete_needs_a_checksum(bucket):
    body = b"<Delete><Object><Key>a</Key></Object></Delete>"
    refused(signed("POST", f"/{bucket}?delete", body), "InvalidRequest")
    refused(signed("POST", f"/{bucket}?delete", body, {"Content-MD5": "AAAAAAAAAAAAAAAAAAAAAA=="}), "BadDigest")


@pytest.mark.parametrize("headers", [
    {"Content-MD5": "nonsense"}, {"x-amz-checksum-crc32": "nonsense"}, {"x-amz-storage-class": "NOPE"},
    {"x-amz-tagging": "a=1&a=2"}, {"x-amz-meta-big": "x" * 3000},
    {"x-amz-checksum-crc32": "AAAAAA==", "x-amz-checksum-sha1": "AAAA"}, {"If-Match": '"broken'},
    {"x-amz-copy-source": "nonsense"}, {"x-amz-copy-source": "/%zz/a"}, {"x-amz-checksum-crc32": "AAAAAA==", "x-amz-sdk-checksum-algorithm": "SHA1"},
    {"x-amz-sdk-checksum-algorithm": "MD4"}, {"x-amz-acl": "nobody"}])
def test_bad_headers(bucket, headers):
    answer = signed("PUT", f"/{bucket}/k", b"x", headers)
    assert answer.status_code in (400, 404, 501), (answer.status_code, answer.text)
    assert signed("HEAD", f"/{bucket}/k").status_code == 404
    alive()


def test_range_nonsense(bucket):
    signed("PUT", f"/{bucket}/k", b"hello")
    # What is no range is ignored or refused, never guessed at; several ranges get the whole.
    for value in ("bytes=x-y", "items=0-1", "bytes=3-1", "bytes=-", "bytes=--1", "bytes=99999999999999999999-", "bytes=0-0,2-3"):
        answer = signed("GET", f"/{bucket}/k", headers={"Range": value})
        assert answer.status_code in (200, 400, 416), (value, answer.status_code)
        assert answer.status_code != 200 or answer.content == b"hello", value
    refused(signed("GET", f"/{bucket}/k", headers={"Range": "bytes=-0"}), "InvalidRange")
    signed("PUT", f"/{bucket}/empty", b"")
    refused(signed("GET", f"/{bucket}/empty", headers={"Range": "bytes=0-"}), "InvalidRange")
    for value in ("bytes=0-", "bytes=5-2", "bytes=x", "0-1", "bytes=0-99"):
        upload = make_client().create_multipart_upload(Bucket=bucket, Key="m")["UploadId"]
        refused(signed("PUT", f"/{bucket}/m?partNumber=1&uploadId={upload}",
                       headers={"x-amz-copy-source": f"/{bucket}/k", "x-amz-copy-source-range": value}))


def test_a_refused_upload_is_not_asked_for(bucket):
    head = f"PUT /{bucket}/k HTTP/1.1\r\nHost: {HOST}:{PORT}\r\nContent-Length: 123\r\nExpect: 100-continue\r\n\r\n"
    assert raw(head.encode()).startswith(b"HTTP/1.1 403")


def test_a_browsers_form_is_refused_before_its_body(bucket):
    """Nobody has to send a file to learn that the form has no credentials."""
    begin = b'--x\r\nContent-Disposition: form-data; name="key"\r\n\r\nk\r\n--x\r\nContent-Disposition: form-data; name="file"; filename="f"\r\n\r\nhello'
    head = (f"POST /{bucket} HTTP/1.1\r\nHost: {HOST}:{PORT}\r\nContent-Type: multipart/form-data; boundary=x\r\n"
            f"Content-Length: {1 << 30}\r\n\r\n")
    with socket.create_connection((HOST, PORT), timeout=20) as s:
        s.sendall(head.encode() + begin)
        answer = b""
        # The rest of the gigabyte never comes.
        while b"</Error>" not in answer and (piece := s.recv(65536)):
            answer += piece
    assert answer.startswith(b"HTTP/1.1 403") and b"<Code>AccessDenied</Code>" in answer, answer
    whole = requests.post(f"{ENDPOINT}/{bucket}", data={"key": "k"}, files={"file": ("f", b"hello")})
    assert whole.status_code == 403 and "<Code>AccessDenied</Code>" in whole.text
    assert signed("HEAD", f"/{bucket}/k").status_code == 404
    alive()


def test_a_presigned_upload_does_not_become_a_copy(bucket):
    """Whoever was given a URL to write one key must not read others by it."""
    s3 = make_client(signature_version="s3v4")
    s3.put_object(Bucket=bucket, Key="secret", Body=b"secret")
    upload = {"UploadId": s3.create_multipart_upload(Bucket=bucket, Key="k")["UploadId"], "PartNumber": 1}
    for operation, more in (("put_object", {}), ("upload_part", upload)):
        url = s3.generate_presigned_url(operation, Params={"Bucket": bucket, "Key": "k"} | more, ExpiresIn=60)
        answer = requests.put(url, headers={"x-amz-copy-source": f"/{bucket}/secret"})
        assert answer.status_code == 403, (operation, answer.status_code, answer.text)
        assert requests.put(url, data=b"x").status_code == 200, operation
    assert s3.get_object(Bucket=bucket, Key="k")["Body"].read() == b"x"


def test_body_cut_short(bucket):
    answer = raw(f"PUT /{bucket}/cut HTTP/1.1\r\nHost: {HOST}:{PORT}\r\nContent-Length: 1000\r\n\r\nabc".encode())
    assert answer.startswith(b"HTTP/1.1 4") or answer == b""
    assert signed("HEAD", f"/{bucket}/cut").status_code == 404


def test_chunk_signatures(bucket):
    data = b"hello world " * 1000
    upload = lambda key: Chunked(bucket, key, [data])
    assert upload("good").put()[0] == 200
    got = signed("GET", f"/{bucket}/good")
    assert got.content == data and "content-encoding" not in got.headers
    bad = upload("bad")
    bodies = {
        "signature": bad.body(signature="0" * 64), "data": bad.body().replace(b"hello", b"jello", 1),
        "cut": bad.body()[:-200], "first only": bad.body().split(b"\r\n0;")[0] + b"\r\n", "nothing": b"",
        "more": bad.body() + b"more", "again": bad.body() * 2, "no framing": data, "huge": b"ffffffffffffffff;chunk-signature=" + b"0" * 64 + b"\r\n",
        "negative": b"-1\r\n", "unsigned": f"{len(data):x}\r\n".encode() + data + b"\r\n0\r\n\r\n",
    }
    for what, body in bodies.items():
        status, answer = bad.put(body)
        assert 400 <= status < 500, (what, status, answer)
        assert signed("HEAD", f"/{bucket}/bad").status_code == 404, what
    for length in (len(data) - 1, len(data) + 1, 2 ** 63):
        assert 400 <= Chunked(bucket, "bad", [data], length=length).put()[0] < 500, length
        assert signed("HEAD", f"/{bucket}/bad").status_code == 404
    alive()


def test_last_chunk_cut_short(bucket):
    # A body that ended within the frame of its empty last chunk was taken: all its data is there, but
    # nothing says that no more was to come.
    upload = Chunked(bucket, "cut", [b"hello"])
    body = upload.body()
    last = body.rindex(b"0;chunk-signature=")
    for end in range(last, len(body)):
        status, answer = upload.put(body[:end])
        assert 400 <= status < 500, (body[last:end], status)
        assert "<Code>IncompleteBody</Code>" in answer, answer
    checksum = base64.b64encode(zlib.crc32(b"hello").to_bytes(4, "big")).decode()
    for is_signed in (True, False):
        upload = Chunked(bucket, "cut", [b"hello"], ("x-amz-checksum-crc32", checksum), is_signed)
        body = upload.body()
        for end in range(body.rindex(b"\r\n0") + 2, len(body)):
            assert 400 <= upload.put(body[:end])[0] < 500, body[:end]
    assert signed("HEAD", f"/{bucket}/cut").status_code == 404


def test_wrong_signatures(bucket):
    credential = f"Credential={ACCESS_KEY}/20200101/us-east-1/s3/aws4_request"
    for authorization in (
        f"AWS {ACCESS_KEY}:abc", "AWS4-HMAC-SHA256 nonsense", "AWS4-HMAC-SHA256", "Bearer x", "Basic eDp5", "",
        f"AWS4-HMAC-SHA256 {credential}, SignedHeaders=host, Signature=", f"AWS4-HMAC-SHA256 {credential}, SignedHeaders=, Signature=00",
        f"AWS4-HMAC-SHA256 {credential}, SignedHeaders=host;x-amz-date, Signature={'0' * 64}",
        "AWS4-HMAC-SHA256 Credential=a/b/c/d/e/f/g, SignedHeaders=host, Signature=00",
        f"AWS4-ECDSA-P256-SHA256 {credential}, SignedHeaders=host, Signature=00", "AWS4-HMAC-SHA256 " + "x" * 5000,
    ):
        answer = requests.get(f"{ENDPOINT}/{bucket}", headers={"Authorization": authorization, "x-amz-date": "20200101T000000Z"})
        assert 400 <= answer.status_code < 500 or answer.status_code == 501, (authorization, answer.status_code)
    for query in ("X-Amz-Signature=0", "X-Amz-Algorithm=x&X-Amz-Signature=0", "AWSAccessKeyId=a&Signature=b&Expires=1", "X-Amz-Expires=0",
                  "X-Amz-Expires=604801", "X-Amz-Expires=-1", "X-Amz-Expires=x"):
        answer = requests.get(f"{ENDPOINT}/{bucket}?{query}")
        assert 400 <= answer.status_code < 500, (query, answer.status_code)
    alive()


def test_signatures_of_another_time(bucket, monkeypatch):
    now = botocore.auth.get_current_datetime()
    for minutes, expected in ((0, 200), (-10, 200), (10, 200), (-20, 403), (20, 403), (-100_000, 403)):
        then = now + datetime.timedelta(minutes=minutes)
        monkeypatch.setattr(botocore.auth, "get_current_datetime", lambda *_: then)
        answer = signed("GET", f"/{bucket}")
        assert answer.status_code == expected, (minutes, answer.text)
        assert expected == 200 or "<Code>RequestTimeTooSkewed</Code>" in answer.text


def test_a_body_that_is_not_the_signed_one(bucket):
    # The hash is signed, the body is another.
    refused(signed("PUT", f"/{bucket}/k", b"signed", sent=b"forged"), "XAmzContentSHA256Mismatch")
    assert signed("HEAD", f"/{bucket}/k").status_code == 404


def test_oversized(bucket):
    refused(requests.get(f"{ENDPOINT}/{bucket}/" + "k" * 20_000))
    refused(signed("PUT", f"/{bucket}?tagging", b"x" * (9 * 1024 * 1024)))
    refused(signed("PUT", f"/{bucket}/{'k' * 1025}", b"x"), "KeyTooLongError")
    refused(signed("GET", f"/{'b' * 64}"), "InvalidBucketName", "NoSuchBucket")
    huge = raw(f"GET / HTTP/1.1\r\nHost: x\r\nX-Big: {'y' * 2_000_000}\r\n\r\n".encode())
    assert huge.startswith(b"HTTP/1.1 4") or huge == b""
    many = raw(f"GET / HTTP/1.1\r\nHost: x\r\n{'X-Many: 1' * 1}\r\n".encode() + b"X-Many: 1\r\n" * 5_000 + b"\r\n")
    assert many.startswith(b"HTTP/1.1 4") or many == b""
    # More than S3 takes in one piece, said before anything is sent.
    too_large = raw(f"PUT /{bucket}/k HTTP/1.1\r\nHost: {HOST}:{PORT}\r\nContent-Length: {6 * 2 ** 40}\r\n\r\n".encode())
    assert too_large.startswith(b"HTTP/1.1 4") or too_large == b""
    number = 10_001
    parts = "".join(f"<Part><PartNumber>{n}</PartNumber><ETag>a</ETag></Part>" for n in range(1, number + 1))
    upload = make_client().create_multipart_upload(Bucket=bucket, Key="m")["UploadId"]
    body = f"<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>".encode()
    refused(signed("POST", f"/{bucket}/m?uploadId={upload}", body))
    alive()


@pytest.mark.parametrize("path", ["/%00", "/{b}/a%00b", "/{b}/%ff", "/..%2f..%2fetc/passwd", "/{b}/%zz", "/_lakeport/nothing", "/_x",
                                  "/{b}/%ed%a0%80", "//", "//{b}", "/%2e%2e/x"])
def test_hostile_paths(bucket, path):
    for method in ("GET", "PUT", "DELETE"):
        answer = signed(method, path.replace("{b}", bucket), b"" if method != "PUT" else b"x")
        assert 400 <= answer.status_code < 500 or (method == "DELETE" and answer.status_code == 204), (method, path, answer.status_code)
    alive()


def test_ids_that_are_none(bucket):
    signed("PUT", f"/{bucket}/k", b"x")
    for query in ("versionId=nonsense", "versionId=" + "0" * 5000, "versionId=%00"):
        answer = signed("GET", f"/{bucket}/k?{query}")
        assert answer.status_code in (400, 404), (query, answer.status_code, answer.text)
    for upload in ("nonsense", "0" * 32, "%00", "x" * 5000):
        refused(signed("PUT", f"/{bucket}/k?partNumber=1&uploadId={upload}", b"x"), "NoSuchUpload", "InvalidURI", "InvalidArgument")
        refused(signed("GET", f"/{bucket}/k?uploadId={upload}"))
    for number in ("0", "-1", "10001", "x", "99999999999"):
        refused(signed("PUT", f"/{bucket}/k?partNumber={number}&uploadId={'0' * 32}", b"x"))
        refused(signed("GET", f"/{bucket}/k?partNumber={number}"))
