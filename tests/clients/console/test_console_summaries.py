"""The console with many tables and recipients."""

import pyarrow as pa
import pytest
from harness.browser import Console, chromium
from harness.store import ROOT, free_port, wait_for
from pyiceberg.catalog import load_catalog

pytestmark = pytest.mark.release_only
SCHEMA = pa.schema({"region": pa.string(), "salary": pa.int64()})


def test_namespaces_confirmations_and_the_status_of_recipients(own_store):
    address = f"127.0.0.1:{free_port()}"
    store = own_store(n_drives=1, args=["--console-address", address])
    store.cli("table", "warehouse", "create", "it/lake")
    catalog = load_catalog("lake", uri=f"{store.endpoint}/_iceberg", warehouse="lake", credential=f"{ROOT}:{ROOT}")
    for namespace, count in ("hr", 20), ("emea", 1):
        catalog.create_namespace(namespace)
        for n in range(count):
            catalog.create_table(f"{namespace}.t{n}", SCHEMA)

    def shared(name):
        return {schema["name"]: len(schema["tables"]) for schema in store.cli_json("share", "info", f"it/{name}")[0]["schemas"]}

    with chromium() as browser:
        console = Console(browser.new_page(), f"http://{address}")
        console.sign_in(ROOT, ROOT)
        console.follow("Shares")
        console.click("Create share")
        console.see("lake.emea.t0")
        console.fill(Name="picked")
        console.click("Select all")
        console.click("Create share")
        console.see("emea.t0")
        wait_for(lambda: store.cli_json("share", "list", "it"), "the share exists")
        assert shared("picked") == {"hr": 20, "emea": 1}

        console.follow("Shares")
        console.click("Create share")
        console.fill(Name="whole")
        console.choose("What to share", "Namespace lake.hr, with its future tables")
        console.check("share-a-namespace", "From 20 tables")
        console.click("Create share")
        console.see("New tables of lake.hr join the schema hr")
        console.click("Add tables")
        console.choose("What to share", "Namespace lake.emea, with its future tables")
        console.click("Add")
        console.give_access()
        catalog.create_table("hr.later", SCHEMA)
        wait_for(lambda: shared("whole") == {"hr": 21, "emea": 1}, "the new table is shared")

        store.cli("share", "update", "it/whole", "--rule", "--mask", "salary=null", "--row-filter", "region = current_recipient('region')")
        for n, token in enumerate([["--expires", "1s"], ["--expires", "1d"], ["--activation-link"], [], []]):
            store.cli("recipient", "create", f"it/r{n}", "--share", "whole", *(["--property", "region=eu"] if n != 3 else []))
            store.cli("recipient", "token", "create", f"it/r{n}", *token)
        expected = [["token expired"], ["token expires soon"], ["link not used yet"], ["lacks property region"], None]
        wait_for(lambda: [one.get("problems") for one in store.cli_json("recipient", "list", "it")] == expected, "the problems are listed")
        console.page.reload()
        console.click("Edit rule")
        console.fill(Masks="", Row_filter="")
        console.click("Save")
        console.check("grouped-confirmation", "What they gain")
        lines = console.top().locator("li:visible").all_inner_texts()
        assert len(lines) < 8 and "salary" in " ".join(lines[:2]), lines
        console.page.reload()
        console.follow("Recipients")
        console.check("recipient-problems", "lacks property region")
        console.see("token expired")

        console.follow("Settings")
        console.top().get_by_role("row").filter(has_text="audit.retention").get_by_role("button").click()
        console.fill(Value="6m")
        console.click("Save")
        console.check("shorter-retention", "from 90 days to 6 minutes")
        assert store.cli_json("admin", "config", "get", "it", "audit.retention")[0].get("value") is None
