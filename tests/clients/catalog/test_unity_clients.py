"""Unity's clients run what `table config` prints, for users who have grants and no S3 policy."""

import pytest
from harness.unity import DUCKDB, isolated_lake


@pytest.fixture(scope="module")
def lake(tmp_path_factory):
    with isolated_lake(tmp_path_factory.mktemp("unity")) as lake:
        yield lake


@pytest.mark.ci
def test_an_analyst_finds_and_reads_her_tables_with_polars(lake):
    found, delta, iceberg, hidden, write = lake.run(lake.analyst.config("--polars") + lake.analyst.config("--pyiceberg") + """
schemas = [(c.name, n.name) for c in unity.list_catalogs() for n in unity.list_namespaces(c.name)]
result([".".join([*schema, table.name]) for schema in schemas for table in unity.list_tables(*schema)],
       unity.scan_table("lake", "sales", "orders").sort("id").collect().rows(),
       pl.scan_iceberg(catalog.load_table("sales.customers")).sort("id").collect().rows(),
       refusal(lambda: unity.scan_table("lake", "sales", "orders_secret")),
       refusal(lambda: unity._get_table_credentials(unity.get_table_info("lake", "sales", "orders").table_id, write=True)))""")
    assert found == ["lake.sales.orders"] and delta == iceberg == [[1, "eu"], [2, "us"]]
    assert "not allowed" in hidden and "not allowed to write" in write


def test_polars_creates_appends_and_drops(lake):
    declared, written, ids = lake.run(lake.engineer.config("--polars") + """
name, rows = ("lake", "scratch", "polars"), pl.DataFrame({"id": [1], "tags": [["a"]], "point": [{"x": 1.5}]})
unity.create_table(*name, schema=rows.schema, table_type="EXTERNAL", data_source_format="DELTA", storage_root="s3://lake/polars")
declared = unity.get_table_info(*name).get_polars_schema() == rows.schema
unity.write_table(rows, *name)
more = rows.with_columns(id=pl.lit(2, pl.Int64), note=pl.lit("x"))
unity.write_table(more, *name, delta_mode="append", delta_write_options={"schema_mode": "merge"})
written = unity.get_table_info(*name).get_polars_schema() == more.schema
ids = sorted(unity.scan_table(*name).collect()["id"])
unity.delete_table(*name)
result(declared, written, ids)""")
    assert declared and written and ids == lake.ids("s3://lake/polars") == [1, 2]
    assert lake.engineer.ok("GET", "/tables/lake.scratch.polars/exists") == {"table_exists": False}


def test_deltalake_reads_and_appends(lake):
    imports = "import pyarrow as pa\n"
    ids, write, hidden = lake.run(lake.analyst.config("--deltalake") + imports + """
rows = DeltaTable("uc://lake.sales.orders", storage_options=storage_options).to_pyarrow_dataset().to_table()
result(sorted(rows["id"].to_pylist()),
       refusal(lambda: write_deltalake("uc://lake.sales.orders", rows, mode="append", storage_options=storage_options)),
       refusal(lambda: DeltaTable("uc://lake.sales.orders_secret", storage_options=storage_options)))""")
    assert ids == lake.ids("s3://data/gold/orders") == [1, 2]
    assert "403" in write and "not allowed" in hidden
    lake.engineer.ok("POST", "/tables", {"catalog_name": "lake", "schema_name": "scratch", "name": "deltalake", "table_type": "EXTERNAL",
                                         "data_source_format": "DELTA", "storage_location": "s3://lake/deltalake"})
    lake.run(lake.engineer.config("--deltalake") + imports + """
for number in 1, 2:
    write_deltalake("uc://lake.scratch.deltalake", pa.table({"id": [number]}), mode="append", storage_options=storage_options)
table = DeltaTable("uc://lake.scratch.deltalake", storage_options=storage_options)
table.optimize.compact()
table.create_checkpoint()
assert len(table.vacuum(retention_hours=0, enforce_retention_duration=False, dry_run=False)) == 2
result()""")
    assert lake.ids("s3://lake/deltalake") == [1, 2]


def test_daft_lists_reads_creates_and_appends(lake):
    found, ids, write = lake.run(lake.analyst.config("--daft") + """
result([table for schema in unity.list_schemas("lake") for table in unity.list_tables(schema)],
       sorted(daft.read_deltalake(load_table("lake.sales.orders")).to_pydict()["id"]),
       refusal(lambda: unity.load_table("lake.sales.orders")))""")
    assert (found, ids) == (["lake.sales.orders"], [1, 2]) and "operation=" in write
    lake.run(lake.engineer.config("--daft") + """
daft.from_pydict({"id": [1]}).write_deltalake(load_table("lake.scratch.daft", "READ_WRITE", new_table_storage_path="s3://lake/daft"))
daft.from_pydict({"id": [2]}).write_deltalake(load_table("lake.scratch.daft", "READ_WRITE"))
result()""")
    assert lake.ids("s3://lake/daft") == [1, 2]


def test_an_analyst_finds_and_reads_her_tables_with_duckdb(lake):
    found, delta, iceberg, hidden = lake.run(DUCKDB + lake.analyst.duckdb("--unity") + lake.analyst.duckdb() + """
result(sql("SELECT DISTINCT database, schema, name FROM (SHOW ALL TABLES) WHERE database LIKE 'lake%' ORDER BY ALL"),
       sql("FROM lake_delta.sales.orders ORDER BY id"), sql("FROM lake.sales.customers ORDER BY id"),
       [refusal(lambda: sql(f"FROM {name}")) for name in ("lake_delta.sales.orders_secret", "lake.hr.salaries",
                                                          "delta_scan('s3://data/gold/orders_secret')")])""")
    assert found == [["lake", "sales", "customers"], ["lake", "sales", "orders"], ["lake_delta", "sales", "orders"]]
    assert delta == iceberg == [[1, "eu"], [2, "us"]] and len(hidden) == 3


def test_duckdb_appends_beside_a_table_whose_types_it_cannot_parse(lake):
    lake.store.cli("table", "namespace", "create", "it/lake/duck")
    user = lake.user("duck", {"duck": "write"})
    assert lake.run(DUCKDB + user.duckdb("--unity") + 'result(*sql("SHOW ALL TABLES"))') == []
    lake.as_root("""
import datetime, decimal, pyarrow as pa
from deltalake import write_deltalake
plain = pa.table({"id": [1], "price": [decimal.Decimal("1.5")], "s": [{"a b": 1}]})
write_deltalake("s3://data/duck/plain", plain, storage_options=OPTIONS)
write_deltalake("s3://data/duck/local", pa.table({"id": [7], "at": [datetime.datetime(2020, 1, 1)]}), storage_options=OPTIONS)
result()""")
    for name in "plain", "local":
        lake.register(f"duck/{name}", f"s3://data/duck/{name}")
    script = user.duckdb("--unity")
    nested, local = lake.run(DUCKDB + script + script.replace(", READ_ONLY", "") + """
nested = sql("SELECT s FROM lake_delta.duck.plain")
sql("INSERT INTO lake_delta.duck.plain VALUES (2, 2.5, {'a b': 2})")
result(nested, sql("SELECT id FROM delta_scan('s3://data/duck/local')"))""")
    assert (nested, local) == ([[{"a b": 1}]], [[7]])
    assert lake.ids("s3://data/duck/plain") == [1, 2]
