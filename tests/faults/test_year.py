"""A simulated year on drives that are too small for the history window, with a standby and an off-site backup."""

import contextlib
import io
import json
import os
import secrets
from unittest import mock

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import requests
from deltalake import write_deltalake
from harness.erasure import files_with, new_marker
from harness.faulty_s3 import FaultyS3
from harness.movable_clock import advance, workers_with_clocks
from harness.rule_owner import TABLES, Owner
from harness.sites import add_standby, replication
from harness.store import Store, wait_for
from harness.volumes import volumes

pytestmark = pytest.mark.release_only("it simulates a year")

DAYS = int(os.environ.get("LAKEPORT_YEAR_DAYS", "365"))
DRIVE_MIB = 320
TABLE_BYTES = 16 << 20
WINDOW_DAYS = 30


def rows(day, note="a", size=1):
    return pa.table({"id": [day], "note": [note], "photo": [os.urandom(size)]})


def vacuum(owner):
    owner.delta().vacuum(0, dry_run=False, enforce_retention_duration=False)


class Stream:
    """Makes Spark's requests."""

    def __init__(self, owner, name, table):
        self.reader, self.table, self.ids = owner.recipient(name + table), table, []
        self.version = int(self.reader.ask(table).headers["Delta-Table-Version"])
        assert self.ask(version=self.version).ok

    def ask(self, **body):
        return self.reader.ask(self.table, agent="Delta-Sharing-SparkStructuredStreaming/1.4.1", **body)

    def catch_up(self):
        """Returns the text of the response that has stopped it, if any."""
        latest = int(self.reader.ask(self.table).headers["Delta-Table-Version"])
        listed = self.ask(startingVersion=self.version + 1, endingVersion=latest)
        if not listed.ok:
            return listed.text
        for line in map(json.loads, listed.text.splitlines()):
            if "add" in line:
                if not (file := requests.get(line["add"]["url"], timeout=60)).ok:
                    return file.text
                self.ids += pq.read_table(io.BytesIO(file.content), columns=["id"])["id"].to_pylist()
        self.version = latest
        return None


