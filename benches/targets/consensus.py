"""The idle CPU and the failover time of three nodes, beside three nodes of an older binary."""

import contextlib
import itertools
import random
import signal
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from botocore.exceptions import BotoCoreError, ClientError
from harness import processes
from harness.cluster import Cluster
from harness.store import wait_for
from runner.context import Context

from targets.figures import Figure, Report, alternate, compare, round_seconds

SIDES = "new", "old"
# Buckets are spread over the index groups, so each group gets one.
N_GROUPS = 8
# Until the work that follows a start is done.
SETTLE_S = 15


@contextlib.contextmanager
def start(context: Context) -> Iterator[list[Cluster]]:
    with contextlib.ExitStack() as stack:
        clusters = []
        for side, binary in zip(SIDES, (context.options.binary, context.options.old_binary), strict=True):
            home = context.home / f"cluster-{side}"
            home.mkdir()
            cluster = Cluster(home, n_nodes=3, n_drives=1, env={"LAKEPORT_INDEX_GROUPS": str(N_GROUPS)})
            clusters.append(stack.enter_context(contextlib.closing(cluster)))
            for node in cluster.nodes:
                node.binary = binary
            s3 = cluster.start().nodes[0].s3()
            for n in range(N_GROUPS):
                s3.create_bucket(Bucket=f"bucket-{n}")
            # Both sides get the same leaders.
            cluster.nodes[0].cli("admin", "config", "set", "it", "rebalance", "off")
            cluster.give_leadership(cluster.nodes[0])
        yield clusters


def cpu_seconds(cluster: Cluster) -> float:
    return sum(processes.cpu_seconds(node.process.pid) for node in cluster.nodes)


def idle(context: Context, clusters: list[Cluster]) -> Iterator[Figure]:
    """Both sides are measured in the same seconds."""
    time.sleep(0 if context.quick else SETTLE_S)
    seconds, samples = 2 * round_seconds(context), [list(map(cpu_seconds, clusters))]
    for _ in range(context.options.rounds or 3):
        time.sleep(seconds)
        samples.append(list(map(cpu_seconds, clusters)))
    rounds = [[{"cpu": after - before} for before, after in zip(*pair, strict=True)] for pair in itertools.pairwise(samples)]
    yield from compare("% of a core, all nodes", SIDES, rounds, lambda of: 100 * of["cpu"] / seconds)


def outage(cluster: Cluster, fault: signal.Signals, chance: random.Random) -> Report:
    """The time from the fault of the node that leads every group until each bucket has accepted a write."""
    leader, s3 = cluster.nodes[0], cluster.nodes[1].s3()

    def is_written(bucket: int) -> bool:
        try:
            return bool(s3.put_object(Bucket=f"bucket-{bucket}", Key="k", Body=b"small"))
        except (BotoCoreError, ClientError):
            return False

    def write_all() -> None:
        with ThreadPoolExecutor(N_GROUPS) as pool:
            list(pool.map(lambda n: wait_for(partial(is_written, n), "a write succeeds"), range(N_GROUPS)))

    cluster.give_leadership(leader)
    write_all()
    # The fault falls anywhere between two heartbeats.
    time.sleep(chance.uniform(0.5, 0.9))
    began = time.monotonic()
    leader.process.send_signal(fault)
    write_all()
    seconds = time.monotonic() - began
    leader.restart()
    return {"seconds": seconds}


def failover(context: Context, clusters: list[Cluster]) -> Iterator[Figure]:
    for name, fault in ("killed", signal.SIGKILL), ("frozen", signal.SIGSTOP):
        rounds = alternate(context, *(partial(outage, cluster, fault, random.Random(1)) for cluster in clusters))
        yield from compare(f"seconds without writes, leader {name}", SIDES, rounds, lambda of: of["seconds"])
