"""Bad histories of commits to Iceberg tables and of their names are found, and good ones that look odd are not."""

import pytest
from checks import catalog, delta, names, refusals


def commit(start, end, value, tables="a", result="ok", **more):
    return {"op": "commit", "key": tables, "tables": list(tables), "value": value, "result": result, "start": start, "end": end} | more


def load(start, end, table, *marks, commits=None):
    return {"op": "load", "key": table, "marks": list(marks), "commits": len(marks) if commits is None else commits, "result": "ok",
            "start": start, "end": end}


GOOD_COMMITS = {
    "one after the other": [load(0, 1, "a"), commit(2, 3, 1), load(4, 5, "a", 1)],
    "a load beside a commit sees it or not": [commit(0, 9, 1), load(1, 2, "a"), load(3, 4, "a", 1)],
    "unknown, and never made": [commit(0, 1, 1, result="unknown"), load(2, 3, "a")],
    "unknown, and made late": [commit(0, 1, 1, result="unknown"), load(2, 3, "a"), load(9, 10, "a", 1)],
    "refused": [commit(0, 1, 1, result="fail", status=409), load(2, 3, "a")],
    "a transaction is nowhere else": [commit(0, 1, 1, "ab"), load(2, 3, "a", 1), load(2, 3, "b", 1), load(2, 3, "c")],
    "a transaction seen while it is made": [commit(0, 9, 1, "ab"), load(1, 4, "a", 1), load(3, 5, "b")],
}
BAD_COMMITS = {
    "lost": ([commit(0, 1, 1), load(2, 3, "a")], "acknowledged"),
    "a stale load": ([commit(0, 1, 1), commit(2, 3, 2), load(4, 5, "a", 1)], "acknowledged"),
    "back in time between two loads": ([commit(0, 9, 1), load(1, 2, "a", 1), load(3, 4, "a")], "seen in a"),
    "refused, and there": ([commit(0, 1, 1, result="fail", status=409), load(2, 3, "a", 1)], "refused"),
    "half of an acknowledged transaction": ([commit(0, 1, 1, "ab"), load(2, 3, "a", 1), load(2, 3, "b")], "acknowledged"),
    "half of one without an answer": ([commit(0, 1, 1, "ab", "unknown"), load(2, 3, "b", 1), load(4, 5, "a")], "seen in b"),
    "made twice": ([commit(0, 1, 1), commit(2, 3, 2), load(4, 5, "a", 1, 2, commits=3)], "3 commits left 2 marks"),
    "from nobody": ([load(0, 1, "a", 7)], "nobody"),
    "before it began": ([load(0, 1, "a", 1), commit(2, 3, 1)], "before it began"),
}


@pytest.mark.parametrize("name", GOOD_COMMITS)
def test_good_commits(name):
    assert not list(catalog.check(GOOD_COMMITS[name]))


@pytest.mark.parametrize("name", BAD_COMMITS)
def test_bad_commits(name):
    history, says = BAD_COMMITS[name]
    found = list(catalog.check(history))
    assert found and says in found[0][0] and found[0][1], found


def on_names(op, start, end, name="x", result="ok", **more):
    return {"op": op, "key": "x/y", "name": name, "result": result, "start": start, "end": end} | more


def find(start, end, name, value):
    return on_names("find", start, end, name, value=value)


def make(start, end, name, value, result="ok", **more):
    return on_names("make", start, end, name, result, value=value, **more)


def rename(start, end, name, to, result="ok", **more):
    return on_names("rename", start, end, name, result, to=to, **more)


def drop(start, end, name, result="ok", **more):
    return on_names("drop", start, end, name, result, **more)


