"""A stream that stopped inside a version on the last release gets every row once after the upgrade, or an error.

The streams are the model's stand-ins, and with `make spark-defaults` also Spark's. Without the last release's binary, they begin on
the present one.
"""

import datetime as dt
from collections import Counter
from dataclasses import dataclass, field
from types import SimpleNamespace

import pyarrow as pa
import pytest
from deltalake import write_deltalake
from harness.featured_tables import Lake, delete_positions
from harness.last_release import OLD_OR_PRESENT
from harness.store import BINARY, wait_for
from model.server import RootClient, checked
from model.streams.consumers import CONSUMERS, SCHEMA, Consumer, Stopped
from model.streams.spark import SparkStream

# Each is shared with history. Those with surplus in their files are served in another form after the upgrade.
SHARES = {"all": {}, "later": {"startVersion": "current"}, "filtered": {"rowFilter": "id >= 0"}, "masked": {"masks": {"mail": "null"}}}
KINDS = "parquet", "delta", "iceberg"
N_FILES = 4
DELETED = 1


def rows_of(first, *dropped):
    """Two rows for each partition. Readers find the id in `note`, whatever the columns are called in the files."""
    ids = range(first, first + 2 * N_FILES)
    columns = {"id": ids, "note": [f"row {n}" for n in ids], "part": [f"p{n // 2 % N_FILES}" for n in ids]}
    return pa.table(columns | {name: ["x"] * len(ids) for name in ("mail", *dropped)})


def write_tables(lake):
    """Returns a function for each table that appends rows to it."""
    def append_local_times(rows):
        rows = rows.append_column("at", [[dt.datetime(2026, 1, 1)] * len(rows)])
        write_deltalake(f"s3://{lake.name}/delta_local_times", rows, mode="append", partition_by="part",
                        storage_options=lake.store.storage_options())

    # Spark 3.5 can't stream a table whose only version is 0.
    append_local_times(rows_of(0)[:N_FILES])
    append_local_times(rows_of(0)[N_FILES:])
    clean = lake.delta("delta_clean", rows_of(0), mapping="none", partition="part", has_vectors=False)
    marked = lake.delta("delta_marked", rows_of(0, "ssn"), partition="part")
    marked.delete({DELETED})
    marked.drop_column("ssn")
    appends = {"delta_local_times": append_local_times, "delta_clean": clean.append, "delta_marked": marked.append}
    for name, dropped in ("iceberg_clean", []), ("iceberg_marked", ["ssn"]):
        table = lake.iceberg(name, rows_of(0, *dropped), "part")
        if dropped:
            delete_positions(table, {DELETED})
            table.update_schema().delete_column("ssn").commit()
        appends[name] = lambda rows, name=name: lake.catalog.load_table(f"n.{name}").append(rows)
    return appends


@dataclass
class Stream:
    consumer: Consumer
    ids: Counter = field(default_factory=Counter)
    error: str | None = None

    def run(self, batches):
        """An error ends it for good."""
        try:
            for record in [] if self.error else self.consumer.run(batches, 1 if batches else 100, crashes=bool(batches)):
                self.ids.update(int(value[4:]) for value in record.values() if str(value).startswith("row "))
        except Stopped as error:
            self.error = str(error)


def start_streams(lake, tables, share, consumer_of):
    store, client = lake.store, RootClient(lake.store)
    places = {name: {"sourceType": "delta", "bucket": lake.name, "location": name} if name.startswith("delta") else
              {"sourceType": "iceberg", "warehouse": lake.name, "namespace": "n", "table": name} for name in tables}
    entries = [{"name": name, "options": {"history": True} | SHARES[share]} | place for name, place in places.items()]
    checked(client.admin("POST", "/shares", {"name": "pipeline", "schemas": [{"name": SCHEMA, "tables": entries}]}))
    token = checked(client.admin("POST", "/shares/pipeline/tokens", {})).json()["token"]
    client.endpoint = store.endpoint
    world = SimpleNamespace(server=client, sites=[store], seed=0, downloads={}, counts=Counter(),
                            report=lambda kind, detail: pytest.fail(f"{kind}: {detail}"))
    return {(name, kind): Stream(consumer_of(kind)(world, kind, name, token)) for name in tables for kind in KINDS}


def stand_in(kind):
    return CONSUMERS[kind]


def spark(kind):
    pytest.importorskip("pyspark", reason="needs PySpark: make spark-defaults")
    return SparkStream


@pytest.mark.release_only("test_upgrade.py compares the lists of streams")
@pytest.mark.timeout(1200)
@pytest.mark.parametrize("share", SHARES)
@pytest.mark.parametrize("consumer_of", [stand_in, spark])
def test_a_stream_goes_on_or_gets_an_error(make_store, consumer_of, share):
    store = make_store(n_drives=1)
    store.binary = OLD_OR_PRESENT
    lake = Lake(store.start(), "lake")

    def levels():
        info = store.cli_json("admin", "cluster", "info", "it")[0]
        return info["featureLevel"], info["nodes"][0]["featureLevel"]

    store.cli("admin", "config", "set", "it", "feature_level.hold", str(levels()[0]))
    appends = write_tables(lake)
    streams = start_streams(lake, appends, share, consumer_of)

    def run(batches):
        for stream in streams.values():
            stream.run(batches)

    run(1)
    # The last release refuses some clients.
    streams = {key: stream for key, stream in streams.items() if not stream.error}
    assert all((name, kind) in streams for name in ("delta_clean", "iceberg_clean") for kind in KINDS)
    assert store.terminate() == 0
    store.binary = BINARY
    store.start()
    run(1)
    store.cli("admin", "config", "reset", "it", "feature_level.hold")
    wait_for(lambda: len(set(levels())) == 1, "the feature level has risen")
    for append in appends.values():
        append(rows_of(2 * N_FILES))
    run(None)

    print({key: stream.error for key, stream in streams.items() if stream.error})
    for (name, kind), stream in streams.items():
        # An Iceberg stream of all history begins at the snapshot before the delete.
        optional = {DELETED} if name.endswith("marked") else set()
        assert max(stream.ids.values(), default=1) == 1, (name, kind, stream)
        assert kind == "iceberg" or not optional & stream.ids.keys(), (name, kind, stream)
        if not stream.error or name.endswith("clean"):
            assert (stream.error, stream.ids.keys() | optional) == (None, set(range(4 * N_FILES))), (name, kind)
