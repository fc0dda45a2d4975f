"""An operator who takes drives out while everybody works: positions move away, and mostly back. Now and then new objects are cut
otherwise, and old ones are written anew."""

import random
import time

# Between two drives.
PAUSE_S = 20
# Drives that are drained between two changes of geometry.
DRIVES_EACH = 2
# Each change of geometry adds placement groups, and moves and refills take time for each, even an empty one. The deadlines of a
# run are for stores of a few generations, as real ones are.
GROUPS_MAX = 128


class Operator:
    """`drains_s`: how long a drive is told to give away what it has, from and to."""

    def __init__(self, cluster, clients, history, seed, drains_s):
        self.cluster, self.clients, self.history, self.chance = cluster, clients, history, random.Random(f"{seed}/operator")
        self.drains_s = drains_s
        # The drive that leaves, and when it may stay.
        self.leaving, self.until = None, 0
        self.n_drives, self.n_geometries = 0, 0
        # The ID of the last drive whose disk was exchanged for an empty one.
        self.exchanged = None

    def start(self, load):
        load.start("operator", self.step, pause=2)

    def step(self):
        if time.monotonic() < self.until:
            return
        if self.leaving is None:
            if self.n_drives % DRIVES_EACH == 1:
                self.cut_otherwise()
            self.begin()
            self.n_drives += 1
        elif self.end():
            self.leaving, self.until = None, time.monotonic() + PAUSE_S
            self.cluster.renewal.release()

    def begin(self):
        """A drive is not lost while it leaves: the store bears one of both."""
        if not self.cluster.renewal.acquire(blocking=False):
            return
        node = self.clients.pick()

        def drain():
            drives = [drive for drive in node.admin("GET", "info")["drives"] if drive["state"] == "ok" and not drive.get("witness")]
            self.leaving = self.chance.choice(drives)
            node.admin("POST", f"drives/{self.leaving['id']}/drain", {})
            return {"drive": self.leaving["id"]}
        done = self.history.record(drain, op="drain", node=node.name)
        if done["result"] == "fail" or self.leaving is None:
            self.leaving, self.until = None, time.monotonic() + PAUSE_S
            self.cluster.renewal.release()
        else:
            self.until = time.monotonic() + self.chance.uniform(*self.drains_s)

    def cut_otherwise(self):
        node, geometry = self.clients.pick(), self.cluster.topology.geometries[self.n_geometries % 2]

        def expand():
            if node.admin("GET", "info")["placementGroups"] >= GROUPS_MAX:
                return {"groups": 0}
            node.admin("PUT", "config/storage.standard", {"value": geometry})
            return {"geometry": geometry, "groups": node.admin("POST", "cluster/expansion", {"force": True})["newGroups"]}
        done = self.history.record(expand, op="expand", node=node.name)
        if done["result"] == "ok" and done.get("groups"):
            self.n_geometries += 1

    def end(self):
        """It may stay, or was empty before: then an empty disk takes its place. Says whether that is done."""
        node, drive = self.clients.pick(), self.leaving
        owner, disk = self.find_disk(drive["path"])

        def keep():
            now = next(d for d in node.admin("GET", "info")["drives"] if d["id"] == drive["id"])
            if now["state"] == "removed":
                # Only once: after an unknown outcome, the new disk may be in use. The request itself is idempotent.
                if self.exchanged != drive["id"]:
                    disk.renew()
                    self.exchanged = drive["id"]
                node.admin("POST", f"nodes/{drive['node']}/drives", {"path": drive["path"]})
            elif now["state"] == "draining":
                node.admin("POST", f"drives/{drive['id']}/keep", {})
            return {"drive": drive["id"], "was": now["state"]}
        return self.history.record(keep, op="keep", node=node.name, disk=f"{owner.name}/{disk.path.name}")["result"] == "ok"

    def find_disk(self, path):
        return next((node, disk) for node in self.cluster.nodes for disk in node.disks if str(disk.path) == path)

    def finish(self):
        """Nothing leaves any more."""
        while self.leaving is not None:
            self.until = 0
            self.step()
