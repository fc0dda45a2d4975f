"""Every version of a Delta table is cached, and no node serves one whose log or share has changed."""

import datetime as dt
import io
import json
import uuid

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import requests
from harness.cluster import Cluster
from harness.gauges import metric
from harness.rule_readers import Reader
from harness.store import Store, wait_for
from protection.test_encryption import in_vault, vault  # noqa: F401

pytestmark = pytest.mark.release_only("the Rust tests of table-read count what each version costs")

# Smaller objects are kept in the metadata, and no metric counts their reads.
PADDING = "x" * 17_000
SCHEMA = {"type": "struct", "fields": [{"name": "id", "type": "long", "nullable": True, "metadata": {}}]}
MODES = ["manual", "delay:1s"]


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    started = Store(tmp_path_factory.mktemp("versions"), n_drives=1).start()
    yield started
    started.close()


@pytest.fixture(scope="module")
def nodes(tmp_path_factory):
    cluster = Cluster(tmp_path_factory.mktemp("cluster"), n_drives=1).start()
    yield cluster.nodes
    cluster.close()


class Table:
    """A Delta table without checkpoints. Each commit adds a file with one row."""

    def __init__(self, store, *ids):
        self.store, self.s3, self.name = store, store.s3(), f"v{uuid.uuid4().hex[:10]}"
        self.s3.create_bucket(Bucket=self.name)
        self.create(*ids)

    def create(self, *ids):
        self.id, self.n_versions = str(uuid.uuid4()), 0
        self.append(*ids)

    def append(self, *ids):
        for row in ids:
            self.write(self.n_versions, row)
            self.n_versions += 1

    def write(self, version, row):
        path, data = f"{uuid.uuid4()}.parquet", io.BytesIO()
        pq.write_table(pa.table({"id": [row]}), data)
        self.s3.put_object(Bucket=self.name, Key=f"t/{path}", Body=data.getvalue())
        actions = [{"commitInfo": {"operation": "WRITE", "userMetadata": PADDING}},
                   {"add": {"path": path, "partitionValues": {}, "size": data.tell(), "modificationTime": 1, "dataChange": True}}]
        if version == 0:
            actions += [{"protocol": {"minReaderVersion": 1, "minWriterVersion": 2}},
                        {"metaData": {"id": self.id, "format": {"provider": "parquet", "options": {}}, "partitionColumns": [],
                                      "schemaString": json.dumps(SCHEMA), "configuration": {}}}]
        self.s3.put_object(Bucket=self.name, Key=f"t/_delta_log/{version:020}.json", Body="\n".join(map(json.dumps, actions)))

    def take_back(self, first):
        """Deletes the commits from a version on, the last one first."""
        while self.n_versions > first:
            self.n_versions -= 1
            self.s3.delete_object(Bucket=self.name, Key=f"t/_delta_log/{self.n_versions:020}.json")

    def share(self, mode, nodes=None):
        """Returns a recipient for each node, once each of them gets the latest version."""
        path = f"it/{self.name}"
        self.store.cli("share", "create", path, "s", f"t:delta:{self.name}:t", "--history", "on", "--publish", mode)
        self.store.cli("recipient", "create", path, "--share", self.name)
        token = self.store.cli_json("recipient", "token", "create", path)[0]["profile"]["bearerToken"]
        readers = [Reader(node.endpoint, self.name, token, node.home) for node in nodes or [self.store]]
        wait_for(lambda: all(version_of(reader) == self.n_versions - 1 for reader in readers), "the latest version is published")
        return readers

    def update(self, *options):
        self.store.cli("share", "update", f"it/{self.name}", *options)


def version_of(reader, query=""):
    response = reader.ask("t", f"version{query}")
    return int(response.headers["delta-table-version"]) if response.ok else None


def ids_of(reader, kind="file", **body):
    files = (requests.get(line["url"], timeout=60).content for line in reader.lines("t", kind, **body))
    return sorted(row for data in files for row in pq.read_table(io.BytesIO(data))["id"].to_pylist())


def commits_read(store, action):
    before = metric(store, "lakeport_block_cache_read_bytes_total")
    action()
    return round((metric(store, "lakeport_block_cache_read_bytes_total") - before) / len(PADDING))


def fewest_commits_read(store, change, action):
    """The retention job reads commits too, now and then."""
    counts = []
    for _ in range(3):
        change()
        counts.append(commits_read(store, action))
    return min(counts)


@pytest.mark.parametrize("mode", MODES)
def test_a_share_that_is_behind_its_writer_reads_no_commit(store, mode):
    table = Table(store, *range(20))
    (reader,) = table.share(mode)
    if mode != "manual":
        table.update("--publish", "delay:1h")
    table.append(20)

    def ask():
        assert version_of(reader) == 19
        assert len(reader.lines("t")) == 20
        assert reader.ask("t", "metadata").ok

    ask()
    assert fewest_commits_read(store, lambda: table.append(21), ask) == 0


def test_a_delayed_share_derives_each_version_from_the_one_before(store):
    table = Table(store, *range(20))
    (reader,) = table.share("delay:1s")
    assert ids_of(reader) == list(range(20))

    def catch_up():
        wait_for(lambda: version_of(reader) == table.n_versions - 1, "the commit is published")
        assert ids_of(reader) == list(range(table.n_versions))

    assert fewest_commits_read(store, lambda: table.append(table.n_versions), catch_up) <= 2


