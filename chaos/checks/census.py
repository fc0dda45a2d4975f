"""Every shard is where it belongs, or the store knows that it is not: a census reads them all. And what the nodes said before was true."""


def check(history):
    for taken in (o for o in history if o["op"] == "census"):
        found = taken["census"]
        least, promised = found.get("leastMargin"), max(taken["promised"])
        if least is not None and promised > least:
            yield f"the metrics say that {promised} more drives may be lost, and some writes can lose {least}", [taken]
        unknown = {name: found[name] for name in ("damaged", "unknown", "unreadable")} | {"missing": found["missing"] - found["owed"]}
        if taken["state"] != "done" or any(unknown.values()):
            yield f"the store does not know what the census finds: {unknown}", [taken]
        for name, shown in taken["shown"].items():
            if shown != found[name]:
                yield f"the metrics say {shown} shards are {name}, and the census {found[name]}", [taken]
