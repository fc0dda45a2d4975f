"""Sign-in with minio-py through Debian's slapd, and what follows when the directory changes or fails."""

import io
import json
import signal
import time
from concurrent.futures import ThreadPoolExecutor

import pyarrow as pa
import pytest
import requests
from harness.balancer import Balancer
from harness.sites import add_standby, catalog, replication, wait_current
from harness.slapd import GROUPS, LOOKUP, LOOKUP_PASSWORD, PEOPLE, SUFFIX, Slapd, group_dn, password_of, user_dn
from harness.store import free_port, wait_for
from minio import Minio, S3Error
from minio.credentials import Credentials, LdapIdentityProvider
from pyiceberg.catalog.rest import RestCatalog
from test_backup import backup, key_file, lose_metadata

ANA, BOB = user_dn("ana"), user_dn("bob")


@pytest.fixture
def directory(tmp_path):
    with Slapd(tmp_path / "slapd") as slapd:
        slapd.add_group("Staff", slapd.add_user("ana"), slapd.add_user("bob"))
        yield slapd


@pytest.fixture
def store(make_store, directory):
    return prepare(make_store(n_drives=1).start(), directory)


def prepare(store, directory, **changes):
    store.s3().create_bucket(Bucket="lake")
    store.s3().put_object(Bucket="lake", Key="report", Body=b"figures")
    directory.configure(store, **changes)
    attach(store, "readwrite", "--group", f"CN=STAFF, {GROUPS}")
    return store


def ldap(store, verb, *words):
    return store.cli("admin", "idp", "ldap", *verb.split(), "it", *words)


def check_users(store):
    """A change of the configuration returns when all users have been looked up."""
    ldap(store, "update", "comment=changed")


def attach(store, *words):
    ldap(store, "policy attach", *words)


def document(effect, action, key):
    return json.dumps({"Statement": [{"Effect": effect, "Action": action, "Resource": f"arn:aws:s3:::lake/{key}"}]})


def put_policy(store, name, *statement):
    (store.home / name).write_text(document(*statement))
    store.cli("admin", "policy", "create", "it", name, str(store.home / name))
    return name


def sign_in(store, name, **options):
    return LdapIdentityProvider(store.endpoint, name, password_of(name), **options).retrieve()


def ask(store, name, password=None, path="/", place="params", **more):
    """minio-py's request, with the response that it does not show."""
    form = {"Action": "AssumeRoleWithLDAPIdentity", "Version": "2011-06-15", "LDAPUsername": name,
            "LDAPPassword": password_of(name) if password is None else password}
    return requests.post(store.endpoint + path, timeout=60, **{place: form | more})


def new_key(store, name):
    key = store.cli_json("admin", "key", "create", "it", f"ldap:{name}")[0]
    return Credentials(key["accessKey"], key["secretKey"])


def client(store, who):
    return Minio(f"127.0.0.1:{store.port}", who.access_key, who.secret_key, who.session_token, secure=False, region="us-east-1")


def is_allowed(call):
    try:
        return bool(call())
    except S3Error as error:
        assert error.response.status == 403, error
        return False


def reads(store, who):
    return is_allowed(lambda: client(store, who).get_object("lake", "report").data == b"figures")


def writes(store, who, key="new"):
    return is_allowed(lambda: client(store, who).put_object("lake", key, io.BytesIO(b"x"), 1))


def wait_refused(store, *all_credentials):
    wait_for(lambda: not any(reads(store, who) for who in all_credentials), "the credentials are refused")


def sync_failures(store):
    jobs = store.cli_json("admin", "cluster", "health", "it", check=False)[0]["background_jobs"][0]["jobs"]
    return sum(job["failures"] for job in jobs if job["name"] in ("ldap-sync", "ldap-groups"))


@pytest.mark.ci
def test_a_removed_user_loses_sessions_and_keys(store, directory):
    session, key, other = sign_in(store, "ana"), new_key(store, "ana"), sign_in(store, "bob")
    assert reads(store, session) and writes(store, key)
    assert ask(store, "ana", "wrong").status_code == 403
    directory.delete(ANA)
    wait_refused(store, session, key)
    assert reads(store, other) and ask(store, "ana").status_code == 403
    assert ANA.lower() in store.cli("admin", "audit", "search", "it", "--principal", "lakeport:ldap-sync", "--json").stdout

    # Another person gets the same DN.
    directory.add_user("ana")
    assert reads(store, sign_in(store, "ana"))
    assert not reads(store, session) and not reads(store, key)


