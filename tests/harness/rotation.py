"""Decides which of the tests marked `long` run, by LAKEPORT_FAULTS: none if it is unset, all with `long`, one group with `rotation`.

The groups hold about BUDGET_S seconds each, and a hash of the commit chooses one. So each CI run has some long tests, and a
commit always has the same.
"""

import hashlib
import os
import shlex
import subprocess
from pathlib import Path

import pytest

MODE = os.environ.get("LAKEPORT_FAULTS", "")
# A test that takes longer, because it waits for the server's timers, is a group of its own.
BUDGET_S = 90
REPORT = pytest.StashKey[list[str]]()


def commit() -> str:
    """Empty in a source tree without git."""
    if named := os.environ.get("LAKEPORT_COMMIT"):
        return named
    try:
        return subprocess.run(["git", "rev-parse", "HEAD"], cwd=Path(__file__).parent, capture_output=True, text=True).stdout.strip()
    except FileNotFoundError:
        return ""


def pack(seconds: dict[str, int]) -> list[list[str]]:
    """Puts each test, the longest first, into the first group that has room."""
    groups: list[list[str]] = []
    for name in sorted(seconds, key=lambda name: (-seconds[name], name)):
        for group in groups:
            if sum(seconds[other] for other in group) + seconds[name] <= BUDGET_S:
                group.append(name)
                break
        else:
            groups.append([name])
    return groups


def choose(commit: str, n_groups: int) -> int:
    """Seven digits count, so that an abbreviated commit chooses the same group."""
    return int.from_bytes(hashlib.sha256(commit[:7].encode()).digest()) % n_groups


def pytest_configure(config: pytest.Config) -> None:
    if MODE not in ("", "long", "rotation"):
        raise pytest.UsageError(f"LAKEPORT_FAULTS is {MODE!r}: set it to long or rotation, or unset it")
    config.addinivalue_line("markers", "long(seconds): runs in `make faults`, and in rotation in `make test`; takes about that long")


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    long = {f"{item.path.name}::{item.name}": (item, mark.args[0]) for item in items if (mark := item.get_closest_marker("long"))}
    if not MODE:
        for item, _ in long.values():
            item.add_marker(pytest.mark.skip(reason="long: runs in rotation, and in `make faults`"), append=False)
    elif MODE == "rotation":
        if not long:
            raise pytest.UsageError("LAKEPORT_FAULTS=rotation found no long test: run it on tests/faults")
        groups, of = pack({name: seconds for name, (_, seconds) in long.items()}), commit()
        index = choose(of, len(groups))
        chosen = [long[name][0] for name in groups[index]]
        config.hook.pytest_deselected(items=[item for item in items if item not in chosen])
        items[:] = [item for item in items if item in chosen]
        config.stash[REPORT] = [
            f"Long tests of commit {of[:7] or '(unknown: set LAKEPORT_COMMIT)'}, group {index + 1} of {len(groups)}:",
            *(f"  {name} (about {long[name][1]} s)" for name in groups[index]),
            f"Repeat them with: make faults FAULTS={shlex.quote(' '.join(groups[index]))}",
        ]


def pytest_report_collectionfinish(config: pytest.Config) -> list[str]:
    return config.stash.get(REPORT, [])
