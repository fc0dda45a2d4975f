"""Usage reports agree with what clients count, by the recipient's identity, and without the owner's doctor."""

import csv
import io
import json

import delta_sharing
import pyarrow as pa
import pytest
import requests
from harness import delta_log
from harness.last_release import OLD, needs_old
from harness.movable_clock import MovableClock
from harness.rule_owner import Owner
from harness.rule_readers import Reader, data_files, vended
from harness.share_views import FORMATS
from harness.store import Store, wait_for
from harness.usage import FIGURES, Ledger, by_recipient, report

ROWS = pa.table({"id": range(30), "tenant": list("aab") * 10, "part": list("vwxyz") * 6})
DOCTOR = "temporary, for lakeport share doctor"


@pytest.fixture
def store(own_store):
    return own_store(n_drives=1)


def owner_of(store, *options):
    return Owner(store, ROWS, "part", name="sales").share_history(*options)


def lines_of(response):
    assert response.ok, response.text
    return [json.loads(line) for line in response.text.splitlines()]


def records(store, *filters):
    return [line for line in store.cli_json("admin", "audit", "search", "it", "--limit", "0", *filters) if line["kind"] == "AuditRecord"]


def read_in_every_way(reader, ledger, name):
    for table in "di":
        for capabilities in FORMATS:
            end = lines_of(reader.ask(table, capabilities=capabilities, includeRefreshToken=True))[-1]["endStreamAction"]
            lines_of(reader.ask(table, capabilities=capabilities, refreshToken=end["refreshToken"]))
            lines_of(reader.ask(table, capabilities=capabilities, startingVersion=1))
        page = {}
        while token := lines_of(reader.ask(table, maxFiles=2, **page))[-1]["endStreamAction"].get("nextPageToken"):
            page = {"pageToken": token}
        assert page
        lines_of(reader.ask(table, limitHint=1))
        assert reader.ask(table, "metadata").ok and reader.ask(table, "sample").ok and not reader.ask(table, version=99).ok
    lines_of(reader.ask("i", "changes?startingVersion=1"))

    response = reader.ask("d", capabilities="asyncquery=true")
    poll = response.url.removesuffix("query") + "queries/" + lines_of(response)[0]["queryStatus"]["queryId"]
    headers = {"Authorization": f"Bearer {reader.token}", "delta-sharing-capabilities": "asyncquery=true"}
    wait_for(lambda: "protocol" in lines_of(requests.post(poll, json={}, headers=headers))[0], "the poll has the files")

    for file in reader.lines("d"):
        ledger.fetch(name, file["url"])
        ledger.fetch(name, file["url"], headers={"Range": "bytes=-8"})
        requests.head(file["url"])


@pytest.mark.ci
def test_a_client_counts_the_same(store):
    owner = owner_of(store)
    owner.append(ROWS)
    owner.delete("id = 3")
    reader, ledger = owner.recipient("a"), Ledger()
    with ledger.watch("sales-a"):
        read_in_every_way(reader, ledger, "sales-a")
    assert ledger.counts["sales-a"]["rowsListed"] > 59
    usage = report(store)
    assert (by_recipient(usage), usage["total"], usage["complete"]) == (ledger.counts, ledger.counts["sales-a"], True)
    activity = store.cli_json("share", "activity", "it")
    for name, figure in ("queries", "queries"), ("bytes", "bytesDownloaded"):
        assert sum(row[name] for row in activity) == usage["total"][figure]

    text = store.cli("share", "activity", "it/sales", "--usage", "day", "--since", "2020-01", "--by-table", "--csv").stdout
    lines = list(csv.DictReader(io.StringIO(text)))
    assert {line["table"] for line in lines if line["line"] == "usage"} == {"d", "i"} and {line["complete"] for line in lines} == {"true"}
    for kind in "usage", "recipientTotal", "total":
        assert {name: sum(int(line[name]) for line in lines if line["line"] == kind) for name in FIGURES} == usage["total"]


def test_a_restricted_table_counts_only_the_recipients_rows(store):
    owner = owner_of(store, "--row-filter", "tenant = current_recipient('tenant')")
    readers, ledger = {f"sales-{tenant}": owner.recipient(tenant, f"tenant={tenant}") for tenant in "ab"}, Ledger()
    for name, reader in readers.items():
        with ledger.watch(name):
            delta_sharing.load_as_pandas(reader.url("d"))
    assert {name: counts["rowsListed"] for name, counts in by_recipient(report(store)).items()} == {"sales-a": 20, "sales-b": 10}
    owner.append(ROWS)
    for name, reader in readers.items():
        with ledger.watch(name):
            read_in_every_way(reader, ledger, name)
    for name, counts in by_recipient(report(store)).items():
        # The ledger has not seen the downloads of pandas.
        assert counts.pop("bytesDownloaded") > ledger.counts[name].pop("bytesDownloaded") and counts == ledger.counts[name]


