"""Each shared table has a state that the owner, health, metrics, events and recipients see, and every printed remedy works."""

import re
import shlex
import subprocess

import pyarrow as pa
import pytest
import requests
from deltalake import write_deltalake
from harness.cluster import Cluster
from harness.receiver import Receiver
from harness.rule_owner import TABLES, Owner
from harness.sites import add_standby, wait_current
from harness.store import BINARY, Store, wait_for
from harness.view_owner import ViewOwner
from pyiceberg.types import StringType

MASK = "--mask", "phone=last:4"
BY_TENANT = "--row-filter", "tenant = current_recipient('tenant')"
ROWS = pa.table({"id": [1, 2], "tenant": ["a", "b"], "phone": ["555-0101", "555-0202"]})


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    started = Store(tmp_path_factory.mktemp("states"), n_drives=1).start()
    yield started
    started.close()


def overwrite(owner, rows, **options):
    write_deltalake(owner.delta(), rows, mode="overwrite", schema_mode="overwrite", **options)


def rename(owner, old, new):
    """Renames a column of both tables. The Delta table has no column mapping, so nothing says that it is the same column."""
    owner.iceberg().update_schema().rename_column(old, new).commit()
    overwrite(owner, owner.delta().to_pyarrow_table().rename_columns({old: new}))


def add_column(owner, name):
    owner.iceberg().update_schema().add_column(name, StringType()).commit()
    rows = owner.delta().to_pyarrow_table()
    overwrite(owner, rows.append_column(name, pa.array(["x"] * len(rows))))


def summarised(share):
    return {one["table"]: (one["state"], *(why["cause"] for why in one.get("conditions", [])[:1])) for one in share.get("tableStates", [])}


def derived(owner):
    return summarised(owner.info())


def recorded(owner, node=None):
    """The states in the list of shares, which reads no table."""
    return summarised(next(one for one in (node or owner.store).cli_json("share", "list", "it") if one["name"] == owner.name))


def both(*state):
    return dict.fromkeys(TABLES, state)


def commands(owner):
    return re.findall(r"^  (lakeport .*)", owner.store.cli("share", "info", owner.path).stderr, re.MULTILINE)


def paste(store, *lines):
    assert lines
    for line in lines:
        script = f'lakeport() {{ {shlex.quote(str(BINARY))} "$@"; }}; {line}'
        done = subprocess.run(["bash", "-uc", script], env=store.env, cwd=store.home, capture_output=True, text=True, check=False)
        assert done.returncode == 0, (line, done.stderr)


def gauge(node, owner, state):
    scraped = node.get("/_lakeport/metrics")[1]
    found = re.search(rf'^lakeport_share_tables{{share="{owner.name}",state="{state}"}} (\d+)$', scraped, re.MULTILINE)
    return int(found[1]) if found else 0


def in_health(node, owner):
    return f"share '{owner.name}' has" in node.cli("admin", "cluster", "health", "it", check=False).stdout


def share_status(reader):
    url = f"{reader.endpoint}/_delta-sharing/v1/shares/{reader.share}/status"
    return requests.get(url, headers={"Authorization": f"Bearer {reader.token}"}, timeout=60).json()


def seen_by(reader):
    return {one["name"]: one["state"] for one in share_status(reader)["tables"]}


def changes_for(reader, table):
    return [(one["added"], one["removed"], one["unnamed"]) for one in reader.ask(table, "status").json()["columnChanges"]]


def events(receiver, owner, table):
    found = (one["share"] for one in receiver.records if one["eventName"] == "Share:TableStateChanged")
    return [one for one in found if (one["share"], one["table"]) == (owner.name, table)]


@pytest.fixture
def receiver():
    started = Receiver()
    yield started
    started.close()


