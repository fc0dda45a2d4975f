"""What saves work for recipients: copied column chunks, limits that stop rewriting, and compressed responses.

Chunks are copied where they can't be spliced, as from a file with a dropped column in a table without a column list."""

import datetime as dt
import io
import json
import random
from decimal import Decimal

import duckdb
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import requests
from harness.rule_owner import Owner, counted
from harness.rule_readers import data_files, rows_of
from harness.share_views import Log, field

from sharing.restrictions import test_column_lists

N = 600
# Over a megabyte, of which most is withheld.
ROWS = pa.Table.from_pylist([{
    "id": n, "MKcolumn00000": f"MKsecret{n:05}{random.Random(n).randbytes(2_500).hex()}", "name": f"é{n % 7}", "rate": n / 8 - 1,
    "day": dt.date(1969, 1, 1) + dt.timedelta(days=n) if n % 5 else None, "yes": n % 2 == 0, "price": Decimal(n) / 4 + 10**20,
    "at": dt.datetime(2026, 1, 1, tzinfo=dt.UTC) + dt.timedelta(microseconds=n),
} for n in range(N)])

store = test_column_lists.store


def is_copied(data):
    """Only files that were encoded again have a page index."""
    return not pq.read_metadata(io.BytesIO(data)).row_group(0).column(0).has_offset_index


def download(reader, table):
    return requests.get(reader.lines(table)[0]["url"], timeout=60).content


def test_every_client_reads_copied_chunks(store):
    owner, columns = Owner(store, ROWS), ["name", "id", "rate", "day", "yes", "price", "at"]
    owner.iceberg().transaction().set_properties({"write.parquet.compression-codec": "zstd"}).commit_transaction()
    owner.iceberg().update_schema().delete_column("MKcolumn00000").commit()
    reader = owner.share("--rewrite", "on").recipient()
    expected, loaded = rows_of(ROWS.select(columns)), reader.iceberg("i")
    for data in download(reader, "i"), loaded.io.new_input(data_files(loaded)[0]).open().read():
        assert is_copied(data) and b"MKcolumn" not in data and len(data) < 100_000
    assert reader.rows("i") == reader.duckdb("i") == reader.polars("i") == expected
    assert reader.duckdb("i", "rate = 0 AND name = 'é1'") == [expected[8]]
    stats = json.loads(reader.lines("i")[0]["stats"])
    assert (stats["numRecords"], stats["maxValues"]["id"], stats["nullCount"]["day"]) == (N, N - 1, N // 5)

    # Chunks are found by field id, and get the present names.
    owner.iceberg().update_schema().rename_column("name", "label").commit()
    assert is_copied(download(reader, "i")) and reader.rows("i")[1]["label"] == "é1"
    owner.update("--table", "s/i", "--mask", "label=redact")
    assert reader.rows("i")[1]["label"] == "xn"


def by_pyarrow(rows=ROWS, **options):
    return lambda path: pq.write_table(rows, path, row_group_size=250, **options)


CATEGORIES = pa.array([*ROWS["name"].to_pylist(), "MKdeleted00000"]).dictionary_encode().slice(0, N)
WRITERS = {
    "row groups": (True, by_pyarrow(write_page_index=True)),
    "version 2 pages": (True, by_pyarrow(data_page_version="2.0", write_page_checksum=True)),
    "DuckDB": (True, lambda path: duckdb.from_arrow(ROWS).write_parquet(str(path))),
    "another codec": (False, by_pyarrow(compression="lz4")),
    "delta encoding": (False, by_pyarrow(use_dictionary=False, column_encoding={"id": "DELTA_BINARY_PACKED"})),
    "no statistics": (False, by_pyarrow(write_statistics=False)),
    "INT96": (False, by_pyarrow(use_deprecated_int96_timestamps=True)),
    "narrower": (False, by_pyarrow(ROWS.set_column(0, "id", ROWS["id"].cast("int32")))),
    "required": (False, by_pyarrow(ROWS.set_column(0, pa.field("id", "int64", nullable=False), ROWS["id"]))),
    "categorical": (False, by_pyarrow(ROWS.set_column(2, "name", CATEGORIES))),
}


def test_chunks_are_copied_only_where_that_changes_nothing(store, tmp_path):
    owner = Owner(store, ROWS.slice(1, 1)).share()
    reader, file = owner.recipient(), tmp_path / "file.parquet"
    fields = [field("id", "long"), field("name", "string"), field("at", "timestamp")]
    for n, (name, (copies, write)) in enumerate(WRITERS.items()):
        log = Log(store.s3(), owner.name, [])
        write(file)
        store.s3().put_object(Bucket=owner.name, Key=f"{log.prefix}/{file.name}", Body=file.read_bytes())
        add = {"path": file.name, "partitionValues": {}, "size": file.stat().st_size, "dataChange": True, "modificationTime": 1}
        log.commit(log.metadata(fields), {"add": add})
        owner.update("--add", f"s:t{n}:{log.source}", "--rewrite", "on")
        data = download(reader, f"t{n}")
        assert is_copied(data) == copies and not any(word in data for word in (b"MKsecret", b"MKcolumn", b"MKdeleted")), name
        assert reader.rows(f"t{n}") == reader.duckdb(f"t{n}") == rows_of(ROWS.select(["id", "name", "at"])), name


@pytest.mark.ci
def test_a_limit_stops_rewriting_and_listings_are_compressed(own_store):
    store = own_store(n_drives=1)

    def n_rewrites():
        return counted(store, "lakeport_sharing_rewrites_total")

    owner = Owner(store, pa.table({"id": range(80), "part": [n // 2 for n in range(80)], "tenant": ["a", "b"] * 40}), "part")
    reader, before = owner.share("--row-filter", "tenant = 'a'").recipient(), n_rewrites()
    assert len(reader.lines("d", limitHint=3)) == n_rewrites() - before == 3
    listing = reader.ask("d")
    assert listing.headers["Content-Encoding"] == "gzip" and len(listing.text.splitlines()) == 42
    assert "Content-Encoding" not in requests.get(reader.lines("d")[0]["url"], timeout=60).headers
    owner.iceberg().transaction().set_properties(long="x" * 10_000).commit_transaction()
    for encoding in "gzip", "identity":
        loaded = owner.catalog._session.get(owner.catalog.url("namespaces/n/tables/i"), headers={"Accept-Encoding": encoding})
        assert loaded.headers.get("Content-Encoding", "identity") == encoding and "long" in loaded.json()["metadata"]["properties"]
