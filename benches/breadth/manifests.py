"""The metadata that the Iceberg endpoint generates, and Iceberg tables with many small manifests."""

import dataclasses
from collections.abc import Callable, Iterator
from functools import partial

from runner.context import Context, Fault
from targets.figures import Figure, Report

from breadth.delta import DeltaTable
from breadth.iceberg import IcebergTable
from breadth.meter import Probe, Side, after, after_restart, at_two_sizes, compared, figures_of, measured, repeated, scaled
from breadth.share import PINNED, Share
from breadth.site import Site
from breadth.table import Table

N_MANIFESTS, USUAL_MANIFESTS, USUAL_FILES = 1_000, 100, 150
LOAD_MAX, STORED_MAX = 1.5, 1.5
N_NEW_FILES = 3
# Spark's streams ask for so many versions at a time.
BATCH_COMMITS = 100


def load(context: Context, site: Site) -> Iterator[Figure]:
    table = IcebergTable.of_commits(site, n_manifests := scaled(context, N_MANIFESTS))
    sides = {"history off": Share(table, history=False), "history on": Share(table)}
    probe = Probe("load after a commit", {side: after(site, table.append, share.load()) for side, share in sides.items()}, LOAD_MAX)
    return compared(site, f"{n_manifests:,} manifests", [probe])


def stored_for_a_new_file(share: Share) -> Report:
    """The KiB that a commit and a load add to the table's folder, and the generated part of them."""
    table, request = share.table, share.load()
    sizes = partial(share.site.sizes, table.bucket, f"{table.name}/")
    request.send()
    known = sizes()
    for _ in range(N_NEW_FILES):
        table.append()
        reply = request.send()
    added = {key: size / N_NEW_FILES / 1024 for key, size in sizes().items() if known.get(key) != size}
    request.check(reply)
    if not (generated := sum(kib for key, kib in added.items() if key.startswith(f"{table.name}/.lakeport"))):
        raise Fault("the table's folder has no new generated metadata")
    return {"value": sum(added.values()), "generated": generated}


def stored(context: Context, site: Site) -> Iterator[Figure]:
    n_files, delta = scaled(context, USUAL_FILES), partial(DeltaTable.of_files, site)
    kinds: list[tuple[str, Callable[[int], Table], bool]] = [
        ("Delta with history", delta, True), ("Delta without history", delta, False),
        ("Iceberg without history", partial(IcebergTable.of_commits, site, 1), False)]
    for kind, create, history in kinds:
        sides: dict[str, Side] = {
            f"{n:,} files": partial(stored_for_a_new_file, Share(create(n), history=history)) for n in (10 * n_files, n_files)}
        reports = measured(site, probe := Probe("stored for one new file", sides, STORED_MAX, "KiB"))
        yield from figures_of(probe, reports, kind)
        generated = {side: [{"value": one["generated"]} for one in rounds] for side, rounds in reports.items()}
        yield from figures_of(dataclasses.replace(probe, name="its generated metadata"), generated, kind)


def many_probes(site: Site, n_commits: int) -> Iterator[Probe]:
    table = IcebergTable.of_commits(site, n_commits)
    formats = {"Iceberg": Share(table), "Delta": Share(DeltaTable.of_commits(site, n_commits))}
    share, n_batched = formats["Iceberg"], min(BATCH_COMMITS, n_commits - 1)
    yield Probe("query", {side: repeated(site, one.query()) for side, one in formats.items()})
    yield Probe("a stream's batch", {side: repeated(site, one.changes(n_batched, is_stream=True)) for side, one in formats.items()})
    yield Probe("other versions", {"query after a commit": after(site, table.append, share.query()),
                                   "stream of one new commit": after(site, table.append, share.changes(1, is_stream=True)),
                                   "query of a past version": repeated(site, share.query(table.version - n_batched // 2)),
                                   "repeated query": repeated(site, share.query())})
    routes = {"history off": Share(table, history=False), "pinned": Share(table, PINNED), "history on": share}
    yield Probe("load", {side: repeated(site, one.load(), table.append) for side, one in routes.items()})
    reads = {side: repeated(site, one.file_read()) for side, one in routes.items()}
    yield Probe("read of a file", reads | {"the owner's": repeated(site, table.owners_read())})
    # That query reads a manifest for each data file.
    yield Probe("after a restart", {"query": after_restart(site, share.query()),
                                    "the owner's GETs": after_restart(site, table.owners_download())})
    for one in formats["Delta"], *routes.values():
        one.remove()


def many(_: Context, site: Site) -> Iterator[Figure]:
    return at_two_sizes(site, USUAL_MANIFESTS, "commits", many_probes)
