"""Nodes join a store at work, are drained, are lost and replaced, while everything stays readable."""

import signal

import pytest
from harness.cluster import Node
from harness.content import BUCKET, Content
from harness.selection import FAST_TIMERS
from harness.writers import Load
from harness.store import wait_for

pytestmark = pytest.mark.release_only("test_zones.py adds a node, and the Rust tests of heal drain drives")

# How the process of such a node ends.
TAKEN_OUT = 77


def join(cluster, home, n_drives=2):
    """Starts one more node, with the list of all."""
    home.mkdir()
    node = Node(home, cluster, n_drives)
    cluster.nodes.append(node)
    node.start()

    def usable():
        return {path for path, row in cluster.nodes[0].drive_rows().items() if row["state"] == "ok"}

    # As the manual says: a new node is ready a moment before the others know its drives.
    wait_for(lambda: set(map(str, node.drives)) <= usable(), "the new node's drives are listed")
    return node


def rows(node):
    return {row["id"]: row for row in node.cli_json("admin", "node", "list", "it")}


def test_a_node_joins_a_store_at_work(make_cluster, tmp_path):
    cluster = make_cluster(n_nodes=3)
    cluster.start()
    content = Content(cluster.nodes[0], n_small=20).fill()
    new = join(cluster, tmp_path / "new")
    content.store = new
    content.check()
    content.put("by/the/new/node", 300_000)
    assert len(rows(new)) == 4
    wait_for(lambda: rows(new)[4]["votesInIndexGroups"], "it gets votes", 60)

    # Whoever is asked, after a restart of everybody, the first ones with the list they know.
    for node in cluster.nodes:
        node.kill()
    cluster.start()
    for node in cluster.nodes:
        content.store = node
        content.check()


def test_index_groups_follow_the_nodes(make_cluster):
    cluster = make_cluster(n_nodes=3, n_drives=1)
    for node in cluster.nodes:
        node.args = ["--index-groups", "2"]
    cluster.start()
    first, last = cluster.nodes[0], cluster.nodes[2]
    assert "1 more index group" in first.cli("admin", "cluster", "expand", "it", "--apply").stdout
    wait_for(lambda: len(first.cli_json("admin", "cluster", "groups", "it")) == 4, "the control plane and three index groups", 30)
    for n in range(3):
        last.s3().create_bucket(Bucket=f"bucket{n}")
        last.s3().put_object(Bucket=f"bucket{n}", Key="k", Body=b"%d" % n)
    for node in cluster.nodes:
        node.kill()
    cluster.start()
    assert [first.s3().get_object(Bucket=f"bucket{n}", Key="k")["Body"].read() for n in range(3)] == [b"0", b"1", b"2"]


AWAY = {
    "off": (lambda node: node.kill(), lambda node: node.spawn()),
    "cut off": (lambda node: node.process.send_signal(signal.SIGSTOP), lambda node: node.process.send_signal(signal.SIGCONT)),
}


@pytest.mark.parametrize("how", AWAY)
def test_who_was_taken_out_while_it_was_away_learns_it(how, make_cluster, tmp_path):
    cluster = make_cluster(n_nodes=3, n_drives=1, env=FAST_TIMERS).start()
    join(cluster, tmp_path / "new", n_drives=1)
    first, lost = cluster.nodes[0], cluster.nodes[3]
    leaves, returns = AWAY[how]
    leaves(lost)
    wait_for(lambda: rows(first)[4]["state"] == "down", "it is seen", 30)
    first.cli("admin", "node", "lost", "it", "4", "--yes")
    wait_for(lambda: rows(first)[4]["state"] == "removed", "it is out", 120)
    returns(lost)
    # It is told by the control plane, or by another node when that has forgotten it.
    # Only then, a start is in vain for good (deploy/systemd): the control plane refuses a life, and soon forgets the node.
    assert lost.exit_code(30) in (1, TAKEN_OUT)
    assert any(said in lost.log() for said in ("the node was removed", "taken out of the cluster", "removed from the cluster"))


def test_an_empty_node_at_a_known_address_is_told_what_to_do(make_cluster):
    cluster = make_cluster(n_nodes=3, n_drives=1).start()
    lost = cluster.nodes[2]
    lost.kill()
    for drive in lost.drives:
        drive.rename(f"{drive}.away")
    lost.args = ["--found-new"]
    lost.spawn()
    assert lost.exit_code(30) == 1
    assert "admin node lost" in lost.log(), lost.log()[-2000:]


