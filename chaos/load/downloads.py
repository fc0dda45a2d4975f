"""Recipients download shared files and compare every byte, while the local copies of those files are damaged all the time.

Damage to a copy is not recorded as a fault, so it excuses no failed request.
"""

import io
import json
import random
import re
import time
import urllib.request
import uuid
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq
from boto3.s3.transfer import TransferConfig
from harness.copy_damage import KINDS, CopyDamage, copies_on
from harness.delta_fixture import put_commit
from load import recipients
from load.clients import READ_TIMEOUT_S, numbers

NAME = "downloads"
# Rows of a kilobyte. Files of equal size can be mistaken for one another, and the last one is a multipart upload.
N_ROWS = (40, 300, 300, 300, 1_500, 1_500, 6_000)
PART_BYTES = 5 << 20
VIEWS: dict[str, dict[str, Any]] = {"plain": {}, "columns": {"columns": ["file", "blob"]}, "rows": {"rowFilter": "tenant = 1"}}
# A table whose only file is overwritten in place, with other bytes of the same length.
REPLACED = "replaced"
HITS = 'lakeport_local_copy_read_bytes_total{result="hit"}'
MISSES = 'lakeport_local_copy_read_bytes_total{result="miss"}'
ERRORS = "lakeport_local_copy_errors_total"
FILLED_WITHIN_S = 30


def rows_of(number: int, n_rows: int) -> pa.Table:
    chance = random.Random(number)
    blobs = [chance.randbytes(1_000) for _ in range(n_rows)]
    return pa.table({"file": [number] * n_rows, "tenant": [n % 2 for n in range(n_rows)], "blob": blobs})


def encode(rows: pa.Table) -> bytes:
    pq.write_table(rows, out := io.BytesIO(), compression="none", write_statistics=False, row_group_size=1_000)
    return out.getvalue()


