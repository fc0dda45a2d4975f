"""Listings: every parameter of ListObjects v1 and v2, versions, uploads, parts and buckets."""

import urllib.parse
import uuid

import pytest
from botocore.exceptions import ClientError

from conftest import empty
from s3_raw import signed

KEYS = ["a", "a--b--c", "a--b--d", "a--z", "b", "c--d", "x y+z", "ä", "\U0001F600"]


def ordered(keys):
    return sorted(keys, key=lambda key: key.encode())


@pytest.fixture
def filled(s3, bucket):
    for key in KEYS:
        s3.put_object(Bucket=bucket, Key=key, Body=key.encode())
    return bucket


def names(page):
    return [o["Key"] for o in page.get("Contents", [])], [p["Prefix"] for p in page.get("CommonPrefixes", [])]


@pytest.mark.ci
def test_delimiters_of_several_characters(s3, filled):
    for call in (s3.list_objects, s3.list_objects_v2):
        page = call(Bucket=filled, Delimiter="--")
        assert names(page) == (["a", "b", "x y+z", "ä", "\U0001F600"], ["a--", "c--"]) and page["Delimiter"] == "--"
        assert names(call(Bucket=filled, Delimiter="--", Prefix="a--")) == (["a--z"], ["a--b--"])
        assert names(call(Bucket=filled, Delimiter="-", Prefix="a-")) == ([], ["a--"])
        empty_one = call(Bucket=filled, Delimiter="")
        assert names(empty_one) == (ordered(KEYS), []) and "Delimiter" not in empty_one


