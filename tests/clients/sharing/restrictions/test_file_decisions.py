"""Only the files that a query needs are copied, and only their columns that change. DuckDB is the oracle."""

import datetime as dt
import io
import json
import random
import re
import signal
import time
import zlib
from concurrent.futures import ThreadPoolExecutor

import duckdb
import polars
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import requests
from deltalake import WriterProperties, convert_to_deltalake, write_deltalake
from harness.delta_fixture import put_commit
from harness.gauges import metric
from harness.movable_clock import MovableClock
from harness.rule_owner import TABLES, Owner, counted
from harness.rule_readers import data_files, oracle, redacted, vended
from harness.store import Store, wait_for
from pyiceberg.transforms import BucketTransform, DayTransform, TruncateTransform
from pyiceberg.types import StringType

from sharing.streams.test_share_continuity import rows

START = dt.datetime(2026, 1, 1, tzinfo=dt.UTC)
# Longer than any writer's bounds.
PREFIX = "p" * 70
CONDITIONS = ["id >= {id}", "id < {id}", "NOT (id BETWEEN {id} AND {id})", "n >= 0", "n IS NOT NULL", "x < 1000000",
              "ts >= '{ts}'", "ts <= '{ts}'", "text <= '{text}'", "text > '{text}'", "kind IN ('k0', 'k1', 'k2')", "kind <> 'k1'",
              "(id > {id} OR n = NULL)", "(kind = 'k2' OR id < {id})"]


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    started = Store(tmp_path_factory.mktemp("decisions"), n_drives=1).start()
    yield started
    started.close()


@pytest.fixture
def unstarted(tmp_path):
    made = Store(tmp_path, n_drives=1)
    yield made
    made.close()


def copies(store):
    return counted(store, "lakeport_sharing_rewrites_total")


def download(files):
    contents = [requests.get(file["url"]).content for file in files]
    assert list(map(len, contents)) == [file["size"] for file in files]
    return contents


def ids_in(files):
    return sorted(n for content in download(files) for n in pq.read_table(io.BytesIO(content))["id"].to_pylist())


def marker(kind, n):
    """Compression can't make one out of parts of others."""
    return f"MK{kind}{zlib.crc32(f'{kind}{n}'.encode()):08x}{n:06}"


def sorted_rows(rng, file, n_rows, noise_bytes):
    """A file has at most one null and one NaN, which its bounds don't show."""
    ids = range(file * n_rows, (file + 1) * n_rows)
    null, nan = (rng.choice([None, rng.choice(ids)]) for _ in range(2))
    return pa.table({"id": ids, "n": [None if n == null else n for n in ids], "x": [float("nan") if n == nan else n / 2 for n in ids],
                     "ts": [START + dt.timedelta(microseconds=300 * n) for n in ids], "text": [f"{PREFIX}{n:06}" for n in ids],
                     "kind": [f"k{file}"] * n_rows, "mark": [marker("row", n) for n in ids], "card": [marker("card", n) for n in ids],
                     "noise": [rng.randbytes(noise_bytes) for _ in ids]})


def write_by(writer, source, path):
    """Without compression, so that a search finds every value."""
    if writer == 0:
        pq.write_table(source, path, compression="none", row_group_size=5_000, write_page_index=True, max_rows_per_page=250)
    elif writer == 1:
        duckdb.sql(f"COPY source TO '{path}' (COMPRESSION uncompressed, ROW_GROUP_SIZE 4096)")
    elif writer == 2:
        polars.from_arrow(source).write_parquet(path, compression="uncompressed", row_group_size=5_000)
    else:
        write_deltalake(path.with_suffix(""), source, writer_properties=WriterProperties(compression="UNCOMPRESSED"))
        [path] = path.with_suffix("").glob("*.parquet")
    return path.read_bytes()


