"""What the commands for shares and recipients tell a data owner."""

import shlex

import pytest
from deltalake import write_deltalake
from sharing_owner import named


@pytest.fixture
def store(own_store):
    store = own_store()
    store.s3().create_bucket(Bucket="data")
    write_deltalake("s3://data/orders", named("order"), storage_options=store.storage_options())
    store.cli("share", "create", "it/sales", "s", "orders:delta:data:orders")
    return store


@pytest.mark.ci
def test_an_invalid_filter_is_an_invalid_argument(store):
    for option, value in [("--row-filter", "name ="), ("--partition-filter", "name = 'a'"), ("--columns", "missing")]:
        done = store.cli("share", "update", "it/sales", option, value, check=False)
        assert done.returncode == 2 and "table 's.orders': invalid " in done.stderr, done.stderr


def test_names_and_descriptions_stay_text(store):
    created = store.cli("recipient", "create", "it/it's$(x)", "--description", "a\x1b[2Jb")
    assert "it/it's$(x)" in shlex.split(created.stderr.partition("lakeport ")[2])
    store.cli("share", "update", "it/sales", "--description", "a\x1b[2Jb")
    for command in ["recipient list it", "recipient info it/it's$(x)", "share list it", "share info it/sales"]:
        printed = store.cli(*command.split()).stdout
        assert "\x1b" not in printed and r"a\u{1b}[2Jb" in printed, printed


def test_the_audit_log_names_what_was_shared_and_with_whom(store):
    store.cli("share", "update", "it/sales", "--add", "s:docs:volume:data:docs")
    store.cli("share", "update", "it/sales", "--table", "s/orders", "--rewrite", "on", "--delete-protection", "on")
    store.cli("share", "update", "it/sales", "--add", "all:*:delta:data:events")
    store.cli("share", "update", "it/sales", "--remove", "s/docs,all/*")
    token = store.cli_json("share", "token", "create", "it/sales", "--description", "Acme")[0]["tokenId"]
    store.cli("share", "token", "remove", "it", token)
    records = store.cli_json("admin", "audit", "search", "it", "--event", "admin")
    details = [record.get("detail") for record in records]
    for detail in [
        "volumes=s.docs(s3://data/docs)",
        "altered=s.orders(history off, rewrite, delete protection)",
        "sources=all.*(s3://data/events, history off)",
        "removed=s.docs sources=all.*(removed)",
        f'token={token}; description="Acme"',
    ]:
        assert detail in details, details


@pytest.mark.ci
def test_no_report_passes_control_characters_to_the_terminal(own_store):
    store, text = own_store(), "a\x1b[2Jb"
    store.cli("admin", "user", "create", "it", "ann", "--description", text)
    store.cli("table", "warehouse", "create", "it/escapes")
    store.cli("table", "namespace", "create", "it/escapes/n", "--attr", f"note={text}")
    for report in "admin user get it ann", "table namespace info it/escapes/n":
        printed = store.cli(*report.split()).stdout
        assert "\x1b" not in printed and r"a\u{1b}[2Jb" in printed, printed
    assert store.cli_json("admin", "user", "get", "it", "ann")[0]["description"] == text
