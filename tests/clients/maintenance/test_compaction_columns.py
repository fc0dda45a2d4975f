"""Compaction accounts for every column of a file, or leaves the file alone and names the column and a remedy."""

import json
import uuid
from datetime import date, datetime

import delta_sharing
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from adopted_files import adopt, data_files, edit_mapping, open_parquet, put
from conftest import ENDPOINT
from pyiceberg.types import LongType, StringType
from sharing.formats import test_iceberg_shared

from maintenance import test_compaction

lake, engine = test_iceberg_shared.lake, test_iceberg_shared.engine

K = ("k", pa.int64())


class Subject:
    """A new table, and the commands that maintain it."""

    def __init__(self, lake, cli, schema, properties):
        self.warehouse, self.catalog = lake
        self.cli, self.name = cli, f"t{uuid.uuid4().hex[:8]}"
        self.path = f"it/{self.warehouse}/n/{self.name}"
        self.table = self.catalog.create_table(f"n.{self.name}", schema, properties=properties)

    def compact(self):
        """Returns the warning."""
        return self.cli.json("table", "maintenance", "run", self.path, "--type", "icebergCompaction")[-1]["warningMessage"] or ""

    def rewrite(self, *more):
        """Returns the error."""
        done = self.cli.run("table", "maintenance", "run", self.path, "--rewrite-all", *more)
        return f"{done.returncode}: {done.stderr}" if done.returncode else ""

    def commit(self, *updates):
        url = f"{ENDPOINT}/_iceberg/v1/{self.warehouse}/namespaces/n/tables/{self.name}"
        response = self.catalog._session.post(url, json={"requirements": [], "updates": updates})
        assert response.ok, response.text
        self.table.refresh()

    def set_fields(self, *fields):
        schema = {"type": "struct", "schema-id": 99, "fields": [{"required": False} | field for field in fields]}
        self.commit({"action": "add-schema", "schema": schema}, {"action": "set-current-schema", "schema-id": -1})

    def paths(self):
        return {file.file_path for file in data_files(self.table)}

    def stored(self):
        """The rows as plain Parquet readers find them in the table's files."""
        rows = [row for file in data_files(self.table) for row in open_parquet(self.table, file).read().to_pylist()]
        return sorted(rows, key=lambda row: row["k"])


@pytest.fixture
def new(lake, cli):
    return lambda *columns, **properties: Subject(lake, cli, pa.schema(columns), properties)


NESTINGS = {
    "top": (lambda kind: kind, lambda value: value, "c"),
    "list": (pa.list_, lambda value: [value], "c.element"),
    "map": (lambda kind: pa.map_(pa.string(), pa.list_(kind)), lambda value: [("a", [value])], "c.value.element"),
}


def nested_rows(nesting, k, **fields):
    kind, value, _ = NESTINGS[nesting]
    return pa.table({"k": [k], "c": pa.array([value(fields)], kind(pa.struct([(name, pa.string()) for name in fields])))})


@pytest.mark.ci
def test_a_name_in_another_case_takes_a_decision(new, engine):
    t = new(K, ("userid", pa.string()))
    adopt(t.table, [put(t.table, pa.table({"k": [k], "userId": [f"u{k}"]})) for k in (1, 2)])
    before = t.paths()
    warning = t.compact()
    assert t.paths() == before
    assert min(before) in warning and "'userId'" in warning and "field-id 2" in warning
    edit_mapping(t.table, lambda entries: entries[1]["names"].append("userId"))
    assert t.compact() == ""
    assert len(t.paths()) == 1
    assert engine.execute(f"FROM lake.n.{t.name} ORDER BY k").fetchall() == [(1, "u1"), (2, "u2")]


@pytest.mark.parametrize("nesting", NESTINGS)
def test_rewrite_all_matches_names_in_another_case(new, nesting):
    t = new(*nested_rows(nesting, 0, userid="").schema)
    adopt(t.table, [put(t.table, nested_rows(nesting, k, userId=f"u{k}")) for k in (1, 2)])
    warning = t.compact()
    assert f"'{NESTINGS[nesting][2]}.userId'" in warning and "--rewrite-all" in warning
    assert t.rewrite() == ""
    assert t.stored() == [nested_rows(nesting, k, userid=f"u{k}").to_pylist()[0] for k in (1, 2)]


