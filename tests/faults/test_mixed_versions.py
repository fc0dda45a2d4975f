"""During an upgrade, a load balancer sends the requests of one operation to nodes of both versions."""

import hashlib
import io
import itertools
import json
from contextlib import closing
from datetime import UTC, datetime, timedelta

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import requests
from harness.cluster import Cluster
from harness.last_release import OLD, needs_old
from harness.rule_owner import TABLES, Owner
from harness.sites import add_standby, wait_current
from harness.store import wait_for
from model.server import RootClient, checked

pytestmark = [needs_old, pytest.mark.release_only("it needs the binary of the last release")]

PAGES_MAX = 200
ROWS = pa.table({"id": range(12), "part": [n % 4 for n in range(12)], "secret": ["s"] * 12})


@pytest.fixture(scope="module")
def versions(tmp_path_factory):
    """An old node and a new one."""
    with closing(Cluster(tmp_path_factory.mktemp("mixed"), n_nodes=3, n_drives=1, env={"LAKEPORT_INDEX_GROUPS": "2"})) as cluster:
        new_binary = cluster.nodes[1].binary
        for node in cluster.nodes:
            node.binary = OLD
        cluster.start()
        cluster.switch(cluster.nodes[1], new_binary)
        yield cluster.nodes[:2]


def collect(nodes, read_page):
    items, token = [], None
    for node in itertools.islice(itertools.cycle(nodes), PAGES_MAX):
        page, token = read_page(node, token)
        items += page
        if token is None:
            return items
    raise AssertionError(f"there is no last page; the token is {token}")


def paged(versions, read_page):
    """The items of all pages, which must not depend on the nodes that serve them."""
    old, new = versions
    expected = collect([old], read_page)
    for nodes in [old, new], [new, old], [new, new, old]:
        assert collect(nodes, read_page) == expected
    return expected


def test_a_replica_is_verified(versions, make_store):
    old, standby = versions[0], make_store(n_drives=1).start()
    for name in "one", "two", "three":
        old.s3().create_bucket(Bucket=name)
        old.s3().put_object(Bucket=name, Key="k", Body=b"x")
    add_standby(old, standby, "--bucket", "one", "--bucket", "two", "--bucket", "three")
    wait_current(old)

    def read_page(node, cursor):
        page = checked(RootClient(node).admin("POST", "/replication/replicas/other/verify", {"data": True, "cursor": cursor})).json()
        return ["verified"] * page["versions"] + page["differences"], page.get("next")

    assert paged(versions, read_page) == ["verified"] * 3


def test_objects_are_uploaded_in_parts_and_listed(versions):
    old, new = (node.s3() for node in versions)
    old.create_bucket(Bucket="parts")
    bodies = [b"a" * (5 << 20), b"b"]
    for n, (first, second) in enumerate([(old, new), (new, old)] * 2):
        name = {"Bucket": "parts", "Key": str(n)}
        upload = name | {"UploadId": first.create_multipart_upload(**name)["UploadId"]}
        parts = [{"PartNumber": at + 1, "ETag": s3.upload_part(**upload, PartNumber=at + 1, Body=bodies[at])["ETag"]}
                 for at, s3 in enumerate([second, first])]
        second.complete_multipart_upload(**upload, MultipartUpload={"Parts": parts})
        assert first.get_object(**name)["Body"].read() == b"".join(bodies)

    def read_page(node, token):
        page = node.s3().list_objects_v2(Bucket="parts", MaxKeys=1, **({"ContinuationToken": token} if token else {}))
        return [item["Key"] for item in page.get("Contents", [])], page.get("NextContinuationToken")

    assert paged(versions, read_page) == list("0123")


def test_the_catalog_is_listed(versions):
    owner = Owner(versions[0], ROWS)
    for name in "abc":
        owner.catalog.create_table(f"n.{name}", ROWS.schema)

    def read_page(node, token):
        query = {"pageSize": "1", "pageToken": token or ""}
        page = checked(RootClient(node).catalog("GET", f"/{owner.name}/namespaces/n/tables", query=query)).json()
        return [item["name"] for item in page["identifiers"]], page.get("next-page-token")

    assert paged(versions, read_page) == list("abci")


