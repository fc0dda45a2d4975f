"""The console on pages that are out of date, before it widens access, and for users who are not root."""

import json

import pyarrow as pa
import pytest
import requests
from harness.browser import expect, signed_in
from harness.rule_owner import Owner

STAFF = pa.table({"id": range(10), "region": ["emea", "apac"] * 5, "email": ["a@example.net"] * 10, "salary": [95000] * 10})
BY_REGION = "region = current_recipient('region')"


@pytest.fixture
def site(console_store):
    return console_store(n_drives=1)


@pytest.fixture
def visit(site, tab):
    def open_page(route="", key=None):
        ui = tab(f"{site.console}/#/{route}")
        ui.sign_in(*((key["accessKey"], key["secretKey"]) if key else (site.user, site.password)))
        return ui

    return open_page


@pytest.fixture
def other(site):
    """The admin API, as a second administrator."""
    with signed_in(site) as session:
        def call(method, path, body=None):
            response = session.request(method, f"{site.console}/api/admin{path}", json=body)
            assert response.ok, response.text
            return response.json() if response.text else None

        yield call


def saved(ui):
    expect(ui.page.locator("dialog, [aria-busy]")).to_have_count(0)


def options(owner, name="i"):
    return next(table["options"] for schema in owner.info()["schemas"] for table in schema["tables"] if table["name"] == name)


def allow(action, resource="*", **more):
    return {"Effect": "Allow", "Action": action, "Resource": resource} | more


def key_of(other, name, *policies, statements=()):
    if statements:
        other("PUT", f"/policies/{name}", {"Statement": statements})
    other("PUT", f"/users/{name}", {"policies": [name] if statements else policies})
    return other("POST", f"/users/{name}/keys", {})


@pytest.mark.ci
def test_an_old_page_keeps_a_restriction_and_widening_asks_first(site, visit):
    owner = Owner(site, STAFF).share()
    owner.recipient("acme")
    ui = visit(f"shares/{owner.name}")
    ui.click("Options s.i")
    ui.top().get_by_text("Share only some columns or rows").click()
    ui.click("email", "checkbox")
    owner.update("--table", "s/i", "--columns", "id,region,email")
    ui.click("Save")
    ui.check("conflict", "This changed meanwhile")
    ui.see("id, region, email")
    ui.click("Cancel")
    expect(ui.top().get_by_label("email", exact=True)).not_to_be_checked()
    assert options(owner)["columns"] == ["id", "region", "email"]
    ui.click("Save")
    ui.click("Apply my change")
    saved(ui)
    assert options(owner)["columns"] == ["id", "region"]

    ui.click("Options s.i")
    ui.click("salary", "checkbox")
    ui.click("Save")
    ui.check("widening", "Who gains")
    expect(ui.top().get_by_role("listitem")).to_contain_text(["salary", f"{owner.name}-acme"])
    assert "salary" not in options(owner)["columns"]
    # The answer holds only for the revision that was planned.
    owner.update("--table", "s/i", "--row-filter", "id < 3")
    ui.give_access()
    ui.click("Apply my change")
    ui.give_access()
    saved(ui)
    assert (options(owner)["columns"], options(owner)["rowFilter"]) == (["id", "region", "salary"], "id < 3")


