"""A warehouse with tables of both formats, and users who have nothing but grants, for the tests of Unity Catalog's API."""

import contextlib
import json
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import boto3
import requests
from botocore.config import Config

from harness.no_network import no_network
from harness.store import ROOT, Store

API = "/_unity/api/2.1/unity-catalog"
# The Delta tables lie outside the warehouse, and one folder's name begins with the other's.
TABLES = """
import pyarrow as pa
from deltalake import write_deltalake
from pyiceberg.catalog import load_catalog

rows = pa.table({"id": [1, 2], "region": ["eu", "us"]})
write_deltalake("s3://data/gold/orders", rows, partition_by=["region"], storage_options=OPTIONS)
write_deltalake("s3://data/gold/orders_secret", rows, storage_options=OPTIONS)
catalog = load_catalog("lake", uri=f"{ENDPOINT}/_iceberg", warehouse="lake", credential=CREDENTIAL)
for namespace in "sales", "hr", "scratch":
    catalog.create_namespace(namespace)
for name in "sales.customers", "hr.salaries":
    catalog.create_table(name, rows.schema).append(rows)
"""
DUCKDB = """
import importlib, pathlib, duckdb

connection = duckdb.connect(config={"allow_unsigned_extensions": "true", "autoinstall_known_extensions": "false"})
for name in "httpfs", "avro", "iceberg", "delta", "unity_catalog":
    folder = pathlib.Path(importlib.import_module(f"duckdb_extension_{name}").__file__).parent
    connection.execute(f"LOAD '{next(folder.rglob('*.duckdb_extension'))}'")
def sql(text):
    return connection.execute(text).fetchall()
"""
# A script prints its result last. It ends at once, because deltalake's threads can abort an exiting interpreter.
HELPERS = """
import json, os
def refusal(call):
    try:
        call()
    except Exception as error:
        return str(error)
    raise AssertionError("it was not refused")
def result(*values):
    print(json.dumps(values), flush=True)
    os._exit(0)
"""


class User:
    def __init__(self, store: Store, alias: str, key: str, secret: str) -> None:
        self.store, self.alias, self.key, self.secret = store, alias, key, secret
        self.token = self.ask_for_token().json()["access_token"]

    def ask_for_token(self, **form: Any) -> requests.Response:
        return requests.post(f"{self.store.endpoint}/_unity/oidc/v1/token", {"grant_type": "client_credentials"} | form,
                             auth=(self.key, self.secret), timeout=60)

    def call(self, method: str, path: str, body: Any = None, **query: Any) -> requests.Response:
        return requests.request(method, f"{self.store.endpoint}{API}{path}", params=query, json=body,
                                headers={"Authorization": f"Bearer {self.token}"}, timeout=60)

    def ok(self, method: str, path: str, body: Any = None, **query: Any) -> Any:
        response = self.call(method, path, body, **query)
        assert response.status_code == 200, response.text
        return response.json()

    def refused(self, method: str, path: str, body: Any = None, **query: Any) -> tuple[int, str, str]:
        response = self.call(method, path, body, **query)
        assert set(response.json()) == {"error_code", "message"}, response.text
        return response.status_code, response.json()["error_code"], response.json()["message"]

    def config(self, *flags: str) -> str:
        return self.store.cli("table", "config", f"{self.alias}/lake", *flags).stdout

    def duckdb(self, *flags: str) -> str:
        """Python that runs the printed SQL, but for where the extensions come from."""
        lines = self.config("--duckdb", *flags).splitlines()
        return "sql({!r})\n".format("\n".join(line for line in lines if not line.startswith(("INSTALL", "LOAD"))))


class Lake:
    def __init__(self, store: Store) -> None:
        self.store = store
        store.cli("table", "warehouse", "create", "it/lake")
        store.s3().create_bucket(Bucket="data")
        self.as_root(f"{TABLES}\nresult()")
        for name in "orders", "orders_secret":
            self.register(f"sales/{name}", f"s3://data/gold/{name}")
        self.root = User(store, "it", ROOT, ROOT)
        self.analyst = self.user("analyst", {"sales/orders": "read", "sales/customers": "read"})
        self.engineer = self.user("engineer", {"scratch": "write"})

    def register(self, name: str, location: str) -> None:
        self.store.cli("table", "register", f"it/lake/{name}", "--location", location, "--yes")

    def user(self, name: str, grants: dict[str, str]) -> User:
        self.store.cli("admin", "user", "create", "it", name)
        (key,) = self.store.cli_json("admin", "key", "create", "it", name)
        for target, level in grants.items():
            self.store.cli("table", "grant", f"it/lake/{target}", name, level, "--yes")
        self.store.cli("alias", "set", name, self.store.endpoint, key["accessKey"], key["secretKey"])
        return User(self.store, name, key["accessKey"], key["secretKey"])

    def run(self, script: str) -> Any:
        """Runs Python without any credentials in its environment, and returns what it passes to `result`."""
        home = self.store.home / "client"
        home.mkdir(exist_ok=True)
        env = {"HOME": str(home), "AWS_EC2_METADATA_DISABLED": "true", "DO_NOT_TRACK": "true"}
        done = subprocess.run([sys.executable, "-"], input=HELPERS + script, env=env, cwd=home,
                              capture_output=True, text=True, timeout=300)
        assert done.returncode == 0, done.stderr[-4000:]
        return json.loads(done.stdout.splitlines()[-1])

    def as_root(self, script: str) -> Any:
        values = self.store.storage_options(), self.store.endpoint, f"{ROOT}:{ROOT}"
        return self.run(f"OPTIONS, ENDPOINT, CREDENTIAL = {values!r}\n{script}")

    def ids(self, location: str) -> list[int]:
        """Reads a table by its location and with root's keys, so without the catalog."""
        return self.as_root(f"from deltalake import DeltaTable\ntable = DeltaTable({location!r}, storage_options=OPTIONS)\n"
                            "result(*sorted(table.to_pyarrow_dataset().to_table()['id'].to_pylist()))")


def s3_with(vended: dict[str, Any]) -> Any:
    keys = vended["aws_temp_credentials"]
    return boto3.client("s3", "us-east-1", endpoint_url=keys["access_point"], aws_access_key_id=keys["access_key_id"],
                        aws_secret_access_key=keys["secret_access_key"], aws_session_token=keys["session_token"],
                        config=Config(retries={"max_attempts": 0}))


@contextlib.contextmanager
def isolated_lake(home: Path) -> Iterator[Lake]:
    with no_network(), contextlib.closing(Store(home, n_drives=1)) as store:
        yield Lake(store.start())
