"""The nodes: processes of the real binary, each with a namespace of the network, which form one store."""

import json
import secrets
import signal
import subprocess
import threading
import time
import urllib.request
from http.client import HTTPException
from pathlib import Path

from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

import network
from disks import DISK_BYTES, Disk
from topology import TOPOLOGIES
from harness.movable_clock import MovableClock
from harness.store import BINARY, READY_WITHIN_S, ROOT, Store, free_port, wait_for

# What a healed cluster has to reach, and when.
CLEAN_WITHIN_S = 120
# Open requests may take five minutes to end, and drives are flushed.
STOPS_WITHIN_S = 360
ANSWERS_WITHIN_S = 15
LEADS_CONTROL = 'lakeport_raft_is_leader{group="control"}'
# Some times what an election takes.
ELECTED_WITHIN_S = 5
# What is kept of a log that has been looked through: some rounds.
LOG_KEPT = 64 << 20
# Of its end, where something has gone wrong.
LOG_SHOWN = 64 << 10


class Node(Store):
    """One of them; to clients it is a store like any other."""

    def __init__(self, cluster, name, home, n_drives, address="127.0.0.1", space=None, disk_bytes=DISK_BYTES):
        home.mkdir()
        secret = {"LAKEPORT_JOIN_SECRET": cluster.secret, "LAKEPORT_ROOT_USER": ROOT, "LAKEPORT_ROOT_PASSWORD": ROOT,
                  "LAKEPORT_RAFT_LOG_ENTRIES": str(cluster.log_entries),
                  # Cached reads hide what happened to the drives, so only one node has a cache.
                  "LAKEPORT_BLOCK_CACHE": "16MiB" if name == "n2" else "off"}
        super().__init__(home, n_drives=n_drives, address=address, env=secret)
        self.clock = MovableClock(self) if cluster.jumps else None
        self.cluster, self.name, self.space, self.cluster_port = cluster, name, space, free_port()
        self.turn, self.wanted, self.is_over = threading.Lock(), True, False
        self.looked_through, self.zone, self.is_witness = 0, None, False
        # `metadata` is the drive for them alone, if they have one.
        self.disks, self.metadata = [], []
        # Without a network of its own the run has no mounts either: drives are folders.
        if space:
            self.drives = [Path(network.RUN, space, drive.name) for drive in self.drives]
            self.disks = [Disk(drive, home / f"{drive.name}.img", disk_bytes, cluster.volatile, cluster.hard_disks) for drive in self.drives]
            metadata = Path(network.RUN, space, "metadata")
            self.metadata = [Disk(metadata, home / "metadata.img", volatile=cluster.volatile)] if cluster.metadata_apart else []

    def run(self, *command):
        """Runs a command where the node is in the network."""
        network.run(*network.inside(self.space), *command)

    def spawn(self):
        place = network.inside(self.space) if self.space else []
        with open(self.log_file, "ab") as log:
            self.log_from = log.tell()
            self.process = subprocess.Popen([*place, self.binary, *self.command()], env=self.env, stdin=subprocess.DEVNULL,
                                            stdout=log, stderr=log)

    def command(self):
        return ["server", *self.cluster.words(), "--address", f"{self.address}:{self.port}", "--allow-folders",
                "--cluster-address", f"{self.address}:{self.cluster_port}",
                *(["--zone", self.zone] if self.zone else []), *(["--witness"] if self.is_witness else []),
                *(f"--meta-dir={disk.path}/store" for disk in self.metadata)]

    def log(self):
        """The end of what the present process wrote."""
        with open(self.log_file, "rb") as log:
            log.seek(max(self.log_from, self.log_file.stat().st_size - LOG_SHOWN))
            return log.read().decode(errors="replace")

    def has_panicked(self):
        """Looks at what was logged since it was asked last, and gives up the space of what is old."""
        with open(self.log_file, "rb") as log:
            log.seek(self.looked_through)
            found = any(b"panicked at" in line for line in log)
            self.looked_through = log.tell()
        trim(self.log_file, LOG_KEPT)
        return found

    def signed(self, method, path, body=None, headers=None):
        """A request to the door in the name of the root, for what off loopback not everybody may see."""
        request = AWSRequest(method, self.endpoint + path, headers or {}, None if body is None else json.dumps(body).encode())
        S3SigV4Auth(Credentials(self.user, self.password), "s3", "us-east-1").add_auth(request)
        return urllib.request.Request(request.url, method=method, headers=dict(request.headers), data=request.data)

    def ask(self, method, path, body=None, within=ANSWERS_WITHIN_S):
        """The text of an answer."""
        with urllib.request.urlopen(self.signed(method, path, body, {"lakeport-confirm": "true"}), timeout=within) as answer:
            return answer.read().decode()

    def admin(self, method, path, body=None):
        """A call of the administration's API."""
        return json.loads(self.ask(method, f"/_lakeport/admin/v1/{path}", body) or "null")

    def metric(self, name, within=ANSWERS_WITHIN_S):
        """A figure of this node; `None` when there is none, or no answer."""
        return next((value for seen, value in self.metrics(within) if seen == name), None)

    def sum_of(self, name):
        """The sum of a figure over all its labels."""
        return sum(value for seen, value in self.metrics() if seen.partition("{")[0] == name)

    def metrics(self, within=ANSWERS_WITHIN_S):
        """All figures of this node, by name and labels; none without an answer."""
        try:
            lines = self.ask("GET", "/_lakeport/metrics", within=within).splitlines()
        except (OSError, HTTPException):
            return []
        return [(name, float(value)) for name, _, value in (line.rpartition(" ") for line in lines if line and line[0] != "#")]

    # ---- what faults do to it

    def kill(self):
        # At once: whoever has the turn may wait for the end of a process that stands still.
        self.process.kill()
        with self.turn:
            self.wanted = False
            super().kill()

    def stop(self):
        """As an operator does it."""
        with self.turn:
            self.wanted = False
            self.resume()
            self.terminate(STOPS_WITHIN_S)

    def revive(self):
        """Starts it unless it runs: two faults may have hit it."""
        with self.turn:
            self.wanted = True
            if self.process.poll() is not None and not self.is_over:
                self.spawn()

    def has_ended(self):
        """Whether it ended by itself, which nobody asked for."""
        with self.turn:
            return self.wanted and self.process.poll() is not None

    def close(self):
        """For good: a fault that is still to be mended does not start it again."""
        self.is_over = True
        super().close()

    def pause(self):
        self.process.send_signal(signal.SIGSTOP)

    def resume(self):
        self.process.send_signal(signal.SIGCONT)


