"""A client that disconnects to seek costs few drive reads, and one that reads on gets every byte."""

import http.client
import io
import socket
import time
from contextlib import closing
from urllib.parse import urlsplit

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import requests
from harness.content import body_of
from harness.gauges import metric
from harness.share_views import Log, Shared, field
from harness.store import Store

MIB = 1 << 20
VIEWS = {"shared": (), "columns": ("--columns", "blob"), "filter": ("--row-filter", "id > 0")}
BLOBS = [body_of(f"blob/{n}", 4096) for n in range(3_000)]
# A client that pauses for so long has filled all buffers.
PAUSE_S = 0.3
# Every read looks in the block cache first, so this also counts those that are cancelled.
READ_BYTES = "lakeport_block_cache_read_bytes_total"


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    with closing(Store(tmp_path_factory.mktemp("store"), n_drives=1, args=["--block-cache", "16MiB"])) as store:
        store.start().s3().create_bucket(Bucket="plain")
        store.s3().create_bucket(Bucket="encrypted")
        rules = {"Rules": [{"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}]}
        store.s3().put_bucket_encryption(Bucket="encrypted", ServerSideEncryptionConfiguration=rules)
        yield store


def url_of(store, folder, bucket, view):
    log = Log(store.s3(), bucket, [])
    file = log.file(pa.table({"id": range(len(BLOBS)), "blob": BLOBS}))
    log.commit(log.metadata([field("id", "long"), field("blob", "binary")]), {"add": file})
    if view == "s3":
        return store.s3().generate_presigned_url("get_object", {"Bucket": bucket, "Key": f"{log.prefix}/{file['path']}"})
    return Shared(lambda *args: store.cli(*args).stdout, folder, log.source, *VIEWS[view]).files()[0]["url"]


def peek(url, headers):
    parts = urlsplit(url)
    with closing(http.client.HTTPConnection(parts.netloc, timeout=60)) as connection:
        # A receive buffer that the kernel tunes can grow past a mebibyte, and the server can't tell it from a client that reads.
        connection.connect()
        connection.sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 128 << 10)
        connection.request("GET", f"{parts.path}?{parts.query}", headers=headers)
        with connection.getresponse() as response:
            data = response.read(65_536)
            time.sleep(PAUSE_S)
            return data


@pytest.mark.parametrize("bucket, view", [
    pytest.param(bucket, view, marks=[pytest.mark.ci] if (bucket, view) == ("plain", "shared") else [])
    for bucket in ("plain", "encrypted") for view in ("s3", *VIEWS)])
def test_a_seek_reads_at_most_one_mebibyte(store, tmp_path, bucket, view):
    url = url_of(store, tmp_path, bucket, view)
    whole = requests.get(url, timeout=60).content
    assert pq.read_table(io.BytesIO(whole))["blob"].to_pylist() == BLOBS[view == "filter":]
    # As Spark, Iceberg's Java reader and pandas send them.
    seeks = [(5, {"Range": f"bytes=5-{len(whole) - 1}"}), (3 * MIB - 9, {"Range": f"bytes={3 * MIB - 9}-"}), *[(0, {})] * (view != "s3")]
    for start, headers in seeks:
        before = metric(store, READ_BYTES)
        assert peek(url, headers) == whole[start:start + 65_536]
        assert 0 < metric(store, READ_BYTES) - before <= MIB, headers
        assert requests.get(url, headers=headers, timeout=60).content == whole[start:]
