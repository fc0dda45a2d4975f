"""The store chooses each file's form: deleted rows and dropped columns stay in it, and every client reads the right values."""

import datetime as dt
import io
import json
import random
import uuid
from contextlib import closing
from dataclasses import dataclass

import delta_sharing
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import requests
from deltalake import DeltaTable, write_deltalake
from harness import iceberg_tables
from harness.featured_tables import INT96, Lake, delete_positions
from harness.rule_owner import counted
from harness.rule_readers import Reader
from harness.share_views import FORMATS
from harness.store import Store, wait_for

PARQUET, DELTA = FORMATS
SPARK, SPARK_3 = "Delta-Sharing-Spark/1.4.1 Spark/4.1.2", "Delta-Sharing-Spark/1.2.2 Spark/3.5.7"
STREAM, PYTHON = "Delta-Sharing-SparkStructuredStreaming/1.4.1 Spark/4.1.2", "Delta-Sharing-Python/1.4.2"
PLAIN = {"compression": "none"}
LEGACY = {"org.apache.spark.version": "3.5.1", "org.apache.spark.legacyDateTime": "", "org.apache.spark.timeZone": "UTC"}


@pytest.fixture(scope="module")
def lake(tmp_path_factory):
    with closing(Store(tmp_path_factory.mktemp("forms"), n_drives=1)) as store:
        yield Lake(store.start(), "lake")


@pytest.fixture
def name():
    return f"t{uuid.uuid4().hex[:10]}"


@dataclass
class File:
    kind: str
    line: dict
    url: str

    @property
    def is_stored(self):
        return "/lake/" in self.url

    @property
    def stats(self):
        return json.loads(self.line["stats"])

    @property
    def body(self):
        response = requests.get(self.url, timeout=60)
        assert response.ok and len(response.content) == self.line["size"], response.text
        return response.content

    @property
    def rows(self):
        return pq.read_table(io.BytesIO(self.body))


def share(lake, name, *options, kind="delta"):
    own = f"s{uuid.uuid4().hex[:10]}"
    place = f"delta:lake:{name}" if kind == "delta" else f"iceberg:lake:n:{name}"
    lake.store.cli("share", "create", f"it/{own}", "s", f"t:{place}", *options)
    token = lake.store.cli_json("share", "token", "create", f"it/{own}")[0]["profile"]["bearerToken"]
    return Reader(lake.store.endpoint, own, token, lake.store.home)


def files_in(response):
    assert response.ok, response.text
    found = []
    for line in map(json.loads, response.text.splitlines()):
        (kind, value), = line.items()
        if "deltaSingleAction" in value:
            (kind, action), = value["deltaSingleAction"].items()
            found.append(File(kind, action | {"id": value["id"]}, action["path"]))
        elif "url" in value:
            found.append(File(kind, value, value["url"]))
    return found


def listed(reader, capabilities=DELTA, agent=SPARK, tail="query", **body):
    return files_in(reader.ask("t", tail, capabilities, agent, **body))


def assert_no_secret(reader, tail="query", **body):
    for capabilities in FORMATS:
        response = reader.ask("t", tail, capabilities, SPARK, **body)
        assert "SECRET" not in response.text and "deletionVector\"" not in response.text
        for file in files_in(response):
            assert b"SECRET" not in file.body and "SECRET" not in str(file.rows.to_pylist())


def people(*ids, secret=(), **more):
    return pa.table({"id": list(ids), "name": [f"SECRET{n}" if n in secret else f"name{n}" for n in ids], **more})


def ids_of(files):
    return sorted(n for file in files for n in file.rows.column(0).to_pylist())


def n_copies(lake):
    return counted(lake.store, "lakeport_sharing_rewrites_total")


def damage(lake, table, paths):
    """Replaces files by bytes that are no Parquet, so that a look at their footers fails."""
    for path in paths:
        lake.store.s3().put_object(Bucket="lake", Key=f"{table.prefix}/{path}", Body=b"x" * table.files[path]["size"])


