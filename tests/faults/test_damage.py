"""`Can lose` counts the shards that a drive has lost, and the disks that drives share."""

import os
import shutil
import subprocess

import pytest
from harness.store import wait_for, wipe


def metric(store, name):
    lines = store.get("/_lakeport/metrics")[1].splitlines()
    return next(float(line.split()[-1]) for line in lines if line.startswith(name))


@pytest.mark.long(25)
def test_lost_segments_are_counted_and_repaired(make_store):
    store, data = make_store().start(), os.urandom(300_000)
    store.s3().create_bucket(Bucket="data")
    store.s3().put_object(Bucket="data", Key="k", Body=data)
    store.terminate()
    for drive in store.drives[:2]:
        for segment in (drive / "lakeport/data").glob("segment.*"):
            segment.unlink()
    store.start()
    # Nothing reads the object. As soon as two drives are promised, the two undamaged ones go.
    wait_for(lambda: store.health()["can_lose_drives"] == 2, "the shards are repaired", 120)
    assert metric(store, "lakeport_heal_shards_recorded_total") >= 2
    store.kill()
    for drive in store.drives[2:]:
        wipe(drive, "content")
    store.start()
    assert store.s3().get_object(Bucket="data", Key="k")["Body"].read() == data


@pytest.mark.long(30)
def test_a_drive_that_was_rolled_back_is_repaired_without_a_read(make_store, tmp_path):
    store, data = make_store().start(), os.urandom(300_000)
    store.s3().create_bucket(Bucket="data")
    store.terminate()
    drive = store.drives[0] / "lakeport"
    subprocess.run(["cp", "-a", "--sparse=always", drive, tmp_path / "snapshot"], check=True)

    def generation():
        return int.from_bytes((drive / "data/superblock.1").read_bytes()[80:88], "little")

    before = generation()
    store.start()
    # The second stamp shows that the first is recorded.
    for stamps in 1, 2:
        wait_for(lambda stamps=stamps: generation() - before > stamps << 20, "the drive is stamped", 60)
        store.s3().put_object(Bucket="data", Key="k", Body=data)
    store.kill()
    shutil.rmtree(drive)
    shutil.move(tmp_path / "snapshot", drive)
    store.start()
    wait_for(lambda: "\nlakeport_heal_shards_recorded_total" in store.get("/_lakeport/metrics")[1], "the loss is recorded", 60)
    wait_for(lambda: store.health()["can_lose_drives"] == 2, "the shard is repaired", 120)
    store.kill()
    for other in store.drives[2:]:
        wipe(other, "content")
    assert store.start().s3().get_object(Bucket="data", Key="k")["Body"].read() == data


@pytest.mark.ci
def test_folders_on_one_disk_survive_no_disk_failure(make_store):
    store = make_store().start()
    wait_for(lambda: store.health()["can_lose_drives"] == 2, "the tolerance is known")
    health = store.health()
    assert (health["cluster_ok"], health["reasons"], health["can_lose_disks"]) == (True, [], 0)
    for command in (("info",), ("cluster", "health")):
        assert "no disk failure is survived" in store.cli("admin", *command, "it").stdout
    drives = list(store.drive_rows().values())
    assert len({drive["fileSystem"] for drive in drives}) == 1
    assert metric(store, "lakeport_cluster_raw_bytes") == max(drive["capacityBytes"] for drive in drives)
