"""An overwrite that keeps a file's size and statistics is found by the checksums that the store records for its key."""

import io
import json
import time
import uuid

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import requests
from deltalake import convert_to_deltalake
from harness.rule_owner import Owner
from harness.rule_readers import Reader, data_files, vended
from harness.sites import add_standby, wait_current
from harness.store import Store

TABLES = pytest.mark.parametrize("table", ["d", "i"])


@pytest.fixture
def new_store(tmp_path):
    made = []

    def start():
        (home := tmp_path / str(len(made))).mkdir()
        made.append(Store(home, n_drives=1))
        return made[-1].start()

    yield start
    for store in made:
        store.close()


def rows(n):
    return pa.table({"id": [n], "note": [f"note {n}"]})


class DataFile:
    """The only file of a table's first version with rows, which the second version still has."""

    def __init__(self, store, table, *options):
        self.owner, self.table = Owner(store, rows(1)), table
        (url,) = self.owner.delta().file_uris() if table == "d" else data_files(self.owner.iceberg())
        self.s3 = store.s3() if table == "d" else vended(self.owner.iceberg())
        self.where = {"Bucket": self.owner.name, "Key": url.split("/", 3)[3]}
        self.original = self.s3.get_object(**self.where)["Body"].read()
        self.reader = self.owner.share("--history", "on", *options).recipient()
        self.version = int(self.reader.ask(table, agent="Delta-Sharing-Python/1.4.0").headers["delta-table-version"])
        self.owner.append(rows(5))

    def write(self, note=1, **options):
        self.s3.put_object(**self.where, Body=self.original.replace(b"note 1", b"note %d" % note), **options)

    def assert_served(self):
        assert self.reader.pandas(self.table, version=self.version) == rows(1).to_pylist()

    def assert_refused(self):
        with pytest.raises(requests.HTTPError, match="overwritten"):
            self.reader.pandas(self.table, version=self.version)

    def changes(self):
        return self.reader.ask(self.table, startingVersion=self.version, endingVersion=self.version)


@pytest.mark.ci
@TABLES
def test_a_version_is_refused_until_its_file_is_uploaded_again(new_store, table):
    file = DataFile(new_store(), table)
    file.assert_served()
    file.write(2)
    file.assert_refused()
    refused = file.changes()
    assert refused.status_code == 400 and "overwritten" in refused.text, refused.text
    assert sorted(row["note"] for row in file.reader.pandas(table)) == ["note 2", "note 5"]

    file.write(1)
    file.assert_served()
    assert file.changes().ok


@TABLES
def test_a_version_that_was_committed_after_the_overwrite_has_the_new_rows(new_store, table):
    file = DataFile(new_store(), table)
    file.write(2)
    for n in 6, 7:
        file.owner.append(rows(n))
    assert [row["note"] for row in file.reader.pandas(table, version=file.version + 2)] == ["note 2", "note 5", "note 6"]
    file.write(1)
    with pytest.raises(requests.HTTPError, match="overwritten"):
        file.reader.pandas(table, version=file.version + 2)


@TABLES
@pytest.mark.parametrize("options", [["--mask", "id=null"], ["--rewrite", "on"]], ids=lambda words: words[0])
def test_a_restricted_table_is_checked_too(new_store, table, options):
    file = DataFile(new_store(), table, *options)
    file.write(2)
    file.assert_refused()


def test_many_overwrites_never_make_a_version_readable(new_store):
    file = DataFile(new_store(), "d")
    for note in range(2, 10):
        file.write(note)
        file.assert_refused()


