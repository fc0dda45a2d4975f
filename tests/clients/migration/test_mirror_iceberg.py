"""`lakeport table mirror` of Iceberg tables from catalogs, folders and metadata files. PyIceberg writes, and reads both sides."""

import json
import subprocess
import uuid
from collections import Counter
from contextlib import closing, contextmanager

import pyarrow as pa
import pytest
import requests
from deltalake import write_deltalake
from harness.iceberg_source import SourceCatalog, read_metadata, write_metadata
from harness.rule_readers import Reader, data_files
from harness.s3_front import S3Front, s3_error
from harness.sites import catalog
from harness.store import BINARY, Store, wait_for
from pyiceberg.catalog.sql import SqlCatalog
from pyiceberg.table.statistics import StatisticsFile
from pyiceberg.types import LongType, StringType
from sharing.streams.test_share_continuity import BATCH, ask, files, ids, latest, lines, table_id
from sqlalchemy import text

NESSIE = "--source-type=nessie"
formats = pytest.mark.parametrize("version", ["1", "2"])


def rows(*numbers):
    return pa.table({"id": pa.array(numbers, pa.int64())})


def ids_of(scan):
    return sorted(scan.to_arrow()["id"].to_pylist())


@pytest.fixture(scope="module")
def stores(tmp_path_factory):
    old, new = (Store(tmp_path_factory.mktemp(name), n_drives=1) for name in ("old", "new"))
    with closing(old), closing(new):
        yield old.start(), new.start()


class Pilot:
    """A SQL catalog with its files in one store, and a warehouse of the same name in another."""

    def __init__(self, stores, folder, bucket):
        self.old, self.store = stores
        self.bucket, self.export_file, self.s3 = bucket, folder / "tables.txt", self.old.s3()
        self.s3.create_bucket(Bucket=bucket)
        self.store.cli("table", "warehouse", "create", f"it/{bucket}")
        self.keys = {"s3.access-key-id": self.old.user, "s3.secret-access-key": self.old.password}
        self.source = SqlCatalog("old", uri=f"sqlite:///{folder}/catalog.db", warehouse=f"s3://{bucket}", **self.keys, **{
            "s3.endpoint": self.old.endpoint, "s3.region": "us-east-1", "py-io-impl": "pyiceberg.io.fsspec.FsspecFileIO"})
        self.source.create_namespace("n")
        self.here, self.rest, self.front = catalog(self.store, bucket), SourceCatalog(self.source), S3Front(folder, self.old.endpoint)
        self.store.cli("alias", "set", "old", self.front.endpoint, self.old.user, self.old.password, "--no-check")
        self.of_catalog = ["old", f"it/{bucket}", f"--source-uri={self.rest.uri}"]
        self.of_folders = [f"old/{bucket}", f"it/{bucket}"]

    def close(self):
        self.rest.close()
        self.front.close()

    def create(self, name="n.t", *numbers, **properties):
        table = self.source.create_table(name, rows().schema, properties=properties)
        for number in numbers:
            table.append(rows(number))
        return table

    def run(self, source, *options, code=0):
        """The last line about each table, by the last part of its name."""
        done = self.store.cli("table", "mirror", *source, *options, "--json", check=False)
        assert done.returncode == code, done.stdout + done.stderr
        self.printed = done.stdout + done.stderr
        found = [line for line in map(json.loads, done.stdout.splitlines()) if "table" in line]
        return {line["table"].rstrip("/").replace("/", ".").split(".")[-1]: line for line in found}

    def mirror(self, *options, code=0):
        return self.run(self.of_catalog, *options, code=code)

    def mirror_folders(self, *options, code=9):
        return self.run(self.of_folders, *options, code=code)

    def mirror_file(self, file, *options, code=0):
        return self.run([file.replace("s3://", "old/"), f"it/{self.bucket}"], *options, code=code)

    @contextmanager
    def following(self, *words):
        command = [BINARY, "table", "mirror", *words, "--follow", "--interval=1s"]
        with subprocess.Popen(command, env=self.store.env) as process:
            try:
                yield
            finally:
                process.kill()

    def export(self):
        with self.source.engine.connect() as database:
            found = database.execute(text("SELECT table_namespace || '.' || table_name, metadata_location FROM iceberg_tables"))
            self.export_file.write_text("".join(f"{name}|{file}\n" for name, file in found))
        return f"--catalog-export={self.export_file}"

    @contextmanager
    def failing_commits(self, name="n.t"):
        """Yields a table whose commits leave their files behind, and never reach the catalog."""
        table = self.source.load_table(name)
        file = table.metadata_location
        yield table
        with self.source.engine.begin() as database:
            database.execute(text("UPDATE iceberg_tables SET metadata_location = :file WHERE metadata_location = :lost"),
                             {"file": file, "lost": table.metadata_location})

    def ids(self, name="n.t"):
        return ids_of(self.here.load_table(name).scan())

    def names(self):
        return sorted(".".join(name) for namespace in self.here.list_namespaces() for name in self.here.list_tables(namespace))

    def stored(self, store, ending=""):
        listed = store.s3().list_objects_v2(Bucket=self.bucket).get("Contents", [])
        return {f"s3://{self.bucket}/{one['Key']}" for one in listed if one["Key"].endswith(ending)}

    def delete(self, *uris):
        for uri in uris:
            self.s3.delete_object(Bucket=self.bucket, Key=uri.split("/", 3)[3])

    def expire(self, table):
        """Leaves only the current snapshot and its files."""
        old = [one for one in table.snapshots() if one != table.current_snapshot()]
        table.maintenance.expire_snapshots().by_ids([one.snapshot_id for one in old]).commit()
        self.delete(*[one.manifest_list for one in old], *self.stored(self.old, ".parquet") - set(data_files(table)))

    def share(self, table="n:t"):
        share = f"s{uuid.uuid4().hex[:10]}"
        self.store.cli("share", "create", f"it/{share}", "s", f"t:iceberg:{self.bucket}:{table}", "--history", "on")
        token = self.store.cli_json("share", "token", "create", f"it/{share}")[0]["token"]
        return Reader(self.store.endpoint, share, token, self.store.home)


