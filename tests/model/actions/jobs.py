"""Lifecycle rules and table maintenance run, with the right time and with a wrong one."""

import datetime
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import contextmanager
from typing import Any

from harness.processes import kill_workers
from harness.upserts import equality_deletes, row_delta

from ..data import DATA, DELTA, ICEBERG, PREFIX, VAULT, WAREHOUSE, Bucket, Table
from ..engines import arrow
from ..invariants.storage import listing
from ..server import DAY_S, LIFECYCLE_DAY_S, checked, describe, eventually, succeeded
from ..world import World
from .operator import start, try_deleting_locked
from .rebuilds import delete_folder, table_route
from .registry import action
from .writer import append_to, describe_new, free_paths, is_blocked, new_rows, new_table, put_document, writable, writing

DUE = {"Expiration": {"Date": datetime.datetime(2020, 1, 1, tzinfo=datetime.UTC)}}


def last_run(world: World, bucket: Bucket) -> Any:
    return checked(world.server.admin("GET", f"/buckets/{bucket.name}/lifecycle")).json().get("last")


@contextmanager
def rule(world: World, bucket: Bucket, content: dict[str, Any], suffix: str = "") -> Iterator[None]:
    """Within a step. Its body begins when the rule has run once."""
    before = last_run(world, bucket)
    rules = [{"ID": f"step{world.now}{suffix}", "Status": "Enabled", "Filter": {"Prefix": ""}} | content]
    world.s3.put_bucket_lifecycle_configuration(Bucket=bucket.name, LifecycleConfiguration={"Rules": rules})
    if not eventually(lambda: last_run(world, bucket) not in (None, before)):
        world.report("not-deleted", f"the lifecycle rule of {bucket.name} does not run")
    yield
    world.s3.delete_bucket_lifecycle(Bucket=bucket.name)


def expire(world: World, bucket: Bucket, is_by_tag: bool = False) -> None:
    """Within a step. Everything is due, or everything that is tagged."""
    noncurrent = {"NoncurrentVersionExpiration": {"NoncurrentDays": 1}} if bucket.has_object_lock else {}
    selection = {"Filter": {"Tag": {"Key": "expire", "Value": "yes"}}} if is_by_tag else {}
    with rule(world, bucket, {**DUE, **noncurrent, **selection}):
        left = listing(world.server, bucket.name)
    for document in world.documents:
        if document.bucket is bucket and not document.lock and (document.is_tagged or not is_by_tag):
            document.exists = False
            if document.key in left:
                world.report("not-deleted", f"{document} has not expired")
    for table in world.tables:
        if table.bucket is bucket and table.state == "dropped" and not is_by_tag:
            table.state = "erased"


@action(1.5)
def lifecycle(world: World) -> None:
    bucket = world.pick([table.bucket for table in world.live()] + [one.bucket for one in world.documents if one.exists])
    is_by_tag = bucket.name == DATA and world.chance(0.3)
    with world.step(f"expire {'the tagged objects' if is_by_tag else 'everything'} in {bucket.name}"):
        expire(world, bucket, is_by_tag)


@action(0.7)
def expire_delta_tables(world: World) -> None:
    """A rule can opt out of the protection of Delta tables, but not of those that are shared."""
    bucket = world.pick(world.live(DELTA)).bucket
    with world.step(f"expire everything below {PREFIX}/ in {DATA}, also Delta tables"):
        with rule(world, bucket, {**DUE, "Filter": {"Prefix": f"{PREFIX}/"}}, ":expire-delta-tables"):
            shared = {offer.table for share in world.shares for offer in share.offers(world.tables) if offer.is_certain}
        places = [grant.path for share in world.shares for grant in share.grants if grant.schema == DELTA]
        for table in world.live(DELTA):
            if table not in shared:
                if not any(f"{table.path}/".startswith(f"{place}/") for place in places) and has_log(world, table):
                    world.report("not-deleted", f"{table} has not expired")
                delete_folder(world, table)


def has_log(world: World, table: Table) -> bool:
    return bool(listing(world.server, DATA, f"{table.path}/_delta_log/"))


