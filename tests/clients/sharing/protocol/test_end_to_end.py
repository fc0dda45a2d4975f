"""A Hive-partitioned Parquet folder becomes a table, evolves, is shared, and is read while it is compacted.

DuckDB writes the folder and is the oracle: it reads the source files, never the table. The Spark tests need PySpark and
run with `make spark-end-to-end`.
"""

import io
import json
import os
import re
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import unquote

import delta_sharing
import duckdb
import pyarrow.parquet as pq
import pytest
import requests
from conftest import ACCESS_KEY, ENDPOINT, SECRET_KEY
from deltalake import DeltaTable, Field
from harness.spark_packages import connector
from harness.store import wait_for
from pyiceberg.catalog import load_catalog
from pyiceberg.io.pyarrow import compute_statistics_plan, data_file_statistics_from_parquet_metadata, parquet_path_to_id_mapping
from pyiceberg.manifest import DataFile, DataFileContent, FileFormat
from pyiceberg.typedef import Record
from pyiceberg.types import StringType

ROWS = """
SELECT i AS id, sqrt(i) * 7.3 AS amount, (i * 1.25)::DECIMAL(10, 2) AS price, 'note ' || i AS note,
       TIMESTAMPTZ '2024-01-01 00:00:00.123456+00' + to_hours(i) AS sold,
       2023 + i % 2 AS year, ['eu', 'new york', 'são paulo'][i % 3 + 1] AS region
FROM range({start}, {start} + 300) AS t(i)
"""
COLUMNS = "id, total, price, note, channel, sold, year, region"


def leaf(op, column, kind, value):
    children = [{"op": "column", "name": column, "valueType": kind}, {"op": "literal", "value": value, "valueType": kind}]
    return {"op": op, "children": children}


# SQL that DuckDB and Spark both understand, and the same condition as a hint.
FILTERS = {
    "true": None,
    "region = 'new york'": leaf("equal", "region", "string", "new york"),
    "year = 2024 AND id >= 600": {
        "op": "and",
        "children": [leaf("equal", "year", "long", "2024"), leaf("greaterThanOrEqual", "id", "long", "600")],
    },
    "NOT region = 'são paulo'": {"op": "not", "children": [leaf("equal", "region", "string", "são paulo")]},
    "total > 200.5": leaf("greaterThan", "total", "double", "200.5"),
    "channel IS NULL": {"op": "isNull", "children": [{"op": "column", "name": "channel", "valueType": "string"}]},
    # The lowest value of a file. Spark sends it in milliseconds.
    "sold <= CAST('2024-01-01 00:00:00.123456+00:00' AS TIMESTAMP)": leaf(
        "lessThanOrEqual", "sold", "timestamp", "2024-01-01T00:00:00.123Z"
    ),
}


def connect():
    db = duckdb.connect(config={"autoinstall_known_extensions": "false"})
    db.execute("SET TimeZone = 'UTC'")
    return db


def write_folder(folder, with_partition_columns):
    """Six partitions of three files each."""
    with connect() as db:
        for start in (0, 300, 600):
            db.execute(f"""COPY ({ROWS.format(start=start)}) TO '{folder}' (FORMAT parquet, PARTITION_BY (year, region),
                           WRITE_PARTITION_COLUMNS {with_partition_columns}, FILENAME_PATTERN 'part-{start}', OVERWRITE_OR_IGNORE)""")
    return sorted(folder.rglob("*.parquet"))


def source_query(folder):
    return f"read_parquet('{folder}/*/*/*.parquet', hive_partitioning = true)"


def rows_of(relation, condition, frame=None):
    """Comparable rows of a DuckDB relation, which may name `frame`."""
    with connect() as db:
        if frame is not None:
            db.register("frame", frame)
        comparable = "id, total, price::DECIMAL(10, 2), note::VARCHAR, channel::VARCHAR, epoch_us(sold), year::BIGINT, region"
        return db.execute(f"SELECT {comparable} FROM {relation} WHERE {condition} ORDER BY id").fetchall()


def migrate(table, paths):
    """Adds files as the `add_files` procedure of Spark does: the partition values come from the folder names."""
    schema = table.schema()
    with table.transaction() as transaction:
        transaction.set_properties({"schema.name-mapping.default": schema.name_mapping.model_dump_json()})
        with transaction.update_snapshot().fast_append() as append:
            for uri, local in paths.items():
                statistics = data_file_statistics_from_parquet_metadata(
                    pq.read_metadata(local), compute_statistics_plan(schema, {}), parquet_path_to_id_mapping(schema)
                )
                year, region = (unquote(part.partition("=")[2]) for part in local.parts[-3:-1])
                file = DataFile.from_args(
                    content=DataFileContent.DATA,
                    file_path=uri,
                    file_format=FileFormat.PARQUET,
                    partition=Record(int(year), region),
                    file_size_in_bytes=local.stat().st_size,
                    **statistics.to_serialized_dict(),
                )
                file.spec_id = table.spec().spec_id
                append.append_data_file(file)


