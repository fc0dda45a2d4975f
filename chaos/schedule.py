"""Which faults come when: chosen by a seed from what a scenario allows."""

import random
import time
import tomllib
from dataclasses import dataclass, field
from pathlib import Path

import outages
from faults import clocks, drive_sets, drives, network, nodes, process, racks, ranges, rebuilds, saturation, segments, sites, starts, throttles
from together import together
from topology import TOPOLOGIES

FAULTS = {fault.__name__: fault for fault in (
    process.kill, process.pause, process.restart, process.kill_all, process.flapping,
    process.leader_killed, process.leader_paused, process.hunt,
    network.leader_isolated, network.isolated, network.halves, network.one_way, network.ring, network.loss, network.reset,
    network.large_lost, network.slow_link, network.far_away, network.spoiled,
    drives.unmounted, drives.failed, drives.worn, drives.stuck, drives.power_cut, drives.blackout, drives.full, drives.lost, drives.returned,
    drives.flips, segments.segments_lost, nodes.wiped, nodes.rewound,
    drive_sets.set_failed, drive_sets.set_full, drive_sets.set_stuck, drive_sets.set_lost,
    racks.rack_cut_off, racks.rack_killed,
    ranges.range_moves, ranges.warehouse_moves,
    sites.link_cut, sites.standby_killed, sites.upgrade_half, sites.upgrade,
    starts.start_failed, starts.start_stuck, starts.snapshot,
    rebuilds.abandoned,
    saturation.flood, saturation.throttled_links, saturation.busy_disks,
    clocks.clock, throttles.slow_drive, throttles.slow_node,
)}
# They destroy what a drive held, and the store bears that of one drive at a time, or of one node.
DAMAGE = {"abandoned", "snapshot", "lost", "returned", "flips", "segments_lost", "wiped", "rewound", "set_lost"}
# The store must notice and repair these by itself, so no heal is started for them.
SELF_REPAIRED = {"abandoned", "snapshot", "segments_lost"}
# Each gets a round of its own: it waits for a node's start, which another fault would interrupt.
ALONE = {"start_failed", "start_stuck", "snapshot"}
# Only drives with a cache of their own can do so.
OF_CACHES = {"start_stuck", "worn", "stuck", "set_stuck"}
NEED_PEERS = {"snapshot"} | {name for name, fault in FAULTS.items() if fault.__module__ in (network.__name__, nodes.__name__, racks.__name__)}
# Of the other modules, those that need no namespaces.
ON_LOOPBACK = {"rack_killed", "flood"}
# They stop no node, so the rolling restart can go on.
DURING_UPGRADE = ("link_cut", "warehouse_moves")
# A round: some quiet, then faults that begin within a few seconds of each other and overlap.
QUIET_S = 4
BEGINS_WITHIN_S = 8


@dataclass
class Scenario:
    """A file of `scenarios/`. What it does not say is as here."""
    # How often each fault is drawn, in relation to the others.
    faults: dict
    # Faults of one round, from and to.
    at_once: tuple = (2, 4)
    lasts_s: tuple = (2, 12)
    # Whether nodes keep their metadata on a drive of its own, as they may. On a common one every commit flushes the shards too.
    metadata_apart: bool = False
    # Whether drives forget what nobody flushed, direct writes too. That costs some processor time.
    volatile: bool = False
    # Whether data drives charge seeks and flushes instead.
    hard_disks: bool = False
    # How long the operator has a drive give away what it has. Moves begin after seconds and end after a minute: some end, some are called off.
    drains_s: tuple = (20, 120)
    # How long clients of objects rest between two operations, where the machine is to be there for others.
    objects_rest_s: float = 0
    # The seed chooses one of these.
    topologies: tuple = tuple(name for name, topology in TOPOLOGIES.items() if not topology.zones)
    # The share of rounds with a single long fault that the store says it tolerates, and its length.
    outages: float = 0
    outage_s: tuple = (25, 180)
    # Whether backups are made throughout the run, and whether it ends with a restore.
    backups: bool = False
    restore: bool = False
    # Whether recipients download large shared files, whose local copies are damaged throughout the run.
    local_copies: bool = False
    # Whether there are a balancer, a standby, and streams of restricted tables; see production.py.
    production: bool = False
    # Whether the store starts on the last release, and is upgraded in the first rounds.
    upgrade: bool = False
    # Defaults of --encrypt, --index-groups and --pause.
    encrypt: bool = False
    index_groups: int | None = None
    pause_s: float = 0
    # Runtime settings of the store.
    settings: dict = field(default_factory=dict)


