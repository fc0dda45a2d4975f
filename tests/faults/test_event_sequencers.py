"""A receiver has had events of commits that the store then loses. Later events must not look like repeats of them."""

from contextlib import closing

import pyarrow as pa
import pytest
from deltalake import write_deltalake
from harness.gauges import metric
from harness.movable_clock import MovableClock
from harness.receiver import Receiver
from harness.sites import add_standby, replication, wait_current
from harness.store import wait_for
from test_backup import backup, key_file, lose_metadata
from test_recover import recover


@pytest.fixture
def receiver():
    with closing(Receiver()) as server:
        yield server


def subscribe(store, receiver):
    store.cli("admin", "webhook", "add", "it/jobs", receiver.url, "--shares")
    store.s3().create_bucket(Bucket="bucket")
    write_deltalake("s3://bucket/t", pa.table({"id": [1]}), storage_options=store.storage_options())
    rule = {"QueueArn": "arn:lakeport:sqs::jobs:webhook", "Events": ["s3:ObjectCreated:*"]}
    store.s3().put_bucket_notification_configuration(Bucket="bucket", NotificationConfiguration={"QueueConfigurations": [rule]})


def change(store, receiver, number):
    """The sequencers of a new object and a new share."""
    def sequencers():
        objects = [record["s3"]["object"] for record in receiver.records if "s3" in record and record["s3"]["object"]["size"] == number]
        shares = [record for record in receiver.records if record.get("share", {}).get("share") == f"s{number}"]
        return [found["sequencer"] for found in objects[:1] + shares[:1]]

    store.s3().put_object(Bucket="bucket", Key="k", Body=bytes(number))
    store.cli("table", "share", "create", f"it/s{number}", "main", "t:delta:bucket:t/")
    wait_for(lambda: len(sequencers()) == 2, "both events arrive")
    return sequencers()


@pytest.mark.ci
def test_after_a_restore_from_a_backup(make_store, receiver, tmp_path):
    store, key = make_store().start(), key_file(tmp_path / "key")
    subscribe(store, receiver)
    backup(store, "configure", "it", tmp_path / "backups", *key, "--every", "off")
    backup(store, "create", "it")
    lost = max(change(store, receiver, number) for number in range(8))
    lose_metadata(store)
    backup(store, "restore", tmp_path / "backups", *store.drives, *key, "--yes", "--no-replay")
    assert all(new > old for new, old in zip(change(store.start(), receiver, 8), lost, strict=True))


@pytest.mark.parametrize("cause", ["clock", "promotion"])
def test_after_a_restore_from_before(make_store, receiver, tmp_path, cause):
    store, key = make_store(), key_file(tmp_path / "key")
    clock = MovableClock(store)
    subscribe(store.start(), receiver)
    backup(store, "configure", "it", tmp_path / "backups", *key, "--every", "off")
    backup(store, "create", "it")
    if cause == "clock":
        clock.move(seconds=200)
    else:
        add_standby(store, other := make_store().start())
        wait_current(store)
        replication(store, "switchover", "other", "--yes")
        wait_current(other)
        other.kill()
        replication(store, "promote", "--yes")
        revision = metric(store, "lakeport_backup_access_revision")
    lost = change(store, receiver, 0)
    wait_for(lambda: cause == "clock" or metric(store, "lakeport_backup_access_revision") > revision, "an access snapshot follows")
    lose_metadata(store)
    clock.move()
    backup(store, "restore", tmp_path / "backups", *store.drives, *key, "--yes")
    assert all(new > old for new, old in zip(change(store.start(), receiver, 1), lost, strict=True))


def test_after_a_recovery_from_a_node_that_was_behind(make_cluster, receiver, tmp_path):
    first, second, left = make_cluster(n_nodes=3, n_drives=1).start().nodes
    subscribe(first, receiver)
    left.cli("ls", "it/bucket")
    left.terminate()
    lost = max(change(first, receiver, number) for number in range(8))
    first.kill()
    second.kill()
    (tmp_path / "survey").write_text(recover(left, "show", *left.drives))
    recover(left, "apply", *left.drives, "--from", tmp_path / "survey", "--yes")
    left.spawn()
    wait_for(lambda: left.cli("ls", "it/bucket", check=False).returncode == 0, "the node serves")
    assert all(new > old for new, old in zip(change(left, receiver, 8), lost, strict=True))
