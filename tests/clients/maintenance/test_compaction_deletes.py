"""Compaction converts equality deletes, merges delete files and manifests, and changes no row for any reader."""

import datetime as dt
import random
import uuid
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from decimal import Decimal

import delta_sharing
import pyarrow as pa
import pytest
from harness import iceberg_tables, upserts
from harness.upserts import equality_deletes, live_files, manifests_of, position_deletes, row_delta
from pyiceberg.expressions import EqualTo, IsNull
from pyiceberg.manifest import DataFileContent, ManifestContent, ManifestEntry, ManifestEntryStatus
from sharing.formats import test_iceberg_shared
from sharing.protocol.test_sharing_protocol import call, lines_of, query, update

engine, lake = test_iceberg_shared.engine, test_iceberg_shared.lake
DATA, POSITIONS, EQUALITIES = DataFileContent
SCHEMA = pa.schema({"id": pa.int64(), "part": pa.string(), "turn": pa.int64()})
# No data file is small then.
KEEPS_FILES = {"write.target-file-size-bytes": "100"}
MIN_COUNT = "commit.manifest.min-count-to-merge"


@pytest.fixture
def new(lake):
    def create(version=2, schema=SCHEMA, properties=KEEPS_FILES):
        table = lake[1].create_table(f"n.t{uuid.uuid4().hex}", schema, properties=properties | {"format-version": str(min(version, 2))})
        if version == 3:
            iceberg_tables.upgrade(table)
        return table

    return create


def compact(table):
    catalog = table.catalog
    path = f"warehouses/{catalog.properties['warehouse']}/namespaces/n/tables/{table.name()[-1]}/maintenance/icebergCompaction/run"
    response = catalog._session.post(f"{catalog.uri}/v1/{path}", json={})
    assert response.ok, response.text
    run = response.json()["status"]["icebergCompaction"]["lastRun"]
    assert run["status"] == "Successful", run
    table.refresh()
    return run


def is_settled(table):
    before = table.current_snapshot()
    compact(table)
    return table.current_snapshot() == before


def data(table, ids, part="a", turn=0):
    rows = pa.Table.from_pylist([{"id": n, "part": part, "turn": turn} for n in ids], SCHEMA)
    return iceberg_tables.put(table, iceberg_tables.with_ids(rows, 1, 2, 3), [part] * len(table.spec().fields))


def keys(table, ids, *partition):
    return equality_deletes(table, pa.table({"id": pa.array(ids, pa.int64())}), partition)


def read(table, engine):
    """The rows on which PyIceberg and DuckDB agree. PyIceberg refuses a table with equality deletes."""
    rows = Counter(tuple(row.values()) for row in table.refresh().scan().to_arrow().to_pylist())
    assert Counter(engine.execute(f"SELECT * FROM lake.n.{table.name()[-1]}").fetchall()) == rows
    return rows


def rows_of(ids, part="a", turn=0):
    return Counter((n, part, turn) for n in ids)


@pytest.mark.parametrize("version", [2, pytest.param(3, marks=pytest.mark.ci)])
def test_a_large_file_keeps_one_delete_file(new, engine, version):
    table, left = new(version), {*range(70_000), None}
    row_delta(table, [large := data(table, left)])
    for turn, more in enumerate([[None], range(60_000, 69_000), [5, -1]]):
        singles = range(turn * 100, turn * 100 + 20)
        row_delta(table, [keys(table, more), *(keys(table, [n]) for n in singles)])
        left -= {*more, *singles}
        run = compact(table)
        assert (run["files"], run["deleteFiles"], run["newDeleteFiles"]) == (0, 21 + bool(turn), 1)
        [deletes] = live_files(table, POSITIONS)
        assert (deletes.file_format, deletes.record_count) == ("PARQUET" if version == 2 else "PUFFIN", 70_001 - len(left))
        assert read(table, engine) == rows_of(left)
    assert live_files(table, DATA) == [large] and is_settled(table)


