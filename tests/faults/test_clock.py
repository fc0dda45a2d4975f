"""A wrong clock destroys nothing: jumps at run time and at a start, on one node and in a cluster."""

import datetime as dt
import json

import pytest
from botocore.exceptions import ClientError
from harness.movable_clock import MovableClock
from harness.store import wait_for

DAY = dt.timedelta(days=1)


def is_paused(store):
    return store.health().get("clock_paused", False)


def wait_paused(store, paused=True):
    wait_for(lambda: is_paused(store) == paused, f"paused is {paused}")


def keys(store, bucket):
    return [entry["Key"] for entry in store.s3().list_objects_v2(Bucket=bucket).get("Contents", [])]


def expiring_bucket(store, name):
    """With an object and an upload that expire in a year."""
    s3 = store.s3()
    s3.create_bucket(Bucket=name)
    s3.put_object(Bucket=name, Key="today", Body=b"x")
    s3.create_multipart_upload(Bucket=name, Key="upload")
    rule = {"ID": "year", "Status": "Enabled", "Filter": {}, "Expiration": {"Days": 365}}
    rule["AbortIncompleteMultipartUpload"] = {"DaysAfterInitiation": 365}
    s3.put_bucket_lifecycle_configuration(Bucket=name, LifecycleConfiguration={"Rules": [rule]})


def last_run(store, bucket):
    return store.cli_json("admin", "lifecycle", "status", f"it/{bucket}")[0].get("last", {}).get("finishedAt")


def wait_for_lifecycle_rounds(store):
    """Until the job has completed a round that began after this call."""

    def age_ms():
        jobs = json.loads(store.get("/_lakeport/health/cluster?jobs=true")[1])["background_jobs"]
        return next(job["last_success_age_ms"] for job in jobs[0]["jobs"] if job["name"] == "lifecycle") or 0

    ages, rounds = [age_ms()], []

    def has_run_twice():
        ages.append(age_ms())
        rounds.extend([True] * (ages[-1] < ages[-2]))
        return len(rounds) >= 2

    wait_for(has_run_twice, "two rounds of the lifecycle job")


def put_locked(store, key, until, mode="COMPLIANCE"):
    lock = {"ObjectLockMode": mode, "ObjectLockRetainUntilDate": until} if until else {}
    return {"Bucket": "records", "Key": key, "VersionId": store.s3().put_object(Bucket="records", Key=key, Body=b"x", **lock)["VersionId"]}


def is_deleted(store, version):
    try:
        store.s3().delete_object(**version)
    except ClientError as error:
        assert error.response["Error"]["Code"] == "AccessDenied"
        return False
    return True


def is_dated(store, version, time):
    return abs(store.s3().head_object(**version)["LastModified"] - time) < dt.timedelta(minutes=2)


def restart(store, clock, days):
    assert store.terminate() == 0
    clock.move(days=days)
    store.start()


@pytest.mark.ci
def test_a_jump_pauses_expiry_until_the_clock_returns_or_is_confirmed(make_store):
    store = make_store()
    clock = MovableClock(store)
    store.start().cli("admin", "config", "set", "it", "lifecycle.interval", "1s")
    store.restart()  # The job would notice the interval only after its first pause.
    expiring_bucket(store, "logs")
    wait_for(lambda: last_run(store, "logs"), "the first run")

    clock.move(days=400)
    assert is_paused(store) and store.health()["ready"]
    assert "400 days ahead" in store.cli("admin", "info", "it").stdout
    wait_for(lambda: "\nlakeport_clock_paused 1" in store.get("/_lakeport/metrics")[1], "the metric")
    assert "400 days ahead" in store.log()
    refused = store.cli("table", "vacuum", "it/logs/table", "--yes", "--force", check=False)
    assert refused.returncode == 6 and "admin clock status" in refused.stderr
    wait_for_lifecycle_rounds(store)

    clock.move()
    assert not is_paused(store)
    before = last_run(store, "logs")
    wait_for(lambda: last_run(store, "logs") != before, "runs resume")
    assert keys(store, "logs") == ["today"] and store.s3().list_multipart_uploads(Bucket="logs")["Uploads"]

    store.cli("admin", "user", "create", "it", "watcher", "--policy", "diagnostics")
    key = store.cli_json("admin", "key", "create", "it", "watcher")[0]
    store.cli("alias", "set", "watcher", store.endpoint, key["accessKey"], key["secretKey"])
    clock.move(days=400)
    assert store.cli_json("admin", "clock", "status", "watcher")[0]["paused"]
    assert [store.cli("admin", "clock", verb, "watcher", "--yes", check=False).returncode for verb in ("confirm", "repair")] == [4, 4]
    assert store.cli("admin", "clock", "confirm", "it", check=False).returncode == 2
    assert store.cli("admin", "clock", "repair", "it", "--yes", check=False).returncode == 6
    clock.confirm()
    with clock.signing():
        wait_for(lambda: not keys(store, "logs"), "the object expires")
    records = store.cli_json("admin", "audit", "search", "it", "--event", "admin")
    assert any(record["action"] == "admin:ClockUpdate" and "from=" in record.get("detail", "") for record in records)


@pytest.mark.parametrize("days", [3_650, -400])
def test_one_start_with_a_wrong_clock_leaves_locks_and_dates_right(make_store, days):
    store = make_store()
    clock = MovableClock(store)
    store.start().s3().create_bucket(Bucket="records", ObjectLockEnabledForBucket=True)
    until = clock.now() + 365 * DAY
    before = put_locked(store, "before", until)

    restart(store, clock, days)
    with clock.signing():
        during = put_locked(store, "during", None)
        assert is_paused(store) and not is_deleted(store, before)

    restart(store, clock, 0)
    after = put_locked(store, "after", until)
    assert not is_deleted(store, before) and not is_deleted(store, after)
    assert is_dated(store, after, clock.now()) and not is_paused(store)
    assert store.cli_json("admin", "clock", "repair", "it", "--yes")[0]["versions"] == int(days > 0)
    assert is_dated(store, during, clock.now())


