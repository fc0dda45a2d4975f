"""Drives and nodes that stay down are rebuilt without an operator, and readmitted when they return."""

import signal

import pytest
from harness.cluster import Node
from harness.content import Content
from harness.gauges import metric
from harness.selection import FAST_TIMERS
from harness.store import mount, unmount, wait_for

# A slow machine may change its leader, which starts a delay again.
WITHIN_S = 180


def wait_notice(store, text):
    wait_for(lambda: any(text in notice for notice in store.health().get("notices", [])), f"health says '{text}'", WITHIN_S)


def actions(store):
    records = store.cli_json("admin", "audit", "search", "it", "--event", "admin")
    return sorted(record["detail"].split()[0] for record in records if "lakeport:rebuild" in record.values())


@pytest.mark.ci
def test_a_drive_is_given_up_once_there_is_a_place_and_no_hold(make_store):
    store = make_store().start()
    assert store.cli_json("admin", "rebuild", "status", "it")[0]["afterSeconds"] == 1800
    for wrong in ["--for", "31d"], ["--for", "soon"], ["--for", "1h", "--node", "9"]:
        assert store.cli("admin", "rebuild", "hold", "it", *wrong, check=False).returncode != 0

    store.cli("admin", "config", "set", "it", "rebuild.after", "5s")
    dead, spare = store.drives[3], store.home / "spare"
    unmount(dead)
    wait_notice(store, "the other drives can't take its shards")
    store.cli("admin", "rebuild", "hold", "it", "--node", "1", "--for", "1h")
    spare.mkdir()
    store.cli("admin", "drive", "add", "it", "1", str(spare))
    wait_notice(store, "waits: it has a maintenance hold")
    assert store.drive_rows()[str(dead)]["state"] == "down"

    # This replaces the hold, and expires.
    store.cli("admin", "rebuild", "hold", "it", "--node", "1", "--for", "1s")
    wait_for(lambda: store.drive_rows()[str(dead)]["state"] == "failed", "it is given up", WITHIN_S)
    store.cli("admin", "rebuild", "hold", "it", "--for", "1h")
    mount(dead)
    wait_for(lambda: store.drive_rows()[str(dead)]["state"] == "ok", "it is readmitted", WITHIN_S)
    wait_for(lambda: actions(store) == ["give_up_drive", "readmit_drive"], "both are audited")
    wait_for(lambda: metric(store, "lakeport_auto_rebuild_actions_total") == 2, "both are counted")
    store.cli("admin", "rebuild", "release", "it")
    assert store.cli_json("admin", "rebuild", "status", "it")[0]["holds"] == []


@pytest.mark.long(230)
def test_a_dead_node_is_rebuilt_loses_its_votes_and_may_return(make_cluster, tmp_path):
    cluster = make_cluster(n_nodes=4, n_drives=1).start()
    dead, asked = sorted(cluster.nodes, key=Node.number)[:2]
    content = Content(asked, n_small=10).fill()
    (tmp_path / "spare").mkdir()
    cluster.nodes.append(Node(tmp_path / "spare", cluster, 1))
    cluster.nodes[-1].start()

    def drive():
        return asked.drive_rows()[str(dead.drives[0])]

    def has_votes():
        return any(1 in group["voters"] for group in asked.cli_json("admin", "cluster", "groups", "it"))

    dead.kill()
    for node in cluster.living():
        wait_notice(node, "rebuild of node 1 waits: it has 30 min left")
    assert has_votes()
    asked.cli("admin", "config", "set", "it", "rebuild.after", "30s")
    wait_notice(asked, "node 1 was given up automatically")
    wait_for(lambda: asked.health()["can_lose_nodes"] == 1, "another node may fail", 600)
    wait_for(lambda: drive()["positions"] == 0 and not has_votes(), "it has nothing left", 600)
    assert drive()["state"] == "failed" and actions(asked) == ["give_up_node"]
    content.put("while/it/was/away", 300_000)

    asked.cli("admin", "config", "set", "it", "rebuild.after", "5s")
    content.store = dead.start()
    wait_for(lambda: drive()["state"] == "ok", "it is readmitted", WITHIN_S)
    content.check()


@pytest.mark.long(15)
def test_nothing_is_given_up_while_a_zone_is_unreachable(make_cluster):
    cluster = make_cluster(n_nodes=6, n_drives=1)
    for node, zone in zip(cluster.nodes, "aabbcc", strict=True):
        node.args += ["--zone", zone, "--index-groups", "2"]
    asked, rack = cluster.start().nodes[-1], cluster.nodes[:2]
    asked.cli("admin", "config", "set", "it", "rebuild.max_nodes", "2")
    asked.cli("admin", "config", "set", "it", "rebuild.after", "10s")
    for node in rack:
        node.process.send_signal(signal.SIGSTOP)
    wait_notice(asked, "partition")
    for node in rack:
        node.process.send_signal(signal.SIGCONT)
    wait_for(lambda: {row["state"] for row in asked.drive_rows().values()} == {"ok"}, "all drives are back", WITHIN_S)
    assert actions(asked) == []


@pytest.mark.long(60)
def test_a_drive_is_rebuilt_while_its_neighbouring_rack_is_in_maintenance(make_cluster):
    cluster = make_cluster(n_nodes=4, n_drives=2)
    for node, zone in zip(cluster.nodes, "abcd", strict=True):
        node.args += ["--zone", zone, "--index-groups", "2"]
        node.env |= FAST_TIMERS
    asked, serviced = cluster.start().nodes[:2]
    content = Content(asked, n_small=10).fill()
    asked.cli("admin", "rebuild", "hold", "it", "--node", str(serviced.number()), "--for", "1h")
    asked.cli("admin", "config", "set", "it", "rebuild.after", "5s")
    serviced.terminate(60)
    unmount(asked.drives[1])
    wait_for(lambda: metric(asked, "lakeport_moved_bytes_total"), "its shards are being rebuilt", WITHIN_S)
    assert actions(asked) == ["give_up_drive"]
    content.check()
