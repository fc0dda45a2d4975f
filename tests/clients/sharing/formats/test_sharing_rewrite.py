"""With `--rewrite on` a table is plain Parquet for every client, and only the files that need it are copied."""

import json
import uuid
from datetime import date, datetime, time, timezone
from decimal import Decimal

import delta_sharing
import pyarrow as pa
import pytest
import requests
from botocore.exceptions import ClientError
from conftest import ACCESS_KEY, ENDPOINT, SECRET_KEY
from deltalake import write_deltalake
from harness import delta_fixture
from harness.iceberg_tables import Refused, adopt, by_key, delete_by_value, fields_of, put, read, set_fields, upgrade
from harness.share_views import Log, field, sharing
from pyiceberg.catalog import load_catalog
from pyiceberg.types import BinaryType, LongType

UTC = timezone.utc
REWRITE = "--rewrite", "on"
MAPPED = {"delta.columnMapping.mode": "name", "delta.columnMapping.maxColumnId": "9"}


@pytest.fixture
def share(cli, tmp_path):
    with sharing(cli, tmp_path) as share:
        yield share


@pytest.fixture(scope="module")
def create(warehouse):
    """Creates an Iceberg table, and returns it with its source for a share."""
    catalog = load_catalog("lake", type="rest", uri=f"{ENDPOINT}/_iceberg", warehouse=warehouse, credential=f"{ACCESS_KEY}:{SECRET_KEY}")
    catalog.create_namespace("n")

    def create(**columns):
        name = f"t{uuid.uuid4().hex[:8]}"
        return catalog.create_table(f"n.{name}", pa.schema(columns)), f"uniform:{warehouse}:n:{name}"

    return create


def changes(shared, column, **options):
    found = delta_sharing.load_table_changes_as_pandas(shared.url, starting_version=0, **options)
    return sorted(zip(found["_commit_version"], found["_change_type"], found[column], strict=True))


@pytest.mark.ci
def test_the_option_gives_exact_totals_and_whole_files(s3, bucket, share):
    left = delta_fixture.upload(s3, bucket, "t")
    shared = share(f"delta:{bucket}:t")
    assert read(shared.url, use_delta_format=False) == [{"value": n} for n in left]
    shared.update(*REWRITE)
    assert shared.rows() == [{"value": n} for n in left]
    [file] = shared.files()
    assert json.loads(file["stats"])["numRecords"] == len(left)
    whole = requests.get(file["url"], timeout=30).content
    assert len(whole) == file["size"] == json.loads(shared.request("/metadata").text.splitlines()[1])["metaData"]["size"]
    assert requests.get(file["url"], headers={"Range": "bytes=-9"}, timeout=30).content == whole[-9:]


def test_feed_and_stream_of_rows_deleted_by_vectors(s3, bucket, share):
    log = Log(s3, bucket, ["deletionVectors"])
    first, other = log.file(pa.table({"n": range(6)})), log.file(pa.table({"n": [6]}))
    log.commit(log.metadata([field("n", "long")]), {"add": first}, {"add": other})
    vector = delta_fixture.roaring([1, 2])
    inline = {"storageType": "i", "pathOrInlineDv": delta_fixture.z85(vector), "sizeInBytes": len(vector), "cardinality": 2}
    states = [first, first | {"deletionVector": inline},
              first | {"deletionVector": delta_fixture.put_vector(s3, bucket, log.prefix, [2, 4])}]
    for before, after in zip(states, states[1:], strict=False):
        log.commit({"remove": before | {"extendedFileMetadata": True}}, {"add": after})
    shared = share(log.source, *REWRITE, "--history", "on")
    assert [row["n"] for row in shared.rows()] == [0, 1, 3, 5, 6]
    assert [row["n"] for row in shared.rows(version=1)] == [0, 3, 4, 5, 6]
    assert shared.rewritten() == [True, False]
    expected = [(0, "insert", n) for n in range(7)] + [(1, "delete", 1), (1, "delete", 2), (2, "delete", 4), (2, "insert", 1)]
    assert changes(shared, "n", use_delta_format=False) == expected
    assert changes(shared, "n", use_delta_format=True) == expected
    # A stream that applies every action ends with the files of the latest version.
    live = set()
    lines = [json.loads(line) for line in shared.request("/query", {"startingVersion": 0}).text.splitlines()]
    for _, is_added, id_ in sorted((f["version"], kind == "add", f["id"]) for line in lines for kind, f in line.items() if "url" in f):
        live.add(id_) if is_added else live.remove(id_)
    assert live == {file["id"] for file in shared.files()}


