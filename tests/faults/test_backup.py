"""Backups of the metadata, restore drills on one node and on a cluster, and the rotation of the sealing key."""

import json
import random
import re
import secrets
import shutil
import subprocess
import threading
import time
import urllib.request
from concurrent.futures import ThreadPoolExecutor

import boto3
import pyarrow as pa
import pytest
from botocore.exceptions import ClientError
from harness.content import BUCKET, VERSIONED, Content
from harness.selection import FAST_TIMERS, LONG, SPEEDUP
from harness.store import wait_all_ready, wait_for, wipe
from pyiceberg.catalog.rest import RestCatalog
from test_growth import join


def backup(store, *words, check=True):
    return store.cli("admin", "backup", *map(str, words), check=check)


def backup_json(store, *words, check=True):
    return store.cli_json("admin", "backup", *map(str, words), check=check)


def refused(store, code, *words):
    done = backup(store, *words, check=False)
    assert done.returncode != 0 and f"({code})" in done.stderr, done.stderr
    return done.stderr


def key_file(path):
    path.write_text(secrets.token_hex(32) + "\n")
    return ["--key-file", path]


def lose_metadata(node):
    """All but the shards: the metadata, the drives' maps and the sealing key."""
    node.close()
    for drive in node.drives:
        for folder in ("meta", "map", "node"):
            shutil.rmtree(drive / "lakeport" / folder, ignore_errors=True)


def metric(store, name):
    return float(re.search(rf"^{name} (\S+)$", store.get("/_lakeport/metrics")[1], re.M)[1])


def catalog(store):
    return RestCatalog("lake", uri=f"{store.endpoint}/_iceberg", warehouse="lake", credential=f"{store.user}:{store.password}",
                       **{"oauth2-server-uri": f"{store.endpoint}/_iceberg/v1/oauth/tokens", "s3.endpoint": store.endpoint,
                          "s3.region": "us-east-1", "s3.access-key-id": store.user, "s3.secret-access-key": store.password})


def make_table(store, **properties):
    store.cli("table", "warehouse", "create", "it", "lake")
    lake = catalog(store)
    lake.create_namespace("n")
    table = lake.create_table("n.t", pa.schema([("id", pa.int64())]), properties=properties)
    table.append(pa.table({"id": range(20_000)}))
    return table


def make_user(store):
    store.cli("admin", "user", "create", "it", "alice", "--policy", "readwrite")
    return store.cli_json("admin", "key", "create", "it", "alice")[0]


def can_read(store, access_key, secret_key, token=None):
    s3 = boto3.client("s3", endpoint_url=store.endpoint, region_name="us-east-1", aws_access_key_id=access_key,
                      aws_secret_access_key=secret_key, aws_session_token=token)
    try:
        return s3.get_object(Bucket=BUCKET, Key="size/1")["ContentLength"] == 1
    except ClientError as e:
        assert e.response["ResponseMetadata"]["HTTPStatusCode"] in (400, 403), e
        return False