@pytest.mark.ci
@pytest.mark.parametrize("mapping", ["none", "name", "id"])
def test_only_a_file_with_deleted_rows_is_copied(lake, name, mapping):
    table = lake.delta(name, people(1, 2, 3, secret={3}), PLAIN, mapping=mapping)
    table.append(people(4, 5))
    table.append(people(6, secret={6}))
    table.delete({3, 6})
    reader, before = share(lake, name), n_copies(lake)
    copy, stored = sorted(listed(reader), key=lambda file: file.is_stored)
    assert stored.is_stored and not copy.is_stored and n_copies(lake) == before + 1
    assert copy.rows.schema.equals(stored.rows.schema, check_metadata=True)
    assert copy.stats["numRecords"] == 2 and list(copy.stats["maxValues"].values()) == [2, "name2"]
    assert_no_secret(reader)
    for options in {}, {"use_delta_format": False}:
        assert sorted(row["id"] for row in reader.pandas("t", **options)) == [1, 2, 4, 5]


def test_all_history_keeps_the_vectors_for_clients_that_read_them(lake, name):
    lake.delta(name, people(1, 2, 3), mapping="none").delete({3})
    reader = share(lake, name, "--history", "on")
    (file,) = listed(reader)
    assert file.is_stored and file.line["deletionVector"]["cardinality"] == 1
    assert ids_of(listed(reader, PARQUET)) == ids_of(listed(reader, "responseformat=delta")) == [1, 2]


def test_hints_learn_nothing_of_deleted_rows(lake, name):
    table = lake.delta(name, people(1, 2, 90), mapping="none")
    table.append(people(10, 11))
    table.delete({90})
    reader = share(lake, name)
    assert [ids_of(listed(reader, predicateHints=[hint])) for hint in ("id = 90", "id = 2", "id = 10")] == [[], [1, 2], [10, 11]]


def test_pages_limits_and_refreshes_list_the_same_files(lake, name):
    table = lake.delta(name, people(0, 1, secret={1}), mapping="none")
    for n in range(2, 10, 2):
        table.append(people(n, n + 1, secret={5}))
    table.delete({1, 5})
    reader, pages, token = share(lake, name), [], {}
    while token is not None:
        response = reader.ask("t", "query", DELTA, SPARK, maxFiles=2, **token)
        pages += files_in(response)
        token = json.loads(response.text.splitlines()[-1])["endStreamAction"].get("nextPageToken")
        token = token and {"pageToken": token}
    assert ids_of(pages) == [0, 2, 3, 4, 6, 7, 8, 9]
    (end,) = reader.lines("t", "endStreamAction", includeRefreshToken=True)
    assert {file.line["id"] for file in listed(reader, refreshToken=end["refreshToken"])} == {file.line["id"] for file in pages}
    assert 3 <= len(ids_of(listed(reader, limitHint=3))) <= 4


@pytest.mark.parametrize("kind", ["delta", "iceberg"])
def test_versions_and_streams_after_the_start_version_lack_earlier_deletes(lake, name, kind):
    rows = people(1, 2, 3, secret={1})
    table = lake.delta(name, rows, PLAIN, mapping="none") if kind == "delta" else lake.iceberg(name, rows)
    delete = table.delete if kind == "delta" else lambda keys: delete_positions(table.refresh(), keys)
    delete({1})
    reader = share(lake, name, "--history", "on", "--start-version", "current", kind=kind)
    start = int(reader.ask("t", "version").headers["delta-table-version"])
    delete({2})
    assert ids_of(listed(reader, version=start)) == [2, 3]
    changes = listed(reader, agent=STREAM, startingVersion=start + 1)
    assert {file.kind: ids_of([file]) for file in changes} == {"remove": [2, 3], "add": [3]}
    assert_no_secret(reader, version=start)
    assert_no_secret(reader, startingVersion=start + 1)
    if kind == "iceberg":
        for is_delta in False, True:
            feed = delta_sharing.load_table_changes_as_pandas(reader.url("t"), starting_version=start + 1, use_delta_format=is_delta)
            assert feed[["id", "_change_type"]].values.tolist() == [[2, "delete"]]


