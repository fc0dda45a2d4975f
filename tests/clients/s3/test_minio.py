"""The `minio` package: unsigned and signed streaming, its own listing and removal."""

import io
import os
import pytest

from minio import Minio

from conftest import ACCESS_KEY, ENDPOINT, SECRET_KEY

pytestmark = pytest.mark.ci


def test_objects(bucket):
    client = Minio(ENDPOINT.removeprefix("http://"), access_key=ACCESS_KEY, secret_key=SECRET_KEY, secure=False)
    assert client.bucket_exists(bucket) and not client.bucket_exists("no-such-bucket-here")
    body = os.urandom(12 * 1024 * 1024 + 5)
    client.put_object(bucket, "dir/big", io.BytesIO(body), length=-1, part_size=5 * 1024 * 1024)
    client.put_object(bucket, "dir/small", io.BytesIO(b"abc"), length=3)
    assert client.get_object(bucket, "dir/big").read() == body
    assert client.get_object(bucket, "dir/big", offset=5, length=10).read() == body[5:15]
    assert [o.object_name for o in client.list_objects(bucket, recursive=True)] == ["dir/big", "dir/small"]
    assert [o.object_name for o in client.list_objects(bucket)] == ["dir/"]
    assert client.stat_object(bucket, "dir/small").size == 3
    client.remove_object(bucket, "dir/big")
    client.remove_object(bucket, "dir/small")
    assert list(client.list_objects(bucket, recursive=True)) == []
