"""Decodes Iceberg's manifests and manifest lists."""

import functools
import io
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

from pyiceberg.avro.file import AvroFile

# Field ids.
STATUS, SNAPSHOT_ID, FILE_PATH, CONTENT, MANIFEST_PATH, ADDED_SNAPSHOT_ID, ADDED_FILES = 0, 1, 100, 134, 500, 503, 504
# Values of the status.
ADDED, DELETED = 1, 2


@dataclass
class InMemory:
    data: bytes

    def open(self) -> io.BytesIO:
        return io.BytesIO(self.data)


@functools.lru_cache(maxsize=512)
def avro_records(data: bytes) -> list[dict[int, Any]]:
    """By Iceberg's field ids, with those of structs at the top."""

    def flat(struct: Any, record: Any) -> Iterator[tuple[int, Any]]:
        for n, field in enumerate(struct.fields):
            yield from flat(field.field_type, record[n]) if field.field_type.is_struct else [(field.field_id, record[n])]

    with AvroFile(InMemory(data)) as file:
        return [dict(flat(file.schema, record)) for record in file]