@pytest.mark.parametrize("version", [2, 3])
def test_deletes_keep_their_partitions_and_sequence_numbers(new, engine, version):
    table, ids = new(), set(range(50))
    row_delta(table, [data(table, ids, "old")])
    table.update_spec().add_identity("part").commit()
    row_delta(table, files := [data(table, sorted(ids), part) for part in ("a", "b", None)])
    row_delta(table, [position_deletes(table, [(files[0].file_path, 9)], ["a"])])
    if version == 3:
        iceberg_tables.upgrade(table)
    row_delta(table, [keys(table, [1]), equality_deletes(table, pa.table({"id": [2], "part": ["b"]}))], spec_id=0)
    row_delta(table, [data(table, [1, 3], turn=1)], [keys(table, [3], "a"), keys(table, [4], None), keys(table, [5], "old")])
    assert compact(table)["files"] == 0
    deleted = {"old": {1}, "a": {1, 3, 9}, "b": {1, 2}, None: {1, 4}}
    assert read(table, engine) == sum((rows_of(ids - gone, part) for part, gone in deleted.items()), rows_of([1, 3], turn=1))
    assert [len(table.scan(only).to_arrow()) for only in ("part = 'b'", "part IS NULL")] == [48, 48]
    assert len(live_files(table, POSITIONS)) == 4 and is_settled(table)
    engine.execute(f"DELETE FROM lake.n.{table.name()[-1]} WHERE id = 20 AND part = 'b'")
    assert read(table, engine).total() == 193, "DuckDB has replaced only the deletes of that file"


def test_position_deletes_are_merged_and_dangling_ones_dropped(new, engine):
    table = new()
    for start in 0, 100:
        table.transaction().remove_properties(*KEEPS_FILES).commit_transaction()
        table.append(pa.Table.from_pylist([{"id": n, "part": "a", "turn": 0} for n in range(start, start + 100)], SCHEMA))
        table.transaction().set_properties(KEEPS_FILES).commit_transaction()
    for n, n_files in enumerate([1, 2, 3, 4, 1]):
        engine.execute(f"DELETE FROM lake.n.{table.name()[-1]} WHERE id = {n}")
        compact(table)
        assert len(live_files(table, POSITIONS)) == n_files
    assert read(table, engine) == rows_of(range(5, 200))
    table.delete("id < 100")
    row_delta(table, [keys(table, [1_000])])
    run = compact(table)
    assert (run["deleteFiles"], run["newDeleteFiles"], table.current_snapshot().summary["total-delete-files"]) == (2, 0, "0")
    assert read(table, engine) == rows_of(range(100, 200))


@pytest.mark.parametrize("problem", ["twice", "no field ids"])
def test_a_file_that_cannot_be_converted_keeps_its_deletes(new, problem):
    table = new()
    table.update_spec().add_identity("part").commit()
    file = data(table, range(20)) if problem == "twice" else iceberg_tables.put(table, pa.table({"id": range(20)}), ["a"])
    row_delta(table, [file, data(table, range(20), "b")])
    row_delta(table, [needed := keys(table, [1], "a"), keys(table, [1], "b")])
    if problem == "twice":
        row_delta(table, [file])
    warning = compact(table)["warningMessage"]
    assert file.file_path in warning and "1 equality delete file" in warning
    assert live_files(table, EQUALITIES) == [needed] and is_settled(table)
    assert len(table.scan("part = 'b'").to_arrow()) == 19


@pytest.mark.parametrize("version, values", [
    (1, pa.array([-300, 2, 256, None], pa.int32())),
    (2, pa.array([-1, 1, 2**40])),
    (2, pa.array(["", "z", "é"])),
    (2, pa.array([False, True])),
    (2, pa.array([Decimal("-1.29"), Decimal("0.00"), Decimal("1.28")])),
    (2, pa.array([dt.date(1969, 1, 1), dt.date(2026, 1, 1)])),
    (2, pa.array([-0.5, 2.5])),
], ids=lambda value: str(getattr(value, "type", value)))
def test_merged_manifests_find_every_partition(new, engine, version, values):
    table = new(version, pa.schema({"part": values.type}), {MIN_COUNT: str(len(values))})
    table.update_spec().add_identity("part").commit()
    for at in range(len(values)):
        assert is_settled(table)
        table.append(pa.table({"part": values[at:at + 1]}))
    before, run = read(table, engine), compact(table)
    assert run["manifests"] == len(values)
    [manifest] = manifests_of(table)
    assert bool(manifest.partitions) != pa.types.is_floating(values.type)
    for value in values.to_pylist():
        assert len(table.scan(IsNull("part") if value is None else EqualTo("part", value)).to_arrow()) == 1
        found = engine.execute(f"SELECT part FROM lake.n.{table.name()[-1]} WHERE part = ?", [value]).fetchall()
        assert found == [(value,)] * (value is not None)
    assert read(table, engine) == before and is_settled(table)


