"""The console undoes its own changes outside shares."""

import time

import pyarrow as pa
import pytest
from harness.browser import expect
from harness.rule_owner import Owner
from harness.store import wait_for

from console import test_console_losses as losses

pytestmark = pytest.mark.release_only("test_console_shares.py and test_console_losses.py undo changes in CI")
site, ui = losses.site, losses.ui


def test_nothing_remains_of_an_import(site, ui, tmp_path):
    (tmp_path / "orders.csv").write_text("id\n1\n")
    losses.visit(ui, "import")
    ui.upload("Choose file", tmp_path / "orders.csv")
    ui.click("Import")
    ui.see("All 1 row of version")
    losses.visit(ui, "tables/in/lake/default")
    ui.see("lake.default.orders")
    expect(ui.top().get_by_role("button", name="Delete namespace")).to_have_count(0)
    ui.follow("orders")
    ui.click("Drop")
    ui.click("Drop table")
    ui.page.wait_for_url("**/tables")
    losses.visit(ui, "tables/in/lake/default")
    ui.click("Delete namespace")
    ui.click("Delete")
    ui.click("Delete warehouse")
    ui.check("delete-warehouse", "default.orders")
    ui.click("Delete")
    ui.page.wait_for_url("**/tables")
    assert site.cli_json("table", "warehouse", "list", "it") == []

    ui.follow("Buckets")
    ui.click("Empty lake")
    ui.fill(**{"Type the bucket's name to confirm": "lake"})
    ui.click("Empty bucket")
    losses.closed(ui)
    ui.click("Delete lake")
    ui.click("Delete")
    ui.see("No buckets yet")


def test_a_table_follows_its_warehouse_again(site, ui):
    owner = Owner(site, pa.table({"id": [1]}))

    def jobs():
        return site.cli_json("table", "maintenance", "info", f"{owner.path}/n/i")

    before = jobs()
    losses.visit(ui, f"tables/table/{owner.name}/n/i?tab=Maintenance")
    ui.click("Configure Compaction")
    ui.top().get_by_label("Target file size (MB)").fill("77")
    ui.click("Save")
    ui.see("Target file size (MB): 77")
    assert jobs() != before
    ui.click("Reset Compaction")
    ui.check("maintenance-reset", "follows the settings of its warehouse again")
    ui.click("Reset")
    expect(ui.page.get_by_role("button", name="Reset")).to_have_count(0)
    assert jobs() == before


def test_deleted_objects_come_back_from_the_recovery_window(site, ui):
    s3 = site.s3()
    s3.create_bucket(Bucket="docs")
    site.cli("admin", "recovery-window", "set", "it/docs", "1d")
    s3.put_object(Bucket="docs", Key="2026/plan.txt", Body=b"plan")
    # The field has whole seconds.
    moment = int(time.time()) + 1
    wait_for(lambda: time.time() > moment + 1, "that second has passed")
    losses.visit(ui, "buckets/docs?prefix=2026/")
    ui.click("Delete plan.txt")
    ui.see("Restore objects can undo this")
    ui.click("Delete")
    ui.see("Nothing here yet")
    ui.click("Restore objects")
    ui.fill(As_of=time.strftime("%Y-%m-%dT%H:%M:%S", time.localtime(moment)).removesuffix(":00"))
    ui.check("restore-objects", "get back the contents")
    ui.click("Show changes")
    ui.check("restore-objects-plan", "docs/2026/plan.txt")
    ui.click("Restore objects")
    ui.see("Restored docs/2026/")
    assert s3.get_object(Bucket="docs", Key="2026/plan.txt")["Body"].read() == b"plan"


def test_a_removed_standby_becomes_writable_again(site, ui, console_store, tab):
    standby = console_store(n_drives=1)
    site.s3().create_bucket(Bucket="docs")
    losses.visit(ui, "protection")
    ui.click("Add standby")
    ui.fill(Name="second", Endpoint=standby.endpoint, Access_key=standby.user, Secret_key=standby.password)
    ui.click("Allow HTTP", "checkbox")
    ui.click("Add")
    losses.closed(ui)
    wait_for(lambda: site.cli_json("admin", "replication", "status", "it")[0]["replicas"][0]["state"] == "current", "it is current")
    there = tab(f"{standby.console}/#/protection")
    there.sign_in(standby.user, standby.password)
    there.click("Promote")
    there.click("Promote")
    there.see("the primary is alive")

    ui.click("Remove second")
    ui.click("Remove")
    ui.see("No replicas")
    there.click("Promote")
    there.click("Go ahead")
    there.see("No replicas")
    standby.s3().put_object(Bucket="docs", Key="new", Body=b"x")


def test_the_theme_follows_the_system_again(ui):
    def is_dark():
        return ui.page.evaluate("getComputedStyle(document.body).backgroundColor") == "rgb(14, 20, 26)"

    ui.click("Theme")
    assert is_dark()
    ui.click("Theme")
    assert not is_dark()
    ui.page.emulate_media(color_scheme="dark")
    assert is_dark()
