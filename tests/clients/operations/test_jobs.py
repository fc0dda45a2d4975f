"""The supervision of background jobs, with panics injected by LAKEPORT_PANIC_JOBS."""

import re
import time
from pathlib import Path

import pytest
from harness.cluster import Cluster
from harness.store import Store, wait_for

MANUAL = Path(__file__).parents[3] / "docs/reference/deployment.md"
EXPIRE_ALL = {"Rules": [{"ID": "all", "Status": "Enabled", "Filter": {}, "Expiration": {"Days": 1}}]}


def jobs(store):
    """By node and name; None for a node without a report."""
    [health] = store.cli_json("admin", "cluster", "health", "it")
    return {node["node"]: node["jobs"] and {job["name"]: job for job in node["jobs"]} for node in health["background_jobs"]}


def metrics(store, name):
    found = re.findall(rf'^lakeport_background_job_(\w+){{name="{name}"}} (\d+)$', store.get("/_lakeport/metrics")[1], re.M)
    return {metric: int(value) for metric, value in found}


def job_problems(store):
    return [reason for reason in store.health()["reasons"] if "background jobs" in reason]


@pytest.fixture
def cluster(tmp_path):
    made = Cluster(tmp_path, n_nodes=3, n_drives=1)
    yield made
    made.close()


def test_a_job_that_panics_is_restarted_and_does_its_work(own_store):
    # The pauses before four restarts add up to 7.5 s.
    store = own_store(args=["--lifecycle-day", "1s"], env={"LAKEPORT_PANIC_JOBS": ",".join(["lifecycle"] * 4)})
    wait_for(lambda: job_problems(store), "health shows the crash")
    crashed = metrics(store, "lifecycle")
    assert crashed["healthy"] == 0 and "last_success_timestamp_seconds" not in crashed
    text = store.cli("admin", "cluster", "health", "it").stdout
    assert re.search(r"^1 +lifecycle +restarting +never", text, re.M), text
    assert re.search(r"^! .*node 1: lifecycle is restarting; .*log", text, re.M), text

    s3 = store.s3()
    s3.create_bucket(Bucket="lake")
    s3.put_object(Bucket="lake", Key="old", Body=b"x")
    store.cli("admin", "config", "set", "it", "lifecycle.interval", "1s")
    s3.put_bucket_lifecycle_configuration(Bucket="lake", LifecycleConfiguration=EXPIRE_ALL)
    wait_for(lambda: s3.list_objects_v2(Bucket="lake")["KeyCount"] == 0, "the restarted job expires the object")
    wait_for(lambda: not job_problems(store), "health shows the recovery")

    recovered = metrics(store, "lifecycle")
    assert abs(recovered.pop("last_success_timestamp_seconds") - time.time()) < 60
    assert recovered == {"healthy": 1, "failures_total": 4, "restarts_total": 4}
    job = jobs(store)[1]["lifecycle"]
    assert (job["state"], job["failures"], job["restarts"]) == ("ok", 4, 4) and job["last_success_age_ms"] < 60_000
    assert len(re.findall(r'ERROR .*restarting it job="lifecycle" cause="panicked: injected panic"', store.log())) == 4
    assert store.terminate() == 0


def test_every_frequent_job_survives_a_panic(own_store):
    names = ["control-refresh", "drive-watch", "drive-map", "metadata-copies", "metadata-capacity", "node-liveness", "backups"]
    names += ["sealing-key", "kms-keys", "voter-watch", "heal-backlog-watch", "drive-rebuild", "shard-moves", "move-planner"]
    names += ["delta-maintenance", "share-discovery", "token-expiry", "audit-config", "audit-retention", "clock-check"]
    store = own_store(env={"LAKEPORT_PANIC_JOBS": ",".join(names)})

    def have_recovered():
        found = jobs(store)[1]
        return all((found[name]["restarts"], found[name]["state"]) == (1, "ok") for name in names)

    wait_for(have_recovered, "all have completed a round after their restart")
    s3 = store.s3()
    s3.create_bucket(Bucket="lake")
    s3.put_object(Bucket="lake", Key="key", Body=b"x" * 100_000)
    assert s3.get_object(Bucket="lake", Key="key")["Body"].read() == b"x" * 100_000
    store.drives[0].rename(store.home / "unmounted")
    store.wait_drive(store.drives[0], "down")


@pytest.mark.ci
def test_the_process_exits_when_a_job_cannot_be_restarted(tmp_path):
    store = Store(tmp_path, env={"LAKEPORT_PANIC_JOBS": "audit-writer"})
    try:
        store.spawn()
        assert store.exit_code() == 70
        assert re.search(r"can't be restarted safely; exiting .* job=\"audit-writer\"", store.log()), store.log()
        del store.env["LAKEPORT_PANIC_JOBS"]
        store.start()
    finally:
        store.close()


def test_each_node_shows_the_jobs_of_all_and_followers_are_not_stale(cluster):
    first, _, last = cluster.nodes
    last.env["LAKEPORT_PANIC_JOBS"] = ",".join(["backups"] * 100)
    cluster.start()
    wait_for(lambda: job_problems(first) and job_problems(first) == job_problems(last), "the problem reaches another node")
    assert "backups is restarting" in job_problems(first)[0] and "background_jobs" not in first.health()

    def all_succeed():
        leader_only = ["node-liveness", "move-planner", "delta-maintenance", "share-discovery"]
        ages = [node and node[name]["last_success_age_ms"] for node in jobs(first).values() for name in leader_only]
        return len(ages) == 3 * len(leader_only) and all(age is not None and age < 20_000 for age in ages)

    wait_for(all_succeed, "jobs of the leader are fresh on every node")
    listed = first.cli("admin", "cluster", "health", "it", "--jobs").stdout
    assert len(re.findall(r"^\d +scrub +ok", listed, re.M)) == 3, listed
    for name in jobs(first)[1]:
        assert f"`{re.sub('(?<=^drive-maintenance-).*', 'ID', name)}`" in MANUAL.read_text(), name

    last.kill()
    wait_for(lambda: not job_problems(first), "the report of a node that is down is dropped")
    assert list(jobs(first).values()).count(None) == 1
