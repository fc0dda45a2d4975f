"""Events that receivers accept: their fields, filters and sequencers, and what happens to one that is refused."""

import json
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from urllib.parse import unquote_plus

import pytest
from harness.cluster import Cluster
from harness.receiver import Receiver
from harness.sites import add_standby, add_user, replication, wait_current
from harness.store import wait_for
from minio_server import Minio

EVENTS = ["s3:ObjectCreated:*", "s3:ObjectRemoved:*"]


@pytest.fixture
def receiver():
    with closing(Receiver()) as server:
        yield server


@pytest.fixture
def store(own_store, receiver):
    store = own_store(n_drives=1, args=["--index-groups", "2"])
    webhook(store, "add", receiver.url)
    return store


def webhook(store, verb, *words, check=True):
    return store.cli_json("admin", "webhook", verb, "it/jobs", *words, check=check)


def state(store):
    return webhook(store, "info")[0]


def failing(store):
    return [event["key"] for event in state(store)["failing"]]


def create(s3, bucket, events=EVENTS, **filters):
    s3.create_bucket(Bucket=bucket)
    rule = {"Id": "Config", "QueueArn": "arn:minio:sqs::jobs:webhook", "Events": events}
    if filters:
        rule["Filter"] = {"Key": {"FilterRules": [{"Name": name, "Value": value} for name, value in filters.items()]}}
    s3.put_bucket_notification_configuration(Bucket=bucket, NotificationConfiguration={"QueueConfigurations": [rule]})


def put(s3, key, *lengths, bucket="bucket"):
    for length in lengths:
        s3.put_object(Bucket=bucket, Key=key, Body=bytes(length))


def sizes(receiver, key):
    """What a receiver acts on that follows the guide."""
    last, found = "", []
    for one in [record["s3"]["object"] for record in receiver.records if "s3" in record]:
        if unquote_plus(one["key"]) == key and one["sequencer"] > last:
            last = one["sequencer"]
            found.append(one.get("size"))
    return found


def refuse(receiver, text):
    receiver.answer = lambda message: 400 if text in message["Key"] else 200


@pytest.mark.ci
def test_only_a_refused_key_waits_until_its_event_is_set_aside(store, receiver):
    s3, key = store.s3(), "bad 'é'.jpg"
    create(s3, "bucket")
    receiver.answer = lambda message: 400 if message["Records"][0]["s3"]["object"]["size"] == 13 else 200
    put(s3, key, 1, 13, 2, 3)
    wait_for(lambda: failing(store) == [f"bucket/{key}"], "the event is named")
    put(s3, "good", 1, 2)
    wait_for(lambda: state(store)["backlog"] == 3, "only that key's events wait")
    assert key in store.cli("admin", "webhook", "list", "it").stdout
    store.kill()
    put(store.start().s3(), key, 4)
    put(s3, "good", 3)
    wait_for(lambda: sizes(receiver, "good") == [1, 2, 3], "the other key goes on")
    assert len(receiver.records) == 4

    assert "is failing" in webhook(store, "skip", "bucket/good", check=False)[0]["error"]["message"]
    add_user(store, "nobody")
    store.cli("alias", "set", "nobody", store.endpoint, "nobody", "nobody-secret", "--no-check")
    for verb, *words in ["skip", f"bucket/{key}"], ["skipped"], ["skipped", "--clear"]:
        assert store.cli("admin", "webhook", verb, "nobody/jobs", *words, check=False).returncode == 4
    webhook(store, "skip", f"bucket/{key}")
    wait_for(lambda: state(store)["backlog"] == 0 and "error" not in state(store), "the rest is delivered")
    assert sizes(receiver, key) == [1, 2, 3, 4]
    [skipped] = webhook(store, "skipped")
    assert "400" in skipped["error"] and json.loads(skipped["body"])["Records"][0]["s3"]["object"]["size"] == 13
    webhook(store, "skipped", "--clear")
    assert state(store)["skipped"] == 0


def test_an_erasure_deletes_skipped_events_and_names_waiting_ones(store, receiver):
    create(s3 := store.s3(), "bucket")
    refuse(receiver, "bucket/")
    for key in "people/1", "people/2", "other":
        put(s3, key, 1)
        s3.delete_object(Bucket="bucket", Key=key)
    wait_for(lambda: len(failing(store)) == 3, "all fail")
    for key in "people/1", "other":
        webhook(store, "skip", f"bucket/{key}", "--all")
    wait_for(lambda: state(store)["skipped"] == 4, "they are set aside")
    assert "wait for webhook jobs" in str(store.cli_json("admin", "erase", "it/bucket/people/", "--yes"))
    wait_for(lambda: state(store)["skipped"] == 2, "those of the prefix are deleted")
    webhook(store, "skip", "bucket/people/2", "--all")
    wait_for(lambda: "webhook" not in str(store.cli_json("admin", "erase", "it", "--list")), "no event waits")
    wait_for(lambda: [one["key"] for one in webhook(store, "skipped")] == ["bucket/other"] * 2, "later ones are deleted too")


