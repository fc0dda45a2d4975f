"""A start tolerates dead and hung drives, finds nodes that have all moved, and detects a reset to a snapshot."""

import os
import shutil
import signal
import subprocess

import pytest
from harness.store import free_port, wait_all_ready, wait_for
from test_metadata import check_objects, node_states, put_objects, wait_can_lose


def make_unreadable(drive):
    """A link to itself fails every access, as a dead drive that is still mounted does. Returns where the content is."""
    aside = drive.rename(drive.with_suffix(".aside"))
    drive.symlink_to(drive.name)
    return aside


def copy_drives(node):
    saved = node.home / "snapshot"
    saved.mkdir()
    subprocess.run(["cp", "-a", "--sparse=always", *node.drives, saved], check=True)
    return saved


def reset_drives(node, saved):
    for drive in node.drives:
        shutil.rmtree(drive)
        (saved / drive.name).rename(drive)


def test_a_node_starts_without_an_unreadable_drive_and_takes_it_back(make_store):
    store = make_store().start()
    objects = put_objects(store, n=1)
    store.kill()
    drive = store.drives[0]
    aside = make_unreadable(drive)
    check_objects(store.start(), objects)
    assert any("can't be read" in line and str(drive) in line for line in store.log().splitlines())
    store.wait_drive(drive, "down")
    drive.unlink()
    aside.rename(drive)
    store.wait_drive(drive, "ok")


@pytest.mark.ci
def test_no_store_is_created_beside_an_unreadable_drive(make_store):
    store = make_store(args=["--force-init"])
    for drive in store.drives:
        drive.mkdir()
    make_unreadable(store.drives[3])
    store.spawn()
    assert store.exit_code() == 1
    assert f"{store.drives[3]} can't be read" in store.log()
    assert not any(entry for drive in store.drives[:3] for entry in drive.iterdir())


@pytest.mark.long(55)
def test_a_node_starts_without_a_hung_drive_and_takes_it_back(make_store):
    """Opening a named pipe blocks until it has a writer. One store hangs at its first step, the others at later ones."""
    files = ["node/seal.key", "meta/witness.lp", "map/store.lp"]
    hung = []
    for pattern in files:
        store = make_store().start()
        objects = put_objects(store, n=1)
        store.kill()
        file = next((store.drives[0] / "lakeport").glob(pattern))
        content = file.read_bytes()
        file.unlink()
        os.mkfifo(file)
        hung.append((store, objects, file, content))
    for store, *_ in hung:
        store.spawn()
    for store, objects, file, content in hung:
        store.wait_ready()
        check_objects(store, objects)
        assert any("does not respond" in line and str(store.drives[0]) in line for line in store.log().splitlines())
        if file.name == "seal.key":
            store.wait_drive(store.drives[0], "down")
        pipe = os.open(file, os.O_RDWR)
        file.with_name("restored").write_bytes(content)
        file.with_name("restored").rename(file)
        os.write(pipe, content)
        os.close(pipe)
    for store, *_ in hung:
        wait_can_lose(store, 2, within=180)
        assert store.terminate(120) == 0


def test_all_nodes_move_to_new_addresses(make_cluster):
    cluster = make_cluster(n_nodes=3, n_drives=1).start()
    objects = put_objects(cluster.nodes[0], n=1)
    for node in cluster.nodes:
        node.kill()
        node.port, node.cluster_port = free_port(), free_port()
        node.endpoint = f"http://127.0.0.1:{node.port}"
    check_objects(cluster.start().nodes[2], objects)


@pytest.mark.long(40)
@pytest.mark.parametrize("taken", ["stopped", "running"])
def test_a_node_that_was_reset_to_a_snapshot_stops_and_then_rejoins(make_cluster, taken):
    cluster = make_cluster(n_nodes=3, n_drives=1).start()
    first, _, third = cluster.nodes
    objects = put_objects(first, n=1)
    if taken == "stopped":
        third.kill()
        saved = copy_drives(third)
        third.start()
    else:
        first.cli("admin", "config", "set", "it", "rebalance", "off")
        third.process.send_signal(signal.SIGSTOP)
        saved = copy_drives(third)
        third.process.send_signal(signal.SIGCONT)
        cluster.give_leadership(first)
    first.wait_drive(third.drives[0], "ok")
    objects |= put_objects(third, bucket="later")
    check_objects(third, objects)
    third.kill()
    reset_drives(third, saved)

    third.spawn()
    assert third.exit_code() == 1
    assert "E-META-002" in third.log()
    wait_for(lambda: node_states(first)[3] != "ok", "the node is not listed as ok")
    third.spawn()
    wait_all_ready(cluster.nodes)
    assert third.number() == 4
    # Before any verification, which would find the missing shards by itself.
    wait_for(lambda: "checked a drive for lost shards" in third.log(), "the drive is checked", 300)
    wait_for(lambda: third.cli("admin", "verify", "it", "--wait", check=False).returncode == 0, "no shard is missing", 300)
    check_objects(third, objects)
