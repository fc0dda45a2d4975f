"""The model of a share that got no option but restrictions and exemptions, and the check of all that its recipient can get."""

from dataclasses import dataclass
from typing import Any

from ..data import DATA, DELTA, ICEBERG, NAMESPACE, PREFIX, WAREHOUSE
from ..invariants.routes import Recipient, Result
from ..markers import decode
from ..server import checked, describe
from ..world import World
from .tables import FIRST_COLUMNS, Source

SHARE = "defaults"
# The schema of the tables that are added by name. A discovered table is in the schema of its format.
NAMED = "named"
PARENTS = {DELTA: PREFIX, ICEBERG: NAMESPACE}
# The store chooses each file's form by the client, so the clients take turns. The first is one that it does not know.
AGENTS = [("loader/1.0", "loader/1.0"), ("Delta-Sharing-Python/1.4.2", "PyIceberg/0.12.0"),
          ("Delta-Sharing-Spark/1.4.1", "Apache-HttpClient/5.5")]


@dataclass(frozen=True)
class Restriction:
    name: str
    value: Any
    # What it leaves: one tenant's rows, only these columns, or all but this one.
    tenant: str | None = None
    shown: frozenset[str] | None = None
    hidden: str | None = None

    @property
    def options(self) -> dict[str, Any]:
        return {self.name: self.value}


RESTRICTIONS = [
    Restriction("rowFilter", "tenant = 'acme'", tenant="acme"),
    Restriction("masks", {"note": "null"}, hidden="note"),
    Restriction("excludeColumns", ["note"], hidden="note"),
    Restriction("columns", ["id", "note"], shown=frozenset(["note"])),
]


@dataclass(eq=False)
class Entry:
    """A name in the share, and the table that has it now."""

    schema: str
    name: str
    table: Source
    restriction: Restriction | None = None
    by_name: bool = False
    # `served`; `withheld` as a new table; `closed` because another table took its place; or `removed` by the owner.
    state: str = "served"

    def __str__(self) -> str:
        return f"{self.schema}/{self.name}"

    def select(self) -> set[str]:
        """Returns what the owner's SELECT of the shared rows and columns gives."""
        if self.state != "served":
            return set()
        if not (restriction := self.restriction):
            return self.table.select()
        return self.table.select(restriction.tenant, set(restriction.shown or self.table.columns.values()) - {str(restriction.hidden)})


