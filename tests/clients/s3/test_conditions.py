"""Conditional reads, writes, copies and deletes."""

import datetime
import email.utils

import pytest
from botocore.exceptions import ClientError

from s3_raw import signed

pytestmark = pytest.mark.ci

HOUR = datetime.timedelta(hours=1)


def outcome(call):
    """Status of an answer, and the error's code if it is one."""
    try:
        return call()["ResponseMetadata"]["HTTPStatusCode"]
    except ClientError as e:
        error = e.response
        return error["ResponseMetadata"]["HTTPStatusCode"], error["Error"]["Code"]


FAILED = (412, "PreconditionFailed")


@pytest.fixture
def etag(s3, bucket):
    return s3.put_object(Bucket=bucket, Key="k", Body=b"one")["ETag"]


def put(s3, bucket, key="k", **more):
    return outcome(lambda: s3.put_object(Bucket=bucket, Key=key, Body=b"two", **more))


def test_writes(s3, bucket, etag):
    assert put(s3, bucket, IfNoneMatch="*") == FAILED
    assert put(s3, bucket, "new", IfNoneMatch="*") == 200
    assert put(s3, bucket, IfMatch='"0"') == FAILED
    assert put(s3, bucket, "absent", IfMatch=etag) == (404, "NoSuchKey")
    assert put(s3, bucket, "absent", IfMatch="*") == (404, "NoSuchKey")
    assert put(s3, bucket, IfNoneMatch=etag) == FAILED
    assert put(s3, bucket, IfMatch=etag) == 200
    assert put(s3, bucket, IfMatch=etag) == FAILED
    now = s3.head_object(Bucket=bucket, Key="k")["ETag"]
    assert put(s3, bucket, IfMatch=now.strip('"')) == 200, "an entity tag without quotes"
    assert put(s3, bucket, IfMatch="*") == 200
    assert put(s3, bucket, IfNoneMatch=etag) == 200


def test_a_delete_marker_is_absent(s3, bucket):
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    s3.put_object(Bucket=bucket, Key="k", Body=b"one")
    s3.delete_object(Bucket=bucket, Key="k")
    assert put(s3, bucket, IfMatch="*") == (404, "NoSuchKey")
    assert put(s3, bucket, IfNoneMatch="*") == 200
    assert put(s3, bucket, IfNoneMatch="*") == FAILED


def test_reads(s3, bucket, etag):
    modified = s3.head_object(Bucket=bucket, Key="k")["LastModified"]
    before, after, other = modified - HOUR, modified + HOUR, '"00000000000000000000000000000000"'
    cases = [
        ({"IfMatch": etag}, 200), ({"IfMatch": "*"}, 200), ({"IfMatch": other}, 412),
        ({"IfMatch": f"{other}, {etag}"}, 200), ({"IfNoneMatch": f"{other}, {etag}"}, 304),
        ({"IfNoneMatch": etag}, 304), ({"IfNoneMatch": "*"}, 304), ({"IfNoneMatch": other}, 200),
        ({"IfModifiedSince": before}, 200), ({"IfModifiedSince": modified}, 304),
        ({"IfUnmodifiedSince": before}, 412), ({"IfUnmodifiedSince": modified}, 200),
        # An entity tag outweighs a time (RFC 9110 13.2.2).
        ({"IfMatch": etag, "IfUnmodifiedSince": before}, 200),
        ({"IfNoneMatch": etag, "IfModifiedSince": before}, 304),
        ({"IfNoneMatch": other, "IfModifiedSince": after}, 200),
        ({"IfMatch": other, "IfNoneMatch": etag}, 412),
    ]
    for conditions, expected in cases:
        for call in (s3.get_object, s3.head_object):
            got = outcome(lambda: call(Bucket=bucket, Key="k", **conditions))
            assert (got if isinstance(got, int) else got[0]) == expected, (call, conditions)
    part = s3.get_object(Bucket=bucket, Key="k", IfMatch=etag, Range="bytes=1-1")
    assert part["Body"].read() == b"n"
    assert outcome(lambda: s3.get_object(Bucket=bucket, Key="k", IfMatch=other, Range="bytes=1-1")) == FAILED


def test_not_modified_has_its_headers(bucket, s3, etag):
    answer = signed("GET", f"/{bucket}/k", headers={"If-None-Match": etag})
    assert answer.status_code == 304 and answer.content == b"" and answer.headers["ETag"] == etag
    answer = signed("GET", f"/{bucket}/k", headers={"If-Modified-Since": email.utils.formatdate(usegmt=True)})
    assert answer.status_code == 304
    # What is no date is no condition.
    assert signed("GET", f"/{bucket}/k", headers={"If-Modified-Since": "yesterday"}).status_code in (200, 400)


