"""Setting up LDAP with mc, the CLI and a migration, and the console's sign-in. The directory is a real slapd."""

import json
import os
import re
import subprocess

import pytest
from harness.slapd import LOOKUP_PASSWORD, PEOPLE, Slapd, group_dn, password_of, user_dn
from harness.store import wait_for
from migration.test_migrate_minio import allowed, is_empty, items, migrate, rule
from minio.credentials import LdapIdentityProvider
from minio_server import ROOT, Minio
from s3.test_mc import MC, Mc

pytestmark = pytest.mark.needs("mc")
ANA, BEN, TEAM = user_dn("ana"), rf"cn=Berg\, Ben,{PEOPLE}", group_dn("Sales/Data Team")


@pytest.fixture
def directory(tmp_path):
    with Slapd(tmp_path / "slapd") as directory:
        directory.add_group("Sales/Data Team", directory.add_user("ana"), directory.add_user("ben", BEN))
        directory.add_user("cem")
        yield directory


@pytest.fixture
def store(console_store):
    return console_store(n_drives=1)


@pytest.fixture
def mc(store, tmp_path):
    fill(store)
    return Mc(tmp_path, store.endpoint)


@pytest.fixture
def start_minio(directory, tmp_path, request):
    def run(env):
        minio = Minio(tmp_path / "minio", env=env)
        request.addfinalizer(minio.close)
        minio.wait_ready()
        return minio

    def start(source):
        if source == "environment":
            return run({f"MINIO_IDENTITY_LDAP_{key.upper()}": value for key, value in directory.parameters().items()})
        first = run({})
        first.mc("idp ldap add old", *words(directory))
        first.close()
        return run({})

    return start


def fill(server):
    server.s3().create_bucket(Bucket="home")
    for name in "ana", "ben":
        server.s3().put_object(Bucket="home", Key=f"{name}/k", Body=b"x")


def words(directory, **changes):
    return [f"{key}={value}" for key, value in (directory.parameters() | changes).items()]


def reads(server, key, folder="ana"):
    return allowed(server.s3((key, f"{key}-secret")).get_object, Bucket="home", Key=f"{folder}/k")


def named(key):
    return "--access-key", key, "--secret-key", f"{key}-secret"


def ldap(mc, command, *more):
    return mc.json("idp", "ldap", *command.split(), *more)


def refusal(mc, command, *more):
    done = mc.run("idp", "ldap", *command.split(), *more)
    assert done.returncode == 1 and b"s3cr3t" not in done.stdout + done.stderr, done
    return done.stderr.decode()


def add_alias(mc, name, server, *credentials):
    mc.env[f"MC_HOST_{name}"] = server.endpoint.replace("//", f"//{':'.join(credentials)}@")


def create_with_login(mc, server, user, key):
    """mc insists on a terminal."""
    command = [MC, "idp", "ldap", "accesskey", "create-with-login", server.endpoint, *named(key)]
    outer, inner = os.openpty()
    with open(outer, "rb"), open(inner, "rb") as terminal:
        os.write(outer, f"{user}\n{password_of(user)}\n".encode())
        done = subprocess.run(command, env=mc.env, stdin=terminal, capture_output=True, timeout=120, check=False)
    assert done.returncode == 0, done


@pytest.mark.ci
def test_mc_sets_up_a_directory(directory, store, mc):
    assert "lookup account" in refusal(mc, "add x", *words(directory, lookup_bind_password="wrong s3cr3t"))
    assert b"restart" not in mc("idp", "ldap", "add", "x", *words(directory))
    ldap(mc, "policy attach x readonly --group", TEAM.upper())
    create_with_login(mc, store, "ben", "laptop")
    assert reads(store, "laptop")
    ldap(mc, "disable x")
    assert not reads(store, "laptop")
    ldap(mc, "enable x")
    assert reads(store, "laptop")


def test_mc_changes_the_configuration(directory, store, mc):
    assert b"Not configured" in mc("idp", "ldap", "info", "x")
    assert "not configured" in refusal(mc, "enable x")
    assert "unknown" in refusal(mc, "add x", *words(directory), "lookup_bind_pasword=s3cr3t")
    ldap(mc, "add x", *words(directory))
    assert "already" in refusal(mc, "add x", *words(directory))
    tls = "server_starttls=on", f"tls_ca={directory.ca_file.read_text()}"
    assert "lookup_bind_password again" in refusal(mc, "update x", *tls)
    ldap(mc, "update x", *tls, f"lookup_bind_password={LOOKUP_PASSWORD}")
    spaced = PEOPLE.replace(",", ", ")
    ldap(mc, "update x", f"user_dn_search_base_dn={spaced}", "comment=head office")
    shown = {entry["key"]: entry["value"] for entry in ldap(mc, "info x")[0]["info"]}
    assert (shown["user_dn_search_base_dn"], shown["comment"], shown["server_starttls"]) == (spaced, "head office", "on")
    assert "no directory user" in refusal(mc, "policy attach x readonly --user nobody")
    assert "no directory group" in refusal(mc, "policy attach x readonly --group", ANA)

    ldap(mc, "policy attach x readonly --user ana")
    ldap(mc, "accesskey create x ana", *named("job"))
    directory.stop()
    assert reads(store, "job")
    ldap(mc, "policy detach x readonly --user", ANA)
    assert not reads(store, "job")
    ldap(mc, "remove x")
    assert ldap(mc, "list x") == [[{"type": "ldap", "name": "_", "enabled": False}]]
    assert "s3cr3t" not in f"{shown}{store.log()}{store.cli('admin', 'audit', 'search', 'it', '--json').stdout}"


