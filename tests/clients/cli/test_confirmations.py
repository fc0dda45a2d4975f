"""The server requires a confirmation before a loss, so that the CLI, the console and scripts get the same answer."""

import json
import os
import pty
import re
import subprocess

import pytest
import requests
from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from harness.store import BINARY

pytestmark = pytest.mark.ci

SHORTEN = ["admin", "config", "set", "it", "audit.retention", "6m"]


def send(store, method, path, body, headers=None, keys=None):
    request = AWSRequest(method, f"{store.endpoint}/_lakeport/admin/v1{path}", headers or {}, json.dumps(body).encode())
    S3SigV4Auth(Credentials(*(keys or (store.user, store.password))), "s3", "us-east-1").add_auth(request)
    return requests.request(method, request.url, headers=dict(request.headers), data=request.data, timeout=60)


def retention(store):
    return store.cli_json("admin", "config", "get", "it", "audit.retention")[0].get("value")


def typed(store, words, answer):
    terminal, own = pty.openpty()
    try:
        os.write(terminal, answer)
        return subprocess.run([BINARY, *words], env=store.env, stdin=own, capture_output=True, text=True, timeout=60, check=False)
    finally:
        os.close(terminal)
        os.close(own)


def test_a_shorter_retention_needs_a_confirmation_from_every_client(own_store, tmp_path):
    store = own_store(n_drives=1)
    loss = "from 90 days to 6 minutes: audit records beyond that are deleted"
    script = store.cli(*SHORTEN, check=False)
    assert script.returncode == 2 and loss in script.stderr and "--yes" in script.stderr
    declined = typed(store, SHORTEN, b"n\n")
    assert declined.returncode == 2 and loss in declined.stderr
    for headers in {}, {"lakeport-confirm": "false"}:
        refused = send(store, "PUT", "/config/audit.retention", {"value": "6m"}, headers)
        assert (refused.status_code, refused.json()["error"]["code"]) == (409, "ConfirmationRequired")
    plan = send(store, "PUT", "/plan/config/audit.retention", {"value": "6m"}).json()
    assert plan["consequences"] == [refused.json()["error"]["message"]]

    # A user who may change settings, but not read them, is asked too.
    policy = tmp_path / "policy.json"
    policy.write_text(json.dumps({"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": "admin:ConfigUpdate"}]}))
    store.cli("admin", "policy", "create", "it/setter", str(policy))
    store.cli("admin", "user", "create", "it/sam", "--policy", "setter")
    key = store.cli_json("admin", "key", "create", "it/sam")[0]
    blind = send(store, "PUT", "/config/audit.retention", {"value": "6m"}, keys=(key["accessKey"], key["secretKey"]))
    assert blind.status_code == 409 and "90 days" not in blind.text
    assert retention(store) is None

    assert typed(store, SHORTEN, b"y\n").returncode == 0 and retention(store) == "6m"
    store.cli("admin", "config", "set", "it", "audit.retention", "200d")
    assert store.cli("admin", "config", "reset", "it", "audit.retention", check=False).returncode == 2
    store.cli("--yes", "admin", "config", "reset", "it", "audit.retention")
    assert send(store, "PUT", "/config/audit.retention", {"value": "1d"}, {"lakeport-confirm": "true"}).ok
    assert retention(store) == "1d"


def test_an_unconfirmed_request_erases_nothing(own_store):
    store = own_store(n_drives=1)
    s3 = store.s3()
    s3.create_bucket(Bucket="kept")
    for period in "7d", "1d":
        store.cli("admin", "recovery-window", "set", "it/kept", period)
    s3.put_object(Bucket="kept", Key="k", Body=b"x")
    s3.delete_object(Bucket="kept", Key="k")
    for method, path, body in [("PUT", "/buckets/kept/recovery-window", {"seconds": 0}),
                               ("POST", "/buckets/kept/erasures", {"prefix": ""}),
                               ("POST", "/clock/repair", {})]:
        assert send(store, method, path, body).json()["error"]["code"] == "ConfirmationRequired", path
    (window,) = store.cli_json("admin", "recovery-window", "info", "it/kept")
    assert (window["seconds"], window["heldVersions"]) == (86_400, 1)
    assert store.cli_json("admin", "erase", "it/kept", "--yes")[0]["erasedVersions"] == 1


def test_a_deny_that_leaves_the_listing_open_needs_a_confirmation(own_store, tmp_path):
    store = own_store(n_drives=1)

    def put(verb, name, effect, *more):
        statement = {"Effect": effect, "Action": "s3:*", "Resource": "arn:aws:s3:::payroll/*"}
        (tmp_path / "policy.json").write_text(json.dumps({"Version": "2012-10-17", "Statement": [statement]}))
        return store.cli("admin", "policy", verb, f"it/{name}", str(tmp_path / "policy.json"), *more, check=False)

    refused = put("create", "hide", "Deny")
    assert refused.returncode == 2 and "does not deny listing" in refused.stderr
    assert put("create", "hide", "Deny", "--yes").returncode == 0
    assert put("update", "hide", "Deny").returncode == 0
    allowed = put("create", "read", "Allow")
    assert allowed.returncode == 0 and re.search(r"^warning: .* \[ListingNotAllowed\]$", allowed.stderr, re.MULTILINE)
