"""The catalog's users read its Delta tables with Iceberg engines."""

import datetime as dt
import io
import json
from contextlib import closing
from decimal import Decimal

import polars
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from deltalake import DeltaTable, QueryBuilder, write_deltalake
from harness import duck
from harness.delta_writer import DeltaWriter
from harness.featured_tables import PRESENT, WRITERS, Lake
from harness.rule_readers import data_files, rows_of, status_of, vended
from harness.sites import add_standby, add_user, wait_current
from harness.store import Store
from pyiceberg.catalog.rest import RestCatalog
from pyiceberg.exceptions import BadRequestError, ForbiddenError
from pyiceberg.io import fsspec
from pyiceberg.table import StaticTable

from .test_remote_signing import signing_file_system

ROWS = pa.table({"id": [1, 2, 3, 4], "part": ["a", "a", "b", None]})
DELTA = [name for name in WRITERS if name.startswith("delta")]


class Catalog(Lake):
    """The warehouse `lake`, and the bucket `files` for Delta tables."""

    def __init__(self, store):
        super().__init__(store, "lake")
        store.s3().create_bucket(Bucket="files")

    def write(self, name, rows, **options):
        write_deltalake(f"s3://files/{name}", rows, storage_options=self.store.storage_options(), **options)

    def register(self, name, bucket="files"):
        self.store.cli("table", "register", f"it/lake/n/{name}", "--location", f"s3://{bucket}/{name}")

    def oracle(self, name, bucket="files", columns="*"):
        table = DeltaTable(f"s3://{bucket}/{name}", storage_options=self.store.storage_options())
        return rows_of(pa.table(QueryBuilder().register("t", table).execute(f"SELECT {columns} FROM t").read_all()))

    def user(self, name, *statements, grant=None, level="read"):
        policy = []
        if statements:
            (file := self.store.home / "policy.json").write_text(json.dumps({"Version": "2012-10-17", "Statement": statements}))
            self.store.cli("admin", "policy", "create", "it", name, str(file))
            policy = ["--policy", name]
        add_user(self.store, name, *policy)
        if grant:
            self.store.cli("table", "grant", f"it/lake/n/{grant}", name, level)
        return Engines(self.store.endpoint, name, f"{name}-secret")

    def root(self):
        return Engines(self.store.endpoint, self.store.user, self.store.password)

    def keys(self, prefix, bucket="files"):
        return [one["Key"] for one in self.store.s3().list_objects_v2(Bucket=bucket, Prefix=prefix).get("Contents", [])]


class Engines:
    """Engines that have no S3 keys of their own."""

    def __init__(self, endpoint, key, secret):
        self.endpoint, self.key, self.secret = endpoint, key, secret

    def catalog(self, **properties):
        uri = f"{self.endpoint}/_iceberg"
        properties["oauth2-server-uri"] = f"{uri}/v1/oauth/tokens"
        return RestCatalog("lake", uri=uri, warehouse="lake", credential=f"{self.key}:{self.secret}", **properties)

    def load(self, name, **properties):
        return self.catalog(**properties).load_table(f"n.{name}")

    def pyiceberg(self, name, where="true", **properties):
        return rows_of(self.load(name, **properties).scan(where).to_arrow())

    def duckdb(self, name, where="true"):
        with duck.open_lake(self.endpoint, "lake", self.key, self.secret) as connection:
            # DuckDB would ask AWS for a file that the vended credentials don't cover.
            host = self.endpoint.removeprefix("http://")
            connection.execute(f"CREATE SECRET (TYPE s3, ENDPOINT '{host}', USE_SSL false, URL_STYLE path)")
            connection.execute("SET TimeZone = 'Asia/Tokyo'")
            return rows_of(connection.execute(f"SELECT * FROM lake.n.{name} WHERE {where}").to_arrow_table())

    def rows(self, name, where="true"):
        rows = self.pyiceberg(name, where)
        assert self.duckdb(name, where) == rows
        return rows


@pytest.fixture(scope="module")
def lake(tmp_path_factory):
    with closing(Store(tmp_path_factory.mktemp("converted"), n_drives=1)) as store:
        yield Catalog(store.start())


@pytest.mark.parametrize("name", [pytest.param(name, marks=[pytest.mark.ci] * (name == "delta_everything")) for name in DELTA])
def test_engines_get_the_present_rows(lake, name):
    WRITERS[name](lake, name)
    lake.register(name, "lake")
    expected = rows_of(PRESENT)
    # deltalake reads INT96 timestamps as nanoseconds, which some of these overflow.
    assert lake.oracle(name, "lake", "id, name, part") == rows_of(PRESENT.drop_columns("at"))
    for engines in lake.root(), lake.user(name, grant=name):
        assert engines.rows(name) == expected
        assert engines.rows(name, "part = 'p1'") == [row for row in expected if row["part"] == "p1"]


