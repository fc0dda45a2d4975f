"""`lakeport admin restore`: objects and buckets as of a time, from the store, a standby and an off-site backup."""

import datetime
import hashlib
import json
import random
import re
import secrets
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest
from harness.cluster import Cluster
from harness.sites import CUSTOMER_KEY, add_standby, add_user, answer, replication, wait_current
from harness.store import BINARY, wait_for

MARKER = b"a marker that is only ever written encrypted "
SOURCES = {"store": [], "standby": ["--from", "other"], "copy": ["--from", "other"]}


@pytest.fixture
def site(own_store):
    return lambda: own_store(n_drives=1, args=["--index-groups", "2"])


def moment():
    """A time after all changes so far, and before the next."""
    margin = datetime.timedelta(milliseconds=20)
    at = datetime.datetime.now(datetime.UTC) + margin
    wait_for(lambda: datetime.datetime.now(datetime.UTC) > at + margin, "time passes")
    return at.isoformat()


def restore(store, path, at, *options, state="done", alias="it"):
    done = store.cli("admin", "restore", "run", f"{alias}/{path}", "--at", at, *options, "--json", check=state == "done")
    result = json.loads(done.stdout.splitlines()[0])
    assert (result["state"], done.returncode == 0) == (state, state == "done"), done
    return result["report"]


def refusal(store, path, at, *options, alias="it"):
    done = store.cli("admin", "restore", "run", alias, path, "--at", at, *options, check=False)
    assert done.returncode != 0, done
    return done.stderr


def protect(store, source="store", other=None):
    """Creates the bucket `lake`, whose past the source keeps. Returns a function that waits for the source."""
    store.s3().create_bucket(Bucket="lake")
    if source == "store":
        store.cli("admin", "recovery-window", "set", "it/lake", "1d")
        return lambda: None
    if source == "standby":
        add_standby(store, other)
    else:
        other.s3().create_bucket(Bucket="copies")
        (store.home / "copy.key").write_text(secrets.token_hex(32))
        store.cli("alias", "set", "other", other.endpoint, other.user, other.password)
        replication(store, "add", "other/copies/lake", "--key-file", str(store.home / "copy.key"))
    wait_current(store)
    return lambda: wait_current(store)


def pause(store):
    """Returns once the replica has everything so far, and gets no more."""
    wait_current(store)
    replication(store, "pause", "other")
    words = "admin", "restore", "run", "it/lake", "--at", "1s", "--from", "other", "--dry-run"
    wait_for(lambda: re.search("has not received all|got its last change", store.cli(*words, check=False).stderr), "it lags")


def keys(s3, bucket="lake"):
    return [one["Key"] for page in s3.get_paginator("list_objects_v2").paginate(Bucket=bucket) for one in page.get("Contents", [])]


def write(s3, objects):
    """`None` deletes a key."""
    def one(key, body):
        return s3.delete_object(Bucket="lake", Key=key) if body is None else s3.put_object(Bucket="lake", Key=key, Body=body)

    with ThreadPoolExecutor(8) as pool:
        list(pool.map(one, objects, objects.values()))


def remove_by_force(s3):
    for page in s3.get_paginator("list_objects_v2").paginate(Bucket="lake"):
        s3.delete_objects(Bucket="lake", Delete={"Objects": [{"Key": one["Key"]} for one in page["Contents"]]})
    s3.delete_bucket(Bucket="lake")


def bodies(s3, bucket="lake"):
    return {key: s3.get_object(Bucket=bucket, Key=key)["Body"].read() for key in keys(s3, bucket)}


def described(s3, bucket="lake"):
    found = {}
    for key in keys(s3, bucket):
        read = answer(s3.get_object, Bucket=bucket, Key=key, **(CUSTOMER_KEY if key.startswith("sse-c") else {}))
        tags = s3.get_object_tagging(Bucket=bucket, Key=key)["TagSet"]
        found[key] = read | {"Body": hashlib.sha256(read["Body"].read()).hexdigest(), "LastModified": None, "Tags": tags}
    return found