class Feed:
    """A recipient who keeps the table's rows from its change data feed."""

    def __init__(self, reader):
        self.reader, self.version, self.id = reader, latest(reader, "t"), table_id(reader, "t")
        self.rows = Counter(ids(files(ask(reader, "t", version=self.version))))

    def read(self):
        first, self.version = self.version + 1, latest(self.reader, "t")
        response = ask(self.reader, "t", "changes", BATCH, startingVersion=first)
        self.rows.update(ids(lines(response, "add")))
        self.rows.subtract(ids(lines(response, "remove")))
        assert table_id(self.reader, "t") == self.id and min(self.rows.values(), default=0) >= 0
        return sorted(self.rows.elements())


class Appends:
    """A recipient who reads the table's appends at the Iceberg endpoint."""

    def __init__(self, reader):
        table = reader.iceberg("t")
        self.reader, self.position, self.rows = reader, table.current_snapshot().snapshot_id, ids_of(table.incremental_append_scan())

    def read(self):
        table = self.reader.iceberg("t")
        if table.current_snapshot().snapshot_id != self.position:
            self.rows += ids_of(table.incremental_append_scan(from_snapshot_id_exclusive=self.position))
        self.position = table.current_snapshot().snapshot_id
        return sorted(self.rows)


@pytest.fixture
def it(stores, tmp_path):
    """Its bucket has dots in its name."""
    with closing(Pilot(stores, tmp_path, f"b{uuid.uuid4().hex[:10]}.example.com")) as pilot:
        yield pilot


