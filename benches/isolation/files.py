"""No file ends a node: each kind of file goes through each decoder, and the valid ones must give their rows."""

import contextlib
import io
import json
import random
import time
from collections import Counter
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import requests
from botocore.exceptions import BotoCoreError, ClientError
from harness import iceberg_tables, upserts
from harness.sites import catalog
from pyiceberg.manifest import DataFile
from runner.context import Context, Fault
from targets.figures import Figure

from isolation import inputs
from isolation.site import BUCKET, REQUEST_LIMIT_S, Recipient, Site, Table, add, parquet

FILTER, MASK = ("--row-filter", "id <> 5"), ("--mask", "text=hash")
PREPARED = "lakeport_sharing_prepared_versions_total"
# What a request raises when it is refused, or when its node ends.
FAILURES = Fault, AssertionError, requests.RequestException, BotoCoreError, ClientError
# A step with an invalid file that takes longer is printed.
SLOW_S = 5
FILE_FACTS = "content", "file_format", "partition", "record_count", "file_size_in_bytes", "equality_ids"
N_DAMAGED = {"data file": 60, "checkpoint": 40, "Iceberg delete file": 20}


class Trial:
    """Runs steps, and records their outcomes and the nodes that they end."""

    def __init__(self, site: Site) -> None:
        self.site = site
        self.wrong: list[str] = []
        self.outcomes: Counter[str] = Counter()

    def valid(self, name: str, step: Callable[[], object]) -> None:
        began = time.monotonic()
        try:
            step()
            self.site.context.say(f"{name}: right, {time.monotonic() - began:.1f} s")
        except (*FAILURES, OSError, pa.ArrowException) as error:
            self.wrong.append(f"{name}: {error!r:.500}")
            self.site.context.say(f"WRONG. {self.wrong[-1]}")
        self.site.revive(name)

    def invalid(self, name: str, step: Callable[[], object]) -> None:
        """Runs a step on an invalid file. It may succeed or be refused, but must not hang."""
        began = time.monotonic()
        try:
            step()
            self.outcomes["served"] += 1
        except requests.Timeout as error:
            self.wrong.append(f"{name}: {error!r:.500}")
            self.site.context.say(f"NO RESPONSE. {self.wrong[-1]}")
        except FAILURES:
            self.outcomes["refused"] += 1
        if (seconds := time.monotonic() - began) > SLOW_S:
            self.site.context.say(f"{name}: {seconds:.0f} s")
        self.site.revive(name)

    def case(self, name: str, steps: Callable[["Trial", str], None]) -> None:
        """Background work can end a node between the steps, which then fail."""
        try:
            steps(self, name)
        except FAILURES:
            time.sleep(1)
            if not self.site.revive(name):
                raise

    def on_every_node(self, name: str, step: Callable[[str], object]) -> None:
        """As a client that retries."""
        for listener in self.site.listeners:
            self.invalid(name, partial(step, listener))

    def figures(self) -> Iterator[Figure]:
        yield from self.site.figures()
        yield Figure("valid files without their rows, and requests without a response", [len(self.wrong)], at_most=0, raw=self.wrong)
        for outcome, n in sorted(self.outcomes.items()):
            yield Figure(f"steps on invalid files (uploads, commits and reads) that were {outcome}", [n])


def read(recipient: Recipient, table: str, at: str = "") -> list[bytes]:
    return [recipient.download(url) for url in recipient.query(table, at)]


def check_rows(files: list[bytes], shape: inputs.Shape, ids: Any, is_masked: bool = False) -> None:
    """A hash must stand for exactly one of the texts."""
    found, hashes = [], set()
    for file in files:
        for batch in pq.ParquetFile(io.BytesIO(file), pre_buffer=False).iter_batches(shape.batch_rows, use_threads=False):
            found.append(batch["id"].to_numpy())
            rows = pa.table(batch)
            if is_masked:
                hashes |= set(zip(found[-1] % inputs.N_TEXTS, rows["text"].to_pylist(), strict=True))
            expected = shape.rows(found[-1], as_dictionary=is_masked)
            if rows.column_names != expected.column_names:
                raise Fault("the columns differ")
            for name, column, right in zip(rows.column_names, rows.columns, expected.columns, strict=True):
                if not (is_masked and name == "text") and not column.cast(right.type).equals(right):
                    raise Fault(f"the column {name} differs")
    if not np.array_equal(np.sort(np.concatenate([ids[:0], *found])), ids):
        raise Fault(f"{sum(map(len, found))} rows are not the {len(ids)} expected")
    if is_masked and not len(hashes) == len({value for _, value in hashes} - {None, *shape.texts.to_pylist()}) == inputs.N_TEXTS:
        raise Fault("the hashes do not match the texts")


