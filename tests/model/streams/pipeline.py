"""The model of one share with a table of each format, and of the rows that each consumer is owed."""

import datetime as dt
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Any

from ..data import DATA, DELTA, MARKED_COLUMNS, NAMESPACE, PREFIX, TENANTS, WAREHOUSE, Row, Table
from ..engines import arrow
from ..server import checked
from ..world import World
from .consumers import SCHEMA, SHARE, Consumer, Record, Stopped
from .terms import COLUMNS, OWN_ROWS, Terms, today

# A day passes only in the step `midnight`, which therefore publishes all that was delayed.
DELAY = "delay:6h"
# Other nodes may serve the previous rules of a share for this long, as the manual states.
PROPAGATION_S = 1


class Cause(StrEnum):
    """The only reasons for which a consumer may get an error. `docs/reference/streams.md` lists them."""

    REPLACED = "table replaced"
    ACCESS = "access withdrawn"
    HISTORY = "history withdrawn"
    SCHEMA = "incompatible schema"
    ERASURE = "erasure"
    SPACE = "files released for lack of space"
    REF = "switch to or from ref:"
    RESTORE = "restore"
    PROMOTION = "promotion without a handover"
    # This one ends a stream only at the Iceberg endpoint.
    SELECTION = "other rows or columns selected"


@dataclass
class Job:
    """A consumer since it last discarded its checkpoint."""

    consumer: Consumer
    has_started: bool = False
    has_failed: bool = False
    # Why its next run may fail.
    cause: Cause | None = None
    received: set[Row] = field(default_factory=set)
    # Rows that were deleted or withheld at some time since its start. It may have passed them then.
    excused: set[Row] = field(default_factory=set)

    def __str__(self) -> str:
        return f"the {self.consumer.kind} consumer of the {self.consumer.table} table"


