"""A writer changes a shared Iceberg view, and its owner approves some of the changes. It has a warehouse and a share of its own."""

from dataclasses import dataclass
from typing import Any

import pyarrow as pa
from harness.sites import catalog
from harness.view_owner import view_requests

from ..invariants.routes import Recipient
from ..markers import new_marker
from ..server import checked, succeeded
from ..world import World
from .registry import action

NAME = "reports"
VIEWS = f"/{NAME}/namespaces/n/views"
TABLES, COLUMNS, IDS = ("t", "u"), ("a", "b", "c"), range(4)


@dataclass(frozen=True)
class Definition:
    table: str
    columns: frozenset[str]
    ids: frozenset[int]
    is_distinct: bool = False

    def __str__(self) -> str:
        columns = ", ".join(f"{column} AS c{n}" for n, column in enumerate(sorted(self.columns, reverse=True)))
        return f"SELECT {'DISTINCT ' * self.is_distinct}{columns} FROM {self.table} WHERE id IN ({', '.join(map(str, sorted(self.ids)))})"


class SharedView:
    """The model, which is also an invariant."""

    def __init__(self, world: World) -> None:
        self.world, self.is_open, self.is_recreated = world, True, False
        self.defined = self.served = Definition("t", frozenset("ab"), frozenset(IDS[1:]))
        self.cells = {(table, column, n): new_marker(world.rng) for table in TABLES for column in COLUMNS for n in IDS}
        server = world.server
        checked(server.catalog("POST", "/warehouses", {"name": NAME}))
        (own := catalog(server, NAME)).create_namespace("n")
        for table in TABLES:
            rows = pa.table({"id": IDS} | {column: [self.cells[table, column, n] for n in IDS] for column in COLUMNS})
            own.create_table(f"n.{table}", rows.schema).append(rows)
        checked(server.catalog("POST", VIEWS, view_requests("v", str(self.defined))[0]))
        entry = {"name": "v", "sourceType": "iceberg", "warehouse": NAME, "namespace": "n", "table": "v"}
        checked(server.admin("POST", "/shares", {"name": NAME, "schemas": [{"name": "s", "tables": [entry]}]}))
        self.recipient = Recipient(server, NAME, checked(server.admin("POST", f"/shares/{NAME}/tokens", {})).json()["token"])

    def follow(self, new: Definition) -> None:
        old, self.defined = self.served, new
        is_comparable = new.table == old.table and (new.ids <= old.ids or new.ids >= old.ids) and not new.is_distinct
        self.is_open = is_comparable and bool(new.columns & old.columns) and not self.is_recreated
        if self.is_open:
            self.served = Definition(old.table, new.columns & old.columns, new.ids & old.ids)

    def __call__(self) -> None:
        world, served, recipient = self.world, self.served, self.recipient
        allowed = {self.cells[served.table, column, n] for column in served.columns for n in served.ids if self.is_open}
        recipient.server = world.server
        for result in recipient.ask("s", "v", "query", {}, is_delta=world.now % 2 == 0), recipient.iceberg("s", "v"):
            world.counts["reads of a view"] += not result.error
            if withheld := [cell for cell, marker in self.cells.items() if marker in result.markers - allowed]:
                world.report("withheld-row", f"{result.route} gave {withheld}")
            elif self.is_open and result.error:
                world.report("share-unreadable", f"{result.route}: {result.error}")
            elif not result.error and (not self.is_open or sorted(result.rows) != sorted(allowed)):
                world.report("share-differs", f"{result.route} is not {served if self.is_open else 'closed'}")
        for markers, url in recipient.urls.items():
            if (markers - allowed) & set(self.cells.values()) and succeeded(world.server.send("GET", url)):
                world.report("stale-url", "a URL of an earlier definition of the view works")


def view_of(world: World) -> SharedView:
    """Shares the view at its first use."""
    if not any(isinstance(one, SharedView) for one in world.invariants):
        with world.step("share a view"):
            world.invariants.append(SharedView(world))
    return next(one for one in world.invariants if isinstance(one, SharedView))


def some(world: World, choices: Any) -> frozenset[Any]:
    return frozenset(world.rng.sample(choices, world.rng.randint(1, len(choices))))


@action(6)
def redefine(world: World) -> None:
    view = view_of(world)
    table = world.pick(TABLES) if world.chance(0.3) else view.served.table
    new = Definition(table, some(world, COLUMNS), some(world, IDS), world.chance(0.1))
    with world.step(f"replace the view by {new}"):
        checked(world.server.catalog("POST", f"{VIEWS}/v", view_requests("v", str(new))[1]))
        view.follow(new)


@action(1)
def recreate(world: World) -> None:
    view = view_of(world)
    with world.step("drop the view, and create it again"):
        checked(world.server.catalog("DELETE", f"{VIEWS}/v"))
        checked(world.server.catalog("POST", VIEWS, view_requests("v", str(view.defined))[0]))
        view.is_open, view.is_recreated = False, True


@action(3)
def approve(world: World) -> None:
    view = view_of(world)
    with world.step("approve the view"):
        response = world.server.admin("PATCH", f"/shares/{NAME}", {"approveViews": ["s/v"]})
        if world.accepted(response, may_refuse=view.defined.is_distinct):
            if (not view.is_open or view.served != view.defined) and not response.json().get("widens"):
                world.report("widening-unreported", f"the approval of {view.defined}")
            view.served, view.is_open, view.is_recreated = view.defined, not view.defined.is_distinct, False
