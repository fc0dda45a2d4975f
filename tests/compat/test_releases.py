"""The binary opens the store that each release wrote, and has the last release's documented interface."""

import re
from datetime import UTC, datetime
from pathlib import Path

import pytest
import requests
from botocore.exceptions import ClientError
from compat import distributed, governed, release, resumed, retained
from harness import last_release
from harness.rule_owner import TABLES, counted
from harness.rule_readers import Reader
from harness.sites import catalog, replication, wait_current
from harness.store import BINARY, wait_for
from harness.view_owner import staff
from harness.written_files import column_orders

# A store below this feature level rises to it before it serves.
OLDEST_LEVEL = 20
# The oldest store has the most to convert, and the last one has every feature.
IN_CI = "aafda74", last_release.COMMIT
STORES = [pytest.param(folder, marks=[pytest.mark.ci] * (folder.name in IN_CI)) for folder in sorted(release.RELEASES.iterdir())]


@pytest.fixture(scope="module", params=STORES, ids=lambda folder: folder.name)
def recorded(request):
    return request.param


@pytest.fixture(scope="module")
def sites(recorded, tmp_path_factory):
    hold = {"LAKEPORT_HOLD_FEATURE_LEVEL": str(level_of(recorded))}
    with release.opened(recorded, tmp_path_factory.mktemp("store"), hold) as both:
        yield both


@pytest.fixture
def store(sites):
    return sites[0]


@pytest.fixture
def standby(sites):
    return sites[1] or pytest.skip("this release had no replication and no events")


@pytest.fixture
def known(store):
    return release.part(store, "retained") or pytest.skip("this release had no rules and no recovery windows")


@pytest.fixture
def tokens(store):
    return release.part(store, "resumed").get("tokens") or pytest.skip("this release had no erasures of rows and no mirrors")


def level_of(recorded):
    return int((recorded / "feature-level").read_text())


def cluster(store):
    return store.cli_json("admin", "cluster", "info", "it")[0]


def sent_bytes(store):
    return counted(store, "lakeport_replication_sent_bytes_total")


def raise_feature_level(store):
    del store.env["LAKEPORT_HOLD_FEATURE_LEVEL"]
    store.cli("admin", "config", "reset", "it", "feature_level.hold")
    wait_for(lambda: cluster(store)["featureLevel"] == cluster(store)["nodes"][0]["featureLevel"], "the store has this binary's level")


def check_bucket_metrics(store):
    """They agree with a listing, in a store with usage counters and in one from before them."""
    s3 = store.s3()

    def agree():
        listed = set()
        for name in (bucket["Name"] for bucket in s3.list_buckets()["Buckets"]):
            versions = [one for page in s3.get_paginator("list_object_versions").paginate(Bucket=name) for one in page.get("Versions", [])]
            counts = {"objects": sum(one["IsLatest"] for one in versions), "versions": len(versions),
                      "size_bytes": sum(one["Size"] for one in versions)}
            listed |= {(kind, name, str(count)) for kind, count in counts.items()}
        return listed == set(re.findall(r'lakeport_bucket_(\w+){bucket="(.*)"} (\d+)', store.get("/_lakeport/metrics")[1]))

    wait_for(agree, "the bucket metrics agree with the listings")


def access(store):
    """What every recipient and user may read, after a round of discovery."""
    found = {}
    for name in (share["name"] for share in store.cli_json("share", "list", "it")):
        for schema in store.cli_json("share", "sync", f"it/{name}")[0]["schemas"]:
            found[name, schema["name"]] = [schema.get(part) for part in ("source", "tables", "volumes")]
    for kind in ["recipient"], ["admin", "user"], ["admin", "group"]:
        for one in store.cli_json(*kind, "list", "it"):
            parts = "shares", "properties", "suspended", "enabled", "policies", "groups"
            found[kind[-1], one["name"]] = [one.get(part) for part in parts]
    return found


def check_conversion(store):
    """Any change of a row converts it to own options, and derives the effective ones again."""
    for share in store.cli_json("share", "list", "it"):
        plan = store.cli_json("share", "update", f"it/{share['name']}", "--delete-protection", "off", "--dry-run")[0]
        assert not any(plan.get(part) for part in ("changes", "widens", "narrows")), plan


def check_contents(store, standby, recorded):
    check_bucket_metrics(store)
    assert list(release.contents(store)) == release.expected(recorded, "primary")
    published = [*distributed.PUBLISHED] if release.part(store, "distributed") else []
    for share in ["sales", *published] + ["streamed"] * bool(release.part(store, "retained")):
        assert "versionOffset" not in store.cli("share", "info", f"it/{share}", "--json").stdout, "an upgrade is no break"
    if standby:
        assert list(release.standby_contents(store, standby)) == release.expected(recorded, "standby")


