"""Every key is a register: its operations, conditional writes among them, are linearizable.

There must be an order in which each operation takes effect at one moment between its start and its end, and which explains every
answer. The search is that of Wing and Gong, with a memo of what was tried (Lowe). An operation without an answer may take effect at any
time after its start, or never.

Bodies are unique, so a state is the name of the write that made it; `None` is a key without an object.
"""

from collections import defaultdict

NEVER = float("inf")
# States tried for one key. What takes more is nearly always a history without an order.
TRIED_MAX = 300_000
# How much of a history is shown around the moment that can't be explained.
SHOWN = 12


def check(history):
    keys = defaultdict(list)
    for operation in history:
        if operation["op"] in ("put", "get", "delete") and says_something(operation):
            keys[operation["key"]].append(operation)
    for key, operations in sorted(keys.items()):
        stuck = explain(operations)
        if stuck:
            yield f"{key}: no order of its operations explains them", stuck


def says_something(operation):
    if operation["result"] == "unknown":
        return operation["op"] != "get"
    if operation["result"] == "fail":
        return operation["op"] == "put" and operation["status"] in (404, 412)
    return True


def step(state, operation):
    """The state that an operation leaves; `False` when it can't have had its answer in this state."""
    if operation["op"] == "get":
        return state if state == operation["value"] else False
    if operation["op"] == "delete":
        return None
    wanted = operation.get("if_match")
    if wanted is None:
        holds = True
    elif wanted == "absent":
        holds = state is None
    else:
        holds = state == wanted
    if operation["result"] == "fail":
        return False if holds or (operation["status"] == 404) != (state is None) else state
    return operation["value"] if holds else False


def explain(operations, step=step):
    """`None` when there is such an order; else the operations around the first moment that has none. `step` says what they do."""
    operations = sorted(operations, key=lambda o: o["start"])
    ends = latest_moments(operations)
    needed = sum(1 << n for n, end in enumerate(ends) if end < NEVER)
    tried, best = set(), 0
    open_paths = [(0, None)]
    while open_paths:
        path = done, state = open_paths.pop()
        if done & needed == needed:
            return None
        if path in tried:
            continue
        tried.add(path)
        if len(tried) > TRIED_MAX:
            break
        best = max(best, done, key=lambda d: (d & needed).bit_count())
        open_paths.extend(next_paths(operations, ends, done, state, step))
    left = next(n for n in sorted(range(len(ends)), key=ends.__getitem__) if not best >> n & 1)
    first, last = operations[left]["start"], ends[left]
    return [o for o in operations if o["end"] >= first and o["start"] <= last or o["value"] == operations[left]["value"]][-SHOWN:]


def latest_moments(operations):
    """When each operation has taken effect at last: at its end, or when somebody saw what it wrote."""
    seen = {}
    for operation in operations:
        if operation["op"] == "get":
            value = operation["value"]
        elif operation["op"] == "put" and operation["result"] == "ok":
            value = operation.get("if_match")
        else:
            continue
        seen[value] = min(operation["end"], seen.get(value, NEVER))
    return [min(NEVER if o["result"] == "unknown" else o["end"], seen.get(o["value"], NEVER) if o["op"] == "put" else NEVER)
            for o in operations]


def next_paths(operations, ends, done, state, step):
    """What may take effect next: whatever began before the first end that is still to be explained."""
    left = [n for n in range(len(ends)) if not done >> n & 1]
    limit, paths = min(ends[n] for n in left), []
    left = [n for n in left if operations[n]["start"] <= limit]
    waiting = [operations[n] for n in left if step(state, operations[n]) is False]
    for n in left:
        operation, after = operations[n], step(state, operations[n])
        if after is False:
            continue
        if operation["op"] == "get" or operation["result"] == "fail":
            # It changes nothing and fits here: no other place is better.
            return [(done | 1 << n, state)]
        # Who got no answer matters only to somebody who sees what it did, and then right before that.
        if operation["result"] == "ok" or any(step(after, o) is not False for o in waiting):
            paths.append((ends[n], done | 1 << n, after))
    # The last one is tried first: who has the least time left.
    return [path[1:] for path in sorted(paths, key=lambda path: path[0], reverse=True)]