@pytest.mark.ci
@pytest.mark.parametrize("nesting", NESTINGS)
def test_an_unknown_column_is_never_dropped_unasked(new, nesting):
    t = new(*nested_rows(nesting, 0, a="").schema)
    odd = put(t.table, nested_rows(nesting, 1, a="x", extra="y"))
    adopt(t.table, [odd, *(put(t.table, nested_rows(nesting, k, a="x")) for k in (2, 3))])
    for message in t.compact(), t.rewrite():
        assert odd.file_path in message and f"'{NESTINGS[nesting][2]}.extra'" in message
        assert odd.file_path in t.paths() and len(t.paths()) == 2

    def discard(entries):
        while entries[-1].get("fields"):
            entries = entries[-1]["fields"]
        entries.append({"names": ["extra"]})

    edit_mapping(t.table, discard)
    assert t.compact() == ""
    assert t.stored() == [nested_rows(nesting, k, a="x").to_pylist()[0] for k in (1, 2, 3)]


def with_ids(**columns):
    """Columns as (field id or None, values)."""
    arrays = {name: pa.array(values) for name, (_, values) in columns.items()}
    fields = [pa.field(name, arrays[name].type, metadata=id and {"PARQUET:field_id": str(id)}) for name, (id, _) in columns.items()]
    return pa.table(list(arrays.values()), schema=pa.schema(fields))


@pytest.mark.parametrize(("rows", "words"), [
    (with_ids(k=(1, [1]), v=(7, [5])), "'v' has field id 7"),
    (with_ids(k=(1, [1]), v=(2, [5]), w=(2, [6])), "'v' and 'w'"),
    (pa.table({"k": [1], "v": ["five"]}), "'v' is Utf8"),
    (pa.table({"k": [1], "v": [5.5]}), "'v' is Float64"),
    (pa.table({"k": [1], "v": pa.array([2**63], pa.uint64())}), "'v' has a value"),
], ids=["foreign id", "id twice", "text", "fraction", "too large"])
def test_files_that_do_not_fit_stay(new, rows, words):
    t = new(K, ("v", pa.int64()))
    odd = put(t.table, rows)
    adopt(t.table, [odd, *(put(t.table, pa.table({"k": [k], "v": [k]})) for k in (2, 3))])
    warning = t.compact()
    assert words in warning and odd.file_path in warning
    assert odd.file_path in t.paths() and len(t.paths()) == 2


def test_columns_without_ids_beside_columns_with_ids(new):
    t = new(K, ("v", pa.int64()), ("gone", pa.int64()))
    adopt(t.table, [put(t.table, with_ids(k=(1, [k]), v=(None, [5]), gone=(3, [6]))) for k in (1, 2)])
    t.table.update_schema().delete_column("gone").commit()
    assert t.compact() == ""
    assert t.stored() == [{"k": 1, "v": 5}, {"k": 2, "v": 5}]


def test_rewrite_all_widens_types(new):
    t = new(K, ("u", pa.int64()), ("l", pa.list_(pa.int64())), ("b", pa.binary()), ("ms", pa.timestamp("us")), ("none", pa.string()))
    adopt(t.table, [put(t.table, pa.table({
        "k": [1], "u": pa.array([2**32 - 1], pa.uint32()), "l": pa.array([[1, None]], pa.list_(pa.int16())),
        "b": pa.array([b"ab"], pa.binary(2)), "ms": pa.array([1], pa.timestamp("ms")), "none": pa.nulls(1),
    }))])
    assert t.rewrite() == ""
    assert t.stored() == [{"k": 1, "u": 2**32 - 1, "l": [1, None], "b": b"ab", "ms": datetime(1970, 1, 1, 0, 0, 0, 1000), "none": None}]


def test_int96_timestamps_keep_their_range(new):
    t = new(K, ("at", pa.timestamp("us")))
    rows = pa.table({"k": [1, 2, 3], "at": [datetime(9999, 12, 31, 23, 59, 59, 999999), None, datetime(2024, 1, 1)]})
    adopt(t.table, [put(t.table, rows, use_deprecated_int96_timestamps=True)])
    assert t.rewrite() == ""
    assert t.stored() == rows.to_pylist()


@pytest.mark.parametrize("int96", [False, True])
def test_nanoseconds_are_truncated_only_on_request(new, int96):
    t = new(K, ("at", pa.timestamp("us")))
    exact, fine = (
        put(t.table, pa.table({"k": [k], "at": pa.array([nanos], pa.timestamp("ns"))}), use_deprecated_int96_timestamps=int96)
        for k, nanos in [(1, 1000), (2, 2999)]
    )
    adopt(t.table, [exact, fine])
    error = t.rewrite()
    assert fine.file_path in error and "'at'" in error and "--truncate-timestamps" in error
    assert t.paths() & {exact.file_path, fine.file_path} == {fine.file_path}
    assert t.rewrite("--truncate-timestamps") == ""
    assert [row["at"].microsecond for row in t.stored()] == [1, 2]


