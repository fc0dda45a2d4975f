"""What a large store relies on: lifecycle runs on several nodes, usage counters, and the suggestions of health."""

import re
import secrets
import shlex
import shutil
import signal

import pytest
from harness.store import wait_for

BUCKET = "logs"


def metric(store, name):
    text = store.get("/_lakeport/metrics")[1]
    return sum(float(value) for value in re.findall(rf"^lakeport_{name}(?:{{.*}})? (\S+)$", text, re.MULTILINE))


def keys(store):
    return [entry["Key"] for entry in store.s3().list_objects_v2(Bucket=BUCKET).get("Contents", [])]


def four_nodes(make_cluster, zones=()):
    cluster = make_cluster(n_nodes=5 if zones else 4, n_drives=1, env={"LAKEPORT_LIFECYCLE_DAY": "1s"})
    for node in cluster.nodes:
        node.args += ["--index-groups", "3"]
    for node, zone in zip(cluster.nodes, zones, strict=False):
        node.args += ["--zone", zone, *(["--witness"] if zone == "office" else [])]
    return cluster.start().nodes


def fill_ranges(store, folders, n_each):
    """One range for each folder. A key lies exactly on each boundary, and two lie outside the rule's prefix."""
    s3 = store.s3()
    s3.create_bucket(Bucket=BUCKET)
    for key in ["keep", "zoo", *(f"tmp/{folder}/{n:03}" for folder in folders for n in range(n_each))]:
        s3.put_object(Bucket=BUCKET, Key=key, Body=b"abc")
    for folder in folders[1:]:
        store.cli("admin", "range", "split", f"it/{BUCKET}", "--at", f"tmp/{folder}/000", "--wait")


def expire(store):
    """Everything is due at once, so one run must do it all."""
    rule = {"Status": "Enabled", "Filter": {"Prefix": "tmp/"}, "Expiration": {"Date": "2020-01-01T00:00:00Z"}}
    store.s3().put_bucket_lifecycle_configuration(Bucket=BUCKET, LifecycleConfiguration={"Rules": [rule]})


def last_run(store):
    def read():
        rows = store.cli_json("admin", "lifecycle", "status", f"it/{BUCKET}", check=False)
        return rows and rows[0].get("last")

    wait_for(read, "the run has ended", 180)
    return read()


def test_all_nodes_but_the_witness_share_a_lifecycle_run(make_cluster):
    *nodes, witness = four_nodes(make_cluster, zones=["a", "a", "b", "b", "office"])
    fill_ranges(nodes[0], "abcdef", 10)
    wait_for(lambda: max(metric(node, "bucket_size_bytes") for node in nodes) == 62 * 3, "the metrics add up all ranges")
    expire(nodes[0])
    run = last_run(nodes[1])
    assert (run["scanned"], run["expired"], run["expiredBytes"]) == (60, 60, 180)
    assert keys(nodes[2]) == ["keep", "zoo"]
    assert all(metric(node, "lifecycle_expired_total") > 0 for node in nodes)
    assert metric(witness, "lifecycle_scanned_total") == 0
    wait_for(lambda: max(metric(node, "bucket_objects") for node in nodes) == 2, "the metrics follow the deletes")


@pytest.mark.long(60)
@pytest.mark.parametrize("kills_leader", [False, True])
def test_a_lifecycle_run_survives_a_range_move_and_the_loss_of_a_node(make_cluster, kills_leader):
    nodes = four_nodes(make_cluster)
    fill_ranges(nodes[0], "abcd", 40)
    nodes[0].cli("admin", "config", "set", "it", "lifecycle.rate", "1")
    expire(nodes[0])
    wait_for(lambda: nodes[0].cli_json("admin", "lifecycle", "status", f"it/{BUCKET}")[0].get("running"), "progress is saved within a page")
    nodes[0].cli("admin", "range", "split", f"it/{BUCKET}", "--at", "tmp/b/030", "--wait")
    # The leader of the home group is the node that reports the bucket.
    wait_for(lambda: any(metric(node, "bucket_objects") for node in nodes), "the bucket is reported")
    victim = next(node for node in nodes if (metric(node, "bucket_objects") > 0) == kills_leader)
    victim.kill()
    other = next(node for node in nodes if node is not victim)
    wait_for(lambda: other.cli("admin", "config", "set", "it", "lifecycle.rate", "10", check=False).returncode == 0, "the rate is raised")
    assert last_run(other)["expired"] <= 160
    assert keys(other) == ["keep", "zoo"]


