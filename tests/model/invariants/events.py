"""Each event target learns of every object that appears or goes, and of no secret."""

import json
from typing import Any
from urllib.parse import unquote_plus

from ..data import Bucket
from ..markers import search
from ..server import eventually
from ..world import World


class Events:
    def __init__(self, world: World) -> None:
        self.world = world
        # ETags by key, after the step before.
        self.listings: dict[Bucket, dict[str, str]] = {}

    def check(self) -> None:
        world = self.world
        if not world.webhook:
            return
        for bucket in world.buckets.values():
            if bucket.sends_events:
                self.check_bucket(bucket)
        text = json.dumps([list(target.records) for target in (world.webhook, world.kafka) if target])
        if found := search(text.encode()):
            world.report("secret-in-event", world.explain(found))
        if any(share.token in text for share in world.shares):
            world.report("secret-in-event", "a recipient's token")

    def check_bucket(self, bucket: Bucket) -> None:
        world = self.world
        now = {key: one.etag.strip('"') for (name, key), one in world.objects.items() if name == bucket.name and ".lakeport" not in key}
        before, self.listings[bucket] = self.listings.get(bucket, now), now
        changes = {(key, now.get(key)) for key, _ in before.items() ^ now.items()}
        for name, target in ("events", world.webhook), ("Kafka events", world.kafka):
            if target:
                self.await_changes(name, target.records, bucket, changes)

    def await_changes(self, name: str, records: list[Any], bucket: Bucket, changes: set[tuple[str, str | None]]) -> None:
        self.world.counts[f"{name} awaited"] += len(changes)
        if not eventually(lambda: changes <= self.announced(records, bucket).items()):
            for key, etag in sorted(changes - self.announced(records, bucket).items()):
                self.world.report("event-missing", f"{name}: {bucket.name}/{key} was {'written' if etag else 'deleted'}")

    def announced(self, records: list[Any], bucket: Bucket) -> dict[str, str | None]:
        """The ETag of each key by the event with its highest sequencer; None after a delete."""
        events = [(record["s3"]["object"], record["eventName"]) for record in list(records)
                  if "s3" in record and record["s3"]["bucket"]["name"] == bucket.name]
        events.sort(key=lambda event: int(event[0]["sequencer"], 16))
        return {unquote_plus(one["key"]): one["eTag"] if "ObjectCreated" in name else None for one, name in events}
