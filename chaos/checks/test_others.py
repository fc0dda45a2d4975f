"""Bad histories for the checks that look at one operation, or at pages of listings."""

import bodies
from botocore.exceptions import FlexibleChecksumError
from checks import calm as calmness
from checks import census, delta, endings, heal, kept, lists, refusals, revocation, sharing, torn
from history import outcome


def put(start, end, key="p/a", etag="1", result="ok"):
    return {"op": "put", "key": key, "etag": etag, "result": result, "start": start, "end": end}


def delete(start, end, key="p/a", result="ok"):
    return {"op": "delete", "key": key, "result": result, "start": start, "end": end}


def page(start, end, found, after="", more=False):
    return {"op": "list", "key": "p/", "found": found, "after": after, "more": more, "result": "ok", "start": start, "end": end}


def wrong(*history):
    return [text for text, _ in lists.check(history)]


def test_lists_that_may_be():
    assert not wrong(put(0, 1), page(2, 3, {"p/a": "1"}))
    assert not wrong(put(0, 3), page(2, 4, {})), "one of two at the same time"
    assert not wrong(put(0, 1), put(2, 9, etag="2"), page(3, 4, {"p/a": "2"}), page(5, 6, {"p/a": "1"})), "that is for registers"
    assert not wrong(put(0, 1, result="unknown"), page(2, 3, {}), page(4, 5, {"p/a": "1"}))
    assert not wrong(put(0, 1, "p/c"), page(2, 3, {"p/b": "2"}, more=True), put(0, 1, "p/b", "2")), "it is on the next page"
    assert not wrong(put(0, 1), page(2, 3, {}, after="p/a"))
    assert not wrong(put(0, 1), page(2, 3, {}, more=True)), "a page that ends before it has anything"
    assert not wrong(put(0, 1), delete(2, 3), page(4, 5, {}))


def test_lists_that_can_not_be():
    assert wrong(put(0, 1), page(2, 3, {})), "an object is missing"
    assert wrong(put(0, 1), put(2, 3, etag="2"), page(4, 5, {"p/a": "1"})), "as it was before"
    assert wrong(put(0, 1), delete(2, 3), page(4, 5, {"p/a": "1"})), "deleted, and listed"
    assert wrong(page(0, 1, {"p/x": "1"})), "nobody wrote it"
    assert wrong(put(0, 1), put(0, 1, "p/b", "2"), page(2, 3, {"p/b": "2"}, more=True)), "a hole in a page"
    assert wrong(put(0, 1), put(0, 1, "p/b", "2"), page(2, 3, {"p/a": "1"})), "the last page, and not all"


def test_refusals():
    jump = {"op": "fault", "fault": "clock", "node": "n2 +7200", "result": "ok", "start": 5, "end": 9}

    def refused(op, status, start=1, **more):
        return list(refusals.check([jump, {"op": op, "key": "k", "result": "fail", "status": status, "start": start, "end": start} | more]))
    assert not refused("put", 412, if_match="absent") and not refused("get", 0)
    assert refused("put", 412), "without a condition that could not hold"
    assert refused("put", 403, if_match="a") and refused("get", 404) and refused("delete", 412)
    assert not refused("get", 403, 6, node="n2") and not refused("fetch", 403, 6, node="n1", of="n2")
    assert not refused("fetch", 403, 30, node="n1", of="n2", signed=7) and refused("fetch", 403, 30, node="n1", of="n2", signed=20)
    assert not refused("fetch", 403, 6, node="n2", of="n2", signed=1) and refused("fetch", 403, 20, node="n2", of="n2", signed=1)
    assert refused("get", 403, 6, node="n1") and refused("get", 403, 4, node="n2") and refused("get", 400, 6, node="n2")


