"""What the fault tests share. `LAKEPORT_FAULTS=long` runs the long tests, every pair of drives and more rounds."""

import os

import pytest

from harness import programs
from harness import scratch
from harness.cluster import Cluster
from harness.store import Store

# A read from the cache would hide what happened to the drives.
os.environ.setdefault("LAKEPORT_BLOCK_CACHE", "off")


def pytest_configure(config):
    config.pluginmanager.register(programs)
    config.pluginmanager.register(scratch)


@pytest.fixture
def make_store(tmp_path):
    made = []

    def make(**options):
        home = tmp_path / f"s{len(made)}"
        home.mkdir()
        made.append(Store(home, **options))
        return made[-1]

    yield make
    for store in made:
        store.close()


@pytest.fixture
def make_cluster(tmp_path):
    made = []

    def make(**options):
        home = tmp_path / f"c{len(made)}"
        home.mkdir()
        made.append(Cluster(home, **options))
        return made[-1]

    yield make
    for cluster in made:
        cluster.close()
