"""Any client may be a stream. It keeps its position, or gets another table id and an error."""

import pytest
import urllib3
from harness.rule_owner import Owner
from harness.store import Store
from harness.view_owner import ViewOwner, staff

from sharing.streams import test_share_successors as successors
from sharing.streams.test_share_continuity import ALL, BATCH, FIRST, STREAM, ask, files, ids, lines, now, rows

UNITY = "Delta-Sharing-Unity-Catalog-Databricks-Auth/1.0"
OWN_ROWS = "--row-filter", "id >= current_recipient('first')"


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    started = Store(tmp_path_factory.mktemp("epochs"), n_drives=1).start()
    yield started
    started.close()


def table_id(reader, table, agent=UNITY):
    return lines(ask(reader, table, "metadata", agent), "metaData")[0]["id"]


def slots(reader, table, agent=UNITY):
    return [file["id"][:32] for file in files(ask(reader, table, agent=agent, version=FIRST[table]))]


@pytest.mark.ci
def test_only_known_batch_clients_get_no_slots(store):
    owner = Owner(store, rows(ALL), "part").share_history(*OWN_ROWS)
    reader, agents = owner.recipient("r", "first=4"), (UNITY, urllib3.util.SKIP_HEADER, "Delta-Sharing-SparkNext/1", STREAM)
    before = [slots(reader, "d", agent) for agent in agents]
    store.cli("recipient", "update", f"{owner.path}-r", "--property", "first=14")
    assert [slots(reader, "d", agent) for agent in agents] == before == [before[0]] * 4
    assert (len(before[0]), len(slots(reader, "d", BATCH))) == (12, 5)


@pytest.mark.parametrize("agent", [STREAM, pytest.param(UNITY, marks=pytest.mark.ci)])
def test_a_new_stream_follows_a_successor_without_the_owner(store, agent):
    owner, reader = successors.by_name(store, True, "--history", "on")
    other, known = owner.recipient("other"), table_id(reader, "i", agent)
    successors.swap(owner, 2)
    since = now()
    for n in 3, 4, 5:
        owner.iceberg().append(successors.rows(n))
    assert table_id(reader, "i", agent) != known
    assert ids(files(ask(reader, "i", agent=BATCH))) == [2, 3, 4, 5]
    assert "replaced by another" in ask(reader, "i", agent=agent, startingVersion=2).text, "a dashboard's read is no reload"
    assert ids(files(ask(reader, "i", agent=agent, version=1))) == [2]
    assert "replaced by another" in ask(reader, "i", agent=agent, startingVersion=4).text
    assert [ids(files(ask(reader, "i", agent=agent, startingVersion=n, endingVersion=n))) for n in (2, 3, 4)] == [[3], [4], [5]]
    assert "replaced by another" in ask(other, "i", agent=agent, startingVersion=2).text
    assert ids(files(ask(other, "i", "changes", BATCH, startingTimestamp=since))) == [3, 4, 5]


@pytest.mark.ci
@pytest.mark.parametrize(("agent", "statuses"), [(STREAM, [400, 400]), (UNITY, [400, 200])])
def test_a_running_stream_fails_at_its_first_poll_of_a_successor(store, agent, statuses):
    owner, reader = successors.by_name(store, True, "--history", "on")
    assert files(ask(reader, "i", agent=agent, version=1))
    successors.swap(owner, 2)
    assert ask(reader, "i", "version", BATCH).ok
    assert ids(files(ask(reader, "i", agent=BATCH, version=1))) == [2], "another job reloads first"
    polls = [ask(reader, "i", "version", agent) for _ in statuses]
    assert [poll.status_code for poll in polls] == statuses
    assert "replaced by another" in polls[0].text
    table_id(reader, "i", agent)
    assert ask(reader, "i", "version", agent).ok


def with_tag(store):
    """The tag `v1` has the first of three versions."""
    owner = Owner(store, successors.rows(1)).share_history("--remove", "s/d")
    owner.iceberg().manage_snapshots().create_tag(owner.iceberg().current_snapshot().snapshot_id, "v1").commit()
    for n in 2, 3:
        owner.iceberg().append(successors.rows(n))
    return owner


