"""ClickHouse deletes its data files when a Delta commit gets no answer. The writers' matrix shows that with ClickHouse itself."""

import pyarrow as pa
import pytest
from botocore.exceptions import ClientError
from deltalake import write_deltalake
from harness.store import Store

pytestmark = pytest.mark.ci


def test_clickhouse_cannot_delete_the_data_files_of_a_delta_table(tmp_path):
    store = Store(tmp_path, n_drives=1).start()
    try:
        s3, clickhouse = store.s3(), store.s3(user_agent="ClickHouse 26.12.1.1")
        s3.create_bucket(Bucket="lake")
        write_deltalake("s3://lake/t", pa.table({"id": [1]}), storage_options=store.storage_options())
        # No commit names these yet, but one may still arrive.
        data = ["t/late.parquet", "t/day=1/site=a/late.parquet"]
        others = ["t/notes.csv", "t/exports/a.parquet", "t2/a.parquet", "day=1/a.parquet"]
        for key in data + others:
            s3.put_object(Bucket="lake", Key=key, Body=b"x")

        with pytest.raises(ClientError, match=r"AccessDenied.*lakeport table vacuum"):
            clickhouse.delete_object(Bucket="lake", Key=data[0])
        done = clickhouse.delete_objects(Bucket="lake", Delete={"Objects": [{"Key": key} for key in data + others]})
        assert [one["Key"] for one in done["Errors"]] == data and [one["Key"] for one in done["Deleted"]] == others

        for key in data:
            s3.delete_object(Bucket="lake", Key=key)
        store.cli("rm", "--recursive", "--yes", "it/lake/t")
        assert "Contents" not in s3.list_objects_v2(Bucket="lake")
    finally:
        store.close()
