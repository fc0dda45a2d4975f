"""Runs one seed after another until they have taken a total time. Other options go to run.py.

A series resumes as long as the binary, the tests and those options are the same.
"""

import argparse
import hashlib
import json
import os
import subprocess
import sys
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import NamedTuple

TESTS = Path(__file__).resolve().parents[1]
# Of one invocation. Each failed run keeps its drives.
FAILURES_MAX = 3


class Result(NamedTuple):
    seed: int
    seconds: float
    passed: bool
    summary: str


def fingerprint(options: list[str]) -> str:
    sources = [path for part in ("chaos", "model", "harness") for path in (TESTS / part).rglob("*") if path.suffix in (".py", ".toml")]
    digest = hashlib.sha256(repr([options, os.environ.get("LAKEPORT_OLD_BIN")]).encode())
    for path in Path(os.environ["LAKEPORT_BIN"]), *sorted(sources):
        digest.update(path.read_bytes())
    return digest.hexdigest()[:12]


def run_seed(folder: Path, options: list[str], seed: int) -> Result:
    log, began = folder / f"seed-{seed}.log", time.monotonic()
    with log.open("wb") as output:
        done = subprocess.run([sys.executable, TESTS / "chaos/run.py", *options, "--seed", str(seed)], stdout=output, stderr=output)
    return Result(seed, time.monotonic() - began, done.returncode == 0, log.read_text(errors="replace").strip().rpartition("\n")[2])


def run_series(file: Path, total_s: float, run: Callable[[int], Result]) -> list[Result]:
    """The results so far, with those that the file already had. An interrupted seed leaves none."""
    file.touch()
    results, n_failures = [Result(**json.loads(line)) for line in file.read_text().splitlines()], 0
    while sum(result.seconds for result in results) < total_s and n_failures < FAILURES_MAX:
        results.append(result := run(len(results) + 1))
        n_failures += not result.passed
        with file.open("a") as output:
            print(json.dumps(result._asdict()), file=output)
        print(f"seed {result.seed} {'passed' if result.passed else 'FAILED'}: {result.summary}", flush=True)
    return results


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, allow_abbrev=False)
    parser.add_argument("--minutes", type=float, required=True, help="the total time, with each seed's set-up and final checks")
    parser.add_argument("--results", type=Path, default=Path.home() / ".cache/lakeport-chaos", help="gets a folder for each series")
    args, options = parser.parse_known_args()
    folder = args.results / fingerprint(options)
    folder.mkdir(parents=True, exist_ok=True)
    print(f"Results and output: {folder}", flush=True)
    results = run_series(folder / "results.jsonl", args.minutes * 60, partial(run_seed, folder, options))
    failed = [result.seed for result in results if not result.passed]
    # In pytest's format, which release_check.py reads.
    print(f"{len(results) - len(failed)} passed, {len(failed)} failed in {sum(result.seconds for result in results):.0f}s")
    sys.exit(f"failed seeds: {failed}" if failed else 0)


if __name__ == "__main__":
    main()
