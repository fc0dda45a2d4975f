"""`lakeport table import` of CSV and JSON, beside DuckDB's conversion of the same file to Parquet."""

import io
import math
import uuid
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import duckdb
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq
from model.server import checked
from runner.context import Context, Fault
from targets.figures import Figure

from breadth.meter import Probe, Request, compared, each, scaled
from breadth.site import NAMESPACE, WAREHOUSE, Site, expect

N_ROWS, RATIO_MAX = 500_000, 1.5
N_RUNS = 3
COLUMNS = """range AS id, (hash(id, 't') % 20)::BIGINT AS tenant, (100000000000 + hash(id, 'p') % 900000000000)::VARCHAR AS phone,
             (100 + hash(id, 'a') % 999900) / 100 AS amount, to_timestamp(1700000000 + id) AS "at" """


def connect() -> duckdb.DuckDBPyConnection:
    return duckdb.connect(config={"autoinstall_known_extensions": False})


def comparable(rows: pa.Table) -> pa.Table:
    """The amounts become cents, since an import may store them as decimals. In CSV, a phone number looks like an integer."""
    cents = pc.round(pc.multiply(rows["amount"].cast(pa.float64()), 100)).cast(pa.int64())
    integers = {name: rows[name].cast(pa.int64()) for name in ("id", "tenant", "phone")}
    return pa.table(integers | {"cents": cents, "at": rows["at"].cast(pa.timestamp("us", "UTC"))}).sort_by("id")


def import_of(site: Site, file: Path, rows: pa.Table) -> Request:
    name = f"t{uuid.uuid4().hex[:8]}"

    def check(_: object) -> None:
        loaded = checked(site.catalog("GET", f"/{WAREHOUSE}/namespaces/{NAMESPACE}/tables/{name}")).json()
        keys = site.sizes(WAREHOUSE, loaded["metadata"]["location"].removeprefix(f"s3://{WAREHOUSE}/") + "/")
        found = pa.concat_tables(pq.read_table(io.BytesIO(site.get(f"/{WAREHOUSE}/{key}"))) for key in keys if key.endswith(".parquet"))
        if not comparable(found).equals(rows):
            raise Fault(f"the table has other rows than {file.name}")

    return Request(lambda: site.cli("table", "import", str(file), f"it/{WAREHOUSE}/{NAMESPACE}/{name}"), check, is_local=True)


def conversion_of(connection: duckdb.DuckDBPyConnection, file: Path, n_rows: int) -> Request:
    sql = f"COPY (FROM '{file}') TO '{file}.parquet' (FORMAT parquet, COMPRESSION zstd)"
    return Request(lambda: connection.execute(sql).fetchall(), lambda found: expect(found, [(n_rows,)], "DuckDB's rows"), is_local=True)


def measure(context: Context, site: Site) -> Iterator[Figure]:
    n_rows = scaled(context, N_ROWS)
    with connect() as connection:
        connection.execute(f"SET TimeZone = 'UTC'; CREATE TABLE source AS SELECT {COLUMNS} FROM range({n_rows})")
        rows = comparable(connection.execute("FROM source").to_arrow_table())
        for kind in "csv", "json":
            file = site.home / f"source.{kind}"
            connection.execute(f"COPY source TO '{file}' (FORMAT {kind})")
            sides = {"Lakeport": each(site, partial(import_of, site, file, rows), N_RUNS, math.inf),
                     "DuckDB": each(site, partial(conversion_of, connection, file, n_rows), N_RUNS, math.inf)}
            yield from compared(site, f"{n_rows:,} rows", [Probe(kind.upper(), sides, RATIO_MAX)])
