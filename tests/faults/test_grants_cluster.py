"""Grants and Delta entries in a cluster that loses its leader, or that is being upgraded."""

import pytest
from compat import release
from harness.granted_lake import assert_access, fill, grant, names, read, revoke, write
from harness.last_release import OLD, needs_old
from harness.sites import add_user, catalog
from harness.store import BINARY, wait_for

pytestmark = pytest.mark.release_only("the tests of backups and standbys cover grants on one node")

GRANT = "table", "grant", "it/held/n", "newcomer", "read"
REGISTER = "table", "register", "it/held/n/t", "--location", "s3://held/t"


def can_list(node):
    """The listing of each bucket needs the leader of its index group."""
    return all(not node.cli("ls", f"it/{bucket}", check=False).returncode for bucket in ("lake", "data"))


def test_grants_and_entries_outlive_the_leader(make_cluster):
    cluster = make_cluster(n_drives=1, env={"LAKEPORT_INDEX_GROUPS": "2"}).start()
    groups = fill(cluster.nodes[0]).cli_json("admin", "cluster", "groups", "it")
    number = next(row["leader"] for row in groups if row["group"] == "control")
    leader, second, third, _ = sorted(cluster.nodes, key=lambda node: node.number() != number)
    assert_access(second)
    revoke(leader, "sales/items", "ann")
    grant(leader, "ops", "cat")
    leader.kill()
    for node in cluster.living():
        wait_for(lambda node=node: can_list(node), "the node has found the new leaders")
        assert_access(node, ann=["sales.orders"], cat=["ops.logs"])
    catalog(third).rename_table("hr.pay", "ops.pay")
    leader.start()
    for node in leader, second:
        wait_for(lambda node=node: names(node, "bob") == ["hr.people"], "the node has the rename")
        assert_access(node, {"ops.pay": [3]}, {"ops.pay": "lake/pay"}, ann=["sales.orders"], bob=["hr.people"], cat=["ops.logs", "ops.pay"])


def assert_refused(store):
    """Leaves the user `newcomer`, the namespace `held/n`, and a Delta table without a name."""
    store.cli("table", "warehouse", "create", "it/held")
    store.cli("table", "namespace", "create", "it/held/n")
    write(store, "held/t", 1)
    add_user(store, "newcomer")
    for words in GRANT, REGISTER:
        done = store.cli(*words, check=False)
        assert done.returncode and "feature level" in done.stdout + done.stderr, done.stdout + done.stderr


def assert_accepted(store):
    wait_for(lambda: not store.cli(*GRANT, check=False).returncode, "the level is raised")
    store.cli(*REGISTER)
    assert read(store, "newcomer", "n.t", "held/t") == [1]


def test_both_are_refused_while_the_feature_level_is_held(make_store):
    store = make_store(env={"LAKEPORT_HOLD_FEATURE_LEVEL": "20"})
    release.extract(release.RELEASES / "aafda74", store.home)
    assert_refused(store.start())
    store.cli("admin", "config", "reset", "it", "feature_level.hold")
    assert_accepted(store)


@needs_old
def test_both_are_refused_until_every_node_is_upgraded(make_cluster):
    cluster = make_cluster(n_nodes=3, n_drives=1, env={"LAKEPORT_INDEX_GROUPS": "2"})
    for node in cluster.nodes:
        node.binary = OLD
    new, *others = cluster.start().nodes
    cluster.switch(new, BINARY)
    assert_refused(new)
    assert all(node.is_ready() for node in others)
    for node in others:
        cluster.switch(node, BINARY)
    assert_accepted(new)
