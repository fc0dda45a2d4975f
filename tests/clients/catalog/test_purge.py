"""A purge deletes the files of its table, and nobody else's."""

import time
import uuid

import pyarrow as pa
import pytest
from adopted_files import adopt, data_files, put
from conftest import ACCESS_KEY, ENDPOINT, SECRET_KEY
from deltalake import DeltaTable, convert_to_deltalake, write_deltalake
from pyiceberg.catalog.memory import InMemoryCatalog
from sharing.formats import test_iceberg_shared

lake = test_iceberg_shared.lake

ROWS = pa.table({"k": [1]})


class Folder:
    """A new folder in the warehouse, and the name of a table for it."""

    def __init__(self, lake, s3):
        self.warehouse, self.catalog = lake
        self.s3, self.name = s3, f"t{uuid.uuid4().hex[:8]}"
        self.url = f"s3://{self.warehouse}/{self.name}"

    def keys(self, folder=None):
        prefix = f"{folder or self.name}/"
        return {o["Key"].removeprefix(prefix) for o in self.s3.list_objects_v2(Bucket=self.warehouse, Prefix=prefix).get("Contents", [])}

    def put(self, *names):
        for name in names:
            self.s3.put_object(Bucket=self.warehouse, Key=f"{self.name}/{name}", Body=b"x")
        return set(names)

    def create(self):
        return self.catalog.create_table(f"n.{self.name}", ROWS.schema, location=self.url)

    def create_elsewhere(self, below=""):
        s3 = {"s3.endpoint": ENDPOINT, "s3.access-key-id": ACCESS_KEY, "s3.secret-access-key": SECRET_KEY, "s3.region": "us-east-1"}
        other = InMemoryCatalog("other", warehouse=self.url, **s3)
        other.create_namespace("n")
        return other.create_table("n.t", ROWS.schema, location=self.url + below)

    def register(self, table):
        return self.catalog.register_table(f"n.{self.name}", table.metadata_location)

    def purge(self):
        """Returns the keys that are left."""
        self.catalog.purge_table(f"n.{self.name}")
        deadline = time.monotonic() + 30
        while self.keys(".lakeport-purges") or ".lakeport-purge" in self.keys():
            assert time.monotonic() < deadline
            time.sleep(0.05)
        return self.keys()


@pytest.fixture
def folder(lake, s3):
    return Folder(lake, s3)


@pytest.mark.ci
def test_a_registered_table_loses_only_what_it_names(folder, storage_options):
    folder.put("raw/2024.csv", "data/loose.parquet", "metadata/notes.avro")
    write_deltalake(f"{folder.url}/returns", ROWS, storage_options=storage_options)
    folder.create_elsewhere("/archive").append(ROWS)
    others = folder.keys()
    table = folder.create_elsewhere()
    table.append(ROWS)
    table.overwrite(ROWS)
    adopt(table, [put(table, ROWS, folder=f"{folder.url}/region=eu")])
    folder.register(table).append(ROWS)
    others |= folder.put("data/later.parquet")
    assert folder.purge() == others


@pytest.mark.ci
def test_a_created_table_loses_its_leftovers_too(folder, storage_options):
    table = folder.create()
    table.append(ROWS)
    folder.put("data/failed-commit.parquet", "metadata/version-hint.text")
    own = folder.keys()
    folder.put("README.md", "data/notes.txt", "raw/1.parquet", "data/hudi/.hoodie/hoodie.properties", "data/hudi/1.parquet")
    write_deltalake(f"{folder.url}/data/returns", ROWS, storage_options=storage_options)
    others = folder.keys() - own
    assert folder.purge() == others


def test_a_delta_table_keeps_the_data_files_that_it_shares(folder, storage_options):
    table = folder.create_elsewhere()
    adopt(table, [put(table, ROWS)])
    convert_to_deltalake(folder.url, storage_options=storage_options)
    delta = {key for key in folder.keys() if not key.startswith("metadata/")}
    folder.register(table).append(ROWS)
    assert folder.purge() == delta
    assert DeltaTable(folder.url, storage_options=storage_options).to_pyarrow_table().to_pylist() == [{"k": 1}]


def test_files_that_another_table_has_added_stay(folder, lake, s3, cli):
    table = folder.create()
    table.append(ROWS)
    [lent] = data_files(table)
    table.append(ROWS)
    borrower = Folder(lake, s3)
    adopt(borrower.create(), [lent], mapping=False)
    assert folder.purge() == {lent.file_path.removeprefix(f"{folder.url}/")}
    cli("table", "location", "add", f"it/{folder.warehouse}/n/{borrower.name}", folder.url)
    assert folder.catalog.load_table(f"n.{borrower.name}").scan().to_arrow().to_pylist() == [{"k": 1}]
    assert borrower.purge() == set()
    assert len(folder.keys()) == 1, "nothing is deleted in an added location"


def test_the_previous_location_of_a_table_that_moved(folder, lake, s3):
    folder.create().append(ROWS)
    loose = folder.put("notes.txt")
    moved = Folder(lake, s3)
    url = f"{ENDPOINT}/_iceberg/v1/{folder.warehouse}/namespaces/n/tables/{folder.name}"
    response = folder.catalog._session.post(url, json={"requirements": [], "updates": [{"action": "set-location", "location": moved.url}]})
    assert response.ok, response.text
    folder.catalog.load_table(f"n.{folder.name}").append(ROWS)
    assert (folder.purge(), moved.keys()) == (loose, set())


@pytest.mark.parametrize("value", ["false", "no"])
def test_gc_disabled(folder, value):
    table = folder.create()
    table.append(ROWS)
    table.transaction().set_properties({"gc.enabled": value}).commit_transaction()
    before = folder.keys()
    assert folder.purge() == before
