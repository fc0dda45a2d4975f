"""The audit log: what is recorded, `share activity`, and the sinks."""

import http.server
import json
import socket
import threading
import uuid
from urllib.parse import parse_qs, urlsplit

import boto3
import delta_sharing
import pyarrow as pa
import pytest
import requests
from botocore.exceptions import ClientError
from conftest import ACCESS_KEY, ENDPOINT, SECRET_KEY, make_client
from deltalake import write_deltalake
from harness import duck
from harness.gauges import metric
from harness.store import wait_for
from pyiceberg.catalog import load_catalog

ROWS = pa.table({"id": [1, 2, 3]})


def of_kind(lines, kind):
    return [line for line in lines if line["kind"] == kind]


def search(cli, *filters):
    return of_kind(cli.json("admin", "audit", "search", "it", "--limit", "0", *filters), "AuditRecord")


def stored(store, *filters):
    return of_kind(store.cli_json("admin", "audit", "search", "it", "--limit", "0", *filters), "AuditRecord")


def sink(store, name):
    return next(sink for sink in store.cli_json("admin", "audit", "status", "it")[0]["nodes"][0]["sinks"] if sink["name"] == name)


def configure(store, **settings):
    for name, value in settings.items():
        store.cli("admin", "config", "set", "it", f"audit.{name}", str(value), "--yes")


def denials(store, n):
    with requests.Session() as session:
        for _ in range(n):
            assert session.get(f"{store.endpoint}/nobody/{uuid.uuid4().hex}").status_code == 403


def files(profile, table="orders"):
    response = requests.post(profile.url(f"shares/{profile.share}/schemas/s/tables/{table}/query"), json={}, headers=profile.headers())
    return [line["file"] for line in map(json.loads, response.text.splitlines()) if "file" in line]


@pytest.fixture
def profile(shared, bucket, storage_options):
    """`orders` has two files at version 1."""
    for name in ("orders", "orders", "other"):
        write_deltalake(f"s3://{bucket}/{name}", ROWS, mode="append", storage_options=storage_options)
    return shared(f"orders:delta:{bucket}:orders", f"other:delta:{bucket}:other")


@pytest.fixture
def user(cli, tmp_path):
    """Creates a user with these policy statements, and returns their name, which is also that of their alias."""
    made = []

    def create(*statements):
        name = f"user-{uuid.uuid4().hex[:12]}"
        (tmp_path / name).write_text(json.dumps({"Version": "2012-10-17", "Statement": statements}))
        cli("admin", "policy", "create", "it", name, str(tmp_path / name))
        cli("admin", "user", "create", "it", name, "--policy", name)
        key = cli.json("admin", "key", "create", "it", name)[0]
        cli("alias", "set", name, ENDPOINT, key["accessKey"], key["secretKey"])
        made.append(name)
        return name, key["accessKey"], key["secretKey"]

    yield create
    for name in made:
        cli.run("admin", "user", "delete", "it", name)
        cli.run("admin", "policy", "delete", "it", name)


@pytest.mark.ci
def test_who_read_this_table(cli, profile):
    assert len(delta_sharing.load_as_pandas(profile.table("other"))) == 3
    listed = files(profile)
    sent = sum(len(requests.get(file["url"]).content) for file in listed)
    sent += len(requests.get(listed[0]["url"], headers={"Range": "bytes=0-9"}).content)
    assert requests.head(listed[0]["url"]).ok

    (row,) = of_kind(cli.json("share", "activity", f"it/{profile.share}", "--table", "S.Orders", "--since", "7d"), "ShareActivity")
    assert (row["recipient"], row["schema"], row["table"]) == (f"token:{profile.token_id}", "s", "orders")
    assert (row["queries"], row["reads"], row["bytes"], row["minVersion"], row["maxVersion"]) == (1, 4, sent, 1, 1)
    assert row["addresses"] == ["127.0.0.1"] and 0 < row["readLatency"]["p50Ms"] <= row["readLatency"]["maxMs"]
    rows = of_kind(cli.json("share", "activity", "it", "--recipient", profile.token_id, "--interval", "100d"), "ShareActivity")
    assert [(row["table"], row["reads"] > 0, "start" in row) for row in rows] == [("orders", True, True), ("other", True, True)]
    assert not of_kind(cli.json("share", "activity", f"it/{profile.share}", "--until", "1h"), "ShareActivity")
    assert "s.orders" in cli("share", "activity", f"it/{profile.share}")

    *reads, query = of_kind(cli.json("share", "activity", f"it/{profile.share}", "--table", "orders", "--records"), "AuditRecord")
    assert (query["event"], query["version"], query["httpStatus"]) == ("query", 1, 200)
    assert {(read["event"], read["version"], read["queryId"], read["outcome"]) for read in reads} == {
        ("read", 1, query["requestId"], "success")}
    assert sorted(read["httpStatus"] for read in reads) == [200, 200, 200, 206]

    cli("table", "share", "token", "remove", "it", profile.token_id)
    assert requests.get(listed[0]["url"]).status_code == 403
    (denied,) = search(cli, "--share", profile.share, "--outcome", "denied")
    assert (denied["tokenId"], denied["table"]) == (profile.token_id, "orders")
    everything = json.dumps(search(cli, "--share", profile.share))
    parameters = parse_qs(urlsplit(listed[0]["url"]).query)
    for secret in (profile.token, parameters["X-Amz-Signature"][0], parameters["lp_grant"][0], "X-Amz-"):
        assert secret not in everything