def test_disabled_locked_and_expired_accounts(store, directory):
    key = new_key(store, "ana")
    for attribute, disabled, enabled in [("pwdAccountLockedTime", "000001010000Z", []), ("pwdEndTime", "20200101000000Z", []),
                                         ("userAccountControl", "514", "512"), ("accountExpires", "132223104000000000", "0")]:
        session = sign_in(store, "ana")
        directory.replace(ANA, **{attribute: disabled})
        assert ask(store, "ana").status_code == 403
        wait_refused(store, session, key)
        directory.replace(ANA, **{attribute: enabled})
        wait_for(lambda: reads(store, key), "the key works again")
        assert not reads(store, session)


def test_a_lockout_after_wrong_passwords_stops_no_key(store, directory):
    key = new_key(store, "ana")
    directory.replace(f"cn=passwords,{SUFFIX}", pwdMaxFailure="2")
    assert [ask(store, "ana", password).status_code for password in ("a", "b", None)] == [403] * 3
    check_users(store)
    assert reads(store, key)


def test_an_open_download_ends(store, directory):
    store.s3().put_object(Bucket="lake", Key="large", Body=bytes(64 << 20))
    download = requests.get(client(store, sign_in(store, "ana")).presigned_get_object("lake", "large"), stream=True, timeout=60)
    assert download.status_code == 200
    directory.delete(ANA)
    with pytest.raises(requests.RequestException):
        for _ in download.iter_content(1 << 20):
            time.sleep(0.3)


def test_credentials_that_the_catalog_vends_end_too(store, directory):
    store.cli("table", "warehouse", "create", "it", "tables")
    owner, rows = catalog(store, "tables"), pa.table({"id": [1]})
    owner.create_namespace("n")
    owner.create_table("n.t", rows.schema).append(rows)
    attach(store, "consoleAdmin", "--user", "ana")
    session = sign_in(store, "ana")
    signing = {"rest.sigv4-enabled": "true", "rest.signing-name": "s3tables", "rest.signing-region": "us-east-1",
               "client.access-key-id": session.access_key, "client.secret-access-key": session.secret_key,
               "client.session-token": session.session_token, "client.region": "us-east-1", "s3.endpoint": store.endpoint}
    table = RestCatalog("tables", uri=f"{store.endpoint}/_iceberg", warehouse="tables", **signing).load_table("n.t")
    vended = Credentials(*(table.io.properties[f"s3.{name}"] for name in ("access-key-id", "secret-access-key", "session-token")))

    def reads_table():
        return is_allowed(lambda: client(store, vended).get_object(*table.metadata_location.split("/", 3)[2:]).data)

    assert reads_table() and not reads(store, vended)
    directory.delete(ANA)
    wait_for(lambda: not reads_table(), "the vended credentials are refused")


def test_policies_follow_groups(store, directory):
    session, key = sign_in(store, "ana"), new_key(store, "ana")
    attach(store, put_policy(store, "frozen", "Deny", "s3:PutObject", "*"), "--group", directory.add_group("Auditors", ANA))
    assert reads(store, session) and not writes(store, session) and not writes(store, key)
    assert store.cli("admin", "policy", "delete", "it", "frozen", check=False).returncode != 0
    directory.set_members("Auditors")
    wait_for(lambda: writes(store, session), "the Deny is gone")
    limited = sign_in(store, "ana", policy=document("Allow", "s3:GetObject", "*"), duration_seconds=900)
    assert reads(store, limited) and not writes(store, limited)

    directory.set_members("Staff")
    wait_refused(store, session, key, limited)
    assert all("no policy is attached" in ask(store, name).text for name in ("ana", "bob"))
    attach(store, put_policy(store, "home", "Allow", "s3:PutObject", "${ldap:username}/*"), "--user", "ana")
    shouted = LdapIdentityProvider(store.endpoint, "ANA", password_of("ana")).retrieve()
    for who in key, shouted:
        assert [writes(store, who, f"{folder}/x") for folder in ("ana", "ANA", "bob")] == [True, False, False]


