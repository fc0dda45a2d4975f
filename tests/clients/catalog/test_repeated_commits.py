"""Writers that miss the response to a commit, or that do not assert their branch, damage no table."""

import contextlib
from urllib.parse import urlsplit

import duckdb
import pytest
from conftest import ACCESS_KEY, ENDPOINT, SECRET_KEY
from harness import duck
from harness.proxy import Proxy, Response
from pyiceberg.exceptions import BadRequestError, CommitFailedException
from pyiceberg.table.update import AddSnapshotUpdate, AssertTableUUID

from catalog.test_iceberg_engines import clickhouse  # noqa: F401
from catalog.test_table_locations import SCHEMA, Table, ids, rows


class LosingProxy(Proxy):
    """Replaces the response to the first commit of a snapshot with `status`, or closes the connection."""

    def __init__(self, folder, status):
        super().__init__(folder)
        self.target, self.status, self.statuses = urlsplit(ENDPOINT).port, status, []

    def respond(self, request):
        response = super().respond(request)
        if request.method == "POST" and b"add-snapshot" in request.wire:
            self.statuses.append(response.status)
            if len(self.statuses) == 1:
                return self.status and Response.error(self.status)
        return response


@pytest.fixture
def table(s3, warehouse):
    return Table(s3, warehouse)


@pytest.mark.parametrize("status", [502, pytest.param(None, marks=pytest.mark.ci)])
@pytest.mark.parametrize("statement", ["insert", "create", "two tables"])
def test_duckdb_misses_a_response(s3, table, tmp_path, statement, status):
    other, new = Table(s3, table.warehouse), f"n.{table.name}_new"
    sql, expected = {
        "insert": (f"INSERT INTO lake.n.{table.name} VALUES (2)", {f"n.{table.name}": [1, 2]}),
        "create": (f"CREATE TABLE lake.{new} AS SELECT 2::BIGINT AS id", {new: [2]}),
        "two tables": (f"BEGIN; INSERT INTO lake.n.{table.name} VALUES (2); UPDATE lake.n.{other.name} SET id = 3; COMMIT",
                       {f"n.{table.name}": [1, 2], f"n.{other.name}": [3]}),
    }[statement]
    with contextlib.closing(LosingProxy(tmp_path, status)) as proxy:
        # After a 502 DuckDB gives up and tries to delete its files. After a closed connection it sends the commit again.
        outcome = pytest.raises(duckdb.Error) if status else contextlib.nullcontext()
        with duck.open_lake(proxy.endpoint, table.warehouse, ACCESS_KEY, SECRET_KEY) as connection, outcome:
            connection.execute(sql)
    assert set(proxy.statuses) <= {200, 204} and len(proxy.statuses) == (1 if status else 2)
    with duck.open_lake(ENDPOINT, table.warehouse, ACCESS_KEY, SECRET_KEY) as connection:
        found = {name: [id_ for id_, in connection.execute(f"FROM lake.{name} ORDER BY id").fetchall()] for name in expected}
    assert found == expected


@pytest.mark.parametrize("status", [502, None])
def test_clickhouse_misses_a_response(clickhouse, table, tmp_path, status):  # noqa: F811
    with contextlib.closing(LosingProxy(tmp_path, status)) as proxy:
        settings = f"catalog_type = 'rest', warehouse = '{table.warehouse}', catalog_credential = '{ACCESS_KEY}:{SECRET_KEY}'"
        clickhouse(f"CREATE DATABASE {table.name} ENGINE = DataLakeCatalog('{proxy.endpoint}/_iceberg') SETTINGS {settings}")
        clickhouse(f"INSERT INTO {table.name}.`n.{table.name}` SETTINGS allow_insert_into_iceberg = 1 VALUES (2)")
        clickhouse(f"DROP DATABASE {table.name}")
    # Whether it sends the commit again depends on its version.
    assert proxy.statuses in ([200], [200, 200]) and ids(table.load()) == [1, 2]


@pytest.mark.ci
def test_a_rebased_repeat_is_recognised_by_its_files(table):
    loaded = table.load()
    append = loaded.transaction()
    append.append(rows(2))
    table.catalog.commit_table(loaded, append._requirements, append._updates)
    snapshot_id = table.load().current_snapshot().snapshot_id
    table.load().append(rows(3))
    before = table.load().metadata_location

    for producer in append._snapshot_producers:
        producer._refresh_for_retry()
        updates, requirements = producer._commit()
    assert updates[0].snapshot.manifest_list != table.load().snapshot_by_id(snapshot_id).manifest_list
    assert table.catalog.commit_table(loaded, requirements, updates).metadata_location == before

    other = table.load().transaction()
    other.append(rows(4))
    reused = AddSnapshotUpdate(snapshot=other._updates[0].snapshot.model_copy(update={"snapshot_id": snapshot_id}))
    with pytest.raises(BadRequestError, match="already exists"):
        table.catalog.commit_table(loaded, (), (reused,))
    assert (table.load().metadata_location, ids(table.load())) == (before, [1, 2, 3])


@pytest.mark.ci
@pytest.mark.parametrize("version", ["1", "2"])
def test_two_first_appends_race_without_asserting_main(table, version):
    late = table.catalog.create_table(f"n.{table.name}_new", SCHEMA, properties={"format-version": version})
    append = late.transaction()
    append.append(rows(2))
    table.catalog.load_table(late.name()).append(rows(1))
    for requirements in (), (AssertTableUUID(uuid=late.metadata.table_uuid),):
        with pytest.raises(CommitFailedException, match="does not descend"):
            table.catalog.commit_table(late, requirements, append._updates)
    assert ids(late.refresh()) == [1]


def test_pyiceberg_moves_main_to_any_snapshot(table):
    loaded = table.load()
    first = loaded.current_snapshot().snapshot_id
    loaded.manage_snapshots().create_branch(first, "audit").commit()
    loaded.append(rows(2), branch="audit")
    for _ in range(2):
        loaded.append(rows(3))
        loaded.manage_snapshots().rollback_to_snapshot(first).commit()
        assert ids(loaded) == [1]
    loaded.append(rows(4))
    loaded.manage_snapshots().set_current_snapshot(ref_name="audit").commit()
    assert ids(loaded) == [1, 2]