@pytest.mark.ci
def test_reads_through_the_iceberg_endpoint(cli, profile):
    uri = json.loads(profile.path.read_text())["icebergEndpoint"]
    catalog = load_catalog("shared", type="rest", uri=uri, warehouse=profile.share, token=profile.token)
    assert len(catalog.load_table("s.orders").scan().to_arrow()) == 6
    records = search(cli, "--share", profile.share, "--event", "query,read")
    assert {(r["event"], r["api"], r["table"], r["version"], r["tokenId"]) for r in records} == {
        ("query", "iceberg-sharing", "orders", 1, profile.token_id), ("read", "s3", "orders", 1, profile.token_id)}
    assert sum(r["bytes"] for r in records if r["path"].endswith(".parquet")) >= sum(file["size"] for file in files(profile))


def test_an_abandoned_download_counts_what_was_sent(cli, s3, profile, bucket):
    key, size = "/".join(urlsplit(files(profile, "other")[0]["url"]).path.split("/")[2:]), 24 << 20
    s3.put_object(Bucket=bucket, Key=key, Body=bytes(size))
    url = urlsplit(files(profile, "other")[0]["url"])
    with socket.create_connection((url.hostname, url.port)) as connection:
        connection.sendall(f"GET {url.path}?{url.query} HTTP/1.1\r\nhost: {url.netloc}\r\n\r\n".encode())
        assert connection.recv(12) == b"HTTP/1.1 200"
    wait_for(lambda: search(cli, "--share", profile.share, "--event", "read"), "the download is recorded")
    (read,) = search(cli, "--share", profile.share, "--event", "read")
    assert read["outcome"] == "aborted" and read["bytes"] < size / 2


def test_changes_logins_and_denials(cli, user, bucket, profile, shared):
    name, key, secret = user({"Effect": "Allow", "Action": "s3:ListAllMyBuckets", "Resource": "*"})
    sts = boto3.client("sts", endpoint_url=ENDPOINT, aws_access_key_id=key, aws_secret_access_key=secret, region_name="us-east-1")
    session = sts.assume_role(RoleArn="arn:aws:iam:::role/unused", RoleSessionName="test")["Credentials"]
    form = {"grant_type": "client_credentials", "client_id": key}
    token = requests.post(f"{ENDPOINT}/_iceberg/v1/oauth/tokens", form | {"client_secret": secret}).json()["access_token"]
    assert requests.post(f"{ENDPOINT}/_iceberg/v1/oauth/tokens", form | {"client_secret": "guessed"}).status_code == 401
    bearer = {"Authorization": f"Bearer {token}"}
    assert requests.post(f"{ENDPOINT}/_iceberg/v1/warehouses", json={"name": "nope"}, headers=bearer).status_code == 403
    make_client(key, secret).list_buckets()
    for client in (make_client(key, secret), make_client(key, "guessed")):
        with pytest.raises(ClientError):
            client.get_object(Bucket=bucket, Key="k")
    assert cli.run("admin", "user", "delete", name, name).returncode != 0

    records = {r["id"]: r for who in (name, key) for r in search(cli, "--principal", who) if "/plan/" not in r.get("path", "")}
    assert [(r["event"], r["api"], r["outcome"], r.get("principal")) for _, r in sorted(records.items()) if r["method"] != "GET"
            or r["api"] != "admin"] == [
        ("login", "sts", "success", name), ("login", "catalog", "success", name), ("login", "catalog", "denied", None),
        ("admin", "catalog", "denied", name), ("access", "s3", "denied", name), ("access", "s3", "denied", None),
        ("admin", "admin", "denied", name)]
    changes = search(cli, "--event", "admin", "--principal", "root", "--since", "10m")
    ours = [r for r in changes if name in r["path"] or bucket in r["path"] or r.get("share") == profile.share]
    assert {(r["action"], r["outcome"]) for r in ours} >= {
        (action, "success") for action in ("admin:CreatePolicy", "admin:CreateUser", "admin:CreateServiceAccount", "s3:CreateBucket",
                                           "admin:DeltaSharingCreateShare", "admin:DeltaSharingCreateToken")}
    everything = json.dumps([*records.values(), *changes])
    for text in (secret, "guessed", token, session["SessionToken"], session["SecretAccessKey"], profile.token):
        assert text not in everything

    # The recipient is told that the share does not exist.
    foreign = shared(f"orders:delta:{bucket}:orders")
    assert requests.get(profile.url(f"shares/{foreign.share}/schemas"), headers=profile.headers()).status_code == 404
    (denied,) = search(cli, "--share", foreign.share, "--outcome", "denied")
    assert (denied["tokenId"], denied["httpStatus"]) == (profile.token_id, 404)


