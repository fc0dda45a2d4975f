"""The Delta Sharing door through the unmodified Python client, and its wire by hand."""

import datetime
import json
import threading
import time
import urllib.request

import delta_sharing
import pyarrow as pa
import pytest
import requests
from deltalake import DeltaTable, write_deltalake

from conftest import make_client


@pytest.fixture
def numbers(bucket, storage_options):
    """Four files in two partitions, versions 0 to 3."""
    for n in range(4):
        frame = pa.table({"n": list(range(n * 10, n * 10 + 10)), "p": [f"p{n % 2}"] * 10})
        write_deltalake(f"s3://{bucket}/numbers", frame, mode="append", partition_by=["p"],
                        storage_options=storage_options)
    return f"numbers:delta:{bucket}:numbers"


def query(profile, table, body, **headers):
    answer = requests.post(profile.url(f"shares/{profile.share}/schemas/s/tables/{table}/query"),
                           json=body, headers=profile.headers(**headers))
    return answer, [json.loads(line) for line in answer.text.splitlines()] if answer.ok else None


def files(lines):
    return [line["file"] for line in lines if "file" in line]


def hint(op, column, kind, value):
    """A comparison as `jsonPredicateHints`."""
    return json.dumps({"op": op, "children": [
        {"op": "column", "name": column, "valueType": kind}, {"op": "literal", "value": str(value), "valueType": kind}]})


@pytest.mark.ci
def test_lists(shared, numbers):
    profile = shared(numbers)
    client = delta_sharing.SharingClient(str(profile.path))
    assert [s.name for s in client.list_shares()] == [profile.share]
    assert [(t.share, t.schema, t.name) for t in client.list_all_tables()] == [(profile.share, "s", "numbers")]
    share = requests.get(profile.url(f"shares/{profile.share.upper()}"), headers=profile.headers())
    assert share.headers["content-type"] == "application/json; charset=utf-8"
    assert share.json()["share"]["name"] == profile.share and len(share.json()["share"]["id"]) == 36
    table = requests.get(profile.url(f"shares/{profile.share}/schemas/S/tables"), headers=profile.headers()).json()["items"][0]
    assert (table["name"], table["schema"], table["share"]) == ("numbers", "s", profile.share) and len(table["id"]) == 36
    page = requests.get(profile.url("shares?maxResults=0"), headers=profile.headers()).json()
    assert page.get("items", []) == []


@pytest.mark.ci
def test_pandas(shared, numbers):
    profile = shared(numbers)
    frame = delta_sharing.load_as_pandas(profile.table("numbers"))
    assert sorted(frame["n"]) == list(range(40)) and set(frame["p"]) == {"p0", "p1"}
    assert len(delta_sharing.load_as_pandas(profile.table("numbers"), limit=7)) == 7
    forced = delta_sharing.load_as_pandas(profile.table("numbers"), use_delta_format=True)
    assert sorted(forced["n"]) == list(range(40))


@pytest.mark.ci
def test_versions(shared, cli, numbers):
    profile = shared(numbers)
    base = profile.url(f"shares/{profile.share}/schemas/s/tables/numbers")
    for answer in (requests.get(f"{base}/version", headers=profile.headers()), requests.head(base, headers=profile.headers())):
        assert answer.status_code == 200 and answer.headers["delta-table-version"] == "3"
    metadata = requests.get(f"{base}/metadata", headers=profile.headers())
    assert metadata.headers["content-type"] == "application/x-ndjson; charset=utf-8"
    lines = [json.loads(line) for line in metadata.text.splitlines()]
    assert [list(line) for line in lines] == [["protocol"], ["metaData"]]


@pytest.mark.ci
def test_wire(shared, numbers):
    profile = shared(numbers)
    answer, lines = query(profile, "numbers", {})
    assert answer.headers["delta-table-version"] == "3"
    assert answer.headers["content-type"] == "application/x-ndjson; charset=utf-8"
    assert len(files(lines)) == 4 and lines[0] == {"protocol": {"minReaderVersion": 1}}
    one = files(lines)[0]
    assert set(one) >= {"url", "id", "partitionValues", "size", "stats"} and isinstance(one["stats"], str)
    got = requests.get(one["url"], headers={"Range": "bytes=0-3"})
    assert got.status_code == 206 and got.content == b"PAR1"
    assert requests.head(one["url"]).headers["content-length"] == str(one["size"])
    _, again = query(profile, "numbers", {})
    assert {f["id"] for f in files(lines)} == {f["id"] for f in files(again)}
    delta, lines = query(profile, "numbers", {}, **{"delta-sharing-capabilities": "responseformat=delta"})
    assert "responseformat=delta" in delta.headers["delta-sharing-capabilities"]
    adds = files(lines)
    assert len(adds) == 4 and all("X-Amz-Signature" in f["deltaSingleAction"]["add"]["path"] for f in adds)


