"""The portal's code for Spark, run as it is shown. `make spark-portal` and `make spark4-portal` run it."""

import os
import subprocess
from pathlib import Path

import pyarrow as pa
import pytest
from harness.rule_owner import TABLES, Owner

from console.test_portal_recipients import open_portal

pytestmark = pytest.mark.release_only("needs Spark's sharing connector")

# The browser's environment has no PySpark, so the code runs in Spark's.
PYTHON = os.environ.get("PYSPARK_PYTHON")
JARS = os.environ.get("LAKEPORT_SPARK_JARS")


@pytest.mark.skipif(not PYTHON, reason="needs PySpark: make spark-portal")
def test_the_code_for_spark_reads_the_table(own_store, tab):
    script = "from harness.spark_packages import *; print('4.1' if is_spark4() else '3.5', connector())"
    version, package = subprocess.check_output([PYTHON, "-c", script], text=True).split()
    store = own_store(n_drives=1)
    owner = Owner(store, pa.table({"id": [1, 2], "word": ["shared", "withheld"]})).share("--row-filter", "id = 1")
    reader = owner.recipient()
    portal = open_portal(tab, store, reader.profile)
    program = ""
    for table in TABLES:
        portal.follow(f"s.{table}")
        portal.choose("Client", f"Spark {version}")
        command, code = portal.top().locator("pre").all_inner_texts()
        program += f"{code}\n"
        portal.follow("All tables")

    assert f"--packages {package} " in command
    if JARS:
        command = command.replace(f"--packages {package}", '--jars "$LAKEPORT_SPARK_JARS"')
    # With -i, the shell reads a pipe as it reads a terminal.
    path = f"{Path(PYTHON).parent}:{os.environ['PATH']}"
    env = os.environ | {"PATH": path, "PYSPARK_DRIVER_PYTHON_OPTS": "-i", "SPARK_LOCAL_IP": "127.0.0.1"}
    done = subprocess.run(["sh", "-c", command], input=program, cwd=store.home, env=env, capture_output=True, text=True, check=True)
    assert done.stdout.count("|  1|shared|") == len(TABLES) and "withheld" not in done.stdout, done.stdout + done.stderr
