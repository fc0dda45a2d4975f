"""Draws and runs the actions of one seed."""

import shutil
import tempfile
import traceback
from collections import Counter
from collections.abc import Callable
from contextlib import ExitStack, closing
from dataclasses import dataclass, field
from pathlib import Path

from .actions import ACTIONS, Action
from .data import DATA, DELTA, ICEBERG, KMS_KEYS, SSE_S3, VAULT, WAREHOUSE
from .invariants import invariants
from .invariants.storage import listing
from .owners import create_owners
from .server import Server, checked
from .violations import Violated, Violation
from .world import NotApplicable, World

# Of a panic in a log, its message and the start of its backtrace.
PANIC_LINES = 40
# The multiples of this get the actions of replication and of LDAP, which take several times as long as the others.
REPLICATED_EVERY = 4
# The multiples of this get shares with a rule for each recipient, and the seeds after those get the actions of `tenants`.
RULES_EVERY = 3
# The remaining seeds end with this many rounds of changes to a shared view, each followed by another action.
VIEW_ROUNDS = 4
# The multiples of this get recovery windows and restores.
RECOVERY_EVERY = 2
# The multiples of this get Delta entries, and users with grants.
STAFF_EVERY = 5


@dataclass
class Outcome:
    seed: int
    steps: list[str] = field(default_factory=list)
    violations: list[Violation] = field(default_factory=list)
    actions: Counter[str] = field(default_factory=Counter)
    counts: Counter[str] = field(default_factory=Counter)
    # The server's drive and log, if they were kept.
    home: Path | None = None


# Takes the steps of a seed, and counts its actions.
Scenario = Callable[[World, Counter[str]], None]


def run_seeds(seeds: list[int], n_nodes: int, scenario: Scenario, folder: Path, preload: Path, ignored: frozenset[str],
              keep: bool, has_small_drives: bool) -> list[Outcome]:
    """They share a server, which is emptied in between. The next seed gets a new one after a violation, a standby or a restore."""
    outcomes: list[Outcome] = []
    while waiting := seeds[len(outcomes):]:
        home = Path(tempfile.mkdtemp(prefix=f"seed-{waiting[0]}-", dir=folder))
        with closing(Server(home, preload, n_nodes)) as server:
            if has_small_drives:
                server.use_small_drives()
            for seed in waiting:
                outcomes.append(run_seed(seed, server, scenario, ignored))
                if outcomes[-1].violations or not server.is_reusable:
                    break
        if keep and outcomes[-1].violations:
            outcomes[-1].home = home
        else:
            shutil.rmtree(home)
    return outcomes


def delete_buckets(server: Server) -> None:
    checked(server.catalog("DELETE", f"/warehouses/{WAREHOUSE}", query={"force": "true", "preserve-bucket": "false"}))
    for key in listing(server, DATA):
        checked(server.signed("DELETE", f"/{DATA}/{key}"))
    for bucket in DATA, VAULT:
        checked(server.signed("DELETE", f"/{bucket}"))


def run_seed(seed: int, server: Server, scenario: Scenario, ignored: frozenset[str]) -> Outcome:
    """Runs a seed to its end, or until a step has violated an invariant."""
    home, outcome, cleanup = server.home, Outcome(seed), ExitStack()
    try:
        if server.process:
            delete_buckets(server)
        elif not server.try_start():
            raise RuntimeError("the server refuses to start")
        world = World(seed, server, ignored, cleanup)
        outcome.steps, outcome.violations, outcome.counts = world.steps, world.violations, world.counts
        scenario(world, outcome.actions)
        server.is_reusable &= len(world.sites) == 1
        if any(b"panicked" in log.read_bytes() for log in home.rglob(server.log_file.name)):
            raise RuntimeError("a server's log has a panic")
    except Violated:
        pass
    except Exception as error:
        frames = [frame for frame in traceback.extract_tb(error.__traceback__) if frame.filename.startswith(str(Path(__file__).parent))]
        places = [f"    {Path(frame.filename).name}:{frame.lineno} {frame.name}" for frame in frames]
        log = [line for file in sorted(home.rglob(server.log_file.name)) for line in file.read_text(errors="replace").splitlines()]
        problems = [line for line in log if " ERROR " in line or line.startswith("error")][-3:]
        panic = next((log[at:at + PANIC_LINES] for at, line in enumerate(log) if "panicked" in line), [])
        outcome.violations.append(Violation("aborted", "\n".join([repr(error), *places, *problems, *panic])))
    finally:
        cleanup.close()
    return outcome


