"""`table optimize` and `table vacuum` lose nothing that a Delta table's log does not know of."""

import io
import json

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from deltalake import DeltaTable, write_deltalake
from harness.delta_fixture import put_commit

ROWS = pa.table({"k": [1], "userid": ["u"], "l": [[{"a": 1}]], "at": pa.array([1], pa.timestamp("us", "UTC"))})


def add_file(s3, bucket, rows, version):
    """Commits a file as it is, as the conversion of a Parquet folder does."""
    body = io.BytesIO()
    pq.write_table(rows, body)
    s3.put_object(Bucket=bucket, Key="t/odd.parquet", Body=body.getvalue())
    add = {"path": "odd.parquet", "size": body.tell(), "partitionValues": {}, "modificationTime": 1, "dataChange": True}
    s3.put_object(Bucket=bucket, Key=f"t/_delta_log/{version:020}.json", Body=json.dumps({"add": add}))


@pytest.mark.ci
@pytest.mark.parametrize(("rows", "words"), [
    (ROWS.rename_columns({"userid": "userId"}), "'userId' differs in case"),
    (ROWS.set_column(2, "l", pa.array([[{"A": 1}]])), "'l.A' differs in case"),
    (ROWS.append_column("extra", [[1]]), "'extra' is not in the table's schema"),
    (ROWS.set_column(3, "at", pa.array([1001], pa.timestamp("ns", "UTC"))), "'at' has timestamps"),
], ids=["case", "nested case", "unknown", "nanoseconds"])
def test_optimize_leaves_files_that_would_lose_values(s3, bucket, cli, storage_options, rows, words):
    for _ in range(2):
        write_deltalake(f"s3://{bucket}/t", ROWS, mode="append", storage_options=storage_options)
    add_file(s3, bucket, rows, 2)
    for _ in range(2):
        done = cli.run("table", "optimize", f"it/{bucket}/t")
        assert done.returncode == 0 and "'odd.parquet'" in done.stderr and words in done.stderr, done
        table = DeltaTable(f"s3://{bucket}/t", storage_options=storage_options)
        assert table.version() == 3 and len(table.file_uris()) == 2 and f"s3://{bucket}/t/odd.parquet" in table.file_uris()


def test_optimize_follows_table_properties(s3, bucket, cli, storage_options):
    for _ in range(2):
        write_deltalake(f"s3://{bucket}/t", ROWS, mode="append", storage_options=storage_options)
    first = s3.get_object(Bucket=bucket, Key=f"t/_delta_log/{0:020}.json")["Body"].read().splitlines()
    [metadata] = (action for action in map(json.loads, first) if "metaData" in action)
    metadata["metaData"]["configuration"] = {"delta.dataSkippingStatsColumns": "K", "delta.parquet.compression.codec": "gzip"}
    s3.put_object(Bucket=bucket, Key=f"t/_delta_log/{2:020}.json", Body=json.dumps(metadata))
    cli("table", "optimize", f"it/{bucket}/t")
    last = s3.get_object(Bucket=bucket, Key=f"t/_delta_log/{3:020}.json")["Body"].read().splitlines()
    [add] = (action["add"] for action in map(json.loads, last) if "add" in action)
    assert json.loads(add["stats"])["minValues"] == {"k": 1}
    body = s3.get_object(Bucket=bucket, Key=f"t/{add['path']}")["Body"].read()
    assert pq.read_metadata(io.BytesIO(body)).row_group(0).column(0).compression == "GZIP"


def test_vacuum_refuses_a_folder_that_hudi_shares(s3, bucket, cli, storage_options):
    write_deltalake(f"s3://{bucket}/t", ROWS, storage_options=storage_options)
    for name in ".hoodie/hoodie.properties", "hudi.parquet":
        s3.put_object(Bucket=bucket, Key=f"t/{name}", Body=b"x")
    done = cli.run("table", "vacuum", f"it/{bucket}/t", "--dry-run")
    assert done.returncode != 0 and "Hudi" in done.stderr


