"""Names of Iceberg tables that clients fight for: making, renaming, dropping and finding tables is linearizable.

A name has one table or none, and a table one name. The search for an order is that of `register`, over all names of a pair at once.
"""

from collections import defaultdict

from checks import register

# What they are to the search: it knows reads, and what writes a value that nothing else writes.
KINDS = {"find": "get", "make": "put", "rename": "rename", "drop": "drop"}
OPERATIONS = {kind: operation for operation, kind in KINDS.items()}
TAKEN, ABSENT = "AlreadyExistsException", 404


def check(history):
    pairs = defaultdict(list)
    for operation in history:
        if operation["op"] in KINDS and says_something(operation):
            pairs[operation["key"]].append({"value": None} | operation | {"op": KINDS[operation["op"]]})
    for pair, operations in sorted(pairs.items()):
        stuck = register.explain(operations, step)
        if stuck:
            yield f"{pair}: no order of its operations explains them", [o | {"op": OPERATIONS[o["op"]]} for o in stuck]


def says_something(operation):
    if operation["result"] == "unknown":
        return operation["op"] != "find"
    return operation["result"] == "ok" or operation["status"] == ABSENT or operation.get("error") == TAKEN


def step(state, operation):
    """The tables by their names that an operation leaves; `False` when it can't have had its answer in this state."""
    tables, name, to = dict(state or ()), operation["name"], operation.get("to")
    there, is_refused = tables.get(name), operation["result"] == "fail"
    if operation["op"] == "get":
        return state if there == operation["value"] else False
    if is_refused:
        is_right = there is None if operation["status"] == ABSENT else tables.get(to or name) is not None
        return state if is_right else False
    if operation["op"] == "put":
        return ordered(tables | {name: operation["value"]}) if there is None else False
    if there is None:
        # Who lost the answer to a try finds that another client has done the same, and is content.
        return state if operation["op"] == "drop" or tables.get(to) is not None else False
    if operation["op"] == "drop":
        return ordered(tables | {name: None})
    return ordered(tables | {name: None, to: there}) if tables.get(to) is None else False


def ordered(tables):
    return tuple(sorted((name, table) for name, table in tables.items() if table is not None))
