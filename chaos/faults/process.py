"""What happens to processes.

A fault is a generator: it does its harm, yields whom it hit, and mends it when it goes on.
"""

import time

FLAPS = 5
# Leaders that die one after the other, the last one for longer.
HUNTED = 3


def kill(cluster, chance):
    """A node dies at once, and comes back."""
    node = chance.choice(cluster.nodes)
    node.kill()
    yield node.name
    node.revive()


def leader_killed(cluster, chance):
    """Who leads the control plane dies at once."""
    node = cluster.leader(chance)
    node.kill()
    yield node.name
    node.revive()


def leader_paused(cluster, chance):
    """Who leads the control plane stands still, and takes itself for the leader when it goes on."""
    node = cluster.leader(chance)
    node.pause()
    yield node.name
    node.resume()


def hunt(cluster, chance):
    """Whoever leads the control plane dies, as soon as there is a leader again."""
    hit = []
    for _ in range(HUNTED):
        if hit:
            hit[-1].revive()
        hit.append(cluster.leader(chance))
        hit[-1].kill()
    yield "+".join(node.name for node in hit)
    hit[-1].revive()


def pause(cluster, chance):
    """A node stands still; then it goes on as if no time had passed."""
    node = chance.choice(cluster.nodes)
    node.pause()
    yield node.name
    node.resume()


def kill_all(cluster, chance):
    """All nodes die at the same moment."""
    for node in cluster.nodes:
        node.kill()
    yield "all"
    for node in chance.sample(cluster.nodes, len(cluster.nodes)):
        node.revive()


def restart(cluster, chance):
    """A node is stopped in good order, and started."""
    node = chance.choice(cluster.nodes)
    node.stop()
    yield node.name
    node.revive()


def flapping(cluster, chance):
    """A node dies again whenever it has hardly begun."""
    node = chance.choice(cluster.nodes)
    for _ in range(FLAPS):
        node.kill()
        node.revive()
        time.sleep(chance.uniform(0.2, 3))
    node.kill()
    yield node.name
    node.revive()
