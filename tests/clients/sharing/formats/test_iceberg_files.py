"""The files that Iceberg clients get of an unrestricted table: which are replaced, and which the credentials open."""

import datetime as dt
import io
import uuid

import polars as pl
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import sharing_owner
from conftest import ACCESS_KEY, ENDPOINT, SECRET_KEY
from harness import duck, iceberg_tables
from harness.delta_writer import DeltaWriter
from harness.rule_readers import data_files, iceberg_texts, status_of, vended
from pyiceberg.catalog import load_catalog
from pyiceberg.exceptions import RESTError

namespace, share = sharing_owner.namespace, sharing_owner.share

ROWS = pa.table({"id": [1, 2, 3, 4, 5], "part": ["a", "a", "b", "b", "c"], "name": ["Ada", "Zoe-gone", "Bo", "Cy", "Di"],
                 "ssn": [f"ssn-{n}" for n in range(5)]})
UNKNOWN_CLIENT = {"User-Agent": "GoIceberg/v0.7.0"}
JAVA = {"User-Agent": "Apache-HttpClient/5.5", "X-Client-Version": "Apache Iceberg 1.10.0 (commit 1)"}


class IcebergSource:
    """An Iceberg table with a file for each partition of `ROWS`."""

    def __init__(self, warehouse, catalog, name):
        self.warehouse, self.name, self.spec = warehouse, name, f"t:uniform:{warehouse}:{name}:t"
        self.table = catalog.create_table(f"{name}.t", ROWS.schema)
        with self.table.update_spec() as update:
            update.add_identity("part")
        self.append(ROWS)

    def append(self, rows):
        self.table.refresh().append(rows)

    def delete(self, keys):
        with duck.open_lake(ENDPOINT, self.warehouse, ACCESS_KEY, SECRET_KEY) as lake:
            lake.execute(f"DELETE FROM lake.{self.name}.t WHERE id IN ({', '.join(map(str, keys))})")

    def drop_column(self, name):
        with self.table.refresh().update_schema() as update:
            update.delete_column(name)


@pytest.fixture
def iceberg(warehouse, namespace):
    return IcebergSource(warehouse, *namespace)


@pytest.fixture
def delta(s3, bucket):
    writer = DeltaWriter(s3, bucket, "t", ROWS.schema, partition="part")
    writer.spec = f"t:delta:{bucket}:t"
    writer.append(ROWS)
    return writer


@pytest.fixture(params=["iceberg", "delta"])
def source(request):
    return request.getfixturevalue(request.param)


def load_as(share, headers):
    catalog = load_catalog("shared", type="rest", uri=share.profile["icebergEndpoint"], warehouse=share.name,
                           token=share.profile["bearerToken"])
    catalog._session.headers.update(headers)
    return catalog.load_table("s.t")


def in_duckdb(share, query="FROM shared.s.t ORDER BY id"):
    with duck.connect() as connection:
        connection.execute("SET TimeZone = 'Asia/Tokyo'")
        connection.execute(f"""ATTACH '{share.name}' AS shared
                               (TYPE iceberg, ENDPOINT '{share.profile["icebergEndpoint"]}', TOKEN '{share.profile["bearerToken"]}')""")
        return connection.execute(query).to_arrow_table().to_pylist()


def check_clients(share, expected):
    table = share.iceberg()
    assert table.scan().to_arrow().sort_by("id").to_pylist() == expected
    assert pl.scan_iceberg(table).collect().sort("id").to_dicts() == expected
    assert in_duckdb(share) == expected


def replaced(table):
    return [path for path in data_files(table) if "/.lakeport-generated/" in path]


def stored_rows(table):
    return [row for path in data_files(table) for row in pq.read_table(io.BytesIO(table.io.new_input(path).open().read())).to_pylist()]


@pytest.mark.ci
def test_only_files_with_deleted_rows_are_replaced(source, share):
    share.create(source.spec)
    before = share.iceberg()
    assert (len(data_files(before)), replaced(before)) == (3, [])
    source.delete([2, 5])
    check_clients(share, [row for row in ROWS.to_pylist() if row["id"] in (1, 3, 4)])
    table = share.iceberg()
    tasks = {task.file.partition[0]: task for task in table.scan().plan_files()}
    assert sorted(tasks) == ["a", "b"] and not any(task.delete_files for task in tasks.values())
    assert replaced(table) == [tasks["a"].file.file_path] and tasks["a"].file.record_count == 1
    assert "Zoe" not in "".join(iceberg_texts(table))
    for row_filter, partition in (("part = 'b'", "b"), ("id = 1", "a"), ("id > 1", "b")):
        assert [task.file.partition[0] for task in table.scan(row_filter).plan_files()] == [partition], row_filter
    s3 = vended(table)
    assert {path for path in data_files(before) if status_of(s3, path) == 200} == {tasks["b"].file.file_path}
    assert status_of(s3, before.current_snapshot().manifest_list) == 403
    assert before.scan().count() == len(before.scan().to_arrow()) == 5, "a read that began earlier goes on"


