"""What works only on loopback or behind a trusted proxy: plain HTTP for recipients, open metrics and the default root."""

import json
import socket
import subprocess
from contextlib import closing
from http.client import HTTPConnection

import boto3
import pytest
import requests
from botocore.config import Config
from harness import staff
from harness.balancer import Balancer
from harness.store import EXPLICIT_ROOT, ROOT, Store, free_port

METRICS, READY, SHARES = "/_lakeport/metrics", "/_lakeport/health/ready", "/_delta-sharing/v1/shares"
LOCAL_HOSTS = ["localhost", "LOCALHOST.:9000", "127.0.0.2:1", "[::1]:9000"]
OTHER_HOSTS = ["lake.example.net", "10.0.0.1:9000", "localhost.example.net", "127.0.0.1.example.net"]
REMEDY = "LAKEPORT_ROOT_PASSWORD"


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    """It has the default root."""
    console = f"127.0.0.1:{free_port()}"
    args = ["--console-address", console, "--public-address", f"127.0.0.1:{free_port()}", "--domain", "localhost,example.net"]
    with closing(Store(tmp_path_factory.mktemp("loopback"), 1, args)) as store:
        store.console = f"http://{console}"
        store.start().s3().create_bucket(Bucket="data")
        store.s3().put_object(Bucket="data", Key="k", Body=b"x")
        yield store


def get(port, path, source="127.0.0.1", headers=None):
    with closing(HTTPConnection("127.0.0.1", port, source_address=(source, 0), timeout=60)) as connection:
        connection.request("GET", path, headers=headers or {})
        response = connection.getresponse()
        return response.status, response.read().decode()


def recipient_headers(store):
    store.cli("recipient", "create", "it/acme")
    token = store.cli_json("recipient", "token", "create", "it/acme")[0]["profile"]["bearerToken"]
    return {"Authorization": f"Bearer {token}"}


@pytest.mark.ci
@pytest.mark.parametrize("host", ["", "0.0.0.0"])
def test_a_public_listener_without_tls_does_not_start_on_a_network(tmp_path, host):
    with closing(Store(tmp_path, 1, ["--public-address", f"{host}:{free_port()}"])) as store:
        store.spawn()
        assert store.exit_code() != 0 and "fix: pass --public-certs-dir" in store.log()
        assert not store.drives[0].exists()


@pytest.mark.ci
def test_a_public_listener_without_tls_serves_only_its_proxies(own_store):
    port = free_port()
    headers = recipient_headers(own_store(n_drives=1, args=["--public-address", f":{port}", "--trusted-proxies", "127.0.0.2"]))
    assert get(port, SHARES, "127.0.0.2", headers)[0] == 200
    claims = headers | {"X-Forwarded-For": "127.0.0.2", "X-Forwarded-Proto": "https"}
    for path in SHARES, "/_iceberg-sharing/v1/config", "/_delta-sharing/portal", "/data/k":
        status, text = get(port, path, "127.0.0.3", claims)
        assert status == 403 and "--trusted-proxies" in text, path
    assert get(port, READY, "127.0.0.3")[0] == 200


@pytest.mark.ci
@pytest.mark.parametrize("kind", ["haproxy", "nginx"])
def test_a_public_balancer_needs_tls_off_loopback(store, kind):
    def lb_config(*options):
        return store.cli("admin", "lb-config", kind, "it", "--public", *options, check=False)

    for options in [], ["--address", "[::]:443"], ["--address", "10.0.0.1:8080"]:
        refused = lb_config(*options)
        assert (refused.returncode, refused.stdout) == (2, "") and "--certificate" in refused.stderr
    for options in ["--certificate", "/etc/share.pem"], ["--behind-proxy"], ["--address", "127.0.0.1:8080"]:
        done = lb_config(*options)
        assert done.returncode == 0 and "warning" not in done.stderr, done.stderr


def test_the_path_of_a_balancer_is_not_guessed(store, tmp_path):
    policy = {"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": "admin:ServerInfo"}]}
    (tmp_path / "nodes.json").write_text(json.dumps(policy))
    store.cli("admin", "policy", "create", "it/nodes", str(tmp_path / "nodes.json"))
    store.cli("admin", "user", "create", "it/ann", "--policy", "nodes")
    key = store.cli_json("admin", "key", "create", "it/ann")[0]
    store.cli("alias", "set", "ann", store.endpoint, key["accessKey"], key["secretKey"])
    refused = store.cli("admin", "lb-config", "haproxy", "ann", check=False)
    assert (refused.returncode, refused.stdout) == (2, "") and "--path-prefix /" in refused.stderr
    assert "bind :80" in store.cli("admin", "lb-config", "haproxy", "ann", "--path-prefix", "/").stdout


