"""The audit log on a cluster, and when nodes crash and drives fill up or hang."""

import json
import signal
import threading
from concurrent.futures import ThreadPoolExecutor

import pyarrow as pa
import pytest
import requests
from deltalake import write_deltalake
from harness.gauges import metric
from harness.store import wait_for
from harness.volumes import volumes
from model.server import RootClient
from pyiceberg.catalog import load_catalog

pytestmark = pytest.mark.release_only("clients/operations/test_audit.py covers the feature")


def records(store, *filters):
    lines = store.cli_json("admin", "audit", "search", "it", "--limit", "0", *filters)
    return [line for line in lines if line["kind"] == "AuditRecord"]


def sinks(store, name):
    nodes = store.cli_json("admin", "audit", "status", "it")[0]["nodes"]
    return [sink for node in nodes for sink in node["sinks"] if sink["name"] == name]


def catalog_of(store):
    return load_catalog("system", type="rest", uri=f"{store.endpoint}/_iceberg", warehouse="system", credential="minioadmin:minioadmin")


def share(store):
    """Shares a table, and returns a token."""
    store.s3().create_bucket(Bucket="lake")
    write_deltalake("s3://lake/t", pa.table({"id": [1]}), storage_options=store.storage_options())
    store.cli("table", "share", "create", "it/sales", "s", "t:delta:lake:t")
    return store.cli_json("table", "share", "token", "create", "it/sales")[0]


def query(store, token):
    url = f"{store.endpoint}/_delta-sharing/v1/shares/sales/schemas/s/tables/t/query"
    return requests.post(url, json={}, headers={"Authorization": f"Bearer {token['token']}"}, timeout=60)


def read(store, token):
    return len(requests.get(json.loads(query(store, token).text.splitlines()[2])["file"]["url"], timeout=60).content)


@pytest.mark.long(30)
def test_activity_of_all_nodes(make_cluster):
    nodes = make_cluster(n_nodes=3).start().nodes
    token = share(nodes[0])
    nodes[0].cli("admin", "config", "set", "it", "audit.table_interval", "1s")
    nodes[0].cli("admin", "config", "set", "it", "audit.table", "system/access/audit")
    sent = sum(read(node, token) for node in nodes for _ in range(170))
    for node in nodes[:2]:
        (row,) = node.cli_json("share", "activity", "it/sales")
        assert (row["queries"], row["reads"], row["bytes"]) == (510, 510, sent)
    # More than one page.
    found = records(nodes[1], "--event", "query,read")
    assert len({record["id"] for record in found}) == len(found) == 1_020 and len({record["node"] for record in found}) == 3
    assert [record["time"] for record in found] == sorted((record["time"] for record in found), reverse=True)

    nodes[2].kill()
    row, warning = nodes[0].cli_json("share", "activity", "it/sales")
    # The archive may have its records by now.
    assert 340 <= row["reads"] <= 510 and warning["cause"] == "unreachable" and "could not be asked" in warning["message"]
    nodes[2].start()
    wait_for(lambda: [sink["pending"] for sink in sinks(nodes[0], "table")] == [0, 0, 0], "the table has all records", 120)
    catalog = catalog_of(nodes[0])
    ids = catalog.load_table("access.audit").scan(row_filter="event in ('query', 'read')").to_arrow()["id"].to_pylist()
    assert sorted(ids) == sorted(record["id"] for record in found)


@pytest.mark.long(10)
def test_a_change_that_a_crash_interrupts_has_an_unknown_outcome(make_cluster):
    first, *others = make_cluster(n_nodes=3).start().nodes
    first.cli("admin", "user", "create", "it", "alice")
    # Without a majority the change is proposed, and neither fails nor succeeds. The root needs no majority to authenticate.
    for node in others:
        node.process.send_signal(signal.SIGSTOP)
    with ThreadPoolExecutor() as pool:
        # The CLI would first wait for a plan of the change.
        pool.submit(RootClient(first).admin, "PUT", "/config/rebalance", {"value": "off"})
        intents = "d*/lakeport/audit/intent-*"
        wait_for(lambda: any(b"rebalance=off" in path.read_bytes() for path in first.home.glob(intents)), "the intent is stored")
        first.kill()
    for node in others:
        node.process.send_signal(signal.SIGCONT)
    for _ in range(2):
        first.start()
        (change,) = records(first, "--action", "admin:ConfigUpdate")
        assert (change["outcome"], change["principal"], change["detail"]) == ("unknown", "root", "rebalance=off")
        first.kill()
    assert not list(first.home.glob(intents))