@pytest.mark.ci
def test_text_of_clients_stays_text(cli, profile):
    table = 'x"}\n{"id":"\x1b[2J'
    url = profile.url(f"shares/{profile.share}/schemas/s/tables/{requests.utils.quote(table, safe='')}/version")
    assert requests.get(url, headers=profile.headers(**{"User-Agent": '"\\'})).status_code in (400, 404)
    (record,) = search(cli, "--recipient", profile.token_id)
    assert (record["table"], record["userAgent"], record["outcome"]) == (table, '"\\', "failed")
    for command in (["share", "activity", f"it/{profile.share}"], ["admin", "audit", "search", "it", "--recipient", profile.token_id]):
        text = cli(*command)
        assert "\x1b" not in text and len(text.splitlines()) == 2


def test_an_admin_of_one_share_sees_only_its_activity(cli, user, profile, shared, bucket):
    other = shared(f"orders:delta:{bucket}:orders")
    assert files(profile) and files(other)
    action, arn = "admin:DeltaSharingGetActivity", f"arn:lakeport:sharing:::share/{profile.share}"
    limited, *_ = user({"Effect": "Allow", "Action": action, "Resource": arn})
    for more in ([], ["--records"]):
        assert {line["share"] for line in cli.json("share", "activity", limited, *more) if "share" in line} == {profile.share}
    for command in (["share", "activity", f"{limited}/{other.share}"], ["admin", "audit", "search", limited]):
        assert "AccessDenied" in cli.run(*command).stderr
    excluded, *_ = user({"Effect": "Allow", "Action": action, "Resource": "*"}, {"Effect": "Deny", "Action": action, "Resource": arn})
    seen = {line.get("share") for line in cli.json("share", "activity", excluded)}
    assert other.share in seen and profile.share not in seen


@pytest.mark.parametrize("command, message", [
    ("share activity it --since yesterday", "is not a time"),
    ("share activity it --since 1h --until 2h", "must be earlier"),
    ("share activity it/never-existed", "NoSuchShare"),
    ("admin audit search it --address here", "not an IP address"),
    ("admin audit webhook set it ftp://localhost/", "must begin with"),
    ("admin config set it audit.file /tmp/profile.sh", ".jsonl"),
    ("admin config set it audit.table audit", "WAREHOUSE/NAMESPACE/TABLE"),
])
def test_bad_input(cli, command, message):
    done = cli.run(*command.split())
    assert done.returncode != 0 and message in done.stderr


class Receiver(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        body = self.rfile.read(int(self.headers["content-length"]))
        status = 413 if len(body) > 8_000 and self.server.status == 200 else self.server.status
        if status == 200:
            self.server.records += [json.loads(line) | {"by": self.headers["authorization"]} for line in body.splitlines()]
        self.send_response(status)
        self.end_headers()

    def log_message(self, *_):
        pass


@pytest.fixture
def receiver():
    with http.server.HTTPServer(("127.0.0.1", 0), Receiver) as server:
        server.status, server.records, server.url = 503, [], f"http://127.0.0.1:{server.server_port}/hidden-path"
        threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.02}, daemon=True).start()
        yield server
        server.shutdown()


