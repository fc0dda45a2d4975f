"""What happens between nodes. Clients are on the bridge and reach every node whatever happens here."""

import subprocess
import sys
from contextlib import ExitStack, contextmanager
from pathlib import Path

from cluster import free_port
from network import inside

PROXY = Path(__file__).with_name("proxy.py")
SLOW_KBIT = 1_000


@contextmanager
def rule(node, chain, *words):
    """A rule of a node's firewall, for a while."""
    node.run("iptables", "-w", "-A", chain, *words)
    try:
        yield
    finally:
        node.run("iptables", "-w", "-D", chain, *words)


def deaf(node, other):
    """Nothing that the other sends comes through."""
    return rule(node, "INPUT", "-s", other.address, "-j", "DROP")


def cut(stack, node, others):
    """Both ways."""
    for other in others:
        stack.enter_context(deaf(node, other))
        stack.enter_context(deaf(other, node))


def leader_isolated(cluster, chance):
    """Who leads the control plane is cut off from the other nodes, and does not know that it leads no more."""
    node = cluster.leader(chance)
    with ExitStack() as stack:
        cut(stack, node, [other for other in cluster.nodes if other is not node])
        yield node.name


def isolated(cluster, chance):
    """Any node is cut off from the others."""
    node = chance.choice(cluster.nodes)
    with ExitStack() as stack:
        cut(stack, node, [other for other in cluster.nodes if other is not node])
        yield node.name


def halves(cluster, chance):
    """Two and two: each has the majority of some groups, and none may go on without it."""
    side = chance.sample(cluster.nodes, 2)
    with ExitStack() as stack:
        for node in side:
            cut(stack, node, [other for other in cluster.nodes if other not in side])
        yield "+".join(node.name for node in side)


def one_way(cluster, chance):
    """A node hears nothing of another, which hears it well."""
    node, other = chance.sample(cluster.nodes, 2)
    with deaf(node, other):
        yield f"{other.name}>{node.name}"


def ring(cluster, chance):
    """Every node reaches its neighbours only."""
    ring = chance.sample(cluster.nodes, len(cluster.nodes))
    with ExitStack() as stack:
        for n, node in enumerate(ring[:len(ring) // 2]):
            cut(stack, node, [ring[n + len(ring) // 2]])
        yield "-".join(node.name for node in ring)


def loss(cluster, chance):
    """A node loses packets on their way in."""
    node, share = chance.choice(cluster.nodes), chance.choice(["0.02", "0.1", "0.3"])
    with rule(node, "INPUT", "-m", "statistic", "--mode", "random", "--probability", share, "-j", "DROP"):
        yield f"{node.name} {share}"


def reset(cluster, chance):
    """Connections of a node to another are reset: those that are open, and new ones."""
    node, other = chance.sample(cluster.nodes, 2)
    with rule(node, "OUTPUT", "-p", "tcp", "-d", other.address, "-j", "REJECT", "--reject-with", "tcp-reset"):
        yield f"{node.name}>{other.name}"


def large_lost(cluster, chance):
    """Between two nodes heartbeats pass and data do not, as with a wrong MTU on the way."""
    node, other = chance.sample(cluster.nodes, 2)
    with rule(node, "INPUT", "-p", "tcp", "-s", other.address, "-m", "length", "--length", "1000:", "-j", "DROP"):
        yield f"{other.name}>{node.name}"


def slow_link(cluster, chance):
    """A node sends one Mbit a second."""
    node = chance.choice(cluster.nodes)
    node.run("tc", "qdisc", "replace", "dev", "e0", "root", "tbf", "rate", f"{SLOW_KBIT}kbit", "burst", "32kb", "latency", "400ms")
    yield node.name
    node.run("tc", "qdisc", "replace", "dev", "e0", "root", "pfifo")


@contextmanager
def proxied(node, other, chance, *options):
    """New connections of a node to another go through a proxy; those that are open are reset, and become new ones."""
    there = ["-p", "tcp", "-d", other.address, "--dport", str(other.cluster_port), "-m", "mark", "--mark", "0"]
    port = free_port()
    command = [*inside(node.space), sys.executable, PROXY, "--port", str(port), "--to", f"{other.address}:{other.cluster_port}",
               "--seed", str(chance.random()), *options]
    proxy = subprocess.Popen(command)
    try:
        with rule(node, "OUTPUT", "-t", "nat", *there, "-j", "REDIRECT", "--to-ports", str(port)), \
                rule(node, "OUTPUT", *there, "-j", "REJECT", "--reject-with", "tcp-reset"):
            yield
    finally:
        proxy.kill()
        proxy.wait()


def far_away(cluster, chance):
    """Two nodes are far from each other, on a bad line."""
    node, other = chance.sample(cluster.nodes, 2)
    delay = chance.choice([20, 100, 400])
    with proxied(node, other, chance, "--delay", str(delay), "--jitter", str(delay)), \
            proxied(other, node, chance, "--delay", str(delay), "--jitter", str(delay)):
        yield f"{node.name}-{other.name} {delay} ms"


def spoiled(cluster, chance):
    """Bits flip between two nodes, past the checksums of TCP: TLS has to notice."""
    node, other = chance.sample(cluster.nodes, 2)
    with proxied(node, other, chance, "--flip", "50"):
        yield f"{node.name}>{other.name}"
