"""Incremental readers at the Iceberg endpoint, and Iceberg histories that are not a line of distinct files."""

import datetime as dt
import io
import json
import time
from concurrent.futures import ThreadPoolExecutor

import delta_sharing
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import requests
from deltalake import write_deltalake
from harness import iceberg_tables
from harness.movable_clock import pass_midnight, workers_with_clocks
from harness.rule_owner import TABLES, Owner
from harness.rule_readers import data_files, status_of, vended
from harness.store import Store, wait_for
from pyiceberg.manifest import ManifestEntryStatus
from pyiceberg.table.snapshots import ancestors_of
from pyiceberg.types import StringType

KINDS = {"all": [], "start": ["--start-version", "current"], "manual": ["--publish", "manual"], "filtered": ["--row-filter", "id > 0"]}


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    started = Store(tmp_path_factory.mktemp("streams"), n_drives=1).start()
    yield started
    started.close()


def rows(*numbers, part="a"):
    return pa.table({"id": numbers, "part": [part] * len(numbers), "note": ["text"] * len(numbers)})


def ids(scan):
    return sorted(scan.select("id").to_arrow()["id"].to_pylist())


def maintain(owner, *options):
    owner.store.cli("table", "maintenance", "run", f"{owner.path}/n/i", *(options or ["--type", "icebergCompaction"]))


def compact_and_clean(owner):
    owner.delta().optimize.compact()
    assert owner.delta().vacuum(retention_hours=0, enforce_retention_duration=False, dry_run=False)
    maintain(owner)
    iceberg_tables.remove_history(owner.iceberg())


class ExpiredError(Exception):
    pass


class ChangedError(Exception):
    pass


class Stream:
    """Keeps Spark's checkpoint: a snapshot id, and a position in the files that this snapshot added."""

    def __init__(self, reader, name):
        self.reader, self.name, self.offset, self.ids = reader, name, None, []

    def read(self, n_files=1_000, skips=()):
        table = self.reader.iceberg(self.name)
        chain = [snapshot.snapshot_id for snapshot in ancestors_of(table.current_snapshot(), table.metadata)][::-1]
        start, position = self.offset or (chain[0], 0)
        if start not in chain:
            raise ExpiredError
        for snapshot_id in chain[chain.index(start):]:
            snapshot = table.snapshot_by_id(snapshot_id)
            if snapshot.summary.operation.value in ("replace", *skips):
                continue
            if snapshot.summary.operation.value != "append":
                raise ChangedError
            manifests = [manifest for manifest in snapshot.manifests(table.io) if manifest.added_snapshot_id == snapshot_id]
            n_skipped = 0
            while len(manifests) > 1 and n_skipped + manifests[0].added_files_count <= position:
                n_skipped += manifests.pop(0).added_files_count
            entries = [entry for manifest in manifests for entry in manifest.fetch_manifest_entry(table.io)]
            assert all((entry.status, entry.snapshot_id) == (ManifestEntryStatus.ADDED, snapshot_id) for entry in entries)
            batch = entries[position - n_skipped:][:n_files]
            for entry in batch:
                with table.io.new_input(entry.data_file.file_path).open() as file:
                    self.ids += pq.read_table(file)["id"].to_pylist()
            self.offset, n_files, position = (snapshot_id, position + len(batch)), n_files - len(batch), 0
            if not n_files:
                break
        return sorted(self.ids)


@pytest.mark.ci
def test_the_only_snapshot_adds_all_files(store):
    owner = Owner(store, rows(1, 2))
    reader = owner.share("--history", "off").recipient()
    earlier = {name: reader.iceberg(name).current_snapshot().snapshot_id for name in TABLES}
    owner.append(rows(3))
    owner.append(rows(4))
    owner.delete("id = 2")
    for name in TABLES:
        table = reader.iceberg(name)
        assert [snapshot.parent_snapshot_id for snapshot in table.snapshots()] == [None]
        assert ids(table.incremental_append_scan()) == Stream(reader, name).read() == [1, 3, 4]
        with pytest.raises(ValueError, match="ancestor"):
            ids(table.incremental_append_scan(from_snapshot_id_exclusive=earlier[name]))


