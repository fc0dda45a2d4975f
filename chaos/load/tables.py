"""Racing writers of Delta tables, and recipients who read them over Delta Sharing.

Every commit has one row and one file, with the name of its write in both, so that a reader knows which commits it sees.
"""

import json
import random

import bodies
import pyarrow as pa
import pyarrow.parquet as pq
from deltalake import CommitProperties, write_deltalake
from load import recipients
from load.clients import READ_TIMEOUT_S, numbers
from load.objects import BUCKETS
from load.recipients import SHARE

# Then the next table begins: every query names all files.
COMMITS_A_TABLE = 60
# A commit may lose the race of a leader's first moments.
ATTEMPTS = 3
# Commits that are read again with every look at a log.
READ_AGAIN = 5


class Tables:
    def __init__(self, clients, history, seed):
        self.clients, self.history, self.chance = clients, history, random.Random(f"{seed}/tables")
        # Tables of the round, and of the run.
        self.names, self.made, self.commits, self.token = [], 0, 0, None

    def prepare(self):
        node = self.clients.nodes[0]
        node.admin("POST", "shares", {"name": SHARE})
        self.token = node.admin("POST", f"shares/{SHARE}/tokens", {})["token"]

    def begin(self):
        """A new table, and none of the last round: its whole log is judged there."""
        self.names = []
        for _ in range(ATTEMPTS):
            if not self.names:
                self.begin_table()
        assert self.names, "no table can be made and shared"

    def start(self, load, pause):
        for n in range(2):
            load.start(f"writer{n}", lambda: self.append(self.names[-1]), pause + 1)
        load.start("reader", self.look, pause + 1)
        load.start("recipient", lambda: self.query(self.chance.choice(self.names[-2:])), pause + 1)

    # ---- writing

    def begin_table(self):
        """Makes the next table and shares it; the one before goes on until that is done."""
        self.made += 1
        name = f"t{self.made}"
        if self.append(name)["result"] != "ok":
            return
        if self.share(in_share(name)):
            self.names.append(name)

    def share(self, table):
        """Adds a table to the share, unless an earlier attempt has, and says whether it is there."""
        node = self.clients.pick()
        done = self.history.record(lambda: node.admin("PATCH", f"shares/{SHARE}", {"add": [table]}) and None,
                                   op="share", key=table["name"], node=node.name)
        return done["result"] == "ok" or done.get("status") == 409

    def append(self, name):
        """One commit. What went wrong inside the library is not told apart: it may have been done."""
        node, value = self.clients.pick(), f"a{next(numbers)}"
        options = node.storage_options() | {"timeout": f"{READ_TIMEOUT_S}s", "connect_timeout": "1s", "max_retries": "0"}

        def request():
            write_deltalake(f"s3://{bucket_of(name)}/{name}", pa.table({"value": [value]}), mode="append", storage_options=options,
                            commit_properties=CommitProperties(custom_metadata={"value": value}))
        done = self.history.record(request, op="append", key=name, value=value, node=node.name)
        self.commits += 1
        if self.commits % COMMITS_A_TABLE == 0:
            self.begin_table()
        return done

    # ---- reading

    def look(self):
        self.read_log(self.clients.pick(), self.names[-1], READ_AGAIN)

    def read_log(self, node, name, newest=0):
        """Which commits there are, and what the newest of them are."""
        s3, bucket, log = self.clients.s3[node.name], bucket_of(name), f"{name}/_delta_log/"

        def request():
            pages = s3.get_paginator("list_objects_v2").paginate(Bucket=bucket, Prefix=log)
            keys = [o["Key"] for page in pages for o in page.get("Contents", []) if o["Key"].endswith(".json")]
            versions = [int(key.removeprefix(log).removesuffix(".json")) for key in keys]
            return {"versions": versions, "values": {v: self.read_commit(s3, bucket, key) for v, key in list(zip(versions, keys))[-newest:]}}
        return self.history.record(request, op="log", key=name, node=node.name)

    def read_commit(self, s3, bucket, key):
        actions = [json.loads(line) for line in s3.get_object(Bucket=bucket, Key=key)["Body"].read().splitlines()]
        return next(action["commitInfo"]["value"] for action in actions if "commitInfo" in action)

    def query(self, name):
        """A recipient's query of a node, and a file of its answer from another."""
        node, file = self.clients.pick(), {}

        def ask():
            try:
                version, files = recipients.query(node, self.token, name)
            except recipients.Torn as torn:
                return {"torn": str(torn)}
            file["value"], file["is"] = self.chance.choice(list(files.items()))
            return {"version": version, "n_files": len(files), "digest": bodies.digest(files)}

        def fetch():
            rows = pq.read_table(pa.BufferReader(recipients.fetch(holder, file["is"]["url"]))).to_pydict()
            return {} if rows == {"value": [file["value"]]} else {"torn": f"a file of {file['value']} has {rows}"}

        done = self.history.record(ask, op="query", key=name, node=node.name)
        self.clients.learn(node, done)
        if file:
            holder = self.clients.pick()
            self.history.record(fetch, op="fetch", key=name, node=holder.name, of=node.name)

    def read_everywhere(self):
        return [self.read_log(node, name) for name in self.names for node in self.clients.nodes]


def in_share(table):
    """How an operator names it."""
    return {"schema": "s", "name": table, "sourceType": "delta", "bucket": bucket_of(table), "location": table}


def bucket_of(table):
    """One after the other has a table."""
    return BUCKETS[int(table.removeprefix("t")) % len(BUCKETS)]
