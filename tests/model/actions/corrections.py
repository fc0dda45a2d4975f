"""The owner corrects tables with the CLI. Their shares keep their rules."""

from ..data import DATA, DELTA, Table
from ..invariants.storage import listing
from ..world import World
from .registry import action
from .writer import import_into, importable, writing


def correct(world: World, table: Table, *options: str) -> None:
    """Within a step."""
    words = ["table", "update", f"it/{table.bucket.name}/{table.path}", *options]
    before = sorted(world.engines.data_files(table))
    world.server.cli(*words, "--dry-run")
    if sorted(world.engines.data_files(table)) != before:
        world.report("dry-run-differs", f"the dry run changed the files of {table}")
    world.server.cli(*words, "--yes")
    world.counts["corrections"] += 1


@action(2.5)
def change_type(world: World) -> None:
    table = world.pick(importable(world))
    type = "string" if table.has_numeric_ids else "long"
    with writing(world, table, f"change the type of `id` to {type} in"):
        correct(world, table, "--type", f"id={type}")
        table.has_numeric_ids ^= True


@action(2.5)
def undo_import(world: World) -> None:
    table = world.pick(importable(world))
    before = table.live_rows()
    import_into(world, table)
    with writing(world, table, "undo the import into"):
        correct(world, table, "--undo-import")
        for row in table.live_rows():
            row.removed_at = world.now
        for row in before:
            row.removed_at = None


@action(1.5)
def drop_delta_table(world: World) -> None:
    """A table in a subfolder stays, and may be a reason to refuse. The folder's entry is dropped too."""
    table = world.pick(table for table in world.live(DELTA) if not table.bucket.has_object_lock)
    has_inner = any(other.path.startswith(f"{table.path}/") for other in world.live(DELTA))
    with world.step(f"table remove --purge: {table}"):
        if world.server.cli("table", "remove", f"it/{DATA}/{table.path}", "--purge", "--force", check=not has_inner).returncode:
            world.note("refused")
            return
        table.state = "erased"
        for entry in world.live_entries():
            entry.is_dropped = entry.folder == table.path
        if left := [key for key in listing(world.server, DATA, f"{table.path}/") if not has_inner and "/.lakeport" not in key]:
            world.report("not-deleted", f"{left} of {table}")
