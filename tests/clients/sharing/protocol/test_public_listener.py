"""The port for partners, and the address that each audience is given."""

import random
import re
import socket
import ssl
from contextlib import ExitStack, contextmanager

import delta_sharing
import pyarrow as pa
import pytest
import requests
from deltalake import write_deltalake
from harness import delta_fixture, duck, staff
from harness.balancer import Authority, Balancer
from harness.browser import chromium
from harness.recipient_tools import bearer, call, file_url, saved
from harness.store import EXPLICIT_ROOT, ROOT, Store, free_port, wait_for
from pyiceberg.catalog import load_catalog

ROWS = pa.table({"id": [1, 2], "card": ["1234", "5678"]})
CONNECTIONS = 40
FORWARDED = {"X-Forwarded-For": "203.0.113.9"}
# The routes that respond to anyone on the public listener. Add one only if it is meant for the internet.
ANONYMOUS = re.compile(r"/_lakeport/health/ready|/_delta-sharing/(activate|portal/?|portal/[\w-]+\.(js|css|svg))"
                       r"|/(_?delta|_iceberg)-sharing.*/(oauth/tokens?|openid-configuration)")


def engine(endpoint):
    return load_catalog("lake", uri=f"{endpoint}/_iceberg", warehouse="lake", credential=f"{ROOT}:{ROOT}")


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    public, console = (f"127.0.0.1:{free_port()}" for _ in range(2))
    args = f"--public-address {public} --console-address {console} --public-max-connections {CONNECTIONS} --max-connections {CONNECTIONS}"
    store = Store(tmp_path_factory.mktemp("public"), 1, args.split(), env={"LAKEPORT_LOG": "warn,lakeport_gateway::http::dispatch=trace"})
    store.public, store.console = f"http://{public}", f"http://{console}"
    try:
        store.start().cli("table", "warehouse", "create", "it/lake")
        engine(store.endpoint).create_namespace("s")
        engine(store.endpoint).create_table("s.t", ROWS.schema).append(ROWS)
        store.cli("share", "create", "it/sales", "s", "it/lake/s/t")
        store.cli("share", "update", "it/sales", "--add", "s:masked:iceberg:lake:s:t", "--mask", "card=last:2")
        store.cli("recipient", "create", "it/acme", "--share", "sales")
        store.profile = store.cli_json("recipient", "token", "create", "it/acme", "--type", "oauth")[0]["profile"]
        store.open_file, store.held = staff.publish(store.s3()), staff.credentials(store.endpoint, ROOT, ROOT)
        yield store
    finally:
        store.close()


@contextmanager
def setting(store, name, value):
    store.cli("admin", "config", "set", "it", name, value)
    try:
        yield
    finally:
        store.cli("admin", "config", "reset", "it", name)


@pytest.mark.ci
def test_recipients_read_by_both_protocols(store, tmp_path):
    profile = store.profile
    assert profile["endpoint"] == f"{store.public}/_delta-sharing/v1"
    credential = f"{profile['clientId']}:{profile['clientSecret']}"
    catalog = load_catalog("shared", uri=profile["icebergEndpoint"], warehouse="sales", credential=credential)
    for name, cards in ("t", ["1234", "5678"]), ("masked", ["nn34", "nn78"]):
        assert list(delta_sharing.load_as_pandas(f"{saved(profile, tmp_path)}#sales.s.{name}")["card"]) == cards
        table = catalog.load_table(f"s.{name}")
        assert (table.io.properties["s3.endpoint"], table.scan().to_arrow()["card"].to_pylist()) == (f"{store.public}/", cards)
    vended = [table.io.properties[f"s3.{name}"] for name in ("access-key-id", "secret-access-key", "session-token")]
    assert staff.signed("GET", f"{store.public}/{store.open_file}", vended).status_code == 403


