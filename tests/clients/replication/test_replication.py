"""Replication between single nodes, and to a real MinIO. `faults/test_site_loss.py` has clusters and a bad link."""

import datetime
import json
import random
import secrets
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor

import delta_sharing
import pyarrow as pa
import pytest
import requests
from botocore.exceptions import ClientError
from deltalake import DeltaTable, write_deltalake
from harness.rule_owner import TABLES, Owner
from harness.rule_readers import Reader
from harness.sites import CUSTOMER_KEY, add_standby, add_user, catalog, contents, new_token, replication, status, wait_current
from harness.store import Store, free_port, wait_for
from minio_server import ROOT, Minio
from pyiceberg.exceptions import ForbiddenError

MARKER = b"a marker that is only ever written encrypted "
TOMORROW = datetime.datetime.now(datetime.UTC) + datetime.timedelta(days=1)
ROWS = pa.table({"id": range(6), "tenant": ["a", "b"] * 3})


@pytest.fixture
def site(own_store):
    return lambda: own_store(n_drives=1, args=["--index-groups", "2"])


def fill(store, suffix=""):
    """Every kind of object and setting."""
    s3, chance = store.s3(), random.Random(1)
    plain, kept, locked = (name + suffix for name in ("plain", "kept", "locked"))
    for name in plain, kept, locked:
        s3.create_bucket(Bucket=name, ObjectLockEnabledForBucket=name == locked)
    store.cli("admin", "kms", "create", "it", f"finance{suffix}")
    kms = {"ServerSideEncryption": "aws:kms", "SSEKMSKeyId": f"finance{suffix}"}
    for size in 0, 100, 16_384, 16_385, 1_200_000:
        s3.put_object(Bucket=plain, Key=f"é +%/{size}", Body=chance.randbytes(size), Metadata={"a": "b"}, ContentType="x/y", Tagging="t=1")
        for name, how in {"sse-s3": {"ServerSideEncryption": "AES256"}, "kms": kms, "sse-c": CUSTOMER_KEY}.items():
            s3.put_object(Bucket=plain, Key=f"{name}/{size}", Body=(MARKER * 30_000)[:size], **how)
    for key, how, filler in ("parts", {"ChecksumAlgorithm": "CRC32"}, b"x" * 45), ("sealed-parts", kms, MARKER):
        upload = {"Bucket": plain, "Key": key, "UploadId": s3.create_multipart_upload(Bucket=plain, Key=key, **how)["UploadId"]}
        done = {number: s3.upload_part(**upload, PartNumber=number, Body=filler * n) for number, n in ((2, 200_000), (7, 3))}
        parts = [{"PartNumber": n, "ETag": part["ETag"], "ChecksumCRC32": part["ChecksumCRC32"]} for n, part in done.items()]
        s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": parts})
    s3.copy_object(Bucket=plain, Key="copy", CopySource=f"{plain}/parts")
    s3.put_object_tagging(Bucket=plain, Key="copy", Tagging={"TagSet": [{"Key": "later", "Value": "yes"}]})
    s3.delete_object(Bucket=plain, Key="parts")
    for state in "Enabled", "Suspended", "Enabled":
        s3.put_object(Bucket=kept, Key="k", Body=chance.randbytes(20_000))
        s3.put_bucket_versioning(Bucket=kept, VersioningConfiguration={"Status": state})
        s3.delete_object(Bucket=kept, Key="k")
    s3.put_object(Bucket=locked, Key="k", Body=b"1", ObjectLockMode="COMPLIANCE", ObjectLockRetainUntilDate=TOMORROW)
    s3.put_object_legal_hold(Bucket=locked, Key="k", LegalHold={"Status": "ON"})
    s3.put_bucket_tagging(Bucket=plain, Tagging={"TagSet": [{"Key": "team", "Value": "data"}]})
    deny = {"Effect": "Deny", "Principal": "*", "Action": "s3:GetObject", "Resource": f"arn:aws:s3:::{plain}/copy",
            "Condition": {"StringEquals": {"aws:username": "reader"}}}
    s3.put_bucket_policy(Bucket=plain, Policy=json.dumps({"Version": "2012-10-17", "Statement": [deny]}))
    store.cli("admin", "quota", "set", f"it/{plain}", "1KiB")


