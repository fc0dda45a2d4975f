"""The audit log says what was given, commands say what they widen, and a source table's readers can be listed."""

import hashlib
import json
import uuid

import pyarrow as pa
import pytest
import requests
from conftest import ACCESS_KEY, SECRET_KEY
from deltalake import write_deltalake
from harness.store import wait_for
from pyiceberg.catalog import load_catalog
from sharing_owner import Share, named, namespace, share  # noqa: F401

ORDERS = pa.table({"name": ["a", "b"], "tenant": ["acme", "other"], "ssn": ["1", "2"]})
FILTER = "tenant = 'acme'"
DIGEST = "sha256:" + hashlib.sha256(FILTER.encode()).hexdigest()


def records(cli, *filters):
    """Oldest first."""
    found = cli.json("admin", "audit", "search", "it", "--limit", "0", *filters)
    return [record for record in reversed(found) if record["kind"] == "AuditRecord"]


def changes(cli, kind, *filters):
    found = records(cli, "--event", "admin", *filters)
    return [change for record in found for change in record.get("changes", []) if change["object"] == kind]


def widens(cli, *command):
    """What the command says on stderr, which must be what its JSON says."""
    done = cli.run(*command, "--json")
    assert done.returncode == 0, done.stderr
    lines = [line.removeprefix("widens access: ") for line in done.stderr.splitlines() if line.startswith("widens access: ")]
    assert lines == json.loads(done.stdout).get("widens", [])
    return "\n".join(lines)


def activity(cli, source):
    """Who can read it, and who has."""
    lines = cli.json("share", "activity", "it", "--source", source)
    can = {(line["share"], line["table"], line["through"], line.get("blocked")) for line in lines if line["kind"] == "SourceReader"}
    return can, {(line["share"], line["table"], line["queries"]) for line in lines if line["kind"] == "ShareActivity"}


@pytest.fixture
def orders(bucket, storage_options):
    """At version 1."""
    for _ in range(2):
        write_deltalake(f"s3://{bucket}/data/orders", ORDERS, mode="append", storage_options=storage_options)
    return f"delta:{bucket}:data/orders"


@pytest.fixture
def recipient(cli):
    name = f"r-{uuid.uuid4().hex[:12]}"
    cli("recipient", "create", f"it/{name}", "--allow-address", "127.0.0.0/24")
    yield name
    cli.run("recipient", "remove", f"it/{name}")


@pytest.mark.ci
def test_records_have_the_access_before_and_after(cli, share, orders, bucket):  # noqa: F811
    share.create(f"t:{orders}", "--columns", "name", "--row-filter", FILTER)
    share.update("--columns", "name,ssn")
    share.refusal("--add", f"s:t:{orders}")
    cli("share", "remove", share.path)

    created, altered, removed = changes(cli, "table", "--share", share.name)
    assert "before" not in created and created["after"] == altered["before"] and altered["after"] == removed["before"]
    assert (created["after"]["source"], created["after"]["rowFilter"]) == (f"s3://{bucket}/data/orders", DIGEST)
    assert (altered["before"]["columns"], altered["after"]["columns"]) == (["name"], ["name", "ssn"])
    assert changes(cli, "table", "--source", f"s3://{bucket}/data/orders/") == [created, altered, removed]
    assert ["before" in token for token in changes(cli, "token", "--share", share.name)] == [False, True]
    assert "acme" not in json.dumps(records(cli, "--share", share.name))
    assert 'columns=["name"]->["name","ssn"]' in cli("admin", "audit", "search", "it", "--share", share.name)


@pytest.mark.ci
def test_a_share_says_what_it_widens(cli, share, orders):  # noqa: F811
    assert "(columns name; all rows)" in share.create(f"t:{orders}", "--columns", "name", "--history", "off")
    for options, expected in [
        (["--description", "x"], ""),
        (["--columns", "name,tenant"], "also shares the columns tenant"),
        (["--row-filter", FILTER], ""),
        (["--row-filter", "tenant <> ''"], "row filter is changed"),
        (["--row-filter", ""], "row filter is removed"),
        (["--history", "on", "--start-version", "1"], "history, from version 1"),
        (["--start-version", "0"], "starts at version 0, not 1"),
        (["--remove", "s/t", "--add", f"s:t:{orders}", "--history", "on"], "all columns, not only name, tenant"),
        (["--directory-access", "on"], "directory access"),
        (["--remove", "s/t"], ""),
    ]:
        said = widens(cli, "share", "update", share.path, *options)
        assert expected in said and bool(said) == bool(expected), options


