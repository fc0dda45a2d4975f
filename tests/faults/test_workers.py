"""Worker processes: what they hold, what their end costs, and the cluster's verdicts on files that end them."""

import os
import re
import signal
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pyarrow as pa
import pytest
import requests
from deltalake import write_deltalake
from harness import processes
from harness.rule_owner import counted
from harness.store import wait_for

FAILURES = "lakeport_worker_failures_total"


def workers(store):
    return processes.workers(store.process.pid)


def state(pid):
    """`Z` once the process has ended."""
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2][0]
    except (FileNotFoundError, ProcessLookupError):
        return "Z"


def failures(nodes, cause):
    return sum(counted(node, f'{FAILURES}{{cause="{cause}"}}') for node in nodes)


class Shared:
    """A Delta table whose row 0 is withheld."""

    def __init__(self, store):
        self.store = store
        store.s3().create_bucket(Bucket="lake")
        self.write(["withheld", "shared"])
        store.cli("share", "create", "it/docs", "s", "t:delta:lake:t", "--row-filter", "id <> 0")
        store.cli("recipient", "create", "it/reader", "--share", "docs")
        self.token = store.cli_json("recipient", "token", "create", "it/reader")[0]["profile"]["bearerToken"]

    def write(self, texts):
        rows = pa.table({"id": range(len(texts)), "text": texts})
        write_deltalake("s3://lake/t", rows, mode="overwrite", storage_options=self.store.storage_options())

    def file_name(self):
        objects = self.store.s3().list_objects_v2(Bucket="lake", Prefix="t/part")["Contents"]
        return max(objects, key=lambda found: found["Size"])["Key"]

    def query(self, node):
        url = f"{node.endpoint}/_delta-sharing/v1/shares/docs/schemas/s/tables/t/query"
        return requests.post(url, json={}, headers={"Authorization": f"Bearer {self.token}"}, timeout=120)


def test_a_file_that_ends_a_worker_is_tried_once_in_the_cluster_until_the_limit_changes(make_cluster):
    cluster = make_cluster(n_nodes=3, n_drives=1, env={"LAKEPORT_WORKER_MEMORY": "128MiB"}).start()
    nodes = cluster.nodes
    shared = Shared(nodes[0])
    shared.write(["withheld", "x" * 100_000_000])
    name = shared.file_name()
    for node in nodes * 2:
        refused = shared.query(node)
        assert refused.status_code == 400 and "ask its provider" in refused.text and name[2:] not in refused.text
    assert failures(nodes, "memory") + failures(nodes, "crash") == 1
    assert sum(name in node.log() and "a file ended a worker" in node.log() for node in nodes) == 1
    told = nodes[1].cli("share", "preview", "it/docs", "--as", "reader", "--table", "s.t", check=False)
    assert name in told.stdout + told.stderr and "--worker-memory" in told.stdout + told.stderr

    for node in nodes:
        node.kill()
        node.env["LAKEPORT_WORKER_MEMORY"] = "2GiB"
    cluster.start()
    assert shared.query(nodes[2]).status_code == 200


@pytest.mark.ci
def test_a_worker_holds_no_secret_and_its_end_from_outside_blames_no_file(make_store):
    store = make_store(n_drives=1, env={"LAKEPORT_UNRELATED_SECRET": "hidden"}).start()
    shared = Shared(store)
    assert shared.query(store).status_code == 200
    for pid in workers(store):
        home = Path(f"/proc/{pid}")
        names = {pair.partition("=")[0] for pair in (home / "environ").read_text().split("\0") if pair}
        assert names <= {"LAKEPORT_WORKER_LIMIT", "MALLOC_CONF", "LD_LIBRARY_PATH"}
        assert len({os.readlink(fd) for fd in (home / "fd").iterdir()} - {"/dev/null"}) == 1
        assert re.search(r"Max open files\s+0\s+0", (home / "limits").read_text())
        assert (home / "comm").read_text() == "lakeport-worker\n"

    frozen = workers(store)
    assert frozen
    for pid in frozen:
        os.kill(pid, signal.SIGSTOP)
    shared.write(["withheld", "second"])
    with ThreadPoolExecutor(1) as pool:
        n_tasks = counted(store, "lakeport_worker_tasks_total")
        query = pool.submit(shared.query, store)
        wait_for(lambda: counted(store, "lakeport_worker_tasks_total") > n_tasks, "a task")
        for pid in frozen:
            os.kill(pid, signal.SIGKILL)
        assert query.result().status_code in (200, 503)
    assert failures([store], "interrupted") == counted(store, FAILURES) == 1
    assert shared.query(store).status_code == 200

    left = workers(store)
    store.kill()
    wait_for(lambda: all(state(pid) == "Z" for pid in left), "the workers to end with their node")
