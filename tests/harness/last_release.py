"""The binary that upgrade tests start from: LAKEPORT_OLD_BIN, or else what `make last-release` builds."""

import os
from pathlib import Path

import pytest

from harness.store import BINARY

COMMIT = (Path(__file__).parents[1] / "compat/last-release").read_text().strip()
BUILT = Path.home() / ".cache/lakeport-releases" / COMMIT / "lakeport"
OLD = os.environ.get("LAKEPORT_OLD_BIN") or (str(BUILT) if BUILT.exists() else None)
# For the tests that always run.
OLD_OR_PRESENT = OLD or BINARY

needs_old = pytest.mark.skipif(not OLD, reason=f"needs the binary of {COMMIT}: run `make last-release`, or set LAKEPORT_OLD_BIN")
