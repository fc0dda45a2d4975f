"""Column lists, row filters and partition filters: recipients get exactly their part, by whichever route they ask."""

import json
import random
import uuid
from datetime import date, datetime, timedelta, timezone
from decimal import Decimal

import boto3
import delta_sharing
import duckdb
import pyarrow as pa
import pytest
import requests
from botocore.exceptions import ClientError
from conftest import ACCESS_KEY, ENDPOINT, SECRET_KEY
from deltalake import DeltaTable, write_deltalake
from harness import delta_fixture
from harness.iceberg_tables import Refused, by_key, hint, read
from harness.rule_readers import iceberg_texts
from harness.share_views import FORMATS, Log, field, sharing, urls_in
from pyiceberg.catalog import load_catalog
from pyiceberg.transforms import IdentityTransform
from s3_raw import signed

PEOPLE = pa.table({
    "id": [1, 2, 777_001, 4, 777_002], "name": ["ann", "bob", "MARKER row", "dee", "MARKER row"],
    "tier": ["open", "open", "MARKER tier", "open", None], "MARKER_salary": ["MARKER pay"] * 5,
    "site": ["MARKER-site"] * 3 + ["MARKER-other"] * 2,
})
PART = "--columns", "id,name", "--row-filter", "tier <> 'MARKER tier'"


@pytest.fixture
def share(cli, tmp_path):
    with sharing(cli, tmp_path) as share:
        yield share


@pytest.fixture(scope="module")
def create(warehouse):
    """Creates an Iceberg table, and returns it with its source for a share."""
    catalog = load_catalog("lake", type="rest", uri=f"{ENDPOINT}/_iceberg", warehouse=warehouse, credential=f"{ACCESS_KEY}:{SECRET_KEY}")
    catalog.create_namespace("n")

    def create(rows, *partition_by):
        name = f"t{uuid.uuid4().hex[:8]}"
        table = catalog.create_table(f"n.{name}", rows.schema, properties={"note": "MARKER property"})
        for column in partition_by:
            table.update_spec().add_identity(column).commit()
        table.append(rows)
        return table, f"uniform:{warehouse}:n:{name}"

    return create


@pytest.fixture
def write(bucket, storage_options):
    def write(rows, **options):
        write_deltalake(f"s3://{bucket}/t", rows, storage_options=storage_options, **options)
        return DeltaTable(f"s3://{bucket}/t", storage_options=storage_options), f"delta:{bucket}:t"

    return write


def assert_withheld(shared):
    profile = shared.profile
    catalog = load_catalog("shared", type="rest", uri=profile["icebergEndpoint"], warehouse=shared.name, token=profile["bearerToken"])
    seen, by_iceberg = shared.everything(), "\n".join(iceberg_texts(catalog.load_table("s.t")))
    assert "ann" in seen and "ann" in by_iceberg and "MARKER" not in by_iceberg
    for marker in "MARKER", "777001", "777002":
        # The random digits of a signature may hold a number.
        found = [line for line in seen.replace(",", "\n").splitlines() if marker in line and "X-Amz-Signature" not in line]
        assert not found and "MARKER" not in seen, found
    assert 400 <= shared.request("/temporary-table-credentials", {}).status_code < 500


@pytest.mark.ci
def test_no_route_of_a_delta_table_has_withheld_values(write, share):
    feed = {"delta.enableChangeDataFeed": "true"}
    table, source = write(PEOPLE, partition_by=["site"], configuration=feed, name="MARKER name", description="MARKER text")
    table.alter.add_constraint({"c": "name <> 'MARKER rule'"})
    table.update({"name": "name || '!'"}, predicate="id = 2 OR id = 777001")
    table.delete("id = 4 OR id = 777002")
    shared = share(source, *PART, "--history", "on")
    assert shared.rows() == [{"id": 1, "name": "ann"}, {"id": 2, "name": "bob!"}]
    assert [row["id"] for row in shared.rows(version=0)] == [1, 2, 4]
    feed = pa.table(table.load_cdf(starting_version=0).read_all())
    expected = duckdb.sql("SELECT _commit_version, _change_type, id, name FROM feed WHERE tier <> 'MARKER tier'").fetchall()
    for use_delta_format in False, True:
        found = delta_sharing.load_table_changes_as_pandas(shared.url, starting_version=0, use_delta_format=use_delta_format)
        assert sorted(found[["_commit_version", "_change_type", "id", "name"]].itertuples(index=False)) == sorted(expected)
    assert_withheld(shared)
    [file] = shared.files()
    metadata = json.loads(shared.request("/metadata").text.splitlines()[1])["metaData"]
    assert (metadata["numFiles"], metadata["size"], json.loads(file["stats"])["numRecords"]) == (1, file["size"], 2)


