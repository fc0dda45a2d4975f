"""The console's import, inventory, data browser and administration pages."""

import decimal
import io
import json
import socket
from pathlib import Path
from urllib.parse import parse_qs, urlsplit

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import requests
from deltalake import DeltaTable, write_deltalake
from harness.browser import expect, signed_in
from harness.rule_owner import Owner
from harness.store import wait_for


def user(store, name, *statements):
    (file := store.home / "policy.json").write_text(json.dumps({"Statement": statements}))
    store.cli("admin", "policy", "create", "it", name, str(file))
    store.cli("admin", "user", "create", "it", name, "--policy", name)
    return signed_in(store, store.cli_json("admin", "key", "create", "it", name)[0])


def children(store):
    """The processes of a node's imports."""
    found = []
    for file in Path("/proc").glob("[0-9]*/stat"):
        try:
            state, parent = file.read_text().rpartition(")")[2].split()[:2]
            is_import = b"--unix-socket" in file.with_name("cmdline").read_bytes()
        except OSError:
            continue
        found += [file.parent] * (int(parent) == store.process.pid and state != "Z" and is_import)
    return found


def test_an_import_has_the_users_permissions_and_its_limits(console_store):
    store = console_store(n_drives=1)
    s3, url = store.s3(), f"{store.console}/api/import"
    s3.create_bucket(Bucket="data")
    s3.put_object(Bucket="data", Key="secret.csv", Body=b"id\n9\n")
    s3.put_object(Bucket="data", Key="mine/in.csv", Body=b"id\n1\n", ServerSideEncryption="AES256")
    ann = user(store, "ann", {"Effect": "Allow", "Action": "s3:*", "Resource": ["arn:aws:s3:::data", "arn:aws:s3:::data/mine/*"],
                              "Condition": {"IpAddress": {"aws:SourceIp": "127.0.0.1/32"}}})

    def run(body=b"", **options):
        result = ann.post(url, body, params={"format": "delta", "table": "data/mine/t"} | options).json()
        return result["error"]["code"] if "error" in result else result["rows"]

    def ids():
        return sorted(DeltaTable("s3://data/mine/t", storage_options=store.storage_options()).to_pyarrow_table()["id"].to_pylist())

    pq.write_table(pa.table({"id": [2, 3]}), parquet := io.BytesIO())
    assert (run(object="data/mine/in.csv"), run(parquet.getvalue(), append="on")) == (1, 2)
    assert run(b"id\n" + b"4\n" * 2_000_000) == "AlreadyExistsException"
    assert run(b"id\n4\n", table="data/other") == run(object="data/secret.csv", append="on") == "AccessDenied"
    assert run(b"id\nx\n", append="on") == run(b"PAR1 cut", append="on") == "MalformedFile"
    assert run(object="../socket") == run(**{"ca-file": "x"}) == "InvalidArgument"
    assert requests.post(url).status_code == 401 and requests.post(url, cookies=ann.cookies).status_code == 403
    files = [one["Key"] for one in s3.list_objects_v2(Bucket="data")["Contents"] if one["Key"].endswith(".parquet")]
    assert [s3.head_object(Bucket="data", Key=key).get("ServerSideEncryption") for key in files] == ["AES256"] * 2

    def begin(size):
        host = store.console.removeprefix("http://")
        connection = socket.create_connection(tuple(host.split(":")), timeout=60)
        connection.sendall(f"POST /api/import?format=delta&table=data/mine/t&overwrite=on HTTP/1.1\r\nHost: {host}\r\n"
                           f"Cookie: {'='.join(ann.cookies.items()[0])}\r\nx-csrf-token: {ann.headers['x-csrf-token']}\r\n"
                           f"Content-Length: {size}\r\n\r\nid\n7\n".encode())
        return connection

    with begin((1 << 30) + 1) as connection:
        assert b" 413 " in connection.recv(100)
    with begin(100):
        wait_for(lambda: any(str(4 << 30) in (child / "limits").read_text() for child in children(store)), "it runs with its limits")
        folder = (children(store)[0] / "cwd").resolve()
        assert folder.stat().st_mode & 0o777 == 0o700
    wait_for(lambda: not children(store) and not folder.exists(), "the interrupted import ends")
    store.cli("admin", "quota", "set", "it/data", "1KiB")
    assert "Quota" in run(b"id\n4\n", append="on")
    assert ids() == [1, 2, 3]


def test_an_import_beyond_the_limit_of_a_worker_names_it_and_stores_nothing(console_store):
    store = console_store(n_drives=1, env={"LAKEPORT_WORKER_MEMORY": "128MiB"})
    store.s3().create_bucket(Bucket="data")
    ann = user(store, "ann", {"Effect": "Allow", "Action": "s3:*", "Resource": ["arn:aws:s3:::data", "arn:aws:s3:::data/*"]})

    def run(text):
        pq.write_table(pa.table({"text": [text]}), parquet := io.BytesIO(), compression="zstd")
        return ann.post(f"{store.console}/api/import", parquet.getvalue(), params={"format": "delta", "table": "data/t"}).json()

    assert "128 MiB of --worker-memory" in run("x" * 250_000_000)["error"]["message"]
    assert "Contents" not in store.s3().list_objects_v2(Bucket="data")
    assert run("x")["rows"] == 1


