"""A run: rounds of faults under a load that never stops, each with a moment of rest at its end in which everything is proved.

What a round left to be judged is judged then, and forgotten. So a long run needs no more than a short one, and ends with its first
finding. The archive alone goes on from round to round.
"""

import random
import threading
import time
from collections import Counter

import judge
import losses
import schedule
import topology
from bars.stalls import Stalls
from checks import overload, witness
from cluster import Cluster, trim, wait_for
from faults import throttles
from harness import last_release
from history import History
from load.archive import SHELVES, Archive
from load.backup_client import Backups, drill
from load.catalog import Catalog
from load.clients import Clients, Load
from load.copies import Copies
from load.downloads import Downloads
from load.expiry import Expiry
from load.objects import BUCKETS
from load.operator import Operator
from load.registers import Registers
from load.tables import Tables
from load.tokens import Tokens
from production import Production
from together import together

PROVERS = 8
# So short that a node which is away for some 15 seconds needs a snapshot.
LOG_ENTRIES = 50
SAYS_EVERY_S = 60
CENSUSES = 3
# Nodes ask every three seconds which writes lack shards, and promise no more than those can lose.
DEBTS_KNOWN_WITHIN_S = 4
# A move waits for all writes that began before it, and several wait for each other.
STILL_WITHIN_S = 300
# What libraries of clients print, in bytes.
CLIENTS_LOG = 16 << 20
# What clients do in every scenario, and rounds in which each has its turn.
WORK = ("get", "put", "delete", "list", "append", "log", "query", "fetch", "use", "revoke", "commit", "load", "make", "rename", "drop", "find",
        "delete_source")
ALL_WORK_IN = 5
# It covers the backoff after a few transfers that faults have interrupted.
WITNESS_FOLLOWS_WITHIN_S = 20
MAY_LOSE = 'lakeport_cluster_failures_tolerated{kind="drive",mode="read"}'


