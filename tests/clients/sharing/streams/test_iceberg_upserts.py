"""The changes of Iceberg tables with upserts or many manifests are exact, and cost one scan of each file."""

import io
import json
import random
from collections import Counter, defaultdict

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import requests
from harness.iceberg_tables import move_main, put, with_ids
from harness.rule_owner import counted
from harness.sites import catalog
from harness.upserts import equality_deletes, manifests_of, position_deletes, row_delta, try_commit, write_entries
from model.streams.consumers import from_z85
from pyiceberg.manifest import DataFileContent, ManifestEntry, ManifestEntryStatus
from pyiceberg.types import LongType
from pyroaring import BitMap64

pytestmark = pytest.mark.release_only("test_iceberg_changes.py has equality deletes, and these need a server of their own")

SCHEMA = pa.schema([("serial", pa.int64()), ("id", pa.int64()), ("tag", pa.string()), ("part", pa.int64())])
CAPABILITIES = {"delta-sharing-capabilities": "responseformat=delta;readerfeatures=deletionvectors,columnmapping"}


class Shared:
    """A shared table whose rows have serial numbers, and a model of Iceberg's delete rules."""

    def __init__(self, store):
        store.cli("table", "warehouse", "create", "it/lake")
        owner = catalog(store)
        owner.create_namespace("n")
        self.store, self.table = store, owner.create_table("n.t", SCHEMA)
        store.cli("table", "share", "create", "it/docs", "s", "t:uniform:lake:n:t", "--history", "on")
        token = store.cli_json("table", "share", "token", "create", "it/docs")[0]["profile"]["bearerToken"]
        self.headers = CAPABILITIES | {"Authorization": f"Bearer {token}"}
        self.contents, self.entries, self.versions, self.n_rows = {}, {}, {0: set()}, 0

    def data(self, rows, partition=()):
        rows = [row | {"serial": self.n_rows + at} for at, row in enumerate(rows)]
        self.n_rows += len(rows)
        return self.noted(put(self.table, with_ids(pa.Table.from_pylist(rows, SCHEMA), 1, 2, 3, 4), partition), rows)

    def keys(self, rows, partition=()):
        schema = pa.schema([(name, pa.string() if name == "tag" else pa.int64()) for name in rows[0]])
        return self.noted(equality_deletes(self.table, pa.Table.from_pylist(rows, schema), partition), rows)

    def noted(self, file, content):
        self.contents[file.file_path] = content
        return file

    def live_entries(self):
        """Each with its partition spec id."""
        for manifest in manifests_of(self.table.refresh()):
            if manifest.manifest_path not in self.entries:
                self.entries[manifest.manifest_path] = manifest.fetch_manifest_entry(self.table.io)
            yield from ((manifest.partition_spec_id, entry) for entry in self.entries[manifest.manifest_path])

    def rewrite(self, operation, is_kept, added=()):
        """Merges all manifests. Each of `added` is a spec id, a delete file and its sequence number."""
        groups, snapshot_id = defaultdict(list), self.table.refresh().metadata.new_snapshot_id()
        for spec_id, entry in self.live_entries():
            if is_kept(entry):
                groups[spec_id, entry.data_file.content == DataFileContent.DATA].append(ManifestEntry.from_args(
                    status=ManifestEntryStatus.EXISTING, snapshot_id=entry.snapshot_id, sequence_number=entry.sequence_number,
                    file_sequence_number=entry.file_sequence_number, data_file=entry.data_file))
        for spec_id, file, number in added:
            groups[spec_id, False].append(ManifestEntry.from_args(
                status=ManifestEntryStatus.ADDED, snapshot_id=snapshot_id, sequence_number=number, data_file=file))
        manifests = [write_entries(self.table, snapshot_id, spec_id, entries) for (spec_id, _), entries in groups.items()]
        response = try_commit(self.table, snapshot_id, operation, manifests)
        assert response.ok, response.text

    def committed(self):
        """Notes the serial numbers of the live rows. Spec 0 is unpartitioned."""
        entries, live = list(self.live_entries()), set()
        for spec_id, entry in entries:
            if entry.data_file.content != DataFileContent.DATA:
                continue
            path = entry.data_file.file_path
            rows = dict(enumerate(self.contents[path]))
            for other_spec_id, other in entries:
                deleted = self.contents[other.data_file.file_path]
                is_in_scope = other_spec_id == 0 or (other_spec_id, other.data_file.partition) == (spec_id, entry.data_file.partition)
                if other.data_file.content == DataFileContent.POSITION_DELETES:
                    rows = {at: row for at, row in rows.items() if (path, at) not in deleted}
                elif other.data_file.content != DataFileContent.DATA and is_in_scope and other.sequence_number > entry.sequence_number:
                    keys = {tuple(key.values()) for key in deleted}
                    rows = {at: row for at, row in rows.items() if tuple(row.get(name) for name in deleted[0]) not in keys}
            live |= {row["serial"] for row in rows.values()}
        self.versions[int(self.send("GET", "version").headers["delta-table-version"])] = live

    def send(self, method, tail, **arguments):
        url = f"{self.store.endpoint}/_delta-sharing/v1/shares/docs/schemas/s/tables/t/{tail}"
        response = requests.request(method, url, headers=self.headers, timeout=120, **arguments)
        assert response.ok, response.text
        return response

    def files(self, **body):
        lines = map(json.loads, self.send("POST", "query", json=body).text.splitlines())
        return [line["file"] for line in lines if "file" in line]

    def check_changes(self, files, start, end):
        found, expected = Counter(), Counter()
        for file in files:
            [(action, content)] = file["deltaSingleAction"].items()
            found.update({(file["version"], serial): 1 if action == "add" else -1 for serial in serials(content)})
        for version in range(start, end + 1):
            before, after = self.versions[version - 1], self.versions[version]
            expected.update({(version, serial): 1 if serial in after else -1 for serial in before ^ after})
        assert found == expected

    def check_snapshot(self, version):
        found = [serial for file in self.files(version=version) for serial in serials(file["deltaSingleAction"]["add"])]
        assert sorted(found) == sorted(self.versions[version])

    def n_decoded(self):
        """How often the key columns of a data file or a delete file were decoded."""
        return counted(self.store, 'lakeport_worker_tasks_total{task="equality-keys"}')