@pytest.mark.ci
def test_pruning(shared, numbers):
    profile = shared(numbers)
    count = lambda **body: len(files(query(profile, "numbers", body)[1]))
    assert count(predicateHints=["p = 'p1'"]) == 2
    # By the statistics of the files: the largest n is 39.
    assert count(predicateHints=["n > 100"]) == 0 and count(predicateHints=["n > 38"]) == 1
    assert count(predicateHints=["n >= 20", "p = 'p1'"]) == 1
    assert count(jsonPredicateHints=hint("equal", "p", "string", "p0")) == 2
    assert count(jsonPredicateHints=hint("greaterThan", "n", "long", 29)) == 1
    assert count(limitHint=5) == 1 and count(limitHint=11) == 2
    assert count(predicateHints=["this is no SQL"]) == 4 and count(jsonPredicateHints="{nonsense") == 4


@pytest.mark.ci
def test_bad_requests(shared, numbers):
    profile = shared(numbers, history=True)
    for body in ({"version": -1}, {"version": 99}, {"version": 1, "timestamp": "2026-01-01T00:00:00Z"},
                 {"predicateHints": "x"}, {"timestamp": "yesterday"}, {"limitHint": "many"}):
        answer, _ = query(profile, "numbers", body)
        assert answer.status_code == 400, (body, answer.status_code, answer.text)
        assert set(answer.json()) == {"errorCode", "message"}
    raw = requests.post(profile.url(f"shares/{profile.share}/schemas/s/tables/numbers/query"), data=b"{",
                        headers=profile.headers(**{"Content-Type": "application/json"}))
    assert raw.status_code == 400 and raw.json()["errorCode"]


@pytest.mark.ci
def test_foreign_and_absent_look_the_same(shared, numbers, bucket):
    mine, other = shared(numbers), shared(numbers)
    answers = []
    for share in (other.share, "no-such-share"):
        answer = requests.get(mine.url(f"shares/{share}"), headers=mine.headers())
        answers.append((answer.status_code, answer.json()["errorCode"], answer.json()["message"].replace(share, "X")))
    assert answers[0] == answers[1] and answers[0][0] == 404
    for token in ("", "nonsense", "dapi" + "0" * 64):
        answer = requests.get(mine.url("shares"), headers={"Authorization": f"Bearer {token}"})
        assert answer.status_code == 401


@pytest.mark.ci
def test_deletion_vectors_and_column_mapping(shared, bucket):
    """A table made by hand, as no Python writer makes deletion vectors: see `delta_fixture`."""
    from harness import delta_fixture

    s3 = make_client()
    expected = delta_fixture.upload(s3, bucket, "dv")
    profile = shared(f"dv:delta:{bucket}:dv", history=True)
    frame = delta_sharing.load_as_pandas(profile.table("dv"))
    assert sorted(frame["value"]) == expected
    assert sorted(delta_sharing.load_as_pandas(profile.table("dv"), use_delta_format=False)["value"]) == expected


@pytest.mark.ci
def test_revocation_ends_everything(shared, cli, numbers):
    profile = shared(numbers)
    _, lines = query(profile, "numbers", {})
    url = files(lines)[0]["url"]
    assert requests.get(url).status_code == 200
    cli("table", "share", "token", "remove", "it", profile.token_id)
    removed = time.monotonic()
    while requests.get(url).status_code == 200:
        assert time.monotonic() - removed < 1.0, "a URL outlived its token by a second"
    assert requests.get(url).status_code in (401, 403)
    assert requests.get(profile.url("shares"), headers=profile.headers()).status_code == 401


@pytest.mark.ci
def test_removed_table_ends_its_urls(shared, cli, numbers):
    profile = shared(numbers)
    url = files(query(profile, "numbers", {})[1])[0]["url"]
    cli("table", "share", "update", f"it/{profile.share}", "--remove", "s/numbers")
    removed = time.monotonic()
    while (status := requests.get(url).status_code) == 200:
        assert time.monotonic() - removed < 1.0
    assert status == 403
    while query(profile, "numbers", {})[0].status_code == 200:
        assert time.monotonic() - removed < 1.0
    assert query(profile, "numbers", {})[0].status_code == 404


