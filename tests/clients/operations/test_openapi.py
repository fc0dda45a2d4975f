"""The OpenAPI document is valid, and the server's responses are as it says."""

import re

import pytest
from deltalake import write_deltalake
from harness.openapi import DocumentedApi
from model.server import Credentials
from openapi_spec_validator import OpenAPIV31SpecValidator
from sharing_owner import named

CONFIRMED = {"lakeport-confirm": "true"}


@pytest.fixture
def store(own_store):
    return own_store(n_drives=1)


@pytest.fixture
def api(store):
    return DocumentedApi(store)


def operations(api):
    return [(method.upper(), path, one) for path, methods in api.document["paths"].items() for method, one in methods.items()]


def test_an_independent_validator_accepts_the_document(api):
    OpenAPIV31SpecValidator(api.document).validate()


def test_generated_clients_can_sign_and_accept_newer_servers(api):
    components = api.document["components"]
    (scheme,) = api.document["security"][0]
    assert components["securitySchemes"][scheme]["x-amazon-apigateway-authtype"] == "awsSigv4"
    ids = [one["operationId"] for _, _, one in operations(api)]
    assert len(set(ids)) == len(ids) and {"putShare", "planPutShare", "putRecipient", "getShareConfig"} <= set(ids)

    def names_in(part):
        return set(re.findall(r"#/components/schemas/(\w+)", str(part)))

    assert names_in(api.document) == set(components["schemas"])
    seen, waiting = set(), names_in([[one["responses"] for _, _, one in operations(api)], components["responses"]])
    while waiting:
        seen.add(name := waiting.pop())
        schema = components["schemas"][name]
        assert schema.get("additionalProperties") is not False and "'enum':" not in str(schema), name
        waiting |= names_in(schema) - seen
    assert {"Share", "TableOptions", "ErrorBody", "Holder"} <= seen
    assert components["schemas"]["RecipientChange"]["additionalProperties"] is False
    inlined = [f"{name}.{field}" for name, schema in components["schemas"].items()
               for field, value in schema.get("properties", {}).items() if "'properties':" in str(value)]
    assert inlined == [], "a generator would invent names for these"


def test_the_document_has_a_plan_exactly_where_the_server_makes_one(api):
    for method, path, _ in operations(api):
        if method != "GET" and not path.startswith("/plan/"):
            response = api.client.admin(method, "/plan" + re.sub(r"\{\w+\}", "none", path), {}, confirms=False)
            is_documented = method.lower() in api.document["paths"].get(f"/plan{path}", {})
            assert is_documented == (b"NotPlannable" not in response.data), (method, path)


@pytest.mark.ci
def test_responses_are_as_the_document_says(store, api):
    store.s3().create_bucket(Bucket="data")
    write_deltalake("s3://data/orders", named("a"), storage_options=store.storage_options())
    options = {"startVersion": "current", "rewrite": True, "rowFilter": "name = current_recipient('who')"}
    share = {"name": "sales", "schemas": [{"name": "s", "tables": [{"name": "t", "delta": "s3://data/orders", "options": options}]}]}
    policy = {"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": "s3:GetObject", "Resource": "*"}]}
    changes = [
        ("PUT", "/shares/sales", share),
        ("PATCH", "/shares/sales", {"description": "new"}),
        ("POST", "/shares/sales/tokens", {}),
        ("PUT", "/recipients/acme", {"name": "acme", "shares": ["sales"], "properties": {"who": ["a"]}, "limits": {"concurrency": 5}}),
        ("POST", "/recipients/acme/tokens", {"expires": "1d"}),
        ("POST", "/recipients/acme/rotate", {"activationLink": True}),
        ("PUT", "/policies/reader", policy),
        ("PUT", "/users/alice", {"policies": ["reader"]}),
        ("POST", "/users/alice/keys", {}),
        ("PUT", "/user-groups/staff", {"policies": ["reader"]}),
    ]
    for method, path, body in changes:
        api.call(method, f"/plan{path}", body)
        api.call(method, path, body, headers=CONFIRMED)

    names = {"shares": "sales", "recipients": "acme", "policies": "reader", "users": "alice", "user-groups": "staff", "buckets": "data"}
    for method, path, _ in operations(api):
        name = names.get(path.split("/")[1])
        if method == "GET" and (name or "{" not in path) and path not in ("/ldap", "/backups", "/cluster/expansion"):
            api.call("GET", re.sub(r"\{\w+\}", name or "", path))
    api.call("POST", "/shares/sales/schemas/s/tables/t/preview", {"recipient": "acme"})
    for path in "/audit/search", "/audit/export", "/share-activity", "/share-usage", "/share-usage/export":
        api.call("POST", path, {})

    key = api.call("POST", "/users/alice/keys", {})
    assert api.refusal("GET", "/shares", user=Credentials(key["accessKey"], key["secretKey"])) == (403, "AccessDenied")
    assert api.refusal("GET", "/shares", user=Credentials(key["accessKey"], "wrong")) == (401, "SignatureDoesNotMatch")
    assert api.refusal("GET", "/shares/none") == (404, "NoSuchShare")
    assert api.refusal("PATCH", "/shares/sales", {"descripton": "x"}) == (400, "InvalidArgument")
    assert api.refusal("PUT", "/users/alice", {}, headers={"if-none-match": "*"}) == (409, "AlreadyExists")
    assert api.refusal("DELETE", "/recipients/acme", headers={"if-match": '"1"'}) == (412, "Changed")
    for path in "/recipients/acme", "/shares/sales":
        assert api.call("DELETE", f"/plan{path}")["narrows"]
        assert api.call("DELETE", path) is None
