"""Streams and scans get each acknowledged row once, and nothing that is withheld or not yet published.

The model's `Terms` decide what a reader may see. This adds concurrency: a commit may be seen from its start, and must be seen once it
was acknowledged or anybody has read it. A share's delay shifts both times.
"""

import math
from collections import Counter, defaultdict
from collections.abc import Iterator
from typing import Any

from model.data import MARKED_COLUMNS, Row, markers_of
from model.streams.terms import Terms

Operation = dict[str, Any]
Violations = Iterator[tuple[str, str]]

PARTITIONED_BY = "region"
# Each node keeps the cluster time, by which commits are published, with a small error.
CLOCKS_AGREE_S = 2


def check(history: list[Operation]) -> Iterator[tuple[str, list[Operation]]]:
    reads = sorted((o for o in history if o["op"] in ("stream", "scan")), key=lambda read: read["start"])
    commits = Commits(history, reads)
    streams: dict[tuple[str, str, str, int], set[str]] = defaultdict(set)
    for read in reads:
        terms = Terms(read["options"], read["tenant"], PARTITIONED_BY)
        if read["op"] == "stream":
            found = check_stream(read, terms, commits, streams[read["reader"], read["key"], read["route"], read["checkpoint"]])
        else:
            found = check_scan(read, terms, commits)
        shown = {name: value for name, value in read.items() if name not in ("records", "rows", "markers")}
        # One of each kind is enough for a read.
        for kind, detail in dict(found).items():
            yield f"{kind}: the {read['route']} {read['op']} of the {read['key']} table by {read['reader']} {detail}", [shown]


class Commits:
    """The rows that may have been committed, by id."""

    def __init__(self, history: list[Operation], reads: list[Operation]) -> None:
        self.jumps = [o for o in history if o["op"] == "fault" and o["fault"] == "clock"]
        commits: list[Operation]
        commits = [o | {"certain": o["end"] if o["result"] == "ok" else math.inf}
                   for o in history if o["op"] == "ingest" and o["result"] != "fail"]
        self.rows = {cells["id"]: Row(cells) for commit in commits for cells in commit["cells"]}
        self.commit_of = {cells["id"]: commit for commit in commits for cells in commit["cells"]}
        self.id_of = {marker: id for id, row in self.rows.items() for marker in markers_of([row])}
        self.by_table: dict[str, set[str]] = defaultdict(set)
        for id, commit in self.commit_of.items():
            self.by_table[commit["key"]].add(id)
        for read in reads:
            for id in self.ids_in(read):
                self.commit_of[id]["certain"] = min(self.commit_of[id]["certain"], read["end"])

    def ids_in(self, read: Operation) -> set[str]:
        found = [record["id"] for record in read.get("records", [])] + [self.id_of.get(marker) for marker in read.get("rows", [])]
        return self.of_table(read).intersection(found)

    def of_table(self, read: Operation) -> set[str]:
        return self.by_table[read["key"]]

    def is_pending(self, id: str, read: Operation) -> bool:
        """A node whose clock is wrong may date a commit earlier, or publish it earlier."""
        start = self.commit_of[id]["start"]
        is_jump = any(jump["start"] <= read["end"] and start <= jump["end"] for jump in self.jumps)
        return bool(read["end"] < start + read["delay_s"] - CLOCKS_AGREE_S) and not is_jump

    def owed(self, read: Operation, terms: Terms, received: set[str]) -> set[str]:
        """What a complete read must have: all that was published at its start, and all commits up to the last one that it has."""
        due = read["start"]
        if read["delay_s"]:
            # A commit that was dated by a clock that was ahead is published that much later.
            has_jumped = any(jump["start"] <= read["end"] for jump in self.jumps)
            due = -math.inf if has_jumped else due - read["delay_s"] - CLOCKS_AGREE_S
        starts = {self.commit_of[id]["start"] for id in received}
        due = max([due, *starts])
        return {id for id in self.of_table(read)
                if (self.commit_of[id]["certain"] < due or self.commit_of[id]["start"] in starts) and terms.passes(self.rows[id])}


def check_stream(read: Operation, terms: Terms, commits: Commits, received: set[str]) -> Violations:
    """A run that ended with an error has the records of the batches that it had committed."""
    known = commits.of_table(read)
    for record in read["records"]:
        if (id := record["id"]) in known:
            yield from terms.violations(commits.rows[id], record, id in received, commits.is_pending(id, read))
            received.add(id)
        else:
            yield "share-differs", f"got the row {id}, which was not committed to this table"
    if read["result"] == "ok" and read["is_complete"] and (missed := commits.owed(read, terms, received) - received):
        yield "stream-missed-rows", f"lacks the rows {sorted(missed, key=int)}"


def check_scan(read: Operation, terms: Terms, commits: Commits) -> Violations:
    """`markers` are those anywhere in the responses and files, and `rows` those in the table's rows."""
    columns, known = [column for column in MARKED_COLUMNS if terms.shows(column)], commits.of_table(read)
    for marker in read["markers"]:
        if (id := commits.id_of.get(marker, "")) not in known:
            yield "share-differs", f"got {marker}, which was not committed to this table"
        elif (is_pending := commits.is_pending(id, read)) or not terms.passes(commits.rows[id]):
            yield "withheld-row", f"got a value of the row {id}" + " before its publication" * is_pending
        elif marker not in markers_of([commits.rows[id]], columns):
            yield "withheld-column", f"got a withheld value of the row {id}"
    if read["result"] == "ok" and read["is_complete"]:
        times = Counter[str](read["rows"])
        expected = markers_of((commits.rows[id] for id in commits.owed(read, terms, commits.ids_in(read))), columns)
        if wrong := {commits.id_of[marker]: times[marker] for marker in expected if times[marker] != 1}:
            yield "share-differs" if read["options"] else "table-damaged", f"has these rows not once, but so often: {wrong}"
