"""The console asks before data is lost, says what is lost, and brings back what can be restored."""

import json
import secrets

import pyarrow as pa
import pytest
import requests
from harness.browser import expect, signed_in
from harness.rule_owner import Owner
from harness.store import wait_for

COMMIT = f"d/_delta_log/{0:020}.json"


@pytest.fixture
def site(console_store):
    return console_store(n_drives=1)


@pytest.fixture
def ui(site, tab):
    console = tab(site.console)
    console.page.set_viewport_size({"width": 1280, "height": 800})
    console.sign_in(site.user, site.password)
    console.see("Sign out")
    return console


def visit(ui, address):
    ui.page.goto(f"{ui.url}/#/{address}")
    ui.page.reload()


def closed(ui):
    expect(ui.page.locator("dialog")).to_have_count(0)


def cancel(ui):
    n_open = ui.page.locator("dialog").count()
    ui.click("Cancel")
    expect(ui.page.locator("dialog")).to_have_count(n_open - 1)


def keys(s3, bucket):
    return [one["Key"] for one in s3.list_objects_v2(Bucket=bucket).get("Contents", [])]


def versioned_bucket(s3, name):
    s3.create_bucket(Bucket=name)
    s3.put_bucket_versioning(Bucket=name, VersioningConfiguration={"Status": "Enabled"})


def key_file(path):
    path.write_text(secrets.token_hex(32))
    return str(path)


@pytest.mark.ci
def test_a_name_with_a_slash_never_addresses_something_else(site, ui, tmp_path):
    s3 = site.s3()
    s3.create_bucket(Bucket="docs")
    s3.put_object(Bucket="docs", Key="doc.txt", Body=b"text")
    visit(ui, "buckets")
    ui.click("Create bucket")
    ui.fill(Name="docs/doc.txt")
    ui.click("Create")
    ui.see("A bucket name must have")

    (tmp_path / "in.csv").write_text("id\n1\n")
    visit(ui, "import")
    ui.upload("Choose file", tmp_path / "in.csv")
    for format_, names, refusal in [("iceberg", {"Warehouse_or_bucket": "lake/a"}, 'warehouse name "lake/a" has a slash'),
                                    ("iceberg", {"Warehouse_or_bucket": "lake", "Namespace": "a/b"}, 'namespace name "a/b" has a slash'),
                                    ("iceberg", {"Namespace": "a", "Table": "b/c"}, 'table name "b/c" has a slash'),
                                    ("delta", {"Warehouse_or_bucket": "docs/in"}, 'bucket name "docs/in" has a slash')]:
        ui.choose("Format", format_)
        ui.fill(**names)
        ui.click("Import")
        ui.see(refusal)

    session = signed_in(site)
    for method in "PUT", "GET", "DELETE":
        for name in "docs%2Fdoc.txt", "docs%2fdoc.txt", "docs%2Fin/doc.txt", "/docs":
            assert session.request(method, f"{site.console}/api/s3/{name}").json()["error"]["code"] == "InvalidBucketName"
    site.cli("admin", "user", "create", "it", "ann")
    key = site.cli_json("admin", "key", "create", "it", "ann")[0]["accessKey"]
    assert not session.delete(f"{site.console}/api/admin/keys/{key}%2Fpolicy").ok
    for command in f"admin key remove it {key}/policy", "admin user info it ann/keys", "mb it/docs/doc.txt":
        refusal = site.cli(*command.split(), check=False).stderr
        assert "is not a valid" in refusal or "is not a bucket" in refusal, refusal
    assert [one["Name"] for one in s3.list_buckets()["Buckets"]] == ["docs"] and keys(s3, "docs") == ["doc.txt"]
    assert s3.get_object(Bucket="docs", Key="doc.txt")["Body"].read() == b"text"


