"""An access key with its own policy may do what both that and its owner allow, wherever the key leads."""

import http.client
import json
import select
import uuid
from urllib.parse import urlsplit

import boto3
import pyarrow as pa
import pytest
import requests
from catalog.test_remote_signing import URI, connect, send
from conftest import ACCESS_KEY, ENDPOINT, SECRET_KEY, make_client
from governance import refusal
from harness.store import wait_for
from protection.test_restore_replay import back_up
from pyiceberg.catalog import load_catalog
from pyiceberg.exceptions import ForbiddenError
from s3.test_mc import Mc

DENIED = (403, "AccessDenied")


def allow(action, resource="*", effect="Allow"):
    return {"Effect": effect, "Action": [action], "Resource": [resource if resource == "*" else f"arn:aws:s3:::{resource}"]}


def deny(action, resource="*"):
    return allow(action, resource, "Deny")


@pytest.fixture
def policy(tmp_path):
    def write(*statements):
        path = tmp_path / f"{uuid.uuid4().hex}.json"
        path.write_text(json.dumps({"Version": "2012-10-17", "Statement": statements}))
        return str(path)

    return write


@pytest.fixture
def user(cli):
    name = f"user-{uuid.uuid4().hex[:8]}"
    cli("admin", "user", "create", "it", name, "--policy", "consoleAdmin")
    yield name
    cli("admin", "user", "delete", "it", name)


@pytest.fixture(params=["root", "user"])
def owner(request):
    return "root" if request.param == "root" else request.getfixturevalue("user")


@pytest.fixture
def new_key(cli, policy):
    made = []

    def create(owner, *statements):
        made.extend(cli.json("admin", "key", "create", "it", owner, *(["--policy-file", policy(*statements)] if statements else [])))
        return made[-1]["accessKey"], made[-1]["secretKey"]

    yield create
    for key in made:
        cli.run("admin", "key", "delete", "it", key["accessKey"])


def client(service, key, secret, token=None):
    return boto3.client(service, endpoint_url=ENDPOINT, region_name="us-east-1", aws_access_key_id=key, aws_secret_access_key=secret,
                        aws_session_token=token)


def session_of(key, **options):
    made = client("sts", *key).assume_role(RoleArn="arn:lakeport:iam:::role/any", RoleSessionName="any", **options)["Credentials"]
    return client("s3", made["AccessKeyId"], made["SecretAccessKey"], made["SessionToken"])


@pytest.mark.ci
def test_s3_presigned_urls_sessions_and_bucket_policies(cli, s3, bucket, owner, new_key, policy):
    for name in "abc":
        s3.put_object(Bucket=bucket, Key=name)
    key = new_key(owner, allow("s3:GetObject", f"{bucket}/a"), allow("s3:GetObject", f"{bucket}/b"))
    clients = [make_client(*key, signature_version="s3v4"), session_of(key), session_of(key, Policy=json.dumps({"Statement": allow("*")}))]
    urls = [{name: one.generate_presigned_url("get_object", {"Bucket": bucket, "Key": name}) for name in "abc"} for one in clients]

    def readable():
        return {"".join(name for name, url in some.items() if requests.get(url).ok) for some in urls}

    assert readable() == {"ab"}
    for name, is_allowed in ("a", True), ("c", False):
        assert cli.json("admin", "policy", "explain", "it", key[0], "s3:GetObject", f"{bucket}/{name}")[0]["allowed"] == is_allowed
    for one in clients:
        assert refusal(one.put_object, Bucket=bucket, Key="a") == refusal(one.list_buckets) == DENIED
    statements = [allow("s3:GetObject", f"{bucket}/*"), deny("s3:GetObject", f"{bucket}/b")]
    s3.put_bucket_policy(Bucket=bucket, Policy=json.dumps({"Statement": [one | {"Principal": "*"} for one in statements]}))
    assert readable() == {"a"}
    steps = [(["--policy-file", policy(allow("s3:*", f"{bucket}/c"))], "c"), (["--clear-policy"], "ac"), (["--disable"], "")]
    for change, expected in steps:
        cli("admin", "key", "update", "it", key[0], *change)
        assert readable() == {expected}, change
    cli("admin", "key", "update", "it", key[0], "--enable")
    # The key's own URLs work again, and its sessions stay ended.
    assert [requests.get(some["c"]).ok for some in urls] == [True, False, False]
    assert {"accessKey": key[0], "user": owner}.items() <= cli.json("admin", "key", "list", "it", owner)[0].items()
    cli("admin", "key", "delete", "it", key[0])
    assert readable() == {""}


