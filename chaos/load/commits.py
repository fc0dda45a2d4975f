"""Commits to one Iceberg table or to several at once, and readers who look at the tables on every node.

Each commit leaves a mark of its own in all its tables, and its name as that of the newest: so one that was made again, behind others,
would be one more commit without one more mark.
"""

import threading

from load.clients import numbers
from load.rest import NAMESPACE, SCHEMA, TABLES

AT_ONCE = 3
# Then the next tables begin: every commit writes all marks anew.
COMMITS_A_SET = 200
# A table names all its earlier files, since its commits are counted by them.
PROPERTIES = {"write.metadata.previous-versions-max": "100000"}
MARK, NEWEST = "mark.", "newest"


class Commits:
    def __init__(self, rest, chance):
        self.rest, self.chance, self.turn = rest, chance, threading.Lock()
        # Tables that get commits, and all of the round.
        self.tables, self.names, self.made, self.commits = [], [], 0, 0
        # The last answer to a reader of each table, by which others ask whether it still holds.
        self.known = {}

    def begin(self):
        self.tables, self.names, self.known = [], [], {}
        self.renew()
        assert self.tables, "no tables can be made"

    def renew(self):
        """The next set of tables, once all of it is there."""
        self.made += 1
        names = [f"c{self.made}-{n}" for n in range(AT_ONCE)]
        done = [self.rest.change("make", name, "POST", TABLES, {"name": name, "schema": SCHEMA, "properties": PROPERTIES}, once=True, name=name)
                for name in names]
        if all(one["result"] == "ok" for one in done):
            self.names += names
            self.tables = names

    def commit(self):
        """Marks some of the tables. Every other client does it with a key, and finds out what became of it."""
        value, tables = next(numbers), sorted(self.chance.sample(self.tables, self.chance.randint(1, AT_ONCE)))
        updates = [{"action": "set-properties", "updates": {f"{MARK}{value}": "", NEWEST: str(value)}}]
        once, noted = self.chance.random() < 0.5, {"value": value, "tables": tables}

        def found(content):
            """The answer shows one table as it is after the commit; to a transaction there is none."""
            return {} if content is None or value in marks(content["metadata"]) else {"torn": "the answer lacks the commit"}
        if len(tables) == 1:
            path, body = f"{TABLES}/{tables[0]}", {"requirements": [], "updates": updates}
        else:
            path, body = "transactions/commit", {"table-changes": [
                {"identifier": {"namespace": [NAMESPACE], "name": name}, "requirements": [], "updates": updates} for name in tables]}
        self.rest.change("commit", "+".join(tables), "POST", path, body, once, found, **noted)
        self.count()

    def count(self):
        with self.turn:
            self.commits += 1
            is_full = self.commits % COMMITS_A_SET == 0
        if is_full:
            self.renew()

    def look(self, node):
        self.load(node, self.chance.choice(self.tables))

    def load(self, node, name):
        """What a table has. Who knows an earlier answer asks whether it still holds: it must have been that of any node."""
        tag, known = self.known.get(name, (None, None))

        def found(told, headers, content):
            if told.get("status") == 304:
                return known
            if told["result"] != "ok":
                return {}
            seen = {"marks": marks(content["metadata"]), "commits": len(content["metadata"].get("metadata-log", []))}
            self.known[name] = headers["ETag"], seen
            return seen
        return self.rest.read(node, "load", name, f"{TABLES}/{name}", found, {"If-None-Match": tag} if tag else {})

    def read_everywhere(self):
        return [self.load(node, name) for node in self.rest.clients.nodes for name in self.names]


def marks(metadata):
    return sorted(int(name.removeprefix(MARK)) for name in metadata["properties"] if name.startswith(MARK))
