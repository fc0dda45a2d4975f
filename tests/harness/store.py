"""The real binary as a child process over drives that a test may break."""

import contextlib
import json
import os
import random
import shutil
import signal
import socket
import ssl
import subprocess
import time
import urllib.error
import urllib.request
from pathlib import Path

import boto3
from botocore.config import Config

BINARY = os.environ["LAKEPORT_BIN"]
ROOT = "minioadmin"
# The same credentials, for a store that root reaches through a proxy.
EXPLICIT_ROOT = {"LAKEPORT_ROOT_USER": ROOT, "LAKEPORT_ROOT_PASSWORD": ROOT}
# Far above what a start takes, for a loaded machine.
READY_WITHIN_S = 90


# What holds the ports that this process gave out; the kernel lets them go with it.
HELD = []
# Stores whose drives scratch.py deletes.
CREATED = []


def free_port():
    """One that no other test on this machine gets, also while the server that it is for is not up yet, or down for a
    while. And one below those that outgoing connections get."""
    while True:
        port = random.randrange(10_000, 32_000)
        hold = socket.socket(socket.AF_UNIX)
        with socket.socket() as s, contextlib.suppress(OSError):
            hold.bind(f"\0lakeport-test-port-{port}")
            s.bind(("127.0.0.1", port))
            HELD.append(hold)
            return port
        hold.close()


