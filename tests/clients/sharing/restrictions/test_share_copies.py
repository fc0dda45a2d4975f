"""Version numbers and rewritten copies follow their table, and shares are read while the store can't write."""

import io
import json
import uuid

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import requests
from deltalake import write_deltalake
from governance import catalog_of, keys
from harness.store import Store, wait_for, wipe
from pyiceberg.catalog import load_catalog

SPLICED_OR_COPIED = pytest.mark.parametrize("option", ["--columns=id", "--mask=secret=redact"])


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    store = Store(tmp_path_factory.mktemp("copies")).start()
    yield store
    store.close()


def rows(*ids):
    return pa.table({"id": pa.array(ids, pa.int64()), "secret": [uuid.uuid4().hex for _ in ids]})


class Share:
    def __init__(self, store, spec, *options):
        self.store, self.name = store, f"s{uuid.uuid4().hex[:12]}"
        self.cli("create", "s", spec, *options)
        self.profile = store.cli_json("table", "share", "token", "create", f"it/{self.name}")[0]["profile"]

    def cli(self, verb, *args):
        return self.store.cli("table", "share", verb, f"it/{self.name}", *args)

    def query(self, **body):
        url = f"{self.profile['endpoint']}/shares/{self.name}/schemas/s/tables/t/query"
        return requests.post(url, json=body, headers={"Authorization": f"Bearer {self.profile['bearerToken']}"}, timeout=60)

    def version(self):
        return int(self.query().headers["delta-table-version"])

    def files(self, **body):
        response = self.query(**body)
        assert response.ok, response.text
        lines = map(json.loads, response.text.splitlines())
        return [line[kind] for line in lines for kind in ("file", "add") if kind in line]

    def ids(self, **body):
        return sorted(id_ for file in self.files(**body) for id_ in pq.read_table(io.BytesIO(get(file).content))["id"].to_pylist())

    def iceberg(self):
        catalog = load_catalog("shared", type="rest", uri=self.profile["icebergEndpoint"], warehouse=self.name,
                               token=self.profile["bearerToken"])
        return catalog.load_table("s.t")

    def erase(self):
        return json.loads(self.cli("erase-copies", "--table", "s/t", "--json").stdout)["erasedFiles"]


def get(file, **headers):
    return requests.get(file["url"], headers=headers, timeout=60)


def scan(table):
    return sorted(table.scan().to_arrow()["id"].to_pylist())


def iceberg_table(store, *appends):
    warehouse = f"w{uuid.uuid4().hex[:12]}"
    store.cli("table", "warehouse", "create", f"it/{warehouse}")
    catalog = catalog_of(store, warehouse)
    catalog.create_namespace("ns")
    table = catalog.create_table("ns.t", rows(1).schema)
    for ids in appends:
        table.append(rows(*ids))
    return warehouse, catalog, table


def delta_table(store, *appends, bucket=None, **options):
    if not bucket:
        bucket = f"b{uuid.uuid4().hex[:12]}"
        store.s3().create_bucket(Bucket=bucket)
    for ids in appends:
        write_deltalake(f"s3://{bucket}/t", rows(*ids), mode="append", storage_options=store.storage_options() | options)
    return bucket


def delete_all(store, bucket, ending=""):
    s3 = store.s3()
    for key in keys(s3, bucket):
        if key.endswith(ending):
            s3.delete_object(Bucket=bucket, Key=key)


@pytest.mark.ci
def test_a_stream_continues_when_its_table_is_registered_again(store):
    warehouse, catalog, table = iceberg_table(store, [1])
    older = table.metadata_location
    table.append(rows(2))
    share = Share(store, f"t:iceberg:{warehouse}:ns:t", "--start-version", "current")
    seen = share.version()

    catalog.drop_table("ns.t")
    table = catalog.register_table("ns.t", table.metadata_location)
    assert (share.version(), share.ids()) == (seen, [1, 2])
    assert share.query(version=seen - 1).status_code == 400
    table.append(rows(3))
    assert share.ids(startingVersion=seen + 1) == [3]

    catalog.drop_table("ns.t")
    catalog.register_table("ns.t", older)
    assert (share.version(), share.ids()) == (seen + 2, [1])
    assert [share.query(startingVersion=seen + n).status_code for n in (1, 2)] == [400, 400]


@pytest.mark.parametrize("spec", ["t:delta:{}:t/", "*:delta:{}:/"])
def test_a_delta_table_that_is_written_again_gets_new_version_numbers(store, spec):
    bucket = delta_table(store, [1], [2], [3])
    share = Share(store, spec.format(bucket), "--history", "on")
    delete_all(store, bucket)
    share.cli("sync")
    delta_table(store, [7], [8], bucket=bucket)
    share.cli("sync")
    if spec.startswith("t"):
        assert share.query().status_code == 404
        share.cli("update", "--reattach", "s/t")

    assert share.ids() == [7, 8] == scan(share.iceberg())
    assert [share.query(startingVersion=old).status_code for old in (1, 2, 3)] == [400] * 3
    assert share.ids(startingVersion=share.version()) == [8]


