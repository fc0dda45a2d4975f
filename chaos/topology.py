"""The cluster shapes that a run may have, and what each must tolerate when it is healthy."""

from dataclasses import dataclass


@dataclass(frozen=True)
class Topology:
    nodes: int
    drives: int
    # The operator alternates between these while the load runs. The last one is the default.
    geometries: tuple[str, str]
    can_lose_nodes: int
    can_lose_drives: int
    # Racks of equal size, any one of which can be lost. 0: the nodes have no labels.
    zones: int = 0
    # One more node, in a zone of its own, which no client uses.
    witness: bool = False

    @property
    def writable_without(self) -> int:
        """Failed drives that leave a write quorum, which is at least k + 1 shards."""
        return self.can_lose_drives - 1

    @property
    def name(self) -> str:
        return f"{self.nodes}x{self.drives}" + (f"z{self.zones}" if self.zones else "") + ("w" if self.witness else "")

    def zone_of(self, index: int) -> str | None:
        """Neighbours share a rack, so that voters chosen in list order would not survive one."""
        if index == self.nodes:
            return "office"
        return f"rack{1 + index * self.zones // self.nodes}" if self.zones else None


TOPOLOGIES = {topology.name: topology for topology in (
    Topology(3, 4, ("4+4", "5+4"), can_lose_nodes=1, can_lose_drives=4),
    Topology(4, 4, ("6+4", "8+4"), can_lose_nodes=1, can_lose_drives=4),
    Topology(6, 2, ("4+3", "3+3"), can_lose_nodes=1, can_lose_drives=3),
    Topology(1, 12, ("6+4", "8+4"), can_lose_nodes=0, can_lose_drives=4),
    Topology(4, 2, ("3+3", "2+2"), can_lose_nodes=1, can_lose_drives=2),
    Topology(6, 2, ("2+3", "3+3"), can_lose_nodes=1, can_lose_drives=3, zones=3),
    Topology(4, 2, ("2+4", "1+3"), can_lose_nodes=1, can_lose_drives=2, zones=2, witness=True),
)}


def choose(seed: int, allowed: list[str]) -> Topology:
    """Consecutive seeds go through the allowed topologies in turn, so a few runs cover all of them."""
    return TOPOLOGIES[allowed[(seed - 1) % len(allowed)]]
