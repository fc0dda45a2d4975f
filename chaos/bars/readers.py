"""Clients of a share, through a balancer: metadata, queries and large files, each answer compared with what it must be.

What was cut is asked for again at once: the rest of a file by its range, anything else from its beginning.
"""

import json
import random
import re
import threading
import time
import urllib.error
import urllib.request
import zlib
from http.client import HTTPException
from typing import NamedTuple

from bars import share

# The balancer adds it to every answer: which node gave it.
GIVEN_BY = "X-Given-By"
N_FILES, FILE_BYTES = 16, 64 << 20
CLIENTS = {"metadata": 10, "query": 10, "file": 30}
# Small requests leave the machine some time for the large ones.
PAUSE_S = {"metadata": 0.1, "query": 0.1, "file": 0}
ANSWERS_WITHIN_S = 30
PIECE = 1 << 20
OK, CUT, CUT_BY_DEATH = "ok", "cut", "cut, by the node that died"


class Seen(NamedTuple):
    """A request and what came of it. `node` is who answered, if anybody did, and `waited` how long that took to begin."""
    kind: str
    is_again: bool
    began: float
    ended: float
    outcome: str
    node: str | None
    waited: float | None

    def judged(self, losses):
        """The outcome, which for a body is excused when the node that was sending it was lost meanwhile.
        `losses`: nodes, and between which times they were lost."""
        was_lost = any(node == self.node and self.began <= until and self.ended >= since for node, since, until in losses)
        return CUT_BY_DEATH if self.outcome == CUT and was_lost else self.outcome


class Readers:
    def __init__(self, cluster, front):
        self.front, self.stopping, self.seen, self.threads = front, threading.Event(), [], []
        self.sums = share.fill(cluster.nodes[0], N_FILES, FILE_BYTES)
        self.token = share.new_token(cluster.nodes[0])[1]
        with urllib.request.urlopen(share.request(front.endpoint, self.token, "query"), timeout=ANSWERS_WITHIN_S) as answer:
            self.urls = share.urls(answer)

    def start(self):
        for kind, n in CLIENTS.items():
            for _ in range(n):
                self.threads.append(threading.Thread(target=self.read, args=[kind], daemon=True))
                self.threads[-1].start()

    def stop(self):
        self.stopping.set()
        for thread in self.threads:
            thread.join()

    def read(self, kind):
        while not self.stopping.wait(PAUSE_S[kind]):
            if kind == "file":
                self.read_file(random.choice(self.urls))
            else:
                self.read_lines(kind)

    def read_lines(self, what):
        wanted = {"metadata": ("metaData", 1), "query": ("file", N_FILES)}[what]

        def take(answer):
            lines = [json.loads(line) for line in answer.read().splitlines()]
            n = sum(wanted[0] in line for line in lines)
            return OK if n == wanted[1] else f"ended well with {n} of {wanted[1]} lines"
        is_again = False
        while self.ask(what, is_again, share.request(self.front.endpoint, self.token, what), take) != OK and not self.stopping.is_set():
            is_again = True

    def read_file(self, url):
        have = crc = 0

        def take(answer):
            nonlocal have, crc
            announced = answer.headers["Content-Length"]
            if announced != str(FILE_BYTES - have):
                return f"{announced} bytes were announced, and {FILE_BYTES - have} are missing"
            while piece := answer.read(PIECE):
                have, crc = have + len(piece), zlib.crc32(piece, crc)
            return OK if have == FILE_BYTES else CUT
        is_again = False
        while have < FILE_BYTES and not self.stopping.is_set():
            request = urllib.request.Request(url, headers={"Range": f"bytes={have}-"} if have else {})
            self.ask("file", is_again, request, take)
            is_again = True
        if have == FILE_BYTES and crc != self.sums[re.search(r"part-\d+\.parquet", url)[0]]:
            now = time.monotonic()
            self.seen.append(Seen("file", False, now, now, "other bytes than were written", None, None))

    def ask(self, kind, is_again, request, take):
        """One request; what came of it is noted."""
        began, node, waited = time.monotonic(), None, None
        try:
            with urllib.request.urlopen(request, timeout=ANSWERS_WITHIN_S) as answer:
                node, waited = answer.headers[GIVEN_BY], time.monotonic() - began
                outcome = take(answer)
        except urllib.error.HTTPError as error:
            outcome = f"status {error.code}"
        except TimeoutError:
            outcome = f"nothing came for {ANSWERS_WITHIN_S} s"
        except (OSError, HTTPException) as error:
            outcome = CUT if node else f"no answer: {error!r}"[:160]
        except ValueError as error:
            outcome = f"no lines of JSON: {error}"[:160]
        self.seen.append(Seen(kind, is_again, began, time.monotonic(), outcome, node, waited))
        return outcome
