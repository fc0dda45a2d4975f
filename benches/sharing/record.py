"""Records how Spark, pandas and DuckDB read one shared Parquet file, into patterns.json beside this file.

As root, with the Python of `make spark-venv`, Java 17 in JAVA_HOME, and the jars of Spark's Delta Sharing connector:

    PYTHONPATH=benches:tests python -m sharing.record JAR,JAR,...

The clients read from a minimal sharing server in a network namespace with small socket buffers. So what the server
could send of an abandoned response is what the client took, plus at most those buffers.
"""

import contextlib
import json
import os
import subprocess
import sys
import tempfile
import threading
from collections.abc import Callable, Iterator
from functools import partial
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from importlib.metadata import version
from pathlib import Path
from typing import Any

import delta_sharing
from harness import duck
from pyspark.sql import SparkSession
from runner import peers
from sharing import sales

BUFFER_BYTES = 32 << 10
ADDRESS = ("127.0.0.1", 8000)
URL = "http://{}:{}".format(*ADDRESS)
QUERIES = {"all columns": f"SELECT {', '.join(f'max(hash({name}))' for name in sales.TYPES)} FROM t",
           "two columns": "SELECT customer, sum(amount) FROM t GROUP BY customer"}


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    data = b""
    # Method, Range header, and the bytes of the body that were sent.
    requests: list[list[Any]] = []

    def respond(self, status: int, headers: dict[str, Any]) -> None:
        self.send_response(status)
        for name, value in headers.items():
            self.send_header(name, str(value))
        self.end_headers()

    def send_table(self) -> None:
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        lines = [{"protocol": {"minReaderVersion": 1}}, {"metaData": sales.metadata() | {"id": "t"}}]
        if self.command == "POST":
            lines.append({"file": {"url": f"{URL}/file.parquet", "id": "f", "partitionValues": {}, "size": len(self.data)}})
        body = b"" if self.command == "HEAD" else "\n".join(map(json.dumps, lines)).encode()
        self.respond(200, {"Content-Length": len(body), "Delta-Table-Version": 0, "delta-sharing-capabilities": "responseformat=parquet"})
        self.wfile.write(body)

    def send_file(self) -> None:
        size, asked = len(self.data), self.headers.get("Range")
        first, last = (asked or "0-").removeprefix("bytes=").split("-")
        start, end = int(first), min(int(last or size) + 1, size)
        request: list[Any] = [self.command, asked, 0]
        self.requests.append(request)
        headers = {"Content-Length": end - start, "Accept-Ranges": "bytes", "ETag": '"1"'}
        self.respond(206 if asked else 200, headers | ({"Content-Range": f"bytes {start}-{end - 1}/{size}"} if asked else {}))
        while self.command == "GET" and (at := start + request[2]) < end:
            request[2] += self.connection.send(self.data[at:min(at + BUFFER_BYTES // 4, end)])

    def handle(self) -> None:
        with contextlib.suppress(ConnectionError):
            super().handle()

    def do_GET(self) -> None:
        (self.send_file if self.path.startswith("/file") else self.send_table)()

    do_HEAD = do_POST = do_GET

    def log_message(self, format: str, *args: Any) -> None:
        pass


def reads(home: Path, jars: str) -> Iterator[tuple[str, Callable[[], Any]]]:
    (profile := home / "profile.share").write_text(json.dumps({"shareCredentialsVersion": 1, "endpoint": URL, "bearerToken": "none"}))
    table = f"{profile}#share.s.t"
    yield "pandas, all columns", partial(delta_sharing.load_as_pandas, table)
    for name, query in QUERIES.items():
        yield f"DuckDB, {name}", partial(duck.connect().execute, query.replace("FROM t", f"FROM '{URL}/file.parquet'"))
    os.environ["SPARK_LOCAL_IP"] = ADDRESS[0]
    settings = {"spark.driver.extraClassPath": jars.replace(",", ":"), "spark.ui.enabled": False, "spark.sql.shuffle.partitions": 1,
                "spark.sql.warehouse.dir": str(home), "spark.delta.sharing.network.never.use.https": True}
    with SparkSession.builder.master("local[1]").config(map=settings).getOrCreate() as spark:
        spark.read.format("deltaSharing").load(table).createTempView("t")
        for name, query in QUERIES.items():
            yield f"Spark, {name}", spark.sql(query).collect


def main(jars: str) -> None:
    patterns: dict[str, list[list[Any]]] = {}
    with tempfile.TemporaryDirectory() as home, peers.own_network():
        subprocess.run(["ip", "link", "set", "lo", "mtu", "1500"], check=True)
        for name in "tcp_rmem", "tcp_wmem":
            Path("/proc/sys/net/ipv4", name).write_text(f"4096 {BUFFER_BYTES} {BUFFER_BYTES}")
        sales.write_large_file(file := Path(home, "file.parquet"))
        Handler.data = file.read_bytes()
        threading.Thread(target=ThreadingHTTPServer(ADDRESS, Handler).serve_forever, daemon=True).start()
        for name, read in reads(Path(home), jars):
            patterns[name] = Handler.requests = []
            read()
            print(f"{name}: {len(patterns[name])} requests", flush=True)
    clients = [f"{name} {version(name)}" for name in ("pyspark", "delta-sharing", "pyarrow", "fsspec", "duckdb")]
    recorded = {"clients": clients + [Path(jar).stem for jar in jars.split(",")], "file_bytes": len(Handler.data), "patterns": patterns}
    # One request per line.
    text = json.dumps(recorded).replace('["GET"', '\n  ["GET"').replace('["HEAD"', '\n  ["HEAD"').replace("]], ", "]],\n ")
    Path(__file__).with_name("patterns.json").write_text(text.replace(" \n", "\n") + "\n")


if __name__ == "__main__":
    main(sys.argv[1])