@pytest.mark.ci
def test_a_renamed_column_is_reported_everywhere_and_repaired_as_printed(own_store, receiver):
    store = own_store(n_drives=1)
    store.cli("admin", "webhook", "add", "it", "states", receiver.url, "--shares")
    owner = Owner(store, ROWS).share(*MASK, *BY_TENANT)
    reader, revision = owner.recipient("r", "tenant=a"), owner.info()["revision"]
    assert (derived(owner), seen_by(reader), in_health(store, owner)) == ({}, {}, False)

    rename(owner, "phone", "mobile")
    wait_for(lambda: gauge(store, owner, "closed") == 2 and in_health(store, owner), "the store notices it unasked")
    assert recorded(owner) == both("closed", "SchemaChanged") and "2 closed" in store.cli("share", "list", "it").stdout
    assert seen_by(reader) == dict.fromkeys(TABLES, "closed") and store.health()["cluster_ok"]
    assert "mobile" not in f"{share_status(reader)} {reader.ask('i', 'status').text} {store.health()}"
    assert owner.info()["revision"] == revision

    printed = commands(owner)
    assert printed == [f"lakeport share update {owner.path} --table s/{table} --mask mobile=last:4" for table in TABLES]
    paste(store, *printed)
    assert recorded(owner) == both("changed", "ColumnsChanged") and gauge(store, owner, "closed") == 0
    wait_for(lambda: not in_health(store, owner), "health is clear")
    for table in TABLES:
        assert reader.pandas(table) == [{"id": 1, "tenant": "a", "mobile": "nnn-0101"}]
        assert changes_for(reader, table) == [(["mobile"], ["phone"], 0)]
    wait_for(lambda: all(len(events(receiver, owner, table)) >= 2 for table in TABLES), "the events arrive")
    for table in TABLES:
        closing, opening = events(receiver, owner, table)
        assert (closing["previousState"], closing["state"], closing["cause"]) == ("open", "closed", "SchemaChanged")
        assert (opening["previousState"], opening["state"], opening["addedColumns"]) == ("closed", "changed", "mobile")


@pytest.mark.parametrize(("options", "old", "expected"), [
    (("--exclude-columns", "phone"), "phone", [{"id": 1, "tenant": "a"}, {"id": 2, "tenant": "b"}]),
    (("--columns", "id,phone", *MASK), "phone", [{"id": 1, "it's new": "nnn-0101"}, {"id": 2, "it's new": "nnn-0202"}]),
    (("--columns", "id", "--row-filter", "Tenant IN ('a', 'tenant')"), "tenant", [{"id": 1}]),
    (("--rule", "--exclude-columns", "phone", *BY_TENANT), "phone", [{"id": 1, "tenant": "a"}]),
    (("--rule", "--exclude-columns", "phone", *BY_TENANT), "tenant", [{"id": 1, "it's new": "a"}]),
], ids=["excluded", "listed and masked", "filtered", "hidden by the rule", "filtered by the rule"])
def test_the_repair_follows_a_rename_and_keeps_every_restriction(store, options, old, expected):
    owner = Owner(store, ROWS).share("--remove", "s/d")
    owner.update(*options)
    reader = owner.recipient("r", "tenant=a")
    owner.iceberg().update_schema().rename_column(old, "it's new").commit()
    assert derived(owner) == {"i": ("closed", "SchemaChanged")}
    paste(store, *commands(owner))
    assert reader.pandas("i") == expected and not commands(owner)


def test_the_repair_follows_columns_that_swap_names(store):
    owner = Owner(store, ROWS).share("--remove", "s/d")
    owner.update("--columns", "id,tenant", "--row-filter", "tenant = 'a'")
    for old, new in ("tenant", "x"), ("phone", "tenant"), ("x", "phone"):
        owner.iceberg().update_schema().rename_column(old, new).commit()
    flags = owner.refusal("--table", "s/i", "--mask", "id=null").partition("pass them too: ")[2].splitlines()[0]
    assert shlex.split(flags) == ["--columns", "id,phone", "--row-filter", "phone = 'a'"]
    paste(store, *commands(owner))
    assert owner.recipient().pandas("i") == [{"id": 1, "phone": "a"}]


def test_the_repair_excludes_columns_that_may_be_the_masked_one(store):
    owner = Owner(store, ROWS).share(*MASK)
    overwrite(owner, ROWS.rename_columns({"phone": "one"}).append_column("two", ROWS["phone"]))
    assert commands(owner) == [f"lakeport share update {owner.path} --table s/d --exclude-columns one,two"]
    change = "--table", "s/d", "--row-filter", "id > 1"
    owner.update(*change, *shlex.split(owner.refusal(*change).partition("pass them too: ")[2]))
    assert owner.recipient().pandas("d") == [{"id": 2, "tenant": "b"}]


def test_a_new_mask_does_not_accept_another_filtered_column(store):
    owner = Owner(store, ROWS).share(*MASK, "--row-filter", "tenant = 'a'")
    overwrite(owner, ROWS.drop_columns("tenant"))
    overwrite(owner, ROWS.rename_columns({"phone": "mobile"}))
    assert "--row-filter" in owner.refusal("--table", "s/d", "--mask", "mobile=last:4")


def test_a_partition_filter_becomes_a_row_filter(store):
    owner = Owner(store, ROWS, partition="tenant").share("--partition-filter", "tenant = 'a'")
    overwrite(owner, ROWS, partition_by=["phone"])
    paste(store, *commands(owner))
    assert owner.recipient().ids("d") == [1]


