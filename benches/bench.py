#!/usr/bin/env python3
"""Runs the benchmarks and keeps their results, with their setting, in benches/results/.

    bench.py [PART...] --binary LAKEPORT --tools FOLDER [--quick] [--label WORD]

Parts: erasure, s3, minio, encryption, tpch, one-drive, metadata, million, sharing, selective, filtered, wan, paging, fairness, audit,
cluster, saturation, ranges, replication, transport, catalog, full-node, targets, patterns, older, commits, disks, isolation, breadth,
transfer; all of them when none is named. See docs/reference/performance.md for what each measures, how long it takes and how to read it.
--quick takes a few minutes for all, with less of everything: good for trying, not for numbers to keep.
"""

import argparse
import importlib
import sys
import time
from pathlib import Path

from runner import results
from runner.context import Context

PARTS = ["erasure", "s3", "minio", "encryption", "tpch", "one-drive", "metadata", "million", "sharing", "selective", "paging",
         "filtered", "wan", "fairness", "audit", "cluster", "saturation", "ranges", "replication", "transport", "catalog", "full-node",
         "targets", "patterns", "older", "commits", "disks", "isolation", "breadth", "transfer"]


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("parts", nargs="*", metavar="PART")
    parser.add_argument("--binary", type=Path, required=True, help="the release binary of lakeport")
    parser.add_argument("--tools", type=Path, required=True, help="folder with bench-load, bench-erasure, examples/")
    parser.add_argument("--work", type=Path, help="folder for stores; made anew below the temporary folder otherwise")
    parser.add_argument("--results", type=Path, default=Path(__file__).parent / "results")
    parser.add_argument("--objects", type=int, default=1_000_000, help="objects of the part `million`")
    parser.add_argument("--million-store", type=Path, metavar="FOLDER",
                        help="keep the store of the part `million` here, and fill it only when it isn't there")
    parser.add_argument("--segments", type=int, help="segments per drive of the part `full-node` (default: 74,500, as in 20 TB)")
    parser.add_argument("--rounds", type=int, help="repetitions, where a part has them")
    parser.add_argument("--sections", metavar="WORD,...", help="of the part `catalog`: commits, tables, share, compaction; "
                        "of the part `minio`: one, four, one-tls, four-tls; of `encryption`: one, four; of `saturation`: cpu, link, lakeport, minio; "
                        "of `targets`: disk, read, seek, idle, commits, columns, filter, tenants, read-tls, put, speedtest, large; "
                        "of `patterns`: spark-two-columns and the like; of `older`: get, listing, spark-listing, writers, first-read, idle, failover; "
                        "of `commits`: delta-append, iceberg, long-log, many-files; "
                        "of `disks`: small-put, poll, copies, simultaneous, large-get, large-put, no-flash; "
                        "of `isolation`: files, damage, neighbours, filter-cpu; "
                        "of `breadth`: balancer, published, iceberg-load, stored-metadata, upserts, restricted, import, history, hints, "
                        "files, vectors, manifests, wide, catalog, recipients; "
                        "of `transfer`: delta, both-distant, iceberg, large, cp, cp-within")
    parser.add_argument("--scale", type=int, default=1, help="multiplies the sizes of the parts `breadth` and `transfer` (default: %(default)s)")
    parser.add_argument("--seed", type=int, default=1, help="first seed of the section `damage` (default: %(default)s)")
    parser.add_argument("--old-binary", type=Path, help="an older lakeport, for the parts `older`, `commits`, `selective` and `isolation` to compare with")
    parser.add_argument("--default-geometry", action="store_true", help="keep 8+4 on four nodes, instead of MinIO's 12+4")
    parser.add_argument("--label", help="appended to the names of the results")
    parser.add_argument("--quick", action="store_true")
    saturation = parser.add_argument_group("the part `saturation`")
    saturation.add_argument("--multiples", type=lambda text: [float(word) for word in text.split(",")], default="0.5,1,2,4",
                            metavar="N,...", help="of the capacity (default: %(default)s)")
    saturation.add_argument("--step-seconds", type=float, help="length of a step; twice that at 4 times the capacity (default: 10)")
    saturation.add_argument("--server-cores", type=int, default=1, help="cores that the four nodes share (default: %(default)s)")
    saturation.add_argument("--link-mbit", type=int, default=100, help="rate of the throttled link (default: %(default)s)")
    saturation.add_argument("--metrics", metavar="REGEX", help="print these metrics of Lakeport for each step")
    servers = parser.add_argument_group("the parts `saturation`, `targets` and `patterns`")
    servers.add_argument("--set", action="append", default=[], metavar="NAME=VALUE",
                         help="a runtime setting of Lakeport or, in capitals, an environment variable of a cluster's nodes; repeatable")
    servers.add_argument("--server-log", type=Path, metavar="FILE", help="append the servers' logs to this file")
    options = parser.parse_args()
    if unknown := set(options.parts) - set(PARTS):
        parser.error(f"no such part: {', '.join(sorted(unknown))}")

    failed = []
    for name in options.parts or PARTS:
        part = importlib.import_module(f"parts.{name.replace('-', '_')}")
        print(f"\n== {name}: {part.SAYS}", flush=True)
        began, before = time.monotonic(), results.load_average()
        with Context(options) as context:
            try:
                outcome = part.run(context)
            except Exception as fault:  # the other parts still run
                failed.append(name)
                print(f"{name} failed: {fault!r}", file=sys.stderr, flush=True)
                context.show_log()
                continue
        if outcome is None:
            continue
        if outcome.get("failed"):
            failed.append(f"{name} ({', '.join(outcome['failed'])})")
        outcome["setting"] = results.setting(options) | {
            "seconds_taken": round(time.monotonic() - began), "load_average_before": before}
        path = results.keep(options, name, outcome)
        print(f"{path.read_text()}\nkept as {path} and .json", flush=True)
    if failed:
        sys.exit(f"failed: {', '.join(failed)}")


if __name__ == "__main__":
    main()
