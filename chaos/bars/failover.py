"""A node that leads is killed while others write to many buckets and nothing else uses the machine."""

import random
import time

from runner.results import table

from bars.front import haproxy
from bars.kill import QUIET_S, killed
from bars.stalls import Stalls, spread
from bars.well import wait_well
from bars.writers import N_BUCKETS, Writers

LEADS = "lakeport_raft_is_leader"
WANTED_S, WITHIN_S = 3, 20


def run(cluster, options):
    chance, stalls = random.Random(options.seed), Stalls()
    with haproxy(cluster) as front:
        writers = Writers(front)
        writers.start()
        trials = [trial(n, cluster, chance, stalls, writers) for n in range(1, options.trials + 1)]
        writers.stop()
    return report(trials)


def trial(number, cluster, chance, stalls, writers):
    time.sleep(chance.uniform(*QUIET_S))
    stalls.take()
    led = {node.name: node.sum_of(LEADS) for node in cluster.nodes}
    node = chance.choice([node for node in cluster.nodes if led[node.name]])
    lost = time.monotonic()
    with killed(node):
        resumed, story, before, late = writers.resumed(lost, WITHIN_S)
        done = {"node": node.name, "led_groups": led[node.name], "writes_resumed_s": resumed, "last_bucket": story,
                "write_before_s": before, "stall_s": round(max(late, stalls.take()), 3)}
    wait_well(cluster)
    print(f"trial {number}: {done}", flush=True)
    return done


def report(trials):
    says = {
        "writes_resumed_s": "until every bucket took a write again that began behind the kill",
        "write_before_s": "what 99 of 100 writes took before",
        "stall_s": "longest stall of the machine, or of a client by it",
    }
    rows = [[text, *spread([one[name] for one in trials if one[name] is not None])] for name, text in says.items()]
    groups = sum(one["led_groups"] for one in trials) / len(trials)
    markdown = f"""{table(["seconds", "median", "90 %", "99 %", "most"], rows)}

The bar is {WANTED_S} s for 99 of 100: it was **{'held' if rows[0][3] <= WANTED_S else 'missed'}**.

Four nodes with two drives each in network namespaces on one machine, HAProxy of Debian in front. One client for each of {N_BUCKETS} buckets writes objects of 20 KB, four in a
second at most. {len(trials)} times a node was killed that led Raft groups, {groups:.1f} on average: their records lie in all of them."""
    return {"trials": trials, "markdown": markdown}
