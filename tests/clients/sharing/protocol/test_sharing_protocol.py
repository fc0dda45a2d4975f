"""Paging, asynchronous queries, directory access, volumes and shallow clones, over HTTP and with the readers that use them."""

import io
import json
import uuid

import boto3
import delta_sharing
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import requests
from botocore.exceptions import ClientError
from conftest import ENDPOINT, empty
from deltalake import DeltaTable, write_deltalake
from harness import delta_fixture
from harness.store import wait_for

CAPABILITIES = "delta-sharing-capabilities"


def call(profile, method, tail, capabilities=None, **arguments):
    headers = profile.headers(**({CAPABILITIES: capabilities} if capabilities else {}))
    return requests.request(method, profile.url(f"shares/{profile.share}/{tail}"), headers=headers, timeout=60, **arguments)


def update(cli, profile, *options):
    """Other requests may be served from a state that is a moment old, unless a list has brought it up to date."""
    cli("table", "share", "update", f"it/{profile.share}", *options)
    call(profile, "GET", "all-tables")


def lines_of(answer):
    assert answer.status_code == 200, answer.text
    return [json.loads(line) for line in answer.text.splitlines()]


def query(profile, table="t", capabilities=None, **body):
    return call(profile, "POST", f"schemas/s/tables/{table}/query", capabilities, json=body)


def pages(fetch, between=lambda: None):
    """The lines between head and end of each page. `fetch` takes a page token."""
    found, token, heads = [], None, set()
    while token or not found:
        answer = fetch(token)
        lines = lines_of(answer)
        heads.add((answer.headers["delta-table-version"], answer.headers[CAPABILITIES], *answer.text.splitlines()[:2]))
        found.append(lines[2:-1])
        token = lines[-1]["endStreamAction"].get("nextPageToken")
        between()
    assert len(heads) == 1, "Spark requires the same head on every page"
    return found


def values(files):
    return sorted(x for file in files for x in pq.read_table(io.BytesIO(requests.get(file["url"], timeout=60).content))["x"].to_pylist())


def unsigned(lines):
    return sorted(json.dumps({kind: line | {"url": "", "expirationTimestamp": 0}}) for action in lines for kind, line in action.items())


@pytest.fixture
def write(bucket, storage_options):
    def append(numbers, name="t", mode="append", **options):
        rows = pa.table({"k": list(numbers), "x": list(numbers)})
        write_deltalake(f"s3://{bucket}/{name}", rows, mode=mode, partition_by=["k"], storage_options=storage_options, **options)
        return DeltaTable(f"s3://{bucket}/{name}", storage_options=storage_options)

    return append


@pytest.mark.ci
def test_pages_stay_on_their_version(write, bucket, shared):
    write(range(5))
    profile = shared(f"t:delta:{bucket}:t", history=True)
    found = pages(lambda token: query(profile, maxFiles=2, pageToken=token), lambda: write([99], mode="overwrite").create_checkpoint())
    assert [len(page) for page in found] == [2, 2, 1]
    assert values(line["file"] for page in found for line in page) == list(range(5))


def test_pages_of_changes(write, bucket, shared):
    write(range(3), configuration={"delta.enableChangeDataFeed": "true"})
    write(range(3, 6)).delete("k = 1")
    write([6]).alter.set_table_properties({"delta.logRetentionDuration": "interval 60 days"})
    profile = shared(f"t:delta:{bucket}:t", history=True)
    feed = {"startingVersion": 0, "includeHistoricalMetadata": "true"}
    for fetch in (
        lambda **paging: call(profile, "GET", "schemas/s/tables/t/changes", params=feed | paging),
        lambda **paging: query(profile, startingVersion=0, **paging),
    ):
        whole = lines_of(fetch())[2:]
        found = pages(lambda token, fetch=fetch: fetch(maxFiles=3, pageToken=token), lambda: write([99]))
        assert len(found) > 2 and any("metaData" in line for line in whole)
        assert unsigned(line for page in found for line in page) == unsigned(whole)


