"""What owners, writers and operators do to a shared namespace."""

import shlex
import shutil
from collections import Counter
from collections.abc import Callable
from contextlib import suppress

from harness.gauges import metric
from harness.view_owner import view_requests

from ..actions import operator, replication
from ..data import NAMESPACE, WAREHOUSE
from ..server import checked, eventually, succeeded
from ..world import NotApplicable, World
from .ledger import COLUMNS, FAMILIES, REGIONS, SHARE, VIEW, Fact, Ledger, facts_of


def draw_option(book: Ledger) -> tuple[list[str], str, Callable[[Fact], bool]]:
    """Its words, its name, and which facts it withholds. It often repeats the last one, so that two levels have the same."""
    world = book.world
    if not book.last_option or world.chance(0.6):
        kind = world.pick(["mask", "mask", "mask", "row-filter", "exclude-columns"])
        book.last_option = kind, world.pick(COLUMNS), world.pick(REGIONS)
    (kind, column, region), lifts = book.last_option, world.chance(0.25)
    if kind == "row-filter":
        return ["--row-filter", "" if lifts else f"region = '{region}'"], kind, lambda fact: not lifts and fact.region != region
    words = ["--mask", f"{column}={'off' if lifts else 'null'}"] if kind == "mask" else ["--exclude-columns", "" if lifts else column]
    return words, column if kind == "mask" else kind, lambda fact: not lifts and fact.column == column


def run(book: Ledger, *words: str, then: Callable[[], object] = lambda: None) -> None:
    with book.world.step(f"share update {shlex.join(words)}"):
        if book.command(*words):
            then()
        book.check()


def at_home(book: Ledger) -> str:
    """A table that has its first name."""
    return str(book.world.pick(sorted(book.names() & set(FAMILIES))))


def shared(book: Ledger) -> tuple[str, str]:
    """A family, and its `SCHEMA/TABLE`."""
    family = at_home(book)
    return family, book.world.pick([name for name in book.tables if name in (f"s.{family}", f"s.{family}_alias")]).replace(".", "/")


def restrict_table(book: Ledger) -> None:
    (family, table), (words, option, withholds) = shared(book), draw_option(book)
    run(book, "--table", table, *words, then=lambda: book.own[family].update({option: set(filter(withholds, facts_of(family)))}))


def set_history(book: Ledger) -> None:
    run(book, "--table", shared(book)[1], "--history", book.world.pick(["on", "off"]))


def restrict_source(book: Ledger) -> None:
    """It also sets the option of the tables that were added by name."""
    words, option, _ = draw_option(book)
    run(book, "--table", "s/*", *words, then=lambda: [book.own[family].pop(option, None) for family in book.added_by_name])


def set_rule(book: Ledger) -> None:
    run(book, "--rule", *draw_option(book)[0])


def remove_rule(book: Ledger) -> None:
    run(book, "--remove-rule")


def add_by_name(book: Ledger) -> None:
    family, (words, option, withholds) = at_home(book), draw_option(book)

    def note() -> None:
        book.own[family] = {option: set(filter(withholds, facts_of(family)))}
        book.added_by_name.add(family)

    run(book, "--add", f"s:{family}_alias:iceberg:{WAREHOUSE}:{NAMESPACE}:{family}", *words, then=note)


def remove(book: Ledger) -> None:
    family, table = shared(book)
    run(book, "--remove", table, then=book.own[family].clear)


def exclude(book: Ledger) -> None:
    run(book, "--table", "s/*", "--exclude", at_home(book))


def unexclude(book: Ledger) -> None:
    schema = checked(book.world.server.admin("GET", f"/shares/{SHARE}")).json()["schemas"][0]
    run(book, "--table", "s/*", "--unexclude", book.world.pick(schema.get("source", {}).get("exclude", [])))


def move(book: Ledger, name: str, to: str) -> None:
    with book.world.step(f"rename {name} to {to}"):
        book.world.engines.catalog.rename_table((NAMESPACE, name), (NAMESPACE, to))
        book.observe()


def rename(book: Ledger) -> None:
    name = book.world.pick(sorted(book.names()))
    move(book, name, name[0] if "_" in name else f"{name}_old")


def rebuild(book: Ledger) -> None:
    """As dbt does it, or by dropping the table first. A discovered table then gives what it gave."""
    world, family = book.world, at_home(book)
    before, old = book.tables.get(f"s.{family}"), family
    if world.chance(0.7):
        with world.step(f"create {family}__dbt_tmp"):
            book.create(family, f"{family}__dbt_tmp")
            book.observe()
        move(book, family, old := f"{family}__dbt_backup")
        move(book, f"{family}__dbt_tmp", family)
    with world.step(f"drop {old}" + ", and create it again" * (old == family)):
        world.engines.catalog.drop_table((NAMESPACE, old))
        book.observe()
        if old == family:
            book.create(family, family)
            book.observe()
        if before and world.server.is_reusable and book.tables.get(f"s.{family}") != before:
            world.report("share-unreadable", f"s.{family} had {sorted(before)}, and has {book.tables.get(f's.{family}')}")


