"""The catalog's listings, grants, searches and registration, at two sizes or beside root's requests."""

import json
import secrets
import subprocess
import uuid
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, replace
from typing import Any

from model.server import Credentials, checked
from runner.context import Context, median
from sharing import sales, tables
from targets.figures import Figure

from breadth.meter import GROWTH_MAX, Probe, Request, Side, compared, each, measured, repeated, scaled
from breadth.site import BUCKET, WAREHOUSE, Site, expect, in_parallel
from breadth.table import small_file

N_TABLES, N_NAMESPACES, N_GRANTED = 10_000, 100, 10
# Every tenth table is an Iceberg table. The others are Delta tables, which are registered in batches.
ICEBERG_EVERY, REGISTERED_AT_ONCE = 10, 500
# The most grants that a user may have.
GRANTS_MAX = 1_000
FEW_USERS, MANY_USERS, FEW_TABLES, MANY_TABLES = 10, 1_000, 100, 1_000
GRANTED_RATIO_MAX = 2.0
WITH_DENY = "namespace grants and a Deny"
UNITY = "/_unity/api/2.1/unity-catalog"
SCHEMA = {"type": "struct", "fields": [{"id": 1, "name": "id", "type": "long", "required": False}]}


@dataclass(frozen=True, order=True)
class Name:
    namespace: str
    table: str
    is_delta: bool = True


@dataclass(frozen=True)
class User:
    alias: str
    credentials: Credentials
    # The tables that the user may use.
    tables: list[Name]


def put_logs(site: Site, folders: Iterable[str], column: str = "id") -> None:
    """Creates empty Delta tables of one column."""
    fields = [{"name": column, "type": "long", "nullable": True, "metadata": {}}]

    def first_commit() -> bytes:
        metadata = sales.metadata() | {"id": str(uuid.uuid4()), "schemaString": json.dumps({"type": "struct", "fields": fields}),
                                       "partitionColumns": []}
        return bytes(tables.commit([{"protocol": {"minReaderVersion": 1, "minWriterVersion": 2}}, {"metaData": metadata}]))

    site.put_all({f"/{BUCKET}/{folder}/_delta_log/{0:020}.json": first_commit() for folder in folders})


