"""Unity Catalog's API: its names, errors and lists, and what its credentials open."""

import json

import pytest
import requests
from botocore.exceptions import ClientError
from harness.store import wait_for
from harness.unity import isolated_lake, s3_with

pytestmark = pytest.mark.ci
TABLE_KEYS, PATH_KEYS = "/temporary-table-credentials", "/temporary-path-credentials"
COMMIT = f"_delta_log/{0:020}.json"


@pytest.fixture(scope="module")
def lake(tmp_path_factory):
    with isolated_lake(tmp_path_factory.mktemp("unity")) as lake:
        yield lake


def status(call, **arguments):
    try:
        return call(**arguments)["ResponseMetadata"]["HTTPStatusCode"]
    except ClientError as error:
        return error.response["ResponseMetadata"]["HTTPStatusCode"]


def external(name, location, schema="scratch", **others):
    return {"catalog_name": "lake", "schema_name": schema, "name": name, "table_type": "EXTERNAL", "data_source_format": "DELTA",
            "storage_location": location} | others


def first_commit(*columns):
    fields = [{"name": name, "type": kind, "nullable": True, "metadata": {}} for name, kind in columns]
    metadata = {"id": "7a1e0000-0000-4000-8000-000000000000", "format": {"provider": "parquet", "options": {}}, "partitionColumns": [],
                "configuration": {}, "schemaString": json.dumps({"type": "struct", "fields": fields})}
    return "\n".join(map(json.dumps, [{"protocol": {"minReaderVersion": 1, "minWriterVersion": 2}}, {"metaData": metadata}]))


def names(user, kind, **query):
    return [item["name"] for item in user.ok("GET", f"/{kind}", **query)[kind]]


def test_an_analyst_finds_only_her_delta_table(lake):
    analyst = lake.analyst
    assert names(analyst, "catalogs") == ["lake"]
    assert names(analyst, "schemas", catalog_name="lake") == ["sales"]
    assert names(analyst, "tables", catalog_name="lake", schema_name="sales") == ["orders"]
    assert names(lake.root, "tables", catalog_name="lake", schema_name="sales") == ["orders", "orders_secret"]
    columns = analyst.ok("GET", "/tables/lake.sales.orders")["columns"]
    assert [(c["name"], c["type_text"], c.get("partition_index")) for c in columns] == [("id", "bigint", None), ("region", "string", 0)]
    for path in ("/tables/lake.sales.orders_secret", "/tables/lake.sales.none", "/tables/lake.hr.salaries", "/schemas/lake.hr",
                 "/catalogs/none"):
        assert analyst.refused("GET", path)[:2] == (403, "PERMISSION_DENIED"), path
    assert analyst.refused("GET", "/tables", catalog_name="lake", schema_name="hr")[0] == 403
    code, kind, message = analyst.refused("GET", "/tables/lake.sales.customers")
    assert (code, kind) == (404, "TABLE_NOT_FOUND") and "/_iceberg" in message


def test_read_credentials_only_read_their_table(lake):
    orders, secret = (lake.root.ok("GET", f"/tables/lake.sales.{name}")["table_id"] for name in ("orders", "orders_secret"))
    lake.store.s3().put_object(Bucket="data", Key="gold/orders", Body=b"a neighbour")
    by_path = lake.analyst.ok("POST", PATH_KEYS, {"url": "s3://data/gold/orders/_delta_log", "operation": "PATH_READ"})
    for vended in by_path, *(user.ok("POST", TABLE_KEYS, {"table_id": orders, "operation": "READ"}) for user in (lake.analyst, lake.root)):
        s3 = s3_with(vended)
        assert vended["url"] == "s3://data/gold/orders"
        assert status(s3.get_object, Bucket="data", Key=f"gold/orders/{COMMIT}") == 200
        assert status(s3.list_objects_v2, Bucket="data", Prefix="gold/orders/") == 200
        # Hadoop's probe of the folder.
        assert status(s3.head_object, Bucket="data", Key="gold/orders") == 404
        for call, key in [(s3.put_object, "gold/orders/x"), (s3.delete_object, f"gold/orders/{COMMIT}"), (s3.get_object, "gold/orders"),
                          (s3.get_object, f"gold/orders_secret/{COMMIT}"), (s3.head_object, "gold/orders_secret"),
                          (s3.head_object, "gold")]:
            assert status(call, Bucket="data", Key=key) == 403, key
        for prefix in "", "gold/", "gold/orders":
            assert status(s3.list_objects_v2, Bucket="data", Prefix=prefix) == 403, prefix
    assert status(lake.store.s3((lake.analyst.key, lake.analyst.secret)).head_object, Bucket="data", Key="gold/orders") == 404
    lake.store.s3().delete_object(Bucket="data", Key="gold/orders")
    code, _, message = lake.analyst.refused("POST", TABLE_KEYS, {"table_id": orders, "operation": "READ_WRITE"})
    assert code == 403 and "READ_ONLY" in message
    assert lake.analyst.refused("POST", TABLE_KEYS, {"table_id": secret, "operation": "READ"})[0] == 403


