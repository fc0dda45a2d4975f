"""What clients saw: JSON lines on one monotonic clock.

Every operation has a `result`. `ok` is done. `fail` changed nothing and never will: an answer below 500, or a connection
that never came about. `unknown` is everything else: it may have been done, may be done later, or never.
"""

import json
import threading
import time
import urllib.error
from collections import Counter
from http.client import HTTPException

from botocore.exceptions import BotoCoreError, ClientError, ConnectTimeoutError, EndpointConnectionError, FlexibleChecksumError
from deltalake.exceptions import DeltaError

# Anything else is a mistake of the load, and ends the run.
NO_ANSWER = (BotoCoreError, ClientError, HTTPException, DeltaError, OSError)


class History:
    """One round at a time: what was judged is needed no more."""

    def __init__(self, path):
        self.path, self.lock = path, threading.Lock()
        self.file = open(path, "w", buffering=1)
        self.began = time.monotonic()
        # Of all rounds: operations, and how many of each kind were done.
        self.count, self.done = 0, Counter()

    def begin(self, carried):
        """The next round. Goes on from some operations of earlier ones, and has nothing else of them."""
        with self.lock:
            self.file.close()
            self.file = open(self.path, "w", buffering=1)
            self.file.writelines(line(operation) for operation in carried)

    def operations(self):
        """Those of the round."""
        with self.lock:
            return read(self.path)

    def now(self):
        """Seconds since the beginning."""
        return round(time.monotonic() - self.began, 6)

    def add(self, **operation):
        with self.lock:
            self.file.write(line(operation))
            self.count += 1
            self.done[operation["op"]] += operation["result"] == "ok"
        return operation

    def record(self, request, **operation):
        """Makes a request and writes down how it went. `request` gives what is to be added to the line."""
        operation = {"client": threading.current_thread().name} | operation
        start = self.now()
        try:
            told = {"result": "ok"} | (request() or {})
        except NO_ANSWER as error:
            told = outcome(error)
        return self.add(**operation, **told, start=start, end=self.now())


def line(operation):
    return json.dumps(operation, separators=(",", ":")) + "\n"


def outcome(error):
    """What an exception says about its operation."""
    if isinstance(error, FlexibleChecksumError):
        # All bytes came, and they are not those of the object.
        return {"result": "unknown", "torn": str(error)[:200]}
    if isinstance(error, (EndpointConnectionError, ConnectTimeoutError)):
        return {"result": "fail", "status": 0}
    if isinstance(error, ClientError):
        status = error.response["ResponseMetadata"].get("HTTPStatusCode", 0)
        result = "fail" if 400 <= status < 500 else "unknown"
        return {"result": result, "status": status, "error": error.response["Error"].get("Code")}
    if isinstance(error, urllib.error.HTTPError):
        return {"result": "fail" if error.code < 500 else "unknown", "status": error.code}
    if isinstance(getattr(error, "reason", None), ConnectionRefusedError):
        return {"result": "fail", "status": 0}
    # botocore reports a reset, an early close and its own send timeout with the same message.
    cause = {"cause": repr(error.__context__)[:200]} if error.__context__ else {}
    return {"result": "unknown", "error": f"{type(error).__name__}: {error}"[:200]} | cause


def read(path):
    with open(path) as file:
        return [json.loads(line) for line in file]
