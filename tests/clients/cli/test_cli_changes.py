"""Dry runs, revisions, dates and the commands that messages print."""

import re
import shlex
import subprocess

import pyarrow as pa
import pytest
from harness.rule_owner import Owner
from harness.store import BINARY
from identity.test_web_identity import Provider

ROWS = pa.table({"id": [1, 2], "tenant": ["acme", "o'neil"], "card": ["1234", "5678"], "salary": [95, 96]})
LISTS = "share", "recipient", "admin user", "admin group", "admin key", "admin policy", "admin config", "admin idp openid"


def run(store, line, check=True):
    return store.cli(*shlex.split(line), check=check)


def one(store, line):
    return store.cli_json(*shlex.split(line))[0]


def paste(store, command):
    script = f'lakeport() {{ {shlex.quote(str(BINARY))} "$@"; }}; {command.replace("ALIAS", "it")}'
    done = subprocess.run(["bash", "-uc", script], env=store.env, cwd=store.home, capture_output=True, text=True, check=False)
    assert (done.returncode, "bash:" in done.stderr) == (0, False), (command, done.stderr)


def commands_with(store, help_text, *words):
    text = store.cli(*words, "-h").stdout
    if help_text in " ".join(text.split()):
        yield " ".join(words)
    for name in re.findall(r"^  ([a-z][\w-]*)", text.partition("\nCommands:\n")[2].partition("\n\n")[0], re.MULTILINE):
        if name != "help" and (*words, name) != ("table", "share"):
            yield from commands_with(store, help_text, *words, name)


@pytest.mark.ci
def test_a_dry_run_names_what_would_be_exposed_and_a_stale_revision_is_refused(own_store):
    store = own_store(n_drives=1)
    owner = Owner(store, ROWS).share("--columns", "id,tenant")
    reader, before = owner.recipient(), owner.info()
    widen = f"share update {owner.path} --table s.d --columns id,salary"
    text, plan = run(store, f"{widen} --dry-run --quiet").stdout, one(store, f"{widen} --dry-run")
    assert "salary" in str(plan["widens"]) and plan["affected"] == [f"recipient {owner.name}-r"]
    assert all(line in text for line in plan["widens"] + plan["narrows"]) and owner.info() == before
    assert run(store, f"{widen},missing --dry-run", check=False).returncode == 2

    owner.update("--table", f"{owner.name}.s.d", "--columns", "id", "--if-revision", str(before["revision"]))
    assert run(store, f"{widen} --if-revision {before['revision']}", check=False).returncode == 6
    assert reader.pandas("d") == [{"id": 1}, {"id": 2}]


