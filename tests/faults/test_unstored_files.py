"""Rewritten files on drives that are too full for the cache: what a range costs, and what a stalled download holds."""

import hashlib
import io
import json
import os
from concurrent.futures import ThreadPoolExecutor

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import requests
from deltalake import WriterProperties, write_deltalake
from harness.gauges import metric
from harness.rule_owner import counted
from harness.sites import catalog
from harness.store import wait_for
from harness.volumes import MIB, volumes

pytestmark = pytest.mark.release_only("the tests of the pipeline crate cover files without the cache")

DRIVE_MIB = 600
# No multiple of a batch's rows.
GROUP_ROWS, N_GROUPS = 100_000, 7
DECODED = 'lakeport_sharing_rewrite_rows_total{result="decoded"}'


@pytest.fixture
def memory(tmp_path, make_store, make_cluster):
    with volumes(tmp_path, on_disk=False) as made:
        yield made


@pytest.fixture
def store(make_store, memory):
    made = make_store(n_drives=1, env={"LAKEPORT_MEMORY": "1GiB"})
    memory.give_to([made], DRIVE_MIB)
    made.start().cli("table", "warehouse", "create", "it/lake")
    return made


def turn_cache_off(memory, stores):
    """Leaves 8% of each drive. A node that starts notices that at once."""
    for store in stores:
        for drive in store.drives:
            memory.fill(drive, leave=DRIVE_MIB * MIB * 8 // 100)
    for store in stores:
        store.restart()


def share(store, name, source, *options):
    """Shares a table with a new recipient, and returns a function that lists its files at a node."""
    store.cli("share", "create", f"it/{name}", "s", f"t:{source}", *options)
    token = store.cli_json("share", "token", "create", f"it/{name}")[0]["profile"]["bearerToken"]

    def files(node=store):
        url = f"{node.endpoint}/_delta-sharing/v1/shares/{name}/schemas/s/tables/t/query"
        response = requests.post(url, json={}, headers={"Authorization": f"Bearer {token}"}, timeout=120)
        assert response.ok, response.text
        return [line["file"] for line in map(json.loads, response.text.splitlines()) if "file" in line]

    return files


def get(file, start=0, end=None):
    end = end or file["size"]
    response = requests.get(file["url"], headers={"Range": f"bytes={start}-{end - 1}"}, timeout=120)
    assert response.ok and len(response.content) == end - start, response.text[:500]
    return response.content


def people(store, kind):
    """A table of one file, in which two columns that will be masked lie between the others."""
    ids = np.arange(GROUP_ROWS * N_GROUPS)
    texts = pa.array(ids).cast("string")
    rows = pa.table({"id": ids, "mail": texts, "score": np.random.default_rng(1).integers(1 << 40, size=len(ids)), "phone": texts})
    if kind == "delta":
        write_deltalake("s3://lake/d", rows, storage_options=store.storage_options(),
                        writer_properties=WriterProperties(max_row_group_size=GROUP_ROWS))
        return rows, "delta:lake:d"
    tables = catalog(store, "lake")
    tables.create_namespace("n")
    tables.create_table("n.i", rows.schema, properties={"write.parquet.row-group-limit": str(GROUP_ROWS)}).append(rows)
    return rows, "iceberg:lake:n:i"


@pytest.mark.parametrize("kind", ["delta", "iceberg"])
def test_a_range_of_a_masked_file_costs_only_its_row_groups(store, memory, kind):
    rows, source = people(store, kind)
    files = share(store, "masked", source, "--mask", "mail=hash", "--mask", "phone=hash")
    [stored] = files()
    content = get(stored)
    read = pq.ParquetFile(io.BytesIO(content))
    assert read.num_row_groups == N_GROUPS and read.read(["id", "score"]).equals(rows.select(["id", "score"]))
    store.cli("share", "erase-copies", "it/masked", "--table", "s/t")
    turn_cache_off(memory, [store])
    [file] = files()
    assert file["size"] == len(content) and len(file["url"]) > len(stored["url"]), "the URL carries its entry"

    def cost(start, end):
        before = counted(store, DECODED)
        assert get(file, start, end) == content[start:end]
        return counted(store, DECODED) - before

    def chunk(group, column):
        found = read.metadata.row_group(group).column(column)
        start = found.dictionary_page_offset or found.data_page_offset
        return start, start + found.total_compressed_size

    # The query has left the footer and the last row groups in memory.
    assert cost(len(content) - 1000, len(content)) == 0
    assert cost(*chunk(1, 0)) == 0
    assert cost(*chunk(1, 1)) == GROUP_ROWS
    assert cost(*chunk(1, 3)) == 0
    assert cost(0, len(content)) < len(rows)
    # A node that knows nothing of the file needs one pass for its footer.
    store.restart()
    assert cost(len(content) - 1000, len(content)) == len(rows)
    assert cost(chunk(0, 3)[0] + 5, chunk(1, 1)[0] + 5) == 2 * GROUP_ROWS


@pytest.mark.long(30)
def test_stalled_downloads_hold_no_rewrite_and_continue_later(store, memory):
    rows = pa.table({"id": np.arange(7000), "photo": [os.urandom(10_000) for _ in range(7000)]})
    write_deltalake("s3://lake/d", rows, storage_options=store.storage_options())
    listings = [share(store, name, "delta:lake:d", "--row-filter", "id <> 3") for name in "abcd"]
    turn_cache_off(memory, [store])
    *stalling, other = [files()[0] for files in listings]
    assert other["size"] > 64 * MIB
    # More recipients than the node has streams.
    with ThreadPoolExecutor(6) as pool:
        stalled = list(pool.map(lambda file: requests.get(file["url"], stream=True, timeout=120), stalling * 2))
    content = get(other)
    assert pq.read_table(io.BytesIO(content))["id"].to_pylist() == [n for n in range(7000) if n != 3]
    wait_for(lambda: counted(store, 'lakeport_queue_in_use{queue="unstored_streams"}') == 0, "the rewrites give way")
    assert metric(store, "lakeport_queue_waiting") == 0
    assert {hashlib.md5(response.content).digest() for response in stalled} == {hashlib.md5(content).digest()}


def test_the_holder_of_a_file_masks_it_for_all_nodes(make_cluster, memory):
    cluster = make_cluster(n_nodes=3, n_drives=1)
    memory.give_to(cluster.nodes, DRIVE_MIB)
    cluster.start()
    first = cluster.nodes[0]
    first.cli("table", "warehouse", "create", "it/lake")
    rows, source = people(first, "delta")
    files = share(first, "masked", source, "--mask", "mail=hash")
    turn_cache_off(memory, cluster.nodes)
    listed = [files(node)[0] for node in cluster.nodes]
    assert len({(file["id"], file["size"]) for file in listed}) == 1
    assert sorted(counted(node, DECODED) for node in cluster.nodes) == [0, 0, len(rows)]
    assert len({get(file) for file in listed}) == 1
