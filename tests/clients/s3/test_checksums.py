"""Checksums of every algorithm: given, computed, trailing, of parts, of whole objects."""

import base64
import hashlib
import os
import zlib

import pytest
from botocore.exceptions import ClientError

from s3_raw import Chunked, signed

MIB = 1024 * 1024


def table(polynomial):
    out = []
    for n in range(256):
        for _ in range(8):
            n = n >> 1 ^ (polynomial if n & 1 else 0)
        out.append(n)
    return out


def reflected(polynomial, n_bytes):
    """A CRC with reflected bits, all ones at the start and inverted at the end."""
    rows, ones = table(polynomial), (1 << 8 * n_bytes) - 1

    def crc(data):
        value = ones
        for byte in data:
            value = rows[(value ^ byte) & 255] ^ value >> 8
        return (value ^ ones).to_bytes(n_bytes, "big")

    return crc


DIGESTS = {
    "CRC32": lambda b: zlib.crc32(b).to_bytes(4, "big"),
    "CRC32C": reflected(0x82F63B78, 4),
    "CRC64NVME": reflected(0x9A6C9329AC4BC9B5, 8),
    "SHA1": lambda b: hashlib.sha1(b).digest(),
    "SHA256": lambda b: hashlib.sha256(b).digest(),
}


def digest(algorithm, body):
    return base64.b64encode(DIGESTS[algorithm](body)).decode()


def refused(call, *expected):
    with pytest.raises(ClientError) as e:
        call()
    error = e.value.response
    assert (error["Error"]["Code"], error["ResponseMetadata"]["HTTPStatusCode"]) == expected


@pytest.mark.ci
def test_the_algorithms_of_this_suite():
    check = b"123456789"
    assert DIGESTS["CRC32C"](check).hex() == "e3069283"
    assert DIGESTS["CRC64NVME"](check).hex() == "ae8b14860a799888"


@pytest.mark.ci
@pytest.mark.parametrize("algorithm", DIGESTS)
def test_given(s3, bucket, algorithm):
    body, field = os.urandom(70_000), f"Checksum{algorithm}"
    right, wrong = digest(algorithm, body), digest(algorithm, b"other")
    put = s3.put_object(Bucket=bucket, Key="k", Body=body, **{field: right})
    assert put[field] == right and put["ChecksumType"] == "FULL_OBJECT"
    got = s3.get_object(Bucket=bucket, Key="k", ChecksumMode="ENABLED")
    assert got["Body"].read() == body and got[field] == right and got["ChecksumType"] == "FULL_OBJECT"
    assert s3.head_object(Bucket=bucket, Key="k", ChecksumMode="ENABLED")[field] == right
    assert field not in s3.head_object(Bucket=bucket, Key="k")
    attributes = s3.get_object_attributes(Bucket=bucket, Key="k", ObjectAttributes=["Checksum", "ETag", "ObjectSize"])
    assert attributes["Checksum"] == {field: right, "ChecksumType": "FULL_OBJECT"}
    assert attributes["ETag"] == put["ETag"].strip('"') and attributes["ObjectSize"] == len(body)
    listed = s3.list_objects_v2(Bucket=bucket)["Contents"][0]
    assert listed["ChecksumAlgorithm"] == [algorithm] and listed["ChecksumType"] == "FULL_OBJECT"
    refused(lambda: s3.put_object(Bucket=bucket, Key="bad", Body=body, **{field: wrong}), "BadDigest", 400)
    refused(lambda: s3.put_object(Bucket=bucket, Key="bad", Body=body, **{field: "AAAA"}), "InvalidRequest", 400)
    assert s3.list_objects_v2(Bucket=bucket)["KeyCount"] == 1


@pytest.mark.ci
def test_computed_when_none_is_given(s3, bucket):
    # S3 itself adds CRC64NVME to an object that came without a checksum.
    assert signed("PUT", f"/{bucket}/k", b"hello").status_code == 200
    head = s3.head_object(Bucket=bucket, Key="k", ChecksumMode="ENABLED")
    assert head["ChecksumCRC64NVME"] == digest("CRC64NVME", b"hello")


