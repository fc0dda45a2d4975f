"""A proxy before an S3 store that counts requests, and delays, fails, hides or damages what a test chooses."""

import http.client
import io
import random
import re
import threading
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import parse_qsl, unquote, unquote_plus, urlsplit

from harness.proxy import Proxy, Request, Response

TRANSIENT_ERRORS = [(500, "InternalError"), (503, "SlowDown")]


@dataclass(frozen=True)
class Seen:
    """A request. Its path is decoded and has no query, and the names of its headers are in lower case."""

    method: str
    path: str
    query: dict[str, str]
    headers: dict[str, str]

    @staticmethod
    def of(request: Request) -> "Seen":
        url = urlsplit(request.path)
        headers = http.client.parse_headers(io.BytesIO(request.wire.partition(b"\r\n")[2]))
        query = dict(parse_qsl(url.query, keep_blank_values=True))
        return Seen(request.method, unquote(url.path), query, {name.lower(): value for name, value in headers.items()})

    @property
    def kind(self) -> str:
        """The method, or LIST for a listing of objects or versions."""
        return "LIST" if "list-type" in self.query or "versions" in self.query else self.method


def split(response: Response) -> tuple[bytes, bytes]:
    head, _, body = response.wire.partition(b"\r\n\r\n")
    return head, body


def s3_error(status: int, code: str, **elements: str) -> Response:
    """An error as S3 sends it. `elements` are further elements of its document, such as Region."""
    fields = {"Code": code, "Message": code} | elements
    body = "<Error>" + "".join(f"<{name}>{text}</{name}>" for name, text in fields.items()) + "</Error>"
    return Response(status, f"HTTP/1.1 {status} {http.client.responses[status]}\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode())


def with_headers(response: Response, headers: Mapping[str, str | None]) -> Response:
    """Sets headers, and removes those whose value is None."""
    head, body = split(response)
    names = {name.lower().encode() for name in headers}
    lines = [line for line in head.split(b"\r\n") if line.partition(b":")[0].lower() not in names]
    lines += [f"{name}: {value}".encode() for name, value in headers.items() if value is not None]
    return Response(response.status, b"\r\n".join(lines) + b"\r\n\r\n" + body)


def with_body(response: Response, body: bytes) -> Response:
    head, _ = split(with_headers(response, {"Content-Length": str(len(body))}))
    return Response(response.status, head + b"\r\n\r\n" + body)


def flipped(response: Response) -> Response:
    """Changes one bit of the body."""
    body = bytearray(split(response)[1])
    body[len(body) // 2] ^= 1
    return with_body(response, bytes(body))


def cut(response: Response) -> Response:
    """Ends the connection in the middle of the body."""
    head, body = split(response)
    return Response(response.status, head + b"\r\n\r\n" + body[: len(body) // 2], is_last=True)


class S3Front(Proxy):
    """Clients use `endpoint`. `store` is the port or the endpoint of a store on loopback."""

    request_queue_size = 512

    def __init__(self, folder: Path, store: int | str, seed: int = 1) -> None:
        self.requests: list[Seen] = []
        # The share of requests that get a transient error, and that of GETs whose body breaks off.
        self.error_rate = 0.0
        self.break_rate = 0.0
        self.n_faults = 0
        # The time added to each request, as by a round trip.
        self.delay_s = 0.0
        # The endings of keys that have not arrived: they get 404, and listings leave them out.
        self.hidden: set[str] = set()
        # Returns the response to a request that is not to reach the store.
        self.fault: Callable[[Seen], Response | None] = lambda _seen: None
        # Changes a response of the store.
        self.edit: Callable[[Seen, Response], Response] = lambda _seen, response: response
        self.chance = random.Random(seed)
        self.lock = threading.Lock()
        super().__init__(folder)
        self.target = store if isinstance(store, int) else int(store.rpartition(":")[2])

    def __exit__(self, *_: object) -> None:
        self.close()

    def count(self, method: str = "", ending: str = "") -> int:
        """Counts the requests of a method, or of LIST, whose paths have this ending."""
        return sum(method in ("", seen.kind) and seen.path.endswith(ending) for seen in list(self.requests))

    def strikes(self, rate: float) -> bool:
        with self.lock:
            is_fault = self.chance.random() < rate
            self.n_faults += is_fault
        return is_fault

    def without_hidden(self, listing: Response) -> Response:
        def visible(entry: re.Match[bytes]) -> bytes:
            return b"" if unquote_plus(entry["key"].decode()).endswith(tuple(self.hidden)) else entry[0]

        entries = rb"<(?P<tag>Contents|Version)>.*?<Key>(?P<key>.*?)</Key>.*?</(?P=tag)>"
        return with_body(listing, re.sub(entries, visible, split(listing)[1], flags=re.DOTALL))

    def refusal(self, seen: Seen) -> Response | None:
        if self.strikes(self.error_rate):
            return s3_error(*self.chance.choice(TRANSIENT_ERRORS))
        if seen.kind in ("GET", "HEAD") and seen.path.endswith(tuple(self.hidden)):
            return s3_error(404, "NoSuchKey")
        return self.fault(seen)

    def respond(self, request: Request) -> Response | None:
        seen = Seen.of(request)
        self.requests.append(seen)
        time.sleep(self.delay_s)
        if refusal := self.refusal(seen):
            return Response(refusal.status, split(refusal)[0] + b"\r\n\r\n") if seen.method == "HEAD" else refusal
        response = request.send(self.target)
        if seen.kind == "LIST" and self.hidden:
            response = self.without_hidden(response)
        if seen.method == "GET" and split(response)[1] and self.strikes(self.break_rate):
            return cut(response)
        return self.edit(seen, response)