@pytest.mark.ci
def test_tampered_urls(shared, numbers):
    profile = shared(numbers)
    url = files(query(profile, "numbers", {})[1])[0]["url"]
    path, parameters = url.split("?")
    pairs = parameters.split("&")
    for at, pair in enumerate(pairs):
        name, value = pair.split("=", 1)
        changed = pairs[:at] + [f"{name}={value[:-1]}{'1' if value[-1] != '1' else '2'}"] + pairs[at + 1:]
        assert requests.get(f"{path}?{'&'.join(changed)}").status_code in (400, 401, 403), name
        assert requests.get(f"{path}?{'&'.join(pairs[:at] + pairs[at + 1:])}").status_code in (400, 401, 403), name
    assert requests.get(url.replace("/numbers/", "/other/")).status_code in (401, 403)
    assert requests.put(url, data=b"x").status_code in (400, 403, 405)
    assert requests.get(url + "&response-content-type=a/b").status_code in (400, 403)


def test_urls_as_clients_write_them(shared, numbers):
    """Some send an equals sign as it is, Spark asks for the whole file as a range and wants 206."""
    profile = shared(numbers)
    for file in files(query(profile, "numbers", {})[1]):
        url, size = file["url"], file["size"]
        assert "/p%3Dp" in url
        whole = requests.get(url).content
        assert len(whole) == size
        raw = urllib.request.Request(url.replace("/p%3Dp", "/p=p"), headers={"Range": f"bytes=0-{size - 1}"})
        with urllib.request.urlopen(raw) as answer:
            assert answer.status == 206 and answer.read() == whole
        tail = requests.get(url, headers={"Range": "bytes=-8"})
        assert tail.status_code == 206 and tail.content == whole[-8:]


@pytest.mark.ci
@pytest.mark.parametrize("use_delta_format", [False, True])
def test_pandas_of_a_version_and_a_time(shared, bucket, storage_options, use_delta_format):
    now = lambda: datetime.datetime.now(datetime.timezone.utc).isoformat(timespec="milliseconds")
    times = [now()]
    for n in range(3):
        write_deltalake(f"s3://{bucket}/t", pa.table({"n": [n]}), mode="append", storage_options=storage_options)
        times.append(now())
    profile = shared(f"t:delta:{bucket}:t", history=True)
    read = lambda **which: sorted(delta_sharing.load_as_pandas(
        profile.table("t"), use_delta_format=use_delta_format, **which)["n"])
    for version in range(3):
        assert read(version=version) == list(range(version + 1))
        assert read(timestamp=times[version + 1]) == list(range(version + 1)), (times, version)
    for absent in ({"version": 3}, {"timestamp": times[0]}, {"version": 1, "timestamp": times[1]}):
        with pytest.raises(requests.HTTPError) as e:
            read(**absent)
        assert e.value.response.status_code == 400, absent


@pytest.fixture
def feed(bucket, storage_options):
    """A table with a change data feed that went through every kind of change, and the times before, between and after."""
    where, times = f"s3://{bucket}/feed", []
    table = lambda: DeltaTable(where, storage_options=storage_options)
    rows = lambda *ids: pa.table({"id": ids, "s": [f"text {n} ä" if n % 3 else None for n in ids], "p": [f"p{n % 2}" for n in ids]})

    def write(rows, mode="append"):
        is_new = not times[1:]
        write_deltalake(where, rows, mode=mode, partition_by=["p"], storage_options=storage_options,
                        configuration={"delta.enableChangeDataFeed": "true"} if is_new else None)

    def merge(rows):
        merged = table().merge(rows, "t.id = s.id", source_alias="s", target_alias="t")
        merged.when_matched_update_all().when_not_matched_insert_all().execute()

    steps = (lambda: write(rows(*range(10))), lambda: write(rows(10, 11, 12)),
             lambda: table().update(updates={"s": "'new'"}, predicate="id = 2"), lambda: table().delete("id > 10"),
             lambda: merge(rows(1, 20)), lambda: table().optimize.compact(), lambda: write(rows(3, 4), mode="overwrite"),
             lambda: table().delete())
    for step in (lambda: None, *steps):
        step()
        times.append(datetime.datetime.now(datetime.timezone.utc).isoformat(timespec="milliseconds"))
    return table(), times


def changed(rows):
    """Rows of a feed by what they are. Pandas has its own ways to say nothing, and times differ by who took them."""
    text = lambda value: value if isinstance(value, str) else ""
    return sorted((int(row["_commit_version"]), row["_change_type"], int(row["id"]), text(row["s"]), row["p"]) for row in rows)


