"""URLs of shared files name a node that has the file on its own drives, in either mode."""

import json
import re
import urllib.error
import urllib.request
from urllib.parse import urlsplit

import delta_sharing
import pyarrow as pa
import pytest
from harness.cluster import Cluster
from harness.content import body_of
from deltalake import write_deltalake
from harness.store import wait_for

BUCKET, SHARE = "held", "it/held"
N_FILES, ROWS = 12, 300
# A file of one cell lies whole on one node; one below the first bound would lie in its record.
ONE_CELL = range((16 << 10) + 1, (28 << 10) + 1)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    cluster = Cluster(tmp_path_factory.mktemp("cluster"))
    try:
        cluster.start()
        fill(cluster.nodes[0])
        yield cluster
    finally:
        cluster.close()


def fill(node):
    node.s3().create_bucket(Bucket=BUCKET)
    for n in range(N_FILES):
        rows = pa.table({"id": range(n * ROWS, (n + 1) * ROWS), "text": [body_of(f"{n}/{i}", 32).hex() for i in range(ROWS)]})
        write_deltalake(f"s3://{BUCKET}/small", rows, mode="append", storage_options=node.storage_options())
    rows = pa.table({"text": [body_of(f"large/{i}", 500).hex() for i in range(1_000)]})
    write_deltalake(f"s3://{BUCKET}/large", rows, storage_options=node.storage_options())
    node.cli("table", "share", "create", SHARE, "s", f"small:delta:{BUCKET}:small")
    node.cli("table", "share", "update", SHARE, "--add", f"s:large:delta:{BUCKET}:large")
    node.profile = node.cli_json("table", "share", "token", "create", SHARE)[0]["profile"]


def files(cluster, node, table):
    """What a node says of a table: URL, size and holder of each file."""
    headers = {"Authorization": f"Bearer {cluster.nodes[0].profile['bearerToken']}", "Content-Type": "application/json"}
    url = f"{node.endpoint}/_delta-sharing/v1/shares/held/schemas/s/tables/{table}/query"
    lines = urllib.request.urlopen(urllib.request.Request(url, headers=headers, data=b"{}"), timeout=60).read().splitlines()
    found = [line["file"] for line in map(json.loads, lines) if "file" in line]
    holder = lambda url: cluster.nodes[int(re.search(r"[?&]lp_holder=(\d+)", url)[1]) - 1]
    return [(file["url"], file["size"], holder(file["url"])) for file in found]


def read_bytes(node):
    """Of shards that this node has read: from its own drives, and from those of others."""
    metrics = node.get("/_lakeport/metrics")[1]
    found = dict(re.findall(r'^lakeport_shard_read_bytes_total\{from="(\w+)"\} (\d+)', metrics, re.M))
    return int(found.get("node", 0)), int(found.get("peer", 0))


def fetch(url, node):
    """A file from any node, as through a balancer: the host is the one that was signed. What was read for it where."""
    there = urlsplit(url)._replace(netloc=urlsplit(node.endpoint).netloc).geturl()
    before = read_bytes(node)
    data = urllib.request.urlopen(urllib.request.Request(there, headers={"Host": urlsplit(url).netloc}), timeout=60).read()
    own, others = (now - was for now, was in zip(read_bytes(node), before))
    return len(data), own, others


@pytest.mark.ci
def test_every_url_names_a_holder(cluster):
    """The holder reads the file from its own drives and any other node from the holder's, which the metric tells."""
    def wait_read(url, size, node, is_right, what):
        """A read that waits 10 ms for its drive takes parity from elsewhere, so on a busy machine one read proves nothing."""
        def reads_right():
            length, own, others = fetch(url, node)
            assert length == size
            return is_right(own, others)
        wait_for(reads_right, f"{what}: {url}", 180)

    holders = set()
    for url, size, holder in files(cluster, cluster.nodes[-1], "small"):
        assert size in ONE_CELL, size
        holders.add(holder.port)
        wait_read(url, size, holder, lambda own, others: own >= size and others == 0, "the holder reads only its own drives")
        other = next(node for node in cluster.nodes if node is not holder)
        wait_read(url, size, other, lambda own, others: own == 0 and others >= size, "another node reads only from peers")
    assert len(holders) > 1
    [(url, size, holder)] = files(cluster, cluster.nodes[0], "large")
    wait_read(url, size, holder, lambda own, _: own >= size // 4, "the holder has its part of a large file")


def test_all_nodes_name_the_same_holder(cluster):
    named = [{urlsplit(url).path: holder.port for url, _, holder in files(cluster, node, table)}
             for table in ("small", "large") for node in cluster.nodes]
    assert all(names == named[0] for names in named[:4]) and all(names == named[4] for names in named[4:]), named


def test_direct_urls_lead_to_the_holder(cluster, tmp_path):
    node = cluster.nodes[0]
    assert node.cli("admin", "config", "set", "it", "delta_sharing.urls", "sideways", check=False).returncode != 0
    node.cli("admin", "config", "set", "it", "delta_sharing.urls", "direct")
    try:
        def are_direct():
            return all(url.startswith(f"{holder.endpoint}/") for asked in cluster.nodes for url, _, holder in files(cluster, asked, "small"))
        wait_for(are_direct, "URLs name the nodes that hold the files", 10)
        profile = tmp_path / "held.share"
        profile.write_text(json.dumps(node.profile))
        frame = delta_sharing.load_as_pandas(f"{profile}#held.s.small")
        right = {n * ROWS + i: body_of(f"{n}/{i}", 32).hex() for n in range(N_FILES) for i in range(ROWS)}
        assert dict(zip(frame["id"], frame["text"])) == right
        assert len(delta_sharing.load_as_pandas(f"{profile}#held.s.large")) == 1_000
    finally:
        node.cli("admin", "config", "reset", "it", "delta_sharing.urls")


def status(url, node):
    """What a node says to the URL of a file."""
    try:
        fetch(url, node)
    except urllib.error.HTTPError as error:
        return error.code
    return 200


def test_another_key_signs_urls_and_the_old_ones_stay_good_or_end(cluster):
    first = cluster.nodes[0]
    key = lambda url: re.search(r"LPSHARE\d+", url)[0]
    old = files(cluster, first, "large")[0][0]
    made = first.cli_json("admin", "cluster", "rotate-signing-key", "it")[-1]
    assert made["formerKeys"] == [key(old)]
    urls = [old, *(files(cluster, node, "large")[0][0] for node in cluster.nodes)]
    assert {key(url) for url in urls[1:]} == {made["signingKey"]}
    assert [status(url, node) for url in urls for node in cluster.nodes] == [200] * len(urls) * len(cluster.nodes)

    first.cli("admin", "cluster", "rotate-signing-key", "it", "--end-urls")
    wait_for(lambda: all(status(url, node) == 403 for url in urls for node in cluster.nodes), "they have ended everywhere", 5)
    assert [status(files(cluster, node, "large")[0][0], first) for node in cluster.nodes] == [200] * len(cluster.nodes)
