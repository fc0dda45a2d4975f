"""A TCP relay on loopback that counts the bytes of requests, and drops connections."""

import itertools
import select
import socket
import socketserver
import threading
import time


class LossyLink(socketserver.ThreadingTCPServer):
    """Each connection goes to the next of `ports`, as behind a load balancer."""

    daemon_threads = True
    request_queue_size = 128

    def __init__(self, *ports: int) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.url, self.ports = f"http://127.0.0.1:{self.server_address[1]}", itertools.cycle(ports)
        self.sent = 0
        # A connection ends after so many bytes, and the whole link after `budget`.
        self.connection_bytes = self.budget = float("inf")
        # It also ends if more bytes of a request come at once.
        self.burst_bytes = float("inf")
        # Of each response, in seconds.
        self.latency = 0.0
        threading.Thread(target=self.serve_forever, args=(0.05,), daemon=True).start()

    def handle_error(self, *_: object) -> None:
        """A store that is killed resets its connections."""

    def close(self) -> None:
        self.shutdown()
        self.server_close()


class Handler(socketserver.BaseRequestHandler):
    server: LossyLink

    def handle(self) -> None:
        link, carried = self.server, 0
        with socket.create_connection(("127.0.0.1", next(link.ports))) as target:
            while carried < link.connection_bytes:
                source = select.select([target, self.request], [], [])[0][0]
                if link.sent >= link.budget or not (data := source.recv(65536)):
                    return
                if source is target:
                    time.sleep(link.latency)
                    self.request.sendall(data)
                elif len(data) > link.burst_bytes:
                    return
                else:
                    carried += len(data)
                    link.sent += len(data)
                    target.sendall(data)
