"""Old and current readers read each kind of file that the store writes. `make readers` installs them, and runs this.

The oracle is the list of rows that the files were made from, filtered in Python.
"""

import functools
import json
import math
import os
import socket
import subprocess
from pathlib import Path

import pytest
from deltalake import DeltaTable
from deltalake.transaction import AddAction
from harness.store import Store
from harness.written_files import KINDS, ROWS, Lake, optimize_delta
from read import as_text

HERE = Path(__file__).parent
SETS = sorted(path.stem.removeprefix("requirements-") for path in HERE.glob("requirements-*.txt"))
FILE_READERS = "pyarrow", "polars", "duckdb"
CONNECTORS = "connector-parquet", "connector-delta"
FILTERS = {"price": lambda price: price is not None and price <= 0, "loss": lambda loss: loss > -0.1, "ratio": math.isnan}


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    # DuckDB fetches extensions, and S3 clients ask metadata services.
    assert [name for _, name in socket.if_nameindex()] == ["lo"], "needs a network namespace of its own: run `make readers`"
    started = Store(tmp_path_factory.mktemp("readers"), n_drives=1).start()
    yield started
    started.close()


def run(readers, reader, jobs, folder):
    file = folder / f"{readers}-{reader}.json"
    file.write_text(json.dumps(jobs))
    python = Path(os.environ["LAKEPORT_READERS"]) / readers / "bin/python"
    done = subprocess.run([python, HERE / "read.py", reader, file], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout.splitlines()[-1])


def download(lake, written, folder):
    """Stores the file, and a Delta table that has it. Returns the job for `read.py`."""
    [file], table = written.files, folder / "table"
    table.mkdir(parents=True)
    (table / "file.parquet").write_bytes(file)
    if written.folder:
        for key in lake.keys(written.folder):
            path = table / key.removeprefix(written.folder)
            path.parent.mkdir(exist_ok=True)
            path.write_bytes(lake.get(key))
    else:
        created = DeltaTable.create(table, written.rows.schema)
        add = AddAction("file.parquet", len(file), {}, 0, True, json.dumps({"numRecords": len(written.rows)}))
        created.create_write_transaction([add], "append", created.schema())
    share = f"{written.share.profile}#{lake.name}.s.t"
    return {"file": str(table / "file.parquet"), "table": str(table), "share": share, "is_checkpoint": written.listed is not None}


def filters_of(written, reader):
    if reader in CONNECTORS or (written.listed is not None and reader in FILE_READERS):
        return []
    return [column for column in FILTERS if column in written.rows.column_names]


@pytest.fixture(scope="module")
def samples(store):
    found = {}
    for kind, make in KINDS.items():
        lake = Lake(store)
        written = make(lake)
        found[kind] = written, download(lake, written, store.home / kind)
    return found


@pytest.fixture(scope="module")
def results(store, samples):
    """One process reads all kinds."""

    @functools.cache
    def of(readers, reader):
        jobs = {kind: job | {"filters": filters_of(written, reader)} for kind, (written, job) in samples.items()}
        return run(readers, reader, jobs, store.home)

    return of


def expected(written, reader):
    rows = written.rows.to_pylist()
    if written.listed is not None and reader in FILE_READERS:
        rows = [{"path": path} for path in written.listed]
    if reader in CONNECTORS:
        # pandas has NaN for a null float.
        rows = [{name: math.nan if value is None else value for name, value in row.items()} for row in rows]
    selections = [rows, *([row for row in rows if FILTERS[column](row[column])] for column in filters_of(written, reader))]
    return [[{name: as_text(value) for name, value in row.items()} for row in rows] for rows in selections]


def unordered(selections):
    return [sorted(sorted(row.items()) for row in rows) for rows in selections]


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("reader", [*FILE_READERS, "deltalake", *CONNECTORS])
@pytest.mark.parametrize("readers", SETS)
def test_a_reader_gets_the_rows(samples, results, readers, reader, kind):
    found = results(readers, reader)[kind]
    if isinstance(found, str):
        pytest.fail(found, pytrace=False)
    assert unordered(found) == unordered(expected(samples[kind][0], reader))


@pytest.mark.parametrize("readers", SETS)
def test_deltalake_updates_its_table_after_optimize(store, readers):
    lake = Lake(store)
    optimize_delta(lake)
    job = {"table": lake.location, "options": store.storage_options() | {"conditional_put": "etag"}, "filters": []}
    assert run(readers, "update", {"job": job}, store.home) == {"job": [[]]}
    rows = lake.delta().to_pyarrow_table().sort_by("id").to_pylist()
    assert repr(rows) == repr([row | {"name": "changed"} if row["id"] == 5 else row for row in ROWS.to_pylist()])
