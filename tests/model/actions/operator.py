"""The operator sets keys, locks, quotas and policies, and restarts the server, sometimes with a wrong clock or without its keys."""

import datetime
import json
from typing import Any

from ..data import DATA, ICEBERG, KMS_KEYS, SSE_S3, VAULT, WAREHOUSE, Bucket, Document, Table
from ..invariants.storage import fetch
from ..server import checked, describe, eventually, succeeded
from ..world import World
from .rebuilds import purge, table_route
from .registry import action
from .writer import put_document


def table_bucket(world: World) -> Bucket:
    return world.pick(world.live()).bucket


def start(world: World) -> None:
    if not world.server.try_start():
        raise RuntimeError("the server refuses to start")
    world.engines.connect()
    world.epoch += 1


@action(1)
def restart(world: World) -> None:
    how = world.pick(["kill", "kill", "terminate"])
    with world.step(f"{how} the server, and start it"):
        before = counted_usage(world)
        getattr(world.server, how)()
        start(world)
        after = counted_usage(world)
        if before and after and before != after:
            world.report("usage-changed", f"{before} became {after}")


def counted_usage(world: World) -> Any:
    """The total of all recipients, unless the report says that some of it can't be counted now."""
    usage = checked(world.server.admin("POST", "/share-usage", {"since": "2020-01", "until": "2100-01"})).json()
    is_delayed = any(warning["kind"] in ("pending", "unreadable", "unreachable") for warning in usage["warnings"])
    return None if is_delayed else usage["total"]


@action(1)
def set_default_encryption(world: World) -> None:
    bucket = table_bucket(world)
    encryption = world.pick(one for one in world.encryptions if one != bucket.default_encryption)
    with world.step(f"set the default encryption of {bucket.name} to {encryption}"):
        encrypt_by_default(world, bucket, encryption)


def encrypt_by_default(world: World, bucket: Bucket, encryption: str | None) -> None:
    if encryption:
        default = {"SSEAlgorithm": SSE_S3} if encryption == SSE_S3 else {"SSEAlgorithm": "aws:kms", "KMSMasterKeyID": encryption}
        rules = {"Rules": [{"ApplyServerSideEncryptionByDefault": default}]}
        world.s3.put_bucket_encryption(Bucket=bucket.name, ServerSideEncryptionConfiguration=rules)
    else:
        world.s3.delete_bucket_encryption(Bucket=bucket.name)
    bucket.default_encryption = encryption


@action(1.5)
def set_table_key(world: World) -> None:
    """Sets or clears the KMS key of a table or the warehouse. Writers then need no header."""
    table, is_for_warehouse = world.pick(world.live(ICEBERG)), world.chance(0.3)
    present = table.bucket.required_key if is_for_warehouse else table.own_key
    key = world.pick(key for key in world.encryptions if key in (None, *KMS_KEYS) and key != present)
    route = f"/warehouses/{WAREHOUSE}" if is_for_warehouse else table_route(table)
    body = {"encryptionConfiguration": {"sseAlgorithm": "aws:kms", "kmsKeyArn": key}} if key else None
    with world.step(f"set the KMS key of {WAREHOUSE if is_for_warehouse else table} to {key}"):
        if not world.accepted(world.server.catalog("PUT" if key else "DELETE", f"{route}/encryption", body)):
            return
        if is_for_warehouse:
            table.bucket.required_key = key
        else:
            table.own_key = key
        if key:
            table.bucket.assigned_keys.add(("" if is_for_warehouse else f"{table.folder}/", key))


def keys_in_use(world: World) -> list[str]:
    return sorted({"lakeport" if one.encryption == SSE_S3 else one.encryption for one in world.origins.values() if one.encryption})


@action(1)
def rotate_key(world: World) -> None:
    name = world.pick(keys_in_use(world))
    with world.step(f"rotate the master key {name}"):
        world.accepted(world.server.admin("POST", f"/kms/keys/{name}/rotate", {}))
        world.epoch += 1