def define_view(book: Ledger, query: str) -> None:
    create, replace = view_requests(VIEW, query)
    path = f"/{WAREHOUSE}/namespaces/private/views"
    if not succeeded(book.world.server.catalog("POST", f"{path}/{VIEW}", replace)):
        checked(book.world.server.catalog("POST", path, create))


def change_view(book: Ledger) -> None:
    world, before = book.world, book.seen
    query = f"SELECT id, region, {world.pick(['mail', 'mail, ssn'])} FROM private.base" + " WHERE region = 'eu'" * world.chance(0.4)
    with world.step(f"define the view as {query}"):
        define_view(book, query)
        book.observe()
        book.allowed -= before - book.seen


def approve_view(book: Ledger) -> None:
    run(book, "--approve-view", f"s/{VIEW}")


def key_of(book: Ledger) -> list[str]:
    return ["--key-file", str(book.world.server.home / "backup.key")]


def back_up(book: Ledger) -> None:
    world, server = book.world, book.world.server
    with world.step("make a backup"):
        if not (folder := server.home / "backups").exists():
            (server.home / "backup.key").write_text(world.rng.randbytes(32).hex())
            server.cli("admin", "backup", "configure", "it", str(folder), *key_of(book), "--every", "off")
        server.cli("admin", "backup", "create", "it")


def restore(book: Ledger) -> None:
    """Without the journal it is as onto new drives, and without snapshots as from the backups of an earlier release."""
    world, server = book.world, book.world.server
    world.require((folder := server.home / "backups").exists() and server.is_reusable)
    lost = world.pick(["nothing", "the audit journal", "the access snapshots"])
    with world.step(f"restore the backup, having lost {lost}"):
        revision = checked(server.admin("GET", f"/shares/{SHARE}")).json()["revision"]
        assert lost != "the audit journal" or eventually(lambda: metric(server, "lakeport_backup_access_revision") >= revision)
        server.kill()
        paths = {"the audit journal": list(server.drives[0].glob("**/audit")), "the access snapshots": [folder / "access"]}
        for path in paths.get(lost, []):
            shutil.rmtree(path, ignore_errors=True)
        server.cli("admin", "backup", "restore", str(folder), str(server.drives[0]), *key_of(book), "--overwrite-metadata", "--yes")
        server.is_reusable = False
        operator.start(world)
        book.observe()
        # The backup's options may withhold the same in another way.
        book.own.clear()
        server.cli("admin", "backup", "confirm", "it", "--yes")


def fail_over(book: Ledger) -> None:
    """The standby is behind while the owner changes the share. Changes that only narrow must apply there as they are."""
    world, primary = book.world, book.world.server
    replication.add_standby(world)
    standby, book.only_narrows = replication.standby_of(world).server, world.chance(0.6)
    with world.step("let the standby catch up, and pause the replication of data"):
        replication.catch_up(world)
        replication.set_paused(world, True)
    for event in world.rng.choices(list(OF_OWNER), list(OF_OWNER.values()), k=3):
        with suppress(NotApplicable):
            event(book)
    with world.step("promote the standby"):
        primary.cli("admin", "user", "create", "it", "last")
        assert eventually(lambda: succeeded(standby.admin("GET", "/users/last")))
        primary.kill()
        checked(standby.admin("POST", "/replication/promote", {}))
        before, world.standby, standby.is_reusable = book.seen, None, False
        world.connect(standby)
        book.observe()
        world.counts["failovers"] += 1
        if book.only_narrows and before - book.seen:
            world.report("share-unreadable", f"the failover has closed {sorted(before - book.seen)}")
        book.only_narrows = False
        book.own.clear()


OF_OWNER = {restrict_table: 6, set_history: 1, restrict_source: 2, set_rule: 3, remove_rule: 2, add_by_name: 2, remove: 2, exclude: 1,
            unexclude: 2, approve_view: 1}
WEIGHTS = OF_OWNER | {rename: 3, rebuild: 3, change_view: 2}
EVENTS = [*WEIGHTS, back_up, restore, fail_over]


def run_widenings(world: World, counts: Counter[str], n_steps: int, only: frozenset[str]) -> None:
    """A third of the seeds fail over, and the others restore a backup."""
    book = Ledger(world)
    options = world.pick([[], [], ["--exclude", "c"], ["--exclude", "c*"], ["--mask", "mail=null"]])
    with world.step(f"share the namespace and a view {shlex.join(options)}"):
        for family in FAMILIES:
            book.create(family, family)
        book.create(VIEW, "base", "private")
        define_view(book, "SELECT id, region, mail, ssn FROM private.base")
        book.share(*options)
    scheduled = [(0.6, fail_over)] if world.seed % 3 == 0 else [(world.rng.uniform(0, 0.5), back_up), (0.75, restore)]
    if only and scheduled[-1][1].__name__ not in only:
        scheduled = []
    # The view can always be changed, so a run never lacks a next step.
    weights = {event: n for event, n in WEIGHTS.items() if not only or event.__name__ in only or event is change_view}
    while scheduled or world.now < n_steps:
        is_due = scheduled and world.now >= scheduled[0][0] * n_steps
        event = scheduled.pop(0)[1] if is_due else world.rng.choices(list(weights), list(weights.values()))[0]
        with suppress(NotApplicable):
            event(book)
            counts[event.__name__] += 1
