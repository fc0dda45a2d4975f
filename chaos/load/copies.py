"""A client that renames as Hadoop does: it uploads to a staging folder, copies, and deletes the source.

The copies join the archive, so they are still read after garbage collection has seen their sources go.
"""

import random
from hashlib import md5
from typing import Any

import bodies
from load.clients import numbers
from load.objects import BUCKETS, ENDINGS, any_size, at, wrong_etag

STAGING = "staging/"
# In these buckets the staging folder starts in another index group than the archive.
SPLIT = BUCKETS[:2]
SIZES = (100, 400_000)
PAUSE_S = 0.3


class Copies:
    def __init__(self, archive: Any, seed: int) -> None:
        self.archive, self.clients, self.chance = archive, archive.clients, random.Random(f"{seed}/copies")

    def prepare(self) -> None:
        node = self.clients.nodes[0]
        if sum(group["group"] != "control" for group in node.cli_json("admin", "cluster", "groups", "it")) > 1:
            for bucket in SPLIT:
                node.cli("admin", "range", "split", f"it/{bucket}", "--prefix", STAGING, "--wait")

    def start(self, load: Any, pause: float) -> None:
        load.start("renamer", self.rename, pause + PAUSE_S)

    def rename(self) -> None:
        """Copies between ranges, within a range, or between buckets."""
        n, size, bucket = next(numbers), any_size(self.chance, *SIZES), self.chance.choice(self.chance.choice([SPLIT, BUCKETS]))
        source = f"{bucket if self.chance.randrange(4) else self.chance.choice(BUCKETS)}/{STAGING}{n}{self.chance.choice(ENDINGS)}"
        name, value = f"{bucket}/a{self.archive.round}/{n:07}", f"copy.{n}"
        body, record, pick = bodies.make(name, value, size), self.archive.objects.record, self.clients.pick
        etag = f'"{md5(body).hexdigest()}"'

        def upload(s3: Any) -> Any:
            return wrong_etag(s3.put_object(**at(source), Body=body, Metadata={"value": value}), etag)

        def copy(s3: Any) -> Any:
            return wrong_etag(s3.copy_object(**at(name), CopySource=at(source))["CopyObjectResult"], etag)

        if record(pick(), source, "put_source", upload)["result"] != "ok":
            return
        # To the checks, a copy is a write of its destination.
        done = record(pick(), name, "put", copy, value=value, size=size, etag=etag, copy_of=source)
        if done["result"] != "fail":
            self.archive.shelves[-1][name] = done
        if done["result"] == "ok":
            record(pick(), source, "delete_source", lambda s3: s3.delete_object(**at(source)) and None)
