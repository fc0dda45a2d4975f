"""Errors, warnings and findings have stable codes and parameters, in every API and in the CLI's JSON."""

import json

import pyarrow as pa
import pytest
import requests
from deltalake import write_deltalake
from harness.browser import signed_in
from harness.rule_owner import Owner
from harness.store import wait_for

HEADER = "lakeport-diagnostics"
ROWS = pa.table({"id": [1], "tenant": ["a"]})
BY_TENANT = "--row-filter", "tenant = current_recipient('tenant')"


@pytest.fixture
def store(console_store):
    return console_store(n_drives=1)


def codes(holder):
    return {one["code"]: one.get("parameters", {}) for one in holder.get("diagnostics", [])}


def in_header(response):
    return codes({"diagnostics": json.loads(response.headers[HEADER])})


def refusal(store, *words):
    return store.cli_json(*words, check=False)[-1]["error"]


def finding(store, owner, table, *options):
    """The doctor's failed finding about a table."""
    lines = store.cli_json("share", "doctor", owner.path, "--table", f"s/{table}", *options, check=False)
    return next(line for line in lines if line.get("check") == "table" and line["result"] == "failed")


@pytest.mark.ci
def test_errors_of_the_admin_api_and_the_catalog(store):
    owner = Owner(store, ROWS).share("--history", "off")
    update, recipient = ("share", "update", owner.path), f"{owner.path}-r"
    store.cli("recipient", "create", recipient)
    store.cli("admin", "config", "set", "it", "delta_sharing.max_token_lifetime", "1d")
    for words, expected in [
        ((*update, "--add", f"s:x:delta:{owner.name}:absent"), {"TableNotFound": {}}),
        ((*update, "--table", "s/absent", "--history", "on"), {"TableNotInShare": {}}),
        ((*update, "--table", "s/i", "--maintenance", "6h"), {"MaintenanceOfDeltaOnly": {}}),
        (("recipient", "token", "create", recipient, "--expires", "2d"), {"LifetimeTooLong": {"max": "1d"}}),
        (("share", "preview", owner.path, "--table", "s/d", "--as", f"{owner.name}-r"),
         {"ShareNotGranted": {"recipient": f"{owner.name}-r", "share": owner.name}}),
        (("share", "info", "it/absent"), {}),
    ]:
        error = refusal(store, *words)
        assert codes(error) == expected, error

    store.cli("admin", "config", "set", "it", "iceberg.undrop_period", "1d")
    owner.catalog.create_table("n.twice", ROWS.schema)
    owner.catalog.drop_table("n.twice")
    owner.catalog.create_table("n.twice", ROWS.schema)
    error = refusal(store, "table", "undrop", f"{owner.path}/n/twice")
    assert codes(error) == {"UndropNameUnavailable": {}} and "--to-name" in error["remedy"]


def test_a_recipient_and_the_doctor_get_the_cause_and_nothing_of_the_table(store):
    owner = Owner(store, ROWS).share(*BY_TENANT)
    lacking, reader = owner.recipient(), owner.recipient("with", "tenant=a")
    shares = f"{store.endpoint}/_delta-sharing/v1/shares"
    assert in_header(requests.get(shares, timeout=60)) == {"MissingToken": {}}
    assert in_header(requests.get(shares, headers={"Authorization": "Bearer wrong"}, timeout=60)) == {}
    assert in_header(reader.ask("absent")) == {}

    assert codes(owner.info()) == {"MissingProperty": {"property": "tenant"}}
    assert owner.info()["diagnostics"][0]["advice"] in " ".join(owner.info()["warnings"])
    assert in_header(lacking.ask("d")) == {"RecipientAttributeNeeded": {}}
    found = finding(store, owner, "d", "--recipient", f"{owner.name}-r")
    assert codes(found) == {"RecipientAttributeNeeded": {}} and "--property" in found["remedy"]

    write_deltalake(owner.delta(), ROWS.rename_columns(["id", "other"]), mode="overwrite", schema_mode="overwrite")
    wait_for(lambda: reader.ask("d").status_code == 400, "the table is closed")
    closed = reader.ask("d")
    assert json.loads(closed.headers[HEADER]) == [{"code": "TableClosed"}] and set(closed.json()) == {"errorCode", "message"}
    assert "TableClosed" in codes(owner.info())
    found = finding(store, owner, "d", "--recipient", f"{owner.name}-with")
    assert codes(found) == {"TableClosed": {}} and "--row-filter" in found["remedy"]


def test_an_unpublished_table_and_the_doctor_of_the_server(store):
    owner = Owner(store, ROWS).share("--remove", "s/d", "--publish", "ref:absent")
    assert codes(finding(store, owner, "i")) == {"TableNotPublished": {}}
    findings = signed_in(store).post(f"{store.console}/api/admin/shares/{owner.name}/doctor", json={}).json()["findings"]
    assert {"EndpointNotPublic", "PlainHttp", "TableNotPublished"} <= {code for one in findings for code in codes(one)}


def test_the_console_gets_the_codes_of_s3_the_catalog_and_an_import(store):
    owner = Owner(store, ROWS).share("--table", "s/d", "--delete-protection", "on")
    root, api = signed_in(store), f"{store.console}/api"
    key = store.s3().list_objects_v2(Bucket=owner.name, Prefix="d/part-")["Contents"][0]["Key"]
    protected = root.delete(f"{api}/s3/{owner.name}/{key}")
    assert in_header(protected) == {"DeleteProtected": {"share": owner.name, "schema": "s", "table": "d"}}
    assert json.loads(protected.headers[HEADER])[0]["advice"] in protected.text

    store.cli("admin", "user", "create", "it", "ann")
    ann = signed_in(store, store.cli_json("admin", "key", "create", "it", "ann")[0])
    for denied in ann.head(f"{api}/s3/{owner.name}/{key}"), ann.get(f"{api}/catalog/{owner.name}/namespaces/n/tables/i"):
        assert (denied.status_code, in_header(denied)) == (403, {"DeniedByPolicy": {}})

    def imported(**options):
        return root.post(f"{api}/import", b"day\n01/02/2024\n", params={"format": "delta"} | options).json()

    def options_in(holder, texts):
        assert all(one.get("advice", "") in " ".join(texts) for one in holder["diagnostics"])
        return {(one["code"], one.get("parameters", {}).get("option")) for one in holder["diagnostics"]}

    error = imported(table=f"{owner.name}/days")["error"]
    assert ("ImportOptionSuggested", "date-format") in options_in(error, [error["message"], error["remedy"]])
    answered = {"table": f"{owner.name}/days", "date-format": "%d/%m/%Y"}
    assert "error" not in imported(**answered)
    error = imported(**answered)["error"]
    texts = [error["message"], error["remedy"], *error["earlierWarnings"]]
    assert {("ImportOptionSuggested", "append"), ("ImportOption", "overwrite")} <= options_in(error, texts)
