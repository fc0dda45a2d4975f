"""The model's writers and recipients, at work on one Delta and one Iceberg table for a whole run, through the load balancer."""

import random
import re
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Any

import urllib3
from checks.pipelines import CLOCKS_AGREE_S, PARTITIONED_BY
from checks.refusals import BALANCER
from checks.revocation import ENDS_WITHIN_S
from history import NO_ANSWER, History
from load.clients import Load, numbers
from model.actions.jobs import run_job
from model.actions.replication import standby_of
from model.data import DATA, DELTA, ICEBERG, NAMESPACE, PREFIX, SSE_S3, TENANTS, WAREHOUSE, Row, Table
from model.engines import arrow
from model.invariants.routes import Recipient
from model.server import checked
from model.streams.consumers import CONSUMERS, SCHEMA, Consumer, IcebergStream, SharingClient, Stopped
from model.streams.pipeline import Pipeline
from model.streams.terms import COLUMNS, OWN_ROWS
from model.world import World
from pyiceberg import exceptions as iceberg

TENANT_SHARE, DELAYED_SHARE, DELAY_S = "tenants", "delayed", 10
OPTIONS: dict[str, dict[str, Any]] = {
    TENANT_SHARE: {"rowFilter": OWN_ROWS, "masks": {"ssn": "hash"}},
    DELAYED_SHARE: {"columns": [*(column for column in COLUMNS if column != "ssn"), "payload"]},
}
# Each commit has a file for each region, with rows of both tenants.
REGIONS = 2
# One row in so many makes its file large enough to be erasure coded.
LARGE_EVERY, PAYLOAD_BYTES = 15, 20_000
WRITERS_PAUSE_S, SCANS_PAUSE_S, GUESTS_PAUSE_S, MAINTENANCE_PAUSE_S = 3, 2, 5, 15
RELEASE_LOGGED_WITHIN_S = 10
READS_DURING_DELAY = "reads during the delay of a commit"
ROUTES = ["parquet", "delta", "iceberg"]
FAILURES = (*NO_ANSWER, Stopped, RuntimeError, urllib3.exceptions.HTTPError, iceberg.RESTError)
# Where the model's clients name the status of a response.
STATUS = re.compile(r"(?:^|: )([45]\d\d) ")


@dataclass
class Reader:
    name: str
    share: str = ""
    tenant: str = TENANTS[0]
    delay_s: int = 0
    token: str = ""


@dataclass
class Stream:
    reader: Reader
    consumer: Consumer
    # How often the store had released files for lack of space when this checkpoint was created.
    checkpoint: int


def payload(id: str) -> str:
    return "" if int(id) % LARGE_EVERY else random.Random(id).randbytes(PAYLOAD_BYTES).hex()


def outcome(request: Callable[[], Any]) -> dict[str, Any]:
    try:
        request()
    except iceberg.CommitFailedException as error:
        return {"result": "fail", "status": 409, "error": str(error)[:300]}
    except FAILURES as error:
        found = STATUS.search(str(error)) if isinstance(error, (Stopped, RuntimeError)) else None
        status = int(found[1]) if found else 0
        is_refused = 400 <= status < 500 and status != 429
        return {"result": "fail" if is_refused else "unknown", "status": status, "error": f"{type(error).__name__}: {error}"[:700]}
    return {"result": "ok"}


def needs_new_checkpoint(ended: dict[str, Any]) -> bool:
    return ended.get("status") in (400, 404) or "snapshot is not among" in ended.get("error", "")


