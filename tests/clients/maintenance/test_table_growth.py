"""Tables that never stop changing: the positions of sinks, staging branches, old metadata files and limits."""

import datetime as dt
import json
import re
import secrets
import uuid
from concurrent.futures import ThreadPoolExecutor

import pyarrow as pa
import pytest
from harness import iceberg_tables
from harness.cluster import Cluster
from harness.movable_clock import MovableClock
from harness.rule_owner import Owner
from harness.store import Store
from pyiceberg.exceptions import BadRequestError
from pyiceberg.table.snapshots import ancestors_of

CHECKPOINT = "flink.max-committed-checkpoint-id"
SINK_HOURS = "lakeport.sink-retention-hours"
LOG_LENGTH = "write.metadata.previous-versions-max"
HOUR_MS = 3_600_000


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    started = Store(tmp_path_factory.mktemp("growth"), n_drives=1).start()
    yield started
    started.close()


def rows(*ids):
    return pa.table({"id": ids})


def maintenance(owner, verb, job):
    return owner.store.cli_json("table", "maintenance", verb, f"{owner.path}/n/i", "--type", job)[-1]


def set_properties(table, properties):
    table.transaction().set_properties(properties).commit_transaction()


def branch(name, snapshot_id):
    return {"action": "set-snapshot-ref", "ref-name": name, "type": "branch", "snapshot-id": snapshot_id}


def expire_all(owner):
    owner.iceberg().maintenance.expire_snapshots().older_than(dt.datetime.now(dt.UTC)).commit()


def backdate(owner, hours):
    """Registers the table again with older snapshots."""
    s3, key = owner.store.s3(), owner.iceberg().metadata_location.split("/", 3)[3]
    metadata = json.load(s3.get_object(Bucket=owner.name, Key=key)["Body"])
    for entry in metadata["snapshots"] + metadata["snapshot-log"]:
        entry["timestamp-ms"] -= hours * HOUR_MS
    key = f"{key.rpartition('/')[0]}/00500-{uuid.uuid4()}.metadata.json"
    s3.put_object(Bucket=owner.name, Key=key, Body=json.dumps(metadata))
    owner.catalog.drop_table("n.i")
    return owner.catalog.register_table("n.i", f"s3://{owner.name}/{key}")


class EmptyCommits:
    """Adds snapshots with the files of the current one, without loading the table each time."""

    def __init__(self, table):
        self.catalog, self.head = table.catalog, json.loads(table.current_snapshot().model_dump_json())

    def add(self, **summary):
        new = self.head | {"parent-snapshot-id": self.head["snapshot-id"], "summary": {"operation": "append", **summary}}
        for counter in "snapshot-id", "sequence-number", "timestamp-ms":
            new[counter] += 1
        updates = [{"action": "add-snapshot", "snapshot": new}, branch("main", new["snapshot-id"])]
        response = self.catalog._session.post(self.catalog.url("namespaces/n/tables/i"), json={"requirements": [], "updates": updates})
        self.head = new if response.ok else self.head
        return response


def metadata_files(owner, table):
    listed = owner.store.s3().list_objects_v2(Bucket=owner.name, Prefix=table.location().split("/", 3)[3])["Contents"]
    return {f"s3://{owner.name}/{found['Key']}" for found in listed if found["Key"].endswith(".metadata.json")}


def logged_files(table):
    return {table.metadata_location, *(entry.metadata_file for entry in table.metadata.metadata_log)}


@pytest.mark.parametrize("key", [pytest.param(CHECKPOINT, marks=pytest.mark.ci), "kafka.connect.offsets.control.orders"])
def test_a_stopped_sink_finds_its_position_until_its_retention_ends(store, key):
    owner = Owner(store, rows(0))
    for n in 1, 2:
        owner.iceberg().append(rows(n), snapshot_properties={"flink.job-id": "j", "flink.operator-id": "o", key: str(n)})
    maintenance(owner, "run", "compaction")
    table = backdate(owner, 130)

    def positions_after_expiry():
        maintenance(owner, "run", "snapshots")
        return [found for old in ancestors_of(table.refresh().current_snapshot(), table.metadata) if (found := old.summary.get(key))]

    assert positions_after_expiry() == ["2"]
    [sink] = maintenance(owner, "status", "snapshots")["sinks"]
    assert sink["keptUntilMs"] - sink["committedMs"] == 720 * HOUR_MS
    assert "keeps the position of" in store.cli("table", "maintenance", "status", f"{owner.path}/n/i").stdout
    with pytest.raises(BadRequestError, match="whole number"):
        set_properties(table, {SINK_HOURS: "90d"})
    set_properties(table, {SINK_HOURS: "140"})
    with pytest.raises(BadRequestError, match="Retain the last 2 snapshots"):
        expire_all(owner)
    assert "can expire in 9 hours" in store.cli("table", "maintenance", "status", owner.path).stdout
    set_properties(table, {SINK_HOURS: "129"})
    assert positions_after_expiry() == []


