"""The site of a production day: HAProxy with TLS, a standby, and the model's clients and invariants on both."""

import os
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any, cast

import network
import urllib3
from cluster import CLEAN_WITHIN_S, Cluster
from harness.balancer import Authority, TlsBalancer
from harness.sites import add_standby
from harness.store import BINARY, ROOT, Store
from history import History
from load.clients import READ_TIMEOUT_S, Load
from load.objects import BUCKETS
from load.streaming import TENANT_SHARE, Pipelines
from model.actions import replication
from model.data import DATA, VAULT, WAREHOUSE, Bucket
from model.invariants.plaintext import Plaintext, files_below
from model.invariants.standby import StandbyGuards
from model.server import Client, Credentials, Server, checked, eventually
from model.violations import Violated
from model.world import Standby, World

# A maintenance run, or a page of a verification, is a single request.
RESPONDS_WITHIN_S = 60
# Enough for an object that is stored in shards.
MARKER_REPEATS = 20_000


class Site(Client):
    """The model's client for a store that the chaos test runs. It repeats no request."""

    is_running = True

    def __init__(self, store: Store, node: Store, **tls: str) -> None:
        self.store, self.s3, self.home = store, node.s3, store.home.parent
        self.endpoint, self.user, self.password = store.endpoint, store.user, store.password
        self.root = Credentials(store.user, store.password)
        self.pool = urllib3.connection_from_url(store.endpoint, maxsize=16, retries=False, timeout=RESPONDS_WITHIN_S, **tls)

    def storage_options(self) -> dict[str, str]:
        return dict(self.store.storage_options()) | {"timeout": f"{READ_TIMEOUT_S}s", "max_retries": "0"}


class RecordedWorld(World):
    """Its violations go to the history."""

    history: History

    def report(self, kind: str, detail: str) -> None:
        now = self.history.now()
        self.history.add(op="violation", kind=kind, detail=detail, result="ok", start=now, end=now)


class Production:
    WORK = ("ingest", "stream", "scan", "visit", "maintain", "vacuum")

    def __init__(self, cluster: Cluster, history: History, home: Path, seed: int) -> None:
        self.cluster, self.history, self.seed, self.node = cluster, history, seed, cluster.nodes[0]
        self.balancer = TlsBalancer(home / "haproxy", self.node, Authority(home / "ca"))
        for node in cluster.nodes:
            node.env["LAKEPORT_TRUSTED_PROXIES"] = network.BRIDGE
        (home / "standby").mkdir()
        args = ["--allow-folders", "--index-groups", "2", "--console-address", "off"]
        root = {"LAKEPORT_ROOT_USER": ROOT, "LAKEPORT_ROOT_PASSWORD": ROOT}
        self.standby = cluster.standby = Store(home / "standby", 1, args, address=network.BRIDGE, env=root)
        self.standby.binary = self.node.binary

    def connect(self) -> None:
        """Before encryption is turned on."""
        assert self.node.space, "this scenario needs network namespaces: run it as root, without --loopback"
        self.standby.start()
        self.balancer.start()
        add_standby(self.node, self.standby, "--allow-http")
        # For deltalake and PyIceberg.
        authority = os.environ["SSL_CERT_FILE"] = os.environ["REQUESTS_CA_BUNDLE"] = str(self.balancer.authority.file)
        os.environ.pop("SSL_CERT_DIR", None)
        # The parts of the model that run here never start or stop a server.
        primary = cast(Server, Site(self.balancer, self.node, ca_certs=authority))
        self.world = world = RecordedWorld(self.seed, primary, frozenset(), ExitStack())
        world.history, world.standby = self.history, Standby(cast(Server, Site(self.standby, self.standby)))
        world.engines.catalog._session.verify = authority
        world.buckets |= {name: Bucket(name) for name in BUCKETS}
        self.plain = world.marker("the unencrypted object", None)
        checked(world.server.signed("PUT", f"/{VAULT}/plain", self.plain.encode() * MARKER_REPEATS))

    def prepare(self) -> None:
        self.pipelines = Pipelines(self.world, self.history, self.seed, self.count_releases)
        self.pipelines.prepare()
        # Each table's metadata and data files are in different index groups.
        for bucket, key in (WAREHOUSE, "table/metadata"), (DATA, "t/a/region"):
            self.node.cli("admin", "range", "split", f"it/{bucket}", "--at", key, "--wait")
        # Not for the whole store: the checks of the other warehouses expect one file and one snapshot for each commit.
        for job in "icebergCompaction", "icebergSnapshotManagement":
            checked(self.world.server.catalog("PUT", f"/warehouses/{WAREHOUSE}/maintenance/{job}", {"value": {"status": "enabled"}}))
        # The rule must spare the table.
        rule = {"Status": "Enabled", "Filter": {}, "Expiration": {"Days": 1}}
        self.world.s3.put_bucket_lifecycle_configuration(Bucket=DATA, LifecycleConfiguration={"Rules": [rule]})
        self.pipelines.wait_published()
        self.pipelines.read_all(self.is_upgraded())

    def count_releases(self) -> int:
        """The logs outlast restarts, unlike the metric."""
        return sum(node.log_file.read_bytes().count(b"deleted files that only streams need gave way") for node in self.cluster.nodes)

    def is_upgraded(self) -> bool:
        return all(node.binary == BINARY for node in self.cluster.nodes)

    def start(self, load: Load, pause: float) -> None:
        self.pipelines.start(load, pause)

    def carried(self) -> list[dict[str, Any]]:
        """What the checks of the next round need: the tables and their streams last for the whole run."""
        operations = self.history.operations()
        is_first = not any(o["op"] == "census" for o in operations)
        return [o for o in operations if is_first or o["op"] == "ingest" or o.get("records") or o.get("fault") == "clock"]

    def prove(self) -> None:
        """While the cluster is healthy and the load is held."""
        world = self.world
        self.pipelines.read_all(self.is_upgraded())
        if self.standby.process.poll() is not None or b"panicked at" in self.standby.log_file.read_bytes():
            world.report("aborted", "the standby has panicked, or exited by itself")
            return
        # After faults it may take longer than the model allows.
        eventually(lambda: replication.status(world.server)["replicas"][0]["state"] == "current", CLEAN_WITHIN_S)
        with suppress(Violated):
            replication.compare(world)
            guards = StandbyGuards(world)
            guards.tokens = dict.fromkeys(self.pipelines.revoked, TENANT_SHARE)
            guards.check()
            self.pipelines.read_standby()

    def finish(self) -> None:
        """Before the last proof."""
        self.pipelines.end_delay()
        for site in self.cluster.nodes, [self.standby]:
            search = Plaintext(self.world)
            for store in site:
                folders = [*store.drives, *(disk.path for disk in getattr(store, "metadata", []))]
                for path in str(store.log_file), *(path for folder in folders for path in files_below(folder)):
                    search.search("plaintext-on-drive", path)
            assert self.plain in search.seen, "the search of the drives misses an object that is not encrypted"
        counts = {work: self.history.done[work] for work in self.WORK} | self.world.counts
        print(f"production: {', '.join(f'{n} {what}' for what, n in counts.items())}", flush=True)

    def close(self) -> None:
        self.balancer.close()
        self.standby.close()
