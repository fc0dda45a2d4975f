"""Admission control: a flood is refused cleanly, while other users, probes and leaders are not affected."""

import http.client
import itertools
import select
import threading
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from typing import Any
from urllib.parse import urlsplit

import pytest
from botocore.exceptions import ClientError
from harness.gauges import metric
from harness.store import wait_for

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
            while not is_over.is_set():
                connection.request("PUT", path, BODY)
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
