"""Draws and runs the actions of one seed."""

import shutil
import tempfile
import traceback
from collections import Counter
from contextlib import ExitStack
from dataclasses import dataclass, field
from pathlib import Path

from .actions import ACTIONS, Action
from .data import DELTA, ICEBERG, KMS_KEYS, SSE_S3
from .invariants import invariants
from .server import Server, checked
from .violations import Violated, Violation
from .world import REPLICATION, NotApplicable, World

# The multiples of this get the actions of replication, which take several times as long as the others.
REPLICATED_EVERY = 4
# The multiples of this get shares with a rule for each recipient.
RULES_EVERY = 3


@dataclass
class Outcome:
    seed: int
    steps: list[str] = field(default_factory=list)
    violations: list[Violation] = field(default_factory=list)
    actions: Counter[str] = field(default_factory=Counter)
    counts: Counter[str] = field(default_factory=Counter)
    # The server's drive and log, if they were kept.
    home: Path | None = None


def run_seed(seed: int, n_steps: int, folder: Path, preload: Path, ignored: frozenset[str] = frozenset(), keep: bool = False) -> Outcome:
    """Runs a seed on a new server until it has taken `n_steps`, or one has violated an invariant."""
    home = Path(tempfile.mkdtemp(prefix=f"seed-{seed}-", dir=folder))
    server, outcome, cleanup = Server(home, preload), Outcome(seed), ExitStack()
    cleanup.callback(server.close)
    try:
        if not server.try_start():
            raise RuntimeError("the server refuses to start")
        world = World(seed, server, ignored, cleanup)
        world.invariants = invariants(world)
        outcome.steps, outcome.violations, outcome.counts = world.steps, world.violations, world.counts
        run_actions(world, n_steps, outcome.actions)
    except Violated:
        pass
    except Exception as error:
        frames = [frame for frame in traceback.extract_tb(error.__traceback__) if frame.filename.startswith(str(Path(__file__).parent))]
        places = [f"    {Path(frame.filename).name}:{frame.lineno} {frame.name}" for frame in frames]
        log = [line for file in sorted(home.rglob(server.log_file.name)) for line in file.read_text(errors="replace").splitlines()]
        problems = [line for line in log if " ERROR " in line or "panic" in line or line.startswith("error")]
        outcome.violations.append(Violation("aborted", "\n".join([repr(error), *places, *problems[-3:]])))
    finally:
        cleanup.close()
    if keep and outcome.violations:
        outcome.home = home
    else:
        shutil.rmtree(home)
    return outcome


def draw_weights(world: World, actions: list[Action]) -> list[float]:
    """A seed leaves some actions out and favours others, so that those meet often. It may be mostly about shares, or storage."""
    shares, storage = {"operator": 0.05, "jobs": 0.05, "owner": 0.7}, {"operator": 0.6, "jobs": 0.7, "owner": 0.2, "apply": 0.2}
    rates = world.pick([shares, shares, storage, {}])
    is_drawn = [world.chance(rates.get(action.name.partition(".")[0], 0.5)) for action in actions]
    return [action.weight * (world.pick([1, 1, 4]) if drawn else action.is_basic) for action, drawn in zip(actions, is_drawn, strict=True)]


def run_actions(world: World, n_steps: int, counts: Counter[str]) -> None:
    world.formats = world.pick([[DELTA], [ICEBERG], [ICEBERG], [DELTA, ICEBERG]])
    world.encryptions = world.pick([[None], [None], [None, SSE_S3], [None, SSE_S3, *KMS_KEYS], [None, *KMS_KEYS]])
    for name in KMS_KEYS:
        if name in world.encryptions:
            checked(world.server.admin("PUT", f"/kms/keys/{name}"))
    actions = [action for action in ACTIONS if not action.is_recent or world.feature_level >= action.level]
    is_replicated = world.seed % REPLICATED_EVERY == 0 and world.feature_level >= REPLICATION
    actions = [action for action in actions if is_replicated or not action.name.startswith("replication.")]
    actions = [action for action in actions if world.seed % RULES_EVERY == 0 or not action.name.startswith("rules.")]
    weights = draw_weights(world, actions)
    named = {action.name: action for action in ACTIONS}
    opening = ["writer.create_table", *["writer.create_table"] * world.chance(0.7), "owner.create_share",
               *["owner.add_source"] * world.chance(0.6), *["owner.add_table"] * world.chance(0.7)]
    for name in opening:
        perform(world, named[name], counts)
    # The limit ends a seed in which no action applies any more.
    for _ in range(100 * n_steps):
        if world.now >= n_steps:
            break
        perform(world, world.rng.choices(actions, weights)[0], counts)
    if world.seed % RULES_EVERY == 0:
        perform(world, named["rules.share_by_rule"], counts)
    if is_replicated:
        for name in "add_standby", "verify", world.pick(["switchover", "promote"]):
            perform(world, named[f"replication.{name}"], counts)
    with world.step("read everything again"):
        world.epoch += 1
        logs = b"".join(server.log_file.read_bytes() for server in world.sites)
        world.counts["comparisons of listings"] += logs.count(b"comparing listings")
        if b"panicked" in logs:
            raise RuntimeError("a server's log has a panic")


def perform(world: World, action: Action, counts: Counter[str]) -> None:
    before = world.now
    try:
        world.require(world.feature_level >= action.level)
        action.perform(world)
    except NotApplicable:
        pass
    finally:
        counts[action.name] += world.now > before
