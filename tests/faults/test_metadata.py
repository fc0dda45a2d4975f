"""Metadata is as durable as the data: copies follow the drives, a node without any rejoins, and drives can change nodes."""

import itertools
import os
import shutil
import subprocess

import pytest
from harness.store import BINARY, mount, remove, unmount, wait_all_ready, wait_for


def put_objects(node, n=4, size=300_000, bucket="data"):
    """Striped objects, and one that is stored in the metadata."""
    s3 = node.s3()
    s3.create_bucket(Bucket=bucket)
    objects = {(bucket, f"k{i}"): os.urandom(size) for i in range(n)} | {(bucket, "inline"): b"small"}
    for (_, key), body in objects.items():
        s3.put_object(Bucket=bucket, Key=key, Body=body)
    return objects


def check_objects(node, objects):
    s3 = node.s3(retries={"max_attempts": 5})
    for (bucket, key), body in objects.items():
        assert s3.get_object(Bucket=bucket, Key=key)["Body"].read() == body, key


def holders(node):
    return [drive for drive in node.drives if (drive / "lakeport" / "meta").is_dir()]


def live_copies(node):
    lines = node.get("/_lakeport/metrics")[1].splitlines()
    return next(int(float(line.split()[1])) for line in lines if line.startswith("lakeport_kv_mirror_live_copies"))


def wait_copies(node, n, without=()):
    def is_settled():
        return live_copies(node) == len(holders(node)) == n and not set(without) & set(holders(node))

    wait_for(is_settled, f"{n} metadata copies")


def wait_can_lose(node, drives, within=90):
    wait_for(lambda: node.health()["can_lose_drives"] == drives, f"can lose {drives} drives", within)


def node_states(node):
    return {row["id"]: row["state"] for row in node.cli_json("admin", "node", "list", "it")}


def add_drive(store, name):
    drive = store.home / name
    drive.mkdir()
    store.cli("admin", "drive", "add", "it", "1", str(drive))
    store.drives.append(drive)
    return drive


@pytest.mark.ci
def test_a_store_that_grows_from_one_drive_survives_losing_it(make_store):
    store = make_store(n_drives=1).start()
    for name in "d2", "d3", "d4":
        add_drive(store, name)
    assert "any 2 drives" in store.cli("admin", "cluster", "expand", "it", "--apply").stdout
    wait_copies(store, 3)
    objects = put_objects(store)
    store.kill()
    for drive in {store.drives[0], holders(store)[1]}:
        remove(drive)
    check_objects(store.start(), objects)


@pytest.mark.parametrize("n_dirs", [1, 2])
def test_can_lose_counts_the_metadata_directories(make_store, tmp_path, n_dirs):
    dirs = [tmp_path / f"meta{n}" for n in range(n_dirs)]
    store = make_store(args=[f"--meta-dir={path}" for path in dirs]).start()
    wait_can_lose(store, n_dirs - 1)
    assert holders(store) == []
    assert "any 2 drives" not in store.log() + store.cli("admin", "cluster", "expand", "it").stdout
    remove(dirs[0])
    wait_can_lose(store, {1: None, 2: 0}[n_dirs])


def test_copies_leave_lost_and_drained_drives_online(make_store):
    store = make_store(n_drives=5).start()
    objects = put_objects(store)
    lost, drained, _ = holders(store)
    unmount(lost)
    wait_copies(store, 3)
    mount(lost)
    wait_copies(store, 3, without=[lost])
    add_drive(store, "d6")
    store.cli("admin", "drive", "drain", "it", store.drive_rows()[str(drained)]["id"], "--yes")
    wait_copies(store, 3, without=[drained])
    store.kill()
    for drive in holders(store)[:2]:
        remove(drive / "lakeport" / "meta")
    check_objects(store.start(), objects)
    wait_copies(store, 3, without=[drained])


def test_a_single_node_without_metadata_formats_nothing(make_store):
    store = make_store().start()
    store.kill()
    gone = holders(store)
    for drive in gone:
        unmount(drive)
    store.spawn()
    assert store.exit_code() == 1 and "backup restore" in store.log()
    assert holders(store) == []
    for drive in gone:
        mount(drive)
    store.start()


def test_any_four_of_sixteen_drives_may_go(make_cluster):
    cluster = make_cluster(n_nodes=4, n_drives=4).start()
    first, second, third, _ = cluster.nodes
    objects = put_objects(third, n=16, size=2 << 20)
    wait_can_lose(third, 4)
    for node in first, second:
        node.kill()
        for drive in node.drives[:2]:
            remove(drive)
        node.spawn()
    wait_all_ready(cluster.nodes)
    check_objects(third, objects)
    wait_copies(first, 2)
    wait_can_lose(third, 0)


def test_a_node_without_metadata_rejoins_with_its_data_drives(make_cluster):
    cluster = make_cluster(n_nodes=3, n_drives=4).start()
    first, second, third = cluster.nodes
    objects = put_objects(second)
    first.kill()
    missing, emptied, kept = holders(first)
    missing.rename(f"{missing}.away")
    unmount(emptied)
    remove(kept / "lakeport" / "meta")
    first.start()
    assert node_states(first)[4] == "ok"
    check_objects(first, objects)

    # The old copies return. They are deleted, while running and at a start, and the shards beside them count again.
    mount(emptied)
    first.wait_drive(emptied, "ok")
    first.kill()
    missing.with_name(f"{missing.name}.away").rename(missing)
    first.start()
    wait_copies(first, 3)
    wait_can_lose(second, 4)
    assert set(node_states(first)) <= {1, 2, 3, 4}

    # Now every quorum and every read needs it.
    third.kill()
    check_objects(first, objects)
    check_objects(second, put_objects(first, n=0, bucket="later"))