def test_every_kind_of_object_has_a_precondition(site, visit, other):
    s3, ui = site.s3(), visit()
    s3.create_bucket(Bucket="files")
    key = key_of(other, "bob", "readonly")["accessKey"]
    other("POST", "/recipients", {"name": "acme"})
    other("PUT", "/user-groups/team", {"policies": ["readwrite"], "addMembers": ["bob"]})
    other("PUT", "/policies/own", {"Statement": [allow("s3:*")]})
    ui.see("Free space")

    def conflict(route, button, meanwhile, text, verb="Save", **values):
        ui.page.goto(f"{site.console}/#/{route}")
        ui.page.reload()
        ui.click(button)
        ui.fill(**values)
        meanwhile()
        ui.click(verb)
        if button == "Add rule":
            ui.click("Add and delete")
        ui.see("This changed meanwhile")
        expect(ui.top()).to_contain_text(text)

    for route, button, method, path, theirs, text in [
        ("recipients/acme", "Edit", "PATCH", "/recipients/acme",
         {"allowedAddresses": ["203.0.113.0/24"], "properties": {"a": ["b"]}}, "203.0.113"),
        ("access?tab=Groups", "Edit team", "PUT", "/user-groups/team", {"policies": ["readonly"], "enabled": False}, "readonly"),
        ("access/users/bob", "Edit", "PUT", "/users/bob", {"policies": [], "enabled": False}, "readonly"),
    ]:
        conflict(route, button, lambda request=(method, path, theirs): other(*request), text, Description="mine")
        ui.click("Apply my change")
        saved(ui)
        assert other("GET", path).items() >= (theirs | {"description": "mine"}).items()

    narrow = {"Statement": [allow("s3:GetObject")]}
    deny = {"Statement": [allow("s3:PutObjectTagging", "arn:aws:s3:::files/*", Effect="Deny", Principal="*")]}
    rules, setting = "buckets/files/rules", "delta_sharing.presigned_url_expiry"
    conflict("access/users/bob", f"Policy {key}", lambda: other("PUT", f"/keys/{key}/policy", narrow), "s3:GetObject")
    conflict("access?tab=Policies", "Edit own", lambda: other("PUT", "/policies/own", narrow), "s3:GetObject")
    conflict("access?tab=Groups", "Delete team", lambda: other("PUT", "/user-groups/team", {"removeMembers": ["bob"]}), "bob", "Delete")
    conflict("settings", f"Edit {setting}", lambda: other("PUT", f"/config/{setting}", {"value": "7m"}), "7m", Value="2h")
    conflict(rules, "Edit Quota", lambda: other("PUT", "/buckets/files/quota", {"bytes": 123456789}), "123456789")
    conflict(rules, "Edit Bucket policy", lambda: s3.put_bucket_policy(Bucket="files", Policy=json.dumps(deny)), "PutObjectTagging")
    conflict(rules, "Edit Versioning", lambda: s3.put_bucket_versioning(Bucket="files", VersioningConfiguration={"Status": "Enabled"}),
             "Enabled")
    s3.put_object(Bucket="files", Key="report", Body=b"old")
    conflict("buckets/files", "Delete report", lambda: s3.put_object(Bucket="files", Key="report", Body=b"newer"), "5 B", "Delete")
    lifecycle = {"Rules": [{"ID": "theirs", "Status": "Enabled", "Filter": {"Prefix": "a/"}, "Expiration": {"Days": 9}}]}
    conflict(rules, "Add rule", lambda: s3.put_bucket_lifecycle_configuration(Bucket="files", LifecycleConfiguration=lifecycle),
             "theirs", "Add", Name="mine", Expire_objects_after_days="30")
    ui.click("Apply my change")
    saved(ui)
    assert [rule["ID"] for rule in s3.get_bucket_lifecycle_configuration(Bucket="files")["Rules"]] == ["theirs", "mine"]

    ui.follow("Users and policies")
    ui.click("Create user")
    ui.fill(Name="bob")
    ui.click("Create")
    ui.see("This name is taken")


def test_the_dialog_states_what_is_shared_and_shows_warnings(site, visit):
    owner = Owner(site, STAFF)
    ui = visit(f"tables/iceberg/{owner.name}/n/i")
    ui.click("Share")
    ui.fill(Name_of_the_new_share="acme.example")
    ui.see("all rows; all columns")
    ui.top().get_by_text("Share only some columns or rows").click()
    ui.see("All 10 rows")
    expect(ui.top().get_by_role("searchbox")).to_have_count(0)
    ui.choose("Mask of email", "hash")
    ui.fill(Row_filter="region = 'emea'", Excluded="salary")
    ui.check("share-outcome", "only rows where region = 'emea'; all columns except salary; email masked")
    ui.click("Share")
    ui.check("share-name-warning", "Python")
    ui.give_access()
    ui.click("Add tables")
    ui.click(f"Select {owner.location}", "checkbox")
    ui.click("Add")
    saved(ui)
    ui.check("share-unrestricted", "Withheld tables")