def test_a_dropped_table_comes_back_with_its_last_rows(site, ui, tmp_path):
    (tmp_path / "orders.csv").write_text("id\n1\n2\n")
    for format_, bucket, place in ("delta", "files", "s3://files/orders"), ("iceberg", "lake", "lake.default.orders"):
        visit(ui, "import")
        ui.upload("Choose file", tmp_path / "orders.csv")
        ui.choose("Format", format_)
        ui.fill(Warehouse_or_bucket=bucket)
        ui.click("Import")
        ui.follow("Append a file")
        ui.upload("Choose file", tmp_path / "orders.csv")
        ui.click("Import")
        ui.see("All 4 rows")
        ui.click("Drop")
        ui.check(f"drop-{format_}", "which is 1 day from now")
        if format_ == "iceberg":
            ui.click("Also delete its files", "checkbox")
        ui.click("Drop table")
        ui.page.wait_for_url("**/tables")
        ui.follow("Dropped tables")
        ui.check(f"dropped-{format_}", place)
        ui.click(f"Restore {place}")
        if format_ == "delta":
            ui.see("is restored at version")
            ui.click("Close")
        ui.follow("Preview")
        ui.see("All 4 rows")

    site.cli("table", "remove", "it/lake/default/orders")
    site.cli("table", "import", str(tmp_path / "orders.csv"), "it/lake/default/orders")
    visit(ui, "tables/dropped/lake")
    ui.click("Restore lake.default.orders")
    ui.check("dropped-name-taken", "is not available")
    ui.click("Restore")
    ui.see("orders_restored")
    ui.follow("Preview")
    ui.see("All 4 rows")
    visit(ui, "tables/dropped")
    ui.see("No dropped tables")


def test_the_drop_dialog_follows_the_window_that_the_rules_page_sets(site, ui):
    owner = Owner(site, pa.table({"id": [1]}))

    def drop_dialog(address, text):
        visit(ui, address)
        ui.click("Drop")
        ui.see(text)

    def set_window(length, unit):
        visit(ui, f"buckets/{owner.name}/rules")
        ui.click("Edit Recovery window")
        ui.fill(Length=length)
        ui.choose("Unit", unit)
        ui.click("Save")

    delta, iceberg = f"tables/delta/{owner.name}/d", f"tables/iceberg/{owner.name}/n/i"
    set_window("36", "hours")
    closed(ui)
    ui.check("recovery-window", "36 hours")
    drop_dialog(delta, "which is 36 hours from now")
    # Only a window that holds something needs a confirmation to end.
    site.s3().put_object(Bucket=owner.name, Key="notes.txt", Body=b"x")
    site.s3().delete_object(Bucket=owner.name, Key="notes.txt")
    set_window("0", "days")
    ui.check("recovery-window-off", "Ending it deletes that for good")
    assert site.cli_json("admin", "recovery-window", "info", owner.path)[0]["seconds"] == 36 * 3600
    ui.click("Go ahead")
    ui.see("Off. What is deleted")
    for address in delta, iceberg:
        drop_dialog(address, f"It can't be restored, because {owner.name} has no recovery window")
    ui.check("drop-for-good", "set one")
    site.cli("admin", "config", "set", "it", "iceberg.undrop_period", "1w")
    for address in delta, iceberg:
        drop_dialog(address, "which is 7 days from now")


