"""A node starts on file systems that are full, new, or lack a feature."""

import ctypes
import errno
import os
import platform
import struct
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from botocore.exceptions import ClientError
from harness.store import wait_for
from harness.volumes import MIB, volumes


@pytest.fixture(params=["tmpfs", pytest.param("ext4", marks=pytest.mark.long(10))])
def mounts(request, tmp_path, make_store):
    with volumes(tmp_path, on_disk=request.param == "ext4") as made:
        yield made


def write(store, objects, *keys):
    for key in keys:
        body = os.urandom(300_000)
        store.s3().put_object(Bucket="kept", Key=key, Body=body)
        objects[key] = body


def reads_all(store, objects):
    s3 = store.s3()
    return all(s3.get_object(Bucket="kept", Key=key)["Body"].read() == body for key, body in objects.items())


def states(store):
    return {row["state"] for row in store.drive_rows().values()}


@pytest.mark.parametrize("stop", ["terminate", "kill"])
@pytest.mark.parametrize("metadata", ["apart", "on-drives"])
def test_drives_that_are_full_at_a_start_serve_reads_and_recover(make_store, mounts, tmp_path, metadata, stop):
    store, objects = make_store(args=["--meta-dir", str(tmp_path / "meta")] if metadata == "apart" else []), {}
    mounts.give_to([store], 256)
    store.start().s3().create_bucket(Bucket="kept")
    write(store, objects, *"abcdefgh")
    getattr(store, stop)()
    for drive in store.drives:
        mounts.fill(drive)
    # Twice, since the first start can save nothing on the drives.
    for _ in range(2):
        store.close()
        store.start()
        assert reads_all(store, objects)
    wait_for(lambda: sum(reason.endswith(" is full") for reason in store.health()["reasons"]) >= 4, "health names the full drives", 10)
    assert not [reason for reason in store.health()["reasons"] if "not found" in reason or "failed" in reason]
    with pytest.raises(ClientError, match="XLakeportStorageFull"):
        write(store, objects, "refused")
    for drive in store.drives:
        mounts.empty(drive)
    wait_for(lambda: reads_all(store, objects) and store.get("/_lakeport/health/cluster")[0] == 200 and states(store) == {"ok"},
             "the drives recover without a failed read")
    time.sleep(1.5)
    write(store, objects, "later")
    store.restart()
    assert reads_all(store, objects)
    assert "rebuilding" not in store.log_file.read_text()


def test_a_full_drive_without_its_extent_map_serves_reads(make_store, mounts, tmp_path):
    store, objects = make_store(n_drives=1, args=["--meta-dir", str(tmp_path / "meta")]), {}
    mounts.give_to([store], 256)
    store.start().s3().create_bucket(Bucket="kept")
    write(store, objects, *"abc")
    store.terminate()
    [current] = mounts.outside(store.drives[0]).rglob("CURRENT")
    current.unlink()
    mounts.fill(store.drives[0])
    assert reads_all(store.start(), objects)
    mounts.empty(store.drives[0])
    wait_for(lambda: store.get("/_lakeport/health/cluster")[0] == 200, "the drive recovers")
    time.sleep(1.5)
    write(store, objects, "later")
    store.restart()
    assert reads_all(store, objects) and "rebuilding" not in store.log()


def test_a_node_whose_reserves_are_used_up_asks_for_space(make_store, mounts):
    store, objects = make_store(), {}
    mounts.give_to([store], 256)
    store.start().s3().create_bucket(Bucket="kept")
    write(store, objects, "a")
    store.kill()
    for drive in store.drives:
        for reserve in mounts.outside(drive).rglob("reserve"):
            reserve.unlink()
        mounts.fill(drive)
    store.spawn()
    assert store.exit_code() != 0 and "free some space" in store.log() and "restore" not in store.log()
    for drive in store.drives:
        mounts.empty(drive)
    assert reads_all(store.start(), objects)