class Warehouse:
    """The files of its Delta tables are in another bucket, so that root's listing does not search them."""

    def __init__(self, site: Site, n_tables: int, n_namespaces: int) -> None:
        self.site, self.name = site, f"w{uuid.uuid4().hex[:8]}"
        self.namespaces = [f"n{number}" for number in range(n_namespaces)]
        self.tables = [Name(self.namespaces[number * n_namespaces // n_tables], f"t{number}", number % ICEBERG_EVERY != 1)
                       for number in range(n_tables)]
        checked(site.catalog("POST", "/warehouses", {"name": self.name}))
        in_parallel(lambda name: self.post("", {"namespace": [name]}), self.namespaces)
        put_logs(site, [self.folder(one) for one in self.tables if one.is_delta])
        for namespace in self.namespaces:
            delta = [{"name": one.table, "location": f"s3://{BUCKET}/{self.folder(one)}"}
                     for one in self.tables if one.is_delta and one.namespace == namespace]
            for start in range(0, len(delta), REGISTERED_AT_ONCE):
                self.post(f"/{namespace}/register-delta", {"tables": delta[start:start + REGISTERED_AT_ONCE]})
        in_parallel(lambda one: self.post(f"/{one.namespace}/tables", {"name": one.table, "schema": SCHEMA}),
                    [one for one in self.tables if not one.is_delta])
        self.root = User("it", site.root, self.tables)

    def post(self, tail: str, body: Any) -> None:
        checked(self.site.catalog("POST", f"/{self.name}/namespaces{tail}", body))

    def folder(self, name: Name) -> str:
        return f"{self.name}/{name.table}"

    def grant(self, user: str, namespace: str, table: str | None = None) -> None:
        target = {"warehouse": self.name, "namespace": [namespace]} | ({"table": table} if table else {})
        checked(self.site.admin("POST", "/table-access/grant", {"target": target, "grantee": f"user:{user}", "access": "read"}))

    def new_user(self, usable: list[Name], statement: dict[str, Any] | None = None) -> User:
        """Creates a user without grants, and an alias of that name."""
        name, secret = f"u{uuid.uuid4().hex[:12]}", secrets.token_hex(16)
        if statement:
            checked(self.site.admin("PUT", f"/policies/{name}", {"Version": "2012-10-17", "Statement": [statement]}))
        checked(self.site.admin("PUT", f"/users/{name}", {"policies": [name] if statement else []}))
        checked(self.site.admin("POST", f"/users/{name}/keys", {"accessKey": name, "secretKey": secret}))
        self.site.cli("alias", "set", name, self.site.node.endpoint, name, secret)
        return User(name, Credentials(name, secret), usable)

    def user_of_tables(self, granted: list[Name]) -> User:
        user = self.new_user(granted)
        for name in granted:
            self.grant(user.alias, name.namespace, name.table)
        return user

    def user_with_deny(self) -> User:
        """Has a grant on every namespace, and is denied one table by its name."""
        denied, *usable = self.tables
        user = self.new_user(usable, {"Effect": "Deny", "Action": "s3tables:*",
                                      "Resource": f"arn:aws:s3tables:::bucket/{self.name}/table/*",
                                      "Condition": {"StringEquals": {"s3tables:tableName": denied.table}}})
        for namespace in self.namespaces:
            self.grant(user.alias, namespace)
        return user

    def get(self, user: User, path: str, **query: str) -> bytes:
        return bytes(checked(self.site.signed("GET", path, None, query, credentials=user.credentials)).data)

    def cli_listing(self, user: User) -> Request:
        return Request(lambda: self.site.cli("table", "list", f"{user.alias}/{self.name}", "--json"),
                       lambda done: expect_names(printed_names(done), user.tables), is_local=True)

    def iceberg_listing(self, user: User) -> Request:
        base = f"/_iceberg/v1/{self.name}/namespaces"

        def send() -> list[bytes]:
            return [self.get(user, f"{base}/{levels[0]}/tables") for levels in json.loads(self.get(user, base))["namespaces"]]

        return Request(send, lambda bodies: expect_names(names_in(bodies, "identifiers"), user.tables))

    def unity_listing(self, user: User) -> Request:
        def send() -> list[bytes]:
            schemas = json.loads(self.get(user, f"{UNITY}/schemas", catalog_name=self.name))["schemas"]
            return [self.get(user, f"{UNITY}/tables", catalog_name=self.name, schema_name=schema["name"]) for schema in schemas]

        return Request(send, lambda bodies: expect_names(names_in(bodies, "tables"), [one for one in user.tables if one.is_delta]))


def printed_names(done: subprocess.CompletedProcess[str]) -> list[str]:
    return [json.loads(line)["name"] for line in done.stdout.splitlines()]


def names_in(bodies: list[bytes], field: str) -> list[str]:
    return [one["name"] for body in bodies for one in json.loads(body)[field]]


def expect_names(found: list[str], wanted: list[Name]) -> None:
    expect(sorted(found), sorted(one.table for one in wanted), "the listed tables")


def listing_probes(warehouse: Warehouse) -> Iterator[Probe]:
    # One is an Iceberg table, and they are spread over the namespaces.
    step = len(warehouse.tables) // N_GRANTED
    analyst = warehouse.user_of_tables([warehouse.tables[1], *warehouse.tables[step::step][:N_GRANTED - 1]])
    denied = warehouse.user_with_deny()
    listings = {"table list": warehouse.cli_listing, "Iceberg REST list": warehouse.iceberg_listing, "Unity list": warehouse.unity_listing}
    for name, listing in listings.items():
        users = {"ten grants": analyst, WITH_DENY: denied, "root": warehouse.root}
        yield Probe(name, {side: repeated(warehouse.site, listing(user)) for side, user in users.items()}, at_most=GRANTED_RATIO_MAX)


def file_read(warehouse: Warehouse) -> Probe:
    granted = warehouse.tables[:GRANTS_MAX]
    last = next(one for one in reversed(granted) if one.is_delta)
    path, body = f"/{BUCKET}/{warehouse.folder(last)}/part.parquet", small_file().body
    warehouse.site.put(path, body)

    def side(user: User) -> Side:
        return repeated(warehouse.site, Request(lambda: warehouse.get(user, path), lambda found: expect(found, body, path)))

    return Probe("GET of a table's file", {f"{len(granted):,} grants": side(warehouse.user_of_tables(granted)),
                                           "1 grant": side(warehouse.user_of_tables([last]))}, at_most=GRANTED_RATIO_MAX)


def per_item(site: Site, name: str, unit: str, sizes: tuple[int, int], side: Callable[[int], Side]) -> Iterator[Figure]:
    """Measures a request at two sizes, and compares their costs for each item."""
    costs = []
    for size in sizes:
        (reports,) = measured(site, Probe(name, {name: side(size)})).values()
        yield Figure(f"{name}, {size:,} {unit}, CPU ms", [one["value"] for one in reports], raw=reports)
        costs.append(median(one["value"] for one in reports) / size)
    yield Figure(f"{name}, growth of the CPU time ÷ that of the {unit}", [costs[1] / costs[0]], at_most=GROWTH_MAX)


def readers(site: Site) -> Callable[[int], Side]:
    """`table access` of a table on which every user has a grant."""
    warehouse = Warehouse(site, 1, 1)
    (table,) = warehouse.tables
    users: list[str] = []

    def add(user: str) -> None:
        checked(site.admin("PUT", f"/users/{user}", {"policies": []}))
        warehouse.grant(user, table.namespace, table.table)

    def side(n_users: int) -> Side:
        new = [f"reader{number}" for number in range(len(users), n_users)]
        in_parallel(add, new)
        users.extend(new)
        path = f"it/{warehouse.name}/{table.namespace}/{table.table}"

        def check(done: subprocess.CompletedProcess[str]) -> None:
            expect([user for user in users if f'"{user}"' not in done.stdout], [], "the readers that are not listed")

        return repeated(site, Request(lambda: site.cli("table", "access", path, "--json"), check, is_local=True))

    return side


class Prefix:
    """A folder of Delta tables, of which one has the column `rare`, and a namespace for them."""

    def __init__(self, site: Site, n_tables: int) -> None:
        self.site, self.name = site, f"p{uuid.uuid4().hex[:8]}"
        self.path, self.tables = f"it/{WAREHOUSE}/{self.name}", [Name(self.name, f"t{number}") for number in range(n_tables)]
        checked(site.catalog("POST", f"/{WAREHOUSE}/namespaces", {"namespace": [self.name]}))
        put_logs(site, [f"{self.name}/{one.table}" for one in self.tables[:-1]])
        put_logs(site, [f"{self.name}/{self.tables[-1].table}"], "rare")

    def registration(self) -> Request:
        return Request(lambda: self.site.cli("table", "register", self.path, "--prefix", f"s3://{BUCKET}/{self.name}"),
                       lambda _: expect_names(printed_names(self.site.cli("table", "list", self.path, "--json")), self.tables),
                       is_local=True)

    def search(self) -> Side:
        self.registration().send()
        return repeated(self.site, Request(lambda: self.site.cli("table", "list", self.path, "--column", "rare", "--json"),
                                           lambda done: expect_names(printed_names(done), self.tables[-1:]), is_local=True))


def measure(context: Context, site: Site) -> Iterator[Figure]:
    sizes = scaled(context, FEW_TABLES), scaled(context, MANY_TABLES)
    yield from per_item(site, "table register of a prefix", "tables", sizes,
                        lambda n: each(site, lambda: Prefix(site, n).registration(), 1))
    yield from per_item(site, "table list --column", "tables", sizes, lambda n: Prefix(site, n).search())
    n_tables = scaled(context, N_TABLES)
    for n_namespaces in 1, scaled(context, N_NAMESPACES):
        warehouse = Warehouse(site, n_tables, n_namespaces)
        size = f"{n_tables:,} tables in {n_namespaces} namespace{'s' * (n_namespaces > 1)}"
        for figure in compared(site, size, listing_probes(warehouse)):
            # A Deny by name is decided for each table, which root's listing never does.
            yield replace(figure, at_most=None) if WITH_DENY in figure.name else figure
    yield from compared(site, size, [file_read(warehouse)])
    # This comes last, because a registration also finds out which users gain access.
    yield from per_item(site, "table access", "users", (scaled(context, FEW_USERS), scaled(context, MANY_USERS)), readers(site))
