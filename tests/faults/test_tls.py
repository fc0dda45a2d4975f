"""TLS from files: every door over https with an authority of our own, and a new certificate while
the server runs."""

import json
import socket
import ssl
import subprocess
import urllib.request

import pyarrow as pa
import pytest
from harness.balancer import Authority, Balancer
from botocore.exceptions import SSLError
from deltalake import write_deltalake
from harness.store import BINARY, ROOT, wait_for


def served_serial(store, authority):
    context = ssl.create_default_context(cafile=authority.file)
    with socket.create_connection(("localhost", store.port), timeout=5) as raw:
        with context.wrap_socket(raw, server_hostname="localhost") as tls:
            return int(tls.getpeercert()["serialNumber"], 16)


@pytest.mark.ci
def test_every_door_over_https(make_store, tmp_path, monkeypatch):
    authority, certs = Authority(tmp_path / "ca"), tmp_path / "certs"
    first = authority.issue(certs)
    monkeypatch.setenv("SSL_CERT_FILE", str(authority.file))
    store = make_store(scheme="https", address="localhost", args=["--certs-dir", str(certs)])
    store.start()
    s3 = store.s3()
    with pytest.raises(SSLError):
        s3.list_buckets()
    monkeypatch.setenv("AWS_CA_BUNDLE", str(authority.file))
    s3 = store.s3()
    s3.create_bucket(Bucket="bucket")
    body = bytes(range(256)) * 10_000
    s3.put_object(Bucket="bucket", Key="k", Body=body)
    assert s3.get_object(Bucket="bucket", Key="k")["Body"].read() == body

    # The command line: refused, trusted by file, by environment, not at all.
    def cli(*args, code=0, env=None):
        done = subprocess.run([BINARY, *args], env={k: v for k, v in store.env.items() if k != "SSL_CERT_FILE"} | (env or {}),
                              capture_output=True, text=True, timeout=60)
        assert done.returncode == code, f"{args}: {done.returncode}\n{done.stdout}\n{done.stderr}"
        return done.stdout + done.stderr

    ca = ["--ca-file", str(authority.file)]
    told = cli("alias", "set", "it", store.endpoint, ROOT, ROOT, code=3)
    assert "certificate" in told and "--ca-file" in told, told
    cli("alias", "set", "it", store.endpoint, ROOT, ROOT, env={"SSL_CERT_FILE": str(authority.file)})
    cli("table", "share", "list", "it", code=3)
    cli("table", "share", "list", "it", *ca)
    cli("table", "share", "list", "it", "--insecure")
    cli("table", "share", "list", "it", env={"LAKEPORT_CA_FILE": str(authority.file)})

    # Sharing: the profile and the URLs of files name https.
    options = {"AWS_ACCESS_KEY_ID": ROOT, "AWS_SECRET_ACCESS_KEY": ROOT, "AWS_REGION": "us-east-1",
               "AWS_ENDPOINT_URL": store.endpoint, "AWS_ALLOW_HTTP": "false", "AWS_ALLOW_INVALID_CERTIFICATES": "true"}
    write_deltalake("s3://bucket/table", pa.table({"a": [1, 2, 3]}), storage_options=options)
    cli("table", "share", "create", "it/s", "s", "t:delta:bucket:table", *ca)
    made = json.loads(cli("table", "share", "token", "create", "it/s", "--expires", "1d", "--json", *ca).splitlines()[0])
    profile = made["profile"]
    assert profile["endpoint"] == f"https://localhost:{store.port}/_delta-sharing/v1", profile
    trust = ssl.create_default_context(cafile=authority.file)
    ask = urllib.request.Request(f"{profile['endpoint']}/shares/s/schemas/s/tables/t/query", data=b"{}",
                                 headers={"Authorization": f"Bearer {profile['bearerToken']}", "Content-Type": "application/json"})
    lines = [json.loads(line) for line in urllib.request.urlopen(ask, context=trust).read().splitlines()]
    urls = [line["file"]["url"] for line in lines if "file" in line]
    assert urls and all(url.startswith(f"https://localhost:{store.port}/") for url in urls)
    assert urllib.request.urlopen(urls[0], context=trust).read()[:4] == b"PAR1"

    # A new certificate; one that does not fit is refused and the old one stays.
    assert served_serial(store, authority) == first
    second = authority.issue(certs)
    wait_for(lambda: served_serial(store, authority) == second, "the new certificate is served", 30)
    (certs / "public.crt").write_text("nonsense")
    wait_for(lambda: "failed to reload the TLS certificate" in store.log(), "the bad certificate is refused", 30)
    assert served_serial(store, authority) == second
    third = authority.issue(certs)
    wait_for(lambda: served_serial(store, authority) == third, "the next good one is served", 30)
    assert s3.get_object(Bucket="bucket", Key="k")["Body"].read() == body


@pytest.mark.parametrize("kind", ["haproxy", "nginx"])
def test_a_balancer_checks_the_nodes(make_store, tmp_path, monkeypatch, kind):
    """By the names of their certificates, whatever a client calls the store: one that calls it otherwise does no harm."""
    authority, certs, home = Authority(tmp_path / "ca"), tmp_path / "certs", tmp_path / "front"
    authority.issue(certs)
    monkeypatch.setenv("SSL_CERT_FILE", str(authority.file))
    store = make_store(scheme="https", address="localhost", args=["--certs-dir", str(certs)], env={"LAKEPORT_CA_FILE": str(authority.file)})
    store.start()
    home.mkdir()
    balancer = Balancer(home, kind, store)
    try:
        balancer.start()
        for host in ("somebody.example", "10.0.0.1", "localhost") * 2:
            ask = urllib.request.Request(f"{balancer.endpoint}/_lakeport/health/ready", headers={"Host": host})
            assert urllib.request.urlopen(ask, timeout=10).status == 200, host
    finally:
        balancer.close()


def test_without_certificates_it_does_not_start(make_store, tmp_path):
    (tmp_path / "certs").mkdir()
    store = make_store(args=["--certs-dir", str(tmp_path / "certs")])
    store.spawn()
    assert store.exit_code() != 0
    assert "must hold public.crt and private.key" in store.log()
    assert not any(d.exists() for d in store.drives)
