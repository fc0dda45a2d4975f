"""Sign-in and revocation with Samba as an Active Directory domain controller. `make test-samba` runs it in a network namespace."""

import json
import os
import re
import signal
import socket
import subprocess
from pathlib import Path

import boto3
import pytest
import requests
from botocore.exceptions import ClientError
from harness.slapd import make_certificates
from harness.store import Store, wait_for

TOP, PASSWORD = "DC=corp,DC=test", "Correct-horse-1"
MANUAL = (Path(__file__).parents[2] / "docs/guides/users-and-policies.md").read_text()
LEGACY_READERS = "Pre-Windows 2000 Compatible Access"


class Domain:
    def __init__(self, home):
        self.home, self.conf = home, home / "etc/smb.conf"
        make_certificates(home)
        options = {"interfaces": "lo", "bind interfaces only": "yes", "server services": "ldap", "log file": home / "log",
                   "pid directory": home, "ncalrpc dir": home / "rpc", "vfs objects": "dfs_samba4 acl_xattr xattr_tdb",
                   "tls keyfile": home / "server.key", "tls certfile": home / "server.pem", "tls cafile": home / "ca.pem"}
        self.tool("domain", "provision", f"--targetdir={home}", "--realm=CORP.TEST", "--domain=CORP", "--host-name=dc",
                  "--host-ip=127.0.0.1",
                  "--dns-backend=NONE", f"--adminpass={PASSWORD}", *(f"--option={name}={value}" for name, value in options.items()))
        self.process = subprocess.Popen(["samba", "-F", "-M", "single", "-s", self.conf, "--no-process-group",
                                         *(f"--option={name}={value}" for name, value in options.items())], start_new_session=True)

    def tool(self, *words):
        done = subprocess.run(["samba-tool", *words, "-s", self.conf if self.conf.exists() else os.devnull], capture_output=True, text=True)
        assert done.returncode == 0, done.stdout + done.stderr

    def user(self, name, *options):
        self.tool("user", "create", name, PASSWORD, *options)

    def group(self, name, *members):
        self.tool("group", "add", name)
        self.tool("group", "addmembers", name, ",".join(members))
        return f"CN={name},CN=Users,{TOP}"


@pytest.fixture(scope="module")
def domain(tmp_path_factory):
    assert len(Path("/proc/net/route").read_text().splitlines()) <= 1, "run it with `make test-samba`"
    made = Domain(tmp_path_factory.mktemp("dc"))
    try:
        wait_for(lambda: socket.socket().connect_ex(("127.0.0.1", 636)) == 0, "the domain controller listens", 120)
        made.user("lookup")
        made.tool("ou", "add", "OU=Finance")
        yield made
    finally:
        os.killpg(made.process.pid, signal.SIGKILL)


def ldap(store, verb, *words, check=True):
    return store.cli("admin", "idp", "ldap", *verb.split(), "it", *words, check=check)


@pytest.fixture
def store(domain, tmp_path):
    """It has the manual's filters, and the policy `no-pay`, which denies one of two objects."""
    made = Store(tmp_path, n_drives=1).start()
    try:
        made.s3().create_bucket(Bucket="lake")
        for key in "report", "pay":
            made.s3().put_object(Bucket="lake", Key=key)
        deny = {"Effect": "Deny", "Action": "s3:*", "Resource": "arn:aws:s3:::lake/pay"}
        (tmp_path / "deny").write_text(json.dumps({"Statement": [deny]}))
        made.cli("admin", "policy", "create", "it", "no-pay", str(tmp_path / "deny"))
        made.cli("admin", "config", "set", "it", "ldap.sync_interval", "1s")
        users, groups = (re.search(rf"\(&[^'`\s]*{word}[^'`\s]*\)", MANUAL)[0] for word in ("sAMAccountName=%s", "1941"))
        ldap(made, "add", "server_addr=127.0.0.1:636", f"tls_ca_file={domain.home}/ca.pem", "lookup_bind_dn=lookup@corp.test",
             f"lookup_bind_password={PASSWORD}", f"user_dn_search_base_dn={TOP}", f"group_search_base_dn={TOP}",
             f"user_dn_search_filter={users}", f"group_search_filter={groups}")
        yield made
    finally:
        made.close()