@formats
@pytest.mark.parametrize("merges", ["false", "true"])
def test_streams_go_on_through_the_commits_of_nessie(it, version, merges):
    it.rest.is_nessie = True
    merging = {"commit.manifest-merge.enabled": merges, "commit.manifest.min-count-to-merge": "2"}
    table = it.create("n.t", 1, 2, **merging, **{"format-version": version})
    it.mirror(NESSIE)
    reader = it.share()
    feed, appends = Feed(reader), Appends(reader)
    assert appends.rows == [1, 2]
    for numbers in [3], [4, 5, 6], [], [7]:
        table.transaction().set_properties(round=str(numbers)).commit_transaction()
        for number in numbers:
            table.append(rows(number))
        assert it.mirror(NESSIE)["t"]["commits"] == 1
        assert it.ids() == feed.read() == appends.read() == ids_of(table.scan())
    assert it.mirror(NESSIE)["t"]["commits"] == 0
    table.delete("id = 2")
    it.mirror(NESSIE)
    assert feed.read() == [1, 3, 4, 5, 6, 7]
    assert appends.read() == list(range(1, 8)), "an incremental scan skips a delete"

    table.overwrite(rows(3, 8))
    table.append(rows(9))
    it.mirror(NESSIE)
    assert it.ids() == feed.read() == Appends(reader).rows == [3, 8, 9]
    with pytest.raises(ValueError, match="ancestor"):
        appends.read()
    it.here.load_table("n.t").append(rows(10))
    assert it.ids() == [3, 8, 9, 10]


def test_a_compaction_in_nessie_changes_no_rows(it):
    it.old.cli("table", "warehouse", "create", f"it/{it.bucket}", "--upgrade-existing")
    it.source = it.rest.catalog = catalog(it.old, it.bucket)
    it.source.create_namespace("n")
    it.rest.is_nessie = True
    table = it.create("n.t", 1, 2, 3)
    it.mirror(NESSIE)
    reader = it.share()
    feed, appends = Feed(reader), Appends(reader)
    first = feed.version + 1
    it.old.cli("table", "optimize", f"it/{it.bucket}/n/t")
    it.mirror(NESSIE)
    table.refresh().append(rows(4))
    table.append(rows(5))
    it.mirror(NESSIE)
    assert len(data_files(it.here.load_table("n.t"))) == 3
    stream = ask(reader, "t", startingVersion=first)
    assert (ids(files(stream)), lines(stream, "remove")) == ([4, 5], [])
    assert feed.read() == appends.read() == [1, 2, 3, 4, 5]


def test_only_nessie_rolls_back_to_an_earlier_file(it):
    it.rest.is_nessie = True
    table = it.create("n.t", 1)
    earlier = table.metadata_location
    it.mirror(NESSIE)
    feed = Feed(it.share())
    table.append(rows(2))
    it.mirror(NESSIE)
    assert feed.read() == [1, 2]
    it.rest.pinned["n.t"] = earlier
    assert it.mirror(code=9)["t"]["error"]["code"] == "SourceRebuilt" and it.ids() == [1, 2]
    it.mirror(NESSIE)
    assert it.ids() == feed.read() == [1]


@formats
def test_states_are_ordered_without_clocks(it, version):
    table = it.create("n.t", 1, **{"format-version": version})
    first, earlier = table.current_snapshot().snapshot_id, table.metadata_location
    metadata = read_metadata(table, earlier)
    write_metadata(table, earlier, metadata | {"last-updated-ms": metadata["last-updated-ms"] + 30_000})
    it.mirror()
    feed = Feed(it.share())
    table.append(rows(2))
    table.transaction().set_properties(a="b").commit_transaction()
    table.append(rows(3))
    assert it.mirror()["t"]["commits"] == 2 and feed.read() == [1, 2, 3]
    table.manage_snapshots().rollback_to_snapshot(first).commit()
    it.mirror()
    assert it.ids() == feed.read() == [1]
    assert it.here.load_table("n.t").metadata_location == table.metadata_location
    it.rest.pinned["n.t"] = earlier
    assert it.mirror(code=9)["t"]["error"]["code"] == "SourceRebuilt"


def test_a_table_without_a_uuid_is_followed(it):
    table = it.create("n.t", **{"format-version": "1"})
    for number in 1, 2, 3:
        table.append(rows(number))
        metadata = read_metadata(table, table.metadata_location)
        del metadata["table-uuid"]
        file = f"{table.location()}/metadata/v{number}.metadata.json"
        it.rest.pinned["n.t"] = write_metadata(table, file, metadata | {"metadata-log": []})
        assert [it.mirror()["t"]["commits"] for _ in range(2)] == [1, 0]
    assert it.ids() == [1, 2, 3]


