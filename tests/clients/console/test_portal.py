"""From a file to a recipient's first query by clicks, and what the portal withholds."""

import json
import subprocess
import sys

import pyarrow as pa
import pytest
import requests
from harness import duck
from harness.browser import expect
from harness.rule_owner import TABLES, Owner
from harness.store import wait_for

MARKUP = "<img src=x onerror=alert(1)>"
CSV = f"""id;region;card;margin;day;note
1;emea;CC-4111-1234;0,5;01/02/2024;{MARKUP}
2;apac;CC-4111-2345;0,25;02/03/2024;withheld
3;emea;CC-4111-3456;1,75;03/04/2024;
"""


def test_from_a_csv_file_to_the_snippets_of_the_portal(console_store, tab, tmp_path):
    store = console_store()
    (tmp_path / "Orders 2024.csv").write_text(CSV)
    ui = tab(store.console)
    ui.sign_in(store.user, store.password)
    for key, value in ("provider_name", f"Northwind {MARKUP}"), ("self_rotation", "acme"):
        ui.follow("Settings")
        ui.click(f"Edit delta_sharing.{key}")
        ui.fill(Value=value)
        ui.click("Save")
        if key == "self_rotation":
            ui.give_access()
        expect(ui.page.get_by_role("cell", name=value, exact=True)).to_be_visible()
    ui.check("settings", "Northwind")
    ui.follow("Tables")
    ui.check("tables-empty", "No tables yet")
    ui.follow("Import a file")
    ui.upload("Choose file", tmp_path / "Orders 2024.csv")
    ui.check("import", "“Date format”")
    ui.click("Date format: %d/%m/%Y")
    ui.see("3 rows and 6 columns")
    ui.top().get_by_text("Options", exact=True).click()
    ui.top().get_by_text("Column types", exact=True).click()
    ui.fill(Type_of_id="int", Table="orders")
    ui.check("import-options", "2024-02-01")
    ui.click("Import")
    ui.check("imported", "All 3 rows of version")

    ui.click("Share")
    ui.fill(Name_of_the_new_share="o'sales")
    ui.top().get_by_text("Share only some columns or rows").click()
    ui.click("margin", "checkbox")
    ui.choose("Mask of card", "last:4")
    ui.choose("Mask of note", "null")
    ui.see("xx-nnnn-2345")
    ui.fill(Row_filter="region = current_recipient('region')")
    ui.click("Share")
    ui.click("Invite recipient")
    ui.fill(Name="acme", Property_region="emea")
    ui.check("invite", "Invite to")
    ui.click("Create link")
    ui.give_access()
    ui.see("Activation link created")
    link = ui.top().locator("pre").inner_text()
    ui.click("Close")
    ui.click("Options default.orders")
    ui.choose("Preview as", "acme")
    ui.choose("Mask of note", "")
    ui.see(MARKUP)
    ui.check("share-rules", "All 2 rows")
    ui.click("Save")
    ui.give_access()
    expect(ui.page.get_by_text("Masks: card=last:4", exact=True)).to_be_visible()

    portal, requested = tab(link), []
    portal.page.on("request", lambda request: requested.append(request.url))
    portal.page.goto(link)
    portal.check("activation", f"Northwind {MARKUP} shares data with acme")
    profile = portal.download("Download config.share", tmp_path)
    portal.check("portal", "default.orders")
    assert "code=" not in portal.page.url and portal.page.evaluate("localStorage.length + sessionStorage.length") == 0
    portal.follow("default.orders")
    portal.check("portal-connect", "load_as_pandas")
    code = portal.top().locator("pre").inner_text() + "\nprint(df.astype({'day': str}).to_json(orient='values'))"
    printed = subprocess.run([sys.executable, "-c", code], cwd=tmp_path, capture_output=True, text=True, check=True).stdout
    rows = [[1, "emea", "xx-nnnn-1234", "2024-02-01", MARKUP], [3, "emea", "xx-nnnn-3456", "2024-04-03", None]]
    assert json.loads(printed.splitlines()[-1]) == rows
    portal.choose("Client", "DuckDB")
    sql = portal.top().locator("pre").inner_text().replace("YOUR_TOKEN", json.loads(profile.read_text())["bearerToken"])
    with duck.connect() as connection:
        connection.execute(f"CREATE SECRET (TYPE s3, ENDPOINT '127.0.0.1:{store.port}', USE_SSL false, URL_STYLE path)")
        assert [row[2] for row in connection.execute(sql).fetchall()] == [row[2] for row in rows]
    for title, text in ("Columns", "integer"), ("Sample rows", MARKUP):
        portal.follow(title)
        portal.check(f"portal-{title}", text)
        assert not [word for word in ("margin", "withheld", "4111") if word in portal.page.content()]
    portal.follow("All tables")
    portal.follow("Usage")
    portal.check("portal-usage", "o'sales.default.orders")
    portal.follow("Token")
    portal.check("portal-token", "Bearer token")
    portal.click("Rotate token")
    portal.click("End the old one now", "checkbox")
    renewed = portal.download("Rotate", tmp_path / "new")
    expect(portal.page.locator("dialog")).to_have_count(0)
    portal.click("Sign out")
    (tmp_path / "foreign.share").write_text(profile.read_text().replace("127.0.0.1", "localhost"))
    store.cli("recipient", "token", "create", "it/acme", "--type", "oauth", "--output", str(tmp_path / "oauth.share"))
    for file, text in ("foreign.share", "This profile is for"), ("Orders 2024.csv", "is not a Delta Sharing"), (profile, "has expired"):
        portal.upload("Choose file", tmp_path / file)
        portal.see(text)
    portal.check("portal-sign-in", "Open your profile")
    for file in renewed, tmp_path / "oauth.share":
        portal.upload("Choose file", file)
        portal.see("default.orders")
        portal.click("Sign out")
    portal.see("Open your profile")
    portal.page.goto(link)
    portal.check("activation-used", "already used")
    assert all(url.startswith((f"{store.endpoint}/_delta-sharing/", "blob:")) for url in requested), requested


