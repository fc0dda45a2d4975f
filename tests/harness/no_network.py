"""A network namespace with nothing but loopback, for clients that fall back to AWS or to its metadata service."""

import contextlib
import ctypes
import fcntl
import os
import socket
import struct
from collections.abc import Iterator

import pytest

CLONE_NEWNET, SIOCSIFFLAGS, IFF_UP = 0x4000_0000, 0x8914, 1


@contextlib.contextmanager
def no_network() -> Iterator[None]:
    """Moves this thread, and the processes that it starts, into a new namespace. Threads that start meanwhile stay there, so run
    clients with thread pools as processes."""
    libc = ctypes.CDLL(None, use_errno=True)
    with open("/proc/thread-self/ns/net", "rb") as before:
        if libc.unshare(CLONE_NEWNET):
            pytest.skip(f"needs a network namespace, and so root: {os.strerror(ctypes.get_errno())}")
        try:
            with socket.socket() as any_socket:
                fcntl.ioctl(any_socket, SIOCSIFFLAGS, struct.pack("16sH22x", b"lo", IFF_UP))
            yield
        finally:
            if libc.setns(before.fileno(), CLONE_NEWNET):
                raise OSError(ctypes.get_errno(), "the test can't return to its network namespace")
