"""Two owners edit the same shares. Each asks for a plan first, and sends the revision that it last saw."""

from dataclasses import dataclass
from typing import Any

from .access import Share
from .server import Credentials, checked, describe, succeeded
from .world import World

OWNERS = [Credentials("alice", "secret-of-alice"), Credentials("bob", "secret-of-bob")]


@dataclass(frozen=True)
class View:
    """What an owner had loaded."""

    revision: int
    config: Any
    # The share's edits and the world's epoch at that time.
    age: tuple[int, int]


def create_owners(world: World) -> None:
    for owner in OWNERS:
        checked(world.server.admin("PUT", f"/users/{owner.key}", {"policies": ["consoleAdmin"]}))
        checked(world.server.admin("POST", f"/users/{owner.key}/keys", {"accessKey": owner.key, "secretKey": owner.secret}))


def exported(world: World) -> Any:
    return checked(world.server.admin("GET", "/sharing/config")).json()


def load(world: World, share: Share) -> View:
    config = [one for one in exported(world)["shares"] if one["name"] == share.name]
    return View(checked(world.server.admin("GET", f"/shares/{share.name}")).json()["revision"], config, (share.n_edits, world.epoch))


def dry_run(world: World, method: str, path: str, body: Any = None) -> Any:
    """Returns the response with the plan."""
    before, response = exported(world), world.server.admin(method, f"/plan{path}", body)
    world.counts["dry runs"] += 1
    if exported(world) != before:
        world.report("dry-run-differs", f"the dry run of {method} {path} changed the configuration")
    return response


def expect_widening(world: World, plan: Any, gained: str) -> None:
    world.counts["dry runs that must widen"] += 1
    if not plan.json().get("widens"):
        world.report("widening-unreported", f"the dry run gave {describe(plan)} for {gained}")


def update(world: World, share: Share, request: Any) -> Any:
    """One of the owners saves an edit. After a conflict, it loads the share again, and saves once more."""
    path = f"/shares/{share.name}"
    owner, present = world.pick(OWNERS), load(world, share)
    share.views = dict.fromkeys(OWNERS, present) | share.views

    def save(view: View) -> Any:
        if world.chance(0.5):
            return world.server.admin("PATCH", path, request | {"basedOn": view.revision}, credentials=owner)
        return world.server.admin("PATCH", path, request, headers={"if-match": f'"{view.revision}"'}, credentials=owner)

    response = save(view := share.views[owner])
    if response.status == 412 and response.json()["error"]["code"] == "Changed":
        world.note(f"a conflict for {owner.key}")
        world.counts["conflicts"] += 1
        world.counts["conflicts that list the changes"] += bool(response.json()["error"].get("changes"))
        if load(world, share).config != present.config:
            world.report("stale-edit", f"the edit of {owner.key} conflicts, and has changed the share")
        # The store itself edits a share whose table it replaces by name.
        if (view.config, view.age) == (present.config, present.age) and not any(grant.predecessors for grant in share.grants):
            world.report("command-refused", f"nobody has edited the share since {owner.key} loaded it: {describe(response)}")
        response = save(present)
    elif view.age[0] < share.last_change:
        world.report("stale-edit", f"{owner.key} has missed an edit, and got {describe(response)}")
    note_edit(world, share, present, response)
    share.views[owner] = load(world, share)
    return response


def declare(world: World, share: Share, method: str, path: str, request: Any) -> Any:
    """Sends a declaration, which outdates the views of both owners."""
    before = load(world, share)
    response = world.server.admin(method, path, request)
    note_edit(world, share, before, response)
    return response


def note_edit(world: World, share: Share, before: View, response: Any) -> None:
    share.n_edits += succeeded(response)
    if load(world, share).config != before.config:
        share.last_change = share.n_edits
        if not succeeded(response):
            world.report("command-refused", f"the share has changed nevertheless: {describe(response)}")
