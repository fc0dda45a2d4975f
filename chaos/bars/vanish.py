"""As `kill`, but the node is gone without a word, as when it loses its power or its cable."""

from contextlib import contextmanager

from faults.network import rule

from bars import kill

# Silence has to be noticed first. That takes its time, and `kill` has as many trials as a bar needs.
WATCHED_S, TRIALS = 5, 25


@contextmanager
def vanished(node):
    """Its machine says nothing any more, neither for its process nor for itself."""
    with rule(node, "INPUT", "-j", "DROP"), rule(node, "OUTPUT", "-j", "DROP"):
        node.kill()
        yield
    node.revive()


def run(cluster, options):
    return kill.run(cluster, options, away=vanished, watched_s=WATCHED_S)
