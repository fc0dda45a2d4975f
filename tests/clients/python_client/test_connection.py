"""The Python client with TLS, a proxy, a server that is down or slow, and responses that are lost."""

import json
import threading

import lakeport
import pytest
from conftest import ACCESS_KEY, ENDPOINT, SECRET_KEY
from harness.balancer import Authority
from harness.proxy import HOST, Proxy, Response
from harness.store import EXPLICIT_ROOT, free_port
from lakeport import Client, _transport, models, save_profile

from python_client.owner import lake, unique  # noqa: F401
from python_client.test_client import status

# ruff: noqa: F811

LOST = None


class Scripted(Proxy):
    """Each of the next requests meets one of `faults`, a function of the request."""

    def __init__(self, folder):
        super().__init__(folder)
        self.target, self.faults, self.requests = int(ENDPOINT.rpartition(":")[2]), [], []

    def respond(self, request):
        self.requests.append(request)
        return self.faults.pop(0)(request) if self.faults else request.send(self.target)

    def delivers_but_answers(self, answer):
        return lambda request: request.send(self.target) and answer


def json_response(status, content, headers=""):
    body = json.dumps(content)
    return Response(status, f"HTTP/1.1 {status} -\r\n{headers}Content-Length: {len(body)}\r\n\r\n{body}".encode())


@pytest.fixture(autouse=True)
def pauses(monkeypatch):
    """Records the client's pauses instead of waiting."""
    recorded = []
    monkeypatch.setattr(_transport, "sleep", recorded.append)
    return recorded


@pytest.fixture
def proxy(tmp_path):
    proxy = Scripted(tmp_path)
    yield proxy
    proxy.close()


@pytest.fixture
def client(proxy):
    with Client(proxy.endpoint, ACCESS_KEY, SECRET_KEY) as client:
        yield client


@pytest.fixture
def name(lake):
    return lake.recipients.put(models.RecipientSpec(name=unique("customer"))).recipient.name


@pytest.mark.parametrize("answer", [pytest.param(LOST, marks=pytest.mark.ci), Response.error(502)], ids=["lost", "502"])
def test_a_lost_response_is_repeated_only_where_that_is_safe(lake, client, proxy, answer, tmp_path):
    def lose(call, *args):
        proxy.faults = [proxy.delivers_but_answers(answer)]
        return call(*args)

    name = unique("customer")
    assert lose(client.recipients.put, models.RecipientSpec(name=name)).recipient == lose(client.recipients.get, name)

    with pytest.raises(lakeport.OutcomeUnknown, match="list the tokens"):
        lose(client.tokens.create, name)
    (first,) = lake.tokens.list(name)

    rotated = lose(client.tokens.rotate, name)
    assert [token.token_id for token in lake.tokens.list(name)] == [first.token_id, rotated.token_id]
    save_profile(rotated, tmp_path / "profile")
    assert status(tmp_path / "profile") == 200

    lose(client.tokens.remove, first.token_id)
    lose(client.recipients.remove, name)
    assert name not in [recipient.name for recipient in lake.recipients.list()]


def test_a_conflict_with_the_lost_attempt_is_no_refusal(lake, client, proxy, name):
    proxy.faults = [proxy.delivers_but_answers(LOST)]
    with pytest.raises(lakeport.OutcomeUnknown) as unknown:
        client.recipients.put(models.RecipientSpec(name=name, description="new"), if_revision=lake.recipients.get(name).revision)
    assert unknown.value.code == "Changed" and lake.recipients.get(name).description == "new"


def test_any_request_is_repeated_if_the_server_did_nothing(lake, client, proxy, name, pauses):
    starting = json_response(503, {"error": {"code": "NodeStarting", "message": "starting"}}, "x-lakeport-starting: true\r\n")
    throttled = json_response(429, {"error": {"code": "SlowDown", "message": "slow down"}}, "Retry-After: 3\r\n")
    proxy.faults = [lambda _: starting, lambda _: throttled]
    token = client.tokens.create(name)
    assert [one.token_id for one in lake.tokens.list(name)] == [token.token_id] and pauses[1] == 3


def test_retries_end_with_the_outcome(client, proxy, name, pauses):
    proxy.faults = [lambda _: LOST] * 14
    with pytest.raises(lakeport.Unavailable, match="NoResponse"):
        client.recipients.remove.dry_run(name)
    with pytest.raises(lakeport.OutcomeUnknown, match="NoResponse"):
        client.recipients.remove(name)
    assert len(proxy.requests) == 14 and len(pauses) == 12


