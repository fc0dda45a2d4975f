"""A restore repeats the revocations and locks that its backup lacks."""

import datetime as dt
import json
import secrets
import shutil

import pyarrow as pa
import pytest
import requests
from deltalake import write_deltalake
from governance import refusal
from harness.gauges import metric
from harness.last_release import OLD, needs_old
from harness.rule_owner import Owner
from harness.store import BINARY, wait_for
from harness.view_owner import ViewOwner, staff

PUBLIC = {"Statement": [{"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::lake/open"}]}
SOURCES = pytest.mark.parametrize("source", ["journal", "snapshot"])
WRITERS = pytest.mark.parametrize(("source", "binary"), [("journal", BINARY), ("snapshot", BINARY),
                                                        pytest.param("journal", OLD, marks=needs_old)],
                                  ids=["journal", "snapshot", "release"])


def back_up(store, source="journal"):
    """Returns a function that restores the backup, and returns the report. Only `source` knows what has changed since."""
    key, folder = store.home / "backup.key", str(store.home / "backups")
    key.write_text(secrets.token_hex(32))
    store.cli("admin", "backup", "configure", "it", folder, "--key-file", str(key), "--every", "off")
    store.cli("admin", "backup", "create", "it")

    def restore(*options):
        if source == "snapshot" and not metric(store, "lakeport_restore_pending"):
            revision = store.cli_json("admin", "group", "create", "it", "last-change")[0]["revision"]
            wait_for(lambda: metric(store, "lakeport_backup_access_revision") >= revision, "the access snapshot is written")
        store.terminate()
        for path in [f"{folder}/access"] if source == "journal" else list(store.drives[0].glob("**/audit")):
            shutil.rmtree(path, ignore_errors=True)
        words = ["restore", folder, *map(str, store.drives), "--key-file", str(key), "--overwrite-metadata", "--yes"]
        report = store.cli_json("admin", "backup", *words, *options)[0]
        store.binary = BINARY
        store.start()
        wait_for(lambda: metric(store, "lakeport_restore_pending"), "the restore is pending")
        return report

    return restore


def visible(profile):
    """The tables that a token can list, or the status of its refusal."""
    get = requests.Session()
    get.headers["Authorization"] = f"Bearer {profile['bearerToken']}"
    shares = get.get(f"{profile['endpoint']}/shares")
    if not shares.ok:
        return shares.status_code
    lists = [get.get(f"{profile['endpoint']}/shares/{share['name']}/all-tables").json() for share in shares.json()["items"]]
    return sorted(f"{table['share']}.{table['name']}" for tables in lists for table in tables["items"])


@pytest.mark.ci
@SOURCES
def test_revocations_are_repeated_unless_that_is_turned_off(own_store, source):
    store = own_store(n_drives=1)
    s3, cli = store.s3(), store.cli
    s3.create_bucket(Bucket="lake")
    s3.put_object(Bucket="lake", Key="open")
    s3.put_bucket_policy(Bucket="lake", Policy=json.dumps(PUBLIC))
    for name in "abc":
        write_deltalake(f"s3://lake/tables/{name}", pa.table({"id": [1, 2]}), storage_options=store.storage_options())
    cli("share", "create", "it/main", "s", "*:delta:lake:tables/")
    for share in "gone", "revoked":
        cli("share", "create", f"it/{share}", "s", "a:delta:lake:tables/a")
    tokens = {}
    for name in "kept", "removed", "suspended", "rotated":
        cli("recipient", "create", f"it/{name}", "--share", "main")
        tokens[name] = store.cli_json("recipient", "token", "create", f"it/{name}")[0]
    tokens["single"] = store.cli_json("share", "token", "create", "it/main")[0]
    cli("recipient", "grant", "it/kept", "gone", "revoked")
    cli("admin", "user", "create", "it", "ann", "--policy", "readwrite")
    key = store.cli_json("admin", "key", "create", "it", "ann")[0]

    def access():
        anonymous = store.get("/lake/open")[0]
        users = [user["name"] for user in store.cli_json("admin", "user", "list", "it")]
        return {name: visible(token["profile"]) for name, token in tokens.items()}, anonymous, users

    before, restore = access(), back_up(store, source)
    cli("share", "remove", "it/gone")
    cli("recipient", "revoke", "it/kept", "revoked", "main")
    cli("recipient", "grant", "it/kept", "main")
    cli("recipient", "remove", "it/removed")
    cli("recipient", "suspend", "it/suspended")
    cli("recipient", "token", "rotate", "it/rotated", "--overlap", "0s")
    cli("share", "token", "remove", "it", tokens["single"]["tokenId"])
    cli("share", "update", "it/main", "--table", "s/b", "--row-filter", "id = 1")
    cli("share", "update", "it/main", "--remove", "s/c")
    cli("admin", "user", "delete", "it", "ann")
    s3.delete_bucket_policy(Bucket="lake")

    listed = restore("--no-replay")
    assert access() == before
    report = restore()
    assert report["restrictions"] == listed["restrictions"] and (source == "snapshot" or report["auditGaps"] == [])
    assert all(one["repeatable"] for one in report["restrictions"])
    cli("share", "sync", "it/main")
    kept = ["main.a", "main.b"] if source == "snapshot" else ["main.a"]
    assert access() == ({"kept": kept, "removed": 401, "suspended": 403, "rotated": 401, "single": 401}, 403, [])
    assert refusal(store.s3((key["accessKey"], key["secretKey"])).list_buckets)[0] == 403