def test_browse_search_and_sort(console_store, tab, tmp_path):
    store = console_store(n_drives=1)
    owner = Owner(store, pa.table({"id": [1]}))
    schema = owner.iceberg().schema().model_dump_json()
    store.cli("table", "view", "create", f"{owner.path}/n/recent", "--schema", schema, "--sql", "spark:SELECT id FROM n.i")
    ascending = {
        "real": [float("-inf"), -10, 1.125, 1e21, float("nan"), None], "long": [-10, -5, 9, 2**53, 2**53 + 1, None],
        "exact": [*map(decimal.Decimal, ["-10", "-0.5", "1.125", "1.25", "1.5"]), None], "text": ["10", "9", "B", "a", "b", None]}
    write_deltalake(f"s3://{owner.name}/delta/wide", pa.table({"at": range(6)} | ascending).take([5, 4, 1, 3, 0, 2]),
                    description="Sorted", storage_options=store.storage_options())
    ui = tab(f"{store.console}/#/tables/iceberg/{owner.name}")
    ui.sign_in(store.user, store.password)
    expect(ui.page.get_by_role("row").filter(has_text="delta/wide").get_by_role("cell").nth(2)).to_have_text("6")
    for counts in "116–", "611–":
        ui.click("Rows")
        expect(ui.page.locator("tbody td:nth-child(3)")).to_have_text(list(counts))
    ui.follow("recent")
    ui.check("view", "SELECT id FROM n.i")
    ui.page.keyboard.press("Control+k")
    ui.fill(Name="delta wid")
    ui.check("search", "1 result")
    ui.page.keyboard.press("Enter")
    ui.follow("Details")
    ui.check("table-details", "Sorted")
    ui.follow("Preview")
    for column in ascending:
        ui.click(column)
        assert ui.page.locator("tbody td:first-child").all_inner_texts() == list("012345"), column
    (tmp_path / "more.csv").write_text("at,text\n6,appended\n")
    ui.follow("Append a file")
    ui.upload("Choose file", tmp_path / "more.csv")
    ui.click("Import")
    ui.see("All 7 rows of version 1")
    expect(ui.page.get_by_role("link", name="wide", exact=True)).to_be_visible()
    owner.catalog.create_table("n.later", owner.iceberg().schema())
    ui.follow("Tables")
    ui.see(f"{owner.name}.n.later")
    ui.page.set_viewport_size({"width": 390, "height": 800})
    ui.click("Menu")
    ui.follow("Shares")
    ui.see("No shares yet")


def test_bucket_rules_objects_groups_and_protection(console_store, own_store, tab, tmp_path):
    store, standby = console_store(n_drives=1), own_store(n_drives=1)
    s3 = store.s3()
    s3.create_bucket(Bucket="files")
    kept = {"ID": "tagged", "Status": "Enabled", "Filter": {"Tag": {"Key": "a", "Value": "b"}}, "Expiration": {"Days": 9}}
    s3.put_bucket_lifecycle_configuration(Bucket="files", LifecycleConfiguration={"Rules": [kept]})
    policy = {"Statement": [{"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::files/public/*"}]}
    ui = tab(f"{store.console}/#/buckets/files/rules")
    ui.sign_in(store.user, store.password)
    for title, edit, text in [("Versioning", lambda: ui.choose("Status", "Enabled"), "Enabled"),
                              ("Encryption", lambda: ui.choose("New objects get", "AES256"), "SSE-S3"),
                              ("Quota", lambda: ui.fill(GiB="1.5"), "1.5 GiB"),
                              ("Bucket policy", lambda: ui.fill(Document=json.dumps(policy)), "files/public")]:
        ui.click(f"Edit {title}")
        edit()
        ui.click("Save")
        if title == "Bucket policy":
            ui.give_access()
        expect(ui.page.locator("main")).to_contain_text(text)
    ui.click("Add rule")
    ui.fill(Name="logs", Prefix="a&<b>/", Expire_objects_after_days="30")
    ui.click("Add")
    ui.click("Add and delete")
    ui.check("bucket-rules", "After 30 days")
    added = {"ID": "logs", "Status": "Enabled", "Filter": {"Prefix": "a&<b>/"}, "Expiration": {"Days": 30}}
    assert s3.get_bucket_lifecycle_configuration(Bucket="files")["Rules"] == [kept, added]

    first, _ = (s3.put_object(Bucket="files", Key="a b.csv", Body=body)["VersionId"] for body in (b"id\n1\n", b"id\n22\n"))
    ui.follow("files")
    ui.follow("a b.csv")
    ui.check("object", "AES256")
    assert ui.download(f"Download {first}", tmp_path, "link").read_text() == "id\n1\n"
    ui.click("Create a download link")
    ui.click("Create")
    ui.check("download-link", "It expires")
    assert requests.get(ui.top().locator("pre").inner_text()).text == "id\n22\n"
    ui.click("Close")
    ui.follow("Import as a table")
    ui.choose("Format", "delta")
    ui.click("Import")
    ui.see("All 1 row of version 0")

    store.cli("admin", "user", "create", "it", "bob")
    ui.follow("Users and policies")
    ui.follow("Groups")
    ui.click("Create group")
    ui.fill(Name="analysts")
    for name in "readonly", "bob":
        ui.click(name, "checkbox")
    ui.click("Create")
    ui.give_access()
    ui.check("groups", "analysts")
    (group,) = store.cli_json("admin", "group", "info", "it", "analysts")
    assert (group["policies"], group["members"]) == (["readonly"], ["bob"])

    ui.follow("Data protection")
    ui.click("Add standby")
    ui.fill(Name="second", Endpoint=standby.endpoint, Access_key=standby.user, Secret_key=standby.password)
    ui.click("Allow HTTP", "checkbox")
    ui.click("Add")
    wait_for(lambda: standby.s3().list_buckets()["Buckets"], "the standby gets the buckets")
    ui.click("Pause second")
    ui.check("replication", "paused")
    ui.follow("Backups")
    ui.see("Backups are off")
    (tmp_path / "backups").mkdir()
    ui.click("Set up backups")
    ui.fill(Location=str(tmp_path / "backups"), Every="off")
    key = ui.download("Generate a key file", tmp_path)
    ui.page.get_by_label("Key file").set_input_files(tmp_path / "a b.csv")
    ui.click("Save")
    ui.check("backup-setup", "is not a backup key")
    ui.page.get_by_label("Key file").set_input_files(key)
    ui.click("Save")
    ui.see("Not scheduled")
    store.cli("admin", "backup", "create", "it")
    ui.click("Refresh")
    ui.check("backups", store.cli_json("admin", "backup", "list", "it")[0]["id"])
    store.cli("admin", "backup", "verify", "it", "--key-file", str(key))


