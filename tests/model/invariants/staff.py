"""Users with nothing but grants list, read and write exactly the tables that the model gives them."""

from dataclasses import dataclass, field
from typing import Any

from ..data import DELTA, ICEBERG, WAREHOUSE, Bucket, DeltaEntry, Table, markers_of
from ..markers import decode
from ..server import Credentials, describe, succeeded
from ..world import World

USERS = {name: Credentials(name, f"secret-of-{name}") for name in ("carla", "dave")}
GROUP = "analysts"


@dataclass(frozen=True)
class Namespace:
    warehouse: Bucket
    name: str


# An Iceberg table comes with the number of its registrations.
Target = Namespace | DeltaEntry | tuple[Table, int]


def target_of(named: Table | DeltaEntry) -> Target:
    return named if isinstance(named, DeltaEntry) else (named, named.registrations)


@dataclass
class Staff:
    """The model, which is also an invariant."""

    world: World
    # Whether each grant allows writing, by its user or group and its target.
    grants: dict[tuple[str, Target], bool] = field(default_factory=dict)
    members: set[str] = field(default_factory=set)
    is_group_enabled: bool = True
    # The state in which each user last read each table completely.
    read: dict[tuple[str, Table], object] = field(default_factory=dict)

    def named(self) -> list[Table | DeltaEntry]:
        return [*self.world.live(ICEBERG), *self.world.live_entries()]

    def may_write(self, user: str, named: Table | DeltaEntry) -> bool | None:
        """None without any grant."""
        grantees = [user, GROUP] if user in self.members and self.is_group_enabled else [user]
        targets = target_of(named), Namespace(self.world.buckets[WAREHOUSE], named.path.partition("/")[0])
        return max((self.grants[key] for who in grantees for target in targets if (key := (who, target)) in self.grants), default=None)

    def __call__(self) -> None:
        for user in USERS:
            expected = {named.path for named in self.named() if self.may_write(user, named) is not None}
            if (listed := self.listing(user)) != expected:
                self.world.report("staff-listing-differs", f"{user} finds {sorted(listed)} instead of {sorted(expected)}")
            for table in self.world.live():
                self.check_table(user, table)

    def listing(self, user: str) -> set[str]:
        def items(route: str, name: str) -> Any:
            response = self.world.server.catalog("GET", f"/{WAREHOUSE}/{route}", credentials=USERS[user])
            return response.json()[name] if response.status != 403 else []

        return {f"{namespace}/{table['name']}" for (namespace,) in items("namespaces", "namespaces")
                for table in items(f"namespaces/{namespace}/tables", "identifiers")}

    def check_table(self, user: str, table: Table) -> None:
        world, who = self.world, USERS[user]
        # An entry opens its whole folder, with the tables inside.
        entries = [entry for entry in world.live_entries() if f"{table.path}/".startswith(f"{entry.folder}/")]
        named = table if table.format == ICEBERG else next(iter(entries), None)
        may_write = self.may_write(user, named) if named else None
        bucket, folder = table.bucket.name, f"{table.folder or table.path}/"
        keys = [key for (place, key), stored in world.objects.items()
                if place == bucket and key.startswith(folder) and stored.markers and "/.lakeport" not in key]
        if table.format == DELTA:
            inner = tuple(f"{other.path}/" for other in world.live(DELTA) if other.path.startswith(folder))
            keys = [key for key in keys if not key.startswith(inner)]
        if table.format == ICEBERG:
            route = f"/_iceberg/v1/{WAREHOUSE}/namespaces/{table.parent}/tables/{table.name}"
            loaded = world.server.signed("GET", route, headers={"x-iceberg-access-delegation": "vended-credentials"}, credentials=who)
            if loaded.status != (403 if may_write is None else 200):
                world.report("grant-exceeded" if succeeded(loaded) else "grant-refused", f"{user} loads {table}: {describe(loaded)}")
                return
            who = who if may_write is None else Credentials.vended(loaded.json())
        if may_write is None:
            world.counts["reads refused without a grant"] += 1
            if keys and world.server.signed("GET", f"/{bucket}/{keys[0]}", credentials=who).status != 403:
                world.report("grant-exceeded", f"{user} reads {keys[0]} of {table}")
            return
        if not may_write and world.server.signed("PUT", f"/{bucket}/{folder}data/by-{user}", b"", credentials=who).status != 403:
            world.report("grant-exceeded", f"{user} writes into {table}")
        state = world.epoch, table.revision, named and named.path, dict(self.grants)
        if self.read.get((user, table)) != state:
            self.read[user, table] = state
            self.check_rows(user, table, who, keys)

    def check_rows(self, user: str, table: Table, who: Credentials, keys: list[str]) -> None:
        world, missing = self.world, markers_of(table.live_rows())
        world.counts["tables read with a grant"] += 1
        for key in keys:
            response = world.server.signed("GET", f"/{table.bucket.name}/{key}", credentials=who)
            if response.status == 403:
                world.report("grant-refused", f"{user} reads {key} of {table}: {describe(response)}")
                return
            missing -= decode(response.data)
        if missing:
            world.report("grant-refused", f"{user} does not get {world.explain(missing)}")
