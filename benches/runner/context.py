"""What a part works with: a folder of its own, servers that end with it, the tools."""

import contextlib
import itertools
import json
import os
import random
import shutil
import signal
import socket
import statistics
import subprocess
import sys
import tempfile
import time
import urllib.request
from pathlib import Path

from harness import processes


class Fault(Exception):
    """A benchmark can't go on, or what it measured is wrong."""


# In turn, since a port that was handed out stays free until its server has started.
PORTS = itertools.cycle(random.sample(range(10_000, 32_000), 22_000))


def free_port():
    """One below those that outgoing connections get: they would take it before the server does."""
    while True:
        port = next(PORTS)
        with socket.socket() as s, contextlib.suppress(OSError):
            s.bind(("127.0.0.1", port))
            return port


def median(values):
    return statistics.median(values)


class Server:
    """Lakeport on four folders."""

    def __init__(self, binary, home):
        self.binary, self.home, self.port = binary, Path(home), free_port()
        self.address = f"127.0.0.1:{self.port}"
        self.log = self.home / "server.log"
        self.process, self.n_drives = None, 4

    def start(self, probe=None):
        """Starts it, and gives the seconds until it is ready and `probe(self)` is true."""
        self.home.mkdir(parents=True, exist_ok=True)
        env = {k: v for k, v in os.environ.items() if not k.startswith(("MINIO_", "AWS_", "LAKEPORT_"))}
        env |= {k: v for k, v in os.environ.items() if k in ("LAKEPORT_IO", "LAKEPORT_LOG", "LAKEPORT_EC_KERNEL")}
        env |= {"XDG_STATE_HOME": str(self.home / "state"), "XDG_CONFIG_HOME": str(self.home / "config"), "NO_COLOR": "1"}
        with open(self.log, "ab") as log:
            began = time.monotonic()
            self.process = subprocess.Popen(
                [self.binary, "server", f"{self.home}/d{{1...{self.n_drives}}}", "--address", self.address],
                env=env, stdout=log, stderr=log)
        while time.monotonic() < began + 300:
            if self.process.poll() is not None:
                raise Fault(f"the server ended with {self.process.returncode} at its start, see {self.log}")
            if self.is_ready() and (probe is None or probe(self)):
                return time.monotonic() - began
            time.sleep(0.005)
        raise Fault("the server is not ready after 300 s")

    def is_ready(self):
        try:
            return urllib.request.urlopen(f"http://{self.address}/_lakeport/health/ready", timeout=5).status == 200
        except OSError:
            return False

    def metrics(self):
        return urllib.request.urlopen(f"http://{self.address}/_lakeport/metrics", timeout=30).read().decode()

    def stop(self, how=signal.SIGTERM):
        """Gives the seconds until the process is gone."""
        began = time.monotonic()
        if self.process and self.process.poll() is None:
            self.process.send_signal(how)
            try:
                self.process.wait(timeout=120)
            except subprocess.TimeoutExpired:
                self.process.kill()
                self.process.wait()
                raise Fault("the server did not stop within 120 s")
        return time.monotonic() - began

    def cpu_seconds(self):
        """Processor time since its start, with that of its workers."""
        return processes.cpu_seconds(self.process.pid)

    def resident_bytes(self):
        return processes.memory_bytes(self.process.pid)

    def peak_resident_bytes(self):
        """The most that it has had since its start, or since `forget_peak`."""
        return processes.memory_bytes(self.process.pid, "VmHWM")

    def forget_peak(self):
        processes.reset_peak(self.process.pid)


