"""Shared Delta tables, read by clients that know Iceberg alone: they find the rows that `deltalake` finds, or hear why not."""

import json
from datetime import date, datetime, timezone
from decimal import Decimal

import boto3
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from botocore.exceptions import ClientError
from deltalake import DeltaTable, write_deltalake
from pyiceberg.catalog import load_catalog
from pyiceberg.exceptions import RESTError

from harness import delta_fixture
from harness import duck

MOMENT = datetime(2020, 1, 1, 1, 2, 3, 456789)


def rows(first):
    """Three of them, with a null in every column that may have one."""
    return pa.table({
        "id": pa.array([first, first + 1, first + 2], pa.int64()),
        "byte": pa.array([1, None, -3], pa.int8()),
        "short": pa.array([1, None, -3], pa.int16()),
        "int": pa.array([1, None, -3], pa.int32()),
        "float": pa.array([1.5, None, -3], pa.float32()),
        "double": pa.array([1.5, None, -3], pa.float64()),
        "on": [True, None, False],
        "day": [date(2020, 1, 1), None, date(1969, 12, 31)],
        "at": pa.array([MOMENT.replace(tzinfo=timezone.utc), None, datetime(1960, 1, 1, tzinfo=timezone.utc)],
                       pa.timestamp("us", "UTC")),
        "local": pa.array([MOMENT, None, datetime(1960, 1, 1)], pa.timestamp("us")),
        "price": pa.array([Decimal("1.23"), None, Decimal("-7.00")], pa.decimal128(10, 2)),
        "long price": pa.array([Decimal("1.23"), None, Decimal("-7.00")], pa.decimal128(38, 2)),
        "text": ["a", "", None],
        "bytes": pa.array([b"a", b"", None], pa.binary()),
        "struct": [{"x": 1, "y": {"z": "q"}}, None, {"x": None, "y": None}],
        "list": pa.array([[1, None, 2], [], None], pa.list_(pa.int64())),
        "structs": [[{"q": 1}, {"q": None}], [], [{"q": 3}]],
        "map": pa.array([[("a", 1), ("b", None)], [], None], pa.map_(pa.string(), pa.int64())),
        "region": ["emea", None, "a b/ü?#;%20"],
        "year": pa.array([2020, None, 2021], pa.int32()),
    })


class Table:
    """A Delta table, shared as `s.t`, and its readers."""

    def __init__(self, bucket, path, options, shared):
        self.uri, self.options = f"s3://{bucket}/{path}", options
        self.profile = shared(f"t:delta:{bucket}:{path}", history=True)
        self.endpoint = json.loads(self.profile.path.read_text())["icebergEndpoint"]

    def source(self):
        return DeltaTable(self.uri, storage_options=self.options).to_pyarrow_table().sort_by("id")

    def load(self):
        catalog = load_catalog("shared", type="rest", uri=self.endpoint, warehouse=self.profile.share,
                               token=self.profile.token)
        return catalog.load_table("s.t")

    def duckdb(self, query):
        connection = duck.connect()
        try:
            connection.execute(f"""ATTACH '{self.profile.share}' AS shared
                                   (TYPE iceberg, ENDPOINT '{self.endpoint}', TOKEN '{self.profile.token}')""")
            return connection.execute(query).to_arrow_table()
        finally:
            connection.close()

    def check(self, *, rewritten=False):
        """Both clients find just the rows of the table. Files that delta-rs has `rewritten` name other types of text in
        their notes for Arrow, and PyIceberg can't put them together with the rest."""
        expected = self.source()
        both = [] if rewritten else [self.load().scan().to_arrow().sort_by("id")]
        for found in [*both, self.duckdb("FROM shared.s.t ORDER BY id")]:
            assert sorted(found.column_names) == sorted(expected.column_names)
            for column in expected.column_names:
                assert found[column].to_pylist() == expected[column].to_pylist(), column


@pytest.fixture
def table(bucket, storage_options, shared):
    def write(path="sales/t", *parts, **how):
        for part in parts:
            write_deltalake(f"s3://{bucket}/{path}", part, mode="append", storage_options=storage_options, **how)
        return Table(bucket, path, storage_options, shared)
    return write


@pytest.mark.ci
def test_columns_of_every_kind(table):
    wider = rows(10).append_column("new", pa.array(["n", None, "m"]))
    table("sales/t", rows(0), wider, schema_mode="merge").check()


def test_partitions(table):
    shared = table("sales/t", rows(0), rows(10), partition_by=["region", "year", "day", "price", "at"])
    shared.check()
    for filter, expected in (("year = 2020", [0, 10]), ("region is null", [1, 11]), ("id > 10 and year = 2021", [12]),
                             ("price = 1.23", [0, 10])):
        assert shared.duckdb(f"SELECT id FROM shared.s.t WHERE {filter} ORDER BY id")["id"].to_pylist() == expected
        if "price" not in filter:
            found = shared.load().scan(row_filter=filter).to_arrow()
            assert sorted(found["id"].to_pylist()) == expected


@pytest.mark.ci
def test_a_folder_with_an_odd_name(table):
    table("sales 1/größe +", rows(0)).check()


