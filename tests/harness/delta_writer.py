"""Writes Delta tables with column mapping, dropped columns, deletion vectors and INT96, which no Python library does."""

import io
import itertools
import json
import time
import uuid
from collections.abc import Collection, Iterable, Iterator
from typing import Any
from urllib.parse import unquote

import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from harness.delta_fixture import put_commit, put_vector

TYPES = {pa.int64(): "long", pa.string(): "string", pa.date32(): "date", pa.timestamp("us", "UTC"): "timestamp"}
ID, PHYSICAL_NAME = "delta.columnMapping.id", "delta.columnMapping.physicalName"
Json = dict[str, Any]


def physical_name(field: Json) -> str:
    return str(field["metadata"].get(PHYSICAL_NAME, field["name"]))


def stored_columns(fields: list[Json], rows: pa.StructArray) -> pa.StructArray:
    """Returns the columns under their physical names and field ids."""
    arrays = [rows.field(field["name"]) for field in fields]
    arrays = [stored_columns(field["type"]["fields"], array) if pa.types.is_struct(array.type) else array
              for field, array in zip(fields, arrays, strict=True)]
    ids = [{"PARQUET:field_id": str(field["metadata"][ID])} if field["metadata"] else None for field in fields]
    stored = [pa.field(physical_name(field), array.type, metadata=id_) for field, array, id_ in zip(fields, arrays, ids, strict=True)]
    return pa.StructArray.from_arrays(arrays, fields=stored, mask=rows.is_null())


def bounds(columns: pa.StructArray, side: str) -> Json:
    """Returns the `min` or `max` of the integer and string columns."""
    found: Json = {}
    for field, array in zip(columns.type, columns.flatten(), strict=True):
        if pa.types.is_struct(field.type):
            found[field.name] = bounds(array, side)
        elif field.type in (pa.int64(), pa.string()):
            found[field.name] = pc.min_max(array)[side].as_py()
    return found


