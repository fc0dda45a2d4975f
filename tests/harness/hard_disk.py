"""A modelled hard disk, which charges seeks, transfers and flushes. It has no write cache, and does not reorder requests.

It needs root, FUSE and `mkfs.xfs`. As a program, this serves one image: `hard_disk.py IMAGE FOLDER [SLOWDOWN]`.
"""

import contextlib
import mmap
import os
import shutil
import struct
import subprocess
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from harness.fuse_disk import FILE, TRANSFER, FuseDisk

SEEK_S, FLUSH_S, BYTES_PER_S = 0.008, 0.004, 200e6
# The image is sparse. A drive of this size gets segments of the full size.
DISK_BYTES = 600 << 30
# A sleep that was late by up to this much is made up for, so that a busy machine does not slow the disk down.
CATCH_UP_S = 0.002
# Without direct I/O, the loop device would pass on each page by itself.
LOOP_OPTIONS = "--direct-io=on", "--sector-size=4096"
COUNTERS, COUNTER_NAMES = struct.Struct("=3d"), ("seeks", "flushes", "disk_seconds")


class HardDisk(FuseDisk):
    def __init__(self, image: Path, slowdown: float = 1) -> None:
        super().__init__(image)
        self.head, self.free_at, self.slowdown = 0, 0.0, slowdown
        image.with_suffix(".counters").write_bytes(bytes(COUNTERS.size))
        self.counters = mmap.mmap(os.open(image.with_suffix(".counters"), os.O_RDWR), COUNTERS.size)

    def charge(self, n_seeks: int, n_flushes: int, n_bytes: int) -> None:
        seconds, now = self.slowdown * (n_seeks * SEEK_S + n_flushes * FLUSH_S + n_bytes / BYTES_PER_S), time.monotonic()
        self.counters[:] = COUNTERS.pack(*map(sum, zip(COUNTERS.unpack(self.counters), (n_seeks, n_flushes, seconds), strict=True)))
        self.free_at = max(self.free_at, now - CATCH_UP_S) + seconds
        time.sleep(max(0, self.free_at - now))

    def transfer(self, request: memoryview) -> None:
        """A short gap ahead of the head costs the time in which it passes."""
        start, size = TRANSFER.unpack_from(request)[1:3]
        gap, self.head = start - self.head, start + size
        is_near = 0 <= gap < SEEK_S * BYTES_PER_S
        self.charge(not is_near, 0, size + gap * is_near)

    def read(self, node: int, request: memoryview) -> bytes:
        self.transfer(request)
        return super().read(node, request)

    def write(self, node: int, request: memoryview) -> bytes:
        self.transfer(request)
        return super().write(node, request)

    def flush(self, *_: object) -> bytes:
        self.charge(0, 1, 0)
        return b""


def is_available() -> bool:
    return os.geteuid() == 0 and Path("/dev/fuse").exists() and shutil.which("mkfs.xfs") is not None


def run(*words: str | Path) -> str:
    return subprocess.run(words, check=True, stdout=subprocess.PIPE, text=True).stdout.strip()


def start(image: Path, folder: Path, slowdown: float = 1) -> "subprocess.Popen[bytes]":
    return subprocess.Popen([sys.executable, "-m", "harness.hard_disk", image, folder, str(slowdown)], cwd=Path(__file__).parents[1])


@contextlib.contextmanager
def mounted(folder: Path) -> Iterator[None]:
    image, below = folder.with_suffix(".img"), folder.with_suffix(".fuse")
    for made in folder, below:
        made.mkdir(parents=True, exist_ok=True)
    with contextlib.ExitStack() as undo:
        run("mkfs.xfs", "-q", "-s", "size=4096", "-l", "size=64m", "-d", f"file,name={image},size={DISK_BYTES}")
        undo.callback(image.unlink)
        server = start(image, below)
        while not (below / FILE).exists():
            assert server.poll() is None, f"the model of {folder} did not start"
            time.sleep(0.02)
        undo.callback(server.wait, 60)
        undo.callback(run, "umount", "--lazy", below)
        device = Path(run("losetup", "--find", "--show", *LOOP_OPTIONS, below / FILE))
        undo.callback(run, "losetup", "--detach", device)
        scheduler = Path("/sys/block", device.name, "queue/scheduler")
        scheduler.write_text("mq-deadline")
        undo.callback(scheduler.write_text, "none")
        run("mount", "-o", "noatime", device, folder)
        undo.callback(run, "umount", "--lazy", folder)
        yield


@contextlib.contextmanager
def hard_disks(folders: list[Path]) -> Iterator[None]:
    """Mounts a new disk with XFS at each folder."""
    with contextlib.ExitStack() as stack:
        with ThreadPoolExecutor(len(folders)) as pool:
            list(pool.map(stack.enter_context, map(mounted, folders)))
        yield


def charged(folders: list[Path]) -> dict[str, float]:
    """The totals of the disks at these folders."""
    counters = (COUNTERS.unpack(folder.with_suffix(".counters").read_bytes()) for folder in folders)
    return dict(zip(COUNTER_NAMES, map(sum, zip(*counters, strict=True)), strict=True))


if __name__ == "__main__":
    HardDisk(Path(sys.argv[1]), *map(float, sys.argv[3:])).serve(Path(sys.argv[2]))
