"""Small file systems for a test's drives, which it can fill or freeze. They are mounted in a namespace of their own and vanish with it."""

import contextlib
import errno
import os
import subprocess
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

import pytest

MIB = 1 << 20


class Volumes:
    def __init__(self, home: Path, holder: int, on_disk: bool) -> None:
        self.home, self.holder, self.on_disk = home, holder, on_disk
        self.enter = ["nsenter", f"--target={holder}", "--mount", *([] if on_disk else ["--user", "--preserve-credentials"])]
        self.frozen: list[Path] = []

    def run(self, *words: object) -> None:
        subprocess.run([*self.enter, *map(str, words)], check=True, timeout=60)

    def give_to(self, stores: Sequence[Any], mib: int) -> None:
        """Mounts a file system on every drive of these stores, which have not started yet."""
        for store in stores:
            for drive in store.drives:
                drive.mkdir()
                self.mount(drive, mib)
            wrapper = store.home / "in-namespace"
            wrapper.write_text(f'#!/bin/sh\nexec {" ".join(self.enter)} "{store.binary}" "$@"\n')
            wrapper.chmod(0o755)
            store.binary = str(wrapper)

    def mount(self, drive: Path, mib: int) -> None:
        if not self.on_disk:
            return self.run("mount", "-t", "tmpfs", "-o", f"size={mib}m", "none", drive)
        image = drive.with_suffix(".img")
        with open(image, "wb") as file:
            file.truncate(mib * MIB)
        self.run("mkfs.ext4", "-q", "-b", 4096, "-N", 4096, "-E", "lazy_journal_init=1", image)
        self.run("mount", "-o", "loop", image, drive)
        image.unlink()

    def outside(self, drive: Path) -> Path:
        """The drive as the test reaches it."""
        return Path(f"/proc/{self.holder}/root{drive}")

    def free(self, drive: Path) -> int:
        found = os.statvfs(self.outside(drive))
        return found.f_bavail * found.f_frsize

    def fill(self, drive: Path, leave: int = 0) -> None:
        """Another file takes the free space, by default to the last block."""
        with open(self.outside(drive) / ".filler", "ab", buffering=0) as file:
            for step in (16 * MIB, MIB, 4096):
                try:
                    while not leave or self.free(drive) >= leave + step:
                        os.posix_fallocate(file.fileno(), os.fstat(file.fileno()).st_size, step)
                except OSError as error:
                    if error.errno != errno.ENOSPC:
                        raise

    def empty(self, drive: Path) -> None:
        (self.outside(drive) / ".filler").unlink()

    def freeze(self, drive: Path) -> None:
        """Every write to it hangs from now on."""
        self.frozen.append(drive)
        self.run("fsfreeze", "--freeze", drive)

    def thaw(self) -> None:
        while self.frozen:
            self.run("fsfreeze", "--unfreeze", self.frozen.pop())


@contextlib.contextmanager
def volumes(home: Path, on_disk: bool) -> Iterator[Volumes]:
    """In memory, or `on_disk` as ext4 on loop devices, which needs root."""
    unshare = ["unshare", "--mount", *([] if on_disk else ["--map-root-user"])]
    if on_disk and not (os.geteuid() == 0 and os.path.exists("/dev/loop-control")):
        pytest.skip("needs root and loop devices")
    # In its own session it survives Ctrl-C, so that frozen drives can still be thawed.
    with subprocess.Popen([*unshare, "sh", "-c", "echo && read line"], stdin=subprocess.PIPE, stdout=subprocess.PIPE,
                          start_new_session=True) as holder:
        assert holder.stdout
        if not holder.stdout.readline():
            pytest.skip("needs a mount namespace")
        made = Volumes(home, holder.pid, on_disk)
        try:
            yield made
        finally:
            made.thaw()