@pytest.mark.parametrize("mode", ["name", "id"])
def test_mapped_columns_lose_what_was_dropped(s3, bucket, share, mode):
    def stored(name, number, kind):
        return pa.field(f"col-{number}" if mode == "name" else name, kind, metadata={"PARQUET:field_id": str(number)})

    log = Log(s3, bucket, ["columnMapping"], MAPPED | {"delta.columnMapping.mode": mode})
    inner = stored("x", 4, pa.int64())
    schema = pa.schema([stored("a", 1, pa.int64()), stored("b", 2, pa.string()), stored("c", 3, pa.struct([inner]))])
    rows = pa.table([[1, 2], ["MARKER", "MARKER"], [{inner.name: 5}, None]], schema=schema)
    fields = [field("k", "long", 1), field("s", {"type": "struct", "fields": [field("y", "long", 4), field("z", "string", 6)]}, 3),
              field("b", "string", 7), field("p", "string", 5)]
    log.commit(log.metadata(fields, ["p"]), {"add": log.file(rows, **{"col-5": "a b"})})
    shared = share(log.source, *REWRITE, "--history", "on")
    assert shared.rows() == [{"k": 1, "s": {"y": 5, "z": None}, "b": None, "p": "a b"}, {"k": 2, "s": None, "b": None, "p": "a b"}]
    assert "MARKER" not in shared.everything()


def test_only_narrow_files_are_widened(s3, bucket, share):
    log = Log(s3, bucket, ["typeWidening"])
    widened = {"delta.typeChanges": [{"fromType": "integer", "toType": "long"}]}
    fields = [field("k", "long", **widened), field("x", "double"), field("d", "decimal(12,4)")]
    narrow = pa.table({"k": pa.array([1], pa.int32()), "x": pa.array([0.5], pa.float32()), "d": [Decimal("1.25")]})
    wide = pa.table({"k": [2**40], "x": [0.1], "d": pa.array([Decimal("0.0001")], pa.decimal128(12, 4))})
    log.commit(log.metadata(fields), {"add": log.file(narrow)}, {"add": log.file(wide)})
    shared = share(log.source, *REWRITE)
    assert shared.rows() == narrow.to_pylist() + wide.to_pylist()
    assert shared.rewritten() == [True, False]


@pytest.mark.parametrize("partition_by", [None, ["at"]])
def test_times_without_a_zone_become_utc(bucket, storage_options, share, partition_by):
    at = datetime(2026, 3, 29, 2, 30, 0, 7)
    write_deltalake(f"s3://{bucket}/t", pa.table({"k": [1, 2], "at": [at, None]}), partition_by=partition_by,
                    storage_options=storage_options)
    shared = share(f"delta:{bucket}:t", *REWRITE)
    assert shared.rows() == [{"k": 1, "at": at.replace(tzinfo=UTC)}, {"k": 2, "at": None}]
    assert "timestamp_ntz" not in shared.request("/metadata").text


def test_iceberg_renames_defaults_and_deletes(create, share):
    table, source = create(k=pa.int32(), old=pa.string(), gone=pa.string())
    table.append(pa.table({"k": pa.array([1, 2, 3], pa.int32()), "old": list("abc"), "gone": ["MARKER"] * 3}))
    table.update_schema().rename_column("old", "new").delete_column("gone").update_column("k", LongType()).commit()
    delete_by_value(table, pa.table({"k": [2]}), 1)
    upgrade(table)
    set_fields(table, [*fields_of(table), {"id": 4, "name": "day", "type": "date", "required": False, "initial-default": "2026-01-02"}])
    adopt(table, [put(table, pa.Table.from_pylist([{"k": 4, "new": "d", "day": None}], table.schema().as_arrow()))], mapping=False)
    shared = share(source, *REWRITE, "--history", "off")
    day = date(2026, 1, 2)
    assert shared.rows() == [{"k": 1, "new": "a", "day": day}, {"k": 3, "new": "c", "day": day}, {"k": 4, "new": "d", "day": None}]
    assert shared.rewritten() == [True, False]
    assert "MARKER" not in shared.everything()


def test_iceberg_feed_has_only_the_deleted_rows(create, share):
    table, source = create(k=pa.int64())
    table.append(pa.table({"k": range(40_000)}))
    # Too many for a vector in the line of its file.
    delete_by_value(table, pa.table({"k": range(0, 40_000, 7)}), 1)
    delete_by_value(table, pa.table({"k": [1]}), 1)
    shared = share(source, "--row-filter", "k < 9", "--history", "on")
    assert [row["k"] for row in shared.rows()] == [2, 3, 4, 5, 6, 8]
    for use_delta_format in False, True:
        found = [change[1:] for change in changes(shared, "k", use_delta_format=use_delta_format)]
        assert found == [("insert", n) for n in range(9)] + [("delete", 0), ("delete", 7), ("delete", 1)]


