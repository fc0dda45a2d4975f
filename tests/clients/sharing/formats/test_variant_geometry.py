"""Variant and geospatial columns, which DuckDB writes and reads: shared as they are, in copies, as text, and compacted."""

import json
import uuid
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import requests
from conftest import ACCESS_KEY, ENDPOINT, SECRET_KEY
from harness import duck
from harness.rule_readers import Reader
from harness.share_views import FORMATS, Log, Shared, field, sharing, urls_in

SPARK_3 = "responseformat=parquet,delta;readerfeatures=deletionVectors,columnMapping,variantType-preview"
SPARK_4_0 = f"{SPARK_3},variantType,variantShredding-preview"
SPARK = f"{SPARK_4_0},variantShredding,geospatial"
VALUES = ["{'a': 1, 'b': ['x', NULL], 'o': {'n': 1.25}}", "{'a': 'another type'}", "range(300)", "'é\"'"]
TEXTS = [{"a": 1, "b": ["x", None], "o": {"n": 1.25}}, {"a": "another type"}, list(range(300)), 'é"']
RESTRICTIONS = [("--row-filter", "id >= 0"), ("--mask", "secret=null"), ("--exclude-columns", "secret")]
FILTER = "--row-filter", "id > 0"


@pytest.fixture
def share(cli: Any, tmp_path: Path) -> Iterator[Any]:
    with sharing(cli, tmp_path) as share:
        yield share


@pytest.fixture
def db(warehouse: str) -> Iterator[Any]:
    with duck.open_lake(ENDPOINT, warehouse, ACCESS_KEY, SECRET_KEY) as connection:
        connection.execute(f"CREATE SECRET (TYPE s3, ENDPOINT '{ENDPOINT.removeprefix('http://')}', USE_SSL false, URL_STYLE path)")
        connection.execute("CREATE SCHEMA IF NOT EXISTS lake.newer")
        yield connection


@dataclass
class Table:
    source: str
    #: What DuckDB selects from, to read it without a share.
    relation: str
    compact: tuple[str, ...]
    #: These expressions fail on a column that has lost its type.
    columns: str = "id, typeof(v), v::JSON, v.a::VARCHAR"

    def read(self, db: Any, relation: str = "") -> list[Any]:
        rows = db.execute(f"SELECT {self.columns} FROM {relation or self.relation} ORDER BY id").fetchall()
        return [(*row[:2], json.loads(row[2]), *row[3:]) for row in rows]


@pytest.fixture
def iceberg(db: Any, warehouse: str) -> Table:
    name = f"t{uuid.uuid4().hex[:8]}"
    db.execute(f"CREATE TABLE lake.newer.{name} (id BIGINT, secret VARCHAR, v VARIANT, g GEOMETRY) WITH ('format-version' = '3')")
    for n, value in enumerate(VALUES):
        db.execute(f"INSERT INTO lake.newer.{name} SELECT {n}, 'hidden', ({value})::VARIANT, 'POINT ({n} 2)'::GEOMETRY")
    compact = "table", "maintenance", "run", f"it/{warehouse}/newer/{name}", "--rewrite-all"
    return Table(f"iceberg:{warehouse}:newer:{name}", f"lake.newer.{name}", compact, f"{Table.columns}, st_astext(g)")


@pytest.fixture
def delta(db: Any, s3: Any, bucket: str, tmp_path: Path) -> Table:
    log = Log(s3, bucket, ["variantType", "variantShredding"])
    log.commit(log.metadata([field("id", "long"), field("secret", "string"), field("v", "variant")]))
    for n, value in enumerate(VALUES):
        path = tmp_path / f"source-{n}.parquet"
        db.execute(f"COPY (SELECT {n}::BIGINT AS id, 'hidden' AS secret, ({value})::VARIANT AS v) TO '{path}'")
        s3.put_object(Bucket=bucket, Key=f"{log.prefix}/{path.name}", Body=path.read_bytes())
        add = {"path": path.name, "partitionValues": {}, "size": path.stat().st_size, "dataChange": True, "modificationTime": 1}
        log.commit({"add": add})
    return Table(log.source, f"'{tmp_path}/source-*.parquet'", ("table", "optimize", f"it/{bucket}/{log.prefix}"))


@pytest.fixture(params=["iceberg", "delta"])
def table(request: pytest.FixtureRequest) -> Any:
    return request.getfixturevalue(request.param)