@dataclass
class SharedTable:
    profile: object
    folder: Path
    format: str
    compact: object
    # What the column `note` holds now, in terms of the source files.
    note: str = "note"

    @property
    def url(self):
        return self.profile.table("sales")

    @property
    def rename(self):
        """The select list that gives the table's columns the names that the filters use."""
        return "* RENAME (amount AS total)" if self.format == "delta" else "*"

    def expected(self, condition):
        select = f"id, price, sold, year, region, NULL::VARCHAR AS channel, amount AS total, {self.note} AS note"
        rows = rows_of(f"(SELECT {select} FROM {source_query(self.folder)})", condition)
        assert rows, condition
        return rows

    def query(self, **body):
        url = self.profile.url(f"shares/{self.profile.share}/schemas/s/tables/sales/query")
        headers = self.profile.headers(**{"delta-sharing-capabilities": "responseformat=delta;readerfeatures=columnmapping"})
        response = requests.post(url, headers=headers, json=body, timeout=60)
        assert response.ok, response.text
        return [json.loads(line) for line in response.text.splitlines()]

    def file_ids(self):
        return {line["file"]["id"] for line in self.query() if "file" in line}


@pytest.fixture(scope="module")
def catalog(warehouse):
    catalog = load_catalog("lake", type="rest", uri=f"{ENDPOINT}/_iceberg", warehouse=warehouse, credential=f"{ACCESS_KEY}:{SECRET_KEY}")
    catalog.create_namespace("n")
    return catalog


@pytest.fixture(params=["import", "import_delta", "add_files", "migrate"])
def sales(request, catalog, warehouse, bucket, cli, s3, shared, storage_options, tmp_path):
    route, folder, name = request.param, tmp_path / "sales", bucket.replace("-", "_")
    # PyIceberg's add_files takes partition values from the files, so only there the files have those columns.
    files = write_folder(folder, with_partition_columns=route == "add_files")
    if route == "import_delta":
        cli("table", "import", str(folder), f"it/{bucket}/sales", "--format", "delta")
        DeltaTable(f"s3://{bucket}/sales", storage_options=storage_options).alter.add_columns([Field("channel", "string")])
        profile = shared(f"sales:delta:{bucket}:sales")
        return SharedTable(profile, folder, "delta", lambda: cli("table", "optimize", f"it/{bucket}/sales"))

    target = f"it/{warehouse}/n/{name}"
    if route == "import":
        cli("table", "import", str(folder), target)
    else:
        with connect() as db:
            schema = db.execute(f"FROM {source_query(folder)} LIMIT 0").to_arrow_table().schema
        table = catalog.create_table(f"n.{name}", schema)
        with table.update_spec() as spec:
            spec.add_identity("year").add_identity("region")
        landing = f"landing/{name}"
        paths = {f"s3://{warehouse}/{landing}/{file.relative_to(folder)}": file for file in files}
        for file in files:
            s3.upload_file(str(file), warehouse, f"{landing}/{file.relative_to(folder)}")
        cli("table", "location", "add", target, f"s3://{warehouse}/{landing}")
        table = catalog.load_table(f"n.{name}")
        table.add_files(list(paths)) if route == "add_files" else migrate(table, paths)

    table = catalog.load_table(f"n.{name}")
    with table.update_schema() as schema:
        schema.rename_column("amount", "total").delete_column("note").add_column("channel", StringType())
    with table.update_schema() as schema:
        schema.add_column("note", StringType())
    profile = shared(f"sales:uniform:{warehouse}:n:{name}")
    # A column that is dropped and added again is empty. But in files without field ids, Iceberg's name mapping gives it the old values.
    note = "NULL::VARCHAR" if route == "import" else "note"
    assert table.scan(selected_fields=("note",)).to_arrow()["note"].null_count == (900 if route == "import" else 0)
    return SharedTable(profile, folder, "iceberg", lambda: cli("table", "maintenance", "run", target, "--type", "compaction"), note)


@contextmanager
def compacting(sales):
    """Compacts the table again and again until the block ends; the files must then be others."""
    before, stop = sales.file_ids(), threading.Event()

    def loop():
        sales.compact()
        while not stop.wait(0.5):
            sales.compact()

    with ThreadPoolExecutor(1) as pool:
        running = pool.submit(loop)
        try:
            yield
        finally:
            stop.set()
        running.result()
    assert not before & sales.file_ids()


