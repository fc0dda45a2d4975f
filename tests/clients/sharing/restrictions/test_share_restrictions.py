"""A restriction outlives renames, rebuilds, rediscovery and the table's bucket."""

import datetime
import io
import json
import uuid

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import requests
from deltalake import write_deltalake
from harness.store import wait_for
from pyiceberg.exceptions import NoSuchTableError
from pyiceberg.schema import Schema
from pyiceberg.types import LongType, NestedField, TimeType, UUIDType
from sharing_owner import namespace, share  # noqa: F401

ACME = "--row-filter", "tenant = 'acme'"


def orders(tag="1"):
    return pa.table({"id": [f"a{tag}", f"o{tag}"], "tenant": ["acme", "other"], "ssn": ["SECRET-1", "SECRET-2"]})


class Owner:
    """A share, a namespace and a bucket."""

    def __init__(self, shared, catalog, ns, warehouse, s3, bucket, storage_options):
        self.share, self.catalog, self.ns, self.s3, self.bucket = shared, catalog, ns, s3, bucket
        self.iceberg, self.storage_options = f"iceberg:{warehouse}:{ns}", storage_options

    def create(self, name, rows=None):
        rows = orders() if rows is None else rows
        self.catalog.create_table((self.ns, name), rows.schema).append(rows)

    def rename(self, old, new):
        self.catalog.rename_table((self.ns, old), (self.ns, new))

    def swap_columns(self, name):
        """Gives the withheld column the name of a shared one."""
        for old, new in ("id", "old_id"), ("ssn", "id"):
            with self.catalog.load_table((self.ns, name)).update_schema() as schema:
                schema.rename_column(old, new)

    def write(self, path, rows=None, **how):
        rows = orders() if rows is None else rows
        write_deltalake(f"s3://{self.bucket}/{path}", rows, storage_options=self.storage_options, **how)

    def keys(self, prefix=""):
        return [item["Key"] for item in self.s3.list_objects_v2(Bucket=self.bucket, Prefix=prefix).get("Contents", [])]

    def delete(self, prefix=""):
        for key in self.keys(prefix):
            self.s3.delete_object(Bucket=self.bucket, Key=key)

    def run(self, verb, *options):
        """What a command that succeeds prints on stderr."""
        done = self.share.cli.run("table", "share", verb, self.share.path, *options)
        assert done.returncode == 0, done.stderr
        return done.stderr

    def urls(self, table="t"):
        response = self.share.ask(f"tables/{table}/query", {})
        lines = [json.loads(line) for line in response.text.splitlines()]
        return [line["file"]["url"] for line in lines if "file" in line] if response.ok else None

    def ids(self, table="t"):
        """None if the table is refused."""
        urls = self.urls(table)
        files = [pq.read_table(io.BytesIO(requests.get(url, timeout=60).content)) for url in urls or []]
        return None if urls is None else sorted(value for file in files for value in file["id"].to_pylist())

    def offered(self):
        """The ids of all tables of the schema `s`, after a round of discovery."""
        self.run("sync")
        return {table["name"]: self.ids(table["name"]) for table in self.share.ask("tables").json().get("items", [])}

    def version(self):
        return int(self.share.ask("tables/t/version").headers["delta-table-version"])

    def table(self, name="t"):
        return next(table for schema in self.share.info()["schemas"] for table in schema["tables"] if table["name"] == name)


@pytest.fixture
def owner(share, namespace, warehouse, s3, bucket, storage_options):  # noqa: F811
    return Owner(share, *namespace, warehouse, s3, bucket, storage_options)