def test_iceberg_types_that_clients_fail_on(create, share):
    table, source = create(k=pa.int32(), text=pa.string(), id=pa.uuid(), at=pa.time64("us"))
    id_ = uuid.uuid4()
    adopt(table, [put(table, pa.table({"k": pa.array([65_535], pa.uint16()), "text": ["é"], "at": [time(1, 2, 3)],
                                       "id": pa.array([id_.bytes], pa.binary(16))}))])
    table.update_schema().update_column("text", BinaryType()).commit()
    assert share(source, *REWRITE).rows() == [{"k": 65_535, "text": "é".encode(), "id": str(id_), "at": "01:02:03"}]


def test_iceberg_tables_that_python_reads_in_neither_format_need_no_option(create, share):
    table, source = create(k=pa.int64(), l=pa.list_(pa.int32()), m=pa.map_(pa.string(), pa.struct([("a", pa.int64())])))
    rows = [{"k": 1, "l": [5], "m": [("x", {"a": 1})]}, {"k": 2, "l": None, "m": None}]
    adopt(table, [put(table, pa.Table.from_pylist(rows, table.schema().as_arrow()))], mapping=False)
    with table.update_schema() as update:
        update.update_column(("l", "element"), LongType()).rename_column("k", "key").add_column(("m", "value", "b"), LongType())
    expected = by_key([{"key": 1, "l": [5], "m": [("x", {"a": 1, "b": None})]}, {"key": 2, "l": None, "m": None}])
    shared = share(source)
    assert read(shared.url) == shared.rows() == expected


@pytest.mark.ci
def test_cache_is_out_of_reach_of_s3(s3, cli, bucket, share):
    delta_fixture.upload(s3, bucket, "t")
    [file] = share(f"delta:{bucket}:t", *REWRITE).files()
    names = [found["Name"] for found in s3.list_buckets()["Buckets"]]
    assert not [name for name in names if name.startswith("_")]
    assert cli.json("admin", "info", "it")[0]["counts"]["buckets"] == len(names)
    key = "files/" + file["url"].split("/rewritten/")[1].split("-")[0]
    for call in [
        lambda: s3.list_objects_v2(Bucket="_rewrite-cache"), lambda: s3.get_object(Bucket="_rewrite-cache", Key=key),
        lambda: s3.put_object(Bucket="_rewrite-cache", Key=key, Body=b""), lambda: s3.delete_bucket(Bucket="_rewrite-cache"),
        lambda: s3.create_bucket(Bucket="_rewrite-cache"),
        lambda: s3.copy_object(Bucket=bucket, Key="k", CopySource=f"_rewrite-cache/{key}"),
    ]:
        with pytest.raises(ClientError) as refused:
            call()
        assert refused.value.response["ResponseMetadata"]["HTTPStatusCode"] in (400, 404)
    assert requests.get(file["url"], timeout=30).ok
    assert requests.get(file["url"].split("?")[0], timeout=30).status_code in (400, 403, 404)
    assert cli.run("table", "share", "create", "it/cache", "s", "t:delta:_rewrite-cache:files").returncode


def test_variants_are_json_text(s3, bucket, share):
    log = Log(s3, bucket, ["variantType"])
    encoded = {"value": b"\x0c\x07", "metadata": b"\x01\x00\x00"}
    log.commit(log.metadata([field("k", "long"), field("v", "variant")]), {"add": log.file(pa.table({"k": [1, 2], "v": [encoded, None]}))})
    shared = share(log.source, *REWRITE)
    assert shared.rows() == [{"k": 1, "v": "7"}, {"k": 2, "v": None}]
    log.commit({"add": log.file(pa.table({"k": [3], "v": [encoded | {"typed_value": 7}]}))})
    with pytest.raises(Refused, match="column 'v'"):
        read(shared.url)


@pytest.mark.parametrize("nested", [False, True])
def test_columns_that_were_dropped_without_mapping_are_withheld(bucket, storage_options, share, nested):
    def rows(k, **values):
        columns = {"k": k} | ({"s": values} if nested else values)
        return pa.Table.from_pylist([columns])

    uri = f"s3://{bucket}/t"
    write_deltalake(uri, rows(1, x=1, gone="MARKER"), partition_by=["k"], storage_options=storage_options)
    write_deltalake(uri, rows(2, x=2), partition_by=["k"], mode="overwrite", schema_mode="overwrite", predicate="k = 2",
                    storage_options=storage_options)
    shared = share(f"delta:{bucket}:t", *REWRITE, "--history", "off")
    assert "MARKER" not in shared.everything()
    assert shared.rewritten() == [True, False]
