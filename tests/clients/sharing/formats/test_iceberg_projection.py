"""Shared Iceberg tables whose data files differ from their schema: recipients get the right values, or a remedy that works."""

import json
import uuid
from datetime import date, datetime, timezone
from decimal import Decimal

import pandas
import pyarrow as pa
import pytest
import requests
from conftest import ACCESS_KEY, ENDPOINT, SECRET_KEY
from harness.iceberg_tables import (
    NAME_MAPPING,
    Refused,
    adopt,
    by_key,
    commit,
    delete_by_value,
    fields_of,
    hint,
    keep_one_schema,
    put,
    read,
    remove_history,
    replace,
    run_remedy,
    set_fields,
    upgrade,
    with_ids,
)
from pyiceberg.catalog import load_catalog
from pyiceberg.manifest import DataFile
from pyiceberg.types import BinaryType, LongType, StringType

UTC = timezone.utc


class Lake:
    """Creates tables, and shares each in a share of its own."""

    def __init__(self, warehouse, catalog, cli, shared):
        self.warehouse, self.catalog, self.cli, self.shared = warehouse, catalog, cli, shared

    def create(self, partition_by=(), properties=None, **columns):
        table = self.catalog.create_table(f"n.t{uuid.uuid4().hex[:8]}", pa.schema(columns), properties=properties or {})
        for column in partition_by:
            table.update_spec().add_identity(column).commit()
        return table

    def spec(self, table):
        return f"t:uniform:{self.warehouse}:n:{table.name()[1]}"

    def share(self, table):
        self.profile = self.shared(self.spec(table), history=True)
        return self.profile.table("t")

    def check(self, table):
        """Whether the table can be shared, and what its owner is told."""
        done = self.cli.run("table", "share", "create", "it/check", "s", self.spec(table))
        self.cli.run("table", "share", "remove", "it/check")
        return done.returncode == 0, done.stdout + done.stderr

    def compact(self, table, *options):
        self.cli("table", "maintenance", "run", f"it/{self.warehouse}/n/{table.name()[1]}", *(options or ["--type", "icebergCompaction"]))

    def metadata(self):
        url = self.profile.url(f"shares/{self.profile.share}/schemas/s/tables/t/metadata")
        capabilities = {"delta-sharing-capabilities": "responseformat=delta;readerfeatures=columnmapping,deletionvectors,timestampntz"}
        response = requests.get(url, headers=self.profile.headers(**capabilities), timeout=30)
        return json.loads(response.text.splitlines()[1])["metaData"]["deltaMetadata"]


@pytest.fixture(scope="module")
def catalog(warehouse):
    credentials = {"s3.endpoint": ENDPOINT, "s3.access-key-id": ACCESS_KEY, "s3.secret-access-key": SECRET_KEY, "s3.region": "us-east-1"}
    catalog = load_catalog("lake", type="rest", uri=f"{ENDPOINT}/_iceberg", warehouse=warehouse,
                           credential=f"{ACCESS_KEY}:{SECRET_KEY}", **credentials)
    catalog.create_namespace("n")
    return catalog


@pytest.fixture
def lake(warehouse, catalog, cli, shared):
    return Lake(warehouse, catalog, cli, shared)


def assert_both_formats(url, expected):
    assert read(url, use_delta_format=False) == expected
    assert read(url, use_delta_format=True) == expected


def assert_mapped(url, expected):
    """The files have other names than the columns, so a client of the parquet format gets splices."""
    assert read(url) == expected
    assert read(url, use_delta_format=False) == expected


# ---- names


@pytest.mark.ci
def test_dropped_column_stays_dropped_after_its_schemas_are_removed(lake):
    table = lake.create(k=pa.int64(), salary=pa.int64())
    table.append(pa.table({"k": [1], "salary": [90_000]}))
    table.update_schema().delete_column("salary").commit()
    table.update_schema().add_column("salary", LongType()).commit()
    table.append(pa.table({"k": [2], "salary": [5]}))
    remove_history(table)
    url = lake.share(table)
    assert_mapped(url, [{"k": 1, "salary": None}, {"k": 2, "salary": 5}])
    assert read(url, jsonPredicateHints=hint("isNull", "salary", "long")) == [{"k": 1, "salary": None}]