class Listing:
    """A response in the delta format, with its files downloaded."""

    def __init__(self, response: requests.Response, folder: Path) -> None:
        assert response.ok, response.text
        lines = [json.loads(line) for line in response.text.splitlines()]
        self.features = set(lines[0]["protocol"]["deltaProtocol"].get("readerFeatures", []))
        self.types = {one["name"]: one["type"] for one in json.loads(lines[1]["metaData"]["deltaMetadata"]["schemaString"])["fields"]}
        self.urls = [url for line in lines for url in urls_in(line)]
        self.paths = [str(folder / f"{uuid.uuid4()}.parquet") for _ in self.urls]
        for url, path in zip(self.urls, self.paths, strict=True):
            download = requests.get(url, timeout=60)
            assert download.ok, download.text
            Path(path).write_bytes(download.content)
        self.relation = f"read_parquet({self.paths})"


def attach(db: Any, shared: Shared) -> str:
    """Returns the name of the table at the Iceberg endpoint."""
    alias = f"c{uuid.uuid4().hex[:8]}"
    db.execute(f"ATTACH '{shared.name}' AS {alias} (TYPE iceberg, ENDPOINT '{ENDPOINT}/_iceberg-sharing', "
               f"TOKEN '{shared.profile['bearerToken']}')")
    return f"{alias}.s.t"


def read_as_recipient(table: Table, shared: Shared, warehouse: str) -> list[Any]:
    """Reads in another DuckDB: 1.5.5 hangs when it reads, through a share, the stored files of a table that it has written."""
    with duck.open_lake(ENDPOINT, warehouse, ACCESS_KEY, SECRET_KEY) as other:
        return table.read(other, attach(other, shared))


def doctor(shared: Shared) -> str:
    return str(shared.cli.run("share", "doctor", shared.url.split("#")[0]).stdout)


def test_clients_that_know_the_types_get_the_files_of_the_table(db: Any, table: Table, share: Any, warehouse: str, tmp_path: Path) -> None:
    shared = share(table.source)
    listing = Listing(shared.request("/query", {}, SPARK), tmp_path)
    assert listing.features >= {"variantType", "variantShredding"} and listing.types["v"] == "variant"
    assert not any("/rewritten/" in url for url in listing.urls)
    assert table.read(db, listing.relation) == table.read(db)
    assert read_as_recipient(table, shared, warehouse) == table.read(db)


def test_without_options_a_client_gets_the_types_that_it_lists(iceberg: Table, share: Any, tmp_path: Path) -> None:
    shared = share(iceberg.source)
    for capabilities, types in [*((one, ["string", "binary"]) for one in (FORMATS[1], SPARK_3)), (SPARK_4_0, ["variant", "binary"])]:
        listing = Listing(shared.request("/query", {}, capabilities.replace("parquet,", "")), tmp_path)
        assert [listing.types["v"], listing.types["g"]] == types
    assert [json.loads(row["v"]) for row in shared.rows()] == TEXTS
    report = doctor(shared)
    assert "readable by Spark, Python" in report and "PyIceberg" in report
    for column in "v", "g":
        refused = shared.cli.run("table", "share", "update", f"it/{shared.name}", "--table", "s/t", "--mask", f"{column}=hash")
        assert "use null" in refused.stderr
    assert list(share(f"{iceberg.source}:readable").rows()[0]) == ["id", "secret"]


def test_iceberg_clients_learn_that_variants_may_be_shredded(db: Any, warehouse: str, delta: Table, share: Any, tmp_path: Path) -> None:
    """Spark chooses its reader by this property."""
    db.execute("CREATE TABLE lake.newer.shredded (v VARIANT) WITH ('format-version' = '3', 'write.parquet.shred-variants' = 'true')")
    for source in delta.source, f"iceberg:{warehouse}:newer:shredded":
        shared = share(source)
        url = Reader(ENDPOINT, shared.name, shared.profile["bearerToken"], tmp_path).catalog().url("namespaces/s/tables/t")
        properties = requests.get(url, headers=shared.headers, timeout=60).json()["metadata"]["properties"]
        assert properties["write.parquet.shred-variants"] == "true"


def test_shredding_has_the_name_that_the_client_knows(delta: Table, share: Any, tmp_path: Path) -> None:
    listing = Listing(share(delta.source).request("/metadata", None, SPARK_4_0), tmp_path)
    assert listing.features == {"variantType", "variantShredding-preview"}


@pytest.mark.parametrize("options", RESTRICTIONS, ids=lambda options: options[0])
def test_copies_keep_the_types(db: Any, table: Table, share: Any, tmp_path: Path, options: tuple[str, str]) -> None:
    shared = share(table.source, *options)
    listing = Listing(shared.request("/query", {}, SPARK), tmp_path)
    assert listing.types["v"] == "variant" and listing.features - {"geospatial"} == {"variantType"}
    assert table.read(db, listing.relation) == table.read(db)
    assert table.read(db, attach(db, shared)) == table.read(db)
    assert [json.loads(row["v"]) for row in sorted(shared.rows(), key=lambda row: row["id"])] == TEXTS


