"""Random histories of Iceberg tables: recipients get what the specification says, or a remedy that works.

The oracle is the specification's column projection, written here and applied to the Parquet files as pyarrow reads them.
Set LAKEPORT_HISTORIES to run more seeds.
"""

import json
import os
import random

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import requests
from conftest import ACCESS_KEY, ENDPOINT, SECRET_KEY
from harness import iceberg_tables as tables
from harness.iceberg_tables import NAME_MAPPING, Refused, by_key, hint, read
from pyiceberg.catalog import load_catalog
from pyiceberg.io.pyarrow import schema_to_pyarrow
from pyiceberg.types import DoubleType, FloatType, IntegerType, ListType, LongType, MapType, StringType, StructType

pytestmark = pytest.mark.release_only("test_iceberg_shared.py covers the feature")

N_STEPS = 12
# Names come back, and a name keeps to one family of types, because a name mapping hands old files to the new column.
NAMES = {"a": IntegerType(), "b": IntegerType(), "b 2": IntegerType(), "c": StringType(), "d": StringType(), "e": FloatType()}
WIDER = {IntegerType(): LongType(), FloatType(): DoubleType()}
PAIR = pa.struct([("a", pa.int32()), ("c", pa.string())])
SCHEMA = pa.schema([
    ("id", pa.int64()), ("region", pa.string()), ("a", pa.int32()), ("c", pa.string()),
    ("s", PAIR), ("l", pa.list_(PAIR)), ("m", pa.map_(pa.string(), PAIR)),
])
PARENTS = [(), (), ("s",), ("l", "element"), ("m", "value")]


class Unreadable(Exception):
    """The specification gives no value: the name mapping is ambiguous, or asks for a narrower type."""


def entry_of(mapping, name):
    return next((entry for entry in mapping if name in entry["names"]), {})


def project_struct(value, stored, fields, mapping, partition):
    found = {}
    for field in stored:
        entry = entry_of(mapping, field.name)
        field_id = int((field.metadata or {}).get(b"PARQUET:field_id", entry.get("field-id", -1)))
        if field_id in found and any(wanted.field_id == field_id for wanted in fields):
            raise Unreadable
        found[field_id] = field, entry.get("fields", [])
    row = {}
    for wanted in fields:
        if wanted.field_id in found:
            field, inner = found[wanted.field_id]
            row[wanted.name] = project(value and value[field.name], field.type, wanted.field_type, inner)
        else:
            row[wanted.name] = partition.get(wanted.field_id, wanted.initial_default)
    return None if value is None else row


def project(value, stored, kind, mapping):
    if isinstance(kind, StructType):
        return project_struct(value, stored, kind.fields, mapping, {})
    if isinstance(kind, (ListType, MapType)):
        is_list = isinstance(kind, ListType)
        inner = entry_of(mapping, "element" if is_list else "value").get("fields", [])
        types = (stored.value_type, kind.element_type) if is_list else (stored.item_type, kind.value_type)
        project(None, *types, inner)
        return value and [project(item, *types, inner) if is_list else (item[0], project(item[1], *types, inner)) for item in value]
    if (kind, stored) in [(IntegerType(), pa.int64()), (FloatType(), pa.float64())]:
        raise Unreadable
    return value


