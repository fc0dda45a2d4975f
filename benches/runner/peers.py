"""Lakeport and MinIO with the same drives and geometry, in a network namespace that has no route out."""

import contextlib
import ctypes
import json
import os
import secrets
import shutil
import ssl
import subprocess
import time
import urllib.request
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import boto3
from botocore.config import Config
from harness.processes import cpu_seconds

from runner.context import Context, Fault, free_port

# Distributed MinIO refuses loopback addresses in a container.
HOST = "10.99.0.1"
ROOT = "minioadmin"
DRIVES = 4
MINIO = Path("minio")
CLONE_NEWNET = 0x40000000
START_LIMIT_S = 120


@dataclass
class Store:
    name: str
    home: Path
    ports: list[int]
    # The CA's certificate, with TLS.
    ca: Path | None
    processes: list["subprocess.Popen[bytes]"] = field(default_factory=list)
    # For nodes in namespaces of their own: the address of each, and the words in front of its command.
    hosts: list[str] = field(default_factory=list)
    wrappers: list[list[str]] = field(default_factory=list)
    extra_env: dict[str, str] = field(default_factory=dict)
    # Whether each node has two directories for its metadata beside its drives.
    has_flash: bool = False

    @property
    def folders(self) -> list[Path]:
        return [self.home / f"n{n}" / f"d{d}" for n in range(len(self.ports)) for d in range(DRIVES)]

    def host(self, node: int) -> str:
        return self.hosts[node] if self.hosts else HOST

    @property
    def address(self) -> str:
        return f"{self.host(0)}:{self.ports[0]}"

    @property
    def pids(self) -> list[int]:
        return [process.pid for process in self.processes]

    def s3(self) -> Any:
        return boto3.client("s3", endpoint_url=self.url(), aws_access_key_id=ROOT, aws_secret_access_key=ROOT, region_name="us-east-1",
                            verify=self.ca and str(self.ca), config=Config(signature_version="s3v4"))

    def url(self, node: int = 0) -> str:
        return f"{'https' if self.ca else 'http'}://{self.host(node)}:{self.ports[node]}"

    def start(self, binary: Path, certs: Path) -> None:
        for folder in self.folders:
            folder.mkdir(parents=True, exist_ok=True)
        drives = [f"{self.url(at // DRIVES)}{folder}" if len(self.ports) > 1 else str(folder) for at, folder in enumerate(self.folders)]
        env = {"PATH": os.environ["PATH"], "HOME": str(self.home), "MINIO_ROOT_USER": ROOT, "MINIO_ROOT_PASSWORD": ROOT}
        if self.name == "minio":
            env |= {"MINIO_CI_CD": "1", "MINIO_UPDATE": "off", "MINIO_BROWSER": "off"}
        else:
            env |= {"LAKEPORT_ALLOW_FOLDERS": "true", "LAKEPORT_CONSOLE_ADDRESS": "off", "LAKEPORT_JOIN_SECRET": secrets.token_hex(32)}
        for n, port in enumerate(self.ports):
            host, wrapper = self.host(n), self.wrappers[n] if self.wrappers else []
            own = {"LAKEPORT_CLUSTER_ADDRESS": f"{host}:{free_port()}", "LAKEPORT_STATE_DIR": str(self.home / f"state{n}")}
            if self.has_flash:
                own["LAKEPORT_META_DIR"] = f"{self.home}/n{n}/flash1,{self.home}/n{n}/flash2"
            command = [str(binary), "server", "--address", f"{host}:{port}", *(["--certs-dir", str(certs)] if self.ca else []), *drives]
            with open(self.home / "server.log", "ab") as log:
                self.processes.append(subprocess.Popen(wrapper + command, env=env | own | self.extra_env, stdout=log, stderr=log))

    def kill(self) -> None:
        for process in self.processes:
            process.kill()
            process.wait()

    def wait_ready(self) -> None:
        deadline = time.monotonic() + START_LIMIT_S
        handlers = urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=ssl.create_default_context(cafile=self.ca))
        for node in range(len(self.ports)):
            while True:
                with contextlib.suppress(OSError):
                    urllib.request.build_opener(*handlers).open(f"{self.url(node)}/minio/health/cluster", timeout=2)
                    break
                if time.monotonic() > deadline or any(process.poll() is not None for process in self.processes):
                    raise Fault(f"{self.name} did not start: {(self.home / 'server.log').read_text()[-1500:]}")
                time.sleep(0.1)

    def load(self, context: Context, operation: str, **options: Any) -> dict[str, Any]:
        tls = {"ca_file": self.ca} if self.ca else {}
        return context.load(operation, self.address, self.pids, **tls, **options)

    def cli(self, context: Context, *args: str) -> str:
        env = os.environ | {"XDG_CONFIG_HOME": str(self.home / "config")}
        done = subprocess.run([context.options.binary, *args], env=env, capture_output=True, text=True)
        if done.returncode:
            raise Fault(f"{' '.join(args)}: {done.stderr}")
        return done.stdout

    def match_minio(self, context: Context) -> None:
        """Gives Lakeport the alias `it`, and MinIO's geometry unless it is to keep its default."""
        self.cli(context, "alias", "set", "it", self.url(), ROOT, ROOT, *(["--ca-file", str(self.ca)] if self.ca else []))
        if len(self.ports) > 1 and not context.options.default_geometry:
            self.cli(context, "admin", "config", "set", "it", "storage.standard", "12+4")
            self.cli(context, "admin", "cluster", "expand", "it", "--apply", "--force")

    def spread_leaders(self, context: Context) -> None:
        """Gives each index group its preferred leader. A new cluster does so after 30 seconds, which would fall into a round."""
        for _ in range(60):
            groups = map(json.loads, self.cli(context, "admin", "cluster", "groups", "it", "--json").splitlines())
            if not (misplaced := [row for row in groups if row["group"] != "control" and row.get("leader") != row["voters"][0]]):
                return
            for row in misplaced:
                with contextlib.suppress(Fault):
                    self.cli(context, "admin", "cluster", "lead", "it", row["group"].removeprefix("index-"), str(row["voters"][0]))
            time.sleep(0.5)
        raise Fault(f"these groups did not get their preferred leaders: {misplaced}")

    def cpu_seconds(self) -> float:
        return sum(cpu_seconds(process.pid) for process in self.processes)

    def drop_page_cache(self) -> None:
        os.sync()
        for folder, _, names in os.walk(self.home):
            for name in names:
                with contextlib.suppress(FileNotFoundError), open(Path(folder, name), "rb") as file:
                    os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def unavailable(needs_minio: bool = True) -> str | None:
    """Why the comparison can't run here."""
    if needs_minio and not shutil.which("minio"):
        return "minio is not on the PATH (`make bench` installs it if micromamba or conda is there)"
    return "it needs root for a network namespace" if os.geteuid() else None


