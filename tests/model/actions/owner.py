"""The data owner creates and edits shares, by single commands and by `apply`."""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from typing import Any

from .. import owners
from ..access import Filter, Grant, Share, Terms, options_of
from ..data import DATA, DELTA, NAMESPACE, PREFIX, TENANTS, WAREHOUSE, Table
from ..server import checked, describe, succeeded
from ..world import World
from .registry import action

COLUMN_LISTS = [("id", "note"), ("note", "tenant"), ("id", "tenant", "region", "note"), ("ssn", "note")]


def draw_filter(world: World, table: Table | None) -> Filter:
    column = "customer" if table and "customer" in table.columns and world.chance(0.7) else "tenant"
    return Filter(column, world.pick(TENANTS))


def draw_terms(world: World, format: str, table: Table | None) -> Terms:
    """For a table, or without one for a source."""
    if format == DELTA and world.chance(0.15):
        return Terms(history=True, directory_access=True, exempt=True)
    is_restricted, history = world.chance(0.65 if table else 0.45), world.chance(0.65)
    columns, has_filter = world.pick([(True, False), (False, True), (True, True)]) if is_restricted else (False, False)
    by_partition = has_filter and table and table.format == DELTA and table.partitioned_by == "tenant" and world.chance(0.5)
    condition = draw_filter(world, table) if has_filter else None
    return Terms(
        columns=world.pick(COLUMN_LISTS) if columns else (),
        row_filter=None if by_partition else condition,
        partition_filter=condition if by_partition else None,
        history=history,
        start=world.now + 1 if table and history and world.chance(0.2) else 0,
        rewrite=world.chance(0.15),
        by_name=world.chance(0.3) and bool(table),
        self_contained=world.chance(0.15),
        exempt=world.chance(0.8),
    )


def draw_change(world: World, terms: Terms, table: Table | None) -> dict[str, Any]:
    """A change of one option, or of all restrictions at once."""
    changes: list[dict[str, Any]] = [
        {"columns": world.pick(COLUMN_LISTS)},
        {"row_filter": draw_filter(world, table)},
        {"row_filter": draw_filter(world, table)},
        {"history": not terms.history},
        {"rewrite": not terms.rewrite},
    ]
    changes += [{name: () if name == "columns" else None} for name in terms.restrictions()]
    if terms.restrictions():
        changes.append({name: getattr(terms, name) for name in terms.restrictions()})
    if table and terms.history:
        changes.append({"start": 0 if terms.start else world.now + 1})
    if table:
        changes.append({"by_name": not terms.by_name})
    changes.append({"self_contained": not terms.self_contained})
    if table and table.format == DELTA:
        changes.append({"directory_access": not terms.directory_access})
    return dict(world.pick(changes))


def is_in_doubt(world: World, share: Share, *terms: Terms) -> bool:
    """Whether a guard may refuse an edit: the share opens folders, or has a table that is closed, gone or replaced."""
    offers = share.offers(world.tables)
    served = {offer.grant for offer in offers}
    opens_folders = share.of_kind("volume") or any(one.directory_access for one in (*terms, *(grant.terms for grant in share.grants)))
    is_stale = any(grant.bucket is not world.buckets[grant.bucket.name] for grant in share.grants)
    return bool(opens_folders or is_stale or not all(offer.is_certain for offer in offers) or set(share.of_kind("table")) - served
                or any("customer" in table.columns for table in world.live()))


@contextmanager
def editing(world: World, share: Share, description: str, request: Any, *terms: Terms) -> Iterator[bool]:
    """A step that sends an update, or a configuration to apply. Its body changes the model if that was accepted."""
    with world.step(f"{'apply: ' * ('config' in request)}{share.name}: {description}"):
        may_refuse, before = is_in_doubt(world, share, *terms), share.allowed(world.tables, world.documents, world.now)
        method, path = ("POST", "/sharing/apply") if "config" in request else ("PATCH", f"/shares/{share.name}")
        if "config" in request and share.n_edits % 2:
            world.note("sent as a PUT of the share")
            method, path, request = "PUT", f"/shares/{share.name}", request["config"]["shares"][0]
        plan = owners.dry_run(world, method, path, request)
        if world.chance(0.1):
            world.note("only a dry run")
            world.epoch += 1
            yield False
            return
        response = owners.update(world, share, request) if method == "PATCH" else owners.declare(world, share, method, path, request)
        if succeeded(plan) != succeeded(response):
            world.report("dry-run-differs", f"the dry run gave {describe(plan)}, and the command {describe(response)}")
        yield world.accepted(response, may_refuse)
        gained = share.allowed(world.tables, world.documents, world.now) - before
        may_refuse |= any(share.may_withhold(grant) for grant in share.grants)
        if gained and not may_refuse:
            owners.expect_widening(world, plan, world.explain(gained))
        elif gained:
            # The server may have left a table closed that the model allows.
            certain = {marker for offer in share.offers(world.tables) if offer.is_certain for marker in offer.markers(world.now)}
            if gained & certain:
                owners.expect_widening(world, plan, world.explain(gained & certain))
        if gained and not may_refuse and not response.json().get("widens"):
            world.report("widening-unreported", world.explain(gained))


