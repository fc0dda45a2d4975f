"""Rolling upgrades from the last release, and rollbacks to it.

Without that release's binary, the tests that always run start from the present one, held at its feature level."""

import io
import json
import re
import subprocess

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import requests
from compat.resumed import stream_lists
from harness.content import BUCKET, Content, body_of
from deltalake import write_deltalake
from harness.gauges import metric
from harness.last_release import OLD, OLD_OR_PRESENT, needs_old
from pyiceberg.catalog import load_catalog
from harness.share_load import ShareLoad
from harness.store import BINARY, wait_for
from harness.writers import Load

pytestmark = pytest.mark.release_only("CI lacks the last release, and tests/compat holds and raises the feature level")


def info(node):
    return node.cli_json("admin", "cluster", "info", "it")[0]


def supported_level(node):
    """The highest feature level that all nodes support."""
    return min(row["featureLevel"] for row in info(node)["nodes"])


def test_a_cluster_under_load_is_upgraded_rolled_back_and_upgraded_for_good(make_cluster):
    cluster = make_cluster(n_nodes=3, n_drives=1)
    first, second, last = cluster.nodes
    for node in cluster.nodes:
        node.binary, node.args = OLD_OR_PRESENT, ["--index-groups", "2"]
    cluster.start()
    content, level = Content(first, n_small=10).fill(), info(first)["featureLevel"]
    first.cli("admin", "config", "set", "it", "rebalance", "off")
    first.cli("admin", "config", "set", "it", "feature_level.hold", str(level))
    shares = ShareLoad(cluster)
    stream_lists(first, shares.tokens)
    shares.append()
    listed = stream_lists(first, shares.tokens)

    def serve_under(leader, bucket):
        """Every group commits under this leader."""
        cluster.give_leadership(leader)
        second.s3().create_bucket(Bucket=bucket)
        load.goes_on()

    def check_shares(node):
        """A new commit is read, and the versions that streams may stand in keep the order and the rows of their files."""
        shares.append()
        shares.goes_on()
        for name, now in stream_lists(node, shares.tokens).items():
            is_same = [now["lists"].get(version) == files for version, files in listed[name]["lists"].items()]
            assert (now["table"], is_same) == (listed[name]["table"], [True, True]), name

    first.s3().create_bucket(Bucket="load")
    with Load(cluster, "load", pause=0.2) as load, shares:
        # A majority of old nodes, then one of new nodes, each under a new and an old leader.
        cluster.switch(first, BINARY)
        serve_under(first, "one-new-led-by-new")
        serve_under(last, "one-new-led-by-old")
        check_shares(first)
        cluster.switch(second, BINARY)
        serve_under(last, "two-new-led-by-old")
        serve_under(second, "two-new-led-by-new")
        shares.goes_on()
        cluster.switch(last, BINARY)
        content.put("by/the/new/version", 300_000)
        check_shares(second)
        assert (info(last)["featureLevel"], info(last)["featureLevelHold"]) == (level, level)

        for node in cluster.nodes:
            cluster.switch(node, OLD_OR_PRESENT)
            load.goes_on()
        content.check()
        check_shares(first)

        for node in cluster.nodes:
            cluster.switch(node, BINARY)
        first.cli("admin", "config", "reset", "it", "feature_level.hold")
        wait_for(lambda: info(first)["featureLevel"] == supported_level(first), "the highest level is used")
        load.goes_on()
        check_shares(last)
    assert not shares.failed
    load.check(last)
    content.check()
    assert len(last.s3().list_buckets()["Buckets"]) == 8