class Pipeline(Terms):
    def __init__(self, world: World, partitioned_by: str) -> None:
        super().__init__({}, TENANTS[0], partitioned_by)
        self.world = world
        # By format, which is also the shared name.
        self.tables: dict[str, Table] = {}
        self.jobs: list[Job] = []
        self.recipients: list[str] = []
        self.recipient_of_token: dict[str, str] = {}
        self.mode = "immediate"
        self.rows: dict[str, Row] = {}
        # The rows that are not published yet, with the day of their commit; and those that a promotion or a restore has undone.
        self.pending: dict[Row, dt.date] = {}
        self.undone: set[Row] = set()
        self.cause: Cause | None = None
        # The data files that were overwritten, and whether a writer or the store has removed old versions.
        self.overwritten: set[str] = set()
        self.was_cleaned_up = False
        self.first_day = today()
        world.invariants.append(self.observe)

    def admin(self, method: str, path: str, body: Any = None) -> Any:
        response = checked(self.world.server.admin(method, path, body))
        return response.json() if response.data else None

    def new_rows(self, table: Table, regions: int) -> list[Row]:
        rows = []
        for n in range(regions):
            for tenant in TENANTS if n % 3 < 2 else [self.world.pick(TENANTS)]:
                cells = {"id": str(len(self.rows)), "tenant": tenant, "day": str(today() - dt.timedelta(n % 4)), "region": f"r{n}"}
                cells |= {name: self.world.marker(name, table.encryption) for name in MARKED_COLUMNS if name in table.columns}
                rows.append(self.rows.setdefault(cells["id"], Row(cells)))
        table.rows += rows
        self.pending |= dict.fromkeys(rows, today())
        return rows

    def build(self, format: str, name: str, regions: int) -> Table:
        """Within a step. It has two commits, since Spark 3.5 can't stream from version 0 in the delta format."""
        world = self.world
        bucket, parent = (DATA, PREFIX) if format == DELTA else (WAREHOUSE, NAMESPACE)
        table = Table(format, world.buckets[bucket], f"{parent}/{name}", {one: one for one in COLUMNS}, world.encryptions[0])
        if format == DELTA:
            properties = {"delta.enableChangeDataFeed": "true", "delta.logRetentionDuration": "interval 1 hours"}
            world.engines.write_delta(table, self.new_rows(table, regions), partition_by=self.partitioned_by, configuration=properties)
        else:
            table.folder = f"table-{world.now}"
            with world.engines.stage_iceberg(table) as transaction:
                transaction.update_spec().add_identity(self.partitioned_by).commit()
                transaction.set_properties({"history.expire.max-snapshot-age-ms": "3600000"})
                transaction.append(arrow(table, self.new_rows(table, regions)))
        self.append(table, 2)
        return table

    def append(self, table: Table, regions: int, times: int = 1) -> None:
        """Within a step."""
        rows = [row for _ in range(times) for row in self.new_rows(table, regions)]
        if table.format == DELTA:
            self.world.engines.write_delta(table, rows, mode="append")
        else:
            self.world.engines.iceberg(table).append(arrow(table, rows))

    def share(self, formats: list[str], regions: int, options: dict[str, Any]) -> None:
        world, self.options = self.world, options
        places = {DELTA: {"bucket": DATA, "location": f"{PREFIX}/a"}}
        with world.step(f"share {formats}, partitioned by {self.partitioned_by}, encryption {world.encryptions[0]}, with {options}"):
            self.tables = {format: self.build(format, "a", regions) for format in formats}
            entries = [{"name": format, "sourceType": format, "options": {"history": True} | self.as_request(options)}
                       | places.get(format, {"warehouse": WAREHOUSE, "namespace": NAMESPACE, "table": "a"}) for format in formats]
            self.admin("POST", "/shares", {"name": SHARE, "schemas": [{"name": SCHEMA, "tables": entries}]})

    def new_token(self) -> str:
        """Of a new recipient."""
        self.recipients.append(name := f"r{len(self.recipients)}")
        self.admin("POST", "/recipients", {"name": name, "shares": [SHARE], "properties": {"tenant": self.tenant}})
        token = str(self.admin("POST", f"/recipients/{name}/tokens", {})["token"])
        self.recipient_of_token[token] = name
        return token

    def alter(self, **change: Any) -> None:
        with self.world.step(f"set {change}"):
            before, options = self.selection(), self.as_request(change)
            request = {"alter": [{"schema": SCHEMA, "name": name, "options": options} for name in self.tables]}
            if self.world.accepted(self.world.server.admin("PATCH", f"/shares/{SHARE}", request)):
                self.options |= change | {"masks": self.options.get("masks", {}) | change.get("masks", {})}
            if self.world.server.peers:
                time.sleep(PROPAGATION_S)
            if self.selection() != before:
                self.end_iceberg_streams(Cause.SELECTION)

    def as_request(self, options: dict[str, Any]) -> dict[str, Any]:
        is_named = options.get("masks", {}).get("extra", "off") != "off" or "extra" in options.get("excludeColumns", [])
        return options | ({"absentColumns": ["extra"]} if is_named else {})

    def selection(self) -> tuple[object, bool, object]:
        """The filters, the columns, and whether the table is restricted at all."""
        chosen = [self.options.get(name) or None for name in ("rowFilter", "partitionFilter", "columns", "excludeColumns")]
        is_masked = any(mask != "off" for mask in self.options.get("masks", {}).values())
        is_restricted = any([*chosen, is_masked, self.options.get("rewrite"), self.options.get("selfContained")])
        return chosen, is_restricted, OWN_ROWS in str(chosen) and self.tenant

    def end_iceberg_streams(self, cause: Cause) -> None:
        for job in self.jobs:
            if job.consumer.kind == "iceberg" and job.has_started:
                job.cause = job.cause or cause

    def withheld(self) -> set[Row]:
        return {row for row in self.rows.values() if row.removed_at is not None or not self.passes(row)}

    def observe(self) -> None:
        """Follows a step."""
        if self.mode in ("immediate", DELAY):
            self.pending = {row: day for row, day in self.pending.items() if self.mode == DELAY and day == today()}
        withheld = self.withheld()
        for job in self.jobs:
            job.excused = job.excused | withheld if job.has_started else withheld

    def receive(self, job: Job, record: Record) -> None:
        row = self.rows[record["id"]]
        self.world.counts["rows streamed"] += 1
        for kind, detail in self.violations(row, record, row in job.received, row in self.pending):
            self.world.report(kind, f"{job} {detail}")
        job.received.add(row)

    def run(self, job: Job, batches: int | None = None, files: int = 1000, crashes: bool = False) -> None:
        """Within a step."""
        world, table = self.world, self.tables[job.consumer.table]
        job.has_started, job.has_failed = True, False
        world.counts["resumptions inside a version"] += job.consumer.is_inside_version()
        try:
            for record in job.consumer.run(batches, files, crashes):
                self.receive(job, record)
        except Stopped as error:
            job.has_failed = True
            if self.cause:
                world.counts[f"errors ({self.cause})"] += 1
            elif job.cause:
                world.counts[f"errors ({job.cause})"] += 1
                self.run(self.reload(job), batches, files, crashes)
            else:
                world.report("stream-failed", f"{job}: {error}")
            return
        job.cause = None
        if batches is None:
            world.counts[f"complete reads ({job.consumer.kind})"] += 1
            if missed := set(table.rows) - job.received - job.excused - self.pending.keys():
                world.report("stream-missed-rows", f"{job} lacks the rows {sorted(int(row.cells['id']) for row in missed)}")

    def drain(self) -> None:
        with self.world.step("all consumers read to the end"):
            for job in self.jobs:
                self.run(job)
            if failed := [job.consumer.kind for job in self.jobs if job.has_failed]:
                self.world.note(f"errors for {', '.join(failed)}")

    def new_job(self, like: Job) -> Job:
        """With the same token, and no checkpoint."""
        old = like.consumer
        return Job(type(old)(self.world, old.kind, old.table, old.token), excused=self.withheld())

    def reload(self, job: Job) -> Job:
        """Within a step."""
        self.jobs[self.jobs.index(job)] = new = self.new_job(job)
        return new

    @contextmanager
    def breaking(self, cause: Cause) -> Iterator[None]:
        """Consumers may fail in its body, and twice afterwards, since a restart lists the last batch. Those that do begin again."""
        self.cause = cause
        yield
        self.drain()
        self.drain()
        with self.world.step("the consumers that failed discard their checkpoints"):
            for job in self.jobs:
                if job.has_failed:
                    self.reload(job)
                elif job.received & self.undone:
                    self.world.report("stream-kept-lost-rows", f"{job} goes on after a {cause}")
        self.cause = None
