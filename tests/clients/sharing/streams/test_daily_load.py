"""A job that polls for changes gets an empty result on a day without commits, and each commit exactly once."""

import datetime as dt
import json
import time

import delta_sharing
import pyarrow as pa
import pytest
import requests
from harness.rule_owner import TABLES, Owner
from harness.store import Store

COLUMNS = ["id", "tenant", "_change_type", "_commit_version", "_commit_timestamp"]
RULES = {"plain": (), "filtered": ("--row-filter", "tenant = 'a'")}


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    started = Store(tmp_path_factory.mktemp("daily-load"), n_drives=1).start()
    yield started
    started.close()


def rows(*ids):
    return pa.table({"id": ids, "tenant": ["a"] * len(ids)})


def with_feed(store, *rule):
    owner = Owner(store, rows(1))
    owner.delta().alter.set_table_properties({"delta.enableChangeDataFeed": "true"})
    return owner, owner.share_history(*rule).recipient()


def now(**offset):
    """Commit times are in milliseconds, and nothing else happens in the one that is returned."""
    time.sleep(0.002)
    moment = dt.datetime.now(dt.UTC) + dt.timedelta(**offset)
    time.sleep(0.002)
    return moment.isoformat(timespec="milliseconds").replace("+00:00", "Z")


def changed(url, **options):
    frame = delta_sharing.load_table_changes_as_pandas(url, **options)
    assert [*frame.columns] == COLUMNS
    return sorted(frame["id"])


@pytest.mark.parametrize("rule", RULES)
def test_the_guides_daily_load_gets_each_commit_once(store, rule):
    """Each day has commits before the job, and others between its two requests."""
    owner, reader = with_feed(store, *RULES[rule])
    jobs = {(table, is_delta): delta_sharing.get_table_version(reader.url(table)) for table in TABLES for is_delta in (None, True)}
    for before, during in ([], []), ([2], []), ([], [3]), ([], []), ([4], [5]), ([], []):
        for id in before:
            owner.append(rows(id))
        latest = {table: delta_sharing.get_table_version(reader.url(table)) for table in TABLES}
        for id in during:
            owner.append(rows(id))
        for (table, is_delta), loaded in jobs.items():
            changes = delta_sharing.load_table_changes_as_pandas(reader.url(table), starting_version=loaded + 1, use_delta_format=is_delta)
            assert sorted(changes["id"]) == before + during
            jobs[table, is_delta] = max([latest[table], *changes["_commit_version"]])


@pytest.mark.parametrize("rule", ["plain", pytest.param("filtered", marks=pytest.mark.ci)])
def test_a_load_up_to_the_latest_version_gets_each_commit_once(store, rule):
    owner, reader = with_feed(store, *RULES[rule])
    jobs = {(table, is_delta): delta_sharing.get_table_version(reader.url(table)) for table in TABLES for is_delta in (None, True)}
    for day in [], [2], [], [3, 4]:
        for id in day:
            owner.append(rows(id))
        for (table, is_delta), loaded in jobs.items():
            latest = delta_sharing.get_table_version(reader.url(table))
            assert changed(reader.url(table), starting_version=loaded + 1, ending_version=latest, use_delta_format=is_delta) == day
            jobs[table, is_delta] = latest


@pytest.mark.parametrize("is_delta", [None, True])
@pytest.mark.parametrize("rule", RULES)
def test_a_time_range_without_commits_is_empty(store, rule, is_delta):
    owner, reader = with_feed(store, *RULES[rule])
    first, second = now(), now()
    for table in TABLES:
        assert changed(reader.url(table), starting_timestamp=first, use_delta_format=is_delta) == []
        assert changed(reader.url(table), starting_timestamp=first, ending_timestamp=second, use_delta_format=is_delta) == []
    owner.append(rows(2))
    for table in TABLES:
        url = reader.url(table)
        assert changed(url, starting_timestamp=first, use_delta_format=is_delta) == [2]
        assert changed(url, starting_timestamp=first, ending_timestamp=second, use_delta_format=is_delta) == []
        assert changed(url, starting_version=delta_sharing.get_table_version(url) + 1, use_delta_format=is_delta) == []


def test_bounds_that_could_skip_a_commit_are_still_refused(store):
    _, reader = with_feed(store)
    earlier, later = now(), now()
    for table in TABLES:
        latest = delta_sharing.get_table_version(reader.url(table))
        for wrong, reason in [({"starting_version": latest + 2}, "the latest is"),
                              ({"starting_version": latest + 1, "ending_version": latest + 1}, "the latest is"),
                              ({"starting_timestamp": later, "ending_timestamp": earlier}, "the latest is"),
                              ({"starting_timestamp": now(hours=1)}, "future")]:
            with pytest.raises(requests.HTTPError, match=reason):
                changed(reader.url(table), **wrong)


def test_a_table_without_a_feed_says_so_on_an_idle_day_too(store):
    reader = Owner(store, rows(1)).share_history().recipient()
    with pytest.raises(requests.HTTPError, match="enableChangeDataFeed"):
        changed(reader.url("d"), starting_version=1)
    response = reader.ask("d", capabilities="responseformat=delta;includeendstreamaction=true", startingVersion=1)
    assert [next(iter(json.loads(line))) for line in response.text.splitlines()] == ["protocol", "metaData", "endStreamAction"]


def test_an_idle_day_of_a_pinned_share_tells_nothing_of_unpublished_commits(store):
    owner, reader = with_feed(store, "--publish", "manual")
    store.cli("share", "publish", owner.path)
    loaded, since = {table: delta_sharing.get_table_version(reader.url(table)) for table in TABLES}, now()
    owner.append(rows(2))
    for expected in [], [2]:
        for table in TABLES:
            assert changed(reader.url(table), starting_version=loaded[table] + 1) == expected
            assert changed(reader.url(table), starting_timestamp=since) == expected
        store.cli("share", "publish", owner.path)