def test_a_stream_reads_each_commit_once(store):
    table = Table(store, *range(20))
    (reader,) = table.share("immediate")

    def poll():
        first = table.n_versions - 2
        assert ids_of(reader, "add", startingVersion=first) == [first, first + 1]

    poll()
    assert fewest_commits_read(store, lambda: table.append(table.n_versions, table.n_versions + 1), poll) == 2


def test_a_time_is_found_without_reading_earlier_commits(store):
    table = Table(store, *range(10))
    (reader,) = table.share("immediate")
    table.append(10)
    time = (dt.datetime.now(dt.UTC) + dt.timedelta(milliseconds=20)).replace(tzinfo=None)
    wait_for(lambda: dt.datetime.now(dt.UTC).replace(tzinfo=None) > time + dt.timedelta(milliseconds=20), "that time has passed")
    table.append(*range(11, 20))
    assert version_of(reader) == 19

    def ask():
        assert version_of(reader, f"?startingTimestamp={time.isoformat(timespec='milliseconds')}Z") == 11

    assert fewest_commits_read(store, lambda: table.append(20), ask) <= 1


@pytest.mark.needs("vault")
@pytest.mark.parametrize("mode", ["immediate", "manual"])
def test_cached_versions_and_commits_end_with_the_key_of_their_log(own_store, vault, mode):  # noqa: F811
    _, url, token = vault
    store = own_store(n_drives=1, args=["--kms-vault-url", url, "--kms-cache-ttl", "1s"], env={"LAKEPORT_KMS_VAULT_TOKEN": token})
    store.cli("admin", "kms", "create", "it", "logs")
    table = Table(store)
    rule = {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "aws:kms", "KMSMasterKeyID": "logs"}}
    table.s3.put_bucket_encryption(Bucket=table.name, ServerSideEncryptionConfiguration={"Rules": [rule]})
    table.append(0, 1, 2)
    (reader,) = table.share(mode)
    table.append(3)
    bodies = [{}, {"version": 1}, {"startingVersion": 2}]
    assert all(reader.ask("t", **body).ok for body in bodies)
    in_vault(url, "transit/keys/logs/config", {"deletion_allowed": True})
    in_vault(url, "transit/keys/logs", method="DELETE")
    wait_for(lambda: not any(reader.ask("t", **body).ok for body in bodies), "nothing of the log is listed", 20)


def test_no_node_serves_a_past_version_of_a_log_that_has_changed(nodes):
    table = Table(nodes[0], 0, 1, 2, 3)
    readers = table.share("immediate", nodes)

    def everywhere(**body):
        return [ids_of(reader, **body) for reader in readers]

    assert everywhere(version=2) == [[0, 1, 2]] * 4
    assert everywhere(kind="add", startingVersion=1, endingVersion=2) == [[1, 2]] * 4
    table.take_back(1)
    table.append(11, 12, 13)
    assert everywhere(version=2) == [[0, 11, 12]] * 4
    assert everywhere(kind="add", startingVersion=1, endingVersion=2) == [[11, 12]] * 4
    table.take_back(0)
    table.create(20, 21, 22, 23)
    assert [reader.ask("t", version=2).status_code for reader in readers] == [404] * 4


def test_every_node_follows_a_publication_a_change_of_options_and_a_revocation(nodes):
    table = Table(nodes[0], 0, 1)
    readers = table.share("manual", nodes)

    def wait_for_ids(ids):
        wait_for(lambda: [ids_of(reader) for reader in readers] == [ids] * 4, f"every node serves {ids}", 5)

    table.append(2)
    wait_for_ids([0, 1])
    nodes[0].cli("share", "publish", f"it/{table.name}")
    table.append(3)
    wait_for_ids([0, 1, 2])
    table.update("--row-filter", "id > 0")
    wait_for_ids([1, 2])
    table.take_back(0)
    table.create(10, 11, 12, 13)
    assert [ids_of(reader) for reader in readers] == [[1, 2]] * 4, "a pin keeps the table that it was made of"
    nodes[0].cli("share", "remove", f"it/{table.name}")
    wait_for(lambda: all(version_of(reader) is None for reader in readers), "no node serves the share", 5)


@pytest.mark.parametrize("mode", MODES)
def test_commits_that_replace_published_ones_are_held_back_too(store, mode):
    table = Table(store, 0, 1, 2, 3)
    (reader,) = table.share(mode)
    if mode != "manual":
        table.update("--publish", "delay:1h")
    table.take_back(2)
    assert version_of(reader) == 3
    table.append(12)
    assert ids_of(reader) == [0, 1, 2, 3]
    store.restart()
    assert ids_of(reader) == [0, 1, 2, 3]


@pytest.mark.parametrize("is_deleted_first", [False, True])
def test_a_delayed_share_serves_the_file_that_its_version_had(store, is_deleted_first):
    table = Table(store, 0)
    (reader,) = table.share("delay:1s")
    (place,) = ({"Bucket": table.name, "Key": one["Key"]} for one in table.s3.list_objects_v2(Bucket=table.name)["Contents"]
                if one["Key"].endswith(".parquet"))
    (url,) = (line["url"] for line in reader.lines("t"))
    published = table.s3.get_object(**place)["Body"].read()
    if is_deleted_first:
        table.s3.delete_object(**place)
    table.s3.put_object(**place, Body=b"not committed")
    assert requests.get(url, timeout=60).content == published
    # Another table shows when the delay has passed for that write.
    Table(store, 0).share("delay:1s")
    assert requests.get(url, timeout=60).content == published
