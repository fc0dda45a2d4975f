"""Slow and stalled clients don't make others fail; time-outs; budgets; process metrics; expiry of uploads."""

import contextlib
import hashlib
import http.client
import io
import json
import os
import random
import resource
import socket
import time
import uuid
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from urllib.parse import urlsplit

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import requests
from botocore.exceptions import ClientError
from harness import processes
from harness.selection import LONG
from harness.store import ROOT, Store, wait_for, wipe
from pyiceberg.catalog import load_catalog
from pyiceberg.manifest import DataFile, DataFileContent, FileFormat
from pyiceberg.typedef import Record

KIB, MIB = 1 << 10, 1 << 20
BUCKET = "limits"


@pytest.fixture
def sockets():
    """Closes what is put on it, and allows for thousands."""
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if hard < 4096:
        pytest.skip("needs a hard limit of 4,096 open files")
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    with contextlib.ExitStack() as stack:
        yield stack


def with_bucket(store):
    s3 = store.start().s3(signature_version="s3v4")
    s3.create_bucket(Bucket=BUCKET)
    return s3


def presigned(s3, operation, key):
    return s3.generate_presigned_url(operation, {"Bucket": BUCKET, "Key": key})


def begin(method, url, headers=None, sent=b""):
    """A client with a small receive buffer that has sent this much of a request."""
    url = urlsplit(url)
    client = socket.socket()
    client.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 16 * KIB)
    client.settimeout(120)
    client.connect((url.hostname, url.port))
    head = "".join(f"{name}: {value}\r\n" for name, value in ({"Host": url.netloc} | (headers or {})).items())
    target = f"{url.path}?{url.query}".rstrip("?")
    client.sendall(f"{method} {target} HTTP/1.1\r\n{head}\r\n".encode() + sent)
    return client


def response(client):
    answer = http.client.HTTPResponse(client)
    answer.begin()
    return answer


def metric(store, name):
    lines = requests.get(f"{store.endpoint}/_lakeport/metrics", timeout=60).text.splitlines()
    return sum(float(line.split()[-1]) for line in lines if line.startswith((f"{name} ", f"{name}{{")))


def heap_bytes(store):
    return processes.memory_bytes(store.process.pid, "RssAnon")


# Both are most of a stripe at 8+4. The second needs 8 GB on the drives, which is too much for the rotation.
@pytest.mark.parametrize(("size", "sent"), [(512 * KIB, 500 * KIB), *([(8 * MIB + 1, 7 * MIB + 900 * KIB)] if LONG else [])])
def test_a_thousand_slow_uploads_leave_room_for_another(make_store, sockets, size, sent):
    store = make_store(n_drives=12, args=["--upload-memory", "64MiB", "--body-timeout", "10m"])
    s3 = with_bucket(store)
    body, before = random.Random(1).randbytes(size), heap_bytes(store)
    urls = [presigned(s3, "put_object", f"slow/{n}") for n in range(1000)]
    slow, waiting = [], 'lakeport_admission_requests{class="upload",state="client"}'
    # In waves, because so many bytes at once are an overload for slow drives.
    for wave in range(0, 1000, 50):
        slow += [sockets.enter_context(begin("PUT", url, {"Content-Length": size}, body[:sent])) for url in urls[wave:wave + 50]]
        wait_for(lambda n=wave + 50: metric(store, waiting) == n, "stalled uploads hold no slot")
    wait_for(lambda: metric(store, "lakeport_object_spooled_bytes_total") > 1000 * (sent - 32 * KIB) - 32 * MIB, "they are received", 240)
    other = random.Random(2).randbytes(20 * MIB)
    s3.put_object(Bucket=BUCKET, Key="other", Body=other)
    assert s3.get_object(Bucket=BUCKET, Key="other")["Body"].read() == other
    wait_for(lambda: heap_bytes(store) - before < 64 * MIB + 1000 * 300 * KIB, "memory is within the budget and the connections' share")

    finished = slow[::10]
    for client in finished:
        client.sendall(body[sent:])
    etag = f'"{hashlib.md5(body).hexdigest()}"'
    results = {(answer.status, answer.getheader("ETag"), answer.read()) for answer in map(response, finished)}
    assert results == {(200, etag, b"")}, store.log()[-3000:]
    for n in range(0, 1000, 100):
        assert s3.get_object(Bucket=BUCKET, Key=f"slow/{n}")["Body"].read() == body
    sockets.close()
    wait_for(lambda: metric(store, "process_open_fds") < 900, "sockets and spool files are closed")


