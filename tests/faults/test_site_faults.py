"""Replication through upgrades, restarts and recoveries of either site."""

import contextlib
import datetime
import shutil
import subprocess
from types import SimpleNamespace

import pyarrow as pa
import pytest
from harness.last_release import OLD, needs_old
from harness.lossy_link import LossyLink
from harness.rule_owner import Owner
from harness.sites import add_standby, add_user, contents, replication, status, wait_current
from harness.store import BINARY, wait_for
from harness.writers import Load

pytestmark = pytest.mark.release_only("clients/replication/test_diverged_replicas.py covers the feature")

FEW_GROUPS = ["--index-groups", "2"]
ROWS = pa.table({"id": [1, 2]})


def n_logged(words, *nodes):
    return sum(node.log_file.read_text().count(words) for node in nodes)


def put(store, key, bucket="data"):
    store.s3().put_object(Bucket=bucket, Key=key, Body=key.encode())


def keys(store, prefix=""):
    return [found["Key"] for found in store.s3().list_objects_v2(Bucket="data", Prefix=prefix).get("Contents", [])]


def assert_equal(primary, standby, name="other"):
    wait_current(primary)
    assert contents(standby) == contents(primary)
    replication(primary, "verify", name, "--data")


def start(cluster, args):
    for node in cluster.nodes:
        node.args = args
    cluster.start().nodes[0].cli("admin", "config", "set", "it", "rebalance", "off")
    return cluster


@needs_old
def test_an_upgraded_pair_continues_and_is_protected(make_store):
    primary, standby = (make_store(n_drives=1, args=FEW_GROUPS) for _ in range(2))
    for store in primary, standby:
        store.binary = OLD
        store.start()
    primary.s3().create_bucket(Bucket="data")
    primary.s3().put_object(Bucket="data", Key="old", Body=bytes(3_000_000), ServerSideEncryption="AES256")
    owner = Owner(primary, ROWS).share()
    owner.recipient()
    add_standby(primary, standby)
    wait_current(primary)
    with Load(SimpleNamespace(nodes=[primary]), "data", n_workers=1, pause=0.1) as load:
        for store in standby, primary:
            load.goes_on()
            store.terminate()
            store.binary = BINARY
            store.start()
            add_user(primary, f"user{store.port}")
            owner.append(ROWS)
            replication(primary, "verify", "other")
        load.goes_on()
    assert_equal(primary, standby)
    wait_for(lambda: "data" in standby.cli("admin", "recovery-window", "info", "it").stdout, "the standby has a window")

    at = datetime.datetime.now(datetime.UTC).isoformat()
    primary.s3().delete_object(Bucket="data", Key="old")
    wait_current(primary)
    primary.cli("admin", "restore", "run", "it", "data/old", "--from", "other", "--at", at)
    replication(primary, "switchover", "other", "--yes")
    primary, standby = standby, primary
    assert_equal(primary, standby, "it")
    assert keys(standby, "old") == ["old"]
    assert n_logged("comparing listings", primary, standby) == 1 and not n_logged("has lost", primary, standby)

    drive, saved = primary.drives[0], primary.home / "snapshot"
    primary.kill()
    subprocess.run(["cp", "-a", "--sparse=always", drive, saved], check=True)
    put(primary.start(), "lost")
    wait_current(primary)
    primary.kill()
    shutil.rmtree(drive)
    saved.rename(drive)
    primary.start()
    wait_for(lambda: status(primary)["replicas"][0]["state"] == "diverged", "the standby stops")
    assert [line["name"] for line in primary.cli_json("admin", "replication", "resync", "it", "it", "--dry-run")] == ["data/lost"]
    primary.cli("admin", "restore", "run", "it", "data/lost", "--from", "it", "--at", "latest")
    replication(primary, "resync", "it", "--discard-changes")
    assert_equal(primary, standby, "it")
    assert keys(standby, "lost") == ["lost"]


