"""Runs PyIceberg's own integration tests against the release binary, and compares with `expected.txt`.

None of them is part of this repository: they come with the source package of the version that is installed, which pip
fetches once. A server is started over a temporary folder. With --spark also those are run in which Spark reads what PyIceberg
has written, or the other way round; that takes an environment with PySpark. Exit code 1: a test fails that `expected.txt`
doesn't name with a reason (`NAME: REASON`), one passes that it names, or fewer than before were run.
"""

import argparse
import os
import shutil
import subprocess
import sys
import tarfile
import tempfile
import time
import xml.etree.ElementTree as ET
from importlib.metadata import version
from pathlib import Path

HERE = Path(__file__).parent
EXPECTED = HERE / "expected.txt"
# Files below tests/integration, and how many tests they have at least: fewer, and something was left out.
SUITES = ["test_catalog.py", "test_partition_evolution.py", "test_rest_catalog.py", "test_rest_schema.py",
          "test_snapshot_operations.py", "test_sort_order_update.py", "test_statistics_operations.py"]
LEAST = 467
WITH_SPARK = ["test_add_files.py", "test_delete_count.py", "test_deletes.py", "test_inspect_table.py", "test_partitioning_key.py",
              "test_reads.py", "test_rest_manifest.py", "test_writes"]
LEAST_WITH_SPARK = 600
# Wants another setting of the server, with which others would fail.
SEPARATED = "test_catalog::test_rest_custom_namespace_separator"
TEST_TIMEOUT_S = 300


def source_package():
    """The package with the tests, of the version that is installed; it stays beside the installed ones."""
    name = f"pyiceberg-{version('pyiceberg')}"
    folder = Path(sys.prefix, "source-packages")
    package = folder / f"{name}.tar.gz"
    if not package.exists():
        print(f"fetching the tests of {name}", flush=True)
        subprocess.run([sys.executable, "-m", "pip", "download", "--quiet", "--no-deps", "--no-binary", "pyiceberg",
                        "--dest", folder, name.replace("-", "==")], check=True)
    return package


def unpack(package, home):
    """Only the tests and what prepares them: the package itself would come before the installed one."""
    wanted = ["dev", "pyproject.toml", "tests"]
    with tarfile.open(package) as archive:
        # File by file: Debian 12's Python has no extraction filters.
        for member in archive:
            target = (home / member.name).resolve()
            if member.isfile() and member.name.partition("/")[2].partition("/")[0] in wanted and target.is_relative_to(home.resolve()):
                target.parent.mkdir(parents=True, exist_ok=True)
                target.write_bytes(archive.extractfile(member).read())
    return home / package.name.removesuffix(".tar.gz")


def start(binary, home):
    os.environ["LAKEPORT_BIN"] = binary
    from harness.store import Store

    return Store(home).start()


def prepare(store):
    """Makes the table that tests without Spark take for granted, and says how clients reach the catalog."""
    import pyarrow
    import requests
    from pyiceberg.catalog import load_catalog

    store.cli("table", "warehouse", "create", "it/rest")
    uri = f"{store.endpoint}/_iceberg"
    # One for all: each test makes clients of its own, more in a second than may ask for tokens from one address.
    form = {"grant_type": "client_credentials", "client_id": store.user, "client_secret": store.password}
    token = requests.post(f"{uri}/v1/oauth/tokens", data=form, timeout=30).json()["access_token"]
    properties = {"type": "rest", "uri": uri, "warehouse": "rest", "token": token}
    catalog = load_catalog("prepared", **properties)
    catalog.create_namespace("default")
    number = lambda n: pyarrow.table({"number": pyarrow.array([n], pyarrow.int32())})
    table = catalog.create_table("default.test_table_snapshot_operations", number(0).schema)
    for n in range(5):
        table.append(number(n))
    return {f"PYICEBERG_CATALOG__LAKEPORT__{name.upper()}": value for name, value in properties.items()}


