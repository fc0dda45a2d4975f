"""Segment files vanish while their node is stopped, as after a repair of the file system."""

import random
from collections.abc import Iterator
from contextlib import suppress

from cluster import Cluster
from faults.drives import any_disk


def segments_lost(cluster: Cluster, chance: random.Random) -> Iterator[str]:
    """The drive has to notice it at its start, and `Can lose` to count it until it is healed."""
    node, disk = any_disk(cluster, chance)
    node.kill()
    segments = []
    # Another fault may be at the disk too.
    with node.turn, suppress(OSError):
        # The end of another fault may have started it again.
        node.process.kill()
        node.process.wait()
        node.wanted = False
        segments = sorted((disk.path / "lakeport/data").glob("segment.*"))
        for segment in segments:
            segment.unlink()
    yield f"{node.name}/{disk.path.name}: {len(segments)} segments"
    node.revive()
