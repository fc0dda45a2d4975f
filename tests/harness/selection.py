"""Selects tests by their markers.

A test marked `long` runs only with LAKEPORT_FAULTS=long. With `--ci`, only the tests marked `ci` run, and each module needs
one, so that no feature is left out of `make test` by accident.
"""

import os

import pytest

MODE = os.environ.get("LAKEPORT_FAULTS", "")
LONG = MODE == "long"
# For tests that wait for garbage collection or for moves. Their long form waits for the real timers.
SPEEDUP = 1 if LONG else 10
FAST_TIMERS = {"LAKEPORT_TIMER_SPEEDUP": str(SPEEDUP)}


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--ci", action="store_true", help="run only the tests marked `ci`, as `make test` does")


def pytest_configure(config: pytest.Config) -> None:
    if MODE and not LONG:
        raise pytest.UsageError(f"LAKEPORT_FAULTS is {MODE!r}: set it to long, or unset it")


def runs_in_ci(item: pytest.Item) -> bool:
    return item.get_closest_marker("ci") is not None and not any(map(item.get_closest_marker, ("long", "release_only")))


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    if config.getoption("--ci"):
        covered = {item.path for item in items if runs_in_ci(item) or item.get_closest_marker("release_only")}
        if missing := sorted({item.path.name for item in items if item.path not in covered}):
            raise pytest.UsageError(f"{', '.join(missing)}: mark a test with `ci`, or the module with `release_only(REASON)`")
        config.hook.pytest_deselected(items=[item for item in items if not runs_in_ci(item)])
        items[:] = filter(runs_in_ci, items)
    for item in items:
        if item.get_closest_marker("long") and not LONG:
            item.add_marker(pytest.mark.skip(reason="long: runs in `make faults`"), append=False)
