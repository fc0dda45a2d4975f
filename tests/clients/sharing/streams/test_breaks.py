"""After a break, every earlier version number is refused, whichever job sends it and whoever has reloaded."""

import json

import delta_sharing
import pytest
import requests
from harness.rule_owner import Owner
from harness.store import Store
from harness.view_owner import ViewOwner, staff

from sharing.streams.test_share_continuity import BATCH, FIRST, STREAM, ask, files, ids, latest, lines, now, table_id
from sharing.streams.test_share_successors import rewrite_delta, rows, swap

AGENTS = STREAM, BATCH, "nightly-loader/2.0"


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    started = Store(tmp_path_factory.mktemp("breaks"), n_drives=1).start()
    yield started
    started.close()


def offset(owner, table):
    return next(one for one in owner.info()["schemas"][0]["tables"] if one["name"] == table).get("versionOffset", 0)


def assert_ended(reader, table, version):
    """A job has read up to this version, and another job of its recipient reloads first."""
    assert ask(reader, table, agent=BATCH, version=latest(reader, table)).ok
    for agent in AGENTS:
        for route, body in [("query", {"version": version}), ("query", {"startingVersion": version + 1}),
                            ("metadata", {"version": version}), ("changes", {"startingVersion": version + 1}),
                            ("changes", {"startingVersion": 0, "endingVersion": version})]:
            refused = ask(reader, table, route, agent, **body)
            assert refused.status_code == 400 and "from before" in refused.text, (route, body, refused.text)


def replaced(store, table):
    """Shares a table by name, and replaces it by one with the rows 2 and 3. Also returns the last version of the first."""
    owner = Owner(store, rows(1)).share_history("--by-name", "on")
    reader = owner.recipient()
    version = latest(reader, table)
    assert ids(files(ask(reader, table, version=version))) == [1]
    (swap if table == "i" else rewrite_delta)(owner, 2)
    owner.append(rows(3))
    return owner, reader, version


@pytest.mark.ci
@pytest.mark.parametrize("table", ["i", "d"])
def test_no_job_continues_in_a_successor(store, table):
    owner, reader, version = replaced(store, table)
    assert_ended(reader, table, version)
    first = offset(owner, table) + FIRST[table]
    assert latest(reader, table) == first + 1 < 2**53
    assert [row["id"] for row in reader.pandas(table, version=first)] == [2]
    assert ids(files(ask(reader, table, startingVersion=first + 1))) == [3]
    (swap if table == "i" else rewrite_delta)(owner, 4)
    assert_ended(reader, table, first + 1)


@pytest.mark.parametrize("form", ["parquet", "delta"])
def test_responses_and_errors_have_the_numbers_of_the_recipient(store, form):
    owner, reader, _ = replaced(store, "i")
    base = offset(owner, "i")
    for route, body, header, versions in [
        ("metadata", {"version": base + 1}, 1, {1}),
        ("query", {}, 2, set()),
        ("query", {"version": base + 1}, 1, {1}),
        ("query", {"startingVersion": base + 1, "includeHistoricalProtocol": True}, 1, {1, 2}),
        ("changes", {"startingVersion": base + 2, "endingVersion": base + 9}, 2, {2}),
    ]:
        response = ask(reader, "i", route, form=form, **body)
        found = {line["version"] - base for line in lines(response, "protocol", "metaData", "file", "add") if "version" in line}
        assert (int(response.headers["delta-table-version"]) - base, found) == (header, versions), (route, body)
    assert [reader.ask("i", route).json()["version"] for route in ("details", "sample")] == [base + 2] * 2
    assert f"version {base + 7} is not available; the latest is {base + 2}" in ask(reader, "i", startingVersion=base + 7).text
    assert f"version {base + 7} is not available" in ask(reader, "i", version=base + 7).text
    assert f"begin at {base}:" in ask(reader, "i", version=1).text
    owner.update("--table", "s/i", "--start-version", "2")
    assert f"since version {base + 2}." in ask(reader, "i", version=base + 1).text


