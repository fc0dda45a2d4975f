"""One seed: the server, its clients and the model, and the steps that change them together."""

import random
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from typing import Any

from harness.fake_kafka import FakeKafka
from harness.receiver import Receiver

from .access import Share
from .data import DATA, NAMESPACE, VAULT, WAREHOUSE, Bucket, DeltaEntry, Document, Origin, Table
from .engines import Engines
from .markers import new_marker
from .server import Credentials, Server, checked, describe, succeeded
from .violations import KINDS, Violated, Violation


@dataclass(frozen=True)
class StoredObject:
    """What the root user finds in a bucket."""

    etag: str
    markers: frozenset[str]
    kms_key: str


@dataclass
class LimitedKey:
    """An access key that may read the objects whose `BUCKET/KEY` starts with `allowed`, and not with `denied`."""

    # The key itself, then the temporary credentials that were made with it.
    credentials: list[Credentials]
    allowed: str = ""
    denied: str | None = None
    is_enabled: bool = True


@dataclass
class Standby:
    server: Server
    is_paused: bool = False


class World:
    def __init__(self, seed: int, server: Server, ignored: frozenset[str], cleanup: ExitStack) -> None:
        self.seed, self.ignored, self.cleanup = seed, ignored, cleanup
        self.rng, self.server, self.s3 = random.Random(seed), server, server.s3()
        # All servers that the seed has had. `server` is the present primary.
        self.sites = [server]
        self.standby: Standby | None = None
        self.webhook: Receiver | None = None
        self.kafka: FakeKafka | None = None
        self.buckets = {name: Bucket(name) for name in (WAREHOUSE, DATA, VAULT)}
        self.tables: list[Table] = []
        self.entries: list[DeltaEntry] = []
        self.documents: list[Document] = []
        self.shares: list[Share] = []
        self.keys: list[LimitedKey] = []
        self.origins: dict[str, Origin] = {}
        # The table formats and encryptions that this seed uses.
        self.formats: list[str] = []
        self.encryptions: list[str | None] = [None]
        # By bucket and key; `invariants.storage` keeps it current.
        self.objects: dict[tuple[str, str], StoredObject] = {}
        # What consumers have read, by file id.
        self.downloads: dict[str, bytes] = {}
        # Counts the events after which everything is read again, such as restarts.
        self.epoch = 0
        self.steps: list[str] = []
        self.violations: list[Violation] = []
        self.counts: Counter[str] = Counter()
        self.invariants: list[Callable[[], None]] = []
        self.s3.create_bucket(Bucket=DATA)
        self.s3.create_bucket(Bucket=VAULT, ObjectLockEnabledForBucket=True)
        self.buckets[VAULT].has_object_lock = True
        self.create_warehouse()
        self.engines = Engines(server)
        checked(server.admin("PUT", "/config/lifecycle.interval", {"value": "1s"}))

    def connect(self, primary: Server) -> None:
        self.server, self.s3, self.engines = primary, primary.s3(), Engines(primary)
        self.epoch += 1

    def create_warehouse(self) -> None:
        checked(self.server.catalog("POST", "/warehouses", {"name": WAREHOUSE}))
        for namespace in NAMESPACE, "private":
            checked(self.server.catalog("POST", f"/{WAREHOUSE}/namespaces", {"namespace": [namespace]}))

    @property
    def now(self) -> int:
        return len(self.steps)

    @contextmanager
    def step(self, description: str) -> Iterator[None]:
        """Its body changes the server and the model. Then all invariants are checked, and a violation ends the seed."""
        self.steps.append(description)
        yield
        for share in self.shares:
            for grant in share.of_kind("table"):
                grant.observe(self.tables, self.now)
        for invariant in self.invariants:
            invariant()
        if self.violations:
            raise Violated

    def note(self, outcome: str) -> None:
        self.steps[-1] += f" -> {outcome}"

    def report(self, kind: str, detail: str) -> None:
        assert kind in KINDS, kind
        if kind not in self.ignored:
            self.violations.append(Violation(kind, detail))

    def accepted(self, response: Any, may_refuse: bool = False) -> bool:
        """The outcome of a command. A refusal needs a reason that the model knows."""
        if not succeeded(response):
            self.note(f"refused ({response.status})")
            self.counts["commands refused"] += 1
            if not may_refuse or response.status >= 500:
                self.report("command-refused", describe(response))
        return succeeded(response)

    def marker(self, description: str, encryption: str | None) -> str:
        marker = new_marker(self.rng)
        self.origins[marker] = Origin(f"{description}, step {self.now}", encryption)
        return marker

    def explain(self, markers: set[str]) -> str:
        named = sorted(self.origins[marker].description if marker in self.origins else marker for marker in markers)
        return "; ".join(named[:3]) + (f"; and {len(named) - 3} more" if len(named) > 3 else "")

    def live(self, format: str | None = None) -> list[Table]:
        return [table for table in self.tables if table.is_live and format in (None, table.format)]

    def live_entries(self) -> list[DeltaEntry]:
        return [entry for entry in self.entries if not entry.is_dropped and entry.warehouse is self.buckets[WAREHOUSE]]

    def pick(self, choices: Any) -> Any:
        """One of the choices. Without any, the action does not apply now."""
        self.require(choices := list(choices))
        return self.rng.choice(choices)

    def require(self, condition: object) -> None:
        if not condition:
            raise NotApplicable

    def chance(self, probability: float) -> bool:
        return self.rng.random() < probability


class NotApplicable(Exception):
    """Ends an action between two steps."""
