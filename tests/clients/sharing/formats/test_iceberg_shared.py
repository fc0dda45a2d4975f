"""Iceberg tables in Delta Sharing: recipients get the rows that readers of Iceberg get, at every version."""

import random
import uuid
from datetime import datetime, timedelta, timezone
from decimal import Decimal

import delta_sharing
import duckdb
import numpy
import pandas
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import requests
from deltalake import write_deltalake
from pyiceberg.catalog import load_catalog
from pyiceberg.partitioning import PartitionField, PartitionSpec
from pyiceberg.schema import Schema
from pyiceberg.transforms import BucketTransform, DayTransform, IdentityTransform
from pyiceberg.types import (
    DecimalType,
    DoubleType,
    FloatType,
    IntegerType,
    ListType,
    LongType,
    NestedField,
    StringType,
    StructType,
    TimestamptzType,
    TimeType,
    UUIDType,
)

from harness import duck
from conftest import ACCESS_KEY, ENDPOINT, SECRET_KEY

URI = f"{ENDPOINT}/_iceberg"
CREDENTIAL = f"{ACCESS_KEY}:{SECRET_KEY}"
ID = NestedField(1, "id", LongType())


@pytest.fixture(scope="module")
def lake(warehouse):
    """The name of a warehouse with the namespace `n`, and its catalog."""
    catalog = load_catalog("lake", type="rest", uri=URI, warehouse=warehouse, credential=CREDENTIAL)
    catalog.create_namespace("n")
    return warehouse, catalog


def plain(value):
    """The same for everything that is missing, and for everything that is a list."""
    if isinstance(value, dict):
        return {name: plain(inner) for name, inner in value.items()}
    if isinstance(value, (list, tuple, numpy.ndarray)):
        return [plain(inner) for inner in value]
    return None if pandas.isna(value) else value


def content(frame):
    """Names of the columns, and the rows by their id."""
    return list(frame.columns), {row["id"]: plain(row) for row in frame.to_dict("records")}


def rows_for(table, *rows):
    return pa.Table.from_pylist(list(rows), schema=table.schema().as_arrow())


# Each makes a table with its own name, and hands it out at every version that recipients are to see.


def rewritten(catalog):
    """Rows added, overwritten, deleted and merged; and commits that change neither rows nor columns."""
    table = catalog.create_table("n.rewritten", Schema(ID, NestedField(2, "name", StringType())))
    yield table
    table.append(rows_for(table, *({"id": n, "name": f"n{n}"} for n in range(10))))
    yield table
    table.overwrite(rows_for(table, {"id": 2, "name": "two"}), "id = 2")
    yield table
    with table.transaction() as transaction:
        transaction.set_properties(purpose="test")
    table.delete("id > 7")
    yield table
    table.upsert(rows_for(table, {"id": 3, "name": "three"}, {"id": 20, "name": None}), join_cols=["id"])
    yield table
    table.overwrite(rows_for(table, {"id": 1, "name": "alone"}))
    yield table


def evolved(catalog):
    """Columns renamed, dropped, made wider and added, also inside of others, with names that come back."""
    inner = StructType(NestedField(7, "x", IntegerType()), NestedField(8, "y", StringType()))
    table = catalog.create_table("n.evolved", Schema(
        ID,
        NestedField(2, "a", StringType()),
        NestedField(3, "n", IntegerType()),
        NestedField(4, "f", FloatType()),
        NestedField(5, "p", DecimalType(9, 2)),
        NestedField(6, "s", inner),
        NestedField(9, "l", ListType(10, IntegerType(), element_required=False)),
        NestedField(11, "gone", StringType()),
    ))
    yield table
    table.append(rows_for(
        table,
        {"id": 1, "a": "one", "n": 1, "f": 0.1, "p": Decimal("1.50"), "s": {"x": 1, "y": "y"}, "l": [1, None], "gone": "g"},
        {"id": 2, "a": "two", "n": None, "f": None, "p": None, "s": None, "l": None, "gone": None},
    ))
    yield table
    with table.update_schema() as schema:
        schema.rename_column("a", "b")
        schema.rename_column("s.x", "z")
        schema.delete_column("gone")
    yield table
    with table.update_schema() as schema:
        schema.update_column("n", LongType())
        schema.update_column("f", DoubleType())
        schema.update_column("p", DecimalType(18, 2))
    yield table
    with table.update_schema() as schema:
        schema.add_column("a", StringType())
        schema.add_column("gone", LongType())
        schema.add_column(("s", "more"), StringType())
    yield table
    table.append(rows_for(table, {
        "id": 3, "b": "three", "n": 2**40, "f": 0.1, "p": Decimal("1234567890123.45"),
        "s": {"z": 3, "y": None, "more": "m"}, "l": [], "a": "new", "gone": 7,
    }))
    yield table
    table.delete("id = 1")
    yield table


