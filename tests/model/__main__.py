"""Runs seeds in parallel against the binary in LAKEPORT_BIN, prints those that fail, and sums up."""

import argparse
import logging
import multiprocessing
import os
import resource
import sys
import time
import warnings
from collections import Counter
from concurrent.futures import ProcessPoolExecutor
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory

from harness.movable_clock import workers_with_clocks
from harness.overhead import trust_one_certificate

from .actions import ACTIONS
from .defaults import events as defaults
from .faults import sequence as faults
from .sequence import Outcome, Scenario, run_actions, run_seeds
from .server import build_preload
from .streams.events import EVENTS
from .streams.sequence import NAMES, run_streams
from .streams.spark import run_spark
from .violations import KINDS
from .widenings import events as widenings

STEPS = 25
# With --streams. Few enough that the workers end at about the same time.
SEEDS_PER_SERVER = 10


def seeds(text: str) -> list[int]:
    ranges = (part.partition("..") for part in text.split(","))
    return [seed for first, _, last in ranges for seed in range(int(first), int(last or first) + 1)]


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m model", description=__doc__)
    parser.add_argument("--seeds", type=seeds, required=True, help="such as 7, 1..500 or 3,8")
    parser.add_argument("--steps", type=int, default=STEPS, help="steps of each seed (default: %(default)s)")
    parser.add_argument("--jobs", type=int, default=2 * len(os.sched_getaffinity(0)), help="seeds at once (default: two for each CPU)")
    parser.add_argument("--ignore", action="append", default=[], choices=KINDS, metavar="KIND",
                        help="go on after violations of this kind, to look past a known fault (repeatable)")
    parser.add_argument("--keep", type=Path, metavar="FOLDER", help="keep the drive and log of failed seeds there")
    parser.add_argument("--verbose", action="store_true", help="also print the steps of seeds that pass")
    mode = parser.add_mutually_exclusive_group()
    mode.add_argument("--access", action="store_true", help="test that only planned widenings give a recipient more, instead of protection")
    mode.add_argument("--defaults", action="store_true", help="test that a share without options gives only the present rows and columns")
    mode.add_argument("--streams", action="store_true", help="test consumers that keep checkpoints, instead of protection")
    mode.add_argument("--spark", action="store_true", help="the same with real Spark, and a fixed sequence of events")
    mode.add_argument("--faults", action="store_true", help="test that no tolerated fault shortens a recovery window or a stream")
    events = [event.__name__ for event in (*widenings.WEIGHTS, *defaults.WEIGHTS)]
    names = list(dict.fromkeys([*NAMES, *faults.NAMES, *events, "fail_over"]))
    parser.add_argument("--only", action="append", default=[], choices=names, metavar="NAME",
                        help=f"in those modes, leave out the other consumers or events (repeatable): {', '.join(names)}")
    parser.add_argument("--nodes", type=seeds, default=[1], help="in those modes, the sizes of the store, such as 1,4 (default: 1)")
    options = parser.parse_args()
    takes_nodes = options.streams or options.spark or options.faults
    if not takes_nodes and ((options.only and not (options.access or options.defaults)) or options.nodes != [1]):
        parser.error("--nodes needs --streams, --spark or --faults, and --only needs one of them, --access or --defaults")
    if options.faults and not set(options.nodes) <= {1, 4}:
        parser.error("--faults needs 1 or 4 nodes")
    return options


def scenario(options: argparse.Namespace) -> Scenario:
    if options.access:
        return partial(widenings.run_widenings, n_steps=options.steps, only=frozenset(options.only))
    if options.defaults:
        return partial(defaults.run_defaults, n_steps=options.steps, only=frozenset(options.only))
    if options.faults:
        return partial(faults.run_faults, n_steps=options.steps, only=frozenset(options.only))
    if options.spark:
        return partial(run_spark, only=frozenset(options.only))
    if options.streams:
        return partial(run_streams, n_steps=options.steps, only=frozenset(options.only))
    return partial(run_actions, n_steps=options.steps)