def test_no_route_of_an_iceberg_table_has_withheld_values(create, share):
    table, source = create(PEOPLE, "site")
    table.delete("id = 4 or id = 777001")
    shared = share(source, *PART)
    assert shared.rows() == by_key(table.scan("tier == 'open'", ("id", "name")).to_arrow().to_pylist())
    assert_withheld(shared)


def test_hints_and_pages_reveal_nothing(write, share):
    _, source = write(PEOPLE, partition_by=["site"])
    for _ in range(3):
        write(PEOPLE.slice(2, 1), mode="append")
    shared = share(source, *PART)

    def ids(**body):
        return sorted(file["id"] for file in shared.files(**body))

    for column in "MARKER_salary", "site", "tier":
        for value in "MARKER pay", "MARKER-site", "open", "no such value":
            assert ids(predicateHints=[f"{column} = '{value}'"]) == ids(jsonPredicateHints=hint("equal", column, "string", value)) == ids()
    assert ids(predicateHints=["id > 1000"]) == []
    assert len(ids(predicateHints=["id = 4"])) == 1
    pages, body = [], {"maxFiles": 1}
    while body:
        lines = [json.loads(line) for line in shared.request("/query", body).text.splitlines()]
        pages.append([line["file"]["id"] for line in lines if "file" in line])
        token = lines[-1]["endStreamAction"].get("nextPageToken")
        body = token and {"maxFiles": 1, "pageToken": token}
    assert sorted(pages[:2]) == [[id_] for id_ in ids()] and pages[2:] in ([], [[]])


def test_a_restriction_ends_earlier_urls_and_tokens(write, share):
    shared = share(write(PEOPLE)[1], "--history", "on")
    for options in [("--columns", "id,name,tier"), PART]:
        lines = [json.loads(line) for line in shared.request("/query", {"includeRefreshToken": True}).text.splitlines()]
        url, token = lines[2]["file"]["url"], lines[-1]["endStreamAction"]["refreshToken"]
        assert requests.get(url, timeout=30).ok
        shared.update(*options)
        assert requests.get(url, timeout=30).status_code == 403
        assert shared.request("/query", {"refreshToken": token}).status_code == 400


@pytest.mark.parametrize("option", [("--rewrite", "on"), ("--columns", "id"), ("--partition-filter", "site IS NULL")])
def test_a_restriction_ends_earlier_credentials(create, share, option):
    table, source = create(PEOPLE, "site")
    shared = share(source)
    url = f"{shared.profile['icebergEndpoint']}/v1/shares/{shared.name}/namespaces/s/tables/t/credentials"
    config = requests.get(url, headers=shared.headers, timeout=30).json()["storage-credentials"][0]["config"]
    s3 = boto3.client("s3", endpoint_url=ENDPOINT, region_name="us-east-1", aws_access_key_id=config["s3.access-key-id"],
                      aws_secret_access_key=config["s3.secret-access-key"], aws_session_token=config["s3.session-token"])
    bucket, key = next(iter(table.scan().plan_files())).file.file_path.removeprefix("s3://").split("/", 1)
    assert s3.get_object(Bucket=bucket, Key=key)["Body"].read().startswith(b"PAR1")
    shared.update(*option)
    with pytest.raises(ClientError):
        s3.get_object(Bucket=bucket, Key=key)


def test_directory_access_excludes_restrictions(write, share, cli):
    shared = share(write(PEOPLE, partition_by=["site"])[1], "--directory-access", "on")
    assert shared.request("/temporary-table-credentials", {}).ok
    for option in ("--rewrite", "on"), ("--columns", "id"), ("--row-filter", "id = 1"), ("--partition-filter", "site IS NULL"):
        done = cli.run("table", "share", "update", f"it/{shared.name}", *option)
        assert done.returncode and "directory" in done.stderr, done.stderr


def test_an_asynchronous_query_is_restricted_too(write, share):
    shared, capabilities = share(write(PEOPLE)[1], *PART), f"{FORMATS[0]};asyncquery=true"
    first = response = shared.request("/query", {"idempotencyKey": "k"}, capabilities)
    while '"queryStatus"' in response.text:
        response = shared.request(f"/queries/{first.json()['queryStatus']['queryId']}", {}, capabilities)
    assert first is not response and "MARKER" not in response.text
    assert [json.loads(line)["file"]["id"] for line in response.text.splitlines() if '"file"' in line] == [shared.files()[0]["id"]]


