"""After the faults every node soon says that all is well, and until the next ones every request is answered."""

# Connections that a fault broke may be found broken a little later.
AFTERWARDS_S = 1.0
# No connection, or an answer that says "not now".
NO_ANSWER = (0, 429, 503)


def check(history):
    begun = sorted(o["start"] for o in history if o["op"] == "fault")
    calms = []
    for calm in (o for o in history if o["op"] == "calm"):
        if calm.get("left"):
            yield f"not well again after {calm['took']:.0f} s: {calm['left']} (the machine stood still for {calm['stalled']} s)", []
            continue
        until = next((start for start in begun if start >= calm["start"]), float("inf"))
        calms.append((calm["start"] + AFTERWARDS_S, until))
    for operation in history:
        if operation["result"] == "unknown" or operation.get("status") in NO_ANSWER:
            if any(start < operation["start"] and operation["end"] < end for start, end in calms):
                yield f"{operation['op']} was not answered by {operation.get('node')} although all was well", [operation]
