"""Debian's HAProxy passes TLS through to the public listeners of three nodes, as `lb-config --public` sets it up."""

import json
import socket
import ssl
import subprocess
import sys
import time
from contextlib import ExitStack, closing, contextmanager
from http.client import HTTPConnection
from urllib.parse import parse_qs, urlsplit

import pyarrow as pa
import pytest
from deltalake import write_deltalake
from harness.balancer import Authority, HttpsBalancer, TlsBalancer
from harness.cluster import Cluster
from harness.content import body_of
from harness.gauges import metric
from harness.last_release import OLD, needs_old
from harness.names import Names
from harness.store import BINARY, EXPLICIT_ROOT, free_port, wait_for

HOST, TRUSTED, PARTNER, STRANGER = "share.lake.test", "127.0.0.1", "127.0.0.2", "127.0.0.3"
WILDCARD = [HOST, f"*.{HOST}"]
RECORDS = dict.fromkeys([HOST, *(f"holder-{n}.{HOST}" for n in (1, 2, 3))], "127.0.0.1")
N_FILES, N_ROWS, CONNECTIONS = 12, 5_000, 80
SHARES, READY = "/_delta-sharing/v1/shares", "/_lakeport/health/ready"
AT_HOLDER, AT_OTHER = (f'lakeport_sharing_bytes_sent_total{{at="{at}"}}' for at in ("holder", "other"))
# For each line of input, it reads the table and prints the sum of its ids, or the error.
PANDAS = """import delta_sharing, sys
for table in sys.stdin:
    try:
        print(delta_sharing.load_as_pandas(f"{sys.argv[1]}#sales.s.{table.strip()}")["id"].sum(), flush=True)
    except Exception as error:
        print(type(error).__name__, flush=True)"""
ICEBERG = """import json, sys
from pyiceberg.catalog import load_catalog
profile = json.load(open(sys.argv[1]))
table = load_catalog("c", uri=profile["icebergEndpoint"], token=profile["bearerToken"], warehouse="sales").load_table("s.t")
print(table.io.properties["s3.endpoint"], sum(table.scan().to_arrow()["id"].to_pylist()))"""
TOTAL = str(sum(range(N_FILES * N_ROWS)))


