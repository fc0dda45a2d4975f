"""Reads whose shards come from other nodes, on four nodes of each of two binaries."""

import contextlib
import random
import shutil
from collections.abc import Iterator
from functools import partial

from runner import peers, usage
from runner.context import Context, free_port
from runner.download import File

from targets.cluster import Stores, gb_per_second, idle_cores, net_cpu_per_gb
from targets.figures import Figure, Report, alternate, compare, round_seconds
from targets.reads import between_nodes, cold_pass

SIDES = "new", "old"
HOST = "127.0.0.1"
NODES = 4
OBJECTS = 16
OBJECT_BYTES = 64 << 20


@contextlib.contextmanager
def start(context: Context) -> Iterator[Stores]:
    """Without the block cache, each GET reads its shards as the first one does."""
    env = {"LAKEPORT_BLOCK_CACHE": "off"} | context.overrides()[1]
    with contextlib.ExitStack() as stack:
        stores = []
        for side, binary in zip(SIDES, (context.options.binary, context.options.old_binary), strict=True):
            ports = [free_port() for _ in range(NODES)]
            store = peers.Store(side, context.home / f"nodes-{side}", ports, ca=None, hosts=[HOST] * NODES, extra_env=env)
            stack.callback(shutil.rmtree, store.home, ignore_errors=True)
            stack.callback(context.keep_log, store.home / "server.log")
            stack.callback(store.kill)
            store.start(binary.resolve(), context.home)
            store.wait_ready()
            stores.append(store)
        yield stores[0], stores[1]


def upload(store: peers.Store, body: bytes, n_objects: int) -> list[File]:
    """Uploads the objects, and returns URLs that go to the nodes in turn."""
    s3 = store.s3()
    s3.create_bucket(Bucket="bench")
    files = []
    for n in range(n_objects):
        s3.put_object(Bucket="bench", Key=str(n), Body=body)
        url = s3.generate_presigned_url("get_object", {"Bucket": "bench", "Key": str(n)})
        files.append(File(url, (HOST, store.ports[n % NODES]), None))
    return files


def measure(context: Context, stores: Stores) -> Iterator[Figure]:
    body = random.Random(1).randbytes(OBJECT_BYTES // 8 if context.quick else OBJECT_BYTES)
    files = {store.name: upload(store, body, NODES if context.quick else OBJECTS) for store in stores}
    # This also opens the connections between the nodes.
    for store in stores:
        for file in files[store.name]:
            file.verify(body)
    idle = idle_cores(context, stores)

    def passes(store: peers.Store) -> Report:
        used = usage.repeat(round_seconds(context), partial(cold_pass, store, files[store.name]))
        return used | {"idle_cores": idle[store.name]}

    rounds = alternate(context, *(partial(passes, store) for store in stores))
    yield from compare("GB/s", SIDES, rounds, gb_per_second, raw=rounds)
    yield from compare("CPU s/GB net of idle", SIDES, rounds, net_cpu_per_gb)
    for side, reports in zip(SIDES, zip(*rounds, strict=True), strict=True):
        yield Figure(f"bytes between nodes ÷ bytes served, {side}", [between_nodes(of) for of in reports])
        yield Figure(f"cores of the nodes, {side}", [usage.cores(of) for of in reports])