def test_restarts_and_new_leaders_at_both_sites_need_no_comparison(make_cluster):
    here, there = (start(make_cluster(n_nodes=3), FEW_GROUPS) for _ in range(2))
    primary, standby, nodes = here.nodes[0], there.nodes[0], here.nodes + there.nodes
    primary.s3().create_bucket(Bucket="data")
    with contextlib.closing(LossyLink(*(node.port for node in there.nodes))) as balancer:
        add_standby(primary, standby, "--endpoint", balancer.url)
        wait_current(primary)
        with Load(here, "data", n_workers=1, pause=0.2) as load:
            for n, (cluster, leader, killed) in enumerate([(there, 1, 2), (here, 1, 1), (there, 0, 0), (here, 2, 0)]):
                cluster.give_leadership(cluster.nodes[leader])
                add_user(primary, f"user{n}", "--policy", "readonly")
                cluster.nodes[killed].kill()
                load.goes_on()
                cluster.nodes[killed].start()
                put(primary, f"after-{n}")
                wait_for(lambda n=n: keys(standby, f"after-{n}"), "replication continues")
        assert_equal(primary, standby)
        replication(primary, "switchover", "other", "--yes")
    put(standby, "afterwards")
    assert_equal(standby, primary, "it")
    assert n_logged("comparing listings", *nodes) == 1 and not n_logged("has lost", *nodes)


def with_one_index_group(make_cluster):
    """A cluster, its node that has only control state, and a voter of the index group."""
    cluster = start(make_cluster(n_nodes=4, n_drives=1), ["--index-groups", "1"])
    groups = cluster.nodes[0].cli_json("admin", "cluster", "groups", "it")
    [voters] = [row["voters"] for row in groups if row["group"] != "control"]
    current, stale, *_ = sorted(cluster.nodes, key=lambda node: node.number() in voters)
    return cluster, current, stale


def recover(cluster, current, stale, tmp_path):
    left = {node: tmp_path / f"{node.port}.json" for node in (current, stale)}
    cluster.close()
    for node, survey in left.items():
        survey.write_text(node.cli("recover", "show", *node.drives).stdout)
    for node in left:
        node.cli("recover", "apply", *node.drives, "--from", *left.values(), "--yes")
        node.spawn()
    current.wait_ready()


def test_erasures_reach_deleted_buckets_that_a_recovered_index_has_again(make_cluster, tmp_path):
    cluster, node, stale = with_one_index_group(make_cluster)
    for bucket in "windowed", "plain":
        node.s3().create_bucket(Bucket=bucket)
    node.cli("admin", "recovery-window", "set", "it/windowed", "1d")
    for bucket in "windowed", "plain":
        put(stale, "old", bucket)
        stale.s3().head_object(Bucket=bucket, Key="old")
    stale.terminate()
    for bucket in "windowed", "plain":
        node.s3().delete_object(Bucket=bucket, Key="old")
        node.s3().delete_bucket(Bucket=bucket)
    assert not node.s3().list_buckets()["Buckets"]
    recover(cluster, node, stale, tmp_path)

    def erase(*args):
        return node.cli_json("admin", "erase", *args, "--yes")[0]

    wait_for(lambda: n_logged("repeated the deletion", node, stale), "the deletion is repeated")
    assert erase("it/windowed/old")["erasedVersions"] == 1
    wait_for(lambda: n_logged("orphaned bucket", node, stale), "the orphan is reported")
    assert "orphaned" in str(erase("it/plain/old")["remains"])
    for bucket in "windowed", "plain":
        assert erase(f"it/{bucket}", "--deleted")["complete"]
        again = node.cli("admin", "erase", f"it/{bucket}", "--deleted", "--yes", check=False)
        assert "there is no deleted bucket" in again.stderr


def test_a_recovered_standby_repeats_a_deletion_that_only_its_control_state_has(make_cluster, make_store, tmp_path):
    primary = make_store(n_drives=1, args=FEW_GROUPS).start()
    cluster, standby, stale = with_one_index_group(make_cluster)
    for bucket in "data", "gone":
        primary.s3().create_bucket(Bucket=bucket)
        put(primary, "old", bucket)
    add_standby(primary, standby)
    assert_equal(primary, standby)
    stale.terminate()
    put(primary, "new")
    primary.s3().delete_object(Bucket="gone", Key="old")
    primary.s3().delete_bucket(Bucket="gone")
    assert_equal(primary, standby)

    recover(cluster, standby, stale, tmp_path)
    wait_for(lambda: n_logged("comparing listings", primary) > 1, "the primary notices the rollback")
    assert_equal(primary, standby)

    def windows():
        return standby.cli("admin", "recovery-window", "info", "it").stdout

    assert "gone" in windows()
    standby.cli("admin", "config", "set", "it", "replication.recovery_window", "1s", "--yes")
    wait_for(lambda: "gone" not in windows(), "the deleted bucket expires")
