"""`lakeport table mirror` from a real MinIO with read-only keys. deltalake and PyIceberg write there, and read both sides."""

import json
import random
import subprocess
import time
import uuid
from contextlib import contextmanager

import pyarrow as pa
import pytest
from deltalake import DeltaTable, write_deltalake
from harness.rest_front import serve
from harness.rule_owner import TABLES, counted
from harness.rule_readers import Reader
from harness.sites import catalog
from harness.store import BINARY, Store, wait_for
from minio_server import ROOT, Minio
from pyiceberg.catalog.sql import SqlCatalog
from sharing.streams.test_share_continuity import BATCH, ask, files, ids, lines, now

pytestmark = [pytest.mark.needs("mc"), pytest.mark.needs("minio")]
both = pytest.mark.parametrize("kind", TABLES)


def rows(*numbers):
    return pa.table({"id": numbers, "site": [["a b+c", "é=%"][n % 2] for n in numbers]})


@pytest.fixture(scope="module")
def stores(tmp_path_factory):
    minio, store = Minio(tmp_path_factory.mktemp("minio")), Store(tmp_path_factory.mktemp("store"), n_drives=1).start()
    try:
        minio.wait_ready()
        minio.add_users({"reader": [{"Effect": "Allow", "Action": ["s3:GetObject", "s3:ListBucket"], "Resource": ["arn:aws:s3:::*"]}]})
        store.cli("alias", "set", "old", minio.endpoint, "reader", "reader-secret")
        yield minio, store
    finally:
        minio.close()
        store.close()


class Mirrored:
    """Tables of one format in MinIO, and their mirrors."""

    def __init__(self, minio, store, kind, folder):
        self.store, self.is_delta, self.bucket, self.source = store, kind == "d", f"b{uuid.uuid4().hex[:10]}", minio.s3()
        self.source.create_bucket(Bucket=self.bucket)
        store.cli("table", "warehouse", "create", f"it/{self.bucket}")
        self.options = {True: store.storage_options(), False: store.storage_options() | {
            "AWS_ENDPOINT_URL": minio.endpoint, "AWS_ACCESS_KEY_ID": ROOT[0], "AWS_SECRET_ACCESS_KEY": ROOT[1]}}
        old = SqlCatalog("old", uri=f"sqlite:///{folder}/catalog.db", warehouse=f"s3://{self.bucket}", **{
            "s3.endpoint": minio.endpoint, "s3.access-key-id": ROOT[0], "s3.secret-access-key": ROOT[1], "s3.region": "us-east-1",
            "py-io-impl": "pyiceberg.io.fsspec.FsspecFileIO"})
        old.create_namespace("n")
        self.catalogs, self.front = {True: catalog(store, self.bucket), False: old}, serve(old, "token")
        iceberg = ["old", f"it/{self.bucket}", f"--source-uri=http://127.0.0.1:{self.front.server_port}/api", "--source-token=token"]
        self.command = ["table", "mirror", *([f"old/{self.bucket}/n", f"it/{self.bucket}/n"] if self.is_delta else iceberg)]

    def table(self, name="t", here=False):
        if self.is_delta:
            return DeltaTable(f"s3://{self.bucket}/n/{name}", storage_options=self.options[here])
        return self.catalogs[here].load_table(f"n.{name}")

    def append(self, *numbers, name="t", here=False):
        if self.is_delta:
            properties = {"delta.enableChangeDataFeed": "true", "delta.logRetentionDuration": "interval 0 seconds",
                          "delta.enableExpiredLogCleanup": "false"}
            return write_deltalake(f"s3://{self.bucket}/n/{name}", rows(*numbers), mode="append", partition_by="site",
                                   configuration=properties, storage_options=self.options[here])
        if not self.catalogs[here].table_exists(f"n.{name}"):
            self.catalogs[here].create_table(f"n.{name}", rows(0).schema).update_spec().add_identity("site").commit()
        return self.table(name, here).append(rows(*numbers))

    def ids(self, name="t"):
        table = self.table(name, here=True)
        return sorted((table.to_pyarrow_table() if self.is_delta else table.scan().to_arrow())["id"].to_pylist())

    def keys(self, here=False, ending=""):
        listed = (self.store.s3() if here else self.source).list_objects_v2(Bucket=self.bucket, Prefix="n/t/")
        return {one["Key"] for one in listed.get("Contents", []) if one["Key"].endswith(ending)}

    def delete(self, keys):
        for key in keys:
            self.source.delete_object(Bucket=self.bucket, Key=key)

    def vacuum(self, log_too=True):
        table = self.table()
        if self.is_delta:
            table.optimize.compact()
            table.vacuum(retention_hours=0, enforce_retention_duration=False, dry_run=False)
            if log_too:
                table.create_checkpoint()
                table.cleanup_metadata()
            return
        table.maintenance.expire_snapshots().by_ids([one.snapshot_id for one in table.snapshots()[:-1]]).commit()
        self.delete(self.keys(ending=".parquet") - {task.file.file_path.split("/", 3)[3] for task in table.scan().plan_files()})

    def run(self, *options, code=0, may_warn=False):
        done = self.store.cli(*self.command, "--json", *options, check=False)
        assert done.returncode == code and (may_warn or "warning" not in done.stderr), done.stdout + done.stderr
        return {line["table"][-1]: line for line in map(json.loads, done.stdout.splitlines()) if "table" in line}

    @contextmanager
    def following(self):
        command = [BINARY, *self.command, "--json", "--follow", "--interval=1s", "--vacuum-interval=1s"]
        with subprocess.Popen(command, env=self.store.env, stdout=subprocess.PIPE) as process:
            try:
                yield map(json.loads, process.stdout)
            finally:
                process.kill()

    def share(self):
        spec = f"t:delta:{self.bucket}:n/t" if self.is_delta else f"t:iceberg:{self.bucket}:n:t"
        self.store.cli("share", "create", f"it/{self.bucket}", "s", spec, "--history", "on")
        token = self.store.cli_json("share", "token", "create", f"it/{self.bucket}")[0]["token"]
        return Reader(self.store.endpoint, self.bucket, token, self.store.home)


