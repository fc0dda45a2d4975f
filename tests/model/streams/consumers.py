"""Jobs of recipients. Between two runs, each keeps only what the client that it stands for keeps."""

import datetime as dt
import functools
import json
import time
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any, NamedTuple

import pyarrow as pa
import pyarrow.parquet as pq
import urllib3
from harness.delta_fixture import Z85
from pyroaring import BitMap

from ..invariants.routes import DELTA_FORMAT, PARQUET_FORMAT
from ..manifests import ADDED, ADDED_FILES, ADDED_SNAPSHOT_ID, FILE_PATH, MANIFEST_PATH, SNAPSHOT_ID, STATUS, avro_records
from ..server import Credentials, describe, succeeded
from ..world import World

SHARE, SCHEMA = "pipeline", "s"
Record = dict[str, Any]
# The seed's number picks one: Spark's own, Unity Catalog's, or none.
STREAM_AGENTS = ("Delta-Sharing-SparkStructuredStreaming/1.4.1 Spark/4.1.2", "Delta-Sharing-Unity-Catalog-Databricks-Auth/1.0",
                 urllib3.util.SKIP_HEADER)


class Stopped(Exception):
    """The job has ended with an error."""


def body_of(response: Any, request: str) -> bytes:
    if not succeeded(response):
        raise Stopped(f"{request}: {describe(response)}")
    return bytes(response.data)


@functools.lru_cache(maxsize=512)
def records_in(data: bytes) -> list[Record]:
    return list(pq.ParquetFile(pa.BufferReader(data)).read(use_threads=False).to_pylist())


class Consumer:
    def __init__(self, world: World, kind: str, table: str, token: str, share: str = SHARE) -> None:
        self.world, self.kind, self.table, self.token, self.share = world, kind, table, token, share

    def run(self, batches: int | None, files: int, crashes: bool) -> Iterator[Record]:
        """Starts, commits that many batches of that many files, or all, and stops. If it `crashes`, it has planned one more."""
        raise NotImplementedError

    def is_inside_version(self) -> bool:
        return False


@dataclass(frozen=True)
class File:
    """A line of either response format."""

    action: str
    id: str
    version: int
    content: dict[str, Any]


class SharingClient(Consumer):
    def agent(self) -> str:
        return "Delta-Sharing-Python/1.4.2"

    def call(self, tail: str, body: Any = None) -> Any:
        headers = {"authorization": f"Bearer {self.token}", "user-agent": self.agent(),
                   "delta-sharing-capabilities": DELTA_FORMAT if self.kind == "delta" else PARQUET_FORMAT}
        path = f"/_delta-sharing/v1/shares/{self.share}/schemas/{SCHEMA}/tables/{self.table}/{tail}"
        response = self.world.server.any_node().send("GET" if body is None else "POST", path, body, headers)
        body_of(response, f"{tail} {body or ''}")
        return response

    def latest(self) -> int:
        return int(self.call("version").headers["delta-table-version"])

    def ask(self, tail: str, body: Any = None) -> tuple[list[Any], list[File]]:
        """The metadata and the files of a response."""
        metadata, files = [], []
        for line in map(json.loads, self.call(tail, body).data.splitlines()):
            (kind, content), = line.items()
            if error := content.get("errorMessage"):
                raise Stopped(f"{tail} {body or ''}: {error}")
            if kind == "metaData":
                metadata.append(content.get("deltaMetadata", content))
            elif "id" in content:
                (action, inner), = content.get("deltaSingleAction", {kind: content}).items()
                files.append(File("add" if action == "file" else action, content["id"], content.get("version", -1), inner))
        return metadata, files

    def read(self, file: File) -> list[Record]:
        url = file.content.get("url") or file.content["path"]
        data = body_of(self.world.server.holder_of(url).send("GET", url), f"a file of version {file.version}")
        if self.world.downloads.setdefault(file.id, data) != data or len(data) != file.content["size"]:
            self.world.report("file-changed", f"the file {file.id} of version {file.version}")
        self.world.counts["empty files read"] += not records_in(data)
        deleted = self.deleted_positions(file)
        return [record | file.content["partitionValues"] for position, record in enumerate(records_in(data)) if position not in deleted]

    def deleted_positions(self, file: File) -> set[int]:
        """Reads the file's deletion vector. Its one bitmap follows a magic number, a count and a key."""
        if not (vector := file.content.get("deletionVector")):
            return set()
        text = vector["pathOrInlineDv"]
        if vector["storageType"] == "i":
            data = from_z85(text)
        else:
            data = body_of(self.world.server.holder_of(text).send("GET", text), f"a vector of version {file.version}")
            data = data[vector["offset"] + 4:]
        return set(BitMap.deserialize(data[16:vector["sizeInBytes"]]))


