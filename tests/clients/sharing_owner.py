"""A share as its owner manages it and a recipient reads it."""

import json
import uuid
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import delta_sharing
import pyarrow as pa
import pytest
import requests
from conftest import ACCESS_KEY, ENDPOINT, SECRET_KEY
from pyiceberg.catalog import Catalog, load_catalog


def named(*names: str) -> pa.Table:
    return pa.table({"name": pa.array(names, pa.string())})


class Share:
    """All its tables are in the schema `s`."""

    def __init__(self, cli: Any, folder: Path) -> None:
        self.cli, self.name = cli, f"share-{uuid.uuid4().hex[:12]}"
        self.path, self.profile_file = f"it/{self.name}", folder / f"{self.name}.share"
        self.profile: dict[str, str] = {}

    def create(self, spec: str, *options: str) -> str:
        """Creates it with a token, and returns what the command printed on stderr."""
        done = self.cli.run("table", "share", "create", self.path, "s", spec, *options)
        assert done.returncode == 0, done.stderr
        self.issue_token()
        return str(done.stderr)

    def issue_token(self) -> None:
        self.profile = self.cli.json("table", "share", "token", "create", self.path)[0]["profile"]
        self.profile_file.write_text(json.dumps(self.profile))

    def update(self, *options: str) -> None:
        self.cli("table", "share", "update", self.path, *options)

    def refusal(self, *options: str) -> str:
        """The error of an update, which must change nothing."""
        before = self.info()
        done = self.cli.run("table", "share", "update", self.path, *options)
        assert done.returncode != 0 and self.info() == before, done.stdout
        return str(done.stderr)

    def info(self) -> Any:
        return self.cli.json("table", "share", "info", self.path)[0]

    def options(self) -> dict[str, Any]:
        return {table["name"]: table["options"] for schema in self.info()["schemas"] for table in schema["tables"]}

    def ask(self, tail: str, body: dict[str, Any] | None = None, **params: Any) -> requests.Response:
        url = f"{self.profile['endpoint']}/shares/{self.name}/schemas/s/{tail}"
        headers = {"Authorization": f"Bearer {self.profile['bearerToken']}"}
        return requests.request("GET" if body is None else "POST", url, json=body, params=params, headers=headers, timeout=60)

    def query(self, **body: Any) -> list[Any]:
        response = self.ask("tables/t/query", body)
        assert response.ok, response.text
        return [json.loads(line) for line in response.text.splitlines()]

    def tables(self) -> list[str]:
        return sorted(table.name for table in delta_sharing.SharingClient(str(self.profile_file)).list_all_tables())

    def url(self, table: str = "t") -> str:
        return f"{self.profile_file}#{self.name}.s.{table}"

    def read(self, table: str = "t", **how: Any) -> list[str]:
        return sorted(delta_sharing.load_as_pandas(self.url(table), **how)["name"])

    def iceberg(self) -> Any:
        catalog = load_catalog("shared", type="rest", uri=self.profile["icebergEndpoint"], warehouse=self.name,
                               token=self.profile["bearerToken"])
        return catalog.load_table("s.t")


@pytest.fixture
def share(cli: Any, tmp_path: Path) -> Iterator[Share]:
    made = Share(cli, tmp_path)
    yield made
    cli.run("table", "share", "remove", made.path)


@pytest.fixture
def namespace(warehouse: str) -> tuple[Catalog, str]:
    """The owner's catalog, and a new namespace in it."""
    catalog = load_catalog("own", type="rest", uri=f"{ENDPOINT}/_iceberg", warehouse=warehouse, credential=f"{ACCESS_KEY}:{SECRET_KEY}")
    name = f"n{uuid.uuid4().hex[:8]}"
    catalog.create_namespace(name)
    return catalog, name
