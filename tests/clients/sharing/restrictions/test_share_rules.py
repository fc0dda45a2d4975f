"""Recipient properties, rolling windows and masks, in both response formats and at the Iceberg endpoint."""

import datetime as dt
import json
from decimal import Decimal

import delta_sharing
import pyarrow as pa
import pytest
import requests
from catalog.test_iceberg_engines import by_datafusion
from chdb.session import Session
from harness.movable_clock import MovableClock
from harness.recipient_tools import bearer, federated, oidc_provider
from harness.rule_owner import TABLES, Owner
from harness.rule_readers import Reader, data_files, oracle, redacted, rows_of, status_of, vended
from harness.sites import add_user
from harness.store import Store, wait_for
from pyiceberg.exceptions import BadRequestError, ForbiddenError

BY_TENANT = "tenant = current_recipient('tenant')"
TENANTS = ["a", "b", "x' OR tenant <> 'x"]
ROWS = pa.Table.from_pylist([{"id": n, "tenant": TENANTS[n % 3], "note": f"MKnote{n:05}"} for n in range(9)])
PEOPLE = pa.Table.from_pylist([{
    "id": n, "tenant": "ab"[n % 2], "card": [f"MKcard{n:05} é-😀 4111", "ab", None][n % 3], "mail": f"MKmail{n:05}@a.org",
    "pay": Decimal(n) / 4, "born": dt.date(1968, 2, 29) + dt.timedelta(days=200 * n), "region": f"MKregion{n % 2:05}",
    "seen": dt.datetime(1969, 12, 31, 23, 59, 59, tzinfo=dt.UTC) + dt.timedelta(days=17 * n),
    "home": {"street": f"MKstreet{n:05}", "city": f"c{n}", "zip": f"MKzip{n:05}"} if n != 4 else None,
    "calls": [{"to": f"MKto{n:05}", "n": n}] * (n % 3),
} for n in range(12)])


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    started = Store(tmp_path_factory.mktemp("rules"), n_drives=1).start()
    yield started
    started.close()


def masks(*pairs):
    return [f"--mask={pair}" for pair in pairs]


def test_values_are_bound_and_a_missing_one_is_an_error(store):
    owner = Owner(store, ROWS).share("--row-filter", f"{BY_TENANT} AND id NOT IN (current_recipient('not'), 8)")
    for n, tenant in enumerate(TENANTS):
        reader = owner.recipient(f"r{n}", f"tenant={tenant}", "not=0", "not=4")
        expected = oracle(ROWS, "FROM source WHERE tenant = ? AND id NOT IN (0, 4, 8)", tenant)
        for table in TABLES:
            assert reader.rows(table) == expected
            assert reader.markers(table) == {row["note"] for row in expected}
    for name, properties, words in (("none", ["tenant=a"], "'not', which is not set"), ("text", ["tenant=a", "not=1 OR 1"], "wrong type"),
                                    ("two", ["tenant=a", "tenant=b", "not=1"], "several values")):
        reader = owner.recipient(name, *properties)
        for table in TABLES:
            for tail in "query", "metadata":
                response = reader.ask(table, tail)
                assert response.status_code == 403 and words in response.text
            with pytest.raises(ForbiddenError, match=words):
                reader.iceberg(table)
    assert f"{owner.name}-none: refused by filters that need the property 'not'" in owner.info()["warnings"][0]
    assert "with --recipient" in store.cli("share", "doctor", owner.path, check=False).stdout


@pytest.mark.parametrize("flag", ["--row-filter", "--partition-filter"])
def test_a_property_on_a_partition_column_copies_nothing(store, flag):
    reader = Owner(store, ROWS, "tenant").share(flag, BY_TENANT).recipient("r", "tenant=b")
    for table in TABLES:
        assert ["/tenant%3Db/" in file["url"] for file in reader.lines(table)] == [True]
        assert reader.ids(table) == [1, 4, 7]