@pytest.mark.parametrize("use_delta_format", [False, True])
def test_change_data_feed(shared, bucket, feed, use_delta_format):
    """The feed that recipients get is the one that its owner gets."""
    table, times = feed
    shared_table = shared(f"feed:delta:{bucket}:feed", history=True).table("feed")
    read = lambda **which: delta_sharing.load_table_changes_as_pandas(
        shared_table, use_delta_format=use_delta_format, **which)
    assert table.version() == 7
    for first, last in ((0, None), (1, 1), (2, 4), (4, 6), (5, 5), (7, None)):
        own = pa.table(table.load_cdf(starting_version=first, ending_version=last).read_all()).to_pylist()
        found = read(starting_version=first, ending_version=last)
        assert changed(found.to_dict("records")) == changed(own), (first, last)
        assert [*found.columns] == ["id", "s", "p", "_change_type", "_commit_version", "_commit_timestamp"]
    # The first time lies before version 0, the second one behind it.
    own = pa.table(table.load_cdf(starting_version=2, ending_version=3).read_all()).to_pylist()
    found = read(starting_timestamp=times[2], ending_timestamp=times[4])
    assert changed(found.to_dict("records")) == changed(own)
    assert read(starting_version=8).empty
    for wrong in ({"starting_version": 9}, {"starting_version": 3, "ending_version": 2}, {"ending_version": 2},
                  {"starting_timestamp": "2100-01-01T00:00:00Z"}, {"starting_version": 1, "ending_timestamp": times[0]}):
        with pytest.raises(requests.HTTPError) as e:
            read(**wrong)
        assert e.value.response.status_code == 400, wrong


@pytest.mark.ci
def test_change_data_feed_of_deletion_vectors(shared, bucket):
    """Rows that only a vector tells about: the client makes them of the file before and after."""
    from harness import delta_fixture

    expected = delta_fixture.upload_feed(make_client(), bucket, "fed")
    profile = shared(f"fed:delta:{bucket}:fed", history=True)
    for first in (0, 1):
        frame = delta_sharing.load_table_changes_as_pandas(profile.table("fed"), starting_version=first, use_delta_format=True)
        found = [(int(r["_commit_version"]), r["_change_type"], int(r["value"])) for r in frame.to_dict("records")]
        assert sorted(found) == [row for row in expected if row[0] >= first]
    frame = delta_sharing.load_table_changes_as_pandas(profile.table("fed"), starting_version=0)
    assert sorted((int(r["_commit_version"]), r["_change_type"], int(r["value"])) for r in frame.to_dict("records")) == expected


def test_changes_in_odd_partitions(shared, bucket, storage_options):
    where, row = f"s3://{bucket}/odd", {"id": [1], "s": ["old"], "p": ["a b/ä%20"]}
    write_deltalake(where, pa.table(row), partition_by=["p"], storage_options=storage_options,
                    configuration={"delta.enableChangeDataFeed": "true"})
    DeltaTable(where, storage_options=storage_options).update(updates={"s": "'new'"})
    profile = shared(f"odd:delta:{bucket}:odd", history=True)
    for use_delta_format in (False, True):
        frame = delta_sharing.load_table_changes_as_pandas(profile.table("odd"), starting_version=1, use_delta_format=use_delta_format)
        assert changed(frame.to_dict("records")) == [
            (1, "update_postimage", 1, "new", "a b/ä%20"), (1, "update_preimage", 1, "old", "a b/ä%20")]


@pytest.mark.ci
def test_following_a_table(shared, numbers, bucket, storage_options):
    """What Spark's streams ask for, by hand: files that came and went since a version."""
    profile = shared(numbers, history=True)
    DeltaTable(f"s3://{bucket}/numbers", storage_options=storage_options).delete("n < 10")
    kinds = lambda lines: sorted((kind, file["version"]) for line in lines[2:] for kind, file in line.items())
    answer, lines = query(profile, "numbers", {"startingVersion": 2})
    assert answer.headers["delta-table-version"] == "2" and lines[1]["metaData"]["version"] == 2
    assert kinds(lines) == [("add", 2), ("add", 3), ("remove", 4)]
    for line in lines[2:]:
        (file,) = line.values()
        assert len(requests.get(file["url"]).content) == file["size"] and abs(file["timestamp"] / 1000 - time.time()) < 600
    _, lines = query(profile, "numbers", {"startingVersion": 2, "endingVersion": 2})
    assert kinds(lines) == [("add", 2)]
    _, lines = query(profile, "numbers", {"startingVersion": 4}, **{"delta-sharing-capabilities": "responseformat=delta"})
    assert [list(file["deltaSingleAction"]) for file in files(lines)] == [["remove"]]
    assert kinds(query(profile, "numbers", {"startingVersion": 5})[1]) == []
    behind, _ = query(profile, "numbers", {"startingVersion": 6})
    assert behind.status_code == 400 and "the latest is 4" in behind.text
    feed = requests.get(profile.url(f"shares/{profile.share}/schemas/s/tables/numbers/changes?startingVersion=0"), headers=profile.headers())
    assert feed.status_code == 400 and "delta.enableChangeDataFeed" in feed.json()["message"]


