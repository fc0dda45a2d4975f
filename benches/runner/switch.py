"""Nodes in network namespaces of their own, on one bridge. Clients reach each by a second link, which is never throttled."""

import contextlib
import json
import os
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass, field

from runner.distant import ip
from runner.peers import HOST, own_network


@dataclass
class Switch:
    hosts: list[str] = field(default_factory=list)
    # For each node, the words that run a command in its namespace.
    enter: list[list[str]] = field(default_factory=list)

    def throttle(self, node: int, mbit: int) -> None:
        """Limits what a node receives from the others. Packets that would wait for more than 50 ms are dropped."""
        subprocess.run(f"tc qdisc add dev port{node} root tbf rate {mbit}mbit burst 128k latency 50ms".split(), check=True)

    def received_bytes(self, node: int) -> int:
        """What a node has received from the others."""
        link = json.loads(subprocess.check_output(f"ip -json -statistics link show dev port{node}".split()))[0]
        return int(link["stats64"]["tx"]["bytes"])


@contextlib.contextmanager
def switched_network(n_nodes: int) -> Iterator[Switch]:
    """Moves this thread, and what it starts, to the clients' side. The namespaces have no names, so nothing outlives their processes."""
    with own_network(), contextlib.ExitStack() as files:
        def namespace() -> str:
            return f"/proc/{os.getpid()}/fd/{files.enter_context(open('/proc/thread-self/ns/net')).fileno()}"

        switch, outside = Switch(), namespace()
        ip("link add name switch up type bridge")
        for n in range(n_nodes):
            host = f"10.99.1.{n + 1}"
            with own_network():
                ip(f"address delete {HOST}/32 dev lo")
                for inner, outer in ("nodes", f"port{n}"), ("clients", f"node{n}"):
                    ip(f"link add name {inner} up type veth peer name {outer} netns {outside}")
                ip(f"address add {host}/24 dev nodes")
                ip(f"route add {HOST} dev clients src {host}")
                switch.hosts.append(host)
                switch.enter.append(["nsenter", f"--net={namespace()}"])
            ip(f"link set dev port{n} master switch up")
            ip(f"link set dev node{n} up")
            ip(f"route add {host} dev node{n} src {HOST}")
        yield switch
