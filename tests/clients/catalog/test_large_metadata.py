"""Large requests and large metadata files stay within the memory of a node of 1 GiB, or are refused with a remedy."""

import gzip
import json
import re
import uuid
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pyarrow as pa
import pytest
import requests
from harness.rule_owner import counted
from harness.store import wait_for
from pyiceberg.catalog import load_catalog
from pyiceberg.exceptions import BadRequestError

from catalog.test_table_locations import SCHEMA, ids, rows

# With this many snapshots a table has 50 MB of metadata.
MANY = 70_500
SUMMARY = {"operation": "append", "app-id": "application_1700000000000_0001", "engine-name": "spark", "engine-version": "4.0.0"} | {
    f"{kind}-{what}": "1" for kind in ("added", "total") for what in ("data-files", "records", "files-size")
} | {f"total-{what}": "0" for what in ("delete-files", "position-deletes", "equality-deletes")} | {"changed-partition-count": "1"}


class Lake:
    def __init__(self, store):
        self.store = store
        store.cli("table", "warehouse", "create", "it/lake")
        uri = f"{store.endpoint}/_iceberg"
        self.catalog = load_catalog("lake", type="rest", uri=uri, warehouse="lake", credential=f"{store.user}:{store.password}")
        self.catalog.create_namespace("n")
        form = {"grant_type": "client_credentials", "client_id": store.user, "client_secret": store.password}
        self.headers = {"Authorization": f"Bearer {requests.post(f'{uri}/v1/oauth/tokens', form, timeout=60).json()['access_token']}"}
        self.url = f"{uri}/v1/lake/namespaces/n"

    def call(self, path, body=None):
        text = body if body is None or isinstance(body, str) else json.dumps(body)
        return requests.request("POST" if body else "GET", f"{self.url}/{path}", data=text, headers=self.headers, timeout=200)

    def unregistered(self, name):
        """The metadata of a table with the row 1, which has left the catalog."""
        self.catalog.create_table(f"n.{name}", SCHEMA).append(rows(1))
        metadata = self.call(f"tables/{name}").json()["metadata"]
        self.catalog.drop_table(f"n.{name}")
        return metadata

    def put(self, metadata, is_compressed=False):
        url = f"{metadata['location']}/metadata/00002-{uuid.uuid4()}{'.gz' * is_compressed}.metadata.json"
        text = json.dumps(metadata, separators=(",", ":")).encode()
        content = gzip.compress(text, 1) if is_compressed else text
        self.store.s3().put_object(Bucket="lake", Key=url.removeprefix("s3://lake/"), Body=content)
        return url

    def add_table(self, name, n_snapshots, is_compressed=False):
        metadata = self.unregistered(name)
        [current], [logged] = metadata["snapshots"], metadata["snapshot-log"]
        earlier = [10**18 + n for n in range(n_snapshots - 1)]
        snapshots = [current | {"snapshot-id": id_, "parent-snapshot-id": id_ - 1, "summary": SUMMARY} for id_ in earlier]
        metadata["snapshots"] = [*snapshots, current]
        metadata["snapshot-log"] = [logged | {"snapshot-id": id_} for id_ in earlier] + [logged]
        response = self.call("register", {"name": name, "metadata-location": self.put(metadata, is_compressed)})
        # On a slow machine the registration outlasts its request.
        assert response.status_code in (200, 504), response.text
        wait_for(lambda: self.catalog.table_exists(f"n.{name}"), "the registration", within=200)

    def share(self, name, *options):
        self.store.cli("table", "share", "create", "it/large", "s", f"{name}:iceberg:lake:n:{name}", *options)
        profile = self.store.cli_json("table", "share", "token", "create", "it/large")[0]["profile"]
        return profile, {"Authorization": f"Bearer {profile['bearerToken']}"}

    def n_reads(self):
        return counted(self.store, 'lakeport_catalog_metadata_reads_total{from="store"}')

    def check_peak(self, mib_max):
        peak = int(re.findall(r"VmHWM:\s+(\d+)", Path(f"/proc/{self.store.process.pid}/status").read_text())[0]) // 1024
        print(f"peak: {peak} MiB")
        assert peak < mib_max


@pytest.fixture
def lake(own_store):
    return Lake(own_store(n_drives=1, args=["--memory", "1GiB"]))


def at_once(request, arguments):
    """The status and the length of each response."""

    def measure(argument):
        response = request(argument)
        return response.status_code, len(response.content)

    with ThreadPoolExecutor(len(arguments)) as pool:
        return list(pool.map(measure, arguments))


def patiently(request):
    """Repeats a request that has waited too long for its turn, as it does on a slow machine."""

    def repeat(argument):
        while "Retry-After" in (response := request(argument)).headers:
            pass
        return response

    return repeat


def schema_with_zeros(n):
    return '{"type":"struct","fields":[],"samples":[' + "0," * n + "0]}"


