"""A recovery window on four nodes."""

import datetime
import io
import random

import pytest
from harness.store import wait_for

pytestmark = pytest.mark.release_only("it restripes a cluster")


def test_a_deleted_bucket_survives_a_new_layout_and_the_loss_of_a_node(make_cluster):
    first, *_, last = make_cluster().start().nodes
    s3, objects = first.s3(), {str(size): random.Random(size).randbytes(size) for size in (5, 100_000, 9 << 20)}
    s3.create_bucket(Bucket="lake")
    last.cli("admin", "recovery-window", "set", "it/lake", "1h")
    for key, body in objects.items():
        s3.upload_fileobj(io.BytesIO(body), "lake", key, {"ServerSideEncryption": "AES256"})
    at = datetime.datetime.now(datetime.UTC).isoformat()
    first.cli("admin", "range", "split", "it/lake", "--at", "6", "--wait")
    for key in objects:
        s3.delete_object(Bucket="lake", Key=key)
    s3.delete_bucket(Bucket="lake")
    first.cli("admin", "config", "set", "it", "storage.standard", "3+3")
    wait_for(lambda: first.cli("admin", "cluster", "expand", "it", "--apply", "--force", check=False).returncode == 0, "the layout changes")

    def restriped():
        jobs = [job for job in first.cli_json("admin", "job", "list", "it") if job["work"] == "restripe"]
        return all(job["state"] == "done" for job in jobs) and sum(job["bytes"] for job in jobs) >= 9 << 20

    wait_for(restriped, "the deleted objects are in the new layout", 180)
    first.terminate()
    wait_for(lambda: last.cli("admin", "restore", "run", "it", "lake", "--at", at, check=False).returncode == 0, "the restore succeeds")
    for key, body in objects.items():
        assert last.s3().get_object(Bucket="lake", Key=key)["Body"].read() == body
