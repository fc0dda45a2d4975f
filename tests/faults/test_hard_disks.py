"""With the metadata on flash, nothing urgent waits for a data drive, and a rollback of the flash is still noticed."""

import shutil
from pathlib import Path

import pytest
from harness import hard_disk
from harness.gauges import metric
from harness.store import wait_for
from harness.volumes import volumes

needs_model = pytest.mark.skipif(not hard_disk.is_available(), reason="needs root, FUSE and mkfs.xfs")


def with_flash(store):
    store.args += [f"--meta-dir={store.home}/flash/{n}" for n in (1, 2)]
    return store


def put_inline(store, keys):
    s3 = store.s3()
    for key in keys:
        s3.put_object(Bucket="lake", Key=str(key), Body=b"small")


def guard_sequence(folder):
    slots = [path.read_bytes()[at:] for path in folder.rglob("raft-vote-guard") for at in (0, 16 << 10)]
    return max(int.from_bytes(slot[33:41]) for slot in slots)


@pytest.mark.ci
def test_a_rollback_of_all_flash_is_refused_and_admin_records_survive_it(make_store):
    store = with_flash(make_store(n_drives=1)).start()
    flash, earlier = store.home / "flash", store.home / "earlier"
    store.s3().create_bucket(Bucket="lake")
    store.kill()
    shutil.copytree(flash, earlier)
    put_inline(store.start(), range(3))
    store.cli("admin", "user", "create", "it/mirrored")
    acknowledged, drive = guard_sequence(flash), store.drives[0] / "lakeport"
    wait_for(lambda: guard_sequence(drive) >= acknowledged, "the guard on the drive has followed")
    wait_for(lambda: any(b"mirrored" in file.read_bytes() for file in drive.glob("audit-mirror/*.jsonl")), "the record is mirrored")
    assert not (drive / "audit").exists()
    store.kill()
    shutil.rmtree(flash)
    earlier.rename(flash)
    store.spawn()
    assert store.exit_code() != 0 and "E-META-001" in store.log()


def test_commits_votes_and_audit_records_need_no_data_drive(make_cluster, tmp_path):
    cluster = make_cluster(n_nodes=3, n_drives=1)
    with volumes(tmp_path, on_disk=True) as disks:
        disks.give_to([with_flash(node) for node in cluster.nodes], 512)
        first, *others = cluster.start().nodes
        first.s3().create_bucket(Bucket="lake")
        first.cli("admin", "config", "set", "it", "rebalance", "off")
        for node in cluster.nodes:
            disks.freeze(node.drives[0])
        for node in others:
            cluster.give_leadership(node)
            put_inline(node, range(20))
            node.cli("admin", "user", "create", f"it/user{node.port}")
            assert any(f"user{node.port}".encode() in file.read_bytes() for file in node.home.glob("flash/*/audit/changes-*"))
        # A drive that was waited for would have been given up.
        assert not any("Raft vote file" in node.log() or "audit log's drive is slow" in node.log() for node in cluster.nodes)


def test_a_node_whose_flash_is_replaced_rejoins(make_cluster):
    cluster = make_cluster(n_nodes=3, n_drives=1)
    first, *_, last = map(with_flash, cluster.nodes)
    cluster.start()
    first.s3().create_bucket(Bucket="lake")
    put_inline(first, ["before"])
    last.kill()
    # The guards stay, and name the node's former id.
    for copy in last.home.glob("flash/*/store-*"):
        shutil.rmtree(copy)
    assert last.start().s3().get_object(Bucket="lake", Key="before")["Body"].read() == b"small"
    assert metric(last, 'lakeport_raft_vote_guards{state="working"}') == 3


@needs_model
def test_flash_beside_a_hard_disk_gets_a_notice(make_store):
    store = with_flash(make_store(n_drives=2))
    with hard_disk.hard_disks(store.drives):
        for drive, flag in zip(store.drives, "01", strict=True):
            device = Path(hard_disk.run("findmnt", "--noheadings", "--output=SOURCE", drive))
            Path("/sys/block", device.name, "queue/rotational").write_text(flag)
        try:
            store.start()
            wait_for(lambda: any(f"flash ({store.drives[0]}" in notice for notice in store.health()["notices"]), "health names the drive")
            assert "share stripes" in store.log()
        finally:
            store.close()