def test_more_refused_events_than_the_window_holds(store, receiver):
    s3 = store.s3()
    create(s3, "bucket")
    s3.put_bucket_versioning(Bucket="bucket", VersioningConfiguration={"Status": "Enabled"})
    refuse(receiver, "bad")
    for _ in range(7):
        s3.delete_objects(Bucket="bucket", Delete={"Objects": [{"Key": f"bad{n % 2}/{n}"} for n in range(500)]})
    put(s3, "good", 1)
    wait_for(lambda: sizes(receiver, "good") and state(store)["failingKeys"] == 500, "the event behind them arrives")
    webhook(store, "skip", "bucket/bad0/", "--prefix", "--all")
    wait_for(lambda: (state(store)["backlog"], state(store)["skipped"]) == (1_750, 1_000), "half are set aside")
    refuse(receiver, "bad1/499")
    wait_for(lambda: state(store)["backlog"] == 7, "the others are delivered")
    assert len(receiver.records) == 1 + 249 * 7 and len(sizes(receiver, "bad1/1")) == 7
    s3.put_bucket_notification_configuration(Bucket="bucket", NotificationConfiguration={})
    webhook(store, "remove")
    assert {"backlog": 0, "failingKeys": 0, "skipped": 0}.items() <= webhook(store, "add", receiver.url)[0].items()


def test_a_new_leader_goes_on_with_the_waiting_key(tmp_path, receiver):
    with closing(Cluster(tmp_path, n_nodes=3, n_drives=1)) as cluster:
        cluster.start()
        leader, other = cluster.living()[:2]
        cluster.give_leadership(leader)
        webhook(other, "add", receiver.url)
        create(other.s3(), "bucket")
        refuse(receiver, "bad")
        put(other.s3(), "bad", 1, 2)
        put(other.s3(), "good", 1)
        wait_for(lambda: state(other)["backlog"] == 2 and failing(other) == ["bucket/bad"], "the key waits")
        leader.terminate()
        put(other.s3(), "bad", 3)
        put(other.s3(), "good", 2)
        wait_for(lambda: sizes(receiver, "good") == [1, 2], "the new leader delivers")
        assert failing(other) == ["bucket/bad"]
        refuse(receiver, "nothing")
        wait_for(lambda: sizes(receiver, "bad") == [1, 2, 3], "the key's events arrive in order")


def test_the_time_out_can_be_set(store, receiver):
    done, s3 = threading.Event(), store.s3()
    receiver.answer = lambda message: 200 if "slow" not in message["Key"] or done.wait(120) else 500
    for wrong in "0s", "1h", "soon":
        assert store.cli("admin", "webhook", "add", "it/jobs", receiver.url, "--timeout", wrong, check=False).returncode
    webhook(store, "add", receiver.url, "--timeout", "1s")
    create(s3, "bucket")
    put(s3, "slow", 1)
    wait_for(lambda: "timed out after 1s" in state(store).get("error", ""), "the request times out")
    assert webhook(store, "add", receiver.url, "--timeout", "5m")[0]["timeoutSeconds"] == 300
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(lambda n: put(s3, f"fast{n}", 1), range(100)))
    wait_for(lambda: len(receiver.records) == 100, "no key waits for the slow one")
    done.set()
    wait_for(lambda: state(store)["backlog"] == 0, "the slow event is accepted")


