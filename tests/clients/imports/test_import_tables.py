"""`lakeport table import` end to end: folders, files from pandas and `--append`, read back by recipients and engines.

DuckDB's reading of the source files is the oracle.
"""

import datetime
import http.client
import http.server
import json
import subprocess
import threading
import uuid
from concurrent.futures import ThreadPoolExecutor

import delta_sharing
import duckdb
import pandas as pd
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from conftest import ACCESS_KEY, BINARY, ENDPOINT, SECRET_KEY
from deltalake import DeltaTable, Field, write_deltalake
from pyiceberg.types import LongType, StringType


class Table:
    """A table that does not exist yet, in either format."""

    def __init__(self, cli, form, target, spec, load, shared):
        self.cli, self.form, self.target, self.spec, self.load, self.shared = cli, form, target, spec, load, shared

    def attempt(self, *words):
        return self.cli.run("table", "import", *map(str, words), self.target, "--format", self.form)

    def imports(self, *words):
        done = self.attempt(*words)
        assert done.returncode == 0, done.stderr
        return done

    def refuses(self, exit_code, *words):
        done = self.attempt(*words)
        assert done.returncode == exit_code, done
        return done.stderr

    def rows(self):
        """By the format's own Python library."""
        table = self.load()
        return by_id((table.scan().to_arrow() if self.form == "iceberg" else table.to_pyarrow_table()).to_pylist())

    def check(self, expected, delta_formats=(False, True)):
        """An engine, and a recipient in both response formats, read these rows."""
        assert self.rows() == by_id(expected)
        address = self.shared(self.spec).table("t")
        for use_delta_format in delta_formats:
            frame = delta_sharing.load_as_pandas(address, use_delta_format=use_delta_format)
            assert by_id(pa.Table.from_pandas(frame).to_pylist()) == by_id(expected), use_delta_format


def by_id(rows):
    return sorted(rows, key=lambda row: row["id"])


def oracle(query):
    return duckdb.sql(query).to_arrow_table().to_pylist()


def written(path, text):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)
    return path


def parquet(path, **columns):
    path.parent.mkdir(parents=True, exist_ok=True)
    pq.write_table(pa.table(columns), path)
    return path


@pytest.fixture(scope="module")
def catalog(cli, warehouse):
    cli("table", "namespace", "create", f"it/{warehouse}/n")
    script = {}
    exec(cli("table", "config", f"it/{warehouse}", "--pyiceberg"), script)
    return script["catalog"]


@pytest.fixture
def iceberg(cli, warehouse, catalog, shared):
    name = f"t{uuid.uuid4().hex[:8]}"
    table = Table(cli, "iceberg", f"it/{warehouse}/n/{name}", f"t:uniform:{warehouse}:n:{name}", None, shared)
    table.name, table.load = f"n.{name}", lambda: catalog.load_table(f"n.{name}")
    return table


@pytest.fixture
def delta(cli, bucket, storage_options, shared):
    table = Table(cli, "delta", f"it/{bucket}/t", f"t:delta:{bucket}:t", None, shared)
    table.uri, table.load = f"s3://{bucket}/t", lambda: DeltaTable(f"s3://{bucket}/t", storage_options=storage_options)
    return table


@pytest.fixture(params=["iceberg", "delta"])
def table(request):
    return request.getfixturevalue(request.param)


@pytest.fixture
def sales(tmp_path):
    """A folder as Spark leaves it."""
    regions = ["eu/west", "a b=c%", None, "NA"]
    rows = pa.table({
        "id": range(8), "amount": [n / 4 for n in range(8)], "year": [2023, 2024] * 4, "month": ["01", "12"] * 4,
        "day": [datetime.date(2024, 3, 5)] * 8, "region": regions * 2,
    })
    folder = tmp_path / "sales"
    pq.write_to_dataset(rows, folder, partition_cols=["year", "month", "day", "region"])
    written(folder / "_SUCCESS", "")
    written(folder / ".part-0.parquet.crc", "crc")
    parquet(folder / "_temporary" / "0" / "part-9.parquet", id=[99], amount=[9.9])
    return folder


@pytest.mark.ci
def test_hive_folder(table, sales):
    done = table.imports(sales)
    assert "'01' has a leading zero" in done.stderr and "year    long" in done.stderr, done.stderr
    expected = oracle(f"FROM '{sales}/year=*/**/*.parquet'")
    assert {row["region"] for row in expected} == {"eu/west", "a b=c%", None, "NA"}
    table.check(expected)


