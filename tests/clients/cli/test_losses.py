"""Commands say what is lost, and not only what is gained."""

import pytest

pytestmark = pytest.mark.ci


def test_settings_and_edits_say_what_they_take_away(own_store):
    store = own_store(n_drives=1)
    shorten = ["admin", "config", "set", "it", "audit.retention", "6m"]
    warning = "from 90 days to 6 minutes: audit records beyond that are deleted"
    assert warning in store.cli(*shorten, "--dry-run").stdout
    done = store.cli(*shorten, "--yes")
    assert done.stdout == "audit.retention is now 6 minutes. It was 90 days.\n"
    assert store.cli("admin", "config", "reset", "it", "audit.retention").stderr == ""

    store.cli("admin", "config", "set", "it", "rebuild.after", "2h")
    assert store.cli("admin", "config", "reset", "it", "rebuild.after").stdout == "rebuild.after is reset to 30 minutes. It was 2 hours.\n"
    assert store.cli_json("admin", "rebuild", "status", "it")[0]["afterSeconds"] == 1800

    store.cli("recipient", "create", "it/acme", "--allow-address", "203.0.113.0/24")
    narrows, widens = store.cli("recipient", "update", "it/acme", "--allow-address", "198.51.100.0/24").stderr.splitlines()
    assert narrows.startswith("narrows access:") and "203.0.113.0/24" in narrows and "also" not in widens

    store.cli("admin", "user", "create", "it/ann", "--policy", "readwrite")
    assert "narrows access: user ann: loses" in store.cli("admin", "user", "update", "it/ann", "--policy", "readonly").stderr