def test_a_record_names_its_request(store, receiver):
    s3, key = store.s3(user_agent="loader/1"), {"Bucket": "bucket", "Key": "k"}
    create(s3, "bucket", [*EVENTS, "s3:ObjectTagging:*"])
    store.cli("admin", "range", "move", "it/bucket", "k", "--wait")
    upload = key | {"UploadId": s3.create_multipart_upload(**key, ContentType="a/b", Metadata={"n": "7"})["UploadId"]}
    part = {"PartNumber": 1, "ETag": s3.upload_part(**upload, PartNumber=1, Body=bytes(1 << 20))["ETag"]}
    responses = [
        s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [part]}),
        s3.put_object_tagging(**key, Tagging={"TagSet": [{"Key": "a", "Value": "b"}]}),
        s3.copy_object(**key, CopySource="bucket/k", MetadataDirective="REPLACE", ContentType="a/b", Metadata={"n": "7"}),
        s3.put_object(**key, Body=bytes(1 << 20), ContentType="a/b", Metadata={"n": "7"}, ServerSideEncryption="AES256"),
        s3.delete_objects(Bucket="bucket", Delete={"Objects": [{"Key": "k"}]}),
    ]
    wait_for(lambda: len(receiver.records) == len(responses), "all arrive")
    for record, response in zip(receiver.records, responses, strict=True):
        assert record["responseElements"] == {"x-amz-request-id": response["ResponseMetadata"]["RequestId"], "x-amz-id-2": "1"}
        assert record["requestParameters"]["sourceIPAddress"] == "127.0.0.1" and record["source"]["userAgent"].startswith("loader/1")
        assert record["s3"]["bucket"]["ownerIdentity"]["principalId"] == s3.get_bucket_acl(Bucket="bucket")["Owner"]["ID"]
    for found in (record["s3"]["object"] for record in receiver.records[:-1]):
        assert (found["size"], found["contentType"], found["userMetadata"]["X-Amz-Meta-N"]) == (1 << 20, "a/b", "7")


@pytest.mark.needs("minio")
def test_the_minio_format_and_wildcards_are_those_of_minio(store, receiver, tmp_path):
    def flat(value, path=""):
        if not isinstance(value, dict):
            return {path: value}
        return {inner: leaf for name in value for inner, leaf in flat(value[name], f"{path}/{name}").items()}

    def events(s3, hook):
        key = {"Bucket": "bucket", "Key": "day=1/a b+é~*.csv"}
        create(s3, "bucket", [*EVENTS, "s3:ObjectCreated:PutTagging"], prefix="day*/", suffix=".c?v")
        for other in "day.csv", "night/a.csv", "day=1/a.txt":
            put(s3, other, 1)
        s3.put_object(**key, Body=b"1", ContentType="text/csv", CacheControl="no-cache", Metadata={"tenant-id": "7"})
        s3.put_object_tagging(**key, Tagging={"TagSet": [{"Key": "a", "Value": "b"}]})
        s3.delete_object(**key)
        wait_for(lambda: len(hook.records) >= 3, "all arrive")
        return [flat(record) for record in sorted(hook.records, key=lambda record: record["eventName"])]

    webhook(store, "add", receiver.url, "--format", "minio")
    with closing(Receiver()) as theirs:
        env = {"MINIO_NOTIFY_WEBHOOK_ENABLE_jobs": "on", "MINIO_NOTIFY_WEBHOOK_ENDPOINT_jobs": theirs.url}
        with closing(Minio(tmp_path / "minio", env=env)) as minio:
            minio.wait_ready()
            expected = events(minio.s3(), theirs)
    own = "Time", "egion", "principalId", "-id", "-id-2", "sequencer", "userAgent"
    for wanted, found in zip(expected, events(store.s3(), receiver), strict=True):
        for path, value in wanted.items():
            if not path.startswith(("/responseElements/x-minio-", "/responseElements/content-length")):
                assert found[path] == value or path.endswith(own), path


def test_encoded_and_literal_filters_fire(store, receiver):
    s3, wanted = store.s3(), {"my day=1/é", "my+day%3D1/%C3%A9"}
    create(s3, "bucket", prefix="my+day%3D1/", suffix="%C3%A9")
    for key in *wanted, "my day=2/é", "my day=1/e":
        put(s3, key, 1)
    wait_for(lambda: state(store)["backlog"] == 0, "all arrive")
    assert {unquote_plus(record["s3"]["object"]["key"]) for record in receiver.records} == wanted


def test_sequencers_rise_through_a_new_bucket_a_range_move_and_a_promotion(store, receiver, own_store):
    s3 = store.s3()
    create(s3, "bucket")
    put(s3, "k", *range(20))
    s3.delete_object(Bucket="bucket", Key="k")
    s3.delete_bucket(Bucket="bucket")
    # It takes the place in the first bucket's group.
    s3.create_bucket(Bucket="other")
    create(s3, "bucket")
    put(s3, "k", 20)
    store.cli("admin", "range", "move", "it/bucket", "k", "--wait")
    put(s3, "k", 21)
    standby = own_store(n_drives=1)
    add_standby(store, standby)
    wait_current(store)
    wait_for(lambda: state(store)["backlog"] == 0, "all arrive")
    store.kill()
    replication(standby, "promote", "--yes")
    put(standby.s3(), "k", 22)
    wait_for(lambda: sizes(receiver, "k") == [*range(20), None, 20, 21, 22], "no event looks like a repeat")