def fill(store):
    s3 = store.s3()
    store.cli("admin", "kms", "create", "it", "finance")
    kinds = {"é +%": {}, "sse-s3": {"ServerSideEncryption": "AES256"}, "sse-c": CUSTOMER_KEY,
             "kms": {"ServerSideEncryption": "aws:kms", "SSEKMSKeyId": "finance"}}
    for name, how in kinds.items():
        data = MARKER * 120_000 if how else random.Random(1).randbytes(5_400_000)
        about = {"Bucket": "lake", "Metadata": {"a": "b"}, "ContentType": "x/y", "Tagging": "t=1", **how}
        for size in 0, 100, 16_384, 16_385, 1_200_000:
            s3.put_object(Key=f"{name}/{size}", Body=data[:size], **about)
        upload = {"Bucket": "lake", "Key": f"{name}/parts", **(how if name == "sse-c" else {})}
        upload["UploadId"] = s3.create_multipart_upload(Key=upload["Key"], ChecksumAlgorithm="CRC32", **about)["UploadId"]
        done = {number: s3.upload_part(**upload, PartNumber=number, Body=body) for number, body in ((2, data), (7, data[:99]))}
        parts = [{"PartNumber": n, "ETag": part["ETag"], "ChecksumCRC32": part["ChecksumCRC32"]} for n, part in done.items()]
        s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": parts})


@pytest.mark.ci
def test_a_key_and_a_prefix_go_back_and_the_restore_can_be_undone(site):
    protect(store := site())
    write(s3 := store.s3(), before := {"a/deleted": b"1" * 50_000, "a/changed": b"2", "a/same": b"3", "b": b"4"})
    at = moment()
    write(s3, {"a/deleted": None, "a/changed": b"wrong", "a/later": b"5", "b": None})
    after, undo = bodies(s3), moment()
    planned = restore(store, "lake/a/", at, "--dry-run")
    assert {one["name"]: one["action"] for one in planned["items"]} == {"lake/a/deleted": "restore", "lake/a/changed": "replace"}
    assert (planned["unchanged"], planned["newer"], bodies(s3)) == (1, 1, after)
    assert restore(store, "lake/a/", at)["bytes"] == planned["bytes"] == 50_001
    assert restore(store, "lake/b", at)["restored"] == 1
    assert bodies(s3) == before | {"a/later": b"5"}
    assert restore(store, "lake", at, "--delete-newer")["restored"] == 0
    assert bodies(s3) == before
    restore(store, "lake", undo, "--delete-newer")
    assert bodies(s3) == after
    restore(store, "lake/a/", at, "--to", "aside/old")
    assert keys(s3, "aside") == ["old/changed", "old/deleted", "old/same"]


@pytest.mark.parametrize("source", SOURCES)
def test_every_kind_of_object_comes_back(site, source):
    settle = protect(store := site(), source, source != "store" and site())
    fill(store)
    settle()
    before, at = described(s3 := store.s3()), moment()
    for deletes_bucket in False, True:
        write(s3, dict.fromkeys(before))
        if deletes_bucket:
            s3.delete_bucket(Bucket="lake")
        settle()
        assert restore(store, "lake", at, *SOURCES[source], "--dry-run")["restored"] == len(before)
        assert len(s3.list_buckets()["Buckets"]) == (not deletes_bucket)
        restore(store, "lake", at, *SOURCES[source])
        assert described(s3) == before
        assert restore(store, "lake", at, *SOURCES[source])["unchanged"] == len(before)
    settle()
    store.kill()
    assert not any(MARKER in file.read_bytes() for file in store.home.rglob("*") if file.is_file())


