"""A shared Iceberg view follows its definition, as far as that gives recipients nothing new."""

import json

import pytest
import requests
from harness.browser import expect
from harness.rule_readers import data_files, status_of, vended
from harness.sites import add_user
from harness.store import Store, wait_for
from harness.view_owner import ViewOwner, is_closed, staff, view_requests

from sharing.streams.test_iceberg_streams import expire

QUERY = "SELECT mail AS contact, id, region FROM i WHERE id > 1"
NARROWER = "SELECT id, mail AS address FROM i WHERE id > 3 AND region <> 'apac'"
WIDER = "SELECT mail AS contact, id, region, salary FROM i"


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    started = Store(tmp_path_factory.mktemp("views"), n_drives=1).start()
    yield started
    started.close()


@pytest.fixture
def owner(store):
    return ViewOwner(store, QUERY)


def earlier_access(reader):
    """A function that tells whether a URL and credentials that are issued now still work."""
    url, table = reader.lines("v")[0]["url"], reader.iceberg("v")
    s3, file = vended(table), data_files(table)[0]
    return lambda: {requests.get(url, timeout=60).ok, status_of(s3, file) == 200}


def tables(owner):
    return {table["name"]: table for table in owner.info()["schemas"][0]["tables"]}


@pytest.mark.ci
def test_narrowing_applies_at_once_and_widening_waits(owner):
    reader = owner.share_view()
    assert reader.rows("v") == owner.result(QUERY)
    works, table_id = earlier_access(reader), tables(owner)["v"]["id"]
    owner.define(WIDER)
    assert reader.rows("v") == owner.result(QUERY) and works() == {True}
    assert "it also selects salary, and it no longer filters rows" in owner.printed()
    owner.define(NARROWER)
    assert reader.rows("v") == owner.result(NARROWER) and works() == {False}
    assert reader.markers("v") == {row["address"] for row in owner.result(NARROWER)}
    assert "approv" not in owner.printed()
    owner.define(WIDER)
    owner.follow_remedy("--dry-run")
    assert reader.ids("v") == [5, 6, 8]
    assert "salary" in owner.follow_remedy()
    owner.append(staff(10))
    assert reader.rows("v") == owner.result(WIDER) and tables(owner)["v"]["id"] == table_id


@pytest.mark.parametrize(("query", "reason", "table"), [
    ("SELECT id FROM i WHERE id < 5", "its filter is now", "i"),
    ("SELECT id FROM other WHERE id > 1", "another table, n.other", "other"),
    ("SELECT id FROM i WHERE id > 1 AND salary > 'MKsalary00005'", "withheld values of salary", "i"),
    ("SELECT DISTINCT id FROM i", "DISTINCT", None),
])
def test_another_result_closes_the_view(owner, query, reason, table):
    owner.catalog.create_table("n.other", staff().schema).append(staff(20))
    reader = owner.share_view()
    works = earlier_access(reader)
    owner.define(query)
    assert is_closed(reader) and works() == {False} and reason in tables(owner)["v"]["closed"]
    assert "--approve-view s/v" in owner.store.cli("share", "doctor", owner.path, check=False).stdout
    assert reason in owner.store.cli("share", "preview", owner.path, check=False).stderr
    owner.define(QUERY)
    assert reader.rows("v") == owner.result(QUERY)
    owner.define(query)
    if table:
        owner.follow_remedy()
        assert reader.rows("v") == owner.result(query, table)
    else:
        assert is_closed(reader) and reason in owner.refusal("--approve-view", "s/v")


@pytest.mark.parametrize("publish", ["immediate", "manual"])
@pytest.mark.parametrize("how", ["drop", "rename"])
@pytest.mark.parametrize(("kind", "name"), [("views", "v"), ("tables", "i")])
def test_what_takes_a_name_is_not_shared_unasked(owner, kind, name, how, publish):
    reader = owner.share_view("--publish", publish, "--exclude-columns", "mail")
    works = earlier_access(reader)
    if how == "drop":
        owner.rest("DELETE", f"namespaces/n/{kind}/{name}")
    else:
        names = {"source": name, "destination": "former"}
        owner.rest("POST", f"{kind}/rename", {side: {"namespace": ["n"], "name": one} for side, one in names.items()})
    assert not reader.ask("v").ok and works() == {False}
    assert "view" in owner.refusal("--approve-view", "s/v")
    if kind == "views":
        owner.define(QUERY)
    else:
        owner.catalog.create_table("n.i", staff().schema).append(staff(20))
    assert not reader.ask("v").ok
    owner.follow_remedy()
    if (kind, publish) == ("tables", "manual"):
        owner.store.cli("share", "publish", owner.path)
    assert reader.rows("v") == owner.result("SELECT id, region FROM i WHERE id > 1") and works() == {False}


