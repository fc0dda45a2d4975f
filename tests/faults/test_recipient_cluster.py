"""Recipients on several nodes, behind a proxy, and across restarts and key rotations."""

import json
import secrets
import time
from concurrent.futures import ThreadPoolExecutor

import boto3
import pyarrow as pa
import pytest
import requests
from botocore.exceptions import ClientError
from deltalake import write_deltalake
from harness.recipient_tools import bearer, call, federated, oidc_provider
from harness.store import wait_for
from test_backup import backup, key_file, lose_metadata

SCHEMA = "/_delta-sharing/v1/shares/sales/schemas/s"


def prepare(store, *flags):
    store.s3().create_bucket(Bucket="lake")
    write_deltalake("s3://lake/t", pa.table({"id": [1]}), storage_options=store.storage_options())
    store.cli("table", "share", "create", "it/sales", "s", "t:delta:lake:t")
    store.cli("recipient", "create", "it/acme", "--share", "sales", *flags)


def login(store, profile, **headers):
    url, form = f"{store.endpoint}/_delta-sharing/v1/oauth/token", {"grant_type": "client_credentials"}
    response = requests.post(url, form, auth=(profile["clientId"], profile["clientSecret"]), headers=headers, timeout=60)
    return {"Authorization": f"Bearer {response.json()['access_token']}"} | headers


def query(store, headers):
    return requests.post(f"{store.endpoint}/_delta-sharing/v1/shares/sales/schemas/s/tables/t/query", json={}, headers=headers, timeout=60)


def file_url(response):
    return next(line["file"]["url"] for line in map(json.loads, response.text.splitlines()) if "file" in line)


@pytest.mark.ci
def test_every_node_agrees(make_cluster):
    nodes = make_cluster(n_nodes=3, n_drives=1).start().nodes
    first, last = nodes[0], nodes[-1]
    prepare(first)
    link = first.cli_json("recipient", "token", "create", "it/acme", "--type", "oauth", "--activation-link")[0]["activationUrl"]
    with ThreadPoolExecutor(9) as pool:
        responses = list(pool.map(lambda node: requests.post(link.replace(first.endpoint, node.endpoint), timeout=60), nodes * 3))
    assert sorted(response.status_code for response in responses) == [200] + [404] * 8

    headers = login(last, next(response for response in responses if response.ok).json())
    wait_for(lambda: "lastUsedAt" in first.cli_json("recipient", "info", "it/acme")[0], "another node knows the use")
    urls = [file_url(query(node, headers)) for node in nodes]

    def statuses():
        return {query(node, headers).status_code for node in nodes} | {requests.get(url, timeout=60).status_code for url in urls}

    first.cli("recipient", "suspend", "it/acme")
    wait_for(lambda: statuses() == {403}, "every node refuses")
    first.cli("recipient", "resume", "it/acme")
    assert statuses() == {200}


def test_repeats_of_a_rotation_know_what_other_nodes_did(make_cluster):
    nodes = make_cluster(n_nodes=4, n_drives=1).start().nodes
    first, last = nodes[0], nodes[-1]
    prepare(first)
    first.cli("recipient", "token", "create", "it/acme")
    rotate = "recipient", "token", "rotate", "it/acme"
    link, key = first.cli_json(*rotate, "--activation-link")[0]["activationUrl"], {"Idempotency-Key": secrets.token_hex(16)}
    links = [link.replace(first.endpoint, node.endpoint) for node in nodes]
    with ThreadPoolExecutor(4) as pool:
        profiles = list(pool.map(lambda one: requests.post(one, headers=key, timeout=60).json(), links))
    (token,) = {profile["bearerToken"] for profile in profiles}
    assert query(last, {"Authorization": f"Bearer {token}"}).ok

    lost, used = (node.cli_json(*rotate)[0] for node in (last, first))
    headers = {"Authorization": f"Bearer {used['token']}"}
    assert used["superseded"] == lost["tokenId"] and query(last, headers).ok
    assert "superseded" not in first.cli_json(*rotate)[0] and query(last, headers).ok


def derived_requests(nodes, token):
    """For each node, a request with the token and with everything that it can be exchanged for. Each returns its status."""
    def post(node, path, **body):
        return call(f"{node.endpoint}{SCHEMA}/{path}", token, "POST", json=body)

    def get_object(node, vended, key):
        keys = [vended["awsTempCredentials"][name] for name in ("accessKeyId", "secretAccessKey", "sessionToken")]
        s3 = boto3.client("s3", "us-east-1", endpoint_url=node.endpoint, aws_access_key_id=keys[0], aws_secret_access_key=keys[1],
                          aws_session_token=keys[2])

        def status():
            try:
                return s3.head_object(Bucket="lake", Key=key)["ResponseMetadata"]["HTTPStatusCode"]
            except ClientError as error:
                return error.response["ResponseMetadata"]["HTTPStatusCode"]
        return status

    end = json.loads(post(nodes[0], "tables/t/query", maxFiles=1, includeRefreshToken=True).text.splitlines()[-1])["endStreamAction"]
    directory = post(nodes[0], "tables/t/temporary-table-credentials").json()["credentials"]
    volume = post(nodes[0], "volumes/v/temporary-volume-credentials").json()
    for node in nodes:
        for body in {}, {"pageToken": end["nextPageToken"], "maxFiles": 1}, {"refreshToken": end["refreshToken"]}:
            yield lambda node=node, body=body: post(node, "tables/t/query", **body).status_code
        for table in "t", "filtered":
            yield lambda url=file_url(post(node, f"tables/{table}/query")): requests.get(url, timeout=60).status_code  # noqa: B008
        yield get_object(node, directory, "t/_delta_log/00000000000000000000.json")
        yield get_object(node, volume, "docs/a")


