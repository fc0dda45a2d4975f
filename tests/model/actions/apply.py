"""The data owner manages shares and recipients with `apply`."""

import json
from dataclasses import replace
from typing import Any

from ..access import Grant, Share, options_of
from ..data import DATA, DELTA, WAREHOUSE
from ..server import checked, succeeded
from ..world import World
from .owner import describe_grant, draw_change, editing, new_source, new_table_grant, new_volume, source_config
from .registry import action


def share_config(name: str, grants: list[Grant]) -> dict[str, Any]:
    schemas: dict[str, dict[str, Any]] = {}
    for grant in grants:
        schema = schemas.setdefault(grant.schema, {"name": grant.schema, "tables": [], "volumes": []})
        if grant.kind == "source":
            schema["source"] = source_config(grant)
        elif grant.kind == "volume":
            schema["volumes"].append({"name": grant.name, "location": f"s3://{DATA}/{grant.path}"})
        elif table := grant.table:
            place = f"s3://{DATA}/{grant.path}" if table.format == DELTA else {
                "warehouse": WAREHOUSE, "namespace": table.parent, "table": table.name}
            schema["tables"].append({"name": grant.name, grant.schema: place, "options": options_of(grant.terms.changes())})
    return {"name": name, "schemas": list(schemas.values())}


def is_current(world: World, grant: Grant) -> bool:
    """Whether a file can name what it shares. It can't keep a start version without history."""
    table = grant.table
    is_there = not table or (table.is_live and (table.path == grant.path or not grant.terms.by_name))
    return is_there and grant.bucket is world.buckets[grant.bucket.name] and (grant.terms.history or not grant.terms.start)


@action(3)
def apply_edit(world: World) -> None:
    """Applies the model's share with one grant added, removed or changed."""
    share: Share = world.pick(world.shares)
    grants = [grant for grant in share.grants if is_current(world, grant)]
    verb, change = world.pick(["add", "add", "alter", "alter", "remove"]), {}
    if verb == "add":
        grant = world.pick([new_table_grant, new_table_grant, new_source, *[new_volume] * (DELTA in world.formats)])(world, share)
        grants.append(grant)
    elif verb == "remove":
        grants.remove(grant := world.pick(grants))
    else:
        # For a closed table it is open whether a file that repeats a restriction sets it again.
        grant = world.pick(grant for grant in grants if grant.kind != "volume" and not grant.closed and not grant.terms.start)
        change = draw_change(world, grant.terms, grant.table)
    changed = replace(grant, terms=replace(grant.terms, **change))
    config = share_config(share.name, [changed if one is grant else one for one in grants])
    doubt = replace(changed.terms, directory_access=True) if grant.kind == "volume" else changed.terms
    description = f"{verb} {describe_grant(changed)}, leaving {', '.join(map(str, grants))}"
    with editing(world, share, description, {"config": {"shares": [config]}}, doubt) as is_accepted:
        if is_accepted:
            share.grants = grants
            # The file lists each table by name.
            for one in grants:
                one.source = None
            if change:
                grant.alter({name: value for name, value in change.items() if value != getattr(grant.terms, name)}, world.now)


@action(1)
def apply_export(world: World) -> None:
    """It changes nothing, whatever has happened to the tables."""
    with world.step("apply: the exported configuration"):
        config = checked(world.server.admin("GET", "/sharing/config")).json()
        world.accepted(world.server.admin("POST", "/sharing/apply", {"config": config}), may_refuse=True)
        world.epoch += 1


def apply_file(world: World, config: dict[str, Any]) -> None:
    file = world.server.home / "apply.yaml"
    file.write_text(json.dumps(config).replace("null", ""))
    world.note(f"exit code {world.server.cli('apply', 'it', '-f', str(file), check=False).returncode}")


@action(1)
def apply_blank_key(world: World) -> None:
    """An unset template variable leaves a key without a value. That does not mean `no restriction`."""
    share = world.pick(share for share in world.shares if all(is_current(world, grant) for grant in share.grants))
    config = share_config(share.name, share.grants)
    entries = [entry for schema in config["schemas"] for entry in (*schema["tables"], schema.get("source")) if entry]
    keys = [(entry, key) for entry in entries for key in ("options", "exclude") if entry.get(key)]
    keys += [(entry["options"], key) for entry in entries for key in entry["options"]]
    holder, key = world.pick(keys)
    with world.step(f"apply: {share.name} with a blank `{key}` in place of {holder[key]}"):
        holder[key] = None
        apply_file(world, {"shares": [config]})
        world.epoch += 1


@action(0.3)
def apply_blank_recipient_key(world: World) -> None:
    share, name = world.pick(world.shares), f"outsider{world.now}"
    key, value = world.pick([("allowedAddresses", ["203.0.113.0/24"]), ("suspended", True)])
    with world.step(f"apply: a recipient of {share.name} with a blank `{key}` in place of {value}"):
        recipient = {"name": name, "shares": [share.name]}
        checked(world.server.admin("POST", "/recipients", recipient))
        token = checked(world.server.admin("POST", f"/recipients/{name}/tokens", {})).json()["profile"]["bearerToken"]
        checked(world.server.admin("PATCH", f"/recipients/{name}", {key: value}))
        apply_file(world, {"recipients": [recipient | {key: None}]})
        headers = {"authorization": f"Bearer {token}"}
        if succeeded(world.server.send("GET", f"/_delta-sharing/v1/shares/{share.name}/all-tables", headers=headers)):
            world.report("outsider-admitted", f"{name} lists the tables")
        checked(world.server.admin("DELETE", f"/recipients/{name}"))