def test_page_tokens_are_bound_to_their_request(write, bucket, shared):
    write(range(3))
    profile, other = shared(f"t:delta:{bucket}:t", f"u:delta:{bucket}:t", history=True), shared(f"t:delta:{bucket}:t", history=True)
    token = lines_of(query(profile, maxFiles=1))[-1]["endStreamAction"]["nextPageToken"]
    assert len(lines_of(query(profile, maxFiles=5, pageToken=token, includeRefreshToken=True))) == 5
    for refused, cause in (
        (query(profile, "u", maxFiles=1, pageToken=token), "not issued"),
        (query(other, maxFiles=1, pageToken=token), "not issued"),
        (query(profile, maxFiles=1, pageToken=token[:20] + token[20:].swapcase()), "not issued"),
        (query(profile, maxFiles=1, pageToken=token, version=0), "other parameters"),
        (query(profile, maxFiles=1, pageToken=token, predicateHints=["k = 1"]), "other parameters"),
        (query(profile, capabilities="responseformat=delta", maxFiles=1, pageToken=token), "another response format"),
        (query(profile, refreshToken=token), "not issued"),
    ):
        assert refused.status_code == 400 and cause in refused.json()["message"], refused.text


@pytest.mark.ci
def test_asynchronous_query(write, bucket, shared):
    write(range(4))
    profile = shared(f"t:delta:{bucket}:t", history=True)

    def submit(key):
        answer = query(profile, capabilities="asyncquery=true", idempotencyKey=key, predicateHints=["k > 0"])
        assert "asyncquery=true" in answer.headers[CAPABILITIES] and answer.headers["delta-table-version"]
        (line,) = lines_of(answer)
        assert line["queryStatus"]["status"] == "pending"
        return line["queryStatus"]["queryId"]

    def poll(query_id, **body):
        while "queryStatus" in (answer := call(profile, "POST", f"schemas/s/tables/t/queries/{query_id}", json=body)).text:
            pass
        return answer

    query_id = submit("first")
    write([99])
    assert submit("first") == query_id != submit("second")
    assert values(line["file"] for line in lines_of(poll(query_id))[2:]) == [1, 2, 3]
    assert [len(page) for page in pages(lambda token: poll(query_id, maxFiles=2, pageToken=token))] == [2, 1]
    assert poll(query_id[:-4]).status_code == 404
    assert query(profile, capabilities="asyncquery=true", version=9).status_code == 400


def test_changes_do_not_reach_before_the_start_version(write, bucket, shared, cli):
    write([1, 2], configuration={"delta.enableChangeDataFeed": "true"}).delete("k = 1")
    write([3])
    profile = shared(f"t:delta:{bucket}:t", history=True)
    update(cli, profile, "--start-version", "1")
    for refused in query(profile, startingVersion=1), call(profile, "GET", "schemas/s/tables/t/changes?startingVersion=1"):
        assert refused.status_code == 400 and "since version 2" in refused.text
    update(cli, profile, "--start-version", "2")
    assert list(delta_sharing.load_table_changes_as_pandas(profile.table("t"), starting_version=2)["x"]) == [3]


def client_of(credentials):
    keys = credentials["awsTempCredentials"]
    return boto3.client("s3", endpoint_url=credentials["endpoint"], region_name=credentials["region"],
                        aws_access_key_id=keys["accessKeyId"], aws_secret_access_key=keys["secretAccessKey"],
                        aws_session_token=keys["sessionToken"])


def assert_denied(*attempts):
    for attempt in attempts:
        with pytest.raises(ClientError) as refusal:
            attempt()
        assert refusal.value.response["ResponseMetadata"]["HTTPStatusCode"] in (400, 403), refusal.value


def vend(profile, **body):
    return call(profile, "POST", "schemas/s/tables/t/temporary-table-credentials", json=body or None)