@pytest.mark.parametrize("options", [["--history", "off"], KINDS["start"], KINDS["manual"], []])
def test_no_stream_begins_with_delete_files(store, options):
    owner = Owner(store, rows(1, 2))
    iceberg_tables.delete_by_value(owner.iceberg(), pa.table({"id": [1, 3]}), 1)
    owner.append(rows(3))
    # Engines count delete files in the summary, and the harness does not.
    last = json.loads(owner.iceberg().current_snapshot().model_dump_json())
    counted = {"snapshot-id": 7, "parent-snapshot-id": last["snapshot-id"], "sequence-number": last["sequence-number"] + 1,
               "summary": {"operation": "append", "total-delete-files": "1"}}
    iceberg_tables.commit(owner.iceberg(), {"action": "add-snapshot", "snapshot": last | counted})
    iceberg_tables.move_main(owner.iceberg(), 7)
    iceberg_tables.remove_history(owner.iceberg())
    reader = owner.share_history(*options).recipient()
    assert [row["id"] for row in reader.duckdb("i")] == [2, 3]
    if options in ([], KINDS["manual"]):
        # With all history, recipients get the table's own delete files.
        with pytest.raises(FileNotFoundError, match="cannot-start-with-delete-files"):
            ids(reader.iceberg("i").incremental_append_scan())
        owner.update("--rewrite", "on")
    assert ids(reader.iceberg("i").incremental_append_scan()) == Stream(reader, "i").read() == [2, 3]


@pytest.mark.parametrize("kind", ["all", "start", "manual", pytest.param("filtered", marks=pytest.mark.ci)])
def test_a_stream_goes_on_through_maintenance_and_a_restart(own_store, kind):
    owner = Owner(own_store(), rows(1))
    owner.append(rows(2))
    owner.append(rows(3))
    reader = owner.share_history(*KINDS[kind]).recipient()
    streams = [Stream(reader, name) for name in TABLES]
    assert [len(stream.read(1)) for stream in streams] == [1, 1]
    earlier = {name: reader.iceberg(name).current_snapshot().snapshot_id for name in TABLES}
    owner.append(rows(4))
    compact_and_clean(owner)
    owner.append(rows(5))
    if kind == "manual":
        assert [Stream(reader, name).read() for name in TABLES] == [[1, 2, 3]] * 2
        owner.store.cli("share", "publish", owner.path)
    if kind == "filtered":
        owner.update("--mask", "note=null")
    owner.store.cli("admin", "cluster", "rotate-sealing-key", "it")
    owner.store.restart()
    for stream in streams:
        table = reader.iceberg(stream.name)
        assert stream.read() == ids(table.incremental_append_scan()) == ids(table.scan()) == [1, 2, 3, 4, 5]
        assert ids(table.incremental_append_scan(from_snapshot_id_exclusive=earlier[stream.name])) == [4, 5]
        assert ids(table.scan(snapshot_id=earlier[stream.name])) == [1, 2, 3]
        assert set(table.incremental_append_scan().to_arrow()["note"].to_pylist()) == {None if kind == "filtered" else "text"}


@pytest.mark.parametrize("kind", ["all", "start", "filtered"])
def test_a_stream_passes_a_new_column_and_can_skip_deletes(store, kind):
    owner = Owner(store, rows(1, 2))
    reader = owner.share_history(*KINDS[kind]).recipient()
    streams = [Stream(reader, name) for name in TABLES]
    assert [stream.read() for stream in streams] == [[1, 2]] * 2
    wider = rows(3).append_column("more", [["x"]])
    write_deltalake(owner.delta(), wider, mode="append", schema_mode="merge")
    owner.iceberg().update_schema().add_column("more", StringType()).commit()
    owner.iceberg().append(wider)
    assert [stream.read() for stream in streams] == [[1, 2, 3]] * 2
    owner.delete("id = 1")
    after = {name: reader.iceberg(name).current_snapshot().snapshot_id for name in TABLES}
    owner.append(rows(4).append_column("more", [["x"]]))
    owner.delete("id = 3")
    owner.append(rows(5).append_column("more", [["x"]]))
    for stream in streams:
        for skips in [], ["delete"], ["overwrite"]:
            with pytest.raises(ChangedError):
                stream.read(skips=skips)
        assert stream.read(skips=["delete", "overwrite"]) == [1, 2, 3, 4, 5]
        table = reader.iceberg(stream.name)
        assert (ids(table.scan()), ids(table.scan(snapshot_id=after[stream.name]))) == ([2, 4, 5], [2, 3])
        assert ids(table.incremental_append_scan(from_snapshot_id_exclusive=after[stream.name])) == [4, 5]