def test_pages_and_asynchronous_queries_go_on_with_large_numbers(store):
    owner, reader, _ = replaced(store, "i")
    start = {"startingVersion": offset(owner, "i") + 1}
    page = ask(reader, "i", maxFiles=1, **start)
    token = lines(page, "endStreamAction")[0]["nextPageToken"]
    assert ids(files(page) + files(ask(reader, "i", maxFiles=1, pageToken=token, **start))) == [2, 3]
    pending = reader.ask("i", capabilities="responseformat=parquet;asyncquery=true", **start)
    assert int(pending.headers["delta-table-version"]) == start["startingVersion"]
    url = f"{pending.url.removesuffix('query')}queries/{json.loads(pending.text)['queryStatus']['queryId']}"
    assert ids(files(requests.post(url, json={}, headers={"Authorization": f"Bearer {reader.token}"}))) == [2, 3]


@pytest.mark.ci
def test_the_python_client_reads_changes_after_a_break(store):
    owner, reader, _ = replaced(store, "i")
    base = offset(owner, "i")

    def changes(start, **options):
        found = delta_sharing.load_table_changes_as_pandas(reader.url("i"), starting_version=start, **options)
        return sorted(zip(found["id"], found["_commit_version"] - base, strict=True))

    assert changes(0) == changes(base) == changes(base + 1, use_delta_format=True) == [(2, 1), (3, 2)]
    # In this format the client would write a file for every number from 0 on.
    refused = ask(reader, "i", "changes", BATCH, "delta", startingVersion=0)
    assert refused.status_code == 400 and f"begin at {base}" in refused.text


def test_changes_since_a_time_need_a_time_after_the_break(store):
    owner = Owner(store, rows(1)).share_history("--by-name", "on")
    reader, before = owner.recipient(), now()
    swap(owner, 2)
    after = now()
    owner.append(rows(3))
    for route in "changes", "version":
        assert "from before" in ask(reader, "i", route, BATCH, startingTimestamp=before).text
    assert ids(files(ask(reader, "i", "changes", BATCH, startingTimestamp=after))) == [3]
    assert int(ask(reader, "i", "version", startingTimestamp=after).headers["delta-table-version"]) == latest(reader, "i")


@pytest.mark.parametrize("table", ["i", "d"])
def test_a_name_remembers_its_last_table(store, table):
    owner, other = Owner(store, rows(1)).share_history(), Owner(store, rows(10))
    reader = owner.recipient()
    version = latest(reader, table)

    def share_again(source):
        owner.update("--remove", f"s/{table}")
        owner.update("--add", f"s:d:delta:{source.name}:d" if table == "d" else f"s:i:iceberg:{source.name}:n:i", "--history", "on")

    share_again(owner)
    assert ids(files(ask(reader, table, version=version))) == [1]
    share_again(other)
    assert_ended(reader, table, version)
    version = latest(reader, table)
    share_again(other)
    assert ids(files(ask(reader, table, version=version))) == [10]


@pytest.mark.ci
def test_a_tag_has_other_numbers_than_its_table(store):
    owner = Owner(store, rows(1)).share_history("--remove", "s/d")
    owner.iceberg().manage_snapshots().create_tag(owner.iceberg().current_snapshot().snapshot_id, "v1").commit()
    owner.iceberg().append(rows(2))
    reader = owner.recipient()
    known, of_table = table_id(reader, "i"), latest(reader, "i")
    owner.update("--publish", "ref:v1")
    of_tag, since = latest(reader, "i"), now()
    assert of_tag > of_table and ask(reader, "i", startingVersion=of_table + 1).status_code == 400
    owner.update("--publish", "immediate")
    assert table_id(reader, "i") != known and latest(reader, "i") > of_tag
    assert_ended(reader, "i", of_tag)
    assert "from before" in ask(reader, "i", "changes", BATCH, startingTimestamp=since).text


def test_only_a_view_that_swaps_two_names_has_a_break(store):
    owner = ViewOwner(store, "SELECT id, mail, salary, region FROM i")
    reader = owner.share_view("--history", "on")
    known = table_id(reader, "v")

    def define(query):
        owner.define(query)
        store.cli("share", "sync", owner.path)
        if "--approve-view" in owner.printed():
            owner.follow_remedy()

    define("SELECT id, mail, salary FROM i")
    assert table_id(reader, "v") == known
    assert ids(files(ask(reader, "v", version=1))) == list(range(9))
    define("SELECT id, salary AS mail, mail AS salary FROM i")
    owner.append(staff(9))
    assert table_id(reader, "v") != known
    assert_ended(reader, "v", 1)
    assert ids(files(ask(reader, "v", startingVersion=latest(reader, "v")))) == list(range(9, 18))