@pytest.mark.parametrize("is_signed", [True, False])
@pytest.mark.parametrize("algorithm", DIGESTS)
def test_trailing(s3, bucket, algorithm, is_signed):
    pieces = [os.urandom(65_536), os.urandom(8_192), os.urandom(100)]
    body, name = b"".join(pieces), f"x-amz-checksum-{algorithm.lower()}"
    right = Chunked(bucket, "k", pieces, (name, digest(algorithm, body)), is_signed).put()
    assert right[0] == 200, right
    got = s3.get_object(Bucket=bucket, Key="k", ChecksumMode="ENABLED")
    assert got[f"Checksum{algorithm}"] == digest(algorithm, body) and got["Body"].read() == body
    assert "ContentEncoding" not in got
    status, answer = Chunked(bucket, "bad", pieces, (name, digest(algorithm, b"other")), is_signed).put()
    assert status == 400 and "<Code>BadDigest</Code>" in answer, answer
    assert signed("HEAD", f"/{bucket}/bad").status_code == 404


def test_trailer_that_does_not_come(bucket):
    upload = Chunked(bucket, "k", [b"hello"], ("x-amz-checksum-crc32", digest("CRC32", b"hello")), is_signed=False)
    for body in (b"5\r\nhello\r\n0\r\n\r\n", b"5\r\nhello\r\n0\r\nx-amz-checksum-sha1:AAAA\r\n\r\n"):
        assert upload.put(body)[0] == 400, body
    assert signed("HEAD", f"/{bucket}/k").status_code == 404


def test_one_large_unsigned_chunk(s3, bucket):
    # Some clients send a whole body as one chunk. It must not be held in memory for that.
    body = os.urandom(20 * MIB)
    upload = Chunked(bucket, "k", [body], ("x-amz-checksum-crc32", digest("CRC32", body)), is_signed=False)
    assert upload.put()[0] == 200
    assert s3.get_object(Bucket=bucket, Key="k")["Body"].read() == body
    # A signed chunk has to be held, so it has a largest size.
    status, _ = Chunked(bucket, "signed", [body]).put()
    assert 400 <= status < 500
    assert signed("HEAD", f"/{bucket}/signed").status_code == 404


PARTS = [os.urandom(5 * MIB), os.urandom(777)]


@pytest.mark.parametrize("kind,algorithm", [
    ("FULL_OBJECT", "CRC32"), ("FULL_OBJECT", "CRC32C"), ("FULL_OBJECT", "CRC64NVME"), ("COMPOSITE", "CRC32"),
    ("COMPOSITE", "CRC32C"), ("COMPOSITE", "SHA1"), ("COMPOSITE", "SHA256")])