def test_a_change_that_deletes_data_says_what_is_lost(site, ui, tmp_path):
    session = signed_in(site)
    site.cli("admin", "config", "set", "it", "iceberg.undrop_period", "7d")
    site.cli("admin", "config", "set", "it", "lifecycle.interval", "off")
    visit(ui, "settings")
    for key, value, loss in [("recovery_window.min_free_percent", "100", "what recovery windows and paused streams keep"),
                             ("iceberg.snapshot_management", "enabled", "snapshots older than 5 days"),
                             ("iceberg.unreferenced_file_removal", "enabled", "that no snapshot uses"),
                             ("iceberg.undrop_period", "1h", "dropped tables"),
                             ("multipart.expiry", "1d", "incomplete multipart uploads"),
                             ("lifecycle.interval", "1h", "lifecycle rules of all buckets")]:
        assert not session.put(f"{site.console}/api/admin/plan/config/{key}", json={"value": value}).json().get("widens")
        ui.click(f"Edit {key}")
        ui.fill(Value=value)
        ui.click("Save")
        ui.see("Go ahead?")
        ui.check(f"setting-{key}", loss)
        cancel(ui)
        cancel(ui)
        assert site.cli_json("admin", "config", "get", "it", key)[0].get("value") != value

    owner = Owner(site, pa.table({"id": [1]})).share()
    visit(ui, f"tables/iceberg/{owner.name}/n/i?tab=Maintenance")
    ui.click("Configure Snapshot expiry")
    ui.click("Run on a schedule", "checkbox")
    ui.click("Save")
    ui.check("snapshot-expiry", f"This table is shared in {owner.name}")
    ui.click("Change and delete")
    closed(ui)

    versioned_bucket(site.s3(), "files")
    visit(ui, "buckets/files/rules")
    ui.click("Edit Versioning")
    ui.choose("Status", "Suspended")
    ui.click("Save")
    ui.see("is lost when it is overwritten or deleted")
    assert site.s3().get_bucket_versioning(Bucket="files")["Status"] == "Enabled"

    (tmp_path / "t.csv").write_text("id\n1\n")
    site.cli("table", "import", str(tmp_path / "t.csv"), f"{owner.path}/n/unshared")
    visit(ui, f"import?bucket={owner.name}&namespace=n&name=unshared&mode=overwrite")
    ui.upload("Choose file", tmp_path / "t.csv")
    ui.click("Import")
    ui.see("Its present rows are lost")


@pytest.mark.ci
def test_another_backup_key_is_refused_and_earlier_backups_stay(site, tmp_path):
    (folder := tmp_path / "backups").mkdir()
    old, new = key_file(tmp_path / "old.key"), key_file(tmp_path / "new.key")

    def backup(*words, check=True):
        return site.cli("admin", "backup", *words, check=check)

    def configure(key, *options):
        return backup("configure", "it", str(folder), "--key-file", key, "--every", "off", *options, check=False)

    def key_ids():
        return [one["keyId"] for one in site.cli_json("admin", "backup", "list", "it")]

    assert configure(old).returncode == 0
    assert "--replace-key" in configure(new).stderr
    for _ in range(2):
        backup("create", "it")
    old_id = key_ids()[0]
    backup("disable", "it")
    assert old_id in configure(new).stderr and configure(old).returncode == 0
    assert "goes from 24 to 1" in configure(new, "--replace-key", "--keep", "1").stderr
    assert configure(new, "--replace-key", "--keep", "1", "--yes").returncode == 0
    assert "make a backup first" in backup("delete", "it", "--key-id", old_id, "--yes", check=False).stderr
    for _ in range(2):
        backup("create", "it")
    *earlier, new_id = key_ids()
    assert earlier == [old_id, old_id] and new_id != old_id
    backup("verify", "it", "--key-file", old, "--id", site.cli_json("admin", "backup", "list", "it")[0]["id"])
    assert backup("delete", "it", "--key-id", new_id, "--yes", check=False).returncode
    backup("delete", "it", "--key-id", old_id, "--yes")
    assert key_ids() == [new_id]


def test_the_backups_page_shows_key_ids_and_asks_before_a_new_key(site, ui, tmp_path):
    (folder := tmp_path / "backups").mkdir()
    site.cli("admin", "backup", "configure", "it", str(folder), "--key-file", key_file(tmp_path / "old.key"), "--every", "off")
    site.cli("admin", "backup", "create", "it")
    old_id = site.cli_json("admin", "backup", "list", "it")[0]["keyId"]
    visit(ui, "protection?tab=Backups")
    ui.see(old_id)
    ui.click("Edit")
    ui.fill(Backups_to_keep="1")
    ui.page.get_by_label("Key file").set_input_files(key_file(tmp_path / "new.key"))
    ui.click("Save")
    ui.check("backup-key-change", f"used the key {old_id} so far")
    assert site.cli_json("admin", "backup", "status", "it")[0]["config"]["keyId"] == old_id
    ui.click("Change the key")
    ui.see("goes from 24 to 1")
    ui.click("Go ahead")
    closed(ui)
    site.cli("admin", "backup", "create", "it")
    ui.click("Refresh")
    ui.check("backup-earlier-key", f"The earlier key {old_id} is still needed for 1 backup")
    ui.click(f"Delete backups of key {old_id}")
    ui.click("Delete")
    closed(ui)
    assert [one["keyId"] == old_id for one in site.cli_json("admin", "backup", "list", "it")] == [False]