def test_filters_equal_duckdb(write, share):
    chance, start = random.Random(18), datetime(2026, 1, 1, tzinfo=timezone.utc)
    values = {
        "n": [-3, 0, 2, 3, 2**53 + 1], "x": [float("nan"), -0.0, 0.1, float("inf")], "s": ["", "a", "ab", "o'é", "B"], "b": [True, False],
        "d": [Decimal("0.10"), Decimal("-2.55")], "day": [date(2026, 1, 1), date(1969, 12, 31)], "p": ["eu", "us"],
        "at": [start, start + timedelta(microseconds=1)], "o": [{"v": 1}, {"v": None}],
    }
    rows = pa.table({"k": range(120)} | {name: [chance.choice([*some, None]) for _ in range(120)] for name, some in values.items()})
    atoms = [
        "n > 2.5", "n = 9007199254740992", "-3 >= n", "n IN (0, 3)", "n NOT IN (2, NULL)", "n BETWEEN 0 AND 2", "n < k", "x > 0", "x = 0",
        "x <= 0.1", "s = ''", "s = 'o''é'", "s < 'a'", "s LIKE 'a%'", "s NOT LIKE '_'", "s IS NULL", "b", "b IS NOT TRUE", "b = FALSE",
        "d = 0.1", "d < -2.549", "day < '1970-01-01'", "day = DATE '2026-01-01'", "p = 'eu'", "p IS NULL", "o.v = 1", "o.v IS NULL",
        "o IS NOT NULL", "\"at\" > '2026-01-01 01:00:00+01:00'", "\"at\" = DATE '2026-01-01'",
    ]
    chance.shuffle(atoms)
    shared, db = share(write(rows, partition_by=["p"])[1]), duckdb.connect()
    db.execute("SET TimeZone = 'UTC'")
    # DuckDB hands filters on Arrow tables to pyarrow, which orders NaN differently.
    db.execute("CREATE TABLE t AS FROM rows")
    shapes = ["{} OR {} AND NOT {}", "NOT ({} AND {}) AND {}", "NOT ({} OR {}) OR {}"]
    for at in range(0, len(atoms), 2):
        condition = chance.choice(shapes).format(*atoms[at:at + 2], chance.choice(atoms))
        shared.update("--columns", "k", "--row-filter", condition)
        expected = [k for (k,) in db.sql(f"SELECT k FROM t WHERE {condition} ORDER BY k").fetchall()]
        assert [row["k"] for row in read(shared.url, use_delta_format=False)] == expected, condition


def test_partition_filters_copy_nothing(write, create, share):
    rows = pa.table({"id": [1, 777_001, 777_002], "name": ["ann", "MARKER", "MARKER"], "site": ["eu", "MARKER site", None]})
    for _, source in write(rows, partition_by=["site"]), create(rows, "site"):
        shared = share(source, "--partition-filter", "site <> 'MARKER site'")
        assert shared.rows() == rows.to_pylist()[:1]
        assert shared.rewritten() == [False]
        # Whether there is a next page must not tell if a withheld file matches a hint.
        ends = [shared.request("/query", {"maxFiles": 0, "predicateHints": [f"id = {n}"]}).text for n in (777_001, 888_888)]
        assert ("nextPageToken" in ends[0]) == ("nextPageToken" in ends[1])
        assert_withheld(shared)


def test_partition_filter_keeps_vectors_of_other_partitions(s3, bucket, share):
    log, records = Log(s3, bucket, ["deletionVectors"]), []
    for deleted in [0], [1, 2]:
        vector = delta_fixture.put_vector(s3, bucket, "scratch", deleted)
        key = s3.list_objects_v2(Bucket=bucket, Prefix="scratch/")["Contents"][0]["Key"]
        records.append((vector, s3.get_object(Bucket=bucket, Key=key)["Body"].read()[1:]))
        s3.delete_object(Bucket=bucket, Key=key)
    s3.put_object(Bucket=bucket, Key=f"{log.prefix}/both.bin", Body=b"\x01" + records[0][1] + records[1][1])
    place = {"storageType": "p", "pathOrInlineDv": f"s3://{bucket}/{log.prefix}/both.bin"}
    adds = [{"add": log.file(pa.table({"n": [0, 1, 2]}), p=p) | {"deletionVector": vector | place | {"offset": offset}}}
            for p, (vector, _), offset in zip("ab", records, [1, 1 + len(records[0][1])], strict=True)]
    log.commit(log.metadata([field("n", "long"), field("p", "string")], ["p"]), *adds)
    shared = share(log.source, "--partition-filter", "p = 'b'", "--history", "on")
    assert read(shared.url) == [{"n": 0, "p": "b"}]
    _, vector_url = urls_in(json.loads(shared.request("/query", {}, FORMATS[1]).text.splitlines()[2]))
    assert requests.get(vector_url, timeout=30).content == b"\x01" + records[1][1]


