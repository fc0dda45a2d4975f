"""The Delta tables of the catalog are shared by name and with their namespace."""

import json
from contextlib import closing

import boto3
import pyarrow as pa
import pytest
import requests
from deltalake import write_deltalake
from harness.rule_readers import Reader, data_files, status_of, vended
from harness.sites import add_user, catalog
from harness.store import Store, wait_for
from pyiceberg.exceptions import NoSuchTableError

ROWS = pa.table({"id": [1, 2, 3], "region": ["eu", "us", "eu"]})
OTHER = pa.table({"id": [7, 8], "region": ["eu", "us"]})
EU = "--row-filter", "region = 'eu'"


class Owner:
    """Has a namespace, a share and a folder in the bucket `files`, which are all called `name`."""

    def __init__(self, store, name):
        self.store, self.name, self.cli = store, name, store.cli
        self.catalog, self.share, self.all = catalog(store), f"it/{name}", f"*:iceberg:lake:{name}"
        self.catalog.create_namespace(name)

    def path(self, table):
        return f"it/lake/{self.name}/{table}"

    def write(self, folder, rows=ROWS, bucket="files"):
        location = f"s3://{bucket}/{self.name}-delta/{folder}"
        write_deltalake(location, rows, storage_options=self.store.storage_options())
        return location

    def register(self, table, location):
        self.cli("table", "register", self.path(table), "--location", location)
        return location

    def add(self, table, rows=ROWS, **place):
        return self.register(table, self.write(table, rows, **place))

    def drop(self, table):
        self.cli("table", "remove", self.path(table))

    def create(self, *words):
        self.cli("share", "create", self.share, "s", *words)
        token = self.store.cli_json("share", "token", "create", self.share)[0]["profile"]["bearerToken"]
        return Reader(self.store.endpoint, self.name, token, self.store.home)

    def update(self, *words):
        return self.cli("share", "update", self.share, *words)

    def schema(self, name="s"):
        self.cli("share", "sync", self.share)
        (found,) = [one for one in self.store.cli_json("share", "info", self.share)[0]["schemas"] if one["name"] == name]
        return found

    def tables(self, schema="s"):
        return {table["name"]: table for table in self.schema(schema).get("tables", [])}

    def skipped(self, schema="s"):
        return {table["name"]: table["reason"] for table in self.schema(schema).get("skipped", [])}

    def sharer(self, role, *statements):
        """Returns the alias of a user who may manage shares."""
        name = f"{self.name}-{role}"
        sharing = {"Effect": "Allow", "Action": "admin:DeltaSharing*", "Resource": "*"}
        (file := self.store.home / "policy.json").write_text(json.dumps({"Version": "2012-10-17", "Statement": [sharing, *statements]}))
        self.cli("admin", "policy", "create", "it", name, str(file))
        add_user(self.store, name, "--policy", name)
        self.cli("alias", "set", name, self.store.endpoint, name, f"{name}-secret")
        return name


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    with closing(Store(tmp_path_factory.mktemp("entries"), n_drives=1)) as store:
        store.start().cli("table", "warehouse", "create", "it/lake")
        store.s3().create_bucket(Bucket="files")
        yield store


@pytest.fixture
def owner(store, request):
    return Owner(store, request.node.name.removeprefix("test_")[:24].strip("_"))


def ids(reader, table):
    return [row["id"] for row in reader.pandas(table)]


@pytest.mark.ci
def test_by_name_across_rename_drop_and_undrop(owner):
    location = owner.add("orders")
    reader = owner.create(owner.path("orders"))
    owner.update("--add", f"s:folder:delta:files:{location.removeprefix('s3://files/')}")
    owner.cli("table", "rename", owner.path("orders"), "sales")
    shown = owner.tables()["orders"]
    assert (shown["sourceType"], shown["table"], f"s3://{shown['bucket']}/{shown['location']}") == ("delta", "sales", location)
    assert reader.ids("orders") == [1, 2, 3]
    (file,) = reader.lines("orders")
    loaded = reader.iceberg("orders")
    (uri,) = data_files(loaded)

    owner.drop("sales")
    assert owner.tables()["orders"]["removed"]
    assert reader.ask("orders").status_code == 404
    assert (requests.get(file["url"], timeout=60).status_code, status_of(vended(loaded), uri) == 200) == (403, False)
    with pytest.raises(NoSuchTableError):
        reader.iceberg("orders")
    assert ids(reader, "folder") == [1, 2, 3]

    owner.cli("table", "undrop", owner.path("sales"))
    assert ids(reader, "orders") == [1, 2, 3]
    owner.drop("sales")
    owner.register("orders", location)
    assert reader.ask("orders").status_code == 404, "a later entry is not shared"
    owner.update("--reattach", "s/orders")
    assert ids(reader, "orders") == [1, 2, 3]


