"""A commit of a shared Delta table is written once, and keeps its time."""

from concurrent.futures import ThreadPoolExecutor

import pyarrow as pa
import pytest
from botocore.exceptions import ClientError
from deltalake import write_deltalake
from harness.rule_owner import Owner
from harness.store import Store, wait_for

pytestmark = pytest.mark.ci


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    started = Store(tmp_path_factory.mktemp("commits"), n_drives=1).start()
    yield started
    started.close()


def rows(number):
    return pa.table({"id": [number]})


def commit(owner, version, folder="d"):
    return {"Bucket": owner.name, "Key": f"{folder}/_delta_log/{version:020}.json"}


def shared(store):
    owner = Owner(store, rows(0)).share()
    owner.append(rows(1))
    return owner, owner.recipient(), store.s3()


def put_in_parts(s3, named, body):
    upload = named | {"UploadId": s3.create_multipart_upload(**named)["UploadId"]}
    part = {"PartNumber": 1, "ETag": s3.upload_part(**upload, PartNumber=1, Body=body)["ETag"]}
    s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [part]})


def test_one_of_several_writers_gets_a_version_and_the_remedies_work(store):
    owner, reader, s3 = shared(store)

    def is_accepted(write):
        try:
            write()
        except ClientError as error:
            assert "delta_commit_guard off" in str(error) and "PreconditionFailed" in str(error)
            return False
        return True

    def put(number):
        return is_accepted(lambda: s3.put_object(**commit(owner, 2), Body=b'{"commitInfo":{"timestamp":%d}}' % number))

    with ThreadPoolExecutor(6) as pool:
        assert sum(pool.map(put, range(6))) == 1
        assert not any(pool.map(is_accepted, [lambda: s3.copy_object(**commit(owner, 1), CopySource=commit(owner, 2)),
                                              lambda: put_in_parts(s3, commit(owner, 1), b"{}")]))
    assert reader.ids("d") == [0, 1]
    s3.delete_object(**commit(owner, 2))
    assert put(7)
    for number, guard in enumerate(["off", "1s"], 8):
        store.cli("admin", "config", "set", "it", "s3.delta_commit_guard", guard)
        wait_for(lambda number=number: put(number), "the commit can be replaced")
    store.cli("admin", "config", "reset", "it", "s3.delta_commit_guard")


def test_a_rebuilt_table_can_be_copied_over_a_young_one(store):
    owner, reader, s3 = shared(store)
    owner.append(rows(2))
    for number in 10, 11, 12:
        write_deltalake(f"s3://{owner.name}/e", rows(number), mode="append", storage_options=store.storage_options())
    for listed in s3.list_objects_v2(Bucket=owner.name, Prefix="e/")["Contents"]:
        s3.copy_object(Bucket=owner.name, Key="d" + listed["Key"][1:], CopySource=f"{owner.name}/{listed['Key']}")
    assert reader.ids("d") == [10, 11, 12]


@pytest.mark.parametrize("how", ["encrypt", "upload"])
def test_the_same_bytes_keep_the_time_of_their_version(store, how):
    owner, reader, s3 = shared(store)

    def history():
        return [(line["id"], line.get("timestamp")) for kind in ("metaData", "add") for line in reader.lines("d", kind, startingVersion=0)]

    before = history()
    for named in commit(owner, 0), commit(owner, 1):
        if how == "encrypt":
            s3.copy_object(**named, CopySource=named, ServerSideEncryption="AES256")
            assert s3.head_object(**named)["ServerSideEncryption"] == "AES256"
        else:
            s3.put_object(**named, Body=s3.get_object(**named)["Body"].read())
    assert history() == before