def test_adding_a_drive_may_be_refused_only_during_a_fault_of_its_disk():
    pulled = {"op": "fault", "fault": "unmounted", "node": "n5/d2", "result": "ok", "start": 5, "end": 9}

    def refused(disk, start, end, status=412):
        return list(refusals.check([pulled, {"op": "keep", "disk": disk, "result": "fail", "status": status, "start": start, "end": end}]))
    assert not refused("n5/d2", 1, 6) and not refused("n5/d2", 8, 12)
    assert refused("n5/d2", 1, 4) and refused("n5/d2", 10, 12) and refused("n5/d1", 1, 6) and refused("n5/d2", 1, 6, status=409)


def test_torn():
    put, get = ({"op": op, "key": "k", "value": "a", "etag": "1", "size": 9} for op in ("put", "get"))
    assert not list(torn.check([put, get]))
    for bad in (get | {"torn": "half"}, get | {"etag": "2"}, get | {"size": 8}, put | {"torn": "another ETag"}):
        assert list(torn.check([put, bad])), bad
    mismatch = FlexibleChecksumError(error_msg="expected one checksum, calculated another")
    assert list(torn.check([get | outcome(mismatch)])), "the client's own library found it"


def test_bodies_say_whose_they_are():
    one, other = bodies.make("k", "1.7", 20_000), bodies.make("k", "1.8", 20_000)
    assert bodies.fault("k", "1.7", 20_000, one) is None and bodies.fault("k", "1.7", 0, b"") is None
    for span in ((0, 99), (15_000, 19_999), (4_000, 13_000)):
        part = one[span[0]:span[1] + 1]
        assert bodies.fault("k", "1.7", 20_000, part, span) is None
        for bad in (part[1:], other[span[0]:span[1] + 1], one[span[0] + 1:span[1] + 2] or b"x" * len(part)):
            assert bodies.fault("k", "1.7", 20_000, bad, span), span
    for bad in (one + b"x", one[:8192] + other[8192:], one[:4096] + one[8192:12288] + one[4096:8192] + one[12288:], one[:-1],
                bodies.make("other", "1.7", 20_000), one[:300] + bytes([one[300] ^ 1]) + one[301:]):
        assert bodies.fault("k", "1.7", 20_000, bad), bad[:20]


def log(start, end, values, n=None):
    found = {"versions": list(range(n or len(values))), "values": dict(enumerate(values))}
    return {"op": "log", "key": "t", "result": "ok", "start": start, "end": end} | found


def append(start, end, value, result="ok"):
    return {"op": "append", "key": "t", "value": value, "result": result, "start": start, "end": end}


def query(start, version, values):
    found = {"version": version, "n_files": len(values), "digest": bodies.digest(values)}
    return {"op": "query", "key": "t", "result": "ok", "start": start, "end": start + 1} | found


def test_delta():
    a, b, unknown = append(0, 1, "a"), append(2, 3, "b"), append(0, 9, "u", "unknown")
    for good in ([a, b, log(4, 5, "ab")], [a, unknown, log(4, 5, "au")], [a, unknown, log(4, 5, "a")], [a, log(0, 2, []), log(2, 3, "a")]):
        assert not list(delta.check(good)), good
    gap = log(4, 5, "ab") | {"versions": [0, 2]}
    for bad in ([a, b, log(4, 5, "a")], [a, log(4, 5, "aa")], [unknown, log(4, 5, "uu")], [a, b, log(4, 5, "ba")], [a, b, gap],
                [a, unknown, log(2, 3, "a"), log(4, 5, "u")], [a, log(0, 1, "a"), log(2, 3, [])]):
        assert list(delta.check(bad)), bad


def test_sharing():
    history = [append(0, 1, "a"), append(2, 3, "b"), log(8, 9, "ab")]
    assert not list(sharing.check([*history, query(4, 1, "ab"), query(2.5, 0, "a")]))
    for bad in (query(4, 0, "a"), query(4, 1, "a"), query(4, 1, "abc"), query(4, 2, "abc")):
        assert list(sharing.check([*history, bad])), bad