def test_a_stream_can_skip_delete_files(store):
    owner = Owner(store, rows(1, 2))
    stream = Stream(reader := owner.share_history(*KINDS["start"]).recipient(), "i")
    assert stream.read() == [1, 2]
    iceberg_tables.delete_by_value(owner.iceberg(), pa.table({"id": [1, 3]}), 1)
    for last in 3, 4:
        owner.append(rows(last))
        assert stream.read(skips=["delete", "overwrite"]) == list(range(1, last + 1))
    assert [row["id"] for row in reader.duckdb("i")] == [2, 3, 4]


@pytest.mark.parametrize("kind", ["start", "filtered"])
def test_after_a_scan_a_compaction_continues_a_chain_and_a_delete_begins_one(store, kind):
    owner = Owner(store, rows(1, 2))
    reader = owner.share_history(*KINDS[kind]).recipient()
    assert [reader.ids(name) for name in TABLES] == [[1, 2]] * 2
    owner.delete("id = 1")
    scanned = {name: reader.iceberg(name).current_snapshot().snapshot_id for name in TABLES}
    owner.append(rows(3))
    owner.delta().optimize.compact()
    maintain(owner)
    for name in TABLES:
        assert ids(reader.iceberg(name).incremental_append_scan(from_snapshot_id_exclusive=scanned[name])) == [3]
        assert Stream(reader, name).read() == [2, 3]


def expire(owner):
    """As Spark does, which deletes the files too."""
    def files_of(table):
        manifests = [manifest for snapshot in table.snapshots() for manifest in snapshot.manifests(table.io)]
        data = {entry.data_file.file_path for manifest in manifests for entry in manifest.fetch_manifest_entry(table.io)}
        return data | {one.manifest_path for one in manifests} | {one.manifest_list for one in table.snapshots()}

    before = files_of(table := owner.iceberg())
    iceberg_tables.remove_history(table)
    for path in before - files_of(table.refresh()):
        table.io.delete(path)


@pytest.mark.parametrize("last", [pytest.param("append", marks=pytest.mark.ci), "compaction", "delete"])
def test_own_snapshots_outlive_expiry_and_publishing_modes(store, last):
    owner = Owner(store, rows(0, 1) if last == "delete" else rows(1), "part")
    owner.append(rows(2))
    owner.append(pa.concat_tables([rows(3), rows(4, part="b")]))
    {"append": lambda: None, "compaction": lambda: maintain(owner), "delete": lambda: owner.delete("id = 0")}[last]()
    expire(owner)
    reader, first = owner.share_history().recipient(), owner.iceberg().current_snapshot()
    streams = [Stream(reader, "i") for _ in range(4)]
    for n_files, stream in enumerate(streams, 1):
        stream.read(n_files)
    for number, (mode, stream) in enumerate(zip(["immediate", "manual", "delay:1h", "immediate"], streams, strict=True), 5):
        owner.update("--publish", "immediate")
        owner.append(rows(number))
        owner.update("--publish", mode)
        maintain(owner)
        expire(owner)
        table = reader.iceberg("i")
        assert stream.read() == ids(table.incremental_append_scan()) == ids(table.scan()) == list(range(1, number + 1))
        assert ids(table.scan(snapshot_id=first.snapshot_id)) == [1, 2, 3, 4]
    assert table.current_snapshot().snapshot_id == owner.iceberg().current_snapshot().snapshot_id
    assert [row["id"] for row in reader.duckdb("i")] == list(range(1, 9))


