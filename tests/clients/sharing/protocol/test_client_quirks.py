"""Requests as some clients make them, which get the right rows or a refusal."""

import json
import random

import boto3
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import requests
from botocore.exceptions import ClientError
from deltalake import write_deltalake
from harness.rule_owner import Owner, counted
from harness.rule_readers import data_files
from harness.store import Store, wait_for
from harness.upserts import position_deletes, row_delta

pytestmark = pytest.mark.ci
DELTA = "responseformat=delta;readerfeatures=deletionvectors,columnmapping,timestampntz"
ROWS = pa.table({"id": [1, 2]})


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    started = Store(tmp_path_factory.mktemp("quirks"), n_drives=1).start()
    yield started
    started.close()


@pytest.mark.parametrize("cause", ["deleted rows", "mapped by ID"])
def test_the_duckdb_extension_gets_no_file_that_it_misreads(store, cause):
    owner = Owner(store, ROWS if cause == "deleted rows" else ROWS.append_column("a b", ROWS["id"])).share_history()
    reader, table = owner.recipient(), owner.iceberg()
    if cause == "deleted rows":
        row_delta(table, [position_deletes(table, [(data_files(table)[0], 0)])])

    def ask(name, tail="query"):
        return reader.ask(name, tail, DELTA, "delta-sharing-spark/3.1.0")

    assert ask("d").ok
    for response in ask("i"), ask("i", "changes?startingVersion=0"):
        assert response.ok and '"deletionVector"' not in response.text and "columnMapping.mode" not in response.text
    (file,) = [json.loads(line)["file"] for line in ask("i").text.splitlines()[2:]]
    rows = pq.read_table(pa.BufferReader(requests.get(file["deltaSingleAction"]["add"]["path"]).content))
    assert rows.to_pydict() == ({"id": [2]} if cause == "deleted rows" else {"id": [1, 2], "a b": [1, 2]})


