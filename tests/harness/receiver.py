"""A webhook that keeps what it accepts."""

import json
import threading
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any


class Receiver(ThreadingHTTPServer):
    request_queue_size = 128

    def __init__(self, host: str = "127.0.0.1") -> None:
        super().__init__((host, 0), Handler)
        self.url, self.status = f"http://{host}:{self.server_port}/secret-path", 200
        self.records: list[Any] = []
        # The status for a message.
        self.answer: Callable[[Any], int] = lambda _: self.status
        self.tokens: set[str | None] = set()
        threading.Thread(target=self.serve_forever, args=(0.05,), daemon=True).start()

    def handle_error(self, *_: Any) -> None:
        """A store that is killed resets its connections."""

    def close(self) -> None:
        self.shutdown()
        self.server_close()


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    server: Receiver

    def do_POST(self) -> None:
        message = json.loads(self.rfile.read(int(self.headers["content-length"])))
        status = self.server.answer(message)
        if status == 200:
            self.server.tokens.add(self.headers["authorization"])
            self.server.records.extend(message["Records"])
        self.send_response(status)
        self.send_header("content-length", "0")
        self.end_headers()

    def log_message(self, *_: Any) -> None:
        pass
