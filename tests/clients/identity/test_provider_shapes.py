"""Tokens, discovery documents and networks as common identity providers have them."""

import json
import socketserver
import ssl
import subprocess
import threading
import uuid
from urllib.parse import parse_qsl, urlsplit

import boto3
import pytest
import requests
from botocore.exceptions import ClientError
from conftest import ENDPOINT
from harness.recipient_tools import call
from harness.store import wait_for

from identity.test_web_identity import APPLICATION, Provider, assume


@pytest.fixture
def provider():
    made = Provider()
    yield made
    made.server.shutdown()


@pytest.fixture
def add(cli, provider):
    name = f"idp-{uuid.uuid4().hex[:12]}"

    def add_provider(*params):
        cli("admin", "idp", "openid", "add", "it", name, f"config_url={provider.issuer}", f"client_id={APPLICATION}", *params)
        return name

    yield add_provider
    cli.run("admin", "idp", "openid", "rm", "it", name)


def s3_of(token):
    keys = assume(token)["Credentials"]
    return boto3.client("s3", endpoint_url=ENDPOINT, region_name="us-east-1", aws_access_key_id=keys["AccessKeyId"],
                        aws_secret_access_key=keys["SecretAccessKey"], aws_session_token=keys["SessionToken"])


def error_of(call):
    try:
        call()
    except ClientError as error:
        return error.response["Error"]["Code"]
    return None


@pytest.mark.ci
@pytest.mark.parametrize(("claim", "granted", "refused"), [
    ("groups", {"groups": ["/readwrite"]}, {"groups": ["/sales/readwrite"]}),
    ("resource_access.lake.example.net.roles", {"resource_access": {"lake.example.net": {"roles": ["readwrite"]}}},
     {"resource_access": {"other.example.net": {"roles": ["readwrite"]}}}),
    ("urn:roles", {"urn:roles": {"readwrite": {"1": "org.example.net"}}}, {"urn:roles": {"other": {"1": "readwrite"}}}),
])
def test_shapes_of_claims(provider, add, bucket, claim, granted, refused):
    add(f"claim_name={claim}", "allowed_policies=readwrite")
    assert error_of(lambda: s3_of(provider.token("", **granted)).put_object(Bucket=bucket, Key="k")) is None
    assert error_of(lambda: assume(provider.token("", **refused))) == "AccessDenied"


def test_groups_grant_only_what_is_mapped_and_only_while_it_is(cli, provider, add, bucket):
    group = "CN=Data Team,DC=example"
    name = add("claim_name=groups", f"group_policy={group}=readwrite", "group_policy=/guests=readonly")

    def write(client):
        return error_of(lambda: client.put_object(Bucket=bucket, Key="k"))

    member = s3_of(provider.token("", groups=["other", group]))
    assert write(member) is None
    assert write(s3_of(provider.token("", groups=["/guests", "readwrite"]))) == "AccessDenied"
    assert error_of(lambda: assume(provider.token("", groups=["readwrite", "CN=Data Team"]))) == "AccessDenied"

    # Another group has the policy now, so the provider as a whole still allows it.
    cli("admin", "idp", "openid", "update", "it", name, f"group_policy={group}=", "group_policy=/ops=readwrite")
    wait_for(lambda: write(member) is not None, "the credentials of the removed group end", 10)
    shown = cli.json("admin", "idp", "openid", "get", "it", name)[0]
    assert shown["groupPolicies"] == {"/guests": ["readonly"], "/ops": ["readwrite"]}


@pytest.mark.ci
def test_stored_keys_need_no_provider(cli, provider, add, tmp_path):
    provider.issuer = "https://localhost:1/cluster"
    old, new = provider.keys
    keys = tmp_path / "keys.json"
    keys.write_text(json.dumps({"keys": [old.public()]}))
    name = add(f"jwks_file={keys}", "allowed_policies=readonly")
    assert error_of(lambda: assume(provider.token("readonly", old))) is None
    assert error_of(lambda: assume(provider.token("readonly", new))) == "InvalidIdentityToken"

    keys.write_text(json.dumps({"keys": [new.public() | {"d": "AQAB"}]}))
    assert "private key" in cli.run("admin", "idp", "openid", "update", "it", name, f"jwks_file={keys}").stderr
    keys.write_text(json.dumps({"keys": [new.public()]}))
    cli("admin", "idp", "openid", "update", "it", name, f"jwks_file={keys}")
    assert error_of(lambda: assume(provider.token("readonly", new))) is None
    wait_for(lambda: error_of(lambda: assume(provider.token("readonly", old))) == "InvalidIdentityToken", "the old key ends", 10)


