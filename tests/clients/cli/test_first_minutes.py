"""What a newcomer meets first: the demo, the commands for objects, and a MinIO deployment's habits."""

import json
import os
import random
import signal
import socket
import subprocess
from pathlib import Path

import delta_sharing
import pytest
import requests
from conftest import BINARY
from harness.store import Store, free_port

BROWSER = {"Accept": "text/html,*/*", "User-Agent": "Mozilla/5.0"}


def tree(folder):
    return {str(file.relative_to(folder)): file.read_bytes() for file in folder.rglob("*") if file.is_file()}


def keys(s3, bucket):
    return [item["Key"] for item in s3.list_objects_v2(Bucket=bucket).get("Contents", [])]


@pytest.mark.parametrize("stop", [signal.SIGINT, signal.SIGTERM])
def test_the_demo_needs_only_the_binary(tmp_path, stop):
    command = [BINARY, "demo", "--json", "--address", f"127.0.0.1:{free_port()}", "--console-address", f":{free_port()}"]
    environment = {"TMPDIR": str(tmp_path), "MINIO_ROOT_USER": "ignored"}
    with subprocess.Popen(command, env=environment, stdout=subprocess.PIPE, text=True) as demo:
        try:
            facts = json.loads(demo.stdout.readline())
            orders, customers = (delta_sharing.load_as_pandas(f"{facts['profile']}#{table}") for table in facts["tables"])
            assert (len(orders.merge(customers, on="customer_id")), len(customers)) == (5_000, 200)
            assert requests.post(f"{facts['console']}/api/session", json={name: facts[name] for name in ("accessKey", "secretKey")}).ok
        finally:
            demo.send_signal(stop)
    assert demo.returncode == 0 and not list(tmp_path.iterdir())
    with pytest.raises(requests.ConnectionError):
        requests.get(facts["endpoint"])


@pytest.mark.ci
def test_files_go_up_and_down_unchanged(cli, s3, bucket, tmp_path):
    files = {"a b+c%20.txt": b"text", "empty": b"", "ü/deep/\ttab": b"tab", "ü/large": random.Random(1).randbytes((16 << 20) + 1)}
    for name, content in files.items():
        (tmp_path / "up" / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / "up" / name).write_bytes(content)
    assert "--recursive" in cli.run("cp", str(tmp_path / "up"), f"it/{bucket}").stderr
    assert cli.json("cp", "-r", str(tmp_path / "up"), f"it/{bucket}")[-1]["files"] == 4
    stored = {key: s3.get_object(Bucket=bucket, Key=key)["Body"].read() for key in keys(s3, bucket)}
    assert stored == {f"up/{n}": c for n, c in files.items()}

    assert f"{bucket}/" in cli("ls", "it")
    assert [(line["kind"], line["key"], line.get("size")) for line in cli.json("ls", f"it/{bucket}/up")] == [
        ("Object", "up/a b+c%20.txt", 4), ("Object", "up/empty", 0), ("Folder", "up/ü/", None)]
    assert "ü/deep/\\ttab" in cli("ls", "-r", f"it/{bucket}/up/") and "0 B" in cli("ls", f"it/{bucket}/up/empty")
    assert cli("cat", f"it/{bucket}/up/a b+c%20.txt", f"it/{bucket}/up/empty", f"it/{bucket}/up/ü/deep/\ttab") == "texttab"

    cli("cp", "-r", f"it/{bucket}/up/", f"it/{bucket}/copy")
    cli("cp", "-r", f"it/{bucket}/copy", str(tmp_path / "down"))
    assert tree(tmp_path / "down/copy") == files
    subprocess.run([BINARY, "cp", "-", f"it/{bucket}/upper"], input=b"piped", check=True)
    (tmp_path / "named").touch(0o600)
    (tmp_path / "link").symlink_to("linked")
    for name in "named", "link":
        cli("cp", f"it/{bucket}/upper", str(tmp_path / name))
    assert (tmp_path / "named").read_bytes() == (tmp_path / "linked").read_bytes() == b"piped"
    assert (tmp_path / "named").stat().st_mode & 0o777 == 0o600

    assert [cli.run("rm", *flags, f"it/{bucket}/up").returncode for flags in ([], ["-r"])] == [2, 2]
    assert cli.json("rm", "-r", "--force", f"it/{bucket}/up", f"it/{bucket}/copy/")[0]["objects"] == 4
    assert keys(s3, bucket) == ["upper"]
    cli("rm", f"it/{bucket}/upper")
    assert keys(s3, bucket) == []


def test_wrong_names_change_nothing(cli, s3, bucket, tmp_path):
    (tmp_path / "f").write_text("kept")
    for key in "d/ok", "d/../../escape", "both", "both/x":
        s3.put_object(Bucket=bucket, Key=key, Body=b"x")
    for code, *words in [
        (5, "cp", f"it/{bucket}/absent", str(tmp_path / "f")),
        (2, "cp", "-r", f"it/{bucket}/d", str(tmp_path / "out")),
        (2, "cp", str(tmp_path / "f"), f"typo/{bucket}/f"),
        (2, "cp", str(tmp_path / "f"), str(tmp_path / "f"), f"it/{bucket}/"),
        (1, "cp", str(tmp_path / "f"), str(tmp_path / "absent"), f"it/{bucket}/"),
        (5, "cat", f"it/{bucket}/absent"), (5, "rm", f"it/{bucket}/absent"), (5, "ls", f"it/{bucket}/absent"), (5, "ls", "it/absent"),
        (2, "cp", "-r", f"it/{bucket}/both", str(tmp_path)), (2, "rm", "-r", "--force", f"it/{bucket}/both"),
        (6, "rb", f"it/{bucket}"), (2, "mb", f"it/{bucket}/folder"), (2, "mb", "it"), (2, "rm", "-r", "--force", "it"),
    ]:
        done = cli.run(*words)
        assert done.returncode == code and "fix:" in done.stderr, (words, done.stderr)
    assert tree(tmp_path) == {"f": b"kept"} and len(keys(s3, bucket)) == 4


