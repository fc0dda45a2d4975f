"""The operator keeps recovery windows, and undoes mistakes from the store or its standby."""

from datetime import timedelta
from typing import Any

from ..data import DATA, DELTA, WAREHOUSE, Bucket
from ..invariants.storage import listing
from ..server import DAY_S, checked, eventually
from ..violations import Violated
from ..world import World
from .registry import action
from .replication import NAME, catch_up
from .writer import put_document

# The server's times have milliseconds, and its commands are stamped a little apart from their responses.
MARGIN = timedelta(milliseconds=20)


def set_window(world: World, bucket: Bucket, seconds: int) -> None:
    checked(world.server.admin("PUT", f"/buckets/{bucket.name}/recovery-window", {"seconds": seconds}))


def prepare(world: World, bucket: Bucket) -> dict[str, Any]:
    """Within a step. Returns a source, and a time between the changes so far and the next."""
    source = {"from": NAME} if world.standby and world.chance(0.7) else {}
    if source:
        catch_up(world)
        world.note("from the standby")
    else:
        set_window(world, bucket, DAY_S)
    at = world.server.clock.now() + MARGIN
    eventually(lambda: world.server.clock.now() > at + MARGIN)
    return source | {"at": at.isoformat()}


def run(world: World, spec: dict[str, Any]) -> Any:
    if not world.accepted(started := world.server.admin("POST", "/restores", spec)):
        raise Violated
    path = f"/restores/{started.json()['id']}"
    eventually(lambda: checked(world.server.admin("GET", path)).json()["state"] != "running")
    return checked(world.server.admin("GET", path)).json()


def restore(world: World, spec: dict[str, Any]) -> None:
    """Within a step."""
    if "from" in spec:
        catch_up(world)
    planned, done = run(world, spec | {"dryRun": True}), run(world, spec)
    if done["state"] != "done":
        world.report("command-refused", str(done))
    elif planned["report"]["restored"] != done["report"]["restored"]:
        world.report("dry-run-differs", f"{planned} and {done}")
    world.counts["objects restored"] += done["report"]["restored"]
    world.epoch += 1


def takes_writes(bucket: Bucket) -> bool:
    return not bucket.is_over_quota and not bucket.denies_plaintext


@action(2, is_basic=True)
def change_window(world: World) -> None:
    bucket, seconds = world.buckets[world.pick([DATA, WAREHOUSE])], world.pick([0, DAY_S, DAY_S])
    with world.step(f"set the recovery window of {bucket.name} to {seconds} s"):
        set_window(world, bucket, seconds)


@action(1.5, is_basic=True)
def restore_object(world: World) -> None:
    bucket, encryption, method = world.buckets[DATA], world.pick(world.encryptions), world.pick(["PUT", "DELETE"])
    world.require(takes_writes(bucket))
    with world.step(f"put an object, encryption {encryption}, and destroy it with a {method}"):
        document = put_document(world, bucket, encryption, False)
        assert document
        spec = prepare(world, bucket)
        checked(world.server.signed(method, f"/{document}", b""))
        document.exists = False
    with world.step(f"restore {document}"):
        restore(world, spec | {"path": str(document), "overwrite": "from" in spec})
        document.exists = True


@action(1.5, is_basic=True)
def restore_data_files(world: World) -> None:
    """The catalog refuses such deletes in Iceberg tables."""
    table = world.pick(table for table in world.live(DELTA) if takes_writes(table.bucket) and not table.bucket.has_object_lock)
    name, folder = table.bucket.name, f"{table.path}/"
    with world.step(f"delete the data files of {table}, and restore its folder"):
        spec = prepare(world, table.bucket)
        for key in listing(world.server, name, folder):
            if key.endswith(".parquet") and "/_delta_log/" not in key and "/.lakeport" not in key:
                checked(world.server.signed("DELETE", f"/{name}/{key}"))
        restore(world, spec | {"path": f"{name}/{folder}"})
        table.changed()