def sign_in(store, name):
    form = {"Action": "AssumeRoleWithLDAPIdentity", "Version": "2011-06-15", "LDAPUsername": name, "LDAPPassword": PASSWORD}
    response = requests.post(store.endpoint, data=form, timeout=60)
    return response.ok and [re.search(f"<{part}>(.*?)<", response.text)[1] for part in ("AccessKeyId", "SecretAccessKey", "SessionToken")]


def new_key(store, name):
    key = store.cli_json("admin", "key", "create", "it", f"ldap:{name}")[0]
    return key["accessKey"], key["secretKey"]


def readable(store, credentials):
    named = zip(("aws_access_key_id", "aws_secret_access_key", "aws_session_token"), credentials or ["none"] * 2, strict=False)
    client = boto3.client("s3", "us-east-1", endpoint_url=store.endpoint, **dict(named))

    def reads(key):
        try:
            return client.get_object(Bucket="lake", Key=key)
        except ClientError:
            return False

    return [key for key in ("report", "pay") if reads(key)]


def check_users(store):
    ldap(store, "update", f"comment={os.urandom(4).hex()}")


def test_moves_and_renames_change_no_access(domain, store):
    domain.user("stefan", "--given-name=Ștefan", "--surname=Pop")
    ldap(store, "policy attach", "no-pay", "--group", domain.group("contractors", "stefan"))
    ldap(store, "policy attach", "readwrite", "--group", domain.group("everyone-at-work", "contractors"))
    both = new_key(store, "stefan"), sign_in(store, "stefan@corp.test")
    check_users(store)
    domain.tool("group", "rename", "contractors", "--samaccountname=external", "--force-new-cn=External staff")
    domain.tool("user", "move", "stefan", "OU=Finance")
    check_users(store)
    assert [readable(store, one) for one in both] == [["report"]] * 2
    (user,) = store.cli_json("admin", "user", "list", "it")
    assert "ou=finance" in user["ldapDn"]
    store.cli("admin", "user", "update", "it", user["name"], "--disable")
    domain.tool("user", "move", "stefan", "CN=Users")
    assert not sign_in(store, "stefan") and not any(readable(store, one) for one in both)


def test_a_namesake_inherits_nothing(domain, store):
    domain.user("smith1", "--surname=Smith")
    ldap(store, "policy attach", "consoleAdmin", "--user", "smith1")
    key = new_key(store, "smith1")
    domain.tool("user", "delete", "smith1")
    domain.user("smith2", "--surname=Smith")
    assert not sign_in(store, "smith2")
    ldap(store, "policy attach", "readonly", "no-pay", "--user", "smith2")
    check_users(store)
    assert (readable(store, sign_in(store, "smith2")), readable(store, key)) == (["report"], [])


def test_the_primary_group_counts_and_a_unit_is_no_group(domain, store):
    domain.user("plain")
    ldap(store, "policy attach", "readwrite", "--group", f"CN=Domain Users,CN=Users,{TOP}")
    ldap(store, "policy attach", "no-pay", "--group", domain.group("all", "Domain Users"))
    assert readable(store, session := sign_in(store, "plain")) == ["report"]
    assert "is no group" in ldap(store, "policy attach", "no-pay", "--group", f"OU=Finance,{TOP}", check=False).stderr
    domain.tool("user", "disable", "plain")
    wait_for(lambda: not readable(store, session), "the session ends")


def test_a_hidden_status_is_an_error(domain, store):
    domain.user("anna")
    ldap(store, "policy attach", "readwrite", "--user", "anna")
    assert readable(store, key := new_key(store, "anna"))
    domain.tool("group", "removemembers", LEGACY_READERS, f"--member-dn=CN=S-1-5-11,CN=ForeignSecurityPrincipals,{TOP}")
    try:
        wait_for(lambda: not readable(store, key), "the key stops")
        assert not sign_in(store, "anna")
        for verb, word in ("lookup", "anna"), ("update", f"user_dn_search_base_dn=CN=Users,{TOP}"):
            assert "Read account restrictions" in ldap(store, verb, word, check=False).stderr
    finally:
        domain.tool("group", "addmembers", LEGACY_READERS, "lookup")
    wait_for(lambda: readable(store, key), "the key works again")
