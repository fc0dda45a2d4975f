"""The S3 client of `table import`, `optimize` and `vacuum`: unusual keys, multipart uploads, and requests that fail."""

import http.client
import http.server
import random
import threading
import time
import uuid
from urllib.parse import urlsplit

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from conftest import ACCESS_KEY, ENDPOINT, SECRET_KEY


def keys(s3, bucket):
    return {item["Key"] for item in s3.list_objects_v2(Bucket=bucket).get("Contents", [])}


def data_files(s3, bucket):
    return {key for key in keys(s3, bucket) if "/_delta_log/" not in key}


def read(s3, bucket, key):
    return pq.read_table(pa.BufferReader(s3.get_object(Bucket=bucket, Key=key)["Body"].read()))


@pytest.fixture
def small(tmp_path):
    pq.write_table(pa.table({"id": [1, 2, 3]}), tmp_path / "small.parquet")
    return str(tmp_path / "small.parquet")


@pytest.fixture(scope="module")
def large(tmp_path_factory):
    """A file of two parts."""
    path, values = tmp_path_factory.mktemp("large") / "large.parquet", random.Random(1)
    pq.write_table(pa.table({"blob": [values.randbytes(1 << 20) for _ in range(17)]}), path, compression="none")
    return str(path)


@pytest.fixture
def proxy(cli):
    """An alias that reaches the store through a proxy. Its `rule` may "deny" or "drop" a request, or "lose" or "cut" the response."""

    class Handler(http.server.BaseHTTPRequestHandler):
        def forward(self):
            body = self.rfile.read(int(self.headers.get("content-length", 0)))
            action = self.server.rule(self.command, self.path)
            if action == "deny":
                status, headers, data = 403, [], b"<Error><Code>AccessDenied</Code><Message>denied here</Message></Error>"
            elif action == "drop":
                return
            else:
                store = http.client.HTTPConnection(urlsplit(ENDPOINT).netloc)
                store.request(self.command, self.path, body, dict(self.headers))
                response = store.getresponse()
                status, headers, data = response.status, response.getheaders(), response.read()
                store.close()
            if action == "lose":
                return
            self.send_response_only(status)
            for name, value in headers:
                if name.lower() != "transfer-encoding":
                    self.send_header(name, value)
            self.end_headers()
            self.wfile.write(data[: len(data) // 2] if action == "cut" else data)

        do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = forward

    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        server.alias, server.rule = f"proxy-{uuid.uuid4().hex[:8]}", lambda method, path: None
        threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.02}, daemon=True).start()
        cli("alias", "set", server.alias, f"http://127.0.0.1:{server.server_port}", ACCESS_KEY, SECRET_KEY)
        yield server
        cli("alias", "remove", server.alias)
        server.shutdown()


@pytest.mark.ci
def test_unusual_keys_from_import_to_vacuum(cli, s3, bucket, small):
    folder = "a b+c/50%25 #ä&?"
    table = f"it/{bucket}/{folder}"
    cli("table", "import", small, table, "--format", "delta")
    cli("table", "import", small, table, "--format", "delta", "--append")
    old = data_files(s3, bucket)
    assert len(old) == 2 and all(key.startswith(f"{folder}/part-") for key in old)
    cli("table", "optimize", table)
    cli("table", "checkpoint", table)
    (live,) = data_files(s3, bucket) - old
    assert sorted(read(s3, bucket, live)["id"].to_pylist()) == [1, 1, 2, 2, 3, 3]
    # Some of these differ from the live file only in what a path library would normalise.
    name = live.rsplit("/", 1)[1]
    names = (f"/{name}", f" {name}", "x//y.parquet", "a%20b.parquet", "<a+b>\r\n.parquet", "SlowDown.parquet")
    garbage = {f"{folder}/{odd}" for odd in names}
    kept = {live, f"{live}/", f"{folder}/notes.txt"}
    for key in (garbage | kept) - {live}:
        s3.put_object(Bucket=bucket, Key=key, Body=b"")
    vacuum = ("table", "vacuum", table, "--retain", "1s", "--force", "--uncommitted")
    found, ends = set(), time.monotonic() + 30
    while found != old | garbage:
        assert time.monotonic() < ends, found
        found = {line["key"] for line in cli.json(*vacuum, "--dry-run")}
        assert found <= old | garbage
    (done,) = cli.json(*vacuum, "--yes")
    assert done["deletedFiles"] == len(found) and data_files(s3, bucket) == kept


def test_catalog_names_with_unusual_characters(cli, warehouse, small):
    namespace = f"it/{warehouse}/50% of ä+b"
    cli("table", "namespace", "create", namespace)
    cli("table", "import", small, f"{namespace}/a #%41")
    cli("table", "import", small, f"{namespace}/a #%41", "--append")
    assert "Rows: 6" in cli("table", "show", f"{namespace}/a #%41")


def test_a_multipart_upload_ignores_the_aws_environment(cli, s3, bucket, large, proxy):
    """The folder's name is an error code, which object_store looks for in the response."""
    requests = []
    proxy.rule = lambda method, path: requests.append(path)
    other = f"http://127.0.0.1:{proxy.server_port}"
    env = {name: other for name in ("AWS_ENDPOINT", "AWS_ENDPOINT_URL", "AWS_ENDPOINT_URL_S3", "AWS_METADATA_ENDPOINT")}
    env |= {"AWS_ACCESS_KEY_ID": "other", "AWS_SECRET_ACCESS_KEY": "other", "AWS_SESSION_TOKEN": "other"}
    cli("table", "import", large, f"it/{bucket}/SlowDown", "--format", "delta", env=env)
    (key,) = data_files(s3, bucket)
    assert read(s3, bucket, key) == pq.read_table(large) and requests == []


def test_a_failed_multipart_upload_is_aborted(cli, s3, bucket, large, proxy):
    proxy.rule = lambda method, path: "deny" if "partNumber=2" in path else None
    done = cli.run("table", "import", large, f"{proxy.alias}/{bucket}/t", "--format", "delta")
    assert done.returncode == 4 and "denied here (AccessDenied)" in done.stderr, done
    assert keys(s3, bucket) == set() and s3.list_multipart_uploads(Bucket=bucket).get("Uploads", []) == []


@pytest.mark.parametrize("action", ["drop", "lose"])
def test_a_commit_without_a_response_is_sent_again_and_applied_once(cli, s3, bucket, small, proxy, action):
    commits = []

    def rule(method, path):
        if method == "PUT" and path.endswith(".json"):
            commits.append(path)
            return action if len(commits) == 1 else None
        return None

    proxy.rule = rule
    cli("table", "import", small, f"{proxy.alias}/{bucket}/t", "--format", "delta")
    assert len(commits) == 2
    assert [key for key in keys(s3, bucket) if key.endswith(".json")] == [f"t/_delta_log/{0:020}.json"]


def test_a_download_that_breaks_off_is_resumed(cli, s3, bucket, small, proxy):
    cli("table", "import", small, f"it/{bucket}/t", "--format", "delta")
    cli("table", "import", small, f"it/{bucket}/t", "--format", "delta", "--append")
    old, seen = data_files(s3, bucket), set()

    def rule(method, path):
        if method == "GET" and path.endswith(".parquet") and path not in seen:
            seen.add(path)
            return "cut"
        return None

    proxy.rule = rule
    cli("table", "optimize", f"{proxy.alias}/{bucket}/t")
    (new,) = data_files(s3, bucket) - old
    assert len(seen) == len(old) and sorted(read(s3, bucket, new)["id"].to_pylist()) == sorted([1, 2, 3] * len(old))