def test_versions(table, s3, bucket):
    def manifests():
        listed = s3.list_objects_v2(Bucket=bucket, Prefix="sales/t/.lakeport-shared/")["Contents"]
        return {item["Key"] for item in listed}

    shared = table("sales/t", rows(0))
    shared.check()
    first = manifests()
    shared.check()
    assert manifests() == first, "a version is written down once"
    loaded = shared.load()
    write_deltalake(shared.uri, rows(10), mode="append", storage_options=shared.options)
    DeltaTable(shared.uri, storage_options=shared.options).delete("id = 1")
    shared.check(rewritten=True)
    assert sorted(loaded.scan().to_arrow()["id"].to_pylist()) == [0, 1, 2], "it can be read as it was loaded"
    assert shared.duckdb("SELECT id FROM shared.s.t ORDER BY id")["id"].to_pylist() == [0, 2, 10, 11, 12]


@pytest.mark.ci
def test_credentials_open_its_files_alone(table, s3, bucket):
    s3.put_object(Bucket=bucket, Key="sales/t/notes.parquet", Body=b"x")
    shared = table("sales/t", rows(0))
    loaded = shared.load()
    config = loaded.config
    reader = boto3.client("s3", endpoint_url=config["s3.endpoint"], region_name=config["client.region"],
                          aws_access_key_id=config["s3.access-key-id"],
                          aws_secret_access_key=config["s3.secret-access-key"],
                          aws_session_token=config["s3.session-token"])
    (task,) = loaded.scan().plan_files()
    name = task.file.file_path.removeprefix(f"s3://{bucket}/")
    body = reader.get_object(Bucket=bucket, Key=name, Range="bytes=0-3")["Body"].read()
    assert body == b"PAR1"
    assert reader.head_object(Bucket=bucket, Key=name)["ContentLength"] == task.file.file_size_in_bytes
    (data,) = DeltaTable(shared.uri, storage_options=shared.options).file_uris()
    converted = s3.list_objects_v2(Bucket=bucket, Prefix="sales/t/.lakeport-shared/")["Contents"]
    (record,) = [item["Key"] for item in converted if item["Key"].endswith(".json")]
    for closed in (data.removeprefix(f"s3://{bucket}/"), "sales/t/notes.parquet", f"sales/t/_delta_log/{0:020}.json",
                   record, name.replace("files/", "files/A")):
        with pytest.raises(ClientError) as refused:
            reader.get_object(Bucket=bucket, Key=closed)
        assert refused.value.response["Error"]["Code"] == "AccessDenied", closed
    with pytest.raises(ClientError):
        s3.get_object(Bucket=bucket, Key=name)


def test_deleted_rows_are_left_out_also_with_history(table, s3, bucket):
    left = delta_fixture.upload(s3, bucket, "dv")
    shared = table("dv")
    assert sorted(shared.load().scan().to_arrow()["value"].to_pylist()) == left
    assert sorted(shared.duckdb("FROM shared.s.t")["value"].to_pylist()) == left


def test_files_with_ids_of_another_table_are_copied(table, cli):
    """Rows that come from an Iceberg table bring its ids along, and clients would take one column for the other."""
    plain = pa.table({"id": [1], "a": ["x"], "b": ["y"]})
    ids = zip(plain.schema, ("1", "3", "2"))
    foreign = pa.schema([field.with_metadata({"PARQUET:field_id": id}) for field, id in ids])
    shared = table("sales/t", plain, plain.cast(foreign))
    assert shared.load().scan().to_arrow().to_pylist() == shared.duckdb("FROM shared.s.t").to_pylist() == plain.to_pylist() * 2
    cli("table", "share", "update", f"it/{shared.profile.share}", "--rewrite", "never")
    with pytest.raises(RESTError, match="--rewrite never.*ids"):
        shared.load()


def test_an_import_leaves_ids_of_another_table_out(table, bucket, cli, tmp_path):
    ids = {"id": "1", "a": "3", "b": "2"}
    fields = [pa.field(name, pa.string(), metadata={"PARQUET:field_id": id}) for name, id in ids.items()]
    pq.write_table(pa.table({"id": ["1"], "a": ["x"], "b": ["y"]}, schema=pa.schema(fields)), tmp_path / "t.parquet")
    cli("table", "import", str(tmp_path / "t.parquet"), f"it/{bucket}/sales/t", "--format", "delta")
    table("sales/t").check()


def test_files_with_columns_that_the_table_lacks(s3, bucket, storage_options, shared):
    def row(id, **hidden):
        return {**hidden, "id": id, "s": {**hidden, "a": id}, "l": [{**hidden, "a": id}]}

    write_deltalake(f"s3://{bucket}/t", pa.Table.from_pylist([row(0)]), storage_options=storage_options)
    table = Table(bucket, "t", storage_options, shared)
    # Each conversion reuses the previous one, and reads only the footer of the new file.
    for version, hidden in enumerate([{"_row-id-col-1": 7, "_change_type": "insert"}, {"dropped": [{"id": 9}]}, {}], 1):
        sink = pa.BufferOutputStream()
        pq.write_table(pa.Table.from_pylist([row(version, **hidden)]), sink)
        body = sink.getvalue().to_pybytes()
        s3.put_object(Bucket=bucket, Key=f"t/{version}.parquet", Body=body)
        add = {"path": f"{version}.parquet", "size": len(body), "partitionValues": {}, "modificationTime": 1, "dataChange": True}
        delta_fixture.put_commit(s3, bucket, "t", version, [{"add": add}])
        expected = [row(id) for id in range(version + 1)]
        assert table.load().scan().to_arrow().sort_by("id").to_pylist() == expected
        assert table.duckdb("FROM shared.s.t ORDER BY id").to_pylist() == expected
