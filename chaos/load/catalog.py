"""Everything that clients do with Iceberg tables by the REST catalog: commits, transactions, names, and rows that recipients read.

Each round has a warehouse of its own, so that nothing grows with the length of a run.
"""

import random

from load.commits import Commits
from load.names import Names
from load.rest import Rest
from load.rows import Rows

COMMITTERS, RIVALS, ENGINES = 3, 2, 2
PAUSE_S, ENGINES_PAUSE_S, RECIPIENTS_PAUSE_S = 0.2, 0.5, 1


class Catalog:
    def __init__(self, clients, history, seed, tables):
        self.clients, self.chance = clients, random.Random(f"{seed}/catalog")
        self.rest = Rest(clients, history, self.chance)
        self.commits, self.names, self.rows = Commits(self.rest, self.chance), Names(self.rest, self.chance), Rows(self.rest, self.chance, tables)

    def begin(self, number):
        """A new warehouse with new tables; the last one is gone with all that was in it."""
        self.rest.begin(number)
        for part in (self.commits, self.names, self.rows):
            part.begin()

    def start(self, load, pause):
        for n in range(COMMITTERS):
            load.start(f"committer{n}", self.commits.commit, pause + PAUSE_S)
        for n in range(RIVALS):
            load.start(f"rival{n}", self.names.step, pause + PAUSE_S)
        for n in range(ENGINES):
            load.start(f"engine{n}", self.rows.append, pause + ENGINES_PAUSE_S)
        # One for each node, that never leaves it: it sees first what the node says after a fault.
        for node in self.clients.nodes:
            load.start(f"watcher-{node.name}", lambda node=node: self.watch(node), pause + PAUSE_S)
        load.start("uniform-recipient", self.rows.query, pause + RECIPIENTS_PAUSE_S)

    def watch(self, node):
        self.chance.choice([self.commits, self.names, self.rows]).look(node)

    def read_everywhere(self):
        for part in (self.commits, self.names, self.rows):
            part.read_everywhere()
