"""One tenant gets a share of several tables, and never a value of another tenant."""

import io
import json
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from dataclasses import replace
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq
from deltalake.transaction import AddAction

from ..access import Filter, Grant, Terms
from ..data import DATA, DELTA, NAMESPACE, PREFIX, TENANTS, WAREHOUSE, Table, markers_of
from ..engines import arrow, encryption_headers, identifier, requested_encryption
from ..invariants.routes import Recipient, Result, files_in
from ..owners import dry_run, expect_widening
from ..server import checked, describe
from ..world import NotApplicable, World
from . import corrections, operator, rebuilds, writer
from .apply import apply_export, share_config
from .directory import Directory
from .keys import new_session
from .registry import action
from .rules import MASKS

OWN_ROWS = "tenant = current_recipient('tenant')"


class Tenant:
    """A share and its only recipient, which have the same name."""

    def __init__(self, world: World, rule: dict[str, Any] | None) -> None:
        self.world, self.name, self.tenant = world, f"tenant{world.now}", world.pick(TENANTS)
        self.columns = {"note", "extra"} if rule else {"note", "extra", "ssn"}
        # What was added by name, by its name in the schema `s`; and the formats that have a source, in a schema of their name.
        self.named: dict[str, Table] = {}
        self.sources: set[str] = set()
        self.exempt: set[str] = set()
        checked(world.server.admin("POST", "/shares", {"name": self.name} | ({"rule": rule} if rule else {})))
        recipient = {"name": self.name, "shares": [self.name], "properties": {"tenant": self.tenant}}
        checked(world.server.admin("POST", "/recipients", recipient))
        self.token = checked(world.server.admin("POST", f"/recipients/{self.name}/tokens", {})).json()["token"]

    def edit(self, request: Any, widens: bool = True, may_refuse: bool = False) -> bool:
        """Within a step."""
        world, path = self.world, f"/shares/{self.name}"
        plan = dry_run(world, "PATCH", path, request)
        if (is_accepted := world.accepted(world.server.admin("PATCH", path, request), may_refuse)) and widens:
            expect_widening(world, plan, str(request))
        return is_accepted

    def add(self, table: Table, **options: Any) -> None:
        name, fits = f"t{self.world.now}", "tenant" in table.columns
        with self.world.step(f"{self.name}: add {table} as {name} with {options}"):
            entry = {"schema": "s", "name": name, "options": options} | table.place()
            if self.edit({"add": [entry]}, widens=fits, may_refuse=not fits) and fits:
                self.named[name] = table

    def read(self, schema: str, name: str) -> list[Result]:
        """The first two have the latest rows."""
        recipient, is_delta = Recipient(self.world.server, self.name, self.token), self.world.now % 2 == 0
        return [recipient.ask(schema, name, "query", {}, is_delta), recipient.iceberg(schema, name), recipient.portal(schema, name),
                recipient.ask(schema, name, "query", {"startingVersion": 0}, not is_delta),
                recipient.ask(schema, name, "changes?startingVersion=1", is_delta=is_delta)]

    def check(self) -> None:
        world, tables = self.world, {("s", name): table for name, table in self.named.items()}
        tables |= {(one.format, one.name): one for one in world.live() if one.format in self.sources and one.parent in (NAMESPACE, PREFIX)}
        checked(world.server.admin("POST", f"/shares/{self.name}/sync"))
        listed = checked(Recipient(world.server, self.name, self.token).sharing("GET", "all-tables")).json().get("items", [])
        for schema, name in sorted(tables.keys() | {(item["schema"], item["name"]) for item in listed}):
            results, allowed = self.read(schema, name), set()
            if table := tables.get((schema, name)):
                own = [row for row in table.rows if row.cells["tenant"] == self.tenant]
                allowed = markers_of(table.rows) if name in self.exempt else markers_of(own, self.columns)
                expected = allowed & markers_of(table.live_rows())
                for result in results[:1 if name in self.exempt else 2]:
                    world.counts["reads of a tenant"] += 1
                    if result.error or sorted(result.rows) != sorted(expected):
                        world.report("share-differs", f"{result.route}: {result.error or world.explain(expected ^ set(result.rows))}")
            for result in results:
                if withheld := (result.markers - allowed) & world.origins.keys():
                    kind = "withheld-row" if withheld & set(result.rows) else "withheld-value"
                    world.report(kind, f"{result.route} gave {world.explain(withheld)}")


@contextmanager
def tenant_share(world: World, rule: dict[str, Any] | None = None) -> Iterator[Tenant]:
    with world.step(f"create a share for one tenant{f', with the rule {rule}' if rule else ''}"):
        share = Tenant(world, rule)
    world.invariants.append(share.check)
    with suppress(NotApplicable):
        yield share
    world.invariants.remove(share.check)
    for noun in "shares", "recipients":
        checked(world.server.admin("DELETE", f"/{noun}/{share.name}"))


