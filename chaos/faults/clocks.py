"""What happens to clocks: those that tell the time of day. Nobody may order anything by them."""

# Less than signatures bear, and more; a node that is far off says so and refuses what depends on time.
JUMPS_S = [-7200, -240, -2, 2, 240, 7200]


def clock(cluster, chance):
    """A node's clock jumps, and jumps back."""
    node, jump = chance.choice(cluster.nodes), chance.choice(JUMPS_S)
    node.clock.move(seconds=jump)
    yield f"{node.name} {jump:+}"
    node.clock.move()
