"""Parquet files that are small on disk and large in memory, files that lie about their size, and seeded damage."""

import io
import json
import random
import struct
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq

from isolation.site import PROTOCOL, Action, parquet

N_TEXTS = 4
# The memory of the rows that this process writes or compares at once.
BATCH_BYTES = 8 << 20
STRINGS = pa.map_(pa.string(), pa.string())
CHECKPOINT = pa.schema({
    "protocol": pa.struct({"minReaderVersion": pa.int32(), "minWriterVersion": pa.int32()}),
    "metaData": pa.struct({"id": pa.string(), "format": pa.struct({"provider": pa.string(), "options": STRINGS}),
                           "schemaString": pa.string(), "partitionColumns": pa.list_(pa.string()), "configuration": STRINGS}),
    "add": pa.struct({"path": pa.string(), "partitionValues": STRINGS, "size": pa.int64(), "modificationTime": pa.int64(),
                      "dataChange": pa.bool_()}),
})


@dataclass
class Shape:
    """Valid rows: an `id`, one of a few texts, and further columns of numbers."""

    n_rows: int
    text_bytes: int = 8
    n_columns: int = 2
    has_dictionary: bool = True
    texts: pa.Array = field(init=False, repr=False)

    def __post_init__(self) -> None:
        # Without a dictionary, compression keeps the file small.
        period = self.text_bytes if self.has_dictionary else 1000
        self.texts = pa.array([random.Random(n).randbytes(period // 2).hex() * (self.text_bytes // period) for n in range(N_TEXTS)])

    @property
    def batch_rows(self) -> int:
        return max(1, BATCH_BYTES // self.text_bytes)

    def rows(self, ids: Any, as_dictionary: bool = False) -> pa.Table:
        text = pa.DictionaryArray.from_arrays(pa.array(ids % N_TEXTS, pa.int32()), self.texts)
        numbers = [pa.array((ids + n) % 100) for n in range(min(100, self.n_columns - 2))]
        columns = {"id": ids, "text": text if as_dictionary else text.dictionary_decode()}
        return pa.table(columns | {f"c{n}": numbers[n % 100] for n in range(self.n_columns - 2)})

    def file(self, ids: Any) -> bytes:
        if self.has_dictionary:
            return parquet(self.rows(ids, as_dictionary=True), dictionary_pagesize_limit=2 * N_TEXTS * self.text_bytes + (1 << 20))
        out, options = io.BytesIO(), {"use_dictionary": False, "compression": "zstd", "write_statistics": ["id"], "write_batch_size": 1}
        with pq.ParquetWriter(out, self.rows(ids[:0]).schema, store_schema=False, **options) as writer:
            for first in range(0, len(ids), self.batch_rows):
                writer.write_table(self.rows(ids[first:first + self.batch_rows]))
        return out.getvalue()

    def checkpoint(self, metadata: Action, adds: Sequence[Action]) -> bytes:
        """A checkpoint of the same shape. The texts are in the statistics of the files, and the further columns beside the actions."""
        rows = checkpoint_rows(metadata, adds)
        texts = pa.array([json.dumps({"minValues": {"text": ""}, "maxValues": {"text": f"g{text}"}}) for text in self.texts.to_pylist()])
        stats = pa.DictionaryArray.from_arrays(pa.array(np.arange(len(rows)) % N_TEXTS, pa.int32()), texts)
        plain = rows["add"].combine_chunks()
        added = pa.StructArray.from_arrays([*plain.flatten(), stats], [*plain.type.names, "stats"], mask=plain.is_null())
        columns = {name: rows[name] for name in ("protocol", "metaData")} | {"add": added}
        columns |= {f"c{n}": pa.nulls(len(rows), pa.int64()) for n in range(self.n_columns - 2)}
        options = {"write_statistics": False, "compression": "zstd", "dictionary_pagesize_limit": 1 << 30}
        if not self.has_dictionary:
            options |= {"use_dictionary": False, "row_group_size": self.batch_rows, "write_batch_size": 1}
        return parquet(pa.table(columns), **options)


def shapes(scale: int) -> dict[str, Shape]:
    """The full sizes, divided by `scale`."""
    return {
        "texts of 80 KB in a dictionary": Shape(8192 // scale, 80_000),
        "texts of 240 KB in a dictionary": Shape(8192 // scale, 240_000),
        "5,000 columns": Shape(2000 // scale, n_columns=5000),
        "rows of 100 KB": Shape(8192 // scale, 100_000, has_dictionary=False),
        "rows of 1 MB": Shape(640 // scale, 1_000_000, has_dictionary=False),
    }


def checkpoint_rows(metadata: Action, adds: Sequence[Action]) -> pa.Table:
    return pa.Table.from_pylist([{"protocol": PROTOCOL}, {"metaData": metadata}, *adds], CHECKPOINT)


def varint(number: int) -> bytes:
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + varint(number >> 7)


def with_false_count(file: bytes) -> bytes:
    """Makes the header of each column's dictionary page claim a hundred million values."""
    group, content = pq.read_metadata(io.BytesIO(file)).row_group(0), bytearray(file)
    for column in (column for column in map(group.column, range(group.num_columns)) if column.has_dictionary_page):
        # In Thrift's compact protocol: the start of `dictionary_page_header`, and of its field `num_values`.
        at = content.index(b"\x4c\x15", column.dictionary_page_offset) + 2
        end = next(n for n in range(at, at + 5) if content[n] < 128) + 1
        count = varint(2 * 100_000_000)
        # The page loses its last bytes, so that the other offsets stay right.
        page_end = column.data_page_offset
        content[at:page_end] = (count + content[end:page_end])[:page_end - at]
    return bytes(content)


def deep_schema(n_levels: int) -> bytes:
    """A file without rows, whose schema has `id` and a struct of so many levels. No library writes one, so this is Thrift by hand."""

    def element(name: bytes, n_children: int) -> bytes:
        # Field 1 is the type (INT64), 3 the repetition (optional), 4 the name and 5 the number of children.
        start, children = (b"\x35\x02", b"\x15" + varint(2 * n_children)) if n_children else (b"\x15\x04\x25\x02", b"")
        return start + b"\x18" + varint(len(name)) + name + children + b"\0"

    elements = [element(b"root", 2), element(b"id", 0), *[element(b"inner", 1)] * n_levels, element(b"leaf", 0)]
    version, schema, no_rows = b"\x15\x02", b"\x19\xfc" + varint(len(elements)) + b"".join(elements), b"\x16\0\x19\x0c"
    footer = version + schema + no_rows + b"\0"
    return b"PAR1" + footer + struct.pack("<I", len(footer)) + b"PAR1"


# Each turns a valid file into an invalid one.
FORGERIES: dict[str, Callable[[bytes], bytes]] = {
    "a false count in a page header": with_false_count,
    "a schema of 500 levels": lambda _: deep_schema(500),
    "a schema of 20,000 levels": lambda _: deep_schema(20_000),
}


def mixed_rows(n_rows: int = 300) -> pa.Table:
    ids = list(range(n_rows))
    return pa.table({"id": ids, "text": [None if n % 11 == 0 else f"text {n % 37}" for n in ids], "score": [n / 3 for n in ids],
                     "flag": [n % 3 == 0 for n in ids], "items": [ids[:n % 4] for n in ids],
                     "place": [{"city": f"c{n % 5}", "zip": n} for n in ids]})


def written_at_random(rows: pa.Table, chance: random.Random) -> bytes:
    """Chooses the compression, page format and encodings."""
    options = {"compression": chance.choice(["none", "none", "snappy", "zstd", "gzip", "lz4"]), "write_page_index": chance.random() < 0.5,
               "data_page_version": chance.choice(["1.0", "2.0"]), "use_dictionary": chance.random() < 0.5,
               "row_group_size": chance.choice([100, 1000])}
    if not options["use_dictionary"] and chance.random() < 0.5:
        encodings = {pa.int64(): "DELTA_BINARY_PACKED", pa.string(): chance.choice(["DELTA_BYTE_ARRAY", "DELTA_LENGTH_BYTE_ARRAY"]),
                     pa.float64(): "BYTE_STREAM_SPLIT"}
        options["column_encoding"] = {column.name: encodings[column.type] for column in rows.schema if column.type in encodings}
    return parquet(rows, **options)


def damaged(file: bytes, chance: random.Random) -> bytes:
    """Overwrites a few places, mostly where sizes and counts are: in the footer and at the start of pages. The length stays."""
    metadata, content = pq.read_metadata(io.BytesIO(file)), bytearray(file)
    groups = map(metadata.row_group, range(metadata.num_row_groups))
    columns = [group.column(n) for group in groups for n in range(group.num_columns)]
    pages = [offset for column in columns for offset in (column.data_page_offset, column.dictionary_page_offset) if offset]
    end = len(file) - 8
    for _ in range(chance.choice([1, 1, 2, 4])):
        at = chance.choice([chance.choice(pages) + chance.randrange(16), chance.choice(pages) + chance.randrange(64),
                            chance.randrange(end - metadata.serialized_size, end), chance.randrange(4, end)])
        at = min(at, end)
        patch = chance.choice([bytes([file[at] ^ 1 << chance.randrange(8)]), chance.randbytes(4), bytes(8), b"\xff" * 8,
                               varint(2 * chance.choice([1 << 20, 1 << 27, (1 << 31) - 1]))])
        content[at:at + len(patch)] = patch
    return bytes(content[:len(file)])