def test_types_odd_partitions_and_later_commits(lake):
    def batch(ids, parts):
        at = dt.datetime(2026, 3, 29, 1, 30, tzinfo=dt.UTC)
        return pa.table({
            "id": ids, "part": parts, "day": [at.date()] * len(ids), "at": [at] * len(ids), "local": [at.replace(tzinfo=None)] * len(ids),
            "price": pa.array([Decimal("1.50")] * len(ids), pa.decimal128(10, 2)), "who": [{"n": n} for n in ids],
            "list": [[n] for n in ids]})

    lake.write("odd", batch([1, 2, 3, 4], ["a b", "50%#?", "größe/x", None]), partition_by=["part", "day"])
    lake.register("odd")
    engines = lake.user("odd", grant="odd")
    assert engines.rows("odd") == lake.oracle("odd")
    for n in 5, 6:
        lake.write("odd", batch([n], ["plain"]), mode="append")
        assert engines.rows("odd") == lake.oracle("odd")
    lake.write("odd", batch([7], ["a b"]).append_column("more", [["x"]]), mode="append", schema_mode="merge")
    assert engines.rows("odd") == lake.oracle("odd")
    assert [row["id"] for row in engines.rows("odd", "part = 'a b'")] == [1, 7]
    table = engines.load("odd")
    assert sorted(polars.scan_iceberg(table).collect()["id"]) == list(range(1, 8))
    from_file = StaticTable.from_metadata(table.metadata_location, table.io.properties)
    assert (from_file.metadata, rows_of(from_file.scan().to_arrow())) == (table.metadata, lake.oracle("odd"))


def test_a_table_that_engines_would_misread_is_served_from_copies(lake):
    rows = pa.table({"id": [1, 2], "at": pa.array([dt.datetime(2026, 1, 2, 3, 4, 5, 6000, dt.UTC)] * 2, pa.timestamp("us", "UTC"))})
    lake.delta("millis", rows, {"coerce_timestamps": "ms"}, mapping="none", has_vectors=False)
    lake.register("millis", "lake")
    engines = lake.user("millis", grant="millis")
    assert engines.rows("millis") == lake.oracle("millis", "lake") == rows_of(rows)
    table = engines.load("millis")
    assert all("/.lakeport-catalog/" in file for file in data_files(table))
    assert StaticTable.from_metadata(table.metadata_location, table.io.properties).metadata == table.metadata


@pytest.mark.parametrize("wider", ["long", "double", "decimal(12,2)"])
def test_widened_types(lake, wider):
    name = f"widened_{wider[:4]}"
    writer = DeltaWriter(lake.store.s3(), "lake", name, pa.schema({"id": pa.int64(), "n": pa.int64()}), "none", has_vectors=False)
    writer.fields[1]["type"] = "integer"
    writer.commit(writer.metadata())
    writer.append(pa.table({"id": [1, 2], "n": pa.array([7, -8], pa.int32())}))
    writer.fields[1] |= {"type": wider, "metadata": {"delta.typeChanges": [{"fromType": "integer", "toType": wider}]}}
    features = {"readerFeatures": ["typeWidening"], "writerFeatures": ["typeWidening"]}
    writer.commit({"protocol": {"minReaderVersion": 3, "minWriterVersion": 7} | features}, writer.metadata())
    lake.register(name, "lake")
    assert lake.root().rows(name) == [{"id": 1, "n": 7}, {"id": 2, "n": -8}]
    assert str(lake.root().load(name).schema().find_type("n")).replace(" ", "") == wider


def test_an_empty_table_and_a_whole_bucket(lake):
    lake.store.s3().create_bucket(Bucket="whole")
    options = lake.store.storage_options()
    DeltaTable.create("s3://whole", ROWS.schema, storage_options=options)
    lake.store.cli("table", "register", "it/lake/n/whole", "--location", "s3://whole")
    engines = lake.user("whole", grant="whole")
    assert engines.rows("whole") == []
    for n_commits in 1, 2:
        write_deltalake("s3://whole", ROWS, mode="append", storage_options=options)
        assert engines.rows("whole") == rows_of(pa.concat_tables([ROWS] * n_commits))


def test_a_client_that_ignores_partition_values_gets_them_in_the_files(lake):
    lake.write("parts", ROWS, partition_by=["part"])
    lake.register("parts")
    catalog = lake.root().catalog()
    catalog._session.headers["User-Agent"] = "iceberg-rs/0.9.0"
    table = catalog.load_table("n.parts")
    files = [pq.read_table(io.BytesIO(table.io.new_input(file).open().read())) for file in data_files(table)]
    assert rows_of(pa.concat_tables(files)) == rows_of(ROWS)