@pytest.mark.ci
def test_a_gap_is_one_version_with_the_true_difference(it):
    table = it.create("n.t", 1, 2)
    it.mirror()
    reader = it.share()
    feed, appends = Feed(reader), Appends(reader)
    table.append(rows(3))
    table.append(rows(4))
    it.expire(table)
    table.append(rows(5))
    it.mirror()
    assert feed.read() == appends.read() == [1, 2, 3, 4, 5]
    assert ids(files(ask(reader, "t", startingVersion=2))) == [3, 4, 5]

    table.append(rows(6))
    table.overwrite(rows(2, 6, 7))
    it.expire(table)
    before = feed.version
    it.mirror()
    assert it.ids() == feed.read() == [2, 6, 7] and feed.version - before <= 2
    it.mirror("--finish")
    assert it.stored(it.store, ".parquet") == it.stored(it.old, ".parquet") and feed.read() == [2, 6, 7]
    assert [one.snapshot_id for one in it.here.load_table("n.t").snapshots()] == [table.current_snapshot().snapshot_id]


def test_renames_and_swaps_keep_shares(it):
    it.source.create_namespace("m")
    it.create("n.t", 1)
    it.create("n.u", 10)
    it.mirror()
    feed = Feed(it.share())
    for old, new in ("n.t", "n.x"), ("n.u", "n.t"), ("n.x", "n.u"):
        it.source.rename_table(old, new)
    it.source.load_table("n.u").append(rows(2))
    it.mirror()
    assert (it.names(), it.ids("n.t"), it.ids("n.u"), feed.read()) == (["n.t", "n.u"], [10], [1, 2], [1, 2])

    it.source.rename_table("n.u", "m.old").append(rows(3))
    it.source.create_table("n.u", rows().schema, location=f"s3://{it.bucket}/n/new").append(rows(20))
    it.mirror()
    assert (it.ids("m.old"), it.ids("n.u"), feed.read()) == ([1, 2, 3], [20], [1, 2, 3])

    with it.following(*it.of_catalog):
        it.source.load_table("m.old").append(rows(4))
        wait_for(lambda: feed.read() == [1, 2, 3, 4], "the mirror follows")
        it.source.create_namespace("k")
        it.source.rename_table("m.old", "k.v").append(rows(5))
        wait_for(lambda: feed.read() == [1, 2, 3, 4, 5], "the renamed table is followed")
    assert it.names() == ["k.v", "n.t", "n.u"]

    it.here.load_table("k.v").append(rows(6))
    it.source.rename_table("k.v", "k.w")
    assert it.mirror(code=9)["w"]["error"]["code"] == "LocalWrite" and "k.v" in it.names()


@pytest.mark.parametrize("lost", ["data", "archived", "manifest", "list"])
def test_only_the_current_snapshot_is_required(it, lost):
    table = it.create("n.t", 1)
    first = table.current_snapshot()
    file = {"manifest": first.manifests(table.io)[0].manifest_path, "list": first.manifest_list}.get(lost, data_files(table)[0])
    table.manage_snapshots().create_tag(first.snapshot_id, "audit").commit()
    table.overwrite(rows(2))
    table.append(rows(3))
    statistics = StatisticsFile(snapshot_id=table.current_snapshot().snapshot_id, statistics_path=f"{table.location()}/metadata/a.stats",
                                file_size_in_bytes=9, file_footer_size_in_bytes=9, blob_metadata=[])
    table.update_statistics().set_statistics(statistics).commit()
    name = file.rpartition("/")[2]
    if lost == "archived":
        it.front.fault = lambda seen: s3_error(403, "InvalidObjectState") if seen.path.endswith(name) else None
    else:
        it.delete(file)
    it.front.hidden = {data_files(table)[0].rpartition("/")[2]}
    assert it.mirror(code=9)["t"]["error"]["code"] == "NoSuchKey" and it.names() == []
    it.front.hidden = set()

    it.mirror()
    assert all(word in it.printed for word in [name, "audit", "a.stats", "Unreadable"])
    copy = it.here.load_table("n.t")
    assert [ids_of(copy.scan(snapshot_id=one.snapshot_id)) for one in copy.snapshots()] == [[], [2], [2, 3]]
    assert (list(copy.refs()), copy.metadata.statistics, Appends(it.share()).rows) == (["main"], [], [2, 3])
    table.append(rows(4))
    it.mirror()
    assert "Unreadable" not in it.printed and it.ids() == [2, 3, 4]


