"""Histories that are known to be bad are found, and good ones that look odd are not."""

import pytest
from checks import register


def op(kind, start, end, value=None, result="ok", **more):
    return {"op": kind, "key": "k", "value": value, "result": result, "start": start, "end": end} | more


def put(start, end, value, result="ok", **more):
    return op("put", start, end, value, result, **more)


def get(start, end, value):
    return op("get", start, end, value)


def delete(start, end, result="ok"):
    return op("delete", start, end, result=result)


GOOD = {
    "one after the other": [get(0, 1, None), put(2, 3, "a"), get(4, 5, "a"), delete(6, 7), get(8, 9, None)],
    "a read beside a write may see either": [put(0, 1, "a"), put(2, 9, "b"), get(3, 4, "a"), get(5, 6, "b")],
    "an unknown write shows up late": [put(0, 1, "a", "unknown"), get(2, 3, None), get(50, 51, "a")],
    "an unknown write never happens": [put(0, 1, "a", "unknown"), get(2, 3, None)],
    "an unknown delete": [put(0, 1, "a"), delete(2, 3, "unknown"), get(4, 5, "a"), get(6, 7, None)],
    "two deletes around a write": [delete(0, 9), delete(1, 2), put(3, 4, "a"), get(5, 6, None)],
    "one winner": [put(0, 5, "a", if_match="absent"), put(0, 5, "b", "fail", status=412, if_match="absent"), get(6, 7, "a")],
    "a race that is refused says nothing": [put(0, 1, "a", "fail", status=409, if_match="absent"), get(2, 3, None)],
    "a condition on what is not there": [put(0, 1, "b", "fail", status=404, if_match="a")],
    "an unknown write explains a refusal": [
        put(0, 1, "a"), put(2, 3, "b", "unknown"), put(4, 5, "c", "fail", status=412, if_match="a"), get(6, 7, "b")],
}

BAD = {
    "a lost write": [put(0, 1, "a"), get(2, 3, None)],
    "a stale read": [put(0, 1, "a"), put(2, 3, "b"), get(4, 5, "a")],
    "back in time between two reads": [put(0, 1, "a"), put(2, 9, "b"), get(3, 4, "b"), get(5, 6, "a")],
    "a deleted object returns": [put(0, 1, "a"), delete(2, 3), get(4, 5, None), get(6, 7, "a")],
    "a refused write happened": [put(0, 1, "a", "fail", status=503), get(2, 3, "a")],
    "nobody wrote it": [get(0, 1, "x")],
    "two winners": [put(0, 5, "a", if_match="absent"), put(0, 5, "b", if_match="absent")],
    "a lost update": [put(0, 1, "a"), put(2, 5, "b", if_match="a"), put(2, 5, "c", if_match="a")],
    "refused although the condition held": [put(0, 1, "a"), put(2, 3, "b", "fail", status=412, if_match="a")],
    "its own success met as a refusal": [put(0, 1, "a", "fail", status=412, if_match="absent"), get(2, 3, "a")],
    "unknown, seen, and gone": [put(0, 1, "a"), put(2, 3, "b", "unknown"), get(4, 5, "b"), get(6, 7, "a")],
}


@pytest.mark.parametrize("name", GOOD)
def test_good(name):
    assert not list(register.check(GOOD[name]))


@pytest.mark.parametrize("name", BAD)
def test_bad(name):
    [(text, shown)] = register.check(BAD[name])
    assert text.startswith("k:") and shown


def test_many_operations_at_once_are_no_problem():
    history = []
    for n in range(0, 160, 8):
        history += [put(n, n + 5, f"{n + i}", "unknown" if i == 7 else "ok") for i in range(8)]
        history += [get(n + 1, n + 6, f"{n + 3}"), get(n + 6, n + 7, f"{n + n % 7}")]
    assert not list(register.check(history))
    assert list(register.check(history + [get(170, 171, "1")]))
