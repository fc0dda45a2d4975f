"""Four nodes and their clients share a link of 16 Mbit/s. Transfers get slower, and nothing else happens."""

import ctypes
import os
import shutil
import socket
import subprocess
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any
from urllib.parse import urlsplit

import pytest
import requests
from harness.cluster import Cluster, Node
from harness.gauges import metric
from harness.store import wait_for

pytestmark = pytest.mark.release_only("throttled transfers take minutes")

NEW_NETWORK = 0x40000000
MIB = 1 << 20
DATA = os.urandom(4 * MIB)
KEYS = [str(n) for n in range(8)]


@pytest.fixture
def own_network() -> Iterator[None]:
    """Moves this thread, with the threads and processes that it starts, into a new network namespace."""
    kernel = ctypes.CDLL(None)
    with open("/proc/thread-self/ns/net") as original:
        if not shutil.which("tc") or kernel.unshare(NEW_NETWORK) != 0:
            pytest.skip("needs tc and a network namespace")
        try:
            subprocess.run("ip link set lo mtu 1500 up".split(), check=True)
            yield
        finally:
            assert kernel.setns(original.fileno(), NEW_NETWORK) == 0


@pytest.fixture
def nodes(own_network: None, make_cluster: Callable[..., Cluster]) -> list[Node]:
    nodes: list[Node] = make_cluster(n_drives=1, env={"LAKEPORT_INDEX_GROUPS": "1"}).start().nodes
    wait_for(lambda: nodes[0].health()["cluster_ok"], "the cluster takes writes")
    s3 = client(nodes[0])
    s3.create_bucket(Bucket="data")
    for key in KEYS:
        s3.put_object(Bucket="data", Key=key, Body=DATA)
    return nodes


def client(node: Node) -> Any:
    return node.s3(signature_version="s3v4", read_timeout=120, retries={"max_attempts": 8})


def throttle() -> None:
    subprocess.run("tc qdisc add dev lo root tbf rate 16mbit burst 64k latency 50ms".split(), check=True)


def bytes_on_link() -> int:
    statistics = subprocess.run("tc -s qdisc show dev lo".split(), check=True, capture_output=True, text=True).stdout
    return int(statistics.split("Sent ")[1].split()[0])


def urls(node: Node) -> list[str]:
    s3 = client(node)
    return [s3.generate_presigned_url("get_object", {"Bucket": "data", "Key": key}) for key in KEYS]


@pytest.mark.parametrize("n_down", [0, 1])
def test_downloads_finish_and_little_is_read_twice(nodes: list[Node], n_down: int) -> None:
    for node in nodes[len(nodes) - n_down:]:
        node.kill()
    client(nodes[0]).head_object(Bucket="data", Key="0")
    throttle()

    def is_whole(url: str, start: int) -> bool:
        response = requests.get(url, headers={"Range": f"bytes={start}-"} if start else {}, timeout=120)
        return response.content == DATA[start:]

    with ThreadPoolExecutor(len(KEYS)) as threads:
        assert all(threads.map(is_whole, urls(nodes[0]), [0, 70_001] * 4))
    # Each byte crosses the link at most once between nodes, and once to its client. Reconstruction may read one more cell.
    assert bytes_on_link() < (2.4 + n_down / 2) * len(KEYS) * len(DATA)


def test_uploads_and_copies_keep_all_their_shards(nodes: list[Node]) -> None:
    s3, sizes = client(nodes[0]), [len(DATA)] * 3 + [100_000] * 8
    degraded = metric(nodes[0], "lakeport_degraded_writes_total")
    throttle()
    with ThreadPoolExecutor(16) as threads:
        writes = [threads.submit(s3.put_object, Bucket="data", Key=f"new-{n}", Body=DATA[:size]) for n, size in enumerate(sizes)]
        # A part of an object can't share its shards, so it is read and written again.
        upload = s3.create_multipart_upload(Bucket="data", Key="copy")["UploadId"]
        writes.append(threads.submit(s3.upload_part_copy, Bucket="data", Key="copy", UploadId=upload, PartNumber=1,
                                     CopySource="data/0", CopySourceRange=f"bytes=1-{3 * MIB}"))
        assert not any(write.result()["ResponseMetadata"]["RetryAttempts"] for write in writes)
    assert metric(nodes[0], "lakeport_degraded_writes_total") == degraded
    assert s3.get_object(Bucket="data", Key="new-0")["Body"].read() == DATA


def test_nothing_is_read_for_clients_that_have_gone(nodes: list[Node]) -> None:
    node, links = nodes[0], urls(nodes[0])
    throttle()
    connections = []
    for url in map(urlsplit, links * 2):
        connections.append(socket.create_connection((node.address, node.port)))
        connections[-1].sendall(f"GET {url.path}?{url.query} HTTP/1.1\r\nHost: {url.netloc}\r\n\r\n".encode())
    wait_for(lambda: bytes_on_link() > 2 * MIB, "the downloads have begun")
    for connection in connections:
        connection.close()
    before = bytes_on_link()
    # This download would be queued behind the others.
    assert requests.get(links[0], timeout=120).content == DATA
    assert bytes_on_link() - before < 4 * len(DATA)