def test_columns_that_swap_names_close_the_view(owner):
    reader = owner.share_view("--exclude-columns", "salary")
    for old, new in ("mail", "x"), ("salary", "mail"), ("x", "salary"):
        owner.iceberg().update_schema().rename_column(old, new).commit()
    assert not reader.ask("v").ok and "--approve-view" in tables(owner)["v"]["closed"]
    assert "--approve-view" in owner.refusal("--table", "s/v", "--row-filter", "id > 2")
    owner.define(NARROWER)
    assert is_closed(reader)
    assert "--exclude-columns" in owner.refusal("--approve-view", "s/v")
    owner.follow_remedy("--exclude-columns", "mail")
    assert reader.rows("v") == [{"id": n} for n in (5, 6, 8)]


def test_options_and_the_rule_apply_besides_the_view(owner):
    reader = owner.share_view("--row-filter", "id < 8")
    owner.update("--rule", "--mask", "mail=redact", "--row-filter", "id <> 5")
    owner.define(NARROWER)
    assert reader.rows("v") == [{"id": 6, "address": "xxxxxxnnnnn"}]
    for options, words in [(("--mask", "address=null", "--exempt", "on"), "'mail'"), (("--columns", "id"), "--exclude-columns"),
                           (("--by-name", "on"), "by name"), (("--row-filter", "true) OR (true"), "filter")]:
        assert words in owner.refusal("--table", "s/v", *options)
    owner.update("--reattach", "s/v")
    assert reader.ids("v") == [6]
    owner.update("--table", "s/v", "--exempt", "on", "--all-columns", "--row-filter", "", "--rewrite", "off")
    assert reader.rows("v") == owner.result(NARROWER)


def test_apply_creates_a_view_and_approves_nothing(owner, tmp_path):
    reader, file = owner.share_view("--row-filter", "id < 4"), tmp_path / "shares.yaml"
    file.write_text(owner.store.cli("apply", "it", "--export").stdout)
    owner.define(WIDER)
    owner.store.cli("apply", "it", "-f", str(file))
    assert reader.rows("v") == owner.result(f"{QUERY} AND id < 4")
    owner.update("--remove", "s/v")
    owner.store.cli("apply", "it", "-f", str(file), "--yes")
    assert reader.rows("v") == owner.result(f"{WIDER} WHERE id < 4")


def test_a_pinned_view_keeps_its_version_through_snapshot_expiry(owner):
    reader = owner.share_view("--publish", "manual")
    expected = owner.result(NARROWER)
    owner.iceberg().overwrite(staff(20))
    expire(owner)
    owner.define(NARROWER)
    assert reader.rows("v") == expected
    owner.store.cli("share", "publish", owner.path)
    assert reader.rows("v") == owner.result(NARROWER)


def test_a_delay_holds_back_no_restriction_and_a_restart_approves_nothing(owner):
    reader = owner.share_view("--publish", "delay:1s", "--history", "on")
    wait_for(lambda: reader.ask("v", version=1).ok, "the rows are published")
    owner.update("--publish", "delay:1h")
    expected = owner.result(NARROWER)
    owner.append(staff(20))
    owner.define(NARROWER)
    assert reader.rows("v") == reader.pandas("v", version=1) == expected
    owner.define("SELECT id, mail AS address, salary FROM i")
    owner.store.restart()
    assert reader.rows("v") == expected


def test_a_namespace_lists_the_views_that_it_omits(owner):
    owner.define(QUERY, "tmp_v")
    owner.store.cli("share", "create", owner.path, "s", f"*:iceberg:{owner.name}:n", "--exclude", "tmp_*")
    assert list(tables(owner)) == ["i"] and [one["name"] for one in owner.info()["schemas"][0]["skipped"]] == ["v"]
    owner.follow_remedy("--yes")
    owner.store.cli("share", "sync", owner.path)
    assert list(tables(owner)) == ["i", "v"] and "skipped" not in owner.info()["schemas"][0]
    owner.update("--remove", "s/v")
    assert list(tables(owner)) == ["i"]