def trim(file, kept):
    """Gives up the space of a growing file's beginning. It keeps its length, so that nobody who writes to it or reads on notices."""
    # Whole blocks can be given up.
    old = (file.stat().st_size - kept) // 4096 * 4096
    if old > 0:
        network.run("fallocate", "--punch-hole", "--offset", "0", "--length", str(old), str(file))


class Cluster:
    """`jumps`: clocks can be set, which makes every look at them slower. `metadata_apart`: they have drives of their own.
    `volatile`: a power cut takes all that was not flushed."""

    def __init__(self, home, topology=TOPOLOGIES["4x2"], loopback=False, jumps=False, metadata_apart=False, volatile=False, disk_bytes=DISK_BYTES,
                 log_entries=50_000, hard_disks=False):
        self.log_entries, self.hard_disks = log_entries, hard_disks
        self.secret, self.jumps, self.metadata_apart, self.volatile = secrets.token_hex(32), jumps, metadata_apart, volatile
        self.topology, n_nodes, n_drives = topology, topology.nodes + topology.witness, topology.drives
        # The store at the second site, if the scenario has one.
        self.standby = None
        # Held by who takes a drive out of the store, or puts another one in its place.
        self.renewal = threading.Lock()
        # Held by who gives power back.
        self.power = threading.Lock()
        places = [(None, "127.0.0.1")] * n_nodes if loopback else network.build(n_nodes)
        self.nodes = [Node(self, f"n{n}", home / f"n{n}", n_drives, address, space, disk_bytes)
                      for n, (space, address) in enumerate(places, 1)]
        for index, node in enumerate(self.nodes):
            node.zone, node.is_witness = topology.zone_of(index), index == topology.nodes

    def words(self):
        """How every node is told of all drives."""
        if len(self.nodes) == 1:
            return [str(drive) for drive in self.nodes[0].drives]
        return [f"{node.endpoint}{drive}" for node in self.nodes for drive in node.drives]

    def start(self):
        for node in self.nodes:
            node.spawn()
        for node in self.nodes:
            node.wait_ready()
        return self

    def close(self):
        for node in self.nodes:
            node.close()
            for disk in node.disks + node.metadata:
                disk.unmount()

    def leader(self, chance):
        """Who leads the control plane. Between two leaders it waits for the next one; when none comes, it is any node."""
        until = time.monotonic() + ELECTED_WITHIN_S
        while time.monotonic() < until:
            leaders = [node for node in self.nodes if node.metric(LEADS_CONTROL, within=1)]
            if leaders:
                # Who was cut off does not know that it leads no more.
                return chance.choice(leaders)
            time.sleep(0.1)
        return chance.choice(self.nodes)

    def unclean(self):
        """What is still not as it was before the faults; nothing when all is well."""
        for node in self.nodes:
            status, text = node.get("/_lakeport/health/cluster")
            if status != 200 or node.get("/_lakeport/health/ready")[0] != 200:
                return f"{node.name}: {status} {text}"
            health, wanted = node.health(), self.topology
            # With a single metadata drive, a node is lost with that drive.
            n_drives = wanted.can_lose_nodes if self.metadata_apart else wanted.can_lose_drives
            if health["reasons"] or health["can_lose_nodes"] < wanted.can_lose_nodes or health["can_lose_drives"] < n_drives:
                return f"{node.name}: {text}"
            if wanted.zones and not health["zones"]["can_lose_for_writes"]:
                return f"{node.name}: {text}"
        return None

    def wait_clean(self, within=CLEAN_WITHIN_S):
        """How long it took, and what was left when it took too long."""
        began = time.monotonic()
        while (left := self.unclean()) and time.monotonic() - began < within:
            time.sleep(0.2)
        return time.monotonic() - began, left