def prepare_every_route(store):
    prepare(store)
    write_deltalake("s3://lake/t", pa.table({"id": [2, 3]}), mode="append", storage_options=store.storage_options())
    write_deltalake("s3://lake/other", pa.table({"id": [1, 2, 3]}), storage_options=store.storage_options())
    store.s3().put_object(Bucket="lake", Key="docs/a", Body=b"a")
    update = "table", "share", "update", "it/sales"
    store.cli(*update, "--table", "s/t", "--history", "on", "--directory-access", "on")
    store.cli(*update, "--add", "s:filtered:delta:lake:other", "--row-filter", "id = 2", "--history", "off")
    store.cli(*update, "--add", "s:v:volume:lake:docs")


def test_every_credential_ends_within_a_second_on_every_node(make_cluster):
    nodes = make_cluster(n_nodes=3, n_drives=1).start().nodes
    first = nodes[0]
    prepare_every_route(first)
    with oidc_provider("etl") as issuer:
        policy = "--issuer", issuer, "--audience", "lakeport", "--subject", "etl"
        tokens = [first.cli_json("recipient", "token", "create", "it/acme", "--type", *kind)[0]
                  for kind in (["bearer"], ["oauth"], ["oidc", *policy])]
        tokens[-1]["profile"] = federated(tokens[-1]["profile"], issuer, "etl")
        checks = [check for token in tokens for check in derived_requests(nodes, bearer(token["profile"]))]
        for withdrawals, undo in [
            ([["suspend", "it/acme"]], ["resume", "it/acme"]),
            ([["token", "remove", "it/acme", token["tokenId"]] for token in tokens], None),
        ]:
            assert {check() for check in checks} == {200}
            for words in withdrawals:
                first.cli("recipient", *words)
            # The bound itself. A slow machine makes the requests later, which can't fail the test.
            time.sleep(1)
            with ThreadPoolExecutor(len(checks)) as pool:
                assert set(pool.map(lambda check: check(), checks)) <= {400, 401, 403}
            if undo:
                first.cli("recipient", *undo)


def test_a_restore_brings_back_recipients_and_their_restrictions(make_store, tmp_path):
    store, folder, key = make_store().start(), tmp_path / "backups", key_file(tmp_path / "key")
    prepare_every_route(store)
    store.cli("recipient", "create", "it/banned", "--share", "sales")
    acme, banned = (store.cli_json("recipient", "token", "create", f"it/{name}", "--type", "oauth")[0]["profile"]
                    for name in ("acme", "banned"))
    banned = bearer(banned)
    store.cli("recipient", "suspend", "it/banned")
    exported = store.cli("apply", "it", "--export").stdout
    backup(store, "configure", "it", folder, *key, "--every", "off")
    backup(store, "create", "it")
    lose_metadata(store)
    backup(store, "restore", folder, *store.drives, *key, "--yes")
    store.start()
    assert store.cli("apply", "it", "--export").stdout == exported and 'rowFilter: "id = 2"' in exported
    assert {check() for check in derived_requests([store], bearer(acme))} == {200}
    assert query(store, {"Authorization": f"Bearer {banned}"}).status_code == 403


def test_addresses_behind_a_proxy_and_what_survives(make_store):
    store = make_store(n_drives=1, args=["--trusted-proxies", "127.0.0.1"]).start()
    prepare(store, "--allow-address", "203.0.113.0/24")
    token = store.cli_json("recipient", "token", "create", "it/acme", "--type", "oauth", "--expires", "2d")[0]
    inside = {"X-Forwarded-For": "203.0.113.7"}
    headers = login(store, token["profile"], **inside)
    url = file_url(query(store, headers))
    for client, status in [("203.0.113.8", 200), ("198.51.100.1", 403), ("203.0.113.7, 198.51.100.1", 403)]:
        forwarded = {"X-Forwarded-For": client}
        assert query(store, headers | forwarded).status_code == status
        assert requests.get(url, headers=forwarded, timeout=60).status_code == status
    assert "198.51.100.1" in query(store, headers | forwarded).json()["message"]
    assert "address ranges" in requests.get(url, headers=forwarded, timeout=60).text

    def metrics():
        return requests.get(f"{store.endpoint}/_lakeport/metrics", timeout=60).text

    wait_for(lambda: "lakeport_sharing_tokens_expiring 1" in metrics(), "the gauge counts the token")
    assert any("expires soon" in line and token["tokenId"] in line for line in store.log().splitlines())
    assert token["profile"]["clientSecret"] not in store.log()
    store.cli("admin", "cluster", "rotate-sealing-key", "it")
    store.restart()
    assert query(store, headers).ok and query(store, login(store, token["profile"], **inside)).ok
