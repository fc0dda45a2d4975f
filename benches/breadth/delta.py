"""Delta tables whose logs are written directly, which takes a fraction of a library's time."""

import base64
import json
import time
from collections import Counter
from collections.abc import Sequence
from typing import Any

from deltalake import DeltaTable as Reader
from harness.delta_fixture import put_vector
from sharing import sales, tables

from breadth.meter import Request
from breadth.site import BUCKET, Site, expect, in_parallel
from breadth.table import Table, file_name, small_file

Action = dict[str, Any]
WITH_FEED = {"minReaderVersion": 1, "minWriterVersion": 4}
WITH_VECTORS = {"minReaderVersion": 3, "minWriterVersion": 7, "readerFeatures": ["deletionVectors"],
                "writerFeatures": ["deletionVectors", "changeDataFeed"]}
# The position that each deletion vector marks.
DELETED_ROW = 3
# How many commits follow the last checkpoint.
N_RECENT = 20
# The Iceberg endpoint names a data file by a MAC of this size and the file's path.
MAC_BYTES = 16


def add(name: str) -> Action:
    file = small_file()
    stats = {"numRecords": len(file.rows), "minValues": {"id": file.first_id}, "maxValues": {"id": file.last_id}, "nullCount": {"id": 0}}
    return {"path": name, "size": len(file.body), "partitionValues": {}, "modificationTime": int(time.time() * 1e3), "dataChange": True,
            "stats": json.dumps(stats)}


class Log(Table):
    def __init__(self, site: Site) -> None:
        super().__init__(site, BUCKET)
        self.source, self.data_path = f"delta:{BUCKET}:{self.name}", f"/{BUCKET}/{self.name}"

    def commit_path(self, version: int) -> str:
        return f"{self.data_path}/_delta_log/{version:020}.json"

    def put_commit(self, version: int, added: Sequence[Action], head: Sequence[Action] = ()) -> None:
        info = {"commitInfo": {"timestamp": int(time.time() * 1e3), "operation": "WRITE"}}
        self.site.put(self.commit_path(version), tables.commit([info, *head, *({"add": file} for file in added)]))


class DeltaTable(Log):
    def __init__(self, site: Site, names: Sequence[str], has_vectors: bool = False) -> None:
        """Its first commit adds these files."""
        super().__init__(site)
        began, added = time.time(), self.upload(names)
        if has_vectors:
            added = in_parallel(lambda file: file | {"deletionVector": put_vector(site.s3, BUCKET, self.name, [DELETED_ROW])}, added)
        metadata = sales.metadata() | {"configuration": {"delta.enableChangeDataFeed": "true"}}
        self.put_commit(0, added, [{"protocol": WITH_VECTORS if has_vectors else WITH_FEED}, {"metaData": metadata}])
        self.record(began, list(names), Counter(names if has_vectors else []))

    @staticmethod
    def of_files(site: Site, n_files: int, has_vectors: bool = False) -> "DeltaTable":
        return DeltaTable(site, [file_name() for _ in range(n_files)], has_vectors)

    @staticmethod
    def of_commits(site: Site, n_commits: int, has_checkpoints: bool = True) -> "DeltaTable":
        """Each commit adds one file."""
        table = DeltaTable.of_files(site, 1)
        for end in n_commits // 2, n_commits - min(N_RECENT, n_commits // 5):
            table.extend(end)
            if has_checkpoints:
                site.cli("table", "checkpoint", f"it{table.data_path}")
        table.extend(n_commits)
        return table

    def name_in_manifest(self, path: str) -> str:
        signed = path.rpartition("/")[2].removesuffix(".parquet")
        return base64.urlsafe_b64decode(f"{signed}==")[MAC_BYTES:].decode()

    def upload(self, names: Sequence[str]) -> list[Action]:
        self.site.put_all({f"{self.data_path}/{name}": small_file().body for name in names})
        return [add(name) for name in names]

    def extend(self, n_commits: int) -> None:
        """Writes the commits up to that number in parallel, so the log has gaps meanwhile."""
        began, versions = time.time(), range(len(self.commits), n_commits)
        added = dict(zip(versions, self.upload([file_name() for _ in versions]), strict=True))
        in_parallel(lambda version: self.put_commit(version, [added[version]]), versions)
        for file in added.values():
            self.record(began, [file["path"]])

    def append(self) -> None:
        self.extend(len(self.commits) + 1)

    def reader(self) -> Reader:
        return Reader(f"s3:/{self.data_path}", storage_options=self.site.node.storage_options())

    def library_listing(self) -> Request:
        """deltalake opens the table and lists its files."""
        return Request(lambda: self.reader().file_uris(), lambda uris: expect(len(uris), len(self.files(self.version)), "files"), True)

    def library_update(self) -> Request:
        """deltalake reads the commits that it has not seen yet."""
        reader = self.reader()
        return Request(reader.update_incremental, lambda _: expect(reader.version(), self.version, "deltalake's version"), True)

    def owners_log_download(self) -> Request:
        """A GET of each commit, as root."""
        paths = [self.commit_path(version) for version in range(len(self.commits))]
        return Request(lambda: in_parallel(self.site.get, paths),
                       lambda bodies: expect(sum(body.count(b'"add"') for body in bodies), len(self.files(len(paths) - 1)), "files"))


class LargeLog(Log):
    """A checkpoint of many files that don't exist, and some later commits. File K has the values of `n` from 1000 K on."""

    def __init__(self, site: Site, n_files: int) -> None:
        super().__init__(site)
        began, self.n_files = time.time(), n_files
        tables.upload(site.s3, BUCKET, self.name, n_files)
        self.record(began, [self.name_of(n) for n in range(n_files)])
        for _ in range(N_RECENT):
            self.append()

    @staticmethod
    def name_of(number: int) -> str:
        return str(tables.add(number)["path"].rpartition("/")[2])

    def append(self) -> None:
        began = time.time()
        self.put_commit(len(self.commits), [tables.add(self.n_files)])
        self.record(began, [self.name_of(self.n_files)])
        self.n_files += 1
