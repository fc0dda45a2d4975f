"""`lakeport table import` on files of several blocks and batches, whose columns are read by different threads."""

import io
import json
import os
import random
import subprocess

import pyarrow.parquet as pq
import pytest
from conftest import BINARY
from deltalake import DeltaTable

N_ROWS = 24_000
NOTES = ["plain", 'a "quoted" word', "two\nlines", "two\r\nlines, with a comma", "größe 東京 🙂"]
ONE_CORE = ["taskset", "--cpu-list", str(min(os.sched_getaffinity(0)))]


@pytest.fixture(scope="module")
def rows():
    """About 4 MB as text. The last row changes the types of two columns."""
    rng = random.Random(1)
    made = [{"id": n, "amount": rng.randrange(10**6), "code": str(n), "note": rng.choice(NOTES) + "x" * 100} for n in range(N_ROWS)]
    made[-1] |= {"amount": 0.5, "code": "none of them"}
    return made


def as_csv(rows):
    lines = ['{id},{amount},{code},"{}"\r\n'.format(row["note"].replace('"', '""'), **row) for row in rows]
    return "id,amount,code,note\r\n" + "".join(lines)


def as_json_lines(rows):
    """Every third record has its keys in another order."""
    records = (dict(reversed(row.items())) if row["id"] % 3 == 2 else row for row in rows)
    return "".join(json.dumps(record, ensure_ascii=False) + "\n" for record in records)


def as_json_array(rows):
    return json.dumps(rows, indent=1)


def failure(path, *options):
    command = [BINARY, "table", "import", path.name, "--dry-run", "--json", *options]
    done = subprocess.run(command, cwd=path.parent, capture_output=True, text=True, timeout=120)
    assert done.returncode == 1, done
    return json.loads(done.stdout.splitlines()[-1])["error"]["message"]


@pytest.mark.parametrize(("name", "render", "encoding"), [
    ("a.csv", as_csv, "utf-8-sig"),
    ("a.csv", as_csv, "utf-16"),
    ("a.json", as_json_lines, "utf-8"),
    ("a.json", as_json_array, "utf-16"),
])
def test_rows_and_files_do_not_depend_on_the_cores(cli, s3, bucket, storage_options, tmp_path, rows, name, render, encoding):
    path = tmp_path / name
    path.write_bytes(render(rows).encode(encoding))
    bodies = []
    for table, prefix in (("all", []), ("one", ONE_CORE)):
        command = [*prefix, BINARY, "table", "import", path, f"it/{bucket}/{table}", "--format", "delta"]
        subprocess.run(command, check=True, capture_output=True, timeout=240)
        [uri] = DeltaTable(f"s3://{bucket}/{table}", storage_options=storage_options).file_uris()
        bodies.append(s3.get_object(Bucket=bucket, Key=uri.removeprefix(f"s3://{bucket}/"))["Body"].read())
    assert bodies[0] == bodies[1]
    assert pq.read_table(io.BytesIO(bodies[0])).to_pylist() == rows


@pytest.mark.ci
def test_the_first_misfit_in_the_file_is_reported_whatever_its_column(tmp_path):
    lines = [f"{n},{n},{'x' * 100}\n" for n in range(N_ROWS)]
    lines[20_000] = "1,second,x\n"
    lines[20_001] = "first,1,x\n"
    path = tmp_path / "a.csv"
    path.write_text("a,b,c\n" + "".join(lines))
    assert "line 20002, column 'b': 'second' does not fit" in failure(path, "--type", "a=long", "--type", "b=long")


@pytest.mark.parametrize(("last", "expected"), [
    (b"1,2\r\n", "line {} has 2 fields instead of 4"),
    (b'1,2,3,"open\r\n', "line {}, column 'note': a quote is opened and never closed"),
    (b"1,2,3,\xff\r\n", "line {} is not valid UTF-8"),
])
def test_a_late_csv_error_counts_the_lines_in_quotes(tmp_path, rows, last, expected):
    text = as_csv(rows)
    path = tmp_path / "a.csv"
    path.write_bytes(text.encode() + last)
    assert expected.format(text.count("\n") + 1) in failure(path)


@pytest.mark.parametrize(("last", "expected"), [
    ('{"id": 1,}\n', "invalid JSON"),
    ('{"id": 1, "ID": 2}\n', "duplicate key 'ID'"),
    # Each error after the first is found by another thread.
    ('{"note": "\\ud800", "code": "\\ud801"}\n{"id": 1, "ID": 2}\n', 'invalid JSON value "\\ud800"'),
])
def test_the_first_late_json_error_is_reported(tmp_path, rows, last, expected):
    path = tmp_path / "a.json"
    path.write_bytes((as_json_lines(rows) + last).encode())
    assert f"line {N_ROWS + 1}: {expected}" in failure(path)