def test_a_listing_that_fails_late_is_aborted_for_the_r_client(store):
    owner, many = Owner(store, ROWS), pa.table({"id": range(200), "part": [n // 2 for n in range(200)]})
    write_deltalake(owner.delta(), many, mode="overwrite", schema_mode="overwrite", partition_by="part")
    reader, s3 = owner.share_history().recipient(), store.s3()
    folder = f"d/part={reader.lines('d')[-1]['partitionValues']['part']}/"
    s3.delete_object(Bucket=owner.name, Key=s3.list_objects_v2(Bucket=owner.name, Prefix=folder)["Contents"][0]["Key"])
    owner.update("--row-filter", "id >= 0")
    # With a limit, the response begins after one file, however many CPUs copy them.
    assert "errorMessage" in reader.ask("d", capabilities="includeendstreamaction=true", limitHint=999).text
    with pytest.raises(requests.RequestException):
        reader.ask("d", capabilities="includeendstreamaction=true", limitHint=999, agent="r-delta-sharing/0.2.0")


def test_a_change_feed_stream_gets_the_metadata_of_each_version(store):
    owner = Owner(store, ROWS).share_history()
    owner.delta().alter.set_table_properties({"delta.enableChangeDataFeed": "true"})
    owner.append(ROWS)
    owner.delta().optimize.compact()
    write_deltalake(owner.delta(), ROWS.append_column("more", ROWS["id"]), mode="append", schema_mode="merge")
    write_deltalake(owner.delta(), ROWS.append_column("more", ROWS["id"]), mode="append")
    found = owner.recipient().lines("d", "metaData", "changes?startingVersion=1&includeHistoricalMetadata=true",
                                    capabilities=DELTA, agent="Delta-Sharing-SparkStructuredStreaming/1.4.1")
    assert [(line["version"], "more" in str(line)) for line in found] == [(version, version >= 4) for version in range(1, 6)]


def test_generated_paths_keep_the_scheme_of_their_table(store):
    owner = Owner(store, ROWS)
    empty, folder = owner.catalog.create_table("n.empty", ROWS.schema), f"s3a://{owner.name}/hadoop"
    for name in "n.empty", "n.i":
        owner.catalog.drop_table(name)
    body = empty.metadata.model_copy(update={"location": folder}).model_dump_json()
    store.s3().put_object(Bucket=owner.name, Key="hadoop/metadata/0.metadata.json", Body=body)
    owner.catalog.register_table("n.i", f"{folder}/metadata/0.metadata.json")
    (store.home / "rows.csv").write_text("id\n3\n")
    owner.append(ROWS)
    reader = owner.share_history().recipient()
    for command in ["import", str(store.home / "rows.csv"), "--append"], ["optimize"]:
        store.cli("table", *command, f"{owner.path}/n/i")
        assert all(path.startswith(folder) for path in [*data_files(owner.iceberg()), owner.iceberg().current_snapshot().manifest_list])
    for history in "on", "off":
        owner.update("--history", history)
        assert [row["id"] for row in reader.duckdb("i")] == [1, 2, 3]


def test_statements_about_kms_grant_nothing_and_a_range_error_has_the_size(store):
    store.s3().create_bucket(Bucket="empty")
    store.s3().put_object(Bucket="empty", Key="k")
    statements = [{"Effect": "Allow", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::empty/*"},
                  {"Effect": "Allow", "Action": ["kms:*"], "Resource": ["*", "arn:aws:kms:us-east-1:1:key/a"],
                   "Condition": {"StringLike": {"kms:ViaService": "s3.*"}}}]
    sts = boto3.Session(store.user, store.password, None, "us-east-1").client("sts", endpoint_url=store.endpoint)
    policy = json.dumps({"Version": "2012-10-17", "Statement": statements})
    keys = sts.assume_role(RoleArn="arn:aws:iam::1:role/any", RoleSessionName="any", Policy=policy)["Credentials"]
    session = boto3.Session(keys["AccessKeyId"], keys["SecretAccessKey"], keys["SessionToken"], "us-east-1")
    s3 = session.client("s3", endpoint_url=store.endpoint)
    with pytest.raises(ClientError, match="AccessDenied"):
        s3.put_object(Bucket="empty", Key="k")
    with pytest.raises(ClientError) as caught:
        s3.get_object(Bucket="empty", Key="k", Range="bytes=0-9")
    assert [caught.value.response["Error"][name] for name in ("ActualObjectSize", "RangeRequested")] == ["0", "bytes=0-9"]


def test_a_client_that_abandons_its_downloads_is_named_and_still_gets_whole_ranges(store):
    noise = random.Random(1)
    owner = Owner(store, pa.table({"noise": [noise.randbytes(1_000) for _ in range(3_000)]})).share_history()
    sent, before = "lakeport_sharing_bytes_sent_total", counted(store, "lakeport_sharing_bytes_sent_total")
    [file] = owner.recipient().lines("d")
    content = requests.get(file["url"]).content
    # Spark's buffer of 8 KiB also takes the headers.
    for n in range(1, 201):
        with requests.get(file["url"], headers={"Range": f"bytes={n * 7_768}-{len(content) - 1}"}, stream=True) as response:
            assert response.headers["Content-Range"] == f"bytes {n * 7_768}-{len(content) - 1}/{len(content)}"
            assert response.raw.read(8_192) == content[n * 7_768:][:8_192]
    assert requests.get(file["url"], headers={"Range": "bytes=7-"}).content == content[7:]
    wait_for(lambda: store.cli_json("share", "activity", owner.path)[0]["reads"] == 202, "all downloads are recorded")
    assert counted(store, sent) - before == store.cli_json("share", "activity", owner.path)[0]["bytes"]
    advice = store.cli("share", "activity", owner.path).stderr
    assert f"recipient '{owner.name}-r'" in advice and "vectored.io.enabled=false" in advice
