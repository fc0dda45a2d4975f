"""What recovery windows keep, when they let go of it, and erasures."""

import datetime
import json
import random
import secrets

import pyarrow as pa
import pytest
from botocore.exceptions import ClientError
from harness.gauges import metric
from harness.selection import FAST_TIMERS
from harness.sites import add_standby, add_user, catalog, replication, status, wait_current
from harness.store import Store, wait_for, wipe
from harness.volumes import MIB, volumes

BODY = random.Random(1).randbytes(50_000)


@pytest.fixture
def site(own_store):
    return lambda: own_store(n_drives=1, args=["--index-groups", "2"])


def now():
    return datetime.datetime.now(datetime.UTC).isoformat()


def set_window(store, period, *options, check=True):
    return store.cli("admin", "recovery-window", "set", "it/lake", period, *options, check=check)


def windows(store):
    return store.cli_json("admin", "recovery-window", "info", "it")


def held(store):
    return sum(window["heldVersions"] for window in windows(store))


def fill(store, keys, period=None, **options):
    """Returns a time at which the bucket had these keys."""
    s3 = store.s3()
    s3.create_bucket(Bucket="lake")
    if period:
        set_window(store, period)
    for key in keys:
        s3.put_object(Bucket="lake", Key=key, Body=BODY, **options)
    return now()


def delete(store, keys):
    s3 = store.s3()
    for key in keys:
        s3.delete_object(Bucket="lake", Key=key)


def restored(store, at, *options):
    """The keys that a restore into a new bucket brings back with their bytes."""
    s3, bucket = store.s3(), f"restored-{secrets.token_hex(4)}"
    s3.create_bucket(Bucket=bucket)
    store.cli("admin", "restore", "run", "it", "lake", "--at", at, "--to", bucket, *options)
    keys = [one["Key"] for one in s3.list_objects_v2(Bucket=bucket).get("Contents", [])]
    assert all(s3.get_object(Bucket=bucket, Key=key)["Body"].read() == BODY for key in keys)
    return keys


def erase(store, path, *options):
    return store.cli_json("admin", "erase", f"it/{path}", "--yes", *options)[0]


def key_file(folder):
    (folder / "key").write_text(secrets.token_hex(32))
    return "--key-file", str(folder / "key")


@pytest.mark.ci
def test_a_deleted_bucket_stays_hidden_through_a_split_and_a_key_rotation(site):
    store = site()
    s3 = store.s3()
    store.cli("admin", "kms", "create", "it", "finance")
    at = fill(store, "axz", "1h", ServerSideEncryption="aws:kms", SSEKMSKeyId="finance")
    delete(store, "z")
    store.cli("admin", "range", "split", "it/lake", "--at", "m", "--wait")
    s3.put_object(Bucket="lake", Key="x", Body=b"wrong")
    delete(store, "ax")
    [usage] = store.cli_json("admin", "usage", "it/lake")
    assert (usage["bytes"], usage["retainedBytes"], usage["recoveryWindow"]["heldBytes"]) == (0, 0, 3 * len(BODY) + 5)
    s3.delete_bucket(Bucket="lake")
    assert s3.list_buckets()["Buckets"] == []
    s3.create_bucket(Bucket="lake")
    assert "Versions" not in s3.list_object_versions(Bucket="lake")
    with pytest.raises(ClientError, match="NoSuchKey"):
        s3.get_object(Bucket="lake", Key="a")
    assert store.cli_json("admin", "kms", "rotate", "it", "finance")[0]["buckets"] == 1
    store.restart()
    assert restored(store, at) == ["a", "x", "z"]
    assert erase(store, "lake/x")["erasedVersions"] == 2
    assert [window["heldVersions"] for window in windows(store) if "deletedAt" in window] == [2]
    assert erase(store, "lake", "--deleted")["complete"]
    assert windows(store) == []
    s3.head_bucket(Bucket="lake")