def test_partition_filter_copies_the_files_of_an_older_spec(create, share):
    rows = pa.table({"id": [1, 2], "site": ["eu", "us"]})
    table, source = create(rows)
    table.update_spec().add_identity("site").commit()
    table.append(rows)
    shared = share(source, "--partition-filter", "site = 'eu'")
    assert shared.rows() == [{"id": 1, "site": "eu"}] * 2
    assert shared.rewritten() == [True, False]


def test_invalid_options_change_nothing(write, share, cli):
    shared = share(write(PEOPLE, partition_by=["site"])[1], *PART)
    before = shared.files()
    for option, value, said in [
        ("--columns", "id,nope", "no column 'nope'"), ("--row-filter", "nope = 1", "no column 'nope'"),
        ("--row-filter", "id = 'x'", "a number"), ("--row-filter", "id = 1 OR", "ends too early"),
        ("--row-filter", "upper(name) = 'A'", "functions"), ("--partition-filter", "id = 1", "--row-filter"),
    ]:
        done = cli.run("table", "share", "update", f"it/{shared.name}", option, value)
        assert done.returncode and said in done.stderr, done.stderr
    assert requests.get(before[0]["url"], timeout=30).ok
    assert [file["id"] for file in shared.files()] == [file["id"] for file in before]


def assert_closed(shared):
    with pytest.raises(Refused, match="closed"):
        read(shared.url)
    for tail, body in ("/metadata", None), ("/query", {}), ("/query", {"startingVersion": 0}):
        response = shared.request(tail, body)
        assert response.status_code == 400 and "closed" in response.text and "tier" not in response.text, response.text


@pytest.mark.parametrize("changed", [
    [field("id", "long", 1), field("other", "string", 3)],
    [field("id", "long", 1), field("level", "string", 2), field("other", "string", 3)],
    [field("id", "long", 1), field("other", "string", 2), field("tier", "string", 3)],
    [field("id", "long", 1), field("tier", "string", 4), field("other", "string", 3)],
    [field("id", "decimal(22,0)", 1), field("tier", "string", 2), field("other", "string", 3)],
], ids=["dropped", "renamed", "swapped", "added again", "retyped"])
def test_a_schema_change_closes_a_mapped_table(s3, bucket, share, changed):
    log = Log(s3, bucket, ["columnMapping"], {"delta.columnMapping.mode": "name", "delta.columnMapping.maxColumnId": "9"})
    fields = [field("id", "long", 1), field("tier", "string", 2), field("other", "string", 3)]
    log.commit(log.metadata(fields), {"add": log.file(pa.table({"col-1": [1, 2], "col-2": ["a", "b"], "col-3": ["b", "a"]}))})
    shared = share(log.source, "--columns", "id", "--row-filter", "tier = 'a' OR tier IS NULL", "--history", "on")
    log.commit(log.metadata([*fields, field("new", "long", 5)]))
    assert read(shared.url) == [{"id": 1}]
    log.commit(log.metadata(changed))
    assert_closed(shared)
    assert shared.request("/query", {"version": 1}).ok


def test_a_new_filter_does_not_reopen_a_column_list(s3, bucket, share):
    log = Log(s3, bucket, ["columnMapping"], {"delta.columnMapping.mode": "name", "delta.columnMapping.maxColumnId": "9"})
    file = log.file(pa.table({"col-1": [1], "col-2": ["ann"], "col-3": ["MARKER"]}))
    log.commit(log.metadata([field("id", "long", 1), field("name", "string", 2), field("pay", "string", 3)]), {"add": file})
    shared = share(log.source, "--columns", "id,name", "--history", "on")
    shared.update("--row-filter", "id > 0")
    log.commit(log.metadata([field("id", "long", 1), field("pay", "string", 2), field("name", "string", 3)]))
    with pytest.raises(AssertionError, match="pass them too: --columns"):
        shared.update("--row-filter", "id = 1")
    assert_closed(shared)
    shared.update("--row-filter", "id = 1", "--columns", "id,pay")
    assert shared.rows() == [{"id": 1, "pay": "ann"}]