@pytest.mark.long(20)
def test_no_change_is_without_a_record_and_no_row_is_there_twice(make_store):
    store, numbers, acknowledged = make_store().start(), iter(range(10_000)), set()
    store.cli("admin", "config", "set", "it", "audit.table_interval", "1s")
    store.cli("admin", "config", "set", "it", "audit.table", "system/access/audit")

    def create_users(stop):
        while not stop.is_set():
            name = f"user{next(numbers)}"
            if store.cli("admin", "user", "create", "it", name, check=False).returncode == 0:
                acknowledged.add(name)

    for round in range(1, 6):
        stop = threading.Event()
        with ThreadPoolExecutor() as pool:
            for _ in range(4):
                pool.submit(create_users, stop)
            try:
                wait_for(lambda round=round: len(acknowledged) >= 25 * round, "users are created")
                store.kill()
            finally:
                stop.set()
        store.start()
    outcomes = {}
    for record in records(store, "--action", "admin:CreateUser"):
        outcomes.setdefault(record["path"].rsplit("/", 1)[1], []).append(record["outcome"])
    assert all("success" in outcomes[name] for name in acknowledged)
    assert all({"success", "unknown"} & set(outcomes[user["name"]]) for user in store.cli_json("admin", "user", "list", "it"))
    wait_for(lambda: sinks(store, "table")[0]["pending"] == 0, "the table has all records")
    catalog = catalog_of(store)

    def in_table():
        return sorted(catalog.load_table("access.audit").scan(row_filter="event = 'admin'").to_arrow()["id"].to_pylist())

    assert in_table() == sorted(record["id"] for record in records(store, "--event", "admin"))
    store.cli("table", "maintenance", "run", "it/system/access/audit", "--type", "icebergCompaction")
    assert any(s.summary.operation.value == "replace" for s in catalog.load_table("access.audit").snapshots())
    compacted = in_table()
    assert compacted == sorted(record["id"] for record in records(store, "--event", "admin"))[:len(compacted)]
    store.cli("admin", "config", "set", "it", "audit.table_retention", "1s", "--yes")
    wait_for(lambda: not in_table(), "compacted rows expire too")


@pytest.mark.long(40)
def test_full_drives_block_no_revocation(make_store, tmp_path):
    store = make_store()
    with volumes(tmp_path, on_disk=False) as memory:
        memory.give_to([store], 128)
        token = share(store.start())
        for drive in store.drives:
            memory.fill(drive)
        assert read(store, token) > 0
        store.cli("table", "share", "token", "remove", "it", token["tokenId"])
        wait_for(lambda: query(store, token).status_code == 401, "the token is refused", 10)
        (local,) = sinks(store, "local")
        assert local["pending"] >= 3 and "full" in local["error"]
        assert "no drive takes them" in store.cli("share", "activity", "it").stderr
        # More than a node holds in memory.
        with requests.Session() as session:
            for _ in range(3_000):
                assert session.get(f"{store.endpoint}/lake/{'%C3%A9' * 500}").status_code == 403
        for drive in store.drives:
            memory.empty(drive)
        wait_for(lambda: sinks(store, "local")[0]["pending"] == 0, "the records are written")
        assert [record["outcome"] for record in records(store, "--action", "admin:DeltaSharingDeleteToken")] == ["success"]
        assert len(records(store, "--event", "read")) == 1
        dropped = sinks(store, "local")[0]["dropped"]
        assert 0 < dropped == metric(store, "lakeport_audit_dropped_total") == 3_000 - len(records(store, "--event", "access"))
        assert f"dropped {dropped} records" in store.cli("share", "activity", "it").stderr
        store.close()


@pytest.mark.long(15)
def test_a_hung_drive_blocks_no_revocation(make_store, tmp_path):
    store = make_store()
    with volumes(tmp_path, on_disk=True) as disks:
        disks.give_to([store], 256)
        token = share(store.start())
        (holder,) = [drive for drive in store.drives if list(disks.outside(drive).glob("lakeport/audit/changes-*"))]
        disks.freeze(holder)
        assert read(store, token) > 0
        store.cli("table", "share", "token", "remove", "it", token["tokenId"])
        wait_for(lambda: query(store, token).status_code == 401, "the token is refused", 10)
        wait_for(lambda: records(store, "--action", "admin:DeltaSharingDeleteToken"), "another drive has the record")
        disks.thaw()
        store.terminate()
        store.start()
        assert len(records(store, "--action", "admin:DeltaSharingDeleteToken")) == len(records(store, "--event", "read")) == 1
        store.close()