def test_what_is_unknown_is_counted_apart(store):
    owner = owner_of(store)
    counted = delta_log.add("counted.parquet", 1)
    counted["add"]["stats"] = json.dumps({"minValues": {"id": 1}, "numRecords": 10})
    commit = delta_log.encode(*delta_log.creation(), delta_log.add("bare.parquet"), counted)
    for key, body in ("bare.parquet", b"x"), ("counted.parquet", b"x"), (f"_delta_log/{0:020}.json", commit):
        store.s3().put_object(Bucket="sales", Key=f"t/{key}", Body=body)
    owner.update("--add", "s:t:delta:sales:t", "--history", "on")
    reader = owner.recipient("a")
    assert len(reader.lines("t", capabilities=FORMATS[1])) == 2
    expected = dict(zip(FIGURES, [1, 2, 2, 9, 1, 0, 0], strict=True))
    assert report(store)["total"] == expected

    table = reader.iceberg("i")
    assert report(store)["total"] == expected | {"queries": 2, "queriesWithoutListing": 1}
    bucket, key = data_files(table)[0].removeprefix("s3://").split("/", 1)
    before = report(store)["total"]
    size = len(vended(table).get_object(Bucket=bucket, Key=key)["Body"].read())
    download = reader.ask("d", "download?format=csv").content
    added = dict(zip(FIGURES, [1, 1, len(download), len(ROWS), 0, 0, size + len(download)], strict=True))
    assert report(store)["total"] == {name: before[name] + added[name] for name in FIGURES}
    printed = store.cli("share", "activity", "it", "--usage", "month", "--since", "2020-01")
    assert "39+" in printed.stdout and "Files without a row count: 1" in printed.stderr


def test_the_doctor_and_previews_are_marked_and_left_out(store):
    reader = owner_of(store).recipient("a")
    for options in ["--recipient", "sales-a"], ["--recipient", "sales-a", "--from-server"], []:
        store.cli("share", "doctor", "it/sales", "--table", "s/d", *options)
    store.cli("share", "preview", "it/sales", "--table", "s/d", "--as", "sales-a")
    assert report(store)["rows"] == store.cli_json("share", "activity", "it") == []
    assert "lastUsedAt" not in store.cli_json("recipient", "info", "it/sales-a")[0]
    found = records(store, "--event", "query,read")
    assert {(record["event"], record["purpose"]) for record in found} == {("query", "doctor"), ("read", "doctor")}
    assert "preview" in [record.get("purpose") for record in records(store)]
    readers = store.cli_json("admin", "audit", "search", "it", "--share", "sales", "--recipient", "sales-a", "--by-reader")
    assert "recipient" not in {row["readerType"] for row in readers} and "doctor" in {row["readerType"] for row in readers}

    # A recipient can't pass for the doctor.
    reader.lines("d", agent=found[0]["userAgent"])
    token = store.cli_json("recipient", "token", "create", "it/sales-a", "--description", DOCTOR)[0]["token"]
    Reader(store.endpoint, "sales", token, store.home).lines("d")
    assert report(store)["total"]["queries"] == 2


def test_removed_recipients_keep_their_own_rows_and_names(store):
    owner = owner_of(store)
    owner.recipient("a").lines("d")
    store.cli("recipient", "remove", "it/sales-a")
    second = owner.recipient("a")
    assert report(store, "--recipient", store.cli_json("recipient", "info", "it/sales-a")[0]["id"])["rows"] == []
    second.lines("d")
    second.lines("d")
    profile = store.cli_json("share", "token", "create", "it/sales", "--description", "=Globex")[0]
    Reader(store.endpoint, "sales", profile["token"], store.home).lines("i")
    store.cli("share", "token", "remove", f"it/{profile['tokenId']}")
    store.cli("share", "remove", "it/sales")

    expected = {("sales-a", True, 1), ("sales-a", False, 2), ("=Globex", True, 1)}
    totals = report(store)["recipients"]
    assert {(row.get("description", row["recipient"]), row["removed"], row["counts"]["queries"]) for row in totals} == expected
    activity = store.cli_json("share", "activity", "it/sales")
    assert {(row.get("description", row["recipient"]), row["recipientRemoved"], row["queries"]) for row in activity} == expected
    for mode in [], ["--usage", "month", "--since", "2020-01"]:
        assert "(=Globex, removed)" in store.cli("share", "activity", "it", "--recipient", "=globex", *mode).stdout
        assert "NoSuchRecipient" in store.cli("share", "activity", "it", "--recipient", "nobody", *mode, check=False).stderr
    assert '"\'=Globex"' in store.cli("share", "activity", "it", "--usage", "month", "--since", "2020-01", "--csv").stdout


