"""Maintenance decodes files in workers: a bad file blocks no others, and large valid files fit a worker's default limit."""

import io
import json
import random
from contextlib import closing

import make_iceberg as by_hand
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from deltalake import DeltaTable
from deltalake.transaction import AddAction
from harness.rule_owner import counted
from harness.store import Store, wait_for
from harness.written_files import Lake
from pyiceberg.transforms import IdentityTransform

SCHEMA = pa.schema({"id": pa.int64(), "text": pa.string()})


@pytest.fixture(scope="module")
def small(tmp_path_factory):
    """A node whose workers have the lowest limit."""
    with closing(Store(tmp_path_factory.mktemp("small"), n_drives=1, args=["--worker-memory", "128MiB"])) as store:
        yield store.start()


@pytest.fixture(scope="module")
def usual(tmp_path_factory):
    with closing(Store(tmp_path_factory.mktemp("usual"), n_drives=1, args=["--memory", "1GiB"])) as store:
        yield store.start()


def deaths(store):
    """An allocation that fails outright counts as a crash."""
    return sum(counted(store, f'lakeport_worker_failures_total{{cause="{cause}"}}') for cause in ("memory", "crash"))


def parquet(rows, **options):
    out = io.BytesIO()
    pq.write_table(rows, out, compression="zstd", store_schema=False, **options)
    return out.getvalue()


def good(id):
    return parquet(pa.table({"id": [id], "text": ["short"]}, schema=SCHEMA))


def damaged():
    """Its footer is intact, and its first page header is not."""
    file = good(-1)
    return file[:4] + bytes(16) + file[20:]


@pytest.fixture(scope="module")
def huge():
    """A valid file of a few kilobytes, whose only text exceeds the memory of a small worker."""
    return parquet(pa.table({"id": [-1], "text": ["x" * (150 << 20)]}, schema=SCHEMA), use_dictionary=False, write_statistics=False)


def around(bad, position):
    """Three good files and the bad one, by name in the order in which compaction reads them."""
    files = [good(id) for id in range(3)]
    files.insert(position, bad)
    return {f"{at}-{'bad' if at == position else 'good'}.parquet": file for at, file in enumerate(files)}


class Delta:
    def __init__(self, store, files, schema=SCHEMA):
        self.lake, self.store = Lake(store), store
        DeltaTable.create(self.lake.location, schema, storage_options=store.storage_options())
        self.add(files)
        self.lake.share(f"delta:{self.lake.name}:d")
        self.interval_hours = 0

    def add(self, files):
        table = self.lake.delta()
        for name, file in files.items():
            self.lake.s3.put_object(Bucket=self.lake.name, Key=f"d/{name}", Body=file)
        n_rows = {name: pq.read_metadata(io.BytesIO(file)).num_rows for name, file in files.items()}
        added = [AddAction(name, len(file), {}, 0, True, json.dumps({"numRecords": n_rows[name]})) for name, file in files.items()]
        table.create_write_transaction(added, "append", table.schema())

    def maintain(self):
        """Returns the warning and the error of a scheduled run, which starts when the table has a new interval and no record."""
        share = f"it/{self.lake.name}"
        self.lake.s3.delete_object(Bucket=self.lake.name, Key="d/.lakeport-maintenance.json")
        self.interval_hours += 1
        self.store.cli("share", "update", share, "--maintenance", f"{self.interval_hours}h")

        def status():
            return self.store.cli_json("share", "maintenance", share, check=False)[0]

        wait_for(lambda: status().get("endedAt"), "the run ends", 240)
        run = status()
        message = run.get("message") or ""
        return ("", message) if run["state"] == "failed" else (message, "")

    def files(self):
        return self.lake.delta().file_uris()


class Iceberg:
    def __init__(self, store, files, schema=SCHEMA):
        self.lake, self.store = Lake(store), store
        self.table = self.lake.catalog.create_table("n.i", schema)
        self.add(files)

    def add(self, files):
        for name, file in files.items():
            uri = f"{self.table.location()}/data/{name}"
            self.lake.s3.put_object(Bucket=self.lake.name, Key=uri.removeprefix(f"s3://{self.lake.name}/"), Body=file)
            self.table.refresh().add_files([uri])

    def maintain(self):
        job = [self.lake.iceberg_path, "--type", "icebergCompaction"]
        self.store.cli("table", "maintenance", "run", *job, check=False, timeout=280)
        [status] = self.store.cli_json("table", "maintenance", "status", *job, check=False)
        return status.get("warningMessage") or "", status.get("failureMessage") or ""

    def files(self):
        files = self.table.refresh().inspect.data_files()
        return files["file_path"].to_pylist()


