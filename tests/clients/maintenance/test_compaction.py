"""Compaction of Iceberg tables: their files change and their rows don't, whoever reads them, now or as they were."""


import delta_sharing
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq
import pytest
from pyiceberg.schema import Schema
from pyiceberg.table.snapshots import Snapshot
from pyiceberg.table.update import AddSnapshotUpdate, SetSnapshotRefUpdate, UpgradeFormatVersionUpdate
from pyiceberg.types import NestedField, StringType

from sharing.formats import test_iceberg_shared as stories
from sharing.formats.test_iceberg_shared import ID, content, engine, lake, rows_for

# It writes the deletes that PyIceberg can't write.
import make_iceberg as by_hand

NAMED = Schema(ID, NestedField(2, "name", StringType()))


def append(table, *starts):
    """Ten rows from each of these ids on, in a file each."""
    for start in starts:
        table.append(rows_for(table, *({"id": n, "name": f"n{n % 3}"} for n in range(start, start + 10))))


# Each makes a table with its own name, of at least two files, and says whether PyIceberg can read it.


def appended(catalog, engine):
    append(catalog.create_table("n.appended", NAMED), 0, 10, 20, 30)
    return True


def evolved(catalog, engine):
    for table in stories.evolved(catalog):
        pass
    return True


def partitioned(catalog, engine):
    for table in stories.partitioned(catalog):
        pass
    rows = table.refresh().scan().to_arrow()
    table.append(rows.set_column(0, "id", pc.add(rows["id"], 1_000)))
    return True


def adopted(catalog, engine, name="adopted"):
    """Files that don't say which column is which. One of them got another name since."""
    table = catalog.create_table(f"n.{name}", NAMED)
    for n in range(2):
        path = f"{table.location()}/data/foreign-{n}.parquet"
        with table.io.new_output(path).create() as out:
            pq.write_table(pa.table({"id": [n, n + 10], "name": ["x", None]}), out)
        table.add_files([path])
    with table.update_schema() as schema:
        schema.rename_column("name", "title")
    return True


def positions(catalog, engine):
    """DuckDB marks rows as deleted by their place."""
    engine.execute("CREATE TABLE lake.n.positions AS SELECT range AS id, 'x' || range AS name FROM range(50000)")
    engine.execute("INSERT INTO lake.n.positions SELECT range AS id, 'y' AS name FROM range(50000, 50100)")
    engine.execute("DELETE FROM lake.n.positions WHERE id % 7 = 3")
    return True


def equalities(catalog, engine):
    """Flink deletes rows by their values, those that came before."""
    table = catalog.create_table("n.equalities", NAMED)
    append(table, 0, 10)
    id, name = ("id", pa.int64()), ("name", pa.string())
    by_hand.commit_deletes(table.refresh(), [
        by_hand.equality(table, "ids", {1: id}, [{"id": 3}, {"id": 15}, {"id": 20}]),
        by_hand.equality(table, "pairs", {1: id, 2: name}, [{"id": 4, "name": "n1"}, {"id": 5, "name": "n1"}]),
    ])
    append(table.refresh(), 20)
    return False


def vectors(catalog, engine):
    """A table of format version 3 has deletion vectors."""
    table = catalog.create_table("n.vectors", NAMED)
    append(table, 0, 10)
    first, second = (task.file.file_path for task in table.refresh().scan().plan_files())
    snapshot = Snapshot.model_validate(by_hand.vectors(table, {first: [0, 9], second: [5]}, 0))
    catalog.commit_table(table, (), (
        UpgradeFormatVersionUpdate(format_version=3),
        AddSnapshotUpdate(snapshot=snapshot),
        SetSnapshotRefUpdate(ref_name="main", type="branch", snapshot_id=snapshot.snapshot_id),
    ))
    return True


def values(found):
    return {id: list(row.values()) for id, row in found[1].items()}


def compact(cli, warehouse, name):
    cli("table", "maintenance", "run", f"it/{warehouse}/n/{name}", "--type", "icebergCompaction")