def test_other_views_are_refused_with_the_construct_and_a_remedy(owner):
    owner.share_view()
    for query, construct in ("SELECT id FROM i JOIN other USING (id)", "JOIN"), ("SELECT id FROM v", "another view"):
        owner.define(query, "w")
        error = owner.refusal("--add", f"s:{owner.path}/n/w")
        assert construct in error and "CREATE TABLE" in error


@pytest.mark.parametrize("denied", ["s3tables:GetView", "s3tables:GetTableData", "s3:GetObject", "s3:PutObject"])
def test_sharing_and_approving_need_the_view_and_its_table(owner, store, tmp_path, denied):
    owner.share_view()
    user, policy = f"u{owner.name}", tmp_path / "policy.json"
    actions = {"Allow": ["admin:DeltaSharing*", "s3:*", "s3tables:*"], "Deny": [denied]}
    policy.write_text(json.dumps({"Statement": [{"Effect": effect, "Action": some, "Resource": "*"} for effect, some in actions.items()]}))
    store.cli("admin", "policy", "create", "it", user, str(policy))
    add_user(store, user, "--policy", user)
    store.cli("alias", "set", user, store.endpoint, user, f"{user}-secret")
    for words in ("--add", f"s:w:iceberg:{owner.name}:n:v"), ("--approve-view", "s/v"):
        done = store.cli("share", "update", f"{user}/{owner.name}", *words, check=False)
        assert done.returncode == (0 if denied == "s3:PutObject" else 4), done.stderr


def test_the_console_shares_and_approves_a_view(console_store, tab):
    site = console_store(n_drives=1)
    owner = ViewOwner(site, QUERY)
    ui = tab(f"{site.console}/#/tables/view/{owner.name}/n/v")
    ui.sign_in(site.user, site.password)
    ui.click("Share")
    ui.fill(**{"Name of the new share": owner.name, "Schema": "s"})
    ui.click("Share")
    ui.see("mail AS contact")
    reader = owner.recipient()
    owner.define(WIDER)
    ui.page.reload()
    ui.click("Approve s.v")
    ui.click("Approve")
    ui.give_access()
    expect(ui.page.locator("dialog, [aria-busy]")).to_have_count(0)
    assert reader.rows("v") == owner.result(WIDER)


def test_a_view_of_encrypted_files(owner):
    owner.store.cli("admin", "kms", "create", owner.path)
    owner.store.cli("table", "encrypt", "set", "SSE-KMS", "--sse-kms-key-id", owner.name, f"{owner.path}/n/i")
    owner.iceberg().overwrite(staff(70))
    (task,) = owner.iceberg().scan().plan_files()
    assert owner.store.s3().head_object(Bucket=owner.name, Key=task.file.file_path.split("/", 3)[3])["SSEKMSKeyId"] == owner.name
    reader = owner.share_view()
    for query in QUERY, NARROWER:
        owner.define(query)
        assert reader.pandas("v") == reader.rows("v") == owner.result(query) != []


def test_a_trino_catalog_of_another_name_needs_a_confirmation(owner):
    def share(name, catalog, query, *more):
        create, _ = view_requests(name, query)
        create["view-version"] |= {"default-catalog": catalog, "representations": [{"type": "sql", "sql": query, "dialect": "trino"}]}
        if not owner.catalog.view_exists(f"n.{name}"):
            owner.rest("POST", "namespaces/n/views", create)
        return owner.store.cli("share", "create", f"{owner.path}-{name}", "s", f"{owner.path}/n/{name}", *more, check=False)

    asked = share("a", "hive", "SELECT id FROM i")
    assert asked.returncode == 2 and "Trino's catalog 'hive'" in asked.stderr
    assert share("a", "hive", "SELECT id FROM i", "--yes").returncode == 0
    assert share("b", owner.name, "SELECT id FROM i").returncode == 0
    assert share("c", "hive", f'SELECT id FROM "{owner.name}".n.i').returncode == 0