def test_everything_stored_reads_the_same(sites, recorded):
    """A store that can be held at its release's feature level is read at that level too. An older one rises whatever the hold."""
    store, standby = sites
    assert all(cluster(site)["featureLevel"] >= OLDEST_LEVEL for site in sites if site)
    assert sent_bytes(store) < 8_000_000, "the standby gets no full copy, in which the bucket `files` alone is larger"
    if level_of(recorded) >= OLDEST_LEVEL:
        check_contents(store, None, recorded)
        assert cluster(store)["featureLevel"] == level_of(recorded)
        never = store.cli("share", "update", "it/sales", "--rewrite", "never", "--dry-run", check=False)
        assert ("needs feature level 21" in never.stderr) == (level_of(recorded) < 21), never
    before = access(store)
    if standby:
        assert counted(store, "lakeport_replication_comparisons_total") == 0, "the standby's backlog comes from the change logs"
        raise_feature_level(standby)
        standby.restart()
    raise_feature_level(store)
    store.restart()
    if standby:
        distributed.connect(store, standby)
    check_contents(store, standby, recorded)
    assert before and access(store) == before
    check_conversion(store)


@pytest.mark.usefixtures("standby")
def test_pending_events_are_delivered_and_new_ones_follow(store, recorded):
    s3, key = store.s3(), {"Bucket": "split", "Key": "z/deleted.csv"}
    with distributed.receiving(store) as receiver:
        pending = release.expected(recorded, "events")
        # After the upgrade, discovery records the removed table of one share, and the first pass over all shares those that are not open.
        later = " share=discovered ", *(f"Share:TableStateChanged .* share={share} " for share in ("masked", "withheld"))
        assert [line for line in distributed.events(store, receiver) if line in pending or not re.search("|".join(later), line)] == pending
        s3.delete_object(**key, VersionId=s3.put_object(**key)["VersionId"])
        lines = [line for line in distributed.events(store, receiver) if "split/z/deleted.csv" in line]
    assert [line.split()[2] for line in lines] == ["ObjectCreated:Put", "ObjectRemoved:Delete"] * 2
    sequencers = [line.partition("sequencer=")[2] for line in lines]
    assert sequencers == sorted(set(sequencers))


def test_the_standby_follows_without_a_full_copy(store, standby):
    before = sent_bytes(store)
    s3, replica, body = store.s3(), standby.s3(), release.pattern(100_000, 20)
    keys = [{"Bucket": "split", "Key": f"{folder}/later"} for folder in distributed.FOLDERS]
    with pytest.raises(ClientError, match="read-only standby"):
        replica.put_object(**keys[0], Body=body)
    versions = [key | {"VersionId": s3.put_object(**key, Body=body)["VersionId"]} for key in keys]
    wait_current(store)
    assert [replica.get_object(**version)["Body"].read() for version in versions] == [body] * len(keys)
    assert sent_bytes(store) - before >= len(keys) * len(body)
    for version in versions:
        s3.delete_object(**version)
    wait_current(store)
    assert {governed.outcome(replica.get_object, **key) for key in keys} == {"NoSuchKey"}
    assert counted(store, "lakeport_replication_comparisons_total") == 0
    assert ", 0 different" in replication(store, "verify", "other", "--data").stdout


def test_the_audit_log_goes_on(store):
    if not (known := release.part(store, "governed")):
        pytest.skip("this release had no audit log")
    days = (datetime.now(UTC) - datetime.fromisoformat(known["time"])).days
    if days < 0:
        pytest.skip("the clock is behind the table's last commit, so the catalog refuses new snapshots")
    store.cli("admin", "user", "create", "it", "later")
    records = {record["id"]: record for record in governed.audit_records(store)}
    wait_for(lambda: records.keys() <= {row["id"] for row in governed.audit_rows(store)}, "the table has the new records")
    rows = governed.audit_rows(store)
    assert len({row["id"] for row in rows}) == len(rows) and any((row["path"] or "").endswith("/users/later") for row in rows)
    # The table keeps its rows for ever; the node does not.
    if days < governed.AUDIT_DAYS - 1:
        for row in (row for row in rows if row["id"] in known["audit"]):
            assert all(records[row["id"]].get(field) == row[field] for field in ("event", "action", "outcome", "principal", "path"))


@pytest.mark.release_only("runs the help of every command; CI compares the reference pages with it")
def test_the_documented_interface_of_the_last_release_is_still_there(store, recorded):
    if recorded.name != last_release.COMMIT:
        pytest.skip("only the last release's interface is kept")
    present, binary = set(release.interface(store)), Path(BINARY).read_bytes()
    missing = [fact for fact in release.INTERFACE.read_text().splitlines() if fact not in present and release.TIMED_REPORT not in fact]
    # Many metrics appear only after a fault.
    assert [fact for fact in missing if not (fact.startswith("metric ") and fact.split()[1].encode() in binary)] == []