@pytest.mark.parametrize("mapping", ["none", "name"])
def test_a_stream_keeps_the_slot_of_a_file_without_live_rows(lake, name, mapping):
    table = lake.delta(name, people(1, secret={1}), mapping=mapping)
    table.append(people(2, 3))
    table.append(people(4, 5))
    table.delete({1, 3})
    reader = share(lake, name, "--history", "on")
    stored = listed(reader, agent=STREAM, version=4)
    lake.store.cli("share", "update", f"it/{reader.share}", "--start-version", "current")
    for capabilities in FORMATS:
        files = listed(reader, capabilities, STREAM, version=4)
        assert sorted(file.line["id"][:32] for file in files) == sorted(file.line["id"] for file in stored)
        assert ids_of(files) == [2, 4, 5]


@pytest.mark.ci
@pytest.mark.parametrize("mapping", ["none", "name", "id"])
def test_dropped_columns_are_spliced_out_of_the_files_that_have_them(lake, name, mapping):
    table = lake.delta(name, people(1), mapping=mapping)
    table.add_column("ssn")
    table.append(people(2, ssn=["SECRET"]), **PLAIN)
    # Its statistics don't name the column.
    add, body = table.encode(people(3, ssn=["SECRET"]), **PLAIN)
    lake.store.s3().put_object(Bucket="lake", Key=f"{name}/{add['path']}", Body=body)
    table.commit({"add": add | {"stats": json.dumps({"numRecords": 1})}})
    table.drop_column("ssn")
    table.append(people(4))
    reader, before = share(lake, name), n_copies(lake)
    assert {ids_of([file])[0]: file.is_stored for file in listed(reader)} == {1: True, 2: False, 3: False, 4: True}
    assert_no_secret(reader)
    assert sorted(row["id"] for row in reader.pandas("t")) == [1, 2, 3, 4] and n_copies(lake) == before


def test_no_footer_is_read_where_the_log_clears_a_file(lake, name):
    table = lake.delta(name, people(1))
    table.add_column("ssn")
    table.drop_column("ssn")
    table.append(people(2))
    reader = share(lake, name)
    damage(lake, table, table.files)
    assert [file.is_stored for file in listed(reader)] == [True, True]


@pytest.mark.parametrize("mapping", ["name", "id"])
def test_nested_and_reused_names_are_withheld(lake, name, mapping):
    rows = people(1, 2, home=[{"city": "Oslo", "street": "SECRET"}, None], card=[{"number": "SECRET"}, None], ssn=["SECRET"] * 2)
    table = lake.delta(name, rows, PLAIN, mapping=mapping)
    table.add_column("card.brand")
    for path in "home.street", "card.number", "ssn":
        table.drop_column(path)
    table.add_column("ssn")
    reader = share(lake, name)
    assert_no_secret(reader)
    expected = [{"id": 1, "name": "name1", "home": {"city": "Oslo"}, "card": {"brand": None}, "ssn": None},
                {"id": 2, "name": "name2", "home": None, "card": None, "ssn": None}]
    assert reader.pandas("t", use_delta_format=False) == expected
    assert [row["home"] for row in reader.pandas("t")] == [{"city": "Oslo"}, None]


@pytest.mark.parametrize("has_stats", [True, False])
def test_a_drop_is_found_after_the_log_was_cleaned_up(lake, name, has_stats):
    location, options = f"s3://lake/{name}", {"storage_options": lake.store.storage_options()}
    properties = {} if has_stats else {"delta.dataSkippingNumIndexedCols": "1"}
    write_deltalake(location, people(1, ssn=["SECRET"]), configuration=properties, **options)
    write_deltalake(location, people(2), mode="overwrite", schema_mode="overwrite", predicate="id = 2", **options)
    write_deltalake(location, people(3), mode="append", **options)
    assert_no_secret(share(lake, name))
    DeltaTable(location, **options).create_checkpoint()
    for version in 0, 1:
        lake.store.s3().delete_object(Bucket="lake", Key=f"{name}/_delta_log/{version:020}.json")
    lake.store.restart()
    reader = share(lake, name)
    assert_no_secret(reader)
    assert {ids_of([file])[0]: file.is_stored for file in listed(reader)} == {1: False, 2: True, 3: True}


