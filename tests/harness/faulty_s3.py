"""One S3 bucket in memory, whose objects a test can damage and whose requests it can count or refuse."""

import contextlib
import threading
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qsl, unquote, urlsplit

PAGE = 1000


class FaultyS3(ThreadingHTTPServer):
    request_queue_size = 512

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.endpoint = f"http://127.0.0.1:{self.server_port}"
        self.objects: dict[str, bytes] = {}
        # The method and the key of each request that was not refused. A listing is LIST with its prefix.
        self.requests: list[tuple[str, str]] = []
        # Gives the error code for a method and a key, if the request is to fail.
        self.refuse: Callable[[str, str], str | None] = lambda _method, _key: None
        threading.Thread(target=self.serve_forever, args=(0.05,), daemon=True).start()

    def names(self, prefix: str) -> list[str]:
        return sorted(key for key in list(self.objects) if key.startswith(prefix))

    def asked(self, method: str, prefix: str) -> list[str]:
        return [key for how, key in self.requests if how == method and key.startswith(prefix)]

    def flip(self, key: str) -> None:
        changed = bytearray(self.objects[key])
        changed[len(changed) // 2] ^= 1
        self.objects[key] = bytes(changed)

    def listing(self, query: dict[str, str]) -> bytes:
        after = query.get("continuation-token") or query.get("start-after", "")
        keys = [key for key in self.names(query.get("prefix", "")) if key > after]
        time = "<LastModified>2026-01-01T00:00:00Z</LastModified>"
        rows = [f"<Contents><Key>{key}</Key><Size>{len(self.objects.get(key, b''))}</Size>{time}</Contents>" for key in keys[:PAGE]]
        more = f"<NextContinuationToken>{keys[PAGE - 1]}</NextContinuationToken>" if len(keys) > PAGE else ""
        return f"<ListBucketResult>{''.join(rows)}{more}</ListBucketResult>".encode()

    def close(self) -> None:
        self.shutdown()
        self.server_close()


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    server: FaultyS3

    def handle(self) -> None:
        with contextlib.suppress(ConnectionError):
            super().handle()

    def answer(self) -> tuple[int, bytes]:
        url, length = urlsplit(self.path), int(self.headers.get("content-length", 0))
        query, body = dict(parse_qsl(url.query)), self.rfile.read(length)
        method, key = ("LIST", query.get("prefix", "")) if "list-type" in query else (self.command, unquote(url.path).split("/", 2)[2])
        if code := "IncompleteBody" if len(body) < length else self.server.refuse(method, key):
            return 400, f"<Error><Code>{code}</Code><Message>refused</Message></Error>".encode()
        self.server.requests.append((method, key))
        if method == "LIST":
            return 200, self.server.listing(query)
        if method == "GET":
            found = self.server.objects.get(key)
            return (404, b"") if found is None else (200, found)
        if method == "PUT":
            self.server.objects[key] = body
        else:
            self.server.objects.pop(key, None)
        return 200, b""

    def do_GET(self) -> None:
        status, body = self.answer()
        self.send_response_only(status)
        self.send_header("content-length", str(len(body)))
        self.send_header("etag", '"0"')
        self.end_headers()
        self.wfile.write(body)

    def do_PUT(self) -> None:
        self.do_GET()

    def do_DELETE(self) -> None:
        self.do_GET()
