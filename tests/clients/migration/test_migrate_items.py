"""`lakeport migrate minio` with objects that MinIO hides or Lakeport refuses, and the requests of its last run."""

import http.client
import threading
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest
from minio_server import KMS_KEY, ROOT, Minio

from migration.test_migrate_minio import TOMORROW, contents, items, listing, migrate

pytestmark = [pytest.mark.needs("mc"), pytest.mark.needs("minio")]


class Front(BaseHTTPRequestHandler):
    """Passes requests on to a store and notes them. Those with a text of `faults` in their path get that status instead."""

    def forward(self):
        body = self.rfile.read(int(self.headers.get("content-length", 0)))
        if "authorization" in self.headers:
            self.server.seen.append(self.path)
        if status := next((status for text, status in self.server.faults.items() if text in self.path), None):
            return self.send_error(status)
        store = http.client.HTTPConnection(self.server.store, timeout=120)
        store.request(self.command, self.path, body, dict(self.headers))
        response = store.getresponse()
        self.send_response_only(response.status)
        for name, value in response.getheaders():
            if name.lower() != "transfer-encoding":
                self.send_header(name, value)
        self.end_headers()
        self.wfile.write(response.read())
        return store.close()

    do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = forward  # noqa: N815

    def log_message(self, *_):
        pass


@pytest.fixture
def minio(tmp_path_factory, request):
    server = Minio(tmp_path_factory.mktemp("minio"), drives=getattr(request, "param", "data"), env={"MINIO_SCANNER_SPEED": "slowest"})
    yield server
    server.close()


@pytest.fixture
def store(minio, own_store):
    store = own_store(n_drives=1)
    minio.wait_ready()
    store.cli("alias", "set", "old", minio.endpoint, *ROOT)
    store.cli("admin", "kms", "create", "it", KMS_KEY)
    return store


@pytest.fixture
def front(minio, store):
    server = ThreadingHTTPServer(("127.0.0.1", 0), Front)
    server.socket.listen(128)
    server.store, server.seen, server.faults = minio.endpoint.removeprefix("http://"), [], {}
    threading.Thread(target=server.serve_forever, args=[0.05], daemon=True).start()
    store.cli("alias", "set", "front", f"http://127.0.0.1:{server.server_port}", *ROOT)
    yield server
    server.shutdown()
    server.server_close()


def keys(s3, bucket):
    return {entry[1] for entry in listing(s3, bucket)}


@pytest.mark.ci
def test_odd_objects_are_named_and_the_rest_is_copied(minio, store):
    old, new = minio.s3(), store.s3()
    minio.mc("mb old/aaa old/kms old/sse")
    minio.mc(f"encrypt set sse-kms {KMS_KEY} old/kms")
    minio.mc("encrypt set sse-s3 old/sse")
    for bucket in "aaa", "kms", "sse":
        old.put_object(Bucket=bucket, Key="reports/")
    old.put_object(Bucket="aaa", Key="annotated", Body=b"1", Metadata={f"k{n}": "v" for n in range(100)})
    old.put_object(Bucket="aaa", Key="tagged", Body=b"1", Tagging="aws:created=1&team=data")
    odd = {"object:aaa/annotated", "object:aaa/tagged"}
    assert items(migrate(store, "--dry-run", code=7), "Blocker") == odd
    assert items(migrate(store, "--final", code=9), "Difference") == odd
    assert [keys(new, bucket) for bucket in ("aaa", "kms", "sse")] == [{"reports/"}] * 3
    migrate(store, "--skip=object:aaa/typo", code=2)
    skips = "--skip=object:aaa/annotated", "--skip=reserved-tags:aaa"
    assert migrate(store, "--final", *skips)[-1]["copiedVersions"] == 1
    assert new.get_object_tagging(Bucket="aaa", Key="tagged")["TagSet"] == [{"Key": "team", "Value": "data"}]
    migrate(store, "--verify-only", "--compare-content", *skips)


