"""A client of the admin API that checks each of its requests and responses against the server's OpenAPI document."""

import copy
import re
from typing import Any

from jsonschema import Draft202012Validator
from model.server import Credentials, RootClient, checked

from harness.store import Store

JSON = "application/json"


class DocumentedApi:
    def __init__(self, node: Store) -> None:
        self.client = RootClient(node)
        self.document = checked(self.client.admin("GET", "/openapi.json")).json()
        # Clients accept unknown fields, but this server must send none that its own document lacks.
        self.strict = copy.deepcopy(self.document["components"])
        for schema in self.strict["schemas"].values():
            if "properties" in schema and schema.get("additionalProperties", True) is True:
                schema["additionalProperties"] = False

    def resolve(self, part: Any) -> Any:
        if "$ref" not in part:
            return part
        _, _, kind, name = part["$ref"].split("/")
        return self.document["components"][kind][name]

    def operation(self, method: str, path: str) -> Any:
        (found,) = (methods[method.lower()] for template, methods in self.document["paths"].items()
                    if method.lower() in methods and re.fullmatch(re.sub(r"\{\w+\}", "[^/]+", template), path))
        return found

    def validate(self, value: Any, described: Any) -> None:
        Draft202012Validator(described["content"][JSON]["schema"] | {"components": self.strict}).validate(value)

    def send(self, method: str, path: str, body: Any = None, headers: dict[str, str] | None = None, user: Credentials | None = None) -> Any:
        """A request that succeeds must be one that the document allows. Every response must be as it says."""
        operation = self.operation(method, path)
        response = self.client.admin(method, path, body, confirms=False, headers=headers, credentials=user)
        assert set(headers or {}) <= {self.resolve(one)["name"].lower() for one in operation["parameters"]}
        is_success = response.status < 300
        if is_success and body is not None:
            self.validate(body, operation["requestBody"])
        responses = operation["responses"]
        described = self.resolve(responses["2XX"] if is_success else responses.get(str(response.status), responses["default"]))
        assert all(name in response.headers for name in described["headers"])
        assert ("etag" in response.headers) == ("ETag" in described["headers"])
        assert bool(response.data) == ("content" in described)
        if response.data:
            assert response.headers["content-type"] == JSON
            self.validate(response.json(), described)
        if not is_success:
            assert f"`{response.json()['error']['code']}`" in described["description"], response.data
        return response

    def call(self, method: str, path: str, body: Any = None, **how: Any) -> Any:
        """The body of a request that must succeed."""
        response = checked(self.send(method, path, body, **how))
        return response.json() if response.data else None

    def refusal(self, method: str, path: str, body: Any = None, **how: Any) -> tuple[int, str]:
        response = self.send(method, path, body, **how)
        assert response.status >= 400, response.data
        return response.status, response.json()["error"]["code"]
