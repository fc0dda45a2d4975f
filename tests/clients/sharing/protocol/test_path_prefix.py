"""Shares below a path, behind nginx with the configuration from the manual."""

import json
import re
from pathlib import Path

import delta_sharing
import pyarrow as pa
import pytest
import requests
from deltalake import write_deltalake
from harness.balancer import Balancer
from harness.store import wait_for
from pyiceberg.catalog import load_catalog

MANUAL = Path(__file__).parents[4] / "docs/operations/balancer.md"
ROWS = pa.table({"id": [1, 2], "region": ["a b", "c%2Fd"]})


class PrefixProxy(Balancer):
    def configuration(self):
        location = re.search(r"## Shares below a path.*?```nginx\n(.*?)```", MANUAL.read_text(), re.S)[1]
        return (f"upstream lakeport {{ server 127.0.0.1:{self.node.port}; }}\n"
                f"server {{ listen 127.0.0.1:{self.port}; access_log off; location / {{ return 404; }}\n{location}}}")

    def is_ready(self):
        return self.get("/lake/_lakeport/health/ready")[0] == 200


@pytest.fixture
def published(own_store, tmp_path):
    store = own_store(args=["--trusted-proxies", "127.0.0.1/32"])
    store.s3().create_bucket(Bucket="data")
    write_deltalake("s3://data/t", ROWS, partition_by=["region"], storage_options=store.storage_options())
    store.cli("share", "create", "it/sales", "s", "t:delta:data:t")
    (tmp_path / "nginx").mkdir()
    proxy = PrefixProxy(tmp_path / "nginx", "nginx", store)
    proxy.spawn()
    wait_for(proxy.is_ready, "nginx answers")
    yield store, f"{proxy.endpoint}/lake"
    proxy.close()


@pytest.mark.ci
@pytest.mark.parametrize("source", ["header", "setting"])
def test_recipients_read_below_a_path(published, tmp_path, source):
    store, public = published
    if source == "setting":
        store.cli("admin", "config", "set", "it", "delta_sharing.endpoint", f"{public}/")
    profile = store.cli_json("share", "token", "create", "it/sales")[0]["profile"]
    if source == "header":
        profile = json.loads(json.dumps(profile).replace(store.endpoint, public))
    assert profile["endpoint"] == f"{public}/_delta-sharing/v1"
    (tmp_path / "p.share").write_text(json.dumps(profile))
    frame = delta_sharing.load_as_pandas(f"{tmp_path}/p.share#sales.s.t")
    assert frame.sort_values("id").to_dict("list") == ROWS.to_pydict()

    catalog = load_catalog("shared", uri=profile["icebergEndpoint"], token=profile["bearerToken"], warehouse="sales")
    table = catalog.load_table("s.t")
    assert table.io.properties["s3.endpoint"].rstrip("/") == public
    assert table.scan().to_arrow().sort_by("id").to_pydict() == ROWS.to_pydict()


def test_a_prefix_gives_a_presigned_url_no_second_reading(published):
    store, _ = published
    s3 = store.s3(signature_version="s3v4")
    s3.put_object(Bucket="data", Key="private", Body=b"x")
    url = s3.generate_presigned_url("get_object", {"Bucket": "lake", "Key": "data/private"})
    response = requests.get(url.replace("/lake/", "/", 1), headers={"X-Forwarded-Prefix": "/lake"}, timeout=60)
    assert "SignatureDoesNotMatch" in response.text
