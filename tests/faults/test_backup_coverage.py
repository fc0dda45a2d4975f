"""What a backup covers, where it may be kept, and a restore after the loss of all drives."""

import pytest
from botocore.exceptions import ClientError
from harness.content import BUCKET
from harness.store import wait_for, wipe
from test_backup import backup, backup_json, can_read, key_file, make_user, refused, restore_cluster


def test_the_store_is_no_location_under_any_name(make_store, tmp_path):
    store, key = make_store(n_drives=1).start(), key_file(tmp_path / "key")
    store.s3().create_bucket(Bucket="vault")
    (tmp_path / "secret").write_text(store.password)
    credentials = ["--access-key", store.user, "--secret-file", tmp_path / "secret"]
    for host in ("127.0.0.1", "localhost"):
        endpoint = ["--endpoint", f"http://{host}:{store.port}"]
        assert "part of this store" in refused(store, "BackupRefused", "configure", "it", "s3://vault/a b", *key, *endpoint, *credentials)
    assert store.s3().list_objects_v2(Bucket="vault")["KeyCount"] == 0

    link, outside = tmp_path / "link", tmp_path / "outside"
    outside.mkdir()
    link.symlink_to(outside)
    backup(store, "configure", "it", link, *key, "--every", "off")
    link.unlink()
    link.symlink_to(store.drives[0])
    assert "part of this store" in backup(store, "create", "it", check=False).stderr
    refused(store, "BackupRefused", "configure", "it", link / "backups", *key)


@pytest.mark.ci
def test_backups_say_what_they_cover(make_store, tmp_path):
    store, key = make_store(n_drives=1).start(), key_file(tmp_path / "key")

    configure = "configure", "it", tmp_path / "backups", *key
    assert "can lack large objects" in backup(store, *configure, "--every", "30d", check=False).stderr
    done = backup(store, *configure, "--every", "24h")
    assert "16 KiB" in done.stdout and "garbage.grace" not in done.stderr
    assert "goes from 24 to 2" in backup(store, *configure, "--keep", "2", check=False).stderr
    assert "kept until" in backup(store, "create", "it").stdout and "kept until" in backup(store, "list", "it").stderr
    status = backup_json(store, "status", "it")[0]
    assert status["coverage"]["shardsUntil"] > status["lastSuccess"]["startedAt"]
    assert status["config"]["keep"] == 24


def fill_and_back_up(store, folder, key):
    s3 = store.s3()
    s3.create_bucket(Bucket=BUCKET)
    s3.put_object(Bucket=BUCKET, Key="size/1", Body=b"x")
    s3.put_object(Bucket=BUCKET, Key="large", Body=bytes(100_000))
    alice = make_user(store)
    backup(store, "configure", "it", folder, *key, "--every", "off")
    backup(store, "create", "it")
    return alice


def check_restored(store, alice):
    s3 = store.s3()
    assert can_read(store, alice["accessKey"], alice["secretKey"])
    wait_for(lambda: backup_json(store, "check", "it", check=False)[0].get("lost"), "the check finds a lost object")
    lost, totals, _ = backup_json(store, "check", "it", check=False)
    assert (lost["key"], totals["checked"], totals["lost"]) == ("large", 2, 1)
    with pytest.raises(ClientError, match="lost or damaged"):
        store.s3(retries={"total_max_attempts": 1}).get_object(Bucket=BUCKET, Key="large")
    s3.delete_object(Bucket=BUCKET, Key="large")
    s3.put_object(Bucket=BUCKET, Key="new", Body=b"new" * 100_000)
    assert s3.get_object(Bucket=BUCKET, Key="new")["Body"].read() == b"new" * 100_000
    backup(store, "check", "it")
    backup(store, "confirm", "it", "--yes")


def test_a_node_is_restored_onto_new_drives(make_store, tmp_path):
    store, folder, key = make_store().start(), tmp_path / "backups", key_file(tmp_path / "key")
    alice = fill_and_back_up(store, folder, key)
    store.kill()
    store.drives = [store.home / f"new{n}" for n in range(4)]
    restore = ["restore", folder, *store.drives, *key]
    assert "--new-drives" in refused(store, "BackupRefused", *restore, "--yes")
    assert "had 4 drives" in refused(store, "BackupRefused", "restore", folder, store.drives[0], *key, "--new-drives", "--yes")
    store.drives[3].mkdir()
    (store.drives[3] / "photo").touch()
    assert "not empty" in refused(store, "BackupRefused", *restore, "--new-drives", "--yes")
    (store.drives[3] / "photo").unlink()
    assert "Nothing was changed" in backup(store, *restore, "--new-drives").stdout and not store.drives[0].exists()
    backup(store, *restore, "--new-drives", "--yes")
    check_restored(store.start(), alice)


@pytest.mark.long(20)
def test_a_cluster_is_restored_onto_new_drives(make_cluster, tmp_path):
    cluster, folder, key = make_cluster(n_nodes=3, n_drives=1).start(), tmp_path / "backups", key_file(tmp_path / "key")
    alice = fill_and_back_up(cluster.nodes[0], folder, key)
    numbers = [node.number() for node in cluster.nodes]
    cluster.close()
    for node, number in zip(cluster.nodes, numbers, strict=True):
        wipe(node.drives[0], "content")
        restore = ["restore", folder, *node.drives, *key, "--new-drives", "--yes"]
        assert "--node" in refused(node, "BackupRefused", *restore)
        backup(node, *restore, "--node", number)
    restore_cluster(cluster.nodes, tmp_path, folder, *key)
    check_restored(cluster.start().nodes[1], alice)
