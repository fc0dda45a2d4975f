"""A recipient's requests about one shared table, each with the check of its response."""

import io
import json
import re
import time
import uuid
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from http import HTTPStatus
from typing import Any
from urllib.parse import urlsplit

import pyarrow as pa
import pyarrow.parquet as pq
from model.markers import uncompressed
from model.server import Credentials, checked
from runner.context import Fault

from breadth.meter import Request
from breadth.site import expect, in_parallel
from breadth.table import Table, small_file

DELTA_FORMAT = {"delta-sharing-capabilities": "responseformat=delta;readerfeatures=deletionvectors,columnmapping,timestampntz"}
ICEBERG_CLIENT = {"user-agent": "PyIceberg/0.12.0"}
PINNED, DELAY_S = "manual", 3
DELAYED = f"delay:{DELAY_S}s"
# How far the time at which a delayed commit is published may be from the one that the benchmark computes.
CLOCK_SLACK_S = 0.5
# Each load waits for copies for almost a minute.
LOADS_MAX = 10
PATH_IN_AVRO = re.compile(rb"s3:/(/[\w./=-]+?\.(?:avro|parquet))")


@dataclass(frozen=True)
class Reply:
    data: bytes
    headers: Any
    sent: float
    received: float


@dataclass(frozen=True)
class Listed:
    """A file in a response of Delta Sharing."""

    action: str
    url: str
    n_deleted: int
    version: int | None

    @property
    def name(self) -> str:
        return urlsplit(self.url).path.rpartition("/")[2]


def files_in(reply: Reply) -> list[Listed]:
    files = (line["file"] for line in map(json.loads, reply.data.splitlines()) if "file" in line)
    return [Listed(action, one["path"], one.get("deletionVector", {}).get("cardinality", 0), file.get("version"))
            for file in files for action, one in file["deltaSingleAction"].items()]


