"""Heal comes to its end and leaves nothing, so that the next one has nothing to do."""


def check(history):
    for healed in (o for o in history if o["op"] == "heal"):
        job = healed["job"]
        if job["state"] != "done" or job["shardsLeft"] or job["writesLost"]:
            yield f"heal on {healed['node']} is {job['state']}, with {job['shardsLeft']} shards left and {job['writesLost']} writes lost", [healed]
        elif healed["again"] and job["shardsHealed"]:
            yield f"a second heal on {healed['node']} found {job['shardsHealed']} shards after all was healed", [healed]
