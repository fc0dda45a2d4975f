"""An HTTP proxy on loopback. It alone knows the host `behind-proxy.invalid`, and a test can hold its requests or lose their responses."""

import http.client
import io
import socket
import socketserver
import ssl
import subprocess
import threading
from dataclasses import dataclass
from pathlib import Path

HOST = "behind-proxy.invalid"
# Longer than any client waits, so that the proxy adds no fault of its own.
TARGET_TIMEOUT_S = 300


@dataclass(frozen=True)
class Response:
    status: int
    # The head and the body, as the client gets them.
    wire: bytes
    # Whether the proxy closes the connection after it.
    is_last: bool = False

    @staticmethod
    def error(status: int) -> "Response":
        """The proxy's own response, such as a balancer's 502."""
        reason = http.client.responses[status]
        return Response(status, f"HTTP/1.1 {status} {reason}\r\nContent-Length: {len(reason)}\r\n\r\n{reason}".encode())


@dataclass(frozen=True)
class Request:
    method: str
    path: str
    # The head and the body, as the client sent them.
    wire: bytes

    def send(self, port: int, host: str = "127.0.0.1") -> Response:
        """Delivers the request to a test's server, and reads the whole response."""
        with socket.create_connection((host, port), TARGET_TIMEOUT_S) as target:
            target.sendall(self.wire)
            with http.client.HTTPResponse(target, method=self.method) as response:
                response.begin()
                body = response.read()
        headers = [(name, value) for name, value in response.getheaders() if name.lower() != "transfer-encoding"]
        if self.method != "HEAD" and response.status not in (204, 304) and response.getheader("Content-Length") is None:
            headers.append(("Content-Length", str(len(body))))
        lines = [f"HTTP/1.1 {response.status} {response.reason}", *(f"{name}: {value}" for name, value in headers), "", ""]
        return Response(response.status, "\r\n".join(lines).encode("latin-1") + body)


class Proxy(socketserver.ThreadingTCPServer):
    """Forwards everything to the loopback port `target`, and ends the TLS of tunnels with `certificate`."""

    daemon_threads = True
    request_queue_size = 128

    def __init__(self, folder: Path) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.port, self.target = self.server_address[1], 0
        self.url = f"http://lake:open-sesame@127.0.0.1:{self.port}"
        # The address for clients that take the proxy for the store, as they do a balancer.
        self.endpoint = f"http://127.0.0.1:{self.port}"
        # The first request's head on each connection.
        self.heads: list[str] = []
        self.certificate, key = folder / "proxy.crt", folder / "proxy.key"
        subprocess.run(["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", f"/CN={HOST}", "-days", "2",
                        "-addext", f"subjectAltName=DNS:{HOST}", "-addext", "basicConstraints=CA:FALSE",
                        "-out", self.certificate, "-keyout", key], check=True, capture_output=True)
        self.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self.tls.load_cert_chain(self.certificate, key)
        threading.Thread(target=self.serve_forever, args=(0.05,), daemon=True).start()

    def respond(self, request: Request) -> Response | None:
        """Returns what the client gets, or None to close its connection. A test overrides this to add faults."""
        return request.send(self.target)

    def handle_error(self, *_: object) -> None:
        """A store that is killed resets its connections."""

    def close(self) -> None:
        self.shutdown()
        self.server_close()


def read_head(stream: io.BufferedIOBase) -> bytes:
    """Reads the lines up to an empty one. Returns nothing if the connection ends first."""
    head = b""
    while line := stream.readline():
        head += line
        if line == b"\r\n":
            return head
    return b""


def read_exactly(stream: io.BufferedIOBase, size: int) -> bytes:
    if len(data := stream.read(size)) < size:
        raise ConnectionError("the client left in the middle of its request")
    return data


def read_chunks(stream: io.BufferedIOBase) -> bytes:
    """Reads a chunked body with its framing and its trailers."""
    body = b""
    while size := int((line := stream.readline()).split(b";")[0], 16):
        body += line + read_exactly(stream, size + len(b"\r\n"))
    return body + line + read_head(stream)


class Handler(socketserver.BaseRequestHandler):
    server: Proxy

    def handle(self) -> None:
        self.request.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        with self.request.makefile("rb") as stream:
            if not (head := read_head(stream)):
                return
            self.server.heads.append(head.decode())
            if not head.startswith(b"CONNECT "):
                return self.serve(self.request, stream, head)
        self.request.sendall(b"HTTP/1.1 200 OK\r\n\r\n")
        with self.server.tls.wrap_socket(self.request, server_side=True) as tunnel, tunnel.makefile("rb") as stream:
            self.serve(tunnel, stream, read_head(stream))

    def serve(self, client: socket.socket, stream: io.BufferedIOBase, head: bytes) -> None:
        """Serves the requests of one connection, beginning with the one whose head has been read."""
        while head:
            first_line, _, rest = head.partition(b"\r\n")
            method, path, _ = first_line.decode().split(" ")
            headers = http.client.parse_headers(io.BytesIO(rest))
            if headers.get("Expect", "").lower() == "100-continue":
                client.sendall(b"HTTP/1.1 100 Continue\r\n\r\n")
            is_chunked = headers.get("Transfer-Encoding", "").lower() == "chunked"
            body = read_chunks(stream) if is_chunked else read_exactly(stream, int(headers.get("Content-Length", 0)))
            if (response := self.server.respond(Request(method, path, head + body))) is None:
                return
            client.sendall(response.wire)
            head = b"" if response.is_last else read_head(stream)
