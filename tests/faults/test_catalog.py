"""Commits to Iceberg tables while nodes are killed: what was acknowledged is in the table, what was refused is not, and
a transaction over two tables is in both or in none."""

import re
import threading
import time

import requests
import pytest
from harness.store import wait_for

pytestmark = pytest.mark.release_only("clients/catalog/test_pyiceberg.py covers the feature")

TABLES = "/lake/namespaces/n/tables"
# No answer, or one that says that nobody knows. A node that starts answers 503.
UNKNOWN = {0, 500, 502, 503, 504}


class Catalog:
    """The catalog by whichever node answers."""

    def __init__(self, cluster):
        self.cluster = cluster
        first = cluster.nodes[0]
        form = {"grant_type": "client_credentials", "client_id": first.user, "client_secret": first.password}
        answer = requests.post(f"{first.endpoint}/_iceberg/v1/oauth/tokens", data=form, timeout=30)
        self.headers = {"Authorization": f"Bearer {answer.json()['access_token']}"}

    def ask(self, node, method, path, body=None):
        """Status and content; 0 when no answer came."""
        try:
            answer = requests.request(method, f"{node.endpoint}/_iceberg/v1{path}", json=body, headers=self.headers, timeout=60)
        except requests.RequestException:
            return 0, None
        # A node that is starting says so in plain words.
        is_json = answer.headers.get("Content-Type", "").startswith("application/json")
        return answer.status_code, answer.json() if is_json else None

    def need(self, method, path, body=None):
        status, content = self.ask(self.cluster.nodes[0], method, path, body)
        assert status in (200, 204), (path, status, content)
        return content

    def metadata(self, node, table):
        status, content = self.ask(node, "GET", f"{TABLES}/{table}")
        assert status == 200, (status, content)
        return content["metadata"]


class Writer(threading.Thread):
    """Does something again and again, each time at the next node, and sorts what came of it."""

    def __init__(self, catalog, number, once):
        super().__init__()
        self.catalog, self.number, self.once = catalog, number, once
        self.stop = threading.Event()
        self.made, self.refused, self.unknown = set(), set(), set()
        # Answers that nobody may get here, for the test to see: an exception would end with this thread.
        self.wrong = set()

    def run(self):
        n = 0
        while not self.stop.is_set():
            n += 1
            node = self.catalog.cluster.nodes[(n + self.number) % len(self.catalog.cluster.nodes)]
            name = self.number * 1_000_000 + n
            status = self.once(self.catalog, node, name)
            if status in (200, 204):
                self.made.add(name)
            elif status in (409, 429):
                self.refused.add(name)
            else:
                self.unknown.add(name)
                self.wrong |= {status} - UNKNOWN
                time.sleep(0.05)


def append(catalog, node, name, work_s=0):
    """A snapshot on top of the one that is there now, as engines make it."""
    status, table = catalog.ask(node, "GET", f"{TABLES}/chain")
    if status != 200:
        return 0
    table = table["metadata"]
    parent = next((r["snapshot-id"] for r in [table["refs"].get("main")] if r), None)
    snapshot = {"snapshot-id": name, "sequence-number": table["last-sequence-number"] + 1,
                "timestamp-ms": int(time.time() * 1000), "manifest-list": f"{table['location']}/metadata/{name}.avro",
                "summary": {"operation": "append"}, "schema-id": 0}
    if parent:
        snapshot["parent-snapshot-id"] = parent
    body = {"requirements": [{"type": "assert-ref-snapshot-id", "ref": "main", "snapshot-id": parent}],
            "updates": [{"action": "add-snapshot", "snapshot": snapshot},
                        {"action": "set-snapshot-ref", "ref-name": "main", "type": "branch", "snapshot-id": name}]}
    time.sleep(work_s)
    return catalog.ask(node, "POST", f"{TABLES}/chain", body)[0]


def note_in_both(catalog, node, name):
    """One property in two tables."""
    update = {"action": "set-properties", "updates": {f"p{name}": "x"}}
    changes = [{"identifier": {"namespace": ["n"], "name": t}, "requirements": [], "updates": [update]} for t in ("a", "b")]
    return catalog.ask(node, "POST", "/lake/transactions/commit", {"table-changes": changes})[0]


