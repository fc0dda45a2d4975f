"""A new script of the console is checked, and the excluded ones that it imports are not."""

import shutil
import subprocess
from pathlib import Path

import pytest

HERE = Path(__file__).parent
SCRIPT = """import { plural } from "../format.js";

/** @param {number} n */
export function label(n) {
  return n === 0 ? "none" : plural(n, "table");
}
"""


@pytest.mark.parametrize(("script", "complaint"), [
    (SCRIPT, None),
    (SCRIPT.replace("===", "=="), "noDoubleEquals"),
    (SCRIPT.replace("/** @param {number} n */", ""), "implicitly has an 'any' type"),
], ids=["clean", "lint", "types"])
def test_a_new_script(tmp_path, script, complaint):
    assets = shutil.copytree(HERE.parents[1] / "crates/apis/console/assets", tmp_path / "assets")
    (assets / "pages/new.js").write_text(script)
    done = subprocess.run([HERE / "run.sh", assets], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    assert bool(done.returncode) == bool(complaint), done.stdout
    assert not complaint or complaint in done.stdout
