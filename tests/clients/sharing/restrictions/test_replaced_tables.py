"""Another Delta table at the path of a shared one is not shared."""

from datetime import UTC, datetime

import boto3
import pytest
import requests
from deltalake import write_deltalake
from harness.last_release import OLD, needs_old
from harness.rule_owner import Owner
from harness.rule_readers import status_of
from harness.share_views import FORMATS
from harness.store import BINARY, Store, wait_for
from harness.view_owner import staff
from pyiceberg.exceptions import NoSuchTableError


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    started = Store(tmp_path_factory.mktemp("replaced"), n_drives=1).start()
    yield started
    started.close()


def replace(owner, first):
    s3 = owner.store.s3()
    for found in s3.list_objects_v2(Bucket=owner.name, Prefix="d/")["Contents"]:
        s3.delete_object(Bucket=owner.name, Key=found["Key"])
    write_deltalake(owner.location, staff(first), storage_options=owner.store.storage_options())


def described(owner):
    return next(table for table in owner.info()["schemas"][0]["tables"] if table["name"] == "d")


def version_of(reader):
    return int(reader.ask("d", "version").headers["delta-table-version"])


def assert_refused(reader, version=0):
    now = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%S.%fZ")
    routes = [("query", {}), ("query", {"version": version}), ("query", {"startingVersion": version}), ("metadata", {}), ("version", {}),
              (f"version?startingTimestamp={now}", {}), (f"changes?startingVersion={version}", {}), ("sample", {})]
    for tail, body in routes:
        for capabilities in FORMATS:
            response = reader.ask("d", tail, capabilities, **body)
            assert response.status_code == 404 and "is not shared" in response.text, (tail, body, response.text)
    with pytest.raises(NoSuchTableError):
        reader.iceberg("d")


@pytest.mark.parametrize("options", [pytest.param([], marks=pytest.mark.ci), ["--mask", "salary=null"]])
def test_it_needs_reattach_or_by_name(store, options):
    owner = Owner(store, staff()).share_history(*options)
    reader = owner.recipient()
    replace(owner, 100)
    assert_refused(reader)
    assert "--reattach s/d" in described(owner)["closed"]
    for words in ["--history", "off"], ["--history", "on"], ["--start-version", "0"]:
        store.cli("share", "update", owner.path, "--table", "s/d", *words, check=False)
    assert_refused(reader)

    owner.update("--reattach", "s/d")
    assert reader.ids("d")[0] == 100
    version = version_of(reader)
    replace(owner, 200)
    assert_refused(reader, version)
    owner.update("--table", "s/d", "--by-name", "on")
    assert reader.ids("d")[0] == 200 and (reader.rows("d")[0]["salary"] is None) == bool(options)
    owner.update("--table", "s/d", "--by-name", "off")
    assert reader.ids("d")[0] == 200
    version = version_of(reader)
    replace(owner, 300)
    assert_refused(reader, version)


def test_folder_credentials_end_with_their_table(store):
    owner = Owner(store, staff()).share_history("--table", "s/d", "--directory-access", "on")
    reader = owner.recipient()

    def vend():
        url = f"{store.endpoint}/_delta-sharing/v1/shares/{owner.name}/schemas/s/tables/d/temporary-table-credentials"
        return requests.post(url, headers={"Authorization": f"Bearer {reader.token}"}, timeout=60)

    keys = vend().json()["credentials"]["awsTempCredentials"]
    s3 = boto3.client("s3", endpoint_url=store.endpoint, region_name="us-east-1", aws_access_key_id=keys["accessKeyId"],
                      aws_secret_access_key=keys["secretAccessKey"], aws_session_token=keys["sessionToken"])
    log = f"{owner.location}/_delta_log/{0:020}.json"
    assert status_of(s3, log) == 200
    replace(owner, 100)
    assert vend().status_code == 404
    wait_for(lambda: status_of(s3, log) == 403, "the credentials end", 10)
    owner.update("--reattach", "s/d")
    assert vend().ok and status_of(s3, log) in (400, 403)


def test_it_is_not_published_in_place_of_a_pinned_table(store):
    owner = Owner(store, staff()).share("--publish", "manual")
    reader = owner.recipient()
    replace(owner, 100)
    assert "--reattach s/d" in store.cli("share", "publish", owner.path, check=False).stderr
    assert reader.ids("d")[0] == 0


def test_it_is_not_published_after_a_delay(store):
    owner = Owner(store, staff()).share()
    reader = owner.recipient()
    owner.update("--publish", "delay:1s")
    replace(owner, 100)
    wait_for(lambda: "is not shared" in reader.ask("d").text, "the delay has passed")


@needs_old
def test_a_table_of_the_last_release_is_shared_by_name_until_that_is_turned_off(own_store):
    store = own_store(n_drives=1, binary=OLD)
    owner = Owner(store, staff()).share_history("--table", "s/i", "--mask", "salary=null")
    reader, before = owner.recipient(), described(owner)["id"]
    store.binary = BINARY
    store.restart()
    store.cli("share", "sync", owner.path)
    assert described(owner)["options"]["byName"] and described(owner)["id"] == before
    replace(owner, 100)
    wait_for(lambda: reader.ask("d").ok, "the successor is shared")
    assert reader.ids("d")[0] == 100
    owner.update("--by-name", "off")
    version = version_of(reader)
    replace(owner, 200)
    assert_refused(reader, version)
