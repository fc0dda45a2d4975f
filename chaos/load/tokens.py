"""Tokens that are made, used on every node, and revoked on any: and how long they go on being taken."""

import random
import time

from history import NO_ANSWER
from load import recipients
from load.clients import numbers
from load.recipients import SHARE
from load.tables import in_share

# How a right ends: with its token, since the time is over that the token was given, with the share, or since the table is taken out of that.
ENDS = {"token": 5, "expiry": 2, "share": 2, "table": 2}

# Each has one token after the other. So there nearly always is one that a node knew before it was cut off, and that ends while it is.
OWNERS = 3
# From some uses of a token to the length of a fault.
USED_FOR_S = (0, 6)
# Some times what a revocation may take.
WATCHED_FOR_S = 3
PAUSE_S = 0.1
# Mostly by a URL that was signed for it before: the node that is asked only has to know whether the token is good. It looks shares up anew.
LISTED = 20
# Who was refused tries again now and then only: a no makes the node ask the others, and would keep it from being caught with old state.
TRIED_AGAIN = 20


class Tokens:
    def __init__(self, clients, history, seed, tables):
        self.clients, self.history, self.seed, self.tables = clients, history, seed, tables
        self.owners = [Owner(self, random.Random(f"{seed}/owner{n}")) for n in range(OWNERS)]

    def begin(self):
        """Nobody uses the tokens of the last round any more."""
        for owner in self.owners:
            owner.token = None

    def start(self, load, pause):
        for n, owner in enumerate(self.owners):
            load.start(f"owner{n}", owner.step, pause + PAUSE_S)
        for node in self.clients.nodes:
            chance = random.Random(f"{self.seed}/{node.name}")
            load.start(f"user-{node.name}", lambda node=node, chance=chance: self.use(node, chance), pause + PAUSE_S)

    def use(self, node, chance):
        tokens = [token for owner in self.owners if (token := owner.token)]
        token = chance.choice(tokens) if tokens else None
        if token is None or node.name in token["refusedBy"] and chance.randrange(TRIED_AGAIN):
            return
        # Who has no table left may still ask what there is.
        by_url = token["url"] and (token["ends"] == "table" or chance.randrange(LISTED))

        def request():
            if by_url:
                recipients.fetch(node, token["url"])
            else:
                recipients.ask(node, token["token"])
        signed = {"of": token["signer"], "signed": token["signed"]} if by_url else {}
        done = self.history.record(request, op="use", key=SHARE, token=token["tokenId"], node=node.name, **signed)
        if done.get("status") in (401, 403):
            token["refusedBy"].add(node.name)


class Owner:
    """Makes a token, ends it after a while, and leaves it to be used for a while longer."""

    def __init__(self, tokens, chance):
        self.all, self.chance = tokens, chance
        self.token, self.is_revoked, self.until = None, False, 0
        # Shares of its own that nobody needs any more.
        self.left = []

    def step(self):
        if self.token is None:
            self.clear()
            self.create()
        elif time.monotonic() < self.until:
            return
        elif self.is_revoked:
            self.token = None
        else:
            self.revoke()

    def create(self):
        made, node, [ends] = {}, self.all.clients.pick(), self.chance.choices(list(ENDS), ENDS.values())
        if ends == "expiry" and node.cluster.jumps:
            # Nobody could say when its time is over.
            ends = "token"
        table, share, used_for = self.all.tables.names[-1], SHARE, self.chance.uniform(*USED_FOR_S)
        if ends == "expiry":
            used_for = max(1, round(used_for))
        elif ends != "token":
            share = f"{SHARE}-{next(numbers)}"
            self.left.append(share)

        def request():
            if share != SHARE:
                node.admin("POST", "shares", {"name": share})
                node.admin("PATCH", f"shares/{share}", {"add": [in_share(table)]})
            made.update(node.admin("POST", f"shares/{share}/tokens", {"expires": f"{used_for}s"} if ends == "expiry" else {}))
            return {"token": made["tokenId"], "ends": ends}
        op = "create_short_token" if ends == "expiry" else "create_token"
        done = self.all.history.record(request, op=op, key=share, node=node.name)
        if done["result"] != "ok":
            return
        url, signed = self.sign(made["token"], table, share), self.all.history.now()
        self.is_revoked, self.until = ends == "expiry", time.monotonic() + used_for
        if self.is_revoked:
            # Some node counted from some moment of the request on.
            over = {"start": done["start"] + used_for, "end": done["end"] + used_for}
            self.all.history.add(op="revoke", key=share, token=made["tokenId"], node=node.name, result="ok", **over)
            self.until += WATCHED_FOR_S
        if ends == "table" and not url["url"]:
            ends = "token"
        self.token = made | url | {"signed": signed, "refusedBy": set(), "ends": ends, "share": share, "table": table}

    def sign(self, token, table, share):
        """The URL of a file, and who signed it. Nobody misses it: queries are judged elsewhere."""
        signer = self.all.clients.pick()
        try:
            _, files = recipients.query(signer, token, table, share)
            return {"url": next(iter(files.values()))["url"], "signer": signer.name}
        except (*NO_ANSWER, recipients.Torn):
            return {"url": None, "signer": None}

    def revoke(self):
        """A revocation without an answer says nothing, and is made again."""
        node, token = self.all.clients.pick(), self.token
        method, path, body = {
            "token": ("DELETE", f"tokens/{token['tokenId']}", None),
            "share": ("DELETE", f"shares/{token['share']}", None),
            "table": ("PATCH", f"shares/{token['share']}", {"remove": [f"s/{token['table']}"]}),
        }[token["ends"]]
        done = self.all.history.record(lambda: node.admin(method, path, body) and None, op="revoke", key=token["share"],
                                       token=token["tokenId"], node=node.name, ends=token["ends"])
        if done["result"] == "ok" or done.get("status") == 404:
            self.is_revoked, self.until = True, time.monotonic() + WATCHED_FOR_S

    def clear(self):
        """One that could not be removed, or never was there, stays away from the others."""
        while self.left:
            try:
                self.all.clients.pick().admin("DELETE", f"shares/{self.left.pop()}")
            except NO_ANSWER:
                return