class History:
    """Each step returns whether it had something to do."""

    def __init__(self, catalog, cli, warehouse, seed):
        self.chance, self.cli = random.Random(seed), cli
        self.path = f"it/{warehouse}/n/history_{seed}"
        self.table = catalog.create_table(f"n.history_{seed}", SCHEMA, properties={"format-version": str(1 + (seed % 3 > 0))})
        self.n_rows, self.files = 0, {}
        if seed % 2:
            self.repartition()

    def step(self):
        steps = [
            self.append, self.append, self.add_files, self.add_files, self.add_files_with_ids, self.delete, self.overwrite,
            self.rename, self.rename, self.add, self.drop, self.drop_and_add, self.widen, self.add_default, self.roll_back,
            self.repartition, self.replace, self.remove_schemas, self.compact, *[self.keep_one_schema] * 4,
        ]
        while not (step := self.chance.choice(steps))():
            pass
        return step.__name__

    # ---- the oracle

    def rows(self, snapshot_id, schema):
        mapping = json.loads(self.table.properties.get(NAME_MAPPING, "[]"))
        snapshot, rows = self.table.snapshot_by_id(snapshot_id), []
        for manifest in snapshot.manifests(self.table.io) if snapshot else []:
            spec = self.table.specs()[manifest.partition_spec_id]
            for entry in manifest.fetch_manifest_entry(self.table.io):
                file = entry.data_file
                partition = {f.source_id: file.partition[at] for at, f in enumerate(spec.fields) if str(f.transform) == "identity"}
                if file.file_path not in self.files:
                    with self.table.io.new_input(file.file_path).open() as body:
                        self.files[file.file_path] = pq.ParquetFile(body).read()
                stored = self.files[file.file_path]
                rows += [project_struct(row, stored.schema, schema.fields, mapping, partition) for row in stored.to_pylist()]
        return by_key(rows)

    def state(self):
        return self.table.refresh().metadata.current_snapshot_id, self.table.schema()

    # ---- rows

    def value(self, kind):
        if self.chance.random() < 0.15:
            return None
        if isinstance(kind, StructType):
            return {field.name: self.value(field.field_type) for field in kind.fields}
        if isinstance(kind, ListType):
            return [self.value(kind.element_type) for _ in range(self.chance.randrange(3))]
        if isinstance(kind, MapType):
            return [(key, self.value(kind.value_type)) for key in "xy"[:self.chance.randrange(3)]]
        if isinstance(kind, StringType):
            return self.chance.choice("xyz")
        number = self.chance.randrange(100)
        return number / 4 if isinstance(kind, (FloatType, DoubleType)) else number

    def new_rows(self, has_ids=True):
        """Two rows of one region."""
        schema, region = self.table.schema(), self.chance.choice(["eu", "us", None])
        self.n_rows += 2
        rows = [{field.name: self.value(field.field_type) for field in schema.fields} | {"id": self.n_rows - n, "region": region}
                for n in range(2)]
        return pa.Table.from_pylist(rows, schema_to_pyarrow(schema, include_field_ids=has_ids))

    def is_writable(self):
        """PyIceberg writes no manifests of format version 3."""
        return self.table.format_version < 3

    def adopt(self, has_ids, lacks_partition):
        rows, spec = self.new_rows(has_ids), self.table.spec()
        partition = [rows["region"][0].as_py() if str(field.transform) == "identity" else None for field in spec.fields]
        file = tables.put(self.table, rows.drop_columns("region") if lacks_partition else rows, partition)
        if has_ids or spec.fields or not self.is_writable():
            tables.adopt(self.table, [file], mapping=not has_ids)
        else:
            # With metrics.
            self.table.add_files([file.file_path], check_duplicate_files=False)
        return True

    def append(self):
        if not self.is_writable():
            return self.adopt(has_ids=True, lacks_partition=False)
        self.table.append(self.new_rows())
        return True

    def add_files(self):
        mapping = self.table.name_mapping()
        # After a replace or a raw schema commit the mapping may not know every column, which PyIceberg's add_files needs.
        is_known = not mapping or all(f'"field-id":{id_}' in mapping.model_dump_json() for id_ in self.table.schema().field_ids)
        return is_known and self.adopt(has_ids=False, lacks_partition=self.chance.random() < 0.7)

    def add_files_with_ids(self):
        return self.adopt(has_ids=True, lacks_partition=True)

    def delete(self):
        """Of whole files, which PyIceberg only drops from the manifests."""
        tasks = list(self.table.scan().plan_files()) if self.is_writable() else []
        if tasks:
            with self.table.transaction() as transaction, transaction.update_snapshot().overwrite() as overwrite:
                overwrite.delete_data_file(min(tasks, key=lambda task: self.files[task.file.file_path]["id"][0].as_py()).file)
        return bool(tasks)

    def overwrite(self):
        is_due = self.is_writable() and self.table.current_snapshot()
        if is_due:
            self.table.overwrite(self.new_rows())
        return is_due

    def roll_back(self):
        snapshot = self.table.current_snapshot()
        earlier = snapshot and self.table.snapshot_by_id(snapshot.parent_snapshot_id)
        if earlier:
            tables.move_main(self.table, earlier.snapshot_id)
        return bool(earlier)

    def compact(self):
        if self.table.current_snapshot():
            self.cli("table", "maintenance", "run", self.path, "--type", "icebergCompaction")
        return bool(self.table.current_snapshot())

    # ---- columns

    def level(self):
        """A struct or the top level: its path, its fields that may change, and the names that are free in it."""
        parent = self.chance.choice(PARENTS)
        struct = self.table.schema().find_type(".".join(parent)) if parent else self.table.schema()
        fields = [field for field in struct.fields if field.name in NAMES]
        return parent, fields, [name for name in NAMES if all(field.name != name for field in fields)]

    def rename(self):
        parent, fields, free = self.level()
        pairs = [(field.name, name) for field in fields for name in free if NAMES[name] == NAMES[field.name]]
        if pairs:
            old, new = self.chance.choice(pairs)
            self.table.update_schema().rename_column((*parent, old), new).commit()
        return bool(pairs)

    def add(self, has_default=False):
        parent, _, free = self.level()
        if free:
            name = self.chance.choice(free)
            default = {IntegerType(): 7, StringType(): "default", FloatType(): 0.5}[NAMES[name]] if has_default else None
            self.table.update_schema().add_column((*parent, name), NAMES[name], default_value=default).commit()
        return bool(free)

    def add_default(self):
        if self.is_writable():
            if not self.table.current_snapshot() or self.chance.random() < 0.5:
                return False
            tables.upgrade(self.table)
        return self.add(has_default=True)

    def drop(self, add_again=False):
        parent, fields, _ = self.level()
        if len(fields) > 1:
            name = self.chance.choice(fields).name
            self.table.update_schema().delete_column((*parent, name)).commit()
            if add_again:
                self.table.update_schema().add_column((*parent, name), NAMES[name]).commit()
        return len(fields) > 1

    def drop_and_add(self):
        return self.drop(add_again=True)

    def widen(self):
        parent, fields, _ = self.level()
        narrow = [field for field in fields if field.field_type in WIDER]
        if narrow:
            field = self.chance.choice(narrow)
            self.table.update_schema().update_column((*parent, field.name), WIDER[field.field_type]).commit()
        return bool(narrow)

    # ---- the table as a whole

    def repartition(self):
        live = [field.name for field in self.table.spec().fields if str(field.transform) == "identity"]
        if not live and self.table.spec().fields:
            return False
        with self.table.update_spec() as spec:
            spec.remove_field(live[0]) if live else spec.add_identity("region")
        return True

    def replace(self):
        """Gives a column a type that it can't be promoted to."""
        fields = [field for field in self.table.schema().fields if field.name in NAMES and field.initial_default is None]
        is_due = fields and self.chance.random() < 0.5
        if is_due:
            field = self.chance.choice(fields)
            tables.replace(self.table, **{field.name: "long" if field.field_type == StringType() else "string"})
            self.append()
            tables.replace(self.table, **{field.name: str(NAMES[field.name])})
            self.append()
        return is_due

    def remove_schemas(self):
        has_history = len(self.table.schemas()) > 1
        if has_history:
            tables.remove_history(self.table)
        return has_history

    def keep_one_schema(self):
        is_due = self.table.format_version == 1 and self.table.current_snapshot() and len(self.table.schemas()) > 1
        if is_due:
            self.table = tables.keep_one_schema(self.table)
        return is_due


