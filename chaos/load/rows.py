"""Racing writers of a shared Iceberg table: each commit is a snapshot on top of the one that was seen, with a row in a file of its own.

The history has them as it has commits to a Delta table: to recipients both are the same.
"""

import urllib.parse

from history import NO_ANSWER
from load.clients import numbers
from load.rest import NAMESPACE, SCHEMA, TABLES
from load.snapshots import Snapshots, appends, head
from load.tables import ATTEMPTS, COMMITS_A_TABLE

# Only the newest files of metadata are kept, as many writers want it: a reader may come for one that is going away.
PROPERTIES = {"write.metadata.delete-after-commit.enabled": "true", "write.metadata.previous-versions-max": "3"}


class Rows:
    """`tables` are those of Delta, whose recipients read these too."""

    def __init__(self, rest, chance, tables):
        self.rest, self.chance, self.tables, self.snapshots = rest, chance, tables, Snapshots(self.put)
        self.names, self.made, self.commits = [], 0, 0

    def begin(self):
        self.names, self.snapshots = [], Snapshots(self.put)
        for _ in range(ATTEMPTS):
            if not self.names:
                self.begin_table()
        assert self.names, "no Iceberg table can be made and shared"

    def put(self, location, content):
        place = urllib.parse.urlsplit(location)
        self.rest.clients.s3[self.rest.clients.pick().name].put_object(Bucket=place.netloc, Key=place.path[1:], Body=content)

    # ---- writing

    def begin_table(self):
        """Makes the next table together with its first row, and shares it; the one before goes on until that is done."""
        self.made += 1
        name, staged = f"i{self.made}", {}
        body = {"name": name, "schema": SCHEMA, "properties": PROPERTIES, "stage-create": True}
        self.rest.change("stage", name, "POST", TABLES, body, found=lambda content: staged.update(content["metadata"]) or {})
        if not staged:
            return
        updates = [{"action": "assign-uuid", "uuid": staged["table-uuid"]}, {"action": "set-location", "location": staged["location"]},
                   {"action": "add-schema", "schema": SCHEMA}, {"action": "set-current-schema", "schema-id": -1},
                   {"action": "set-properties", "updates": PROPERTIES}]
        if self.commit(name, staged, {"type": "assert-create"}, updates)["result"] != "ok":
            return
        table = {"schema": "s", "name": name, "sourceType": "uniform", "warehouse": self.rest.warehouse, "namespace": NAMESPACE, "table": name}
        if self.tables.share(table):
            self.names.append(name)

    def append(self):
        """A row on top of what some node says that there is."""
        name, seen = self.names[-1], {}
        self.read(self.rest.clients.pick(), name, seen)
        if seen:
            self.commit(name, seen, {"type": "assert-ref-snapshot-id", "ref": "main", "snapshot-id": head(seen)})
            self.commits += 1
            if self.commits % COMMITS_A_TABLE == 0:
                self.begin_table()

    def commit(self, name, table, requirement, updates=()):
        """Whoever gets no answer asks again: a commit that was made must never be refused, or its files would be deleted."""
        number = next(numbers)
        value = f"a{number}"
        try:
            snapshot = self.snapshots.append(table, number, value)
        except NO_ANSWER:
            # Files that nobody knows of. What is wrong with objects is found elsewhere.
            return {"result": "fail"}
        updates = [*updates, {"action": "add-snapshot", "snapshot": snapshot},
                   {"action": "set-snapshot-ref", "ref-name": "main", "type": "branch", "snapshot-id": number}]
        return self.rest.change("append", name, "POST", f"{TABLES}/{name}", {"requirements": [requirement], "updates": updates},
                                once=self.chance.random() < 0.7, value=value)

    # ---- reading

    def look(self, node):
        self.read(node, self.names[-1])

    def read(self, node, name, seen=None):
        """Which appends there are. `seen` gets the metadata."""
        def found(told, _, content):
            if told["result"] != "ok":
                return {}
            (seen if seen is not None else {}).update(content["metadata"])
            values, torn = appends(content["metadata"])
            return {"versions": list(range(len(values))), "values": dict(enumerate(values))} | ({"torn": torn} if torn else {})
        return self.rest.read(node, "log", name, f"{TABLES}/{name}", found)

    def query(self):
        self.tables.query(self.chance.choice(self.names[-2:]))

    def read_everywhere(self):
        return [self.read(node, name) for node in self.rest.clients.nodes for name in self.names]
