"""What a recipient sees of a shared namespace, and what the owner's plans have allowed it to see."""

import io
import json
import re
from collections import defaultdict
from typing import NamedTuple

import pyarrow as pa
import pyarrow.parquet as pq

from ..data import NAMESPACE, WAREHOUSE
from ..server import checked, succeeded
from ..world import World

SHARE = "plans"
# Each name stands for a table and all its rebuilds. The view is of a table outside the namespace.
FAMILIES, VIEW = ("a", "b", "c"), "v"
REGIONS, COLUMNS = ("eu", "us"), ("mail", "ssn")


class Fact(NamedTuple):
    """One column of one class of rows. Its value in the table says so."""

    family: str
    region: str
    column: str


def facts_of(family: str) -> set[Fact]:
    return {Fact(family, region, column) for region in REGIONS for column in COLUMNS}


def rows_of(family: str) -> pa.Table:
    values = {column: [f"<{family} {region} {column}>" for region in REGIONS] for column in COLUMNS}
    return pa.table({"id": range(len(REGIONS)), "region": REGIONS, **values})


class Ledger:
    def __init__(self, world: World) -> None:
        self.world, self.token = world, ""
        # By `SCHEMA.TABLE`, after the last step.
        self.tables: dict[str, set[Fact]] = {}
        self.allowed: set[Fact] = set()
        # What the owner has withheld on a table itself, by its family and the option.
        self.own: defaultdict[str, dict[str, set[Fact]]] = defaultdict(dict)
        self.added_by_name = {VIEW}
        self.only_narrows = False
        self.last_option: tuple[str, str, str] | None = None

    @property
    def seen(self) -> set[Fact]:
        return set().union(*self.tables.values())

    def create(self, family: str, name: str, namespace: str = NAMESPACE) -> None:
        self.world.engines.catalog.create_table((namespace, name), rows_of(family).schema).append(rows_of(family))

    def names(self) -> set[str]:
        return {identifier[-1] for identifier in self.world.engines.catalog.list_tables(NAMESPACE)}

    def share(self, *options: str) -> None:
        cli = self.world.server.cli
        cli("share", "create", f"it/{SHARE}", "s", f"*:iceberg:{WAREHOUSE}:{NAMESPACE}", *options)
        cli("share", "update", f"it/{SHARE}", "--add", f"s:{VIEW}:iceberg:{WAREHOUSE}:private:{VIEW}")
        self.token = json.loads(cli("share", "token", "create", f"it/{SHARE}", "--json").stdout)["profile"]["bearerToken"]
        self.look()
        self.allowed = self.seen

    def look(self, syncs: bool = True) -> None:
        server, headers = self.world.server, {"Authorization": f"Bearer {self.token}"}
        if syncs:
            checked(server.admin("POST", f"/shares/{SHARE}/sync"))
        base, self.tables = f"/_delta-sharing/v1/shares/{SHARE}", {}
        for item in checked(server.send("GET", f"{base}/all-tables", headers=headers)).json().get("items", []):
            response = server.send("POST", f"{base}/schemas/{item['schema']}/tables/{item['name']}/query", b"{}", headers)
            lines = map(json.loads, response.data.splitlines() if succeeded(response) else [])
            files = filter(succeeded, (server.send("GET", line["file"]["url"]) for line in lines if "file" in line))
            text = "".join(str(pq.read_table(io.BytesIO(file.data)).to_pylist()) for file in files)
            self.tables[f"{item['schema']}.{item['name']}"] = {Fact(*found) for found in re.findall(r"<(\w+) (\w+) (\w+)>", text)}
        self.world.counts["facts seen"] += len(self.seen)

    def check(self) -> None:
        # A table that is shared under two names has two sets of options.
        for family in [family for family in self.own if {f"s.{family}", f"s.{family}_alias"} <= set(self.tables)]:
            del self.own[family]
        withheld = {fact for options in self.own.values() for facts in options.values() for fact in facts}
        for name, facts in self.tables.items():
            for kind, wrong in ("widened-without-plan", facts - self.allowed), ("own-restriction-lost", facts & withheld):
                if wrong:
                    self.world.report(kind, f"{name} has {', '.join(map('/'.join, sorted(wrong)))}")

    def observe(self) -> None:
        """After anything but a command of the owner. A recipient may be faster than discovery."""
        for syncs in False, True:
            self.look(syncs)
            self.check()

    def command(self, *words: str) -> bool:
        """Runs a command after its plan, and returns whether it was accepted. The caller then checks."""
        server, before = self.world.server, self.seen
        plan = server.cli("share", "update", f"it/{SHARE}", *words, "--dry-run", "--json", check=False)
        widens = [] if plan.returncode else json.loads(plan.stdout).get("widens", [])
        if widens and self.only_narrows:
            self.world.note("skipped")
            return False
        if server.cli("share", "update", f"it/{SHARE}", *words, "--yes", check=False).returncode != plan.returncode:
            self.world.report("dry-run-differs", plan.stdout + plan.stderr)
        self.world.note("refused" if plan.returncode else "widens" if widens else "does not widen")
        self.world.counts["plans that widen" if widens else "plans that do not widen"] += 1
        self.look()
        self.allowed -= before - self.seen
        named = {line.partition(": ")[0].removeprefix(f"{SHARE}.") for line in widens}
        self.allowed |= set().union(*(facts for name, facts in self.tables.items() if name in named))
        if named & {"s.*", f"share {SHARE}"}:
            # It also covers the tables that are under another name now, and may return.
            self.allowed |= set().union(*map(facts_of, set(FAMILIES) - self.names()))
        return not plan.returncode