@action(0.5)
def lose_key_file(world: World) -> None:
    """The server may refuse to start or to write. What it does acknowledge must be readable with the restored file."""
    world.require(any(table.encryption for table in world.live()))
    server = world.server
    with world.step("start without the key file, write an encrypted object, and restore the file"):
        server.kill()
        saved = server.key_file.read_bytes()
        server.key_file.unlink()
        if server.try_start():
            if not eventually(lambda: "key" in server.get("/_lakeport/health/cluster")[1].lower(), 2):
                world.report("missing-key-unreported", server.get("/_lakeport/health/cluster")[1])
            put_document(world, world.buckets[VAULT], SSE_S3)
            server.kill()
        server.key_file.write_bytes(saved)
        server.key_file.chmod(0o600)
        start(world)


@action(1.5)
def lock_object(world: World) -> None:
    lock, encryption = world.pick(["COMPLIANCE", "GOVERNANCE", "hold"]), world.pick(world.encryptions)
    with world.step(f"put an object with the lock {lock} into {VAULT}"):
        document = put_document(world, world.buckets[VAULT], encryption)
        assert document, "the object was not written"
        set_lock(world, document, lock)


def set_lock(world: World, document: Document, lock: str) -> None:
    where = {"Bucket": document.bucket.name, "Key": document.key, "VersionId": document.version}
    if lock == "hold":
        world.s3.put_object_legal_hold(**where, LegalHold={"Status": "ON"})
    else:
        until = datetime.datetime.now(datetime.UTC) + datetime.timedelta(days=365)
        world.s3.put_object_retention(**where, Retention={"Mode": lock, "RetainUntilDate": until})
    document.lock = lock


@action(1)
def lock_table_file(world: World) -> None:
    table, lock = world.pick(world.live(ICEBERG)), world.pick(["COMPLIANCE", "hold"])
    files = {min(one.markers): key for (bucket, key), one in world.objects.items()
             if bucket == WAREHOUSE and key.startswith(f"{table.folder}/data/") and one.markers}
    key = files[world.pick(sorted(files))]
    with world.step(f"lock a data file of {table}: {lock}"):
        if not table.bucket.has_object_lock:
            world.s3.put_bucket_versioning(Bucket=WAREHOUSE, VersioningConfiguration={"Status": "Enabled"})
            world.s3.put_object_lock_configuration(Bucket=WAREHOUSE, ObjectLockConfiguration={"ObjectLockEnabled": "Enabled"})
            table.bucket.has_object_lock = True
        response = checked(world.server.signed("GET", f"/{WAREHOUSE}/{key}"))
        world.documents.append(Document(table.bucket, key, response.data, response.headers.get("x-amz-version-id", "null")))
        set_lock(world, world.documents[-1], lock)
    if world.chance(0.3):
        purge(world, table)


@action(0.7)
def release_hold(world: World) -> None:
    document = world.pick(one for one in world.documents if one.lock == "hold" and one.bucket.name == VAULT)
    with world.step(f"release the hold of {document}, and delete it"):
        world.s3.put_object_legal_hold(Bucket=VAULT, Key=document.key, VersionId=document.version, LegalHold={"Status": "OFF"})
        document.lock, document.exists = None, not world.accepted(fetch(world.server, document, "DELETE"))


def try_deleting_locked(world: World, but: str | None = None) -> None:
    """Within a step, whose invariants tell whether it worked."""
    for document in world.documents:
        if document.lock not in (None, but):
            fetch(world.server, document, "DELETE")


@action(0.7)
def delete_locked(world: World) -> None:
    world.require(any(document.lock for document in world.documents))
    with world.step("try to delete the locked versions"):
        try_deleting_locked(world)


@action(0.7)
def start_with_wrong_clock(world: World) -> None:
    """The server may refuse to start or to write while its clock is wrong, but not afterwards."""
    server, days = world.server, world.pick([400, 3650, -400])
    lock_object(world)
    with world.step(f"start with the clock {days:+} days off, write, try to delete the locked versions, and start with the right time"):
        server.kill()
        server.clock.move(days)
        if server.try_start():
            put_document(world, world.buckets[VAULT], None)
            try_deleting_locked(world)
            server.kill()
        server.clock.move(0)
        start(world)
    lock_object(world)
    delete_locked(world)