def test_directory_access(write, s3, bucket, shared, cli):
    write(range(3))
    s3.put_object(Bucket=bucket, Key="t2/secret", Body=b"secret")
    profile, location = shared(f"t:delta:{bucket}:t", history=True), f"s3://{bucket}/t"
    table = call(profile, "GET", "schemas/S/tables/T").json()
    assert (table["name"], table["format"], table["accessModes"]) == ("t", "delta,iceberg", ["url"]) and "location" not in table
    assert vend(profile).status_code == 403

    update(cli, profile, "--directory-access", "on")
    for described in (
        call(profile, "GET", "all-tables").json()["items"][0],
        lines_of(call(profile, "GET", "schemas/s/tables/t/metadata"))[1]["metaData"],
        lines_of(query(profile, capabilities="responseformat=delta"))[1]["metaData"],
    ):
        assert (described["location"], described["accessModes"]) == (location, ["url", "dir"])
    assert len(delta_sharing.load_as_pandas(profile.table("t"))) == 3
    assert vend(profile, location=f"{location}2").status_code == 400
    credentials = vend(profile, location=f"{location}/").json()["credentials"]
    assert (credentials["location"], credentials["endpoint"]) == (location, ENDPOINT)
    keys = credentials["awsTempCredentials"]
    options = {"AWS_ACCESS_KEY_ID": keys["accessKeyId"], "AWS_SECRET_ACCESS_KEY": keys["secretAccessKey"], "AWS_ALLOW_HTTP": "true",
               "AWS_SESSION_TOKEN": keys["sessionToken"], "AWS_ENDPOINT_URL": ENDPOINT, "AWS_REGION": credentials["region"]}
    assert sorted(DeltaTable(location, storage_options=options).to_pyarrow_table()["x"].to_pylist()) == [0, 1, 2]
    reader, log = client_of(credentials), f"t/_delta_log/{0:020}.json"
    assert_denied(
        lambda: reader.get_object(Bucket=bucket, Key="t2/secret"),
        lambda: reader.list_objects_v2(Bucket=bucket, Prefix="t"),
        lambda: reader.list_objects_v2(Bucket=bucket),
        lambda: reader.put_object(Bucket=bucket, Key="t/new", Body=b""),
        lambda: reader.delete_object(Bucket=bucket, Key=log),
    )

    update(cli, profile, "--directory-access", "off")
    assert_denied(lambda: reader.get_object(Bucket=bucket, Key=log), lambda: reader.list_objects_v2(Bucket=bucket, Prefix="t/"))


def test_volumes(s3, bucket, shared, cli):
    for key in "a/1.txt", "a/deep/2.txt", "ab/3.txt", "b/4.txt":
        s3.put_object(Bucket=bucket, Key=key, Body=key.encode())
    profile = shared(f"a:volume:{bucket}:a", f"b:volume:{bucket}:b/")
    for path in "all-volumes", "schemas/s/volumes":
        first = call(profile, "GET", path, params={"maxResults": 1}).json()
        second = call(profile, "GET", path, params={"pageToken": first["nextPageToken"]}).json()
        assert [item["storageLocation"] for item in first["items"] + second["items"]] == [f"s3://{bucket}/a", f"s3://{bucket}/b"]
    assert call(profile, "GET", "schemas/s/volumes/A").json() == first["items"][0]
    assert call(profile, "GET", "schemas/s/volumes/c").status_code == 404
    a, b = (client_of(call(profile, "POST", f"schemas/s/volumes/{name}/temporary-volume-credentials").json()) for name in "ab")
    assert [item["Key"] for item in a.list_objects_v2(Bucket=bucket, Prefix="a/")["Contents"]] == ["a/1.txt", "a/deep/2.txt"]
    assert a.get_object(Bucket=bucket, Key="a/deep/2.txt")["Body"].read() == b"a/deep/2.txt"
    assert_denied(*(lambda key=key: a.get_object(Bucket=bucket, Key=key) for key in ("ab/3.txt", "b/4.txt")))

    update(cli, profile, "--remove", "s/a")
    assert_denied(lambda: a.get_object(Bucket=bucket, Key="a/1.txt"))
    assert b.get_object(Bucket=bucket, Key="b/4.txt")["Body"].read() == b"b/4.txt"
    cli("table", "share", "token", "remove", "it", profile.token_id)
    wait_for(lambda: call(profile, "GET", "all-tables").status_code == 401, "the token is revoked")
    assert_denied(lambda: b.get_object(Bucket=bucket, Key="b/4.txt"))