def test_a_thousand_slow_downloads_leave_room_for_another(make_store, sockets):
    store = make_store(args=["--download-memory", "512MiB"])
    s3 = with_bucket(store)
    body = random.Random(1).randbytes(16 * MIB)
    s3.put_object(Bucket=BUCKET, Key="large", Body=body)
    url, before = presigned(s3, "get_object", "large"), heap_bytes(store)
    slow = [response(sockets.enter_context(begin("GET", url))) for _ in range(1000)]
    assert {answer.status for answer in slow} == {200}
    assert s3.get_object(Bucket=BUCKET, Key="large")["Body"].read() == body
    assert s3.get_object(Bucket=BUCKET, Key="large", Range="bytes=70001-3000000")["Body"].read() == body[70_001:3_000_001]
    wait_for(lambda: heap_bytes(store) - before < 512 * MIB + 1000 * 100 * KIB, "memory is within the budget")
    assert slow[0].read() == body and slow[-1].read() == body
    for answer in slow:
        answer.close()


N_FILES = 12_000


def delta_log(s3, table, version, n_files):
    """Writes a commit that adds so many files, which don't exist."""
    schema = {"type": "struct", "fields": [{"name": "id", "type": "long", "nullable": True, "metadata": {}}]}
    metadata = {"id": table, "format": {"provider": "parquet", "options": {}}, "schemaString": json.dumps(schema),
                "partitionColumns": [], "configuration": {"delta.enableChangeDataFeed": "true"}}
    actions = [{"protocol": {"minReaderVersion": 1, "minWriterVersion": 4}}, {"metaData": metadata}] if version == 0 else []
    file = {"partitionValues": {}, "size": 1000, "modificationTime": 1, "dataChange": True}
    # Named as engines name them. Each name without a UUID costs a metadata lookup in every request for changes.
    actions += [{"add": file | {"path": f"part-{uuid.uuid4()}.parquet"}} for _ in range(n_files)]
    s3.put_object(Bucket=BUCKET, Key=f"{table}/_delta_log/{version:020}.json", Body="\n".join(map(json.dumps, actions)))


def share_iceberg_table(store, s3):
    """Its files must exist, because their footers are read."""
    store.cli("table", "warehouse", "create", "it/lake")
    catalog = load_catalog("lake", type="rest", uri=f"{store.endpoint}/_iceberg", warehouse="lake", credential=f"{ROOT}:{ROOT}")
    catalog.create_namespace("n")
    schema = pa.schema([pa.field("id", pa.int64(), metadata={"PARQUET:field_id": "1"})])
    table, parquet = catalog.create_table("n.t", schema), io.BytesIO()
    store.cli("table", "share", "update", "it/share", "--add", "s:iceberg:uniform:lake:n:t", "--history", "on")
    pq.write_table(pa.table({"id": [1]}, schema), parquet)
    bucket, folder = table.location().removeprefix("s3://").split("/", 1)
    keys = [f"{folder}/data/{n}.parquet" for n in range(N_FILES)]
    with ThreadPoolExecutor(8) as pool:
        list(pool.map(lambda key: s3.put_object(Bucket=bucket, Key=key, Body=parquet.getvalue()), keys))
    with table.transaction() as transaction, transaction.update_snapshot().fast_append() as append:
        for key in keys:
            file = DataFile.from_args(content=DataFileContent.DATA, file_path=f"s3://{bucket}/{key}", file_format=FileFormat.PARQUET,
                                      partition=Record(), record_count=1, file_size_in_bytes=parquet.tell())
            file.spec_id = 0
            append.append_data_file(file)


@pytest.fixture(scope="module")
def recipients(tmp_path_factory):
    """A store with a share of a large and a small Delta table, and the headers of 201 recipients."""
    store = Store(tmp_path_factory.mktemp("recipients"), args=["--query-threads", "16"])
    try:
        s3 = with_bucket(store)
        delta_log(s3, "large", 0, 0)
        delta_log(s3, "small", 0, 1)
        store.cli("table", "share", "create", "it/share", "s", f"large:delta:{BUCKET}:large", "--history", "on")
        store.cli("table", "share", "update", "it/share", "--add", f"s:small:delta:{BUCKET}:small")
        delta_log(s3, "large", 1, N_FILES)
        # Sharing a table has indexed it, and an indexed table needs no scan.
        store.restart()
        with ThreadPoolExecutor(4) as pool:
            tokens = list(pool.map(lambda _: store.cli_json("table", "share", "token", "create", "it/share")[0], range(201)))
        tables = f"{tokens[0]['profile']['endpoint'].rstrip('/')}/shares/share/schemas/s/tables"
        yield store, s3, tables, [{"Authorization": f"Bearer {token['profile']['bearerToken']}"} for token in tokens]
    finally:
        store.close()


def file_ids(lines):
    actions = (json.loads(line) for line in lines.splitlines())
    return [action[kind]["id"] for action in actions for kind in ("file", "add") if kind in action]


