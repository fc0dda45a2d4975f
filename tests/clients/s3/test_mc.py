"""MinIO's command line client."""

import datetime
import json
import os
import random
import subprocess
import uuid

import pytest
import requests
from conftest import ACCESS_KEY, ENDPOINT, SECRET_KEY
from harness.programs import PROGRAMS
from s3_raw import signed

MC = PROGRAMS / "mc"
pytestmark = pytest.mark.needs("mc")
# More than one part of 16 MiB.
LARGE = random.Random(1).randbytes(17 << 20)


class Mc:
    """mc with its own configuration. The alias `x` signs with version 4, and `old` with version 2."""

    def __init__(self, home, endpoint=ENDPOINT):
        self.env = {"HOME": str(home), "PATH": os.environ["PATH"], "MC_CONFIG_DIR": str(home), "MC_UPDATE": "off", "MINIO_UPDATE": "off"}
        self("alias", "set", "x", endpoint, ACCESS_KEY, SECRET_KEY)
        self("alias", "set", "old", endpoint, ACCESS_KEY, SECRET_KEY, "--api", "S3v2")

    def run(self, *args, stdin=b""):
        return subprocess.run([MC, *map(str, args)], env=self.env, input=stdin, capture_output=True, timeout=120)

    def __call__(self, *args, stdin=b""):
        done = self.run(*args, stdin=stdin)
        assert done.returncode == 0, (args, done.stdout[-2000:], done.stderr)
        return done.stdout

    def json(self, *args):
        return [json.loads(line) for line in self("--json", *args).splitlines()]


@pytest.fixture(scope="module")
def mc(tmp_path_factory):
    return Mc(tmp_path_factory.mktemp("mc"))


@pytest.fixture
def deleted(mc, s3, bucket):
    """A versioned bucket in which `a` and `b` were written twice and then deleted."""
    mc("version", "enable", f"x/{bucket}")
    for key in "ab":
        for body in (b"old", key.encode()):
            s3.put_object(Bucket=bucket, Key=key, Body=body)
    mc("rm", "-r", "--force", f"x/{bucket}/")
    return f"x/{bucket}/"


def files(folder):
    return {str(path.relative_to(folder)): path.read_bytes() for path in folder.rglob("*") if path.is_file()}


@pytest.mark.ci
@pytest.mark.parametrize("alias", ["x", "old"])
def test_pipe(mc, bucket, alias):
    for body in (b"hi\n", b""):
        mc("pipe", "--part-size", "16MiB", f"{alias}/{bucket}/a b+ü", stdin=body)
        assert mc("cat", f"{alias}/{bucket}/a b+ü") == body
    assert [entry["key"] for entry in mc.json("ls", f"{alias}/{bucket}")] == ["a b+ü"]
    assert requests.get(mc.json("share", "download", f"{alias}/{bucket}/a b+ü")[0]["share"]).status_code == 200


@pytest.mark.parametrize(("option", "field", "suffix"), [
    ("crc32c", "ChecksumCRC32C", "-2"), ("sha256", "ChecksumSHA256", "-2"), ("crc32-fo", "ChecksumCRC32", "=")])
def test_checksum_in_parts(mc, s3, bucket, tmp_path, option, field, suffix):
    (tmp_path / "large").write_bytes(LARGE)
    mc("cp", "--checksum", option, tmp_path / "large", f"x/{bucket}/large")
    got = s3.get_object(Bucket=bucket, Key="large", ChecksumMode="ENABLED")
    assert got["Body"].read() == LARGE and got[field].endswith(suffix)


@pytest.mark.ci
def test_undo_restores_deleted_objects(mc, deleted):
    listed = [(e["key"], e["versionOrdinal"], e.get("isDeleteMarker", False)) for e in mc.json("ls", "--versions", deleted)]
    assert listed == [(key, n, n == 3) for key in "ab" for n in (3, 2, 1)]
    mc("undo", "-r", "--force", deleted)
    assert [mc("cat", deleted + key) for key in "ab"] == [b"a", b"b"]
    assert len(mc.json("ls", "--versions", deleted)) == 4


def test_rewind_leaves_out_what_was_deleted_then(mc, s3, bucket, deleted, tmp_path):
    s3.put_object(Bucket=bucket, Key="c", Body=b"c")
    later = datetime.datetime.now(datetime.timezone.utc) + datetime.timedelta(minutes=1)
    mc("cp", "-r", "--rewind", later.strftime("%Y-%m-%dT%H:%M:%SZ"), deleted, tmp_path)
    assert files(tmp_path) == {"c": b"c"}


@pytest.mark.ci
def test_find_by_tag_and_metadata(mc, s3, bucket):
    for key in "ab":
        s3.put_object(Bucket=bucket, Key=key, Tagging=f"team={key}", Metadata={"made-by": key}, ContentType=f"text/{key}")
    for option, value in (("--tags", "team=^b$"), ("--metadata", "made-by=^b$"), ("--metadata", "content-type=text/b")):
        assert mc("find", f"x/{bucket}", option, value).decode().split() == [f"x/{bucket}/b"], value


def test_bucket_in_a_region(mc):
    bucket = f"x/mc-{uuid.uuid4().hex[:12]}"
    mc("mb", "--region", "eu-west-1", bucket)
    assert b"Anonymous: Disabled" in mc("stat", bucket)
    signed("PUT", f"{bucket[1:]}/k", b"x", {"Expires": "0", "x-amz-meta-note": "1"})
    assert mc.json("stat", f"{bucket}/k")[0]["metadata"]["X-Amz-Meta-Note"] == "1"
    mc("rb", "--force", bucket)
    assert mc.run("ls", bucket).returncode != 0


def test_mirror(mc, bucket, tmp_path):
    source, back = tmp_path / "source", tmp_path / "back"
    (source / "a").mkdir(parents=True)
    for name in ("one", "a/two", "a/ü x"):
        (source / name).write_text(name)
    mc("mirror", "--preserve", source, f"x/{bucket}/t")
    (source / "one").unlink()
    mc("mirror", "--remove", source, f"x/{bucket}/t")
    mc("mirror", "--preserve", f"x/{bucket}/t", f"x/{bucket}/copy")
    mc("mirror", f"x/{bucket}/copy", back)
    assert files(back) == files(source)


def test_minio_extensions_are_refused(mc, s3, bucket):
    s3.put_object(Bucket=bucket, Key="dir/k", Body=b"x")
    for args in (("version", "enable", f"x/{bucket}", "--excluded-prefixes", "tmp/"), ("rm", "--force", "--purge", f"x/{bucket}/dir/k"),
                 ("cat", "--zip", f"x/{bucket}/dir/k")):
        done = mc.run(*args)
        assert done.returncode != 0 and (b"not supported" in done.stderr or b"501 Not Implemented" in done.stderr), (args, done.stderr)
    assert "Status" not in s3.get_bucket_versioning(Bucket=bucket)
    assert mc("cat", f"x/{bucket}/dir/k") == b"x"
