"""`lakeport migrate minio` from a real MinIO. boto3 checks the result independently of the command's own comparison."""

import datetime
import json
import os
import random
import re
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pyarrow as pa
import pytest
import requests
from botocore.exceptions import ClientError
from deltalake import write_deltalake
from governance import reader
from harness.store import BINARY, free_port, wait_for
from minio_server import KMS_KEY, ROOT, Minio
from pyiceberg.catalog.memory import InMemoryCatalog

pytestmark = [pytest.mark.needs("mc"), pytest.mark.needs("minio")]
GUIDE = Path(__file__).parents[3] / "docs/guides/migrate-from-minio.md"
TOMORROW = datetime.datetime.now(datetime.UTC).replace(microsecond=0) + datetime.timedelta(days=1)
HEADERS = """ContentType CacheControl ContentEncoding ExpiresString Metadata ServerSideEncryption StorageClass ObjectLockMode
ObjectLockRetainUntilDate ETag LastModified"""


@pytest.fixture
def start_minio(tmp_path_factory):
    started = []

    def start(**options):
        started.append(Minio(tmp_path_factory.mktemp("minio"), **options))
        return started[-1]

    yield start
    for server in started:
        server.close()


@pytest.fixture
def minio(start_minio, request):
    return start_minio(region=getattr(request, "param", ""))


@pytest.fixture
def store(minio, own_store):
    store = own_store()
    minio.wait_ready()
    store.cli("alias", "set", "old", minio.endpoint, *ROOT)
    store.cli("admin", "kms", "create", "it", KMS_KEY)
    return store


def migrate(store, *options, code=0, aliases=("old", "it")):
    done = store.cli("migrate", "minio", *aliases, "--json", *options, check=False)
    assert done.returncode == code, done.stdout + done.stderr
    assert "-secret" not in done.stdout + done.stderr
    return [json.loads(line) for line in done.stdout.splitlines()]


def items(lines, kind):
    return {line["item"] for line in lines if line.get("kind") == f"Migration{kind}"}


def rule(effect, actions, *paths, **more):
    resources = {"Resource": [f"arn:aws:s3:::{path}" for path in paths]} if paths else {}
    return {"Effect": effect, "Action": actions.split()} | resources | more


def allowed(request, **arguments):
    try:
        request(**arguments)
    except ClientError as error:
        assert error.response["ResponseMetadata"]["HTTPStatusCode"] == 403
        return False
    return True


def listing(s3, bucket):
    pages = list(s3.get_paginator("list_object_versions").paginate(Bucket=bucket))
    entries = [(kind, entry) for kind in ("Versions", "DeleteMarkers") for page in pages for entry in page.get(kind, [])]
    return [(kind, entry["Key"], entry["VersionId"], entry["IsLatest"], entry["LastModified"]) for kind, entry in entries]


def contents(s3):
    def details(**version):
        got = s3.get_object(**version)
        tags = {tag["Key"]: tag["Value"] for tag in s3.get_object_tagging(**version)["TagSet"]}
        return hash(got["Body"].read()), tags, got.get("ObjectLockLegalHoldStatus") == "ON", [got.get(name) for name in HEADERS.split()]

    return [
        (bucket, entry, entry[0] == "Versions" and details(Bucket=bucket, Key=entry[1], VersionId=entry[2]))
        for bucket in (entry["Name"] for entry in s3.list_buckets()["Buckets"])
        for entry in listing(s3, bucket)
    ]


def is_empty(store):
    lists = [store.cli_json("admin", noun, "list", "it") for noun in ("user", "group")]
    return lists == [[], []] and store.s3().list_buckets()["Buckets"] == []


