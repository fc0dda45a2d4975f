"""Tenants that ask together share a pass over each file and a few objects, and a cache miss only takes time."""

import io
import random
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import requests
from harness.gauges import metric
from harness.rule_owner import TABLES, Owner, counted
from harness.rule_readers import oracle, rows_of
from harness.store import Store, wait_for

N_TENANTS = 12
CACHE, PREPARE = "delta_sharing.rewrite_cache_size", "delta_sharing.prepare_copies"


@pytest.fixture(scope="module")
def store(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Store]:
    started = Store(tmp_path_factory.mktemp("tenants")).start()
    yield started
    started.close()


@pytest.fixture(autouse=True)
def default_settings(store: Store) -> None:
    for name in CACHE, PREPARE, "encryption.default":
        store.cli("admin", "config", "reset", "it", name)


def table_of(n_rows: int, n_parts: int = 1) -> pa.Table:
    """Tenant 0 has half of the rows, so its copy has several pages."""
    noise = random.Random(1)
    numbers = [None if n % 97 == 0 else noise.randrange(N_TENANTS) * noise.randrange(2) for n in range(n_rows)]
    return pa.table({"id": range(n_rows), "part": [n % n_parts for n in range(n_rows)], "number": numbers,
                     "name": [None if n is None else str(n) for n in numbers], "note": [noise.randbytes(24).hex() for _ in numbers]})


def count(store: Store, name: str) -> int:
    return counted(store, f"lakeport_sharing_{name}")


def download(file: Any) -> bytes:
    response = requests.get(file["url"], timeout=120)
    assert response.status_code == 200, response.text
    assert len(response.content) == file["size"]
    return response.content


def evict_all(store: Store) -> None:
    store.cli("admin", "config", "set", "it", CACHE, "64KiB")
    wait_for(lambda: metric(store, "lakeport_sharing_rewrite_cache_bytes") <= 64 << 10, "the copies are evicted")


@pytest.mark.parametrize("where", [pytest.param("name = {}", marks=pytest.mark.ci), "id > 9 AND number IN ({})", "number = {} OR id < 3"])
def test_concurrent_queries_share_a_pass_and_get_only_their_rows(store: Store, where: str) -> None:
    rows = table_of(60_000)
    owner = Owner(store, rows).share("--row-filter", where.format("current_recipient('n')"))
    readers = [owner.recipient(f"r{n}", f"n={n}") for n in range(N_TENANTS)]
    before, packs = count(store, "rewrite_rows_total"), count(store, "rewrite_packs_total")
    queries = [(n, table) for table in TABLES for n in range(N_TENANTS)]
    with ThreadPoolExecutor(N_TENANTS) as pool:
        files = list(pool.map(lambda query: readers[query[0]].lines(query[1])[0], queries))
    assert count(store, "rewrite_rows_total") - before < len(queries) * len(rows) and count(store, "rewrite_packs_total") > packs

    for (n, _), file in zip(queries, files, strict=True):
        data = download(file)
        assert rows_of(pq.read_table(io.BytesIO(data))) == oracle(rows, "FROM source WHERE " + where.format(f"'{n}'"))
        for wanted, expected in (f"9-{len(data) + 999}", data[9:]), (f"-{len(data) + 999}", data), ("-8", data[-8:]):
            assert requests.get(file["url"], headers={"Range": f"bytes={wanted}"}, timeout=60).content == expected
        assert requests.get(file["url"], headers={"Range": f"bytes={len(data)}-"}, timeout=60).status_code == 416
    # Each is written again alone, and is larger than the whole cache.
    evict_all(store)
    assert all(download(file) for file in files)


def test_prepared_copies_of_an_encrypted_file_are_one_object(store: Store) -> None:
    store.cli("admin", "config", "set", "it", "encryption.default", "sse-s3")
    rows = table_of(6_000, 2)
    owner = Owner(store, rows, "part").share("--row-filter", "name = current_recipient('n')", "--columns", "id,note")
    readers = [owner.recipient(f"r{n}", f"n={n}") for n in range(N_TENANTS)]
    store.cli("admin", "config", "set", "it", "delta_sharing.prepare_iceberg_copies", "off")
    before, prepared = count(store, "rewrite_rows_total"), count(store, "prepared_versions_total")
    store.cli("admin", "config", "set", "it", PREPARE, owner.name)
    wait_for(lambda: count(store, "prepared_versions_total") == prepared + len(TABLES), "the copies are written")
    assert count(store, "rewrite_rows_total") - before == len(TABLES) * len(rows)
    store.cli("admin", "config", "reset", "it", PREPARE)
    store.restart()
    for table in TABLES:
        for n, reader in enumerate(readers):
            assert reader.pandas(table) == oracle(rows, "SELECT id, note FROM source WHERE name = ?", str(n))
        url = readers[1].lines(table)[0]["url"]
        assert store.cli_json("share", "erase-copies", owner.path, "--table", f"s/{table}")[0]["erasedFiles"] == 2
        assert requests.get(url, timeout=60).status_code == 404
    assert count(store, "rewrites_total") == 0


def test_a_sorted_file_gives_the_same_copies_with_and_without_skipping(store: Store) -> None:
    """A pass for more than 16 tenants skips nothing."""
    owner = Owner(store, table_of(60_000).sort_by("name")).share("--row-filter", "name = current_recipient('n')")
    readers = [owner.recipient(f"r{n}", f"n={n}") for n in range(18)]
    prepared = count(store, "prepared_versions_total")
    store.cli("admin", "config", "set", "it", PREPARE, owner.name)
    wait_for(lambda: count(store, "prepared_versions_total") == prepared + len(TABLES), "the copies are written")
    files = [file for reader in readers for table in TABLES for file in reader.lines(table)]
    assert len(files) == N_TENANTS * len(TABLES)
    packed, skipped = list(map(download, files)), count(store, 'rewrite_rows_total{result="skipped"}')
    evict_all(store)
    assert list(map(download, files)) == packed and count(store, 'rewrite_rows_total{result="skipped"}') > skipped


def test_downloads_that_evict_each_other_all_succeed(store: Store) -> None:
    rows = table_of(18_000, 12)
    reader = Owner(store, rows, "part").share("--row-filter", "id > 11", "--columns", "id,note").recipient()
    evict_all(store)
    files = reader.lines("d")
    with ThreadPoolExecutor(len(files)) as pool:
        assert [len(data) for data in pool.map(download, files * 8)] == [file["size"] for file in files] * 8
    assert reader.pandas("i") == reader.rows("d") == oracle(rows, "SELECT id, note FROM source WHERE id > 11")


def test_small_copies_take_their_nominal_space(own_store: Any) -> None:
    """Four drives have the layout 2+2. The gauge lags, so the test waits until it shows the source and the copies."""
    store = own_store()
    owner = Owner(store, table_of(48_000, 4), "part").share("--row-filter", "id > 3")
    objects = store.s3().list_objects_v2(Bucket=owner.name)["Contents"]
    size = sum(found["Size"] for found in objects if found["Key"].endswith(".parquet"))
    reader = owner.recipient()
    size += sum(file["size"] for table in TABLES for file in reader.lines(table))
    store.restart()
    wait_for(lambda: metric(store, "lakeport_drive_used_bytes") >= 2 * size, "the drives report their usage")
    assert metric(store, "lakeport_drive_used_bytes") <= 2.3 * size
