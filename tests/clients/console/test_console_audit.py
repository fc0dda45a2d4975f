"""The console's audit log: what its rows say, its filters, and its export."""

import csv
import datetime
import json
from zoneinfo import ZoneInfo

import pyarrow as pa
import pytest
import requests
from harness.browser import Console, expect, signed_in
from harness.rule_owner import Owner
from harness.store import wait_for

ZONE = "Pacific/Kiritimati"
MARKUP = "=<img src=x onerror=alert(1)>"


@pytest.fixture
def site(console_store):
    return console_store(n_drives=1)


@pytest.fixture
def root(site):
    with signed_in(site) as session:
        def call(method, path, body=None):
            response = session.request(method, f"{site.console}/api/admin{path}", json=body)
            assert response.ok, response.text
            return response.json() if response.text else None

        yield call


@pytest.fixture
def ui(site, browser):
    """A tab that is 14 hours ahead of UTC."""
    context = browser.new_context(viewport={"width": 1280, "height": 800}, timezone_id=ZONE)
    console = Console(context.new_page(), site.console)
    console.sign_in(site.user, site.password)
    console.see("Sign out")
    yield console
    context.close()
    assert not console.errors


def search(ui, **values):
    ui.page.goto(f"{ui.url}/#/audit")
    ui.page.reload()
    ui.fill(**values)
    ui.click("Search")
    ui.page.wait_for_url("**/audit?*")
    expect(ui.page.locator("[aria-busy]")).to_have_count(0)
    return ui.page.locator("tbody tr")


def exported(ui, folder):
    file = ui.download("Export CSV", folder)
    with open(file, encoding="utf-8-sig", newline="") as text:
        return file.name, list(csv.DictReader(text))


@pytest.mark.ci
def test_rows_say_what_changed_and_fit_the_window(site, root, ui, tmp_path):
    root("PUT", "/users/bob", {"policies": ["readonly"]})
    key = root("POST", "/users/bob/keys", {})
    root("PUT", "/users/bob", {"policies": ["readonly"], "enabled": False})
    assert not requests.post(f"{site.console}/api/session", json={name: key[name] for name in ("accessKey", "secretKey")}, timeout=60).ok
    root("PUT", "/users/bob", {"policies": ["readonly"]})
    root("DELETE", f"/keys/{key['accessKey']}")
    statement = {"Sid": "x" * 300, "Effect": "Allow", "Action": "s3:GetObject", "Resource": f"arn:aws:s3:::files/{MARKUP}"}
    root("PUT", f"/policies/{'p' * 100}", {"Statement": [statement]})

    rows = search(ui, Text="bob")
    expect(rows).to_contain_text([f"removed access key {key['accessKey']} of bob",
                                  "enabled user bob", "disabled user bob", "created user bob"])
    expect(rows.filter(has_text="disabled user bob")).to_contain_text("enabled: true → false")
    expect(search(ui, User="bob")).to_contain_text(["deniedbob"])
    expect(search(ui, Text="onerror")).to_contain_text([MARKUP])
    _, (record,) = exported(ui, tmp_path)
    assert MARKUP in json.loads(record["changes"])[0]["after"]["policy"]
    ui.click("Details")
    ui.check("audit-details", MARKUP)
    ui.click("Close")

    search(ui, Since="1h")
    ui.check("audit-rows", "disabled user bob")
    box = ui.page.get_by_role("group", name="audit records")
    assert box.evaluate("box => box.scrollWidth <= box.clientWidth"), "a column is out of view"
    expect(box.locator("img")).to_have_count(0)


def test_the_export_has_every_record_or_says_what_it_lacks(site, root, ui, tmp_path):
    names = [f"bulk-{n}" for n in range(1100)]
    for name in names:
        root("PUT", f"/users/{name}", {})
    search(ui, Text="created user bulk-")
    ui.see("The newest 500 records are loaded")
    file, records = exported(ui, tmp_path)
    assert file == "audit.csv" and sorted(record["user"] for record in records) == sorted(names)
    assert all(record["detail"].startswith("created user") and record["changes"] for record in records)

    ui.page.route("**/audit/export", lambda route: route.abort() if "pageToken" in route.request.post_data_json else route.continue_())
    ui.click("Export CSV")
    ui.see("No file was saved")
    ui.click("Close")
    ui.page.unroute("**/audit/export")

    site.kill()
    site.start()
    search(ui, Text="created user bulk-")
    assert exported(ui, tmp_path)[0] == "audit-incomplete.csv"
    ui.check("audit-export-incomplete", "may lack others")


def test_filters_take_the_times_and_names_that_the_list_shows(site, root, ui):
    owner = Owner(site, pa.table({"id": [1], "email": ["a@example.net"]})).share("--exclude-columns", "email")
    reader = owner.recipient()
    assert reader.pandas("d") and reader.pandas("i")
    root("POST", "/tables/preview", {"name": "i", "sourceType": "iceberg", "warehouse": owner.name, "namespace": "n", "table": "i"})
    wait_for(lambda: len(root("POST", "/audit/search", {"events": ["query"]})["records"]) >= 2, "the queries are recorded")

    shown = search(ui, Text="console:SignIn").first.locator("time").inner_text()
    moment = datetime.datetime.fromisoformat(shown).replace(tzinfo=ZoneInfo(ZONE))
    assert abs(moment - datetime.datetime.now(datetime.UTC)) < datetime.timedelta(hours=1)
    after = f"{moment + datetime.timedelta(seconds=1):%Y-%m-%d %H:%M:%S}"
    expect(search(ui, Text="console:SignIn", Since=shown, Before=after).first).to_contain_text(shown)
    expect(search(ui, Text="console:SignIn", Since=shown[:10]).first).to_contain_text(shown)
    expect(search(ui, Text="console:SignIn", Since=after)).to_have_count(0)
    search(ui, Since="2026-02-30")
    ui.see('There is no time "2026-02-30"')

    shared, source = f"{owner.name}.s.d", f"{owner.name}/n/i"
    for target in shared, source:
        expect(search(ui, Since="1h").get_by_role("cell", name=target, exact=True).first).to_be_visible()
        expect(search(ui, Table=target).get_by_role("cell", name=target, exact=True).first).to_be_visible()
    expect(search(ui, Table=shared, Column="id").first).to_contain_text("Withheld: email")
    expect(search(ui, Table=shared, Column="email")).to_have_count(0)
    search(ui, Column="email")
    ui.see("also fill in Table or Share")
