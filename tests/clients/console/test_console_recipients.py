"""The pages of recipients: forms that lock nobody out, and changes that can be undone."""

import re
from datetime import datetime
from zoneinfo import ZoneInfo

import pyarrow as pa
import pytest
import requests
from harness.browser import expect
from harness.rule_owner import Owner
from sharing.management.test_rotation import works

ZONE = "Asia/Tokyo"
UTC_TIME = re.compile(r"\d\dT\d\d:\d\d:\d\dZ")


@pytest.fixture
def store(console_store):
    return console_store(n_drives=1)


@pytest.fixture
def visit(store, tab):
    def open_page(address):
        ui = tab(f"{store.console}/#/{address}")
        ui.page.context.new_cdp_session(ui.page).send("Emulation.setTimezoneOverride", {"timezoneId": ZONE})
        ui.sign_in(store.user, store.password)
        return ui

    return open_page


def local(text):
    return datetime.fromisoformat(text).astimezone(ZoneInfo(ZONE)).strftime("%Y-%m-%d %H:%M:%S")


def info(store, name="acme"):
    return store.cli_json("recipient", "info", f"it/{name}")[0]


def closed(ui):
    expect(ui.page.locator("dialog")).to_have_count(0)


def test_a_filter_with_one_value_gets_one_value(store, visit):
    owner = Owner(store, pa.table({"id": [1, 2], "region": ["emea", "apac"]})).share("--row-filter", "region = current_recipient('region')")
    store.cli("recipient", "create", "it/both", "--property", "region=emea", "--property", "region=apac")
    ui = visit(f"shares/{owner.name}")
    ui.click("Invite recipient")
    ui.choose("Recipient", "both")
    ui.click("Create link")
    ui.check("invite-several-values", "takes one value of the property region")
    assert info(store, "both")["shares"] == []
    ui.choose("Recipient", "")
    ui.see("IN (current_recipient('region'))")
    ui.fill(Name="acme", Property_region="emea")
    assert ui.top().get_by_label("Property region").evaluate("field => field.tagName") == "INPUT"
    ui.click("Create link")
    ui.give_access()
    ui.click("Close")

    ui.page.goto(f"{store.console}/#/recipients/acme")
    ui.click("Edit")
    ui.fill(Properties="region=emea\nregion=apac")
    ui.click("Save")
    ui.see("takes one value of the property region")
    ui.click("Cancel")
    assert "keep one value" in store.cli("recipient", "grant", "it/both", owner.name).stderr
    ui.follow("Recipients")
    ui.check("recipients-several-values", "several values of property region")

    owner.update("--row-filter", "region IN (current_recipient('region'))")
    assert info(store, "both")["problems"] == ["no token"]
    ui.page.goto(f"{store.console}/#/shares/{owner.name}")
    ui.click("Invite recipient")
    ui.fill(Name="globex", Property_region="emea\napac")
    ui.click("Create link")
    ui.give_access()
    ui.see("Activation link created")
    assert info(store, "globex")["properties"] == {"region": ["apac", "emea"]}


@pytest.mark.ci
def test_every_setting_can_be_taken_back(store, visit):
    store.cli("recipient", "create", "it/acme")
    before, ui = info(store), visit("recipients/acme")
    fields = {"Description": "Acme", "Properties": "tier=gold", "Allowed_addresses": "192.0.2.0/24",
              "Requests_per_second": "5", "Concurrent_requests": "0", "Bytes_per_second": "1000"}
    ui.click("Edit")
    ui.fill(**fields)
    ui.click("Save")
    ui.give_access()
    closed(ui)
    assert info(store)["limits"] == {"requestsPerSecond": 5, "concurrency": 0, "bytesPerSecond": 1000}
    ui.see("192.0.2.0/24")
    ui.click("Edit")
    ui.fill(**dict.fromkeys(fields, ""))
    ui.click("Save")
    ui.give_access()
    closed(ui)
    assert info(store) | {"revision": 0} == before | {"revision": 0}


def test_an_invitation_has_a_lifetime_and_no_suspended_recipient(store, visit):
    owner = Owner(store, pa.table({"id": [1]})).share()
    for name in "acme", "paused":
        store.cli("recipient", "create", f"it/{name}")
    store.cli("recipient", "suspend", "it/paused")
    ui = visit(f"shares/{owner.name}")
    ui.click("Invite recipient")
    expect(ui.top().get_by_role("option", name="paused (suspended)")).to_be_disabled()
    ui.choose("Recipient", "acme")
    ui.choose("The link works for", "7d")
    ui.click("Create link")
    ui.give_access()
    ui.see("Activation link created")
    (token,) = info(store)["tokens"]
    lifetime = datetime.fromisoformat(token["linkExpiresAt"]) - datetime.fromisoformat(token["createdAt"])
    assert round(lifetime.total_seconds() / 3600) == 7 * 24
    ui.check("invitation-link", local(token["linkExpiresAt"]))
    ui.click("Close")

    ui.page.goto(f"{store.console}/#/recipients/paused")
    ui.click("Issue profile")
    ui.click("Issue")
    ui.give_access()
    ui.see("paused is suspended, so this is refused until you resume it")


def test_a_rotation_is_cancelled_repeated_or_ends_the_old_profile_at_once(store, visit):
    store.cli("recipient", "create", "it/acme")
    old = store.cli_json("recipient", "token", "create", "it/acme", "--expires", "5d", "--description", "etl")[0]
    ui = visit("recipients/acme")
    ui.see(f"expires at {local(old['expiresAt'])}")

    def rotate(button, overlap):
        ui.click(button)
        ui.choose("The old profile ends", overlap)
        ui.click("Rotate")
        ui.see("Give more access?")
        question = ui.top().inner_text()
        assert not UTC_TIME.search(question), question
        ui.give_access()
        ui.see("Activation link created")
        link, text = ui.top().locator("pre").inner_text(), ui.top().inner_text()
        ui.click("Close")
        return link, question + text

    link, text = rotate("Rotate etl", "1h")
    assert "After an hour, counted from the download" in text
    ui.check("rotation-pending", "rotation pending")
    ui.click("Cancel rotation etl")
    ui.see("expires soon")
    (token,) = info(store)["tokens"]
    assert token["expiresAt"] == old["expiresAt"] and requests.post(link, timeout=60).status_code == 404

    lost, _ = rotate("Rotate etl", "7d")
    link, text = rotate("Rotate again etl", "0")
    assert local(old["expiresAt"]) in text and not works(old["profile"]) and len(info(store)["tokens"]) == 2
    assert requests.post(lost, timeout=60).status_code == 404 and works(requests.post(link, timeout=60).json())