def from_z85(text: str) -> bytes:
    groups = (text[at:at + 5] for at in range(0, len(text), 5))
    return b"".join(sum(Z85.index(digit) * 85 ** n for n, digit in enumerate(reversed(group))).to_bytes(4) for group in groups)


def appended(files: list[File]) -> list[File]:
    """As with `skipChangeCommits`, a version that removes rows is left out."""
    files = [file for file in files if file.content.get("dataChange", True)]
    skipped = {file.version for file in files if file.action != "add"}
    return [file for file in files if file.version not in skipped]


def column_names(metadata: Any) -> set[str]:
    return {field["name"] for field in json.loads(metadata["schemaString"])["fields"]}


class Offset(NamedTuple):
    version: int
    # How many of that version's files are done.
    position: int
    is_snapshot: bool = False


class SharingStream(SharingClient):
    """Spark's `deltaSharing` source, in the response format that `kind` names."""

    table_id: str | None = None
    # The last batch that was planned.
    batch: tuple[Offset, Offset] | None = None
    is_committed = True
    # The last query of a run, and the ids that it gave.
    listed: tuple[dict[str, int], set[str]] | None = None

    def agent(self) -> str:
        return str(STREAM_AGENTS[self.world.seed % len(STREAM_AGENTS)])

    def is_inside_version(self) -> bool:
        return bool(self.batch and self.batch[self.is_committed].position)

    def fetch(self, start: Offset, latest: int, columns: set[str]) -> list[tuple[Offset, File | None]]:
        """The files from `start` on, each with the offset after it."""
        if start.version > latest:
            return []
        query = {"version": start.version} if start.is_snapshot else {"startingVersion": start.version, "endingVersion": latest}
        metadata, files = self.ask("query", query)
        self.listed = query, {file.id for file in files}
        if not start.is_snapshot and any(column_names(one) - columns for one in metadata):
            raise Stopped(f"{query}: the schema has changed")
        files.sort(key=lambda file: file.id)
        if start.is_snapshot:
            # Only the delta format has that time.
            versions = {start.version: sorted(files, key=lambda file: file.content.get("modificationTime", 0))}
        else:
            versions = {n: [file for file in appended(files) if file.version == n] for n in range(start.version, latest + 1)}
        queue: list[tuple[Offset, File | None]] = []
        for version, own in versions.items():
            done = start.position if version == start.version else 0
            if done and done >= len(own):
                self.world.report("list-shrank", f"{query}: version {version} has {len(own)} files, and had more than {done}")
            queue += [(Offset(version, n + 1, start.is_snapshot), own[n]) for n in range(done, len(own) - 1)]
            queue.append((Offset(version + 1, 0), own[-1] if own[done:] else None))
        return queue

    def run(self, batches: int | None, files: int, crashes: bool) -> Iterator[Record]:
        metadata, latest = self.ask("metadata")[0][0], self.latest()
        if self.batch and metadata["id"] != self.table_id:
            raise Stopped("the checkpoint is of a table with another id")
        self.table_id, columns = metadata["id"], column_names(metadata)
        start, end = self.batch or (Offset(latest, 0, True),) * 2
        if latest < end.version - (not end.position):
            self.world.report("version-decreased", f"the latest version is {latest}, and a checkpoint is at {end}")
        queue, committed = self.fetch(start, latest, columns), 0
        while True:
            if not self.is_committed:
                if committed == batches:
                    return
                yield from [record for offset, file in queue if file and offset <= end for record in self.read(file)]
                self.is_committed, committed = True, committed + 1
            if committed == batches and not crashes:
                return
            if not (queue := [entry for entry in queue if entry[0] > end] or self.fetch(end, latest, columns)):
                return
            self.batch, self.is_committed = (end, queue[:files][-1][0]), False
            end = self.batch[1]

    def renew(self) -> None:
        """A running stream has no refresh token. It repeats its query, and looks for the same ids."""
        if self.listed:
            query, ids = self.listed
            if lost := ids - {file.id for file in self.ask("query", query)[1]}:
                raise Stopped(f"{query}: {len(lost)} of {len(ids)} ids are gone")


