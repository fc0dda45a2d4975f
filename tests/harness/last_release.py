"""The binary of the last release, which `make last-release` builds. LAKEPORT_OLD_BIN takes its place."""

import os
from pathlib import Path

import pytest

from harness.store import BINARY

COMMIT = (Path(__file__).parents[1] / "compat/last-release").read_text().strip()


def built(commit: str) -> str | None:
    if commit == COMMIT and (given := os.environ.get("LAKEPORT_OLD_BIN")):
        return given
    binary = Path.home() / ".cache/lakeport-releases" / commit / "lakeport"
    return str(binary) if binary.exists() else None


OLD = built(COMMIT)
# For the tests that always run.
OLD_OR_PRESENT = OLD or BINARY

needs_old = pytest.mark.skipif(not OLD, reason=f"needs the binary of {COMMIT}: run `make last-release`, or set LAKEPORT_OLD_BIN")