@pytest.mark.ci
def test_an_activation_link_leads_to_the_portal(store):
    link = store.cli_json("recipient", "token", "create", "it/acme", "--activation-link")[0]["activationUrl"]
    assert link.startswith(store.public) and requests.get(link).ok
    portal, token = f"{store.public}/_delta-sharing/portal", requests.post(link).json()["bearerToken"]
    assert requests.get(portal).ok and call(f"{portal}/api/account", token).json()["endpoint"] == store.public


@pytest.mark.ci
def test_no_staff_credential_works_and_none_can_be_guessed(store):
    for endpoint, status in (store.endpoint, 200), (store.public, 403):
        found = staff.statuses(endpoint, store.open_file, store.held)
        assert found == dict.fromkeys(found, status)
    for key in [ROOT, ROOT], [ROOT, "wrong"], ["absent", "wrong"]:
        assert "serves only recipients" in staff.signed("GET", f"{store.public}/", key).text
        assert "InvalidToken" in staff.signed("GET", f"{store.public}/", [*key, "token"]).text


@pytest.mark.ci
def test_every_declared_route_is_private_unless_it_is_for_recipients(store):
    routes = set(re.findall(r'"(/[^"]+)"', re.search("declared routes.*", store.log())[0]))
    assert {"/_lakeport/admin/v1/users", "/_iceberg/v1/config", "/_delta-sharing/v1/shares", "/minio/admin/{*call}"} < routes
    routes |= {f"/{base}/health/{name}" for base in ("_lakeport", "minio") for name in ("live", "ready", "cluster")}
    with requests.Session() as session:
        session.trust_env = False
        for route in sorted(route for route in routes | {"/_lakeport/metrics"} if not ANONYMOUS.fullmatch(route)):
            url = store.public + re.sub(r"\{.*?\}", "x", route)
            responses = [session.request(method, url) for method in ("GET", "PUT", "POST", "PATCH", "DELETE")]
            if re.match(r"/(_?delta|_iceberg)-sharing", route):
                responses.append(staff.signed("GET", url, store.held["key"]))
                assert {response.status_code for response in responses} <= {401, 404, 405}, route
            else:
                assert all(response.status_code == 403 and "serves only recipients" in response.text for response in responses), route
    assert call(f"{store.profile['endpoint']}/shares", store.held["token"]).status_code == 401
    ready = requests.get(f"{store.public}/_lakeport/health/ready")
    assert (ready.status_code, ready.text) == (200, "")


@pytest.mark.ci
def test_a_crowd_of_slow_clients_does_not_lock_staff_out(store):
    with ExitStack() as crowd:
        for _ in range(3 * CONNECTIONS):
            crowd.enter_context(socket.create_connection(store.public.removeprefix("http://").split(":"))).sendall(b"GET / HTTP/1.1\r\n")
        wait_for(lambda: f"lakeport_public_connections {CONNECTIONS}\n" in store.get("/_lakeport/metrics")[1], "the listener is full")
        assert store.get(f"/{store.open_file}") == (200, "x")


@pytest.mark.ci
def test_stalled_downloads_leave_memory_for_staff(own_store):
    host = f"127.0.0.1:{free_port()}"
    store, value = own_store(n_drives=1, args=["--public-address", host, "--download-memory", "24MiB"]), random.Random(1).randbytes(8 << 20)
    store.s3().create_bucket(Bucket="data")
    store.s3().put_object(Bucket="data", Key="own", Body=value)
    write_deltalake("s3://data/t", pa.table({"value": [value]}), storage_options=store.storage_options())
    store.cli("share", "create", "it/sales", "s", "t:delta:data:t")
    profile = store.cli_json("share", "token", "create", "it/sales")[0]["profile"]
    url = file_url(profile["endpoint"], profile["bearerToken"], "sales")
    with ExitStack() as crowd:
        for _ in range(216):
            client = crowd.enter_context(socket.create_connection(host.split(":")))
            client.sendall(f"GET {url.partition(host)[2]} HTTP/1.1\r\nHost: {host}\r\n\r\n".encode())
        wait_for(lambda: 'limit="public_downloads"} 204\n' in store.get("/_lakeport/metrics")[1], "all but 12 downloads wait")
        assert store.s3().get_object(Bucket="data", Key="own")["Body"].read() == value
    assert requests.get(url).content.endswith(b"PAR1")


