"""A server of one seed: a process with a clock that can be wrong, and a client for all of its APIs."""

import datetime as dt
import hashlib
import hmac
import itertools
import json
import secrets
import subprocess
import time
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.parse import quote, urlsplit

import requests
import urllib3
from harness.movable_clock import MovableClock
from harness.selection import FAST_TIMERS
from harness.store import READY_WITHIN_S, Store, free_port
from harness.volumes import volumes

DAY_S = 86_400
# The lifecycle job looks at its buckets once in such a day, so a rule acts without a long wait.
LIFECYCLE_DAY_S = 1
# The size of a drive that a test can fill.
SMALL_DRIVE_MIB = 256


@dataclass(frozen=True)
class Credentials:
    key: str
    secret: str
    token: str | None = None

    @staticmethod
    def vended(loaded: Any) -> "Credentials":
        """Those that came with an Iceberg table."""
        config = loaded["config"] | next((one["config"] for one in loaded.get("storage-credentials", [])), {})
        return Credentials(config["s3.access-key-id"], config["s3.secret-access-key"], config["s3.session-token"])


def build_preload(folder: Path) -> Path:
    library = folder / "preload.so"
    subprocess.run(["cc", "-shared", "-fPIC", "-o", library, Path(__file__).with_name("keep_temporary.c")], check=True)
    return library


def eventually(condition: Callable[[], object], within: float = 30) -> bool:
    """Whether the condition comes to hold."""
    deadline, pause = time.monotonic() + within, 0.01
    while not condition():
        if time.monotonic() > deadline:
            return False
        time.sleep(pause)
        pause = min(pause * 1.5, 0.2)
    return True


class Client:
    """Requests to all APIs at one address."""

    pool: urllib3.HTTPConnectionPool
    root: Credentials

    def now(self) -> dt.datetime:
        return dt.datetime.now(dt.UTC)

    def any_node(self) -> "Client":
        return self

    def holder_of(self, url: str) -> "Client":
        return self

    def send(self, method: str, url: str, body: Any = None, headers: dict[str, str] | None = None) -> Any:
        """A body other than bytes is sent as JSON. Only this server can be reached: it also gets the URLs of a former primary."""
        if body is not None and not isinstance(body, bytes):
            body, headers = json.dumps(body).encode(), {"content-type": "application/json"} | (headers or {})
        if host := urlsplit(url).netloc:
            url, headers = url.partition(host)[2], {"host": host} | (headers or {})
        headers = {"host": f"{self.pool.host}:{self.pool.port}"} | (headers or {})
        return self.pool_for(url).urlopen(method, url, body=body, headers=headers, redirect=False)

    def pool_for(self, url: str) -> urllib3.HTTPConnectionPool:
        return self.pool

    def signed(self, method: str, path: str, body: Any = None, query: dict[str, str] | None = None,
               headers: dict[str, str] | None = None, credentials: Credentials | None = None, service: str = "s3") -> Any:
        """Signature Version 4 by the server's clock, which botocore can't be told. It also costs a tenth of a boto3 call."""
        who, stamp = credentials or self.root, self.now().strftime("%Y%m%dT%H%M%SZ")
        headers = dict(headers or {})
        if body is not None and not isinstance(body, bytes):
            body, headers["content-type"] = json.dumps(body).encode(), "application/json"
        digest = hashlib.sha256(body or b"").hexdigest()
        headers |= {"host": f"{self.pool.host}:{self.pool.port}", "x-amz-date": stamp, "x-amz-content-sha256": digest}
        if who.token:
            headers["x-amz-security-token"] = who.token
        path, names, scope = quote(path), sorted(headers), f"{stamp[:8]}/us-east-1/{service}/aws4_request"
        parameters = "&".join(f"{name}={quote(value, safe='')}" for name, value in sorted((query or {}).items()))
        canonical = "\n".join([method, path, parameters, *(f"{name}:{headers[name]}" for name in names), "", ";".join(names), digest])
        key = f"AWS4{who.secret}".encode()
        for part in *scope.split("/"), f"AWS4-HMAC-SHA256\n{stamp}\n{scope}\n{hashlib.sha256(canonical.encode()).hexdigest()}":
            key = hmac.digest(key, part.encode(), "sha256")
        headers["authorization"] = f"AWS4-HMAC-SHA256 Credential={who.key}/{scope}, SignedHeaders={';'.join(names)}, Signature={key.hex()}"
        return self.send(method, f"{path}?{parameters}" if parameters else path, body, headers)

    def admin(self, method: str, path: str, body: Any = None, confirms: bool = True, **how: Any) -> Any:
        """Repeats a request that needs a confirmation, as the CLI and the console do after a yes."""
        response = self.signed(method, f"/_lakeport/admin/v1{path}", body, **how)
        if confirms and response.status == 409 and b"ConfirmationRequired" in response.data:
            how["headers"] = {"lakeport-confirm": "true"} | (how.get("headers") or {})
            return self.signed(method, f"/_lakeport/admin/v1{path}", body, **how)
        return response

    def catalog(self, method: str, path: str, body: Any = None, query: dict[str, str] | None = None,
                credentials: Credentials | None = None) -> Any:
        return self.signed(method, f"/_iceberg/v1{path}", body, query, credentials=credentials)


class RootClient(Client):
    """The root user of a node that a test has started."""

    def __init__(self, node: Store) -> None:
        self.pool, self.root = urllib3.connection_from_url(node.endpoint, timeout=90), Credentials(node.user, node.password)