@pytest.mark.parametrize("version, properties", [(2, {}), (2, KEEPS_FILES), (3, KEEPS_FILES)])
def test_maintenance_keeps_up_with_an_upsert_job(new, engine, version, properties):
    table, model, rng = new(version, properties=properties | {MIN_COUNT: "8"}), dict.fromkeys(range(5_000), 0), random.Random(1)
    row_delta(table, [data(table, model)])

    def write(table):
        for turn in range(1, 41):
            ids = rng.sample(range(1_000), 20)
            # A key that comes twice in a checkpoint is deleted by its position.
            file = data(table, ids[:version == 2] + ids, turn=turn)
            own = [position_deletes(table, [(file.file_path, 0)])] if version == 2 else []
            row_delta(table, [file], [keys(table, ids), *own])
            model.update(dict.fromkeys(ids, turn))

    with ThreadPoolExecutor(1) as thread:
        writer, runs = thread.submit(write, table.catalog.load_table(table.name())), []
        while not writer.done():
            runs.append(compact(table))
        writer.result()
    assert sum(run.get("deleteFiles", 0) for run in runs) > 0
    assert not [run for run in runs if "warningMessage" in run], "no work was discarded"
    compact(table)
    assert read(table, engine) == Counter((n, "a", turn) for n, turn in model.items())
    assert len(live_files(table, POSITIONS)) < len(live_files(table, DATA)) + 5 and len(manifests_of(table)) <= 10


@pytest.mark.parametrize("version", [2, 3])
@pytest.mark.parametrize("options", [[], ["--rewrite", "on"], ["--row-filter", "id < 50"]], ids=" ".join)
def test_a_conversion_is_no_change_for_recipients(new, lake, shared, cli, version, options):
    table = new(version, properties=KEEPS_FILES | {MIN_COUNT: "2"})
    row_delta(table, [data(table, range(100))])
    profile, expected = shared(f"t:uniform:{lake[0]}:n:{table.name()[-1]}", history=True), Counter()
    if options:
        update(cli, profile, *options)

    def latest():
        return int(call(profile, "GET", "schemas/s/tables/t/version").headers["delta-table-version"])

    start = latest() + 1
    for turn in 1, 2, 3:
        row_delta(table, [data(table, [turn, 50 + turn], turn=turn)], [keys(table, [turn, 50 + turn])])
        upserted, before = latest(), iceberg_tables.read(profile.table("t"), use_delta_format=True)
        for n in [turn] if "--row-filter" in options else [turn, 50 + turn]:
            expected.update({(upserted, n, 0): -1, (upserted, n, turn): 1})
        assert compact(table)["newDeleteFiles"] == 1 and latest() == upserted + 1
        assert len(lines_of(query(profile, startingVersion=upserted + 1))) == 2, "only the protocol and the metadata"
        assert iceberg_tables.read(profile.table("t"), use_delta_format=True) == before
    feed, net = delta_sharing.load_table_changes_as_pandas(profile.table("t"), starting_version=start, use_delta_format=True), Counter()
    for row in feed.to_dict("records"):
        net[row["_commit_version"], row["id"], row["turn"]] += 1 if row["_change_type"] == "insert" else -1
    assert net == expected and set(feed["_commit_version"]) == {commit for commit, _, _ in expected}


@pytest.mark.parametrize("version", [2, 3])
def test_an_engine_cannot_commit_a_rewrite_that_relies_on_converted_deletes(new, engine, version):
    table = new(version)
    row_delta(table, [touched := data(table, range(20))], [untouched := data(table, range(20, 40))])
    row_delta(table, [keys(table, [0])])
    compact(table)

    def rewrite(old, ids, read_at):
        snapshot_id = table.refresh().metadata.new_snapshot_id()
        entries = [ManifestEntry.from_args(status=status, snapshot_id=snapshot_id, sequence_number=number, data_file=file)
                   for status, number, file in [(ManifestEntryStatus.DELETED, 1, old),
                                                (ManifestEntryStatus.ADDED, read_at, data(table, ids))]]
        kept = [one for one in manifests_of(table)
                if one.content != ManifestContent.DATA or one.fetch_manifest_entry(table.io)[0].data_file != old]
        return upserts.try_commit(table, snapshot_id, "replace", [upserts.write_entries(table, snapshot_id, 0, entries), *kept])

    refused = rewrite(touched, range(20), read_at=1)
    assert refused.status_code == 409 and "Run the rewrite again" in refused.text
    assert rewrite(untouched, range(20, 40), read_at=1).ok
    assert rewrite(touched, range(1, 20), read_at=2).ok
    assert compact(table)["deleteFiles"] == 1
    assert read(table, engine) == rows_of(range(1, 40))