def call(store, token, route, body=None):
    return requests.request("GET" if body is None else "POST", f"{store.endpoint}/_delta-sharing/portal/api/{route}", json=body,
                            headers={"Authorization": f"Bearer {token}"}, timeout=60)


@pytest.mark.ci
def test_rotation_needs_the_setting_and_never_extends_access(own_store):
    store = own_store(n_drives=1)
    owner = Owner(store, pa.table({"id": [1]})).share()
    other = owner.recipient().token
    store.cli("recipient", "create", "it/Acme")
    old, client = (store.cli_json("recipient", "token", "create", "it/acme", "--type", kind, "--expires", "2h", "--max-concurrency", "3")[0]
                   for kind in ("bearer", "oauth"))
    assert call(store, old["token"], "rotate", {}).status_code == 403
    store.cli("admin", "config", "set", "it", "delta_sharing.self_rotation", "acme")
    assert call(store, other, "rotate", {}).status_code == 403
    store.cli("admin", "config", "set", "it", "delta_sharing.self_rotation", "*")
    client = client["profile"]
    access = requests.post(client["tokenEndpoint"], {"grant_type": "client_credentials"}, auth=(client["clientId"], client["clientSecret"]))
    for token in access.json()["access_token"], store.cli_json("share", "token", "create", owner.path)[0]["token"]:
        assert not call(store, token, "account").json()["mayRotate"] and call(store, token, "rotate", {}).status_code == 403

    new = call(store, old["token"], "rotate", {}).json()
    assert new["expirationTime"] == old["profile"]["expirationTime"]
    assert [token["limits"] for token in store.cli_json("recipient", "token", "list", "it/acme")] == [{"concurrency": 3}] * 3
    assert call(store, new["bearerToken"], "account").json()["previousExpiresAt"]
    assert call(store, old["token"], "account").json()["replaced"] and "already rotated" in call(store, old["token"], "rotate", {}).text
    records = store.cli_json("admin", "audit", "search", "it", "--action", "sharing:RotateToken", "--outcome", "success")
    assert [(record["event"], record["recipient"]) for record in records] == [("admin", "Acme")]
    headers = {"Authorization": f"Bearer {new['bearerToken']}"}
    for path in "_lakeport/admin/v1/shares", "_delta-sharing/portal/api/admin/shares", "_delta-sharing/portal/main.js":
        assert 400 <= requests.get(f"{store.endpoint}/{path}", headers=headers).status_code < 500
    store.cli("recipient", "suspend", "it/acme")
    wait_for(lambda: call(store, new["bearerToken"], "account").status_code == 403, "it is suspended")
    assert call(store, new["bearerToken"], "rotate", {}).status_code == 403


def test_comments_samples_and_usage_follow_the_share(own_store):
    store = own_store(n_drives=1)
    owner = Owner(store, pa.table({"id": [1, 2, 3], "part": list("abc")}), "part").share()
    reader, idle = owner.recipient(), owner.recipient("idle")
    assert reader.ask("i", "details").json()["description"] is None
    owner.iceberg().transaction().set_properties(comment="Daily orders").commit_transaction()
    assert reader.lines("i", "metaData", "metadata")[0]["description"] == reader.ask("i", "details").json()["description"] == "Daily orders"
    assert len(reader.pandas("d")) == 3
    (read,) = (row for row in store.cli_json("share", "activity", owner.path) if row.get("table") == "d")
    assert read["files"] == 3 < read["reads"]
    assert [table["name"] for table in call(store, reader.token, "usage").json()["tables"]] == ["d"]
    assert call(store, idle.token, "usage").json() == {"tables": [], "complete": True}

    owner.update("--publish", "manual", "--partition-filter", "part = 'b'")
    store.cli("share", "publish", owner.path)
    published = [reader.ask(table, "details").json() for table in TABLES]
    owner.append(pa.table({"id": [4], "part": ["b"]}))
    assert [reader.ask(table, "details").json() for table in TABLES] == published
    assert [reader.ask(table, "sample").json()["rows"] for table in TABLES] == [[["2", "b"]]] * 2
