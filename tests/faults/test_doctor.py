"""`lakeport share doctor` finds each fault on a recipient's path. Every fault is caused on loopback."""

import datetime
import json
import signal
import socket
import subprocess
from email.utils import formatdate
from time import time

import pyarrow as pa
import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from deltalake import write_deltalake
from harness import delta_fixture
from harness.balancer import Balancer
from harness.store import BINARY, Store, free_port, wait_for


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    store = Store(tmp_path_factory.mktemp("doctor")).start()
    try:
        store.s3().create_bucket(Bucket="lake")
        write_deltalake("s3://lake/plain", pa.table({"n": [1]}), storage_options=store.storage_options())
        store.cli("table", "share", "create", "it/s", "s", "plain:delta:lake:plain")
        store.profile = store.cli_json("table", "share", "token", "create", "it/s")[0]["profile"]
        yield store
    finally:
        store.close()


def doctor(store, *words):
    """The findings that have a remedy, by check, without those about plain HTTP on loopback and about the main port."""
    done = store.cli("share", "doctor", *words, "--json", check=False)
    findings = [line for line in map(json.loads, done.stdout.splitlines()) if line.get("kind") == "Finding"]
    assert done.returncode == (9 if any(finding["result"] == "failed" for finding in findings) else 0), done.stderr
    assert findings and not any(secret in done.stdout + done.stderr for secret in ("dapi", "X-Amz-Signature"))
    assert all(("remedy" in finding) == (finding["result"] in ("warning", "failed")) for finding in findings)
    return {finding["check"]: finding for finding in findings
            if "remedy" in finding and not finding["message"].startswith(("loopback address", "plain HTTP", "some addresses"))
            and finding["check"] != "exposure"}


def with_profile(store, origin=None, **fields):
    path = store.home / "checked.share"
    path.write_text(json.dumps(store.profile | fields).replace(store.endpoint, origin or store.endpoint))
    return str(path)


def only(findings, check, result, text):
    # A fault of files can affect both protocols.
    assert list(findings) in ([check], ["iceberg", "range"]), findings
    assert findings[check]["result"] == result and text in findings[check]["message"], findings
    return findings[check]["remedy"]


def tokens(store):
    return len(store.cli_json("table", "share", "token", "list", "it/s"))


@pytest.mark.ci
def test_a_healthy_share_passes_and_keeps_no_token(store):
    before = tokens(store)
    text = store.cli("share", "doctor", "it/s").stdout
    assert [line.split()[1] for line in text.splitlines() if not line.startswith(" ")] == [
        "dns", "connect", "tls", "token", "clock", "buffering", "exposure", "iceberg", "table", "file-sizes", "range"]
    assert "Power BI, Tableau, DuckDB's sharing extension, parquet-format clients, Iceberg clients" in text
    assert "config set it delta_sharing.endpoint" in text
    assert doctor(store, "it/s", "--from-server") == {}
    assert store.cli("share", "doctor", "it/s", "--strict", check=False).returncode == 9
    assert store.cli("share", "doctor", "it/absent", check=False).returncode == 5
    assert tokens(store) == before


def test_a_recipient_is_checked_at_its_own_endpoint_and_ctrl_c_keeps_no_token(store):
    with socket.create_server(("127.0.0.1", 0)) as silent:
        store.cli("recipient", "create", "it/far", "--share", "s", "--endpoint", f"http://127.0.0.1:{silent.getsockname()[1]}")
        running = subprocess.Popen([BINARY, "share", "doctor", "it/s", "--recipient", "far"], env=store.env, stdout=subprocess.DEVNULL)
        silent.settimeout(60)
        with silent.accept()[0]:
            running.send_signal(signal.SIGINT)
            assert running.wait(60) == 130
    assert store.cli_json("recipient", "token", "list", "it/far") == []