@pytest.mark.ci
def test_credentials_and_urls_are_for_one_recipient_and_end_with_its_properties(store):
    owner = Owner(store, ROWS).share("--row-filter", BY_TENANT, "--history", "off")
    owner.append(ROWS.slice(0, 2))
    first, second = owner.recipient("a", "tenant=a"), owner.recipient("b", "tenant=b")
    loaded, other = first.iceberg("i"), second.iceberg("i")
    s3, own = vended(loaded), data_files(loaded)
    foreign = [*data_files(other), other.metadata_location, other.current_snapshot().manifest_list, *data_files(first.iceberg("d")),
               *data_files(owner.iceberg()), owner.iceberg().metadata_location, *owner.delta().file_uris()]
    assert {status_of(s3, uri) for uri in foreign} == {403}
    owner.delete("id = 3")
    assert [status_of(s3, uri) for uri in own] == [200, 200], "a read in progress goes on"
    assert sorted(status_of(vended(first.iceberg("i")), uri) for uri in own) == [200, 403], "new credentials open no deleted row"

    urls = [reader.lines("d")[0]["url"] for reader in (first, second)]
    end = first.lines("d", "endStreamAction", includeRefreshToken=True, maxFiles=1)[0]
    store.cli("recipient", "update", f"{owner.path}-a", "--property", "tenant=a", "--description", "the same")
    assert requests.get(urls[0], timeout=60).ok
    for tenant in "b", "a":
        assert "tenant has a new value" in store.cli("recipient", "update", f"{owner.path}-a", f"--property=tenant={tenant}").stderr
        assert [requests.get(url, timeout=60).status_code for url in urls] == [403, 200]
        assert status_of(s3, own[0]) in (400, 403)
        assert first.ask("d", refreshToken=end["refreshToken"]).status_code == 400
        assert first.ask("d", pageToken=end["nextPageToken"]).status_code == 400
        assert {row["tenant"] for row in first.rows("d")} == {tenant}


def test_claims_of_a_federated_recipient(store):
    rows = pa.table({"id": [1, 2, 3], "team": ["etl-team", "bi-team", "staff"]})
    owner = Owner(store, rows).share("--row-filter", "team IN (current_recipient_claim('groups'))")
    assert "claim 'groups'" in owner.recipient("r", "groups=staff").ask("d").text, "a property is no claim"
    with oidc_provider("etl", "bi") as issuer:
        policy = "--type", "oidc", "--issuer", issuer, "--audience", "lakeport", "--subject", "etl", "--subject", "bi"
        profile = store.cli_json("recipient", "token", "create", f"{owner.path}-r", *policy)[0]["profile"]
        etl, bi = (Reader(store.endpoint, owner.name, bearer(federated(profile, issuer, name)), store.home) for name in ("etl", "bi"))
        for table in TABLES:
            assert (etl.ids(table), bi.ids(table)) == ([1, 3], [2, 3])
        assert status_of(vended(etl.iceberg("d")), data_files(bi.iceberg("d"))[0]) == 403
        owner.update("--row-filter", "team = current_recipient('sub')")
        assert etl.ask("d").status_code == 403, "a claim is no property"


def test_a_window_moves_at_midnight_and_a_read_keeps_its_own(tmp_path):
    store = Store(tmp_path, n_drives=1)
    clock, now = MovableClock(store), dt.datetime.now(dt.UTC)
    # From tomorrow's noon on, so that the true midnight does not matter.
    to_noon = 36 * 3600 - (now.hour * 3600 + now.minute * 60)
    rows = pa.table({"id": range(4), "day": [now.date() - dt.timedelta(days=90 - n) for n in range(4)]})
    try:
        reader = Owner(store.start(), rows).share_history("--row-filter", "day >= current_date - 90").recipient()
        assert reader.ids("i") in ([0, 1, 2, 3], [1, 2, 3])
        clock.move(0, to_noon)
        files, token = reader.lines("d"), reader.lines("d", "endStreamAction", includeRefreshToken=True)[0]["refreshToken"]
        assert [row["id"] for row in reader.pandas("d")] == [1, 2, 3]
        clock.move(1, to_noon)
        assert [[row["id"] for row in reader.pandas(table)] for table in TABLES] == [[2, 3]] * 2
        assert reader.lines("d", refreshToken=token)[0]["id"] == files[0]["id"]
        clock.move(2, to_noon)
        assert "window has moved" in reader.ask("d", refreshToken=token).text
    finally:
        store.close()