def test_the_owner_limits_the_key(cli, bucket, user, new_key):
    s3 = make_client(*new_key(user, allow("*")))
    s3.put_object(Bucket=bucket, Key="a")
    cli("admin", "user", "update", "it", user, "--policy", "readonly")
    assert s3.get_object(Bucket=bucket, Key="a") and refusal(s3.put_object, Bucket=bucket, Key="a") == DENIED
    cli("admin", "user", "update", "it", user, "--disable")
    assert refusal(s3.get_object, Bucket=bucket, Key="a")[0] == 403


def test_catalog_tokens_vended_credentials_and_remote_signing(cli, warehouse, owner, new_key, policy):
    key, rows = new_key(owner, allow("s3tables:*")), pa.table({"id": [1]})
    catalog = load_catalog("lake", type="rest", uri=URI, warehouse=warehouse, credential=":".join(key))
    catalog.create_namespace(owner)
    with catalog.create_table_transaction((owner, "t"), rows.schema) as staged:
        staged.append(rows)
    table, signed = catalog.load_table((owner, "t")), connect(warehouse, ":".join(key)).load_table((owner, "t"))
    vended = client("s3", *(table.io.properties[f"s3.{name}"] for name in ("access-key-id", "secret-access-key", "session-token")))
    file = {"Bucket": warehouse, "Key": f"{table.location()}/data/x".split("/", 3)[3]}
    assert vended.put_object(**file) and vended.delete_object(**file) and send(signed, "PUT", f"{table.location()}/data/y").ok

    cli("admin", "key", "update", "it", key[0], "--policy-file", policy(allow("s3tables:Get*")))
    assert table.scan().to_arrow() == rows and send(signed, "GET", table.metadata_location).ok
    assert refusal(vended.put_object, **file) == DENIED and send(signed, "PUT", f"{table.location()}/data/z").status_code == 403
    with pytest.raises(ForbiddenError):
        catalog.drop_table((owner, "t"))

    cli("admin", "key", "update", "it", key[0], "--policy-file", policy(allow("*"), deny("s3tables:GetTableData")))
    for s3 in vended, make_client(*key):
        assert refusal(s3.get_object, Bucket=warehouse, Key=table.metadata_location.split("/", 3)[3]) == DENIED
    cli("alias", "set", "limited", ENDPOINT, *key)
    assert cli.run("share", "create", "limited/leak", "s", f"t:uniform:{warehouse}:{owner}:t").returncode == 4


def test_a_key_cannot_gain_permissions(cli, user, new_key, policy):
    everything = policy(allow("*"))
    for owner in user, "root":
        key = new_key(owner, allow("admin:*"))
        cli("alias", "set", "limited", ENDPOINT, *key)
        assert cli.json("admin", "key", "describe", "limited", key[0])[0]["policy"]["Statement"] == [allow("admin:*")]
        for words in [f"key create limited {owner}", f"key update limited {key[0]} --clear-policy",
                      f"key update limited {key[0]} --policy-file {everything}", "user create limited mallory --policy readwrite"]:
            assert cli.run("admin", *words.split()).returncode == 4, words
    cli("alias", "set", "limited", ENDPOINT, *new_key(user))
    for words in "key create limited root", f"key update limited {key[0]} --clear-policy":
        assert "only the root" in cli.run("admin", *words.split()).stderr


def test_an_invalid_policy_creates_no_key(cli, user, tmp_path):
    twice = f'{{"Statement": {json.dumps(deny("*"))}, "Statement": {json.dumps(allow("*"))}}}'
    for text in "", "null", "{}", '{"Statement": []}', json.dumps({"Statement": allow("s3:GetObjekt")}), twice:
        (tmp_path / "policy").write_text(text)
        assert cli.run("admin", "key", "create", "it", user, "--policy-file", str(tmp_path / "policy")).returncode in (1, 2), text
    assert cli.json("admin", "key", "list", "it", user) == []


