"""Models of the Delta Sharing connectors of Power BI and Tableau: their requests, and what they assume of the responses.

A model raises `RefusedError` for an error response, and fails an assertion on a response that the connector can't use.
"""

import io
import json
import uuid
from typing import Any
from urllib.parse import urlsplit

import pyarrow as pa
import pyarrow.parquet as pq
import requests
from pyroaring import BitMap64

Rows = list[dict[str, Any]]
READER_FEATURES = "readerfeatures=deletionvectors,columnmapping"
PARTITION_TYPES = {"string": pa.string(), "long": pa.int64(), "integer": pa.int32(), "date": pa.date32(), "boolean": pa.bool_()}


class RefusedError(Exception):
    """The status and the message of an error response."""


class Connector:
    """Both connectors put names into URLs without encoding them."""

    agent = ""

    def __init__(self, profile: dict[str, Any], verify: str | bool = True) -> None:
        self.endpoint, self.token, self.verify = profile["endpoint"], profile.get("bearerToken"), verify

    def send(self, path: str, body: dict[str, Any] | None = None, capabilities: str | None = None) -> list[Any]:
        """The JSON lines of a response."""
        headers = {"User-Agent": self.agent}
        if self.token:
            headers["Authorization"] = f"Bearer {self.token}"
        if capabilities:
            headers["delta-sharing-capabilities"] = capabilities
        method = "GET" if body is None else "POST"
        response = requests.request(method, f"{self.endpoint}/{path}", json=body, headers=headers, verify=self.verify, timeout=100)
        if not response.ok:
            raise RefusedError(f"{response.status_code}: {response.json()['message']}")
        return [json.loads(line) for line in response.content.splitlines()]

    def download(self, url: str) -> bytes:
        response = requests.get(url, verify=self.verify, timeout=100)
        response.raise_for_status()
        return bytes(response.content)

    def parquet(self, url: str) -> pa.Table:
        return pq.ParquetFile(io.BytesIO(self.download(url))).read()

    def names(self, path: str) -> list[str]:
        raise NotImplementedError

    def tables(self) -> list[tuple[str, str, str]]:
        """What its navigator shows."""
        return [
            (share, schema, table)
            for share in self.names("shares")
            for schema in self.names(f"shares/{share}/schemas")
            for table in self.names(f"shares/{share}/schemas/{schema}/tables")
        ]


class PowerBi(Connector):
    """After `read`, `format` is the response format that it got."""

    agent = "Delta-Sharing-PowerBI/1.1.2"
    format = ""

    def sign_in_endpoints(self) -> tuple[str, str]:
        """Where its OAuth sign-in goes. It has no token yet."""
        assert not self.token
        (document,) = self.send("oidc/.well-known/openid-configuration")
        return document["authorization_endpoint"], document["token_endpoint"]

    def names(self, path: str) -> list[str]:
        """It sends no page size and follows no token."""
        (page,) = self.send(path)
        assert page.get("items") != [], "an empty array has no column 'name'"
        return [item["name"] for item in page.get("items", [])]

    def read(self, share: str, schema: str, table: str) -> Rows:
        path = f"shares/{share}/schemas/{schema}/tables/{table}"
        protocol = self.send(f"{path}/metadata", capabilities=f"responseformat=parquet,delta;{READER_FEATURES}")[0]["protocol"]
        self.format = "delta" if "deltaProtocol" in protocol else "parquet"
        capabilities = f"responseformat=delta;{READER_FEATURES}" if self.format == "delta" else None
        _, metadata, *lines = self.send(f"{path}/query", {"limitHint": 1_000_000}, capabilities)
        if self.format == "delta":
            return self.read_delta(metadata["metaData"]["deltaMetadata"], [line["file"]["deltaSingleAction"]["add"] for line in lines])
        columns = {field["name"]: field for field in json.loads(metadata["metaData"]["schemaString"])["fields"]}
        return [row for line in lines for row in self.rows(line["file"]["url"], line["file"]["partitionValues"], columns)]

    def read_delta(self, metadata: dict[str, Any], adds: list[dict[str, Any]]) -> Rows:
        """It builds a Delta table in one folder, in which each file has the last segment of its URL as its name."""
        mode = metadata["configuration"].get("delta.columnMapping.mode")
        assert mode != "id", "Power Query maps columns by name only"
        urls = [add["path"] for add in adds] + [add["deletionVector"]["pathOrInlineDv"] for add in adds if "deletionVector" in add]
        assert len({file_name(url) for url in urls}) == len(urls), "two files have the same name"
        fields = json.loads(metadata["schemaString"])["fields"]
        columns = {field["metadata"]["delta.columnMapping.physicalName"] if mode == "name" else field["name"]: field for field in fields}
        rows: Rows = []
        for add in adds:
            deleted = self.deleted(add["deletionVector"]) if "deletionVector" in add else set()
            rows += [row for at, row in enumerate(self.rows(add["path"], add["partitionValues"], columns)) if at not in deleted]
        return rows

    def deleted(self, vector: dict[str, Any]) -> set[int]:
        """Every vector is taken for a URL, and found again by the UUID in its name."""
        url = vector["pathOrInlineDv"]
        assert url.startswith("http"), "the vector is inline"
        named = file_name(url).removeprefix("deletion_vector_").removesuffix(".bin")
        assert file_name(url) == f"deletion_vector_{uuid.UUID(named)}.bin"
        # A length comes before the vector, which begins with a magic number.
        record = self.download(url)[vector["offset"] + 4:][:vector["sizeInBytes"]]
        return set(BitMap64.deserialize(record[4:]))

    def rows(self, url: str, partition: dict[str, str | None], columns: dict[str, Any]) -> Rows:
        """`columns` are the schema's fields by their names in files. One that the file lacks is null."""
        constants = {name: pa.scalar(text, pa.string()).cast(PARTITION_TYPES[columns[name]["type"]]).as_py()
                     for name, text in partition.items()}
        stored = [row | constants for row in self.parquet(url).to_pylist()]
        return [{field["name"]: row.get(name) for name, field in columns.items()} for row in stored]


class Tableau(Connector):
    agent = "Delta-Sharing-Tableau/1.0.1"

    def names(self, path: str) -> list[str]:
        """In pages of ten."""
        pages = self.send(f"{path}?maxResults=10")
        while token := pages[-1].get("nextPageToken"):
            pages += self.send(f"{path}?maxResults=10&pageToken={token}")
        return [item["name"] for page in pages for item in page.get("items", [])]

    def read(self, share: str, schema: str, table: str) -> Rows:
        """It loads the files alone: neither the schema nor the partition values."""
        lines = self.send(f"shares/{share}/schemas/{schema}/tables/{table}/query", {})
        files = [self.parquet(line["file"]["url"]) for line in lines[2:]]
        assert len({frozenset(file.column_names) for file in files}) <= 1, "the files have different columns"
        return [row for file in files for row in file.to_pylist()]


def file_name(url: str) -> str:
    return urlsplit(url).path.rpartition("/")[2]