@pytest.mark.ci
@pytest.mark.parametrize(("agent", "statuses"), [(STREAM, [400, 400]), (UNITY, [400, 200])])
def test_a_stream_fails_when_its_share_publishes_a_tag(store, agent, statuses):
    owner = with_tag(store)
    reader, other = owner.recipient(), owner.recipient("other")
    known = table_id(reader, "i", agent)
    assert ids(files(ask(reader, "i", agent=agent, version=3))) == [1, 2, 3]
    owner.update("--publish", "ref:v1")
    assert ask(reader, "i", "version", BATCH).ok and ask(other, "i", "version", agent).ok
    polls = [ask(reader, "i", "version", agent) for _ in statuses]
    assert [poll.status_code for poll in polls] == statuses
    assert "branch or tag" in polls[0].text
    assert table_id(reader, "i", agent) != known == table_id(other, "i", agent) == table_id(reader, "i", BATCH)
    owner.update("--publish", "immediate")
    owner.iceberg().append(successors.rows(4))
    assert table_id(reader, "i", agent) == known and ask(reader, "i", "version", agent).ok
    assert ids(files(ask(reader, "i", agent=agent, startingVersion=4))) == [4]


@pytest.mark.ci
def test_a_poller_that_has_read_a_tag_reloads_the_table(store):
    owner = with_tag(store)
    reader, other = owner.recipient(), owner.recipient("other")
    owner.update("--publish", "ref:v1")
    assert ids(files(ask(reader, "i", agent=BATCH))) == [1]
    since = now()
    owner.update("--publish", "immediate")
    owner.iceberg().append(successors.rows(4))
    for start in {"startingTimestamp": since}, {"startingVersion": 2}:
        refused = ask(reader, "i", "changes", BATCH, **start)
        assert refused.status_code == 400 and "branch or tag" in refused.text
    assert ids(files(ask(other, "i", "changes", BATCH, startingVersion=4))) == [4]
    assert ids(files(ask(reader, "i", agent=BATCH))) == [1, 2, 3, 4]
    owner.iceberg().append(successors.rows(5))
    assert ids(files(ask(reader, "i", "changes", BATCH, startingVersion=5))) == [5]


@pytest.mark.parametrize("agent", [STREAM, pytest.param(UNITY, marks=pytest.mark.ci)])
def test_a_view_that_swaps_two_names_ends_its_streams(store, agent):
    owner = ViewOwner(store, "SELECT id, mail, salary, region FROM i")
    reader = owner.share_view("--history", "on")
    known = table_id(reader, "v", agent)

    def define(query):
        owner.define(query)
        store.cli("share", "sync", owner.path)
        if "--approve-view" in owner.printed():
            owner.follow_remedy()

    define("SELECT id, mail, salary FROM i")
    assert table_id(reader, "v", agent) == known
    assert ids(files(ask(reader, "v", agent=agent, version=1))) == list(range(9))
    define("SELECT id, salary AS mail, mail AS salary FROM i")
    owner.append(staff(9))
    assert table_id(reader, "v", agent) != known
    assert "name of another one" in ask(reader, "v", agent=agent, startingVersion=2).text
    assert ids(files(ask(reader, "v", agent=agent, version=1))) == list(range(9))
    assert ids(files(ask(reader, "v", agent=agent, startingVersion=2))) == list(range(9, 18))


def test_the_doctor_retains_nothing(store):
    owner = Owner(store, rows([1])).share_history()
    reader = owner.recipient()
    store.cli("share", "doctor", owner.path, "--recipient", f"{owner.name}-r")
    owner.iceberg().overwrite(rows([2]))
    table = owner.iceberg()
    first = table.snapshots()[0].snapshot_id
    table.maintenance.expire_snapshots().by_id(first).commit()
    assert first not in [snapshot.snapshot_id for snapshot in reader.iceberg("i").snapshots()]