def download(url):
    response = requests.get(url, timeout=60)
    assert response.ok, response.text
    return response.content


def serials(file):
    """Those of the rows that the file's deletion vector leaves."""
    deleted = BitMap64()
    if vector := file.get("deletionVector"):
        text = vector["pathOrInlineDv"]
        data = from_z85(text) if vector["storageType"] == "i" else download(text)[vector["offset"] + 4:]
        deleted = BitMap64.deserialize(data[4:vector["sizeInBytes"]])
        assert len(deleted) == vector["cardinality"]
    column = pq.read_table(io.BytesIO(download(file["path"])))["serial"].to_pylist()
    return [serial for at, serial in enumerate(column) if at not in deleted]


@pytest.fixture
def lake(own_store):
    return Shared(own_store(n_drives=1))


def commit_at_random(lake, chance, kind):
    table, part = lake.table.refresh(), chance.randrange(2)
    partition = (part,) if table.spec().fields else ()
    rows = [{"id": chance.choice([None, *range(25)]), "tag": chance.choice([None, *"abcdefgh"]), "part": part} for _ in range(6)]
    names = chance.choice([["id"], ["id"], ["id", "tag"], ["tag"], *([["id", "late"]] if len(table.schema().fields) > 4 else [])])
    keys = [{name: row.get(name) for name in names} for row in rows[:1 if names == ["tag"] else 4]]
    wanted = {"position": [DataFileContent.DATA], "copy": [DataFileContent.EQUALITY_DELETES],
              "removal": [DataFileContent.EQUALITY_DELETES, DataFileContent.POSITION_DELETES]}.get(kind, DataFileContent)
    spec_id, entry = chance.choice([(spec_id, entry) for spec_id, entry in lake.live_entries() if entry.data_file.content in wanted])
    values = [entry.data_file.partition[0]] if spec_id else []
    if kind == "global":
        row_delta(table, [lake.keys(keys)], spec_id=0)
    elif kind == "position":
        positions = [(entry.data_file.file_path, chance.randrange(6))]
        row_delta(table, [lake.noted(position_deletes(table, positions, values), positions)], spec_id=spec_id)
    elif kind in ("merge", "compaction"):
        lake.rewrite("overwrite" if kind == "merge" else "replace", lambda _: True)
    elif kind == "removal":
        lake.rewrite("overwrite", lambda other: other is not entry)
    elif kind == "copy":
        copy = lake.keys(lake.contents[entry.data_file.file_path], values)
        lake.rewrite(chance.choice(["overwrite", "replace"]), lambda other: other is not entry, [(spec_id, copy, entry.sequence_number)])
    elif kind == "backdated":
        lake.rewrite("overwrite", lambda _: True, [(spec_id, lake.keys(keys, values), entry.sequence_number)])
    elif kind == "rollback":
        others = [snapshot.snapshot_id for snapshot in table.snapshots() if snapshot != table.current_snapshot()]
        move_main(table, chance.choice(others[-4:]))
    else:
        row_delta(table, [lake.data(rows, partition)], [lake.keys(keys, partition)])