@pytest.mark.parametrize("end", ["window", "erasure"])
def test_expired_snapshots_are_not_served_for_ever(own_store, end):
    owner = Owner(own_store(), rows(1, 2))
    stream = Stream(reader := owner.share_history().recipient(), "i")
    assert stream.read() == [1, 2]
    (deleted,) = data_files(reader.iceberg("i"))
    owner.delete("id = 1")
    expire(owner)
    assert status_of(vended(reader.iceberg("i")), deleted) == 200
    if end == "window":
        owner.store.cli("admin", "config", "set", "it", "delta_sharing.history_window", "2s", "--yes")
    else:
        owner.store.cli("share", "erase-copies", owner.path, "--table", "s/i")
    wait_for(lambda: status_of(vended(reader.iceberg("i")), deleted) in (403, 404), "the end of the promise")
    with pytest.raises(ExpiredError):
        stream.read()
    assert Stream(reader, "i").read() == [2]


@pytest.mark.parametrize("kind", ["all", "filtered"])
def test_a_new_stream_begins_after_files_that_were_released_without_history(store, kind):
    owner = Owner(store, rows(1))
    reader = owner.share_history(*KINDS[kind]).recipient()
    assert [Stream(reader, name).read() for name in TABLES] == [[1]] * 2
    owner.append(rows(2))
    maintain(owner)
    expire(owner)
    owner.delta().optimize.compact()
    assert owner.delta().vacuum(retention_hours=0, enforce_retention_duration=False, dry_run=False)
    owner.update("--history", "off")
    wait_for(lambda: not store.cli_json("admin", "usage", owner.path)[0]["retainedBytes"], "the release")
    owner.update("--history", "on")
    assert [Stream(reader, name).read() for name in TABLES] == [[1, 2]] * 2


def test_own_snapshots_appear_when_they_are_published(store):
    owner = Owner(store, rows(1))
    reader = owner.share_history(*KINDS["manual"]).recipient()
    assert Stream(reader, "i").read() == [1]
    owner.append(rows(2))
    own, shared = owner.iceberg(), reader.iceberg("i")
    pending = own.current_snapshot()
    files = [pending.manifest_list, pending.manifests(own.io)[0].manifest_path, *set(data_files(own)) - set(data_files(shared))]
    assert str(pending.snapshot_id) not in shared.metadata.model_dump_json()
    assert [status_of(vended(shared), uri) for uri in files] == [403] * 3
    before_ms = time.time() * 1_000
    store.cli("share", "publish", owner.path)
    assert shared.refresh().snapshot_by_id(pending.snapshot_id).timestamp_ms > before_ms
    assert [status_of(vended(shared), uri) for uri in files] == [200] * 3


def test_spark_renews_its_urls_after_a_new_codec(store):
    owner = Owner(store, rows(1))
    reader = owner.share_history("--mask", "note=null").recipient()

    def query(**body):
        headers = {"Authorization": f"Bearer {reader.token}", "User-Agent": "Delta-Sharing-Spark/1.4.1 Spark/4.1.2"}
        url = f"{reader.endpoint}/_delta-sharing/v1/shares/{reader.share}/schemas/s/tables/i/query"
        lines = list(map(json.loads, requests.post(url, json=body, headers=headers, timeout=60).text.splitlines()))
        files = [line[kind] for line in lines for kind in ("file", "add") if kind in line]
        footers = {file["id"]: pq.read_metadata(io.BytesIO(requests.get(file["url"], timeout=60).content)) for file in files}
        return {name: footer.row_group(0).column(0).compression for name, footer in footers.items()}, lines[-1]

    before, end = query(includeRefreshToken=True)
    bodies = [{"refreshToken": end["endStreamAction"]["refreshToken"]}, {"version": 1}, {"startingVersion": 1, "endingVersion": 1}]
    owner.iceberg().transaction().set_properties({"write.parquet.compression-codec": "gzip"}).commit_transaction()
    assert [query(**body)[0] for body in bodies] == [before] * 3
    owner.append(rows(2))
    assert list(query()[0].values()) == ["GZIP"] * 2
    assert [query(**body)[0] for body in bodies] == [before] * 3


def test_a_tenant_streams_past_the_deletes_of_others_but_not_past_a_new_filter(store):
    owner = Owner(store, rows(1), "part")
    owner.append(rows(2, 3, part="b"))
    reader = owner.share_history("--partition-filter", "part = 'a'").recipient()
    streams = [Stream(reader, name) for name in TABLES]
    assert [stream.read() for stream in streams] == [[1]] * 2
    owner.delete("id = 2")
    owner.append(rows(4))
    assert [stream.read() for stream in streams] == [[1, 4]] * 2
    owner.update("--partition-filter", "part = 'b'")
    for stream in streams:
        with pytest.raises(ExpiredError):
            stream.read()
        assert Stream(reader, stream.name).read() == [3]


