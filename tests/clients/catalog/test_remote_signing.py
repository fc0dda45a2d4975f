"""Remote signing: the catalog signs each S3 request, and a signature allows what vended credentials would."""

import pyarrow as pa
import pytest
import requests
from aiobotocore.session import AioSession
from botocore import UNSIGNED
from conftest import ACCESS_KEY, ENDPOINT, SECRET_KEY
from pyiceberg.catalog import load_catalog
from pyiceberg.io import fsspec
from s3fs import S3FileSystem

pytestmark = pytest.mark.ci

URI = f"{ENDPOINT}/_iceberg"
ROWS = pa.table({"id": [1, 2], "site": ["a b+c", "é=%"]})


def connect(warehouse, credential):
    header = {"header.X-Iceberg-Access-Delegation": "remote-signing"}
    return load_catalog("lake", type="rest", uri=URI, warehouse=warehouse, credential=credential, **header)


@pytest.fixture(scope="module")
def catalog(warehouse):
    catalog = connect(warehouse, f"{ACCESS_KEY}:{SECRET_KEY}")
    catalog.create_namespace("n")
    return catalog


def send(table, method, location, headers=None, body=None):
    """Has a request signed and sends it, as the Java client does: its own headers replace the signer's."""
    own = {"User-Agent": "sdk", "amz-sdk-request": "attempt=1"} | (headers or {})
    request = {"method": method, "region": "eu-west-1", "provider": "s3", "uri": location.replace("s3://", f"{ENDPOINT}/"),
               "headers": {name: [value] for name, value in own.items()}, "properties": {}}
    signed = table.catalog._session.post(f"{URI}/{table.config['signer.endpoint']}", json=request, timeout=30)
    assert signed.ok, signed.text
    added = {name: ",".join(values) for name, values in signed.json()["headers"].items()}
    return requests.request(method, signed.json()["uri"], headers=added | own, data=body, timeout=30)


def signing_file_system(properties):
    """PyIceberg's own signer, on the session. PyIceberg puts it on one client, which s3fs 2026.2.0 discards."""
    session = AioSession()
    session.register("before-sign.s3", fsspec.SIGNERS[properties["s3.signer"]](properties))
    client = {"endpoint_url": properties["s3.endpoint"], "region_name": properties["client.region"]}
    return S3FileSystem(session=session, client_kwargs=client, config_kwargs={"signature_version": UNSIGNED}, skip_instance_cache=True)


def test_pyiceberg_writes_and_reads_without_credentials(catalog, monkeypatch):
    monkeypatch.setitem(fsspec.SCHEME_TO_FS, "s3", signing_file_system)
    with catalog.create_table_transaction("n.staged", ROWS.schema) as staged:
        staged.append(ROWS)
    table = catalog.load_table("n.staged")
    assert not [name for name in table.io.properties if name.startswith(("s3.secret", "s3.session"))]
    table.update_spec().add_identity("site").commit()
    table.append(ROWS)
    assert sorted(table.scan().to_arrow()["site"].to_pylist()) == sorted(ROWS["site"].to_pylist() * 2)


def test_a_signature_is_good_in_the_table_alone(catalog, warehouse):
    table, other = catalog.create_table("n.own", ROWS.schema), catalog.create_table("n.other", ROWS.schema)
    own, folder = f"{table.location()}/data/a%20b", table.location().removeprefix(f"s3://{warehouse}/")
    assert send(table, "PUT", own, {"x-amz-meta-note": "a  b"}, b"rows").status_code == 200
    assert send(table, "GET", own, {"Range": "bytes=1-2"}).content == b"ow"
    assert send(table, "GET", f"s3://{warehouse}?list-type=2&prefix={folder}%2F").status_code == 200
    for method, location, headers in [
        ("GET", other.metadata_location, None),
        ("PUT", f"s3://{warehouse}/elsewhere", None),
        ("PUT", f"{own}2", {"x-amz-copy-source": other.metadata_location.removeprefix("s3://")}),
        ("DELETE", other.metadata_location, None),
        ("GET", f"s3://{warehouse}?list-type=2", None),
        ("GET", f"s3://{warehouse}?policy", None),
    ]:
        assert send(table, method, location, headers).status_code == 403, (method, location)
    assert send(table, "DELETE", own).status_code == 204


def test_a_reader_gets_no_write_signed(catalog, warehouse, cli):
    catalog.create_table("n.read", ROWS.schema)
    cli("admin", "user", "create", "it", "signing-reader", "--policy", "tablesReadOnly")
    key = cli.json("admin", "key", "create", "it", "signing-reader")[0]
    table = connect(warehouse, f"{key['accessKey']}:{key['secretKey']}").load_table("n.read")
    assert send(table, "GET", table.metadata_location).status_code == 200
    assert send(table, "PUT", f"{table.location()}/data/new", body=b"x").status_code == 403
    assert send(table, "DELETE", table.metadata_location).status_code == 403
