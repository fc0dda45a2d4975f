"""SeaweedFS and Garage on one node. Each keeps one copy.

Garage flushes it before it responds. SeaweedFS 4.18 does not flush S3 uploads, even after `fs.configure -fsync`.
"""

import contextlib
import os
import secrets
import shutil
import subprocess
import time
from collections.abc import Callable, Iterator
from typing import Any

from runner.context import Context, Fault
from runner.peers import HOST, START_LIMIT_S, Store

# Garage accepts keys of this form only.
ACCESS_KEY, SECRET_KEY = f"GK{secrets.token_hex(12)}", secrets.token_hex(32)
VERSIONS = {"weed": "version", "garage": "--version"}


class Peer(Store):
    @property
    def env(self) -> dict[str, str]:
        return {"PATH": os.environ["PATH"], "HOME": str(self.home), "AWS_ACCESS_KEY_ID": ACCESS_KEY, "AWS_SECRET_ACCESS_KEY": SECRET_KEY,
                "GARAGE_CONFIG_FILE": str(self.home / "garage.toml"), "RUST_LOG": "warn"}

    def load(self, context: Context, operation: str, **options: Any) -> dict[str, Any]:
        return super().load(context, operation, access_key=ACCESS_KEY, secret_key=SECRET_KEY, **options)

    def serve(self, command: str) -> None:
        with open(self.home / "server.log", "ab") as log:
            self.processes.append(subprocess.Popen(command.split(), cwd=self.home, env=self.env, stdout=log, stderr=log))

    def run(self, command: str) -> str:
        return self.retry(lambda: subprocess.check_output(command.split(), env=self.env, text=True, stderr=subprocess.DEVNULL))

    def retry(self, attempt: Callable[[], Any]) -> str:
        deadline = time.monotonic() + START_LIMIT_S
        while time.monotonic() < deadline and self.processes[0].poll() is None:
            with contextlib.suppress(Fault, subprocess.CalledProcessError):
                return str(attempt())
            time.sleep(0.5)
        raise Fault(f"{self.name} did not start: {(self.home / 'server.log').read_text()[-1500:]}")

    def create_bucket(self, context: Context) -> None:
        self.retry(lambda: self.load(context, "bucket"))
        # SeaweedFS creates its volumes at the first write.
        self.retry(lambda: self.load(context, "put", count=20, keys=20, size=1 << 16, prefix="first/"))


def start_garage(peer: Peer) -> None:
    rpc = f"{HOST}:{peer.ports[0] + 1}"
    texts = {"metadata_dir": "meta", "data_dir": "data", "compression_level": "none", "rpc_secret": secrets.token_hex(32),
             "rpc_bind_addr": rpc, "rpc_public_addr": rpc, "s3_api.api_bind_addr": peer.address, "s3_api.s3_region": "us-east-1"}
    lines = [f'{name} = "{peer.home / text if name.endswith("_dir") else text}"' for name, text in texts.items()]
    (peer.home / "garage.toml").write_text("\n".join([*lines, "replication_factor = 1", "data_fsync = true", "metadata_fsync = true"]))
    peer.serve("garage server")
    node, _, _ = peer.run("garage node id --quiet").partition("@")
    for step in (f"layout assign --zone one --capacity 100G {node}", "layout apply --version 1",
                 f"key import --yes {ACCESS_KEY} {SECRET_KEY}", f"key allow --create-bucket {ACCESS_KEY}"):
        peer.run(f"garage {step}")


def versions() -> list[str]:
    """Empty unless both are installed."""
    if not all(map(shutil.which, VERSIONS)):
        return []
    return [f"{name}: {subprocess.check_output([name, flag], text=True).splitlines()[0]}" for name, flag in VERSIONS.items()]


@contextlib.contextmanager
def stores(context: Context) -> Iterator[tuple[Store, ...]]:
    """Inside `peers.own_network`, where their default ports are free. Each has the bucket `bench`."""
    weed, garage = both = tuple(Peer(name, context.home / name, [port], None) for name, port in (("seaweedfs", 8333), ("garage", 3900)))
    for peer in both:
        peer.home.mkdir()
    try:
        weed.serve(f"weed server -s3 -dir=. -ip={HOST} -master.telemetry=false -master.volumeSizeLimitMB=1024 -volume.max=64")
        start_garage(garage)
        for peer in both:
            peer.create_bucket(context)
        yield both
    finally:
        for peer in both:
            for process in peer.processes:
                process.kill()
                process.wait()
            shutil.rmtree(peer.home)