def test_history_off_copies_only_the_current_snapshot(it):
    table = it.create("n.t", 1, 2)
    table.overwrite(rows(3))
    table.append(rows(4))
    it.mirror("--history=off")
    assert it.stored(it.store, ".parquet") == set(data_files(table)) and len(it.here.load_table("n.t").snapshots()) == 1
    assert "warning" not in it.printed
    reader = it.share()
    feed, appends = Feed(reader), Appends(reader)
    table.append(rows(5))
    table.append(rows(6))
    assert it.mirror("--history=off")["t"]["commits"] == 2
    assert feed.read() == appends.read() == [3, 4, 5, 6] and it.stored(it.store, ".parquet") == set(data_files(table))
    migrated = it.store.cli_json("table", "migrate", f"it/{it.bucket}", f"--source-uri={it.rest.uri}")
    assert migrated[-1]["unchanged"] == 2


def test_rights_on_one_namespace_or_table_suffice(it):
    it.source.create_namespace("secret")
    it.create("n.t", 1)
    it.create("n.u", 2)
    it.create("secret.v", 3)
    it.rest.allows = lambda route: route == ["namespaces", "n", "tables", "t"]
    it.mirror(code=4)
    assert "--identifiers" in it.printed
    assert list(it.mirror("--identifiers=n.t")) == ["t"]
    assert it.mirror("--identifiers=n.t,n.u", code=9)["u"]["state"] == "failed"
    assert it.mirror("--namespaces=n", code=9)["n"]["state"] == "skipped"
    it.rest.allows = lambda route: route[:2] == ["namespaces", "n"]
    it.mirror("--identifiers=n.absent", code=5)
    assert sorted(it.mirror("--namespaces=n")) == ["t", "u"] and it.names() == ["n.t", "n.u"]
    migrated = it.store.cli_json("table", "migrate", f"it/{it.bucket}", f"--source-uri={it.rest.uri}", "--namespaces=n")
    assert (migrated[-1]["updated"], migrated[-1]["unchanged"]) == (1, 2), "the namespace gets its properties"
    it.rest.views = ["v"]
    assert it.mirror("--namespaces=n", code=9)["v"]["state"] == "skipped"
    it.mirror("--namespaces=n", "--exclude=n.v")


def test_vended_credentials_stand_in_for_those_of_the_alias(it):
    table = it.create("n.t", 1)
    it.store.cli("alias", "set", "old", it.front.endpoint, "nobody", "no-secret-at-all", "--no-check")
    assert it.mirror(code=9)["t"]["state"] == "failed"
    it.rest.vended = it.keys
    it.mirror()
    table.overwrite(rows(2))
    it.expire(table)
    it.mirror()
    it.mirror("--finish")
    assert it.ids() == [2] and it.stored(it.store, ".parquet") == set(data_files(table)) and it.old.password not in it.printed


@pytest.mark.ci
def test_a_folder_is_current_only_when_its_catalog_confirms_it(it):
    table = it.create("n.t", 1, 2)
    line = it.mirror_folders()["t"]
    assert (line["state"], it.ids()) == ("unconfirmed", [1]) and table.metadata_location.rpartition("/")[2] in line["error"]["message"]
    assert "--newest-metadata" in line["error"]["remedy"] and "--catalog-export" in line["error"]["remedy"]
    for options in ["--newest-metadata"], []:
        assert (it.mirror_folders(*options)["t"]["state"], it.ids()) == ("unconfirmed", [1, 2])
    export = it.export()
    assert it.mirror_folders(export, code=0)["t"]["commits"] == 0
    table.append(rows(3))
    assert (it.mirror_folders(export)["t"]["state"], it.ids()) == ("unconfirmed", [1, 2]) and "export it again" in it.printed
    it.source.rename_table("n.t", "n.u")
    it.mirror_folders(it.export(), code=0)
    assert (it.names(), it.ids("n.u")) == (["n.u"], [1, 2, 3])
    it.mirror_folders()
    assert it.names() == ["n.u"], "a path renames nothing"