def test_an_open_upload_ends_when_the_policy_narrows(cli, s3, bucket, owner, new_key, policy):
    key = new_key(owner)
    url = urlsplit(make_client(*key).generate_presigned_url("put_object", {"Bucket": bucket, "Key": "k"}))
    upload = http.client.HTTPConnection(url.netloc, timeout=30)
    upload.request("PUT", f"{url.path}?{url.query}", headers={"Content-Length": str(1 << 24), "Expect": "100-continue"})
    assert upload.sock.recv(100).startswith(b"HTTP/1.1 100")
    cli("admin", "key", "update", "it", key[0], "--policy-file", policy(allow("s3:GetObject")))
    wait_for(lambda: select.select([upload.sock], [], [], 0)[0] or upload.send(bytes(4096)), "the upload is refused")
    assert upload.getresponse().status == 403 and refusal(s3.head_object, Bucket=bucket, Key="k")[0] == 404


@pytest.mark.needs("mc")
@pytest.mark.parametrize(("noun", "create"), [(["user", "svcacct"], "add"), (["accesskey"], "create")])
def test_mc(bucket, user, policy, tmp_path, noun, create):
    mc, first = Mc(tmp_path), [allow("admin:*"), allow("s3:PutObject", f"{bucket}/a")]
    owner = user if create == "add" else ACCESS_KEY
    key = mc.json("admin", *noun, create, "x", owner, "--policy", policy(*first))[0]["accessKey"]
    mc("admin", *noun, "edit", "x", key, "--secret-key", SECRET_KEY)
    s3 = make_client(key)
    assert s3.put_object(Bucket=bucket, Key="a") and refusal(s3.put_object, Bucket=bucket, Key="b") == DENIED
    assert mc.json("admin", *noun, "info", "x", key)[0]["policy"]["Statement"] == first
    assert key.encode() in mc("admin", *noun, "ls", "x", owner)
    if create == "add":
        assert b"s3:PutObject" in mc("admin", *noun, "info", "x", key, "--policy")
    mc("alias", "set", "limited", ENDPOINT, key, SECRET_KEY, "--api", "S3v4")
    assert b"not allowed" in mc.run("admin", *noun, "edit", "limited", key, "--policy", policy(allow("s3:*"))).stderr
    mc("admin", *noun, "edit", "x", key, "--policy", policy(allow("s3:PutObject", f"{bucket}/b")))
    assert s3.put_object(Bucket=bucket, Key="b") and refusal(s3.put_object, Bucket=bucket, Key="a") == DENIED
    (tmp_path / "none").write_text("{}")
    mc("admin", "user", "svcacct", "edit", "x", key, "--policy", tmp_path / "none")
    assert s3.put_object(Bucket=bucket, Key="a") and mc.json("admin", *noun, "info", "x", key)[0]["impliedPolicy"]
    mc("admin", *noun, "rm", "x", key)


def test_a_restore_repeats_what_narrowed_a_key(own_store, policy):
    store, wide, read, write = own_store(n_drives=1), allow("s3:*"), allow("s3:GetObject"), allow("s3:PutObject")
    changes = {"added": (None, read), "tightened": (wide, read), "widened": (read, wide), "replaced": (read, write), "off": (read, read)}
    for name, (before, _) in changes.items():
        store.cli("admin", "key", "create", "it", "root", "--access-key", name, *(["--policy-file", policy(before)] if before else []))
    restore = back_up(store)
    for name, (_, after) in changes.items():
        store.cli("admin", "key", "update", "it", name, "--policy-file", policy(after))
    store.cli("admin", "key", "update", "it", "off", "--disable")
    restore()
    for name in changes:
        [key] = store.cli_json("admin", "key", "describe", "it", name)
        allowed = [one for one in key["policy"]["Statement"] if one["Effect"] == "Allow"]
        assert (allowed, key["enabled"]) == ([] if name == "replaced" else [read], name != "off"), name
