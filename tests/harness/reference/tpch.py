"""Runs on `ops`. `files` writes the page's two small files; a scale factor loads TPC-H into the namespace `tpch`."""

import shutil
import sys
from pathlib import Path

import duckdb
import duckdb_extension_tpch
import pyarrow.parquet as pq

# One step gives a file of about 440 MB of `lineitem`, and one of about 120 MB of `orders`. The other tables get one file each.
SCALE_PER_STEP = 2
SPLIT = ("lineitem", "orders")


def generate(db: duckdb.DuckDBPyConnection, scale: int) -> None:
    def write(table: str, step: int) -> None:
        Path(f"tpch/{table}").mkdir(parents=True, exist_ok=True)
        db.execute(f"COPY {table} TO 'tpch/{table}/{step}.parquet'")

    steps = max(1, scale // SCALE_PER_STEP)
    for step in range(steps):
        db.execute(f"ATTACH ':memory:' AS step; USE step; CALL dbgen(sf={scale}, children={steps}, step={step})")
        for (table,) in db.execute("SHOW TABLES").fetchall():
            if table in SPLIT:
                write(table, step)
            else:
                db.execute(f"INSERT INTO memory.{table} FROM {table}" if step else f"CREATE TABLE memory.{table} AS FROM {table}")
        db.execute("USE memory; DETACH step")
    for (table,) in db.execute("SHOW TABLES").fetchall():
        write(table, 0)


def upload() -> None:
    # The page has written this module.
    catalog = __import__("lake").catalog
    catalog.create_namespace("tpch")
    for folder in Path("tpch").iterdir():
        table = catalog.create_table(f"tpch.{folder.name}", pq.read_schema(folder / "0.parquet"))
        files = {f"{table.location()}/data/{file.name}": file for file in folder.iterdir()}
        for location, file in files.items():
            with file.open("rb") as source, table.io.new_output(location).create(overwrite=True) as target:
                shutil.copyfileobj(source, target, 8 << 20)
        table.add_files(list(files))


def main(what: str) -> None:
    with duckdb.connect(config={"allow_unsigned_extensions": "true"}) as db:
        (extension,) = Path(duckdb_extension_tpch.__file__).parent.rglob("*.duckdb_extension")
        db.execute(f"LOAD '{extension}'")
        if what == "files":
            db.execute("CALL dbgen(sf=0.05); COPY orders TO 'orders.parquet'; COPY customer TO 'customer.parquet'")
            return
        generate(db, int(what))
    upload()


if __name__ == "__main__":
    main(sys.argv[1])