def wait_until(site: Site, condition: Callable[[], Any]) -> Any:
    """Waits for background work, unless it ends a node."""
    deadline = time.monotonic() + REQUEST_LIMIT_S
    while not (result := condition()):
        if any(node.process.poll() is not None for node in site.nodes):
            raise Fault("a node has ended")
        if time.monotonic() > deadline:
            raise requests.Timeout(f"the background work took over {REQUEST_LIMIT_S} s")
        time.sleep(0.2)
    return result


def maintain(recipient: Recipient, table: str) -> None:
    def ended() -> list[Any]:
        rows = map(json.loads, recipient.site.cli("share", "maintenance", recipient.path, "--json").stdout.splitlines())
        return [row for row in rows if "endedAt" in row]

    recipient.update(table, "--maintenance", "1h")
    [status] = wait_until(recipient.site, ended)
    if status["state"] != "succeeded" or not status.get("removedFiles"):
        raise Fault(f"no compaction: {status}")


def prepare(recipient: Recipient) -> None:
    """Waits until every node has prepared its part of the copies, or has failed to."""
    site = recipient.site
    before = site.metric(PREPARED)
    site.cli("admin", "config", "set", "it", "delta_sharing.prepare_copies", recipient.name)
    wait_until(site, lambda: site.metric(PREPARED) >= before + len(site.nodes))


class Routes:
    """A table with one small file, shared once for each decoder. A file to try is committed afterwards, as writers do."""

    def __init__(self, site: Site, rows: pa.Table, *names: str) -> None:
        self.latest = "0.parquet"
        self.table = Table(site, rows.schema, {self.latest: parquet(rows)})
        options = {"filter": FILTER, "mask": MASK, "plain": (), "prepared": ("--row-filter", "id <> 6")}
        self.to = {name: Recipient(site) for name in names or options}
        for name, recipient in self.to.items():
            recipient.share(self.table.source, *options[name])

    def switch_to(self, file: bytes) -> None:
        """Replaces the table's file, so that every read reaches it."""
        before, self.latest = self.latest, f"{self.table.n_versions}.parquet"
        self.table.commit([{"remove": {"path": before, "dataChange": True}}, *self.table.upload({self.latest: file})])

    def close(self) -> None:
        """Keeps its background work from being blamed on the next file."""
        for recipient in self.to.values():
            with contextlib.suppress(AssertionError):
                self.table.site.cli("share", "remove", recipient.path)


def replace_log(table: Table, checkpoint: bytes) -> None:
    """Makes a later checkpoint the only way to the table's state, as after a writer's clean-up of the log."""
    table.n_versions += 5
    table.put(f"_delta_log/{table.n_versions:020}.checkpoint.parquet", checkpoint)
    table.commit([{"commitInfo": {}}])
    table.put("_delta_log/_last_checkpoint", json.dumps({"version": table.n_versions - 1, "size": 3}).encode())


def try_shape(trial: Trial, name: str, shape: inputs.Shape) -> None:
    ids = np.arange(shape.n_rows)
    # The second file gives compaction something to merge.
    all_ids = np.arange(shape.n_rows + (shape.n_rows if shape.n_columns > 2 else 2))
    routes = Routes(trial.site, shape.rows(ids[:2]))
    routes.switch_to(shape.file(ids))
    routes.table.commit(routes.table.upload({"second.parquet": shape.file(all_ids[shape.n_rows:])}))
    to = routes.to

    def sample() -> None:
        rows = to["plain"].sample("t0")["rows"]
        texts = [text[:8] for text in shape.texts.to_pylist()]
        if not rows or any(row[1][:8] != texts[int(row[0]) % inputs.N_TEXTS] for row in rows):
            raise Fault(f"the sample is {rows!r:.200}")

    def prepared() -> None:
        prepare(to["prepared"])
        check_rows(read(to["prepared"], "t0"), shape, all_ids[all_ids != 6])

    def maintained() -> None:
        maintain(to["plain"], "t0")
        check_rows(read(to["plain"], "t0"), shape, all_ids)

    def as_checkpoint() -> None:
        small = inputs.Shape(2)
        listed = Routes(trial.site, small.rows(ids[:1]), "plain")
        # A later commit removes all files but one, so that the response is small.
        gone = [add(f"gone-{n}.parquet", 1) for n in range(shape.n_rows)]
        kept = listed.table.upload({"a.parquet": small.file(ids[:2])})
        replace_log(listed.table, shape.checkpoint(listed.table.metadata, gone + kept))
        listed.table.commit([{"remove": {"path": action["add"]["path"], "dataChange": True}} for action in gone])
        routes.to["listed"] = listed.to["plain"]
        check_rows(read(listed.to["plain"], "t0"), small, ids[:2])

    trial.valid(f"{name}, filter", lambda: check_rows(read(to["filter"], "t0"), shape, all_ids[all_ids != 5]))
    trial.valid(f"{name}, mask", lambda: check_rows(read(to["mask"], "t0"), shape, all_ids, is_masked=True))
    trial.valid(f"{name}, sample", sample)
    trial.valid(f"{name}, prepare_copies", prepared)
    trial.site.cli("admin", "config", "set", "it", "delta_sharing.prepare_copies", "off")
    trial.valid(f"{name}, maintenance", maintained)
    trial.valid(f"{name}, checkpoint", as_checkpoint)
    routes.close()


