"""Lifecycle rules. The store's day is one second long."""

import datetime
from concurrent.futures import ThreadPoolExecutor

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from deltalake import write_deltalake
from governance import catalog_of, keys, reader, refusal
from harness.store import wait_for
from pyiceberg.io.pyarrow import PyArrowFileIO

EVERYTHING = {"ID": "all", "Status": "Enabled", "Filter": {}, "Expiration": {"Days": 1}}


@pytest.fixture
def store(own_store):
    store = own_store(args=["--lifecycle-day", "1s"])
    store.cli("admin", "config", "set", "it", "lifecycle.interval", "1s")
    store.s3().create_bucket(Bucket="lake")
    return store


def set_rules(s3, *rules, bucket="lake"):
    s3.put_bucket_lifecycle_configuration(Bucket=bucket, LifecycleConfiguration={"Rules": list(rules)})


def status(store):
    return store.cli_json("admin", "lifecycle", "status", "it/lake")[0]


def dry_run(store, *options):
    *found, _ = store.cli_json("admin", "lifecycle", "dry-run", "it/lake", *options)
    return {item["key"]: item.get("sparedFor") or item["action"] for item in found}


@pytest.mark.ci
def test_filters_and_dry_run(store):
    s3 = store.s3()
    for key, size, tags in [
        ("logs/a", 5, "t=1"),
        ("logs/small", 1, "t=1"),
        ("logs/large", 9, "t=1"),
        ("logs/b", 5, "t=2"),
        ("other", 5, "t=1"),
    ]:
        s3.put_object(Bucket="lake", Key=key, Body=bytes(size), Tagging=tags)
    s3.create_multipart_upload(Bucket="lake", Key="logs/upload")
    selected = {"And": {"Prefix": "logs/", "Tags": [{"Key": "t", "Value": "1"}], "ObjectSizeGreaterThan": 1, "ObjectSizeLessThan": 9}}
    set_rules(s3, EVERYTHING | {"Filter": selected, "Status": "Disabled", "Expiration": {"Days": 500}})
    assert dry_run(store, "--after", "1h") == dry_run(store, "--include-disabled") == {}
    assert dry_run(store, "--include-disabled", "--after", "1h") == {"logs/a": "expire"} and len(keys(s3, "lake")) == 5

    abort = {"Status": "Enabled", "Filter": {"Prefix": "logs/"}, "AbortIncompleteMultipartUpload": {"DaysAfterInitiation": 1}}
    set_rules(s3, EVERYTHING | {"Filter": selected}, abort)
    wait_for(lambda: "logs/a" not in keys(s3, "lake") and "Uploads" not in s3.list_multipart_uploads(Bucket="lake"), "it has expired")
    assert keys(s3, "lake") == ["logs/b", "logs/large", "logs/small", "other"]


def test_versions_markers_and_locks(store):
    s3 = store.s3()
    s3.create_bucket(Bucket="locked", ObjectLockEnabledForBucket=True)
    until = datetime.datetime.now(datetime.UTC) + datetime.timedelta(days=1)
    kept = [s3.put_object(Bucket="locked", Key="k", Body=b"0", ObjectLockMode="GOVERNANCE", ObjectLockRetainUntilDate=until)["VersionId"]]
    kept += [s3.put_object(Bucket="locked", Key="k", Body=b"x")["VersionId"] for _ in range(5)][-3:]
    s3.put_object(Bucket="locked", Key="gone", Body=b"x")
    old = {
        "ID": "old",
        "Status": "Enabled",
        "Filter": {"Prefix": "k"},
        "NoncurrentVersionExpiration": {"NoncurrentDays": 1, "NewerNoncurrentVersions": 2},
    }
    set_rules(s3, old, EVERYTHING | {"Filter": {"Prefix": "gone"}, "NoncurrentVersionExpiration": {"NoncurrentDays": 1}}, bucket="locked")

    def left():
        listed = s3.list_object_versions(Bucket="locked")
        return [version["VersionId"] for version in listed["Versions"] + listed.get("DeleteMarkers", [])]

    wait_for(lambda: left() == kept[::-1], "old versions and the marker are gone")
    spared = [{"reason": "Object Lock", "versions": 1}]
    wait_for(lambda: store.cli_json("admin", "lifecycle", "status", "it/locked")[0]["last"]["spared"] == spared, "it is reported")


