"""DuckDB over presigned data-file URLs, and over S3 itself."""

import pyarrow as pa
import pytest
import requests
from deltalake import write_deltalake

from harness import duck
from conftest import ACCESS_KEY, ENDPOINT, SECRET_KEY

pytestmark = pytest.mark.ci


@pytest.fixture
def db():
    return duck.connect()


def test_presigned_urls(db, shared, bucket, storage_options):
    for n in range(3):
        write_deltalake(f"s3://{bucket}/t", pa.table({"n": list(range(n * 1000, n * 1000 + 1000))}), mode="append",
                        storage_options=storage_options)
    profile = shared(f"t:delta:{bucket}:t")
    answer = requests.post(profile.url(f"shares/{profile.share}/schemas/s/tables/t/query"), json={}, headers=profile.headers())
    import json
    urls = [json.loads(line)["file"]["url"] for line in answer.text.splitlines() if '"file"' in line]
    assert db.execute("SELECT count(*), sum(n) FROM read_parquet(?)", [urls]).fetchone() == (3000, sum(range(3000)))


def test_s3(db, bucket):
    db.execute(f"""CREATE SECRET (TYPE s3, KEY_ID '{ACCESS_KEY}', SECRET '{SECRET_KEY}', URL_STYLE 'path', USE_SSL false,
                   ENDPOINT '{ENDPOINT.removeprefix("http://")}', REGION 'us-east-1')""")
    db.execute(f"COPY (SELECT range AS n, range % 4 AS p FROM range(100000)) TO 's3://{bucket}/d' (FORMAT parquet, PARTITION_BY (p))")
    rows = db.execute(f"SELECT p, count(*) FROM read_parquet('s3://{bucket}/d/*/*.parquet', hive_partitioning = true) GROUP BY p ORDER BY p")
    assert rows.fetchall() == [(n, 25000) for n in range(4)]