@pytest.mark.ci
def test_a_request_that_can_never_fit_is_refused_with_a_remedy(lake):
    schema = schema_with_zeros(8_000_000)
    for path in ["tables", "views", "properties", "register"]:
        response = lake.call(path, f'{{"name":"t","schema":{schema}}}')
        assert response.status_code == 413, response.text
        assert re.search("take 3.. MiB .* limit is 128 MiB: .*--catalog-cache", response.json()["error"]["message"])
    lake.catalog.create_table("n.t", SCHEMA).append(rows(1))
    lake.check_peak(400)


def test_a_larger_catalog_cache_admits_such_a_request(own_store):
    lake = Lake(own_store(n_drives=1, args=["--memory", "1GiB", "--catalog-cache", "200MiB"]))
    assert lake.call("tables", f'{{"name":"t","schema":{schema_with_zeros(4_000_000)}}}').ok
    # A smaller node still loads the table and commits to it.
    lake.store.args = ["--memory", "1GiB"]
    lake.store.restart()
    lake.catalog.load_table("n.t").transaction().set_properties(a="b").commit_transaction()
    assert len(lake.call("tables/t").json()["metadata"]["schemas"][0]["samples"]) == 4_000_001


def test_large_requests_take_turns(lake):
    schema = schema_with_zeros(2_500_000)
    responses = at_once(patiently(lambda n: lake.call("tables", f'{{"name":"t{n}","schema":{schema}}}')), range(6))
    assert [status for status, _ in responses] == [200] * 6
    lake.check_peak(600)


def test_the_widest_schema_is_accepted_and_long_names_of_structs_are_not(lake):
    wide = pa.schema([(f"column_{n}", pa.int64()) for n in range(65_536)])
    assert len(lake.catalog.create_table("n.wide", wide).schema().fields) == 65_536
    with pytest.raises(BadRequestError, match="full names of the columns .* shorten"):
        lake.catalog.create_table("n.long", pa.schema([("s" * 10_000, pa.struct(list(wide)[:4_000]))]))
    lake.check_peak(400)


@pytest.mark.parametrize("route", ["register", "register-view"])
def test_a_small_compressed_file_that_can_never_fit_is_not_registered(lake, route):
    url = lake.put(lake.unregistered("t") | {"samples": [0] * 16_000_000}, is_compressed=True)
    response = lake.call(route, {"name": "t", "metadata-location": url})
    assert response.status_code == 400 and re.search("limit is 448 MiB: .*--catalog-cache", response.text), response.text
    lake.check_peak(400)


def test_commits_can_not_grow_a_table_beyond_the_limit(lake):
    lake.catalog.create_table("n.t", SCHEMA)
    statuses = []
    for n in range(5):
        schema = schema_with_zeros(2_500_000).replace("[]", f'[{{"id":{n + 2},"name":"c{n}","required":false,"type":"int"}}]')
        response = lake.call("tables/t", f'{{"updates":[{{"action":"add-schema","schema":{schema}}}]}}')
        statuses.append(response.status_code)
    assert statuses == [200] * 4 + [400] and "remove unused schemas" in response.text
    assert lake.call("tables/t", {"updates": [{"action": "remove-schemas", "schema-ids": [1, 2, 3, 4]}]}).ok


@pytest.mark.parametrize(("query", "is_compressed"), [("", False), ("", True), ("?snapshots=refs", False)])
def test_simultaneous_loads_share_one_parse(lake, query, is_compressed):
    lake.add_table("t", MANY, is_compressed)
    lake.store.restart()
    responses = at_once(lambda _: lake.call(f"tables/t{query}"), range(16))
    [(status, length)] = set(responses)
    assert status == 200 and (length < 5e6 if query else length > 50e6)
    assert lake.n_reads() <= 2
    lake.check_peak(550)


def test_loads_and_commits_of_several_large_tables_take_turns(lake):
    for n in range(4):
        lake.add_table(f"t{n}", MANY)
    lake.store.restart()

    def request(n):
        commit = {"updates": [{"action": "set-properties", "updates": {"n": str(n)}}]}
        return lake.call(f"tables/t{n % 4}", commit if n < 4 else None)

    assert [status for status, _ in at_once(patiently(request), range(12))] == [200] * 12
    lake.check_peak(900)


def test_pyiceberg_appends_to_a_table_that_does_not_fit_the_cache(lake):
    lake.add_table("t", MANY // 8)
    table = lake.catalog.load_table("n.t")
    table.append(rows(2))
    table = lake.catalog.load_table("n.t")
    assert ids(table) == [1, 2] and len(table.snapshots()) == MANY // 8 + 1


@pytest.mark.parametrize("history", ["off", "on"])
@pytest.mark.parametrize("protocol", ["iceberg", "delta"])
def test_simultaneous_requests_of_a_recipient_share_one_parse(lake, protocol, history):
    lake.add_table("t", MANY)
    profile, headers = lake.share("t", "--history", history)
    lake.store.restart()

    def request(_):
        if protocol == "iceberg":
            return requests.get(f"{profile['icebergEndpoint']}/v1/shares/large/namespaces/s/tables/t", headers=headers, timeout=200)
        return requests.post(f"{profile['endpoint']}/shares/large/schemas/s/tables/t/query", json={}, headers=headers, timeout=200)

    assert [status for status, _ in at_once(request, range(16))] == [200] * 16
    lake.check_peak(900)
