"""The cache of rewritten files on a cluster: each large file is written once, the size holds, and URLs outlive an eviction."""

import io
import json
from concurrent.futures import ThreadPoolExecutor

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import requests
from deltalake import write_deltalake
from harness.cluster import Cluster
from harness.content import body_of
from harness.gauges import metric
from harness.store import wait_for

pytestmark = pytest.mark.release_only("clients/sharing/restrictions/test_share_copies.py covers the feature")

N_FILES, ROWS, SMALL = 8, 400, 64 << 10


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    cluster = Cluster(tmp_path_factory.mktemp("cluster"), n_nodes=3)
    try:
        cluster.start()
        yield cluster
    finally:
        cluster.close()


@pytest.mark.long(15)
def test_files_are_written_once_and_come_back_after_an_eviction(cluster):
    first = cluster.nodes[0]
    first.s3().create_bucket(Bucket="lake")
    for n in range(N_FILES):
        # The row that is withheld makes the source large enough to be rewritten by its owner.
        texts = [body_of(f"{n}/{i}", 1 << 20 if i == 5 else 24).hex() for i in range(ROWS)]
        rows = pa.table({"id": range(n * ROWS, (n + 1) * ROWS), "text": texts})
        write_deltalake("s3://lake/t", rows, mode="append", storage_options=first.storage_options())
    # One row of each file, because a file that loses no row is not rewritten.
    headers, withheld = {}, tuple(range(5, N_FILES * ROWS, ROWS))
    for share in "a", "b":
        first.cli("table", "share", "create", f"it/{share}", "s", "t:delta:lake:t", "--row-filter", f"id NOT IN {withheld}")
        token = first.cli_json("table", "share", "token", "create", f"it/{share}")[0]["profile"]["bearerToken"]
        headers[share] = {"Authorization": f"Bearer {token}"}

    def query(node, share="a"):
        url = f"{node.endpoint}/_delta-sharing/v1/shares/{share}/schemas/s/tables/t/query"
        return requests.post(url, json={}, headers=headers[share], timeout=120)

    def files(node, share="a"):
        lines = [json.loads(line) for line in query(node, share).text.splitlines()]
        return sorted((line["file"] for line in lines if "file" in line), key=lambda file: file["id"])

    def total(name):
        return sum(metric(node, f"lakeport_sharing_{name}") for node in cluster.nodes)

    def get(file):
        return requests.get(file["url"], timeout=120)

    with ThreadPoolExecutor(6) as pool:
        listed = list(pool.map(files, cluster.nodes * 2, "aaabbb"))
    assert len({tuple((file["id"], file["size"]) for file in found) for found in listed}) == 1
    assert total("rewrites_total") == N_FILES
    contents = [get(file).content for file in listed[0]]
    ids = [id_ for content in contents for id_ in pq.read_table(io.BytesIO(content))["id"].to_pylist()]
    assert sorted(ids) == [id_ for id_ in range(N_FILES * ROWS) if id_ not in withheld]

    n_fit = SMALL // min(map(len, contents))
    assert n_fit < N_FILES
    first.cli("admin", "config", "set", "it", "delta_sharing.rewrite_cache_size", "64KiB")
    wait_for(lambda: total("rewrite_evictions_total") >= N_FILES - n_fit, "files are evicted")
    # The table is larger than the cache, and each node serves the bytes that another one listed.
    for found in listed[1:3]:
        assert [get(file).content for file in found] == contents
    assert total("rewrites_total") - total("rewrite_evictions_total") <= n_fit

    for found in first.s3().list_objects_v2(Bucket="lake", Prefix="t/part")["Contents"]:
        first.s3().delete_object(Bucket="lake", Key=found["Key"])
    downloads = [get(file) for file in listed[0]]
    for download, content in zip(downloads, contents, strict=True):
        assert download.content == content or (download.status_code == 404 and "Query the table again" in download.text)
    assert not all(download.ok for download in downloads)
    assert query(first).status_code == 400
