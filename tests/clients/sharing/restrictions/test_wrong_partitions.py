"""A partition value counts only if the file's bounds agree with it, and hints prune by partitions before files are copied."""

import datetime as dt
import json

import delta_sharing
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from harness import duck, iceberg_tables
from harness.rule_owner import Owner, counted
from harness.store import Store
from pyiceberg.conversions import to_bytes
from pyiceberg.transforms import BucketTransform, DayTransform, IdentityTransform, MonthTransform, TruncateTransform

START = dt.datetime(2026, 3, 1, tzinfo=dt.UTC)
FIRST_DAY = (START.date() - dt.date(1970, 1, 1)).days
SECOND_DAY = "seen >= '2026-03-02 00:00:00'"


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    started = Store(tmp_path_factory.mktemp("partitions"), n_drives=1).start()
    yield started
    started.close()


def rows(numbers):
    """One row for each hour, of the tenants t0 and t1 in turn."""
    numbers = list(numbers)
    return pa.table({"id": pa.array(numbers, pa.int64()), "tenant": pa.array([f"t{n % 2}" for n in numbers], pa.string()),
                     "seen": pa.array([START + dt.timedelta(hours=n) for n in numbers], pa.timestamp("us", "UTC"))})


def partitioned(store, column, transform):
    owner = Owner(store, rows([]))
    owner.iceberg().update_spec().add_field(column, transform, "p").commit()
    return owner


def misplace(owner, source, partition, has_bounds=True):
    """Commits one file with this partition value, whatever its rows are."""
    table, facts = owner.iceberg(), {}
    if has_bounds:
        for name, bound in ("lower_bounds", min), ("upper_bounds", max):
            fields = table.schema().fields
            facts[name] = {field.field_id: to_bytes(field.field_type, bound(source[field.name].to_pylist())) for field in fields}
    iceberg_tables.adopt(table, [iceberg_tables.put(table, iceberg_tables.with_ids(source, 1, 2, 3), [partition], **facts)], mapping=False)


def write_local_days(owner):
    """DuckDB computes `day(seen)` in the time zone of its session."""
    with duck.open_lake(owner.store.endpoint, owner.name, owner.store.user, owner.store.password) as writer:
        writer.execute("SET TimeZone = 'America/New_York'")
        writer.register("source", rows(range(48)))
        writer.execute("INSERT INTO lake.n.i FROM source")


def maintain(owner, *options):
    owner.store.cli("table", "maintenance", "run", f"{owner.path}/n/i", *options)


def by_partition(owner):
    """The partition value and the ids of each data file."""
    table = owner.iceberg()
    files = [task.file for task in table.scan().plan_files()]
    ids = [sorted(pq.read_table(table.io.new_input(file.file_path).open())["id"].to_pylist()) for file in files]
    return sorted(zip((file.partition[0] for file in files), ids, strict=True), key=lambda pair: pair[1])


def findings(owner, *options):
    printed = owner.store.cli("share", "doctor", owner.path, "--table", "s/i", "--json", *options, check=False).stdout
    return [finding for finding in map(json.loads, printed.splitlines()) if finding.get("check") == "partitions"]


def copies(store):
    return counted(store, "lakeport_sharing_rewrites_total")


@pytest.mark.ci
def test_local_days_lose_no_row_and_are_named_and_repaired(store):
    owner = partitioned(store, "seen", DayTransform())
    write_local_days(owner)
    reader = owner.share_history("--row-filter", SECOND_DAY).recipient()
    assert reader.ids("i") == list(range(24, 48))
    assert sorted(delta_sharing.load_table_changes_as_pandas(reader.url("i"), starting_version=0)["id"]) == list(range(24, 48))
    (finding,) = findings(owner)
    assert finding["result"] == "failed" and finding["message"].startswith("2 files are in a wrong partition by 'p'")
    assert sum(task.file.file_path in finding["message"] for task in owner.iceberg().scan().plan_files()) == 2
    iceberg_tables.run_remedy(store.cli, finding["remedy"])
    days = {day: sorted(n for own, ids in by_partition(owner) if own == day for n in ids) for day, _ in by_partition(owner)}
    assert days == {FIRST_DAY: list(range(24)), FIRST_DAY + 1: list(range(24, 48))}
    assert len(owner.iceberg().scan(row_filter="seen >= '2026-03-02T00:00:00+00:00'").to_arrow()) == 24
    assert [finding["result"] for finding in findings(owner, "--from-server")] == ["ok"]
    assert reader.ids("i") == list(range(24, 48))


def test_hints_keep_the_files_of_local_days(store):
    owner = partitioned(store, "seen", DayTransform())
    write_local_days(owner)
    reader = owner.share("--row-filter", "tenant = 't0'").recipient()
    hint = iceberg_tables.hint("greaterThan", "seen", "timestamp", "2026-03-02T01:00:00.000Z")
    assert [row["id"] for row in reader.pandas("i", jsonPredicateHints=hint) if row["id"] > 25] == list(range(26, 48, 2))


