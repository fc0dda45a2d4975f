"""How clients use the Iceberg REST catalog: by plain requests to any node, written down with what the answer says."""

import json
import time
import urllib.error
import urllib.request
import uuid

from history import NO_ANSWER, outcome
from load.clients import READ_TIMEOUT_S

# The one namespace of a warehouse, and its tables below the warehouse.
NAMESPACE = "n"
TABLES = f"namespaces/{NAMESPACE}/tables"
# How long a client with an idempotency key asks one node after the other what became of its change: longer than most faults last.
ASKED_FOR_S = 20
# Requests for what must work, since all is well: a leader may have its first moments.
TRIES = 6
# Of requests with an idempotency key that were carried out so many are sent once more, as by a client that missed the answer.
SENT_AGAIN = 0.2
# What says nothing of the request itself: who sends it again may have another answer.
NOT_FINAL = (0, 401, 403, 429, 503)
SCHEMA = {"type": "struct", "schema-id": 0, "fields": [{"id": 1, "name": "value", "required": False, "type": "string"}]}


def ask(node, method, path, body=None, headers=None):
    """How a request went, as the history has it; then the headers and the content of the answer."""
    try:
        with urllib.request.urlopen(node.signed(method, f"/_iceberg/v1/{path}", body, headers), timeout=READ_TIMEOUT_S) as answer:
            text = answer.read()
            return {"result": "ok"}, answer.headers, json.loads(text) if text else None
    except urllib.error.HTTPError as error:
        return said(error), error.headers, None
    except NO_ANSWER as error:
        return outcome(error), {}, None


def said(error):
    """What an answer without success says. A 503 with `Retry-After` is that nothing was changed."""
    if error.code == 304:
        return {"result": "ok", "status": 304}
    try:
        kind = json.loads(error.read())["error"]["type"]
    except (*NO_ANSWER, ValueError):
        # A node that is starting says so in plain words.
        kind = None
    is_no = error.code < 500 or error.code == 503 and "Retry-After" in error.headers
    return {"result": "fail" if is_no else "unknown", "status": error.code, "error": kind}


class Rest:
    """Requests to one warehouse after the other: all that a round left in it goes with it."""

    def __init__(self, clients, history, chance):
        self.clients, self.history, self.chance, self.warehouse = clients, history, chance, None

    def begin(self, number):
        """A new warehouse with an empty namespace."""
        if self.warehouse:
            self.need("DELETE", f"warehouses/{self.warehouse}?force=true&preserve-bucket=false", done=404)
        self.warehouse = f"lake-{number}"
        self.need("POST", "warehouses", {"name": self.warehouse}, done=409)
        self.need("POST", f"{self.warehouse}/namespaces", {"namespace": [NAMESPACE]}, done=409)

    def need(self, method, path, body=None, done=None):
        """A request while all is well. `done` is what is said when an earlier try without an answer did it."""
        tries = []
        while len(tries) < TRIES:
            node = self.clients.pick()
            told, _, _ = ask(node, method, path, body)
            if told["result"] == "ok" or tries and told.get("status") == done:
                return
            tries.append(told)
            self.clients.learn(node, told)
        raise AssertionError(f"{method} {path}: {tries}")

    def read(self, node, op, key, path, found, headers=None, **more):
        """A read, written down. `found` gives what is to be noted of the status, the headers and the content of an answer."""
        def request():
            told, answered, content = ask(node, "GET", f"{self.warehouse}/{path}", headers=headers)
            return told | found(told, answered, content)
        done = self.history.record(request, op=op, key=key, node=node.name, **more)
        self.clients.learn(node, done)
        return done

    def change(self, op, key, method, path, body=None, once=False, found=lambda content: {}, **more):
        """A change, written down. `once`: with an idempotency key, and sent again to other nodes until one knows what became of it."""
        headers = {"Idempotency-Key": str(uuid.UUID(int=self.chance.getrandbits(128), version=4))} if once else {}

        def request():
            tries, until = [], time.monotonic() + ASKED_FOR_S
            while not tries or once and not is_final(tries[-1]) and time.monotonic() < until:
                node = self.clients.pick()
                told, _, content = ask(node, method, f"{self.warehouse}/{path}", body, headers)
                tries.append({"node": node.name} | told | (found(content) if told["result"] == "ok" else {}))
                self.clients.learn(node, told)
            if once and tries[-1]["result"] == "ok" and self.chance.random() < SENT_AGAIN:
                return in_all(tries) | self.again(method, path, body, headers)
            return in_all(tries)
        return self.history.record(request, op=op, key=key, **more)

    def again(self, method, path, body, headers):
        """The same request once more. Whatever was done since, it must be answered like the first one, and do nothing."""
        told, _, _ = ask(self.clients.pick(), method, f"{self.warehouse}/{path}", body, headers)
        if told["result"] == "fail" and is_final(told):
            return {"torn": f"carried out, and refused with {told['status']} {told['error']} when it came again"}
        return {}


def is_final(told):
    return told["result"] == "ok" or told["result"] == "fail" and told["status"] not in NOT_FINAL


def in_all(tries):
    """What became of a request that was sent so often: an earlier try may have done what the last one says nothing of."""
    told, unknown = tries[-1], [one["node"] for one in tries if one["result"] == "unknown"]
    if unknown and not is_final(told):
        told = told | {"result": "unknown"}
    return told | ({"tries": len(tries), "unknown": unknown} if len(tries) > 1 else {})