def test_revocation():
    revoke = {"op": "revoke", "token": "x", "result": "ok", "start": 5, "end": 6}

    def use(start, **answer):
        return {"op": "use", "token": "x", "node": "n1", "start": start, "end": start + 0.1} | answer
    yes, no = {"result": "ok"}, {"result": "fail", "status": 401}
    unknown = revoke | {"result": "unknown", "start": 3, "end": 4}
    unavailable = {"result": "unknown", "status": 503}
    assert not list(revocation.check([revoke, use(1, **yes), use(5.5, **no), use(6.9, **yes), use(8, **no), use(8, **unavailable)]))
    assert not list(revocation.check([unknown, revoke | {"result": "fail", "status": 404}, use(3.5, **no)]))
    assert list(revocation.check([revoke, use(7.1, **yes)]))
    assert list(revocation.check([revoke, use(1, **no)]))
    jump = {"op": "fault", "fault": "clock", "node": "n1 -7200", "result": "ok", "start": 0, "end": 3}
    assert not list(revocation.check([jump, revoke, use(1, **no | {"status": 403})])), "its clock is wrong"
    assert list(revocation.check([unknown, revoke | {"result": "fail", "status": 404}, use(7.1, **yes)]))


def test_calm():
    calm, fault = {"op": "calm", "result": "ok", "start": 10, "end": 10}, {"op": "fault", "result": "ok", "start": 20, "end": 30}

    def unknown(start, **answer):
        return {"op": "get", "result": "unknown", "start": start, "end": start + 1} | answer
    assert not list(calmness.check([fault, calm, unknown(5), unknown(10.5), unknown(19.5), unknown(25), unknown(15, result="ok")]))
    assert list(calmness.check([fault, calm, unknown(15)]))
    assert list(calmness.check([fault, calm, unknown(15, result="fail", status=0)]))
    not_calm = calm | {"took": 120, "left": "n1: 503", "stalled": 0.1}
    [(text, _)] = calmness.check([fault, not_calm, unknown(15)])
    assert text == "not well again after 120 s: n1: 503 (the machine stood still for 0.1 s)"


def test_kept():
    get = {"op": "get", "key": "k", "node": "n1", "result": "ok", "proof": True}
    assert not list(kept.check([get, get | {"result": "unknown", "proof": False}]))
    assert list(kept.check([get, get | {"result": "unknown", "status": 500}]))


def test_census():
    found = {"missing": 3, "owed": 3, "damaged": 0, "unknown": 0, "unreadable": 0, "leastMargin": 1}

    def wrong(shown=3, state="done", promised=1, **more):
        taken = {"op": "census", "state": state, "census": found | more, "shown": {"missing": shown}, "promised": [0, promised]}
        return list(census.check([taken]))
    assert not wrong() and not wrong(promised=-1) and wrong(promised=2), "more than the writes can lose"
    assert wrong(owed=2) and wrong(damaged=1) and wrong(unknown=1) and wrong(unreadable=1), "what the store does not know"
    assert wrong(shown=2) and wrong(shown=None) and wrong(state="failed")


def test_heal():
    job = {"state": "done", "shardsHealed": 5, "shardsLeft": 0, "writesLost": 0}

    def wrong(again=False, **more):
        return list(heal.check([{"op": "heal", "node": "n1", "again": again, "job": job | more}]))
    assert not wrong() and not wrong(again=True, shardsHealed=0)
    assert wrong(again=True) and wrong(shardsLeft=1) and wrong(writesLost=1) and wrong(state="failed")


def test_endings():
    ended = {"op": "ended", "result": "ok", "node": "n1", "code": 1, "start": 5, "end": 5}
    fault = {"op": "fault", "fault": "unmounted", "node": "n1/d2", "result": "ok", "start": 2, "end": 6}
    assert not list(endings.check([ended, fault]))
    for bad in ([ended], [{"op": "panicked", "node": "n1"}], [ended, fault | {"node": "n2/d1"}], [ended | {"code": -6}, fault], [ended, fault | {"fault": "kill"}]):
        assert list(endings.check(bad)), bad
