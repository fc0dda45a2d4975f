"""Four nodes under a memory limit, with HAProxy in front of their public listeners, and the tables and recipients on them."""

import contextlib
import io
import json
import shutil
import threading
import time
import uuid
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq
import requests
from deltalake import Schema
from harness import processes
from harness.balancer import Balancer
from harness.cluster import Cluster
from harness.gauges import metric
from harness.memory_limit import MemoryLimit
from harness.store import EXPLICIT_ROOT, free_port, wait_all_ready, wait_for
from runner.context import Context, Fault
from targets.figures import Figure

MIB = 1 << 20
MEMORY_MIB, LIMIT_FACTOR = 1024, 1.25
BUCKET = "lake"
PROTOCOL = {"minReaderVersion": 1, "minWriterVersion": 2}
REQUEST_LIMIT_S = 180
Action = dict[str, Any]


def parquet(rows: pa.Table, **options: Any) -> bytes:
    out = io.BytesIO()
    pq.write_table(rows, out, store_schema=False, **options)
    return out.getvalue()


def add(path: str, size: int, **partition: str) -> Action:
    return {"add": {"path": path, "size": size, "partitionValues": partition, "modificationTime": 1, "dataChange": True}}


class Site:
    def __init__(self, context: Context, binary: Path, stack: contextlib.ExitStack) -> None:
        self.context, home = context, context.home / uuid.uuid4().hex[:8]
        (home / "front").mkdir(parents=True)
        stack.callback(shutil.rmtree, home)
        settings, environment = context.overrides()
        environment = {"LAKEPORT_MEMORY": f"{MEMORY_MIB}MiB", "LAKEPORT_TRUSTED_PROXIES": "127.0.0.1"} | environment
        cluster = Cluster(home, env=EXPLICIT_ROOT | environment)
        self.nodes, self.listeners = cluster.nodes, [f"http://127.0.0.1:{free_port()}" for _ in cluster.nodes]
        self.limits = [stack.enter_context(contextlib.closing(MemoryLimit(int(LIMIT_FACTOR * MEMORY_MIB * MIB)))) for _ in self.nodes]
        for node, listener, limit in zip(self.nodes, self.listeners, self.limits, strict=True):
            node.binary, node.env["LAKEPORT_PUBLIC_ADDRESS"] = str(binary.resolve()), listener.removeprefix("http://")
            limit.apply_to(node)
            stack.callback(context.keep_log, node.log_file)
        stack.callback(cluster.close)
        cluster.start()
        self.front = stack.enter_context(contextlib.closing(Balancer(home / "front", "haproxy", self.nodes[0], options=["--public"])))
        for name, value in ({"delta_sharing.endpoint": self.front.endpoint} | settings).items():
            self.cli("admin", "config", "set", "it", name, value)
        self.front.start()
        self.cli("table", "warehouse", "create", f"it/{BUCKET}")
        self.s3 = self.nodes[0].s3(retries={"max_attempts": 5})
        # What each node that ended was last asked for.
        self.ended: list[str] = []
        self.peaks, stop = [0] * len(self.nodes), threading.Event()
        watcher = threading.Thread(target=self.watch_memory, args=(stop,))
        watcher.start()
        stack.callback(watcher.join)
        stack.callback(stop.set)

    def watch_memory(self, stop: threading.Event) -> None:
        while not stop.wait(0.1):
            self.peaks = [max(peak, limit.anonymous_bytes()) for peak, limit in zip(self.peaks, self.limits, strict=True)]

    def cli(self, *words: str, check: bool = True) -> Any:
        return self.nodes[0].cli(*words, "--yes", check=check)

    def metric(self, name: str) -> float:
        return float(sum(metric(node, name) for node in self.nodes))

    def cpu_seconds(self) -> float:
        return float(sum(processes.cpu_seconds(node.process.pid) for node in self.nodes))

    def revive(self, cause: str) -> bool:
        """Counts the nodes that have ended and starts them again. Returns whether there were any."""
        dead = [node for node in self.nodes if node.process.poll() is not None]
        for node in dead:
            self.ended.append(f"{cause}: status {node.process.returncode}")
            self.context.say(f"A NODE ENDED. {self.ended[-1]}; {node.log()[-200:].strip()!r}")
            node.spawn()
        if dead:
            try:
                wait_all_ready(self.nodes)
            except AssertionError:
                if all(node.process.poll() is None for node in self.nodes):
                    raise
                return self.revive(cause)
            wait_for(lambda: self.front.get("/_lakeport/health/ready")[0] == 200, "HAProxy has a node")
            # HAProxy's checks find the others.
            time.sleep(2)
        return bool(dead)

    def figures(self) -> Iterator[Figure]:
        """Ends a section with what the nodes went through."""
        self.revive("the end")
        yield Figure("nodes that ended", [len(self.ended)], at_most=0, raw=self.ended)
        yield Figure("peak anonymous memory of each cgroup, MiB", [peak / MIB for peak in self.peaks])
        yield Figure("the same with the page cache", [limit.peak_bytes() / MIB for limit in self.limits])
        yield Figure("OOM kills in each cgroup", [limit.oom_kills() for limit in self.limits])


