"""Any client may be a stream. It keeps its position in the files of a version."""

import pytest
import urllib3
from harness.rule_owner import Owner
from harness.store import Store

from sharing.streams.test_share_continuity import ALL, BATCH, FIRST, STREAM, ask, files, rows

UNITY = "Delta-Sharing-Unity-Catalog-Databricks-Auth/1.0"
OWN_ROWS = "--row-filter", "id >= current_recipient('first')"


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    started = Store(tmp_path_factory.mktemp("epochs"), n_drives=1).start()
    yield started
    started.close()


def slots(reader, table, agent=UNITY):
    return [file["id"][:32] for file in files(ask(reader, table, agent=agent, version=FIRST[table]))]


@pytest.mark.ci
def test_only_known_batch_clients_get_no_slots(store):
    owner = Owner(store, rows(ALL), "part").share_history(*OWN_ROWS)
    reader, agents = owner.recipient("r", "first=4"), (UNITY, urllib3.util.SKIP_HEADER, "Delta-Sharing-SparkNext/1", STREAM)
    before = [slots(reader, "d", agent) for agent in agents]
    store.cli("recipient", "update", f"{owner.path}-r", "--property", "first=14")
    assert [slots(reader, "d", agent) for agent in agents] == before == [before[0]] * 4
    assert (len(before[0]), len(slots(reader, "d", BATCH))) == (12, 5)


def test_the_doctor_retains_nothing(store):
    owner = Owner(store, rows([1])).share_history()
    reader = owner.recipient()
    store.cli("share", "doctor", owner.path, "--recipient", f"{owner.name}-r")
    owner.iceberg().overwrite(rows([2]))
    table = owner.iceberg()
    first = table.snapshots()[0].snapshot_id
    table.maintenance.expire_snapshots().by_id(first).commit()
    assert first not in [snapshot.snapshot_id for snapshot in reader.iceberg("i").snapshots()]