class Year:
    def __init__(self, home, stack):
        self.disks, self.copy = stack.enter_context(volumes(home, on_disk=False)), stack.enter_context(contextlib.closing(FaultyS3()))
        self.sites = []
        for name, n_drives in ("primary", 4), ("standby", 1):
            (home / name).mkdir()
            site = Store(home / name, n_drives, ["--index-groups", "2"], env={"LAKEPORT_TIMER_SPEEDUP": "10"})
            self.sites.append(stack.enter_context(contextlib.closing(site)))
        self.store, self.standby = self.sites
        self.disks.give_to([self.store], DRIVE_MIB)
        add_standby(self.store.start(), self.standby.start())
        (home / "key").write_text(secrets.token_hex(32))
        self.store.cli("alias", "set", "s3", self.store.endpoint, self.store.user, self.store.password)
        replication(self.store, "add", "s3/copies", "--endpoint", self.copy.endpoint, "--key-file", str(home / "key"))
        self.large, self.people, self.pinned = [Owner(self.store, rows(0)).share_history() for _ in range(3)]
        self.pinned.update("--publish", "manual")
        self.store.cli("share", "publish", self.pinned.path)
        self.pinned.delete("id = 0")
        vacuum(self.pinned)
        self.current, self.failing, self.vanished = [Stream(self.large, name, "d") for name in ("current", "failing", "vanished")]
        self.followers = [Stream(self.people, "follower", table) for table in TABLES]
        self.erased, self.marker, self.first_days = [], new_marker(), {}

    def space(self):
        [usage] = self.store.cli_json("admin", "usage", "it", "--drives")
        return usage | {held["holder"]: held["bytes"] for held in usage["holders"]}

    def pass_time(self, seconds):
        advance(seconds)
        for site in self.sites:
            site.cli("admin", "clock", "confirm", "it", "--yes")

    def has_room(self):
        """Whether nearly the tenth is free at which eviction stops. Otherwise the grace of what it has released passes."""
        space = self.space()
        is_short = space["freeBytes"] < 0.09 * 4 * (DRIVE_MIB << 20)
        if is_short and space["garbage"] > TABLE_BYTES:
            self.pass_time(400)
        return not is_short

    def night(self):
        """The store's jobs get the time that they would have."""
        wait_for(lambda: not self.space()["replicationBacklog"], "the replicas have the day's deletes")
        self.pass_time(86_400)
        wait_for(self.has_room, "eviction has made room", 240)

    def day(self, day):
        write_deltalake(self.large.delta(), rows(day, size=TABLE_BYTES), mode="overwrite")
        self.people.append(rows(day, self.marker if day % 7 == 1 else "a", 20_000 if day % 14 == 1 else 1))
        self.people.delta().optimize.compact()
        for owner in self.large, self.people:
            vacuum(owner)
        if day % 7 == 0:
            self.people.delete(f"note = '{self.marker}'")
        for stream in self.current, *self.followers:
            assert stream.catch_up() is None and day in stream.ids, day
        self.failing.ask(startingVersion=1, endingVersion=1)
        if day % 7 == 0:
            for path in "d", "n/i":
                self.store.cli("table", "erase-deleted", f"{self.people.path}/{path}", "--yes")
            self.erased.append(self.marker)
            self.marker = new_marker()
        space = self.space()
        if "warning" not in self.first_days and space["freeBytes"] < space["usedBytes"] / 5:
            wait_for(lambda: "history_window DURATION" in str(self.store.health()), "health names the streams")
            self.first_days["warning"] = day
        if "only streams need gave way" in self.store.log():
            self.first_days.setdefault("eviction", day)

    def control_bytes(self):
        """The copy's largest segment of access rows has all shares, promises and readers as of its last compaction."""
        segments = [(name.split("/")[1], len(body)) for name, body in dict(self.copy.objects).items() if name.startswith("rows/")]
        return max(size for lane, size in segments if lane == min(segments)[0])

    def explained(self):
        space, used = self.space(), sum((DRIVE_MIB << 20) - self.disks.free(drive) for drive in self.store.drives)
        return sum(held["bytes"] for held in space["holders"]) / used

    def is_purged(self):
        self.night()
        return not any(one["remains"] for one in self.store.cli_json("admin", "erase", "it", "--list"))


def live_a_year(home):
    with contextlib.ExitStack() as stack:
        year, history = Year(home, stack), []
        for day in range(1, DAYS + 1):
            year.day(day)
            year.night()
            if day % 7 == 3:
                history.append(year.space() | {"control": year.control_bytes()})
                print(day, {name: history[-1][name] for name in ("usedBytes", "streams", "metadata", "control")}, flush=True)
        assert year.first_days["warning"] < year.first_days["eviction"] < WINDOW_DAYS, year.first_days
        assert "recovery windows gave way" not in year.store.log()
        assert year.current.ids == list(range(1, DAYS + 1))
        assert all("reload" in stream.catch_up() for stream in (year.failing, year.vanished))
        assert year.pinned.recipient().ids("d") == [0]
        print(year.first_days, f"explained: {year.explained():.3f}")
        print(year.store.cli("admin", "usage", "it").stdout, flush=True)
        wait_for(lambda: 0.95 < year.explained() < 1.05, "usage explains the drives")
        # Metadata also has the small files of a table that grows, and the audit journal, which is far from its limit.
        for name in "usedBytes", "streams", "control":
            assert history[-1][name] < 1.15 * max(week[name] for week in history[:9]), name

        year.store.cli("admin", "config", "set", "it", "delta_sharing.history_window", "1h", "--yes")
        wait_for(lambda: year.space()["streams"] < TABLE_BYTES, "the warning's remedy frees the space")
        wait_for(year.is_purged, "all erasures are complete", 300)
        drives = [*map(year.disks.outside, year.store.drives), *year.standby.drives]
        assert files_with(year.erased, drives) == [] and files_with([year.people.name], drives[:1])
        assert not [name for name, body in list(year.copy.objects.items()) if any(marker.encode() in body for marker in year.erased)]


@pytest.mark.timeout(14_400)
def test_space_levels_off_no_write_is_refused_and_no_erased_row_remains(tmp_path):
    with mock.patch.dict(os.environ), workers_with_clocks(1, tmp_path) as worker:
        worker.submit(live_a_year, tmp_path).result()
