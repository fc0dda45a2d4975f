"""Draws the events of one seed, and the runs of consumers between them."""

from collections import Counter
from contextlib import suppress

from ..data import DELTA, ICEBERG, SSE_S3
from ..world import NotApplicable, World
from . import events
from .consumers import CONSUMERS, SHARE, VersionPoller
from .events import EVENTS
from .pipeline import Job, Pipeline

NAMES = [*CONSUMERS, *(event.__name__ for event in EVENTS)]


def advance(line: Pipeline, rate: float) -> None:
    world = line.world
    runs = [(job, world.pick([0, 1, 1, 1, 2, None]), world.pick([1, 1, 2, 3]), world.chance(0.4))
            for job in line.jobs if world.chance(rate)]
    words = [f"{job.consumer.kind} " + ("to the end" if batches is None else f"{batches}×{files} files{' and crashes' * crashes}")
             for job, batches, files, crashes in runs]
    if runs:
        with world.step(f"read: {', '.join(words)}"):
            for run in runs:
                line.run(*run)


def run_streams(world: World, counts: Counter[str], n_steps: int, only: frozenset[str]) -> None:
    """If `only` names consumers, there are no others. If it names events, there are those and appends."""
    world.encryptions = [world.pick([None, None, SSE_S3])]
    line = Pipeline(world, world.pick(["day", "day", "region", "tenant"]))
    options = {name: value for change in events.draw_options(line)[:3] if world.chance(0.45) for name, value in change.items() if value}
    line.share([format := world.pick([DELTA, ICEBERG])], 4, options)
    common = line.new_token() if world.chance(0.3) else None
    consumers = CONSUMERS | ({"poller": VersionPoller} if world.seed % 3 == 0 else {})
    for kind in sorted(only & CONSUMERS.keys()) or CONSUMERS:
        line.jobs.append(Job(consumers[kind](world, kind, format, common or line.new_token())))
    line.observe()
    possible = {event: rate for event, (rate, _) in EVENTS.items() if world.server.peers or event not in events.NEED_CLUSTER}
    drawn = [event for event in EVENTS if event.__name__ in only] or [
        event for event, rate in possible.items() if (world.chance(rate) if rate else world.seed % 4 == 0)]
    weights = {event: EVENTS[event][1] for event in [events.append, *drawn]}
    advance(line, 0.9)
    while world.now < n_steps:
        event = world.rng.choices(list(weights), list(weights.values()))[0]
        with suppress(NotApplicable):
            event(line)
            counts[event.__name__] += 1
            advance(line, 0.35)
    events.release(line)
    line.drain()
    line.drain()
    for path in f"/shares/{SHARE}", *(f"/recipients/{name}" for name in line.recipients):
        line.admin("DELETE", path)