def check_pandas(sales):
    for condition, hint in FILTERS.items():
        text = json.dumps(hint).replace('"total"', '"amount"' if sales.format == "delta" else '"total"')
        frame = delta_sharing.load_as_pandas(sales.url, jsonPredicateHints=text if hint else None)
        assert rows_of(f"(SELECT {sales.rename} FROM frame)", condition, frame) == sales.expected(condition), condition


def test_pandas_reads_before_during_and_after_compaction(sales):
    check_pandas(sales)
    with compacting(sales):
        check_pandas(sales)
    check_pandas(sales)


@pytest.mark.ci
def test_refreshed_urls_name_the_files_from_before_compaction(sales):
    def files(lines):
        return {line["file"]["id"]: line["file"]["deltaSingleAction"]["add"]["path"] for line in lines if "file" in line}

    first = sales.query(includeRefreshToken=True)
    sales.compact()
    assert not files(first).keys() & sales.file_ids()
    refreshed = files(sales.query(includeRefreshToken=True, refreshToken=first[-1]["endStreamAction"]["refreshToken"]))
    assert refreshed.keys() == files(first).keys()
    counts = [pq.read_table(io.BytesIO(requests.get(url, timeout=60).content)).num_rows for url in refreshed.values()]
    assert sum(counts) == len(sales.expected("true"))


# One for all modules: the connector does not work in a second session of a process.
@pytest.fixture(scope="session")
def spark(tmp_path_factory):
    sql = pytest.importorskip("pyspark.sql", reason="needs PySpark: make spark-end-to-end")
    jars = os.environ.get("LAKEPORT_SPARK_JARS")
    settings = {
        "spark.ui.enabled": "false",
        "spark.ui.showConsoleProgress": "false",
        "spark.driver.host": "127.0.0.1",
        "spark.sql.shuffle.partitions": "2",
        "spark.databricks.delta.snapshotPartitions": "2",
        "spark.sql.session.timeZone": "UTC",
        # Some hints have casts that fail.
        "spark.sql.ansi.enabled": "false",
        "spark.sql.warehouse.dir": str(tmp_path_factory.mktemp("spark")),
        "spark.sql.extensions": "io.delta.sql.DeltaSparkSessionExtension",
        "spark.sql.catalog.spark_catalog": "org.apache.spark.sql.delta.catalog.DeltaCatalog",
        "spark.sql.parquet.fieldId.read.enabled": "true",
        # Several tasks for a table, so that a read can pause between its files.
        "spark.sql.files.maxPartitionBytes": "16m",
        # URLs are valid for an hour. This has them refreshed after five seconds instead of 45 minutes.
        "spark.delta.sharing.driver.refreshThresholdMs": str(3_600_000 - 5_000),
        "spark.delta.sharing.driver.refreshCheckIntervalMs": "1000",
    } | ({"spark.jars": jars} if jars else {"spark.jars.packages": connector()})
    session = sql.SparkSession.builder.master("local[2]").config(map=settings).getOrCreate()
    session.sparkContext.setLogLevel("FATAL")
    yield session
    session.stop()


def spark_frame(spark, sales, condition):
    frame = spark.read.format("deltaSharing").load(sales.url).withColumnRenamed("amount", "total").where(condition)
    return frame.selectExpr(*COLUMNS.replace("sold", "unix_micros(sold)").split(", "))


def test_spark_reads_before_during_and_after_compaction(spark, sales):
    # The connector caches a query's files under its filters and the version that `load` saw. If a commit comes right after
    # `load`, a repeated query mixes the files of two versions. So the filters of each round differ.
    def check(number):
        for condition in FILTERS:
            frame = spark_frame(spark, sales, f"({condition}) AND id > -{number}")
            assert sorted(map(tuple, frame.collect())) == sales.expected(condition), condition

    check(1)
    with compacting(sales):
        check(2)
    check(3)


def test_spark_read_outlasts_compaction_and_url_refresh(spark, sales):
    frame = spark_frame(spark, sales, "true")
    assert frame.rdd.getNumPartitions() > 2
    rows = frame.toLocalIterator()
    found = [next(rows)]
    sales.compact()
    before = queries_served()
    # The shares of earlier tests are removed, so successful queries are refreshes of this table: `rdd` and the iterator hold one each.
    wait_for(lambda: queries_served() >= before + 4, "the connector has refreshed its URLs")
    found.extend(rows)
    assert sorted(map(tuple, found)) == sales.expected("true")


def queries_served():
    metrics = requests.get(f"{ENDPOINT}/_lakeport/metrics", timeout=60).text
    lines = re.findall(r"^lakeport_sharing_requests_total\{(.*)\} (\d+)$", metrics, re.MULTILINE)
    return sum(int(count) for labels, count in lines if 'route="query"' in labels and 'code="200"' in labels)
