"""A FUSE file system with one file, from which the kernel makes a loop device. Subclasses decide how that disk behaves."""

import ctypes
import errno
import os
import stat
import struct
from collections.abc import Callable
from pathlib import Path

FILE = "disk"
ROOT, DISK = 1, 2
PAGE = 4096
REQUEST_BYTES_MAX = 1 << 20
# From linux/fuse.h: requests, flags and layouts.
LOOKUP, FORGET, GETATTR, SETATTR, OPEN, READ, WRITE, RELEASE, FSYNC, FLUSH, INIT, INTERRUPT, BATCH_FORGET = (
    1, 2, 3, 4, 14, 15, 16, 18, 20, 25, 26, 36, 42)
ASYNC_READ, BIG_WRITES, MAX_PAGES, OPEN_DIRECT = 1 << 0, 1 << 5, 1 << 22, 1 << 0
REQUEST, RESPONSE, TRANSFER = struct.Struct("=IIQQIIIHH"), struct.Struct("=IiQ"), struct.Struct("=QQIIQII")
VERSION = 7, 31


class FuseDisk:
    def __init__(self, image: Path) -> None:
        self.disk, self.size = os.open(image, os.O_RDWR), os.stat(image).st_size
        self.handlers: dict[int, Callable[[int, memoryview], bytes]] = {
            INIT: self.begin, LOOKUP: self.look_up, GETATTR: self.describe, SETATTR: self.describe,
            OPEN: lambda *_: struct.pack("=QII", 0, OPEN_DIRECT, 0),
            READ: self.read, WRITE: self.write, FSYNC: self.flush, FLUSH: lambda *_: b"", RELEASE: lambda *_: b""}

    def serve(self, folder: Path) -> None:
        """Mounts the file system, and handles one request at a time until it is unmounted."""
        kernel, buffer = os.open("/dev/fuse", os.O_RDWR), bytearray(REQUEST_BYTES_MAX + PAGE)
        options = f"fd={kernel},rootmode={stat.S_IFDIR:o},user_id=0,group_id=0,max_read={REQUEST_BYTES_MAX}"
        if ctypes.CDLL(None, use_errno=True).mount(b"disk", os.fsencode(folder), b"fuse", 0, options.encode()) != 0:
            raise OSError(ctypes.get_errno(), "can't mount a FUSE file system")
        while True:
            try:
                length = os.readv(kernel, [buffer])
            except OSError as error:
                if error.errno == errno.ENODEV:
                    return
                # The request was cancelled.
                continue
            _, kind, number, node, *_ = REQUEST.unpack_from(buffer)
            if kind in (FORGET, BATCH_FORGET, INTERRUPT):
                continue
            code, response = 0, b""
            try:
                response = self.handlers[kind](node, memoryview(buffer)[REQUEST.size:length])
            except KeyError:
                code = errno.ENOSYS
            except OSError as error:
                code = error.errno or errno.EIO
            os.writev(kernel, [RESPONSE.pack(RESPONSE.size + len(response), -code, number), response])

    def begin(self, *_: object) -> bytes:
        flags, most = ASYNC_READ | BIG_WRITES | MAX_PAGES, REQUEST_BYTES_MAX
        return struct.pack("=IIIIHHIIHHI7I", *VERSION, most, flags, 16, 12, most, 1, most // PAGE, 0, 0, *[0] * 7)

    def look_up(self, _: int, name: memoryview) -> bytes:
        if bytes(name).rstrip(b"\0") != FILE.encode():
            raise OSError(errno.ENOENT, "there is one file")
        return struct.pack("=QQQQII", DISK, 0, 3600, 3600, 0, 0) + self.attributes(DISK)

    def describe(self, node: int, _: memoryview) -> bytes:
        return struct.pack("=QII", 3600, 0, 0) + self.attributes(node)

    def attributes(self, node: int) -> bytes:
        mode, size = (stat.S_IFREG | 0o600, self.size) if node == DISK else (stat.S_IFDIR | 0o700, 0)
        return struct.pack("=6Q10I", node, size, size // 512, 0, 0, 0, 0, 0, 0, mode, 1, 0, 0, 0, PAGE, 0)

    def read(self, _: int, request: memoryview) -> bytes:
        start, size = TRANSFER.unpack_from(request)[1:3]
        return os.pread(self.disk, size, start)

    def write(self, _: int, request: memoryview) -> bytes:
        start, size = TRANSFER.unpack_from(request)[1:3]
        return struct.pack("=II", os.pwrite(self.disk, request[TRANSFER.size:][:size], start), 0)

    def flush(self, *_: object) -> bytes:
        return b""
