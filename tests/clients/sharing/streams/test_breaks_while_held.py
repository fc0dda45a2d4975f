"""A store of 0.3.0 notices breaks while its feature level is held, and still refuses the old numbers after the raise."""

import pytest
from compat import release
from harness.rule_owner import Owner
from harness.store import wait_for

from sharing.streams.test_breaks import assert_ended, offset, replaced
from sharing.streams.test_share_continuity import BATCH, ask, latest
from sharing.streams.test_share_successors import rows

pytestmark = pytest.mark.release_only("opens a recorded store with its standby")


def test_old_version_numbers_are_refused_before_and_after_the_raise(tmp_path):
    with release.opened(release.RELEASES / "7d184170", tmp_path, {"LAKEPORT_HOLD_FEATURE_LEVEL": "20"}) as (store, standby):
        owner, reader, version = replaced(store, "i")
        assert_ended(reader, "i", version)
        successor, other = latest(reader, "i"), Owner(store, rows(10))
        other.append(rows(11))
        assert ask(reader, "d", agent=BATCH, startingVersion=0).ok
        owner.update("--remove", "s/d")
        owner.update("--add", f"s:d:delta:{other.name}:d", "--history", "on")
        assert "another table" in ask(reader, "d", agent=BATCH, startingVersion=1).text
        for site in standby, store:
            site.cli("admin", "config", "reset", "it", "feature_level.hold")
        wait_for(lambda: offset(owner, "d"), "the level has risen")
        assert_ended(reader, "d", 0)
        assert latest(reader, "i") == successor