def test_rules_for_absent_columns_survive_an_edit(site, visit):
    owner = Owner(site, STAFF).share("--exclude-columns", "salary,bonus", "--mask", "ssn=null", "--absent-columns", "bonus,ssn")
    ui = visit(f"shares/{owner.name}")
    for edit in lambda: ui.fill(Row_filter="id < 4"), lambda: ui.choose("Mask of email", "null"), lambda: ui.click("region", "checkbox"):
        ui.click("Options s.i")
        edit()
        ui.see("All 4 rows")
        ui.click("Save")
        saved(ui)
        assert (set(options(owner)["excludeColumns"]), options(owner)["masks"]["ssn"]) == ({"salary", "bonus"}, "null")
    assert "emea" not in site.cli("share", "preview", owner.path, "--table", "s/i").stdout


def test_a_rule_by_clicks_with_properties_and_the_doctor(site, visit, other):
    owner = Owner(site, STAFF).share()
    path = f"/shares/{owner.name}"
    for name in "known", "granted":
        other("POST", "/recipients", {"name": name})
    ui = visit(path[1:])
    ui.click("Set a rule")
    ui.fill(Row_filter=BY_REGION, Masks="email", Excluded="salary")
    ui.click("Save")
    ui.check("rule-edit", "is not written as COLUMN=MASK")
    ui.fill(Masks="email=hash")
    ui.click("Save")
    saved(ui)
    owner.catalog.create_namespace("more")
    owner.catalog.create_table("more.rates", pa.schema({"id": pa.int64()}))
    other("PATCH", path, {"addSources": [{"schema": "more", "source": {"iceberg": {"warehouse": owner.name, "namespace": "more"}}}]})
    ui.page.reload()
    ui.check("share-rule", "more.rates")

    for choose, regions in (lambda: ui.fill(Name="acme"), "emea"), (lambda: ui.choose("Recipient", "known"), "apac"):
        ui.click("Invite recipient")
        choose()
        ui.fill(Property_region=regions)
        ui.check("invite-properties", "selects rows by it")
        ui.click("Create link")
        ui.check("invite-question", f"s.i: only rows where {BY_REGION}")
        ui.give_access()
        ui.see("Activation link created")
        ui.click("Close")
    assert [other("GET", f"/recipients/{name}")["properties"]["region"] for name in ("acme", "known")] == [["emea"], ["apac"]]
    ui.click("Invite recipient")
    ui.choose("Recipient", "acme")
    ui.see("Its property region is emea")
    ui.click("Create link")
    ui.give_access()
    ui.see("Activation link created")
    ui.click("Close")
    ui.click("Run doctor")
    expect(ui.top().get_by_label("Run as")).to_have_value("acme")
    ui.check("doctor-as-recipient", "0 failed")
    ui.click("Close")

    ui.click("Options s.i")
    ui.choose("Preview as", "acme")
    ui.fill(Row_filter="id < 4")
    ui.check("options-under-rule", "All 2 rows")
    ui.click("Save")
    saved(ui)
    ui.click("Options s.i")
    expect(ui.top().get_by_label("Row filter", exact=True)).to_have_value("id < 4")
    ui.click("Exempt from the share's rule", "checkbox")
    ui.see("only rows where id < 4; all columns")
    ui.click("Save")
    ui.give_access()
    saved(ui)
    assert (options(owner)["rowFilter"], options(owner, "d")["rowFilter"]) == ("id < 4", BY_REGION)

    ui.follow("Access")
    ui.click("Grant to recipient")
    ui.fill(Property_region="emea,apac")
    ui.click("Grant")
    ui.give_access()
    expect(ui.page.locator("main .notice.warn").filter(has_text="is one value")).to_be_visible()
    ui.page.go_back()
    ui.click("Remove rule")
    ui.click("Remove")
    ui.give_access()
    ui.see("Set a rule")


