"""Delta tables of many files: with a mask or a filter, with deletion vectors, and with names that writers may reuse."""

import time
from collections.abc import Iterator

import pyarrow as pa
import pyarrow.compute as pc
from runner.context import Context
from targets.figures import Figure

from breadth.delta import DELETED_ROW, DeltaTable
from breadth.meter import Probe, Request, after, after_restart, at_two_sizes, compared, each, repeated, scaled
from breadth.share import Share
from breadth.site import Site
from breadth.table import small_file

N_FILES, USUAL_FILES = 1_500, 150
RESTRICTED_MAX = 2.0
# A node saves the files that it has mapped within this time.
SAVED_AFTER_S = 2


def restricted_shares(table: DeltaTable) -> dict[str, Share]:
    """Their files are generated before anything is measured."""
    rows = small_file().rows
    masked = rows.set_column(rows.column_names.index("note"), "note", pa.nulls(len(rows), pa.string()))
    shares = {"mask": Share(table, options=["--mask", "note=null"], rows=masked),
              "row filter": Share(table, options=["--row-filter", "customer = 'c1'"], rows=rows.filter(pc.field("customer") == "c1")),
              "unrestricted": Share(table)}
    for share in shares.values():
        share.query().send()
    return shares


def restricted(context: Context, site: Site) -> Iterator[Figure]:
    shares = restricted_shares(DeltaTable.of_files(site, n_files := scaled(context, N_FILES)))
    probe = Probe("repeated query", {side: repeated(site, share.query()) for side, share in shares.items()}, RESTRICTED_MAX)
    return compared(site, f"{n_files:,} files", [probe])


def file_probes(site: Site, n_files: int) -> Iterator[Probe]:
    table = DeltaTable.of_files(site, n_files)
    shares = restricted_shares(table)
    yield Probe("query after a commit", {side: after(site, table.append, share.query()) for side, share in shares.items()})
    for share in shares.values():
        share.await_copies()
    yield Probe("Iceberg load after a commit", {side: after(site, table.append, share.load()) for side, share in shares.items()})
    reads = {side: repeated(site, share.file_read()) for side, share in shares.items()}
    yield Probe("read of a file at the Iceberg endpoint", reads | {"the owner's": repeated(site, table.owners_read())})
    # The restarts must find the copies of the files that were committed since the last query.
    for share in shares.values():
        share.query().send()
    time.sleep(SAVED_AFTER_S)
    yield Probe("query after a restart", {side: after_restart(site, share.query()) for side, share in shares.items()})

    def first_load() -> Request:
        return Share(DeltaTable.of_files(site, n_files)).load()

    sides = {"first Iceberg load": each(site, first_load, 1), "the owner's GETs": each(site, table.owners_download, 1)}
    yield Probe("all footers", sides, stores_result=True)
    for share in shares.values():
        share.remove()


def many(_: Context, site: Site) -> Iterator[Figure]:
    return at_two_sizes(site, USUAL_FILES, "files", file_probes)


def vector_probes(site: Site, n_files: int) -> Iterator[Probe]:
    plain, with_vectors = DeltaTable.of_files(site, n_files), DeltaTable.of_files(site, n_files, has_vectors=True)
    rows = small_file().rows
    kept = rows.take([position for position in range(len(rows)) if position != DELETED_ROW])
    shares = {"vectors": Share(with_vectors), "vectors and `--rewrite on`": Share(with_vectors, options=["--rewrite", "on"], rows=kept),
              "no vectors": Share(plain)}
    yield Probe("query", {side: repeated(site, share.query()) for side, share in shares.items()})
    # The store checks whether the files of a past version were overwritten, unless their names have UUIDs.
    numbered = DeltaTable(site, [f"{number}.parquet" for number in range(n_files)])
    names = {"numbered files": Share(numbered), "UUIDs": shares["no vectors"]}
    yield Probe("query of a past version", {side: repeated(site, share.query(0), share.table.append) for side, share in names.items()})


def vectors(_: Context, site: Site) -> Iterator[Figure]:
    return at_two_sizes(site, USUAL_FILES, "files", vector_probes)