def test_deletes(s3, bucket, etag):
    delete = lambda **more: outcome(lambda: s3.delete_object(Bucket=bucket, Key="k", **more))
    assert delete(IfMatch='"0"') == FAILED
    assert delete(IfMatch=etag) == 204
    s3.put_object(Bucket=bucket, Key="k", Body=b"one")
    answer = s3.delete_objects(Bucket=bucket, Delete={"Objects": [{"Key": "k", "ETag": '"0"'}]})
    assert answer["Errors"][0]["Code"] == "PreconditionFailed" and "Deleted" not in answer
    answer = s3.delete_objects(Bucket=bucket, Delete={"Objects": [{"Key": "k", "ETag": etag}]})
    assert answer["Deleted"][0]["Key"] == "k" and "Errors" not in answer


def test_completing_an_upload(s3, bucket, etag):
    def complete(key, **more):
        upload = {"Bucket": bucket, "Key": key, "UploadId": s3.create_multipart_upload(Bucket=bucket, Key=key)["UploadId"]}
        part = s3.upload_part(**upload, PartNumber=1, Body=b"part")["ETag"]
        parts = {"Parts": [{"PartNumber": 1, "ETag": part}]}
        got = outcome(lambda: s3.complete_multipart_upload(**upload, MultipartUpload=parts, **more))
        if got != 200:
            # A refused upload is still there.
            s3.abort_multipart_upload(**upload)
        return got

    assert complete("k", IfNoneMatch="*") == FAILED
    assert complete("k", IfMatch='"0"') == FAILED
    assert complete("absent", IfMatch=etag) == (404, "NoSuchKey")
    assert complete("k", IfMatch=etag) == 200
    assert complete("new", IfNoneMatch="*") == 200


def test_copies(s3, bucket, etag):
    modified = s3.head_object(Bucket=bucket, Key="k")["LastModified"]
    cases = [
        ({"CopySourceIfMatch": etag}, 200), ({"CopySourceIfMatch": '"0"'}, FAILED),
        ({"CopySourceIfNoneMatch": '"0"'}, 200), ({"CopySourceIfNoneMatch": etag}, FAILED),
        ({"CopySourceIfModifiedSince": modified - HOUR}, 200), ({"CopySourceIfModifiedSince": modified}, FAILED),
        ({"CopySourceIfUnmodifiedSince": modified}, 200), ({"CopySourceIfUnmodifiedSince": modified - HOUR}, FAILED),
        ({"CopySourceIfMatch": etag, "CopySourceIfUnmodifiedSince": modified - HOUR}, 200),
        ({"CopySourceIfNoneMatch": etag, "CopySourceIfModifiedSince": modified - HOUR}, FAILED),
    ]
    source = {"Bucket": bucket, "Key": "k"}
    upload = {"Bucket": bucket, "Key": "m", "UploadId": s3.create_multipart_upload(Bucket=bucket, Key="m")["UploadId"]}
    for conditions, expected in cases:
        assert outcome(lambda: s3.copy_object(Bucket=bucket, Key="c", CopySource=source, **conditions)) == expected, conditions
        got = outcome(lambda: s3.upload_part_copy(**upload, PartNumber=1, CopySource=source, **conditions))
        assert got == expected, conditions
    s3.abort_multipart_upload(**upload)
    # And of the destination, which the library at hand does not pass on by itself.
    copy = lambda key, **more: signed("PUT", f"/{bucket}/{key}", headers={"x-amz-copy-source": f"/{bucket}/k"} | more)
    assert copy("c", **{"If-None-Match": "*"}).status_code == 412
    assert copy("d", **{"If-None-Match": "*"}).status_code == 200
    assert copy("d", **{"If-Match": '"0"'}).status_code == 412
    assert copy("d", **{"If-Match": etag}).status_code == 200
    assert copy("absent", **{"If-Match": etag}).status_code == 404


def test_expected_owner(s3, bucket, etag):
    for call in (s3.get_object, s3.head_object, s3.delete_object):
        assert outcome(lambda: call(Bucket=bucket, Key="k", ExpectedBucketOwner="somebody-else"))[0] == 403
    assert outcome(lambda: s3.list_objects_v2(Bucket=bucket, ExpectedBucketOwner="somebody-else")) == (403, "AccessDenied")
    assert outcome(lambda: s3.get_object(Bucket=bucket, Key="k", ExpectedBucketOwner="root")) == 200
    source = {"Bucket": bucket, "Key": "k"}
    copy = lambda owner: s3.copy_object(Bucket=bucket, Key="c", CopySource=source, ExpectedSourceBucketOwner=owner)
    assert outcome(lambda: copy("somebody-else")) == (403, "AccessDenied")
    assert outcome(lambda: copy("root")) == 200