def test_a_download_link_is_for_one_object_and_ends_with_its_creator(console_store):
    store, key = console_store(n_drives=1), "mine/a+b %2F?é.html"
    s3 = store.s3()
    s3.create_bucket(Bucket="data")
    for name in key, "mine/other", "secret":
        s3.put_object(Bucket="data", Key=name, Body=b"text", ServerSideEncryption="AES256")
    allow = {"Effect": "Allow", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::data/mine/*"}
    ann, bob = user(store, "ann", allow), user(store, "bob", allow, {"Effect": "Deny", "Action": "sts:AssumeRole", "Resource": "*"})

    def create(session, name=key, expires="7d"):
        return session.post(f"{store.console}/api/admin/buckets/data/links", json={"key": name, "expires": expires})

    refused = create(ann, "secret"), create(bob), create(ann, ""), create(ann, expires="8d")
    assert [response.status_code for response in refused] == [403, 403, 400, 400]
    url = create(ann).json()["url"]
    store.restart()
    response, token = requests.get(url), parse_qs(urlsplit(url).query)["X-Amz-Security-Token"][0]
    assert (response.text, response.headers["content-disposition"]) == ("text", "attachment")
    assert requests.get(f"{store.endpoint}/data/mine/other?{urlsplit(url).query}").status_code == 403
    assert requests.get(f"{store.endpoint}/_iceberg/v1/warehouses", headers={"Authorization": f"Bearer {token}"}).status_code == 401
    assert token not in store.log_file.read_text() + store.cli("admin", "audit", "search", "it", "--json").stdout
    for principal in "*", {"AWS": "arn:aws:iam:::user/ann"}:
        s3.put_bucket_policy(Bucket="data", Policy=json.dumps({"Statement": [allow | {"Effect": "Deny", "Principal": principal}]}))
        wait_for(lambda: requests.get(url).status_code == 403, "the bucket policy denies the link")
        s3.delete_bucket_policy(Bucket="data")
        wait_for(lambda: requests.get(url).ok, "the link works again")
    store.cli("admin", "user", "remove", "it", "ann")
    wait_for(lambda: requests.get(url).status_code in (400, 403), "the link ends")


@pytest.mark.ci
def test_remedies_name_what_to_click(console_store, tab):
    store = console_store(n_drives=1)
    owner = Owner(store, pa.table({"id": [1], "tenant": ["a"]})).share("--row-filter", "tenant = current_recipient('tenant')")
    owner.update("--table", "s/d", "--delete-protection", "on")
    owner.recipient()
    ui = tab(f"{store.console}/#/shares/{owner.name}")
    ui.sign_in(store.user, store.password)
    ui.see("Set it on the recipient's page")
    ui.page.goto(f"{store.console}/#/buckets/{owner.name}?prefix=d/")
    ui.page.get_by_role("button", name="Delete part-").click()
    ui.click("Delete")
    ui.check("protected-file", "untick Delete protection in the Options of s/d")
