"""`table grant` and `table revoke`, as administrators and analysts use them."""

import os
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pyarrow as pa
import pytest
from harness import duck
from harness import granted_lake as lake
from harness.no_network import no_network
from harness.sites import catalog
from harness.slapd import Slapd, group_dn, password_of, user_dn
from harness.store import Store, wait_for
from minio.credentials import LdapIdentityProvider
from model.server import Credentials, RootClient, checked
from pyiceberg.exceptions import ForbiddenError

TABLES = "arn:aws:s3tables:::bucket/lake/table/*"


def filled(store):
    """`ann` may write the Delta table sales.orders and read the Iceberg table sales.items. `bob`'s group `team` may read hr."""
    lake.fill(store)
    for user in "ann", "bob":
        store.cli("alias", "set", user, store.endpoint, user, f"{user}-secret")
    return store


@pytest.fixture
def store(own_store):
    return filled(own_store(n_drives=1))


def attach(store, user, *statements):
    document = {"Version": "2012-10-17", "Statement": statements}
    checked(RootClient(store).admin("PUT", f"/policies/of-{user}", document))
    store.cli("admin", "user", "update", "it", user, "--policy", f"of-{user}")


def rule(effect, action, resource=TABLES, **like):
    condition = {"Condition": {"StringLike": {f"s3tables:{key}": value for key, value in like.items()}}} if like else {}
    return {"Effect": effect, "Action": action, "Resource": resource} | condition


def said(store, *words, check=True):
    done = store.cli(*words, check=check)
    assert (done.returncode == 0) == check, done
    return done.stdout + done.stderr


def assert_finds(store, user, expected):
    listed = [line.split()[0] for line in store.cli("table", "list", user).stdout.splitlines()[1:]]
    assert sorted(name.removeprefix(f"{user}/") for name in listed) == sorted("lake/" + name.replace(".", "/") for name in expected)
    for name, ids in expected.items():
        assert str(ids[0]) in store.cli("table", "preview", f"{user}/lake/{name.replace('.', '/')}").stdout
    assert {name: lake.read(store, user, name, None) for name in lake.names(store, user)} == expected
    with duck.open_lake(store.endpoint, "lake", user, f"{user}-secret") as db:
        names = [f"{row[1]}.{row[2]}" for row in db.execute("SHOW ALL TABLES").fetchall()]
        assert {name: [row[0] for row in db.execute(f"SELECT id FROM lake.{name}").fetchall()] for name in names} == expected


@pytest.mark.ci
def test_an_analyst_finds_and_queries_her_two_tables_and_nothing_else(tmp_path):
    """DuckDB turns to AWS for a file that no credentials cover, so this runs in a process without a network."""
    with no_network():
        done = subprocess.run([sys.executable, __file__, tmp_path], env=os.environ | {"PYTHONPATH": str(Path(lake.__file__).parents[1])},
                              capture_output=True, text=True, timeout=300)
    assert done.returncode == 0, done.stderr


def analyst_at_work(store):
    assert_finds(store, "ann", {"sales.orders": [1], "sales.items": [2]})
    for name in "hr/pay", "hr/people", "ops/logs":
        assert store.cli("table", "preview", f"ann/lake/{name}", check=False).returncode == 4

    store.cli("table", "rename", "it/lake/sales/orders", "moved", "--to-namespace", "ops")
    store.cli("table", "rename", "it/lake/sales/items", "renamed")
    catalog(store).create_table("sales.items", pa.schema({"id": pa.int64()}))
    assert_finds(store, "ann", {"ops.moved": [1], "sales.renamed": [2]})

    loaded = lake.catalog_of(store, "ann").load_table("sales.renamed")
    lake.revoke(store, "sales/renamed", "ann")
    assert lake.names(store, "ann") == ["ops.moved"]
    with pytest.raises(OSError, match="(?i)access.?denied|forbidden"):
        loaded.scan().to_arrow()
    lake.revoke(store, "ops/moved", "ann")
    assert lake.names(store, "ann") == []
    assert not lake.is_allowed(store.s3(("ann", "ann-secret")).get_object, Bucket="data", Key=f"orders/_delta_log/{0:020}.json")