def partitioned(catalog):
    """Hidden partitions of two specs, which recipients see nothing of."""
    spec = PartitionSpec(
        PartitionField(2, 1000, DayTransform(), "ts_day"), PartitionField(1, 1001, BucketTransform(4), "id_bucket")
    )
    schema = Schema(ID, NestedField(2, "ts", TimestamptzType()), NestedField(3, "region", StringType()))
    table = catalog.create_table("n.partitioned", schema, partition_spec=spec)
    yield table
    start = datetime(2026, 3, 1, tzinfo=timezone.utc)
    rows = [{"id": n, "ts": start + timedelta(hours=7 * n), "region": ["emea", "apac", None][n % 3]} for n in range(12)]
    table.append(rows_for(table, *rows))
    yield table
    with table.update_spec() as update:
        update.remove_field("id_bucket")
        update.add_field("region", IdentityTransform(), "region")
    table.append(rows_for(table, *({**row, "id": row["id"] + 100} for row in rows)))
    yield table
    table.delete("region = 'emea'")
    yield table


def adopted(catalog):
    """A file from elsewhere that does not say which column is which, one of which gets another name."""
    table = catalog.create_table("n.adopted", Schema(ID, NestedField(2, "name", StringType())))
    yield table
    path = f"{table.location()}/data/foreign.parquet"
    with table.io.new_output(path).create() as out:
        pq.write_table(pa.table({"id": [1, 2], "name": ["a", None]}), out)
    table.add_files([path])
    yield table
    with table.update_schema() as schema:
        schema.rename_column("name", "title")
    yield table


def check(lake, shared, name, tables):
    """Compares what PyIceberg reads while a table changes with what recipients read of its versions later."""
    versions = [content(table.refresh().scan().to_pandas()) for table in tables]
    profile = shared(f"{name}:uniform:{lake[0]}:n:{name}", history=True)
    answer = requests.get(profile.url(f"shares/{profile.share}/schemas/s/tables/{name}/version"), headers=profile.headers())
    assert answer.headers["delta-table-version"] == str(len(versions) - 1)
    for version, expected in enumerate(versions):
        found = delta_sharing.load_as_pandas(profile.table(name), version=version, use_delta_format=True)
        assert content(found) == expected, version
    # In the form that the server chooses.
    assert content(delta_sharing.load_as_pandas(profile.table(name))) == versions[-1]


@pytest.mark.parametrize("story", [rewritten, evolved, partitioned, adopted])
def test_every_version(lake, shared, story):
    check(lake, shared, story.__name__, story(lake[1]))