def test_patterns_find_the_same_rows_as_the_folder(cli, sales):
    def plan(*words):
        (found,) = cli.json("table", "import", *map(str, words), "--dry-run")
        return found["schema"], found["preview"]

    expected = plan(sales)
    assert plan(f"{sales}/**/*.parquet") == expected
    assert plan(*sorted(sales.iterdir())) == expected
    assert plan(*sorted(sales.glob("year=*/*/*/*/*.parquet"))) == expected
    assert [column["name"] for column in plan(sales, "--no-partition-columns")[0]] == ["id", "amount"]
    assert {"name": "month", "type": "int"} in plan(sales, "--type", "month=int")[0]


def test_folders_that_are_not_plain_data(cli, tmp_path):
    write_deltalake(tmp_path / "delta", pa.table({"id": [1]}))
    parquet(tmp_path / "mixed" / "a.parquet", id=[1])
    written(tmp_path / "mixed" / "manifest.json", '{"id": 2}')
    (tmp_path / "empty").mkdir()
    for folder, reason in (("delta", "deleted rows"), ("mixed", "different formats"), ("empty", "no data")):
        done = cli.run("table", "import", str(tmp_path / folder), "--dry-run")
        assert done.returncode == 1 and reason in done.stderr, done


def test_pandas_indexes(table, tmp_path):
    pd.DataFrame({"id": [1, 2], "v": [5, 6]}).groupby("id").sum().to_parquet(tmp_path / "grouped.parquet")
    pd.DataFrame({"v": [7, 8]}, index=pd.RangeIndex(10, 15, 3, name="id")).to_parquet(tmp_path / "range.parquet")
    assert pq.read_schema(tmp_path / "range.parquet").names == ["v"]
    table.imports(tmp_path / "grouped.parquet", tmp_path / "range.parquet")
    table.check([{"id": 1, "v": 5}, {"id": 2, "v": 6}, {"id": 10, "v": 7}, {"id": 13, "v": 8}])


def test_wrong_total_in_the_footer(table, tmp_path):
    path = parquet(tmp_path / "a.parquet", id=[1, 2, 3])
    # In Thrift's compact encoding: num_rows, then a list of one row group.
    path.write_bytes(path.read_bytes().replace(b"\x16\x06\x19\x1c", b"\x16\x00\x19\x1c", 1))
    assert pq.read_metadata(path).num_rows == 0
    assert "3 rows" in table.imports(path).stdout
    table.check([{"id": 1}, {"id": 2}, {"id": 3}])


def test_files_whose_schema_grew(table, tmp_path):
    parquet(tmp_path / "d" / "1.parquet", id=pa.array([1], pa.int32()), x=[2], note=[None], who=[{"a": 1}])
    parquet(tmp_path / "d" / "2.parquet", who=[{"a": 2, "b": "z"}], ID=[2**40], x=[2.5], note=["n"], extra=[True])
    assert "filled with nulls: 'extra'" in table.imports(tmp_path / "d").stderr
    table.check(oracle(f"FROM read_parquet('{tmp_path}/d/*', union_by_name = true)"))


def test_conversions_that_would_change_a_value(cli, tmp_path):
    files = [str(parquet(tmp_path / "a.parquet", n=[2**53 + 1])), str(parquet(tmp_path / "b.parquet", n=[0.5]))]
    done = cli.run("table", "import", *files, "--dry-run")
    assert done.returncode == 1 and "'9007199254740993' would change" in done.stderr, done
    (found,) = cli.json("table", "import", *files, "--dry-run", "--type", "n=string")
    assert found["preview"] == [["9007199254740993"], ["0.5"]]


def test_csv_from_pandas_with_a_space_in_a_name(table, tmp_path):
    pd.DataFrame({"id": [1, 2], "Order Date": ["2024-03-05", None], "Price (EUR)": [1.5, None]}).to_csv(tmp_path / "a.csv")
    table.imports(tmp_path / "a.csv")
    table.check(oracle(f"FROM '{tmp_path}/a.csv'"))