def comparable(output):
    """MinIO keeps the case of a DN, and writes an empty list as null."""
    return json.dumps(output).lower().replace("[]", "null")


def transcript(mc, server, group):
    def keys(command):
        return {row["user"]: sorted(key["accessKey"] for key in row["svcaccs"] or []) for row in ldap(mc, f"accesskey list {command}")}

    yield ldap(mc, "list it")
    yield ldap(mc, "policy attach it readonly --group", group)
    yield ldap(mc, "policy attach it diagnostics writeonly --user", ANA)
    yield ldap(mc, "policy detach it writeonly --user", ANA)
    for selection in [], ["--user", "ana"], ["--user", ANA], ["--group", group], ["--policy", "readonly"]:
        yield ldap(mc, "policy entities it", *selection)[0]["result"] | {"timestamp": None}
    yield ldap(mc, "accesskey create it ana", *named("job"))
    create_with_login(mc, server, "ana", "laptop")
    add_alias(mc, "own", server, "laptop", "laptop-secret")
    yield keys("it"), keys("it ana"), keys("own")
    ldap(mc, "accesskey edit it job --description nightly")
    for verb in "disable", "enable", "remove":
        shown = mc.json("admin", "user", "svcacct", "info", "it", "job")[0]
        yield [shown[field] for field in ("parentUser", "accountStatus", "description")]
        yield ldap(mc, f"accesskey {verb} it job"), reads(server, "job")


@pytest.mark.needs("minio")
def test_mc_prints_what_it_prints_for_minio(directory, store, mc, start_minio):
    minio, group = start_minio("environment"), directory.add_group("staff", ANA)
    fill(minio)
    add_alias(mc, "it", minio, *ROOT)
    expected = [comparable(step) for step in transcript(mc, minio, group)]
    add_alias(mc, "it", store, store.user, store.password)
    ldap(mc, "add it", *words(directory))
    assert [comparable(step) for step in transcript(mc, store, group)] == expected
    info = mc("idp", "ldap", "accesskey", "info", "it", "laptop").decode()
    assert ANA.lower() in info and "Username: ana" in info


def test_users_manage_only_their_own_keys(directory, store, mc, tmp_path):
    def policy(effect, actions):
        return json.dumps({"Version": "2012-10-17", "Statement": [rule(effect, actions, Resource="*")]})

    directory.configure(store)
    ldap(mc, "policy attach x readonly --group", TEAM)
    ldap(mc, "accesskey create x ben", *named("bens"))
    for alias, options in ("session", {}), ("limited", {"policy": policy("Allow", "s3:GetObject")}):
        issued = LdapIdentityProvider(store.endpoint, "ana", password_of("ana"), **options).retrieve()
        add_alias(mc, alias, store, issued.access_key, issued.secret_key, issued.session_token)
    ldap(mc, "accesskey create session", *named("anas"))
    ldap(mc, "accesskey edit session anas --description mine")
    add_alias(mc, "key", store, "anas", "anas-secret")
    for command in ("create session ben", "list session ben", "list session nobody", "list session --all", "info session bens",
                    "disable session bens", "remove session bens", "create limited", "remove limited anas", "create key",
                    "edit key anas --expiry-duration 24h"):
        assert re.search("not allowed|Access Denied", refusal(mc, f"accesskey {command}")), command
    assert "exists" in refusal(mc, "accesskey create session", *named("bens"))
    (tmp_path / "deny.json").write_text(policy("Deny", "admin:CreateServiceAccount"))
    mc("admin", "policy", "create", "x", "no-keys", tmp_path / "deny.json")
    ldap(mc, "policy attach x no-keys --user ana")
    assert "not allowed" in refusal(mc, "accesskey create session")
    ldap(mc, "accesskey remove key anas")
    assert (reads(store, "anas"), reads(store, "bens")) == (False, True)


