"""What counts as a failure while nodes die."""

from bars.readers import CUT, CUT_BY_DEATH, OK, Seen


def seen(outcome, began, ended, node="node2"):
    return Seen("file", False, began, ended, outcome, node, 0.1)


def test_only_bodies_of_the_dead_node_may_be_cut():
    losses = [("node1", 3, 3.1), ("node2", 10, 10.5)]
    judged = lambda *request: seen(*request).judged(losses)
    assert judged(OK, 1, 20) == OK
    assert judged(CUT, 5, 10.2) == CUT_BY_DEATH
    # It was asked while it was being lost.
    assert judged(CUT, 10.3, 12) == CUT_BY_DEATH
    for began, ended, node in [(5, 9, "node2"), (11, 12, "node2"), (5, 10.2, "node3"), (5, 10.2, None)]:
        assert judged(CUT, began, ended, node) == CUT
    # Whoever died: a short answer that ends well is a lie, and one that never began should have come from another node.
    for lie in ("ended well with 3 of 16 lines", "status 502"):
        assert judged(lie, 5, 10.2) == lie