def test_levels_of_a_grant(store):
    row = pa.table({"id": [7]})
    with pytest.raises((ForbiddenError, OSError)):
        lake.catalog_of(store, "ann").load_table("sales.items").append(row)
    assert "instead of read" in said(store, "table", "grant", "it/lake/sales/items", "ann", "write")
    assert "already has" in said(store, "table", "grant", "it/lake/sales/items", "ann", "write")
    lake.catalog_of(store, "ann").load_table("sales.items").append(row)
    with pytest.raises(ForbiddenError):
        lake.catalog_of(store, "ann").drop_table("sales.items")

    assert lake.may_write(store, "ann", "data/orders")
    lake.revoke(store, "sales/orders", "ann", "write")
    assert not lake.may_write(store, "ann", "data/orders") and lake.read(store, "ann", "sales.orders", "data/orders") == [1]

    lake.grant(store, "ops", "cat", "write")
    own = lake.catalog_of(store, "cat")
    own.create_namespace("ops.scratch")
    own.create_table("ops.scratch.t", row.schema).append(row)
    assert own.load_table("ops.scratch.t").scan().to_arrow() == row
    with pytest.raises(ForbiddenError):
        own.rename_table("ops.scratch.t", "sales.t")


def test_a_grant_has_a_plan_and_a_record(store):
    (plan,) = store.cli_json("table", "grant", "it/lake/ops", "team", "write", "--dry-run")
    assert (plan["widens"], plan["affected"]) == (["group team: can now read and write namespace lake/ops"], ["user bob"])
    (plan,) = store.cli_json("table", "revoke", "it/lake/hr", "team", "--dry-run")
    assert (plan["widens"], plan["narrows"]) == ([], ["group team: loses the grant to read namespace lake/hr"])
    lake.assert_access(store)
    assert "user cat: can now read namespace lake/hr" in said(store, "admin", "group", "update", "it/team", "--add", "cat")
    assert "read on namespace lake/hr (group team)" in said(store, "admin", "user", "info", "it/cat")
    assert "read on namespace lake/hr" in said(store, "admin", "group", "info", "it/team")

    lake.revoke(store, "sales/items", "ann")

    def changes():
        records = store.cli_json("admin", "audit", "search", "it", "--source", "lake/sales/items")
        return [change for record in records for change in record.get("changes", []) if change["object"] == "tableGrant"]

    wait_for(lambda: len(changes()) == 2, "both records")
    revoked, granted = changes()
    assert granted["widens"] == ["user ann: can now read lake/sales/items"]
    assert granted["after"] == revoked["before"] and "after" not in revoked


def test_a_grant_without_effect_and_access_that_remains_are_reported(store):
    attach(store, "bob", rule("Deny", "s3tables:*", tableName="logs"))
    text = said(store, "table", "grant", "it/lake/ops", "team", "read")
    assert "user bob can't read lake/ops/logs, because of a Deny in policy of-bob" in text
    assert lake.names(store, "bob") == lake.GRANTED["bob"]
    store.cli("admin", "user", "update", "it/cat", "--disable")
    assert "user cat is disabled" in said(store, "table", "grant", "it/lake/ops", "cat", "read")

    text = said(store, "table", "revoke", "it/lake/hr/pay", "bob")
    assert "can still read lake/hr/pay, by read grant on namespace lake/hr of group team" in text
    store.cli("admin", "user", "update", "it/ann", "--policy", "readonly")
    assert "can still read lake/sales/orders, by policy readonly" in said(store, "table", "revoke", "it/data/orders", "ann")
    assert "warning" not in said(store, "table", "revoke", "it/lake/hr", "team")


