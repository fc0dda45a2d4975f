"""A snapshot is an append only if it deletes nothing, whatever operation its writer has given it."""

import re

import delta_sharing
import pyarrow as pa
import pytest
import requests
from harness import iceberg_tables
from harness.rule_owner import Owner
from harness.store import Store
from pyiceberg.manifest import DataFileContent

from sharing.streams.test_iceberg_streams import ChangedError, Stream, rows


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    started = Store(tmp_path_factory.mktemp("appends"), n_drives=1).start()
    yield started
    started.close()


def by_value(table):
    iceberg_tables.delete_by_value(table, pa.table({"id": [1]}), 1)


def by_position(table):
    (task,) = table.scan().plan_files()
    positions = iceberg_tables.with_ids(pa.table({"file_path": [task.file.file_path], "pos": [0]}), 2147483546, 2147483545)
    iceberg_tables.adopt(table, [iceberg_tables.put(table, positions, content=DataFileContent.POSITION_DELETES)], mapping=False)


def by_rewriting(table):
    table.delete("id = 1")


DELETES = [by_value, by_position, by_rewriting]


def delete_as_append(owner, delete, monkeypatch):
    """Deletes the row 1 in a snapshot with the operation `append`, as RisingWave's sink commits its upserts."""
    session = owner.catalog._session
    send = session.send

    def relabel(request, **options):
        if request.body:
            body = request.body.encode() if isinstance(request.body, str) else request.body
            request.prepare_body(re.sub(rb'"operation": ?"\w+"', b'"operation":"append"', body), None)
        return send(request, **options)

    with monkeypatch.context() as patch:
        patch.setattr(session, "send", relabel)
        delete(owner.iceberg())
    assert owner.iceberg().current_snapshot().summary.operation.value == "append"


def changes(reader, version):
    """The net effect of the changes from a version on, by id."""
    feed = delta_sharing.load_table_changes_as_pandas(reader.url("i"), starting_version=version)
    counts = feed["_change_type"].map({"insert": 1, "delete": -1}).groupby(feed["id"]).sum()
    return counts[counts != 0].to_dict()


@pytest.mark.parametrize("delete", [pytest.param(by_value, marks=pytest.mark.ci), *DELETES[1:]])
def test_changes_without_the_parent_snapshot_are_refused(store, delete, monkeypatch):
    owner = Owner(store, rows(1, 2))
    reader = owner.share_history("--rewrite", "on").recipient()
    loaded, first = delta_sharing.get_table_version(reader.url("i")), owner.iceberg().current_snapshot().snapshot_id
    delete_as_append(owner, delete, monkeypatch)
    owner.iceberg().maintenance.expire_snapshots().by_id(first).commit()
    with pytest.raises(requests.HTTPError, match="expired") as refusal:
        changes(reader, loaded + 1)
    assert refusal.value.response.status_code == 400
    owner.iceberg().append(rows(3))
    iceberg_tables.remove_history(owner.iceberg())
    assert changes(reader, loaded + 2) == {3: 1}, "a true append needs no parent"


@pytest.mark.parametrize("delete", DELETES)
def test_a_feed_that_is_followed_has_the_deletes(store, delete, monkeypatch):
    owner = Owner(store, rows(1, 2))
    reader = owner.share_history("--rewrite", "on").recipient()
    loaded = delta_sharing.get_table_version(reader.url("i"))
    assert changes(reader, loaded) == {1: 1, 2: 1}
    delete_as_append(owner, delete, monkeypatch)
    owner.iceberg().append(rows(3))
    iceberg_tables.remove_history(owner.iceberg())
    assert changes(reader, loaded + 1) == {1: -1, 3: 1}


@pytest.mark.parametrize("options", [[], ["--start-version", "current"]], ids=["own_snapshots", "generated"])
@pytest.mark.parametrize("delete", DELETES)
def test_a_stream_at_the_iceberg_endpoint_stops_at_it(store, delete, options, monkeypatch):
    owner = Owner(store, rows(1, 2))
    reader = owner.share_history(*options).recipient()
    stream = Stream(reader, "i")
    assert stream.read() == [1, 2]
    delete_as_append(owner, delete, monkeypatch)
    owner.iceberg().append(rows(3))
    with pytest.raises(ChangedError):
        stream.read()
    assert stream.read(skips=["overwrite"]) == [1, 2, 3]