def pick_grant(world: World, kind: str) -> tuple[Share, Grant]:
    return tuple(world.pick((share, grant) for share in world.shares for grant in share.of_kind(kind) if not grant.is_excluded()))


def issue_token(world: World, share: Share) -> None:
    if share.allowed(world.tables, world.documents, world.now):
        owners.expect_widening(world, owners.dry_run(world, "POST", f"/shares/{share.name}/tokens", {}), "a new token")
    issued = checked(world.server.admin("POST", f"/shares/{share.name}/tokens", {})).json()
    share.token, share.token_id = issued["token"], issued["tokenId"]


@action(0.5, is_basic=True)
def create_share(world: World) -> None:
    share = Share(world.pick(name for name in ("one", "two") if all(share.name != name for share in world.shares)))
    with world.step(f"create the share {share.name}"):
        checked(world.server.admin("POST", "/shares", {"name": share.name}))
        issue_token(world, share)
        world.shares.append(share)


@action(0.3)
def remove_share(world: World) -> None:
    share = world.pick(world.shares)
    with world.step(f"remove the share {share.name}"):
        owners.dry_run(world, "DELETE", f"/shares/{share.name}")
        checked(world.server.admin("DELETE", f"/shares/{share.name}"))
        world.shares.remove(share)
    create_share(world)


@action(0.7)
def replace_token(world: World) -> None:
    share = world.pick(world.shares)
    with world.step(f"{share.name}: revoke the token, and create another"):
        checked(world.server.admin("DELETE", f"/tokens/{share.token_id}"))
        issue_token(world, share)


def new_table_grant(world: World, share: Share) -> Grant:
    named = share.of_kind("table")
    table = world.pick(table for table in world.live() if not any(table in grant.targets() for grant in named))
    name = world.pick(name for name in (table.name, f"named{world.now}") if all(grant.name != name for grant in named))
    terms = draw_terms(world, table.format, table)
    return Grant("table", table.format, name, table.bucket, table.path, terms, table,
                 changed_at=world.now + 1, history_set_at=world.now + 1)


def new_source(world: World, share: Share) -> Grant:
    format = world.pick(format for format in world.formats if not share.of_kind("source", format))
    bucket, path = (DATA, PREFIX) if format == DELTA else (WAREHOUSE, NAMESPACE)
    excluded = {world.pick("abc")} if world.chance(0.25) else set()
    return Grant("source", format, "*", world.buckets[bucket], path, draw_terms(world, format, None), excluded=excluded,
                 changed_at=world.now + 1, history_set_at=world.now + 1)


def new_volume(world: World, share: Share) -> Grant:
    return Grant("volume", "files", f"v{world.now}", world.buckets[DATA], world.pick(["docs", PREFIX, f"{PREFIX}/a", f"{PREFIX}/a/inner"]))


def source_config(grant: Grant) -> dict[str, Any]:
    place = f"s3://{DATA}/{grant.path}" if grant.schema == DELTA else {"warehouse": WAREHOUSE, "namespace": grant.path}
    return {grant.schema: place, "exclude": sorted(grant.excluded), "options": options_of(grant.terms.changes())}


def describe_grant(grant: Grant) -> str:
    excluded = f" except {sorted(grant.excluded)}" if grant.excluded else ""
    return f"{grant.kind} {grant} = {grant.path}{excluded} {options_of(grant.terms.changes()) if grant.kind != 'volume' else ''}"


def add(world: World, share: Share, grant: Grant) -> None:
    request: dict[str, Any]
    if grant.kind == "volume":
        request = {"addVolumes": [{"schema": grant.schema, "name": grant.name, "bucket": DATA, "location": grant.path}]}
    elif grant.kind == "source":
        request = {"addSources": [{"schema": grant.schema, "source": source_config(grant)}]}
    else:
        namespace, _, name = grant.path.rpartition("/")
        place: dict[str, Any] = {"bucket": DATA, "location": grant.path} if grant.schema == DELTA else {
            "warehouse": WAREHOUSE, "namespace": namespace, "table": name}
        options = options_of(grant.terms.changes())
        request = {"add": [{"schema": grant.schema, "name": grant.name, "sourceType": grant.schema, "options": options} | place]}
    # A volume is in doubt for the same reasons as directory access.
    terms = Terms(directory_access=True) if grant.kind == "volume" else grant.terms
    with editing(world, share, f"add {describe_grant(grant)}", request, terms) as is_accepted:
        if is_accepted:
            share.grants.append(grant)


