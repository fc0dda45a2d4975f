"""A real Nessie on loopback, with its Iceberg REST endpoint. It keeps its commits in memory."""

import subprocess
from pathlib import Path

import requests

from harness.programs import CLIENTS
from harness.store import free_port, wait_for

JAR = CLIENTS / "nessie/nessie.jar"


class Nessie:
    def __init__(self, java: str, jar: Path, log: Path, endpoint: str, bucket: str, credentials: tuple[str, str]) -> None:
        """Its warehouse is a bucket of the S3 store at `endpoint`."""
        port, s3 = free_port(), "nessie.catalog.service.s3.default-options"
        self.log, self.uri = log, f"http://127.0.0.1:{port}/iceberg"
        settings = {
            "quarkus.http.host": "127.0.0.1", "quarkus.http.port": port, "quarkus.http.access-log.enabled": "false",
            "quarkus.management.host": "127.0.0.1", "quarkus.management.port": free_port(),
            "quarkus.otel.sdk.disabled": "true", "quarkus.log.sentry": "false", "aws.disableEc2Metadata": "true",
            "nessie.catalog.default-warehouse": "main", "nessie.catalog.warehouses.main.location": f"s3://{bucket}",
            f"{s3}.endpoint": endpoint, f"{s3}.path-style-access": "true", f"{s3}.region": "us-east-1",
            # Clients have their own keys.
            f"{s3}.request-signing-enabled": "false",
            f"{s3}.access-key": "urn:nessie-secret:quarkus:keys", "keys.name": credentials[0], "keys.secret": credentials[1],
        }
        command = [java, "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx768m", *(f"-D{k}={v}" for k, v in settings.items())]
        with log.open("wb") as output:
            self.process = subprocess.Popen([*command, "-jar", jar], env={}, stdin=subprocess.DEVNULL, stdout=output, stderr=output)

    def wait_ready(self) -> None:
        def is_ready() -> bool:
            assert self.process.poll() is None, self.log.read_text()[-3000:]
            try:
                return requests.get(f"{self.uri}/v1/config", timeout=60).ok
            except requests.ConnectionError:
                return False

        wait_for(is_ready, "Nessie is up", 180)

    def close(self) -> None:
        self.process.kill()
        self.process.wait()