def test_the_mirror_continues(store, tokens):
    with resumed.origin_of(store) as origin:
        resumed.mirror(store, origin)
    reader = Reader(store.endpoint, "mirrored", tokens["mirrored"], store.home)
    assert [reader.rows(table) for table in TABLES] == [staff().to_pylist() + staff(10).to_pylist()] * 2


@pytest.mark.parametrize("table", resumed.DOUBLE_TABLES)
def test_optimize_repairs_a_file_with_doubles_for_old_readers(store, tokens, table):
    """They know only the first kind of column order."""
    reader = Reader(store.endpoint, "doubles", tokens["doubles"], store.home)

    def orders():
        return [column_orders(requests.get(file["url"], timeout=60).content) for file in reader.lines(table)]

    rows = reader.rows(table)
    assert orders() == [{1, 2}]
    store.cli("table", "optimize", f"it/doubles/{resumed.DOUBLE_TABLES[table]}")
    assert orders() == [{1}]
    assert reader.rows(table) == resumed.read_doubles(store)[table] == rows


def test_a_withheld_table_stays_so_under_another_name(store, tokens):
    tables = catalog(store, "withheld")
    tables.rename_table("n.renamed", "n.renamed_again")
    tables.create_table("n.later", staff().schema).append(staff())
    store.cli("share", "sync", "it/withheld")
    reader = Reader(store.endpoint, "withheld", tokens["withheld"], store.home)
    assert retained.shared_tables(reader) == ["open", "private"]
    store.cli("share", "update", "it/withheld", "--table", "s/*", "--exempt", "on")
    assert retained.shared_tables(reader) == ["later", "open", "private"]


def test_a_stored_delta_table_is_shared_by_name_until_that_is_turned_off(store):
    def by_name():
        (schema,) = store.cli_json("share", "info", "it/sales")[0]["schemas"]
        return {table["name"]: table["options"].get("byName", False) for table in schema["tables"]}

    assert by_name() == {"orders": True, "people": False}
    store.cli("share", "update", "it/sales", "--by-name", "off")
    assert by_name() == {"orders": False, "people": False}


@pytest.mark.usefixtures("tokens")
def test_a_restore_lacks_the_erased_object(store):
    store.cli("admin", "restore", "run", "it/erased/letters/", "--at", release.part(store, "resumed")["before_erasure"])
    assert [one["Key"] for one in store.s3().list_objects_v2(Bucket="erased", Prefix="letters/")["Contents"]] == ["letters/kept"]


def test_the_recovery_window_undoes_earlier_mistakes(store, known):
    store.cli("admin", "restore", "run", "it/undo", "--at", known["before"])
    assert {key: store.s3().get_object(Bucket="undo", Key=key)["Body"].read() for key in retained.UNDONE} == retained.UNDONE


def test_a_namespace_keeps_its_options_and_exclusions_for_new_tables(store, known):
    reader = Reader(store.endpoint, "discovered", known["tokens"]["discovered"], store.home)
    for name in "tmp_later", "later":
        catalog(store, "layered").create_table(f"found.{name}", staff().schema).append(staff())
    store.cli("share", "sync", "it/discovered")
    assert retained.shared_tables(reader) == ["later", "orders", "own_options"]
    assert reader.rows("later") == reader.rows("orders")


def test_a_table_keeps_its_own_options_when_the_rule_goes(store, known):
    store.cli("share", "update", "it/layered", "--rule", "--row-filter", "", "--mask", "salary=off")
    rows = Reader(store.endpoint, "layered", known["tokens"]["layered"], store.home).rows("i")
    assert [row["salary"] for row in rows] == staff()["salary"].to_pylist()[:7]
    assert not any("mail" in row["mail"] for row in rows)


@pytest.mark.usefixtures("standby")
def test_a_pinned_version_outlives_the_delete_of_its_log(store):
    """This comes last, because the table's other shares lose it."""
    reader = Reader(store.endpoint, "pinned", release.part(store, "distributed")["tokens"]["north"], store.home)
    rows, s3 = reader.pandas("d"), store.s3()
    s3.delete_object(**distributed.PINNED_FILE)
    assert governed.outcome(s3.get_object, **distributed.PINNED_FILE) == "NoSuchKey"
    assert rows and [row["id"] for row in reader.pandas("d")] == [row["id"] for row in rows]


def test_the_interface_that_needs_a_confirmed_clock_is_still_there(store, recorded):
    """It comes last, because the tests above need what expires by the confirmed time."""
    if recorded.name != last_release.COMMIT:
        pytest.skip("only the last release's interface is kept")
    expected = {fact for fact in release.INTERFACE.read_text().splitlines() if release.TIMED_REPORT in fact}
    assert expected and expected <= set(release.timed_interface(store))