@action(2.5, is_basic=True)
def add_table(world: World) -> None:
    share = world.pick(world.shares)
    add(world, share, new_table_grant(world, share))


@action(3)
def add_source(world: World) -> None:
    share = world.pick(world.shares)
    add(world, share, new_source(world, share))


@action(1.5)
def add_volume(world: World) -> None:
    share = world.pick(share for share in world.shares if len(share.of_kind("volume")) < 2 and DELTA in world.formats)
    add(world, share, new_volume(world, share))


@action(1)
def remove_grant(world: World) -> None:
    share = world.pick(world.shares)
    grant = world.pick(grant for grant in share.grants if not grant.is_excluded())
    request = {"removeSources": [grant.schema]} if grant.kind == "source" else {"remove": [f"{grant.schema}/{grant.name}"]}
    with editing(world, share, f"remove {grant}", request) as is_accepted:
        if not is_accepted:
            return
        share.grants = [one for one in share.grants if grant not in (one, one.source)]
        if grant.kind == "table":
            paths = [grant.path] if grant.schema == DELTA else [table.path for table in grant.targets()]
            for source in share.of_kind("source", grant.schema):
                source.excluded |= {path.rpartition("/")[2] for path in paths if path.rpartition("/")[0] == source.path}
                source.maybe_excluded |= {path.rpartition("/")[2] for path in (*grant.paths, *(table.path for table in grant.relatives))}


@action(3)
def alter_table(world: World) -> None:
    share, grant = pick_grant(world, "table")
    change = draw_change(world, grant.terms, grant.table)
    request = {"alter": [{"schema": grant.schema, "name": grant.name, "options": options_of(change)}]}
    with editing(world, share, f"alter {grant} {options_of(change)}", request, replace(grant.terms, **change)) as is_accepted:
        if is_accepted:
            grant.alter(change, world.now)


@action(3)
def alter_schema(world: World) -> None:
    """Changes a source, and the tables that were added by name beside it."""
    share, source = pick_grant(world, "source")
    change = draw_change(world, source.terms, None)
    request = {"alter": [{"schema": source.schema, "options": options_of(change)}]}
    with editing(world, share, f"alter {source} {options_of(change)}", request) as is_accepted:
        for grant in share.grants:
            if is_accepted and grant.schema == source.schema:
                grant.alter(change, world.now)


@action(4)
def restrict_discovered(world: World) -> None:
    """The table then has options of its own, and still belongs to its source."""
    share, offer = world.pick((share, offer) for share in world.shares for offer in share.offers(world.tables)
                              if offer.grant.kind == "source" and offer.is_certain)
    source, table = offer.grant, offer.table
    changes = [{"columns": world.pick(COLUMN_LISTS)}, {"row_filter": draw_filter(world, table)}]
    change = world.pick(change for change in changes if replace(source.terms, **change) != source.terms)
    request = {"alter": [{"schema": source.schema, "name": offer.name, "options": options_of(change)}]}
    with editing(world, share, f"alter {source.schema}.{offer.name} {options_of(change)}", request) as is_accepted:
        if is_accepted:
            terms = replace(source.terms, **change)
            share.grants.append(Grant("table", source.schema, offer.name, table.bucket, table.path, terms, table,
                                      changed_at=world.now, history_set_at=source.history_set_at, source=source))


@action(1.5)
def toggle_exclusion(world: World) -> None:
    share, source = pick_grant(world, "source")
    name = world.pick(sorted(source.excluded) + [table.name for table in world.live(source.schema)])
    verb = "unexclude" if name in source.excluded else "exclude"
    with editing(world, share, f"{verb} {name} in {source}", {"alter": [{"schema": source.schema, verb: [name]}]}) as is_accepted:
        if is_accepted:
            source.excluded ^= {name}


@action(0.7)
def erase_copies(world: World) -> None:
    """They are written again when they are needed."""
    share = world.pick(world.shares)
    offer = world.pick(offer for offer in share.offers(world.tables) if offer.is_certain and offer.grant.terms.is_rewritten)
    with world.step(f"{share.name}: erase the copies of {offer.grant.schema}.{offer.name}"):
        world.accepted(world.server.admin("DELETE", f"/shares/{share.name}/schemas/{offer.grant.schema}/tables/{offer.name}/copies"))
        offer.table.revision += 1


@action(0.7)
def prepare_copies(world: World) -> None:
    """It changes nothing that anybody may read."""
    shares = world.pick(["*", "*", "off"])
    with world.step(f"prepare the copies of: {shares}"):
        checked(world.server.admin("PUT", "/config/delta_sharing.prepare_copies", {"value": shares}))
