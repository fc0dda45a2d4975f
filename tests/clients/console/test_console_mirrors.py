"""The console shows a table's mirror, and the mirrors that need an operator."""

import pyarrow as pa
import pytest
from harness.browser import expect
from harness.mirrors import ERROR, Reports, states
from harness.rule_owner import Owner
from harness.store import wait_for

from console import test_console_losses as losses

pytestmark = pytest.mark.release_only("clients/migration/test_mirror_status.py covers the feature")
site, ui = losses.site, losses.ui


def test_health_leads_to_a_stopped_mirror_whose_monitoring_can_be_ended(site, ui):
    owner = Owner(site, pa.table({"id": [1]}), name="trial").share()
    folder = owner.iceberg().location().split("/", 3)[3]
    lagging = Reports.table(folder, "copying", format="iceberg", lagMs=900_000)
    Reports(site, "trial").send(Reports.table("d", "stopped", lagMs=7_200_000), lagging)
    wait_for(lambda: "mirrored table" in str(site.health()["reasons"]), "health has it")
    losses.visit(ui, "")
    ui.check("mirrors-health", "Mirrors that need attention")
    ui.see("An error has stopped 1 mirrored table")
    ui.follow("trial/n/i")
    ui.see("It is far behind its source.")
    expect(ui.top().get_by_role("button", name="End monitoring")).to_have_count(0)
    losses.visit(ui, "shares/trial")
    ui.check("mirrors-share", "an error has stopped its mirror")
    losses.visit(ui, "")
    ui.follow("trial/d")
    ui.check("mirrors-table", ERROR["remedy"])
    for text in ERROR["message"], "https://old.example/d", "2 h":
        ui.see(text)
    ui.click("End monitoring")
    ui.click("End monitoring")
    expect(ui.top().get_by_text("https://old.example/d")).to_have_count(0)
    assert list(states(site)) == [folder]
