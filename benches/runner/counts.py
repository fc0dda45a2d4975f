"""Counts the system calls and allocations of a process, which depend little on the machine's speed. It needs root and perf."""

import contextlib
import os
import shutil
import subprocess
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

ALLOCATING = "malloc", "mallocx", "calloc", "realloc", "rallocx", "posix_memalign", "aligned_alloc"
SYSTEM_CALLS, GROUP = "raw_syscalls:sys_enter", f"lakeport{os.getpid()}"


def is_available() -> bool:
    return os.geteuid() == 0 and bool(shutil.which("perf"))


@contextlib.contextmanager
def allocation_probes(binary: Path) -> Iterator[str]:
    """Yields the name of their events. Probes are set by file offset, since perf does not find these functions by name."""
    symbols = (line.split() for line in subprocess.check_output(["nm", "--extern-only", "--defined-only", binary], text=True).splitlines())
    segments = subprocess.check_output(["readelf", "--segments", "--wide", binary], text=True).splitlines()
    [(code_offset, code_address)] = (line.split()[1:3] for line in segments if " R E " in line)
    shift = int(code_offset, 16) - int(code_address, 16)
    probes = [f"--add={GROUP}:{name}={int(address, 16) + shift:#x}" for address, _, name in symbols if name in ALLOCATING]
    subprocess.run(["perf", "probe", "--quiet", "--exec", binary, *probes], check=True)
    try:
        yield f"{GROUP}:*"
    finally:
        subprocess.run(["perf", "probe", "--quiet", f"--del={GROUP}:*"], check=True)


def per_operation(events: str, pid: int, work: Callable[[], dict[str, Any]]) -> float:
    with tempfile.NamedTemporaryFile("r") as output:
        command = ["perf", "stat", "-x,", "-o", output.name, "-e", events, "-p", str(pid), "--", "sh", "-c", "echo; cat"]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as perf:
            assert perf.stdout and perf.stdout.readline(), "perf did not start"
            n_operations = int(work()["operations"])
        return sum(int(line.split(",")[0]) for line in output if line[0].isdigit()) / n_operations
