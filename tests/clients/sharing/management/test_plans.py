"""Preconditions and plans of admin changes, and what recipients can read during `apply`."""

import json
import uuid
from concurrent.futures import ThreadPoolExecutor

import pyarrow as pa
import pytest
import requests
from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from harness.cluster import Cluster
from harness.rule_owner import Owner
from harness.store import Store, wait_for

ROWS = pa.table({"id": [1, 2], "customer": [1, 2], "account": [2, 1], "salary": [10, 20]})


class Api:
    def __init__(self, store, credentials=None, base="/_lakeport/admin/v1"):
        self.url, self.credentials = store.endpoint + base, Credentials(*(credentials or (store.user, store.password)))

    def send(self, method, path, body=None, revision=None):
        headers = {} if revision is None else {"If-Match": f'"{revision}"'} if revision else {"If-None-Match": "*"}
        data = json.dumps(body) if isinstance(body, dict) else body or ""
        request = AWSRequest(method, self.url + path, headers, data.encode())
        S3SigV4Auth(self.credentials, "s3", "us-east-1").add_auth(request)
        return requests.request(method, self.url + path, headers=dict(request.headers), data=data, timeout=120)

    def __call__(self, *request, **options):
        response = self.send(*request, **options)
        assert response.ok, (request, response.text)
        return response.json() if response.content else None

    def conflict(self, *request, **options):
        response = self.send(*request, **options)
        assert response.status_code == 412, (request, response.text)
        return "\n".join(response.json()["error"]["changes"])

    def plan(self, method, path, body=None, **options):
        """Also checks that nothing changes."""
        lists = "/shares", "/sharing/config", "/users", "/user-groups", "/policies", "/config"
        before = [self("GET", one) for one in lists]
        plan = self(method, f"/plan{path}", body, **options)
        assert [self("GET", one) for one in lists] == before
        return plan


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    started = Store(tmp_path_factory.mktemp("plans"), n_drives=1).start()
    yield started
    started.close()


@pytest.fixture
def api(store):
    return Api(store)


@pytest.fixture
def name():
    return f"n{uuid.uuid4().hex[:10]}"


def policy(*actions, effect="Allow", resource="*", **more):
    return {"Version": "2012-10-17", "Statement": [{"Effect": effect, "Action": actions, "Resource": resource, **more}]}


def alter(**options):
    return {"alter": [{"schema": "s", "name": "d", "options": options}]}


@pytest.mark.ci
def test_a_stale_edit_is_explained_and_a_plan_changes_nothing(store, api):
    owner = Owner(store, ROWS).share()
    reader, path, seen = owner.recipient(), f"/shares/{owner.name}", owner.info()["revision"]
    narrower = api.plan("PATCH", path, alter(columns=["id"]), revision=seen)
    assert (narrower["widens"], narrower["narrows"][0]) == ([], f"{owner.name}.s.d: columns: (not set) -> id")
    api("PATCH", path, alter(columns=["id"]), revision=seen)

    wider = alter(columns=["id", "salary"])
    for request in ("PATCH", path, wider), ("PATCH", f"/plan{path}", wider), ("DELETE", path), ("POST", f"{path}/tokens", {}):
        assert "table s.d: columns: (not set) -> id" in api.conflict(*request, revision=seen)
    assert api.conflict("PATCH", path, wider | {"basedOn": seen}).startswith("root at ")
    plan = api.plan("PATCH", path, wider)
    assert "salary" in plan["widens"][0] and plan["affected"] == [f"recipient {owner.name}-r"]
    assert "salary" not in reader.ask("d").text
    assert api("PATCH", path, wider)["widens"] == plan["widens"]


def test_publications_and_discovery_are_planned_and_cause_no_conflict(store, api):
    owner = Owner(store, ROWS).share("--publish", "manual")
    reader, path = owner.recipient(), f"/shares/{owner.name}"
    source = {"addSources": [{"schema": "all", "source": {"iceberg": {"warehouse": owner.name, "namespace": "n"}}}]}
    assert ".all.i: now shares" in str(api.plan("PATCH", path, source)["widens"])
    seen = api("PATCH", path, source)["revision"]
    owner.append(ROWS)
    owner.catalog.create_table("n.later", ROWS.schema).append(ROWS)
    wait_for(lambda: "later" in [table["name"] for table in api("GET", path)["schemas"][0]["tables"]], "discovery")

    widens = str(api.plan("POST", f"{path}/publish", revision=seen)["widens"])
    assert ".s.d: now publishes" in widens and ".all.later: now publishes" in widens
    assert reader.ids("d") == [1, 2]
    assert api("POST", f"{path}/publish", revision=seen)["revision"] > seen
    api("PATCH", path, {"description": "edited"}, revision=seen)
    assert len(api.conflict("DELETE", path, revision=seen).splitlines()) == 1
    api("DELETE", path)


