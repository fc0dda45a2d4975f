"""A disk with a cache of its own, which forgets when the power goes: what `FLUSH` did not write down was never safe.

Started by `disks`. It is a file system in user space (FUSE) with one file, from which the kernel makes a disk (loop). What is written stays in
memory until somebody flushes it, past all caches of the kernel. So a flush that was left out shows, also one of direct writes.

SIGTERM cuts the power: of what was not flushed some pages are there and some are not, as on a real disk. From SIGUSR1 to SIGUSR2 one request
in so many fails.
"""

import argparse
import ctypes
import errno
import os
import random
import signal
import stat
import struct

FILE = "disk"
ROOT, DISK = 1, 2
PAGE = 4096
# The most that one request brings, and what a disk holds back at most: then it writes down what came first.
WRITE_MAX, CACHE_MAX = 1 << 20, 64 << 20
FAILS_IN = 20
# Of linux/fuse.h: requests, flags, and how requests and answers are laid out.
LOOKUP, FORGET, GETATTR, SETATTR, OPEN, READ, WRITE, RELEASE, FSYNC, FLUSH, INIT, INTERRUPT, DESTROY, BATCH_FORGET = (
    1, 2, 3, 4, 14, 15, 16, 18, 20, 25, 26, 36, 38, 42)
ASYNC_READ, BIG_WRITES, MAX_PAGES, OPEN_DIRECT = 1 << 0, 1 << 5, 1 << 22, 1 << 0
REQUEST, ANSWER, TRANSFER = struct.Struct("=IIQQIIIHH"), struct.Struct("=IiQ"), struct.Struct("=QQIIQII")
VERSION = 7, 31


class Volatile:
    def __init__(self, disk, chance):
        self.disk, self.chance, self.size = os.open(disk, os.O_RDWR), chance, os.stat(disk).st_size
        # Pages that only the cache has, oldest first.
        self.unflushed, self.is_worn = {}, False
        self.answers = {
            INIT: self.begin, LOOKUP: self.look_up, GETATTR: self.describe, SETATTR: self.describe, OPEN: lambda *_: struct.pack("=QII", 0, OPEN_DIRECT, 0),
            READ: self.read, WRITE: self.write, FSYNC: self.flush, FLUSH: lambda *_: b"", RELEASE: lambda *_: b""}

    def serve(self, kernel):
        """Answers one request after the other until nobody has the disk any more."""
        space = bytearray(WRITE_MAX + PAGE)
        while True:
            try:
                length = os.readv(kernel, [space])
            except OSError as error:
                if error.errno == errno.ENODEV:
                    return
                # A request that was taken back.
                continue
            _, kind, number, node, *_ = REQUEST.unpack_from(space)
            if kind in (FORGET, BATCH_FORGET, INTERRUPT):
                continue
            code, answer = 0, b""
            try:
                answer = self.answers[kind](node, memoryview(space)[REQUEST.size:length])
            except KeyError:
                code = -errno.ENOSYS
            except OSError as error:
                code = -error.errno
            os.writev(kernel, [ANSWER.pack(ANSWER.size + len(answer), code, number), answer])

    # ---- the file system

    def begin(self, *_):
        flags = ASYNC_READ | BIG_WRITES | MAX_PAGES
        return struct.pack("=IIIIHHIIHHI7I", *VERSION, WRITE_MAX, flags, 16, 12, WRITE_MAX, 1, WRITE_MAX // PAGE, 0, 0, *[0] * 7)

    def look_up(self, _, name):
        if bytes(name).rstrip(b"\0") != FILE.encode():
            raise OSError(errno.ENOENT, "there is one file")
        return struct.pack("=QQQQII", DISK, 0, 3600, 3600, 0, 0) + self.attributes(DISK)

    def describe(self, node, _):
        return struct.pack("=QII", 3600, 0, 0) + self.attributes(node)

    def attributes(self, node):
        mode, size = (stat.S_IFREG | 0o600, self.size) if node == DISK else (stat.S_IFDIR | 0o700, 0)
        return struct.pack("=6Q10I", node, size, size // 512, 0, 0, 0, 0, 0, 0, mode, 1, 0, 0, 0, PAGE, 0)

    # ---- the disk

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


def mount(place):
    """Gives the line to the kernel, on which it asks."""
    kernel = os.open("/dev/fuse", os.O_RDWR)
    options = f"fd={kernel},rootmode={stat.S_IFDIR:o},user_id=0,group_id=0,max_read={WRITE_MAX}"
    libc = ctypes.CDLL(None, use_errno=True)
    if libc.mount(b"chaos", os.fsencode(place), b"fuse", 0, options.encode()) != 0:
        raise OSError(ctypes.get_errno(), "no file system in user space can be mounted")
    return kernel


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
    disk.serve(mount(args.at))


if __name__ == "__main__":
    main()
