"""What happens between the runs of consumers. Only an event that enters `breaking` may make them fail."""

import datetime as dt
import json
import random
from collections.abc import Callable
from contextlib import nullcontext
from typing import Any

from deltalake import Field
from deltalake.exceptions import DeltaError
from harness import copy_damage
from harness.gauges import metric
from harness.movable_clock import pass_midnight
from pyiceberg.exceptions import BadRequestError
from pyiceberg.expressions import EqualTo
from pyiceberg.types import StringType

from ..actions import jobs, operator, rebuilds, replication
from ..actions.rules import MASKS
from ..data import DATA, DELTA, ICEBERG, NAMESPACE, TENANTS
from ..engines import identifier
from ..server import Credentials, Server, checked, eventually
from ..world import Standby
from .consumers import SCHEMA, SHARE, SharingStream, Stopped
from .pipeline import DELAY, Cause, Pipeline
from .terms import COLUMNS, CONDITIONS, OWN_ROWS, today

# It takes the pipeline, and may have optional parameters.
Event = Callable[..., None]
# With the share of the seeds that have each, and its weight in those. The seed's number decides on those with a share of 0.
EVENTS: dict[Event, tuple[float, float]] = {}
# Well within `delta_sharing.history_window`.
DAYS_MAX = 15
# Rows of a tenant that make a file too large to be stored in its record, so that it gets a local copy.
LARGE_FILE_ROWS = 1_500


def event(rate: float, weight: float = 1) -> Callable[[Event], Event]:
    def register(perform: Event) -> Event:
        EVENTS[perform] = rate, weight
        return perform

    return register


@event(1, 3)
def append(line: Pipeline) -> None:
    regions, first = line.world.pick([2, 3, 4]), len(line.rows)
    with line.world.step(f"append rows of {regions} regions, from id {first}"):
        for table in line.tables.values():
            line.append(table, regions)


@event(0.3)
def delete_row(line: Pipeline, spared_tenant: str | None = None) -> None:
    world = line.world
    table = world.pick(line.tables.values())
    row = world.pick(row for row in table.live_rows() if row.cells["tenant"] != spared_tenant)
    with world.step(f"delete the row {row.cells['id']}"):
        if table.format == DELTA:
            world.engines.delta(table).delete(f"id = '{row.cells['id']}'")
        else:
            world.engines.iceberg(table).delete(EqualTo("id", row.cells["id"]))
        row.removed_at = world.now


@event(0.3)
def add_column(line: Pipeline) -> None:
    world = line.world
    table = world.pick(table for table in line.tables.values() if not any("extra" in row.cells for row in table.rows))
    with world.step(f"add the column `extra`, with rows from id {len(line.rows)}"):
        table.columns["extra"] = "extra"
        if table.format == ICEBERG:
            world.engines.iceberg(table).update_schema().add_column("extra", StringType()).commit()
        else:
            # An append that merges schemas would also move the partition column, which Iceberg streams can't follow.
            world.engines.delta(table).alter.add_columns(Field("extra", "string"))
        line.append(table, 2)


@event(0.3)
def set_codec(line: Pipeline) -> None:
    world, codec = line.world, line.world.pick(["snappy", "gzip", "zstd"])
    with world.step(f"set the codec to {codec}"):
        for table in line.tables.values():
            if table.format == DELTA:
                world.engines.delta(table).alter.set_table_properties({"delta.parquet.compression.codec": codec}, raise_if_not_exists=False)
            else:
                world.engines.iceberg(table).transaction().set_properties({"write.parquet.compression-codec": codec}).commit_transaction()


@event(0.4)
def compact(line: Pipeline) -> None:
    with line.world.step("compact"):
        for table in line.tables.values():
            if table.format == DELTA:
                line.world.engines.delta(table).optimize.compact()
            else:
                checked(jobs.run_job(line.world, table, "icebergCompaction", rewriteAll="true"))


@event(0, 2)
def merge_manifests(line: Pipeline) -> None:
    line.world.require(ICEBERG in line.tables)
    with line.world.step("merge manifests"):
        jobs.compact_deletes(line.world, line.tables[ICEBERG])


