"""A read-only Iceberg REST front for one of PyIceberg's catalogs."""

import json
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer
from typing import Any
from urllib.parse import parse_qsl, unquote, urlsplit

SECRET = "se+cret&="


class Front(BaseHTTPRequestHandler):
    """Has one item on a page, a prefix with an encoded slash, and no views. It throttles once, and ends its first token early."""

    server: Any

    def log_message(self, *_: Any) -> None:
        pass

    def reply(self, status: int, body: Any) -> None:
        self.send_response(status)
        self.end_headers()
        self.wfile.write(json.dumps(body).encode())

    def do_POST(self) -> None:
        form = dict(parse_qsl(self.rfile.read(int(self.headers["Content-Length"])).decode()))
        if form != {"grant_type": "client_credentials", "client_id": "app", "client_secret": SECRET, "scope": "all"}:
            return self.reply(400, {"error": "invalid_client"})
        return self.reply(200, {"access_token": self.server.token})

    def do_GET(self) -> None:
        url, catalog = urlsplit(self.path), self.server.catalog
        query = dict(parse_qsl(url.query))
        if self.headers["Authorization"] not in (f"Bearer {self.server.token}", "Basic YTpi"):
            return self.reply(401, {"error": {"message": "who are you?"}})
        if url.path == "/api/v1/config":
            return self.reply(200, {"defaults": {"prefix": "main%2Fx/w"}, "overrides": {}})
        if self.server.token == "first":
            self.server.token = "second"
            return self.reply(429, {})

        def page(field: str, items: list[Any]) -> None:
            at = int(query.get("pageToken", 0))
            return self.reply(200, {field: items[at:at + 1], "next-page-token": str(at + 1) if at < len(items) else None})

        match [unquote(part).replace("\x1f", ".") for part in url.path.removeprefix("/api/v1/main%2Fx/w/").split("/")]:
            case ["namespaces"]:
                return page("namespaces", sorted(catalog.list_namespaces(query.get("parent", "").replace("\x1f", ".") or ())))
            case ["namespaces", namespace]:
                return self.reply(200, {"properties": catalog.load_namespace_properties(namespace)})
            case ["namespaces", namespace, "tables"]:
                return page("identifiers", [{"namespace": one[:-1], "name": one[-1]} for one in catalog.list_tables(namespace)])
            case ["namespaces", namespace, "tables", name]:
                table = catalog.load_table(f"{namespace}.{name}")
                return self.reply(200, {"metadata-location": table.metadata_location,
                                        "metadata": json.loads(table.metadata.model_dump_json())})
        return self.reply(404, {})


def serve(catalog: Any, token: str, port: int = 0) -> Any:
    """Its URI is `/api` on loopback."""
    server: Any = HTTPServer(("127.0.0.1", port), Front)
    server.catalog, server.token = catalog, token
    threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
    return server
