"""The process as operators see it: stop, health, metrics, the description of its API."""

import copy
import http.client
import json
import re
import socket
import threading
import time
import urllib.request
from urllib.parse import urlsplit

import pyarrow as pa
import pytest
from botocore.exceptions import BotoCoreError, ClientError
from harness.content import BUCKET, Content
from deltalake import write_deltalake
from harness.store import ROOT, wait_for


def test_sigterm_under_load_fails_nothing_that_was_acknowledged(make_store):
    store = make_store().start()
    store.s3().create_bucket(Bucket=BUCKET)
    content = Content(store)
    acknowledged, unknown, stop = {}, [], threading.Event()
    reading = b"r" * (24 << 20)
    store.s3().put_object(Bucket=BUCKET, Key="read", Body=reading)

    def write(writer):
        s3, n = store.s3(), 0
        while not stop.is_set():
            n += 1
            key, body = f"{writer}/{n}", f"{writer}:{n};".encode() * (20_000 if n % 3 else 100)
            try:
                s3.put_object(Bucket=BUCKET, Key=key, Body=body)
                acknowledged[key] = body
            except ClientError as e:
                assert e.response["ResponseMetadata"]["HTTPStatusCode"] >= 500, e
                unknown.append(key)
                return
            except BotoCoreError:
                # Refused connection: it never began.
                return

    writers = [threading.Thread(target=write, args=[n]) for n in range(4)]
    [w.start() for w in writers]
    # A read that is under way ends whole.
    stream = store.s3().get_object(Bucket=BUCKET, Key="read")["Body"]
    first = stream.read(1 << 20)
    time.sleep(1)
    began = time.monotonic()
    store.process.terminate()
    rest = stream.read()
    code = store.exit_code(30)
    took = time.monotonic() - began
    stop.set()
    [w.join() for w in writers]
    assert first + rest == reading
    assert code == 0, (code, store.log()[-2000:])
    assert took < 15, took
    assert not unknown, f"requests that were accepted were not ended: {unknown}"
    assert "stopped" in store.log()
    assert len(acknowledged) > 10
    store.start()
    s3 = store.s3()
    for key, body in acknowledged.items():
        assert s3.get_object(Bucket=BUCKET, Key=key)["Body"].read() == body, key
    print(f"stopped in {took:.2f} s, {len(acknowledged)} writes")


def test_who_is_told_to_stop_twice_stops_at_once(make_store):
    """Clients that take their time are waited for only once."""
    store = make_store(n_drives=1).start()
    store.s3().create_bucket(Bucket=BUCKET)
    store.s3().put_object(Bucket=BUCKET, Key="large", Body=b"l" * (48 << 20))
    stream = store.s3().get_object(Bucket=BUCKET, Key="large")["Body"]
    assert stream.read(1000) == b"l" * 1000
    store.process.terminate()
    wait_for(lambda: "stopping" in store.log(), "it has heard", 10)
    assert store.terminate(20) == 0
    assert "aborting open requests" in store.log()


@pytest.mark.ci
def test_idle_stop_is_quick_and_health_tells(make_store):
    store = make_store().start()
    for prefix in ("/_lakeport", "/minio"):
        for probe in ("live", "ready", "cluster"):
            status, _ = store.get(f"{prefix}/health/{probe}")
            assert status == 200, (prefix, probe, status)
    # What may be lost is unknown until it was asked whether writes lack shards.
    wait_for(lambda: store.health()["can_lose_drives"] == 2, "it says what may be lost", 10)
    health = store.health()
    assert health["ready"] and health["cluster_ok"] and health["reasons"] == []
    began = time.monotonic()
    assert store.terminate() == 0
    assert time.monotonic() - began < 5


def test_metrics_name_what_sharing_takes(make_store):
    store = make_store().start()
    content = Content(store, n_small=1).fill()
    content.check_share()
    status, text = store.get("/_lakeport/metrics")
    assert status == 200
    counts = {m[1]: float(m[2]) for m in re.finditer(r"^(lakeport_\w+_count)(?:\{[^}]*\})? (\S+)$", text, re.M)}
    for name in ("time_to_first_line_seconds", "request_duration_seconds", "stage_duration_seconds"):
        found = [n for n in counts if n.startswith("lakeport_sharing") and n == f"lakeport_sharing_{name}_count"]
        assert found and counts[found[0]] > 0, (name, sorted(n for n in counts if "sharing" in n))
    for name in ("lakeport_build_info", "lakeport_kv_mirror_live_copies", "lakeport_drive_state"):
        assert name in text, name


@pytest.mark.ci
def test_the_api_describes_itself(make_store):
    import botocore.auth
    import botocore.awsrequest
    import botocore.credentials
    store = make_store().start()
    url = f"{store.endpoint}/_lakeport/admin/v1/openapi.json"
    assert store.get("/_lakeport/admin/v1/openapi.json")[0] == 401
    request = botocore.awsrequest.AWSRequest("GET", url)
    botocore.auth.S3SigV4Auth(botocore.credentials.Credentials("minioadmin", "minioadmin"), "s3", "us-east-1").add_auth(request)
    signed = urllib.request.Request(url, headers=dict(request.headers))
    document = json.loads(urllib.request.urlopen(signed).read())
    assert document["openapi"].startswith("3.")
    for path, method in (("/shares", "post"), ("/heal", "post"), ("/drives/{id}/replace", "post"), ("/jobs", "get")):
        assert method in document["paths"][path]


SHOWN = re.compile(r"^Root credentials, shown once: (\S+) / (\S+)$", re.M)