def test_a_dropped_column_leaves_the_list_but_never_a_filter(store):
    owner = Owner(store, ROWS).share("--columns", "id,phone", "--row-filter", "tenant = 'a'")
    reader = owner.recipient()
    overwrite(owner, ROWS.drop_columns("phone"))
    paste(store, *commands(owner))
    assert reader.pandas("d") == [{"id": 1}]
    overwrite(owner, ROWS.select(["id"]))
    assert commands(owner) == [f"lakeport share update {owner.path} --remove s/d"]
    paste(store, *commands(owner))
    wait_for(lambda: recorded(owner) == {}, "its state is forgotten")


def test_tables_that_are_gone_or_replaced(store):
    owner = Owner(store, ROWS).share(*MASK)
    reader, s3 = owner.recipient(), store.s3()
    owner.catalog.drop_table("n.i")
    for one in s3.list_objects_v2(Bucket=owner.name, Prefix="d/")["Contents"]:
        s3.delete_object(Bucket=owner.name, Key=one["Key"])
    wait_for(lambda: recorded(owner) == both("closed", "TableDropped"), "both are closed")
    assert all("--remove" in line for line in commands(owner))
    owner.catalog.create_table("n.i", ROWS.schema).append(ROWS)
    write_deltalake(owner.location, ROWS, storage_options=store.storage_options())
    wait_for(lambda: recorded(owner)["d"] == ("closed", "TableReplaced"), "the other table is noticed")
    paste(store, *commands(owner))
    assert recorded(owner) == {} and [reader.pandas(table)[0]["phone"] for table in TABLES] == ["nnn-0101"] * 2


def test_a_protocol_that_cannot_be_read(store):
    owner = Owner(store, ROWS).share()
    reader = owner.recipient()
    protocol = '{"protocol": {"minReaderVersion": 3, "minWriterVersion": 7, "readerFeatures": ["future"], "writerFeatures": ["future"]}}'
    store.s3().put_object(Bucket=owner.name, Key=f"d/_delta_log/{1:020}.json", Body=protocol)
    wait_for(lambda: recorded(owner) == {"d": ("closed", "Unreadable")}, "it is closed")
    assert reader.ask("d").status_code == 400


def test_a_table_that_is_closed_for_some_recipients(store):
    owner = Owner(store, ROWS).share(*BY_TENANT)
    fit, lacking, several = owner.recipient("a", "tenant=a"), owner.recipient("b"), owner.recipient("c", "tenant=a", "tenant=b")
    wait_for(lambda: gauge(store, owner, "closed") == 2, "it is noticed")
    first = owner.info()["tableStates"][0]
    assert [(one["cause"], one["recipients"]) for one in first["conditions"]] == [("MissingProperty", 1), ("UnfitProperty", 1)]
    assert not any("closed" in table for table in owner.info()["schemas"][0]["tables"])
    assert [seen_by(reader) for reader in (fit, lacking, several)] == [{}, *[dict.fromkeys(TABLES, "closed")] * 2]
    paste(store, *(line.replace("=VALUE", "=b") for line in commands(owner)))
    assert lacking.ids("d") == several.ids("i") == [2]
    wait_for(lambda: recorded(owner) == {}, "it opens")


def test_recipients_learn_of_columns_but_no_withheld_name(store):
    owner = Owner(store, ROWS).share()
    early = owner.recipient("early")
    add_column(owner, "email")
    wait_for(lambda: recorded(owner) == both("changed", "ColumnsChanged"), "the column is noticed")
    assert seen_by(early) == dict.fromkeys(TABLES, "changed") and changes_for(early, "d") == [(["email"], [], 0)]
    assert "added email" in store.cli("share", "info", owner.path).stdout
    owner.update("--exclude-columns", "email,phone,secret", "--absent-columns", "secret")
    add_column(owner, "secret")
    late = owner.recipient("late")
    assert [one.get("withheld") for one in owner.info()["tableStates"][0]["columnChanges"]] == [["phone", "email"], None]
    for table in TABLES:
        assert changes_for(early, table) == [([], [], 2), ([], [], 1)] and changes_for(late, table) == []
    assert seen_by(late) == {} and early.ask("absent", "status").status_code == 404
    stranger = Owner(store, ROWS).share().recipient()
    stranger.share = owner.name
    assert share_status(stranger)["errorCode"] == "RESOURCE_DOES_NOT_EXIST"