@pytest.mark.ci
def test_rename_in_version_1_metadata_with_one_schema(lake):
    table = lake.create(properties={"format-version": "1"}, k=pa.int64(), before=pa.string())
    table.append(pa.table({"k": [1], "before": ["x"]}))
    table.update_schema().rename_column("before", "after").commit()
    assert_mapped(lake.share(keep_one_schema(table)), [{"k": 1, "after": "x"}])


def test_renames_inside_lists_and_maps_of_added_files(lake):
    prices = pa.array([[("eur", {"net": 1})]], pa.map_(pa.string(), pa.struct([("net", pa.int64())])))
    rows = pa.table({"k": [1], "items": [[{"sku": "a", "qty": 3}]], "prices": prices})
    table = lake.create(**dict(zip(rows.column_names, rows.schema.types, strict=True)))
    table.add_files([put(table, rows).file_path])
    table.update_schema().rename_column("items.element.qty", "amount").rename_column("prices.value.net", "price").commit()
    assert_mapped(lake.share(table), [{"k": 1, "items": [{"sku": "a", "amount": 3}], "prices": [["eur", {"price": 1}]]}])


@pytest.mark.ci
def test_files_that_spell_a_column_in_another_case(lake):
    table = lake.create(k=pa.int64(), userid=pa.string())
    adopt(table, [put(table, pa.table({"k": [1], "userId": ["u1"]}))])
    assert_mapped(lake.share(table), [{"k": 1, "userid": "u1"}])


def test_column_that_pandas_wrote_from_its_index(lake):
    table = lake.create(k=pa.int64(), name=pa.string())
    frame = pandas.DataFrame({"k": [1, 2], "name": ["a", "b"]})
    adopt(table, [put(table, pa.Table.from_pandas(frame[:1]))])
    url = lake.share(table)
    assert_both_formats(url, frame[:1].to_dict("records"))
    adopt(table, [put(table, pa.Table.from_pandas(frame[1:].set_index("name")))])
    assert_mapped(url, frame.to_dict("records"))


def test_footer_longer_than_the_first_read(lake):
    table = lake.create(k=pa.int64(), a=pa.int64())
    rows = pa.table({"k": [1], "a": [2]}).replace_schema_metadata({"notes": "x" * 3_000_000})
    adopt(table, [put(table, rows)])
    table.update_schema().rename_column("a", "b").commit()
    assert read(lake.share(table)) == [{"k": 1, "b": 2}]


def test_names_with_spaces_need_no_column_mapping_if_files_have_them(lake, cli, tmp_path):
    (tmp_path / "orders.csv").write_text("Order ID,x\n1,2\n")
    cli("table", "import", str(tmp_path / "orders.csv"), f"it/{lake.warehouse}/n/orders")
    table = lake.catalog.load_table("n.orders")
    url = lake.share(table)
    assert_both_formats(url, [{"Order ID": 1, "x": 2}])

    # PyIceberg and Java write the name as `Order_x20ID`.
    table.append(pa.Table.from_pylist([{"Order ID": 3, "x": 4}], table.schema().as_arrow()))
    both = [{"Order ID": 1, "x": 2}, {"Order ID": 3, "x": 4}]
    assert_mapped(url, both)
    lake.compact(table, "--rewrite-all")
    assert_both_formats(url, both)


def test_files_without_ids_in_a_table_without_name_mapping(lake):
    table = lake.create(k=pa.int64(), a=pa.string())
    mapping = table.schema().name_mapping.model_dump()
    adopt(table, [put(table, pa.table({"k": [1], "a": ["x"]}))], mapping=False)
    url = lake.share(table)
    assert_both_formats(url, [{"k": 1, "a": "x"}])
    table.update_schema().rename_column("a", "b").commit()
    with pytest.raises(Refused, match=f"field 'a'.*{NAME_MAPPING}"):
        read(url)
    commit(table, {"action": "set-properties", "updates": {NAME_MAPPING: json.dumps(mapping)}})
    assert read(url) == [{"k": 1, "b": "x"}]