def table_of_four_writers(store, rng, tmp_path, n_rows, noise_bytes):
    parts = [sorted_rows(rng, file, n_rows, noise_bytes) for file in range(4)]
    owner, s3 = Owner(store, parts[0].slice(0, 0)), store.s3()
    folder = owner.iceberg().location()
    for file, writer in enumerate(rng.sample(range(4), 4)):
        (local := tmp_path / str(file)).mkdir()
        content = write_by(writer, parts[file], tmp_path / f"written{file}.parquet")
        for prefix in "d", folder.split("/", 3)[3]:
            s3.put_object(Bucket=owner.name, Key=f"{prefix}/{file}.parquet", Body=content)
        # For its statistics. delta-rs can't merge the Arrow schemas of several writers.
        (local / f"{file}.parquet").write_bytes(content)
        convert_to_deltalake(local)
        actions = map(json.loads, (local / f"_delta_log/{0:020}.json").read_text().splitlines())
        put_commit(s3, owner.name, "d", file + 1, [action for action in actions if "add" in action])
    owner.iceberg().add_files([f"{folder}/{file}.parquet" for file in range(4)])
    return owner.share(), pa.concat_tables(parts)


@pytest.mark.parametrize("seed", [pytest.param(0, marks=pytest.mark.ci), *range(1, 8)])
def test_files_of_four_writers_give_the_rows_of_duckdb_and_no_withheld_byte(store, tmp_path, seed):
    # Large enough to be spliced. Only a file of several batches is decided by its footer.
    rng, (n_rows, noise_bytes) = random.Random(seed), [(40, 30_000), (12_000, 100)][seed % 2]
    owner, source = table_of_four_writers(store, rng, tmp_path, n_rows, noise_bytes)
    reader, markers = owner.recipient(), {text.encode() for name in ("mark", "card") for text in source[name].to_pylist()}

    def condition(template):
        return template.format(**source.slice(rng.randrange(1, 4) * n_rows + rng.choice([-2, -1, 0, 1]), 1).to_pylist()[0])

    for turn, template in enumerate(rng.sample(CONDITIONS, 6)):
        where = " AND ".join(map(condition, [template, *rng.sample(CONDITIONS, rng.randrange(2))]))
        mask, excluded, columns = [("off", "", "*"), ("redact", "", f"* REPLACE ({redacted('card')} AS card)"),
                                   ("off", "card", "* EXCLUDE card")][turn % 3]
        owner.update("--row-filter", where, "--mask", f"card={mask}", "--exclude-columns", excluded)
        with duckdb.connect() as db:
            # DuckDB would let Arrow evaluate the filter, which orders NaN differently.
            db.execute(f"CREATE TABLE stored AS FROM source; CREATE TABLE expected AS SELECT {columns} FROM stored WHERE {where}")
            allowed = {marker(kind, n).encode() for (n,) in db.sql("SELECT id FROM expected").fetchall()
                       for kind in ["row", *["card"] * (columns == "*")]}
            for table in TABLES:
                loaded = reader.iceberg(table)
                of_iceberg = [loaded.io.new_input(uri).open().read() for uri in data_files(loaded)]
                for contents in download(reader.lines(table)), of_iceberg:
                    db.execute("CREATE OR REPLACE TABLE served AS FROM expected LIMIT 0")
                    for content in contents:
                        # DuckDB caches a file by its name, size and second of modification.
                        (path := tmp_path / f"served{zlib.crc32(content)}").write_bytes(content)
                        db.execute(f"INSERT INTO served BY NAME FROM read_parquet('{path}')")
                        assert set(re.findall(rb"MK(?:row|card)[0-9a-f]{14}", content)) & markers <= allowed, (table, where)
                    different = "(FROM served EXCEPT ALL FROM expected) UNION ALL (FROM expected EXCEPT ALL FROM served)"
                    assert db.sql(f"SELECT id FROM ({different}) LIMIT 5").fetchall() == [], (table, where, columns)


@pytest.mark.ci
def test_hints_give_the_same_response_whether_or_not_they_prune_before_copying(store):
    rng = random.Random(1)
    parts = [sorted_rows(rng, file, 8, 1) for file in range(4)]
    owner = Owner(store, parts[0])
    for part in parts[1:]:
        owner.append(part)
    reader = owner.share_history("--row-filter", "mark LIKE '%1' OR mark LIKE '%9' AND id < 10", "--prune-before-copy", "on").recipient()
    before = copies(store)
    assert [ids_in(reader.lines(table, predicateHints=["id < 3"])) for table in TABLES] == [[1], [1]]
    assert copies(store) - before == 2
    hints = [template.format(**row) for template in CONDITIONS for row in rng.sample(pa.concat_tables(parts).to_pylist(), 2)]

    def responses():
        return [sorted(file["id"] for file in reader.lines(table, version=3, predicateHints=[hint])) for table in TABLES for hint in hints]

    pruned = responses()
    owner.update("--prune-before-copy", "off")
    assert responses() == pruned and owner.info()["pruneBeforeCopy"] is False
    owner.update("--row-filter", "mark LIKE '%2'")
    before = copies(store)
    assert ids_in(reader.lines("d", predicateHints=["id < 3"])) == [2] and copies(store) - before == 4


