"""Shares below a path, behind the generated load balancers."""

import json
from http.client import HTTPConnection

import delta_sharing
import pyarrow as pa
import pytest
import requests
from deltalake import write_deltalake
from harness.balancer import Balancer
from harness.store import EXPLICIT_ROOT, free_port
from pyiceberg.catalog import load_catalog

ROWS = pa.table({"id": [1, 2], "region": ["a b", "c%2Fd"]})


@pytest.fixture
def store(own_store):
    store = own_store(args=["--trusted-proxies", "127.0.0.1/32", "--public-address", f"127.0.0.1:{free_port()}"], env=EXPLICIT_ROOT)
    store.s3().create_bucket(Bucket="data")
    write_deltalake("s3://data/t", ROWS, partition_by=["region"], storage_options=store.storage_options())
    store.cli("share", "create", "it/sales", "s", "t:delta:data:t")
    return store


@pytest.mark.parametrize("kind", ["haproxy", "nginx"])
@pytest.mark.parametrize("options", [pytest.param(["--public"], marks=pytest.mark.ci), [], ["--path-prefix", "/lake"]], ids=" ".join)
def test_recipients_read_below_a_path(store, tmp_path, request, kind, options):
    proxy = Balancer(tmp_path, kind, store, options=options)
    request.addfinalizer(proxy.close)
    public = f"{proxy.endpoint}/lake"
    if "--path-prefix" not in options:
        store.cli("admin", "config", "set", "it", "delta_sharing.endpoint", f"{public}/")
    proxy.start()
    store.cli("recipient", "create", "it/acme", "--share", "sales", "--allow-address", "127.0.0.1")
    profile = store.cli_json("recipient", "token", "create", "it/acme")[0]["profile"]
    if "--path-prefix" in options:
        profile = json.loads(json.dumps(profile).replace(f"http://{store.args[-1]}", public))
    assert profile["endpoint"] == f"{public}/_delta-sharing/v1"
    (tmp_path / "p.share").write_text(json.dumps(profile))
    frame = delta_sharing.load_as_pandas(f"{tmp_path}/p.share#sales.s.t")
    assert frame.sort_values("id").to_dict("list") == ROWS.to_pydict()

    catalog = load_catalog("shared", uri=profile["icebergEndpoint"], token=profile["bearerToken"], warehouse="sales")
    table = catalog.load_table("s.t")
    assert table.io.properties["s3.endpoint"].rstrip("/") == public
    assert table.scan().to_arrow().sort_by("id").to_pydict() == ROWS.to_pydict()

    findings = {one["check"]: one["result"] for one in store.cli_json("share", "doctor", f"{tmp_path}/p.share")}
    assert (findings["iceberg"], findings["exposure"]) == ("ok", "ok" if "--public" in options else "warning")
    assert [proxy.get(f"{path}/_lakeport/metrics")[0] for path in ("", "/lake")] == [403 if "--public" in options else 401] * 2
    stranger = HTTPConnection("127.0.0.1", proxy.port, source_address=("127.0.0.2", 0))
    forged = {"Authorization": f"Bearer {profile['bearerToken']}", "X-Forwarded-For": "127.0.0.1"}
    stranger.request("GET", "/lake/_delta-sharing/v1/shares", headers=forged)
    assert b"may not connect from 127.0.0.2" in stranger.getresponse().read()


def test_a_prefix_gives_a_presigned_url_no_second_reading(store):
    s3 = store.s3(signature_version="s3v4")
    s3.put_object(Bucket="data", Key="private", Body=b"x")
    url = s3.generate_presigned_url("get_object", {"Bucket": "lake", "Key": "data/private"})
    response = requests.get(url.replace("/lake/", "/", 1), headers={"X-Forwarded-Prefix": "/lake"}, timeout=60)
    assert "SignatureDoesNotMatch" in response.text
