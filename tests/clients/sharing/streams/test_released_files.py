"""Iceberg streams after files that were retained for them have been released."""

import pytest
import requests
from harness.rule_owner import TABLES, Owner
from harness.store import wait_for

from sharing.streams.test_iceberg_streams import KINDS, ExpiredError, Stream, expire, ids, maintain, rows
from sharing.streams.test_share_retention import retained

SHARES = KINDS | {"columns": ["--columns", "id,part"]}
SETTINGS = {"space": ("recovery_window.min_free_percent", "100"), "age": ("delta_sharing.history_window", "10s")}


def create_tables(own_store):
    owner = Owner(own_store(n_drives=1), rows(1))
    owner.append(rows(2))
    # Small objects are stored in the index, and an empty drive is never short of space.
    owner.store.s3().put_object(Bucket=owner.name, Key="large", Body=bytes(1 << 20))
    return owner


def compact_and_delete(owner):
    owner.delta().optimize.compact()
    assert owner.delta().vacuum(retention_hours=0, enforce_retention_duration=False, dry_run=False)
    maintain(owner)
    expire(owner)


def publish(owner, kind):
    if kind == "manual":
        owner.store.cli("share", "publish", owner.path)


def load(reader, name, tag=""):
    url = f"{reader.endpoint}/_iceberg-sharing/v1/shares/{reader.share}/namespaces/s/tables/{name}"
    return requests.get(url, headers={"Authorization": f"Bearer {reader.token}", "If-None-Match": tag}, timeout=30)


@pytest.mark.parametrize("cause", SETTINGS)
@pytest.mark.parametrize("kind", SHARES)
def test_a_new_stream_starts_at_once_and_one_that_is_ahead_goes_on(own_store, kind, cause):
    owner = create_tables(own_store)
    reader = owner.share(*SHARES[kind]).recipient()
    behind, ahead = ([Stream(reader, name) for name in TABLES] for _ in range(2))
    assert [len(stream.read(1)) for stream in behind] == [1, 1]
    compact_and_delete(owner)
    publish(owner, kind)
    assert [stream.read() for stream in ahead] == [[1, 2]] * 2
    owner.append(rows(3))
    publish(owner, kind)
    assert [stream.read() for stream in ahead] == [[1, 2, 3]] * 2
    assert retained(owner) > 0

    owner.store.cli("admin", "config", "set", "it", *SETTINGS[cause], "--yes")
    wait_for(lambda: [stream.read() for stream in ahead] and retained(owner) == 0, "the files are released")
    for name in TABLES:
        assert Stream(reader, name).read() == ids(reader.iceberg(name).incremental_append_scan()) == [1, 2, 3]
    owner.append(rows(4))
    publish(owner, kind)
    assert [stream.read() for stream in ahead] == [[1, 2, 3, 4]] * 2
    for stream in behind:
        with pytest.raises(ExpiredError):
            stream.read()


@pytest.mark.parametrize("kind", [pytest.param("all", marks=pytest.mark.ci), "filtered"])
def test_a_client_that_caches_its_load_gets_the_shortened_chain(own_store, kind):
    owner = create_tables(own_store)
    reader = owner.share(*SHARES[kind]).recipient()
    assert [Stream(reader, name).read() for name in TABLES] == [[1, 2]] * 2
    compact_and_delete(owner)
    tags = {name: load(reader, name).headers["ETag"] for name in TABLES}
    owner.store.cli("admin", "config", "set", "it", *SETTINGS["space"], "--yes")
    wait_for(lambda: retained(owner) == 0, "the files are released")
    for name, tag in tags.items():
        assert load(reader, name, tag).status_code == 200
        assert Stream(reader, name).read() == [1, 2]
        wait_for(lambda name=name: load(reader, name, load(reader, name).headers["ETag"]).status_code == 304, "a load is unchanged")
