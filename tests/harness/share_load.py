"""Recipients who read restricted tables all the time, and go to the next node when one is not ready, as a balancer does."""

import functools
import io
import itertools
import json
import random
import threading
from typing import Any
from urllib.parse import urlsplit

import pyarrow as pa
import pyarrow.parquet as pq
import requests

from harness.cluster import Cluster, Node
from harness.rule_owner import TABLES, Owner
from harness.rule_readers import Reader, Rows, oracle
from harness.store import wait_for

# Each share's options, and the query that gives its rows.
SHARES = {
    "filtered": (["--row-filter", "id NOT IN (1, 7, 13)"], "SELECT * FROM source WHERE id NOT IN (1, 7, 13)"),
    "columns": (["--columns", "id,part,score,photo"], "SELECT id, part, score, photo FROM source"),
    "masked": (["--mask", "mail=constant:hidden"], "SELECT * REPLACE ('hidden' AS mail) FROM source"),
}
BATCH_ROWS = 6
# How often a read starts over before it counts as failed.
ATTEMPTS = 6
PAUSE_S = 0.3


class RetryError(Exception):
    """The response tells a client to repeat its query."""


def batch(number: int) -> pa.Table:
    """Two files. The first batch has one above 1 MiB, which a mask patches."""
    ids = range(number * BATCH_ROWS, (number + 1) * BATCH_ROWS)
    photos = [random.Random(n).randbytes(1_100_000 if n == 0 else 10) for n in ids]
    return pa.table({"id": ids, "part": ["ab"[n % 2] for n in ids], "mail": [f"p{n}@example.net" for n in ids],
                     "score": [n / 4 for n in ids], "photo": photos})


@functools.cache
def expected(share: str, n_batches: int) -> Rows:
    return oracle(pa.concat_tables(map(batch, range(n_batches))), SHARES[share][1])


def asks_for_a_new_query(response: requests.Response) -> bool:
    return response.status_code == 404 and "Query the table again" in response.text


def checked(response: requests.Response) -> requests.Response:
    if response.status_code == 503 or asks_for_a_new_query(response):
        raise RetryError(response.text)
    assert response.ok, f"{response.status_code} {response.text}"
    return response


def check_download(node: Node, url: str, body: bytes, may_refuse: bool) -> None:
    """No node gives other bytes for a URL. One of another version may redirect the request, or ask for a new query."""
    host = urlsplit(url).netloc
    response = requests.get(node.endpoint + url.partition(host)[2], headers={"Host": host}, allow_redirects=False, timeout=60)
    if response.status_code == 307 or (may_refuse and asks_for_a_new_query(response)):
        return
    assert checked(response).content == body, "two nodes give different bytes for one URL"


class ShareLoad:
    """Shares a Delta table and an Iceberg table, and reads them from `with` to the end of the block."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.owner = Owner(cluster.nodes[0], batch(0), partition="part")
        self.tokens = {name: self.share(name, options) for name, (options, _) in SHARES.items()}
        # The batches that both tables have, and those that one of them may have.
        self.n_committed = self.n_begun = 1
        self.n_reads = 0
        self.chance = random.Random(1)
        self.failed: list[str] = []
        self.stop = threading.Event()
        self.worker = threading.Thread(target=self.work)

    def share(self, name: str, options: list[str]) -> str:
        """Returns a token."""
        store, bucket = self.owner.store, self.owner.name
        options = [*options, "--history", "on"]
        store.cli("share", "create", f"it/{name}", "s", f"i:iceberg:{bucket}:n:i", *options)
        store.cli("share", "update", f"it/{name}", "--add", f"s:d:delta:{bucket}:d", *options)
        return str(store.cli_json("share", "token", "create", f"it/{name}")[0]["profile"]["bearerToken"])

    def __enter__(self) -> "ShareLoad":
        self.worker.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.stop.set()
        self.worker.join()

    def append(self) -> None:
        self.n_begun += 1
        self.owner.append(batch(self.n_committed))
        self.n_committed += 1

    def goes_on(self) -> None:
        """Waits until every table of every share was read again, and fails if any read has."""
        enough = self.n_reads + len(SHARES) * len(TABLES)
        wait_for(lambda: self.failed or self.n_reads > enough, "recipients go on reading", 120)
        assert not self.failed, self.failed[:5]

    def work(self) -> None:
        for share, table in itertools.cycle(itertools.product(SHARES, TABLES)):
            if self.stop.wait(PAUSE_S):
                return
            try:
                self.check(share, table)
            except Exception as error:
                self.failed.append(f"{share}.{table}: {error!r:.1000}")
            self.n_reads += 1

    def check(self, share: str, table: str) -> None:
        n_least = self.n_committed
        rows = self.read_with_retries(share, table)
        if not any(rows == expected(share, n_batches) for n_batches in range(n_least, self.n_begun + 1)):
            raise AssertionError(f"after {n_least} batches: {[row | {'photo': len(row['photo'])} for row in rows]}")

    def read_with_retries(self, share: str, table: str) -> Rows:
        for _ in range(ATTEMPTS - 1):
            try:
                return self.read(share, table)
            except (RetryError, requests.ConnectionError, requests.exceptions.ChunkedEncodingError):
                self.stop.wait(PAUSE_S)
        return self.read(share, table)

    def read(self, share: str, table: str) -> Rows:
        """Queries one node, and downloads each file from all that are ready."""
        ready = [node for node in self.cluster.nodes if node.get("/_lakeport/health/ready")[0] == 200]
        if not ready:
            raise RetryError("no node is ready")
        node = self.chance.choice(ready)
        response = checked(Reader(node.endpoint, share, self.tokens[share], node.home).ask(table))
        rows: list[dict[str, Any]] = []
        for file in (line["file"] for line in map(json.loads, response.text.splitlines()) if "file" in line):
            body = checked(requests.get(file["url"], timeout=60)).content
            assert len(body) == file["size"]
            for other in ready:
                if other is not node:
                    check_download(other, file["url"], body, may_refuse=other.binary != node.binary)
            rows += [row | file["partitionValues"] for row in pq.read_table(io.BytesIO(body)).to_pylist()]
        return sorted(rows, key=lambda row: row["id"])
