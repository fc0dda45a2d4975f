"""A commit to Iceberg tables that was acknowledged is in all of them from then on, one that was refused in none, and every one is there once.

Each commit leaves a mark in its tables. Whoever has seen a mark in one of them knows that the commit was made: so everybody who looks
later must find it, there and in the others. And a table that had more commits than it has marks had one of them twice.
"""


def check(history):
    """Each fault is told as it was first seen: whoever looks later sees it again."""
    known = set()
    for about, text, shown in sorted(faults(history), key=lambda fault: fault[2][-1]["end"]):
        if about not in known:
            known.add(about)
            yield text, shown


def faults(history):
    """What is wrong, after the commit or the table that it is about. The last operation shown is the load that saw it."""
    commits = {o["value"]: o for o in history if o["op"] == "commit"}
    loads = [o for o in history if o["op"] == "load" and o["result"] == "ok"]
    seen = first_seen(commits, loads)
    for load in loads:
        table, marks = load["key"], set(load["marks"])
        if load["commits"] != len(marks):
            yield table, f"{table}: {load['commits']} commits left {len(marks)} marks", [load]
        for value in marks - seen.keys():
            yield value, f"{table}: nobody made the commit {value}", [load]
        for value, (moment, witness) in seen.items():
            commit = commits[value]
            if value in marks and commit["result"] == "fail":
                yield value, f"{table}: the commit {value} was refused, and is there", [commit, load]
            if value in marks and commit["start"] > load["end"]:
                yield value, f"{table}: the commit {value} is there before it began", [commit, load]
            if value not in marks and moment < load["start"] and table in commit["tables"]:
                if witness is commit:
                    yield value, f"{table}: the commit {value} is missing, and was acknowledged before", [commit, load]
                else:
                    yield value, f"{table}: the commit {value} is missing, and was seen in {witness['key']} before", [commit, witness, load]


def first_seen(commits, loads):
    """When it was known of each commit that it had been made, and by which operation."""
    seen = {value: (commit["end"], commit) for value, commit in commits.items() if commit["result"] == "ok"}
    for load in loads:
        for value in commits.keys() & set(load["marks"]):
            if value not in seen or load["end"] < seen[value][0]:
                seen[value] = load["end"], load
    return seen