def test_a_provider_behind_a_proxy_whose_discovery_url_has_a_query(own_store, provider, tmp_path):
    certificate, key = tmp_path / "public.pem", tmp_path / "private.pem"
    subprocess.run(["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=localhost", "-days", "2",
                    "-addext", "subjectAltName=DNS:localhost", "-addext", "basicConstraints=CA:FALSE",
                    "-out", certificate, "-keyout", key], check=True, capture_output=True)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(certificate, key)
    # Nothing listens there: only the proxy answers for it.
    provider.issuer = "https://localhost:1"
    discovery = "/.well-known/openid-configuration?appid=7"
    documents = {discovery: {"issuer": provider.issuer, "jwks_uri": f"{provider.issuer}/keys"},
                 "/keys": {"keys": [provider.keys[0].public()]}}
    tunnels = []

    class Proxy(socketserver.StreamRequestHandler):
        def handle(self):
            tunnels.append(b"".join(iter(self.rfile.readline, b"\r\n")).decode())
            self.wfile.write(b"HTTP/1.1 200 OK\r\n\r\n")
            with tls.wrap_socket(self.connection, server_side=True) as inner, inner.makefile("rb") as lines:
                path = list(iter(lines.readline, b"\r\n"))[0].split()[1].decode()
                body = json.dumps(documents[path])
                inner.sendall(f"HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode())

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Proxy) as proxy:
        threading.Thread(target=proxy.serve_forever, daemon=True).start()
        store = own_store(env={"LAKEPORT_IDENTITY_PROXY": f"http://lake:open-sesame@127.0.0.1:{proxy.server_address[1]}",
                               "LAKEPORT_CA_FILE": str(certificate), "NO_PROXY": "127.0.0.1", "no_proxy": "127.0.0.1"})
        store.cli("admin", "idp", "openid", "add", "it", "sso", f"config_url={provider.issuer}{discovery}",
                  f"client_id={APPLICATION}", "allowed_policies=readonly")
        form = {"Action": "AssumeRoleWithWebIdentity", "Version": "2011-06-15", "WebIdentityToken": provider.token("readonly")}
        response = requests.post(store.endpoint, data=form, timeout=60)
        proxy.shutdown()
    assert response.ok, response.text
    assert tunnels and all(head.startswith("CONNECT localhost:1 ") and "Basic " in head for head in tunnels)
    assert "open-sesame" not in store.log()


def test_groups_that_entra_has_left_out_are_named_as_the_cause(provider, add):
    add("claim_name=groups", "allowed_policies=readwrite")
    with pytest.raises(ClientError, match="too many"):
        assume(provider.token("", _claim_names={"groups": "src1"}))


def test_staff_sign_in_with_both_issuers_of_ad_fs(provider, add):
    alias = f"{provider.issuer}/adfs/services/trust"
    provider.metadata = {"access_token_issuer": alias}
    add("allowed_policies=readonly")
    assert all(assume(provider.token("readonly", iss=issuer))["Credentials"] for issuer in (provider.issuer, alias))
    with pytest.raises(ClientError, match="issuer"):
        assume(provider.token("readonly", iss=""))


def test_the_access_token_issuer_of_ad_fs_counts_only_for_its_own_policies(own_store, provider):
    store, other, alias = own_store(n_drives=1), Provider(), f"{provider.issuer}/adfs/services/trust"
    for name, issuer in ("acme", provider), ("other", other):
        issuer.metadata = {"access_token_issuer": alias}
        store.cli("recipient", "create", f"it/{name}")
        store.cli("recipient", "token", "create", f"it/{name}", "--issuer", issuer.issuer, "--audience", APPLICATION, "--subject", name)
    shares = f"{store.endpoint}/_delta-sharing/v1/shares"
    tokens = [signer.token("", iss=alias, sub=name) for signer in (provider, other) for name in ("acme", "other")]
    assert [call(shares, token).status_code for token in tokens] == [200, 401, 401, 200]
    other.server.shutdown()


def test_the_console_reads_groups_at_the_userinfo_endpoint(console_store, provider):
    store = console_store(n_drives=1)
    provider.metadata = {f"{name}_endpoint": f"{provider.issuer}/{name}" for name in ("authorization", "token", "userinfo")}
    store.cli("admin", "idp", "openid", "add", "it", "okta", f"config_url={provider.issuer}", f"client_id={APPLICATION}",
              "claim_name=groups", "allowed_policies=diagnostics")
    for subject, status in ("anna", 200), ("somebody else", 403):
        with requests.Session() as browser:
            started = browser.get(f"{store.console}/oidc/start?provider=okta", allow_redirects=False)
            asked = dict(parse_qsl(urlsplit(started.headers["location"]).query))
            provider.documents = {"/token": {"id_token": provider.token("", nonce=asked["nonce"]), "access_token": "opaque"},
                                  "/userinfo": {"sub": subject, "groups": ["diagnostics"]}}
            ended = browser.get(asked["redirect_uri"], params={"code": "c", "state": asked["state"]}, allow_redirects=False)
            assert ended.is_redirect, ended.text
            token = {"x-csrf-token": browser.get(f"{store.console}/api/session").json()["csrfToken"]}
            assert browser.get(f"{store.console}/api/admin/info", headers=token).status_code == status