GONE, TAKEN = {"status": 404, "error": "NoSuchTableException"}, {"status": 409, "error": "AlreadyExistsException"}
GOOD_NAMES = {
    "one life": [find(0, 1, "x", None), make(2, 3, "x", "a"), rename(4, 5, "x", "y"), find(6, 7, "y", "a"), find(6, 7, "x", None),
                 drop(8, 9, "y"), find(10, 11, "y", None)],
    "one of two has the name": [make(0, 5, "x", "a"), make(0, 5, "x", "b", "fail", **TAKEN), find(6, 7, "x", "a")],
    "refused for what is there": [make(0, 1, "x", "a"), make(0, 1, "y", "b"), rename(2, 3, "x", "y", "fail", **TAKEN),
                                  drop(4, 5, "x"), rename(6, 7, "x", "y", "fail", **GONE), drop(8, 9, "x", "fail", **GONE)],
    "one without an answer is made late": [make(0, 1, "x", "a", "unknown"), find(2, 3, "x", None), find(8, 9, "x", "a")],
    "two without an answer explain the third": [make(0, 1, "x", "a", "unknown"), rename(2, 3, "x", "y", "unknown"), find(4, 5, "y", "a")],
    "two do the same, and both are content": [make(0, 1, "x", "a"), drop(2, 9, "x"), drop(3, 4, "x"), find(10, 11, "x", None)],
    "others were always faster": [make(0, 1, "x", "a", "fail", status=409, error="CommitFailedException"), find(2, 3, "x", None)],
}
BAD_NAMES = {
    "a lost table": [make(0, 1, "x", "a"), find(2, 3, "x", None)],
    "two made under one name": [make(0, 5, "x", "a"), make(0, 5, "x", "b")],
    "one table with two names": [make(0, 1, "x", "a"), rename(2, 3, "x", "y"), find(4, 5, "y", "a"), find(6, 7, "x", "a")],
    "renamed away, and not there": [make(0, 1, "x", "a"), rename(2, 3, "x", "y"), find(4, 5, "y", None)],
    "renamed over another": [make(0, 1, "x", "a"), make(0, 1, "y", "b"), rename(2, 3, "x", "y")],
    "a dropped table returns": [make(0, 1, "x", "a"), drop(2, 3, "x"), find(4, 5, "x", "a")],
    "made a second time by a late try": [make(0, 1, "x", "a"), drop(2, 3, "x"), find(4, 5, "x", None), find(6, 7, "x", "a")],
    "refused, and made": [make(0, 1, "x", "a", "fail", **TAKEN), find(2, 3, "x", "a")],
    "refused for nothing": [make(0, 1, "x", "a"), drop(2, 3, "x", "fail", **GONE)],
}


@pytest.mark.parametrize("name", GOOD_NAMES)
def test_good_names(name):
    assert not list(names.check(GOOD_NAMES[name]))


@pytest.mark.parametrize("name", BAD_NAMES)
def test_bad_names(name):
    [(text, shown)] = names.check(BAD_NAMES[name])
    assert text.startswith("x/y:") and shown


def test_a_refused_append_is_in_no_log():
    append = {"op": "append", "key": "t", "value": "a", "result": "fail", "status": 409, "start": 0, "end": 1}
    log = {"op": "log", "key": "t", "result": "ok", "start": 2, "end": 3}
    assert not list(delta.check([append, log | {"versions": [], "values": {}}]))
    assert list(delta.check([append, log | {"versions": [0], "values": {0: "a"}}]))


def test_refusals_of_the_catalog():
    jump = {"op": "fault", "fault": "clock", "node": "n2 -240", "result": "ok", "start": 5, "end": 9}

    def refused(op, status, start=1, **more):
        return list(refusals.check([jump, {"op": op, "key": "t", "node": "n2", "result": "fail", "status": status, "start": start, "end": start} | more]))
    assert not refused("append", 409) and not refused("load", 429) and not refused("drop", 404)
    assert refused("append", 400) and refused("load", 404) and refused("commit", 404) and refused("make", 400)
    assert not refused("append", 400, 6) and not refused("load", 401, 6, error="NotAuthorizedException")
    assert refused("load", 401, error="NotAuthorizedException") and refused("load", 400, 6)
