"""Worker processes decode the files of shares, samples and downloads, so a costly file fails only the requests that need it."""

import io
import json
import random
import re
import uuid
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import requests
from harness.cluster import Cluster
from harness.delta_writer import DeltaWriter
from harness.rule_owner import TABLES, Owner, counted
from harness.rule_readers import Reader, rows_of
from harness.store import Store

MIB = 1 << 20
WORKER_MIB = 256


@pytest.fixture(scope="module")
def store(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Store]:
    started = Store(tmp_path_factory.mktemp("costly"), n_drives=1, args=["--memory", "1GiB", "--worker-memory", f"{WORKER_MIB}MiB"]).start()
    yield started
    started.close()


def peak_mib(store: Store) -> int:
    return int(re.findall(r"VmHWM:\s+(\d+)", Path(f"/proc/{store.process.pid}/status").read_text())[0]) // 1024


def n_tasks(store: Store, task: str) -> int:
    return counted(store, f'lakeport_worker_tasks_total{{task="{task}"}}')


def n_deaths(store: Store) -> int:
    return sum(counted(store, f'lakeport_worker_failures_total{{cause="{cause}"}}') for cause in ("memory", "crash", "panic"))


def rows_in(reader: Reader, table: str) -> pa.Table:
    files = [requests.get(file["url"], timeout=120).content for file in reader.lines(table)]
    return pa.concat_tables(pq.read_table(io.BytesIO(file)) for file in files)


class Table:
    """A Delta table without statistics, which is shared as `s.d`."""

    def __init__(self, store: Store, schema: pa.Schema) -> None:
        self.store, self.name = store, f"c{uuid.uuid4().hex[:10]}"
        self.path = f"it/{self.name}"
        store.s3().create_bucket(Bucket=self.name)
        self.writer = DeltaWriter(store.s3(), self.name, "d", schema, mapping="none", has_vectors=False)

    def add(self, name: str, rows: pa.Table, **options: object) -> None:
        file = io.BytesIO()
        pq.write_table(rows, file, store_schema=False, compression="zstd", **options)
        self.store.s3().put_object(Bucket=self.name, Key=f"d/{name}", Body=file.getvalue())
        self.writer.commit({"add": {"path": name, "partitionValues": {}, "size": file.tell(), "dataChange": True, "modificationTime": 1}})

    def share(self, *options: str) -> str:
        return str(self.store.cli("share", "create", self.path, "s", f"d:delta:{self.name}:d", *options).stderr)

    def recipient(self, name: str = "r") -> Reader:
        path = f"{self.path}-{name}"
        self.store.cli("recipient", "create", path, "--share", self.name, f"--property=name={name}")
        token = self.store.cli_json("recipient", "token", "create", path)[0]["profile"]["bearerToken"]
        return Reader(self.store.endpoint, self.name, token, self.store.home)


def add_oversized_file(table: Table) -> None:
    """The row of the tenant `big` has a text that no worker can hold. The others have their own row group, of over 1 MiB."""
    noise = random.Random(1).randbytes(2 * MIB).hex()
    rows = pa.table({"id": [0, 1, 2], "tenant": ["a", "b", "big"], "text": ["short", noise, "x" * ((WORKER_MIB + 64) * MIB)]})
    table.add("oversized.parquet", rows, row_group_size=2, use_dictionary=False, write_statistics=["id", "tenant"])


TEXTS = pa.schema({"id": pa.int64(), "tenant": pa.string(), "text": pa.string()})


@pytest.mark.ci
def test_workers_make_copies_samples_and_downloads(store: Store) -> None:
    rows = pa.table({"id": [1, 2, 3], "name": ["a", "b", "c"]})
    reader = Owner(store, rows).share("--row-filter", "id <> 2", "--mask", "name=redact").recipient()
    expected = [{"id": 1, "name": "x"}, {"id": 3, "name": "x"}]
    before = {task: n_tasks(store, task) for task in ("rewrite", "sample", "export")}
    for table in TABLES:
        assert rows_of(rows_in(reader, table)) == expected
        assert reader.ask(table, "sample").json()["rows"] == [["1", "x"], ["3", "x"]]
        assert rows_of(pq.read_table(io.BytesIO(reader.ask(table, "download?format=parquet").content))) == expected
    assert {task: n_tasks(store, task) - n for task, n in before.items()} == dict.fromkeys(before, len(TABLES))