@pytest.mark.parametrize("minio", ["data", "lake/d{1...4}"], indirect=True)
def test_hidden_keys_are_found_and_the_remedy_works(minio, store):
    old = minio.s3()
    minio.mc("mb --with-versioning old/lake")
    below = {"orders": "_delta_log/0.json", "a/b/out.parquet": "part-0", "a/[é*?] x": "folder/", "a/b/.c": "d/e/f/g", "a\\z": "b\\c"}
    for parent, child in below.items():
        old.put_object(Bucket="lake", Key=parent, Body=bytes(1 << 20))
        old.put_object(Bucket="lake", Key=f"{parent}/{child}", Body=b"" if child.endswith("/") else b"1")
    old.delete_object(Bucket="lake", Key="orders")
    # So much lies deeper that one glob can't cover the bucket.
    for n in range(10):
        old.put_object(Bucket="lake", Key=f"a/b/other/{n}", Body=bytes(1 << 20))
    hidden = {f"hidden-keys:lake/{parent}" for parent in below}
    assert items(migrate(store, "--dry-run", code=7), "Blocker") == hidden
    assert items(migrate(store, "--final", code=9), "Difference") == hidden
    migrate(store, *(f"--skip={item}" for item in hidden))

    for _, key, version, *_ in listing(old, "lake"):
        if key in below:
            old.delete_object(Bucket="lake", Key=key, VersionId=version)
    migrate(store, "--final")
    assert keys(store.s3(), "lake") >= {f"{parent}/{child}" for parent, child in below.items()}


def test_the_last_run_reads_only_what_has_changed(minio, store, front):
    old = minio.s3()
    minio.mc("mb --with-lock old/busy old/calm")
    rich = {"Tagging": "a=b%20c", "Metadata": {"x": "y"}, "Expires": TOMORROW, "ObjectLockLegalHoldStatus": "ON",
            "ObjectLockMode": "GOVERNANCE", "ObjectLockRetainUntilDate": TOMORROW, "ServerSideEncryption": "aws:kms"}
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(lambda n: old.put_object(Bucket="busy", Key=f"day={n % 9}/o{n}", Body=b"1", **(rich if n < 50 else {})), range(200)))
    old.put_object(Bucket="calm", Key="o", Body=b"1", **rich)
    migrate(store)
    old.put_object(Bucket="busy", Key="day=1/o1", Body=b"2")
    old.put_object_tagging(Bucket="busy", Key="day=2/o2", Tagging={"TagSet": [{"Key": "a", "Value": "d"}]})
    old.delete_object_tagging(Bucket="busy", Key="day=3/o3")
    old.put_object_legal_hold(Bucket="busy", Key="day=4/o4", LegalHold={"Status": "OFF"})
    old.put_object_retention(Bucket="busy", Key="day=5/o5", Retention={}, BypassGovernanceRetention=True)
    old.delete_object(Bucket="busy", Key="day=6/o6")
    store.s3().delete_object_tagging(Bucket="busy", Key="day=7/o7")

    result = migrate(store, "--final", aliases=("front", "it"))[-1]
    assert (result["copiedVersions"], result["updatedVersions"], result["comparedVersions"]) == (2, 5, 203)
    read = {path.split("?")[0].split("/")[-1] for path in front.seen if "versionId" in path and "/probe-" not in path}
    assert read == {"o1", "o2", "o3", "o4", "o5", "o7"}
    assert sorted(path[1:5] for path in front.seen if "?versions" in path) == ["busy", "busy", "calm"]
    assert len(front.seen) < 60
    assert contents(store.s3()) == contents(old)


def test_a_failing_object_bucket_or_search_costs_only_itself(minio, store, front):
    for bucket in "aaa", "bbb", "ccc":
        minio.s3().create_bucket(Bucket=bucket)
        for key in "fine", "lost":
            minio.s3().put_object(Bucket=bucket, Key=key, Body=b"1")
    front.faults = {"/aaa?versions": 500, "/bbb/lost": 503, "volume=ccc": 501}
    found = items(migrate(store, "--final", aliases=("front", "it"), code=9), "Difference")
    assert found == {"bucket:aaa", "object:bbb/lost", "hidden-keys:ccc"}
    assert (keys(store.s3(), "bbb"), keys(store.s3(), "ccc")) == ({"fine"}, {"fine", "lost"})
    migrate(store, "--final", *(f"--skip={item}" for item in found), aliases=("front", "it"))
