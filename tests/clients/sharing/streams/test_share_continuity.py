"""A reader that comes back later gets each row once, or an error. The requests are those of Spark's connector."""

import datetime as dt
import io
import json
import signal
import time
from concurrent.futures import ThreadPoolExecutor

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import requests
from harness import iceberg_tables
from harness.gauges import metric
from harness.movable_clock import DAY_S, MovableClock
from harness.rule_owner import TABLES, Owner
from harness.sites import add_standby, replication, wait_current
from harness.store import Store, wait_for

STREAM, BATCH = "Delta-Sharing-SparkStructuredStreaming/1.4.1", "Delta-Sharing-Spark/1.4.1"
FIRST = {"d": 0, "i": 1}
ALL = range(24)


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    started = Store(tmp_path_factory.mktemp("continuity"), n_drives=1).start()
    yield started
    started.close()


@pytest.fixture
def unstarted(tmp_path):
    made = Store(tmp_path, n_drives=1)
    yield made
    made.close()


def rows(ids):
    """Two rows have one `part`, which is also their age in days."""
    today = dt.datetime.now(dt.UTC).date()
    return pa.Table.from_pylist([{"id": n, "card": f"4111-{n:04}", "part": n // 2, "day": today - dt.timedelta(n // 2)} for n in ids])


def now():
    """A time that no event before or after the call shares."""
    time.sleep(0.005)
    text = dt.datetime.now(dt.UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")
    time.sleep(0.005)
    return text


def ask(reader, table, route="query", agent=STREAM, form="parquet", **body):
    headers = {"Authorization": f"Bearer {reader.token}", "User-Agent": agent, "delta-sharing-capabilities": f"responseformat={form}"}
    url = f"{reader.endpoint}/_delta-sharing/v1/shares/{reader.share}/schemas/s/tables/{table}/{route}"
    return requests.post(url, json=body, headers=headers) if route == "query" else requests.get(url, params=body, headers=headers)


def lines(response, *kinds):
    assert response.ok, response.text
    return [line[kind] for line in map(json.loads, response.text.splitlines()) for kind in kinds if kind in line]


def files(response):
    """In a stream's order."""
    found = [file | file.get("deltaSingleAction", {}).get("add", {}) for file in lines(response, "file", "add")]
    return sorted(found, key=lambda file: (file.get("modificationTime"), file["id"]))


def ids(some):
    found = []
    for file in some:
        content = requests.get(file.get("url") or file["path"]).content
        assert len(content) == file["size"], content
        found += pq.read_table(io.BytesIO(content))["id"].to_pylist()
    return sorted(found)


def table_id(reader, table):
    return lines(ask(reader, table, "metadata"), "metaData")[0]["id"]


def latest(reader, table):
    return int(ask(reader, table, "version").headers["delta-table-version"])


def assert_resumes(reader, event, before, after):
    """Streams stop halfway through a version, whose rows for the recipient are `before` the event and `after` it."""
    queries = [{"table": t, "form": "delta", "version": FIRST[t]} for t in TABLES]
    queries += [{"table": t, "startingVersion": FIRST[t], "endingVersion": FIRST[t]} for t in TABLES]
    stopped = []
    for query in queries:
        listed = files(ask(reader, **query))
        assert ids(listed) == list(before)
        stopped.append((table_id(reader, query["table"]), len(listed), ids(listed[:len(listed) // 2])))
    event()
    for query, (known_id, length, taken) in zip(queries, stopped, strict=True):
        listed = files(ask(reader, **query))
        assert table_id(reader, query["table"]) == known_id
        assert len(listed) == length or not set(after) <= set(before)
        assert sorted(taken + ids(listed[length // 2:])) == sorted({*taken, *after}), query


@pytest.mark.parametrize(("first", "then", "before", "after"), [
    ([], ["--mask", "card=redact"], ALL, ALL),
    (["--mask", "card=last:4"], ["--mask", "card=off"], ALL, ALL),
    ([], ["--partition-filter", "part < 5"], ALL, range(10)),
    pytest.param(["--partition-filter", "part < 9"], ["--row-filter", "id >= 7"], range(18), range(7, 18), marks=pytest.mark.ci),
    (["--row-filter", "part < 6"], ["--row-filter", "part >= 2"], range(12), range(4, 24)),
    (["--partition-filter", "part < 6"], ["--partition-filter", ""], range(12), ALL),
])
def test_a_position_survives_a_change_of_options(store, first, then, before, after):
    owner = Owner(store, rows(ALL), "part").share_history(*first)
    assert_resumes(owner.recipient(), lambda: owner.update(*then), before, after)


def test_a_position_survives_new_keys_codecs_and_copies(store):
    owner = Owner(store, rows(ALL), "part").share_history("--mask", "card=redact")
    reader = owner.recipient()
    known = {table: {file["id"] for file in files(ask(reader, table))} for table in TABLES}

    def event():
        store.cli("admin", "cluster", "rotate-sealing-key", "it")
        owner.iceberg().transaction().set_properties({"write.parquet.compression-codec": "gzip"}).commit_transaction()

    assert_resumes(reader, event, ALL, ALL)
    assert {file["id"] for file in files(ask(reader, "d"))} == known["d"], "the same bytes"
    assert {file["id"] for file in files(ask(reader, "i"))} == known["i"], "a running batch keeps its codec"
    owner.append(rows([30]))
    assert not {file["id"] for file in files(ask(reader, "i"))} & known["i"], "other bytes"


def test_a_tenant_has_no_slots_in_other_partitions(store):
    owner = Owner(store, rows(ALL), "part").share_history("--row-filter", "part < current_recipient('parts') AND id > 1")
    reader = owner.recipient("r", "parts=4")
    for table in TABLES:
        assert [len(files(ask(reader, table, agent=agent, version=FIRST[table]))) for agent in (STREAM, BATCH)] == [4, 3]
    assert_resumes(reader, lambda: store.cli("recipient", "update", f"{owner.path}-r", "--property", "parts=7"), range(2, 8), range(2, 14))


@pytest.mark.parametrize("option", ["--partition-filter", "--row-filter"])
def test_urls_are_renewed_past_midnight_and_a_position_survives_it(unstarted, option):
    clock = MovableClock(unstarted)
    partition = "day" if option == "--partition-filter" else "part"
    owner = Owner(unstarted.start(), rows(ALL), partition).share_history(option, "day >= current_date - 8")
    reader, midnight = owner.recipient(), DAY_S - int(time.time()) % DAY_S

    def event():
        clock.move(seconds=midnight - 120)
        known = [[file["id"] for file in files(ask(reader, t, agent=BATCH, version=FIRST[t]))] for t in TABLES]
        clock.move(seconds=midnight + 120)
        assert [[file["id"] for file in files(ask(reader, t, agent=BATCH, version=FIRST[t]))] for t in TABLES] == known
        assert ids(files(ask(reader, "d", agent=BATCH))) == list(range(16)), "another query has the new date"
        clock.move(seconds=midnight + DAY_S // 2)

    assert_resumes(reader, event, range(18), range(16))


@pytest.mark.ci
def test_a_filter_that_is_set_after_midnight_gets_the_new_date(unstarted):
    clock = MovableClock(unstarted)
    owner = Owner(unstarted.start(), rows(ALL)).share_history("--row-filter", "day >= current_date - 8")
    reader, midnight = owner.recipient(), DAY_S - int(time.time()) % DAY_S

    def read():
        return [ids(files(ask(reader, table, version=FIRST[table]))) for table in TABLES]

    for seconds in midnight - 120, midnight + 120:
        clock.move(seconds=seconds)
        assert read() == [list(range(18))] * 2
    owner.update("--row-filter", "day < current_date AND day >= current_date - 3")
    assert read() == [list(range(6))] * 2


@pytest.mark.parametrize("table", TABLES)
@pytest.mark.parametrize("options", [pytest.param(["--exclude-columns", "card"], marks=pytest.mark.ci), ["--mask", "card=redact"]])
def test_changes_are_generated_from_files_that_a_vacuum_has_deleted(unstarted, table, options):
    """A column list's footers are generated at the download, and so are evicted copies."""
    owner = Owner(unstarted.start(), rows([0]))
    owner.delta().alter.set_table_properties({"delta.enableChangeDataFeed": "true"})
    owner.append(rows([1]))
    reader = owner.share_history(*options).recipient()
    assert ids(files(ask(reader, table, "changes", agent=BATCH, startingVersion=2))) == [1]
    owner.append(rows(added := range(2, 60_000)))
    replaced = [task.file.file_path for task in owner.iceberg().scan().plan_files()]
    owner.delta().optimize.compact()
    assert owner.delta().vacuum(retention_hours=0, enforce_retention_duration=False, dry_run=False)
    unstarted.cli("table", "maintenance", "run", f"{owner.path}/n/i", "--rewrite-all")
    iceberg_tables.remove_history(owner.iceberg())
    for path in replaced:
        owner.iceberg().io.delete(path)
    listed = files(ask(reader, table, "changes", agent=BATCH, startingVersion=3))
    assert listed[0]["size"] > 64 << 10
    unstarted.cli("admin", "config", "set", "it", "delta_sharing.rewrite_cache_size", "64KiB")
    wait_for(lambda: metric(unstarted, "lakeport_sharing_rewrite_cache_bytes") <= 64 << 10, "the copies are evicted")
    assert ids(listed) == list(added)


@pytest.mark.ci
def test_times_are_those_of_publication(store):
    owner = Owner(store, rows([0])).share_history()
    owner.delta().alter.set_table_properties({"delta.enableChangeDataFeed": "true"})
    reader = owner.recipient()
    owner.update("--publish", "manual")
    owner.append(rows([1]))
    first = now()
    store.cli("share", "publish", owner.path)
    owner.append(rows([2]))
    owner.update("--publish", "delay:1h")
    second = now()
    assert [ids(files(ask(reader, table))) for table in TABLES] == [[0, 1]] * 2, "the delay takes nothing back"
    owner.update("--publish", "immediate")
    for table in TABLES:
        for since, then, later in (first, [0], [1, 2]), (second, [0, 1], [2]):
            changes = files(ask(reader, table, "changes", startingTimestamp=since))
            assert (ids(files(ask(reader, table, timestamp=since))), ids(changes)) == (then, later)
            assert min(file["timestamp"] for file in changes) > dt.datetime.fromisoformat(since).timestamp() * 1000
        assert ids(files(ask(reader, table, "changes", startingTimestamp=first, endingTimestamp=second))) == [1]


def test_a_slow_iceberg_commit_has_the_time_at_which_it_became_visible(store):
    owner = Owner(store, rows([0])).share_history()
    with owner.iceberg().transaction() as transaction:
        transaction.append(rows([1]))
        since = now()
    assert ids(files(ask(owner.recipient(), "i", "changes", startingTimestamp=since))) == [1]


def test_changes_since_a_time_do_not_skip_commits_that_were_cleaned_up(store):
    owner = Owner(store, rows([0])).share_history()
    since = now()
    for n in 1, 2:
        owner.append(rows([n]))
    owner.delta().create_checkpoint()
    for version in 0, 1:
        store.s3().delete_object(Bucket=owner.name, Key=f"d/_delta_log/{version:020}.json")
    refused = ask(owner.recipient(), "d", "version", startingTimestamp=since)
    assert refused.status_code == 400 and "reload" in refused.text


def test_changes_since_a_time_before_a_swap_are_refused(store):
    owner = Owner(store, rows([0])).share_history("--by-name", "on")
    owner.catalog.create_table("n.new", rows([1]).schema).append(rows([1]))
    since = now()
    owner.catalog.rename_table("n.i", "n.old")
    owner.catalog.rename_table("n.new", "n.i")
    store.cli("share", "sync", owner.path)
    refused = ask(owner.recipient(), "i", "changes", startingTimestamp=since)
    assert refused.status_code == 400 and "replaced by another one" in refused.text


def test_a_delayed_version_stays_visible_after_a_long_downtime(unstarted):
    clock = MovableClock(unstarted)
    owner = Owner(unstarted.start(), rows([0])).share_history("--publish", "delay:1s")
    reader = owner.recipient()
    owner.append(rows([1]))

    def versions():
        return [ask(reader, table, "version").headers.get("delta-table-version") for table in TABLES]

    wait_for(lambda: versions() == ["1", "2"], "the appends are published")
    unstarted.kill()
    clock.move(days=3)
    unstarted.start()
    assert versions() == ["1", "2"]


def test_spark_gets_a_size_without_a_rewrite(store):
    owner = Owner(store, rows(range(132)), "part").share_history("--mask", "card=redact")
    assert lines(ask(owner.recipient(), "d", "metadata", agent=BATCH), "metaData")[0]["size"] == 2**63 - 1


def test_keep_alive_spaces_leave_the_first_lines_of_a_page_alone(unstarted):
    numbers = pa.array(range(300_000))
    owner = Owner(unstarted.start(), pa.table({"id": numbers, "card": numbers.cast(pa.string())})).share_history("--mask", "card=hash")
    reader, stage = owner.recipient(), 'stage="prune"'
    assert stage not in unstarted.get("/_lakeport/metrics")[1]
    with ThreadPoolExecutor() as pool:
        slow = pool.submit(ask, reader, "d", agent=BATCH, maxFiles=1)
        wait_for(lambda: stage in unstarted.get("/_lakeport/metrics")[1], "the rewrite has begun")
        # For longer than the server lets a response be silent.
        unstarted.process.send_signal(signal.SIGSTOP)
        time.sleep(10.5)
        unstarted.process.send_signal(signal.SIGCONT)
    assert slow.result().text.split("\n")[:2] == ask(reader, "d", agent=BATCH, maxFiles=1).text.split("\n")[:2]
    assert len(files(slow.result())) == 1


def test_streams_continue_after_a_switchover_and_stop_after_a_promotion(own_store):
    first, second = own_store(n_drives=1), own_store(n_drives=1)
    owner = Owner(first, rows(ALL), "part").share_history("--mask", "card=redact")
    reader = owner.recipient()
    add_standby(first, second)

    def switch_over():
        wait_current(first)
        replication(first, "switchover", "other", "--yes")
        reader.endpoint = second.endpoint

    assert_resumes(reader, switch_over, ALL, ALL)
    known = {table: table_id(reader, table) for table in TABLES}
    wait_current(second)
    lost = now()
    second.kill()
    promoted = replication(first, "promote", "--yes")
    assert "streams" in promoted.stdout + promoted.stderr
    reader.endpoint = first.endpoint
    for n in 30, 31:
        owner.append(rows([n]))
    for table in TABLES:
        assert table_id(reader, table) != known[table]
        assert ids(files(ask(reader, table, agent=BATCH))) == [*ALL, 30, 31]
        refused = ask(reader, table, startingVersion=FIRST[table] + 2)
        assert refused.status_code == 400 and "reload" in refused.text
        assert ids(files(ask(reader, table, startingVersion=latest(reader, table)))) == [31]
        assert "reload" in ask(reader, table, "changes", BATCH, startingTimestamp=lost).text
        assert ask(reader, table, "version", startingTimestamp="2020-01-01T00:00:00Z").ok, "a later commit has survived"
