"""Versions of a Delta table other than the latest: those of pinned and delayed shares, past ones, and the changes of streams."""

import itertools
import time
from collections.abc import Callable, Iterator

from runner.context import Context
from targets.figures import Figure, Report

from breadth.delta import DeltaTable, LargeLog
from breadth.meter import MEASUREMENTS_MAX, Probe, Request, Side, after, after_restart, at_two_sizes, compared, each, repeated, scaled
from breadth.share import DELAY_S, DELAYED, PINNED, Share
from breadth.site import Site

N_COMMITS, N_FILES = 1_000, 1_500
USUAL_COMMITS, USUAL_FILES = 100, 5_000
QUERY_MAX, VERSION_MAX, FILE_READ_MAX = 1.5, 2.0, 1.2
COMMIT_PAUSE_S = 0.1


def routes(table: DeltaTable) -> dict[str, Share]:
    return {"pinned": Share(table, PINNED), "delayed": Share(table, DELAYED), "immediate": Share(table)}


def behind(share: Share, request: Request) -> Side:
    """The cost of a request after a commit that the share does not publish yet."""

    def measure() -> Report:
        share.catch_up()
        return after(share.site, share.table.append, request)()

    return measure


def advancing(share: Share, request: Request) -> Side:
    """The cost of the first request after the delay has passed for one more commit."""
    table = share.table

    def measure() -> Report:
        share.catch_up()
        for _ in range(MEASUREMENTS_MAX):
            table.append()
            time.sleep(COMMIT_PAUSE_S)
        commits = iter(table.commits[-MEASUREMENTS_MAX:])

        def wait() -> None:
            time.sleep(max(0, next(commits).ended + DELAY_S + COMMIT_PAUSE_S / 2 - time.time()))

        return after(share.site, wait, request)()

    return measure


def published_probes(table: DeltaTable) -> Iterator[Probe]:
    site, shares, other = table.site, routes(table), DeltaTable.of_files(table.site, 1)
    requests: list[tuple[str, Callable[[Share], Request], float]] = [
        ("query", Share.query, QUERY_MAX), ("version", Share.latest_version, VERSION_MAX)]
    for name, request, at_most in requests:
        # A published version that the commits leave alone may cost little more than an unchanged latest one. A single request costs
        # more than one of a burst, so the baseline follows a commit too.
        sides = {f"{side} after a commit": behind(shares[side], request(shares[side])) for side in ("pinned", "delayed")}
        unchanged = after(site, other.append, request(shares["immediate"]))
        yield Probe(name, sides | {"immediate after another table's commit": unchanged}, at_most)
        yield Probe(f"repeated {name}", {side: repeated(site, request(share), share.catch_up) for side, share in shares.items()}, at_most)
    for name, request, at_most in requests:
        sides = {"pinned": after(site, table.append, request(shares["pinned"])),
                 "delayed, advancing": advancing(shares["delayed"], request(shares["delayed"])),
                 "immediate": after(site, table.append, request(shares["immediate"]))}
        yield Probe(f"{name} after a commit", sides, at_most)
    for share in shares.values():
        share.remove()


def published(context: Context, site: Site) -> Iterator[Figure]:
    n_commits = scaled(context, N_COMMITS)
    for has_checkpoints in True, False:
        size = f"{n_commits:,} commits {'with' if has_checkpoints else 'without'} checkpoints"
        yield from compared(site, size, published_probes(DeltaTable.of_commits(site, n_commits, has_checkpoints)))
    table = DeltaTable.of_files(site, n_files := scaled(context, N_FILES))
    reads = {side: repeated(site, share.file_read(), table.append) for side, share in routes(table).items()}
    yield from compared(site, f"{n_files:,} files", [Probe("read of a file at the Iceberg endpoint", reads, FILE_READ_MAX)])


def history_probes(site: Site, n_commits: int) -> Iterator[Probe]:
    table = DeltaTable.of_commits(site, n_commits)
    share, pinned, past = Share(table), Share(table, PINNED), n_commits * 9 // 10
    # Requests name whole seconds.
    moment = int(time.time()) + 1
    time.sleep(1.1)
    table.append()
    yield Probe("version", {"at a time": repeated(site, share.version_since(moment, table.version)),
                            "latest": repeated(site, share.latest_version())})
    yield Probe("metadata", {"past version": repeated(site, share.metadata(past)), "pinned": repeated(site, pinned.metadata()),
                             "latest": repeated(site, share.metadata())})
    yield Probe("query", {"past version": repeated(site, share.query(past)), "latest": repeated(site, share.query())})
    unseen = itertools.cycle(range(past - 1, 0, -2))
    yield Probe("first query", {"past version": each(site, lambda: share.query(next(unseen))),
                                "after a commit": after(site, table.append, share.query())})
    yield Probe("download", {"pinned": repeated(site, pinned.download()), "immediate": repeated(site, share.download())})

    def two_commits() -> None:
        table.append()
        table.append()

    yield Probe("two new commits", {"stream": after(site, two_commits, share.changes(2, is_stream=True)),
                                    "change feed": after(site, two_commits, share.changes(2)),
                                    "deltalake's update": after(site, two_commits, table.library_update())})
    # Only a short log fits the cache, so both sizes start without one.
    yield Probe("all commits", {"change feed": after_restart(site, share.changes(len(table.commits))),
                                "the owner's GETs": after_restart(site, table.owners_log_download())})
    yield Probe("after a commit", {"Iceberg load": after(site, table.append, share.load()),
                                   "query": after(site, table.append, share.query())})
    yield Probe("after a restart", {"query": after_restart(site, share.query()), "deltalake": after_restart(site, table.library_listing())})
    share.remove()
    pinned.remove()


def history(_: Context, site: Site) -> Iterator[Figure]:
    return at_two_sizes(site, USUAL_COMMITS, "commits", history_probes)


def hint_probes(site: Site, n_files: int) -> Iterator[Probe]:
    table = LargeLog(site, n_files)
    share, pinned, past = Share(table), Share(table, PINNED), table.version - 1
    table.append()

    def one_file(of: Share, version: int | None = None) -> Request:
        return of.query(version, "n = 7500", [table.name_of(7)])

    yield Probe("query of one file", {"pinned": repeated(site, one_file(pinned)), "past version": repeated(site, one_file(share, past)),
                                      "immediate": repeated(site, one_file(share))})
    yield Probe("metadata", {"pinned": repeated(site, pinned.metadata()), "immediate": repeated(site, share.metadata())})
    share.remove()
    pinned.remove()


def hints(_: Context, site: Site) -> Iterator[Figure]:
    return at_two_sizes(site, USUAL_FILES, "files", hint_probes)