def test_a_closed_port_changes_nothing(pauses):
    with pytest.raises(lakeport.Unavailable, match=r"could not connect to http://127.0.0.1:\d+: .*refused") as failed:
        Client(f"http://127.0.0.1:{free_port()}", ACCESS_KEY, SECRET_KEY, retries=2).tokens.create("acme")
    assert failed.value.code == "ConnectionFailed" and len(pauses) == 2


def test_a_server_that_does_not_answer_times_out(proxy, name):
    released = threading.Event()
    proxy.faults = [lambda _: released.wait() and LOST]
    with pytest.raises(lakeport.OutcomeUnknown, match="timed out"):
        Client(proxy.endpoint, ACCESS_KEY, SECRET_KEY, timeout=0.2).tokens.create(name)
    released.set()


def test_a_redirect_is_not_followed(client, proxy):
    proxy.faults = [lambda _: json_response(307, {}, f"Location: {proxy.endpoint}/elsewhere\r\n")]
    with pytest.raises(lakeport.Unavailable, match="status 307"):
        client.shares.list()
    assert len(proxy.requests) == 1


def test_the_fields_of_a_newer_server_are_kept_but_not_printed(client, proxy, tmp_path):
    table = {"name": "t", "delta": "s3://b/t", "options": {"newRestriction": "x"}}
    config = {"name": "newer", "schemas": [{"name": "s", "tables": [table]}]}
    proxy.faults = [lambda _: json_response(200, config)]
    edited = client.shares.config("newer")
    edited.schemas[0].tables[0].options.history = table["options"]["history"] = True
    with pytest.raises(lakeport.Refused, match="newRestriction"):
        client.shares.put(edited)
    assert json.loads(proxy.requests[-1].wire.partition(b"\r\n\r\n")[2]) == config

    profile = {"shareCredentialsVersion": 3, "endpoint": "https://share.example", "newSecret": "hush"}
    issued = {"tokenId": "1", "recipient": "acme", "type": "newer", "description": "", "profile": profile}
    proxy.faults = [lambda _: json_response(201, issued), lambda _: json_response(201, {"token": "hush"})]
    token = client.tokens.create("acme")
    save_profile(token, tmp_path / "profile")
    assert json.loads((tmp_path / "profile").read_text()) == profile and "hush" not in repr(token)
    with pytest.raises(lakeport.OutcomeUnknown, match="InvalidResponse") as unknown:
        client.tokens.create("acme")
    assert "hush" not in f"{unknown.value} {unknown.value.__cause__}"


def test_tls_with_a_private_authority(own_store, tmp_path, monkeypatch, pauses):
    authority = Authority(tmp_path / "ca")
    authority.issue(tmp_path / "certs")
    with monkeypatch.context() as patch:
        patch.setenv("SSL_CERT_FILE", str(authority.file))
        store = own_store(n_drives=1, scheme="https", args=["--certs-dir", str(tmp_path / "certs")])
        assert Client(store.endpoint, store.user, store.password).shares.list() == []
    assert Client(store.endpoint, store.user, store.password, ca_file=authority.file).shares.list() == []
    with pytest.raises(lakeport.Unavailable, match="(?s)is not trusted.*ca_file"):
        Client(store.endpoint, store.user, store.password).tokens.create("acme")
    with pytest.raises(lakeport.Unavailable, match="does not use TLS"):
        Client(ENDPOINT.replace("http:", "https:"), ACCESS_KEY, SECRET_KEY).tokens.create("acme")
    assert pauses == []


def test_the_proxy_of_the_environment_is_used(proxy, name, own_store, monkeypatch):
    proxy.target = own_store(n_drives=1, env=EXPLICIT_ROOT).port
    monkeypatch.setenv("https_proxy", proxy.url)
    assert Client(f"https://{HOST}:443", ACCESS_KEY, SECRET_KEY, ca_file=proxy.certificate).recipients.list() == []
    assert proxy.heads[0].startswith(f"CONNECT {HOST}:443") and "proxy-authorization: basic" in proxy.heads[0].lower()
    monkeypatch.setenv("http_proxy", proxy.url)
    monkeypatch.setenv("no_proxy", "127.0.0.1,localhost")
    assert Client(ENDPOINT, ACCESS_KEY, SECRET_KEY).recipients.get(name).name == name and len(proxy.heads) == 1


@pytest.mark.parametrize("endpoint", ["localhost:9000", "s3://lake", "http://me:hush@localhost", "http://localhost/x", "http://[hush"])
def test_an_endpoint_is_a_scheme_a_host_and_a_port(endpoint):
    with pytest.raises(ValueError, match="http://HOST") as refused:
        Client(endpoint, ACCESS_KEY, SECRET_KEY)
    assert "hush" not in str(refused.value)