def test_plans_of_recipients_tokens_and_rules(store, api):
    owner = Owner(store, ROWS).share("--publish", "delay:1h")
    share, path, shares = f"/shares/{owner.name}", f"/recipients/{owner.name}", {"shares": [owner.name]}
    spec = {"name": owner.name, "allowedAddresses": ["127.0.0.1"], "properties": {"key": "1"}} | shares
    assert "can now read" in api.plan("POST", "/recipients", spec)["widens"][0]
    api("POST", "/recipients", spec)
    api("POST", f"{path}/tokens", {})
    api("PATCH", share, {"rule": {"rowFilter": "id > 1"}})
    tokens = api("GET", f"{path}/tokens")
    owner.catalog.create_table("n.unfit", pa.schema({"other": pa.int64()}))
    schemas = [{"name": "s", "source": {"iceberg": {"warehouse": owner.name, "namespace": "n"}}}]
    assert '"unfit" is not shared' in str(api.plan("POST", "/shares", {"name": "new", "rule": {"rowFilter": "id > 1"}, "schemas": schemas}))
    for request, side, words in [
        (("PATCH", path, {"allowedAddresses": []}), "widens", "any address"),
        (("PATCH", path, {"properties": {"key": "2"}}), "widens", "property key"),
        (("POST", f"{path}/tokens", {}), "widens", "a new token"),
        (("POST", f"{path}/rotate", {}), "widens", "a new token"),
        (("PATCH", share, {"removeRule": True}), "widens", "row filter is removed"),
        (("PATCH", share, {"publish": "immediate"}), "widens", "held back"),
        (("PATCH", share, {"publish": "manual"}), "narrows", "manual"),
        (("PATCH", path, {"suspended": True}), "narrows", "enabled"),
        (("POST", f"{path}/revoke", shares), "narrows", "no longer read"),
        (("DELETE", path), "narrows", "is removed"),
        (("DELETE", share), "narrows", "is removed"),
    ]:
        plan = api.plan(*request)
        assert words in str(plan[side]) and bool(plan["widens"]) == (side == "widens"), (request, plan)
        assert plan["affected"] == [f"recipient {owner.name}"] and "bearer" not in str(plan).lower()
    assert api("GET", f"{path}/tokens") == tokens
    assert not any(api.plan("POST", f"{path}/grant", shares)[side] for side in ("widens", "narrows"))


def test_plans_of_identities_settings_and_bucket_policies(store, api, name):
    store.s3().create_bucket(Bucket=name)
    api("PUT", f"/policies/{name}", policy("s3:GetObject", effect="Deny"))
    api("PUT", f"/users/{name}", {"policies": ["readonly"]})
    api("PUT", f"/user-groups/{name}", {"policies": [name], "addMembers": [name]})
    key = api("POST", f"/users/{name}/keys", {"policy": policy("s3:GetObject")})["accessKey"]
    for request, widens in [
        (("PUT", f"/users/{name}", {"policies": ["readwrite"]}), True),
        (("PUT", f"/users/{name}", {"policies": []}), False),
        (("DELETE", f"/users/{name}"), False),
        (("PUT", f"/user-groups/{name}", {"enabled": False}), True),
        (("PUT", f"/user-groups/{name}", {"removeMembers": [name]}), True),
        (("PUT", f"/policies/{name}", policy("s3:*", effect="Deny")), False),
        (("PUT", f"/policies/{name}", policy("s3:PutObject")), True),
        (("POST", f"/users/{name}/keys", {"secretKey": "chosen-secret"}), True),
        (("DELETE", f"/keys/{key}/policy"), True),
        (("PUT", f"/keys/{key}/status", {"enabled": False}), False),
    ]:
        plan = api.plan(*request)
        assert bool(plan["widens"]) == widens and f"user {name}" in plan["affected"] and "secret" not in str(plan), (request, plan)
    assert api.plan("PUT", "/config/s3.cors_origins", {"value": "*"})["widens"]
    # That is its default.
    assert not api.plan("PUT", "/config/s3.block_public_access", {"value": "off"})["widens"]
    assert not api.plan("PUT", "/config/scrub.every", {"value": "9d"})["widens"]

    path = f"/buckets/{name}/policy"
    public = {"policy": json.dumps(policy("s3:GetObject", resource=f"arn:aws:s3:::{name}/*", Principal="*"))}
    api("PUT", "/config/s3.block_public_access", {"value": "on"})
    assert api.send("PUT", f"/plan{path}", public).status_code == 403
    api("PUT", "/config/s3.block_public_access", {"value": "off"})
    assert api.plan("PUT", path, public)["affected"] == ["everybody"]
    api("PUT", path, public, revision=0)
    seen = api("GET", path)["revision"]
    assert store.s3().get_bucket_policy(Bucket=name)["Policy"] == public["policy"]
    store.s3().delete_bucket_policy(Bucket=name)
    assert api.conflict("PUT", path, public, revision=seen) == "it was removed"


