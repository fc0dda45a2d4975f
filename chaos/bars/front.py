"""HAProxy in front of the nodes, for as long as something is measured."""

from contextlib import contextmanager

from harness.balancer import Balancer

from bars.readers import GIVEN_BY


class Front(Balancer):
    """With the configuration that the store prints for it, and one line more."""

    def configuration(self):
        text, backend = super().configuration(), "\nbackend nodes\n"
        assert backend in text
        return text.replace(backend, f"{backend}    http-response set-header {GIVEN_BY} %s\n")


@contextmanager
def haproxy(cluster):
    home = cluster.nodes[0].home.parent / "front"
    home.mkdir()
    front = Front(home, "haproxy", cluster.nodes[0])
    front.start()
    try:
        yield front
    finally:
        front.close()


def given_by(cluster, node):
    """How the balancer calls a node."""
    return f"node{cluster.nodes.index(node) + 1}"
