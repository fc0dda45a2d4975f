"""Whatever one recipient holds open, another is served at once, without any limit being set."""

import json
import random
import socket
from contextlib import ExitStack
from urllib.parse import urlsplit

import pyarrow as pa
import pytest
import requests
from deltalake import write_deltalake
from harness.gauges import metric
from harness.recipient_tools import call, file_url
from harness.store import free_port, wait_for

MIB = 1 << 20
# With these, a node has 16 download slots and 32 MiB for bodies. One recipient gets three quarters of each.
SMALL_NODE = ["--memory", "1GiB", "--download-memory", "24MiB"]
SLOTS, OWN_SLOTS = 16, 12


@pytest.fixture
def crowd():
    with ExitStack() as stack:
        yield stack


def start(own_store, *args):
    public = f"127.0.0.1:{free_port()}"
    store = own_store(n_drives=1, args=["--public-address", public, *SMALL_NODE, *args])
    store.public = f"http://{public}"
    store.s3().create_bucket(Bucket="data")
    rows = pa.table({"value": [random.Random(1).randbytes(8 * MIB)]})
    write_deltalake("s3://data/t", rows, storage_options=store.storage_options())
    store.cli("share", "create", "it/sales", "s", "t:delta:data:t")
    return store


class Recipient:
    def __init__(self, store, base=None):
        created = store.cli_json("share", "token", "create", "it/sales")[0]
        self.token = created["profile"]["bearerToken"]
        self.endpoint = f"{base or store.public}/_delta-sharing/v1"
        self.query = f"{self.endpoint}/shares/sales/schemas/s/tables/t/query"
        self.file = file_url(self.endpoint, self.token, "sales")

    def is_served(self):
        """Queries and downloads, in less than the time for which a request waits in a queue."""
        url = file_url(self.endpoint, self.token, "sales")
        return requests.get(url, headers={"Range": "bytes=-4"}, timeout=15).content == b"PAR1"


def begin(crowd, url, method="GET", headers=None):
    """Sends the head of a request, and reads nothing."""
    url, client = urlsplit(url), crowd.enter_context(socket.socket())
    client.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 16384)
    client.settimeout(30)
    client.connect((url.hostname, url.port))
    lines = [f"{name}: {value}\r\n" for name, value in ({"Host": url.netloc} | (headers or {})).items()]
    client.sendall(f"{method} {url.path}?{url.query} HTTP/1.1\r\n{''.join(lines)}\r\n".encode())
    return client


def queue(store, name):
    """The units in use, and the requests that wait."""
    return tuple(metric(store, f'lakeport_queue_{gauge}{{queue="{name}"}}') for gauge in ("in_use", "waiting"))


def aborted(store, reason):
    return metric(store, f'lakeport_sharing_downloads_aborted_total{{reason="{reason}"}}')


@pytest.mark.parametrize("listener", [pytest.param("public", marks=pytest.mark.ci), "endpoint"])
def test_stalled_downloads_leave_room_for_another_recipient(own_store, crowd, listener):
    store = start(own_store)
    busy, other = (Recipient(store, getattr(store, listener)) for _ in range(2))
    for _ in range(40):
        begin(crowd, busy.file)
    wait_for(lambda: queue(store, "downloads") == (OWN_SLOTS, 40 - OWN_SLOTS), "the downloads have their share")
    assert other.is_served()
    assert aborted(store, "stalled") + aborted(store, "slow") == 0
    crowd.close()
    wait_for(lambda: queue(store, "downloads") == (0, 0), "all slots are free")


def test_stalled_downloads_of_many_recipients_are_aborted_for_a_newcomer(own_store, crowd):
    store = start(own_store)
    busy, other = [Recipient(store) for _ in range(5)], Recipient(store)
    for n, recipient in enumerate(busy):
        for _ in range(1 if n else OWN_SLOTS):
            begin(crowd, recipient.file)
        wait_for(lambda n=n: queue(store, "downloads") == (OWN_SLOTS + n, 0), "the downloads are open")
    assert other.is_served()
    assert aborted(store, "stalled") + aborted(store, "slow") == 1
    wait_for(lambda: queue(store, "downloads") == (SLOTS - 1, 0), "the others stay open")


def test_paced_downloads_leave_room_for_another_recipient(own_store, crowd):
    store = start(own_store)
    store.cli("admin", "config", "set", "it", "delta_sharing.limit.recipient.bytes", "10KB")
    busy, other = Recipient(store), Recipient(store)
    for _ in range(40):
        begin(crowd, busy.file)
    wait_for(lambda: queue(store, "downloads") == (OWN_SLOTS, 40 - OWN_SLOTS), "the downloads have their share")
    wait_for(lambda: metric(store, 'lakeport_sharing_delays_total{limit="bytes"}') > 0, "they are paced")
    assert other.is_served()
    assert aborted(store, "stalled") + aborted(store, "slow") == 0


def test_slow_query_bodies_stay_within_their_budget(own_store, crowd):
    store = start(own_store)
    busy, other = Recipient(store), Recipient(store)
    headers = {"Authorization": f"Bearer {busy.token}", "Content-Length": 4 * MIB}
    for _ in range(20):
        begin(crowd, busy.query, "POST", headers).sendall(b" " * 20_000)
    wait_for(lambda: queue(store, "request_body_bytes") == (24 * MIB, 14), "six bodies have memory")
    assert busy.is_served() and other.is_served()
    largest = json.dumps({}).ljust(4 * MIB)
    assert call(other.query, other.token, "POST", data=largest).status_code == 200
    assert call(other.query, other.token, "POST", data=iter([largest.encode()])).status_code == 200
    assert call(other.query, other.token, "POST", data=largest + " ").status_code == 413
    crowd.close()
    wait_for(lambda: queue(store, "request_body_bytes") == (0, 0), "all memory is free")


def test_one_recipient_does_not_get_all_connections(own_store, crowd):
    store = start(own_store, "--public-max-connections", "40")
    busy, other = Recipient(store), Recipient(store)
    wait_for(lambda: queue(store, "recipient_connections") == (0, 0), "earlier connections have closed")
    for _ in range(30):
        begin(crowd, busy.file)
    wait_for(lambda: queue(store, "recipient_connections") == (30, 0), "the connections are counted")
    for _ in range(15):
        response = begin(crowd, busy.file).makefile("rb").read()
        assert response.startswith(b"HTTP/1.1 429") and b"too many connections" in response
    assert other.is_served()
