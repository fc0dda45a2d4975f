"""A network namespace at the far end of a link with delay. Packets are delayed, so TCP's handshake and windows feel it."""

import contextlib
import fcntl
import multiprocessing
import os
import select
import struct
import subprocess
import time
from collections import deque
from collections.abc import Iterator

from runner.peers import HOST, own_network

CLIENT = "10.99.0.2"
TUNSETIFF, IFF_TUN, IFF_NO_PI = 0x400454CA, 0x1, 0x1000
# Jumbo frames, since a Python process forwards every packet.
MTU = 9000


def ip(command: str) -> None:
    subprocess.run(["ip", *command.split()], check=True)


@contextlib.contextmanager
def device(own: str, other: str) -> Iterator[int]:
    with open("/dev/net/tun", "r+b", buffering=0) as file:
        fcntl.ioctl(file, TUNSETIFF, struct.pack("16sH22x", b"wan", IFF_TUN | IFF_NO_PI))
        ip(f"link set wan up mtu {MTU} txqueuelen 20000")
        ip(f"address add {own} peer {other} dev wan")
        yield file.fileno()


def forward(ends: dict[int, int], delay_s: float) -> None:
    packets: deque[tuple[float, int, bytes]] = deque()
    while True:
        for end in select.select(list(ends), [], [], max(0, packets[0][0] - time.monotonic()) if packets else None)[0]:
            packets.append((time.monotonic() + delay_s, ends[end], os.read(end, MTU)))
        while packets and packets[0][0] <= time.monotonic():
            os.write(*packets.popleft()[1:])


@contextlib.contextmanager
def distant(round_trip_s: float) -> Iterator[None]:
    """Moves this thread, and what it starts, away from the servers of an `own_network`."""
    with device(HOST, CLIENT) as near, own_network():
        ip(f"address delete {HOST}/32 dev lo")
        with device(CLIENT, HOST) as far:
            link = multiprocessing.get_context("fork").Process(target=forward, args=({near: far, far: near}, round_trip_s / 2))
            link.start()
            try:
                yield
            finally:
                link.kill()
                link.join()