@pytest.fixture(scope="module")
def catalog(warehouse):
    catalog = load_catalog("lake", type="rest", uri=f"{ENDPOINT}/_iceberg", warehouse=warehouse, credential=f"{ACCESS_KEY}:{SECRET_KEY}")
    catalog.create_namespace("n")
    return catalog


def check_filter(chance, url, schema, expected):
    """A hint keeps every row that matches."""
    field = chance.choice([field for field in schema.fields if field.field_type.is_primitive])
    value = chance.choice(expected)[field.name]
    kind = str(field.field_type)
    predicate = hint("isNull", field.name, kind) if value is None else hint("equal", field.name, kind, value)
    found = read(url, use_delta_format=False, jsonPredicateHints=predicate)
    assert [row for row in expected if row in found or row[field.name] == value] == found, predicate


@pytest.mark.parametrize("seed", range(int(os.environ.get("LAKEPORT_HISTORIES", "6"))))
def test_random_history(catalog, warehouse, cli, shared, seed):
    history = History(catalog, cli, warehouse, seed)
    spec = f"t:uniform:{warehouse}:n:history_{seed}"
    profile = shared(spec, history=True)
    url, version_url = profile.table("t"), profile.url(f"shares/{profile.share}/schemas/s/tables/t/version")
    versions, steps = {}, []
    history.add_files() if seed % 4 < 2 else history.append()
    history.rows(*history.state())
    for _ in range(N_STEPS):
        steps.append(history.step())
        try:
            expected = history.rows(*history.state())
        except Unreadable:
            with pytest.raises(Refused, match=NAME_MAPPING):
                read(url)
            return
        assert read(url, use_delta_format=True) == read(url, use_delta_format=False) == expected, steps
        if expected:
            check_filter(history.chance, url, history.table.schema(), expected)
        if steps[-1] == "keep_one_schema":
            versions.clear()
        versions[int(requests.get(version_url, headers=profile.headers(), timeout=30).headers["delta-table-version"])] = history.state()

    for version, (snapshot_id, schema) in versions.items():
        try:
            found = read(url, version=version, use_delta_format=True)
        except Refused as refused:
            # Each was readable once. Since then it has expired, or the name mapping has changed.
            assert "no longer available" in str(refused) or NAME_MAPPING in history.table.properties, (version, steps)
        else:
            assert found == history.rows(snapshot_id, schema), (version, steps)