class Share:
    """It has the table as `s.t`. Versions are given as positions in the table's `commits`."""

    def __init__(self, table: Table, publish: str = "immediate", history: bool = True, options: Sequence[str] = (),
                 rows: pa.Table | None = None) -> None:
        """With `options` that make the store generate the files, `rows` is the content of each."""
        self.table, self.site, self.publish, self.rows, self.name = table, table.site, publish, rows, f"s{uuid.uuid4().hex[:8]}"
        self.site.cli("share", "create", f"it/{self.name}", "s", f"t:{table.source}", "--publish", publish,
                      "--history", "on" if history else "off", *options)
        token = checked(self.site.admin("POST", f"/shares/{self.name}/tokens", {})).json()["token"]
        self.headers, self.pinned, self.offset = {"authorization": f"Bearer {token}"}, table.version, 0
        if table.is_renumbered:
            self.offset = self.version_of(self.ask("version")) - table.version
        self.catch_up()

    def catch_up(self) -> None:
        """Waits until a delay has passed for all commits."""
        if self.publish == DELAYED:
            time.sleep(max(0, self.table.commits[-1].ended + DELAY_S + CLOCK_SLACK_S - time.time()))

    def remove(self) -> None:
        checked(self.site.admin("DELETE", f"/shares/{self.name}"))

    def send(self, path: str, headers: dict[str, str], body: Any = None) -> Reply:
        sent, response = time.time(), checked(self.site.send("GET" if body is None else "POST", path, body, self.headers | headers))
        return Reply(response.data, response.headers, sent, time.time())

    def published(self, reply: Reply) -> range:
        """The versions that may have been the latest for this request."""
        if self.publish == DELAYED:
            first = self.table.version_at(reply.sent - DELAY_S - CLOCK_SLACK_S).start
            return range(first, self.table.version_at(reply.received - DELAY_S + CLOCK_SLACK_S).stop)
        version = self.pinned if self.publish == PINNED else self.table.version
        return range(version, version + 1)

    def check_content(self, body: bytes) -> None:
        if self.rows is None:
            expect(body, small_file().body, "a data file")
        else:
            expect(pq.read_table(io.BytesIO(body)).to_pylist(), self.rows.to_pylist(), "a generated file")

    # Delta Sharing

    def ask(self, tail: str, body: Any = None) -> Reply:
        return self.send(f"/_delta-sharing/v1/shares/{self.name}/schemas/s/tables/t/{tail}", DELTA_FORMAT, body)

    def version_of(self, reply: Reply) -> int:
        return int(reply.headers["delta-table-version"]) - self.offset

    def check_version(self, reply: Reply, version: int | None = None) -> None:
        """Without `version`, it must be the latest that is published."""
        allowed = self.published(reply) if version is None else range(version, version + 1)
        if self.version_of(reply) not in allowed:
            raise Fault(f"a share that publishes `{self.publish}` has served version {self.version_of(reply)}, which is not in {allowed}")

    def latest_version(self) -> Request:
        return Request(lambda: self.ask("version"), self.check_version)

    def version_since(self, moment: int, version: int) -> Request:
        tail = f"version?startingTimestamp={time.strftime('%Y-%m-%dT%H:%M:%SZ', time.gmtime(moment))}"
        return Request(lambda: self.ask(tail), lambda reply: self.check_version(reply, version))

    def metadata(self, version: int | None = None) -> Request:
        def check(reply: Reply) -> None:
            self.check_version(reply, version)
            expect([kind for line in reply.data.splitlines() for kind in json.loads(line)], ["protocol", "metaData"], "the lines")

        return Request(lambda: self.ask("metadata" if version is None else f"metadata?version={version + self.offset}"), check)

    def query(self, version: int | None = None, hint: str = "", matching: Sequence[str] = ()) -> Request:
        """`matching` are the names of the files that the hint keeps."""
        body = ({} if version is None else {"version": version + self.offset}) | ({"predicateHints": [hint]} if hint else {})

        def check(reply: Reply) -> None:
            self.check_version(reply, version)
            found, wanted = files_in(reply), dict.fromkeys(matching, 0) if hint else self.table.files(self.version_of(reply))
            expect(len(found), len(wanted), "the number of files")
            if self.rows is None:
                expect({file.name: file.n_deleted for file in found}, wanted, "the files and their deleted rows")
            else:
                for file in found[0], found[-1]:
                    self.check_content(checked(self.site.send("GET", file.url)).data)

        return Request(lambda: self.ask("query", body), check)

    def changes(self, n_commits: int, is_stream: bool = False) -> Request:
        """Asks for the last commits at the time of the request: as a stream does, or for their change data feed."""

        def versions() -> range:
            return range(self.table.version + 1 - n_commits, self.table.version + 1)

        def send() -> Reply:
            bounds = {"startingVersion": versions()[0] + self.offset, "endingVersion": versions()[-1] + self.offset}
            return self.ask("query", bounds) if is_stream else self.ask(f"changes?{'&'.join(f'{k}={v}' for k, v in bounds.items())}")

        def check(reply: Reply) -> None:
            # A file that loses rows is removed, and added with its new vector.
            added, deleted = Counter[tuple[int, str]](), Counter[tuple[int, str]]()
            for file in files_in(reply):
                key, sign = ((file.version or 0) - self.offset, file.name), {"add": 1, "remove": -1}[file.action]
                added[key] += sign
                deleted[key] += sign * file.n_deleted
            commits = {version: self.table.commits[version] for version in versions()}
            expect(added, Counter((version, name) for version, commit in commits.items() for name in commit.added), "the added files")
            wanted = Counter({(version, name): n for version, commit in commits.items() for name, n in commit.deleted.items()})
            expect(deleted, wanted, "the deleted rows")

        return Request(send, check)

    def download(self) -> Request:
        """The GET of one file's URL."""
        url = files_in(self.ask("query", {}))[0].url
        return Request(lambda: checked(self.site.send("GET", url)), lambda response: self.check_content(response.data))

    # The Iceberg endpoint

    def load_table(self) -> Reply:
        headers = ICEBERG_CLIENT | {"x-iceberg-access-delegation": "vended-credentials"}
        return self.send(f"/_iceberg-sharing/v1/shares/{self.name}/namespaces/s/tables/t", headers)

    def await_copies(self) -> None:
        """Repeats a load while it is answered with 503, as it is until the copies of a large restricted table exist."""
        path = f"/_iceberg-sharing/v1/shares/{self.name}/namespaces/s/tables/t"
        for _ in range(LOADS_MAX):
            if self.site.send("GET", path, None, self.headers | ICEBERG_CLIENT).status != HTTPStatus.SERVICE_UNAVAILABLE:
                return

    def read(self, method: str, path: str, credentials: Credentials) -> Any:
        return checked(self.site.signed(method, path, headers=ICEBERG_CLIENT, credentials=credentials))

    def data_paths(self, loaded: Any) -> list[str]:
        """Follows the current snapshot's manifests. No table that is loaded has lost a file, so all their entries are live."""
        credentials, metadata = Credentials.vended(loaded), loaded["metadata"]

        def paths_in(path: str) -> list[str]:
            return [found.decode() for found in PATH_IN_AVRO.findall(uncompressed(self.read("GET", path, credentials).data))]

        [current] = (one for one in metadata["snapshots"] if one["snapshot-id"] == metadata["current-snapshot-id"])
        return [path for paths in in_parallel(paths_in, paths_in(current["manifest-list"].removeprefix("s3:/"))) for path in paths]

    def load(self) -> Request:
        def check(reply: Reply) -> None:
            loaded = json.loads(reply.data)
            paths, allowed = self.data_paths(loaded), [self.table.files(version) for version in self.published(reply)]
            wanted = next((files for files in allowed if len(files) == len(paths)), allowed[-1])
            expect(len(paths), len(wanted), "the number of files in the manifests")
            if self.rows is None:
                expect(set(map(self.table.name_in_manifest, paths)), set(wanted), "the files in the manifests")
            self.check_content(self.read("GET", paths[-1], Credentials.vended(loaded)).data)

        return Request(self.load_table, check)

    def file_read(self) -> Request:
        """The HEAD and the GET of a data file, with the credentials of a load."""
        loaded = json.loads(self.load_table().data)
        path, credentials = self.data_paths(loaded)[0], Credentials.vended(loaded)

        def send() -> Any:
            self.read("HEAD", path, credentials)
            return self.read("GET", path, credentials)

        return Request(send, lambda response: self.check_content(response.data))