@pytest.mark.ci
def test_dropped_columns_are_spliced_out(source, share):
    share.create(source.spec)
    originals = data_files(share.iceberg())
    source.drop_column("ssn")
    later = pa.table({"id": [6], "part": ["d"], "name": ["Ed"]})
    source.append(later)
    check_clients(share, ROWS.drop(["ssn"]).to_pylist() + later.to_pylist())
    table = share.iceberg()
    assert (len(data_files(table)), len(replaced(table))) == (4, 3)
    assert "ssn-" not in "".join(iceberg_texts(table))
    assert len(list(table.scan("id = 3").plan_files())) == 1
    assert {status_of(vended(table), path) for path in originals} == {403}


def test_the_stored_manifests_and_delete_files_stay_closed(iceberg, share):
    iceberg.delete([2])
    share.create(iceberg.spec)
    own = iceberg.table.refresh()
    manifests = own.current_snapshot().manifests(own.io)
    (task,) = [task for task in own.scan().plan_files() if task.delete_files]
    closed = [own.current_snapshot().manifest_list, *(one.manifest_path for one in manifests), task.file.file_path,
              *(file.file_path for file in task.delete_files)]
    s3 = vended(share.iceberg())
    assert {status_of(s3, uri) for uri in closed} == {403}


def test_all_history_is_served_as_stored(iceberg, share):
    iceberg.delete([2])
    iceberg.drop_column("ssn")
    share.create(iceberg.spec, "--history", "on")
    assert replaced(share.iceberg()) == []
    assert [row["id"] for row in in_duckdb(share)] == [1, 3, 4, 5]


def test_equality_deletes_and_types_that_delta_lacks(warehouse, namespace, share):
    catalog, name = namespace
    rows = pa.table({"id": [1, 2], "at": pa.array([dt.time(1), dt.time(2)], pa.time64("us")),
                     "code": pa.array([b"ab", b"cd"], pa.binary(2))})
    own = catalog.create_table(f"{name}.t", rows.schema)
    own.append(rows)
    iceberg_tables.delete_by_value(own, pa.table({"id": [2]}), 1)
    share.create(f"t:uniform:{warehouse}:{name}:t")
    table = share.iceberg()
    assert table.schema() == own.schema()
    assert table.scan().to_arrow().to_pylist() == in_duckdb(share) == rows.slice(0, 1).to_pylist()


def test_a_dropped_partition_column_leaves_the_manifests(iceberg, share):
    iceberg.append(pa.table({"id": [6], "part": ["secret-part"], "name": ["Ed"], "ssn": ["x"]}))
    with iceberg.table.update_spec() as update:
        update.remove_field("part")
    iceberg.drop_column("part")
    share.create(iceberg.spec)
    assert "secret-part" not in "".join(iceberg_texts(share.iceberg()))


def test_erased_copies_are_made_again(source, share):
    source.delete([2])
    share.create(source.spec)
    table = share.iceberg()
    (copy,) = replaced(table)
    share.cli("table", "share", "erase-copies", share.path, "--table", "s/t")
    assert status_of(vended(table), copy) == 200


def test_never_refuses_copies_and_serves_splices(source, share):
    source.drop_column("ssn")
    share.create(source.spec, "--rewrite", "never")
    assert len(replaced(share.iceberg())) == 3
    source.delete([2])
    with pytest.raises(RESTError, match="--rewrite never"):
        share.iceberg()


def test_a_stream_from_a_start_version_has_no_earlier_rows(source, share):
    source.delete([2])
    share.create(source.spec, "--start-version", "current")
    first = share.iceberg()
    assert sorted(first.incremental_append_scan().to_arrow()["id"].to_pylist()) == [1, 3, 4, 5]
    source.append(pa.table({"id": [6], "part": ["a"], "name": ["Ed"], "ssn": ["x"]}))
    table = share.iceberg()
    since = table.incremental_append_scan(from_snapshot_id_exclusive=first.current_snapshot().snapshot_id)
    assert since.to_arrow()["id"].to_pylist() == [6]
    assert sorted(table.incremental_append_scan().to_arrow()["id"].to_pylist()) == [1, 3, 4, 5, 6]


@pytest.mark.ci
def test_credentials_with_history_open_only_named_files(iceberg, share, cli, s3):
    own, bucket = iceberg.table, iceberg.warehouse
    landing = f"landing-{uuid.uuid4().hex}"
    cli("table", "location", "add", f"it/{bucket}/{iceberg.name}/t", f"s3://{bucket}/{landing}")
    s3.put_object(Bucket=bucket, Key=f"{landing}/payroll.csv", Body=b"private")
    first = data_files(own)
    orphan = iceberg_tables.put(own, ROWS).file_path
    own.manage_snapshots().create_branch(own.current_snapshot().snapshot_id, "audit").commit()
    own.append(ROWS, branch="audit")
    staged = own.snapshot_by_name("audit")
    on_branch = {task.file.file_path for task in own.scan(snapshot_id=staged.snapshot_id).plan_files()} - set(first)
    own.delete("part = 'a'")
    share.create(iceberg.spec, "--history", "on")
    table = share.iceberg()
    reader = vended(table)
    assert {status_of(reader, uri) for uri in [f"s3://{bucket}/{landing}/payroll.csv", orphan, staged.manifest_list, *on_branch]} == {403}
    assert len(table.scan(snapshot_id=table.history()[0].snapshot_id).to_arrow()) == 5
    own.append(ROWS)
    assert {status_of(reader, uri) for uri in data_files(own)} == {200}