@pytest.mark.ci
def test_namespace_has_both_formats(owner):
    owner.catalog.create_table(f"{owner.name}.ice", ROWS.schema).append(ROWS)
    owner.add("orders")
    owner.add("tmp_x")
    reader = owner.create(owner.all, "--exclude", "tmp_*", *EU)
    assert (set(owner.tables()), ids(reader, "orders"), ids(reader, "ice")) == ({"ice", "orders"}, [1, 3], [1, 3])
    owner.add("later", OTHER)
    wait_for(lambda: reader.ask("later").ok, "the table is discovered")
    owner.cli("table", "rename", owner.path("orders"), "sales")
    owner.cli("table", "rename", owner.path("tmp_x"), "x")
    assert set(owner.tables()) == {"ice", "later", "sales"}
    assert "excluded" in owner.skipped()["x"]
    owner.drop("sales")
    assert reader.ask("sales").status_code == 404
    assert set(owner.tables()) == {"ice", "later"}
    owner.cli("table", "undrop", owner.path("sales"))
    assert "sales" in owner.tables()
    assert reader.ids("sales") == [1, 3]


def test_own_options_pass_to_a_rebuild(owner):
    owner.add("orders")
    reader = owner.create(owner.all)
    owner.update("--table", "s/orders", *EU, "--delete-protection", "on")
    owner.add("orders__dbt_tmp", OTHER)
    assert set(owner.tables()) == {"orders"}
    owner.cli("table", "rename", owner.path("orders"), "old")
    owner.cli("table", "rename", owner.path("orders__dbt_tmp"), "orders")
    assert (set(owner.tables()), ids(reader, "orders")) == ({"orders"}, [7])
    assert "bypass" in owner.skipped()["old"]


@pytest.mark.parametrize("how", ["name", "location", "prefix"])
def test_a_namespace_bypasses_no_restriction(store, how):
    owner = Owner(store, f"bypass_{how}")
    location = owner.add("orders")
    folder = location.removeprefix("s3://files/").rsplit("/", 1)[0]
    owner.create({"name": owner.path("orders"), "location": location, "prefix": f"*:delta:files:{folder}"}[how], *EU)
    owner.register("free", owner.write("free", OTHER, bucket="lake"))
    s3 = store.s3()
    for one in s3.list_objects_v2(Bucket="files", Prefix=f"{folder}/orders/")["Contents"]:
        s3.copy_object(Bucket="lake", Key=one["Key"], CopySource={"Bucket": "files", "Key": one["Key"]})
    owner.register("copy", f"s3://lake/{folder}/orders")
    owner.update("--add", f"all:{owner.all}", "--exempt", "on")
    assert set(owner.tables("all")) == {"free"}
    owner.drop("orders")
    owner.register("again", location)
    assert set(owner.tables("all")) == {"free"}
    skipped = owner.skipped("all")
    assert set(skipped) == {"again", "copy"} and all("bypass" in reason for reason in skipped.values()), skipped


@pytest.mark.parametrize("how", ["name", "namespace"])
def test_a_prefix_bypasses_no_restriction(store, how):
    owner = Owner(store, f"prefix_{how}")
    owner.register("sales", owner.write("orders"))
    owner.write("free", OTHER)
    owner.create(owner.path("sales") if how == "name" else owner.all, *EU)
    owner.update("--add", f"all:*:delta:files:{owner.name}-delta", "--exempt", "on")
    assert set(owner.tables("all")) == {"free"}
    assert "bypass" in owner.skipped("all")["orders"]


def test_following_the_name(owner):
    owner.add("orders")
    reader = owner.create(owner.path("orders"), "--by-name", "on", *EU)
    owner.cli("table", "rename", owner.path("orders"), "old")
    assert ids(reader, "orders") == [1, 3]
    owner.register("orders", owner.write("rebuilt", OTHER, bucket="lake"))
    assert ids(reader, "orders") == [7]
    assert owner.tables()["orders"]["bucket"] == "lake"


def test_pinned_share(owner):
    owner.add("orders")
    reader = owner.create(owner.all, "--publish", "manual")
    owner.cli("table", "rename", owner.path("orders"), "old")
    owner.register("orders", owner.write("rebuilt", OTHER))
    owner.schema()
    assert ids(reader, "orders") == [1, 2, 3]
    owner.cli("share", "publish", owner.share)
    assert ids(reader, "orders") == [7, 8]
    owner.drop("orders")
    assert reader.ask("orders").status_code == 404


