"""Downloads that leave the CPUs to the servers: the kernel discards bodies, which are neither copied nor decrypted."""

import contextlib
import re
import socket
import ssl
import time
from collections.abc import Iterator
from dataclasses import dataclass
from urllib.parse import urlsplit

from runner.context import Fault

TIMEOUT_S = 60
# MSG_TRUNC writes nothing into it, so all threads share it.
SINK = bytearray(4 << 20)


@dataclass(frozen=True)
class File:
    """A presigned URL, and the node to which a balancer sends it. Each request has its own connection."""

    url: str
    node: tuple[str, int]
    tls: ssl.SSLContext | None

    @contextlib.contextmanager
    def request(self, byte_range: str | None) -> Iterator[tuple[socket.socket, int, bytes]]:
        """The connection, the length of the body, and the part of it that came with the headers."""
        url, plain = urlsplit(self.url), socket.create_connection(self.node, TIMEOUT_S)
        plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        with self.tls.wrap_socket(plain, server_hostname=self.node[0]) if self.tls else plain as connection:
            header = f"Range: {byte_range}\r\n" if byte_range else ""
            connection.sendall(f"GET {url.path}?{url.query} HTTP/1.1\r\nHost: {url.netloc}\r\nConnection: close\r\n{header}\r\n".encode())
            received = b""
            while b"\r\n\r\n" not in received and (more := connection.recv(16 << 10)):
                received += more
            head, _, body = received.partition(b"\r\n\r\n")
            length = re.search(rb"(?im)^content-length: (\d+)", head)
            if not length or not head.startswith(b"HTTP/1.1 206" if byte_range else b"HTTP/1.1 200"):
                raise Fault(f"GET {url.path} at {self.node}: {received[:1000]!r}")
            yield connection, int(length[1]), body

    def discard(self, byte_range: str | None = None, take: int | None = None, pause_s: float = 0) -> dict[str, float]:
        """Receives the whole response, or disconnects `pause_s` after `take` bytes of it."""
        with self.request(byte_range) as (connection, length, body):
            wanted, received = min(length, take or length), len(body)
            while size := len(SINK) if wanted == length else min(len(SINK), max(wanted - received, 0)):
                # The method of the base class reads below TLS.
                if not (count := socket.socket.recv_into(connection, SINK, size, socket.MSG_TRUNC)):
                    break
                received += count
            if received < wanted:
                raise Fault(f"a download from {self.node} ended after {received} of {wanted} bytes")
            time.sleep(pause_s)
        return {"bytes": wanted, "received_bytes": received}

    def verify(self, expected: bytes) -> None:
        with self.request(None) as (connection, length, body), connection.makefile("rb") as rest:
            if body + rest.read(length - len(body)) != expected:
                raise Fault(f"{urlsplit(self.url).path} at {self.node} is not what was uploaded")
