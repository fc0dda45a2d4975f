"""Named tables of both formats in the console: finding them, grants, readers, renames and drops."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pyarrow as pa
import pytest
from botocore.exceptions import ClientError
from deltalake import DeltaTable, write_deltalake
from harness.browser import expect, signed_in
from harness.no_network import no_network
from harness.rule_readers import Reader
from harness.sites import catalog

MARKUP = "<img src=x onerror=alert(1)>'\"&#?%"
ORDERS = pa.table({"id": [1, 2, 3], "amount": [10, 20, 30]})
PEOPLE = pa.table({"id": [1, 2], "email": ["a@example.net", "b@example.net"]})
SALARIES = pa.table({"id": [1], "email": ["c@example.net"], "salary": [95000]})


class Lake:
    """The Delta tables sales.orders and sales.secret in the bucket `files`, and the Iceberg tables hr.people and hr.salaries."""

    def __init__(self, store, tab):
        self.store, self.tab, self.root = store, tab, signed_in(store)
        self.call("POST", "/catalog/warehouses", {"name": "lake"})
        self.catalog = catalog(store, "lake")
        store.s3().create_bucket(Bucket="files")
        for namespace in "sales", "hr":
            self.catalog.create_namespace(namespace)
        for name, rows in ("people", PEOPLE), ("salaries", SALARIES):
            self.catalog.create_table(f"hr.{name}", rows.schema).append(rows)
        for name in "orders", "secret", "loose":
            write_deltalake(f"s3://files/{name}", ORDERS, storage_options=store.storage_options())
        self.call("POST", "/catalog/lake/namespaces/sales/register-delta",
                  {"tables": [{"name": name, "location": f"s3://files/{name}"} for name in ("orders", "secret")]})

    def call(self, method, path, body=None):
        response = self.root.request(method, f"{self.store.console}/api{path}", json=body)
        assert response.ok, response.text
        return response.json() if response.text else None

    def user(self, name, *statements):
        if statements:
            self.call("PUT", f"/admin/policies/of-{name}", {"Statement": statements})
        self.call("PUT", f"/admin/users/{name}", {"policies": [f"of-{name}"] if statements else []})
        key = self.call("POST", f"/admin/users/{name}/keys", {})
        return key["accessKey"], key["secretKey"]

    def grant(self, path, grantee, access="read"):
        self.call("POST", "/admin/table-access/grant", {"target": {"path": f"lake/{path}"}, "grantee": grantee, "access": access})

    def can_read(self, key, path):
        """Whether S3 gives this key a file of the table."""
        location = self.call("GET", "/catalog/lake/namespaces/{}/tables/{}/entry".format(*path.split("/")))["location"]
        bucket, prefix = location.removeprefix("s3://").split("/", 1)
        name = self.store.s3().list_objects_v2(Bucket=bucket, Prefix=f"{prefix}/")["Contents"][0]["Key"]
        try:
            return bool(self.store.s3(key).get_object(Bucket=bucket, Key=name)["Body"].read())
        except ClientError as error:
            assert error.response["Error"]["Code"] == "AccessDenied"
            return False

    def open(self, address="", key=None):
        ui = self.tab(f"{self.store.console}/#/{address}")
        ui.page.set_viewport_size({"width": 1280, "height": 800})
        ui.refused = []
        ui.page.on("response", lambda response: ui.refused.append(response.url) if response.status >= 400 else None)
        ui.sign_in(*(key or (self.store.user, self.store.password)))
        ui.see("Sign out")
        return ui


@pytest.fixture
def lake(console_store, tab):
    return Lake(console_store(n_drives=1), tab)


def settled(ui):
    expect(ui.page.locator("dialog, [aria-busy]")).to_have_count(0)


def visit(ui, address):
    # The navigation appears after the redirect that follows a sign-in.
    ui.page.get_by_role("navigation", name="Main").get_by_role("link").first.wait_for()
    ui.page.goto(f"{ui.url.split('#')[0]}#/{address}")
    ui.page.reload()


def rows(ui, label):
    return ui.top().get_by_role("group", name=label, exact=True).locator("tbody tr")


def sections(ui):
    return ui.page.get_by_label("Sections").get_by_role("link")


def snippet(ui):
    return ui.top().locator("pre").inner_text()


def run_snippets(store, key, programs):
    """The `rows` of each Python program. The store moves into a namespace without a network, because clients can fall back to AWS."""
    env = os.environ | {"LAKEPORT_ACCESS_KEY": key[0], "LAKEPORT_SECRET_KEY": key[1], "PYTHONPATH": str(Path(__file__).parents[2])}
    printing = "\nimport json, pyarrow; print(json.dumps(sorted(pyarrow.table(rows).to_pylist(), key=lambda row: row['id'])))"
    store.terminate()
    with no_network():
        store.start()
        runs = [subprocess.run([sys.executable, "-c", code + printing], env=env, capture_output=True, text=True, timeout=120, check=False)
                for code in programs]
    return [done.stderr if done.returncode else json.loads(done.stdout.splitlines()[-1]) for done in runs]


def deny(table):
    return {"Effect": "Deny", "Action": "s3tables:*", "Resource": "*", "Condition": {"StringEquals": {"s3tables:tableName": table}}}


@pytest.mark.ci
def test_an_analyst_with_two_grants_finds_those_tables_and_is_refused_nothing(lake):
    key = lake.user("ana")
    for path in "sales/orders", "hr/people":
        lake.grant(path, "ana")
    ui = lake.open(key=key)
    expect(ui.page.get_by_label("Main", exact=True).get_by_role("link")).to_have_text(["Tables"])
    expect(rows(ui, "tables")).to_contain_text(["lake.hr.peopleIceberg2", "lake.sales.ordersDelta3"])
    expect(rows(ui, "tables")).to_have_count(2)
    ui.check("analyst-tables", "lake.sales.orders")
    assert not [name for name in ("salaries", "secret", "loose") if name in ui.page.content()]
    expect(ui.page.locator("main .heading").locator("button, .button")).to_have_text(["Refresh"])

    ui.page.keyboard.press("Control+k")
    results = ui.top().get_by_role("listitem")
    expect(results).to_have_count(2)
    ui.fill(Name="salar")
    ui.see("0 results")
    ui.fill(Name="", Column="MAIL")
    expect(results).to_contain_text(["lake.hr.peopleHas email"])
    ui.see("1 result")
    ui.fill(Column="amount")
    expect(results).to_contain_text(["lake.sales.ordersHas amount"])
    expect(results).to_have_count(1)
    ui.page.keyboard.press("Enter")

    for name, texts in ("orders", ["amount", "All 3 rows", "WRITE", "/_unity", "s3://files/orders"]), \
                       ("people", ["email", "b@example.net", "append", "/_iceberg", "s3://lake/"]):
        expect(ui.page.locator("h1")).to_have_text(name)
        titles = ["Schema", "Preview", "History", "Connect", "Details"]
        expect(sections(ui)).to_have_text(titles)
        for title, text in zip(titles, texts, strict=True):
            ui.follow(title)
            ui.see(text)
            settled(ui)
            offered = ui.page.locator("main .browser > .stack").locator("button:not(th button):visible, .button")
            assert set(offered.all_inner_texts()) <= {"Copy", "Export CSV"}
        ui.follow("Tables")
        ui.follow("people")
    assert ui.refused == []


def test_the_snippets_run_with_only_a_grant(lake):
    key = lake.user("ana")
    for path in "sales/orders", "hr/people":
        lake.grant(path, "ana")
    ui = lake.open(key=key)
    programs, expected = [], []
    for path, table, clients in [("sales/orders", ORDERS, ["Polars", "deltalake", "PyIceberg"]),
                                 ("hr/people", PEOPLE, ["PyIceberg", "Polars"])]:
        visit(ui, f"tables/table/lake/{path}?tab=Connect")
        ui.check(f"connect-{table.column_names[1]}", "LAKEPORT_ACCESS_KEY")
        for client in clients:
            ui.choose("Client", client)
            programs.append(snippet(ui))
        ui.choose("Client", "DuckDB")
        sql = snippet(ui).replace("YOUR_ACCESS_KEY", key[0]).replace("YOUR_SECRET_KEY", key[1])
        programs.append(f"from harness import duck\nrows = duck.connect().execute({sql!r}).to_arrow_table()")
        expected += [table.to_pylist()] * (len(clients) + 1)
        assert key[1] not in ui.page.content()
    assert run_snippets(lake.store, key, programs) == expected


def test_a_deny_hides_one_table_of_a_granted_namespace(lake):
    key = lake.user("ana", deny("salaries"))
    lake.grant("hr", "ana")
    ui = lake.open(key=key)
    expect(rows(ui, "tables")).to_contain_text(["lake.hr.people"])
    settled(ui)
    ui.page.keyboard.press("Control+k")
    ui.fill(Column="email")
    ui.check("search-by-column", "Has email")
    assert "salaries" not in ui.page.content() and ui.refused == []
    ui.click("Close")
    lake.grant("sales/orders", "ana")
    ui.page.keyboard.press("Control+k")
    ui.see("lake.sales.orders")


@pytest.mark.parametrize(("path", "sibling"), [("sales/orders", "sales/secret"), ("hr/people", "hr/salaries")], ids=["delta", "iceberg"])
def test_a_table_is_granted_and_revoked_after_its_plan(lake, path, sibling):
    key, dotted = lake.user("ana"), "lake." + path.replace("/", ".")
    lake.user("bob")
    lake.call("PUT", "/admin/user-groups/readers", {"policies": ["tablesReadOnly"], "addMembers": ["bob"]})
    ui = lake.open(f"tables/table/lake/{path}?tab=Access")
    expect(rows(ui, "staff with access").filter(has_text="bob")).to_contain_text("tablesReadOnly")
    expect(rows(ui, "staff with access").filter(has_text="bob")).to_contain_text("readers")
    ui.click("Grant access")
    ui.fill(User_or_group="nobody")
    ui.click("Show plan")
    expect(ui.top().get_by_role("alert")).to_contain_text("nobody")
    ui.fill(User_or_group="ana")
    ui.click("Show plan")
    ui.check("grant-plan", "What they gain")
    ui.click("Cancel")
    ui.see("User or group")
    assert not lake.can_read(key, path)
    ui.click("Show plan")
    ui.click("Grant")
    expect(rows(ui, "staff with access").filter(has_text="ana")).to_contain_text("grant")
    assert (lake.can_read(key, path), lake.can_read(key, sibling)) == (True, False)

    ui.click("Share")
    ui.fill(Name_of_the_new_share="out")
    ui.click("Share")
    ui.see(dotted)
    lake.store.cli("recipient", "create", "it/acme", "--share", "out")
    ui.follow(path.replace("/", "."))
    ui.follow("Access")
    expect(rows(ui, "recipients with access")).to_contain_text(["acme"])
    ui.check(f"table-access-{path[:2]}", "All rows and columns")

    ui.click(f"Revoke ana on {dotted}")
    ui.check("revoke-plan", "What ends")
    assert lake.can_read(key, path)
    ui.click("Revoke")
    expect(rows(ui, "staff with access").filter(has_text="ana")).to_have_count(0)
    assert not lake.can_read(key, path)


def test_a_namespace_is_granted_to_a_group_and_a_user_shows_what_comes_through_it(lake):
    key = lake.user("ana")
    lake.call("PUT", "/admin/user-groups/analysts", {"policies": ["diagnostics"], "addMembers": ["ana"]})
    lake.call("PUT", "/admin/user-groups/former", {"policies": ["readwrite"], "addMembers": ["ana"], "enabled": False})
    lake.grant("hr/people", "ana", "write")
    ui = lake.open("tables/in/lake/sales")
    ui.follow("Grants")
    ui.click("Grant access")
    ui.fill(User_or_group="group:analysts")
    ui.click("Show plan")
    ui.click("Grant")
    expect(rows(ui, "grants")).to_contain_text(["analysts"])
    ui.check("namespace-grants", "with all that it contains")
    assert lake.can_read(key, "sales/secret")

    visit(ui, "access/users/ana")
    expect(rows(ui, "policies")).to_have_text(["diagnosticsanalystsgroup", "readwriteformerdisabled group: no effect"])
    expect(rows(ui, "grants").filter(has_text="lake.sales")).to_contain_text("analysts")
    ui.check("user-grants", "Granted to the user")
    expect(ui.page.get_by_role("button", name="Revoke")).to_have_count(1)
    ui.click("Revoke ana on lake.hr.people")
    ui.click("Revoke")
    expect(rows(ui, "grants")).to_have_count(1)
    assert not lake.can_read(key, "hr/people")
    ui.follow("analysts")
    ui.check("group", "Members")
    ui.click("Revoke analysts on lake.sales")
    ui.see("ana")
    ui.click("Revoke")
    ui.see("To grant a table")
    assert not lake.can_read(key, "sales/secret")


@pytest.mark.parametrize("path", ["sales/secret", "hr/salaries"], ids=["delta", "iceberg"])
def test_a_rename_says_what_it_widens_and_a_hostile_name_stays_text(lake, path):
    namespace, name = path.split("/")
    key, own = lake.user("ana", deny(name)), lake.user("bob")
    lake.grant(namespace, "ana")
    lake.grant(path, "bob")
    ui = lake.open(f"tables/table/lake/{path}")
    ui.click("Rename")
    ui.fill(Name=MARKUP)
    ui.click("Rename")
    ui.check("rename-plan", "The new name gives more access")
    ui.see("ana")
    assert not lake.can_read(key, path)
    ui.click("Rename and give access")
    expect(ui.page.locator("h1")).to_have_text(MARKUP)
    assert (namespace, MARKUP) in lake.catalog.list_tables(namespace)
    for title in sections(ui).all_inner_texts():
        ui.follow(title)
        expect(sections(ui).filter(has_text=title)).to_have_attribute("aria-current", "page")
        settled(ui)
        expect(ui.page.locator("main").locator("img, [role=alert]")).to_have_count(0)
    visit(ui, "access/users/bob")
    ui.check("hostile-grant", f"lake.{namespace}.{MARKUP}")
    bob = lake.open(key=own)
    bob.follow(MARKUP)
    bob.follow("Connect")
    assert run_snippets(lake.store, own, [snippet(bob)]) == [(ORDERS if namespace == "sales" else SALARIES).to_pylist()]


def test_a_delta_table_is_registered_maintained_dropped_and_restored(lake):
    key = lake.user("ana")
    lake.grant("sales", "ana")
    write_deltalake("s3://files/loose", ORDERS, mode="append", storage_options=lake.store.storage_options())
    ui = lake.open("tables")
    expect(rows(ui, "tables").filter(has_text="not registered")).to_contain_text(["s3://files/loose"])
    expect(rows(ui, "tables")).to_have_count(5)
    ui.follow("loose")
    ui.follow("Access")
    ui.check("unregistered-access", "Only a table with a name")
    ui.click("Register")
    ui.fill(Namespace="sales", Name="orders")
    ui.click("Register")
    ui.see("already exists")
    ui.fill(Name="returns")
    ui.click("Register")
    ui.check("register-plan", "ana")
    ui.click("Register and give access")
    expect(ui.page.locator("h1")).to_have_text("returns")
    assert lake.can_read(key, "sales/returns")
    visit(ui, "tables/delta/files/loose?tab=Maintenance")
    ui.page.wait_for_url("**/tables/table/lake/sales/returns?tab=Maintenance")
    ui.click("Run now Compaction")
    ui.click("Run")
    ui.check("delta-maintenance", "successful")
    assert len(DeltaTable("s3://files/loose", storage_options=lake.store.storage_options()).file_uris()) == 1

    for is_purged in False, True:
        ui.click("Drop")
        if is_purged:
            ui.click("Also delete its files", "checkbox")
            ui.check("drop-entry", "Its files, in the bucket files")
        ui.click("Drop table")
        ui.page.wait_for_url("**/tables")
        assert ("Contents" in lake.store.s3().list_objects_v2(Bucket="files", Prefix="loose/part-")) != is_purged
        ui.follow("Dropped tables")
        expect(rows(ui, "dropped tables")).to_have_count(1)
        ui.click("Restore lake.sales.returns")
        if is_purged:
            ui.see("is restored at version")
            ui.click("Close")
        ui.follow("Preview")
        ui.see("All 6 rows")
        assert lake.can_read(key, "sales/returns")


def test_a_registered_table_without_a_log_keeps_its_page(lake):
    table = {"name": "new", "location": "s3://files/new", "new": True}
    lake.call("POST", "/catalog/lake/namespaces/sales/register-delta", {"tables": [table]})
    ui = lake.open("tables/table/lake/sales/new")
    expect(ui.page.get_by_role("alert")).to_have_count(1)
    ui.follow("Access")
    ui.see("Grant access")
    ui.click("Drop")
    ui.click("Drop table")
    ui.page.wait_for_url("**/tables")
    assert ("sales", "new") not in lake.catalog.list_tables("sales")


def test_a_writer_is_offered_what_a_write_grant_allows(lake, tmp_path):
    key = lake.user("etl")
    (tmp_path / "sales.csv").write_text("id,amount\n4,40\n")
    (tmp_path / "hr.csv").write_text("id,email\n3,c@example.net\n")
    for path, text in ("sales/orders", "All 4 rows"), ("hr/people", "All 3 rows"):
        lake.grant(path, "etl", "write")
        ui = lake.open(f"tables/table/lake/{path}", key)
        expect(ui.page.locator("main .heading").first.locator("button, .button")).to_have_text(["Append a file"])
        ui.follow("Append a file")
        ui.upload("Choose file", tmp_path / f"{path.split('/')[0]}.csv")
        ui.click("Import")
        ui.see(text)
        assert ui.refused == []


@pytest.mark.parametrize("path", ["sales/orders", "hr/people"], ids=["delta", "iceberg"])
def test_who_read_a_column(lake, path):
    column = {"sales/orders": "amount", "hr/people": "email"}[path]
    key = lake.user("ana")
    lake.grant(path, "ana")
    analyst = lake.open(f"tables/table/lake/{path}?tab=Preview", key)
    analyst.see(" rows of version")
    for share, options in ("masked", ["--mask", f"{column}=null"]), ("narrow", ["--columns", "id"]):
        lake.store.cli("share", "create", f"it/{share}", "s", f"t:iceberg:lake:{path.replace('/', ':')}", *options)
        token = lake.store.cli_json("share", "token", "create", f"it/{share}")[0]["profile"]["bearerToken"]
        assert Reader(lake.store.endpoint, share, token, lake.store.home).pandas("t")
    ui = lake.open(f"tables/table/lake/{path}?tab=Reads")
    expect(rows(ui, "readers").filter(has_text="narrow.s.t")).to_have_count(1)
    ui.fill(Column=column)
    ui.click("Show")
    expect(rows(ui, "readers").filter(has_text="masked.s.t")).to_contain_text("masked values")
    expect(rows(ui, "readers").filter(has_text="ana").first).to_contain_text("its values")
    expect(rows(ui, "readers").filter(has_text="narrow.s.t")).to_have_count(0)
    ui.check("table-reads", "a preview")
    ui.follow("ana")
    expect(rows(ui, "audit records").first).to_contain_text(f"lake/{path}")
    expect(rows(ui, "audit records").filter(has_not_text="ana")).to_have_count(0)


def test_a_file_is_imported_as_a_named_delta_table(lake, tmp_path):
    key = lake.user("etl")
    lake.grant("sales", "etl", "write")
    (tmp_path / "returns.csv").write_text("id\n1\n2\n")
    ui = lake.open("tables/in/lake/sales", key)
    ui.follow("Import a file")
    ui.upload("Choose file", tmp_path / "returns.csv")
    ui.choose("Format", "named-delta")
    ui.click("Import")
    ui.see("All 2 rows of version 0")
    entry = lake.call("GET", "/catalog/lake/namespaces/sales/tables/returns/entry")
    assert DeltaTable(entry["location"], storage_options=lake.store.storage_options()).to_pyarrow_table()["id"].to_pylist() == [1, 2]
    expect(ui.page.locator("main .heading").first.locator("button, .button")).to_have_text(["Drop", "Rename", "Append a file"])