def test_later_masks_properties_and_pins_are_not_undone(own_store):
    store = own_store(n_drives=1)
    owner = Owner(store, pa.table({"id": [1, 2]})).share("--row-filter", "id = current_recipient('id')", "--mask", "id=hash")
    kept, changed = owner.recipient("kept", "id=1"), owner.recipient("changed", "id=1")
    hashes, restore = kept.ids("d"), back_up(store)
    store.cli("recipient", "update", f"{owner.path}-changed", "--property", "id=2")
    owner.update("--table", "s/i", "--mask", "id=null", "--publish", "manual")
    restore()
    assert kept.ask("d").status_code == 404
    store.cli("share", "publish", owner.path)
    assert (kept.ids("d"), kept.ask("i").status_code, changed.ask("d").status_code) == (hashes, 404, 403)


@WRITERS
def test_a_restore_undoes_no_mask_view_or_rule(own_store, source, binary):
    store = own_store(n_drives=1, binary=binary)
    owner = ViewOwner(store, "SELECT id, mail, salary FROM i")
    reader = owner.share_view()
    owner.update("--add", f"s:*:iceberg:{owner.name}:n")
    owner.update("--add", f"s:people:iceberg:{owner.name}:n:i", "--mask", "salary=null")
    restore = back_up(store, source)
    owner.update("--table", "s/people", "--mask", "mail=null")
    owner.define("SELECT id FROM i")
    owner.info()
    owner.update("--rule", "--row-filter", "id = 1", "--yes")
    restore()
    owner.catalog.create_table("n.later", staff().schema).append(staff())
    store.cli("share", "sync", owner.path)
    rows = {table["name"]: reader.pandas(table["name"]) for schema in owner.info()["schemas"] for table in schema["tables"]}
    kept = {"v": [{"id": 1}], "people": [{"id": 1, "region": "apac", "mail": None, "salary": None}], "later": staff().to_pylist()[1:2]}
    assert (rows, owner.info()["rule"]["rowFilter"]) == ((kept, "id = 1") if source == "snapshot" else ({}, "FALSE"))


@WRITERS
def test_a_restore_keeps_later_denials_and_what_both_policies_allow(own_store, source, binary):
    store = own_store(n_drives=1, binary=binary)

    def put_policy(verb, name, effect, keys):
        statement = {"Effect": effect, "Action": "s3:GetObject", "Resource": [f"arn:aws:s3:::lake/{key}" for key in keys]}
        (store.home / name).write_text(json.dumps({"Statement": [statement]}))
        store.cli("admin", "policy", verb, "it", name, str(store.home / name))

    store.s3().create_bucket(Bucket="lake")
    for name in "abcd":
        store.s3().put_object(Bucket="lake", Key=name)
    put_policy("create", "some", "Allow", "abc")
    store.cli("admin", "user", "create", "it", "ann", "--policy", "some")
    key, restore = store.cli_json("admin", "key", "create", "it", "ann")[0], back_up(store, source)
    put_policy("update", "some", "Allow", "bcd")
    put_policy("create", "not-c", "Deny", "c")
    store.cli("admin", "user", "update", "it", "ann", "--policy", "some", "--policy", "not-c")
    assert all(one["repeatable"] for one in restore()["restrictions"])
    s3 = store.s3((key["accessKey"], key["secretKey"]))
    assert s3.get_object(Bucket="lake", Key="b") and [refusal(s3.get_object, Bucket="lake", Key=name)[0] for name in "acd"] == [403] * 3


def test_holds_and_longer_retention_are_repeated(own_store):
    store = own_store(n_drives=1)
    s3, now = store.s3(), dt.datetime.now(dt.UTC).replace(microsecond=0)
    s3.create_bucket(Bucket="locked", ObjectLockEnabledForBucket=True)
    s3.create_bucket(Bucket="later")

    def put(bucket, key):
        return {"Bucket": bucket, "Key": key, "VersionId": s3.put_object(Bucket=bucket, Key=key).get("VersionId", "null")}

    def retain(version, mode, days):
        s3.put_object_retention(**version, Retention={"Mode": mode, "RetainUntilDate": now + dt.timedelta(days)},
                                BypassGovernanceRetention=True)

    older, current, released, retained = (put("locked", key) for key in ("a b/ü", "a b/ü", "released", "retained"))
    unversioned = put("later", "k")
    retain(retained, "GOVERNANCE", 1)
    restore = back_up(store)
    s3.put_bucket_versioning(Bucket="later", VersioningConfiguration={"Status": "Enabled"})
    s3.put_object_lock_configuration(Bucket="later", ObjectLockConfiguration={"ObjectLockEnabled": "Enabled"})
    for version in older, released, unversioned, put("locked", "new"):
        s3.put_object_legal_hold(**version, LegalHold={"Status": "ON"})
    s3.put_object_legal_hold(**released, LegalHold={"Status": "OFF"})
    retain(retained, "COMPLIANCE", 30)

    left = [one["name"] for one in restore()["restrictions"] if one["object"] == "objectLock" and not one["repeatable"]]
    assert [name.split()[0] for name in left] == ["locked/new"]
    for version in older, unversioned, retained:
        assert refusal(s3.delete_object, **version, BypassGovernanceRetention=True) == (403, "AccessDenied")
    assert s3.get_object_retention(**retained)["Retention"] == {"Mode": "COMPLIANCE", "RetainUntilDate": now + dt.timedelta(30)}
    for version in current, released:
        s3.delete_object(**version)