class Lake:
    """A Delta and an Iceberg table in a share with a row filter, and a user."""

    def __init__(self, store):
        store.s3().create_bucket(Bucket="delta")
        write_deltalake("s3://delta/t", ROWS, storage_options=store.storage_options())
        store.cli("table", "warehouse", "create", "it", "lake")
        catalog(store).create_namespace("n")
        catalog(store).create_table("n.t", ROWS.schema).append(ROWS)
        store.cli("table", "share", "create", "it/sales", "s", "d:delta:delta:t/")
        store.cli("table", "share", "update", "it/sales", "--add", "s:i:iceberg:lake:n:t")
        store.cli("table", "share", "update", "it/sales", "--table", "s/d", "--row-filter", "tenant = 'a'")
        self.file = store.home / "profile.share"
        self.token = new_token(store, "sales", self.file)
        add_user(store, "reader", "--policy", "readonly")

    def check(self, store, n_commits=1):
        self.file.write_text(json.dumps(self.token["profile"] | {"endpoint": f"{store.endpoint}/_delta-sharing/v1"}))
        assert sorted(delta_sharing.load_as_pandas(f"{self.file}#sales.s.d").id) == sorted([0, 2, 4] * n_commits)
        assert sorted(delta_sharing.load_as_pandas(f"{self.file}#sales.s.i").id) == sorted([*range(6)] * n_commits)
        assert catalog(store).load_table("n.t").scan().to_arrow().num_rows == 6 * n_commits
        store.s3(("reader", "reader-secret")).head_object(Bucket="delta", Key=f"t/_delta_log/{0:020}.json")

    def append(self, store):
        write_deltalake("s3://delta/t", ROWS, mode="append", storage_options=store.storage_options())
        catalog(store).load_table("n.t").append(ROWS)


def ask(store, token, table="d"):
    url = f"{store.endpoint}/_delta-sharing/v1/shares/sales/schemas/s/tables/{table}/version"
    return requests.get(url, headers={"Authorization": f"Bearer {token['profile']['bearerToken']}"}, timeout=60)


def has_marker(folder):
    return any(MARKER in file.read_bytes() for file in folder.rglob("*") if file.is_file() and file.suffix != ".tmp")


def assert_equal(primary, standby, name="other"):
    wait_current(primary)
    assert contents(standby) == contents(primary)
    # Each site has recovery windows of its own.
    ours, theirs = ([one | {"recoveryWindow": None} for one in site.cli_json("admin", "usage", "it")] for site in (primary, standby))
    assert ours == theirs
    assert ", 0 different" in replication(primary, "verify", name, "--data").stdout


def refused(done, words):
    assert done.returncode != 0 and words in done.stderr, done


def comparisons(store):
    lines = store.get("/_lakeport/metrics")[1].splitlines()
    return sum(int(line.split()[-1]) for line in lines if line.startswith("lakeport_replication_comparisons_total"))


