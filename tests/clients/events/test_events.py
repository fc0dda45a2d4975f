"""Events of buckets, tables and shares, at a webhook and through mc."""

import json
import subprocess
from urllib.parse import unquote_plus

import pyarrow as pa
import pytest
from botocore.exceptions import ClientError
from deltalake import write_deltalake
from harness.programs import PROGRAMS
from harness.receiver import Receiver
from harness.sites import add_user, catalog, new_token
from harness.store import wait_for

ARN = "arn:lakeport:sqs::jobs:webhook"
ALL = ["s3:ObjectCreated:*", "s3:ObjectRemoved:*", "s3:ObjectTagging:*", "s3:LifecycleExpiration:*"]


@pytest.fixture
def receiver():
    server = Receiver()
    yield server
    server.close()


@pytest.fixture
def store(own_store, receiver, tmp_path):
    store = own_store(n_drives=1, args=["--index-groups", "2", "--lifecycle-day", "1s"])
    (tmp_path / "token").write_text("secret-token\n")
    store.cli("admin", "webhook", "add", "it", "jobs", receiver.url, "--token-file", str(tmp_path / "token"))
    store.s3().create_bucket(Bucket="bucket")
    return store


def subscribe(store, *rules):
    configuration = {"QueueConfigurations": [{"Id": "rule", "QueueArn": ARN, "Events": ALL} | rule for rule in rules]}
    store.s3().put_bucket_notification_configuration(Bucket="bucket", NotificationConfiguration=configuration)
    return configuration["QueueConfigurations"]


def webhook(store):
    return store.cli_json("admin", "webhook", "list", "it")[0]


def delivered(store, receiver):
    wait_for(lambda: webhook(store)["backlog"] == 0, "all events are delivered")
    return receiver.records


@pytest.mark.ci
def test_each_change_is_an_event_by_the_rules_at_its_commit(store, receiver):
    s3, key = store.s3(), {"Bucket": "bucket", "Key": 'in/a b+é"%.csv'}
    s3.put_object(**key)
    filters = [{"Name": "prefix", "Value": "in/"}, {"Name": "suffix", "Value": ".csv"}]
    rules = subscribe(store, {"Filter": {"Key": {"FilterRules": filters}}})
    assert s3.get_bucket_notification_configuration(Bucket="bucket")["QueueConfigurations"] == rules
    for other in "in/a.txt", "out/a.csv":
        s3.put_object(Bucket="bucket", Key=other, Body=b"1")
    put = s3.put_object(**key, Body=b"abc")
    s3.copy_object(**key, CopySource="bucket/in/a.txt", ServerSideEncryption="AES256")
    s3.put_bucket_versioning(Bucket="bucket", VersioningConfiguration={"Status": "Enabled"})
    upload = key | {"UploadId": s3.create_multipart_upload(**key)["UploadId"]}
    part = {"PartNumber": 1, "ETag": s3.upload_part(**upload, PartNumber=1, Body=b"1")["ETag"]}
    s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [part]})
    s3.put_object_tagging(**key, Tagging={"TagSet": [{"Key": "a", "Value": "b"}]})
    marker = s3.delete_object(**key)["VersionId"]
    s3.delete_object(**key, VersionId=marker)
    expiry = {"Status": "Enabled", "Filter": {"Prefix": "in/"}, "Expiration": {"Days": 1}}
    store.cli("admin", "config", "set", "it", "lifecycle.interval", "1s")
    s3.put_bucket_lifecycle_configuration(Bucket="bucket", LifecycleConfiguration={"Rules": [expiry]})
    wait_for(lambda: not s3.list_objects_v2(Bucket="bucket", Prefix="in/")["KeyCount"], "the objects expire")
    assert "sends events to this webhook" in store.cli("admin", "webhook", "remove", "it", "jobs", check=False).stderr
    subscribe(store)
    s3.put_object(**key)

    records = delivered(store, receiver)
    assert [record["eventName"] for record in records] == [
        "ObjectCreated:Put", "ObjectCreated:Copy", "ObjectCreated:CompleteMultipartUpload", "ObjectTagging:Put",
        "ObjectRemoved:DeleteMarkerCreated", "ObjectRemoved:Delete", "LifecycleExpiration:DeleteMarkerCreated"]
    objects = [record["s3"]["object"] for record in records]
    assert {unquote_plus(found["key"]) for found in objects} == {key["Key"]}
    assert (objects[0]["size"], objects[0]["eTag"], objects[4]["versionId"]) == (3, put["ETag"].strip('"'), marker)
    assert receiver.tokens == {"Bearer secret-token"}
    for rule in {"QueueArn": ARN.replace("jobs", "none")}, {"Events": ["s3:ObjectRestore:*"]}, {"Events": ["s3:ObjectAccessed:*"]}:
        with pytest.raises(ClientError, match="InvalidArgument"):
            subscribe(store, rule)
    store.cli("admin", "webhook", "remove", "it", "jobs")


