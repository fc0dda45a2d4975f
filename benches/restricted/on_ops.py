"""Runs on `ops`. It writes Delta tables that are sorted by day, queries them at the public address, and prints the counts as JSON."""

import datetime as dt
import io
import json
import random
import subprocess
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import boto3
import pyarrow as pa
import pyarrow.parquet as pq
import requests
from deltalake import DeltaTable, Field

ENDPOINT, ROOT = "https://lake.example.net", ("admin", Path("root-password").read_text().strip())
OPTIONS = {"endpoint_url": ENDPOINT, "region": "us-east-1", "access_key_id": ROOT[0], "secret_access_key": ROOT[1]}
S3 = boto3.client("s3", endpoint_url=ENDPOINT, aws_access_key_id=ROOT[0], aws_secret_access_key=ROOT[1])
PUBLIC_CA = "/etc/ssl/certs/ca-certificates.crt"
TODAY, DAY_ROWS, DAYS_PER_GROUP, NOISE = dt.datetime.now(dt.UTC).date(), 30_000, 35, random.Random(1)
COLUMNS = {"id": pa.array(range(DAY_ROWS)), "tenant": pa.array(f"t{n % 5}" for n in range(DAY_ROWS)),
           "card": pa.array(f"4111-{NOISE.randrange(10**11)}" for _ in range(DAY_ROWS)),
           "note": pa.array(NOISE.randbytes(17).hex() for _ in range(DAY_ROWS))}


def cli(*words: str) -> None:
    subprocess.run(["lakeport", *words], check=True, stdout=subprocess.DEVNULL)


def rows(age: int) -> pa.Table:
    return pa.table(COLUMNS | {"day": pa.repeat(TODAY - dt.timedelta(age), DAY_ROWS)})


def add_file(table: str, ages: Sequence[int]) -> dict[str, Any]:
    with pq.ParquetWriter("part", rows(0).schema, write_page_index=True, use_dictionary=["tenant", "day"]) as writer:
        for first in range(0, len(ages), DAYS_PER_GROUP):
            writer.write_table(pa.concat_tables(map(rows, ages[first:first + DAYS_PER_GROUP])), DAYS_PER_GROUP * DAY_ROWS)
    S3.upload_file("part", "sorted", f"{table}/{ages[0]}.parquet")
    stats = {"numRecords": len(ages) * DAY_ROWS, "nullCount": dict.fromkeys(rows(0).column_names, 0),
             "minValues": {"day": str(TODAY - dt.timedelta(ages[-1]))}, "maxValues": {"day": str(TODAY - dt.timedelta(ages[0]))}}
    return {"path": f"{ages[0]}.parquet", "size": Path("part").stat().st_size, "partitionValues": {}, "modificationTime": 1,
            "dataChange": True, "stats": json.dumps(stats)}


def counters(name: str) -> list[float]:
    pages = [requests.get(f"https://node{n}.lake.example.net:9000/_lakeport/metrics", auth=ROOT, timeout=60).text for n in range(1, 5)]
    return [sum(float(line.split()[-1]) for line in page.splitlines() if line.startswith(f"lakeport_sharing_{name}")) for page in pages]


class Shared:
    """One table in a share of its name, as `whole`, `listed`, `masked` and `filtered`."""

    def __init__(self, name: str, files: Sequence[Sequence[int]]) -> None:
        self.name, self.table = name, DeltaTable.create(f"s3://sorted/{name}", rows(0).schema, storage_options=OPTIONS)
        adds = [add_file(name, ages) for ages in files]
        S3.put_object(Bucket="sorted", Key=f"{name}/_delta_log/{1:020}.json", Body="\n".join(json.dumps({"add": add}) for add in adds))
        self.result: dict[str, Any] = {"files": len(adds), "bytes": sum(add["size"] for add in adds)}
        cli("share", "create", f"here/{name}", "s", f"whole:delta:sorted:{name}")
        for shared, *options in (("listed", "--exclude-columns", "card"), ("masked", "--mask", "card=last:4"),
                                 ("filtered", "--row-filter", "tenant = 't1' AND day >= current_date - 1000")):
            cli("share", "update", f"here/{name}", "--add", f"s:{shared}:delta:sorted:{name}", *options)
        cli("recipient", "create", f"here/{name}", "--share", name)
        cli("recipient", "token", "create", f"here/{name}", "--output", f"{name}.share")
        self.profile = json.loads(Path(f"{name}.share").read_text())

    def query(self, table: str, age: int | None = None) -> dict[str, Any]:
        body = {} if age is None else {"predicateHints": [f"day = '{TODAY - dt.timedelta(age)}'"]}
        url = f"{self.profile['endpoint']}/shares/{self.name}/schemas/s/tables/{table}/query"
        headers = {"Authorization": f"Bearer {self.profile['bearerToken']}"}
        copies, written, began = counters("rewrites_total"), sum(counters("rewritten_bytes_total")), time.monotonic()
        response = requests.post(url, json=body, headers=headers, verify=PUBLIC_CA, timeout=600)
        seconds = time.monotonic() - began
        response.raise_for_status()
        self.urls = [line["file"]["url"] for line in map(json.loads, response.text.splitlines()) if "file" in line]
        return {"listed": len(self.urls), "seconds": round(seconds, 3), "bytesWritten": sum(counters("rewritten_bytes_total")) - written,
                "copiedByNode": [now - then for now, then in zip(counters("rewrites_total"), copies, strict=True)]}

    def measure_mask(self) -> None:
        self.result["mask"] = self.query("masked", 5)
        tail = requests.get(self.urls[0], headers={"Range": "bytes=-100000"}, verify=PUBLIC_CA, timeout=60).content
        chunks = [chunk for group in pq.read_metadata(io.BytesIO(tail)).to_dict()["row_groups"] for chunk in group["columns"]]
        self.result["mask"]["columnBytes"] = sum(chunk["total_compressed_size"] for chunk in chunks if chunk["path_in_schema"] == "card")

    def measure_changes(self) -> None:
        self.result["allDays"] = self.query("filtered")
        # The nodes have this machine's clock, so the window moves by its length instead.
        cli("share", "update", f"here/{self.name}", "--table", "s/filtered", "--row-filter", "tenant = 't1' AND day >= current_date - 999")
        # Every node has the new filter within a second.
        time.sleep(1)
        self.result["windowMoved"] = self.query("filtered")
        self.table.update_incremental()
        self.table.alter.add_columns(Field("added", "string"))
        self.result["columnAdded"] = self.query("filtered")


def main() -> None:
    S3.create_bucket(Bucket="sorted")
    tables = [Shared(f"days{n}", [[age] for age in range(n)]) for n in (70, 700)]
    for age in range(10, 19):
        for table in tables:
            table.result.setdefault("oneDay", []).append(table.query("filtered", age))
    tables.append(Shared("large", [range(700)]))
    for table in tables:
        table.measure_mask()
    for table in tables[:2]:
        table.measure_changes()
    tables[2].result["allDays"] = tables[2].query("filtered")
    print(json.dumps({table.name: table.result for table in tables}))


if __name__ == "__main__":
    main()