@pytest.mark.parametrize("kind", ["delta", "indexed", "changes", pytest.param("iceberg", marks=pytest.mark.long(145))])
def test_two_hundred_stalled_recipients_leave_room_for_another(recipients, sockets, kind):
    store, s3, tables, (other, *stalling) = recipients
    method, url, body = "POST", f"{tables}/large/query", b"{}"
    if kind == "changes":
        method, url, body = "GET", f"{tables}/large/changes?startingVersion=0", b""
    elif kind == "iceberg":
        share_iceberg_table(store, s3)
        url = f"{tables}/iceberg/query"
    elif kind == "indexed":
        requests.post(url, body, headers=other, timeout=120).raise_for_status()
    suspended, before = metric(store, "lakeport_sharing_scans_suspended_total"), heap_bytes(store)
    stalled = []
    for wave in range(0, 200, 20):
        clients = [begin(method, url, headers | {"Content-Length": len(body)}, body) for headers in stalling[wave:wave + 20]]
        stalled += [sockets.enter_context(response(sockets.enter_context(client))) for client in clients]
    assert {answer.status for answer in stalled} == {200}

    # Reading a new commit of the small table needs a thread.
    version = int(requests.get(f"{tables}/small/version", headers=other, timeout=60).headers["Delta-Table-Version"]) + 1
    delta_log(s3, "small", version, 1)
    assert len(file_ids(requests.post(f"{tables}/small/query", json={}, headers=other, timeout=60).text)) == version + 1
    n_scans = 0 if kind == "indexed" else 200
    wait_for(lambda: metric(store, "lakeport_sharing_scans_suspended_total") >= suspended + n_scans, "no stalled response has a thread")
    wait_for(lambda: heap_bytes(store) - before < 200 * 3 * MIB, "they hold little memory")

    expected = file_ids(requests.request(method, url, data=body, headers=other, timeout=120).text)
    assert len(set(expected)) == N_FILES
    assert file_ids(stalled[0].read()) == expected and file_ids(stalled[-1].read()) == expected


def test_idle_clients_time_out_and_slow_ones_do_not(make_store, sockets):
    store = make_store(args=["--header-timeout", "2s", "--body-timeout", "2s", "--response-timeout", "2s"])
    s3 = with_bucket(store)
    body = random.Random(1).randbytes(24 * MIB)
    s3.put_object(Bucket=BUCKET, Key="large", Body=body)
    no_headers = sockets.enter_context(socket.create_connection(("127.0.0.1", store.port), timeout=60))
    no_headers.sendall(b"GET / HTTP/1.1\r\n")
    tagging = s3.generate_presigned_url("delete_bucket_tagging", {"Bucket": BUCKET}, HttpMethod="PUT")
    no_body = [begin("PUT", url, {"Content-Length": MIB}, bytes(100 * KIB)) for url in (presigned(s3, "put_object", "idle"), tagging)]
    not_reading = response(sockets.enter_context(begin("GET", presigned(s3, "get_object", "large"))))

    upload = sockets.enter_context(begin("PUT", presigned(s3, "put_object", "slow"), {"Content-Length": 12 * 10_000}))
    download = response(sockets.enter_context(begin("GET", presigned(s3, "get_object", "large"))))
    for _ in range(12):
        # The pace of these two clients: longer than the time-outs in all.
        time.sleep(0.25)
        upload.sendall(bytes(10_000))
        assert len(download.read(MIB)) == MIB
    assert response(upload).status == 200
    assert download.read() == body[12 * MIB:]

    assert no_headers.recv(1000) == b""
    for client in no_body:
        answer = response(sockets.enter_context(client))
        assert answer.status == 400 and b"<Code>RequestTimeout</Code>" in answer.read()
    assert [item["Key"] for item in s3.list_objects_v2(Bucket=BUCKET)["Contents"]] == ["large", "slow"]
    wait_for(lambda: metric(store, "lakeport_http_timeouts_total") > 0, "the stalled download is closed")
    with pytest.raises((http.client.IncompleteRead, ConnectionError)):
        not_reading.read()


@pytest.mark.ci
def test_budgets_follow_the_memory_and_the_process_is_measured(make_store):
    store = make_store(args=["--table-cache", "100MiB"], env={"LAKEPORT_MEMORY": "2GiB"}).start()
    for name, size in {"memory": 2048, "upload_memory": 256, "metadata_cache": 256, "table_cache": 100}.items():
        assert metric(store, f'lakeport_memory_budget_bytes{{budget="{name}"}}') == size * MIB
    pid = store.process.pid
    assert metric(store, "process_max_fds") == resource.prlimit(pid, resource.RLIMIT_NOFILE)[0]
    assert metric(store, "process_open_fds") == pytest.approx(len(os.listdir(f"/proc/{pid}/fd")), abs=10)
    resident = int(Path(f"/proc/{pid}/statm").read_text().split()[1]) * resource.getpagesize()
    assert metric(store, "process_resident_memory_bytes") == pytest.approx(resident, rel=0.3)
    assert 0 < metric(store, "process_cpu_seconds_total") < 100
    assert metric(store, "process_start_time_seconds") == pytest.approx(time.time(), abs=300)


