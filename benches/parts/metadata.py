"""Commits of an index group, synced writes of the store below it, and listing without HTTP."""

import re
import subprocess

from runner.context import Fault, median
from runner.results import table

SAYS = "commits of an index group, synced writes of the metadata store, listing at the index layer (about 4 minutes)"
COMMITS = re.compile(r"^(raw sync|commit|lookup)\s+c=(\d+)\s+(\d+)/s\s+p50\s+(\d+) us\s+p99\s+(\d+) us\s+cpu\s+([\d.]+) us each", re.M)
WRITES = re.compile(r"^(single|mirror-\d)\s+(\d+)\s+(\d+)\s+(\d+)\s+(\d+)", re.M)
LISTS = re.compile(r"^list\s+(\d+) keys\s+(\d+) keys/s\s+p50\s+(\d+) us\s+p99\s+(\d+) us", re.M)
FILL = re.compile(r"^fill\s+(\d+) keys\s+(\d+)/s", re.M)


def example(context, name, *args):
    path = context.options.tools / "examples" / name
    if not path.exists():
        raise Fault(f"{path} is not there: `make bench` builds it")
    done = subprocess.run([path, *map(str, args)], stdout=subprocess.PIPE, text=True)
    if done.returncode:
        raise Fault(f"{name} ended with {done.returncode}")
    return done.stdout


def run(context):
    rounds = context.options.rounds or (1 if context.quick else 3)
    commits, writes = {}, {}
    keys = 50_000 if context.quick else 1_000_000
    for round_ in range(rounds):
        context.say(f"round {round_ + 1} of {rounds}")
        home = context.home / f"round-{round_}"
        (home / "guard").mkdir(parents=True)
        last = [keys] if round_ == rounds - 1 else []
        text = example(context, "commits", home / "kv", home / "guard", *last)
        for what, n, *numbers in COMMITS.findall(text):
            commits.setdefault((what, int(n)), []).append(list(map(float, numbers)))
        lists, fill = LISTS.findall(text), FILL.findall(text)
        text = example(context, "writes", home)
        for what, n, *numbers in WRITES.findall(text):
            writes.setdefault((what, int(n)), []).append(list(map(float, numbers)))
    if not (commits and writes and lists and fill):
        raise Fault("an example prints another form than is expected here")
    return report_of(rounds, commits, writes, lists, fill)


def report_of(rounds, commits, writes, lists, fill):
    middle = lambda samples: [median(column) for column in zip(*samples)]
    commit_rows = [[what, n, f"{m[0]:,.0f}", f"{m[1]:,.0f}", f"{m[2]:,.0f}", f"{m[3]:.1f}"]
                   for (what, n), samples in commits.items() for m in [middle(samples)]]
    write_rows = [[what, n, *(f"{x:,.0f}" for x in middle(samples))] for (what, n), samples in writes.items()]
    speeds = [float(speed) for _, speed, *_ in lists]
    markdown = f"""{table(["one index group", "at once", "each second", "p50 µs", "p99 µs", "CPU µs each"], commit_rows)}

`commit` is a version with 256 bytes in it, acknowledged when its Raft entry is synced and applied, vote guard on; `lookup` is a linearizable read; `raw
sync` is one writer on the store alone. One copy of the store.

{table(["metadata store", "writers", "synced writes/s", "p50 µs", "p99 µs"], write_rows)}

`mirror-n` writes n copies, here on one disk, so that n flushes share it.

Listing at the index layer, {int(lists[0][0]):,} keys by pages of 1,000 through the replicated group with a read index for each page: median **{median(speeds):,.0f} keys/s** of
{len(speeds)} (from {min(speeds):,.0f} to {max(speeds):,.0f}). The keys were filled by commits through the group, {float(fill[0][1]):,.0f}/s. Commits and writes are medians of {rounds}
rounds."""
    return {
        "rounds": rounds,
        "commits": [{"what": w, "at_once": n, "rounds": s} for (w, n), s in commits.items()],
        "commit_columns": ["each_second", "p50_us", "p99_us", "cpu_us_each"],
        "writes": [{"store": w, "writers": n, "rounds": s} for (w, n), s in writes.items()],
        "write_columns": ["writes_per_second", "p50_us", "p99_us"],
        "index_listing": {"keys": int(lists[0][0]), "keys_per_second": speeds, "fill_per_second": float(fill[0][1])},
        "markdown": markdown,
    }