class Wanderer:
    """A history that nobody thought of. Each turn says whether there was something to do."""

    def __init__(self, catalog, name, seed):
        self.chance = random.Random(seed)
        self.table = catalog.create_table(f"n.{name}", Schema(ID, NestedField(2, "a", StringType())))
        self.n_rows = 0

    def versions(self, n_turns):
        turns = [self.append, self.append, self.replace, self.delete, self.rename, self.add, self.drop, self.widen, self.roll_back]
        yield self.table
        for _ in range(n_turns):
            while not self.chance.choice(turns)():
                pass
            yield self.table

    def row(self, number):
        others = self.table.schema().fields[1:]
        return {"id": number} | {field.name: self.value(field.field_type) for field in others}

    def value(self, kind):
        if self.chance.random() < 0.2:
            return None
        if isinstance(kind, StringType):
            return self.chance.choice("xyz")
        number = self.chance.randrange(1_000)
        return number / 4 if isinstance(kind, (FloatType, DoubleType)) else number

    def ids(self):
        return self.table.scan().to_arrow()["id"].to_pylist()

    def names(self):
        """Of the columns that may change, and those that none of them has."""
        taken = [field.name for field in self.table.schema().fields[1:]]
        return taken, [name for name in "abcd" if name not in taken]

    def append(self):
        self.n_rows += 3
        self.table.append(rows_for(self.table, *(self.row(n) for n in range(self.n_rows - 3, self.n_rows))))
        return True

    def replace(self):
        if ids := self.ids():
            one = self.chance.choice(ids)
            self.table.overwrite(rows_for(self.table, self.row(one)), f"id = {one}")
        return bool(ids)

    def delete(self):
        if ids := self.ids():
            self.table.delete(f"id = {self.chance.choice(ids)}")
        return bool(ids)

    def rename(self):
        taken, free = self.names()
        if taken and free:
            with self.table.update_schema() as schema:
                schema.rename_column(self.chance.choice(taken), self.chance.choice(free))
        return bool(taken and free)

    def add(self):
        _, free = self.names()
        if free:
            kind = self.chance.choice([StringType(), IntegerType(), FloatType()])
            with self.table.update_schema() as schema:
                schema.add_column(self.chance.choice(free), kind)
        return bool(free)

    def drop(self):
        taken, _ = self.names()
        if taken:
            with self.table.update_schema() as schema:
                schema.delete_column(self.chance.choice(taken))
        return bool(taken)

    def widen(self):
        wider = {IntegerType(): LongType(), FloatType(): DoubleType()}
        narrow = [field for field in self.table.schema().fields if field.field_type in wider]
        if narrow:
            field = self.chance.choice(narrow)
            with self.table.update_schema() as schema:
                schema.update_column(field.name, wider[field.field_type])
        return bool(narrow)

    def roll_back(self):
        snapshot = self.table.current_snapshot()
        earlier = snapshot and snapshot.parent_snapshot_id
        if earlier:
            self.table.manage_snapshots().rollback_to_snapshot(earlier).commit()
        return bool(earlier)


@pytest.mark.parametrize("seed", range(4))
def test_histories_by_chance(lake, shared, seed):
    name = f"wanderer_{seed}"
    check(lake, shared, name, Wanderer(lake[1], name, seed).versions(12))


@pytest.mark.ci
def test_what_is_committed_is_seen(lake, shared):
    warehouse, catalog = lake
    table = catalog.create_table("n.growing", Schema(ID))
    profile = shared(f"growing:uniform:{warehouse}:n:growing", history=True)
    for n in range(5):
        table.append(rows_for(table, {"id": n}))
        assert sorted(delta_sharing.load_as_pandas(profile.table("growing"))["id"]) == list(range(n + 1))


@pytest.mark.ci
def test_clients_that_know_parquet_only(lake, shared):
    """They read a renamed column under its new name."""
    warehouse, catalog = lake
    table = catalog.create_table("n.named", Schema(ID, NestedField(2, "name", StringType())))
    table.append(rows_for(table, {"id": 1, "name": "a"}))
    profile = shared(f"named:uniform:{warehouse}:n:named", history=True)
    read = lambda: delta_sharing.load_as_pandas(profile.table("named"), use_delta_format=False)
    assert content(read()) == (["id", "name"], {1: {"id": 1, "name": "a"}})
    with table.update_schema() as schema:
        schema.rename_column("name", "title")
    assert content(read()) == (["id", "title"], {1: {"id": 1, "title": "a"}})


