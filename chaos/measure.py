"""Measures what clients feel when nodes and drives fail, again and again: each figure is a distribution over many trials.

    measure.py kill       a node is killed during 50 reads of a share
    measure.py vanish     the same with a node that is gone without a word
    measure.py failover   a node that leads is killed during writes to many buckets
    measure.py revoked    a token is revoked, while all is well and while the leader of the control plane dies
    measure.py slow       GET while a node is down, and while a drive has 20 requests a second
    measure.py heal       a lost drive is rebuilt, beside what a drive writes

Results are kept in benches/results/ (docs/reference/performance.md).
"""

import argparse
import importlib
import os
import shutil
import tempfile
import time
from pathlib import Path

import network

ROOT = Path(__file__).parents[1]
# What a distribution takes.
TRIALS = 100


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("part", choices=["kill", "failover", "revoked", "slow", "heal", "vanish"])
    parser.add_argument("--trials", type=int, help="fewer than by default are for trying")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--tools", type=Path, required=True, help="folder with bench-load")
    parser.add_argument("--results", type=Path, default=ROOT / "benches/results")
    parser.add_argument("--logs", type=Path, help="keep what the nodes and the balancer logged in this folder")
    parser.add_argument("--label", help="appended to the names of the results")
    options = parser.parse_args()
    network.enter()

    from cluster import BINARY, Cluster
    from runner import results
    part = importlib.import_module(f"bars.{options.part}")
    enough = getattr(part, "TRIALS", TRIALS)
    options.trials = options.trials or enough
    options.binary, options.work, options.quick = Path(BINARY), None, options.trials < enough
    began, before = time.monotonic(), results.load_average()
    with tempfile.TemporaryDirectory(prefix="lakeport-bars-") as home:
        cluster = Cluster(Path(home), **getattr(part, "CLUSTER", {}))
        try:
            outcome = part.run(cluster.start(), options)
        finally:
            cluster.close()
            if options.logs:
                options.logs.mkdir(parents=True, exist_ok=True)
                # Of the nodes, and of the balancer in front.
                for log in Path(home).glob("*/server.log"):
                    shutil.copy(log, options.logs / f"{log.parent.name}.log")
    outcome["setting"] = results.setting(options) | {
        "seconds_taken": round(time.monotonic() - began), "load_average_before": before}
    print(results.keep(options, f"bars-{options.part}", outcome).read_text())


if __name__ == "__main__":
    os.chdir(ROOT)
    main()
