"""`table access`, `policy explain` and the reports of what a change widens, compared with real requests."""

import json
import random

import pytest
from cryptography.hazmat.primitives.asymmetric import rsa
from harness import granted_lake as lake
from harness.selection import LONG
from harness.sites import catalog
from identity.test_web_identity import number
from model.server import Credentials, RootClient, checked

from catalog.test_grants import TABLES, attach, rule, said

USERS, NAMESPACES = list(lake.GRANTED), ["sales", "sales.eu", "hr", "ops"]


@pytest.fixture
def store(own_store):
    return lake.fill(own_store(n_drives=1))


def policy(*statements):
    return {"Version": "2012-10-17", "Statement": statements}


class World:
    """Makes random changes of access, each after asking for its plan."""

    def __init__(self, store, seed):
        self.root, self.random = RootClient(store), random.Random(seed)
        catalog(store).create_namespace("sales.eu")
        self.names = {lake.uuid_of(store, name): tuple(name.split(".")) for name in lake.IDS}
        self.folders = {}
        for uuid, name in self.names.items():
            delta = lake.FOLDERS.get(".".join(name))
            self.folders[uuid] = delta or catalog(store).load_table(name).location().removeprefix("s3://")
        for name in "p0", "p1", "p2":
            self.admin("PUT", f"/policies/{name}", policy(self.statement()))

    def admin(self, method, path, body):
        response = checked(self.root.admin(method, path, body))
        return response.json() if response.data else None

    def target(self, uuid):
        namespace, name = self.names[uuid]
        return {"warehouse": "lake", "namespace": namespace.split("."), "table": name}

    def statement(self):
        pick = self.random.choice
        effect, uuid = pick(["Allow", "Deny"]), pick(list(self.names))
        action = pick(["s3tables:*", "s3tables:GetTableData", ["s3tables:GetTable", "s3tables:PutTableData"], "*"])
        return pick([
            rule(effect, action, tableName=pick(["orders", "p*", "secret"])),
            rule(effect, action, namespace=pick(["sales", "sales*", "hr"])),
            rule(effect, action, TABLES.replace("*", uuid)),
            rule(effect, pick(["s3:GetObject", "s3:*"]), f"arn:aws:s3:::{pick([self.folders[uuid], 'data', 'lake'])}/*"),
        ])

    def edit(self):
        pick = self.random.choice
        policies = self.random.sample(["p0", "p1", "p2", "tablesReadOnly"], pick([0, 1, 2]))
        target = pick([self.target(pick(list(self.names))), {"warehouse": "lake", "namespace": pick(NAMESPACES).split(".")}])
        grant = {"target": target, "grantee": pick([*USERS, "team"]), "access": pick(["read", "write"])}
        of_bucket = rule(pick(["Allow", "Deny"]), "s3:GetObject", "arn:aws:s3:::data/orders/*") | {"Principal": {"AWS": pick(USERS)}}
        return pick([
            ("PUT", f"/policies/p{pick('012')}", policy(self.statement(), self.statement())),
            ("PUT", f"/users/{pick(USERS)}", {"policies": policies, "enabled": pick([True] * 5 + [False])}),
            ("PUT", "/user-groups/team", {"policies": policies, "enabled": pick([True] * 3 + [False])}),
            ("PUT", "/user-groups/team", {pick(["addMembers", "removeMembers"]): [pick(USERS)]}),
            ("PUT", "/buckets/data/policy", {"policy": pick([json.dumps(policy(of_bucket)), ""])}),
            ("POST", "/table-access/grant", grant),
            ("POST", "/table-access/revoke", grant),
        ])

    def change(self):
        """Returns the plan, and whether it was that of a rename."""
        if self.random.random() < 0.65:
            method, path, body = self.edit()
            plan = self.admin(method, f"/plan{path}", body)
            self.admin(method, path, body)
            return plan, False
        uuid = self.random.choice(list(self.names))
        free = [(namespace, name) for namespace in NAMESPACES for name in ("orders", "pay", "secret", "other")]
        source = self.target(uuid)
        self.names[uuid] = self.random.choice([name for name in free if name not in self.names.values()])
        both = {"source": source, "destination": self.target(uuid)}
        plan = self.admin("POST", "/table-access/plan-rename", both)
        body = {side: {"namespace": one["namespace"], "name": one["table"]} for side, one in both.items()}
        checked(self.root.catalog("POST", "/lake/tables/rename", body))
        return plan, True

    def compare(self):
        """Checks the answers about each user and table, and returns the pairs for which a read succeeds."""
        readable = set()
        for uuid, (namespace, name) in self.names.items():
            listed = self.admin("POST", "/table-access", self.target(uuid))["identities"]
            rows = {row["name"]: row for row in listed if "blocked" not in row}
            folder, path = self.folders[uuid], f"lake/{namespace}/{name}"
            for user in USERS:
                key, row = Credentials(user, f"{user}-secret"), rows.get(user, {})
                reads = self.root.signed("GET", f"/{folder}/probe", credentials=key).status != 403
                readable |= {(user, uuid)} if reads else set()
                assert row.get("read", "none") == ("full" if reads else "none"), (user, path, row)
                assert not reads or row["reasons"], (user, path)
                if folder in lake.FOLDERS.values():
                    writes = self.root.signed("PUT", f"/{folder}/_probe", b"", credentials=key).status != 403
                    assert row.get("write", "none") == ("full" if writes else "none"), (user, path, row)
                levels = namespace.replace(".", "\x1f")
                loads = self.root.catalog("HEAD", f"/lake/namespaces/{levels}/tables/{name}", credentials=key).status == 204
                assert not row or row["throughCatalog"] == loads, (user, path, row)
                lists = self.root.catalog("GET", f"/lake/namespaces/{levels}/tables", credentials=key).status == 200
                action, resource, expected = self.random.choice([
                    ("s3:GetObject", self.random.choice([path, f"s3://{folder}/probe", f"s3://{folder}"]), reads),
                    ("s3tables:GetTable", self.random.choice([path, TABLES.replace("*", uuid), f"s3://{folder}/probe"]), loads),
                    ("s3tables:ListTables", f"lake/{namespace}", lists),
                ])
                explained = self.admin("POST", "/explain", {"user": user, "action": action, "resource": resource})
                assert explained["allowed"] == expected, (user, action, resource, explained)
        return readable


