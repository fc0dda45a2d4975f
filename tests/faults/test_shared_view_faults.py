"""Shared views on four nodes, and across a failover."""

from contextlib import closing

import pytest
from harness.cluster import Cluster
from harness.rule_readers import Reader
from harness.sites import add_standby, catalog, replication, wait_current
from harness.store import wait_for
from harness.view_owner import ViewOwner, is_closed

pytestmark = pytest.mark.release_only("starts several nodes")


def above(n):
    return f"SELECT mail AS contact, id FROM i WHERE id > {n}"


def at(node, reader):
    return Reader(node.endpoint, reader.share, reader.token, node.home)


def test_every_node_follows_at_once_and_after_the_loss_of_the_leader(tmp_path):
    with closing(Cluster(tmp_path, n_drives=1)) as cluster:
        first, *_, last = cluster.start().nodes
        owner = ViewOwner(last, above(0))
        reader = owner.share_view()
        for n, node in enumerate(cluster.nodes, 1):
            owner.define(above(n))
            assert at(node, reader).pandas("v") == at(node, reader).rows("v") == owner.result(above(n))
        number = next(row["leader"] for row in first.cli_json("admin", "cluster", "groups", "it") if row["group"] == "control")
        leader, expected = next(node for node in cluster.nodes if node.number() == number), owner.result(above(6))
        owner.define(above(6))
        leader.kill()
        for node in cluster.living():
            wait_for(lambda node=node: at(node, reader).ask("v").ok, "a new leader has followed the view")
            assert at(node, reader).rows("v") == expected


@pytest.mark.parametrize("is_paused", [False, True])
def test_a_failover_approves_nothing_and_keeps_a_narrower_definition(make_store, is_paused):
    primary, standby = (make_store(n_drives=1).start() for _ in range(2))
    owner = ViewOwner(primary, above(2))
    reader = owner.share_view()
    remote = at(standby, reader)
    add_standby(primary, standby)
    owner.define(above(0))
    assert reader.rows("v") == owner.result(above(2))
    wait_current(primary)
    assert remote.rows("v") == owner.result(above(2))
    served = above(2)
    if is_paused:
        replication(primary, "pause", "other")
        owner.define(served := "SELECT id FROM i WHERE id > 3")
        assert reader.rows("v") == owner.result(served)
        wait_for(lambda: "contact" not in remote.ask("v", "metadata").text, "the standby withholds the column")
    primary.kill()
    replication(standby, "promote", "--yes")
    owner.store, owner.catalog = standby, catalog(standby, owner.name)
    assert remote.rows("v") == owner.result(served)
    owner.follow_remedy()
    assert remote.rows("v") == owner.result(above(0))
    owner.define(above(5))
    assert remote.rows("v") == owner.result(above(5))
    owner.catalog.drop_view("n.v")
    assert is_closed(remote)
