"""Measures how the rates of verify, heal and scrub grow with nodes and drives, when the drives are the bottleneck.

Each drive is a file system on a loop device, whose reads a control group limits. The limit is so low that the clusters barely use the
CPU, so they all run at the same time, each in its own namespaces. Needs root and the blkio controller of cgroup v1.
Results are kept in benches/results/ (docs/reference/performance.md).
"""

import argparse
import json
import os
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import network
from cluster import BINARY, Cluster, Node, wait_for
from faults import throttles
from topology import Topology

ROOT = Path(__file__).parents[1]
SHAPES = ["1x4", "4x2", "4x4"]
JOBS = ["verify", "heal", "scrub"]
# Four drives together stay below the scrub's lowest pace of 4 MiB/s per node, so the drives limit it and not its schedule.
DRIVE_BYTES_PER_S = 750_000
OBJECT_BYTES = 256 << 10
# With the default of two stored bytes for each byte on small clusters, a drive needs about 14 seconds to read its share.
OBJECTS_PER_DRIVE = 20
# A node first looks at the scrub's schedule a minute after its start, and then every ten seconds. The clocks are moved midway between
# two looks, so that all nodes begin at about the same time.
SCRUB_AFTER_S, LOOK_EVERY_S = 65, 10
WITHIN_S = 300
BUCKET = "checked"


def fill(node: Node, n_objects: int) -> None:
    s3, body = node.s3(retries={"max_attempts": 5}), os.urandom(OBJECT_BYTES)
    s3.create_bucket(Bucket=BUCKET)
    with ThreadPoolExecutor(4) as clients:
        list(clients.map(lambda n: s3.put_object(Bucket=BUCKET, Key=f"o{n}", Body=body), range(n_objects)))


def run_job(node: Node, command: str, n_objects: int) -> dict[str, Any]:
    job: dict[str, Any] = node.cli_json("admin", command, "it", "--wait")[-1]
    assert (job["state"], job["writes"]) == ("done", n_objects), job
    return job


def scrub_seconds(cluster: Cluster, n_groups: int) -> float:
    """Moves the clocks by one scrub period, which makes every placement group due, and times the scrub that follows."""
    def total(name: str) -> float:
        return sum(node.sum_of(f"lakeport_scrub_{name}_total") for node in cluster.nodes)

    def running() -> list[dict[str, Any]]:
        return [job for job in cluster.nodes[0].admin("GET", "jobs")["jobs"] if job["kind"] == "scrub" and job["state"] == "running"]

    wait_for(lambda: not running(), "the routine scrub is done", WITHIN_S)
    before = total("groups")
    for node in cluster.nodes:
        node.clock.move(days=1)
    clock, until = cluster.nodes[0].clock, time.monotonic() + WITHIN_S
    with clock.signing():
        while not (jobs := running()):
            assert time.monotonic() < until, "the scrub did not start"
            time.sleep(0.1)
        while total("groups") < before + n_groups or running():
            assert time.monotonic() < until, "the scrub did not finish"
            time.sleep(0.25)
    return float(clock.now().timestamp() - min(job["startedMs"] for job in jobs) / 1000)


def measure(cluster: Cluster, n_objects: int) -> dict[str, Any]:
    started, first = time.monotonic(), cluster.nodes[0]
    first.cli("admin", "config", "set", "it", "scrub.every", "1d")
    wait_for(lambda: not cluster.unclean(), "the cluster is healthy", WITHIN_S)
    fill(first, n_objects)
    with ExitStack() as limits:
        for node in cluster.nodes:
            devices = [os.stat(disk.path).st_dev for disk in node.disks]
            lines = "\n".join(f"{os.major(device)}:{os.minor(device)} {DRIVE_BYTES_PER_S}" for device in devices)
            limits.enter_context(throttles.held(node, "blkio", throttle__read_bps_device=lines))
        jobs = {command: run_job(first, command, n_objects) for command in ("verify", "heal")}
        seconds = {name: (job["endedMs"] - job["startedMs"]) / 1000 for name, job in jobs.items()}
        left = started + SCRUB_AFTER_S - time.monotonic()
        time.sleep(max(left, left % LOOK_EVERY_S))
        seconds["scrub"] = round(scrub_seconds(cluster, jobs["verify"]["groupsTotal"]), 3)
    verify = jobs["verify"]
    return {"objects": n_objects, "shards": verify["census"]["shards"], "bytes": verify["bytes"], "seconds": seconds}


def run_shape(shape: str, objects_per_drive: int) -> dict[str, Any]:
    nodes, drives = map(int, shape.split("x"))
    network.enter()
    with tempfile.TemporaryDirectory(prefix="lakeport-check-rates-") as home:
        cluster = Cluster(Path(home), Topology(nodes, drives, ("", ""), can_lose_nodes=0, can_lose_drives=0), jumps=True)
        try:
            return {"nodes": nodes, "drives": nodes * drives} | measure(cluster.start(), nodes * drives * objects_per_drive)
        finally:
            cluster.close()


def row(shape: str, run: dict[str, Any]) -> list[str]:
    limit = run["drives"] * DRIVE_BYTES_PER_S
    rates = [run["bytes"] / run["seconds"][job] for job in JOBS]
    cells = [f"{rate / 1e6:.1f} ({rate / limit:.0%})" for rate in rates]
    return [shape, f"{run['shards'] / run['objects']:.0f}", f"{limit / 1e6:.1f}", *cells]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("shapes", nargs="*", default=SHAPES, metavar="NODESxDRIVES", help=f"default: {' '.join(SHAPES)}")
    parser.add_argument("--objects-per-drive", type=int, default=OBJECTS_PER_DRIVE)
    parser.add_argument("--results", type=Path, default=ROOT / "benches/results")
    parser.add_argument("--label", help="appended to the names of the results")
    parser.add_argument("--child", action="store_true", help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.child:
        print(json.dumps(run_shape(options.shapes[0], options.objects_per_drive)), flush=True)
        return
    if not throttles.possible():
        sys.exit("drives can't be throttled here: this needs the blkio and cpu controllers of cgroup v1")

    from runner import results

    def child(shape: str) -> Any:
        command = [sys.executable, __file__, shape, "--child", f"--objects-per-drive={options.objects_per_drive}"]
        return json.loads(subprocess.run(command, stdout=subprocess.PIPE, check=True).stdout)

    began, before = time.monotonic(), results.load_average()
    with ThreadPoolExecutor(len(options.shapes)) as children:
        runs = dict(zip(options.shapes, children.map(child, options.shapes), strict=True))
    table = results.table(["Nodes x drives", "Shards per object", "Limit of all drives", *JOBS], [row(*run) for run in runs.items()])
    legend = (f"MB/s of shards checked, and their share of the limit. Each drive reads at most {DRIVE_BYTES_PER_S / 1e6} MB/s. "
              f"Objects have {OBJECT_BYTES >> 10} KiB. Heal finds nothing to repair, and the scrub is a full period behind.")
    options.binary, options.work, options.quick = Path(BINARY), None, options.objects_per_drive < OBJECTS_PER_DRIVE
    setting = results.setting(options) | {"seconds_taken": round(time.monotonic() - began), "load_average_before": before}
    outcome = {"drive_bytes_per_second": DRIVE_BYTES_PER_S, "runs": runs, "markdown": f"{table}\n\n{legend}", "setting": setting}
    print(results.keep(options, "check-rates", outcome).read_text())


if __name__ == "__main__":
    main()
