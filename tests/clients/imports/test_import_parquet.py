"""An imported file keeps the meaning of its times, and brings no value that none of its rows has."""

import datetime
import io
import tempfile
from pathlib import Path

import delta_sharing
import duckdb
import pandas as pd
import polars as pl
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from imports import test_import_tables as base
from imports import test_import_text as text
from imports.test_import_workbooks import answers, by_openpyxl

catalog, delta, iceberg, table, plan = base.catalog, base.delta, base.iceberg, base.table, text.plan
LATE = datetime.datetime(2026, 3, 31, 23, 30)
SECRET = "Globex"


def as_parquet(columns, **options):
    pq.write_table(pa.table(columns), out := io.BytesIO(), **options)
    return out.getvalue()


def saved(folder, name, content):
    (path := folder / name).parent.mkdir(exist_ok=True)
    path.write_bytes(content)
    return path


def stored_files(table, s3):
    loaded = table.load()
    uris = [task.file.file_path for task in loaded.scan().plan_files()] if table.form == "iceberg" else loaded.file_uris()
    places = (uri.removeprefix("s3://").split("/", 1) for uri in uris)
    return [s3.get_object(Bucket=bucket, Key=key)["Body"].read() for bucket, key in places]


LOCAL_TIMES = {
    "a.csv": lambda: b"id,at\n1,2026-03-31 23:30\n",
    "a.jsonl": lambda: b'{"id": 1, "at": "2026-03-31T23:30:00"}\n',
    "a.xlsx": lambda: by_openpyxl([["id", "at"], [1, (LATE, "yyyy-mm-dd hh:mm")]]),
    "a.parquet": lambda: as_parquet({"id": [1], "at": [LATE]}),
    "int96.parquet": lambda: as_parquet({"id": [1], "at": [LATE]}, use_deprecated_int96_timestamps=True),
    "at=2026-03-31 23:30/a.csv": lambda: b"id\n1\n",
}


@pytest.mark.parametrize("name", [pytest.param(name, marks=[pytest.mark.ci] * (name == "a.csv")) for name in LOCAL_TIMES])
def test_a_time_without_a_zone_stays_so(table, s3, tmp_path, name):
    table.imports(saved(tmp_path, name, LOCAL_TIMES[name]()))
    assert table.rows() == [{"id": 1, "at": LATE}]
    address = table.shared(table.spec).table("t")
    assert list(delta_sharing.load_as_pandas(address)["at"]) == [LATE]
    (content,) = stored_files(table, s3)
    with duckdb.connect() as engine:
        engine.sql("SET TimeZone = 'Europe/Berlin'")
        assert engine.sql(f"""SELECT "at"::DATE FROM '{saved(tmp_path, "out.parquet", content)}'""").fetchall() == [(LATE.date(),)]


@pytest.mark.parametrize("name", LOCAL_TIMES)
def test_no_zone_is_assumed_for_a_table_of_instants(table, tmp_path, name):
    table.imports(saved(tmp_path, "first.csv", b"id,at\n0,2026-03-31 23:30Z\n"))
    path = saved(tmp_path, name, LOCAL_TIMES[name]())
    assert "--type at=timestamptz" in table.refuses(1, path, "--append")
    table.imports(path, "--append", "--type", "at=timestamptz")
    assert [row["at"] for row in table.rows()] == [LATE.replace(tzinfo=datetime.UTC)] * 2


def test_a_column_of_instants_can_lose_its_zone(iceberg, tmp_path):
    iceberg.imports(saved(tmp_path, "first.csv", b"id,at\n0,2026-03-31 23:30Z\n"))
    done = iceberg.imports(saved(tmp_path, "a.parquet", LOCAL_TIMES["a.parquet"]()), "--append", "--type", "at=timestamp")
    assert "with its values in UTC" in done.stderr
    assert [row["at"] for row in iceberg.rows()] == [LATE] * 2


def test_a_delta_table_keeps_its_protocol(delta, tmp_path):
    delta.imports(saved(tmp_path, "first.csv", b"id\n0\n"))
    message = delta.refuses(1, saved(tmp_path, "a.csv", LOCAL_TIMES["a.csv"]()), "--append", "--add-columns")
    assert "timestampNtz" in message and "--type at=timestamptz" in message


@pytest.mark.parametrize("other", [LATE, LATE.date()])
def test_files_with_and_without_a_zone_need_an_answer(plan, tmp_path, other):
    zoned = saved(tmp_path, "zoned.parquet", as_parquet({"at": [LATE.replace(tzinfo=datetime.UTC)]}))
    error = plan(as_parquet({"at": [other]}), zoned, name="a.parquet")
    assert answers(error) == ["--type=at=timestamptz", "--type=at=string"]
    assert all(plan(as_parquet({"at": [other]}), zoned, option, name="a.parquet")["rows"] == 2 for option in answers(error))


