"""A shared Delta table whose files are bytes of any kind: nobody looks into them."""

import json
import os
import urllib.request
import zlib

BUCKET, SHARE, TABLE = "shared", "bars", "measured"
QUERY = f"/_delta-sharing/v1/shares/{SHARE}/schemas/s/tables/{TABLE}"


def fill(node, n_files, file_bytes):
    """Writes and shares it. Gives the sum of each file."""
    s3, sums = node.s3(), {}
    s3.create_bucket(Bucket=BUCKET)
    schema = {"type": "struct", "fields": [{"name": "id", "type": "long", "nullable": True, "metadata": {}}]}
    actions = [{"protocol": {"minReaderVersion": 1, "minWriterVersion": 2}},
               {"metaData": {"id": "4f2f1f3e-0000-4000-8000-000000000001", "format": {"provider": "parquet", "options": {}},
                             "schemaString": json.dumps(schema), "partitionColumns": [], "configuration": {}, "createdTime": 1}}]
    for n in range(n_files):
        name, body = f"part-{n:02}.parquet", os.urandom(file_bytes)
        sums[name] = zlib.crc32(body)
        s3.put_object(Bucket=BUCKET, Key=f"{TABLE}/{name}", Body=body)
        actions.append({"add": {"path": name, "partitionValues": {}, "size": file_bytes, "modificationTime": 1, "dataChange": True}})
    s3.put_object(Bucket=BUCKET, Key=f"{TABLE}/_delta_log/{0:020}.json", Body="\n".join(map(json.dumps, actions)).encode())
    node.admin("POST", "shares", {"name": SHARE})
    table = {"schema": "s", "name": TABLE, "sourceType": "delta", "bucket": BUCKET, "location": TABLE}
    node.admin("PATCH", f"shares/{SHARE}", {"add": [table]})
    return sums


def new_token(node):
    """Id and text of a token for the share."""
    made = node.admin("POST", f"shares/{SHARE}/tokens", {})
    return made["tokenId"], made["token"]


def request(endpoint, token, what):
    """A request for `metadata` of the table, or a `query`."""
    return urllib.request.Request(f"{endpoint}{QUERY}/{what}", data=b"{}" if what == "query" else None,
                                  headers={"Authorization": f"Bearer {token}", "Content-Type": "application/json"})


def urls(answer):
    """Of the files in the answer to a query."""
    return [line["file"]["url"] for line in map(json.loads, answer) if "file" in line]
