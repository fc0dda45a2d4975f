"""What the test suites share: servers, clusters, fixtures of tables, and independent readers."""

import os
from pathlib import Path

# The scripts that tests start as child processes import this package too.
_TESTS = str(Path(__file__).resolve().parents[1])
if _TESTS not in (_paths := [path for path in os.environ.get("PYTHONPATH", "").split(os.pathsep) if path]):
    os.environ["PYTHONPATH"] = os.pathsep.join([_TESTS, *_paths])
