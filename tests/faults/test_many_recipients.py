"""One rule for many recipients on four nodes. Each gets DuckDB's result, and no response or file has anything else."""

import datetime as dt
import random

import pyarrow as pa
import pytest
import requests
from harness.rule_owner import TABLES, Owner, counted
from harness.rule_readers import data_files, oracle, redacted, status_of, vended
from harness.selection import LONG
from harness.store import wait_for

pytestmark = pytest.mark.release_only("clients/sharing/restrictions/test_share_rules.py covers the feature")

FILTER = "tenant = current_recipient('tenant') AND zone IN (current_recipient('zones')) AND day >= current_date - 90"
RULE = f"""SELECT id, note, {redacted("left(card, -4)")} || right(card, 4) card, date_trunc('month', day)::DATE AS day,
                  {{city: home.city}} home
           FROM source WHERE tenant = ? AND list_contains(?, zone) AND day >= current_date - 90"""


# Two hundred take five minutes, which is too long for the rotation.
@pytest.mark.parametrize("n_recipients", [200 if LONG else 4])
def test_each_gets_its_own_rows(make_cluster, n_recipients):
    nodes, today = make_cluster(n_nodes=4, n_drives=1).start().nodes, dt.date.today()
    rows = pa.Table.from_pylist([{
        "id": n, "tenant": f"MKtenant{n % n_recipients:05}", "zone": n // n_recipients % 3, "note": f"MKnote{n:05}",
        "card": f"MKcard{n:05}", "day": today - dt.timedelta(days=n % 7 * 20), "home": {"street": f"MKstreet{n:05}", "city": f"c{n}"},
    } for n in range(30 * n_recipients)])
    owner = Owner(nodes[0], rows.slice(0, len(rows) // 2))
    owner.append(rows.slice(len(rows) // 2))
    owner.share("--row-filter", FILTER, "--columns", "id,note,card,day,home.city", "--mask", "card=last:4", "--mask", "day=month",
                "--publish", "manual")
    owner.append(rows)
    for n in range(n_recipients):
        tenant, zones = f"MKtenant{n:05}", [n % 3, n // 3 % 3]
        reader = owner.recipient(f"r{n}", f"tenant={tenant}", *(f"zones={zone}" for zone in zones), node=nodes[n % 4])
        expected = oracle(rows, RULE, tenant, zones)
        for table in TABLES:
            assert reader.rows(table) == expected != []
            assert reader.markers(table) == {row["note"] for row in expected}

    loaded, url, clients = reader.iceberg("i"), reader.lines("d")[0]["url"], []
    snapshot = loaded.current_snapshot()
    uris = [data_files(loaded)[0], loaded.metadata_location, snapshot.manifest_list, snapshot.manifests(loaded.io)[0].manifest_path]
    for node in nodes:
        loaded.io.properties["s3.endpoint"] = node.endpoint
        clients.append(vended(loaded))

    def statuses():
        return {status_of(s3, uri) for s3 in clients for uri in uris} | {requests.get(url, timeout=60).status_code}

    assert statuses() == {200}, "any node generates the same files"
    nodes[0].cli("share", "publish", owner.path)
    assert len(reader.rows("d")) == 2 * len(expected)
    nodes[0].cli("recipient", "update", f"{owner.path}-r{n}", "--remove-property", "zones")
    wait_for(lambda: statuses() <= {400, 403}, "all nodes refuse")


def test_all_nodes_prepare_copies_and_decode_each_file_once(make_cluster):
    nodes, tenants = make_cluster(n_nodes=4, n_drives=1).start().nodes, "abc"
    rows = pa.table({"id": range(48), "part": [n // 6 for n in range(48)], "tenant": list(tenants * 16)})
    owner = Owner(nodes[0], rows, "part").share("--row-filter", "tenant = current_recipient('tenant')", "--publish", "manual")
    readers = {tenant: owner.recipient(tenant, f"tenant={tenant}") for tenant in tenants}
    owner.recipient("without-property")
    setting = "admin", "config", "set", "it", "delta_sharing.prepare_copies"
    owner.store.cli(*setting[:-1], "delta_sharing.prepare_iceberg_copies", "off")
    assert "without an alias" in nodes[0].cli(*setting, owner.path, check=False).stderr

    def counts(name):
        return [counted(node, f"lakeport_sharing_{name}") for node in nodes]

    def assert_prepared(source):
        n_copies = len(TABLES) * len(source) // 2
        wait_for(lambda: sum(counts("rewrites_total")) >= n_copies, "the copies are written")
        for tenant, reader in readers.items():
            for table in TABLES:
                assert reader.pandas(table) == oracle(source, "FROM source WHERE tenant = ?", tenant)
        assert sum(counts("rewrites_total")) == n_copies, "the queries found them"
        assert sum(counts("rewrite_rows_total")) < 2 * len(TABLES) * len(source), "not once for each of three"

    owner.append(rows.slice(0, 6))
    nodes[0].cli(*setting, f"other,{owner.name}")
    assert_prepared(rows)
    assert counts("rewrites_total").count(0) < 3
    nodes[0].cli("share", "publish", owner.path)
    assert_prepared(pa.concat_tables([rows, rows.slice(0, 6)]))

    def names():
        return [{file["url"].split("?")[0].rpartition("/")[2] for file in readers["b"].lines(table)} for table in TABLES]

    prepared = names()
    nodes[0].cli(*setting, "off")
    for table in TABLES:
        nodes[0].cli("share", "erase-copies", owner.path, "--table", f"s/{table}")
    assert names() == prepared, "a query writes the same bytes, whose hash is in the name"


def test_all_nodes_rewrite_the_large_files_of_one_query(make_cluster):
    nodes, noise = make_cluster(n_nodes=4, n_drives=1).start().nodes, random.Random(1)
    nodes[0].cli("admin", "config", "set", "it", "encryption.default", "sse-s3")
    rows = pa.table({"id": range(24), "part": [n // 3 for n in range(24)], "tenant": list("abc" * 8),
                     "blobs": [[noise.randbytes(400) for _ in range(1_000)] for _ in range(24)]})
    owner = Owner(nodes[0], rows, "part").share("--row-filter", "tenant = current_recipient('tenant')", "--columns", "id,part")
    readers = {tenant: owner.recipient(tenant, f"tenant={tenant}") for tenant in "ab"}

    def rewrites_for(tenant, read):
        before = [counted(node, "lakeport_sharing_rewrites_total") for node in nodes]
        for table in TABLES:
            assert read(table) == oracle(rows, "SELECT id, part FROM source WHERE tenant = ?", tenant)
        return [counted(node, "lakeport_sharing_rewrites_total") - n for node, n in zip(nodes, before, strict=True)]

    for read in readers["a"].pandas, readers["a"].rows:
        written = rewrites_for("a", read)
        assert sum(written) == 16 > written[0], "each once, and not all by the node with the query"
    nodes, gone = nodes[:3], nodes[3]
    gone.kill()
    wait_for(lambda: all(readers["b"].ask(table).ok for table in TABLES), "the others take its files")
    rewrites_for("b", readers["b"].pandas)
