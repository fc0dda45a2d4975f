"""The console's forms for shares: they state what is shared, keep mistakes out, and undo each other."""

import pyarrow as pa
import pytest
import requests
from deltalake import write_deltalake
from harness.browser import expect
from harness.rule_owner import Owner

from console import test_console_losses as losses

site, ui = losses.site, losses.ui
STAFF = pa.table({"id": [1, 2], "email": ["a@example.net", "b@example.net"], "region": ["emea", "apac"]})


def saved(ui):
    expect(ui.page.locator("dialog, [aria-busy]")).to_have_count(0)


def outcome(ui):
    expect(ui.page.locator("[aria-busy]")).to_have_count(0)
    return expect(ui.top().locator(".outcome"))


def listed(reader, kind="all-tables"):
    """What the recipient's client is offered."""
    url = f"{reader.endpoint}/_delta-sharing/v1/shares/{reader.share}/{kind}"
    return sorted(item["name"] for item in requests.get(url, headers={"Authorization": f"Bearer {reader.token}"}).json().get("items", []))


def create(owner, name, rows=STAFF):
    owner.catalog.create_table(f"n.{name}", rows.schema).append(rows)
    owner.store.cli("share", "sync", owner.path, check=False)


def test_a_namespace_is_shared_changed_and_unshared(site, ui):
    owner = Owner(site, STAFF, name="shop")
    create(owner, "secret")
    losses.visit(ui, "shares")
    ui.click("Create share")
    ui.fill(Name="shop", Schema="s")
    ui.choose("What to share", "Namespace shop.n, with its future tables")
    ui.click("Select shop.n.secret", "checkbox")
    outcome(ui).to_have_text("From i and the tables that are created in shop.n later, recipients get all rows; all columns.")
    ui.click("Create share")
    ui.see("New tables of shop.n join the schema s")
    reader = owner.recipient()
    assert listed(reader) == ["i"]

    ui.page.reload()
    ui.click("Options s.*")
    ui.top().get_by_text("Share only some columns or rows").click()
    ui.choose("Mask of email", "null")
    ui.click("Save")
    saved(ui)
    create(owner, "later")
    assert listed(reader) == ["i", "later"] and {row["email"] for row in reader.pandas("later")} == {None}

    ui.page.reload()
    ui.click("Remove s.later")
    ui.click("Remove")
    ui.check("share-namespace", "Removed or excluded")
    expect(ui.top().get_by_role("group", name="shared namespaces")).to_contain_text("Masks: email=null")
    ui.click("Share again s.secret")
    ui.give_access()
    saved(ui)
    assert listed(reader) == ["i", "secret"]

    ui.click("Stop sharing s.*")
    ui.click("Stop sharing")
    ui.click("Remove empty schemas")
    expect(ui.top().get_by_text("empty schema")).to_have_count(0)
    create(owner, "last")
    assert listed(reader) == listed(reader, "schemas") == []


@pytest.mark.ci
def test_a_second_schema_does_not_bring_back_removed_tables(site, ui):
    owner = Owner(site, STAFF, name="shop")
    site.cli("share", "create", owner.path, "s", "*:iceberg:shop:n")
    owner.update("--remove", "s/i")
    losses.visit(ui, "shares/shop")
    ui.click("Exclude from s.*")
    ui.fill(Names="tmp_*")
    ui.click("Exclude")
    ui.see("s.tmp_*")
    ui.click("Add tables")
    expect(ui.top().get_by_role("option", name="Namespace shop.n, already shared as s")).to_be_disabled()

    again = "--add", "again:*:iceberg:shop:n"
    assert "removed or excluded from s.*: i, tmp_*." in owner.refusal(*again)
    assert "from s.*: i." in owner.refusal(*again, "--remove", "s/*", "--exclude", "tmp*")
    owner.update(*again, "--exclude", "i", "--exclude", "tmp_*")
    assert listed(owner.recipient()) == []


def test_only_an_empty_schema_is_removed(site):
    owner = Owner(site, STAFF).share()
    with losses.signed_in(site) as session:
        def remove(**more):
            return session.patch(f"{site.console}/api/admin/shares/{owner.name}", json={"removeSchemas": ["S"]} | more)

        assert "is not empty" in remove().text
        owner.update("--remove", "s/i,s/d")
        table = {"schema": "s", "name": "d", "sourceType": "delta", "bucket": owner.name, "location": "d"}
        assert "is not empty" in remove(add=[table]).text
        assert remove().json()["schemas"] == [] and remove().status_code == 404


def test_what_remove_takes_out_of_a_share_can_be_added_again(site, ui):
    owner = Owner(site, STAFF, name="shop")
    owner.append(STAFF)
    write_deltalake("s3://shop/events/clicks", STAFF, storage_options=site.storage_options())
    site.s3().put_object(Bucket="shop", Key="docs/terms.txt", Body=b"terms")
    site.cli("share", "create", owner.path, "s", "d:delta:shop:d",
             "--history", "on", "--start-version", "1", "--by-name", "on", "--delete-protection", "on")
    owner.update("--add", "s:docs:volume:shop:docs", "--add", "events:*:delta:shop:events")

    def contents():
        return [[schema["name"], schema.get("source"), [(table["name"], table["options"]) for table in schema["tables"]],
                 [(volume["name"], volume["location"]) for volume in schema.get("volumes", [])]] for schema in owner.info()["schemas"]]

    before = contents()
    losses.visit(ui, "shares/shop")
    for verb, name in ("Remove", "s.d"), ("Remove", "s.docs"), ("Stop sharing", "events.*"):
        ui.click(f"{verb} {name}")
        ui.click(verb)
        saved(ui)
    ui.see("No tables")

    def add():
        ui.click("Add")
        ui.give_access()
        saved(ui)

    ui.click("Add tables")
    ui.fill(Schema="s")
    ui.click("Select s3://shop/d", "checkbox")
    ui.top().get_by_text("More options").click()
    for name in "History", "Follow its name", "Delete protection":
        ui.click(name, "checkbox")
    ui.fill(Start_version="1")
    ui.check("share-more-options", "earlier versions too")
    add()
    ui.click("Add tables")
    ui.choose("What to share", "volume")
    ui.fill(Schema="s", Folder="s3://shop/docs/")
    ui.check("share-volume", "every file in the folder")
    add()
    ui.click("Add tables")
    ui.choose("What to share", "prefix")
    ui.fill(Folder="s3://shop/events")
    ui.check("share-prefix", "From clicks and the tables that are created in s3://shop/events later")
    add()
    assert contents() == before


