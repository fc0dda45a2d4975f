"""Shares tables with options, reads them by every route, and writes Delta logs with features that no Python writer has."""

import io
import json
import uuid
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq
import requests

from harness.delta_fixture import put_commit
from harness.iceberg_tables import Rows, read

FORMATS = ["responseformat=parquet", "responseformat=delta;readerfeatures=deletionvectors,columnmapping,timestampntz"]


class Shared:
    """The table `s.t` in a share of its own. `cli` runs a command and returns its output."""

    def __init__(self, cli: Any, folder: Path, source: str, *options: str) -> None:
        self.cli, self.name = cli, f"v{uuid.uuid4().hex[:12]}"
        cli("table", "share", "create", f"it/{self.name}", "s", f"t:{source}", *options)
        self.profile = json.loads(cli("table", "share", "token", "create", f"it/{self.name}", "--json"))["profile"]
        path = folder / f"{self.name}.share"
        path.write_text(json.dumps(self.profile))
        self.url = f"{path}#{self.name}.s.t"
        self.headers = {"Authorization": f"Bearer {self.profile['bearerToken']}"}

    def update(self, *options: str) -> None:
        self.cli("table", "share", "update", f"it/{self.name}", "--table", "s/t", *options)

    def request(self, tail: str, body: dict[str, Any] | None = None, capabilities: str = FORMATS[0]) -> requests.Response:
        url = f"{self.profile['endpoint']}/shares/{self.name}/schemas/s/tables/t{tail}"
        headers = self.headers | {"delta-sharing-capabilities": capabilities}
        return requests.request("GET" if body is None else "POST", url, json=body, headers=headers, timeout=120)

    def files(self, **body: Any) -> list[dict[str, Any]]:
        response = self.request("/query", body)
        assert response.ok, response.text
        return [line["file"] for line in map(json.loads, response.text.splitlines()) if "file" in line]

    def rewritten(self) -> list[bool]:
        """For each file whether it is a copy, those first."""
        return sorted(("/_lakeport/rewritten/" in file["url"] for file in self.files()), reverse=True)

    def rows(self, **options: Any) -> Rows:
        """What the Python client reads, which must be the same in both formats."""
        rows = read(self.url, use_delta_format=False, **options)
        assert read(self.url, use_delta_format=True, **options) == rows
        return rows

    def responses(self) -> Iterator[requests.Response]:
        """Of all routes that describe the table, in both formats, refusals too."""
        latest = int(self.request("/version").headers["delta-table-version"])
        requests_: list[tuple[str, dict[str, Any] | None]] = [
            ("", None), ("/metadata", None), ("/query", {}), ("/query", {"includeRefreshToken": True, "maxFiles": 1}),
            ("/query", {"startingVersion": 0}), ("/changes?startingVersion=0", None), ("/temporary-table-credentials", {}),
            ("/changes?startingVersion=0&includeHistoricalMetadata=true", None),
        ]
        for version in range(latest + 1):
            requests_ += [(f"/metadata?version={version}", None), ("/query", {"version": version})]
        for capabilities in FORMATS:
            for tail, body in requests_:
                yield self.request(tail, body, capabilities)

    def everything(self) -> str:
        """All that the routes say, and the bytes, rows and footers of all files that they name."""
        texts = [response.text for response in self.responses()]
        lines = (json.loads(line) for text in texts for line in text.splitlines())
        urls = {url.split("?")[0]: url for line in lines for url in urls_in(line)}
        for url in urls.values():
            download = requests.get(url, timeout=60)
            assert download.ok, download.text
            texts += [download.content.decode("latin-1"), str(download.headers)]
            if download.content.startswith(b"PAR1"):
                file = pq.ParquetFile(io.BytesIO(download.content))
                texts += [str(file.read().to_pylist()), str(file.metadata.to_dict())]
        return "\n".join(texts)


def urls_in(value: Any) -> Iterator[str]:
    if isinstance(value, dict):
        for inner in value.values():
            yield from urls_in(inner)
    elif isinstance(value, str) and "X-Amz-Signature" in value:
        yield value


@contextmanager
def sharing(cli: Any, folder: Path) -> Iterator[Any]:
    """Yields `share(source, *options)`, and removes the shares afterwards."""
    made: list[Shared] = []

    def share(source: str, *options: str) -> Shared:
        made.append(Shared(cli, folder, source, *options))
        return made[-1]

    yield share
    for shared in made:
        cli("table", "share", "remove", f"it/{shared.name}")


def field(name: str, kind: Any, number: int = 0, **metadata: Any) -> dict[str, Any]:
    """With a number, a mapped column whose physical name is `col-NUMBER`."""
    mapping = {"delta.columnMapping.id": number, "delta.columnMapping.physicalName": f"col-{number}"} if number else {}
    return {"name": name, "type": kind, "nullable": True, "metadata": mapping | metadata}


class Log:
    """A Delta table with a change data feed, written action by action."""

    def __init__(self, s3: Any, bucket: str, features: Sequence[str], properties: dict[str, str] | None = None) -> None:
        self.s3, self.bucket, self.prefix, self.id = s3, bucket, uuid.uuid4().hex[:8], str(uuid.uuid4())
        self.source, self.version = f"delta:{bucket}:{self.prefix}", -1
        self.properties = {"delta.enableChangeDataFeed": "true"} | (properties or {})
        self.protocol = {"minReaderVersion": 3, "minWriterVersion": 7, "readerFeatures": list(features),
                         "writerFeatures": [*features, "changeDataFeed"]}

    def metadata(self, fields: list[dict[str, Any]], partitions: Iterable[str] = ()) -> dict[str, Any]:
        return {"metaData": {"id": self.id, "format": {"provider": "parquet", "options": {}}, "partitionColumns": list(partitions),
                             "schemaString": json.dumps({"type": "struct", "fields": fields}), "configuration": self.properties}}

    def file(self, rows: pa.Table, **partition: str | None) -> dict[str, Any]:
        data, path = io.BytesIO(), f"{uuid.uuid4()}.parquet"
        pq.write_table(rows, data)
        self.s3.put_object(Bucket=self.bucket, Key=f"{self.prefix}/{path}", Body=data.getvalue())
        return {"path": path, "partitionValues": partition, "size": data.tell(), "dataChange": True, "modificationTime": 1700000000000}

    def commit(self, *actions: dict[str, Any]) -> None:
        self.version += 1
        first = [{"protocol": self.protocol}] if self.version == 0 else []
        put_commit(self.s3, self.bucket, self.prefix, self.version, [*first, *actions])
