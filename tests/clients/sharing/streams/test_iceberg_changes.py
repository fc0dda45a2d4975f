"""Streams and the change data feed of Iceberg tables equal the differences between PyIceberg's snapshots."""

import io
from collections import Counter

import delta_sharing
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import requests
from conftest import ACCESS_KEY, ENDPOINT, SECRET_KEY
from harness import duck, iceberg_tables
from pyiceberg.catalog import load_catalog
from pyiceberg.types import StringType

from sharing.protocol.test_sharing_protocol import call, lines_of, pages, query, update


def rows(ids, name="x"):
    return pa.table({"id": list(ids), "name": [f"{name}{n}" for n in ids]})


class Followed:
    """A shared table, and its rows at each version."""

    def __init__(self, warehouse, catalog, shared, name):
        self.path, self.table = f"it/{warehouse}/n/{name}", catalog.create_table(f"n.{name}", rows([0]).schema)
        self.profile, self.versions = shared(f"t:uniform:{warehouse}:n:{name}", history=True), [Counter()]

    def committed(self, content=None):
        content = content or self.table.refresh().scan().to_arrow()
        self.versions.append(Counter(zip(*content.to_pydict().values(), strict=True)))
        assert call(self.profile, "GET", "schemas/s/tables/t/version").headers["delta-table-version"] == str(len(self.versions) - 1)

    def feed(self, start=0, **options):
        frame = delta_sharing.load_table_changes_as_pandas(self.profile.table("t"), starting_version=start, **options)
        columns = ["_commit_version", "_change_type", *(field.name for field in self.table.schema().fields)]
        return Counter(frame[columns].itertuples(index=False, name=None))

    def differences(self, start=0):
        expected = Counter()
        for version in range(max(start, 1), len(self.versions)):
            before, after = self.versions[version - 1], self.versions[version]
            for kind, changed in ("insert", after - before), ("delete", before - after):
                expected.update((version, kind, *row) for row in changed.elements())
        return expected


def net(feed):
    """Without the rows that a version only copied to another file."""
    return feed - Counter({(version, {"insert": "delete", "delete": "insert"}[kind], *row): n for (version, kind, *row), n in feed.items()})


@pytest.fixture(scope="module")
def catalog(warehouse):
    catalog = load_catalog("lake", type="rest", uri=f"{ENDPOINT}/_iceberg", warehouse=warehouse, credential=f"{ACCESS_KEY}:{SECRET_KEY}")
    catalog.create_namespace("n")
    return catalog


@pytest.fixture
def followed(warehouse, catalog, shared, request):
    return Followed(warehouse, catalog, shared, request.node.name)


def test_appends_overwrites_deletes_and_compaction(followed, cli):
    table = followed.table
    for change in (
        lambda: table.append(rows(range(5))),
        lambda: table.append(rows(range(5, 10))),
        lambda: cli("table", "maintenance", "run", followed.path, "--rewrite-all"),
        lambda: table.delete("id = 3"),
        lambda: table.overwrite(rows([7], "new"), "id = 7"),
        lambda: table.manage_snapshots().rollback_to_snapshot(table.snapshots()[1].snapshot_id).commit(),
        lambda: table.overwrite(rows([20, 21])),
    ):
        change()
        followed.committed()
    assert table.snapshots()[2].summary.operation.value == "replace"
    for use_delta_format in False, True:
        feed = followed.feed(use_delta_format=use_delta_format)
        assert net(feed) == followed.differences()
        assert not [change for change in feed if change[0] == 3], "compaction is no change"
        assert net(followed.feed(5, use_delta_format=use_delta_format)) == followed.differences(5)

    streamed = Counter()
    for page in pages(lambda token: query(followed.profile, startingVersion=0, maxFiles=2, pageToken=token)):
        for ((action, file),) in map(dict.items, page):
            content = pq.read_table(io.BytesIO(requests.get(file["url"], timeout=60).content))
            kind = {"add": "insert", "remove": "delete"}[action]
            streamed.update((file["version"], kind, row["id"], row["name"]) for row in content.to_pylist())
    assert streamed == feed