class Run:
    def __init__(self, args, home):
        scenario = schedule.read(args.scenario)
        self.home, self.seconds, self.pause, self.began = home, args.seconds, args.pause or scenario.pause_s, time.monotonic()
        shape = topology.choose(args.seed, [args.topology] if args.topology else scenario.topologies)
        upgrades, encrypts = scenario.upgrade and not args.no_upgrade, scenario.encrypt or getattr(args, "encrypt", False)
        self.schedule = schedule.Schedule(scenario, args.seed, args.loopback, shape, upgrades)
        self.cluster = Cluster(home, shape, loopback=args.loopback, jumps="clock" in self.schedule.weights,
                               metadata_apart=scenario.metadata_apart, volatile=scenario.volatile, log_entries=LOG_ENTRIES,
                               hard_disks=scenario.hard_disks)
        for node in self.cluster.nodes:
            # Clients don't retry, so closing an idle connection just as one reuses it would count as a failure.
            node.env["LAKEPORT_HEADER_TIMEOUT"] = "1d"
            if index_groups := getattr(args, "index_groups", None) or scenario.index_groups:
                node.env["LAKEPORT_INDEX_GROUPS"] = str(index_groups)
            if encrypts:
                node.env["LAKEPORT_LIFECYCLE_DAY"] = "3s"
            if upgrades:
                node.binary = last_release.OLD
        self.history = History(home / "history.jsonl")
        self.clients, self.load = Clients(self.cluster, random.Random(args.seed)), Load()
        self.registers, self.archive, self.tables = (kind(self.clients, self.history, args.seed) for kind in (Registers, Archive, Tables))
        self.tokens, self.catalog = (kind(self.clients, self.history, args.seed, self.tables) for kind in (Tokens, Catalog))
        self.copies = Copies(self.archive, args.seed)
        self.backups = Backups(self.clients, self.history, home) if scenario.backups else None
        self.downloads = Downloads(self.clients, self.history, args.seed) if scenario.local_copies else None
        # Drives can be taken out only where they are disks.
        self.operator = None if args.loopback else Operator(self.cluster, self.clients, self.history, args.seed, scenario.drains_s)
        self.expiry = Expiry(self.clients, args.seed) if encrypts else None
        self.production = Production(self.cluster, self.history, home, args.seed) if scenario.production else None
        # Rounds that are over, and the one that is under way.
        self.n_rounds, self.number = 0, 0
        self.slowest, self.faults, self.findings = 0, Counter(), []
        # How long the machine kept us waiting since all was well last: a store on one that has no time is not to be blamed.
        self.stalls = Stalls()
        # Shards that the last census found missing, and the store knew to be.
        self.owed = 0
        # Positions that came to other drives, and what each node said of its own last: where leaders come and go too often none does.
        self.moved, self.moved_to = 0, Counter()

    def go(self):
        self.prepare()
        threading.Thread(target=self.say, daemon=True).start()
        until = time.monotonic() + self.seconds
        while (time.monotonic() < until or self.number <= max(self.schedule.upgrades, default=0)) and not self.findings:
            self.round()
        if not self.findings:
            self.finish()

    def prepare(self):
        assert self.cluster.nodes[0].binary, "the last release is missing: run `make last-release`, set LAKEPORT_OLD_BIN, or pass --no-upgrade"
        self.cluster.start()
        self.settle()
        # What is overwritten, or was never committed, is collected while the run lasts.
        self.cluster.nodes[0].cli("admin", "config", "set", "it", "garbage.grace", "1m", "--yes")
        self.cluster.nodes[0].cli("admin", "config", "set", "it", "orphans.every", "1m")
        for name, value in self.schedule.scenario.settings.items():
            self.cluster.nodes[0].cli("admin", "config", "set", "it", name, value, "--yes")
        if self.production:
            self.production.connect()
        if self.expiry:
            self.expiry.prepare()
        if self.production:
            self.production.prepare()
        for bucket in BUCKETS:
            self.clients.s3["n1"].create_bucket(Bucket=bucket)
        self.copies.prepare()
        self.tables.prepare()
        if self.downloads:
            self.downloads.prepare()
        self.begin()
        for part in (self.registers, self.archive, self.copies):
            part.start(self.load, self.pause + self.schedule.scenario.objects_rest_s)
        for part in (self.catalog, self.tables, self.tokens):
            part.start(self.load, self.pause)
        if self.operator:
            self.operator.start(self.load)
        if self.expiry:
            self.load.start("expiry", self.expiry.step, pause=0.5)
        if self.backups:
            self.backups.start(self.load)
        if self.downloads:
            self.downloads.start(self.load, self.pause)
        if self.production:
            self.production.start(self.load, self.pause)
        self.load.start("init", self.supervise, pause=1)

    def begin(self):
        """The next round: with new keys, tables and tokens, and a new history."""
        self.number += 1
        self.history.begin(self.archive.begin(self.number) + (self.production.carried() if self.production else []))
        self.note("calm")
        self.registers.begin(self.number)
        self.tables.begin()
        self.tokens.begin()
        self.catalog.begin(self.number)

    def round(self):
        """Faults, and then everything must be well again, while the load goes on."""
        planned = self.schedule.round(self.number)
        schedule.inflict(planned, self.cluster, self.history)
        self.faults.update(fault.fault for fault in planned)
        names = " ".join(fault.fault + (f" for {fault.lasts:.0f} s" if fault.is_outage else "") for fault in planned)
        took, left = self.settle()
        with self.load.held():
            if not left and (schedule.DAMAGE - schedule.SELF_REPAIRED).intersection(fault.fault for fault in planned):
                self.heal()
            if not left:
                self.prove(1)
            self.judge()
            self.n_rounds += 1
            print(f"round {self.number}: {names}: clean after {took:.1f} s, {self.owed} shards owed, {self.history.count} operations", flush=True)
            if self.schedule.scenario.hard_disks:
                for line in overload.describe_busy_disks(self.history.operations()):
                    print(f"  {line}", flush=True)
            if not self.findings:
                self.begin()

    def finish(self):
        """Nothing moves any more, and nothing is left to be healed."""
        self.load.stop()
        if self.operator:
            self.operator.finish()
        self.cluster.nodes[0].cli("admin", "config", "set", "it", "rebalance", "off")
        # What is on its way looks like something to be healed.
        wait_for(lambda: not any(node.sum_of("lakeport_positions_moving") for node in self.cluster.nodes), "nothing moves", STILL_WITHIN_S)
        self.settle()
        found = list(self.expiry.findings()) if self.expiry else []
        if self.downloads:
            found += [{"check": "local_copies", "text": text, "shown": []} for text in self.downloads.problems()]
        if self.production:
            self.production.finish()
        self.prove(SHELVES)
        self.heal()
        self.heal(again=True)
        self.judge()
        self.findings += found
        if not self.findings:
            # Who has all its shards can do without some.
            names = self.archive.names(SHELVES) + self.registers.names
            losses.try_all(self.cluster, self.clients.chance, self.archive.objects, names, self.settle)
            self.judge()
            self.findings += self.idle()
        if self.schedule.scenario.restore and not self.findings:
            drill(self)
            self.judge()

    def idle(self):
        """What no client has ever done says nothing of the store."""
        expected = WORK + (("backup",) if self.backups else ()) + (Production.WORK if self.production else ())
        for work in expected if self.n_rounds >= ALL_WORK_IN else ():
            if not self.history.done[work]:
                yield {"check": "idle", "text": f"in all the run no {work} was done", "shown": []}

    def judge(self):
        trim(self.home / "clients.log", CLIENTS_LOG)
        self.findings = list(judge.findings(self.history.operations()))
        if not self.findings and self.load.faults:
            raise self.load.faults[0]

    def close(self):
        if self.production:
            self.production.close()
        self.cluster.close()
        throttles.clear(self.home)

    # ---- what is noted for the checks

    def note(self, op, **what):
        now = self.history.now()
        self.history.add(op=op, result="ok", start=now, end=now, **what)

    def supervise(self):
        """Starts again what ended by itself, as an init system does."""
        for node in self.cluster.nodes:
            if node.has_ended():
                self.note("ended", node=node.name, code=node.process.returncode, log=node.log()[-500:])
                node.revive()

    def settle(self):
        """Waits until every node says that all is well. Gives how long that took, and what is not well after all."""
        took, left = self.cluster.wait_clean()
        self.count_moves()
        self.slowest = max(self.slowest, took)
        for node in self.cluster.nodes:
            if node.has_panicked():
                self.note("panicked", node=node.name)
        self.note("calm", took=round(took, 1), left=left, stalled=round(self.stalls.take(), 2))
        return took, left

    def count_moves(self):
        for node in self.cluster.nodes:
            moved, before = int(node.sum_of("lakeport_positions_moved_total")), self.moved_to[node.name]
            # A process that was started anew begins with nothing.
            self.moved += moved - before if moved >= before else moved
            self.moved_to[node.name] = moved

    def prove(self, shelves):
        """A census, and then everything is read from every node; what was archived, which is much, from one."""
        self.count()
        self.inspect_witness()
        registers = [(node, name) for name in self.registers.names for node in self.clients.nodes]
        archived = [(self.clients.chance.choice(self.clients.nodes), name) for name in self.archive.names(shelves)]
        together(lambda it: self.archive.objects.get(*it, proof=True), registers + archived, PROVERS)
        self.tables.read_everywhere()
        self.catalog.read_everywhere()
        if self.production:
            self.production.prove()

    def inspect_witness(self):
        for node in (node for node in self.cluster.nodes if node.is_witness):
            until = time.monotonic() + WITNESS_FOLLOWS_WITHIN_S
            while node.sum_of(witness.LEADS) and time.monotonic() < until:
                time.sleep(0.2)
            assert node.metrics(), "the witness has no metrics"
            self.note("witness", node=node.name, metrics={name: node.sum_of(name) for name in witness.MUST_BE_ZERO})

    def count(self):
        node = self.clients.chance.choice(self.cluster.nodes)
        # Connections that a fault has broken are found broken one by one: then a drive seems to be silent. And of what was written
        # a moment ago, without all its shards, nobody may know yet.
        for n in range(CENSUSES):
            time.sleep(DEBTS_KNOWN_WITHIN_S if n else 0)
            promised = [other.metric(MAY_LOSE) or 0 for other in self.cluster.nodes]
            # It ends with an error where positions still move.
            said = node.cli_json("admin", "census", "it", "--wait", check=False)
            job = next(line for line in reversed(said) if line.get("census"))
            least = job["census"].get("leastMargin")
            # A census records the damage that it finds, so the next one would see it as known.
            if job["census"]["damaged"] or job["census"]["missing"] > job["census"]["owed"]:
                break
            if not job["census"]["unknown"] and (least is None or max(promised) <= least):
                break
        shown = {finding: node.metric(f'lakeport_census_shards{{finding="{finding}"}}') for finding in ("missing", "damaged", "unknown")}
        self.note("census", node=node.name, state=job["state"], census=job["census"], shown=shown, promised=promised)
        self.owed = job["census"]["owed"]

    def heal(self, again=False):
        """A node has every shard read, and what is missing or damaged written anew. `again`: right after another one."""
        node = self.clients.chance.choice(self.cluster.nodes)
        # Behind the job comes an error when something was left.
        said = node.cli_json("admin", "heal", "it", "--wait", check=False)
        job = next((line for line in reversed(said) if line.get("work")), said[-1])
        self.note("heal", node=node.name, job=job, again=again)

    # ---- what is said of it

    def say(self):
        """A line every minute, whatever the run is at."""
        while True:
            time.sleep(SAYS_EVERY_S)
            print(f"{self.lasted() / 60:.0f} min: {self.history.count} operations in {self.n_rounds} rounds, nothing found so far", flush=True)

    def lasted(self):
        return time.monotonic() - self.began

    def cells(self, args):
        """This run as a row of the record."""
        faults = ", ".join(f"{name} {n}" if n > 1 else name for name, n in sorted(self.faults.items()))
        found = ", ".join(sorted({finding["check"] for finding in self.findings})) or "none"
        return [args.scenario, args.seed, self.cluster.topology.name, f"{self.lasted():.0f}", self.history.count,
                f"{faults} in {self.n_rounds} rounds, {self.moved} positions moved", f"{self.slowest:.0f} s", found]
