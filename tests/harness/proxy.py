"""An HTTP proxy on loopback, which alone knows the host `behind-proxy.invalid`."""

import select
import socket
import socketserver
import ssl
import subprocess
import threading
from pathlib import Path

HOST = "behind-proxy.invalid"


class Proxy(socketserver.ThreadingTCPServer):
    """Forwards everything to the loopback port `target`, and ends the TLS of tunnels with `certificate`."""

    daemon_threads = True

    def __init__(self, folder: Path) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.port, self.target = self.server_address[1], 0
        self.url = f"http://lake:open-sesame@127.0.0.1:{self.port}"
        # The first request's head on each connection.
        self.heads: list[str] = []
        self.certificate, key = folder / "proxy.crt", folder / "proxy.key"
        subprocess.run(["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", f"/CN={HOST}", "-days", "2",
                        "-addext", f"subjectAltName=DNS:{HOST}", "-addext", "basicConstraints=CA:FALSE",
                        "-out", self.certificate, "-keyout", key], check=True, capture_output=True)
        self.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self.tls.load_cert_chain(self.certificate, key)
        threading.Thread(target=self.serve_forever, args=(0.05,), daemon=True).start()

    def handle_error(self, *_: object) -> None:
        """A store that is killed resets its connections."""

    def close(self) -> None:
        self.shutdown()
        self.server_close()


class Handler(socketserver.BaseRequestHandler):
    server: Proxy

    def handle(self) -> None:
        client, head = self.request, b""
        while not head.endswith(b"\r\n\r\n"):
            if not (byte := client.recv(1)):
                return
            head += byte
        self.server.heads.append(head.decode())
        if head.startswith(b"CONNECT "):
            client.sendall(b"HTTP/1.1 200 OK\r\n\r\n")
            client, head = self.server.tls.wrap_socket(client, server_side=True), b""
        with client, socket.create_connection(("127.0.0.1", self.server.target)) as target:
            target.sendall(head)
            while True:
                source = select.select([client, target], [], [])[0][0]
                # More than a TLS record, so that nothing stays buffered where `select` can't see it.
                if not (data := source.recv(65536)):
                    return
                (target if source is client else client).sendall(data)
