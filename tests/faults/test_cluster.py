"""Four nodes of two drives each are one store, and stay one while nodes die and return."""

import signal
import time

import pytest
from botocore.exceptions import BotoCoreError, ClientError
from harness.content import BUCKET, Content
from harness.writers import Load
from harness.store import wait_for

# What is acknowledged by one node is there on every other at once; a revocation everywhere within this.
REVOKED_WITHIN_S = 1.0


def on(content, node):
    """The same content, asked of another node."""
    content.store = node
    return content


def test_any_node_answers_and_any_one_may_die(make_cluster):
    cluster = make_cluster()
    # In any order, and not at once.
    for node in reversed(cluster.nodes):
        node.spawn()
        time.sleep(0.3)
    for node in cluster.nodes:
        node.wait_ready()
    def is_whole():
        health = cluster.nodes[0].health()
        return health["cluster_ok"] and health["can_lose_nodes"] == 1 and health["can_lose_drives"] == 2
    wait_for(is_whole, "the first node has seen all drives", 10)
    content = Content(cluster.nodes[0], n_small=30).fill()
    for node in cluster.nodes:
        on(content, node).check()

    for lost in (cluster.nodes[0], cluster.nodes[2]):
        lost.kill()
        left = cluster.living()
        on(content, left[0]).check()
        on(content, left[-1])
        wait_for(lambda: writes(left[-1], f"without/{lost.port}"), "writes go on", 10)
        content.objects[f"without/{lost.port}"] = b"x" * 300_000
        content.put(f"large/{lost.port}", 9 << 20)
        lost.start()
        on(content, lost).check()
        # It says no as long as something lacks the shards of the one that was away. Nobody waits for a round of upkeep.
        wait_for(lambda: may_be_stopped(cluster.nodes[1]), "what was missed is made up for at once", 20)
    wait_for(lambda: cluster.nodes[1].health()["can_lose_nodes"] == 1, "what was missed is made up for", 90)


def may_be_stopped(node):
    return node.get("/_lakeport/health/cluster?maintenance=true")[0] == 200


def writes(node, key):
    try:
        node.s3().put_object(Bucket=BUCKET, Key=key, Body=b"x" * 300_000)
        return True
    except (BotoCoreError, ClientError):
        return False


def test_health_is_not_green_without_a_quorum(make_cluster):
    """Two nodes of four were gone, and half of the index groups with them. The others said that the cluster was well."""
    cluster = make_cluster(n_drives=1).start()
    first, second, *others = cluster.nodes
    # Two drives would be two nodes, and these may be most votes of a group.
    wait_for(lambda: (first.health()["can_lose_drives"], first.health()["can_lose_nodes"]) == (1, 1), "all is well", 30)
    assert first.cli("admin", "cluster", "health", "it").returncode == 0
    for lost in others:
        lost.kill()
    wait_for(lambda: "index-" in str(first.health()["reasons"]), "it is said which groups are lost", 30)
    health = first.health()
    assert not health["cluster_ok"] and health["can_lose_drives"] is None and health["can_lose_nodes"] is None, health
    # What still can be answered is.
    assert health["ready"], health
    # Now nobody can be proven to be who they are, and operators are told all the same.
    second.kill()
    wait_for(lambda: not first.health()["ready"], "no control state is confirmed", 30)
    said = first.cli("admin", "cluster", "health", "it", check=False)
    assert said.returncode == 3 and "Can lose: unknown" in said.stdout, said
    for node in (second, *others):
        node.spawn()
    wait_for(lambda: first.health()["can_lose_nodes"] == 1, "all is well again", 60)


def test_operators_say_who_leads(make_cluster):
    cluster = make_cluster(n_nodes=4, n_drives=1).start()
    node = cluster.nodes[3]

    def group(name):
        return next(row for row in node.cli_json("admin", "cluster", "groups", "it") if row["group"] == name)
    node.cli("admin", "config", "set", "it", "rebalance", "off")
    for name in ("index-3", "control"):
        wait_for(lambda: group(name)["leader"] and not group(name)["behind"], "it has a leader", 30)
        now = group(name)
        other = next(voter for voter in now["voters"] if voter != now["leader"])
        node.cli("admin", "cluster", "lead", "it", name, str(other))
        wait_for(lambda: group(name)["leader"] == other, "another node leads", 10)
        [outside] = set(range(1, 5)) - set(now["voters"])
        leaves = next(voter for voter in now["voters"] if voter != other)
        node.cli("admin", "cluster", "move-vote", "it", name, str(leaves), str(outside))
        wait_for(lambda: outside in group(name)["voters"] and not group(name)["formerVoters"], "the vote has moved", 30)


