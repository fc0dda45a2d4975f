"""Runs seeds in parallel against the binary in LAKEPORT_BIN, prints those that fail, and sums up."""

import argparse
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

import certifi

from .actions import ACTIONS
from .sequence import Outcome, run_seed
from .server import build_preload
from .violations import KINDS

STEPS = 25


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
    return parser.parse_args()


def print_outcome(outcome: Outcome, options: argparse.Namespace) -> None:
    print(f"\nseed {outcome.seed} {'FAILED' if outcome.violations else 'passed'}")
    for number, step in enumerate(outcome.steps, 1):
        print(f"{number:4}. {step}")
    for kind in dict.fromkeys(violation.kind for violation in outcome.violations):
        first, *others = (violation.detail for violation in outcome.violations if violation.kind == kind)
        print(f"  {kind}: {first}{f' (and {len(others)} more)' if others else ''}")
    if outcome.violations:
        flags = [f"--steps {options.steps}"] * (options.steps != STEPS) + [f"--ignore {kind}" for kind in options.ignore]
        print(f"  repeat it with: make model SEEDS={outcome.seed}" + (f" MODEL='{' '.join(flags)}'" if flags else ""))
    if outcome.home:
        print(f"  its drive and log are in {outcome.home}")
    sys.stdout.flush()


def print_summary(outcomes: list[Outcome], seconds: float) -> None:
    actions, counts = sum((one.actions for one in outcomes), Counter()), sum((one.counts for one in outcomes), Counter())
    print("\nactions:", ", ".join(f"{action.name} {actions[action.name]}" for action in ACTIONS))
    print("checks:", ", ".join(f"{count} {name}" for name, count in sorted(counts.items())))
    for kind, meaning in KINDS.items():
        if failed := [str(one.seed) for one in outcomes if any(violation.kind == kind for violation in one.violations)]:
            print(f"{kind} ({meaning}): seeds {','.join(failed)}")
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    print(f"{len(outcomes)} seeds, {sum(len(one.steps) for one in outcomes)} steps, {sum(bool(one.violations) for one in outcomes)} failed;"
          f" {seconds:.0f} s, {(usage.ru_utime + usage.ru_stime) / len(outcomes):.1f} CPU-seconds a seed")


def trust_one_certificate(folder: Path) -> None:
    """deltalake parses all trusted certificates for each client that it makes, and the CLI needs one. Nothing here uses TLS."""
    folder.mkdir()
    (folder / "one.pem").write_text("".join(certifi.contents().partition("-----END CERTIFICATE-----\n")[:2]))
    os.environ |= {"SSL_CERT_FILE": str(folder / "one.pem"), "SSL_CERT_DIR": str(folder)}


def main() -> int:
    options, began, outcomes = arguments(), time.monotonic(), []
    warnings.simplefilter("ignore")
    # Flushes cost nothing in memory, and no step cuts the power.
    memory = "/dev/shm" if os.access("/dev/shm", os.W_OK) else None
    with TemporaryDirectory(prefix="lakeport-model-") as build, TemporaryDirectory(prefix="lakeport-model-", dir=memory) as work:
        trust_one_certificate(Path(build, "certificates"))
        os.environ["AWS_EC2_METADATA_DISABLED"] = "true"
        if options.keep:
            options.keep.mkdir(parents=True, exist_ok=True)
        run = partial(run_seed, n_steps=options.steps, folder=(options.keep or Path(work)).resolve(), preload=build_preload(Path(build)),
                      ignored=frozenset(options.ignore), keep=bool(options.keep))
        with ProcessPoolExecutor(min(options.jobs, len(options.seeds)), multiprocessing.get_context("fork")) as pool:
            for outcome in pool.map(run, options.seeds):
                outcomes.append(outcome)
                if outcome.violations or options.verbose:
                    print_outcome(outcome, options)
    print_summary(outcomes, time.monotonic() - began)
    return int(any(outcome.violations for outcome in outcomes))


if __name__ == "__main__":
    sys.exit(main())