@pytest.mark.ci
def test_one_node_is_restored(make_store, tmp_path):
    store, folder, key = make_store().start(), tmp_path / "backups", key_file(tmp_path / "key")
    content, table, alice = Content(store, n_small=10).fill(), make_table(store), make_user(store)
    refused(store, "BackupNotConfigured", "create", "it")
    refused(store, "BackupRefused", "configure", "it", store.drives[0] / "backups", *key)
    backup(store, "configure", "it", folder, *key, "--every", "off")
    first = backup_json(store, "create", "it")[0]["id"]
    assert backup_json(store, "verify", "it", *key)[0]["id"] == first
    refused(store, "WrongBackupKey", "verify", "it", *key_file(tmp_path / "other"))
    assert not any(b"small/0001" in file.read_bytes() for file in folder.rglob("*") if file.is_file())

    # All of this is undone by a restore of the first backup.
    s3 = store.s3()
    s3.put_object(Bucket=BUCKET, Key="later", Body=b"later" * 100_000)
    later_version = s3.put_object(Bucket=VERSIONED, Key="later", Body=b"x")["VersionId"]
    s3.delete_object(Bucket=BUCKET, Key="size/100000")
    table.append(pa.table({"id": [-1]}))
    store.cli("table", "share", "remove", "it/faults")
    store.cli("admin", "key", "delete", "it", alice["accessKey"])
    store.cli("admin", "cluster", "rotate-sealing-key", "it")
    second = backup_json(store, "create", "it")[0]["id"]

    restore = ["restore", folder, *store.drives, *key]
    assert "stop the server" in refused(store, "BackupRefused", *restore, "--yes", "--overwrite-metadata")
    store.kill()
    assert "--overwrite-metadata" in refused(store, "BackupRefused", *restore, "--yes")
    lose_metadata(store)
    wipe(store.drives[1], "content")
    assert [row["id"] for row in backup_json(store, "list", folder)] == [first, second]
    plan = backup(store, *restore, "--id", first)
    assert "Nothing was changed" in plan.stdout and "To be repeated: share faults: removed" in plan.stdout
    assert not any((drive / "lakeport/meta").exists() for drive in store.drives)
    backup(store, *restore, "--id", first, "--yes", "--no-replay")

    store.start()
    content.check()
    assert catalog(store).load_table("n.t").scan().to_arrow().num_rows == 20_000
    assert can_read(store, alice["accessKey"], alice["secretKey"])
    assert backup_json(store, "status", "it")[0]["pendingRestore"]["backup"] == first
    totals = backup_json(store, "check", "it")[-1]
    assert totals["lost"] == totals["unavailable"] == 0 < totals["degraded"] < totals["checked"]
    expiry = store.cli("table", "maintenance", "run", "it/lake/n/t", "--type", "icebergSnapshotManagement", check=False)
    assert "backup confirm" in expiry.stderr
    # Version IDs start with the commit order, and no earlier one is used again.
    assert s3.put_object(Bucket=VERSIONED, Key="later", Body=b"x")["VersionId"][:16] > later_version[:16]
    content.put("after", 500_000)

    # Nothing was deleted or overwritten meanwhile, so the operator can still choose the newer backup.
    store.kill()
    backup(store, *restore, "--yes", "--overwrite-metadata")
    store.start()
    assert s3.get_object(Bucket=BUCKET, Key="later")["Body"].read() == b"later" * 100_000
    assert catalog(store).load_table("n.t").scan().to_arrow().num_rows == 20_001
    assert not content.can_share(store) and not can_read(store, alice["accessKey"], alice["secretKey"])
    backup(store, "confirm", "it", "--yes")
    assert "pendingRestore" not in backup_json(store, "status", "it")[0]
    refused(store, "NoPendingRestore", "confirm", "it", "--yes")


def test_objects_without_shards_are_reported(make_store, tmp_path):
    store, folder, key = make_store(n_drives=1).start(), tmp_path / "backups", key_file(tmp_path / "key")
    data, earlier = store.drives[0] / "lakeport/data", tmp_path / "earlier"
    s3 = store.s3()
    s3.create_bucket(Bucket=BUCKET)
    s3.put_object(Bucket=BUCKET, Key="kept", Body=bytes(100_000))
    store.terminate()
    subprocess.run(["cp", "-a", "--sparse=always", data, earlier], check=True)
    store.start()
    s3.put_object(Bucket=BUCKET, Key="gone", Body=bytes(100_000))
    s3.put_object(Bucket=BUCKET, Key="inline", Body=b"in the backup")
    backup(store, "configure", "it", folder, *key)
    made = backup_json(store, "create", "it")[0]["id"]
    lose_metadata(store)
    shutil.rmtree(data)
    earlier.rename(data)

    part = folder / made / "00000000"
    whole = part.read_bytes()
    part.write_bytes(whole[:-1])
    refused(store, "BackupDamaged", "restore", folder, *store.drives, *key, "--yes")
    part.write_bytes(whole)
    backup(store, "restore", folder, *store.drives, *key, "--yes")
    store.start()
    gone, totals, error = backup_json(store, "check", "it", check=False)
    assert (gone["bucket"], gone["key"], gone["lost"]) == (BUCKET, "gone", True)
    assert (totals["checked"], totals["lost"], error["status"]) == (3, 1, "error")
    assert s3.get_object(Bucket=BUCKET, Key="inline")["Body"].read() == b"in the backup"


