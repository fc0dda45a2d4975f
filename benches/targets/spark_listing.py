"""The requests with which Spark lists a million clean files of a share without options, beside an older binary.

The tables are logs without data files, so a listing that opened a file would fail.
"""

import json
import urllib.request
from collections.abc import Iterator
from functools import partial
from typing import Any

from parts.selective import Shared, s3_of
from runner import usage
from runner.context import Context, Fault, Server
from sharing import tables

from targets.figures import Figure, Report, alternate, compare

SIDES = "new", "old"
FILES = 1_000_000
RATIO_MIN = 0.9
ROUNDS = 5
# Those of the connector of Delta 4.4.
AGENT = "Delta-Sharing-Spark/1.4.1 Spark/4.1.2"
FEATURES = ("deletionVectors,columnMapping,timestampNtz,typeWidening-preview,typeWidening,variantType-preview,geospatial,variantType,"
            "variantShredding-preview,variantShredding")
# Other clients can misread these types, so their files may need a check.
TIMES: list[Any] = [{"name": kind, "type": kind, "nullable": True, "metadata": {}} for kind in ("timestamp", "date")]


def share(context: Context, server: Server, name: str, n_files: int) -> Shared:
    """The table `mapped` has column mapping, and no column has been dropped."""
    fields = [*tables.SCHEMA["fields"], *TIMES]
    protocol, properties = tables.PROTOCOL, {}
    if name == "mapped":
        fields = [field | {"metadata": {"delta.columnMapping.id": n, "delta.columnMapping.physicalName": field["name"]}}
                  for n, field in enumerate(fields, 1)]
        protocol = {"minReaderVersion": 2, "minWriterVersion": 5}
        properties = {"delta.columnMapping.mode": "name", "delta.columnMapping.maxColumnId": str(len(fields))}
    metadata = tables.metadata() | {"schemaString": json.dumps({"type": "struct", "fields": fields}), "configuration": properties}
    s3_of(server).create_bucket(Bucket=name)
    tables.upload(s3_of(server), name, "t", n_files, metadata, protocol)
    return Shared(context, server, f"{name}:delta:{name}:t", "n", options=())


def list_files(table: Shared, n_files: int) -> None:
    """Spark offers both response formats for the metadata, and queries in the one that the server chose."""
    def send(route: str, formats: str, body: bytes | None = None) -> Any:
        capabilities = f"responseformat={formats}" + f";readerfeatures={FEATURES}" * ("delta" in formats)
        headers = table.headers | {"User-Agent": AGENT, "delta-sharing-capabilities": capabilities}
        return urllib.request.urlopen(urllib.request.Request(f"{table.url}/{route}", body, headers))

    with send("metadata", "parquet,delta") as response:
        chosen = "delta" if b"deltaMetadata" in response.read() else "parquet"
    # The protocol, the metadata and the last line are not files.
    n_listed = -3
    with send("query", chosen, b'{"includeRefreshToken": true}') as response:
        while chunk := response.read1(1 << 20):
            n_listed += chunk.count(b"\n")
    if n_listed != n_files:
        raise Fault(f"{n_listed} files were listed instead of {n_files}")


def counted(server: Server, name: str) -> float:
    return sum(float(line.split()[-1]) for line in server.metrics().splitlines() if line.startswith(name))


def measure(context: Context, servers: list[Server]) -> Iterator[Figure]:
    n_files = 20_000 if context.quick else FILES

    def speed(report: Report) -> float:
        return float(n_files / report["seconds"])

    for name in "plain", "mapped":
        sides = [partial(usage.during, [server.process.pid], partial(list_files, share(context, server, name, n_files), n_files))
                 for server in servers]
        yield from compare(f"{name}, first listing, files/s", SIDES, [[side() for side in sides]], speed)
        rounds = alternate(context, *sides, n_rounds=ROUNDS)
        yield from compare(f"{name}, files/s", SIDES, rounds, speed, at_least=RATIO_MIN, raw=rounds)
        yield from compare(f"{name}, CPU µs per file", SIDES, rounds, lambda of: 1e6 * of["server_cpu_seconds"] / n_files)
    yield Figure("files copied", [counted(servers[0], "lakeport_sharing_rewrites_total")], at_most=0)
    yield Figure("files spliced", [counted(servers[0], "lakeport_sharing_spliced_files_total")], at_most=0)
