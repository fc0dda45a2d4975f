"""A follower of a table's stream gets every new row, or an error."""

from dataclasses import dataclass

from ..access import Offer
from ..world import World
from .routes import Recipient, Result


@dataclass
class Position:
    offer: Offer
    table_id: str
    version: int
    seen: set[str]
    # The step at which the grant last changed, and the table's disruptions, when it got there.
    terms_at: int
    disruptions: int
    # False with directory access, where recipients see the writer's own version numbers.
    is_offset: bool


class Followers:
    """One for each shared name. After an error, or a change of the terms or the table's id, it starts from a snapshot."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.positions: dict[tuple[str, str, str], Position] = {}

    def poll(self, recipient: Recipient, offer: Offer, snapshot: Result) -> list[Result]:
        world, grant, results = self.world, offer.grant, []
        key = recipient.share, grant.schema, offer.name
        old, seen = self.positions.get(key), set(snapshot.rows)
        if old and old.offer.grant is grant and old.offer.table is not offer.table and old.is_offset and not grant.terms.directory_access:
            self.expect_break(recipient, offer, old.version)
        if old and old.offer.grant is grant and (old.terms_at, old.table_id) == (grant.changed_at, snapshot.table_id):
            if snapshot.version < old.version:
                return []
            if snapshot.version > old.version:
                results = [recipient.ask(grant.schema, offer.name, "query", {"startingVersion": old.version + 1}, is_delta=True)]
                world.counts["stream polls"] += 1
            if results and results[0].error:
                world.counts["stream errors"] += 1
                # The version numbers of a table that replaced another are not those that recipients hold.
                is_successor = grant.predecessors or any(
                    other is not offer.table and offer.table.path in (other.path, *other.former_paths) for other in world.tables)
                if old.offer.table is offer.table and old.disruptions == offer.table.disruptions and not is_successor:
                    world.report("share-unreadable", f"{results[0].route}: {results[0].error}")
            else:
                seen = old.seen.union(*(result.rows for result in results))
                if missed := offer.markers(world.now) - seen:
                    span = f"from version {old.version} to {snapshot.version}"
                    world.report("stream-missed-rows", f"{'.'.join(key)} {span}: {world.explain(missed)}")
        self.positions[key] = Position(offer, snapshot.table_id, snapshot.version, seen, grant.changed_at, offer.table.disruptions,
                                       not grant.terms.directory_access)
        return results

    def expect_break(self, recipient: Recipient, offer: Offer, version: int) -> None:
        """The recipient has just read the successor. Its other jobs must still be stopped."""
        self.world.counts["old version numbers tried"] += 1
        for query in {"startingVersion": version + 1}, {"version": version}:
            if not (result := recipient.ask(offer.grant.schema, offer.name, "query", query, is_delta=True)).error:
                self.world.report("version-reused", f"{result.route}, after the table was replaced at version {version}")