@pytest.fixture
def it(stores, kind, tmp_path):
    mirrored = Mirrored(*stores, kind, tmp_path)
    mirrored.append(0, 1)
    yield mirrored
    mirrored.front.shutdown()


@pytest.mark.ci
@both
def test_it_follows_commits_and_a_vacuum_and_leaves_an_ordinary_table(it):
    it.run()
    reader = it.share()
    it.append(2)
    it.append(3)
    polled_at = now()
    assert it.run()["t"]["commits"] == 2
    assert ids(files(ask(reader, "t", "changes", BATCH, startingTimestamp=polled_at))) == [2, 3], "a poller by time gets late commits"
    assert ids(files(ask(reader, "t", startingVersion=2))) == [3]
    it.table().delete("id = 1")
    it.run()
    assert lines(ask(reader, "t", "changes", BATCH, startingVersion=3), "cdf", "remove")
    it.vacuum(log_too=False)
    it.store.s3().put_object(Bucket=it.bucket, Key="n/t/own.parquet", Body=b"")
    assert it.run()["t"]["deletedFiles"] > 0
    assert it.keys(True, ".parquet") == it.keys(False, ".parquet") | {"n/t/own.parquet"}
    it.append(4, here=True)
    it.append(5)
    assert (it.run(code=9)["t"]["error"]["code"], it.ids()) == ("LocalWrite", [0, 2, 3, 4])


@both
@pytest.mark.parametrize("log_too", [False, True])
def test_a_table_whose_history_was_vacuumed(it, log_too):
    it.append(2, 3)
    it.table().delete("id = 1")
    it.vacuum(log_too)
    it.run(may_warn=True)
    reader, polled_at = it.share(), now()
    it.append(4)
    it.run()
    assert it.ids() == ids(files(ask(reader, "t", agent=BATCH))) == [0, 2, 3, 4]
    assert ids(files(ask(reader, "t", "changes", BATCH, startingTimestamp=polled_at))) == [4]


@pytest.mark.parametrize("kind", ["d"])
def test_checkpoints_large_files_and_the_cleanup_of_the_log(it):
    it.run()
    large = rows(2).append_column("noise", [[random.Random(1).randbytes(20 << 20)]])
    write_deltalake(it.table(), large, mode="append", schema_mode="merge")
    it.table().create_checkpoint()
    it.table().cleanup_metadata()
    assert it.run()["t"]["deletedFiles"] == 1
    assert it.keys(here=True) == it.keys()
    assert it.table(here=True).to_pyarrow_table().sort_by("id") == it.table().to_pyarrow_table().sort_by("id")


@pytest.mark.parametrize("kind", ["d"])
def test_in_commit_timestamps_become_times_of_arrival(it):
    def stamp(version):
        place = {"Bucket": it.bucket, "Key": f"n/t/_delta_log/{version:020}.json"}
        actions = [one for one in map(json.loads, it.source.get_object(**place)["Body"].iter_lines()) if "commitInfo" not in one]
        for action in actions:
            action.get("protocol", {}).update(minWriterVersion=7, writerFeatures=["inCommitTimestamp", "changeDataFeed"])
            action.get("metaData", {}).get("configuration", {})["delta.enableInCommitTimestamps"] = "true"
        it.delete([place["Key"]])
        return place | {"Body": "\n".join(map(json.dumps, [{"commitInfo": {"inCommitTimestamp": 10**12 + version}}, *actions]))}

    it.append(2)
    first, second = stamp(0), stamp(1)
    it.source.put_object(**first)
    it.run()
    reader, polled_at = it.share(), now()
    it.source.put_object(**second)
    assert [it.run()["t"]["commits"] for _ in range(2)] == [1, 0]
    assert ids(files(ask(reader, "t", "changes", BATCH, startingTimestamp=polled_at))) == [2]


@both
def test_commits_that_the_source_has_cleaned_up_are_crossed(it):
    it.run()
    it.append(2)
    it.append(3)
    it.table().delete("id = 2")
    it.vacuum()
    assert (it.run(may_warn=True)["t"]["state"], it.ids()) == ("current", [0, 1, 3])


