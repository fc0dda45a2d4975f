"""A token is revoked while all is well, and another one while the leader of the control plane dies: how long they, and URLs that they gave,
go on being taken by any node."""

import random
import threading
import time
import urllib.error
import urllib.parse
import urllib.request
from contextlib import nullcontext
from http.client import HTTPException

from runner.results import table
from harness.store import wait_for

from bars import share
from bars.front import haproxy
from bars.kill import QUIET_S, killed
from bars.stalls import Stalls, spread
from bars.well import wait_well

WANTED_S = 1
ASKED_EVERY_S = 0.02
# Behind the answer to the revocation.
WATCHED_S = 1.5
ANSWERS_WITHIN_S = 10
# The leader dies shortly before it is asked to revoke, or after.
BEFORE_S = (-0.3, 0.7)
KINDS = {"well": "while all was well", "leader dies": "while the leader of the control plane died"}


def run(cluster, options):
    chance, stalls, trials = random.Random(options.seed), Stalls(), []
    with haproxy(cluster) as front:
        cluster.nodes[0].cli("admin", "config", "set", "it", "delta_sharing.endpoint", front.endpoint)
        # Large enough to lie on the drives, or URLs would be another kind of read.
        share.fill(cluster.nodes[0], n_files=1, file_bytes=100_000)
        while len(trials) < options.trials * len(KINDS):
            time.sleep(chance.uniform(*QUIET_S))
            stalls.take()
            trials.append(trial("well", front, cluster.nodes, stalls))
            trials.append(lose_leader(cluster, front, chance, stalls))
            print(f"trial {len(trials) // len(KINDS)}: {trials[-2:]}", flush=True)
    return report(trials)


def trial(kind, front, nodes, stalls, meanwhile=nullcontext(), before=0.0):
    """`meanwhile` begins so many seconds `before` the revocation, or after it when they are less than none."""
    revocation = Revocation(front, nodes)
    revocation.revoke_at(time.monotonic() + max(before, 0.0))
    time.sleep(max(-before, 0.0))
    with meanwhile:
        taken = revocation.end()
        return {"kind": kind, "answered_after_s": round(revocation.revoked - revocation.began, 3), **taken, "stall_s": round(stalls.take(), 3)}


def lose_leader(cluster, front, chance, stalls):
    leader = cluster.leader(chance)
    done = trial("leader dies", front, [node for node in cluster.nodes if node is not leader], stalls, killed(leader), chance.uniform(*BEFORE_S))
    wait_well(cluster)
    return done


class Revocation:
    """A token, and those who use it and its URL at every one of the `nodes` and through the balancer."""

    def __init__(self, front, nodes):
        self.node = nodes[-1]
        self.id, self.token = share.new_token(nodes[0])
        with urllib.request.urlopen(share.request(front.endpoint, self.token, "query"), timeout=ANSWERS_WITHIN_S) as answer:
            self.url = share.urls(answer)[0]
        self.began = self.revoked = None
        # When each began its last use that was taken.
        self.taken = {(place.endpoint, kind): None for place in [front, *nodes] for kind in ("token", "url")}
        self.threads = [threading.Thread(target=self.use, args=[*who], daemon=True) for who in self.taken]
        for thread in self.threads:
            thread.start()
        wait_for(lambda: None not in self.taken.values(), "every node takes a new token and its URL", ANSWERS_WITHIN_S)

    def revoke_at(self, when):
        self.threads.append(threading.Thread(target=self.revoke, args=[when], daemon=True))
        self.threads[-1].start()

    def revoke(self, when):
        time.sleep(max(0.0, when - time.monotonic()))
        self.began = time.monotonic()
        while self.revoked is None:
            try:
                self.node.admin("DELETE", f"tokens/{self.id}")
            except urllib.error.HTTPError as error:
                # Gone by an attempt that had no answer.
                if error.code != 404:
                    continue
            except (OSError, HTTPException):
                continue
            self.revoked = time.monotonic()

    def use(self, endpoint, kind):
        """Until some time after the revocation was answered."""
        while self.revoked is None or time.monotonic() < self.revoked + WATCHED_S:
            began = time.monotonic()
            try:
                with urllib.request.urlopen(self.request(endpoint, kind), timeout=ANSWERS_WITHIN_S) as answer:
                    answer.read()
                self.taken[endpoint, kind] = began
            except (OSError, HTTPException):
                pass
            time.sleep(ASKED_EVERY_S)

    def request(self, endpoint, kind):
        if kind == "token":
            return share.request(endpoint, self.token, "metadata")
        # As through a balancer: the host that was signed, and any node behind it.
        url = urllib.parse.urlsplit(self.url)
        there = url._replace(netloc=urllib.parse.urlsplit(endpoint).netloc).geturl()
        return urllib.request.Request(there, headers={"Host": url.netloc, "Range": "bytes=0-9"})

    def end(self):
        """Seconds from the answer to the revocation until the last use that was still taken began; 0 when none was."""
        for thread in self.threads:
            thread.join()
        last = lambda wanted: max(at for (_, kind), at in self.taken.items() if kind == wanted)
        return {f"{kind}_taken_for_s": round(max(0.0, last(kind) - self.revoked), 3) for kind in ("token", "url")}


def report(trials):
    of = lambda kind, name: [one[name] for one in trials if one["kind"] == kind]
    says = {"token_taken_for_s": "until no node took the token", "url_taken_for_s": "until no node took a URL that it had given",
            "answered_after_s": "the revocation itself", "stall_s": "longest stall of the machine"}
    rows = [[f"{text}, {when}", *spread(of(kind, name))] for name, text in says.items() for kind, when in KINDS.items()]
    worst = max(max(one["token_taken_for_s"], one["url_taken_for_s"]) for one in trials)
    markdown = f"""{table(["seconds", "median", "90 %", "99 %", "most"], rows)}

The bar is {WANTED_S} s, always: it was **{'held' if worst <= WANTED_S else 'missed'}**.

Counted from the answer to the revocation to the begin of the last request that was still served. Token and URL were used at every node that lived, and through HAProxy, {1 / ASKED_EVERY_S:.0f}
times a second by each client, until {WATCHED_S} s after that answer. {len(trials) // len(KINDS)} revocations of each kind, on four nodes with two drives each in network namespaces on one machine."""
    return {"trials": trials, "markdown": markdown}