def test_a_store_that_was_off_serves_and_a_confirmation_ends_no_compliance_retention(make_store):
    store = make_store()
    clock = MovableClock(store)
    store.start().s3().create_bucket(Bucket="records", ObjectLockEnabledForBucket=True)
    compliance, governance = (put_locked(store, mode, clock.now() + 30 * DAY, mode) for mode in ("COMPLIANCE", "GOVERNANCE"))

    restart(store, clock, 0.5)
    wait_paused(store, False)

    restart(store, clock, 120)
    with clock.signing():
        brief = put_locked(store, "brief", clock.now() + dt.timedelta(seconds=2))
        assert is_dated(store, brief, clock.now()) and is_paused(store) and not is_deleted(store, governance)
        clock.confirm()
        assert not is_paused(store) and is_deleted(store, governance) and not is_deleted(store, compliance)
        wait_for(lambda: is_deleted(store, brief), "a retention from after the downtime ends on time")


def test_a_store_in_which_a_wrong_time_was_confirmed_is_repaired(make_store):
    store = make_store()
    clock = MovableClock(store)
    store.start().s3().create_bucket(Bucket="records", ObjectLockEnabledForBucket=True)
    default = {"ObjectLockEnabled": "Enabled", "Rule": {"DefaultRetention": {"Mode": "COMPLIANCE", "Days": 30}}}
    store.s3().put_object_lock_configuration(Bucket="records", ObjectLockConfiguration=default)
    store.cli("admin", "config", "set", "it", "lifecycle.interval", "1s")
    before = put_locked(store, "before", None)
    restart(store, clock, 3_650)
    with clock.signing():
        clock.confirm()
        during = put_locked(store, "during", None)
        expiring_bucket(store, "logs")
        wait_for(lambda: last_run(store, "logs"), "a run in the future")

    restart(store, clock, 0)
    assert not is_deleted(store, before) and "behind the cluster time" in " ".join(store.health()["reasons"])
    clock.confirm()
    assert is_dated(store, put_locked(store, "after", None), clock.now())
    planned = store.cli_json("admin", "clock", "repair", "it", "--dry-run")[0]
    assert planned == store.cli_json("admin", "clock", "repair", "it", "--yes")[0]
    assert (planned["retentions"], planned["uploads"]) == (1, 1) and is_dated(store, during, clock.now())
    until = store.s3().get_object_retention(**during)["Retention"]["RetainUntilDate"]
    assert abs(until - clock.now() - 30 * DAY) < dt.timedelta(minutes=2)
    assert not is_deleted(store, before) and not is_deleted(store, during)
    wait_for(lambda: last_run(store, "logs") < (clock.now() + DAY).isoformat(), "lifecycle runs again")


@pytest.mark.long(60)
def test_a_cluster_resists_one_clock_and_all_clocks(make_cluster):
    cluster = make_cluster(n_nodes=3, n_drives=1)
    nodes, clocks = cluster.nodes, [MovableClock(node) for node in cluster.nodes]
    first = cluster.start().nodes[0]
    first.cli("admin", "config", "set", "it", "lifecycle.interval", "1s")
    buckets = [f"logs-{n}" for n in range(6)]
    for bucket in buckets:
        expiring_bucket(first, bucket)
    first.s3().create_bucket(Bucket="records", ObjectLockEnabledForBucket=True)
    locked = put_locked(first, "locked", clocks[0].now() + 30 * DAY)
    wait_for(lambda: all(last_run(first, bucket) for bucket in buckets), "the first runs")

    clocks[0].move(days=400)
    assert is_paused(first) and not is_paused(nodes[1])
    assert first.cli("admin", "clock", "confirm", "it", "--yes", check=False).returncode != 0
    wait_for(lambda: not first.health()["ready"], "the node is not ready")

    for clock in clocks:
        clock.move(days=400)
    first.wait_ready()
    cluster.give_leadership(first)
    assert all(is_paused(node) for node in nodes)
    with clocks[0].signing():
        assert not any(is_deleted(node, locked) for node in nodes)
    wait_for_lifecycle_rounds(first)

    for clock in clocks:
        clock.move()
    for node in nodes:
        wait_paused(node, False)
    assert all(keys(first, bucket) == ["today"] for bucket in buckets)

    for clock in clocks:
        clock.move(days=400)
    clocks[1].confirm()
    with clocks[0].signing():
        wait_for(lambda: not any(keys(nodes[1], bucket) for bucket in buckets), "the objects expire")
        assert not any(is_deleted(node, locked) for node in nodes)


@pytest.mark.long(30)
def test_a_cluster_starts_after_a_downtime_and_after_a_start_with_wrong_clocks(make_cluster):
    cluster = make_cluster(n_nodes=3, n_drives=1)
    nodes, clocks = cluster.nodes, [MovableClock(node) for node in cluster.nodes]
    cluster.start().nodes[0].s3().create_bucket(Bucket="records", ObjectLockEnabledForBucket=True)
    locked = put_locked(nodes[0], "locked", clocks[0].now() + 30 * DAY)
    for days, paused in (3_650, True), (0, False), (0.5, False), (120, True):
        cluster.close()
        for clock in clocks:
            clock.move(days=days)
        cluster.start()
        with clocks[0].signing():
            for node in nodes:
                wait_paused(node, paused)
                assert is_dated(node, put_locked(node, "new", None), clocks[0].now()) and not is_deleted(node, locked)
    clocks[2].confirm()
    for node in nodes:
        wait_paused(node, False)