@pytest.mark.ci
def test_pandas_with_hints(shared, numbers):
    """The client hands on what the server leaves: whole files, and none that can't hold a wanted row."""
    table = shared(numbers, history=True).table("numbers")
    read = lambda **more: sorted(delta_sharing.load_as_pandas(table, **more)["n"])
    for use_delta_format in (False, True):
        assert read(jsonPredicateHints=hint("equal", "p", "string", "p1"), use_delta_format=use_delta_format) == [*range(10, 20), *range(30, 40)]
        assert read(jsonPredicateHints=hint("lessThan", "n", "long", 10), use_delta_format=use_delta_format) == [*range(10)]
    both = json.dumps({"op": "and", "children": [json.loads(hint("greaterThanOrEqual", "n", "long", 20)), json.loads(hint("equal", "p", "string", "p0"))]})
    assert read(jsonPredicateHints=both) == [*range(20, 30)]
    assert read(jsonPredicateHints=hint("lessThan", "n", "long", 10), version=1, limit=3) == [0, 1, 2]
    nothing = delta_sharing.load_as_pandas(table, jsonPredicateHints=hint("greaterThan", "n", "long", 39))
    assert len(nothing) == 0 and list(nothing.columns) == ["n", "p"]


@pytest.mark.ci
def test_life_of_urls(shared, cli, numbers):
    profile = shared(numbers)
    try:
        for life, seconds in (("2h", 7200), ("90m", 5400)):
            cli("admin", "config", "set", "it", "delta_sharing.presigned_url_expiry", life)
            # A node may answer by what it knew a second ago.
            changed = time.monotonic()
            while f"X-Amz-Expires={seconds}&" not in (file := files(query(profile, "numbers", {})[1])[0])["url"]:
                assert time.monotonic() - changed < 2.0, file
            assert abs(file["expirationTimestamp"] / 1000 - time.time() - seconds) < 60
        for bad in ("8d", "1s", "soon"):
            assert cli.run("admin", "config", "set", "it", "delta_sharing.presigned_url_expiry", bad).returncode != 0
    finally:
        cli("admin", "config", "reset", "it", "delta_sharing.presigned_url_expiry")


def test_wrong_methods_and_paths(shared, numbers):
    profile = shared(numbers)
    for method, tail, status in (("DELETE", "shares", 405), ("PUT", f"shares/{profile.share}", 405),
                                 ("GET", "nothing/here", 404), ("GET", "", 404)):
        answer = requests.request(method, profile.url(tail).rstrip("/"), headers=profile.headers())
        assert answer.status_code == status and set(answer.json()) == {"errorCode", "message"}, (method, tail)
        assert answer.headers["content-type"] == "application/json; charset=utf-8"


@pytest.mark.ci
def test_expired_token(cli, numbers, tmp_path):
    share = "expiring-share"
    cli("table", "share", "create", f"it/{share}", "s", numbers)
    try:
        token = cli.json("table", "share", "token", "create", f"it/{share}", "--expires", "1s")[0]
        profile = token["profile"]
        assert profile["expirationTime"]
        headers = {"Authorization": f"Bearer {profile['bearerToken']}"}
        deadline = time.monotonic() + 10
        while requests.get(profile["endpoint"] + "/shares", headers=headers).status_code != 401:
            assert time.monotonic() < deadline
    finally:
        cli("table", "share", "remove", f"it/{share}")


def test_reads_while_the_table_changes(shared, numbers, bucket, storage_options):
    profile = shared(numbers, history=True)
    stop = threading.Event()

    def write():
        n = 100
        while not stop.is_set():
            write_deltalake(f"s3://{bucket}/numbers", pa.table({"n": [n], "p": ["p0"]}), mode="append",
                            storage_options=storage_options)
            n += 1

    writer = threading.Thread(target=write)
    writer.start()
    try:
        last = 0
        for _ in range(10):
            rows = len(delta_sharing.load_as_pandas(profile.table("numbers")))
            assert rows >= max(last, 40)
            last = rows
    finally:
        stop.set()
        writer.join()
    table = DeltaTable(f"s3://{bucket}/numbers", storage_options=storage_options)
    assert len(delta_sharing.load_as_pandas(profile.table("numbers"))) == table.to_pyarrow_table().num_rows