def fill(minio):
    old = minio.s3()
    minio.mc("mb old/plain old/history old/secret old/gone")
    minio.mc("mb --with-lock old/locked")
    for key in "ü b+c%20&<.txt", "folder/", "empty", "changed", "deleted", "retyped":
        old.put_object(Bucket="plain", Key=key, Body=b"" if key in ("folder/", "empty") else key.encode())
    headers = {"ContentType": "text/csv", "CacheControl": "no-cache", "ContentEncoding": "gzip", "Expires": TOMORROW}
    old.put_object(Bucket="plain", Key="rich", Body=b"1", Metadata={"a": "b  c", "x!y": ""}, Tagging="t=a%20b%2B&u=", **headers)
    old.put_object(Bucket="plain", Key="cheap", Body=b"1", StorageClass="REDUCED_REDUNDANCY")
    old.put_object(Bucket="gone", Key="k", Body=b"1")
    for status in None, "Enabled", "Suspended":
        if status:
            old.put_bucket_versioning(Bucket="history", VersioningConfiguration={"Status": status})
        for key in ("a", "b", "c") if status != "Suspended" else ("b",):
            old.put_object(Bucket="history", Key=key, Body=b"first")
            old.delete_object(Bucket="history", Key=key)
            old.put_object(Bucket="history", Key=key, Body=b"second")
    old.delete_object(Bucket="history", Key="c")
    minio.mc(f"encrypt set sse-kms {KMS_KEY} old/secret")
    old.put_object(Bucket="secret", Key="kms", Body=b"1")
    old.put_object(Bucket="secret", Key="s3", Body=b"2", ServerSideEncryption="AES256")
    (minio.home / "large").write_bytes(random.Random(1).randbytes(17 << 20))
    old.upload_file(minio.home / "large", "locked", "large", {"Metadata": {"a": "b"}, "Tagging": "a=b", "ServerSideEncryption": "AES256"})
    for key in "held", "released":
        old.put_object(Bucket="locked", Key=key, Body=b"1", ObjectLockLegalHoldStatus="ON")
    old.put_object(Bucket="locked", Key="kept", Body=b"1", ObjectLockMode="COMPLIANCE", ObjectLockRetainUntilDate=TOMORROW)
    minio.mc("retention set --default governance 1d old/locked")
    for key in "by-default", "folder/":
        old.put_object(Bucket="locked", Key=key)
    minio.mc("tag set old/plain team=data&cost=7")
    minio.mc("quota set old/locked --size 1MiB")
    minio.mc("ilm rule add --noncurrent-expire-days 7 --prefix tmp/ --tags a=1 old/history")


@pytest.mark.ci
@pytest.mark.parametrize("minio", ["eu-central-7"], indirect=True)
def test_versions_and_settings_arrive_and_follow_changes(minio, store):
    fill(minio)
    old, new = minio.s3(), store.s3()
    before = contents(old)
    assert sum(bucket["versionsToCopy"] for bucket in migrate(store, "--dry-run")[-1]["buckets"]) == len(before)
    assert is_empty(store)
    assert migrate(store)[-1]["copiedVersions"] == len(before)
    assert contents(new) == before == contents(old)
    assert new.head_object(Bucket="secret", Key="kms")["SSEKMSKeyId"].endswith(KMS_KEY)
    assert len({s3.head_object(Bucket="plain", Key="rich", ChecksumMode="ENABLED")["ChecksumCRC32"] for s3 in (old, new)}) == 1

    old.put_object(Bucket="plain", Key="changed", Body=b"CHANGED")
    old.delete_object(Bucket="plain", Key="deleted")
    old.copy_object(Bucket="plain", Key="retyped", CopySource="plain/retyped", MetadataDirective="REPLACE", ContentType="a/b")
    old.delete_object_tagging(Bucket="plain", Key="rich")
    old.delete_object(Bucket="history", Key="a", VersionId=listing(old, "history")[1][2])
    old.put_object_retention(Bucket="locked", Key="held", Retention={"Mode": "GOVERNANCE", "RetainUntilDate": TOMORROW})
    for key in "held", "released":
        old.put_object_legal_hold(Bucket="locked", Key=key, LegalHold={"Status": "OFF"})
    minio.mc("rm --versions --force --bypass old/locked/released old/locked/by-default")
    minio.mc("rb --force old/gone")
    changed = "plain/changed plain/deleted plain/retyped plain/rich history/a locked/held locked/released locked/by-default"
    assert items(migrate(store, "--verify-only", code=9), "Difference") == {"bucket:gone", *(f"object:{path}" for path in changed.split())}
    result = migrate(store, "--final", "--compare-content")[-1]
    assert (result["copiedVersions"], result["updatedVersions"], result["removedVersions"]) == (2, 2, 7)
    assert contents(new) == contents(old)
    assert len(new.get_bucket_tagging(Bucket="plain")["TagSet"]) == 2
    assert new.put_object(Bucket="secret", Key="later")["SSEKMSKeyId"].endswith(KMS_KEY)
    assert new.get_object_lock_configuration(Bucket="locked")["ObjectLockConfiguration"]["Rule"]["DefaultRetention"]["Days"] == 1
    assert len({str(s3.get_bucket_lifecycle_configuration(Bucket="history")["Rules"]) for s3 in (old, new)}) == 1
    assert store.cli_json("admin", "quota", "get", "it/locked")[0]["bytes"] == 1 << 20
    assert migrate(store, code=6)[-1]["error"]["code"] == "TargetNotEmpty"
    assert items(migrate(store, "--verify-only", code=9), "Difference") == {"object:secret/later"}