@pytest.mark.long(30)
def test_listings_bypass_a_frozen_voter(make_cluster):
    nodes = four_nodes(make_cluster)
    fill_ranges(nodes[0], "abc", 1)
    expected = keys(nodes[0])
    for frozen in nodes:
        wait_for(lambda node=frozen: node.get("/_lakeport/health/cluster?maintenance=true")[0] == 200, "the node can be spared")
        frozen.process.send_signal(signal.SIGSTOP)
        try:
            assert [keys(node) for node in nodes if node is not frozen] == [expected] * 3
        finally:
            frozen.process.send_signal(signal.SIGCONT)


def notice(store, text):
    return next((line for line in store.health().get("notices", []) if text in line), None)


def follow(store, text, replacements=None):
    """Runs the command of the notice that contains this text, and waits until the notice is gone."""
    wait_for(lambda: notice(store, text), f"health suggests {text}")
    line = notice(store, text)
    assert f"Note: {line}" in store.cli("admin", "cluster", "health", "it").stdout
    words = {"ALIAS": "it"} | (replacements or {})
    store.cli(*(words.get(word, word) for word in re.findall("`lakeport (.*?)`", line)[0].split()))
    wait_for(lambda: not notice(store, text), f"health no longer suggests {text}")


@pytest.mark.long(40)
def test_each_suggested_command_turns_its_protection_on(make_cluster, tmp_path):
    store = four_nodes(make_cluster)[0]
    off = {"scrub.every": "off", "rebalance": "off", "rebuild.max_drives": "0", "rebuild.max_nodes": "0",
           "replication.recovery_window": "off"}
    for name, value in off.items():
        store.cli("admin", "config", "set", "it", name, value, "--yes")
    wait_for(lambda: all(notice(store, name) for name in off) and not store.health()["reasons"], "suggestions are not problems")
    for name in off:
        follow(store, name)

    folder, key = str(tmp_path / "backups"), tmp_path / "backup.key"
    key.write_text(secrets.token_hex(32))
    follow(store, "not backed up", {"LOCATION": folder, "backup.key": str(key)})
    store.cli("admin", "backup", "configure", "it", folder, "--key-file", str(key), "--every", "off")
    follow(store, "no schedule", {"LOCATION": folder, "backup.key": str(key)})


@pytest.mark.parametrize("n_nodes", [pytest.param(1, marks=pytest.mark.ci), 3])
def test_the_suggested_flags_move_the_metadata_off_the_drives(make_store, make_cluster, tmp_path, n_nodes):
    nodes = [make_store().start()] if n_nodes == 1 else make_cluster(n_nodes=n_nodes).start().nodes
    fill_ranges(nodes[0], "a", 1)
    wait_for(lambda: notice(nodes[0], "--meta-dir"), "health suggests flash")
    flash = {name: tmp_path / name for name in ("FLASH1", "FLASH2", "FLASH3")}
    for folder in flash.values():
        folder.mkdir()
    flags = [str(flash.get(word, word)) for word in shlex.split(notice(nodes[0], "--meta-dir").split("`")[1])]
    [store] = [node for node in nodes if flags[1].startswith(f"{node.home}/")]
    args = list(store.args)
    for added in flags, flags[2:]:
        assert store.terminate() == 0
        store.args = args + added
        store.start()
        wait_for(lambda added=added: metric(store, "kv_mirror_live_copies") == len(added) // 2, "every directory has a live copy")
    for drive in store.drives:
        shutil.rmtree(drive / "lakeport" / "meta", ignore_errors=True)
    store.restart()
    assert keys(store) == ["keep", "tmp/a/000", "zoo"]
    assert len(store.cli_json("admin", "node", "list", "it")) == n_nodes
    wait_for(lambda: not store.health()["reasons"] and not notice(store, str(store.home)), "the node is healthy, and needs no advice")
