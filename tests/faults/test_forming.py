"""Nodes that were started wrongly, or hold drives that are not theirs: nothing is founded or mixed, and an operator is told
what to do."""

import os
import subprocess

import pytest
from harness.content import Content
from harness.store import BINARY, wait_for

pytestmark = pytest.mark.release_only("every test with a cluster bootstraps one")


@pytest.mark.parametrize("word", ["http:/127.0.0.1:9000/d1", "127.0.0.1:9000/d1", "http://127.0.0.1:9000"])
def test_a_mistyped_address_never_becomes_a_store(word, tmp_path):
    """It would be a folder on the disk of the system, and each node a store of its own."""
    done = subprocess.run([BINARY, "server", word], cwd=tmp_path, env=os.environ | {"XDG_STATE_HOME": str(tmp_path / "state")},
                          capture_output=True, text=True, timeout=30)
    assert done.returncode == 1 and "http://" in done.stderr, done
    assert not list(tmp_path.iterdir())


def test_who_was_started_wrongly_may_be_started_again(make_cluster):
    """The others need no hand. And proxies are for the way out: nodes find each other without."""
    cluster = make_cluster(n_nodes=3, n_drives=1)
    first, second, third = cluster.nodes
    for node in cluster.nodes:
        node.env["http_proxy"] = "http://127.0.0.1:1"
    first.spawn()
    second.spawn()
    third.env["LAKEPORT_ROOT_USER"] = third.env["LAKEPORT_ROOT_PASSWORD"] = "another-root"
    third.spawn()
    wait_for(lambda: f"{third.endpoint} has other root credentials" in first.log(), "it is said", 60)
    third.kill()
    del third.env["LAKEPORT_ROOT_USER"], third.env["LAKEPORT_ROOT_PASSWORD"]
    third.env["LAKEPORT_JOIN_SECRET"] = "0123456789abcdef" * 4
    third.spawn()
    wait_for(lambda: "another join secret" in first.log() and "another join secret" in third.log(), "it is said", 60)
    third.kill()
    third.env["LAKEPORT_JOIN_SECRET"] = cluster.secret
    third.spawn()
    for node in cluster.nodes:
        node.wait_ready()


@pytest.mark.parametrize("is_first", [False, True])
def test_drives_of_another_store_are_refused(make_cluster, is_first):
    """Whether the store they came to is there already, or comes up later."""
    cluster, other = make_cluster(n_nodes=3, n_drives=1), make_cluster(n_nodes=3, n_drives=1)
    other.secret = cluster.secret
    for node in other.nodes:
        node.env["LAKEPORT_JOIN_SECRET"] = cluster.secret
    other.start()
    other.close()
    cluster.start()
    content = Content(cluster.nodes[0], n_small=5).fill()
    wrong = cluster.nodes[2]
    for node in cluster.nodes if is_first else [wrong]:
        node.kill()
    own = wrong.drives[0].rename(wrong.home / "own")
    other.nodes[2].drives[0].rename(wrong.drives[0])
    wrong.spawn()
    if is_first:
        wait_for(lambda: "metadata store is open" in wrong.log(), "it waits for the others", 30)
        for node in cluster.nodes[:2]:
            node.spawn()
    assert wrong.exit_code(60) in (1, 70)
    assert "these drives belong to store" in wrong.log() and "fix: " in wrong.log(), wrong.log()[-2000:]
    for node in cluster.nodes[:2]:
        node.wait_ready()
    # With its own drives it belongs to them again.
    wrong.drives[0].rename(wrong.home / "wrong")
    own.rename(wrong.drives[0])
    wrong.start()
    content.store = wrong
    content.check()


def test_one_drive_of_another_node_is_refused(make_cluster):
    cluster = make_cluster(n_nodes=3, n_drives=2).start()
    first, second = cluster.nodes[:2]
    for node in (first, second):
        node.kill()
    swap(first.drives[1], second.drives[1])
    for node in (first, second):
        node.spawn()
        assert node.exit_code(30) == 1
        assert "return each to its machine" in node.log(), node.log()[-2000:]
    swap(first.drives[1], second.drives[1])
    for node in (first, second):
        node.start()


def swap(one, other):
    aside = one.with_name("aside")
    one.rename(aside)
    other.rename(one)
    aside.rename(other)
