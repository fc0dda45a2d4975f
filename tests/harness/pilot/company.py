"""What the company runs before it has Lakeport: MinIO, a SQL catalog, Nessie, and a job for each of three tables."""

import random
import sqlite3
from collections import Counter
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import closing
from pathlib import Path
from threading import Event
from typing import Any

import boto3
from clients.minio_server import ROOT, Minio
from pyiceberg.catalog import load_catalog

from harness.pilot.nessie import Nessie
from harness.pilot.writers import DeltaWriter, IcebergWriter, Row, Writer, sorted_rows
from harness.s3_front import S3Front

JOBS = "jobs", "jobs-secret"
EXPORT = Path("/etc/lakeport/tables.txt")
FAULT_RATE = 0.01
PAUSE_S = 1.5
# The files outside tables. Their migration takes enough requests for several faults.
N_FILES = 400


def allow(*actions: str) -> list[dict[str, Any]]:
    return [{"Effect": "Allow", "Action": actions, "Resource": ["arn:aws:s3:::*"]}]


def jobs_s3(endpoint: str) -> Any:
    return boto3.client("s3", "us-east-1", endpoint_url=endpoint, aws_access_key_id=JOBS[0], aws_secret_access_key=JOBS[1])


def delta_options(endpoint: str) -> dict[str, str]:
    return {"endpoint_url": endpoint, "region": "us-east-1", "access_key_id": JOBS[0], "secret_access_key": JOBS[1], "allow_http": "true"}


class Company:
    """Its own jobs reach MinIO directly. Lakeport's commands get the address of a proxy that fails some requests."""

    def __init__(self, home: Path, java: str, nessie_jar: Path) -> None:
        home.mkdir()
        self.minio = Minio(home, env={"MINIO_KMS_SECRET_KEY": ""})
        self.nessie = Nessie(java, nessie_jar, home / "nessie.log", self.minio.endpoint, "events", JOBS)
        self.minio.wait_ready()
        self.minio.mc("mb old/analytics old/events old/landing")
        self.minio.add_users({"reader": allow("s3:GetObject", "s3:ListBucket"), JOBS[0]: allow("s3:*")})
        self.front = S3Front(home, self.minio.endpoint)
        self.front.error_rate = FAULT_RATE
        self.s3 = jobs_s3(self.minio.endpoint)
        # Some of these files share a bucket with mirrored tables.
        self.files = {("landing" if n % 20 else "analytics", f"inbox/{n}.bin"): random.randbytes(n + 1) for n in range(N_FILES)}
        for (bucket, key), body in self.files.items():
            self.s3.put_object(Bucket=bucket, Key=key, Body=body)
        keys = {"s3.endpoint": self.minio.endpoint, "s3.access-key-id": JOBS[0], "s3.secret-access-key": JOBS[1], "s3.region": "us-east-1"}
        sql = load_catalog("sql", type="sql", uri=f"sqlite:///{home}/catalog.db", warehouse="s3://analytics", **keys)
        self.orders = DeltaWriter("s3://analytics/sales/orders", delta_options(self.minio.endpoint))
        self.customers = IcebergWriter(sql, "crm.customers", self.s3)
        self.nessie.wait_ready()
        self.clicks = IcebergWriter(load_catalog("nessie", type="rest", uri=self.nessie.uri, **keys), "web.clicks", self.s3)
        self.writers: dict[str, Writer] = {"orders": self.orders, "customers": self.customers, "clicks": self.clicks}
        self.stopping = Event()
        self.running: Future[None] | None = None
        self.step()
        self.export()

    def export(self) -> None:
        """Writes the SQL catalog's tables into the guide's file."""
        with closing(sqlite3.connect(self.minio.home / "catalog.db")) as database:
            tables = database.execute("SELECT table_namespace || '.' || table_name, metadata_location FROM iceberg_tables").fetchall()
        EXPORT.with_suffix(".new").write_text("".join(f"{name} {file}\n" for name, file in tables))
        EXPORT.with_suffix(".new").rename(EXPORT)

    def addresses(self) -> dict[str, str]:
        return {"minio": self.front.endpoint, "nessie": self.nessie.uri, "user": ROOT[0], "password": ROOT[1]}

    def step(self) -> None:
        for writer in self.writers.values():
            writer.step()

    def start_writers(self) -> None:
        def write() -> None:
            while not self.stopping.wait(PAUSE_S):
                self.step()

        self.stopping.clear()
        self.running = ThreadPoolExecutor(1).submit(write)

    def stop_writers(self) -> None:
        assert self.running
        self.stopping.set()
        self.running.result()

    def n_vacuums(self) -> int:
        """Returns how often all tables were vacuumed. Raises the error of a job that has failed."""
        if self.running and self.running.done():
            self.running.result()
        return min(writer.n_done["vacuum"] for writer in self.writers.values())

    def traffic(self) -> Counter[str]:
        return Counter(requests=len(self.front.requests), faults=self.front.n_faults)

    def rows(self) -> dict[str, list[Row]]:
        """Reads each table from the store that its job writes to."""
        found = {name: sorted_rows(writer.read()) for name, writer in self.writers.items()}
        assert found == {name: sorted(writer.expected.items()) for name, writer in self.writers.items()}
        return found

    def switch_to(self, endpoint: str) -> None:
        """Turns MinIO and Nessie off. The jobs keep their key, and get Lakeport's address."""
        self.nessie.close()
        self.minio.close()
        self.s3 = jobs_s3(endpoint)
        self.orders.options = delta_options(endpoint)
        for writer, warehouse in (self.customers, "analytics"), (self.clicks, "events"):
            writer.s3 = self.s3
            sign_in = {"credential": ":".join(JOBS), "oauth2-server-uri": f"{endpoint}/_iceberg/v1/oauth/tokens"}
            writer.catalog = load_catalog(warehouse, type="rest", uri=f"{endpoint}/_iceberg", warehouse=warehouse, **sign_in)

    def differing_files(self) -> list[tuple[str, str]]:
        return [name for name, body in self.files.items() if self.s3.get_object(Bucket=name[0], Key=name[1])["Body"].read() != body]

    def close(self) -> None:
        self.stopping.set()
        self.nessie.close()
        self.minio.close()