def prepare_spark(store, home):
    """What Spark is told of two warehouses, which have the names that the tests call their catalogs by. Some tests write files
    in a third bucket and add them to tables, for which credentials of one table would not do."""
    store.cli("table", "warehouse", "create", "it/hive")
    store.s3().create_bucket(Bucket="warehouse")
    lines = [store.cli("table", "config", f"it/{name}", "--spark").stdout for name in ("rest", "hive")]
    lines += ["spark.sql.defaultCatalog rest", "spark.sql.catalog.rest.cache-enabled false", "spark.ui.enabled false",
              "spark.sql.shuffle.partitions 2", "spark.driver.memory 2g", "spark.sql.session.timeZone UTC",
              # As a server of Spark's own hands rows to pandas.
              "spark.sql.execution.arrow.pyspark.enabled true", "spark.sql.execution.pandas.structHandlingMode dict"]
    for catalog in ("spark.sql.catalog.rest", "spark.sql.catalog.hive"):
        lines += [f"{catalog}.header.X-Iceberg-Access-Delegation client-managed", f"{catalog}.s3.access-key-id {store.user}",
                  f"{catalog}.s3.secret-access-key {store.password}"]
    settings = home / "spark.conf"
    settings.write_text("\n".join(lines))
    own = {"S3__ENDPOINT": store.endpoint, "S3__ACCESS_KEY_ID": store.user, "S3__SECRET_ACCESS_KEY": store.password,
           "S3__REGION": "us-east-1", "HEADER__X_ICEBERG_ACCESS_DELEGATION": "client-managed"}
    return {"LAKEPORT_SPARK": str(settings)} | {f"PYICEBERG_CATALOG__LAKEPORT__{name}": value for name, value in own.items()}


def run(tests, home, suites, only, env):
    """Name of each test that was run, and whether it passed."""
    report = home / "report.xml"
    command = [sys.executable, "-m", "pytest", *(f"tests/integration/{suite}" for suite in suites), "-m", "integration",
               "-q", "-p", "in_its_place", "-p", "no:cacheprovider", f"--timeout={TEST_TIMEOUT_S}", "--tb=short", "-rN",
               f"--junit-xml={report}", *(["-k", only] if only else [])]
    # The connection between Python and a Spark in the same process closes when it likes, and Spark has its age.
    quiet = ["ignore::ResourceWarning", "ignore::pytest.PytestUnraisableExceptionWarning", "ignore::DeprecationWarning"]
    command += [f"-W={warning}" for warning in quiet]
    env = {name: value for name, value in os.environ.items() if not name.startswith(("AWS_", "PYICEBERG_"))} | env
    env |= {"PYICEBERG_TEST_CATALOG": "lakeport", "PYTHONPATH": str(HERE), "PYTHONDONTWRITEBYTECODE": "1"}
    with open(home / "pytest.log", "wb") as log:
        status = subprocess.run(command, cwd=tests, env=env, stdin=subprocess.DEVNULL, stdout=log, stderr=log).returncode
    if status not in (0, 1):  # 0: all passed, 1: some failed
        sys.exit(f"pytest ended with {status}:\n{(home / 'pytest.log').read_text()[-3000:]}")
    results = {}
    for case in ET.parse(report).getroot().iter("testcase"):
        kinds = {child.tag for child in case}
        if "skipped" in kinds:
            continue
        name = f"{case.get('classname').removeprefix('tests.integration.')}::{case.get('name')}"
        # An error of the teardown comes as a second case of the same name.
        results[name] = results.get(name, True) and not kinds & {"failure", "error"}
    return results


def compare(results):
    """What is not as `expected.txt` says."""
    lines = [line for line in EXPECTED.read_text().splitlines() if line and not line.startswith("#")]
    reasons = dict(line.split(": ", 1) for line in lines)
    faults = [f"fails: {name}" for name, passed in results.items() if not passed and name not in reasons]
    return faults + [f"passes, and is listed as a failure: {name}" for name in reasons if results.get(name)]


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--binary", help="the release binary")
    parser.add_argument("--fetch", action="store_true", help="fetch the tests, and do nothing else")
    parser.add_argument("--spark", action="store_true", help="run those that need Spark")
    parser.add_argument("--suites", nargs="+", help="files below tests/integration")
    parser.add_argument("--only", help="tests whose name matches (pytest -k)")
    args = parser.parse_args()
    package = source_package()
    if args.fetch:
        return
    home = Path(tempfile.mkdtemp(prefix="lakeport-pyiceberg-"))
    store = start(args.binary, home)
    suites, least = (WITH_SPARK, LEAST_WITH_SPARK) if args.spark else (SUITES, LEAST)
    try:
        env = prepare(store) | (prepare_spark(store, home) if args.spark else {})
        began, tests = time.monotonic(), unpack(package, home)
        results = run(tests, home, args.suites or suites, args.only, env)
        if SEPARATED in results:
            store.cli("admin", "config", "set", "it", "iceberg.namespace_separator", "%2E")
            results |= run(tests, home, suites, SEPARATED.split("::")[1], env)
    finally:
        store.close()
    print(f"{package.name}: {sum(results.values())} of {len(results)} tests pass, {time.monotonic() - began:.0f} s", flush=True)
    faults = compare(results)
    if len(results) < least and not (args.suites or args.only):
        faults.append(f"there were at least {least}")
    if faults:
        sys.exit("\n".join([*faults, f"logs: {home}"]))
    shutil.rmtree(home, ignore_errors=True)


if __name__ == "__main__":
    main()
