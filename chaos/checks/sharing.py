"""A recipient sees one version of a table, whole: with the files of all commits up to it, and none older than what was acknowledged."""

from collections import defaultdict

from bodies import digest
from checks.delta import commits


def check(history):
    logs, done = defaultdict(list), defaultdict(list)
    for operation in history:
        if operation["result"] == "ok" and operation["op"] in ("log", "append"):
            (logs if operation["op"] == "log" else done)[operation["key"]].append(operation)
    found = defaultdict(dict, {table: commits(reads) for table, reads in logs.items()})
    for query in history:
        if query["op"] != "query" or query["result"] != "ok" or "torn" in query:
            continue
        known = found[query["key"]]
        right = [known.get(version) for version in range(query["version"] + 1)]
        if None in right and not any(r["start"] > query["end"] and len(r["values"]) == len(r["versions"]) for r in logs[query["key"]]):
            # A run that was broken off never read the whole log.
            continue
        if None in right or digest(right) != query["digest"]:
            yield f"{query['key']}: {query['n_files']} files are not those of version {query['version']}", [query]
        later = [a for a in done[query["key"]] if a["end"] < query["start"] and a["value"] not in right]
        if later:
            yield f"{query['key']}: version {query['version']} is older than what was acknowledged", [*later[-3:], query]
