"""URLs of shared files are spread over the nodes, in the same way by every query."""

import json
import re
import urllib.error
import urllib.request
from urllib.parse import urlsplit

import delta_sharing
import pyarrow as pa
import pytest
import requests
from harness.cluster import Cluster
from harness.content import body_of
from deltalake import write_deltalake
from harness.delta_fixture import put_vector
from harness.share_views import FORMATS, Log, Shared, field, urls_in
from harness.store import wait_for

BUCKET, SHARE = "held", "it/held"
N_FILES, ROWS = 12, 300
# So many that a node gets none of them once in ten million runs.
N_SPREAD = 64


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


def fetch(url, node):
    """A file from any node, as through a balancer: the host is the one that was signed."""
    there = urlsplit(url)._replace(netloc=urlsplit(node.endpoint).netloc).geturl()
    return urllib.request.urlopen(urllib.request.Request(there, headers={"Host": urlsplit(url).netloc}), timeout=60).read()


@pytest.fixture(scope="module")
def log(cluster):
    """Version 0 adds files, version 1 has change files, and version 2 gives each file a deletion vector."""
    log = Log(cluster.nodes[0].s3(), BUCKET, ["deletionVectors"], {"delta.enableDeletionVectors": "true"})
    rows = pa.table({"tenant": ["a", "b"] * 5, "id": range(10)})
    added = [log.file(rows, day="x") | {"stats": '{"numRecords":10}'} for _ in range(N_SPREAD)]
    fields = [field("tenant", "string"), field("id", "long"), field("day", "string")]
    log.commit(log.metadata(fields, ["day"]), *({"add": file} for file in added))
    changes = rows.append_column("_change_type", pa.array(["insert"] * 10))
    log.commit(*({"cdc": log.file(changes, day="x") | {"dataChange": False}} for _ in added))
    log.commit(*({"remove": file} for file in added),
               *({"add": file | {"deletionVector": put_vector(log.s3, BUCKET, log.prefix, [2])}} for file in added))
    return log


def share(cluster, folder, source, *options):
    return Shared(lambda *args: cluster.nodes[0].cli(*args).stdout, folder, source, *options)


def holders(shared, node, tail, body):
    """The number of the node that each URL of a response names, by its path."""
    url = f"{node.endpoint}/_delta-sharing/v1/shares/{shared.name}/schemas/s/tables/t/{tail}"
    headers = shared.headers | {"delta-sharing-capabilities": FORMATS[1]}
    response = requests.request("GET" if body is None else "POST", url, json=body, headers=headers, timeout=120)
    assert response.ok, response.text
    urls = [url for line in response.text.splitlines() for url in urls_in(json.loads(line))]
    return {urlsplit(url).path: int(re.search(r"lp_holder=(\d+)", url)[1]) for url in urls}


@pytest.mark.parametrize("options", [
    (), ("--columns", "id"), ("--partition-filter", "day = 'x'"), pytest.param(("--row-filter", "tenant = 'a'"), marks=pytest.mark.ci),
], ids=["plain", "columns", "partitions", "rows"])
def test_all_nodes_spread_a_table_like_its_source_files(cluster, log, tmp_path, options):
    plain, shared = (share(cluster, tmp_path, log.source, "--history", "on", *more) for more in ((), options))
    for request in ("query", {"version": 0}), ("changes?startingVersion=1&endingVersion=1", None), ("query", {}):
        first, *others = (holders(shared, node, *request) for node in cluster.nodes)
        assert all(other == first for other in others)
        sources = holders(plain, cluster.nodes[0], *request)
        # Copies have their deletion vectors applied.
        expected = [node for path, node in sources.items() if len(first) == len(sources) or path.endswith(".parquet")]
        assert sorted(first.values()) == sorted(expected) and set(expected) == {1, 2, 3, 4}


def test_only_the_files_of_a_lost_node_move_and_they_return_with_it(cluster, log, tmp_path):
    shared, asked, lost = share(cluster, tmp_path, log.source, "--row-filter", "tenant = 'a'"), cluster.nodes[0], cluster.nodes[3]
    before = holders(shared, asked, "query", {})
    contents = {file["url"]: fetch(file["url"], lost) for file in shared.files() if "lp_holder=4" in file["url"]}
    assert lost.terminate(60) == 0
    try:
        assert contents and all(fetch(url, asked) == content for url, content in contents.items())
        wait_for(lambda: 4 not in holders(shared, asked, "query", {}).values(), "no URL names the lost node")
        assert all(before[path] in (node, 4) for path, node in holders(shared, asked, "query", {}).items())
    finally:
        lost.start()
    wait_for(lambda: holders(shared, asked, "query", {}) == before, "its files name it again")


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
