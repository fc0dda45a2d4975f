"""Objects that are written once and then only read, as most of what a store has. What was never flushed, has rotted, or was left behind
by a move shows in them: nobody writes it anew.

Each round has a shelf of its own. Readers go to all shelves, and the oldest is cleared when there are enough, but for a few objects.
"""

import random
from collections import deque

from load.clients import numbers
from load.objects import BUCKETS, ENDINGS, Objects, any_size

SHELVES = 4
# Most lie in shards, from one cell to several stripes. One in so many has nothing at all, and one is much larger.
SIZES, LARGE, ODD_IN = (10_000, 300_000), 1_500_000, 50
# One on each shelf, which somebody always has on the way: long enough for a node to die meanwhile.
HUGE, DOWNLOADERS_PAUSE_S = 16 << 20, 1
# Of each shelf that is cleared some objects stay for the whole run: what is forgotten slowly, or moved often, shows in them.
KEPT, KEPT_MAX = 5, 300
WRITERS, READERS = 2, 2
WRITERS_PAUSE_S, READERS_PAUSE_S = 0.2, 0.02
# Most clients of a store of tables read a part.
PARTS_IN_TEN = 7
# Small pages, so that there are many of them.
PAGES = [1, 2, 5, 10]
PAGES_MAX = 4


class Archive:
    def __init__(self, clients, history, seed):
        self.clients, self.chance = clients, random.Random(f"{seed}/archive")
        self.objects, self.shelves, self.kept, self.round = Objects(clients, history), deque(), {}, 0

    def begin(self, number):
        """A new shelf. Gives what was written to the others: what is read from them is judged by it."""
        if len(self.shelves) >= SHELVES:
            old = self.shelves.popleft()
            there = [name for name, put in old.items() if put["result"] == "ok"]
            room = min(KEPT, KEPT_MAX - len(self.kept), len(there))
            self.kept |= {name: old.pop(name) for name in self.chance.sample(there, room)}
            self.objects.forget(old)
        carried = [put for shelf in (self.kept, *self.shelves) for put in shelf.values()]
        self.shelves.append({})
        self.round = number
        return carried

    def start(self, load, pause):
        for n in range(WRITERS):
            load.start(f"archivist{n}", self.write, pause + WRITERS_PAUSE_S)
        for n in range(READERS):
            load.start(f"visitor{n}", self.visit, pause + READERS_PAUSE_S)
        load.start("downloader", self.download, pause + DOWNLOADERS_PAUSE_S)

    def write(self):
        n, odd = next(numbers), self.chance.randrange(ODD_IN)
        self.put([0, LARGE][odd] if odd < 2 else any_size(self.chance, *SIZES), n)

    def put(self, size, n):
        name = f"{self.chance.choice(BUCKETS)}/a{self.round}/{n:07}{self.chance.choice(ENDINGS)}"
        done = self.objects.put(self.clients.pick(), name, f"a.{n}", size)
        # What had no answer is not read, but may be in a listing.
        if done["result"] != "fail":
            self.shelves[-1][name] = done

    def download(self):
        """All of the huge one, after it was written."""
        huge = [put for put in list(self.shelves[-1].values()) if put["size"] == HUGE and put["result"] == "ok"]
        if huge:
            self.objects.get(self.clients.pick(), huge[0]["key"])
        else:
            self.put(HUGE, next(numbers))

    def visit(self):
        shelf = self.chance.choice([*self.shelves, self.kept])
        there = [put for put in list(shelf.values()) if put["result"] == "ok"]
        if not there:
            return
        put, node = self.chance.choice(there), self.clients.pick()
        if self.chance.randrange(10) == 0:
            prefix = put["key"].rpartition("/")[0] + "/"
            self.objects.list(node, prefix, self.chance.choice(PAGES), PAGES_MAX)
        elif put["size"] and self.chance.randrange(10) < PARTS_IN_TEN:
            first = self.chance.randrange(put["size"])
            self.objects.get(node, put["key"], f"{first}-{self.chance.randrange(first, put['size'])}")
        else:
            self.objects.get(node, put["key"])

    def names(self, shelves):
        """What was acknowledged of the newest shelves; with all of them, of what was kept too."""
        shelves = list(self.shelves)[-shelves:] + [self.kept] * (shelves == SHELVES)
        return [name for shelf in shelves for name, put in list(shelf.items()) if put["result"] == "ok"]