def test_every_engine_gets_masked_columns_and_fields(store):
    owner = Owner(store, PEOPLE, "region")
    owner.delta().alter.set_table_properties({"delta.enableChangeDataFeed": "true"})
    owner.delete("id = 10")
    owner.share_history("--row-filter", f"{BY_TENANT} AND mail LIKE 'MK%'")
    owner.update("--columns", "id,card,mail,pay,born,seen,region,home.zip,home.city,calls")
    owner.update(*masks("card=last:4", "mail=first:1", "pay=constant:1.50", "born=year", "seen=month", "region=redact"))
    owner.update(*masks("home.zip=null", "calls.element.to=constant:"))
    expected = oracle(PEOPLE, f"""
        SELECT id, {redacted("left(card, -4)")} || right(card, 4) card, mail[1] || {redacted("mail[2:]")} mail, 1.50 pay,
               date_trunc('year', born)::DATE born, date_trunc('month', seen) seen, {redacted("region")} region,
               if(home IS NULL, NULL, {{zip: NULL, city: home.city}}) home, [{{'to': '', n: c.n}} FOR c IN calls] calls
        FROM source WHERE tenant = 'a' AND id <> 10""")
    reader = owner.recipient("r", "tenant=a")
    with Session() as clickhouse:
        clickhouse.query("SET allow_experimental_database_iceberg = 1")
        clickhouse.query(f"CREATE DATABASE {owner.name} ENGINE = DataLakeCatalog('{store.endpoint}/_iceberg-sharing') SETTINGS "
                         f"catalog_type = 'rest', warehouse = '{owner.name}', auth_header = 'Authorization: Bearer {reader.token}'")
        for table in TABLES:
            found = clickhouse.query(f"SELECT * FROM {owner.name}.`s.{table}` WHERE id <> 4", "ArrowTable")
            assert rows_of(found) == [row for row in expected if row["id"] != 4], "it has no null structs"
    for table in TABLES:
        assert reader.rows(table) == reader.duckdb(table) == reader.polars(table) == expected
        assert rows_of(pa.table(by_datafusion(reader.iceberg(table)))) == expected
        assert reader.duckdb(table, "born = '1968-01-01' AND pay = 1.5") == expected[:1]
        assert reader.markers(table) == set()
        changes = delta_sharing.load_table_changes_as_pandas(reader.url(table), starting_version=2)
        assert set(changes["mail"]) == {expected[0]["mail"]} and 10 in set(changes["id"])
    assert reader.catalog().list_tables("s") == [("s", "d"), ("s", "i")]


def test_hints_see_only_masked_values(store):
    reader = Owner(store, ROWS, "tenant").share(*masks("tenant=constant:z", "note=redact")).recipient()
    for table in TABLES:
        hints = {"tenant = 'a'": 0, "tenant = 'z'": 3, "note = 'MKnote00001'": 0, "note = 'xxxxxxnnnnn'": 3, "id = 0": 1}
        for hint, n_files in hints.items():
            assert len(reader.lines(table, predicateHints=[hint])) == n_files, hint


def test_iceberg_clients_get_all_types_and_empty_tables(store):
    rows = pa.table({
        "id": pa.array([-1, 2], pa.int8()), "small": pa.array([-300, None], pa.int16()), "odd name": [1.5, None], "raw": [b"\xff", b""],
        "local": [dt.datetime(2026, 1, 2, 3), None], "wide": pa.array([Decimal("-1.5"), None], pa.decimal128(38, 9)), "yes": [True, None],
        "tags": pa.array([[("k", [1, None])], None], pa.map_(pa.string(), pa.list_(pa.int16()))),
    })
    owner = Owner(store, rows).share("--rewrite", "on")
    reader = owner.recipient()
    for table in TABLES:
        assert rows_of(reader.iceberg(table).scan().to_arrow()) == reader.duckdb(table) == rows_of(rows)
        assert [row | {"tags": None} for row in reader.polars(table)] == [row | {"tags": None} for row in rows_of(rows)]
    owner.update("--row-filter", "id > 5")
    assert reader.rows("d") == reader.duckdb("d") == reader.polars("d") == []