@pytest.mark.parametrize("source", SOURCES)
def test_a_bucket_comes_back_with_its_settings_but_without_grants_and_expiry(site, source):
    settle = protect(store := site(), source, source != "store" and site())
    s3, lake = store.s3(), {"Bucket": "lake"}
    deny = {"Effect": "Deny", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::lake/secret",
            "Condition": {"StringEquals": {"aws:username": "reader"}}}
    allow = {"Effect": "Allow", "Principal": {"AWS": "guest"}, "Action": "s3:GetObject", "Resource": "arn:aws:s3:::lake/*"}
    add_user(store, "guest")
    s3.put_bucket_policy(**lake, Policy=json.dumps({"Version": "2012-10-17", "Statement": [allow, deny]}))
    add_user(store, "reader", "--policy", "readonly")
    s3.put_bucket_versioning(**lake, VersioningConfiguration={"Status": "Enabled"})
    version = s3.put_object(**lake, Key="secret", Body=b"1")["VersionId"]
    retention = {"DefaultRetention": {"Mode": "GOVERNANCE", "Days": 1}}
    s3.put_object_lock_configuration(**lake, ObjectLockConfiguration={"ObjectLockEnabled": "Enabled", "Rule": retention})
    s3.put_bucket_tagging(**lake, Tagging={"TagSet": [{"Key": "team", "Value": "data"}]})
    default = {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}
    s3.put_bucket_encryption(**lake, ServerSideEncryptionConfiguration={"Rules": [default]})
    rule = {"ID": "wrong", "Status": "Enabled", "Filter": {"Prefix": ""}, "Expiration": {"Days": 1}}
    s3.put_bucket_lifecycle_configuration(**lake, LifecycleConfiguration={"Rules": [rule]})
    getters = s3.get_bucket_versioning, s3.get_bucket_tagging, s3.get_bucket_encryption, s3.get_object_lock_configuration
    settle()
    before, at = [answer(get, **lake) for get in getters], moment()
    s3.delete_object(**lake, Key="secret", VersionId=version)
    s3.delete_bucket(**lake)
    settle()

    report = restore(store, "lake", at, *SOURCES[source])
    assert [answer(get, **lake) for get in getters] == before
    assert json.loads(s3.get_bucket_policy(**lake)["Policy"])["Statement"] == [deny]
    assert json.loads(report["withheld"]["policy"])["Statement"] == [allow, deny]
    assert answer(s3.get_bucket_lifecycle_configuration, **lake) == "NoSuchLifecycleConfiguration"
    head = s3.head_object(**lake, Key="secret")
    assert (head["ObjectLockMode"], head["ServerSideEncryption"]) == ("GOVERNANCE", "AES256")
    report = restore(store, "lake", at, *SOURCES[source], "--to", "pond", "--with-lifecycle")
    assert any("expire objects" in note for note in report["notes"])
    assert s3.get_bucket_lifecycle_configuration(Bucket="pond")["Rules"] == [rule]
    assert "arn:aws:s3:::pond/secret" in s3.get_bucket_policy(Bucket="pond")["Policy"]


def test_a_restore_is_refused_where_a_lifecycle_rule_would_delete_its_objects_at_once(site):
    protect(store := site())
    write(s3 := store.s3(), {"k": b"1"})
    at = moment()
    write(s3, {"k": None})
    rule = {"ID": "old", "Status": "Enabled", "Filter": {"Prefix": "tmp/"}, "Expiration": {"Date": datetime.datetime(2020, 1, 1)}}
    s3.put_bucket_lifecycle_configuration(Bucket="lake", LifecycleConfiguration={"Rules": [rule]})
    assert "--with-lifecycle" in refusal(store, "lake", at) and keys(s3) == []
    restore(store, "lake", at, "--with-lifecycle")
    assert keys(s3) == ["k"]


def test_the_last_copy_of_a_newer_write_stays_and_a_lagging_standby_names_its_times(site):
    protect(store := site(), "standby", standby := site())
    write(s3 := store.s3(), {"changed": b"1", "deleted": b"2"})
    pause(store)
    write(s3, {"changed": b"newer", "deleted": None})
    at = re.findall(r" to (\S+Z)", refusal(store, "lake", moment(), "--from", "other"))[-1]
    for time in "latest", at:
        report = restore(store, "lake", time, "--from", "other", state="incomplete")
        assert [one["name"] for one in report["failures"]] == ["lake/changed"]
        assert bodies(s3) == {"changed": b"newer", "deleted": b"2"}
    restore(store, "lake/changed", at, "--from", "other", "--to", "lake/old/")
    restore(store, "lake", at, "--from", "other", "--overwrite")
    assert bodies(s3) == {"changed": b"1", "deleted": b"2", "old/changed": b"1"}
    assert "on the primary" in refusal(standby, "lake", at)