@pytest.mark.parametrize("feature", ["collations", "collations-preview", "checkpointProtection"])
def test_maintenance_keeps_writer_features_and_their_metadata(s3, bucket, cli, storage_options, feature):
    for text in "aB":
        write_deltalake(f"s3://{bucket}/t", pa.table({"s": [text]}), mode="append", storage_options=storage_options)
    first = s3.get_object(Bucket=bucket, Key=f"t/_delta_log/{0:020}.json")["Body"].read().splitlines()
    [metadata] = (action["metaData"] for action in map(json.loads, first) if "metaData" in action)
    if feature == "checkpointProtection":
        metadata["configuration"] = {"delta.requireCheckpointProtectionBeforeVersion": "2"}
    else:
        field = {"name": "s", "type": "string", "nullable": True, "metadata": {"__COLLATIONS": {"s": "spark.UTF8_LCASE"}}}
        metadata["schemaString"] = json.dumps({"type": "struct", "fields": [field]})
    protocol = {"minReaderVersion": 1, "minWriterVersion": 7, "writerFeatures": ["domainMetadata", feature]}
    domain = {"domain": "delta.collations", "configuration": "{}", "removed": False}
    put_commit(s3, bucket, "t", 2, [{"protocol": protocol}, {"metaData": metadata}, {"domainMetadata": domain}])
    for command in "optimize", "checkpoint", "vacuum":
        cli("table", command, f"it/{bucket}/t")
    body = s3.get_object(Bucket=bucket, Key=f"t/_delta_log/{3:020}.checkpoint.parquet")["Body"].read()
    found = {name: action for row in pq.read_table(io.BytesIO(body)).to_pylist() for name, action in row.items() if action}
    assert found["protocol"]["writerFeatures"] == protocol["writerFeatures"] and found["domainMetadata"] == domain
    assert found["metaData"]["schemaString"] == metadata["schemaString"]
    assert dict(found["metaData"]["configuration"]) == metadata["configuration"]
    assert json.loads(found["add"]["stats"])["minValues"] == {"s": "B"}
    assert sorted(DeltaTable(f"s3://{bucket}/t", storage_options=storage_options).to_pyarrow_table()["s"].to_pylist()) == ["B", "a"]


def test_optimize_does_not_annotate_the_variants_of_an_older_writer(s3, bucket, cli):
    rows = [{"v": {"value": bytes([12, n]), "metadata": bytes([1, 0, 0])}} for n in range(2)]
    schema = {"type": "struct", "fields": [{"name": "v", "type": "variant", "nullable": True, "metadata": {}}]}
    features = ["variantType-preview"]
    actions = [
        {"protocol": {"minReaderVersion": 3, "minWriterVersion": 7, "readerFeatures": features, "writerFeatures": features}},
        {"metaData": {"id": "t", "format": {"provider": "parquet", "options": {}}, "schemaString": json.dumps(schema),
                      "partitionColumns": [], "configuration": {}}},
    ]
    for n, row in enumerate(rows):
        body = io.BytesIO()
        pq.write_table(pa.Table.from_pylist([row]), body)
        s3.put_object(Bucket=bucket, Key=f"t/{n}.parquet", Body=body.getvalue())
        actions.append({"add": {"path": f"{n}.parquet", "size": body.tell(), "partitionValues": {}, "modificationTime": n,
                                "dataChange": True}})
    put_commit(s3, bucket, "t", 0, actions)
    cli("table", "optimize", f"it/{bucket}/t")
    [new] = s3.list_objects_v2(Bucket=bucket, Prefix="t/part-")["Contents"]
    file = pq.ParquetFile(io.BytesIO(s3.get_object(Bucket=bucket, Key=new["Key"])["Body"].read()))
    assert file.read().to_pylist() == rows
    assert "Variant" not in str(file.schema)