def test_metrics_collected_under_an_earlier_name_mapping_prune_nothing(lake):
    table = lake.create(k=pa.int64(), a=pa.int64())
    table.add_files([put(table, pa.table({"k": [1], "a": [7]})).file_path])
    table.update_schema().rename_column("a", "b").commit()
    # The mapping gives the name `a`, and with it the file's values, to the new column.
    table.update_schema().add_column("a", LongType()).commit()
    expected = [{"k": 1, "b": None, "a": 7}]
    assert table.scan().to_arrow().to_pylist() == expected
    assert read(lake.share(table), jsonPredicateHints=hint("isNull", "b", "long")) == expected


def test_compaction_keeps_the_names_that_recipients_read_by(lake):
    """A reader that has the metadata from before the compaction must find its columns in the new files."""
    table = lake.create(k=pa.int64(), name=pa.string())
    adopt(table, [put(table, pa.table({"k": [k], "name": ["x"]})) for k in (1, 2)])
    table.update_schema().rename_column("name", "title").commit()
    url = lake.share(table)
    schema = lake.metadata()["schemaString"]
    lake.compact(table)
    assert len(table.refresh().scan().plan_files()) == 1
    assert read(url) == [{"k": 1, "title": "x"}, {"k": 2, "title": "x"}]
    assert lake.metadata()["configuration"]["delta.columnMapping.mode"] == "id"
    assert lake.metadata()["schemaString"] == schema


# ---- values that are not in the files


PARTITIONS = {
    "region": (pa.string(), "a b/c=%20", "a b/c=%20"),
    "n": (pa.int32(), -3, -3),
    "on": (pa.bool_(), False, False),
    "x": (pa.float32(), 0.5, 0.5),
    "price": (pa.decimal128(9, 2), Decimal("-0.10"), Decimal("-0.10")),
    "day": (pa.date32(), -1, date(1969, 12, 31)),
    "at": (pa.timestamp("us", "UTC"), 1_000_001, datetime(1970, 1, 1, 0, 0, 1, 1, UTC)),
}


@pytest.mark.parametrize("has_ids", [False, True])
def test_hive_partitions_are_shared_without_a_rewrite(lake, has_ids):
    table = lake.create(PARTITIONS, k=pa.int64(), **{name: kind for name, (kind, _, _) in PARTITIONS.items()})
    rows = [pa.table({"k": [k]}) for k in (1, 2)]
    rows = [with_ids(one, 1) for one in rows] if has_ids else rows
    stored = [value for _, value, _ in PARTITIONS.values()]
    adopt(table, [put(table, rows[0], stored), put(table, rows[1], [None] * len(stored))], mapping=not has_ids)
    expected = [{"k": 1} | {name: value for name, (_, _, value) in PARTITIONS.items()}, {"k": 2} | dict.fromkeys(PARTITIONS)]
    url = lake.share(table)
    assert_both_formats(url, expected)
    assert read(url, jsonPredicateHints=hint("equal", "day", "date", "1969-12-31")) == expected[:1]
    assert read(url, jsonPredicateHints=hint("isNull", "region", "string")) == expected[1:]


def test_hive_table_through_appends_renames_and_compaction(lake):
    table = lake.create(["region"], k=pa.int64(), region=pa.string())
    adopt(table, [put(table, pa.table({"k": [k]}), [region]) for k, region in enumerate(["eu", "us"])])
    table.append(pa.table({"k": [2], "region": ["eu"]}))
    url = lake.share(table)

    def rows(name):
        return [{"k": k, name: region} for k, region in enumerate(["eu", "us", "eu"])]

    assert_both_formats(url, rows("region"))
    table.update_schema().rename_column("region", "area").commit()
    assert read(url) == rows("area")
    lake.compact(table)
    assert read(url) == rows("area")
    assert read(url, jsonPredicateHints=hint("equal", "area", "string", "us")) == rows("area")[1:2]
    assert lake.metadata()["partitionColumns"] == ["area"]
    assert read(url, version=1) == rows("region")[:2]