class Poller(SharingClient):
    """Loads a snapshot once, and then asks for the changes since its last run. A snapshot alone is no promise, so it polls at once."""

    since: str | None = None

    def run(self, batches: int | None, files: int, crashes: bool) -> Iterator[Record]:
        if not self.since:
            yield from self.poll()
        yield from self.poll()

    def poll(self) -> Iterator[Record]:
        found = appended(self.ask(f"changes?startingTimestamp={self.since}")[1]) if self.since else self.ask("query", {})[1]
        yield from [record for file in found for record in self.read(file)]
        # Times are in milliseconds. Nothing else happens in the one that is noted.
        time.sleep(0.002)
        self.since = dt.datetime.now(dt.UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")
        time.sleep(0.002)


class VersionPoller(SharingClient):
    """Loads a snapshot once, and then asks for the changes after the version that it has. It does not look at the table's id."""

    version: int | None = None

    def agent(self) -> str:
        """An unknown client is promised the versions after the one that it reads."""
        return "nightly-loader/2.0"

    def run(self, batches: int | None, files: int, crashes: bool) -> Iterator[Record]:
        latest = self.latest()
        if self.version is None:
            found = self.ask("query", {"version": latest})[1]
        else:
            found = appended(self.ask(f"changes?startingVersion={self.version + 1}&endingVersion={latest}")[1])
        yield from [record for file in found for record in self.read(file)]
        self.version = latest


class IcebergStream(Consumer):
    """Spark's `iceberg` source, set to skip deletes and overwrites. An offset is a snapshot and a position in the files that it added."""

    offset: tuple[int, int] | None = None
    planned: tuple[int, int] | None = None
    is_inside = False
    credentials: Credentials

    def is_inside_version(self) -> bool:
        return self.is_inside

    def get(self, location: str) -> bytes:
        return body_of(self.world.server.any_node().signed("GET", location.removeprefix("s3:/"), credentials=self.credentials), location)

    def ancestors(self) -> dict[int, Any]:
        """Loads the table. The oldest comes first."""
        headers = {"authorization": f"Bearer {self.token}", "x-iceberg-access-delegation": "vended-credentials"}
        path = f"/_iceberg-sharing/v1/shares/{self.share}/namespaces/{SCHEMA}/tables/{self.table}"
        loaded = json.loads(body_of(self.world.server.any_node().send("GET", path, None, headers), "load"))
        self.credentials = Credentials.vended(loaded)
        snapshots, chain = {one["snapshot-id"]: one for one in loaded["metadata"]["snapshots"]}, []
        current = loaded["metadata"].get("current-snapshot-id")
        while current in snapshots:
            chain.append((current, snapshots[current]))
            current = snapshots[current].get("parent-snapshot-id")
        return dict(reversed(chain))

    def added(self, snapshot: Any) -> list[str]:
        """Spark opens no manifest before the one with its position."""
        own, paths = snapshot["snapshot-id"], list[str]()
        position = self.offset[1] if self.offset and self.offset[0] == own else 0
        manifests = [one for one in avro_records(self.get(snapshot["manifest-list"])) if one[ADDED_SNAPSHOT_ID] == own]
        while len(manifests) > 1 and len(paths) + manifests[0][ADDED_FILES] <= position:
            paths += [""] * manifests.pop(0)[ADDED_FILES]
        entries = [entry for manifest in manifests for entry in avro_records(self.get(manifest[MANIFEST_PATH]))]
        paths += [entry[FILE_PATH] for entry in entries if entry[STATUS] == ADDED and entry[SNAPSHOT_ID] in (None, own)]
        return paths[:int(snapshot["summary"].get("added-data-files", len(paths)))]

    def run(self, batches: int | None, files: int, crashes: bool) -> Iterator[Record]:
        snapshots = self.ancestors()
        if not (order := list(snapshots)) and not self.offset:
            return
        self.offset = self.offset or (order[0], 0)
        if any(offset and offset[0] not in snapshots for offset in (self.offset, self.planned)):
            raise Stopped(f"the checkpoint's snapshot is not among the {len(order)} ancestors")

        def rank(offset: tuple[int, int]) -> tuple[int, int]:
            return order.index(offset[0]), offset[1]

        appends = [one for one in order[rank(self.offset)[0]:] if snapshots[one]["summary"]["operation"] == "append"]
        queue, committed = [((one, n + 1), path) for one in appends for n, path in enumerate(self.added(snapshots[one]))], 0
        while True:
            queue = [entry for entry in queue if rank(entry[0]) > rank(self.offset)]
            self.is_inside = bool(queue and queue[0][0][1] > 1)
            if queue and not self.planned and (crashes or committed != batches):
                self.planned = queue[:files][-1][0]
            if committed == batches or not self.planned:
                return
            yield from [record for offset, path in queue if rank(offset) <= rank(self.planned) for record in records_in(self.get(path))]
            self.offset, self.planned, committed = self.planned, None, committed + 1


CONSUMERS: dict[str, type[Consumer]] = {"parquet": SharingStream, "delta": SharingStream, "iceberg": IcebergStream, "poller": Poller}