def test_credentials_do_not_open_a_new_bucket_of_the_same_name(write, s3, bucket, shared, cli):
    write([1])
    profile = shared(f"t:delta:{bucket}:t", f"v:volume:{bucket}:t", history=True)
    update(cli, profile, "--table", "s/t", "--directory-access", "on")
    paths = "schemas/s/tables/t/temporary-table-credentials", "schemas/s/volumes/v/temporary-volume-credentials"
    vended = [call(profile, "POST", path).json() for path in paths]
    readers = [client_of(one.get("credentials", one)) for one in vended]
    empty(s3, bucket)
    s3.create_bucket(Bucket=bucket)
    s3.put_object(Bucket=bucket, Key="t/new.txt", Body=b"of another owner")
    assert_denied(*(lambda reader=reader: reader.get_object(Bucket=bucket, Key="t/new.txt") for reader in readers))
    for path in paths:
        refused = call(profile, "POST", path)
        assert refused.status_code == 403 and "share it again" in refused.text


@pytest.fixture(params=["same bucket", "other bucket"])
def source_bucket(request, s3, bucket):
    if request.param == "same bucket":
        yield bucket
        return
    name = f"test-{uuid.uuid4().hex[:16]}"
    s3.create_bucket(Bucket=name)
    yield name
    empty(s3, name)


def test_shallow_clone(s3, bucket, source_bucket, shared, cli):
    """Its log names the source's data file and deletion vector by absolute paths, as Spark's CLONE writes them."""
    expected, source = delta_fixture.upload(s3, source_bucket, "source"), f"s3://{source_bucket}/source"
    log = f"source/_delta_log/{0:020}.json"
    *head, last = map(json.loads, s3.get_object(Bucket=source_bucket, Key=log)["Body"].read().splitlines())
    vector = s3.list_objects_v2(Bucket=source_bucket, Prefix="source/deletion_vector")["Contents"][0]["Key"]
    last["add"]["path"] = f"{source}/{last['add']['path']}"
    last["add"]["deletionVector"] |= {"storageType": "p", "pathOrInlineDv": f"s3://{source_bucket}/{vector}"}
    delta_fixture.put_commit(s3, bucket, "clone", 0, [*head, last])
    profile = shared(f"source:delta:{source_bucket}:source", history=True)
    add = "table", "share", "update", f"it/{profile.share}", "--add", f"s:t:delta:{bucket}:clone"
    assert "--allowed-location" in cli.run(*add).stderr

    cli(*add, "--allowed-location", source, "--directory-access", "on")
    assert sorted(delta_sharing.load_as_pandas(profile.table("t"))["value"]) == expected
    assert call(profile, "GET", "schemas/s/tables/t").json()["auxiliaryLocations"] == [source]
    reader = client_of(vend(profile, location=source).json()["credentials"])
    assert reader.get_object(Bucket=source_bucket, Key=vector)["Body"].read()
    assert_denied(lambda: reader.get_object(Bucket=source_bucket, Key=log),
                  lambda: reader.list_objects_v2(Bucket=source_bucket, Prefix="source/"))

    delta_fixture.put_commit(s3, bucket, "clone", 1, [{"add": last["add"] | {"path": f"{source}2/secret.parquet"}}])
    refused = query(profile, capabilities="responseformat=delta;readerfeatures=deletionvectors,columnmapping")
    assert refused.status_code == 400 and "secret" not in refused.text
