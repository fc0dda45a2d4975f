"""`PUT /shares/{share}` and `PUT /recipients/{recipient}` make one object match its declaration."""

import json
from concurrent.futures import ThreadPoolExecutor

import delta_sharing
import pytest
from deltalake import write_deltalake
from harness.cluster import Cluster
from harness.openapi import DocumentedApi
from model.server import Credentials
from sharing_owner import named

CONFIRMED = {"lakeport-confirm": "true"}
ORDERS = {"name": "orders", "delta": "s3://data/orders",
          "options": {"startVersion": "current", "rowFilter": "name = current_recipient('who')"}}
SALES = {"name": "sales", "schemas": [
    {"name": "s", "tables": [ORDERS]},
    {"name": "all", "source": {"delta": "s3://data/public", "options": {"exempt": True}}},
]}
ACME = {"name": "acme", "shares": ["sales"], "properties": {"who": ["a"]}}


class Owner(DocumentedApi):
    def __init__(self, store):
        super().__init__(store)
        self.store = store
        store.s3().create_bucket(Bucket="data")
        self.append("orders")
        self.append("public/first")

    def append(self, path):
        write_deltalake(f"s3://data/{path}", named("a", "b"), storage_options=self.store.storage_options(), mode="append")

    def put(self, kind, declaration, **how):
        result = self.call("PUT", f"/{kind}/{declaration['name']}", declaration, **how)
        return [f"{change['action']} {change['object']} {change['name']}" for change in result["changes"]]

    def state(self):
        """The declarations of all objects, with their revisions."""
        responses = [self.send("GET", f"/{kind}/{one['name']}/config")
                     for kind, objects in self.call("GET", "/sharing/config").items() for one in objects]
        return [(response.headers["etag"], response.json()) for response in responses]

    def user(self, name, *allowed):
        """`allowed` are pairs of sharing actions and their resource. The user may read all tables."""
        statements = [{"Effect": "Allow", "Action": [f"admin:DeltaSharing{action}" for action in actions.split()],
                       "Resource": f"arn:lakeport:sharing:::{resource}"} for actions, resource in allowed]
        statements.append({"Effect": "Allow", "Action": ["s3:GetObject", "s3:ListBucket"], "Resource": "arn:aws:s3:::*"})
        self.call("PUT", f"/policies/{name}", {"Version": "2012-10-17", "Statement": statements})
        self.call("PUT", f"/users/{name}", {"policies": [name]})
        key = self.call("POST", f"/users/{name}/keys", {})
        return Credentials(key["accessKey"], key["secretKey"])

    def records(self, response):
        return self.store.cli_json("admin", "audit", "search", "it", "--request-id", response.headers["x-request-id"])


@pytest.fixture
def owner(own_store):
    return Owner(own_store(n_drives=1))


@pytest.mark.ci
def test_put_creates_converges_and_repeats_without_a_change(owner):
    plan = owner.call("PUT", "/plan/shares/sales", SALES)
    assert owner.state() == []
    created = owner.send("PUT", "/shares/sales", SALES)
    assert created.status == 201 and created.json()["changes"] == plan["differences"] != []
    assert owner.send("PUT", "/recipients/acme", ACME).status == 201
    profile = owner.store.home / "acme.share"
    profile.write_text(json.dumps(owner.call("POST", "/recipients/acme/tokens", {})["profile"]))

    def rows():
        return list(delta_sharing.load_as_pandas(f"{profile}#sales.s.orders")["name"])

    assert rows() == ["a"]

    owner.append("orders")
    owner.append("public/second")
    assert [table["name"] for table in owner.call("POST", "/shares/sales/sync")["schemas"][0]["tables"]] == ["first", "second"]
    before = owner.state()
    for kind, declaration, (tag, stored) in zip(("shares", "recipients"), (SALES, ACME), before, strict=True):
        path = f"/{kind}/{declaration['name']}"
        assert "differences" not in owner.call("PUT", f"/plan{path}", declaration)
        repeat = owner.send("PUT", path, declaration)
        assert (repeat.status, repeat.json()["changes"], f'"{repeat.json()[kind[:-1]]["revision"]}"') == (200, [], tag)
        assert owner.put(kind, stored, headers={"if-match": tag}) == []
    assert owner.call("POST", "/sharing/apply", {"config": {"shares": [SALES], "recipients": [ACME]}})["changes"] == []
    assert owner.state() == before

    assert owner.put("recipients", ACME | {"properties": {"who": ["b"]}}) == ["update recipient acme"]
    assert rows() == ["b", "b"]
    assert owner.put("shares", SALES | {"schemas": SALES["schemas"][:1]})[-1] == "remove schema sales.all"
    assert [table.name for table in delta_sharing.SharingClient(str(profile)).list_all_tables()] == ["orders"]


