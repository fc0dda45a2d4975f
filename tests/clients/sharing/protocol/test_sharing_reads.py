"""Reads by recipients while tables change, and of tables that their writers left untidy."""

import io
import json
from datetime import datetime

import delta_sharing
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import requests
from conftest import ACCESS_KEY, ENDPOINT, SECRET_KEY
from deltalake import DeltaTable, write_deltalake
from harness import delta_fixture
from pyiceberg.catalog import load_catalog

FEED = {"delta.enableChangeDataFeed": "true"}
BOTH = {"delta-sharing-capabilities": "responseformat=delta,parquet;readerfeatures=deletionvectors,columnmapping,timestampntz"}


class Delta:
    """The Delta table `t` of a bucket."""

    def __init__(self, s3, bucket, options):
        self.s3, self.bucket, self.options = s3, bucket, options
        self.uri, self.spec = f"s3://{bucket}/t", f"t:delta:{bucket}:t"

    def append(self, *ids, **how):
        for n in ids:
            write_deltalake(self.uri, pa.table({"id": [n]}), mode="append", storage_options=self.options, **how)

    def open(self):
        return DeltaTable(self.uri, storage_options=self.options)

    def put(self, name, body=b"x"):
        self.s3.put_object(Bucket=self.bucket, Key=f"t/_delta_log/{name}", Body=body)

    def delete(self, name):
        self.s3.delete_object(Bucket=self.bucket, Key=f"t/_delta_log/{name}")


@pytest.fixture
def delta(s3, bucket, storage_options):
    return Delta(s3, bucket, storage_options)


def table_url(profile):
    return profile.url(f"shares/{profile.share}/schemas/s/tables/t")


def lines(answer):
    assert answer.ok, answer.text
    return [json.loads(line) for line in answer.content.splitlines()]


def query(profile, **body):
    return lines(requests.post(f"{table_url(profile)}/query", json=body, headers=profile.headers(), timeout=60))


def download(answer):
    """The ids in each listed file, by the file's id."""
    files = [line["file"] for line in answer if "file" in line]
    return {file["id"]: pq.read_table(io.BytesIO(requests.get(file["url"], timeout=60).content))["id"].to_pylist() for file in files}


def ids(profile, **how):
    return sorted(delta_sharing.load_as_pandas(profile.table("t"), **how)["id"])


def assert_renewed(profile, *changes):
    """URLs that are renewed as Spark does it lead to the same rows after each change."""
    answer = query(profile, includeRefreshToken=True)
    first = download(answer)
    assert sorted(first.values()) == [[1], [2], [3]]
    for change in changes:
        change()
        answer = query(profile, includeRefreshToken=True, refreshToken=answer[-1]["endStreamAction"]["refreshToken"])
        assert download(answer) == first
        assert download(query(profile)) != first


@pytest.mark.ci
def test_urls_of_a_delta_table_are_renewed_after_compaction(delta, shared, cli):
    delta.append(1, 2, 3)
    assert_renewed(shared(delta.spec), lambda: cli("table", "optimize", f"it/{delta.bucket}/t"), lambda: delta.open().delete("id = 2"))


def test_urls_of_an_iceberg_table_are_renewed_after_an_overwrite(warehouse, shared):
    catalog = load_catalog("lake", type="rest", uri=f"{ENDPOINT}/_iceberg", warehouse=warehouse, credential=f"{ACCESS_KEY}:{SECRET_KEY}")
    catalog.create_namespace("renewed")
    table = catalog.create_table("renewed.t", pa.schema([("id", pa.int64())]))
    for n in (1, 2, 3):
        table.append(pa.table({"id": [n]}))
    profile = shared(f"t:uniform:{warehouse}:renewed:t", history=True)
    metadata = lines(requests.get(f"{table_url(profile)}/metadata", headers=profile.headers(**BOTH), timeout=60))[1]["metaData"]
    assert (metadata["size"], metadata["numFiles"]) == (int(table.current_snapshot().summary["total-files-size"]), 3)
    assert_renewed(profile, lambda: table.delete("id = 2"), lambda: table.overwrite(pa.table({"id": [9]})))


@pytest.mark.ci
def test_time_travel_to_a_version_with_deletion_vectors(s3, bucket, shared, cli):
    """The client takes the format from the metadata of the latest version, which has no vector any more."""
    delta_fixture.upload_feed(s3, bucket, "t", deleted=(2, 5))
    cli("table", "optimize", f"it/{bucket}/t")
    table, left = shared(f"t:delta:{bucket}:t", history=True).table("t"), [0, 1, 3, 4, 6, 7, 8, 9]
    assert sorted(delta_sharing.load_as_pandas(table, version=1)["value"]) == left
    assert sorted(delta_sharing.load_as_pandas(table, use_delta_format=False)["value"]) == left