def try_data_file(trial: Trial, name: str, routes: Routes, file: bytes) -> None:
    routes.switch_to(file)
    trial.on_every_node(f"{name}, filter", partial(read, routes.to["filter"], "t0"))
    trial.on_every_node(f"{name}, mask", partial(read, routes.to["mask"], "t0"))
    trial.on_every_node(f"{name}, sample", partial(routes.to["plain"].sample, "t0"))


def try_checkpoint(trial: Trial, name: str, write: Callable[[pa.Table], bytes]) -> None:
    routes = Routes(trial.site, inputs.mixed_rows(), "plain")
    adds = [add(f"{n}.parquet", 1000 + n) for n in range(200)]
    checkpoint = write(inputs.checkpoint_rows(routes.table.metadata, adds))
    # The store reads the log when it takes a commit.
    trial.invalid(f"{name}, upload", partial(replace_log, routes.table, checkpoint))
    trial.on_every_node(f"{name}, query", partial(routes.to["plain"].query, "t0"))
    trial.invalid(f"{name}, next commit", partial(routes.table.commit, [{"remove": {"path": "0.parquet", "dataChange": True}}]))
    routes.close()


def try_forgery(trial: Trial, name: str, forge: Callable[[bytes], bytes]) -> None:
    rows = inputs.Shape(50).rows(np.arange(50))
    routes = Routes(trial.site, rows)
    try_data_file(trial, name, routes, forge(parquet(rows, compression="none")))
    routes.table.commit(routes.table.upload({"second.parquet": parquet(rows)}))
    trial.invalid(f"{name}, prepare_copies", partial(prepare, routes.to["prepared"]))
    trial.invalid(f"{name}, maintenance", partial(maintain, routes.to["plain"], "t0"))
    routes.close()
    try_checkpoint(trial, f"{name}, checkpoint", lambda actions: forge(parquet(actions, compression="none")))


def kinds(context: Context, site: Site) -> Iterator[Figure]:
    trial = Trial(site)
    for name, shape in inputs.shapes(64 if context.quick else 1).items():
        trial.case(name, partial(try_shape, shape=shape))
    for name, forge in inputs.FORGERIES.items():
        trial.case(name, partial(try_forgery, forge=forge))
    yield from trial.figures()


def try_delete_file(trial: Trial, name: str, tables: Any, chance: random.Random) -> None:
    rows, recipient = inputs.mixed_rows().select(["id", "text"]), Recipient(trial.site)
    table = tables.create_table(f"n.{recipient.name}", rows.schema)
    data = iceberg_tables.put(table, iceberg_tables.with_ids(rows, 1, 2))
    upserts.row_delta(table, [data])
    recipient.share(f"iceberg:{BUCKET}:n:{recipient.name}")
    if chance.random() < 0.5:
        deletes = upserts.position_deletes(table, [(data.file_path, n) for n in range(0, len(rows), 3)])
    else:
        deletes = upserts.equality_deletes(table, rows.slice(1, 100))
    path = deletes.file_path.replace(".parquet", "-damaged.parquet")
    with table.io.new_input(deletes.file_path).open() as valid, table.io.new_output(path).create() as out:
        out.write(inputs.damaged(valid.read(), chance))
    deletes = DataFile.from_args(file_path=path, **{fact: getattr(deletes, fact) for fact in FILE_FACTS})
    trial.invalid(f"{name}, commit", partial(upserts.row_delta, table, [deletes]))
    trial.on_every_node(f"{name}, query", partial(read, recipient, "t0"))
    trial.invalid(f"{name}, sample", partial(recipient.sample, "t0"))


def damage(context: Context, site: Site) -> Iterator[Figure]:
    trial, tables, rows = Trial(site), catalog(site.nodes[0], BUCKET), inputs.mixed_rows()
    tables.create_namespace("n")
    routes = Routes(site, rows, "filter", "mask", "plain")

    def write(chance: random.Random, content: pa.Table) -> bytes:
        return bytes(inputs.damaged(inputs.written_at_random(content, chance), chance))

    for kind, n in N_DAMAGED.items():
        for seed in range(context.options.seed, context.options.seed + (n // 10 if context.quick else n)):
            name, chance = f"damaged {kind}, seed {seed}", random.Random(f"{kind} {seed}")
            if kind == "data file":
                trial.case(name, partial(try_data_file, routes=routes, file=write(chance, rows)))
            elif kind == "checkpoint":
                trial.case(name, partial(try_checkpoint, write=partial(write, chance)))
            else:
                trial.case(name, partial(try_delete_file, tables=tables, chance=chance))
        context.say(f"after the damaged {kind}s: {dict(trial.outcomes)}")
    yield from trial.figures()
