"""A MinIO as the source, new Lakeport nodes as targets, and the two clients."""

import contextlib
import os
import re
import shutil
import subprocess
import time
import uuid
from collections.abc import Iterator
from pathlib import Path

from harness.proxy import Proxy, Request, Response
from runner import peers
from runner.context import Context, Fault, free_port
from runner.distant import distant
from runner.peers import ROOT, Store
from targets.figures import Report

ROUND_TRIP_S = 0.040
BUCKET = "source"


def rclone_version() -> str:
    return subprocess.check_output(["rclone", "version"], text=True).splitlines()[0]


def keys(store: Store, bucket: str, folder: str) -> dict[str, int]:
    """Returns the size of each object."""
    pages = store.s3().get_paginator("list_objects_v2").paginate(Bucket=bucket, Prefix=f"{folder}/")
    return {one["Key"]: one["Size"] for page in pages for one in page.get("Contents", [])}


class Counter(Proxy):
    """Counts the requests to a store, the bytes of objects in them and in their responses, and all bytes."""

    def __init__(self, folder: Path, store: Store) -> None:
        super().__init__(folder)
        self.store = store
        self.exchanges: list[tuple[Request, Response]] = []

    def respond(self, request: Request) -> Response:
        response = request.send(self.store.ports[0], self.store.host(0))
        self.exchanges.append((request, response))
        return response

    def all_bytes(self) -> int:
        return sum(len(request.wire) + len(response.wire) for request, response in self.exchanges)

    def object_bytes(self) -> int:
        uploads = [request.wire for request, _ in self.exchanges if request.method == "PUT"]
        downloads = [response.wire for request, response in self.exchanges
                     if request.method == "GET" and response.status in (200, 206) and re.fullmatch(r"/[^/?]+/[^?]+(\?.*)?", request.path)]
        return sum(len(wire.partition(b"\r\n\r\n")[2]) for wire in uploads + downloads)


class Lab:
    def __init__(self, context: Context, source: Store) -> None:
        self.context, self.source = context, source
        self.env = {"PATH": os.environ["PATH"], "HOME": str(context.home), "RCLONE_CONFIG": os.devnull, "AWS_EC2_METADATA_DISABLED": "true"}
        # The Iceberg tables' names and metadata files.
        self.export = source.home / "tables.txt"
        self.set_alias("old", source.url())
        usage = self.run(str(context.options.binary), "table", "mirror", "--help")
        [self.parallel] = re.findall(r"--parallel .*?\[default: (\d+)\]", usage, re.DOTALL)

    def size(self, full: int) -> int:
        """Scales a count or a size."""
        return max(1, full // 20) if self.context.quick else full * int(self.context.options.scale)

    def new_folder(self) -> Path:
        folder = Path(self.context.home, uuid.uuid4().hex[:8])
        folder.mkdir()
        return folder

    def run(self, *words: str) -> str:
        done = subprocess.run(words, env=self.env, stdin=subprocess.DEVNULL, capture_output=True, text=True)
        if done.returncode:
            raise Fault(f"{' '.join(words)} ended with {done.returncode}: {done.stdout[-1000:]} {done.stderr[-1000:]}")
        return done.stdout

    def lakeport(self, *words: str) -> None:
        self.run(str(self.context.options.binary), *words)

    def set_alias(self, name: str, url: str) -> None:
        """Names a store for both clients."""
        self.lakeport("alias", "set", name, url, ROOT, ROOT)
        remote = {"type": "s3", "provider": "Minio", "endpoint": url, "access_key_id": ROOT, "secret_access_key": ROOT}
        self.env |= {f"RCLONE_CONFIG_{name}_{option}".upper(): value for option, value in remote.items()}

    def upload(self, local: Path, folder: str) -> None:
        self.run("rclone", "copy", "--transfers=16", "--no-check-dest", "--s3-no-head", "--s3-no-check-bucket", str(local),
                 f"old:{BUCKET}/{folder}")
        shutil.rmtree(local)

    @contextlib.contextmanager
    def target(self, is_distant: bool = False) -> Iterator[Store]:
        """Starts the node `new`, and moves this thread 40 ms away from the source. The node stays behind if it `is_distant`."""
        store = Store("lakeport", self.new_folder(), [free_port()], None, hosts=[peers.HOST if is_distant else "127.0.0.1"])
        with contextlib.ExitStack() as stack:
            if not is_distant:
                stack.enter_context(distant(ROUND_TRIP_S))
            stack.callback(shutil.rmtree, store.home)
            stack.callback(self.context.keep_log, store.home / "server.log")
            stack.callback(store.kill)
            store.start(self.context.options.binary.resolve(), store.home)
            store.wait_ready()
            self.set_alias("new", store.url())
            self.lakeport("table", "warehouse", "create", f"new/{BUCKET}")
            if is_distant:
                stack.enter_context(distant(ROUND_TRIP_S))
            yield store

    def timed_copy(self, target: Store, bucket: str, folder: str, *command: str) -> Report:
        """Runs a command that copies the source's folder into a bucket, and checks the result."""
        began = time.perf_counter()
        self.run(*command)
        seconds = time.perf_counter() - began
        wanted, found = keys(self.source, BUCKET, folder), keys(target, bucket, folder)
        # A table needs only its latest metadata file.
        missing = [key for key, size in wanted.items() if found.get(key) != size and not key.endswith(".metadata.json")]
        if missing or not found:
            raise Fault(f"{' '.join(command)} did not copy {len(missing)} of {len(wanted)} objects, such as {missing[:3]}")
        return {"seconds": seconds, "objects": len(found)}

    def new_bucket(self) -> str:
        self.lakeport("mb", f"new/{(bucket := f'b{uuid.uuid4().hex[:8]}')}")
        return bucket

    def mirror_command(self, folder: str) -> list[str]:
        export = [f"--catalog-export={self.export}"] if self.export.exists() else []
        return [str(self.context.options.binary), "table", "mirror", f"old/{BUCKET}/{folder}", f"new/{BUCKET}/{folder}", *export]

    def mirror(self, target: Store, folder: str) -> Report:
        return self.timed_copy(target, BUCKET, folder, *self.mirror_command(folder))

    def cp(self, target: Store, folder: str) -> Report:
        bucket = self.new_bucket()
        paths = [f"old/{BUCKET}/{folder}/", f"new/{bucket}/{folder}/"]
        return self.timed_copy(target, bucket, folder, str(self.context.options.binary), "cp", "-r", *paths)

    def rclone(self, target: Store, folder: str, *options: str) -> Report:
        bucket = self.new_bucket()
        return self.timed_copy(target, bucket, folder, "rclone", "copy", *options, f"old:{BUCKET}/{folder}", f"new:{bucket}/{folder}")

    @contextlib.contextmanager
    def counting(self, alias: str, store: Store) -> Iterator[Counter]:
        """Leads the alias through a proxy."""
        with contextlib.closing(Counter(self.new_folder(), store)) as counter:
            self.set_alias(alias, counter.endpoint)
            counter.exchanges.clear()
            try:
                yield counter
            finally:
                self.set_alias(alias, store.url())


@contextlib.contextmanager
def start(context: Context) -> Iterator[Lab]:
    with peers.own_network():
        source = Store("minio", context.home / f"minio-{uuid.uuid4().hex[:8]}", [free_port()], None)
        try:
            source.start(peers.MINIO, source.home)
            source.wait_ready()
            source.s3().create_bucket(Bucket=BUCKET)
            yield Lab(context, source)
        finally:
            source.kill()
