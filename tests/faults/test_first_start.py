"""What a new user types and sees at the first start."""

import socket

import pytest
import requests
from harness.store import free_port


def test_drives_can_be_named_relative_to_the_current_folder(make_store, monkeypatch):
    store = make_store()
    monkeypatch.chdir(store.home)
    store.drives = [drive.relative_to(store.home) for drive in store.drives]
    store.start().s3().create_bucket(Bucket="first")
    assert (store.home / "d4").is_dir()


@pytest.mark.ci
def test_the_banner_names_endpoints_and_commands_that_work(make_store):
    store = make_store(n_drives=1, args=["--console-address", f":{free_port()}"]).start()
    store.terminate()
    log = store.log()
    assert "no redundancy" in log
    store.start()
    banner = [line.strip() for line in log.partition("\nLakeport ")[2].splitlines()]
    urls = dict(line.split(": ") for line in banner[1:7])
    unity = "/api/2.1/unity-catalog/catalogs"
    for api, path in ("S3", "/"), ("Iceberg catalog", "/v1/config"), ("Unity Catalog", unity), ("Delta Sharing", "/shares"):
        assert requests.get(urls[api].strip() + path, timeout=30).status_code in (401, 403), api
    for name in "Console", "Metrics":
        assert requests.get(urls[name].strip(), timeout=30).ok
    commands = [line.split()[1:] for line in banner if line.startswith("lakeport ")]
    assert len(commands) == 2
    for command in commands:
        store.cli(*command)


def test_the_banner_has_no_secret(make_store):
    store = make_store(n_drives=1, env={"LAKEPORT_ROOT_USER": "operator", "LAKEPORT_ROOT_PASSWORD": "not-for-the-log"}).start()
    store.terminate()
    assert "ACCESS_KEY SECRET_KEY" in store.log() and "not-for-the-log" not in store.log()


@pytest.mark.ci
def test_a_first_start_logs_no_warning(make_store):
    store = make_store(args=["--io", "threads", "--console-address", f":{free_port()}"]).start()
    assert [line for line in store.log().splitlines() if " WARN " in line or " ERROR " in line] == []


def test_nothing_is_formatted_when_the_port_is_in_use(make_store):
    store = make_store()
    with socket.create_server(("127.0.0.1", store.port)):
        store.spawn()
        assert store.exit_code() == 1
    assert "can't listen on" in store.log()
    assert not any(drive.exists() for drive in store.drives)


def test_a_minio_drive_is_initialised_only_when_forced(make_store):
    store = make_store(n_drives=1)
    [drive] = store.drives
    (drive / ".minio.sys").mkdir(parents=True)
    store.spawn()
    assert store.exit_code() == 1
    assert "is a MinIO drive" in store.log() and "--force-init" in store.log()
    assert [entry.name for entry in drive.iterdir()] == [".minio.sys"]
    store.args = ["--force-init"]
    assert "MinIO's data is not imported" in store.start().log()
    other = store.home / "other"
    (other / ".minio.sys").mkdir(parents=True)
    assert "is a MinIO drive" in store.cli("admin", "drive", "add", "it", "1", str(other), check=False).stderr