def test_every_way_to_delete_or_replace_shared_files_names_the_share(site, ui, tab, tmp_path):
    owner, s3 = Owner(site, pa.table({"id": [1]})).share(), site.s3()
    bucket, delta, volume = owner.name, f"{owner.name}: table s.d", f"{owner.name}: volume s.papers"
    for key in "papers/a.txt", "papers2/a.txt":
        s3.put_object(Bucket=bucket, Key=key, Body=b"a")
    change = {"addVolumes": [{"schema": "s", "name": "papers", "bucket": bucket, "location": "papers"}]}
    signed_in(site).patch(f"{site.console}/api/admin/shares/{owner.name}", json=change).raise_for_status()
    before = keys(s3, bucket)
    delta_file = next(key for key in before if key.startswith("d/part-"))
    iceberg_file = next(iter(owner.iceberg().scan().plan_files())).file.file_path.split("/", 3)[3]

    for address, action, use in [(f"?key={delta_file}", "Delete null", delta),
                                 (f"?key={iceberg_file}", "Delete null", f"{bucket}: table s.i"),
                                 ("?prefix=papers/", "Delete a.txt", volume), ("", "Delete papers/", volume), ("", "Delete d/", delta)]:
        visit(ui, f"buckets/{bucket}{address}")
        ui.click(action)
        ui.see(use)
        expect(ui.top().get_by_role("listitem")).to_have_count(1)
    ui.check("delete-shared-folder", delta)
    visit(ui, f"buckets/{bucket}?prefix=papers2/")
    ui.click("Delete a.txt")
    ui.see("Delete object?")
    expect(ui.top().get_by_text("These shares")).to_have_count(0)

    visit(ui, f"buckets/{bucket}/rules")
    ui.click("Add rule")
    ui.fill(Name="all", Expire_objects_after_days="1")
    ui.click("Add")
    ui.check("lifecycle-shares", volume)

    site.cli("admin", "user", "create", "it", "writer", "--policy", "readwrite", "--policy", "tablesReadWrite")
    key = site.cli_json("admin", "key", "create", "it", "writer")[0]
    writer = tab(f"{site.console}/#/buckets/{bucket}?key={iceberg_file}")
    writer.sign_in(key["accessKey"], key["secretKey"])
    writer.click("Delete null")
    writer.see("You may not list shares")
    writer.click("Delete")
    writer.check("delete-committed-file", "set s3.iceberg_delete_guard to off under Settings")

    commit = s3.get_object(Bucket=bucket, Key=COMMIT)["Body"].read()
    (file := tmp_path / COMMIT.rpartition("/")[2]).write_bytes(commit + b"\n")
    visit(ui, f"buckets/{bucket}?prefix=d/_delta_log/")
    ui.upload("Upload files", file)
    ui.check("replace-commit", delta)
    ui.see("This replaces commits of a Delta table")
    # Whoever can't read the commit sends no ETag, so the store refuses to replace it.
    denial = {"Effect": "Deny", "Action": "s3:GetObject", "Resource": f"arn:aws:s3:::{bucket}/d/*",
              "Principal": {"AWS": "arn:aws:iam:::user/writer"}}
    s3.put_bucket_policy(Bucket=bucket, Policy=json.dumps({"Statement": [denial]}))
    writer.page.goto(f"{site.console}/#/buckets/{bucket}?prefix=d/_delta_log/")
    writer.upload("Upload files", file)
    writer.click("Replace")
    writer.check("replace-commit-refused", "set s3.delta_commit_guard to off under Settings")
    assert keys(s3, bucket) == before and s3.get_object(Bucket=bucket, Key=COMMIT)["Body"].read() == commit
    assert "(as s.papers)" in site.cli("rm", "--yes", f"{owner.path}/papers/a.txt").stderr
    assert "shares" not in site.cli("rm", f"{owner.path}/papers2/a.txt").stderr
    assert requests.post(f"{site.endpoint}/_lakeport/admin/v1/buckets/{bucket}/shared-uses", json={}).status_code in (401, 403)