def test_preconditions_hold_also_when_nothing_would_change(owner):
    for kind, declaration in ("shares", SALES), ("recipients", ACME):
        path, described = f"/{kind}/{declaration['name']}", declaration | {"description": "new"}
        for tag in '"7"', "*":
            assert owner.refusal("PUT", path, declaration, headers={"if-match": tag}) == (412, "Changed")
        assert owner.send("GET", f"{path}/config").status == 404
        assert owner.send("PUT", path, declaration, headers={"if-none-match": "*"}).status == 201
        assert owner.refusal("PUT", path, declaration, headers={"if-none-match": "*"}) == (409, "AlreadyExists")
        read = {"if-match": owner.send("GET", f"{path}/config").headers["etag"]}
        if kind == "shares":
            owner.append("public/second")
            owner.call("POST", f"{path}/sync")
        assert owner.put(kind, described, headers=read) == [f"update {kind[:-1]} {declaration['name']}"]
        before = owner.state()
        for body in declaration, described:
            for prefix in "", "/plan":
                refused = owner.send("PUT", prefix + path, body, headers=read)
                assert refused.status == 412 and "description: (not set) -> new" in refused.json()["error"]["changes"][0]
        assert owner.put(kind, described, headers={"if-match": "*"}) == [] and owner.state() == before


def test_a_wrong_declaration_changes_nothing(owner):
    owner.put("shares", SALES)
    owner.put("recipients", ACME)
    before = owner.state()

    def with_orders(**fields):
        return {"name": "sales", "description": "new", "schemas": [{"name": "s", "tables": [ORDERS | fields]}]}

    for path, body, status, text in [
        ("/shares/other", SALES, 400, "the path names the share 'other'"),
        ("/recipients/other", ACME, 400, "the path names the recipient 'other'"),
        ("/shares/sales", with_orders(options={"rowfilter": "name = 'a'"}), 400, "unknown field `rowfilter`"),
        ("/shares/sales", with_orders(options={"rowFilter": None}), 400, "invalid request body"),
        ("/shares/sales", with_orders(options={"rowFilter": "missing = 1"}), 400, "share.schemas[0].tables[0]: "),
        ("/recipients/acme", ACME | {"suspended": None}, 400, "`suspended` has no value"),
        ("/recipients/acme", ACME | {"description": "new", "allowedAddresses": ["nowhere"]}, 400, "not an IP address"),
        ("/recipients/acme", {"name": "acme", "shares": ["missing"]}, 404, "create the share first"),
    ]:
        refused = owner.send("PUT", path, body)
        assert refused.status == status and text in refused.data.decode(), refused.data
    assert owner.state() == before


def test_each_change_needs_its_own_permission(owner):
    for name in "sales", "other", "secret":
        owner.put("shares", SALES | {"name": name})
    owner.put("recipients", ACME | {"shares": ["sales", "secret"]})
    lists = [("ListShares", "share/sales"), ("ListShares", "share/other"), ("ListRecipients", "recipient/*")]
    reader = owner.user("reader", *lists)
    granter = owner.user("granter", *lists, ("GrantShare", "share/other"), ("GrantShare", "recipient/acme"))
    revoker = owner.user("revoker", *lists, ("RevokeShare", "share/other"))
    editor = owner.user("editor", *lists, ("UpdateShare", "share/*"), ("UpdateRecipient", "recipient/*"))
    both = ACME | {"shares": ["other", "sales"]}

    before = owner.state()
    assert owner.put("shares", SALES, user=reader) == []
    repeat = owner.call("PUT", "/recipients/acme", ACME, user=reader)
    assert repeat["changes"] == [] and "may not list, which stay: 1" in repeat["notes"][0] and "secret" not in str(repeat)
    assert owner.call("GET", "/recipients/acme/config", user=reader)["shares"] == ["sales"]
    assert owner.refusal("GET", "/shares/secret/config", user=editor) == (403, "AccessDenied")
    for user, kind, body in [
        (reader, "shares", SALES | {"description": "new"}),
        (editor, "shares", SALES | {"name": "secret"}),
        (editor, "recipients", {"name": "new"}),
        (revoker, "recipients", both),
        (granter, "recipients", both | {"description": "new"}),
        (granter, "recipients", ACME | {"shares": ["other"]}),
    ]:
        for prefix in "", "/plan":
            assert owner.refusal("PUT", f"{prefix}/{kind}/{body['name']}", body, user=user) == (403, "AccessDenied"), body
    assert owner.state() == before

    assert owner.put("shares", SALES | {"description": "new"}, user=editor) == ["update share sales"]
    assert owner.put("recipients", both, user=granter) == ["create grant other to acme"]
    assert owner.put("recipients", ACME, user=revoker) == ["remove grant other to acme"]
    assert owner.call("GET", "/recipients/acme")["shares"] == ["sales", "secret"]


