"""A founding that is broken off is begun anew by the next start, without anybody emptying drives."""

import random
import time

import pytest
from harness.selection import LONG
from harness.store import wait_for


def founding_time(store):
    began = time.monotonic()
    store.start()
    return time.monotonic() - began


def store_and_read(store, key="k"):
    s3 = store.s3()
    s3.create_bucket(Bucket="bucket")
    s3.put_object(Bucket="bucket", Key=key, Body=b"x" * 300_000)
    assert s3.get_object(Bucket="bucket", Key=key)["Body"].read() == b"x" * 300_000


@pytest.mark.parametrize("meta_dirs", [False, True])
def test_killed_at_random_moments(make_store, meta_dirs, tmp_path):
    seed = random.randrange(1 << 32)
    print("seed", seed)
    chance = random.Random(seed)
    typical = founding_time(make_store())
    for n in range(20 if LONG else (7 if not meta_dirs else 3)):
        args = ["--meta-dir", str(tmp_path / f"m{n}")] if meta_dirs else []
        store = make_store(args=args)
        n_kills = chance.choice([1, 1, 2, 3])
        for _ in range(n_kills):
            store.spawn()
            time.sleep(chance.uniform(0, typical))
            store.kill()
        store.start()
        left = [d for d in store.drives if (d / "lakeport" / "founding.json").exists()]
        assert not left, left
        store_and_read(store)
        store.restart()
        assert store.s3().get_object(Bucket="bucket", Key="k")["Body"].read() == b"x" * 300_000
        for drive in store.drives:
            assert store.drive_rows()[str(drive)]["state"] == "ok"
        store.close()


@pytest.mark.ci
def test_what_a_founding_never_touches(make_store):
    store = make_store()
    store.drives[1].mkdir()
    (store.drives[1] / "photo.jpg").write_text("mine")
    store.spawn()
    assert store.exit_code() != 0
    assert "a new store needs empty drives" in store.log()
    assert not any((d / "lakeport").exists() for d in store.drives)
    (store.drives[1] / "photo.jpg").unlink()
    store.start()


def test_a_founding_is_begun_anew_over_its_own_drives_only(make_store):
    store = make_store()
    store.spawn()
    wait_for((store.drives[3] / "lakeport" / "founding.json").exists, "the founding has begun")
    store.kill()
    all_drives, store.drives = store.drives, store.drives[:3]
    if (all_drives[3] / "lakeport" / "founding.json").exists():
        store.spawn()
        assert store.exit_code() != 0
        assert "an interrupted bootstrap used a different set of drives" in store.log()
        assert all((d / "lakeport" / "founding.json").exists() for d in all_drives)
    store.drives = all_drives
    store.start()
    store_and_read(store)