def test_a_copy_restores_into_another_store(site):
    settle = protect(store := site(), "copy", other := site())
    store.s3().put_object(Bucket="lake", Key="k", Body=MARKER * 1_000, ServerSideEncryption="AES256")
    settle()
    (wrong := other.home / "wrong.key").write_text(secrets.token_hex(32))
    assert "key" in refusal(other, "lake", "latest", "--from", "it/copies/lake", "--key-file", str(wrong))
    restore(other, "lake", "latest", "--from", "it/copies/lake", "--key-file", str(store.home / "copy.key"))
    assert described(other.s3()) == described(store.s3())


def test_one_bad_item_costs_one_item(site):
    protect(store := site())
    write(s3 := store.s3(), before := {"a": b"1", "damaged": MARKER * 30_000, "large": bytes(3_000_000), "z": b"2"})
    at = moment()
    write(s3, dict.fromkeys(before))
    store.terminate()
    for file in store.drives[0].rglob("*"):
        if file.is_file() and MARKER in (data := file.read_bytes()):
            file.write_bytes(data.replace(MARKER, MARKER.upper()))
    store.start()
    s3.create_bucket(Bucket="small")
    store.cli("admin", "quota", "set", "it/small", "2MB")
    failures = restore(store, "lake", at, "--to", "small", state="incomplete")["failures"]
    assert sorted(one["name"] for one in failures) == ["small/damaged", "small/large"]
    store.cli("admin", "quota", "clear", "it/small")
    assert restore(store, "lake", at, "--to", "small", state="incomplete")["restored"] == 1
    assert keys(s3, "small") == ["a", "large", "z"]


def test_wrong_requests_and_permissions(site):
    protect(store := site())
    write(s3 := store.s3(), {"a/b": b"1"})
    s3.create_bucket(Bucket="bare")
    at = moment()
    for words, expected in [
        (["lake", "yesterday"], "not a time"), (["lake", "2999-01-01T00:00:00Z"], "future"), (["lake", "latest"], "--from"),
        (["lake/a", at], "end the path with '/'"), (["lake/c/", at, "--to", "never"], "nothing at"), (["none", at], "no bucket"),
        (["_audit-log", at], "reserved"), (["lake", at, "--to", "~deleted-1"], "InvalidArgument"),
        (["lake", at, "--from", "x"], "no replica"),
        (["bare", at], "recovery window"), (["lake", at, "--to", "bare", "--delete-newer"], "can't be combined"),
    ]:
        assert expected in refusal(store, *words), words
    assert len(s3.list_buckets()["Buckets"]) == 2
    for time in re.search(r"choose a time from (\S+Z) to (\S+Z)", refusal(store, "lake", "1h")).groups():
        restore(store, "lake", time, "--dry-run")

    statements = [{"Effect": "Allow", "Action": "admin:Restore", "Resource": "*"},
                  {"Effect": "Allow", "Action": "s3:*", "Resource": "arn:aws:s3:::bare/*"}]
    (file := store.home / "policy.json").write_text(json.dumps({"Version": "2012-10-17", "Statement": statements}))
    store.cli("admin", "policy", "create", "it", "restorer", str(file))
    for user, policy in ("writer", "readwrite"), ("operator", "restorer"):
        add_user(store, user, "--policy", policy)
        store.cli("alias", "set", user, store.endpoint, user, f"{user}-secret")
    write(s3, {"a/b": None})
    assert "admin:Restore" in refusal(store, "lake", at, alias="writer")
    assert "s3:GetObject" in refusal(store, "lake", at, "--to", "bare", alias="operator")
    assert restore(store, "lake/a/", at, alias="operator")["restored"] == 1
    last = store.cli_json("admin", "restore", "list", "it")[-1]
    search = "admin", "audit", "search", "it", "--event", "admin", "--json"
    wait_for(lambda: f"id={last['id']}" in store.cli(*search).stdout, "the audit log has it")


