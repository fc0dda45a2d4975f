"""The checks of overload, backups and witnesses find what they are meant to find."""

import pytest
from checks import backups, overload, witness

KILL = {"op": "fault", "fault": "kill", "start": 1, "end": 2}
FLOOD = KILL | {"fault": "flood", "outcomes": {"ok": 5, "refused": 9}, "failed_probes": 0, "elections": 0}


@pytest.mark.parametrize(("seen", "alone", "beside_a_kill"), [
    ({}, 0, 0), ({"failed_probes": 1}, 1, 0), ({"elections": 1}, 1, 0), ({"outcomes": {"refused": 9}}, 1, 0),
    ({"outcomes": {"ok": 1, "cut off": 1}}, 1, 0), ({"outcomes": {"ok": 1, "wrong bytes": 1}}, 1, 1)])
def test_overload_may_only_slow_down_or_refuse(seen, alone, beside_a_kill):
    assert len(list(overload.check([FLOOD | seen]))) == alone
    assert len(list(overload.check([FLOOD | seen, KILL]))) == beside_a_kill


def test_a_fault_excuses_a_failed_backup_but_no_invalid_one():
    failed = {"op": "backup", "result": "unknown", "start": 1, "end": 3}
    assert not list(backups.check([KILL, failed]))
    assert list(backups.check([KILL | {"fault": "range_moves"}, failed]))
    assert list(backups.check([KILL, failed | {"result": "ok", "id": "b", "invalid": "a part is missing"}]))


def test_a_witness_that_leads_is_found():
    assert [len(list(witness.check([{"op": "witness", "metrics": {witness.LEADS: n}}]))) for n in (0, 2)] == [0, 1]