def test_a_recipient_says_what_it_widens(cli, share, orders, recipient):  # noqa: F811
    share.create(f"t:{orders}")
    for verb, options, expected in [
        ("grant", [share.name], f"can now read share {share.name}"),
        ("grant", [share.name], ""),
        ("update", ["--allow-address", "127.0.0.1"], ""),
        ("update", ["--allow-address", "127.0.0.0/8"], "also connect from 127.0.0.0/8"),
        ("update", ["--allow-any-address"], "any address"),
        ("suspend", [], ""),
        ("resume", [], "no longer suspended"),
        ("token create", ["--expires", "1d"], "valid until"),
        ("token rotate", ["--expires", "90d"], "valid until"),
        ("revoke", [share.name], ""),
    ]:
        said = widens(cli, "recipient", *verb.split(), f"it/{recipient}", *options)
        assert expected in said and bool(said) == bool(expected), (verb, options)
    assert ["after" in grant for grant in changes(cli, "grant", "--recipient", recipient)] == [True, False]


def test_apply_records_each_share_and_says_what_it_widens(cli, share, orders, bucket, recipient, tmp_path):  # noqa: F811
    share.create(f"t:{orders}", "--row-filter", FILTER, "--history", "off")
    cli("recipient", "suspend", f"it/{recipient}")
    volumes = [{"name": f"v{n}", "location": f"s3://{bucket}/volumes/{'x' * 200}/{n}"} for n in range(90)]
    schema = {"name": "s", "tables": [{"name": "t", "delta": f"s3://{bucket}/data/orders"}], "volumes": volumes}
    file = tmp_path / "shares.json"
    resumed = {"name": recipient, "shares": [share.name], "suspended": False}
    wanted = {"shares": [{"name": share.name, "schemas": [schema]}], "recipients": [resumed]}
    file.write_text(json.dumps(wanted))
    n_before = len(records(cli, "--share", share.name))

    planned = widens(cli, "apply", "it", "-f", str(file), "--dry-run")
    assert all(text in planned for text in ["row filter is removed", "no longer suspended", "any address", "can now read", "v89"])
    assert len(records(cli, "--share", share.name)) == n_before
    assert widens(cli, "apply", "it", "-f", str(file), "--yes") == planned
    assert not widens(cli, "apply", "it", "-f", str(file))

    request = records(cli, "--share", share.name)[-1]["requestId"]
    steps = records(cli, "--request-id", request)
    said = [line for step in steps for change in step.get("changes", []) for line in change.get("widens", [])]
    assert sorted(said) == sorted(planned.splitlines())
    assert len([step for step in steps if step.get("share") == share.name]) > 1, "the list of volumes continues"


@pytest.mark.parametrize("blank", ["allowedAddresses:", "allowedAddresses: [~]", "limits:", "limits: {concurrency: null}", "suspended:"])
def test_apply_refuses_a_key_without_a_value(cli, recipient, tmp_path, blank):
    (tmp_path / "file").write_text(f"recipients:\n  - name: {recipient}\n    {blank}\n")
    done = cli.run("apply", "it", "-f", str(tmp_path / "file"))
    assert done.returncode != 0 and "file:3:" in done.stderr, done.stderr
    assert cli.json("recipient", "info", f"it/{recipient}")[0]["allowedAddresses"] == ["127.0.0.0/24"]


def test_readers_of_a_delta_table(cli, share, orders, bucket, tmp_path):  # noqa: F811
    share.create(f"alias:{orders}")
    share.update("--add", f"s:files:volume:{bucket}:data", "--yes")
    share.update("--add", f"s:other:volume:{bucket}:data/orders2")
    gone = Share(cli, tmp_path)
    gone.create(f"t:{orders}", "--columns", "name")
    gone.query()
    cli("share", "remove", gone.path)

    can, have = activity(cli, f"s3://{bucket}/data/orders")
    assert can == {(share.name, "alias", "table", None), (share.name, "files", "volume", None)}
    assert have == {(gone.name, "t", 1)}
    assert activity(cli, f"s3://{bucket}/elsewhere") == (set(), set())
    assert "s.alias" in cli("share", "activity", "it", "--source", f"s3://{bucket}/data/orders")


