"""Histories for the availability check."""

from checks import available


def outage(writable=True, down=()):
    return {"op": "outage", "fault": "full", "node": "n1/d1", "down": list(down), "writable": writable, "result": "ok",
            "start": 100, "end": 160}


def request(op, start, status=None, node="n2", took=1):
    outcome = {"result": "ok"} if status is None else {"result": "unknown" if status >= 500 else "fail", "status": status}
    return {"op": op, "client": "c", "node": node, "start": start, "end": start + took} | outcome


WORKING = [request("get", 120), request("put", 120)]


def findings(*history):
    return [text for text, _ in available.check(list(history))]


def test_failures_in_the_first_ten_seconds_and_after_the_fault_are_allowed():
    assert not findings(outage(), *WORKING, request("put", 109, 503, took=5), request("put", 159.5, 503), request("get", 161, 503))


def test_a_later_failure_is_found():
    assert findings(outage(), *WORKING, request("revoke", 130, 507)) == ["revoke failed on n2 30 s into full of n1/d1"]
    assert findings(outage(), *WORKING, request("get", 111, 0))
    assert findings(outage(), *WORKING, request("get", 140, 503, took=30)), "it hung until the fault ended"
    assert not findings(outage(), *WORKING, request("put", 130, 412)), "a failed precondition is a response"


def test_a_node_that_is_down_need_not_respond():
    assert not findings(outage(down=["n1"]), *WORKING, request("get", 130, 0, node="n1"))
    assert findings(outage(down=["n1"]), *WORKING, request("get", 130, 0, node="n3"))


def test_without_a_write_quorum_reads_and_removals_still_succeed():
    assert not findings(outage(writable=False), request("get", 120), request("put", 130, 503))
    assert findings(outage(writable=False), request("get", 120), request("delete", 130, 503))


def test_silence_is_not_availability():
    assert findings(outage(), request("get", 120)) == ["no put succeeded during full of n1/d1"]
