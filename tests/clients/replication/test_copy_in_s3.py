"""An off-site backup: its encryption, its recovery window, and rebuilds from a damaged one. `test_replication.py` has a real MinIO."""

import datetime
import json
import random
import secrets
import time
from concurrent.futures import ThreadPoolExecutor

import pyarrow as pa
import pytest
from deltalake import write_deltalake
from harness import last_release
from harness.cluster import Cluster
from harness.faulty_s3 import FaultyS3
from harness.sites import CUSTOMER_KEY, add_user, catalog, contents, replication, status, wait_current
from harness.store import BINARY, Store, wait_for

from replication.test_diverged_replicas import snapshot

MIB = 1 << 20
SECRET = b"confidential"
# Too large to be inline.
BODY = SECRET * 2000
ROWS = pa.table({"text": [random.Random(n).randbytes(100).hex() for n in range(500)]})


class Site:
    """A primary with the bucket `data`, and the service for its copy."""

    def __init__(self, folder):
        self.folder, self.service, self.stores = folder, FaultyS3(), []
        self.key = folder / "copy.key"
        self.key.write_text(secrets.token_hex(32))

    def store(self):
        store = Store(self.folder / f"store{len(self.stores)}", n_drives=1, args=["--index-groups", "2"])
        store.home.mkdir()
        self.stores.append(store)
        store.start().cli("alias", "set", "s3", store.endpoint, store.user, store.password)
        return store

    def begin(self, *options):
        self.primary = self.store()
        self.s3 = self.primary.s3()
        self.s3.create_bucket(Bucket="data")
        self.run(self.primary, "add", *options)
        wait_current(self.primary)
        return self.primary, self.s3, self.service

    def run(self, store, verb, *options, check=True):
        address = "--endpoint", self.service.endpoint, "--key-file", str(self.key)
        return replication(store, verb, "s3/copies", *address, *options, check=check)

    def added(self, change, folder="bodies/"):
        """The names that a change adds to the copy."""
        before = set(self.service.names(folder))
        change()
        wait_current(self.primary)
        return sorted(set(self.service.names(folder)) - before)

    def put(self, key, body=BODY, bucket="data", folder="bodies/", **how):
        return self.added(lambda: self.s3.put_object(Bucket=bucket, Key=key, Body=body, **how), folder)

    def delete(self, *keys):
        self.s3.delete_objects(Bucket="data", Delete={"Objects": [{"Key": key} for key in keys]})
        wait_current(self.primary)

    def state(self):
        return status(self.primary)["replicas"][0].get("copy", {})

    def has_plaintext(self):
        return any(SECRET in stored for stored in list(self.service.objects.values()))

    def restore(self, path, at, *options, check=True):
        return self.primary.cli("admin", "restore", "run", "it", path, "--from", "s3", "--at", at, *options, check=check)

    def losses(self, store, *options):
        done = self.run(store, "rebuild", "--json", *options, check=False)
        assert done.returncode != 0 and "RebuildIncomplete" in done.stdout + done.stderr, done
        report = json.loads(done.stdout.splitlines()[0])
        return sorted(item["name"] for item in report["items"]), report["tables"]


@pytest.fixture
def site(tmp_path):
    site = Site(tmp_path)
    yield site
    for server in *site.stores, site.service:
        server.close()


