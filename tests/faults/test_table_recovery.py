"""A mistake is undone between two clusters."""

import time

import pytest
from harness.rule_owner import TABLES
from harness.rule_readers import Reader
from harness.sites import add_standby, replication, wait_current
from harness.table_restores import CarelessOwner, assert_reads, rows

pytestmark = pytest.mark.release_only("clients/protection/test_restore_tables.py has the same on single nodes")
MINUTE_S = 60


@pytest.mark.long(120)
def test_a_shared_table_and_its_bucket_are_restored_as_of_a_minute_earlier(make_cluster):
    sites = [make_cluster(n_nodes=4, n_drives=1) for _ in range(2)]
    for site in sites:
        for node in site.nodes:
            node.args = ["--index-groups", "2"]
        site.start()
    primary, standby = (site.nodes[0] for site in sites)
    add_standby(primary, standby)
    wait_current(primary)
    owner = CarelessOwner(primary, has_window=False).share("--row-filter", "tenant = 'a'")
    reader = owner.recipient(node=sites[0].nodes[-1])
    owner.append(rows(2, 3))
    wait_current(primary)
    time.sleep(MINUTE_S)

    owner.append(rows(4, 5))
    owner.drop_tables()
    owner.delete_bucket()
    wait_current(primary)
    assert not standby.s3().list_buckets()["Buckets"] and not any(reader.ask(table).ok for table in TABLES)

    owner.restore("1m", "--from", "other")
    assert_reads(reader, 0, 2)
    owner.append(rows(6))
    owner.assert_has(0, 1, 2, 3, 6)
    wait_current(primary)
    assert ", 0 different" in replication(primary, "verify", "other", "--data").stdout
    far = Reader(standby.endpoint, owner.name, reader.token, standby.home)
    assert [far.pandas(table) for table in TABLES] == [rows(0, 2, 6).to_pylist()] * 2
