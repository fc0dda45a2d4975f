"""The manifest copies of an Iceberg table without history: snapshots share them, and they reveal no removed file."""

import pyarrow as pa
import pytest
from harness import iceberg_tables
from harness.erasure import new_marker, objects_with
from harness.movable_clock import MovableClock
from harness.rule_owner import Owner, counted
from harness.rule_readers import Reader, data_files, iceberg_texts, status_of, vended
from harness.store import Store, wait_for
from protection.test_encryption import in_vault, vault  # noqa: F401
from pyiceberg.types import StringType


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    started = Store(tmp_path_factory.mktemp("copies"), n_drives=1).start()
    yield started
    started.close()


def rows(*numbers):
    return pa.table({"id": numbers, "note": [f"note-{number}" for number in numbers]})


def ids(table):
    """A scan and an incremental scan from the start must agree."""
    found = sorted(table.scan().to_arrow()["id"].to_pylist())
    assert sorted(table.incremental_append_scan().to_arrow()["id"].to_pylist()) == found
    return found


def copies(owner):
    """The sizes of the stored copies, by their keys. PyArrow leaves an empty object for a folder whose files it deletes."""
    found = owner.store.s3().list_objects_v2(Bucket=owner.name).get("Contents", [])
    return {one["Key"]: one["Size"] for one in found if "/.lakeport-current/" in one["Key"] and one["Size"]}


def manifests(table):
    return [one.manifest_path for one in table.current_snapshot().manifests(table.io)]


def stored_key(uri):
    return uri.split("/", 3)[3]


def delete_copies(owner):
    io = owner.iceberg().io
    for key in copies(owner):
        io.delete(f"s3://{owner.name}/{key}")
    assert not copies(owner)


def erase(owner, check=True):
    return owner.store.cli("table", "erase-deleted", f"{owner.path}/n/i", "--yes", check=check)


def test_a_commit_stores_one_copy_and_small_ones_are_merged(store):
    owner = Owner(store, rows(1))
    reader, own = owner.share().recipient(), owner.iceberg()
    for number in range(2, 19):
        reader.iceberg("i")
        before = copies(owner)
        own.append(rows(number))
        table = reader.iceberg("i")
        assert len(copies(owner).keys() - before.keys()) == 1
        # Commits 1 to 15 are one block.
        assert len(manifests(table)) == (number if number < 15 else number - 14)
        if number in (2, 3, 15, 18):
            assert ids(table) == list(range(1, number + 1))
            assert data_files(table) == data_files(own), "a stream's position depends on the order"
    assert {status_of(vended(table), f"s3://{owner.name}/{key}") for key in copies(owner)} == {403}


def test_duckdb_reads_entries_that_inherit_their_snapshot(store):
    owner = Owner(store, rows(1))
    reader = owner.share().recipient()
    reader.iceberg("i")
    owner.iceberg().append(rows(2))
    assert [row["id"] for row in reader.duckdb("i")] == [row["id"] for row in reader.polars("i")] == [1, 2]


def test_a_load_reads_only_the_new_manifest(store):
    # The block cache counts only objects above 16 KiB, and every manifest has the schema.
    padding = 17_000
    owner = Owner(store, rows(1))
    own = owner.iceberg()
    own.update_schema().update_column("note", doc="x" * padding).commit()
    for number in range(2, 13):
        own.append(rows(number))
    reader = owner.share().recipient()
    reader.iceberg("i")
    own.append(rows(13))
    before = counted(store, "lakeport_block_cache_read_bytes_total")
    reader.iceberg("i")
    assert counted(store, "lakeport_block_cache_read_bytes_total") - before < 6 * padding


@pytest.mark.ci
def test_a_removed_file_leaves_a_merged_copy(store):
    owner = Owner(store, rows(1))
    reader, own = owner.share().recipient(), owner.iceberg()
    for number in [777, *range(3, 17)]:
        own.append(rows(number))
    earlier = reader.iceberg("i")
    assert "note-777" in "".join(iceberg_texts(earlier))
    own.delete("id = 777")
    table = reader.iceberg("i")
    assert ids(table) == [1, *range(3, 17)] and "note-777" not in "".join(iceberg_texts(table))
    (removed,) = set(data_files(earlier)) - set(data_files(table))
    closed = [removed, earlier.current_snapshot().manifest_list, *manifests(earlier)]
    assert {status_of(vended(table), uri) for uri in closed} == {403}
    assert 777 in ids(earlier), "a read that began earlier goes on"


