"""Every writer of data files follows every write property of its table. pyarrow, PyIceberg and deltalake are the readers."""

import hashlib
import io
import json
import random
import re
import uuid
from collections.abc import Callable
from dataclasses import dataclass, field
from datetime import UTC, date, datetime
from decimal import Decimal
from urllib.parse import unquote

import duckdb
import pyarrow as pa
import pyarrow.csv
import pyarrow.parquet as pq
import pytest
import requests
from conftest import ACCESS_KEY, SECRET_KEY
from deltalake import DeltaTable, write_deltalake
from harness.gauges import metric
from harness.share_views import FORMATS, Shared, urls_in
from harness.store import Store, wait_for
from pyiceberg.catalog import load_catalog
from pyiceberg.conversions import from_bytes
from pyiceberg.transforms import IdentityTransform, parse_transform

N_ROWS = 600
CHANCE = random.Random(1)
# The audit table has these columns too.
ROWS = pa.table({
    "id": [f"r{CHANCE.randbytes(14).hex()}" for _ in range(N_ROWS)],
    "outcome": [CHANCE.choice(["denied", "success"]) for _ in range(N_ROWS)],
    "path": [f"/nobody/{CHANCE.randbytes(32).hex()}" for _ in range(N_ROWS)],
})
SSE_S3 = {"Rules": [{"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}]}
CODEC, METRICS = "write.parquet.compression-codec", "write.metadata.metrics."


@dataclass
class File:
    """A data file, and what the table's metadata says about it."""

    body: bytes
    counted: set
    lower: dict
    upper: dict
    key: str = ""
    encryption: str | None = None
    partition: list = field(default_factory=list)
    sort_order: int | None = None

    def __post_init__(self):
        self.parquet = pq.ParquetFile(io.BytesIO(self.body))
        self.rows = self.parquet.read()

    def chunk(self, name):
        return self.parquet.metadata.row_group(0).column(self.parquet.schema.names.index(name))


@dataclass
class Case:
    """`check` gets the new files, the largest first. A format whose properties are None has no such rule."""

    check: Callable
    iceberg: dict | None = None
    delta: dict | None = None
    is_partitioned: bool = False
    is_sorted: bool = False
    exempt: tuple = ()


class Lake:
    def __init__(self, store):
        self.store, self.s3 = store, store.s3()
        store.cli("table", "warehouse", "create", "it/lake")
        self.s3.create_bucket(Bucket="delta")
        for bucket in "lake", "delta":
            self.s3.put_bucket_encryption(Bucket=bucket, ServerSideEncryptionConfiguration=SSE_S3)
        self.catalog = load_catalog("lake", type="rest", uri=f"{store.endpoint}/_iceberg", warehouse="lake",
                                    credential=f"{ACCESS_KEY}:{SECRET_KEY}")
        self.catalog.create_namespace("n")
        with requests.Session() as session:
            for path in ROWS["path"].to_pylist():
                assert session.get(store.endpoint + path).status_code == 403
        self.configure("audit.table_interval", "1s")
        self.configure("audit.table", "lake/n/audit")
        wait_for(lambda: self.catalog.table_exists("n.audit"), "the audit table is created")

    def cli(self, *args):
        return self.store.cli(*map(str, args)).stdout

    def configure(self, name, value):
        self.cli("admin", "config", "set", "it", name, value)

    def stored(self, bucket, key):
        found = self.s3.get_object(Bucket=bucket, Key=key)
        return {"body": found["Body"].read(), "key": key, "encryption": found.get("ServerSideEncryption")}


class Iceberg:
    def __init__(self, lake, case, schema=ROWS.schema, **more):
        self.lake, self.name = lake, f"t{uuid.uuid4().hex[:8]}"
        self.target, self.source = [f"it/lake/n/{self.name}"], f"iceberg:lake:n:{self.name}"
        self.table = lake.catalog.create_table(f"n.{self.name}", schema, properties=case.iceberg | more)
        if case.is_partitioned:
            self.table.update_spec().add_identity("outcome").commit()
        if case.is_sorted:
            self.table.update_sort_order().desc("path", IdentityTransform()).commit()

    def append(self, rows):
        """As a writer that ignores the table's properties."""
        own = {name: value for name, value in self.table.properties.items() if name.startswith("write.")}
        self.table.transaction().remove_properties(*own).commit_transaction()
        self.table.append(rows)
        self.table.transaction().set_properties(own).commit_transaction()

    def compact(self):
        self.lake.cli("table", "maintenance", "run", *self.target, "--rewrite-all")

    def rows(self):
        return self.table.refresh().scan().to_arrow()

    def files(self):
        schema = self.table.refresh().schema()

        def bounds(found):
            return {schema.find_column_name(id_): from_bytes(schema.find_type(id_), bound) for id_, bound in (found or {}).items()}

        return [
            File(counted=set(map(schema.find_column_name, file.null_value_counts or {})), lower=bounds(file.lower_bounds),
                 upper=bounds(file.upper_bounds), partition=[file.partition[at] for at in range(len(file.partition))],
                 sort_order=file.sort_order_id, **self.lake.stored("lake", file.file_path.removeprefix("s3://lake/")))
            for file in (task.file for task in self.table.scan().plan_files())
        ]


class Delta:
    def __init__(self, lake, case, schema=ROWS.schema, partitions=("outcome",)):
        self.lake, self.name, self.version = lake, f"t{uuid.uuid4().hex[:8]}", -1
        self.target, self.source = [f"it/delta/{self.name}"], f"delta:delta:{self.name}"
        self.uri, self.options = f"s3://delta/{self.name}", {"storage_options": lake.store.storage_options()}
        DeltaTable.create(self.uri, schema, partition_by=list(partitions) if case.is_partitioned else None, **self.options)
        self.set_properties(case.delta)

    def load(self):
        return DeltaTable(self.uri, **self.options)

    def log(self, version):
        return {"Bucket": "delta", "Key": f"{self.name}/_delta_log/{version:020}.json"}

    def actions(self, version, kind):
        lines = map(json.loads, self.lake.s3.get_object(**self.log(version))["Body"].read().splitlines())
        return [line[kind] for line in lines if kind in line]

    def set_properties(self, properties):
        """deltalake refuses properties that it does not know."""
        self.properties = properties
        action = {"metaData": self.actions(0, "metaData")[0] | {"configuration": properties}}
        self.lake.s3.put_object(**self.log(self.load().version() + 1), Body=json.dumps(action))

    def append(self, rows):
        """As a writer that ignores the table's properties."""
        own = self.properties
        self.set_properties({})
        write_deltalake(self.uri, rows, mode="append", **self.options)
        self.set_properties(own)

    def compact(self):
        self.lake.cli("table", "optimize", *self.target)

    def rows(self):
        return self.load().to_pyarrow_table()

    def files(self):
        """Those of the last commit."""
        return [
            File(**delta_stats(add), partition=list(add["partitionValues"].values()),
                 **self.lake.stored("delta", f"{self.name}/{unquote(add['path'])}"))
            for add in self.actions(self.load().version(), "add")
        ]


def delta_stats(action):
    stats = json.loads(action["stats"])
    return {"counted": set(stats["nullCount"]), "lower": stats["minValues"], "upper": stats["maxValues"]}


def appends(table, path, check=True):
    form = type(table).__name__.lower()
    return table.lake.store.cli("table", "import", str(path), *table.target, "--format", form, "--append", check=check)


def same_rows(found, expected, key="id"):
    assert found.select(expected.column_names).sort_by(key).to_pylist() == expected.sort_by(key).to_pylist()


def import_csv(lake, form, case, folder):
    table = form(lake, case)
    pyarrow.csv.write_csv(ROWS, folder / "rows.csv")
    appends(table, folder / "rows.csv")
    same_rows(table.rows(), ROWS)
    return table.files()


def import_parquet(lake, form, case, folder):
    table = form(lake, case)
    pq.write_table(ROWS, folder / "rows.parquet", compression="zstd")
    appends(table, folder / "rows.parquet")
    same_rows(table.rows(), ROWS)
    return table.files()


def compaction(lake, form, case, _):
    table = form(lake, case)
    table.append(ROWS[:100])
    table.append(ROWS[100:])
    table.compact()
    same_rows(table.rows(), ROWS)
    return table.files()


def audit_sink(lake, form, case, _):
    table = form(lake, case, lake.catalog.load_table("n.audit").schema(), **{"lakeport.audit.format": "1"})
    lake.configure("audit.table", f"lake/n/{table.name}")
    wait_for(lambda: table.table.refresh().current_snapshot(), "records are delivered")
    assert set(ROWS["path"].to_pylist()) <= set(table.rows()["path"].to_pylist())
    return table.files()


def shared_copy(lake, form, case, folder):
    table = form(lake, case)
    table.append(ROWS)
    shared = Shared(lake.cli, folder, table.source, "--row-filter", f"id <> '{ROWS['id'][0]}'")
    files = [File(requests.get(file["url"], timeout=60).content, **delta_stats(file)) for file in shared.files()]
    same_rows(pa.concat_tables(file.rows for file in files), ROWS[1:])
    return files


def codec(name):
    def check(files):
        assert {file.chunk("path").compression.removesuffix("_RAW") for file in files} == {name}
    return check


def stored_without_compression(files):
    chunk = files[0].chunk("path")
    assert chunk.compression == "GZIP" and chunk.total_compressed_size >= chunk.total_uncompressed_size


def row_groups(least):
    def check(files):
        assert files[0].parquet.metadata.num_row_groups >= least
    return check


def small_pages(files):
    # The values take 76 bytes each, and each page has a header.
    chunk = files[0].chunk("path")
    assert not chunk.has_dictionary_page and chunk.total_uncompressed_size > chunk.num_values * 85


def column_options(files):
    assert not files[0].chunk("path").is_stats_set and files[0].chunk("id").is_stats_set
    assert "path" not in files[0].lower


def bloom_filter(files, folder):
    (folder / "new.parquet").write_bytes(files[0].body)
    found = duckdb.sql(f"SELECT path_in_schema FROM parquet_metadata('{folder}/new.parquet') WHERE bloom_filter_length > 0")
    assert found.fetchall() == [("path",)]


def small_files(files):
    assert len(files) >= 3 and all(len(file.rows) <= N_ROWS / 2 for file in files)


def statistics(counted, lengths):
    """The columns of ROWS with counts, and the longest bound of each that has bounds."""
    def check(files):
        file, ours = files[0], set(ROWS.column_names)
        assert file.counted & ours == counted
        assert set(file.lower) & ours == set(file.upper) & ours == set(lengths)
        for name, length in lengths.items():
            values = file.rows[name].drop_null().to_pylist()
            assert file.lower[name] == min(values)[:length]
            assert file.upper[name] >= max(values) and len(file.upper[name]) == len(max(values)[:length])
    return check


def partitioned(files):
    assert {value for file in files for value in file.partition} == {"denied", "success"}
    for file in files:
        assert f"/outcome={file.partition[0]}/" in file.key
        # Delta keeps partition columns out of data files.
        assert "outcome" not in file.rows.column_names or file.rows["outcome"].unique().to_pylist() == file.partition


def sorted_if_claimed(files):
    for file in files:
        paths = file.rows["path"].drop_null().to_pylist()
        assert not file.sort_order or paths == sorted(paths, reverse=True)


def claims_order(files):
    assert all(file.sort_order for file in files)


def hashed_paths(files):
    assert all(re.search(r"/data/([01]{4}/){3}[01]{8}/[^/]+$", file.key) for file in files)


def encrypted(files):
    assert {file.encryption for file in files} == {"AES256"}


ALL = {"id", "outcome", "path"}
# A copy stands for one file of its source, and is in no folder or bucket of the table.
COPY = (shared_copy,)
CASES = {
    "gzip": Case(codec("GZIP"), {CODEC: "gzip"}, {"delta.parquet.compression.codec": "gzip"}),
    "uncompressed": Case(codec("UNCOMPRESSED"), {CODEC: "uncompressed"}, {"delta.parquet.compression.codec": "UNCOMPRESSED"}),
    "level": Case(stored_without_compression, {CODEC: "gzip", "write.parquet.compression-level": "0"}),
    "row group bytes": Case(row_groups(3), {"write.parquet.row-group-size-bytes": "10000"}),
    "row group rows": Case(row_groups(12), {"write.parquet.row-group-limit": "50"}),
    "pages": Case(small_pages, {"write.parquet.page-row-limit": "1", "write.parquet.dict-encoding-enabled.column.path": "false"}),
    "footer statistics": Case(column_options, {"write.parquet.stats-enabled.column.path": "false"}),
    "bloom filter": Case(bloom_filter, {"write.parquet.bloom-filter-enabled.column.path": "true"}),
    "file size": Case(small_files, {"write.target-file-size-bytes": "8000"}, exempt=COPY),
    # The size of optimized files is that of --target-file-size-mb.
    "delta file size": Case(small_files, delta={"delta.targetFileSize": "8kb"}, exempt=(*COPY, compaction)),
    "default metrics": Case(statistics(ALL, dict.fromkeys(ALL, 16)), {}),
    "default statistics": Case(statistics(ALL, dict.fromkeys(ALL, 32)), delta={}),
    "truncated": Case(statistics(ALL, dict.fromkeys(ALL, 2)), {f"{METRICS}default": "truncate(2)"},
                      {"delta.dataSkippingStringPrefixLength": "2"}),
    "chosen columns": Case(statistics({"path"}, {"path": 99}), {f"{METRICS}default": "none", f"{METRICS}column.path": "full"},
                           {"delta.dataSkippingStatsColumns": "PATH", "delta.dataSkippingStringPrefixLength": "99"}),
    "one column": Case(statistics({"id"}, {"id": 32}), {f"{METRICS}default": "none", f"{METRICS}column.id": "truncate(32)"},
                       {"delta.dataSkippingStatsColumns": "`id`"}),
    "counts": Case(statistics(ALL, {}), {f"{METRICS}default": "counts"}),
    "first metrics": Case(statistics({"id"}, {"id": 16}), {f"{METRICS}max-inferred-column-defaults": "1"}),
    "first statistics": Case(statistics({"id"}, {"id": 32}), delta={"delta.dataSkippingNumIndexedCols": "1"}),
    "partitions": Case(partitioned, {}, {}, is_partitioned=True, exempt=COPY),
    "sort order": Case(sorted_if_claimed, {}, is_sorted=True),
    "sort order of compaction": Case(claims_order, {}, is_sorted=True, exempt=(*COPY, import_csv, import_parquet, audit_sink)),
    "hashed paths": Case(hashed_paths, {"write.object-storage.enabled": "true"}, exempt=COPY),
    "encryption": Case(encrypted, {}, {}, exempt=COPY),
}
MATRIX = [
    pytest.param(writer, form, case, id=f"{form.__name__}-{writer.__name__}-{name}")
    for name, case in CASES.items()
    for form, properties in ((Iceberg, case.iceberg), (Delta, case.delta)) if properties is not None
    for writer in (import_csv, import_parquet, compaction, audit_sink, shared_copy)
    if writer not in case.exempt and (writer, form) != (audit_sink, Delta)
]
PLAIN, PARTITIONED = Case(None, {}, {}), Case(None, {}, {}, is_partitioned=True)


@pytest.fixture(scope="module")
def lake(tmp_path_factory):
    store = Store(tmp_path_factory.mktemp("store"))
    try:
        yield Lake(store.start())
    finally:
        store.close()


@pytest.mark.parametrize(("writer", "form", "case"), MATRIX)
def test_writers_follow_the_table(lake, tmp_path, writer, form, case):
    files = sorted(writer(lake, form, case, tmp_path), key=lambda file: -len(file.rows))
    assert files
    case.check(files, tmp_path) if case.check is bloom_filter else case.check(files)


@pytest.mark.ci
@pytest.mark.parametrize(("form", "name", "value"), [
    (Iceberg, CODEC, "lzo"), (Iceberg, f"{METRICS}column.path", "count"), (Iceberg, "write.format.default", "orc"),
    (Delta, "delta.parquet.compression.codec", "lzo"), (Delta, "delta.dataSkippingNumIndexedCols", "many"),
])
def test_append_names_a_property_that_it_cannot_follow(lake, tmp_path, form, name, value):
    table = form(lake, Case(None, {name: value}, {name: value}))
    pq.write_table(ROWS, tmp_path / "rows.parquet")
    done = appends(table, tmp_path / "rows.parquet", check=False)
    assert done.returncode == 7 and name in done.stderr and table.files() == []


@pytest.mark.ci
@pytest.mark.parametrize("form", [Iceberg, Delta])
def test_a_parquet_file_that_meets_the_properties_is_not_rewritten(lake, tmp_path, form):
    table = form(lake, Case(None, {CODEC: "gzip"}, {"delta.parquet.compression.codec": "gzip"}))
    pq.write_table(ROWS, tmp_path / "rows.parquet", compression="gzip")
    assert "Rewriting" not in appends(table, tmp_path / "rows.parquet").stderr
    assert "parquet-cpp" in table.files()[0].parquet.metadata.created_by


TYPED = pa.table({
    "k": [0, 1, 2, 3, 4],
    "n": pa.array([-1, 0, 19, None, -1], pa.int32()),
    "text": ["a b/c=d%", "größe", "größer", None, "a b/c=d%"],
    "flag": [True, False, None, True, True],
    "day": [date(1969, 12, 31), date(2024, 2, 29), date(2024, 3, 1), None, date(1969, 12, 31)],
    "at": [datetime(1969, 12, 31, 23, 59, 59, 5, UTC), datetime(2024, 2, 29, 1, tzinfo=UTC), None, None, datetime(2024, 2, 29, tzinfo=UTC)],
    "local": [datetime(1969, 12, 31, 23, 59, 59, 5), datetime(2024, 2, 29, 1), None, None, datetime(2024, 2, 29)],
    "price": pa.array([Decimal("0.05"), Decimal("14.20"), Decimal("14.21"), None, Decimal("0.05")], pa.decimal128(9, 2)),
    # PyIceberg's Avro decoder rounds doubles to 32 bits.
    "ratio": [0.125, -2.5, 2.0**70, None, 0.125],
})


@pytest.mark.parametrize("fields", [
    {"text": "identity", "flag": "identity", "day": "identity"},
    {"n": "identity", "at": "identity", "price": "identity", "ratio": "identity"},
    {"day": "year", "at": "month", "local": "hour"},
    {"at": "day", "n": "truncate[10]", "text": "truncate[4]", "price": "truncate[50]"},
    {"n": "bucket[7]", "text": "bucket[7]", "day": "bucket[7]", "at": "bucket[7]", "price": "bucket[7]", "k": "void"},
], ids=lambda fields: " ".join(fields.values()))
def test_append_to_a_partitioned_iceberg_table(lake, tmp_path, fields):
    table = Iceberg(lake, PLAIN, TYPED.schema)
    with table.table.update_spec() as spec:
        for name, transform in fields.items():
            spec.add_field(name, parse_transform(transform), name if transform == "identity" else f"{name}_part")
    pq.write_table(TYPED, tmp_path / "rows.parquet")
    appends(table, tmp_path / "rows.parquet")
    same_rows(table.rows(), TYPED, "k")
    schema, spec, files = table.table.schema(), table.table.spec(), table.files()
    assert len({tuple(file.partition) for file in files}) == len(files) > 1
    for file in files:
        for part, found in zip(spec.fields, file.partition, strict=True):
            source = schema.find_field(part.source_id)
            column = file.rows[source.name]
            if pa.types.is_temporal(column.type):
                column = column.cast(pa.int32() if source.name == "day" else pa.int64())
            assert set(map(part.transform.transform(source.field_type), column.to_pylist())) == {found}, part
    for condition, keys in ("text = 'größe'", [1]), ("n < 0", [0, 4]), ("at < '1970-01-01T00:00:00+00:00'", [0]), ("day IS NULL", [3]):
        assert sorted(table.table.scan(row_filter=condition).to_arrow()["k"].to_pylist()) == keys, condition


@pytest.mark.parametrize("columns", [["text"], ["n", "flag", "day"], ["at"], ["local"], ["price", "ratio"]], ids=" ".join)
def test_append_to_a_partitioned_delta_table(lake, tmp_path, columns):
    rows = TYPED if "local" in columns else TYPED.drop_columns("local")
    table = Delta(lake, PARTITIONED, rows.schema, columns)
    pq.write_table(rows, tmp_path / "rows.parquet")
    appends(table, tmp_path / "rows.parquet")
    same_rows(table.rows(), rows, "k")
    files = table.files()
    assert len(files) == len(rows.group_by(columns).aggregate([]))
    assert not any(set(columns) & {*file.rows.column_names, *file.counted} for file in files)
    response = Shared(lake.cli, tmp_path, table.source).request("/query", {}, FORMATS[1])
    urls = [url for line in response.text.splitlines() for url in urls_in(json.loads(line))]
    assert {requests.get(url, timeout=60).content for url in urls} == {file.body for file in files}


def test_empty_text_is_no_partition_of_a_delta_table(lake, tmp_path):
    table = Delta(lake, PARTITIONED)
    pq.write_table(ROWS[:2].set_column(1, "outcome", [["a", ""]]), tmp_path / "rows.parquet")
    done = appends(table, tmp_path / "rows.parquet", check=False)
    assert done.returncode == 1 and "'outcome' has empty text" in done.stderr and table.files() == []


@pytest.mark.ci
def test_a_copy_without_properties_has_the_bytes_of_its_format(lake, tmp_path):
    """If this fails, raise FORMAT in sharing/files/src/entry.rs: the same cache key must mean the same bytes."""
    [file] = shared_copy(lake, Delta, PLAIN, tmp_path)
    assert hashlib.md5(file.body).hexdigest() == "1436c4a996f2daba9748f358631135f6"


@pytest.mark.parametrize("form", [Iceberg, Delta])
def test_a_url_gives_its_bytes_after_the_properties_change(lake, tmp_path, form):
    table = form(lake, PLAIN)
    for start in range(0, N_ROWS, 200):
        table.append(ROWS[start : start + 200])
    # The filter removes a row from each file, since a file whose rows all pass is served unchanged.
    hidden = ", ".join(f"'{ROWS['id'][start]}'" for start in range(0, N_ROWS, 200))
    shared = Shared(lake.cli, tmp_path, table.source, "--row-filter", f"id NOT IN ({hidden})")
    old = {file["url"]: requests.get(file["url"], timeout=60).content for file in shared.files()}

    def names(urls):
        return {re.search(r"/rewritten/(\w+)-", url)[1] for url in urls}

    if form is Iceberg:
        table.table.transaction().set_properties({CODEC: "uncompressed"}).commit_transaction()
        # The new properties apply from the table's next snapshot.
        assert names(file["url"] for file in shared.files()) == names(old)
        table.append(ROWS[:200])
    else:
        table.set_properties({"delta.parquet.compression.codec": "uncompressed"})

    new = shared.files()
    assert len(old) == 3 and names(old).isdisjoint(names(file["url"] for file in new))
    assert all(requests.get(url, timeout=60).content == body for url, body in old.items())

    # The new copies fill the cache, so the old ones are evicted.
    before = metric(lake.store, "lakeport_sharing_rewrite_evictions_total")
    lake.configure("delta_sharing.rewrite_cache_size", "64KiB")
    try:
        wait_for(lambda: metric(lake.store, "lakeport_sharing_rewrite_evictions_total") >= before + 3, "the old copies are evicted")
        assert all(requests.get(url, timeout=60).content == body for url, body in old.items())
    finally:
        lake.cli("admin", "config", "reset", "it", "delta_sharing.rewrite_cache_size")
