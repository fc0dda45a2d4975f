"""Writes and reads tables with deltalake and PyIceberg. Files are uncompressed, so that a byte search finds their markers."""

import io
import uuid
from typing import Any

import pyarrow as pa
from deltalake import DeltaTable, WriterProperties, write_deltalake
from pyiceberg.catalog.rest import RestCatalog
from pyiceberg.io import FileIO, InputFile, OutputFile
from pyiceberg.schema import Schema
from pyiceberg.types import DateType, NestedField, StringType, UUIDType

from .data import CUSTOMERS, DELTA, SSE_S3, WAREHOUSE, Row, Table
from .markers import values
from .server import Server, checked

UNCOMPRESSED = WriterProperties(compression="UNCOMPRESSED")


def encryption_headers(encryption: str | None) -> dict[str, str]:
    if encryption in (None, SSE_S3):
        return {"x-amz-server-side-encryption": SSE_S3} if encryption else {}
    return {"x-amz-server-side-encryption": "aws:kms", "x-amz-server-side-encryption-aws-kms-key-id": str(encryption)}


def requested_encryption(table: Table) -> str | None:
    """A writer sends no header where the store is set to do the same."""
    is_implied = table.required_key or table.encryption == table.bucket.default_encryption
    return None if is_implied and not table.bucket.denies_plaintext else table.encryption


def arrow(table: Table, rows: list[Row]) -> pa.Table:
    arrays, types = {}, {"day": pa.date32(), "id": pa.int64() if table.has_numeric_ids else pa.string()}
    for column, name in table.columns.items():
        cells = [row.cells.get(column) for row in rows]
        if column == "customer":
            arrays[name] = pa.array([uuid.UUID(CUSTOMERS[str(tenant)]).bytes for tenant in cells], pa.binary(16)).cast(pa.uuid())
        else:
            arrays[name] = pa.array(cells, pa.string()).cast(types.get(column, pa.string()))
    return pa.table(arrays)


class Files(FileIO):
    """Sends encryption headers, as Iceberg for Java does with `s3.sse.type`. PyIceberg's own FileIO can't."""

    def __init__(self, server: Server, encryption: str | None) -> None:
        super().__init__({})
        self.server, self.headers = server, encryption_headers(encryption)

    def new_input(self, location: str) -> "File":
        return File(self, location)

    new_output = new_input

    def delete(self, location: Any) -> None:
        """Leaves the files of a failed commit to the store."""


class File(InputFile, OutputFile):
    def __init__(self, files: Files, location: str) -> None:
        super().__init__(location)
        self.files, self.path = files, location.removeprefix("s3:/")
        self.upload: Upload | None = None

    def __len__(self) -> int:
        return len((self.upload or self.open()).getvalue())

    def exists(self) -> bool:
        return bool(self.files.server.signed("HEAD", self.path).status == 200)

    def to_input_file(self) -> "File":
        return self

    def open(self, seekable: bool = True) -> io.BytesIO:
        return io.BytesIO(checked(self.files.server.signed("GET", self.path)).data)

    def create(self, overwrite: bool = False) -> io.BytesIO:
        self.upload = Upload(self)
        return self.upload


class Upload(io.BytesIO):
    def __init__(self, file: File) -> None:
        super().__init__()
        self.file, self.is_sent = file, False

    def close(self) -> None:
        """Its content stays, since PyIceberg asks for its length afterwards."""
        if not self.is_sent:
            self.is_sent = True
            checked(self.file.files.server.signed("PUT", self.file.path, self.getvalue(), headers=self.file.files.headers))


class Catalog(RestCatalog):
    files: Files

    def _load_file_io(self, *_: Any, **__: Any) -> FileIO:
        return self.files


class Engines:
    def __init__(self, server: Server) -> None:
        self.server = server
        self.connect()

    def connect(self) -> None:
        uri = f"{self.server.endpoint}/_iceberg"
        self.catalog = Catalog("model", uri=uri, warehouse=WAREHOUSE, credential=f"{self.server.user}:{self.server.password}",
                               **{"oauth2-server-uri": f"{uri}/v1/oauth/tokens"})
        self.catalog._session.trust_env = False
        self.catalog.files = Files(self.server, None)

    def catalog_for(self, table: Table) -> Catalog:
        self.catalog.files = Files(self.server, requested_encryption(table))
        return self.catalog

    def iceberg(self, table: Table) -> Any:
        return self.catalog_for(table).load_table(identifier(table.path))

    def stage_iceberg(self, table: Table) -> Any:
        """A transaction that creates the table."""
        types = {"customer": UUIDType(), "day": DateType()}
        fields = [NestedField(n + 1, name, types.get(name, StringType())) for n, name in enumerate(table.columns)]
        properties = {"write.parquet.compression-codec": "uncompressed", "commit.retry.num-retries": "0"}
        location = f"s3://{table.bucket.name}/{table.folder}"
        return self.catalog_for(table).create_table_transaction(identifier(table.path), Schema(*fields), location, properties=properties)

    def delta_options(self, table: Table) -> dict[str, str]:
        names = {"x-amz-server-side-encryption": "aws_server_side_encryption",
                 "x-amz-server-side-encryption-aws-kms-key-id": "aws_sse_kms_key_id"}
        encryption = {names[header]: value for header, value in encryption_headers(requested_encryption(table)).items()}
        return dict(self.server.storage_options()) | encryption

    def delta(self, table: Table) -> DeltaTable:
        return DeltaTable(uri(table), storage_options=self.delta_options(table))

    def write_delta(self, table: Table, rows: list[Row], **how: Any) -> None:
        write_deltalake(uri(table), arrow(table, rows), storage_options=self.delta_options(table), writer_properties=UNCOMPRESSED, **how)

    def data_files(self, table: Table) -> list[str]:
        """The locations that the engine finds for the latest version."""
        if table.format == DELTA:
            return list(self.delta(table).file_uris())
        return [task.file.file_path for task in self.iceberg(table).scan().plan_files()]

    def read(self, table: Table) -> list[str]:
        """The markers in those files. No writer here leaves deleted rows in files."""
        files = Files(self.server, None)
        return sorted(marker for location in self.data_files(table) for marker in values(files.new_input(location).open().getvalue()))


def identifier(path: str) -> tuple[str, ...]:
    return tuple(path.split("/"))


def uri(table: Table) -> str:
    return f"s3://{table.bucket.name}/{table.path}"