def test_a_killed_run_resumes(minio, store):
    old, new = minio.s3(), store.s3()
    minio.mc("mb --with-versioning old/many")
    # A page of 1,000 ends within a key.
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(lambda n: old.put_object(Bucket="many", Key=f"k +{n % 34}", Body=b"%d" % n), range(34 * 30)))
    with subprocess.Popen([BINARY, "migrate", "minio", "old", "it", "--parallel", "1"], env=store.env, stdout=subprocess.DEVNULL) as run:
        try:
            wait_for(lambda: new.list_buckets()["Buckets"] and listing(new, "many"), "the copy has begun")
        finally:
            run.kill()
    result = migrate(store)[-1]
    assert result["removedVersions"] == 0 and result["copiedVersions"] < result["comparedVersions"] == 34 * 30
    assert listing(new, "many") == listing(old, "many")


EVERYTHING = rule("Allow", "s3:*", "*")
POLICIES = {
    "objects-only": [rule("Allow", "s3:GetObject s3:ListBucket", "sales/*")],
    "one-bucket": [rule("Allow", "s3:*", "sales", "sales/*")],
    "no-delete": [EVERYTHING, rule("Deny", "s3:DeleteObject s3:ForceDeleteBucket", "sales/*")],
    "no-purge": [EVERYTHING, rule("Deny", "s3:DeleteObjectVersion s3:ListAllMyBuckets", "*")],
    "no-sales": [EVERYTHING, rule("Deny", "s3:*", "sales/*")],
    "by-version": [rule("Allow", "s3:GetObjectVersion s3:DeleteObjectVersion s3:PutObjectVersionTagging", "*")],
    "patterns": [rule("Allow", "s3:List* s3:Get*", "*-logs", "sal*/*"), rule("Allow", "s3:Put*", "app-log?", "*/in/*")],
    "home": [
        rule("Allow", "s3:*", "sales/home/${aws:userid}/*"),
        rule("Allow", "s3:ListBucket", "sales", Condition={"StringLike": {"s3:prefix": "home/${aws:username}/*"}}),
    ],
    "conditions": [
        rule("Allow", "s3:GetObject", "*", Condition={"StringEquals": {"s3:versionid": ""}}),
        rule("Allow", "s3:PutObject", "*", Condition={"StringNotEquals": {"aws:Referer": ""}}),
        rule("Allow", "s3:ListBucket", "*", Condition={"IpAddress": {"aws:SourceIp": "127.0.0.0/8"}}),
    ],
    "operator": [rule("Allow", "admin:ListGroups admin:TopLocksInfo", "sales")],
}


def add_identities(minio):
    minio.mc("admin policy create old writeonly", minio.policy_file(rule("Allow", "s3:PutObject", "sales/*")))
    minio.add_users(POLICIES | {"alice": "readwrite", "bob": "readonly", "eve": "readwrite", "paused": "readwrite", "drop": "writeonly"})
    minio.mc("admin policy create old no-hr", minio.policy_file(rule("Deny", "s3:GetObject", "sales/hr/*")))
    minio.mc("admin group add old", "Data Team", "alice")
    minio.mc("admin policy attach old no-hr --group", "Data Team")
    minio.mc("admin group add old former paused")
    minio.mc("admin group disable old former")
    minio.mc("admin user disable old eve")
    own = minio.policy_file(rule("Allow", "s3:GetObject", "sales/*"))
    for key, options in {"etl": f"alice --expiry-duration 24h --policy {own}", "backup": f"--policy {own}", "off": "alice"}.items():
        minio.mc(f"admin accesskey create old {options} --access-key {key} --secret-key {key}-secret")
    minio.mc("admin accesskey disable old off")


