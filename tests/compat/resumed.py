"""The part of a recorded store that needs feature level 20: restricted streams, patches, withheld tables, erasures and a mirror.

It also has the files with doubles that the release's `table import` and `table optimize` wrote.
"""

import contextlib
import hashlib
import io
import json
from collections.abc import Iterator
from datetime import UTC, datetime
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq
import requests
from compat.retained import FILES_READ, STREAM_AGENT, passed_second, shared_tables, stream_queries
from deltalake import DeltaTable, WriterProperties, write_deltalake
from harness.erasure import objects_with
from harness.rule_owner import TABLES, Owner, counted
from harness.rule_readers import Reader, Rows, data_files, rows_of
from harness.sites import catalog
from harness.store import Store
from harness.view_owner import staff
from pyiceberg.table.snapshots import ancestors_of

# Warehouses that are read through their shares, and not object by object.
BUCKETS = "paused", "patched", "withheld", "erased", "doubles", "mirrored"
# The shares of the tables in `paused`. The filter passes all rows of one file, some of another, and none of the third.
STREAM_SHARES = {
    "plain": (),
    "filtered": ("--row-filter", "id NOT IN (1, 2, 5, 8, 11, 12, 15, 18)"),
    "columns": ("--columns", "id,region,score"),
    "masked": ("--mask", "mail=hash", "--mask", "salary=redact"),
}
# The server does not recognise the second as a stream.
AGENTS = {"spark": STREAM_AGENT, "unknown": "nightly-loader/2.0"}
ERASED = "zz-erased-person"
DOUBLES = [-1.5, 0.0, 2.25, 0.125]
# The tables of `doubles` that the release wrote files into, and their paths.
DOUBLE_TABLES = {"d": "d", "i": "n/i", "imported_d": "imported_d", "imported_i": "n/imported_i"}
REPORTS = """
admin erase it --list · share info it/withheld
"""


def scored(first: int) -> pa.Table:
    rows = staff(first)
    return rows.append_column("score", [[n / 4 for n in rows["id"].to_pylist()]])


def new_reader(store: Store, share: str) -> Reader:
    token = store.cli_json("share", "token", "create", f"it/{share}")[0]["profile"]["bearerToken"]
    return Reader(store.endpoint, share, token, store.home)


def sharing_lists(reader: Reader, table: str, agent: str) -> dict[str, Any]:
    """Returns the table's id, and each version's files in Spark's order, as their rows. A refused version has no entry."""
    found: dict[str, Any] = {"lists": {}}
    for kind, query in stream_queries(table).items():
        response = reader.ask(table, agent=agent, **query)
        if response.ok:
            lines = [json.loads(line) for line in response.text.splitlines()]
            files = sorted((line[key] for line in lines for key in ("file", "add") if key in line), key=lambda file: file["id"])
            found["table"] = lines[1]["metaData"]["id"]
            found["lists"][kind] = [pq.read_table(io.BytesIO(requests.get(one["url"], timeout=60).content)).to_pylist() for one in files]
    return found


def iceberg_lists(reader: Reader, name: str) -> dict[str, Any]:
    """Returns the table's id, and the files that each append has added, as their rows. Spark's checkpoint has a position in those."""
    table = reader.iceberg(name)
    lists: dict[str, list[Rows]] = {}
    for snapshot in reversed(list(ancestors_of(table.current_snapshot(), table.metadata))):
        if snapshot.summary.operation.value != "append":
            continue
        files = lists[str(snapshot.snapshot_id)] = []
        for manifest in snapshot.manifests(table.io):
            for entry in manifest.fetch_manifest_entry(table.io) if manifest.added_snapshot_id == snapshot.snapshot_id else []:
                with table.io.new_input(entry.data_file.file_path).open() as file:
                    files.append(pq.read_table(file).to_pylist())
    return {"table": str(table.metadata.table_uuid), "lists": lists}


def stream_lists(store: Store, tokens: dict[str, str]) -> dict[str, Any]:
    """Lists the versions for every share, table and kind of client."""
    found: dict[str, Any] = {}
    for share, token in tokens.items():
        reader = Reader(store.endpoint, share, token, store.home)
        for table in TABLES:
            found |= {f"{share}.{table} by {client}": sharing_lists(reader, table, agent) for client, agent in AGENTS.items()}
            found[f"{share}.{table} at the Iceberg endpoint"] = iceberg_lists(reader, table)
    return found