def test_the_cli_plans_each_change(directory, store, tmp_path):
    def run(*args):
        return store.cli("admin", "idp", "ldap", *args, check=False)

    def state():
        return [run("info", "it", "--json").stdout, *(store.cli_json("admin", noun, "list", "it") for noun in ("user", "group"))]

    def change(effect, *args):
        before = state()
        (plan,) = store.cli_json("admin", "idp", "ldap", *args, "--dry-run")
        assert plan.get(effect) and "s3cr3t" not in str(plan), args
        assert args[0] in ("add", "policy") or run(*args, "--if-revision", "1").returncode == 6
        assert state() == before
        assert run(*args).returncode == 0 and state() != before

    change("warnings", "add", "it", *words(directory))
    assert run("add", "it", *words(directory)).returncode == 6
    (tmp_path / "password").write_text(f"{LOOKUP_PASSWORD}\n")
    change("widens", "update", "it", "server_starttls=on", f"tls_ca_file={directory.ca_file}",
           f"lookup_bind_password_file={tmp_path}/password")
    change("widens", "policy", "attach", "it", "readonly", "--group", TEAM)
    change("widens", "policy", "attach", "it", "writeonly", "--user", "ben")
    assert "Policies: readonly,writeonly" in run("lookup", "it/ben").stdout
    owner = store.cli_json("admin", "key", "create", "it/ldap:ben")[0]["user"]
    change("narrows", "policy", "detach", "it", "writeonly", "--user", BEN)
    assert store.cli_json("admin", "user", "update", "it", owner, "--disable")[0]["ldapState"] == "active"
    for effect, verb in ("narrows", "disable"), ("widens", "enable"), ("narrows", "remove"):
        change(effect, verb, "it")


def test_a_directory_user_signs_in_to_the_console(directory, store, tab):
    def sign_in(name, password):
        ui.fill(User_name=name, Password=password)
        ui.click("Sign in")

    directory.configure(store)
    store.cli("admin", "idp", "ldap", "policy", "attach", "it", "readwrite", "--group", TEAM)
    ui = tab(store.console)
    ui.page.goto(store.console)
    sign_in("ben", "wrong")
    ui.check("ldap-sign-in", "The user name or the password is wrong")
    sign_in("cem", password_of("cem"))
    ui.see("No policy is attached")
    sign_in("BEN", password_of("ben"))
    ui.follow("My access keys")
    ui.see("No access keys")
    ui.click("Create access key")
    ui.click("Create")
    ui.give_access()
    ui.see("Copy the secret key now")
    ui.click("Close")
    ui.check("ldap-own-keys", "All of its owner")

    directory.delete(BEN)
    wait_for(lambda: store.cli_json("admin", "user", "list", "it")[0]["ldapState"] == "missing", "the user is suspended")
    ui.follow("Buckets")
    ui.see("Your session has ended")
    directory.stop()
    sign_in("ana", password_of("ana"))
    ui.see("The LDAP directory is unavailable")
    ui.click("Use an access key")
    ui.fill(Access_key=store.user, Secret_key=store.password)
    ui.click("Sign in")
    ui.follow("Users and policies")
    ui.check("ldap-users", "LDAP: missing")


@pytest.mark.needs("minio")
@pytest.mark.parametrize("source", ["stored", "environment"])
def test_a_migration_carries_the_directory(directory, store, start_minio, source):
    minio = start_minio(source)
    fill(minio)
    minio.mc("admin policy create old home", minio.policy_file(rule("Allow", "s3:GetObject", "home/${ldap:username}/*")))
    minio.mc("idp ldap policy attach old home --group", TEAM)
    minio.mc("idp ldap policy attach old readonly --user", user_dn("cem"))
    for name in "ben", "cem":
        minio.mc("idp ldap accesskey create old", name, *named(name))
    store.cli("alias", "set", "old", minio.endpoint, *ROOT)
    if source == "environment":
        assert items(migrate(store, code=7), "Blocker") == {"external-identities"}
        assert items(migrate(store, "--skip", "external-identities", code=7), "Blocker") == {"key:ben", "key:cem"}
        store.env["MINIO_IDENTITY_LDAP_LOOKUP_BIND_PASSWORD"] = LOOKUP_PASSWORD
    migrate(store, "--dry-run")
    assert is_empty(store) and store.cli("admin", "idp", "ldap", "info", "it", check=False).returncode == 5
    assert "s3cr3t" not in str(migrate(store))
    assert [reads(store, "ben", "ben"), reads(store, "ben"), reads(store, "cem")] == [True, False, True]
    assert LdapIdentityProvider(store.endpoint, "ana", password_of("ana")).retrieve().session_token
    migrate(store, "--verify-only")

    minio.mc("admin policy create old home", minio.policy_file(rule("Deny", "s3:GetObject", "home/${aws:username}/*")))
    assert items(migrate(store, code=7), "Blocker") == {"ldap-variables"}
    minio.mc("idp ldap policy attach old readonly --user", ANA)
    minio.mc("idp ldap accesskey create old ana", *named("ana"))
    minio.mc("idp ldap policy detach old home --group", TEAM)
    minio.mc("admin policy remove old home")
    minio.mc("idp ldap accesskey remove old cem")
    migrate(store, "--verify-only", code=9)
    migrate(store, "--final")
    assert [reads(store, key, "ben") for key in ("ana", "ben", "cem")] == [True, False, False]
