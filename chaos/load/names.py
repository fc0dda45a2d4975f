"""Tables that are made, renamed and dropped by clients who want the same two names.

A pair of names is given up after some operations, and sooner when several had no answer, as keys of objects are.
"""

import threading

from load.clients import numbers
from load.rest import NAMESPACE, SCHEMA, TABLES

OPERATIONS_A_PAIR = 150
UNKNOWN_A_PAIR = 6
WORK = {"find": 35, "make": 25, "rename": 25, "drop": 15}


class Pair:
    def __init__(self, name):
        self.name, self.names, self.operations, self.unknown = name, [f"{name}-x", f"{name}-y"], 0, 0


class Names:
    def __init__(self, rest, chance):
        self.rest, self.chance, self.turn = rest, chance, threading.Lock()
        # The pair that is worked on, and all of the round.
        self.pair, self.pairs, self.made = None, [], 0

    def begin(self):
        self.pairs = []
        self.renew(self.pair)

    def renew(self, used):
        with self.turn:
            if self.pair is used:
                self.made += 1
                self.pair = Pair(f"n{self.made}")
                self.pairs.append(self.pair)

    def step(self):
        pair, [work] = self.pair, self.chance.choices(list(WORK), WORK.values())
        name, other = self.chance.sample(pair.names, 2)
        done = self.find(self.rest.clients.pick(), pair, name) if work == "find" else getattr(self, work)(pair, name, other)
        pair.operations += 1
        pair.unknown += done["result"] == "unknown" and work != "find"
        if pair.operations >= OPERATIONS_A_PAIR or pair.unknown >= UNKNOWN_A_PAIR:
            self.renew(pair)

    # ---- what clients do

    def find(self, node, pair, name):
        """Which table has a name, if any."""
        def found(told, _, content):
            if told.get("status") == 404:
                return {"result": "ok", "value": None}
            return {"value": content["metadata"]["properties"]["value"]} if told["result"] == "ok" else {}
        return self.rest.read(node, "find", pair.name, f"{TABLES}/{name}", found, name=name)

    def make(self, pair, name, _):
        value = f"t{next(numbers)}"
        body = {"name": name, "schema": SCHEMA, "properties": {"value": value}}
        return self.rest.change("make", pair.name, "POST", TABLES, body, name=name, value=value)

    def rename(self, pair, name, other):
        source, destination = ({"namespace": [NAMESPACE], "name": it} for it in (name, other))
        return self.rest.change("rename", pair.name, "POST", "tables/rename", {"source": source, "destination": destination}, name=name, to=other)

    def drop(self, pair, name, _):
        """With its files, of which none may be another table's."""
        return self.rest.change("drop", pair.name, "DELETE", f"{TABLES}/{name}?purgeRequested=true", name=name)

    def look(self, node):
        self.find(node, self.pair, self.chance.choice(self.pair.names))

    def read_everywhere(self):
        return [self.find(node, pair, name) for node in self.rest.clients.nodes for pair in self.pairs for name in pair.names]