def test_hashes_join_within_a_share_and_outlast_the_cache_and_the_sealing_key(own_store):
    store, rows = own_store(n_drives=1), ROWS.append_column("n", ROWS["id"].cast("int32")).append_column("long", ROWS["id"])
    options = "--row-filter", BY_TENANT, *masks("note=hash", "n=hash", "long=hash")
    owner = Owner(store, rows).share(*options)
    reader, other = owner.recipient("r", "tenant=a"), Owner(store, rows).share(*options).recipient("r", "tenant=a")
    first = reader.rows("d")
    assert first == reader.rows("i") and all(row["n"] == row["long"] != row["id"] for row in first)
    assert len({row["note"] for row in first + other.rows("d")}) == 6 and reader.markers("d") == set()
    loaded = reader.iceberg("d")
    store.cli("share", "erase-copies", owner.path, "--table", "s/d")
    store.restart()
    assert rows_of(loaded.scan().to_arrow()) == first
    store.cli("admin", "cluster", "rotate-sealing-key", "it")
    assert reader.rows("d") == first


def test_invalid_rules_name_their_column_and_a_changed_column_closes_the_table(store):
    owner = Owner(store, PEOPLE).share_history("--mask", "home.zip=redact")
    for pair in ("nothing=null", "id=last:4", "card=month", "born=hash", "pay=constant:1.505", "id=constant:x", "card=last:-1", "card=md5",
                 "home=null", "HOME.zip=hash", "calls=constant:1", "card=", "born=constant:2026-02-30"):
        assert pair.split("=")[0].lower() in owner.refusal("--mask", pair), pair
    for options, words in ((["--columns", "home,home.zip"], "home.zip"), (["--columns", "home.none"], "home.none"),
                           (["--row-filter", "home = current_recipient('a')"], "'home'"), (["--row-filter", "id > current_date"], "'id'"),
                           (["--row-filter", "born > current_date - INTERVAL 1 MONTH"], "whole days"),
                           (["--table", "s/d", "--directory-access", "on"], "mask")):
        assert words in owner.refusal(*options)
    reader = owner.recipient()
    owner.iceberg().update_schema().rename_column("home.zip", "old").commit()
    owner.iceberg().update_schema().rename_column("home.city", "zip").commit()
    assert reader.ask("i").status_code == 400
    with pytest.raises(BadRequestError, match="closed"):
        reader.iceberg("i")
    assert "--mask" in owner.refusal("--table", "s/i", "--row-filter", "id > 0")
    assert "home.zip is no longer masked" in owner.update("--table", "s/i", *masks("home.zip=off", "home.old=redact"))
    assert reader.rows("i")[0]["home"]["old"] == "xxxxxnnnnn"


def test_a_commit_for_another_tenant_is_empty_in_a_stream(store):
    def with_rows(files):
        return [file for file in files if file.get("stats") != '{"numRecords":0}']

    owner = Owner(store, ROWS).share_history("--row-filter", BY_TENANT)
    owner.append(ROWS)
    owner.delete("id = 1")
    owner.delta().update({"note": "'new'"}, predicate="id = 4")
    a, b = owner.recipient("a", "tenant=a"), owner.recipient("b", "tenant=b")
    for table, start in ("d", 2), ("i", 3):
        for kind in "add", "remove":
            assert not with_rows(a.lines(table, kind, startingVersion=start) + a.lines(table, kind, startingVersion=start, maxFiles=1))
            assert with_rows(b.lines(table, kind, startingVersion=start))
        assert len(with_rows(a.lines(table, "add", startingVersion=0))) == 2
    assert delta_sharing.load_table_changes_as_pandas(a.url("i"), starting_version=3).empty
    owner.delta().update({"note": "'new'"}, predicate="id = 3")
    assert {file["version"] for file in a.lines("d", "remove", startingVersion=2)} == {4}