def test_bad_names_and_passwords_are_refused(store, directory):
    for name in "an*", "*", "ana)(uid=*", "\\61na", "ana\0", "%d", " ", "a" * 2_000, ANA, "nobody":
        response = ask(store, name, password_of("ana"))
        assert response.status_code == 403 and "name or password is incorrect" in response.text, name
    assert [ask(store, "ana", password).status_code for password in ("", "\0")] == [400, 403]
    assert f'BIND dn="{ANA}"' not in directory.log()
    assert ask(store, "ana", place="data").status_code == 200
    directory.add_user("ana", f"cn=twin,{PEOPLE}")
    assert ask(store, "ana").status_code == 400 and "matches both" in store.log()


def test_a_directory_shaped_like_active_directory(make_store, directory):
    zones = f"dc=DomainDnsZones,{SUFFIX}"
    directory.add(zones, objectClass=["referral", "extensibleObject"], ref=f"ldap://127.0.0.1:{directory.port}/{zones}")
    dn = directory.add_user("j(o)*", f"CN=Özil\\, Jo (R/D) \\+ %s,{PEOPLE}", sAMAccountName="j(o)*", userAccountControl="512")
    directory.set_members("Staff", dn)
    store = prepare(make_store(n_drives=1).start(), directory, user_dn_search_base_dn=f"{SUFFIX};{PEOPLE}", group_search_base_dn=SUFFIX,
                    user_dn_search_filter="(&(sAMAccountName=%s)(!(userAccountControl:1.2.840.113556.1.4.803:=2)))",
                    group_search_filter="(member:2.5.13.1:=%d)")
    session = sign_in(store, "j(o)*")
    check_users(store)
    assert reads(store, session) and f'base="{zones}"' not in directory.log()
    directory.replace(dn, userAccountControl="514")
    wait_refused(store, session)


def test_posix_groups_and_a_truncated_list_of_groups(store, directory):
    def add_group(n):
        directory.add(group_dn(f"g{n}"), objectClass="posixGroup", gidNumber=str(n), memberUid=["ana", "bob"] if n == 0 else "ana")

    add_group(0)
    ldap(store, "update", "group_search_filter=(memberUid=%s)")
    attach(store, "readonly", "--group", group_dn("g0"))
    ana, bob = sign_in(store, "ana"), sign_in(store, "bob")
    assert reads(store, ana) and not writes(store, ana)
    for n in range(1, 52):
        add_group(n)
    assert reads(store, sign_in(store, "ana")), "only groups with policies are searched"
    for n in range(1, 52):
        attach(store, "readonly", "--group", group_dn(f"g{n}"))
    assert ask(store, "ana").status_code == 400 and "sizeLimitExceeded" in store.log()
    directory.delete(BOB)
    wait_refused(store, bob)
    assert reads(store, ana)


def test_tls_is_verified(store, directory):
    starttls = {"server_addr": f"127.0.0.1:{directory.port}", "server_starttls": "on"}
    ldap(store, "remove")
    for changes in ({"tls_ca_file": None}, starttls | {"tls_ca_file": None}, {"server_addr": f"localhost:{directory.tls_port}"},
                    starttls | {"server_starttls": None}):
        n_binds = directory.log().count(" BIND ")
        done = directory.configure(store, check=False, **changes)
        assert done.returncode != 0 and "TLS failed" in done.stderr, done.stderr
        assert directory.log().count(" BIND ") == n_binds
    for changes in (starttls, {"tls_ca_file": None, "tls_skip_verify": "on"},
                    {"server_addr": f"127.0.0.1:{free_port()},127.0.0.1:{directory.tls_port}"}):
        directory.configure(store, **changes)
        assert reads(store, sign_in(store, "ana"))
        ldap(store, "remove")
    assert not [line for line in directory.log().splitlines() if ANA in line and line.endswith(" ssf=0")]