@pytest.mark.parametrize("story", [appended, evolved, partitioned, adopted, positions, equalities, vectors])
def test_rows_stay(lake, shared, engine, cli, story):
    warehouse, catalog = lake
    name = story.__name__
    is_readable = story(catalog, engine)
    profile = shared(f"{name}:uniform:{warehouse}:n:{name}", history=True)

    def duckdb(at=""):
        return sorted(map(repr, engine.execute(f"SELECT * FROM lake.n.{name} {at}").fetchall()))

    def recipient():
        return content(delta_sharing.load_as_pandas(profile.table(name), use_delta_format=True))

    def pyiceberg(**scan):
        return content(catalog.load_table(f"n.{name}").scan(**scan).to_pandas())

    before = catalog.load_table(f"n.{name}").current_snapshot()
    rows = duckdb(), recipient(), is_readable and pyiceberg()
    assert len(rows[0]) == len(rows[1][1]) > 0
    compact(cli, warehouse, name)
    table = catalog.load_table(f"n.{name}")
    after = table.current_snapshot()
    assert (after.parent_snapshot_id, after.summary.operation.value) == (before.snapshot_id, "replace")
    assert int(after.summary["deleted-data-files"]) > int(after.summary["added-data-files"]) > 0
    assert duckdb() == rows[0]
    assert recipient() == rows[1]
    # Whatever was deleted is gone from the files, so PyIceberg can read all of them.
    assert pyiceberg() == (rows[2] or rows[1])
    # Nothing has happened to the files from before.
    assert duckdb(f"AT (VERSION => {before.snapshot_id})") == rows[0]
    if is_readable:
        # Columns have the names that they had then.
        assert values(pyiceberg(snapshot_id=before.snapshot_id)) == values(rows[2])
    compact(cli, warehouse, name)
    assert catalog.load_table(f"n.{name}").current_snapshot() == after, "there is nothing left to do"


@pytest.mark.ci
def test_deletes_of_adopted_files(lake, cli):
    """Nothing but their names says what is deleted of them."""
    warehouse, catalog = lake
    adopted(catalog, None, name="adopted_deletes")
    table = catalog.load_table("n.adopted_deletes")
    by_hand.commit_deletes(table, [by_hand.equality(table, "ids", {1: ("id", pa.int64())}, [{"id": 10}])])
    compact(cli, warehouse, "adopted_deletes")
    table = catalog.load_table("n.adopted_deletes")
    assert table.inspect.files().num_rows == 1
    assert sorted(table.scan().to_arrow()["id"].to_pylist()) == [0, 1, 11]


def test_engines_go_on(lake, engine, cli):
    """They change what was written here as if it were their own."""
    warehouse, catalog = lake
    table = catalog.create_table("n.busy", NAMED)
    append(table, 0, 10, 20)
    for turn in range(3):
        compact(cli, warehouse, "busy")
        engine.execute(f"DELETE FROM lake.n.busy WHERE id = {turn}")
        table = catalog.load_table("n.busy")
        table.delete(f"id = {turn + 10}")
        append(table, turn * 10 + 100)
    compact(cli, warehouse, "busy")
    expected = [*range(3, 10), *range(13, 30), *range(100, 130)]
    table = catalog.load_table("n.busy")
    assert sorted(table.scan().to_arrow()["id"].to_pylist()) == expected
    assert table.inspect.files().num_rows == 1
    assert engine.execute("SELECT count(*) FROM lake.n.busy WHERE name = 'n0'").fetchone() == (
        sum(n % 3 == 0 for n in expected),
    )


@pytest.mark.ci
def test_rows_have_an_identity(lake, engine, cli):
    """Those of a table that just got format version 3 are given one, and are as old as they were."""
    warehouse, catalog = lake
    table = catalog.create_table("n.lineage", NAMED)
    append(table, 0, 10)
    catalog.commit_table(table, (), (UpgradeFormatVersionUpdate(format_version=3),))
    compact(cli, warehouse, "lineage")
    query = "SELECT id, _row_id, _last_updated_sequence_number FROM lake.n.lineage ORDER BY id"
    ids, rows, ages = zip(*engine.execute(query).fetchall())
    assert ids == tuple(range(20)) and sorted(rows) == list(range(20))
    assert ages == (1,) * 10 + (2,) * 10