def test_profiles(store):
    only(doctor(store, with_profile(store, bearerToken="wrong")), "token", "failed", "not valid")
    only(doctor(store, with_profile(store, f"http://127.0.0.1:{free_port()}")), "connect", "failed", "refused")
    # Too long for a DNS label, so no query leaves the machine.
    only(doctor(store, with_profile(store, f"http://{'x' * 70}.invalid")), "dns", "failed", "does not resolve")
    only(doctor(store, with_profile(store, store.endpoint.replace("http", "https"))), "tls", "failed", "handshake")
    assert "/_delta-sharing/v1" in only(doctor(store, with_profile(store, endpoint=store.endpoint)), "token", "failed", "")
    soon = (datetime.datetime.now(datetime.UTC) + datetime.timedelta(days=2)).isoformat()
    only(doctor(store, with_profile(store, expirationTime=soon)), "profile", "warning", "expires soon")
    for field, value in [("endpoint", "file:///etc"), ("bearerToken", 7)]:
        assert "checked.share" in store.cli("share", "doctor", with_profile(store, **{field: value}), check=False).stderr

    store.cli("recipient", "create", "it/acme", "--share", "s")
    path = store.home / "oauth.share"
    path.write_text(json.dumps(store.cli_json("recipient", "token", "create", "it/acme", "--type", "oauth")[0]["profile"]))
    assert doctor(store, str(path)) == {}


@pytest.mark.ci
def test_tables_and_their_remedies(store):
    s3 = store.s3()
    delta_fixture.upload(s3, "lake", "vectors")
    write_deltalake("s3://lake/small", pa.table({"n": [1]}), storage_options=store.storage_options())
    commit = s3.get_object(Bucket="lake", Key=f"small/_delta_log/{0:020}.json")["Body"].read().splitlines()
    add = next(line["add"] for line in map(json.loads, commit) if "add" in line)
    for n in range(25):
        s3.copy_object(Bucket="lake", Key=f"small/{n}.parquet", CopySource=f"lake/small/{add['path']}")
    delta_fixture.put_commit(s3, "lake", "small", 1, [{"add": add | {"path": f"{n}.parquet"}} for n in range(25)])
    store.cli("table", "share", "create", "it/t", "s", "vectors:delta:lake:vectors", "--history", "on", "--rewrite", "never")
    store.cli("table", "share", "update", "it/t", "--add", "s:small:delta:lake:small")

    remedy = only(doctor(store, "it/t", "--table", "s/small"), "file-sizes", "warning", "26 of 26 files")
    store.cli(*remedy.split("`")[1].split()[1:])
    wait_for(lambda: doctor(store, "it/t", "--table", "s/small") == {}, "the files are compacted")

    def about_parquet_clients():
        return [f for f in store.cli_json("share", "doctor", "it/t", "--table", "s/vectors") if "not readable by parquet" in f["message"]]

    store.cli(*about_parquet_clients()[0]["remedy"].split("lakeport ")[1].split())
    assert about_parquet_clients() == []

    for item in s3.list_objects_v2(Bucket="lake", Prefix="small/part-")["Contents"]:
        s3.delete_object(Bucket="lake", Key=item["Key"])
    # Each run of the doctor is a new recipient, which gets no file that was deleted before it.
    findings = doctor(store, "it/t", "--table", "s/small")
    assert "was deleted" in findings.pop("table")["message"], "Tableau's query reads the footers"
    only(findings, "range", "failed", "NoSuchKey")
    s3.put_object(Bucket="lake", Key=f"small/_delta_log/{3:020}.json", Body=b"{not json")
    only(doctor(store, "it/t", "--table", "s/small"), "table", "failed", "no client can read it")
    only(doctor(store, "it/t", "--table", "s/absent"), "table", "failed", "no such table")


FRONTEND = "    option forwardfor\n"
# nginx passes the chunks of HTTP/1.1 on at once, even with buffering.
NGINX_BUFFERING = {"proxy_buffering off;": "proxy_ignore_headers X-Accel-Buffering;", "proxy_http_version 1.1;": ""}


