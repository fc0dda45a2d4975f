"""The console's Activity page: its filters, removed recipients, the doctor, and usage."""

import csv
import re

import pyarrow as pa
import pytest
from harness.browser import expect
from harness.cluster import Cluster
from harness.rule_owner import Owner
from harness.rule_readers import Reader
from harness.store import free_port
from harness.usage import Ledger

pytestmark = pytest.mark.release_only("clients/operations/test_usage.py covers the feature")

ROWS = pa.table({"id": range(1_200)})
MARKUP = "<img src=x onerror=alert(1)>"


def open_console(tab, store):
    ui = tab(store.console)
    ui.sign_in(store.user, store.password)
    ui.see("Sign out")
    return ui


def rows(ui):
    expect(ui.page.locator("[aria-busy]")).to_have_count(0)
    return ui.page.get_by_role("group", name="activity", exact=True).locator("tbody tr")


def show(ui, **filters):
    ui.page.goto(f"{ui.url}/#/activity")
    ui.page.reload()
    ui.fill(**filters)
    ui.choose("Period", "Today")
    ui.click("Show")


def test_names_in_the_list_are_filters_and_outlast_their_profiles(console_store, tab):
    store = console_store(n_drives=1)
    owner = Owner(store, ROWS, name="sales").share()
    owner.recipient("a").lines("d")
    store.cli("recipient", "remove", "it/sales-a")
    owner.recipient("a")
    named, bare = (store.cli_json("share", "token", "create", "it/sales", *more)[0] for more in (["--description", MARKUP], []))
    for token in named, bare:
        Reader(store.endpoint, "sales", token["token"], store.home).lines("d")
    store.cli("share", "token", "remove", f"it/{named['tokenId']}")
    store.cli("share", "doctor", "it/sales", "--recipient", "sales-a", "--from-server")
    ui = open_console(tab, store)

    for name, is_removed in ("sales-a", True), (MARKUP, True), (f"token:{bare['tokenId'][:8]}", False):
        show(ui, Recipient=name)
        ui.see("Today, by table and recipient")
        expect(rows(ui)).to_have_count(1)
        expect(rows(ui).get_by_role("cell").nth(2)).to_have_text(f"{name} removed" if is_removed else name)
    show(ui, Recipient="")
    ui.check("activity-today", "Today, by table and recipient")
    expect(rows(ui)).to_have_count(3)
    show(ui, Recipient="nobody")
    ui.see("there is no recipient 'nobody'")

    ui.page.goto(f"{ui.url}/#/recipients/sales-a?tab=Activity")
    ui.see("No activity in this period")
    ui.page.goto(f"{ui.url}/#/audit?recipient=sales-a&event=read")
    ui.check("audit-doctor", "sharing:GetFile")
    expect(ui.page.locator("tbody tr").first.get_by_text("doctor", exact=True)).to_be_visible()


def test_usage_and_activity_of_several_nodes(tmp_path, tab):
    cluster = Cluster(tmp_path, n_nodes=4, n_drives=1)
    first, port = cluster.nodes[0], free_port()
    first.args, first.console = ["--console-address", f":{port}"], f"http://127.0.0.1:{port}"
    try:
        owner, ledger = Owner(cluster.start().nodes[0], ROWS, name="sales").share(), Ledger()
        token, other = owner.recipient("a").token, owner.recipient("b")
        for node in cluster.nodes:
            with ledger.watch("a"):
                ledger.fetch("a", Reader(node.endpoint, "sales", token, node.home).lines("d")[0]["url"])
        other.iceberg("i")
        first.cli("recipient", "remove", "it/sales-b")
        ui = open_console(tab, first)
        show(ui, Recipient="sales-a")
        ui.see("Today, by table and recipient")
        expect(rows(ui).get_by_role("cell").nth(3)).to_have_text("4")

        ui.follow("Usage")
        ui.follow("Show all recipients")
        ui.check("usage", "more by an unknown amount")
        usage = ui.page.get_by_role("group", name="usage", exact=True).locator("tbody tr")
        expect(usage.first.get_by_role("cell").nth(2)).to_have_text("4,800")
        expect(usage.last.get_by_role("cell").first).to_have_text("sales-b removed")
        ui.follow("sales-a")
        ui.see("Show all recipients")
        ui.choose("A row for each", "Recipient and table")
        ui.click("Show")
        ui.see("sales.s.d")
        with ui.download("Export CSV", tmp_path).open(newline="") as file:
            *_, total = csv.DictReader(file)
        assert {name: int(total[name]) for name in ledger.counts["a"]} == ledger.counts["a"]

        cluster.nodes[-1].kill()
        ui.page.reload()
        ui.check("usage-incomplete", "These numbers may be too low")
        assert ui.download("Export CSV", tmp_path).name.endswith("-incomplete.csv")
        ui.follow("Requests")
        expect(ui.top().get_by_text("could not be asked").first).to_contain_text(re.compile(r"since \d{4}-\d\d-\d\d \d\d:\d\d:\d\d may"))
    finally:
        cluster.close()
