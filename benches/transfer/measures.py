"""The sections of the part `transfer`."""

from collections.abc import Callable, Iterator
from contextlib import ExitStack
from functools import partial

from runner.context import Context, Fault
from runner.peers import Store
from targets.figures import Figure, Report

from transfer import tables
from transfer.lab import BUCKET, Lab, keys

Copy = Callable[[Store, str], Report]


def n_rounds(context: Context) -> int:
    """One round is the default, since most of the time is the link's delay."""
    return int(context.options.rounds or 1)


def race(lab: Lab, target: Store, folder: str, ours: Copy, number: int) -> dict[str, Report]:
    """The order reverses from round to round."""
    sides: dict[str, Copy] = {"Lakeport": ours, "rclone": lab.rclone}
    sides[f"rclone with {lab.parallel} transfers"] = lambda *place: lab.rclone(*place, f"--transfers={lab.parallel}")
    reports = {name: sides[name](target, folder) for name in list(sides)[:: -1 if number % 2 else 1]}
    return {name: reports[name] for name in sides}


def times(what: str, rounds: list[dict[str, Report]], at_most: float | None = None) -> Iterator[Figure]:
    """The target applies to rclone at its defaults."""
    for peer in list(rounds[0])[1:]:
        ratios = [one["Lakeport"]["seconds"] / one[peer]["seconds"] for one in rounds]
        yield Figure(f"{what}, Lakeport ÷ {peer}", ratios, at_most=at_most if peer == "rclone" else None)
    for side in rounds[0]:
        yield Figure(f"{what}, {side}, s", [one[side]["seconds"] for one in rounds], raw=[one[side] for one in rounds])


def races(lab: Lab, what: str, folder: str, ours: Copy, is_distant: bool = False) -> Iterator[Figure]:
    rounds = []
    for number in range(n_rounds(lab.context)):
        with lab.target(is_distant) as target:
            rounds.append(race(lab, target, folder, ours, number))
    return times(what, rounds)


def requests_of_a_run(lab: Lab, target: Store, folder: str) -> int:
    """Counts the requests of one `table mirror` to both stores, from its start to its exit."""
    with ExitStack() as stack:
        counters = [stack.enter_context(lab.counting(alias, store)) for alias, store in (("old", lab.source), ("new", target))]
        lab.run(*lab.mirror_command(folder))
        return sum(len(counter.exchanges) for counter in counters)


def idle_rounds(sizes: tuple[int, int], rounds: list[tuple[int, int]]) -> Iterator[Figure]:
    yield Figure("requests of a run without changes, ten times the files ÷ before", [large / small for small, large in rounds], at_most=1.1)
    for n, size in enumerate(sizes):
        yield Figure(f"requests of a run without changes, {size:,} data files", [one[n] for one in rounds])


def delta(context: Context, lab: Lab) -> Iterator[Figure]:
    sizes = lab.size(200), lab.size(2_000)
    small, large = (tables.delta(lab, size, tables.small_rows()) for size in sizes)
    copies, idle, per_object = [], [], []
    for number in range(n_rounds(context)):
        with lab.target() as target:
            copies.append(race(lab, target, large, lab.mirror, number))
            per_object.append(requests_of_a_run(lab, target, small) / len(keys(lab.source, BUCKET, small)))
            idle.append((requests_of_a_run(lab, target, small), requests_of_a_run(lab, target, large)))
    yield from times(f"first copy of {sizes[1]:,} small commits", copies, at_most=1.0)
    yield Figure(f"first copy of {sizes[0]:,} small commits, requests to both stores per object", per_object)
    yield from idle_rounds(sizes, idle)


def both_distant(_: Context, lab: Lab) -> Iterator[Figure]:
    folder = tables.delta(lab, n_commits := lab.size(100), tables.small_rows())
    return races(lab, f"first copy of {n_commits:,} small commits", folder, lab.mirror, is_distant=True)


def iceberg(context: Context, lab: Lab) -> Iterator[Figure]:
    n_commits, n_files = 10, lab.size(11)
    # Ten times the files take more than one page of a listing.
    small, large = tables.iceberg(lab, n_commits, n_files), tables.iceberg(lab, n_commits, 10 * n_files)
    copies, idle = [], []
    for number in range(n_rounds(context)):
        with lab.target() as target:
            copies.append(race(lab, target, small, lab.mirror, number))
            lab.mirror(target, large)
            idle.append((requests_of_a_run(lab, target, small), requests_of_a_run(lab, target, large)))
    yield from times(f"first copy of {n_commits:,} commits of {n_files:,} files", copies)
    yield from idle_rounds((n_commits * n_files, 10 * n_commits * n_files), idle)


def large(_: Context, lab: Lab) -> Iterator[Figure]:
    n_files, n_mib = max(2, lab.size(4)), 8 if lab.context.quick else 64
    folder = tables.delta(lab, n_files, tables.large_rows(n_mib))
    return races(lab, f"first copy of {n_files} files of {n_mib} MiB", folder, lab.mirror)


def between_stores(_: Context, lab: Lab) -> Iterator[Figure]:
    folder = tables.plain_files(lab, n_files := lab.size(250), 64 << 10)
    return races(lab, f"cp -r of {n_files:,} objects of 64 KiB", folder, lab.cp)


def within_a_store(_: Context, lab: Lab) -> Iterator[Figure]:
    folder = tables.plain_files(lab, n_files := 2, lab.size(32) * tables.MIB)
    with lab.target() as target:
        lab.lakeport("cp", "-r", f"old/{BUCKET}/{folder}/", f"new/{(first := lab.new_bucket())}/{folder}/")
        second, sizes = lab.new_bucket(), partial(keys, target, folder=folder)
        with lab.counting("new", target) as counter:
            lab.lakeport("cp", "-r", f"new/{first}/{folder}/", f"new/{second}/{folder}/")
            object_bytes, all_bytes = counter.object_bytes(), counter.all_bytes()
        if len(sizes(first)) != n_files or sizes(second) != sizes(first):
            raise Fault(f"cp turned {sizes(first)} into {sizes(second)}")
    what = f"cp -r of {n_files * lab.size(32)} MiB"
    yield Figure(f"{what}, bytes of objects through the client", [object_bytes], at_most=0)
    yield Figure(f"{what}, bytes of all requests and responses", [all_bytes])