def test_readers_of_a_renamed_iceberg_table(cli, share, warehouse, namespace):  # noqa: F811
    catalog, ns = namespace
    catalog.create_table((ns, "t"), named().schema).append(named("a"))
    share.create(f"*:iceberg:{warehouse}:{ns}", "--exclude", "tmp_*")
    share.query()
    catalog.rename_table((ns, "t"), (ns, "u"))
    cli("share", "sync", share.path)

    for name in ("t", "u"):
        assert activity(cli, f"{warehouse}/{ns}/{name}") == ({(share.name, "u", "table", None)}, {(share.name, "t", 1)})
    assert "NoSuchTable" in cli.run("share", "activity", "it", "--source", f"{warehouse}/{ns}/mistyped").stderr
    assert changes(cli, "source", "--share", share.name)[0]["after"]["exclude"] == ["tmp_*"]
    found = changes(cli, "table", "--share", share.name, "--principal", "lakeport:discovery")
    assert {change["after"]["source"] for change in found if "after" in change} == {f"{warehouse}/{ns}/t", f"{warehouse}/{ns}/u"}


@pytest.mark.ci
def test_a_removed_token_is_recorded_with_its_recipient(cli, recipient):
    profile = cli.json("recipient", "token", "create", f"it/{recipient}")[0]["profile"]
    cli("recipient", "remove", f"it/{recipient}")
    headers = {"Authorization": f"Bearer {profile['bearerToken']}"}
    assert requests.get(f"{profile['endpoint']}/shares", headers=headers, timeout=60).status_code == 401
    (denied,) = records(cli, "--recipient", recipient, "--outcome", "denied")
    assert denied["detail"] == "the token was removed"


def test_locks_are_recorded_with_their_version(cli, s3):
    bucket = f"lock-{uuid.uuid4().hex[:12]}"
    s3.create_bucket(Bucket=bucket, ObjectLockEnabledForBucket=True)
    where = {"Bucket": bucket, "Key": "a b"}
    version = s3.put_object(**where, Body=b"")["VersionId"]
    s3.put_object_legal_hold(**where, LegalHold={"Status": "ON"})
    s3.put_object_retention(**where, Retention={"Mode": "GOVERNANCE", "RetainUntilDate": "2100-01-01T00:00:00Z"})

    hold, retention = [change for change in changes(cli, "objectLock") if change["name"] == f"{bucket}/a b"]
    assert (hold["id"], hold["after"]["legalHold"], retention["id"]) == (version, True, version)
    assert (retention["after"]["retentionMode"], retention["after"]["expiresAt"]) == ("GOVERNANCE", "2100-01-01T00:00:00.000Z")
    s3.put_object_legal_hold(**where, LegalHold={"Status": "OFF"})
    s3.delete_object(**where, VersionId=version, BypassGovernanceRetention=True)
    s3.delete_bucket(Bucket=bucket)


def test_an_audit_table_of_an_earlier_release_gets_the_new_columns(own_store):
    store = own_store()
    store.cli("admin", "config", "set", "it", "audit.table_interval", "1s")
    store.cli("admin", "config", "set", "it", "audit.table", "system/n/new")
    wait_for(lambda: "system" in store.cli("table", "warehouse", "list", "it").stdout, "the warehouse is created")
    catalog = load_catalog("own", type="rest", uri=f"{store.endpoint}/_iceberg", warehouse="system",
                           credential=f"{ACCESS_KEY}:{SECRET_KEY}")
    wait_for(lambda: catalog.table_exists("n.new"), "the table is created")
    columns = [*list(catalog.load_table("n.new").schema().as_arrow())[:30], pa.field("owners_note", pa.string())]
    old = catalog.create_table("n.old", pa.schema([field.remove_metadata() for field in columns]),
                               properties={"lakeport.audit.format": "1"})
    store.cli("admin", "user", "create", "it", "ada")
    store.cli("admin", "config", "set", "it", "audit.table", "system/n/old")
    wait_for(lambda: old.refresh().current_snapshot(), "records are delivered")

    rows = old.scan().to_arrow().to_pylist()
    assert [json.loads(row["changes"])[0]["name"] for row in rows if row["changes"]] == ["ada"]
    assert [row["user_name"] for row in rows if row["changes"]] == ["ada"]
    assert {row["owners_note"] for row in rows} == {None}