def test_multipart(s3, bucket, kind, algorithm):
    field, done = f"Checksum{algorithm}", []
    made = s3.create_multipart_upload(Bucket=bucket, Key="m", ChecksumAlgorithm=algorithm, ChecksumType=kind)
    upload = {"Bucket": bucket, "Key": "m", "UploadId": made["UploadId"]}
    assert made["ChecksumAlgorithm"] == algorithm and made["ChecksumType"] == kind
    for number, part in enumerate(PARTS, 1):
        right = digest(algorithm, part)
        refused(lambda: s3.upload_part(**upload, PartNumber=number, Body=part, **{field: digest(algorithm, b"x")}), "BadDigest", 400)
        put = s3.upload_part(**upload, PartNumber=number, Body=part, **{field: right})
        assert put[field] == right
        done.append({"PartNumber": number, "ETag": put["ETag"], field: right})
    listed = s3.list_parts(**upload)
    assert [p[field] for p in listed["Parts"]] == [d[field] for d in done]
    assert listed["ChecksumAlgorithm"] == algorithm and listed["ChecksumType"] == kind
    wrong = [done[0], done[1] | {field: done[0][field]}]
    refused(lambda: s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": wrong}), "InvalidPart", 400)
    whole = b"".join(PARTS)
    if kind == "FULL_OBJECT":
        expected = digest(algorithm, whole)
        refused(lambda: s3.complete_multipart_upload(
            **upload, MultipartUpload={"Parts": done}, ChecksumType=kind, **{field: digest(algorithm, b"x")}), "BadDigest", 400)
    else:
        expected = digest(algorithm, b"".join(DIGESTS[algorithm](p) for p in PARTS)) + "-2"
        short = expected.replace("-2", "-3")
        refused(lambda: s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": done}, **{field: short}), "BadDigest", 400)
    made = s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": done}, **{field: expected})
    assert made[field] == expected and made["ChecksumType"] == kind
    head = s3.head_object(Bucket=bucket, Key="m", ChecksumMode="ENABLED")
    assert head[field] == expected and head["ChecksumType"] == kind
    for number, part in enumerate(PARTS, 1):
        got = s3.get_object(Bucket=bucket, Key="m", PartNumber=number, ChecksumMode="ENABLED")
        assert got["Body"].read() == part and got[field] == done[number - 1][field] and got["ChecksumType"] == kind
    attributes = s3.get_object_attributes(Bucket=bucket, Key="m", ObjectAttributes=["Checksum", "ObjectParts"])
    assert attributes["Checksum"][field] == expected.split("-")[0] or attributes["Checksum"][field] == expected
    assert attributes["ObjectParts"]["TotalPartsCount"] == 2
    assert [(p["PartNumber"], p["Size"], p[field]) for p in attributes["ObjectParts"]["Parts"]] == [
        (d["PartNumber"], len(part), d[field]) for d, part in zip(done, PARTS)]


def test_kinds_that_do_not_go(s3, bucket):
    for kind, algorithm in [("FULL_OBJECT", "SHA1"), ("FULL_OBJECT", "SHA256"), ("COMPOSITE", "CRC64NVME")]:
        refused(lambda: s3.create_multipart_upload(
            Bucket=bucket, Key="m", ChecksumAlgorithm=algorithm, ChecksumType=kind), "InvalidRequest", 400)


@pytest.mark.ci
def test_a_copy_takes_or_gets_a_checksum(s3, bucket):
    body = os.urandom(30_000)
    s3.put_object(Bucket=bucket, Key="k", Body=body, ChecksumSHA1=digest("SHA1", body))
    source = {"Bucket": bucket, "Key": "k"}
    kept = s3.copy_object(Bucket=bucket, Key="kept", CopySource=source)["CopyObjectResult"]
    assert kept["ChecksumSHA1"] == digest("SHA1", body)
    new = s3.copy_object(Bucket=bucket, Key="new", CopySource=source, ChecksumAlgorithm="SHA256")["CopyObjectResult"]
    assert new["ChecksumSHA256"] == digest("SHA256", body)
    assert s3.head_object(Bucket=bucket, Key="new", ChecksumMode="ENABLED")["ChecksumSHA256"] == digest("SHA256", body)


def test_documents_are_checked_too(s3, bucket):
    tags = b"<Tagging><TagSet><Tag><Key>a</Key><Value>b</Value></Tag></TagSet></Tagging>"
    assert signed("PUT", f"/{bucket}?tagging", tags, {"x-amz-checksum-sha256": digest("SHA256", tags)}).status_code in (200, 204)
    answer = signed("PUT", f"/{bucket}?tagging", tags, {"x-amz-checksum-sha256": digest("SHA256", b"")})
    assert answer.status_code == 400 and "BadDigest" in answer.text
    delete = b"<Delete><Object><Key>a</Key></Object></Delete>"
    for algorithm in DIGESTS:
        name = f"x-amz-checksum-{algorithm.lower()}"
        assert signed("POST", f"/{bucket}?delete", delete, {name: digest(algorithm, delete)}).status_code == 200
        assert signed("POST", f"/{bucket}?delete", delete, {name: digest(algorithm, b"")}).status_code == 400
