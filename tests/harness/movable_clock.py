"""Shifts the wall clock of one server and its CLI. The machine's clock and the monotonic clocks stay as they are.

The binary hangs at its start under libfaketime, whose set-up allocates while jemalloc is asking for the time. This
library allocates nothing.
"""

import contextlib
import ctypes
import datetime as dt
import multiprocessing
import os
import struct
import subprocess
import time
from collections.abc import Iterator
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path
from unittest import mock

from harness.store import Store

SOURCE = r"""
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static const int64_t no_offset = 0;
static const volatile int64_t *offset_s = &no_offset;

__attribute__((constructor)) void map_offset(void) {
    int file = open(getenv("CLOCK_OFFSET_FILE"), O_RDONLY);
    void *mapped = mmap(NULL, sizeof *offset_s, PROT_READ, MAP_SHARED, file, 0);
    if (mapped == MAP_FAILED) abort();
    offset_s = mapped;
    close(file);
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    if (syscall(SYS_clock_gettime, clock, time) != 0) return -1;
    if (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE) time->tv_sec += *offset_s;
    return 0;
}
"""
DAY_S = 86_400


def build(folder: Path) -> dict[str, str]:
    """The environment of a process whose offset is in `clock-offset` there."""
    file, library = folder / "clock-offset", folder / "clock-offset.so"
    file.write_bytes(bytes(8))
    subprocess.run(["cc", "-shared", "-fPIC", "-xc", "-o", library, "-"], input=SOURCE, text=True, check=True)
    return {"LD_PRELOAD": str(library), "CLOCK_OFFSET_FILE": str(file)}


def workers_with_clocks(n_workers: int, folder: Path) -> ProcessPoolExecutor:
    """Each worker has one clock with all that it starts, so that clients and servers agree after `pass_midnight`."""
    os.environ |= build(folder)
    return ProcessPoolExecutor(n_workers, multiprocessing.get_context("spawn"), take_own_clock)


def take_own_clock() -> None:
    os.environ["CLOCK_OFFSET_FILE"] += f"-{os.getpid()}"
    Path(os.environ["CLOCK_OFFSET_FILE"]).write_bytes(bytes(8))
    ctypes.CDLL(None).map_offset()
    # No midnight comes by itself during a test.
    pass_midnight()


def pass_midnight(by_s: int = 60) -> None:
    """Moves a worker's clock to that long after the next midnight in UTC, or before it if negative."""
    advance(DAY_S - int(time.time()) % DAY_S + by_s)


def advance(seconds: int) -> None:
    """Moves a worker's clock forward."""
    with open(os.environ["CLOCK_OFFSET_FILE"], "r+b", buffering=0) as file:
        (offset,) = struct.unpack("q", file.read())
        os.pwrite(file.fileno(), struct.pack("q", offset + seconds), 0)


class MovableClock:
    """Create it before the server starts. Needs `cc`. In one of `workers_with_clocks`, it is the worker's clock, and `move` fails."""

    def __init__(self, store: Store) -> None:
        self.store, self.offset = store, dt.timedelta()
        self.file = store.home / "clock-offset"
        if "CLOCK_OFFSET_FILE" not in os.environ:
            store.env |= build(store.home)

    def move(self, days: float = 0, seconds: float = 0) -> None:
        """Sets the offset from the true time, at once."""
        self.offset = dt.timedelta(days=days, seconds=seconds)
        with self.file.open("r+b") as file:
            file.write(struct.pack("q", int(self.offset.total_seconds())))

    def now(self) -> dt.datetime:
        return dt.datetime.now(dt.UTC) + self.offset

    def confirm(self) -> None:
        """Accepts the time as an operator does, so that whatever is due by it is deleted."""
        self.store.cli("admin", "clock", "confirm", "it", "--yes")

    @contextlib.contextmanager
    def signing(self) -> Iterator[None]:
        """Makes boto3 sign by this clock."""
        with mock.patch("botocore.auth.get_current_datetime", lambda: self.now().replace(tzinfo=None)):
            yield