def add_default(table, name, kind, default, parent=None):
    fields = fields_of(table)
    field = {"id": table.metadata.last_column_id + 1, "name": name, "type": kind, "required": False, "initial-default": default}
    (fields if parent is None else fields[parent]["type"]["fields"]).append(field)
    set_fields(table, fields)


def test_default_of_a_column_that_no_file_has(lake):
    table = lake.create(k=pa.int64())
    table.append(pa.table({"k": [1]}))
    upgrade(table)
    add_default(table, "since", "date", "2026-03-01")
    assert_both_formats(lake.share(table), [{"k": 1, "since": date(2026, 3, 1)}])


# ---- types


def test_replaced_date_by_timestamp(lake):
    table = lake.create(k=pa.date32())
    table.append(pa.table({"k": [date(2026, 1, 1)]}))
    replace(table, k="timestamp")
    table.append(pa.table({"k": [datetime(2026, 1, 2, 3)]}))
    url = lake.share(table)
    assert read(url) == [{"k": datetime(2026, 1, 2, 3)}]
    assert read(url, version=1) == [{"k": date(2026, 1, 1)}]


@pytest.mark.parametrize(("kind", "keys"), [("string", ["7", "007", "A7"]), ("decimal(9, 2)", [Decimal("1.10"), Decimal("1.20")])])
@pytest.mark.parametrize("is_dropped", [False, True])
def test_equality_deletes_after_the_key_changed_its_type(lake, kind, keys, is_dropped):
    table = lake.create(n=pa.int64(), k=pa.int64())
    replace(table, k=kind)
    rows = pa.Table.from_pylist([{"n": n, "k": key} for n, key in enumerate(keys)], table.schema().as_arrow())
    table.append(rows)
    delete_by_value(table, rows.select(["k"])[:1], 2)
    if is_dropped:
        table.update_schema().delete_column("k").commit()
    expected = rows[1:].select([field.name for field in table.schema().fields]).to_pylist()
    url = lake.share(table)
    assert read(url) == expected
    lake.compact(table, "--rewrite-all")
    assert by_key(table.refresh().scan().to_arrow().to_pylist()) == expected


def test_equality_deletes_of_another_type_are_not_cast(lake):
    table = lake.create(k=pa.int64())
    table.append(pa.table({"k": [7]}))
    url = lake.share(table)
    delete_by_value(table, pa.table({"k": ["007"]}), 1)
    with pytest.raises(Refused, match="is Int64, but Utf8"):
        read(url)


def test_equality_deletes_in_hive_files(lake):
    table = lake.create(["region"], k=pa.int64(), region=pa.string())
    adopt(table, [put(table, pa.table({"k": [1, 2]}), ["eu"])])
    delete_by_value(table, pa.table({"k": [1, 2], "region": ["eu", None]}), 1, 2, partition=["eu"])
    assert read(lake.share(table)) == [{"k": 2, "region": "eu"}]


# ---- refusals, and their remedy


def renamed_between_added_and_written_files(lake):
    table = lake.create(k=pa.int64(), s=pa.struct([("a", pa.int64())]))
    adopt(table, [put(table, pa.table({"k": [1], "s": [{"a": 1}]}))])
    table.update_schema().rename_column("s.a", "b").commit()
    table.append(pa.table({"k": [2], "s": [{"b": 2}]}))
    return table, "s.b", [{"k": 1, "s": {"b": 1}}, {"k": 2, "s": {"b": 2}}]


def space_in_a_nested_name(lake):
    rows = [{"k": k, "l": [{"a b": k}]} for k in (1, 2)]
    table = lake.create(k=pa.int64(), l=pa.list_(pa.struct([("a b", pa.int64())])))
    adopt(table, [put(table, pa.Table.from_pylist(rows[:1]))])
    table.append(pa.Table.from_pylist(rows[1:]))
    return table, "l.element.a b", rows