@pytest.mark.parametrize("is_by_delete_file", [False, True], ids=["file", "delete_file"])
def test_an_erasure_reaches_the_copies_and_earlier_credentials_restore_nothing(store, is_by_delete_file):
    marker, s3 = new_marker(), store.s3()
    owner = Owner(store, rows(1))
    reader, own = owner.share().recipient(), owner.iceberg()
    (kept,) = data_files(own)
    own.append(pa.table({"id": [2, 3], "note": [marker, "note-3"]}))
    earlier = reader.iceberg("i")
    uris = [earlier.current_snapshot().manifest_list, *manifests(earlier), *data_files(earlier)]
    if is_by_delete_file:
        iceberg_tables.delete_by_value(own, pa.table({"id": [2]}), 1)
    else:
        own.delete("id = 2")
    assert ids(reader.iceberg("i")) == [1, 3]
    assert copies(owner).keys() & objects_with(marker, s3, owner.name)
    assert {status_of(vended(earlier), uri) for uri in uris} == {200}

    erase(owner)
    assert {status_of(vended(earlier), uri) for uri in uris if uri != kept} == {403}
    table = reader.iceberg("i")
    assert ids(table) == [1, 3] and marker not in "".join(iceberg_texts(table))
    assert objects_with(marker, s3, owner.name) == []


def test_a_pinned_share_keeps_its_rows_through_an_erasure_until_it_is_published(store):
    marker = new_marker()
    owner = Owner(store, rows(1))
    owner.iceberg().append(pa.table({"id": [2], "note": [marker]}))
    reader = owner.share("--publish", "manual").recipient()
    assert ids(reader.iceberg("i")) == [1, 2]
    owner.iceberg().delete("id = 2")
    assert "pinned or delayed shares" in erase(owner, check=False).stdout
    delete_copies(owner)
    assert ids(reader.iceberg("i")) == [1, 2]
    store.cli("share", "publish", owner.path)
    erase(owner)
    assert ids(reader.iceberg("i")) == [1] and objects_with(marker, store.s3(), owner.name) == []


def test_an_overwritten_manifest_is_copied_again(store):
    owner = Owner(store, rows(1))
    own = owner.iceberg()
    own.manage_snapshots().create_branch(own.current_snapshot().snapshot_id, "other").commit()
    own.append(rows(2), branch="other")
    reader = owner.share().recipient()
    table = reader.iceberg("i")
    (file,) = data_files(table)
    assert status_of(vended(table), file) == 200
    new, old = (one.manifest_path for one in own.snapshot_by_name("other").manifests(own.io))
    with own.io.new_input(new).open() as source, own.io.new_output(old).create(overwrite=True) as target:
        target.write(source.read())
    assert ids(reader.iceberg("i")) == [2]
    wait_for(lambda: status_of(vended(table), file) == 403, "the file is no longer named", 5)


def test_a_delete_file_changes_only_the_copy_with_its_rows(store):
    owner = Owner(store, rows(1, 2))
    reader, own = owner.share().recipient(), owner.iceberg()
    own.append(rows(3, 4))
    iceberg_tables.delete_by_value(own, pa.table({"id": [1]}), 1)
    assert ids(reader.iceberg("i")) == [2, 3, 4]
    before = copies(owner)
    iceberg_tables.delete_by_value(owner.iceberg(), pa.table({"id": [4]}), 1)
    assert ids(reader.iceberg("i")) == [2, 3]
    assert len(copies(owner).keys() - before.keys()) == 1
    owner.iceberg().append(rows(1))
    assert ids(reader.iceberg("i")) == [1, 2, 3], "an earlier delete does not apply to a later row"


def test_a_missing_copy_is_written_again_when_it_is_read(store):
    owner = Owner(store, rows(1))
    table = owner.share().recipient().iceberg("i")
    before = copies(owner)
    delete_copies(owner)
    assert ids(table) == [1] and copies(owner) == before


def test_names_open_no_withheld_schema(store):
    def with_schema(table, schema_id):
        folder, _, name = manifests(table)[0].rsplit("/", 2)
        return status_of(vended(table), f"{folder}/s2-{schema_id}/{name}")

    owner = Owner(store, rows(1))
    reader = owner.share("--publish", "manual").recipient()
    owner.iceberg().update_schema().add_column("unpublished", StringType()).commit()
    table = reader.iceberg("i")
    assert ids(table) == [1] and "unpublished" not in "".join(iceberg_texts(table))
    assert [with_schema(table, number) for number in (0, 1)] == [200, 404]
    store.cli("share", "publish", owner.path)
    assert with_schema(table, 0) == 200, "a read goes on after a column was added"

    owner.iceberg().update_schema().delete_column("note").commit()
    store.cli("share", "publish", owner.path)
    table = reader.iceberg("i")
    assert "note-1" not in "".join(iceberg_texts(table))
    assert [with_schema(table, number) for number in (0, 1, 2)] == [404, 404, 200]