def test_a_restore_survives_its_leader_and_leaves_concurrent_writes(tmp_path):
    cluster = Cluster(tmp_path, n_drives=1)
    try:
        node = cluster.start().nodes[0]
        node.cli("admin", "config", "set", "it", "rebalance", "off")
        number = next(row["leader"] for row in node.cli_json("admin", "cluster", "groups", "it") if row["group"] == "control")
        leader, node, *_ = sorted(cluster.nodes, key=lambda one: one.number() != number)
        protect(node)
        write(s3 := node.s3(retries={"max_attempts": 10}), before := {f"{n:04}": b"%d" % n for n in range(2_000)})
        node.cli("admin", "range", "split", "it/lake", "--at", "1000", "--wait")
        at = moment()
        s3.create_bucket(Bucket="pond")
        s3.put_bucket_versioning(Bucket="pond", VersioningConfiguration={"Status": "Enabled"})
        words = [BINARY, "admin", "restore", "run", "it/lake", "--at", at, "--to", "pond", "--overwrite"]
        with subprocess.Popen(words, env=node.env, stdout=subprocess.PIPE, text=True) as command:
            wait_for(lambda: s3.list_objects_v2(Bucket="pond", MaxKeys=1)["KeyCount"], "it has begun")
            s3.put_object(Bucket="pond", Key="1999", Body=b"concurrent")
            leader.kill()
            assert "pond/1999: it was changed during the restore" in command.communicate(timeout=300)[0]
        assert command.returncode != 0
        assert bodies(s3, "pond") == before | {"1999": b"concurrent"}
        assert sum(len(page["Versions"]) for page in s3.get_paginator("list_object_versions").paginate(Bucket="pond")) == len(before)
    finally:
        cluster.close()


def test_an_erasure_holds_before_the_standby_has_it(site):
    protect(store := site(), "standby", site())
    write(s3 := store.s3(), {"erased": b"1", "deleted": b"2"})
    pause(store)
    write(s3, {"erased": None, "deleted": None})
    store.cli("admin", "erase", "it/lake/erased", "--yes")
    assert "erasure" in restore(store, "lake", "latest", "--from", "other", state="incomplete")["failures"][0]["error"]
    assert keys(s3) == ["deleted"]


def test_a_key_whose_past_was_erased_is_not_deleted_as_newer(site):
    protect(store := site())
    write(s3 := store.s3(), {"people": b"with a name"})
    at = moment()
    write(s3, {"people": b"without", "later": b"1"})
    store.cli("admin", "erase", "it/lake/people", "--yes")
    restore(store, "lake", at, "--delete-newer")
    assert bodies(s3) == {"people": b"without"}


@pytest.mark.parametrize("source", ["standby", "copy"])
def test_a_bucket_that_is_removed_by_force_comes_back(site, source):
    settle = protect(store := site(), source, site())
    write(s3 := store.s3(), before := {f"{n:04}": b"%d" % n for n in range(1_500)})
    at = moment()
    settle()
    remove_by_force(s3)
    if source == "copy":
        # An idle copy records no later time until it has the next change.
        settle()
    assert restore(store, "lake", at, "--from", "other")["restored"] == len(before)
    assert bodies(s3) == before
    settle()
    replication(store, "verify", "other")


@pytest.mark.parametrize("is_reused", [False, True])
@pytest.mark.parametrize("source", ["standby", "copy"])
def test_the_last_writes_of_a_deleted_bucket_reach_a_replica_that_lags(site, source, is_reused):
    settle = protect(store := site(), source, site())
    store.cli("admin", "range", "split", "it/lake", "--at", "m", "--wait")
    write(s3 := store.s3(), {"gone": b"1", "kept": b"1"})
    pause(store)
    write(s3, {"gone": None} | (unsent := {"a": MARKER * 1_000, "z": b"2", "t/metadata/v1.metadata.json": b"3"}))
    at = moment()
    remove_by_force(s3)
    if is_reused:
        s3.create_bucket(Bucket="lake")
        write(s3, {"new": b"4"})
    replication(store, "resume", "other")
    settle()
    replication(store, "verify", "other")
    restore(store, "lake", at, "--from", "other", "--to", "back")
    assert bodies(s3, "back") == {"kept": b"1"} | unsent


@pytest.mark.parametrize("has_window", [False, True])
def test_the_unsent_key_of_a_deleted_bucket_comes_from_its_window_or_leaves_a_gap(site, has_window):
    settle = protect(store := site(), "standby", site())
    store.cli("admin", "recovery-window", "set", "it/lake", "1d" if has_window else "off")
    pause(store)
    (s3 := store.s3()).put_object(Bucket="lake", Key="k", Body=MARKER, ServerSideEncryption="AES256")
    at = moment()
    remove_by_force(s3)
    replication(store, "resume", "other")
    settle()
    if has_window:
        restore(store, "lake", at, "--from", "other")
        assert bodies(s3) == {"k": MARKER}
    else:
        assert re.search(r" to \S+Z", refusal(store, "lake", at, "--from", "other"))


