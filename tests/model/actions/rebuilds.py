"""Tables and buckets are renamed, dropped, and replaced by others of the same name."""

from ..data import DATA, DELTA, ICEBERG, NAMESPACE, WAREHOUSE, Bucket, DeltaEntry, Table
from ..engines import identifier
from ..invariants.storage import listing
from ..server import checked, describe, eventually, succeeded
from ..world import World
from .registry import action
from .writer import append_to, create, describe_new, free_paths, new_table, writable, write_table


def table_route(table: Table | DeltaEntry) -> str:
    return f"/{WAREHOUSE}/namespaces/{table.path.replace('/', '/tables/')}"


def drop_entry(world: World, entry: DeltaEntry) -> None:
    """Within a step."""
    checked(world.server.catalog("DELETE", table_route(entry)))
    entry.is_dropped = True


def move(world: World, table: Table, path: str) -> None:
    """Within a step."""
    world.engines.catalog.rename_table(identifier(table.path), identifier(path))
    table.move(path)
    table.changed()


def rename(world: World, table: Table, path: str) -> None:
    with world.step(f"rename {table} to {path}"):
        move(world, table, path)


@action(2)
def rename_table(world: World) -> None:
    rename(world, world.pick(world.live(ICEBERG)), world.pick(free_paths(world, ICEBERG)))


@action(1.5)
def swap_tables(world: World) -> None:
    one = world.pick(world.live(ICEBERG))
    other = world.pick(table for table in world.live(ICEBERG) if table is not one)
    with world.step(f"swap the names of {one} and {other}"):
        for table, path in (one, f"private/parked{world.now}"), (other, one.path), (one, other.path):
            move(world, table, path)


@action(2.5)
def rebuild_and_swap(world: World) -> None:
    """As dbt does it: build under a temporary name, swap, and drop the old table."""
    old = world.pick(writable(world, ICEBERG))
    path, stem = old.path, world.pick([f"{old.path}__dbt_", f"{NAMESPACE}/", "private/"])
    new = create(world, ICEBERG, f"{stem}tmp{world.now}", like=old)
    rename(world, old, f"{stem}backup{world.now}")
    rename(world, new, path)
    if world.chance(0.8):
        world.pick([drop, purge])(world, old)


def drop(world: World, table: Table) -> None:
    with world.step(f"drop {table}"):
        table.metadata_location = world.engines.iceberg(table).metadata_location
        world.engines.catalog.drop_table(identifier(table.path))
        table.state = "dropped"


def purge(world: World, table: Table) -> None:
    with world.step(f"purge {table}"):
        due = set(listing(world.server, WAREHOUSE, f"{table.folder}/data/"))
        if locked := due & {document.key for document in world.documents if document.lock and document.bucket is table.bucket}:
            # What no snapshot names may wait for the end of the locks.
            due = {location.removeprefix(f"s3://{WAREHOUSE}/") for location in world.engines.data_files(table)} - locked
        response = world.server.catalog("DELETE", table_route(table), query={"purgeRequested": "true"})
        if not succeeded(response):
            world.report("quota-blocks-freeing" if table.bucket.is_over_quota else "command-refused", describe(response))
            return
        table.state = "erased"
        if not eventually(lambda: due.isdisjoint(listing(world.server, WAREHOUSE, f"{table.folder}/data/"))):
            world.report("not-deleted", f"the data files of {table}")


def delete_folder(world: World, table: Table) -> None:
    """Within a step. A table in a subfolder stays."""
    inner = tuple(f"{other.path}/" for other in world.live(DELTA) if other.path.startswith(f"{table.path}/"))
    for key in listing(world.server, DATA, f"{table.path}/"):
        if not key.startswith(inner):
            checked(world.server.signed("DELETE", f"/{DATA}/{key}"))
    table.state = "erased"


@action(2)
def remove_table(world: World) -> None:
    table = world.pick(world.live())
    if table.format == ICEBERG:
        world.pick([drop, purge, purge])(world, table)
    else:
        with world.step(f"delete the objects of {table}"):
            delete_folder(world, table)


