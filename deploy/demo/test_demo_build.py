"""`make demo` chooses its binary, and installs the tested versions of its packages."""

import os
import shutil
import subprocess
from pathlib import Path

import pytest

HERE = Path(__file__).parent


def test_its_packages_are_the_tested_ones():
    pinned = {line for line in (HERE / "requirements.txt").read_text().splitlines() if not line.startswith("#")}
    assert pinned and pinned <= set((HERE.parents[1] / "tests/requirements.txt").read_text().split())


@pytest.mark.parametrize(("change", "profile"), [
    ("true", "release"),
    ("touch -d tomorrow crates/lib.rs", "demo"),
    ("touch -d tomorrow Cargo.lock", "demo"),
    ("rm target/release/lakeport", "demo"),
    ("rm target/release/lakeport.stamp", "demo"),
])
def test_only_a_current_release_binary_saves_the_build(tmp_path, change, profile):
    sources = "crates/lib.rs Cargo.toml Cargo.lock docs/operations/metrics.md"
    programs = "deploy/venv.sh bin/cargo bin/python target/demo/lakeport target/release/lakeport"
    for name in f"{sources} {programs} target/release/lakeport.stamp".split():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(f'#!/bin/sh\necho {name} "$@"\n')
        (tmp_path / name).chmod(0o755)
    shutil.copytree(HERE, tmp_path / "deploy/demo")
    env = {"PATH": f"{tmp_path}/bin:{os.environ['PATH']}", "CARGO_TARGET_DIR": "target", "DEMO_VENV": ".", "ROCKSDB_LIB_DIR": "lib"}
    printed = subprocess.check_output(f"{change} && deploy/demo/run.sh", shell=True, cwd=tmp_path, env=os.environ | env, text=True)
    assert printed.endswith(f"demo.py --binary target/{profile}/lakeport\n")
    assert ("cargo build" in printed) == (profile == "demo")
