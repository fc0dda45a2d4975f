"""Shared views on four nodes, across a failover, and beside an earlier release."""

from contextlib import closing

import pytest
from harness.cluster import Cluster
from harness.last_release import RELEASE_566F0A91, needs_566f0a91
from harness.rule_readers import Reader
from harness.sites import add_standby, catalog, replication, wait_current
from harness.store import BINARY, wait_for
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


@needs_566f0a91
def test_an_upgrade_shares_no_view_and_must_be_complete_first(make_store):
    store = make_store(n_drives=1)
    store.binary = RELEASE_566F0A91
    level = store.start().cli_json("admin", "cluster", "info", "it")[0]["featureLevel"]
    store.cli("admin", "config", "set", "it", "feature_level.hold", str(level))
    owner = ViewOwner(store, above(2))
    store.cli("share", "create", owner.path, "s", f"*:iceberg:{owner.name}:n")
    reader, add = owner.recipient(), ("--add", f"s:{owner.path}/n/v")
    store.binary = BINARY
    store.restart()
    assert "feature level" in owner.refusal(*add)
    store.cli("admin", "config", "reset", "it", "feature_level.hold")
    wait_for(lambda: not store.cli("share", "update", owner.path, *add, "--dry-run", check=False).returncode, "the level has risen")
    store.cli("share", "sync", owner.path)
    assert reader.ask("v").status_code == 404
    owner.follow_remedy()
    assert reader.rows("v") == owner.result(above(2))