def print_outcome(outcome: Outcome, n_nodes: int, options: argparse.Namespace) -> None:
    print(f"\nseed {outcome.seed} {'FAILED' if outcome.violations else 'passed'}" + f" on {n_nodes} nodes" * (n_nodes > 1))
    for number, step in enumerate(outcome.steps, 1):
        print(f"{number:4}. {step}")
    for kind in dict.fromkeys(violation.kind for violation in outcome.violations):
        first, *others = (violation.detail for violation in outcome.violations if violation.kind == kind)
        print(f"  {kind}: {first}{f' (and {len(others)} more)' if others else ''}")
    if outcome.violations:
        flags = [f"--steps {options.steps}"] * (options.steps != STEPS) + [f"--ignore {kind}" for kind in options.ignore]
        flags += ["--access"] * options.access + ["--defaults"] * options.defaults + ["--faults"] * options.faults
        flags += ["--streams"] * options.streams + [f"--only {name}" for name in options.only] + [f"--nodes {n_nodes}"] * (n_nodes > 1)
        target = "spark-streams" if options.spark else "model"
        print(f"  repeat it with: make {target} SEEDS={outcome.seed}" + (f" MODEL='{' '.join(flags)}'" if flags else ""))
    if outcome.home:
        print(f"  its drive and log are in {outcome.home}")
    sys.stdout.flush()


def print_summary(outcomes: list[Outcome], names: list[str], seconds: float) -> None:
    actions, counts = sum((one.actions for one in outcomes), Counter()), sum((one.counts for one in outcomes), Counter())
    if actions:
        print("\nactions:", ", ".join(f"{name} {actions[name]}" for name in names))
    print("checks:", ", ".join(f"{count} {name}" for name, count in sorted(counts.items())))
    for kind, meaning in KINDS.items():
        if failed := [str(one.seed) for one in outcomes if any(violation.kind == kind for violation in one.violations)]:
            print(f"{kind} ({meaning}): seeds {','.join(failed)}")
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    print(f"{len(outcomes)} seeds, {sum(len(one.steps) for one in outcomes)} steps, {sum(bool(one.violations) for one in outcomes)} failed;"
          f" {seconds:.0f} s, {(usage.ru_utime + usage.ru_stime) / len(outcomes):.1f} CPU-seconds a seed")


def main() -> int:
    options, began, outcomes = arguments(), time.monotonic(), []
    warnings.simplefilter("ignore")
    logging.getLogger("pyiceberg").setLevel(logging.ERROR)
    # Flushes cost nothing in memory, and no step cuts the power.
    memory = "/dev/shm" if os.access("/dev/shm", os.W_OK) else None
    with TemporaryDirectory(prefix="lakeport-model-") as build, TemporaryDirectory(prefix="lakeport-model-", dir=memory) as work:
        trust_one_certificate(Path(build, "certificates"))
        os.environ |= {"AWS_EC2_METADATA_DISABLED": "true", "PYTHONWARNINGS": "ignore"}
        if options.keep:
            options.keep.mkdir(parents=True, exist_ok=True)
        run = partial(run_seeds, scenario=scenario(options), folder=(options.keep or Path(work)).resolve(),
                      preload=build_preload(Path(build)), ignored=frozenset(options.ignore), keep=bool(options.keep),
                      has_small_drives=options.faults)
        size = SEEDS_PER_SERVER if options.streams else 1
        groups = [(options.seeds[n:n + size], n_nodes) for n_nodes in options.nodes for n in range(0, len(options.seeds), size)]
        n_workers = 1 if options.spark else min(options.jobs, len(groups))
        if options.streams or options.spark:
            pool = workers_with_clocks(n_workers, Path(build))
        else:
            pool = ProcessPoolExecutor(n_workers, multiprocessing.get_context("fork"))
        with pool:
            for (_, n_nodes), results in zip(groups, pool.map(run, *zip(*groups, strict=True)), strict=True):
                outcomes += results
                for outcome in results:
                    if outcome.violations or options.verbose:
                        print_outcome(outcome, n_nodes, options)
    events = widenings.EVENTS if options.access else list(defaults.WEIGHTS) if options.defaults else EVENTS if options.streams else []
    names = faults.NAMES if options.faults else [event.__name__ for event in events] or [action.name for action in ACTIONS]
    print_summary(outcomes, names, time.monotonic() - began)
    return int(any(outcome.violations for outcome in outcomes))


if __name__ == "__main__":
    sys.exit(main())
