"""s3fs and pyarrow's own S3 file system: datasets in place."""

import pandas as pd
import pyarrow as pa
import pyarrow.dataset as ds
import pyarrow.fs
import pyarrow.parquet as pq
import s3fs
import pytest

from conftest import ACCESS_KEY, ENDPOINT, SECRET_KEY

pytestmark = pytest.mark.ci


def test_s3fs(bucket):
    fs = s3fs.S3FileSystem(key=ACCESS_KEY, secret=SECRET_KEY, endpoint_url=ENDPOINT, skip_instance_cache=True)
    with fs.open(f"{bucket}/dir/a.txt", "wb") as f:
        f.write(b"x" * 7_000_000)
    assert fs.info(f"{bucket}/dir/a.txt")["size"] == 7_000_000
    assert fs.cat_file(f"{bucket}/dir/a.txt", start=5, end=9) == b"xxxx"
    fs.copy(f"{bucket}/dir/a.txt", f"{bucket}/dir/b.txt")
    assert sorted(fs.ls(f"{bucket}/dir")) == [f"{bucket}/dir/a.txt", f"{bucket}/dir/b.txt"]
    frame = pd.DataFrame({"a": range(1000)})
    frame.to_parquet(f"s3://{bucket}/t.parquet", storage_options={
        "key": ACCESS_KEY, "secret": SECRET_KEY, "client_kwargs": {"endpoint_url": ENDPOINT}})
    assert fs.exists(f"{bucket}/t.parquet")
    fs.rm(f"{bucket}/dir", recursive=True)
    assert not fs.exists(f"{bucket}/dir/a.txt")


def test_pyarrow(bucket):
    fs = pa.fs.S3FileSystem(access_key=ACCESS_KEY, secret_key=SECRET_KEY, scheme="http",
                            endpoint_override=ENDPOINT.removeprefix("http://"), region="us-east-1")
    table = pa.table({"n": list(range(100_000)), "p": [i % 3 for i in range(100_000)]})
    ds.write_dataset(table, f"{bucket}/set", filesystem=fs, format="parquet", partitioning=["p"],
                     partitioning_flavor="hive")
    back = ds.dataset(f"{bucket}/set", filesystem=fs, partitioning="hive").to_table(filter=ds.field("p") == 1)
    assert back.num_rows == sum(1 for i in range(100_000) if i % 3 == 1)
    pq.write_table(table, f"{bucket}/one.parquet", filesystem=fs)
    assert pq.read_table(f"{bucket}/one.parquet", filesystem=fs, columns=["n"]).num_rows == 100_000