@needs_old
def test_admin_info_shows_which_nodes_are_upgraded(make_cluster):
    cluster = make_cluster(n_nodes=3, n_drives=1)
    first, second, last = cluster.nodes
    for node in cluster.nodes:
        node.binary = OLD
    cluster.start()
    old, new = (subprocess.check_output([binary, "--version"], text=True).removeprefix("lakeport ").strip() for binary in (OLD, BINARY))

    def expect(*versions):
        def shown():
            return dict(re.findall(r"Node \d+: (\S+), \w+, version (.*)", first.cli("admin", "info", "it").stdout))

        expected = {node.endpoint: version for node, version in zip(cluster.nodes, versions, strict=True)}
        wait_for(lambda: shown() == expected, f"the versions {expected}")

    first.cli("admin", "config", "set", "it", "feature_level.hold", str(info(first)["featureLevel"]))
    cluster.switch(first, BINARY)
    cluster.switch(second, BINARY)
    expect(new, new, old)
    cluster.switch(last, BINARY)
    cluster.switch(second, OLD)
    expect(new, old, new)
    last.kill()
    expect(new, old, "unknown")


def share_filtered_tables(store, rows):
    """Shares the rows but one as the tables `delta` and `iceberg`, and returns a token."""
    store.s3().create_bucket(Bucket="delta")
    write_deltalake("s3://delta/t", rows, storage_options=store.storage_options())
    store.cli("table", "warehouse", "create", "it/lake")
    catalog = load_catalog("lake", type="rest", uri=f"{store.endpoint}/_iceberg", warehouse="lake", credential=f"{store.user}:{store.password}")
    catalog.create_namespace("n")
    catalog.create_table("n.t", rows.schema).append(rows)
    store.cli("table", "share", "create", "it/s", "s", "delta:delta:delta:t", "--row-filter", "id <> 5")
    store.cli("table", "share", "update", "it/s", "--add", "s:iceberg:uniform:lake:n:t", "--row-filter", "id <> 5")
    return store.cli_json("table", "share", "token", "create", "it/s")[0]["profile"]["bearerToken"]


@pytest.mark.parametrize("cache", ["kept", "emptied"])
def test_urls_of_rewritten_files_give_the_same_bytes_or_an_error(make_store, cache):
    store = make_store(n_drives=1)
    store.binary = OLD_OR_PRESENT
    # Each file is larger than the smallest cache.
    rows = pa.table({"id": range(2_000), "noise": [body_of(n, 48) for n in range(2_000)]})
    bearer = {"Authorization": f"Bearer {share_filtered_tables(store.start(), rows)}"}

    def query():
        """The bytes of each table's file, by URL."""
        files = {}
        for table in "delta", "iceberg":
            url = f"{store.endpoint}/_delta-sharing/v1/shares/s/schemas/s/tables/{table}/query"
            _, _, line = requests.post(url, json={}, headers=bearer, timeout=60).text.splitlines()
            url = json.loads(line)["file"]["url"]
            files[url] = requests.get(url, timeout=60).content
            assert "/rewritten/" in url
            assert pq.read_table(io.BytesIO(files[url])).to_pylist() == [row for row in rows.to_pylist() if row["id"] != 5]
        return files

    def check(files):
        for url, whole in files.items():
            for headers, expected in ({"Range": "bytes=-500"}, whole[-500:]), ({}, whole):
                got = requests.get(url, headers=headers, timeout=60)
                if got.ok:
                    assert got.content == expected
                else:
                    assert got.status_code == 404 and "Query the table again" in got.text, got.text
                    assert OLD, "a version recreates its own files"

    issued = query()
    if cache == "emptied":
        store.cli("admin", "config", "set", "it", "delta_sharing.rewrite_cache_size", "64KiB")
        wait_for(lambda: metric(store, "lakeport_sharing_rewrite_evictions_total") == len(issued), "the cache is empty")
        store.cli("admin", "config", "reset", "it", "delta_sharing.rewrite_cache_size")
    assert store.terminate() == 0
    store.binary = BINARY
    store.start()
    check(issued)
    # What the new version writes for a new query must not appear under the old URLs.
    query()
    check(issued)


