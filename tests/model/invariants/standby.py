"""A standby takes no writes, and gives recipients no more than the primary does."""

from ..data import VAULT
from ..server import Server, eventually, succeeded
from ..world import World
from .routes import Recipient
from .storage import listing


class StandbyGuards:
    """What holds also while the standby is paused or behind."""

    def __init__(self, world: World) -> None:
        self.world = world
        # The share of each token that was ever issued.
        self.tokens: dict[str, str] = {}

    def check(self) -> None:
        world, valid = self.world, {share.token: share.name for share in self.world.shares}
        self.tokens |= valid
        if not world.standby or not (server := world.standby.server).is_running:
            return
        if succeeded(server.signed("PUT", f"/{VAULT}/on-the-standby", b"")):
            world.report("standby-writable", "it accepted an object")
        for token in self.tokens.keys() - valid.keys():
            self.expect_refusal(Recipient(server, self.tokens[token], token))

    def expect_refusal(self, recipient: Recipient) -> None:
        self.world.counts["revoked tokens tried on the standby"] += 1
        if not eventually(lambda: not succeeded(recipient.sharing("GET", "all-tables"))):
            self.world.report("outsider-admitted", f"a revoked token of {recipient.share} lists its tables on the standby")


def check_listings(world: World, standby: Server) -> None:
    """For a standby that is current. It does not rely on `verify`, which shares code with the sender."""

    def differing() -> set[str]:
        return {f"{bucket}/{key}" for bucket in world.buckets
                for key, _ in listing(world.server, bucket).items() ^ listing(standby, bucket).items() if ".lakeport" not in key}

    # A purge may still be deleting.
    if not eventually(lambda: not differing(), 5):
        for path in sorted(differing()):
            world.report("standby-differs", f"the listings differ in {path}")


def check_reads(world: World, standby: Server) -> None:
    """For a standby that is current."""
    for share in world.shares:
        recipient, allowed = Recipient(standby, share.name, share.token), share.allowed(world.tables, world.documents, world.now)
        for offer in share.offers(world.tables):
            result = recipient.ask(offer.grant.schema, offer.name, "query", {}, is_delta=True)
            world.counts["recipient reads on the standby"] += not result.error
            if withheld := (result.markers - allowed) & world.origins.keys():
                world.report("standby-differs", f"{result.route} gave {world.explain(withheld)}")
            elif offer.is_certain and result.error:
                world.report("standby-unreadable", f"{result.route}: {result.error}")
            elif offer.is_certain and sorted(result.rows) != sorted(offer.markers(world.now)):
                world.report("standby-differs", f"{result.route} has other rows than those that are shared")
