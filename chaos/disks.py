"""Drives that can be pulled, filled and swapped: file systems of their own in files, mounted where only the run sees them.

They are mounted over folders of a small file system in memory. So whatever is done to a drive that is not there never reaches a disk
of the machine; and what would be worst is done through a descriptor that was looked at first.

Most lie on the files themselves: then a power cut takes what the file system had not written, and direct writes stay though nobody flushed
them. Volatile ones have a cache between, which forgets these too.
"""

import fcntl
import os
import signal
import struct
import subprocess
import sys
import threading
import time
from contextlib import contextmanager
from pathlib import Path

import network
from harness import hard_disk

CACHE = Path(__file__).with_name("faults") / "volatile.py"
# A process of a loaded machine has to start.
THERE_WITHIN_S = 60

DISK_BYTES = 1 << 30
# So long a file system may keep what nobody flushed: it would hide a flush that was left out.
COMMIT_S = 60
# FS_IOC_SHUTDOWN of ext4 and xfs, and its flag.
SHUTDOWN, WITHOUT_FLUSH = 0x8004587D, 2
FILLER = "filler"
# At full speed, the clients and nodes on two cores keep modelled disks only a third busy.
SLOWDOWN = 4


class Disk:
    """One of them. `path` is what the server is given."""

    def __init__(self, path: Path, image: Path, size=DISK_BYTES, volatile=False, modelled=False):
        self.path, self.image, self.size, self.device, self.renewed = path, image, size, None, 0
        # What the device lies on; of a volatile one the process that keeps what was not flushed.
        self.is_volatile, self.below, self.cache = volatile, image, None
        self.is_modelled = modelled
        # Two faults may hit the same one.
        self.turn = threading.RLock()
        path.mkdir(parents=True)
        self.format()
        self.mount()

    def format(self):
        with open(self.image, "wb") as file:
            file.truncate(self.size)
        # As many inodes on a large one as on a small one: clearing them takes its time.
        network.run("mkfs.ext4", "-q", "-F", "-m", "0", "-N", str(DISK_BYTES >> 14), str(self.image))

    def mount(self):
        """By the same device for as long as somebody has files of it open: two of them would ruin the file system."""
        with self.turn:
            if self.path.is_mount():
                return
            if not self.is_attached():
                self.power_on()
                options = hard_disk.LOOP_OPTIONS if self.is_modelled else ()
                self.device = Path(network.run("losetup", "--find", "--show", *options, str(self.below)).strip())
            network.run("mount", "-o", f"commit={COMMIT_S}", str(self.device), str(self.path))
            # It goes with its last user.
            network.run("losetup", "--detach", str(self.device))

    def is_attached(self):
        try:
            return Path("/sys/block", self.device.name, "loop/backing_file").read_text().strip() == str(self.below)
        except (AttributeError, OSError):
            return False

    def power_on(self):
        """A volatile disk gets its cache, which is empty."""
        if not (self.is_volatile or self.is_modelled) or self.cache and self.cache.poll() is None:
            return
        # Whoever has something of the last one open keeps it alive, so each has a place of its own.
        place = self.path.with_name(f".{self.path.name}-{time.monotonic_ns()}")
        place.mkdir()
        cache = [sys.executable, CACHE, "--disk", self.image, "--at", place, "--seed", place.name]
        self.cache = hard_disk.start(self.image, place, slowdown=SLOWDOWN) if self.is_modelled else subprocess.Popen(cache)
        self.below, until = place / "disk", time.monotonic() + THERE_WITHIN_S
        while not self.below.exists():
            assert self.cache.poll() is None and time.monotonic() < until, f"{self.path} has no cache"
            time.sleep(0.02)

    def power_off(self):
        """What only the cache had is gone, but for some of it."""
        if self.cache:
            # One that stands still has to go on for that.
            for number in (signal.SIGTERM, signal.SIGCONT):
                self.cache.send_signal(number)
            self.cache.wait()

    def unmount(self):
        """As if it was pulled: whatever is open stays open, and the path is an empty folder."""
        with self.turn:
            if self.path.is_mount():
                network.run("umount", "--lazy", str(self.path))

    def renew(self, keep=False):
        """Another, empty disk in its place. `keep`: the old one is put aside, for `swap`."""
        with self.turn:
            self.renewed += 1
            if keep:
                # Processes that have it open write to it no more.
                self.cut()
            self.take_out()
            if keep:
                self.image.rename(self.image.with_suffix(".old"))
            else:
                self.image.unlink()
            self.format()
            self.mount()

    def copy(self):
        """What it has now is put aside, for `swap`. Nobody may write to it."""
        with self.turn:
            network.run("sync", "--file-system", str(self.path))
            network.run("cp", "--sparse=always", str(self.image), str(self.image.with_suffix(".old")))

    def swap(self):
        """The disk that was kept is there again, and the one that was there is kept."""
        with self.turn:
            self.cut()
            self.take_out()
            old, aside = self.image.with_suffix(".old"), self.image.with_suffix(".aside")
            for one, other in ((self.image, aside), (old, self.image), (aside, old)):
                one.rename(other)
            self.mount()

    def take_out(self):
        self.unmount()
        self.device = None
        self.power_off()

    @contextmanager
    def opened(self):
        """A descriptor of its root; `None` when it is not there."""
        root = os.open(self.path, os.O_RDONLY | os.O_DIRECTORY)
        try:
            yield root if os.fstat(root).st_dev != os.stat(self.path.parent).st_dev else None
        finally:
            os.close(root)

    def cut(self):
        """The disk loses power: from now on it fails, and forgets what was not flushed."""
        with self.turn, self.opened() as root:
            if root is not None:
                self.device = None
                # First: the file system notes its end, and flushes for that.
                self.power_off()
                fcntl.ioctl(root, SHUTDOWN, struct.pack("I", WITHOUT_FLUSH))

    def reseat(self):
        """The disk is there again, as a new device: the old one is dead for as long as a process has it open."""
        with self.turn:
            if self.device:
                self.cut()
            self.unmount()
            self.mount()

    def fill(self, leave):
        """Somebody else's file takes all but so many bytes."""
        with self.turn, self.opened() as root:
            if root is None:
                return
            space = os.fstatvfs(root)
            try:
                filler = os.open(FILLER, os.O_CREAT | os.O_WRONLY, dir_fd=root)
            except OSError:
                # Another fault has this disk: it takes nothing at all.
                return
            try:
                os.posix_fallocate(filler, 0, max(1, space.f_bfree * space.f_frsize - leave))
            except OSError:
                # The file system keeps some of it for itself, and is full now too.
                pass
            finally:
                os.close(filler)

    def has_metadata(self):
        return any((self.path / "lakeport/meta").glob("store-*"))

    def free(self):
        (self.path / FILLER).unlink(missing_ok=True)