def test_delete_files(followed, warehouse, cli):
    """Position deletes by DuckDB, with a vector that is fetched and one that is inline, and an equality delete."""
    followed.table.append(rows(range(8_000)))
    followed.committed()
    name = f"lake.n.{followed.table.name()[-1]}"
    with duck.open_lake(ENDPOINT, warehouse, ACCESS_KEY, SECRET_KEY) as db:
        for statement in "DELETE FROM {} WHERE id = 1", "DELETE FROM {} WHERE id % 5 = 3", "UPDATE {} SET name = 'y' WHERE id = 4":
            db.execute(statement.format(name))
            followed.committed()
        iceberg_tables.delete_by_value(followed.table, pa.table({"id": [5]}), 1)
        followed.committed(db.execute(f"SELECT * FROM {name}").to_arrow_table())
    assert (5, "x5") not in followed.versions[-1]
    # This client would misread a pair of vectors of so large a file, so it gets the whole file as removed and added.
    assert net(followed.feed(use_delta_format=True)) == followed.differences()
    assert net(followed.feed(use_delta_format=False)) == followed.differences()
    assert len(lines_of(query(followed.profile, startingVersion=0, endingVersion=1))) == 3

    update(cli, followed.profile, "--rewrite", "on")
    assert net(followed.feed(use_delta_format=False)) == followed.differences()


@pytest.mark.ci
def test_deletes_from_a_small_file_are_exact(followed):
    followed.table.append(rows(range(10)))
    followed.committed()
    for n in 3, 7:
        iceberg_tables.delete_by_value(followed.table, pa.table({"id": [n]}), 1)
    assert followed.feed(2, use_delta_format=True) == Counter([(2, "delete", 3, "x3"), (3, "delete", 7, "x7")])


@pytest.mark.ci
def test_changes_have_the_latest_schema(followed, cli):
    """A column that was dropped and added again is null in the files of earlier versions, also in removed ones."""
    table = followed.table
    table.append(rows([1], "secret"))
    table.update_schema().delete_column("name").commit()
    table.update_schema().add_column("name", StringType()).commit()
    table.overwrite(rows([2]))
    assert followed.feed(ending_version=1, use_delta_format=True) == Counter([(1, "insert", 1, None)])
    expected = Counter([(1, "insert", 1, None), (4, "delete", 1, None), (4, "insert", 2, "x2")])
    assert followed.feed(use_delta_format=False) == expected
    update(cli, followed.profile, "--rewrite", "on")
    assert followed.feed(use_delta_format=True) == expected


def test_expired_snapshots(followed):
    for n in range(3):
        followed.table.append(rows([n]))
        followed.committed()
    iceberg_tables.remove_history(followed.table)
    assert followed.feed(3) == followed.differences(3)
    refused = query(followed.profile, startingVersion=2)
    assert refused.status_code == 400 and "expired" in refused.text


def files_of(answer):
    """The version and name of each file."""
    files = (line.get("add") or line.get("file") for line in lines_of(answer))
    return sorted((file["version"], file["url"].partition("?")[0].rpartition("/")[2]) for file in files if file)


def test_a_batch_of_appends_with_merged_manifests(followed):
    table, added = followed.table, []
    merging = {"commit.manifest-merge.enabled": "true", "commit.manifest.min-count-to-merge": "4"}
    table.transaction().set_properties(merging).commit_transaction()
    for n in range(9):
        table.append(rows([n]))
        version = int(call(followed.profile, "GET", "schemas/s/tables/t/version").headers["delta-table-version"])
        names = {task.file.file_path.rpartition("/")[2] for task in table.scan().plan_files()}
        [name] = names - {name for _, name in added}
        added.append((version, name))
    assert len(table.current_snapshot().manifests(table.io)) < 4
    for first in range(len(added)):
        assert files_of(query(followed.profile, startingVersion=added[first][0])) == added[first:]


def test_no_cache_outlives_an_overwritten_manifest(followed):
    table = followed.table
    for n in range(2):
        table.append(rows([n]))
    [(_, first), (_, second)] = files_of(query(followed.profile, startingVersion=1))
    assert files_of(query(followed.profile, version=1)) == [(1, first)]

    paths = [one.manifest_path for one in table.current_snapshot().manifests(table.io)]
    bodies = [table.io.new_input(path).open().read() for path in paths]
    for path, body in zip(paths, reversed(bodies), strict=True):
        with table.io.new_output(path).create(overwrite=True) as target:
            target.write(body)
    assert files_of(query(followed.profile, startingVersion=1)) == [(1, second), (2, first)]
    assert files_of(query(followed.profile, version=1)) == [(1, second)]
