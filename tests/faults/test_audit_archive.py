"""Audit records outlive their node and their drive."""

import secrets
import shutil
import time
from datetime import UTC, datetime

import pytest
import requests
from botocore.exceptions import ClientError
from harness.gauges import metric
from harness.store import wait_for
from test_audit_faults import query, share

pytestmark = pytest.mark.release_only("waits a minute for the archive")


def search(store, *filters):
    """The IDs of the queries that are found, and the warnings."""
    lines = store.cli_json("admin", "audit", "search", "it", "--limit", "0", "--event", "query", *filters)
    return [line["id"] for line in lines if line["kind"] == "AuditRecord"], [line for line in lines if line["kind"] == "AuditWarning"]


def now():
    return datetime.fromtimestamp(time.time(), UTC).isoformat()


def wait_archived(nodes):
    def is_behind(node):
        return metric(node, "lakeport_audit_unarchived_records") > 0

    # The gauge lags, so it must first show a record that is later than all others.
    for node in nodes:
        wait_for(lambda node=node: node.get("/lake/denied")[0] == 403 and is_behind(node), "it has a new record")
    wait_for(lambda: not any(map(is_behind, nodes)), "all are archived", 180)


@pytest.mark.long(60)
def test_records_outlive_their_drive_and_their_node(make_cluster):
    nodes = make_cluster(n_nodes=4, n_drives=1).start().nodes
    first, second, _, last = nodes
    token, number = share(first), last.number()
    for node in (second, last):
        for _ in range(5):
            assert query(node, token).status_code == 200
    # Enough for an object with shards.
    with requests.Session() as session:
        for _ in range(200):
            assert session.get(f"{last.endpoint}/lake/{secrets.token_hex(200)}").status_code == 403
    ids, until = search(first)[0], now()
    assert len(ids) == 10
    wait_archived([second, last])
    assert [bucket["Name"] for bucket in first.s3().list_buckets()["Buckets"]] == ["lake"]
    assert first.cli_json("admin", "info", "it")[0]["counts"]["buckets"] == 1
    with pytest.raises(ClientError):
        first.s3().list_objects_v2(Bucket="_audit-log")

    second.kill()
    shutil.rmtree(second.drives[0] / "lakeport/audit")
    second.start()
    wait_for(lambda: search(first, "--until", until) == (ids, []), "the lost journal is found in the archive")

    last.kill()
    wait_for(lambda: search(first, "--until", until) == (ids, []), "the dead node's records are found")
    assert first.cli_json("share", "activity", "it/sales")[0]["queries"] == 10
    denied = first.cli_json("admin", "audit", "search", "it", "--limit", "0", "--event", "access", "--until", until)
    assert len(denied) == 200
    (warning,) = search(first, "--since", now())[1]
    assert (warning["cause"], warning["node"]) == ("unreachable", number)

    give_up = ["admin", "node", "lost", "it", str(number), "--yes", "--force"]
    wait_for(lambda: first.cli(*give_up, check=False).returncode == 0, "it is given up")
    wait_for(lambda: search(first, "--since", now()) == ([], []), "it adds no warning to later times")
    assert search(first)[0] == ids