def test_format_version_1_has_copies_for_each_snapshot(store):
    owner = Owner(store, rows(1))
    own = owner.catalog.create_table("n.old", rows(1).schema, properties={"format-version": "1"})
    owner.share().update("--add", f"s:old:iceberg:{owner.name}:n:old")
    reader = owner.recipient()
    for number in 1, 2:
        own.append(rows(number))
        assert ids(reader.iceberg("old")) == list(range(1, number + 1))
    assert sorted(key.rsplit("/", 1)[1] for key in copies(owner)) == ["0.avro", "0.avro", "list.avro", "list.avro"]


@pytest.mark.parametrize("name", ["d", "i"])
@pytest.mark.parametrize("change", ["options", "revocation", "removal"])
def test_a_download_that_was_just_allowed_is_refused_after_a_change(store, name, change):
    owner = Owner(store, rows(1))
    table = owner.share().recipient().iceberg(name)
    s3, (file,) = vended(table), data_files(table)
    assert status_of(s3, file) == 200
    if change == "options":
        owner.update("--mask", "note=null")
    elif change == "revocation":
        store.cli("recipient", "remove", f"{owner.path}-r")
    elif name == "i":
        owner.catalog.drop_table("n.i")
    else:
        store.s3().delete_object(Bucket=owner.name, Key=f"d/_delta_log/{0:020}.json")
    assert status_of(s3, file) in (400, 403)


@pytest.mark.needs("vault")
def test_the_list_and_the_copies_end_with_the_key_of_their_sources(own_store, vault):  # noqa: F811
    _, url, token = vault
    store = own_store(n_drives=1, args=["--kms-vault-url", url, "--kms-cache-ttl", "1s"], env={"LAKEPORT_KMS_VAULT_TOKEN": token})
    store.cli("admin", "kms", "create", "it", "finance")
    owner = Owner(store, rows(1))
    own = owner.iceberg()
    for key in map(stored_key, [own.current_snapshot().manifest_list, *manifests(own)]):
        place = {"Bucket": owner.name, "Key": key}
        store.s3().copy_object(**place, CopySource=place, ServerSideEncryption="aws:kms", SSEKMSKeyId="finance")
    table = owner.share().recipient().iceberg("i")
    s3, uris = vended(table), [table.current_snapshot().manifest_list, *manifests(table)]
    assert {status_of(s3, uri) for uri in uris} == {200}
    in_vault(url, "transit/keys/finance/config", {"deletion_allowed": True})
    in_vault(url, "transit/keys/finance", method="DELETE")
    wait_for(lambda: all(status_of(s3, uri) != 200 for uri in uris), "neither is served")


def test_a_day_later_a_copy_is_written_again_with_the_key_of_its_source(tmp_path):
    store = Store(tmp_path, n_drives=1)
    clock = MovableClock(store)
    try:
        owner = Owner(store.start(), rows(1))
        reader, own, s3 = owner.share().recipient(), owner.iceberg(), store.s3()
        reader.iceberg("i")
        (copy,), (source,) = copies(owner), map(stored_key, manifests(own))
        s3.copy_object(Bucket=owner.name, Key=source, CopySource=f"{owner.name}/{source}", ServerSideEncryption="AES256")
        own.append(rows(2))
        reader.iceberg("i")
        assert "ServerSideEncryption" not in s3.head_object(Bucket=owner.name, Key=copy)
        own.append(rows(3))
        clock.move(days=1, seconds=60)
        clock.confirm()
        reader.iceberg("i")
        with clock.signing():
            assert s3.head_object(Bucket=owner.name, Key=copy)["ServerSideEncryption"] == "AES256"
    finally:
        store.close()


def test_old_copies_are_deleted_unless_the_snapshot_needs_them(tmp_path):
    store = Store(tmp_path, n_drives=1)
    clock = MovableClock(store)
    try:
        owner = Owner(store.start(), rows(1))
        reader, own = owner.share().recipient(), owner.iceberg()
        written = []
        for change in lambda: None, lambda: own.append(rows(2)), lambda: own.append(rows(3)):
            change()
            reader.iceberg("i")
            written += copies(owner).keys() - set(written)
        store.cli("share", "create", "it/pinned", "s", f"i:iceberg:{owner.name}:n:i", "--publish", "manual")
        token = store.cli_json("share", "token", "create", "it/pinned")[0]["profile"]["bearerToken"]
        behind = Reader(store.endpoint, "pinned", token, store.home)
        of_second_row = manifests(behind.iceberg("i"))[1]
        own.delete("id = 2")
        own.append(rows(4))
        # A restart ends the pause between two cleanups.
        store.terminate()
        clock.move(seconds=4 * 3_600)
        store.start()
        clock.confirm()
        pinned = behind.iceberg("i")
        reader.iceberg("i")
        with clock.signing():
            assert [key in copies(owner) for key in written] == [True, False, True]
            assert status_of(vended(pinned), of_second_row) == 200 and written[1] in copies(owner), "a read in progress goes on"
    finally:
        store.close()