@pytest.mark.parametrize("options", [pytest.param([], marks=pytest.mark.ci), ["--history", "on"], ["--publish", "manual"]])
@pytest.mark.parametrize("mapping", ["none", "name"])
def test_unknown_clients_get_partition_columns_in_the_files(s3, bucket, share, mapping, options):
    DeltaWriter(s3, bucket, "t", ROWS.schema, mapping, partition="part").append(ROWS)
    share.create(f"t:delta:{bucket}:t", *options)
    column = "part" if mapping == "none" else "col-2"
    table = load_as(share, UNKNOWN_CLIENT)
    assert sorted(row[column] for row in stored_rows(table)) == ROWS["part"].to_pylist()
    assert table.scan("part = 'c'").to_arrow().to_pylist() == ROWS.slice(4).to_pylist()
    for known in (share.iceberg(), load_as(share, JAVA)):
        assert replaced(known) == [] and column not in stored_rows(known)[0]
    assert len(table.scan().to_arrow()) == 5, "the forms of two clients exist side by side"


@pytest.mark.parametrize("year", [2020, 9999])
def test_int96_is_converted_only_for_clients_that_misread_it(s3, bucket, share, year):
    rows = pa.table({"id": [1], "at": pa.array([dt.datetime(year, 12, 30, tzinfo=dt.UTC)], pa.timestamp("us", "UTC"))})
    DeltaWriter(s3, bucket, "t", rows.schema, "none", has_vectors=False).append(rows, use_deprecated_int96_timestamps=True)
    share.create(f"t:delta:{bucket}:t")
    table = share.iceberg()
    assert table.scan().to_arrow().to_pylist() == rows.to_pylist()
    assert len(replaced(table)) == (year == 9999)
    assert replaced(load_as(share, JAVA)) == []
    assert in_duckdb(share, 'SELECT epoch("at") AS seconds FROM shared.s.t') == [{"seconds": rows["at"][0].as_py().timestamp()}]


@pytest.mark.parametrize("zone", ["UTC", None])
@pytest.mark.parametrize("year", [2020, 9999])
def test_int96_in_the_adopted_files_of_an_iceberg_table(warehouse, namespace, share, year, zone):
    catalog, name = namespace
    moment = dt.datetime(year, 12, 30, tzinfo=dt.UTC)
    rows = pa.table({"id": [1], "at": pa.array([moment], pa.timestamp("us", zone))})
    own = catalog.create_table(f"{name}.t", rows.schema)
    iceberg_tables.adopt(own, [iceberg_tables.put(own, rows, int96=True)])
    share.create(f"t:uniform:{warehouse}:{name}:t")
    table = share.iceberg()
    assert table.scan().to_arrow().to_pylist() == rows.to_pylist()
    assert len(replaced(table)) == (year == 9999)
    assert in_duckdb(share, 'SELECT epoch("at") AS seconds FROM shared.s.t') == [{"seconds": moment.timestamp()}]


def test_a_version_3_table_with_a_deletion_vector(warehouse, namespace, share):
    _, name = namespace
    with duck.open_lake(ENDPOINT, warehouse, ACCESS_KEY, SECRET_KEY) as lake:
        lake.execute(f"CREATE TABLE lake.{name}.t (id BIGINT, name VARCHAR) WITH ('format-version' = 3)")
        lake.execute(f"INSERT INTO lake.{name}.t VALUES (1, 'Ada'), (2, 'Zoe-gone')")
        lake.execute(f"INSERT INTO lake.{name}.t VALUES (3, 'Bo')")
        lake.execute(f"DELETE FROM lake.{name}.t WHERE id = 2")
    share.create(f"t:uniform:{warehouse}:{name}:t")
    table = share.iceberg()
    assert (table.format_version, len(replaced(table))) == (3, 1)
    assert table.scan().to_arrow().sort_by("id").to_pylist() == in_duckdb(share) == [{"id": 1, "name": "Ada"}, {"id": 3, "name": "Bo"}]
    assert "Zoe" not in "".join(iceberg_texts(table))


@pytest.mark.parametrize("publishing", ["manual", "ref:main"])
def test_published_versions_lose_deleted_rows_too(iceberg, share, publishing):
    iceberg.delete([2])
    iceberg.drop_column("ssn")
    share.create(iceberg.spec, "--publish", publishing)
    earlier = share.iceberg()
    iceberg.delete([3])
    expected = [1, 3, 4, 5] if publishing == "manual" else [1, 4, 5]
    assert sorted(row["id"] for row in stored_rows(share.iceberg())) == expected
    assert not any(text in "".join(iceberg_texts(share.iceberg())) for text in ("Zoe", "ssn-"))
    assert len(earlier.scan().to_arrow()) == 4