def test_a_first_stream_gets_all_rows_after_scans_and_a_vacuum(store):
    owner = Owner(store, rows(1))
    reader = owner.share_history(*KINDS["start"]).recipient()
    assert [reader.ids(name) for name in TABLES] == [[1]] * 2
    owner.append(rows(2))
    compact_and_clean(owner)
    assert [Stream(reader, name).read() for name in TABLES] == [[1, 2]] * 2


@pytest.mark.parametrize("kind", ["start", "filtered"])
@pytest.mark.parametrize("closing", [["--start-version", "current"], ["--start-version", "0", "--history", "off"]])
def test_a_chain_opens_no_withheld_version(store, kind, closing):
    owner = Owner(store, rows(1, 2))
    reader, old = owner.share_history(*KINDS[kind]).recipient(), {}
    for name in TABLES:
        table = reader.iceberg(name)
        first = table.snapshots()[0]
        old[name] = [first.manifest_list, first.manifests(table.io)[0].manifest_path, *data_files(table)]
    owner.delete("id = 1")
    owner.update(*closing)
    for name in TABLES:
        s3 = vended(reader.iceberg(name))
        assert {status_of(s3, uri) for uri in old[name]} <= {403, 404}


def test_concurrent_streams_of_one_recipient_share_a_chain(store):
    owner = Owner(store, rows(1))
    reader = owner.share_history(*KINDS["start"]).recipient()
    streams = [Stream(reader, name) for name in TABLES * 3]

    def follow(stream):
        while not writer.done():
            stream.read()
        return stream.read()

    with ThreadPoolExecutor(7) as pool:
        writer = pool.submit(lambda: [owner.append(rows(n)) for n in range(2, 9)])
        assert list(pool.map(follow, streams)) == [list(range(1, 9))] * 6


@pytest.mark.parametrize("name", TABLES)
def test_a_new_stream_can_start_after_the_first_version_was_erased(store, name):
    owner = Owner(store, rows(1))
    owner.append(rows(2))
    reader = owner.share_history(*KINDS["filtered"]).recipient()
    assert Stream(reader, name).read() == [1, 2]
    compact_and_clean(owner)
    owner.delta().create_checkpoint()
    for version in 0, 1:
        store.s3().delete_object(Bucket=owner.name, Key=f"d/_delta_log/{version:020}.json")
    table = owner.iceberg()
    for entry in table.metadata.metadata_log:
        table.io.delete(entry.metadata_file)
    owner.append(rows(3))
    assert Stream(reader, name).read() == [1, 2, 3]
    store.cli("share", "erase-copies", owner.path, "--table", f"s/{name}")
    store.restart()
    with pytest.raises(OSError):
        Stream(reader, name).read()
    assert Stream(reader, name).read() == [1, 2, 3]


def stream_past_midnight(folder):
    store, today = Store(folder, n_drives=1), dt.datetime.now(dt.UTC).date()
    try:
        dated = pa.table({"id": range(12), "day": [today + dt.timedelta(days=n % 2) for n in range(12)], "part": list("abcdefghijkl")})
        reader = Owner(store.start(), dated, "part").share_history("--row-filter", "day >= current_date").recipient()
        streams = [Stream(reader, name) for name in TABLES]
        before = [stream.read(7) for stream in streams]
        pass_midnight()
        for stream, known in zip(streams, before, strict=True):
            assert stream.read() == sorted({*known, *range(1, 12, 2)})
            assert ids(reader.iceberg(stream.name).incremental_append_scan()) == list(range(1, 12, 2))
    finally:
        store.close()


def test_positions_hold_at_midnight(tmp_path, monkeypatch):
    for name in "LD_PRELOAD", "CLOCK_OFFSET_FILE":
        monkeypatch.setenv(name, "")
    with workers_with_clocks(1, tmp_path) as workers:
        workers.submit(stream_past_midnight, tmp_path).result()