@action(1.5)
def recreate_table(world: World) -> None:
    old = world.pick(writable(world))
    new = new_table(world, old.format, old.path, like=old)
    if old.format == ICEBERG:
        drop(world, old)
        with world.step(f"create {describe_new(new)}"):
            write_table(world, new)
    else:
        with world.step(f"delete {old}, and create {describe_new(new)}"):
            delete_folder(world, old)
            write_table(world, new)


def register(world: World, table: Table) -> None:
    path = table.path if table.path in free_paths(world, ICEBERG) and world.chance(0.8) else world.pick(free_paths(world, ICEBERG))
    earlier = table.before_append if world.chance(0.4) else None
    with world.step(f"register {table} as {path}{', without its last append' if earlier else ''}"):
        world.engines.catalog.register_table(identifier(path), earlier[0] if earlier else table.metadata_location)
        for row in table.live_rows():
            if earlier and row not in earlier[1]:
                row.removed_at = world.now
        table.move(path)
        table.state, table.registered_at = "live", world.now
        table.registrations += 1
        table.own_key = None
        table.changed()


@action(1)
def register_dropped(world: World) -> None:
    is_free = not world.buckets[WAREHOUSE].is_over_quota
    register(world, world.pick(table for table in world.tables if table.state == "dropped" and is_free))


@action(2)
def drop_and_register(world: World) -> None:
    table = world.pick(writable(world, ICEBERG))
    drop(world, table)
    register(world, table)
    for _ in range(world.pick([0, 1, 2])):
        append_to(world, table)


@action(2)
def drop_and_undrop(world: World) -> None:
    """The table returns with its files and its KMS key, however far its purge has come."""
    table, purges = world.pick(writable(world, ICEBERG)), world.chance(0.5)
    with world.step(f"{'purge' if purges else 'drop'} {table}, with an undrop period"):
        loaded = world.engines.iceberg(table)
        table.metadata_location = loaded.metadata_location
        checked(world.server.admin("PUT", "/config/iceberg.undrop_period", {"value": "1h"}))
        checked(world.server.catalog("DELETE", table_route(table), query={"purgeRequested": str(purges).lower()}))
        unconfirmed = world.server.admin("PUT", "/config/iceberg.undrop_period", {"value": "off"}, confirms=False)
        assert unconfirmed.status == 409, "a shorter undrop period needs a confirmation"
        checked(world.server.admin("PUT", "/config/iceberg.undrop_period", {"value": "off"}))
        table.state = "dropped"
    path = table.path if world.chance(0.7) else world.pick(free_paths(world, ICEBERG))
    with world.step(f"undrop {table} as {path}"):
        namespace, name = identifier(path)
        route = f"/{WAREHOUSE}/dropped-tables/{loaded.metadata.table_uuid}/undrop"
        checked(world.server.catalog("POST", route, {"destination": {"namespace": [namespace], "name": name}}))
        table.move(path)
        table.state, table.registered_at = "live", world.now
        table.changed()


@action(1)
def recreate_bucket(world: World) -> None:
    """The new bucket gets a table in the place of an old one."""
    former = world.pick(table for table in world.live() if not table.bucket.has_object_lock)
    bucket = former.bucket
    with world.step(f"delete the bucket {bucket.name} with its contents, and create it again"):
        if bucket.name == WAREHOUSE:
            checked(world.server.catalog("DELETE", f"/warehouses/{WAREHOUSE}", query={"force": "true", "preserve-bucket": "false"}))
            world.create_warehouse()
        else:
            for entry in world.live_entries():
                drop_entry(world, entry)
            for key in listing(world.server, DATA):
                checked(world.server.signed("DELETE", f"/{DATA}/{key}"))
            world.s3.delete_bucket(Bucket=DATA)
            world.s3.create_bucket(Bucket=DATA)
        world.buckets[bucket.name] = Bucket(bucket.name)
        for table in world.tables:
            table.state = "erased" if table.bucket is bucket else table.state
        for document in world.documents:
            document.exists &= document.bucket is not bucket
    create(world, former.format, former.path)
