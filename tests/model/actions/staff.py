"""The owner gives Delta tables names in the catalog, and grants its users tables and namespaces."""

from typing import Any

from ..data import DATA, DELTA, NAMESPACE, WAREHOUSE, DeltaEntry
from ..invariants.staff import GROUP, USERS, Namespace, Staff, Target, target_of
from ..server import checked
from ..world import World
from .rebuilds import drop_entry
from .registry import action
from .writer import create, free_paths

# None is in NAMESPACE, whose shares would discover it.
ENTRY_PATHS = ["private/d1", "private/d2", "team/d1", "team/d2"]


def staff_of(world: World) -> Staff:
    for invariant in world.invariants:
        if isinstance(invariant, Staff):
            return invariant
    with world.step(f"add the users {' and '.join(USERS)}, and the group {GROUP}"):
        server, staff = world.server, Staff(world, members={"dave"})
        server.is_reusable = False
        for name, key in USERS.items():
            checked(server.admin("PUT", f"/users/{name}", {}))
            checked(server.admin("POST", f"/users/{name}/keys", {"accessKey": key.key, "secretKey": key.secret}))
        checked(server.admin("PUT", f"/user-groups/{GROUP}", {"addMembers": sorted(staff.members)}))
        world.invariants.append(staff)
    return staff


def free_name(world: World) -> str:
    return str(world.pick(path for path in ENTRY_PATHS if all(entry.path != path for entry in world.live_entries())))


def identifier(world: World, path: str) -> dict[str, Any]:
    """Within a step. Creates the namespace if it is missing."""
    namespace, name = path.split("/")
    if (response := world.server.catalog("POST", f"/{WAREHOUSE}/namespaces", {"namespace": [namespace]})).status != 409:
        checked(response)
    return {"namespace": [namespace], "name": name}


def overlap(one: str, other: str) -> bool:
    return f"{one}/".startswith(f"{other}/") or f"{other}/".startswith(f"{one}/")


@action(3, is_basic=True)
def register(world: World) -> None:
    staff_of(world)
    if not world.live(DELTA):
        create(world, DELTA, world.pick(free_paths(world, DELTA)))
    table, path = world.pick(world.live(DELTA)), free_name(world)
    is_taken = any(overlap(entry.folder, table.path) for entry in world.live_entries())
    is_nested = any(overlap(other.path, table.path) for other in world.live(DELTA) if other is not table)
    with world.step(f"register {table} as {path}"):
        named = identifier(world, path)
        body = {"tables": [{"name": named["name"], "location": f"s3://{DATA}/{table.path}"}]}
        route = f"/{WAREHOUSE}/namespaces/{named['namespace'][0]}/register-delta"
        (result,) = checked(world.server.catalog("POST", route, body)).json()["tables"]
        world.note(result["status"])
        if result["status"] == "registered":
            world.entries.append(DeltaEntry(world.buckets[WAREHOUSE], path, table.path, result["uuid"]))
            if is_taken:
                world.report("grant-exceeded", f"{table} is in the folders of two entries")
        elif not is_taken and not is_nested:
            world.report("command-refused", str(result))


@action(2, is_basic=True)
def rename_entry(world: World) -> None:
    entry, path = world.pick(world.live_entries()), free_name(world)
    with world.step(f"rename {entry} to {path}"):
        body = {"source": identifier(world, entry.path), "destination": identifier(world, path)}
        checked(world.server.catalog("POST", f"/{WAREHOUSE}/tables/rename", body))
        entry.path = path


@action(2, is_basic=True)
def drop_and_undrop_entry(world: World) -> None:
    """Its grants have no effect in between. It may stay dropped, and its folder may get another entry."""
    entry = world.pick(world.live_entries())
    with world.step(f"drop {entry}, with an undrop period"):
        checked(world.server.admin("PUT", "/config/iceberg.undrop_period", {"value": "1h"}))
        drop_entry(world, entry)
        checked(world.server.admin("PUT", "/config/iceberg.undrop_period", {"value": "off"}))
    if world.chance(0.3):
        return register(world)
    path = entry.path if world.chance(0.6) else free_name(world)
    with world.step(f"undrop {entry} as {path}"):
        body = {"destination": identifier(world, path)}
        is_gone = all(table.path != entry.folder for table in world.live(DELTA))
        if world.accepted(world.server.catalog("POST", f"/{WAREHOUSE}/dropped-tables/{entry.uuid}/undrop", body), may_refuse=is_gone):
            entry.path, entry.is_dropped = path, False


def change_grant(world: World, verb: str, grantee: str, path: str, access: str | None) -> None:
    """Within a step."""
    body = {"target": {"path": f"{WAREHOUSE}/{path}"}, "grantee": grantee} | ({"access": access} if access else {})
    checked(world.server.admin("POST", f"/table-access/{verb}", body))


def targets(world: World, staff: Staff) -> dict[Target, str]:
    """What can be granted now, with its path."""
    names = dict.fromkeys([NAMESPACE, "private", *(entry.path.partition("/")[0] for entry in world.live_entries())])
    namespaces: dict[Target, str] = {Namespace(world.buckets[WAREHOUSE], name): name for name in names}
    return namespaces | {target_of(named): named.path for named in staff.named()}


@action(4, is_basic=True)
def grant(world: World) -> None:
    staff = staff_of(world)
    tables = {target: path for target, path in targets(world, staff).items() if not isinstance(target, Namespace)}
    target, path = world.pick((tables if tables and world.chance(0.6) else targets(world, staff)).items())
    grantee, access = world.pick([*USERS, GROUP]), world.pick(["read", "read", "write"])
    with world.step(f"grant {grantee} {access} on {path}"):
        change_grant(world, "grant", grantee, path, access)
        staff.grants[grantee, target] = access == "write"


@action(2, is_basic=True)
def revoke(world: World) -> None:
    staff = staff_of(world)
    paths = targets(world, staff)
    grantee, target = world.pick(key for key in staff.grants if key[1] in paths)
    keeps_reading = staff.grants[grantee, target] and world.chance(0.5)
    with world.step(f"revoke {'write' if keeps_reading else 'the grant'} of {grantee} on {paths[target]}"):
        change_grant(world, "revoke", grantee, paths[target], "write" if keeps_reading else None)
        if keeps_reading:
            staff.grants[grantee, target] = False
        else:
            del staff.grants[grantee, target]


@action(1.5, is_basic=True)
def change_group(world: World) -> None:
    staff, user = staff_of(world), world.pick(USERS)
    if not staff.is_group_enabled or world.chance(0.3):
        staff.is_group_enabled = not staff.is_group_enabled
        change: dict[str, Any] = {"enabled": staff.is_group_enabled}
    else:
        staff.members ^= {user}
        change = {"addMembers" if user in staff.members else "removeMembers": [user]}
    with world.step(f"change the group {GROUP}: {change}"):
        checked(world.server.admin("PUT", f"/user-groups/{GROUP}", change))