def reachable(table: Any) -> set[str]:
    manifests = {one.manifest_path: one for snapshot in table.snapshots() for one in snapshot.manifests(table.io)}
    files = {entry.data_file.file_path for one in manifests.values() for entry in one.fetch_manifest_entry(table.io)}
    return {*files, *manifests, *(snapshot.manifest_list for snapshot in table.snapshots())}


@event(0.5)
def engine_cleanup(line: Pipeline) -> None:
    """The engines keep nothing but the latest version."""
    world, line.was_cleaned_up = line.world, True
    compact(line)
    with world.step("an engine vacuums and cleans up the log, or expires snapshots and deletes their files"):
        for table in line.tables.values():
            try:
                if table.format == DELTA:
                    loaded = world.engines.delta(table)
                    loaded.vacuum(retention_hours=0, enforce_retention_duration=False, dry_run=False)
                    loaded.create_checkpoint()
                    loaded.cleanup_metadata()
                else:
                    before = reachable(loaded := world.engines.iceberg(table))
                    loaded.maintenance.expire_snapshots().older_than(dt.datetime.now(dt.UTC)).commit()
                    vended = Credentials.vended({"config": loaded.config})
                    for location in before - reachable(world.engines.iceberg(table)):
                        world.accepted(world.server.signed("DELETE", location.removeprefix("s3:/"), credentials=vended))
            except (OSError, DeltaError, BadRequestError) as error:
                world.report("command-refused", f"the cleanup of {table}: {error}")


@event(0)
def overwrite_and_restore(line: Pipeline) -> None:
    """A data file gets other bytes of the same size by mistake, and then its own again. A second time, it would be refused."""
    world = line.world
    table = world.pick(line.tables.values())
    with world.step(f"overwrite a data file of the {table.format} table, and upload the original again"):
        if table.format == DELTA:
            uris, credentials = world.engines.delta(table).file_uris(), None
        else:
            loaded = world.engines.iceberg(table)
            uris, credentials = [task.file.file_path for task in loaded.scan().plan_files()], Credentials.vended({"config": loaded.config})
        path = world.pick(sorted(uris)).removeprefix("s3:/")
        if path in line.overwritten:
            world.note("skipped, because that file was overwritten before")
            return
        line.overwritten.add(path)
        original = checked(world.server.signed("GET", path, credentials=credentials))
        headers = {name: value for name, value in original.headers.items() if name.startswith("x-amz-server-side-encryption")}
        for body in original.data[::-1], original.data:
            world.accepted(world.server.signed("PUT", path, body, headers=headers, credentials=credentials))


@event(0.3)
def store_cleanup(line: Pipeline) -> None:
    world, line.was_cleaned_up = line.world, True
    compact(line)
    midnight(line)
    with world.step("the store vacuums, or expires snapshots and removes unreferenced files"):
        for table in line.tables.values():
            if table.format == DELTA:
                world.server.cli("table", "vacuum", f"it/{DATA}/{table.path}", "--retain", "12h", "--yes")
            else:
                for job in "icebergSnapshotManagement", "icebergUnreferencedFileRemoval":
                    checked(jobs.run_job(world, table, job))


def next_day(line: Pipeline, by_s: int = 60) -> None:
    world = line.world
    with world.step("midnight passes" if by_s > 0 else "midnight is near"):
        pass_midnight(by_s)
        if line.mode == DELAY and by_s < 0:
            line.pending = {}
        for server in world.sites:
            if server.is_running:
                server.confirm_time()
        world.engines.connect()


@event(0.6, 2)
def midnight(line: Pipeline) -> None:
    line.world.require((today() - line.first_day).days < DAYS_MAX)
    next_day(line)