def test_it_keeps_what_lifecycle_rules_remove_and_then_ends(own_store):
    store = own_store(n_drives=1, args=["--lifecycle-day", "1s"])
    s3, at = store.s3(), fill(store, "ab", "1h")
    store.cli("admin", "config", "set", "it", "lifecycle.interval", "1s")
    s3.put_bucket_versioning(Bucket="lake", VersioningConfiguration={"Status": "Enabled"})
    rule = {"Status": "Enabled", "Filter": {}, "Expiration": {"Days": 1}, "NoncurrentVersionExpiration": {"NoncurrentDays": 1}}
    s3.put_bucket_lifecycle_configuration(Bucket="lake", LifecycleConfiguration={"Rules": [rule]})
    wait_for(lambda: not {"Versions", "DeleteMarkers"} & s3.list_object_versions(Bucket="lake").keys(), "everything has expired")
    assert restored(store, at) == ["a", "b"]
    assert "--yes" in set_window(store, "1s", check=False).stderr
    set_window(store, "1s", "--yes")
    wait_for(lambda: held(store) == 0, "the window has ended")
    set_window(store, "1h")
    assert "begins at" in store.cli("admin", "restore", "run", "it", "lake", "--at", at, check=False).stderr
    set_window(store, "1s")
    s3.delete_bucket(Bucket="lake")
    wait_for(lambda: windows(store) == [], "the deleted bucket is gone")


def test_bad_input_and_missing_rights_change_nothing(site):
    store = site()
    fill(store, "ab", "1h")
    delete(store, "a")
    for period in "366d", "soon", "99999999999999999999d":
        assert set_window(store, period, "--yes", check=False).returncode
    for words in ["it/lake/a"], ["it", "--yes"], ["it/absent", "--yes"], ["it/lake", "--deleted", "--yes"], ["it/~deleted-1", "--yes"]:
        assert store.cli("admin", "erase", *words, check=False).returncode
    statement = {"Effect": "Allow", "Action": "admin:RecoveryWindow", "Resource": "arn:aws:s3:::lake"}
    (store.home / "policy").write_text(json.dumps({"Version": "2012-10-17", "Statement": [statement]}))
    store.cli("admin", "policy", "create", "it", "windows", str(store.home / "policy"))
    for user, policy, code in ("writer", "readwrite", 4), ("keeper", "windows", 0):
        add_user(store, user, "--policy", policy)
        store.cli("alias", "set", user, store.endpoint, user, f"{user}-secret")
        for words in ["erase", f"{user}/lake/b", "--yes"], ["erase", user, "--list"], ["recovery-window", "set", f"{user}/lake", "2h"]:
            assert store.cli("admin", *words, check=False).returncode == code
    assert "not erased" in erase(store, "lake/b")["warnings"][0]
    assert held(store) == 1


def test_a_warehouse_shows_its_window_and_erasing_a_shared_table_reaches_it(site):
    store, rows = site(), pa.table({"id": [1]})
    store.cli("table", "warehouse", "create", "it", "lake")
    set_window(store, "1h")
    catalog(store).create_namespace("n")
    table = catalog(store).create_table("n.t", rows.schema)
    table.append(rows)
    store.cli("share", "create", "it/sales", "s", "i:iceberg:lake:n:t")
    folder = table.location().removeprefix("s3://lake/")
    for _ in range(2):
        store.s3().put_object(Bucket="lake", Key=f"{folder}/data/old", Body=BODY)
    assert "Recovery window: 1h, holding" in store.cli("table", "warehouse", "info", "it/lake").stdout
    [erasure] = store.cli_json("share", "erase-copies", "it/sales", "--table", "s/i")[0]["erasures"]
    assert erasure["erasedBytes"] >= len(BODY)
    store.cli("table", "warehouse", "remove", "it/lake", "--purge", "--force")
    assert "deletedAt" in windows(store)[0] and held(store) >= 4