def test_json_lines(table, tmp_path):
    records = [
        {"id": 1, "day": "2024-03-05", "who": {"name": "Zoë", "tags": ["a", None]}, "items": [{"n": 1}, {"n": 2.5}]},
        {"items": [], "id": 2, "who": None, "late": True},
    ]
    path = written(tmp_path / "a.jsonl", "".join(json.dumps(record) + "\n" for record in records))
    table.imports(path)
    table.check(oracle(f"FROM '{path}'"))


def test_many_batches_from_standard_input(table):
    text = "id;price\n" + "".join(f"{n};{n},25\n" for n in range(20_000))
    command = [BINARY, "table", "import", "-", table.target, "--format", table.form]
    subprocess.run(command, input=text.encode(), check=True, capture_output=True)
    assert table.rows() == [{"id": n, "price": n + 0.25} for n in range(20_000)]


def test_append(table, tmp_path):
    first = written(tmp_path / "y=1" / "a.csv", "id,zip,price\n1,01234,1.5\n")
    assert "leave out --append" in table.refuses(5, first, "--append")
    table.imports(first)
    assert "--append" in table.refuses(6, first)
    # The table's types apply: 99999 stays text, and 2 becomes a double.
    second = written(tmp_path / "y=2" / "b.csv", "PRICE,id,zip\n2,2,99999\n")
    assert "Nothing was written" in table.imports(second, "--append", "--dry-run").stdout
    table.imports(second, parquet(tmp_path / "c.parquet", id=pa.array([3], pa.int8())), "--append")
    for path, reason in (
        (written(tmp_path / "d.csv", "id,other\n4,x\n"), "no column 'other'"),
        (written(tmp_path / "e.csv", "id\n4\n4.5\n"), "line 3, column 'id'"),
        (parquet(tmp_path / "f.parquet", id=[4], zip=[5]), "--type zip=string"),
    ):
        assert reason in table.refuses(1, path, "--append")
    table.imports(tmp_path / "f.parquet", "--append", "--type", "zip=string")
    table.check([
        {"id": 1, "zip": "01234", "price": 1.5, "y": 1}, {"id": 2, "zip": "99999", "price": 2.0, "y": 2},
        {"id": 3, "zip": None, "price": None, "y": None}, {"id": 4, "zip": "5", "price": None, "y": None},
    ])


def test_concurrent_appends(table, tmp_path):
    files = [written(tmp_path / f"{n}.csv", f"id\n{n}\n") for n in range(7)]
    table.imports(files[0])
    with ThreadPoolExecutor(6) as pool:
        list(pool.map(lambda path: table.imports(path, "--append"), files[1:]))
    assert table.rows() == [{"id": n} for n in range(7)]


@pytest.fixture
def relay(cli):
    """The alias `relayed` reaches the server through this. `before_commit` runs ahead of the first commit; if it returns True,
    the response to that commit is dropped."""

    class Handler(http.server.BaseHTTPRequestHandler):
        def forward(self):
            body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
            is_commit = b"add-snapshot" in body or b"commitInfo" in body
            is_dropped = is_commit and vars(server).pop("before_commit", bool)()
            upstream = http.client.HTTPConnection(ENDPOINT.removeprefix("http://"))
            upstream.request(self.command, self.path, body, dict(self.headers))
            response = upstream.getresponse()
            content = response.read()
            if not is_dropped:
                self.send_response_only(response.status)
                for name, value in response.getheaders():
                    if name.lower() != "transfer-encoding":
                        self.send_header(name, value)
                self.end_headers()
                self.wfile.write(content)

        do_GET = do_HEAD = do_POST = do_PUT = forward

    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=[0.05], daemon=True).start()
        cli("alias", "set", "relayed", f"http://127.0.0.1:{server.server_port}", ACCESS_KEY, SECRET_KEY)
        yield server
        server.shutdown()


def test_append_when_the_commit_is_disturbed(table, relay, cli, tmp_path):
    def append(n):
        path, target = written(tmp_path / f"{n}.csv", f"id\n{n}\n"), table.target.replace("it/", "relayed/", 1)
        done = cli.run("table", "import", str(path), target, "--format", table.form, "--append")
        assert not hasattr(relay, "before_commit")
        return done

    def other_writer_first():
        table.imports(written(tmp_path / "other.csv", "id\n3\n"), "--append")

    def add_column():
        if table.form == "iceberg":
            table.load().update_schema().add_column("x", LongType()).commit()
        else:
            table.load().alter.add_columns(Field("x", "long"))

    table.imports(written(tmp_path / "a.csv", "id\n0\n"))
    for n, disturbance, exit_code in ((1, lambda: True, 0), (2, other_writer_first, 0), (4, add_column, 6)):
        relay.before_commit = disturbance
        done = append(n)
        assert done.returncode == exit_code, done
    assert "nothing was appended" in done.stderr
    assert [row["id"] for row in table.rows()] == [0, 1, 2, 3]