def draw_options(line: Pipeline) -> list[dict[str, Any]]:
    """A change of each option that leaves history shared."""
    world, options = line.world, line.options
    changes: list[dict[str, Any]] = [
        {"rowFilter": " AND ".join(world.rng.sample(list(CONDITIONS), world.pick([0, 1, 1, 2])))},
        {"partitionFilter": world.pick(["", *(one for one in CONDITIONS if one.startswith(line.partitioned_by))])},
        {"masks": {world.pick(["ssn", "note", "extra"]): world.pick(MASKS)}},
        *({"masks": {column: "off"}} for column, mask in options.get("masks", {}).items() if mask != "off"),
        *({name: not options.get(name)} for name in ("rewrite", "selfContained", "byName")),
    ]
    if not options.get("excludeColumns"):
        changes.append({"columns": [] if options.get("columns") else [one for one in COLUMNS if one != "region"]})
    if not options.get("columns"):
        changes.append({"excludeColumns": world.pick([[], ["ssn"], ["extra"], ["region", "extra"]])})
    return [change for change in changes if is_consistent(options, change)]


def is_consistent(options: dict[str, Any], change: dict[str, Any]) -> bool:
    """Whether all masks would be of shared columns."""
    masked = {column for column, mask in (options.get("masks", {}) | change.get("masks", {})).items() if mask != "off"}
    after = options | change
    return masked <= set(after.get("columns") or masked) - set(after.get("excludeColumns", []))


@event(0.7, 4)
def edit(line: Pipeline) -> None:
    changes = draw_options(line)
    line.alter(**line.world.pick(changes + changes[:2]))


@event(0.3)
def change_property(line: Pipeline) -> None:
    before, line.tenant = line.selection(), next(one for one in TENANTS if one != line.tenant)
    with line.world.step(f"set the recipients' tenant to {line.tenant}"):
        for name in line.recipients:
            line.admin("PATCH", f"/recipients/{name}", {"properties": {"tenant": line.tenant}})
        if line.selection() != before:
            line.end_iceberg_streams(Cause.SELECTION)


def set_mode(line: Pipeline, mode: str) -> None:
    with line.world.step("share publish" if mode == line.mode == "manual" else f"set publish to {mode}"):
        line.admin("PATCH", f"/shares/{SHARE}", {"publish": mode})
        if mode == "manual":
            line.admin("POST", f"/shares/{SHARE}/publish")
        line.mode, line.pending = mode, line.pending if mode == DELAY else {}


@event(0.6, 2)
def publish(line: Pipeline) -> None:
    set_mode(line, line.world.pick(["manual", *(mode for mode in ("manual", "immediate", DELAY) if mode != line.mode)]))


def release(line: Pipeline) -> None:
    """Makes all commits visible."""
    if line.mode == DELAY:
        next_day(line)
    elif line.mode == "manual":
        set_mode(line, "manual")


def rotate(line: Pipeline, route: str) -> None:
    with line.world.step(f"rotate {route}"):
        line.admin("POST", route, {})
        line.world.engines.connect()


def key_routes(line: Pipeline) -> list[str]:
    return ["/sealing-key", "/signing-key", *(f"/kms/keys/{name}/rotate" for name in operator.keys_in_use(line.world))]


@event(0.4)
def rotate_key(line: Pipeline) -> None:
    rotate(line, line.world.pick(["/sealing-key", *key_routes(line)]))


@event(0.25, 0.7)
def restart(line: Pipeline) -> None:
    operator.restart(line.world)


def lose_node(line: Pipeline) -> None:
    """It stays down until the next restart."""
    if peers := line.world.server.peers:
        with line.world.step("kill a node"):
            line.world.pick(peers).kill()


@event(0.3)
def new_consumer(line: Pipeline) -> None:
    job = line.world.pick(line.jobs)
    with line.world.step(f"{job} discards its checkpoint"):
        line.reload(job)


@event(0.3)
def long_read(line: Pipeline) -> None:
    world = line.world
    job = world.pick(job for job in line.jobs if isinstance(job.consumer, SharingStream))
    meanwhile = world.pick([next_day, next_day, rotate_key, set_codec, engine_cleanup])
    if meanwhile is next_day:
        world.require((today() - line.first_day).days < DAYS_MAX)
        # Spark renews its URLs before they expire.
        next_day(line, -600)
    with world.step(f"{job} begins a batch"):
        line.run(job, 0, 2, crashes=True)
    meanwhile(line)
    with world.step(f"{job} renews its URLs"):
        try:
            job.consumer.renew()
            world.counts["renewals"] += 1
        except Stopped as error:
            world.report("renewal-failed", f"{job}: {error}")