def test_encrypting_a_file_in_place_changes_nothing_but_other_bytes_do(new_store):
    file = DataFile(new_store(), "d")
    file.s3.copy_object(**file.where, CopySource=file.where, ServerSideEncryption="AES256")
    file.assert_served()
    upload = file.s3.create_multipart_upload(**file.where, ServerSideEncryption="AES256")["UploadId"]
    part = file.s3.upload_part(**file.where, UploadId=upload, PartNumber=1, Body=file.original)
    file.s3.complete_multipart_upload(**file.where, UploadId=upload, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": part["ETag"]}]})
    file.assert_served()
    file.write(2, ServerSideEncryption="AES256")
    file.assert_refused()


def unprotected(file):
    file.owner.store.cli("admin", "recovery-window", "set", file.owner.path, "off", "--yes")
    file.owner.store.cli("admin", "config", "set", "it", "s3.iceberg_delete_guard", "off")
    return file


@pytest.mark.parametrize(("table", "kept_by"), [pytest.param("d", "nothing", marks=pytest.mark.ci), ("i", "nothing"), ("d", "stream"),
                                                ("d", "versioning"), ("d", "another range")])
def test_a_file_that_is_deleted_and_uploaded_again_is_compared_with_its_original(new_store, table, kept_by):
    file = unprotected(DataFile(store := new_store(), table))
    if kept_by == "stream":
        assert file.changes().ok
    elif kept_by == "versioning":
        file.s3.put_bucket_versioning(Bucket=file.owner.name, VersioningConfiguration={"Status": "Enabled"})
    file.owner.delete("id = 1")
    file.s3.delete_object(**file.where)
    if kept_by == "another range":
        store.cli("admin", "range", "split", file.owner.path, "--at", file.where["Key"], "--wait")
    file.write(2)
    file.assert_refused()
    assert "overwritten" in file.changes().text
    if table == "i":
        with pytest.raises(OSError):
            file.reader.iceberg("i").scan(snapshot_id=file.owner.iceberg().snapshots()[0].snapshot_id).to_arrow()
    if kept_by != "another range":
        file.s3.delete_object(**file.where)
        file.write(1)
        file.assert_served()


def test_a_checksum_outlasts_the_history_window_while_the_log_names_its_file(new_store):
    file = unprotected(DataFile(store := new_store(), "d"))
    store.cli("admin", "config", "set", "it", "delta_sharing.history_window", "1s", "--yes")
    file.owner.delete("id = 1")
    file.s3.delete_object(**file.where)
    # The window passes, and the job makes two rounds.
    time.sleep(6)
    file.write(2)
    file.assert_refused()


@pytest.mark.ci
@pytest.mark.parametrize("is_reused", [True, False], ids=["reused", "copied"])
def test_a_late_file_belongs_to_the_last_commit_that_adds_its_name(new_store, is_reused):
    """The log comes first, so the store never has the file of version 0."""
    owner = Owner(store := new_store(), rows(1))
    s3 = store.s3()
    pq.write_table(rows(1), body := io.BytesIO())
    first = s3.get_object(Bucket=owner.name, Key=f"d/_delta_log/{0:020}.json")["Body"].read().splitlines()
    add = {"add": {"path": "daily.parquet", "partitionValues": {}, "size": body.tell(), "modificationTime": 1, "dataChange": True}}
    commits = [[*(action for action in map(json.loads, first) if "add" not in action), add],
               [{"remove": {"path": "daily.parquet", "dataChange": True}}], [add if is_reused else {"commitInfo": {}}]]
    for version, commit in enumerate(commits):
        s3.put_object(Bucket=owner.name, Key=f"t/_delta_log/{version:020}.json", Body="\n".join(map(json.dumps, commit)))
    s3.put_object(Bucket=owner.name, Key="t/daily.parquet", Body=body.getvalue())
    store.cli("share", "create", owner.path, "s", f"t:delta:{owner.name}:t", "--history", "on")
    reader = owner.recipient()
    for asked in {"version": 0}, {"startingVersion": 0, "endingVersion": 0}:
        assert ("overwritten" in reader.ask("t", **asked).text) == is_reused
    assert reader.ask("t", startingVersion=2).ok


@TABLES
def test_the_record_moves_with_its_key_range(new_store, table):
    file = DataFile(store := new_store(), table)
    file.write(2)
    store.cli("admin", "range", "split", file.owner.path, "--at", file.where["Key"], "--wait")
    file.assert_refused()


def test_a_standby_that_never_had_the_original_refuses_too(new_store):
    file, standby = DataFile(primary := new_store(), "d"), new_store()
    file.write(2)
    add_standby(primary, standby)
    wait_current(primary)
    primary.cli("admin", "replication", "verify", "it/other")
    file.reader = Reader(standby.endpoint, file.owner.name, file.reader.token, standby.home)
    file.assert_refused()


def test_a_version_whose_commit_was_cleaned_up_is_checked_against_its_checkpoint(new_store):
    file = DataFile(new_store(), "d")
    file.owner.delta().create_checkpoint()
    file.owner.append(rows(6))
    for version in 0, 1:
        file.s3.delete_object(Bucket=file.owner.name, Key=f"d/_delta_log/{version:020}.json")
    file.version = 1
    assert len(file.reader.pandas("d", version=1)) == 2
    file.write(2)
    file.assert_refused()


def test_a_shallow_clone_is_checked_in_the_bucket_of_its_source(new_store):
    file = DataFile(new_store(), "d")
    first = file.s3.get_object(Bucket=file.owner.name, Key=f"d/_delta_log/{0:020}.json")["Body"].read()
    actions = [json.loads(line) for line in first.splitlines()]
    for add in (action["add"] for action in actions if "add" in action):
        add["path"] = f"{file.owner.location}/{add['path']}"
    file.s3.create_bucket(Bucket="clones")
    for version, commit in enumerate([actions, [{"commitInfo": {}}]]):
        file.s3.put_object(Bucket="clones", Key=f"c/_delta_log/{version:020}.json", Body="\n".join(map(json.dumps, commit)))
    file.owner.update("--add", "s:c:delta:clones:c", "--allowed-location", file.owner.location, "--history", "on")
    file.table = "c"
    file.assert_served()
    file.write(2)
    file.assert_refused()


@pytest.mark.parametrize("publish", ["immediate", "manual"])
@pytest.mark.parametrize("is_removed", [False, True], ids=["kept", "removed"])
def test_the_iceberg_endpoint_refuses_a_past_snapshot(new_store, publish, is_removed):
    file = DataFile(new_store(), "i")
    past = file.owner.iceberg().snapshots()[0].snapshot_id
    if is_removed:
        file.owner.delete("id = 1")
    assert file.reader.iceberg("i").scan(snapshot_id=past).to_arrow() == rows(1).cast(file.owner.iceberg().scan().to_arrow().schema)
    file.write(2)
    if publish == "manual":
        file.owner.update("--publish", "manual")
    loaded = file.reader.iceberg("i")
    assert loaded.scan().to_arrow().num_rows == 2 - is_removed
    with pytest.raises(OSError):
        loaded.scan(snapshot_id=past).to_arrow()


@pytest.mark.parametrize(("suffix", "n_files"), [(f"-{uuid.UUID(int=1)}", 1_200), ("", 10_200)], ids=["uuid", "plain"])
def test_every_file_of_a_large_table_is_checked(new_store, suffix, n_files):
    store = new_store()
    owner, s3, keys = Owner(store, rows(1)), store.s3(), [f"large/{n:05}{suffix}.parquet" for n in range(n_files)]
    pq.write_table(rows(1), body := io.BytesIO())
    for key in keys:
        s3.put_object(Bucket=owner.name, Key=key, Body=body.getvalue())
    convert_to_deltalake(f"s3://{owner.name}/large", storage_options=store.storage_options())
    s3.put_object(Bucket=owner.name, Key=f"large/_delta_log/{1:020}.json", Body=b'{"commitInfo": {}}')
    store.cli("share", "create", owner.path, "s", f"t:delta:{owner.name}:large", "--history", "on")
    reader = owner.recipient()
    for key in keys[0], keys[-1]:
        assert len(reader.lines("t", version=0)) == n_files
        s3.put_object(Bucket=owner.name, Key=key, Body=body.getvalue().replace(b"note 1", b"note 2"))
        assert {reader.ask("t", **{start: 0}).status_code for start in ("version", "startingVersion")} == {400}
        s3.put_object(Bucket=owner.name, Key=key, Body=body.getvalue())