def test_a_plan_is_refused_like_its_change_and_tells_no_more(store, api, name):
    api("PUT", f"/policies/{name}", policy("admin:DeleteUser"))
    api("PUT", f"/users/{name}", {"policies": [name]})
    key = api("POST", f"/users/{name}/keys", {})
    user = Api(store, (key["accessKey"], key["secretKey"]))
    for who, method, path, body in [
        (user, "PUT", f"/users/{name}", {}), (api, "PUT", f"/users/{name}", {"policies": ["absent"]}), (api, "PUT", f"/users/{name}", "["),
        (api, "DELETE", f"/policies/{name}", None), (api, "PATCH", "/shares/absent", {}),
        (api, "PUT", "/config/scrub.every", {"value": "x"}),
    ]:
        planned, real = who.send(method, f"/plan{path}", body), who.send(method, path, body)
        assert not real.ok and (planned.status_code, planned.json()) == (real.status_code, real.json())
    plan = user("DELETE", f"/plan/users/{name}")
    assert (plan["changes"], plan["affected"]) == ([], ["1 that you may not see"])
    assert user.conflict("DELETE", f"/users/{name}", revision=1) == "to see what has changed, you need admin:GetUser"
    assert user.send("PUT", f"/users/{name}", {}, revision=1).status_code == 403
    assert api.send("POST", "/plan/signing-key", {}).json()["error"]["code"] == "NotPlannable"
    assert api.send("DELETE", f"/users/{name}", revision="x").status_code == 400
    audited = [one for one in api("POST", "/audit/search", {})["records"] if "/plan/" in str(one)]
    assert all(one["httpStatus"] == 403 for one in audited), json.dumps(audited)


def test_every_kind_of_object_has_a_revision(store, api, name):
    store.s3().create_bucket(Bucket=name)
    api("PUT", f"/users/{name}", {})
    api("POST", "/recipients", {"name": name})
    api("POST", f"/recipients/{name}/tokens", {})
    key, token = api("POST", f"/users/{name}/keys", {})["accessKey"], api("GET", f"/recipients/{name}/tokens")["tokens"][0]["tokenId"]
    listed = {
        f"/keys/{key}/status": lambda: api("GET", f"/keys/{key}"),
        "/config/orphans.every": lambda: next(one for one in api("GET", "/config")["settings"] if one["key"] == "orphans.every"),
        f"/webhooks/{name}": lambda: api("GET", "/webhooks")["webhooks"][0],
    }
    described = {"description": "a"}, {"description": "b"}, "description: a -> b"
    for method, path, first, second, words in [
        ("PUT", f"/keys/{key}/status", {"enabled": True}, {"enabled": False}, "enabled: true -> false"),
        ("PUT", "/config/orphans.every", {"value": "8d"}, {"value": "9d"}, "8d -> 9d"),
        ("PUT", f"/buckets/{name}/quota", {"bytes": 1}, {"bytes": 2}, "now 2 bytes"),
        ("PUT", f"/users/{name}", *described), ("PUT", f"/user-groups/{name}", *described),
        ("PATCH", f"/tokens/{token}", *described), ("PATCH", f"/recipients/{name}", *described),
        ("PUT", f"/policies/{name}", policy("s3:*"), policy("s3:GetObject"), "document changed"),
        ("PUT", f"/webhooks/{name}", {"url": f"{store.endpoint}/a"}, {"url": f"{store.endpoint}/b"}, "replaced"),
    ]:
        api(method, path, first)
        seen = (listed[path]() if path in listed else api("GET", path))["revision"]
        api(method, path, second, revision=seen)
        assert words in api.conflict(method, path, first, revision=seen)
        if path.endswith((name, token)):
            assert words in api.conflict("DELETE", path, revision=seen)
            api("DELETE", path)


