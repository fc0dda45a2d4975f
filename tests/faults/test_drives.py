"""Of four drives any two may be lost, emptied, unmounted or rot: with the server running, and across
a restart. Every read is compared byte by byte."""

import itertools
import subprocess
import time

import pytest
from botocore.exceptions import ClientError
from harness.selection import LONG
from harness.content import BUCKET, Content
from harness.store import mount, unmount, wait_for, wipe

# A server looks for missing drives every two seconds.
SEARCHES_S = 5
HOWS = ["content", "folder", "swapped"]
# Drives of the pair, and how each is lost.
LOSSES = [((0, 1), ("swapped", "content"))]
if LONG:
    LOSSES = [(pair, hows) for pair in itertools.combinations(range(4), 2) for hows in [HOWS[:2], HOWS[1:]]]


def others(pair):
    return [n for n in range(4) if n not in pair]


def refused(content, key):
    """A write that must not be accepted; it may not hang either."""
    began = time.monotonic()
    with pytest.raises(ClientError) as e:
        content.put(key, 100_000)
    assert e.value.response["ResponseMetadata"]["HTTPStatusCode"] == 503
    assert time.monotonic() - began < 30


@pytest.mark.parametrize("pair,hows", LOSSES)
def test_two_drives_are_lost_and_replaced(make_store, pair, hows):
    store = make_store().start()
    content = Content(store).fill()
    drives = [store.drives[n] for n in pair]
    for drive, how in zip(drives, hows):
        wipe(drive, how)
    content.check()
    # A drive whose files were taken away still takes writes, to nowhere: it must be seen.
    for drive in drives:
        store.wait_drive(drive, "down")
    assert store.health()["can_lose_drives"] == 0
    content.check()
    refused(content, "refused/1")

    store.restart()
    assert "drive is missing" in store.log()
    assert not any((d / "lakeport").exists() for d in drives), "a lost drive was formatted"
    content.check()
    refused(content, "refused/2")
    # Small objects need no drive but those with the metadata.
    for drive in drives:
        store.replace(drive)
    job = store.heal()
    assert job["writes"] > 0
    content.check()
    assert store.heal()["shardsHealed"] == 0, "the first heal left something"
    wait_for(lambda: store.health()["can_lose_drives"] == 2, "all is as it was")

    # All that the other two had is on the new ones: shards, records, keys.
    wait_for(lambda: metadata_copies(store) == 3, "the metadata is on new drives too")
    content.put("after/replace", 3_000_000)
    store.kill()
    for n in others(pair):
        wipe(store.drives[n], "content")
    store.start()
    content.check()


def metadata_copies(store):
    metrics = store.get("/_lakeport/metrics")[1]
    lines = [line for line in metrics.splitlines() if line.startswith("lakeport_kv_mirror_live_copies")]
    return float(lines[0].split()[-1]) if lines else 0


def test_a_heal_that_is_killed_goes_on_by_itself(make_store):
    store = make_store().start()
    content = Content(store, n_small=20).fill()
    for n in (1, 3):
        wipe(store.drives[n], "content")
        store.wait_drive(store.drives[n], "down")
    for n in (1, 3):
        store.replace(store.drives[n])
    store.restart()
    wait_for(lambda: any(j["state"] == "done" for j in store.cli_json("admin", "job", "list", "it")),
             "the heal went on", 90)
    assert store.heal()["shardsHealed"] == 0
    wait_for(lambda: metadata_copies(store) == 3, "the metadata is on new drives too")
    store.kill()
    for n in (0, 2):
        wipe(store.drives[n], "folder")
    store.start()
    content.check()


def test_writes_go_on_without_one_drive_and_it_catches_up(make_store):
    store = make_store().start()
    content = Content(store, n_small=20).fill()
    away = store.drives[2]
    unmount(away)
    store.wait_drive(away, "down")
    content.put("away/running", 3_000_000)
    store.restart()
    content.put("away/restarted", 3_000_000)
    content.put_multipart("away/parts", [5 << 20, 99])
    content.check()
    assert not list(away.iterdir()), "something was written where a drive was"
    mount(away)
    store.wait_drive(away, "ok")
    content.check()
    # What was written meanwhile is on it soon, without anybody asking.
    wait_for(lambda: store.heal()["shardsHealed"] == 0, "debts are paid")
    wait_for(lambda: metadata_copies(store) == 3, "its copy of the metadata is filled")
    store.kill()
    for n in (0, 1):
        wipe(store.drives[n], "content")
    store.start()
    content.check()


