"""The rule of a whole share, pinning a share that holds commits back, and the properties that filters need."""

import datetime as dt
import json

import pyarrow as pa
import pytest
import yaml
from deltalake import write_deltalake
from harness.browser import signed_in
from harness.rule_owner import TABLES, Owner
from harness.store import Store, wait_for

ROWS = pa.table({"id": [1, 2, 3], "tenant": list("aab"), "card": ["11", "22", "33"]})
LATER = pa.table({"id": [4], "tenant": ["a"], "card": ["44"]})
TENANT = "tenant = current_recipient('tenant')"


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    started = Store(tmp_path_factory.mktemp("store"), n_drives=1).start()
    yield started
    started.close()


def create(owner, name, rows=ROWS):
    """Returns what `--add` takes."""
    owner.catalog.create_table(f"n.{name}", rows.schema).append(rows)
    return f"s:{name}:iceberg:{owner.name}:n:{name}"


def cards(reader, table):
    return {row["id"]: row.get("card") for row in reader.pandas(table)}


@pytest.mark.ci
def test_later_tables_inherit_the_rule_or_are_refused(store):
    owner = Owner(store, ROWS).share("--rule", "--row-filter", TENANT, "--mask", "card=redact")
    reader = owner.recipient("r", "tenant=a")
    owner.update("--add", create(owner, "later"), "--table", "s/later", "--row-filter", "id = 2 OR id = 3")
    assert [reader.ids(table) for table in (*TABLES, "later")] == [[1, 2], [1, 2], [2]]
    assert "keeps the restrictions" in owner.update("--table", "s/d", "--row-filter", "", "--mask", "card=off")
    assert cards(reader, "d") == {1: "nn", 2: "nn"}
    assert "invalid filter" in owner.refusal("--table", "s/d", "--row-filter", "id = 1) OR (id = 3")
    assert "rule masks it" in owner.refusal("--table", "s/d", "--mask", "card=last:4")
    lookup = create(owner, "lookup", ROWS.select(["id"]))
    assert "--exempt on" in owner.refusal("--add", lookup)
    owner.update("--add", lookup, "--table", "s/lookup", "--exempt", "on")
    assert reader.ids("lookup") == [1, 2, 3] and not owner.info().get("warnings")
    owner.refusal("--table", "s/lookup", "--exempt", "off")

    owner.update("--reattach", "s/later")
    owner.update("--rule", "--row-filter", "tenant = 'b'")
    assert cards(reader, "later") == {3: "nn"}
    assert "widens" in owner.update("--remove-rule", "--table", "s/d", "--row-filter", "tenant = 'b'")
    assert (cards(reader, "later"), cards(reader, "d")) == ({2: "22", 3: "33"}, {3: "33"})
    assert reader.ids("i") == [1, 2, 3] and not owner.info().get("warnings")


def test_discovered_and_rebuilt_tables_inherit_it_or_are_withheld(store):
    owner = Owner(store, ROWS)
    create(owner, "lookup", ROWS.select(["id"]))
    store.cli("share", "create", owner.path, "s", f"*:iceberg:{owner.name}:n")
    owner.update("--add", f"s:d:delta:{owner.name}:d", "--table", "s/d", "--by-name", "on")
    assert "s.lookup: no longer shared" in owner.update("--rule", "--row-filter", TENANT, "--exclude-columns", "card")
    reader = owner.recipient("r", "tenant=b")
    create(owner, "later")
    create(owner, "plain", ROWS.drop_columns("card"))
    wait_for(lambda: len(owner.info()["schemas"][0]["skipped"]) == 2, "both are skipped")
    assert all("--exempt on" in table["reason"] for table in owner.info()["schemas"][0]["skipped"])
    assert reader.rows("later") == [{"id": 3, "tenant": "b"}] and reader.ask("plain").status_code == 404
    owner.update("--rule", "--absent-columns", "card")
    assert reader.ids("plain") == [3] and reader.ask("lookup").status_code == 404

    owner.update("--table", "s/i", "--by-name", "on")
    for rows, status in (ROWS, 200), (ROWS.drop_columns("tenant"), 404):
        owner.catalog.drop_table("n.i")
        create(owner, "i", rows)
        wait_for(lambda status=status: reader.ask("i").status_code == status, "the successor is taken over")
        assert status == 404 or reader.rows("i") == [{"id": 3, "tenant": "b"}]
    owner.update("--remove-rule")
    assert reader.ids("lookup") == reader.ids("later") == [1, 2, 3]