def test_the_console_shows_warnings_and_positions(console_store, tab):
    owner = Owner(store := console_store(), rows(0))
    assert EmptyCommits(owner.iceberg()).add(**{"total-delete-files": "300000", "flink.job-id": "j", CHECKPOINT: "1"})
    ui = tab(store.console)
    ui.sign_in(store.user, store.password)
    for link in "Tables", "i", "Maintenance":
        ui.follow(link)
    ui.see("Keeps the position of Flink job j")
    ui.check("table-near-limit", "60% of the limit")


def compacts(owner):
    before, run = owner.iceberg().current_snapshot(), maintenance(owner, "run", "compaction")
    has_compacted = owner.iceberg().current_snapshot() != before
    assert has_compacted != ("compaction is paused" in (run["warningMessage"] or "")), run
    return has_compacted


def stage(owner, name, number):
    if name not in (table := owner.iceberg()).refs():
        iceberg_tables.commit(table, branch(name, table.current_snapshot().snapshot_id))
    table.append(rows(number), branch=name)


def swap(owner, name):
    iceberg_tables.move_main(owner.iceberg(), owner.iceberg().refs()[name].snapshot_id)


def test_compaction_is_not_repeated_while_a_lasting_branch_undoes_it(store):
    owner = Owner(store, rows(0))
    for number in 1, 2, 3:
        stage(owner, "staging", number)
        swap(owner, "staging")
        assert compacts(owner) == (number == 1)
    expire_all(owner)
    store.restart()
    assert not compacts(owner)
    owner.iceberg().manage_snapshots().remove_branch("staging").commit()
    assert compacts(owner)
    stage(owner, "staging", 4)
    swap(owner, "staging")
    assert len(list(owner.iceberg().scan().plan_files())) == 2
    assert not compacts(owner)
    owner.iceberg().append(rows(5))
    assert compacts(owner)
    assert sorted(owner.iceberg().scan().to_arrow()["id"].to_pylist()) == list(range(6))


def test_compaction_runs_between_syncs_that_have_their_own_branches(store):
    owner = Owner(store, rows(0))
    owner.append(rows(1))
    for number in 2, 3, 4:
        stage(owner, name := f"sync{number}", number)
        assert compacts(owner) == (number == 2)
        swap(owner, name)
        owner.iceberg().manage_snapshots().remove_branch(name).commit()
        assert compacts(owner)


def test_new_tables_delete_old_metadata_files_unless_told_otherwise(store, caplog):
    owner = Owner(store, rows(0))
    owner.catalog.create_table_transaction("n.staged", rows(0).schema).commit_transaction()
    owner.catalog.create_table("n.off", rows(0).schema, properties={"write.metadata.delete-after-commit.enabled": "false"})
    for name, n_files in ("i", 3), ("staged", 3), ("off", 7):
        table = owner.catalog.load_table(f"n.{name}")
        for n in range(6):
            set_properties(table, {LOG_LENGTH: "2", "n": str(n)})
        assert len(files := metadata_files(owner, table)) == n_files and logged_files(table) <= files
    assert "Failed to delete" not in caplog.text


def test_other_nodes_read_and_maintain_a_table_whose_metadata_files_keep_going(tmp_path, request):
    request.addfinalizer((cluster := Cluster(tmp_path, n_drives=1)).close)
    first, other = cluster.start().nodes[:2]
    owner = Owner(first, rows(0))
    reader, table = owner.share().recipient(node=other), owner.iceberg()
    (tmp_path / "more.csv").write_text("id\n1\n")

    def use():
        for n in range(1, 4):
            other.cli("table", "import", str(tmp_path / "more.csv"), f"{owner.path}/n/i", "--append")
            for job in "compaction", "snapshots":
                other.cli("table", "maintenance", "run", f"{owner.path}/n/i", "--type", job)
            assert reader.ids("i") == [0] + [1] * n

    with ThreadPoolExecutor() as pool:
        using = pool.submit(use)
        while not using.done():
            set_properties(table, {LOG_LENGTH: "1", "n": uuid.uuid4().hex})
        using.result()