def test_a_deposed_leader_does_not_mark_healthy_nodes_as_down(make_cluster):
    """The leader loses its quorum just before it finds two nodes silent, and wakes up after the others have replaced it."""
    cluster = make_cluster(n_drives=1).start()
    nodes = {node.number(): node for node in cluster.nodes}

    def admin(*words):
        return cluster.nodes[0].cli_json("admin", *words, "it")

    def send(number, members, pause_s):
        for member in members:
            nodes[member].process.send_signal(number)
        time.sleep(pause_s)

    # Silence is detected after 1.5 s, and the leader acts without a quorum for up to 0.8 s.
    for gap_s in (1.3, 1.5, 1.4):
        control = next(row for row in admin("cluster", "groups") if row["group"] == "control")
        leader = {control["leader"]}
        last_voter, followers = {min(set(control["voters"]) - leader)}, set(nodes) - leader
        try:
            send(signal.SIGSTOP, followers - last_voter, gap_s)
            send(signal.SIGSTOP, last_voter, 2)
            send(signal.SIGSTOP, leader, 0)
            send(signal.SIGCONT, followers, 5)
        finally:
            send(signal.SIGCONT, nodes, 4)
        wait_for(lambda: {row["state"] for row in admin("node", "list")} == {"ok"}, "every node is up again")


def test_all_nodes_are_killed_at_once_and_return(make_cluster):
    cluster = make_cluster().start()
    content = Content(cluster.nodes[1], n_small=20).fill()
    for _ in range(2):
        for node in cluster.nodes:
            node.kill()
        cluster.start()
        on(content, cluster.nodes[3]).check()


@pytest.mark.ci
def test_a_revoked_token_is_refused_everywhere(make_cluster):
    cluster = make_cluster(n_nodes=3, n_drives=1).start()
    content = Content(cluster.nodes[0], n_small=1).fill()
    token = cluster.nodes[0].cli_json("table", "share", "token", "list", "it/faults")[0]["tokenId"]
    for node in cluster.nodes:
        assert content.can_share(node)
    cluster.nodes[1].cli("table", "share", "token", "remove", "it", token)
    began = time.monotonic()
    for node in cluster.nodes:
        wait_for(lambda: not content.can_share(node), "the token is refused", REVOKED_WITHIN_S)
    assert time.monotonic() - began < REVOKED_WITHIN_S


def test_nodes_are_restarted_in_turn_under_load(make_cluster):
    """A client that goes to the next node when one is not ready, as a balancer does, sees no failure."""
    cluster = make_cluster().start()
    cluster.nodes[0].s3().create_bucket(Bucket=BUCKET)
    with Load(cluster, BUCKET) as load:
        for node in cluster.nodes:
            assert node.terminate(60) == 0, node.log()[-3000:]
            node.start()
            load.goes_on()
    load.check(cluster.nodes[2])


@pytest.mark.parametrize("change", ["other list", "no secret", "other secret"])
def test_who_does_not_belong_is_kept_out(make_cluster, change):
    cluster = make_cluster(n_nodes=2, n_drives=1)
    first, second = cluster.nodes
    if change == "no secret":
        del second.env["LAKEPORT_JOIN_SECRET"]
    elif change == "other secret":
        second.env["LAKEPORT_JOIN_SECRET"] = "0123456789abcdef" * 4
    first.spawn()
    if change == "other list":
        second.drives.append(second.home / "more")
    second.spawn()
    if change == "no secret":
        assert second.exit_code(30) == 1 and "openssl rand -hex 32" in second.log()
        return
    if change == "other list":
        # Whoever sees it first ends, and says so.
        wait_for(lambda: any("another list" in node.log() for node in cluster.nodes), "it is said", 30)
        return
    wait_for(lambda: "waiting for other nodes" in first.log(), "the first one waits", 30)
    assert first.get("/_lakeport/health/ready")[0] == 503


def test_the_authority_of_nodes_is_exchanged_under_load(make_cluster):
    cluster = make_cluster(n_nodes=3, n_drives=1).start()
    first, second, third = cluster.nodes
    first.s3().create_bucket(Bucket=BUCKET)
    with Load(cluster, BUCKET) as load:
        names = {first.cli_json("admin", "cluster", "rotate-authority", "it")[-1]["authority"] for _ in range(2)}
        load.goes_on()
    load.check(third)
    assert len(names) == 2
    # Who was there all the time may come and go; who is away would miss it, so nothing is exchanged.
    second.restart()
    third.kill()
    refused = second.cli("admin", "cluster", "rotate-authority", "it", check=False)
    assert refused.returncode != 0 and "start or remove the node" in refused.stderr, refused.stderr
    third.start()
    second.cli("admin", "cluster", "rotate-authority", "it")
    third.restart()