@pytest.mark.parametrize("has_snapshot", [True, False])
def test_garbage_waits_for_the_confirmation(make_store, tmp_path, has_snapshot):
    store, folder, key = make_store(n_drives=1, env=FAST_TIMERS).start(), tmp_path / "backups", key_file(tmp_path / "key")
    s3 = store.s3()
    s3.create_bucket(Bucket=BUCKET)
    for name in ("kept", "deleted"):
        s3.put_object(Bucket=BUCKET, Key=name, Body=bytes(100_000))
    store.cli("admin", "config", "set", "it", "garbage.grace", "1m", "--yes")
    backup(store, "configure", "it", folder, *key, "--every", "off")
    backup(store, "create", "it")
    wait_for(lambda: any(folder.glob("access/*.json")), "an access snapshot is written")
    lose_metadata(store)
    if not has_snapshot:
        shutil.rmtree(folder / "access")
    backup(store, "restore", folder, *store.drives, *key, "--yes")
    store.start()
    s3.delete_object(Bucket=BUCKET, Key="deleted")

    def n_freed():
        found = re.search(r"^lakeport_garbage_writes_total (\d+)", store.get("/_lakeport/metrics")[1], re.M)
        return int(found[1]) if found else 0

    time.sleep(150 / SPEEDUP)
    assert n_freed() == 0 and metric(store, "lakeport_restore_pending") == 1
    backup(store, "confirm", "it", "--yes")
    wait_for(n_freed, "garbage is collected")
    marker = store.drives[0] / "lakeport/node/restore.json"
    wait_for(lambda: json.loads(marker.read_text())["isSwept"], "stray shards are deleted")
    assert s3.get_object(Bucket=BUCKET, Key="kept")["Body"].read() == bytes(100_000)


def test_shards_of_later_groups_are_deleted_after_the_confirmation(make_store, tmp_path):
    store, folder, key = make_store().start(), tmp_path / "backups", key_file(tmp_path / "key")
    store.cli("admin", "config", "set", "it", "rebalance", "off")
    content = Content(store, n_small=10).fill()
    backup(store, "configure", "it", folder, *key, "--every", "off")
    backup(store, "create", "it")
    wait_for(lambda: any(folder.glob("access/*.json")), "an access snapshot is written")
    for n in range(2):
        store.drives.append(store.home / f"new{n}")
        store.drives[-1].mkdir()
        store.cli("admin", "drive", "add", "it", "1", str(store.drives[-1]))
    store.cli("admin", "cluster", "expand", "it", "--apply")
    for n in range(20):
        store.s3().put_object(Bucket=BUCKET, Key=f"later/{n}", Body=bytes(500_000))
    lose_metadata(store)

    def groups_with_shards():
        drives = json.loads(backup(store, "survey", *store.drives).stdout)["drives"]
        return {int(group) for drive in drives for group, found in drive["groups"].items() if found["shards"]}

    before = groups_with_shards()
    later = set(backup_json(store, "restore", folder, *store.drives, *key, "--yes")[0]["findings"]["unknownPlacementGroups"])
    assert before & later
    store.start()
    backup(store, "confirm", "it", "--yes")
    markers = [drive / "lakeport/node/restore.json" for drive in store.drives]
    wait_for(lambda: all(json.loads(marker.read_text())["isSwept"] for marker in markers), "stray shards are deleted")
    content.check()
    store.terminate()
    assert groups_with_shards() == before - later


