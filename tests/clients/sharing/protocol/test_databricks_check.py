"""The notebook for Databricks passes on open Spark, against `lakeport demo`."""

import json
import os
import subprocess
from pathlib import Path

import pytest
from harness.store import BINARY, ROOT, free_port, wait_for

from sharing.protocol import test_end_to_end

pytestmark = pytest.mark.release_only("needs Spark's sharing connector")
spark = test_end_to_end.spark
NOTEBOOK = Path(__file__).parents[4] / "deploy/notebooks/databricks/check.ipynb"


def test_every_check_passes(spark, tmp_path):
    text, _settings, *code = ("".join(cell["source"]) for cell in json.loads(NOTEBOOK.read_text())["cells"])
    address, profile = f"127.0.0.1:{free_port()}", tmp_path / "demo.share"
    steps = f'lakeport() {{ "{BINARY}" "$@"; }}; lakeport alias set demo http://{address} {ROOT} {ROOT}' + text.split("```")[1][2:]
    names = {"PROFILE": tmp_path / "check.share", "CATALOG": "", "WORK": tmp_path / "work"}
    with subprocess.Popen([BINARY, "demo", "--address", address, "--profile", profile]) as demo:
        try:
            wait_for(profile.exists, "the demo is ready", 180)
            subprocess.run(["bash", "-ec", steps], cwd=tmp_path, env=os.environ | {"XDG_CONFIG_HOME": str(tmp_path)}, check=True)
            exec("\n".join(code), names)
        finally:
            demo.terminate()
    assert [result for _, result, _ in names["results"]] == ["passed"] * 8, names["results"]