@pytest.mark.parametrize("publish", ["delay:3s", "manual"])
def test_a_job_that_polls_by_time_gets_each_version_once(versions, publish):
    owner = Owner(versions[0], ROWS).share_history()
    owner.update("--history", "on", "--publish", publish)
    token = owner.store.cli_json("share", "token", "create", owner.path)[0]["profile"]["bearerToken"]
    for _ in range(2):
        owner.append(ROWS)
        # Versions of one publication have the same time.
        if publish == "manual":
            owner.store.cli("share", "publish", owner.path)

    def get(node, route, **query):
        url = f"{node.endpoint}/_delta-sharing/v1/shares/{owner.name}/schemas/s/tables/i/{route}"
        return requests.get(url, params=query, headers={"Authorization": f"Bearer {token}"}, timeout=90)

    def added(node, **query):
        response = get(node, "changes", **query)
        assert response.ok, f"{node.binary}: {response.text}"
        return [line["add"] for line in map(json.loads, response.text.splitlines()) if "add" in line]

    wait_for(lambda: {get(node, "version").headers.get("delta-table-version") for node in versions} == {"3"}, "all is published")
    for first, second in versions, versions[::-1]:
        [file] = added(first, startingVersion=2, endingVersion=2)
        after = datetime.fromtimestamp(0, UTC) + timedelta(milliseconds=file["timestamp"] + 1)
        assert [file["version"] for file in added(second, startingTimestamp=after.isoformat().replace("+00:00", "Z"))] == [3]


@pytest.fixture(scope="module", params=[(), ("--row-filter", "id <> 5"), ("--columns", "id,part")], ids=["whole", "filter", "columns"])
def query(request, versions):
    """Queries a table of four files, and returns their actions and the response's last one."""
    owner = Owner(versions[0], ROWS, "part").share()
    owner.update("--history", "on", *request.param)
    token = owner.store.cli_json("share", "token", "create", owner.path)[0]["profile"]["bearerToken"]

    def send(node, table, response_format, **body):
        url = f"{node.endpoint}/_delta-sharing/v1/shares/{owner.name}/schemas/s/tables/{table}/query"
        headers = {"Authorization": f"Bearer {token}", "delta-sharing-capabilities": f"responseformat={response_format}"}
        response = requests.post(url, json=body, headers=headers, timeout=90)
        assert response.ok, f"{node.binary}: {response.text}"
        lines = [json.loads(line) for line in response.text.splitlines()]
        return [line[kind] for line in lines for kind in ("file", "add") if kind in line], lines[-1].get("endStreamAction", {})

    return send


# The digest of the bytes that each file id has had, on either version.
DIGESTS = {}


def identity(file):
    """Returns a file's place in the order of streams, and its rows. Another version may write other bytes for them, under another id:
    Spark looks a refreshed URL up by the file's id, and goes on reading in the middle of the file."""
    response = requests.get(file.get("deltaSingleAction", {}).get("add", {}).get("path") or file["url"], timeout=90)
    assert response.ok, response.text
    digest = hashlib.sha256(response.content).hexdigest()
    assert DIGESTS.setdefault(file["id"], digest) == digest
    return file["id"][:32], json.dumps(pq.read_table(io.BytesIO(response.content)).to_pylist())


@pytest.mark.parametrize("response_format", ["parquet", "delta"])
@pytest.mark.parametrize("table", TABLES)
class TestSharedTables:
    @pytest.mark.parametrize("body", [{}, {"startingVersion": 0}], ids=["snapshot", "stream"])
    def test_a_query_is_paged(self, versions, query, table, response_format, body):
        def read_page(node, token):
            files, end = query(node, table, response_format, maxFiles=1, pageToken=token, **body)
            return list(map(identity, files)), end.get("nextPageToken")

        assert len(set(paged(versions, read_page))) == 4

    def test_urls_are_refreshed(self, versions, query, table, response_format):
        for first, second in versions, versions[::-1]:
            files, end = query(first, table, response_format, includeRefreshToken=True)
            again, _ = query(second, table, response_format, refreshToken=end["refreshToken"])
            assert len(files) == 4 and sorted(map(identity, again)) == sorted(map(identity, files))
