"""Every file that the store writes has a footer that older readers accept, and maintenance repairs those of earlier releases.

`make readers` reads the same files with the older readers themselves.
"""

import io
import json
import math
import uuid

import pyarrow.parquet as pq
import pytest
from harness.store import Store, wait_for
from harness.written_files import KINDS, ROWS, TOTAL_ORDER, TYPE_ORDER, Lake, as_of_release_0_3, column_orders, parquet

pytestmark = pytest.mark.ci
RECORD = ".lakeport-footers.json"


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    started = Store(tmp_path_factory.mktemp("footers"), n_drives=1).start()
    yield started
    started.close()


@pytest.fixture
def lake(store):
    return Lake(store)


def as_text(rows):
    """Text tells -0 from +0, and NaN equals itself in it."""
    return repr(rows.sort_by("id").to_pydict())


def check_float_bounds(file):
    reader = pq.ParquetFile(io.BytesIO(file))
    for at, column in enumerate(reader.schema):
        chunk = reader.metadata.row_group(0).column(at)
        if column.physical_type in ("FLOAT", "DOUBLE") and chunk.is_stats_set and chunk.statistics.has_min_max:
            numbers = reader.read_row_group(0)[column.name].drop_null().to_pylist()
            assert not any(map(math.isnan, numbers))
            assert repr((chunk.statistics.min, chunk.statistics.max)) == repr((min(numbers) or -0.0, max(numbers) or 0.0))


@pytest.mark.parametrize("kind", KINDS)
def test_a_footer_has_only_the_type_defined_order(lake, kind):
    written = KINDS[kind](lake)
    [file] = written.files
    assert column_orders(file) == {TYPE_ORDER}
    if written.listed is None:
        check_float_bounds(file)
        rows = pq.read_table(io.BytesIO(file), coerce_int96_timestamp_unit="us")
        assert as_text(rows.cast(written.rows.schema)) == as_text(written.rows)


@pytest.mark.parametrize("kind", ["optimized_delta", "splice_of_our_file"])
def test_floats_keep_their_bounds_unless_they_have_nan(lake, kind):
    group = pq.read_metadata(io.BytesIO(KINDS[kind](lake).files[0])).row_group(0)
    chunks = {chunk.path_in_schema: chunk for chunk in map(group.column, range(1, 5))}
    found = {name: (chunk.statistics.has_min_max, chunk.has_column_index) for name, chunk in chunks.items()}
    assert found == {"price": (True, True), "loss": (True, True), "ratio": (False, False), "unknown": (False, False)}


def test_optimize_repairs_the_only_file_of_a_delta_table_without_changing_data(lake):
    lake.add_to_delta(f"part-00000-{uuid.uuid4()}.parquet", as_of_release_0_3(ROWS), ROWS)
    assert lake.store.cli_json("table", "optimize", lake.delta_path, "--dry-run")[0]["repairedFiles"] == 1
    assert "1 files were repaired" in lake.store.cli("table", "optimize", lake.delta_path).stdout
    actions = map(json.loads, lake.get(f"d/_delta_log/{2:020}.json").splitlines())
    changes = [(kind, action["dataChange"]) for line in actions for kind, action in line.items() if kind != "commitInfo"]
    assert changes == [("remove", False), ("add", False)]
    [again] = lake.store.cli_json("table", "optimize", lake.delta_path)
    assert (again["version"], again["repairedFiles"], lake.keys(f"d/{RECORD}")) == (None, 0, [])


def test_compaction_repairs_a_large_iceberg_file_without_changing_data(lake):
    file = as_of_release_0_3(ROWS)
    lake.add_to_iceberg(f"{uuid.uuid4()}.parquet", file, ROWS, **{"write.target-file-size-bytes": str(len(file))})
    assert "1 repaired" in lake.store.cli("table", "optimize", lake.iceberg_path).stdout
    assert "no files to compact" in lake.store.cli("table", "optimize", lake.iceberg_path).stdout
    table = lake.catalog.load_table("n.i")
    assert [snapshot.summary.operation.value for snapshot in table.snapshots()] == ["append", "replace"]
    assert as_text(table.scan().to_arrow()) == as_text(ROWS)
    assert [column_orders(file) for file in lake.iceberg_files()] == [{TYPE_ORDER}]


def test_scheduled_maintenance_repairs_a_table_that_an_earlier_release_left_complete(lake):
    lake.add_to_delta(f"part-00000-{uuid.uuid4()}.parquet", as_of_release_0_3(ROWS), ROWS)
    lake.store.cli("table", "checkpoint", lake.delta_path)
    record = {"startedMs": 1, "endedMs": 2, "checkpoint": 1, "complete": True}
    lake.s3.put_object(Bucket=lake.name, Key="d/.lakeport-maintenance.json", Body=json.dumps(record))
    lake.share(f"delta:{lake.name}:d")
    lake.store.cli("share", "update", f"it/{lake.name}", "--maintenance", "1h")
    wait_for(lambda: lake.store.cli_json("share", "maintenance", f"it/{lake.name}")[0].get("repairedFiles") == 1, "it is repaired")
    assert [column_orders(lake.get(uri)) for uri in lake.delta().file_uris()] == [{TYPE_ORDER}]


@pytest.mark.parametrize("is_delta", [True, False], ids=["delta", "iceberg"])
def test_a_sound_footer_is_read_once(store, is_delta):
    """A second table gets the record of the first, and an affected file of the same name. Only a read would notice that."""
    name, record = f"{uuid.uuid4()}.parquet", None
    for file in parquet(ROWS), as_of_release_0_3(ROWS):
        lake = Lake(store)
        (lake.add_to_delta if is_delta else lake.add_to_iceberg)(name, file, ROWS)
        location = lake.location if is_delta else lake.catalog.load_table("n.i").location()
        key = f"{location}/{RECORD}".removeprefix(f"s3://{lake.name}/")
        if record:
            lake.s3.put_object(Bucket=lake.name, Key=key, Body=record)
        assert "no files to compact" in store.cli("table", "optimize", lake.delta_path if is_delta else lake.iceberg_path).stdout
        record = lake.get(key)
        assert len(json.loads(record)["sound"]) == 1


def test_a_file_without_floats_is_repaired_for_its_column_index(lake):
    rows = ROWS.select(["id", "name"])
    lake.add_to_delta(f"part-00000-{uuid.uuid4()}.parquet", as_of_release_0_3(rows, write_page_index=True), rows)
    assert lake.store.cli_json("table", "optimize", lake.delta_path)[0]["repairedFiles"] == 1


def test_the_file_of_another_writer_is_left_alone(lake):
    file = parquet(ROWS)
    file = file[:-30] + file[-30:].replace(b"\x1c\0\0\x1c\0\0", b"\x1c\0\0\x2c\0\0", 1)
    assert TOTAL_ORDER in column_orders(file)
    lake.add_to_delta(f"{uuid.uuid4()}.parquet", file, ROWS)
    assert lake.store.cli_json("table", "optimize", lake.delta_path)[0]["version"] is None
