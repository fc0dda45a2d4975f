"""Delta tables with deletion vectors, written by hand from the protocol: no Python writer makes them.

One Parquet file of ten rows, of which a vector in a file of its own (`storageType` "u") deletes some. Format: Delta protocol,
"Deletion Vectors".
"""

import base64
import io
import json
import struct
import uuid
import zlib

import pyarrow as pa
import pyarrow.parquet as pq

Z85 = "0123456789abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ.-:+=^!/*?&<>()[]{}@%$#"


def z85(data):
    out = ""
    for at in range(0, len(data), 4):
        value, digits = int.from_bytes(data[at:at + 4], "big"), ""
        for _ in range(5):
            value, digit = divmod(value, 85)
            digits = Z85[digit] + digits
        out += digits
    return out


def roaring(rows):
    """A RoaringTreemap with one 32-bit bitmap that has one array container."""
    low = sorted(rows)
    container = struct.pack(f"<{len(low)}H", *low)
    bitmap = struct.pack("<II", 12346, 1) + struct.pack("<HH", 0, len(low) - 1)
    bitmap += struct.pack("<I", len(bitmap) + 4) + container
    return struct.pack("<I", 1681511377) + struct.pack("<Q", 1) + struct.pack("<I", 0) + bitmap


def put_vector(s3, bucket, prefix, deleted):
    """Writes a vector, and says what the log has of it."""
    vector, id = roaring(deleted), uuid.uuid4()
    stored = struct.pack(">I", len(vector)) + vector + struct.pack(">I", zlib.crc32(vector))
    s3.put_object(Bucket=bucket, Key=f"{prefix}/deletion_vector_{id}.bin", Body=b"\x01" + stored)
    return {"storageType": "u", "pathOrInlineDv": z85(id.bytes), "offset": 1, "sizeInBytes": len(vector),
            "cardinality": len(deleted)}


def put_commit(s3, bucket, prefix, version, lines):
    body = "\n".join(json.dumps(line) for line in lines)
    s3.put_object(Bucket=bucket, Key=f"{prefix}/_delta_log/{version:020}.json", Body=body.encode())


def upload_feed(s3, bucket, prefix, deleted=(2, 5)):
    """A table with a change data feed, where a second commit deletes rows by a vector and writes down nothing else."""
    data, name = io.BytesIO(), "part-00000-fed.snappy.parquet"
    pq.write_table(pa.table({"value": list(range(10))}), data)
    s3.put_object(Bucket=bucket, Key=f"{prefix}/{name}", Body=data.getvalue())
    schema = {"type": "struct", "fields": [{"name": "value", "type": "long", "nullable": True, "metadata": {}}]}
    known = {"path": name, "partitionValues": {}, "size": len(data.getvalue()), "dataChange": True}
    added = known | {"modificationTime": 1700000000000, "stats": json.dumps({"numRecords": 10})}
    put_commit(s3, bucket, prefix, 0, [
        {"protocol": {"minReaderVersion": 3, "minWriterVersion": 7, "readerFeatures": ["deletionVectors"],
                      "writerFeatures": ["deletionVectors", "changeDataFeed"]}},
        {"metaData": {"id": str(uuid.uuid4()), "format": {"provider": "parquet", "options": {}},
                      "schemaString": json.dumps(schema), "partitionColumns": [], "createdTime": 1700000000000,
                      "configuration": {"delta.enableDeletionVectors": "true", "delta.enableChangeDataFeed": "true"}}},
        {"add": added}])
    put_commit(s3, bucket, prefix, 1, [
        {"remove": known | {"deletionTimestamp": 1700000060000, "extendedFileMetadata": True}},
        {"add": added | {"deletionVector": put_vector(s3, bucket, prefix, deleted)}}])
    return [(0, "insert", n) for n in range(10)] + [(1, "delete", n) for n in deleted]


def upload(s3, bucket, prefix, deleted=(2, 5)):
    """A table of one version, whose columns are mapped by name as well."""
    physical = "col-11111111-2222-3333-4444-555555555555"
    field = pa.field(physical, pa.int64(), metadata={"PARQUET:field_id": "1"})
    data = io.BytesIO()
    pq.write_table(pa.table({physical: list(range(10))}, schema=pa.schema([field])), data)
    name = "part-00000-hand.snappy.parquet"
    s3.put_object(Bucket=bucket, Key=f"{prefix}/{name}", Body=data.getvalue())

    schema = {"type": "struct", "fields": [{
        "name": "value", "type": "long", "nullable": True,
        "metadata": {"delta.columnMapping.id": 1, "delta.columnMapping.physicalName": physical}}]}
    stats = {"numRecords": 10, "minValues": {physical: 0}, "maxValues": {physical: 9}, "nullCount": {physical: 0}}
    features = ["deletionVectors", "columnMapping"]
    lines = [
        {"protocol": {"minReaderVersion": 3, "minWriterVersion": 7, "readerFeatures": features,
                      "writerFeatures": features}},
        {"metaData": {"id": str(uuid.uuid4()), "format": {"provider": "parquet", "options": {}},
                      "schemaString": json.dumps(schema), "partitionColumns": [],
                      "configuration": {"delta.enableDeletionVectors": "true", "delta.columnMapping.mode": "name",
                                        "delta.columnMapping.maxColumnId": "1"}, "createdTime": 1700000000000}},
        {"add": {"path": name, "partitionValues": {}, "size": len(data.getvalue()), "modificationTime": 1700000000000,
                 "dataChange": True, "stats": json.dumps(stats),
                 "deletionVector": put_vector(s3, bucket, prefix, deleted)}},
    ]
    put_commit(s3, bucket, prefix, 0, lines)
    return [n for n in range(10) if n not in deleted]