@contextlib.contextmanager
def site(context: Context, binary: Path) -> Iterator[Site]:
    with contextlib.ExitStack() as stack:
        yield Site(context, binary, stack)


class Table:
    """A Delta table whose log is written by hand, so that it can have any file."""

    def __init__(self, site: Site, schema: pa.Schema, files: dict[str, bytes], by_day: bool = False) -> None:
        """With `by_day` it has the partition column `day`, which is the part of a file's name before the `-`."""
        self.site, self.name, self.by_day, self.n_versions = site, f"t{uuid.uuid4().hex[:8]}", by_day, 0
        schema = schema.append(pa.field("day", pa.int32())) if by_day else schema
        self.metadata = {"id": str(uuid.uuid4()), "format": {"provider": "parquet", "options": {}}, "configuration": {},
                         "schemaString": Schema.from_arrow(schema).to_json(), "partitionColumns": ["day"] if by_day else []}
        self.source = f"delta:{BUCKET}:{self.name}"
        self.commit([{"protocol": PROTOCOL}, {"metaData": self.metadata}, *self.upload(files)])

    def put(self, path: str, content: bytes) -> None:
        self.site.s3.put_object(Bucket=BUCKET, Key=f"{self.name}/{path}", Body=content)

    def upload(self, files: dict[str, bytes]) -> list[Action]:
        with ThreadPoolExecutor(4) as pool:
            list(pool.map(self.put, files, files.values()))
        return [add(name, len(content), **({"day": name.split("-")[0]} if self.by_day else {})) for name, content in files.items()]

    def commit(self, actions: Sequence[Action]) -> None:
        self.put(f"_delta_log/{self.n_versions:020}.json", "".join(json.dumps(action) + "\n" for action in actions).encode())
        self.n_versions += 1


class Recipient:
    """It has one share of the same name, which its first table creates."""

    def __init__(self, site: Site) -> None:
        self.site, self.name, self.n_tables = site, f"r{uuid.uuid4().hex[:8]}", 0
        self.path, self.session = f"it/{self.name}", requests.Session()
        self.headers: dict[str, str] = {}

    def share(self, source: str, *options: str) -> str:
        """Returns the name of the shared table."""
        name = f"t{self.n_tables}"
        if self.n_tables:
            self.site.cli("share", "update", self.path, "--add", f"s:{name}:{source}", *options)
        else:
            self.site.cli("share", "create", self.path, "s", f"{name}:{source}", *options)
            self.site.cli("recipient", "create", self.path, "--share", self.name)
            token = json.loads(self.site.cli("recipient", "token", "create", self.path, "--json").stdout)
            self.headers = {"Authorization": f"Bearer {token['profile']['bearerToken']}"}
        self.n_tables += 1
        return name

    def update(self, table: str, *options: str) -> None:
        self.site.cli("share", "update", self.path, "--table", f"s/{table}", *options)

    def url(self, table: str, tail: str, at: str = "") -> str:
        return f"{at or self.site.front.endpoint}/_delta-sharing/v1/shares/{self.name}/schemas/s/tables/{table}/{tail}"

    def query(self, table: str, at: str = "", timeout: float = REQUEST_LIMIT_S, **body: Any) -> list[str]:
        """Returns the URLs of the files. Raises `Fault` for a refusal, also one at the end of the response."""
        response = checked(self.session.post(self.url(table, "query", at), json=body, headers=self.headers, timeout=timeout))
        lines = [json.loads(line) for line in response.content.splitlines() if line.strip()]
        if errors := [line for line in lines if line.get("endStreamAction", {}).get("errorMessage")]:
            raise Fault(str(errors[0]))
        return [line["file"]["url"] for line in lines if "file" in line]

    def sample(self, table: str, at: str = "") -> Any:
        return checked(self.session.get(self.url(table, "sample", at), headers=self.headers, timeout=REQUEST_LIMIT_S)).json()

    def download(self, url: str, timeout: float = REQUEST_LIMIT_S) -> bytes:
        return bytes(checked(self.session.get(url, timeout=timeout)).content)


def checked(response: requests.Response) -> requests.Response:
    if not response.ok:
        raise Fault(f"{response.status_code} {response.text[:300]}")
    return response