def test_preview_apply_and_the_audit_log(store, tmp_path):
    owner = Owner(store, ROWS).share_history("--row-filter", BY_TENANT, "--mask", "note=hash", "--publish", "manual")
    reader, name = owner.recipient("r", "tenant=b", "spare=MKspare"), f"{owner.name}-r"
    owner.append(ROWS)
    for table, shown in zip(TABLES, store.cli_json("share", "preview", owner.path, "--as", name), strict=True):
        assert shown["rows"] == [[str(value) for value in row.values()] for row in reader.rows(table)]
        assert (shown["columns"], shown["types"]) == (["id", "tenant", "note"], ["long", "string", "string"])
    assert "property 'tenant' is not set" in store.cli("share", "preview", owner.path, check=False).stderr

    file = tmp_path / "shares.yaml"
    file.write_text(store.cli("apply", "it", "--export").stdout)
    assert store.cli_json("apply", "it", "-f", file)[0]["changes"] == []
    text = f"""
shares:
  - name: {owner.name}
    schemas: [{{name: s, tables: [{{name: d, delta: "{owner.location}",
                                  options: {{masks: {{tenant: redact}}, rowFilter: "{BY_TENANT}"}}}}]}}]
recipients: [{{name: {name}, shares: [{owner.name}], properties: {{tenant: a}}}}]
"""
    for old, new in (("tenant: a", "tenant: 1.10"), ("tenant: a", "tenant: "), ("tenant: a", "tenant: a, tenant: b"), ("redact", ""),
                     ("{tenant: redact}", ""), ("    schemas", "    publish:\n    schemas")):
        file.write_text(text.replace(old, new))
        assert store.cli("apply", "it", "-f", file, check=False).returncode, new
    file.write_text(text)
    widens = " ".join(store.cli_json("apply", "it", "-f", file, "--yes")[0]["widens"])
    assert all(words in widens for words in ("note is no longer masked", "from manual to immediate", "property tenant"))
    assert reader.rows("d")[:2] == [{"id": 0, "tenant": "x", "note": "MKnote00000"}] * 2
    assert store.cli_json("recipient", "info", f"it/{name}")[0]["properties"] == {"tenant": ["a"]}

    def log():
        return json.dumps(store.cli_json("admin", "audit", "search", "it", "--event", "admin", "--limit", "0"))

    recorded = '"tenant": "redact"', '"spare": "sha256:', '"publishedVersion"', "preview=s.d"
    wait_for(lambda: all(words in log() for words in recorded), "records")
    assert "MKspare" not in log()


def test_token_lifetime_and_owners_without_access(own_store):
    store = own_store(n_drives=1)
    owner = Owner(store, ROWS).share()
    owner.recipient()
    store.cli("admin", "config", "set", "it", "delta_sharing.max_token_lifetime", "30d")
    assert "outlives" in store.cli_json("recipient", "info", f"{owner.path}-r")[0]["warnings"][0]
    for command in (["recipient", "token", "rotate", f"{owner.path}-r"], ["recipient", "token", "create", f"{owner.path}-r"],
                    ["share", "token", "create", owner.path]):
        assert "--expires 30d" in store.cli(*command, "--expires", "31d", check=False).stderr
        end = dt.datetime.fromisoformat(store.cli_json(*command)[0]["profile"]["expirationTime"])
        assert round((end - dt.datetime.now(dt.UTC)) / dt.timedelta(days=1)) == 30

    policy = store.home / "policy.json"

    def allow(verb, *actions):
        policy.write_text(json.dumps({"Version": "2012-10-17", "Statement": [
            {"Effect": "Allow", "Action": action, "Resource": "*"} for action in ("admin:DeltaSharing*", *actions)]}))
        store.cli("admin", "policy", verb, "it", "sharer", policy)

    allow("create", "s3:GetObject", "s3:ListBucket")
    add_user(store, "ada", "--policy", "sharer")
    store.cli("alias", "set", "ada", store.endpoint, "ada", "ada-secret")
    store.cli("share", "create", "ada/hers", "s", f"d:delta:{owner.name}:d")
    assert "s3:PutObject" in store.cli("share", "update", "ada/hers", "--publish", "manual", check=False).stderr
    assert store.cli("share", "list", "it").stderr == ""
    allow("update")
    assert "ada, may no longer read" in store.cli("share", "list", "it").stderr
    for command in ["share", "preview", "ada/hers"], ["recipient", "update", f"ada/{owner.name}-r", "--property", "tenant=b"]:
        assert "permission to read" in store.cli(*command, check=False).stderr
    store.cli("admin", "user", "remove", "it", "ada")
    assert "ada, was removed" in store.cli("share", "info", "it/hers").stderr
    store.cli("share", "update", "it/hers", "--adopt")
    assert store.cli("share", "list", "it").stderr == ""
