"""A recipient who takes whatever each route gives, and keeps the URLs and credentials."""

import json
import re
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any

from ..manifests import CONTENT, DELETED, FILE_PATH, STATUS, avro_records
from ..markers import decode, search, uncompressed, values
from ..server import Credentials, Server, describe, succeeded

# With the last line, an error during a response is reported in it, and the files before that can be read.
PARQUET_FORMAT = "includeendstreamaction=true"
DELTA_FORMAT = f"{PARQUET_FORMAT};responseformat=delta;readerfeatures=deletionvectors,columnmapping"
LOCATION = re.compile(rb"s3:/(/[\w./=-]+?\.(?:avro|parquet))")


@dataclass
class Result:
    """What one route gave."""

    route: str
    # The first request that failed.
    error: str | None = None
    # From anywhere in the responses and files; and from the rows of added files, with repetitions.
    markers: set[str] = field(default_factory=set)
    rows: list[str] = field(default_factory=list)
    version: int = -1
    table_id: str = ""
    # At the Iceberg endpoint: whether all files of the current snapshot were read, even if an earlier one failed.
    has_current_snapshot: bool = False

    def take(self, response: Any) -> bool:
        self.markers |= decode(response.data)
        if not succeeded(response):
            self.error = self.error or describe(response)
        return succeeded(response)


def files_in(line: dict[str, Any]) -> Iterator[tuple[str, bool]]:
    """The URL in a line of either response format, and whether the file adds rows."""
    for kind, content in line.items():
        for action, file in content.get("deltaSingleAction", {kind: content}).items():
            if url := file.get("url") or file.get("path"):
                yield url, action in ("file", "add")


class Recipient:
    """The holder of one token."""

    def __init__(self, server: Server, share: str, token: str) -> None:
        self.server, self.share, self.token = server, share, token
        self.agent = "loader/1.0"
        # The last URL for each content, and the last credentials from each route with their bucket.
        self.urls: dict[frozenset[str], str] = {}
        self.credentials: dict[str, tuple[str, Credentials]] = {}

    def call(self, method: str, path: str, body: Any = None, headers: dict[str, str] | None = None) -> Any:
        return self.server.send(method, path, body, {"authorization": f"Bearer {self.token}", "user-agent": self.agent} | (headers or {}))

    def sharing(self, method: str, path: str, body: Any = None, headers: dict[str, str] | None = None) -> Any:
        return self.call(method, f"/_delta-sharing/v1/shares/{self.share}/{path}", body, headers)

    def ask(self, schema: str, name: str, tail: str, body: Any = None, is_delta: bool = False) -> Result:
        """A request about a table, and the files that it lists."""
        result = Result(f"{self.share}.{schema}.{name} {tail} {'' if body is None else body} ({'delta' if is_delta else 'parquet'} format)")
        method, headers = "GET" if body is None else "POST", {"delta-sharing-capabilities": DELTA_FORMAT if is_delta else PARQUET_FORMAT}
        response = self.sharing(method, f"schemas/{schema}/tables/{name}/{tail}", body, headers)
        if not result.take(response):
            return result
        result.version = int(response.headers.get("delta-table-version", -1))
        for line in map(json.loads, response.data.splitlines()):
            result.error = result.error or line.get("endStreamAction", {}).get("errorMessage")
            if metadata := line.get("metaData"):
                result.table_id = metadata.get("deltaMetadata", metadata)["id"]
            for url, adds_rows in files_in(line):
                if result.take(file := self.server.send("GET", url, headers={"user-agent": self.agent})):
                    self.urls[frozenset(decode(file.data))] = url
                    result.rows += values(file.data) if adds_rows else ()
        return result

    def portal(self, schema: str, name: str) -> Result:
        result = Result(f"{self.share}.{schema}.{name} in the portal")
        for tail in "details", "sample":
            result.take(self.sharing("GET", f"schemas/{schema}/tables/{name}/{tail}"))
        return result

    def iceberg(self, schema: str, name: str) -> Result:
        """Loads a table at the Iceberg endpoint, and reads every file that its metadata leads to. The rows are the current snapshot's."""
        result = Result(f"{self.share}.{schema}.{name} at the Iceberg endpoint")
        response = self.call("GET", f"/_iceberg-sharing/v1/shares/{self.share}/namespaces/{schema}/tables/{name}",
                             headers={"x-iceberg-access-delegation": "vended-credentials"})
        if not result.take(response):
            return result
        loaded = response.json()
        credentials = Credentials.vended(loaded)
        self.credentials[result.route] = loaded["metadata"]["location"].split("/")[2], credentials

        def get(path: bytes) -> Any:
            return self.server.signed("GET", path.decode(), headers={"user-agent": self.agent}, credentials=credentials)

        result.markers |= decode(get(loaded["metadata-location"].removeprefix("s3:/").encode()).data)
        metadata, seen, removed = loaded["metadata"], set[bytes](), set[bytes]()
        current = [one for one in metadata.get("snapshots", []) if one["snapshot-id"] == metadata.get("current-snapshot-id")]
        for root, is_current in (json.dumps(current).encode(), True), (response.data, False):
            waiting = set(LOCATION.findall(root)) - seen
            while waiting:
                seen.add(path := waiting.pop())
                if not result.take(file := get(path)) or not path.endswith(b".avro"):
                    continue
                entries = {entry[FILE_PATH].removeprefix("s3:/").encode(): entry for entry in avro_records(file.data) if FILE_PATH in entry}
                waiting |= set(LOCATION.findall(uncompressed(file.data))) - entries.keys() - seen
                for path, entry in entries.items():
                    if entry[STATUS] == DELETED:
                        removed.add(path)
                    elif is_current or path not in seen:
                        seen.add(path)
                        if result.take(file := get(path)) and is_current and not entry.get(CONTENT):
                            result.rows += values(file.data)
            result.has_current_snapshot |= not result.error
        # No snapshot needs these, so they may be refused.
        for path in removed - seen:
            result.markers |= decode(get(path).data)
        return result

    def folder(self, path: str, bucket: str) -> Result:
        """Asks for the credentials of a table's folder or a volume."""
        result, response = Result(f"{self.share}/{path}"), self.sharing("POST", path)
        if succeeded(response):
            vended = response.json().get("credentials", response.json())["awsTempCredentials"]
            self.credentials[result.route] = bucket, Credentials(vended["accessKeyId"], vended["secretAccessKey"], vended["sessionToken"])
        else:
            result.error, result.markers = describe(response), search(response.data)
        return result