def test_a_user_sees_what_it_may_use(site, visit, other):
    owner = Owner(site, STAFF).share()
    for policy, pages in [("diagnostics", ["Overview", "Cluster", "Data protection"]), ("readwrite", ["Tables", "Import", "Buckets"]),
                          ("tablesReadWrite", ["Tables", "Import"]), ("tablesReadOnly", ["Tables"])]:
        ui = visit("settings", key_of(other, policy.lower(), policy))
        expect(ui.page.locator("h1")).to_have_text(pages[0])
        expect(ui.page.get_by_label("Main", exact=True).get_by_role("link")).to_have_text(pages)
        for page in pages:
            ui.follow(page)
            saved(ui)
            expect(ui.page.get_by_role("alert")).to_have_count(0)
    ui.check("reader-tables", f"{owner.name}.n.i")
    ui.follow("i")
    ui.follow("Preview")
    ui.check("reader-preview", "All 10 rows")
    expect(ui.page.locator("main .heading").first.locator("button, .button")).to_have_count(0)
    for title in ui.page.get_by_label("Sections").get_by_role("link").all_inner_texts():
        ui.follow(title)
        saved(ui)
        expect(ui.page.get_by_role("alert")).to_have_count(0)
    visit("", key_of(other, "nobody")).check("no-pages", "Your policies allow no page")

    statements = [allow(["admin:DeltaSharingListShares", "admin:DeltaSharingGetShare"]),
                  allow("admin:*", "arn:lakeport:sharing:::share/own")]
    ui = visit("", key_of(other, "steward", statements=statements))
    ui.follow(owner.name)
    ui.check("share-read-only", "all rows and columns")
    expect(ui.page.locator("main button:not(th button):visible")).to_have_count(0)


def test_permissions_follow_denies_keys_and_bucket_policies(site, other):
    url, s3 = f"{site.console}/api/permissions", site.s3()

    def actions(key, **place):
        return {name for name in signed_in(site, key).get(url, params=place).json()["actions"] if not name.startswith("sts:")}

    ann = key_of(other, "ann", statements=[
        allow(["s3:PutObject", "s3:DeleteObject"], "arn:aws:s3:::files/in/*.csv"), allow("s3:DeleteObject", Effect="Deny"),
        allow("s3tables:ListTables", Condition={"StringEquals": {"s3tables:namespace": "hr"}})])
    assert actions(ann) == {"s3:PutObject", "s3tables:ListTables"}
    assert ["s3:PutObject" in actions(ann, bucket="files", prefix=prefix) for prefix in ("in/", "out/")] == [True, False]
    assert [actions(ann, warehouse="lake", namespace=name) for name in ("hr", "sales")] == [{"s3tables:ListTables"}, set()]
    assert actions(other("POST", "/users/ann/keys", {"policy": {"Statement": [allow("s3:*")]}})) == {"s3:PutObject"}
    bob = key_of(other, "bob")
    s3.create_bucket(Bucket="files")
    statement = allow("s3:ListBucket", "arn:aws:s3:::files", Principal={"AWS": "arn:aws:iam:::user/bob"})
    s3.put_bucket_policy(Bucket="files", Policy=json.dumps({"Statement": [statement]}))
    assert (actions(bob), actions(bob, bucket="files"), actions(bob, bucket="other")) == ({"s3:ListBucket"}, {"s3:ListBucket"}, set())
    root = signed_in(site)
    assert [root.get(f"{url}?{query}").status_code for query in ("x=1", "share=a&bucket=b", "warehouse=w&uuid=1")] == [400] * 3
    assert (requests.get(url).status_code, requests.get(url, cookies=root.cookies).status_code) == (401, 403)
