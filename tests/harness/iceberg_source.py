"""A REST catalog over one of PyIceberg's, with the habits of other products: narrow rights, vended credentials, and Nessie's metadata."""

import json
import threading
import uuid
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any
from urllib.parse import parse_qsl, unquote, urlsplit

from pyiceberg.exceptions import NoSuchNamespaceError, NoSuchTableError


def read_metadata(table: Any, file: str) -> Any:
    with table.io.new_input(file).open() as stream:
        return json.loads(stream.read())


def write_metadata(table: Any, file: str, metadata: Any) -> str:
    with table.io.new_output(file).create(overwrite=True) as stream:
        stream.write(json.dumps(metadata).encode())
    return file


class Handler(BaseHTTPRequestHandler):
    server: "SourceCatalog"

    def log_message(self, *_: Any) -> None:
        pass

    def do_GET(self) -> None:
        url = urlsplit(self.path)
        route = [unquote(part).replace("\x1f", ".") for part in url.path.split("/")[2:]]
        parent = dict(parse_qsl(url.query)).get("parent", "").replace("\x1f", ".")
        try:
            status, body = self.server.answer(route, parent, "X-Iceberg-Access-Delegation" in self.headers)
        except (NoSuchNamespaceError, NoSuchTableError, KeyError):
            status, body = 404, {"error": {"message": "not found"}}
        self.send_response(status)
        self.end_headers()
        self.wfile.write(json.dumps(body).encode())


class SourceCatalog(ThreadingHTTPServer):
    request_queue_size = 128

    def __init__(self, catalog: Any) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.catalog = catalog
        self.uri = f"http://127.0.0.1:{self.server_port}"
        self.allows: Callable[[list[str]], bool] = lambda _route: True
        # The properties with which a client that asks for credentials may read a table.
        self.vended: dict[str, str] = {}
        # Whether tables are served with only their current snapshot, which has no parent, and without logs.
        self.is_nessie = False
        # Metadata files that are served in place of the current ones, by table.
        self.pinned: dict[str, str] = {}
        self.views: list[str] = []
        self.stripped: dict[str, str] = {}
        threading.Thread(target=self.serve_forever, args=(0.05,), daemon=True).start()

    def close(self) -> None:
        self.shutdown()
        self.server_close()

    def without_history(self, table: Any, file: str) -> str:
        if file not in self.stripped:
            metadata = read_metadata(table, file)
            current = [one for one in metadata.get("snapshots", []) if one["snapshot-id"] == metadata.get("current-snapshot-id")]
            metadata["snapshots"] = [{name: value for name, value in one.items() if name != "parent-snapshot-id"} for one in current]
            metadata["snapshot-log"] = [{name: one[name] for name in ("snapshot-id", "timestamp-ms")} for one in current]
            metadata.pop("metadata-log", None)
            self.stripped[file] = write_metadata(table, f"{table.location()}/metadata/00000-{uuid.uuid4()}.metadata.json", metadata)
        return self.stripped[file]

    def load(self, name: str, wants_credentials: bool) -> dict[str, Any]:
        table = self.catalog.load_table(name)
        file = self.pinned.get(name, table.metadata_location)
        file = self.without_history(table, file) if self.is_nessie else file
        credentials = [{"prefix": table.location(), "config": self.vended}] if wants_credentials and self.vended else []
        return {"metadata-location": file, "metadata": read_metadata(table, file), "storage-credentials": credentials}

    def answer(self, route: list[str], parent: str, wants_credentials: bool) -> tuple[int, Any]:
        match route:
            case ["config"]:
                return 200, {"defaults": {}}
            case _ if not self.allows(route):
                return 403, {"error": {"message": "not allowed"}}
            case ["namespaces"]:
                return 200, {"namespaces": self.catalog.list_namespaces(parent or ())}
            case ["namespaces", namespace]:
                return 200, {"properties": self.catalog.load_namespace_properties(namespace)}
            case ["namespaces", namespace, "tables"]:
                return 200, {"identifiers": [{"name": name} for *_, name in self.catalog.list_tables(namespace)]}
            case ["namespaces", _, "views"]:
                return 200, {"identifiers": [{"name": name} for name in self.views]}
            case ["namespaces", namespace, "tables", name]:
                return 200, self.load(f"{namespace}.{name}", wants_credentials)
        raise KeyError(route)
