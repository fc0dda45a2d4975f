"""What a share's options let a recipient see. It needs no server, so the chaos tests check their histories with it too."""

import datetime as dt
from collections.abc import Callable, Iterator
from typing import Any

from ..data import Row

COLUMNS = ["id", "tenant", "day", "region", "note", "ssn"]
OWN_ROWS, WINDOW = "tenant = current_recipient('tenant')", "day >= current_date - 3"
# The conditions of filters, as functions of a row's cells, its age in days and the recipient's tenant.
CONDITIONS: dict[str, Callable[[dict[str, str], int, str], bool]] = {
    OWN_ROWS: lambda cells, age, tenant: cells["tenant"] == tenant,
    "tenant = 'acme'": lambda cells, age, tenant: cells["tenant"] == "acme",
    WINDOW: lambda cells, age, tenant: age <= 3,
    "day >= current_date - 90": lambda cells, age, tenant: age <= 90,
    "day < current_date": lambda cells, age, tenant: age > 0,
    "region <> 'r0'": lambda cells, age, tenant: cells["region"] != "r0",
    "region <> 'r1'": lambda cells, age, tenant: cells["region"] != "r1",
}


def today() -> dt.date:
    return dt.datetime.now(dt.UTC).date()


class Terms:
    def __init__(self, options: dict[str, Any], tenant: str, partitioned_by: str) -> None:
        """The options have the names of the admin API."""
        self.options, self.tenant, self.partitioned_by = options, tenant, partitioned_by

    def passes(self, row: Row, days_ago: int = 0) -> bool:
        age = (today() - dt.date.fromisoformat(row.cells["day"])).days - days_ago
        conditions = [one for name in ("rowFilter", "partitionFilter") for one in self.options.get(name, "").split(" AND ") if one]
        return all(CONDITIONS[condition](row.cells, age, self.tenant) for condition in conditions)

    def shows(self, column: str) -> bool:
        is_listed = column in (self.options.get("columns") or [column]) and column not in self.options.get("excludeColumns", [])
        return is_listed and self.options.get("masks", {}).get(column, "off") == "off"

    def violations(self, row: Row, record: dict[str, Any], is_repeated: bool, is_pending: bool) -> Iterator[tuple[str, str]]:
        """The kinds and details of what is wrong with a record that a consumer got for this row."""
        what = f"got the row {record['id']} ({row.cells['tenant']}, {row.cells['day']}, {row.cells['region']})"
        if is_repeated:
            yield "stream-repeated-rows", f"{what} again"
        # A read may keep the date on which it began past one midnight.
        if is_pending or not (self.passes(row) or self.passes(row, days_ago=1)):
            yield "withheld-row", what + " before its publication" * is_pending
        for column, value in row.cells.items():
            if not self.shows(column):
                if value in record.values():
                    yield "withheld-column", f"{what} with `{column}`"
            elif column in record or (column in COLUMNS and column != self.partitioned_by):
                if str(record.get(column)) != value:
                    yield "share-differs", f"{what} with {record.get(column)} in `{column}`"