def write_streams(store: Store) -> dict[str, Any]:
    """Streams stop inside the first two versions. The writers then append, compact, and delete the files of those versions."""
    owner = Owner(store, scored(0), partition="region", name="paused")
    tokens = {}
    for kind, options in STREAM_SHARES.items():
        share = f"paused-{kind}"
        store.cli("share", "create", f"it/{share}", "s", "i:iceberg:paused:n:i", *options, "--history", "on")
        store.cli("share", "update", f"it/{share}", "--add", "s:d:delta:paused:d", *options, "--history", "on")
        tokens[share] = new_reader(store, share).token
    stream_lists(store, tokens)
    owner.append(scored(10))
    stopped = stream_lists(store, tokens)
    owner.append(scored(20))
    # Each chain of snapshots gets this version before the compaction.
    stream_lists(store, tokens)
    deleted = data_files(owner.iceberg())
    for path in "d", "n/i":
        store.cli("table", "optimize", f"it/paused/{path}")
    assert owner.delta().vacuum(retention_hours=0, enforce_retention_duration=False, dry_run=False)
    assert not set(deleted) & set(data_files(owner.iceberg()))
    owner.iceberg().maintenance.expire_snapshots().older_than(datetime.now(UTC)).commit()
    for uri in deleted:
        owner.iceberg().io.delete(uri)
    return {"tokens": tokens, "stopped": stopped}


def write_patches(store: Store) -> str:
    """Returns a token. Only files of 1 MiB get a patch; these are not compressed, so that they are small in the archive."""
    rows = staff().append_column("filler", [[letter * 125_000 for letter in "abcdefghi"]])
    store.cli("table", "warehouse", "create", "it/patched")
    patched = catalog(store, "patched")
    patched.create_namespace("n")
    patched.create_table("n.i", rows.schema, properties={"write.parquet.compression-codec": "uncompressed"}).append(rows)
    uncompressed = WriterProperties(compression="UNCOMPRESSED")
    write_deltalake("s3://patched/d", rows, writer_properties=uncompressed, storage_options=store.storage_options())
    store.cli("share", "create", "it/patched", "s", "i:iceberg:patched:n:i", "--mask", "mail=hash")
    store.cli("share", "update", "it/patched", "--add", "s:d:delta:patched:d", "--mask", "mail=hash")
    reader = new_reader(store, "patched")
    before = counted(store, "lakeport_sharing_rewrite_cache_bytes")
    for table in TABLES:
        assert reader.rows(table) and all(file["size"] > 1 << 20 for file in reader.lines(table))
    assert 0 < counted(store, "lakeport_sharing_rewrite_cache_bytes") - before < 1 << 20, "the cache has patches, not copies"
    return reader.token


def write_withheld(store: Store) -> str:
    """Returns a token. Only the share's memory keeps the tables `renamed` and `private__dbt_tmp` from being discovered."""
    store.cli("table", "warehouse", "create", "it/withheld")
    tables = catalog(store, "withheld")
    tables.create_namespace("n")
    for name in "open", "private", "removed":
        tables.create_table(f"n.{name}", staff().schema).append(staff())
    store.cli("share", "create", "it/withheld", "s", "*:iceberg:withheld:n")
    store.cli("share", "update", "it/withheld", "--table", "s.private", "--mask", "salary=null")
    store.cli("share", "update", "it/withheld", "--remove", "s.removed")
    tables.rename_table("n.removed", "n.renamed")
    tables.create_table("n.private__dbt_tmp", staff().schema).append(staff())
    store.cli("share", "sync", "it/withheld")
    return new_reader(store, "withheld").token


def write_erased_row(store: Store) -> str:
    """Returns a token."""
    owner = Owner(store, pa.table({"id": [1], "name": ["kept"]}), name="erased").share_history()
    store.cli("admin", "recovery-window", "set", "it/erased", "365d")
    owner.append(pa.table({"id": [2], "name": [ERASED]}))
    reader = new_reader(store, "erased")
    assert all(reader.ask(table, agent=STREAM_AGENT, startingVersion=1).ok for table in TABLES)
    owner.delete("id = 2")
    for path in "d", "n/i":
        store.cli("table", "erase-deleted", f"it/erased/{path}", "--yes")
    return reader.token


def write_erased_object(store: Store) -> str:
    """Deletes two objects, and erases one of them from the recovery window. Returns a time at which both existed."""
    s3, keys = store.s3(), ["letters/erased", "letters/kept"]
    for key in keys:
        s3.put_object(Bucket="erased", Key=key, Body=key.encode())
    before = passed_second()
    for key in keys:
        s3.delete_object(Bucket="erased", Key=key)
    store.cli("admin", "erase", "it/erased/letters/erased", "--yes")
    return before


def write_doubles(store: Store) -> str:
    """Returns a token."""
    rows = pa.table({"id": range(len(DOUBLES)), "x": DOUBLES})
    owner = Owner(store, rows[:2], name="doubles").share_history()
    owner.append(rows[2:])
    for path in "d", "n/i":
        store.cli("table", "optimize", f"it/doubles/{path}")
    assert len(owner.delta().file_uris()) == len(data_files(owner.iceberg())) == 1
    source = store.home / "doubles.csv"
    source.write_text("id,x\n" + "".join(f"{n},{x}\n" for n, x in enumerate(DOUBLES)))
    store.cli("table", "import", str(source), "it/doubles/n/imported_i")
    store.cli("table", "import", str(source), "it/doubles/imported_d", "--format", "delta")
    owner.update("--add", "s:imported_i:iceberg:doubles:n:imported_i", "--add", "s:imported_d:delta:doubles:imported_d")
    return new_reader(store, "doubles").token


