"""A node is killed while 50 clients read a share through HAProxy. Nothing may fail but bodies that it was sending, and these go on at once."""

import random
import time
from collections import Counter
from contextlib import contextmanager

from runner.results import table

from bars.front import given_by, haproxy
from bars.readers import CUT_BY_DEATH, OK, Readers
from bars.stalls import Stalls, spread
from bars.well import wait_well

# Readers are at work for so long before a node dies, and go on without it.
QUIET_S = (0.3, 1)
WATCHED_S = 2
# No request lasts longer than so many trials.
RECENT = 5


@contextmanager
def killed(node):
    """Its process ends, and its machine says so to whoever asks."""
    node.kill()
    yield
    node.revive()


def run(cluster, options, away=killed, watched_s=WATCHED_S):
    """`away`: how a node is lost, for `watched_s` seconds."""
    chance, stalls = random.Random(options.seed), Stalls()
    with haproxy(cluster) as front:
        cluster.nodes[0].cli("admin", "config", "set", "it", "delta_sharing.endpoint", front.endpoint)
        readers = Readers(cluster, front)
        readers.start()
        trials, looked_at, n_failed = [], 0, 0
        for _ in range(options.trials):
            time.sleep(chance.uniform(*QUIET_S))
            trials.append(lose(cluster, chance.choice(cluster.nodes), stalls, away, watched_s))
            # Only what is new, and what it may have been hit by: the machine has other things to do.
            new = readers.seen[looked_at:]
            looked_at, n_failed = looked_at + len(new), n_failed + len(failed(new, trials[-RECENT:]))
            print(f"trial {len(trials)}: {trials[-1]}; {n_failed} requests failed", flush=True)
        readers.stop()
    return report(trials, readers.seen, away)


def lose(cluster, node, stalls, away, watched_s):
    """One node is lost, and comes back."""
    stalls.take()
    lost = time.monotonic()
    with away(node):
        gone = time.monotonic()
        time.sleep(watched_s)
        stall = stalls.take()
    wait_well(cluster)
    return {"node": given_by(cluster, node), "lost": lost, "gone": gone, "seconds": round(time.monotonic() - lost, 1), "stall_s": round(stall, 3)}


def judged(seen, trials):
    """Requests with their outcomes."""
    losses = [(one["node"], one["lost"], one["gone"]) for one in trials]
    return [(request, request.judged(losses)) for request in list(seen)]


def failed(seen, trials):
    return [request for request, outcome in judged(seen, trials) if outcome not in (OK, CUT_BY_DEATH)]


def report(trials, seen, away):
    counts = Counter((request.kind, outcome) for request, outcome in judged(seen, trials))
    failures = failed(seen, trials)
    waits = lambda is_again: [one.waited for one in seen if one.kind == "file" and one.waited is not None and one.is_again == is_again]
    rows = [[what, *spread(values)] for what, values in {
        "until the rest of a file that was cut began to come": waits(True),
        "until any other file began to come, from the same busy machine": waits(False),
        "longest stall of the machine": [one["stall_s"] for one in trials],
    }.items() if values]
    markdown = f"""{table(["requests", ""], [[f"{kind}: {outcome}", n] for (kind, outcome), n in sorted(counts.items())])}

**{len(failures) or 'None'} of them failed**: the bar is none but bodies that the node was sending which died. These must end as a cut connection, and the rest must come at once.

{table(["seconds", "median", "90 %", "99 %", "most"], rows)}

Four nodes with two drives each in network namespaces on one machine, HAProxy of Debian in front with the configuration of `lakeport admin lb-config`. 50 clients
read all the time: 10 metadata, 10 queries, 30 files of 64 MiB, each compared with what was written. {len(trials)} times one of the nodes was {away.__name__}."""
    return {"trials": trials, "requests": [[*what, n] for what, n in sorted(counts.items())], "failures": [one._asdict() for one in failures],
            "markdown": markdown}