@pytest.mark.ci
@pytest.mark.parametrize("pair", itertools.combinations(range(4), 2) if LONG else [(0, 2)])
def test_bit_rot_on_two_drives(make_store, pair):
    store = make_store().start()
    content = Content(store, n_small=20).fill()
    rotten = [store.drives[n] for n in pair]
    for round in range(4 if LONG else 1):
        for drive in rotten:
            assert content.damage(drive, 300, seed=f"{round}/{drive.name}") > 0
        content.check()
    job = store.heal()
    bitrot = [line for line in store.get("/_lakeport/metrics")[1].splitlines() if line.startswith("lakeport_bitrot_detected_total")]
    assert sum(float(line.split()[-1]) for line in bitrot) > 0, "nobody saw the damage"
    wait_for(lambda: store.heal()["shardsHealed"] == 0, "the damage is mended")
    content.check()
    store.kill()
    for n in others(pair):
        wipe(store.drives[n], "content")
    store.start()
    content.check()


@pytest.mark.parametrize("folders", [("data",), ("map",), ("meta", "guard", "witness", "node")] if LONG else [("map", "meta", "guard", "witness", "node")])
def test_rot_of_everything_but_shards_across_a_restart(make_store, folders):
    store = make_store().start()
    content = Content(store, n_small=20).fill()
    store.kill()
    for drive in (store.drives[0], store.drives[3]):
        assert content.damage(drive, 20, seed=drive.name, folders=folders) > 0
    store.start()
    content.check()


def test_unmounted_drives_never_become_a_new_store(make_store):
    store = make_store().start()
    content = Content(store, n_small=5).fill()
    store.kill()
    for drive in store.drives:
        unmount(drive)
    store.spawn()
    assert store.exit_code() != 0
    assert "is it unmounted?" in store.log(), store.log()
    assert not any(list(drive.iterdir()) for drive in store.drives)
    # With one of four back nothing can be read, and nothing may be made up.
    mount(store.drives[3])
    store.spawn()
    wait_for(lambda: store.process.poll() is not None or "lakeport is up" in store.log(), "it refuses or is up")
    assert not any(list(drive.iterdir()) for drive in store.drives[:3])
    store.close()
    # With two, everything.
    mount(store.drives[1])
    store.start()
    content.check()
    mount(store.drives[0])
    mount(store.drives[2])
    for drive in store.drives:
        store.wait_drive(drive, "ok")
    content.put("all/back", 1_000_000)
    content.check()


def test_reads_and_writes_while_drives_come_and_go(make_store):
    """One drive after another vanishes and returns under a load; what was acknowledged stays."""
    store = make_store().start()
    store.s3().create_bucket(Bucket=BUCKET)
    content, n = Content(store), 0
    for drive in store.drives * (3 if LONG else 1):
        unmount(drive)
        for _ in range(8):
            n += 1
            try:
                content.put(f"load/{n}", 70_000)
            except ClientError as e:
                # Unknown: neither state would be wrong, so it is not looked at.
                assert e.response["ResponseMetadata"]["HTTPStatusCode"] >= 500
        mount(drive)
        store.wait_drive(drive, "ok")
    s3 = store.s3()
    assert len(content.objects) >= n * 0.8
    for bucket, key, version, body in content.items():
        assert content.wrong(s3, bucket, key, version, body) is None
    store.restart()
    for bucket, key, version, body in content.items():
        assert content.wrong(s3, bucket, key, version, body) is None


def test_a_drive_that_was_added_is_found_after_a_restart(make_store):
    """Also when nobody has named it in the command line."""
    store = make_store().start()
    new = store.home / "added"
    new.mkdir()
    added = store.cli_json("admin", "drive", "add", "it", "1", str(new))[0]["id"]
    store.restart()
    wait_for(lambda: f'lakeport_drive_state{{drive="{added}",path="{new}"}} 1' in store.get("/_lakeport/metrics")[1], "it is open", 30)