def test_everybody_keeps_exactly_their_rights(minio, store):
    old = minio.s3()
    minio.mc("mb --with-versioning old/sales")
    minio.mc("mb old/app-logs")
    versions = {key: old.put_object(Bucket="sales", Key=key, Body=b"1")["VersionId"] for key in ("hr/pay", "k", "open/k")}
    public = [rule("Allow", "s3:GetObject", "sales/open/*", Principal="*"), rule("Deny", "s3:*", "sales/k", Principal="*")]
    old.put_bucket_policy(Bucket="sales", Policy=json.dumps({"Version": "2012-10-17", "Statement": public}))
    add_identities(minio)
    before = contents(old)
    assert {"group:Data Team", "user:paused", "policy:writeonly"} <= items(migrate(store), "Note")
    assert contents(old) == before == contents(store.s3())

    def client(name, server=store):
        return server.s3((name, f"{name}-secret"))

    def rights(s3):
        reads = [allowed(s3.get_object, Bucket="sales", Key=key, VersionId=version) for key, version in versions.items()]
        return [*reads, allowed(s3.list_objects_v2, Bucket="sales")]

    for name in [*POLICIES, "alice", "bob", "eve", "paused", "etl", "backup", "off"]:
        assert rights(client(name)) == rights(client(name, minio)), name
    assert rights(client("alice")) == [False, True, True, True] and rights(client("etl")) == [False, True, True, False]
    assert [bucket["Name"] for bucket in client("one-bucket").list_buckets()["Buckets"]] == ["sales"]
    assert not allowed(client("no-delete").delete_object, Bucket="sales", Key="k", VersionId=versions["k"])
    assert [requests.get(f"{store.endpoint}/sales/{key}").ok for key in versions] == [False, False, True]

    for name in POLICIES:
        minio.mc(f"admin user rm old {name}")
    minio.mc("admin policy rm old home")
    minio.mc("admin accesskey rm old backup")
    minio.mc("admin user add old bob another-secret")
    store.cli("admin", "group", "update", "it", "Data_Team", "--remove", "alice")
    found = items(migrate(store, "--verify-only", code=9), "Difference")
    assert {"rights:alice", "rights:etl", "rights:bob", "group:Data_Team", "user:home", "policy:home", "key:backup"} <= found
    migrate(store)
    assert not any(rights(client("backup")) + rights(client("bob")) + rights(client("one-bucket")))


def test_what_would_change_its_meaning_stops_the_run(minio, store):
    minio.mc("mb --with-versioning old/sales old/delta-sharing")
    minio.mc("version enable old/sales --excluded-prefixes tmp/")
    rules = [{"ID": f"keep{n}", "Status": "Enabled", "NoncurrentVersionExpiration": {"NewerNoncurrentVersions": n}} for n in (5, 200)]
    minio.s3().put_bucket_lifecycle_configuration(Bucket="sales", LifecycleConfiguration={"Rules": rules})
    stale = rule("Deny", "s3:GetObject", "*", Condition={"NumericGreaterThan": {"s3:signatureAge": 600}})
    minio.add_users({"fresh": [EVERYTHING, stale], "blind": [EVERYTHING, rule("Deny", "s3:ListBucket", "sales")], "root": "readonly"})
    blockers = items(migrate(store, code=7), "Blocker")
    expected = "bucket:delta-sharing versioning-exclusions:sales lifecycle-rule:sales/keep200 policy:fresh version-listing user:root"
    assert blockers == set(expected.split())
    skips = [f"--skip={item}" for item in blockers]
    assert items(migrate(store, *skips, code=7), "Blocker") == {"policy:fresh"}
    migrate(store, *skips, "--skip=bucket:slaes", code=2)
    assert is_empty(store)

    store.cli("admin", "policy", "create", "it", "fresh", minio.policy_file(EVERYTHING, rule("Deny", "s3:Put* s3:Delete*", "*")))
    found = [line["message"].split()[0] for line in migrate(store, *skips, "--final", code=9) if line.get("kind") == "MigrationDifference"]
    writes = "PutObject PutObjectTagging PutObjectLegalHold DeleteObject DeleteObjectVersion PutBucketPolicy PutBucketVersioning"
    assert set(found) == {*writes.split(), "PutBucketLifecycleConfiguration"}
    migrate(store, *skips, "--skip=rights:fresh", "--final")
    assert [entry["ID"] for entry in store.s3().get_bucket_lifecycle_configuration(Bucket="sales")["Rules"]] == ["keep5"]


def test_automatic_encryption_and_event_rules_are_not_dropped_silently(start_minio, own_store):
    hook = {"MINIO_NOTIFY_WEBHOOK_ENABLE_HOOK": "on", "MINIO_NOTIFY_WEBHOOK_ENDPOINT_HOOK": (store := own_store()).endpoint}
    minio = start_minio(env={"MINIO_KMS_AUTO_ENCRYPTION": "on"} | hook)
    minio.wait_ready()
    store.cli("alias", "set", "old", minio.endpoint, *ROOT)
    minio.mc("mb old/sales")
    minio.s3().put_object(Bucket="sales", Key="old", Body=b"secret")
    minio.mc("event add old/sales arn:minio:sqs::HOOK:webhook --event delete")
    assert items(migrate(store, code=7), "Blocker") == {"auto-encryption", "notification:sales", f"kms-key:{KMS_KEY}"}
    store.cli("admin", "kms", "create", "it", KMS_KEY)
    migrate(store, "--skip=auto-encryption", "--skip=notification:sales", "--final")
    assert store.s3().put_object(Bucket="sales", Key="new", Body=b"secret")["ServerSideEncryption"] == "AES256"


