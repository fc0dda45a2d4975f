"""A listing has every object that was there before it began, as it was, and none that was gone.

Each page is judged for the keys between its first and its last, or for all that follow when it is the last page.
"""

from collections import defaultdict


def check(history):
    changes = defaultdict(list)
    for operation in history:
        if operation["op"] in ("put", "delete") and operation["result"] != "fail":
            changes[operation["key"]].append(operation)
    for page in history:
        if page["op"] == "list" and page["result"] == "ok":
            for key in keys_of(page, changes):
                found = page["found"].get(key)
                if found not in possible(changes[key], page):
                    yield f"{key}: a listing has {found or 'nothing'}, which can't be", [*changes[key][-8:], page]


def keys_of(page, changes):
    # A page may end before it has anything.
    last = max(page["found"], default=page["after"]) if page["more"] else None
    in_range = (key for key in changes if key.startswith(page["key"]) and key > page["after"] and (last is None or key <= last))
    return sorted({*in_range, *page["found"]})


def possible(changes, page):
    """The ETags that a key may have had at some moment while the page was made; `None` is no object."""
    begun = [c for c in changes if c["start"] <= page["end"]]
    done = [c for c in begun if c["result"] == "ok" and c["end"] < page["start"]]
    # Whoever began after another change of the key had ended came after it.
    newest = max((c["start"] for c in done), default=None)
    left = [c for c in begun if newest is None or c["result"] == "unknown" or c["end"] >= newest]
    states = {c["etag"] if c["op"] == "put" else None for c in left}
    return states if done else states | {None}
