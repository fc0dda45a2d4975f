"""Compaction writes files as the table's properties say, or leaves the table alone and names the property."""

import random
import re
from datetime import datetime, timedelta

import duckdb
import pyarrow as pa
import pytest
from adopted_files import adopt, data_files, open_parquet, put
from pyiceberg.transforms import BucketTransform, DayTransform, IdentityTransform, TruncateTransform
from pyiceberg.types import LongType

from maintenance import test_compaction_columns

lake, new = test_compaction_columns.lake, test_compaction_columns.new

EMAIL = "ada.lovelace.countess.of.lovelace@analytical-engine.example.net"
ROWS = pa.table({"k": range(2_000), "email": [f"{n:04}{EMAIL}" for n in range(2_000)], "s": [{"text": EMAIL}] * 2_000})


def set_properties(t, properties):
    properties = {name: value.replace("LOCATION", t.table.location()) for name, value in properties.items()}
    t.commit({"action": "set-properties", "updates": properties})


def compacted(new, properties, rows=ROWS):
    """A table of two files that gets the properties and is compacted; and the warning."""
    t = new(*rows.schema)
    t.table.append(rows[: len(rows) // 2])
    t.table.append(rows[len(rows) // 2 :])
    set_properties(t, properties)
    return t, t.compact()


def only_file(new, properties):
    t, warning = compacted(new, properties)
    assert warning == ""
    [file] = data_files(t.table)
    assert t.stored() == ROWS.to_pylist()
    return t, file


METRICS = "write.metadata.metrics."


@pytest.mark.parametrize(("properties", "counted", "lengths"), [
    ({}, {1, 2, 4}, {1: 8, 2: 16, 4: 16}),
    ({f"{METRICS}column.email": "counts"}, {1, 2, 4}, {1: 8, 4: 16}),
    ({f"{METRICS}default": "none", f"{METRICS}column.s.text": "full"}, {4}, {4: len(EMAIL)}),
    ({f"{METRICS}default": "Truncate(40)", f"{METRICS}column.k": "none"}, {2, 4}, {2: 40, 4: 40}),
    ({f"{METRICS}max-inferred-column-defaults": "1"}, {1}, {1: 8}),
], ids=["default", "counts", "full", "truncate", "inferred"])
def test_metrics_modes(new, properties, counted, lengths):
    _, file = only_file(new, properties)
    assert set(file.value_counts) == set(file.null_value_counts) == counted
    for bounds in file.lower_bounds, file.upper_bounds:
        assert {id: len(bound) for id, bound in bounds.items()} == lengths
    if 2 in lengths:
        assert file.lower_bounds[2] <= f"0000{EMAIL}".encode() and f"1999{EMAIL}".encode() < file.upper_bounds[2]


@pytest.mark.parametrize("codec", ["uncompressed", "snappy", "gzip", "lz4", "brotli", "zstd"])
def test_codecs(new, codec):
    t, file = only_file(new, {"write.parquet.compression-codec": codec})
    assert open_parquet(t.table, file).metadata.row_group(0).column(0).compression.lower().removesuffix("_raw") == codec


def test_compression_level(new):
    gzip = {"write.parquet.compression-codec": "gzip"}
    stored, packed = (only_file(new, gzip | {"write.parquet.compression-level": level})[1] for level in "09")
    assert stored.file_size_in_bytes > 5 * packed.file_size_in_bytes


@pytest.mark.ci
def test_row_groups_bloom_filters_and_column_options(new, tmp_path):
    t, file = only_file(new, {
        "write.parquet.row-group-size-bytes": "40000",
        "write.parquet.compression-codec": "uncompressed",
        "write.parquet.bloom-filter-enabled.column.email": "true",
        "write.parquet.bloom-filter-max-bytes": "300",
        "write.parquet.stats-enabled.column.s.text": "false",
        "write.parquet.dict-encoding-enabled.column.k": "false",
    })
    with t.table.io.new_input(file.file_path).open() as body:
        (tmp_path / "new.parquet").write_bytes(body.read())
    chunks = duckdb.sql(f"""SELECT column_id, count(*), max(row_group_bytes), max(bloom_filter_length), count(stats_min_value),
                            count(dictionary_page_offset) FROM parquet_metadata('{tmp_path}/new.parquet') GROUP BY 1 ORDER BY 1""")
    (_, n_groups, largest, *k), (_, _, _, bloom, *email), (_, _, _, *text) = chunks.fetchall()
    assert n_groups == len(file.split_offsets) >= 4 and largest < 44_000
    assert (k, email, text) == ([None, n_groups, 0], [n_groups, n_groups], [None, 0, n_groups])
    assert 256 <= bloom < 300


def test_page_and_dictionary_sizes(new):
    def email(properties):
        t, file = only_file(new, {"write.parquet.compression-codec": "uncompressed"} | properties)
        return open_parquet(t.table, file).metadata.row_group(0).column(1)

    small = email({"write.parquet.dict-size-bytes": "1000", "write.parquet.page-size-bytes": "2000"})
    assert small.data_page_offset - small.dictionary_page_offset < 5_000
    # Each page has a header.
    assert email({"write.parquet.page-row-limit": "10"}).total_compressed_size > email({}).total_compressed_size + 2_000


def test_target_file_size_splits_a_large_file(new):
    chance = random.Random(1)
    rows = pa.table({"k": range(20_000), "noise": [chance.randbytes(50) for _ in range(20_000)]})
    t = new(*rows.schema)
    t.table.append(rows)
    t.commit({"action": "set-properties", "updates": {"write.target-file-size-bytes": "200000"}})
    assert t.compact() == "" and len(t.paths()) == 1
    assert t.rewrite() == ""
    sizes = sorted(file.file_size_in_bytes for file in data_files(t.table))
    assert len(sizes) >= 5 and 150_000 < sizes[1] and sizes[-1] < 260_000
    assert t.stored() == rows.to_pylist()


@pytest.mark.parametrize(("properties", "pattern"), [
    ({}, r"data/at_day=1969-12-31/k_bucket_1=0/[^/]+"),
    ({"write.data.path": "LOCATION/files"}, r"files/at_day=1969-12-31/k_bucket_1=0/[^/]+"),
    ({"write.object-storage.enabled": "true"}, r"data/([01]{4}/){3}[01]{8}/at_day=1969-12-31/k_bucket_1=0/[^/]+"),
    ({"write.object-storage.enabled": "true", "write.object-storage.partitioned-paths": "false"}, r"data/([01]{4}/){3}[01]{8}-[^/]+"),
], ids=["default", "data path", "hashed", "hashed and flat"])
def test_paths(new, properties, pattern):
    rows = pa.table({"k": [1], "at": [datetime(1969, 12, 31, 12)]})
    t = new(*rows.schema)
    t.table.update_spec().add_field("at", DayTransform(), "at_day").add_field("k", BucketTransform(1), "k_bucket_1").commit()
    adopt(t.table, [put(t.table, rows, [-1, 0])])
    set_properties(t, properties)
    assert t.rewrite() == ""
    [path] = t.paths()
    assert re.fullmatch(pattern, path.removeprefix(f"{t.table.location()}/")), path


@pytest.mark.ci
def test_sort_order(new):
    chance, start = random.Random(2), datetime(2024, 1, 1)
    rows = pa.table({
        "k": chance.sample(range(1_000), 1_000),
        "at": [start + timedelta(hours=chance.randrange(72)) for _ in range(1_000)],
        "s": [chance.choice([None, {"text": None}, {"text": "ab"}, {"text": "ac"}, {"text": "b"}]) for _ in range(1_000)],
    })
    t = new(*rows.schema)
    t.table.append(rows[:500])
    t.table.append(rows[500:])
    order = t.table.update_sort_order().desc("at", DayTransform()).asc("s.text", TruncateTransform(1))
    order.asc("k", BucketTransform(4)).desc("k", IdentityTransform()).commit()
    assert t.compact() == ""
    [file] = data_files(t.table)
    assert file.sort_order_id == t.table.sort_order().order_id != 0
    bucket = BucketTransform(4).transform(LongType())

    def key(row):
        # PyIceberg's default is nulls last.
        return -row["at"].toordinal(), ((row["s"] or {}).get("text") or "~")[0], bucket(row["k"]), -row["k"]

    assert open_parquet(t.table, file).read().to_pylist() == sorted(rows.to_pylist(), key=key)


@pytest.mark.parametrize(("name", "value"), [
    ("write.format.default", "orc"),
    ("write.location-provider.impl", "com.example.Paths"),
    ("write.parquet.compression-codec", "lzo"),
    ("write.parquet.compression-level", "99"),
    ("write.parquet.row-group-size-bytes", "0"),
    (f"{METRICS}column.email", "count"),
])
def test_properties_that_cannot_be_followed(new, name, value):
    t, warning = compacted(new, {name: value}, ROWS[:4])
    assert name in warning and len(t.paths()) == 2
    t.commit({"action": "remove-properties", "removals": [name]})
    assert t.compact() == "" and len(t.paths()) == 1