@pytest.mark.long(255)
def test_memory_stays_flat_without_scrapes(make_store):
    """Unless they are folded into their histograms, the samples of 100,000 GETs take about 12 MB."""
    # The allocator's caches for a hundred threads fill slowly, by about as much. The idle store shows what grows with time alone.
    store, idle = (make_store(env={"MALLOC_CONF": "tcache:false"}) for _ in range(2))
    with_bucket(idle)
    s3 = with_bucket(store)
    s3.put_object(Bucket=BUCKET, Key="k", Body=bytes(20_000))
    url = urlsplit(presigned(s3, "get_object", "k"))

    def get(times):
        with contextlib.closing(http.client.HTTPConnection(url.netloc)) as client:
            for _ in range(times):
                client.request("GET", f"{url.path}?{url.query}")
                assert len(client.getresponse().read()) == 20_000

    get(20_000)
    before = heap_bytes(store) - heap_bytes(idle)
    get(100_000)
    wait_for(lambda: heap_bytes(store) - heap_bytes(idle) - before < 4 * MIB, "memory is as before", 20)


def abort_rule(**more):
    return {"Status": "Enabled", "Filter": {"Prefix": "tmp/"}, "AbortIncompleteMultipartUpload": {"DaysAfterInitiation": 1}} | more


def test_an_invalid_lifecycle_configuration_changes_nothing(make_store):
    s3 = with_bucket(make_store())

    def put(*rules):
        s3.put_bucket_lifecycle_configuration(Bucket=BUCKET, LifecycleConfiguration={"Rules": list(rules)})

    rules = [abort_rule(ID="stale"), abort_rule(ID="all <&>", Status="Disabled", Filter={"Prefix": ""})]
    put(*rules)
    for code, refused in [
        ("NotImplemented", [abort_rule(Transitions=[{"Days": 1, "StorageClass": "GLACIER"}])]),
        ("InvalidRequest", [abort_rule(Filter={"Tag": {"Key": "k", "Value": "v"}})]),
        ("InvalidArgument", [abort_rule(AbortIncompleteMultipartUpload={"DaysAfterInitiation": 0})]),
        ("InvalidArgument", [abort_rule(ID="twice"), abort_rule(ID="twice")]),
        ("InvalidRequest", [{"Status": "Enabled", "Filter": {}}]),
        ("MalformedXML", [abort_rule(Status="on")]),
    ]:
        with pytest.raises(ClientError, match=code):
            put(*refused)
    assert s3.get_bucket_lifecycle_configuration(Bucket=BUCKET)["Rules"] == rules
    s3.delete_bucket_lifecycle(Bucket=BUCKET)
    with pytest.raises(ClientError, match="NoSuchLifecycleConfiguration"):
        s3.get_bucket_lifecycle_configuration(Bucket=BUCKET)


@pytest.mark.long(120)
def test_abandoned_uploads_expire(make_store):
    store = make_store()
    s3 = with_bucket(store)
    upload = s3.create_multipart_upload(Bucket=BUCKET, Key="k")["UploadId"]
    s3.upload_part(Bucket=BUCKET, Key="k", UploadId=upload, PartNumber=1, Body=bytes(MIB))
    store.cli("admin", "config", "set", "it", "multipart.expiry", "1m", "--yes")
    wait_for(lambda: metric(store, "lakeport_multipart_uploads_expired_total") == 1, "the upload expires", 180)
    assert "Uploads" not in s3.list_multipart_uploads(Bucket=BUCKET)


def test_objects_written_and_read_with_little_memory_survive_lost_drives(make_store):
    store = make_store(n_drives=12, args=["--upload-memory", "16MiB", "--download-memory", "16MiB"])
    s3 = with_bucket(store)
    bodies = {str(size): random.Random(size).randbytes(size) for size in (20_001, MIB + 1, 8 * MIB, 16 * MIB + 1, 19 * MIB + 70_001)}
    with ThreadPoolExecutor(len(bodies)) as pool:
        list(pool.map(lambda key: s3.put_object(Bucket=BUCKET, Key=key, Body=bodies[key]), bodies))
    assert metric(store, "lakeport_object_spooled_bytes_total") > 32 * MIB
    assert store.terminate() == 0
    for drive in store.drives[-4:]:
        wipe(drive, "content")
    store.start()
    for key, body in bodies.items():
        assert s3.get_object(Bucket=BUCKET, Key=key)["Body"].read() == body, key
