"""What recipients have read."""

from collections.abc import Iterator
from datetime import date
from typing import Literal

from lakeport import models
from lakeport._calls import Call, Resource
from lakeport._model import without_none

type Day = date | str
type Interval = Literal["day", "month"]

# The most that the server returns at once.
PAGE_SIZE = 1000


class Usage(Resource):
    """A period begins with `since` and ends before `until`, in UTC. `recipient` is a name or an ID."""

    def report(
        self,
        *,
        since: Day | None = None,
        until: Day | None = None,
        interval: Interval = "month",
        share: str | None = None,
        recipient: str | None = None,
        by_table: bool = False,
    ) -> models.Usage:
        """Returns each recipient's usage per day or month, with totals. The default period is this month.

        If counts may be missing, as while a node is down, `complete` is false and a warning says why.
        """
        query = usage_query(since, until, interval, share, recipient, by_table)
        return self._sender.send(Call("POST", "/share-usage", models.Usage, query))

    def export(
        self,
        *,
        since: Day | None = None,
        until: Day | None = None,
        interval: Interval = "month",
        share: str | None = None,
        recipient: str | None = None,
        by_table: bool = False,
    ) -> models.UsageExport:
        """Returns the same report with its rows as text, in the field `csv`."""
        query = usage_query(since, until, interval, share, recipient, by_table)
        return self._sender.send(Call("POST", "/share-usage/export", models.UsageExport, query))

    def requests(
        self,
        *,
        since: Day | None = None,
        until: Day | None = None,
        share: str | None = None,
        recipient: str | None = None,
        page_size: int = PAGE_SIZE,
    ) -> Iterator[models.AuditRecord]:
        """Yields the audit log's record of each request, newest first, and fetches pages as needed. The default period is 7 days."""
        query = without_none(
            models.ActivityQuery, since=text(since), until=text(until), share=share, recipient=recipient, records=True, limit=page_size
        )
        while True:
            page = self._sender.send(Call("POST", "/share-activity", models.Activity, query))
            yield from page.records
            if page.next_page_token is None:
                return
            query.page_token = page.next_page_token


def text(day: Day | None) -> str | None:
    return day.isoformat() if isinstance(day, date) else day


def usage_query(
    since: Day | None, until: Day | None, interval: Interval, share: str | None, recipient: str | None, by_table: bool
) -> models.UsageQuery:
    return without_none(
        models.UsageQuery, since=text(since), until=text(until), interval=interval, share=share, recipient=recipient, by_table=by_table
    )