def test_configurations_of_buckets_and_warehouses_have_etags(store, api, name):
    store.s3().create_bucket(Bucket=name)
    plain = Api(store, base="")
    rule = "<Rule><ID>{}</ID><Status>Enabled</Status><Filter/><Expiration><Days>1</Days></Expiration></Rule>"
    blocked = "<Rule><BlockedEncryptionTypes><EncryptionType>{}</EncryptionType></BlockedEncryptionTypes></Rule>"
    for kind, root, content, values in [
        ("versioning", "Versioning", "<Status>{}</Status>", ("Enabled", "Suspended")), ("lifecycle", "Lifecycle", rule, "ab"),
        ("encryption", "ServerSideEncryption", blocked, ("SSE-C", "NONE")),
    ]:
        path = f"/{name}?{kind}="
        first, second = (f"<{root}Configuration>{content.format(value)}</{root}Configuration>" for value in values)
        plain("PUT", path, first, revision=None if kind == "versioning" else 0)
        seen = plain.send("GET", path).headers["ETag"].strip('"')
        api("PUT", f"/buckets/{name}/quota", {"bytes": len(root)})
        plain("PUT", path, second, revision=seen)
        for stale in seen, 0:
            refused = plain.send("PUT", path, first, revision=stale)
            assert refused.status_code == 412 and kind in refused.text

    plain("POST", "/_iceberg/v1/warehouses", {"name": f"{name}-w"})
    path = f"/_iceberg/v1/warehouses/{name}-w"
    seen = int(plain.send("GET", path).headers["ETag"].strip('"'))
    assert [plain.send("DELETE", path + tail, revision=seen - 1).status_code for tail in ("", "/encryption")] == [412, 412]
    plain("DELETE", path, revision=seen)


def test_one_of_several_edits_on_different_nodes_wins(tmp_path):
    cluster = Cluster(tmp_path, n_drives=1)
    try:
        cluster.start()
        nodes = [Api(node) for node in cluster.nodes]
        nodes[0]("POST", "/recipients", {"name": "r"})
        with ThreadPoolExecutor(len(nodes)) as pool:
            for _ in range(10):
                seen = nodes[0]("GET", "/recipients/r")["revision"]
                sent = [pool.submit(node.send, "PATCH", "/recipients/r", {"description": f"{seen}-{n}"}, seen)
                        for n, node in enumerate(nodes)]
                won, *lost = sorted((one.result() for one in sent), key=lambda response: response.status_code)
                assert won.ok and all(one.status_code == 412 and won.json()["description"] in one.text for one in lost)
    finally:
        cluster.close()


@pytest.mark.parametrize("dies", ["before the share", "after the share"])
def test_an_interrupted_apply_gives_no_mix_of_old_and_new(own_store, dies):
    store = own_store(n_drives=1)
    api, owner = Api(store), Owner(store, ROWS).share()
    readers = [owner.recipient("0"), owner.recipient("149")]

    def config(column, key):
        """Both configurations give row 1, and each mix of them row 2."""
        share = {"name": owner.name, "rule": {"rowFilter": f"{column} = current_recipient('key')"},
                 "schemas": [{"name": "s", "tables": [{"name": "d", "delta": owner.location}]}]}
        recipients = [{"name": f"{owner.name}-{n}", "shares": [owner.name], "properties": {"key": key}} for n in range(150)]
        return {"config": {"shares": [share], "recipients": recipients}}

    def is_due():
        first = api("GET", f"/recipients/{owner.name}-0")
        return "2" in first["properties"]["key"] or (dies == "before the share" and first.get("suspended"))

    api("POST", "/sharing/apply", config("customer", "1"))
    plan = api.plan("POST", "/sharing/apply", config("account", "2"))
    assert len(plan["affected"]) == 150 and "suspended" in str(plan["notes"]) and "suspended" not in str(plan["widens"])
    with ThreadPoolExecutor(1) as pool:
        applying = pool.submit(api, "POST", "/sharing/apply", config("account", "2"))
        while not is_due():
            assert not applying.done() or is_due(), applying.result()
        store.restart()
    assert all(reader.ask("d").status_code == 403 or reader.ids("d") == [1] for reader in readers)
    store.cli("recipient", "suspend", f"{owner.path}-148")
    api("POST", "/sharing/apply", config("account", "2"))
    assert [reader.ids("d") for reader in readers] == [[1], [1]]
    assert [one["name"] for one in api("GET", "/recipients")["recipients"] if one.get("suspended")] == [f"{owner.name}-148"]


def test_a_brief_response_has_only_the_changed_tables(store, api):
    owner = Owner(store, ROWS).share()
    for name, brief, expected in ("x", True, ["x"]), ("y", False, ["d", "i", "x", "y"]):
        table = {"schema": "S", "name": name, "sourceType": "delta", "bucket": owner.name, "location": "d"}
        share = api("PATCH", f"/shares/{owner.name}", {"add": [table], "brief": brief})
        assert [table["name"] for table in share["schemas"][0]["tables"]] == expected
        assert [line.split(":")[0] for line in share["widens"]] == [f"{owner.name}.s.{name}"]