def test_mistakes_get_a_remedy(store):
    store.cli("admin", "group", "create", "it/cat")
    lake.write(store, "data/unnamed", 1)
    for target, grantee, expected in [
        ("lake/ops", "cat", "user:cat or group:cat"),
        ("lake/ops", "nobody", "admin user list"),
        ("lake/ops/missing", "ann", "table list"),
        ("lake", "ann", "name a namespace or a table"),
        ("data/unnamed", "ann", "table register ALIAS/WAREHOUSE/NAMESPACE/TABLE --location s3://data/unnamed"),
    ]:
        assert expected in said(store, "table", "grant", f"it/{target}", grantee, "read", check=False)
    lake.grant(store, "ops", "group:cat")
    assert lake.names(store, "cat") == []


def test_the_grant_on_a_dropped_table_can_be_revoked(store):
    uuid = lake.uuid_of(store, "sales.items")
    store.cli("table", "remove", "it/lake/sales/items")
    assert f"read on dropped table lake/{uuid}" in said(store, "admin", "user", "info", "it/ann")
    lake.revoke(store, uuid, "ann")
    store.cli("table", "undrop", "it/lake/sales/items")
    assert lake.names(store, "ann") == ["sales.orders"]


def test_nobody_grants_what_they_do_not_have(store):
    def may_grant(path, access):
        done = store.cli("table", "grant", f"bob/lake/{path}", "cat", access, check=False)
        assert done.returncode in (0, 4), done.stderr
        return done.returncode == 0

    assert not may_grant("hr/pay", "read")
    steward = rule("Allow", "s3tables:PutTablePolicy", namespace=["hr", "hr.*", "ops"])
    attach(store, "bob", steward, rule("Deny", "s3:GetObject", "arn:aws:s3:::lake/pay/*"))
    for path, access in ("hr/people", "write"), ("hr/pay", "read"), ("hr", "read"), ("ops/logs", "read"):
        assert not may_grant(path, access), path
    assert lake.names(store, "cat") == []
    assert may_grant("hr/people", "read")
    attach(store, "bob", steward)
    assert "user cat: can now read namespace lake/hr" in said(store, "table", "grant", "bob/lake/hr", "cat", "read", "--dry-run")
    assert may_grant("hr", "read") and lake.names(store, "cat") == ["hr.pay", "hr.people"]


def test_users_and_groups_of_a_directory(own_store, tmp_path):
    store = own_store(n_drives=1)
    store.cli("table", "warehouse", "create", "it/lake")
    catalog(store).create_namespace("sales")
    store.s3().create_bucket(Bucket="data")
    lake.write(store, "data/orders", 1)
    lake.register(store, "sales.orders", "data/orders")

    def reads(name):
        try:
            held = LdapIdentityProvider(store.endpoint, name, password_of(name)).retrieve()
        except ValueError:
            return False
        credentials = Credentials(held.access_key, held.secret_key, held.session_token)
        return RootClient(store).signed("GET", f"/data/orders/_delta_log/{0:020}.json", credentials=credentials).status == 200

    with Slapd(tmp_path / "slapd") as directory:
        directory.add_group("team", directory.add_user("ana"))
        directory.add_user("cem")
        directory.configure(store)
        assert not reads("ana") and not reads("cem")
        lake.grant(store, "sales", f"ldap:{group_dn('team')}")
        lake.grant(store, "sales/orders", "ldap:cem")
        assert f"members of ldap:{group_dn('team').lower()}" in said(store, "table", "access", "it/lake/sales/orders")
        assert reads("ana") and reads("cem")
        lake.revoke(store, "sales", f"ldap:{group_dn('team')}")
        lake.revoke(store, "sales/orders", f"ldap:{user_dn('cem')}")
        assert not reads("ana") and not reads("cem")


if __name__ == "__main__":
    with closing(Store(Path(sys.argv[1]), n_drives=1)) as own:
        analyst_at_work(filled(own.start()))
