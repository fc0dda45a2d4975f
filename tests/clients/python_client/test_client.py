"""The Python client manages shares, recipients and tokens, and a real recipient sees the effects."""

import csv
import io
import json
import logging
import pickle
import pydoc
import stat
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta

import boto3
import delta_sharing
import lakeport
import pytest
import requests
from conftest import ACCESS_KEY, ENDPOINT, SECRET_KEY
from lakeport import Client, models, save_profile
from pydantic import ValidationError
from pyiceberg.catalog import load_catalog

from python_client.owner import ROWS, customer_of, lake, product, share_of, unique  # noqa: F401

# ruff: noqa: F811


def rows(profile, share, column="id"):
    return sorted(delta_sharing.load_as_pandas(f"{profile}#{share.name}.s.t")[column])


def status(profile):
    content = json.loads(profile.read_text())
    return requests.get(f"{content['endpoint']}/shares", headers={"Authorization": f"Bearer {content['bearerToken']}"}).status_code


def onboard(lake, share, folder, tenant="a"):
    spec = customer_of(share, tenant)
    lake.recipients.put(spec)
    save_profile(lake.tokens.create(spec.name), folder / spec.name)
    return spec.name, folder / spec.name


@pytest.mark.ci
def test_the_life_of_a_customer(lake, product, tmp_path):
    plan = lake.shares.put.dry_run(product)
    assert ("create", "share", product.name) in [(one.action, one.object, one.name) for one in plan.differences]
    assert product.name not in [share.name for share in lake.shares.list()]
    assert lake.shares.put(product).changes == plan.differences
    assert lake.shares.put(product).changes == lake.shares.put(lake.shares.config(product.name)).changes == []

    name, profile = onboard(lake, product, tmp_path)
    assert stat.S_IMODE(profile.stat().st_mode) == 0o600
    assert rows(profile, product, "phone") == ["nnn-nn01", "nnn-nn03"]
    assert lake.recipients.put(lake.recipients.config(name)).changes == []

    assert lake.recipients.revoke.dry_run(name, product.name).narrows
    assert lake.recipients.get(name).shares == [product.name]
    assert lake.recipients.revoke(name, product.name).shares == []
    with pytest.raises(requests.HTTPError):
        rows(profile, product)
    assert lake.recipients.grant(name, product.name).widens
    assert rows(profile, product) == [1, 3]

    lake.recipients.remove(name)
    assert status(profile) == 401
    with pytest.raises(lakeport.NotFound) as refused:
        lake.recipients.remove(name)
    assert (refused.value.code, refused.value.status) == ("NoSuchRecipient", 404) and name in refused.value.message


def test_no_dry_run_changes_anything(lake, product, tmp_path):
    product.publish = "manual"
    lake.shares.put(product)
    name, _ = onboard(lake, product, tmp_path)
    (token,) = lake.tokens.list(name)
    arguments = {
        "shares": {
            "put": [product.model_copy(update={"description": "new"})],
            "update": [product.name, models.ShareChange(description="new")],
            "set_notice": [product.name, "new"],
            **dict.fromkeys(["publish", "sync", "remove"], [product.name]),
        },
        "recipients": {
            "put": [customer_of(product)],
            "update": [name, models.RecipientChange(suspended=True)],
            "remove": [name],
            **dict.fromkeys(["grant", "revoke"], [name, product.name]),
        },
        "tokens": {
            "create_for_share": [product.name],
            "update": [token.token_id, models.TokenChange(description="new")],
            "remove": [token.token_id],
            **dict.fromkeys(["create", "rotate"], [name]),
        },
    }

    def state():
        return lake.export(), lake.shares.get(product.name).revision, lake.recipients.get(name), lake.tokens.list_of_share(product.name)

    before = state()
    for noun, changes in arguments.items():
        resource = getattr(lake, noun)
        assert {verb for verb in dir(resource) if hasattr(getattr(resource, verb), "dry_run")} == changes.keys()
        for verb, values in changes.items():
            assert isinstance(getattr(resource, verb).dry_run(*values), models.Plan)
    assert lake.apply(models.SharingConfig(recipients=[]), prune=True, dry_run=True).changes
    assert state() == before


def test_apply_takes_what_export_returns(lake, product):
    customers = [customer_of(product, tenant) for tenant in "ab"]
    applied = lake.apply(models.SharingConfig(shares=[product], recipients=customers))
    assert {one.name for one in applied.changes} >= {product.name, *(spec.name for spec in customers)}
    exported = lake.export()
    (share,) = (share for share in exported.shares if share.name == product.name)
    assert lake.apply(models.SharingConfig(shares=[share], recipients=customers)).changes == []


def test_a_stale_revision_is_a_conflict_that_says_what_changed(lake, product):
    revision = lake.shares.put(product, if_revision=0).share.revision
    with pytest.raises(lakeport.Conflict, match="AlreadyExists"):
        lake.shares.put(product, if_revision=0)
    lake.shares.update(product.name, models.ShareChange(description="theirs"), if_revision=revision)
    with pytest.raises(lakeport.Conflict) as refused:
        lake.shares.put(product, if_revision=revision)
    error = pickle.loads(pickle.dumps(refused.value))
    assert (error.code, error.status) == ("Changed", 412) and "description" in error.changes[0]
    assert "read it again" in error.remedy and error.remedy in str(error)
    assert lake.shares.get(product.name).description == "theirs"


