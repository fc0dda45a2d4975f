"""A Delta commit is written once, and keeps its time."""

import uuid
from concurrent.futures import ThreadPoolExecutor

import pyarrow as pa
import pytest
import requests
from botocore.exceptions import ClientError
from deltalake import write_deltalake
from harness.delta_log import WAYS, Log, add, creation, encode
from harness.proxy import Proxy, Response
from harness.rule_owner import Owner
from harness.store import Store, wait_for

TAKEN = "PreconditionFailed"


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    started = Store(tmp_path_factory.mktemp("commits"), n_drives=1).start()
    yield started
    started.close()


@pytest.fixture
def s3(store):
    return store.s3()


@pytest.fixture
def bucket(s3):
    name = f"b{uuid.uuid4().hex[:10]}"
    s3.create_bucket(Bucket=name)
    s3.put_bucket_versioning(Bucket=name, VersioningConfiguration={"Status": "Enabled"})
    return name


@pytest.fixture
def set_guard(store):
    yield lambda guard: store.cli("admin", "config", "set", "it", "s3.delta_commit_guard", guard)
    store.cli("admin", "config", "reset", "it", "s3.delta_commit_guard")


def rows(number):
    return pa.table({"id": [number]})


def versions(log, version):
    listed = log.s3.list_object_versions(Bucket=log.bucket, Prefix=log.place(version)["Key"])["Versions"]
    return [(one["VersionId"], one["LastModified"], one["ETag"]) for one in listed]


@pytest.mark.ci
@pytest.mark.parametrize("version", [0, 1])
def test_one_of_several_writers_gets_a_version(s3, bucket, version):
    writers = [(Log(s3, bucket, way), encode(add("a"))) for way in WAYS * 2]
    with ThreadPoolExecutor(len(writers)) as pool:
        results = list(pool.map(lambda writer: writer[0].write(version, writer[1]), writers))
    assert sorted(results) == [TAKEN] * 5 + ["ok"]
    log, body = writers[results.index("ok")]
    assert log.read(version) == body
    for way in WAYS:
        assert Log(s3, bucket, way, IfNoneMatch="*").commit(version) == TAKEN
        late = Log(s3, bucket, way)
        assert late.commit(version) == TAKEN and "delta_commit_guard off" in late.response["Error"]["Message"]
    form = s3.generate_presigned_post(**log.place(version))
    statuses = [requests.post(form["url"], form["fields"], files={"file": one}, timeout=60).status_code for one in (encode(), body)]
    assert statuses == [412, 204] and len(versions(log, version)) == 1


def test_a_commit_can_be_replaced_on_purpose(s3, bucket, set_guard):
    log = Log(s3, bucket)
    log.extend(0, creation())
    assert Log(s3, bucket, IfMatch='"other"').commit(0) == TAKEN
    assert Log(s3, bucket, IfMatch=log.response["ETag"]).commit(0) == "ok"
    log.delete(0)
    assert log.commit(0) == "ok"
    set_guard("off")
    assert [Log(s3, bucket, way).commit(0) for way in WAYS] == ["ok"] * 3
    set_guard("1s")
    wait_for(lambda: log.commit(0) == "ok", "the commit is old enough")


@pytest.mark.ci
@pytest.mark.parametrize("guard", ["15m", "off"])
def test_a_repeat_succeeds_and_changes_nothing(s3, bucket, set_guard, guard):
    set_guard(guard)
    for version, first_way in enumerate(WAYS):
        body = encode(add("a"))
        first = Log(s3, bucket, first_way)
        assert first.write(version, body) == "ok"
        stored = versions(first, version)
        for repeat in Log(s3, bucket, first_way), *(Log(s3, bucket, way, IfNoneMatch="*") for way in ("put", "copy", first_way)):
            assert repeat.write(version, body) == "ok" and repeat.response["VersionId"] == stored[0][0]
        assert versions(first, version) == stored
    assert "Uploads" not in s3.list_multipart_uploads(Bucket=bucket)


@pytest.mark.ci
@pytest.mark.parametrize("key", ["t/_delta_log/1.json", f"t/_delta_log/{1:020}.crc", f"t/x_delta_log/{1:020}.json"])
def test_other_keys_behave_as_in_s3(s3, bucket, key):
    for body in b"one", b"two":
        s3.put_object(Bucket=bucket, Key=key, Body=body)
    with pytest.raises(ClientError, match=TAKEN):
        s3.put_object(Bucket=bucket, Key=key, Body=b"two", IfNoneMatch="*")


@pytest.mark.parametrize("way", ["itself", *WAYS])
def test_encrypting_a_commit_keeps_the_time_of_its_version(store, s3, way):
    owner = Owner(store, rows(0)).share_history()
    owner.append(rows(1))
    reader, log = owner.recipient(), Log(s3, owner.name, way, ServerSideEncryption="AES256")

    def history():
        return [(line["id"], line.get("timestamp")) for kind in ("metaData", "add") for line in reader.lines("d", kind, startingVersion=0)]

    before = history()
    for version in 0, 1:
        place = {"Bucket": owner.name, "Key": f"d/_delta_log/{version:020}.json"}
        if way == "itself":
            s3.copy_object(**place, CopySource=place, **log.options)
        else:
            getattr(log, f"by_{way}")(place, s3.get_object(**place)["Body"].read())
        assert s3.head_object(**place)["ServerSideEncryption"] == "AES256"
    assert history() == before


@pytest.mark.ci
@pytest.mark.parametrize("lost", [Response.error(502), None], ids=["bad gateway", "closed connection"])
def test_deltalake_commits_once_when_its_response_is_lost(store, tmp_path, lost):
    owner, pending = Owner(store, rows(0)), [lost]

    class Lossy(Proxy):
        def respond(self, request):
            response = super().respond(request)
            return pending.pop() if pending and request.method == "PUT" and "/_delta_log/" in request.path else response

    proxy = Lossy(tmp_path)
    proxy.target = store.port
    options = store.storage_options() | {"AWS_ENDPOINT_URL": proxy.endpoint}
    try:
        write_deltalake(owner.location, rows(1), mode="append", storage_options=options)
    finally:
        proxy.close()
    assert not pending and owner.delta().version() == 1