@pytest.mark.parametrize("source", ["standby", "copy"])
def test_the_skipped_end_of_a_deleted_bucket_is_refused_in_every_range(site, source):
    settle = protect(store := site(), source, site())
    store.cli("admin", "range", "split", "it/lake", "--at", "m", "--wait")
    # This puts the commit orders of the first range ahead.
    write(s3 := store.s3(), before := {f"a{n}": b"1" for n in range(100)})
    pause(store)
    write(s3, {"b": bytes(2 << 20)})
    at = moment()
    write(s3, {"z": b"unsent"})
    remove_by_force(s3)
    replication(store, "resume", "other")
    settle()
    last = re.findall(r" to (\S+Z)", refusal(store, "lake", at, "--from", "other"))[-1]
    restore(store, "lake", last, "--from", "other")
    assert bodies(s3) == before


@pytest.mark.parametrize("source", ["standby", "copy"])
def test_a_skipped_time_is_refused_and_its_neighbours_are_exact(site, source):
    settle = protect(store := site(), source, site())
    write(s3 := store.s3(), {"k": b"first"})
    pause(store)
    write(s3, {"k": bytes(2 << 20)})
    at = moment()
    write(s3, {"k": b"last"})
    replication(store, "resume", "other")
    settle()
    earlier, later = re.search(r"to (\S+Z) or from (\S+Z)", refusal(store, "lake", at, "--from", "other")).groups()
    for time, name in (earlier, "first"), (later, "last"):
        restore(store, "lake", time, "--from", "other", "--to", name)
        assert bodies(s3, name) == {"k": name.encode()}


def test_the_latest_state_is_copied_once_into_its_own_bucket(site):
    settle = protect(store := site(), "standby", site())
    write(store.s3(), {f"{n:04}": b"1" for n in range(3_000)})
    settle()
    assert restore(store, "lake", "latest", "--from", "other", "--to", "lake/old/")["restored"] == 3_000


@pytest.mark.parametrize("source", ["standby", "copy"])
def test_a_replica_has_each_state_of_a_key_that_changes_often_in_one_round(site, source):
    settle = protect(store := site(), source, site())
    s3, states = store.s3(), {}
    pause(store)
    # A small object overtakes a large one.
    for body in b"1" * 200_000, b"2", b"3" * 200_000, None, b"4", None, b"5" * 200_000, b"6":
        write(s3, {"k": body})
        states[moment()] = body
    replication(store, "resume", "other")
    settle()
    for n, (at, body) in enumerate(states.items()):
        restore(store, "lake", at, "--from", "other", "--to", f"pond{n}")
        assert bodies(s3, f"pond{n}").get("k") == body, n


@pytest.mark.parametrize("condition", [{"StringNotEquals": {"s3:x-amz-server-side-encryption": "AES256"}},
                                       {"Null": {"s3:x-amz-server-side-encryption-customer-algorithm": "false"}}])
def test_a_policy_that_denies_sse_c_binds_a_restore(site, condition):
    protect(store := site())
    (s3 := store.s3()).put_object(Bucket="lake", Key="sse-c", Body=b"1", **CUSTOMER_KEY)
    write(s3, {"plain": b"2"})
    at = moment()
    write(s3, {"sse-c": None, "plain": None})
    deny = {"Effect": "Deny", "Principal": "*", "Action": "s3:PutObject", "Resource": "arn:aws:s3:::lake/*", "Condition": condition}
    s3.put_bucket_policy(Bucket="lake", Policy=json.dumps({"Version": "2012-10-17", "Statement": [deny]}))
    done = store.cli("admin", "restore", "run", "it/lake", "--at", at, check=False)
    assert done.returncode != 0 and "it has SSE-C" in done.stdout + done.stderr and keys(s3) == ["plain"]
    s3.delete_bucket_policy(Bucket="lake")
    assert restore(store, "lake", at)["restored"] >= 1 and keys(s3) == ["plain", "sse-c"]
