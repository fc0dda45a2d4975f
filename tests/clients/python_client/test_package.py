"""The Python client installs into an empty environment, with the latest releases of its dependencies."""

import shutil
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest
from conftest import ACCESS_KEY, BINARY, ENDPOINT, SECRET_KEY

ROOT = Path(__file__).parents[3]
SOURCE = ROOT / "clients/python"
PROGRAM = f"""
import lakeport
from lakeport.models import RecipientSpec

lake = lakeport.Client("{ENDPOINT}", "{ACCESS_KEY}", "{SECRET_KEY}")
print(lake.recipients.put.dry_run(RecipientSpec(name="installed")).differences[0].name)
"""
# A type checker accepts all but the lines that say what it finds.
TYPED = """
from typing import assert_type

from lakeport import Client, models

lake = Client("http://localhost:9000", "key", "secret")
assert_type(lake.recipients.put(models.RecipientSpec(name="acme", allowed_addresses=[])).recipient.shares, list[str])
assert_type(lake.tokens.rotate.dry_run("acme", overlap="1d"), models.Plan)
lake.tokens.rotate.dry_run("acme", overlap=1)  # type: ignore[arg-type]
lake.shares.remove("sales", dry_run=True)  # type: ignore[call-arg]
models.TableOptions(row_fliter="id = 1")  # type: ignore[call-arg]
"""


def run(*command, **options):
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True, **options).stdout


def wheel(folder):
    run(sys.executable, "-m", "pip", "wheel", "--quiet", "--no-deps", "--wheel-dir", folder, SOURCE)
    (built,) = folder.glob("lakeport-*-py3-none-any.whl")
    return str(built)


def git_url(folder):
    """A repository with the checkout's present files, committed or not."""
    shutil.copytree(SOURCE, folder / "clients/python", ignore=shutil.ignore_patterns("__pycache__"))
    for command in ["init", "--quiet"], ["add", "."], ["commit", "--quiet", "--message", "client"]:
        run("git", "-c", "user.name=test", "-c", "user.email=test@example.com", *command, cwd=folder)
    return f"git+file://{folder}#subdirectory=clients/python"


@pytest.mark.ci
def test_the_client_has_the_servers_version():
    assert run(BINARY, "--version").split()[1] == tomllib.loads((SOURCE / "pyproject.toml").read_text())["project"]["version"]


@pytest.mark.parametrize("python", ["python3.14", "python3.15"])
@pytest.mark.parametrize("package", [wheel, git_url])
def test_it_installs_and_runs_with_its_types(package, python, tmp_path):
    # Runs it outside the checkout, whose .python-version hides other versions from a version manager's shim.
    if not shutil.which(python) or subprocess.run([python, "--version"], cwd=tmp_path, capture_output=True).returncode:
        pytest.skip(f"needs {python}")
    run(python, "-m", "venv", "venv", cwd=tmp_path)
    installed = tmp_path / "venv/bin/python"
    mypy = next(line for line in (ROOT / "deploy/lint-python.txt").read_text().split() if line.startswith("mypy=="))
    run(installed, "-m", "pip", "install", "--quiet", "--no-compile", package(tmp_path / "source"), mypy)
    assert run(installed, "-I", "-W", "error", "-c", PROGRAM, cwd=tmp_path) == "installed\n"
    (tmp_path / "typed.py").write_text(TYPED)
    checked = subprocess.run([installed, "-I", "-m", "mypy", "--strict", "typed.py"], cwd=tmp_path, capture_output=True, text=True)
    assert checked.returncode == 0, checked.stdout