class Store:
    names_key_file = True

    def __init__(self, home: Path, n_drives=4, args=(), scheme="http", address="127.0.0.1", env=None):
        self.home, self.port, self.scheme, self.args = home, free_port(), scheme, list(args)
        self.drives = [home / f"d{n}" for n in range(1, n_drives + 1)]
        # What listens everywhere is reached here.
        self.endpoint = f"{scheme}://{'127.0.0.1' if address == '0.0.0.0' else address}:{self.port}"
        self.address = address
        self.user = self.password = ROOT
        self.process, self.binary = None, BINARY
        self.env = os.environ | {
            "XDG_STATE_HOME": f"{home}/state",
            "XDG_CONFIG_HOME": f"{home}/config",
            "NO_COLOR": "1",
        } | (env or {})
        CREATED.append(self)

    # ---- the process

    def spawn(self):
        command = [self.binary, *self.command()]
        self.log_from = self.log_file.stat().st_size if self.log_file.exists() else 0
        with open(self.log_file, "ab") as log:
            self.process = subprocess.Popen(
                command, env=self.key_file_option() | self.env, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def key_file_option(self):
        """Names a key file, so that a single node accepts SSE. A recorded store keeps the one that it has."""
        folder = self.home / "state/lakeport/keys"
        if not self.names_key_file or any(folder.glob("*-*.keys")):
            return {}
        return {"LAKEPORT_KMS_KEY_FILE": str(folder / "master.keys")}

    def command(self):
        return ["server", *map(str, self.drives), "--address", f"{self.address}:{self.port}", *self.args]

    def start(self):
        self.spawn()
        self.wait_ready()
        return self

    def is_ready(self):
        """Fails when the process has ended."""
        if self.process.poll() is not None:
            raise AssertionError(f"the server at {self.endpoint} ended with {self.process.returncode}")
        return self.get("/_lakeport/health/ready")[0] == 200

    def wait_ready(self):
        wait_all_ready([self])

    def exit_code(self, within=READY_WITHIN_S):
        """Waits for the process to end by itself."""
        return self.process.wait(within)

    def kill(self):
        self.process.send_signal(signal.SIGKILL)
        self.process.wait()

    def terminate(self, within=30):
        self.process.send_signal(signal.SIGTERM)
        return self.process.wait(within)

    def restart(self):
        self.kill()
        self.start()

    def close(self):
        if self.process and self.process.poll() is None:
            self.kill()

    # ---- what it says

    @property
    def log_file(self):
        return self.home / "server.log"

    def log(self):
        """What the present process wrote."""
        return self.log_file.read_bytes()[self.log_from:].decode(errors="replace")

    def get(self, path):
        """Status and body of a plain GET; status 0 when nothing answers."""
        # The default opener keeps the certificates that it found at its first use.
        context = ssl.create_default_context() if self.endpoint.startswith("https") else None
        try:
            with urllib.request.urlopen(f"{self.endpoint}{path}", timeout=5, context=context) as answer:
                return answer.status, answer.read().decode()
        except urllib.error.HTTPError as e:
            return e.code, e.read().decode()
        except OSError:
            return 0, ""

    def health(self):
        return json.loads(self.get("/_lakeport/health/cluster")[1])

    # ---- clients

    def s3(self, credentials=None, **config):
        key, secret = credentials or (self.user, self.password)
        settings = {"retries": {"max_attempts": 0}, "connect_timeout": 5, "read_timeout": 60,
                    "s3": {"addressing_style": "path"}} | config
        return boto3.client("s3", endpoint_url=self.endpoint, aws_access_key_id=key, aws_secret_access_key=secret,
                            region_name="us-east-1", config=Config(**settings))

    def storage_options(self):
        """For `deltalake`."""
        return {"AWS_ACCESS_KEY_ID": self.user, "AWS_SECRET_ACCESS_KEY": self.password, "AWS_REGION": "us-east-1",
                "AWS_ENDPOINT_URL": self.endpoint, "AWS_ALLOW_HTTP": "true"}

    def cli(self, *args, check=True, timeout=180):
        aliases = self.home / "config"
        if not aliases.exists():
            aliases.mkdir()
            self.cli("alias", "set", "it", self.endpoint, self.user, self.password)
        done = subprocess.run([BINARY, *args], env=self.env, stdin=subprocess.DEVNULL, capture_output=True, text=True,
                              timeout=timeout)
        if check and done.returncode != 0:
            raise AssertionError(f"{args}: {done.returncode}\n{done.stdout}\n{done.stderr}\n{self.log()[-3000:]}")
        return done

    def cli_json(self, *args, check=True):
        return [json.loads(line) for line in self.cli(*args, "--json", check=check).stdout.splitlines()]

    def drive_rows(self):
        """What the store says of its drives, by path."""
        return {row["path"]: row for row in self.cli_json("admin", "drive", "list", "it")
                if row["state"] != "replaced"}

    def wait_drive(self, drive: Path, state):
        wait_for(lambda: self.drive_rows()[str(drive)]["state"] == state, f"{drive.name} is {state}", 30)

    def replace(self, drive: Path):
        return self.cli("admin", "drive", "replace", "it", self.drive_rows()[str(drive)]["id"])

    def heal(self):
        """Heals until a pass finds nothing to do; returns the job that did."""
        job = self.cli_json("admin", "heal", "it", "--wait")[-1]
        assert job["state"] == "done" and job["shardsLeft"] == 0 and job["writesLost"] == 0, job
        return job


def wait_for(condition, what, within=60):
    deadline = time.monotonic() + within
    while time.monotonic() < deadline:
        if condition():
            return
        time.sleep(0.05)
    raise AssertionError(f"not within {within} s: {what}")


def wait_all_ready(stores):
    """Fails when they are late, or as soon as one of them ends, with what each of them wrote."""
    try:
        wait_for(lambda: all(store.is_ready() for store in stores), "the servers are ready", READY_WITHIN_S)
    except AssertionError as e:
        logs = [f"== {store.endpoint}\n{store.log()[-3000:]}" for store in stores]
        raise AssertionError("\n".join([str(e), *logs])) from e


def wipe(drive: Path, how):
    """Loses a drive: its `content`, the `folder` itself, or the folder `swapped` for an empty one."""
    if how == "content":
        for entry in drive.iterdir():
            remove(entry)
    elif how == "folder":
        remove(drive)
    else:
        unmount(drive)


def remove(folder: Path):
    """Removes a folder in which a running store may still make files, which fails now and then."""
    wait_for(lambda: shutil.rmtree(folder, ignore_errors=True) or not folder.exists(), f"{folder.name} is gone", 10)


def unmount(drive: Path):
    """What an unmount looks like: another, empty folder is at the path, and the files still open go on living."""
    drive.rename(drive.with_name(f"{drive.name}.away"))
    drive.mkdir()


def mount(drive: Path):
    """Brings back what `unmount` took away."""
    drive.rmdir()
    drive.with_name(f"{drive.name}.away").rename(drive)
