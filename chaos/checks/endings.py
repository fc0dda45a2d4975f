"""A process ends by itself only while its drives are taken away, and never by a crash."""

# A process that waits for a hung drive ends only when the drive responds again.
NOTICED_WITHIN_S = 3
OF_DRIVES = ("unmounted", "failed", "worn", "stuck", "lost", "returned", "wiped", "rewound", "full", "power_cut", "blackout",
             "set_failed", "set_full", "set_stuck", "set_lost")


def check(history):
    faults = [o for o in history if o["op"] == "fault" and o["fault"] in OF_DRIVES]
    for ending in history:
        if ending["op"] == "panicked":
            yield f"{ending['node']} panicked", [ending]
        if ending["op"] == "ended":
            had_cause = any(ending["node"] in f["node"] and f["start"] <= ending["start"] <= f["end"] + NOTICED_WITHIN_S for f in faults)
            if ending["code"] < 0 or not had_cause:
                yield f"{ending['node']} ended by itself with {ending['code']}", [ending]