def standby(line: Pipeline) -> Server:
    if not line.world.standby:
        replication.add_standby(line.world)
    return replication.standby_of(line.world).server


@event(0.12)
def switchover(line: Pipeline) -> None:
    world, former, other = line.world, line.world.server, standby(line)
    with world.step("switch over to the standby"):
        line.admin("POST", f"{replication.REPLICA}/switchover", {"endpoint": former.endpoint, "name": replication.NAME})
        world.standby = Standby(former)
        world.connect(other)


def lose_commit(line: Pipeline, cause: Cause, go_back: Callable[[], None], rate: float) -> None:
    """At that rate, consumers read a commit that the store then loses. Later commits can take its number."""
    world, known = line.world, set(line.rows.values())
    if world.chance(rate):
        append(line)
        release(line)
        line.drain()
    with line.breaking(cause):
        with world.step(cause):
            go_back()
            line.undone |= set(line.rows.values()) - known
            for table in line.tables.values():
                table.rows = [row for row in table.rows if row in known]
        append(line)
        append(line)
        release(line)


@event(0.08)
def promote(line: Pipeline, rate: float = 0.7) -> None:
    world, other = line.world, standby(line)
    with world.step("let the standby catch up, and stop it"):
        replication.catch_up(world)
        other.terminate()

    def go_back() -> None:
        world.server.kill()
        replication.start(other)
        other.confirm_time()
        checked(other.admin("POST", "/replication/promote", {}))
        world.standby = None
        world.connect(other)

    lose_commit(line, Cause.PROMOTION, go_back, rate)


@event(0.05)
def restore(line: Pipeline, rate: float = 0.7) -> None:
    world, server = line.world, line.world.server
    folder, key = server.home / "backups", ["--key-file", str(server.home / "backup.key")]
    # A delay would take a day, after which garbage collection has outdated the backup.
    world.require(not world.standby and not folder.exists() and line.mode != DELAY)
    with world.step("make a backup"):
        folder.mkdir()
        (server.home / "backup.key").write_text(world.rng.randbytes(32).hex())
        server.is_reusable = False
        server.cli("admin", "backup", "configure", "it", str(folder), *key, "--every", "off")
        server.cli("admin", "backup", "create", "it")

    def go_back() -> None:
        server.kill()
        surveys = {str(node.drives[0]): node.home / "survey.json" for node in (server, *server.peers)}
        for drive, file in surveys.items():
            file.write_text(server.cli("admin", "backup", "survey", drive).stdout)
        for drive in surveys:
            server.cli("admin", "backup", "restore", str(folder), drive, *key, "--survey", *map(str, surveys.values()),
                       "--overwrite-metadata", "--yes")
        operator.start(world)
        server.cli("admin", "backup", "confirm", "it", "--yes")

    lose_commit(line, Cause.RESTORE, go_back, rate)


@event(0.25, 0.7)
def rebuild(line: Pipeline) -> None:
    """Recipients keep the published table until its successor is published."""
    world, successors = line.world, {}
    if not line.options.get("byName"):
        line.alter(byName=True)
    with world.step(f"replace the table by a new one, with rows from id {len(line.rows)}"):
        for format, old in line.tables.items():
            if format == DELTA:
                rebuilds.delete_folder(world, old)
                successors[format] = line.build(format, "a", 3)
            else:
                successors[format] = line.build(format, "a__dbt_tmp", 3)
                rebuilds.move(world, old, f"{NAMESPACE}/a__dbt_backup")
                rebuilds.move(world, successors[format], f"{NAMESPACE}/a")
                world.engines.catalog.drop_table(identifier(old.path))
        line.admin("POST", f"/shares/{SHARE}/sync")
    if line.mode != "immediate":
        line.drain()
    with line.breaking(Cause.REPLACED):
        release(line)
        line.admin("POST", f"/shares/{SHARE}/sync")
        line.tables = successors
    if world.seed % 2:
        line.alter(startVersion=0)