def test_deletion_vectors_enabled_by_deltalake(delta, shared):
    """Its protocol then lists `variantType` too, which the client does not."""
    delta.append(1, configuration=FEED)
    delta.open().alter.set_table_properties({"delta.enableDeletionVectors": "true"})
    delta.append(2)
    profile = shared(delta.spec, history=True)
    metadata = requests.get(f"{table_url(profile)}/metadata", headers=profile.headers(**BOTH), timeout=60)
    assert lines(metadata)[0]["protocol"]["deltaProtocol"]["readerFeatures"] == ["deletionVectors"]
    assert (ids(profile), ids(profile, version=0)) == ([1, 2], [1])
    feed = delta_sharing.load_table_changes_as_pandas(profile.table("t"), starting_version=0, use_delta_format=True)
    assert sorted(feed["id"]) == [1, 2]


def test_feed_of_timestamps_without_a_zone(delta, shared):
    rows = pa.table({"at": [datetime(2024, 1, 1, 12, 30)]})
    write_deltalake(delta.uri, rows, configuration=FEED, storage_options=delta.options)
    table = shared(delta.spec, history=True).table("t")
    # The parquet format has no such type, and gives the same time in UTC.
    (at,) = delta_sharing.load_table_changes_as_pandas(table, starting_version=0)["at"]
    assert at.replace(tzinfo=None) == rows["at"][0].as_py()
    feed = delta_sharing.load_table_changes_as_pandas(table, starting_version=0, use_delta_format=True)
    assert list(feed["at"]) == rows["at"].to_pylist()


def test_a_query_with_two_slashes_an_empty_hint_and_a_limit_of_zero(delta, shared):
    """This is how the Go connector asks for all files."""
    delta.append(1, 2)
    profile = shared(delta.spec, history=True)
    url = table_url(profile).replace("/shares/", "//shares/") + "/query"
    answer = requests.post(url, json={"predicateHints": [""], "limitHint": 0}, headers=profile.headers(), timeout=60)
    assert sorted(download(lines(answer)).values()) == [[1], [2]]


def test_stray_files_and_folders_in_the_log(delta, shared):
    delta.append(1)
    for name in ["", ".tmp/leftover", f"{0:020}.json.tmp", f"{99:020}.json.tmp"] + [f"{0:020}.json{n}/part" for n in range(6)]:
        delta.put(name, b"")
    profile = shared(delta.spec, history=True)
    assert ids(profile) == [1]
    add = next(line for line in lines_of_commit(delta, 0) if "add" in line)["add"]
    delta.put(f"{1:020}.json", json.dumps({"remove": {"path": add["path"], "dataChange": True}}).encode())
    assert ids(profile) == []


def lines_of_commit(delta, version):
    body = delta.s3.get_object(Bucket=delta.bucket, Key=f"t/_delta_log/{version:020}.json")["Body"].read()
    return [json.loads(line) for line in body.splitlines()]


@pytest.mark.parametrize("when", ["before sharing", "while cached"])
def test_a_deleted_checkpoint(delta, shared, when):
    delta.append(1, 2)
    delta.open().create_checkpoint()
    if when == "before sharing":
        delta.delete(f"{1:020}.checkpoint.parquet")
    profile = shared(delta.spec, history=True)
    # This caches the new version, but not its files.
    body = json.dumps({"commitInfo": {"operation": "WRITE"}}).encode()
    delta.put(f"{2:020}.json", body)
    assert requests.get(f"{table_url(profile)}/version", headers=profile.headers(), timeout=60).headers["delta-table-version"] == "2"
    delta.delete(f"{1:020}.checkpoint.parquet")
    assert ids(profile, use_delta_format=False) == [1, 2]


def test_checkpoint_of_a_table_with_a_feed_and_a_constraint(delta, shared, cli):
    delta.append(1, 2, configuration=FEED)
    assert cli.json("table", "checkpoint", f"it/{delta.bucket}/t")[0]["isNew"]
    delta.open().alter.add_constraint({"positive": "id > 0"})
    before = delta.open()
    assert cli.json("table", "checkpoint", f"it/{delta.bucket}/t")[0]["version"] == 2
    delta.append(3)
    for version in range(3):
        delta.delete(f"{version:020}.json")
    after = delta.open()
    assert str(after.protocol()) == str(before.protocol())
    assert (after.metadata().id, after.metadata().configuration) == (before.metadata().id, before.metadata().configuration)
    with pytest.raises(Exception, match="(?i)invalid data|violat"):
        delta.append(-1)
    profile = shared(delta.spec, history=True)
    assert ids(profile) == [1, 2, 3]
    with pytest.raises(requests.HTTPError, match="version 0 is no longer"):
        ids(profile, version=0)
