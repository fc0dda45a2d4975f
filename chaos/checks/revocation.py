"""A revoked token is taken nowhere one second later, and a good one is never refused."""

from collections import defaultdict

from checks.refusals import is_told_wrong_time

ENDS_WITHIN_S = 1.0
REFUSED = (401, 403)


def check(history):
    tokens = defaultdict(lambda: {"uses": [], "revocations": []})
    for operation in history:
        if operation["op"] == "use":
            tokens[operation["token"]]["uses"].append(operation)
        if operation["op"] == "revoke":
            tokens[operation["token"]]["revocations"].append(operation)
    for token, life in tokens.items():
        # Who finds it gone learns that an earlier revocation without an answer was carried out.
        done = [r for r in life["revocations"] if r["result"] == "ok" or r.get("status") == 404]
        gone = min((r["end"] for r in done), default=float("inf"))
        begun = min((r["start"] for r in life["revocations"]), default=float("inf"))
        for use in life["uses"]:
            if use["result"] == "ok" and use["start"] > gone + ENDS_WITHIN_S:
                yield f"a token was taken by {use['node']} {use['start'] - gone:.2f} s after its end", [*life["revocations"], use]
            if use.get("status") in REFUSED and use["end"] < begun and not is_told_wrong_time(use, history):
                yield f"a good token was refused by {use['node']}", [use, *life["revocations"]]
