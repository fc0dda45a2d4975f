"""The foreign programs that `make clients` installs. A test that lacks one is skipped, or fails with CI=true."""

import os
from pathlib import Path
from typing import NoReturn

import pytest

CLIENTS = Path(os.environ.get("LAKEPORT_CLIENTS", "~/.cache/lakeport-clients")).expanduser()
PROGRAMS = CLIENTS / "bin"


def missing(what: str) -> NoReturn:
    """Ends a test that needs `what`."""
    reason = f"needs {what}: run `make clients`"
    if os.environ.get("CI") == "true":
        pytest.fail(f"{reason}. With CI=true this is no reason to skip", pytrace=False)
    raise pytest.skip.Exception(reason)


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    for mark in item.iter_markers("needs"):
        for name in mark.args:
            if not (PROGRAMS / name).exists():
                missing(name)