def test_a_failed_commit_is_not_followed_by_default(it):
    it.create("n.t", 1)
    with it.failing_commits() as table:
        table.append(rows(-1))
    it.mirror_folders()
    assert it.ids() == [1]
    it.mirror_folders(it.export(), code=0)
    assert it.ids() == [1] and "failed commit" in it.printed
    it.source.load_table("n.t").append(rows(2))
    it.source.create_table_if_not_exists("n.t", rows().schema)
    it.mirror_folders("--newest-metadata")
    assert it.ids() == [1], "two files have one number"
    it.source.load_table("n.t").append(rows(3))
    it.mirror_folders()
    assert it.ids() == [1, 2]


@pytest.mark.parametrize("winner", ["append", "properties", "none"])
def test_a_followed_file_that_has_lost_is_undone(it, winner):
    it.create("n.t", 1)
    it.mirror_folders("--newest-metadata")
    feed = Feed(it.share())
    with it.failing_commits() as table:
        table.append(rows(-1))
    it.mirror_folders("--newest-metadata")
    assert feed.read() == [-1, 1]
    table = it.source.load_table("n.t")
    if winner == "append":
        table.append(rows(2))
        table.append(rows(3))
        it.mirror_folders("--newest-metadata")
    else:
        if winner == "properties":
            table.transaction().set_properties(a="b").commit_transaction()
        it.mirror_file(table.metadata_location)
    assert it.ids() == feed.read() == ids_of(table.scan())


def test_a_new_schema_is_never_guessed(it):
    it.create("n.t", 1)
    with it.failing_commits() as table:
        table.update_schema().add_column("lost", LongType()).commit()
    it.mirror_folders("--newest-metadata")
    assert it.here.load_table("n.t").schema().column_names == ["id"]
    table = it.source.load_table("n.t")
    table.update_schema().add_column("won", StringType()).commit()
    table.append(rows(2))
    it.mirror_folders("--newest-metadata")
    assert it.here.load_table("n.t").schema().column_names == ["id", "won"] and it.ids() == [1, 2]


def test_a_folder_whose_writer_deletes_old_metadata_files(it):
    table = it.create("n.t", 1, **{"write.metadata.delete-after-commit.enabled": "true", "write.metadata.previous-versions-max": "1"})
    it.mirror_folders("--newest-metadata")
    feed = Feed(it.share())
    with it.failing_commits() as lost:
        lost.append(rows(-1))
    it.mirror_folders("--newest-metadata")
    for number in range(2, 7):
        table.append(rows(number))
    it.mirror_folders("--newest-metadata")
    assert it.ids() == feed.read() == [1, 2, 3, 4, 5, 6]


def test_a_folder_with_the_files_of_a_dropped_table(it):
    it.create("n.t", 1, 2, 3, 4, 5)
    it.mirror_folders()
    it.source.drop_table("n.t")
    it.create("n.t", 7, 8)
    assert it.mirror_folders()["t"]["error"]["code"] == "SourceRebuilt" and it.ids() == [1, 2, 3, 4]
    it.store.cli("table", "remove", f"it/{it.bucket}/n/t", "--purge", "--force")
    it.mirror_folders("--newest-metadata")
    assert it.ids() == [7, 8]
    it.create("n.u", 9)
    it.source.drop_table("n.u")
    assert it.mirror_folders(it.export())["u"]["error"]["code"] == "SourceGone" and it.names() == ["n.t"]
    it.mirror_folders(it.export(), "--exclude=n/u", code=0)


def test_the_files_of_a_hadoop_table_are_committed(it):
    table = it.create("n.t")
    for number in range(1, 12):
        table.append(rows(number))
        metadata = read_metadata(table, table.metadata_location) | {"metadata-log": []}
        write_metadata(table, f"{table.location()}/metadata/v{number}.metadata.json", metadata)
        if number in (1, 9, 11):
            it.s3.put_object(Bucket=it.bucket, Key="n/t/metadata/version-hint.text", Body=b"1")
            assert it.mirror_folders(code=0)["t"]["state"] == "current" and it.ids() == list(range(1, number + 1))


