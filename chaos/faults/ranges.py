"""Key ranges move between index groups while clients use them."""

import random
import threading
import time
from collections.abc import Iterator, Sequence
from contextlib import suppress
from http.client import HTTPException
from typing import Any

from load.objects import BUCKETS
from model.data import DATA, WAREHOUSE

PAUSE_S = 0.3
# The share of moves that are cancelled, at a random moment of about the time that one takes.
CANCELLED, CANCELLED_WITHIN_S = 0.2, 1.5


def range_moves(cluster: Any, chance: random.Random, buckets: Sequence[str] = BUCKETS) -> Iterator[str]:
    """Moves begin for as long as the fault lasts, so that other faults hit every step of the protocol."""
    is_over = threading.Event()

    def keep_moving() -> None:
        while not is_over.is_set():
            # Other faults may be in the way, and the bucket may still be moving.
            with suppress(OSError, HTTPException):
                move(chance.choice(cluster.nodes), chance.choice(buckets), chance)
            is_over.wait(PAUSE_S)

    mover = threading.Thread(target=keep_moving, daemon=True)
    mover.start()
    yield "buckets"
    is_over.set()
    mover.join()


def warehouse_moves(cluster: Any, chance: random.Random) -> Iterator[str]:
    """The same in the buckets of the tables that recipients stream."""
    return range_moves(cluster, chance, [WAREHOUSE, DATA])


def move(node: Any, bucket: str, chance: random.Random) -> None:
    """Splits a range at one of its keys, or moves it whole."""
    route = f"buckets/{bucket}/ranges/move"
    node.admin("POST", route, {chance.choice(["from", "rangeOf"]): some_key(node, bucket, chance)})
    if chance.random() < CANCELLED:
        time.sleep(chance.uniform(0, CANCELLED_WITHIN_S))
        node.admin("DELETE", route)


def some_key(node: Any, bucket: str, chance: random.Random) -> str:
    """A key of the registers, the archive or a table; for a Delta log, its folder."""
    listing = node.ask("GET", f"/{bucket}?list-type=2&prefix={chance.choice('arrt')}")
    keys = [part.partition("</Key>")[0] for part in listing.split("<Key>")[1:]]
    return chance.choice(keys or ["r"]).partition("_delta_log/")[0]