def two_spellings(lake):
    table = lake.create(k=pa.int64(), userid=pa.string())
    adopt(table, [put(table, pa.table({"k": [k], name: ["u"]})) for k, name in enumerate(["userId", "USERID"])])
    return table, "userid", [{"k": 0, "userid": "u"}, {"k": 1, "userid": "u"}]


def empty_partition_value(lake):
    table = lake.create(["region"], k=pa.int64(), region=pa.string())
    adopt(table, [put(table, pa.table({"k": [k]}), [region]) for k, region in enumerate(["eu", ""])])
    return table, "region", [{"k": 0, "region": "eu"}, {"k": 1, "region": ""}]


def binary_partition_value(lake):
    table = lake.create(["b"], k=pa.int64(), b=pa.binary())
    adopt(table, [put(table, pa.table({"k": [1]}), [b"\xff"])])
    return table, "b", [{"k": 1, "b": b"\xff"}]


def partitioning_given_up(lake):
    table = lake.create(["region"], k=pa.int64(), region=pa.string())
    adopt(table, [put(table, pa.table({"k": [0]}), ["eu"])])
    table.update_spec().remove_field("region").commit()
    table.append(pa.table({"k": [1, 2], "region": ["us", "eu"]}))
    return table, "region", [{"k": k, "region": region} for k, region in enumerate(["eu", "us", "eu"])]


def default_in_older_files(lake):
    table = lake.create(k=pa.int64())
    table.append(pa.table({"k": [1]}))
    upgrade(table)
    add_default(table, "n", "long", 7)
    adopt(table, [put(table, with_ids(pa.table({"k": [2, 3], "n": [8, None]}), 1, 2))], mapping=False)
    return table, "n", [{"k": 1, "n": 7}, {"k": 2, "n": 8}, {"k": 3, "n": None}]


def default_in_a_struct(lake):
    table = lake.create(k=pa.int64(), s=pa.struct([("a", pa.int64())]))
    table.append(pa.table({"k": [1, 2], "s": [{"a": 1}, None]}))
    upgrade(table)
    add_default(table, "b", "string", "x", parent=1)
    return table, "s.b", [{"k": 1, "s": {"a": 1, "b": "x"}}, {"k": 2, "s": None}]


def list_of_structs_with_other_fields(lake):
    table = lake.create(k=pa.int64(), l=pa.list_(pa.struct([("a", pa.int64())])))
    table.append(pa.table({"k": [1], "l": [[{"a": 1}, {"a": 2}]]}))
    table.update_schema().add_column(("l", "element", "b"), StringType()).delete_column("l.element.a").commit()
    return table, "l.element", [{"k": 1, "l": [{"b": None}, {"b": None}]}]


def string_that_became_binary(lake):
    table = lake.create(k=pa.int64(), s=pa.string())
    table.append(pa.table({"k": [1], "s": ["é"]}))
    table.update_schema().update_column("s", BinaryType()).commit()
    return table, "s", [{"k": 1, "s": "é".encode()}]


@pytest.mark.parametrize("make", [
    renamed_between_added_and_written_files, space_in_a_nested_name, two_spellings, empty_partition_value, binary_partition_value,
    partitioning_given_up, default_in_older_files, default_in_a_struct, list_of_structs_with_other_fields, string_that_became_binary,
])
def test_files_without_a_common_layout_are_read_as_plain_parquet(lake, make):
    table, _, expected = make(lake)
    is_shared, said = lake.check(table)
    assert is_shared and "readable by all" in said, said
    url = lake.share(table)
    assert_both_formats(url, expected)
    lake.compact(table, "--rewrite-all")
    assert_both_formats(url, expected)


def widened_list(lake):
    table = lake.create(k=pa.int64(), l=pa.list_(pa.int32()))
    table.append(pa.table({"k": [1], "l": pa.array([[5]], pa.list_(pa.int32()))}))
    table.update_schema().update_column(("l", "element"), LongType()).commit()
    return table, "l", [{"k": 1, "l": [5]}]