@pytest.mark.ci
@pytest.mark.parametrize("n_rows", [3, 30_000])
@pytest.mark.parametrize("withheld", [None, -1])
def test_wrong_statistics_in_the_log_expose_no_row(store, n_rows, withheld):
    source = pa.table({"id": [*range(n_rows), withheld]})
    owner, content = Owner(store, source.slice(0, 0)), io.BytesIO()
    pq.write_table(source, content)
    store.s3().put_object(Bucket=owner.name, Key="d/f.parquet", Body=content.getvalue())
    stats = {"numRecords": n_rows + 1, "minValues": {"id": 0}, "maxValues": {"id": n_rows}, "nullCount": {"id": 0}}
    add = {"path": "f.parquet", "size": content.tell(), "partitionValues": {}, "modificationTime": 1, "dataChange": True}
    put_commit(store.s3(), owner.name, "d", 1, [{"add": add | {"stats": json.dumps(stats)}}])
    assert ids_in(owner.share("--row-filter", "id >= 0").recipient().lines("d")) == list(range(n_rows))


@pytest.mark.parametrize(("column", "transform", "where", "n_copies"), [
    pytest.param("ts", DayTransform(), "ts >= '2026-01-03 00:00:00'", 0, marks=pytest.mark.ci),
    ("ts", DayTransform(), "ts > '2026-01-03 00:00:00'", 1), ("id", TruncateTransform(4), "id < 8", 1),
    ("id", BucketTransform(3), "id = 5", 1), ("text", BucketTransform(3), "text = 'b5'", 1),
    ("text", TruncateTransform(1), "text > 'c9'", 1)])
def test_transforms_decide_files_without_statistics(store, column, transform, where, n_copies):
    source = pa.Table.from_pylist([{"id": n, "ts": START + dt.timedelta(hours=6 * n), "text": f"{'abcd'[n // 4]}{n}"} for n in range(16)])
    owner = Owner(store, source.slice(0, 0))
    with owner.iceberg().transaction() as transaction:
        transaction.set_properties({"write.metadata.metrics.default": "none"}).update_spec().add_field(column, transform).commit()
    owner.iceberg().append(source)
    reader, before = owner.share("--row-filter", where).recipient(), copies(store)
    assert ids_in(reader.lines("i")) == [row["id"] for row in oracle(source, f"FROM source WHERE {where}")]
    assert copies(store) - before == n_copies


def evict(store):
    store.cli("admin", "config", "set", "it", "delta_sharing.rewrite_cache_size", "64KiB")
    wait_for(lambda: metric(store, "lakeport_sharing_rewrite_cache_bytes") <= 64 << 10, "the copies are evicted")
    store.cli("admin", "config", "set", "it", "delta_sharing.rewrite_cache_size", "1GiB")


@pytest.mark.ci
def test_copies_outlast_a_new_column_and_another_decided_condition(store):
    owner = Owner(store, rows(range(8))).share("--row-filter", "id <> 3 AND day >= current_date - 30")
    reader = owner.recipient()
    expected, before = [reader.ids(table) for table in TABLES], copies(store)
    owner.update("--row-filter", "part < 9 AND id <> 3")
    write_deltalake(owner.delta(), rows([50]).append_column("new", pa.array(["a"])), mode="append", schema_mode="merge")
    owner.iceberg().update_schema().add_column("new", StringType()).commit()
    assert [reader.ids(table) for table in TABLES] == expected == [[0, 1, 2, 4, 5, 6, 7]] * 2
    assert copies(store) == before and {row["new"] for table in TABLES for row in reader.duckdb(table)} == {None}


