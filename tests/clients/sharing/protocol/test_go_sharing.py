"""The Go connector lists a share and reads its tables. `make go-sharing` builds the program in ../go and runs this."""

import json
import os
import subprocess
from pathlib import Path

import pyarrow as pa
import pytest
from deltalake import write_deltalake

pytestmark = pytest.mark.release_only("needs the Go connector")

PROGRAM = Path(os.environ.get("LAKEPORT_CLIENTS", Path.home() / ".cache/lakeport-clients"), "bin/go-sharing")


def rows_of(table):
    rows = [row for columns in table["files"] for row in pa.table(columns).to_pylist()]
    return sorted(rows, key=lambda row: row["id"])


@pytest.mark.skipif(not PROGRAM.exists(), reason="needs the Go connector: make go-sharing")
def test_reads_delta_and_iceberg_tables(cli, bucket, warehouse, shared, storage_options, tmp_path):
    orders = [{"id": n, "item": f"item {n} ä", "region": ["eu", "new york"][n % 2]} for n in range(10)]
    for part in orders[:5], orders[5:]:
        # Not partitioned: the connector decodes all files into one map, so each gets the last file's partition values.
        write_deltalake(f"s3://{bucket}/orders", pa.Table.from_pylist(part), mode="append", storage_options=storage_options)
    (tmp_path / "people.csv").write_text("id,name\n1,Ann\n2,Bo\n")
    cli("table", "namespace", "create", f"it/{warehouse}/n")
    cli("table", "import", str(tmp_path / "people.csv"), f"it/{warehouse}/n/people")
    profile = shared(f"orders:delta:{bucket}:orders", f"people:uniform:{warehouse}:n:people")

    done = subprocess.run([PROGRAM, profile.path], capture_output=True, text=True, timeout=120)
    assert done.returncode == 0, done.stderr
    tables = {table["name"]: table for table in map(json.loads, done.stdout.splitlines())}
    assert rows_of(tables["orders"]) == orders
    assert tables["orders"]["version"] == 1
    assert rows_of(tables["people"]) == [{"id": 1, "name": "Ann"}, {"id": 2, "name": "Bo"}]
    assert [field["name"] for field in json.loads(tables["people"]["schema"])["fields"]] == ["id", "name"]