def changes(reader, version, **options):
    found = delta_sharing.load_table_changes_as_pandas(reader.url("i"), starting_version=version, **options)
    return sorted(found[["_change_type", "id"]].to_numpy().tolist())


@pytest.mark.parametrize("kind", ["all", "start", "filtered"])
def test_a_stream_goes_on_from_a_compaction_that_a_branch_swap_undoes(store, kind):
    owner = Owner(store, rows(1))
    owner.append(rows(2))
    stream, table = Stream(reader := owner.share_history(*KINDS[kind]).recipient(), "i"), owner.iceberg()
    table.manage_snapshots().create_branch(table.current_snapshot().snapshot_id, "staging").commit()
    maintain(owner)
    assert stream.read() == [1, 2]
    compacted = reader.iceberg("i").current_snapshot().snapshot_id
    for number in 3, 4:
        table.refresh().append(rows(number), branch="staging")
    iceberg_tables.move_main(table, table.refs()["staging"].snapshot_id)
    expire(owner)
    assert stream.read() == [1, 2, 3, 4]
    assert ids(reader.iceberg("i").incremental_append_scan(from_snapshot_id_exclusive=compacted)) == [3, 4]


@pytest.mark.parametrize("options", [[], KINDS["filtered"]])
def test_a_branch_swap_with_delete_files_changes_only_its_own_rows(store, options):
    owner = Owner(store, rows(1, 2, 3))
    owner.append(rows(4))
    reader, heads = owner.share_history(*options).recipient(), []
    for number in 1, 2:
        iceberg_tables.delete_by_value(owner.iceberg(), pa.table({"id": [number]}), 1)
        heads.append(owner.iceberg().current_snapshot().snapshot_id)
    iceberg_tables.move_main(owner.iceberg(), heads[0])
    maintain(owner, "--rewrite-all")
    iceberg_tables.move_main(owner.iceberg(), heads[1])
    version = int(reader.ask("i", "version").headers["delta-table-version"])
    assert changes(reader, version, use_delta_format=not options) == [["delete", 2]]


@pytest.mark.parametrize("options", [[], KINDS["filtered"]])
def test_a_branch_swap_that_undoes_a_compaction_changes_only_its_own_rows(store, options):
    owner = Owner(store, rows(1))
    owner.append(rows(2))
    reader, table = owner.share_history(*options).recipient(), owner.iceberg()
    table.manage_snapshots().create_branch(table.current_snapshot().snapshot_id, "staging").commit()
    for change, expected in [
        (lambda: table.append(rows(3), branch="staging"), [["insert", 3]]),
        (lambda: None, []),
        (lambda: table.delete("id = 1", branch="staging"), [["delete", 1]]),
    ]:
        # Ordinary compaction pauses once it has been undone.
        maintain(owner, "--rewrite-all")
        assert table.refresh().current_snapshot().summary.operation.value == "replace"
        change()
        iceberg_tables.move_main(table, table.refs()["staging"].snapshot_id)
        version = int(reader.ask("i", "version").headers["delta-table-version"])
        assert changes(reader, version) == expected
        assert sum(len(reader.lines("i", kind, startingVersion=version)) for kind in ("add", "remove")) == len(expected)


@pytest.mark.parametrize("options", [[], KINDS["filtered"]])
@pytest.mark.parametrize("commits", [[1, 1], [2]])
def test_a_file_that_was_committed_twice_is_never_read_once(store, options, commits):
    owner = Owner(store, rows(1))
    reader, table = owner.share_history(*options).recipient(), owner.iceberg()
    file = iceberg_tables.put(table, iceberg_tables.with_ids(rows(2), 1, 2, 3))
    for n_times in commits:
        iceberg_tables.adopt(table, [file] * n_times, mapping=False)
    assert [row["id"] for row in reader.pandas("i", use_delta_format=False)] == ids(reader.iceberg("i").scan()) == [1, 2, 2]
    assert changes(reader, 2) == changes(reader, 2, use_delta_format=True) == [["insert", 2]] * 2
    refusal = reader.ask("i", capabilities="responseformat=delta")
    assert refusal.status_code == 400 and "--rewrite-all" in refusal.text
    maintain(owner, "--rewrite-all")
    assert reader.ids("i") == [1, 2, 2]