def test_an_iceberg_table_loses_dropped_fields_and_keeps_its_other_files(lake, name):
    rows = people(1, items=[[{"sku": "a", "cost": "SECRET"}]], ssn=["SECRET"])
    table = lake.iceberg(name, rows)
    table.update_schema().delete_column("ssn").delete_column("items.element.cost").commit()
    table.update_schema().add_column("ssn", table.schema().find_type("name")).commit()
    table.append(people(2, items=[[{"sku": "b"}]], ssn=["new"]))
    reader, before = share(lake, name, kind="iceberg"), n_copies(lake)
    assert {ids_of([file])[0]: file.is_stored for file in listed(reader, PARQUET)} == {1: False, 2: True}
    assert_no_secret(reader)
    assert n_copies(lake) == before
    for options in {}, {"use_delta_format": False}:
        assert [(row["items"], row["ssn"]) for row in reader.pandas("t", **options)] == [([{"sku": "a"}], None), ([{"sku": "b"}], "new")]


def test_a_partition_filter_withholds_deleted_rows_and_dropped_columns(lake, name):
    table = lake.delta(name, people(1, 2, 3, secret={2}, part=["a", "a", "b"], ssn=["SECRET"] * 3), PLAIN, partition="part")
    table.delete({2})
    table.drop_column("ssn")
    reader = share(lake, name, "--partition-filter", "part = 'a'")
    assert_no_secret(reader)
    assert reader.pandas("t") == [{"id": 1, "name": "name1", "part": "a"}]


def test_an_evicted_copy_and_a_splice_are_generated_again(lake, name):
    # The copy is larger than the smallest cache.
    large = people(1, 2, ssn=["SECRET"] * 2).set_column(1, "name", [[random.Random(1).randbytes(100_000).hex(), "name2"]])
    table = lake.delta(name, large)
    table.append(people(3, ssn=["SECRET"]))
    table.delete({2})
    table.drop_column("ssn")
    reader = share(lake, name)
    files = listed(reader) + listed(reader, PARQUET)
    bodies = [file.body for file in files]
    table.append(people(4))
    lake.store.cli("admin", "config", "set", "it", "delta_sharing.rewrite_cache_size", "64KiB")
    try:
        wait_for(lambda: counted(lake.store, "lakeport_sharing_rewrite_evictions_total") > 0, "the copy is evicted")
        lake.store.restart()
        before = n_copies(lake)
        for _ in range(3):
            assert [file.body for file in files] == bodies
        assert n_copies(lake) > before
    finally:
        lake.store.cli("admin", "config", "reset", "it", "delta_sharing.rewrite_cache_size")


def test_never_refuses_copies_and_serves_splices(lake, name):
    table = lake.delta(name, people(1, 2, secret={2}, ssn=["SECRET"] * 2))
    table.drop_column("ssn")
    reader, before = share(lake, name, "--rewrite", "never"), n_copies(lake)
    assert ids_of(listed(reader)) == ids_of(listed(reader, PARQUET)) == [1, 2]
    table.delete({2})
    for capabilities in FORMATS:
        for body in {}, {"limitHint": 1}:
            refusal = reader.ask("t", "query", capabilities, **body)
            assert refusal.status_code == 400 and "deleted rows" in refusal.text and "--rewrite auto" in refusal.text
        assert reader.ask("t", "metadata", capabilities).ok
    assert n_copies(lake) == before


def times(*years):
    return pa.table({"id": list(years), "at": pa.array([dt.datetime(year, 12, 31, tzinfo=dt.UTC) for year in years])})


@pytest.mark.ci
@pytest.mark.parametrize("options", [(), ("--history", "on"), ("--rewrite", "on")])
def test_only_int96_that_the_client_would_misread_is_copied(lake, name, options):
    table = lake.delta(name, times(2026), INT96, mapping="none", has_vectors=False)
    table.append(times(9999), **INT96)
    reader = share(lake, name, *options)
    assert all(file.is_stored for file in listed(reader))
    assert {ids_of([file])[0]: file.is_stored for file in listed(reader, PARQUET, PYTHON)} == {2026: True, 9999: False}
    frame = delta_sharing.load_as_pandas(reader.url("t")).sort_values("at")
    assert list(frame["at"].dt.year) == [2026, 9999]
    frame = delta_sharing.load_as_pandas(reader.url("t"), use_delta_format=False)
    assert sorted(time.year for time in frame["at"]) == [2026, 9999]


