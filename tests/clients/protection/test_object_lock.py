"""Object Lock against everything that deletes."""

import datetime

import pyarrow as pa
import pytest
import requests
from governance import catalog_of, keys, refusal
from harness.store import wait_for

DENIED = (403, "AccessDenied")


def later(**period):
    return datetime.datetime.now(datetime.UTC) + datetime.timedelta(**period)


@pytest.fixture
def store(own_store):
    store = own_store()
    store.s3().create_bucket(Bucket="vault", ObjectLockEnabledForBucket=True)
    return store


@pytest.mark.ci
def test_retention_and_legal_hold(store):
    s3 = store.s3()

    def put(**lock):
        return {"Bucket": "vault", "Key": "k", "VersionId": s3.put_object(Bucket="vault", Key="k", Body=b"x", **lock)["VersionId"]}

    compliance = put(ObjectLockMode="COMPLIANCE", ObjectLockRetainUntilDate=later(days=1))
    governance = put(ObjectLockMode="GOVERNANCE", ObjectLockRetainUntilDate=later(days=1))
    held, short = put(ObjectLockLegalHoldStatus="ON"), put(ObjectLockMode="COMPLIANCE", ObjectLockRetainUntilDate=later(seconds=3))
    store.restart()
    bypass = {"BypassGovernanceRetention": True}
    assert refusal(s3.delete_object, **governance) == refusal(s3.delete_object, **held, **bypass) == DENIED
    assert refusal(s3.delete_object, **compliance, **bypass) == DENIED
    for weaker in {}, {"Mode": "GOVERNANCE", "RetainUntilDate": later(days=2)}, {"Mode": "COMPLIANCE", "RetainUntilDate": later(hours=1)}:
        assert refusal(s3.put_object_retention, **compliance, Retention=weaker, **bypass) == DENIED
    assert refusal(s3.put_bucket_versioning, Bucket="vault", VersioningConfiguration={"Status": "Suspended"}) == (409, "InvalidBucketState")
    # Version 2 does not sign `retention`, so the holder of an upload's URL could otherwise lock the object for ever.
    url = s3.generate_presigned_url("put_object", {"Bucket": "vault", "Key": "k"})
    assert "AWSAccessKeyId" in url and requests.put(f"{url}&legal-hold", "<LegalHold><Status>ON</Status></LegalHold>").status_code == 403

    assert s3.delete_object(Bucket="vault", Key="k")["DeleteMarker"]
    s3.delete_object(**governance, **bypass)
    s3.put_object_legal_hold(**held, LegalHold={"Status": "OFF"})
    s3.delete_object(**held)
    ended = {"Objects": [{"Key": "k", "VersionId": short["VersionId"]}]}
    wait_for(lambda: "Errors" not in s3.delete_objects(Bucket="vault", Delete=ended), "the retention has ended")
    assert [version["VersionId"] for version in s3.list_object_versions(Bucket="vault")["Versions"]] == [compliance["VersionId"]]


def test_the_catalog_deletes_no_locked_file(store):
    s3, rows = store.s3(), pa.table({"id": [1]})
    store.cli("table", "warehouse", "create", "it/vault", "--upgrade-existing")
    catalog = catalog_of(store, "vault")
    catalog.create_namespace("n")
    catalog.create_table("n.kept", rows.schema, location="s3://vault/kept")
    table = catalog.create_table("n.t", rows.schema, location="s3://vault/t")
    table.append(rows)
    (free,) = keys(s3, "vault", "t/data/")
    default = {"ObjectLockEnabled": "Enabled", "Rule": {"DefaultRetention": {"Mode": "COMPLIANCE", "Days": 1}}}
    s3.put_object_lock_configuration(Bucket="vault", ObjectLockConfiguration=default)
    table.append(rows)
    (locked,) = set(keys(s3, "vault", "t/data/")) - {free}
    assert s3.head_object(Bucket="vault", Key=locked)["ObjectLockMode"] == "COMPLIANCE"

    catalog.purge_table("n.t")
    wait_for(lambda: keys(s3, "vault", "t/data/") == [locked], "the purge has deleted what it may")
    forced = store.cli("table", "warehouse", "remove", "it", "vault", "--purge", "--force", check=False)
    assert forced.returncode != 0 and "Object Lock protects" in forced.stderr
    assert catalog.list_tables("n") == [("n", "kept")] and keys(s3, "vault", "t/data/") == [locked]