def test_a_backup_during_commits_has_whole_tables(make_store, tmp_path):
    store, folder, key = make_store(n_drives=1).start(), tmp_path / "backups", key_file(tmp_path / "key")
    table, s3, stop, acknowledged = make_table(store), store.s3(), threading.Event(), []
    backup(store, "configure", "it", folder, *key, "--every", "off")

    def commit():
        while not stop.is_set():
            table.append(pa.table({"id": [-1]}))
            acknowledged.append(True)

    def make_buckets():
        for n in range(500):
            s3.create_bucket(Bucket=f"made-{n}")
            if n:
                s3.delete_bucket(Bucket=f"made-{n - 1}")
            if stop.wait(0.01):
                return

    with ThreadPoolExecutor() as pool:
        writers = [pool.submit(commit), pool.submit(make_buckets)]
        try:
            wait_for(lambda: acknowledged, "the first commit")
            made = [(len(acknowledged), backup_json(store, "create", "it")[0]["id"]) for _ in range(12 if LONG else 3)]
        finally:
            stop.set()
    for writer in writers:
        writer.result()

    for n_commits, made_id in made:
        store.kill()
        backup(store, "restore", folder, *store.drives, *key, "--id", made_id, "--yes", "--overwrite-metadata")
        store.start()
        assert catalog(store).load_table("n.t").scan().to_arrow().num_rows >= 20_000 + n_commits
        for bucket in s3.list_buckets()["Buckets"]:
            s3.list_objects_v2(Bucket=bucket["Name"], MaxKeys=1)


def test_metadata_directories_are_restored(make_store, tmp_path):
    dirs, folder, key = [tmp_path / "m1", tmp_path / "m2"], tmp_path / "backups", key_file(tmp_path / "key")
    named = [word for path in dirs for word in ("--meta-dir", str(path))]
    store = make_store(args=named).start()
    content = Content(store, n_small=3).fill()
    backup(store, "configure", "it", folder, *key, "--every", "off")
    backup(store, "create", "it")
    lose_metadata(store)
    shutil.rmtree(dirs[0])
    restore = ["restore", folder, *store.drives, *named, *key, "--yes"]
    assert "--overwrite-metadata" in refused(store, "BackupRefused", *restore)
    backup(store, *restore, "--overwrite-metadata")
    store.start()
    content.check()


def test_the_schedule_keeps_the_newest_backups(make_store, tmp_path):
    store, folder, key = make_store(n_drives=1).start(), tmp_path / "backups", key_file(tmp_path / "key")
    backup(store, "configure", "it", folder, *key, "--every", "1s", "--keep", "2")
    seen = set()

    def has_made_three():
        seen.update(file.stem for file in folder.glob("*.json"))
        return len(seen) >= 3

    wait_for(has_made_three, "three backups")
    backup(store, "configure", "it", folder, *key, "--every", "off", "--keep", "2")
    last = backup_json(store, "create", "it")[0]["id"]
    kept = [row["id"] for row in backup_json(store, "list", "it")]
    assert len(kept) == 2 and kept[1] == last
    # The folder `access` holds the access snapshots.
    assert {path.name for path in folder.iterdir()} - {"access"} == {*kept, *(f"{name}.json" for name in kept)}

    shutil.rmtree(folder)
    assert str(folder) in backup(store, "create", "it", check=False).stderr
    status = backup_json(store, "status", "it")[0]
    assert status["lastSuccess"]["id"] == last and str(folder) in status["lastFailure"]["error"]
    wait_for(lambda: metric(store, "lakeport_backup_age_seconds") >= 1, "the age grows")


def lose_all_metadata(nodes):
    for node in nodes:
        # The first command sets the node's alias, which needs a running server.
        node.cli("alias", "list")
    for node in nodes:
        lose_metadata(node)


def restore_cluster(nodes, tmp_path, *words):
    """Returns the files of the surveys, and what the plan found."""
    files = [tmp_path / f"{node.port}.json" for node in nodes]
    for node, file in zip(nodes, files, strict=True):
        file.write_text(backup(node, "survey", *node.drives).stdout)
    plans = [backup_json(node, "restore", words[0], *node.drives, *words[1:], "--survey", *files, "--yes")[0] for node in nodes]
    assert len({plan["plan"] for plan in plans}) == 1
    return files, plans[0]["findings"]


