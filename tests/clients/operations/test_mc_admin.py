"""What operators of MinIO type into mc."""

import json
import re
import subprocess

import boto3
import pytest
import requests
from governance import refusal
from s3.test_mc import Mc

pytestmark = pytest.mark.needs("mc")
READ = {"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": ["s3:GetObject"], "Resource": ["arn:aws:s3:::sales/*"]}]}


@pytest.fixture
def store(own_store):
    return own_store()


@pytest.fixture
def mc(store, tmp_path):
    (tmp_path / "policy.json").write_text(json.dumps(READ))
    return Mc(tmp_path, store.endpoint)


def reads(store, key, secret):
    s3 = boto3.client("s3", endpoint_url=store.endpoint, aws_access_key_id=key, aws_secret_access_key=secret, region_name="us-east-1")
    return requests.get(s3.generate_presigned_url("get_object", {"Bucket": "sales", "Key": "k"})).ok


@pytest.mark.ci
def test_bucket_commands(store, mc, tmp_path):
    mc("mb", "--with-lock", "x/sales")
    mc("encrypt", "set", "sse-s3", "x/sales")
    mc("pipe", "x/sales/k", stdin=b"x")
    assert mc.json("encrypt", "info", "x/sales")[0]["encryption"]["algorithm"] == "AES256" and b"SSE-S3" in mc("stat", "x/sales/k")
    store.cli("admin", "kms", "create", "it", "finance")
    mc("encrypt", "set", "sse-kms", "finance", "x/sales")
    mc("encrypt", "clear", "x/sales")

    for level, status in ("download", 200), ("none", 403):
        mc("anonymous", "set", level, "x/sales")
        assert requests.get(f"{store.endpoint}/sales/k").status_code == status
    for level in "upload", "public":
        mc("anonymous", "set", level, "x/sales/in")
        assert requests.put(f"{store.endpoint}/sales/in/a", b"x").ok and mc.json("anonymous", "get", "x/sales/in")[0]["permission"] == level

    mc("ilm", "rule", "add", "--expire-days", "30", "--prefix", "logs/", "--tags", "a=1", "--size-gt", "1KiB", "x/sales")
    mc("ilm", "rule", "add", "--noncurrent-expire-days", "7", "--noncurrent-expire-newer", "2", "--expire-delete-marker", "x/sales")
    exported = mc("ilm", "rule", "export", "x/sales")
    mc("ilm", "rule", "rm", "--all", "--force", "x/sales")
    mc("ilm", "rule", "import", "x/sales", stdin=exported)
    assert mc("ilm", "rule", "export", "x/sales") == exported and b"logs/" in mc("ilm", "rule", "ls", "x/sales")
    assert b"no storage tiers" in mc.run("ilm", "rule", "add", "--transition-days", "1", "--transition-tier", "COLD", "x/sales").stderr

    mc("retention", "set", "governance", "1d", "x/sales/k")
    assert mc.json("retention", "info", "x/sales/k")[0]["mode"] == "GOVERNANCE"
    assert mc.run("rm", "--versions", "--force", "x/sales/k").returncode != 0
    mc("retention", "clear", "x/sales/k")
    mc("legalhold", "set", "x/sales/k")
    assert mc.json("legalhold", "info", "x/sales/k")[0]["legalhold"] == "ON"
    assert mc.run("rb", "--force", "x/sales").returncode != 0 and mc("cat", "x/sales/k") == b"x"
    mc("retention", "set", "--default", "compliance", "1y", "x/sales")
    assert mc.json("retention", "info", "--default", "x/sales")[0]["validity"] == "1YEARS"

    (tmp_path / "upload").write_bytes(b"by form")
    command = mc.json("share", "upload", "x/sales/form")[0]["share"].replace("<FILE>", str(tmp_path / "upload"))
    subprocess.run([*command.split(), "--fail", "--silent"], check=True)
    assert mc("cat", "x/sales/form") == b"by form"

    mc("quota", "set", "x/sales", "--size", "1KiB")
    assert mc.json("quota", "info", "x/sales")[0]["quota"] == 1024
    assert refusal(store.s3().put_object, Bucket="sales", Key="large", Body=bytes(1024)) == (403, "QuotaExceeded")
    mc("quota", "clear", "x/sales")
    store.s3().put_object(Bucket="sales", Key="large", Body=bytes(1024))


def test_admin_commands(store, mc, tmp_path):
    mc("mb", "x/sales")
    mc("pipe", "x/sales/k", stdin=b"x")
    assert re.search(rb"Drives: 4/4 OK.*1 Bucket, 1 Object.*4 drives online, 0 drives offline, EC:2", mc("admin", "info", "x"), re.S)
    alice = store, "alice", "alice-secret"
    mc("admin", "user", "add", "x", *alice[1:])
    mc("admin", "policy", "create", "x", "read", tmp_path / "policy.json")
    assert mc.json("admin", "policy", "info", "x", "read")[0]["policyInfo"]["Policy"] == READ and b"read\n" in mc(
        "admin", "policy", "ls", "x"
    )
    for words, allowed in [
        ("policy attach x read --user alice", True),
        ("user disable x alice", False),
        ("user enable x alice", True),
        ("policy detach x read --user alice", False),
        ("group add x team alice", False),
        ("policy attach x read --group team", True),
        ("group disable x team", False),
        ("group enable x team", True),
    ]:
        mc("admin", *words.split())
        assert reads(*alice) == allowed, words
    assert mc.json("admin", "group", "info", "x", "team")[0]["members"] == ["alice"] and b"team" in mc("admin", "group", "ls", "x")
    assert b"team" in mc("admin", "user", "info", "x", "alice") and b"alice" in mc("admin", "user", "ls", "x")
    assert mc.json("admin", "policy", "entities", "x")[0]["result"]["policyMappings"][0]["groups"] == ["team"]

    made = mc.json("admin", "accesskey", "create", "x", "alice", "--name", "etl", "--expiry-duration", "1h")[0]
    key = made["accessKey"]
    assert reads(store, key, made["secretKey"]) and b"etl" in mc("admin", "accesskey", "info", "x", key)
    for words in "accesskey ls x", "accesskey ls x alice", "user svcacct ls x alice":
        assert key.encode() in mc("admin", *words.split())
    mc("admin", "accesskey", "edit", "x", key, "--secret-key", "another-secret")
    for verb, allowed in ("disable", False), ("enable", True), ("rm", False):
        mc("admin", "accesskey", verb, "x", key)
        assert reads(store, key, "another-secret") == allowed, verb

    mc("alias", "set", "alice", store.endpoint, *alice[1:])
    for words in (
        "policy attach alice consoleAdmin --user alice",
        "user add alice bob bob-secret",
        "user ls alice",
        "group add alice team alice",
    ):
        assert b"not allowed" in mc.run("admin", *words.split()).stderr, words
    for words, command in ("config export x", "config"), ("kms key list x", "kms"), ("decommission status x", "node decommission"):
        assert f"lakeport admin {command}".encode() in mc.run("admin", *words.split()).stderr, words
    for words in "group rm x team alice", "group rm x team", "user rm x alice", "policy rm x read":
        mc("admin", *words.split())
    assert not reads(*alice) and store.cli_json("admin", "group", "list", "it") == []
