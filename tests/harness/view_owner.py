"""An owner who shares the view `n.v` of the Iceberg table `n.i` as `s.v`."""

import re
import shlex
import time
from typing import Any

import pyarrow as pa

from harness.rule_owner import Owner
from harness.rule_readers import Reader, Rows, oracle


def staff(first: int = 0) -> pa.Table:
    ids = range(first, first + 9)
    return pa.table({"id": ids, "region": ["emea", "apac", "amer"] * 3, "mail": [f"MKmail{n:05}" for n in ids],
                     "salary": [f"MKsalary{n:05}" for n in ids]})


def view_requests(name: str, query: str) -> tuple[dict[str, Any], dict[str, Any]]:
    """The bodies that create and replace a view of the namespace `n`. Its column `id` is a long, and the others are strings."""
    columns = [item.split()[-1] for item in query.partition(" FROM ")[0].split(",")]
    fields = [{"id": n, "name": one, "type": "long" if one == "id" else "string", "required": False} for n, one in enumerate(columns, 1)]
    schema = {"type": "struct", "schema-id": 0, "fields": fields}
    version = {"version-id": 1, "timestamp-ms": int(time.time() * 1000), "schema-id": 0, "summary": {}, "default-namespace": ["n"],
               "representations": [{"type": "sql", "sql": query, "dialect": "spark"}]}
    updates = [{"action": "add-schema", "schema": schema}, {"action": "add-view-version", "view-version": version | {"schema-id": -1}},
               {"action": "set-current-view-version", "view-version-id": -1}]
    return {"name": name, "schema": schema, "view-version": version, "properties": {}}, {"updates": updates}


def is_closed(reader: Reader) -> bool:
    """Whether both endpoints refuse the view."""
    try:
        reader.iceberg("v")
    except Exception as error:
        responses = [reader.ask("v", tail) for tail in ("query", "metadata", "sample")]
        return "closed" in str(error) and all(one.status_code == 400 and "closed" in one.text for one in responses)
    return False


class ViewOwner(Owner):
    def __init__(self, store: Any, query: str, name: str | None = None) -> None:
        super().__init__(store, staff(), name=name)
        self.define(query)

    def rest(self, method: str, path: str, body: Any = None) -> None:
        response = self.catalog._session.request(method, self.catalog.url(path), json=body)
        assert response.ok, response.text

    def define(self, query: str, name: str = "v") -> None:
        create, replace = view_requests(name, query)
        if self.catalog.view_exists(f"n.{name}"):
            self.rest("POST", f"namespaces/n/views/{name}", replace)
        else:
            self.rest("POST", "namespaces/n/views", create)

    def share_view(self, *options: str) -> Reader:
        self.store.cli("share", "create", self.path, "s", f"{self.path}/n/v", *options)
        return self.recipient()

    def result(self, query: str, table: str = "i") -> Rows:
        """What DuckDB makes of a query."""
        return oracle(self.catalog.load_table(f"n.{table}").scan().to_arrow(), f"WITH {table} AS (FROM source) {query}")

    def printed(self) -> str:
        done = self.store.cli("share", "info", self.path)
        return str(done.stdout + done.stderr)

    def follow_remedy(self, *options: str) -> str:
        """Runs the `share update` that `share info` prints, whole or by its flags."""
        remedy = re.search(rf"\n  lakeport share update {self.path} (.*)|`(--[^`]+)` to `lakeport share update`", text := self.printed())
        assert remedy, text
        return self.update(*shlex.split(remedy[1] or remedy[2]), *options)
