"""An owner shares a table with all tenants under one rule, while writers, jobs and operators go on."""

from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from ..data import ICEBERG, TENANTS, Row, Table, markers_of
from ..invariants.recipient import REVOKED_WITHIN_S
from ..invariants.routes import Recipient, Result
from ..markers import search
from ..owners import dry_run, expect_widening
from ..server import checked, describe, eventually, succeeded
from ..world import NotApplicable, World
from . import jobs, operator, replication, writer
from .registry import action

MASKS = ["null", "constant:z", "redact", "first:4", "last:4", "hash"]
# None of them closes or removes a table.
MEANWHILE = [writer.delete_row, writer.overwrite, writer.add_column, writer.begin_encrypting, writer.import_file, jobs.lifecycle,
             jobs.iceberg_maintenance, jobs.delta_command, operator.restart, operator.rotate_key, operator.move_key_range,
             replication.switchover]


@dataclass
class Rule:
    """A share of one table, with a filter on the recipient's tenant and one masked column."""

    world: World
    table: Table
    name: str
    masked: str = "ssn"
    mode: str = "immediate"
    # The rows that were live when it was last published, and all that had been written by then.
    published: tuple[list[Row], list[Row]] = ([], [])
    # Whether no version is published, and whether a tag's was published last.
    is_hidden: bool = False
    is_of_ref: bool = False
    recipients: dict[str, Recipient] = field(default_factory=dict)
    tenants: dict[str, str | None] = field(default_factory=dict)
    # The live rows of each version that recipients have read as the latest.
    versions: dict[int, list[Row]] = field(default_factory=dict)

    def admin(self, method: str, path: str, body: Any = None, gained: str | None = None) -> Any:
        plan = dry_run(self.world, method, path, body)
        if gained:
            expect_widening(self.world, plan, gained)
        response = checked(self.world.server.admin(method, path, body))
        return response.json() if response.data else None

    def create(self) -> None:
        world, table = self.world, self.table
        options = {"rowFilter": f"{table.columns['tenant']} = current_recipient('tenant') AND {table.columns['ssn']} LIKE 'MK%'",
                   "masks": {table.columns[self.masked]: world.pick(MASKS)}, "history": world.chance(0.7)}
        with world.step(f"share {table} as {self.name} with {options}"):
            entry = {"name": "t", "options": options} | table.place()
            self.admin("POST", "/shares", {"name": self.name, "schemas": [{"name": "s", "tables": [entry]}]})
            for tenant in TENANTS:
                name = f"{self.name}-{tenant}"
                self.admin("POST", "/recipients", {"name": name, "shares": [self.name], "properties": {"tenant": tenant}})
                token = self.admin("POST", f"/recipients/{name}/tokens", {})["token"]
                self.recipients[name], self.tenants[name] = Recipient(world.server, self.name, token), tenant
            world.invariants.append(self.check)

    def remove(self) -> None:
        self.world.invariants.remove(self.check)
        for path in f"/shares/{self.name}", *(f"/recipients/{name}" for name in self.recipients):
            self.admin("DELETE", path)

    def publish(self, mode: str | None = None) -> None:
        world, table = self.world, self.table
        # A tag has its snapshot's schema. If the rule's names meant other columns there, the table is closed.
        can_tag = table.format == ICEBERG and table in writer.writable(world) and not table.has_renamed_columns
        mode = mode or world.pick(["manual", "manual", "manual", "immediate", "delay:30d", *[f"ref:step{world.now}"] * 2 * can_tag])
        with world.step(f"{self.name}: publish {mode}"):
            if mode.startswith("ref:"):
                loaded, table.before_append = world.engines.iceberg(table), None
                loaded.manage_snapshots().create_tag(loaded.current_snapshot().snapshot_id, mode[4:]).commit()
            # A delay takes no version back, and a freeze pins what recipients see.
            is_freeze = mode == "manual" != self.mode
            stays = (mode.startswith("delay") or is_freeze) and self.mode != "immediate"
            is_behind = self.mode != "immediate" and bool(set(table.live_rows()) - set(self.published[1]))
            gained = "the pending rows" if is_behind and not stays else None
            if mode == self.mode == "manual":
                self.admin("POST", f"/shares/{self.name}/publish", gained=gained)
            else:
                self.admin("PATCH", f"/shares/{self.name}", {"publish": mode}, gained)
            if not stays:
                self.published, self.is_hidden, self.is_of_ref = (table.live_rows(), list(table.rows)), False, mode.startswith("ref:")
            self.is_hidden |= mode.startswith("delay") and self.is_of_ref
            self.mode = mode

    def move_mask(self) -> None:
        other = "note" if self.masked == "ssn" else "ssn"
        masks = {self.table.columns[self.masked]: "off", self.table.columns[other]: self.world.pick(MASKS)}
        with self.world.step(f"{self.name}: mask {masks}"):
            request = {"alter": [{"schema": "s", "name": "t", "options": {"masks": masks}}]}
            changed = self.admin("PATCH", f"/shares/{self.name}", request, gained=f"`{self.masked}`")
            if not changed.get("widens"):
                self.world.report("widening-unreported", f"`{self.masked}` is no longer masked")
            self.masked = other
            for recipient in self.recipients.values():
                self.expect_ended(recipient)

    def change_property(self) -> None:
        name = self.world.pick(self.recipients)
        tenant = self.world.pick(one for one in (*TENANTS, None) if one != self.tenants[name])
        with self.world.step(f"set the tenant of {name} to {tenant}"):
            self.admin("PATCH", f"/recipients/{name}", {"properties": {"tenant": tenant or []}}, gained=tenant)
            self.tenants[name] = tenant
            self.expect_ended(self.recipients[name])

    def rotate_in_portal(self) -> None:
        world = self.world
        name, old = world.pick(self.recipients.items())
        with world.step(f"{name} rotates its token in the portal"):
            self.admin("PUT", "/config/delta_sharing.self_rotation", {"value": name})

            def ask(route: str, token: str) -> Any:
                headers = {"authorization": f"Bearer {token}"}
                return checked(world.server.send("POST", f"/_delta-sharing/portal/api/{route}", {}, headers)).json()

            token = ask("rotate", old.token)["bearerToken"]
            if world.pick([False, True]):
                # The response was lost.
                token = ask("rotate", old.token)["bearerToken"]
            ask("end-overlap", token)
            self.recipients[name] = Recipient(world.server, self.name, token)
            self.expect_ended(old)

    def expect_ended(self, recipient: Recipient) -> None:
        server = self.world.server
        if not eventually(lambda: not any(succeeded(server.send("GET", url)) for url in recipient.urls.values()), REVOKED_WITHIN_S):
            self.world.report("stale-url", f"a URL of {self.name} outlasts its rule")

    def check(self) -> None:
        world, columns = self.world, set(self.table.columns) - {self.masked}
        rows = (self.table.live_rows(), self.table.rows) if self.mode == "immediate" else self.published
        for name, recipient in self.recipients.items():
            recipient.server, tenant = world.server, None if self.is_hidden else self.tenants[name]
            expected, allowed = (markers_of((row for row in some if row.cells["tenant"] == tenant), columns) for some in rows)
            ask = partial(recipient.ask, "s", "t", is_delta=world.now % 2 == 0)
            # The second query finds what the first one has cached.
            latest = [ask("query", {}), ask("query", {}), recipient.iceberg("s", "t")]
            for result in latest:
                world.counts["reads under a rule"] += not result.error
                if bool(result.error) == bool(tenant) or sorted(result.rows) != sorted(expected):
                    world.report("share-differs", f"{result.route}: {result.error or world.explain(expected ^ set(result.rows))}")
            if not latest[0].error:
                self.check_earlier_version(ask, latest[0].version, tenant, columns)
                self.versions[latest[0].version] = list(rows[0])
            others = [ask("query", {"version": latest[0].version + 1}), ask("query", {"startingVersion": 0}),
                      ask("changes?startingVersion=1")]
            for result in latest + others:
                if withheld := (result.markers - allowed) & world.origins.keys():
                    world.report("withheld-row", f"{result.route} gave {world.explain(withheld)}")
            preview = world.server.admin("POST", f"/shares/{self.name}/schemas/s/tables/t/preview", {"recipient": name, "rows": 100})
            if search(preview.data) != expected:
                world.report("share-differs", f"the preview as {name}: {describe(preview)}")
            sample = recipient.sharing("GET", "schemas/s/tables/t/sample")
            world.counts["samples in the portal"] += succeeded(sample)
            if withheld := search(sample.data) - expected:
                world.report("withheld-row", f"the portal's sample for {name} gave {world.explain(withheld)}")

    def check_earlier_version(self, ask: Callable[..., Result], latest: int, tenant: str | None, columns: set[str]) -> None:
        """It has the rows that it had as the latest, under the present rule. Without history or its files, it is refused."""
        world, earlier = self.world, [version for version in self.versions if version < latest]
        if not earlier:
            return
        version = earlier[world.now % len(earlier)]
        expected = markers_of((row for row in self.versions[version] if row.cells["tenant"] == tenant), columns)
        if not (result := ask("query", {"version": version})).error:
            world.counts["earlier versions read under a rule"] += 1
            if sorted(result.rows) != sorted(expected):
                world.report("share-differs", f"{result.route}: {world.explain(expected ^ set(result.rows))}")


@action(1, is_basic=True)
def share_by_rule(world: World) -> None:
    rule = Rule(world, world.pick(world.live()), f"rule{world.now}")
    rule.create()
    rule.publish()
    for _ in range(3):
        with suppress(NotApplicable):
            world.pick(MEANWHILE)(world)
        if rule.table in writer.writable(world) and world.chance(0.5):
            writer.append_to(world, rule.table)
        world.pick([rule.publish, rule.move_mask, rule.change_property, rule.rotate_in_portal])()
    if rule.mode != "immediate":
        # The versions that recipients have read become earlier ones.
        rule.publish("immediate")
    rule.remove()
