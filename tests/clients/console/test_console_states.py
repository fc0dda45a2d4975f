"""A share's pages show the state of each table, and their remedies work."""

import pyarrow as pa
import pytest
from deltalake import write_deltalake
from harness.browser import expect
from harness.rule_owner import Owner
from harness.store import wait_for
from pyiceberg.types import StringType

from console import test_console_losses as losses
from console.test_console_shares import STAFF, saved

site, ui = losses.site, losses.ui


def row(ui, grid, text):
    return ui.page.get_by_role("group", name=grid, exact=True).get_by_role("row").filter(has_text=text)


def press(ui, table, verb):
    row(ui, "conditions", table).get_by_role("button", name=verb).first.click()


def recorded(owner):
    (share,) = owner.store.cli_json("share", "list", "it")
    return {one["table"]: one["state"] for one in share.get("tableStates", [])}


@pytest.mark.ci
def test_a_mask_moves_to_the_renamed_column(site, ui):
    owner = Owner(site, STAFF).share("--mask", "email=null")
    reader = owner.recipient()
    owner.iceberg().update_schema().rename_column("email", "contact").commit()
    wait_for(lambda: recorded(owner).get("i") == "closed", "the state is recorded")
    losses.visit(ui, "shares")
    expect(row(ui, "shares", owner.name)).to_contain_text("1 closed")
    ui.follow(owner.name)
    ui.check("share-closed", "mask 'contact' like 'email'")
    expect(row(ui, "shared tables", "s.i")).to_contain_text("closed")
    expect(row(ui, "shared tables", "s.d")).to_contain_text("open")
    expect(ui.top()).not_to_contain_text("lakeport share")
    press(ui, "s.i", "Apply")
    ui.give_access()
    saved(ui)
    expect(ui.top().get_by_text("Needs attention")).to_have_count(0)
    assert reader.pandas("i")[0] == {"id": 1, "contact": None, "region": "emea"}


def test_a_replaced_table_is_reattached_and_a_dropped_one_removed(site, ui):
    owner = Owner(site, STAFF).share("--mask", "email=null", "--by-name", "off")
    reader = owner.recipient()
    site.cli("rm", "-r", "--force", f"{owner.path}/d/")
    write_deltalake(owner.location, STAFF.slice(1), storage_options=site.storage_options())
    owner.catalog.drop_table("n.i")
    losses.visit(ui, f"shares/{owner.name}")
    ui.check("share-replaced", "To share the table that is in its place now")
    press(ui, "s.d", "Reattach")
    ui.give_access()
    saved(ui)
    assert reader.pandas("d") == [{"id": 2, "email": None, "region": "apac"}]
    press(ui, "s.i", "Remove")
    ui.click("Remove")
    saved(ui)
    assert [table["name"] for table in owner.info()["schemas"][0]["tables"]] == ["d"]


def test_a_missing_property_leads_to_its_recipient(site, ui):
    owner = Owner(site, STAFF).share("--table", "s/i", "--row-filter", "region = current_recipient('region')")
    owner.recipient("fit", "region=emea")
    owner.recipient("unfit")
    losses.visit(ui, f"shares/{owner.name}")
    expect(row(ui, "shared tables", "s.i")).to_contain_text("closed for 1 recipient")
    ui.check("share-property", "Set it on the recipient's page")
    ui.follow("Set it on the recipient's page")
    expect(ui.page.get_by_role("heading", level=1)).to_have_text(f"{owner.name}-unfit")


def test_an_unpublished_table_is_published(site, ui):
    owner = Owner(site, STAFF)
    site.cli("share", "create", owner.path, "s", f"i:iceberg:{owner.name}:n:i", "--publish", "manual")
    owner.update("--add", f"s:d:delta:{owner.name}:d")
    reader = owner.recipient()
    losses.visit(ui, f"shares/{owner.name}")
    press(ui, "s.d", "Publish")
    ui.click("Publish")
    saved(ui)
    assert len(reader.pandas("d")) == 2


def test_changed_columns_and_the_notice(site, ui):
    owner = Owner(site, pa.table({"id": [1], "fax": ["x"]})).share()
    owner.recipient().pandas("i")
    owner.iceberg().update_schema().add_column("phone", StringType()).delete_column("fax").commit()
    wait_for(lambda: recorded(owner).get("i") == "changed", "the change is recorded")
    losses.visit(ui, f"shares/{owner.name}")
    expect(row(ui, "changed columns", "s.i").get_by_role("cell")).to_contain_text(["phone", "fax"])

    text = "<b>fax</b> is gone.\nUse phone."
    ui.click("Set a notice")
    ui.fill(Notice=text)
    ui.click("Save")
    ui.check("share-notice", "<b>fax</b> is gone.")
    assert owner.info()["notice"] == text
    ui.click("Clear notice")
    ui.see("Set a notice")
    assert "notice" not in owner.info()
