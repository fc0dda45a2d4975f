"""Rewrites on a cluster are queued for their recipient, also on the node that a query passes them to."""

import io
import json
from concurrent.futures import ThreadPoolExecutor

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import requests
from deltalake import write_deltalake
from harness.cluster import Cluster
from harness.gauges import metric
from harness.rule_owner import counted
from harness.store import wait_for

pytestmark = pytest.mark.release_only("the tests of the pipeline crate cover the queue of one node")

N_FILES, N_QUERIES = 160, 10


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    cluster = Cluster(tmp_path_factory.mktemp("cluster"), n_nodes=3, n_drives=1, env={"LAKEPORT_MEMORY": "1GiB"})
    try:
        cluster.start()
        cluster.nodes[0].s3().create_bucket(Bucket="lake")
        yield cluster
    finally:
        cluster.close()


def table(store, name, n_files, n_rows):
    """Creates a Delta table whose files are large enough to be passed to their holders, and returns their keys."""
    random = np.random.default_rng(1)
    ids = np.arange(n_files * n_rows)
    rows = pa.table({"part": ids // n_rows, "k": ids % 7, "noise": random.integers(1 << 62, size=len(ids))})
    write_deltalake(f"s3://lake/{name}", rows, partition_by="part", storage_options=store.storage_options())
    found = store.s3().list_objects_v2(Bucket="lake", Prefix=f"{name}/part")["Contents"]
    assert len(found) == n_files and min(file["Size"] for file in found) > 1 << 20
    return [file["Key"] for file in found]


def share(store, name, source, *options):
    """Shares a table with a new recipient, and returns a function that queries it at a node."""
    store.cli("share", "create", f"it/{name}", "s", f"t:delta:lake:{source}", *options)
    token = store.cli_json("share", "token", "create", f"it/{name}")[0]["profile"]["bearerToken"]

    def query(node, *hints):
        url = f"{node.endpoint}/_delta-sharing/v1/shares/{name}/schemas/s/tables/t/query"
        return requests.post(url, json={"predicateHints": hints}, headers={"Authorization": f"Bearer {token}"}, timeout=240)

    return query


def files(response):
    assert response.ok, response.text
    return [line["file"] for line in map(json.loads, response.text.splitlines()) if "file" in line]


@pytest.mark.long(30)
def test_a_small_query_passes_the_files_of_a_busy_recipient_on_every_node(cluster):
    first = cluster.nodes[0]
    table(first, "large", N_FILES, 140_000)
    table(first, "small", 3, 140_000)
    busy = share(first, "busy", "large", "--row-filter", "k <> 3")
    small = share(first, "small", "small", "--row-filter", "k = 3")

    def n_rewrites():
        return sum(metric(node, "lakeport_sharing_rewrites_total") for node in cluster.nodes)

    # Each query has 16 files in work at once, so the holders' queues have many more than they can run.
    with ThreadPoolExecutor(N_QUERIES) as pool:
        ranges = [(n * N_FILES // N_QUERIES, (n + 1) * N_FILES // N_QUERIES) for n in range(N_QUERIES)]
        running = [pool.submit(busy, first, f"part >= {start}", f"part < {end}") for start, end in ranges]
        wait_for(lambda: n_rewrites() >= 6, "the rewrites begin")
        before = n_rewrites()
        listed = files(small(first))
        n_ahead = n_rewrites() - before - len(listed)
        assert sum(len(files(query.result())) for query in running) == N_FILES
    assert n_ahead < (N_FILES - before) / 2, f"{n_ahead} of {N_FILES - before} files came first"
    assert sum(pq.read_table(io.BytesIO(requests.get(file["url"], timeout=60).content)).num_rows for file in listed) == 60_000


def test_a_fault_that_the_holder_finds_is_not_tried_again_by_the_node_with_the_query(cluster):
    first = cluster.nodes[0]
    [key] = table(first, "damaged", 1, 140_000)
    query = share(first, "damaged", "damaged", "--row-filter", "k = 3")
    content = first.s3().get_object(Bucket="lake", Key=key)["Body"].read()
    noise = pq.ParquetFile(io.BytesIO(content)).metadata.row_group(0).column(1)
    start = noise.dictionary_page_offset or noise.data_page_offset
    first.s3().put_object(Bucket="lake", Key=key, Body=content[:start] + bytes(20) + content[start + 20:])
    failures = 'lakeport_sharing_rewrites_total{result="error"}'
    assert [query(node).status_code for node in cluster.nodes] == [400] * 3
    assert sorted(counted(node, failures) for node in cluster.nodes) == [0, 0, 3]
    assert sum(metric(node, "lakeport_queue_waiting") for node in cluster.nodes) == 0
