"""Compaction and checkpoints that the store runs on shared Delta tables. deltalake is the oracle."""

import threading

import pyarrow as pa
import pytest
from deltalake import DeltaTable, write_deltalake
from harness.gauges import metric
from harness.store import wait_for


def append(store, name, n, **options):
    write_deltalake(f"s3://lake/{name}", pa.table({"n": [n]}), mode="append", storage_options=store.storage_options(), **options)


def table(store, name):
    return DeltaTable(f"s3://lake/{name}", storage_options=store.storage_options())


def rows(store, name):
    return sorted(table(store, name).to_pyarrow_table()["n"].to_pylist())


def share(store, *names):
    store.s3().create_bucket(Bucket="lake")
    for name in names:
        for n in range(4):
            append(store, name, n)
    store.cli("table", "share", "create", "it/s", "s", "*:delta:lake:/")


def ended(store):
    """The status by table, once all have had a run."""
    status = {}

    def all_ended():
        status.update({row["name"]: row for row in store.cli_json("share", "maintenance", "it/s")})
        return all("endedAt" in row for row in status.values())

    wait_for(all_ended, "maintenance has run")
    return status


@pytest.mark.ci
def test_only_tables_with_an_interval_are_maintained(make_store):
    store = make_store().start()
    share(store, "on", "off", "broken")
    lost = table(store, "broken").file_uris()[0].removeprefix("s3://lake/")
    store.s3().delete_object(Bucket="lake", Key=lost)
    assert "--maintenance" in store.cli("share", "maintenance", "it/s").stderr
    store.cli("table", "share", "update", "it/s", "--table", "s/on,s/broken", "--maintenance", "1h", "--delete-protection", "on")
    status = ended(store)

    assert set(status) == {"on", "broken"}
    assert [status["on"][field] for field in ("state", "removedFiles", "addedFiles", "checkpoint")] == ["succeeded", 4, 1, 4]
    assert status["broken"]["state"] == "failed" and lost.split("/")[-1] in status["broken"]["message"]
    # The missing file does not keep the other three from becoming one.
    assert [len(table(store, name).file_uris()) for name in ("on", "off", "broken")] == [1, 4, 2]
    assert metric(store, "lakeport_delta_files_compacted_total") == 4 + 3
    # The checkpoint alone holds the table, and an engine's vacuum leaves the status.
    for version in range(4):
        store.s3().delete_object(Bucket="lake", Key=f"on/_delta_log/{version:020}.json")
    table(store, "on").vacuum(retention_hours=0, enforce_retention_duration=False, dry_run=False, full=True)
    assert rows(store, "on") == [0, 1, 2, 3]
    assert ended(store) == status


@pytest.mark.long(80)
def test_a_cluster_runs_it_once_per_interval_beside_a_writer(make_cluster):
    cluster = make_cluster(n_nodes=3)
    cluster.start()
    node = cluster.nodes[1]
    share(node, "t")
    written, stop = [0, 1, 2, 3], threading.Event()

    def write():
        while not stop.wait(0.2):
            append(node, "t", len(written))
            written.append(len(written))

    writer = threading.Thread(target=write)
    writer.start()
    try:
        node.cli("table", "share", "update", "it/s", "--maintenance", "1m", "--delete-protection", "on")
        first = ended(node)["t"]
        assert all(ended(other)["t"] == first for other in cluster.nodes)
        wait_for(lambda: ended(node)["t"]["startedAt"] != first["startedAt"], "the second run", 120)
        assert writer.is_alive()
    finally:
        stop.set()
        writer.join()
    assert first["state"] == ended(node)["t"]["state"] == "succeeded"
    assert [commit["operation"] for commit in table(node, "t").history()].count("OPTIMIZE") == 2
    assert sum(metric(other, "lakeport_catalog_maintenance_total") for other in cluster.nodes) == 2
    assert rows(node, "t") == written


def test_all_nodes_share_the_tables_and_take_over_those_of_a_lost_node(make_cluster):
    nodes = make_cluster(n_nodes=3).start().nodes
    # A node gets none of 30 tables once in 60,000 runs.
    names = [f"t{n}" for n in range(40)]
    share(nodes[0], *names)
    for chosen, n_done in (names[:30], 30), (names[30:], 40):
        nodes[0].cli("table", "share", "update", "it/s", "--table", ",".join(f"s/{name}" for name in chosen), "--maintenance", "1h")
        assert [row["state"] for row in ended(nodes[0]).values()] == ["succeeded"] * n_done
        if n_done < len(names):
            runs = [metric(node, "lakeport_delta_files_compacted_total") for node in nodes]
            assert all(runs) and sum(runs) == 4 * n_done
            nodes[2].kill()
    assert all(rows(nodes[0], name) == [0, 1, 2, 3] for name in names)
