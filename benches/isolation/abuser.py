"""A recipient that takes all it can get. It runs as a process of the lowest priority, so that the cores go to the nodes.

Reads a list of clients as one line of JSON. It prints a line once all have begun. When its input ends, it prints what they got and exits.
"""

import asyncio
import json
import os
import resource
import socket
import sys
from collections import Counter
from dataclasses import dataclass, field
from urllib.parse import urlsplit

BUFFER = bytearray(1 << 20)
RETRY_S, BEGIN_LIMIT_S = 1, 30
BODY_BYTES, WITHHELD_BYTES = 4_000_000, 10_000
SPACES = memoryview(b" " * BODY_BYTES)


@dataclass
class Client:
    """Requests its URLs one after the other, each on a new connection."""

    urls: list[str]
    headers: dict[str, str] = field(default_factory=dict)
    # A body makes the requests POSTs.
    body: str | None = None
    # `response`: it reads nothing. `body`: it never sends the end of a large body.
    stalls: str | None = None
    repeats: bool = True

    async def run(self, counts: Counter[str]) -> None:
        while True:
            for url in self.urls:
                try:
                    outcome = await self.request(url, counts)
                except OSError:
                    outcome = "broken connections"
                counts[outcome] += 1
                if outcome != "responses 200":
                    await asyncio.sleep(RETRY_S)
            if not self.repeats:
                counts["clients out of work"] += 1
                return

    async def request(self, url: str, counts: Counter[str]) -> str:
        loop, parts = asyncio.get_running_loop(), urlsplit(url)
        body = SPACES[WITHHELD_BYTES:] if self.stalls == "body" else (self.body or "").encode()
        length = BODY_BYTES if self.stalls == "body" else len(body)
        headers = {"Host": parts.netloc, "Connection": "close", "Content-Length": length} | self.headers
        head = f"{'POST' if length else 'GET'} {parts.path}?{parts.query} HTTP/1.1\r\n"
        head += "".join(f"{name}: {value}\r\n" for name, value in headers.items())
        with socket.socket() as connection:
            connection.setblocking(False)
            if self.stalls:
                connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 16 << 10)
                connection.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 64 << 10)
            await loop.sock_connect(connection, (parts.hostname, parts.port))
            await loop.sock_sendall(connection, f"{head}\r\n".encode())
            counts["requests"] += 1
            await loop.sock_sendall(connection, body)
            counts["bytes sent"] += len(body)
            status = (await loop.sock_recv(connection, len("HTTP/1.1 200")))[-3:].decode()
            if self.stalls == "response" and status == "200":
                counts["stalled responses"] += 1
                await asyncio.Event().wait()
            while n := await loop.sock_recv_into(connection, BUFFER):
                counts["bytes received"] += n
            return f"responses {status}" if status else "broken connections"


async def main() -> None:
    counts: Counter[str] = Counter()
    tasks = [asyncio.create_task(Client(**client).run(counts)) for client in json.loads(sys.stdin.readline())]
    for _ in range(BEGIN_LIMIT_S * 10):
        if counts["requests"] < len(tasks):
            await asyncio.sleep(0.1)
    print("begun", flush=True)
    await asyncio.to_thread(sys.stdin.read)
    for task in tasks:
        if task.done():
            task.result()
    print(json.dumps(counts))


if __name__ == "__main__":
    os.sched_setscheduler(0, os.SCHED_IDLE, os.sched_param(0))
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    asyncio.run(main())