def test_deleted_objects_are_found_and_restored(site, ui):
    s3, key = site.s3(), "reports/ä +&.txt"
    versioned_bucket(s3, "files")
    for body in b"first", b"second":
        s3.put_object(Bucket="files", Key=key, Body=body)
    s3.put_object(Bucket="files", Key="reports/gone", Body=b"x")
    for name in key, key, "reports/gone":
        s3.delete_object(Bucket="files", Key=name)
    visit(ui, "buckets/files")
    ui.check("only-deleted", "Only deleted objects are here")
    ui.follow("Show deleted")
    ui.follow("reports/")
    ui.check("deleted-objects", "ä +&.txt")
    ui.click("Restore ä +&.txt")
    ui.see("6 B")
    assert s3.get_object(Bucket="files", Key=key)["Body"].read() == b"second"

    ui.click("Delete ä +&.txt")
    ui.see("The bucket has versioning")
    ui.click("Delete")
    closed(ui)
    ui.follow("ä +&.txt")
    ui.check("deleted-object", "delete marker")
    ui.click("Restore")
    ui.see("Details")

    s3.put_object(Bucket="files", Key="reports/gone2", Body=b"x")
    visit(ui, "buckets/files?prefix=reports/&deleted=on")
    ui.click("Delete versions gone")
    ui.see("has 2 versions")
    ui.click("Delete versions")
    closed(ui)
    left = s3.list_object_versions(Bucket="files")
    assert [one["Key"] for one in left["Versions"]] == ["reports/gone2", key, key] and "DeleteMarkers" not in left


def test_a_bucket_with_markers_and_versions_can_be_emptied_and_deleted(site, ui):
    s3, session = site.s3(), signed_in(site)
    s3.create_bucket(Bucket="plain")
    for key in "marked/", "marked/kept", "empty/":
        s3.put_object(Bucket="plain", Key=key, Body=b"")
    visit(ui, "buckets/plain?prefix=marked/")
    ui.check("folder-marker", "(folder marker)")
    ui.click("Delete (folder marker)")
    ui.click("Delete")
    closed(ui)
    ui.follow("plain")
    ui.click("Delete empty/")
    ui.see("The bucket has no recovery window")
    ui.click("Delete folder")
    closed(ui)
    assert keys(s3, "plain") == ["marked/kept"]

    versioned_bucket(s3, "files")
    for key in "a/", " spaces ", "line\nbreak\r", "<&>", "a//b":
        s3.put_object(Bucket="files", Key=key, Body=b"")
    # One key's versions span two pages of a listing.
    for _ in range(1001):
        session.put(f"{site.console}/api/s3/files/many", b"x").raise_for_status()
    visit(ui, "buckets")
    ui.click("Empty files")
    ui.fill(**{"Type the bucket's name to confirm": "plain"})
    ui.click("Empty bucket")
    ui.check("empty-bucket", "That is not the name files")
    ui.fill(**{"Type the bucket's name to confirm": "files"})
    ui.click("Empty bucket")
    closed(ui)
    assert keys(s3, "files") == []
    ui.click("Delete files")
    ui.click("Delete")
    ui.see("click Empty beside the bucket")
    cancel(ui)
    ui.click("Empty files")
    ui.click("Delete all versions and delete markers", "checkbox")
    ui.fill(**{"Type the bucket's name to confirm": "files"})
    ui.click("Empty bucket")
    closed(ui)
    ui.click("Delete files")
    ui.click("Delete")
    wait_for(lambda: [one["Name"] for one in s3.list_buckets()["Buckets"]] == ["plain"], "the bucket is deleted")