class Nginx:
    """A static server with as many workers as cores, which sends files from the page cache."""

    def __init__(self, home):
        self.home, self.root, self.port = Path(home), Path(home) / "root", free_port()
        self.address = f"127.0.0.1:{self.port}"
        self.root.mkdir(parents=True)
        self.process = None

    def start(self):
        config = self.home / "nginx.conf"
        # An nginx that was unpacked and not installed has none of the folders that it wants by itself.
        kinds = ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
        folders = " ".join(f"{kind}_temp_path {self.home}/{kind};" for kind in kinds)
        config.write_text(f"""
user {'root' if os.getuid() == 0 else 'nobody'};
worker_processes {os.cpu_count()};
daemon off;
pid {self.home}/pid;
error_log {self.home}/error.log;
events {{ worker_connections 1024; }}
http {{
  access_log off; sendfile on; tcp_nopush on; tcp_nodelay on;
  keepalive_requests 100000000; {folders} default_type application/octet-stream;
  open_file_cache max=10000; open_file_cache_valid 600s;
  server {{ listen {self.address}; root {self.root}; }}
}}
""")
        self.process = subprocess.Popen(["nginx", "-c", str(config), "-p", str(self.home)])
        deadline = time.monotonic() + 10
        while time.monotonic() < deadline:
            try:
                socket.create_connection(("127.0.0.1", self.port)).close()
                return
            except OSError:
                time.sleep(0.02)
        raise Fault("nginx does not start")

    def pids(self):
        children = Path(f"/proc/{self.process.pid}/task/{self.process.pid}/children").read_text().split()
        return [self.process.pid, *map(int, children)]

    def stop(self):
        if self.process and self.process.poll() is None:
            self.process.terminate()
            self.process.wait(timeout=20)


class Context:
    def __init__(self, options):
        self.options, self.quick = options, options.quick
        self.stack, self.last_server = [], None
        if options.work:
            options.work.mkdir(parents=True, exist_ok=True)
        self.home = Path(tempfile.mkdtemp(prefix="lakeport-bench-", dir=options.work))

    def __enter__(self):
        return self

    def __exit__(self, *_):
        for one in reversed(self.stack):
            one.stop()
        shutil.rmtree(self.home, ignore_errors=True)

    def server(self, home=None):
        server = Server(self.options.binary, home or self.home / "store")
        self.stack.append(server)
        self.last_server = server
        return server

    @contextlib.contextmanager
    def own_store(self, name):
        """A server on a new store, whose space is given back at the end. Within a store the space of what was overwritten
        or deleted comes back only after a grace, and a benchmark overwrites all the time."""
        server = self.server(self.home / name)
        server.start()
        yield server
        # After a fault the store stays for its log, until the part is over.
        server.stop()
        shutil.rmtree(server.home)

    def nginx(self):
        nginx = Nginx(self.home / "nginx")
        self.stack.append(nginx)
        return nginx

    def show_log(self):
        if self.last_server and self.last_server.log.exists():
            lines = self.last_server.log.read_text(errors="replace").splitlines()
            print("the end of the server's log:", *lines[-15:], sep="\n  ", file=sys.stderr)

    def keep_log(self, path: Path) -> None:
        if self.options.server_log and path.exists():
            with open(self.options.server_log, "ab") as log:
                log.write(path.read_bytes())

    def overrides(self) -> tuple[dict[str, str], dict[str, str]]:
        """The runtime settings and the environment variables of --set."""
        pairs = [setting.split("=", 1) for setting in self.options.set]
        return {name: value for name, value in pairs if not name.isupper()}, {name: value for name, value in pairs if name.isupper()}

    def say(self, text):
        print(f"   {text}", flush=True)

    def tool(self, name, *args, limit_s=None):
        """Runs a tool that prints JSON; its progress goes to our standard error."""
        path = self.options.tools / name
        if not path.exists():
            raise Fault(f"{path} is not there: `make bench` builds it")
        done = subprocess.run([path, *map(str, args)], stdout=subprocess.PIPE, text=True, timeout=limit_s)
        if not done.stdout:
            raise Fault(f"{name} {' '.join(map(str, args))} ended with {done.returncode}")
        return json.loads(done.stdout)

    def load(self, operation, address, pids, limit_s=None, **named):
        """Runs the load generator. Any fault it meets is ours."""
        args = [part for k, v in named.items() for part in (f"--{k.replace('_', '-')}", v)]
        report = self.tool("bench-load", *operation.split(), "--address", address, "--pids", ",".join(map(str, pids)) or "0", *args,
                           limit_s=limit_s)
        if report.get("faults"):
            raise Fault(f"{operation}: {report['faults']} faults, the first: {report['told'][:2]}")
        return report