class Pipelines:
    def __init__(self, world: World, history: History, seed: int, count_releases: Callable[[], int]) -> None:
        self.count_releases = count_releases
        self.world, self.history, self.chance = world, history, random.Random(f"{seed}/pipelines")
        self.line, self.numbering = Pipeline(world, PARTITIONED_BY), threading.Lock()
        columns = {name: name for name in (*COLUMNS, "payload")}
        self.tables = {format: Table(format, world.buckets[bucket], f"{parent}/a", columns, SSE_S3, folder="table")
                       for format, bucket, parent in ((DELTA, DATA, PREFIX), (ICEBERG, WAREHOUSE, NAMESPACE))}
        for table in self.tables.values():
            # So the writers send no header, and rely on the store's default.
            table.bucket.default_encryption = SSE_S3
        self.delayed = Reader("analyst", DELAYED_SHARE, delay_s=DELAY_S)
        self.readers = [*(Reader(tenant, TENANT_SHARE, tenant) for tenant in TENANTS), self.delayed]
        self.streams: list[Stream] = []
        self.revoked: list[str] = []
        # Until then, the upgrade may end the URLs and credentials of generated files.
        self.is_upgraded = False

    def record(self, op: str, key: str, request: Callable[[], Any], node: str = BALANCER, **more: Any) -> bool:
        return bool(self.history.record(lambda: outcome(request), op=op, key=key, node=node, **more)["result"] == "ok")

    def prepare(self) -> None:
        with self.world.engines.stage_iceberg(self.tables[ICEBERG]) as transaction:
            transaction.update_spec().add_identity(PARTITIONED_BY).commit()
            transaction.set_properties({"history.expire.max-snapshot-age-ms": "30000"})
        for table in 2 * list(self.tables.values()):
            assert self.ingest(table), self.history.operations()[-1]
        for share, options in OPTIONS.items():
            entries: list[dict[str, Any]]
            entries = [table.place() | {"name": name, "options": options | {"history": True}} for name, table in self.tables.items()]
            entries[0]["options"]["maintenance"] = "1m"
            self.line.admin("POST", "/shares", {"name": share, "schemas": [{"name": SCHEMA, "tables": entries}]})
        self.line.admin("PATCH", f"/shares/{DELAYED_SHARE}", {"publish": f"delay:{DELAY_S}s"})
        self.published_at = time.monotonic() + DELAY_S + CLOCKS_AGREE_S
        for reader in self.readers:
            reader.token = self.enrol(reader)["token"]
        for tenant, route in zip(self.readers, ("parquet", "delta"), strict=False):
            self.subscribe(route, tenant, self.delayed)

    def enrol(self, reader: Reader) -> Any:
        """Creates a recipient, and returns its token."""
        self.line.admin("POST", "/recipients", {"name": reader.name, "shares": [reader.share], "properties": {"tenant": reader.tenant}})
        return self.line.admin("POST", f"/recipients/{reader.name}/tokens", {})

    def wait_published(self) -> None:
        time.sleep(max(0, self.published_at - time.monotonic()))

    def subscribe(self, route: str, *readers: Reader) -> None:
        self.streams += [Stream(one, self.consumer(route, name, one), self.count_releases()) for one in readers for name in self.tables]

    def consumer(self, route: str, table: str, reader: Reader) -> Consumer:
        return CONSUMERS[route](self.world, route, table, reader.token, reader.share)

    def start(self, load: Load, pause: float) -> None:
        pick = self.chance.choice
        for name, table in self.tables.items():
            load.start(f"ingest-{name}", partial(self.ingest, table), pause + WRITERS_PAUSE_S)
            load.start(f"streams-{name}", partial(self.advance, name), pause / 2)
        load.start("scans", lambda: self.scan(pick(self.readers), pick(list(self.tables)), pick([*ROUTES, "portal"])),
                   pause + SCANS_PAUSE_S)
        load.start("guests", self.visit, pause + GUESTS_PAUSE_S)
        load.start("maintenance", self.maintain, MAINTENANCE_PAUSE_S)

    def ingest(self, table: Table) -> bool:
        """One commit. It is never repeated, so its rows are in the table once at most."""
        with self.numbering:
            cells = [row.cells for row in self.line.new_rows(table, REGIONS)]
        engines, rows = self.world.engines, [Row(one | {"payload": payload(one["id"])}) for one in cells]

        def commit() -> None:
            if table.format == DELTA:
                engines.write_delta(table, rows, mode="append", partition_by=PARTITIONED_BY)
            else:
                engines.iceberg(table).append(arrow(table, rows))

        return self.record("ingest", table.format, commit, cells=cells)

    def maintain(self) -> None:
        """The store compacts the Delta table every minute. Its schedule for Iceberg tables is too slow for a run."""
        def run(job: str, **query: str) -> None:
            if (status := checked(run_job(self.world, self.tables[ICEBERG], job, **query)).json())["status"] == "Failed":
                raise RuntimeError(status)

        def vacuum() -> None:
            table = self.world.engines.delta(self.tables[DELTA])
            self.world.counts["files vacuumed"] += len(table.vacuum(0, enforce_retention_duration=False, dry_run=False))

        self.record("maintain", ICEBERG, partial(run, "icebergCompaction", rewriteAll="true"))
        self.record("maintain", ICEBERG, partial(run, "icebergSnapshotManagement"))
        self.record("vacuum", DELTA, vacuum)

    def terms(self, reader: Reader) -> dict[str, Any]:
        return {"reader": reader.name, "options": OPTIONS.get(reader.share, {}), "tenant": reader.tenant, "delay_s": reader.delay_s,
                "before_upgrade_ended": not self.is_upgraded}

    def advance(self, table: str) -> None:
        """Most runs stop early, often inside a version, or with a batch that is planned but not committed."""
        pick = self.chance.choice
        stream = pick([stream for stream in self.streams if stream.consumer.table == table])
        self.stream(stream, pick([1, 1, 2, None]), pick([1, 1, 3]), pick([False, True]))

    def stream(self, stream: Stream, batches: int | None, files: int, crashes: bool, **more: Any) -> None:
        """A stream may end once after each release of its files for lack of space. It then starts again with a new checkpoint."""
        reader, consumer = stream.reader, stream.consumer
        records: list[dict[str, str]] = []

        def run() -> None:
            self.world.counts["resumptions inside a version"] += consumer.is_inside_version()
            for record in consumer.run(batches, files, crashes):
                records.append({column: str(value) for column, value in record.items() if column != "payload"})
                if record["payload"] != payload(record["id"]):
                    self.world.report("share-differs", f"{reader.name} got another payload in the row {record['id']}")

        def attempt() -> dict[str, Any]:
            ended = outcome(run)
            if needs_new_checkpoint(ended) and (n_releases := self.await_release(stream.checkpoint)) > stream.checkpoint:
                stream.consumer, stream.checkpoint = self.consumer(consumer.kind, consumer.table, reader), n_releases
                self.world.counts["streams ended for lack of space"] += 1
                return {"result": "ok", "is_complete": False, "ended_by": ended["error"]}
            return ended | {"is_complete": batches is None}

        self.history.record(attempt, op="stream", key=consumer.table, node=BALANCER, route=consumer.kind, records=records,
                            checkpoint=stream.checkpoint, **self.terms(reader), **more)
        if stream.consumer is not consumer:
            self.stream(stream, batches, files, crashes, **more)

    def await_release(self, n_known: int) -> int:
        """The store ends streams before it releases their files, and logs the release after that."""
        deadline = time.monotonic() + RELEASE_LOGGED_WITHIN_S
        while (n_releases := self.count_releases()) <= n_known and time.monotonic() < deadline:
            time.sleep(0.2)
        return n_releases

    def scan(self, reader: Reader, table: str, route: str, node: str = BALANCER, **more: Any) -> None:
        """A scan at the Iceberg endpoint also reads the earlier snapshots, which the store may drop meanwhile for lack of space."""
        recipient = Recipient(self.world.server if node == BALANCER else standby_of(self.world).server, reader.share, reader.token)
        rows, markers, n_releases = list[str](), list[str](), self.count_releases()

        def run() -> None:
            if route == "engine":
                rows.extend(self.world.engines.read(self.tables[table]))
                markers.extend(rows)
                return
            query = partial(recipient.ask, tail="query", body={}, is_delta=route == "delta")
            result = {"iceberg": recipient.iceberg, "portal": recipient.portal}.get(route, query)(SCHEMA, table)
            rows.extend(result.rows)
            markers.extend(result.markers)
            if result.has_current_snapshot and str(result.error).startswith("404") and self.await_release(n_releases) > n_releases:
                self.world.counts["scans that lost earlier snapshots for lack of space"] += 1
            elif result.error:
                raise Stopped(result.error)

        self.record("scan", table, run, node, route=route, rows=rows, markers=markers, is_complete=route != "portal",
                    **self.terms(reader), **more)

    def visit(self) -> None:
        """A new recipient's token is revoked. Then it is tried again, and so are a URL and the credentials that were issued for it."""
        guest = Reader(f"guest{next(numbers)}", TENANT_SHARE)
        table, made, uses = self.chance.choice(list(self.tables)), dict[str, str](), list[Callable[[], Any]]()

        def collect() -> None:
            sharing = SharingClient(self.world, "parquet", table, made["token"], TENANT_SHARE)
            catalog = IcebergStream(self.world, "iceberg", table, made["token"], TENANT_SHARE)
            uses.append(sharing.latest)
            uses.append(partial(sharing.read, sharing.ask("query", {})[1][0]))
            uses.append(partial(catalog.get, catalog.ancestors().popitem()[1]["manifest-list"]))
            for use in uses:
                use()

        if not self.record("create_token", TENANT_SHARE, lambda: made.update(self.enrol(guest))):
            return
        self.record("visit", table, collect, before_upgrade_ended=not self.is_upgraded)
        if self.record("revoke", TENANT_SHARE, partial(self.line.admin, "DELETE", f"/tokens/{made['tokenId']}"), token=made["tokenId"]):
            self.revoked.append(made["token"])
            time.sleep(ENDS_WITHIN_S)
            for use in uses:
                self.record("use", TENANT_SHARE, use, token=made["tokenId"], before_upgrade_ended=not self.is_upgraded)

    def catch_up(self) -> None:
        for stream in self.streams:
            self.stream(stream, None, 1000, False, proof=True)

    def read_during_delay(self) -> None:
        """Commits, and runs the delayed streams at once. Under load, a commit and a read often take longer than the delay."""
        for name, table in self.tables.items():
            streams = [stream for stream in self.streams if stream.reader is self.delayed and stream.consumer.table == name]
            deadline = time.monotonic() + DELAY_S - CLOCKS_AGREE_S
            if self.ingest(table):
                for stream in self.chance.sample(streams, len(streams)):
                    self.stream(stream, None, 1000, False, proof=True)
                    self.world.counts[READS_DURING_DELAY] += time.monotonic() < deadline

    def resume_inside_version(self) -> None:
        """The tenants' streams read one file of the newest commit, and then resume. On a slow machine, `advance` seldom does that."""
        for stream in self.streams:
            if stream.reader is not self.delayed:
                self.stream(stream, 1, 1, False, proof=True)
                self.stream(stream, None, 1000, False, proof=True)

    def read_all(self, is_upgraded: bool) -> None:
        """Every stream must reach the end from its checkpoint, and the writers' engines must find every row."""
        if is_upgraded and not self.is_upgraded:
            self.is_upgraded = True
            # Earlier, their requests could reach nodes of two versions, which generate different manifests.
            self.subscribe("iceberg", self.readers[0], self.delayed)
        self.catch_up()
        if self.delayed.delay_s:
            self.read_during_delay()
            self.resume_inside_version()
        for table in self.tables:
            self.scan(Reader("the owner"), table, "engine", proof=True)

    def read_standby(self) -> None:
        for reader in self.readers:
            for table in self.tables:
                self.scan(reader, table, "delta", "standby", proof=True)

    def end_delay(self) -> None:
        """From then on the delayed share's streams are owed every row, whatever the clocks did."""
        assert self.world.counts[READS_DURING_DELAY], "the machine was too slow to read a delayed share before a commit was published"
        self.line.admin("PATCH", f"/shares/{DELAYED_SHARE}", {"publish": "immediate"})
        self.delayed.delay_s = 0
        time.sleep(ENDS_WITHIN_S)
