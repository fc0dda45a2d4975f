"""Temporary credentials for whom an identity provider knows: a provider of our own, and clients that bring its tokens."""

import base64
import hashlib
import hmac
import json
import threading
import time
import uuid
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import boto3
import pytest
import requests
from botocore.config import Config
from botocore.exceptions import ClientError
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, padding, rsa
from cryptography.hazmat.primitives.asymmetric.utils import decode_dss_signature
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from minio import Minio
from minio.credentials import WebIdentityProvider

from conftest import ENDPOINT

APPLICATION = "lakeport-interop"
ROLE = {"RoleArn": "arn:aws:iam::000000000000:role/any", "RoleSessionName": "interop"}


def encoded(data):
    if not isinstance(data, bytes):
        data = json.dumps(data).encode()
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


def number(n):
    return encoded(n.to_bytes((n.bit_length() + 7) // 8, "big"))


class RsaKey:
    algorithm = "RS256"

    def __init__(self):
        self.id = uuid.uuid4().hex
        self.private = rsa.generate_private_key(public_exponent=65537, key_size=2048)

    def public(self):
        numbers = self.private.public_key().public_numbers()
        return {"kty": "RSA", "use": "sig", "alg": "RS256", "kid": self.id, "n": number(numbers.n), "e": number(numbers.e)}

    def sign(self, message):
        return self.private.sign(message, padding.PKCS1v15(), hashes.SHA256())


class EcKey:
    algorithm = "ES256"

    def __init__(self):
        self.id = uuid.uuid4().hex
        self.private = ec.generate_private_key(ec.SECP256R1())

    def public(self):
        numbers = self.private.public_key().public_numbers()
        x, y = (encoded(n.to_bytes(32, "big")) for n in (numbers.x, numbers.y))
        return {"kty": "EC", "crv": "P-256", "use": "sig", "kid": self.id, "x": x, "y": y}

    def sign(self, message):
        r, s = decode_dss_signature(self.private.sign(message, ec.ECDSA(hashes.SHA256())))
        return r.to_bytes(32, "big") + s.to_bytes(32, "big")


class Provider:
    """An OpenID Connect provider, as far as a server sees one."""

    def __init__(self):
        self.keys = [RsaKey(), EcKey()]
        self.discovery = "/.well-known/openid-configuration"
        # More fields of the discovery document, and more documents by their paths.
        self.metadata, self.documents = {}, {}
        provider = self

        class Handler(BaseHTTPRequestHandler):
            def do_GET(self):
                documents = {
                    provider.discovery: {"issuer": provider.issuer, "jwks_uri": f"{provider.issuer}/keys"} | provider.metadata,
                    "/keys": {"keys": [key.public() for key in provider.keys]},
                } | provider.documents
                body = json.dumps(documents.get(self.path, {})).encode()
                self.send_response(200 if self.path in documents else 404)
                self.send_header("Content-Length", str(len(body)))
                self.end_headers()
                self.wfile.write(body)

            def do_POST(self):
                self.rfile.read(int(self.headers["Content-Length"]))
                self.do_GET()

            def log_message(self, *_):
                pass

        self.server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self.issuer = f"http://127.0.0.1:{self.server.server_port}"
        threading.Thread(target=self.server.serve_forever, daemon=True).start()

    def claims(self, policy, **more):
        now = int(time.time())
        return {"iss": self.issuer, "aud": APPLICATION, "sub": "anna", "policy": policy, "iat": now, "exp": now + 1200} | more

    def token(self, policy, key=None, **more):
        key = key or self.keys[0]
        message = encoded({"alg": key.algorithm, "typ": "JWT", "kid": key.id}) + "." + encoded(self.claims(policy, **more))
        return message + "." + encoded(key.sign(message.encode()))


@pytest.fixture
def provider(cli):
    made = Provider()
    made.name = f"idp-{uuid.uuid4().hex[:12]}"
    cli("admin", "idp", "openid", "add", "it", made.name, f"config_url={made.issuer}", f"client_id={APPLICATION}",
        "allowed_policies=reader-*,tablesReadOnly,readonly")
    yield made
    cli.run("admin", "idp", "openid", "rm", "it", made.name)
    made.server.shutdown()


@pytest.mark.parametrize("path", ["/metadata/oidc.json?tenant=7", "/.well-known/oauth-authorization-server"])
def test_a_discovery_document_may_have_any_url(cli, provider, path):
    provider.discovery = path
    update = ("admin", "idp", "openid", "update", "it", provider.name)
    assert "404" in cli.run(*update, f"config_url={provider.issuer}/nothing").stderr
    assert cli.json(*update, f"config_url={provider.issuer}{path}")[0]["configUrl"] == provider.issuer + path
    form = {"Action": "AssumeRoleWithWebIdentity", "Version": "2011-06-15", "WebIdentityToken": provider.token("readonly")}
    assert requests.post(ENDPOINT, data=form, timeout=60).status_code == 200


@pytest.fixture
def policy(cli, bucket, tmp_path):
    """Lets objects below `t/` of the bucket be read."""
    name = f"reader-{bucket}"
    statement = {"Effect": "Allow", "Action": "s3:GetObject", "Resource": f"arn:aws:s3:::{bucket}/t/*"}
    document = tmp_path / "policy.json"
    document.write_text(json.dumps({"Version": "2012-10-17", "Statement": [statement]}))
    cli("admin", "policy", "create", "it", name, str(document))
    yield name
    cli.run("admin", "policy", "delete", "it", name)


def assume(token, **more):
    """What a program gets that has a token and nothing else."""
    config = Config(retries={"total_max_attempts": 1})
    sts = boto3.client("sts", endpoint_url=ENDPOINT, region_name="us-east-1", config=config)
    return sts.assume_role_with_web_identity(WebIdentityToken=token, **(ROLE | more))


def s3_with(made):
    return boto3.client(
        "s3", endpoint_url=ENDPOINT, region_name="us-east-1", aws_access_key_id=made["AccessKeyId"],
        aws_secret_access_key=made["SecretAccessKey"], aws_session_token=made["SessionToken"],
        config=Config(signature_version="s3v4", retries={"total_max_attempts": 1}))


def code(call):
    with pytest.raises(ClientError) as e:
        call()
    return e.value.response["Error"]["Code"]


def ends_within_a_second(call, since):
    """The error that a call comes to have."""
    with pytest.raises(ClientError) as e:
        while call():
            assert time.monotonic() - since < 1.0, "rights were there for a second after they were taken back"
    return e.value.response["Error"]["Code"]


@pytest.mark.ci
@pytest.mark.parametrize("kind", [0, 1], ids=["RS256", "ES256"])
def test_a_token_opens_what_its_policy_allows(s3, bucket, provider, policy, kind):
    for key in ("t/a", "u/a"):
        s3.put_object(Bucket=bucket, Key=key, Body=b"x")
    answer = assume(provider.token(policy, provider.keys[kind]), DurationSeconds=900)
    assert answer["SubjectFromWebIdentityToken"] == "anna"
    assert (answer["Audience"], answer["Provider"]) == (APPLICATION, provider.issuer)
    assert 890 < answer["Credentials"]["Expiration"].timestamp() - time.time() < 901
    mine = s3_with(answer["Credentials"])
    assert mine.get_object(Bucket=bucket, Key="t/a")["Body"].read() == b"x"
    assert code(lambda: mine.get_object(Bucket=bucket, Key="u/a")) == "AccessDenied"
    assert code(lambda: mine.put_object(Bucket=bucket, Key="t/a", Body=b"y")) == "AccessDenied"


def test_credentials_end_with_the_token(provider, policy):
    made = assume(provider.token(policy, exp=int(time.time()) + 300), DurationSeconds=3600)["Credentials"]
    assert 290 < made["Expiration"].timestamp() - time.time() < 301


def test_tokens_that_are_refused(provider, policy):
    rsa_key, now = provider.keys[0], int(time.time())
    refused = lambda token: code(lambda: assume(token))
    assert refused(provider.token(policy, aud="another")) == "InvalidIdentityToken"
    assert refused(provider.token(policy, iss="https://id.example.net")) == "InvalidIdentityToken"
    assert refused(provider.token(policy, exp=now - 1)) == "ExpiredTokenException"
    assert refused(provider.token("no-such-policy")) == "AccessDenied"
    assert refused("x.y.z") == "InvalidIdentityToken"

    foreign = RsaKey()
    assert refused(provider.token(policy, foreign)) == "InvalidIdentityToken"
    foreign.id = rsa_key.id
    assert refused(provider.token(policy, foreign)) == "InvalidIdentityToken"

    # What anybody can sign who knows the public key, or nothing.
    claims = encoded(provider.claims(policy))
    unsigned = encoded({"alg": "none", "kid": rsa_key.id}) + "." + claims
    assert refused(unsigned + ".") == "InvalidIdentityToken"
    message = encoded({"alg": "HS256", "kid": rsa_key.id}) + "." + claims
    public = rsa_key.private.public_key()
    for secret in (public.public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo), json.dumps(rsa_key.public()).encode()):
        signature = hmac.new(secret, message.encode(), hashlib.sha256).digest()
        assert refused(f"{message}.{encoded(signature)}") == "InvalidIdentityToken"


def test_new_keys_are_found(provider, policy):
    assume(provider.token(policy))
    provider.keys = [RsaKey()]
    until = time.monotonic() + 30
    while True:
        try:
            assume(provider.token(policy))
            break
        except ClientError as e:
            assert e.response["Error"]["Code"] == "InvalidIdentityToken", e
            assert time.monotonic() < until, "the new key is not found"
            time.sleep(0.1)


def test_disabling_a_provider_ends_what_it_gave(cli, s3, bucket, provider, policy):
    s3.put_object(Bucket=bucket, Key="t/a", Body=b"x")
    token = provider.token(policy)
    mine = s3_with(assume(token)["Credentials"])
    assert mine.get_object(Bucket=bucket, Key="t/a")["Body"].read() == b"x"
    cli("admin", "idp", "openid", "disable", "it", provider.name)
    disabled = time.monotonic()
    assert ends_within_a_second(lambda: mine.get_object(Bucket=bucket, Key="t/a"), disabled) == "InvalidAccessKeyId"
    assert code(lambda: assume(token)) == "InvalidIdentityToken"
    cli("admin", "idp", "openid", "enable", "it", provider.name)
    assume(token)


def test_a_role_gives_the_same_to_all(cli, s3, bucket, policy, provider):
    s3.put_object(Bucket=bucket, Key="t/a", Body=b"x")
    updated = cli.json("admin", "idp", "openid", "update", "it", provider.name, f"role_policy={policy}", "subjects=*")[0]
    made = assume(provider.token("no-such-policy"), RoleArn=updated["roleArn"])["Credentials"]
    assert s3_with(made).get_object(Bucket=bucket, Key="t/a")["Body"].read() == b"x"
    other = updated["roleArn"] + "-other"
    assert code(lambda: assume(provider.token(policy), RoleArn=other)) == "AccessDenied"


def test_a_token_gives_only_policies_that_are_allowed(cli, s3, bucket, provider, policy):
    s3.put_object(Bucket=bucket, Key="t/a", Body=b"x")
    # A group that somebody made for themselves.
    assert code(lambda: assume(provider.token("consoleAdmin"))) == "AccessDenied"
    mine = s3_with(assume(provider.token([policy, "consoleAdmin"]))["Credentials"])
    assert mine.get_object(Bucket=bucket, Key="t/a")["Body"].read() == b"x"
    assert code(lambda: mine.put_object(Bucket=bucket, Key="t/a", Body=b"y")) == "AccessDenied"

    cli("admin", "idp", "openid", "update", "it", provider.name, "allowed_policies=analysts")
    narrowed = time.monotonic()
    assert ends_within_a_second(lambda: mine.get_object(Bucket=bucket, Key="t/a"), narrowed) == "AccessDenied"
    assert code(lambda: assume(provider.token(policy))) == "AccessDenied"


def test_a_role_is_for_the_subjects_that_are_named(cli, s3, bucket, provider, policy):
    s3.put_object(Bucket=bucket, Key="t/a", Body=b"x")
    update = ("admin", "idp", "openid", "update", "it", provider.name)
    forgotten = cli.run(*update, f"role_policy={policy}")
    assert forgotten.returncode != 0 and "subjects=" in forgotten.stderr, forgotten
    cli(*update, f"role_policy={policy}", "subjects=repo:acme/*")
    token = lambda subject: provider.token("", sub=subject)
    assert code(lambda: assume(token("repo:acme2/lake:main"))) == "AccessDenied"
    mine = s3_with(assume(token("repo:acme/lake:main"))["Credentials"])
    assert mine.get_object(Bucket=bucket, Key="t/a")["Body"].read() == b"x"

    cli(*update, "subjects=repo:acme/site:*")
    narrowed = time.monotonic()
    assert ends_within_a_second(lambda: mine.get_object(Bucket=bucket, Key="t/a"), narrowed) == "InvalidAccessKeyId"


def test_minio(s3, bucket, provider, policy):
    s3.put_object(Bucket=bucket, Key="t/a", Body=b"x")
    told = lambda: {"access_token": provider.token(policy), "expires_in": "1200"}
    identity = WebIdentityProvider(jwt_provider_func=told, sts_endpoint=ENDPOINT)
    mine = Minio(ENDPOINT.removeprefix("http://"), credentials=identity, secure=False, region="us-east-1")
    assert mine.get_object(bucket, "t/a").read() == b"x"


@pytest.mark.ci
def test_the_catalog_takes_the_token_itself(provider):
    def status(token):
        headers = {"Authorization": f"Bearer {token}"}
        return requests.get(f"{ENDPOINT}/_iceberg/v1/warehouses", headers=headers, timeout=30).status_code

    assert status(provider.token("tablesReadOnly")) == 200
    assert status(provider.token("readonly")) == 403
    assert status(provider.token("tablesReadOnly", RsaKey())) == 401