def test_every_dry_run_changes_nothing_and_every_precondition_holds(own_store, tmp_path, request):
    store, provider = own_store(n_drives=1), Provider()
    request.addfinalizer(provider.server.shutdown)
    owner = Owner(store, ROWS).share("--publish", "manual")
    owner.append(ROWS)
    (policy := tmp_path / "policy.json").write_text(run(store, "admin policy get it/readonly").stdout)
    (profiles := tmp_path / "profiles").mkdir()
    for line in "recipient create it r", "admin user create it u", "admin key create it/u --access-key first":
        run(store, line)
    share = owner.path
    of_share, of_recipient = (one(store, line)["tokenId"] for line in (f"share token create {share}", "recipient token create it r"))
    # The command that shows the revision, and the changes in an order in which they can be made.
    steps = {
        "": [f"share create it/new s {owner.location}", f"recipient create it/new --share {owner.name}", "admin user create it/new",
             "admin group create it/g", f"admin policy create it/p {policy}", "admin prometheus generate it",
             *(f"table location {verb} {share}/n/i s3://{owner.name}/landing" for verb in ("add", "remove")),
             f"table grant {share}/n/i u read", f"table revoke {share}/n/i u",
             f"table rename {share}/n/i renamed", f"table rename {share}/n/renamed i",
             f"admin idp openid add it/sso config_url={provider.issuer} client_id=c allowed_policies=readonly"],
        f"share info {share}": [f"share update {share} --history off", f"share sync {share}", f"share publish {share}",
                                f"share token create {share} --output {profiles}/a"],
        "share info it/new": ["share remove it/new"],
        f"share token info it/{of_share}": [f"share token update it/{of_share} --max-concurrency 8", f"share token remove it/{of_share}"],
        "recipient info it/r": ["recipient update it/r --max-concurrency 8", f"recipient grant it/r {owner.name}", "recipient suspend it/r",
                                "recipient resume it/r", f"recipient token rotate it/r -o {profiles}/b",
                                "recipient token create it/r --activation-link", f"recipient revoke it/r {owner.name}"],
        f"recipient token info it r {of_recipient}": [f"recipient token update it/r {of_recipient} --description d",
                                                      f"recipient token remove it/r {of_recipient}"],
        "recipient info it/new": ["recipient remove it/new"],
        "admin key info it/first": [f"admin key update it/first --policy-file {policy}", "admin key update it/first --clear-policy",
                                    "admin key update it/first --disable", "admin key delete it/first"],
        "admin user info it/u": ["admin user update it/u --policy readwrite", "admin key create it/u", "admin user delete it/u"],
        "admin group info it/g": ["admin group update it/g --policy p", "admin group delete it/g"],
        "admin policy info it/p": [f"admin policy update it/p {policy}", "admin policy delete it/p"],
        "admin idp openid info it/sso": [f"admin idp openid {rest}" for rest in
                                         ("update it/sso client_id=d", "disable it/sso", "enable it/sso", "delete it/sso")],
        "admin config info it/s3.block_public_access": ["admin config update it/s3.block_public_access on",
                                                        "admin config delete it/s3.block_public_access"],
    }  # fmt: skip
    tried = {re.split(r" it\b", line)[0] for lines in steps.values() for line in lines}
    # test_ldap_admin.py tries those that need a directory.
    assert tried == {command for command in commands_with(store, "Print how this would change access") if " ldap " not in command}

    def state(info):
        reports = [f"{noun} list it" for noun in LISTS] + [f"share token list {share}", f"table list {share}", f"table access {share}/n"]
        has_table = f"{share}/n/i" in run(store, f"table list {share}").stdout
        reports += [info] if info else [f"table location list {share}/n/i"] * has_table
        return [run(store, f"{report} --json").stdout for report in reports], sorted(profiles.iterdir())

    for info, lines in steps.items():
        for line in lines:
            before, touched = state(info), profiles.stat().st_mtime_ns
            (plan,) = store.cli_json(*shlex.split(line), "--dry-run")
            assert (plan["kind"], plan["dryRun"]) == ("Plan", True) and not re.search("dapi|secretKey|activationUrl", str(plan)), line
            assert profiles.stat().st_mtime_ns == touched
            if info:
                stale = run(store, f"{line} --if-revision 1", check=False)
                assert stale.returncode == 6, stale
            assert state(info) == before, line
            run(store, f"{line} --if-revision {one(store, info)['revision']}" if info else line)


def test_every_expiry_takes_a_date(own_store):
    store = own_store(n_drives=1)
    owner = Owner(store, ROWS).share()
    run(store, "recipient create it/r")
    for new in f"share token create {owner.path}", "recipient token create it/r", "recipient token rotate it/r", "admin key create it/root":
        assert one(store, f"{new} --expires 2099-06-30")["expiresAt"] == "2099-06-30T23:59:59Z"
        for wrong in "2020-06-30", "2099-02-30", "06/30/2099":
            done = run(store, f"{new} --expires {wrong}", check=False)
            assert done.returncode == 2 and "never" not in done.stderr, done
    key = one(store, "admin prometheus generate it --expires 2099-06-30T17:00:00+02:00")["accessKey"]
    assert one(store, f"admin key info it/{key}")["expiresAt"] == "2099-06-30T15:00:00Z"
    assert "at most 30d" in run(store, "recipient token create it/r --activation-link --link-expires 2099-06-30", check=False).stderr
    run(store, "admin config set it delta_sharing.max_token_lifetime 30d")
    assert "at most 30d" in run(store, "recipient token create it/r --expires 2099-06-30", check=False).stderr