@pytest.mark.ci
@pytest.mark.parametrize("is_int96", [False, True])
@pytest.mark.parametrize("zone", [None, "UTC", "Europe/Berlin"])
def test_nanoseconds_are_cut_only_on_request(plan, is_int96, zone):
    def run(nanoseconds, *options):
        at = pa.array([nanoseconds], pa.timestamp("ns", zone))
        return plan(as_parquet({"at": at}, use_deprecated_int96_timestamps=is_int96), *options, name="a.parquet")

    kind, suffix = ("timestamptz", "Z") if zone else ("timestamp", "")
    assert run(1_000)["types"] == {"at": kind}
    cut, whole = answers(run(1_001))
    assert cut == f"--type=at={kind}"
    assert run(1_001, cut)["preview"] == [[f"1970-01-01T00:00:00.000001{suffix}"]]
    assert run(1_001, whole)["preview"] == [[f"1970-01-01T00:00:00.000001001{suffix}"]]


def test_nested_nanoseconds_are_refused(plan):
    error = plan(as_parquet({"at": pa.array([[1_001]], pa.list_(pa.timestamp("ns")))}), name="a.parquet")
    assert "nanoseconds" in error["message"] and "before the export" in error["remedy"]


def test_nested_durations_keep_their_unit(plan):
    kind = pa.struct([("n", pa.int64()), ("laps", pa.large_list(pa.duration("s"))), ("by", pa.map_(pa.string(), pa.duration("ms")))])
    found = plan(as_parquet({"run": pa.array([{"n": 7, "laps": [90], "by": [("a", 1_500)]}], kind)}), name="a.parquet")
    assert found["preview"] == [["{n: 7, laps: [PT90S], by: {a: PT1.5S}}"]]


def test_periods_that_stay_integers_need_an_answer(plan):
    content = pd.DataFrame({"p": pd.period_range("1970-01-01", periods=1, freq="ns")}).to_parquet()
    assert answers(plan(content, name="a.parquet")) == ["--type=p=long"]
    assert plan(content, "--type=p=long", name="a.parquet")["preview"] == [["0"]]


def categories():
    return pa.DictionaryArray.from_arrays([0], ["Acme", SECRET])


def by_pandas(frame):
    return frame.to_parquet(index=False, compression=None)


def with_attributes():
    frame = pd.DataFrame({"id": [1], "customer": ["Acme"]})
    frame.attrs["left out"] = SECRET
    return by_pandas(frame)


def by_polars():
    frame = pl.DataFrame({"id": [1], "customer": pl.Series(["Acme"], dtype=pl.Enum(["Acme", SECRET]))})
    frame.write_parquet(out := io.BytesIO(), compression="uncompressed")
    return out.getvalue()


def by_duckdb():
    with tempfile.NamedTemporaryFile(suffix=".parquet") as out, duckdb.connect() as engine:
        rows = engine.sql(f"SELECT 1::BIGINT AS id, 'Acme'::ENUM('Acme', '{SECRET}') AS customer")
        rows.write_parquet(out.name, compression="uncompressed")
        return Path(out.name).read_bytes()


SURPLUS = {
    "pandas": lambda: by_pandas(pd.DataFrame({"id": [1], "customer": pd.Categorical(["Acme"], ["Acme", SECRET])})),
    "list": lambda: as_parquet({"id": [1], "customer": pa.ListArray.from_arrays([0, 1], categories())}, compression="none"),
    "struct": lambda: as_parquet({"id": [1], "customer": pa.StructArray.from_arrays([categories()], ["name"])}, compression="none"),
    "no schema": lambda: as_parquet({"id": [1], "customer": categories()}, compression="none", store_schema=False),
    "attributes": with_attributes,
    "polars": by_polars,
    "duckdb": by_duckdb,
}


@pytest.mark.parametrize("writer", [pytest.param(name, marks=[pytest.mark.ci] * (name == "pandas")) for name in SURPLUS])
def test_values_of_no_row_are_dropped(table, s3, tmp_path, writer):
    content = SURPLUS[writer]()
    assert SECRET.encode() in content or writer == "polars"
    table.imports(path := saved(tmp_path, "a.parquet", content))
    assert table.rows() == pq.read_table(path).to_pylist()
    (stored,) = stored_files(table, s3)
    assert SECRET.encode() not in stored and not pq.read_metadata(io.BytesIO(stored)).metadata
    leaf = pq.read_metadata(io.BytesIO(stored)).schema.column(1).path
    customers = pq.ParquetFile(io.BytesIO(stored), read_dictionary=[leaf]).read()["customer"]
    assert SECRET not in str(customers)


@pytest.mark.ci
def test_a_clean_file_keeps_its_pages(table, s3, tmp_path):
    content = by_pandas(pd.DataFrame({"id": [1, 2], "customer": pd.Categorical(["Acme", SECRET])}))
    assert "Rewriting" not in table.imports(saved(tmp_path, "a.parquet", content)).stderr
    pages = len(content) - 8 - pq.read_metadata(io.BytesIO(content)).serialized_size
    assert [stored[:pages] for stored in stored_files(table, s3)] == [content[:pages]]