def test_credentials_end_with_the_grant_and_a_long_token_with_its_key(lake):
    user = lake.user("leaver", {"sales/orders": "write"})
    wanted = {"table_id": user.ok("GET", "/tables/lake.sales.orders")["table_id"], "operation": "READ_WRITE"}
    s3 = s3_with(user.ok("POST", TABLE_KEYS, wanted))
    assert [status(call, Bucket="data", Key="gold/orders/_tmp") for call in (s3.put_object, s3.delete_object)] == [200, 204]
    assert user.ask_for_token(expires_in=604_801).json()["error"] == "invalid_request"
    token = user.ask_for_token(expires_in=604_800).json()
    assert token["expires_in"] > 604_000
    user.token = token["access_token"]
    assert names(user, "catalogs") == ["lake"]
    lake.store.cli("table", "revoke", "it/lake/sales/orders", "leaver")
    wait_for(lambda: status(s3.get_object, Bucket="data", Key=f"gold/orders/{COMMIT}") == 403, "the credentials have ended")
    lake.store.cli("admin", "key", "delete", "it", user.key, "--yes")
    wait_for(lambda: user.refused("GET", "/catalogs")[:2] == (401, "UNAUTHENTICATED"), "the token has ended")


def test_path_credentials_open_only_an_empty_folder_of_the_warehouse(lake):
    engineer, other = lake.engineer, lake.user("other", {"scratch": "write"})
    lake.store.s3().put_object(Bucket="lake", Key="landing/private.csv", Body=b"x")
    for url in ("s3://lake/landing", "s3://data/empty", "s3://data/gold", "s3://data/gold/orders", "s3://data/gold/orders/new", "s3://lake",
                "file:///t"):
        for operation in "PATH_CREATE_TABLE", "PATH_READ", "PATH_READ_WRITE":
            assert engineer.refused("POST", PATH_KEYS, {"url": url, "operation": operation})[0] in (400, 403), (url, operation)
        assert engineer.refused("POST", "/tables", external("stolen", url))[0] in (400, 403), url
    wanted = {"url": "s3://lake/new/t", "operation": "PATH_CREATE_TABLE"}
    assert lake.analyst.refused("POST", PATH_KEYS, wanted)[0] == 403
    s3 = s3_with(engineer.ok("POST", PATH_KEYS, wanted))
    for url in "s3://lake/new", "s3://lake/new/t", "s3://lake/new/t/inner":
        assert other.refused("POST", PATH_KEYS, wanted | {"url": url})[0] in (400, 403), url
    s3.put_object(Bucket="lake", Key=f"new/t/{COMMIT}", Body=first_commit(("id", "long")))
    assert status(s3.put_object, Bucket="lake", Key="new/t2/x") == 403
    # Spark renews its credentials while it writes.
    assert status(s3_with(engineer.ok("POST", PATH_KEYS, wanted)).get_object, Bucket="lake", Key=f"new/t/{COMMIT}") == 200
    assert other.refused("POST", "/tables", external("t", wanted["url"]))[0] == 403
    assert [column["name"] for column in engineer.ok("POST", "/tables", external("t", wanted["url"]))["columns"]] == ["id"]


def test_the_life_of_a_table(lake):
    engineer = lake.engineer
    declared = [{"name": "a", "type_json": json.dumps({"name": "a", "type": "integer", "nullable": True, "metadata": {}})}]
    table = external("life", "s3a://lake/life/", comment="c", columns=declared, properties={"team": "x", "option.fs.s3a.secret.key": "s"})
    created = engineer.ok("POST", "/tables", table)
    loaded = engineer.ok("GET", "/tables/lake.scratch.life")
    assert (loaded["storage_location"], loaded["comment"], loaded["properties"]) == ("s3://lake/life", "c", {"team": "x"})
    assert [column["type_text"] for column in loaded["columns"]] == ["int"] and loaded["columns"] == created["columns"]
    assert engineer.refused("POST", "/tables", table)[:2] == (409, "TABLE_ALREADY_EXISTS")
    s3 = s3_with(engineer.ok("POST", TABLE_KEYS, {"table_id": created["table_id"], "operation": "READ_WRITE"}))
    s3.put_object(Bucket="lake", Key=f"life/{COMMIT}", Body=first_commit(("b", "string")))
    assert engineer.ok("PATCH", "/tables/lake.scratch.life", {"new_name": "life.2"})["table_id"] == created["table_id"]
    assert [column["name"] for column in engineer.ok("GET", "/tables/lake.scratch.life.2")["columns"]] == ["b"]
    assert engineer.refused("PATCH", "/tables/lake.scratch.life.2", {"comment": "d"})[0] == 400
    assert lake.analyst.refused("DELETE", "/tables/lake.sales.orders")[0] == 403
    assert lake.root.refused("DELETE", "/tables/lake.sales.customers")[0] == 404
    engineer.ok("DELETE", "/tables/lake.scratch.life.2")
    assert engineer.ok("GET", "/tables/lake.scratch.life.2/exists") == {"table_exists": False}
    assert engineer.refused("POST", TABLE_KEYS, {"table_id": created["table_id"], "operation": "READ"})[:2] == (404, "TABLE_NOT_FOUND")
    assert status(lake.store.s3().head_object, Bucket="lake", Key=f"life/{COMMIT}") == 200


