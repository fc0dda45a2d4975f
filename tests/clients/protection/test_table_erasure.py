"""`table erase-deleted` removes deleted rows from everything that holds them, or says what remains."""

import io
import json
import os

import delta_sharing
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import requests
from deltalake import DeltaTable, write_deltalake
from harness.cluster import Cluster
from harness.delta_fixture import upload_feed
from harness.erasure import files_with, new_marker, objects_with
from harness.rule_owner import TABLES, Owner
from harness.rule_readers import data_files
from harness.sites import add_standby, wait_current
from harness.store import Store, wait_for
from harness.upserts import equality_deletes, position_deletes, row_delta
from sharing.streams.test_iceberg_streams import Stream

FAST = {"LAKEPORT_TIMER_SPEEDUP": "10"}
PATHS = {"d": "d", "i": "n/i"}


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    started = Store(tmp_path_factory.mktemp("erasure"), n_drives=1, env=FAST).start()
    started.cli("admin", "config", "set", "it", "garbage.grace", "1m", "--yes")
    yield started
    started.close()


def rows(first, *notes, size=1):
    return pa.table({"id": range(first, first + len(notes)), "note": notes, "photo": [os.urandom(size) for _ in notes]})


def with_person(store):
    """The person is in a large file and in an inline one, and in a checkpoint. Returns the owner and the marker."""
    marker = new_marker()
    owner = Owner(store, rows(1, "a", marker, size=50_000))
    owner.delta().alter.set_table_properties({"delta.enableChangeDataFeed": "true"})
    owner.append(rows(3, marker))
    owner.append(rows(4, "b"))
    owner.delta().create_checkpoint()
    return owner, marker


def erase(owner, table, *options, check=True):
    return owner.store.cli("table", "erase-deleted", f"{owner.path}/{PATHS[table]}", *options or ["--yes"], check=check)


def stream(reader, table, **body):
    return reader.ask(table, agent="Delta-Sharing-SparkStructuredStreaming/1.4.1", **body)


def ids(reader, table):
    """PyIceberg can't read the string views that deltalake's deletes write."""
    return reader.ids(table) if table == "i" else sorted(delta_sharing.load_as_pandas(reader.url(table))["id"])


def version_of(reader, table):
    return int(reader.ask(table).headers["Delta-Table-Version"])


def await_complete(store, path="it"):
    wait_for(lambda: not any(one["remains"] for one in store.cli_json("admin", "erase", path, "--list")), "no bytes remain", 150)


@pytest.mark.parametrize("rule", [pytest.param((), marks=pytest.mark.ci), ("--row-filter", "id > 1")], ids=["plain", "filtered"])
def test_no_object_response_or_drive_has_an_erased_row_and_current_streams_go_on(store, rule):
    owner, marker = with_person(store)
    reader = owner.share_history(*rule).recipient()
    assert all(3 in reader.ids(table) for table in TABLES)
    owner.delete(f"note = '{marker}'")
    last = {table: version_of(reader, table) for table in TABLES}
    assert all(stream(reader, table, startingVersion=2).ok for table in TABLES)
    times = [commit["timestamp"] for commit in reader.lines("d", "add", startingVersion=3)]
    before = objects_with(marker, store.s3(), owner.name)
    for table in TABLES:
        assert owner.name in erase(owner, table, "--dry-run").stdout
    assert {key.rsplit(".", 1)[1] for key in before} == {"avro", "json", "parquet"}
    assert objects_with(marker, store.s3(), owner.name) == before and files_with([marker], store.drives)

    assert "complete" not in erase(owner, "d").stdout
    erase(owner, "i")
    assert objects_with(marker, store.s3(), owner.name) == []
    assert [commit["timestamp"] for commit in reader.lines("d", "add", startingVersion=3)][:1] == times[:1]
    owner.append(rows(5, "c"))
    for table in TABLES:
        again = stream(reader, table, startingVersion=2, endingVersion=last[table])
        assert again.ok and marker not in again.text, again.text
        lost = next(line["add"] for line in map(json.loads, again.text.splitlines()) if "add" in line)
        assert lost["size"] > 0 and "reload" in requests.get(lost["url"]).text
        [new] = reader.lines(table, "add", startingVersion=last[table] + 1)
        assert pq.read_table(io.BytesIO(requests.get(new["url"]).content))["id"].to_pylist() == [5]
        assert ids(reader, table) == [1, 4, 5][bool(rule):]
    assert len(owner.delta().to_pyarrow_table()) == len(owner.iceberg().scan().to_arrow()) == 3
    assert "is complete" in erase(owner, "d", "--yes", "--wait", "2m").stdout
    assert files_with([marker], store.drives) == []