@pytest.mark.ci
def test_a_forwarded_request_gets_neither_the_default_root_nor_advice(store):
    for path in "/", "/_lakeport/admin/v1/users", "/_iceberg/v1/warehouses":
        for name in "key", "session":
            refused = staff.signed("GET", store.endpoint + path, store.held[name], FORWARDED)
            assert not refused.ok and "LAKEPORT_ROOT_PASSWORD" in refused.text
    sign_in = requests.post(f"{store.console}/api/session", json={"accessKey": ROOT, "secretKey": ROOT}, headers=FORWARDED)
    assert not sign_in.ok and "LAKEPORT_ROOT_PASSWORD" in sign_in.text

    store.cli("admin", "user", "create", "it/ann", "--policy", "readonly")
    key, url = store.cli_json("admin", "key", "create", "it/ann")[0], f"{store.endpoint}/_lakeport/health/cluster"
    wait_for(lambda: "notices" in staff.signed("GET", url, [key["accessKey"], key["secretKey"]], FORWARDED).json(), "a user gets advice")
    for response in requests.get(url, headers=FORWARDED), staff.signed("GET", url, [ROOT, ROOT], FORWARDED):
        assert response.json()["cluster_ok"] and "notices" not in response.json() and str(store.home) not in response.text


@pytest.mark.ci
def test_engines_keep_their_address_and_a_pasted_endpoint_works(store):
    unreachable = f"https://127.0.0.1:{free_port()}/_delta-sharing/v1"
    with setting(store, "delta_sharing.endpoint", unreachable):
        assert store.cli_json("share", "token", "create", "it/sales")[0]["profile"]["endpoint"] == unreachable
        table = engine(store.endpoint).create_table("s.own", ROWS.schema)
        table.append(ROWS)
        assert table.scan().to_arrow().to_pydict() == ROWS.to_pydict()


def test_an_engine_behind_an_untrusted_tls_proxy_keeps_https(own_store):
    store, host = own_store(n_drives=1, env=EXPLICIT_ROOT), f"localhost:{free_port()}"
    store.cli("table", "warehouse", "create", "it/lake")
    store.cli("admin", "config", "set", "it", "delta_sharing.endpoint", f"https://{host}")
    token = staff.credentials(store.endpoint, ROOT, ROOT)["token"]
    for came_to, expected in (host, f"https://{host}"), ("inside:9000", "http://inside:9000"):
        config = call(f"{store.endpoint}/_iceberg/v1/config?warehouse=lake", token, headers={"Host": came_to}).json()
        assert config["defaults"]["s3.endpoint"] == expected


@pytest.mark.ci
def test_a_token_is_renewed_only_with_the_client_secret(store):
    profile, token = store.profile, bearer(store.profile)
    form = {"grant_type": "urn:ietf:params:oauth:grant-type:token-exchange", "subject_token": token}
    assert call(profile["tokenEndpoint"], token, "POST", data=form).status_code == 401
    renewed = requests.post(profile["tokenEndpoint"], form, auth=(profile["clientId"], profile["clientSecret"])).json()["access_token"]
    assert call(f"{profile['icebergEndpoint']}/v1/config?warehouse=sales", renewed).json()["defaults"]["token-exchange-enabled"] == "false"


