"""Vacuum deletes nothing within the retention, whichever clock is ahead. deltalake is the oracle."""

import pyarrow as pa
import pytest
from deltalake import DeltaTable, write_deltalake
from harness.movable_clock import MovableClock
from harness.store import wait_for


def write_two_versions(store):
    """The second removes the file of the first."""
    store.s3().create_bucket(Bucket="lake")
    for n in range(2):
        write_deltalake("s3://lake/t", pa.table({"n": [n]}), mode="overwrite", storage_options=store.storage_options())


def rows(store, version):
    table = DeltaTable("s3://lake/t", version=version, storage_options=store.storage_options())
    return table.to_pyarrow_table()["n"].to_pylist()


def vacuum(store, alias, retain):
    return store.cli_json("table", "vacuum", f"{alias}/lake/t", "--retain", retain, "--force", "--yes")[0]["deletedFiles"]


@pytest.mark.ci
@pytest.mark.parametrize("alias", ["it", "writer"], ids=["cluster time", "no permission for it"])
def test_a_workstation_that_is_ahead_deletes_nothing_early(make_store, alias):
    store = make_store()
    write_two_versions(store.start())
    store.cli("admin", "user", "create", "it", "writer", "--policy", "readwrite")
    key = store.cli_json("admin", "key", "create", "it", "writer")[0]
    store.cli("alias", "set", "writer", store.endpoint, key["accessKey"], key["secretKey"])

    # The server runs already, so only the CLI's clock moves. Its signatures are still accepted.
    MovableClock(store).move(seconds=14 * 60)
    assert vacuum(store, alias, "10m") == 0
    assert rows(store, 0) == [0]
    wait_for(lambda: vacuum(store, alias, "1s") == 1, "the file is deleted once it has expired")
    assert rows(store, 1) == [1]


def test_a_small_jump_of_all_clocks_deletes_nothing_early(make_store):
    store = make_store()
    clock = MovableClock(store)
    write_two_versions(store.start())

    # Too small for a pause: the cluster time follows gradually.
    clock.move(seconds=4 * 60)
    assert not store.health().get("clock_paused")
    assert vacuum(store, "it", "3m") == 0
    assert rows(store, 0) == [0]