@SPLICED_OR_COPIED
def test_copies_end_with_their_table_and_are_erased_by_table(store, option):
    warehouse, catalog, _ = iceberg_table(store, [1], [2])
    bucket = delta_table(store, [1], [2])
    iceberg = Share(store, f"t:iceberg:{warehouse}:ns:t", option)
    delta = Share(store, f"t:delta:{bucket}:t/", option)
    of_iceberg, of_delta = iceberg.files(), delta.files()
    assert delta.erase() == (2 if "mask" in option else 0)
    assert [get(file).status_code for file in of_delta + of_iceberg] == [404, 404, 200, 200]
    assert delta.ids() == [1, 2]

    delete_all(store, bucket, ".parquet")
    assert [get(file).status_code for file in of_delta] == [404, 404]
    # Its files stay, so the URLs get 403 until their copies are erased.
    catalog.drop_table("ns.t")
    wait_for(lambda: [get(file).status_code for file in of_iceberg] == [404, 404], "the copies are erased", 10)


def test_urls_of_copies_end_with_a_purge(store):
    warehouse, catalog, _ = iceberg_table(store, [1])
    (file,) = Share(store, f"t:iceberg:{warehouse}:ns:t", "--columns", "id").files()
    catalog.purge_table("ns.t")
    wait_for(lambda: get(file).status_code in (403, 404), "the URL ends", 2)


@SPLICED_OR_COPIED
def test_copies_and_generated_metadata_have_the_key_of_their_source(own_store, option):
    store = own_store()
    store.cli("admin", "kms", "create", "it", "finance")
    bucket = delta_table(store, [1], aws_server_side_encryption="aws:kms", aws_sse_kms_key_id="finance")
    assert scan(Share(store, f"t:delta:{bucket}:t/").iceberg()) == [1]
    generated = keys(store.s3(), bucket, "t/.lakeport-shared/")
    assert {store.s3().head_object(Bucket=bucket, Key=key).get("SSEKMSKeyId") for key in generated} == {"finance"}

    secret = Share(store, f"t:delta:{bucket}:t/", option)
    plain = Share(store, f"t:delta:{delta_table(store, [5])}:t/", option)
    (file,) = secret.files()
    assert get(file).ok and plain.ids() == [5]
    store.kill()
    (key_file,) = store.home.rglob("keys/*.keys")
    key_file.unlink()
    store.start()
    assert not get(file).ok
    assert plain.ids() == [5]


def test_the_iceberg_endpoint_needs_no_write(store):
    warehouse, _, table = iceberg_table(store, [1, 2], [3])
    table.delete("id = 1")
    bucket = delta_table(store, [1], [2])
    iceberg = Share(store, f"t:iceberg:{warehouse}:ns:t", "--history", "off")
    delta = Share(store, f"t:delta:{bucket}:t/", "--history", "off")
    for name in warehouse, bucket:
        deny = {"Effect": "Deny", "Principal": "*", "Action": "s3:PutObject", "Resource": f"arn:aws:s3:::{name}/*.lakeport-*"}
        store.s3().put_bucket_policy(Bucket=name, Policy=json.dumps({"Version": "2012-10-17", "Statement": [deny]}))
    tables = [iceberg.iceberg(), delta.iceberg()]
    # A node that has not seen the load answers too, also after a commit.
    store.restart()
    delta_table(store, [3], bucket=bucket)
    assert [scan(table) for table in tables] == [[2, 3], [1, 2]]
    assert scan(delta.iceberg()) == [1, 2, 3]
    assert not [key for name in (warehouse, bucket) for key in keys(store.s3(), name) if ".lakeport-" in key and key.endswith(".avro")]


def test_a_filtered_share_is_read_without_a_write_quorum(own_store):
    store = own_store()
    share = Share(store, f"t:delta:{delta_table(store, range(20_000))}:t/", "--row-filter", "id >= 10")
    store.terminate()
    for drive in store.drives[2:]:
        wipe(drive, "folder")
    store.start()
    (file,) = share.files()
    whole = get(file).content
    assert pq.read_table(io.BytesIO(whole))["id"].to_pylist() == list(range(10, 20_000))
    store.restart()
    assert get(file, Range="bytes=100-199").content == whole[100:200]
    assert [(again["id"], again["size"]) for again in share.files()] == [(file["id"], len(whole))]