@pytest.mark.parametrize("encryption", [pytest.param("off", marks=pytest.mark.ci), "sse-s3"])
def test_a_mask_writes_only_its_column_also_after_an_eviction(unstarted, encryption):
    unstarted.start().cli("admin", "config", "set", "it", "encryption.default", encryption)
    source = sorted_rows(random.Random(1), 0, 30_000, 100).select(["id", "card", "noise", "kind"])
    owner = Owner(unstarted, source, "kind").share("--mask", "card=hash", "--mask", "kind=null")
    reader = owner.recipient("r", "first=0")
    [content] = download(reader.lines("d"))
    served, group = pq.read_table(io.BytesIO(content)), pq.read_metadata(io.BytesIO(content)).row_group(0)
    assert served.select(["id", "noise"]).to_pylist() == source.select(["id", "noise"]).to_pylist()
    assert served["kind"].null_count == len(set(served["card"].to_pylist())) == 30_000 and b"MKcard" not in content
    assert counted(unstarted, "lakeport_sharing_rewritten_bytes_total") < 1.01 * group.column(1).total_compressed_size
    assert all(group.column(n).has_column_index and group.column(n).has_offset_index for n in range(3))
    # The second filter finds the entry of the first, which has no value for its parameter.
    for where in "id >= 0", "id >= current_recipient('first')":
        owner.update("--row-filter", where)
        files = reader.lines("d")
    assert copies(unstarted) == 2
    evict(unstarted)
    unstarted.restart()
    assert download(files) == [content]
    assert reader.rows("d") == reader.rows("i") == reader.polars("d") == served.to_pylist()


def test_a_long_query_shows_its_progress_and_gets_fresh_urls(unstarted):
    clock, numbers = MovableClock(unstarted), pa.array(range(6_000_000))
    owner = Owner(unstarted.start(), pa.table({"id": [0], "card": ["a"]})).share("--mask", "card=hash")
    write_deltalake(owner.delta(), pa.table({"id": numbers, "card": numbers.cast(pa.string())}), mode="append")
    with ThreadPoolExecutor(1) as pool:
        query = pool.submit(owner.recipient().lines, "d")
        wait_for(lambda: copies(unstarted), "the small file is copied")
        # A query is shown once it has taken a second.
        unstarted.process.send_signal(signal.SIGSTOP)
        time.sleep(1)
        unstarted.process.send_signal(signal.SIGCONT)
        assert "Copying: s.d for Delta Sharing clients" in unstarted.cli("share", "info", owner.path).stdout
        clock.move(seconds=3_700)
    assert [requests.get(file["url"], headers={"Range": "bytes=0-3"}).content for file in query.result()] == [b"PAR1"] * 2


def test_an_iceberg_client_is_told_to_retry_before_its_time_out_and_the_work_goes_on(unstarted):
    numbers = pa.array(range(4_000_000))
    owner = Owner(unstarted.start(), pa.table({"id": [0], "card": ["a"]})).share("--mask", "card=hash")
    owner.iceberg().append(pa.table({"id": numbers, "card": numbers.cast(pa.string())}))
    loaded = owner.recipient().iceberg("i")
    s3, statuses = vended(loaded), []
    s3.meta.events.register("response-received", lambda response_dict, **_: statuses.append(response_dict["status_code"]))
    bucket, key = loaded.current_snapshot().manifest_list.removeprefix("s3://").split("/", 1)
    with ThreadPoolExecutor(1) as pool:
        request = pool.submit(s3.get_object, Bucket=bucket, Key=key)
        wait_for(lambda: copies(unstarted), "the small file is copied")
        unstarted.process.send_signal(signal.SIGSTOP)
        time.sleep(20)
        unstarted.process.send_signal(signal.SIGCONT)
    assert request.result() and (statuses[0], statuses[-1]) == (503, 200)
    assert len(loaded.scan(selected_fields=("id",)).to_arrow()) == 1 + len(numbers) and copies(unstarted) == 2


def test_preparing_covers_iceberg_clients(unstarted):
    owner = Owner(unstarted.start(), rows(range(8))).share("--row-filter", "id <> current_recipient('n')")
    reader = owner.recipient("r", "n=3")
    unstarted.cli("admin", "config", "set", "it", "delta_sharing.prepare_copies", "*")
    wait_for(lambda: counted(unstarted, 'lakeport_sharing_prepared_iceberg_versions_total{result="ok"}') == 2, "both tables are prepared")
    assert copies(unstarted) == 4
    assert [reader.ids(table) for table in TABLES] == [[0, 1, 2, 4, 5, 6, 7]] * 2 and copies(unstarted) == 4
