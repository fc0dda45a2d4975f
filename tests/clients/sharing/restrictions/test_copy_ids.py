"""The URLs of generated files, and the positions of streams, through key rotations and upgrades."""

import random
from urllib.parse import parse_qs, urlsplit

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import requests
from compat import release
from harness.balancer import Balancer
from harness.cluster import Cluster
from harness.gauges import metric
from harness.last_release import OLD, needs_old
from harness.rule_owner import TABLES, Owner, counted
from harness.rule_readers import Reader, data_files, vended
from harness.store import BINARY, wait_for

from sharing.streams.test_share_continuity import BATCH, STREAM, ask, assert_resumes, files, ids, lines, rows

REWRITES = "lakeport_sharing_rewrites_total"
SPLICED = "lakeport_sharing_spliced_files_total"
UNKNOWN = "nightly-loader/2.0"
# Only a file of over a megabyte gets a patch. Each patch and copy is larger than the smallest cache.
LARGE = pa.Table.from_pylist([
    {"id": n, "rate": n / 8, "mail": f"u{n}@example.com", "noise": random.Random(n).randbytes(300).hex()} for n in range(4_000)])
KINDS = {"splice": ("--columns", "id,rate"), "patch": ("--mask", "mail=hash"), "copy": ("--row-filter", "id <> 5")}


def download(url):
    response = requests.get(url, timeout=60)
    assert response.status_code == 200, response.text
    return response.content


def evict_all(store):
    store.cli("admin", "config", "set", "it", "delta_sharing.rewrite_cache_size", "64KiB")
    # After a restart, the size of the cache reads as 0 until it is measured.
    wait_for(lambda: metric(store, "lakeport_sharing_rewrite_evictions_total") > 0, "a file is evicted")
    wait_for(lambda: metric(store, "lakeport_sharing_rewrite_cache_bytes") == 0, "the cache is empty")
    store.cli("admin", "config", "reset", "it", "delta_sharing.rewrite_cache_size")


def iceberg_files(reader, table):
    """Returns the current snapshot's id, and the bytes of its files by their names."""
    loaded = reader.iceberg(table)
    objects = (uri.removeprefix("s3://").split("/", 1) for uri in data_files(loaded))
    contents = {key.rsplit("/", 1)[1]: vended(loaded).get_object(Bucket=bucket, Key=key)["Body"].read() for bucket, key in objects}
    return loaded.current_snapshot().snapshot_id, contents


def with_floats(numbers):
    """The footers of files with such a column differ from those of the last release."""
    return rows(numbers).append_column("rate", pa.array([n / 8 for n in numbers]))


@pytest.mark.ci
@pytest.mark.parametrize("kind", KINDS)
def test_urls_and_ids_outlast_rotations_of_the_sealing_key(own_store, kind):
    store = own_store(n_drives=1)
    reader = Owner(store, LARGE).share("--history", "off", *KINDS[kind]).recipient()

    def listed():
        return [(file["id"], urlsplit(file["url"]).path) for table in TABLES for file in reader.lines(table)]

    issued = {file["url"]: download(file["url"]) for table in TABLES for file in reader.lines(table)}
    names, for_iceberg = listed(), [iceberg_files(reader, table) for table in TABLES]
    assert len(issued) == 2 and bool(counted(store, SPLICED)) == (kind == "splice")
    assert all(path.endswith("-2.parquet" if kind == "copy" else "-1.parquet") for _, path in names)
    for evicts in False, True:
        store.cli("admin", "cluster", "rotate-sealing-key", "it")
        if evicts and kind != "splice":
            evict_all(store)
        # A restart drops the former key, and the footers that are in memory.
        store.restart()
        assert {url: download(url) for url in issued} == issued
        assert listed() == names
        assert [iceberg_files(reader, table) for table in TABLES] == for_iceberg
        assert bool(counted(store, REWRITES)) == (evicts and kind != "splice")
        assert counted(store, SPLICED) == 0


@pytest.mark.parametrize(("commit", "agent"), [pytest.param("566f0a91", STREAM, marks=pytest.mark.ci), ("1a1af416", UNKNOWN)],
                         ids=["order", "placeholders"])
def test_a_stream_in_a_version_from_before_level_20_must_reload(tmp_path, commit, agent):
    with release.opened(release.RELEASES / commit, tmp_path, {}) as (store, _):
        token = store.cli_json("share", "token", "create", "it/views")[0]["profile"]["bearerToken"]
        reader = Reader(store.endpoint, "views", token, store.home)

        def table_id(table):
            return lines(ask(reader, table, "metadata", agent), "metaData")[0]["id"]

        known = {table: table_id(table) for table in ("filtered", "imported_delta")}
        assert ids(files(ask(reader, "filtered", agent=BATCH, version=0))) == [1, 3]
        refused = ask(reader, "filtered", agent=agent, version=0)
        assert refused.status_code == 400 and "start a stream again with a new checkpoint" in refused.text
        reloaded = table_id("filtered")
        assert reloaded != known["filtered"]
        assert ids(files(ask(reader, "filtered", agent=agent, version=0))) == [1, 3]
        assert table_id("filtered") == reloaded
        # A table's own files have kept their order.
        assert ids(files(ask(reader, "imported_delta", agent=agent, version=0))) == [1, 2, 3]
        assert table_id("imported_delta") == known["imported_delta"]