def test_a_page_of_an_allowed_origin_reads_shares_and_the_catalog(store):
    profile, token = store.profile, bearer(store.profile)
    signed_in = {"authorization": f"Bearer {token}"}
    reads = [(f"{profile['endpoint']}/shares/sales/schemas/s/tables/t/version", signed_in, "delta-table-version"),
             (f"{profile['icebergEndpoint']}/v1/shares/sales/namespaces/s/tables/t", signed_in, "etag"),
             (f"{store.endpoint}/_iceberg/v1/lake/namespaces/s/tables/t", {"authorization": f"Bearer {store.held['token']}"}, "etag"),
             *((file_url(profile["endpoint"], token, "sales", name), {"range": "bytes=-4"}, "content-range") for name in ("t", "masked"))]
    script = "([url, headers, name]) => fetch(url, { headers }).then((response) => response.ok && response.headers.has(name), () => false)"
    origin = f"http://localhost:{store.port}"
    with chromium() as browser:
        page = browser.new_page()
        page.goto(f"{origin}/_lakeport/health/ready")
        for allowed in "https://other.example.net", origin:
            with setting(store, "s3.cors_origins", allowed):
                assert [page.evaluate(script, list(read)) for read in reads] == [allowed == origin] * len(reads)


def test_the_doctor_downloads_each_kind_of_file_and_finds_what_a_proxy_blocks(store, tmp_path, request):
    delta_fixture.upload(store.s3(), "open", "vectors")
    store.cli("share", "create", "it/deletes", "s", "vectors:delta:open:vectors", "--history", "on")
    lake = duck.open_lake(store.endpoint, "lake", ROOT, ROOT)
    lake.execute("CREATE TABLE lake.s.deletes AS SELECT range AS id FROM range(5); DELETE FROM lake.s.deletes WHERE id = 1")
    store.cli("share", "update", "it/deletes", "--add", "s:it/lake/s/deletes", "--history", "on")
    report = store.cli("share", "doctor", "it/deletes").stdout + store.cli("share", "doctor", "it/sales", "--from-server").stdout
    assert all(text in report for text in ("only recipients", "deletion vector works", "rewritten data file work", "a delete file")), report

    rule = "    option forwardfor\n"
    proxy = Balancer(tmp_path, "haproxy", store, {rule: f"{rule}    http-request deny if {{ req.hdr(x-amz-date) -m found }}\n"})
    request.addfinalizer(proxy.close)
    with setting(store, "delta_sharing.endpoint", proxy.start().endpoint):
        done = store.cli("share", "doctor", "it/sales", check=False)
    assert done.returncode == 9 and "Iceberg clients can't read the manifest list" in done.stdout
    assert "also exposes the admin API, S3" in done.stdout and not re.search("readable by.*Iceberg", done.stdout)


def test_its_own_certificate_is_reloaded_and_monitored(own_store, tmp_path):
    authority, port = Authority(tmp_path / "ca"), free_port()
    authority.issue(tmp_path / "certs")
    store = own_store(n_drives=1, args=["--public-address", f"127.0.0.1:{port}", "--public-certs-dir", str(tmp_path / "certs")])
    assert requests.get(f"https://localhost:{port}/_lakeport/health/ready", verify=authority.file).ok
    tls = ssl.create_default_context(cafile=authority.file)
    with tls.wrap_socket(socket.create_connection(("127.0.0.1", port)), server_hostname="localhost") as connection:
        assert connection.cipher()[0] == "TLS_AES_128_GCM_SHA256"
    authority.issue(tmp_path / "certs")
    wait_for(lambda: ssl.get_server_certificate(("127.0.0.1", port)) == (tmp_path / "certs/public.crt").read_text(), "it is reloaded")

    def gauges(name):
        return set(re.findall(rf"(?m)^lakeport_public_certificate_{name}\S* (\S+)", store.get("/_lakeport/metrics")[1]))

    store.cli("admin", "config", "set", "it", "delta_sharing.endpoint", f"https://localhost:{free_port()}")
    wait_for(lambda: gauges("check_failed") == {"1"}, "the endpoint is found unreachable")
    store.cli("admin", "config", "set", "it", "tls.endpoint_check", f"127.0.0.1:{port}")
    wait_for(lambda: gauges("check_failed") == {"0"}, "the remedy works")
    assert len(gauges("expiry")) == 1 and gauges("expiry") != {"0"}