@event(0.15, 0.7)
def withdraw_access(line: Pipeline) -> None:
    def begin_iceberg_streams() -> None:
        for job in line.jobs:
            if job.consumer.kind == "iceberg":
                line.run(line.new_job(job))

    # A held-back share would serve files from before the grant until its next publication, and its consumers would fail only then.
    cleans_up = line.world.seed % 3 == 0 and line.mode == "immediate"
    with line.breaking(Cause.ACCESS):
        for verb in "revoke", "grant":
            with line.world.step(f"{verb} the share"):
                for name in line.recipients:
                    line.admin("POST", f"/recipients/{name}/{verb}", {"shares": [SHARE]})
            if verb == "revoke" and cleans_up:
                # No promise retains these files.
                engine_cleanup(line)
            append(line)
            line.drain()
        with line.world.step("a new Iceberg stream begins, which may need files from before the grant"):
            begin_iceberg_streams()
    if cleans_up:
        with line.world.step("the next new Iceberg stream must not fail"):
            begin_iceberg_streams()


@event(0.15, 0.7)
def withdraw_history(line: Pipeline) -> None:
    name, withdrawn, shared = line.world.pick([("history", False, True), ("startVersion", "current", 0)])
    with line.breaking(Cause.HISTORY):
        line.alter(**{name: withdrawn})
        append(line)
        line.drain()
        line.alter(**{name: shared})


@event(0.2, 0.7)
def drop_column(line: Pipeline) -> None:
    """Its mask stays in force for the earlier versions."""
    world = line.world
    world.require(list(line.tables) == [ICEBERG])
    table = line.tables[ICEBERG]
    if "extra" not in table.columns:
        add_column(line)
    if line.shows("extra"):
        line.alter(masks={"extra": "redact"})
    with line.breaking(Cause.SCHEMA):
        with world.step("drop the column `extra`"):
            world.engines.iceberg(table).update_schema().delete_column("extra").commit()
            del table.columns["extra"]
        compact(line)
        for _ in range(2):
            append(line)
            release(line)
            line.drain()


@event(0.15, 0.7)
def erase(line: Pipeline) -> None:
    with line.breaking(Cause.ERASURE):
        with line.world.step("erase the copies and the retained files"):
            for name in line.tables:
                line.admin("DELETE", f"/shares/{SHARE}/schemas/{SCHEMA}/tables/{name}/copies")
        release(line)


@event(0)
def erase_deleted(line: Pipeline) -> None:
    """Consumers that have caught up go on, unless that would reveal a partition, or a cleanup may have removed their last batch.

    Others get their rows or an error.
    """
    world = line.world
    world.require(line.mode == "immediate")
    delete_row(line)
    if has_caught_up := world.chance(0.6):
        line.drain()
    with world.step("erase the deleted rows"):
        for table in line.tables.values():
            done = world.server.cli("table", "erase-deleted", f"it/{table.bucket.name}/{table.path}", "--yes", check=False)
            if "still remain" not in done.stdout:
                world.report("command-refused", done.stderr)
    append(line)
    with nullcontext() if has_caught_up and not (line.options.get("rowFilter") or line.was_cleaned_up) else line.breaking(Cause.ERASURE):
        line.drain()


@event(0)
def erase_another_tenants_row(line: Pipeline) -> None:
    """Consumers are behind the commit that added the erased file. Those that the erasure says can go on must do so.

    Under a filter by tenant, it must make none reload. A cleanup may have removed a stream's last batch.
    """
    world = line.world
    outcomes: dict[str, str] = {}
    world.require(line.mode == "immediate" and not line.was_cleaned_up)
    line.drain()
    append(line)
    delete_row(line, spared_tenant=line.tenant)
    with world.step("erase the deleted rows of the whole namespace"):
        for table in line.tables.values():
            done = world.server.cli("table", "erase-deleted", f"it/{table.bucket.name}/{table.path.rsplit('/', 1)[0]}", "--recursive",
                                    "--yes", "--json", check=False)
            results = [json.loads(text) for text in done.stdout.splitlines()]
            outcomes |= {one["recipient"]: one["outcome"] for result in results for one in result.get("readers", [])}
            if not any("readers" in result for result in results):
                world.report("command-refused", done.stderr)
    is_own = any(OWN_ROWS in line.options.get(name, "") for name in ("rowFilter", "partitionFilter"))
    append(line)
    with line.breaking(Cause.ERASURE):
        line.drain()
        with world.step("compare the consumers with what the erasure has said of them"):
            for job in line.jobs:
                outcome = outcomes.get(line.recipient_of_token.get(job.consumer.token, ""))
                world.counts[f"consumers after an erasure ({outcome})"] += 1
                if job.has_failed and not job.cause and (outcome == "continues" or is_own):
                    world.report("stream-failed", f"{job} has failed after the erasure of another tenant's row, which said '{outcome}'")


