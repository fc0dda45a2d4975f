"""Tables and objects are what the model says, and what is derived from encrypted data is encrypted."""

import html
import re
from typing import Any

from ..data import KMS_KEYS, SSE_S3, Bucket, Document, Table, markers_of
from ..markers import decode
from ..server import Server, checked, describe, succeeded
from ..world import StoredObject, World

ENTRY = re.compile(r"<Contents>.*?</Contents>", re.DOTALL)


def element(xml: str, name: str) -> str:
    return html.unescape(xml.partition(f"<{name}>")[2].partition(f"</{name}>")[0])


def listing(server: Server, bucket: str, prefix: str = "") -> dict[str, str]:
    """ETags by key."""
    found, query = dict[str, str](), {"list-type": "2", "prefix": prefix}
    while True:
        page = checked(server.signed("GET", f"/{bucket}", query=query)).data.decode()
        found |= {element(entry, "Key"): element(entry, "ETag") for entry in ENTRY.findall(page)}
        if element(page, "IsTruncated") == "false":
            return found
        query["continuation-token"] = element(page, "NextContinuationToken")


def fetch(server: Server, document: Document, method: str = "GET") -> Any:
    return server.signed(method, f"/{document}", query={"versionId": document.version} if document.version else None)


class Storage:
    """A table or object is read again when its listing has changed, and in each epoch."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.checked: dict[Table | Document, object] = {}

    def list_objects(self) -> None:
        world = self.world
        before, world.objects = world.objects, {}
        for bucket in world.buckets.values():
            for key, etag in listing(world.server, bucket.name).items():
                known = before.get((bucket.name, key))
                if stored := known if known and known.etag == etag else self.inspect(bucket, key, etag):
                    world.objects[bucket.name, key] = stored

    def check(self) -> None:
        world = self.world
        self.list_objects()
        for table in world.live():
            folder = f"{table.folder or table.path}/"
            files = {(key, one.etag) for (bucket, key), one in world.objects.items()
                     if bucket == table.bucket.name and key.startswith(folder) and "/.lakeport" not in key}
            if self.is_new(table, (table.revision, files)):
                self.check_table(table)
        for document in world.documents:
            if document.exists and (document.lock or self.is_new(document, world.objects.get((document.bucket.name, document.key)))):
                self.check_document(document)

    def is_new(self, subject: Table | Document, state: object) -> bool:
        before, self.checked[subject] = self.checked.get(subject), (self.world.epoch, state)
        return before != self.checked[subject]

    def inspect(self, bucket: Bucket, key: str, etag: str) -> StoredObject | None:
        """Reads a new object, whoever wrote it. None if a job has deleted it meanwhile."""
        world = self.world
        response = world.server.signed("GET", f"/{bucket.name}/{key}")
        if response.status == 404:
            return None
        if not succeeded(response):
            world.report("object-lost", f"{bucket.name}/{key}: {describe(response)}")
            return None
        # Compressed bytes can look like a marker that was never written.
        found = decode(response.data) & world.origins.keys()
        kms_key = response.headers.get("x-amz-server-side-encryption-aws-kms-key-id", "").rpartition(":")[2]
        is_encrypted = "x-amz-server-side-encryption" in response.headers
        has: set[str | None] = {None, SSE_S3, kms_key} if is_encrypted else {None}
        if any(key.startswith(folder) and kms_key == assigned for folder, assigned in bucket.assigned_keys):
            has.update(KMS_KEYS)
        if exposed := {marker for marker in found if world.origins[marker].encryption not in has}:
            world.report("plaintext-object", f"{bucket.name}/{key} (KMS key: {kms_key or 'none'}) has {world.explain(exposed)}")
        if found and bucket.denies_plaintext and not is_encrypted:
            world.report("policy-bypassed", f"{bucket.name}/{key} was written without encryption")
        return StoredObject(etag, frozenset(found), kms_key)

    def check_table(self, table: Table) -> None:
        world, expected = self.world, markers_of(table.live_rows())
        world.counts["tables read"] += 1
        try:
            found = world.engines.read(table)
        except Exception as error:  # Each engine has errors of its own.
            world.report("table-damaged", f"{table}: {error}")
            return
        if found != sorted(expected):
            world.report("table-damaged", f"{table} has {len(found)} of {len(expected)} values: {world.explain(expected ^ set(found))}")

    def check_document(self, document: Document) -> None:
        response = fetch(self.world.server, document)
        if response.data != document.body:
            kind = "lock-broken" if document.lock and response.status == 404 else "object-lost"
            self.world.report(kind, f"{document}: {describe(response)}")
