"""A disk with a cache of its own, which forgets when the power goes: what `FLUSH` did not write down was never safe.

Started by `disks`. It is a file system in user space (FUSE) with one file, from which the kernel makes a disk (loop). What is written stays in
memory until somebody flushes it, past all caches of the kernel. So a flush that was left out shows, also one of direct writes.

SIGTERM cuts the power: of what was not flushed some pages are there and some are not, as on a real disk. From SIGUSR1 to SIGUSR2 one request
in so many fails.
"""

import argparse
import errno
import os
import random
import signal
import struct

from harness.fuse_disk import PAGE, TRANSFER, FuseDisk

# What a disk holds back at most: then it writes down what came first.
CACHE_MAX = 64 << 20
FAILS_IN = 20


class Volatile(FuseDisk):
    def __init__(self, disk, chance):
        super().__init__(disk)
        self.chance = chance
        # Pages that only the cache has, oldest first.
        self.unflushed, self.is_worn = {}, False

    def read(self, _, request):
        _, start, size, *_ = TRANSFER.unpack_from(request)
        self.wear()
        found = bytearray(os.pread(self.disk, size, start))
        for page in range(start // PAGE, -(-(start + len(found)) // PAGE)) if self.unflushed else ():
            if data := self.unflushed.get(page):
                first, last = max(start, page * PAGE), min(start + len(found), (page + 1) * PAGE)
                found[first - start:last - start] = data[first - page * PAGE:last - page * PAGE]
        return found

    def write(self, _, request):
        _, start, size, *_ = TRANSFER.unpack_from(request)
        self.wear()
        data, at = bytes(request[TRANSFER.size:TRANSFER.size + size]), 0
        while at < size:
            page, begins = divmod(start + at, PAGE)
            piece = data[at:at + PAGE - begins]
            if len(piece) < PAGE:
                old = self.unflushed.get(page) or os.pread(self.disk, PAGE, page * PAGE)
                piece = old[:begins] + piece + old[begins + len(piece):]
            # What is written again is the newest.
            self.unflushed.pop(page, None)
            self.unflushed[page] = piece
            at += PAGE - begins
        while len(self.unflushed) > CACHE_MAX // PAGE:
            oldest = next(iter(self.unflushed))
            self.keep(oldest, self.unflushed.pop(oldest))
        return struct.pack("=II", size, 0)

    def flush(self, *_):
        self.wear()
        for page, data in self.unflushed.items():
            self.keep(page, data)
        self.unflushed.clear()
        return b""

    def keep(self, page, data):
        os.pwrite(self.disk, data, page * PAGE)

    # ---- what happens to it

    def wear(self):
        if self.is_worn and self.chance.randrange(FAILS_IN) == 0:
            raise OSError(errno.EIO, "the disk is worn")

    def cut(self, *_):
        for page, data in self.unflushed.items():
            if self.chance.random() < 0.5:
                self.keep(page, data)
        os._exit(0)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--disk", required=True, help="what is flushed goes to this file")
    parser.add_argument("--at", required=True, help="an empty folder, in which the disk appears")
    parser.add_argument("--seed", default="1")
    args = parser.parse_args()
    disk = Volatile(args.disk, random.Random(args.seed))
    signal.signal(signal.SIGTERM, disk.cut)
    for number, is_worn in ((signal.SIGUSR1, True), (signal.SIGUSR2, False)):
        signal.signal(number, lambda *_, is_worn=is_worn: setattr(disk, "is_worn", is_worn))
    disk.serve(args.at)


if __name__ == "__main__":
    main()