def rows_of(table, uri):
    return pq.read_table(io.BytesIO(table.lake.get(uri)))


def ids_beside_the_bad_file(table):
    """The table must have the bad file and one other."""
    [_], [merged] = ([uri for uri in table.files() if ("-bad." in uri) == is_bad] for is_bad in (True, False))
    return sorted(rows_of(table, merged)["id"].to_pylist())


FORMATS = pytest.mark.parametrize("form", [Delta, Iceberg])


@FORMATS
@pytest.mark.parametrize("position", [pytest.param(0, marks=pytest.mark.ci), 1, 3])
def test_a_file_that_ends_a_worker_is_named_and_not_decoded_again(small, huge, form, position):
    table = form(small, around(huge, position))
    n_deaths = deaths(small)
    for ids in [0, 1, 2], [0, 1, 2, 3]:
        if len(ids) > 3:
            table.add({"4-good.parquet": good(3)})
        warning, error = table.maintain()
        assert f"{position}-bad.parquet" in warning and "--worker-memory" in warning and not error
        assert ids_beside_the_bad_file(table) == ids
        assert deaths(small) == n_deaths + 1


@FORMATS
def test_a_damaged_file_fails_the_run_after_the_others_are_compacted(small, form):
    table = form(small, around(damaged(), 2))
    _, error = table.maintain()
    assert "2-bad.parquet" in error
    assert ids_beside_the_bad_file(table) == [0, 1, 2]


def test_optimize_names_a_damaged_file_and_compacts_the_others(small):
    table = Delta(small, around(damaged(), 1))
    done = small.cli("table", "optimize", table.lake.delta_path, check=False)
    assert done.returncode == 1 and "1-bad.parquet" in done.stderr and "3 other files were compacted" in done.stderr
    assert ids_beside_the_bad_file(table) == [0, 1, 2]


def test_a_file_that_ends_a_worker_keeps_its_equality_deletes(small, huge):
    table = Iceberg(small, around(huge, 1) | {"4-good.parquet": parquet(pa.table({"id": [9], "text": ["gone"]}, schema=SCHEMA))})
    by_hand.commit_deletes(table.table.refresh(), [by_hand.equality(table.table, "texts", {2: ("text", pa.string())}, [{"text": "gone"}])])
    n_deaths = deaths(small)
    warning, error = table.maintain()
    assert "1-bad.parquet" in warning and "1 equality delete files" in warning and not error
    assert ids_beside_the_bad_file(table) == [0, 1, 2]
    assert deaths(small) == n_deaths + 1


def wide(first):
    numbers = pa.array(range(first, first + 300))
    return pa.table({"id": numbers} | {f"c{n}": numbers for n in range(4_999)})


def long_rows(first):
    texts = [random.Random(id).randbytes(500).hex() * 1_000 for id in range(first, first + 300)]
    return pa.table({"id": range(first, first + 300), "text": texts}, schema=SCHEMA)


def dictionary_of_long_texts(first):
    texts = pa.array([random.Random(n).randbytes(40_000).hex() for n in range(4)])
    text = pa.DictionaryArray.from_arrays(pa.array([n % 4 for n in range(8_192)], pa.int32()), texts)
    return pa.table({"id": range(first, first + 8_192), "text": text})


@pytest.mark.parametrize(("form", "is_sorted"), [(Delta, False), (Iceberg, False), (Iceberg, True)])
@pytest.mark.parametrize("shape", [wide, long_rows, dictionary_of_long_texts])
def test_large_valid_files_are_compacted(usual, form, is_sorted, shape):
    parts = [shape(first) for first in (10_000, 0)]
    schema = parts[0].schema if shape is wide else SCHEMA
    options = {"write_batch_size": 8, "use_dictionary": shape is dictionary_of_long_texts, "write_statistics": False}
    table = form(usual, {f"{at}.parquet": parquet(rows, **options) for at, rows in enumerate(parts)}, schema)
    if is_sorted:
        with table.table.refresh().update_sort_order() as order:
            order.asc("id", IdentityTransform())
    assert table.maintain() == ("", "")
    [merged] = table.files()
    ids = pq.read_table(io.BytesIO(table.lake.get(merged)), columns=["id"])["id"].to_pylist()
    assert (ids if is_sorted else sorted(ids)) == parts[1]["id"].to_pylist() + parts[0]["id"].to_pylist()
    assert deaths(usual) == 0
