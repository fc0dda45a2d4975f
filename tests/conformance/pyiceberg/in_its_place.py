"""A plugin for pytest: Lakeport's catalog, and Spark in this process, in the place of the servers that PyIceberg's tests name
by their addresses.

Only where clients go is changed, and what they are told of the catalog; neither the clients nor the tests are. Tests that need
other catalogs are left out, and without Spark those that need it.
"""

import os
import runpy
from pathlib import Path
from unittest import mock

import pyiceberg.catalog
import pytest
from pyiceberg.catalog.rest import RestCatalog
from pytest_lazy_fixtures.lazy_fixture import LazyFixtureWrapper

OURS = os.environ["PYICEBERG_TEST_CATALOG"]
THEIRS = "http://localhost:8181"
# A file with the properties of Spark.
SPARK = os.environ.get("LAKEPORT_SPARK")
# Fixtures of what isn't here; the rest of the catalogs that PyIceberg knows have nothing to do with us.
ELSEWHERE = {"hive_catalog", "memory_catalog", "session_catalog_hive", "sqlite_catalog_file", "sqlite_catalog_memory"}
ELSEWHERE |= set() if SPARK else {"spark"}


def ours():
    return pyiceberg.catalog._ENV_CONFIG.get_catalog_config(OURS)


make = RestCatalog.__init__


def make_here(self, name, **properties):
    if properties.get("uri") == THEIRS:
        properties = {name: value for name, value in properties.items() if not name.startswith("s3.")} | ours()
    make(self, name, **properties)


RestCatalog.__init__ = make_here


def spark_here(builder, _address):
    lines = (line.split(" ", 1) for line in Path(SPARK).read_text().splitlines() if line and not line.startswith("#"))
    for name, value in lines:
        builder = builder.config(name, value)
    return builder


if SPARK:
    from pyspark.sql import SparkSession

    SparkSession.Builder.remote = spark_here


@pytest.fixture(autouse=True, scope="session")
def taken_for_granted(_isolate_pyiceberg_config):
    """What the catalog can do, which the environment can't say because of its underscores; and the tables that Spark makes
    before the tests, in the two warehouses `rest` and `hive`."""
    ours()["supports_slash_in_identifier"] = "true"
    if SPARK:
        warehouse = lambda name, **_: RestCatalog(name, **ours() | {"warehouse": name})
        with mock.patch("pyiceberg.catalog.load_catalog", warehouse):
            runpy.run_path("dev/provision.py")


def needed(item):
    """The fixtures of a test, also those that stand in its parameters."""
    parameters = item.callspec.params.values() if hasattr(item, "callspec") else ()
    return set(item.fixturenames) | {value.fixture_name for value in parameters if isinstance(value, LazyFixtureWrapper)}


def pytest_collection_modifyitems(config, items):
    # With the catalog of the environment, each test of all catalogs would be run twice.
    is_twice = lambda item: "rest_catalog" in needed(item) and "test_catalog" in item.fixturenames
    left_out = [item for item in items if needed(item) & ELSEWHERE or is_twice(item)]
    config.hook.pytest_deselected(items=left_out)
    items[:] = [item for item in items if item not in left_out]
