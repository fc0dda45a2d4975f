"""Runs the mixed load without faults and without scraping metrics, and checks that memory and descriptors stay flat."""

import argparse
import os
import resource
import shutil
import sys
import tempfile
import time
from dataclasses import dataclass
from pathlib import Path
from statistics import median

import judge
from harness import processes
from run import set_apart
from topology import TOPOLOGIES

SAMPLE_EVERY_S = 5
ROUND_S = 60
# After each round. All are printed at the end.
FINDINGS_SHOWN = 3
# Caches fill up to their budgets, so the budgets must be small enough to fill in the first third of a run.
MEMORY = "128MiB"
# The same for the files that RocksDB and the drives keep open, which are parts of this limit.
OPEN_FILES = 1024
# How far the last third of a run may be above the middle third.
GROWTH_MAX = 1.1


@dataclass(frozen=True)
class Usage:
    memory_mib: float
    descriptors: float


def usage_of(pid: int) -> Usage:
    return Usage(processes.memory_bytes(pid, "RssAnon") / 2**20, len(os.listdir(f"/proc/{pid}/fd")))


def thirds(values: list[float]) -> list[float]:
    """The median of each third."""
    return [median(values[len(values) * n // 3:len(values) * (n + 1) // 3]) for n in range(3)]


def is_flat(values: list[float]) -> bool:
    _, middle, last = thirds(values)
    return last <= middle * GROWTH_MAX


def soak(args: argparse.Namespace, home: Path) -> list[str]:
    """Returns what is wrong."""
    from rounds import Run  # It reads LAKEPORT_BIN when imported.

    run = Run(args, home)
    nodes = run.cluster.nodes
    samples: dict[str, list[Usage]] = {node.name: [] for node in nodes}
    wrong: list[str] = []
    for node in nodes:
        node.env["LAKEPORT_MEMORY"] = MEMORY
    resource.setrlimit(resource.RLIMIT_NOFILE, (OPEN_FILES, OPEN_FILES))
    try:
        run.prepare()
        pids = {node.name: node.process.pid for node in nodes}
        until = time.monotonic() + args.seconds
        while time.monotonic() < until:
            began = run.history.now()
            for _ in range(ROUND_S // SAMPLE_EVERY_S):
                time.sleep(SAMPLE_EVERY_S)
                for name, pid in pids.items():
                    samples[name].append(usage_of(pid))
            with run.load.held():
                run.judge()
                if run.findings:
                    shutil.copy(run.history.path, home / f"history-{run.number}.jsonl")
                wrong += map(judge.show, run.findings)
                for finding in run.findings[:FINDINGS_SHOWN]:
                    print(judge.show(finding), flush=True)
                requests = [operation for operation in run.history.operations() if operation["start"] >= began and "client" in operation]
                slowest = max(requests, key=lambda operation: operation["end"] - operation["start"])
                run.begin()
            latest = "; ".join(f"{name} {seen[-1].memory_mib:.0f} MiB, {seen[-1].descriptors} files" for name, seen in samples.items())
            print(f"{run.lasted() / 60:.0f} min, {run.history.count} operations, {len(wrong)} findings, "
                  f"slowest {slowest['op']} {slowest['end'] - slowest['start']:.1f} s: {latest}", flush=True)
        run.load.stop()
    finally:
        run.close()
    for name, seen in samples.items():
        for what, values in (("MiB", [s.memory_mib for s in seen]), ("descriptors", [s.descriptors for s in seen])):
            print(f"{name}, {what} by third: {', '.join(f'{value:.0f}' for value in thirds(values))}")
            if not is_flat(values):
                wrong.append(f"{name}: {what} keep growing")
    return wrong


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seconds", type=int, default=1800, help="length of the run (default: 1800)")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--topology", choices=TOPOLOGIES, default="4x4", help="nodes x drives (default: 4x4)")
    parser.add_argument("--pause", type=float, default=0, help="seconds that a client waits between operations (default: 0)")
    parser.set_defaults(scenario="kill", loopback=True)
    home = Path(tempfile.mkdtemp(prefix="lakeport-soak-"))
    args = parser.parse_args()
    set_apart(home / "clients.log")
    if wrong := soak(args, home):
        sys.exit("\n".join([*wrong, f"history, logs and drives are in {home}"]))
    shutil.rmtree(home)


if __name__ == "__main__":
    main()