def test_long_rows_are_filtered_sampled_and_downloaded(store: Store) -> None:
    texts = pa.DictionaryArray.from_arrays(pa.array([n % 4 for n in range(400)], pa.int32()), [letter * MIB for letter in "abcd"])
    table = Table(store, pa.schema({"id": pa.int64(), "text": pa.string()}))
    table.add("long.parquet", pa.table({"id": range(400), "text": texts}), dictionary_pagesize_limit=8 * MIB, write_statistics=False)
    table.share("--row-filter", "id >= 350")
    reader = table.recipient()
    expected = [{"id": n, "text": "abcd"[n % 4] * MIB} for n in range(350, 400)]
    assert rows_of(rows_in(reader, "d")) == expected
    assert reader.ask("d", "sample").json()["rows"][0] == ["350", "c" * 1000 + "…"]
    assert rows_of(pq.read_table(io.BytesIO(reader.ask("d", "download?format=parquet").content))) == expected
    assert peak_mib(store) < 600


def test_a_table_of_5000_columns_is_filtered_masked_sampled_and_downloaded(store: Store) -> None:
    values = pa.array(n % 100 for n in range(2000))
    rows = pa.table({"id": range(2000)} | {f"c{n}": values for n in range(4999)})
    table = Table(store, rows.schema)
    table.add("wide.parquet", rows)
    table.share("--row-filter", "c1 < 50", "--mask", "c2=null")
    reader = table.recipient()
    for found in rows_in(reader, "d"), pq.read_table(io.BytesIO(reader.ask("d", "download?format=parquet").content)):
        assert found.shape == (1000, 5000) and found["c2"].null_count == 1000
        assert found["c4998"].to_pylist() == list(range(50)) * 20
    assert reader.ask("d", "sample").json()["rows"][1][:5] == ["1", "1", "1", None, "1"]
    assert peak_mib(store) < 600


def test_only_the_owner_learns_which_file_has_ended_a_worker(store: Store) -> None:
    table = Table(store, TEXTS)
    add_oversized_file(table)
    assert "oversized.parquet" in table.share("--row-filter", "id > 1")
    reader = table.recipient()
    for _ in range(2):
        before = n_deaths(store)
        for tail in "query", "sample", "download?format=csv":
            response = reader.ask("d", tail)
            assert "provider" in response.text and "oversized" not in response.text, response.text
        preview = store.cli("share", "preview", table.path, "--as", f"{table.name}-r", check=False)
        assert preview.returncode and "oversized.parquet" in preview.stderr and "--worker-memory" in preview.stderr
    assert n_deaths(store) == before, "the second attempts meet the verdicts"


def test_a_failed_pass_fails_only_the_tenant_whose_rows_are_at_fault(store: Store) -> None:
    table = Table(store, TEXTS)
    add_oversized_file(table)
    table.share("--row-filter", "tenant = current_recipient('name')")
    readers = [table.recipient(name) for name in ("a", "b", "big")]
    with ThreadPoolExecutor(len(readers)) as pool:
        *served, refused = pool.map(lambda reader: reader.ask("d"), readers)
    assert "provider" in refused.text and '"file"' not in refused.text
    for response, tenant in zip(served, "ab", strict=True):
        [file] = [line["file"] for line in map(json.loads, response.text.splitlines()) if "file" in line]
        assert pq.read_table(io.BytesIO(requests.get(file["url"], timeout=60).content))["tenant"].to_pylist() == [tenant]


def test_a_node_does_not_repeat_the_rewrite_that_failed_on_the_owner_of_a_file(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path, n_drives=1, env={"LAKEPORT_WORKER_MEMORY": f"{WORKER_MIB}MiB"})
    try:
        first = cluster.start().nodes[0]
        table = Table(first, TEXTS)
        add_oversized_file(table)
        table.share("--row-filter", "tenant = current_recipient('name')")
        token = table.recipient("big").token
        before = sum(map(n_deaths, cluster.nodes))
        for node in cluster.nodes:
            text = Reader(node.endpoint, table.name, token, tmp_path).ask("d").text
            assert "one of its files is damaged" in text and "oversized" not in text, text
        assert [n_tasks(node, "rewrite") > 0 for node in cluster.nodes].count(True) == 1
        assert sum(map(n_deaths, cluster.nodes)) == before + 1
    finally:
        cluster.close()