@pytest.mark.parametrize("rule", [(), pytest.param(("--row-filter", "id > 0"), marks=pytest.mark.ci)], ids=["plain", "filtered"])
def test_an_iceberg_stream_goes_on_if_it_has_caught_up_and_can_reload_otherwise(store, rule):
    owner = Owner(store, rows(1, "a"))
    reader = owner.share_history(*rule).recipient()
    current, behind = [[Stream(reader, table) for table in TABLES] for _ in range(2)]
    assert all(one.read() == [1] for one in current + behind)
    owner.append(rows(2, "b"))
    owner.append(rows(3, "gone"))
    assert all(one.read() == [1, 2, 3] for one in current)
    owner.delete("id = 3")
    for table in TABLES:
        erase(owner, table)
    owner.append(rows(4, "c"))
    for goes_on, fails in zip(current, behind, strict=True):
        assert goes_on.read(skips=["delete", "overwrite"]) == [1, 2, 3, 4]
        with pytest.raises(OSError, match=r"reload|\.parquet"):
            fails.read(skips=["delete", "overwrite"])
        assert Stream(reader, fails.name).read() == [1, 2, 4]


def test_an_erased_file_is_listed_only_with_a_partition_that_the_recipient_sees(store):
    def in_region(region, *notes):
        return rows(1, *notes).append_column("region", pa.array([region] * len(notes)))

    owner = Owner(store, in_region("eu", "mine"), "region")
    reader = owner.share_history("--row-filter", "note = 'mine'").recipient()
    owner.append(in_region("us", "gone", "mine", "other"))
    owner.append(in_region("secret", "gone", "other"))
    assert stream(reader, "d", startingVersion=1).ok
    owner.delete("note = 'gone'")
    erase(owner, "d")
    assert '"region":"us"' in stream(reader, "d", startingVersion=1, endingVersion=1).text
    assert "secret" not in (kept := stream(reader, "d", startingVersion=2, endingVersion=2)).text and kept.ok
    # The erasure has recorded nothing for this filter.
    owner.update("--row-filter", "note IN ('mine', 'ours')", "--yes")
    assert '"region":"us"' in stream(reader, "d", startingVersion=1, endingVersion=1).text
    assert "secret" not in (refused := stream(reader, "d", startingVersion=2, endingVersion=2)).text and "reload" in refused.text
    assert "secret" not in stream(reader, "d", startingVersion=3).text


def test_it_works_in_a_full_split_bucket_after_a_rename_and_aborts_uploads_only_if_asked(store):
    (owner, marker), s3 = with_person(store), store.s3()
    store.cli("admin", "range", "split", owner.path, "--at", "d/part", "--wait")
    upload = {"Bucket": owner.name, "Key": "d/failed.parquet"}
    s3.upload_part(**upload, UploadId=s3.create_multipart_upload(**upload)["UploadId"], PartNumber=1, Body=marker)
    owner.delete(f"note = '{marker}'")
    owner.catalog.rename_table("n.i", "n.j")
    store.cli("admin", "quota", "set", owner.path, "1KiB")
    assert "1 incomplete multipart uploads" in erase(owner, "d", check=False).stdout
    store.cli("table", "erase-deleted", f"{owner.path}/n/j", "--yes")
    assert "is complete" in erase(owner, "d", "--yes", "--uncommitted", "--wait", "3m").stdout
    assert objects_with(marker, s3, owner.name) == files_with([marker], store.drives) == []


def test_rows_behind_vectors_and_delete_files_are_erased(store):
    markers = new_marker(), new_marker()
    owner = Owner(store, rows(1, markers[0], *"a" * 50))
    [first] = data_files(owner.iceberg())
    owner.iceberg().append(rows(100, markers[1], *"b" * 50))
    table = owner.iceberg()
    row_delta(table, [position_deletes(table, [(first, 0)]), equality_deletes(table, pa.table({"note": [markers[1]]}))])
    erase(owner, "i")
    assert [key for marker in markers for key in objects_with(marker, store.s3(), owner.name) if not key.startswith("d/")] == []
    assert len(owner.iceberg().scan().to_arrow()) == 100

    upload_feed(store.s3(), owner.name, "v")
    store.cli("table", "erase-deleted", f"{owner.path}/v", "--yes")
    [key] = [one["Key"] for one in store.s3().list_objects_v2(Bucket=owner.name, Prefix="v/")["Contents"] if "_delta_log" not in one["Key"]]
    stored = pq.read_table(io.BytesIO(store.s3().get_object(Bucket=owner.name, Key=key)["Body"].read()))
    assert stored["value"].to_pylist() == [0, 1, 3, 4, 6, 7, 8, 9]


def test_a_pinned_share_and_a_tag_keep_their_rows_and_are_named(store):
    owner, marker = with_person(store)
    reader = owner.share_history("--publish", "manual").recipient()
    store.cli("share", "publish", owner.path)
    owner.delete(f"note = '{marker}'")
    for table in TABLES:
        done = erase(owner, table, check=False)
        assert done.returncode and "pinned or delayed shares" in done.stdout, done
        assert ids(reader, table) == [1, 2, 3, 4]
    store.cli("share", "publish", owner.path)
    for table in TABLES:
        erase(owner, table)
        assert ids(reader, table) == [1, 4]
    owner.iceberg().manage_snapshots().create_tag(owner.iceberg().current_snapshot().snapshot_id, "kept").commit()
    owner.delete("id = 4")
    assert "of tags" in erase(owner, "i", check=False).stdout
    assert len(owner.iceberg().scan(snapshot_id=owner.iceberg().refs()["kept"].snapshot_id).to_arrow()) == 2