def now():
    """A millisecond in which nothing changes."""
    at = datetime.datetime.now(datetime.UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")
    time.sleep(0.002)
    return at


def objects(store, bucket="data"):
    s3 = store.s3()
    keys = s3.get_paginator("list_objects_v2").paginate(Bucket=bucket).search("Contents[].Key")
    return {key: s3.get_object(Bucket=bucket, Key=key)["Body"].read() for key in keys if key}


@pytest.mark.ci
def test_an_encrypted_copy_undoes_a_delete_and_loses_only_what_is_damaged(site):
    primary, _, service = site.begin()
    assert site.state()["hasPlaintext"] is False and site.state()["windowSeconds"] == 7 * 86400
    site.put("deleted")
    [chunk], at = site.put("damaged"), now()
    site.delete("deleted")
    assert len(service.asked("PUT", "bodies/")) == 2
    site.restore("data/deleted", at)
    wait_current(primary)
    assert not site.has_plaintext()
    primary.kill()

    new = site.store()
    service.flip(chunk)
    assert site.losses(new) == (["data/damaged"], [])
    assert objects(new) == {"deleted": BODY} and status(new)["role"] == "rebuilding"
    service.flip(chunk)
    service.requests.clear()
    site.run(new, "rebuild")
    assert objects(new) == {"deleted": BODY, "damaged": BODY} and service.asked("GET", "bodies/") == [chunk]


def test_a_rebuild_names_its_losses_and_their_tables(site):
    primary, s3, service = site.begin()
    primary.cli("table", "warehouse", "create", "it", "lake")
    catalog(primary).create_namespace("n")
    [iceberg] = site.added(lambda: catalog(primary).create_table("n.t", ROWS.schema).append(ROWS))
    [delta] = site.added(lambda: write_deltalake("s3://data/t", ROWS, storage_options=primary.storage_options()))
    [bucket] = site.added(lambda: s3.create_bucket(Bucket="other"), "buckets/")
    s3.put_bucket_versioning(Bucket="other", VersioningConfiguration={"Status": "Enabled"})
    site.put("plain", bucket="other")
    site.put("keyless", bucket="other", ServerSideEncryption="AES256")
    [record] = site.put("nameless", bucket="other", folder="records/")
    [sse_s3], [sse_c] = site.put("sse-s3", ServerSideEncryption="AES256"), site.put("sse-c", **CUSTOMER_KEY)
    [archived] = site.put("archived")
    files = [f"{name}/{o['Key']}" for name in ("data", "lake") for o in s3.list_objects_v2(Bucket=name)["Contents"]]
    primary.kill()
    for name in iceberg, sse_s3, sse_c, record, f"spare/{record}":
        service.flip(name)
    for name in delta, bucket, f"spare/{bucket}":
        del service.objects[name]
    service.refuse = lambda _, key: "InvalidObjectState" if key == archived else None

    new = site.store()
    names, tables = site.losses(new, "--force")
    others = ["an object in bucket other", "the settings and keys of bucket other", "other/keyless"]
    assert names == sorted([*others, "data/archived", "data/sse-c", "data/sse-s3", *(f for f in files if f.endswith(".parquet"))])
    assert tables == ["any in s3://other", "lake/n/t", "s3://data/t"]
    assert objects(new, "other") == {"plain": BODY} and list(objects(new)) == [f"t/_delta_log/{0:020}.json"]
    assert new.s3().get_bucket_versioning(Bucket="other")["Status"] == "Enabled"
    new.s3().put_object(Bucket="other", Key="new", Body=BODY)


@pytest.mark.parametrize("is_missing", [True, False])
def test_spares_stand_in_for_all_metadata(site, is_missing):
    primary, _, service = site.begin()
    add_user(primary, "reader", "--policy", "readonly")
    site.put("small", b"1")
    site.put("encrypted", ServerSideEncryption="AES256")
    expected = contents(primary)
    primary.kill()
    for name in service.names(""):
        if not name.startswith(("spare/", "bodies/")):
            (service.objects.pop if is_missing else service.flip)(name)
    new = site.store()
    site.run(new, "rebuild")
    assert contents(new) == expected
    new.s3(("reader", "reader-secret")).head_object(Bucket="data", Key="small")


def test_lost_rows_revive_no_user_and_resync_repairs_everything(site):
    primary, _, service = site.begin()
    site.added(lambda: add_user(primary, "former"))
    segments = site.added(lambda: primary.cli("admin", "user", "remove", "it", "former"), "rows/access/")
    [missing], [flipped], [record] = site.put("a"), site.put("b"), site.put("c", folder="records/")
    for name in segments:
        del service.objects[name], service.objects[f"spare/{name}"]
    new = site.store()
    assert site.losses(new) == (["identities, shares and settings"], [])
    assert "former" not in new.cli("admin", "user", "list", "it").stdout and len(objects(new)) == 3

    del service.objects[missing]
    for name in flipped, record, f"spare/{record}", *service.names("buckets/"), *service.names("spare/buckets/"):
        service.flip(name)
    found = replication(primary, "verify", "s3", "--data", check=False)
    assert found.returncode != 0 and ", 5 different" in found.stdout, found
    replication(primary, "resync", "s3", "--data")
    wait_current(primary)
    replication(primary, "verify", "s3", "--data")
    site.run(new, "rebuild")
    assert contents(new) == contents(primary) and "former" not in new.cli("admin", "user", "list", "it").stdout


def test_an_upload_resumes_and_an_abandoned_one_leaves_nothing(site):
    primary, s3, service = site.begin()
    primary.cli("admin", "config", "set", "it", "replication.recovery_window", "off", "--yes")
    service.refuse = lambda method, key: "RequestTimeout" if method == "PUT" and key.endswith(".0.2") else None
    for key in "kept", "abandoned":
        s3.put_object(Bucket="data", Key=key, Body=random.Random(key).randbytes(17 * MIB))
    wait_for(lambda: len(service.names("bodies/")) == 4, "the first chunks are there")
    s3.delete_object(Bucket="data", Key="abandoned")
    primary.kill()
    service.requests.clear()
    service.refuse = lambda *_: None
    wait_current(primary.start())
    assert {name[-4:] for name in service.asked("PUT", "bodies/")} == {".0.2"}
    wait_for(lambda: len(service.names("bodies/")) == 3 and not service.names("unfinished/"), "one object is left")
    replication(primary, "verify", "s3", "--data")


def test_a_rebuild_goes_on_after_an_outage_and_a_restart(site):
    primary, s3, service = site.begin()
    [first] = site.put("a", folder="records/")
    s3.create_bucket(Bucket="later")
    [last] = site.put("b", bucket="later")
    expected, seen = contents(primary), set()
    primary.kill()
    service.requests.clear()
    service.refuse = lambda _, key: seen.add(key) or ("Outage" if last in seen else None)
    new = site.store()
    assert "keeps trying" in site.run(new, "rebuild", check=False).stderr
    new.kill()
    # Each request fails once.
    seen = {"site", "checkpoint"}
    service.refuse = lambda method, key: None if key in seen or method == "LIST" else seen.add(key) or "Hiccup"
    site.run(new.start(), "rebuild")
    assert contents(new) == expected and service.asked("GET", first) == [first]


def test_a_bucket_of_many_pages_is_read_as_of_each_time(site):
    primary, s3, _ = site.begin()
    first = {f"k/{n}": b"1" for n in range(520)}
    with ThreadPoolExecutor(8) as pool:
        list(pool.map(lambda key: s3.put_object(Bucket="data", Key=key, Body=b"1"), first))
    site.put("changed", ServerSideEncryption="AES256")
    first_at = now()
    site.put("changed", b"2")
    site.delete(*list(first)[2:])
    s3.put_bucket_versioning(Bucket="data", VersioningConfiguration={"Status": "Enabled"})
    site.delete("k/0")
    second_at = now()
    site.put("changed", b"3")
    page = s3.list_object_versions(Bucket="data")
    for version in page["Versions"] + page["DeleteMarkers"]:
        s3.delete_object(Bucket="data", Key=version["Key"], VersionId=version["VersionId"])
    s3.delete_bucket(Bucket="data")
    s3.create_bucket(Bucket="data")
    site.put("successor")
    site.restore("data", second_at, "--to", "second")
    assert objects(primary, "second") == {"changed": b"2", "k/1": b"1"}
    site.restore("data", first_at, "--to", "first")
    assert objects(primary, "first") == first | {"changed": BODY}
    primary.cli("admin", "erase", "it/data", "--deleted", "--yes", "--wait", "2m")
    assert site.service.names("removed/") + site.service.names("deleted-buckets/") == []


def test_expiry_and_erasure_take_only_what_they_should(site):
    primary, s3, service = site.begin()
    live, erased, expired = site.put("person/live"), site.put("person/old"), site.put("other")
    s3.create_bucket(Bucket="dropped")
    site.put("key")
    at = now()
    s3.delete_bucket(Bucket="dropped")
    site.delete("person/old", "other", "key")
    for path, left in ("key", live + erased + expired), ("person/", live + expired):
        primary.cli("admin", "erase", f"it/data/{path}", "--yes", "--wait", "1m")
        assert service.names("bodies/") == sorted(left)
    assert service.names("deleted-buckets/")

    service.requests.clear()
    primary.cli("admin", "config", "set", "it", "replication.recovery_window", "1s", "--yes")
    wait_for(lambda: not service.names("expiry/"), "the window has passed")
    assert service.names("bodies/") == live and service.names("removed/") + service.names("deleted-buckets/") == []
    assert service.asked("LIST", "records/") + service.asked("LIST", "removed/") == []
    primary.cli("admin", "config", "set", "it", "replication.recovery_window", "7d")
    assert "does not reach back" in site.restore("data", at, check=False).stderr


def test_the_oldest_versions_give_way_to_a_quota(site):
    holder = site.store()
    holder.s3().create_bucket(Bucket="copies")
    holder.cli("admin", "quota", "set", "it/copies", "3500KiB")
    site.service.endpoint = holder.endpoint
    primary, times = site.begin()[0], []
    for n in range(5):
        site.put("key", bytes([n]) * MIB)
        times.append(now())
    wait_for(lambda: "gave way" in replication(primary, "status").stdout, "the status says so")
    assert "gave way" in site.restore("data", times[0], "--overwrite", check=False).stderr
    site.restore("data", times[3], "--overwrite")
    assert objects(primary) == {"key": b"\3" * MIB}
    replication(primary, "verify", "s3", "--data")


def test_a_delete_is_not_kept_without_room_for_its_record(site):
    primary, _, service = site.begin()
    kept, _, at = site.put("kept"), site.put("deleted"), now()

    def refuse(method, key):
        is_full = len(service.names("bodies/")) > 1
        return "XMinioStorageFull" if is_full and method == "PUT" and "timeline" not in key else None

    service.refuse = refuse
    site.delete("deleted")
    assert service.names("bodies/") == kept
    wait_for(lambda: "gave way" in replication(primary, "status").stdout, "the status says so")
    assert "gave way" in site.restore("data", at, check=False).stderr


@pytest.mark.parametrize("is_rolled_back", [False, True])
def test_deletes_reach_a_service_that_refuses_every_write(site, is_rolled_back):
    primary, s3, service = site.begin()
    kept, _ = site.put("kept"), site.put("deleted")
    roll_back = snapshot(primary)
    wait_current(primary)
    service.refuse = lambda method, _: "XMinioStorageFull" if method == "PUT" else None
    s3.put_object(Bucket="data", Key="waiting", Body=BODY)
    s3.delete_object(Bucket="data", Key="deleted")
    wait_for(lambda: service.names("bodies/") == kept, "the delete has arrived", 90)
    new = site.store()
    assert "incomplete" in site.run(new, "rebuild", check=False).stderr
    if is_rolled_back:
        roll_back()
    service.requests.clear()
    service.refuse = lambda *_: None
    wait_current(primary)
    assert bool(service.asked("LIST", "records/")) == is_rolled_back
    primary.kill()
    site.run(new, "rebuild")
    assert set(objects(new)) == {"kept", "deleted" if is_rolled_back else "waiting"}


def test_a_version_that_gives_way_during_its_removal_leaves_no_chunks(site):
    service = site.begin()[2]
    site.put("key")

    def give_way(method, key):
        if method == "DELETE" and key.startswith("records/"):
            for name in service.names("removed/") + service.names("expiry/"):
                del service.objects[name]

    service.refuse = give_way
    site.delete("key")
    assert service.names("bodies/") == []


def test_a_version_that_gives_way_as_a_share_retains_it_keeps_its_chunks(site):
    primary, _, service = site.begin()
    chunks = site.added(lambda: write_deltalake("s3://data/t", ROWS, storage_options=primary.storage_options()))
    primary.cli("share", "create", "it/pinned", "s", "t:delta:data:t")
    primary.cli("share", "update", "it/pinned", "--publish", "manual")
    wait_current(primary)
    left = list(chunks)

    def give_way(method, key):
        while left and method == "PUT" and key.startswith("records/"):
            del service.objects[left.pop()]

    service.refuse = give_way
    site.delete(site.s3.list_objects_v2(Bucket="data", Prefix="t/part")["Contents"][0]["Key"])
    assert chunks and not left and service.names("bodies/") == chunks
    replication(primary, "verify", "s3", "--data")


def test_a_service_that_takes_one_write_of_a_name_per_second_fails_no_round(site):
    primary, s3, service = site.begin()
    written, refused = {}, []

    def throttle(method, key):
        if method == "PUT" and time.monotonic() < written.get(key, 0) + 1:
            refused.append(key)
            return "SlowDown"
        if method == "PUT":
            written[key] = time.monotonic()
        return None

    service.refuse = throttle
    wait_for(lambda: s3.put_object(Bucket="data", Key="key", Body=b"1") and len(refused) > 2, "names are written too often")
    wait_current(primary)
    assert "SlowDown" not in primary.log()


def test_throttling_is_not_taken_for_damage(site):
    primary, _, service = site.begin()
    kept, _, refused = site.put("kept"), site.put("person/1"), []
    site.delete("kept", "person/1")

    def throttle(method, key):
        if method == "GET" and key.startswith("removed/") and refused.count(key) < 6:
            refused.append(key)
            return "SlowDown"
        return None

    service.refuse = throttle
    primary.cli("admin", "erase", "it/data/person/", "--yes", "--wait", "1m")
    assert service.names("bodies/") == kept


def test_a_restore_names_a_discarded_version_whose_name_was_used_again(site):
    primary, s3, service = site.begin()
    roll_back = snapshot(primary)
    wait_current(primary)
    s3.put_object(Bucket="data", Key="small", Body=b"lost")
    chunks, at = site.put("large"), now()
    site.put("later", b"1")
    roll_back()
    for key, body in ("small", b"new"), ("large", BODY[::-1]):
        s3.put_object(Bucket="data", Key=key, Body=body)
    replication(primary, "resync", "s3", "--discard-changes")
    wait_current(primary)
    replication(primary, "verify", "s3", "--data")
    assert service.names("bodies/") == chunks
    done = site.restore("data", at, "--to", "earlier", check=False)
    assert done.returncode != 0 and "large" in done.stdout + done.stderr, done
    assert objects(primary, "earlier") == {"small": b"lost"}
    primary.cli("admin", "config", "set", "it", "replication.recovery_window", "1s", "--yes")
    wait_for(lambda: not service.names("expiry/"), "the window has passed")
    replication(primary, "verify", "s3", "--data")


def test_a_share_and_the_window_keep_one_upload(site):
    primary, _, service = site.begin()
    [chunk] = site.added(lambda: write_deltalake("s3://data/t", ROWS, storage_options=primary.storage_options()))
    primary.cli("share", "create", "it/sales", "s", "t:delta:data:t")
    primary.cli("share", "update", "it/sales", "--publish", "manual")
    expected, at = objects(primary), now()
    site.delete(*expected)
    assert len(service.names("records/")) == len(expected) and service.asked("PUT", "bodies/") == [chunk]
    service.flip(chunk)
    replication(primary, "resync", "s3", "--data")
    replication(primary, "verify", "s3", "--data")
    primary.cli("share", "remove", "it/sales")
    wait_for(lambda: not service.names("records/"), "the share has released its versions")
    site.restore("data", at)
    assert objects(primary) == expected and service.names("retained/") == []


@last_release.needs_old
def test_a_cluster_converts_its_copy_during_a_rolling_upgrade(site):
    cluster = Cluster(site.folder, n_nodes=3, n_drives=1)
    site.stores += cluster.nodes
    for node in cluster.nodes:
        node.binary = last_release.OLD
    primary = site.primary = cluster.start().nodes[0]
    primary.cli("alias", "set", "s3", primary.endpoint, primary.user, primary.password)
    s3 = site.s3 = primary.s3()
    s3.create_bucket(Bucket="data")
    site.run(primary, "add")
    wait_current(primary)
    site.put("0")
    at, n = now(), 0

    def write():
        nonlocal n
        s3.put_object(Bucket="data", Key=str(n % 3), Body=BODY + str(n).encode())
        n += 1
        return site.state().get("hasPlaintext") is False

    for node in cluster.nodes:
        write()
        cluster.switch(node, BINARY)
    wait_for(write, "the copy is encrypted")
    wait_current(primary)
    replication(primary, "verify", "s3", "--data")
    assert not site.has_plaintext()
    site.restore("data", at, "--to", "earlier")
    assert objects(primary, "earlier") == {"0": BODY}