@pytest.mark.long(20)
def test_nodes_wait_when_the_cluster_needs_their_metadata(make_cluster):
    """Nodes 1 and 4 leave the control plane its quorum, but not every index group."""
    cluster = make_cluster(n_nodes=4, n_drives=4).start()
    first, second, _, fourth = cluster.nodes
    objects = put_objects(second)
    away = holders(first) + holders(fourth)
    for node in first, fourth:
        node.kill()
    for drive in away:
        unmount(drive)
    for node in first, fourth:
        node.spawn()
    for node in first, fourth:
        wait_for(lambda node=node: "no quorum without node" in node.log(), "it is refused")
    for drive in away:
        mount(drive)
    wait_all_ready(cluster.nodes)
    check_objects(first, objects)


@pytest.mark.long(25)
def test_two_nodes_rejoin_after_quorum_recovery(make_cluster, tmp_path):
    cluster = make_cluster(n_nodes=4, n_drives=4).start()
    lost, left = cluster.nodes[:2], cluster.nodes[2:]
    objects = put_objects(left[0], n=16, size=2 << 20)
    for node in cluster.nodes:
        node.kill()
    for node in lost:
        for drive in holders(node):
            remove(drive / "lakeport" / "meta")
        for drive in node.drives[:2]:
            remove(drive)

    def recover(node, *words):
        return subprocess.run([BINARY, "recover", *words], env=node.env, capture_output=True, check=True).stdout

    files = [tmp_path / f"{node.port}.json" for node in left]
    for node, file in zip(left, files, strict=True):
        file.write_bytes(recover(node, "show", *node.drives))
    for node in left:
        recover(node, "apply", *node.drives, "--from", *files, "--yes")
    cluster.start()
    check_objects(lost[0], objects)
    wait_for(lambda: {node_states(left[0])[n] for n in (1, 2)} == {"removed"}, "their votes have moved", 120)


@pytest.mark.long(120)
def test_copies_are_remade_after_drives_are_given_up(make_cluster):
    cluster = make_cluster(n_nodes=4, n_drives=4).start()
    first, second, third, _ = cluster.nodes
    objects = put_objects(third, n=16, size=700_000)
    for node in first, second:
        drive = node.drives.pop(0)
        drive_id = third.drive_rows()[str(drive)]["id"]
        remove(drive)
        third.wait_drive(drive, "down")
        third.cli("admin", "drive", "lost", "it", drive_id, "--yes", "--wait", timeout=360)
        wait_copies(node, 3)
    wait_can_lose(third, 4)
    for node in first, second:
        node.kill()
        for drive in node.drives[:2]:
            remove(drive)
        node.spawn()
    wait_all_ready(cluster.nodes)
    check_objects(third, objects)


@pytest.mark.long(110)
def test_every_set_of_drives_within_can_lose_may_go(make_store, tmp_path):
    store = make_store().start()
    objects = put_objects(store)
    add_drive(store, "d5")
    lost = store.drives.pop(0)
    remove(lost)
    store.wait_drive(lost, "down")
    store.cli("admin", "drive", "lost", "it", store.drive_rows()[str(lost)]["id"], "--yes", "--wait", timeout=360)
    wait_can_lose(store, 2)
    store.kill()
    saved = tmp_path / "saved"
    saved.mkdir()
    subprocess.run(["cp", "-a", "--sparse=always", *store.drives, saved], check=True)
    for gone in itertools.combinations(store.drives, 2):
        for drive in store.drives:
            shutil.rmtree(drive, ignore_errors=True)
            if drive not in gone:
                subprocess.run(["cp", "-a", "--sparse=always", saved / drive.name, drive], check=True)
        check_objects(store.start(), objects)
        store.kill()


@pytest.mark.long(15)
def test_drives_of_a_dead_node_are_attached_to_another(make_cluster):
    cluster = make_cluster(n_nodes=4, n_drives=2).start()
    dead, second, third, fourth = cluster.nodes
    objects = put_objects(second, n=12)

    def attach(path, check=True):
        return third.cli("admin", "drive", "attach", "it", "2", str(path), check=check)

    assert "holds no Lakeport drive" in attach(second.home, check=False).stderr
    assert attach(dead.drives[0], check=False).returncode != 0, "a running server uses it"
    dead.kill()
    wait_for(lambda: node_states(second)[1] == "down", "node 1 is down")
    moved = [drive.rename(second.home / f"guest-{drive.name}") for drive in dead.drives]
    for drive in [*moved, moved[0]]:
        attach(drive)
        second.wait_drive(drive, "ok")
    second.drives += moved
    second.restart()
    third.cli("admin", "node", "lost", "it", "1", "--yes")
    wait_can_lose(third, 2)

    # Two shards of 2+2 are left only with those on the attached drives.
    for node in third, fourth:
        for drive in node.drives:
            (drive / "lakeport" / "data").rename(drive / "lakeport" / "data.away")
    wait_can_lose(second, 0)
    check_objects(second, objects)


@pytest.mark.long(15)
def test_a_running_node_loses_every_drive_with_a_copy(make_cluster):
    """It saves its metadata to the last drive, or exits and rejoins."""
    cluster = make_cluster(n_nodes=4, n_drives=4).start()
    first, second, _, _ = cluster.nodes
    objects = put_objects(second)
    for drive in holders(first):
        remove(drive)
    check_objects(second, objects)
    wait_for(lambda: first.process.poll() is not None or len(holders(first)) == live_copies(first) == 1, "it has reacted")
    first.close()
    check_objects(first.start(), objects)
    wait_can_lose(second, 1)
