"""Usage stays exact on a cluster, and says what it lacks, when nodes stop, crash and are lost."""

import shutil
from concurrent.futures import ThreadPoolExecutor

import pyarrow as pa
import pytest
from harness.rule_owner import Owner
from harness.rule_readers import Reader
from harness.store import wait_for
from harness.usage import Ledger, by_recipient, report
from test_audit_faults import records
from test_backup import backup, key_file, lose_metadata

pytestmark = pytest.mark.release_only("clients/operations/test_usage.py covers the feature")

ROWS = pa.table({"id": range(12), "part": list("xyz") * 4})


class Customers:
    def __init__(self, store):
        owner = Owner(store, ROWS, "part", name="sales").share()
        self.tokens, self.ledger = {f"sales-{name}": owner.recipient(name).token for name in "ab"}, Ledger()

    def read(self, nodes, downloads=True):
        for node in nodes:
            for name, token in self.tokens.items():
                with self.ledger.watch(name):
                    files = Reader(node.endpoint, "sales", token, node.home).lines("d")
                for file in files if downloads else []:
                    self.ledger.fetch(name, file["url"])

    def check(self, node):
        """Compares the totals, and returns the kinds of the warnings."""
        usage = report(node)
        assert by_recipient(usage) == self.ledger.counts, usage["warnings"]
        assert usage["complete"] == (not usage["warnings"])
        return {warning["kind"] for warning in usage["warnings"]}


@pytest.mark.long(60)
def test_four_nodes_agree_with_the_clients(make_cluster):
    nodes = make_cluster(n_nodes=4, n_drives=1).start().nodes
    first, second, third, last = nodes
    customers = Customers(first)
    customers.read(nodes)
    assert [customers.check(node) for node in nodes] == [set()] * 4

    # Reports race with the uploads, the counting and the expiry that they cause.
    first.cli("admin", "config", "set", "it", "audit.retention", "2s", "--yes")
    with ThreadPoolExecutor(1) as pool:
        reading = pool.submit(lambda: [customers.read(nodes) for _ in range(25)])
        seen = []
        while not reading.done():
            usage = report(second)
            assert usage["warnings"] == []
            seen.append(usage["total"]["queries"])
        reading.result()
    assert seen == sorted(seen)
    wait_for(lambda: not records(first, "--event", "query,read"), "all records have expired")
    assert customers.check(third) == set()

    customers.read(nodes)
    assert last.terminate() == 0
    assert customers.check(first) == {"unreachable"}
    last.start()
    assert customers.check(last) == set()

    customers.read(nodes)
    # A search makes each node write its queue to the journal.
    records(first, "--event", "query")
    third.restart()
    customers.read(nodes)
    assert customers.check(first) == {"crashed"}

    number = last.number()
    last.kill()
    assert customers.check(first) == {"crashed", "unreachable"}
    give_up = ["admin", "node", "lost", "it", str(number), "--yes", "--force"]
    wait_for(lambda: first.cli(*give_up, check=False).returncode == 0, "it is given up")
    customers.read(nodes[:3], downloads=False)
    wait_for(lambda: not records(first, "--event", "query,read"), "the lost node's records have expired", 120)
    assert customers.check(second) == {"crashed", "unreachable"}


@pytest.mark.long(30)
def test_a_node_that_rejoins_counts_its_records_once(make_cluster):
    nodes = make_cluster(n_nodes=4, n_drives=1).start().nodes
    first, last = nodes[0], nodes[-1]
    customers, number = Customers(first), last.number()
    customers.read([last])
    customers.check(first)
    # The archive has the start of the segment, and only the journal has its end.
    customers.read([last])
    records(first, "--event", "query")
    last.kill()
    lose_metadata(last)
    last.start()
    assert last.number() > number
    customers.read([last], downloads=False)
    customers.check(first)
    last.restart()
    customers.check(first)


def test_crashes_and_a_lost_journal_count_nothing_twice(make_store):
    store = make_store(n_drives=1).start()
    customers = Customers(store)
    for _ in range(4):
        customers.read([store])
        # The node counts right after the upload for a report, and is killed about then.
        customers.check(store)
        store.restart()
    customers.check(store)
    store.kill()
    shutil.rmtree(store.drives[0] / "lakeport/audit")
    store.start()
    customers.read([store])
    assert customers.check(store) == {"crashed", "notRecorded"}


def test_a_restore_counts_the_journal_again(make_store, tmp_path):
    store, folder, key = make_store().start(), tmp_path / "backups", key_file(tmp_path / "key")
    customers = Customers(store)
    customers.read([store])
    customers.check(store)
    backup(store, "configure", "it", folder, *key, "--every", "off")
    backup(store, "create", "it")
    customers.read([store])
    customers.check(store)
    assert store.terminate() == 0
    lose_metadata(store)
    backup(store, "restore", folder, *store.drives, *key, "--yes")
    store.start()
    wait_for(lambda: report(store)["complete"], "the journal is uploaded again")
    assert customers.check(store) == set()
