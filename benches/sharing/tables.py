"""Delta tables of many files, as logs only.

A sharing query reads the log of a table and signs URLs; it never opens a data file. So these tables
are a log and nothing else: their data files do not exist. Up to 1,000 files stand in one JSON
commit, more in one Parquet checkpoint of one large row group, as `deltalake` writes it (the form
that costs a reader the most memory).
"""

import io
import json
import uuid

import pyarrow as pa
import pyarrow.parquet as pq

COMMIT_FILES_MAX = 1_000
ROWS_AT_ONCE = 50_000
ROW_GROUP_ROWS = 1 << 20
PROTOCOL = {"minReaderVersion": 1, "minWriterVersion": 2}
SCHEMA = {"type": "struct", "fields": [
    {"name": name, "type": kind, "nullable": True, "metadata": {}}
    for name, kind in (("n", "long"), ("d", "string"), ("p", "string"))]}

MAP = pa.map_(pa.string(), pa.string())
ADD = pa.struct([("path", pa.string()), ("partitionValues", MAP), ("size", pa.int64()),
                 ("modificationTime", pa.int64()), ("dataChange", pa.bool_()), ("stats", pa.string())])
REMOVE = pa.struct([("path", pa.string()), ("deletionTimestamp", pa.int64()), ("dataChange", pa.bool_())])
PROTOCOL_TYPE = pa.struct([("minReaderVersion", pa.int32()), ("minWriterVersion", pa.int32())])
METADATA_TYPE = pa.struct([
    ("id", pa.string()), ("format", pa.struct([("provider", pa.string()), ("options", MAP)])),
    ("schemaString", pa.string()), ("partitionColumns", pa.list_(pa.string())), ("configuration", MAP),
    ("createdTime", pa.int64())])
CHECKPOINT = pa.schema([("protocol", PROTOCOL_TYPE), ("metaData", METADATA_TYPE), ("add", ADD), ("remove", REMOVE)])


def metadata():
    return {"id": str(uuid.uuid4()), "format": {"provider": "parquet", "options": {}},
            "schemaString": json.dumps(SCHEMA), "partitionColumns": ["p"], "configuration": {},
            "createdTime": 1_700_000_000_000}


def add(n):
    """File `n`: a path of 81 characters and statistics of two columns, as Spark and deltalake write them."""
    name = uuid.UUID(int=(n * 2_654_435_761 * 40_503) % (1 << 128))
    stats = {"numRecords": 1_000, "minValues": {"n": n * 1_000, "d": f"a{n:08d}"},
             "maxValues": {"n": n * 1_000 + 999, "d": f"z{n:08d}"}, "nullCount": {"n": 0, "d": 0}}
    return {"path": f"p={n % 100:02d}/part-{n:05d}-{name}-c000.snappy.parquet",
            "partitionValues": {"p": f"{n % 100:02d}"}, "size": 1_000 + n, "modificationTime": 1_700_000_000_000,
            "dataChange": True, "stats": json.dumps(stats, separators=(",", ":"))}


def commit(actions):
    return "\n".join(json.dumps(action) for action in actions).encode()


def checkpoint(n_files, meta, protocol=PROTOCOL):
    """The bytes of a classic checkpoint."""
    nulls = lambda n: {name: pa.nulls(n, kind) for name, kind in zip(CHECKPOINT.names, CHECKPOINT.types)}
    head = dict(meta, format={"provider": "parquet", "options": []}, configuration=list(meta["configuration"].items()))
    tables = [pa.table(nulls(2) | {"protocol": pa.array([protocol, None], PROTOCOL_TYPE),
                                   "metaData": pa.array([None, head], METADATA_TYPE)}, schema=CHECKPOINT)]
    for start in range(0, n_files, ROWS_AT_ONCE):
        end = min(start + ROWS_AT_ONCE, n_files)
        rows = [dict(a, partitionValues=list(a["partitionValues"].items())) for a in map(add, range(start, end))]
        tables.append(pa.table(nulls(end - start) | {"add": pa.array(rows, ADD)}, schema=CHECKPOINT))
    out = io.BytesIO()
    pq.write_table(pa.concat_tables(tables), out, row_group_size=ROW_GROUP_ROWS)
    return out.getvalue()


def upload(s3, bucket, prefix, n_files, meta=None, protocol=PROTOCOL):
    """Writes the log of a table of `n_files` files."""
    key = lambda name: f"{prefix}/_delta_log/{name}"
    meta = meta or metadata()
    head = [{"protocol": protocol}, {"metaData": meta}]
    if n_files <= COMMIT_FILES_MAX:
        head += [{"add": add(n)} for n in range(n_files)]
        s3.put_object(Bucket=bucket, Key=key(f"{0:020}.json"), Body=commit(head))
        return
    body = checkpoint(n_files, meta, protocol)
    s3.put_object(Bucket=bucket, Key=key(f"{0:020}.json"), Body=commit(head))
    s3.upload_fileobj(io.BytesIO(body), bucket, key(f"{0:020}.checkpoint.parquet"))
    hint = {"version": 0, "size": n_files + 2}
    s3.put_object(Bucket=bucket, Key=key("_last_checkpoint"), Body=json.dumps(hint).encode())