def test_events_wait_in_order_through_an_outage_a_range_move_and_a_crash(store, receiver):
    s3, receiver.status = store.s3(), 503
    subscribe(store, {})
    for size in range(30):
        s3.put_object(Bucket="bucket", Key="k", Body=bytes(size))
        if size % 10 == 5:
            store.cli("admin", "range", "move", "it/bucket", "k", "--wait")
    wait_for(lambda: "503" in webhook(store).get("error", ""), "the failure is shown")
    assert "secret-" not in json.dumps(webhook(store)) + store.log()
    store.kill()
    receiver.status = 200
    objects = [record["s3"]["object"] for record in delivered(store.start(), receiver)]
    # A request that was in flight at the crash may have been accepted too.
    assert [found["size"] for found in objects[-30:]] == list(range(30))
    assert objects == sorted(objects, key=lambda found: found["sequencer"])


def test_what_overflows_is_counted(store, receiver):
    s3, receiver.status = store.s3(), 503
    subscribe(store, {})
    store.cli("admin", "config", "set", "it", "change_log.limit", "100", "--yes")
    for size in range(108):
        s3.put_object(Bucket="bucket", Key="k", Body=bytes(size))
    wait_for(lambda: 'lakeport_webhook_dropped_events{webhook="jobs"} 8' in store.get("/_lakeport/metrics")[1], "drops are counted")
    store.restart()
    receiver.status = 200
    assert [record["s3"]["object"]["size"] for record in delivered(store, receiver)] == list(range(8, 108))
    assert webhook(store)["dropped"] == 8


def test_tables_and_shares(store, receiver, tmp_path):
    store.cli("admin", "webhook", "add", "it", "jobs", receiver.url, "--tables", "--shares")
    rows = pa.table({"id": [1]})
    for _ in range(2):
        write_deltalake("s3://bucket/t", rows, mode="append", storage_options=store.storage_options())
    store.cli("table", "warehouse", "create", "it", "lake")
    lake = catalog(store)
    lake.create_namespace("n")
    table = lake.create_table("n.t", rows.schema)
    table.append(rows)
    lake.rename_table("n.t", "n.u")
    lake.drop_table("n.u")
    store.cli("table", "share", "create", "it/sales", "s", "d:delta:bucket:t/")
    store.cli("table", "share", "update", "it/sales", "--table", "s/d", "--row-filter", "id = 1")
    token = new_token(store, "sales", tmp_path / "profile")
    store.cli("table", "share", "token", "remove", "it", token["tokenId"])
    store.cli("table", "share", "remove", "it/sales")

    records = delivered(store, receiver)
    delta, iceberg, shares = ([r for r in records if r.get("table", {}).get("format") == kind] for kind in ("delta", "iceberg", None))
    assert [(r["table"]["location"], r["table"]["version"]) for r in delta] == [("s3://bucket/t", "0"), ("s3://bucket/t", "1")]
    assert [r["eventName"] for r in iceberg] == ["Table:Created", "Table:Committed", "Table:Renamed", "Table:Dropped"]
    assert iceberg[1]["table"]["snapshotId"] == str(table.current_snapshot().snapshot_id)
    assert [r["eventName"].removeprefix("Share:") for r in shares] == ["Created", "Updated", "TokenCreated", "TokenRemoved", "Removed"]
    assert {r["share"]["share"] for r in shares} == {"sales"} and token["profile"]["bearerToken"] not in json.dumps(records)


@pytest.mark.needs("mc")
def test_mc_event_and_mc_watch(store, receiver, tmp_path):
    add_user(store, "nobody")
    hosts = {"it": f"{store.user}:{store.password}", "nobody": "nobody:nobody-secret"}
    env = {"MC_CONFIG_DIR": str(tmp_path), "HOME": str(tmp_path)}
    env |= {f"MC_HOST_{name}": store.endpoint.replace("//", f"//{key}@") for name, key in hosts.items()}

    def mc(words):
        return subprocess.run([PROGRAMS / "mc", "--json", *words.split()], env=env, capture_output=True, text=True, timeout=60).stdout

    s3, seen = store.s3(), tmp_path / "seen"
    assert "success" in mc(f"event add it/bucket {ARN} --suffix .csv")
    assert json.loads(mc("event list it/bucket"))["arn"] == ARN
    assert "not allowed" in mc("watch nobody/bucket")
    with seen.open("w") as output, subprocess.Popen([PROGRAMS / "mc", "--json", "watch", "it/bucket"], env=env, stdout=output) as watching:
        try:
            wait_for(lambda: s3.put_object(Bucket="bucket", Key="ping") and "ping" in seen.read_text(), "mc is listening")
            s3.put_object(Bucket="bucket", Key="a/b c+d.csv", Body=b"abc")
            s3.delete_object(Bucket="bucket", Key="a/b c+d.csv")
            wait_for(lambda: "ObjectRemoved" in seen.read_text(), "mc has seen the delete")
        finally:
            watching.kill()
    events = [json.loads(line)["events"] for line in seen.read_text().splitlines() if "ping" not in line]
    assert [(event["type"], event["size"]) for event in events] == [("s3:ObjectCreated:Put", 3), ("s3:ObjectRemoved:Delete", 0)]
    assert events[0]["path"].endswith("/bucket/a/b c+d.csv")
    assert len(delivered(store, receiver)) == 2
    assert "success" in mc(f"event remove it/bucket {ARN} --suffix .csv")
    assert "QueueConfigurations" not in s3.get_bucket_notification_configuration(Bucket="bucket")
