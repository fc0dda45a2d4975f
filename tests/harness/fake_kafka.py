"""Enough of a Kafka broker to take records, for tests that run without Java. tests/kafka has a real one."""

import io
import json
import struct
import threading
from socketserver import StreamRequestHandler, ThreadingTCPServer
from typing import Any

PRODUCE, METADATA, API_VERSIONS = 0, 3, 18
UNKNOWN_TOPIC, MESSAGE_TOO_LARGE, UNSUPPORTED_VERSION = 3, 10, 35
TOPIC, PARTITIONS = "events", 3


def string(text: str) -> bytes:
    return struct.pack(">h", len(text)) + text.encode()


def array(*items: bytes) -> bytes:
    return struct.pack(">i", len(items)) + b"".join(items)


class Request(io.BytesIO):
    def number(self, size: int) -> int:
        return int.from_bytes(self.read(size), "big", signed=True)

    def string(self) -> str:
        return self.read(max(self.number(2), 0)).decode()

    def varint(self) -> int:
        value = shift = 0
        while (byte := self.read(1)[0]) & 128:
            value, shift = value | (byte & 127) << shift, shift + 7
        value |= byte << shift
        return value >> 1 ^ -(value & 1)


class FakeKafka(ThreadingTCPServer):
    daemon_threads = True
    request_queue_size = 128

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.address, self.advertised_host = f"127.0.0.1:{self.server_address[1]}", "127.0.0.1"
        self.records: list[Any] = []
        self.batch_sizes: list[int] = []
        self.batch_bytes_max = 1 << 20
        self.hangs, self.throttle_ms = False, 0
        # So many of the next batches are stored, and then the connection closes without a response.
        self.responses_to_lose = 0
        threading.Thread(target=self.serve_forever, args=(0.05,), daemon=True).start()

    def handle_error(self, *_: Any) -> None:
        """A store that is killed resets its connections."""

    def close(self) -> None:
        self.shutdown()
        self.server_close()

    def metadata(self, request: Request) -> bytes:
        """Version 1."""
        name, me = request.string() if request.number(4) > 0 else TOPIC, struct.pack(">i", 1)
        partitions = [struct.pack(">hi", 0, n) + me + array(me) + array(me) for n in range(PARTITIONS) if name == TOPIC]
        topic = struct.pack(">h", 0 if partitions else UNKNOWN_TOPIC) + string(name) + b"\0" + array(*partitions)
        return array(me + string(self.advertised_host) + struct.pack(">ih", self.server_address[1], -1)) + me + array(topic)

    def produce(self, request: Request) -> bytes:
        """Version 3, with one batch."""
        _transaction, acks, _timeout, n_topics = request.string(), request.number(2), request.number(4), request.number(4)
        assert (acks, n_topics, request.string(), request.number(4)) == (-1, 1, TOPIC, 1)
        partition, error = request.number(4), MESSAGE_TOO_LARGE if request.number(4) > self.batch_bytes_max else 0
        if not error:
            _header, count = request.read(57), request.number(4)
            self.batch_sizes.append(count)
            for _ in range(count):
                record = Request(request.read(request.varint()))
                _attributes, _time, _offset = record.read(1), record.varint(), record.varint()
                key, value = record.read(record.varint()).decode(), json.loads(record.read(record.varint()))
                assert key == value["Key"]
                self.records.extend(value["Records"])
        return array(string(TOPIC) + array(struct.pack(">ihqq", partition, error, 0, -1))) + struct.pack(">i", self.throttle_ms)


class Handler(StreamRequestHandler):
    server: FakeKafka

    def handle(self) -> None:
        while size := self.rfile.read(4):
            request = Request(self.rfile.read(int.from_bytes(size, "big")))
            api, version, correlation, _client = request.number(2), request.number(2), request.read(4), request.string()
            if self.server.hangs:
                continue
            if api == API_VERSIONS:
                versions = (struct.pack(">hhh", key, only, only) for key, only in ((PRODUCE, 3), (METADATA, 1), (API_VERSIONS, 0)))
                body = struct.pack(">h", UNSUPPORTED_VERSION if version else 0) + array(*versions)
            elif api == METADATA:
                body = self.server.metadata(request)
            else:
                body = self.server.produce(request)
                if self.server.responses_to_lose > 0:
                    self.server.responses_to_lose -= 1
                    return
            self.wfile.write(struct.pack(">i", 4 + len(body)) + correlation + body)