def test_a_standby_has_everything_and_takes_no_change(site):
    primary, standby = site(), site()
    fill(primary, "-listed")
    add_standby(primary, standby)
    wait_current(primary)
    fill(primary, "-logged")
    lake = Lake(primary)
    assert_equal(primary, standby)
    lake.check(standby)

    s3, key = standby.s3(), {"Bucket": "plain-logged", "Key": "copy"}
    for change in (
        lambda: s3.put_object(**key),
        lambda: s3.delete_object(**key),
        lambda: s3.delete_object_tagging(**key),
        lambda: s3.create_multipart_upload(**key),
        lambda: s3.copy_object(Bucket="delta", Key="new", CopySource=key),
        lambda: s3.create_bucket(Bucket="new"),
        lambda: s3.delete_bucket(Bucket="delta"),
        lambda: s3.delete_bucket_policy(Bucket="plain-logged"),
        lambda: s3.delete_bucket_tagging(Bucket="plain-logged"),
    ):
        with pytest.raises(ClientError, match=r"AccessDenied.*read-only standby"):
            change()
    for change in lambda c: c.drop_table("n.t"), lambda c: c.create_namespace("m"), lambda c: c.create_table("n.u", ROWS.schema):
        with pytest.raises(ForbiddenError, match="read-only standby"):
            change(catalog(standby))
    for words in "admin user create it new", "table share token create it/sales", "admin config set it lifecycle.rate 1":
        refused(standby.cli(*words.split(), check=False), "read-only standby")
    with pytest.raises(ClientError, match="AccessDenied"):
        standby.s3(("reader", "reader-secret")).get_object(**key)

    for store in primary, standby:
        store.cli("admin", "kms", "rotate", "it")
        store.cli("admin", "cluster", "rotate-sealing-key", "it")
        store.restart()
    lake.append(primary)
    assert_equal(primary, standby)
    lake.check(standby, 2)
    assert comparisons(primary) == 0
    wait_for(lambda: status(primary)["retainedBytes"] == 0, "deleted versions are released")
    standby.kill()
    assert not has_marker(standby.drives[0])


def test_revocations_pass_the_data_and_a_silent_standby_refuses_recipients(site):
    primary, standby = site(), site()
    lake = Lake(primary)
    revoked = new_token(primary, "sales", primary.home / "revoked.share")
    add_standby(primary, standby, "--bandwidth", "100KB")
    wait_current(primary)
    assert ask(standby, revoked).ok
    refused(replication(standby, "promote", "--yes", check=False), "the primary is alive")

    # Minutes of transfer are ahead of all that follows.
    primary.s3().put_object(Bucket="delta", Key="large", Body=bytes(30_000_000))
    lake.append(primary)
    primary.cli("table", "share", "update", "it/sales", "--add", "s:all:delta:delta:t/", "--exempt", "on")
    primary.cli("table", "share", "token", "remove", "it", revoked["tokenId"])
    wait_for(lambda: ask(standby, revoked).status_code == 401, "the token is revoked on the standby")
    lake.check(standby, 1)
    assert ask(standby, lake.token, "all").status_code == 503
    behind = status(primary)["replicas"][0]
    assert {table["table"]: table["commits"] for table in behind["tables"]} == {"s3://delta/t": 1, "lake/n/t": 1}
    assert behind["lagSeconds"] > 0 and "COMMITS BEHIND" in replication(primary, "status").stdout
    replication(primary, "update", "other", "--bandwidth", "0")
    wait_current(primary)
    assert ask(standby, lake.token, "all").ok

    standby.cli("admin", "config", "set", "it", "replication.standby_timeout", "5s")
    primary.kill()
    wait_for(lambda: ask(standby, lake.token).status_code == 503, "the standby refuses recipients")
    assert "standby" in ask(standby, lake.token).text
    replication(standby, "promote", "--yes")
    lake.append(standby)
    lake.check(standby, 3)
    assert ask(standby, revoked).status_code == 401


