"""While a fault within the stated tolerance lasts, requests succeed again within ten seconds."""

from collections.abc import Iterator
from typing import Any

Operation = dict[str, Any]

RECOVERS_WITHIN_S = 10
# A shorter window may hold no complete request of each kind.
WINDOW_MIN_S = 10
# No connection, or a response that says "not now".
REFUSED = (0, 429, 503, 507)
READS = {"get", "list", "log", "query", "fetch", "use", "load", "find", "stream", "scan", "visit"}
# They need metadata only, so no write quorum of drives.
REMOVALS = {"delete", "revoke"}
# The operator's commands are rightly refused while redundancy is reduced.
EXEMPT = {"drain", "keep", "expand"}


def check(history: list[Operation]) -> Iterator[tuple[str, list[Operation]]]:
    for outage in (o for o in history if o["op"] == "outage"):
        start, end = outage["start"] + RECOVERS_WITHIN_S, outage["end"]
        promised = [o for o in history if "client" in o and start < o["start"] < end and is_promised(o, outage)]
        what = f"{outage['fault']} of {outage['node']}"
        for operation in promised:
            failed = operation["result"] == "unknown" or operation.get("status") in REFUSED
            # Ending the fault may disturb requests that are in flight.
            if failed and (operation["end"] < end or operation["start"] + RECOVERS_WITHIN_S < end):
                after = operation["start"] - outage["start"]
                yield f"{operation['op']} failed on {operation.get('node')} {after:.0f} s into {what}", [outage, operation]
        succeeded = {o["op"] for o in promised if o["result"] == "ok" and o["end"] < end}
        for kind in ("get", "put") if outage["writable"] else ("get",):
            if end - start >= WINDOW_MIN_S and kind not in succeeded:
                yield f"no {kind} succeeded during {what}", [outage]


def is_promised(operation: Operation, outage: Operation) -> bool:
    if operation["op"] in EXEMPT or operation.get("node") in outage["down"]:
        return False
    return outage["writable"] or operation["op"] in READS | REMOVALS