def test_a_cluster_is_restored_from_s3(make_cluster, make_store, tmp_path):
    cluster, vault = make_cluster().start(), make_store(n_drives=1).start()
    nodes, first = cluster.nodes, cluster.nodes[0]
    vault.s3().create_bucket(Bucket="vault")
    writer = make_user(vault)
    (tmp_path / "secret").write_text(writer["secretKey"])
    location = ["s3://vault/lake", *key_file(tmp_path / "key"), "--endpoint", vault.endpoint,
                "--access-key", writer["accessKey"], "--secret-file", tmp_path / "secret"]
    content = Content(first, n_small=10).fill()
    make_table(first)
    backup(first, "configure", "it", *location)
    alice = make_user(first)
    nodes[1].cli("admin", "cluster", "rotate-sealing-key", "it")
    backup(nodes[3], "create", "it")
    nodes[1].cli("admin", "key", "delete", "it", alice["accessKey"])
    backup(nodes[2], "verify", "it", *location[1:3])
    assert not any(writer["secretKey"] in text for text in [backup(first, "status", "it").stdout, *(n.log() for n in nodes)])

    # A drive is replaced after the backup.
    wipe(nodes[2].drives[0], "content")
    first.wait_drive(nodes[2].drives[0], "down")
    first.replace(nodes[2].drives[0])
    first.heal()
    lose_all_metadata(nodes)
    assert "--survey" in refused(first, "BackupRefused", "restore", location[0], *first.drives, *location[1:], "--yes")
    files, findings = restore_cluster(nodes, tmp_path, *location)
    assert len(findings["addedDrives"]) == 1 and findings["movedPositions"] > 0
    assert (findings["addedNodes"], findings["missingNodes"], findings["missingDrives"]) == ([], [], [])
    again = ["restore", location[0], *first.drives, *location[1:], "--survey", *files, "--yes", "--overwrite-metadata"]
    assert "already restored" in refused(first, "BackupRefused", *again)

    cluster.start()
    assert not any(can_read(node, alice["accessKey"], alice["secretKey"]) for node in nodes)
    content.store = nodes[3]
    content.put("after", 500_000)
    content.check()
    assert catalog(nodes[2]).load_table("n.t").scan().to_arrow().num_rows == 20_000
    assert backup_json(first, "check", "it")[-1]["lost"] == 0
    backup(first, "confirm", "it", "--yes")
    # Every group has its voters back.
    first.kill()
    backup(nodes[1], "create", "it")
    content.check()


@pytest.mark.long(20)
def test_a_restore_keeps_a_later_node_and_does_without_a_lost_one(make_cluster, tmp_path):
    cluster, folder, key = make_cluster(n_drives=1).start(), tmp_path / "backups", key_file(tmp_path / "key")
    first = cluster.nodes[0]
    content = Content(first, n_small=10).fill()
    backup(first, "configure", "it", folder, *key, "--every", "off")
    backup(first, "create", "it")
    later = join(cluster, tmp_path / "later", n_drives=1)
    lose_all_metadata(cluster.nodes)
    left = cluster.nodes[1:]
    _, findings = restore_cluster(left, tmp_path, folder, *key, "--allow-missing-nodes")
    assert len(findings["addedNodes"]) == len(findings["missingNodes"]) == 1

    for node in left:
        node.spawn()
    wait_all_ready(left)
    content.store = later
    content.check()
    backup(later, "confirm", "it", "--yes")
    later.cli("admin", "node", "lost", "it", str(findings["missingNodes"][0]), "--yes")
    content.put("after", 500_000)
    content.check()