def test_a_converted_file_keeps_its_vector_if_all_history_is_shared(lake, name):
    lake.delta(name, times(2026, 9999, 1600), INT96).delete({2026})
    frame = delta_sharing.load_as_pandas(share(lake, name, "--history", "on").url("t"))
    assert sorted(frame["at"].dt.year) == [1600, 9999]


def test_the_legacy_calendar_is_converted_for_all_but_spark(lake, name):
    # Spark stores 1500-01-01 of its legacy calendar as this day.
    rows = pa.table({"id": [1], "day": [dt.date(1500, 1, 10)]})
    table = lake.delta(name, rows.slice(0, 0), mapping="none", has_vectors=False)
    add, _ = table.encode(rows)
    file = io.BytesIO()
    pq.write_table(rows.replace_schema_metadata(LEGACY), file)
    lake.store.s3().put_object(Bucket="lake", Key=f"{name}/{add['path']}", Body=file.getvalue())
    table.commit({"add": add | {"size": file.tell()}})
    reader = share(lake, name)
    assert all(file.is_stored for file in listed(reader))
    for is_delta in False, True:
        assert reader.pandas("t", use_delta_format=is_delta) == [{"id": 1, "day": dt.date(1500, 1, 1)}]


@pytest.mark.parametrize("options", [(), ("--mask", "note=null"), ("--row-filter", "note = 'x'"), ("--columns", "at")])
def test_local_times_stay_local_for_clients_that_read_them(lake, name, options):
    at = dt.datetime(2026, 3, 31, 23, 30)  # noqa: DTZ001
    write_deltalake(f"s3://lake/{name}", pa.table({"at": [at], "note": ["x"]}), storage_options=lake.store.storage_options())
    reader = share(lake, name, *options)
    assert delta_sharing.load_as_pandas(reader.url("t"))["at"][0] == at
    assert delta_sharing.load_as_pandas(reader.url("t"), use_delta_format=False)["at"][0] == at.replace(tzinfo=dt.UTC)


@pytest.mark.parametrize("agent", ["Go-http-client/1.1", "Delta-Sharing-Tableau"])
def test_clients_that_misuse_partition_values_get_them_in_splices(lake, name, agent):
    rows = people(1, 2, part=["a", "b"])
    lake.delta(name, rows, mapping="none", partition="part", has_vectors=False)
    reader, before = share(lake, name), n_copies(lake)
    files = listed(reader, PARQUET, agent)
    assert pa.concat_tables(file.rows for file in files).sort_by("id").to_pylist() == rows.to_pylist()
    assert all(file.line["partitionValues"] == {} for file in files) and n_copies(lake) == before
    assert all(file.is_stored for file in listed(reader, PARQUET))


def test_spark_3_gets_copies_of_the_files_from_before_a_promotion(lake, name):
    table = lake.iceberg(name, pa.table({"id": pa.array([1], pa.int32())}))
    iceberg_tables.set_fields(table, [field | {"type": "long"} for field in iceberg_tables.fields_of(table)])
    table.refresh().append(pa.table({"id": [2]}))
    reader = share(lake, name, kind="iceberg")
    assert all(file.is_stored for file in listed(reader))
    files = listed(reader, agent=SPARK_3)
    assert {ids_of([file])[0]: file.is_stored for file in files} == {1: False, 2: True}
    assert {file.rows.schema.field(0).type for file in files} == {pa.int64()}


def test_a_log_cannot_name_a_rewritten_file(lake, name):
    table = lake.delta(name, people(1, 2), mapping="none")
    table.delete({2})
    (copy,) = listed(share(lake, name))
    path = "lakeport-rewritten:" + copy.url.partition("?")[0].rpartition("/")[2]
    reader = share(lake, name, "--history", "on")
    table.commit({"add": table.encode(people(3))[0] | {"path": path}})
    assert reader.ask("t", "query", DELTA, SPARK).status_code == 400
