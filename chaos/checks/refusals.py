"""A valid request is refused only for what the store can know: never because it could not find out.

An answer between 400 and 499 says that nothing was done and never will be. So these are all that may be had here.
"""

# The `node` of a request that any node may have served.
BALANCER = "haproxy"
# Between the moment that a URL says it was signed at, and the one that the history has.
SIGNS_WITHIN_S = 1

# The catalog says so when nothing was changed, and the same may work in a moment.
NOT_NOW = {429, 503}

ALLOWED = {
    # The condition did not hold, there was nothing to hold it, or another was faster.
    "conditional put": {404, 409, 412},
    # An earlier attempt without an answer was carried out.
    "share": {409},
    "backup": {409},
    # The file was overwritten after its URL was issued.
    "download_replaced": {412},
    "revoke": {404},
    # Its time was over before it was made.
    "create_short_token": {400},
    # Judged with the revocations.
    "use": {401, 403},
    # New placement groups need all drives that there are, and one was down.
    "expand": {412},
    # What a drive holds can't move while it does not answer, or while votes can't.
    "drain": {412},
    # Of the catalog: the snapshot below is no longer the newest, or others were always faster.
    "append": {409, *NOT_NOW},
    "commit": {409, *NOT_NOW},
    "ingest": {409},
    # The scheduler is running a job.
    "maintain": {409},
    # Others have the name, or had it first.
    "make": {409, *NOT_NOW},
    "drop": {404, 409, *NOT_NOW},
    "rename": {404, 409, *NOT_NOW},
    **dict.fromkeys(("stage", "load", "log", "find"), NOT_NOW),
}


def check(history):
    for operation in history:
        status, kind = operation.get("status", 0), "conditional put" if operation.get("if_match") else operation["op"]
        if operation["result"] != "fail" or not status or status in ALLOWED.get(kind, ()):
            continue
        # S3's response to the vended credentials of a revoked token.
        if kind == "use" and "<Code>InvalidToken<" in operation.get("error", ""):
            continue
        # An upgrade may end the URLs and credentials of generated files.
        if operation.get("before_upgrade_ended") and status in (403, 404):
            continue
        if kind == "keep" and status == 412 and overlaps_fault_of_its_disk(operation, history):
            continue
        if not is_told_wrong_time(operation, history):
            yield f"{operation.get('key')}: {operation['op']} was refused with {status} {operation.get('error')}", [operation]


def overlaps_fault_of_its_disk(operation, history):
    """A disk that fails or is unmounted while it is being formatted can't be added as a drive."""
    faults = (o for o in history if o["op"] == "fault" and o.get("node") == operation["disk"])
    return any(o["start"] <= operation["end"] and operation["start"] <= o["end"] for o in faults)


def is_told_wrong_time(operation, history):
    """Whether the node that answered, or the one that had signed a URL, had a wrong clock: then a good signature looks old."""
    signed = operation.get("signed", operation["start"])
    if operation.get("node") == BALANCER:
        jumps = (o for o in history if o["op"] == "fault" and o["fault"] == "clock")
        return operation["status"] in (400, 401, 403) and any(o["start"] <= operation["end"] and signed <= o["end"] + SIGNS_WITHIN_S for o in jumps)
    moments = [(operation.get("node"), operation["start"], operation["end"]), (operation.get("of"), signed, signed)]
    # To such a node a snapshot that was made now may be one of the future.
    is_about_time = operation["status"] == 403 or operation.get("error") == "NotAuthorizedException" or operation["op"] == "append"
    for jump in (o for o in history if o["op"] == "fault" and o["fault"] == "clock" and is_about_time):
        jumped = jump["node"].split()[0]
        if any(node == jumped and jump["start"] <= last and first <= jump["end"] + SIGNS_WITHIN_S for node, first, last in moments):
            return True
    return False