def test_a_metadata_file_as_the_source(it):
    table = it.create("n.t", 1)
    first = table.metadata_location
    it.mirror_file(first, "--name=crm.eu.customer")
    feed = Feed(it.share("crm.eu:customer"))
    table.append(rows(2))
    table.append(rows(3))
    assert it.mirror_file(first, code=9)["t"]["state"] == "unconfirmed"
    assert it.mirror_file(table.metadata_location)["t"]["commits"] == 2
    assert it.ids("crm.eu.customer") == feed.read() == [1, 2, 3]
    assert it.mirror_file(first, code=9)["t"]["error"]["code"] == "SourceRebuilt"
    it.store.cli("table", "register", f"it/{it.bucket}/crm.eu/customer", "--metadata-location", first, "--overwrite")
    assert it.ids("crm.eu.customer") == feed.read() == [1]


def test_folders_with_one_name(it):
    it.create("n.t", 1, 2)
    it.source.create_table("n.other", rows().schema, location=f"s3://{it.bucket}/z/n.db/t").append(rows(3))
    it.run([f"old/{it.bucket}/n/t", f"it/{it.bucket}"], code=9)
    other = [f"old/{it.bucket}/z/n.db/t", f"it/{it.bucket}"]
    assert it.run(other, code=9)["t"]["error"]["code"] == "NameTaken"
    it.run(other, "--name=n.other", "--newest-metadata", code=9)
    it.mirror_folders("--newest-metadata")
    assert (it.ids("n.t"), it.ids("n.other")) == ([1, 2], [3])


@pytest.mark.parametrize("source", ["catalog", "folder", "export"])
def test_a_round_without_changes_costs_the_same_for_ten_times_the_files(it, source):
    table = it.create("n.t", 1, 2, 3)

    def n_requests():
        words = it.of_catalog if source == "catalog" else [f"old/{it.bucket}/n/t", f"it/{it.bucket}"]
        options = [it.export()] if source == "export" else []
        for _ in range(2):
            it.front.requests.clear()
            it.run(words, *options, code=9 if source == "folder" else 0)
        assert not any(seen.query.get("prefix") == "n/t/metadata/" and "max-keys" not in seen.query for seen in it.front.requests)
        return len(it.front.requests)

    small = n_requests()
    for number in range(27):
        table.append(rows(number))
    assert n_requests() == small


def test_tables_of_a_warehouse_with_dots_have_names_in_unity(it):
    short = it.bucket.split(".")[0]
    it.store.cli("table", "warehouse", "create", f"it/{short}")
    for warehouse, schema, table in (it.bucket, "s", "d.v2"), (short, "s", "d.v3"):
        write_deltalake(f"s3://{warehouse}/d", rows(1), storage_options=it.store.storage_options())
        it.store.cli("table", "namespace", "create", f"it/{warehouse}/{schema}")
        it.store.cli("table", "register", f"it/{warehouse}/{schema}/{table}", "--location", f"s3://{warehouse}/d")
        form = {"grant_type": "client_credentials", "client_id": it.store.user, "client_secret": it.store.password}
        token = requests.post(f"{it.store.endpoint}/_unity/oidc/v1/token", data=form).json()["access_token"]
        for kind, name in ("schemas", f"{warehouse}.{schema}"), ("tables", f"{warehouse}.{schema}.{table}"):
            url = f"{it.store.endpoint}/_unity/api/2.1/unity-catalog/{kind}/{name}"
            found = requests.get(url, headers={"Authorization": f"Bearer {token}"}).json()
            assert (found["full_name"], found["catalog_name"]) == (name, warehouse)
    spark = it.store.cli("table", "config", f"it/{it.bucket}", "--spark").stdout
    assert f"spark.sql.catalog.{it.bucket.replace('.', '_')}.warehouse {it.bucket}\n" in spark
    assert "without a dot" in it.store.cli("table", "config", f"it/{it.bucket}", "--deltalake", check=False).stderr
