"""One node with four drives, and a client that costs little CPU time."""

import contextlib
import shutil
import uuid
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any, TypeVar

import urllib3
from harness.store import Store
from model.server import Client, Credentials, checked
from runner import usage
from runner.context import Context, Fault, median

BUCKET, WAREHOUSE, NAMESPACE = "data", "lake", "n"
N_THREADS, REQUEST_LIMIT_S = 16, 300
# A node below this many cores has no background work left.
IDLE_CORES_MAX, IDLE_WINDOW_S, N_IDLE_WINDOWS = 0.05, 0.1, 3
SETTLE_LIMIT_S = 10
Item = TypeVar("Item")
Result = TypeVar("Result")


def in_parallel(work: Callable[[Item], Result], items: Iterable[Item]) -> list[Result]:
    with ThreadPoolExecutor(N_THREADS) as pool:
        return list(pool.map(work, items))


def expect(found: object, wanted: object, what: str) -> None:
    if found != wanted:
        raise Fault(f"{what}: {found!r:.300} instead of {wanted!r:.300}")


class Site(Client):
    def __init__(self, context: Context, stack: contextlib.ExitStack) -> None:
        self.context, self.home = context, context.home / uuid.uuid4().hex[:8]
        self.home.mkdir()
        stack.callback(shutil.rmtree, self.home, ignore_errors=True)
        settings, environment = context.overrides()
        self.node = Store(self.home, env=environment)
        stack.callback(context.keep_log, self.node.log_file)
        stack.callback(self.node.close)
        self.node.start()
        self.pool = urllib3.HTTPConnectionPool("127.0.0.1", self.node.port, maxsize=N_THREADS, retries=False, timeout=REQUEST_LIMIT_S)
        self.root, self.s3 = Credentials(self.node.user, self.node.password), self.node.s3(max_pool_connections=N_THREADS)
        for name, value in settings.items():
            self.cli("admin", "config", "set", "it", name, value)
        self.put(f"/{BUCKET}", b"")
        checked(self.catalog("POST", "/warehouses", {"name": WAREHOUSE}))
        checked(self.catalog("POST", f"/{WAREHOUSE}/namespaces", {"namespace": [NAMESPACE]}))
        self.idle_cores = 0.0

    @property
    def pids(self) -> list[int]:
        return [self.node.process.pid]

    def cli(self, *words: str) -> Any:
        return self.node.cli(*words, "--yes", timeout=REQUEST_LIMIT_S)

    def put(self, path: str, body: bytes) -> None:
        checked(self.signed("PUT", path, body))

    def put_all(self, bodies: dict[str, bytes]) -> None:
        in_parallel(lambda path: self.put(path, bodies[path]), bodies)

    def get(self, path: str) -> bytes:
        return bytes(checked(self.signed("GET", path)).data)

    def sizes(self, bucket: str, prefix: str) -> dict[str, int]:
        pages = self.s3.get_paginator("list_objects_v2").paginate(Bucket=bucket, Prefix=prefix)
        return {one["Key"]: one["Size"] for page in pages for one in page.get("Contents", [])}

    def restart(self) -> None:
        self.node.terminate()
        self.node.start()
        self.settle()

    def settle(self) -> None:
        """Waits for the end of background work, and measures what the node uses without any."""
        windows: list[float] = []
        while len(windows) < N_IDLE_WINDOWS or max(windows[-N_IDLE_WINDOWS:]) > IDLE_CORES_MAX:
            if len(windows) * IDLE_WINDOW_S > SETTLE_LIMIT_S:
                self.context.say(f"the next figures are noisy: without requests, the node uses {median(windows):.2f} cores")
                break
            windows.append(usage.cores(usage.idle(self.pids, IDLE_WINDOW_S)))
        self.idle_cores = median(windows[-N_IDLE_WINDOWS:])


@contextlib.contextmanager
def site(context: Context) -> Iterator[Site]:
    with contextlib.ExitStack() as stack:
        yield Site(context, stack)