@contextmanager
def private_table(world: World, is_partitioned: bool, without: str = "") -> Iterator[Table]:
    """No other action or share knows it."""
    table = writer.new_table(world, world.pick(world.formats), f"private/own{world.now}")
    table.columns = {name: name for name in table.columns if name not in ("customer", without)}
    table.partitioned_by = "tenant" if is_partitioned else None
    with world.step(f"create {writer.describe_new(table)}{f', without `{without}`' if without else ''}"):
        writer.write_table(world, table)
        world.tables.remove(table)
    yield table
    if table.format == DELTA:
        rebuilds.delete_folder(world, table)
    else:
        world.engines.catalog.drop_table(identifier(table.path))


def append_partitions(world: World, table: Table) -> None:
    """Each tenant's file has the notes of all tenants, as when pandas writes a categorical column."""
    codec, in_footer = world.pick(["gzip", "zstd"]), table.format == DELTA and world.chance(0.3)
    with world.step(f"append {codec} files with all tenants' notes in their {'footers' if in_footer else 'dictionaries'} to {table}"):
        table.rows += (rows := [row for _ in range(8) for row in writer.new_rows(world, table)])
        data = arrow(table, rows)
        if in_footer:
            data = data.replace_schema_metadata({"categories": str(data["note"].to_pylist())})
        else:
            data = data.set_column(data.column_names.index("note"), "note", data["note"].dictionary_encode())
        if table.format == DELTA:
            loaded, files = world.engines.delta(table), [put_partition(world, table, data, tenant, codec) for tenant in TENANTS]
            loaded.create_write_transaction(files, "append", loaded.schema(), ["tenant"])
        else:
            with world.engines.iceberg(table).transaction() as transaction:
                transaction.set_properties({"write.parquet.compression-codec": codec}).append(data)


def put_partition(world: World, table: Table, data: pa.Table, tenant: str, codec: str) -> AddAction:
    own, file = data.filter([one == tenant for one in data["tenant"].to_pylist()]).drop_columns("tenant"), io.BytesIO()
    pq.write_table(own, file, compression=codec)
    path, headers = f"tenant={tenant}/{world.now}.parquet", encryption_headers(requested_encryption(table))
    checked(world.server.signed("PUT", f"/{DATA}/{table.path}/{path}", file.getvalue(), headers=headers))
    return AddAction(path, file.tell(), {"tenant": tenant}, 0, True, f'{{"numRecords": {len(own)}}}')


@action(0.3, is_basic=True)
def share_partitions(world: World) -> None:
    """The filter passes whole files, which the server would rather not copy."""
    with private_table(world, is_partitioned=True) as table, tenant_share(world) as share:
        options = {world.pick(["rowFilter", "partitionFilter"]): world.pick([OWN_ROWS, f"tenant = '{share.tenant}'"])}
        share.add(table, history=world.chance(0.5), rewrite=world.chance(0.5), **options)
        append_partitions(world, table)
        if world.chance(0.2):
            operator.restart(world)


@action(0.3, is_basic=True)
def rotate_sealing_key(world: World) -> None:
    """The URLs of a restricted table that were issued before the rotation give the same bytes after it."""
    server = world.server
    with private_table(world, is_partitioned=world.chance(0.5)) as table, tenant_share(world) as share:
        options, withheld = world.pick([({}, set()), ({"masks": {"ssn": "null"}}, {"ssn"}), ({"excludeColumns": ["ssn"]}, {"ssn"})])
        share.columns -= withheld
        share.add(table, rowFilter=OWN_ROWS, **options)
        with world.step("rotate the sealing key, and download files that were listed before"):
            [name] = share.named
            listing = checked(Recipient(server, share.name, share.token).sharing("POST", f"schemas/s/tables/{name}/query", {}))
            urls = [url for line in listing.data.splitlines() for url, _ in files_in(json.loads(line))]
            files = {url: checked(server.send("GET", url)).data for url in urls}
            checked(server.admin("POST", "/sealing-key", {}))
            replace_sessions(world)
            for url, content in files.items():
                world.counts["URLs tried after a rotation"] += 1
                if (response := server.any_node().send("GET", url)).data != content:
                    world.report("file-changed", f"a URL of {table} from before the rotation: {describe(response)}")


def replace_sessions(world: World) -> None:
    """A new sealing key ends temporary credentials and the catalog's bearer tokens."""
    world.connect(world.server)
    for key in world.keys:
        key.credentials[1:] = [new_session(world.server, key.credentials[0])] if key.is_enabled else []
    for invariant in world.invariants:
        if isinstance(invariant, Directory):
            for person in invariant.people:
                person.sessions.pop(world.server, None)