def minio_version() -> str:
    return subprocess.run(["minio", "--version"], capture_output=True, text=True, check=True).stdout.splitlines()[0]


@contextlib.contextmanager
def own_network() -> Iterator[None]:
    """Moves this thread, and what it starts, into a new network namespace."""
    libc = ctypes.CDLL(None, use_errno=True)
    with open("/proc/thread-self/ns/net") as original:
        if libc.unshare(CLONE_NEWNET):
            raise Fault(f"can't create a network namespace: {os.strerror(ctypes.get_errno())}")
        try:
            subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
            subprocess.run(["ip", "address", "add", f"{HOST}/32", "dev", "lo"], check=True)
            yield
        finally:
            libc.setns(original.fileno(), CLONE_NEWNET)


def make_certificates(folder: Path) -> Path:
    """Fills a folder as both servers read it, and returns the CA's certificate."""
    (folder / "CAs").mkdir(parents=True)
    request = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-days", "2"]
    authority = ["-keyout", "ca.key", "-out", "CAs/ca.crt", "-subj", "/CN=benchmark CA", "-addext", "keyUsage=keyCertSign"]
    server = ["-keyout", "private.key", "-out", "public.crt", "-subj", "/CN=benchmark", "-CA", "CAs/ca.crt", "-CAkey", "ca.key",
              "-addext", f"subjectAltName=IP:{HOST}", "-addext", "basicConstraints=CA:FALSE"]
    for options in authority, server:
        subprocess.run(request + options, cwd=folder, check=True, capture_output=True)
    return folder / "CAs/ca.crt"


@contextlib.contextmanager
def both_stores(context: Context, n_nodes: int, tls: bool, env: dict[str, str] | None = None) -> Iterator[tuple[Store, Store]]:
    """Lakeport, with the alias `it`, and MinIO: 2+2 on one node, 12+4 on four. Each has the bucket `bench`."""
    home = context.home / "peers"
    ca = make_certificates(home / "certs") if tls else None
    ours, theirs = (Store(name, home / name, [free_port() for _ in range(n_nodes)], ca) for name in ("lakeport", "minio"))
    ours.extra_env = theirs.extra_env = env or {}
    try:
        ours.start(context.options.binary.resolve(), home / "certs")
        theirs.start(MINIO, home / "certs")
        for store in ours, theirs:
            store.wait_ready()
        ours.match_minio(context)
        for store in ours, theirs:
            store.load(context, "bucket")
        yield ours, theirs
    finally:
        ours.kill()
        theirs.kill()
        context.keep_log(ours.home / "server.log")
        shutil.rmtree(home)
