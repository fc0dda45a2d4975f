"""The audit log says who read a table or a column, what happened to a user, and exports all of it."""

import csv
import io
import json
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

import boto3
import pyarrow as pa
import pytest
import requests
from botocore.exceptions import ClientError
from deltalake import DeltaTable, write_deltalake
from harness.rule_owner import TABLES, Owner
from harness.rule_readers import data_files
from pyiceberg.catalog.rest import RestCatalog

ROWS = pa.table({"id": [1, 2], "salary": [10, 20], "ssn": ["123-45", "678-90"],
                 "home": [{"city": "Oslo", "zip": "0150"}, {"city": "Rome", "zip": "00100"}]})


def audit(store, *filters, kind="AuditRecord"):
    return [line for line in store.cli_json("admin", "audit", "search", "it", *filters) if line["kind"] == kind]


def reads(store, *filters):
    return audit(store, "--limit", "0", "--event", "table", *filters)


def readers(store, source, column):
    """Everyone but root, who has written the tables."""
    rows = audit(store, "--source", source, "--column", column, "--since", "30d", "--by-reader", kind="AuditReader")
    return {(row["reader"].removeprefix("lake-"), row["column"]) for row in rows if row["reader"] != "root"}


def key_of(uri):
    return uri.split("/", 3)[3]


class User:
    def __init__(self, store, name, *policies):
        self.store, self.name = store, name
        store.cli("admin", "user", "create", "it", name, *(f"--policy={policy}" for policy in policies))
        key = store.cli_json("admin", "key", "create", "it", name)[0]
        self.key, self.secret = key["accessKey"], key["secretKey"]
        self.s3 = store.s3((self.key, self.secret))

    def catalog(self):
        uri = f"{self.store.endpoint}/_iceberg"
        properties = {"credential": f"{self.key}:{self.secret}", "oauth2-server-uri": f"{uri}/v1/oauth/tokens"}
        return RestCatalog("staff", uri=uri, warehouse="lake", **properties)

    def delta(self, location):
        options = self.store.storage_options() | {"AWS_ACCESS_KEY_ID": self.key, "AWS_SECRET_ACCESS_KEY": self.secret}
        return DeltaTable(location, storage_options=options)

    def sign_in(self, secret=None):
        form = {"grant_type": "client_credentials", "client_id": self.key, "client_secret": secret or self.secret}
        return requests.post(f"{self.store.endpoint}/_iceberg/v1/oauth/tokens", form)


@pytest.fixture
def lake(own_store):
    """The warehouse `lake` has the Iceberg table n.i and the Delta table n.d."""
    owner = Owner(own_store(), ROWS, name="lake")
    owner.store.cli("table", "register", "it/lake/n/d", "--location", owner.location)
    return owner


@pytest.mark.ci
def test_who_read_a_column(lake):
    store = lake.store
    lake.share()
    whole = lake.recipient("whole")
    assert all(len(whole.pandas(table)) == 2 for table in TABLES)
    store.cli("recipient", "remove", "it/lake-whole", "--yes")
    lake.update("--exclude-columns", "salary,home.zip", "--mask", "ssn=last:2")
    partner, engine = lake.recipient("partner"), lake.recipient("engine")
    assert all(len(partner.pandas(table)) == len(engine.iceberg(table).scan().to_arrow()) == 2 for table in TABLES)
    ann = User(store, "ann", "tablesReadOnly")
    assert len(ann.catalog().load_table("n.i").scan().to_arrow()) == len(ann.delta(lake.location).to_pyarrow_table()) == 2
    User(store, "idle", "tablesReadOnly").catalog().list_tables("n")

    queries = [one for name in ("partner", "engine") for one in audit(store, "--event", "query", "--recipient", f"lake-{name}")]
    assert {json.dumps([one["columns"], one["maskedColumns"], one["withheldColumns"]]) for one in queries} == {
        json.dumps([["id", "home.city"], ["ssn"], ["salary", "home.zip"]])}
    (load,) = reads(store, "--principal", "ann", "--table", "lake.n.i", "--action", "s3tables:GetTable")
    assert (load["source"], load["sourceId"], load["columns"]) == ("lake/n/i", str(lake.iceberg().metadata.table_uuid), ROWS.column_names)

    everything = {("ann", "visible"), ("whole", "visible")}
    for table, location in ("i", lake.iceberg().location()), ("d", lake.location):
        store.cli("table", "rename", f"it/lake/n/{table}", f"new_{table}")
        for source in f"lake/n/new_{table}", f"lake/n/{table}", location:
            assert readers(store, source, "Salary") == everything, source
        assert readers(store, location, "ssn") == everything | {("partner", "masked"), ("engine", "masked")}
        assert readers(store, location, "home") == everything | {("partner", "visible"), ("engine", "visible")}
        assert readers(store, location, "home.zip") == everything
    assert readers(store, lake.location, "bonus") == {("ann", "visible"), *((name, "unknown") for name in ("whole", "partner", "engine"))}
    store.cli("table", "access", "it/lake/n/new_i")
    assert not audit(store, "--event", "admin", "--text", "/table-access")
    search = "admin", "audit", "search", "it", "--by-reader", "--column"
    assert "check its spelling" in store.cli(*search, "slary", "--source", lake.location).stderr
    for wrong in "lake/n/typo", "n/new_i":
        assert "NoSuchTable" in store.cli(*search, "salary", "--source", wrong, check=False).stderr
    assert readers(store, "lake/n", "salary") == everything
    assert "column needs a table" in store.cli(*search, "salary", check=False).stderr
    rows = store.cli_json("share", "activity", "it", "--source", "lake/n/new_d", "--column", "ssn")
    assert {(row["recipient"], row["column"]) for row in rows if row["kind"] == "ShareActivity"} == {
        ("lake-whole", "visible"), ("lake-partner", "masked"), ("lake-engine", "masked")}