def test_a_former_primary_takes_back_a_split_bucket_that_it_had_deleted(site):
    first, second = site(), site()
    fill(first, "az", "1h")
    first.cli("admin", "range", "split", "it/lake", "--at", "m", "--wait")
    add_standby(first, second)
    wait_current(first)
    second.kill()
    delete(first, "az")
    first.s3().delete_bucket(Bucket="lake")
    first.kill()
    replication(second.start(), "promote", "--yes")
    add_standby(second, first.start(), "--discard-changes")
    wait_current(second)
    assert ["deletedAt" in window for window in windows(first)] == [False]
    assert [first.s3().get_object(Bucket="lake", Key=key)["Body"].read() for key in "az"] == [BODY, BODY]


def test_a_deleted_bucket_is_healed(own_store):
    store = own_store(env=FAST_TIMERS)
    at = fill(store, "a", "1h")
    delete(store, "a")
    store.s3().delete_bucket(Bucket="lake")
    for drive in store.drives[:3]:
        wipe(drive, "content")
        store.wait_drive(drive, "down")
        store.replace(drive)
        store.heal()
    assert restored(store, at) == ["a"]


def test_a_backup_has_the_window_and_its_restore_repeats_an_erasure(site, tmp_path):
    store, folder, key = site(), tmp_path / "backups", key_file(tmp_path)
    odd = 'b "; erasure={'
    at = fill(store, ["a", odd], "1h")
    delete(store, ["a", odd])
    store.s3().delete_bucket(Bucket="lake")
    folder.mkdir()
    store.cli("admin", "backup", "configure", "it", str(folder), *key, "--every", "off")
    store.cli("admin", "backup", "create", "it")
    erase(store, f"lake/{odd}")
    store.terminate()
    store.cli("admin", "backup", "restore", str(folder), str(store.drives[0]), *key, "--overwrite-metadata", "--yes")
    store.start()
    store.cli("admin", "backup", "check", "it")
    store.cli("admin", "backup", "confirm", "it", "--yes")
    wait_for(lambda: held(store) == 1, "the erasure is repeated")
    assert restored(store, at) == ["a"]


def test_a_standby_keeps_a_week_also_after_its_promotion(site):
    primary, standby = site(), site()
    add_standby(primary, standby)
    fill(primary, "ab")
    wait_current(primary)
    at = now()
    delete(primary, "a")
    wait_current(primary)
    assert windows(primary) == [] and [window["seconds"] for window in windows(standby)] == [7 * 86_400]
    assert standby.cli("admin", "erase", "it/lake", "--yes", check=False).returncode
    standby.cli("admin", "config", "set", "it", "replication.recovery_window", "8d")
    wait_for(lambda: windows(standby)[0]["seconds"] == 8 * 86_400, "the bucket follows the setting")
    primary.kill()
    replication(standby, "promote", "--yes")
    delete(standby, "b")
    assert restored(standby, at) == ["a", "b"]


@pytest.mark.parametrize("overflows", [False, True])
def test_an_erasure_reaches_replicas_that_were_away(site, tmp_path, overflows):
    primary, standby, service = site(), site(), site()
    service.s3().create_bucket(Bucket="copies")
    primary.cli("alias", "set", "s3", service.endpoint, service.user, service.password)
    primary.cli("admin", "config", "set", "it", "change_log.limit", "100", "--yes")
    fill(primary, ["kept", "p/early", "p/late", "p/live"])
    add_standby(primary, standby)
    replication(primary, "add", "s3/copies/lake", *key_file(tmp_path))
    wait_current(primary)
    at = now()
    delete(primary, ["kept", "p/early"])
    wait_current(primary)
    standby.kill()
    service.kill()
    delete(primary, ["p/late"])
    assert erase(primary, "lake/p/")["pendingReplicas"] == ["other", "s3"]
    assert "erasures to do" in str(status(primary))
    assert primary.cli("admin", "erase", "it/lake/p/late", "--yes", "--wait", "1s", check=False).returncode
    s3 = primary.s3()
    for n in range(300 if overflows else 0):
        s3.put_object_tagging(Bucket="lake", Key="p/live", Tagging={"TagSet": [{"Key": "n", "Value": str(n)}]})
    primary.restart()
    standby.start()
    service.start()
    wait_for(lambda: all(one["complete"] for one in primary.cli_json("admin", "erase", "it", "--list")), "all have erased", 120)
    assert held(standby) == 1
    delete(primary, ["p/live"])
    s3.delete_bucket(Bucket="lake")
    wait_current(primary)
    for replica in "other", "s3":
        assert restored(primary, at, "--from", replica) == ["kept", "p/live"]
    assert erase(primary, "lake", "--deleted", "--wait", "1m")["complete"]
    assert "lake" not in [window["bucket"] for window in windows(standby)]