@pytest.mark.parametrize("kind, changes, expected", [
    ("nginx", {}, None),
    ("haproxy", {}, None),
    ("nginx", NGINX_BUFFERING, ("buffering", "warning", "holds responses back")),
    ("haproxy", {FRONTEND: "    http-response wait-for-body time 5s\n"}, ("buffering", "warning", "holds responses back")),
    ("haproxy", {FRONTEND: "    http-request del-header Range\n"}, ("range", "failed", "whole file")),
    ("haproxy", {FRONTEND: "    http-request set-header Host other if { path_beg /lake/ }\n"}, ("range", "failed", "AccessDenied")),
    ("haproxy", {FRONTEND: "    http-request deny if { path_beg /lake/ }\n"}, ("range", "failed", "not from Lakeport")),
    ("haproxy", {FRONTEND: "    http-request del-header Authorization\n"}, ("token", "failed", "is required")),
    ("haproxy", {FRONTEND: '    http-response set-header Date "{late}"\n'}, ("clock", "failed", "ahead of")),
])
def test_proxies(store, tmp_path, kind, changes, expected):
    late = formatdate(time() + 3_600, usegmt=True)
    proxy = Balancer(tmp_path, kind, store, {old: new.replace("{late}", late) for old, new in changes.items()})
    try:
        proxy.start()
        findings = doctor(store, with_profile(store, proxy.endpoint))
    finally:
        proxy.close()
    assert only(findings, *expected) if expected else findings == {}


def certificate(name, issuer=None, days=90, is_ca=False):
    key, now = ec.generate_private_key(ec.SECP256R1()), datetime.datetime.now(datetime.UTC)
    subject = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, name)])
    signed = (
        x509.CertificateBuilder(subject_name=subject, issuer_name=issuer[0].subject if issuer else subject, public_key=key.public_key(),
                                serial_number=1, not_valid_before=now - datetime.timedelta(days=9),
                                not_valid_after=now + datetime.timedelta(days=days))
        .add_extension(x509.BasicConstraints(ca=is_ca, path_length=None), critical=True)
        .add_extension(x509.SubjectAlternativeName([x509.DNSName(name)]), critical=False)
        .sign(issuer[1] if issuer else key, hashes.SHA256()))
    return signed, key


def pem(*chain):
    return b"".join(signed.public_bytes(serialization.Encoding.PEM) for signed, _ in chain)


def test_certificates(store, tmp_path, monkeypatch):
    root, private = certificate("root", is_ca=True), certificate("private", is_ca=True)
    middle = certificate("middle", root, is_ca=True)
    (tmp_path / "root.pem").write_bytes(pem(root))
    (tmp_path / "private.pem").write_bytes(pem(private))
    monkeypatch.setitem(store.env, "SSL_CERT_FILE", str(tmp_path / "root.pem"))
    cases = [
        ([certificate("localhost", middle), middle], None),
        ([certificate("localhost", middle)], ("failed", "no intermediate")),
        ([certificate("localhost", middle, days=-1), middle], ("failed", "expired on")),
        ([certificate("localhost", middle, days=3), middle], ("warning", "expires soon")),
        ([certificate("other", middle), middle], ("failed", "not for localhost")),
        ([certificate("localhost")], ("failed", "self-signed")),
        ([certificate("localhost", private)], ("warning", "only through --ca-file")),
    ]
    ports, binds = [free_port() for _ in cases], ""
    for port, (chain, _) in zip(ports, cases, strict=True):
        key = chain[0][1].private_bytes(serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
        (tmp_path / f"{port}.pem").write_bytes(pem(*chain) + key)
        binds += f"    bind 127.0.0.1:{port} ssl crt {tmp_path}/{port}.pem\n"
    proxy = Balancer(tmp_path, "haproxy", store, {FRONTEND: binds})
    try:
        proxy.start()
        remedy = only(doctor(store, with_profile(store, f"https://localhost:{ports[0]}")), "range", "failed", "plain HTTP")
        store.cli(*remedy.split("lakeport ")[1].split(". ")[0].replace("ALIAS", "it").split())
        wait_for(lambda: doctor(store, with_profile(store, f"https://localhost:{ports[0]}")) == {}, "the remedy works")
        for port, (_, expected) in zip(ports, cases, strict=True):
            findings = doctor(store, with_profile(store, f"https://localhost:{port}"), "--ca-file", str(tmp_path / "private.pem"))
            assert only(findings, "tls", *expected) if expected else findings == {}
    finally:
        proxy.close()
        store.cli("admin", "config", "set", "it", "delta_sharing.endpoint", store.endpoint)
