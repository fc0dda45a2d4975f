"""Deletes the drives of a passed test's servers. pytest would keep them all, which can fill the disk in one run."""

import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from harness.store import CREATED


def removing_drives(session: pytest.Session) -> Iterator[None]:
    n_before, n_failed = len(CREATED), session.testsfailed
    yield
    stores, CREATED[n_before:] = CREATED[n_before:], []
    for store in stores if session.testsfailed == n_failed else ():
        if store.process and store.process.poll() is not None:
            for drive in store.drives:
                if Path(drive).is_relative_to(store.home):
                    shutil.rmtree(drive, ignore_errors=True)


@pytest.fixture(autouse=True)
def drives_of_test(request: pytest.FixtureRequest) -> Iterator[None]:
    yield from removing_drives(request.session)


@pytest.fixture(autouse=True, scope="module")
def drives_of_module(request: pytest.FixtureRequest) -> Iterator[None]:
    yield from removing_drives(request.session)