class Downloads:
    def __init__(self, clients: Any, history: Any, seed: int) -> None:
        self.clients, self.history, self.chance = clients, history, random.Random(f"{seed}/downloads")
        self.damage, self.token = CopyDamage(self.chance), ""
        self.nodes: dict[int, Any] = {}
        # The bytes of each file of the views, by its id.
        self.contents: dict[tuple[str, str], bytes] = {}
        # Of the replaced file: the last acknowledged content, and those whose PUT may still be applied.
        self.current = encode(rows_of(-1, 300))
        self.unknown: list[bytes] = []
        self.damaged: Counter[str] = Counter()

    def prepare(self) -> None:
        node, tables = self.clients.nodes[0], [rows_of(*file) for file in enumerate(N_ROWS)]
        addresses = {row["doorAddress"]: row["id"] for row in node.cli_json("admin", "node", "list", "it")}
        self.nodes = {addresses[one.endpoint]: one for one in self.clients.nodes}
        self.clients.s3[node.name].create_bucket(Bucket=NAME)
        self.write_table("fixed", [encode(rows) for rows in tables])
        self.write_table(REPLACED, [self.current])
        entries = [{"name": name, "sourceType": "delta", "bucket": NAME, "location": "fixed" if name in VIEWS else name,
                    "options": VIEWS.get(name, {}) | {"history": False}} for name in (*VIEWS, REPLACED)]
        node.admin("POST", "shares", {"name": NAME, "schemas": [{"name": "s", "tables": entries}]})
        self.token = node.admin("POST", f"shares/{NAME}/tokens", {})["token"]
        for view in VIEWS:
            for file in self.query(view):
                content = self.contents[view, file["id"]] = recipients.fetch(node, file["url"])
                found = pq.read_table(io.BytesIO(content))
                source = tables[found["file"][0].as_py()]
                expected = {"columns": source.drop_columns("tenant"), "rows": source.filter(pc.field("tenant") == 1)}
                assert found.to_pydict() == expected[view].to_pydict() if view in expected else content == encode(source), view
        assert len(self.contents) == len(VIEWS) * len(N_ROWS)

    def write_table(self, name: str, contents: list[bytes]) -> None:
        s3, types = self.clients.s3["n1"], {"file": "long", "tenant": "long", "blob": "binary"}
        fields = [{"name": column, "type": kind, "nullable": True, "metadata": {}} for column, kind in types.items()]
        lines: list[Any] = [{"protocol": {"minReaderVersion": 1, "minWriterVersion": 2}},
                            {"metaData": {"id": str(uuid.uuid4()), "format": {"provider": "parquet", "options": {}}, "partitionColumns": [],
                                          "schemaString": json.dumps({"type": "struct", "fields": fields}), "configuration": {}}}]
        parts = TransferConfig(multipart_threshold=PART_BYTES, multipart_chunksize=PART_BYTES)
        for n, content in enumerate(contents):
            s3.upload_fileobj(io.BytesIO(content), NAME, f"{name}/{n}.parquet", Config=parts)
            add = {"path": f"{n}.parquet", "size": len(content), "partitionValues": {}, "modificationTime": 1, "dataChange": True}
            lines.append({"add": add})
        put_commit(s3, NAME, name, 0, lines)

    def start(self, load: Any, pause: float) -> None:
        for n in range(2):
            load.start(f"downloader{n}", lambda: self.read_view(self.chance.choice(list(VIEWS))), pause + 0.1)
        load.start("replacer", self.replace, pause + 0.5)
        load.start("damager", self.damage_one, pause + 0.3)

    def query(self, table: str) -> list[Any]:
        node = self.clients.pick()
        files: list[Any] = []

        def request() -> None:
            text, _ = recipients.ask(node, self.token, f"/{NAME}/schemas/s/tables/{table}/query", b"{}")
            files.extend(line["file"] for line in map(json.loads, text.splitlines()) if "file" in line)

        self.clients.learn(node, self.history.record(request, op="list_files", key=table, node=node.name))
        return files

    def read_view(self, view: str, is_whole: bool = False) -> None:
        for file in self.query(view):
            self.download("download", file["url"], [self.contents[view, file["id"]]], is_whole)

    def download(self, op: str, url: str, allowed: list[bytes], is_whole: bool = False) -> None:
        """A whole file, a range, or the start of a range; mostly from the node that the URL names."""
        chance, size, signed = self.chance, len(allowed[0]), urlsplit(url)
        holder = self.nodes.get(int(re.findall(r"lp_holder=(\d+)", url)[0]))
        assert holder, "a URL names a witness"
        is_reachable = self.clients.silent_until[holder.name] < time.monotonic()
        node = holder if is_whole or is_reachable and chance.randrange(8) else self.clients.pick()
        start, end, headers = 0, size, {"Host": signed.netloc}
        if not is_whole and chance.randrange(3):
            start, end = sorted(chance.sample(range(size + 1), 2))
            headers["Range"] = f"bytes={start}-{chance.choice([end, size]) - 1}"

        def request() -> dict[str, str]:
            asked = urllib.request.Request(f"{node.endpoint}{signed.path}?{signed.query}", headers=headers)
            with urllib.request.urlopen(asked, timeout=READ_TIMEOUT_S) as response:
                data = response.read(end - start)
            # What came before a connection was cut must be right too.
            if not any(content.startswith(data, start) for content in allowed):
                return {"torn": f"wrong bytes in {start}..{start + len(data)}"}
            if len(data) < end - start:
                raise ConnectionError("the download was cut")
            return {}

        self.clients.learn(node, self.history.record(request, op=op, key=signed.path, node=node.name))

    def replace(self) -> None:
        """Outdates a copy, and fills the next one. A URL from before is refused, or has the bytes that it was issued for."""
        node, content, key = self.clients.pick(), encode(rows_of(-next(numbers) - 1, 300)), f"{REPLACED}/0.parquet"
        old_files, old, s3 = self.query(REPLACED), self.current, self.clients.s3[node.name]
        done = self.history.record(lambda: s3.put_object(Bucket=NAME, Key=key, Body=content) and None,
                                   op="replace", key=key, node=node.name)
        if done["result"] == "ok":
            self.current = content
        elif done["result"] == "unknown":
            self.unknown.append(content)
        for file in old_files:
            self.download("download_replaced", file["url"], [old, *self.unknown])
        for file in self.query(REPLACED) * 3:
            self.download("download_replaced" if self.unknown else "download", file["url"], [self.current, *self.unknown])

    def copies(self) -> list[Path]:
        return copies_on(drive for node in self.clients.nodes for drive in node.drives)

    def damage_one(self) -> None:
        if copies := self.copies():
            self.damage.remember([self.chance.choice(copies)])
            kind = self.chance.choice(KINDS)
            self.damaged[kind] += self.damage.apply(kind, [self.chance.choice(copies)])

    def totals(self) -> Counter[str]:
        """Since each node's last start."""
        totals: Counter[str] = Counter()
        for name, value in (metric for node in self.clients.nodes for metric in node.metrics()):
            totals[ERRORS if name.startswith(ERRORS) else name] += int(value) if name.startswith("lakeport_local_copy") else 0
        return totals

    def read_all(self) -> Counter[str]:
        """Returns by how much the metrics have grown."""
        before = self.totals()
        for view in VIEWS:
            self.read_view(view, is_whole=True)
        return self.totals() - before

    def becomes_local(self) -> bool:
        until = time.monotonic() + FILLED_WITHIN_S
        while time.monotonic() < until:
            if (grown := self.read_all())[HITS] and not grown[MISSES]:
                return True
        return False

    def problems(self) -> Iterator[str]:
        """Without load or faults. Right bytes prove nothing unless copies are served, and each kind of damage is noticed and repaired."""
        totals = self.totals()
        print(f"local copies: {self.history.done['download']} downloads, damage {dict(self.damaged)}; since the nodes' last starts "
              f"{totals[HITS] >> 20} MiB served and {totals[ERRORS]} reads rejected", flush=True)
        if not self.damaged.total() or not self.becomes_local():
            yield "downloads don't come from local copies"
            return
        for kind in KINDS:
            self.damage.remember(copies := self.copies())
            self.damage.apply(kind, copies)
            if not self.read_all()[ERRORS]:
                yield f"no copy was rejected after `{kind}`"
            if not self.becomes_local():
                yield f"copies were not filled again after `{kind}`"
