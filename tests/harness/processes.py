"""The CPU time and memory of a node, together with its worker processes."""

import contextlib
import os
import signal
import time
from pathlib import Path

# What reading about a process raises once it has ended.
ENDED = FileNotFoundError, ProcessLookupError


def workers(pid: int) -> list[int]:
    """The child processes of all its threads."""
    found: list[int] = []
    for task in Path(f"/proc/{pid}/task").iterdir():
        with contextlib.suppress(*ENDED):
            found += map(int, (task / "children").read_text().split())
    return found


def kill_workers(pid: int) -> None:
    for worker in workers(pid):
        with contextlib.suppress(*ENDED):
            os.kill(worker, signal.SIGKILL)


def cpu_seconds(pid: int) -> float:
    """Since its start, and with the workers that have ended."""
    while True:
        before, living = ended_workers_seconds(pid), 0.0
        for worker in workers(pid):
            with contextlib.suppress(OSError):
                living += own_seconds(worker)
        # Otherwise a worker has ended meanwhile, and may be counted twice or not at all.
        if ended_workers_seconds(pid) == before:
            return own_seconds(pid) + living + before


def own_seconds(pid: int) -> float:
    """Reads the clock that clock_getcpuclockid(3) names. The ticks of /proc are too coarse for idle servers."""
    return time.clock_gettime(~pid << 3 | 2)


def ended_workers_seconds(pid: int) -> float:
    fields = Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()
    return (int(fields[13]) + int(fields[14])) / os.sysconf("SC_CLK_TCK")


def memory_bytes(pid: int, field: str = "VmRSS") -> int:
    """Sums a field of /proc/PID/status. With `VmHWM` the peaks may be of different moments, and workers that have ended are missing."""
    total = status_bytes(pid, field)
    for worker in workers(pid):
        with contextlib.suppress(*ENDED):
            # The binary's pages are shared with the node, and count once.
            total += status_bytes(worker, field) - (0 if field == "RssAnon" else status_bytes(worker, "RssFile"))
    return total


def status_bytes(pid: int, field: str) -> int:
    lines = Path(f"/proc/{pid}/status").read_text().splitlines()
    return sum(int(line.split()[1]) << 10 for line in lines if line.startswith(f"{field}:"))


def reset_peak(pid: int) -> None:
    """Sets `VmHWM` to the present resident memory."""
    for process in pid, *workers(pid):
        with contextlib.suppress(*ENDED):
            Path(f"/proc/{process}/clear_refs").write_text("5")
