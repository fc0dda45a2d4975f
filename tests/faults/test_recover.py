"""Most voters of the metadata are gone for good: the nodes that are left go on with what they have."""

import subprocess

import pyarrow as pa
import pytest
import requests
from harness.content import Content
from harness.rule_owner import Owner
from harness.store import BINARY, wait_for


def recover(node, *words):
    done = subprocess.run([BINARY, "recover", *map(str, words)], env=node.env, capture_output=True, text=True, timeout=60)
    assert done.returncode == 0, done.stderr
    return done.stdout


@pytest.mark.ci
@pytest.mark.parametrize("until", ["serving", pytest.param("rebuilt", marks=pytest.mark.long(100))])
def test_half_of_the_nodes_are_lost_at_once(make_cluster, tmp_path, until):
    cluster = make_cluster(n_nodes=4, n_drives=1).start()
    content = Content(cluster.nodes[0], n_small=20).fill()
    lost, left = cluster.nodes[:2], cluster.nodes[2:]
    for node in cluster.nodes:
        node.kill()
    for node in lost:
        for drive in node.drives:
            drive.rename(f"{drive}.away")

    files = []
    for node in left:
        files.append(tmp_path / f"{node.port}.json")
        files[-1].write_text(recover(node, "show", *node.drives))
    for node in left:
        plan = recover(node, "apply", *node.drives, "--from", *files)
        assert "the control plane: nodes 1, 2 are lost" in plan and "Nothing was changed" in plan, plan
    done = [recover(node, "apply", *node.drives, "--from", *files, "--yes") for node in left]
    assert any("Done: 0" not in said for said in done), done
    for node in left:
        node.spawn()
    # Either can be ready alone, but a read needs the shards of both.
    for node in left:
        node.wait_ready()
    for node in left:
        content.store = node
        content.check()

    for number in (1, 2):
        wait_for(lambda: rows(left[0])[number]["state"] == "down", f"node {number} is seen", 60)
    for node in left:
        wait_for(lambda: not reports_lost_quorum(node), "health counts only the remaining voters", 60)
    for number in (1, 2):
        left[0].cli("admin", "node", "lost", "it", str(number), "--yes", "--force")
    for node in lost:
        node.args = ["--found-new"]
        node.start()
    if until == "rebuilt":
        wait_for(lambda: {rows(left[0])[n]["state"] for n in (1, 2)} == {"removed"}, "all they had is on the new ones", 300)
        census = left[0].cli_json("admin", "census", "it", "--wait")[-1]["census"]
        assert census["missing"] == census["unreadable"] == 0, census
    content.store = lost[0]
    content.check()
    # Until shards have a place on the new nodes, only an object that is stored in the metadata can be written.
    content.put("afterwards", 300_000 if until == "rebuilt" else 100)
    lost[1].s3().create_bucket(Bucket="afterwards")
    content.store = left[1]
    content.check()


def test_recipients_reload_after_a_recovery(make_cluster, tmp_path):
    cluster = make_cluster(n_nodes=3, n_drives=1).start()
    first, second, last = cluster.nodes
    owner = Owner(last, pa.table({"id": [0]})).share_history()
    reader = owner.recipient()

    def query(**body):
        url = f"{last.endpoint}/_delta-sharing/v1/shares/{reader.share}/schemas/s/tables/d/query"
        return requests.post(url, json=body, headers={"Authorization": f"Bearer {reader.token}"})

    assert query(startingVersion=0).ok
    for node in first, second, last:
        node.kill()
    (tmp_path / "last.json").write_text(recover(last, "show", *last.drives))
    recover(last, "apply", *last.drives, "--from", tmp_path / "last.json", "--yes")
    last.start()
    # The lost nodes may have had a version 1.
    refused = query(startingVersion=2)
    assert refused.status_code == 400 and "reload" in refused.text, refused.text
    version = int(query().headers["delta-table-version"])
    last.restart()
    assert "reload" in query(startingVersion=2).text and query(startingVersion=version).ok


def reports_lost_quorum(node):
    """Also true until the node has noticed both losses."""
    reasons = " ".join(requests.get(f"{node.endpoint}/_lakeport/health/cluster").json()["reasons"])
    return "most voters" in reasons or not all(f"node {number} " in reasons for number in (1, 2))


def rows(node):
    return {row["id"]: row for row in node.cli_json("admin", "node", "list", "it")}