def test_promotion_fences_the_primary_and_a_failback_loses_nothing(site):
    first, second = site(), site()
    lake = Lake(first)
    first.s3().put_object(Bucket="delta", Key="both", Body=b"replicated")
    first.s3().create_bucket(Bucket="deleted-too-late")
    add_standby(first, second)
    wait_current(first)
    second.kill()
    first.s3().put_object(Bucket="delta", Key="both", Body=b"lost")
    first.s3().delete_bucket(Bucket="deleted-too-late")
    for _ in range(2):
        lake.append(first)
    first.s3().create_bucket(Bucket="twice")
    first.s3().put_object(Bucket="twice", Key="lost")
    lost = new_token(first, "sales", first.home / "lost.share")
    first.kill()
    replication(second.start(), "promote", "--yes")
    second.s3().create_bucket(Bucket="twice")
    lake.append(second)

    first.start()
    wait_for(lambda: status(first)["role"] == "fenced", "the former primary is fenced")
    with pytest.raises(ClientError, match="read-only"):
        first.s3().put_object(Bucket="delta", Key="split-brain")
    assert ask(first, lake.token).status_code == 503
    refused(add_standby(second, first, check=False), "--discard-changes")
    assert first.s3().get_object(Bucket="delta", Key="both")["Body"].read() == b"lost"
    add_standby(second, first, "--discard-changes")
    assert_equal(second, first)
    lake.check(first, 2)
    assert ask(first, lost).status_code == 401

    nowhere = ("--endpoint", f"http://127.0.0.1:{free_port()}")
    refused(replication(second, "switchover", "other", "--yes", *nowhere, check=False), "can't reach the primary")
    s3, acknowledged, is_over = second.s3(), [], threading.Event()

    def write():
        with pytest.raises(ClientError, match="read-only"):
            while True:
                was_over = is_over.wait(0.02)
                acknowledged.append(s3.put_object(Bucket="twice", Key=str(len(acknowledged))))
                assert not was_over

    with ThreadPoolExecutor() as pool:
        writing = pool.submit(write)
        try:
            replication(second, "switchover", "other", "--yes")
        finally:
            is_over.set()
        writing.result()
    assert first.s3().list_objects_v2(Bucket="twice")["KeyCount"] == len(acknowledged) > 0
    assert [(found["role"], found["epoch"]) for found in map(status, (first, second))] == [("primary", 2), ("standby", 2)]
    first.s3().create_bucket(Bucket="afterwards")
    lake.append(first)
    assert_equal(first, second, "it")
    lake.check(second, 3)
    assert comparisons(first) == 0


@pytest.mark.ci
def test_rules_hashes_and_published_versions_are_the_same_after_a_failover(site):
    primary, standby = site(), site()
    add_standby(primary, standby)
    owner = Owner(primary, ROWS).share("--row-filter", "tenant = current_recipient('tenant')", "--mask", "tenant=hash")
    owner.update("--publish", "manual")
    readers = [owner.recipient("r", "tenant=b"), Owner(primary, ROWS).share().recipient()]
    owner.append(ROWS)
    expected = [reader.rows(table) for reader in readers for table in TABLES]
    assert [len(rows) for rows in expected] == [3, 3, 6, 6]
    wait_current(primary)
    readers = [Reader(standby.endpoint, reader.share, reader.token, standby.home) for reader in readers]
    assert [readers[0].rows(table) for table in TABLES] == expected[:2]
    replication(primary, "switchover", "other", "--yes")
    assert [reader.rows(table) for reader in readers for table in TABLES] == expected
    standby.cli("share", "publish", owner.path)
    assert readers[0].ids("i") == [1, 1, 3, 3, 5, 5]


def test_ranges_move_and_the_log_overflows(site):
    primary, standby = site(), site()
    s3, chance = primary.s3(), random.Random(2)
    for name in "chosen", "left-out":
        s3.create_bucket(Bucket=name)
    primary.cli("table", "warehouse", "create", "it", "lake")
    add_standby(primary, standby, "--bucket", "chosen")
    wait_current(primary)

    def churn(n_changes):
        for _ in range(n_changes):
            key = {"Bucket": "chosen", "Key": chance.choice("abcxyz")}
            s3.put_object(**key, Body=chance.randbytes(20_000)) if chance.random() < 0.7 else s3.delete_object(**key)
        write_deltalake("s3://chosen/t", ROWS, mode="overwrite", storage_options=primary.storage_options())
        table = DeltaTable("s3://chosen/t", storage_options=primary.storage_options())
        table.vacuum(0, dry_run=False, enforce_retention_duration=False)

    def check(n_comparisons):
        replication(primary, "resume", "other")
        wait_current(primary)
        assert contents(standby) == {name: found for name, found in contents(primary).items() if name[0] == "chosen"}
        assert comparisons(primary) == n_comparisons
        replication(primary, "verify", "other")
        replication(primary, "pause", "other")

    replication(primary, "pause", "other")
    churn(20)
    primary.cli("admin", "range", "split", "it/chosen", "--at", "m", "--wait")
    standby.cli("admin", "range", "split", "it/chosen", "--at", "b", "--wait")
    churn(20)
    assert status(primary)["retainedBytes"] > 0
    check(1)
    primary.cli("admin", "config", "set", "it", "change_log.limit", "100", "--yes")
    churn(300)
    wait_for(lambda: status(primary)["replicas"][0]["pendingChanges"] < 100, "the log has overflowed")
    check(2)
    assert standby.cli_json("table", "warehouse", "list", "it") == []


