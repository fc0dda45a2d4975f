"""Flink in a child process, configured as in docs/guides/engines.md."""

import hashlib
import os
import subprocess
from pathlib import Path

from harness.store import Store, free_port

HERE = Path(__file__).parent
# The JVMs do little work for each checkpoint, so their optimising compilers would cost more than they save.
JVM = ["-XX:TieredStopAtLevel=1", "-XX:ReservedCodeCacheSize=256m", "-XX:+UseSerialGC", "-Xms768m"]
# Kryo needs these, which Flink's own start scripts pass too.
OPENS = [f"--add-opens=java.base/java.{package}=ALL-UNNAMED" for package in ("lang", "nio", "util")]
SETUP = """
CREATE CATALOG lake WITH (
  'type' = 'iceberg', 'catalog-type' = 'rest', 'uri' = '{endpoint}/_iceberg', 'warehouse' = 'lake',
  'rest.auth.type' = 'sigv4', 'rest.auth.sigv4.delegate-auth-type' = 'none',
  'rest.signing-name' = 's3tables', 'rest.signing-region' = 'us-east-1',
  'rest.access-key-id' = '{key}', 'rest.secret-access-key' = '{secret}',
  'header.X-Iceberg-Access-Delegation' = 'vended-credentials',
  's3.endpoint' = '{endpoint}', 'cache-enabled' = 'false');
CREATE DATABASE IF NOT EXISTS lake.sales;
CREATE TABLE IF NOT EXISTS lake.sales.orders (id BIGINT, payload STRING, PRIMARY KEY (id) NOT ENFORCED)
WITH ('format-version' = '{format_version}', 'write.upsert.enabled' = 'true', 'write.target-file-size-bytes' = '{file_bytes}')
"""
# The first load fills files of this size, which compaction leaves alone while their deletes accumulate.
FILE_BYTES = 128 * 1024


def jdk_tool(name: str) -> str:
    """`make flink` names Java 17 in JAVA_HOME."""
    return f"{home}/bin/{name}" if (home := os.environ.get("JAVA_HOME")) else name


def fetch_jars() -> Path:
    pom = HERE / "pom.xml"
    folder = Path.home() / ".cache/lakeport-flink" / hashlib.sha256(pom.read_bytes()).hexdigest()[:12]
    if not folder.exists():
        print("fetching Flink and Iceberg from Maven Central", flush=True)
        partial = folder.with_suffix(".new")
        command = ["mvn", "--batch-mode", "--quiet", "--file", str(pom), "dependency:copy-dependencies", "-DincludeScope=runtime"]
        subprocess.run([*command, f"-DoutputDirectory={partial}"], check=True)
        partial.rename(folder)
    return folder


class Flink:
    def __init__(self, store: Store, format_version: int, sink: str) -> None:
        home, class_path = store.home, f"{fetch_jars()}/*:{store.home}/classes"
        setup = SETUP.format(endpoint=store.endpoint, key=store.user, secret=store.password, format_version=format_version,
                             file_bytes=FILE_BYTES)
        (home / "setup.sql").write_text(setup)
        subprocess.run([jdk_tool("javac"), *(f"-J{flag}" for flag in JVM), "-proc:none", "-XDsuppressNotes", "-cp", class_path,
                        "-d", home / "classes", HERE / "Upserts.java"], check=True)
        settings = {
            "parallelism.default": 1,
            # The test triggers each checkpoint.
            "execution.checkpointing.interval": "10000 d",
            # A restart would hide a failed commit.
            "restart-strategy.type": "none",
            # With the planner's Scala API on the class path, Kryo can't copy Iceberg's write results.
            "pipeline.object-reuse": True,
            "rest.bind-port": free_port(),
            "table.exec.iceberg.use-v2-sink": sink == "IcebergSink",
        }
        command = [jdk_tool("java"), *JVM, "-Xmx1g", *OPENS, f"-Djava.io.tmpdir={home}",
                   "-Daws.disableEc2Metadata=true", "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", "-cp", class_path,
                   "Upserts", str(home), *(f"{name}={value}" for name, value in settings.items())]
        self.log = home / "flink.log"
        with self.log.open("w") as log:
            self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, text=True)

    def call(self, command: str, argument: str = "") -> str:
        """Runs a command of Upserts.java."""
        assert self.process.stdin and self.process.stdout
        print(command, argument, file=self.process.stdin, flush=True)
        if response := self.process.stdout.readline():
            return response.strip()
        messages = [line[:400] for line in self.log.read_text().splitlines() if "Exception" in line and not line.startswith("\t")]
        raise AssertionError("\n".join([f"Flink failed at `{command}`:", *messages[-15:]]))

    def close(self) -> None:
        self.process.kill()
        self.process.wait()