def test_commits_while_nodes_are_killed(make_cluster):
    cluster = make_cluster(n_nodes=3, n_drives=1).start()
    catalog = Catalog(cluster)
    catalog.need("POST", "/warehouses", {"name": "lake"})
    catalog.need("POST", "/lake/namespaces", {"namespace": ["n"]})
    for table in ("chain", "a", "b"):
        catalog.need("POST", TABLES, {"name": table, "schema": {"type": "struct", "fields": []}})
    writers = [Writer(catalog, n, once) for n, once in enumerate([append, append, note_in_both, note_in_both], 1)]
    [writer.start() for writer in writers]

    def made():
        assert not any(writer.wrong for writer in writers), [writer.wrong for writer in writers]
        return [len(writer.made) for writer in writers]

    for node in cluster.nodes:
        before = made()
        wait_for(lambda: all(now > then + 3 for now, then in zip(made(), before)), "everybody commits")
        node.kill()
        before = made()
        wait_for(lambda: all(now > then + 3 for now, then in zip(made(), before)), "commits go on without a node")
        node.start()
    for writer in writers:
        writer.stop.set()
        writer.join()
    made()

    seen = [catalog.metadata(node, "chain") for node in cluster.nodes]
    assert seen[0] == seen[1] == seen[2]
    snapshots = {s["snapshot-id"]: s for s in seen[0]["snapshots"]}
    check(set(snapshots), writers[:2])
    at, length = seen[0]["refs"]["main"]["snapshot-id"], 0
    while at:
        at, length = snapshots[at].get("parent-snapshot-id"), length + 1
    assert length == len(snapshots), "one chain, and nothing beside it"

    notes = [{int(name[1:]) for name in catalog.metadata(cluster.nodes[1], t)["properties"] if name.startswith("p")} for t in ("a", "b")]
    assert notes[0] == notes[1]
    check(notes[0], writers[2:])


def check(found, writers):
    for writer in writers:
        assert writer.made <= found, sorted(writer.made - found)[:5]
        assert not writer.refused & found, sorted(writer.refused & found)[:5]


def test_nodes_take_turns_at_a_table(make_cluster):
    """Without turns, clients of the node that made the last commit go on winning, and others are refused in the end."""
    cluster = make_cluster(n_nodes=3, n_drives=1).start()
    catalog = Catalog(cluster)
    catalog.need("POST", "/warehouses", {"name": "lake"})
    catalog.need("POST", "/lake/namespaces", {"namespace": ["n"]})
    catalog.need("POST", TABLES, {"name": "hot", "schema": {"type": "struct", "fields": []}})

    def note_at(own):
        def note(catalog, _, name):
            body = {"requirements": [], "updates": [{"action": "set-properties", "updates": {f"p{name % 5}": str(name)}}]}
            return catalog.ask(own, "POST", f"{TABLES}/hot", body)[0]
        return note

    writers = [Writer(catalog, n, note_at(cluster.nodes[n % 3])) for n in range(12)]
    [writer.start() for writer in writers]
    wait_for(lambda: all(len(writer.made) >= 25 for writer in writers), "everybody has turns")
    for writer in writers:
        writer.stop.set()
        writer.join()
    assert not any(writer.refused or writer.unknown for writer in writers), [(w.refused, w.unknown, w.wrong) for w in writers]
    counts = sorted(len(writer.made) for writer in writers)
    assert counts[-1] < 3 * counts[0], counts
    metrics = "".join(node.get("/_lakeport/metrics")[1] for node in cluster.nodes)
    lost = re.findall(r'^lakeport_catalog_changes_total{result="lost"} (\d+)', metrics, re.M)
    assert sum(map(int, lost)) * 10 < sum(counts), (lost, counts)


def append_with_backoff(catalog, node, name):
    """The default retries of Iceberg's libraries, by a client that takes a while to write its manifest list."""
    for pause_s in 0, 0.1, 0.2, 0.4, 0.8:
        time.sleep(pause_s)
        if (status := append(catalog, node, name, work_s=0.2)) != 409:
            break
    return status


@pytest.mark.parametrize(("once", "n_writers", "refusals_max"), [(append, 16, 4), (append_with_backoff, 4, 0)])
def test_competing_appends_starve_nobody(make_cluster, once, n_writers, refusals_max):
    """Each new snapshot goes to another node, as behind a balancer."""
    catalog = Catalog(make_cluster(n_nodes=3, n_drives=1).start())
    catalog.need("POST", "/warehouses", {"name": "lake"})
    catalog.need("POST", "/lake/namespaces", {"namespace": ["n"]})
    catalog.need("POST", TABLES, {"name": "chain", "schema": {"type": "struct", "fields": []}})
    writers = [Writer(catalog, n, once) for n in range(1, n_writers + 1)]
    [writer.start() for writer in writers]
    try:
        wait_for(lambda: all(len(writer.made) >= 8 for writer in writers), "everybody commits", 120)
    finally:
        [writer.stop.set() for writer in writers]
        [writer.join() for writer in writers]
    made, n_refused = set().union(*(writer.made for writer in writers)), sum(len(writer.refused) for writer in writers)
    assert not any(writer.unknown for writer in writers)
    assert {snapshot["snapshot-id"] for snapshot in catalog.metadata(catalog.cluster.nodes[0], "chain")["snapshots"]} == made
    assert n_refused <= refusals_max * len(made), (n_refused, [len(writer.made) for writer in writers])
