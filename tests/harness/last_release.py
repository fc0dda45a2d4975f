"""The binaries of earlier releases, which `make last-release` builds. LAKEPORT_OLD_BIN takes the place of the last one."""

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
# For the tests of what those releases lacked or did wrong.
RELEASE_4FED1F5 = built("4fed1f5")
RELEASE_566F0A91 = built("566f0a91")

needs_old = pytest.mark.skipif(not OLD, reason=f"needs the binary of {COMMIT}: run `make last-release`, or set LAKEPORT_OLD_BIN")
needs_4fed1f5 = pytest.mark.skipif(not RELEASE_4FED1F5, reason="needs the binary of 4fed1f5: run `make last-release RELEASE=4fed1f5`")
needs_566f0a91 = pytest.mark.skipif(not RELEASE_566F0A91, reason="needs the binary of 566f0a91: run `make last-release RELEASE=566f0a91`")