def test_undoing_a_restriction_needs_a_confirmation(lake, product, tmp_path):
    lake.shares.put(product)
    _, profile = onboard(lake, product, tmp_path)
    narrower = models.Alteration(schema_="s", name="t", options=models.TableOptions(masks={"phone": "redact"}))
    lake.shares.update(product.name, models.ShareChange(alter=[narrower]))
    with pytest.raises(lakeport.ConfirmationRequired, match="confirm=True") as refused:
        lake.shares.put(product)
    assert lake.shares.put.dry_run(product).consequences == [refused.value.message]
    assert rows(profile, product, "phone") == ["nnn-nnnn"] * 2
    lake.shares.put(product, confirm=True)
    assert rows(profile, product, "phone") == ["nnn-nn01", "nnn-nn03"]


@pytest.mark.ci
def test_a_mistake_in_a_restriction_is_refused_and_not_ignored(lake):
    for mistake in {"row_fliter": "id = 1"}, {"row_filter": None}:
        with pytest.raises(ValidationError):
            models.TableOptions(**mistake)
    with pytest.raises(ValueError, match="row_fliter"):
        models.TableOptions().row_fliter = "id = 1"
    for name in "", "..", "acme/tokens", "acme\n":
        with pytest.raises(ValueError, match="not a valid name"):
            lake.recipients.remove(name)


def test_a_list_that_is_filled_later_is_sent(lake):
    spec = models.RecipientSpec(name=unique("customer"))
    spec.allowed_addresses.append("203.0.113.0/24")
    assert lake.recipients.put(spec).recipient.allowed_addresses == ["203.0.113.0/24"]
    assert models.RecipientSpec(name="other").allowed_addresses == []
    assert lake.recipients.update(spec.name, models.RecipientChange(suspended=True)).allowed_addresses == ["203.0.113.0/24"]
    assert lake.recipients.update(spec.name, models.RecipientChange(allowed_addresses=[])).allowed_addresses == []


@pytest.mark.parametrize("name", ["a b", "a%2Fb", "a?b#c", "ü+&=*~"])
def test_any_name_is_signed_and_reaches_the_server_as_it_is(lake, name):
    with pytest.raises(lakeport.NotFound) as refused:
        lake.recipients.get(name)
    assert f"'{name}'" in refused.value.message


def test_tokens_links_and_rotations(lake, product, tmp_path):
    lake.shares.put(product)
    name, old = onboard(lake, product, tmp_path)
    rotated = lake.tokens.rotate(name, overlap="1h", activation_link=True)
    with pytest.raises(ValueError, match="activation link"):
        save_profile(rotated, tmp_path / "new")
    assert lake.tokens.get(rotated.replaced.token_id).expires_at is None
    (tmp_path / "new").write_text(requests.post(rotated.activation_url.get_secret_value()).text)
    assert lake.tokens.get(rotated.replaced.token_id).expires_at is not None
    assert rows(old, product) == rows(tmp_path / "new", product) == [1, 3]
    lake.tokens.remove(rotated.replaced.token_id)
    assert (status(old), status(tmp_path / "new")) == (401, 200)

    oauth = lake.tokens.create(name, type="oauth", description="job", expires="90d", limits=models.Limits(concurrency=8))
    save_profile(oauth, old)
    assert rows(old, product) == [1, 3]
    changed = lake.tokens.update(oauth.token_id, models.TokenChange(description="etl"))
    assert (changed.type, changed.description, changed.limits.concurrency) == ("oauth", "etl", 8)

    single = lake.tokens.create_for_share(product.name, description="partner")
    save_profile(single, old)
    assert status(old) == 200 and single.token_id in [token.token_id for token in lake.tokens.list_of_share(product.name)]
    assert {path.name for path in tmp_path.iterdir()} == {name, "new"}


def test_a_warning_has_its_code_and_names_the_callers_line(lake, product):
    lake.shares.put(product)
    spec = customer_of(product)
    lake.recipients.put(spec)
    lake.tokens.create(spec.name, expires="1h")
    with pytest.warns(lakeport.LakeportWarning) as caught:
        recipient = lake.recipients.get(spec.name)
    assert [(str(one.message), one.message.code, one.filename) for one in caught] == [(*recipient.warnings, "CredentialExpires", __file__)]