def test_a_put_has_one_audit_record_with_all_its_changes(owner):
    (record,) = owner.records(owner.send("PUT", "/shares/other", {"name": "other"}))
    assert (record["action"], record["share"]) == ("admin:DeltaSharingCreateShare", "other")
    owner.put("shares", SALES)
    (record,) = owner.records(owner.send("PUT", "/recipients/acme", ACME))
    assert (record["action"], record["recipient"]) == ("admin:DeltaSharingCreateRecipient", "acme")
    moved = {"name": "acme", "shares": ["other"], "properties": {"who": ["MKvalue"]}}
    (record,) = owner.records(owner.send("PUT", "/recipients/acme", moved))
    assert record["action"] == "admin:DeltaSharingUpdateRecipient" and "MKvalue" not in str(record)
    assert {(one["object"], one["name"], "after" in one) for one in record["changes"]} == {
        ("recipient", "acme", True), ("grant", "other", True), ("grant", "sales", False)}


def test_a_routine_put_undoes_no_emergency_measure(owner):
    owner.put("shares", SALES)
    owner.put("recipients", ACME)
    owner.call("PATCH", "/recipients/acme", {"suspended": True})
    assert owner.put("recipients", ACME) == [] and owner.call("GET", "/recipients/acme")["suspended"]
    owner.call("POST", "/recipients/acme/revoke", {"shares": ["sales"]})
    owner.call("PATCH", "/shares/sales", {"remove": ["s/orders"]})
    for kind, declaration in ("recipients", ACME), ("shares", SALES):
        path, before = f"/{kind}/{declaration['name']}", owner.state()
        plan = owner.call("PUT", f"/plan{path}", declaration)
        assert "Another command has narrowed" in plan["consequences"][0]
        assert owner.refusal("PUT", path, declaration) == (409, "ConfirmationRequired") and owner.state() == before
        assert owner.put(kind, declaration, headers=CONFIRMED) and owner.put(kind, declaration) == []


def test_a_notice_stays_until_it_is_declared_empty(owner):
    noticed = SALES | {"notice": "New column on Monday."}
    owner.put("shares", noticed)
    assert owner.put("shares", noticed) == owner.put("shares", SALES) == []
    assert owner.call("GET", "/shares/sales/config")["notice"] == noticed["notice"]
    assert owner.put("shares", SALES | {"notice": ""}) == ["update share sales"]
    assert owner.put("shares", SALES | {"notice": ""}) == [] and "notice" not in owner.call("GET", "/shares/sales/config")


def test_concurrent_puts_on_four_nodes_leave_one_whole_declaration(tmp_path):
    cluster = Cluster(tmp_path, n_drives=1)
    try:
        cluster.start()
        apis = [Owner(cluster.nodes[0]), *map(DocumentedApi, cluster.nodes[1:])]
        for n in range(len(apis)):
            apis[0].put("shares", {"name": f"s{n}"})

        def share(n):
            table = ORDERS | {"name": f"t{n}"}
            return {"name": "raced", "description": str(n), "schemas": [{"name": "s", "tables": [table]}]}

        def recipient(n):
            return {"name": "raced", "description": str(n), "shares": [f"s{n}"], "properties": {f"p{n}": ["x"]}}

        def race(kind, declare, **how):
            with ThreadPoolExecutor(len(apis)) as pool:
                sent = [pool.submit(api.send, "PUT", f"/{kind}/raced", declare(n), **how) for n, api in enumerate(apis)]
            return sorted(one.result().status for one in sent)

        for kind, declare in ("shares", share), ("recipients", recipient):
            for n_round in range(5):
                assert race(kind, declare) == [200, 200, 200, 200 if n_round else 201]
                winner = int(apis[0].call("GET", f"/{kind}/raced/config")["description"])
                assert apis[0].put(kind, declare(winner)) == []
            tag = apis[0].send("GET", f"/{kind}/raced/config").headers["etag"]
            assert race(kind, lambda n, declare=declare: declare(n + 10) | ({"shares": []} if declare is recipient else {}),
                        headers={"if-match": tag}) == [200, 412, 412, 412]
    finally:
        cluster.close()