@pytest.mark.parametrize("version", ["1", "2"])
def test_a_migrated_hive_table_gets_its_partition_column(new, shared, engine, version):
    """Each partition has a single file, so there is nothing to merge."""
    t = new(K, ("region", pa.string()), **{"format-version": version})
    t.table.update_spec().add_identity("region").commit()
    regions = ["eu", "a b/ü+%", None]
    adopt(t.table, [put(t.table, pa.table({"k": [k]}), [region]) for k, region in enumerate(regions)])
    expected = [{"k": k, "region": region} for k, region in enumerate(regions)]
    assert t.compact() == ""
    assert t.stored()[:2] == expected[:2]
    assert any("/data/region=a+b%2F%C3%BC%2B%25/" in path for path in t.paths())
    snapshot = t.table.current_snapshot()
    assert t.compact() == "" and t.table.refresh().current_snapshot() == snapshot
    assert t.rewrite() == ""
    assert t.stored() == expected
    assert t.table.scan().to_arrow().sort_by("k").to_pylist() == expected
    assert engine.execute(f"FROM lake.n.{t.name} ORDER BY k").fetchall() == list(enumerate(regions))
    frame = delta_sharing.load_as_pandas(shared(f"t:uniform:{t.warehouse}:n:{t.name}").table("t"))
    assert test_iceberg_shared.plain(frame.sort_values("k").to_dict("records")) == expected
    assert t.table.format_version == int(version)
    t.table.append(pa.Table.from_pylist([{"k": 9, "region": "eu"}]))
    assert len(t.table.scan(row_filter="region = 'eu'").to_arrow()) == 2


def test_version_1_manifests_have_the_fields_of_version_1(new, engine, tmp_path):
    t = new(K, **{"format-version": "1"})
    for k in 1, 2:
        t.table.append(pa.table({"k": [k]}))
    assert t.compact() == ""

    def records(path):
        with t.table.io.new_input(path).open() as body:
            (tmp_path / "file.avro").write_bytes(body.read())
        return engine.execute(f"FROM read_avro('{tmp_path}/file.avro')").df().to_dict("records")

    [listed] = records(t.table.refresh().current_snapshot().manifest_list)
    assert not {"content", "sequence_number"} & set(listed)
    entries = records(listed["manifest_path"])
    assert [list(entry) for entry in entries] == [["status", "snapshot_id", "data_file"]] * 3
    assert entries[0]["data_file"]["block_size_in_bytes"] > 0 and entries[0]["data_file"]["record_count"] == 2


def test_a_column_that_contradicts_its_partition(new):
    t = new(K, ("region", pa.string()))
    t.table.update_spec().add_identity("region").commit()
    adopt(t.table, [put(t.table, pa.table({"k": [k], "region": [region]}), ["eu"]) for k, region in [(1, "eu"), (2, "us")]])
    before = t.paths()
    assert "'region' differ" in t.compact() and t.paths() == before
    assert t.rewrite() == ""
    assert t.stored() == [{"k": 1, "region": "eu"}, {"k": 2, "region": "eu"}]


def test_initial_defaults_are_written_down(new, s3):
    """Neither PyIceberg nor DuckDB loads a table with a struct's default, so the new file is found by listing."""
    t = new(K, ("l", pa.list_(pa.struct([("a", pa.int64())]))), ("day", pa.date32()))
    t.table.append(pa.Table.from_pylist([{"k": 1, "l": [{"a": 1}], "day": date(2024, 2, 29)}], t.table.schema().as_arrow()))
    fields = json.loads(t.table.schema().model_dump_json())["fields"]
    fields[1]["type"]["element"]["fields"].append({"id": 6, "name": "b", "type": "string", "required": False, "initial-default": "x"})
    fields[2]["type"] = "timestamp"
    point = {"type": "struct", "fields": [{"id": 8, "name": "x", "type": "int", "required": True, "initial-default": 7}]}
    fields.append({"id": 7, "name": "point", "type": point, "required": False, "initial-default": {}})
    url = f"{ENDPOINT}/_iceberg/v1/{t.warehouse}/namespaces/n/tables/{t.name}"
    response = t.catalog._session.post(url, json={"requirements": [], "updates": [
        {"action": "upgrade-format-version", "format-version": 3},
        {"action": "add-schema", "schema": {"type": "struct", "schema-id": 1, "fields": fields}},
        {"action": "set-current-schema", "schema-id": -1},
    ]})
    assert response.ok, response.text
    assert t.compact() == ""
    listed = s3.list_objects_v2(Bucket=t.warehouse, Prefix=f"{t.table.location().split('/', 3)[3]}/data/")["Contents"]
    [key] = (file["Key"] for file in listed if file["Key"].endswith("-00000-v2.parquet"))
    body = s3.get_object(Bucket=t.warehouse, Key=key)["Body"].read()
    [row] = pq.read_table(pa.BufferReader(body), columns=["l", "day", "point"]).to_pylist()
    assert row == {"l": [{"a": 1, "b": "x"}], "day": datetime(2024, 2, 29), "point": {"x": 7}}


