"""Recipients on several nodes, behind a proxy, and across restarts and key rotations."""

import json
from concurrent.futures import ThreadPoolExecutor

import pyarrow as pa
import requests
from deltalake import write_deltalake
from store import wait_for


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
