"""Replication and events between clusters."""

import json
import random
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from harness.receiver import Receiver
from harness.sites import add_standby, contents, replication, wait_current
from harness.store import wait_for

pytestmark = pytest.mark.release_only("clients/replication/test_replication.py covers the feature")


def test_recipients_outlive_the_primary_site():
    if not shutil.which("ip") or subprocess.run(["unshare", "--net", "--mount", "true"], capture_output=True).returncode:
        pytest.skip("needs iproute2, and permission to create namespaces")
    done = subprocess.run([sys.executable, Path(__file__).parents[2] / "chaos/site_loss.py"], capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr
    found = json.loads(done.stdout)
    assert found["versionsSeen"] >= 4 and found["sendingNodes"] > 1 and found["lagAtLoss"] > 0, found


@pytest.mark.long(45)
def test_the_next_leader_goes_on(make_cluster, make_store):
    cluster, standby, receiver = make_cluster(n_nodes=4, n_drives=1), make_store().start(), Receiver()
    for node in cluster.nodes:
        node.args = ["--index-groups", "2"]
    first = cluster.start().nodes[0]
    first.cli("admin", "config", "set", "it", "rebalance", "off")
    number = next(row["leader"] for row in first.cli_json("admin", "cluster", "groups", "it") if row["group"] == "control")
    leader = next(node for node in cluster.nodes if node.number() == number)
    primary = next(node for node in cluster.nodes if node is not leader)
    s3, chance = primary.s3(retries={"max_attempts": 10, "mode": "standard"}), random.Random(1)
    s3.create_bucket(Bucket="bucket")
    arn = primary.cli_json("admin", "webhook", "add", "it", "jobs", receiver.url)[0]["arn"]
    rules = {"QueueConfigurations": [{"QueueArn": arn, "Events": ["s3:ObjectCreated:*"]}]}
    s3.put_bucket_notification_configuration(Bucket="bucket", NotificationConfiguration=rules)
    add_standby(primary, standby, "--bandwidth", "1MB")
    sizes = range(50_000, 50_100)
    for size in sizes:
        s3.put_object(Bucket="bucket", Key=str(size % 7), Body=chance.randbytes(size))
        if size == sizes[50]:
            leader.kill()
    wait_current(primary)
    assert contents(standby) == contents(primary)
    wait_for(lambda: {record["s3"]["object"]["size"] for record in receiver.records} == set(sizes), "every event is delivered")

    replication(primary, "switchover", "other", "--yes")
    standby.s3().put_object(Bucket="bucket", Key="afterwards", Body=bytes(2_000_000))
    wait_current(standby)
    assert contents(standby) == contents(primary)
    wait_for(lambda: "afterwards" in str(receiver.records), "the new primary delivers events")
    receiver.close()
