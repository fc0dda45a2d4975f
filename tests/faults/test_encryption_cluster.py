"""Master keys, bucket settings and encrypted objects in a cluster."""

import random
import shutil

import pytest
from harness.store import wait_all_ready, wait_for

pytestmark = pytest.mark.release_only("clients/protection/test_encryption.py covers the feature")

SSE_S3 = {"Rules": [{"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}]}


def key_lines(node):
    return [line for file in (node.home / "state/lakeport/keys").glob("*.keys") for line in file.read_text().splitlines()[1:]]


def test_nodes_share_their_keys_and_objects_survive_a_new_layout(make_cluster):
    first, second, _, last = nodes = make_cluster().start().nodes
    first.s3().create_bucket(Bucket="lake")
    second.s3().put_object(Bucket="lake", Key="plain")
    first.s3().put_bucket_encryption(Bucket="lake", ServerSideEncryptionConfiguration=SSE_S3)
    objects = {str(size): random.Random(size).randbytes(size) for size in (5, 16_385, 100_000, 3 << 20)}
    for node, (key, body) in zip(nodes[1:] + nodes[:1], objects.items(), strict=True):
        assert node.s3().put_object(Bucket="lake", Key=key, Body=body)["ServerSideEncryption"] == "AES256"
    s3, at, parts = first.s3(), {"Bucket": "lake", "Key": "parts"}, [random.Random(1).randbytes(size) for size in (5 << 20, 70_000)]
    upload = at | {"UploadId": s3.create_multipart_upload(**at)["UploadId"]}
    listed = [{"PartNumber": n, "ETag": s3.upload_part(**upload, PartNumber=n, Body=part)["ETag"]} for n, part in enumerate(parts, 1)]
    s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": listed})
    objects["parts"] = b"".join(parts)

    last.terminate()
    shutil.rmtree(last.home / "state/lakeport/keys")
    first.cli("admin", "kms", "rotate", "it")
    last.start()
    wait_for(lambda: sorted(key_lines(last)) == sorted(key_lines(first)), "the node has all keys again", 90)
    assert len(key_lines(last)) == 2

    first.cli("admin", "config", "set", "it", "storage.standard", "3+3")
    wait_for(lambda: first.cli("admin", "cluster", "expand", "it", "--apply", "--force", check=False).returncode == 0, "the layout changes")

    def restriped():
        jobs = [job for job in first.cli_json("admin", "job", "list", "it") if job["work"] == "restripe"]
        return jobs and all(job["state"] == "done" for job in jobs)

    wait_for(restriped, "the objects are in the new layout", 120)
    for key, body in objects.items():
        assert last.s3().get_object(Bucket="lake", Key=key)["Body"].read() == body

    # With every file lost, no node makes a new key, and one copy is enough for all.
    (key_file,) = (first.home / "state/lakeport/keys").glob("*.keys")
    copy = key_file.read_text()
    for node in nodes:
        node.kill()
        shutil.rmtree(node.home / "state/lakeport/keys")
    for node in nodes:
        node.spawn()
    wait_all_ready(nodes)
    wait_for(lambda: all("are missing" in " ".join(node.health()["reasons"]) for node in nodes), "every node reports it")
    assert "kms forget" in second.cli("admin", "kms", "create", "it", "lakeport", check=False).stderr
    assert not any(map(key_lines, nodes))
    key_file.parent.mkdir()
    key_file.write_text(copy)
    wait_for(lambda: not any("master key" in " ".join(node.health()["reasons"]) for node in nodes), "every node has the keys")
    assert last.s3().get_object(Bucket="lake", Key="5")["Body"].read() == objects["5"]
