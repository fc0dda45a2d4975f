"""`lakeport table import` keeps a table up to date: partitions, overwrites, new columns, and objects as input."""

import datetime
import gzip
import io
import json
import subprocess

import delta_sharing
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from conftest import ACCESS_KEY, BINARY, ENDPOINT, SECRET_KEY
from deltalake import write_deltalake
from harness import duck
from pyiceberg.types import StringType

from imports import test_import_tables as base
from imports.test_import_tables import parquet, written

catalog, iceberg, delta, table, relay = base.catalog, base.iceberg, base.delta, base.table, base.relay


@pytest.fixture(scope="module")
def db(warehouse, catalog):
    with duck.open_lake(ENDPOINT, warehouse, ACCESS_KEY, SECRET_KEY) as connection:
        yield connection


def ids(table):
    return [row["id"] for row in table.rows()]


def test_a_partitioned_table_is_overwritten_under_its_share(table, shared, tmp_path):
    regions = ["eu/west", "a b=c%", None, "eu/west"]
    first = parquet(tmp_path / "a.parquet", id=range(4), region=regions)
    # A table that does not exist is created.
    assert "created: 4 rows in 3 files" in table.imports(first, "--partition-by", "REGION", "--overwrite").stdout
    table.check([{"id": n, "region": region} for n, region in enumerate(regions)])
    address = shared(table.spec).table("t")

    def identity():
        return table.load().metadata.table_uuid if table.form == "iceberg" else table.load().metadata().id

    before, second = identity(), written(tmp_path / "b.csv", "id,region\n7,us\n8,eu/west\n")
    assert "partitioned by 'region'" in table.refuses(2, second, "--overwrite", "--partition-by", "id")
    table.imports(second, "--overwrite", "--dry-run")
    table.refuses(1, second, written(tmp_path / "bad.csv", "id\nx\n"), "--overwrite")
    assert ids(table) == [0, 1, 2, 3]
    result = table.imports(second, "--overwrite", "--partition-by", "region", "--json").stdout
    assert '"overwritten":true' in result.replace(" ", "")
    assert (ids(table), identity()) == ([7, 8], before)
    assert sorted(delta_sharing.load_as_pandas(address)["id"]) == [7, 8]
    table.imports(written(tmp_path / "c.csv", "id,region\n"), "--overwrite", "--yes")
    assert ids(table) == []


def test_engines_prune_by_iceberg_transforms(iceberg, db, tmp_path):
    times = [datetime.datetime(1969, 12, 30, 23, tzinfo=datetime.UTC) + datetime.timedelta(hours=13 * n) for n in range(12)]
    path = parquet(tmp_path / "a.parquet", **{"id": range(12), "ts": times, "the name": [f"{n % 2}ä{n}" for n in range(12)]})
    iceberg.imports(path, "--partition-by", "day(ts),bucket(4,id)", "--partition-by", "truncate(2,the name)")
    loaded = iceberg.load()
    assert [str(field.transform) for field in loaded.spec().fields] == ["day", "bucket[4]", "truncate[2]"]
    day, bucket, _ = (field.transform.transform(loaded.schema().find_type(field.source_id)) for field in loaded.spec().fields)
    expected = {(day(int(at.timestamp()) * 10**6), bucket(n), f"{n % 2}ä") for n, at in enumerate(times)}
    assert {tuple(task.file.partition[n] for n in range(3)) for task in loaded.scan().plan_files()} == expected
    assert loaded.scan(row_filter="id = 5").to_arrow()["id"].to_pylist() == [5]
    query = f"SELECT id FROM lake.{iceberg.name} WHERE ts < TIMESTAMPTZ '1970-01-01 00:00:00+00' ORDER BY id"
    assert db.execute(query).fetchall() == [(0,), (1,)]


def test_partitioning_that_a_table_cannot_have_creates_nothing(table, tmp_path):
    path = written(tmp_path / "a.csv", "id,name\n1,x\n")
    for fields in "other", "day(name)", "id,ID", "bucket(id)":
        assert "--partition-by" in table.refuses(2, path, "--partition-by", fields)
    table.refuses(5, path, "--append")


@pytest.mark.ci
def test_an_overwrite_removes_delete_files(iceberg, db, tmp_path):
    db.execute(f"CREATE TABLE lake.{iceberg.name} AS SELECT range AS id FROM range(10)")
    db.execute(f"DELETE FROM lake.{iceberg.name} WHERE id < 3")
    iceberg.imports(written(tmp_path / "a.csv", "id\n1\n20\n"), "--overwrite")
    summary = iceberg.load().current_snapshot().summary
    assert [summary[name] for name in ("removed-delete-files", "total-delete-files", "total-records")] == ["1", "0", "2"]
    assert db.execute(f"SELECT id FROM lake.{iceberg.name} ORDER BY id").fetchall() == [(1,), (20,)]
    assert ids(iceberg) == [1, 20]


def test_an_overwrite_in_the_change_feed_and_of_an_append_only_table(delta, storage_options, tmp_path):
    rows, feed = pa.table({"id": [1, 2], "p": ["a", "b"]}), {"delta.enableChangeDataFeed": "true"}
    write_deltalake(delta.uri, rows, partition_by=["p"], configuration=feed, storage_options=storage_options)
    path = written(tmp_path / "a.csv", "id,p\n3,a\n")
    delta.imports(path, "--overwrite")
    changes = pa.table(delta.load().load_cdf(starting_version=1).read_all()).to_pylist()
    assert sorted((row["id"], row["p"], row["_change_type"]) for row in changes) == [
        (1, "a", "delete"), (2, "b", "delete"), (3, "a", "insert"),
    ]
    delta.load().alter.set_table_properties({"delta.appendOnly": "true"})
    assert "append-only" in delta.refuses(7, path, "--overwrite")
    delta.imports(path, "--append")
    assert ids(delta) == [3, 3]