@pytest.mark.ci
def test_files_are_recorded_once_for_each_user_table_and_hour(lake):
    store, root = lake.store, lake.store.s3()
    root.create_bucket(Bucket="files")
    for name in "shared", "loose":
        write_deltalake(f"s3://files/{name}", ROWS, storage_options=store.storage_options())
    store.cli("share", "create", "it/sales", "s", "t:delta:files:shared")
    root.put_object(Bucket="files", Key="notes.txt", Body=b"no table")
    root.put_object(Bucket="lake", Key="d2/notes.txt", Body=b"no table")
    iceberg, delta = key_of(data_files(lake.iceberg())[0]), key_of(lake.delta().file_uris()[0])
    shared = key_of(DeltaTable("s3://files/shared", storage_options=store.storage_options()).file_uris()[0])
    many, copier, linker, browser = (User(store, name, "readwrite") for name in ("many", "copier", "linker", "browser"))

    with ThreadPoolExecutor(8) as pool:
        list(pool.map(lambda key: many.s3.get_object(Bucket="lake", Key=key)["Body"].read(), [iceberg, delta] * 40))
    many.s3.get_object(Bucket="files", Key=shared)
    many.delta("s3://files/loose").to_pyarrow_table()
    copier.s3.copy_object(Bucket="files", Key="copy", CopySource=f"lake/{iceberg}")
    upload = {"Bucket": "files", "Key": "parts"}
    upload["UploadId"] = copier.s3.create_multipart_upload(**upload)["UploadId"]
    copier.s3.upload_part_copy(**upload, PartNumber=1, CopySource=f"lake/{delta}")
    assert requests.get(linker.s3.generate_presigned_url("get_object", {"Bucket": "lake", "Key": delta})).ok
    browser.s3.head_object(Bucket="lake", Key=delta)
    browser.s3.get_object(Bucket="files", Key="notes.txt")
    browser.s3.get_object(Bucket="lake", Key="d2/notes.txt")
    with pytest.raises(ClientError):
        browser.s3.get_object(Bucket="lake", Key="d/missing.parquet")
    root.put_bucket_policy(Bucket="files", Policy=json.dumps({"Version": "2012-10-17", "Statement": [
        {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::files/*"}]}))
    assert requests.get(f"{store.endpoint}/files/{shared}").ok

    records = [one for one in reads(store) if one["through"] == "files"]
    counts = Counter((one.get("principal"), one["source"], one["time"][:13]) for one in records)
    assert set(counts.values()) == {1}
    assert {(user, source) for user, source, _ in counts if user != "root"} == {
        ("many", "lake/n/i"), ("many", "lake/n/d"), ("many", "s3://files/shared"), ("many", "s3://files/loose"),
        ("copier", "lake/n/i"), ("copier", "lake/n/d"), ("linker", "lake/n/d"), (None, "s3://files/shared")}
    assert ("root", "lake/n/i") in {(user, source) for user, source, _ in counts}
    assert "X-Amz" not in json.dumps(records)


def test_a_busy_writer_leaves_one_load_for_each_schema(lake):
    catalog = User(lake.store, "etl", "tablesReadOnly").catalog()
    for _ in range(30):
        catalog.load_table("n.i")
    lake.iceberg().update_schema().union_by_name(pa.schema({"bonus": pa.int64()})).commit()
    catalog.load_table("n.i")
    loads = Counter((len(one["columns"]), one["time"][:13]) for one in reads(lake.store, "--principal", "etl"))
    assert set(loads.values()) == {1} and {width for width, _ in loads} == {4, 5}


def test_directory_credentials_and_volumes_give_every_column(lake):
    store = lake.store
    store.cli("share", "create", lake.path, "s", "d:delta:lake:d", "--history", "on", "--directory-access", "on")
    lake.update("--add", "s:v:volume:lake:d", "--yes")

    def credentials(recipient, path):
        headers = {"Authorization": f"Bearer {lake.recipient(recipient).token}"}
        return requests.post(f"{store.endpoint}/_delta-sharing/v1/shares/lake/schemas/s/{path}", headers=headers).json()

    assert "credentials" in credentials("direct", "tables/d/temporary-table-credentials")
    (grant,) = audit(store, "--event", "query")
    assert (grant["columns"], grant["otherColumns"]) == (ROWS.column_names, "visible")
    keys = credentials("browser", "volumes/v/temporary-volume-credentials")["awsTempCredentials"]
    s3 = boto3.client("s3", "us-east-1", endpoint_url=store.endpoint, aws_access_key_id=keys["accessKeyId"],
                      aws_secret_access_key=keys["secretAccessKey"], aws_session_token=keys["sessionToken"])
    s3.get_object(Bucket="lake", Key=key_of(lake.delta().file_uris()[0]))["Body"].read()
    assert readers(store, "lake/n/d", "dropped_long_ago") == {("direct", "visible"), ("browser", "visible")}


def test_the_record_of_a_wide_table_is_bounded_and_true(own_store):
    names = [f"a_rather_long_name_of_column_{n}" for n in range(1_200)]
    lake = Owner(own_store(), pa.table({name: ["x"] for name in names}), name="lake")
    lake.share("--exclude-columns", names[7], "--mask", f"{names[8]}=null")
    assert lake.recipient("wide").ask("d").ok
    (query,) = audit(lake.store, "--event", "query")
    assert len(json.dumps(query)) < 10_000
    found = [readers(lake.store, lake.location, name) for name in (names[7], names[8], names[-1])]
    assert found == [set(), {("wide", "masked")}, {("wide", "visible")}]


@pytest.mark.ci
def test_disabling_ends_sessions_for_good_and_is_recorded(own_store):
    store = own_store()
    bob = User(store, "bob", "readwrite", "tablesReadOnly")

    def session():
        headers = {"Authorization": f"Bearer {bob.sign_in().json()['access_token']}"}
        return lambda: requests.get(f"{store.endpoint}/_iceberg/v1/warehouses", headers=headers).status_code

    for noun, name in ("user", "bob"), ("key", bob.key):
        status = session()
        assert status() == 200
        store.cli("admin", noun, "update", f"it/{name}", "--disable")
        assert bob.sign_in().status_code == bob.sign_in("a wrong secret").status_code == 401
        store.cli("admin", noun, "update", f"it/{name}", "--enable")
        assert (status(), session()()) == (401, 200)
    status = session()
    store.cli("admin", "user", "update", "it/bob", "--description", "an edit ends no session")
    assert status() == 200
    store.cli("admin", "key", "delete", "it", bob.key, "--yes")

    changes = [(one["action"], one["detail"].split(";")[0]) for one in reversed(audit(store, "--event", "admin", "--text", "BOB"))]
    assert [change for change in changes if " user " in change[1]][:3] == [
        ("admin:CreateUser", "created user bob"), ("admin:DisableUser", "disabled user bob"), ("admin:EnableUser", "enabled user bob")]
    assert [detail for _, detail in changes if " key " in detail] == [
        f"{verb} access key {bob.key} of bob" for verb in ("created", "disabled", "enabled", "removed")]
    refused = audit(store, "--event", "login", "--outcome", "denied", "--user", "bob")
    assert [(one.get("principal"), one.get("user"), one["detail"]) for one in refused] == [
        (*who, why) for why in ("the access key is disabled", "the user is disabled") for who in ((None, "bob"), ("bob", None))]


def test_an_export_is_complete_and_has_no_formula(own_store):
    store, agent = own_store(), '=HYPERLINK("x"),1'
    store.cli("admin", "user", "create", "it", "ada")
    with requests.Session() as session:
        for n in range(1_100):
            session.get(f"{store.endpoint}/nobody/{n}", headers={"User-Agent": agent})
    done = store.cli("admin", "audit", "search", "it", "--csv")
    rows = list(csv.DictReader(io.StringIO(done.stdout)))
    records = audit(store, "--limit", "0")
    assert [row["id"] for row in rows] == [one["id"] for one in records] and len(rows) == 1_101 and not done.stderr
    assert rows[0]["userAgent"] == f"'{agent}"
    assert (json.loads(rows[-1]["changes"]), rows[-1]["detail"]) == (records[-1]["changes"], records[-1]["detail"])
    assert [warning["cause"] for warning in audit(store, "--quiet", kind="AuditWarning")] == ["truncated"]
    store.cli("admin", "config", "set", "it", "audit.enabled", "off", "--yes")
    assert "audit.enabled is off" in store.cli("admin", "audit", "search", "it", "--csv").stderr


def test_credentials_that_come_with_a_new_table_are_recorded(lake):
    etl = User(lake.store, "etl", "tablesReadWrite")
    etl.catalog().create_table("n.new", ROWS.schema)
    (record,) = reads(lake.store, "--principal", "etl")
    assert (record["source"], record["action"]) == ("lake/n/new", "s3tables:CreateTable")
    assert readers(lake.store, "lake/n/new", "salary") == {("etl", "visible")}