def null_map_whose_values_got_a_field(lake):
    table = lake.create(k=pa.int64(), m=pa.map_(pa.string(), pa.struct([("a", pa.int64())])))
    rows = pa.Table.from_pylist([{"k": 1, "m": [("x", {"a": 1})]}, {"k": 2, "m": None}], table.schema().as_arrow())
    adopt(table, [put(table, rows)], mapping=False)
    table.update_schema().add_column(("m", "value", "b"), LongType()).commit()
    return table, "m", [{"k": 1, "m": [["x", {"a": 1, "b": None}]]}, {"k": 2, "m": None}]


def unsigned_integers(lake):
    table = lake.create(k=pa.int64(), n=pa.int32())
    adopt(table, [put(table, pa.table({"k": [1], "n": pa.array([65_535], pa.uint16())}))])
    return table, "n", [{"k": 1, "n": 65_535}]


def nested_list_beside_a_new_column(lake):
    table = lake.create(k=pa.int64(), l=pa.list_(pa.list_(pa.struct([("a", pa.int64())]))))
    adopt(table, [put(table, pa.table({"k": [1], "l": [[[{"a": 1}]]]}))])
    table.update_schema().add_column("n", LongType()).commit()
    return table, "l", [{"k": 1, "l": [[{"a": 1}]], "n": None}]


@pytest.mark.parametrize("make", [widened_list, null_map_whose_values_got_a_field, unsigned_integers, nested_list_beside_a_new_column])
def test_files_that_the_python_client_fails_on_are_converted(lake, make):
    table, _, expected = make(lake)
    url = lake.share(table)
    assert read(url) == expected
    assert_both_formats(url, expected)


def test_parquet_format_is_chosen_while_only_it_works(lake):
    table, _, expected = widened_list(lake)
    assert read(lake.share(table)) == expected


def test_int96_timestamps(lake):
    at = datetime(2026, 1, 2, 3, 4, 5, 6, UTC)
    table = lake.create(k=pa.int64(), at=pa.timestamp("us", "UTC"))
    adopt(table, [put(table, pa.table({"k": [1], "at": [at]}), int96=True)])
    url = lake.share(table)
    assert read(url, use_delta_format=True) == [{"k": 1, "at": at}]
    lake.compact(table, "--rewrite-all")
    assert_both_formats(url, [{"k": 1, "at": at}])


# ---- where the files are, and how many


def test_files_outside_the_folder_are_shared_once_their_location_is_added(lake, cli, s3):
    table = lake.create(k=pa.int64())
    url = lake.share(table)
    file = put(table, pa.table({"k": [1, 2]}))
    key = f"landing {table.name()[1]}/a%20b.parquet"
    s3.copy_object(Bucket=lake.warehouse, Key=key, CopySource=file.file_path.removeprefix("s3://"))
    facts = {name: getattr(file, name) for name in ("content", "file_format", "partition", "record_count", "file_size_in_bytes")}
    adopt(table, [DataFile.from_args(file_path=f"s3://{lake.warehouse}/{key}", **facts)])
    with pytest.raises(Refused, match="a%20b.parquet.*lakeport table location add") as refused:
        read(url)
    run_remedy(cli, str(refused.value))
    assert_both_formats(url, [{"k": 1}, {"k": 2}])
    delete_by_value(table, pa.table({"k": [1]}), 1)
    assert read(url) == [{"k": 2}]
    run_remedy(cli, str(refused.value).replace("location add", "location remove"))
    with pytest.raises(Refused, match="lakeport table location add"):
        read(url)


def test_large_table_needs_one_footer_for_each_commit(lake):
    """Only the first of the files exists, so the footers of the others can't have been read."""
    table = lake.create(k=pa.int64(), a=pa.int64())
    file = put(table, with_ids(pa.table({"k": [1], "old": [2]}), 1, 2))
    facts = {name: getattr(file, name) for name in ("content", "file_format", "partition", "record_count", "file_size_in_bytes")}
    adopt(table, [file, *(DataFile.from_args(file_path=f"{file.file_path}.{n}", **facts) for n in range(10_000))], mapping=False)
    assert read(lake.share(table), limit=1) == [{"k": 1, "a": 2}]