class DeltaWriter:
    """Creates a table whose first column is its key. `mapping` is `none`, `name` or `id`."""

    def __init__(self, s3: Any, bucket: str, prefix: str, schema: pa.Schema, mapping: str = "name", partition: str | None = None,
                 has_vectors: bool = True) -> None:
        self.s3, self.bucket, self.prefix, self.mapping, self.partition = s3, bucket, prefix, mapping, partition
        self.table_id, self.last_id, self.next_version, self.has_vectors = str(uuid.uuid4()), 0, 0, has_vectors
        self.fields = [self.new_field(field) for field in schema]
        # The `add` actions of the live files, and the positions of their deleted rows, by path.
        self.files: dict[str, Json] = {}
        self.deleted: dict[str, set[int]] = {}
        features = ["deletionVectors"] * has_vectors + ["columnMapping"] * (mapping != "none")
        protocol = {"minReaderVersion": 3, "minWriterVersion": 7, "readerFeatures": features, "writerFeatures": features}
        self.commit({"protocol": protocol if features else {"minReaderVersion": 1, "minWriterVersion": 2}}, self.metadata())

    def new_field(self, field: pa.Field) -> Json:
        self.last_id += 1
        metadata = {} if self.mapping == "none" else {ID: self.last_id, PHYSICAL_NAME: f"col-{self.last_id}"}
        kind = {"type": "struct", "fields": list(map(self.new_field, field.type))} if pa.types.is_struct(field.type) else TYPES[field.type]
        return {"name": field.name, "type": kind, "nullable": True, "metadata": metadata}

    def metadata(self) -> Json:
        properties = {"delta.enableDeletionVectors": "true"} if self.has_vectors else {}
        if self.mapping != "none":
            properties |= {"delta.columnMapping.mode": self.mapping, "delta.columnMapping.maxColumnId": str(self.last_id)}
        return {"metaData": {"id": self.table_id, "format": {"provider": "parquet", "options": {}}, "configuration": properties,
                             "schemaString": json.dumps({"type": "struct", "fields": self.fields}),
                             "partitionColumns": [self.partition] if self.partition else []}}

    def get(self, path: str) -> bytes:
        return bytes(self.s3.get_object(Bucket=self.bucket, Key=f"{self.prefix}/{unquote(path)}")["Body"].read())

    def follow(self, actions: Iterable[Json]) -> None:
        for action in sorted(actions, key=lambda action: "add" in action):
            if "remove" in action:
                del self.files[action["remove"]["path"]]
            elif "add" in action:
                self.files[action["add"]["path"]] = action["add"]
        self.next_version += 1

    def commit(self, *actions: Json) -> None:
        put_commit(self.s3, self.bucket, self.prefix, self.next_version, actions)
        self.follow(actions)

    def refresh(self) -> None:
        """Reads the commits of other writers."""
        for version in itertools.count(self.next_version):
            try:
                self.follow(map(json.loads, self.get(f"_delta_log/{version:020}.json").splitlines()))
            except self.s3.exceptions.NoSuchKey:
                return

    def encode(self, rows: pa.Table, **options: Any) -> tuple[Json, bytes]:
        """Returns the `add` action and the bytes of a file with the rows of one partition."""
        columns = stored_columns([one for one in self.fields if one["name"] != self.partition], rows.to_struct_array().combine_chunks())
        file = io.BytesIO()
        pq.write_table(pa.Table.from_struct_array(columns), file, store_schema=False, **options)
        stats = {"numRecords": len(rows), "minValues": bounds(columns, "min"), "maxValues": bounds(columns, "max")}
        values = {physical_name(one): rows[one["name"]][0].as_py() for one in self.fields if one["name"] == self.partition}
        add = {"path": f"part-{uuid.uuid4()}.parquet", "partitionValues": values, "size": file.tell(), "dataChange": True,
               "modificationTime": int(time.time() * 1000), "stats": json.dumps(stats)}
        return add, file.getvalue()

    def partitions(self, rows: pa.Table) -> Iterator[pa.Table]:
        for value in rows[self.partition].unique() if self.partition else [None]:
            yield rows.filter(pc.field(self.partition) == value) if self.partition else rows

    def append(self, rows: pa.Table, **options: Any) -> None:
        """The options are those of pyarrow's `write_table`."""
        files = [self.encode(part, **options) for part in self.partitions(rows)]
        for add, body in files:
            self.s3.put_object(Bucket=self.bucket, Key=f"{self.prefix}/{add['path']}", Body=body)
        self.commit(*({"add": add} for add, _ in files))

    def delete(self, keys: Collection[Any], paths: Iterable[str] = ()) -> None:
        """Marks rows in deletion vectors. It looks for them in those files, or in all."""
        actions = []
        for path in paths or self.files:
            stored = pq.read_table(io.BytesIO(self.get(path)))[physical_name(self.fields[0])].to_pylist()
            if positions := {position for position, key in enumerate(stored) if key in keys}:
                old, deleted = self.files[path], self.deleted.setdefault(path, set())
                deleted |= positions
                stats = json.dumps(json.loads(old["stats"]) | {"tightBounds": False})
                new = {"deletionVector": put_vector(self.s3, self.bucket, self.prefix, deleted), "stats": stats, "dataChange": True}
                actions += [{"remove": old | {"deletionTimestamp": int(time.time() * 1000), "dataChange": True,
                                              "extendedFileMetadata": True}}, {"add": old | new}]
        self.commit(*actions)

    def siblings(self, path: str) -> tuple[list[Json], str]:
        """Returns the fields of the struct that a dotted path leads into, and the path's last name."""
        *parents, name = path.split(".")
        fields = self.fields
        for parent in parents:
            fields = next(field for field in fields if field["name"] == parent)["type"]["fields"]
        return fields, name

    def add_column(self, path: str) -> None:
        fields, name = self.siblings(path)
        fields.append(self.new_field(pa.field(name, pa.string())))
        self.commit(self.metadata())

    def drop_column(self, path: str) -> None:
        fields, name = self.siblings(path)
        fields[:] = [field for field in fields if field["name"] != name]
        self.commit(self.metadata())

    def rename_column(self, path: str, new_name: str) -> None:
        fields, name = self.siblings(path)
        next(field for field in fields if field["name"] == name)["name"] = new_name
        self.commit(self.metadata())
