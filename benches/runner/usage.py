"""What servers and this process use during some work, by the kernel's counters."""

import time
from collections.abc import Callable, Iterable
from pathlib import Path

from harness.processes import cpu_seconds

from runner.context import Fault

Usage = dict[str, float]
# Servers below both rates have no background work left.
QUIET_CORES, QUIET_BYTES_PER_S = 0.5, 4e6
SETTLE_LIMIT_S = 60


def counters(pids: list[int]) -> Usage:
    io = [dict(line.split(": ") for line in Path(f"/proc/{pid}/io").read_text().splitlines()) for pid in pids]
    return {"seconds": time.perf_counter(), "server_cpu_seconds": sum(map(cpu_seconds, pids)), "client_cpu_seconds": time.process_time(),
            "drive_read_bytes": sum(int(of["read_bytes"]) for of in io), "drive_write_bytes": sum(int(of["write_bytes"]) for of in io),
            "loopback_bytes": int(Path("/proc/thread-self/net/dev").read_text().split(" lo:")[1].split()[0])}


def during(pids: list[int], work: Callable[[], object]) -> Usage:
    """If `work` returns a dict of counts, they are included."""
    before, counts = counters(pids), work()
    return {name: value - before[name] for name, value in counters(pids).items()} | (counts if isinstance(counts, dict) else {})


def total(parts: Iterable[Usage]) -> Usage:
    listed = list(parts)
    return {name: sum(part[name] for part in listed) for name in listed[0]}


def repeat(seconds: float, once: Callable[[], Usage]) -> Usage:
    """Sums runs until their measured time reaches `seconds`."""
    runs = [once()]
    while sum(run["seconds"] for run in runs) < seconds:
        runs.append(once())
    return total(runs) | {"runs": len(runs)}


def idle(pids: list[int], seconds: float) -> Usage:
    return during(pids, lambda: time.sleep(seconds))


def cores(used: Usage, of: str = "server") -> float:
    return used[f"{of}_cpu_seconds"] / used["seconds"]


def settle(pids: list[int], quiet_s: float = 0.5) -> Usage:
    """Waits until the servers have been quiet for so long, and returns what they used meanwhile."""
    waits: list[Usage] = []
    while len(waits) * quiet_s < SETTLE_LIMIT_S:
        waits.append(used := idle(pids, quiet_s))
        if cores(used) < QUIET_CORES and used["drive_read_bytes"] + used["drive_write_bytes"] < QUIET_BYTES_PER_S * max(quiet_s, 0.5):
            return total(waits)
    raise Fault(f"the servers are still busy after {SETTLE_LIMIT_S} s: {waits[-1]}")