@pytest.mark.parametrize("kind", ["haproxy", "nginx"])
def test_a_balancer_behind_a_proxy_serves_only_what_came_over_tls(own_store, tmp_path, kind):
    store = own_store(n_drives=1, args=["--public-address", f":{free_port()}", "--trusted-proxies", "127.0.0.1,::1"], env=EXPLICIT_ROOT)
    headers = recipient_headers(store)
    with closing(Balancer(tmp_path, kind, store, options=["--public", "--behind-proxy"])) as balancer:
        port = balancer.start().port
        assert get(port, SHARES, headers=headers | {"X-Forwarded-Proto": "https"})[0] == 200
        for scheme in {}, {"X-Forwarded-Proto": "http"}:
            status, text = get(port, SHARES, headers=headers | scheme)
            assert status == 403 and "use HTTPS" in text


@pytest.mark.ci
def test_metrics_are_open_only_to_local_requests(store):
    for headers in [{"Host": host} for host in LOCAL_HOSTS] + [{"x-amz-meta-forwarded-by": "ann"}]:
        assert get(store.port, METRICS, headers=headers)[0] == 200, headers
    names = ["X-Forwarded-For", "X-Forwarded-Host", "Forwarded", "Via", "X-Real-IP", "True-Client-IP", "CF-Connecting-IP"]
    for headers in [{name: "127.0.0.1"} for name in names] + [{"Host": "lake.example.org"}]:
        assert get(store.port, METRICS, headers=headers)[0] == 401, headers
        for path in "/minio/v2/metrics/cluster", "/minio/metrics/v3", "/minio/prometheus/metrics", "/minio/admin/v3/metrics":
            assert get(store.port, path, headers=headers)[0] >= 400, (path, headers)
    # The first is what nginx sends with nothing but `proxy_pass`.
    for head in f"{METRICS} HTTP/1.0\r\nHost: 127.0.0.1", f"http://lake.example.org{METRICS} HTTP/1.1\r\nHost: localhost":
        with socket.create_connection(("127.0.0.1", store.port), timeout=60) as connection:
            connection.sendall(f"GET {head}\r\n\r\n".encode())
            assert connection.recv(12).endswith(b" 401"), head
    token = store.cli_json("admin", "prometheus", "generate", "it")[0]["scrapeConfig"]["authorization"]["credentials"]
    assert get(store.port, METRICS, headers={"Via": "1.1 proxy", "Authorization": f"Bearer {token}"})[0] == 200


@pytest.mark.ci
def test_the_default_root_needs_a_loopback_host(store, monkeypatch):
    held, resolve = staff.credentials(store.endpoint, ROOT, ROOT), socket.getaddrinfo
    # Every name leads to the store, as through a TCP proxy.
    monkeypatch.setattr(socket, "getaddrinfo", lambda _, *more, **others: resolve("127.0.0.1", *more, **others))
    monkeypatch.setenv("no_proxy", "*")
    for host, is_local in ("localhost", True), ("lake.example.org", False):
        found = staff.statuses(f"http://{host}:{store.port}", "data/k", held)
        del found["anonymous"]
        assert {name: status == 200 for name, status in found.items()} == dict.fromkeys(found, is_local)
    for domain, status in ("localhost", 200), ("example.net", 403):
        s3 = boto3.client("s3", "us-east-1", endpoint_url=f"http://{domain}:{store.port}", aws_access_key_id=ROOT,
                          aws_secret_access_key=ROOT, config=Config(s3={"addressing_style": "virtual"}))
        url = s3.generate_presigned_url("get_object", {"Bucket": "data", "Key": "k"})
        assert f"//data.{domain}" in url and requests.get(url).status_code == status
        form = s3.generate_presigned_post("data", "posted")
        assert requests.post(form["url"], form["fields"], files={"file": b"x"}).ok == (status == 200)


@pytest.mark.ci
def test_the_console_accepts_the_default_root_only_at_a_loopback_host(store):
    for host in LOCAL_HOSTS + OTHER_HOSTS:
        response = requests.post(f"{store.console}/api/session", json={"accessKey": ROOT, "secretKey": ROOT}, headers={"Host": host})
        assert (response.ok, REMEDY in response.text) == (host in LOCAL_HOSTS, host in OTHER_HOSTS), host


def test_the_authority_of_http2_counts_as_the_host(store):
    def token(host):
        command = ["curl", "--silent", "--noproxy", "*", "--http2-prior-knowledge", "--connect-to", f"::127.0.0.1:{store.port}",
                   "--user", f"{ROOT}:{ROOT}", "--data", "grant_type=client_credentials", f"http://{host}/_iceberg/v1/oauth/tokens"]
        return json.loads(subprocess.run(command, check=True, capture_output=True).stdout)

    assert "access_token" in token("localhost") and REMEDY in str(token("lake.example.org"))