@pytest.mark.ci
def test_a_closed_table_of_a_source_stays_closed(owner):
    owner.create("a")
    owner.create("b")
    owner.share.create(f"*:{owner.iceberg}", "--columns", "id,tenant")
    owner.swap_columns("a")
    assert "s.a: stays closed" in owner.run("update", "--table", "s/*", *ACME)
    owner.run("update", "--table", "s/*", *ACME, "--columns", "id")
    assert owner.offered() == {"a": None, "b": ["a1"]}

    # However it leaves the share and is discovered again.
    owner.rename("a", "c")
    assert owner.offered() == {"b": ["a1"]}
    location = owner.catalog.load_table((owner.ns, "c")).metadata_location
    owner.catalog.drop_table((owner.ns, "c"))
    assert owner.offered() == {"b": ["a1"]}
    owner.catalog.register_table((owner.ns, "d"), location)
    owner.run("update", "--exclude", "b")
    owner.swap_columns("b")
    owner.run("update", "--unexclude", "b")
    assert "since it was last shared" in owner.run("update", "--remove", "s/*", "--add", f"s:*:{owner.iceberg}", "--columns", "id")
    assert owner.offered() == {}

    owner.run("update", "--table", "s/*", "--columns", "id")
    assert owner.offered() == {name: ["SECRET-1", "SECRET-2"] for name in "bd"}


@pytest.mark.parametrize("schema, restriction", [("s", ACME), ("other", ("--history", "off"))])
def test_no_relative_of_a_restricted_table_is_discovered(owner, schema, restriction):
    owner.create("orders")
    owner.create("open")
    owner.share.create(f"*:{owner.iceberg}", "--history", "on")
    added = owner.run("update", "--add", f"{schema}:own:{owner.iceberg}:orders", *restriction)
    assert ("would bypass the restriction" in added) == (schema == "other")

    def discovered():
        return set(owner.offered()) - {"own"}

    owner.create("orders__dbt_tmp")
    assert discovered() == {"open"}
    owner.rename("orders", "backup")
    owner.rename("orders__dbt_tmp", "orders")
    assert discovered() == {"open"}
    owner.rename("orders", "second")
    owner.catalog.drop_table((owner.ns, "backup"))
    owner.create("backup")
    owner.create("orders")
    owner.rename("orders", "third")
    assert discovered() == {"open"}
    owner.run("update", "--remove", f"{schema}/own")
    assert discovered() == {"open"}


def test_a_table_that_leaves_a_filtered_namespace_is_not_discovered_whole(owner):
    owner.create("t")
    owner.catalog.create_namespace(f"{owner.ns}x")
    owner.share.create(f"*:{owner.iceberg}x")
    owner.run("update", "--add", f"filtered:*:{owner.iceberg}", *ACME)
    owner.catalog.rename_table((owner.ns, "t"), (f"{owner.ns}x", "t"))
    assert owner.offered() == {} and "the restriction of 'filtered.*'" in owner.run("sync")


def test_a_table_with_customer_keys_is_refused(owner):
    owner.write("t")
    owner.write("other")
    owner.share.create(f"other:delta:{owner.bucket}:other")
    (file,) = [key for key in owner.keys("t/") if key.endswith(".parquet")]
    owner.s3.put_object(Bucket=owner.bucket, Key=file, Body=b"PAR1", SSECustomerAlgorithm="AES256", SSECustomerKey="k" * 32)
    assert "SSE-C" in owner.share.refusal("--add", f"s:t:delta:{owner.bucket}:t")


def test_a_copy_of_a_filtered_delta_table_is_not_discovered(owner):
    owner.write("p/orders")
    owner.share.create(f"*:delta:{owner.bucket}:p")
    owner.run("update", "--table", "s/orders", *ACME)
    for key in owner.keys("p/orders/"):
        owner.s3.copy_object(Bucket=owner.bucket, Key=key.replace("orders", "old"), CopySource=f"{owner.bucket}/{key}")
    assert owner.offered() == {"orders": ["a1"]}