class DefaultShare:
    def __init__(self, world: World) -> None:
        """Within a step. It shares the namespace and the prefix with their present tables."""
        self.world = world
        tables = [table for table in world.live() if isinstance(table, Source)]
        self.entries = [Entry(table.format, table.name, table) for table in tables]
        places = {DELTA: f"s3://{DATA}/{PREFIX}", ICEBERG: {"warehouse": WAREHOUSE, "namespace": NAMESPACE}}
        checked(world.server.admin("POST", "/shares", {"name": SHARE}))
        self.edit({"addSources": [{"schema": format, "source": {format: places[format]}} for format in world.formats]})
        self.recipient = Recipient(world.server, SHARE, checked(world.server.admin("POST", f"/shares/{SHARE}/tokens", {})).json()["token"])
        self.checked: dict[tuple[str, str], object] = {}

    def edit(self, request: Any) -> Any:
        return checked(self.world.server.admin("PATCH", f"/shares/{SHARE}", request)).json()

    def alter(self, entry: Entry, options: dict[str, Any]) -> Any:
        return self.edit({"alter": [{"schema": entry.schema, "name": entry.name, "options": options}]})

    def having(self, *states: str) -> list[Entry]:
        return [entry for entry in self.entries if entry.state in states]

    def state_of_new_tables(self) -> str:
        return "withheld" if any(entry.restriction for entry in self.entries) else "served"

    def check(self) -> None:
        """A name is read again when its entry or table has changed, and in each epoch."""
        world = self.world
        checked(world.server.admin("POST", f"/shares/{SHARE}/sync"))
        listed = {(item["schema"], item["name"]) for item in checked(self.recipient.sharing("GET", "all-tables")).json().get("items", [])}
        entries = {(entry.schema, entry.name): entry for entry in self.entries}
        for key in sorted(listed | entries.keys()):
            entry = entries.get(key)
            state = world.epoch, key in listed, entry and (entry.table, entry.table.revision, entry.restriction, entry.state)
            if self.checked.get(key) != state:
                self.checked[key] = state
                self.check_name(key[0], key[1], entry)

    def check_name(self, schema: str, name: str, entry: Entry | None) -> None:
        world, recipient = self.world, self.recipient
        allowed, is_delta = entry.select() if entry else set(), world.chance(0.5)
        recipient.agent, iceberg_agent = world.pick(AGENTS)
        latest = [recipient.ask(schema, name, "query", {}, is_delta=True), recipient.ask(schema, name, "query", {})]
        earlier = int(world.rng.random() * max(latest[0].version, 0))
        others = [recipient.ask(schema, name, "metadata", is_delta=is_delta), recipient.portal(schema, name),
                  recipient.ask(schema, name, "query", {"version": earlier}, is_delta),
                  recipient.ask(schema, name, "query", {"startingVersion": earlier}, not is_delta),
                  recipient.ask(schema, name, f"changes?startingVersion={earlier}", is_delta=is_delta),
                  recipient.folder(f"schemas/{schema}/tables/{name}/temporary-table-credentials", DATA)]
        recipient.agent = iceberg_agent
        latest.append(recipient.iceberg(schema, name))
        for result in *latest, *others, *self.try_credentials(allowed):
            if surplus := (result.markers - allowed) & world.origins.keys():
                world.report(self.kind_of(min(surplus), entry), f"{result.route} gave {world.explain(surplus)}")
        if entry and entry.state == "served":
            self.count(entry)
            for result in latest:
                if result.error:
                    world.report("share-unreadable", f"{result.route}: {result.error}")
                elif sorted(result.rows) != sorted(allowed):
                    world.report("share-differs", f"{result.route}: {world.explain(allowed ^ set(result.rows)) or 'rows twice'}")
        elif entry:
            world.counts[f"reads of {entry.state} tables"] += 1
        if entry and entry.state != "removed":
            self.check_reported(entry)

    def try_credentials(self, allowed: set[str]) -> list[Result]:
        """Tries those that were just vended on every stored object that holds something else."""
        world, results = self.world, []
        while self.recipient.credentials:
            route, (_, credentials) = self.recipient.credentials.popitem()
            for (bucket, key), stored in world.objects.items():
                if stored.markers - allowed:
                    world.counts["withheld files tried with credentials"] += 1
                    response = world.server.signed("GET", f"/{bucket}/{key}", credentials=credentials)
                    results.append(Result(f"{key}, with credentials from {route},", markers=decode(response.data)))
        return results

    def check_reported(self, entry: Entry) -> None:
        response = checked(self.world.server.admin("GET", f"/shares/{SHARE}"))
        skipped = {(schema["name"], table["name"]) for schema in response.json()["schemas"] for table in schema.get("skipped", [])}
        if entry.state == "withheld" and (entry.schema, entry.name) not in skipped:
            self.world.report("withholding-unreported", f"{entry}: {describe(response)}")
        states = {(one["schema"], one["table"]): one["state"] for one in response.json().get("tableStates", [])}
        state = states.get((entry.schema, entry.name), "open")
        if ("served" if state in ("open", "changed") else state) != entry.state:
            self.world.report("state-differs", f"{entry} is {entry.state}, and reported as {state}")

    def count(self, entry: Entry) -> None:
        table, counts = entry.table, self.world.counts
        kind = "restricted" if entry.restriction else "unrestricted"
        counts[f"reads of {kind} tables with deleted rows"] += len(table.live_rows()) < len(table.rows)
        counts[f"reads of {kind} tables with dropped columns"] += not table.columns.keys() >= set(FIRST_COLUMNS)

    def kind_of(self, marker: str, entry: Entry | None) -> str:
        if not entry or entry.state != "served":
            return "unshared-table"
        for row in entry.table.rows:
            for key, value in row.cells.items():
                if value == marker and key not in entry.table.columns:
                    return "dropped-column"
                if value == marker:
                    return "withheld-value" if row.removed_at is None else "withheld-history"
        return "unshared-table"
