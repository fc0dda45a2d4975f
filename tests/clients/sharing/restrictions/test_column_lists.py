"""A column list is served as chunks of the source files under generated footers, and what does not fit is copied."""

import datetime as dt
import io
import json
import random
from collections.abc import Callable, Iterator
from decimal import Decimal
from pathlib import Path
from typing import Any

import duckdb
import polars
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import requests
from deltalake import write_deltalake
from harness.rule_owner import TABLES, Owner, counted
from harness.rule_readers import rows_of
from harness.share_views import Log, field
from harness.sites import add_standby, wait_current
from harness.store import Store
from thrift.protocol.TCompactProtocol import TCompactProtocol
from thrift.Thrift import TType
from thrift.transport.TTransport import TMemoryBuffer

N = 600
SECRET = "MKcolumn00000"
# Over a megabyte, of which most is withheld.
ROWS = pa.Table.from_pylist([{
    "id": n, SECRET: f"MKsecret{n:05}{random.Random(n).randbytes(2_500).hex()}", "name": f"é{n % 7}", "rate": n / 8 - 1,
    "day": dt.date(1969, 1, 1) + dt.timedelta(days=n) if n % 5 else None, "yes": n % 2 == 0, "price": Decimal(n) / 4 + 10**20,
    "at": dt.datetime(2026, 1, 1, tzinfo=dt.UTC) + dt.timedelta(microseconds=n), "part": f"p{n % 3}" if n % 3 else None,
    "home": {"MKfield00000": f"MKstreet{n:05}", "city": f"c{n}"} if n % 4 else None, "tags": [f"t{k}" for k in range(n % 3)],
} for n in range(N)])
FLAT = ROWS.select(["id", SECRET, "name", "at"])
FIELDS = [field("id", "long"), field(SECRET, "string"), field("name", "string"), field("at", "timestamp")]
Writer = Callable[[Path], None]


@pytest.fixture(scope="module")
def store(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Store]:
    started = Store(tmp_path_factory.mktemp("columns"), n_drives=1).start()
    yield started
    started.close()


def n_copies(store: Store) -> int:
    return counted(store, "lakeport_sharing_rewrites_total")


def get(file: Any, **headers: str) -> requests.Response:
    return requests.get(file["url"], headers=headers, timeout=60)


class BinaryStrings(TCompactProtocol):
    """Bounds are not text."""

    def readString(self) -> Any:
        return self.readBinary()


def assert_only_chunks(data: bytes) -> None:
    """Every byte belongs to a chunk that the footer lists, to the page index of one, or to the footer."""
    footer, end, n_indexes = pq.read_metadata(io.BytesIO(data)), 4, 0
    for group in map(footer.row_group, range(footer.num_row_groups)):
        assert not group.sorting_columns
        for chunk in map(group.column, range(group.num_columns)):
            assert (chunk.dictionary_page_offset or chunk.data_page_offset) == end
            n_indexes += chunk.has_column_index + chunk.has_offset_index
            end += chunk.total_compressed_size
    rest = TMemoryBuffer(data[end:])
    for _ in range(n_indexes):
        BinaryStrings(rest).skip(TType.STRUCT)
    assert len(rest.read(len(data))) == footer.serialized_size + 8 and set(footer.metadata or {}) <= {b"org.apache.spark.version"}


def share_file(owner: Owner, name: str, data: bytes) -> str:
    """Shares a Delta table of one file, and returns the file's key."""
    log = Log(owner.store.s3(), owner.name, [])
    log.s3.put_object(Bucket=owner.name, Key=f"{log.prefix}/f.parquet", Body=data)
    add = {"path": "f.parquet", "partitionValues": {}, "size": len(data), "dataChange": True, "modificationTime": 1}
    log.commit(log.metadata(FIELDS), {"add": add})
    owner.update("--add", f"s:{name}:{log.source}", "--columns", "id,name,at")
    return f"{log.prefix}/f.parquet"


def file_of(rows: pa.Table) -> bytes:
    data = io.BytesIO()
    pq.write_table(rows, data, write_page_index=True)
    return data.getvalue()