class Server(Store, Client):
    """It has one drive, so that no marker is split between shards. In a cluster, it starts and stops its `peers` too."""

    def __init__(self, home: Path, preload: Path, n_nodes: int = 1) -> None:
        self.preload, self.key_file = preload, home / "keys/master.keys"
        self.temporary, self.kept = home / "temporary", home / "temporary-deleted"
        for folder in self.temporary, self.kept:
            folder.mkdir(parents=True)
        self.console = f"127.0.0.1:{free_port()}"
        args = ["--index-groups", "2", "--console-address", self.console, "--memory", "512MiB", "--kms-key-file", str(self.key_file),
                "--lifecycle-day", f"{LIFECYCLE_DAY_S}s"]
        super().__init__(home, n_drives=1, args=args, env={"TMPDIR": str(self.temporary), "MODEL_KEPT": str(self.kept)})
        self.clock = MovableClock(self)
        self.env["LD_PRELOAD"] += f":{preload}"
        # After refusing a request whose body had not arrived yet, the server closes the connection without notice.
        once_more = urllib3.Retry(connect=0, read=1, redirect=False, allowed_methods=None, respect_retry_after_header=False)
        self.pool = urllib3.HTTPConnectionPool("127.0.0.1", self.port, maxsize=8, retries=once_more, timeout=60)
        self.root = Credentials(self.user, self.password)
        self.is_reusable, self.mounts = True, ExitStack()
        # A variable, because releases without this listener ignore it.
        self.public = urllib3.HTTPConnectionPool("127.0.0.1", free_port(), maxsize=8, retries=once_more, timeout=60)
        self.env["LAKEPORT_PUBLIC_ADDRESS"], self.has_public_listener = f"127.0.0.1:{self.public.port}", False
        self.peers = [Server(home / f"node{n + 1}", preload) for n in range(1, n_nodes)]
        nodes, secret = [self, *self.peers], secrets.token_hex(32)
        self.turns, self.layout = itertools.cycle(nodes), [str(self.drives[0])]
        for node in nodes if self.peers else []:
            node.layout = [f"{one.endpoint}{one.drives[0]}" for one in nodes]
            node.args += ["--cluster-address", f"127.0.0.1:{free_port()}"]
            # Cached blocks would hide damage to local copies.
            node.env |= {"LAKEPORT_JOIN_SECRET": secret, "LAKEPORT_BLOCK_CACHE": "off"}

    def use_small_drives(self) -> None:
        """Before the first start: gives the store four drives in all, each on a file system of its own."""
        if not self.peers:
            self.drives = [self.home / f"d{n}" for n in range(1, 5)]
            self.layout = [str(drive) for drive in self.drives]
        for node in self, *self.peers:
            node.volumes = self.mounts.enter_context(volumes(node.home, on_disk=False))
            node.volumes.give_to([node], SMALL_DRIVE_MIB)
            node.env |= FAST_TIMERS

    def command(self) -> list[str]:
        return ["server", *self.layout, "--address", f"{self.address}:{self.port}", *self.args]

    def now(self) -> dt.datetime:
        return self.clock.now()

    def pool_for(self, url: str) -> urllib3.HTTPConnectionPool:
        """Recipients send their tokens and file URLs to the public listener."""
        is_of_recipient = url.startswith(("/_delta-sharing/", "/delta-sharing/", "/_iceberg-sharing/")) or "lp_holder=" in url
        return self.public if self.has_public_listener and is_of_recipient else self.pool

    def any_node(self) -> "Server":
        return next(node for node in self.turns if node is self or node.is_running)

    def holder_of(self, url: str) -> "Server":
        """Where a balancer would send a file URL."""
        return next((node for n, node in enumerate(self.peers, 2) if f"lp_holder={n}&" in url and node.is_running), self)

    def kill(self) -> None:
        for node in self, *self.peers:
            Store.kill(node)

    def terminate(self) -> None:
        for node in self, *self.peers:
            Store.terminate(node, 60)

    def confirm_time(self) -> None:
        checked(self.admin("POST", "/clock/confirm", {"time": self.clock.now().isoformat()}))

    @property
    def is_running(self) -> bool:
        """Whether the test has left it running. It does not poll, so a crash shows as a request that fails."""
        return self.process.returncode is None

    def close(self) -> None:
        super().close()
        self.pool.close()
        self.public.close()
        for peer in self.peers:
            peer.close()
        self.mounts.close()

    def try_start(self) -> bool:
        """False if the server refuses to start."""
        for node in self, *self.peers:
            node.spawn()
        return all(node.comes_up() for node in (self, *self.peers))

    def comes_up(self) -> bool:
        if not eventually(lambda: self.process.poll() is not None or self.get("/_lakeport/health/ready")[0] == 200, READY_WITHIN_S):
            raise TimeoutError("the server neither became ready nor ended")
        self.has_public_listener = "listening for recipients" in self.log()
        return self.process.poll() is None

    def import_in_console(self, file: Path, options: dict[str, str]) -> None:
        with requests.Session() as session:
            session.trust_env, api = False, f"http://{self.console}/api"
            session.post(f"{api}/session", json={"accessKey": self.root.key, "secretKey": self.root.secret})
            session.headers["x-csrf-token"] = session.get(f"{api}/session").json()["csrfToken"]
            if "error" in (result := session.post(f"{api}/import", file.read_bytes(), params=options).json()):
                raise RuntimeError(result)


def succeeded(response: Any) -> bool:
    return bool(200 <= response.status < 300)


def describe(response: Any) -> str:
    return f"{response.status} {response.data.decode(errors='replace')[:500]}"


def checked(response: Any) -> Any:
    """For a request that has no reason to fail."""
    if not succeeded(response):
        raise RuntimeError(describe(response))
    return response
