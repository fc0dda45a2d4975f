"""A share's delete protection keeps what a Delta table needs, and nothing else."""

import io
import json
import re
import shlex

import delta_sharing
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from botocore.exceptions import ClientError
from deltalake import DeltaTable, write_deltalake
from harness import delta_fixture

LOG = "t/_delta_log/{:020}.{}"


@pytest.fixture
def protect(bucket, cli, shared):
    """Depends on `bucket` first, so that the share is removed before the bucket is emptied."""

    def protect():
        profile = shared(f"t:delta:{bucket}:t")
        cli("table", "share", "update", f"it/{profile.share}", "--delete-protection", "on")
        return profile

    return protect


def keys(s3, bucket):
    return {item["Key"] for item in s3.list_objects_v2(Bucket=bucket)["Contents"]}


def refusal(call, **request):
    with pytest.raises(ClientError) as refused:
        call(**request)
    assert refused.value.response["Error"]["Code"] == "AccessDenied"
    return refused.value.response["Error"]["Message"]


def kept_by_bulk_delete(s3, bucket):
    result = s3.delete_objects(Bucket=bucket, Delete={"Objects": [{"Key": key} for key in keys(s3, bucket)]})
    assert {error["Key"] for error in result.get("Errors", [])} == keys(s3, bucket)
    return keys(s3, bucket)


@pytest.mark.ci
def test_every_way_to_destroy_a_live_file_is_refused_until_the_remedy_is_run(s3, bucket, cli, protect):
    rows = delta_fixture.upload(s3, bucket, "t")
    live, profile = keys(s3, bucket), protect()
    s3.put_object(Bucket=bucket, Key="t2/other", Body=b"other")
    for key in live:
        place = {"Bucket": bucket, "Key": key}
        upload = s3.create_multipart_upload(**place)["UploadId"]
        part = {"PartNumber": 1, "ETag": s3.upload_part(**place, UploadId=upload, PartNumber=1, Body=b"x")["ETag"]}
        messages = {
            refusal(s3.delete_object, **place),
            refusal(s3.delete_object, **place, VersionId="null"),
            refusal(s3.put_object, **place, Body=b"x"),
            refusal(s3.put_object, **place, Body=b"x", IfMatch=s3.head_object(**place)["ETag"]),
            refusal(s3.copy_object, **place, CopySource=f"{bucket}/t2/other"),
            refusal(s3.complete_multipart_upload, **place, UploadId=upload, MultipartUpload={"Parts": [part]}),
        }
        (message,) = messages
        assert f"'{profile.share}.s.t'" in message
        # A client may send a write again whose response it lost.
        s3.put_object(**place, Body=s3.get_object(**place)["Body"].read())
    for body in (b"first", b"second"):
        s3.put_object(Bucket=bucket, Key="t/uncommitted.parquet", Body=body)
    assert kept_by_bulk_delete(s3, bucket) == live
    with pytest.raises(ClientError, match="BucketNotEmpty"):
        s3.delete_bucket(Bucket=bucket)
    assert sorted(delta_sharing.load_as_pandas(profile.table("t"))["value"]) == rows

    cli(*shlex.split(re.search("lakeport (.*)", message)[1].replace("ALIAS", "it")))
    s3.delete_object(Bucket=bucket, Key=key)