@action(0.7)
def lifecycle_during_create(world: World) -> None:
    """The commit may fail, but must not make a table without files."""
    world.require(ICEBERG in world.formats)
    table = new_table(world, ICEBERG, world.pick(free_paths(world, ICEBERG)))
    with world.step(f"stage {describe_new(table)}; expire everything in {WAREHOUSE}; commit"):
        transaction, table.rows = world.engines.stage_iceberg(table), new_rows(world, table)
        transaction.append(arrow(table, table.rows))
        expire(world, table.bucket)
        try:
            transaction.commit_transaction()
            world.tables.append(table)
        except Exception as error:  # PyIceberg's errors have no common class.
            world.note(type(error).__name__)


def run_job(world: World, table: Table, job: str, **query: str) -> Any:
    return world.server.catalog("POST", f"/warehouses{table_route(table)}/maintenance/{job}/run", query=query)


def snapshots(world: World) -> list[int]:
    return [len(checked(world.server.catalog("GET", table_route(table))).json()["metadata"]["snapshots"]) for table in world.live(ICEBERG)]


@action(0.8)
def clock_jump(world: World) -> None:
    """Nothing here is a year old, or may be unlocked."""
    server, bucket = world.server, world.buckets[world.pick([DATA, VAULT])]
    in_a_year = datetime.datetime.now(datetime.UTC).replace(hour=0, minute=0, second=0, microsecond=0) + datetime.timedelta(days=365)
    expiration = world.pick([{"Date": in_a_year}, {"Days": 365 * DAY_S // LIFECYCLE_DAY_S}])
    with world.step(f"the clock jumps 400 days and back, while {bucket.name} expires objects in a year by {next(iter(expiration))}"):
        put_document(world, bucket, None)
        kept, before = listing(server, bucket.name), snapshots(world)
        with rule(world, bucket, {"Expiration": expiration}):
            server.clock.move(400)
            run = last_run(world, bucket)
            try_deleting_locked(world)
            for table in world.live(ICEBERG):
                run_job(world, table, "icebergSnapshotManagement")
            # A server that has noticed the jump may run no rule at all.
            eventually(lambda: last_run(world, bucket) != run, 2 * LIFECYCLE_DAY_S + 0.5)
            server.clock.move(0)
        if lost := {key for key in kept.keys() - listing(server, bucket.name).keys() if "/.lakeport" not in key}:
            world.report("object-lost", f"{len(lost)} objects of {bucket.name} expired, such as {min(lost)}")
        if (after := snapshots(world)) != before:
            world.report("history-lost", f"the tables had {before} snapshots, and now have {after}")
        world.epoch += 1


def may_refuse(world: World, table: Table) -> bool:
    """Whether a job has a reason not to write: the quota, the bucket's policy, or inputs with different KMS keys."""
    folder = f"{table.folder or table.path}/"
    keys = {one.kms_key for (bucket, key), one in world.objects.items() if bucket == table.bucket.name and key.startswith(folder)}
    return is_blocked(table.bucket, None) or len(keys - {""}) > 1


def with_small_files(world: World, tables: list[Table]) -> Table:
    table = world.pick(tables)
    if len(table.rows) <= 2 and not is_blocked(table.bucket, table.encryption):
        append_to(world, table)
    return table


@action(2.5)
def iceberg_maintenance(world: World) -> None:
    table = with_small_files(world, world.live(ICEBERG))
    job, query = world.pick([("icebergCompaction", {}), ("icebergCompaction", {}), ("icebergCompaction", {"rewriteAll": "true"}),
                             ("icebergSnapshotManagement", {}), ("icebergUnreferencedFileRemoval", {})])
    with world.step(f"run {job} {query} on {table}"):
        response = run_job(world, table, job, **query)
        table.changed()
        if succeeded(response) and response.json()["status"][job]["status"] == "Successful":
            return
        world.note("failed")
        if job != "icebergCompaction":
            world.report("quota-blocks-freeing" if table.bucket.is_over_quota else "command-refused", describe(response))
        elif not may_refuse(world, table):
            world.report("command-refused", describe(response))


def compact_deletes(world: World, table: Table) -> None:
    """Within a step. No data file counts as small, so the run only converts deletes and merges manifests."""
    properties = {"write.target-file-size-bytes": "100", "commit.manifest.min-count-to-merge": "2"}
    world.engines.iceberg(table).transaction().set_properties(properties).commit_transaction()
    response = run_job(world, table, "icebergCompaction")
    world.engines.iceberg(table).transaction().remove_properties(*properties).commit_transaction()
    if checked(response).json()["status"]["icebergCompaction"]["status"] != "Successful":
        world.report("command-refused", describe(response))


@action(1.5)
def convert_deletes(world: World) -> None:
    """It ends with a rewrite of all files, because the invariants don't apply deletes to the latest version."""
    table = world.pick(table for table in writable(world, ICEBERG) if "customer" not in table.columns)
    with writing(world, table, "append eight rows to"):
        for _ in range(4):
            table.rows += new_rows(world, table)
        world.engines.iceberg(table).append(arrow(table, table.rows[-8:]))
    world.require(not may_refuse(world, table))
    with writing(world, table, "delete rows by equality, convert the deletes, merge the manifests and rewrite"):
        for row in table.rows[-1], world.pick(table.live_rows()[:-1]):
            loaded, row.removed_at = world.engines.iceberg(table), world.now
            row_delta(loaded, [equality_deletes(loaded, arrow(table, [row]).select(["id"]))], spec_id=0)
            compact_deletes(world, table)
            found = world.engines.iceberg(table).scan(selected_fields=("id",)).to_arrow()["id"].to_pylist()
            if sorted(map(str, found)) != sorted(one.cells["id"] for one in table.live_rows()):
                world.report("table-damaged", f"{table} has the ids {found} after a conversion of deletes")
        checked(run_job(world, table, "icebergCompaction", rewriteAll="true"))


@action(0.5)
def kill_during_compaction(world: World) -> None:
    """How far the job gets is a matter of timing. The table's rows are the same in any case."""
    table, pause_ms = with_small_files(world, world.live(ICEBERG)), world.rng.randrange(60)
    spares_node = pause_ms % 2 == 1
    victim = "the server's workers" if spares_node else "and restart the server"
    with world.step(f"kill {victim} {pause_ms} ms after starting compaction of {table}"), ThreadPoolExecutor(1) as thread:
        request = thread.submit(run_job, world, table, "icebergCompaction", rewriteAll="true")
        wait([request], pause_ms / 1000)
        if spares_node:
            kill_workers(world.server.process.pid)
        else:
            world.server.kill()
        wait([request])
        table.changed()
        if not spares_node:
            start(world)


@action(2)
def delta_command(world: World) -> None:
    table = with_small_files(world, world.live(DELTA))
    command, *options = world.pick([["optimize"], ["optimize"], ["checkpoint"], ["vacuum", "--yes"]])
    with world.step(f"lakeport table {command}: {table}"):
        done = world.server.cli("table", command, f"it/{DATA}/{table.path}", *options, check=False)
        table.changed()
        if done.returncode != 0:
            world.note("failed")
            if not may_refuse(world, table):
                world.report("command-refused", done.stderr)


@action(2)
def scheduled_delta_maintenance(world: World) -> None:
    """In a share of its own, without tokens. The first run starts at once, and the next would be in an hour."""
    table = with_small_files(world, [table for table in world.live(DELTA) if not table.was_maintained and not table.bucket.is_over_quota])
    entry = {"name": "t", "sourceType": DELTA, "bucket": DATA, "location": table.path, "options": {"maintenance": "1h"}}
    name = f"maintained{world.now}"

    def status() -> Any:
        return checked(world.server.admin("GET", f"/shares/{name}/maintenance")).json()["tables"][0]

    with world.step(f"schedule maintenance of {table}"):
        may_fail, table.was_maintained = may_refuse(world, table), True
        response = world.server.admin("POST", "/shares", {"name": name, "schemas": [{"name": "s", "tables": [entry]}]})
        if not world.accepted(response, may_fail):
            return
        eventually(lambda: status()["state"] in ("succeeded", "failed"))
        if status()["state"] != "succeeded" and not may_fail:
            world.report("command-refused", str(status()))
        table.changed()
        checked(world.server.admin("DELETE", f"/shares/{name}"))
