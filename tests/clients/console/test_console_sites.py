"""The console with another store: backups to a real MinIO."""

import pytest
from harness.browser import expect
from harness.store import wait_for
from minio_server import ROOT, Minio

from console import test_console_losses as losses

pytestmark = pytest.mark.release_only("test_console_data.py sets up backups to a folder")
site, ui = losses.site, losses.ui


@pytest.fixture
def minio(tmp_path_factory):
    server = Minio(tmp_path_factory.mktemp("minio"), region="eu-north-7")
    yield server
    server.close()


@pytest.mark.needs("minio")
def test_backups_go_to_another_s3_service(site, ui, minio, tmp_path):
    minio.wait_ready()
    minio.s3().create_bucket(Bucket="backups")
    site.s3().create_bucket(Bucket="docs")
    losses.visit(ui, "protection?tab=Backups")
    ui.click("Set up backups")
    ui.fill(Location="s3://backups/lake", Every="off")
    key = ui.download("Generate a key file", tmp_path)
    ui.page.get_by_label("Key file").set_input_files(key)
    ui.fill(Endpoint=minio.endpoint, Region=minio.region, Access_key=ROOT[0], Secret_key="not-the-secret")
    ui.click("Save")
    ui.check("backup-s3-refused", "credentials and “Region”")
    expect(ui.top()).not_to_contain_text("not-the-secret")
    ui.fill(Secret_key=ROOT[1])
    ui.click("Save")
    ui.see("Not scheduled")

    def back_up(n_expected):
        ui.click("Back up now")
        wait_for(lambda: len(site.cli_json("admin", "backup", "list", "it")) == n_expected and not status().get("running"),
                 "the backup is complete")
        ui.click("Refresh")

    def status():
        return site.cli_json("admin", "backup", "status", "it")[0]

    back_up(1)
    first = site.cli_json("admin", "backup", "list", "it")[0]["id"]
    ui.check("backup-s3", first)
    assert all(name.startswith("lake/") for name in losses.keys(minio.s3(), "backups")) and losses.keys(minio.s3(), "backups")
    site.cli("admin", "backup", "verify", "it", "--key-file", str(key))

    # An edit keeps the endpoint and the region, without which MinIO refuses the request.
    ui.click("Edit")
    ui.page.get_by_label("Key file").set_input_files(key)
    ui.fill(Backups_to_keep="30", Access_key=ROOT[0], Secret_key=ROOT[1])
    ui.click("Save")
    losses.closed(ui)
    assert (status()["config"]["keep"], status()["config"]["region"]) == (30, minio.region)
    back_up(2)

    ui.click("Turn off")
    ui.click("Turn off")
    ui.see("Backups are off")