@needs_old
@pytest.mark.long(70)
def test_nodes_are_upgraded_in_turn_under_load(make_cluster):
    cluster = make_cluster()
    for node in cluster.nodes:
        node.binary = OLD
    cluster.start()
    content = Content(cluster.nodes[0], n_small=20).fill()
    first = cluster.nodes[0]
    before = supported_level(first)
    with Load(cluster, BUCKET, prefix="load/", pause=0.1) as load:
        for node in cluster.nodes:
            cluster.switch(node, BINARY)
            content.store = node
    load.check(cluster.nodes[3])
    content.objects |= load.written
    content.check()
    after = supported_level(first)
    wait_for(lambda: info(first)["featureLevel"] == after, "the highest level is used", 30)
    first.terminate(60)
    first.binary = OLD
    first.spawn()
    if after == before:
        first.wait_ready()
        content.store = first
        content.check()
    else:
        # Whoever is left behind is told so.
        assert first.exit_code(60) == 1
        assert "feature level" in first.log(), first.log()[-2000:]


@needs_old
@pytest.mark.long(20)
def test_an_old_and_a_new_node_elect_a_leader(make_cluster):
    """After a crash of the leader, each of the two that are left needs the other's vote."""
    cluster = make_cluster(n_nodes=3, n_drives=1)
    for node in cluster.nodes:
        node.binary = OLD
    old, new, leader = cluster.start().nodes
    old.cli("admin", "config", "set", "it", "feature_level.hold", str(supported_level(old)))
    old.cli("admin", "config", "set", "it", "rebalance", "off")
    cluster.switch(new, BINARY)
    for name, binary in ("old", OLD), ("new", BINARY):
        cluster.switch(leader, binary)
        cluster.give_leadership(leader)
        leader.kill()
        writer, reader = old.s3(retries={"max_attempts": 5}), new.s3(retries={"max_attempts": 5})
        # With eight, every index group has one.
        for bucket in (f"{name}-{n}" for n in range(8)):
            writer.create_bucket(Bucket=bucket)
            writer.put_object(Bucket=bucket, Key="k", Body=bucket.encode())
            assert reader.get_object(Bucket=bucket, Key="k")["Body"].read() == bucket.encode()
        leader.start()


@needs_old
@pytest.mark.long(30)
@pytest.mark.parametrize("n_nodes", [1, 3])
def test_a_held_upgrade_is_rolled_back(make_store, make_cluster, n_nodes):
    whole = make_store() if n_nodes == 1 else make_cluster(n_nodes=n_nodes)
    nodes = [whole] if n_nodes == 1 else whole.nodes
    first = nodes[0]

    def run(binary):
        for node in nodes:
            assert node.terminate(60) == 0, node.log()[-3000:]
            node.binary = binary
            node.start()

    for node in nodes:
        node.binary = OLD
    whole.start()
    content = Content(first, n_small=10).fill()
    level = info(first)["featureLevel"]

    # Only one node is told.
    nodes[-1].env["LAKEPORT_HOLD_FEATURE_LEVEL"] = str(level)
    run(BINARY)
    for size in (100, 20_000, 100_000, 3 << 20):
        content.put(f"new/{size}", size)
    content.put_multipart("new/multipart", [5 << 20, 20_000])
    content.check()
    assert (info(first)["featureLevel"], info(first)["featureLevelHold"]) == (level, level)
    assert f"held at {level}" in first.cli("admin", "cluster", "info", "it").stdout

    run(OLD)
    content.put("old/again", 100_000)
    content.check()

    del nodes[-1].env["LAKEPORT_HOLD_FEATURE_LEVEL"]
    run(BINARY)
    content.check()
    assert info(first)["featureLevel"] == level
    first.cli("admin", "config", "reset", "it", "feature_level.hold")
    wait_for(lambda: info(first)["featureLevel"] == supported_level(first), "the highest level is used", 30)
    assert "featureLevelHold" not in info(first)