@pytest.mark.long(115)
def test_a_restore_follows_shards_that_moved(make_store, tmp_path):
    store, folder, key = make_store().start(), tmp_path / "backups", key_file(tmp_path / "key")
    content = Content(store).fill()
    backup(store, "configure", "it", folder, *key)
    backup(store, "create", "it")
    # More drives than the parity covers are emptied and unplugged.
    old, new = store.drives[:3], [store.home / f"new{n}" for n in range(3)]
    for drive in new:
        drive.mkdir()
        store.cli("admin", "drive", "add", "it", "1", str(drive))
    for drive in old:
        store.cli("admin", "drive", "drain", "it", store.drive_rows()[str(drive)]["id"], "--yes", "--force")
    wait_for(lambda: all(store.drive_rows().get(str(d), {"state": "removed"})["state"] == "removed" for d in old), "drained", 900)
    store.drives = [store.drives[3], *new]
    lose_metadata(store)
    for drive in old:
        shutil.rmtree(drive)

    findings = backup_json(store, "restore", folder, *store.drives, *key, "--yes")[0]["findings"]
    assert len(findings["addedDrives"]) == len(findings["missingDrives"]) == 3
    store.start()
    content.check()


def test_the_old_sealing_key_opens_nothing_after_a_rotation(make_store):
    store = make_store().start()
    content, alice = Content(store, n_small=0).fill(), make_user(store)
    sts = boto3.client("sts", endpoint_url=store.endpoint, region_name="us-east-1", aws_access_key_id=alice["accessKey"],
                       aws_secret_access_key=alice["secretKey"])

    def session():
        made = sts.assume_role(RoleArn="arn:aws:iam::000000000000:role/any", RoleSessionName="test")["Credentials"]
        return made["AccessKeyId"], made["SecretAccessKey"], made["SessionToken"]

    def rows_as_iceberg():
        shared = RestCatalog("shared", uri=content.profile["icebergEndpoint"], warehouse="faults", token=content.profile["bearerToken"])
        return shared.load_table("s.t").scan().to_arrow().num_rows

    assert rows_as_iceberg() == 60_000
    before = session()
    assert can_read(store, *before)
    lines = urllib.request.urlopen(content.sharing("/shares/faults/schemas/s/tables/t/query", data=b"{}"), timeout=60)
    url = json.loads(lines.read().splitlines()[-1])["file"]["url"]
    files = [drive / "lakeport/node/seal.key" for drive in store.drives]
    old = files[0].read_text()

    key_id = store.cli_json("admin", "cluster", "rotate-sealing-key", "it")[0]["keyId"]
    assert all([key["id"] for key in json.loads(file.read_text())["keys"]] == [key_id] for file in files)
    assert not can_read(store, *before) and can_read(store, *session())
    assert urllib.request.urlopen(url, timeout=60).status == 200
    # The names of generated Iceberg metadata depend on the key.
    assert rows_as_iceberg() == 60_000

    # A drive that missed the rotation is brought up to date.
    store.kill()
    files[0].write_text(old)
    store.start()
    assert can_read(store, alice["accessKey"], alice["secretKey"]) and not can_read(store, *before)
    content.check_share()
    wait_for(lambda: files[0].read_text() == files[1].read_text(), "the stale key file is replaced")

    store.kill()
    for file in files:
        file.write_text(old)
    store.spawn()
    assert store.exit_code() == 1 and key_id in store.log()


def test_a_crash_during_a_rotation_loses_no_secret(make_store):
    store = make_store(n_drives=2).start()
    content, keys = Content(store, n_small=0).fill(), [make_user(store)]
    keys += [store.cli_json("admin", "key", "create", "it", "alice")[0] for _ in range(3)]
    rotate = ["admin", "cluster", "rotate-sealing-key", "it"]
    started = time.monotonic()
    store.cli(*rotate)
    takes, chance = time.monotonic() - started, random.Random(1)

    for _ in range(30 if LONG else 3):
        crash = threading.Timer(chance.uniform(0.3, 1) * takes, store.kill)
        crash.start()
        store.cli(*rotate, check=False)
        crash.join()
        store.start()
        assert all(can_read(store, key["accessKey"], key["secretKey"]) for key in keys)
        content.check_share()

    key_id = store.cli_json(*rotate)[0]["keyId"]
    for drive in store.drives:
        assert [key["id"] for key in json.loads((drive / "lakeport/node/seal.key").read_text())["keys"]] == [key_id]