def test_off_loopback_credentials_are_made_and_shown_once(make_store):
    store = make_store(address="0.0.0.0")
    store.spawn()
    assert store.exit_code() != 0
    assert "--allow-folders" in store.log(), "folders were taken for drives"
    store.args.append("--allow-folders")
    store.start()
    [(user, password)] = SHOWN.findall(store.log())
    with pytest.raises(ClientError) as e:
        store.s3().list_buckets()
    assert e.value.response["Error"]["Code"] == "InvalidAccessKeyId", "everybody knows these"
    store.user, store.password = user, password
    store.s3().create_bucket(Bucket=BUCKET)
    store.restart()
    assert password not in store.log()
    assert [b["Name"] for b in store.s3().list_buckets()["Buckets"]] == [BUCKET]
    assert store.cli_json("admin", "drive", "list", "it")


def test_well_known_credentials_off_loopback_are_taken_with_a_warning(make_store):
    store = make_store(address="0.0.0.0", args=["--allow-folders"], env={"MINIO_ROOT_USER": ROOT, "MINIO_ROOT_PASSWORD": ROOT})
    store.start()
    assert "WELL-KNOWN ROOT CREDENTIALS" in store.log() and not SHOWN.search(store.log())
    store.s3().list_buckets()


def test_a_store_that_moves_off_loopback_needs_credentials(make_store):
    store = make_store().start()
    store.terminate()
    store.address, store.args = "0.0.0.0", ["--allow-folders"]
    store.spawn()
    assert store.exit_code() != 0
    assert "loopback defaults" in store.log() and "fix: set LAKEPORT_ROOT_USER" in store.log()


def test_where_recipients_are_sent(make_store):
    """To where they or their provider have come to, to what is set while it runs, or to what the environment says, which
    outweighs the setting."""
    store = make_store().start()
    store.s3().create_bucket(Bucket=BUCKET)
    write_deltalake(f"s3://{BUCKET}/t", pa.table({"n": [1]}), storage_options=store.storage_options())
    store.cli("table", "share", "create", "it/share", "s", f"t:delta:{BUCKET}:t")

    def sent_to():
        """The endpoint of a new profile, and that of a file's URL."""
        profile = store.cli_json("table", "share", "token", "create", "it/share")[0]["profile"]
        ask = urllib.request.Request(
            f"{store.endpoint}/_delta-sharing/v1/shares/share/schemas/s/tables/t/query", data=b"{}",
            headers={"Authorization": f"Bearer {profile['bearerToken']}", "Content-Type": "application/json"})
        lines = [json.loads(line) for line in urllib.request.urlopen(ask).read().splitlines()]
        [url] = [line["file"]["url"] for line in lines if "file" in line]
        return profile["endpoint"].removesuffix("/_delta-sharing/v1"), url[:url.index(f"/{BUCKET}/")]

    def wait_for_both(endpoint):
        # A node may answer by what it knew a second ago.
        wait_for(lambda: sent_to() == (endpoint, endpoint), f"recipients are sent to {endpoint}", 10)

    assert sent_to() == (store.endpoint,) * 2
    store.cli("admin", "config", "set", "it", "tls.endpoint_check", "off")
    store.cli("admin", "config", "set", "it", "delta_sharing.endpoint", "https://set.example.net")
    wait_for_both("https://set.example.net")
    store.env["MINIO_DELTA_SHARING_ENDPOINT"] = "https://given.example.net:9443/"
    store.restart()
    wait_for_both("https://given.example.net:9443")
    del store.env["MINIO_DELTA_SHARING_ENDPOINT"]
    store.restart()
    wait_for_both("https://set.example.net")
    store.cli("admin", "config", "reset", "it", "delta_sharing.endpoint")
    wait_for_both(store.endpoint)


def test_a_service_manager_is_told(make_store, tmp_path):
    """`Type=notify` of systemd: ready when the door answers, stopping when it no longer takes requests."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        manager.bind(str(tmp_path / "notify"))
        manager.settimeout(60)
        store = make_store(n_drives=1, env={"NOTIFY_SOCKET": str(tmp_path / "notify")})
        store.spawn()
        assert manager.recv(100) == b"READY=1"
        assert store.get("/_lakeport/health/ready")[0] == 200
        store.process.terminate()
        assert manager.recv(100) == b"STOPPING=1"
        assert store.exit_code(30) == 0


def test_an_open_upload_ends_with_the_right_to_it(make_store):
    """It became an object, however long ago the policy that had allowed it was taken away."""
    store = make_store().start()
    store.s3().create_bucket(Bucket=BUCKET)
    store.cli("admin", "user", "create", "it", "alice", "--policy", "readwrite")
    [key] = store.cli_json("admin", "key", "create", "it", "alice")
    alice = copy.copy(store)
    alice.user, alice.password = key["accessKey"], key["secretKey"]
    url = alice.s3(signature_version="s3v4").generate_presigned_url("put_object", Params={"Bucket": BUCKET, "Key": "late"})
    place, piece, n_pieces = urlsplit(url), b"x" * 10_000, 40
    client = http.client.HTTPConnection(place.netloc, timeout=30)
    client.putrequest("PUT", f"{place.path}?{place.query}")
    client.putheader("content-length", str(n_pieces * len(piece)))
    client.endheaders(piece)
    store.cli("admin", "user", "update", "it", "alice", "--policy", "readonly")
    for _ in range(n_pieces - 1):
        # A slow line: four seconds in all.
        time.sleep(0.1)
        client.send(piece)
    assert client.getresponse().status == 403
    with pytest.raises(ClientError, match="404"):
        store.s3().head_object(Bucket=BUCKET, Key="late")