def test_buckets_are_made_and_removed(cli, s3, bucket):
    cli("mb", f"it/{bucket}-2")
    cli("mb", "-p", f"it/{bucket}-2")
    s3.head_bucket(Bucket=f"{bucket}-2")
    cli("rb", f"it/{bucket}-2")
    assert f"{bucket}-2" not in cli("ls", "it")


@pytest.mark.parametrize("name, value", [
    pytest.param("MINIO_KMS_SECRET_KEY", "key:MARKER", marks=pytest.mark.ci), ("MINIO_SECRET_KEY", "MARKER"),
    ("MINIO_API_ROOT_ACCESS", "off"), ("MINIO_OPTS", "--certs-dir /MARKER"),
    ("MINIO_AUDIT_WEBHOOK_ENDPOINT_logs", "http://localhost/MARKER")])
def test_a_variable_of_minio_that_asks_for_a_protection_stops_the_start(tmp_path, request, name, value):
    store = Store(tmp_path, n_drives=1, env={name: value})
    request.addfinalizer(store.close)
    store.spawn()
    assert store.exit_code() != 0 and f"fix: unset {name}, and " in store.log()
    assert "MARKER" not in store.log() and not store.drives[0].exists()


def test_the_environment_of_minio(tmp_path):
    for name, text in {"user": "myadmin\n", "password": "\ufeffmy secret 123\r\n", "empty": "\n"}.items():
        (tmp_path / name).write_text(text)
    store = Store(tmp_path, n_drives=0, env={
        "MINIO_VOLUMES": f"{tmp_path}/d{{1...3}} {tmp_path}/d4", "MINIO_ROOT_USER_FILE": f"{tmp_path}/user",
        "MINIO_ROOT_PASSWORD_FILE": f"{tmp_path}/password", "MINIO_SECRET_KEY": "MARKER", "MINIO_UNHEARD_OF": "on",
        "MINIO_DELTA_SHARING_ENDPOINT": "http://old.example.net"})
    store.user, store.password = "myadmin", "my secret 123"
    try:
        store.start()
        assert len(store.drive_rows()) == 4
        assert store.cli("alias", "set", "x", store.endpoint, "minioadmin", "minioadmin", check=False).returncode
        ignored = [line.split(": ")[1].split()[0] for line in store.log().splitlines() if " is ignored" in line]
        assert sorted(ignored) == ["MINIO_SECRET_KEY", "MINIO_UNHEARD_OF"] and "MARKER" not in store.log()
        done = store.cli("admin", "config", "set", "it", "delta_sharing.endpoint", "https://new.example.net")
        assert "not in effect" in done.stdout and "MINIO_DELTA_SHARING_ENDPOINT=http://old.example.net" in done.stderr
    finally:
        store.close()
    for file in "empty", "absent":
        store.env["MINIO_ROOT_PASSWORD_FILE"] = f"{tmp_path}/{file}"
        store.spawn()
        assert store.exit_code() == 1 and "MINIO_ROOT_PASSWORD_FILE" in store.log()


@pytest.mark.parametrize("address", ["taken", "nonsense", "off"])
def test_a_node_starts_without_its_console(own_store, address):
    with socket.create_server(("127.0.0.1", 0)) as other:
        store = own_store(n_drives=1, args=["--console-address", f":{other.getsockname()[1]}" if address == "taken" else address])
    assert ("starting without the console" in store.log()) == (address != "off")
    assert requests.get(store.endpoint, headers=BROWSER, allow_redirects=False).status_code == 403


def test_only_a_browser_is_sent_to_the_console(own_store):
    port = free_port()
    store = own_store(n_drives=1, args=["--console-address", f"0.0.0.0:{port}"])
    assert "listens only on loopback" in store.log()
    assert requests.get(store.endpoint, headers=BROWSER).url == f"http://127.0.0.1:{port}/"
    assert requests.get(store.endpoint, allow_redirects=False).status_code == 403


def test_an_alias_remembers_its_ca(tmp_path, monkeypatch):
    for line in [
        "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=ca -keyout ca.key -out ca.crt",
        "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=lake -keyout private.key -out public.crt "
        "-CA ca.crt -CAkey ca.key -addext basicConstraints=critical,CA:FALSE -addext subjectAltName=IP:127.0.0.1",
    ]:
        subprocess.run(["openssl", *line.split()], cwd=tmp_path, check=True, capture_output=True)
    store = Store(tmp_path, n_drives=1, scheme="https", args=["--certs-dir", str(tmp_path)])
    monkeypatch.setattr(store, "is_ready", lambda: "lakeport is up" in store.log())

    def run(*words, folder=Path("/")):
        return subprocess.run([BINARY, *words], cwd=folder, env=os.environ | store.env, capture_output=True, text=True)

    try:
        store.start()
        alias = "alias", "set", "tls", store.endpoint, store.user, store.password
        assert "--ca-file" in run(*alias).stderr
        assert run(*alias, "--ca-file", "ca.crt", folder=tmp_path).returncode == 0
        assert [run(*words).stderr for words in (["mb", "tls/lake"], ["table", "warehouse", "create", "tls/house"])] == ["", ""]
        assert str(tmp_path / "ca.crt") in run("admin", "prometheus", "generate", "tls").stdout
    finally:
        store.close()