def test_sinks_get_every_record_across_a_crash(own_store, receiver, tmp_path):
    store, token = own_store(), uuid.uuid4().hex
    (tmp_path / "token").write_text(f"{token}\n")
    store.cli("admin", "audit", "webhook", "set", "it", receiver.url, "--token-file", str(tmp_path / "token"))
    configure(store, file=tmp_path / "audit-{node}.jsonl", table_interval="1s", table="system/access/audit")
    denials(store, 50)
    wait_for(lambda: "503" in sink(store, "webhook").get("error", "") and sink(store, "table")["pending"] == 0, "the first commits")
    store.cli("admin", "user", "create", "it", "last-before-the-crash")
    store.kill()
    receiver.status = 200
    store.start()
    denials(store, 5)
    wait_for(lambda: all(sink(store, name)["pending"] == 0 for name in ("file", "webhook", "table")), "the sinks have everything")

    records = stored(store)
    ids = sorted(record["id"] for record in records)
    assert len(ids) == 60 and records[5]["path"].endswith("/users/last-before-the-crash") and records[5]["outcome"] == "success"
    assert sorted({(r["id"], r["by"]) for r in receiver.records}) == [(id, f"Bearer {token}") for id in ids]
    assert sorted({json.loads(line)["id"] for line in (tmp_path / "audit-1.jsonl").read_text().splitlines()}) == ids
    assert "crashed between" in store.cli("share", "activity", "it").stderr
    status = store.cli("admin", "audit", "status", "it").stdout
    assert not any(secret in text for secret in (token, "hidden-path") for text in (status, json.dumps(records), store.log()))
    assert not any(token.encode() in path.read_bytes() for path in store.drives[0].glob("lakeport/meta/**/*.log"))

    # Their logins and reads would be recorded.
    configure(store, enabled="off")
    wait_for(lambda: sink(store, "table")["pending"] == 0, "the table has that change")
    ids = sorted(record["id"] for record in stored(store))
    catalog = load_catalog("system", type="rest", uri=f"{store.endpoint}/_iceberg", warehouse="system",
                           credential=f"{ACCESS_KEY}:{SECRET_KEY}")
    assert sorted(catalog.load_table("access.audit").scan().to_arrow()["id"].to_pylist()) == ids
    recent = catalog.load_table("access.audit").scan(row_filter=f"event_time >= '{records[4]['time'].replace('Z', '+00:00')}'")
    assert len(recent.to_arrow()) == 6
    lake = duck.open_lake(store.endpoint, "system", ACCESS_KEY, SECRET_KEY)
    counts = lake.sql("SELECT outcome, count(*) FROM lake.access.audit WHERE event_time > now() - INTERVAL 1 DAY GROUP BY 1").fetchall()
    assert sorted(counts) == [("denied", 55), ("success", 6)]
    assert "audit.enabled is off" in store.cli("share", "activity", "it").stderr

    configure(store, table_retention="1s")
    wait_for(lambda: sink(store, "table")["pending"] == 0 and not len(catalog.load_table("access.audit").scan().to_arrow()), "rows expire")
    assert duck.open_lake(store.endpoint, "system", ACCESS_KEY, SECRET_KEY).sql("FROM lake.access.audit").fetchall() == []


def test_limits_drop_old_records_and_count_them(own_store, receiver):
    store = own_store()
    store.cli("admin", "audit", "webhook", "set", "it", receiver.url)
    configure(store, max_size="64KiB")
    denials(store, 400)
    wait_for(lambda: sink(store, "webhook")["dropped"] > 0, "the queue overflows")
    receiver.status = 200
    store.cli("admin", "audit", "webhook", "set", "it", f"{receiver.url}2")
    wait_for(lambda: sink(store, "webhook")["pending"] == 0, "the rest is delivered")
    dropped = sink(store, "webhook")["dropped"]
    # A record that expires while it is being sent counts as dropped too.
    assert len(receiver.records) < 403 <= len(receiver.records) + dropped
    assert metric(store, "lakeport_audit_dropped_total") == dropped
    # The flood has displaced no admin change.
    assert len(stored(store, "--event", "admin")) == 3
    assert "has expired its records" in store.cli("admin", "audit", "search", "it").stderr
    configure(store, retention="1s")
    wait_for(lambda: not stored(store), "all records expire")