@pytest.mark.ci
def test_every_client_reads_a_column_list_without_a_copy(store: Store) -> None:
    owner, before = Owner(store, ROWS, "part"), n_copies(store)
    columns = ["name", "id", "rate", "part", "day", "yes", "price", "at", "tags"]
    reader = owner.share("--columns", ",".join([*columns, "home.city"])).recipient()
    expected = [row | {"home": row["home"] and {"city": row["home"]["city"]}} for row in rows_of(ROWS.select([*columns, "home"]))]
    for table in TABLES:
        assert reader.rows(table) == reader.duckdb(table) == reader.polars(table) == expected
        assert reader.duckdb(table, "rate = 0 AND name = 'é1' AND part = 'p2'") == [expected[8]]
        assert reader.markers(table) == set()
        for file in reader.lines(table):
            assert_only_chunks(get(file).content)
            stats = json.loads(file["stats"])
            assert (stats["numRecords"], stats["nullCount"]["day"]) == (N // 3, N // 15) and stats["maxValues"]["id"] >= N - 3
    assert n_copies(store) == before


def test_renamed_and_added_columns_and_whole_partitions_need_no_copy(store: Store) -> None:
    old, before = ROWS.select(["id", SECRET, "name", "part"])[:6], n_copies(store)
    owner, new = Owner(store, old, "part"), ROWS.select([*old.column_names, "tags", "yes"])[6:12]
    write_deltalake(owner.delta(), new, mode="append", schema_mode="merge")
    owner.iceberg().update_schema().union_by_name(new.schema).commit()
    owner.iceberg().append(new)
    reader = owner.share("--exclude-columns", SECRET, "--partition-filter", "part = 'p1'").recipient()
    expected = rows_of(pa.concat_tables([old, new], promote_options="default").drop_columns(SECRET))[1::3]
    for table in TABLES:
        assert reader.rows(table) == reader.duckdb(table) == reader.polars(table) == expected and reader.markers(table) == set()

    # Chunks are found by field id, and get the present names.
    owner = Owner(store, old)
    for name, renamed in ("name", "label"), (SECRET, "name"):
        owner.iceberg().update_schema().rename_column(name, renamed).commit()
    reader = owner.share("--table", "s/i", "--columns", "id,label").recipient()
    assert reader.rows("i")[1] == {"id": 1, "label": "é1"} and n_copies(store) == before
    owner.update("--table", "s/i", "--mask", "label=redact")
    assert reader.rows("i")[1] == {"id": 1, "label": "xn"}


@pytest.mark.parametrize("partition", ["id", "yes", "day", "at", "price"])
def test_iceberg_clients_get_the_partition_values_of_a_delta_table(store: Store, partition: str) -> None:
    rows, before = ROWS.select(["id", SECRET, "yes", "day", "at", "price"])[:3], n_copies(store)
    owner = Owner(store, rows)
    write_deltalake(f"s3://{owner.name}/p", rows, partition_by=partition, storage_options=store.storage_options())
    reader = owner.share("--add", f"s:p:delta:{owner.name}:p", "--exclude-columns", SECRET).recipient()
    expected = rows_of(rows.drop_columns(SECRET))
    assert rows_of(reader.iceberg("p").scan().to_arrow()) == reader.duckdb("p") == reader.polars("p") == expected
    assert n_copies(store) == before


def by_pyarrow(rows: pa.Table = FLAT, **options: Any) -> Writer:
    return lambda path: pq.write_table(rows, path, row_group_size=250, **options)


CATEGORICAL = FLAT.set_column(2, "name", pa.array([*FLAT["name"].to_pylist(), "MKdeleted00000"]).dictionary_encode()[:N])
WRITERS: dict[str, tuple[bool, Writer]] = {
    "indexes and notes": (True, by_pyarrow(FLAT.replace_schema_metadata({"note": "MKsecret"}), write_page_index=True,
                                           sorting_columns=[pq.SortingColumn(1)], compression="none")),
    "version 2 pages": (True, by_pyarrow(data_page_version="2.0", write_page_checksum=True, compression="gzip")),
    "DuckDB": (True, lambda path: duckdb.from_arrow(FLAT).write_parquet(str(path))),
    "Polars": (True, lambda path: polars.DataFrame(FLAT).write_parquet(path, row_group_size=250)),
    "no statistics": (True, by_pyarrow(write_statistics=False)),
    "required": (True, by_pyarrow(FLAT.set_column(0, pa.field("id", "int64", nullable=False), FLAT["id"]))),
    "INT96": (True, by_pyarrow(use_deprecated_int96_timestamps=True)),
    "LZ4": (False, by_pyarrow(compression="lz4")),
    "delta encoding": (False, by_pyarrow(use_dictionary=False, column_encoding={"id": "DELTA_BINARY_PACKED"})),
    "narrower": (False, by_pyarrow(FLAT.set_column(0, "id", FLAT["id"].cast("int32")))),
    "categorical": (False, by_pyarrow(CATEGORICAL)),
    "unmarked categorical": (False, by_pyarrow(CATEGORICAL, store_schema=False, compression="none")),
}


@pytest.mark.parametrize("writer", WRITERS)
def test_files_of_other_writers(store: Store, tmp_path: Path, writer: str) -> None:
    owner, (is_spliced, write), before = Owner(store, FLAT[:1]).share(), WRITERS[writer], n_copies(store)
    write(tmp_path / "file")
    share_file(owner, "t", (tmp_path / "file").read_bytes())
    reader = owner.recipient()
    data = get(reader.lines("t")[0]).content
    assert (n_copies(store) == before) == is_spliced and not any(word in data for word in (b"MKsecret", b"MKcolumn", b"MKdeleted"))
    if is_spliced:
        assert_only_chunks(data)
    assert reader.rows("t") == reader.duckdb("t") == rows_of(FLAT.drop_columns(SECRET))


def test_int96_beyond_nanoseconds_is_converted(store: Store, tmp_path: Path) -> None:
    rows, owner = FLAT[:1].set_column(3, "at", [[dt.datetime(9999, 12, 31, tzinfo=dt.UTC)]]), Owner(store, FLAT[:1]).share()
    by_pyarrow(rows, use_deprecated_int96_timestamps=True)(tmp_path / "file")
    share_file(owner, "t", (tmp_path / "file").read_bytes())
    assert rows_of(pq.read_table(io.BytesIO(get(owner.recipient().lines("t")[0]).content))) == rows_of(rows.drop_columns(SECRET))


def thrift_i64(number: int) -> bytes:
    """A positive field that directly follows the one before it."""
    groups = [number << 1 >> shift & 0x7F for shift in range(0, number.bit_length() + 1, 7)]
    return bytes([0x16, *(group | 0x80 for group in groups[:-1]), groups[-1]])


@pytest.mark.parametrize("column", [0, 3])
def test_a_chunk_with_a_wrong_length_exposes_nothing(store: Store, column: int) -> None:
    """The first then reaches into the withheld column, and the last into the indexes and the footer."""
    data, owner = file_of(FLAT), Owner(store, FLAT[:1]).share()
    metadata = pq.read_metadata(io.BytesIO(data))
    chunk, start = metadata.row_group(0).column(column), len(data) - 8 - metadata.serialized_size
    right, wrong = (thrift_i64(chunk.total_uncompressed_size) + thrift_i64(chunk.total_compressed_size + more) for more in (0, 700))
    assert data[start:].count(right) == 1
    footer = data[start:-8].replace(right, wrong)
    share_file(owner, "t", data[:start] + footer + len(footer).to_bytes(4, "little") + b"PAR1")
    before, reader = n_copies(store), owner.recipient()
    served = get(reader.lines("t")[0]).content
    assert n_copies(store) > before and not any(word in served for word in (b"MKsecret", b"MKcolumn"))
    assert reader.rows("t") == rows_of(FLAT.drop_columns(SECRET))


def test_ranges_of_an_encrypted_source_outlast_a_restart_but_not_a_revocation(own_store: Any) -> None:
    store = own_store()
    store.cli("admin", "config", "set", "it", "encryption.default", "sse-s3")
    owner = Owner(store, FLAT).share("--columns", f"at,{SECRET},id")
    reader, dice = owner.recipient(), random.Random(1)
    files = [(file, get(file).content) for table in TABLES for file in reader.lines(table)]
    owner.iceberg().transaction().set_properties({"write.parquet.compression-codec": "gzip"}).commit_transaction()
    owner.append(FLAT[:1])
    store.restart()
    for file, whole in files:
        size = len(whole)
        assert rows_of(pq.read_table(io.BytesIO(whole))) == rows_of(FLAT.drop_columns("name"))
        assert int(requests.head(file["url"], timeout=60).headers["Content-Length"]) == file["size"] == size
        ranges = {"-8": whole[-8:], f"-{size + 9}": whole, "0-0": b"P", "3-": whole[3:], f"{size - 1}-{size * 9}": b"1"}
        ranges |= {f"{a}-{b}": whole[a : b + 1] for a, b in (sorted(dice.sample(range(size), 2)) for _ in range(10))}
        for text, expected in ranges.items():
            response = get(file, Range=f"bytes={text}")
            assert (response.status_code, response.content) == (206, expected), text
        assert [get(file, Range=f"bytes={text}").status_code for text in (f"{size}-", "-0")] == [416, 416]
        assert get(file, Range="bytes=0-1,5-6").content == get(file, Range="bytes=9-2").content == whole
    assert n_copies(store) == 0
    owner.update("--columns", "id")
    assert [get(file).status_code for file, _ in files] == [403, 403]


def test_a_url_ends_when_its_source_is_overwritten(store: Store) -> None:
    owner = Owner(store, FLAT[:1]).share()
    key, reader = share_file(owner, "t", file_of(FLAT[:9])), owner.recipient()
    (file,) = reader.lines("t")
    assert get(file).ok
    # The withheld column is now where the shared ones were.
    store.s3().put_object(Bucket=owner.name, Key=key, Body=file_of(FLAT[:9].select([1, 0, 2, 3])))
    assert get(file).status_code == get(file, Range="bytes=4-99").status_code == 404
    (new,) = reader.lines("t")
    assert new["id"] != file["id"] and reader.pandas("t") == rows_of(FLAT[:9].drop_columns(SECRET))


def test_a_standby_serves_the_same_files(own_store: Any) -> None:
    primary, standby = own_store(n_drives=1), own_store(n_drives=1)
    owner = Owner(primary, FLAT[:9]).share("--columns", "id,name")
    here, there = owner.recipient(), owner.recipient("far", node=standby)
    add_standby(primary, standby)
    wait_current(primary)
    for table in TABLES:
        (ours,), (theirs,) = here.lines(table), there.lines(table)
        assert (ours["id"], get(ours).content) == (theirs["id"], get(theirs).content) and there.ids(table) == list(range(9))
    assert n_copies(standby) == 0