def draw_weights(world: World, actions: list[Action]) -> list[float]:
    """A seed leaves some actions out and favours others, so that those meet often. It may be mostly about shares, or storage."""
    shares, storage = {"operator": 0.05, "jobs": 0.05, "owner": 0.7}, {"operator": 0.6, "jobs": 0.7, "owner": 0.2, "apply": 0.2}
    rates = world.pick([shares, shares, storage, {}])
    is_drawn = [world.chance(rates.get(action.name.partition(".")[0], 0.5)) for action in actions]
    return [action.weight * (world.pick([1, 1, 4]) if drawn else action.is_basic) for action, drawn in zip(actions, is_drawn, strict=True)]


def run_actions(world: World, counts: Counter[str], n_steps: int) -> None:
    world.invariants = invariants(world)
    world.formats = world.pick([[DELTA], [ICEBERG], [ICEBERG], [DELTA, ICEBERG]])
    if world.seed % STAFF_EVERY == 0:
        world.formats = [DELTA, ICEBERG]
    world.encryptions = world.pick([[None], [None], [None, SSE_S3], [None, SSE_S3, *KMS_KEYS], [None, *KMS_KEYS]])
    for name in KMS_KEYS:
        if name in world.encryptions:
            checked(world.server.admin("PUT", f"/kms/keys/{name}"))
    create_owners(world)
    is_replicated = world.seed % REPLICATED_EVERY == 0
    actions = [action for action in ACTIONS if is_replicated or not action.name.startswith(("replication.", "directory."))]
    actions = [action for action in actions if world.seed % RULES_EVERY == 0 or not action.name.startswith("rules.")]
    actions = [action for action in actions if world.seed % RULES_EVERY == 1 or not action.name.startswith("tenants.")]
    actions = [action for action in actions if world.seed % RECOVERY_EVERY == 0 or not action.name.startswith("recovery.")]
    actions = [action for action in actions if world.seed % STAFF_EVERY == 0 or not action.name.startswith("staff.")]
    of_views = [action for action in actions if action.name.startswith("views.") and world.seed % RULES_EVERY == 2]
    actions = [action for action in actions if not action.name.startswith("views.")]
    weights = draw_weights(world, actions)
    named = {action.name: action for action in ACTIONS}
    opening = ["writer.create_table", *["writer.create_table"] * world.chance(0.7), "owner.create_share",
               *["owner.add_source"] * world.chance(0.6), *["owner.add_table"] * world.chance(0.7)]
    if world.seed % STAFF_EVERY == 0:
        opening += ["staff.register", "staff.grant", "staff.grant"]
    for name in opening:
        perform(world, named[name], counts)
    # The limit ends a seed in which no action applies any more.
    for _ in range(100 * n_steps):
        if world.now >= n_steps:
            break
        perform(world, world.rng.choices(actions, weights)[0], counts)
    if world.seed % RULES_EVERY == 0:
        perform(world, named["rules.share_by_rule"], counts)
    for action in actions:
        if action.name.startswith(("directory.", "staff.", "tenants.", "recovery.restore")) and not counts[action.name]:
            perform(world, action, counts)
    for _ in range(VIEW_ROUNDS if of_views else 0):
        change_view(world, of_views, counts)
        perform(world, world.rng.choices(actions, weights)[0], counts)
    if is_replicated:
        for name in "add_standby", "verify", world.pick(["switchover", "promote"]):
            perform(world, named[f"replication.{name}"], counts)
            if name == "add_standby":
                perform(world, named["recovery.restore_object"], counts)
        perform(world, named["directory.sign_in"], counts)
    change_view(world, of_views, counts)
    with world.step("read everything again"):
        world.epoch += 1
        logs = b"".join(server.log_file.read_bytes() for server in world.sites)
        world.counts["comparisons of listings"] += logs.count(b"comparing listings")


def change_view(world: World, actions: list[Action], counts: Counter[str]) -> None:
    for action in world.rng.choices(actions, [action.weight for action in actions], k=2) if actions else []:
        perform(world, action, counts)


def perform(world: World, action: Action, counts: Counter[str]) -> None:
    before = world.now
    try:
        action.perform(world)
    except NotApplicable:
        pass
    finally:
        counts[action.name] += world.now > before