def test_lists_are_whole_or_paged_and_survive_unreadable_tables(lake):
    root, s3 = lake.root, lake.store.s3()
    root.ok("POST", "/schemas", {"catalog_name": "lake", "name": "many", "comment": "c"})
    assert root.refused("POST", "/schemas", {"catalog_name": "lake", "name": "many"})[:2] == (409, "SCHEMA_ALREADY_EXISTS")
    expected = [f"t{number:02}" for number in range(20)]
    for number, name in enumerate(expected):
        if number != 3:
            s3.put_object(Bucket="data", Key=f"many/{name}/{COMMIT}", Body="{" if number == 5 else first_commit((name, "long")))
        root.ok("POST", "/tables", external(name, f"s3://data/many/{name}", "many"))
    query = {"catalog_name": "lake", "schema_name": "many"}
    whole = root.ok("GET", "/tables", **query)
    assert whole["next_page_token"] is None and whole == root.ok("GET", "/tables", max_results=0, **query)
    for name, table in zip(expected, whole["tables"], strict=True):
        is_readable = name not in ("t03", "t05")
        assert [column["name"] for column in table["columns"]] == [name] * is_readable
        assert ("lakeport.columns-unavailable" in table["properties"]) != is_readable
    pages = [root.ok("GET", "/tables", max_results=7, **query)]
    while token := pages[-1]["next_page_token"]:
        pages.append(root.ok("GET", "/tables", max_results=7, page_token=token, **query))
    assert len(pages) == 3 and [table for page in pages for table in page["tables"]] == whole["tables"]
    assert root.refused("GET", "/schemas", catalog_name="lake", page_token=pages[0]["next_page_token"])[0] == 400
    assert root.refused("DELETE", "/schemas/lake.many", force="true")[1] == "FAILED_PRECONDITION"
    root.ok("POST", "/schemas", {"catalog_name": "lake", "name": "brief"})
    root.ok("DELETE", "/schemas/lake.brief")
    assert root.refused("GET", "/schemas/lake.brief")[:2] == (404, "SCHEMA_NOT_FOUND")


def test_managed_tables_are_refused_with_the_remedy(lake):
    root, delta = lake.root, "/delta/v1/catalogs/lake/schemas/sales"
    for path, body in [("/staging-tables", {}), ("/delta/preview/commits", {}), ("/tables", external("m", None)),
                       ("/tables", external("m", "s3://lake/m", table_type="MANAGED")),
                       ("/tables", external("m", "s3://lake/m", properties={"delta.feature.catalogManaged": "supported"}))]:
        code, _, message = root.refused("POST", path, body)
        assert code == 400 and "LOCATION" in message, path
    assert "LOCATION" in root.call("POST", f"{delta}/staging-tables", {"name": "m"}).json()["error"]["message"]
    for name, code, exception in ("orders", 400, "UnsupportedTableFormatException"), ("none", 404, "NoSuchTableException"):
        response = root.call("GET", f"{delta}/tables/{name}")
        assert (response.status_code, response.json()["error"]["type"]) == (code, exception)
    assert [root.call("HEAD", f"{delta}/tables/{name}").status_code for name in ("orders", "none")] == [204, 404]


def test_bad_requests_get_errors_in_the_format(lake):
    for method, path, body, code in [
            ("GET", "/volumes", None, 404), ("PUT", "/tables", None, 405), ("GET", "/tables", None, 400),
            ("GET", "/tables/lake.sales", None, 400),
            ("GET", "/catalogs/none", None, 404), ("GET", "/catalogs?max_results=-1", None, 400), ("POST", "/catalogs", {"name": "x"}, 400),
            ("POST", "/tables", [], 400), ("POST", "/tables", external("p", "s3://lake/p", data_source_format="PARQUET"), 400),
            ("POST", "/tables", external("p", "s3://lake/p", "none"), 404),
            ("POST", "/schemas", {"catalog_name": "lake", "name": "a.b"}, 400),
            ("POST", TABLE_KEYS, {"table_id": "x", "operation": "READ"}, 400)]:
        assert lake.root.refused(method, path, body)[0] == code, (method, path)
    anonymous = requests.get(f"{lake.store.endpoint}/_unity/api/2.1/unity-catalog/catalogs", timeout=60)
    assert (anonymous.status_code, anonymous.json()["error_code"]) == (401, "UNAUTHENTICATED")