@pytest.mark.filterwarnings("ignore::lakeport.LakeportWarning")
def test_a_closed_table_is_reopened_by_its_remedy(lake, cli, warehouse, tmp_path):
    catalog = load_catalog("lake", uri=f"{ENDPOINT}/_iceberg", warehouse=warehouse, credential=f"{ACCESS_KEY}:{SECRET_KEY}")
    catalog.create_namespace("n")
    table = catalog.create_table("n.t", ROWS.schema)
    table.append(ROWS)
    source = models.IcebergTableRef(warehouse=warehouse, namespace="n", table="t")
    share = share_of(models.TableConfig(name="t", iceberg=source, options=models.TableOptions(masks={"phone": "redact"})))
    lake.shares.put(share)
    _, profile = onboard(lake, share, tmp_path)
    assert lake.shares.table_states(share.name) == []
    table.update_schema().rename_column("phone", "mobile").commit()
    (closed,) = lake.shares.table_states(share.name)
    assert (closed.schema_, closed.table, closed.state, closed.conditions[0].cause) == ("s", "t", "closed", "SchemaChanged")
    lake.shares.update(share.name, closed.conditions[0].remedies[0].change)
    assert rows(profile, share, "mobile") == ["nnn-nnnn"] * 3
    assert lake.shares.set_notice(share.name, "phone is now mobile").notice == "phone is now mobile"
    assert not lake.shares.set_notice(share.name, "").notice


def test_usage_as_a_report_as_csv_and_as_pages_of_requests(lake, product, tmp_path):
    since = datetime.now(UTC).date()
    lake.shares.put(product)
    queries = {}
    for tenant, n_queries in ("a", 3), ("b", 1):
        name, profile = onboard(lake, product, tmp_path, tenant)
        queries[name] = len([rows(profile, product) for _ in range(n_queries)])
    assert len(lake.shares.preview(product.name, "s", "t", recipient=name).rows) == 1
    period = {"since": since, "until": since + timedelta(days=2), "share": product.name}

    report = lake.usage.report(**period, interval="day", by_table=True)
    assert {row.recipient: row.counts.queries for row in report.recipients} == queries
    assert report.complete and report.total.rows_listed == 3 * 2 + 1 and {row.table for row in report.rows} == {"t"}
    lines = [line for line in csv.DictReader(io.StringIO(lake.usage.export(**period, recipient=name).csv)) if line["line"] == "usage"]
    assert {line["recipient"] for line in lines} == {name} and sum(int(line["queries"]) for line in lines) == 1

    at_once = list(lake.usage.requests(**period))
    assert len(at_once) > 4 and list(lake.usage.requests(**period, page_size=3)) == at_once


def test_a_denial_and_a_wrong_secret_name_their_cause(cli):
    user = unique("user")
    cli("admin", "user", "create", f"it/{user}", "--policy", "readonly")
    (key,) = cli.json("admin", "key", "create", f"it/{user}")
    with pytest.raises(lakeport.AccessDenied) as denied:
        Client(ENDPOINT, key["accessKey"], key["secretKey"]).recipients.remove("acme")
    assert [one.code for one in denied.value.diagnostics] == ["DeniedByPolicy"]
    with pytest.raises(lakeport.AccessDenied, match="SignatureDoesNotMatch"):
        Client(ENDPOINT, key["accessKey"], "wrong").shares.list()
    cli("admin", "user", "remove", f"it/{user}", "--yes")


@pytest.mark.ci
def test_no_secret_is_printed_or_logged(lake, product, cli, caplog):
    user = unique("user")
    cli("admin", "user", "create", f"it/{user}", "--policy", "consoleAdmin")
    (key,) = cli.json("admin", "key", "create", f"it/{user}")
    keys = {"aws_access_key_id": key["accessKey"], "aws_secret_access_key": key["secretKey"]}
    sts = boto3.client("sts", endpoint_url=ENDPOINT, region_name="us-east-1", **keys)
    session = sts.assume_role(RoleArn="arn:aws:iam:::role/unused", RoleSessionName="test")["Credentials"]
    spec = customer_of(product)
    with caplog.at_level(logging.DEBUG):
        client = Client(ENDPOINT, session["AccessKeyId"], session["SecretAccessKey"], session_token=session["SessionToken"])
        client.shares.put(product)
        client.recipients.put(spec)
        bearer, oauth, link = (client.tokens.create(spec.name, **how) for how in ({}, {"type": "oauth"}, {"activation_link": True}))
        single = client.tokens.create_for_share(product.name)
    secrets = [one.get_secret_value() for one in (bearer.token, oauth.profile.client_secret, link.activation_url, single.token)]
    shown = [caplog.text, repr(client), *(show(token) for token in (bearer, oauth, link, single) for show in (repr, str))]
    assert "/tokens: 20" in caplog.text and bearer.token_id in repr(bearer) and "ignature" not in caplog.text
    assert not [secret for secret in (*secrets, session["SecretAccessKey"], session["SessionToken"]) if secret in "".join(shown)]
    cli("admin", "user", "remove", f"it/{user}", "--yes")


def test_threads_share_a_client(lake):
    specs = [models.RecipientSpec(name=unique("customer")) for _ in range(16)]
    with ThreadPoolExecutor(8) as pool:
        assert [applied.recipient.name for applied in pool.map(lake.recipients.put, specs)] == [spec.name for spec in specs]


def test_help_describes_a_change(lake):
    assert "if_revision" in pydoc.render_doc(type(lake.shares)) and "Creates a share" in pydoc.render_doc(lake.shares.put)