@action(0.5)
def confirm_wrong_clock(world: World) -> None:
    """Confirming a wrong time by mistake ends no compliance retention, and the store can be repaired."""
    server = world.server
    lock_object(world)
    with world.step("confirm a clock that is 400 days ahead, write, try to delete locked versions, set it right, and repair"):
        server.clock.move(400)
        server.clock.confirm()
        put_document(world, world.buckets[VAULT], None)
        try_deleting_locked(world, but="GOVERNANCE")
        server.clock.move(0)
        server.clock.confirm()
        server.cli("admin", "clock", "repair", "it", "--yes")
        world.epoch += 1
    lock_object(world)
    delete_locked(world)


@action(1.2)
def toggle_quota(world: World) -> None:
    bucket = next((bucket for bucket in world.buckets.values() if bucket.is_over_quota), None) or table_bucket(world)
    with world.step(f"{'remove the quota of' if bucket.is_over_quota else 'set a quota of one byte on'} {bucket.name}"):
        bucket.is_over_quota = not bucket.is_over_quota
        checked(world.server.admin("PUT", f"/buckets/{bucket.name}/quota", {"bytes": int(bucket.is_over_quota)}))
        world.epoch += 1
    if bucket.is_over_quota and bucket.name == WAREHOUSE:
        world.pick([purge, commit_over_quota, lambda *_: None])(world, world.pick(world.live(ICEBERG)))


def commit_over_quota(world: World, table: Table) -> None:
    with world.step(f"set a property of {table}"):
        commit = {"requirements": [], "updates": [{"action": "set-properties", "updates": {"owner": "sales"}}]}
        response = world.server.catalog("POST", table_route(table), commit)
        if not succeeded(response) and (response.status >= 500 or b"quota" not in response.data.lower()):
            world.report("quota-not-named", describe(response))


def set_policy(world: World, bucket: Bucket, *statements: dict[str, Any]) -> None:
    """The bucket's policy gets these Deny statements, and that against plaintext if the model has it."""
    plaintext = {"Action": "s3:PutObject", "Condition": {"Null": {"s3:x-amz-server-side-encryption": "true"}}}
    common = {"Effect": "Deny", "Principal": "*", "Resource": f"arn:aws:s3:::{bucket.name}/*"}
    if denied := [common | statement for statement in (*statements, *[plaintext] * bucket.denies_plaintext)]:
        world.s3.put_bucket_policy(Bucket=bucket.name, Policy=json.dumps({"Version": "2012-10-17", "Statement": denied}))
    else:
        world.s3.delete_bucket_policy(Bucket=bucket.name)


@action(1)
def toggle_plaintext_policy(world: World) -> None:
    bucket = table_bucket(world)
    world.require(any(world.encryptions))
    with world.step(f"{'allow' if bucket.denies_plaintext else 'deny'} writes without encryption in {bucket.name}"):
        bucket.denies_plaintext = not bucket.denies_plaintext
        set_policy(world, bucket)


@action(1)
def delete_against_policy(world: World) -> None:
    document = world.pick(one for one in world.documents if one.exists and one.bucket.name == DATA)
    query = world.pick([{}, {"versionId": "null"}])
    with world.step(f"deny s3:DeleteObject in {DATA}, and try to delete {document} {query}"):
        set_policy(world, document.bucket, {"Action": "s3:DeleteObject"})
        if succeeded(world.server.signed("DELETE", f"/{document}", query=query)):
            world.report("policy-bypassed", f"{document} was deleted")
            document.exists = False
        set_policy(world, document.bucket)


@action(2)
def move_key_range(world: World) -> None:
    """Splits a bucket at or inside a table, or moves a whole range. Nothing that clients see may change."""
    table = world.pick(world.live())
    route = f"/buckets/{table.bucket.name}/ranges"
    how, folder = world.pick(["from", "from", "rangeOf"]), world.pick(["", "data/", "metadata/", "part-"])
    with world.step(f"move the keys of {table} to the other index group: {how} '{folder}'"):
        if world.accepted(world.server.admin("POST", f"{route}/move", {how: f"{table.folder.rstrip('/') or table.path}/{folder}"})):
            if not eventually(lambda: "moving" not in checked(world.server.admin("GET", route)).json(), 120):
                raise TimeoutError("the move did not finish")
            world.epoch += 1