def test_a_discovered_table_returns_once_the_rule_allows_it_to_lack_a_column(store):
    owner = Owner(store, ROWS)
    create(owner, "plain", ROWS.drop_columns("card"))
    store.cli("share", "create", owner.path, "s", f"*:iceberg:{owner.name}:n", "--rule", "--row-filter", "id > 1")
    assert "s.plain: no longer shared" in owner.update("--rule", "--mask", "card=null")
    owner.update("--rule", "--absent-columns", "card")
    assert owner.recipient().ids("plain") == [2, 3]


def test_a_new_rule_does_not_open_a_closed_table(store):
    owner = Owner(store, ROWS).share("--mask", "card=null")
    reader = owner.recipient()
    for old, new in ("card", "x"), ("tenant", "card"), ("x", "tenant"):
        owner.iceberg().update_schema().rename_column(old, new).commit()
    assert "s.i: stays closed" in owner.update("--rule", "--row-filter", "id > 1")
    assert reader.ask("i").status_code == 400 and reader.ids("d") == [2, 3]


def test_apply_has_the_rule_apart_from_the_options_of_tables(store, tmp_path):
    owner = Owner(store, ROWS).share_history("--rule", "--row-filter", "id > 1", "--mask", "ssn=null", "--absent-columns", "ssn")
    owner.update("--add", f"all:*:iceberg:{owner.name}:n")
    reader, file = owner.recipient(), tmp_path / "shares.yaml"
    (share,) = (one for one in yaml.safe_load(store.cli("apply", "it", "--export").stdout)["shares"] if one["name"] == owner.name)
    assert share["rule"]["rowFilter"] == "id > 1" and "id > 1" not in str(share["schemas"]) and "ssn" not in str(share["schemas"])

    def apply(*options, check=True):
        file.write_text(json.dumps({"shares": [share]}))
        return store.cli("apply", "it", "-f", str(file), "--json", *options, check=check)

    assert not json.loads(apply().stdout)["changes"]
    share["rule"]["rowFilter"] = "id < 3"
    tables = share["schemas"][1]["tables"]
    tables.append({"name": "later", "delta": owner.location})
    apply("--yes")
    assert reader.ids("i") == reader.ids("later") == [1, 2] and "id > 1" not in str(owner.info())
    for share["rule"] in None, {}, {"rowFilter": ""}, {"rowFilter": None}, {"columns": ["id"]}, {"rowFilter": "id <"}:
        assert apply(check=False).returncode, share["rule"]
    del share["rule"]
    tables[-1]["options"] = {"rowFilter": "id < 3"}
    apply()
    assert (reader.ids("i"), reader.ids("later")) == ([1, 2, 3], [1, 2])
    assert not json.loads(apply().stdout)["changes"]


def test_pinning_a_delayed_share_keeps_its_versions(store):
    owner = Owner(store, ROWS).share("--history", "on")
    reader = owner.recipient()
    owner.update("--publish", "delay:1h")
    owner.update("--add", create(owner, "young"))
    write_deltalake(owner.delta(), LATER, mode="overwrite")
    owner.iceberg().overwrite(LATER)
    versions = owner.info()["publishedVersions"]
    for mode in "manual", "delay:1h", "manual":
        assert "widens" not in owner.update("--publish", mode) or mode != "manual"
        owner.delta().vacuum(0, dry_run=False, enforce_retention_duration=False)
        assert [reader.ids(table) for table in TABLES] == [[1, 2, 3]] * 2
        assert owner.info()["publishedVersions"] == versions and reader.ask("young").status_code == 404
    store.cli("share", "publish", owner.path)
    assert [reader.ids(table) for table in (*TABLES, "young")] == [[4], [4], [1, 2, 3]]