@pytest.mark.parametrize(("commit", "agent"), [("566f0a91", STREAM), ("1a1af416", UNKNOWN)], ids=["order", "placeholders"])
def test_a_stream_that_has_passed_the_versions_from_before_level_20_goes_on(tmp_path, commit, agent):
    with release.opened(release.RELEASES / commit, tmp_path, {}) as (store, _):
        token = store.cli_json("share", "token", "create", "it/views")[0]["profile"]["bearerToken"]
        reader = Reader(store.endpoint, "views", token, store.home)
        before = lines(ask(reader, "rewritten", "metadata", agent), "metaData")[0]["id"]
        version = int(ask(reader, "rewritten", "version", agent).headers["delta-table-version"])
        release.catalog_of(store).load_table("n.people").append(pa.table({"id": [9], "title": ["Ida"]}))
        assert ids(files(ask(reader, "rewritten", agent=agent, startingVersion=version + 1))) == [9]
        assert lines(ask(reader, "rewritten", "metadata", agent), "metaData")[0]["id"] == before


@needs_old
@pytest.mark.parametrize("options", [[], ["--mask", "card=redact"], ["--exclude-columns", "card"]])
def test_streams_of_the_last_release_go_on_inside_a_version(own_store, options):
    store = own_store(OLD, n_drives=1)
    reader = Owner(store, with_floats(range(24)), "part").share_history("--row-filter", "id > 4", *options).recipient()

    def iceberg_order(table):
        loaded = reader.iceberg(table)
        first = loaded.snapshots()[0].snapshot_id
        tasks = loaded.scan(snapshot_id=first).plan_files()
        return first, [pq.read_table(loaded.io.new_input(task.file.file_path).open())["id"].to_pylist() for task in tasks]

    def upgrade():
        store.binary = BINARY
        store.restart()

    issued = {file["url"]: download(file["url"]) for table in TABLES for file in reader.lines(table, agent=STREAM)}
    orders = [iceberg_order(table) for table in TABLES]
    assert_resumes(reader, upgrade, range(5, 24), range(5, 24))
    assert [iceberg_order(table) for table in TABLES] == orders
    for url, content in issued.items():
        response = requests.get(url, timeout=60)
        assert response.content == content or (response.status_code == 404 and "Query the table again" in response.text)
    assert set(issued).isdisjoint(file["url"] for table in TABLES for file in reader.lines(table, agent=STREAM))


@needs_old
@pytest.mark.parametrize("route", ["direct", "haproxy"])
def test_both_releases_serve_spliced_files_during_an_upgrade(tmp_path, route):
    cluster = Cluster(tmp_path, n_nodes=3, n_drives=1)
    new, old, _ = cluster.nodes
    (tmp_path / "balancer").mkdir()
    balancer = Balancer(tmp_path / "balancer", "haproxy", old)
    for node in cluster.nodes:
        node.binary = OLD
    try:
        cluster.start()
        owner = Owner(old, with_floats(range(80)), "part").share_history("--columns", "id,rate")
        cluster.switch(new, BINARY)
        if route == "direct":
            old.cli("admin", "config", "set", "it", "delta_sharing.urls", "direct")
        else:
            old.cli("admin", "config", "set", "it", "delta_sharing.endpoint", balancer.start().endpoint)
        readers = {node: owner.recipient(f"r{node.number()}", node=node) for node in (old, new)}

        def holders(node):
            return {int(parse_qs(urlsplit(file["url"]).query)["lp_holder"][0]) for file in readers[node].lines("d")}

        wait_for(lambda: len(holders(old)) == 3 and holders(new) == {new.number()}, "the upgraded node is known to be up")
        for node, reader in readers.items():
            responses = [requests.get(file["url"], headers={"Range": "bytes=-8"}, timeout=60) for file in reader.lines("d")]
            assert {(response.status_code, response.content[4:]) for response in responses} == {(206, b"PAR1")}
            assert max(len(response.history) for response in responses) == (node is old)
            assert [row["id"] for row in reader.pandas("d")] == list(range(80))
            assert ids(files(ask(reader, "i"))) == list(range(80))
    finally:
        balancer.close()
        cluster.close()
