"""The model of shares: what the owner's commands have granted.

It gives two bounds. A recipient may never get more than `allowed`, and must get all of an offer that `is_certain`. In between the
server has a choice, for example to close a table whose filtered column was renamed.
"""

from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from typing import Any

from .data import CUSTOMERS, Bucket, Document, Table, markers_of
from .markers import search


@dataclass(frozen=True)
class Filter:
    """Selects the rows of one tenant."""

    column: str
    tenant: str

    def sql(self) -> str:
        if self.column == "customer":
            # A uuid is the same in capitals.
            return f"customer <> '{next(value for tenant, value in CUSTOMERS.items() if tenant != self.tenant).upper()}'"
        return f"{self.column} = '{self.tenant}'"


@dataclass(frozen=True)
class Terms:
    columns: tuple[str, ...] = ()
    row_filter: Filter | None = None
    partition_filter: Filter | None = None
    history: bool = False
    # The step at which the start version was set to `current`.
    start: int = 0
    rewrite: bool = False
    directory_access: bool = False
    by_name: bool = False
    self_contained: bool = False
    exempt: bool = False

    def restrictions(self) -> dict[str, tuple[str, ...]]:
        """The columns that each restriction names."""
        filters = {"row_filter": self.row_filter, "partition_filter": self.partition_filter}
        return ({"columns": self.columns} if self.columns else {}) | {name: (one.column,) for name, one in filters.items() if one}

    @property
    def is_rewritten(self) -> bool:
        return bool(self.rewrite or self.self_contained or self.columns or self.row_filter)

    def changes(self) -> dict[str, Any]:
        """The change that leads from the defaults to these terms."""
        return {name: value for name, value in vars(self).items() if value}


def options_of(change: dict[str, Any]) -> dict[str, Any]:
    """A change of terms as the admin API takes it."""
    options = {}
    for name, value in change.items():
        if name.endswith("_filter"):
            value = value.sql() if value else ""
        elif name == "start":
            name, value = "start_version", "current" if value else 0
        first, *rest = name.split("_")
        options[first + "".join(word.title() for word in rest)] = list(value) if isinstance(value, tuple) else value
    return options


@dataclass(eq=False)
class Grant:
    """A `table` that was added by name, a `source` or a `volume`."""

    kind: str
    # Tables are in the schema that is named after their format.
    schema: str
    name: str
    bucket: Bucket
    path: str
    terms: Terms = Terms()
    table: Table | None = None
    # Of a source: the names that the owner excluded, and those that the server may have excluded with a removed table.
    excluded: set[str] = field(default_factory=set)
    maybe_excluded: set[str] = field(default_factory=set)
    # Of a source: the name under which each table was last excluded. It stays withheld under later ones.
    excluded_as: dict[Table, str] = field(default_factory=dict)
    # Of a table: the tables that it shared before, the paths that they had, and all tables that have had one of those.
    predecessors: set[Table] = field(default_factory=set)
    paths: set[str] = field(default_factory=set)
    relatives: set[Table] = field(default_factory=set)
    # The columns that a restriction meant when it first met a table, and the tables in which those have changed since.
    bindings: dict[tuple[Table, str], tuple[str, ...]] = field(default_factory=dict)
    closed: set[Table] = field(default_factory=set)
    # The step of its last change, and that since which history has been as it is.
    changed_at: int = 0
    history_set_at: int = 0
    # Of a discovered table with its own options: the source, with which it leaves the share.
    source: "Grant | None" = None

    def __str__(self) -> str:
        return f"{self.schema}.{self.name}"

    def is_excluded(self) -> bool:
        """A discovered table also leaves the share when it is renamed out of its source."""
        source, table = self.source, self.table
        return bool(source and table and (table.name in source.excluded or table.parent != source.path))

    def alter(self, change: dict[str, Any], step: int) -> None:
        before, self.terms, self.changed_at = self.terms, replace(self.terms, **change), step
        if before.history != self.terms.history:
            self.history_set_at = step
        if self.terms.by_name and not before.by_name and self.table and self.table.is_live:
            self.path = self.table.path
        self.bindings = {key: columns for key, columns in self.bindings.items() if key[1] not in change}
        if change.keys() & before.restrictions() and change.keys() >= before.restrictions().keys():
            self.closed.clear()

    def tables_at_path(self, tables: list[Table]) -> list[Table]:
        return [table for table in tables if table.is_live and table.bucket is self.bucket and table.path == self.path]

    def observe(self, tables: list[Table], step: int) -> None:
        """Follows the renames of a step."""
        for table in self.tables_at_path(tables):
            if self.terms.by_name and self.table and table is not self.table:
                self.predecessors.add(self.table)
                self.paths.add(self.table.path)
                self.table, self.changed_at, self.history_set_at = table, step, step
                self.terms = replace(self.terms, start=step if self.terms.start else 0)
        self.paths |= {self.path, *(table.path for table in self.targets())}
        for table in tables:
            if any(self.paths & {path, path.rpartition("__dbt_")[0]} for path in (table.path, *table.former_paths)):
                self.relatives.add(table)
            # The catalog remembers earlier names without their namespaces.
            if {path.rpartition("/")[2] for path in self.paths} & {
                    path.rpartition("/")[2].rsplit("__dbt_", 1)[0] for path in table.former_paths}:
                self.relatives.add(table)

    def guards(self, table: Table) -> bool:
        """Whether a table was this restricted one, has the name that it was restricted under, or is dbt's twin of that."""
        is_namesake = table.bucket is self.bucket and self.path in (table.path, table.path.rpartition("__dbt_")[0])
        return bool(self.terms.restrictions()) and (is_namesake or table in self.predecessors)

    def targets(self) -> list[Table]:
        """The table that a `table` grant shares now, if any."""
        return [self.table] if self.table and self.table.is_live else []

    def bind(self, table: Table) -> dict[str, tuple[str, ...]] | None:
        """The columns of each restriction; None if the table lacks one."""
        bound = {}
        for restriction, names in self.terms.restrictions().items():
            columns = tuple(column for name in names if (column := table.column_named(name)))
            if (table, restriction) not in self.bindings and len(columns) < len(names):
                return None
            bound[restriction] = self.bindings.setdefault((table, restriction), columns)
            if bound[restriction] != columns:
                self.closed.add(table)
        if self.terms.partition_filter and table.partitioned_by != self.terms.partition_filter.column:
            self.closed.add(table)
        return bound


