"""A node remembers what the files of a restricted table were mapped to, and never for longer than that is right."""

import io
import uuid
from contextlib import closing
from urllib.parse import urlsplit

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import requests
from harness import table_restores
from harness.cluster import Cluster
from harness.delta_writer import DeltaWriter
from harness.last_release import OLD, needs_old
from harness.movable_clock import MovableClock
from harness.rule_owner import TABLES, Owner, counted
from harness.rule_readers import Reader, data_files, rows_of, vended
from harness.store import BINARY, Store, wait_for
from protection.test_encryption import in_vault, vault  # noqa: F401

MASK = "--mask", "note=null"
N_FILES = 4


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    started = Store(tmp_path_factory.mktemp("listings"), n_drives=1).start()
    yield started
    started.close()


def rows(ids):
    return pa.table({"id": list(ids), "part": [n % N_FILES for n in ids], "tenant": ["ab"[n // N_FILES % 2] for n in ids],
                     "note": [f"note {n}" for n in ids]})


def owner_of(store, *options):
    """Each file of both tables has one row of each tenant."""
    return Owner(store, rows(range(2 * N_FILES)), "part").share(*options)


def mapped(store):
    return counted(store, 'lakeport_sharing_snapshot_cache_misses_total{kind="mapping"}')


def saved(store, event="saved"):
    return counted(store, f'lakeport_sharing_saved_mappings_total{{event="{event}"}}')


def query(store, reader, table):
    """The listed files without their signatures, and how many files the node had to look at."""
    before = mapped(store)
    files = [file | {"url": urlsplit(file["url"]).path, "expirationTimestamp": 0} for file in reader.lines(table)]
    return sorted(files, key=lambda file: file["id"]), mapped(store) - before


def fill(store, reader, table):
    """Queries until the node looks at no file, and returns the files."""
    wait_for(lambda: query(store, reader, table)[1] == 0, "the files are cached", 10)
    return query(store, reader, table)[0]


def save(store, reader, table):
    """Queries, waits until the node has saved all files that it has looked at, and returns the listed ones."""
    before = saved(store)
    files, n_mapped = query(store, reader, table)
    wait_for(lambda: saved(store) >= before + n_mapped, "the files are saved", 20)
    return files


def downloaded(reader, table):
    responses = [requests.get(file["url"], timeout=60) for file in reader.lines(table)]
    assert all(response.ok for response in responses), [response.text for response in responses if not response.ok]
    return rows_of(pa.concat_tables(pq.read_table(io.BytesIO(response.content)) for response in responses))


def ids(reader, table):
    return [row["id"] for row in downloaded(reader, table)]


def first_file(owner, table):
    """An S3 client that may write the file of the first partition, and the place of that."""
    urls = owner.delta().file_uris() if table == "d" else data_files(owner.iceberg())
    (url,) = (url for url in urls if "part=0" in url)
    return owner.store.s3() if table == "d" else vended(owner.iceberg()), {"Bucket": owner.name, "Key": url.split("/", 3)[3]}


def overwrite(owner, table, new_ids):
    s3, place = first_file(owner, table)
    old = pq.read_table(io.BytesIO(s3.get_object(**place)["Body"].read()))
    at = old.schema.get_field_index("id")
    pq.write_table(old.set_column(at, old.field(at), pa.array(new_ids)), file := io.BytesIO())
    s3.put_object(**place, Body=file.getvalue())


def delete_key(vault_url, name):
    in_vault(vault_url, f"transit/keys/{name}/config", {"deletion_allowed": True})
    in_vault(vault_url, f"transit/keys/{name}", method="DELETE")


def at_node(reader, node):
    return Reader(node.endpoint, reader.share, reader.token, node.home)


@pytest.mark.parametrize("options", [
    pytest.param(MASK, marks=pytest.mark.ci), ("--row-filter", "tenant = 'a'"), ("--row-filter", "part = 0"), ("--rewrite", "on"),
    ("--columns", "id"), ("--partition-filter", "part < 2")], ids=" ".join)
def test_a_query_looks_only_at_new_files(store, options):
    owner = owner_of(store, *options)
    reader = owner.recipient()
    for table in TABLES:
        files, n_mapped = query(store, reader, table)
        assert files and n_mapped > 0
        assert query(store, reader, table) == (files, 0)
    owner.append(rows([16]))
    owner.delta().create_checkpoint()
    for table in TABLES:
        files, n_mapped = query(store, reader, table)
        assert n_mapped == 1
        assert query(store, reader, table) == (files, 0)
        assert 16 in ids(reader, table)


def test_changes_and_batches_of_a_stream_look_at_each_file_once(store):
    owner = Owner(store, rows(range(2 * N_FILES)), "part").share_history(*MASK)
    reader = owner.recipient()
    starts = {table: int(reader.ask(table).headers["delta-table-version"]) + 1 for table in TABLES}
    owner.append(rows([16, 17]))
    owner.delete("id = 17")
    for table, start in starts.items():
        def changes(kind, table=table, start=start):
            before = mapped(store)
            return [(file["id"], file["version"]) for file in reader.lines(table, kind, startingVersion=start)], mapped(store) - before

        # The first request promises these versions, which changes the objects that later ones see.
        changes("add")
        added, n_mapped = changes("add")
        assert len(added) == 2 and n_mapped >= 2
        assert changes("add") == (added, 0)
        (removed,), n_mapped = changes("remove")
        assert n_mapped == 0 and removed[1] > start
    owner.update("--row-filter", "id = 17")
    for table, start in starts.items():
        files = [requests.get(file["url"], timeout=60).content for file in reader.lines(table, "add", startingVersion=start)]
        assert [row["id"] for file in files for row in pq.read_table(io.BytesIO(file)).to_pylist()] == [17]


@pytest.mark.parametrize("options", [MASK, ("--row-filter", "tenant = 'a'"), ("--row-filter", "id < 50"), ("--columns", "id")],
                         ids=" ".join)
def test_a_restarted_node_looks_at_no_file(own_store, options):
    store = own_store(n_drives=1)
    owner = owner_of(store, *options)
    reader = owner.recipient()
    files = {table: save(store, reader, table) for table in TABLES}
    expected = {table: downloaded(reader, table) for table in TABLES}
    store.restart()
    for table in TABLES:
        assert query(store, reader, table) == (files[table], 0)
        assert downloaded(reader, table) == expected[table]


def test_saved_files_outlast_the_merging_of_their_segments(own_store):
    store = own_store(n_drives=1)
    owner = owner_of(store, *MASK)
    owner.update("--publish", "manual")
    reader = owner.recipient()
    save(store, reader, "d")
    for n in range(16, 26):
        owner.append(rows([n]))
        store.cli("share", "publish", owner.path)
        files = save(store, reader, "d")
    store.restart()
    assert query(store, reader, "d") == (files, 0)
    assert saved(store, "loaded") == len(files) == N_FILES + 10


def test_saved_files_end_with_their_source_their_entries_and_their_options(own_store):
    store = own_store(n_drives=1)
    owner = owner_of(store, "--row-filter", "id < 50", "--history", "off")
    reader = owner.recipient()

    def restart_after(change):
        save(store, reader, "d")
        change()
        store.restart()
        before = mapped(store)
        save(store, reader, "d")
        return mapped(store) - before, ids(reader, "d")

    assert restart_after(lambda: overwrite(owner, "d", [0, 99])) == (1, [0, 1, 2, 3, 5, 6, 7])
    assert restart_after(lambda: store.cli("share", "erase-copies", owner.path, "--table", "s/d")) == (N_FILES, [0, 1, 2, 3, 5, 6, 7])
    assert restart_after(lambda: owner.update("--row-filter", "tenant = 'a'")) == (N_FILES, [0, 1, 2, 3])
    s3, place = first_file(owner, "d")
    s3.delete_object(**place)
    store.restart()
    assert not reader.ask("d").ok


def test_a_saved_file_ends_with_its_deletion_vector(own_store):
    store = own_store(n_drives=1)
    owner = owner_of(store, "--history", "off")
    writer = DeltaWriter(store.s3(), owner.name, "v", rows([0]).schema, "none")
    writer.append(rows(range(3)))
    writer.delete({0})
    owner.update("--add", f"s:v:delta:{owner.name}:v", "--history", "off", "--rewrite", "on")
    reader = owner.recipient()
    files = save(store, reader, "v")
    store.restart()
    assert query(store, reader, "v") == (files, 0)
    (vector,) = store.s3().list_objects_v2(Bucket=owner.name, Prefix="v/deletion_vector_")["Contents"]
    store.s3().delete_object(Bucket=owner.name, Key=vector["Key"])
    store.restart()
    assert not reader.ask("v").ok


def test_the_iceberg_endpoint_looks_only_at_new_files(store):
    owner = owner_of(store, "--history", "off", *MASK)
    reader = owner.recipient()
    for table in TABLES:
        assert len(data_files(reader.iceberg(table))) == N_FILES
    owner.append(rows([16]))
    for table in TABLES:
        before = mapped(store)
        assert sorted(reader.iceberg(table).scan().to_arrow()["id"].to_pylist()) == [*range(2 * N_FILES), 16]
        assert mapped(store) - before == 1


def test_recipients_with_other_properties_share_nothing(store):
    owner = owner_of(store, "--row-filter", "tenant = current_recipient('t')")
    a, b = (owner.recipient(name, f"t={name}") for name in "ab")
    for table in TABLES:
        fill(store, a, table)
        assert (ids(b, table), ids(a, table)) == ([4, 5, 6, 7], [0, 1, 2, 3])
    store.cli("recipient", "update", f"{owner.path}-a", "--property", "t=b")
    assert [ids(a, table) for table in TABLES] == [[4, 5, 6, 7]] * 2


def test_other_options_and_another_share_get_their_own_files(store):
    owner = owner_of(store, "--row-filter", "id < 6")
    reader = owner.recipient()
    for options, expected in [
        (("--row-filter", "id < 2"), ["note 0", "note 1"]), (MASK, [None, None]), (("--mask", "note=redact"), ["xxxxxn"] * 2),
    ]:
        for table in TABLES:
            fill(store, reader, table)
        owner.update(*options)
        assert [[row["note"] for row in downloaded(reader, table)] for table in TABLES] == [expected] * 2

    # Each share has its own key of hash masks.
    hashes = []
    for name in (f"s{uuid.uuid4().hex[:8]}" for _ in range(2)):
        store.cli("share", "create", f"it/{name}", "s", f"d:delta:{owner.name}:d", "--mask", "note=hash")
        token = store.cli_json("share", "token", "create", f"it/{name}")[0]["profile"]["bearerToken"]
        fill(store, other := Reader(store.endpoint, name, token, store.home), "d")
        hashes.append({row["note"] for row in downloaded(other, "d")})
    assert hashes[0].isdisjoint(hashes[1])


@pytest.mark.parametrize("table", TABLES)
def test_an_overwritten_file_is_mapped_again(store, table):
    owner = owner_of(store, *MASK)
    reader = owner.recipient()
    fill(store, reader, table)
    overwrite(owner, table, [100, 104])
    assert ids(reader, table) == [1, 2, 3, 5, 6, 7, 100, 104]


def test_a_file_that_was_served_unchanged_is_filtered_after_its_overwrite(store):
    owner = owner_of(store, "--row-filter", "id < 50")
    reader = owner.recipient()
    assert not any("/rewritten/" in file["url"] for file in fill(store, reader, "d"))
    overwrite(owner, "d", [0, 99])
    assert ids(reader, "d") == [0, 1, 2, 3, 5, 6, 7]


def test_a_deleted_file_fails_the_query_until_it_is_restored(store):
    owner = table_restores.CarelessOwner(store).share("--history", "off", "--row-filter", "id > 0")
    reader = owner.recipient()
    fill(store, reader, "d")
    at = table_restores.now()
    (url,) = owner.delta().file_uris()
    owner.s3.delete_object(Bucket=owner.name, Key=url.split("/", 3)[3])
    assert not reader.ask("d").ok
    store.cli("admin", "restore", "run", f"{owner.path}/d/", "--at", at)
    assert ids(reader, "d") == [1]


@pytest.mark.parametrize(("table", "path"), [("d", "d"), ("i", "n/i")])
def test_an_erasure_ends_the_cached_files_of_past_versions(store, table, path):
    owner = Owner(store, rows(range(2 * N_FILES)), "part").share_history(*MASK)
    reader = owner.recipient()
    fill(store, reader, table)
    version = int(reader.ask(table).headers["delta-table-version"])
    owner.delete("id = 0")
    before = reader.lines(table, version=version)
    assert len(before) == len(fill(store, reader, table)) == N_FILES
    assert all("minValues" in file["stats"] for file in before)
    store.cli("table", "erase-deleted", f"{owner.path}/{path}", "--yes")
    # A stream may list its last version again, so the erased file keeps its slot, with a URL that fails.
    after = reader.lines(table, version=version)
    (erased,) = (file for file in after if not requests.get(file["url"], timeout=60).ok)
    assert not erased.get("stats")
    assert erased["id"] not in [file["id"] for file in before]
    assert ids(reader, table) == list(range(1, 2 * N_FILES))


def test_a_pinned_table_looks_only_at_the_files_that_a_publication_adds(store):
    owner = owner_of(store, *MASK)
    owner.update("--publish", "manual")
    reader = owner.recipient()
    files = {table: fill(store, reader, table) for table in TABLES}
    owner.append(rows([17]))
    assert {table: query(store, reader, table) for table in TABLES} == {table: (files[table], 0) for table in TABLES}
    store.cli("share", "publish", owner.path)
    assert [query(store, reader, table)[1] for table in TABLES] == [1, 1]

    # An object that is newer than the pin is served only after the next publication.
    overwrite(owner, "i", [100, 104])
    for _ in range(2):
        assert ids(reader, "i") == [*range(2 * N_FILES), 17]
    owner.append(rows([21]))
    store.cli("share", "publish", owner.path)
    assert ids(reader, "i") == [1, 2, 3, 5, 6, 7, 17, 21, 100, 104]


def test_a_delayed_table_is_cached_although_its_cutoff_moves(store):
    owner = owner_of(store, *MASK)
    owner.update("--publish", "delay:1s")
    reader = owner.recipient()
    for table in TABLES:
        wait_for(lambda table=table: reader.ask(table).ok and len(reader.lines(table)) == N_FILES, "the version is published")
        assert query(store, reader, table)[1] == 0
    before = mapped(store)
    owner.append(rows([16]))
    wait_for(lambda: all(len(reader.lines(table)) > N_FILES for table in TABLES), "the commits are published")
    assert mapped(store) - before == len(TABLES)


def test_a_file_is_mapped_again_when_its_deletion_vector_changes_or_is_gone(store):
    owner = owner_of(store, "--history", "off")
    writer = DeltaWriter(store.s3(), owner.name, "v", rows([0]).schema, "none")
    for first in 0, 10:
        writer.append(rows(range(first, first + 3)))
    writer.delete({0, 10})
    owner.update("--add", f"s:v:delta:{owner.name}:v", "--history", "off", "--rewrite", "on")
    reader = owner.recipient()
    files, n_mapped = query(store, reader, "v")
    assert n_mapped == 2 and query(store, reader, "v") == (files, 0)
    writer.delete({1})
    assert query(store, reader, "v")[1] == 1
    assert ids(reader, "v") == [2, 11, 12]
    for found in store.s3().list_objects_v2(Bucket=owner.name, Prefix="v/deletion_vector_")["Contents"]:
        store.s3().delete_object(Bucket=owner.name, Key=found["Key"])
    assert not reader.ask("v").ok


def test_a_new_day_changes_the_filter_and_renews_the_entries(tmp_path):
    with closing(Store(tmp_path, n_drives=1)) as store:
        clock = MovableClock(store)
        store.start()
        today = clock.now().date()
        owner = Owner(store, pa.table({"id": [1, 2], "day": [today, today.fromordinal(today.toordinal() + 2)]}))
        reader = owner.share("--row-filter", "day <= current_date").recipient()
        masked = owner_of(store, *MASK).recipient()
        fill(store, reader, "d")
        files = fill(store, masked, "d")
        assert ids(reader, "d") == [1]
        clock.move(days=2)
        clock.confirm()
        assert ids(reader, "d") == [1, 2]
        assert query(store, masked, "d") == (files, N_FILES)
        # Writing the entries again does not count as a change.
        assert query(store, masked, "d") == (files, 0)


@pytest.mark.needs("vault")
def test_cached_files_end_with_the_key_of_their_source(own_store, vault):  # noqa: F811
    _, url, token = vault
    store = own_store(n_drives=1, args=["--kms-vault-url", url, "--kms-cache-ttl", "1s"], env={"LAKEPORT_KMS_VAULT_TOKEN": token})
    store.cli("admin", "kms", "create", "it", "finance")
    owner = owner_of(store, *MASK)
    reader = owner.recipient()
    before = fill(store, reader, "d")
    s3, place = first_file(owner, "d")
    s3.copy_object(**place, CopySource=place, ServerSideEncryption="aws:kms", SSEKMSKeyId="finance")
    after = fill(store, reader, "d")
    assert len([file for file in after if file not in before]) == 1
    delete_key(url, "finance")
    wait_for(lambda: not reader.ask("d").ok, "the statistics are no longer listed", 20)


@pytest.mark.needs("vault")
def test_saved_files_end_with_the_key_of_their_source(own_store, vault):  # noqa: F811
    _, url, token = vault
    store = own_store(n_drives=1, args=["--kms-vault-url", url], env={"LAKEPORT_KMS_VAULT_TOKEN": token})
    store.cli("admin", "kms", "create", "it", "payroll")
    owner = owner_of(store, *MASK)
    reader = owner.recipient()
    s3, place = first_file(owner, "d")
    s3.copy_object(**place, CopySource=place, ServerSideEncryption="aws:kms", SSEKMSKeyId="payroll")
    files = save(store, reader, "d")
    store.restart()
    assert query(store, reader, "d") == (files, 0)
    delete_key(url, "payroll")
    store.restart()
    assert not reader.ask("d").ok
    assert saved(store, "loaded") == N_FILES - 1


def test_every_node_notices_what_another_has_changed(tmp_path):
    with closing(Cluster(tmp_path, n_drives=1)) as cluster:
        first, *others = cluster.start().nodes
        owner = owner_of(first, *MASK)
        reader = owner.recipient()
        readers = {node: at_node(reader, node) for node in others}

        def check(change, n_changed, expected):
            """The first of the nodes looks at the changed files, and the others load what it has saved."""
            change()
            for n, (node, reader) in enumerate(readers.items()):
                before = mapped(node)
                save(node, reader, "d")
                assert mapped(node) - before == (0 if n else n_changed)
                assert ids(reader, "d") == sorted([1, 2, 3, 5, 6, 7, *expected])

        check(lambda: None, N_FILES, [0, 4])
        check(lambda: overwrite(owner, "d", [100, 104]), 1, [100, 104])
        check(lambda: first.cli("share", "erase-copies", owner.path, "--table", "s/d"), N_FILES, [100, 104])
        # The overwritten file is in the second of the table's three ranges.
        check(lambda: first.cli("admin", "range", "split", owner.path, "--prefix", "d/part=0/", "--wait"), 0, [100, 104])
        check(lambda: overwrite(owner, "d", [200, 204]), 1, [200, 204])


@needs_old
def test_a_cluster_with_nodes_of_the_last_release_lists_the_right_files(tmp_path):
    with closing(Cluster(tmp_path, n_drives=1)) as cluster:
        for node in cluster.nodes:
            node.binary = OLD
        first, *others = cluster.start().nodes
        owner = owner_of(first, *MASK)
        reader = owner.recipient()
        for n, node in enumerate(others, 1):
            cluster.switch(node, BINARY)
            upgraded = at_node(reader, node)
            assert query(node, upgraded, "d")[0] == query(node, upgraded, "d")[0]
            overwrite(owner, "d", [100 * n, 100 * n + 4])
            assert ids(upgraded, "d") == [1, 2, 3, 5, 6, 7, 100 * n, 100 * n + 4]