def copy_drive(original, copy):
    subprocess.run(["cp", "-a", "--sparse=always", original, copy], check=True)


def file_states(drive):
    return {path: (path.stat().st_size, path.stat().st_mtime_ns) for path in drive.rglob("*")}


@pytest.mark.parametrize("n_drives", [pytest.param(1, marks=pytest.mark.ci), 4])
def test_a_server_on_copies_of_its_drives_leaves_the_originals_alone(make_store, n_drives):
    store = make_store(n_drives=n_drives).start()
    content = Content(store, n_small=5).fill()
    store.terminate()
    originals, store.drives = store.drives, [drive.with_name(f"copy-of-{drive.name}") for drive in store.drives]
    for original, copy in zip(originals, store.drives):
        copy_drive(original, copy)
    before = [file_states(drive) for drive in originals]
    store.start()
    content.put("on/the/copy", 500_000)
    # The original must not stand in for a copy that is offline.
    unmount(store.drives[0])
    wait_for(lambda: "the drive is offline until it returns" in store.log(), "the copy is missed")
    time.sleep(SEARCHES_S)
    mount(store.drives[0])
    wait_for(lambda: "drive is back" in store.log(), "the copy is back")
    wait_for(lambda: all(row["state"] == "ok" for row in store.drive_rows().values()), "all drives are ok")
    content.check()
    assert [file_states(drive) for drive in originals] == before


def test_an_original_does_not_stand_in_for_a_copy_that_is_missing_at_the_start(make_store):
    store = make_store().start()
    content = Content(store, n_small=5).fill()
    store.terminate()
    originals, store.drives = store.drives, [drive.with_name(f"copy-of-{drive.name}") for drive in store.drives]
    for original, copy in zip(originals, store.drives):
        copy_drive(original, copy)
    before = [file_states(drive) for drive in originals]
    unmount(store.drives[0])
    store.start()
    time.sleep(SEARCHES_S)
    assert "drive is back" not in store.log()
    content.put("on/the/copy", 500_000)
    mount(store.drives[0])
    wait_for(lambda: "drive is back" in store.log(), "the copy is found")
    wait_for(lambda: all(row["state"] == "ok" for row in store.drive_rows().values()), "all drives are ok")
    content.check()
    assert [file_states(drive) for drive in originals] == before


@pytest.mark.parametrize("n_drives", [1, 4])
@pytest.mark.parametrize("has_meta_dir", [False, True])
def test_a_server_does_not_start_with_a_drive_and_its_copy(make_store, tmp_path, n_drives, has_meta_dir):
    store = make_store(n_drives=n_drives, args=["--meta-dir", str(tmp_path / "meta")] if has_meta_dir else []).start()
    content = Content(store, n_small=5).fill()
    store.terminate()
    copy = store.home / "copy"
    copy_drive(store.drives[0], copy)
    store.start()
    content.put("after/the/copy", 500_000)
    store.terminate()
    store.drives.insert(0, copy)
    store.spawn()
    assert store.exit_code() != 0
    # A copy of a metadata store is noticed before the drives are opened.
    refusal = f"{copy} and {store.drives[1]} hold copies of the same drive" if has_meta_dir else "holds the same copy as"
    assert refusal in store.log()
    store.drives.remove(copy)
    store.start()
    content.check()


def test_a_copy_that_appears_later_is_ignored(make_store):
    store = make_store().start()
    content = Content(store, n_small=5).fill()
    store.terminate()
    copy = store.home / "copy"
    copy_drive(store.drives[0], copy)
    unmount(copy)
    store.drives.append(copy)
    store.start()
    mount(copy)
    wait_for(lambda: f"{store.drives[0]} and {copy} hold copies of the same drive" in store.log(), "the copy is refused")
    content.put("after/the/copy", 500_000)
    unmount(store.drives[0])
    store.wait_drive(store.drives[0], "down")
    time.sleep(SEARCHES_S)
    assert "drive is back" not in store.log()
    mount(store.drives[0])
    store.wait_drive(store.drives[0], "ok")
    content.check()
