"""What a restricted table costs before a row is read: the owner's estimate, and loads by Iceberg clients."""

import secrets
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pyarrow as pa
import pytest
from deltalake import write_deltalake
from harness.gauges import metric
from harness.rule_owner import TABLES, Owner
from harness.rule_readers import data_files, oracle, rows_of, status_of, vended
from harness.store import wait_for
from pyiceberg.catalog import load_catalog
from pyiceberg.exceptions import BadRequestError

ROWS = pa.table({"id": range(6_000), "tenant": ["a", "b", "c"] * 2_000, "note": [secrets.token_hex(32) for _ in range(6_000)]})
BY_TENANT = "--row-filter", "tenant = current_recipient('tenant')"


def n_rewrites(store: Any) -> float:
    return metric(store, "lakeport_sharing_rewrites_total")


@pytest.mark.parametrize("history", [pytest.param("on", marks=pytest.mark.ci), "off"])
def test_a_load_copies_nothing(own_store: Any, history: str) -> None:
    store = own_store(n_drives=1)
    reader = Owner(store, ROWS).share(*BY_TENANT, "--history", history).recipient("a", "tenant=a")
    loaded = {name: reader.iceberg(name) for name in TABLES}
    for table in loaded.values():
        assert table.schema().column_names == ROWS.column_names
        assert status_of(vended(table), table.metadata_location) == 200
        assert "s3.request-timeout" not in table.io.properties, "Polars 1 can't parse it"
    assert n_rewrites(store) == 0
    # The node that generates the manifests need not know of the load.
    store.restart()
    expected = oracle(ROWS, "FROM source WHERE tenant = 'a'")
    for name, table in loaded.items():
        assert rows_of(table.scan().to_arrow()) == reader.duckdb(name) == reader.polars(name) == expected
        assert reader.iceberg(name).current_snapshot() == table.current_snapshot()
    assert n_rewrites(store) == 2


def test_the_load_after_a_failed_scan_reports_the_fault(own_store: Any) -> None:
    owner = Owner(own_store(n_drives=1), ROWS).share(*BY_TENANT, "--history", "off")
    reader, s3 = owner.recipient("a", "tenant=a"), owner.store.s3()
    file = {"Bucket": owner.name, "Key": owner.delta().file_uris()[0].split("/", 3)[3]}
    content = s3.get_object(**file)["Body"].read()
    s3.delete_object(**file)
    with pytest.raises(OSError):
        data_files(reader.iceberg("d"))
    with pytest.raises(BadRequestError, match="ask its provider"):
        reader.iceberg("d")
    s3.put_object(**file, Body=content)
    assert reader.iceberg("d").scan().to_arrow().num_rows == 2_000


def test_first_scans_of_large_tables_do_not_block_a_small_one(own_store: Any) -> None:
    store, n_files = own_store(n_drives=1), 500
    owner = Owner(store, ROWS).share("--row-filter", "note != current_recipient('note')")
    rows = ROWS.append_column("part", pa.array([n % n_files for n in range(len(ROWS))]))
    write_deltalake(f"s3://{owner.name}/large", rows, partition_by="part", storage_options=store.storage_options())
    for n in range(5):
        owner.update("--add", f"s:large{n}:delta:{owner.name}:large", "--row-filter", f"id != {3_000 + n}", "--yes")
    reader = owner.recipient("a", "note=x")
    lazy = load_catalog("lazy", **reader.catalog().properties, **{"header.X-Lakeport-Load": "lazy", "s3.request-timeout": "120"})
    tables = [lazy.load_table(f"s.large{n}") for n in range(5)]
    large = [(vended(table), table.current_snapshot().manifest_list) for table in tables]
    assert n_rewrites(store) == 0
    with ThreadPoolExecutor(len(large)) as pool:
        scans = [pool.submit(status_of, *manifest_list) for manifest_list in large]
        wait_for(lambda: n_rewrites(store) > 50, "the large tables are being copied")
        assert len(data_files(reader.iceberg("d"))) == 1
        assert n_rewrites(store) < 4 * n_files
        assert {scan.result() for scan in scans} == {200}
    assert len(data_files(tables[0])) == n_files
    owner.update("--table", "s/large0", "--row-filter", "id != 3009", "--yes")
    before = n_rewrites(store)
    reader.iceberg("large0")
    assert n_rewrites(store) == before + n_files, "by default, PyIceberg waits for a large table in its load"


def test_sharing_estimates_copies_and_advises_partitioning(own_store: Any) -> None:
    store = own_store(n_drives=1)
    mixed, partitioned = Owner(store, ROWS), Owner(store, ROWS, partition="tenant")

    def create(owner: Owner, *options: str) -> list[str]:
        specs = f"d:delta:{owner.name}:d", f"i:iceberg:{owner.name}:n:i"
        return [store.cli("share", "create", f"it/s{secrets.token_hex(4)}", "s", spec, *options).stderr for spec in specs]

    for text in create(mixed, *BY_TENANT):
        assert "the copies of 1 file take an estimated 1 s of CPU time" in text and "KiB of the rewrite cache" in text
        assert "may exceed" not in text
    store.cli("admin", "config", "set", "it", "delta_sharing.rewrite_cache_size", "64KiB")
    for text in create(mixed, *BY_TENANT):
        assert "may exceed the rewrite cache of 64.0 KiB" in text and "Partition the data by tenant" in text
    for text in create(partitioned, "--mask", "note=redact", "--partition-filter", "tenant != 'a'"):
        assert "the copies of 2 files" in text and "Share fewer partitions" in text
    for text in create(partitioned, *BY_TENANT) + create(mixed, "--columns", "id,note") + create(mixed):
        assert "rewrite cache" not in text
    assert n_rewrites(store) == 0