@pytest.mark.ci
def test_an_engine_still_writes_vacuums_and_cleans_its_log(s3, bucket, protect, storage_options):
    url, options = f"s3://{bucket}/t", {"storage_options": storage_options}
    write_deltalake(url, pa.table({"n": [0], "p": ["a b"]}), partition_by=["p"], **options,
                    configuration={"delta.logRetentionDuration": "interval 0 seconds", "delta.enableExpiredLogCleanup": "false"})
    profile = protect()
    for n in range(1, 4):
        write_deltalake(url, pa.table({"n": [n], "p": ["a b"]}), mode="append", **options)
    refusal(s3.delete_object, Bucket=bucket, Key=LOG.format(0, "json"))
    table = DeltaTable(url, **options)
    table.optimize.compact()
    assert len(table.vacuum(retention_hours=0, enforce_retention_duration=False, dry_run=False)) == 4
    table = DeltaTable(url, **options)
    table.create_checkpoint()
    table.create_checkpoint()
    table.cleanup_metadata()
    assert LOG.format(0, "json") not in keys(s3, bucket)

    left = kept_by_bulk_delete(s3, bucket)
    log = {LOG.format(table.version(), suffix) for suffix in ("json", "checkpoint.parquet")}
    assert log < left and len(left) == 3
    assert sorted(DeltaTable(url, **options).to_pyarrow_table()["n"].to_pylist()) == [0, 1, 2, 3]
    assert sorted(delta_sharing.load_as_pandas(profile.table("t"))["n"]) == [0, 1, 2, 3]


def test_the_sidecars_of_the_last_checkpoint_stay(s3, bucket, protect, storage_options):
    write_deltalake(f"s3://{bucket}/t", pa.table({"n": [1]}), storage_options=storage_options)
    commit = [json.loads(line) for line in s3.get_object(Bucket=bucket, Key=LOG.format(0, "json"))["Body"].read().splitlines()]
    actions = {name: action for line in commit for name, action in line.items()}
    protocol = {"minReaderVersion": 3, "minWriterVersion": 7, "readerFeatures": ["v2Checkpoint"], "writerFeatures": ["v2Checkpoint"]}
    delta_fixture.put_commit(s3, bucket, "t", 1, [{"protocol": protocol}])
    add = pa.struct({"path": pa.string(), "partitionValues": pa.map_(pa.string(), pa.string()), "size": pa.int64(),
                     "modificationTime": pa.int64(), "dataChange": pa.bool_()})
    sidecar = io.BytesIO()
    pq.write_table(pa.table({"add": pa.array([actions["add"] | {"partitionValues": []}], add)}), sidecar)
    for name in ("used", "unused"):
        s3.put_object(Bucket=bucket, Key=f"t/_delta_log/_sidecars/{name}.parquet", Body=sidecar.getvalue())
    lines = [{"checkpointMetadata": {"version": 1}}, {"protocol": protocol}, {"metaData": actions["metaData"]},
             {"sidecar": {"path": "used.parquet", "sizeInBytes": sidecar.tell(), "modificationTime": 1}}]
    checkpoint = LOG.format(1, "checkpoint.80a083e8-7026-4e79-81be-64bd76c43a11.json")
    s3.put_object(Bucket=bucket, Key=checkpoint, Body="\n".join(map(json.dumps, lines)).encode())
    protect()
    assert kept_by_bulk_delete(s3, bucket) == {
        checkpoint, LOG.format(1, "json"), "t/_delta_log/_sidecars/used.parquet", f"t/{actions['add']['path']}"}


def test_only_the_current_version_of_a_live_file_stays(s3, bucket, protect):
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    place = {"Bucket": bucket, "Key": "t/part-00000-hand.snappy.parquet"}
    old = s3.put_object(**place, Body=b"old")["VersionId"]
    delta_fixture.upload(s3, bucket, "t")
    current, marker = s3.head_object(**place)["VersionId"], s3.delete_object(**place)["VersionId"]
    protect()
    refusal(s3.delete_object, **place, VersionId=current)
    s3.delete_object(**place, VersionId=marker)
    refusal(s3.delete_object, **place)
    refusal(s3.delete_object, **place, VersionId=current)
    s3.delete_object(**place, VersionId=old)


def test_nothing_is_deleted_while_the_log_is_unreadable(s3, bucket, protect):
    delta_fixture.upload(s3, bucket, "t")
    protect()
    s3.put_object(Bucket=bucket, Key=LOG.format(1, "json"), Body=b"{not json")
    message = refusal(s3.delete_object, Bucket=bucket, Key="t/part-00000-hand.snappy.parquet")
    assert "can't be read" in message and "--delete-protection off" in message