@pytest.mark.parametrize("name", ["plain", "R&D's,$x(\"q\")"])
def test_printed_commands_can_be_pasted_and_keep_every_restriction(own_store, name):
    store = own_store(n_drives=1)
    owner, share = Owner(store, ROWS), f"it/{name}"
    store.cli("share", "create", share, name, f"{name}:iceberg:{owner.name}:n:i", "--columns", "id,card", "--mask", "card=last:2",
              "--row-filter", "tenant = 'o''neil'", "--history", "off")  # fmt: skip
    (table,) = store.cli_json("share", "info", share)[0]["schemas"][0]["tables"]
    rows = store.cli_json("share", "preview", share, "--table", f"{name}.{name}")[0]["rows"]
    owner.catalog.drop_table("n.i")
    owner.catalog.create_table("n.i", ROWS.schema).append(ROWS)
    (repair,) = re.findall(r"^ +(lakeport .*)", store.cli("share", "info", share).stderr, re.MULTILINE)

    def paste_remedy(*words):
        paste(store, re.search(r"`(lakeport [^`]*)`", store.cli(*words, check=False).stderr)[1])

    paste_remedy("share", "list", "it")
    paste(store, repair)
    assert store.cli_json("share", "info", share)[0]["schemas"][0]["tables"][0]["options"] == table["options"]
    paste(store, store.cli("recipient", "create", share).stderr.partition("no token yet: ")[2])
    paste_remedy("share", "preview", share, "--as", name)
    assert store.cli_json("share", "preview", share, "--as", name)[0]["rows"] == rows and len(rows) == 1
    paste_remedy("share", "publish", share)
    paste(store, repair.replace("--reattach", "--remove"))


def test_what_was_in_a_deleted_bucket_is_reattached(own_store, tmp_path):
    store = own_store(n_drives=1)
    (file := tmp_path / "t.csv").write_text("id,salary\n1,95\n")
    fill = ["mb it/data", f"table import {file} s3://data/t", f"table import {file} s3://data/all/u"]
    for line in (*fill, "share create it/x s s3://data/t --columns id", "share update it/x --add s:v:volume:data:docs",
                 "share update it/x --add all:*:delta:data:all --exclude-columns salary --exclude tmp", "rm -r --force it/data",
                 "rb it/data", *fill):  # fmt: skip
        run(store, line)
    assert "lakeport share update it/x --reattach s/t" in run(store, "share info it/x").stderr
    before = run(store, "apply it --export").stdout
    run(store, "share update it/x --reattach s.t,s.v,all.*")
    assert [table["columns"] for table in store.cli_json("share", "preview", "it/x")] == [["id"], ["id"]]
    assert run(store, "apply it --export").stdout == before


def test_the_rule_of_a_share(own_store):
    store = own_store(n_drives=1)
    owner = Owner(store, ROWS)
    store.cli("share", "create", owner.path, "s", owner.location, "--rule", "--row-filter", "tenant = current_recipient('tenant')")
    owner.update("--add", f"s:{owner.path}/n/i")
    owner.update("--reattach", "s.i")
    reader, text = owner.recipient("r", "tenant=acme"), run(store, f"share info {owner.path}").stdout
    assert reader.ids("i") == [1] and "\nRule: " in text and "properties: tenant" in text
    for flag in "--dry-run", "":
        assert "tenant" in run(store, f"recipient create it/other --share {owner.name} {flag}").stderr
    for flag in "", "--from-server":
        run(store, f"share doctor {owner.path} --as {owner.name}-r --table s.i {flag}")
    assert "no restriction" in owner.refusal("--rule", "--history", "off")
    assert "widens access" in owner.update("--table", "s.i", "--exempt", "on") and reader.ids("i") == [1, 2]
    assert "widens access" in owner.update("--remove-rule") and reader.ids("d") == [1, 2]


def test_a_mistyped_table_or_a_namespace_gets_its_own_remedy(own_store):
    store = own_store(n_drives=1)
    owner = Owner(store, ROWS)
    for command in "table preview", "share create it/x s", "share create --dry-run it/x s":
        for path, remedy in ("n/ii", "table list"), ("nn/i", " list"), ("n", "namespace"):
            done = run(store, f"{command} {owner.path}/{path}", check=False)
            assert done.returncode == 5 and remedy in done.stderr and ":delta:" not in done.stderr, done
