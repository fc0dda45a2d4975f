"""The overview and the cluster page show what needs an operator, with its remedy."""

import os
import secrets
import shutil

import pytest
from harness.browser import expect
from harness.store import unmount, wait_for

pytestmark = pytest.mark.release_only("CI checks the same reports through the CLI, in faults/test_alerts.py")


def test_a_failed_backup_and_an_unfinished_heal_are_shown(console_store, tab, tmp_path):
    store, folder, key = console_store(), tmp_path / "backups", tmp_path / "backup.key"
    folder.mkdir()
    key.write_text(secrets.token_hex(32))
    store.cli("admin", "backup", "configure", "it", str(folder), "--key-file", str(key), "--every", "off")
    shutil.rmtree(folder)
    assert store.cli("admin", "backup", "create", "it", check=False).returncode != 0
    store.s3().create_bucket(Bucket="data")
    unmount(store.drives[3])
    store.wait_drive(store.drives[3], "down")
    store.s3().put_object(Bucket="data", Key="k", Body=os.urandom(300_000))
    wait_for(lambda: all(text in str(store.health()) for text in ("backup failed", "heal is unfinished")), "health has both")

    ui = tab(store.console)
    ui.sign_in(store.user, store.password)
    ui.see("The latest metadata backup failed")
    ui.see("Heal is unfinished")
    drive = store.drive_rows()[str(store.drives[3])]["id"]
    ui.check("overview-degraded", f"lakeport admin drive replace ALIAS {drive}")

    ui.follow("Cluster")
    ui.see("can't be rebuilt automatically")
    ui.click("Heal now")
    heal = ui.page.get_by_role("row").filter(has_text="1 shard not healed").filter(has_not_text="backlog")
    expect(heal).to_contain_text("failed")
    ui.check("cluster-degraded", "1 shard not healed")