@pytest.mark.parametrize("seed", [pytest.param(1, marks=pytest.mark.ci), *range(2, 20 if LONG else 4)])
def test_answers_about_access_agree_with_real_requests(store, seed):
    world = World(store, seed)
    before, n_gains = world.compare(), 0
    for step in range(15 if seed == 1 else 60):
        plan, is_rename = world.change()
        after = world.compare()
        for lines, verb, pairs in (plan["widens"], "can now read", after - before), (plan["narrows"], "can no longer read", before - after):
            users = {user for user, _ in pairs}
            if is_rename:
                enabled = {user for user in USERS if world.admin("GET", f"/users/{user}", None)["enabled"]}
                assert {user for user in enabled if any(line.startswith(f"user {user}: {verb}") for line in lines)} == users, (step, plan)
            assert lines or not users, (step, plan)
            assert all(any(user in one for one in plan["affected"]) for user in users), (step, plan)
        before, n_gains = after, n_gains + bool(after - before)
    assert n_gains


def test_everybody_who_can_read_is_listed_with_the_reason(store, tmp_path):
    root = RootClient(store)
    from_office = {"Condition": {"IpAddress": {"aws:SourceIp": "10.0.0.0/8"}}}
    attach(store, "cat", rule("Allow", "s3:GetObject", "arn:aws:s3:::data/*") | from_office)
    store.cli("admin", "group", "update", "it/team", "--policy", "readwrite")
    public = rule("Allow", "s3:GetObject", "arn:aws:s3:::data/orders/_delta_log/*") | {"Principal": "*"}
    for owner, name, own in ("root", "etl", rule("Allow", "s3tables:Get*")), ("ann", "narrow", rule("Allow", "*", tableName="items")):
        checked(root.admin("POST", f"/users/{owner}/keys", {"accessKey": name, "secretKey": f"{name}-secret", "policy": policy(own)}))
    key = rsa.generate_private_key(public_exponent=65537, key_size=2048).public_key().public_numbers()
    (tmp_path / "jwks").write_text(json.dumps({"keys": [{"kty": "RSA", "kid": "1", "n": number(key.n), "e": number(key.e)}]}))
    store.cli("admin", "idp", "openid", "add", "it", "sso", "config_url=https://id.invalid", f"jwks_file={tmp_path / 'jwks'}",
              "client_id=lake", "allowed_policies=readonly,diagnostics")
    store.cli("share", "create", "it/partners", "s", "s3://data/orders", "--row-filter", "id > 0")
    store.cli("recipient", "create", "it/acme", "--share", "partners")

    def rows(target):
        (found,) = store.cli_json("table", "access", target)
        return found, {row["name"]: (row["read"], row["write"], [one["text"] for one in row["reasons"]]) for row in found["identities"]}

    found, listed = rows("it/lake/sales/orders")
    assert listed == {
        "root": ("full", "full", ["the root's permissions"]),
        "ann": ("full", "full", ["write grant on table lake/sales/orders"]),
        "bob": ("full", "full", ["policy readwrite of group team"]),
        "cat": ("limited", "none", ["policy of-cat"]),
        "etl": ("full", "none", ["the root's permissions", "the key's policy"]),
        "sso": ("full", "none", ["policy readonly"]),
    }
    assert [(one["share"], one["recipient"], "rowFilter" in one["access"]) for one in found["recipients"]] == [("partners", "acme", True)]
    assert rows("s3://data/orders")[0] == found
    text = said(store, "table", "access", "it/lake/sales/orders")
    assert "can read if aws:SourceIp IpAddress 10.0.0.0/8 (policy of-cat)" in text
    assert "tokens that name readonly" in text and "acme" in text

    store.s3().put_bucket_policy(Bucket="data", Policy=json.dumps(policy(public)))
    assert rows("it/lake/sales/orders")[1]["anonymous"] == ("limited", "none", ["the bucket's policy"])
    lake.write(store, "data/unnamed", 1)
    assert set(rows("s3://data/unnamed")[1]) == {"root", "bob", "cat", "sso"}
    assert "table list" in said(store, "table", "access", "s3://data/mistyped", check=False)
    assert [grant["grantee"] for grant in rows("it/lake/sales")[0]["grants"]] == ["ann", "ann"]