def test_a_table_that_cannot_be_published_is_stale(store):
    owner = Owner(store, ROWS).share(*MASK, "--publish", "manual")
    reader = owner.recipient()
    owner.append(ROWS)
    assert derived(owner) == {}
    rename(owner, "phone", "mobile")
    wait_for(lambda: gauge(store, owner, "stale") == 2, "both are stale")
    assert seen_by(reader) == dict.fromkeys(TABLES, "stale") and reader.ids("d") == [1, 2]
    paste(store, *commands(owner))
    assert derived(owner) == {}
    store.cli("share", "publish", owner.path)
    assert derived(owner) == both("changed", "ColumnsChanged")


def test_a_view_that_waits_for_approval_is_stale(store):
    owner = ViewOwner(store, "SELECT id FROM i")
    reader = owner.share_view()
    owner.define("SELECT id, region FROM i")
    wait_for(lambda: recorded(owner) == {"v": ("stale", "ViewChanged")}, "it waits")
    assert "region" not in reader.ask("v", "status").text
    paste(store, *commands(owner))
    assert changes_for(reader, "v") == [(["region"], [], 0)]


def test_withheld_tables_are_unknown_to_recipients(store):
    owner = Owner(store, ROWS).share(*MASK, "--publish", "manual")
    reader = owner.recipient()
    owner.catalog.create_table("n.plain", ROWS.schema)
    owner.update("--add", f"s:plain:iceberg:{owner.name}:n:plain")
    assert recorded(owner) == {"plain": ("withheld", "TableWithheld")} and gauge(store, owner, "withheld") == 1
    paste(store, owner.info()["tableStates"][0]["conditions"][0]["remedies"][1]["command"].replace("ALIAS", "it"))
    assert recorded(owner) == {"plain": ("withheld", "NotPublished")}
    assert seen_by(reader) == {} and reader.ask("plain", "status").status_code == 404 and not in_health(store, owner)
    paste(store, *commands(owner))
    assert recorded(owner) == {} and reader.ask("plain").ok


def test_a_notice_is_set_and_cleared(store):
    owner = Owner(store, ROWS).share()
    reader, text = owner.recipient(), "<b>fax</b> goes away\non 1 March"
    owner.update("--notice", text)
    notice, before = share_status(reader)["notice"], owner.info()
    assert notice["text"] == before["notice"] == text
    owner.update("--notice", text, "--description", "other")
    assert share_status(reader)["notice"] == notice
    assert "the limit is 4096" in owner.refusal("--notice", "x" * 4097)
    owner.update("--notice", "")
    assert share_status(reader)["notice"] is None and "notice" not in owner.info()


def test_a_standby_shows_the_states_of_its_primary(own_store):
    primary, standby = own_store(n_drives=1), own_store(n_drives=1)
    add_standby(primary, standby)
    owner = Owner(primary, ROWS).share(*MASK)
    rename(owner, "phone", "mobile")
    wait_for(lambda: gauge(standby, owner, "closed") == 2, "the standby has the states")
    wait_current(primary)
    assert standby.cli_json("share", "info", owner.path)[0]["tableStates"] == owner.info()["tableStates"]


@pytest.mark.long(20)
def test_all_nodes_agree_and_a_failover_repeats_no_event(tmp_path, receiver):
    cluster = Cluster(tmp_path, n_nodes=4, n_drives=1).start()
    try:
        leader = next(row["leader"] for row in cluster.nodes[0].cli_json("admin", "cluster", "groups", "it") if row["group"] == "control")
        (first,), others = ([node for node in cluster.nodes if (node.number() == leader) == wanted] for wanted in (True, False))
        others[0].cli("admin", "webhook", "add", "it", "states", receiver.url, "--shares")
        owner = Owner(others[0], ROWS).share(*MASK)
        rename(owner, "phone", "mobile")
        wait_for(lambda: all(gauge(node, owner, "closed") == 2 for node in cluster.nodes), "every node reports it")
        before = owner.info()["tableStates"]
        first.kill()
        wait_for(lambda: others[1].cli("share", "list", "it", check=False).returncode == 0, "another node leads")
        assert others[1].cli_json("share", "info", owner.path)[0]["tableStates"] == before
        owner.iceberg().update_schema().rename_column("mobile", "phone").commit()
        wait_for(lambda: all(gauge(node, owner, "closed") == 1 for node in others), "the new leader notices the repair")
        first.start()
        wait_for(lambda: gauge(first, owner, "closed") == 1, "the restarted node agrees")
        wait_for(lambda: any(one["state"] == "open" for one in events(receiver, owner, "i")), "the events arrive")
        # A failover may deliver an event twice, with the same sequencer.
        distinct = {(one["sequencer"], one["share"]["table"], one["share"]["state"]) for one in receiver.records if "table" in one["share"]}
        assert sorted(one[1:] for one in distinct) == [("d", "closed"), ("i", "closed"), ("i", "open")]
    finally:
        cluster.close()