def test_what_was_deleted_stays_deleted_and_closed(site):
    primary, standby, away = site(), site(), site()
    s3, url = primary.s3(), f"{standby.endpoint}/reused/k"
    for name in "kept", "reused":
        s3.create_bucket(Bucket=name)
        s3.put_object(Bucket=name, Key="k", Body=b"private")
    add_standby(primary, away, "--name", "away", "--bucket", "kept")
    add_standby(primary, standby)
    wait_current(primary)
    replication(primary, "remove", "away")
    refused(add_standby(primary, away, "--name", "away", "--bucket", "reused", check=False), "would lose it")
    add_standby(primary, away, "--name", "away")
    wait_current(primary)
    away.kill()
    replication(primary, "pause", "other")
    primary.restart()

    for name in "kept", "reused":
        s3.delete_object(Bucket=name, Key="k")
    s3.delete_bucket(Bucket="reused")
    s3.create_bucket(Bucket="reused")
    s3.put_object(Bucket="reused", Key="k", Body=b"public")
    allow = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::reused/*"}
    s3.put_bucket_policy(Bucket="reused", Policy=json.dumps({"Version": "2012-10-17", "Statement": [allow]}))
    add_user(primary, "later")
    wait_for(lambda: standby.cli_json("admin", "user", "list", "it"), "the policy has had its turn")
    assert requests.get(url, timeout=60).status_code == 403

    # The comparison meets a version that is retained only for the replica that is away.
    for verb in "resync", "resume":
        replication(primary, verb, "other")
    replication(primary, "verify", "other")
    assert contents(standby) == contents(primary)
    assert requests.get(url, timeout=60).content == b"public"


def test_a_wrong_standby_changes_nothing(site, tmp_path):
    primary, used = site(), site()
    used.s3().create_bucket(Bucket="theirs")
    add_user(used, "weak")
    primary.s3().create_bucket(Bucket="own")
    refused(add_standby(primary, used, check=False), "not empty (buckets: 1, users: 1)")
    refused(add_standby(primary, primary, check=False), "its own standby")
    refused(add_standby(primary, used, "--endpoint", f"http://127.0.0.1:{free_port()}", check=False), "refused")
    refused(add_standby(primary, used, "--endpoint", "http://standby.invalid", check=False), "--allow-http")
    refused(add_standby(primary, used, "--bucket", "none", check=False), "does not exist")
    refused(add_standby(primary, used, "--bandwidth", "fast", check=False), "bytes per second")
    primary.cli("alias", "set", "weak", used.endpoint, "weak", "weak-secret")
    refused(replication(primary, "add", "weak", check=False), "admin:Replication")
    (tmp_path / "key").write_text(secrets.token_hex(32))
    refused(replication(primary, "add", "it/own", "--key-file", str(tmp_path / "key"), check=False), "is in this store")
    assert primary.s3().list_objects_v2(Bucket="own")["KeyCount"] == 0
    assert requests.post(f"{used.endpoint}/_lakeport/replication/v1", timeout=60).status_code == 401
    for store in primary, used:
        assert (status(store)["role"], status(store)["replicas"]) == ("primary", [])


def test_the_link_has_tls(own_store, tmp_path):
    certificate = tmp_path / "public.crt"
    words = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=standby -addext subjectAltName=IP:127.0.0.1"
    more = ["-addext", "basicConstraints=CA:FALSE", "-keyout", tmp_path / "private.key", "-out", certificate]
    subprocess.run([*words.split(), *more], check=True, capture_output=True)
    trust = {"LAKEPORT_CA_FILE": str(certificate)}
    standby, primary = Store(tmp_path, n_drives=1, scheme="https", args=["--certs-dir", str(tmp_path)], env=trust), own_store(n_drives=1)
    standby.spawn()
    try:
        wait_for(lambda: "lakeport is up" in standby.log(), "the standby is up")
        primary.s3().create_bucket(Bucket="bucket")
        primary.s3().put_object(Bucket="bucket", Key="k", Body=b"over TLS" * 300_000)
        primary.env |= trust
        refused(add_standby(primary, standby, check=False), "--ca-file")
        primary.restart()
        add_standby(primary, standby)
        wait_current(primary)
        assert standby.cli("cat", "it/bucket/k").stdout == "over TLS" * 300_000
    finally:
        standby.close()


@pytest.fixture
def minio(tmp_path_factory):
    server = Minio(tmp_path_factory.mktemp("minio"))
    yield server
    server.close()


@pytest.mark.needs("minio")
def test_a_store_is_rebuilt_from_its_copy_in_minio(minio, site, tmp_path):
    primary, new = site(), site()
    fill(primary, "-listed")
    minio.wait_ready()
    theirs = minio.s3()
    theirs.create_bucket(Bucket="copies")
    theirs.put_object(Bucket="copies", Key="taken/file", Body=b"1")
    for name in "key", "wrong":
        (tmp_path / name).write_text(secrets.token_hex(32) + "\n")
    key, wrong = (("--key-file", str(tmp_path / name)) for name in ("key", "wrong"))
    for store in primary, new:
        store.cli("alias", "set", "s3", minio.endpoint, *ROOT)
    refused(replication(primary, "add", "s3/copies/taken", *key, check=False), "not empty")
    refused(replication(primary, "add", "s3/none", *key, check=False), "NoSuchBucket")
    refused(replication(primary, "add", "it/copies", "--endpoint", minio.endpoint, *key, check=False), "InvalidAccessKeyId")
    refused(replication(primary, "add", "s3", check=False), "no Lakeport store")
    assert theirs.list_objects_v2(Bucket="copies")["KeyCount"] == 1 and status(primary)["replicas"] == []

    replication(primary, "add", "s3/copies/lake", *key)
    wait_current(primary)
    fill(primary, "-logged")
    lake = Lake(primary)
    wait_current(primary)
    record = theirs.list_objects_v2(Bucket="copies", Prefix="lake/records/")["Contents"][0]["Key"]
    theirs.delete_object(Bucket="copies", Key=record)
    found = replication(primary, "verify", "s3", check=False)
    assert found.returncode != 0 and "missing on the replica" in found.stdout and ", 1 different" in found.stdout
    replication(primary, "resync", "s3")
    wait_current(primary)
    replication(primary, "verify", "s3", "--data")
    for listed in theirs.list_objects_v2(Bucket="copies")["Contents"]:
        stored = theirs.get_object(Bucket="copies", Key=listed["Key"])["Body"].read()
        assert MARKER not in stored and b"reader-secret" not in stored
    refused(replication(primary, "rebuild", "s3/copies/lake", *key, check=False), "not empty")
    expected = contents(primary)
    primary.kill()

    refused(replication(new, "rebuild", "s3/copies/lake", *wrong, check=False), "another key")
    refused(replication(new, "rebuild", "s3/copies/taken", *key, check=False), "no copy")
    assert status(new)["role"] == "primary"
    replication(new, "rebuild", "s3/copies/lake", *key)
    assert contents(new) == expected
    lake.append(new)
    lake.check(new, 2)

    replication(new, "add", "s3/copies/lake", *key)
    wait_current(new)
    replication(new, "verify", "s3")
    primary.start()
    wait_for(lambda: status(primary)["role"] == "fenced", "the former primary is fenced")
