"""Prints Cargo's --package options for the crates changed since a commit, and those that depend on them."""

import json
import subprocess
import sys
from pathlib import Path

WORKSPACE_FILES = {"Cargo.toml", "Cargo.lock", ".cargo/fast.toml"}


def output(*command: str) -> str:
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout


def affected(base: str) -> set[str]:
    changed = output("git", "diff", "--name-only", "--no-renames", base).splitlines()
    changed += output("git", "ls-files", "--others", "--exclude-standard").splitlines()
    packages = json.loads(output("cargo", "metadata", "--no-deps", "--format-version", "1"))["packages"]
    if WORKSPACE_FILES.intersection(changed):
        return {package["name"] for package in packages}
    folders = {folder for path in changed for folder in Path(path).resolve().parents}
    names = {package["name"] for package in packages if Path(package["manifest_path"]).resolve().parent in folders}
    while True:
        dependents = {package["name"] for package in packages if any(used["name"] in names for used in package["dependencies"])}
        if dependents <= names:
            return names
        names |= dependents


if __name__ == "__main__":
    print(*(f"--package {name}" for name in sorted(affected(sys.argv[1]))))