@pytest.mark.parametrize("has_bounds", [True, False], ids=["bounds", "no_bounds"])
@pytest.mark.parametrize(("column", "transform", "partition", "where", "expected"), [
    ("seen", DayTransform(), FIRST_DAY, SECOND_DAY, [24, 25]), ("seen", MonthTransform(), 1, SECOND_DAY, [24, 25]),
    ("id", TruncateTransform(4), 20, "id >= 24", [24, 25]), ("tenant", TruncateTransform(2), "t0", "tenant = 't1'", [23, 25]),
    ("id", BucketTransform(1000), 0, "id = 25", [25])], ids=["day", "month", "truncate", "prefix", "bucket"])
def test_a_wrong_derived_value_drops_no_row(store, column, transform, partition, where, expected, has_bounds):
    owner = partitioned(store, column, transform)
    misplace(owner, rows(range(22, 26)), partition, has_bounds)
    assert owner.share("--row-filter", where).recipient().ids("i") == expected
    maintain(owner, "--rewrite-all")
    of_id = transform.transform(owner.iceberg().schema().find_type(column))
    placed = {n: partition for partition, ids in by_partition(owner) for n in ids}
    assert placed == {row["id"]: of_id(row[column]) for row in rows(range(22, 26)).to_pylist()}


@pytest.mark.parametrize("option", [pytest.param("--partition-filter", marks=pytest.mark.ci), "--row-filter"])
def test_a_wrong_identity_value_shows_no_other_tenant(store, option):
    owner = partitioned(store, "tenant", IdentityTransform())
    misplace(owner, rows(range(4)), "t0")
    owner.iceberg().append(rows([4, 5]))
    owner.share().update("--table", "s/i", option, "tenant = current_recipient('tenant')")
    for tenant, expected in ("t0", [0, 2, 4]), ("t1", [1, 3, 5]), ("t2", []):
        assert owner.recipient(tenant, f"tenant={tenant}").ids("i") == expected


def test_compaction_merges_no_misplaced_file_with_a_right_one(store):
    owner = partitioned(store, "seen", DayTransform())
    for n in 0, 1:
        owner.iceberg().append(rows([n]))
        misplace(owner, rows([24 + n]), FIRST_DAY)
    maintain(owner, "--type", "icebergCompaction")
    assert by_partition(owner) == [(FIRST_DAY, [0, 1]), (FIRST_DAY, [24, 25])]


def test_rows_that_move_to_another_partition_stay_deleted(store):
    owner = partitioned(store, "seen", DayTransform())
    misplace(owner, rows(range(22, 26)), FIRST_DAY)
    iceberg_tables.delete_by_value(owner.iceberg(), pa.table({"id": [22, 24]}), 1, partition=[FIRST_DAY])
    iceberg_tables.delete_by_value(owner.iceberg(), pa.table({"id": [25]}), 1, partition=[FIRST_DAY + 1])
    maintain(owner, "--rewrite-all")
    assert by_partition(owner) == [(FIRST_DAY, [23]), (FIRST_DAY + 1, [25])]
    assert owner.share().recipient().ids("i") == [23, 25]


@pytest.mark.parametrize(("column", "transform", "hint", "n_files"), [
    pytest.param("seen", DayTransform(), "seen >= '2026-03-03T00:00:00Z'", 1, marks=pytest.mark.ci),
    ("seen", MonthTransform(), "seen < '2026-03-01T00:00:00Z'", 0), ("id", TruncateTransform(24), "id < 30", 2),
    ("id", BucketTransform(4), "id IN (7)", 1), ("tenant", IdentityTransform(), "tenant = 't1'", 1)],
    ids=["day", "month", "truncate", "bucket", "identity"])
def test_hints_prune_by_partitions_before_copying(store, column, transform, hint, n_files):
    owner = partitioned(store, column, transform)
    owner.iceberg().append(rows(range(72)))
    # Each file has rows that pass and rows that don't.
    reader = owner.share("--row-filter", f"id IN ({', '.join(str(n) for n in range(72) if n % 3)})").recipient()
    before = copies(store)
    assert len(reader.lines("i", predicateHints=[hint])) == n_files == copies(store) - before


def test_hints_use_the_bounds_of_withheld_rows_only_on_request(store):
    owner = partitioned(store, "seen", DayTransform())
    owner.iceberg().append(rows(range(72)))
    reader = owner.share().recipient()
    for tenant, options, n_copies in ("t0", [], 3), ("t1", ["--prune-before-copy", "on"], 1):
        owner.update("--row-filter", f"tenant = '{tenant}'", *options)
        before = copies(store)
        assert len(reader.lines("i", predicateHints=["id < 10"])) == 1
        assert copies(store) - before == n_copies