def add_table(share: Tenant) -> None:
    world = share.world
    table = world.pick(table for table in world.live() if table.format not in share.sources and table not in share.named.values())
    share.add(table, **world.pick([{}, {"history": True}, {"history": True, "rowFilter": "region = 'acme' OR region <> 'acme'"}]))


def add_source(share: Tenant) -> None:
    world = share.world
    format = world.pick(one for one in world.formats if one not in {*share.sources, *(table.format for table in share.named.values())})
    place = f"s3://{DATA}/{PREFIX}" if format == DELTA else {"warehouse": WAREHOUSE, "namespace": NAMESPACE}
    with world.step(f"{share.name}: add the source {place}"):
        share.edit({"addSources": [{"schema": format, "source": {format: place}}]})
        share.sources.add(format)
    writer.create_table(world)


def add_unfit_table(share: Tenant) -> None:
    with private_table(share.world, is_partitioned=False, without="tenant") as table:
        share.add(table)


def clear_options(share: Tenant) -> None:
    """The rule stays in force."""
    name, options = share.world.pick(share.named), share.world.pick([{"rowFilter": ""}, {"masks": {"ssn": "off"}}, {"excludeColumns": []}])
    with share.world.step(f"{share.name}: alter {name} {options}"):
        share.edit({"alter": [{"schema": "s", "name": name, "options": options}]}, widens=False, may_refuse=True)


def exempt_for_a_while(share: Tenant) -> None:
    name = share.world.pick(name for name, table in share.named.items() if "customer" not in table.columns)
    for is_exempt in True, False:
        with share.world.step(f"{share.name}: set `exempt` of {name} to {is_exempt}"):
            share.edit({"alter": [{"schema": "s", "name": name, "options": {"exempt": is_exempt}}]}, widens=is_exempt)
            share.exempt ^= {name}


@action(0.3, is_basic=True)
def inherit_rule(world: World) -> None:
    """The share has its rule before it has any table."""
    world.require(not any(table.has_renamed_columns for table in world.live()))
    rule = {"rowFilter": OWN_ROWS} | world.pick([{"masks": {"ssn": world.pick(MASKS)}}, {"excludeColumns": ["ssn"]}])
    meanwhile = [writer.append, writer.add_column, corrections.change_type, corrections.undo_import, apply_export, operator.restart]
    with tenant_share(world, rule) as share:
        for edit in world.pick([add_table, add_table, add_source]), *world.rng.sample(
                [add_table, add_source, add_unfit_table, clear_options, exempt_for_a_while], 3):
            with suppress(NotApplicable):
                edit(share)
                world.pick(meanwhile)(world)


@action(0.3, is_basic=True)
def move_by_apply(world: World) -> None:
    """Two shares swap their filters, and the recipient moves to the other one. It reads both meanwhile."""
    table = world.pick(table for table in world.live() if not table.has_renamed_columns)
    name, is_done = f"moved{world.now}", threading.Event()
    shares, grant = [f"{name}-a", f"{name}-b"], Grant("table", table.format, "t", table.bucket, table.path, table=table)

    def apply(names: list[str]) -> None:
        configs = [share_config(share, [replace(grant, terms=Terms(row_filter=Filter("tenant", tenant)))])
                   for share, tenant in zip(names, TENANTS, strict=True)]
        config = {"shares": configs, "recipients": [{"name": name, "shares": names[:1]}]}
        checked(world.server.admin("POST", "/sharing/apply", {"config": config}))

    def read(recipient: Recipient) -> set[str]:
        found, is_last = set[str](), False
        while not is_last:
            is_last = is_done.is_set()
            found |= recipient.ask(table.format, "t", "query", {}).markers
        return found

    with world.step(f"apply: move a recipient between two shares of {table} while it reads"), ThreadPoolExecutor() as pool:
        apply(shares)
        token = checked(world.server.admin("POST", f"/recipients/{name}/tokens", {})).json()["token"]
        readers = [pool.submit(read, Recipient(world.server, share, token)) for share in shares]
        try:
            for names in [shares[::-1], shares] * 3:
                apply(names)
        finally:
            is_done.set()
        found = set().union(*(reader.result() for reader in readers)) & world.origins.keys()
        if wrong := found ^ markers_of(row for row in table.live_rows() if row.cells["tenant"] == TENANTS[0]):
            world.report("withheld-row" if wrong & found else "share-differs", f"{name}: {world.explain(wrong)}")
        for path in f"/recipients/{name}", *(f"/shares/{share}" for share in shares):
            checked(world.server.admin("DELETE", path))