def test_an_overwrite_when_the_commit_is_disturbed(table, relay, cli, tmp_path):
    def other_writer_first():
        table.imports(written(tmp_path / "other.csv", "id\n9\n"), "--append")

    table.imports(written(tmp_path / "a.csv", "id\n0\n"))
    for n, disturbance in (1, lambda: True), (2, other_writer_first):
        relay.before_commit = disturbance
        path, target = written(tmp_path / "b.csv", f"id,c{n}\n{n},x\n"), table.target.replace("it/", "relayed/", 1)
        cli("table", "import", str(path), target, "--format", table.form, "--overwrite", "--add-columns")
        assert not hasattr(relay, "before_commit")
        assert [(row["id"], row[f"c{n}"]) for row in table.rows()] == [(n, "x")]


@pytest.mark.ci
def test_new_columns_and_fields(table, tmp_path):
    table.imports(written(tmp_path / "a.jsonl", '{"id": 1, "at": {"x": 1}}'))
    column = written(tmp_path / "b.jsonl", '{"id": 2, "at": {"x": 2}, "zip": "01234"}')
    field = written(tmp_path / "c.jsonl", '{"id": 3, "at": {"x": 3, "y": "new"}}')
    for path in column, field, parquet(tmp_path / "d.parquet", id=[4], at=[{"x": 4, "y": "new"}]):
        assert "--add-columns" in table.refuses(1, path, "--append")
    assert "no column in common" in table.refuses(1, written(tmp_path / "e.csv", "x,y\n7,8\n"), "--append", "--add-columns")
    table.imports(column, field, "--append", "--add-columns")
    assert table.rows() == [
        {"id": 1, "at": {"x": 1, "y": None}, "zip": None},
        {"id": 2, "at": {"x": 2, "y": None}, "zip": "01234"},
        {"id": 3, "at": {"x": 3, "y": "new"}, "zip": None},
    ]


def test_a_new_column_remembers_its_decimal_separator(table, tmp_path):
    table.imports(written(tmp_path / "a.tsv", "id\tname\n1\tx\n"))
    table.imports(written(tmp_path / "b.tsv", "id\tprice\n2\t1.250,50\n"), "--append", "--add-columns")
    table.imports(written(tmp_path / "c.tsv", "id\tprice\n3\t2.500\n"), "--append")
    assert [row["price"] for row in table.rows()] == [None, 1250.5, 2500]


def test_a_new_column_does_not_revive_a_dropped_one(iceberg, tmp_path):
    iceberg.imports(written(tmp_path / "a.csv", "id,v\n1,old\n"))
    iceberg.load().update_schema().delete_column("v").commit()
    iceberg.imports(written(tmp_path / "b.csv", "id,v\n2,new\n"), "--append", "--add-columns")
    iceberg.check([{"id": 1, "v": None}, {"id": 2, "v": "new"}], delta_formats=[True])
    assert iceberg.load().schema().find_type("v") == StringType()


def test_objects_prefixes_and_patterns(table, s3, bucket, tmp_path):
    pq.write_table(pa.table({"id": [3]}), body := io.BytesIO())
    for key, content in {
        "in/y=1/a b.csv": b"id\n1\n", "in/y=2/b.csv.gz": gzip.compress(b"id\n2\n"), "in/_SUCCESS": b"", "in/y=3/": b"",
        "in/_temporary/c.csv": b"id\n9\n", "inner/y=3/c.parquet": body.getvalue(), "inner/y=3/notes.csv": b"x\n1\n",
    }.items():
        s3.put_object(Bucket=bucket, Key=key, Body=content)
    table.imports(f"it/{bucket}/in", "--partition-by", "y")
    assert "different formats" in table.refuses(1, f"it/{bucket}/inner/", "--append")
    table.imports(f"it/{bucket}/inner/**/*.parquet", f"it/{bucket}/in/y=1/a b.csv", "--append")
    assert [(row["id"], row["y"]) for row in table.rows()] == [(1, 1), (1, 1), (2, 2), (3, 3)]
    assert "no such file or object" in table.attempt(f"it/{bucket}/missing.csv", "--overwrite").stderr


def test_the_files_of_a_table_are_no_input(delta, cli, bucket, tmp_path):
    delta.imports(written(tmp_path / "a.csv", "id\n1\n"))
    for source in delta.target, f"it/{bucket}", f"{delta.target}/*.parquet":
        assert "belongs to a Delta table" in cli.run("table", "import", source, "--dry-run").stderr


def test_a_local_path_wins_over_an_object(cli, s3, bucket, tmp_path):
    def preview():
        command = [BINARY, "table", "import", f"it/{bucket}/a.csv", "--dry-run", "--json"]
        return subprocess.run(command, cwd=tmp_path, check=True, capture_output=True, text=True).stdout

    s3.put_object(Bucket=bucket, Key="a.csv", Body=b"id\n1\n")
    assert json.loads(preview())["preview"] == [["1"]]
    written(tmp_path / "it" / bucket / "a.csv", "id\n2\n")
    assert json.loads(preview())["preview"] == [["2"]]