def test_files_of_tables_are_spared(store):
    s3, rows = store.s3(), pa.table({"id": [1, 2]})
    store.cli("table", "warehouse", "create", "it/lake", "--upgrade-existing")
    for folder in "shared", "unshared":
        for _ in range(2):
            write_deltalake(f"s3://lake/{folder}", rows, mode="overwrite", storage_options=store.storage_options())
    store.cli("table", "share", "create", "it/delta", "s", "t:delta:lake:shared")
    catalog = catalog_of(store, "lake")
    catalog.create_namespace("n")
    catalog.create_table("n.t", rows.schema, location="s3://lake/iceberg").append(rows)
    for name in "imported", "loose":
        pq.write_table(rows, body := pa.BufferOutputStream())
        s3.put_object(Bucket="lake", Key=f"raw/{name}.parquet", Body=body.getvalue().to_pybytes())

    def table():
        """With credentials for more than its own folder."""
        loaded = catalog.load_table("n.t")
        loaded.io = PyArrowFileIO(
            {
                "s3.endpoint": store.endpoint,
                "s3.access-key-id": store.user,
                "s3.secret-access-key": store.password,
                "s3.region": "us-east-1",
            }
        )
        return loaded

    table().add_files(["s3://lake/raw/imported.parquet"])
    s3.put_object(Bucket="lake", Key="shared-not/x", Body=b"x")
    needed = {key for key in keys(s3, "lake") if key.startswith(("shared/", "iceberg/", "raw/imported"))}

    set_rules(s3, {**EVERYTHING, "ID": "all:expire-delta-tables"})
    wait_for(lambda: not any(key.startswith(("unshared/", "shared-not/", "raw/loose")) for key in keys(s3, "lake")), "the rest has expired")
    reasons = {"shared table delta.s.t", "catalog table n.t", "imported by a catalog table"}
    wait_for(lambda: {item["reason"] for item in status(store).get("last", {}).get("spared", [])} == reasons, "they are reported")
    assert set(dry_run(store).values()) == reasons and needed <= set(keys(s3, "lake"))
    assert list(reader(store, "delta")()["id"]) == [1, 2] and len(table().scan().to_arrow()) == 4


def test_a_run_is_throttled_and_continues_after_a_kill(store):
    s3 = store.s3()
    with ThreadPoolExecutor(8) as pool:
        list(pool.map(lambda n: s3.put_object(Bucket="lake", Key=f"{n:04}"), range(1_100)))
    store.cli("admin", "config", "set", "it", "lifecycle.rate", "5")
    set_rules(s3, EVERYTHING | {"Expiration": {"Date": datetime.datetime(2020, 1, 1)}})
    wait_for(lambda: "0000" not in keys(s3, "lake", "000"), "it has begun")
    store.restart()
    assert len(keys(s3, "lake")) > 500
    store.cli("admin", "config", "set", "it", "lifecycle.rate", "0")
    wait_for(lambda: status(store).get("last"), "it has ended")
    assert keys(s3, "lake") == []


@pytest.mark.ci
def test_header_and_refusals(s3, bucket):
    rule = EVERYTHING | {"Expiration": {"Days": 30}}
    set_rules(s3, rule, bucket=bucket)
    header = s3.put_object(Bucket=bucket, Key="k")["Expiration"]
    head = s3.head_object(Bucket=bucket, Key="k")
    days = [(head["LastModified"] + datetime.timedelta(days=n)).strftime("%a, %d %b %Y") for n in (30, 31)]
    assert header == head["Expiration"] and header in [f'expiry-date="{day} 00:00:00 GMT", rule-id="all"' for day in days]
    for code, wrong in [
        ("NotImplemented", {"NoncurrentVersionTransitions": [{"NoncurrentDays": 1, "StorageClass": "GLACIER"}]}),
        ("InvalidArgument", {"Expiration": {"Days": 0}}),
        ("InvalidArgument", {"Expiration": {"Date": datetime.datetime(2030, 1, 1, 12)}}),
        ("MalformedXML", {"Expiration": {"Days": 1, "Date": datetime.datetime(2030, 1, 1)}}),
        ("InvalidRequest", {"Filter": {"And": {"ObjectSizeGreaterThan": 5, "ObjectSizeLessThan": 5}}}),
    ]:
        assert refusal(s3.put_bucket_lifecycle_configuration, Bucket=bucket, LifecycleConfiguration={"Rules": [rule | wrong]})[1] == code
    assert s3.get_bucket_lifecycle_configuration(Bucket=bucket)["Rules"][0]["Expiration"] == {"Days": 30}