def test_a_volume_may_not_open_a_filtered_table(write, share, cli, bucket):
    source = write(PEOPLE)[1]
    filtered, whole = share(source, *PART), share(source)
    for folder in "/", "t", "t/_delta_log":
        refused = cli.run("table", "share", "update", f"it/{filtered.name}", "--add", f"s:v:volume:{bucket}:{folder}")
        assert "would open the unfiltered files of table 's.t'" in refused.stderr
    cli("table", "share", "update", f"it/{filtered.name}", "--add", f"s:v:volume:{bucket}:t2")
    cli("table", "share", "update", f"it/{whole.name}", "--add", f"s:v:volume:{bucket}:t", "--yes")
    with pytest.raises(AssertionError, match="volume 's.v'"):
        whole.update(*PART)
    whole.update(*PART, "--remove", "s/v")
    assert_withheld(whole)


def test_a_volume_may_not_open_a_filtered_namespace(create, share, cli, warehouse):
    update = "table", "share", "update", f"it/{share(create(PEOPLE)[1]).name}"
    cli(*update, "--add", f"s:v:volume:{warehouse}:/", "--yes")
    assert "unfiltered files of table 'all.*'" in cli.run(*update, "--add", f"all:*:iceberg:{warehouse}:n", *PART).stderr


def test_a_column_that_comes_back_without_mapping_stays_closed(write, share):
    rows = pa.table({"id": [1, 2], "tier": ["a", "b"]})
    shared = share(write(rows)[1], "--row-filter", "tier <> 'b' OR tier IS NULL", "--history", "on")
    write(rows.select(["id"]), mode="overwrite", schema_mode="overwrite")
    write(rows, mode="append", schema_mode="merge")
    assert_closed(shared)
    shared.update("--history", "on", "--description", "unrelated")
    assert_closed(shared)
    shared.update("--row-filter", "tier = 'a'")
    assert shared.rows() == [{"id": 1, "tier": "a"}]
    assert shared.request("/query", {"version": 1}).status_code == 400


def test_a_schema_change_closes_an_iceberg_table(create, share):
    table, source = create(pa.table({"id": [1, 2], "tier": ["a", "b"], "other": ["b", "a"]}))
    table.update_spec().add_field("tier", IdentityTransform(), "part").commit()
    options = "--rewrite", "on", "--history", "on"
    shares = [share(source, option, "tier = 'a'", *options) for option in ("--row-filter", "--partition-filter")]
    table.update_schema().rename_column("tier", "level").commit()
    table.update_schema().rename_column("other", "tier").commit()
    for shared in shares:
        assert_closed(shared)


@pytest.mark.parametrize("option", ["--partition-filter", "--row-filter"])
def test_files_of_an_earlier_partitioning_do_not_pass_as_null(s3, bucket, share, option):
    log, fields = Log(s3, bucket, []), [field("id", "long"), field("day", "string"), field("owner", "string")]
    old = log.file(pa.table({"id": [1], "owner": ["MARKER"]}), day="mon")
    log.commit(log.metadata(fields, ["day"]), {"add": old})
    new = log.file(pa.table({"id": [2], "day": ["tue"]}), owner=None)
    log.commit(log.metadata(fields, ["owner"]), {"remove": old | {"extendedFileMetadata": True}}, {"add": new})
    shared = share(log.source, option, "owner IS NULL", "--history", "on")
    assert len(shared.files()) == 1
    for response in shared.request("/changes?startingVersion=1"), shared.request("/query", {"startingVersion": 1}):
        assert '"remove"' not in response.text and "changes the partition columns" in response.text
    log.commit({"remove": new | {"extendedFileMetadata": True}})
    assert '"remove"' in shared.request("/changes?startingVersion=2").text


@pytest.mark.parametrize("option", ["--partition-filter", "--row-filter"])
def test_an_empty_filter_does_not_share_a_new_table_whole(write, share, cli, option):
    _, source = write(PEOPLE)
    name = share(source).name
    for words in ("create", f"it/{name}x", "s", f"t:{source}"), ("update", f"it/{name}", "--add", f"s:u:{source}"):
        assert f"{option} is empty" in cli.run("table", "share", *words, option, "").stderr
    table = {"name": "u", "sourceType": "delta", "bucket": source.split(":")[1], "location": "t"}
    change = {"add": [{"schema": "s", **table, "options": {option[2:].replace("-f", "F"): ""}}]}
    response = signed("PATCH", f"/_lakeport/admin/v1/shares/{name}", json.dumps(change).encode(), {"Content-Type": "application/json"})
    assert response.status_code == 400 and "Filter` is empty" in response.text, response.text