def test_wrong_stores_and_credentials_change_nothing(minio, store, start_minio):
    other, new = start_minio(), store.s3()
    minio.mc("mb old/sales")
    minio.s3().put_object(Bucket="sales", Key="k", Body=b"old")
    minio.add_users({"admin": "consoleAdmin"})
    for name, *alias in (
        ("typo", minio.endpoint, ROOT[0], "wrong-secret"),
        ("admin", minio.endpoint, "admin", "admin-secret"),
        ("stranger", store.endpoint, store.user, "wrong-secret"),
        ("down", f"http://127.0.0.1:{free_port()}", *ROOT),
        ("other", other.endpoint, *ROOT),
    ):
        store.cli("alias", "set", name, *alias, "--no-check")
    for aliases, code in {"it old": 2, "it it": 2, "old old": 1, "typo it": 4, "admin it": 4, "old stranger": 4, "down it": 3}.items():
        assert migrate(store, aliases=aliases.split(), code=code)[-1]["error"]["remedy"]
    assert store.cli("alias", "set", "typo", minio.endpoint, ROOT[0], "wrong-secret", check=False).returncode == 4
    store.cli("admin", "group", "create", "it", "minio-migration")
    assert "'minio-migration'" in migrate(store, code=6)[-1]["error"]["message"]
    store.cli("admin", "group", "delete", "it", "minio-migration")
    assert is_empty(store)

    migrate(store)
    other.wait_ready()
    assert "another MinIO" in migrate(store, aliases=("other", "it"), code=6)[-1]["error"]["message"]
    new.put_object(Bucket="sales", Key="k", Body=b"new")
    assert migrate(store, code=6)[-1]["error"]["code"] == "TargetInUse"
    assert new.get_object(Bucket="sales", Key="k")["Body"].read() == b"new"


def test_the_guide(minio, store, tmp_path):
    """Its migration without a pilot. tests/deployment/test_pilot.py runs all its commands."""
    store.cli("alias", "set", "here", store.endpoint, store.user, store.password)
    minio.mc("mb old/sales old/lake")
    minio.mc("cp --attr author=Müller;Content-Disposition=größe", str(GUIDE), "old/sales/guide")
    rows = pa.table({"id": range(1_000), "text": [f"row {n}" for n in range(1_000)]})
    options = store.storage_options() | {"AWS_ENDPOINT_URL": minio.endpoint, "AWS_ACCESS_KEY_ID": ROOT[0], "AWS_SECRET_ACCESS_KEY": ROOT[1]}
    for part in rows[:400], rows[400:]:
        write_deltalake("s3://sales/orders", part, mode="append", storage_options=options)
    s3 = {"s3.endpoint": minio.endpoint, "s3.access-key-id": ROOT[0], "s3.secret-access-key": ROOT[1], "s3.region": "us-east-1"}
    catalog = InMemoryCatalog("old", warehouse="s3://lake", **s3)
    catalog.create_namespace("crm")
    table = catalog.create_table("crm.customers", rows.schema)
    table.append(rows)
    table.delete("id >= 900")

    script = "\n".join(re.findall(r"^lakeport migrate minio .*", GUIDE.read_text(), re.M)) + f"""
        lakeport table share create here/partners main orders:delta:sales:orders
        lakeport table warehouse create here/lake --upgrade-existing
        lakeport table namespace create here/lake/crm
        lakeport table register here/lake/crm/customers --metadata-location {table.metadata_location}
        lakeport table share update here/partners --add main:customers:iceberg:lake:crm:customers"""
    assert "--final" in script
    (tmp_path / "lakeport").symlink_to(BINARY)
    env = store.env | {"PATH": f"{tmp_path}:{os.environ['PATH']}"}
    done = subprocess.run(["bash", "-euo", "pipefail", "-c", script], env=env, capture_output=True, text=True, timeout=300)
    assert done.returncode == 0, done.stdout + done.stderr
    for name, expected in ("orders", rows), ("customers", rows[:900]):
        assert reader(store, "partners", f"main.{name}")().sort_values("id").to_dict("list") == expected.to_pydict()
