"""How fast a lost drive is filled anew without a throttle, beside what that drive takes when everything else is idle."""

import json
import mmap
import os
import statistics
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor

from harness import processes
from runner.results import table

SIZE, KEYS = 4 << 20, 600
BUCKET = "healed"
# As large as drives are, or they would be made of tiny segments; the files below only have what is written.
CLUSTER = {"disk_bytes": 64 << 30}
# Each look costs the nodes a little of what is measured.
LOOK_EVERY_S = 0.1
WITHIN_S = 120
# What a drive alone is measured by: about as much as heal writes, in blocks of its size.
ALONE_BYTES, BLOCK, WRITERS = 512 << 20, 1 << 20, 2
# Of what the drive takes alone.
WANTED = 0.5


def run(cluster, options):
    def load(operation, **named):
        words = [str(part) for name, value in named.items() for part in (f"--{name}", value)]
        done = subprocess.run([options.tools / "bench-load", operation, *words], capture_output=True, text=True, check=True)
        return json.loads(done.stdout)

    address, trials = cluster.nodes[0].endpoint.removeprefix("http://"), []
    load("bucket", address=address, bucket=BUCKET)
    load("put", address=address, bucket=BUCKET, size=SIZE, keys=KEYS, count=KEYS, clients=4, seconds=600)
    for n in range(options.trials):
        node = cluster.nodes[n % len(cluster.nodes)]
        disk = node.disks[n // len(cluster.nodes) % len(node.disks)]
        disk.renew()
        alone = written_alone(disk.path)
        disk.renew()
        trials.append({"drive_gb_per_second": alone, **replace(cluster, disk)})
        print(f"trial {n + 1}: {trials[-1]}", flush=True)
    return report(trials)


def written_alone(folder):
    """GB/s that a new drive takes when it has nothing else to do: what heal writes to it is as new."""
    def write(name):
        block = mmap.mmap(-1, BLOCK)
        file = os.open(folder / name, os.O_CREAT | os.O_WRONLY | os.O_DIRECT | os.O_DSYNC)
        for _ in range(ALONE_BYTES // BLOCK // WRITERS):
            os.write(file, block)
        os.close(file)

    began = time.monotonic()
    with ThreadPoolExecutor(WRITERS) as writers:
        list(writers.map(write, [f"measured-{n}" for n in range(WRITERS)]))
    return round(ALONE_BYTES / (time.monotonic() - began) / 1e9, 3)


def cpu_seconds(cluster):
    """Processor time of all nodes so far."""
    return sum(processes.cpu_seconds(node.process.pid) for node in cluster.nodes)


def replace(cluster, disk):
    """Orders a lost drive to be replaced, and watches until all that it had is on the new one."""
    old = next(d for d in cluster.nodes[0].admin("GET", "info")["drives"] if d["path"] == str(disk.path) and d["state"] != "replaced")
    before, cpu = heals(cluster), cpu_seconds(cluster)
    ordered, ordered_ms = time.monotonic(), time.time() * 1000
    cluster.nodes[0].admin("POST", f"drives/{old['id']}/replace")
    written, last = 0, ordered
    while time.monotonic() - ordered < WITHIN_S:
        jobs = [job for name, job in heals(cluster).items() if name not in before]
        looked = time.monotonic()
        if sum(job["bytes"] for job in jobs) > written:
            written, last = sum(job["bytes"] for job in jobs), looked
        if written and not cluster.unclean():
            break
        time.sleep(LOOK_EVERY_S)
    else:
        raise AssertionError(f"not well again after a replaced drive: {cluster.unclean()}, {jobs}")
    begun = (min(job["startedMs"] for job in jobs) - ordered_ms) / 1000
    seconds = last - ordered - begun
    return {"bytes": written, "begun_after_s": round(begun, 2), "seconds": round(seconds, 2), "heal_gb_per_second": round(written / seconds / 1e9, 3),
            "well_after_s": round(looked - ordered, 2), "cpu_s_per_gb": round((cpu_seconds(cluster) - cpu) / written * 1e9, 1)}


def heals(cluster):
    """Those of all nodes, by name. Each node tells of all, so one is asked; older ones only of their own."""
    found = {}
    for node in cluster.nodes:
        jobs = node.admin("GET", "jobs")["jobs"]
        found |= {(job.get("node", node.name), job["id"]): job for job in jobs if job["kind"] == "heal"}
        if any("node" in job for job in jobs):
            break
    return found


def report(trials):
    def row(name, values, digits=3):
        values = sorted(values)
        return [name, *(round(value, digits) for value in (statistics.median(values), values[0], values[len(values) // 10], values[-1]))]

    ratios = [one["heal_gb_per_second"] / one["drive_gb_per_second"] for one in trials]
    speeds = [row("the new drive alone, synced writes of 1 MiB, everything else idle", [one["drive_gb_per_second"] for one in trials]),
              row("what heal writes to it", [one["heal_gb_per_second"] for one in trials]),
              row("part of the drive that heal uses", ratios, 2)]
    times = [row("from the order to replace until heal began", [one["begun_after_s"] for one in trials], 2),
             row("from then until the last byte was written", [one["seconds"] for one in trials], 2),
             row("from the order until every node said that all is well", [one["well_after_s"] for one in trials], 2)]
    cpu = statistics.median(one["cpu_s_per_gb"] for one in trials)
    markdown = f"""{table(["GB/s", "median", "least", "10 %", "most"], speeds)}

The bar is {WANTED}: it was **{'held' if statistics.median(ratios) >= WANTED else 'missed'}**. All nodes share {os.cpu_count()} cores here, and took {cpu:.1f} core seconds for each GB that was written anew.

{table(["seconds", "median", "least", "10 %", "most"], times)}

{trials[0]['bytes'] / 1e6:.0f} MB each time, of objects of {SIZE >> 20} MiB; {len(trials)} trials. Four nodes with two drives each on one machine: heal reads two bytes from other drives for each that it writes, out of
the same disk below and through the same cores. The drive alone had all of both."""
    return {"trials": trials, "markdown": markdown}