@pytest.mark.ci
def test_each_client_gets_the_forms_that_it_reads(db: Any, iceberg: Table, share: Any, tmp_path: Path) -> None:
    shared = share(iceberg.source, "--columns", "id,v,g")
    for capabilities, types in (SPARK, ["variant", "geometry(OGC:CRS84)"]), (SPARK_4_0, ["variant", "binary"]):
        listing = Listing(shared.request("/query", {}, capabilities), tmp_path)
        assert list(listing.types.values()) == ["long", *types]
        assert ("geospatial" in listing.features) == ("Geometry" in str(pq.ParquetFile(listing.paths[0]).schema)) == (capabilities == SPARK)
    assert "variant" not in shared.request("/metadata", None, SPARK_3).text
    shared.update("--rewrite", "on")
    assert list(Listing(shared.request("/metadata", None, SPARK), tmp_path).types.values()) == ["long", "variant", "binary"]
    rows = Reader(ENDPOINT, shared.name, shared.profile["bearerToken"], tmp_path).rows("t")
    assert [json.loads(row["v"]) for row in rows] == TEXTS
    assert [(row["g"],) for row in rows] == db.execute(f"SELECT st_aswkb(g) FROM {iceberg.relation} ORDER BY id").fetchall()
    report = doctor(shared)
    assert "readable by Spark, Python" in report and "not readable" not in report and "PyIceberg" not in report


def test_masked_columns_keep_their_types(db: Any, iceberg: Table, share: Any) -> None:
    shared = share(iceberg.source, "--mask", "v=null", "--mask", "g=null", "--row-filter", "g IS NOT NULL AND v IS NOT NULL")
    assert db.execute(f"SELECT typeof(v), v, st_astext(g) FROM {attach(db, shared)}").fetchall() == [("VARIANT", None, None)] * len(VALUES)
    assert {(row["v"], row["g"]) for row in shared.rows()} == {(None, None)}


def test_a_stream_gets_typed_copies_and_placeholders(db: Any, table: Table, share: Any, tmp_path: Path) -> None:
    shared = share(table.source, *FILTER, "--history", "on")
    shared.headers["User-Agent"] = "Delta-Sharing-SparkStructuredStreaming/1.3"
    listing = Listing(shared.request("/query", {"startingVersion": 0}, SPARK), tmp_path)
    assert any("placeholder" in url for url in listing.urls)
    assert table.read(db, listing.relation) == table.read(db)[1:]


def test_compaction_keeps_the_types(cli: Any, db: Any, table: Table, share: Any, warehouse: str, tmp_path: Path) -> None:
    expected = table.read(db)
    cli(*table.compact)
    shared = share(table.source)
    listing = Listing(shared.request("/query", {}, SPARK), tmp_path)
    assert len(listing.paths) == 1
    assert table.read(db, listing.relation) == expected
    assert read_as_recipient(table, shared, warehouse) == expected


def test_nested_variants_and_a_column_that_is_added_later(db: Any, s3: Any, bucket: str, share: Any, tmp_path: Path) -> None:
    log, seven = Log(s3, bucket, ["variantType", "variantShredding"]), {"metadata": b"\x01\x00\x00", "typed_value": 7}
    log.commit(log.metadata([field("id", "long")]))
    columns = [
        field("id", "long"), field("s", {"type": "struct", "fields": [field("secret", "long"), field("v", "variant")]}),
        field("l", {"type": "array", "elementType": "variant", "containsNull": True}),
        field("m", {"type": "map", "keyType": "string", "valueType": "variant", "valueContainsNull": True}),
    ]
    maps = pa.array([[("k", seven)], None], pa.map_(pa.string(), pa.scalar(seven).type))
    rows = pa.table({"id": [1, 2], "s": [{"secret": 1, "v": seven}, None], "l": [[seven, None], None], "m": maps})
    log.commit(log.metadata(columns), {"add": log.file(rows)})
    shared = share(log.source, "--exclude-columns", "s.secret", "--history", "on")
    expected = [{"id": 1, "s": {"v": "7"}, "l": ["7", None], "m": [("k", "7")]}, {"id": 2, "s": None, "l": None, "m": None}]
    assert pq.read_table(Listing(shared.request("/query", {}, FORMATS[1]), tmp_path).paths[0]).to_pylist() == expected
    filtered = share(log.source, *FILTER, "--history", "on")
    changes = Listing(filtered.request("/query", {"startingVersion": 0}, SPARK.replace("parquet,", "")), tmp_path)
    assert changes.features == {"variantType"}
    for relation in changes.relation, attach(db, shared):
        assert db.execute(f"SELECT s.v, l, m FROM {relation} ORDER BY id").fetchall() == [(7, [7, None], {"k": 7}), (None, None, None)]
