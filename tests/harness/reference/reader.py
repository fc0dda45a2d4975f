"""Runs at the partner: `reader.py CLIENT PROFILE`. For each input line `SHARE.SCHEMA.TABLE KEY TEXT` it reads those two columns.

It prints `result` and the JSON of [rows, sum of the keys, distinct texts, greatest text, checksum of the rows], or of the error's text.
The client `spark_stream` takes `SHARE.SCHEMA.TABLE CHECKPOINT BATCHES` instead, and prints the `id` of each row that it has committed.
"""

import json
import os
import shutil
import subprocess
import sys
import uuid
from collections.abc import Callable
from pathlib import Path
from typing import Any

import delta_sharing
import duckdb
from pyiceberg.catalog import load_catalog

Read = Callable[[str, str, str], Any]
DELTA = {"spark.sql.extensions": "io.delta.sql.DeltaSparkSessionExtension",
         "spark.sql.catalog.spark_catalog": "org.apache.spark.sql.delta.catalog.DeltaCatalog"}


def digest(key: str, text: str) -> list[str]:
    """The expressions mean the same in Spark and DuckDB. Only the checksum notices a text in the wrong row."""
    checksum = f"sum({key} * ascii(md5(concat(cast({key} AS string), {text}))))"
    return ["count(*)", f"sum({key})", f"count(distinct {text})", f"max({text})", checksum]


def summarise(rows: Any, key: str, text: str) -> Any:
    return duckdb.connect().register("t", rows).execute(f"SELECT {', '.join(digest(key, text))} FROM t").fetchone()


def pandas(file: Path) -> Read:
    return lambda table, key, text: summarise(delta_sharing.load_as_pandas(f"{file}#{table}")[[key, text]], key, text)


def iceberg_properties(file: Path, share: str) -> dict[str, str]:
    profile = json.loads(file.read_text())
    token = profile.get("bearerToken")
    secret = {"token": token} if token else {"credential": f"{profile['clientId']}:{profile['clientSecret']}"}
    return {"type": "rest", "uri": profile["icebergEndpoint"], "warehouse": share} | secret


def pyiceberg(file: Path) -> Read:
    def read(table: str, key: str, text: str) -> Any:
        share, name = table.split(".", 1)
        loaded = load_catalog(share, **iceberg_properties(file, share)).load_table(name)
        return summarise(loaded.scan(selected_fields=(key, text)).to_arrow(), key, text)

    return read


def spark_session(settings: dict[str, str]) -> Any:
    from pyspark.sql import SparkSession

    trusted = Path(f"trusted-{os.getpid()}.p12").resolve()
    subprocess.run(f"keytool -importcert -noprompt -file ../offsite/ca.crt -keystore {trusted} -storepass changeit".split(), check=True)
    return SparkSession.builder.master("local[2]").config(map=settings | {
        "spark.driver.extraClassPath": os.environ["LAKEPORT_SPARK_JARS"].replace(",", ":"),
        "spark.driver.extraJavaOptions": f"-Djavax.net.ssl.trustStore={trusted} -Djavax.net.ssl.trustStorePassword=changeit",
        "spark.driver.memory": "3g", "spark.ui.enabled": "false", "spark.sql.shuffle.partitions": "2",
    }).getOrCreate()


def spark_at_defaults(file: Path, settings: dict[str, str] | None = None) -> Read:
    session = spark_session(DELTA | (settings or {}))

    def read(table: str, key: str, text: str, where: str = "true") -> Any:
        return session.read.format("deltaSharing").load(f"{file}#{table}").where(where).selectExpr(*digest(key, text)).first()

    return read


def spark(file: Path) -> Read:
    return spark_at_defaults(file, {"spark.hadoop.parquet.hadoop.vectored.io.enabled": "false"})


def spark_stream(file: Path) -> Read:
    """A checkpoint's name begins with the response format. The stream crashes if it gets more batches than it is asked for."""
    session = spark_session(DELTA | {"spark.databricks.delta.snapshotPartitions": "1"})

    def read(table: str, checkpoint: str, n_batches: str) -> Any:
        batches: list[list[int]] = []

        def take(frame: Any, _: int) -> None:
            assert len(batches) < int(n_batches), "planned crash"
            batches.append([row.id for row in frame.collect()])

        # Under a new name, the JVM has no cached URLs, as after a restart.
        profile = shutil.copy(file, file.with_stem(uuid.uuid4().hex))
        source = session.readStream.format("deltaSharing").options(responseFormat=checkpoint.split("-", 1)[0], maxFilesPerTrigger=7)
        query = source.load(f"{profile}#{table}").writeStream.foreachBatch(take).option("checkpointLocation", checkpoint).start()
        try:
            query.processAllAvailable()
        except Exception as error:
            if "planned crash" not in str(error):
                raise
        query.stop()
        return [n for batch in batches for n in batch]

    return read


def spark_iceberg(file: Path) -> Read:
    properties = {f"spark.sql.catalog.sales.{name}": value for name, value in iceberg_properties(file, "sales").items()}
    session = spark_session(properties | {"spark.sql.catalog.sales": "org.apache.iceberg.spark.SparkCatalog"})
    return lambda table, key, text: session.table(table).selectExpr(*digest(key, text)).first()


def main(client: str, profile: str) -> None:
    clients: list[Callable[[Path], Read]] = [pandas, pyiceberg, spark, spark_at_defaults, spark_stream, spark_iceberg]
    read = {one.__name__: one for one in clients}[client](Path(profile).resolve())
    for line in sys.stdin:
        try:
            result = read(*line.split())
        except Exception as error:
            result = str(error)[:3000]
        print("result", json.dumps(result), flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
