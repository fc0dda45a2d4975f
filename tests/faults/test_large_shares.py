"""A deleted row costs the copy of one file, and a dropped column none, however many files a table has."""

import io
import json
import uuid
from concurrent.futures import ThreadPoolExecutor

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import urllib3
from harness import iceberg_tables, upserts
from harness.delta_writer import DeltaWriter
from harness.featured_tables import Lake
from harness.gauges import metric
from harness.share_views import FORMATS, urls_in
from model.server import Credentials, RootClient, checked
from pyiceberg.manifest import DataFile, DataFileContent, FileFormat
from pyiceberg.typedef import Record

THREADS = 8
# The value of the deleted row and of the dropped column. Files are not compressed, so a byte search finds it.
SECRET = "not for recipients"
# The second row of the eighth file.
DELETED = 15


def rows_of_file(n):
    ids = [2 * n, 2 * n + 1]
    return pa.table({"id": ids, "name": [SECRET if one == DELETED else "kept" for one in ids], "ssn": [SECRET] * 2})


def in_parallel(function, items):
    with ThreadPoolExecutor(THREADS) as pool:
        return list(pool.map(function, items))


def write_delta(lake, client, n_files):
    table = DeltaWriter(lake.store.s3(), lake.name, "delta", rows_of_file(0).schema)

    def put(n):
        add, body = table.encode(rows_of_file(n), compression="none")
        checked(client.signed("PUT", f"/{lake.name}/delta/{add['path']}", body))
        return {"add": add}

    adds = in_parallel(put, range(n_files))
    table.commit(*adds)
    table.delete({DELETED}, [adds[DELETED // 2]["add"]["path"]])
    table.drop_column("ssn")


def write_iceberg(lake, client, n_files):
    table = lake.catalog.create_table("n.iceberg", rows_of_file(0).schema)

    def put(n):
        body, path = io.BytesIO(), f"{table.location()}/data/{uuid.uuid4()}.parquet"
        pq.write_table(iceberg_tables.with_ids(rows_of_file(n), 1, 2, 3), body, compression="none", store_schema=False)
        checked(client.signed("PUT", path.removeprefix("s3:/"), body.getvalue()))
        return DataFile.from_args(content=DataFileContent.DATA, file_path=path, file_format=FileFormat.PARQUET, partition=Record(),
                                  record_count=2, file_size_in_bytes=body.tell(), value_counts={1: 2, 2: 2, 3: 2})

    files = in_parallel(put, range(n_files))
    upserts.row_delta(table, *(files[at:at + 10_000] for at in range(0, n_files, 10_000)))
    upserts.row_delta(table, [upserts.position_deletes(table, [(files[DELETED // 2].file_path, DELETED % 2)])])
    table.update_schema().delete_column("ssn").commit()


def ids_in(response):
    """Returns the first column of a file that has no surplus."""
    assert SECRET.encode() not in checked(response).data
    rows = pq.ParquetFile(pa.BufferReader(response.data)).read(use_threads=False)
    assert rows.num_columns == 2
    return rows.column(0).to_pylist()


@pytest.mark.parametrize("n_files", [pytest.param(100, marks=pytest.mark.ci), pytest.param(100_000, marks=pytest.mark.long(400))])
@pytest.mark.parametrize(("name", "write"), [("delta", write_delta), ("iceberg", write_iceberg)], ids=["delta", "iceberg"])
def test_one_file_is_copied(make_store, name, write, n_files):
    store = make_store(n_drives=1).start()
    lake, client = Lake(store, "lake"), RootClient(store)
    client.pool = urllib3.connection_from_url(store.endpoint, timeout=90, maxsize=THREADS)
    write(lake, client, n_files)
    reader, expected = lake.share(name), [n for n in range(2 * n_files) if n != DELETED]

    def check(files):
        assert sorted(n for file in files for n in file) == expected
        assert metric(store, "lakeport_sharing_rewrites_total") == 1

    response = reader.ask("t", capabilities=FORMATS[1])
    assert response.ok and SECRET not in response.text, response.text[:1000]
    urls = [url for line in response.text.splitlines() for url in urls_in(json.loads(line))]
    check(in_parallel(lambda url: ids_in(client.send("GET", url)), urls))

    table = reader.iceberg("t")
    vended = Credentials.vended({"config": table.io.properties})
    paths = [task.file.file_path.removeprefix("s3:/") for task in table.scan().plan_files()]
    check(in_parallel(lambda path: ids_in(client.signed("GET", path, credentials=vended)), paths))
