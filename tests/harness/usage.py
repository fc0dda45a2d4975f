"""Counts usage as a recipient would: from the responses that it gets, by the definitions in docs/reference/usage.md."""

import json
import re
from collections import defaultdict
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any
from unittest import mock

import requests
from requests.adapters import HTTPAdapter

FIGURES = "queries", "filesListed", "bytesListed", "rowsListed", "filesWithoutRowCount", "queriesWithoutListing", "bytesDownloaded"
LISTING_ROUTE = re.compile(r"/_delta-sharing/.*/tables/[^/]+/(query|changes|queries/[^/?]+)(\?|$)")


def file_of(line: dict[str, Any]) -> dict[str, Any] | None:
    """The part of a file line that has the size and the statistics, in either response format."""
    file = next((line[kind] for kind in ("file", "add", "remove", "cdf") if kind in line), None)
    if file and "deltaSingleAction" in file:
        (file,) = file["deltaSingleAction"].values()
    return file


class Ledger:
    def __init__(self) -> None:
        self.counts: dict[str, dict[str, int]] = defaultdict(lambda: dict.fromkeys(FIGURES, 0))

    def add_response(self, name: str, body: str | bytes, is_first_page: bool) -> None:
        """Adds a successful response to a query, a poll or a request for changes."""
        counts = self.counts[name]
        lines = [json.loads(line) for line in body.splitlines()]
        if is_first_page and "protocol" in lines[0]:
            counts["queries"] += 1
        for file in filter(None, map(file_of, lines)):
            counts["filesListed"] += 1
            counts["bytesListed"] += file["size"]
            n_records = json.loads(file.get("stats") or "{}").get("numRecords")
            if n_records is None:
                counts["filesWithoutRowCount"] += 1
            else:
                counts["rowsListed"] += n_records - file.get("deletionVector", {}).get("cardinality", 0)

    def add_download(self, name: str, n_bytes: int) -> None:
        self.counts[name]["bytesDownloaded"] += n_bytes

    def add_access(self, name: str) -> None:
        """Adds an Iceberg load, or a request for credentials."""
        self.counts[name]["queries"] += 1
        self.counts[name]["queriesWithoutListing"] += 1

    @contextmanager
    def watch(self, name: str) -> Iterator[None]:
        """Counts the listings that any thread gets through the library requests, as the delta-sharing client does."""
        send = HTTPAdapter.send

        def counted(adapter: HTTPAdapter, request: requests.PreparedRequest, *args: Any, **options: Any) -> requests.Response:
            response = send(adapter, request, *args, **options)
            if response.ok and LISTING_ROUTE.search(request.path_url):
                body = request.body if isinstance(request.body, bytes | str) else None
                is_later_page = "pageToken=" in request.path_url or json.loads(body or "{}").get("pageToken")
                self.add_response(name, response.content, not is_later_page)
            return response

        with mock.patch.object(HTTPAdapter, "send", counted):
            yield

    def fetch(self, name: str, url: str, **options: Any) -> requests.Response:
        """Downloads a file, and counts it."""
        response = requests.get(url, timeout=60, **options)
        assert response.ok, response.text
        self.add_download(name, len(response.content))
        return response


def report(store: Any, *options: str, per: str = "month", target: str = "it") -> Any:
    """The store's own count, from a time before any test."""
    return store.cli_json("share", "activity", target, "--usage", per, "--since", "2020-01", *options)[0]


def by_recipient(usage: Any) -> dict[str, dict[str, int]]:
    """The totals of a report, in the form of `Ledger.counts`."""
    return {row["recipient"]: row["counts"] for row in usage["recipients"]}
