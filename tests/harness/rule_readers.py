"""A recipient who reads a table with every client, and the rows that DuckDB computes for a rule."""

import io
import json
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import boto3
import delta_sharing
import duckdb
import polars
import pyarrow as pa
import pyarrow.parquet as pq
import requests
from pyiceberg.catalog import load_catalog

from harness import duck
from harness.share_views import FORMATS, urls_in

Rows = list[dict[str, Any]]


def rows_of(table: pa.Table) -> Rows:
    return sorted(table.to_pylist(), key=lambda row: row["id"])


def oracle(source: pa.Table, query: str, *arguments: Any) -> Rows:
    """`query` reads the table `source`."""
    with duckdb.cursor() as connection:
        connection.execute("SET TimeZone = 'UTC'").register("source", source)
        return rows_of(connection.execute(query, arguments).to_arrow_table())


def redacted(text: str) -> str:
    """The SQL for the mask `redact` of an expression."""
    return f"regexp_replace(regexp_replace({text}, '[^0-9(),.@-]', 'x', 'g'), '[0-9]', 'n', 'g')"


def texts_of(data: bytes) -> Iterator[str]:
    """A file's bytes. For Parquet, rows stand for the pages, in which compression can join parts of two markers."""
    if data.startswith(b"PAR1"):
        file = pq.ParquetFile(io.BytesIO(data))
        yield f"{file.read().to_pylist()} {file.metadata.to_dict()}"
        data = data[sum(column["total_compressed_size"] for group in file.metadata.to_dict()["row_groups"] for column in group["columns"]):]
    yield data.decode("latin-1")


def iceberg_texts(loaded: Any) -> Iterator[str]:
    """The same for all files of a table that PyIceberg has loaded."""
    manifests = loaded.current_snapshot().manifests(loaded.io)
    files = [entry.data_file for manifest in manifests for entry in manifest.fetch_manifest_entry(loaded.io)]
    yield from [f"{dict(file.lower_bounds or {})} {dict(file.upper_bounds or {})} {file.partition} {file.file_path}" for file in files]
    uris = [loaded.metadata_location, loaded.current_snapshot().manifest_list, *(manifest.manifest_path for manifest in manifests)]
    for uri in uris + [file.file_path for file in files]:
        with loaded.io.new_input(uri).open() as stream:
            yield from texts_of(stream.read())


def vended(table: Any) -> Any:
    """An S3 client with the credentials of a table that PyIceberg has loaded."""
    config = table.io.properties
    return boto3.client("s3", endpoint_url=config["s3.endpoint"], region_name="us-east-1", aws_access_key_id=config["s3.access-key-id"],
                        aws_secret_access_key=config["s3.secret-access-key"], aws_session_token=config["s3.session-token"])


def status_of(s3: Any, uri: str) -> int:
    bucket, key = uri.removeprefix("s3://").split("/", 1)
    try:
        s3.get_object(Bucket=bucket, Key=key)["Body"].read()
    except s3.exceptions.ClientError as error:
        return int(error.response["ResponseMetadata"]["HTTPStatusCode"])
    return 200


def data_files(table: Any) -> list[str]:
    return [task.file.file_path for task in table.scan().plan_files()]


class Reader:
    """Reads the schema `s` of a share with a bearer token."""

    def __init__(self, endpoint: str, share: str, token: str, folder: Path) -> None:
        self.endpoint, self.share, self.token, self.profile = endpoint, share, token, folder / f"{id(self)}.share"
        profile = {"shareCredentialsVersion": 1, "endpoint": f"{endpoint}/_delta-sharing/v1", "bearerToken": token}
        self.profile.write_text(json.dumps(profile))

    def ask(self, table: str, tail: str = "query", capabilities: str = FORMATS[0], agent: str = "", **body: Any) -> requests.Response:
        url = f"{self.endpoint}/_delta-sharing/v1/shares/{self.share}/schemas/s/tables/{table}/{tail}"
        headers = {"Authorization": f"Bearer {self.token}", "delta-sharing-capabilities": capabilities}
        headers |= {"User-Agent": agent} if agent else {}
        is_query = tail == "query"
        return requests.request("POST" if is_query else "GET", url, json=body if is_query else None, headers=headers, timeout=120)

    def lines(self, table: str, kind: str = "file", tail: str = "query", **body: Any) -> list[Any]:
        response = self.ask(table, tail, **body)
        assert response.ok, response.text
        return [line[kind] for line in map(json.loads, response.text.splitlines()) if kind in line]

    def url(self, table: str) -> str:
        return f"{self.profile}#{self.share}.s.{table}"

    def pandas(self, table: str, **options: Any) -> Rows:
        return rows_of(pa.Table.from_pandas(delta_sharing.load_as_pandas(self.url(table), **options), preserve_index=False))

    def catalog(self) -> Any:
        return load_catalog("shared", type="rest", uri=f"{self.endpoint}/_iceberg-sharing", warehouse=self.share, token=self.token)

    def iceberg(self, table: str) -> Any:
        return self.catalog().load_table(f"s.{table}")

    def rows(self, table: str) -> Rows:
        """The same in both response formats and at the Iceberg endpoint."""
        rows = rows_of(self.iceberg(table).scan().to_arrow())
        for is_delta in False, True:
            found = self.pandas(table, use_delta_format=is_delta)
            assert found == rows, (is_delta, found, rows)
        return rows

    def ids(self, table: str) -> list[int]:
        return [row["id"] for row in self.rows(table)]

    def duckdb(self, table: str, where: str = "true") -> Rows:
        with duck.connect() as connection:
            host = self.endpoint.removeprefix("http://")
            connection.execute(f"CREATE SECRET (TYPE s3, ENDPOINT '{host}', USE_SSL false, URL_STYLE path)")
            connection.execute(f"ATTACH '{self.share}' AS shared (TYPE iceberg, ENDPOINT '{self.endpoint}/_iceberg-sharing', "
                               f"TOKEN '{self.token}')")
            return rows_of(connection.execute(f"SELECT * FROM shared.s.{table} WHERE {where}").to_arrow_table())

    def polars(self, table: str) -> Rows:
        return rows_of(polars.scan_iceberg(self.iceberg(table)).collect().to_arrow())

    def markers(self, table: str) -> set[str]:
        """The words that begin with MK in the responses of all routes, and in all files that they lead to."""
        routes: list[tuple[str, dict[str, Any]]] = [
            ("metadata", {}), ("query", {}), ("query", {"version": 1}), ("query", {"startingVersion": 0}),
            ("changes?startingVersion=0", {})]
        texts = [self.ask(table, tail, capabilities, **body).text for capabilities in FORMATS for tail, body in routes]
        urls = {url.split("?")[0]: url for text in texts for line in text.splitlines() for url in urls_in(json.loads(line))}
        texts += [self.ask(table, tail).text for tail in ("details", "sample")]
        for url in urls.values():
            download = requests.get(url, timeout=60)
            assert download.ok, download.text
            texts += texts_of(download.content)
        texts += iceberg_texts(self.iceberg(table))
        return set(re.findall(r"MK[a-z]+\d{5}", "\n".join(texts)))