def test_delayed_share_follows_the_name_after_its_delay(owner):
    owner.add("orders")
    reader = owner.create(owner.path("orders"), "--by-name", "on", "--publish", "delay:1s")
    wait_for(lambda: reader.ask("orders").ok, "the first version is published")
    owner.cli("table", "rename", owner.path("orders"), "old")
    owner.register("orders", owner.write("rebuilt", OTHER))
    wait_for(lambda: owner.tables()["orders"]["location"].endswith("rebuilt"), "the successor is shared")
    assert ids(reader, "orders") == [7, 8]


def test_folder_credentials_end_with_the_drop(owner):
    location = owner.add("orders")
    reader = owner.create(owner.path("orders"), "--directory-access", "on")
    url = f"{reader.endpoint}/_delta-sharing/v1/shares/{owner.name}/schemas/s/tables/orders/temporary-table-credentials"
    given = requests.post(url, json={}, headers={"Authorization": f"Bearer {reader.token}"}, timeout=60).json()
    keys = given["credentials"]["awsTempCredentials"]
    s3 = boto3.client("s3", endpoint_url=reader.endpoint, region_name="us-east-1", aws_access_key_id=keys["accessKeyId"],
                      aws_secret_access_key=keys["secretAccessKey"], aws_session_token=keys["sessionToken"])
    commit = f"{location}/_delta_log/{0:020}.json"
    assert status_of(s3, commit) == 200
    owner.drop("orders")
    assert status_of(s3, commit) in (400, 403)


def test_share_of_a_branch_skips_it(owner):
    owner.add("orders")
    owner.create(owner.all, "--publish", "ref:main")
    assert "branch or tag" in owner.skipped()["orders"]


def test_apply_keeps_the_name(owner):
    owner.add("orders")
    reader = owner.create(owner.path("orders"), "--delete-protection", "on")
    config = owner.store.cli_json("apply", "it", "--export")[0]
    (share,) = [one for one in config["shares"] if one["name"] == owner.name]
    (table,) = share["schemas"][0]["tables"]
    assert table["iceberg"] == {"warehouse": "lake", "namespace": owner.name, "table": "orders"} and "delta" not in table
    before = owner.tables()["orders"]["id"]
    table["options"]["rowFilter"] = EU[1]
    (file := owner.store.home / "shares.json").write_text(json.dumps({"shares": [share]}))
    owner.cli("apply", "it", "-f", str(file))
    assert (owner.tables()["orders"]["id"], ids(reader, "orders")) == (before, [1, 3])


def test_sharers_permissions(owner):
    owner.add("outside")
    owner.add("inside", bucket="lake")

    def share(alias, spec):
        owner.cli("share", "remove", owner.share, check=False)
        return owner.cli("share", "create", f"{alias}/{owner.name}", "s", spec, check=False)

    def allow(action, resource):
        return {"Effect": "Allow", "Action": action, "Resource": resource}

    outside = f"t:iceberg:lake:{owner.name}:outside"
    warehouse = owner.sharer("warehouse", allow(["s3:GetObject", "s3:ListBucket"], "arn:aws:s3:::lake*"))
    assert "permission to read" in share(warehouse, outside).stderr
    assert share(warehouse, owner.all).returncode == 0
    assert set(owner.tables()) == {"inside"}
    assert "outside the warehouse's bucket" in owner.skipped()["outside"]
    owner.update("--reattach", "s/*")
    assert set(owner.tables()) == {"inside", "outside"}

    granted = owner.sharer("granted")
    owner.cli("table", "grant", f"it/lake/{owner.name}", granted, "read")
    everything = allow(["s3:GetObject", "s3:ListBucket"], "arn:aws:s3:::*")
    for alias in granted, owner.sharer("all", everything):
        assert share(alias, outside).returncode == 0
        assert share(alias, owner.all).returncode == 0
        assert set(owner.tables()) == {"inside", "outside"}

    not_files = owner.sharer("nofiles", everything, allow("s3:GetObject", "arn:aws:s3:::files/secret/*") | {"Effect": "Deny"})
    assert share(not_files, owner.all).returncode == 0
    assert set(owner.tables()) == {"inside"}
    not_tables = owner.sharer("notables", everything, allow("s3tables:GetTable", "*") | {"Effect": "Deny"})
    assert "permission to read" in share(not_tables, outside).stderr