def test_append_to_partitioned_tables(table, catalog, storage_options, tmp_path):
    rows = pa.table({"id": [1], "region": ["eu"]})
    if table.form == "iceberg":
        catalog.create_table(table.name, rows.schema).update_spec().add_identity("region").commit()
        table.load().append(rows)
    else:
        write_deltalake(table.uri, rows, partition_by=["region"], storage_options=storage_options)
    written(tmp_path / "in/region=us/a.csv", "id\n2\n")
    written(tmp_path / "in/region=us/b.csv", "id\n3\n")
    written(tmp_path / "in/region=eu/a.csv", "id\n4\n")
    table.imports(tmp_path / "in", "--append")
    table.check([{"id": n, "region": region} for n, region in enumerate(["eu", "us", "us", "eu"], 1)])
    # One new file for each partition.
    assert len(list(table.load().scan().plan_files()) if table.form == "iceberg" else table.load().file_uris()) == 3


def test_append_after_schema_evolution(iceberg, tmp_path):
    iceberg.imports(parquet(tmp_path / "a.parquet", id=pa.array([1, 9], pa.int32()), a=["old a", "x"], b=["old b", "x"]))
    table = iceberg.load()
    table.delete("id = 9")
    with table.update_schema() as schema:
        schema.delete_column("a").rename_column("b", "c").update_column("id", LongType())
    with table.update_schema() as schema:
        schema.add_column("a", StringType())
    iceberg.imports(parquet(tmp_path / "b.parquet", a=["new a"], c=["new c"], id=[2]), "--append")
    # A renamed column needs column mapping, which only the delta response format has.
    iceberg.check([{"id": 1, "c": "old b", "a": None}, {"id": 2, "c": "new c", "a": "new a"}], delta_formats=[True])
    assert iceberg.load().current_snapshot().summary["total-records"] == "2"
    assert len(list(iceberg.load().scan(row_filter="c = 'new c'").plan_files())) == 1


def test_append_keeps_required_fields_required(table, catalog, storage_options, tmp_path):
    schema = pa.schema([
        pa.field("id", pa.int64(), nullable=False), ("tags", pa.list_(pa.field("element", pa.string(), nullable=False))),
        ("counts", pa.map_(pa.string(), pa.int32())),
    ])
    if table.form == "iceberg":
        catalog.create_table(table.name, schema)
    else:
        DeltaTable.create(table.uri, schema, storage_options=storage_options)
    for record, reason in (('{"id": null}', "required"), ('{"tags": []}', "required"), ('{"id": 1, "tags": [null]}', "'tags'")):
        assert reason in table.refuses(1, written(tmp_path / "bad.jsonl", record), "--append")
    table.imports(written(tmp_path / "a.jsonl", '{"id": 1, "tags": ["a"], "counts": {"k": 2}}'), "--append")
    assert table.rows() == [{"id": 1, "tags": ["a"], "counts": [("k", 2)]}]


def test_append_gives_row_ids_in_format_version_3(iceberg, cli, tmp_path):
    schema = {"type": "struct", "fields": [{"id": 1, "name": "id", "type": "long", "required": False}]}
    cli("table", "create", iceberg.target, "--schema", json.dumps(schema), "--attr", "format-version=3")
    for text in ("id\n1\n2\n", "id\n3\n"):
        iceberg.imports(written(tmp_path / "a.csv", text), "--append")
    assert iceberg.rows() == [{"id": 1}, {"id": 2}, {"id": 3}]
    assert cli.json("table", "show", iceberg.target)[0]["metadata"]["next-row-id"] == 3


def test_append_refuses_tables_whose_rules_it_cannot_keep(delta, storage_options, tmp_path):
    write_deltalake(delta.uri, pa.table({"id": [1]}), storage_options=storage_options)
    delta.load().alter.add_constraint({"positive": "id > 0"})
    assert "check constraints" in delta.refuses(7, written(tmp_path / "a.csv", "id\n-1\n"), "--append")
    assert delta.rows() == [{"id": 1}]