def test_locks_partition_values_and_uncommitted_files_are_named_and_encryption_stays(store):
    s3, marker, options = store.s3(), new_marker(), store.storage_options() | {"aws_server_side_encryption": "AES256"}
    s3.create_bucket(Bucket="locked", ObjectLockEnabledForBucket=True)
    write_deltalake("s3://locked/t", rows(1, "a", marker), partition_by="id", storage_options=options)
    [key] = [one["Key"] for one in s3.list_objects_v2(Bucket="locked", Prefix="t/id=2")["Contents"]]
    held = {"Bucket": "locked", "Key": key, "VersionId": s3.head_object(Bucket="locked", Key=key)["VersionId"]}
    s3.put_object_legal_hold(**held, LegalHold={"Status": "ON"})
    s3.put_object(Bucket="locked", Key="t/running.parquet", Body=marker)
    DeltaTable("s3://locked/t", storage_options=options).delete(f"note = '{marker}'")
    done = store.cli("table", "erase-deleted", "it/locked/t", "--yes", check=False)
    assert done.returncode and all(words in done.stdout for words in ("Object Lock", "1 partitions", "--uncommitted")), done
    s3.put_object_legal_hold(**held, LegalHold={"Status": "OFF"})
    [done, *_] = store.cli_json("table", "erase-deleted", "it/locked/t", "--yes", "--uncommitted", check=False)
    assert len(done["left"]) == 1 and objects_with(marker, s3, "locked") == []
    assert s3.head_object(Bucket="locked", Key=f"t/_delta_log/{0:020}.json")["ServerSideEncryption"] == "AES256"
    assert "complete" not in store.cli("admin", "erase", "it/locked", "--list").stdout


def test_an_erasure_waits_for_a_standby_and_names_backups(own_store, tmp_path):
    sites = primary, standby = [own_store(n_drives=1, env=FAST) for _ in range(2)]
    for site in sites:
        site.cli("admin", "config", "set", "it", "garbage.grace", "1m", "--yes")
    add_standby(primary, standby)
    owner, marker = with_person(primary)
    wait_current(primary)
    assert files_with([marker], standby.drives)
    standby.terminate()
    owner.delete(f"note = '{marker}'")
    assert all("replica" in erase(owner, table).stdout for table in TABLES)
    standby.start()
    await_complete(primary)
    assert files_with([marker], primary.drives + standby.drives) == []

    (tmp_path / "key").write_text(os.urandom(32).hex())
    (tmp_path / "backups").mkdir()
    primary.cli("admin", "backup", "configure", "it", str(tmp_path / "backups"), "--key-file", str(tmp_path / "key"))
    primary.cli("admin", "backup", "create", "it")
    assert "in the backups" in erase(owner, "d").stdout


def test_four_nodes_purge_their_drives_and_lose_nothing_in_a_crash(tmp_path, monkeypatch):
    monkeypatch.setenv("LAKEPORT_TIMER_SPEEDUP", "10")
    cluster = Cluster(tmp_path, n_nodes=4)
    try:
        first, *_, last = cluster.start().nodes
        first.cli("admin", "config", "set", "it", "garbage.grace", "1m", "--yes")
        owner, marker = with_person(first)
        reader = owner.share_history().recipient()
        assert all(3 in reader.ids(table) for table in TABLES)
        owner.delete(f"note = '{marker}'")
        for table in TABLES:
            erase(owner, table)
        last.kill()
        last.start()
        await_complete(first)
        assert files_with([marker], [drive for node in cluster.nodes for drive in node.drives]) == []
        assert first.cli_json("admin", "usage", "it", "--drives")[0]["missingNodes"] == []
        owner.append(rows(5, "c"))
        for node in cluster.nodes:
            node.kill()
        cluster.start()
        assert all(ids(reader, table) == [1, 4, 5] for table in TABLES)
    finally:
        cluster.close()


def test_erase_copies_reaches_a_location_that_is_a_single_object(store):
    owner, s3, body = Owner(store, rows(1, "a")).share_history(), store.s3(), io.BytesIO()
    pq.write_table(rows(2, "b"), body)
    s3.put_object(Bucket=owner.name, Key="added.parquet", Body=body.getvalue())
    store.cli("table", "location", "add", f"{owner.path}/n/i", f"s3://{owner.name}/added.parquet")
    owner.iceberg().add_files([f"s3://{owner.name}/added.parquet"])
    s3.put_object(Bucket=owner.name, Key="added.parquet", Body=body.getvalue())
    [done] = store.cli_json("share", "erase-copies", owner.path, "--table", "s/i")
    assert [one["erasedVersions"] for one in done["erasures"] if "added.parquet" in str(one)] == [1]