@pytest.mark.ci
def test_v2_pages(s3, filled):
    for size in range(1, len(KEYS) + 1):
        seen, token, pages = ([], []), {}, 0
        while True:
            page = s3.list_objects_v2(Bucket=filled, Delimiter="--", MaxKeys=size, **token)
            keys, prefixes = names(page)
            assert page["KeyCount"] == len(keys) + len(prefixes) <= size and page["MaxKeys"] == size
            seen, pages = (seen[0] + keys, seen[1] + prefixes), pages + 1
            if not page["IsTruncated"]:
                assert "NextContinuationToken" not in page
                break
            token = {"ContinuationToken": page["NextContinuationToken"]}
        assert seen == (["a", "b", "x y+z", "ä", "\U0001F600"], ["a--", "c--"])
        assert pages == -(-7 // size)


@pytest.mark.ci
def test_v2_start_after(s3, filled):
    page = s3.list_objects_v2(Bucket=filled, StartAfter="a--b--c")
    assert names(page)[0] == [k for k in ordered(KEYS) if k.encode() > b"a--b--c"] and page["StartAfter"] == "a--b--c"
    # Within a common prefix: what is left of it is rolled up again.
    assert names(s3.list_objects_v2(Bucket=filled, StartAfter="a--b--c", Delimiter="--"))[1] == ["a--", "c--"]
    assert names(s3.list_objects_v2(Bucket=filled, StartAfter="zzz", Prefix="a")) == ([], [])
    assert names(s3.list_objects_v2(Bucket=filled, StartAfter="A", Prefix="b"))[0] == ["b"]
    # A token outweighs it.
    first = s3.list_objects_v2(Bucket=filled, MaxKeys=1)
    page = s3.list_objects_v2(Bucket=filled, StartAfter="x", ContinuationToken=first["NextContinuationToken"])
    assert names(page)[0] == ordered(KEYS)[1:]
    assert page["ContinuationToken"] == first["NextContinuationToken"]


@pytest.mark.ci
def test_owners(s3, filled):
    assert "Owner" not in s3.list_objects_v2(Bucket=filled)["Contents"][0]
    owner = {"ID": "root", "DisplayName": "root"}
    assert s3.list_objects_v2(Bucket=filled, FetchOwner=True)["Contents"][0]["Owner"] == owner
    assert s3.list_objects(Bucket=filled)["Contents"][0]["Owner"] == owner


@pytest.mark.ci
def test_v1_markers(s3, filled):
    seen, marker = [], ""
    while True:
        page = s3.list_objects(Bucket=filled, MaxKeys=2, Marker=marker)
        assert page["Marker"] == marker and "NextMarker" not in page
        seen += names(page)[0]
        if not page["IsTruncated"]:
            break
        marker = seen[-1]
    assert seen == ordered(KEYS)
    page = s3.list_objects(Bucket=filled, Delimiter="--", MaxKeys=2)
    assert names(page) == (["a"], ["a--"]) and page["NextMarker"] == "a--"
    assert names(s3.list_objects(Bucket=filled, Delimiter="--", Marker="a--"))[1] == ["c--"]


@pytest.mark.ci
def test_encoding(filled):
    get = lambda query: signed("GET", f"/{filled}?{query}").text
    for query in ("encoding-type=url", "list-type=2&encoding-type=url"):
        text = get(query)
        assert "<EncodingType>url</EncodingType>" in text
        for key in KEYS:
            assert f"<Key>{urllib.parse.quote(key, safe='/-_.~')}</Key>" in text, key
    text = get("list-type=2&encoding-type=url&delimiter=%20&prefix=x&start-after=w%20")
    assert "<Delimiter>%20</Delimiter>" in text and "<StartAfter>w%20</StartAfter>" in text
    assert "<CommonPrefixes><Prefix>x%20</Prefix></CommonPrefixes>" in text
    assert "<EncodingType>" not in get("list-type=2")


@pytest.mark.ci
def test_parameters_that_make_no_sense(filled):
    for query in ("max-keys=-1", "max-keys=x", "max-keys=99999999999999999999", "encoding-type=base64",
                  "list-type=2&continuation-token=nonsense", "list-type=2&max-keys=-5",
                  "versions&version-id-marker=x", "uploads&max-uploads=-1"):
        answer = signed("GET", f"/{filled}?{query}")
        assert answer.status_code == 400, (query, answer.status_code)
        assert "<Error>" in answer.text and "<RequestId>" in answer.text
    assert signed("GET", f"/{filled}?list-type=2&continuation-token=").status_code == 200


def test_more_than_a_thousand(s3, bucket):
    from concurrent.futures import ThreadPoolExecutor
    keys = [f"k{n:04}" for n in range(1_003)]
    with ThreadPoolExecutor(8) as pool:
        list(pool.map(lambda key: s3.put_object(Bucket=bucket, Key=key, Body=b""), keys))
    page = s3.list_objects_v2(Bucket=bucket, MaxKeys=5_000)
    assert names(page)[0] == keys[:1_000] and page["IsTruncated"] and page["MaxKeys"] == 1_000
    rest = s3.list_objects_v2(Bucket=bucket, ContinuationToken=page["NextContinuationToken"])
    assert names(rest)[0] == keys[1_000:] and not rest["IsTruncated"]
    too_many = {"Objects": [{"Key": key} for key in keys]}
    with pytest.raises(ClientError) as e:
        s3.delete_objects(Bucket=bucket, Delete=too_many)
    assert e.value.response["Error"]["Code"] == "MalformedXML"
    s3.delete_objects(Bucket=bucket, Delete={"Objects": too_many["Objects"][:1_000], "Quiet": True})


def test_versions(s3, bucket):
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    made = []
    for key in ("a", "d/x", "d/y", "z"):
        ids = [s3.put_object(Bucket=bucket, Key=key, Body=str(n).encode())["VersionId"] for n in range(3)]
        ids.append(s3.delete_object(Bucket=bucket, Key=key)["VersionId"])
        made += [(key, version) for version in reversed(ids)]

    def entries(page):
        """Versions and markers in the order of the listing: newest first within a key."""
        found = {(e["Key"], e["VersionId"]): e for e in page.get("Versions", []) + page.get("DeleteMarkers", [])}
        return [m for m in made if m in found]

    for size in (1, 2, 3, 5, 16):
        seen, marker = [], {}
        while True:
            page = s3.list_object_versions(Bucket=bucket, MaxKeys=size, **marker)
            seen += entries(page)
            if not page["IsTruncated"]:
                break
            marker = {"KeyMarker": page["NextKeyMarker"], "VersionIdMarker": page["NextVersionIdMarker"]}
            assert seen[-1] == (page["NextKeyMarker"], page["NextVersionIdMarker"])
        assert seen == made, size
    page = s3.list_object_versions(Bucket=bucket)
    assert [m["IsLatest"] for m in page["DeleteMarkers"]] == [True] * 4
    assert [v["IsLatest"] for v in page["Versions"]] == [False] * 12
    page = s3.list_object_versions(Bucket=bucket, Delimiter="/")
    assert [p["Prefix"] for p in page["CommonPrefixes"]] == ["d/"] and len(entries(page)) == 8
    assert entries(s3.list_object_versions(Bucket=bucket, Prefix="d/")) == made[4:12]
    assert entries(s3.list_object_versions(Bucket=bucket, KeyMarker="d/x")) == made[8:]
    assert entries(s3.list_object_versions(Bucket=bucket, KeyMarker="d/x", VersionIdMarker=made[5][1])) == made[6:]


@pytest.mark.ci
def test_uploads_and_parts(s3, bucket):
    keys = ["a", "a", "d/x", "d/y", "z"]
    made = [(key, s3.create_multipart_upload(Bucket=bucket, Key=key)["UploadId"]) for key in keys]
    made.sort()
    seen, marker = [], {}
    while True:
        page = s3.list_multipart_uploads(Bucket=bucket, MaxUploads=2, **marker)
        seen += [(u["Key"], u["UploadId"]) for u in page["Uploads"]]
        if not page["IsTruncated"]:
            break
        marker = {"KeyMarker": page["NextKeyMarker"], "UploadIdMarker": page["NextUploadIdMarker"]}
    assert sorted(seen) == made and [key for key, _ in seen] == keys
    page = s3.list_multipart_uploads(Bucket=bucket, Delimiter="/")
    assert [p["Prefix"] for p in page["CommonPrefixes"]] == ["d/"] and len(page["Uploads"]) == 3
    assert [u["Key"] for u in s3.list_multipart_uploads(Bucket=bucket, Prefix="d/")["Uploads"]] == ["d/x", "d/y"]
    key, upload = made[-1]
    for number in (1, 2, 5, 10_000):
        s3.upload_part(Bucket=bucket, Key=key, UploadId=upload, PartNumber=number, Body=b"x")
    page = s3.list_parts(Bucket=bucket, Key=key, UploadId=upload, MaxParts=2)
    assert [p["PartNumber"] for p in page["Parts"]] == [1, 2] and page["IsTruncated"] and page["NextPartNumberMarker"] == 2
    page = s3.list_parts(Bucket=bucket, Key=key, UploadId=upload, PartNumberMarker=2)
    assert [p["PartNumber"] for p in page["Parts"]] == [5, 10_000] and not page["IsTruncated"]
    for number in (0, -1, 10_001):
        with pytest.raises(ClientError) as e:
            s3.upload_part(Bucket=bucket, Key=key, UploadId=upload, PartNumber=number, Body=b"x")
        assert e.value.response["Error"]["Code"] == "InvalidArgument"


def test_buckets(s3):
    tag = uuid.uuid4().hex[:8]
    made = [f"list-{tag}-{n}" for n in range(5)]
    for name in made:
        s3.create_bucket(Bucket=name)
    try:
        seen, token = [], {}
        while True:
            page = s3.list_buckets(Prefix=f"list-{tag}", MaxBuckets=2, **token)
            assert len(page["Buckets"]) <= 2 and page["Owner"]["ID"] == "root"
            seen += [b["Name"] for b in page["Buckets"]]
            if "ContinuationToken" not in page:
                break
            token = {"ContinuationToken": page["ContinuationToken"]}
        assert seen == made
        assert set(made) <= {b["Name"] for b in s3.list_buckets()["Buckets"]}
    finally:
        for name in made:
            empty(s3, name)
