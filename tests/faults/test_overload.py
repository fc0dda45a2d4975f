"""Admission control: a flood is refused cleanly, while other users, probes and leaders are not affected."""

import http.client
import itertools
import json
import random
import select
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import delta_sharing
import pyarrow as pa
import pytest
import requests
from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from botocore.exceptions import ClientError
from deltalake import write_deltalake
from harness.gauges import metric
from harness.store import ROOT, wait_for
from harness.volumes import volumes

pytestmark = pytest.mark.release_only("floods four nodes with hundreds of connections")

BUCKET = "flood"
BODY = bytes(100_000)


def target(s3: Any, key: str) -> str:
    url = urlsplit(s3.generate_presigned_url("put_object", {"Bucket": BUCKET, "Key": key}))
    return f"{url.path}?{url.query}"


def connect(node: Any) -> closing[http.client.HTTPConnection]:
    return closing(http.client.HTTPConnection("127.0.0.1", node.port, timeout=120))


def read_status(connection: http.client.HTTPConnection) -> int:
    """Any 503 must be a refusal by admission control."""
    response = connection.getresponse()
    text = response.read()
    if response.status == 503:
        assert b"<Code>SlowDown</Code>" in text and b"overloaded" in text, text
        assert response.getheader("Retry-After") == "1"
    return response.status


@contextmanager
def flood(nodes: list[Any], n_connections: int, credentials: tuple[str, str] | None = None) -> Iterator[list[int]]:
    """Uploads on many connections while the block runs, and collects the statuses. A lost response fails the test."""
    is_over = threading.Event()
    statuses: list[int] = []
    clients = itertools.cycle([(node, node.s3(credentials, signature_version="s3v4")) for node in nodes])
    targets = [(node, target(s3, f"flood/{n}")) for n, (node, s3) in enumerate(itertools.islice(clients, n_connections))]

    def upload(node: Any, path: str) -> None:
        with connect(node) as connection:
            status, sent_at = None, time.monotonic()
            while not is_over.is_set():
                began_at = time.monotonic()
                try:
                    connection.request("PUT", path, BODY)
                except OSError as error:
                    # The server rightly disconnects a client that pauses for 30 s between requests, or for 10 s in a refused body.
                    raise AssertionError(f"sending failed after {time.monotonic() - began_at:.1f} s; the previous request "
                                         f"was sent {began_at - sent_at:.1f} s before, and got {status}") from error
                sent_at = time.monotonic()
                statuses.append(status := read_status(connection))
                if status != 200:
                    is_over.wait(1)

    with ThreadPoolExecutor(n_connections) as pool:
        uploads = [pool.submit(upload, *pair) for pair in targets]
        try:
            yield statuses
        finally:
            is_over.set()
    for done in uploads:
        done.result()


def test_a_burst_of_600_connections_costs_no_probe_leader_or_response(make_cluster: Callable[..., Any]) -> None:
    nodes = make_cluster(n_nodes=4, n_drives=4).start().nodes
    nodes[0].s3().create_bucket(Bucket=BUCKET)

    def elections() -> int:
        """Without the planned ones, by which a new cluster spreads its leaders."""
        logs = "".join(node.log() for node in nodes)
        return logs.count("elected leader") - logs.count("leadership transfer finished")

    wait_for(lambda: all(node.get("/_lakeport/health/cluster?maintenance=true")[0] == 200 for node in nodes), "the cluster has settled")
    before = elections()
    with flood(nodes, 600) as statuses:

        def has_served_enough() -> bool:
            for node in nodes:
                status, report = node.get("/_lakeport/health/ready")
                assert status == 200, report
            return statuses.count(200) >= 1200

        wait_for(has_served_enough, "the uploads make progress", 240)
    assert set(statuses) <= {200, 503}, Counter(statuses)
    assert sum(metric(node, "lakeport_admission_refused_total") for node in nodes) == statuses.count(503)
    wait_for(lambda: elections() <= before, "no leader was lost", 10)


def test_a_flooding_user_is_refused_while_another_is_served(make_cluster: Callable[..., Any]) -> None:
    node = make_cluster(n_nodes=4, n_drives=4).start().nodes[0]
    other = node.s3()
    other.create_bucket(Bucket=BUCKET)
    node.cli("admin", "user", "create", "it", "flooder", "--policy", "readwrite")
    [key] = node.cli_json("admin", "key", "create", "it", "flooder")
    credentials = key["accessKey"], key["secretKey"]
    flooder, names = node.s3(credentials, signature_version="s3v4"), (f"probe/{n}" for n in itertools.count())
    refused = []

    def is_refused_after_sending() -> bool:
        # More than a closing connection discards.
        size = 80 << 20
        with connect(node) as connection:
            connection.request("PUT", target(flooder, name := next(names)), headers={"Content-Length": str(size)})
            # Without an early response it was admitted, and is abandoned.
            if select.select([connection.sock], [], [], 3)[0]:
                connection.send(bytes(size))
                assert read_status(connection) == 503
                refused.append(name)
        return name in refused

    def is_refused_before_sending() -> bool:
        try:
            # boto3 sends `Expect: 100-continue`.
            flooder.put_object(Bucket=BUCKET, Key=(name := next(names)), Body=BODY)
        except ClientError as error:
            assert error.response["Error"]["Code"] == "SlowDown"
            refused.append(name)
        return name in refused

    with flood([node], 900, credentials) as statuses:
        wait_for(lambda: 503 in statuses, "the flood is refused")
        wait_for(is_refused_after_sending, "a large upload is refused", 240)
        wait_for(is_refused_before_sending, "an upload that waits for 100 Continue is refused", 120)
        for n in range(5):
            other.put_object(Bucket=BUCKET, Key=f"other/{n}", Body=BODY)
            assert other.get_object(Bucket=BUCKET, Key=f"other/{n}")["Body"].read() == BODY
    assert set(statuses) == {200, 503}, Counter(statuses)
    assert not {item["Key"] for item in other.list_objects_v2(Bucket=BUCKET, Prefix="probe/").get("Contents", [])} & set(refused)
    wait_for(lambda: metric(node, "lakeport_admission_requests") == 0, "every slot is free")
    node.cli("admin", "config", "set", "it", "admission.max_delay", "off")
    wait_for(lambda: metric(node, "lakeport_admission_limit") == 0, "admission control is off")