def test_explain_names_the_grant_or_the_deny(store):
    def explain(user, action, resource):
        return said(store, "admin", "policy", "explain", f"it/{user}", action, resource)

    for action, resource in ("s3tables:GetTableData", "lake/hr/pay"), ("s3:GetObject", "lake/pay/part.parquet"):
        text = explain("bob", action, resource)
        assert text.startswith("Allowed") and "read grant on namespace lake/hr of group team" in text
    assert explain("bob", "s3tables:GetConfig", "lake").startswith("Allowed")
    assert explain("cat", "s3tables:GetConfig", "lake").startswith("Denied")
    for denial in rule("Deny", "s3tables:*", tableName="pay"), rule("Deny", "s3:GetObject", "arn:aws:s3:::lake/pay/*"):
        attach(store, "bob", denial)
        text = explain("bob", "s3tables:GetTableData", TABLES.replace("*", lake.uuid_of(store, "hr.pay")))
        assert text.startswith("Denied") and "of-bob" in text


def test_edits_and_renames_say_what_they_widen(store, tmp_path):
    def put(verb, statement, check=True):
        (tmp_path / "policy").write_text(json.dumps(policy(statement)))
        return said(store, "admin", "policy", verb, "it/own", str(tmp_path / "policy"), check=check)

    assert '"s3tables:tableName": "people"' in put("create", rule("Deny", "s3tables:*", TABLES.replace("*", "people")), check=False)
    put("create", rule("Deny", "s3tables:*", "arn:aws:s3tables:::bucket/lake/*", namespace="ops"))
    store.cli("admin", "user", "update", "it/bob", "--policy", "own")
    assert "widens access: policy own: loses the statement that denies" in put("update", rule("Deny", "s3tables:*", tableName="people"))

    lifted = "user bob: can now read lake/hr/staff, because the Deny in policy own no longer applies"
    assert lifted in said(store, "table", "rename", "it/lake/hr/people", "staff", "--dry-run")
    assert lake.names(store, "bob") == ["hr.pay"]
    assert f"widens access: {lifted}" in said(store, "table", "rename", "it/lake/hr/people", "staff")

    store.cli("share", "create", "it/partners", "s", "*:iceberg:lake:hr")
    store.cli("recipient", "create", "it/acme", "--share", "partners")
    moved = said(store, "table", "rename", "it/lake/sales/items", "items", "--to-namespace", "hr")
    assert "user bob: can now read lake/hr/items, by read grant on namespace lake/hr of group team" in moved
    assert "share partners: shares namespace lake/hr with acme, which now includes lake/hr/items" in moved and "user ann" not in moved

    lake.write(store, "data/new", 1)
    assert "user bob: can now read lake/hr/new" in said(store, "table", "register", "it/lake/hr/new", "--location", "s3://data/new")

    version = {"version-id": 1, "schema-id": 0, "timestamp-ms": 1, "summary": {}, "default-namespace": ["ops"],
               "representations": [{"type": "sql", "dialect": "spark", "sql": "SELECT 1"}]}
    view = {"name": "v", "schema": {"type": "struct", "fields": []}, "properties": {}, "view-version": version}
    checked(RootClient(store).catalog("POST", "/lake/namespaces/ops/views", view))
    assert "user bob: can now read lake/hr/v" in said(store, "table", "rename", "it/lake/ops/v", "v", "--to-namespace", "hr")
