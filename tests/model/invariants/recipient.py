"""Recipients get what is shared, and nothing else."""

from collections.abc import Callable
from functools import partial
from typing import Any

from ..access import Grant, Offer, Share
from ..data import DATA, DELTA, MARKED_COLUMNS, Table, markers_of
from ..markers import decode
from ..server import checked, describe, eventually, succeeded
from ..world import World
from .routes import Recipient, Result
from .stream import Followers

# Revocation is promised within a second.
REVOKED_WITHIN_S = 2
# How many versions back time travel goes.
LOOK_BACK_MAX = 8


class Recipients:
    """A shared name is read again when its table or grant has changed, and in each epoch."""

    def __init__(self, world: World, after_reading: Callable[[], None]) -> None:
        self.world, self.after_reading, self.followers = world, after_reading, Followers(world)
        self.by_token: dict[str, Recipient] = {}
        self.checked: dict[object, object] = {}
        # The last offer of each table.
        self.offered: dict[tuple[Grant, Table], Offer] = {}

    def check(self) -> None:
        world, allowed, reads = self.world, {}, self.world.counts["recipient reads"]
        for recipient in self.by_token.values():
            recipient.server = world.server
        for share in world.shares:
            self.check_share(share, self.by_token.setdefault(share.token, Recipient(world.server, share.name, share.token)))
            allowed[share.token] = share.allowed(world.tables, world.documents, world.now, is_held=True) | self.promised(share)
        if world.counts["recipient reads"] > reads:
            self.after_reading()
        for token, recipient in self.by_token.items():
            if token not in allowed and self.is_new(token, None) and succeeded(recipient.sharing("GET", "all-tables")):
                world.report("outsider-admitted", f"a revoked token of {recipient.share} lists its tables")
            self.check_held(recipient, allowed.get(token, set()))

    def promised(self, share: Share) -> set[str]:
        """The URLs of versions that were read as changes outlast the deletion of their table, but not a purge in the catalog."""
        world, markers = self.world, set[str]()
        self.offered |= {(offer.grant, offer.table): offer for offer in share.offers(world.tables)}
        for (grant, table), offer in self.offered.items():
            is_retained = table.state == ("erased" if table.format == DELTA else "dropped")
            if is_retained and grant in share.grants and grant.terms.history and grant.terms.restrictions().keys() <= offer.bound.keys():
                markers |= offer.allowed(world.now, is_held=True)
        return markers

    def is_new(self, subject: object, state: object) -> bool:
        before, self.checked[subject] = self.checked.get(subject), (self.world.epoch, state)
        return before != self.checked[subject]

    def check_share(self, share: Share, recipient: Recipient) -> None:
        world = self.world
        if any(grant.kind == "source" or grant.terms.by_name for grant in share.grants):
            checked(world.server.admin("POST", f"/shares/{share.name}/sync"))
        if not succeeded(response := recipient.sharing("GET", "all-tables")):
            world.report("share-unreadable", f"the tables of {share.name}: {describe(response)}")
            return
        listed = {(item["schema"], item["name"]): item.get("id") for item in response.json().get("items", [])}
        offers, allowed = share.offers(world.tables), share.allowed(world.tables, world.documents, world.now)
        for schema, name in sorted(listed.keys() | {(offer.grant.schema, offer.name) for offer in offers}):
            named = [offer for offer in offers if (offer.grant.schema, offer.name) == (schema, name)]
            state = [(offer.grant, offer.grant.changed_at, offer.table, offer.table.revision, offer.is_certain) for offer in named]
            if self.is_new((share.token, schema, name), (state or world.now, listed.get((schema, name)))):
                results = self.read(recipient, schema, name, next((offer for offer in named if offer.is_certain), None))
                world.counts["recipient reads"] += sum(not result.error for result in results)
                for result in results:
                    if withheld := (result.markers - allowed) & self.world.origins.keys():
                        world.report(self.kind_of(min(withheld), offers), f"{result.route} gave {world.explain(withheld)}")
        for volume in share.of_kind("volume"):
            if self.is_new((share.token, volume), (world.buckets[DATA], len(world.objects))):
                result = recipient.folder(f"schemas/{volume.schema}/volumes/{volume.name}/temporary-volume-credentials", DATA)
                # One that a restricted table lies in may be closed.
                if volume.bucket is world.buckets[DATA] and not any(grant.terms.restrictions() for grant in share.grants):
                    self.expect_folder(recipient, result, volume.path)

    def read(self, recipient: Recipient, schema: str, name: str, offer: Offer | None) -> list[Result]:
        """Tries every route of a table. With an `offer`, those that it includes must work."""
        snapshot = recipient.ask(schema, name, "query", {}, is_delta=True)
        parquet = recipient.ask(schema, name, "query", {})
        # The format changes from step to step.
        is_delta = self.world.now % 2 == 0
        metadata = recipient.ask(schema, name, "metadata", is_delta=is_delta)
        iceberg = recipient.iceberg(schema, name)
        folder = recipient.folder(f"schemas/{schema}/tables/{name}/temporary-table-credentials", DATA)
        # After a break, the numbers that are valid lie just below the latest one.
        earlier = max(snapshot.version - 1 - self.world.now % min(max(snapshot.version, 1), LOOK_BACK_MAX), 0)
        results = [snapshot, parquet, metadata, iceberg, folder, recipient.portal(schema, name),
                   recipient.ask(schema, name, "query", {"version": earlier}, is_delta),
                   recipient.ask(schema, name, "query", {"startingVersion": earlier}, not is_delta),
                   recipient.ask(schema, name, f"changes?startingVersion={earlier}", is_delta=is_delta)]
        if not offer:
            return results
        terms, expected = offer.grant.terms, offer.markers(self.world.now)
        self.expect(snapshot, expected)
        self.expect(parquet, expected)
        self.expect(metadata, set())
        self.expect(iceberg, expected)
        if terms.directory_access and not any(table.path.startswith(f"{offer.table.path}/") for table in self.world.live(DELTA)):
            self.expect_folder(recipient, folder, offer.table.path)
        if terms.history and not snapshot.error:
            results += self.followers.poll(recipient, offer, snapshot)
        return results

    def expect(self, result: Result, expected: set[str]) -> None:
        if result.error:
            self.world.report("share-unreadable", f"{result.route}: {result.error}")
        elif len(result.rows) != len(set(result.rows)):
            self.world.report("share-differs", f"{result.route} has rows twice")
        elif missing := expected - set(result.rows):
            self.world.report("share-differs", f"{result.route} lacks {self.world.explain(missing)}")
        elif extra := set(result.rows) - expected:
            self.world.report("share-differs", f"{result.route} also has {self.world.explain(extra)}")

    def expect_folder(self, recipient: Recipient, result: Result, folder: str) -> None:
        world = self.world
        if not result.error:
            _, credentials = recipient.credentials[result.route]
            result.take(world.server.signed("GET", f"/{DATA}", query={"list-type": "2", "prefix": f"{folder}/"}, credentials=credentials))
            keys = [key for (bucket, key), one in world.objects.items() if bucket == DATA and key.startswith(f"{folder}/") and one.markers]
            for key in [key for key in keys if "/.lakeport" not in key][:2]:
                result.take(world.server.signed("GET", f"/{DATA}/{key}", credentials=credentials))
        self.expect(result, set())

    def kind_of(self, marker: str, offers: list[Offer]) -> str:
        for offer in offers:
            if marker in markers_of(offer.table.rows):
                if marker not in markers_of(offer.table.rows, offer.bound.get("columns", MARKED_COLUMNS)):
                    return "withheld-column"
                return "withheld-history" if marker in offer.markers(0) else "withheld-row"
        return "unshared-table"

    def check_held(self, recipient: Recipient, allowed: set[str]) -> None:
        """Tries the URLs and credentials that a recipient has ever been given on data that is not shared now."""
        world = self.world
        for content, url in recipient.urls.items():
            if content - allowed and self.is_new(url, len(allowed)):
                world.counts["old URLs tried"] += 1
                self.expect_refusal("stale-url", f"a URL of {recipient.share}", allowed, partial(world.server.send, "GET", url))
        for route, (bucket, credentials) in recipient.credentials.items():
            # One file of each type in each folder.
            samples = {(key.rpartition("/")[0], key.rpartition(".")[2]): key for (name, key), one in world.objects.items()
                       if name == bucket and one.markers - allowed}
            for key in samples.values():
                if self.is_new((recipient.token, route, key), credentials):
                    world.counts["withheld files tried with credentials"] += 1
                    request = partial(world.server.signed, "GET", f"/{bucket}/{key}", credentials=credentials)
                    self.expect_refusal("folder-credentials", f"{key}, with credentials from {route}", allowed, request)

    def expect_refusal(self, kind: str, what: str, allowed: set[str], request: Callable[[], Any]) -> None:
        if self.world.violations or kind in self.world.ignored:
            return
        if not eventually(lambda: decode(request().data) & self.world.origins.keys() <= allowed, REVOKED_WITHIN_S):
            self.world.report(kind, f"{what} gave {self.world.explain((decode(request().data) - allowed) & self.world.origins.keys())}")
