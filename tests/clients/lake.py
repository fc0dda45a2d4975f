"""A warehouse that a foreign engine writes into, and everybody who must read just what it wrote."""

import json
import time
from pathlib import Path

import boto3
import delta_sharing
import pandas
from pyiceberg.catalog import load_catalog

from harness import duck
from spark_reads import PASSWORD, USER

WAREHOUSE = "lake"
# How long files that were purged may take to go.
GONE_WITHIN_S = 30


def plain(value):
    """The same for everything that is missing, and for everything that is a list."""
    if isinstance(value, dict):
        return {name: plain(inner) for name, inner in value.items()}
    if hasattr(value, "tolist") or isinstance(value, list):
        return [plain(inner) for inner in value]
    return None if pandas.isna(value) else value


class Lake:
    """The warehouse, with the namespace `n`, and its readers. Each engine adds its name, `engine`, and how it reads, `by_engine`."""

    def __init__(self, store, home):
        self.store, self.home, self.failed = store, home, []
        store.run("alias", "set", "it", store.endpoint, USER, PASSWORD)
        store.run("table", "warehouse", "create", f"it/{WAREHOUSE}")
        store.run("table", "namespace", "create", f"it/{WAREHOUSE}/n")
        uri = f"{store.endpoint}/_iceberg"
        self.catalog = load_catalog("lake", type="rest", uri=uri, warehouse=WAREHOUSE, credential=f"{USER}:{PASSWORD}")
        self.s3 = boto3.client("s3", endpoint_url=store.endpoint, aws_access_key_id=USER, aws_secret_access_key=PASSWORD,
                               region_name="us-east-1")
        self.profile = None

    def config(self, engine):
        """What the command line prints for it."""
        return self.store.run("table", "config", f"it/{WAREHOUSE}", f"--{engine}")

    def analyst(self):
        """The access key of somebody who may use tables and nothing else, and whom the catalog gives credentials for each."""
        self.store.run("admin", "user", "create", "it", "ada", "--policy", "tablesReadWrite")
        key = json.loads(self.store.run("admin", "key", "create", "it", "ada", "--json"))
        return key["accessKey"], key["secretKey"]

    # ---- who reads

    def by_pyiceberg(self, table):
        return self.catalog.load_table(f"n.{table}").scan().to_arrow().to_pylist()

    def by_duckdb(self, table):
        with duck.open_lake(self.store.endpoint, WAREHOUSE, USER, PASSWORD) as db:
            found = db.execute(f"SELECT * FROM lake.n.{table}")
            names = [column[0] for column in found.description]
            return [dict(zip(names, row)) for row in found.fetchall()]

    def by_recipient(self, table):
        return delta_sharing.load_as_pandas(f"{self.share(table)}#all.n.{table}").to_dict("records")

    def share(self, table):
        """Shares a table with everybody who has the profile."""
        spec = f"{table}:uniform:{WAREHOUSE}:n:{table}"
        if not self.profile:
            self.store.run("table", "share", "create", "it/all", "n", spec)
            token = json.loads(self.store.run("table", "share", "token", "create", "it/all", "--json"))
            self.profile = Path(self.home, "profile.share")
            self.profile.write_text(json.dumps(token["profile"]))
            self.shared = {table}
        elif table not in self.shared:
            self.store.run("table", "share", "update", "it/all", "--add", f"n:{spec}")
            self.shared.add(table)
        return self.profile

    def files(self, location):
        """How many objects lie in the place of a table."""
        bucket, _, folder = location.removeprefix("s3://").partition("/")
        return self.s3.list_objects_v2(Bucket=bucket, Prefix=f"{folder}/")["KeyCount"]

    def files_in_the_end(self, location):
        """The same once those that were purged have had time to go."""
        deadline = time.monotonic() + GONE_WITHIN_S
        while self.files(location) and time.monotonic() < deadline:
            time.sleep(0.1)
        return self.files(location)

    # ---- what is found

    def compare(self, what, table, expected, unreadable=()):
        readers = {self.engine: self.by_engine, "PyIceberg": self.by_pyiceberg, "DuckDB": self.by_duckdb,
                   "a recipient": self.by_recipient}
        expected = sorted(expected, key=lambda row: row["id"])
        for name, read in readers.items():
            if name in unreadable:
                continue
            try:
                found = sorted((plain(row) for row in read(table)), key=lambda row: row["id"])
            except Exception as error:  # whatever a client makes of what it can't read
                self.say(f"{what}, by {name}", False, f"{type(error).__name__}: {error}"[:500])
                continue
            self.say(f"{what}, by {name}", found == expected, f"{len(found)} rows, {len(expected)} expected")

    def equal(self, what, found, expected):
        self.say(what, found == expected, f"{found}"[:100] if found == expected else f"{found}, and not {expected}")

    def say(self, what, is_right, detail):
        print(f"{'ok    ' if is_right else 'FAILED'} {what}: {detail}", flush=True)
        if not is_right:
            self.failed.append(what)