def test_an_admin_of_one_share_sees_only_its_usage(store):
    owner_of(store).recipient("a").lines("d")
    Owner(store, ROWS, name="other").share().recipient("b").lines("d")
    statement = {"Effect": "Allow", "Action": "admin:DeltaSharingGetActivity", "Resource": "arn:lakeport:sharing:::share/sales"}
    (store.home / "policy.json").write_text(json.dumps({"Version": "2012-10-17", "Statement": [statement]}))
    store.cli("admin", "policy", "create", "it", "billing", str(store.home / "policy.json"))
    store.cli("admin", "user", "create", "it", "clerk", "--policy", "billing")
    key = store.cli_json("admin", "key", "create", "it", "clerk")[0]
    store.cli("alias", "set", "clerk", store.endpoint, key["accessKey"], key["secretKey"])
    assert by_recipient(report(store, target="clerk")) == by_recipient(report(store, target="it/sales"))
    assert [report(store, target=alias)["total"]["queries"] for alias in ("clerk", "it")] == [1, 2]
    for target, options, error in [
        ("clerk/other", [], "AccessDenied"), ("it/never", [], "NoSuchShare"), ("it", ["--since", "7d"], "kept by UTC day"),
        ("it", ["--since", "2026-02", "--until", "2026-02"], "must be earlier"),
    ]:
        assert error in store.cli("share", "activity", target, "--usage", "day", *options, check=False).stderr


@pytest.mark.ci
def test_usage_outlasts_a_restart_and_the_records(store):
    reader, ledger = owner_of(store).recipient("a"), Ledger()
    with ledger.watch("sales-a"):
        reader.lines("d")
        assert store.terminate() == 0
        store.start()
        store.cli("admin", "config", "set", "it", "audit.retention", "1s", "--yes")
        ledger.fetch("sales-a", reader.lines("i")[0]["url"])
    wait_for(lambda: not records(store, "--event", "query,read"), "the records have expired")
    usage = report(store)
    assert (by_recipient(usage), usage["warnings"]) == (ledger.counts, [])


def test_a_time_without_records_stays_marked_after_they_expire(store):
    reader = owner_of(store).recipient("a")
    reader.lines("d")
    store.cli("admin", "config", "set", "it", "audit.enabled", "off")
    reader.lines("d")
    store.cli("admin", "config", "set", "it", "audit.enabled", "on")
    store.cli("admin", "config", "set", "it", "audit.retention", "1s", "--yes")
    wait_for(lambda: "was off" not in store.cli("admin", "audit", "search", "it").stderr, "the journal has forgotten that time")
    usage = report(store)
    assert (usage["total"]["queries"], usage["complete"], [warning["kind"] for warning in usage["warnings"]]) == (1, False, ["notRecorded"])
    export = store.cli("share", "activity", "it", "--usage", "month", "--since", "2020-01", "--csv")
    assert "was off" in export.stderr and {line["complete"] for line in csv.DictReader(io.StringIO(export.stdout))} == {"false"}


def test_days_and_months_are_those_of_utc(tmp_path):
    store = Store(tmp_path, n_drives=1, env={"TZ": "Pacific/Kiritimati"})
    clock = MovableClock(store)
    try:
        reader, days = owner_of(store.start()).recipient("a"), []
        for offset in 0, 1, 1, 32:
            clock.move(days=offset)
            reader.lines("d")
            days.append(clock.now().date().isoformat())
        for per, periods in ("day", days), ("month", [day[:7] for day in days]):
            usage = report(store, per=per)
            found = [(row["period"], row["counts"]["queries"]) for row in usage["rows"]]
            assert found == [(period, periods.count(period)) for period in sorted(set(periods))]
            assert [row["counts"]["queries"] for row in usage["recipients"]] == [4]
        assert report(store, "--until", days[1])["total"]["queries"] == 1
        assert store.cli_json("share", "activity", "it", "--usage", "day")[0]["total"]["queries"] == 1
    finally:
        store.close()


@needs_old
def test_the_records_of_the_last_release_count(own_store):
    store, ledger = own_store(binary=OLD, n_drives=1), Ledger()
    reader = owner_of(store).recipient("a")
    ledger.fetch("sales-a", reader.lines("d")[0]["url"])
    ledger.add_access("sales-a")
    assert store.terminate() == 0
    store.binary = Store(store.home).binary
    store.start()
    with ledger.watch("sales-a"):
        reader.lines("d")
    usage = report(store)
    assert (by_recipient(usage), usage["complete"]) == (ledger.counts, True)
