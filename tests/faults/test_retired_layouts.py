"""After `cluster expand`, the old layout is retired and stops counting for health."""

import json
import random

import pytest
from botocore.exceptions import BotoCoreError, ClientError
from harness.content import BUCKET, Content
from harness.selection import FAST_TIMERS
from harness.store import wait_for
from test_backup import backup, backup_json, key_file

pytestmark = pytest.mark.release_only("the Rust tests of heal retire layouts, and test_zones.py loses a zone")

WITHIN_S = 300
BODY = random.Random(1).randbytes(200_000)


def health(node):
    return json.loads(node.get("/_lakeport/health/cluster")[1])


def geometries(node):
    return [layout["geometry"] for layout in node.cli_json("admin", "cluster", "info", "it")[0]["layouts"]]


def expanded_for_zones(make_cluster, fill):
    """Follows docs/operations/cluster.md to add zones. Zone a holds six shards of the first layout's 8+4."""
    cluster = make_cluster(n_nodes=4, n_drives=4, env=FAST_TIMERS)
    for node in cluster.nodes:
        node.args += ["--index-groups", "2"]
    asked = cluster.start().nodes[-1]
    filled = fill(asked)
    for node, zone in zip(cluster.nodes, "aabc", strict=True):
        asked.cli("admin", "node", "zone", "it", str(node.number()), zone)
    asked.cli("admin", "cluster", "expand", "it", "--apply")
    assert "zones" in health(asked), "health lags behind the commands that this node has acknowledged"
    return cluster, filled


def lose_zone_a(cluster):
    asked = cluster.nodes[-1]
    wait_for(lambda: geometries(asked) == ["5+4"], "the old layout is retired", WITHIN_S)
    wait_for(lambda: health(asked)["zones"]["can_lose_for_writes"], "a zone may be lost", WITHIN_S)
    wait_for(lambda: asked.get("/_lakeport/health/cluster?maintenance=true&zone=a")[0] == 200, "zone a may be stopped", WITHIN_S)
    asked.s3().create_bucket(Bucket="after")
    for node in cluster.nodes[:2]:
        node.kill()

    def is_serving():
        try:
            asked.s3().put_object(Bucket="after", Key="k", Body=BODY)
            for bucket in asked.s3().list_buckets()["Buckets"]:
                asked.s3().list_objects_v2(Bucket=bucket["Name"])
        except (BotoCoreError, ClientError):
            return False
        return [row["state"] for row in asked.cli_json("admin", "node", "list", "it")].count("down") == 2

    wait_for(is_serving, "the zone is down and requests succeed", WITHIN_S)
    wait_for(lambda: asked.get("/_lakeport/health/cluster")[0] == 200, "the cluster is healthy without the zone", 60)


def test_an_empty_cluster_that_was_expanded_for_zones_can_lose_one(make_cluster):
    cluster, _ = expanded_for_zones(make_cluster, lambda _: None)
    lose_zone_a(cluster)


@pytest.mark.long(150)
def test_no_kind_of_object_keeps_the_old_layout(make_cluster):
    def fill(node):
        s3, content = node.s3(), Content(node, n_small=10).fill()
        node.cli("admin", "config", "set", "it", "rebalance", "off")
        s3.create_bucket(Bucket="locked", ObjectLockEnabledForBucket=True)
        s3.put_object(Bucket="locked", Key="held", Body=BODY, ObjectLockLegalHoldStatus="ON", ServerSideEncryption="AES256")
        s3.put_object(Bucket="locked", Key="a", Body=BODY)
        upload = {"Bucket": "locked", "Key": "upload"}
        upload["UploadId"] = s3.create_multipart_upload(**upload, ServerSideEncryption="AES256")["UploadId"]
        parts = [{"PartNumber": 1, "ETag": s3.upload_part(**upload, PartNumber=1, Body=BODY)["ETag"]}]
        for bucket in (BUCKET, "locked"):
            node.cli("admin", "range", "split", f"it/{bucket}", "--at", "m", "--wait")
        s3.copy_object(Bucket="locked", Key="z", CopySource="locked/a")
        s3.create_bucket(Bucket="deleted")
        node.cli("admin", "recovery-window", "set", "it/deleted", "1h")
        s3.put_object(Bucket="deleted", Key="k", Body=BODY)
        s3.delete_object(Bucket="deleted", Key="k")
        s3.delete_bucket(Bucket="deleted")
        return content, upload | {"MultipartUpload": {"Parts": parts}}

    cluster, (content, completion) = expanded_for_zones(make_cluster, fill)
    asked = cluster.nodes[-1]
    wait_for(lambda: "rebalance on" in asked.cli("admin", "cluster", "health", "it", check=False).stdout, "health names the remedy", 60)
    status, text = asked.get("/_lakeport/health/cluster?maintenance=true&zone=a")
    assert status == 412 and "closed placement groups" in text, text

    asked.cli("admin", "config", "set", "it", "rebalance", "on")
    lose_zone_a(cluster)
    content.check()
    asked.s3().complete_multipart_upload(**completion)
    for key in ("held", "a", "z", "upload"):
        assert asked.s3().get_object(Bucket="locked", Key=key)["Body"].read() == BODY, key
    wait_for(lambda: "closed layout" not in str(health(asked)), "the notice is gone", 30)


@pytest.mark.long(80)
def test_backups_from_before_and_after_a_retirement_are_restored(make_store, tmp_path):
    store, folder, key = make_store().start(), tmp_path / "backups", key_file(tmp_path / "key")
    content = Content(store, n_small=5).fill()
    backup(store, "configure", "it", folder, *key, "--every", "off")
    before = backup_json(store, "create", "it")[0]["id"]
    store.cli("admin", "config", "set", "it", "storage.standard", "1+2")
    store.cli("admin", "cluster", "expand", "it", "--apply", "--force")
    wait_for(lambda: geometries(store) == ["1+2"], "the old layout is retired", WITHIN_S)
    after = backup_json(store, "create", "it")[0]["id"]

    for backup_id, geometry in ((after, "1+2"), (before, "2+2")):
        store.kill()
        backup(store, "restore", folder, *store.drives, *key, "--id", backup_id, "--yes", "--overwrite-metadata")
        store.start()
        assert geometries(store) == [geometry]
        content.check()
        store.s3().put_object(Bucket=BUCKET, Key="later", Body=BODY)
        assert backup_json(store, "check", "it")[-1]["lost"] == 0