def test_health_says_why_a_drive_cannot_be_opened(make_store):
    store = make_store().start()
    store.terminate()
    for superblock in store.drives[3].rglob("superblock*"):
        superblock.write_bytes(bytes(MIB))
    store.start()
    wait_for(lambda: any("can't be opened" in reason for reason in store.health()["reasons"]), "health has the cause", 15)


@pytest.mark.long(10)
def test_a_new_ext4_mount_is_an_empty_metadata_directory(make_store, tmp_path):
    meta = tmp_path / "meta"
    meta.mkdir()
    with volumes(tmp_path, on_disk=True) as disks:
        store = make_store(args=["--meta-dir", str(meta)])
        disks.give_to([store], 256)
        disks.mount(meta, 256)
        store.start().s3().create_bucket(Bucket="kept")
        store.restart()
        assert [bucket["Name"] for bucket in store.s3().list_buckets()["Buckets"]] == ["kept"]
        assert (disks.outside(meta) / "lost+found").is_dir()


@pytest.mark.ci
def test_a_metadata_directory_may_hold_only_what_a_new_mount_does(make_store, tmp_path):
    meta = tmp_path / "meta"
    (meta / "lost+found").mkdir(parents=True)
    (meta / "notes").touch()
    store = make_store(n_drives=1, args=["--meta-dir", str(meta)])
    store.spawn()
    assert store.exit_code() != 0 and "is not empty" in store.log()
    (meta / "notes").rename(meta / ".mounted")
    store.start()
    assert (meta / "lost+found").is_dir() and (meta / ".mounted").exists()


def refuse_rename_flags():
    """Makes renameat2(2) with a flag fail in this thread and its children, as on OpenZFS before 2.2."""
    load, jump_if_equal, finish, number_at, flags_at = 0x20, 0x15, 0x06, 0, 48
    renameat2, fail, allow = {"x86_64": 316, "aarch64": 276}[platform.machine()], 0x0005_0000 | errno.EINVAL, 0x7FFF_0000
    steps = [(load, 0, 0, number_at), (jump_if_equal, 0, 2, renameat2), (load, 0, 0, flags_at), (jump_if_equal, 0, 1, 0),
             (finish, 0, 0, allow), (finish, 0, 0, fail)]
    program = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *step) for step in steps))
    libc, no_new_privileges, set_seccomp, filter_mode = ctypes.CDLL(None, use_errno=True), 38, 22, 2
    assert libc.prctl(no_new_privileges, 1, 0, 0, 0) == 0
    assert libc.prctl(set_seccomp, filter_mode, struct.pack("HP", len(steps), ctypes.addressof(program)), 0, 0) == 0
    assert libc.syscall(renameat2, -1, b"", -1, b"", 1) == -1 and ctypes.get_errno() == errno.EINVAL


@pytest.mark.ci
def test_a_file_system_without_flags_for_rename_works(make_store):
    store, objects = make_store(n_drives=1), {}
    with ThreadPoolExecutor(1, initializer=refuse_rename_flags) as filtered:
        filtered.submit(store.start).result().s3().create_bucket(Bucket="kept")
        write(store, objects, *"ab")
        filtered.submit(store.restart).result()
        write(store, objects, "c")
        assert reads_all(store, objects)


@pytest.mark.parametrize("command", [pytest.param("ls it", marks=pytest.mark.long(30)), "table warehouse list it", "admin info it"])
def test_the_cli_says_that_a_node_is_starting(make_cluster, command):
    node = make_cluster(n_nodes=3, n_drives=1).nodes[0]
    node.spawn()
    wait_for(lambda: node.get("/_lakeport/health/live")[0] == 200, "the node listens")
    (node.home / "config").mkdir()
    node.cli("alias", "set", "it", node.endpoint, node.user, node.password, "--no-check")
    done = node.cli(*command.split(), check=False)
    assert done.returncode == 3 and "this node is starting" in done.stderr and "not Lakeport's" not in done.stderr, done.stderr
