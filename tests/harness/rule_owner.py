"""An owner with a Delta table `d` and an Iceberg table `i` of the same rows in one share."""

import uuid
from typing import Any

import pyarrow as pa
from deltalake import DeltaTable, write_deltalake

from harness.rule_readers import Reader
from harness.sites import catalog

TABLES = "d", "i"


def counted(store: Any, prefix: str) -> int:
    """The sum of a node's counters that begin like this."""
    return sum(int(line.split()[-1]) for line in store.get("/_lakeport/metrics")[1].splitlines() if line.startswith(prefix))


class Owner:
    def __init__(self, store: Any, rows: pa.Table, partition: str | None = None, name: str | None = None) -> None:
        """The bucket, the warehouse and the share have one new name. The share is created by `share`."""
        self.store, self.name = store, name or f"r{uuid.uuid4().hex[:10]}"
        self.path, self.location = f"it/{self.name}", f"s3://{self.name}/d"
        store.cli("table", "warehouse", "create", "it", self.name)
        self.catalog = catalog(store, self.name)
        self.catalog.create_namespace("n")
        table = self.catalog.create_table("n.i", rows.schema)
        if partition:
            table.update_spec().add_identity(partition).commit()
        table.append(rows)
        write_deltalake(self.location, rows, partition_by=partition, storage_options=store.storage_options())

    def delta(self) -> DeltaTable:
        return DeltaTable(self.location, storage_options=self.store.storage_options())

    def iceberg(self) -> Any:
        return self.catalog.load_table("n.i")

    def append(self, rows: pa.Table) -> None:
        write_deltalake(self.delta(), rows, mode="append")
        self.iceberg().append(rows)

    def delete(self, where: str) -> None:
        self.delta().delete(where)
        self.iceberg().delete(where)

    def share(self, *options: str, created_with: tuple[str, ...] = ()) -> "Owner":
        self.store.cli("share", "create", self.path, "s", f"i:iceberg:{self.name}:n:i", *created_with)
        self.update("--add", f"s:d:delta:{self.name}:d", *created_with)
        if options:
            self.update(*options)
        return self

    def share_history(self, *options: str) -> "Owner":
        """Shares every version of both tables, and then applies the options."""
        return self.share(*options, created_with=("--history", "on"))

    def update(self, *options: str) -> str:
        return str(self.store.cli("share", "update", self.path, *options).stderr)

    def info(self) -> Any:
        return self.store.cli_json("share", "info", self.path)[0]

    def refusal(self, *options: str) -> str:
        """The error of an update, which must change nothing."""
        before, done = self.info(), self.store.cli("share", "update", self.path, *options, check=False)
        assert done.returncode and self.info() == before, done
        return str(done.stderr)

    def recipient(self, name: str = "r", *properties: str, node: Any = None) -> Reader:
        path = f"{self.path}-{name}"
        self.store.cli("recipient", "create", path, "--share", self.name, *(f"--property={pair}" for pair in properties))
        token = self.store.cli_json("recipient", "token", "create", path)[0]["profile"]["bearerToken"]
        return Reader((node or self.store).endpoint, self.name, token, self.store.home)