@contextlib.contextmanager
def origin_of(store: Store) -> Iterator[Store]:
    """Runs the store whose tables are mirrored."""
    home = store.home / "origin"
    home.mkdir(exist_ok=True)
    with contextlib.closing(Store(home, n_drives=1, args=["--index-groups", "1"])) as origin:
        store.cli("alias", "set", "origin", origin.start().endpoint, origin.user, origin.password)
        yield origin
        assert origin.terminate() == 0


def mirror(store: Store, origin: Store) -> None:
    """Runs one round for each format."""
    store.cli("table", "mirror", "origin/mirrored/d", "it/mirrored/d")
    credentials = "--source-access-key", origin.user, "--source-secret-key", origin.password
    source = "--source-uri", f"{origin.endpoint}/_iceberg", "--source-warehouse", "mirrored", *credentials
    store.cli("table", "mirror", "origin", "it/mirrored", *source)


def write_mirror(store: Store) -> str:
    """Returns a token. The origin has a commit that the mirror lacks."""
    store.cli("table", "warehouse", "create", "it/mirrored")
    with origin_of(store) as origin:
        owner = Owner(origin, staff(), name="mirrored")
        mirror(store, origin)
        owner.append(staff(10))
    store.cli("share", "create", "it/mirrored", "s", "i:iceberg:mirrored:n:i")
    store.cli("share", "update", "it/mirrored", "--add", "s:d:delta:mirrored:d")
    return new_reader(store, "mirrored").token


def write(store: Store) -> dict[str, Any]:
    """Returns what `contents` needs to know."""
    writers = {"patched": write_patches, "withheld": write_withheld, "erased": write_erased_row, "doubles": write_doubles,
               "mirrored": write_mirror}
    tokens = {share: writer(store) for share, writer in writers.items()}
    return {"tokens": tokens, "before_erasure": write_erased_object(store), "streams": write_streams(store)}


def read_streams(store: Store, known: dict[str, Any]) -> Iterator[str]:
    """Each stream has the rows of the files that it read before it stopped, and of those from its position on."""
    for name, resumed in stream_lists(store, known["tokens"]).items():
        stopped = known["stopped"][name]
        yield f"stream of {name}: same table {stopped['table'] == resumed.get('table')}"
        for version in stopped["lists"] | resumed["lists"]:
            read = stopped["lists"].get(version, [])[:FILES_READ]
            files = read + resumed["lists"].get(version, [])[len(read):]
            rows = sorted((row for file in files for row in file), key=lambda row: row["id"])
            yield f"stream of {name}, {version}: files {[[row['id'] for row in file] for file in files]} rows {digest(rows)}"


def digest(rows: Rows) -> str:
    return hashlib.sha256(json.dumps(rows, sort_keys=True).encode()).hexdigest()[:16]


def read_shares(store: Store, tokens: dict[str, str]) -> Iterator[str]:
    for share, token in tokens.items():
        reader = Reader(store.endpoint, share, token, store.home)
        for table in shared_tables(reader):
            rows = reader.rows(table)
            yield f"{share}.{table} has ids {[row['id'] for row in rows]} rows {digest(rows)}"
    withheld = Reader(store.endpoint, "withheld", tokens["withheld"], store.home)
    yield from (f"withheld.{table} is refused with {withheld.ask(table).status_code}" for table in ("renamed", "private__dbt_tmp"))
    erased = Reader(store.endpoint, "erased", tokens["erased"], store.home)
    for table, version in ("d", 1), ("i", 2):
        is_listed = erased.ask(table, version=version).ok
        is_readable = is_listed and all(requests.get(file["url"], timeout=60).ok for file in erased.lines(table, version=version))
        yield f"erased.{table} can be read at the version with the erased row: {is_readable}"
    yield f"objects with the erased row {objects_with(ERASED, store.s3(), 'erased')}"


def read_doubles(store: Store) -> dict[str, Rows]:
    """Reads each table as its owner does."""
    found = {}
    for name, path in DOUBLE_TABLES.items():
        if path.startswith("n/"):
            found[name] = rows_of(catalog(store, "doubles").load_table(f"n.{name}").scan().to_arrow())
        else:
            found[name] = rows_of(DeltaTable(f"s3://doubles/{path}", storage_options=store.storage_options()).to_pyarrow_table())
    return found


def contents(store: Store, known: dict[str, Any]) -> Iterator[str]:
    yield from read_streams(store, known["streams"])
    yield from read_shares(store, known["tokens"])
    yield f"doubles {read_doubles(store)}"
    yield f"erasures {[(one['bucket'], one.get('prefix') or one['key']) for one in store.cli_json('admin', 'erase', 'it', '--list')]}"