@pytest.mark.ci
def test_it_is_read_only_and_keeps_its_uuid(lake, monkeypatch):
    lake.write("first", ROWS)
    lake.register("first")
    engines = lake.user("writer", grant="first", level="write")
    table = engines.load("first")
    assert engines.catalog().table_exists("n.first")
    assert table.properties["gc.enabled"] == "false"
    s3 = vended(table)
    (file,) = data_files(table)
    for change in s3.put_object, s3.delete_object:
        with pytest.raises(s3.exceptions.ClientError, match="AccessDenied"):
            change(Bucket="files", Key=file.removeprefix("s3://files/"))
    with pytest.raises(BadRequestError, match="Delta"):
        table.transaction().set_properties(a="b").commit_transaction()
    lake.write("first", ROWS, mode="append")
    lake.store.cli("table", "rename", "it/lake/n/first", "second")
    renamed = engines.load("second")
    assert (renamed.metadata.table_uuid, len(renamed.scan().to_arrow())) == (table.metadata.table_uuid, 2 * len(ROWS))
    monkeypatch.setitem(fsspec.SCHEME_TO_FS, "s3", signing_file_system)
    assert engines.pyiceberg("second", **{"header.X-Iceberg-Access-Delegation": "remote-signing"}) == lake.oracle("first")
    lake.store.cli("table", "revoke", "it/lake/n/second", "writer")
    assert status_of(s3, file) == 403
    with pytest.raises(ForbiddenError):
        engines.load("second")
    lake.store.cli("table", "remove", "it/lake/n/second", "--purge", "--force")
    assert not lake.keys("first/")


def test_generated_files_need_permission_for_the_whole_table(lake):
    WRITERS["delta_vectors"](lake, "vectors")
    lake.register("vectors", "lake")
    catalog = {"Effect": "Allow", "Action": ["s3tables:GetTable", "s3tables:GetTableBucket"], "Resource": "arn:aws:s3tables:::bucket/lake*"}
    files = {"Effect": "Allow", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::lake/vectors/*"}
    own = {"header.X-Iceberg-Access-Delegation": "none", "s3.endpoint": lake.store.endpoint, "s3.region": "us-east-1",
           "s3.access-key-id": "keys", "s3.secret-access-key": "keys-secret"}
    table = lake.user("keys", catalog, files).load("vectors", **own)
    assert "s3.session-token" not in table.io.properties
    assert rows_of(table.scan().to_arrow()) == rows_of(PRESENT)
    (copy,) = data_files(table)
    (source,) = lake.keys("vectors/part-", "lake")
    lake.user("partial", catalog, files, files | {"Effect": "Deny", "Resource": f"arn:aws:s3:::lake/{source}"})
    lake.user("nothing", catalog)
    for user, expected in ("keys", 200), ("partial", 403), ("nothing", 403):
        s3 = lake.store.s3((user, f"{user}-secret"))
        assert [status_of(s3, uri) for uri in (copy, table.metadata_location)] == [expected] * 2, user


def test_recipients_get_nothing_of_it(lake):
    WRITERS["delta_everything"](lake, "delta_both")
    lake.register("delta_both", "lake")
    reader = lake.share("delta_both")
    shared = reader.iceberg("t")
    stored = lake.keys("delta_both/.lakeport-shared/", "lake")
    own = lake.root().load("delta_both")
    assert rows_of(own.scan().to_arrow()) == rows_of(PRESENT)
    assert lake.keys("delta_both/.lakeport-shared/", "lake") == stored
    assert reader.iceberg("t").metadata == shared.metadata
    for uri in own.metadata_location, own.current_snapshot().manifest_list, *data_files(own):
        assert status_of(vended(shared), uri) == 403, uri
    assert not reader.markers("t")


def test_errors_name_the_cause(lake):
    lake.write("gone", ROWS)
    lake.register("gone")
    for key in lake.keys("gone/_delta_log/"):
        lake.store.s3().delete_object(Bucket="files", Key=key)
    with pytest.raises(BadRequestError, match="first commit"):
        lake.root().load("gone")
    writer = lake.delta("interval", ROWS, mapping="none", has_vectors=False)
    lake.register("interval", "lake")
    writer.fields.append({"name": "span", "type": "interval day", "nullable": True, "metadata": {}})
    writer.commit(writer.metadata())
    with pytest.raises(BadRequestError, match=r"interval.*Unity Catalog"):
        lake.root().load("interval")


def test_its_metadata_is_encrypted_like_the_table(own_store):
    lake = Catalog(own_store(n_drives=1))
    options = lake.store.storage_options() | {"aws_server_side_encryption": "AES256"}
    write_deltalake("s3://files/t", ROWS, storage_options=options)
    lake.register("t")
    assert lake.root().rows("t") == rows_of(ROWS)
    heads = [lake.store.s3().head_object(Bucket="files", Key=key) for key in lake.keys("t/.lakeport-catalog/")]
    assert {head.get("ServerSideEncryption") for head in heads} == {"AES256"}


def test_a_standby_serves_it_without_writing(own_store):
    lake, standby = Catalog(own_store(n_drives=1)), own_store(n_drives=1)
    WRITERS["delta_everything"](lake, "t")
    lake.register("t", "lake")
    add_standby(lake.store, standby)
    wait_current(lake.store)
    engines = Engines(standby.endpoint, standby.user, standby.password)
    assert engines.rows("t") == rows_of(PRESENT)
    table = engines.load("t")
    standby.restart()
    assert rows_of(table.scan().to_arrow()) == rows_of(PRESENT)
    assert not standby.s3().list_objects_v2(Bucket="lake", Prefix="t/.lakeport-catalog/")["KeyCount"]
