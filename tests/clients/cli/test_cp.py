"""`lakeport cp` between stores and within one. Proxies count what passes through the client."""

import json
import random
import threading

import pytest
from harness.s3_front import S3Front, flipped, s3_error
from harness.store import Store
from minio_server import ROOT, Minio

LARGE = random.Random(1).randbytes((16 << 20) + 1)
DESCRIBED = {"ContentType": "text/csv", "CacheControl": "no-cache", "ContentDisposition": "attachment", "Metadata": {"team": "a b"}}


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    store = Store(tmp_path_factory.mktemp("store"), n_drives=1).start()
    yield store
    store.close()


@pytest.fixture
def bucket(store, request):
    name = f"cp-{random.Random(request.node.name).randrange(10**9)}"
    store.s3().create_bucket(Bucket=name)
    return name


@pytest.fixture
def front(store, tmp_path):
    with S3Front(tmp_path, store.endpoint) as front:
        store.cli("alias", "set", "front", front.endpoint, store.user, store.password)
        yield front


def fill(s3, bucket, objects):
    for key, content in objects.items():
        s3.put_object(Bucket=bucket, Key=f"in/{key}", Body=content, **DESCRIBED)


def copies(s3, bucket, folder="out/"):
    """Returns the contents of the objects in a folder, each of which must have its headers."""
    found = {}
    for entry in s3.list_objects_v2(Bucket=bucket, Prefix=folder).get("Contents", []):
        got = s3.get_object(Bucket=bucket, Key=entry["Key"])
        assert {name: got[name] for name in DESCRIBED} == DESCRIBED
        found[entry["Key"].removeprefix(folder)] = got["Body"].read()
    return found


def downloads(front):
    return [seen.path for seen in front.requests if seen.kind == "GET" and "/in/" in seen.path]


def failures(done):
    lines = map(json.loads, done.stdout.splitlines())
    return {line["source"].rpartition("/")[2]: line["error"]["code"] for line in lines if line.get("kind") == "CopyFailure"}


@pytest.mark.ci
@pytest.mark.parametrize("target", ["front", "it"])
def test_within_a_store_no_byte_passes_through_the_client(store, bucket, front, target):
    objects = {"a b+c%20ü?": b"text", "empty": b"", "deep//er": bytes(1 << 20)}
    fill(store.s3(), bucket, objects)
    store.cli("cp", "-r", f"front/{bucket}/in/", f"{target}/{bucket}/out/")
    assert copies(store.s3(), bucket) == objects
    assert downloads(front) == []


def test_a_key_that_may_not_read_the_source_gets_it_from_the_other_alias(store, bucket, front):
    fill(store.s3(), bucket, {"k": b"1"})
    store.cli("admin", "user", "create", "it/dropper", "--policy", "writeonly")
    key = store.cli_json("admin", "key", "create", "it/dropper")[0]
    store.cli("alias", "set", "drop", front.endpoint, key["accessKey"], key["secretKey"], "--no-check")
    store.cli("cp", f"front/{bucket}/in/k", f"drop/{bucket}/out/")
    assert copies(store.s3(), bucket) == {"k": b"1"} and len(downloads(front)) == 1


@pytest.mark.needs("minio")
def test_between_stores_objects_go_in_parallel_and_without_temporary_files(store, bucket, tmp_path, monkeypatch):
    objects = {f"{n}": b"content %d" % n for n in range(20)} | {"large": LARGE}
    minio = Minio(tmp_path, region="eu-central-7")
    try:
        minio.wait_ready()
        minio.s3().create_bucket(Bucket=bucket)
        fill(minio.s3(), bucket, objects | {"damaged": b"content", "denied": b"content"})
        # The target has other objects at the same path, which it must not copy in their place.
        fill(store.s3(), bucket, dict.fromkeys(objects, b"other"))
        with S3Front(tmp_path, minio.endpoint) as front:
            together = threading.Barrier(4, timeout=30)

            def fault(seen):
                if seen.kind == "GET" and seen.path.endswith(("/0", "/1", "/10", "/11")):
                    together.wait()
                return s3_error(403, "AccessDenied") if seen.path.endswith("/denied") else None

            store.cli("alias", "set", "old", front.endpoint, *ROOT, "--no-check")
            front.fault = fault
            front.edit = lambda seen, response: flipped(response) if seen.kind == "GET" and seen.path.endswith("/damaged") else response
            monkeypatch.setitem(store.env, "TMPDIR", str(tmp_path / "absent"))
            done = store.cli("cp", "-r", "--json", f"old/{bucket}/in/", f"it/{bucket}/out/", check=False)
        assert (done.returncode, failures(done)) == (9, {"damaged": "DamagedDownload", "denied": "AccessDenied"}), done.stderr
        assert copies(store.s3(), bucket) == objects
        store.cli("alias", "set", "old", minio.endpoint, *ROOT, "--no-check")
        store.cli("cp", "-r", f"it/{bucket}/out/", f"old/{bucket}/back/")
        assert copies(minio.s3(), bucket, "back/") == objects
    finally:
        minio.close()


def test_a_bad_file_does_not_end_uploads_or_downloads(store, bucket, front, tmp_path):
    (tmp_path / "up").mkdir()
    for name in "abc":
        (tmp_path / "up" / name).write_text(name)
    for bad, words in ("a", [str(tmp_path / "up"), f"front/{bucket}"]), ("b", [f"front/{bucket}/up/", str(tmp_path / "down")]):
        front.fault = lambda seen, bad=bad: s3_error(403, "AccessDenied") if seen.path.endswith(f"/up/{bad}") else None
        done = store.cli("cp", "-r", "--json", *words, check=False)
        assert (done.returncode, failures(done)) == (9, {bad: "AccessDenied"})
    assert [file.name for file in (tmp_path / "down").iterdir()] == ["c"]
    done = store.cli("cp", "-r", "--json", str(tmp_path / "up"), "it/absent", check=False)
    assert (done.returncode, failures(done)) == (5, {})