@pytest.mark.parametrize("is_discovered", [False, True])
def test_an_iceberg_table_that_is_shared_by_name_survives_a_rebuild(owner, cli, is_discovered):
    owner.create("t")
    owner.share.create(f"*:{owner.iceberg}")
    closed = {} if is_discovered else {"t": None}
    if not is_discovered:
        owner.run("update", "--add", f"s:t:{owner.iceberg}:t")
    owner.run("update", "--table", "s/t", "--by-name", "on", "--history", "on", "--columns", "id", *ACME)
    before, (url,) = owner.table(), owner.urls()

    owner.create("t__dbt_tmp", orders("2").select(["ssn", "tenant", "id"]))
    owner.rename("t", "earlier")
    owner.rename("t__dbt_tmp", "t")
    assert owner.ids() == ["a2"]
    assert owner.offered() == {"t": ["a2"]}
    assert owner.table()["id"] != before["id"] and owner.table()["options"] == before["options"]
    assert requests.get(url, timeout=60).status_code == 403

    stream = owner.share.ask("tables/t/query", {"startingVersion": 1})
    assert stream.status_code == 400 and "was replaced" in stream.text
    assert owner.share.ask("tables/t/query", {"startingVersion": owner.version()}).ok

    # A successor without the filter's column is closed, and so is a predecessor that returns with other columns.
    owner.catalog.drop_table((owner.ns, "t"))
    owner.create("t", orders("3").drop_columns("tenant"))
    assert owner.offered() == closed and "no column 'tenant'" in cli("share", "info", owner.share.path, "--json")
    owner.swap_columns("earlier")
    owner.catalog.drop_table((owner.ns, "t"))
    owner.rename("earlier", "t")
    assert owner.offered() == closed
    owner.catalog.drop_table((owner.ns, "t"))
    owner.create("t", orders("4"))
    assert owner.offered() == {"t": ["a4"]}
    assert "byName: true" in cli("apply", "it", "--export")


def test_a_stream_does_not_continue_in_a_discovered_successor(owner):
    owner.create("t")
    owner.share.create(f"*:{owner.iceberg}", "--history", "on")
    owner.catalog.drop_table((owner.ns, "t"))
    assert owner.offered() == {}
    owner.create("t", orders("2"))
    assert owner.offered() == {"t": ["a2", "o2"]}
    assert "was replaced" in owner.share.ask("tables/t/query", {"startingVersion": 1}).text
    assert owner.share.ask("tables/t/query", {"startingVersion": owner.version()}).ok


def test_a_delta_table_that_is_shared_by_name_keeps_its_start_version(owner):
    owner.write("t")
    owner.share.create(f"t:delta:{owner.bucket}:t", "--by-name", "on", "--start-version", "current", *ACME)
    owner.write("new", orders("2"))
    owner.write("new", orders("3"), mode="overwrite")
    owner.delete("t/")
    # The first commit comes last, so that the table appears with both versions.
    for key in sorted(owner.keys("new/"), key=lambda key: key.endswith(f"{0:020}.json")):
        owner.s3.copy_object(Bucket=owner.bucket, Key=key.replace("new/", "t/"), CopySource=f"{owner.bucket}/{key}")
    assert owner.offered() == {"t": ["a3"]}
    assert f"since version {owner.version()}" in owner.share.ask("tables/t/query", {"version": owner.version() - 1}).text


def test_a_later_bucket_of_the_same_name_is_not_shared(owner):
    owner.write("t")
    spec = f"delta:{owner.bucket}:t"
    owner.share.create(f"t:{spec}", "--by-name", "on")
    owner.run("update", "--add", f"s:copy:{spec}", "--columns", "id")
    urls, (file,) = owner.urls() + owner.urls("copy"), [key for key in owner.keys() if key.endswith(".parquet")]
    owner.delete()
    owner.s3.delete_bucket(Bucket=owner.bucket)
    assert "was deleted" in owner.table()["closed"]

    owner.s3.create_bucket(Bucket=owner.bucket)
    owner.write("t", orders("2"))
    owner.s3.put_object(Bucket=owner.bucket, Key=file, Body=b"SECRET")
    assert "--remove s/t" in owner.run("update", "--history", "off")
    assert owner.offered() == {"t": None, "copy": None}
    assert [requests.get(url, timeout=60).status_code for url in urls] == [403, 403]
    with pytest.raises(NoSuchTableError, match="share it again"):
        owner.share.iceberg()

    owner.run("update", "--remove", "s/t", "--add", f"s:t:{spec}")
    assert owner.ids() == ["a2", "o2"]