def census(node):
    """Proves that every object has all its shards."""
    job = node.cli_json("admin", "census", "it", "--wait")[-1]
    assert job["state"] == "done", job
    return job


@pytest.mark.parametrize("n_nodes", [3, pytest.param(4, marks=pytest.mark.long(205))], ids=["replicated", "erasure-coded"])
def test_a_node_is_drained_and_leaves(make_cluster, tmp_path, n_nodes):
    cluster = make_cluster(n_nodes=n_nodes, n_drives=1, env=FAST_TIMERS).start()
    content = Content(cluster.nodes[0], n_small=20).fill()
    join(cluster, tmp_path / "new", n_drives=1)
    first, leaving = cluster.nodes[0], cluster.nodes[n_nodes - 1]
    number = leaving.number()
    first.s3().create_bucket(Bucket="load")
    with Load(cluster, "load", n_workers=n_nodes, pause=2) as load:
        first.cli("admin", "node", "drain", "it", str(number), "--yes", "--wait", timeout=300)
    # It ends by itself: what it had is elsewhere.
    assert leaving.exit_code(60) == TAKEN_OUT
    assert "taken out of the cluster" in leaving.log()
    cluster.nodes.remove(leaving)
    load.check(first)
    content.check()
    census(first)
    assert rows(first)[number]["state"] == "removed"
    for node in cluster.nodes:
        node.kill()
    cluster.start()
    load.check(first)
    content.check()


@pytest.mark.long(95)
def test_old_objects_are_laid_out_as_new_ones(make_cluster, tmp_path):
    """Three nodes store everything three times; four need half as much again."""
    cluster = make_cluster(n_nodes=3, n_drives=1).start()
    content = Content(cluster.nodes[0], n_small=20).fill()
    join(cluster, tmp_path / "new", n_drives=1)
    first = cluster.nodes[0]

    def restriped():
        return [job for job in first.cli_json("admin", "job", "list", "it") if job["work"] == "restripe"]

    with Load(cluster, BUCKET, prefix="load/", pause=0.5) as load:
        applied = first.cli("admin", "cluster", "expand", "it", "--apply")
        assert "are re-encoded" in applied.stdout, applied.stdout
        wait_for(lambda: restriped() and all(job["state"] == "done" for job in restriped()), "old objects are written anew", 180)
    load.check(first)
    content.objects |= load.written
    content.check()
    assert sum(job["bytes"] for job in restriped()) > 0
    census(first)
    # What is left of them lies as the new ones do: any node may go.
    cluster.nodes[1].kill()
    content.check()


@pytest.mark.long(160)
def test_four_nodes_become_three(make_cluster):
    """Each has a shard of every object, and so they could not once."""
    cluster = make_cluster(n_nodes=4).start()
    content = Content(cluster.nodes[0], n_small=20).fill()
    first, leaving = cluster.nodes[0], cluster.nodes[3]
    number = leaving.number()
    refused = first.cli("admin", "node", "drain", "it", str(number), "--yes", check=False)
    assert refused.returncode == 6 and "cluster expand" in refused.stderr, refused
    first.cli("admin", "node", "drain", "it", str(number), "--yes", "--force")
    first.cli("admin", "cluster", "expand", "it", "--apply")
    first.cli("admin", "node", "drain", "it", str(number), "--wait", timeout=300)
    assert leaving.exit_code(60) == TAKEN_OUT
    cluster.nodes.remove(leaving)
    content.put("among/three", 300_000)
    census(first)
    wait_for(lambda: first.health()["can_lose_nodes"] == 1, "a node may be lost", 30)
    cluster.nodes[1].kill()
    content.check()


@pytest.mark.long(100)
def test_a_lost_node_is_replaced_by_an_empty_one(make_cluster):
    cluster = make_cluster(n_nodes=4, n_drives=1).start()
    content = Content(cluster.nodes[0], n_small=20).fill()
    first, lost = cluster.nodes[0], cluster.nodes[2]
    number = lost.number()
    lost.kill()
    for drive in lost.drives:
        drive.rename(f"{drive}.away")
    wait_for(lambda: rows(first)[number]["state"] == "down", "it is seen", 30)
    first.cli("admin", "node", "lost", "it", str(number), "--yes")
    lost.args = ["--found-new"]
    lost.start()
    content.store = lost
    content.check()
    wait_for(lambda: rows(first)[number]["state"] == "removed", "all it had is on the new one", 240)
    census(first)
    wait_for(lambda: first.health()["can_lose_nodes"] == 1, "as safe as before", 30)

    # Any other one may go now.
    cluster.nodes[1].kill()
    content.store = first
    content.check()
