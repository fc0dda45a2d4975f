"""The console's errors keep the names that they quote, and send users to its own pages."""

import json

import pyarrow as pa
import pytest
from harness.browser import expect
from harness.rule_owner import Owner

from console import test_console_losses as losses

pytestmark = pytest.mark.release_only("test_console_data.py::test_remedies_name_what_to_click covers the mechanism")
site, ui = losses.site, losses.ui


def alert(ui):
    return expect(ui.top().get_by_role("alert"))


def test_errors_about_a_file_have_its_name(ui, tmp_path):
    losses.visit(ui, "import")
    for name, content, message in ("ragged.csv", "a,b\n1,2\n3,4,5\n", "Error: ragged.csv"), ("empty.csv", "", "no data found in empty.csv"):
        (tmp_path / name).write_text(content)
        ui.upload("Choose file", tmp_path / name)
        alert(ui).to_contain_text(message)


def test_a_period_of_one_is_singular(site, ui):
    s3 = site.s3()
    s3.create_bucket(Bucket="vault", ObjectLockEnabledForBucket=True)
    lock = {"ObjectLockEnabled": "Enabled", "Rule": {"DefaultRetention": {"Mode": "GOVERNANCE", "Days": 1}}}
    s3.put_object_lock_configuration(Bucket="vault", ObjectLockConfiguration=lock)
    rule = {"ID": "old", "Status": "Enabled", "Filter": {}, "Expiration": {"Days": 1}}
    s3.put_bucket_lifecycle_configuration(Bucket="vault", LifecycleConfiguration={"Rules": [rule]})
    losses.visit(ui, "buckets/vault/rules")
    ui.see("GOVERNANCE for 1 day by default")
    expect(ui.top().get_by_role("cell", name="After 1 day", exact=True)).to_be_visible()


def test_root_is_not_sent_to_an_administrator(site, ui):
    owner, s3 = Owner(site, pa.table({"id": [1]})), site.s3()
    s3.create_bucket(Bucket="docs")
    s3.put_object(Bucket="docs", Key="a/kept.txt", Body=b"x")
    deny = {"Effect": "Deny", "Principal": "*", "Action": "s3:DeleteObject", "Resource": "arn:aws:s3:::docs/*"}
    losses.visit(ui, "buckets/docs?prefix=a/")
    ui.click("Delete kept.txt")
    s3.put_bucket_policy(Bucket="docs", Policy=json.dumps({"Version": "2012-10-17", "Statement": [deny]}))
    ui.click("Delete")
    alert(ui).to_contain_text("Fix: check the bucket's policy on its Rules page")

    folder, name = owner.iceberg().metadata_location.removeprefix(f"s3://{owner.name}/").rsplit("/", 1)
    losses.visit(ui, f"buckets/{owner.name}?prefix={folder}/")
    ui.click(f"Delete {name}")
    ui.click("Delete")
    alert(ui).to_contain_text("Drop the table")
    alert(ui).not_to_contain_text("Fix:")


def test_a_full_quota_is_raised_on_the_rules_page(site, ui, tmp_path):
    site.s3().create_bucket(Bucket="docs")
    site.cli("admin", "quota", "set", "it/docs", "1KiB")
    (tmp_path / "big.txt").write_bytes(bytes(4096))
    losses.visit(ui, "buckets/docs")
    ui.upload("Upload files", tmp_path / "big.txt")
    alert(ui).to_contain_text("raise it on the bucket's Rules page")


def test_flags_become_fields_and_whole_commands_stay(ui):
    wordings = {
        "also pass `--absent-columns 'it'\\''s a'`": "also set “May be absent” to it's a",
        "pass `--history on`, or `--directory-access off`": "tick “History”, or untick “Directory access”",
        "no mask, filter or `--rewrite on`": "no mask, filter or “Rewrite files” set to “To plain Parquet”",
        "To change those, name it with --table SCHEMA/TABLE": "To change those, open its Options",
        "Pass `--approve-view s/v@2` to `lakeport share update` to share it": "Click Approve beside s.v to share it",
        "or withhold columns with --exclude-columns": "or withhold columns with “Excluded”",
        "run `lakeport share update ALIAS/s --history on`": "run `lakeport share update ALIAS/s --history on`",
        "or use `--publish manual`; raise --worker-memory": "or use `--publish manual`; raise --worker-memory",
    }
    found = ui.page.evaluate("texts => import('/remedies.js').then(({ inClicks }) => texts.map((text) => inClicks(text)))", list(wordings))
    assert found == list(wordings.values())