def test_giving_way_is_reported(site):
    store = site()
    at = fill(store, "a", "1h")
    delete(store, "a")
    store.cli("admin", "config", "set", "it", "recovery_window.min_free_percent", "100", "--yes")
    wait_for(lambda: "gave way" in str(store.health()), "health has the notice")
    assert "gave way" in store.log() and "gave way" in str(status(store)) and "gaveWayAt" in windows(store)[0]
    assert metric(store, "lakeport_recovery_window_gave_way_bytes_total") == len(BODY)
    assert "lack of space" in store.cli("admin", "restore", "run", "it", "lake", "--at", at, check=False).stderr


def test_the_oldest_gives_way_and_what_would_not_help_stays(tmp_path, request):
    store = Store(tmp_path, n_drives=1, args=["--meta-dir", str(tmp_path / "meta")])
    request.addfinalizer(store.close)
    with volumes(tmp_path, on_disk=False) as made:
        made.give_to([store], 512)
        fill(store.start(), "a", "1h")
        store.s3().put_object(Bucket="lake", Key="large", Body=bytes(64 * MIB))
        delete(store, ["large"])
        assert held(store) == 1
        at = now()
        delete(store, "a")
        made.fill(store.drives[0], leave=40 * MIB)
        wait_for(lambda: "gave way" in str(store.health()), "the large object has given way")
        made.empty(store.drives[0])
        wait_for(lambda: store.log().count("drive is full") == store.log().count("drive has free space again"), "it takes writes")
        assert held(store) == 1 and restored(store, at) == ["a"]


@pytest.mark.timeout(600)
def test_a_standby_with_room_for_the_live_data_catches_up(site, tmp_path, request):
    primary, home = site(), tmp_path / "small"
    home.mkdir()
    standby = Store(home, n_drives=1, args=["--meta-dir", str(home / "meta")], env=FAST_TIMERS)
    request.addfinalizer(standby.close)
    with volumes(home, on_disk=False) as made:
        made.give_to([standby], 512)
        add_standby(primary, standby.start())
        fill(primary, [])
        s3, chance = primary.s3(), random.Random(2)
        for _ in range(3):
            for n in range(25):
                s3.put_object(Bucket="lake", Key=f"{n:02}", Body=chance.randbytes(8 * MIB))
            wait_current(primary, 500)
        replication(primary, "verify", "other", "--data")
        [window] = windows(standby)
        assert "gaveWayAt" in window and 0 < window["heldVersions"] < 50


def test_no_report_names_a_deleted_bucket_by_its_internal_name(own_store):
    store = own_store(env=FAST_TIMERS, args=["--index-groups", "3"])
    store.cli("admin", "kms", "create", "it", "finance")
    fill(store, "az", "1h", ServerSideEncryption="aws:kms", SSEKMSKeyId="finance")
    store.cli("admin", "quota", "set", "it/lake", "1GB")
    store.cli("admin", "range", "split", "it/lake", "--at", "m", "--wait")
    delete(store, "az")
    store.s3().delete_bucket(Bucket="lake")
    store.restart()
    store.heal()
    for report in "info", "usage", "quota list", "kms list", "cluster info", "cluster groups", "job list", "recovery-window info":
        assert "~deleted" not in store.cli("admin", *report.split(), "it", "--json").stdout, report
    assert "~deleted" not in store.cli("ls", "it").stdout + str(store.health()) + store.log()
    assert held(store) == 2
