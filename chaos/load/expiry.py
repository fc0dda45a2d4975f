"""Encryption and lifecycle rules under load: every object is encrypted, the master key rotates, and a rule expires `tmp/`."""

import contextlib
import itertools
import random
from collections.abc import Iterator
from typing import Any

from botocore.exceptions import BotoCoreError, ClientError
from cluster import wait_for

BUCKET = "expiring"
RULE = {"Status": "Enabled", "Filter": {"Prefix": "tmp/"}, "Expiration": {"Days": 1}, "NoncurrentVersionExpiration": {"NoncurrentDays": 1}}
MARKERS = {"Status": "Enabled", "Filter": {}, "Expiration": {"ExpiredObjectDeleteMarker": True}}
WRITES_PER_ROTATION = 20
DRAINED_WITHIN_S = 90


def content(key: str) -> bytes:
    chance = random.Random(key)
    return chance.randbytes(chance.choice([10, 20_000, 200_000]))


class Expiry:
    def __init__(self, clients: Any, seed: int) -> None:
        self.nodes, self.s3, self.chance = clients.nodes, clients.s3, random.Random(seed)
        self.numbers = itertools.count(1)
        self.written: list[str] = []
        self.n_rotations = 0

    def prepare(self) -> None:
        self.nodes[0].cli("admin", "config", "set", "it", "encryption.default", "sse-s3")
        self.nodes[0].cli("admin", "config", "set", "it", "lifecycle.interval", "2s")
        s3 = self.s3["n1"]
        s3.create_bucket(Bucket=BUCKET)
        s3.put_bucket_versioning(Bucket=BUCKET, VersioningConfiguration={"Status": "Enabled"})
        s3.put_bucket_lifecycle_configuration(Bucket=BUCKET, LifecycleConfiguration={"Rules": [RULE, MARKERS]})

    def step(self) -> None:
        number, node = next(self.numbers), self.chance.choice(self.nodes)
        key = f"{'keep' if number % 2 else 'tmp'}/{number}"
        with contextlib.suppress(BotoCoreError, ClientError):
            self.s3[node.name].put_object(Bucket=BUCKET, Key=key, Body=content(key))
            self.written.append(key)
        if number % WRITES_PER_ROTATION == 0:
            self.n_rotations += self.nodes[0].cli("admin", "kms", "rotate", "it", check=False).returncode == 0

    def findings(self) -> Iterator[dict[str, Any]]:
        """After the load has stopped."""
        s3 = self.s3["n1"]

        def is_drained() -> bool:
            left = s3.list_object_versions(Bucket=BUCKET, Prefix="tmp/")
            return not left.get("Versions") and not left.get("DeleteMarkers")

        wait_for(is_drained, "everything below tmp/ has expired", DRAINED_WITHIN_S)
        kept = [key for key in self.written if key.startswith("keep/")]
        for key in kept:
            found = s3.get_object(Bucket=BUCKET, Key=key)
            if found["Body"].read() != content(key) or found.get("ServerSideEncryption") != "AES256":
                yield {"check": "expiry", "text": f"{key} has changed, or is not encrypted", "shown": []}
        print(f"expiry: {len(kept)} objects kept, {len(self.written) - len(kept)} expired, {self.n_rotations} key rotations", flush=True)
