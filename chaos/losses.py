"""What the nodes promise is tried: when all is well, any one may be gone, or the stated number of drives, and everything can be read.

The census counts shards, and health says what follows. Here it is seen, by clients, without either.
"""

import time
from contextlib import contextmanager

import outages
from faults import drive_sets
from together import together

# Nodes, one after the other, and sets of drives.
NODES, SETS = 2, 1
READERS = 8
# Who asks right after a loss may meet an election that takes longer than a request waits.
TRIES = 3


def losses(cluster, chance):
    """What is lost, who is left to be asked, and how it is done."""
    for node in chance.sample(cluster.nodes, NODES * cluster.topology.can_lose_nodes):
        yield node.name, [other for other in cluster.nodes if other is not node], gone(node)
    for _ in range(SETS if cluster.nodes[0].disks else 0):
        chosen = drive_sets.worst_set(cluster, chance)
        hit = drive_sets.names(chosen)
        down = outages.promise(cluster, "set_failed", hit, outages.metadata_drives(cluster))["down"]
        yield hit, [node for node in cluster.nodes if node.name not in down], pulled([disk for _, disk in chosen])


@contextmanager
def gone(node):
    node.kill()
    yield
    node.revive()


@contextmanager
def pulled(disks):
    for disk in disks:
        disk.unmount()
    yield
    for disk in disks:
        disk.mount()


def try_all(cluster, chance, objects, names, settle):
    """Reads all objects without a part of the store, and does so with several parts."""
    def read(name):
        for n in range(TRIES):
            # The last try is a proof: it must go well.
            done = objects.get(chance.choice(left), name, **{"proof": True} if n == TRIES - 1 else {})
            if done["result"] == "ok":
                return
            time.sleep(1)

    for lost, left, loss in losses(cluster, chance):
        left = [node for node in left if not node.is_witness]
        start = objects.history.now()
        with loss:
            together(read, names, READERS)
        for node in cluster.nodes:
            node.revive()
        objects.history.add(op="fault", fault="loss", node=lost, result="ok", start=start, end=objects.history.now())
        settle()