def test_the_metadata_files_of_backups_and_under_locks_stay(own_store, tmp_path):
    owner = Owner(store := own_store(n_drives=1), rows(0))
    (tmp_path / "key").write_text(secrets.token_hex(32))
    (tmp_path / "backups").mkdir()
    store.cli("admin", "backup", "configure", "it", str(tmp_path / "backups"), "--key-file", str(tmp_path / "key"), "--every", "off")
    s3, table, kept = store.s3(), owner.iceberg(), set()
    s3.put_bucket_versioning(Bucket=owner.name, VersioningConfiguration={"Status": "Enabled"})
    s3.put_object_lock_configuration(Bucket=owner.name, ObjectLockConfiguration={"ObjectLockEnabled": "Enabled"})
    for n in range(12):
        set_properties(table, {LOG_LENGTH: "3", "n": str(n)})
        if n in (1, 3):
            store.cli("admin", "backup", "create", "it")
            kept.add(table.metadata_location)
        if n == 5:
            s3.put_object_legal_hold(Bucket=owner.name, Key=table.metadata_location.split("/", 3)[3], LegalHold={"Status": "ON"})
            kept.add(table.metadata_location)
    assert metadata_files(owner, table) == kept | logged_files(table)


@pytest.mark.parametrize("promise", ["delay", "pin", "stream"])
def test_a_version_that_is_promised_after_its_metadata_file_was_deleted_outlives_expiry(tmp_path, request, promise):
    clock = MovableClock(store := Store(tmp_path, n_drives=1))
    request.addfinalizer(store.close)
    owner = Owner(store.start(), rows(0))
    owner.append(rows(1))
    own_file = owner.iceberg().metadata_location
    clock.move(seconds=600)
    clock.confirm()
    owner.append(rows(2))
    commits = EmptyCommits(owner.iceberg())
    assert all(commits.add() for _ in range(240))
    assert own_file not in metadata_files(owner, owner.iceberg())
    reader = owner.share_history("--publish", "immediate" if promise == "stream" else "delay:9m").recipient()
    if promise == "pin":
        owner.update("--publish", "manual")

    def check():
        if promise != "stream":
            assert reader.ids("i") == [0, 1]
        else:
            assert len(reader.lines("i", "add", startingVersion=2, endingVersion=2)) == 1

    check()
    expire_all(owner)
    assert all(commits.add() for _ in range(110))
    store.restart()
    check()


def test_a_warning_precedes_the_limit_and_its_remedy_works_at_the_limit(store):
    owner = Owner(store, rows(0))
    set_properties(owner.iceberg(), {LOG_LENGTH: "1"})
    commits = EmptyCommits(backdate(owner, 10))

    def n_near():
        return float(re.search(r"^lakeport_catalog_tables_near_limit (.+)", store.get("/_lakeport/metrics")[1], re.MULTILINE)[1])

    assert commits.add(note="x" * (30 << 20))
    assert not maintenance(owner, "status", "snapshots")["warningMessage"] and n_near() == 0
    assert commits.add(note="x" * (4 << 20))
    assert "53% of the limit" in store.cli("table", "maintenance", "status", owner.path).stdout and n_near() == 1
    [limit] = maintenance(owner, "status", "snapshots")["nearLimits"]
    assert commits.add(note="x" * (limit["limit"] - limit["used"] - (66 << 10)))
    while refusal := commits.add():
        pass
    assert refusal.status_code == 400 and limit["remedy"] in refusal.text
    for command in re.findall("`lakeport (.+?)`", limit["remedy"]):
        store.cli(*command.replace("TABLE", f"{owner.path}/n/i").replace("HOURS", "5").split())
    # The metric follows the last status, and one that the CLI requested during the run may describe the table before it.
    assert not maintenance(owner, "status", "snapshots")["nearLimits"] and n_near() == 0 and commits.add()

    assert commits.add(**{"total-delete-files": "250000"})
    assert [near["name"] for near in maintenance(owner, "status", "compaction")["nearLimits"]] == ["deleteFiles"]
