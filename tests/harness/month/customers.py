"""The customers' programs: each keeps a copy of its rows current with the delta-sharing client, and counts its own usage."""

import json
import secrets
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any
from unittest import mock

import aiohttp
import delta_sharing
import requests

from harness.month.books import Key, Row, key
from harness.usage import Ledger

CHANGE_COLUMNS = ["_change_type", "_commit_version", "_commit_timestamp"]


def records(frame: Any) -> list[Row]:
    rows: list[Row] = frame.astype(object).where(frame.notna(), None).to_dict("records")
    return rows


class Customers:
    def __init__(self, folder: Path, share: str, schema: str) -> None:
        self.folder, self.share, self.schema = folder, share, schema
        self.ledger = Ledger()
        self.orders: dict[str, Counter[Key]] = {}
        self.versions: dict[str, int] = {}
        self.n_reloads: Counter[str] = Counter()

    def activate(self, name: str, link: str) -> None:
        response = requests.post(link, headers={"Idempotency-Key": secrets.token_hex(16)}, timeout=60)
        response.raise_for_status()
        self.install(name, response.text)

    def install(self, name: str, profile: str) -> None:
        (self.folder / f"{name}.share").write_text(profile)

    def profile(self, name: str) -> str:
        return (self.folder / f"{name}.share").read_text()

    def status(self, profile: str, table: str = "") -> tuple[int, dict[str, Any]]:
        """What the portal asks for: the notice and the tables that are not open, or one table's state and column changes."""
        content = json.loads(profile)
        headers = {"Authorization": f"Bearer {content['bearerToken']}"}
        below = f"/schemas/{self.schema}/tables/{table}" if table else ""
        response = requests.get(f"{content['endpoint']}/shares/{self.share}{below}/status", headers=headers, timeout=60)
        return response.status_code, response.json()

    def load_orders(self, name: str) -> Counter[Key] | int:
        """The guide's daily load. Returns the customer's copy, or the status of a refusal."""
        url = self.url(name, "orders")
        try:
            with self.counting(name):
                if name not in self.versions:
                    self.load_snapshot(name, url)
                try:
                    self.load_changes(name, url)
                except requests.HTTPError as error:
                    if "reload the table" not in str(error):
                        raise
                    self.n_reloads[name] += 1
                    self.load_snapshot(name, url)
                    self.load_changes(name, url)
        except requests.HTTPError as error:
            return int(error.response.status_code)
        return self.orders[name].copy()

    def load_contacts(self, name: str) -> Counter[Key] | int:
        """Reads the whole table. Returns its rows, or the status of a refusal."""
        try:
            with self.counting(name):
                return Counter(map(key, records(delta_sharing.load_as_pandas(self.url(name, "contacts")))))
        except requests.HTTPError as error:
            return int(error.response.status_code)

    def copies(self) -> dict[str, Counter[Key]]:
        return self.orders

    def reloads(self) -> Counter[str]:
        return self.n_reloads

    def counts(self) -> dict[str, dict[str, int]]:
        return {name: dict(counts) for name, counts in self.ledger.counts.items()}

    def url(self, name: str, table: str) -> str:
        return f"{self.folder}/{name}.share#{self.share}.{self.schema}.{table}"

    def load_snapshot(self, name: str, url: str) -> None:
        self.versions[name] = delta_sharing.get_table_version(url)
        self.orders[name] = Counter(map(key, records(delta_sharing.load_as_pandas(url, version=self.versions[name]))))

    def load_changes(self, name: str, url: str) -> None:
        """A change that comes twice, or not at all, leaves a wrong count."""
        latest = delta_sharing.get_table_version(url)
        changes = delta_sharing.load_table_changes_as_pandas(url, starting_version=self.versions[name] + 1)
        for kind, row in zip(changes["_change_type"], records(changes.drop(columns=CHANGE_COLUMNS)), strict=True):
            self.orders[name][key(row)] += {"insert": 1, "update_postimage": 1, "update_preimage": -1, "delete": -1}[kind]
        self.versions[name] = max([latest, *changes["_commit_version"]])

    @contextmanager
    def counting(self, name: str) -> Iterator[None]:
        """The ledger sees the client's queries. Its downloads go through aiohttp."""
        start = aiohttp.ClientResponse.start

        async def counted(response: aiohttp.ClientResponse, connection: Any) -> aiohttp.ClientResponse:
            await start(response, connection)
            if response.method == "GET" and response.ok:
                self.ledger.add_download(name, int(response.headers["Content-Length"]))
            return response

        with self.ledger.watch(name), mock.patch.object(aiohttp.ClientResponse, "start", counted):
            yield
