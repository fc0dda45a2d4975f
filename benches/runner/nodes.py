"""Nodes of one store, as processes on loopback."""

import os
import secrets
import subprocess
import time
import urllib.request

from runner.context import Fault, free_port

START_LIMIT_S = 180
USER = "minioadmin"


class Nodes:
    def __init__(self, binary, home, n_nodes=4, n_drives=2):
        self.binary, self.home, self.processes = binary, home, []
        self.doors = [free_port() for _ in range(n_nodes)]
        self.words = [f"http://127.0.0.1:{door}{home}/n{n}/d{{1...{n_drives}}}" for n, door in enumerate(self.doors, 1)]
        self.addresses = [f"127.0.0.1:{door}" for door in self.doors]

    def start(self):
        secret = secrets.token_hex(32)
        for n, address in enumerate(self.addresses, 1):
            place = self.home / f"n{n}"
            place.mkdir(parents=True)
            env = {k: v for k, v in os.environ.items() if not k.startswith(("MINIO_", "AWS_", "LAKEPORT_"))}
            env |= {"LAKEPORT_JOIN_SECRET": secret, "LAKEPORT_ROOT_USER": USER, "LAKEPORT_ROOT_PASSWORD": USER,
                    "XDG_STATE_HOME": str(place / "state"), "NO_COLOR": "1"}
            command = [self.binary, "server", *self.words, "--address", address, "--cluster-address", f"127.0.0.1:{free_port()}"]
            with open(place / "server.log", "ab") as log:
                self.processes.append(subprocess.Popen(command, env=env, stdout=log, stderr=log))
        deadline = time.monotonic() + START_LIMIT_S
        while not all(map(self.is_ready, self.addresses)):
            if time.monotonic() > deadline or any(process.poll() is not None for process in self.processes):
                raise Fault(f"the nodes do not start, see {self.home}/n*/server.log")
            time.sleep(0.05)
        return self

    def is_ready(self, address):
        try:
            return urllib.request.urlopen(f"http://{address}/_lakeport/health/ready", timeout=5).status == 200
        except OSError:
            return False

    def pids(self):
        return [process.pid for process in self.processes if process.poll() is None]

    def kill(self, n):
        self.processes[n].kill()
        self.processes[n].wait()

    def stop(self):
        for process in self.processes:
            if process.poll() is None:
                process.kill()
                process.wait()