class Site:
    def __init__(self, home):
        self.home, self.authority, self.names = home, Authority(home / "ca"), Names(home / "names")
        self.names.publish(RECORDS)
        self.lakeport, self.python = self.names.wrap(BINARY), self.names.wrap(sys.executable)
        self.cluster = Cluster(home, n_nodes=3, env=EXPLICIT_ROOT | {"LAKEPORT_TRUSTED_PROXIES": TRUSTED})
        self.nodes = self.cluster.nodes
        for node in self.nodes:
            node.binary, node.public_port = self.lakeport, free_port()
            self.authority.issue(node.home / "certs", WILDCARD)
            node.args = ["--public-address", f"127.0.0.1:{node.public_port}", "--public-certs-dir", str(node.home / "certs"),
                         "--public-max-connections", str(CONNECTIONS), "--domain", HOST]
        (home / "front").mkdir()
        self.front = HttpsBalancer(home / "front", self.nodes[0], self.authority, ["--public"])
        self.endpoint = f"https://{HOST}:{self.front.port}"
        self.tls = ssl.create_default_context(cafile=self.authority.file)
        self.env = self.nodes[0].env | dict.fromkeys(("SSL_CERT_FILE", "REQUESTS_CA_BUNDLE"), str(self.authority.file))

    def start(self):
        node = self.cluster.start().nodes[0]
        self.cli("admin", "config", "set", "it", "delta_sharing.endpoint", self.endpoint)
        self.front.start()
        node.s3().create_bucket(Bucket="data")
        for n in range(N_FILES):
            ids = range(n * N_ROWS, (n + 1) * N_ROWS)
            rows = pa.table({"id": ids, "text": [body_of(f"text/{i}", 32).hex() for i in ids]})
            write_deltalake("s3://data/t", rows, mode="append", storage_options=node.storage_options())
        self.cli("share", "create", "it/sales", "s", "t:delta:data:t", "--exempt", "on")
        self.cli("share", "update", "it/sales", "--add", "s:masked:delta:data:t", "--mask", "text=last:4")
        self.profile = self.recipient("acme")
        self.wait_for_holder_hosts(True)

    def cli(self, *words, **options):
        return self.nodes[0].cli(*words, "--yes", **options)

    def recipient(self, name, *options):
        self.cli("recipient", "create", f"it/{name}", "--share", "sales", *options)
        profile = self.nodes[0].cli_json("recipient", "token", "create", f"it/{name}")[0]["profile"]
        (self.home / f"{name}.share").write_text(json.dumps(profile))
        return profile

    def wait_for_holder_hosts(self, expected):
        wait_for(lambda: all(metric(node, "lakeport_sharing_holder_hosts") == expected for node in self.nodes), "nodes have checked", 90)

    def check_again(self):
        """A change of the setting spares the minute until the next check."""
        current = {row["key"]: row.get("value") for row in self.nodes[0].cli_json("admin", "config", "list", "it")}["tls.endpoint_check"]
        address = f"127.0.0.1:{self.front.port}"
        self.cli("admin", "config", "set", "it", "tls.endpoint_check", "on" if current == address else address)

    def connect(self, host=HOST, source=PARTNER, port=None):
        connection = HTTPConnection(host, port or self.front.port)
        connection.auto_open = False
        plain = socket.create_connection(("127.0.0.1", connection.port), 60, (source, 0))
        connection.sock = self.tls.wrap_socket(plain, server_hostname=host)
        return connection

    def request(self, method, url, headers=None, body=None, **route):
        """Returns the status and the body. `route` may name another host for TLS, or another port or source, than the URL has."""
        parts = urlsplit(url)
        with closing(self.connect(**({"host": parts.hostname} | route))) as connection:
            connection.request(method, url.partition(parts.netloc)[2], body, {"Host": parts.netloc} | (headers or {}))
            response = connection.getresponse()
            return response.status, response.read()

    def files(self, table="t", profile=None, **route):
        profile = profile or self.profile
        url = f"{profile['endpoint']}/shares/sales/schemas/s/tables/{table}/query"
        status, body = self.request("POST", url, bearer(profile) | {"Content-Type": "application/json"}, b"{}", **route)
        assert status == 200, body
        return [line["file"] for line in map(json.loads, body.splitlines()) if "file" in line]

    def hosts(self, **options):
        return {urlsplit(file["url"]).hostname for file in self.files(**options)}

    def download(self, file, **route):
        status, body = self.request("GET", file["url"], **route)
        assert (status, len(body), body[-4:]) == (200, file["size"], b"PAR1"), body[:300]

    def counters(self, name):
        return [metric(node, name) for node in self.nodes]

    def doctor(self):
        command = [self.lakeport, "share", "doctor", str(self.home / "acme.share"), "--json"]
        output = subprocess.run(command, env=self.env, capture_output=True, text=True).stdout
        findings = [json.loads(line) for line in output.splitlines()]
        assert findings and not [finding for finding in findings if finding["result"] == "failed"], findings
        return {finding["check"]: finding for finding in findings}

    @contextmanager
    def pandas(self):
        def read(table):
            print(table, file=process.stdin, flush=True)
            return lambda: process.stdout.readline().strip()

        command = [self.python, "-c", PANDAS, str(self.home / "acme.share")]
        with subprocess.Popen(command, env=self.env, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
            yield read

    def restart(self, *nodes):
        for node in nodes:
            node.spawn()
        for node in nodes:
            node.wait_ready()
        wait_for(lambda: len(self.hosts()) == 3 and HOST not in self.hosts(), "all nodes hold files again", 90)
        self.wait_for_holder_hosts(True)


def bearer(profile):
    return {"Authorization": f"Bearer {profile['bearerToken']}"}


def holder(file):
    return int(parse_qs(urlsplit(file["url"]).query)["lp_holder"][0])


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    site = Site(tmp_path_factory.mktemp("site"))
    with closing(site.cluster), closing(site.front):
        site.start()
        yield site


@pytest.mark.parametrize("table", ["t", "masked"])
def test_each_file_comes_from_the_holder_that_its_host_names(site, table):
    files = site.files(table)
    assert len({holder(file) for file in files}) > 1
    assert all(file["url"].startswith(f"https://holder-{holder(file)}.{HOST}:{site.front.port}/") for file in files)
    before, others = site.counters(AT_HOLDER), site.counters(AT_OTHER)
    for file in files:
        site.download(file)
    sizes = [sum(file["size"] for file in files if holder(file) == number) for number in (node.number() for node in site.nodes)]
    expected = [was + size for was, size in zip(before, sizes, strict=True)]
    wait_for(lambda: site.counters(AT_HOLDER) == expected, "the holders have sent their files", 10)
    assert site.counters(AT_OTHER) == others


def test_a_handshake_in_two_packets_reaches_the_holder(site):
    """As with post-quantum keys, which don't fit into one."""
    for node in site.nodes * 3:
        incoming, outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        tls = site.tls.wrap_bio(incoming, outgoing, server_hostname=f"HOLDER-{node.number()}.{HOST}")
        with pytest.raises(ssl.SSLWantReadError):
            tls.do_handshake()
        with socket.create_connection(("127.0.0.1", site.front.port), 60) as plain:
            hello = outgoing.read()
            plain.sendall(hello[:60])
            time.sleep(0.05)
            plain.sendall(hello[60:])
            while not tls.version():
                incoming.write(received := plain.recv(65536))
                assert received
                try:
                    tls.do_handshake()
                except ssl.SSLWantReadError:
                    plain.sendall(outgoing.read())
        assert ssl.DER_cert_to_PEM_cert(tls.getpeercert(True)) == (node.home / "certs/public.crt").read_text()


def test_any_node_serves_a_url_but_only_with_its_signed_host(site):
    """A browser sends requests for several hosts over one HTTP/2 connection."""
    file = site.files()[0]
    for n in 1, 2, 3:
        site.download(file, host=f"holder-{n}.{HOST}")
    for label in "", f"holder-{holder(file) % 3 + 1}.":
        assert site.request("GET", file["url"].replace(f"holder-{holder(file)}.", label))[0] == 403


def test_a_page_of_an_allowed_origin_reads_from_a_holder(site):
    file, origin = site.files()[0], "https://app.example.net"
    preflight = {"Origin": origin, "Access-Control-Request-Method": "GET", "Access-Control-Request-Headers": "range"}
    assert site.request("OPTIONS", file["url"], preflight)[0] == 403
    site.cli("admin", "config", "set", "it", "s3.cors_origins", origin)
    wait_for(lambda: site.request("OPTIONS", file["url"], preflight)[0] == 200, "the origin is allowed", 10)


def test_iceberg_clients_keep_the_endpoint(site):
    printed = subprocess.check_output([site.python, "-c", ICEBERG, str(site.home / "acme.share")], env=site.env, text=True)
    assert printed.split() == [f"{site.endpoint}/", TOTAL]


def test_other_ways_to_the_store_get_no_holder_hosts(site, tmp_path):
    assert site.hosts(profile=site.recipient("walled", "--endpoint", site.endpoint)) == {HOST}
    assert site.hosts(port=site.nodes[0].public_port) == {HOST}
    options = ["--public", "--tls-name", HOST, "--ca-file", str(site.authority.file)]
    with closing(TlsBalancer(tmp_path, site.nodes[0], site.authority, options)) as terminating:
        assert site.hosts(host="localhost", port=terminating.start().port) == {HOST}


def test_the_node_knows_the_address_of_a_client_who_cannot_claim_another(site):
    headers = bearer(site.recipient("near", "--allow-address", PARTNER))
    wait_for(lambda: site.request("GET", site.endpoint + SHARES, headers)[0] == 200, "the token works", 10)
    for source in STRANGER, TRUSTED:
        status, body = site.request("GET", site.endpoint + SHARES, headers | {"X-Forwarded-For": PARTNER}, source=source)
        assert status == 403 and f"may not connect from {source}" in body.decode()
    wait_for(lambda: STRANGER in site.nodes[0].cli("admin", "audit", "search", "it", "--json").stdout, "the audit log has the address")
    for port in site.front.port, site.nodes[0].public_port:
        with socket.create_connection(("127.0.0.1", port), 60, (STRANGER, 0)) as plain, pytest.raises(OSError):
            plain.sendall(f"PROXY TCP4 {PARTNER} 127.0.0.1 4711 443\r\n".encode())
            site.tls.wrap_socket(plain, server_hostname=HOST)
    assert "add it to --trusted-proxies" in site.nodes[0].log()


def test_idle_clients_of_one_address_leave_connections_for_others(site):
    file, n_open = site.files()[0], 0
    with ExitStack() as crowd:
        for _ in range(CONNECTIONS):
            try:
                crowd.enter_context(closing(site.connect(urlsplit(file["url"]).hostname, STRANGER)))
                n_open += 1
            except OSError:
                pass
        assert CONNECTIONS // 2 < n_open <= CONNECTIONS * 3 // 4
        site.download(file)


def test_one_address_cannot_take_all_connections_of_the_balancer(site, tmp_path):
    front = HttpsBalancer(tmp_path, site.nodes[0], site.authority, ["--public"])
    config = site.front.configuration().replace(f":{site.front.port}\n", f":{front.port}\n")
    front.configuration = lambda: config.replace("sc0_conn_cur gt 6000", "sc0_conn_cur gt 5")
    with closing(front), ExitStack() as crowd:
        front.start()
        for _ in range(5):
            crowd.enter_context(closing(site.connect(source=STRANGER, port=front.port)))
        with pytest.raises(OSError):
            site.connect(source=STRANGER, port=front.port)
        assert site.request("GET", site.endpoint + READY, port=front.port)[0] == 200


def test_the_doctor_finds_only_recipients_routes_and_the_holders(site):
    findings = site.doctor()
    assert [findings[check]["result"] for check in ("exposure", "holders", "iceberg", "range")] == ["ok"] * 4
    assert "can name their holders" in findings["holders"]["message"]


def test_pandas_reads_while_a_node_is_killed(site):
    with site.pandas() as read:
        assert [read(table)() for table in ("t", "masked")] == [TOTAL] * 2
        files = site.files()
        lost = next(node for node in site.nodes[1:] if node.number() in map(holder, files))
        try:
            running = read("t")
            lost.kill()
            # pandas does not repeat a download that is cut. It must not return a part of the table.
            assert not (result := running()).isdigit() or result == TOTAL
            for file in files:
                site.download(file)
            assert [read(table)() for table in ("t", "masked") * 3] == [TOTAL] * 6
        finally:
            site.restart(lost)
        assert read("t")() == TOTAL


def test_a_node_that_is_cut_off_ends_its_connections(site):
    alone, *others = site.nodes
    with closing(site.connect(f"holder-{alone.number()}.{HOST}")) as connection:
        def is_sent_away():
            # Below `--domain`, a holder's name would be that of a bucket.
            connection.request("GET", READY, headers={"Host": HOST})
            response = connection.getresponse()
            response.read()
            assert (response.status, response.will_close) in ((200, False), (503, True))
            return response.will_close

        try:
            assert not is_sent_away()
            for node in others:
                node.kill()
            wait_for(is_sent_away, "the node finds that it is alone")
        finally:
            for node in others:
                node.spawn()
            site.front.wait_ready()
            site.restart()


@pytest.mark.parametrize("fault", ["no record", "another address", "one node lacks the wildcard"])
def test_urls_keep_the_endpoint_unless_all_holder_hosts_work(site, fault):
    certs = site.nodes[2].home / "certs"
    try:
        if fault == "one node lacks the wildcard":
            site.authority.issue(certs, [HOST])
            served = ("127.0.0.1", site.nodes[2].public_port)
            wait_for(lambda: ssl.get_server_certificate(served) == (certs / "public.crt").read_text(), "it is reloaded")
        else:
            elsewhere = dict.fromkeys(RECORDS, "127.0.0.9") if fault == "another address" else {}
            site.names.publish(elsewhere | {HOST: "127.0.0.1"})
        site.check_again()
        site.wait_for_holder_hosts(False)
        assert site.hosts() == {HOST}
        with site.pandas() as read:
            assert read("t")() == TOTAL
        if fault != "one node lacks the wildcard":
            finding = site.doctor()["holders"]
            assert finding["result"] == "warning" and f"give *.{HOST} the addresses" in finding["remedy"]

        def is_cached_everywhere():
            hits, misses = (f'lakeport_local_copy_read_bytes_total{{result="{result}"}}' for result in ("hit", "miss"))
            n_hit, before, others = sum(site.counters(hits)), site.counters(misses), site.counters(AT_OTHER)
            for file in site.files():
                site.download(file)
            return site.counters(misses) == before and site.counters(AT_OTHER) != others and sum(site.counters(hits)) >= n_hit + size

        size = sum(file["size"] for file in site.files())
        wait_for(is_cached_everywhere, "other nodes than the holders serve from their caches")
    finally:
        site.names.publish(RECORDS)
        site.authority.issue(certs, WILDCARD)
        site.check_again()
        site.wait_for_holder_hosts(True)


def public_store(make_store, tmp_path, binary=BINARY):
    Authority(tmp_path / "ca").issue(tmp_path / "certs", [HOST])
    store = make_store(n_drives=1, args=["--public-address", f"127.0.0.1:{free_port()}", "--public-certs-dir", str(tmp_path / "certs")])
    store.binary = binary
    return store.start()


@pytest.mark.ci
def test_tls_is_passed_through_only_if_that_serves_the_endpoint(make_store, tmp_path):
    store = public_store(make_store, tmp_path)

    def lb_config(endpoint, kind="haproxy", *options):
        store.cli("admin", "config", "set", "it", "delta_sharing.endpoint", endpoint)
        return store.cli("admin", "lb-config", kind, "it", "--public", "--tls-name", HOST, *options, check=False)

    done = lb_config(f"https://{HOST}")
    assert "mode tcp" in done.stdout and "bind :443\n" in done.stdout and "warning" not in done.stderr
    assert "mode http" in lb_config("https://other.lake.test/lake", "haproxy", "--certificate", "/etc/share.pem").stdout
    for refused, why in ((lb_config("https://other.lake.test"), "not valid for other.lake.test"),
                         (lb_config(f"https://{HOST}/lake"), "has no path"), (lb_config(f"https://{HOST}", "nginx"), "--certificate")):
        assert (refused.returncode, refused.stdout) == (2, "") and why in refused.stderr


@needs_old
def test_tls_is_not_passed_through_to_the_last_release(make_store, tmp_path):
    refused = public_store(make_store, tmp_path, OLD).cli("admin", "lb-config", "haproxy", "it", "--public", check=False)
    assert refused.returncode == 2 and "upgrade all nodes first" in refused.stderr