def test_columns_whose_types_delta_lacks(lake, shared):
    """Recipients get them as text; whoever shares the table may leave them out."""
    warehouse, catalog = lake
    schema = Schema(ID, NestedField(2, "at", TimeType()), NestedField(3, "key", UUIDType()))
    table = catalog.create_table("n.strange", schema)
    key = uuid.uuid4()
    table.append(rows_for(table, {"id": 1, "at": None, "key": key.bytes}))
    spec = f"strange:uniform:{warehouse}:n:strange"
    assert list(delta_sharing.load_as_pandas(shared(spec).table("strange"))["key"]) == [str(key)]
    profile = shared(f"{spec}:readable", history=True)
    assert content(delta_sharing.load_as_pandas(profile.table("strange"))) == (["id"], {1: {"id": 1}})


@pytest.fixture
def engine(lake):
    """DuckDB at the same catalog: it marks rows as deleted, where PyIceberg writes their files anew."""
    with duck.open_lake(ENDPOINT, lake[0], ACCESS_KEY, SECRET_KEY) as connection:
        yield connection


def test_deleted_rows(lake, shared, engine):
    """Many of one file, which the client fetches, and few of another, which stand in the answer."""
    warehouse, catalog = lake
    engine.execute("CREATE TABLE lake.n.marked AS SELECT range AS id, 'x' || range AS name FROM range(50000)")
    engine.execute("DELETE FROM lake.n.marked WHERE id % 7 = 3")
    engine.execute("INSERT INTO lake.n.marked SELECT range AS id, 'y' AS name FROM range(50000, 50100)")
    engine.execute("DELETE FROM lake.n.marked WHERE id = 5 OR id = 50050")
    expected = dict(engine.execute("SELECT id, name FROM lake.n.marked").fetchall())
    assert catalog.load_table("n.marked").inspect.delete_files().num_rows > 0
    profile = shared(f"marked:uniform:{warehouse}:n:marked", history=True)
    found = delta_sharing.load_as_pandas(profile.table("marked"))
    assert len(found) == len(expected) and dict(zip(found["id"], found["name"])) == expected


# Word for word as recipients of today's product have it.
JOIN = """
select c.custkey, c.name, SUM(o.totalprice) as sum_order_price
from aistor.tpch.customer c
join aistor.tpch.orders o on c.custkey = o.custkey
group by c.custkey, c.name
having SUM(o.totalprice) > 1000000
order by sum_order_price desc;
"""


def tpch():
    """Customers and their orders, as TPC-H has them: a third of the customers never bought anything."""
    chance = random.Random(1)
    customers = range(1, 1501)
    buyers = [n for n in customers if n % 3]
    orders = range(1, 15_001)
    price = lambda: Decimal(chance.randrange(85_000, 55_000_000)) / 100
    return {
        "customer": pa.table({"custkey": pa.array(customers, pa.int64()), "name": [f"Customer#{n:09}" for n in customers]}),
        "orders": pa.table({
            "orderkey": pa.array(orders, pa.int64()),
            "custkey": pa.array([chance.choice(buyers) for _ in orders], pa.int64()),
            "totalprice": pa.array([price() for _ in orders], pa.decimal128(15, 2)),
        }),
    }


def joined(tables):
    with duckdb.connect() as connection:
        connection.execute("ATTACH ':memory:' AS aistor")
        connection.execute("CREATE SCHEMA aistor.tpch")
        for name, table in tables.items():
            connection.register("source", table)
            connection.execute(f"CREATE TABLE aistor.tpch.{name} AS SELECT * FROM source")
        return connection.execute(JOIN).fetchall()


def test_join_of_both_formats(lake, shared, bucket, storage_options):
    """One table is Delta and one is Iceberg, and the same lines read both."""
    warehouse, catalog = lake
    source = tpch()
    catalog.create_namespace("tpch")
    catalog.create_table("tpch.customer", source["customer"].schema).append(source["customer"])
    write_deltalake(f"s3://{bucket}/tpch/orders", source["orders"], storage_options=storage_options)
    profile = shared(f"customer:uniform:{warehouse}:tpch:customer", f"orders:delta:{bucket}:tpch/orders", history=True)
    read = lambda name: pa.Table.from_pandas(delta_sharing.load_as_pandas(profile.table(name)), preserve_index=False)
    expected = joined(source)
    assert len(expected) > 100
    assert joined({name: read(name) for name in source}) == expected
