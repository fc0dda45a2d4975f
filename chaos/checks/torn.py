"""A read has the bytes of one write, all of them, with its metadata and ETag; a write has the ETag of what was sent.

Clients compare while they have the bytes, and write down what is wrong.
"""


def check(history):
    written = {o["value"]: (o["etag"], o["size"]) for o in history if o["op"] == "put"}
    for operation in history:
        if operation.get("torn"):
            yield f"{operation['key']}: {operation['torn']}", [operation]
        elif operation["op"] == "get" and operation.get("value"):
            found = operation["etag"], operation["size"]
            if found != written.get(operation["value"], found):
                yield f"{operation['key']}: ETag and size {found} are of another write", [operation]
