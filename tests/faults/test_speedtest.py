"""`lakeport admin speedtest` stays within its bounds, and leaves nothing behind."""

import json
import re
import signal
import subprocess

import pytest
from harness import hard_disk
from harness.gauges import metric
from harness.store import BINARY, ROOT, wait_for

SMALL = "admin", "speedtest", "it", "--size=256KiB", "--duration=1s", "--concurrency=4"


def start(store, *words):
    store.cli("ls", "it")
    return subprocess.Popen([BINARY, *words], env=store.env, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)


def assert_nothing_is_left(store):
    assert (store.s3().list_buckets()["Buckets"], store.cli_json("share", "list", "it")) == ([], [])
    assert "speedtest" not in store.cli("admin", "recovery-window", "info", "it").stdout


@pytest.mark.ci
def test_two_clients_measure_within_the_space_that_they_are_given(make_store):
    store = make_store().start()
    with start(store, *SMALL, "--max-space=2MiB", "--clients=2", "--json") as first:
        store.cli("admin", "speedtest", "it", "--join", re.search(r"--join ([\w-]+)", first.stderr.readline())[1])
        text = first.stdout.read()
    report = json.loads(text)
    assert first.returncode == 0 and ROOT not in text and "Signature" not in text
    assert [phase["requests"] for phase in report["phases"][:4]] == [8] * 4
    assert sum(phase["requests"] for phase in report["phases"][2:]) * (256 << 10) == metric(store, "lakeport_sharing_bytes_sent_total")
    assert {drive["path"] for drive in report["drives"]} == set(map(str, store.drives))
    assert store.cli(*SMALL, "--max-space=1KiB", check=False).returncode == 2
    assert_nothing_is_left(store)


@pytest.mark.parametrize(("number", "phase"), [(signal.SIGINT, "PUT"), (signal.SIGINT, "later reads"), (signal.SIGTERM, "later reads")])
def test_it_cleans_up_after_a_signal(make_store, number, phase):
    store = make_store().start()
    with start(store, "admin", "speedtest", "it", "--size=1MiB", "--max-space=32MiB", "--duration=1h") as test:
        next(line for line in test.stderr if phase in line)
        test.send_signal(number)
        assert test.wait(120) == 130
    assert_nothing_is_left(store)


@pytest.mark.skipif(not hard_disk.is_available(), reason="needs root, FUSE and mkfs.xfs")
def test_it_reads_at_the_holders_and_names_a_slow_drive(make_cluster):
    cluster = make_cluster(n_nodes=3, n_drives=2)
    slow = cluster.nodes[1].drives[1]
    with hard_disk.hard_disks([slow]):
        try:
            first = cluster.start().nodes[0]
            first.cli("admin", "config", "set", "it", "delta_sharing.endpoint", "https://share.invalid/lake")
            text = first.cli("admin", "speedtest", "it", "--size=4MiB", "--max-space=128MiB").stdout
            assert re.search(f"Slowest drive: {slow} of node {cluster.nodes[1].number()}, .* Check it", text), text
            assert all(metric(node, 'lakeport_local_copy_read_bytes_total{result="hit"}') for node in cluster.nodes)
        finally:
            cluster.close()


def test_it_names_a_node_that_it_leaves_out(make_cluster):
    first, *_, last = make_cluster(n_nodes=4, n_drives=2).start().nodes
    number = last.number()
    last.terminate()
    wait_for(lambda: any(node["state"] == "down" for node in first.cli_json("admin", "node", "list", "it")), "it is marked as down")
    assert f"node {number} is not up" in first.cli(*SMALL, "--max-space=2MiB").stderr