def test_directory_access_does_not_open_a_filtered_table(owner):
    for path in "p/outer", "p/outer/inner", "p/beside":
        owner.write(path)
    outer, inner = (f"delta:{owner.bucket}:p/outer{path}" for path in ("", "/inner"))
    opened = "--history", "on", "--directory-access", "on", "--exempt", "on"
    owner.share.create(f"inner:{inner}", *ACME)
    assert "would open the unfiltered files of table 's.inner'" in owner.share.refusal("--add", f"s:outer:{outer}", *opened)
    clone = "--add", f"s:b:delta:{owner.bucket}:p/beside", "--allowed-location", f"s3://{owner.bucket}/p/outer"
    assert "would open the unfiltered files" in owner.share.refusal(*clone, *opened)
    assert "would open the unfiltered files" in owner.run("update", "--add", f"s:*:delta:{owner.bucket}:p", *opened)
    assert set(owner.offered()) == {"beside", "inner"}

    # The other order, against a discovered table.
    assert "would open the withheld history" in owner.run("update", "--table", "s/inner", "--row-filter", "", "--history", "off")
    assert set(owner.offered()) == {"beside", "inner"}
    owner.run("update", "--table", "s/inner", "--history", "on")
    assert set(owner.offered()) == {"beside", "inner", "outer"}
    assert "directory access to table 's.outer'" in owner.share.refusal("--table", "s/inner", *ACME)


def test_a_volume_is_refused_once_a_filtered_table_has_moved_into_it(owner, cli, warehouse):
    owner.create("t")
    owner.share.create(f"t:{owner.iceberg}:t", *ACME)
    folder = f"files-{owner.ns}"
    owner.run("update", "--add", f"s:v:volume:{warehouse}:{folder}")
    assert owner.share.ask("volumes/v/temporary-volume-credentials", {}).ok
    cli("table", "location", "add", f"it/{warehouse}/{owner.ns}/t", f"s3://{warehouse}/{folder}/t/")
    wait_for(lambda: owner.share.ask("volumes/v/temporary-volume-credentials", {}).status_code == 403, "the volume is refused", 2)
    assert "recipients get no credentials" in owner.run("info")


def test_filters_compare_uuids_and_times_as_such(owner):
    schema = Schema(NestedField(1, "id", LongType()), NestedField(2, "who", UUIDType()), NestedField(3, "at", TimeType()))
    table, who = owner.catalog.create_table((owner.ns, "t"), schema), [uuid.UUID(int=0xABCDEF), uuid.UUID(int=0xFEDCBA)]
    times = [datetime.time(9), datetime.time(9, 0, 0, 500_000)]
    rows = {"id": [1, 2], "who": pa.array([one.bytes for one in who], pa.binary(16)), "at": times}
    table.append(pa.table(rows).cast(table.schema().as_arrow()))
    owner.share.create(f"t:{owner.iceberg}:t", "--row-filter", f"who <> '{str(who[0]).upper()}'")
    assert owner.ids() == [2]
    owner.run("update", "--row-filter", "at <> '09:00:00.5'")
    assert owner.ids() == [1]
    assert "must be compared with a UUID" in owner.share.refusal("--row-filter", "who <> 'nonsense'")
    assert "no row of version 1 passes" in owner.run("update", "--row-filter", "at > '10:00'")


def test_repartitioning_keeps_a_table_filtered(owner):
    owner.write("t")
    owner.share.create(f"t:delta:{owner.bucket}:t", *ACME)
    owner.write("t", orders("2"), mode="overwrite", schema_mode="overwrite", partition_by=["tenant"])
    assert owner.ids() == ["a2"]

    owner.run("update", "--row-filter", "", "--partition-filter", ACME[1])
    owner.write("t", orders("3"), mode="overwrite", schema_mode="overwrite", partition_by=["ssn"])
    assert owner.ids() is None and "--row-filter" in owner.table()["closed"]
    owner.run("update", "--partition-filter", "", *ACME)
    assert owner.ids() == ["a3"]