@pytest.mark.parametrize("options", [(), ("--row-filter", "id > 0")])
def test_pinning_a_branch_keeps_its_snapshot(store, options):
    owner = Owner(store, ROWS).share("--remove", "s/d", "--history", "on", *options)
    table = owner.iceberg()
    table.manage_snapshots().create_branch(table.current_snapshot().snapshot_id, "audited").commit()
    owner.iceberg().overwrite(ROWS.slice(0, 1))
    owner.iceberg().append(LATER, branch="audited")
    owner.update("--publish", "ref:audited")
    reader = owner.recipient()
    assert "widens" not in owner.update("--publish", "manual")
    assert reader.ids("i") == [1, 2, 3, 4] and len(reader.iceberg("i").snapshots()) == 1
    assert not reader.ask("i", version=2).ok and not reader.ask("i", startingVersion=0).ok
    files = [task.file.file_path for task in table.refresh().scan().use_ref("audited").plan_files()]
    owner.iceberg().manage_snapshots().remove_branch("audited").commit()
    owner.iceberg().maintenance.expire_snapshots().older_than(dt.datetime.now(dt.UTC)).commit()
    for file in files:
        table.io.delete(file)
    assert reader.ids("i") == [1, 2, 3, 4]
    store.cli("share", "publish", owner.path)
    assert reader.ids("i") == [1]


def test_properties_are_asked_for_and_the_doctor_uses_them(store):
    owner = Owner(store, ROWS).share("--rule", "--row-filter", TENANT)
    assert owner.info()["requiredProperties"] == ["tenant"]
    assert "which this recipient lacks" in store.cli("recipient", "create", owner.path, "--share", owner.name).stderr

    def results(*options):
        local, remote = ({found["result"] for found in store.cli_json("share", "doctor", owner.path, *options, *place, check=False)
                          if found.get("check") == "table"} for place in ((), ("--from-server",)))
        assert local == remote
        return local

    assert results("--recipient", owner.name) == {"failed"}
    for value, words in ("a,b", "is one value"), ("a ", "with a space"), ("a", ""):
        assert words in store.cli("recipient", "update", owner.path, "--property", f"tenant={value}").stderr
    assert (results(), results("--recipient", owner.name)) == ({"skipped"}, {"ok"})
    assert "need the property 'org'" in owner.update("--rule", "--row-filter", "tenant = current_recipient('org')")
    owner.update("--rule", "--row-filter", "tenant = current_recipient_claim('org')")
    assert results("--recipient", owner.name) == {"skipped"}
    assert not store.cli_json("recipient", "token", "list", owner.path)


def test_a_reader_of_the_catalog_previews_its_tables_and_no_others(console_store):
    store = console_store(n_drives=1)
    owner = Owner(store, ROWS)
    store.cli("admin", "user", "create", "it", "analyst", "--policy", "tablesReadOnly")
    key = store.cli_json("admin", "key", "create", "it", "analyst")[0]
    session, url = signed_in(store, key.get("key", key)), f"{store.console}/api/admin/tables"
    delta, iceberg = owner.share().info()["schemas"][0]["tables"]
    assert len(session.post(f"{url}/preview", json=iceberg).json()["rows"]) == 3
    assert session.post(f"{url}/preview", json=delta).status_code == 403
    counts = session.post(f"{url}/statistics", json={"tables": [iceberg, delta]}).json()["tables"]
    assert [table.get("rows") for table in counts] == [3, None]