def test_equality_deletes_after_a_key_changed_type(new, engine):
    """The commit is that of CREATE OR REPLACE TABLE: a column that keeps its name keeps its id."""
    t = new(K)
    t.set_fields({"id": 1, "name": "k", "type": "string"})
    for keys in ["7", "007"], ["8", "A7"]:
        t.table.append(pa.table({"k": keys}))
    by_hand = test_compaction.by_hand
    by_hand.commit_deletes(t.table, [by_hand.equality(t.table, "keys", {1: ("k", pa.string())}, [{"k": "7"}])])
    assert t.compact() == ""
    assert [row["k"] for row in t.stored()] == ["007", "8", "A7"]


def test_equality_deletes_find_a_key_in_another_case(new):
    t = new(K, ("userid", pa.string()))
    adopt(t.table, [put(t.table, pa.table({"k": [1, 2, 3], "UserId": ["a", "b", None]}))])
    by_hand = test_compaction.by_hand
    deletes = by_hand.equality(t.table, "keys", {2: ("userid", pa.string())}, [{"userid": "a"}, {"userid": None}])
    by_hand.commit_deletes(t.table, [deletes])
    assert t.rewrite() == ""
    assert t.stored() == [{"k": 2, "userid": "b"}]


def test_rewrite_all_writes_current_names_and_ids(new):
    t = new(K, ("old", pa.string()))
    adopt(t.table, [put(t.table, pa.table({"k": [1], "old": ["x"]}))])
    t.table.update_schema().rename_column("old", "Order ID").add_column("late", LongType()).add_column("later", StringType()).commit()
    assert t.rewrite() == ""
    [file] = data_files(t.table)
    schema = open_parquet(t.table, file).schema_arrow
    assert [(f.name, int(f.metadata[b"PARQUET:field_id"])) for f in schema] == [("k", 1), ("Order ID", 2), ("late", 3), ("later", 4)]
    assert t.stored() == [{"k": 1, "Order ID": "x", "late": None, "later": None}]


def test_files_outside_the_table_need_a_location(new, s3, cli):
    t = new(K)
    landing = f"s3://{t.warehouse}/landing-{t.name}"
    adopt(t.table, [put(t.table, pa.table({"k": [k]}), folder=landing) for k in (1, 2)])
    for message in t.compact(), t.rewrite():
        assert f"lakeport table location add ALIAS/{t.warehouse}/n/{t.name} {landing}" in message
    cli("table", "location", "add", t.path, landing)
    assert t.compact() == ""
    [path] = t.paths()
    assert path.startswith(f"{t.table.location()}/data/") and t.stored() == [{"k": 1}, {"k": 2}]
    assert s3.list_objects_v2(Bucket=t.warehouse, Prefix=f"landing-{t.name}/")["KeyCount"] == 2


def test_compaction_keeps_a_table_shared_by_its_old_names(new, shared):
    """Recipients find a renamed column by the name in the file that is left, so the new file must have that name too."""
    t = new(K, ("old", pa.string()), ("region", pa.string()))
    t.table.update_spec().add_identity("region").commit()
    rows = [(1, "eu"), (2, "eu"), (3, "us")]
    adopt(t.table, [put(t.table, pa.table({"k": [k], "old": [f"v{k}"], "region": [region]}), [region]) for k, region in rows])
    t.table.update_schema().rename_column("old", "renamed").commit()
    url = shared(f"t:uniform:{t.warehouse}:n:{t.name}").table("t")
    assert t.compact() == "" and len(t.paths()) == 2
    assert sorted(delta_sharing.load_as_pandas(url)["renamed"]) == ["v1", "v2", "v3"]
    assert sorted(t.table.scan().to_arrow()["renamed"].to_pylist()) == ["v1", "v2", "v3"]
