"""The log of a table that several append to has no gap, never changes, and has every acknowledged commit once, in the order of time.

A commit without an answer may be there or not, but once at most; one that was refused never is. Iceberg tables are judged likewise: their
log is the chain of their snapshots.
"""

from collections import Counter, defaultdict


def check(history):
    logs, appends = defaultdict(list), defaultdict(list)
    for operation in history:
        if operation["op"] == "log" and operation["result"] == "ok":
            logs[operation["key"]].append(operation)
        if operation["op"] == "append":
            appends[operation["key"]].append(operation)
    for table, reads in sorted(logs.items()):
        yield from check_reads(table, reads)
        yield from check_appends(table, commits(reads), reads, appends[table])


def commits(reads):
    """What each version is, as it was first seen."""
    found = {}
    for read in reads:
        for version, value in read["values"].items():
            found.setdefault(int(version), value)
    return found


def check_reads(table, reads):
    found, newest = commits(reads), None
    for read in sorted(reads, key=lambda r: r["end"]):
        if read["versions"] != list(range(len(read["versions"]))):
            yield f"{table}: the log has a gap", [read]
        for version, value in read["values"].items():
            if found[int(version)] != value:
                yield f"{table}: version {version} was {found[int(version)]} and became {value}", [read]
    for read in reads:
        before = (r for r in reads if r["end"] < read["start"])
        newest = max(before, key=lambda r: len(r["versions"]), default=read)
        if len(newest["versions"]) > len(read["versions"]):
            yield f"{table}: the log had {len(newest['versions'])} commits and later {len(read['versions'])}", [newest, read]


def check_appends(table, found, reads, appends):
    times = Counter(found.values())
    place = {value: version for version, value in found.items()}
    whole = max((read["start"] for read in reads if len(read["values"]) == len(read["versions"])), default=0)
    for append in appends:
        n = times[append["value"]]
        if n and append["result"] == "fail":
            yield f"{table}: commit {append['value']} was refused, and is there", [append, reads[-1]]
        if n > 1 or n == 0 and append["result"] == "ok" and append["end"] < whole:
            yield f"{table}: commit {append['value']} is there {n} times", [append, reads[-1]]
    done = sorted((a for a in appends if a["result"] == "ok" and a["value"] in place), key=lambda a: a["end"])
    for append in appends:
        before = [a for a in done if a["end"] < append["start"]]
        if append["value"] in place and any(place[a["value"]] > place[append["value"]] for a in before):
            yield f"{table}: commit {append['value']} stands before one that was done when it began", [append]
    for read in reads:
        n = sum(a["end"] < read["start"] and place[a["value"]] >= len(read["versions"]) for a in done)
        if n:
            yield f"{table}: a log without {n} acknowledged commits", [read]