def test_a_column_keeps_its_mask_and_its_place(site, ui):
    owner = Owner(site, STAFF).share("--mask", "email=null")
    owner.update("--table", "s/d", "--columns", "email,id,region")
    reader, before = owner.recipient(), owner.info()
    losses.visit(ui, f"shares/{owner.name}")
    for name in "s.i", "s.d":
        ui.click(f"Options {name}")
        ui.see("All 2 rows")
        ui.click("email", "checkbox")
        expect(ui.top().get_by_label("Mask of email")).to_be_disabled()
        outcome(ui).not_to_contain_text("email")
        ui.click("email", "checkbox")
        outcome(ui).to_contain_text("email masked")
        ui.click("Save")
        saved(ui)
        assert owner.info() == before

    ui.click("Options s.d")
    ui.see("All 2 rows")
    ui.click("Clear columns")
    for name in "region", "id":
        ui.click(name, "checkbox")
    ui.click("Save")
    saved(ui)
    assert list(reader.pandas("d")[0]) == ["id", "region"]


@pytest.mark.parametrize("opener", ["Options s.i", "Set a rule"])
def test_a_filter_on_an_unknown_property_cuts_off_nobody_unasked(site, ui, opener):
    owner = Owner(site, STAFF).share()
    reader = owner.recipient("acme", "region=emea")
    losses.visit(ui, f"shares/{owner.name}")

    def save_filter(name):
        ui.fill(Row_filter=f"region = current_recipient('{name}')")
        ui.click("Save")

    ui.click(opener)
    if opener != "Set a rule":
        ui.top().get_by_text("Share only some columns or rows").click()
        ui.see("Recipients have the properties region.")
    save_filter("regoin")
    ui.check("share-cut-off", "the filter would cut off recipients")
    outcome(ui).to_contain_text(f"{owner.name}-acme: refused by filters that need the property 'regoin'. Set it on the recipient's page")
    assert len(reader.pandas("i")) == 2
    save_filter("region")
    saved(ui)
    assert [row["id"] for row in reader.pandas("i")] == [1]

    ui.click(opener.replace("Set a", "Edit"))
    save_filter("tier")
    ui.see("the filter would cut off recipients")
    ui.click("Cut off the recipients that lack the property", "checkbox")
    ui.click("Save")
    ui.give_access()
    saved(ui)
    assert reader.ask("i").status_code == 403


def test_the_summary_is_what_saving_does(site, ui):
    owner = Owner(site, STAFF, name="shop")
    create(owner, "rates", pa.table({"id": [1]}))
    owner.catalog.create_namespace("other")
    site.cli("share", "create", owner.path, "s", "d:delta:shop:d", "--mask", "email=null")
    losses.visit(ui, "shares/shop")
    ui.click("Add tables")
    for name in "i", "rates":
        ui.click(f"Select shop.n.{name}", "checkbox")
    outcome(ui).to_contain_text("Recipients get nothing yet.")
    ui.top().get_by_text("Share only some columns or rows").click()
    ui.choose("Mask of email", "hash")
    outcome(ui).to_contain_text("This can't be saved: table 'n.rates'")
    outcome(ui).to_contain_text("also set “May be absent” to email")

    ui.choose("What to share", "Namespace shop.n, with its future tables")
    outcome(ui).to_contain_text("From i and the tables that are created in shop.n later")
    ui.check("share-withheld-in-summary", '"rates" is not shared')
    ui.fill(May_be_absent="email")
    outcome(ui).to_have_text("From i, rates and the tables that are created in shop.n later, "
                             "recipients get all rows; all columns; email masked.")
    ui.click("Add")
    ui.give_access()
    saved(ui)
    assert listed(owner.recipient()) == ["d", "i", "rates"]

    owner.update("--rule", "--mask", "region=hash", "--absent-columns", "region")
    ui.page.reload()
    ui.click("Options s.d")
    expect(ui.top().get_by_label("Mask of region").get_by_role("option")).to_have_text(["Rule: hash", "Null"])
    ui.click("Cancel")
    ui.click("Add tables")
    ui.fill(Schema="n")
    ui.choose("What to share", "Namespace shop.other, with its future tables")
    outcome(ui).to_contain_text("use another schema, or click Stop sharing beside n.* to replace it")
    ui.fill(Schema="other")
    outcome(ui).to_contain_text("From the tables that are created in shop.other later")
    ui.choose("Rewrite files", "never")
    ui.click("Self-contained files", "checkbox")
    outcome(ui).to_contain_text("untick “Self-contained files” or set “Rewrite files” to “Where needed”")
    outcome(ui).not_to_contain_text("--")