def test_a_flood_onto_stalled_drives_is_refused_before_it_misses_their_deadline(make_store: Callable[..., Any], tmp_path: Path) -> None:
    store = make_store(args=["--cpus", "2", "--meta-dir", str(tmp_path / "metadata")])
    with volumes(tmp_path, on_disk=True) as disks:
        disks.give_to([store], 512)
        s3 = store.start().s3(signature_version="s3v4")
        s3.create_bucket(Bucket=BUCKET)
        for drive in store.drives:
            disks.freeze(drive)
        with flood([store], 150) as statuses, ExitStack() as open_connections:

            def is_refused() -> bool:
                connection = open_connections.enter_context(connect(store))
                connection.request("PUT", target(s3, "late"), BODY)
                return bool(select.select([connection.sock], [], [], 0.25)[0]) and read_status(connection) == 503

            try:
                wait_for(is_refused, "a new upload is refused")
                assert metric(store, 'lakeport_admission_requests{class="upload",state="long"}') == 0
            finally:
                disks.thaw()
            wait_for(lambda: statuses.count(200) >= 150, "the queued uploads succeed")
        store.close()


def test_queued_documents_are_bounded_by_memory(make_store: Callable[..., Any], tmp_path: Path) -> None:
    store = make_store(args=["--cpus", "2", "--memory", "2GiB", "--meta-dir", str(tmp_path / "metadata")])
    document = b"<Tagging><TagSet></TagSet></Tagging>".ljust(6 << 20)
    with volumes(tmp_path, on_disk=True) as disks, ThreadPoolExecutor(5) as pool:
        disks.give_to([store], 512)
        s3 = store.start().s3(signature_version="s3v4")
        s3.create_bucket(Bucket=BUCKET)
        s3.put_object(Bucket=BUCKET, Key="tagged", Body=b"")
        request = AWSRequest("PUT", f"{store.endpoint}/{BUCKET}/tagged?tagging", data=document)
        S3SigV4Auth(Credentials(ROOT, ROOT), "s3", "us-east-1").add_auth(request)
        for drive in store.drives:
            disks.freeze(drive)
        with flood([store], 80):
            try:
                wait_for(lambda: metric(store, 'lakeport_admission_requests{class="upload",state="queued"}') > 30, "uploads are queued")
                puts = [pool.submit(requests.put, request.url, document, headers=dict(request.headers), timeout=120) for _ in range(5)]
                refused = 'lakeport_admission_refused_total{class="upload",reason="queue_full"}'
                wait_for(lambda: metric(store, refused) == 2, "two don't fit", 10)
            finally:
                disks.thaw()
        assert Counter(put.result().status_code for put in puts) == {200: 3, 503: 2}
        store.close()


def test_the_python_client_reads_a_table_while_its_recipient_floods_the_node(make_cluster: Callable[..., Any], tmp_path: Path) -> None:
    node = make_cluster(n_nodes=4, n_drives=4, env={"LAKEPORT_BLOCK_CACHE": "off"}).start().nodes[0]
    node.s3().create_bucket(Bucket=BUCKET)
    values = [random.Random(n).randbytes(1000) for n in range(1000)]
    write_deltalake(f"s3://{BUCKET}/t", pa.table({"value": values}), storage_options=node.storage_options())
    node.cli("table", "share", "create", "it/share", "s", f"t:delta:{BUCKET}:t")
    profile = node.cli_json("table", "share", "token", "create", "it/share")[0]["profile"]
    (tmp_path / "profile").write_text(json.dumps(profile))
    listing = requests.post(f"{profile['endpoint'].rstrip('/')}/shares/share/schemas/s/tables/t/query", json={},
                            headers={"Authorization": f"Bearer {profile['bearerToken']}"}, timeout=60)
    [url] = [urlsplit(line["file"]["url"]) for line in map(json.loads, listing.text.splitlines()) if "file" in line]
    is_over = threading.Event()
    statuses: list[int] = []

    def download() -> None:
        with closing(http.client.HTTPConnection(url.netloc, timeout=120)) as connection:
            while not is_over.is_set():
                connection.request("GET", f"{url.path}?{url.query}")
                statuses.append(read_status(connection))

    with ThreadPoolExecutor(400) as pool:
        downloads = [pool.submit(download) for _ in range(400)]
        try:
            wait_for(lambda: len(statuses) >= 1200, "the flood has lasted for three rounds", 240)
            for is_delta in (False, True):
                assert list(delta_sharing.load_as_pandas(f"{tmp_path}/profile#share.s.t", use_delta_format=is_delta)["value"]) == values
        finally:
            is_over.set()
    for done in downloads:
        done.result()
    assert set(statuses) == {200}, Counter(statuses)