@event(0)
def run_short_of_space(line: Pipeline) -> None:
    """The files that are retained for streams give way. Consumers that begin afterwards must not need them."""
    world, setting = line.world, "recovery_window.min_free_percent"
    world.require(line.mode == "immediate")
    engine_cleanup(line)

    def is_released() -> bool:
        usage = [world.server.cli("admin", "usage", f"it/{table.bucket.name}", "--json").stdout for table in line.tables.values()]
        return not any(json.loads(text)["retainedBytes"] for text in usage)

    with world.step("space is short until the retained files are released"):
        # Small objects are stored in the index, and an empty drive is never short of space.
        world.s3.put_object(Bucket=DATA, Key="large", Body=bytes(1 << 20))
        world.server.cli("admin", "config", "set", "it", setting, "100", "--yes")
        if not eventually(is_released):
            world.report("command-refused", "the retained files were not released")
        world.server.cli("admin", "config", "reset", "it", setting, "--yes")
    with world.step("new consumers read to the end"):
        for job in line.jobs:
            line.run(line.new_job(job))
    with line.breaking(Cause.SPACE):
        append(line)


@event(0.15, 0.7)
def publish_ref(line: Pipeline) -> None:
    world, tag = line.world, f"step{line.world.now}"
    world.require(list(line.tables) == [ICEBERG])
    loaded = world.engines.iceberg(line.tables[ICEBERG])
    loaded.manage_snapshots().create_tag(loaded.current_snapshot().snapshot_id, tag).commit()
    with line.breaking(Cause.REF):
        set_mode(line, f"ref:{tag}")
        append(line)
        line.drain()
        set_mode(line, "immediate")


def read_again(line: Pipeline) -> None:
    with line.world.step("all consumers discard their checkpoints"):
        for job in list(line.jobs):
            line.reload(job)
    line.drain()


@event(0.6, 2)
def damage_local_copies(line: Pipeline) -> None:
    world, nodes = line.world, [line.world.server, *line.world.server.peers]
    world.require(len(nodes) > 1)
    # The number of copies varies, and must not change the seed's later choices.
    kind, damage = world.pick(copy_damage.KINDS), copy_damage.CopyDamage(random.Random(world.now))
    if len(line.rows) < LARGE_FILE_ROWS:
        with world.step(f"append large files, from id {len(line.rows)}"):
            for table in line.tables.values():
                line.append(table, 1, LARGE_FILE_ROWS)
    line.drain()
    read_again(line)

    def rejected() -> int:
        return int(sum(metric(node, "lakeport_local_copy_errors_total") for node in nodes))

    before = rejected()
    with world.step(f"{kind} all local copies"):
        damage.remember(copies := copy_damage.copies_on(node.drives[0] for node in nodes))
        world.counts["local copies damaged"] += damage.apply(kind, copies)
    read_again(line)
    world.counts["local copies rejected"] += rejected() - before


@event(0.3)
def limit_local_copies(line: Pipeline) -> None:
    line.world.require(bool(line.world.server.peers))
    size = line.world.pick(["off", "1MiB"])
    with line.world.step(f"set the size of local copies to {size} for one read"):
        line.admin("PUT", "/config/local_copies.size", {"value": size})
    read_again(line)
    line.admin("PUT", "/config/local_copies.size", {"value": "25%"})


# A single node keeps no local copies.
NEED_CLUSTER = {damage_local_copies, limit_local_copies}