def test_an_outage_denies_sign_ins_and_revokes_nothing(store, directory):
    session, key = sign_in(store, "ana"), new_key(store, "ana")
    for fail, recover in [
        (directory.stop, directory.start),
        (lambda: directory.process.send_signal(signal.SIGSTOP), lambda: directory.process.send_signal(signal.SIGCONT)),
        (lambda: directory.replace(LOOKUP, userPassword="new"), lambda: directory.replace(LOOKUP, userPassword=LOOKUP_PASSWORD)),
        (lambda: directory.change(PEOPLE, "modrdn", "newrdn: ou=Moved\ndeleteoldrdn: 1\n"),
         lambda: directory.change(f"ou=Moved,{SUFFIX}", "modrdn", "newrdn: ou=People\ndeleteoldrdn: 1\n")),
    ]:
        n_failures = sync_failures(store)
        fail()
        response = ask(store, "ana")
        assert "IDPCommunicationError" in response.text and "directory is unavailable" in response.text
        wait_for(lambda n=n_failures: sync_failures(store) > n, "the job fails")
        assert reads(store, session) and reads(store, key)
        recover()
        assert reads(store, sign_in(store, "ana"))

    directory.stop()
    store.cli("admin", "user", "update", "it", f"ldap:{ANA.lower()}", "--disable")
    wait_refused(store, session, key)
    directory.start()
    assert "has disabled" in ask(store, "ana").text


def test_a_wrong_or_removed_configuration_deletes_no_key(store, directory):
    key = new_key(store, "ana")
    for mistake, remedy in [
        (["update", "user_dn_search_filter=(mail=%s)"], lambda: ldap(store, "update", "user_dn_search_filter=(uid=%s)")),
        (["disable"], lambda: ldap(store, "enable")),
        (["remove"], lambda: directory.configure(store)),
    ]:
        session = sign_in(store, "ana")
        ldap(store, *mistake)
        assert not reads(store, session) and not reads(store, key)
        remedy()
        assert reads(store, key) and not reads(store, session)


@pytest.mark.parametrize("kind", ["nginx", "haproxy"])
def test_no_password_is_written(make_store, directory, kind):
    store = make_store(n_drives=1, env={"LAKEPORT_LOG": "trace,openraft=info"}).start()
    store.cli("admin", "config", "set", "it", "audit.enabled", "on")
    prepare(store, directory)
    (store.home / kind).mkdir()
    balancer = Balancer(store.home / kind, kind, store)
    try:
        balancer.start()
        responses = [ask(balancer, "ana"), ask(balancer, "bob", "wrong-s3cr3t"), ask(balancer, password_of("ana"), "ana"),
                     ask(balancer, "ana", s3cr3t=""), ask(balancer, "ana", path="/lake"), ask(balancer, "ana", Action="Misspelt")]
        directory.stop()
        responses.append(ask(balancer, "ana"))
        assert [response.ok for response in responses] == [True] + [False] * 6
        assert not [response.text for response in responses if "s3cr3t" in response.text]
        search = ["admin", "audit", "search", "it", "--limit", "0", "--json"]
        wait_for(lambda: "IDPCommunicationError" in store.cli(*search).stdout, "the sign-ins are recorded")
        records = store.cli(*search).stdout
        assert "sts:AssumeRoleWithLDAPIdentity" in records and BOB in records and "s3cr3t" not in records
        store.terminate()
        assert ask(balancer, "ana").status_code in (502, 503)
    finally:
        balancer.close()
    assert not [file for file in store.home.rglob("*") if file.is_file() and b"s3cr3t" in file.read_bytes()]


def test_four_nodes_and_the_loss_of_the_leader(make_cluster, directory):
    cluster = make_cluster(n_drives=1)
    cluster.start()
    first, *others = cluster.nodes
    prepare(first, directory)
    with ThreadPoolExecutor(16) as pool:
        sessions = list(pool.map(lambda node: sign_in(node, "ana"), cluster.nodes * 4))
    key = new_key(others[0], "ana")
    assert all(reads(node, who) for node in cluster.nodes for who in [*sessions, key])

    number = next(row["leader"] for row in first.cli_json("admin", "cluster", "groups", "it") if row["group"] == "control")
    next(node for node in cluster.nodes if node.number() == number).kill()
    directory.delete(ANA)
    for node in cluster.living():
        wait_for(lambda node=node: ask(node, "bob").ok, "the node signs users in")
        wait_refused(node, sessions[0], key)
        assert reads(node, sign_in(node, "bob"))