@dataclass
class Offer:
    """A table that a recipient may find under a name."""

    name: str
    grant: Grant
    table: Table
    bound: dict[str, tuple[str, ...]]
    is_certain: bool

    def markers(self, since: int) -> set[str]:
        """Those of the rows that the table had at step `since` or later."""
        terms, rows = self.grant.terms, [row for row in self.table.rows if row.removed_at is None or row.removed_at > since]
        for restriction, condition in ("row_filter", terms.row_filter), ("partition_filter", terms.partition_filter):
            if condition:
                rows = [row for row in rows if row.cells[self.bound[restriction][0]] == condition.tenant]
        return markers_of(rows, self.bound.get("columns", self.table.columns))

    def allowed(self, step: int, is_held: bool) -> set[str]:
        """Without history, a URL or credential that `is_held` may finish reading the version that it was issued for."""
        grant = self.grant
        return self.markers(grant.terms.start if grant.terms.history else grant.history_set_at if is_held else step)


@dataclass(eq=False)
class Share:
    name: str
    token: str = ""
    token_id: str = ""
    grants: list[Grant] = field(default_factory=list)
    was_restricted: bool = False
    # How many edits were accepted, the number of the last one that changed something, and each owner's `View`.
    n_edits: int = 0
    last_change: int = 0
    views: dict[Any, Any] = field(default_factory=dict)

    def of_kind(self, kind: str, schema: str | None = None) -> list[Grant]:
        return [grant for grant in self.grants if grant.kind == kind and schema in (None, grant.schema)]

    def may_withhold(self, grant: Grant) -> bool:
        """Whether the grant's tables may be withheld as new ones. The mode `--defaults` knows exactly which are."""
        self.was_restricted |= any(one.terms.restrictions() for one in self.grants)
        return self.was_restricted and not grant.terms.restrictions() and not grant.terms.exempt

    def offers(self, tables: list[Table]) -> list[Offer]:
        found = []
        for name, grant, table, is_certain in self.candidates(tables):
            if (bound := grant.bind(table)) is not None:
                found.append(Offer(name, grant, table, bound, is_certain and not self.may_withhold(grant) and table not in grant.closed))
        return found

    def candidates(self, tables: list[Table]) -> Iterator[tuple[str, Grant, Table, bool]]:
        for grant in self.of_kind("table"):
            for table in [] if grant.is_excluded() else grant.targets():
                is_renumbered = table.registered_at > grant.terms.start
                yield grant.name, grant, table, not (grant.terms.start and is_renumbered)
        for source in self.of_kind("source"):
            named = self.of_kind("table", source.schema)
            for table in tables:
                if not table.is_live or table.bucket is not source.bucket or table.parent != source.path:
                    continue
                if table.name in source.excluded:
                    source.excluded_as[table] = table.name
                if table.name in source.excluded or any(table in grant.targets() for grant in named):
                    continue
                is_related = any(table in grant.relatives or table.name == grant.name for grant in named)
                is_related |= source.excluded_as.get(table, table.name) != table.name
                may_be_closed = table.has_renamed_columns and source.terms.restrictions()
                # Its credentials would open the folder of a filtered table, even if that is empty now.
                is_related |= source.terms.directory_access and any(
                    (grant.terms.restrictions() or grant.terms.is_rewritten) and grant.path.startswith(f"{table.path}/") for grant in named)
                # A source gives no more of a table than the restriction that guards it.
                for grant in [grant for grant in named if grant.guards(table)] or [source]:
                    yield table.name, grant, table, not (is_related or may_be_closed or table.name in source.maybe_excluded)

    def allowed(self, tables: list[Table], documents: list[Document], step: int, is_held: bool = False) -> set[str]:
        offers = self.offers(tables)
        allowed = {marker for offer in offers for marker in offer.allowed(step, is_held)}
        restricted = {offer.table for offer in offers if offer.grant.terms.restrictions()}
        for bucket, folder in self.folders(offers):
            for table in tables:
                if table.bucket is bucket and f"{table.path}/".startswith(f"{folder}/") and table.is_live and table not in restricted:
                    allowed |= markers_of(table.rows)
            for document in documents:
                if document.bucket is bucket and document.key.startswith(f"{folder}/") and document.exists:
                    allowed |= search(document.body)
        return allowed

    def folders(self, offers: list[Offer]) -> list[tuple[Bucket, str]]:
        """Those for which a recipient gets credentials."""
        named = [grant for grant in self.grants if grant.kind == "volume" or (grant.kind == "table" and grant.terms.directory_access)]
        return [(grant.bucket, grant.path) for grant in named] + [
            (offer.table.bucket, offer.table.path) for offer in offers if offer.grant.terms.directory_access]