@both
def test_one_table_stops_and_the_others_go_on(it):
    it.append(7, name="u")
    it.run()
    before = it.keys(here=True)
    it.delete(it.keys())
    if not it.is_delta:
        it.catalogs[False].drop_table("n.t")
    it.append(2)
    it.append(3)
    it.table().delete("id = 2")
    it.vacuum()
    it.append(8, name="u")
    stopped = it.run(code=9)["t"]
    assert (stopped["state"], stopped["error"]["code"], it.ids(), it.ids("u")) == ("stopped", "SourceRebuilt", [0, 1], [7, 8])
    assert it.keys(here=True) >= before
    it.store.cli("table", "remove", f"it/{it.bucket}/n/t", "--purge", "--force")
    it.run(may_warn=True)
    assert it.ids() == [3]


@pytest.mark.ci
@both
def test_a_source_that_loses_its_files_deletes_nothing(it):
    it.run()
    before = it.keys(here=True)
    it.delete(it.keys(ending=".parquet"))
    it.run("--finish")
    it.delete(it.keys())
    it.run(code=5 if it.is_delta else 9)
    assert (it.keys(here=True), it.ids()) == (before, [0, 1])


@both
def test_no_version_is_partial_however_it_is_killed(it):
    it.run()
    reader, chance = it.share(), random.Random(1)
    for n in range(2, 50, 4):
        it.append(n, n + 1)
        it.append(n + 2, n + 3)
        with it.following():
            time.sleep(chance.uniform(0.05, 0.8))
        found = ids(files(ask(reader, "t", agent=BATCH)))
        assert found == list(range(len(found) // 2 * 2))
    with it.following() as rounds:
        next(line for line in rounds if line["state"] == "current")
        it.append(50)
        assert 0 < next(rounds)["lagSeconds"] < 600
        it.append(7, name="u")
        next(line for line in rounds if line["table"].endswith("u"))
        wait_for(lambda: it.ids("u") == [7], "the new table is mirrored")
    assert ids(files(ask(reader, "t", startingVersion=0))) == list(range(51))


@both
def test_a_round_costs_the_same_for_a_larger_table(it):
    def requests_of_a_round():
        it.run()
        it.append(100)
        before = counted(it.store, "lakeport_s3_requests_total")
        it.run()
        return counted(it.store, "lakeport_s3_requests_total") - before

    # The vacuum of a Delta log with up to 20 commits saves one listing.
    for n in range(20 * it.is_delta):
        it.append(n)
    small = requests_of_a_round()
    for n in range(30):
        it.append(n, n + 1)
    assert requests_of_a_round() == small


@pytest.mark.parametrize("kind", ["d"])
def test_mistaken_arguments_change_nothing(it, stores):
    it.append(9, here=True)
    it.store.cli("alias", "set", "root", stores[0].endpoint, *ROOT)
    here, there = f"it/{it.bucket}", f"old/{it.bucket}"
    for words, text in [((here, f"root/{it.bucket}/x"), "Lakeport"), ((here, f"{here}/x"), "one bucket"), ((there, "it/absent"), "bucket"),
                        (("old", here), "--source-uri"), ((f"{there}/absent", here), "no such table"), ((there, here), "STOPPED")]:
        done = it.store.cli("table", "mirror", *words, check=False)
        assert done.returncode and text in done.stdout + done.stderr, done
    assert it.ids() == [9] and not it.source.list_objects_v2(Bucket=it.bucket, Prefix="x")["KeyCount"]


@both
def test_encrypted_files_are_not_mirrored_as_plaintext(it):
    default = {"Rules": [{"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}]}
    it.source.put_bucket_encryption(Bucket=it.bucket, ServerSideEncryptionConfiguration=default)
    it.run()
    it.append(2)
    assert it.run(code=9)["t"]["error"]["code"] == "TargetUnencrypted" and it.ids() == [0, 1]
    it.run("--allow-unencrypted")
    it.store.cli("admin", "kms", "create", "it", it.bucket)
    it.store.s3().put_bucket_encryption(Bucket=it.bucket, ServerSideEncryptionConfiguration=default)
    it.append(3)
    it.run()
    assert it.ids() == [0, 1, 2, 3]


@pytest.mark.parametrize("kind", ["d"])
def test_a_folder_that_cannot_be_listed_fails_the_command(stores, it):
    minio, store = stores
    it.append(2, name="u")
    reading = {"Effect": "Allow", "Action": ["s3:GetObject", "s3:ListBucket"], "Resource": ["arn:aws:s3:::*"]}
    denial = reading | {"Effect": "Deny", "Action": ["s3:ListBucket"], "Condition": {"StringLike": {"s3:prefix": "n/u/*"}}}
    minio.add_users({"partial": [reading, denial]})
    store.cli("alias", "set", "partial", minio.endpoint, "partial", "partial-secret")
    done = store.cli("table", "mirror", f"partial/{it.bucket}/n", f"it/{it.bucket}/n", check=False)
    assert done.returncode == 9 and f"SKIPPED  {it.bucket}/n/u/" in done.stdout and it.ids() == [0, 1]
