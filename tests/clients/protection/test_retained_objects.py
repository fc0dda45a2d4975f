"""Objects that are retained for a share reach replicas and backups, are repaired like others, stay encrypted, and show in usage."""

import random
import secrets

import pyarrow as pa
import pytest
from deltalake import write_deltalake
from harness.content import used_bytes
from harness.gauges import metric
from harness.last_release import OLD, needs_old
from harness.movable_clock import MovableClock
from harness.rule_readers import Reader, rows_of
from harness.selection import FAST_TIMERS
from harness.sites import add_standby, contents, replication, status, wait_current
from harness.store import BINARY, Store, wait_for, wipe

# Its file is too large to be inline.
ROWS = pa.table({"id": range(500), "text": [random.Random(n).randbytes(100).hex() for n in range(500)]})


@pytest.fixture
def site(own_store):
    return lambda: own_store(n_drives=1, args=["--index-groups", "2"])


class Pinned:
    """An encrypted Delta table whose first version is published."""

    def __init__(self, store, name, versioning=None):
        self.store, self.name, self.s3 = store, name, store.s3()
        self.s3.create_bucket(Bucket=name)
        rule = {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}
        self.s3.put_bucket_encryption(Bucket=name, ServerSideEncryptionConfiguration={"Rules": [rule]})
        if versioning:
            self.s3.put_bucket_versioning(Bucket=name, VersioningConfiguration={"Status": versioning})
        write_deltalake(f"s3://{name}/d", ROWS, storage_options=store.storage_options())
        self.rewrite_in_parts()
        store.cli("share", "create", f"it/{name}", "s", f"d:delta:{name}:d")
        store.cli("share", "update", f"it/{name}", "--publish", "manual")
        self.token = store.cli_json("share", "token", "create", f"it/{name}")[0]["profile"]["bearerToken"]
        self.size = self.usage(store)["bytes"]

    def rewrite_in_parts(self):
        named = {"Bucket": self.name, "Key": self.s3.list_objects_v2(Bucket=self.name, Prefix="d/part")["Contents"][0]["Key"]}
        body = self.s3.get_object(**named)["Body"].read()
        named["UploadId"] = self.s3.create_multipart_upload(**named)["UploadId"]
        etag = self.s3.upload_part(**named, PartNumber=1, Body=body)["ETag"]
        self.s3.complete_multipart_upload(**named, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": etag}]})

    def delete_files(self):
        for listed in self.s3.list_objects_v2(Bucket=self.name)["Contents"]:
            self.s3.delete_object(Bucket=self.name, Key=listed["Key"])
        page = self.s3.list_object_versions(Bucket=self.name)
        for version in page.get("Versions", []) + page.get("DeleteMarkers", []):
            self.s3.delete_object(Bucket=self.name, Key=version["Key"], VersionId=version["VersionId"])

    def erase(self):
        self.store.cli("share", "erase-copies", f"it/{self.name}", "--table", "s/d")

    def usage(self, store):
        return store.cli_json("admin", "usage", f"it/{self.name}")[0]

    def assert_retained(self, store):
        assert Reader(store.endpoint, self.name, self.token, store.home).pandas("d") == rows_of(ROWS)
        assert not {"Versions", "DeleteMarkers"} & store.s3().list_object_versions(Bucket=self.name).keys()
        usage = self.usage(store)
        assert (usage["bytes"], usage["objects"]) == (0, 0) and 50_000 < usage["retainedBytes"] <= self.size


def key_file(folder):
    (folder / "key").write_text(secrets.token_hex(32))
    return "--key-file", str(folder / "key")


@pytest.mark.parametrize("versioning", [pytest.param(None, marks=pytest.mark.ci), "Enabled", "Suspended"])
def test_a_published_version_survives_its_deletion_and_a_promotion(site, versioning):
    primary, standby = site(), site()
    listed, logged = (Pinned(primary, name, versioning) for name in ("listed", "logged"))
    listed.delete_files()
    add_standby(primary, standby)
    wait_current(primary)
    sent = metric(primary, "lakeport_replication_sent_bytes_total")
    logged.delete_files()
    replication(primary, "verify", "other", "--data")
    assert metric(primary, "lakeport_replication_sent_bytes_total") == sent
    assert contents(standby) == contents(primary)
    primary.kill()
    replication(standby, "promote", "--yes", "--force")
    listed.assert_retained(standby)
    logged.assert_retained(standby)


def test_a_standby_releases_what_its_primary_releases(site):
    primary, standby = site(), site()
    add_standby(primary, standby)
    logged, listed, dropped = tables = [Pinned(primary, name) for name in ("logged", "listed", "dropped")]
    for table in tables:
        table.delete_files()
    replication(primary, "verify", "other", "--data")
    total = sum(table.size for table in tables)
    wait_for(lambda: metric(standby, "lakeport_retained_bytes") == total, "the gauge has the retained bytes")
    logged.erase()
    wait_for(lambda: logged.usage(standby)["retainedObjects"] == 0, "the log brings the release")
    replication(primary, "pause", "other")
    listed.erase()
    replication(primary, "resync", "other")
    replication(primary, "resume", "other")
    wait_for(lambda: listed.usage(standby)["retainedObjects"] == 0, "the comparison brings the release")
    primary.cli("share", "remove", "it/dropped")
    dropped.s3.delete_bucket(Bucket="dropped")
    replication(primary, "verify", "other")
    wait_for(lambda: metric(primary, "lakeport_retained_objects") + metric(standby, "lakeport_retained_objects") == 0, "none is left")


def test_a_copy_in_s3_has_them(site, tmp_path):
    primary, service, new, key = site(), site(), site(), key_file(tmp_path)
    service.s3().create_bucket(Bucket="copies")
    for store in primary, new:
        store.cli("alias", "set", "s3", service.endpoint, service.user, service.password)
    kept, erased = Pinned(primary, "kept"), Pinned(primary, "erased")
    erased.delete_files()
    replication(primary, "add", "s3/copies/lake", *key)
    wait_current(primary)
    kept.delete_files()
    erased.erase()
    replication(primary, "verify", "s3", "--data")
    assert service.s3().list_objects_v2(Bucket="copies", Prefix="lake/retained/")["KeyCount"] == 0
    assert service.s3().list_objects_v2(Bucket="copies", Prefix="lake/bodies/")["KeyCount"] == 1
    # The share's record alone keeps the bytes.
    primary.cli("admin", "config", "set", "it", "replication.recovery_window", "off", "--yes")
    wait_for(lambda: service.s3().list_objects_v2(Bucket="copies", Prefix="lake/removed/")["KeyCount"] == 0, "the window is empty")
    primary.kill()
    replication(new, "rebuild", "s3/copies/lake", *key)
    kept.assert_retained(new)
    assert erased.usage(new)["retainedObjects"] == 0


def test_a_backup_has_them(site, tmp_path):
    store, folder, key = site(), tmp_path / "backups", key_file(tmp_path)
    table = Pinned(store, "lake")
    table.delete_files()
    folder.mkdir()
    store.cli("admin", "backup", "configure", "it", str(folder), *key, "--every", "off")
    store.cli("admin", "backup", "create", "it")
    store.kill()
    store.cli("admin", "backup", "restore", str(folder), str(store.drives[0]), *key, "--overwrite-metadata", "--yes")
    store.start()
    store.cli("admin", "backup", "check", "it")
    store.cli("admin", "backup", "confirm", "it", "--yes")
    table.assert_retained(store)


def test_lifecycle_rules_expire_the_versions_and_leave_what_is_retained(own_store):
    store = own_store(n_drives=1, args=["--lifecycle-day", "1s"])
    store.cli("admin", "config", "set", "it", "lifecycle.interval", "1s")
    table, s3 = Pinned(store, "lake", "Enabled"), store.s3()
    for listed in s3.list_objects_v2(Bucket="lake")["Contents"]:
        s3.delete_object(Bucket="lake", Key=listed["Key"])
    s3.put_object(Bucket="lake", Key="other", Body=b"expires")
    rule = {"ID": "all:expire-delta-tables", "Status": "Enabled", "Filter": {}, "Expiration": {"Days": 1},
            "NoncurrentVersionExpiration": {"NoncurrentDays": 1}, "AbortIncompleteMultipartUpload": {"DaysAfterInitiation": 1}}
    s3.put_bucket_lifecycle_configuration(Bucket="lake", LifecycleConfiguration={"Rules": [rule]})
    wait_for(lambda: not {"Versions", "DeleteMarkers"} & s3.list_object_versions(Bucket="lake").keys(), "everything has expired")
    store.restart()
    table.assert_retained(store)


def assert_on_first_drives(table):
    """The other two lose their shards, and a restart empties the caches."""
    store = table.store
    store.terminate()
    for drive in store.drives[2:]:
        rot(drive)
    table.assert_retained(store.start())


def rot(drive):
    """Damages every shard of more than 16 KiB."""
    for file in (drive / "lakeport/data").rglob("*"):
        if file.is_file() and not file.name.startswith("superblock"):
            with file.open("r+b") as opened:
                for at in range(15_000, used_bytes(file), 16_000):
                    opened.seek(at)
                    opened.write(b"rotten")


def test_a_heal_rebuilds_them_on_new_drives(own_store):
    store = own_store(env=FAST_TIMERS)
    table = Pinned(store, "lake")
    table.delete_files()
    for drive in store.drives[:2]:
        wipe(drive, "content")
        store.wait_drive(drive, "down")
        store.replace(drive)
        store.heal()
    assert_on_first_drives(table)


@pytest.fixture
def clock(tmp_path):
    """Of a running store with four drives."""
    clock = MovableClock(Store(tmp_path, env=FAST_TIMERS))
    clock.store.start()
    yield clock
    clock.store.close()


def test_the_scrub_repairs_them(clock):
    store = clock.store
    store.cli("admin", "config", "set", "it", "scrub.every", "1d")
    table = Pinned(store, "lake")
    table.delete_files()
    for drive in store.drives[:2]:
        rot(drive)
    wait_for(lambda: "lakeport_scrub_behind_seconds" in store.get("/_lakeport/metrics")[1], "the scrub has begun", 180)
    clock.move(days=1)
    clock.confirm()
    wait_for(lambda: metric(store, "lakeport_heal_objects_total"), "the scrub has repaired the file", 180)
    with clock.signing():
        assert_on_first_drives(table)


def test_garbage_collection_frees_them_only_after_their_release(clock):
    clock.store.cli("admin", "config", "set", "it", "recovery_window.default", "off")
    store = clock.store
    tables = [Pinned(store, "plain"), Pinned(store, "versioned", "Enabled")]

    def n_freed(days):
        clock.move(days)
        clock.confirm()
        wait_for(lambda: metric(store, "lakeport_garbage_writes_total") >= 2, "garbage is collected")
        return metric(store, "lakeport_garbage_writes_total")

    for table in tables:
        table.delete_files()
    # Each table has overwritten its file before it was shared.
    assert n_freed(days=2) == 2
    store.cli("admin", "config", "set", "it", "orphans.every", "1m")
    wait_for(lambda: metric(store, 'lakeport_job_progress_ratio{work="orphans"}') == 1, "the drives were searched for orphans", 180)
    assert n_freed(days=3) == 2 and metric(store, "lakeport_orphans_total") == 0
    store.restart()
    for table in tables:
        with clock.signing():
            table.assert_retained(store)
        table.erase()
    assert n_freed(days=4) == 2


@needs_old
def test_a_standby_of_the_last_release_gets_them_only_after_its_upgrade(tmp_path, request):
    stores = []
    for name in "primary", "standby":
        (tmp_path / name).mkdir()
        store = Store(tmp_path / name, n_drives=1, args=["--index-groups", "2"])
        request.addfinalizer(store.close)
        store.binary = OLD
        stores.append(store.start())
    primary, standby = stores
    add_standby(primary, standby)
    wait_current(primary)
    replication(primary, "pause", "other")
    primary.binary = BINARY
    primary.restart()
    wait_for(lambda: "feature level" in str(status(primary)), "the primary is at its new feature level")
    table = Pinned(primary, "lake")
    table.delete_files()
    replication(primary, "resume", "other")
    n_refusals = standby.log().count("feature level")
    wait_for(lambda: standby.log().count("feature level") >= n_refusals + 3, "the primary has retried")
    # A round waits for the access lane, which the standby refuses too, so even the bucket may be missing.
    s3 = standby.s3()
    assert not any(s3.list_objects_v2(Bucket=bucket["Name"])["KeyCount"] for bucket in s3.list_buckets()["Buckets"])
    standby.binary = BINARY
    standby.restart()
    wait_current(primary)
    replication(primary, "verify", "other", "--data")
    table.assert_retained(standby)
