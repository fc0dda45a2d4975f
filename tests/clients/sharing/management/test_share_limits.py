"""Rate, concurrency and bandwidth limits of recipients, and the throttling of wrong tokens."""

import json
import os
import random
import socket
import time
from concurrent.futures import ThreadPoolExecutor
from urllib.parse import urlsplit

import boto3
import delta_sharing
import pyarrow as pa
import pytest
import requests
from botocore.config import Config
from botocore.exceptions import ClientError
from deltalake import write_deltalake
from harness.gauges import metric
from harness.store import Store, wait_for
from pyiceberg.catalog import load_catalog

N_SMALL, LARGE_BYTES = 2, 600_000


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    store = Store(tmp_path_factory.mktemp("limits")).start()
    try:
        store.s3().create_bucket(Bucket="lake")
        small = pa.table({"n": range(N_SMALL), "p": range(N_SMALL)})
        write_deltalake("s3://lake/small", small, partition_by=["p"], storage_options=store.storage_options())
        noise = random.Random(1)
        large = pa.table({"b": [noise.randbytes(1_000) for _ in range(LARGE_BYTES // 1_000)]})
        write_deltalake("s3://lake/large", large, storage_options=store.storage_options())
        store.cli("table", "share", "create", "it/s", "s", "small:delta:lake:small")
        store.cli("table", "share", "update", "it/s", "--add", "s:large:delta:lake:large")
        yield store
    finally:
        store.close()


def change(store, *words):
    """Runs a command, and reads control state so that the node does not wait for its next refresh to see the change."""
    store.cli(*words)
    store.cli("table", "share", "list", "it")


class Token:
    def __init__(self, store, *flags, recipient=None):
        words = ["recipient", "token", "create", f"it/{recipient}"] if recipient else ["table", "share", "token", "create", "it/s"]
        made = store.cli_json(*words, *flags)[0]
        self.id, self.profile, self.path = made["tokenId"], made["profile"], store.home / f"{made['tokenId']}.share"
        self.path.write_text(json.dumps(self.profile))
        self.http = requests.Session()
        self.http.headers["Authorization"] = f"Bearer {self.profile['bearerToken']}"

    def shares(self):
        return self.http.get(f"{self.profile['endpoint']}/shares")

    def first_refusal(self, ask=None):
        responses = ((ask or self.shares)() for _ in range(200))
        return next((response for response in responses if response.status_code != 200), None)

    def file_url(self, table="large"):
        lines = self.http.post(f"{self.profile['endpoint']}/shares/s/schemas/s/tables/{table}/query", json={}).text.splitlines()
        return json.loads(lines[2])["file"]["url"]


def refusals(store):
    return metric(store, "lakeport_sharing_rate_limited_total")


@pytest.mark.ci
def test_a_token_over_its_rate_is_refused_in_each_protocol_until_the_limit_is_raised(store):
    token, other = Token(store, "--max-requests-per-second", "1"), Token(store)
    refused = token.first_refusal()
    assert (refused.status_code, refused.headers["Retry-After"], refused.json()["errorCode"]) == (429, "1", "RESOURCE_EXHAUSTED")
    assert "token limit of 1 requests per second" in refused.json()["message"]
    refused = token.first_refusal(lambda: token.http.get(f"{token.profile['icebergEndpoint']}/v1/config?warehouse=s"))
    assert (refused.status_code, refused.headers["Retry-After"]) == (429, "1")
    assert refused.json()["error"]["type"] == "TooManyRequestsException"
    assert [other.shares().status_code for _ in range(10)] == [200] * 10
    change(store, "table", "share", "token", "update", "it", token.id, "--max-requests-per-second", "0")
    assert [token.shares().status_code for _ in range(10)] == [200] * 10


@pytest.mark.ci
def test_the_tokens_of_a_recipient_share_its_concurrency(store):
    store.cli("recipient", "create", "it/acme", "--share", "s")
    first, second = Token(store, recipient="acme"), Token(store, recipient="acme")
    url = first.file_url()
    change(store, "recipient", "update", "it/acme", "--max-concurrency", "1", "--max-bytes-per-second", "10000")
    with requests.get(url, stream=True):
        refused = second.shares()
        assert refused.status_code == 429 and "recipient limit of 1 concurrent" in refused.text
    wait_for(lambda: second.shares().status_code == 200, "the closed download frees its slot")
    assert [second.shares().status_code for _ in range(20)] == [200] * 20


@pytest.mark.ci
@pytest.mark.parametrize("scope", ["token", "recipient", "global"])
def test_settings_apply_to_existing_tokens(store, scope):
    token, name = Token(store), f"delta_sharing.limit.{scope}.requests"
    assert store.cli("admin", "config", "set", "it", name, "many", check=False).returncode == 2
    change(store, "admin", "config", "set", "it", name, "1")
    try:
        assert f"the {scope} limit" in token.first_refusal().text
    finally:
        change(store, "admin", "config", "set", "it", name, "0")
    assert [token.shares().status_code for _ in range(10)] == [200] * 10


@pytest.mark.parametrize("use_delta_format", [False, True])
def test_the_python_client_reads_a_table_under_tight_limits(store, use_delta_format):
    token = Token(store, "--max-requests-per-second", "10", "--max-concurrency", "1")
    token.first_refusal()
    read = delta_sharing.load_as_pandas(f"{token.path}#s.s.small", use_delta_format=use_delta_format)
    assert sorted(read["n"]) == list(range(N_SMALL))


def test_downloads_are_paced_and_follow_changes(store):
    token = Token(store, "--max-bytes-per-second", str(LARGE_BYTES // 2))
    url, began = token.file_url(), time.monotonic()
    whole = requests.get(url).content
    # The first second's worth is a burst. A slow machine only takes longer.
    assert len(whole) > LARGE_BYTES and time.monotonic() - began >= 1

    change(store, "table", "share", "token", "update", "it", token.id, "--max-bytes-per-second", "1000")
    with requests.get(url, stream=True, timeout=30) as download:
        change(store, "table", "share", "token", "update", "it", token.id, "--max-bytes-per-second", "0")
        assert download.content == whole

    change(store, "table", "share", "token", "update", "it", token.id, "--max-bytes-per-second", "1000")
    with requests.get(url, stream=True, timeout=30) as download:
        change(store, "table", "share", "token", "remove", "it", token.id)
        with pytest.raises(requests.exceptions.ChunkedEncodingError):
            download.content  # noqa: B018


def test_vended_credentials_have_the_limits_of_their_token(store):
    token = Token(store)
    catalog = load_catalog("s", uri=token.profile["icebergEndpoint"], token=token.profile["bearerToken"], warehouse="s")
    table = catalog.load_table("s.large")
    io = table.io.properties
    s3 = boto3.client("s3", endpoint_url=store.endpoint, region_name="us-east-1", aws_access_key_id=io["s3.access-key-id"],
                      aws_secret_access_key=io["s3.secret-access-key"], aws_session_token=io["s3.session-token"],
                      config=Config(s3={"addressing_style": "path"}))
    key = urlsplit(next(iter(table.scan().plan_files())).file.file_path).path[1:]
    change(store, "table", "share", "token", "update", "it", token.id, "--max-concurrency", "1", "--max-bytes-per-second", "10000")
    body = s3.get_object(Bucket="lake", Key=key)["Body"]
    assert token.shares().status_code == 429
    change(store, "table", "share", "token", "update", "it", token.id, "--max-bytes-per-second", "0")
    assert len(body.read()) > LARGE_BYTES
    with pytest.raises(ClientError, match="AccessDenied"):
        s3.get_object(Bucket="lake", Key="small/_delta_log/00000000000000000000.json")


def test_a_flood_waits_for_turns_and_is_not_refused(store):
    flood, quiet = Token(store, "--max-bytes-per-second", "500000"), Token(store)
    url, before = urlsplit(flood.file_url()), refusals(store)
    held = [socket.create_connection((url.hostname, url.port)) for _ in range(4 + os.cpu_count())]
    for connection in held:
        connection.sendall(f"GET {url.path}?{url.query} HTTP/1.1\r\nHost: {url.netloc}\r\n\r\n".encode())

    def is_held_back():
        with ThreadPoolExecutor(len(held)) as pool:
            assert {response.status_code for response in pool.map(Token.shares, [quiet] + [flood] * 50)} == {200}
        return 'lakeport_sharing_delays_total{limit="fairness"}' in store.get("/_lakeport/metrics")[1]

    try:
        assert all(connection.recv(12) == b"HTTP/1.1 200" for connection in held)
        wait_for(is_held_back, "the flood takes turns")
    finally:
        for connection in held:
            connection.close()
    assert refusals(store) == before


def test_guessing_is_throttled_and_locks_nobody_out(store):
    valid, revoked = Token(store), Token(store)
    change(store, "table", "share", "token", "remove", "it", revoked.id)
    assert revoked.shares().status_code == 401
    store.cli("recipient", "create", "it/oauth", "--share", "s")
    client = store.cli_json("recipient", "token", "create", "it/oauth", "--type", "oauth")[0]["profile"]
    noise, http = random.Random(2), requests.Session()

    def guess_token():
        return http.get(f"{valid.profile['endpoint']}/shares", headers={"Authorization": f"Bearer dapi{noise.randbytes(32).hex()}"})

    def sign_in(secret=None):
        return http.post(client["tokenEndpoint"], auth=(client["clientId"], secret or noise.randbytes(32).hex()),
                         data={"grant_type": "client_credentials"})

    assert guess_token().status_code == 401
    for guess in (guess_token, sign_in):
        throttled = next(response for response in (guess() for _ in range(500)) if response.status_code != 401)
        assert (throttled.status_code, throttled.headers["Retry-After"]) == (429, "1")
    assert valid.shares().status_code == sign_in(client["clientSecret"]).status_code == 200
    assert revoked.shares().status_code == 401