@pytest.mark.parametrize(("seed", "n_rows"), [(0, 60), (1, 60), (2, 5_000), (3, 5_000)])
def test_every_range_has_the_differences_of_its_versions(lake, seed, n_rows):
    """The vectors of the large files have URLs, which a node serves that has not listed them."""
    chance = random.Random(seed)
    for _ in range(2):
        row_delta(lake.table, [lake.data([{"id": n % 25, "tag": "abcdefgh"[n % 8], "part": n % 2} for n in range(n_rows)])])
        lake.committed()
    kinds = ["upsert"] * 11 + ["partitioning", "column"]
    kinds += ["global", "position", "merge", "compaction", "removal", "rollback", "copy", "backdated"] * 2
    chance.shuffle(kinds)
    for kind in ["upsert"] * 4 + kinds:
        if kind == "partitioning":
            lake.table.refresh().update_spec().add_identity("part").commit()
        elif kind == "column":
            lake.table.refresh().update_schema().add_column("late", LongType()).commit()
        else:
            commit_at_random(lake, chance, kind)
        lake.committed()
    last = max(lake.versions)
    for start, end in [(1, last), *(sorted(chance.choices(range(1, last + 1), k=2)) for _ in range(3))]:
        files = lake.files(startingVersion=start, endingVersion=end)
        lake.store.restart()
        lake.check_changes(files, start, end)
        lake.check_snapshot(chance.randint(start, end))


def test_a_range_of_upserts_scans_each_file_once(lake):
    n_large, n_upserts, chance = 2, 12, random.Random(1)
    row_delta(lake.table, [lake.data([{"id": n} for n in range(first, 20_000, n_large)]) for first in range(n_large)])
    lake.committed()
    for _ in range(n_upserts):
        keys = [{"id": n} for n in chance.sample(range(20_000), 1_000)]
        row_delta(lake.table, [lake.data(keys[:50])], [lake.keys(keys)])
        lake.committed()
    lake.store.restart()
    files = lake.files(startingVersion=2)
    # No delete applies to the data file of the last upsert.
    assert lake.n_decoded() == n_large + 2 * n_upserts - 1

    # A node that has not listed them serves the vectors: the latest version's from one scan, and all others from another.
    vectors = [content.get("deletionVector", {}) for file in files for content in file["deltaSingleAction"].values()]
    assert sum(vector.get("storageType") == "p" for vector in vectors) > 2 * n_upserts
    lake.store.restart()
    lake.check_changes(reversed(files), 2, n_upserts + 1)
    assert lake.n_decoded() <= 2 * n_large * (1 + n_upserts)


def test_a_damaged_later_delete_file_does_not_fail_an_earlier_vector(lake):
    row_delta(lake.table, [lake.data([{"id": n} for n in range(6_000)])])
    row_delta(lake.table, [lake.keys([{"id": n} for n in range(0, 6_000, 3)])])
    lake.committed()
    [file] = lake.files()
    row_delta(lake.table, [later := lake.keys([{"id": 1}])])
    with lake.table.io.new_output(later.file_path).create(overwrite=True) as out:
        out.write(bytes(later.file_size_in_bytes))
    lake.store.restart()
    assert set(serials(file["deltaSingleAction"]["add"])) == lake.versions[2]


def test_small_manifests_that_are_indexed_together(lake):
    """With a hundred, almost every table has a group of them. Its index must not keep a file that was removed."""
    row_delta(lake.table, *([lake.data([{"id": n}])] for n in range(100)))
    for change in range(4):
        lake.committed()
        for _ in range(2):
            lake.check_snapshot(max(lake.versions))
        manifests = manifests_of(lake.table)
        del manifests[70 + change]
        assert try_commit(lake.table, lake.table.metadata.new_snapshot_id(), "delete", manifests).ok
    lake.check_snapshot(2)
    lake.check_changes(lake.files(startingVersion=2, endingVersion=4), 2, 4)