def test_more_users_than_one_page(store, directory):
    names = [f"user{n:03}" for n in range(70)]
    directory.set_members("Staff", *map(directory.add_user, names))
    with ThreadPoolExecutor(len(names)) as pool:
        sessions = list(pool.map(lambda name: sign_in(store, name), names))
    directory.set_members("Staff", user_dn(names[65]))
    wait_for(lambda: [n for n, who in enumerate(sessions) if reads(store, who)] == [65], "one member is left")


def test_failover_to_the_standby(store, make_store, directory):
    standby, ana, bob = make_store(n_drives=1).start(), new_key(store, "ana"), new_key(store, "bob")
    directory.set_members("Staff", ANA, BOB, directory.add_user("cy"), directory.add_user("di"))
    standby.cli("admin", "config", "set", "it", "ldap.sync_interval", "1s")
    add_standby(store, standby)
    wait_current(store)
    assert reads(standby, ana) and reads(standby, sign_in(standby, "bob"))
    assert "sign in at the primary first" in ask(standby, "cy").text

    # A revocation arrives during a pause, and a new mapping does not.
    replication(store, "pause", "other")
    assert reads(store, sign_in(store, "di"))
    attach(store, "readonly", "--group", directory.add_group("Guests", directory.add_user("guest")))
    directory.delete(BOB)
    wait_refused(standby, bob)

    store.kill()
    replication(standby, "promote", "--yes")
    assert all(writes(standby, who) for who in (ana, sign_in(standby, "cy"), sign_in(standby, "di")))
    assert not reads(standby, bob) and "no policy is attached" in ask(standby, "guest").text
    directory.delete(ANA)
    wait_refused(standby, ana)


def test_a_restore_repeats_revocations(store, directory, tmp_path):
    ana, bob, folder, key = new_key(store, "ana"), new_key(store, "bob"), tmp_path / "backups", key_file(tmp_path / "key")
    attach(store, "readonly", "--user", "ana")
    attach(store, "readonly", "--user", "bob")
    store.cli("admin", "cluster", "rotate-sealing-key", "it")
    backup(store, "configure", "it", folder, *key, "--every", "off")
    backup(store, "create", "it")
    directory.delete(BOB)
    wait_refused(store, bob)
    ldap(store, "policy detach", "readwrite", "--group", group_dn("Staff"))

    directory.stop()
    lose_metadata(store)
    backup(store, "restore", folder, *store.drives, *key, "--yes")
    store.start()
    assert reads(store, ana) and not writes(store, ana) and not reads(store, bob)
    directory.start()
    assert reads(store, sign_in(store, "ana"))


@pytest.mark.ci
def test_access_follows_entries_and_not_their_names(store, directory):
    directory.add_group("Temps", ANA)
    attach(store, put_policy(store, "no-writes", "Deny", "s3:PutObject", "*"), "--group", group_dn("Temps"))
    attach(store, "consoleAdmin", "--user", "bob")
    credentials = new_key(store, "ana"), sign_in(store, "ana")
    directory.rename(group_dn("Temps"), group_dn("External"))
    for group in "Staff", "External":
        directory.set_members(group, ANA, user_dn("anna"))
    directory.rename(ANA, user_dn("anna"))
    directory.delete(BOB)
    directory.add_user("bob")
    check_users(store)
    assert all(reads(store, who) and not writes(store, who) for who in credentials) and ask(store, "bob").status_code == 403

    directory.delete(group_dn("External"))
    wait_for(lambda: sync_failures(store), "the missing group is reported")
    assert all(reads(store, who) and not writes(store, who) for who in credentials)
    ldap(store, "policy detach", "no-writes", "--group", f"ldap:{group_dn('temps')}")
    assert writes(store, credentials[0])
    # The next check removes the group from the user, which would conflict with a concurrent update.
    ldap(store, "update", "comment=changed again")
    store.cli("admin", "user", "update", "it", f"ldap:{user_dn('anna').lower()}", "--disable")
    wait_refused(store, *credentials)
