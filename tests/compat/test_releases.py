"""The binary opens the store that each release wrote, and still has each release's interface."""

import subprocess
from datetime import UTC, datetime
from pathlib import Path

import pytest
from compat import governed, release
from harness.store import BINARY, Store, wait_for


@pytest.fixture(scope="module", params=sorted(release.RELEASES.iterdir()), ids=lambda folder: folder.name)
def recorded(request):
    return request.param


@pytest.fixture(scope="module")
def store(recorded, tmp_path_factory):
    home = tmp_path_factory.mktemp("store")
    subprocess.run(["tar", "--extract", "--no-same-owner", "--file", recorded / "store.tar.xz", "--directory", home], check=True)
    store = Store(home, env={"LAKEPORT_HOLD_FEATURE_LEVEL": (recorded / "feature-level").read_text().strip()})
    try:
        yield store.start()
    finally:
        store.close()


def test_everything_stored_reads_the_same(store, recorded):
    """While the store is held at the release's feature level, and after it has risen to this binary's."""
    expected = (recorded / "contents.txt").read_text().splitlines()
    assert list(release.contents(store)) == expected

    def cluster():
        return store.cli_json("admin", "cluster", "info", "it")[0]

    assert cluster()["featureLevel"] == int(store.env.pop("LAKEPORT_HOLD_FEATURE_LEVEL"))
    store.cli("admin", "config", "reset", "it", "feature_level.hold")
    wait_for(lambda: cluster()["featureLevel"] == cluster()["nodes"][0]["featureLevel"], "the store is at this binary's feature level")
    store.restart()
    assert list(release.contents(store)) == expected


def test_the_audit_log_goes_on(store):
    if not (known := release.governed_part(store)):
        pytest.skip("this release had no audit log")
    days = (datetime.now(UTC) - datetime.fromisoformat(known["time"])).days
    if days < 0:
        pytest.skip("the clock is behind the table's last commit, so the catalog refuses new snapshots")
    store.cli("admin", "user", "create", "it", "later")
    records = {record["id"]: record for record in governed.audit_records(store)}
    wait_for(lambda: records.keys() <= {row["id"] for row in governed.audit_rows(store)}, "the table has the new records")
    rows = governed.audit_rows(store)
    assert len({row["id"] for row in rows}) == len(rows) and any((row["path"] or "").endswith("/users/later") for row in rows)
    # The table keeps its rows for ever; the node does not.
    if days < governed.AUDIT_DAYS - 1:
        for row in (row for row in rows if row["id"] in known["audit"]):
            assert all(records[row["id"]].get(field) == row[field] for field in ("event", "action", "outcome", "principal", "path"))


def test_the_interface_is_still_there(store, recorded):
    present, binary = set(release.interface(store)), Path(BINARY).read_bytes()

    def holds(fact):
        kind, _, rest = fact.partition(" ")
        if kind == "metric":
            return rest.encode() in binary
        # The old name of a renamed command or flag is accepted, though the help does not list it.
        if kind in ("command", "flag"):
            error = release.run_help(*rest.split()).stderr
            return "unrecognized subcommand" not in error and "unexpected argument" not in error
        return False

    assert [fact for fact in (recorded / "interface.txt").read_text().splitlines() if fact not in present and not holds(fact)] == []
