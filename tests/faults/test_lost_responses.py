"""A request that has reached a node gets a response, also when that node or its control leader stalls."""

import http.client
import json
import signal
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager

import pytest
import requests
from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from harness.store import ROOT, wait_for

pytestmark = pytest.mark.release_only("it waits for time-outs")

LIVE = "/_lakeport/health/live"
IDLE_S = 3
# The default read time-out of boto3.
CLIENT_TIMEOUT_S = 60
TABLES = "lake/namespaces/n/tables"


@contextmanager
def paused(*nodes):
    for node in nodes:
        node.process.send_signal(signal.SIGSTOP)
    try:
        yield
    finally:
        for node in nodes:
            node.process.send_signal(signal.SIGCONT)


def status_of(connection):
    try:
        with connection.getresponse() as response:
            response.read()
            return response.status
    except ConnectionError:
        return "closed"


@pytest.mark.parametrize("is_reused", [True, False])
def test_a_stalled_node_serves_requests_that_arrived_before_the_idle_timeout(make_store, is_reused):
    store = make_store(args=["--cpus", "1", "--header-timeout", f"{IDLE_S}s"]).start()
    with ExitStack() as stack:
        connections = [http.client.HTTPConnection("127.0.0.1", store.port, timeout=CLIENT_TIMEOUT_S) for _ in range(20)]
        for connection in connections:
            stack.enter_context(closing(connection)).connect()
            if is_reused:
                connection.request("GET", LIVE)
                assert status_of(connection) == 200
        assert store.is_ready()
        with paused(store):
            time.sleep(IDLE_S / 10)
            for connection in connections:
                connection.request("GET", LIVE)
            time.sleep(IDLE_S)
        assert [status_of(connection) for connection in connections] == [200] * len(connections)
        # Connections that stay idle are still closed.
        assert connections[0].sock.recv(1) == b""


def post(node, path, body):
    request = AWSRequest("POST", f"{node.endpoint}/_iceberg/v1/{path}", data=json.dumps(body).encode())
    S3SigV4Auth(Credentials(ROOT, ROOT), "s3", "us-east-1").add_auth(request)
    return requests.post(request.url, headers=dict(request.headers), data=request.data, timeout=CLIENT_TIMEOUT_S)


def test_commits_get_a_response_while_the_control_group_has_no_leader(make_cluster):
    """Commits that queue for one table must not time out one after the other: nothing was changed, and they are told so."""
    cluster = make_cluster(n_nodes=3, env={"LAKEPORT_INDEX_GROUPS": "1"}).start()
    node, others = cluster.nodes[0], cluster.nodes[1:]
    cluster.give_leadership(others[0])
    post(node, "warehouses", {"name": "lake"}).raise_for_status()
    post(node, "lake/namespaces", {"namespace": ["n"]}).raise_for_status()
    schema = {"type": "struct", "fields": [{"id": 1, "name": "value", "required": False, "type": "string"}]}
    for n in range(4):
        post(node, TABLES, {"name": f"t{n}", "schema": schema}).raise_for_status()
    committed = []

    def commit_until_failure(table):
        for n in range(10_000):
            update = {"action": "set-properties", "updates": {"n": f"{n}-{len(committed)}"}}
            if not (response := post(node, f"{TABLES}/t{table}", {"requirements": [], "updates": [update]})).ok:
                return response
            committed.append(table)

    writers = [1, 2, 3] + [0] * 16
    with ThreadPoolExecutor(len(writers)) as threads:
        failures = threads.map(commit_until_failure, writers)
        wait_for(lambda: len(committed) > 40, "the writers commit")
        with paused(*others):
            seen = sorted((round(response.elapsed.total_seconds(), 1), response.status_code) for response in failures)
    print("seconds and status:", seen)
    # For each table, one commit may have been proposed, and has an unknown outcome.
    unknown = [status for _, status in seen if status not in (429, 503)]
    assert set(unknown) <= {500} and len(unknown) <= len(set(writers)), seen