def read(name):
    with open(Path(__file__).parent / "scenarios" / f"{name}.toml", "rb") as file:
        return Scenario(**tomllib.load(file))


@dataclass
class Planned:
    at: float
    lasts: float
    fault: str
    seed: str
    is_outage: bool = False


class Schedule:
    def __init__(self, scenario, seed, loopback=False, topology=TOPOLOGIES["4x2"], upgrades=False):
        # Without namespaces there is nothing to be done to the network, and drives are folders.
        possible = {process.__name__, clocks.__name__, ranges.__name__} if loopback else {fault.__module__ for fault in FAULTS.values()}
        if not throttles.possible():
            possible -= {throttles.__name__}
        self.weights = {name: weight for name, weight in scenario.faults.items() if FAULTS[name].__module__ in possible or name in ON_LOOPBACK}
        if topology.nodes == 1:
            self.weights = {name: weight for name, weight in self.weights.items() if name not in NEED_PEERS}
        self.tolerated = {name: weight for name, weight in self.weights.items() if name in outages.tolerated(topology.can_lose_nodes)}
        self.scenario, self.seed = scenario, seed
        # By round. Even seeds have a round of ordinary faults while the versions are mixed.
        self.upgrades = {} if not upgrades else {1: "upgrade"} if seed % 2 else {1: "upgrade_half", 3: "upgrade"}

    def round(self, number):
        """The faults of a round: the same for the same seed."""
        chance = random.Random(f"{self.seed}/{number}")
        if number in self.upgrades:
            return self.plan([self.upgrades[number], *(name for name in DURING_UPGRADE if name in self.weights)], number, chance)
        if self.tolerated and self.scenario.outages and chance.random() < self.scenario.outages:
            [name] = chance.choices(list(self.tolerated), self.tolerated.values())
            # Short ones are more frequent: each doubling of the length is as likely.
            shortest, longest = self.scenario.outage_s
            return [Planned(QUIET_S, shortest * (longest / shortest) ** chance.random(), name, f"{self.seed}/{number}/0", is_outage=True)]
        weights, names = dict(self.weights), []
        if number < max(self.upgrades, default=0):
            # A commit with a time in the future would keep the delayed share's streams from catching up after the upgrade.
            weights.pop("clock", None)
        for _ in range(chance.randint(*self.scenario.at_once)):
            names += chance.choices(list(weights), weights.values())
            if names[-1] in DAMAGE:
                weights = {name: weight for name, weight in weights.items() if name not in DAMAGE}
            if not weights:
                break
        return self.plan([name for name in names if name in ALONE][:1] or names, number, chance)

    def plan(self, names, number, chance):
        return [Planned(QUIET_S + chance.uniform(0, BEGINS_WITHIN_S), chance.uniform(*self.scenario.lasts_s), name, f"{self.seed}/{number}/{n}")
                for n, name in enumerate(names)]


def inflict(planned, cluster, history):
    """Does all faults of a round, each at its time, and mends them."""
    together(lambda one: inflict_one(one, cluster, history), planned)


def inflict_one(planned, cluster, history):
    time.sleep(planned.at)
    fault = FAULTS[planned.fault](cluster, random.Random(planned.seed))
    metadata = outages.metadata_drives(cluster) if planned.is_outage else None
    start = history.now()
    try:
        hit = next(fault)
    except nodes.StaleNodeRuns as stale:
        history.add(op="stale", fault=planned.fault, node=stale.node, result="ok", start=start, end=history.now())
        raise
    began = history.now()
    time.sleep(planned.lasts)
    if planned.is_outage:
        promise = outages.promise(cluster, planned.fault, hit, metadata)
        history.add(op="outage", fault=planned.fault, node=hit, result="ok", start=began, end=history.now(), **promise)
    seen = {}
    try:
        next(fault)
    except StopIteration as ended:
        seen = ended.value or {}
    history.add(op="fault", fault=planned.fault, node=hit, result="ok", start=start, end=history.now(), **seen)
