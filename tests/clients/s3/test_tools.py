"""awscli and rclone."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from conftest import ACCESS_KEY, ENDPOINT, SECRET_KEY

# The clients see the store under test and nothing of the machine's own cloud settings.
ENV = {k: v for k, v in os.environ.items() if not k.startswith(("AWS_", "RCLONE_"))} | {
    "AWS_ACCESS_KEY_ID": ACCESS_KEY, "AWS_SECRET_ACCESS_KEY": SECRET_KEY, "AWS_DEFAULT_REGION": "us-east-1",
    "AWS_ENDPOINT_URL": ENDPOINT, "AWS_CONFIG_FILE": "/dev/null",
    "RCLONE_CONFIG_LP_TYPE": "s3", "RCLONE_CONFIG_LP_PROVIDER": "Other", "RCLONE_CONFIG_LP_ENDPOINT": ENDPOINT,
    "RCLONE_CONFIG_LP_ACCESS_KEY_ID": ACCESS_KEY, "RCLONE_CONFIG_LP_SECRET_ACCESS_KEY": SECRET_KEY,
}


def run(*command):
    done = subprocess.run(command, env=ENV, capture_output=True, text=True, timeout=300)
    assert done.returncode == 0, f"{command}\n{done.stdout}\n{done.stderr}"
    return done.stdout


@pytest.fixture
def tree(tmp_path):
    root = tmp_path / "tree"
    (root / "a/b").mkdir(parents=True)
    (root / "one.bin").write_bytes(os.urandom(9_000_001))
    (root / "a/two.txt").write_text("two")
    (root / "a/b/ü x.txt").write_text("three")
    return root


def same(left: Path, right: Path):
    names = sorted(p.relative_to(left) for p in left.rglob("*") if p.is_file())
    assert names == sorted(p.relative_to(right) for p in right.rglob("*") if p.is_file())
    assert all((left / n).read_bytes() == (right / n).read_bytes() for n in names)


@pytest.mark.ci
def test_awscli(bucket, tree, tmp_path):
    aws = str(Path(sys.executable).parent / "aws")
    run(aws, "s3", "sync", str(tree), f"s3://{bucket}/t")
    assert "one.bin" in run(aws, "s3", "ls", "--recursive", f"s3://{bucket}/")
    run(aws, "s3", "cp", f"s3://{bucket}/t/one.bin", f"s3://{bucket}/copy.bin")
    run(aws, "s3", "sync", f"s3://{bucket}/t", str(tmp_path / "back"))
    same(tree, tmp_path / "back")
    run(aws, "s3", "rm", "--recursive", f"s3://{bucket}/")


def test_rclone(bucket, tree, tmp_path):
    rclone = shutil.which("rclone")
    assert rclone, "rclone is installed by `make setup`"
    run(rclone, "copy", str(tree), f"lp:{bucket}/t")
    run(rclone, "check", "--download", str(tree), f"lp:{bucket}/t")
    run(rclone, "copy", f"lp:{bucket}/t", str(tmp_path / "back"))
    same(tree, tmp_path / "back")
    run(rclone, "moveto", f"lp:{bucket}/t/one.bin", f"lp:{bucket}/moved.bin")
    assert "moved.bin" in run(rclone, "lsf", f"lp:{bucket}")
    run(rclone, "purge", f"lp:{bucket}/t")
