"""The checks of the production day accept a right history, and find each way in which it is doctored."""

from collections import Counter
from types import SimpleNamespace

import judge
import pytest
from history import History
from load.streaming import OPTIONS, TENANT_SHARE, outcome
from model.data import SSE_S3, Origin
from model.invariants.plaintext import Plaintext
from model.streams.consumers import Stopped
from production import Production, RecordedWorld


def cells(n):
    """The reader's tenant has the even rows."""
    return {"id": str(n), "tenant": "other" if n % 2 else "acme", "day": "2026-01-01", "region": "r0", "note": f"note{n}", "ssn": f"ssn{n}"}


def op(name, at, **more):
    return {"op": name, "key": "delta", "node": "haproxy", "result": "ok", "start": at, "end": at + 1} | more


def ingest(at, *rows, **more):
    return op("ingest", at, cells=list(map(cells, rows)), **more)


READER = {"reader": "acme", "tenant": "acme", "options": OPTIONS[TENANT_SHARE], "route": "parquet", "delay_s": 0, "is_complete": True}


def stream(at, *rows, changed=None, **more):
    return op("stream", at, records=[cells(n) | {"ssn": "a hash"} | (changed or {}) for n in rows], **READER | {"checkpoint": 0} | more)


def scan(at, *rows, beside=(), columns=("note",), **more):
    values = [cells(n)[column] for n in rows for column in columns]
    return op("scan", at, rows=values, markers=[*values, *beside], **READER | more)


COMMITS = [ingest(0, 0, 1), ingest(20, 2, 3), ingest(30, 4, 6, result="unknown"), ingest(32, 8, result="fail", status=409)]
OWNER = {"options": {}, "columns": ("note", "ssn")}
JUMP = op("fault", 21, fault="clock", node="n3 +240")
REVOKE = op("revoke", 5, token="t")
CASES = {
    "a stream that resumes": (None, [stream(22, 0, is_complete=False), stream(24, result="unknown"), stream(40, 2)]),
    "a commit in progress": (None, [scan(20.2, 0, 2), scan(20.4, 0)]),
    "an unknown commit that lands late": (None, [stream(40, 0, 2), stream(50, 4, 6)]),
    "a delay": (None, [stream(22, 0, delay_s=10), stream(34, 2, delay_s=10)]),
    "a delay under a wrong clock": (None, [JUMP, scan(22, 0, 2, delay_s=10), stream(60, 0, delay_s=10)]),
    "the whole table": (None, [scan(40, 0, 1, 2, 3, **OWNER)]),
    "a refusal under a wrong clock": (None, [JUMP, stream(21, result="fail", status=403)]),
    "a URL that the upgrade ended": (None, [stream(5, result="fail", status=404, before_upgrade_ended=True)]),
    "a new checkpoint": (None, [stream(5, 0), stream(40, 0, 2, checkpoint=1)]),
    "a new checkpoint that misses a row": ("stream-missed-rows", [stream(5, 0), stream(40, 2, checkpoint=1)]),
    "a row twice": ("stream-repeated-rows", [stream(5, 0, result="unknown"), stream(40, 0, 2)]),
    "a missed row": ("stream-missed-rows", [stream(40, 0)]),
    "a missed row that another has read": ("stream-missed-rows", [scan(35, 0, 2, 4, 6), stream(40, 0, 2)]),
    "half of a commit": ("stream-missed-rows", [stream(40, 0, 2, 4)]),
    "a late publication": ("stream-missed-rows", [stream(40, 0, delay_s=10)]),
    "a gap under a wrong clock": ("stream-missed-rows", [JUMP, stream(40, 2, delay_s=10)]),
    "another tenant's row": ("withheld-row", [stream(5, 0, 1)]),
    "another tenant's value in a footer": ("withheld-row", [scan(5, 0, beside=["note1"])]),
    "an early stream": ("withheld-row", [stream(22, 0, 2, delay_s=10)]),
    "an early scan": ("withheld-row", [scan(22, 0, 2, delay_s=10)]),
    "no mask": ("withheld-column", [stream(5, 0, changed={"ssn": "ssn0"})]),
    "a masked value in an error": ("withheld-column", [scan(5, beside=["ssn0"], result="unknown")]),
    "a changed value": ("share-differs", [stream(5, 0, changed={"note": "x"})]),
    "a refused commit in a stream": ("share-differs", [stream(40, 0, 2, 8)]),
    "another table's row in a scan": ("share-differs", [scan(5, 0, key="iceberg")]),
    "a stale scan": ("share-differs", [scan(40, 0)]),
    "a lost row": ("table-damaged", [scan(40, 0, 1, 2, **OWNER)]),
    "a duplicated row": ("table-damaged", [scan(5, 0, 1, 1, **OWNER)]),
    "a standby that differs": ("standby-differs", [op("violation", 5, kind="standby-differs", detail="a key")]),
    "a checkpoint that the upgrade ended": ("kept", [stream(5, result="fail", status=404, before_upgrade_ended=True, proof=True)]),
    "a refusal without a cause": ("refusals", [JUMP, stream(40, result="fail", status=403)]),
    "a revoked token": ("revocation", [REVOKE, op("use", 7.1, token="t")]),
}


def kinds(history):
    return {one["text"].partition(":")[0] if one["check"] in ("pipelines", "invariants") else one["check"]
            for one in judge.findings(history)}


@pytest.mark.parametrize("case", CASES)
def test_history(case):
    kind, operations = CASES[case]
    assert kinds(COMMITS + operations) == ({kind} if kind else set())


def test_a_stream_is_checked_across_rounds():
    first = [*COMMITS, stream(5, 0), op("census", 6)]
    carried = Production.carried(SimpleNamespace(history=SimpleNamespace(operations=lambda: first)))
    assert [kinds([*carried, stream(40, *rows)]) for rows in ([2], [0, 2], [])] == [set(), {"stream-repeated-rows"}, {"stream-missed-rows"}]


def test_plaintext_on_a_drive_becomes_a_finding(tmp_path):
    world, marker = RecordedWorld.__new__(RecordedWorld), "MK0123456789ab"
    world.history, world.sites, world.counts = History(tmp_path / "history"), [SimpleNamespace(home=tmp_path)], Counter()
    world.origins = {marker: Origin("a cell", SSE_S3)}
    (tmp_path / "segment").write_text(marker)
    Plaintext(world).search("plaintext-on-drive", str(tmp_path / "segment"))
    assert kinds(world.history.operations()) == {"plaintext-on-drive"}


@pytest.mark.parametrize(("error", "result"), [(Stopped("query {'version': 450}: 503 busy"), "unknown"), (Stopped("load: 404 no"), "fail"),
                                               (OSError("a later request: 403 Forbidden"), "unknown")])
def test_only_a_refusal_is_a_known_failure(error, result):
    def request():
        raise error
    assert outcome(request)["result"] == result
