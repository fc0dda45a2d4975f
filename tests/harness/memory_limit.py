"""Memory cgroups for nodes and their workers. Each is created below the cgroup of this process, whose limits still apply."""

import contextlib
import functools
import os
import shlex
import time
import uuid
from pathlib import Path
from typing import Any

GROUPS = Path("/sys/fs/cgroup")
REMEDY = "run as root; with cgroup v2, run in a scope of its own: systemd-run --scope -p Delegate=yes COMMAND"


class NoCgroup(Exception):
    def __init__(self, cause: object) -> None:
        super().__init__(f"no memory cgroup can be created ({cause}): {REMEDY}")


@functools.cache
def parent() -> Path:
    """The cgroup in which this process started, ready for children with a memory limit."""
    memberships = [line.split(":", 2) for line in Path("/proc/self/cgroup").read_text().splitlines()]
    for _, controllers, path in memberships:
        if "memory" in controllers.split(","):
            # A container without a cgroup namespace has its own cgroup mounted as the root.
            own = GROUPS / "memory" / path.lstrip("/")
            return own if own.exists() else GROUPS / "memory"
    own = GROUPS / next((path for _, controllers, path in memberships if not controllers), "").lstrip("/")
    if "memory" not in (own / "cgroup.controllers").read_text().split():
        raise NoCgroup(f"{own} has no memory controller")
    if "memory" not in (own / "cgroup.subtree_control").read_text().split():
        # In v2 a cgroup has either processes or children with limits.
        if (own / "cgroup.procs").read_text().split() != [str(os.getpid())]:
            raise NoCgroup(f"{own} has other processes")
        (own / "harness").mkdir()
        (own / "harness/cgroup.procs").write_text(str(os.getpid()))
        (own / "cgroup.subtree_control").write_text("+memory")
    return own


class MemoryLimit:
    """A cgroup without swap. Close it after its node has ended."""

    def __init__(self, limit_bytes: int) -> None:
        try:
            self.path = parent() / f"lakeport-{uuid.uuid4().hex[:12]}"
            self.path.mkdir()
        except OSError as error:
            raise NoCgroup(error) from error
        self.is_v2 = (self.path / "memory.max").exists()
        limits = {"max": limit_bytes, "swap.max": 0} if self.is_v2 else {"limit_in_bytes": limit_bytes, "swappiness": 0}
        for name, value in limits.items():
            if name != "swap.max" or (self.path / "memory.swap.max").exists():
                (self.path / f"memory.{name}").write_text(str(value))

    def apply_to(self, store: Any) -> None:
        """Makes a store that has not started yet join the cgroup before its binary runs."""
        wrapper, procs = store.home / "in-cgroup", shlex.quote(str(self.path / "cgroup.procs"))
        wrapper.write_text(f'#!/bin/sh\necho $$ > {procs} && exec {shlex.quote(str(store.binary))} "$@"\n')
        wrapper.chmod(0o755)
        store.binary = str(wrapper)

    def counter(self, file: str, name: str) -> int:
        return int(dict(line.split() for line in (self.path / file).read_text().splitlines())[name])

    def anonymous_bytes(self) -> int:
        """The present memory that the kernel can't reclaim."""
        return self.counter("memory.stat", "anon" if self.is_v2 else "rss")

    def peak_bytes(self) -> int:
        """The peak with the page cache, which grows up to the limit. It is 0 with v2 before Linux 5.19."""
        file = self.path / ("memory.peak" if self.is_v2 else "memory.max_usage_in_bytes")
        return int(file.read_text()) if file.exists() else 0

    def oom_kills(self) -> int:
        return self.counter("memory.events" if self.is_v2 else "memory.oom_control", "oom_kill")

    def close(self) -> None:
        """Fails if a worker outlives its node by ten seconds."""
        for _ in range(100):
            with contextlib.suppress(OSError):
                return self.path.rmdir()
            time.sleep(0.1)
        raise AssertionError(f"{self.path} still has the processes {(self.path / 'cgroup.procs').read_text().split()}")
